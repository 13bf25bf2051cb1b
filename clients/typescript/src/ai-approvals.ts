/* Turns the approvals of the AI SDK into questions. */

import * as ai from 'ai';
import {type Call, type Calls, stepOf} from './ai-calls.js';
import type {RunSteps} from './ai-steps.js';
import {messageOf} from './thrown.js';

export type Settings = Parameters<typeof ai.generateText<ai.ToolSet>>[0];
type Request = Parameters<Extract<Settings['toolApproval'], (request: never) => unknown>>[0];
type Status = ai.ToolApprovalStatus;
type Rule = Status | (() => Status | PromiseLike<Status>);

interface Decision {
    type: 'approve' | 'deny';
    arguments?: Record<string, unknown>;
    message?: string;
}

const choices = ['approve', 'deny'];
const details = {approve: {arguments: 'object'}, deny: {message: 'string'}} as const;

export class Approvals {
    constructor(
        private readonly steps: RunSteps,
        private readonly calls: Calls,
        private readonly settings: Settings,
    ) {}

    /** Asks people if the rule says so. Steps that the task has come before the rule. */
    async decide(request: Request): Promise<Status> {
        const call = this.calls.reach('approval', request.toolCall);
        const has = (kind: string) => this.steps.has(stepOf(kind, call));

        const rule = this.ruleFor(request);
        const isDecided = has('approval') || has('tool');
        let status = typeof rule === 'function' ? undefined : rule;
        if (has('check') || (typeof rule === 'function' && !isDecided)) status = await this.check(stepOf('check', call), rule);

        if (!has('approval')) {
            if (has('tool') && typeOf(status) !== 'approved') return undefined;
            if (typeOf(status) !== 'user-approval') return status;
        }

        const decision = await this.ask(call);
        if (decision.type === 'deny') return {type: 'denied', reason: decision.message};
        return decision.arguments ? this.edit(request, call, decision.arguments) : 'approved';
    }

    /** Returns the rule that the SDK would follow. */
    private ruleFor(request: Request): Rule {
        const {toolApproval} = this.settings;
        if (typeof toolApproval === 'function') return () => toolApproval(request);

        const {toolCall: {toolName, toolCallId, input}, tools, toolsContext, messages, runtimeContext} = request;
        const tool = own(tools, toolName);
        const contextOf = async () => (await validated(tool?.contextSchema, own(toolsContext, toolName))) as never;

        const given = own(toolApproval, toolName) as Status | ai.SingleToolApprovalFunction<unknown, unknown, unknown>;
        if (typeof given === 'function') return async () => given(input, {toolCallId, messages, toolContext: await contextOf(), runtimeContext});
        if (given) return given;

        const needsApproval = tool?.needsApproval;
        const statusOf = (isNeeded: boolean | undefined) => (isNeeded ? 'user-approval' : undefined);
        if (typeof needsApproval !== 'function') return statusOf(needsApproval);
        return async () => statusOf(await needsApproval(input as never, {toolCallId, messages, context: await contextOf()}));
    }

    private async check(name: string, rule: Rule): Promise<Status> {
        const {status} = await this.steps.run(name, async () => ({status: typeof rule === 'function' ? await rule() : rule}), {}, {keepsChanges: true});
        return status ?? undefined;
    }

    private async ask(call: Call): Promise<Decision> {
        const question = {id: call.id, tool: call.tool, arguments: call.arguments};
        const name = this.steps.fullName(stepOf('approval', call));
        const answer = await this.steps.guard(() => this.steps.task.ask<Decision | Decision['type']>(question, {name, choices, details}));
        return typeof answer === 'string' ? {type: answer} : answer;
    }

    /** Replaces the arguments of a call, if the tool's schema and its rule accept the new ones. */
    private async edit(request: Request, call: Call, changed: object): Promise<Status> {
        const {toolCall, tools} = request;
        call.arguments = changed;

        try {
            const input = await validated(own(tools, call.tool)?.inputSchema, changed);
            const refine = own(this.settings.experimental_refineToolInput, call.tool);
            toolCall.input = refine ? await refine(input as never) : input; // for the tool, and for the chat
        } catch (error) {
            return {type: 'denied', reason: `A person has changed the arguments, but they are invalid: ${problemsOf(error)}`};
        }
        await this.steps.run(stepOf('edit', call), () => this.calls.showCall(call));

        const rule = this.ruleFor(request);
        const name = stepOf('recheck', call);
        const isChecked = this.steps.has(name) || (typeof rule === 'function' && !this.steps.has(stepOf('tool', call)));
        const status = isChecked ? await this.check(name, rule) : undefined;
        return typeOf(status) === 'denied' ? status : 'approved';
    }
}

const typeOf = (status: Status) => (typeof status === 'object' ? status.type : status);

/** Returns a field, but no inherited one, because the model chooses the names of tools. */
export function own<Value>(record: Partial<Record<string, Value>> | undefined, name: string): Value | undefined {
    return record && Object.hasOwn(record, name) ? record[name] : undefined;
}

/** Says what a schema has refused. The message of Zod's own error is JSON. */
function problemsOf(error: unknown): string {
    const issues = (error as {issues?: {path?: PropertyKey[]; message: string}[]} | undefined)?.issues;
    if (!Array.isArray(issues)) return messageOf(error);
    return issues.map(({path, message}) => (path?.length ? `${path.map(String).join('.')}: ${message}` : message)).join('; ');
}

async function validated(schema: unknown, value: unknown): Promise<unknown> {
    const outcome = schema ? await ai.asSchema(schema as ai.FlexibleSchema).validate?.(value) : undefined;
    if (!outcome) return value;
    if (!outcome.success) throw outcome.error;
    return outcome.value;
}
