import {runFunctionOfLevel} from './branches.js';
import {hasEnded, type KnownSteps, type StepCache, type StoredStep} from './cache.js';
import {chunkItem, type ChunkOptions, retraction} from './chunks.js';
import {currentScope, type StepContext, type StepScope, within} from './context.js';
import {type Duration, sleep} from './duration.js';
import {TaskCancelled, VectordError} from './errors.js';
import {deliver, type Heartbeats, Outbox, type Receipt, wouldRepeat} from './heartbeats.js';
import {fromServer, parse, stringify, toServer} from './json.js';
import type {Leased} from './leased.js';
import type {Level} from './level.js';
import {encode, logBytesMax, memoryResultBytesMax, progressBytesMax, resultBytesMax, shorten} from './limits.js';
import {type Dedup, memoryBody, type MemoryOptions} from './memories.js';
import {cancelled, errorBody, Fail, failed, NotForMe, type Outcome, outcome, outcomeOf, released, Retry, Suspended} from './outcomes.js';
import {standIn, tracePath} from './replaying.js';
import {type AskOptions, type Child, type ChildOptions, type DelegateOptions, type LogLevel, logLevels, type ReceiveOptions, type StepOptions, type WaitFor} from './running.js';
import type {Parent} from './schema.js';
import {Steps, type StepsOwner} from './steps.js';
import {taskBody, type TaskOptions} from './tasks.js';
import {causesOf, messageOf, orElse} from './thrown.js';
import {pathOf, type Transport} from './transport.js';

/** How long a function may go on after its signal has aborted. Then the worker abandons it. */
export const abandonAfterMs = 3000;

const signalSpreadMs = 200; // a signal to all processes of a service may reach a child first
const parentsAtOnce = 8; // requests for results that a lease has left out

/** A function of a worker, with what it needs to know about its tasks. */
export interface TaskFunction {
    readonly run: (input: unknown, task: unknown) => unknown;
    readonly parse: ((payload: unknown) => unknown) | undefined;
    readonly description: string | undefined;
    readonly examples: readonly string[];
    readonly parameters: Readonly<Record<string, string>> | undefined;
}

/** The parts of a worker that its attempts use. */
export interface Host {
    readonly transport: Transport;
    readonly heartbeats: Heartbeats;
    readonly cache: StepCache;
    readonly functions: ReadonlyMap<string, TaskFunction>;
    readonly version: string | undefined;
    /** Aborts when the worker begins to shut down. */
    readonly stopping: AbortSignal;
    warn(message: string, ...error: [unknown?]): void;
    /** Takes a function that the worker no longer waits for. The promise resolves at its end. */
    abandoned(ended: Promise<void>): void;
}

/**
 * One attempt at a task: it runs the function, and turns what comes of it into an outcome. The
 * function sees it as a `RunningTask`.
 *
 * An attempt ends in stages. First it is closed: no step starts any more. Running steps finish and
 * are stored. Then the signal aborts, unless the task has completed; an interruption aborts it at
 * once. A function that still runs after `abandonAfterMs` is abandoned, and stores nothing more.
 */
export class Attempt implements StepsOwner {
    /** When the server handed out the task, by `performance.now()`. */
    readonly since = performance.now();
    /** When the task's timeout passes, by `Date.now()`. */
    readonly timeoutAt: number;
    /** When to extend the lease; undefined: not computed yet. */
    renewAt: number | undefined;
    /** The outcome that is being sent to the server. */
    outcome: Outcome | undefined;
    /** The function or one of its steps runs. */
    active = false;
    /** Why no step starts any more. */
    closed: Error | undefined;
    /** The signal has aborted. */
    interrupted = false;

    private verdict: Outcome | undefined; // once it is set, the function's result does not count
    private over = false; // the function has ended or was abandoned, and can store nothing
    private hasNothingToUndo = false; // it was cancelled outside of its steps and waits
    private giveUp = () => {}; // makes `run` stop waiting for the function
    private hasRefused = false; // see `refuse`
    private abandonTimer: ReturnType<typeof setTimeout> | undefined;

