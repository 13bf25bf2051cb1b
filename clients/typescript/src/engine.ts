import {allowManyListeners, Attempt, type Host, type TaskFunction} from './attempt.js';
import {StepCache} from './cache.js';
import {sleep, soon} from './duration.js';
import {NotFound, TaskCancelled, Unavailable, VectordError} from './errors.js';
import type {Guard} from './guard.js';
import {type CallResult, deliver, Heartbeats, isLost, wouldRepeat} from './heartbeats.js';
import {stringify} from './json.js';
import type {Leased} from './leased.js';
import {batchMax} from './limits.js';
import {failed, type Outcome, released} from './outcomes.js';
import {messageOf} from './thrown.js';
import {backoff, pathOf, type Transport, waitMaxMs} from './transport.js';

/** How often the worker looks after the tasks that take longer than this. */
const tickMs = 500;

/**
 * How much work a worker takes ahead, if its functions are that fast. Slower ones get one task
 * after the other.
 */
const aheadMs = 100;

const measuredMin = 16; // after so many tasks, their run time is known well enough
const aheadMax = 4000; // tasks
const batchCharactersMax = 8 << 20;
const batchesAtOnce = 2;
const callsAtOnce = 16; // about single tasks
const abandonedSpare = 32; // a worker ends with so many more abandoned functions than places
const patienceMs = 10_000; // how long a worker says nothing about a server that does not answer
const lastWordsMs = 5_000; // how long a worker that shuts down tries to reach the server

/**
 * Promises to poll again at once after an empty answer. The server then leases no task to a poll
 * that has waited, because its host may have vanished meanwhile.
 */
const confirming = {'Vectord-Confirm': 'true'};

/** Gets messages about what a worker does. `console` is one, and so are most loggers. */
export interface Logger {
    info(message: string): void;
    warn(message: string, error?: unknown): void;
}

/** @internal */
export interface EngineOptions {
    name: string;
    queues: readonly string[];
    texts: readonly string[];
    tags: readonly string[];
    version: string | undefined;
    concurrency: number;
    graceMs: number;
    functions: ReadonlyMap<string, TaskFunction>;
    log: Logger;
    guard: Guard;
    /** Aborts when the worker must take no more tasks. The engine may abort it, too. */
    stopping: AbortController;
}

/**
 * Talks to the server for a worker: takes tasks, keeps their leases, and reports their outcomes.
 * @internal
 */
export class Engine {
    /**
     * The tasks for which this worker is responsible, by lease, until the server knows their
     * outcomes.
     */
    private readonly held = new Map<string, Attempt>();
    private waiting: Attempt[] = []; // their functions have not started
    private running = 0;
    private capacity: number;
    private registered = 0; // the capacity that the server knows
    private runMs = 0; // of the last functions
    private runs = 0;

    private readonly ended = {complete: [] as Attempt[], release: [] as Attempt[]}; // what the server does not know yet
    private readonly sending = {complete: 0, release: 0}; // requests with many of these
    private readonly others: Attempt[] = []; // whose outcomes are sent alone
    private calls = 0; // about single tasks, which are being sent

    private looking = false; // for cancelled tasks
    private settled = () => {}; // tells those who wait that there is one task less
    private readonly end = new AbortController(); // nothing is sent any more
    private readonly agent: string;
    private readonly host: Host;
    private abandoned = 0; // functions that still run
    private fault: Error | undefined; // why the worker ends by itself

    constructor(
        private readonly transport: Transport,
        private readonly options: EngineOptions,
    ) {
        this.capacity = options.concurrency;
        this.agent = pathOf('agents', options.name);
        allowManyListeners(this.end.signal);
        allowManyListeners(options.stopping.signal);
        this.host = {
            transport,
            heartbeats: new Heartbeats(transport, this.end.signal),
            cache: new StepCache(),
            functions: options.functions,
            stopping: options.stopping.signal,
            version: options.version,
            warn: options.log.warn,
            abandoned: (ended) => this.countAbandoned(ended),
        };
    }

