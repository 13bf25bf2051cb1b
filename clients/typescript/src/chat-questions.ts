// Shows the open questions of a run as parts of a message, and finds the replies in those parts.

import type {DynamicToolUIPart, ToolUIPart, UIMessage, UIMessageChunk} from 'ai';
import type {Answer} from './chat-answer.js';
import type {ToolCallChunk} from './events.js';
import type {Run, Task} from './schema.js';

type Question = NonNullable<Task['questions']>[number];
type ToolPart = ToolUIPart | DynamicToolUIPart;

/** Names a question. With `attempt`, a reply never reaches a question that has replaced it. */
interface Address {
    taskId: string;
    name: string;
    attempt: number;
}

/** What a person has replied to a question. */
export interface Reply extends Address {
    response: unknown;
}

/** The chunks that show replies which the server may not have yet, by the id of their question. */
export type Drafts = Record<string, UIMessageChunk>;

/** Begins the id of an approval, or of a part `tool-question`. The address follows as JSON. */
const addressMark = 'vectord-question:';

/** Begins a reason that has changed arguments as JSON. The SDK's approvals have no other field. */
const argumentsMark = 'vectord-arguments:';

/**
 * Approves a call with other arguments than those of the model:
 *
 *     addToolApprovalResponse(approveWith(part.approval.id, {euros: 20}));
 */
export function approveWith(id: string, changed: Record<string, unknown>): {id: string; approved: true; reason: string} {
    return {id, approved: true, reason: argumentsMark + JSON.stringify(changed)};
}

/** Returns the chunks that ask the open questions of a run, each with its draft if it has one. */
export function drawQuestions(answer: Answer, run: Run, drafts: Drafts = {}): UIMessageChunk[] {
    return run.tasks.flatMap(({taskId, attempt, questions}) => (questions ?? []).flatMap((question) => {
        const id = addressMark + JSON.stringify({taskId, name: question.name, attempt} satisfies Address);
        return drawQuestion(answer, id, taskId, question).concat(drafts[id] ?? []);
    }));
}

function drawQuestion(answer: Answer, id: string, taskId: string, {question, choices}: Question): UIMessageChunk[] {
    const isApproval = isCall(question) && choices?.some((choice) => choice === 'approve' || choice === 'deny');
    if (!isApproval) {
        const providerMetadata = answer.metadata(taskId);
        return [{type: 'tool-input-available', toolCallId: id, toolName: 'question', input: {question, choices}, providerMetadata}];
    }

    // The stream may lack the call. And the person must see the very arguments that they approve.
    const call = answer.drawCall(taskId, question);
    return [call, {type: 'tool-approval-request', approvalId: id, toolCallId: answer.callId(taskId, question.id)}];
}

function isCall(question: unknown): question is ToolCallChunk {
    const {id, tool} = (question ?? {}) as Partial<ToolCallChunk>;
    return typeof id === 'string' && typeof tool === 'string';
}

/** Reports whether the last message has questions, and a reply to each of them. */
export function hasAllReplies({messages}: {messages: UIMessage[]}): boolean {
    const asking = askingParts(messages.at(-1));
    return asking.length > 0 && asking.every(({part}) => responseOf(part) !== undefined);
}

/** Returns the replies in a message. They stay there until the answer is drawn again. */
export function repliesIn(message: UIMessage | undefined): Reply[] {
    const replies = askingParts(message).map(({part, address}) => ({...address, response: responseOf(part)}));
    return replies.filter(({response}) => response !== undefined);
}

/** Returns the replies in a message in a form that can be drawn again after a reload. */
export function draftsIn(message: UIMessage | undefined): Drafts {
    const drafts: Drafts = {};
    for (const {part} of askingParts(message)) {
        if (part.state === 'output-available') {
            drafts[part.toolCallId] = {type: 'tool-output-available', toolCallId: part.toolCallId, output: part.output};
        } else if (part.state === 'approval-responded') {
            const {id, approved, reason} = part.approval;
            drafts[id] = {type: 'tool-approval-response', approvalId: id, approved, reason};
        }
    }
    return drafts;
}

function askingParts(message: UIMessage | undefined): {part: ToolPart; address: Address}[] {
    const tools = message?.parts.filter((part): part is ToolPart => 'toolCallId' in part) ?? [];
    return tools.flatMap((part) => {
        const id = part.approval?.id ?? part.toolCallId;
        if (!id.startsWith(addressMark)) return [];
        return [{part, address: JSON.parse(id.slice(addressMark.length)) as Address}];
    });
}

/** Returns the response for the server, or undefined if the person has not replied yet. */
function responseOf(part: ToolPart): unknown {
    if (part.state === 'output-available') return part.output;
    if (part.state !== 'approval-responded') return undefined;

    const {approved, reason} = part.approval;
    if (!approved) return reason ? {type: 'deny', message: reason} : 'deny';
    if (!reason?.startsWith(argumentsMark)) return 'approve';
    return {type: 'approve', arguments: JSON.parse(reason.slice(argumentsMark.length)) as unknown};
}
