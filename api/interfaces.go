package api

import (
	"context"
	"io"
	"time"
)

// Database is a vectord database: a *vectord.DB in the same process, or a *client.Client that calls
// a server. Both have the same defaults, and their errors have the same kinds and codes. So a
// program can use the first in its tests, and the second in production. A server leaves out a few
// details: the vectors of tasks and agents, the Version of a Record that is no Hit, the digits of a
// score that a float32 lacks, and the parts of a CollectionInfo that GET /collections/{name} lacks.
//
// All its interfaces are safe for concurrent use. They neither change nor keep their arguments, and
// their results belong to the caller. When a method returns, its change is applied and durable. A
// method that waits returns an error of KindTimeout if its context ends first.
//
// A zero field stands for its default, as a missing field does in the HTTP API. A few settings of
// collections and queues can really be 0, such as QueueConfig.MaxInFlight. To choose that, start
// from DefaultCollectionConfig or DefaultQueueConfig: a complete configuration is used as it is.
type Database interface {
	Collections() Collections
	Points() Points
	Memories() Memories
	Documents() Documents
	Snapshots() Snapshots
	Queues() Queues
	Tasks() Tasks
	Agents() Agents
	Router() Router
	States() States
	// Backup writes everything that was acknowledged before the call to w. Reads and writes continue
	// meanwhile. The command "vectord restore" makes a data directory of the result.
	Backup(ctx context.Context, w io.Writer) error
}

// Collections manages collections, their aliases and their payload indexes. Methods that read or
// write points, or that describe a collection, accept an alias instead of its name.
type Collections interface {
	// Create creates an empty collection. It returns an error of KindExists if the name is taken.
	// Every node of a cluster keeps the whole collection, unless config.Params.Distributed is set or
	// the replication factor is larger than 1.
	Create(ctx context.Context, name string, config CollectionConfig) error
	// Update changes the settings that u names.
	Update(ctx context.Context, name string, u CollectionUpdate) error
	// Delete deletes a collection with its points, and reports whether it existed.
	Delete(ctx context.Context, name string) (existed bool, err error)
	// List returns the sorted names of all collections, without aliases.
	List(ctx context.Context) ([]string, error)
	// Info returns the configuration and the state of a collection.
	Info(ctx context.Context, name string) (CollectionInfo, error)
	// Exists reports whether a collection exists.
	Exists(ctx context.Context, name string) (bool, error)

	// Aliases returns all aliases, sorted by name.
	Aliases(ctx context.Context) ([]Alias, error)
	// UpdateAliases applies all of the actions or none.
	UpdateAliases(ctx context.Context, actions []AliasAction) error

	// CreateFieldIndex indexes a payload field. If wait is true, it waits until the index is built.
	// Otherwise the result may be Pending.
	CreateFieldIndex(ctx context.Context, collection, field string, schema FieldSchema,
		wait bool) (UpdateResult, error)
	// DeleteFieldIndex deletes the index of a payload field.
	DeleteFieldIndex(ctx context.Context, collection, field string) (UpdateResult, error)
	// CreateVectorName lets the points of a collection have vectors of another name.
	CreateVectorName(ctx context.Context, collection, name string, v NewVectors) (UpdateResult, error)
	// DeleteVectorName removes the vectors of one name from a collection.
	DeleteVectorName(ctx context.Context, collection, name string) (UpdateResult, error)

	// ShardKeys returns the shard keys of a collection, the oldest first.
	ShardKeys(ctx context.Context, collection string) ([]ShardKey, error)
	// CreateShardKey adds a key with empty shards to a collection that has ShardingCustom.
	CreateShardKey(ctx context.Context, collection string, k NewShardKey) error
	// DeleteShardKey deletes a key with all its points.
	DeleteShardKey(ctx context.Context, collection string, key ShardKey) error

	// TextModels returns the models that can turn texts into vectors, from the simplest built-in one
	// to the operator's own.
	TextModels(ctx context.Context) ([]TextModel, error)
	// ChangeModel begins to embed the texts of a collection again. The collection switches to the new
	// model when all points are done. Info shows the progress.
	ChangeModel(ctx context.Context, collection string, c ModelChange) error
	// CancelModelChange keeps the present model. It reports whether a change was waiting for its
	// switch.
	CancelModelChange(ctx context.Context, collection string) (canceled bool, err error)
}

