// Package backend declares the interfaces that the servers of all protocols call. Package engine
// implements Engine, and package scheduler implements Scheduler. For tests, package internal/model
// implements Engine too.
package backend

import (
	"context"
	"io"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/internal/slow"
)

// Engine executes the requests about collections. Its methods may be called concurrently. Errors
// carry a vectord.Kind. Methods that read or write points, or that describe a collection, accept an
// alias instead of the name of the collection.
//
// Write returns when the write is applied and durable. Retrieve skips ids that do not exist.
type Engine interface {
	CreateCollection(ctx context.Context, name string, config vectord.CollectionConfig) error
	UpdateCollection(ctx context.Context, name string, u vectord.CollectionUpdate) error
	DeleteCollection(ctx context.Context, name string) (existed bool, err error)
	Collections() []string // sorted, no aliases
	CollectionInfo(name string) (vectord.CollectionInfo, error)
	// ReachableInfo is like CollectionInfo, but shards that do not answer count as empty.
	ReachableInfo(name string) (vectord.CollectionInfo, error)
	// Placement returns the nodes of each shard of a placed collection, or nil for other collections.
	Placement(name string) ([]vectord.ShardPlacement, error)
	CollectionExists(name string) bool
	TextModels() []vectord.TextModel
	UpdateAliases(ctx context.Context, actions []vectord.AliasAction) error
	Aliases() []vectord.Alias        // sorted by name
	ResolveAlias(name string) string // the alias's collection; any other name is returned unchanged
	// If wait is set, CreateFieldIndex waits until the index is built. If ctx ends before that, it
	// returns a result with Pending set.
	CreateFieldIndex(ctx context.Context, collection, field string, schema vectord.FieldSchema,
		wait bool) (vectord.UpdateResult, error)
	DeleteFieldIndex(ctx context.Context, collection, field string) (vectord.UpdateResult, error)
	CreateVectorName(ctx context.Context, collection, name string, v vectord.NewVectors) (vectord.UpdateResult, error)
	DeleteVectorName(ctx context.Context, collection, name string) (vectord.UpdateResult, error)
	Write(ctx context.Context, collection string, ops []vectord.Operation,
		o vectord.WriteOptions) ([]vectord.UpdateResult, error)
	Retrieve(ctx context.Context, collection string, ids []vectord.PointID, s vectord.Selection) ([]vectord.Record, error)
	Scroll(ctx context.Context, collection string, r vectord.ScrollRequest) (vectord.ScrollPage, error)
	Count(ctx context.Context, collection string, f *vectord.Filter) (int, error)
	// HasMatch reports whether any point matches. It is for checks of the server itself, so the
	// collection's limits for clients do not apply.
	HasMatch(ctx context.Context, collection string, f *vectord.Filter) (bool, error)
	Search(ctx context.Context, collection string, q vectord.Query) ([]vectord.Hit, error)
	// SearchBatch's error names the query that failed.
	SearchBatch(ctx context.Context, collection string, queries []vectord.Query) ([][]vectord.Hit, error)
	SearchGroups(ctx context.Context, collection string, g vectord.Groups) ([]vectord.Group, error)
	Facet(ctx context.Context, collection string, f vectord.Facet) ([]vectord.FacetHit, error)
	Matrix(ctx context.Context, collection string, m vectord.Matrix) ([]vectord.MatrixRow, error)
	Map(ctx context.Context, collection string, m vectord.MapRequest) (vectord.PointMap, error)
	SlowSearches() []slow.Search // of the last hour, the slowest first
	Memories
	Ready() error

	// These methods handle the snapshots of a collection, or of the whole node if collection is
	// empty.
	CreateSnapshot(ctx context.Context, collection string) (vectord.Snapshot, error)
	Snapshots(collection string) ([]vectord.Snapshot, error) // sorted by name
	OpenSnapshot(collection, name string) (content io.ReadCloser, size int64, err error)
	DeleteSnapshot(collection, name string) error
	RecoverSnapshot(ctx context.Context, collection string, source vectord.SnapshotSource) error
	// ReceiveSnapshot reads content to its end. The caller calls recoverIt once to recover the
	// snapshot.
	ReceiveSnapshot(ctx context.Context, collection string, content io.Reader,
		checksum string) (recoverIt func(context.Context) error, err error)
}

