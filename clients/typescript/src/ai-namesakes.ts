import {notDurable} from './ai-steps.js';
import {currentScope} from './context.js';

const byCaller = new WeakMap<object, Map<string, Namesakes>>();

/**
 * The runs of agents that have the same name in one call of a function. They are numbered in the
 * order of their starts. Parallel branches may start them in another order in a replay, so their
 * prompts must show that each run gets its own steps.
 */
export class Namesakes {
    private count = 0;
    private hasChangedPrompt = false; // for a single run, that is harmless
    private readonly prompts = new Map<object, string>(); // of the runs that have not ended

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

    /** Takes the digest of a run's first prompt, before the model is called. */
    begin(run: object, prompt: string): void {
        if ([...this.prompts.values()].includes(prompt)) throw this.refusal('run at once with the same prompt');
        this.prompts.set(run, prompt);
    }

    /** Takes the digest that the run's first step has stored. */
    compare(run: object, stored: string | undefined): void {
        this.hasChangedPrompt ||= stored !== this.prompts.get(run);
        this.check();
    }

    end(run: object): void {
        this.prompts.delete(run);
    }

    private check(): void {
        if (this.hasChangedPrompt && this.count > 1) throw this.refusal('have other prompts or another order than before');
    }

    private refusal(fault: string): Error {
        return notDurable(`the runs with the name ${this.name} ${fault}, so a replay could swap their answers: give each its own {name}`);
    }
}