// Points writes, reads and searches the points of collections.
type Points interface {
	// Write applies the operations in order, and returns one result for each. It returns when they are
	// applied and durable. See also Upsert, Delete and DeleteMatching.
	Write(ctx context.Context, collection string, ops []Operation,
		o WriteOptions) ([]UpdateResult, error)
	// Retrieve returns the points with the given ids, each once. It skips ids that do not exist. An id
	// that several shard keys have gives one record for each of them.
	Retrieve(ctx context.Context, collection string, r RetrieveRequest) ([]Record, error)
	// Scroll returns a page of points.
	Scroll(ctx context.Context, collection string, r ScrollRequest) (ScrollPage, error)
	// Count returns the number of points that match.
	Count(ctx context.Context, collection string, r CountRequest) (int, error)
	// Search returns the hits of a query, the best first.
	Search(ctx context.Context, collection string, q Query) ([]Hit, error)
	// SearchBatch returns the hits of several queries. Its error names the query that failed. A
	// query with a Failure may fail alone, and then has no hits.
	SearchBatch(ctx context.Context, collection string, queries []Query) ([][]Hit, error)
	// SearchGroups returns the best groups with their best hits.
	SearchGroups(ctx context.Context, collection string, g Groups) ([]Group, error)
	// Facet counts the points that have each value of a payload field.
	Facet(ctx context.Context, collection string, f Facet) ([]FacetHit, error)
	// Matrix returns the nearest neighbors within a sample of points, ordered by id.
	Matrix(ctx context.Context, collection string, m Matrix) ([]MatrixRow, error)
	// Map projects points to a plane.
	Map(ctx context.Context, collection string, m MapRequest) (PointMap, error)
}

// Memories stores and searches the memories of agents. A memory is a point, so create its
// collection first, unless that is DefaultMemoryCollection.
type Memories interface {
	// Remember stores the messages of a conversation that it does not have yet. If the server has a
	// language model, tasks then find facts in them. The collection "" is DefaultMemoryCollection.
	// Remember creates a missing one.
	Remember(ctx context.Context, collection string, c Conversation) (Remembered, error)
	// Recall returns a text for a prompt, with the memories that fit a question. The collection is as
	// for Remember. A missing one has no memories.
	Recall(ctx context.Context, collection string, q RecallQuery) (Recalled, error)
	// Store writes up to MaxMemories memories, and returns one result for each, in order. dedup says
	// what to do with a memory that resembles an existing one; nil: all are written.
	Store(ctx context.Context, collection string, memories []Memory, dedup *MemoryDedup,
		o WriteOptions) ([]MemoryResult, error)
	// Search returns the memories with the highest scores, the best first.
	Search(ctx context.Context, collection string, q MemoryQuery) ([]MemoryHit, error)
	// List returns a page of memories, the newest first.
	List(ctx context.Context, collection string, l MemoryList) (MemoryPage, error)
	// History returns a memory together with the memories that it replaced and the memories that
	// replaced it, the newest first.
	History(ctx context.Context, collection string, id PointID) ([]Memory, error)
	// Touch counts a use of each memory, and returns how many of them exist.
	Touch(ctx context.Context, collection string, ids []PointID) (int, error)
	// Pin pins or unpins memories, and returns how many of them exist; see Memory.Pinned.
	Pin(ctx context.Context, collection string, ids []PointID, pinned bool) (int, error)
	// Forget deletes the memories with the ids of the selector, and returns their number. If its other
	// fields are set, the memories must match them too. It refuses ids that are nil, because a program
	// may have found none. Without a Kind and a Filter, a message takes its unpinned facts with it.
	Forget(ctx context.Context, collection string, s MemorySelector) (int, error)
	// ForgetAll is like Forget for all memories that match a selector without ids.
	ForgetAll(ctx context.Context, collection string, s MemorySelector) (int, error)
}

// Documents stores long texts and searches their passages. Storing creates a missing collection.
type Documents interface {
	// Store creates or replaces documents, and returns one result for each. It splits them into
	// passages, of which the server embeds the new ones in the background.
	Store(ctx context.Context, collection string, documents []NewDocument, o DocumentOptions) ([]DocumentResult, error)
	// Search returns the passages that fit q best.
	Search(ctx context.Context, collection string, q DocumentQuery) (FoundPassages, error)
	// Read returns the text of a document, or of a part of it. See also PassagePlace.Around.
	Read(ctx context.Context, collection string, r DocumentRange) (DocumentText, error)
	// List returns a page of documents, sorted by name.
	List(ctx context.Context, collection string, l DocumentList) (DocumentPage, error)
	// Delete deletes documents with their passages, and returns how many of them existed. A client
	// returns -1 if they are gone, but the response with their number was lost.
	Delete(ctx context.Context, collection string, names []string) (int, error)
}

