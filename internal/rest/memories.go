package rest

import (
	"cmp"
	"encoding/json"
	"fmt"
	"strconv"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/backend"
)

// Memory is a memory in a request. The tags of api.Memory define the members that look the same
// in a request and in the stored payload. The fields here replace the fields of api.Memory that
// look different in a request, or that are not part of the stored payload.
type Memory struct {
	api.Memory
	ID       *api.PointID      `json:"id,omitempty"`
	Text     *string           `json:"text"`
	Vector   *vectorJSON       `json:"vector,omitempty"`
	Model    string            `json:"model,omitempty"`
	Using    string            `json:"using,omitempty"`
	Expires  timeJSON          `json:"expires_at,omitempty"`
	TTL      secondsJSON       `json:"ttl_seconds,omitempty"`
	Metadata payloadJSON       `json:"metadata,omitempty"`
	Scope    api.ScopeSelector `json:"scope,omitzero"`
}

// memory converts m to an api.Memory. In errors, field is the path prefix for the fields of m.
func (m *Memory) memory(field string) (api.Memory, error) {
	if m == nil || m.Text == nil {
		return api.Memory{}, missing(field + "text")
	}
	out := m.Memory
	out.ID, out.Text, out.Vector, out.Model, out.Using = m.ID, *m.Text, m.Vector.vector(), m.Model, m.Using
	out.Expires, out.TTL, out.Metadata = int64(m.Expires), int64(m.TTL), json.RawMessage(m.Metadata)
	out.Scope = m.Scope.Scope()
	return out, nil
}

func memoryOf(m *api.Memory) Memory {
	return Memory{Memory: *m, ID: m.ID, Text: &m.Text, Vector: vectorOf(m.Vector), Model: m.Model, Using: m.Using,
		Expires: timeJSON(m.Expires), TTL: secondsJSON(m.TTL), Metadata: payloadJSON(m.Metadata),
		Scope: api.SelectScope(m.Scope)}
}

// MemoryWrite is the body of PUT memories: one memory, or a list of them.
type MemoryWrite struct {
	*Memory
	Memories *list[Memory] `json:"memories,omitempty"`
	Dedup    *dedupJSON    `json:"dedup,omitempty"`
}

type dedupJSON struct {
	Threshold *float64        `json:"threshold,omitempty"`
	Action    api.DedupAction `json:"action,omitempty"`
}

