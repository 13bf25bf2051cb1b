package rest

import (
	"encoding/json"
	"fmt"
	"strconv"
	"strings"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/internal/floats"
	"github.com/vectord/vectord/internal/scope"
)

// Memory is a memory in a request. The tags of vectord.Memory define the members that look the same
// in a request and in the stored payload. The fields here replace the fields of vectord.Memory that
// look different in a request, or that are not part of the stored payload.
type Memory struct {
	vectord.Memory
	ID       *vectord.PointID `json:"id,omitempty"`
	Text     *string          `json:"text"`
	Vector   *vectorJSON      `json:"vector,omitempty"`
	Model    string           `json:"model,omitempty"`
	Using    string           `json:"using,omitempty"`
	Expires  timeJSON         `json:"expires_at,omitempty"`
	TTL      secondsJSON      `json:"ttl_seconds,omitempty"`
	Metadata payloadJSON      `json:"metadata,omitempty"`
	Scope    scope.Selector   `json:"scope,omitzero"`
}

// memory converts m to a vectord.Memory. In errors, field is the path prefix for the fields of m.
func (m *Memory) memory(field string) (vectord.Memory, error) {
	if m == nil || m.Text == nil {
		return vectord.Memory{}, missing(field + "text")
	}
	out := m.Memory
	out.ID, out.Text, out.Vector, out.Model, out.Using = m.ID, *m.Text, m.Vector.vector(), m.Model, m.Using
	out.Expires, out.TTL, out.Metadata = int64(m.Expires), int64(m.TTL), json.RawMessage(m.Metadata)
	out.Scope = m.Scope.Scope()
	return out, nil
}

func memoryOf(m *vectord.Memory) Memory {
	return Memory{Memory: *m, ID: m.ID, Text: &m.Text, Vector: vectorOf(m.Vector), Model: m.Model, Using: m.Using,
		Expires: timeJSON(m.Expires), TTL: secondsJSON(m.TTL), Metadata: payloadJSON(m.Metadata),
		Scope: scope.Select(m.Scope)}
}

// MemoryWrite is the body of PUT memories: one memory, or a list of them.
type MemoryWrite struct {
	*Memory
	Memories *list[Memory] `json:"memories,omitempty"`
	Dedup    *dedupJSON    `json:"dedup,omitempty"`
}

type dedupJSON struct {
	Threshold *float64            `json:"threshold,omitempty"`
	Action    vectord.DedupAction `json:"action,omitempty"`
}

// MemoryWriteOf returns a body with several memories.
func MemoryWriteOf(memories []vectord.Memory, dedup *vectord.MemoryDedup) MemoryWrite {
	all := make(list[Memory], len(memories))
	for i := range memories {
		all[i] = memoryOf(&memories[i])
	}
	b := MemoryWrite{Memories: &all}
	if dedup != nil {
		b.Dedup = &dedupJSON{Action: dedup.Action}
		if dedup.Threshold != 0 {
			b.Dedup.Threshold = &dedup.Threshold
		}
	}
	return b
}

// ReadMemories reads the body of PUT memories.
func ReadMemories(body []byte) (b MemoryWrite, err error) {
	err = decodeOwn(body, &b)
	return b, err
}

// Write returns the memories to store, and the settings for their deduplication.
func (b *MemoryWrite) Write() (memories []vectord.Memory, dedup *vectord.MemoryDedup, err error) {
	if d := b.Dedup; d != nil {
		dedup = &vectord.MemoryDedup{Action: d.Action}
		if d.Threshold != nil {
			if !(*d.Threshold > 0) {
				return nil, nil, OutOfRange("dedup.threshold", *d.Threshold, "larger than 0")
			}
			dedup.Threshold = *d.Threshold
		}
	}
	if b.Memories == nil {
		one, err := b.memory("")
		return []vectord.Memory{one}, dedup, err
	}
	if b.Memory != nil {
		if err := checkAlone("memories", "memory", *b.Memory); err != nil {
			return nil, nil, err
		}
	}
	memories = make([]vectord.Memory, len(*b.Memories))
	for i := range memories {
		if memories[i], err = (*b.Memories)[i].memory(fmt.Sprintf("memories[%d].", i)); err != nil {
			return nil, nil, err
		}
	}
	return memories, dedup, nil
}

// Conversation is the body of POST memories.
type Conversation struct {
	Messages []Message      `json:"messages"`
	Scope    scope.Selector `json:"scope,omitzero"`
}

