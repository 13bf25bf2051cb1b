// Package memory turns conversations into memories, and memories into the context for a prompt.
//
// Messages are memories of their own kind, so they need no language model. If there is one, each
// part of a conversation is stored in one commit with a task. The leader works on these tasks, and
// stores the facts of each in the commit that completes it. So a crash neither loses nor repeats a
// fact. A task has only the ids of its messages, so their texts are in one place.
//
// This package is not a stable API: it may change in any release.
package memory

import (
	"cmp"
	"context"
	"log/slog"
	"math"
	"slices"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/admission"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/effect"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/models/llm"
)

// Engine has the collections.
type Engine interface {
	backend.Collections
	backend.Memories
	backend.Documents
	Retrieve(ctx context.Context, collection string, r api.RetrieveRequest) ([]api.Record, error)
	Write(ctx context.Context, collection string, ops []api.Operation, o api.WriteOptions) ([]api.UpdateResult, error)
}

// Scheduler is the scheduler whose completions write to the Engine.
type Scheduler interface {
	backend.Scheduler
	EndLeases(ctx context.Context, agentID, reason string) error
	SubmitWithMemories(ctx context.Context, queue string, task api.NewTask, m api.MemoryEffects) (api.TaskID, error)
	AwaitWrites(ctx context.Context, id api.TaskID) bool
}

// Finder is a language model.
type Finder interface {
	Facts(ctx context.Context, e *llm.Excerpt) ([]llm.Fact, error)
	Replaced(ctx context.Context, e *llm.Excerpt, facts, known []string) ([]int, error)
}

// Options configure a Manager.
type Options struct {
	Scheduler Scheduler        // nil: there are none, and Finder must be nil
	Finder    Finder           // nil: conversations are only stored
	Now       func() time.Time // nil: time.Now
	Logger    *slog.Logger     // nil: slog.Default()
}

// Manager is an Engine that also knows conversations. Its methods are safe for concurrent use. In a
// cluster, only the leader may write.
type Manager struct {
	Engine
	o Options

	owners admission.Locks[string] // held while Remember decides which messages are new, and stores them
	// forgetting keeps a task from storing facts about messages that are deleted meanwhile. Each
	// deletion holds one permit. A task holds all while it checks its messages and completes.
	forgetting *semaphore.Weighted
	running    running
}

const forgettingPermits = 1 << 20

// New returns a Manager. With a Finder, the caller must call Learn whenever its node leads.
func New(e Engine, o Options) *Manager {
	o.Logger = cmp.Or(o.Logger, slog.Default())
	if o.Now == nil {
		o.Now = time.Now
	}
	return &Manager{Engine: e, o: o, forgetting: semaphore.NewWeighted(forgettingPermits)}
}

// collectionOrDefault returns the name of a collection, or the default for "". An invalid name is
// not found, as in all other calls.
func collectionOrDefault(collection string) (string, error) {
	collection = cmp.Or(collection, api.DefaultMemoryCollection)
	if err := api.CheckCollectionOrPart(collection); err != nil {
		return "", api.Errorf(api.KindNotFound, "%v", err)
	}
	return collection, nil
}

// EnsureCollection creates a missing collection for the server's default model. If the name is that
// of a tenant's part, it also gives an empty collection a tenant field.
func (m *Manager) EnsureCollection(ctx context.Context, name string) error {
	ctx = effect.Aside(ctx)
	collection, _, ofTenant := api.SplitTenant(name)
	if err := m.ensureExists(ctx, collection); err != nil || !ofTenant {
		return err
	}
	if _, err := m.ReachableInfo(name); api.CodeOf(err) != api.CodeNoTenantField {
		return nil // the write reports other errors
	}
	// With points, the operator must say which field tells whose they are.
	if info, err := m.CollectionInfo(collection); err != nil || info.Points > 0 {
		return err
	}

	ctx = reqctx.WithOptionalIndex(ctx) // the operator may choose a tenant field meanwhile
	_, err := m.CreateFieldIndex(ctx, collection, api.DefaultTenantField, api.TenantFieldSchema(), true)
	return err
}

// lacksCollection reports whether a failed write may succeed after EnsureCollection.
func lacksCollection(err error) bool {
	return api.KindOf(err) == api.KindNotFound || api.CodeOf(err) == api.CodeNoTenantField
}

