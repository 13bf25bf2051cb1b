import {hasEnded, isFromFirstRelease, isUnnamedQuestion, type StoredStep} from './cache.js';
import {soon} from './duration.js';
import {stringify} from './json.js';

const tickMs = 50;
const stallTicks = 200; // 10 s; counting ticks keeps a blocked thread from using up that time

/** A step or a wait, from the moment when the function reaches it. */
export interface Operation {
    name: string;
    /** The latest outcome that the function had got by then. */
    after?: string | undefined;
    /** The first step of its parallel group, unless it is that step or has no group. */
    beside?: string | undefined;
}

/** Why a new step cannot begin yet, and what the task is parked with if that stays so. */
export interface Doubt {
    message: string;
    step: string;
    /** Only a step that runs can still change it, so waiting for the timeout is useless. */
    isCertain?: boolean;
}

/** What the turns need of their attempt. */
export interface TurnsOwner {
    readonly version: string | undefined;
    /** Why no step starts any more. */
    readonly closed: Error | undefined;
    /** The function of a last run has ended, but its branches may have more to undo. */
    readonly isStillUndoing: boolean;
    /** The attempt fails, waits or is parked, whatever its function does now. */
    readonly isDecided: boolean;
}

interface Outcome {
    /** Undefined for a suspension, which comes after all outcomes. */
    ended?: {operation: Operation; step: StoredStep};
    rank: number;
    isStored: boolean;
    groups: string[];
    handOut: () => void;
}

interface Start {
    /** Undefined for the cancellation of a last run. */
    doubt: (() => Doubt | undefined) | undefined;
    release: (doubt?: Doubt) => void;
}

/**
 * Gives the function of one level its outcomes in the order in which it first got them, so that its
 * branches meet in the same order in each run. docs/reference/steps.md has the rule.
 *
 * Outcomes go out one at a time, each when the branches have come to rest after the last one: all
 * promises that could settle have done so. That does not cover a branch that waits for a timer or
 * a socket outside of a step. So an outcome also waits for the stored steps of its parallel group
 * that had begun before it. Sequential code has no groups, and gets each outcome at once.
 */
export class Turns {
    /** The stored steps of this level that the function has not reached. */
    readonly unreached: Set<StoredStep>;
    /** The signatures of the stored steps that it has reached. */
    readonly reachedSignatures = new Set<string>();
    /** The stored steps of another version that it has reached with another input. */
    readonly displaced: StoredStep[] = [];
    /** The function has reached a new step while an outcome was held. */
    mayHaveTimedOut = false;

    private readonly groups: Map<string, Member[]>; // the members that began first come last
    private readonly open = new Set<Operation>();
    private readonly outcomes: Outcome[] = []; // that wait for their turn, the next one last
    private readonly starts = new Set<Start>();
    private latest: StoredStep | undefined; // the outcome with the highest rank that the function has got
    private nextRank: number;
    /** Set once the same code has missed steps. It has the functions of those, and of later ones. */
    private peers: Set<string> | undefined;

    private running = 0; // steps whose functions run, or that are being stored
    private storedOutcomes = 0; // in `outcomes`
    private preparing = 0; // see `prepare`
    private hasRested = true; // since the function has reached a stored step or got its outcome
    private isHeld = false; // a stored outcome of the same code waits for a missing step
    private isSorted = true;
    private isDriving = false;
    private idleTicks = 0;
    private timer: ReturnType<typeof setTimeout> | undefined;

    constructor(
        private readonly attempt: TurnsOwner,
        /** The steps of this level from earlier runs. */
        readonly stored: readonly StoredStep[],
        /** Outcomes may wait for steps that no branch has reached. */
        private readonly mayHold: boolean,
    ) {
        this.unreached = new Set(stored);
        this.nextRank = stored.reduce((next, {rank = -1}) => Math.max(next, rank + 1), 0);
        this.groups = stored.some(({beside}) => beside) ? groupsOf(stored) : new Map();
    }

    /** Lets the next try of an outer step begin. */
    restart(): void {
        this.open.clear();
        this.latest = undefined;
    }

    /** Notes where the function is. A child that nobody waits for yet does not count as open. */
    enter(operation: Operation, name: string, {isOpen = true} = {}): void {
        const [other] = this.open;
        const group = other && (other.beside ?? other.name);
        operation.name = name;
        operation.after = this.latest?.name;
        operation.beside = group === name ? undefined : group;
        if (isOpen) this.open.add(operation);
        this.idleTicks = 0;
    }

    isOpen(operation: Operation): boolean {
        return this.open.has(operation);
    }

    leave(operation: Operation): void {
        this.open.delete(operation);
    }

