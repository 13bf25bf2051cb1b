package api

import (
	"cmp"
	"encoding/json"
	"math"
	"strings"
)

// Memory is a point that holds something that an agent, or the agents of a user, should remember.
// The fields with JSON names are the point's payload. A time of 0 means that there is none.
type Memory struct {
	ID     *PointID `json:"-"` // nil: the server chooses one; never nil in a result
	Vector *Vector  `json:"-"` // nil: it is computed from Text; in a result, only if it was selected
	Model  string   `json:"-"` // the model that embeds Text; "": the only one that fits
	Using  string   `json:"-"` // name of the vector; "" is the default one
	// Expires is when the memory expires, as in Point. TTL, in milliseconds, sets Expires relative to
	// the time of the write. A Database rounds it up to whole seconds. If both are 0, the memory
	// never expires.
	Expires int64 `json:"-"`
	TTL     int64 `json:"-"`
	// Payload is set only in results. It is the JSON of the fields below, and of any further fields in
	// the payload of the point.
	Payload json.RawMessage `json:"-"`

	Text       string      `json:"text"`
	Scope      MemoryScope `json:"scope"`
	Kind       MemoryKind  `json:"kind,omitempty"`       // "": MemorySemantic
	Importance *float64    `json:"importance,omitempty"` // from 0 to 1; nil: DefaultImportance
	Created    Datetime    `json:"created_at,omitzero"`
	LastUsed   Datetime    `json:"last_used_at,omitzero"`
	Uses       uint64      `json:"uses"`
	SourceTask string      `json:"source_task_id,omitempty"`
	Author     string      `json:"author,omitempty"` // who wrote it
	// The text is true from ValidFrom until just before ValidTo.
	ValidFrom    Datetime `json:"valid_from,omitzero"`
	ValidTo      Datetime `json:"valid_to,omitzero"`
	SupersededBy *PointID `json:"superseded_by,omitempty"`
	// Supersedes is the id of the memory that this one replaces. The new memory gets the scope of
	// the old one, though a fact about a user may leave out the session and the run. It also gets the
	// old kind, importance, metadata and pin, in the same scope the expiry, and a message's role,
	// speaker and time, unless it sets its own.
	Supersedes *PointID        `json:"supersedes,omitempty"`
	LinkedTo   *PointID        `json:"linked_to,omitempty"` // a similar memory, see DedupLink
	Pinned     bool            `json:"pinned,omitempty"`    // never ages or expires; forgotten only by id or with IncludePinned
	Metadata   json.RawMessage `json:"metadata,omitempty"`

	Role    string    `json:"role,omitempty"`    // of a message: RoleUser or RoleAssistant
	Speaker string    `json:"speaker,omitempty"` // of a message: the name of who said it
	Sources []PointID `json:"sources,omitempty"` // of a fact: the messages in which a model has found it
}

// MemoryScope says to whom a memory belongs. Any field may be empty.
//
// A MemoryScope also selects memories. UserID then always counts: if it is empty, only memories
// that belong to no user are selected, because the usual cause of an empty UserID is a variable
// that was not set. To select the memories of all users, set AllUsers in the request. The other
// fields match every memory if they are empty.
type MemoryScope struct {
	UserID    string `json:"user_id,omitempty"`
	AgentID   string `json:"agent_id,omitempty"`
	SessionID string `json:"session_id,omitempty"`
	RunID     string `json:"run_id,omitempty"`
}

// MemoryScopeKey is a field of a scope: its payload path and its value.
type MemoryScopeKey struct{ Path, Value string }

// Keys returns all fields of a scope in a fixed order, including the empty ones.
func (s MemoryScope) Keys() [4]MemoryScopeKey {
	return [4]MemoryScopeKey{{"scope.user_id", s.UserID}, {"scope.agent_id", s.AgentID},
		{"scope.session_id", s.SessionID}, {"scope.run_id", s.RunID}}
}

// MemoryKind says what kind of knowledge a memory holds.
type MemoryKind string