    /** Does tasks until the worker must stop. After `force`, it does not wait for functions. */
    async run(force: AbortSignal, registered: () => void): Promise<void> {
        const {name, version, queues, functions, log, stopping: {signal: stop}} = this.options;
        stop.addEventListener('abort', () => this.settled(), {once: true});
        const timer = setInterval(() => void this.lookAfter(), tickMs);
        try {
            await this.takeBack(stop);
            registered();
            const work = `queues: ${queues.join(', ')}; functions: ${[...functions.keys()].join(', ')}`;
            log.info(`worker ${name} has started (${work}; server: ${this.transport.url}; version: ${version ?? 'unknown'})`);
            await this.takeTasks(stop).catch((error: Error) => (this.fault ??= error));
            await this.shutDown(force);
            if (this.fault) throw this.fault;
        } finally {
            clearInterval(timer);
            this.end.abort();
        }
    }

    /**
     * Registers the worker, and returns the tasks that the server gave it and that it does not
     * know.
     */
    private async register(signal: AbortSignal): Promise<Attempt[]> {
        const {queues, texts, tags, version, log} = this.options;
        this.registered = this.capacity;
        const functions = [...this.options.functions].map(([name, {description, examples, parameters}]) => ({name, description, examples, parameters}));
        const content = stringify({queues, texts, functions, capabilities: tags, version, capacity: this.capacity});
        for (let failures = 1; ; failures++) {
            try {
                const options = {content, retryForMs: patienceMs, impatient: true, signal};
                const {tasks} = await this.transport.exchange<{tasks: Leased[]}>('PUT', this.agent, options);
                return tasks.filter((task) => !this.held.has(task.lease_id)).map((task) => this.hold(task));
            } catch (error) {
                if (!(error instanceof Unavailable)) throw error;
                log.warn(`trying again: ${error.message}`);
                await sleep(backoff(failures), signal);
            }
        }
    }

    /** Returns the tasks of an earlier worker with this name that has crashed. */
    private async takeBack(stop: AbortSignal): Promise<void> {
        const left = await this.register(stop).catch((error: unknown) => {
            if (stop.aborted) return [];
            throw error;
        });
        // A task that makes its workers crash must not be tried forever. If there are more tasks
        // than functions, most of them had not started. Then all return, and this worker takes none
        // ahead until it has done a few. So the guilty one is among few if it makes this worker
        // crash again.
        const crashed = failed('worker_crashed', 'the worker crashed while it had the task');
        for (const attempt of left) this.finish(attempt, left.length > this.options.concurrency ? released : crashed);
    }

    private hold(task: Leased): Attempt {
        const attempt = new Attempt(task, this.host);
        this.held.set(task.lease_id, attempt);
        return attempt;
    }

    // Tasks come in.

    private async takeTasks(stop: AbortSignal): Promise<void> {
        const {name, concurrency, log} = this.options;
        for (let failures = 0; !stop.aborted; ) {
            this.adapt();
            const free = this.capacity - this.held.size;
            if (free < Math.max(1, (this.capacity - concurrency) / 4)) { // a few large requests cost less than many
                await this.change();
                continue;
            }
            try {
                if (this.registered !== this.capacity) await this.returnUnknown(stop);
                const content = stringify({agent_id: name, max_tasks: Math.min(free, batchMax), wait_ms: waitMaxMs});
                const options = {content, headers: confirming, repeatable: false, retryForMs: 0, impatient: true, waitMs: waitMaxMs, signal: stop};
                const {tasks} = await this.transport.exchange<{tasks: Leased[]}>('POST', '/tasks/lease', options);
                failures = 0;
                for (const task of tasks) this.waiting.push(this.hold(task));
                this.start();
            } catch (error) {
                if (stop.aborted) return;
                if (!(error instanceof VectordError) || (wouldRepeat(error) && !(error instanceof NotFound))) throw error;
                if (failures++ === 0) log.warn(`no tasks at the moment: ${error.message}`);
                this.registered = 0; // the answer may have had tasks, or the server may not know this worker any more
                await sleep(backoff(failures), stop).catch(() => undefined);
            }
        }
    }

    /** Registers again, and returns the tasks of an answer that was lost. */
    private async returnUnknown(signal: AbortSignal): Promise<void> {
        for (const attempt of await this.register(signal)) this.finish(attempt, released);
    }

