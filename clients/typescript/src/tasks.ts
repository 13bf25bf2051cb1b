import {type Duration, sleep, toMilliseconds, toSeconds} from './duration.js';
import {refusal, TaskCancelled, TaskFailed, Unavailable} from './errors.js';
import {readOutput, type StreamEvent, type StreamOptions} from './events.js';
import {stringify} from './json.js';
import {batchMax} from './limits.js';
import type {Decision, Logs, Step, Task, TaskError, TaskStatus, WireTask} from './schema.js';
import {backoff, newKey, pathOf, type Transport} from './transport.js';
import type {AnyTasks, IdOf, PayloadAnd, PayloadOf, ResultOf, TaskId, TypeName} from './types.js';
import {blockingWait, endOfWait, insideFunction, notEnded, waitMsUntil, type WaitOptions} from './waiting.js';

const submitForMs = 30_000; // how long a full queue is asked again
const slowDownMaxMs = 1000;
const describeForMs = 2000; // how long a wait that has timed out asks for the reason

/** What you can say about a new task besides its queue and its payload. */
export interface TaskOptions<Type extends string = string> {
    /** The kind of task: the name under which a worker has its function. */
    type?: Type;
    /** What the task is about, so that it finds the worker with the most similar examples. */
    text?: string;
    /** Instead of a text, the vector of one. */
    vector?: ArrayLike<number>;
    /** Tags that the worker must have, all of them. */
    tags?: readonly string[];
    /** The only worker that may get the task. */
    agentId?: string;
    /** From 0 to 9, and 9 comes first. */
    priority?: number | 'low' | 'normal' | 'high';
    /** Tasks with different keys, for example tenants, get equal shares of the queue. */
    fairnessKey?: string;
    /** How much more than others this key gets. */
    fairnessWeight?: number;
    /** The task does not start before this time has passed. */
    delay?: Duration;
    /** The task does not start before this time. */
    runAt?: Date;
    /** The task fails if it has not ended by this time. */
    deadline?: Date;
    /** The longest time that one attempt may take. */
    timeout?: Duration;
    /** How often the task is tried, instead of what its queue says. */
    maxAttempts?: number;
    /**
     * Ids of tasks that must end first, or refs of tasks that are submitted together with this one.
     */
    dependsOn?: readonly string[];
    /** What happens if one of these tasks fails. The default is `fail`. */
    onDependencyFailure?: 'fail' | 'run';
    /** Keys of states that do not expire before the task has ended. */
    stateRefs?: readonly string[];
    /** Your own data about the task. */
    metadata?: Record<string, unknown>;
    /** A second task with the same key is not stored, and you get the id of the first one. */
    idempotencyKey?: string;
    /** A W3C trace context. */
    traceparent?: string;
}

/** A task that is submitted together with others. */
export interface NewTask extends TaskOptions {
    /** The input of the worker's function. */
    payload?: unknown;
    /** A name by which the others can refer to this task in `dependsOn`. */
    ref?: string;
    /** Another queue than that of the others. */
    queue?: string;
}

/** A new task whose payload fits its type. */
export type NewTaskOf<T> = string extends keyof T
    ? NewTask
    : {[Type in TypeName<T>]: NewTask & {type?: Type} & PayloadField<PayloadOf<T, Type>>}[TypeName<T>];

type PayloadField<Payload> = undefined extends Payload ? {payload?: Payload} : {payload: Payload};

/** Which tasks to list, count or change. A task must match all fields. */
export interface TaskSelection {
    queue?: string;
    status?: TaskStatus | readonly TaskStatus[];
    type?: string;
    tags?: readonly string[];
    /** The worker that has the task, or had it last. */
    agentId?: string;
    /**
     * Conditions in the form of filters for points. They see the fields of the task as the API
     * names them: `{must: [{key: 'payload.user', match: {value: 'ada'}}]}`.
     */
    filter?: Record<string, unknown>;
}

interface Outcome {
    taskId: string;
    status: TaskStatus;
    result?: unknown;
    error?: TaskError;
}

interface Submitted {
    taskId: string;
    retryAfterMs?: number;
    error?: string;
    code?: string;
}

/** Refuses a selection that would select all tasks because a variable was not set. */
function checked(selection: TaskSelection): TaskSelection {
    for (const [name, value] of Object.entries(selection)) {
        if (value === undefined || value === null || value === '') throw new TypeError(`${name} is ${JSON.stringify(value)}: say what to select, or leave it out`);
    }
    return selection;
}