// The kinds of memories. A point is a memory if its payload has one of them as "kind".
const (
	MemorySemantic   MemoryKind = "semantic"   // a fact
	MemoryEpisodic   MemoryKind = "episodic"   // an event
	MemoryProcedural MemoryKind = "procedural" // how to do something
	MemoryMessage    MemoryKind = "message"    // what somebody has said, see Conversation
)

// MemoryKinds returns all kinds.
func MemoryKinds() []MemoryKind {
	return []MemoryKind{MemorySemantic, MemoryEpisodic, MemoryProcedural, MemoryMessage}
}

// Limits and defaults of memories.
const (
	MaxMemories         = 1_000                        // memories in one write or one response
	MaxMemoryCandidates = 10_000                       // memories that a search by vector scores if recency or importance have a weight
	MaxMemoryPassages   = 256                          // passages of a long text that get a vector
	MaxMemoryScopeBytes = 255                          // of each field of a scope, of a source_task_id and of an author
	MaxMemoryMillis     = 200 * 365 * 24 * 3600 * 1000 // of times to live and half-lives
	// MemoryClockMillis is how far a client's clock may be ahead. Searches treat a memory as valid
	// if its ValidFrom is at most that far in the future, and never if it is more than twice as far.
	MemoryClockMillis = 30_000

	DefaultImportance    = 0.5
	DefaultDedupSimilar  = 0.95
	DefaultMemoryHalfAge = 7 * 24 * 3600 * 1000
)

// Check returns an error if no collection could store the memory. The error begins with the name of
// the field in the HTTP API.
func (m *Memory) Check() error {
	switch {
	case m.Text == "":
		return Errorf(KindUnprocessable, "text: is empty")
	case len(m.Text) > MaxDocumentBytes:
		return Errorf(KindUnprocessable, "text: %d bytes, at most %d are accepted", len(m.Text), MaxDocumentBytes)
	case len(m.SourceTask) > MaxMemoryScopeBytes:
		return Errorf(KindUnprocessable,
			"source_task_id: %d bytes, at most %d are accepted", len(m.SourceTask), MaxMemoryScopeBytes)
	case len(m.Author) > MaxMemoryScopeBytes:
		return Errorf(KindUnprocessable,
			"author: %d bytes, at most %d are accepted", len(m.Author), MaxMemoryScopeBytes)
	case m.Supersedes != nil && m.ID != nil && *m.Supersedes == *m.ID:
		return Errorf(KindUnprocessable, "supersedes: is the memory itself, leave its id out to get a new one")
	case m.Importance != nil && !(*m.Importance >= 0 && *m.Importance <= 1):
		return Errorf(KindUnprocessable, "importance: value %v invalid, must be from 0 to 1", *m.Importance)
	case m.ValidFrom != 0 && m.ValidTo != 0 && m.ValidFrom >= m.ValidTo:
		return Errorf(KindUnprocessable, "valid_to: %s is not after valid_from, %s", m.ValidTo, m.ValidFrom)
	case m.TTL != 0 && m.Expires != 0:
		return Errorf(KindUnprocessable, "ttl_seconds: cannot be given together with expires_at")
	case m.Pinned && (m.TTL != 0 || m.Expires != 0):
		return Errorf(KindUnprocessable,
			"pinned: a pinned memory does not expire, so ttl_seconds and expires_at cannot be given")
	case m.Vector != nil && m.Model != "":
		return Errorf(KindUnprocessable, "model: cannot be given together with vector")
	}
	if err := cmp.Or(checkMemoryTTL(m.TTL), checkMemoryKind(m.Kind), CheckText("role", m.Role, MaxMemoryScopeBytes),
		CheckText("speaker", m.Speaker, MaxMemoryScopeBytes), CheckRange("sources", len(m.Sources), 0, MaxMemories)); err != nil {
		return err
	}
	if err := checkMetadata(m.Metadata); err != nil {
		return err
	}
	return m.Scope.Check()
}