// Message is a part of a conversation, in the form of OpenAI's chat API. Only the speaker and the
// text matter here.
type Message struct {
	Role    string  `json:"role"`
	Name    string  `json:"name,omitempty"`
	Content Content `json:"content"`
}

// UnmarshalJSON implements json.Unmarshaler. It ignores other members, such as tool_calls.
func (m *Message) UnmarshalJSON(b []byte) error {
	type plain Message
	return decodeInner(b, (*plain)(m))
}

// Content is the text of a message. Its JSON is a string, null, or a list of parts. Parts without a
// text, such as images, are ignored.
type Content string

// UnmarshalJSON implements json.Unmarshaler.
func (c *Content) UnmarshalJSON(b []byte) error {
	if b[0] != '[' {
		return decodeInner(b, (*string)(c))
	}
	var parts []struct {
		Text string `json:"text"`
	}
	if err := decodeInner(b, &parts); err != nil {
		return err
	}
	var texts []string
	for _, p := range parts {
		if p.Text != "" {
			texts = append(texts, p.Text)
		}
	}
	*c = Content(strings.Join(texts, "\n"))
	return nil
}

// maxConversationBytes bounds the texts of a conversation.
const maxConversationBytes = 256 << 10

// Check returns an error if the conversation is empty or too long.
func (c *Conversation) Check() error {
	if len(c.Messages) == 0 {
		return missing("messages")
	}
	bytes := 0
	for i, m := range c.Messages {
		if m.Role == "" {
			return vectord.Errorf(vectord.KindUnprocessable, "messages[%d]: needs a role", i)
		}
		bytes += len(m.Role) + len(m.Name) + len(m.Content)
	}
	if bytes > maxConversationBytes {
		return vectord.Errorf(vectord.KindTooLarge, "messages: %d bytes, at most %d are accepted", bytes, maxConversationBytes)
	}
	return c.Scope.Scope().Check()
}

// LearnedMemory is a memory in the answer to POST memories.
type LearnedMemory struct {
	vectord.MemoryResult
	Text string `json:"text"`
}

// MemoryResults is the answer to PUT memories.
type MemoryResults struct {
	Memories []vectord.MemoryResult `json:"memories"`
}

// MemoryQuery is a decoded search for memories. Answer selects the parts of memories that the
// client receives.
type MemoryQuery struct {
	vectord.MemoryQuery
	Answer Selection
}

type memoryQueryJSON struct {
	Limit             *uint64            `json:"limit,omitempty"`
	Text              string             `json:"text,omitempty"`
	Model             string             `json:"model,omitempty"`
	Vector            *vectorJSON        `json:"vector,omitempty"`
	Using             string             `json:"using,omitempty"`
	Scope             scope.Selector     `json:"scope,omitzero"`
	AllUsers          bool               `json:"all_users,omitempty"`
	Kind              vectord.MemoryKind `json:"kind,omitempty"`
	Filter            *filterJSON        `json:"filter,omitempty"`
	AsOf              vectord.Datetime   `json:"as_of,omitzero"`
	Weights           *weightsJSON       `json:"weights,omitempty"`
	Recency           recencyJSON        `json:"recency,omitzero"`
	MinScore          *float64           `json:"min_score,omitempty"`
	Touch             bool               `json:"touch,omitempty"`
	IncludeSuperseded *bool              `json:"include_superseded,omitempty"`
	selectionJSON
}

type weightsJSON struct {
	Similarity *float64 `json:"similarity"`
	Recency    float64  `json:"recency"`
	Importance float64  `json:"importance"`
}

type recencyJSON struct {
	HalfLife secondsJSON       `json:"half_life_seconds,omitempty"`
	Of       vectord.RecencyOf `json:"of,omitempty"`
}

