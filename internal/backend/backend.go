// Package backend declares what the servers of all protocols call: the engine and the scheduler of
// their own process.
//
// The scheduler implements the interfaces of package api itself, and scheduler.go adds the few
// methods that only servers need. Each method of the engine does what its namesake in package api
// does, such as Memories.SearchMemories and api.Memories.Search. A comment says where it differs.
// In general:
//
//   - The caller has checked the arguments as package arguments does, has filled in the defaults,
//     and owns no memory of the arguments afterwards.
//   - Results may share memory with the database, and memories are still records, so a server can
//     send their payloads without decoding them.
//   - A method of the engine that only reads the memory of the process takes no context.
//
// All methods are safe for concurrent use.
package backend

import (
	"context"
	"io"

	"github.com/vectord/vectord/api"
)

// Engine executes all requests about collections.
type Engine interface {
	Collections
	Points
	Memories
	Documents
	Snapshots
	// SlowSearches returns the slowest searches of the last hour, the slowest first.
	SlowSearches() []api.SlowSearch
	// Ready returns an error while the engine cannot serve requests.
	Ready() error
}

// Collections manages collections, their aliases and their payload indexes.
type Collections interface {
	CreateCollection(ctx context.Context, name string, config api.CollectionConfig) error
	UpdateCollection(ctx context.Context, name string, u api.CollectionUpdate) error
	DeleteCollection(ctx context.Context, name string) (existed bool, err error)
	Collections() []string
	CollectionInfo(name string) (api.CollectionInfo, error)
	// ReachableInfo is like CollectionInfo, but shards that do not respond count as empty.
	ReachableInfo(name string) (api.CollectionInfo, error)
	// Placement returns the nodes of each shard of a distributed collection, or nil for other
	// collections.
	Placement(name string) ([]api.ShardPlacement, error)
	CollectionExists(name string) bool
	TextModels() []api.TextModel
	UpdateAliases(ctx context.Context, actions []api.AliasAction) error
	Aliases() []api.Alias
	// ResolveAlias returns the collection of an alias. It returns any other name unchanged.
	ResolveAlias(name string) string
	// CreateFieldIndex returns a result with Pending set if ctx ends while it waits.
	CreateFieldIndex(ctx context.Context, collection, field string, schema api.FieldSchema,
		wait bool) (api.UpdateResult, error)
	DeleteFieldIndex(ctx context.Context, collection, field string) (api.UpdateResult, error)
	CreateVectorName(ctx context.Context, collection, name string, v api.NewVectors) (api.UpdateResult, error)
	DeleteVectorName(ctx context.Context, collection, name string) (api.UpdateResult, error)
	ShardKeys(collection string) ([]api.ShardKey, error)
	CreateShardKey(ctx context.Context, collection string, k api.NewShardKey) error
	DeleteShardKey(ctx context.Context, collection string, key api.ShardKey) error
	ChangeModel(ctx context.Context, collection string, c api.ModelChange) error
	CancelModelChange(ctx context.Context, collection string) (canceled bool, err error)
}

// Points writes, reads and searches the points of collections. Retrieve returns a point as often as
// its id is given.
type Points interface {
	api.Points
	// HasMatch reports whether any point matches. It is for checks of the server itself, so the
	// collection's limits for clients do not apply.
	HasMatch(ctx context.Context, collection string, f *api.Filter) (bool, error)
}

// Memories stores and searches the memories of agents.
type Memories interface {
	StoreMemories(ctx context.Context, collection string, memories []api.Memory, dedup *api.MemoryDedup,
		o api.WriteOptions) ([]api.MemoryResult, error)
	SearchMemories(ctx context.Context, collection string, q api.MemoryQuery) ([]MemoryHit, error)
	ListMemories(ctx context.Context, collection string, l api.MemoryList) (MemoryPage, error)
	MemoryHistory(ctx context.Context, collection string, id api.PointID) ([]api.Record, error)
	TouchMemories(ctx context.Context, collection string, ids []api.PointID) (touched int, err error)
	PinMemories(ctx context.Context, collection string, ids []api.PointID, pinned bool) (changed int, err error)
	// ForgetMemories takes selectors with and without ids. It returns the number of deleted memories
	// even if it also returns an error.
	ForgetMemories(ctx context.Context, collection string, s api.MemorySelector) (deleted int, err error)
}

// Conversations are Memories that also take conversations, and compose contexts.
type Conversations interface {
	Memories
	Remember(ctx context.Context, collection string, c api.Conversation) (api.Remembered, error)
	Recall(ctx context.Context, collection string, q api.RecallQuery) (api.Recalled, error)
}

// Documents stores long texts and searches their passages.
type Documents interface {
	StoreDocuments(ctx context.Context, collection string, documents []api.NewDocument, o api.DocumentOptions) ([]api.DocumentResult, error)
	SearchDocuments(ctx context.Context, collection string, q api.DocumentQuery) (api.FoundPassages, error)
	ReadDocument(ctx context.Context, collection string, r api.DocumentRange) (api.DocumentText, error)
	ListDocuments(ctx context.Context, collection string, l api.DocumentList) (api.DocumentPage, error)
	DeleteDocuments(ctx context.Context, collection string, names []string) (deleted int, err error)
}

// Snapshots manages the snapshots of a collection, or of the whole node if collection is empty.
type Snapshots interface {
	CreateSnapshot(ctx context.Context, collection string) (api.Snapshot, error)
	Snapshots(collection string) ([]api.Snapshot, error)
	OpenSnapshot(collection, name string) (content io.ReadCloser, size int64, err error)
	DeleteSnapshot(collection, name string) error
	RecoverSnapshot(ctx context.Context, collection string, source api.SnapshotSource) error
	// ReceiveSnapshot reads content to its end. The caller calls recoverIt once to recover the
	// snapshot.
	ReceiveSnapshot(ctx context.Context, collection string, content io.Reader,
		o api.RecoverOptions) (recoverIt func(context.Context) error, err error)
}

// Team has the services of a team, on the node that leads it.
type Team struct {
	Scheduler Scheduler
	Schedules Schedules
	Webhooks  Webhooks
}

// Schedules submits tasks again and again. Its methods may be called concurrently.
type Schedules interface {
	// Put creates or replaces a schedule if it has the given version. nil matches any version, and 0
	// only a schedule that does not exist.
	Put(ctx context.Context, name string, s api.Schedule, ifVersion *uint64) (api.ScheduleInfo, error)
	Delete(ctx context.Context, name string, ifVersion *uint64) (existed bool, err error)
	Info(name string) (api.ScheduleInfo, error)
	Infos() []api.ScheduleInfo // sorted by name
}

// Webhooks sends messages about ended tasks. Its methods may be called concurrently.
type Webhooks interface {
	// Put creates or replaces the webhook of a queue.
	Put(ctx context.Context, queue string, w api.Webhook) (api.WebhookInfo, error)
	Delete(ctx context.Context, queue string) (existed bool, err error)
	Info(queue string) (api.WebhookInfo, error)
}