// Current reports whether a memory has not expired and is still valid at now, in milliseconds since
// the Unix epoch.
func (m *Memory) Current(now int64) bool {
	return (m.Expires == 0 || m.Expires > now) && (m.ValidTo == 0 || m.ValidTo > Datetime(now*1000))
}

// Covers reports whether m is valid at all times at which the other memory is valid, from now on.
func (m *Memory) Covers(other *Memory, now int64) bool {
	return m.ValidFrom <= max(other.ValidFrom, Datetime(now*1000)) &&
		(m.ValidTo == 0 || other.ValidTo != 0 && other.ValidTo <= m.ValidTo)
}

func checkMetadata(metadata json.RawMessage) error {
	if len(metadata) == 0 {
		return nil
	}
	if len(metadata) > MaxPayloadBytes {
		return Errorf(KindTooLarge, "metadata: %d bytes, at most %d are accepted", len(metadata), MaxPayloadBytes)
	}
	if depth := JSONDepth(metadata); depth >= MaxPayloadDepth { // the payload around it adds a level
		return Errorf(KindUnprocessable, "metadata: nested %d deep, at most %d are accepted", depth, MaxPayloadDepth-1)
	}
	var object map[string]json.RawMessage
	if err := json.Unmarshal(metadata, &object); err != nil || object == nil {
		return Errorf(KindInvalid, "metadata: expected an object, got %s", Excerpt(metadata))
	}
	return nil
}

func checkMemoryTTL(millis int64) error {
	if millis < 0 || millis > MaxMemoryMillis {
		return Errorf(KindUnprocessable, "ttl_seconds: value %d invalid, must be from 1 to %d", millis/1000, MaxMemoryMillis/1000)
	}
	return nil
}

func checkMemoryKind(k MemoryKind) error {
	switch k {
	case "", MemorySemantic, MemoryEpisodic, MemoryProcedural, MemoryMessage:
		return nil
	}
	return Errorf(KindUnprocessable, "kind: expected semantic, episodic, procedural or message, got %s", Excerpt(k))
}

// Check returns an error if a field of the scope is too long.
func (s MemoryScope) Check() error {
	for _, key := range s.Keys() {
		if len(key.Value) > MaxMemoryScopeBytes {
			return Errorf(KindUnprocessable,
				"%s: %d bytes, at most %d are accepted", key.Path, len(key.Value), MaxMemoryScopeBytes)
		}
	}
	return nil
}

// checkSelection returns an error unless the scope can select memories.
func (s MemoryScope) checkSelection(allUsers bool) error {
	if allUsers && s.UserID != "" {
		return Errorf(KindUnprocessable, "all_users: cannot be given together with scope.user_id")
	}
	return s.Check()
}

// ParseMemory decodes the payload of a memory.
func ParseMemory(payload []byte) (m Memory, err error) {
	if err = json.Unmarshal(payload, &m); err != nil {
		err = Errorf(KindInvalid, "the payload of a memory: %v", err)
	}
	return m, err
}

// MemoryDedup says what to do with a new memory if the same scope already has one like it.
//
// No action ever loses a text. DedupSkip and DedupRefresh only apply to memories with equal texts,
// because similar texts may say the opposite. The existing memory must also cover the new one's
// period of validity. DedupSupersede only applies to a memory that the new one restates. It marks
// that memory as superseded, but does not delete it.
type MemoryDedup struct {
	Threshold float64 // least similarity for DedupSupersede and DedupLink; 0: DefaultDedupSimilar
	Action    DedupAction
}

// DedupAction says what to do with a new memory.
type DedupAction string

// The actions. "" is DedupSkip.
const (
	// DedupSkip does not write a memory whose text exists, see SameText. The existing one gets
	// the later expiry of the two, and is pinned if one of them is.
	DedupSkip DedupAction = "skip"
	// DedupRefresh is like DedupSkip. In addition, the existing memory counts as used, and gets the
	// greater importance of the two.
	DedupRefresh DedupAction = "refresh"
	// DedupSupersede writes the new memory. The most similar existing one that it restates (see
	// Restates) is no longer valid, and refers to the new one as its successor. The new one keeps
	// its pin, unless it has an expiry.
	DedupSupersede DedupAction = "supersede"
	// DedupLink writes the new memory, and sets its LinkedTo to the most similar existing one. Both
	// stay valid.
	DedupLink DedupAction = "link"
)