func (m *Manager) ensureExists(ctx context.Context, name string) error {
	if m.CollectionExists(m.ResolveAlias(name)) {
		return nil
	}
	model, ok := api.DefaultModel(m.TextModels())
	if !ok {
		return api.Errorf(api.KindUnsupported, "collection %q does not exist, and the server has no model for texts", name)
	}
	err := m.CreateCollection(ctx, name, api.DefaultCollectionConfig(model.Size, api.Cosine))
	if err != nil && m.CollectionExists(name) { // another request was faster
		return nil
	}
	return err
}

// StoreMemories implements backend.Memories. Texts create the default collection, as in Remember.
// The correction of a message deletes its facts.
func (m *Manager) StoreMemories(ctx context.Context, collection string, memories []api.Memory, dedup *api.MemoryDedup,
	o api.WriteOptions) ([]api.MemoryResult, error) {
	results, err := m.Engine.StoreMemories(ctx, collection, memories, dedup, o)
	if err == nil {
		return results, m.forgetCorrected(ctx, collection, memories)
	}
	if err := m.CreateFor(ctx, collection, memories, err); err != nil {
		return results, err
	}
	return m.Engine.StoreMemories(ctx, collection, memories, dedup, o)
}

// CreateFor is called for a write of memories that has failed. If texts have only lacked the
// default collection, it creates that and returns nil, so that the caller can write again.
// Otherwise it returns the failure. Any node of a cluster may call it.
func (m *Manager) CreateFor(ctx context.Context, collection string, memories []api.Memory, failure error) error {
	needsOwnCollection := func(one api.Memory) bool {
		return one.Vector != nil || one.Model != "" || one.Using != "" || one.Check() != nil
	}
	whole, _, _ := api.SplitTenant(collection)
	createsIt := whole == api.DefaultMemoryCollection && !slices.ContainsFunc(memories, needsOwnCollection)
	if !createsIt || !lacksCollection(failure) || ctx.Value(learningKey{}) != nil {
		return failure
	}
	return m.EnsureCollection(ctx, collection)
}

// learningKey marks the context in which facts are stored. They must not bring back a collection
// that was deleted with their messages.
type learningKey struct{}

// SearchMemories implements backend.Memories.
func (m *Manager) SearchMemories(ctx context.Context, collection string, q api.MemoryQuery) ([]backend.MemoryHit, error) {
	if m.isMissingDefault(collection) {
		return nil, q.Check()
	}
	return m.Engine.SearchMemories(ctx, collection, q)
}

// ListMemories implements backend.Memories.
func (m *Manager) ListMemories(ctx context.Context, collection string, l api.MemoryList) (backend.MemoryPage, error) {
	if m.isMissingDefault(collection) {
		return backend.MemoryPage{}, l.Check()
	}
	return m.Engine.ListMemories(ctx, collection, l)
}

// isMissingDefault reports whether a name means the default collection, or a tenant's part of it,
// before a write has created it. It then counts as empty. Any other name may be misspelled.
func (m *Manager) isMissingDefault(name string) bool {
	whole, _, _ := api.SplitTenant(name)
	return whole == api.DefaultMemoryCollection && !m.CollectionExists(m.ResolveAlias(whole)) && api.CheckCollectionOrPart(name) == nil
}

// Learning reports whether this server has facts to find.
func (m *Manager) Learning() bool {
	if m.o.Finder == nil {
		return false
	}
	n, _ := m.o.Scheduler.Tasks().Count(context.Background(), api.TaskScroll{Queue: api.LearningQueue, // without the queue, there are none
		Status: []api.TaskStatus{api.TaskScheduled, api.TaskQueued, api.TaskRunning}})
	return n > 0
}

// exactly returns the condition that a key has a value, or none if the value is empty.
func exactly(key, value string) api.Condition {
	if value == "" {
		return api.Condition{IsEmpty: key}
	}
	return api.Equals(key, value)
}

// noOther returns the condition that a key has a value or none.
func noOther(key, value string) api.Condition {
	return api.Condition{Filter: &api.Filter{Should: []api.Condition{{IsEmpty: key}, exactly(key, value)}}}
}

