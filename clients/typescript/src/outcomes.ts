import {type Duration, toMilliseconds} from './duration.js';
import {stringify} from './json.js';
import {codeBytesMax, delayMaxMs, messageBytesMax, shorten, tracebackBytesMax} from './limits.js';

const causesMax = 8; // of an error; they can form a circle
const httpDate = /^[A-Z][a-z]+,? .+ \d\d:\d\d:\d\d (GMT|\d{4})$/;

export interface RetryOptions {
    /**
     * How long the task waits at least: a text such as `'30s'`, a `Date`, or the value of a
     * Retry-After header. As in that header, `2` and `'2'` are seconds, not milliseconds. With it,
     * the task uses no attempt. Longer times than 7 days count as 7 days.
     */
    after?: Duration | Date | (string & {}) | null | undefined;
    /** No other task of the queue starts during that time either. It needs `after`. */
    wholeQueue?: boolean;
    code?: string;
}

/**
 * Throw it in a worker's function to try the task again. With `after`, the task waits without
 * using an attempt, as for a provider's 429. Without it, the attempt fails as with any error.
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

/** Throw it in a worker's function to fail the task for good, without further attempts. */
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
 * A step has failed in an earlier run, and the function caught the error and went on. The step
 * throws this instead of running, so that the function takes the same branch again. Uncaught, it
 * fails the attempt as any error does, and the next attempt runs the step.
 */
export class StepFailed extends Error {
    override name = 'StepFailed';
    /** The code of the original error, or else its name, such as `TypeError`. */
    readonly code: string;

    constructor(
        readonly step: string,
        {code, message}: {code: string; message?: string},
    ) {
        super(message);
        this.code = code;
    }
}

/**
 * Ends a function that must wait for a child, a time or an answer. The function runs again later.
 * Catching this error changes nothing: the task waits, and no further step starts.
 */
export class Suspended extends Error {
    override name = 'Suspended';
}

/**
 * The last call about a lease: the end of its path, and the fields of its body besides the lease.
 */
export interface Outcome {
    call: 'complete' | 'fail' | 'release' | 'input';
    fields: string;
}

export function outcome(call: Outcome['call'], fields: Record<string, unknown>): Outcome {
    return {call, fields: `,${stringify(fields).slice(1, -1)}`};
}

export const released: Outcome = {call: 'release', fields: ''};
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
export function outcomeOf(error: unknown, step: string | undefined): Outcome {
    const [code, message] = [codeOf(error), messageOf(error)];
    const details = {step, traceback: tracebackOf(error)};
    const ordinary = () => failed(code, message, details);
    const special = () => {
        if (error instanceof NotForMe) return handedBack;
        if (error instanceof ChildFailed) return failed(code, message, {...details, final: true, step: error.step});
        if (error instanceof Fail) return failed(code, message, {...details, final: true});
        return error instanceof Retry ? retried(error, details) : undefined;
    };
    return orElse(special, undefined) ?? ordinary();
}

function retried({after, wholeQueue, code, message}: Retry, details: Failure): Outcome {
    if (after === undefined || after === null) {
        return failed(code, wholeQueue ? `${message} (wholeQueue needs after)` : message, details);
    }
    const delayMs = orElse(() => delayOf(after), NaN);
    if (!Number.isFinite(delayMs)) {
        return failed(code, `${message} (after is ${String(after)}, expected a time such as '30s', or a Retry-After header)`, details);
    }
    return outcome('release', {delay_ms: Math.min(delayMaxMs, Math.max(1, Math.ceil(delayMs))), error: errorBody(code, message), whole_queue: wholeQueue || undefined});
}

function delayOf(after: number | string | Date): number {
    if (after instanceof Date) return after.getTime() - Date.now();
    if (typeof after === 'number') return after >= 0 ? after * 1000 : NaN;
    const text = after.trim();
    if (/^\d+(\.\d+)?$/.test(text)) return Number(text) * 1000;
    if (httpDate.test(text)) return Date.parse(text.endsWith('GMT') ? text : `${text} GMT`) - Date.now();
    return toMilliseconds(text as Duration);
}

// Programs can throw anything, also objects whose getters throw.

export function codeOf(error: unknown): string {
    return orElse(() => String(error instanceof Retry || error instanceof Fail || error instanceof StepFailed ? error.code : error instanceof Error ? error.name : 'Error'), 'Error');
}

export function messageOf(error: unknown): string {
    return orElse(() => textOf((error as Error | undefined)?.message ?? error), 'the error has no readable message');
}

/** Returns JSON for objects that have no text of their own, such as `{status: 500}`. */
function textOf(value: unknown): string {
    const text = orElse(() => String(value), undefined);
    return text === undefined || text.startsWith('[object Object]') ? orElse(() => stringify(value), undefined) ?? JSON.stringify(value) : text;
}

/** Returns an error, followed by its causes. */
export function causesOf(error: unknown): unknown[] {
    const chain = [];
    for (let next = error; next !== undefined && chain.length < causesMax; next = orElse(() => (next as Error).cause, undefined)) {
        chain.push(next);
    }
    return chain;
}

export function tracebackOf(error: unknown): string | undefined {
    const stackOf = (one: unknown) => {
        const [stack, message] = [orElse(() => String((one as Error).stack ?? ''), ''), messageOf(one)];
        // A stack begins with the message, and a long one would push out the calls.
        return stack.replace(message, () => shorten(message, messageBytesMax));
    };
    return causesOf(error).map(stackOf).filter(Boolean).join('\nCaused by: ') || undefined;
}

export function orElse<T>(compute: () => T, fallback: T): T {
    try {
        return compute();
    } catch {
        return fallback;
    }
}