    // Most functions need none of these, so they are made on demand.
    private controller: AbortController | undefined;
    private abortion: Promise<never> | undefined;
    private ownOutbox: Outbox | undefined;
    private ownSteps: Steps | undefined;
    private known: KnownSteps | undefined;
    private ownParents: Parent[] | undefined;
    private followUps: Record<string, unknown[]> | undefined;
    private memories: {collection: string; memories: unknown[]; dedup?: {action: Dedup}} | undefined;

    constructor(
        private readonly leased: Leased,
        private readonly host: Host,
    ) {
        this.timeoutAt = leased.timeout_seconds ? Date.now() + leased.timeout_seconds * 1000 : Infinity;
    }

    get taskId(): string {
        return this.leased.task_id;
    }

    get version(): string | undefined {
        return this.host.version;
    }

    /** Runs the function, and returns what to tell the server. It never rejects. */
    async run(): Promise<Outcome> {
        if (this.verdict) return this.verdict; // it was cancelled before its turn
        this.active = true;
        const ended = within({task: this}, () => this.execute());
        await new Promise<void>((resolve) => {
            this.giveUp = resolve;
            void ended.then(resolve);
        });
        clearTimeout(this.abandonTimer);
        if (this.active) {
            const message = `the function was abandoned, because it went on after this: ${messageOf(this.signal.reason)}`;
            this.warn(message);
            this.host.warn(`${this.title}: ${message}; pass task.signal to the calls that it waits for`);
            this.host.abandoned(ended);
        }
        this.over = true;
        if (this.ownOutbox) await this.ownOutbox.flush({withProgress: this.verdict!.call !== 'complete'});
        if (this.known && standIn()) await this.sendTrace();
        if (this.known && this.verdict!.call !== 'complete' && !this.active) this.host.cache.keep(this.id, this.known);
        return this.verdict === released && this.hasNothingToUndo && !this.ownSteps?.triedUndo ? cancelled : this.verdict!;
    }

    /** Tells the command `vectord replay` what the function has done with the stored steps. */
    private async sendTrace(): Promise<void> {
        const content = stringify({lease_id: this.leaseId, ...this.steps.trace});
        await this.host.transport.exchange('POST', tracePath, {content}).catch((error: unknown) => {
            this.host.warn(`vectord replay has not learned which steps ${this.title} has reached:`, error);
        });
    }

    private async execute(): Promise<void> {
        let result: unknown;
        try {
            result = await this.invoke();
            // The cancellation has come too late: all steps have their effects, and none was
            // refused.
            if (this.verdict === released && this.hasNothingToUndo && this.ownSteps && !this.hasRefused) this.verdict = undefined;
        } catch (error) {
            if (!this.verdict && wasSignalled(error) && (await this.workerStops())) this.verdict ??= released;
            this.verdict ??= this.failure(error);
        }
        this.closed ??= functionEnded;
        if (this.ownSteps) await this.ownSteps.idle();
        this.verdict ??= this.ownSteps?.wasStopped ? cancelled : this.completed(result);
        this.active = false;
        if (this.verdict.call !== 'complete') this.abort(this.closed); // stops what it left behind
    }

    private async invoke(): Promise<unknown> {
        const {functions} = this.host;
        const found = functions.get(this.leased.function ?? this.type) ?? (this.type === '' && functions.size === 1 ? [...functions.values()][0] : undefined);
        if (!found) {
            const known = [...functions.keys()].join(', ');
            throw new Retry(this.type ? `this worker has no function ${this.type}, only ${known}` : `the task needs a type: ${known}`, {code: 'unknown_type'});
        }
        // The guard learns whose code runs when a callback begins, so this one begins with `await`.
        if (this.leased.parents || this.timeoutAt < Infinity) await this.fetchParents();
        if (this.leased.steps) await this.fetchSteps();
        if (this.leased.attempts?.length) {
            const done = [...(this.known?.byName.values() ?? [])].filter(hasEnded).length;
            this.host.warn(`resuming ${this.title}: attempt ${this.leased.attempt}, ${done} ${done === 1 ? 'step' : 'steps'} already done`);
        }
        let input = this.leased.payload;
        if (found.parse) {
            try {
                input = await found.parse(input);
            } catch (cause) {
                if (this.leased.steps) this.park(`the payload does not fit: ${messageOf(cause)}`); // it has fitted other code
                throw new Fail(messageOf(cause), {code: 'invalid_payload', cause});
            }
        }
        return runFunctionOfLevel(() => found.run(input, this));
    }