// Snapshots manages the snapshots of a collection, or of the whole node if collection is empty.
// Their files are in the folder "snapshots" of the data directory.
type Snapshots interface {
	// Create writes a snapshot to a file.
	Create(ctx context.Context, collection string) (Snapshot, error)
	// List returns the existing snapshots, sorted by name.
	List(ctx context.Context, collection string) ([]Snapshot, error)
	// Download writes the file of a snapshot to w.
	Download(ctx context.Context, collection, name string, w io.Writer) error
	// Delete deletes the file of a snapshot.
	Delete(ctx context.Context, collection, name string) error
	// Recover creates or replaces a collection with the content of a snapshot or a backup. It returns
	// when the new points are in use, which may take long.
	Recover(ctx context.Context, collection string, source SnapshotSource) error
	// Upload is like Recover for a file of the caller.
	Upload(ctx context.Context, collection string, file io.Reader, o RecoverOptions) error
}

// Queues manages the queues of tasks. A task or an agent that names a new queue creates it.
type Queues interface {
	// Put creates a queue or replaces its configuration. A paused queue stays paused, because many
	// programs declare their queues at each start.
	Put(ctx context.Context, name string, config QueueConfig) error
	// Pause stops the leases of a queue, or allows them again. See QueueConfig.SetPaused.
	Pause(ctx context.Context, name string, paused bool) error
	// Get returns the configuration and the state of a queue.
	Get(ctx context.Context, name string) (QueueInfo, error)
	// List returns all queues, sorted by name.
	List(ctx context.Context) ([]QueueInfo, error)
	// Delete deletes a queue. It returns an error if the queue has unfinished tasks. If force is set,
	// it deletes the queue anyway, and these tasks fail.
	Delete(ctx context.Context, name string, force bool) error
}

// Tasks submits, leases, changes and reads tasks. A method that takes several tasks or calls
// returns an outcome for each. An error that the method itself returns concerns all of them, and
// one invalid task or call is such an error. Tell the errors in outcomes apart by their codes: a
// server does not send their kinds, so a client infers them.
type Tasks interface {
	// Submit adds up to MaxTaskBatch tasks to a queue, and embeds their texts. If one of the tasks has
	// a Ref or an OtherQueue, Submit accepts all of them or returns an error. It also returns an error
	// if the queue has room for none. A client gives an idempotency key to each task that has none.
	Submit(ctx context.Context, queue string, tasks []NewTask) ([]Submitted, error)
	// Lease gives tasks to an agent. It waits up to r.WaitMS for the first one. If none arrives in
	// time, the result is empty.
	Lease(ctx context.Context, r LeaseRequest) ([]Task, error)
	// Call completes, fails, releases or extends up to MaxTaskBatch leased tasks.
	Call(ctx context.Context, calls []TaskCall) ([]CallOutcome, error)
	// CallOne is Call for one task. If the call is refused, that is the error.
	CallOne(ctx context.Context, call TaskCall) (CallOutcome, error)

	// Get returns the current state of a task.
	Get(ctx context.Context, id TaskID) (Task, error)
	// Result waits until a task has ended, but at most for the given time. The task that it returns
	// has only its id, status, attempt, progress, input request, result and error.
	Result(ctx context.Context, id TaskID, wait time.Duration) (Task, error)
	// Results is Result for up to MaxTaskBatch tasks, which must all exist. If first is true, it waits
	// only until one of them has ended.
	Results(ctx context.Context, ids []TaskID, first bool, wait time.Duration) ([]Task, error)
	// Scroll returns a page of tasks, the newest first. The result next is TaskScroll.After for the
	// next page, or nil on the last page.
	Scroll(ctx context.Context, s TaskScroll) (tasks []Task, next *TaskID, err error)
	// Count returns the number of selected tasks.
	Count(ctx context.Context, s TaskScroll) (int, error)
	// Decisions returns to which agents a task went and why, the oldest decision first.
	Decisions(ctx context.Context, id TaskID) ([]Decision, error)
	// Events calls fn for each event, in order, until fn returns an error, ctx ends, or the task of s
	// has ended. It fails with CodeEventsCompacted if the next event is no longer stored.
	Events(ctx context.Context, s EventSource, fn func(TaskEvent) error) error

	// Cancel cancels a waiting task. If the task is running, Cancel asks its agent to stop. It does
	// the same with the children that the task has called, and with theirs.
	Cancel(ctx context.Context, id TaskID) (Task, error)
	// GiveInput answers an open question of a task.
	GiveInput(ctx context.Context, id TaskID, a Answer) (Task, error)
	// Redrive retries failed tasks of a queue, each with its full number of attempts, and returns
	// their number. It refuses ids that are nil, because a program may have found none.
	Redrive(ctx context.Context, queue string, ids []TaskID) (int, error)
	// RedriveAll is like Redrive for all failed tasks of a queue.
	RedriveAll(ctx context.Context, queue string) (int, error)
	// Change cancels, redrives, updates or deletes all selected tasks, and returns their number. After
	// an error, some of them may be changed.
	Change(ctx context.Context, c TaskChange) (int, error)

	Runs
}

