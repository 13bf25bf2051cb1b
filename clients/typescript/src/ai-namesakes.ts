import {snapshotOf} from './ai-changes.js';
import type {Params} from './ai-model.js';
import {notDurable} from './ai-steps.js';
import {pack} from './ai-values.js';
import {currentScope} from './context.js';
import {digestNow} from './digest.js';

/** What a run asks first, in digests. Its first step stores it. */
export interface Start {
    prompt: string;
    /** The messages without the instructions. */
    input: string;
    /** The prompt, the model, the tools and the data in the contexts. */
    whole: string;
    version?: string;
}

export function startOf(model: string, {prompt, tools}: Params, contexts: object): Start {
    const digestOf = (value: unknown) => digestNow(JSON.stringify(pack(value)));
    const data = [...snapshotOf(contexts)].filter(([, field]) => !field.isDerived).map(([path, {json}]) => [path, json]);

    return {
        prompt: digestOf(prompt),
        input: digestOf(prompt.filter(({role}) => role !== 'system')),
        whole: digestOf([prompt, model, JSON.stringify(tools), data]),
        version: currentScope()?.task.version,
    };
}

/** Reports whether a run asks something else than a stored one. New code may change all but its input. */
export function asksOther(own: Start, stored: Start): boolean {
    return own.version === stored.version ? own.whole !== stored.whole : own.input !== stored.input;
}

const byCaller = new WeakMap<object, Map<string, Namesakes>>();

/**
 * The runs of agents that have the same name in one call of a function. They are numbered in the
 * order of their starts. Parallel branches may start them in another order in a replay, so their
 * prompts must show that each run gets its own steps.
 */
export class Namesakes {
    private count = 0;
    private hasChangedPrompt = false; // a single run may have another prompt, see asksOther
    private readonly starts = new Map<object, Start>(); // of the runs that have not ended

    private constructor(private readonly name: string) {}

    /** Returns those of the caller, which is the function of this task or of one of its steps. */
    static of(task: object, name: string): Namesakes {
        const caller = currentScope()?.step ?? task;
        const byName = byCaller.get(caller) ?? new Map<string, Namesakes>();
        byCaller.set(caller, byName);

        if (!byName.has(name)) byName.set(name, new Namesakes(name));
        return byName.get(name)!;
    }

    /** Returns the number of a new run. */
    add(): number {
        this.count++;
        this.check();
        return this.count;
    }

    /** Takes the start of a run, before the model is called. */
    begin(run: object, start: Start): void {
        const isTwin = (other: Start) => other.prompt === start.prompt;
        if ([...this.starts.values()].some(isTwin)) throw this.refusal('run at once with the same prompt');
        this.starts.set(run, start);
    }

    /** Takes the start that the run's first step has stored. */
    compare(own: Start, stored: Start): void {
        this.hasChangedPrompt ||= stored.prompt !== own.prompt || asksOther(own, stored);
        this.check();
    }

    end(run: object): void {
        this.starts.delete(run);
    }

    private check(): void {
        if (this.hasChangedPrompt && this.count > 1) throw this.refusal('have other prompts or another order than before');
    }

    private refusal(fault: string): Error {
        return notDurable(`the runs with the name ${this.name} ${fault}, so a replay could swap their answers: give each its own {name}`);
    }
}
