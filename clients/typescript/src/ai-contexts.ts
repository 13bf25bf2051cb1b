import {apply, type Change, changesBetween, privateStateIn, type Snapshot, snapshotOf} from './ai-changes.js';
import {notDurable, type RunSteps} from './ai-steps.js';
import {sleep} from './duration.js';
import type {StepContext, StepOptions} from './index.js';

const patienceMs = 1000; // how long a call that starts over waits for the stored calls beside it

/** The result of a step, with what has changed in the contexts while it ran. */
type Recorded<Result> = Result & {
    changes?: Change[];
    /** The steps that were running at its end. Some of the changes may be theirs. */
    beside?: string[];
};

/** Runs the steps that may change the contexts of a run. A replay that skips one restores them. */
export class Contexts {
    /** `prepareStep` may replace them for each turn. */
    current: {runtimeContext?: unknown; toolsContext?: unknown} = {};

    private readonly running = new Set<string>();
    private readonly replaying = new Set<string>(); // known steps that have neither started nor returned
    private readonly doubtful = new Map<string, string[]>(); // restored fields, by the steps in `beside`
    private hasWarnedOfPrivateState = false;

    constructor(private readonly steps: RunSteps) {}

    /** Runs a step. Its function can ask whether the contexts have changed so far. */
    async step<Result extends object>(
        name: string,
        run: (context: StepContext, hasChanges: () => boolean) => Promise<Result>,
        options?: StepOptions,
    ): Promise<Result> {
        let hasRun = false;
        if (this.steps.has(name)) this.replaying.add(name);

        try {
            const recorded = await this.steps.run(name, (context) => {
                hasRun = true;
                return this.record(name, (hasChanges) => run(context, hasChanges));
            }, options);

            if (!hasRun && recorded.changes) await this.restore(name, recorded);
            return recorded;
        } finally {
            this.replaying.delete(name);
        }
    }

    private async record<Result>(name: string, run: (hasChanges: () => boolean) => Promise<Result>): Promise<Recorded<Result>> {
        this.replaying.delete(name);
        await this.storedChanges();

        const before = snapshotOf(this.current);
        const changesSoFar = () => changesBetween(before, snapshotOf(this.current));
        this.running.add(name);
        const result = await run(() => changesSoFar().length > 0).finally(() => this.running.delete(name));

        const changes = changesSoFar();
        this.warnAbout(name, before, changes);
        return {...result, ...(changes.length > 0 && {changes, beside: [...this.running]})};
    }

    /** Waits for the calls that have ended in an earlier run, whose changes would overwrite new ones. */
    private async storedChanges(): Promise<void> {
        const hasContext = Object.values(this.current).some((context) => Object.keys(context ?? {}).length > 0);
        if (!hasContext) return;

        const end = performance.now() + patienceMs;
        while (this.replaying.size > 0 && performance.now() < end) await sleep(1);
    }

    private warnAbout(name: string, before: Snapshot, changes: readonly Change[]): void {
        const warn = (message: string) => this.steps.task.log(message, 'warning');

        const path = this.hasWarnedOfPrivateState ? undefined : privateStateIn(before);
        if (path) warn(`${fieldOf({path})} has private fields, and a replay does not restore what tools change in them`);
        this.hasWarnedOfPrivateState ||= path !== undefined;

        const lost = changes.find(({isLost}) => isLost);
        if (lost) warn(`${fieldOf(lost)} is no plain data, so a replay of this task would fail`);

        const again = changes.find((change) => this.doubtful.get(name)?.includes(fieldOf(change)));
        if (again) warn(`this call has started over, and may have changed ${fieldOf(again)} twice: a call beside it has stored that field`);
    }

    private async restore(name: string, {changes = [], beside = []}: Recorded<object>): Promise<void> {
        const lost = apply(this.current, changes);
        if (lost) {
            const step = this.steps.fullName(name);
            return this.steps.halt(notDurable(`the step ${step} has changed ${fieldOf(lost)}, which cannot be restored: use plain data`));
        }

        for (const other of beside) this.doubtful.set(other, [...(this.doubtful.get(other) ?? []), ...changes.map(fieldOf)]);
    }
}

const fieldOf = ({path}: Change) => path.join('.');