/** Converts a new task to the fields of the API. */
export function taskBody({delay, timeout, vector, ...task}: NewTask): Partial<WireTask> {
    return {
        ...(task as Partial<WireTask>),
        ...(vector && {vector: Array.from(vector)}),
        ...(delay !== undefined && {delayMs: Math.ceil(toMilliseconds(delay))}),
        ...(timeout !== undefined && {timeoutSeconds: toSeconds(timeout)}),
    };
}

/** The tasks of all queues. `client.tasks` is one. */
export class Tasks<T = AnyTasks> {
    /** @internal */
    constructor(private readonly transport: Transport) {}

    /**
     * Submits a task and returns its id. The server has stored the task then.
     *
     * If the queue is full, the client waits and tries again, and finally rejects with `QueueFull`.
     */
    submit<Type extends TypeName<T>>(queue: string, payload: PayloadOf<T, Type>, options?: TaskOptions<Type>): Promise<IdOf<T, Type>>;
    submit(queue: string, ...payload: PayloadAnd<PayloadOf<T, keyof T>, never>): Promise<IdOf<T, keyof T>>;
    async submit(queue: string, payload?: unknown, options: TaskOptions = {}): Promise<string> {
        return this.submitOne(queue, {...options, payload});
    }

    private async submitOne(queue: string, task: NewTask): Promise<string> {
        const body = {idempotencyKey: newKey(), ...taskBody(task)}; // the key makes it safe to repeat the request
        const {taskId} = await this.transport.call<Submitted>('POST', `${pathOf('queues', queue)}/tasks`, {body});
        return taskId;
    }

    /** Submits a task, and waits for its result: `submit` and `result` in one call. */
    run<Type extends TypeName<T>>(queue: string, payload: PayloadOf<T, Type>, options?: TaskOptions<Type>, wait?: WaitOptions): Promise<ResultOf<T, Type>>;
    run(queue: string, ...payload: PayloadAnd<PayloadOf<T, keyof T>, never>): Promise<ResultOf<T, keyof T>>;
    async run(queue: string, payload?: unknown, options?: TaskOptions, wait?: WaitOptions): Promise<unknown> {
        if (insideFunction()) throw blockingWait();
        return this.result(await this.submitOne(queue, {...options, payload}), wait);
    }

    /**
     * Submits many tasks and returns their ids, in the same order.
     *
     * Tasks can depend on each other: give a `ref` to some, and name it in `dependsOn` of others.
     * Then there may be at most 1,000 tasks, and the server accepts all of them or none. With an
     * `idempotencyKey`, a second call with the same tasks submits nothing and returns the same ids.
     */
    async submitMany(queue: string, tasks: Iterable<NewTaskOf<T>>, {idempotencyKey = newKey()} = {}): Promise<string[]> {
        const bodies = Array.from(tasks, (task, i) => ({idempotencyKey: `${idempotencyKey}/${i}`, ...taskBody(task as NewTask)}));
        const size = bodies.some(({ref, queue}) => (ref ?? queue) !== undefined) ? bodies.length : batchMax;
        const ids: string[] = [];
        for (let start = 0; start < bodies.length; start += size) {
            ids.push(...(await this.submitBatch(queue, bodies.slice(start, start + size))));
        }
        return ids;
    }

    private async submitBatch(queue: string, bodies: Partial<WireTask>[]): Promise<string[]> {
        const ids: string[] = [];
        const end = performance.now() + submitForMs;
        let missing = [...bodies.keys()];
        for (let attempt = 1; missing.length > 0; attempt++) {
            const body = {tasks: missing.map((i) => bodies[i])};
            const {tasks} = await this.transport.call<{tasks: Submitted[]}>('POST', `${pathOf('queues', queue)}/tasks`, {body});
            const refused: number[] = [];
            let pause = 0;
            for (const [at, {taskId, error, code, retryAfterMs = 0}] of tasks.entries()) {
                const i = missing[at] as number;
                ids[i] = taskId;
                pause = Math.max(pause, retryAfterMs);
                if (error === undefined) continue;
                refused.push(i);
                const reason = refusal(`tasks[${i}]: ${error}`, {code, retryAfterMs});
                if (!(reason instanceof Unavailable) || performance.now() > end) throw reason;
            }
            missing = refused;
            if (missing.length > 0) await sleep(Math.max(pause, backoff(attempt)));
            else if (pause > 0 && bodies.length === batchMax) await sleep(Math.min(pause, slowDownMaxMs)); // others may follow
        }
        return ids;
    }

    /** Returns the current state of a task. */
    get(taskId: string): Promise<Task> {
        return this.transport.call('GET', pathOf('tasks', taskId));
    }

