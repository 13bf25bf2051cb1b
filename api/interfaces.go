package api

import (
	"context"
	"io"
	"time"
)

// The servers of all protocols, and Go programs that embed vectord, call the interfaces in this
// file.

// Engine executes all requests about collections. It is safe for concurrent use. Methods that read
// or write points, or that describe a collection, accept an alias instead of the name of the
// collection.
type Engine interface {
	Collections
	Points
	Memories
	Documents
	Snapshots
	// SlowSearches returns the slowest searches of the last hour, the slowest first.
	SlowSearches() []SlowSearch
	// Ready returns an error while the engine cannot serve requests.
	Ready() error
}

// Collections manages collections, their aliases and their payload indexes.
type Collections interface {
	// CreateCollection creates an empty collection. It returns an error of KindExists if the name is
	// taken.
	CreateCollection(ctx context.Context, name string, config CollectionConfig) error
	// UpdateCollection changes the settings that u names.
	UpdateCollection(ctx context.Context, name string, u CollectionUpdate) error
	// DeleteCollection deletes a collection with its points, and reports whether it existed.
	DeleteCollection(ctx context.Context, name string) (existed bool, err error)
	// Collections returns the sorted names of all collections, without aliases.
	Collections() []string
	// CollectionInfo returns the configuration and the state of a collection.
	CollectionInfo(name string) (CollectionInfo, error)
	// ReachableInfo is like CollectionInfo, but shards that do not respond count as empty.
	ReachableInfo(name string) (CollectionInfo, error)
	// Placement returns the nodes of each shard of a distributed collection, or nil for other
	// collections.
	Placement(name string) ([]ShardPlacement, error)
	// CollectionExists reports whether a collection exists.
	CollectionExists(name string) bool
	// TextModels returns the models that can turn texts into vectors.
	TextModels() []TextModel
	// UpdateAliases applies all of the actions or none.
	UpdateAliases(ctx context.Context, actions []AliasAction) error
	// Aliases returns all aliases, sorted by name.
	Aliases() []Alias
	// ResolveAlias returns the collection of an alias. It returns any other name unchanged.
	ResolveAlias(name string) string
	// CreateFieldIndex indexes a payload field. If wait is true, it waits until the index is built. If
	// ctx ends before that, it returns a result with Pending set.
	CreateFieldIndex(ctx context.Context, collection, field string, schema FieldSchema,
		wait bool) (UpdateResult, error)
	// DeleteFieldIndex deletes the index of a payload field.
	DeleteFieldIndex(ctx context.Context, collection, field string) (UpdateResult, error)
	// CreateVectorName lets the points of a collection have vectors of another name.
	CreateVectorName(ctx context.Context, collection, name string, v NewVectors) (UpdateResult, error)
	// DeleteVectorName removes the vectors of one name from a collection.
	DeleteVectorName(ctx context.Context, collection, name string) (UpdateResult, error)
	// ShardKeys returns the shard keys of a collection, the oldest first. The result is nil unless the
	// collection has ShardingCustom.
	ShardKeys(collection string) ([]ShardKey, error)
	// CreateShardKey adds a key with empty shards to a collection that has ShardingCustom.
	CreateShardKey(ctx context.Context, collection string, k NewShardKey) error
	// DeleteShardKey deletes a key with all its points.
	DeleteShardKey(ctx context.Context, collection string, key ShardKey) error
	// ChangeModel begins to embed the texts of a collection again. The collection switches to the new
	// model when all points are done. CollectionInfo shows the progress.
	ChangeModel(ctx context.Context, collection string, c ModelChange) error
	// CancelModelChange keeps the present model. It reports whether a change was waiting for its
	// switch.
	CancelModelChange(ctx context.Context, collection string) (canceled bool, err error)
}

