import type {ChunkOptions} from './chunks.js';
import {currentScope, type StepContext} from './context.js';
import type {Duration} from './duration.js';
import type {Dedup, MemoryOptions} from './memories.js';
import type {Parent} from './schema.js';
import type {TaskOptions} from './tasks.js';
import type {AnyTasks, PayloadAnd, PayloadOf, ResultOf, Stored, TaskId, TypeName} from './types.js';

/**
 * The task that a worker's function works on: the second parameter of the function.
 *
 * A function may run several times for one task: after a crash, after an error, and after each
 * wait. It then starts from its beginning, perhaps on another machine, and its stored steps return
 * at once. So put everything that costs money, or differs from run to run, into a `step`.
 *
 * `sleep`, `call`, `delegate`, `gather`, `settled`, `ask`, `receive` and `first` wait without
 * holding the worker or using an attempt: they throw `Suspended`, and the function ends. First,
 * concurrent steps finish, and concurrent waits are collected. A wait that has begun holds, even if
 * it loses a `Promise.race`, so use `first` for that.
 */
export interface RunningTask<T = AnyTasks> {
    readonly id: string;
    readonly queue: string;
    /** The type with which the task was submitted, or the function that its text has chosen. */
    readonly type: string;
    /** What the task is about, if it was submitted with a `text`. */
    readonly text: string;
    /** How often the task was handed out so far, with this time, and with those after waits. */
    readonly attempt: number;
    /** A fencing token: later holders of the task have greater ones (they sort as text). */
    readonly leaseId: string;
    /** The task that has submitted this one, if any. */
    readonly parentId: string | undefined;
    /** The id of the first task of the run. */
    readonly runId: string;
    /** The tenant of the task, or ''. Unlike the payload, a tenant's token cannot forge it. */
    readonly fairnessKey: string;
    readonly metadata: Readonly<Record<string, unknown>>;
    /** The tasks on which this one depends, with their results. */
    readonly parents: readonly Parent[];
    /**
     * Aborts when nobody wants the result any more: the task was cancelled, has passed its timeout,
     * has failed or waits, or the worker must stop. Pass it to `fetch`, to child processes, and to
     * others that can stop. The worker abandons a function that goes on for 3 more seconds.
     */
    readonly signal: AbortSignal;
    /** The name of the step in whose function the caller runs, or undefined outside of steps. */
    readonly currentStep: string | undefined;
    /** The caller's steps are stored: it runs outside of steps, or in one with `hasSteps`. */
    readonly canHaveSteps: boolean;
    /**
     * Runs a function, and stores its outcome. Later runs get the outcome without running the
     * function. A result is any JSON up to 16 MiB. If the function throws, it is tried again as the
     * options say. After the last try, this run and all later ones reject with `StepFailed`.
     *
     * Each step of a task needs a name of its own. Steps may run concurrently. Without `hasSteps`,
     * a step cannot wait, and a step inside of it only runs its function. It fails the task instead
     * of starting if nothing awaits an earlier wait: to run both, put them into one `Promise.all`.
     */
    step<Parsed>(name: string, run: (context: StepContext) => unknown, options: StepOptions & {parse: (result: unknown) => Parsed}): Promise<Awaited<Parsed>>;
    step<Result>(name: string, run: (context: StepContext) => Result, options?: StepOptions): Promise<Stored<Awaited<Result>>>;
    /**
     * Submits a child once, as a step with this name. `gather` waits for its result. By default, it
     * has the fairness key, the priority, the deadline and the trace of this task.
     */
    spawn<Type extends TypeName<T>>(name: string, type: Type, ...rest: PayloadAnd<PayloadOf<T, Type>, ChildOptions>): Promise<Child<ResultOf<T, Type>>>;
    /**
     * Waits until all children have ended, and returns their results. Rejects with `ChildFailed` if
     * one of them has none.
     */
    gather<const Children extends readonly Child[]>(children: Children): Promise<{-readonly [I in keyof Children]: ResultIn<Children[I]>}>;
    /** Waits for all children, and returns their outcomes like `Promise.allSettled`. */
    settled<const Children extends readonly Child[]>(children: Children): Promise<{-readonly [I in keyof Children]: PromiseSettledResult<ResultIn<Children[I]>>}>;
    /** Submits a child, and waits for its result: `spawn` and `gather` in one call. */
    call<Type extends TypeName<T>>(name: string, type: Type, ...rest: PayloadAnd<PayloadOf<T, Type>, ChildOptions>): Promise<ResultOf<T, Type>>;
    /**
     * Gives a job to the function that fits its words best, and waits for the result like `call`.
     * The job never goes to a function that has delegated this work before. If nobody fits, it
     * rejects at once with a `ChildFailed` whose `error` has the code `no_eligible_agent`.
     */
    delegate<Result = unknown>(name: string, job: string, options?: DelegateOptions): Promise<Result>;
    /** Waits for a time, which begins when the task first reaches this step. */
    sleep(name: string, duration: Duration): Promise<void>;
    /**
     * Asks the people who follow the task, and waits for `client.tasks.answer`.
     *
     * The question is any JSON up to 1 MiB. Without a `name`, it identifies itself: if the next run
     * asks something else, people are asked again, and after five such changes the task fails.
     */
    ask<const Choice extends string>(question: unknown, options: AskOptions & {choices: readonly Choice[]; details?: undefined}): Promise<Choice>;
    ask<Answer = unknown>(question: unknown, options?: AskOptions): Promise<Answer>;
    /** Returns the next message that `client.tasks.send` has given the task, or waits for one. */
    receive<Message = unknown>(name: string, options?: ReceiveOptions): Promise<Message>;
    /**
     * Waits for the first of several things, and returns its key and its value.
     *
     *     const {key} = await task.first('review', {answer: {ask: 'Ship?'}, late: {sleep: '1h'}});
     *
     * Later runs get the same one. The other questions close, and the other topics keep their
     * messages. The other children go on.
     */
    first<const Waits extends Record<string, WaitFor>>(name: string, waits: Waits): Promise<{[Key in keyof Waits]: {key: Key; value: Waits[Key] extends Child<infer Result> ? Result : unknown}}[keyof Waits]>;
    /**
     * Reports whether the task has a step, a wait or a child of this name, ended or not. New code
     * tells by it where old code has been.
     */
    hasStep(name: string): boolean;
    /**
     * Throws `Suspended`, because this code cannot continue the stored steps. The task then waits
     * for a worker of another version, or for a rerun.
     */
    park(reason: string): never;
    /**
     * Sends a chunk to the readers of `client.tasks.stream`: any JSON up to 64 KiB. It resolves at
     * once, unless much output is not sent yet.
     */
    stream(chunk: unknown, options?: ChunkOptions): Promise<void>;
    /**
     * Takes back all that a step has streamed, by default the caller's own. Readers drop it, and
     * later readers never get it. The step may have ended, also in an earlier run.
     */
    retract(step?: string): Promise<void>;
    /** Adds a line to the task's log. Only its first 4 KiB are kept. */
    log(text: string, level?: LogLevel): void;
    /** Stores how far the task is: any JSON up to 16 KiB. Others see it in `client.tasks.get`. */
    progress(value: unknown): void;
    /**
     * Submits a task together with the result of this one: both are stored, or neither.
     *
     * `dependsOn` of a later one can name the `ref` of an earlier one.
     */
    submit<Type extends TypeName<T>>(queue: string, payload: PayloadOf<T, Type>, options?: TaskOptions<Type> & {ref?: string}): void;
    submit(queue: string, ...payload: PayloadAnd<PayloadOf<T, keyof T>, never>): void;
    /**
     * Stores a memory together with the result of this task: both, or neither. All memories of a
     * task go to the same collection, with the same `dedup`.
     */
    remember(text: string, options: MemoryOptions & {collection: string; dedup?: Dedup}): void;
}