    /** Resolves when there is one task less, or when the worker must stop. */
    private change(): Promise<void> {
        return new Promise((resolve) => {
            this.settled = resolve;
        });
    }

    /** Takes more tasks ahead if functions are fast. */
    private adapt(): void {
        if (this.runs < measuredMin) return;
        const {concurrency} = this.options;
        const wanted = Math.max(concurrency, Math.min(aheadMax, Math.floor((concurrency * aheadMs * this.runs) / Math.max(this.runMs, 0.001))));
        if (wanted >= this.capacity * 2 || wanted <= this.capacity / 2) this.capacity = wanted;
        this.runMs = this.runs = 0;
    }

    private start(): void {
        while (this.running < this.options.concurrency && this.waiting.length > 0) void this.work();
    }

    /** Does one task after the other while there are some. */
    private async work(): Promise<void> {
        this.running++;
        for (let attempt = this.waiting.shift(); attempt; attempt = this.waiting.shift()) {
            if (attempt.timeoutAt < Infinity) this.options.guard.watchTimeouts();
            const begin = performance.now();
            const outcome = await attempt.run();
            this.runMs += performance.now() - begin;
            this.runs++;
            this.finish(attempt, outcome);
        }
        this.running--;
    }

    /** Stops the worker if abandoned functions pile up, since they hold memory and sockets. */
    private countAbandoned(ended: Promise<void>): void {
        void ended.then(() => this.abandoned--);
        if (++this.abandoned < this.options.concurrency + abandonedSpare) return;
        this.fault ??= new Error(`the worker has stopped, because ${this.abandoned} abandoned functions still run`);
        this.options.stopping.abort();
    }

    // Outcomes go out.

    private finish(attempt: Attempt, outcome: Outcome): void {
        attempt.outcome = outcome;
        const {call} = outcome;
        if (call === 'complete' || call === 'release') {
            this.ended[call].push(attempt);
            if (this.sending[call] < batchesAtOnce) void this.sendBatches(call);
        } else {
            this.finishAlone(attempt);
        }
    }

    private finishAlone(attempt: Attempt): void {
        this.others.push(attempt);
        if (this.calls < callsAtOnce) void this.sendOthers();
    }

    /** Sends outcomes, many in one request. */
    private async sendBatches(call: 'complete' | 'release'): Promise<void> {
        const ended = this.ended[call];
        this.sending[call]++;
        await soon(); // functions that end now share the request
        while (ended.length > 0 && !this.end.signal.aborted) {
            let characters = 0;
            let count = 0;
            while (count < Math.min(batchMax, ended.length) && characters < batchCharactersMax) {
                characters += ended[count++]?.outcome?.fields.length ?? 0;
            }
            await this.sendBatch(call, ended.splice(0, count));
        }
        this.sending[call]--;
    }

    private async sendBatch(call: string, batch: readonly Attempt[]): Promise<void> {
        const tasks = batch.map(({id, leaseId, outcome}) => `{"task_id":"${id}","lease_id":"${leaseId}"${outcome?.fields}}`);
        let answers: CallResult[] = [];
        try {
            const options = {content: `{"tasks":[${tasks.join()}]}`, retryForMs: Infinity, signal: this.end.signal};
            answers = (await this.transport.exchange<{tasks: CallResult[]}>('POST', `/tasks/${call}`, options)).tasks;
        } catch {
            // One of them spoils the others, so each is sent alone.
        }
        for (const [i, attempt] of batch.entries()) {
            const answer = answers[i];
            if (answer && answer.error === undefined) this.settle(attempt);
            else this.finishAlone(attempt); // alone, the answer says exactly what is wrong
        }
    }

    private async sendOthers(): Promise<void> {
        this.calls++;
        for (let attempt = this.others.shift(); attempt && !this.end.signal.aborted; attempt = this.others.shift()) {
            await this.send(attempt);
        }
        this.calls--;
    }

