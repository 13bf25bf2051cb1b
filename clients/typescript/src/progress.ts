/* Notes how far a call of several requests has come, so that it can go on after an error. */

import {Conflict, refusal, setEffect, VectordError} from './errors.js';
import type {SendOptions} from './transport.js';

export interface StopOptions {
    /**
     * Ends the call. It then rejects with a new error that says how far it came, and that has the
     * name of the signal's reason. Its `cause` is that reason.
     */
    signal?: AbortSignal | undefined;
}

/** The state of each item of a call, by its position. The call and all its resumptions share it. */
export class Progress<Result> {
    readonly stored = new Map<number, Result>();
    /** An item stays unknown until it is stored, whatever refuses it later. */
    private readonly doubted = new Set<number>();
    private keyIsTaken = false;
    private signal: AbortSignal | undefined;

    constructor(
        readonly items: unknown[],
        private readonly idempotencyKey?: string,
        /** If it is false, the call cannot go on once an item may be stored. */
        private readonly repeatable = true,
    ) {}

    /** Returns the results of all items, which must be stored. */
    results(): Result[] {
        return this.items.map((_, i) => this.stored.get(i) as Result);
    }

    /** Returns the positions of the items that must still be sent. */
    missing(positions: Iterable<number> = this.items.keys()): number[] {
        return [...positions].filter((i) => !this.stored.has(i));
    }

    /** Notes the results of items. */
    store(positions: readonly number[], results: readonly Result[]): void {
        for (const [at, i] of positions.entries()) this.stored.set(i, results[at] as Result);
    }

    /** Notes that items may be stored. */
    doubt(positions: readonly number[]): void {
        for (const i of positions) this.doubted.add(i);
    }

    /** Reports whether a failed attempt may have stored any of the items. */
    wasDoubted(positions: readonly number[]): boolean {
        return positions.some((i) => this.doubted.has(i));
    }

    private wouldRepeat(): boolean {
        return !this.repeatable && this.missing(this.doubted).length > 0;
    }

    /**
     * Notes that another call has used the key. That call may have stored any missing item, also an
     * unsent one, and this call cannot go on.
     */
    loseKey(): void {
        this.keyIsTaken = true;
    }

    /** Returns the options of the request for some items. */
    sending(positions: readonly number[]): Pick<SendOptions, 'signal' | 'onUnknown'> {
        return {signal: this.signal, onUnknown: () => this.doubt(positions)};
    }

    /**
     * Makes a request that lists some items. The server names them by their positions in that list,
     * so its refusal gets a remark on where the list begins.
     */
    async sendBatch<T>(positions: readonly number[], send: (options: SendOptions) => Promise<T>): Promise<T> {
        try {
            return await send(this.sending(positions));
        } catch (error) {
            const [first = 0, last = 0] = [positions[0], positions.at(-1)];
            if (!(error instanceof VectordError) || error.status === undefined || last < positions.length) throw error;

            // A new error, because the stack of this one has the old message.
            const gaps = last - first >= positions.length ? ', and skip the stored items' : '';
            throw refusal(`${error.message} (positions in this message count from item ${first}${gaps})`, error);
        }
    }

    /** Calls `goOn`, which sends the missing items. Its error gets the progress, and can call it again. */
    async run<T>(goOn: (signal: AbortSignal | undefined) => Promise<T>, {signal}: StopOptions = {}): Promise<T> {
        this.signal = signal;
        try {
            // The resume() of an earlier error still leads here.
            if (this.wouldRepeat()) throw new Conflict('the call may have taken effect, and a repetition could take effect again');
            return await goOn(signal);
        } catch (thrown) {
            const error = signal?.aborted && thrown === signal.reason ? ownError(thrown) : thrown;
            throw this.describe(error, (options) => this.run(goOn, options));
        }
    }

    private describe(error: unknown, resume: (options?: StopOptions) => Promise<unknown>): unknown {
        const unknown = new Map<number, unknown>();
        const notStored = new Map<number, unknown>();
        for (const i of this.missing()) (this.keyIsTaken || this.doubted.has(i) ? unknown : notStored).set(i, this.items[i]);

        setEffect(error, this.stored.size + this.doubted.size > 0 ? 'unknown' : 'none');
        const stored = new Map([...this.stored].sort(([a], [b]) => a - b));
        Object.assign(error as object, {stored, idempotencyKey: this.idempotencyKey});

        // These are not enumerable, so that a log of the error does not show the items.
        for (const [name, value] of Object.entries({unknown, notStored, resume: this.keyIsTaken || this.wouldRepeat() ? undefined : resume})) {
            Object.defineProperty(error, name, {value, configurable: true});
        }
        return error;
    }
}

/** Returns an error for one call, because all calls with a signal share its reason. */
function ownError(reason: unknown): Error {
    const {name, message} = reason instanceof Error ? reason : {name: 'AbortError', message: 'the call was aborted'};
    return Object.assign(new Error(message, {cause: reason}), {name});
}

/** The size of the item at a position, and the largest sum of these sizes in one request. */
type Limit = readonly [sizeOf: (position: number) => number, max: number];

/** Limits the JSON of the items in one request. That is up to 24 MiB. */
export const jsonLimit = (bodies: readonly string[]): Limit => [(i) => bodies[i]?.length ?? 0, 8 << 20];

/** Divides the items at some positions into requests. An item beyond a limit gets its own. */
export function* batches(positions: Iterable<number>, countMax: number, ...limits: Limit[]): Generator<number[], void, undefined> {
    let batch: number[] = [];
    let sums: number[] = [];
    for (const i of positions) {
        sums = limits.map(([sizeOf], at) => (sums[at] ?? 0) + sizeOf(i));
        const isLarge = limits.some(([, max], at) => (sums[at] as number) > max);
        if (batch.length > 0 && (batch.length === countMax || isLarge)) {
            yield batch;
            batch = [];
            sums = limits.map(([sizeOf]) => sizeOf(i));
        }
        batch.push(i);
    }
    if (batch.length > 0) yield batch;
}