// Points writes, reads and searches the points of collections.
type Points interface {
	// Write applies the operations in order, and returns one result for each. It returns when they are
	// applied and durable.
	Write(ctx context.Context, collection string, ops []Operation,
		o WriteOptions) ([]UpdateResult, error)
	// Retrieve returns the points with the given ids. It skips ids that do not exist. An id that
	// several shard keys have gives one record for each of them.
	Retrieve(ctx context.Context, collection string, r RetrieveRequest) ([]Record, error)
	// Scroll returns a page of points.
	Scroll(ctx context.Context, collection string, r ScrollRequest) (ScrollPage, error)
	// Count returns the number of points that match.
	Count(ctx context.Context, collection string, r CountRequest) (int, error)
	// HasMatch reports whether any point matches. It is for checks of the server itself, so the
	// collection's limits for clients do not apply.
	HasMatch(ctx context.Context, collection string, f *Filter) (bool, error)
	// Search returns the hits of a query, the best first.
	Search(ctx context.Context, collection string, q Query) ([]Hit, error)
	// SearchBatch returns the hits of several queries. Its error names the query that failed. A
	// query with a Failure may fail alone, and then has no hits.
	SearchBatch(ctx context.Context, collection string, queries []Query) ([][]Hit, error)
	// SearchGroups returns the best groups with their best hits.
	SearchGroups(ctx context.Context, collection string, g Groups) ([]Group, error)
	// Facet counts the points that have each value of a payload field.
	Facet(ctx context.Context, collection string, f Facet) ([]FacetHit, error)
	// Matrix returns the nearest neighbors within a sample of points.
	Matrix(ctx context.Context, collection string, m Matrix) ([]MatrixRow, error)
	// Map projects points to a plane.
	Map(ctx context.Context, collection string, m MapRequest) (PointMap, error)
}

// Memories stores and searches the memories of agents. A memory is a point of a collection.
type Memories interface {
	// StoreMemories writes memories, and returns one result for each, in order. If dedup is nil, it
	// writes all memories.
	StoreMemories(ctx context.Context, collection string, memories []Memory, dedup *MemoryDedup,
		o WriteOptions) ([]MemoryResult, error)
	// SearchMemories returns the memories with the highest scores, the best first.
	SearchMemories(ctx context.Context, collection string, q MemoryQuery) ([]MemoryHit, error)
	// ListMemories returns a page of memories, the newest first.
	ListMemories(ctx context.Context, collection string, l MemoryList) (MemoryPage, error)
	// MemoryHistory returns a memory together with the memories that it replaced and the memories
	// that replaced it, newest first.
	MemoryHistory(ctx context.Context, collection string, id PointID) ([]Record, error)
	// TouchMemories counts a use of each memory.
	TouchMemories(ctx context.Context, collection string, ids []PointID) (touched int, err error)
	// PinMemories pins or unpins memories; see Memory.Pinned.
	PinMemories(ctx context.Context, collection string, ids []PointID, pinned bool) (changed int, err error)
	// ForgetMemories deletes the selected memories. It returns their number even if it also returns an
	// error.
	ForgetMemories(ctx context.Context, collection string, s MemorySelector) (deleted int, err error)
}

// Snapshots manages the snapshots of a collection, or of the whole node if collection is empty.
type Snapshots interface {
	// CreateSnapshot writes a snapshot to a file of the server.
	CreateSnapshot(ctx context.Context, collection string) (Snapshot, error)
	// Snapshots returns the existing snapshots, sorted by name.
	Snapshots(collection string) ([]Snapshot, error)
	// OpenSnapshot opens the file of a snapshot. The caller must close content.
	OpenSnapshot(collection, name string) (content io.ReadCloser, size int64, err error)
	// DeleteSnapshot deletes the file of a snapshot.
	DeleteSnapshot(collection, name string) error
	// RecoverSnapshot creates or replaces a collection with the content of a snapshot.
	RecoverSnapshot(ctx context.Context, collection string, source SnapshotSource) error
	// ReceiveSnapshot reads content to its end. The caller calls recoverIt once to recover the
	// snapshot.
	ReceiveSnapshot(ctx context.Context, collection string, content io.Reader,
		checksum string) (recoverIt func(context.Context) error, err error)
}

// Scheduler manages queues, tasks, agents and states. It is safe for concurrent use. When a method
// returns, its change is applied and durable. A method that takes several tasks or calls returns an
// outcome for each one. An error that the method itself returns concerns all of them.
type Scheduler interface {
	Queues
	Tasks
	Agents
	Router
	States
}

