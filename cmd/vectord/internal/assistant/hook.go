package assistant

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/history"
)

const (
	eventBytesMax    = 32 << 20
	questionBytesMax = 8 << 10 // of a prompt; the rest is usually a pasted file

	// A new session gets lastMessages of the one before, and a compacted one ownMessages of its own.
	lastMessages, ownMessages = 2, 4
)

// Event is what a host gives to a hook.
type Event struct {
	Name    string `json:"hook_event_name"`
	Session string `json:"session_id,omitempty"`
	Folder  string `json:"cwd,omitempty"`
	Source  string `json:"source,omitempty"`   // why a session starts, such as "resume" or "compact"
	Agent   string `json:"agent_id,omitempty"` // empty unless the event is a sub-agent's
	Prompt  string `json:"prompt,omitempty"`   // only what the user has typed
	Reply   string `json:"last_assistant_message,omitempty"`

	ofGemini bool
}

// The moments at which a host calls a hook.
const (
	atStart = iota + 1
	atPrompt
	atReply
	atSubagent
	atCompaction // no context can be added before the next prompt
)

// moments has the names of the events in Codex and Claude Code, in Gemini CLI, and in our plugin
// for OpenCode.
var moments = map[string]int{"SessionStart": atStart, "UserPromptSubmit": atPrompt, "Stop": atReply, "SubagentStart": atSubagent,
	"BeforeAgent": atPrompt, "AfterAgent": atReply, "Compacted": atCompaction}

// ReadEvent reads one event. It does not wait for the end of the input.
func ReadEvent(r io.Reader) (Event, error) {
	var e struct {
		Event
		GeminiReply string          `json:"prompt_response"`
		GeminiTime  json.RawMessage `json:"timestamp"`
	}
	if err := json.NewDecoder(io.LimitReader(r, eventBytesMax)).Decode(&e); err != nil {
		return Event{}, fmt.Errorf("read the event from stdin: %w", err)
	}
	if moments[e.Name] == 0 {
		return Event{}, fmt.Errorf("the hook is not for the event %s", api.Excerpt(e.Name))
	}

	e.ofGemini = e.Name == "BeforeAgent" || e.GeminiTime != nil
	e.Prompt, e.Reply = typed(e.Prompt), history.WithoutPrivate(e.Reply+e.GeminiReply)
	if e.Agent != "" { // Codex passes the task of a sub-agent as a prompt
		e.Prompt, e.Reply = "", ""
	}
	return e.Event, nil
}

// Said returns the message that is new with the event. ok is false if there is none.
func (e *Event) Said() (m api.Message, ok bool) {
	switch moments[e.Name] {
	case atPrompt:
		m = api.Message{Role: api.RoleUser, Content: e.Prompt}
	case atReply:
		m = api.Message{Role: api.RoleAssistant, Content: e.Reply}
	}
	return m, strings.TrimSpace(m.Content) != ""
}

// Hook answers the events of a host.
type Hook struct {
	Memories   api.Memories
	Collection string
	Sessions   Sessions
	Out        io.Writer
}

// Recall writes the context for an event, or nothing. q has all but the question.
func (h *Hook) Recall(ctx context.Context, e *Event, q api.RecallQuery) error {
	switch moment := moments[e.Name]; {
	case moment == atSubagent:
		return h.givePinned(ctx, e, q)
	case moment == atReply, moment == atPrompt && e.Prompt == "":
		return nil
	}

	s := h.Sessions.load(e.Session)
	s.advance(e, time.Now())
	// A compaction counts even if the server fails, and a full disk must not cost the context.
	unsaved := h.Sessions.save(e.Session, s)

	// Gemini CLI puts the context of a start before the prompt, and then loses both when it resumes.
	if e.ofGemini && moments[e.Name] == atStart || moments[e.Name] == atCompaction {
		return unsaved
	}

	q.Text, q.Recent, q.Known = beginning(e.Prompt, questionBytesMax), s.Due, s.keys()
	if q.Text == "" {
		q.Documents = "" // only a question finds passages
	}
	if q.Text == "" && s.Due == 0 { // a resumed session has its beginning
		q.Filter = onlyPinned
	} else if e.Session != "" {
		q.Filter = s.withoutHistory(e.Session)
	}
	if s.needsOwnMessages() {
		q.Scope.SessionID = e.Session
	}

	recalled, err := h.recall(ctx, q)
	if err != nil {
		return err
	}
	if err := h.write(e, recalled.Text); err != nil {
		return err
	}
	s.note(recalled.Keys)
	return h.Sessions.save(e.Session, s)
}

// recall returns the context for a prompt, after the start's context if that is still due.
func (h *Hook) recall(ctx context.Context, q api.RecallQuery) (api.Recalled, error) {
	if q.Recent == 0 || q.Text == "" {
		return h.Memories.Recall(ctx, h.Collection, q)
	}

	start := q
	start.Text, start.Documents, start.Tokens = "", "", min(q.Tokens, api.DefaultRecallTokens/2)
	first, err := h.Memories.Recall(ctx, h.Collection, start)
	if err != nil {
		return first, err
	}

	q.Recent, q.Known = 0, append(q.Known, first.Keys...)
	second, err := h.Memories.Recall(ctx, h.Collection, q)
	return api.Recalled{Text: first.Text + second.Text, Keys: append(first.Keys, second.Keys...)}, err
}

var onlyPinned = &api.Filter{Must: []api.Condition{api.IsTrue("pinned")}}

// givePinned writes the rules for a sub-agent. It has nothing of its session's history.
func (h *Hook) givePinned(ctx context.Context, e *Event, q api.RecallQuery) error {
	q.Filter, q.Documents = onlyPinned, ""
	recalled, err := h.Memories.Recall(ctx, h.Collection, q)
	if err != nil {
		return err
	}
	return h.write(e, recalled.Text)
}

func (h *Hook) write(e *Event, context string) error {
	if context == "" {
		return nil
	}
	output := map[string]string{"hookEventName": e.Name, "additionalContext": contextLabel + context}
	return json.NewEncoder(h.Out).Encode(map[string]any{"hookSpecificOutput": output})
}

func beginning(text string, bytesMax int) string {
	return strings.ToValidUTF8(text[:min(len(text), bytesMax)], "")
}
