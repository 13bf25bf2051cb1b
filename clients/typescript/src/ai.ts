/*
 * Runs agents of Vercel's AI SDK as the steps of a task.
 *
 * The SDK's `generateText` drives the loop, and each model call streams inside its step. With
 * `streamText`, a run whose later call has failed would resolve with the words of an earlier one.
 *
 * After a deployment, a replay of that loop may decide otherwise: a tool needs no approval any
 * more, or accepts input that it had refused. So a question about a call still counts, and a call
 * in a turn that is over parks the task.
 */

import * as ai from 'ai';
import {digest} from './digest.js';
import {Fail, type RunningTask, type StepContext, StepFailed, type StepOptions} from './index.js';
import {canonical} from './json.js';

/** Names the steps of a run, and says how they are tried. */
export interface RunOptions<Tools = ai.ToolSet> {
    /** Begins the names of the steps. The default is the agent's id, or `agent`. */
    name?: string;
    /** The options of each model call. The SDK's `maxRetries` is the default for `retries`. */
    model?: StepOptions;
    /**
     * The options of each tool, whose `retries` are 0 by default. With `false`, a tool is no step
     * and runs in each replay, so it can have steps, waits and agents of its own.
     */
    tools?: {[Name in keyof Tools]?: StepOptions | false};
}

type Task = Pick<RunningTask, 'step' | 'ask' | 'stream' | 'signal' | 'currentStep' | 'hasStep' | 'park'>;
type Context = Record<string, unknown>;
type Settings = Parameters<typeof ai.generateText<ai.ToolSet>>[0];
type Model = ReturnType<typeof ai.wrapLanguageModel>;
type Response = Awaited<ReturnType<Model['doGenerate']>>;
type Content = Response['content'][number];
type Stream = Awaited<ReturnType<Model['doStream']>>['stream'];
type Call = {toolName: string; toolCallId: string; input: unknown};

const chunks = /.{1,8192}/gsu; // short enough for `task.stream`
const toolNameMax = 40; // characters in the name of a step, which a call's place makes unique

/** The settings that a replay could not reproduce, and what to use instead. */
const refused = {
    timeout: 'the timeout of a step, such as {model: {timeout}}',
    abortSignal: 'client.tasks.cancel',
    experimental_steering: 'task.receive between two runs',
    experimental_sandbox: 'tools that connect to the sandbox themselves',
    experimental_toolCallers: 'tools that the model calls directly',
};

/**
 * Like the SDK's `generateText`, but each call of a model or a tool is a step. The model's text
 * goes to the task's stream, and each approval is a question with the choices `approve` and `deny`.
 */
export function generateText<Tools extends ai.ToolSet, Runtime extends Context = Context, Output extends ai.OutputInterface = ai.OutputInterface<string, string>>(
    task: Task,
    settings: Parameters<typeof ai.generateText<Tools, Runtime, Output>>[0],
    options: RunOptions<NoInfer<Tools>> = {},
): Promise<ai.GenerateTextResult<Tools, Runtime, Output>> {
    return new Promise((resolve, reject) => {
        const run = new Run(task, options as RunOptions, reject);
        ai.generateText<Tools, Runtime, Output>(run.settings(settings)).then(resolve, reject);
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
        const run = new Run(task, {name: agent.id, ...options} as RunOptions, reject);
        run.check(call);
        const settings = agent.settings as ai.ToolLoopAgentSettings<Options, Tools, Runtime, Output>;
        const prepareCall: typeof settings.prepareCall = async (given) => run.settings((await settings.prepareCall?.(given)) ?? given);
        new ai.ToolLoopAgent({...settings, prepareCall}).generate(call).then(resolve, reject);
    });
}

/** Turns the calls of one run of an agent into steps. */
class Run {
    private turn = 0;
    /** The turn and the position of each tool call, such as `2.1`, by its id. Ids may repeat. */
    private readonly places = new Map<string, string>();
    /** After a rerun, a call with other input at the same place must get another idempotency key. */
    private readonly digests = new Map<string, string>();
    /** The names that the steps of the model's calls would have, until their tools run. */
    private readonly unreached = new Set<string>();

    constructor(
        private readonly task: Task,
        private readonly options: RunOptions,
        private readonly reject: (error: unknown) => void,
    ) {}

    /** Throws unless a replay can reproduce a run with these settings. */
    check(settings: object): void {
        const step = this.task.currentStep;
        if (step !== undefined) throw notDurable(`an agent cannot have steps inside the step ${step}: for a tool, pass {tools: {NAME: false}}`);
        for (const [name, instead] of Object.entries(refused)) {
            const value = (settings as Context)[name];
            if (value !== undefined && value !== this.task.signal) throw notDurable(`${name} cannot be replayed: use ${instead}`);
        }
    }