// MemoryWriteOf returns a body with several memories.
func MemoryWriteOf(memories []api.Memory, dedup *api.MemoryDedup) MemoryWrite {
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
func (b *MemoryWrite) Write() (memories []api.Memory, dedup *api.MemoryDedup, err error) {
	if d := b.Dedup; d != nil {
		dedup = &api.MemoryDedup{Action: d.Action}
		if d.Threshold != nil {
			if !(*d.Threshold > 0) {
				return nil, nil, OutOfRange("dedup.threshold", *d.Threshold, "larger than 0")
			}
			dedup.Threshold = *d.Threshold
		}
	}
	if b.Memories == nil {
		one, err := b.memory("")
		return []api.Memory{one}, dedup, err
	}
	if b.Memory != nil {
		if err := checkAlone("memories", "memory", *b.Memory); err != nil {
			return nil, nil, err
		}
	}
	memories = make([]api.Memory, len(*b.Memories))
	for i := range memories {
		if memories[i], err = (*b.Memories)[i].memory(fmt.Sprintf("memories[%d].", i)); err != nil {
			return nil, nil, err
		}
	}
	return memories, dedup, nil
}

// MemoryResults is the response to PUT memories.
type MemoryResults struct {
	Memories []api.MemoryResult `json:"memories"`
}

// MemoryQuery is a decoded search for memories. Response selects the parts of memories that the
// client receives.
type MemoryQuery struct {
	api.MemoryQuery
	Response Selection
}

type memoryQueryJSON struct {
	Limit             *uint64           `json:"limit,omitempty"`
	Text              string            `json:"text,omitempty"`
	Model             string            `json:"model,omitempty"`
	Vector            *vectorJSON       `json:"vector,omitempty"`
	Using             string            `json:"using,omitempty"`
	Scope             api.ScopeSelector `json:"scope,omitzero"`
	AllUsers          bool              `json:"all_users,omitempty"`
	Kind              api.MemoryKind    `json:"kind,omitempty"`
	Filter            *filterJSON       `json:"filter,omitempty"`
	AsOf              zonedTime         `json:"as_of,omitzero"`
	TimeZone          string            `json:"time_zone,omitempty"`
	Weights           *weightsJSON      `json:"weights,omitempty"`
	Recency           recencyJSON       `json:"recency,omitzero"`
	MinScore          *float64          `json:"min_score,omitempty"`
	Touch             bool              `json:"touch,omitempty"`
	IncludeSuperseded *bool             `json:"include_superseded,omitempty"`
	selectionJSON
}

// zonedTime is a time with the offset in which it was written. That is the default for the zone of
// its request.
type zonedTime struct {
	api.Datetime
	zone string // such as -05:00; empty: none, or UTC
	text string
}

// in returns the time and the zone of a request. named is the request's time_zone, in which a time
// without an offset counts.
func (z *zonedTime) in(named string) (api.Datetime, string) {
	if zone, err := api.ParseTimeZone(named); err == nil { // the request's check reports the error
		if local, ok := api.ParseDatetimeIn(z.text, zone); ok {
			return local, cmp.Or(named, z.zone)
		}
	}
	return z.Datetime, cmp.Or(named, z.zone)
}

// UnmarshalJSON implements json.Unmarshaler.
func (z *zonedTime) UnmarshalJSON(b []byte) error {
	var written time.Time
	if written.UnmarshalJSON(b) == nil && written.Location() != time.UTC {
		z.zone = written.Format("-07:00")
	}
	_ = json.Unmarshal(b, &z.text) // the next line reports the error
	return z.Datetime.UnmarshalJSON(b)
}

type weightsJSON struct {
	Similarity *float64 `json:"similarity"`
	Recency    float64  `json:"recency"`
	Importance float64  `json:"importance"`
}

type recencyJSON struct {
	HalfLife secondsJSON   `json:"half_life_seconds,omitempty"`
	Of       api.RecencyOf `json:"of,omitempty"`
}

// ReadMemoryQuery reads the body of POST memories/search.
func ReadMemoryQuery(body []byte) (out MemoryQuery, err error) {
	var b memoryQueryJSON
	if err := decodeOwn(body, &b); err != nil {
		return out, err
	}
	out.MemoryQuery = api.MemoryQuery{Text: b.Text, Model: b.Model, Vector: b.Vector.vector(), Using: b.Using,
		Scope: b.Scope.Scope(), AllUsers: b.AllUsers, Kind: b.Kind, Filter: b.Filter.filter(),
		Weights: api.MemoryWeights{Similarity: 1}, HalfLife: int64(b.Recency.HalfLife), Of: b.Recency.Of,
		MinScore: b.MinScore, Touch: b.Touch, IncludeSuperseded: b.IncludeSuperseded}
	out.AsOf, out.TimeZone = b.AsOf.in(b.TimeZone)
	if w := b.Weights; w != nil {
		out.Weights.Recency, out.Weights.Importance = w.Recency, w.Importance
		if w.Similarity != nil {
			out.Weights.Similarity = *w.Similarity
		}
		if out.Weights == (api.MemoryWeights{}) {
			return out, api.Errorf(api.KindUnprocessable, "weights: one of them must be larger than 0")
		}
	}
	out.Response = b.selection(true)
	out.Select = out.Response.Selection
	out.Limit, err = memoriesLimit(b.Limit)
	return out, err
}

// MarshalMemoryQuery is the reverse of ReadMemoryQuery.
func MarshalMemoryQuery(q *api.MemoryQuery) ([]byte, error) {
	limit := uint64(max(q.Limit, 0))
	b := memoryQueryJSON{Limit: &limit, Text: q.Text, Model: q.Model, Vector: vectorOf(q.Vector), Using: q.Using,
		Scope: api.SelectScope(q.Scope), AllUsers: q.AllUsers, Kind: q.Kind, Filter: filterOf(q.Filter), AsOf: zonedTime{Datetime: q.AsOf}, TimeZone: q.TimeZone,
		Recency:  recencyJSON{secondsJSON(q.HalfLife), q.Of},
		MinScore: q.MinScore, Touch: q.Touch, IncludeSuperseded: q.IncludeSuperseded, selectionJSON: selectionOf(&q.Select)}
	if w := q.Weights; w != (api.MemoryWeights{}) {
		b.Weights = &weightsJSON{&w.Similarity, w.Recency, w.Importance}
	}
	return Marshal(&b)
}

// MemoryList is a decoded request for a page of memories. Response is as in MemoryQuery.
type MemoryList struct {
	api.MemoryList
	Response Selection
}

type memoryListJSON struct {
	Limit             *uint64           `json:"limit,omitempty"`
	After             string            `json:"after,omitempty"`
	Scope             api.ScopeSelector `json:"scope,omitzero"`
	AllUsers          bool              `json:"all_users,omitempty"`
	Kind              api.MemoryKind    `json:"kind,omitempty"`
	Filter            *filterJSON       `json:"filter,omitempty"`
	AsOf              api.Datetime      `json:"as_of,omitzero"`
	IncludeSuperseded *bool             `json:"include_superseded,omitempty"`
	IncludeMessages   bool              `json:"include_messages,omitempty"`
	selectionJSON
}

// ReadMemoryList reads the body of POST memories/list.
func ReadMemoryList(body []byte) (out MemoryList, err error) {
	var b memoryListJSON
	if err := decodeOwn(body, &b); err != nil {
		return out, err
	}
	out.MemoryList = api.MemoryList{Scope: b.Scope.Scope(), AllUsers: b.AllUsers, Kind: b.Kind, Filter: b.Filter.filter(), AsOf: b.AsOf,
		IncludeSuperseded: b.IncludeSuperseded, IncludeMessages: b.IncludeMessages, After: b.After}
	out.Response = b.selection(true)
	out.Select = out.Response.Selection
	out.Limit, err = memoriesLimit(b.Limit)
	return out, err
}

// MarshalMemoryList is the reverse of ReadMemoryList.
func MarshalMemoryList(l *api.MemoryList) ([]byte, error) {
	limit := uint64(max(l.Limit, 0))
	return Marshal(&memoryListJSON{Limit: &limit, After: l.After, Scope: api.SelectScope(l.Scope), AllUsers: l.AllUsers, Kind: l.Kind,
		Filter: filterOf(l.Filter), AsOf: l.AsOf, IncludeSuperseded: l.IncludeSuperseded, IncludeMessages: l.IncludeMessages,
		selectionJSON: selectionOf(&l.Select)})
}

func memoriesLimit(given *uint64) (int, error) {
	if given == nil {
		return api.DefaultLimit, nil
	}
	if *given < 1 || *given > api.MaxMemories {
		return 0, OutOfRange("limit", *given, fmt.Sprintf("from 1 to %d", api.MaxMemories))
	}
	return int(*given), nil
}

// AppendMemories appends an object with an array of memories. The caller must close the object.
func AppendMemories(dst []byte, memories []api.Record, s *Selection) []byte {
	return AppendArray(append(dst, `{"memories":`...), len(memories), func(dst []byte, i int) []byte {
		dst = memories[i].ID.AppendJSON(append(dst, `{"id":`...))
		dst = strconv.AppendUint(append(dst, `,"version":`...), memories[i].Version, 10)
		return appendParts(dst, &memories[i], s)
	})
}

// memoryHitJSON is a memory in the response to POST memories/search.
type memoryHitJSON struct {
	recordJSON
	Score   float64         `json:"score"`
	Parts   api.MemoryParts `json:"parts"`
	Passage *api.Passage    `json:"passage,omitempty"`
}

func (h *memoryHitJSON) hit() (backend.MemoryHit, error) {
	r, err := h.record()
	return backend.MemoryHit{Record: r, Score: h.Score, Parts: h.Parts, Passage: h.Passage}, err
}

// AppendMemoryHits appends the response to POST memories/search.
func AppendMemoryHits(dst []byte, hits []backend.MemoryHit, s *Selection) []byte {
	return append(AppendArray(append(dst, `{"memories":`...), len(hits), func(dst []byte, i int) []byte {
		h := &hits[i]
		dst = h.ID.AppendJSON(append(dst, `{"id":`...))
		dst = strconv.AppendUint(append(dst, `,"version":`...), h.Version, 10)
		dst = AppendFloat(append(dst, `,"score":`...), float32(h.Score))
		dst = AppendFloat(append(dst, `,"parts":{"similarity":`...), float32(h.Parts.Similarity))
		dst = appendUnlessZero(dst, `,"meaning":`, h.Parts.Meaning)
		dst = appendUnlessZero(dst, `,"words":`, h.Parts.Words)
		dst = appendUnlessZero(dst, `,"date":`, h.Parts.Date)
		dst = appendUnlessZero(dst, `,"neighbors":`, h.Parts.Neighbors)
		dst = appendUnlessZero(dst, `,"length":`, h.Parts.Length)
		dst = appendUnlessZero(dst, `,"speaker":`, h.Parts.Speaker)
		dst = appendUnlessZero(dst, `,"reply":`, h.Parts.Reply)
		dst = AppendFloat(append(dst, `,"recency":`...), float32(h.Parts.Recency))
		dst = AppendFloat(append(dst, `,"importance":`...), float32(h.Parts.Importance))
		dst = append(dst, '}')
		if h.Passage != nil {
			passage, _ := json.Marshal(h.Passage) // numbers and a string cannot fail
			dst = append(append(dst, `,"passage":`...), passage...)
		}
		return appendParts(dst, &h.Record, s)
	}), '}')
}

func appendUnlessZero(dst []byte, key string, value float64) []byte {
	if value == 0 {
		return dst
	}
	return AppendFloat(append(dst, key...), float32(value))
}

// TouchedMemories is the body of POST memories/touch.
type TouchedMemories struct {
	IDs *[]api.PointID `json:"ids"`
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
	IDs    *[]api.PointID `json:"ids"`
	Pinned *bool          `json:"pinned,omitempty"` // nil: true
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
	ID *api.PointID `json:"id"`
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
	IDs           *[]api.PointID    `json:"ids,omitempty"`
	Scope         api.ScopeSelector `json:"scope,omitzero"`
	AllUsers      bool              `json:"all_users,omitempty"`
	Kind          api.MemoryKind    `json:"kind,omitempty"`
	Filter        *filterJSON       `json:"filter,omitempty"`
	IncludePinned bool              `json:"include_pinned,omitempty"`
	WithHistory   bool              `json:"with_history,omitempty"`
}

// ReadMemorySelector reads the body of POST memories/delete.
func ReadMemorySelector(body []byte) (out api.MemorySelector, err error) {
	var b memorySelectorJSON
	if err := decodeSelecting(body, &b, 1); err != nil {
		return out, err
	}
	out = api.MemorySelector{Scope: b.Scope.Scope(), AllUsers: b.AllUsers, Kind: b.Kind, Filter: b.Filter.filter(),
		IncludePinned: b.IncludePinned, History: b.WithHistory}
	if b.IDs != nil {
		out.IDs = *b.IDs
	}
	if b.Filter != nil && out.Filter == nil {
		return out, api.Errorf(api.KindUnprocessable, "filter: is empty, which selects all; leave this out")
	}
	return out, nil
}

// MarshalMemorySelector is the reverse of ReadMemorySelector.
func MarshalMemorySelector(s *api.MemorySelector) ([]byte, error) {
	b := memorySelectorJSON{Scope: api.SelectScope(s.Scope), AllUsers: s.AllUsers, Kind: s.Kind, Filter: filterOf(s.Filter), IncludePinned: s.IncludePinned,
		WithHistory: s.History}
	if s.IDs != nil { // an empty list selects nothing, but nil means that ids do not restrict the selection
		b.IDs = &s.IDs
	}
	return Marshal(&b)
}
