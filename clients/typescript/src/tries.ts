import {runFunctionOfLevel} from './branches.js';
import type {StoredStep} from './cache.js';
import {keepsScopes, type ScopeTask, type StepContext, type StepScope, within} from './context.js';
import {sleep, toMilliseconds} from './duration.js';
import type {Receipt} from './heartbeats.js';
import {parse, stringify} from './json.js';
import type {Level} from './level.js';
import {delayMaxMs, encode, inputBytesMax, retriesMax, shorten, tracebackBytesMax} from './limits.js';
import {codeOf, delayOf, errorBody, Fail, isStored, NotForMe, Retry} from './outcomes.js';
import type {StepOptions} from './running.js';
import {causesOf, dataOf, messageOf, orElse, tracebackOf} from './thrown.js';

const shortBackoffMs = 3000; // the longest for which a step keeps its worker; a replay would cost more
const runningAfterMs = 500; // how long a try runs before the server learns of it
const temporaryStatuses = [408, 409, 425, 429]; // below 500

/** Throws unless the options of a step are valid. */
export function checkStepOptions({retries, backoff, maxBackoff, timeout, hasSteps}: StepOptions): void {
    if (hasSteps && !keepsScopes()) throw new TypeError('hasSteps needs AsyncLocalStorage, which browsers lack');
    if (retries !== undefined && !(Number.isInteger(retries) && retries >= 0 && retries <= retriesMax)) {
        throw new RangeError(`retries is ${retries}, expected 0 to ${retriesMax}`);
    }
    for (const [name, duration] of Object.entries({backoff, maxBackoff, timeout})) {
        const ms = toMilliseconds(duration ?? 1);
        if (ms === 0 || ms > delayMaxMs) throw new RangeError(`${name} is ${duration}, expected from a millisecond to 7 days`);
    }
}

/** A function step that has begun in this run. */
export interface Started {
    readonly name: string;
    readonly run: (context: StepContext) => unknown;
    readonly options: StepOptions;
    readonly idempotencyKey: string;
    /** The failed steps whose errors the function had got before. */
    readonly handles: readonly string[];
    /** The fields that each report has, such as the name of the outer step. */
    readonly place: Readonly<Record<string, string | undefined>>;
    /** Undefined unless the function may have steps of its own. */
    readonly level: Level | undefined;
    /** Adds to the result, or to the data of an error. */
    readonly record: (result: unknown) => unknown;
}

/** What the tries of a step need of their attempt. */
export interface TriesOwner extends ScopeTask {
    readonly signal: AbortSignal;
    /** The signal has aborted. */
    readonly interrupted: boolean;
    /** The patterns for the names of steps that have a rate limit. */
    readonly limitedSteps: readonly string[];
    /** Sends a step, and resolves when the server has stored it. */
    store(name: string, json: string, isChild?: boolean): Promise<Receipt>;
    /** Returns a result as JSON, or fails the task. */
    encodeResult(what: string, result: unknown, step: string): string;
}

/** Makes the tries of a function step, and reports each of them. */
export class Tries {
    private readonly limited: boolean; // each try must ask the rate limit first
    private readonly input: string | undefined;
    private ended: StoredStep | undefined;
    private timedOut: Error | undefined; // the error of the last try that took too long

    constructor(
        private readonly attempt: TriesOwner,
        private readonly step: Started,
        private failures: number,
    ) {
        const {name, options: {input}} = step;
        this.limited = attempt.limitedSteps.some((pattern) => matches(pattern, name));
        this.input = input === undefined ? undefined : orElse(() => encode('', input, inputBytesMax), undefined); // it is only for show
    }

    /** Returns the step once it has ended, or undefined if the task must wait for its next try. */
    async run(): Promise<StoredStep | undefined> {
        for (;;) {
            const backoffMs = (this.limited && (await this.report('"running":true'))) || (await this.try());
            if (backoffMs === 0 || backoffMs > shortBackoffMs) return this.ended;
            await sleep(backoffMs, this.attempt.signal);
        }
    }

    /** Calls the function once. Returns the milliseconds until the next try, or 0. */
    private async try(): Promise<number> {
        const {attempt, step: {name, options, level, record}} = this;
        const begin = performance.now();
        const duration = () => `"duration_ms":${Math.round(performance.now() - begin)}`;
        let announced = this.limited;
        const announce = () => {
            if (!announced) this.report(`"running":true,${duration()}`).catch(() => undefined);
            announced = true;
        };
        const timer = setTimeout(announce, runningAfterMs);
        if (level) {
            level.restart();
            level.announce = announce;
        }

        let value: unknown;
        try {
            value = await this.call().finally(() => clearTimeout(timer));
            if (!level?.isSuspended) value = record(value);
        } catch (thrown) {
            if (level?.isSuspended) return 0;
            if (attempt.interrupted) announce(); // without any step, a cancelled task gets no last run
            // After an interruption, the error is probably its result.
            if (attempt.interrupted || orElse(() => thrown instanceof NotForMe, false)) throw thrown;
            const traceback = shorten(tracebackOf(thrown) ?? '', tracebackBytesMax) || undefined;
            const failure = {error: {...errorBody(this.timedOut && thrown === this.timedOut ? 'timeout' : codeOf(thrown), messageOf(thrown)), traceback}, result: orElse(() => record(dataOf(thrown)), {})};
            const retry = orElse(() => retryFields(options, thrown), {});
            const backoffMs = await this.report(`${duration()},${stringify({...failure, ...retry}).slice(1, -1)}`);
            this.failures++;
            if (backoffMs === 0) this.ended = {name, kind: 'function', status: 'failed', ...failure};
            return backoffMs;
        }
        if (level?.isSuspended) return 0;

        const json = attempt.encodeResult(`the result of the step ${name}`, value, name);
        await this.report(`${duration()},"result":${json}`);
        this.ended = {name, kind: 'function', status: 'completed', result: parse(json)};
        return 0;
    }