// ReadMemoryQuery reads the body of POST memories/search.
func ReadMemoryQuery(body []byte) (out MemoryQuery, err error) {
	var b memoryQueryJSON
	if err := decodeOwn(body, &b); err != nil {
		return out, err
	}
	out.MemoryQuery = vectord.MemoryQuery{Text: b.Text, Model: b.Model, Vector: b.Vector.vector(), Using: b.Using,
		Scope: b.Scope.Scope(), AllUsers: b.AllUsers, Kind: b.Kind, Filter: b.Filter.filter(), AsOf: b.AsOf,
		Weights: vectord.MemoryWeights{Similarity: 1}, HalfLife: int64(b.Recency.HalfLife), Of: b.Recency.Of,
		MinScore: b.MinScore, Touch: b.Touch, IncludeSuperseded: b.IncludeSuperseded}
	if w := b.Weights; w != nil {
		out.Weights.Recency, out.Weights.Importance = w.Recency, w.Importance
		if w.Similarity != nil {
			out.Weights.Similarity = *w.Similarity
		}
		if out.Weights == (vectord.MemoryWeights{}) {
			return out, vectord.Errorf(vectord.KindUnprocessable, "weights: one of them must be larger than 0")
		}
	}
	out.Answer = b.selection(true)
	out.Select = out.Answer.Selection
	out.Limit, err = memoriesLimit(b.Limit)
	return out, err
}

// MarshalMemoryQuery is the reverse of ReadMemoryQuery.
func MarshalMemoryQuery(q *vectord.MemoryQuery) ([]byte, error) {
	limit := uint64(max(q.Limit, 0))
	b := memoryQueryJSON{Limit: &limit, Text: q.Text, Model: q.Model, Vector: vectorOf(q.Vector), Using: q.Using,
		Scope: scope.Select(q.Scope), AllUsers: q.AllUsers, Kind: q.Kind, Filter: filterOf(q.Filter), AsOf: q.AsOf, Recency: recencyJSON{secondsJSON(q.HalfLife), q.Of},
		MinScore: q.MinScore, Touch: q.Touch, IncludeSuperseded: q.IncludeSuperseded, selectionJSON: selectionOf(&q.Select)}
	if w := q.Weights; w != (vectord.MemoryWeights{}) {
		b.Weights = &weightsJSON{&w.Similarity, w.Recency, w.Importance}
	}
	return Marshal(&b)
}

// MemoryList is a decoded request for a page of memories. Answer is as in MemoryQuery.
type MemoryList struct {
	vectord.MemoryList
	Answer Selection
}

type memoryListJSON struct {
	Limit             *uint64            `json:"limit,omitempty"`
	After             string             `json:"after,omitempty"`
	Scope             scope.Selector     `json:"scope,omitzero"`
	AllUsers          bool               `json:"all_users,omitempty"`
	Kind              vectord.MemoryKind `json:"kind,omitempty"`
	Filter            *filterJSON        `json:"filter,omitempty"`
	AsOf              vectord.Datetime   `json:"as_of,omitzero"`
	IncludeSuperseded *bool              `json:"include_superseded,omitempty"`
	selectionJSON
}

// ReadMemoryList reads the body of POST memories/list.
func ReadMemoryList(body []byte) (out MemoryList, err error) {
	var b memoryListJSON
	if err := decodeOwn(body, &b); err != nil {
		return out, err
	}
	out.MemoryList = vectord.MemoryList{Scope: b.Scope.Scope(), AllUsers: b.AllUsers, Kind: b.Kind, Filter: b.Filter.filter(), AsOf: b.AsOf,
		IncludeSuperseded: b.IncludeSuperseded, After: b.After}
	out.Answer = b.selection(true)
	out.Select = out.Answer.Selection
	out.Limit, err = memoriesLimit(b.Limit)
	return out, err
}

// MarshalMemoryList is the reverse of ReadMemoryList.
func MarshalMemoryList(l *vectord.MemoryList) ([]byte, error) {
	limit := uint64(max(l.Limit, 0))
	return Marshal(&memoryListJSON{Limit: &limit, After: l.After, Scope: scope.Select(l.Scope), AllUsers: l.AllUsers, Kind: l.Kind,
		Filter: filterOf(l.Filter), AsOf: l.AsOf, IncludeSuperseded: l.IncludeSuperseded,
		selectionJSON: selectionOf(&l.Select)})
}

func memoriesLimit(given *uint64) (int, error) {
	if given == nil {
		return defaultLimit, nil
	}
	if *given < 1 || *given > vectord.MaxMemories {
		return 0, OutOfRange("limit", *given, fmt.Sprintf("from 1 to %d", vectord.MaxMemories))
	}
	return int(*given), nil
}

// AppendMemories appends an object with an array of memories. The caller must close the object.
func AppendMemories(dst []byte, memories []vectord.Record, s *Selection) []byte {
	return AppendArray(append(dst, `{"memories":`...), len(memories), func(dst []byte, i int) []byte {
		dst = memories[i].ID.AppendJSON(append(dst, `{"id":`...))
		dst = strconv.AppendUint(append(dst, `,"version":`...), memories[i].Version, 10)
		return appendParts(dst, &memories[i], s)
	})
}

