/*
 * Waiting for tasks through the client. Inside a worker's function such a wait would hold a place
 * of the worker, and once all places wait, no task can run any more. So there it only looks once.
 */
import {currentScope} from './context.js';
import {type Duration, toMilliseconds} from './duration.js';
import {setEffect} from './errors.js';
import {Fail} from './outcomes.js';
import {waitMaxMs} from './transport.js';

export interface WaitOptions {
    /** After this time, the call rejects with a `TimeoutError`, and the task goes on. */
    timeout?: Duration;
    signal?: AbortSignal;
}

export const insideFunction = (): boolean => currentScope()?.task.active === true;

/** Returns when a wait that begins now ends, by `performance.now()`. */
export function endOfWait(timeout: Duration | undefined): number {
    if (insideFunction()) return 0;
    return timeout === undefined ? Infinity : performance.now() + toMilliseconds(timeout);
}

/** Returns how long the next request may wait. */
export const waitMsUntil = (end: number): number => Math.ceil(Math.min(waitMaxMs, Math.max(0, end - performance.now())));

/** Returns the error for a wait that has ended before its tasks. */
export const notEnded = (message: string): Error => (insideFunction() ? blockingWait() : setEffect(new DOMException(message, 'TimeoutError'), 'none'));

export function blockingWait(): Fail {
    const message = 'a function must not wait for a task through the client, because it holds its worker meanwhile: use task.call, or task.spawn and task.gather';
    return setEffect(new Fail(message, {code: 'blocking_wait'}), 'none');
}
