/* Notes how far a call of several requests has come, so that it can go on after an error. */

import {refusal, setEffect, VectordError} from './errors.js';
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
        for (const [name, value] of Object.entries({unknown, notStored, resume: this.keyIsTaken ? undefined : resume})) {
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

/** Limits the JSON of the items in one request, unless there is only one. That is up to 24 MiB. */
export const batchLengthMax = 8 << 20;

/** Divides positions into batches of a size. With the JSON of all items, also by its length. */
export function* slices(positions: readonly number[], size: number, bodies: readonly string[] = []): Generator<number[], void, undefined> {
    let batch: number[] = [];
    let length = 0;
    for (const i of positions) {
        const added = bodies[i]?.length ?? 0;
        if (batch.length > 0 && (batch.length === size || length + added > batchLengthMax)) {
            yield batch;
            batch = [];
            length = 0;
        }
        batch.push(i);
        length += added;
    }
    if (batch.length > 0) yield batch;
}
