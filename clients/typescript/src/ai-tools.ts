/* Runs the tools of the AI SDK as steps that may have steps of their own. */

import * as ai from 'ai';
import {type Call, type Calls, stepOf} from './ai-calls.js';
import type {Contexts} from './ai-contexts.js';
import {notDurable, type RunSteps} from './ai-steps.js';
import {pack, unpack} from './ai-values.js';
import {ChildFailed, currentTask, type DelegateOptions, Fail, NotForMe, Retry, StepFailed, type StepOptions} from './index.js';
import {byteLength} from './limits.js';
import {codeOf} from './outcomes.js';
import {messageOf} from './thrown.js';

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

/** The result of a tool's step. It has an error only if a failed step would lose something. */
type Outcome = {output: unknown} | {thrown: unknown} | {error: {name: string; message: string}};

export class Tools {
    constructor(
        private readonly steps: RunSteps,
        private readonly calls: Calls,
        private readonly contexts: Contexts,
        /** Reports whether the task has the model's call that follows the present turn. */
        private readonly isTurnOver: () => boolean,
    ) {}

    /** Returns a copy of a tool that runs in a step. */
    durable(tool: Tool, toolName: string, options: StepOptions | undefined): Tool {
        if (backgroundMark in tool) {
            throw notDurable(`with the tool ${toolName}, the order of results depends on their timing: use task.spawn in a tool`);
        }
        if (!tool.execute) return tool;

        const execute = async (input: unknown, execution: Execution) => {
            const call = this.calls.reach('tool', {toolCallId: execution.toolCallId, toolName, input});
            const outcome = await this.step(tool, call, input, execution, {retries: 0, input, ...options, hasSteps: true});
            if ('error' in outcome) throw Object.assign(new Error(outcome.error.message), {name: outcome.error.name});
            if ('thrown' in outcome) throw unpack(outcome.thrown);

            if (!tool.toModelOutput) call.stages.add('result');
            return unpack(outcome.output);
        };
        return {...tool, execute} as Tool;
    }

    private async step(tool: Tool, call: Call, input: unknown, execution: Execution, {parse, ...options}: StepOptions): Promise<Outcome> {
        const name = stepOf('tool', call);
        if (!this.steps.has(name) && this.isTurnOver()) {
            await this.steps.park(name, 'would call a tool now, although the agent has gone on without that call');
        }

        const run = async ({signal}: {signal: AbortSignal}, hasChanges: () => boolean): Promise<Outcome> => {
            givenToTools.add(signal).add(execution.messages);
            if (call.isFromHistory) await this.calls.showCall(call);

            try {
                const output = await lastOf(tool.execute!(input as never, {...execution, abortSignal: signal} as never));
                if (!tool.toModelOutput) await this.calls.showOutcome(call, {result: output});
                return {output: pack(output)};
            } catch (error) {
                if (signal.aborted || isForWorker(error)) throw error;
                return this.failure(error, options, hasChanges());
            }
        };
        const parseOutput = parse && (async (stored: unknown) => {
            const outcome = stored as Outcome;
            return 'output' in outcome ? {...outcome, output: pack(await parse(unpack(outcome.output)))} : outcome;
        });

        try {
            return await this.contexts.step(name, run, {...options, parse: parseOutput});
        } catch (error) {
            if (!(error instanceof StepFailed)) return this.steps.halt(error);

            // The model reads the name and the message, as it would without a task.
            throw Object.assign(new Error(error.message, {cause: error}), {name: error.code});
        }
    }

    /** Throws the error of a tool, unless its step must store more than a failed step can. */
    private failure(error: unknown, {retries}: StepOptions, hasChanges: boolean): Outcome {
        const isFinal = retries === 0 || error instanceof Fail;
        if (isFinal && !(error instanceof Error)) return {thrown: pack(error)};
        if (isFinal && hasChanges) return {error: {name: codeOf(error), message: messageOf(error)}};

        if (hasChanges) this.steps.task.log('a context has changed during this failed try, and a replay would not restore that', 'warning');
        throw error;
    }
}

function isForWorker(error: unknown): boolean {
    return error instanceof Retry || error instanceof NotForMe || codeOf(error) === 'not_durable';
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
