/* Runs the tools of the AI SDK as steps that may have steps of their own. */

import * as ai from 'ai';
import {type Call, type Calls, stepOf} from './ai-calls.js';
import {notDurable, type RunSteps} from './ai-steps.js';
import {pack, unpack} from './ai-values.js';
import {ChildFailed, currentTask, type DelegateOptions, Fail, type StepFailed, type StepOptions} from './index.js';
import {byteLength} from './limits.js';

const jobBytesMax = 64 << 10;

/** Marks a provider's tool that lets the model go on while other tools run. */
const backgroundMark = Symbol.for('vercel.ai.tool.asyncToolExecution');

const delegationDescription =
    'Gives a job to the specialist who fits it best, and returns the result. The specialist sees only the job, ' +
    'so say first what must be done, and then all that is needed for it. Make one call for each job.';

/** The signals and the messages that tools have got in their steps. Tools pass them on. */
export const givenToTools = new WeakSet<object>();

type Tool = ai.ToolSet[string];
type Execution = Parameters<ai.ToolExecuteFunction<unknown, unknown, unknown>>[1];

/** How a tool's step has ended. The first release has also stored an `error` as a result. */
type Outcome = {output: unknown} | {thrown: unknown} | {error: {name: string; message: string; cause?: unknown}};

/** @internal Returns a copy of a tool that runs in a step. */
export function durableTool(steps: RunSteps, calls: Calls, toolName: string, tool: Tool, {retries = 0, parse, ...options}: StepOptions = {}): Tool {
    if (backgroundMark in tool) throw notDurable(`with the tool ${toolName}, the order of results depends on their timing: use task.spawn in a tool`);

    const run = async (call: Call, input: unknown, execution: Execution, signal: AbortSignal): Promise<Outcome> => {
        givenToTools.add(signal).add(execution.messages);
        if (call.isFromHistory) await calls.showCall(call);

        try {
            const output = await lastOf(tool.execute!(input as never, {...execution, abortSignal: signal} as never));
            if (!tool.toModelOutput) await calls.showOutcome(call, {result: output});
            return {output: pack(output)};
        } catch (error) {
            if (error instanceof Error || signal.aborted || retries > 0) throw error;
            return {thrown: pack(error)}; // a failed step can store only an Error
        }
    };
    const parseOutput = parse && (async (stored: unknown) => {
        const outcome = stored as Outcome;
        return 'output' in outcome ? {output: pack(await parse(unpack(outcome.output)))} : outcome;
    });

    const execute = async (input: unknown, execution: Execution) => {
        const call = calls.reach('tool', {toolCallId: execution.toolCallId, toolName, input});
        const name = stepOf('tool', call);
        if (!steps.has(name) && steps.isTurnOver) await steps.park(name, 'would call a tool now, although the agent has gone on without that call');

        const stepOptions = {input, ...options, retries, parse: parseOutput, hasSteps: true};
        const outcome = await steps.run(name, ({signal}) => run(call, input, execution, signal), stepOptions, {keepsChanges: true})
            .catch((cause: StepFailed): Outcome => ({error: {name: cause.code, message: cause.message, cause}}));

        // The model reads the name and the message, as it would without a task.
        if ('error' in outcome) throw Object.assign(new Error(outcome.error.message, outcome.error), {name: outcome.error.name});
        if ('thrown' in outcome) throw unpack(outcome.thrown);

        if (!tool.toModelOutput) call.stages.add('result');
        return unpack(outcome.output);
    };
    return tool.execute ? ({...tool, execute} as Tool) : tool;
}

/** Returns the result of a tool. For a generator, that is its last value. */
async function lastOf(result: unknown): Promise<unknown> {
    if (!(Symbol.asyncIterator in Object(result))) return result;

    let last;
    for await (last of result as AsyncIterable<unknown>);
    return last;
}

export interface DelegationToolOptions extends Omit<DelegateOptions, 'payload'> {
    /** Tells the model when to use the tool. */
    description?: string;
}

/**
 * Returns a tool that gives a job to the function that fits its words best, with `task.delegate`.
 * If nobody fits or the specialist fails, the model reads that as the tool's error.
 */
export function delegationTool({description = delegationDescription, ...options}: DelegationToolOptions = {}): ai.Tool<{job: string}, unknown> {
    const inputSchema = ai.jsonSchema<{job: string}>({
        type: 'object',
        properties: {job: {type: 'string'}},
        required: ['job'],
        additionalProperties: false,
    });

    const execute = async (input: {job: string}, {messages}: {messages: object}) => {
        const task = currentTask();
        if (!task || !givenToTools.has(messages)) throw notDurable('a tool can delegate only if its agent runs with generate or generateText of vectord/ai');

        const job: unknown = input?.job;
        if (typeof job !== 'string' || !job.trim() || byteLength(job) > jobBytesMax) {
            throw notDelegated(`The job needs a text of 1 to ${jobBytesMax} bytes.`);
        }

        try {
            return await task.delegate('job', job, options);
        } catch (error) {
            if (!(error instanceof ChildFailed)) throw error;
            throw notDelegated(explain(error, {isElsewhere: (options.queue ?? task.queue) !== task.queue}));
        }
    };
    return ai.tool({description, inputSchema, execute});
}

const notDelegated = (message: string) => new Fail(message, {code: 'NotDelegated'});

function explain({error: {code, message}}: ChildFailed, {isElsewhere}: {isElsewhere: boolean}): string {
    if (code === 'no_eligible_agent' || code === 'delegated_too_often') {
        return `${message}. Do the job yourself, describe it differently, or say that it cannot be done.`;
    }

    // The readers of this queue may have no access to the errors of another.
    const reason = isElsewhere || !message ? code : `${code}: ${message}`;
    return `The specialist has failed (${reason}).`;
}