export const logLevels = ['debug', 'info', 'warning', 'error'] as const;
export type LogLevel = (typeof logLevels)[number];

/**
 * Says how a step is tried. By default, it is retried as its queue retries tasks: four times, after
 * 1, 2, 4 and 8 seconds. It is not retried after a `Fail`, or after an error with an HTTP status
 * such as 400, which would come again. The Retry-After header of an error counts like a `Retry`.
 */
export interface StepOptions extends ReplayOptions {
    /** How often the step is tried again. 0 lets the function see the first error. */
    retries?: number;
    /** The pause before the first retry. The later ones grow. */
    backoff?: Duration;
    maxBackoff?: Duration;
    /** A try that takes longer fails with the code `timeout`, and its signal aborts. */
    timeout?: Duration;
    /** Says which errors are worth a retry, instead of their HTTP status. */
    retryIf?: (error: unknown) => boolean;
    /**
     * The step also runs after its task was cancelled or has passed its deadline. The function then
     * runs a last time, in which other new steps and all open waits reject with `TaskCancelled`.
     */
    undo?: boolean;
    /**
     * The function may have steps, waits and children of its own, as a tool of an agent may. Their
     * names need to be unique only within this step. After a wait, a crash or a retry, the function
     * starts over and finds them. Once it has returned, later runs skip all of it.
     */
    hasSteps?: boolean;
    /**
     * What the step works on. If the same version of the code gives a finished step another input,
     * the task is parked. The console shows it, if it has at most 8 KiB as JSON.
     */
    input?: unknown;
    /**
     * Checks and converts the stored result, for example with a schema of Zod. If it throws for the
     * result of an earlier run, the task is parked.
     */
    parse?: (result: unknown) => unknown;
}