    private async fetchSteps(): Promise<void> {
        const known = this.host.cache.take(this.leased);
        await known.update(this.leased, (path) => this.fetch(path));
        [this.known, this.ownSteps] = [known, new Steps(this, known)];
    }

    /** Fetches the results that were too large for the lease. */
    private async fetchParents(): Promise<void> {
        const omitted = this.leased.parents?.filter((parent) => parent.result_omitted) ?? [];
        while (omitted.length > 0) {
            await Promise.all(omitted.splice(0, parentsAtOnce).map(async (parent) => {
                parent.result = (await this.fetch<{result?: unknown}>(`${pathOf('tasks', parent.task_id)}/result?wait_ms=0`)).result;
                delete parent.result_omitted;
            }));
        }
    }

    private async workerStops(): Promise<boolean> {
        await sleep(signalSpreadMs, this.host.stopping).catch(() => undefined);
        return this.host.stopping.aborted;
    }

    private failure(error: unknown): Outcome {
        if (this.undoing && causesOf(error).some((one) => orElse(() => one instanceof TaskCancelled, false))) return cancelled;
        const isExpected = orElse(() => error instanceof Retry || error instanceof NotForMe, false);
        if (!isExpected) this.host.warn(`${this.title} failed:`, error);
        return outcomeOf(error);
    }

    private completed(result: unknown): Outcome {
        try {
            let fields = `,"result":${encode('the result', result, this.resultBytesMax)}`;
            if (this.followUps) fields += `,"tasks":${stringify(this.followUps)}`;
            if (this.memories) fields += `,"memories":${stringify(this.memories)}`;
            return {call: 'complete', fields};
        } catch (error) {
            return this.failure(new Fail(messageOf(error), {code: 'invalid_result'}));
        }
    }

    // Ends that the function has not chosen.

    /** Ends the attempt at once. An earlier verdict stays. */
    interrupt(verdict: Outcome, reason: Error): void {
        this.verdict ??= verdict;
        this.closed ??= reason;
        if (!this.over) this.abort(reason);
    }

    revoke(reason: Error): void {
        if (reason instanceof TaskCancelled && this.active && !this.interrupted) {
            this.hasNothingToUndo = this.ownSteps ? !this.ownSteps.underway : !this.leased.steps;
        }
        this.interrupt(released, reason);
    }

    suspend(wait: Outcome): void {
        if (this.isStillUndoing && this.verdict === cancelled) this.verdict = wait;
        this.interrupt(wait, this.closed ?? new Suspended('the function ends here, and runs again when its wait is over'));
    }

    /** Throws a final error, which holds even if the function catches it. */
    reject(code: string, message: string, step?: string): never {
        const error = new Fail(message, {code});
        if (!this.verdict) this.host.warn(`${this.title} failed:`, error);
        this.endAfterSteps(failed(code, message, {final: true, step, traceback: error.stack}), error);
        throw error;
    }

    /** Ends the function, because what is stored does not fit its code. */
    park(message: string, step?: string): never {
        const reason = new Suspended(message);
        if (!this.verdict) this.host.warn(`parking ${this.title} until a worker of another version starts: ${message}`);
        this.endAfterSteps(outcome('release', {park: true, error: {...errorBody('misfit', message), step}}), reason);
        throw reason;
    }

    checkTimeout(): void {
        if (Date.now() < this.timeoutAt || this.interrupted) return;
        const message = `the attempt took longer than its timeout of ${this.leased.timeout_seconds} s`;
        this.interrupt(failed('attempt_timeout', message), new DOMException(message, 'TimeoutError'));
    }

    refused(error: VectordError, step: string | undefined): void {
        this.host.warn(`the server refused data of ${this.title}: ${error.message}`);
        const verdict = failed(error.code ?? 'refused', error.message, {final: wouldRepeat(error), step});
        if (this.verdict?.call !== 'fail') this.verdict = verdict; // also after the function's end
        this.endAfterSteps(verdict, error);
    }

