import {type Duration, toMilliseconds} from './duration.js';
import {fromServer, parse, sameJson, stringify, toServer} from './json.js';
import {type Dedup, memoryBody, type MemoryOptions} from './memories.js';
import type {Parent} from './schema.js';
import {taskBody, type TaskOptions} from './tasks.js';

const messageBytesMax = 4096; // of an error
const codeBytesMax = 128;
const changesMax = 5; // how often a task may replace a question that has an answer

/**
 * Throw it in a worker's function to try the task again after a pause. Any other error does the
 * same with the queue's own pauses.
 */
export class Retry extends Error {
    override name = 'Retry';
    readonly after: Duration | undefined;
    readonly code: string;

    constructor(message = 'the task must be tried again', {after, code = 'retry'}: {after?: Duration; code?: string} = {}) {
        super(message);
        this.after = after;
        this.code = code;
    }
}

/** Throw it in a worker's function to fail the task for good, without further attempts. */
export class Fail extends Error {
    override name = 'Fail';
    readonly code: string;

    constructor(message: string, {code = 'failed'}: {code?: string} = {}) {
        super(message);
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

/** The task that a worker's function works on: the second parameter of the function. */
export interface RunningTask {
    readonly id: string;
    readonly queue: string;
    /** The type with which the task was submitted. */
    readonly type: string;
    /** What the task is about, if it was submitted with a `text`. */
    readonly text: string;
    /** How often the task was handed out so far, with this time. */
    readonly attempt: number;
    /** A fencing token: later holders of the task have greater ones (they sort as text). */
    readonly leaseId: string;
    readonly metadata: Readonly<Record<string, unknown>>;
    /** The tasks on which this one depends, with their results. */
    readonly parents: readonly Parent[];
    /**
     * Aborts when nobody wants the result any more. Pass it to `fetch` and others that can stop.
     */
    readonly signal: AbortSignal;
    /** Stores how far the task is: any JSON up to 16 KiB. Others see it in `client.tasks.get`. */
    progress(value: unknown): void;
    /**
     * Asks the people who follow the task, and returns their answer.
     *
     * The question is stored with the task, and the function ends here: `ask` throws. When the
     * answer is there, the function runs again from its beginning, perhaps on another machine, and
     * `ask` returns the answer. So do what must happen only once after the question.
     * `client.tasks.answer` gives the answer.
     *
     * An answer belongs to its question. If the next run asks something else, people are asked
     * again. After five such changes the task fails.
     */
    ask<T = unknown>(question: unknown): Promise<T>;
    /**
     * Submits a task together with the result of this one: both are stored, or neither.
     *
     * `dependsOn` of a later one can name the `ref` of an earlier one.
     */
    submit(queue: string, payload?: unknown, options?: TaskOptions & {ref?: string}): void;
    /**
     * Stores a memory together with the result of this task: both, or neither. All memories of a
     * task go to the same collection.
     */
    remember(text: string, options: MemoryOptions & {collection: string; dedup?: Dedup}): void;
}

/** A task as the server hands it out, with the names of the API. */
export interface Leased {
    readonly task_id: string;
    readonly lease_id: string;
    readonly queue: string;
    readonly attempt: number;
    readonly type?: string;
    readonly text?: string;
    readonly payload?: unknown;
    readonly metadata?: Record<string, unknown>;
    readonly parents?: readonly unknown[];
    readonly input_request?: unknown;
    readonly input_response?: unknown;
    readonly updated_at: string;
    readonly lease_expires_at: string;
}

/**
 * The last call about a lease: the end of its path, and the fields of its body besides the lease.
 */
export interface Outcome {
    call: 'complete' | 'fail' | 'release' | 'input';
    fields: string;
}

export const released: Outcome = {call: 'release', fields: ''};
const handedBack: Outcome = {call: 'release', fields: ',"not_for_me":true'};

export function failed(code: string, message: string, {final = false, after}: {final?: boolean; after?: Duration | undefined} = {}): Outcome {
    const error = {code: shorten(code, codeBytesMax), message: shorten(message, messageBytesMax)};
    const retryAfterMs = after === undefined ? undefined : Math.ceil(toMilliseconds(after));
    return {call: 'fail', fields: `,${stringify(toServer({error, retryable: !final, retryAfterMs})).slice(1, -1)}`};
}

function shorten(text: string, bytesMax: number): string {
    const bytes = new TextEncoder().encode(text);
    if (bytes.length <= bytesMax) return text;
    return new TextDecoder().decode(bytes.subarray(0, bytesMax)).replace(/\uFFFD+$/, ''); // half a character
}

/** A function of a worker, with what it needs to know about its tasks. */
export interface TaskFunction {
    readonly run: (input: never, task: RunningTask) => unknown;
    readonly parse: ((payload: unknown) => unknown) | undefined;
}

interface Answered {
    question: unknown;
    answer: unknown;
}

/** What the server stores for a question. */
interface Request {
    question: unknown;
    /** The questions before it. */
    answered?: Answered[];
    /** How often a run has asked something else than the run before it. */
    changes?: number | undefined;
}

/** One attempt at a task: it runs the function, and turns what comes of it into an outcome. */
export class Attempt implements RunningTask {
    /** When the server handed out the task, by `performance.now()`. */
    readonly since = performance.now();
    /** When to extend the lease; undefined: not computed yet. */
    renewAt: number | undefined;
    /** The progress that the server does not know yet, as JSON. */
    newProgress: string | undefined;
    /** Is set when the function has ended. */
    outcome: Outcome | undefined;

    private controller: AbortController | undefined; // most functions do not need one, and it costs a microsecond
    private asked = 0;
    private question: Outcome | undefined; // of the first `ask` without an answer
    private followUps: Record<string, unknown[]> | undefined;
    private memories: {collection: string; memories: unknown[]; dedup?: {action: Dedup}} | undefined;

    constructor(private readonly leased: Leased) {}

    get id() {
        return this.leased.task_id;
    }
    get queue() {
        return this.leased.queue;
    }
    get type() {
        return this.leased.type ?? '';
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
    get metadata() {
        return this.leased.metadata ?? {};
    }
    get parents() {
        return fromServer(this.leased.parents ?? []) as Parent[];
    }
    get signal() {
        return (this.controller ??= new AbortController()).signal;
    }

    /** How long the server gave the task to this worker. Both times are from the server's clock. */
    get leaseMs() {
        return Date.parse(this.leased.lease_expires_at) - Date.parse(this.leased.updated_at);
    }

    abort(reason: Error): void {
        (this.controller ??= new AbortController()).abort(reason);
    }

    progress(value: unknown): void {
        this.newProgress = stringify(value);
    }

    async ask<T>(question: unknown): Promise<T> {
        if (!this.question) {
            let {answered, changes} = this.earlier();
            const same = answered[this.asked];
            if (same && sameJson(same.question, parse(stringify(question)))) {
                this.asked++;
                return same.answer as T;
            }
            if (same) {
                // Later answers are void, too: "Are you sure?" meant the old question.
                answered = answered.slice(0, this.asked);
                changes++;
            }
            const request: Request = {question, answered, changes: changes || undefined};
            this.question =
                changes > changesMax
                    ? failed('unstable_question', `the question changed ${changes} times, last to ${stringify(question)}`, {final: true})
                    : {call: 'input', fields: `,"request":${stringify(request)}`};
        }
        const waiting = new Error('the function ends here, and runs again when the answer is there');
        this.abort(waiting);
        throw waiting;
    }

    /** Returns the questions that earlier runs have asked, with their answers. */
    private earlier(): {answered: Answered[]; changes: number} {
        const {input_request: request, input_response: answer} = this.leased;
        if (answer === undefined || request === null || typeof request !== 'object' || !('question' in request)) {
            return {answered: [], changes: 0};
        }
        const {question, answered = [], changes = 0} = request as Request;
        return {answered: [...answered, {question, answer}], changes};
    }

    submit(queue: string, payload?: unknown, options: TaskOptions & {ref?: string} = {}): void {
        this.followUps ??= {};
        (this.followUps[queue] ??= []).push(toServer(taskBody({...options, payload})));
    }

    remember(text: string, {collection, dedup, ...options}: MemoryOptions & {collection: string; dedup?: Dedup}): void {
        const memory = toServer(memoryBody({...options, text} as MemoryOptions));
        this.memories ??= {collection, memories: [], ...(dedup && {dedup: {action: dedup}})};
        if (this.memories.collection !== collection) {
            throw new TypeError(`this task already remembers something in ${JSON.stringify(this.memories.collection)}`);
        }
        this.memories.memories.push(memory);
    }

    /** Runs the function, and returns what to tell the server. It never rejects. */
    async run(functions: ReadonlyMap<string, TaskFunction>, report: (error: unknown) => void): Promise<Outcome> {
        const found = functions.get(this.type) ?? (this.type === '' && functions.size === 1 ? [...functions.values()][0] : undefined);
        if (!found) {
            const known = [...functions.keys()].join(', ');
            return failed('unknown_type', this.type ? `this worker has no function ${this.type}, only ${known}` : `the task needs a type: ${known}`);
        }
        let input = this.leased.payload;
        if (found.parse) {
            try {
                input = await found.parse(input);
            } catch (error) {
                return failed('invalid_payload', messageOf(error), {final: true});
            }
        }
        try {
            const result = await found.run(input as never, this);
            return this.question ?? this.completed(result);
        } catch (error) {
            if (this.question) return this.question;
            if (this.controller?.signal.aborted) return released;
            if (error instanceof NotForMe) return handedBack;
            if (error instanceof Retry) return failed(error.code, error.message, {after: error.after});
            if (error instanceof Fail) return failed(error.code, error.message, {final: true});
            report(error);
            return failed(error instanceof Error ? error.name : 'Error', messageOf(error));
        }
    }

    private completed(result: unknown): Outcome {
        try {
            let fields = `,"result":${stringify(result)}`;
            if (this.followUps) fields += `,"tasks":${stringify(this.followUps)}`;
            if (this.memories) fields += `,"memories":${stringify(this.memories)}`;
            return {call: 'complete', fields};
        } catch (error) {
            return failed('invalid_result', messageOf(error), {final: true});
        }
    }
}

const messageOf = (error: unknown): string => (error instanceof Error ? error.message : String(error));
