/* Follows the tool calls of one run of an agent, and describes them in the task's stream. */

import type * as ai from 'ai';
import type {Response} from './ai-model.js';
import {fitted, type RunSteps} from './ai-steps.js';
import {digestNow} from './digest.js';
import {canonical, parse, stringify} from './json.js';
import {byteLength, shorten} from './limits.js';
import {orElse} from './thrown.js';

const chunks = /.{1,8192}/gsu; // short enough for `task.stream`, however JSON escapes them
const shownBytesMax = 48 << 10; // of the arguments or the result of a tool
const shownStartBytes = 8 << 10; // of a larger value
const namePartBytesMax = 40; // of a tool's name, or of a provider's id, in the name of a step
const sourceBytesMax = 128;

/** A model's call of a tool. */
export interface Call {
    /** Unique in the task's run, and the same in each replay. */
    readonly id: string;
    /** The provider's id, which may repeat. */
    readonly toolCallId: string;
    /** The turn and the position, such as `2.1`. */
    readonly place: string;
    tool: string;
    /** As JSON, before the tool's schema has converted them. */
    arguments: unknown;
    /** It comes from the messages with which the run began, so no model's step has shown it. */
    readonly isFromHistory?: true;
    /** How far the SDK has got with it. */
    readonly stages: Set<Stage>;
}

/** At `result`, a step has sent the call's outcome to the stream. */
type Stage = 'repair' | 'approval' | 'tool' | 'result';
type Outcome = {result: unknown} | {error: string} | {denied: string | null};
type ModelOutput = ai.ToolResultPart['output'];

/** Returns the name of the step that does something for a call. */
export function stepOf(kind: string, call: Call): string {
    const name = `${kind} ${call.place} ${fitted(call.tool, namePartBytesMax)}`;

    // After a rerun, a call with other arguments at the same place must get another idempotency key.
    return kind === 'tool' ? `${name} ${digestNow(canonical(call.arguments)).slice(0, 6)}` : name;
}

/** Returns the arguments in a model's JSON. If it is invalid, the SDK will tell the model. */
export const argumentsIn = (json: string): unknown => orElse(() => parse(json.trim() || '{}'), json);

/** Its methods whose names begin with `show` must run in steps, so that no replay repeats them. */
export class Calls {
    /** The calls of the latest turn. */
    latest: Call[] = [];
    private unanswered: Call[] = [];
    private messagesSeen = 0;
    private readonly outerStep: string | undefined;

    constructor(
        private readonly steps: RunSteps,
        private readonly streamed: boolean | 'text',
    ) {
        this.outerStep = steps.task.currentStep;
    }

    /** Returns the calls in a response. */
    in({content}: Response, turn: number): Call[] {
        const parts = content.filter((part) => part.type === 'tool-call');
        return parts.map(({toolCallId, toolName, input}, i) => this.newCall(`${turn}.${i + 1}`, toolCallId, toolName, argumentsIn(input)));
    }

    beginTurn(calls: Call[]): void {
        this.latest = calls;
        this.unanswered.push(...calls);
    }

    /** Returns the call that the SDK means. Calls with equal ids reach a stage in their order. */
    reach(stage: Stage, {toolCallId, toolName, input}: {toolCallId: string; toolName: string; input: unknown}): Call {
        let call = this.latest.find((one) => one.toolCallId === toolCallId && one.tool === toolName && !one.stages.has(stage));
        if (!call) {
            const given = parse(orElse(() => stringify(input), 'null'));
            call = {...this.newCall(fitted(toolCallId, namePartBytesMax), toolCallId, toolName, given), isFromHistory: true};
            this.latest.push(call);
        }
        if (call.isFromHistory && stage === 'tool') this.unanswered.push(call);

        call.stages.add(stage);
        return call;
    }

    private newCall(place: string, toolCallId: string, tool: string, given: unknown): Call {
        const id = digestNow(JSON.stringify([this.steps.task.id, this.outerStep, this.steps.identity.run, place]));
        return {id, toolCallId, place, tool, arguments: given, stages: new Set()};
    }

    /**
     * Sends the outcomes that no tool's step has sent, as the model reads them in the run's
     * messages. Once the run has ended, calls without an outcome get the result null.
     */
    async reportTurn(messages: readonly ai.ModelMessage[], {isLast}: {isLast: boolean}): Promise<void> {
        const parts = messages.slice(this.messagesSeen).flatMap(({content}) => [...content]);
        this.messagesSeen = messages.length;

        const outcomes = new Map<Call, Outcome>();
        for (const part of parts) {
            if (typeof part === 'string' || part.type !== 'tool-result') continue;
            const call = this.unanswered.find((one) => one.toolCallId === part.toolCallId && !outcomes.has(one));
            if (call) outcomes.set(call, outcomeOf(part.output));
        }

        this.unanswered = this.unanswered.filter((call) => !outcomes.has(call));
        for (const call of isLast ? this.unanswered : []) outcomes.set(call, {result: null});

        const unsent = [...outcomes].filter(([call]) => !call.stages.has('result'));
        if (unsent.length === 0 || this.streamed !== true) return;
        await this.steps.run(`results ${this.steps.turn}`, async () => {
            for (const [call, outcome] of unsent) await this.showOutcome(call, outcome);
        });
    }

    async showText(text: string): Promise<void> {
        if (!this.streamed) return;
        for (const chunk of text.match(chunks) ?? []) await this.steps.task.stream(chunk, {source: this.steps.identity.label});
    }

    async showCall(call: Call): Promise<void> {
        await this.show('tool_call', this.steps.identity.label, call, {arguments: call.arguments});
    }

    async showOutcome(call: Call, outcome: Outcome): Promise<void> {
        await this.show('tool_result', fitted(call.tool, sourceBytesMax), call, outcome);
    }

    private async show(type: 'tool_call' | 'tool_result', source: string, {id, tool}: Call, fields: object): Promise<void> {
        if (this.streamed !== true) return;

        const [field, value] = Object.entries(fields)[0]!;
        await this.steps.task.stream({id, tool: fitted(tool, sourceBytesMax), ...shown(field, value)}, {source, type});
    }
}

function outcomeOf(output: ModelOutput): Outcome {
    if (output.type === 'execution-denied') return {denied: output.reason ?? null};
    if (output.type === 'error-text') return {error: output.value};
    if (output.type === 'error-json') return {error: JSON.stringify(output.value)};
    return {result: output.value};
}

/** Returns the field of a chunk that has a value. It never throws, because the run must not fail. */
function shown(field: string, value: unknown): object {
    const json = orElse(() => JSON.stringify(value, (_, one) => (typeof one === 'bigint' ? String(one) : one)), undefined) ?? 'null';
    if (byteLength(json) <= shownBytesMax) return {[field]: JSON.parse(json)};

    return {[field]: shorten(typeof value === 'string' ? value : json, shownStartBytes), truncated: true};
}
