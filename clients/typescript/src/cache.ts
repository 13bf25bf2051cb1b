import {canonical} from './json.js';
import type {Leased} from './leased.js';
import {pathOf} from './transport.js';

const cacheBytesMax = 256 << 20;
const cacheAgeMaxMs = 3_600_000;
const stepBytes = 512; // that a step needs besides its result
const rangesMax = 100; // in a request

export const separator = ' > '; // between the names of an outer step and of an inner one
export const askPrefix = 'ask '; // of the names of questions that the function has not named

/** A step as the server stores it, with the names of the API. */
export interface StoredStep {
    name: string;
    kind: 'function' | 'sleep' | 'task' | 'question' | 'message' | 'race';
    status: 'running' | 'waiting' | 'completed' | 'failed' | 'cancelled';
    number?: number;
    within?: string; // the outer step
    result?: unknown;
    result_bytes?: number;
    type?: string;
    error?: {code: string; message?: string; traceback?: string};
    failures?: number;
    handled_by?: number; // the first step that began after the function had got the error
    until?: string;
    ended_at?: string;
    task_id?: string;
    queue?: string; // of the child
    after?: string | undefined;
    beside?: string | undefined;
    signature?: string;
    version?: string;
    order?: number;

    // The worker adds these.
    rank?: number; // the place of its outcome among all that have ended
    hasInner?: boolean;
    shownInput?: string; // as canonical JSON, and only for a step without a signature
}

export const hasEnded = ({status}: StoredStep): boolean => status !== 'running' && status !== 'waiting';

/**
 * Reports whether a step lacks all that this library stores with it. Its `version` and `order` say
 * nothing, because a new server sets them for an old worker, too. A task's first wait looks the same.
 */
export function isFromFirstRelease({kind, type, signature, after, beside}: StoredStep): boolean {
    return !signature && !after && !beside && !(kind === 'function' && type);
}

/** Reports whether a step is a question that the function has not named. */
export function isUnnamedQuestion({kind, name, within}: StoredStep): boolean {
    return kind === 'question' && (within ? name.split(separator).at(-1)! : name).startsWith(askPrefix);
}

/** The steps of one task that a worker has fetched. They do not change while its function runs. */
export class KnownSteps {
    readonly byName = new Map<string, StoredStep>();
    bytes = 0;
    private history: StoredStep[] = []; // the steps that have ended, the earliest first
    private levels = new Map<string | undefined, StoredStep[]>(); // by their outer steps
    private task = {epoch: 0, steps: 0}; // at the last update

    /** Reports whether the steps that had ended are still the same. */
    fits({steps_epoch: epoch = 0}: Leased): boolean {
        return this.task.epoch === epoch;
    }

    /** Reports whether a replay reaches a step. It skips all within a step that does not run. */
    isReached({within}: StoredStep): boolean {
        const outer = within === undefined ? undefined : this.byName.get(within);
        return !outer || (!hasEnded(outer) && !outer.until && this.isReached(outer));
    }

    /** Returns the steps of an outer step's function, or without one, those of the task's. */
    within(outer: string | undefined): readonly StoredStep[] {
        return this.levels.get(outer) ?? [];
    }

    /** Fetches the steps that are new, or may have changed. */
    async update({task_id: id, attempt, steps = 0, steps_epoch: epoch = 0}: Leased, fetch: <T>(path: string) => Promise<T>): Promise<void> {
        const open = [...this.byName.values()].filter((step) => !hasEnded(step) || (step.status === 'failed' && !step.handled_by));
        const gaps = [...open.map(({number = 0}) => number), this.task.steps + 1].sort((a, b) => a - b);
        const ranges = gaps.map((gap, i) => [(gaps[i - 1] ?? 0) + 1, gap - 1] as const).filter(([from, to]) => from <= to);
        const known = ranges.slice(0, rangesMax).map((range) => range.join('-')).join();
        for (const {name} of open) this.remove(name);
        const added: StoredStep[] = [];
        for (let after: number | null = gaps[0]! <= steps ? 0 : null; after !== null; ) {
            const page: {steps: StoredStep[]; next_after?: number | null} = await fetch(`${pathOf('tasks', id)}/steps?after=${after}&known=${known}&attempt=${attempt}`);
            for (const step of page.steps) added.push(this.add(step));
            after = page.next_after ?? null;
        }
        const kept = this.history.filter((step) => this.byName.get(step.name) === step);
        this.history = [...kept, ...added.filter(hasEnded)].sort(byOrder);
        this.task = {epoch, steps};
        this.index();
    }

    private index(): void {
        for (const [rank, step] of this.history.entries()) step.rank = rank;

        this.levels = new Map();
        for (const step of this.byName.values()) {
            if (!this.levels.has(step.within)) this.levels.set(step.within, []);
            this.levels.get(step.within)!.push(step);
            const outer = step.within === undefined ? undefined : this.byName.get(step.within);
            if (outer) outer.hasInner = true;
        }
    }

    private add({input, question, ...step}: StoredStep & {input?: unknown; question?: unknown}): StoredStep {
        if (input !== undefined && step.kind === 'function' && isFromFirstRelease(step)) step.shownInput = canonical(input);
        this.remove(step.name);
        this.byName.set(step.name, step);
        this.bytes += sizeOf(step);
        return step;
    }

    private remove(name: string): void {
        const step = this.byName.get(name);
        if (step) this.bytes -= sizeOf(step);
        this.byName.delete(name);
    }
}

const sizeOf = (step: StoredStep) => stepBytes + (step.result_bytes ?? 0) + (step.shownInput?.length ?? 0) + (step.type?.length ?? 0);
const byOrder = (a: StoredStep, b: StoredStep) => (a.order ?? 0) - (b.order ?? 0) || Date.parse(a.ended_at!) - Date.parse(b.ended_at!) || a.number! - b.number!;

/** Keeps the steps of tasks between their runs, and evicts the least recently used ones. */
export class StepCache {
    private readonly tasks = new Map<string, {known: KnownSteps; keptAt: number}>(); // the oldest first
    private bytes = 0;

    /** Removes the steps of a task from the cache, and returns those that are still valid. */
    take(leased: Leased): KnownSteps {
        const known = this.remove(leased.task_id);
        return known?.fits(leased) ? known : new KnownSteps();
    }

    /** Adds steps that no function reads any more. */
    keep(taskId: string, known: KnownSteps): void {
        const now = performance.now();
        this.remove(taskId);
        this.tasks.set(taskId, {known, keptAt: now});
        this.bytes += known.bytes;
        for (const [id, {keptAt}] of this.tasks) {
            if (this.bytes <= cacheBytesMax && now - keptAt < cacheAgeMaxMs) break;
            this.remove(id);
        }
    }

    private remove(taskId: string): KnownSteps | undefined {
        const known = this.tasks.get(taskId)?.known;
        this.tasks.delete(taskId);
        this.bytes -= known?.bytes ?? 0;
        return known;
    }
}
