import {within} from './context.js';
import {sleep, soon} from './duration.js';
import {LeaseLost, TaskCancelled, Unavailable, VectordError} from './errors.js';
import {batchMax, byteLength} from './limits.js';
import {backoff, pathOf, type Transport} from './transport.js';

const requestsAtOnce = 2; // so that a large result does not hold up all other tasks
const requestBytes = 4 << 20; // a request takes no further items beyond this size
const serverErrorsMax = 5; // for one request; an error that stays is no outage
const slowDownBytes = 1 << 20; // beyond so much unsent output, `stream` waits and logs are dropped
const unsentBytesMax = 16 << 20; // for functions that do not await `stream`

/** The server's answer about one task. */
export interface CallResult {
    cancel_requested?: boolean;
    /** The ids of the children that the heartbeat has submitted. */
    tasks?: string[];
    /** When the steps that have not ended may be tried again, by their names. */
    retry_in_ms?: Record<string, number>;
    error?: string;
    code?: string;
}

/** The server's answer about one step. */
export interface Receipt {
    childId: string | undefined;
    /** 0 unless the step must wait for its next try. */
    retryInMs: number;
}

/** The attempt to which an outbox belongs. */
export interface Sender {
    readonly id: string;
    readonly leaseId: string;
    /** The task was cancelled, or its lease is lost. */
    revoke(reason: Error): void;
    /** The server has refused something for good. */
    refused(error: VectordError, step: string | undefined): void;
}

interface Item {
    json: string;
    bytes: number;
    /** Absent for output. */
    step?: {name: string; isChild: boolean; resolve: (receipt: Receipt) => void; reject: (error: Error) => void};
}

/** One heartbeat: the first items of an outbox. */
interface Beat {
    outbox: Outbox;
    count: number;
    progress: string | undefined;
    bytes: number;
    /** Of the body, from the lease on. */
    fields: string;
}

/**
 * Holds the steps, the output and the progress of one lease until the server has stored them.
 *
 * Items leave in their order, and at most one heartbeat is in flight. So `outputSent` is always
 * the offset of the first item, and a heartbeat can be repeated as it is.
 */
export class Outbox {
    /** The progress that the server does not know yet, as JSON. */
    progress: string | undefined;

    private items: Item[] = [];
    private outputBytes = 0; // in items
    private outputSent = 0;
    private droppedLogs = 0;
    private suspects = 0; // so many items go alone, because the server has refused one of them
    private state: 'idle' | 'queued' | 'sending' = 'idle';
    private closed: Error | undefined;
    private listeners: (() => void)[] = []; // wait for the next answer

    constructor(
        readonly sender: Sender,
        private readonly heartbeats: Heartbeats,
    ) {}

    /** Resolves when a step is durable. */
    store(name: string, json: string, isChild = false): Promise<Receipt> {
        return new Promise((resolve, reject) => {
            if (this.closed) return reject(this.closed);
            this.items.push({json, bytes: byteLength(json), step: {name, isChild, resolve, reject}});
            this.send();
        });
    }

    /** Adds a chunk, and resolves when there is room for more. */
    async stream(json: string): Promise<void> {
        if (this.outputBytes > unsentBytesMax) throw new RangeError(`more than ${unsentBytesMax} bytes of output are not sent yet: await task.stream`);
        this.addOutput(json);
        while (this.outputBytes > slowDownBytes) await this.nextAnswer();
    }

    log(json: string): void {
        if (this.outputBytes > slowDownBytes) this.droppedLogs++;
        else this.addOutput(json);
    }

    private addOutput(json: string): void {
        if (this.closed) return;
        const bytes = byteLength(json);
        this.items.push({json, bytes});
        this.outputBytes += bytes;
        this.send();
    }

    /** Asks for a heartbeat, which also extends the lease. */
    send(): void {
        if (this.state !== 'idle' || this.closed) return;
        this.state = 'queued';
        this.heartbeats.add(this);
    }

    /** Resolves when the server has stored or refused all items. */
    async flush({withProgress}: {withProgress: boolean}): Promise<void> {
        while (!this.closed && (this.items.length > 0 || (withProgress && this.progress !== undefined))) {
            this.send();
            await this.nextAnswer();
        }
    }

    /** Drops everything, and accepts nothing more. */
    close(reason: Error): void {
        this.closed ??= reason;
        for (const {step} of this.items.splice(0)) step?.reject(reason);
        this.outputBytes = 0;
        this.notify();
    }

    /** Returns the next heartbeat. `stored`, `refused` or `close` must follow. */
    take(): Beat {
        this.state = 'sending';
        const [steps, output] = [[] as string[], [] as string[]];
        const alone = this.suspects > 0;
        let bytes = 0;
        for (const item of this.items.slice(0, alone ? 1 : batchMax)) {
            if (bytes >= requestBytes) break;
            (item.step ? steps : output).push(item.json);
            bytes += item.bytes;
        }
        const progress = alone ? undefined : this.progress;
        let fields = `"lease_id":"${this.sender.leaseId}"`;
        if (progress !== undefined) fields += `,"progress":${progress}`;
        if (steps.length > 0) fields += `,"steps":[${steps.join()}]`;
        if (output.length > 0) fields += `,"output":[${output.join()}],"output_offset":${this.outputSent}`;
        return {outbox: this, count: steps.length + output.length, progress, bytes: bytes + (progress?.length ?? 0), fields};
    }

