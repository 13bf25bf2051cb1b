package api

import (
	"cmp"
	"encoding/json"
	"fmt"
)

// Limits and defaults of conversations and contexts.
const (
	DefaultMemoryCollection   = "memories"
	DefaultDocumentCollection = "documents" // of the tools of MCP
	// LearningQueue has the tasks that find facts in conversations.
	LearningQueue = "vectord.learning"

	MaxConversationMessages = 10_000
	MaxInstructionsBytes    = 8 << 10
	MaxRememberWaitMillis   = 25_000

	DefaultRecallTokens = 1_000
	MinRecallTokens     = 50
	MaxRecallTokens     = 32_000
	MaxRecentMessages   = 20
	MaxKnownKeys        = 10_000
)

// AnyProjectPrefix begins every ProjectPrefix.
const AnyProjectPrefix = "[project "

// ProjectPrefix begins the names of a project's documents in DefaultDocumentCollection, because
// each project has a README.md. A project is the agent in the scope of a coding assistant.
func ProjectPrefix(project string) string { return AnyProjectPrefix + project + "] " }

// The roles of messages.
const (
	RoleUser      = "user"
	RoleAssistant = "assistant"
)

// Conversation is a chat, or a part of it. It may repeat messages that were stored before.
type Conversation struct {
	Messages []Message // the oldest first
	Scope    MemoryScope
	Created  Datetime // of the messages that have no time; 0: now
	TimeZone string   // of the speakers, see ParseTimeZone
	// Instructions tell the language model what the application wants to have remembered.
	Instructions string
	// TTL is the time in milliseconds after which the new messages and their facts expire; 0: as the
	// collection says. A Database rounds it up to whole seconds.
	TTL int64
	// WaitMS is how long to wait for the facts, up to MaxRememberWaitMillis.
	WaitMS int64
}

// Message is what somebody has said.
type Message struct {
	// ID is the application's id. A message with a stored id is not stored again, and with another
	// text it corrects the stored one.
	ID      string   `json:"id,omitempty"`
	Role    string   `json:"role"`           // RoleUser or RoleAssistant
	Name    string   `json:"name,omitempty"` // of the speaker
	Content string   `json:"content"`
	Created Datetime `json:"created_at,omitzero"`
	// Item is set by a server. It is a hash of the framework's item, if that has more than the fields
	// above, such as an id. Two messages with the same text may differ in it.
	Item string `json:"-"`
}

// Check returns an error unless the conversation is valid. It may have no messages.
func (c *Conversation) Check() error {
	for i := range c.Messages {
		m, field := &c.Messages[i], fmt.Sprintf("messages[%d].", i)
		if m.Role != RoleUser && m.Role != RoleAssistant {
			return Errorf(KindUnprocessable, "%srole: expected user or assistant, got %s", field, Excerpt(m.Role))
		}
		if err := CheckText(field+"name", m.Name, MaxMemoryScopeBytes); err != nil {
			return err
		}
	}
	if _, err := ParseTimeZone(c.TimeZone); err != nil {
		return err
	}
	return cmp.Or(c.Scope.Check(), checkMemoryTTL(c.TTL), CheckRange("number of messages", len(c.Messages), 0, MaxConversationMessages),
		CheckRange("size of instructions", len(c.Instructions), 0, MaxInstructionsBytes),
		CheckRange("wait_ms", int(c.WaitMS), 0, MaxRememberWaitMillis))
}

// Remembered is the result of storing a Conversation.
type Remembered struct {
	Messages []PointID `json:"messages"` // the new ones, in order
	// Tasks find the facts in these messages. There are none without a language model.
	Tasks []TaskID `json:"tasks,omitempty"`
	// Learning is TaskCompleted if all Tasks have completed, TaskFailed if one has ended otherwise,
	// and TaskQueued until then. It is 0 without tasks.
	Learning TaskStatus `json:"learning,omitzero"`
}