/** Answers the doubts that would park a task. The input of a child is its payload. */
export interface ReplayOptions {
    /** The fields of the input that may differ from run to run, such as a time. */
    ignore?: readonly string[];
    /** The step's earlier name. A task that has a step with that name goes on with it. */
    renamedFrom?: string;
    /** This is no renamed step, although another one has the same function and input. */
    isNew?: boolean;
}

export interface AskOptions {
    /** Identifies the question. If a later run asks something else under it, the task is parked. */
    name?: string;
    /** The only answers that the server accepts. */
    choices?: readonly string[];
    /**
     * The fields that an answer may add to each choice. With `{deny: {message: 'string'}}`, the
     * server also accepts `{type: 'deny', message: '…'}`.
     */
    details?: Readonly<Record<string, Readonly<Record<string, 'string' | 'object'>>>>;
    /** A tenant's token sees the question only if this is `customer`. By default, the queue decides. */
    audience?: 'staff' | 'customer';
    /** After this time, the question rejects with a `StepFailed` whose code is `timeout`. */
    timeout?: Duration;
}

export interface ReceiveOptions {
    /** The messages of a topic are received in order. The default is `default`. */
    topic?: string;
    /** After this time, the wait rejects with a `StepFailed` whose code is `timeout`. */
    timeout?: Duration;
}

/** What `first` can wait for: an answer, the next message of a topic, a time, or a child. */
export type WaitFor = ({ask: unknown} & Pick<AskOptions, 'choices' | 'details' | 'audience'>) | {receive: string} | {sleep: Duration} | Child;

/** A task that `spawn` has submitted. */
export interface Child<Result = unknown> {
    readonly id: TaskId<Result>;
    /** The name of its step. */
    readonly name: string;
}

type ResultIn<C> = C extends Child<infer Result> ? Result : never;

export interface ChildOptions extends Omit<TaskOptions, 'type' | 'idempotencyKey' | 'dependsOn' | 'onDependencyFailure'>, ReplayOptions {
    /** The default is the queue of the parent. */
    queue?: string;
}

export interface DelegateOptions extends Omit<ChildOptions, 'text' | 'vector'> {
    /** The input of the function that gets the job. The default is the job's text. */
    payload?: unknown;
}

/**
 * Returns the task of the worker's function in which the caller runs, or undefined outside of one.
 * In a browser, it knows that only until the function's first `await`.
 */
export function currentTask(): RunningTask | undefined {
    const task = currentScope()?.task;
    return task?.active ? (task as unknown as RunningTask) : undefined;
}
