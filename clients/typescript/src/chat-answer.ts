import type {UIMessage, UIMessageChunk} from 'ai';
import type {StreamEvent, ToolCallChunk, ToolResultChunk} from './events.js';

/** Says from whom a part of a message comes. */
export type Origin = {
    /** The agent or node; empty if the worker has named none. */
    source: string;
    taskId: string;
    /** The part comes from a descendant of the run's first task, such as a delegated job. */
    delegated: boolean;
};

/**
 * The data of a part `data-notice`:
 *
 * - `waiting`: the run waits for the staff. The part disappears when the run goes on.
 * - `truncated`: the server no longer has some of the output.
 * - `cancelled`: the run was cancelled.
 */
export type Notice = 'waiting' | 'truncated' | 'cancelled';

export const noticeChunk = (notice: Notice): UIMessageChunk => ({type: 'data-notice', id: notice, data: notice});

/** Returns a message as it looks after the cancellation of its run: no part waits any more. */
export function cancelled<Message extends UIMessage>(message: Message): Message {
    const kept = message.parts.filter((part) => part.type !== 'data-notice' || part.id === 'truncated');
    const parts = kept.map((part) => {
        const isOpenCall = 'toolCallId' in part && !part.state.startsWith('output-');
        return isOpenCall ? {...part, state: 'output-error', errorText: 'cancelled', approval: undefined} : part;
    });
    return {...message, parts: [...parts, noticeChunk('cancelled')]};
}

/** An event that adds something to the message. */
type Shown = Extract<StreamEvent, {type: 'chunk' | 'tool_call' | 'tool_result' | 'truncated'}>;

/**
 * Turns the events of a run into the chunks of one message of the AI SDK.
 *
 * The SDK has no chunk that removes one part. But `reset-step` removes all parts since the last
 * `start-step`, and an answer never sends that. So to take something back, the answer clears the
 * message and draws the remaining events again.
 */
export class Answer {
    /** The id of the last event that it has got. */
    after: number | undefined;
    /** The events that nobody has taken back. Consecutive words of one text are joined. */
    private events: Shown[] = [];
    /** The ids of the text parts that may still grow. */
    private readonly openTexts = new Set<string>();
    /** The ids of the calls that have a part. */
    private readonly calls = new Set<string>();
    /** The ids of those calls that have no result. */
    private readonly openCalls = new Set<string>();

    constructor(readonly runId: string) {}

    /** Returns the chunks that bring the message up to date with an event. */
    add(event: StreamEvent): UIMessageChunk[] {
        this.after = event.id;
        switch (event.type) {
            case 'question':
            case 'end':
                return [];
            case 'attempt':
                return this.takeBack(event);
            default:
                this.keep(event);
                return this.draw(event);
        }
    }

    /** Returns the chunks that replace all parts of the message. */
    redraw(): UIMessageChunk[] {
        this.openTexts.clear();
        this.calls.clear();
        this.openCalls.clear();
        return [{type: 'reset-step'}, ...this.events.flatMap((event) => this.draw(event))];
    }

    /** Forgets all events, so that the stream can be read again from its beginning. */
    clear(): UIMessageChunk[] {
        this.after = undefined;
        this.events = [];
        return this.redraw();
    }

    /** Returns the chunks that mark all texts as complete. */
    endTexts(): UIMessageChunk[] {
        const ends = Array.from(this.openTexts, (id): UIMessageChunk => ({type: 'text-end', id}));
        this.openTexts.clear();
        return ends;
    }

    /** Returns the chunks that end all open calls with an error. */
    failCalls(errorText: string): UIMessageChunk[] {
        return Array.from(this.openCalls, (toolCallId) => ({type: 'tool-output-error', toolCallId, errorText}));
    }

    /** Returns the id of a call's part. Two tasks of a run may use the same id for their calls. */
    callId(taskId: string, id: string): string {
        return taskId === this.runId ? id : `${taskId}/${id}`;
    }

    /** Returns the chunk that adds a call to the message, or changes its arguments. */
    drawCall(taskId: string, call: ToolCallChunk, source?: string): UIMessageChunk {
        const toolCallId = this.callId(taskId, call.id);
        const isNew = !this.calls.has(toolCallId);
        this.calls.add(toolCallId);
        this.openCalls.add(toolCallId);
        return {
            type: 'tool-input-available',
            toolCallId,
            toolName: call.tool,
            input: call.arguments,
            providerExecuted: true, // or else the SDK would ask the page to run the tool
            ...(isNew && {providerMetadata: this.metadata(taskId, source)}),
        };
    }

    metadata(taskId: string, source = ''): {vectord: Origin} {
        return {vectord: {source, taskId, delegated: taskId !== this.runId}};
    }

    private takeBack({taskId, step}: StreamEvent): UIMessageChunk[] {
        const before = this.events.length;
        this.events = this.events.filter((event) => event.taskId !== taskId || event.step !== step);
        return this.events.length === before ? [] : this.redraw();
    }

    private keep(event: Shown): void {
        const last = this.events.at(-1);
        if (last && isText(last) && isText(event) && textId(last) === textId(event)) {
            last.chunk += event.chunk;
        } else {
            this.events.push({...event});
        }
    }

    private draw(event: Shown): UIMessageChunk[] {
        const taskId = event.taskId ?? this.runId;
        switch (event.type) {
            case 'truncated':
                return [noticeChunk('truncated')];
            case 'tool_call':
                return [...this.endText(textId(event)), this.drawCall(taskId, event.chunk, event.source)];
            case 'tool_result':
                return this.drawResult(taskId, event.chunk);
            case 'chunk':
                if (isText(event)) return this.drawText(taskId, event);
                return [{type: 'data-chunk', data: {chunk: event.chunk, ...this.metadata(taskId, event.source).vectord}}];
        }
    }

    private drawText(taskId: string, event: Text): UIMessageChunk[] {
        const id = textId(event);
        const delta: UIMessageChunk = {type: 'text-delta', id, delta: event.chunk};
        if (this.openTexts.has(id)) return [delta];

        this.openTexts.add(id);
        return [{type: 'text-start', id, providerMetadata: this.metadata(taskId, event.source)}, delta];
    }

    private endText(id: string): UIMessageChunk[] {
        return this.openTexts.delete(id) ? [{type: 'text-end', id}] : [];
    }

    private drawResult(taskId: string, outcome: ToolResultChunk): UIMessageChunk[] {
        const toolCallId = this.callId(taskId, outcome.id);
        // The SDK refuses a result without its call, which the server may have dropped.
        const chunks = this.calls.has(toolCallId) ? [] : [this.drawCall(taskId, {...outcome, arguments: undefined})];
        this.openCalls.delete(toolCallId);

        if (outcome.denied !== undefined) {
            const approvalId = toolCallId; // the SDK keeps the reason in an approval
            chunks.push(
                {type: 'tool-approval-request', approvalId, toolCallId},
                {type: 'tool-approval-response', approvalId, approved: false, reason: outcome.denied ?? undefined},
                {type: 'tool-output-denied', toolCallId},
            );
        } else if (outcome.error !== undefined) {
            chunks.push({type: 'tool-output-error', toolCallId, errorText: outcome.error});
        } else {
            chunks.push({type: 'tool-output-available', toolCallId, output: outcome.result});
        }
        return chunks;
    }
}

type Text = Extract<StreamEvent<string>, {type: 'chunk'}>;

const isText = (event: Shown): event is Text => event.type === 'chunk' && typeof event.chunk === 'string';

function textId({taskId, step, source}: {taskId?: string; step?: string; source?: string}): string {
    return JSON.stringify([taskId, step, source]);
}