    /**
     * Waits until a task has ended, and returns its result.
     *
     * Rejects with `TaskFailed` or `TaskCancelled` if there is none. Inside a worker's function, it
     * does not wait but fails the task: use `task.call` there.
     */
    async result<Result = unknown>(taskId: TaskId<Result>, options?: WaitOptions): Promise<Result> {
        const [result] = await this.results<Result>([taskId], options);
        return result as Result;
    }

    /**
     * Waits until all tasks have ended, and returns their results. Rejects if one of them has none,
     * like `Promise.all`.
     */
    async results<Result = unknown>(taskIds: Iterable<TaskId<Result>>, options?: WaitOptions): Promise<Result[]> {
        return (await this.settled<Result>(taskIds, options)).map((outcome) => {
            if (outcome.status === 'rejected') throw outcome.reason;
            return outcome.value;
        });
    }

    /**
     * Waits until all tasks have ended, and returns the outcome of each, like `Promise.allSettled`.
     */
    async settled<Result = unknown>(taskIds: Iterable<TaskId<Result>>, {timeout, signal}: WaitOptions = {}): Promise<PromiseSettledResult<Result>[]> {
        const ids = [...taskIds];
        const end = endOfWait(timeout);
        const ended = new Map<string, PromiseSettledResult<Result>>();
        for (let late = false; ; ) {
            const missing = [...new Set(ids)].filter((id) => !ended.has(id));
            if (missing.length === 0) return ids.map((id) => ended.get(id) as PromiseSettledResult<Result>);
            if (late) {
                const example = await this.describe(missing[0] as string);
                throw notEnded(`${missing.length} of ${ids.length} tasks have not ended in time${example}`);
            }
            const waitMs = waitMsUntil(end);
            const body = {taskIds: missing.slice(0, batchMax), waitMs};
            const {tasks} = await this.transport.call<{tasks: Outcome[]}>('POST', '/tasks/results', {body, waitMs, signal});
            const before = ended.size;
            for (const task of tasks) {
                const outcome = outcomeOf<Result>(task);
                if (outcome) ended.set(task.taskId, outcome);
            }
            late = performance.now() >= end && ended.size === before; // large results need several answers
        }
    }

    /** Says what a task waits for, as the end of a message. It is empty if the server is away. */
    private async describe(taskId: string): Promise<string> {
        const signal = AbortSignal.timeout(describeForMs);
        try {
            const {status, waitingReason} = await this.transport.call<Task>('GET', pathOf('tasks', taskId), {retryForMs: 0, signal});
            return `: task ${taskId} has the status ${status}${waitingReason ? ` (${waitingReason})` : ''}`;
        } catch {
            return '';
        }
    }

    /**
     * Iterates over the output of a task from its first chunk, until the event `end`.
     *
     * It continues without gaps when the connection breaks, also in browsers. If the server no
     * longer has the next chunk, it rejects with `EventsLost`.
     */
    stream<Chunk = unknown>(taskId: string, options: StreamOptions = {}): AsyncGenerator<StreamEvent<Chunk>, void, undefined> {
        return readOutput(this.transport, `${pathOf('tasks', taskId)}/stream`, options);
    }

    /** Returns the steps of a task, in the order of their creation. */
    async steps(taskId: string, {withResult = true} = {}): Promise<Step[]> {
        const steps: Step[] = [];
        for (let after: number | null = 0; after !== null; ) {
            const query = {after, with_result: withResult};
            const page: {steps: Step[]; nextAfter: number | null} = await this.transport.call('GET', `${pathOf('tasks', taskId)}/steps`, {query});
            steps.push(...page.steps);
            after = page.nextAfter ?? null;
        }
        return steps;
    }

    /** Returns the newest log lines of a task. */
    logs(taskId: string): Promise<Logs> {
        return this.transport.call('GET', `${pathOf('tasks', taskId)}/logs`);
    }

    /** Iterates over all matching tasks, the newest first. */
    async *list(selection: TaskSelection = {}): AsyncGenerator<Task, void, undefined> {
        for (let after: string | undefined, more = true; more; more = after !== undefined) {
            const body = {...checked(selection), after};
            const page = await this.transport.call<{tasks: Task[]; nextAfter: string | null}>('POST', '/tasks/scroll', {body});
            yield* page.tasks;
            after = page.nextAfter ?? undefined;
        }
    }

    /** Returns the number of matching tasks. */
    async count(selection: TaskSelection = {}): Promise<number> {
        return (await this.transport.call<{count: number}>('POST', '/tasks/count', {body: checked(selection)})).count;
    }

