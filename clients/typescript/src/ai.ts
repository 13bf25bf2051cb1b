/*
 * Runs agents of Vercel's AI SDK as the steps of a task.
 *
 * The SDK's `generateText` drives the loop, and a model call may stream inside its step. With
 * `streamText`, a run whose later call has failed would resolve with the words of an earlier one.
 *
 * After a deployment, a replay of that loop may decide otherwise: a tool needs no approval any
 * more, or accepts input that it had refused. So a question about a call still counts, and a call
 * in a turn that is over parks the task.
 */

import * as ai from 'ai';
import {Approvals, own, type Settings} from './ai-approvals.js';
import {argumentsIn, Calls, stepOf} from './ai-calls.js';
import {Contexts} from './ai-contexts.js';
import {Hooks} from './ai-hooks.js';
import {generated, type Model, revive, streamed, streamsTheSame} from './ai-model.js';
import {fitsOldStart, nameRun} from './ai-runs.js';
import {type InnerTask, notDurable, RunSteps, type Task} from './ai-steps.js';
import {durableTool, givenToTools} from './ai-tools.js';
import type {StepContext, StepOptions} from './index.js';
import {checked, refuseUnknown} from './options.js';

export {delegationTool, type DelegationToolOptions} from './ai-tools.js';

/** Names the steps of a run, and says how they are tried. */
export interface RunOptions<Tools = ai.ToolSet> {
    /**
     * Identifies the run, begins the names of its steps, and is the `source` in the stream. Without
     * it, the run goes by the agent's id and its input.
     */
    name?: string;
    /** This is none of the runs that earlier code has stored. */
    isNew?: boolean;
    /** The options of each model call. The SDK's `maxRetries` is the default for `retries`. */
    model?: StepOptions;
    /** The options of each tool, whose `retries` are 0 by default. */
    tools?: {[Name in keyof Tools]?: StepOptions};
    /** What goes to the task's stream: text and tools (the default), only `text`, or nothing. */
    stream?: boolean | 'text';
    /**
     * Whether to call the model as `agent.stream` does, so that its words appear one by one. By
     * default, that happens unless it has middleware. With `true`, only `wrapStream` runs.
     */
    live?: boolean;
}

type Context = Record<string, unknown>;
type Repair = NonNullable<Settings['repairToolCall']>;

/** The settings that a replay could not reproduce, and what to use instead. */
const refused = {
    timeout: 'the timeout of a step, such as {model: {timeout}}',
    abortSignal: 'client.tasks.cancel',
    experimental_steering: 'task.receive between two runs',
    experimental_sandbox: 'tools that connect to the sandbox themselves',
    experimental_toolCallers: 'tools that the model calls directly',
};

/**
 * Like the SDK's `generateText`, but each call of a model or a tool is a step. Text, calls and
 * results go to the task's stream. Each approval is a question.
 */
export function generateText<Tools extends ai.ToolSet, Runtime extends Context = Context, Output extends ai.OutputInterface = ai.OutputInterface<string, string>>(
    task: Task,
    settings: Parameters<typeof ai.generateText<Tools, Runtime, Output>>[0],
    options: RunOptions<NoInfer<Tools>> = {},
): Promise<ai.GenerateTextResult<Tools, Runtime, Output>> {
    return new Promise((resolve, reject) => {
        const run = new Run(task as InnerTask, options as RunOptions, undefined, reject);
        run.finish(run.settings(settings).then(ai.generateText<Tools, Runtime, Output>)).then(resolve, reject);
    });
}