    /** Returns a copy of the settings whose models, tools and approvals use the task. */
    settings<Given extends object>(given: Given): Given {
        this.check(given);
        const {tools, toolApproval, prepareStep, maxRetries, experimental_repairToolCall, repairToolCall = experimental_repairToolCall} = given as Settings;
        const durable: Partial<Settings> = {
            maxRetries: 0,
            tools: tools && mapValues(tools, (tool, name) => this.tool(tool, name)),
            toolApproval: typeof toolApproval === 'function'
                ? (request) => this.approve(request.toolCall, () => toolApproval(request))
                : mapValues(tools ?? {}, (tool, name) => this.approval(name, (toolApproval?.[name] as Rule | undefined) ?? ruleOf(tool))),
            repairToolCall: repairToolCall && ((broken) => this.step(this.nameOf('repair', broken.toolCall), () => repairToolCall(broken))),
            prepareStep: async (step) => {
                const prepared = await prepareStep?.(step);
                return {...prepared, model: this.model(prepared?.model ?? step.model, maxRetries)};
            },
        };
        return {...given, ...durable};
    }

    private model(given: ai.LanguageModel, retries: number | undefined): Model {
        const wrapGenerate: ai.LanguageModelMiddleware['wrapGenerate'] = async ({model, params}) => {
            await this.parkAfterLostCall();
            const call = async ({signal}: StepContext) => this.collect((await model.doStream({...params, abortSignal: signal})).stream);
            const response = revive(await this.step(`${this.name}/model ${++this.turn}`, call, {retries, ...this.options.model}));
            if (response.content.some(({type}) => type === 'tool-approval-request')) {
                throw notDurable('a tool that the provider runs cannot ask for approval: use a tool with execute');
            }
            const calls = response.content.filter((part) => part.type === 'tool-call');
            for (const [i, {toolCallId, toolName, input}] of calls.entries()) {
                this.places.set(toolCallId, `${this.turn}.${i + 1}`);
                this.digests.set(toolCallId, (await digest(canonicalInput(input))).slice(0, 6));
                this.unreached.add(this.nameOf('tool', {toolCallId, toolName}));
            }
            return response;
        };
        const model = typeof given === 'string' ? (globalThis.AI_SDK_DEFAULT_PROVIDER ?? ai.gateway).languageModel(given) : given;
        return ai.wrapLanguageModel({model, middleware: {wrapGenerate}});
    }

    /**
     * Parks the task if the replay has skipped a stored call. The model would read that it has
     * failed, and might make it again.
     */
    private async parkAfterLostCall(): Promise<void> {
        try {
            const lost = [...this.unreached].find((name) => this.task.hasStep(name));
            if (lost) this.task.park(`the step ${lost} has called a tool that is gone, or that now refuses this call`);
        } catch (error) {
            await this.halt(error);
        }
    }

    /** Sends the text of a response to the task's stream, and returns the whole response. */
    private async collect(stream: Stream): Promise<Response> {
        const response: Partial<Response> = {warnings: []};
        const content: Content[] = [];
        const blocks = new Map<string, Extract<Content, {type: 'text' | 'reasoning'}>>();
        for await (const part of stream) {
            switch (part.type) {
                case 'text-start': case 'text-delta': case 'text-end':
                case 'reasoning-start': case 'reasoning-delta': case 'reasoning-end': {
                    const type = part.type.startsWith('text') ? 'text' : 'reasoning';
                    const key = `${type} ${part.id}`;
                    if (part.type === `${type}-start` || !blocks.has(key)) content.push(blocks.set(key, {type, text: ''}).get(key)!);
                    const block = blocks.get(key)!;
                    block.providerMetadata = part.providerMetadata ?? block.providerMetadata;
                    if ('delta' in part) block.text += part.delta;
                    if ('citations' in part) Object.assign(block, {citations: part.citations});
                    if (part.type === 'text-delta') for (const chunk of part.delta.match(chunks) ?? []) await this.task.stream(chunk);
                    break;
                }
                case 'file': case 'reasoning-file':
                    content.push(part.data.type === 'data' ? {...part, data: {type: 'data', data: base64(part.data.data)}} : part);
                    break;
                case 'tool-call': case 'tool-result': case 'tool-approval-request': case 'source': case 'custom':
                    content.push(part);
                    break;
                case 'stream-start': case 'finish':
                    Object.assign(response, part, {type: undefined});
                    break;
                case 'response-metadata':
                    response.response = {...response.response, ...part, ...{type: undefined}};
                    break;
                case 'error':
                    throw part.error;
            }
        }
        if (!response.finishReason || response.finishReason.unified === 'error') throw new Error('the response of the model broke off');
        return {...response, content} as Response;
    }

