/*
 * The server's limits. The worker checks them itself, because a request carries the data of many
 * tasks, and the server refuses all of it if one item is invalid.
 */
import {stringify} from './json.js';

export const resultBytesMax = 16 << 20; // of a task or a step
export const memoryResultBytesMax = 1 << 20; // the same in a queue that is not durable
export const progressBytesMax = 16 << 10;
export const questionBytesMax = 1 << 20;
export const inputBytesMax = 8 << 10; // of a step
export const chunkBytesMax = 64 << 10;
export const logBytesMax = 4 << 10;
export const messageBytesMax = 4 << 10; // of an error
export const tracebackBytesMax = 16 << 10;
export const codeBytesMax = 128;
export const stepNameBytesMax = 128;
export const delayMaxMs = 7 * 86_400_000; // of a Retry
export const retriesMax = 1000; // of a step
export const batchMax = 1000; // tasks in a request; also the steps or the output in a heartbeat

export function byteLength(text: string): number {
    return globalThis.Buffer?.byteLength(text) ?? new TextEncoder().encode(text).length;
}

/** Reports whether a value can name a step, or the source of a chunk. */
export function isName(name: unknown): name is string {
    return typeof name === 'string' && /^[^\p{Cc}\p{Cs}]+$/u.test(name) && byteLength(name) <= stepNameBytesMax;
}

/** Returns the beginning of a text as valid Unicode. */
export function shorten(text: string, bytesMax: number): string {
    const bytes = new TextEncoder().encode(text.slice(0, bytesMax)).subarray(0, bytesMax);
    return new TextDecoder().decode(bytes, {stream: true}); // leaves out half a character at the end
}

/** Returns a value as JSON. Throws if it is too large, or if JSON would lose its content. */
export function encode(what: string, value: unknown, bytesMax: number): string {
    let json: string;
    try {
        json = stringify(value);
    } catch (cause) {
        throw cause instanceof TypeError ? new TypeError(`${what}: ${cause.message}`, {cause}) : cause;
    }
    const bytes = byteLength(json);
    if (bytes > bytesMax) throw new RangeError(`${what} has ${bytes} bytes, at most ${bytesMax} are possible`);
    return json;
}