    stored(beat: Beat, {tasks = [], retry_in_ms: retries = {}, cancel_requested: cancelled}: CallResult): void {
        let children = 0;
        for (const {step} of this.remove(beat)) {
            if (!step) this.outputSent++;
            else step.resolve({childId: step.isChild ? tasks[children++] : undefined, retryInMs: Object.hasOwn(retries, step.name) ? retries[step.name]! : 0});
        }
        if (cancelled) this.sender.revoke(new TaskCancelled(this.sender.id));
        this.goOn();
    }

    refused(beat: Beat, error: VectordError): void {
        if (beat.count + (beat.progress === undefined ? 0 : 1) > 1) {
            this.suspects = beat.count; // the other steps were paid for, so they must be stored
        } else if (beat.count > 0 || wouldRepeat(error)) { // otherwise the next heartbeat repeats it
            const [item] = this.remove(beat);
            this.sender.refused(error, item?.step?.name);
            item?.step?.reject(error);
        }
        this.goOn();
    }

    private remove({count, progress}: Beat): Item[] {
        const items = this.items.splice(0, count);
        for (const {step, bytes} of items) this.outputBytes -= step ? 0 : bytes;
        this.suspects = Math.max(0, this.suspects - count);
        if (this.progress === progress) this.progress = undefined;
        return items;
    }

    private goOn(): void {
        this.state = 'idle';
        if (this.droppedLogs > 0 && this.outputBytes <= slowDownBytes) {
            this.addOutput(`{"log":"${this.droppedLogs} log lines were dropped, because they came too fast","level":"warning"}`);
            this.droppedLogs = 0;
        }
        if (this.items.length > 0) this.send();
        this.notify();
    }

    private nextAnswer(): Promise<void> {
        return new Promise((resolve) => this.listeners.push(resolve));
    }

    private notify(): void {
        for (const listener of this.listeners.splice(0)) listener();
    }
}

/**
 * Sends the heartbeats of all tasks of a worker. It sends at once if it can, and heartbeats that
 * arrive in the meantime share the next request, and with it one write to the server's disk.
 */
export class Heartbeats {
    private readonly queued = new Set<Outbox>();
    private requests = 0;

    constructor(
        private readonly transport: Transport,
        private readonly end: AbortSignal,
    ) {}

    add(outbox: Outbox): void {
        this.queued.add(outbox);
        if (this.requests < requestsAtOnce) within(undefined, () => void this.sendAll());
    }

    private async sendAll(): Promise<void> {
        this.requests++;
        // Functions that go on after an answer reach their next step before the next request.
        for (await soon(); this.queued.size > 0; await soon()) {
            const beats: Beat[] = [];
            let bytes = 0;
            for (const outbox of this.queued) {
                if (beats.length === batchMax || bytes >= requestBytes) break;
                this.queued.delete(outbox);
                const beat = outbox.take();
                beats.push(beat);
                bytes += beat.bytes;
            }
            await this.sendBatch(beats);
        }
        this.requests--;
    }

    private async sendBatch(beats: readonly Beat[]): Promise<void> {
        const content = `{"tasks":[${beats.map(({outbox, fields}) => `{"task_id":"${outbox.sender.id}",${fields}}`).join()}]}`;
        const {tasks} = await deliver<{tasks: CallResult[]}>(this.transport, 'POST', '/tasks/heartbeat', content, this.end)
            .catch(() => ({tasks: []})); // one of them spoils the others
        for (const [i, beat] of beats.entries()) {
            const answer = tasks[i];
            if (answer && answer.error === undefined) beat.outbox.stored(beat, answer);
            else if (answer && isLost(answer)) lose(beat.outbox, new LeaseLost(answer.error ?? '', {code: answer.code}));
            else void this.sendAlone(beat); // alone, the answer says exactly what is wrong
        }
    }

    private async sendAlone(beat: Beat): Promise<void> {
        const {outbox, fields} = beat;
        try {
            outbox.stored(beat, await deliver(this.transport, 'POST', `${pathOf('tasks', outbox.sender.id)}/heartbeat`, `{${fields}}`, this.end));
        } catch (error) {
            if (error instanceof VectordError && !isLost(error)) outbox.refused(beat, error);
            else lose(outbox, error as Error);
        }
    }
}

function lose(outbox: Outbox, reason: Error): void {
    outbox.sender.revoke(reason);
    outbox.close(reason);
}

/** Reports whether a refusal means that the task is no longer this worker's. */
export const isLost = ({code}: {code?: string | undefined}): boolean => ['lease_lost', 'task_terminal', 'task_not_found'].includes(code ?? '');

/** Reports whether the server would refuse the same request again. */
export const wouldRepeat = (error: VectordError): boolean => !(error instanceof Unavailable) && (error.status ?? 0) < 500;

/** Sends a request that is safe to repeat. It outlasts any outage, until the signal aborts. */
export async function deliver<T>(transport: Transport, method: string, path: string, content: string | undefined, signal: AbortSignal): Promise<T> {
    for (let failures = 1, serverErrors = 0; ; failures++) {
        try {
            return await transport.exchange<T>(method, path, {content, retryForMs: Infinity, signal});
        } catch (error) {
            if (!(error instanceof VectordError) || wouldRepeat(error)) throw error;
            if (!(error instanceof Unavailable) && ++serverErrors === serverErrorsMax) throw error;
            await sleep(backoff(failures), signal);
        }
    }
}
