// Package backend declares what the servers of all protocols call: the engine and the scheduler of
// their own process.
//
// Each method does what its namesake in package api does, such as Memories.SearchMemories and
// api.Memories.Search. A comment says where it differs. In general:
//
//   - The caller has filled in the defaults, and owns no memory of the arguments afterwards.
//   - Results may share memory with the database, and memories are still records, so a server can
//     send their payloads without decoding them.
//   - A method that waits returns the present state when its context ends, and no error.
//   - A method that only reads the memory of the process takes no context.
//
// All methods are safe for concurrent use.
package backend

import (
	"context"
	"io"
	"slices"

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

// Scheduler manages queues, tasks, agents and states.
type Scheduler interface {
	Queues
	Tasks
	Agents
	Router
	States
}

// Team has the services of a team, on the node that leads it.
type Team struct {
	Tasks     Scheduler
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

// Queues manages the queues of tasks.
type Queues interface {
	PutQueue(ctx context.Context, name string, config api.QueueConfig) error
	Queue(name string) (api.QueueInfo, error)
	Queues() []api.QueueInfo
	DeleteQueue(ctx context.Context, name string, force bool) error
}

// StreamReader is Stream or RunStream of api.Runs.
type StreamReader func(ctx context.Context, id api.TaskID, after uint64, fn func(api.StreamEvent) error) error

// Tasks submits, leases, changes and reads tasks.
type Tasks interface {
	TaskCaller
	api.Runs
	Cancel(ctx context.Context, id api.TaskID) (api.Task, error)
	GiveInput(ctx context.Context, id api.TaskID, a api.Answer) (api.Task, error)
	Task(id api.TaskID) (api.Task, error)
	TaskResult(ctx context.Context, id api.TaskID) (api.Task, error)
	// TaskResults leaves out the last tasks if the results are large.
	TaskResults(ctx context.Context, ids []api.TaskID, first bool) ([]api.Task, error)
	ScrollTasks(ctx context.Context, s api.TaskScroll) (tasks []api.Task, next *api.TaskID, err error)
	CountTasks(s api.TaskScroll) (int, error)
	Decisions(id api.TaskID) ([]api.Decision, error)
	// Redrive retries all failed tasks of the queue if ids is nil.
	Redrive(ctx context.Context, queue string, ids []api.TaskID) (int, error)
	// ChangeTasks stops if there are too many tasks for one call. The result next is then the task
	// after which the next call must continue.
	ChangeTasks(ctx context.Context, c api.TaskChange) (changed int, next *api.TaskID, err error)
	ExportTask(ctx context.Context, id api.TaskID) (api.ExportedTask, error)
	// RestoreTasks adds tasks with their own ids to durable queues that exist: all of them or none.
	// It skips the ids that are taken, so it may be repeated. The unfinished tasks of a run must come
	// in one call, and no task before those on which it depends.
	RestoreTasks(ctx context.Context, tasks []api.ExportedTask) (api.RestoredTasks, error)
	// Events does not check that the queue or the task exists, and continues after the task's end.
	Events(ctx context.Context, queue string, task api.TaskID, after uint64, fn func(api.TaskEvent) error) error
}

// TaskCaller has the methods of Tasks that agents and the submitters of tasks call most often.
type TaskCaller interface {
	Submit(ctx context.Context, queue string, tasks []api.NewTask) ([]api.Submitted, error)
	Lease(ctx context.Context, r api.LeaseRequest) ([]api.Task, error)
	Call(ctx context.Context, calls []api.TaskCall) ([]api.CallOutcome, error)
}

// TaskBroker serves agents that keep a connection open, so that the server notices when one is
// gone.
type TaskBroker interface {
	TaskCaller
	// EndLeases ends the leases of an agent that is gone, so that other agents get its tasks. The
	// ended attempts get reason as their error code.
	EndLeases(ctx context.Context, agentID string, reason string) error
	// Use calls fn with the whole scheduler, which stays open until fn returns.
	Use(ctx context.Context, fn func(Scheduler) error) error
}

// Agents manages the agents that receive tasks.
type Agents interface {
	RegisterAgent(ctx context.Context, id string, config api.AgentConfig) error
	Agent(id string) (api.Agent, error)
	Agents() []api.Agent
	RemoveAgent(ctx context.Context, id string) error
	HeartbeatAgent(id string, h api.AgentHeartbeat) (api.AgentNews, error)
	DrainAgent(ctx context.Context, id string, drain bool) error
}

// Router shows and corrects which agents get which tasks.
type Router interface {
	Route(ctx context.Context, r api.RouteRequest) (api.Decision, error)
	Reassign(ctx context.Context, id api.TaskID, agent string) (api.Task, error)
	Trades(ctx context.Context, queue string) ([]api.Trade, error)
	Examples(queue string, s api.ExampleSelector) ([]api.RoutingExample, error)
	// ForgetExamples removes all examples of the queue if s is zero.
	ForgetExamples(ctx context.Context, queue string, s api.ExampleSelector) (int, error)
}

// States keeps the values that agents share.
type States interface {
	PutState(ctx context.Context, key string, value []byte, w api.StateWrite) (api.State, error)
	// State waits until the version of the state is larger than since.
	State(ctx context.Context, key string, since uint64) (api.State, error)
	DeleteState(ctx context.Context, key string, ifVersion *uint64) (existed bool, err error)
	States(l api.StateList) ([]api.State, error)
	WriteStates(ctx context.Context, changes []api.StateChange) ([]api.State, error)
}

// QueueFull returns the error of the first task if the queue had room for none, and otherwise nil.
// Such a submission fails as a whole, so that its sender backs off.
func QueueFull(results []api.Submitted) error {
	hadRoom := func(s api.Submitted) bool { return api.CodeOf(s.Err) != api.CodeQueueFull }
	if len(results) == 0 || slices.ContainsFunc(results, hadRoom) {
		return nil
	}
	return results[0].Err
}