// BySimilarity reports whether the action compares vectors. The other actions compare texts.
func (a DedupAction) BySimilarity() bool { return a == DedupSupersede || a == DedupLink }

// Check returns an error unless the settings are valid.
func (d *MemoryDedup) Check() error {
	if d == nil {
		return nil
	}
	if !(d.Threshold >= 0) || math.IsInf(d.Threshold, 0) {
		return Errorf(KindUnprocessable, "dedup.threshold: value %v invalid, must be larger than 0 and finite", d.Threshold)
	}
	switch d.Action {
	case "", DedupSkip, DedupRefresh:
		if d.Threshold != 0 {
			return Errorf(KindUnprocessable,
				"dedup.threshold: only for the actions supersede and link, the others compare texts")
		}
		return nil
	case DedupSupersede, DedupLink:
		return nil
	}
	return Errorf(KindUnprocessable,
		"dedup.action: expected skip, refresh, supersede or link, got %s", Excerpt(d.Action))
}

// SameText reports whether two texts of memories are equal, except for spaces around them.
func SameText(a, b string) bool { return strings.TrimSpace(a) == strings.TrimSpace(b) }

// Restates reports whether a text has all words of an older one, in the same order. Case and the
// punctuation around words make no difference. Vectors alone cannot tell a restatement from another
// fact: "Invoice 17 was paid" and "Invoice 18 was paid" have nearly the same one.
func Restates(text, older string) bool {
	const punctuation = `.,;:!?"'()`
	missing := strings.Fields(older)
	for word := range strings.FieldsSeq(text) {
		if len(missing) > 0 && strings.EqualFold(strings.Trim(word, punctuation), strings.Trim(missing[0], punctuation)) {
			missing = missing[1:]
		}
	}
	return len(missing) == 0
}

// MemoryResult is the result of writing one memory. Its JSON form is stored with idempotency keys.
type MemoryResult struct {
	ID      PointID       `json:"id"` // id of the new memory, or of the existing one if the new one was not written
	Outcome MemoryOutcome `json:"status"`
	// Superseded is the id of the memory that the new one supersedes. Similarity is the similarity
	// between the new memory and the existing one that it resembles. It is also set if the new
	// memory was not written.
	Superseded *PointID `json:"superseded,omitempty"`
	Similarity *float32 `json:"similarity,omitempty"`
	LinkedTo   *PointID `json:"linked_to,omitempty"` // with MemoryLinked: the similar memory
	// Truncated says that the text has more than MaxMemoryPassages passages. The whole text is
	// stored, but searches find the later passages only by their words.
	Truncated bool `json:"truncated,omitempty"`
}

// MemoryOutcome says what was done with a new memory.
type MemoryOutcome string

// The outcomes.
const (
	MemoryCreated    MemoryOutcome = "created"
	MemorySkipped    MemoryOutcome = "skipped"
	MemoryRefreshed  MemoryOutcome = "refreshed"
	MemorySuperseded MemoryOutcome = "superseded" // the new memory was written and supersedes another one
	MemoryLinked     MemoryOutcome = "linked"     // the new memory was written and refers to a similar one
)

