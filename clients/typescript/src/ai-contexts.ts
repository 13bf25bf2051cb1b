import type {Recorder} from './adapters.js';
import {apply, type Change, changesBetween, snapshotOf} from './ai-changes.js';
import type {InnerTask} from './ai-steps.js';
import type {StoredStep} from './cache.js';

const innerResult = '$vectord result'; // the field of an inner step's own result, if it has changes

/** The result of a step, with what has changed in the contexts while it ran. */
interface Recorded {
    changes?: Change[];
    /** The steps that had not ended by then. Some of the changes may be theirs. */
    beside?: string[];
    [innerResult]?: unknown;
}

/** Stores with a step what it has changed in the contexts of a run. A replay restores that. */
export class Contexts implements Recorder {
    /** `prepareStep` may replace them for each turn. */
    current: {runtimeContext?: unknown; toolsContext?: unknown} = {};

    private readonly running = new Set<string>();
    private readonly restored = new Map<string, {rank: number; beside: string[]}>(); // by their fields

    constructor(private readonly task: InnerTask) {}

    begin(name: string, isInner: boolean): (result: unknown) => unknown {
        const before = snapshotOf(this.current);
        if (!isInner) this.running.add(name);

        return (result) => {
            this.running.delete(name);
            const changes = changesBetween(before, snapshotOf(this.current));
            if (changes.length === 0) return result;

            const lost = changes.find(({isLost}) => isLost);
            if (lost && !isInner) this.task.log(`${fieldOf(lost)} is no plain data, so a replay of this task would fail`, 'warning');
            const again = changes.map(fieldOf).find((field) => this.restored.get(field)?.beside.includes(name));
            if (again) this.task.log(`this call has started over, and may have changed ${again} twice: a call beside it has stored that field`, 'warning');

            const beside = [...this.running].filter((other) => other !== this.task.level?.step);
            return {...(isInner ? {[innerResult]: result ?? null} : (result as object)), changes, beside};
        };
    }

    finish({name, number, result, rank = 0}: StoredStep, isInner: boolean): unknown {
        const recorded: Recorded = Object(result);
        const {changes, beside = []} = recorded;
        if (!Array.isArray(changes) || (isInner && !(innerResult in recorded))) return result;

        // A tool that starts over gets to its inner steps after the later changes of its siblings.
        const isStored = number !== undefined;
        const due = changes.filter((change) => isStored && rank >= (this.restored.get(fieldOf(change))?.rank ?? 0));
        for (const change of due) this.restored.set(fieldOf(change), {rank, beside});

        const lost = apply(this.current, due) ?? changes.find(({isLost}) => isLost && isInner);
        if (lost) this.task.reject('not_durable', `the step ${name} has changed ${fieldOf(lost)}, which cannot be restored: use plain data`, name);
        return isInner ? recorded[innerResult] : result;
    }
}

const fieldOf = ({path}: Change) => path.join('.');