// Memories has the methods of an Engine for memories.
type Memories interface {
	// StoreMemories returns one result per memory, in order. If dedup is nil, it writes all
	// memories.
	StoreMemories(ctx context.Context, collection string, memories []vectord.Memory, dedup *vectord.MemoryDedup,
		o vectord.WriteOptions) ([]vectord.MemoryResult, error)
	SearchMemories(ctx context.Context, collection string, q vectord.MemoryQuery) ([]vectord.MemoryHit, error)
	ListMemories(ctx context.Context, collection string, l vectord.MemoryList) (vectord.MemoryPage, error)
	// MemoryHistory returns a memory together with the memories that it replaced and the memories
	// that replaced it, newest first.
	MemoryHistory(ctx context.Context, collection string, id vectord.PointID) ([]vectord.Record, error)
	TouchMemories(ctx context.Context, collection string, ids []vectord.PointID) (touched int, err error)
	PinMemories(ctx context.Context, collection string, ids []vectord.PointID, pinned bool) (changed int, err error)
	// ForgetMemories returns the number of deleted memories even if it also returns an error.
	ForgetMemories(ctx context.Context, collection string, s vectord.MemorySelector) (deleted int, err error)
}

// Scheduler manages queues, tasks, agents and states. Its methods may be called concurrently.
// Errors carry a vectord.Kind, and some also carry a vectord.Code. When a method returns, its
// change is applied and durable. A method that takes several tasks or calls returns an outcome for
// each one. An error that the method itself returns concerns all of them.
type Scheduler interface {
	// PutQueue creates a queue or replaces its configuration.
	PutQueue(ctx context.Context, name string, config vectord.QueueConfig) error
	Queue(name string) (vectord.QueueInfo, error)
	Queues() []vectord.QueueInfo // sorted by name
	// DeleteQueue returns an error if the queue has unfinished tasks. If force is set, it deletes
	// the queue anyway, and these tasks fail.
	DeleteQueue(ctx context.Context, name string, force bool) error

	TaskCaller
	// Cancel cancels a waiting task. If the task is running, Cancel asks its agent to stop.
	Cancel(ctx context.Context, id vectord.TaskID) (vectord.Task, error)
	// GiveInput answers the question that an agent asked with CallRequestInput. Unless attempt is
	// 0, it refuses the answer if the open question is from another attempt.
	GiveInput(ctx context.Context, id vectord.TaskID, attempt int, response []byte) (vectord.Task, error)

	Task(id vectord.TaskID) (vectord.Task, error)
	// TaskResult waits until the task is terminal or ctx ends, and returns its current state.
	TaskResult(ctx context.Context, id vectord.TaskID) (vectord.Task, error)
	// TaskResults does the same as TaskResult for several tasks. If the parameter one is true, it
	// waits only until one of the tasks is terminal. All tasks must exist. The tasks lack the
	// fields of their submissions, and the last ones are missing if the results are large.
	TaskResults(ctx context.Context, ids []vectord.TaskID, one bool) ([]vectord.Task, error)
	// ScrollTasks returns a page of tasks, the newest first. The result next is the task after
	// which the next page begins, or nil on the last page.
	ScrollTasks(ctx context.Context, s vectord.TaskScroll) (tasks []vectord.Task, next *vectord.TaskID, err error)
	CountTasks(s vectord.TaskScroll) (int, error)
	// Decisions returns the routing decisions about a task, oldest first.
	Decisions(id vectord.TaskID) ([]vectord.Decision, error)
	// Redrive retries failed tasks of a queue: those with the given ids, or all of them if ids is
	// nil. Each task gets its full number of attempts again. Redrive returns the number of retried
	// tasks.
	Redrive(ctx context.Context, queue string, ids []vectord.TaskID) (int, error)
	// ChangeTasks cancels, redrives, updates or deletes all selected tasks, and returns their
	// number. If there are too many tasks for one call, the result next is the task after which the
	// next call must continue. Otherwise next is nil.
	ChangeTasks(ctx context.Context, c vectord.TaskChange) (changed int, next *vectord.TaskID, err error)
	// Events calls fn for each event whose id is larger than the parameter after. The parameters
	// queue and task can limit it to the events of one queue or task. Events returns when ctx ends
	// or fn returns an error. If after is 0, it skips the events that happened before the call. It
	// fails with CodeEventsCompacted if some of the requested events are no longer stored.
	Events(ctx context.Context, queue string, task vectord.TaskID, after uint64, fn func(vectord.TaskEvent) error) error

	RegisterAgent(ctx context.Context, id string, config vectord.AgentConfig) error
	Agent(id string) (vectord.Agent, error)
	Agents() []vectord.Agent // sorted by id
	// RemoveAgent removes an agent and ends its leases.
	RemoveAgent(ctx context.Context, id string) error
	HeartbeatAgent(id string, h vectord.AgentHeartbeat) (vectord.AgentNews, error)
	// DrainAgent stops assigning tasks to the agent. If the parameter drain is false, it starts
	// again.
	DrainAgent(ctx context.Context, id string, drain bool) error
	// Route returns which agent would get a task. It does not submit the task.
	Route(ctx context.Context, r vectord.RouteRequest) (vectord.Decision, error)

	PutState(ctx context.Context, key string, value []byte, w vectord.StateWrite) (vectord.State, error)
	// State waits until the version of the state is larger than the parameter since, or ctx ends.
	// Then it returns the current state.
	State(ctx context.Context, key string, since uint64) (vectord.State, error)
	// DeleteState deletes the state if it has the given version. nil matches any version.
	DeleteState(ctx context.Context, key string, ifVersion *uint64) (existed bool, err error)
	States(l vectord.StateList) ([]vectord.State, error) // without values
	// WriteStates makes all of the changes or none, and returns the written states.
	WriteStates(ctx context.Context, changes []vectord.StateChange) ([]vectord.State, error)
}