    /**
     * Changes all matching tasks, and returns their number. `update` replaces the given fields of
     * tasks that wait. With `withRun`, `delete` also deletes the other tasks of their runs, which
     * must have ended.
     */
    async change(
        action: 'cancel' | 'redrive' | 'update' | 'delete',
        selection: TaskSelection,
        {withRun, ...update}: Pick<NewTask, 'priority' | 'runAt' | 'deadline' | 'timeout' | 'maxAttempts' | 'payload' | 'metadata'> & {withRun?: boolean} = {},
    ): Promise<number> {
        let changed = 0;
        for (let after: string | undefined, more = true; more; more = after !== undefined) {
            const body = {select: {...checked(selection), after}, action, withRun, ...taskBody(update)};
            const options = {body, repeatable: false};
            const page = await this.transport.call<{changed: number; nextAfter: string | null}>('POST', '/tasks/change', options);
            changed += page.changed;
            after = page.nextAfter ?? undefined;
        }
        return changed;
    }

    /** Cancels a task and the children that it has called. Their workers are asked to stop. */
    async cancel(taskId: string): Promise<void> {
        await this.transport.exchange('POST', `${pathOf('tasks', taskId)}/cancel`);
    }

    /** Gives a task to another agent without losing an attempt. The queue learns from it. */
    async reassign(taskId: string, agentId: string): Promise<void> {
        await this.transport.call('POST', `${pathOf('tasks', taskId)}/reassign`, {body: {agentId}});
    }

    /**
     * Answers one of the `questions` of a task, which then continues.
     *
     * Pass the `name` of the question that you have read. Without it, the answer is for the first
     * open one. `attempt` is what the task had when you read the question: if it has asked anew
     * since then, the error has the code `question_replaced`. The step records `by` as `claimedBy`.
     */
    async answer(taskId: string, response: unknown, {name, attempt, by}: {name?: string; attempt?: number; by?: string} = {}): Promise<void> {
        const content = stringify({response, name, attempt, by});
        await this.transport.exchange('POST', `${pathOf('tasks', taskId)}/input`, {content, repeatable: false});
    }

    /**
     * Sends any JSON up to 1 MiB to a task, which keeps it until `task.receive` asks for it. It
     * ignores a second message with the same key. Rejects with `Conflict` if the task has ended.
     */
    async send(taskId: string, message: unknown, {topic, by, idempotencyKey = newKey()}: {topic?: string; by?: string; idempotencyKey?: string} = {}): Promise<void> {
        const content = stringify({message: message ?? null, topic, by, idempotency_key: idempotencyKey});
        await this.transport.exchange('POST', `${pathOf('tasks', taskId)}/messages`, {content});
    }

    /**
     * Runs a task again from a step, on a worker of any version. The task may wait or have ended.
     *
     * It forgets that step and all later ones, and their children are cancelled. Without a step, a
     * parked task tries again with all of its steps. With `keepLater`, only that step runs again.
     */
    rerun(taskId: string, step?: string, {keepLater}: {keepLater?: boolean} = {}): Promise<Task> {
        return this.transport.call('POST', `${pathOf('tasks', taskId)}/rerun`, {body: {step, keepLater}, repeatable: false});
    }

    /**
     * Gives failed tasks of a queue new attempts, by default all of them, and returns their number.
     */
    async redrive(queue: string, ...ids: [taskIds?: readonly string[]]): Promise<number> {
        const [taskIds] = ids;
        if (ids.length > 0 && !taskIds) throw new TypeError(`taskIds is ${taskIds}: give ids, or leave it out for all failed tasks`);
        const path = `${pathOf('queues', queue)}/dead_letters/redrive`;
        return (await this.transport.call<{redriven: number}>('POST', path, {body: {taskIds}, repeatable: false})).redriven;
    }

    /** Explains for each attempt why the task went to its worker. */
    async route(taskId: string): Promise<Decision[]> {
        return (await this.transport.call<{decisions: Decision[]}>('GET', `${pathOf('tasks', taskId)}/route`)).decisions;
    }
}

/** Returns the outcome of a task that has ended. */
function outcomeOf<T>({taskId, status, result = null, error}: Outcome): PromiseSettledResult<T> | undefined {
    switch (status) {
        case 'completed':
            return {status: 'fulfilled', value: result as T};
        case 'failed':
            return {status: 'rejected', reason: new TaskFailed(taskId, error)};
        case 'cancelled':
            return {status: 'rejected', reason: new TaskCancelled(taskId)};
        default:
            return undefined;
    }
}
