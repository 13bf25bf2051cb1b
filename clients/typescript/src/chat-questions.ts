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

/** Returns the chunks that ask the open questions of a run. */
export function drawQuestions(answer: Answer, run: Run): UIMessageChunk[] {
    return run.tasks.flatMap((task) => (task.questions ?? []).flatMap((question) => drawQuestion(answer, task, question)));
}

function drawQuestion(answer: Answer, {taskId, attempt}: Task, {name, question, choices}: Question): UIMessageChunk[] {
    const id = addressMark + JSON.stringify({taskId, name, attempt} satisfies Address);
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