    private tool(tool: ai.ToolSet[string], toolName: string): ai.ToolSet[string] {
        if (!tool.execute) return tool;
        const options = this.options.tools?.[toolName];
        const execute: ai.ToolExecuteFunction<unknown, unknown, unknown> = async (input, call) => {
            const run = ({signal}: {signal: AbortSignal}) => lastOf(tool.execute!(input as never, {...call, abortSignal: signal} as never));
            try {
                const name = this.nameOf('tool', {...call, toolName});
                this.unreached.delete(name);
                if (options === false) return await run(this.task);
                if (!this.task.hasStep(name) && this.task.hasStep(`${this.name}/model ${this.turn + 1}`)) {
                    this.task.park(`the step ${name} would call a tool now, although the agent has gone on without that call`);
                }
                return await this.task.step(name, run, {retries: 0, input, ...options});
            } catch (error) {
                if (!(error instanceof StepFailed) || error.code === 'not_durable') return this.halt(error);
                // The model reads the name and the message, as it would without a task.
                throw Object.assign(new Error(error.message, {cause: error}), {name: error.code});
            }
        };
        return {...tool, execute} as ai.ToolSet[string];
    }

    private approval(toolName: string, rule: ai.ToolApprovalStatus | Rule): Rule {
        return (input, call) => this.approve({...call, toolName, input}, typeof rule === 'function' ? () => rule(input, call) : rule);
    }

    /** Asks people if the rule says so. Steps that the task has come before the rule. */
    private async approve(call: Call, rule: ai.ToolApprovalStatus | (() => ReturnType<Rule>)): Promise<ai.ToolApprovalStatus> {
        const has = (kind: string) => this.task.hasStep(this.nameOf(kind, call));
        const isChecked = has('check') || (typeof rule === 'function' && !has('approval') && !has('tool'));
        const decide = async () => (typeof rule === 'function' ? rule() : rule);
        const status = (isChecked ? await this.step(this.nameOf('check', call), decide) : typeof rule === 'function' ? undefined : rule) ?? undefined;
        const type = typeof status === 'object' ? status.type : status;
        if (!has('approval')) {
            if (has('tool') && type !== 'approved') return undefined;
            if (type !== 'user-approval') return status;
        }
        const question = {tool: call.toolName, arguments: call.input};
        const answer = await this.task.ask(question, {name: this.nameOf('approval', call), choices: ['approve', 'deny']}).catch((error) => this.halt(error));
        return answer === 'approve' ? 'approved' : 'denied';
    }

    private step<Result>(name: string, run: (context: StepContext) => Promise<Result>, options?: StepOptions): Promise<Result> {
        const result = this.task.step(name, run, options) as Promise<Result>;
        return result.catch((error) => (error instanceof StepFailed ? Promise.reject(error) : this.halt(error)));
    }

    /**
     * Ends the run with an error such as `Suspended`, and leaves the SDK waiting forever. The SDK
     * would give that error to the model and to the callbacks, as if a call had failed.
     */
    private halt(error: unknown): Promise<never> {
        this.reject(error);
        return new Promise(() => {});
    }

    private get name(): string {
        return this.options.name ?? 'agent';
    }

    private nameOf(kind: string, {toolCallId, toolName}: Omit<Call, 'input'>): string {
        // A call has no place if it comes from the messages with which the run began.
        const name = `${this.name}/${kind} ${this.places.get(toolCallId) ?? toolCallId} ${toolName.slice(0, toolNameMax)}`;
        return kind === 'tool' && this.digests.has(toolCallId) ? `${name} ${this.digests.get(toolCallId)}` : name;
    }
}

type Rule = ai.SingleToolApprovalFunction<unknown, unknown, unknown>;

/** Returns a tool's own `needsApproval` in the form of `toolApproval`. */
function ruleOf({needsApproval}: ai.ToolSet[string]): ai.ToolApprovalStatus | Rule {
    const statusOf = (needed: boolean | undefined) => (needed ? 'user-approval' : undefined);
    if (typeof needsApproval !== 'function') return statusOf(needsApproval);
    return async (input, call) => statusOf(await needsApproval(input as never, {...call, context: call.toolContext as never}));
}

/** Returns the JSON of a tool's input without the model's choice of spaces and order. */
function canonicalInput(json: string): string {
    try {
        return canonical(JSON.parse(json));
    } catch {
        return json;
    }
}

/** Restores the dates and URLs of a stored response, which JSON has turned into strings. */
function revive(stored: Response): Response {
    if (stored.response?.timestamp) stored.response.timestamp = new Date(stored.response.timestamp);
    for (const part of stored.content) {
        if ((part.type === 'file' || part.type === 'reasoning-file') && part.data.type === 'url') part.data.url = new URL(part.data.url);
    }
    return stored;
}

/** Returns the result of a tool. For a generator, that is its last value. */
async function lastOf(result: unknown): Promise<unknown> {
    if (!(Symbol.asyncIterator in Object(result))) return result;
    let last;
    for await (last of result as AsyncIterable<unknown>);
    return last;
}

function mapValues<From, To>(record: Record<string, From>, convert: (value: From, key: string) => To): Record<string, To> {
    return Object.fromEntries(Object.entries(record).map(([key, value]) => [key, convert(value, key)]));
}

const base64 = (data: string | Uint8Array) => new ai.DefaultGeneratedFile({data, mediaType: ''}).base64;
const notDurable = (message: string) => new Fail(message, {code: 'not_durable'});
