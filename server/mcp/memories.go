package mcpserver

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"math"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth"
	"github.com/vectord/vectord/internal/backend"
)

func (s *Server) addMemoryTools() {
	addTool(s, toolSpec{name: "store_memory", needs: auth.Write, scope: auth.ScopeMemories, effect: additive, required: []string{"collection", "text"},
		description: "Store a text that you or others should remember, unless the scope has it already. With supersedes, correct a memory."}, s.storeMemory)
	addTool(s, toolSpec{name: "search_memories", needs: auth.Read, scope: auth.ScopeMemories, effect: readOnly, required: []string{"collection"},
		description: "Find memories by meaning, words and dates. Without text, list the newest first."}, s.searchMemories)
	addTool(s, toolSpec{name: "memory_history", needs: auth.Read, scope: auth.ScopeMemories, effect: readOnly, required: []string{"collection", "id"},
		description: "Get a memory with all that it has replaced."}, s.memoryHistory)
	addTool(s, toolSpec{name: "delete_memories", needs: auth.Write, scope: auth.ScopeMemories, effect: mutatingIdempotent, required: []string{"collection"},
		description: "Delete memories for good, by ids, scope or kind. To correct one, use store_memory with supersedes."}, s.deleteMemories)
}

// memoryIn is a new memory in the arguments of a tool.
type memoryIn struct {
	Text         string            `json:"text" jsonschema:"what to remember"`
	Vector       []float32         `json:"vector,omitempty"`
	Using        string            `json:"using,omitempty"`
	Model        string            `json:"model,omitempty"`
	Scope        api.ScopeSelector `json:"scope,omitzero" jsonschema:"owner: {user_id?, agent_id?, session_id?, run_id?}"`
	Kind         api.MemoryKind    `json:"kind,omitempty" jsonschema:"semantic (fact, default), episodic (event) or procedural (how to)"`
	Importance   *float64          `json:"importance,omitempty" jsonschema:"0 to 1; default 0.5"`
	TTLSeconds   int64             `json:"ttl_seconds,omitempty" jsonschema:"forget it after this time"`
	CreatedAt    api.Datetime      `json:"created_at,omitzero"`
	ValidFrom    api.Datetime      `json:"valid_from,omitzero"`
	ValidTo      api.Datetime      `json:"valid_to,omitzero"`
	SourceTaskID string            `json:"source_task_id,omitempty"`
	Author       string            `json:"author,omitempty"`
	Supersedes   *api.PointID      `json:"supersedes,omitempty" jsonschema:"id of the memory that this text corrects; it stays readable"`
	Pinned       bool              `json:"pinned,omitempty" jsonschema:"never forget it"`
	Metadata     json.RawMessage   `json:"metadata,omitempty"`
}

// memory returns the memory to store.
func (in *memoryIn) memory() (m api.Memory, err error) {
	m = api.Memory{Model: in.Model, Using: in.Using, Text: in.Text, Scope: in.Scope.Scope(), Kind: in.Kind,
		Importance: in.Importance, Created: in.CreatedAt, ValidFrom: in.ValidFrom, ValidTo: in.ValidTo, SourceTask: in.SourceTaskID,
		Author: in.Author, Supersedes: in.Supersedes, Pinned: in.Pinned, Metadata: in.Metadata}
	if in.Vector != nil {
		v := api.Dense(in.Vector)
		m.Vector = &v
	}
	m.TTL, err = millis("ttl_seconds", in.TTLSeconds)
	return m, err
}

type storeMemoryIn struct {
	collectionArgument
	memoryIn
	Dedup          api.DedupAction `json:"dedup,omitempty" jsonschema:"if the text exists: skip (default), refresh the old one, or off: keep both. supersede replaces a similar memory whose words it repeats, link refers to the most similar"`
	DedupThreshold float64         `json:"dedup_threshold,omitempty"`
	IdempotencyKey string          `json:"idempotency_key,omitempty"`
}

// keepBoth is the value of the argument dedup that turns deduplication off.
const keepBoth = "off"

func (s *Server) storeMemory(ctx context.Context, in storeMemoryIn) (out api.MemoryResult, err error) {
	m, err := in.memory()
	if err != nil {
		return out, err
	}
	m.Author = cmp.Or(m.Author, visitOf(ctx).caller.Author())
	dedup := &api.MemoryDedup{Threshold: in.DedupThreshold, Action: in.Dedup}
	if in.Dedup == keepBoth {
		dedup = nil
	}
	if len(in.IdempotencyKey) > api.MaxTaskKeyBytes {
		return out, api.Errorf(api.KindUnprocessable, "idempotency_key: %d bytes, at most %d are accepted",
			len(in.IdempotencyKey), api.MaxTaskKeyBytes)
	}
	results, err := s.memoriesOf(ctx, in.Collection).StoreMemories(ctx, in.Collection, []api.Memory{m}, dedup,
		api.WriteOptions{IdempotencyKey: in.IdempotencyKey})
	if err != nil {
		return out, err
	}
	return results[0], nil
}