// MemoryQuery searches for the memories with the highest score:
//
//	relevance · (Weights.Similarity +
//	             Weights.Recency · 2^(-age / HalfLife) +
//	             Weights.Importance · importance)
//
// So age and importance decide between relevant memories, and never lift an irrelevant one far.
// MemoryParts says what the relevance is.
type MemoryQuery struct {
	// Text or Vector says what to look for. Exactly one of them is set.
	Text   string
	Model  string // the model that embeds Text; "": the only one that fits
	Vector *Vector
	Using  string

	Scope    MemoryScope
	AllUsers bool       // search the memories of all users; Scope must name none
	Kind     MemoryKind // "": any
	Filter   *Filter    // further conditions; nil: none
	// AsOf selects the memories that were valid at this time; 0: now. A memory without a ValidFrom
	// begins when it was created. Dates in Text, such as "yesterday", count from AsOf.
	AsOf Datetime
	// TimeZone decides when the days in Text begin, see ParseTimeZone.
	TimeZone string

	Weights  MemoryWeights // all zero: only the relevance counts
	HalfLife int64         // milliseconds, rounded as Memory.TTL; 0: DefaultMemoryHalfAge
	Of       RecencyOf
	MinScore *float64

	Limit             int   // up to MaxMemories; 0: DefaultLimit
	Touch             bool  // count a use of each hit
	IncludeSuperseded *bool // also memories that are not valid now; nil: only if AsOf is set
	Select            Selection
}

// MemoryWeights are the weights of the parts of a score.
type MemoryWeights struct {
	Similarity, Recency, Importance float64
}

// Score returns the score of a memory with these parts, see MemoryQuery. Recency and importance do
// not change a negative relevance.
func (w MemoryWeights) Score(relevance float64, p MemoryParts) float64 {
	return w.Similarity*relevance + max(relevance, 0)*(w.Recency*p.Recency+w.Importance*p.Importance)
}

// RecencyOf says which event the age of a memory is counted from. "" is RecencyOfCreated.
type RecencyOf string

// The start of a memory's age. If a memory was never used, its age starts with its creation.
const (
	RecencyOfCreated  RecencyOf = "created"
	RecencyOfLastUsed RecencyOf = "last_used"
)

// Check returns an error unless the query is valid.
func (q *MemoryQuery) Check() error {
	switch {
	case q.Vector == nil && q.Text == "":
		return Errorf(KindUnprocessable, "text: either text or vector must be given")
	case q.Vector != nil && (q.Text != "" || q.Model != ""):
		return Errorf(KindUnprocessable, "vector: cannot be given together with text or model")
	case len(q.Text) > MaxDocumentBytes:
		return Errorf(KindUnprocessable, "text: %d bytes, at most %d are accepted", len(q.Text), MaxDocumentBytes)
	case q.Limit < 1 || q.Limit > MaxMemories:
		return Errorf(KindUnprocessable, "limit: value %d invalid, must be from 1 to %d", q.Limit, MaxMemories)
	case q.HalfLife < 0 || q.HalfLife > MaxMemoryMillis:
		return Errorf(KindUnprocessable,
			"recency.half_life_seconds: value %d invalid, must be from 1 to %d", q.HalfLife/1000, MaxMemoryMillis/1000)
	case q.Of != "" && q.Of != RecencyOfCreated && q.Of != RecencyOfLastUsed:
		return Errorf(KindUnprocessable, "recency.of: expected created or last_used, got %s", Excerpt(q.Of))
	case q.MinScore != nil && !finite(*q.MinScore):
		return Errorf(KindUnprocessable, "min_score: value %v invalid, must be finite", *q.MinScore)
	}
	for _, w := range []struct {
		name  string
		value float64
	}{{"similarity", q.Weights.Similarity}, {"recency", q.Weights.Recency}, {"importance", q.Weights.Importance}} {
		if !(w.value >= 0) || !finite(w.value) {
			return Errorf(KindUnprocessable, "weights.%s: value %v invalid, must be 0 or larger and finite", w.name, w.value)
		}
	}
	if _, err := ParseTimeZone(q.TimeZone); err != nil {
		return err
	}
	if err := checkMemoryKind(q.Kind); err != nil {
		return err
	}
	return q.Scope.checkSelection(q.AllUsers)
}

// MemoryList asks for a page of memories, the newest first. Memories of the same time are in the
// order of their ids, and those without a time come last.
type MemoryList struct {
	Scope             MemoryScope
	AllUsers          bool       // as in MemoryQuery
	Kind              MemoryKind // "": any
	Filter            *Filter    // further conditions; nil: none
	AsOf              Datetime   // as in MemoryQuery
	IncludeSuperseded *bool      // as in MemoryQuery
	IncludeMessages   bool       // without a Kind, list messages too

	Limit  int    // up to MaxMemories; 0: DefaultLimit
	After  string // MemoryPage.Next of the page before; "": the first page
	Select Selection
}

