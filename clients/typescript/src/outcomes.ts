import {type Duration, toMilliseconds} from './duration.js';
import {stringify} from './json.js';
import {codeBytesMax, delayMaxMs, messageBytesMax, shorten, tracebackBytesMax} from './limits.js';
import {causesOf, messageOf, orElse, tracebackOf} from './thrown.js';

const httpDate = /^[A-Z][a-z]+,? .+ \d\d:\d\d:\d\d (GMT|\d{4})$/;

export interface RetryOptions {
    /**
     * How long the step or the task waits at least: a `Duration`, a `Date`, or the value of a
     * Retry-After header. So `2` is milliseconds, as everywhere, and `'2'` is seconds. With it, no
     * retry and no attempt is used. Longer times than 7 days count as 7 days.
     */
    after?: Duration | Date | (string & {}) | null | undefined;
    /** No other task of the queue starts during that time either. It needs `after`. */
    wholeQueue?: boolean;
    code?: string;
}

/**
 * Throw it in a step or a worker's function to try that again. With `after`, it waits without using
 * a retry or an attempt, as for a provider's 429. Without it, it is like any other error.
 */
export class Retry extends Error {
    override name = 'Retry';
    readonly after: RetryOptions['after'];
    readonly wholeQueue: boolean;
    readonly code: string;

    constructor(message = 'the task must be tried again', {after, wholeQueue = false, code = 'retry'}: RetryOptions = {}) {
        super(message);
        this.after = after;
        this.wholeQueue = wholeQueue;
        this.code = code;
    }
}

/** Throw it in a step or a worker's function to fail that for good, without further tries. */
export class Fail extends Error {
    override name = 'Fail';
    readonly code: string;

    constructor(message: string, {code = 'failed', ...options}: {code?: string; cause?: unknown} = {}) {
        super(message, options);
        this.code = code;
    }
}

/**
 * Throw it in a worker's function to hand back a task that belongs to another kind of agent. The
 * task goes to the next best agent without losing an attempt, and the queue learns from it.
 */
export class NotForMe extends Error {
    override name = 'NotForMe';
}

/**
 * A child of the task has failed or was cancelled. Unless the function catches this error, its own
 * task fails for good with the code `child_failed`. The message quotes the child's error only if
 * both are in the same queue, because the readers of one queue may have no access to another.
 */
export class ChildFailed extends Fail {
    override name = 'ChildFailed';

    constructor(
        /** The name of the step that submitted the child. */
        readonly step: string,
        readonly taskId: string,
        /** The child's own error. */
        readonly error: {code: string; message?: string},
        elsewhere = false,
    ) {
        super(`the child ${JSON.stringify(step)} failed${elsewhere ? ' in another queue' : `: ${error.message || error.code}`}`, {code: 'child_failed'});
    }
}

/**
 * A step has failed for good, or a question or a message has timed out. This run and all later ones
 * get the same error, so they take the same branch. Unless the function catches it, the task fails
 * for good.
 */
export class StepFailed extends Error {
    override name = 'StepFailed';
    /**
     * The code of a `Fail`, or else the name of the original error, such as `TypeError`. After a
     * timeout it is `timeout`.
     */
    readonly code: string;

    constructor(
        readonly step: string,
        {code, message, traceback}: {code: string; message?: string; traceback?: string | undefined},
        /** The original error's own texts, numbers and booleans, such as its `status`. */
        readonly data: Readonly<Record<string, string | number | boolean>> = {},
    ) {
        super(message);
        this.code = code;
        if (traceback) this.stack = traceback;
    }
}

/** Reports whether an error is the outcome of a step or a child, which each run gets again. */
export function isStored(error: unknown): boolean {
    return orElse(() => error instanceof StepFailed || error instanceof ChildFailed, false);
}

/**
 * Ends a function that must wait for a child, a time, an answer or a retry. It runs again later.
 * Catching this error changes nothing: the task waits, and no further step starts.
 */
export class Suspended extends Error {
    override name = 'Suspended';
}

/**
 * The last call about a lease: the end of its path, and the fields of its body besides the lease.
 */
export interface Outcome {
    call: 'complete' | 'fail' | 'release';
    fields: string;
}

export function outcome(call: Outcome['call'], fields: Record<string, unknown>): Outcome {
    return {call, fields: `,${stringify(fields).slice(1, -1)}`};
}

export const released: Outcome = {call: 'release', fields: ''};
/** Ends a cancelled task. After a release, it would get a last run to undo its work. */
export const cancelled = failed('cancelled', 'the function has stopped', {final: true});
const handedBack = outcome('release', {not_for_me: true});

interface Failure {
    final?: boolean;
    step?: string | undefined;
    traceback?: string | undefined;
}

export function failed(code: string, message: string, {final = false, step, traceback}: Failure = {}): Outcome {
    const error = {...errorBody(code, message), step, traceback: traceback && shorten(traceback, tracebackBytesMax)};
    return outcome('fail', {error, retryable: !final});
}

export function errorBody(code: string, message: string): {code: string; message: string} {
    return {code: shorten(code, codeBytesMax) || 'Error', message: shorten(message, messageBytesMax)};
}

/** Returns the outcome for a value that a function threw. It never throws, whatever the value. */
export function outcomeOf(error: unknown): Outcome {
    const [code, message] = [codeOf(error), messageOf(error)];
    // The next attempt would get the same error from this step.
    const stored = causesOf(error).find((one) => orElse(() => one instanceof StepFailed, false)) as StepFailed | undefined;
    const details = {step: stored?.step, traceback: tracebackOf(error), final: stored !== undefined};
    const special = () => {
        if (error instanceof NotForMe) return handedBack;
        if (error instanceof ChildFailed) return failed(code, message, {...details, final: true, step: error.step});
        if (error instanceof Fail) return failed(code, message, {...details, final: true});
        return error instanceof Retry && !stored ? retried(error, details) : undefined;
    };
    return orElse(special, undefined) ?? failed(code, message, details);
}

function retried({after, wholeQueue, code, message}: Retry, details: Failure): Outcome {
    if (after === undefined || after === null) {
        return failed(code, wholeQueue ? `${message} (wholeQueue needs after)` : message, details);
    }
    const delayMs = delayOf(after);
    if (delayMs === undefined) {
        return failed(code, `${message} (after is ${String(after)}, expected a time such as '30s', or a Retry-After header)`, details);
    }
    return outcome('release', {delay_ms: delayMs, error: errorBody(code, message), whole_queue: wholeQueue || undefined});
}

/** Returns the milliseconds that the server takes for a delay, or undefined if it is none. */
export function delayOf(after: RetryOptions['after']): number | undefined {
    const ms = orElse(() => millisecondsIn(after!), NaN);
    return Number.isFinite(ms) ? Math.min(delayMaxMs, Math.max(1, Math.ceil(ms))) : undefined;
}

function millisecondsIn(after: number | string | Date): number {
    if (after instanceof Date) return after.getTime() - Date.now();
    if (typeof after === 'number') return toMilliseconds(after);
    const text = after.trim();
    if (/^\d+(\.\d+)?$/.test(text)) return Number(text) * 1000;
    if (httpDate.test(text)) return Date.parse(text.endsWith('GMT') ? text : `${text} GMT`) - Date.now();
    return toMilliseconds(text as Duration);
}

/** Returns the code of a thrown value. It never throws. */
export function codeOf(error: unknown): string {
    return orElse(() => String(error instanceof Retry || error instanceof Fail || error instanceof StepFailed ? error.code : error instanceof Error ? error.name : 'Error'), 'Error');
}
