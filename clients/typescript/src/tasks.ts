import {type Duration, sleep, toMilliseconds, toSeconds} from './duration.js';
import {invalid, refusal, TaskCancelled, TaskFailed, Unavailable, type VectordError} from './errors.js';
import {readOutput, type StreamEvent, type StreamOptions} from './events.js';
import {stringify} from './json.js';
import {batchMax} from './limits.js';
import {batches, jsonLimit, Progress, type StopOptions} from './progress.js';
import type {Decision, Logs, Step, Task, TaskError, TaskStatus, WireTask} from './schema.js';
import {backoff, encodeBody, newKey, pathOf, type Transport} from './transport.js';
import type {AnyTasks, IdOf, PayloadAnd, PayloadOf, ResultOf, TaskId, TypeName} from './types.js';
import {blockingWait, endOfWait, insideFunction, notEnded, waitMsUntil, type WaitOptions} from './waiting.js';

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
    httpStatus?: number;
    effect?: string;
}

/** Refuses a selection that would select all tasks because a variable was not set. */
function checked(selection: TaskSelection): TaskSelection {
    for (const [name, value] of Object.entries(selection)) {
        if (value === undefined || value === null || value === '') throw invalid(`${name} is ${JSON.stringify(value)}: say what to select, or leave it out`);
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
        const {progress, submit} = this.submission(queue, {...options, payload});
        return progress.run(submit);
    }

    /** Returns a function that submits a task unless it is stored, and returns its id. */
    private submission(queue: string, task: NewTask): {progress: Progress<string>; submit: () => Promise<string>} {
        const path = `${pathOf('queues', queue)}/tasks`;
        const keyed = {...task, idempotencyKey: task.idempotencyKey || newKey()}; // the key makes it safe to repeat the request
        const content = encodeBody(taskBody(keyed));
        const progress = new Progress<string>([keyed], keyed.idempotencyKey);

        const submit = async () => {
            if (progress.stored.size === 0) {
                const {taskId} = await this.transport.call<Submitted>('POST', path, {content, ...progress.sending([0])});
                progress.store([0], [taskId]);
            }
            return progress.stored.get(0) as string;
        };
        return {progress, submit};
    }

    /**
     * Submits a task, and waits for its result: `submit` and `result` in one call. An error has the
     * id of the task in `stored`, and its `resume()` waits again.
     */
    run<Type extends TypeName<T>>(queue: string, payload: PayloadOf<T, Type>, options?: TaskOptions<Type>, wait?: WaitOptions): Promise<ResultOf<T, Type>>;
    run(queue: string, ...payload: PayloadAnd<PayloadOf<T, keyof T>, never>): Promise<ResultOf<T, keyof T>>;
    async run(queue: string, payload?: unknown, options?: TaskOptions, wait?: WaitOptions): Promise<unknown> {
        if (insideFunction()) throw blockingWait();
        const {progress, submit} = this.submission(queue, {...options, payload});
        const {signal, ...limit} = wait ?? {};
        const waitForResult = async (signal: AbortSignal | undefined) => this.result(await submit(), {...limit, ...(signal && {signal})});
        return progress.run(waitForResult, {signal});
    }

    /**
     * Submits many tasks and returns their ids, in the same order.
     *
     * Tasks can depend on each other: give a `ref` to some, and name it in `dependsOn` of others.
     * Then there may be at most 1,000 tasks, and the server accepts all of them or none. With an
     * `idempotencyKey`, a second call with the same tasks submits only the missing ones.
     *
     * An error has the ids of the accepted tasks in `stored`, and its `resume()` submits the others.
     */
    async submitMany(queue: string, tasks: Iterable<NewTaskOf<T>>, {idempotencyKey, signal}: {idempotencyKey?: string} & StopOptions = {}): Promise<string[]> {
        const path = `${pathOf('queues', queue)}/tasks`;
        const key = idempotencyKey || newKey();
        const items: NewTask[] = [];
        const bodies: string[] = [];
        for (const task of tasks as Iterable<NewTask>) {
            const keyed = {...task, idempotencyKey: task.idempotencyKey || `${key}/${items.length}`};
            items.push(keyed);
            bodies.push(encodeBody(taskBody(keyed)));
        }
        const related = items.some(({ref, queue}) => (ref ?? queue) !== undefined);

        const progress = new Progress<string>(items, key);
        const submitMissing = async (signal: AbortSignal | undefined) => {
            const requests = related ? batches(progress.missing(), items.length) : batches(progress.missing(), batchMax, jsonLimit(bodies));
            for (const batch of requests) await this.submitBatch(path, bodies, batch, progress, signal);
            return progress.results();
        };
        return progress.run(submitMissing, {signal});
    }

    /** Submits the tasks at some positions, and repeats those that the server refuses for now. */
    private async submitBatch(path: string, bodies: string[], batch: number[], progress: Progress<string>, signal?: AbortSignal): Promise<void> {
        const end = performance.now() + this.transport.retryForMs;
        for (let attempt = 1; ; attempt++) {
            const missing = progress.missing(batch);
            const content = `{"tasks":[${missing.map((i) => bodies[i]).join()}]}`;
            const {tasks} = await progress.sendBatch(missing, (options) => this.transport.call<{tasks: Submitted[]}>('POST', path, {content, ...options}));
            const error = noteAnswers(progress, missing, tasks);

            const wanted = Math.max(0, ...tasks.map(({retryAfterMs = 0}) => retryAfterMs));
            if (error === undefined) {
                if (wanted > 0 && progress.stored.size < bodies.length) await sleep(Math.min(wanted, slowDownMaxMs), signal);
                return;
            }

            const pause = Math.max(wanted, backoff(attempt));
            if (!(error instanceof Unavailable) || performance.now() + pause > end) throw error;
            await sleep(pause, signal);
        }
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
            const {tasks} = await this.transport.call<{tasks: Outcome[]}>('POST', '/tasks/results', {reads: true, body, waitMs, signal});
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
            const page = await this.transport.call<{tasks: Task[]; nextAfter: string | null}>('POST', '/tasks/scroll', {reads: true, body});
            yield* page.tasks;
            after = page.nextAfter ?? undefined;
        }
    }

    /** Returns the number of matching tasks. */
    async count(selection: TaskSelection = {}): Promise<number> {
        return (await this.transport.call<{count: number}>('POST', '/tasks/count', {reads: true, body: checked(selection)})).count;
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
        const select = {...checked(selection)};
        const fields = {action, withRun, ...taskBody(update)};
        // A task may have failed again, or begun another wait, and the server cannot tell a repetition.
        const repeatable = action !== 'redrive' && !update.runAt;
        const progress = new Progress<number>([select], undefined, repeatable); // the selections of the requests so far
        return progress.run(async () => {
            for (let pages = progress.missing(); pages.length > 0; pages = progress.missing()) {
                const options = {body: {select: progress.items.at(-1), ...fields}, repeatable: false, ...progress.sending(pages)};
                const page = await this.transport.call<{changed: number; nextAfter: string | null}>('POST', '/tasks/change', options);
                progress.store(pages, [page.changed]);
                if (page.nextAfter) progress.items.push({...select, after: page.nextAfter});
            }
            return progress.results().reduce((sum, changed) => sum + changed);
        });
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
        const path = `${pathOf('tasks', taskId)}/messages`;
        const progress = new Progress([message], idempotencyKey);
        await progress.run(async () => void (await this.transport.exchange('POST', path, {content, ...progress.sending([0])})));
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
        if (ids.length > 0 && !taskIds) throw invalid(`taskIds is ${taskIds}: give ids, or leave it out for all failed tasks`);
        const path = `${pathOf('queues', queue)}/dead_letters/redrive`;
        return (await this.transport.call<{redriven: number}>('POST', path, {body: {taskIds}, repeatable: false})).redriven;
    }

    /** Explains for each attempt why the task went to its worker. */
    async route(taskId: string): Promise<Decision[]> {
        return (await this.transport.call<{decisions: Decision[]}>('GET', `${pathOf('tasks', taskId)}/route`)).decisions;
    }
}

/** Notes what has become of each task. Returns the first final refusal, or else the first one. */
function noteAnswers(progress: Progress<string>, positions: number[], answers: Submitted[]): VectordError | undefined {
    const refusals: VectordError[] = [];
    for (const [at, {taskId, error, code, retryAfterMs, httpStatus, effect}] of answers.entries()) {
        const i = positions[at] as number;
        if (error === undefined) {
            progress.store([i], [taskId]);
            continue;
        }

        refusals.push(refusal(`tasks[${i}]: ${error}`, {status: httpStatus, code, retryAfterMs}));
        if (effect !== 'none') progress.doubt([i]);
    }
    return refusals.find((one) => !(one instanceof Unavailable)) ?? refusals[0];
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