// Queues manages the queues of tasks.
type Queues interface {
	// PutQueue creates a queue or replaces its configuration.
	PutQueue(ctx context.Context, name string, config QueueConfig) error
	// Queue returns the configuration and the state of a queue.
	Queue(name string) (QueueInfo, error)
	// Queues returns all queues, sorted by name.
	Queues() []QueueInfo
	// DeleteQueue deletes a queue. It returns an error if the queue has unfinished tasks. If force is
	// set, it deletes the queue anyway, and these tasks fail.
	DeleteQueue(ctx context.Context, name string, force bool) error
}

// Tasks submits, leases, changes and reads tasks.
type Tasks interface {
	TaskCaller
	Runs
	// Cancel cancels a waiting task. If the task is running, Cancel asks its agent to stop. It does
	// the same with the children that the task has called, and with theirs.
	Cancel(ctx context.Context, id TaskID) (Task, error)
	// GiveInput answers the question that an agent asked with CallRequestInput. Unless attempt is
	// 0, it refuses the answer if the open question is from another attempt.
	GiveInput(ctx context.Context, id TaskID, attempt int, response []byte) (Task, error)

	// Task returns the current state of a task.
	Task(id TaskID) (Task, error)
	// TaskResult waits until the task is terminal or ctx ends, and returns its current state.
	TaskResult(ctx context.Context, id TaskID) (Task, error)
	// TaskResults does the same as TaskResult for several tasks. If first is true, it waits only
	// until one of the tasks is terminal. All tasks must exist. The tasks lack the fields of their
	// submissions, and the last ones are missing if the results are large.
	TaskResults(ctx context.Context, ids []TaskID, first bool) ([]Task, error)
	// ScrollTasks returns a page of tasks, the newest first. The result next is the task after
	// which the next page begins, or nil on the last page.
	ScrollTasks(ctx context.Context, s TaskScroll) (tasks []Task, next *TaskID, err error)
	// CountTasks returns the number of selected tasks.
	CountTasks(s TaskScroll) (int, error)
	// Decisions returns the routing decisions about a task, oldest first.
	Decisions(id TaskID) ([]Decision, error)
	// Redrive retries failed tasks of a queue: those with the given ids, or all of them if ids is
	// nil. Each task gets its full number of attempts again. Redrive returns the number of retried
	// tasks.
	Redrive(ctx context.Context, queue string, ids []TaskID) (int, error)
	// ChangeTasks cancels, redrives, updates or deletes all selected tasks, and returns their
	// number. If there are too many tasks for one call, the result next is the task after which the
	// next call must continue. Otherwise next is nil.
	ChangeTasks(ctx context.Context, c TaskChange) (changed int, next *TaskID, err error)
	// Events calls fn for each event whose id is larger than after. If queue or task is not zero, it
	// only passes the events of that queue or task. Events returns when ctx ends or fn returns an
	// error. If after is 0, it skips the events that happened before the call. It fails with
	// CodeEventsCompacted if some of the requested events are no longer stored.
	Events(ctx context.Context, queue string, task TaskID, after uint64, fn func(TaskEvent) error) error
}

// Runs shows what tasks do while they run: their steps, their output and their children.
type Runs interface {
	// Steps returns a page of the steps of a task, in the order in which they were first stored. The
	// result next is StepList.After for the next page, or 0 on the last page.
	Steps(ctx context.Context, id TaskID, l StepList) (steps []Step, next int, err error)
	// Stream calls fn for the events of a task's stream whose ids are larger than after, in order and
	// without gaps. It returns after StreamEnd, or when ctx ends or fn returns an error. If after is
	// not 0 and the next event is no longer kept, it fails with CodeEventsCompacted.
	Stream(ctx context.Context, id TaskID, after uint64, fn func(StreamEvent) error) error
	// Logs returns the log of a task.
	Logs(ctx context.Context, id TaskID) (Logs, error)
	// Run returns the run to which a task belongs. It first waits for the end of all its tasks, but
	// at most for the given time.
	Run(ctx context.Context, id TaskID, wait time.Duration) (Run, error)
	// CancelRun cancels all unfinished tasks of the run to which a task belongs.
	CancelRun(ctx context.Context, id TaskID) (Run, error)
}