// TaskCaller has the methods of a Scheduler that agents and the submitters of tasks call most
// often.
type TaskCaller interface {
	// Submit creates the queue if it does not exist. It embeds the tasks' texts. If one of the tasks
	// has a Ref or an OtherQueue, Submit accepts all of them or returns an error.
	Submit(ctx context.Context, queue string, tasks []vectord.NewTask) ([]vectord.Submitted, error)
	// Lease waits until a task is available, but at most as long as the request says. If ctx ends
	// before that, it returns no tasks and no error.
	Lease(ctx context.Context, r vectord.LeaseRequest) ([]vectord.Task, error)
	Call(ctx context.Context, calls []vectord.TaskCall) ([]vectord.CallOutcome, error)
}

// FactFinder extracts facts from conversations, so that they can be stored as memories.
type FactFinder interface {
	// Facts returns the new facts in a conversation. The parameter known has the texts of existing
	// memories, which may already contain a fact or contradict it.
	Facts(ctx context.Context, conversation []Message, known []string) ([]Fact, error)
}

// Message is a part of a conversation.
type Message struct {
	Role    string `json:"role"`           // such as user or assistant
	Name    string `json:"name,omitempty"` // of the speaker
	Content string `json:"content"`
}

// Fact is a sentence to remember.
type Fact struct {
	Text     string
	Kind     vectord.MemoryKind // "": unknown
	Replaces int                // index of the known text that is no longer true; -1: none
}