// millis converts an optional number of seconds to milliseconds.
func millis(name string, seconds int64) (int64, error) {
	if seconds < 0 || seconds > api.MaxMemoryMillis/1000 {
		return 0, api.Errorf(api.KindUnprocessable, "%s: value %d invalid, must be from 1 to %d",
			name, seconds, api.MaxMemoryMillis/1000)
	}
	return seconds * 1000, nil
}

type searchMemoriesIn struct {
	collectionArgument
	Text              string            `json:"text,omitempty" jsonschema:"a question or topic"`
	Vector            []float32         `json:"vector,omitempty"`
	Using             string            `json:"using,omitempty"`
	Model             string            `json:"model,omitempty"`
	Scope             api.ScopeSelector `json:"scope,omitzero" jsonschema:"owner: {user_id?, agent_id?, session_id?, run_id?}; without user_id, only what belongs to no user"`
	AllUsers          bool              `json:"all_users,omitempty" jsonschema:"instead of a user_id"`
	Kind              api.MemoryKind    `json:"kind,omitempty" jsonschema:"semantic, episodic, procedural or message"`
	Filter            *api.Filter       `json:"filter,omitempty"`
	AsOf              api.Datetime      `json:"as_of,omitzero" jsonschema:"what was true at this time"`
	IncludeSuperseded *bool             `json:"include_superseded,omitempty" jsonschema:"also replaced ones"`
	RecencyWeight     float64           `json:"recency_weight,omitempty" jsonschema:"1 doubles the score of a new memory; default 0"`
	ImportanceWeight  float64           `json:"importance_weight,omitempty" jsonschema:"default 0"`
	HalfLifeSeconds   int64             `json:"half_life_seconds,omitempty"`
	MinScore          *float64          `json:"min_score,omitempty"`
	Limit             int               `json:"limit,omitempty" jsonschema:"default 10"`
	After             string            `json:"after,omitempty" jsonschema:"without text: next_after of the page before"`
	Touch             bool              `json:"touch,omitempty"`
}

type searchMemoriesOut struct {
	Memories  []memoryOut `json:"memories"`             // highest score first, or newest first
	NextAfter string      `json:"next_after,omitempty"` // set if a list has more pages
}

// memoryOut has those fields of a memory that differ from their defaults.
type memoryOut struct {
	ID           api.PointID     `json:"id"`
	Score        float64         `json:"score,omitempty"`
	Text         string          `json:"text"`
	Partial      bool            `json:"partial,omitempty"` // memory_history has the whole text
	Created      string          `json:"created_at,omitempty"`
	Scope        api.MemoryScope `json:"scope,omitzero"`
	Kind         api.MemoryKind  `json:"kind,omitempty"`
	Role         string          `json:"role,omitempty"`
	Pinned       bool            `json:"pinned,omitempty"`
	ValidFrom    api.Datetime    `json:"valid_from,omitzero"`
	ValidTo      api.Datetime    `json:"valid_to,omitzero"`
	SupersededBy *api.PointID    `json:"superseded_by,omitempty"`
	Metadata     json.RawMessage `json:"metadata,omitempty"`
}

func describeMemory(m *api.Memory) memoryOut {
	out := memoryOut{ID: *m.ID, Text: m.Text, Scope: m.Scope, Role: m.Role, Pinned: m.Pinned, ValidFrom: m.ValidFrom,
		ValidTo: m.ValidTo, SupersededBy: m.SupersededBy, Metadata: m.Metadata}
	if m.Created != 0 {
		out.Created = time.UnixMicro(int64(m.Created)).UTC().Format(time.DateOnly)
	}
	if m.Kind != api.MemorySemantic {
		out.Kind = m.Kind
	}
	return out
}

// cut leaves only the given passage of a long text, or else its beginning.
func (m memoryOut) cut(passage *api.Passage) memoryOut {
	const runesMax = 1_200
	whole := len(m.Text)
	if passage != nil {
		m.Text = passage.Text
	}
	m.Text = fmt.Sprintf("%.*s", runesMax, m.Text)
	m.Partial = len(m.Text) < whole
	return m
}

