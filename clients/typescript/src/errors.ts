import type {TaskError} from './schema.js';

/**
 * With `none`, a failed call has changed nothing. With `unknown`, some or all of it may have taken
 * effect.
 */
export type Effect = 'none' | 'unknown';

/** What an error of the server says besides its message. */
export interface ErrorDetails {
    status?: number | undefined;
    code?: string | undefined;
    retryAfterMs?: number | undefined;
    effect?: Effect;
    cause?: unknown;
}

/**
 * An error of the server, or of the connection to it. Other errors of a call have an `effect` and
 * its progress too, such as a TypeError.
 */
export class VectordError extends Error {
    override name = 'VectordError';
    /** The HTTP status, if the server answered. */
    readonly status: number | undefined;
    /** A more exact reason for programs, such as `version_conflict`. */
    readonly code: string | undefined;
    /** How long the server wants you to wait before you try again. */
    readonly retryAfterMs: number | undefined;
    /** Whether the call may have changed something nevertheless. */
    readonly effect: Effect;

    /** The results of the items that a call such as `submitMany` has stored, by their positions. */
    declare readonly stored?: ReadonlyMap<number, unknown>;
    /** The items that may be stored. */
    declare readonly unknown?: ReadonlyMap<number, unknown>;
    /** The items that were never sent, or were refused. */
    declare readonly notStored?: ReadonlyMap<number, unknown>;
    /** The key of the call, also if the client has drawn it. */
    declare readonly idempotencyKey?: string;
    /** Goes on with the call, repeats nothing, and returns what the call would have returned. */
    declare readonly resume?: <Result = unknown>(options?: {signal?: AbortSignal}) => Promise<Result>;

    constructor(message: string, {status, code, retryAfterMs, effect = 'none', cause}: ErrorDetails = {}) {
        super(message, cause === undefined ? undefined : {cause});
        this.status = status;
        this.code = code;
        this.retryAfterMs = retryAfterMs;
        this.effect = effect;
    }
}

/** Sets the `effect` of anything that was thrown, and returns it. */
export function setEffect<Thrown>(error: Thrown, effect: Effect): Thrown {
    if (typeof error === 'object' && error !== null) Reflect.set(error, 'effect', effect);
    return error;
}

/** Returns the error for an argument that the client refuses before it sends anything. */
export const invalid = (message: string): TypeError => setEffect(new TypeError(message), 'none');

/** The server does not accept the request as it is. Sending it again does not help. */
export class InvalidRequest extends VectordError {
    override name = 'InvalidRequest';
}

/** The API key is missing or wrong, or does not permit this. */
export class Forbidden extends VectordError {
    override name = 'Forbidden';
}

/** The task, queue, agent, state, schedule, flag or collection does not exist. */
export class NotFound extends VectordError {
    override name = 'NotFound';
}

/**
 * Something has changed in the meantime, for example the version of a state. The code is
 * `task_terminal` if you answer or cancel a task that has ended.
 */
export class Conflict extends VectordError {
    override name = 'Conflict';
}

/** A worker no longer holds its task: it belongs to another worker now, or has ended. */
export class LeaseLost extends Conflict {
    override name = 'LeaseLost';
}

/** The server no longer has the requested events. Read the tasks, and follow new events. */
export class EventsLost extends VectordError {
    override name = 'EventsLost';
}

/** The server did not answer, or was overloaded until the client gave up. */
export class Unavailable extends VectordError {
    override name = 'Unavailable';
}

/** The queue accepts no more tasks at the moment. */
export class QueueFull extends Unavailable {
    override name = 'QueueFull';
}

/**
 * The task whose result you asked for has failed. `code` and `message` come from its last attempt.
 */
export class TaskFailed extends VectordError {
    override name = 'TaskFailed';
    /** The step in which the task has failed, if any. */
    readonly step: string | undefined;
    /** The stack trace from the worker, if it has sent one. */
    readonly traceback: string | undefined;

    constructor(
        readonly taskId: string,
        {code, message, step, traceback}: Partial<TaskError> = {},
    ) {
        super(message || code || 'failed', {code});
        this.step = step;
        this.traceback = traceback;
    }
}

/** The task whose result you asked for was cancelled, or the one on which a function works. */
export class TaskCancelled extends VectordError {
    override name = 'TaskCancelled';

    constructor(readonly taskId: string) {
        super(`task ${taskId} was cancelled`, {code: 'cancelled'});
    }
}

type Kind = new (message: string, details: ErrorDetails) => VectordError;

const byCode: Record<string, Kind> = {
    lease_lost: LeaseLost,
    queue_full: QueueFull,
    events_compacted: EventsLost,
};

const byStatus: Record<number, Kind> = {
    400: InvalidRequest,
    401: Forbidden,
    403: Forbidden,
    404: NotFound,
    408: Unavailable,
    409: Conflict,
    410: EventsLost,
    413: InvalidRequest,
    422: InvalidRequest,
    429: Unavailable,
    502: Unavailable,
    503: Unavailable,
    504: Unavailable,
};

/** Returns the error for a request, or a part of one, that the server refused. */
export function refusal(message: string, details: ErrorDetails): VectordError {
    const Kind = byCode[details.code ?? ''] ?? byStatus[details.status ?? 0] ?? VectordError;
    return new Kind(message, details);
}