    private async call(): Promise<unknown> {
        const {attempt, step: {name, run, options: {timeout}, idempotencyKey, level}} = this;
        if (attempt.interrupted) attempt.signal.throwIfAborted();
        const limit = timeout === undefined ? undefined : new AbortController();
        const signal = limit ? AbortSignal.any([attempt.signal, limit.signal]) : attempt.signal;
        const step: StepScope = {name, context: {idempotencyKey, signal}, level, state: 'running'};
        let timer: ReturnType<typeof setTimeout> | undefined;
        try {
            return await new Promise((resolve, reject) => {
                timer = limit && setTimeout(() => {
                    this.timedOut = new DOMException(`the step ${name} took longer than its timeout of ${toMilliseconds(timeout!)} ms`, 'TimeoutError');
                    step.state = 'abandoned';
                    reject(this.timedOut);
                    limit.abort(this.timedOut);
                }, toMilliseconds(timeout!));
                const begin = () => run(step.context);
                Promise.resolve(within({task: attempt, step}, level ? () => runFunctionOfLevel(begin) : begin)).then(resolve, reject);
            });
        } finally {
            clearTimeout(timer);
            if (step.state === 'running') step.state = 'ended';
        }
    }

    /** Returns the milliseconds until the next try, or 0. */
    private async report(fields: string): Promise<number> {
        const {name, handles, place} = this.step;
        for (const [field, text] of Object.entries(place)) {
            if (text !== undefined) fields += `,"${field}":${JSON.stringify(text)}`;
        }
        if (this.failures > 0) fields += `,"failures":${this.failures}`;
        else if (this.input) fields += `,"input":${this.input}`;
        if (handles.length > 0) fields += `,"handles":${stringify(handles)}`;
        return (await this.attempt.store(name, `{"name":${stringify(name)},${fields}}`)).retryInMs;
    }
}

/** Returns the fields of a failed try from which the server decides about the next one. */
function retryFields({retries, backoff, maxBackoff, retryIf, hasSteps}: StepOptions, error: unknown): Record<string, unknown> {
    if (hasSteps && causesOf(error).some(isStored)) return {max_retries: 0}; // another try would only get it again

    const [backoffMs, maxBackoffMs] = [backoff, maxBackoff].map((one) => (one === undefined ? one : Math.ceil(toMilliseconds(one))));
    const fields = {max_retries: retries, backoff_ms: backoffMs, max_backoff_ms: maxBackoffMs};
    if (error instanceof Retry) {
        const delayMs = delayOf(error.after);
        return {...fields, delay_ms: delayMs, whole_queue: (delayMs && error.wholeQueue) || undefined};
    }
    const {status, retryAfter} = orElse(() => httpDetails(error), {status: NaN, retryAfter: undefined});
    const isTemporary = () => (retryIf ? retryIf(error) : !(status >= 400 && status < 500) || temporaryStatuses.includes(status));
    if (retries === 0 || orElse(() => error instanceof Fail || !isTemporary(), false)) return {max_retries: 0};
    return {...fields, delay_ms: delayOf(retryAfter)};
}

/** The fields in which the clients of OpenAI and Anthropic, the AI SDK, Axios and Ky describe errors. */
interface HttpError {
    status?: unknown;
    statusCode?: unknown;
    headers?: Headers | Record<string, string>;
    responseHeaders?: Record<string, string>;
    response?: HttpError;
}

function httpDetails(error: unknown): {status: number; retryAfter: string | null | undefined} {
    const {status, statusCode, responseHeaders, headers = responseHeaders} = (error as HttpError).response ?? (error as HttpError);
    const retryAfter = typeof headers?.get === 'function' ? headers.get('retry-after') : (headers as Record<string, string> | undefined)?.['retry-after'];
    return {status: Number(status ?? statusCode), retryAfter};
}

/** Reports whether a name fits a pattern, which may begin and end with `*`. */
function matches(pattern: string, name: string): boolean {
    const part = pattern.replace(/^\*|\*$/g, '');
    if (pattern.startsWith('*')) return pattern.endsWith('*') ? name.includes(part) : name.endsWith(part);
    return pattern.endsWith('*') ? name.startsWith(part) : name === part;
}