    /** Notes that the function has reached a stored step. */
    reach(step: StoredStep): void {
        this.unreached.delete(step);
        this.hasRested = false;

        // A stored step is not reported again, so a new one that was reached before it joins its group.
        const [first] = this.open;
        const group = step.beside ?? step.name;
        if (first && first.name !== group) first.beside ??= group;

        if (step.signature) {
            this.reachedSignatures.add(step.signature);
            this.peers?.add(functionOf(step.signature));
        }
        if (this.timer) void this.drive();
    }

    /** Keeps the timeout from passing during some work. */
    async run<T>(work: Promise<T>): Promise<T> {
        this.running++;
        try {
            return await work;
        } finally {
            this.running--;
            this.idleTicks = 0;
        }
    }

    /** Holds all turns during work that takes no time in another run: a spawn, or a browser's digest. */
    async prepare<T>(work: Promise<T>): Promise<T> {
        this.preparing++;
        try {
            return await work;
        } finally {
            this.preparing--;
            if (this.timer) void this.drive();
        }
    }

    /** Resolves when an operation may return the outcomes of these steps, which have all ended. */
    take(operation: Operation, steps: readonly StoredStep[]): Promise<void> | undefined {
        for (const step of steps) step.rank ??= this.nextRank++;
        const step = steps.reduce((a, b) => (a.rank! > b.rank! ? a : b));

        // Neither the steps of the first release nor the waits for children have stored their groups.
        const groups = this.groupNames(steps);
        const knowsGroups = !isStored(step) || (step.kind !== 'task' && step.order !== undefined && !isFromFirstRelease(step));
        const isSequential = knowsGroups && groups.length === 0;
        const isAlone = this.open.size <= 1 && this.preparing === 0 && !this.isDriving && !this.timer;
        if (!isSequential || !isAlone) return this.enqueue({ended: {operation, step}, rank: step.rank!, isStored: isStored(step), groups});

        this.note(operation, step);
        return undefined;
    }

    /** Resolves when the task may wait for these steps without cutting off a branch that lags. */
    async beforeWait(steps: readonly Operation[]): Promise<void> {
        const groups = this.unreached.size > 0 ? this.groupNames(steps) : [];
        if (groups.length > 0) await this.enqueue({rank: Number.MAX_VALUE, isStored: false, groups});
    }

    /** The function has all stored outcomes, so a new step needs no call of `start`. */
    get isLive(): boolean {
        return this.unreached.size === 0 && this.displaced.length === 0 && this.hasRested && this.storedOutcomes === 0;
    }

    /**
     * Resolves when a step may begin: no stored outcome waits, which could end its branch, and the
     * step is in no doubt. Resolves with the doubt if that does not go away.
     */
    start(doubt: () => Doubt | undefined): Promise<Doubt | undefined> {
        // A timer may have fired only because its outcome is held. Then this step is its fallback.
        this.mayHaveTimedOut ||= this.isHeld;
        if (this.isHeld) this.peers ??= new Set();
        return this.hold(doubt);
    }

    /** Resolves when the function of a last run may learn that it was stopped. */
    async stop(): Promise<void> {
        if (!this.isLive) await this.hold(undefined);
    }

    /** Returns a doubt about any new step if the same code has taken another path than before. */
    doubtAboutPath(signature: string | undefined): Doubt | undefined {
        // A peer of the missed steps may hold the permit of a semaphore for which those wait.
        if (!this.peers || (signature && this.peers.has(functionOf(signature)))) return undefined;

        const missed = [...this.unreached].find((step) => this.isOwn(step) && hasEnded(step) && isExpected(step));
        return missed && {step: missed.name, message: `the same version of the code has not reached the step ${stringify(missed.name)} again: ` +
            'whatever differs from run to run belongs into a step, and changed code needs another version'};
    }

    /** Reports whether the worker's own version of the code has stored a step. */
    isOwn({version}: StoredStep): boolean {
        return version !== undefined && version === this.attempt.version;
    }

    isInGroup({name, beside}: StoredStep): boolean {
        return beside !== undefined || this.groups.has(name);
    }

    private groupNames(steps: readonly Operation[]): string[] {
        if (this.groups.size === 0) return [];
        return steps.flatMap(({name, beside}) => (beside ? [beside, name] : [name])).filter((name) => this.groups.has(name));
    }

    private enqueue(outcome: Omit<Outcome, 'handOut'>): Promise<void> {
        return new Promise((handOut) => {
            this.outcomes.push({...outcome, handOut});
            this.isSorted = false;
            if (outcome.isStored) this.storedOutcomes++;
            void this.drive();
        });
    }

    private hold(doubt: Start['doubt']): Promise<Doubt | undefined> {
        return new Promise((release) => {
            this.starts.add({doubt, release});
            void this.drive();
        });
    }

    private note(operation: Operation, step: StoredStep): void {
        this.open.delete(operation);
        if (!this.latest || step.rank! > this.latest.rank!) this.latest = step;
        if (isStored(step)) this.hasRested = false;
        this.idleTicks = 0;
    }