// namesAny returns the condition that a key has one of some ids. There must be at least one. For an
// id that isRounded, it also holds for the numbers nearby.
func namesAny(key string, ids []api.PointID) api.Condition {
	either := &api.Filter{}
	add := func(c api.FieldCondition) {
		c.Key = key
		either.Should = append(either.Should, api.Condition{Field: &c})
	}

	var numbers, texts []api.Scalar
	for _, id := range ids {
		switch {
		case id.IsUUID():
			texts = append(texts, api.Scalar{Kind: api.ScalarString, String: id.String()})
		case isRounded(id):
			near := api.FloatNumber(float64(id.Number()))
			add(api.FieldCondition{Range: &api.Range{GTE: &near, LTE: &near}})
		default:
			numbers = append(numbers, api.Scalar{Kind: api.ScalarInt, Int: int64(id.Number())})
		}
	}

	for _, values := range [][]api.Scalar{numbers, texts} {
		if len(values) > 0 {
			add(api.FieldCondition{Match: &api.Match{Any: &values}})
		}
	}
	return api.Condition{Filter: either}
}

// isRounded reports whether filters see an id in a payload only as a float.
func isRounded(id api.PointID) bool { return !id.IsUUID() && id.Number() > math.MaxInt64 }

// factsFrom returns the ids of a user's facts that have one of some messages among their sources.
// Superseded facts count too.
func factsFrom(ctx context.Context, from backend.Memories, collection, user string,
	messages []api.PointID) (ids []api.PointID, err error) {
	list := api.MemoryList{Scope: api.MemoryScope{UserID: user}, IncludeSuperseded: new(true), Limit: api.MaxMemories,
		Filter: &api.Filter{Must: []api.Condition{namesAny(sourcesPath, messages)}}, Select: api.Selection{Payload: true}}
	isWanted := func(source api.PointID) bool { return slices.Contains(messages, source) }

	for {
		page, err := from.ListMemories(reqctx.Composing(ctx), collection, list)
		if err != nil {
			return nil, err
		}
		for _, fact := range backend.DecodeMemories(page.Memories) {
			if slices.ContainsFunc(fact.Sources, isWanted) {
				ids = append(ids, *fact.ID)
			}
		}

		if page.Next == "" {
			return ids, nil
		}
		list.After = page.Next
	}
}

var isMessage = api.Equals("kind", string(api.MemoryMessage))

// strictModeOf returns the limits that are in effect for a collection.
func strictModeOf(info *api.CollectionInfo) *api.StrictMode {
	if s := info.Config.StrictMode; s != nil && s.Enabled != nil && *s.Enabled {
		return s
	}
	return &api.StrictMode{}
}

// retrieve returns the existing memories with any number of ids.
func (m *Manager) retrieve(ctx context.Context, collection string, ids []api.PointID, s api.Selection) (memories []api.Memory, err error) {
	for some := range slices.Chunk(ids, api.MaxMemories) {
		records, err := reqctx.InnerRead(ctx, func(ctx context.Context) ([]api.Record, error) {
			return m.Retrieve(ctx, collection, api.RetrieveRequest{IDs: some, Select: s})
		})
		if err != nil {
			return nil, err
		}
		memories = append(memories, backend.DecodeMemories(records)...)
	}
	return memories, nil
}

// lastMessages returns the messages of exactly this scope from before a time, the newest first. It
// includes corrected messages.
func lastMessages(ctx context.Context, from backend.Memories, collection string, scope api.MemoryScope, before api.Datetime,
	limit int, conditions ...api.Condition) ([]api.Memory, error) {
	filter := &api.Filter{Must: conditions}
	for _, key := range scope.Keys() {
		filter.Must = append(filter.Must, exactly(key.Path, key.Value))
	}
	list := func(limit int) ([]api.Memory, error) {
		page, err := from.ListMemories(reqctx.Composing(ctx), collection, api.MemoryList{Scope: scope, Kind: api.MemoryMessage, Filter: filter,
			IncludeSuperseded: new(true), Limit: limit, Select: api.Selection{Payload: true}})
		return backend.DecodeMemories(page.Memories), err
	}
	// A condition on the time reads the times of all users, and usually few messages are later.
	const laterMax = 8
	messages, err := list(limit + laterMax)
	later := 0
	for later < len(messages) && messages[later].Created >= before {
		later++
	}
	if err != nil || later <= laterMax {
		return messages[later:min(len(messages), later+limit)], err
	}
	filter.Must = append(filter.Must, api.Condition{Field: &api.FieldCondition{Key: "created_at", Datetime: &api.DatetimeRange{LT: &before}}})
	return list(limit)
}