func (s *Server) searchMemories(ctx context.Context, in searchMemoriesIn) (out searchMemoriesOut, err error) {
	limit, err := numberWithin("limit", in.Limit, defaultHits, api.MaxMemories)
	if err != nil {
		return out, err
	}
	if in.Text == "" && in.Vector == nil {
		return s.listMemories(ctx, &in, limit)
	}
	if in.After != "" {
		return out, api.Errorf(api.KindInvalid, "after: only without text; to find more, increase limit")
	}
	q := api.MemoryQuery{Text: in.Text, Model: in.Model, Using: in.Using, Scope: in.Scope.Scope(), AllUsers: in.AllUsers, Kind: in.Kind,
		Filter: in.Filter, AsOf: in.AsOf, IncludeSuperseded: in.IncludeSuperseded, Limit: limit,
		Weights:  api.MemoryWeights{Similarity: 1, Recency: in.RecencyWeight, Importance: in.ImportanceWeight},
		MinScore: in.MinScore, Touch: in.Touch, Select: api.Selection{Payload: true}}
	if in.Vector != nil {
		v := api.Dense(in.Vector)
		q.Vector = &v
	}
	if q.HalfLife, err = millis("half_life_seconds", in.HalfLifeSeconds); err != nil {
		return out, err
	}
	if in.Touch { // touching memories is a write
		if _, err := s.authorizeIn(ctx, auth.ScopeMemories, in.Collection, auth.Write); err != nil {
			return out, err
		}
	}
	hits, err := s.memoriesOf(ctx, in.Collection).SearchMemories(ctx, in.Collection, q)
	if err != nil {
		return out, err
	}
	out.Memories = make([]memoryOut, len(hits))
	for i, h := range backend.DecodeHits(hits, "") {
		out.Memories[i] = describeMemory(&h.Memory).cut(h.Passage)
		out.Memories[i].Score = math.Round(h.Score*100) / 100
	}
	return out, nil
}

// listMemories returns a page of memories for a search that names no topic.
func (s *Server) listMemories(ctx context.Context, in *searchMemoriesIn, limit int) (out searchMemoriesOut, err error) {
	page, err := s.memoriesOf(ctx, in.Collection).ListMemories(ctx, in.Collection, api.MemoryList{Scope: in.Scope.Scope(), AllUsers: in.AllUsers, Kind: in.Kind,
		Filter: in.Filter, AsOf: in.AsOf, IncludeSuperseded: in.IncludeSuperseded, Limit: limit, After: in.After,
		Select: api.Selection{Payload: true}})
	out = searchMemoriesOut{memoriesOf(page.Memories), page.Next}
	for i, m := range out.Memories {
		out.Memories[i] = m.cut(nil)
	}
	return out, err
}

func memoriesOf(records []api.Record) []memoryOut {
	out := make([]memoryOut, len(records))
	for i, m := range backend.DecodeMemories(records) {
		out[i] = describeMemory(&m)
	}
	return out
}

type memoryHistoryIn struct {
	collectionArgument
	ID api.PointID `json:"id" jsonschema:"of the memory"`
}

type memoryHistoryOut struct {
	Memories []memoryOut `json:"memories"` // newest first
}

func (s *Server) memoryHistory(ctx context.Context, in memoryHistoryIn) (memoryHistoryOut, error) {
	records, err := s.memoriesOf(ctx, in.Collection).MemoryHistory(ctx, in.Collection, in.ID)
	return memoryHistoryOut{memoriesOf(records)}, err
}

type deleteMemoriesIn struct {
	collectionArgument
	IDs           *[]api.PointID    `json:"ids,omitempty" jsonschema:"of the memories"`
	Scope         api.ScopeSelector `json:"scope,omitzero" jsonschema:"as in search_memories"`
	AllUsers      bool              `json:"all_users,omitempty" jsonschema:"as in search_memories"`
	Kind          api.MemoryKind    `json:"kind,omitempty" jsonschema:"as in search_memories"`
	WithHistory   bool              `json:"with_history,omitempty" jsonschema:"with ids: also what they have replaced"`
	IncludePinned bool              `json:"include_pinned,omitempty" jsonschema:"without ids: also pinned ones"`
}

type deleteMemoriesOut struct {
	Deleted int `json:"deleted"`
}

func (s *Server) deleteMemories(ctx context.Context, in deleteMemoriesIn) (out deleteMemoriesOut, err error) {
	selector := api.MemorySelector{Scope: in.Scope.Scope(), AllUsers: in.AllUsers, Kind: in.Kind, History: in.WithHistory,
		IncludePinned: in.IncludePinned}
	if in.IDs != nil {
		selector.IDs = *in.IDs
	}
	out.Deleted, err = s.forgetMemories(ctx, in.Collection, selector)
	return out, err
}

func (s *Server) forgetMemories(ctx context.Context, collection string, selector api.MemorySelector) (deleted int, err error) {
	deleted, err = s.memoriesOf(ctx, collection).ForgetMemories(ctx, collection, selector)
	if err == nil || deleted > 0 {
		caller := &visitOf(ctx).caller
		s.log.Info("memories forgotten", "collection", collection, "credential", caller.Credential(),
			"subject", caller.Subject(), "scope", selector.Scope, "kind", selector.Kind, "ids", len(selector.IDs),
			"pinned_too", selector.IncludePinned, "history_too", selector.History, "deleted", deleted, "error", err)
	}
	return deleted, err
}
