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
}