// Check returns an error unless the request is valid. It does not check After.
func (l *MemoryList) Check() error {
	if l.Limit < 1 || l.Limit > MaxMemories {
		return Errorf(KindUnprocessable, "limit: value %d invalid, must be from 1 to %d", l.Limit, MaxMemories)
	}
	if err := checkMemoryKind(l.Kind); err != nil {
		return err
	}
	return l.Scope.checkSelection(l.AllUsers)
}

// MemoryPage is a page of memories. Next identifies the last memory of the page. It is empty if
// there are no further pages. It stays valid when memories are added or deleted.
type MemoryPage struct {
	Memories []Memory
	Next     string
}

// MemoryHit is a memory found by a query, with its score and the parts of the score.
type MemoryHit struct {
	Memory
	Score float64
	Parts MemoryParts
	// Passage is the part of a long text that fits the query's text best; nil for a short one.
	Passage *Passage
}

// Passage is a part of a text. It begins at the byte Start of its UTF-8 form, and ends before End.
type Passage struct {
	Start int    `json:"start"`
	End   int    `json:"end"`
	Text  string `json:"text"`
}

// MemoryParts explain a score. In a search by vector, the relevance is Similarity. In a search by
// text, it is the sum of Meaning, Words, Date, Neighbors, Length, Speaker and Reply.
type MemoryParts struct {
	// Similarity is the collection's score for Cosine and Dot, and 1/(1+distance) for the other
	// distances.
	Similarity float64 `json:"similarity"`
	// Meaning is the similarity on a scale that is the same for all models: about 0 for unrelated
	// texts, and 1 for equal ones.
	Meaning   float64 `json:"meaning,omitempty"`
	Words     float64 `json:"words,omitempty"`     // up to 0.5 for the query's words; rare ones count most
	Date      float64 `json:"date,omitempty"`      // up to 0.3 if the query names its time, or a date in it
	Neighbors float64 `json:"neighbors,omitempty"` // for what the turns around it in its session match
	Length    float64 `json:"length,omitempty"`    // down to -0.2 for a long text, which has many chances to match
	Speaker   float64 `json:"speaker,omitempty"`   // 0.2 for a message whose speaker the query names
	Reply     float64 `json:"reply,omitempty"`     // -0.4 times the other parts for a message of an assistant without Speaker

	Recency    float64 `json:"recency"`
	Importance float64 `json:"importance"`
}

// MemorySelector selects memories to forget. A memory must match all fields that are set.
type MemorySelector struct {
	IDs      []PointID // nil: any
	Scope    MemoryScope
	AllUsers bool // as in MemoryQuery; IDs select memories of all users in any case
	Kind     MemoryKind
	Filter   *Filter
	// IncludePinned selects pinned memories too. Memories that IDs names are selected in any case.
	IncludePinned bool
	// History also selects all memories that the memories in IDs have replaced.
	History bool
}

// Check returns an error if the selector would select everything, or is invalid.
func (s *MemorySelector) Check() error {
	if s.IDs == nil && s.Scope == (MemoryScope{}) && s.Kind == "" && s.Filter.Empty() {
		return Errorf(KindUnprocessable, "ids: without them, at least one of scope, kind and filter must be given")
	}
	if s.History && s.IDs == nil {
		return Errorf(KindUnprocessable, "with_history: needs ids; the other conditions select replaced memories anyway")
	}
	if len(s.IDs) > MaxBatchPoints {
		return Errorf(KindUnprocessable, "ids: %d ids, at most %d are accepted", len(s.IDs), MaxBatchPoints)
	}
	if err := checkMemoryKind(s.Kind); err != nil {
		return err
	}
	return s.Scope.checkSelection(s.AllUsers)
}

// PassagesKey is the payload key in which the server keeps the passages of a long memory.
const PassagesKey = "_passages"
