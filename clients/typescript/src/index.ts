export type {ChunkOptions} from './chunks.js';
export {Client} from './client.js';
export {Clock, type ClockOptions, type CrashReport, CrashTestFailed, type CrashTestOptions} from './clock.js';
export type {StepContext} from './context.js';
export type {DocumentFormat, DocumentInfo, DocumentOptions, DocumentPassage, Documents, DocumentSearchOptions, DocumentText, DocumentWriteOptions, FoundPassages, NewDocument, PassagePlace, StoredDocument} from './documents.js';
export type {Duration} from './duration.js';
export type {Logger} from './engine.js';
export {
    Conflict,
    type Effect,
    EventsLost,
    Forbidden,
    InvalidRequest,
    LeaseLost,
    NotFound,
    QueueFull,
    TaskCancelled,
    TaskFailed,
    Unavailable,
    VectordError,
} from './errors.js';
export type {EventOptions, StreamEvent, StreamOptions, TaskEvent, ToolCallChunk, ToolResultChunk} from './events.js';
export type {Flags} from './flags.js';
export {local, type LocalOptions, type LocalServer} from './local.js';
export type {
    Dedup,
    ForgetSelection,
    Memories,
    Memory,
    MemoryKind,
    MemoryOptions,
    MemorySelection,
    NewMemory,
    Owner,
    PointId,
    SearchOptions,
    Passage,
    StoredMemory,
} from './memories.js';
export type {Context, RecallOptions, Remembered, RememberOptions, ScopedMemory, ScopedMemoryOptions} from './conversations.js';
export {ChildFailed, Fail, NotForMe, Retry, type RetryOptions, StepFailed, Suspended} from './outcomes.js';
export type {StopOptions} from './progress.js';
export type {Purge} from './purge.js';
export type {Agents, Queues} from './queues.js';
export type {AskOptions, Child, ChildOptions, DelegateOptions, LogLevel, ReceiveOptions, ReplayOptions, RunningTask, StepOptions, WaitFor} from './running.js';
export {currentTask} from './running.js';
export type {Runs} from './runs.js';
export type {ScheduleOptions, Schedules} from './schedules.js';
export type {Agent, AgentLoad, Decision, Flag, FlagInfo, Logs, Outlier, Parent, Queue, QueueSettings, RoutingExample, Run, Schedule, ScheduleInfo, State, Step, Task, TaskError, TaskStatus, Trade} from './schema.js';
export type {SetStateOptions, States, StateValue} from './states.js';
export type {NewTask, NewTaskOf, TaskOptions, Tasks, TaskSelection} from './tasks.js';
export type {ClientOptions} from './transport.js';
export type {AnyTasks, PayloadOf, ResultOf, Stored, TaskId, TaskTypes} from './types.js';
export type {WaitOptions} from './waiting.js';
export {type FunctionOptions, Worker, type WorkerOptions} from './worker.js';
