import {sleep} from './duration.js';
import {refusal, Unavailable} from './errors.js';
import {fromServer, parse} from './json.js';
import type {Task, TaskError, TaskStatus} from './schema.js';
import {backoff, pathOf, type Transport} from './transport.js';

const silenceMaxMs = 10_000; // the server sends something every 5 seconds
const openingMs = 4_000; // for the first attempt; it doubles with each failure

/** A change of a task. */
export interface TaskEvent {
    /** Later events have greater ids. To continue after an event, pass its id as `after`. */
    id: number;
    /** What happened, such as `queued`, `leased`, `progress` or `completed`. */
    type: string;
    time: Date;
    taskId: string;
    queue: string;
    status: TaskStatus;
    attempt: number;
    agentId?: string;
    progress?: unknown;
    error?: TaskError;
}

export interface EventOptions {
    /** Only events of this queue. */
    queue?: string;
    /** Only events of this task, until it has ended. */
    taskId?: string;
    /** Begins after the event with this id, instead of now. */
    after?: number;
    /** Ends the iteration. */
    signal?: AbortSignal;
}

/** Yields events, and continues after the last one when the connection breaks. */
export async function* follow(transport: Transport, options: EventOptions): AsyncGenerator<TaskEvent, void, undefined> {
    const {taskId, signal} = options;
    const queue = taskId === undefined ? options.queue : undefined;
    const path = taskId === undefined ? '/events' : `${pathOf('tasks', taskId)}/events`;
    let {after} = options;
    let taskEnded = false;
    for (let failures = 1; !signal?.aborted; failures++) {
        const server = transport.current;
        try {
            const headers = after === undefined ? undefined : {'Last-Event-ID': String(after)};
            for await (const event of messages<TaskEvent>(transport, path, {query: {queue}, ...(headers && {headers})}, failures, signal)) {
                after = event.id;
                failures = 1;
                yield event;
                if (taskId !== undefined && isOver(event)) return;
            }

            // The stream of a task ends with the task, but also when its node stops. So if the task
            // has ended meanwhile, one more connection fetches its last events.
            if (taskEnded) return;
            if (taskId !== undefined) taskEnded = isOver(await transport.call<Task>('GET', pathOf('tasks', taskId), {signal}));
            if (taskEnded && after === undefined) return;
        } catch (error) {
            if (signal?.aborted) return;
            if (!(error instanceof Unavailable)) throw error;
        }
        await transport.leave(server);
        await sleep(backoff(failures), signal).catch(() => undefined);
    }
}

const isOver = ({status}: {status: TaskStatus}) => ['completed', 'failed', 'cancelled'].includes(status);

/** An event in the output of a task. To continue after it, pass its `id` as `after`. */
export type StreamEvent<Chunk = unknown> = {id: number; time: Date; attempt: number; step?: string; taskId?: string} & (
    /** Keep one text for each `taskId`, `step` and `source`, which is the agent or the node. */
    | {type: 'chunk'; chunk: Chunk; source?: string}
    /** A model calls a tool. A later event with the same `chunk.id` has changed arguments. */
    | {type: 'tool_call'; chunk: ToolCallChunk; source?: string}
    | {type: 'tool_result'; chunk: ToolResultChunk; source?: string}
    /** A try has failed or was retracted: drop earlier events with the same `step` and `taskId`. */
    | {type: 'attempt'}
    /** The task has asked the question whose name is in `step`. */
    | {type: 'question'}
    /** The server no longer has the oldest chunks. */
    | {type: 'truncated'}
    | {type: 'end'; status: TaskStatus}
);

export interface ToolCallChunk {
    /** Unique in the run, and the same in each replay. */
    id: string;
    tool: string;
    arguments: unknown;
    /** The value was too large, so this has only the beginning of its text. */
    truncated?: boolean;
}

/** Says how a call has ended. It has one of `result`, `error` and `denied`. */
export interface ToolResultChunk extends Omit<ToolCallChunk, 'arguments'> {
    result?: unknown;
    error?: string;
    /** The reason for a denial, or null. */
    denied?: string | null;
}

export interface StreamOptions {
    /** Begins after the event with this id, instead of with the first one. */
    after?: number;
    /** Ends the iteration. */
    signal?: AbortSignal;
}

/** Yields the output of a task or a run up to its `end`, also if the connection breaks. */
export async function* readOutput<Chunk>(transport: Transport, path: string, {after, signal}: StreamOptions): AsyncGenerator<StreamEvent<Chunk>, void, undefined> {
    for (let failures = 1; !signal?.aborted; failures++) {
        const server = transport.current;
        try {
            for await (const event of messages<StreamEvent<Chunk>>(transport, path, {query: {after}}, failures, signal)) {
                after = event.id;
                failures = 1;
                yield event;
                if (event.type === 'end') return;
            }
        } catch (error) {
            if (signal?.aborted) return;
            if (!(error instanceof Unavailable)) throw error;
        }
        await transport.leave(server);
        await sleep(backoff(failures), signal).catch(() => undefined);
    }
}

/** Yields the messages of a stream of server-sent events, until the connection ends. */
async function* messages<Message>(
    transport: Transport,
    path: string,
    options: Parameters<Transport['stream']>[1],
    attempt: number,
    signal: AbortSignal | undefined,
): AsyncGenerator<Message, void, undefined> {
    const controller = new AbortController();
    const abort = () => controller.abort(signal?.reason);
    signal?.addEventListener('abort', abort, {once: true});
    let silence = setTimeout(abort, Math.min(silenceMaxMs, openingMs * 2 ** (attempt - 1)));
    try {
        const reader = (await transport.stream(path, options, controller.signal)).getReader();
        const decoder = new TextDecoder();
        let rest = '';
        for (;;) {
            clearTimeout(silence);
            silence = setTimeout(abort, silenceMaxMs);
            const {done, value} = await reader.read().catch((cause: unknown) => {
                throw new Unavailable('the connection broke', {cause});
            });
            clearTimeout(silence);
            if (done) return;
            const parts = (rest + decoder.decode(value, {stream: true})).split('\n\n');
            rest = parts.pop() ?? '';
            for (const part of parts) {
                const fields = new Map(part.split('\n').map((line) => line.split(/: (.*)/s, 2) as [string, string]));
                const data = fields.get('data');
                if (signal?.aborted) return;
                if (data === undefined) continue;
                if (fields.get('event') === 'error') {
                    // Without a status, the next connection tells what is wrong.
                    const {error, code, httpStatus = 503} = fromServer(parse(data)) as {error: string; code?: string; httpStatus?: number};
                    throw refusal(error, {code, status: httpStatus});
                }
                yield fromServer(parse(data)) as Message;
            }
        }
    } finally {
        clearTimeout(silence);
        signal?.removeEventListener('abort', abort);
        controller.abort(); // closes the connection if the program stops reading
    }
}