    private async drive(): Promise<void> {
        if (this.isDriving) return;
        this.isDriving = true;
        do await soon();
        while (this.preparing === 0 && this.advance());
        this.isDriving = false;

        if (this.outcomes.length > 0 || this.starts.size > 0) {
            this.timer ??= setTimeout(() => this.tick(), tickMs);
        } else {
            clearTimeout(this.timer);
            this.timer = undefined;
        }
    }

    private tick(): void {
        this.timer = undefined;
        this.idleTicks = this.running > 0 ? 0 : this.idleTicks + 1;
        void this.drive();
    }

    /** Lets the next outcome or the new steps go on, and reports whether there were any. */
    private advance(): boolean {
        this.hasRested = true;
        if (!this.isSorted) this.outcomes.sort((a, b) => b.rank - a.rank);
        this.isSorted = true;

        const next = this.outcomes.at(-1);
        const isStalled = this.idleTicks >= stallTicks;
        if (next && (isStalled || (!this.mayHold && this.isBlocked(next)))) this.dissolveGroups(next);
        if (this.storedOutcomes === 0 && this.releaseStarts(isStalled && !next)) return true;
        if (!next) return false;
        const isBlocked = this.isBlocked(next);
        this.isHeld = isBlocked && next.ended !== undefined && this.isOwn(next.ended.step);
        if (isBlocked) return this.releaseStop(); // an earlier last run has stored what followed it

        this.outcomes.pop();
        if (next.isStored) this.storedOutcomes--;
        if (next.ended) this.note(next.ended.operation, next.ended.step);
        next.handOut();
        return true;
    }

    private isBlocked({groups, rank}: Outcome): boolean {
        if (this.attempt.closed && !this.attempt.isStillUndoing) return false;

        return groups.some((name) => {
            const members = this.groups.get(name) ?? [];
            while (members.length > 0 && !this.unreached.has(members.at(-1)!.step)) members.pop();
            return members.length > 0 && members.at(-1)!.beganAfter < rank;
        });
    }

    /** Gives up waiting for the steps that hold back an outcome. */
    private dissolveGroups({groups, rank}: Outcome): void {
        for (const name of groups) {
            for (const {step, after, beganAfter} of this.groups.get(name) ?? []) {
                if (beganAfter >= rank || !this.unreached.has(step) || !this.isOwn(step)) continue;

                // A step behind another missed one may belong to a path that the function has left.
                this.peers ??= new Set();
                if (step.signature && !(after && this.unreached.has(after))) this.peers.add(functionOf(step.signature));
            }
            this.groups.delete(name);
        }
    }

    private releaseStarts(isStalled: boolean): boolean {
        const count = this.starts.size;
        for (const start of this.starts) {
            if (!start.doubt) return this.releaseStop();

            const doubt = this.attempt.isDecided ? undefined : start.doubt();
            const isQuiet = this.running === 0 && this.outcomes.length === 0 && this.starts.size === count;
            if (doubt && !isStalled && !(doubt.isCertain && isQuiet)) continue;
            this.starts.delete(start);
            start.release(doubt);
        }
        return this.starts.size < count;
    }

    private releaseStop(): boolean {
        const stop = [...this.starts].find(({doubt}) => !doubt);
        stop?.release();
        return stop !== undefined && this.starts.delete(stop);
    }
}

interface Member {
    step: StoredStep;
    after: StoredStep | undefined;
    /** The rank of the latest outcome before it; -1: none; Infinity: that outcome was taken back. */
    beganAfter: number;
}

/** Returns the members of each parallel group, by the name of its first step. */
function groupsOf(steps: readonly StoredStep[]): Map<string, Member[]> {
    const byName = new Map(steps.map((step) => [step.name, step]));
    const groups = new Map<string, Member[]>();
    const add = (name: string, step: StoredStep | undefined) => {
        if (!groups.has(name)) groups.set(name, []);
        if (!step || !isExpected(step)) return;

        const after = step.after ? byName.get(step.after) : undefined;
        groups.get(name)!.push({step, after, beganAfter: step.after ? (after?.rank ?? Infinity) : -1});
    };

    for (const step of steps) {
        if (!step.beside) continue;
        if (!groups.has(step.beside)) add(step.beside, byName.get(step.beside));
        add(step.beside, step);
    }
    for (const members of groups.values()) members.sort((a, b) => b.beganAfter - a.beganAfter || 0);
    return groups;
}

/** A question without a name may change, and a step that has lost a race has no outcome. */
const isExpected = (step: StoredStep) => step.status !== 'cancelled' && !isUnnamedQuestion(step);
const isStored = ({number}: StoredStep) => number !== undefined;
const functionOf = (signature: string) => signature.split('.')[0]!;
