import type {UIMessageChunk} from 'ai';
import {Answer, noticeChunk} from './chat-answer.js';
import {type Drafts, drawQuestions, type Reply} from './chat-questions.js';
import {Conflict, EventsLost, Unavailable, VectordError} from './errors.js';
import type {StreamEvent} from './events.js';
import {stringify} from './json.js';
import {Runs} from './runs.js';
import type {Run, TaskStatus} from './schema.js';
import {type ClientOptions, pathOf, Transport} from './transport.js';

/** If the first response takes longer, the URL is probably wrong, or the origin is refused. */
const firstContactMaxMs = 15_000;
/** After a question, the events that belong to it get this time to arrive. */
const settleMs = 150;
/** A stream does not tell that its run waits for the staff. So if it is quiet, the page looks. */
const quietFirstMs = 1_000;
const quietMaxMs = 5_000;

/** Follows the run of a ticket. */
export class ChatRun {
    readonly id: string;
    /** The chunks that show the whole answer, as soon as the run has ended. */
    ended: UIMessageChunk[] | undefined;
    /** The server has responded for this run. From then on, the page waits without a limit. */
    reached = false;
    /** The answer so far, while it waits for replies. Otherwise `follow` begins a new one. */
    private paused: Answer | undefined;
    private readonly transport: Transport;
    private readonly runs: Runs;

    constructor(readonly ticket: string, url: string | readonly string[], options: ClientOptions) {
        const [, id] = /^ticket\.([^.]+)\./.exec(ticket) ?? [];
        if (id === undefined) throw new TypeError('the backend has sent no ticket, expected a result of client.runs.ticket');

        this.id = id;
        this.transport = new Transport(url, {...options, apiKey: ticket});
        this.runs = new Runs(this.transport);
    }

    async cancel(): Promise<void> {
        await this.runs.cancel(this.id);
    }

    /**
     * Sends replies, and then yields the chunks of the message until the run ends or has questions.
     * It must stop for those, because the SDK sends replies only when no response is streaming.
     */
    async *follow(replies: Reply[], drafts: Drafts, signal: AbortSignal): AsyncGenerator<UIMessageChunk[]> {
        if (!this.reached) await this.reach(signal);

        const answer = this.paused ?? new Answer(this.id);
        this.paused = undefined;

        const start: UIMessageChunk = {type: 'start', messageId: this.id};
        const refusals = await this.send(replies, signal);
        yield [start, ...answer.redraw()];

        if (refusals.length > 0) { // the person may reply again
            const questions = drawQuestions(answer, await this.runs.get(this.id));
            yield [...questions, {type: 'error', errorText: refusals.join('\n')}];
            return;
        }

        let isWaiting = false;
        for await (const event of this.eventsAndLooks(answer.after, signal)) {
            if (event.type === 'end') {
                const outcome = await this.drawOutcome(event.status);
                const parts = [...answer.redraw(), ...answer.endTexts()];
                const failures = event.status === 'completed' ? [] : answer.failCalls(event.status);
                this.ended = [start, ...parts, ...failures, ...outcome];
                yield this.ended;
                return;
            }
            if (event.type !== 'look') {
                yield event.type === 'lost' ? answer.clear() : answer.add(event);
                continue;
            }

            const hasQuestions = event.run.tasks.some((task) => task.questions?.length);
            const waits = !hasQuestions && waitsForStaff(event.run);
            if (waits || isWaiting) yield waits ? [noticeChunk('waiting')] : answer.redraw();
            isWaiting = waits;

            if (hasQuestions) {
                this.paused = answer;
                const questions = drawQuestions(answer, event.run, drafts);
                yield [...answer.endTexts(), ...questions, {type: 'finish', finishReason: 'tool-calls'}];
                return;
            }
        }
    }

    /** Waits for the first response. In a browser, a refused origin looks like an outage. */
    private async reach(signal: AbortSignal): Promise<void> {
        try {
            await this.transport.call('GET', `${pathOf('tasks', this.id)}/run`, {retryForMs: firstContactMaxMs, signal});
            this.reached = true;
        } catch (cause) {
            if (!(cause instanceof Unavailable) || cause.status !== undefined) throw cause;

            const origin = globalThis.location?.origin ?? 'and the origin of this page';
            throw new Unavailable(`cannot reach vectord at ${this.transport.url}: if it runs there, start it with --cors ${origin}`, {cause});
        }
    }