// Agents manages the agents that receive tasks.
type Agents interface {
	// RegisterAgent adds an agent or replaces its configuration.
	RegisterAgent(ctx context.Context, id string, config AgentConfig) error
	// Agent returns the current state of an agent.
	Agent(id string) (Agent, error)
	// Agents returns all agents, sorted by id.
	Agents() []Agent
	// RemoveAgent removes an agent and ends its leases.
	RemoveAgent(ctx context.Context, id string) error
	// HeartbeatAgent reports that an agent is alive, and returns the news for it.
	HeartbeatAgent(id string, h AgentHeartbeat) (AgentNews, error)
	// DrainAgent stops assigning tasks to the agent. If drain is false, it starts again.
	DrainAgent(ctx context.Context, id string, drain bool) error
}

// Router shows and corrects which agents get which tasks.
type Router interface {
	// Route returns which agent would get a task. It does not submit the task.
	Route(ctx context.Context, r RouteRequest) (Decision, error)
	// Reassign makes a task that has not ended wait for one agent, and the queue learns from it. If
	// another agent holds the task, its attempt ends and does not count.
	Reassign(ctx context.Context, id TaskID, agent string) (Task, error)
	// Trades returns the trades of a queue. The one for which a task has waited longest comes first.
	Trades(ctx context.Context, queue string) ([]Trade, error)
	// Examples returns the selected examples that a queue has learned, the newest first.
	Examples(queue string, s ExampleSelector) ([]RoutingExample, error)
	// ForgetExamples removes the selected examples of a queue, and returns their number.
	ForgetExamples(ctx context.Context, queue string, s ExampleSelector) (int, error)
}

// States keeps the values that agents share.
type States interface {
	// PutState creates or replaces a state.
	PutState(ctx context.Context, key string, value []byte, w StateWrite) (State, error)
	// State waits until the version of the state is larger than since, or ctx ends. Then it returns
	// the current state.
	State(ctx context.Context, key string, since uint64) (State, error)
	// DeleteState deletes the state if it has the given version. nil matches any version.
	DeleteState(ctx context.Context, key string, ifVersion *uint64) (existed bool, err error)
	// States returns a page of states, without their values.
	States(l StateList) ([]State, error)
	// WriteStates makes all of the changes or none, and returns the written states.
	WriteStates(ctx context.Context, changes []StateChange) ([]State, error)
}

// TaskCaller has the methods of Tasks that agents and the submitters of tasks call most often.
type TaskCaller interface {
	// Submit adds tasks to a queue, and creates the queue if it does not exist. It embeds the tasks'
	// texts. If one of the tasks has a Ref or an OtherQueue, Submit accepts all of them or returns an
	// error.
	Submit(ctx context.Context, queue string, tasks []NewTask) ([]Submitted, error)
	// Lease gives tasks to an agent. It waits until a task is available, but at most as long as the
	// request says. If ctx ends before that, it returns no tasks and no error.
	Lease(ctx context.Context, r LeaseRequest) ([]Task, error)
	// Call completes, fails, releases or extends leased tasks, and returns one outcome for each call.
	Call(ctx context.Context, calls []TaskCall) ([]CallOutcome, error)
}

// TaskBroker serves agents that keep a connection open, so that the server notices when one is
// gone.
type TaskBroker interface {
	TaskCaller
	// EndLeases ends the leases of an agent that is gone, so that other agents get its tasks. The
	// ended attempts get reason as their error code.
	EndLeases(ctx context.Context, agentID string, reason string) error
}

// FactFinder extracts facts from conversations, so that they can be stored as memories.
type FactFinder interface {
	// Facts returns the new facts in a conversation. The texts in known are existing memories, which
	// may already contain a fact or contradict it.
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
	Kind     MemoryKind // "": unknown
	Replaces int        // index of the known text that is no longer true; -1: none
}