/** Like `agent.generate`, with the steps, the stream and the questions of `generateText`. */
export function generate<Options, Tools extends ai.ToolSet, Runtime extends Context, Output extends ai.OutputInterface>(
    task: Task,
    agent: ai.ToolLoopAgent<Options, Tools, Runtime, Output>,
    call: Parameters<ai.ToolLoopAgent<Options, Tools, Runtime, Output>['generate']>[0],
    options: RunOptions<NoInfer<Tools>> = {},
): Promise<ai.GenerateTextResult<Tools, Runtime, Output>> {
    return new Promise((resolve, reject) => {
        if (!((agent as object) instanceof ai.ToolLoopAgent) && agent.constructor.name === ai.ToolLoopAgent.name) {
            throw notDurable('the agent comes from a second copy of the package ai (see npm ls ai): if vectord is a link to a folder, install the result of npm pack instead');
        }
        if (!(agent instanceof ai.ToolLoopAgent) || agent.generate !== ai.ToolLoopAgent.prototype.generate) {
            throw notDurable('only the loop of a ToolLoopAgent can be replayed');
        }
        const run = new Run(task as InnerTask, options as RunOptions, agent.id, reject);
        run.check(call);
        const settings = run.hooks.durable(agent.settings as ai.ToolLoopAgentSettings<Options, Tools, Runtime, Output>, 'agent.');
        const prepareCall: typeof settings.prepareCall = async (given) => run.settings((await settings.prepareCall?.(given)) ?? given, given.options);
        run.finish(new ai.ToolLoopAgent({...settings, prepareCall}).generate(run.hooks.durable(call))).then(resolve, reject);
    });
}

/** Turns the calls of one run of an agent into steps. */
class Run {
    readonly hooks: Hooks;
    private readonly steps: RunSteps;
    private readonly calls: Calls;
    private readonly contexts: Contexts;

    constructor(
        private readonly task: InnerTask,
        private readonly options: RunOptions,
        private readonly agent: string | undefined,
        reject: (error: unknown) => void,
    ) {
        checked(() => checkOptions(options));

        this.contexts = new Contexts(task);
        this.steps = new RunSteps(task, this.contexts, reject);
        this.calls = new Calls(this.steps, options.stream ?? true);
        this.hooks = new Hooks(this.steps);
    }

    /** Throws unless a replay can reproduce a run with these settings. */
    check(settings: object): void {
        const {canHaveSteps, currentStep, signal} = this.task;
        if (!canHaveSteps) throw notDurable(`an agent cannot have steps inside the step ${currentStep}: give that step {hasSteps: true}`);

        for (const [name, instead] of Object.entries(refused)) {
            const value = (settings as Context)[name];
            const isOurs = value === signal || givenToTools.has(value as object);
            if (value !== undefined && !isOurs) throw notDurable(`${name} cannot be replayed: use ${instead}`);
        }
    }

    /** Names the run, and returns a copy of its settings whose calls use the task. */
    async settings<Given extends object>(given: Given, callOptions?: unknown): Promise<Given> {
        this.check(given);
        const settings = given as Settings;
        const {tools, prepareStep, maxRetries, runtimeContext, toolsContext} = settings;
        const repair = settings.repairToolCall ?? settings.experimental_repairToolCall;
        const approvals = new Approvals(this.steps, this.calls, settings);
        this.contexts.current = {runtimeContext, toolsContext};
        this.steps.identity = await nameRun(this.task, {...this.options, agent: this.agent}, settings, callOptions);

        const durable: Partial<Settings> = {
            maxRetries: 0,
            tools: tools && this.tools(tools),
            toolApproval: (request) => approvals.decide(request),
            repairToolCall: repair && ((broken) => this.repair(repair, broken)),
            prepareStep: async (step) => {
                await this.endTurn(step.responseMessages, {isLast: false});

                const prepared = await prepareStep?.(step);
                this.contexts.current = {
                    runtimeContext: prepared?.runtimeContext ?? step.runtimeContext,
                    toolsContext: prepared?.toolsContext ?? step.toolsContext,
                };
                return {...prepared, model: this.model(prepared?.model ?? step.model, maxRetries)};
            },
        };
        return {...this.hooks.durable(given), ...durable};
    }

