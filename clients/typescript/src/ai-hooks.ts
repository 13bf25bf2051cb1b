/* Runs the callbacks of the AI SDK as steps, so that a replay does not repeat their effects. */

import {fitted, type RunSteps} from './ai-steps.js';

const callIdBytesMax = 24;

/** The SDK does not await `onWarning`, so it cannot be a step. */
const isHook = (name: string) => /^(experimental_)?on[A-Z]/.test(name) && name !== 'onWarning';

export class Hooks {
    private readonly wrappers = new WeakSet<object>();
    private readonly counts = new Map<string, number>();

    constructor(private readonly steps: RunSteps) {}

    /** Returns a copy of some settings or of a tool, whose callbacks are steps. */
    durable<Given extends object>(given: Given, prefix = ''): Given {
        const hooks = Object.entries(given).filter(([name, hook]) => isHook(name) && typeof hook === 'function' && !this.wrappers.has(hook));
        const wrapped = hooks.map(([name, hook]) => [name, (event: object) => this.run(prefix + name, event, () => hook.call(given, event))] as const);
        for (const [, wrapper] of wrapped) this.wrappers.add(wrapper);
        return {...given, ...Object.fromEntries(wrapped)};
    }

    private async run(hook: string, event: {toolCall?: {toolCallId: string}; toolCallId?: string}, call: () => unknown): Promise<void> {
        const {toolCallId} = event.toolCall ?? event;
        const place = `${hook.replace('experimental_', '')} ${this.steps.turn}${toolCallId ? ` ${fitted(toolCallId, callIdBytesMax)}` : ''}`;
        const count = (this.counts.get(place) ?? 0) + 1;
        this.counts.set(place, count);

        // Earlier code has passed this point without such a step.
        const name = count === 1 ? place : `${place} #${count}`;
        if (!this.steps.has(name) && (this.steps.isTurnOver || this.steps.isBehindFirstRelease)) return;

        await this.steps.run(name, async () => void (await call()), {retries: 0, hasSteps: true}, {keepsChanges: true, isObserver: true});
    }
}