// RecallQuery asks for the context of a question.
type RecallQuery struct {
	Text string // the question; empty: the pinned memories and the newest facts
	// Before is what the user has said before Text. It explains a follow-up such as "Any ideas?".
	Before string
	// Speaker is the name of who asks, as in Message.Name. It explains an "I" in Text.
	Speaker string

	// Scope says who asks. The context covers that user's memories from all sessions, that agent's
	// memories, and the shared ones. It has nothing of other users or other agents.
	Scope MemoryScope
	// OwnOnly leaves out the memories that belong to no user, if Scope names one.
	OwnOnly   bool
	Filter    *Filter // further conditions for memories; nil: none
	Documents string  // a collection whose passages count too; empty: none
	// Recent adds so many of the last messages of the session in Scope, or else of the agent's session
	// before it. It may be up to MaxRecentMessages.
	Recent int
	// Known has the Recalled.Keys of earlier contexts that the reader still has, up to MaxKnownKeys.
	// Their lines are left out, and no worse ones take their place.
	Known []string

	Tokens   int      // the budget, from MinRecallTokens to MaxRecallTokens; 0: DefaultRecallTokens
	MinScore *float64 // for all but pinned memories; nil: the hits near the best one
	AsOf     Datetime // as in MemoryQuery
	TimeZone string   // of the dates in Text and in the result, see ParseTimeZone
}

// Check returns an error unless the query is valid.
func (q *RecallQuery) Check() error {
	if q.MinScore != nil && !finite(*q.MinScore) {
		return Errorf(KindUnprocessable, "min_score: value %v invalid, must be finite", *q.MinScore)
	}
	if q.Text == "" && (q.Documents != "" || q.MinScore != nil) {
		return Errorf(KindUnprocessable, "text: is needed for documents and min_score")
	}
	if _, err := ParseTimeZone(q.TimeZone); err != nil {
		return err
	}
	return cmp.Or(q.Scope.Check(), CheckRange("size of text", len(q.Text), 0, MaxDocumentBytes),
		CheckRange("size of the message before", len(q.Before), 0, MaxDocumentBytes), CheckText("name", q.Speaker, MaxMemoryScopeBytes),
		CheckRange("recent", q.Recent, 0, MaxRecentMessages), CheckRange("number of known keys", len(q.Known), 0, MaxKnownKeys),
		CheckRange("tokens", cmp.Or(q.Tokens, DefaultRecallTokens), MinRecallTokens, MaxRecallTokens))
}

// Recalled is a context: a text for a prompt, and what it was made of.
type Recalled struct {
	Text string `json:"text"` // empty if nothing fits
	// Tokens is an estimate, because each model counts in its own way. It is a little too high for
	// English and code, and up to a quarter too low for languages with long words, such as Finnish.
	Tokens    int              `json:"tokens"`
	Memories  []RecalledMemory `json:"memories"` // the pinned ones first, then the best
	Documents []DocumentHit    `json:"documents,omitempty"`
	Keys      []string         `json:"keys,omitempty"` // identify the lines; see RecallQuery.Known
}

// RecalledMemory is a memory in a context. Memory describes the fields.
type RecalledMemory struct {
	ID      PointID     `json:"id"`
	Text    string      `json:"text"` // as in the context: on one line, and perhaps only an excerpt
	Score   float64     `json:"score,omitempty"`
	Kind    MemoryKind  `json:"kind"`
	Scope   MemoryScope `json:"scope"`
	Created Datetime    `json:"created_at,omitzero"`
	Pinned  bool        `json:"pinned,omitempty"`
	Role    string      `json:"role,omitempty"`
	Speaker string      `json:"speaker,omitempty"`
	Sources []PointID   `json:"sources,omitempty"`

	Importance *float64        `json:"importance,omitempty"`
	Metadata   json.RawMessage `json:"metadata,omitempty"`
}