// memoryHitJSON is a memory in the answer to POST memories/search.
type memoryHitJSON struct {
	recordJSON
	Score float64             `json:"score"`
	Parts vectord.MemoryParts `json:"parts"`
}

func (h *memoryHitJSON) hit() (vectord.MemoryHit, error) {
	r, err := h.record()
	return vectord.MemoryHit{Record: r, Score: h.Score, Parts: h.Parts}, err
}

// AppendMemoryHits appends the answer to POST memories/search.
func AppendMemoryHits(dst []byte, hits []vectord.MemoryHit, s *Selection) []byte {
	return append(AppendArray(append(dst, `{"memories":`...), len(hits), func(dst []byte, i int) []byte {
		h := &hits[i]
		dst = h.ID.AppendJSON(append(dst, `{"id":`...))
		dst = strconv.AppendUint(append(dst, `,"version":`...), h.Version, 10)
		dst = floats.AppendOne(append(dst, `,"score":`...), float32(h.Score))
		dst = floats.AppendOne(append(dst, `,"parts":{"similarity":`...), float32(h.Parts.Similarity))
		dst = floats.AppendOne(append(dst, `,"recency":`...), float32(h.Parts.Recency))
		dst = floats.AppendOne(append(dst, `,"importance":`...), float32(h.Parts.Importance))
		return appendParts(append(dst, '}'), &h.Record, s)
	}), '}')
}

// TouchedMemories is the body of POST memories/touch.
type TouchedMemories struct {
	IDs *[]vectord.PointID `json:"ids"`
}

// Check returns an error if the ids are missing.
func (t *TouchedMemories) Check() error {
	if t.IDs == nil {
		return missing("ids")
	}
	return nil
}

// PinnedMemories is the body of POST memories/pin.
type PinnedMemories struct {
	IDs    *[]vectord.PointID `json:"ids"`
	Pinned *bool              `json:"pinned,omitempty"` // nil: true
}

// Check returns an error if the ids are missing.
func (p *PinnedMemories) Check() error {
	if p.IDs == nil {
		return missing("ids")
	}
	return nil
}

// MemoryID is the body of POST memories/history.
type MemoryID struct {
	ID *vectord.PointID `json:"id"`
}

// Check returns an error if the id is missing.
func (m *MemoryID) Check() error {
	if m.ID == nil {
		return missing("id")
	}
	return nil
}

// memorySelectorJSON is the body of POST memories/delete.
type memorySelectorJSON struct {
	IDs           *[]vectord.PointID `json:"ids,omitempty"`
	Scope         scope.Selector     `json:"scope,omitzero"`
	AllUsers      bool               `json:"all_users,omitempty"`
	Kind          vectord.MemoryKind `json:"kind,omitempty"`
	Filter        *filterJSON        `json:"filter,omitempty"`
	IncludePinned bool               `json:"include_pinned,omitempty"`
	WithHistory   bool               `json:"with_history,omitempty"`
}

// ReadMemorySelector reads the body of POST memories/delete.
func ReadMemorySelector(body []byte) (out vectord.MemorySelector, err error) {
	var b memorySelectorJSON
	if err := decodeSelecting(body, &b, 1); err != nil {
		return out, err
	}
	out = vectord.MemorySelector{Scope: b.Scope.Scope(), AllUsers: b.AllUsers, Kind: b.Kind, Filter: b.Filter.filter(),
		IncludePinned: b.IncludePinned, History: b.WithHistory}
	if b.IDs != nil {
		out.IDs = *b.IDs
	}
	return out, checkSelecting("filter", b.Filter)
}

// MarshalMemorySelector is the reverse of ReadMemorySelector.
func MarshalMemorySelector(s *vectord.MemorySelector) ([]byte, error) {
	b := memorySelectorJSON{Scope: scope.Select(s.Scope), AllUsers: s.AllUsers, Kind: s.Kind, Filter: filterOf(s.Filter), IncludePinned: s.IncludePinned,
		WithHistory: s.History}
	if s.IDs != nil { // an empty list selects nothing, but nil means that ids do not restrict the selection
		b.IDs = &s.IDs
	}
	return Marshal(&b)
}