    stray(error: unknown): void {
        if (this.active && !this.verdict) {
            const reason = new Error(`nobody handled an error of the function: ${messageOf(error)}`, {cause: error});
            this.endAfterSteps(this.failure(error), reason);
        } else if (!causesOf(error).some((one) => one === this.closed || one === this.controller?.signal.reason)) {
            this.host.warn(`${this.title} has ended, and left an error that nobody handled:`, error);
        }
    }

    private endAfterSteps(verdict: Outcome, reason: Error): void {
        this.verdict ??= verdict;
        this.closed ??= reason;
        this.level?.suspend();
        void this.steps.idle().then(() => this.interrupt(verdict, reason));
    }

    private abort(reason: Error): void {
        if (this.interrupted) return;
        this.interrupted = true;
        if (this.active) this.abandonTimer = setTimeout(() => this.giveUp(), abandonAfterMs);
        // In the task's scope, so that a listener that throws harms no other task.
        within({task: this}, () => (this.controller ??= new AbortController()).abort(reason));
    }

    // For the engine and the steps.

    get title(): string {
        return `task ${this.id} (${this.type || this.queue})`;
    }

    /** How long the server gave the task to this worker. Both times are from the server's clock. */
    get leaseMs(): number {
        return Date.parse(this.leased.lease_expires_at) - Date.parse(this.leased.updated_at);
    }

    /** The task was cancelled or has passed its deadline, and this is its last run. */
    get undoing(): boolean {
        return this.leased.undoing === true;
    }

    /** One branch has ended the function of a last run, but others may have more to undo. */
    get isStillUndoing(): boolean {
        return this.undoing && this.closed === functionEnded && !this.interrupted && this.active;
    }

    get isDecided(): boolean {
        return this.verdict !== undefined && !this.isStillUndoing;
    }

    /** Adds a line to the task's log, also during a replay. */
    warn(message: string): void {
        this.outbox.log(stringify({log: shorten(message, logBytesMax), level: 'warning'}));
    }

    get limitedSteps(): readonly string[] {
        return this.leased.limited_steps ?? [];
    }

    private get resultBytesMax(): number {
        return this.leased.durable === false ? memoryResultBytesMax : resultBytesMax;
    }

    get outbox(): Outbox {
        return (this.ownOutbox ??= new Outbox(this, this.host.heartbeats));
    }

    private get steps(): Steps {
        return (this.ownSteps ??= new Steps(this));
    }

    /** The try from which the running code comes. It may be over. */
    private get scope(): StepScope | undefined {
        const scope = currentScope();
        return scope?.task === this ? scope.step : undefined;
    }

    get level(): Level | undefined {
        return this.scope?.level;
    }

    /** Throws inside a step, because a later run skips the step with everything in it. */
    refuseInStep(what: string, allowed?: Level): void {
        const {scope} = this;
        if (scope?.state === 'abandoned') throw scope.context.signal.reason;
        if (scope?.level && scope.state === 'ended') throw new Error(`${what} comes after the end of the step ${scope.name}`);
        if (scope?.state !== 'running' || (allowed && scope.level === allowed)) return;

        this.reject('nested_step', `${what} cannot be inside the step ${scope.name}: move it out`, scope.name);
    }

    /** Rejects with the reason why the attempt is closed. */
    async refuse(): Promise<never> {
        this.hasRefused = true;
        await sleep(1); // a loop that catches the error and tries again must not block the thread
        throw this.closed;
    }

    /** Rejects when the signal aborts. */
    aborted(): Promise<never> {
        return (this.abortion ??= new Promise((_, reject) => {
            this.signal.throwIfAborted();
            this.signal.addEventListener('abort', () => reject(this.signal.reason as Error));
        }));
    }

    store(name: string, json: string, isChild = false): Promise<Receipt> {
        return this.over ? this.refuse() : this.outbox.store(name, json, isChild);
    }

    /** Reads something that the function cannot do without. If that fails, so does the attempt. */
    private async fetch<T>(path: string): Promise<T> {
        try {
            return await deliver<T>(this.host.transport, 'GET', path, undefined, this.signal);
        } catch (error) {
            if (error instanceof VectordError) this.refused(error, undefined);
            throw error;
        }
    }