    /** Returns why the server has refused some of the replies. */
    private async send(replies: Reply[], signal: AbortSignal): Promise<string[]> {
        const refusals: string[] = [];
        for (const {taskId, ...reply} of replies) {
            try {
                // A reply with a name may be repeated, because it cannot reach another question.
                await this.transport.exchange('POST', `${pathOf('tasks', taskId)}/input`, {content: stringify(reply), signal});
            } catch (error) {
                if (!(error instanceof VectordError) || error instanceof Unavailable) throw error;
                // After a conflict the question is no longer open, and the stream shows what follows.
                if (!(error instanceof Conflict)) refusals.push(error.message);
            }
        }
        return refusals;
    }

    /** Yields the events of the run, and between them its state when that may matter. */
    private async *eventsAndLooks(after: number | undefined, signal: AbortSignal): AsyncGenerator<StreamEvent | Lost | {type: 'look'; run: Run}> {
        const events = this.events(after, signal);
        let next = events.next();
        let quietMs = quietFirstMs;
        let lookAt = performance.now() + quietMs;
        let isDue = false; // further events must not put off the look

        for (;;) {
            const result = await before(lookAt, next);
            if (result === undefined) {
                const run = await this.look(signal);
                if (run) yield {type: 'look', run};

                isDue = run === undefined || waitsForStaff(run);
                lookAt = performance.now() + quietMs;
                quietMs = Math.min(2 * quietMs, quietMaxMs);
                continue;
            }
            if (result.done) return;

            yield result.value;
            next = events.next();

            const asks = result.value.type === 'question';
            const soonest = performance.now() + (asks ? settleMs : quietFirstMs);
            lookAt = isDue ? Math.min(lookAt, soonest) : soonest;
            isDue ||= asks;
            quietMs = quietFirstMs;
        }
    }

    /** Yields the events that follow an id. After `lost`, they begin again with the first one. */
    private async *events(after: number | undefined, signal: AbortSignal): AsyncGenerator<StreamEvent | Lost, void> {
        for (;;) {
            try {
                return yield* this.runs.stream(this.id, {after, signal});
            } catch (error) {
                if (!(error instanceof EventsLost)) throw error;
                after = undefined;
                yield {type: 'lost'};
            }
        }
    }

    /** Returns the run, or undefined while the server is away. */
    private async look(signal: AbortSignal): Promise<Run | undefined> {
        try {
            return await this.transport.call<Run>('GET', `${pathOf('tasks', this.id)}/run`, {retryForMs: 0, signal});
        } catch (error) {
            if (error instanceof Unavailable) return undefined;
            throw error;
        }
    }

    private async drawOutcome(status: TaskStatus): Promise<UIMessageChunk[]> {
        if (status === 'completed') return [{type: 'finish', finishReason: 'stop'}];
        if (status === 'cancelled') return [noticeChunk('cancelled'), {type: 'finish', finishReason: 'other'}];

        const {tasks} = await this.runs.get(this.id);
        const error = tasks.find((task) => task.error)?.error;
        return [{type: 'error', errorText: error?.message || error?.code || 'the run has failed'}];
    }
}

/** Says that the server no longer has the events that follow the last one. */
interface Lost {
    type: 'lost';
}

/** A ticket does not show the questions for the staff, only the status of their task. */
function waitsForStaff(run: Run): boolean {
    return run.tasks.some((task) => task.parked || (task.status === 'input_required' && !task.questions?.length));
}

/** Resolves like a promise, or with undefined at a time of `performance.now`. */
function before<T>(time: number, promise: Promise<T>): Promise<T | undefined> {
    return new Promise((resolve, reject) => {
        const timer = setTimeout(resolve, time - performance.now(), undefined);
        void promise.then(resolve, reject).finally(() => clearTimeout(timer));
    });
}