// EventSource says which events to follow. The zero value means the events of all tasks, from now
// on.
type EventSource struct {
	Queue string // empty: any
	Task  TaskID // zero: any; otherwise Queue is ignored
	After uint64 // id of the last known event; 0: only new events
}

// Runs shows and steers what tasks do while they run: their steps, their output and their children.
type Runs interface {
	// Steps returns a page of the steps of a task, in the order in which they were first stored. The
	// result next is StepList.After for the next page, or 0 on the last page.
	Steps(ctx context.Context, id TaskID, l StepList) (steps []Step, next int, err error)
	// Stream calls fn for the events of a task's stream whose ids are larger than after, in order and
	// without gaps. It returns after StreamEnd, or when ctx ends or fn returns an error. If after is
	// not 0 and the next event is no longer kept, it fails with CodeEventsCompacted.
	Stream(ctx context.Context, id TaskID, after uint64, fn func(StreamEvent) error) error
	// RunStream is like Stream for all tasks of the run to which a task belongs.
	RunStream(ctx context.Context, id TaskID, after uint64, fn func(StreamEvent) error) error
	// Send gives a message to a task. It fails with CodeTaskTerminal if the task has ended.
	Send(ctx context.Context, id TaskID, m TaskMessage) (Task, error)
	// Rerun forgets a step of a task and all later ones, cancels their children, and queues the task
	// for any version. The task may wait or have ended. If it is running or has undone its work, the
	// error has KindConflict.
	Rerun(ctx context.Context, id TaskID, r Rerun) (Task, error)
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
	// Register adds an agent or replaces its configuration. After a restart, the agent may still hold
	// tasks: Tasks.Scroll finds them with HeldBy.
	Register(ctx context.Context, id string, config AgentConfig) error
	// Get returns the current state of an agent.
	Get(ctx context.Context, id string) (Agent, error)
	// List returns all agents, sorted by id.
	List(ctx context.Context) ([]Agent, error)
	// Remove removes an agent and ends its leases.
	Remove(ctx context.Context, id string) error
	// Heartbeat reports that an agent is alive, and returns the news for it.
	Heartbeat(ctx context.Context, id string, h AgentHeartbeat) (AgentNews, error)
	// Drain stops assigning tasks to the agent. If drain is false, it starts again.
	Drain(ctx context.Context, id string, drain bool) error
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
	// Examples returns the examples that a queue has learned for a trade, the newest first. If the
	// trade is 0, it returns all examples.
	Examples(ctx context.Context, queue string, trade TradeID) ([]RoutingExample, error)
	// ForgetExamples removes the selected examples of a queue, and returns their number. It refuses
	// an empty selector.
	ForgetExamples(ctx context.Context, queue string, s ExampleSelector) (int, error)
	// ForgetAllExamples is like ForgetExamples for all examples of a queue.
	ForgetAllExamples(ctx context.Context, queue string) (int, error)
	// RestoreExamples lets a queue learn up to MaxTaskBatch examples that Examples has returned,
	// perhaps on another server. Each needs a text. It returns how many were new to the queue.
	RestoreExamples(ctx context.Context, queue string, examples []RoutingExample) (int, error)
}

// States keeps the values that agents share.
type States interface {
	// Put creates or replaces a state.
	Put(ctx context.Context, key string, value []byte, w StateWrite) (State, error)
	// Get returns a state, or an error with CodeStateNotFound.
	Get(ctx context.Context, key string) (State, error)
	// Wait waits until the version of a state is larger than since, but at most for the given time.
	// The result has only the key and the version and, if changed is true, the value, its type, and
	// its time in whole seconds.
	Wait(ctx context.Context, key string, since uint64, wait time.Duration) (s State, changed bool, err error)
	// Delete deletes a state if it has the given version, and reports whether it existed. nil matches
	// any version, and 0 is refused.
	Delete(ctx context.Context, key string, ifVersion *uint64) (existed bool, err error)
	// List returns a page of states, without their values.
	List(ctx context.Context, l StateList) ([]State, error)
	// Read returns up to MaxTaskBatch states in the order of their keys, which must differ. It leaves
	// out states that do not exist. The states show one moment, unless a client needs several
	// responses for them, because their values exceed 32 MiB or the server is short of memory.
	Read(ctx context.Context, keys []string) ([]State, error)
	// Write makes up to MaxTaskBatch changes, either all or none, and returns the written states
	// without their values.
	Write(ctx context.Context, changes []StateChange) ([]State, error)
}
