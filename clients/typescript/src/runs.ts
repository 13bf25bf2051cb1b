import {type Duration, toSeconds} from './duration.js';
import {readOutput, type StreamEvent, type StreamOptions} from './events.js';
import type {Run} from './schema.js';
import {pathOf, type Transport} from './transport.js';
import {endOfWait, notEnded, waitMsUntil, type WaitOptions} from './waiting.js';

/**
 * A run is a task with its children, their children, and so on. Each call takes the id of any task
 * of the run. `client.runs` has them.
 */
export class Runs {
    /** @internal */
    constructor(private readonly transport: Transport) {}

    /** Returns a run with its tasks, parents before their children. */
    get(taskId: string): Promise<Run> {
        return this.transport.call('GET', `${pathOf('tasks', taskId)}/run`);
    }

    /** Waits for all tasks of a run, and returns the run. Its `status` says how it ended. */
    async wait(taskId: string, {timeout, signal}: WaitOptions = {}): Promise<Run> {
        const end = endOfWait(timeout);
        for (;;) {
            const waitMs = waitMsUntil(end);
            const run = await this.transport.call<Run>('GET', `${pathOf('tasks', taskId)}/run`, {query: {wait_ms: waitMs}, waitMs, signal});
            if (run.unfinished === 0) return run;
            if (performance.now() >= end) throw notEnded(`${run.unfinished} tasks of the run have not ended in time`);
        }
    }

    /** Like `client.tasks.stream`, for all tasks of a run. Each event has a `taskId`. */
    stream<Chunk = unknown>(taskId: string, options: StreamOptions = {}): AsyncGenerator<StreamEvent<Chunk>, void, undefined> {
        return readOutput(this.transport, `${pathOf('tasks', taskId)}/run/stream`, options);
    }

    /** Cancels all tasks of a run that have not ended, and returns the run. */
    cancel(taskId: string): Promise<Run> {
        return this.transport.call('POST', `${pathOf('tasks', taskId)}/run/cancel`);
    }

    /**
     * Returns a ticket for the run that a task has begun, which you may give to a browser. As the
     * `apiKey` of a client, it permits only to follow this run, to answer its questions for customers
     * and to cancel it. It lasts for `ttl`, by default a day, but never longer than your own token.
     */
    async ticket(taskId: string, {ttl}: {ttl?: Duration} = {}): Promise<string> {
        const body = {ttlSeconds: ttl === undefined ? undefined : toSeconds(ttl)};
        if (body.ttlSeconds === 0) throw new RangeError('the ttl of a ticket must be more than 0');

        const {ticket} = await this.transport.call<{ticket: string}>('POST', `${pathOf('tasks', taskId)}/run/ticket`, {body});
        return ticket;
    }
}