    /** Waits for the SDK's loop, and ends its last turn. */
    async finish<Result extends {responseMessages: readonly ai.ModelMessage[]}>(loop: Promise<Result>): Promise<Result> {
        const result = await loop.finally(() => Object.assign(this.steps.identity ?? {}, {hasEnded: true}));
        await this.endTurn(result.responseMessages, {isLast: true});
        return result;
    }

    /**
     * Parks the task if the replay has skipped a stored call. The model would read that it has
     * failed, and might make it again.
     */
    private async endTurn(messages: readonly ai.ModelMessage[], position: {isLast: boolean}): Promise<void> {
        const skipped = this.calls.latest.filter(({stages}) => !stages.has('tool'));
        const reached = this.calls.latest.filter(({stages}) => stages.has('tool')).map((call) => stepOf('tool', call));
        const lost = skipped.map((call) => stepOf('tool', call)).find((name) => this.steps.has(name) && !reached.includes(name));
        if (lost) await this.steps.park(lost, 'has called a tool that is gone, or that now refuses this call');

        await this.calls.reportTurn(messages, position);
    }

    private model(given: ai.LanguageModel, retries: number | undefined): Model {
        const model = typeof given === 'string' ? (globalThis.AI_SDK_DEFAULT_PROVIDER ?? ai.gateway).languageModel(given) : given;
        const respond = (this.options.live ?? streamsTheSame(model)) ? streamed : generated;

        const wrapGenerate: ai.LanguageModelMiddleware['wrapGenerate'] = async ({model, params}) => {
            const turn = ++this.steps.turn;
            const call = async ({signal}: StepContext) => {
                const response = await respond(model, {...params, abortSignal: signal}, (text) => this.calls.showText(text));
                for (const one of this.calls.in(response, turn)) await this.calls.showCall(one);
                return response;
            };

            const stored = await this.steps.run(`model ${turn}`, call, {retries, ...this.options.model});
            if (this.options.name === undefined && !fitsOldStart(stored, this.steps.identity, model.modelId, params, this.contexts.current)) {
                await this.steps.park('model 1', `has the answer to another prompt or context: if this is that run, give it {name: '${this.steps.identity.run}'}`);
            }

            const response = revive(stored);
            if (response.content.some(({type}) => type === 'tool-approval-request')) {
                throw notDurable('a tool that the provider runs cannot ask for approval: use a tool with execute');
            }

            this.calls.beginTurn(this.calls.in(response, turn));
            return response;
        };
        return ai.wrapLanguageModel({model, middleware: {wrapGenerate}});
    }

    private tools(given: ai.ToolSet): ai.ToolSet {
        const durable = (name: string) => durableTool(this.steps, this.calls, name, this.hooks.durable(given[name]!), own(this.options.tools, name));
        return Object.fromEntries(Object.keys(given).map((name) => [name, durable(name)]));
    }

    private async repair(repair: Repair, broken: Parameters<Repair>[0]): ReturnType<Repair> {
        const call = this.calls.reach('repair', broken.toolCall);
        const fieldsOf = ({toolName, input}: typeof broken.toolCall) => ({tool: toolName, arguments: argumentsIn(input)});

        const repaired = await this.steps.run(stepOf('repair', call), async () => {
            const toolCall = await repair(broken);
            if (toolCall) await this.calls.showCall({...call, ...fieldsOf(toolCall)});
            return toolCall;
        });

        if (repaired) Object.assign(call, fieldsOf(repaired), {toolCallId: repaired.toolCallId});
        return repaired;
    }
}

function checkOptions(options: RunOptions): void {
    refuseUnknown('a run', options, ['name', 'isNew', 'model', 'tools', 'stream', 'live']);
    if (![undefined, true, false, 'text'].includes(options.stream)) throw new TypeError(`stream is ${options.stream}, expected true, false or 'text'`);

    for (const [name, given] of Object.entries(options.tools ?? {})) {
        if (given !== undefined && typeof given !== 'object') throw new TypeError(`the options of the tool ${name} must be those of a step`);
    }
}