    encodeResult(what: string, result: unknown, step: string): string {
        try {
            return encode(what, result, this.resultBytesMax);
        } catch (error) {
            this.reject('invalid_result', messageOf(error), step);
        }
    }

    // For adapters.

    /** The steps that earlier runs have stored at the caller's level. */
    get storedSteps(): readonly StoredStep[] {
        return this.known?.within(this.level?.step) ?? [];
    }

    /** The stored steps of all levels that the replay has yet to reach. */
    get unreachedSteps(): StoredStep[] {
        return this.steps.unreached();
    }

    /** Returns the name under which a step of the caller is stored. */
    fullName(name: string): string {
        return this.level?.fullName(name) ?? name;
    }

    // For the function. `RunningTask` describes these.

    get id() {
        return this.leased.task_id;
    }
    get queue() {
        return this.leased.queue;
    }
    get type() {
        return this.leased.type || this.leased.function || '';
    }
    get text() {
        return this.leased.text ?? '';
    }
    get attempt() {
        return this.leased.attempt;
    }
    get leaseId() {
        return this.leased.lease_id;
    }
    get parentId() {
        return this.leased.parent_id;
    }
    get fairnessKey() {
        return this.leased.fairness_key ?? '';
    }
    get runId() {
        return this.leased.run_id ?? this.id;
    }
    get metadata() {
        return this.leased.metadata ?? {};
    }
    get parents() {
        return (this.ownParents ??= fromServer(this.leased.parents ?? []) as Parent[]);
    }
    get currentStep() {
        return this.scope?.state === 'running' ? this.scope.name : undefined;
    }
    get canHaveSteps() {
        return this.currentStep === undefined || this.level !== undefined;
    }
    get signal() {
        if (!this.controller) {
            this.controller = new AbortController();
            allowManyListeners(this.controller.signal);
        }
        return this.controller.signal;
    }

    step(name: string, run: (context: StepContext) => unknown, options?: StepOptions, ...extra: unknown[]): Promise<unknown> {
        refuseExtra('task.step(name, () => …, options)', extra);
        return this.canHaveSteps ? this.steps.step(name, run, options) : (async () => run(this.scope!.context))();
    }

    hasStep(name: string): boolean {
        return this.steps.has(name);
    }

    spawn(name: string, type: string, payload?: unknown, options?: ChildOptions, ...extra: unknown[]): Promise<Child> {
        refuseExtra('task.spawn(name, type, payload, options)', extra);
        return this.steps.spawn(name, {...options, type, payload});
    }

    gather(children: readonly Child[], ...extra: unknown[]): Promise<unknown[]> {
        refuseExtra('task.gather([…children])', extra);
        return this.steps.gather(children);
    }

    settled(children: readonly Child[], ...extra: unknown[]): Promise<PromiseSettledResult<unknown>[]> {
        refuseExtra('task.settled([…children])', extra);
        return this.steps.settled(children);
    }

    call(name: string, type: string, payload?: unknown, options?: ChildOptions, ...extra: unknown[]): Promise<unknown> {
        refuseExtra('task.call(name, type, payload, options)', extra);
        return this.steps.call(name, {...options, type, payload});
    }

    delegate(name: string, job: string, options?: DelegateOptions, ...extra: unknown[]): Promise<unknown> {
        refuseExtra('task.delegate(name, job, options)', extra);
        return this.steps.delegate(name, job, options);
    }

    sleep(name: string, duration: Duration, ...extra: unknown[]): Promise<void> {
        refuseExtra('task.sleep(name, duration)', extra);
        return this.steps.sleep(name, duration);
    }

    ask(question: unknown, options?: AskOptions, ...extra: unknown[]): Promise<unknown> {
        refuseExtra('task.ask(question, options)', extra);
        return this.steps.ask(question, options);
    }

    receive(name: string, options?: ReceiveOptions, ...extra: unknown[]): Promise<unknown> {
        refuseExtra('task.receive(name, options)', extra);
        return this.steps.receive(name, options);
    }