    /**
     * Sends an outcome alone. All of these calls have their effect once, however often they are
     * sent.
     */
    private async send(attempt: Attempt): Promise<void> {
        const {id, leaseId, outcome = released} = attempt;
        const {log} = this.options;
        try {
            await deliver(this.transport, 'POST', `${pathOf('tasks', id)}/${outcome.call}`, `{"lease_id":"${leaseId}"${outcome.fields}}`, this.end.signal);
        } catch (error) {
            if (this.end.signal.aborted) return;
            if (error instanceof VectordError && isLost(error)) {
                if (!attempt.interrupted) log.info(`task ${id} belongs to another worker now, or has ended: ${error.message}`);
            } else {
                log.warn(`the server refused the end of task ${id}: ${messageOf(error)}`);
                // If the server refuses a failure or a plain release, the lease runs out instead.
                if (error instanceof VectordError && outcome.call !== 'fail' && outcome !== released) {
                    this.finish(attempt, failed(error.code ?? 'refused', error.message, {final: wouldRepeat(error)}));
                    return;
                }
            }
        }
        this.settle(attempt);
    }

    private settle(attempt: Attempt): void {
        this.held.delete(attempt.leaseId);
        this.settled();
    }

    // Tasks that take longer.

    private async lookAfter(): Promise<void> {
        this.options.guard.showLife();
        const now = performance.now();
        const slow = [...this.held.values()].filter((attempt) => now - attempt.since > tickMs);
        if (slow.length === 0) return;
        if (this.waiting.length > 0) {
            // Another worker may have time for what waits behind slow functions.
            this.capacity = this.options.concurrency;
            this.runMs = this.runs = 0;
            this.returnWaiting();
        }
        for (const attempt of slow) {
            attempt.checkTimeout();
            attempt.renewAt ??= attempt.since + attempt.leaseMs / 3;
            if (attempt.renewAt > now && attempt.outbox.progress === undefined) continue;
            attempt.renewAt = now + attempt.leaseMs / 3;
            attempt.outbox.send();
        }
        if (this.looking) return;
        this.looking = true;
        await this.stopCancelled().catch(() => undefined); // the next look repeats it
        this.looking = false;
    }

    /** Stops the functions whose tasks were cancelled. */
    private async stopCancelled(): Promise<void> {
        const options = {content: '{}', retryForMs: 0, impatient: true, signal: this.end.signal};
        const asked = [...this.held.values()].filter(({undoing}) => !undoing); // the news may be about an earlier lease
        const news = await this.transport.exchange<{cancel_requested: string[]}>('POST', `${this.agent}/heartbeat`, options);
        if (news.cancel_requested.length === 0) return;
        const cancelled = new Set(news.cancel_requested);
        for (const attempt of asked) {
            if (cancelled.has(attempt.id)) attempt.revoke(new TaskCancelled(attempt.id));
        }
    }

    // The end.

    private returnWaiting(): void {
        for (const attempt of this.waiting.splice(0)) this.finish(attempt, released);
    }

    private async shutDown(force: AbortSignal): Promise<void> {
        const {log, graceMs, name} = this.options;
        this.returnWaiting();
        await this.drain(graceMs, force);
        if (this.held.size > 0) {
            log.warn(`stopping ${this.held.size} functions, because the worker shuts down`);
            for (const attempt of this.held.values()) attempt.revoke(new Error('the worker shuts down'));
            await this.drain(lastWordsMs);
        }
        const timer = setTimeout(() => this.end.abort(new Error('the server does not answer')), lastWordsMs);
        try {
            this.held.clear(); // so that tasks whose functions do not stop are returned, too
            await this.returnUnknown(this.end.signal);
            await this.drain(lastWordsMs);
            await this.transport.exchange('DELETE', this.agent, {signal: this.end.signal});
            log.info(`${name} has stopped`);
        } catch (error) {
            log.warn(`${name} has stopped, but the server does not know it yet: ${messageOf(error)}`);
        }
        clearTimeout(timer);
    }

    /** Resolves when the server knows all outcomes, or after a time, or when the signal aborts. */
    private async drain(ms: number, signal?: AbortSignal): Promise<void> {
        let late = false;
        const timer = setTimeout(() => {
            late = true;
            this.settled();
        }, ms);
        signal?.addEventListener('abort', () => this.settled(), {once: true});
        while (this.held.size > 0 && !late && !signal?.aborted) await this.change();
        clearTimeout(timer);
    }
}