    first(name: string, waits: Readonly<Record<string, WaitFor>>, ...extra: unknown[]): Promise<unknown> {
        refuseExtra('task.first(name, {key: wait, …})', extra);
        return this.steps.first(name, waits);
    }

    async stream(chunk: unknown, options: ChunkOptions = {}, ...extra: unknown[]): Promise<void> {
        refuseExtra('task.stream(chunk, options)', extra);
        if (this.scope?.state === 'abandoned') throw this.scope.context.signal.reason;
        const step = this.currentStep;
        // A step that runs to its end in a closed attempt is stored, so its output must be whole.
        if (this.over || (this.closed && (step === undefined || this.interrupted))) return this.refuse();
        await this.outbox.stream(chunkItem(chunk, step, options));
    }

    async retract(step?: string, ...extra: unknown[]): Promise<void> {
        refuseExtra('task.retract(step)', extra);
        if (this.scope?.state === 'abandoned') throw this.scope.context.signal.reason;
        if (this.over) return this.refuse();

        const name = step === undefined ? this.currentStep : (this.level?.fullName(step) ?? step);
        await this.outbox.stream(retraction(name));
    }

    log(text: string, level: LogLevel = 'info', ...extra: unknown[]): void {
        refuseExtra('task.log(text, level)', extra);
        if (!logLevels.includes(level)) throw new TypeError(`${stringify(level)} is no log level, expected one of ${logLevels.join(', ')}`);
        const isRepeated = this.scope ? this.scope.state === 'abandoned' : this.ownSteps?.replaying;
        if (!this.over && !isRepeated) this.outbox.log(stringify({log: shorten(String(text), logBytesMax) || ' ', level, step: this.currentStep}));
    }

    progress(value: unknown, ...extra: unknown[]): void {
        refuseExtra('task.progress(value)', extra);
        const json = encode('the progress', value, progressBytesMax);
        if (!this.over) this.outbox.progress = json;
    }

    submit(queue: string, payload?: unknown, options: TaskOptions & {ref?: string} = {}, ...extra: unknown[]): void {
        refuseExtra('task.submit(queue, payload, options)', extra);
        this.refuseInStep('task.submit');
        this.followUps ??= {};
        (this.followUps[queue] ??= []).push(copyOf(toServer(taskBody({...options, payload}))));
    }

    remember(text: string, {collection, dedup, ...options}: MemoryOptions & {collection: string; dedup?: Dedup}, ...extra: unknown[]): void {
        refuseExtra('task.remember(text, options)', extra);
        this.refuseInStep('task.remember');
        const memory = copyOf(toServer(memoryBody({...options, text} as MemoryOptions)));
        this.memories ??= {collection, memories: [], ...(dedup && {dedup: {action: dedup}})};
        if (this.memories.collection !== collection || this.memories.dedup?.action !== dedup) {
            throw new TypeError(`this task already remembers something in ${JSON.stringify(this.memories.collection)}: use the same collection and dedup`);
        }
        this.memories.memories.push(memory);
    }
}

/** All attempts share this error, because making one takes longer than a fast task. */
const functionEnded = new Error('the function of the task has ended');

/** Copies what is stored with the result, because the function may change its values later. */
function copyOf(body: unknown): unknown {
    try {
        return parse(stringify(body));
    } catch (error) {
        throw new Fail(messageOf(error), {code: 'invalid_result'});
    }
}

/** Throws for arguments that nobody would read, because JavaScript has no compiler to do so. */
function refuseExtra(usage: string, extra: readonly unknown[]): void {
    if (extra.length > 0) throw new Fail(`too many arguments, expected ${usage}`, {code: 'invalid_arguments'});
}

/** Reports whether an error says that a child process died of a signal that also stops workers. */
function wasSignalled(error: unknown): boolean {
    return causesOf(error).some((one) => orElse(() => ['SIGTERM', 'SIGINT'].includes((one as {signal: string}).signal), false));
}

/** Node warns of more than 10 listeners, but many requests may share a signal. */
export function allowManyListeners(signal: AbortSignal): void {
    globalThis.process?.getBuiltinModule?.('node:events').setMaxListeners(0, signal);
}
