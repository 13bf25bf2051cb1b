import {byEnd, hasEnded, KnownSteps, type StoredStep} from './cache.js';
import type {StepContext} from './context.js';
import {digest} from './digest.js';
import {type Duration, sleep, soon} from './duration.js';
import {TaskCancelled} from './errors.js';
import {copy, stringify} from './json.js';
import {isUnnamed, Level} from './level.js';
import {encode, isName, resultBytesMax, stepNameBytesMax} from './limits.js';
import {asking, delegating, type Opening, openingOf, receiving, sleeping, spawning} from './openings.js';
import {checked, refuseUnknown} from './options.js';
import {ChildFailed, Fail, isStored, type Outcome, outcome, StepFailed} from './outcomes.js';
import type {AskOptions, Child, DelegateOptions, ReceiveOptions, StepOptions, WaitFor} from './running.js';
import type {NewTask} from './tasks.js';
import {messageOf} from './thrown.js';
import {checkStepOptions, Tries, type TriesOwner} from './tries.js';

const patienceMs = 500; // how long a replay waits for another branch to reach an earlier step

const stepOptions: (keyof StepOptions)[] = ['retries', 'backoff', 'maxBackoff', 'timeout', 'retryIf', 'undo', 'input', 'parse', 'hasSteps'];
const askOptions: (keyof AskOptions)[] = ['name', 'choices', 'details', 'audience', 'timeout'];
const receiveOptions: (keyof ReceiveOptions)[] = ['topic', 'timeout'];

/** An operation returns this if it must wait. */
const mustWait = Symbol('mustWait');

/** An operation of the function at a level. */
type Work<T> = (level: Level) => Promise<T | typeof mustWait>;

/** What the steps need of their attempt: whether they may start, and the ways to end it. */
export interface StepsOwner extends TriesOwner {
    readonly id: string;
    readonly queue: string;
    /** Why no step starts any more. */
    readonly closed: Error | undefined;
    /** This is the last run of a task that was stopped. */
    readonly undoing: boolean;
    /** The function of a last run has ended, but its branches may have more to undo. */
    readonly isStillUndoing: boolean;
    /** The level of the outer step from whose function the caller comes, if any. */
    readonly level: Level | undefined;

    /** Adds a line to the task's log. */
    warn(message: string): void;
    /** Throws if the caller is inside a step, other than the outer step of this level. */
    refuseInStep(what: string, level?: Level): void;
    /** Rejects with the reason why the attempt is closed. */
    refuse(): Promise<never>;
    /** Rejects when the signal aborts. */
    aborted(): Promise<never>;

    /** Ends the attempt until a wait is over. */
    suspend(wait: Outcome): void;
    /** Fails the task for good. */
    reject(code: string, message: string, step?: string): never;
    /** Ends the attempt until a worker of another version starts. */
    park(message: string, step?: string): never;
}

/**
 * The steps of one attempt: it replays those that are stored, and stores new ones.
 *
 * An operation that must wait does not throw at once. It stays pending while other operations are
 * busy, so the other branches of a `Promise.all` go on until they wait, too. Only then the attempt
 * is suspended: all waits throw, and no operation starts any more. Throwing at once would force a
 * choice between two faults: children of other branches would start one after the other, or code
 * that catches the error would go on to paid steps without the answer that it waited for.
 *
 * An outer step waits as soon as one of its inner operations does. It then stores nothing, and its
 * function starts over in the next run.
 */
export class Steps {
    /** The function has tried to undo something. */
    triedUndo = false;
    /** A last run has got `TaskCancelled`, so the task cannot complete. */
    wasStopped = false;

    private readonly top = new Level();
    private readonly used = new Set<string>(); // names in this run, of all levels
    private readonly begun = new Map<string, Promise<unknown>>(); // inner steps of this run, see `once`
    private readonly spawned = new Set<string>();
    private readonly seen = new Set<string>(); // failed steps whose errors the function has got, unless handled
    private readonly askedAnew = new Set<string | undefined>(); // `Level.step` of new questions without a name
    private replays: number; // stored steps that this run has not reached; 0 once it has got beyond them
    private readonly due: Set<StoredStep>; // function steps whose outcomes it has not got, the earliest first
    private readonly dueErrors: Set<StoredStep>; // handled errors that it has not got, in their first order

    private busy = 0; // operations that run a function or talk to the server
    private idleListeners: (() => void)[] = [];
    private readonly waitFor = new Set<string>();
    private readonly unawaited = new Set<{what: string}>(); // waits with unused promises, other than for children

    constructor(
        private readonly attempt: StepsOwner,
        private readonly known = new KnownSteps(),
    ) {
        const reached = [...known.byName.values()].filter((step) => known.isReached(step));
        this.replays = reached.filter(hasEnded).length;
        this.due = new Set(known.history.filter((step) => known.isReached(step)));
        this.dueErrors = new Set(reached.filter((step) => step.handled_by).sort(byHandling));
    }

    /** An earlier run has been where the function is now. */
    get replaying(): boolean {
        return this.replays > 0;
    }

    /** The function is where a last run, after a cancellation, would stop too. */
    get underway(): boolean {
        return this.busy > 0 || this.waitFor.size > 0 || this.replaying;
    }

    has(ownName: string): boolean {
        const name = this.attempt.level?.fullName(ownName) ?? ownName;
        return this.known.byName.has(name) || this.used.has(name);
    }

    step(ownName: string, run: (context: StepContext) => unknown, options: StepOptions = {}): Promise<unknown> {
        this.triedUndo ||= options?.undo === true;
        return this.perform(`the step ${ownName}`, async (level) => {
            const name = level.fullName(ownName);
            if (typeof run !== 'function') throw new Fail(`the step ${name} needs a function, such as () => fetch(url)`, {code: 'invalid_step'});
            checked(() => {
                refuseUnknown(`the step ${name}`, options, stepOptions);
                checkStepOptions(options);
            });
            const stored = this.claim(level, name, 'function', options.undo);
            if (stored && this.due.has(stored)) await this.takeTurn(this.due, stored);
            if (stored?.status === 'failed') await this.takeTurn(this.dueErrors, stored);

            const isSettled = stored && (hasEnded(stored) || stored.until);
            const step = isSettled ? stored : await this.once(level, name, () => this.try(level, name, run, options, stored));
            if (step === mustWait) return mustWait;
            if (!step || !hasEnded(step)) return this.waitsFor([name]);
            const result = this.outcomeOf(step);
            try {
                return options.parse ? await options.parse(result) : result;
            } catch (cause) {
                const message = `the result of the step ${stringify(name)} does not fit: ${messageOf(cause)}`;
                return step === stored ? this.attempt.park(message, name) : this.attempt.reject('invalid_result', message, name);
            }
        });
    }

    /** Returns undefined if the step waits for its next try, and `mustWait` for an inner wait. */
    private async try(
        {step: within}: Level,
        name: string,
        run: (context: StepContext) => unknown,
        options: StepOptions,
        stored?: StoredStep,
    ): Promise<StoredStep | undefined | typeof mustWait> {
        const handles = [...this.seen];
        if (this.unawaited.size > 0) await this.refuseUnawaited(`the step ${name}`);
        const idempotencyKey = `${this.attempt.id}-${await digest(name)}`;
        const level = options.hasSteps ? new Level(name) : undefined;
        const tries = new Tries(this.attempt, {name, run, options, idempotencyKey, handles, within, level}, stored?.failures ?? 0);

        const step = await new Promise<StoredStep | undefined | typeof mustWait>((resolve, reject) => {
            if (level) level.onSuspend = () => resolve(mustWait);
            tries.run().then(resolve, reject);
        });
        for (const handled of handles) this.seen.delete(handled);
        return step;
    }

    /** Begins a step, unless an earlier try of its outer step has done so in this run. */
    private once<T>(level: Level, name: string, begin: () => Promise<T>): Promise<T> {
        if (level === this.top) return begin();

        if (!this.begun.has(name)) {
            level.announce(); // a rerun from the outer step must forget this one
            this.begun.set(name, begin());
        }
        return this.begun.get(name) as Promise<T>;
    }

    /**
     * Resolves when the function has got the outcomes that came before that of a stored step. So
     * the same step wins a `Promise.race` in each run, and the same error ends a `Promise.all`. A
     * step that is not among the due ones comes after all of them.
     */
    private async takeTurn(due: Set<StoredStep>, step: StoredStep): Promise<void> {
        const isNext = () => due.size === 0 || due.values().next().value === step;
        for (const end = performance.now() + patienceMs; !isNext() && performance.now() < end; ) await (this.busy > 1 ? soon() : sleep(1));
        for (const earlier of due) {
            if (earlier === step) break;
            due.delete(earlier); // the function no longer has that step
        }
        if (this.busy > 1) await soon(); // lets the previous outcome arrive
        due.delete(step);
    }

    /** Keeps `if (task.ask('Pay?')) await task.step('pay', …)` from paying without an answer. */
    private async refuseUnawaited(what: string): Promise<void> {
        const waits = [...this.unawaited];
        await soon(); // `await` and `Promise.all` call `then` a little later
        const forgotten = waits.find((wait) => this.unawaited.has(wait));
        if (!forgotten) return;
        this.attempt.reject('missing_await', `${what} cannot start, because ${forgotten.what} was not awaited: add await, or put both into one Promise.all`);
    }

    /** Returns the result of a step that has ended, or throws its error. */
    private outcomeOf(step: StoredStep): unknown {
        if (step.status === 'completed') return copy(step.result ?? null); // later runs need the original
        if (!step.handled_by) this.seen.add(step.name);
        throw new StepFailed(step.name, step.error ?? {code: 'failed'}, copy(step.result ?? {}) as StepFailed['data']);
    }

    // Children.

    spawn(name: string, task: NewTask): Promise<Child> {
        return this.perform(`the child ${name}`, (level) => this.submit(level, name, spawning(task)));
    }

    call(name: string, task: NewTask): Promise<unknown> {
        return this.wait(`the child ${name}`, async (level) => this.resultOf(await this.submit(level, name, spawning(task))));
    }

    delegate(name: string, job: string, options: DelegateOptions = {}): Promise<unknown> {
        return this.wait(`the child ${name}`, async (level) => {
            const child = await this.submit(level, name, delegating(name, job, options));
            return this.resultOf(child);
        });
    }

    gather(children: Iterable<Child>): Promise<unknown[]> {
        return this.wait('gather', async () => {
            const outcomes = await this.outcomesOf([...children]);
            return outcomes === mustWait ? mustWait : valuesOf(outcomes);
        });
    }

    settled(children: Iterable<Child>): Promise<PromiseSettledResult<unknown>[]> {
        return this.wait('settled', async () => this.outcomesOf([...children]));
    }

    private async submit(level: Level, ownName: string, opening: Opening): Promise<Child> {
        const name = level.fullName(ownName);
        const step = await this.open(level, name, opening);
        this.spawned.add(name);
        return {name, id: step.task_id as string};
    }

    private async resultOf(child: Child): Promise<unknown> {
        const outcomes = await this.outcomesOf([child]);
        return outcomes === mustWait ? mustWait : valuesOf(outcomes)[0];
    }

    private async outcomesOf(children: readonly Child[]): Promise<PromiseSettledResult<unknown>[] | typeof mustWait> {
        if (!children.every((child) => this.spawned.has(child?.name))) {
            throw new Fail('gather takes the children that `await task.spawn(…)` returns', {code: 'invalid_step'});
        }
        const found = children.map(({name}) => this.known.byName.get(name));
        const open = children.filter((_, i) => !found[i] || !hasEnded(found[i]));
        // Also a last run waits, so that the children have stopped before their work is undone.
        if (open.length > 0) return this.waitsFor(open.map(({name}) => name));
        const steps = found as StoredStep[];
        const failed = steps.filter(({status}) => status !== 'completed');
        const unhandled = failed.filter((step) => !step.handled_by);
        if (this.attempt.undoing && unhandled.length > 0) this.stopLastRun();
        for (const step of failed.sort(byHandling)) if (this.dueErrors.size > 0) await this.takeTurn(this.dueErrors, step);
        for (const {name} of unhandled) this.seen.add(name);
        return steps.map(({name, task_id: id = '', queue, status, result = null, error = {code: 'failed'}}) =>
            status === 'completed'
                ? {status: 'fulfilled', value: copy(result)}
                : {status: 'rejected', reason: new ChildFailed(name, id, {...error}, queue !== this.attempt.queue)});
    }

    // Other waits.

    sleep(name: string, duration: Duration): Promise<void> {
        return this.guardedWait(`the sleep ${name}`, async (level) => {
            const step = await this.open(level, level.fullName(name), sleeping(duration));
            return (await this.endOf(step)) === mustWait ? mustWait : undefined;
        });
    }

    ask(question: unknown, options: AskOptions = {}): Promise<unknown> {
        return this.guardedWait('a question', async (level) => {
            checked(() => refuseUnknown('a question', options, askOptions));
            const opening = await asking(question, options);
            const name = options.name === undefined ? this.nameQuestion(level, opening) : level.fullName(options.name);
            return this.endOf(await this.open(level, name, opening));
        });
    }

    receive(name: string, options: ReceiveOptions = {}): Promise<unknown> {
        return this.guardedWait(`the message ${name}`, async (level) => {
            checked(() => refuseUnknown(`the message ${name}`, options, receiveOptions));
            return this.endOf(await this.open(level, level.fullName(name), receiving(options)));
        });
    }

    first(ownName: string, waits: Readonly<Record<string, WaitFor>>): Promise<{key: string; value: unknown}> {
        return this.guardedWait(`the step ${ownName}`, async (level) => {
            const name = level.fullName(ownName);
            const members = await Promise.all(Object.entries(waits ?? {}).map(async ([key, wait]) => {
                if (this.spawned.has((wait as Child)?.name)) return {key, name: (wait as Child).name, child: wait as Child};
                return {key, name: `${name}/${key}`, step: await this.open(level, `${name}/${key}`, await openingOf(key, wait))};
            }));
            if (members.length === 0) throw new Fail(`the step ${name} waits for nothing`, {code: 'invalid_step'});
            const first = await this.endOf(await this.open(level, name, {kind: 'race', fields: {race: members.map((member) => member.name)}}));
            if (first === mustWait) return mustWait;
            const {key, child, step} = members.find((member) => member.name === first) ??
                this.attempt.park(`the step ${stringify(name)} no longer waits for ${stringify(first)}, which came first`, name);
            const value = await (child ? this.resultOf(child) : this.endOf(step));
            return value === mustWait ? mustWait : {key, value};
        });
    }

    private nameQuestion(level: Level, {fields}: Opening): string {
        const name = level.nameQuestion(fields.type!);
        if (!this.known.byName.has(name)) this.askedAnew.add(level.step);
        return name;
    }

    /** Returns a step that is no function. It stores the step unless an earlier run has done so. */
    private async open(level: Level, name: string, {kind, fields}: Opening): Promise<StoredStep> {
        const stored = this.claim(level, name, kind);
        if (stored && stored.type !== fields.type) this.attempt.park(`the step ${stringify(name)} has asked another question before`, name);
        return stored ?? this.once(level, name, () => this.store(name, {kind, fields: {...fields, within: level.step}}));
    }

    private async store(name: string, {kind, fields}: Opening): Promise<StoredStep> {
        const handles = [...this.seen];
        const what = `the ${kind === 'task' ? 'child' : kind} ${name}`;
        const json = checked(() => encode(what, {name, ...fields, ...(handles.length > 0 && {handles})}, resultBytesMax), 'invalid_payload');
        if (kind === 'task' && this.unawaited.size > 0) await this.refuseUnawaited(what);
        const {childId} = await this.attempt.store(name, json, kind === 'task');
        for (const handled of handles) this.seen.delete(handled);
        return {name, kind, status: 'waiting', task_id: childId};
    }

    /** Returns the outcome of a step from `open`, or `mustWait`. */
    private async endOf(step: StoredStep): Promise<unknown> {
        if (step.status === 'failed') await this.takeTurn(this.dueErrors, step);
        if (hasEnded(step)) return this.outcomeOf(step);
        if (this.attempt.undoing) this.stopLastRun();
        return this.waitsFor([step.name]);
    }

    private stopLastRun(): never {
        this.wasStopped = true;
        throw new TaskCancelled(this.attempt.id);
    }

    private waitsFor(names: readonly string[]): typeof mustWait {
        for (const name of names) this.waitFor.add(name);
        this.replays = 0;
        return mustWait;
    }

    /** Reserves a name for this run of the function, and returns its stored step. */
    private claim(level: Level, name: string, kind: StoredStep['kind'], undo = false): StoredStep | undefined {
        const stored = this.known.byName.get(name);
        if (!stored && !isName(name)) {
            this.attempt.reject('invalid_step', `${stringify(name)} cannot name a step: use 1 to ${stepNameBytesMax} bytes without control characters`);
        }
        if (level.used.has(name)) this.attempt.reject('duplicate_step', `two steps have the name ${stringify(name)}: in a loop, add a number or an id to it`, name);
        if (stored && stored.kind !== kind) this.attempt.park(`the step ${stringify(name)} is stored as a ${stored.kind}, and is a ${kind} now`, name);
        const starts = !stored || (kind === 'function' && !hasEnded(stored));
        if (starts && this.attempt.undoing && !undo) {
            this.attempt.warn(`${stringify(name)} does not start: the task was stopped, so only steps with {undo: true} do`);
            this.stopLastRun();
        }
        level.used.add(name);
        this.used.add(name);
        if (starts) this.replays = 0;
        else if (this.replays > 0 && hasEnded(stored)) this.replays--;
        return stored;
    }

    // Operations, and the end of the function.

    /** Resolves when no operation is busy. If one must wait, the attempt is suspended by then. */
    idle(): Promise<void> {
        return new Promise((resolve) => {
            this.idleListeners.push(resolve);
            void this.checkIdle();
        });
    }

    /** A wait that must be awaited before a new step or child starts. */
    private guardedWait<T>(what: string, work: Work<T>): Promise<T> {
        const wait = {what};
        this.unawaited.add(wait);
        return this.wait(what, work, () => this.unawaited.delete(wait));
    }

    private wait<T>(what: string, work: Work<T>, onAwait?: () => void): Promise<T> {
        const {level} = this.attempt;
        const result = new Wait<T>((resolve) => resolve(this.perform(what, work)));
        result.catch(() => {}); // as in perform
        result.checkCaller = () => {
            onAwait?.();
            this.attempt.refuseInStep(what, level);
        };
        return result;
    }

    private perform<T>(what: string, work: Work<T>): Promise<T> {
        const {level} = this.attempt;
        const result = (async () => {
            this.attempt.refuseInStep(what, level);
            if (this.attempt.closed && !this.attempt.isStillUndoing) return this.attempt.refuse();
            this.busy++;
            const value = await work(level ?? this.top).finally(() => {
                this.busy--;
                void this.checkIdle();
            });
            if (value !== mustWait) return value;

            level?.suspend();
            return this.attempt.aborted();
        })();

        // With this handler, a function may also start several operations, and await them later.
        result.catch((error) => {
            if (this.attempt.closed && !isStored(error)) level?.suspend();
        });
        return result;
    }

    private async checkIdle(): Promise<void> {
        if (this.busy > 0 || (this.idleListeners.length === 0 && this.waitFor.size === 0)) return;
        await soon(); // a branch whose step has just ended may start its next one
        if (this.busy > 0) return;
        if (this.waitFor.size > 0) this.attempt.suspend(this.waiting());
        for (const listener of this.idleListeners.splice(0)) listener();
    }

    private waiting(): Outcome {
        // The function asks something else now. An old "Sure?" must not confirm the new question.
        const answered = this.askedAnew.size > 0 ? [...this.known.byName.values()].filter((step) => step.kind === 'question' && hasEnded(step)) : [];
        const replaced = answered.filter((step) => isUnnamed(step) && this.askedAnew.has(step.within));
        const forget = replaced.map(({name}) => name).filter((name) => !this.used.has(name));
        return outcome('release', {wait_for: [...this.waitFor], ...(forget.length > 0 && {forget})});
    }
}

/** Orders failed steps as the function has seen them, and the unhandled ones last. */
const byHandling = (a: StoredStep, b: StoredStep) => (a.handled_by ?? Number.MAX_VALUE) - (b.handled_by ?? Number.MAX_VALUE) || byEnd(a, b);

/**
 * The promise of a wait, which checks who awaits it. A wait stays pending while a step runs, so a
 * step that awaited it would never end. `await` calls `then` only for subclasses of Promise.
 */
class Wait<T> extends Promise<T> {
    checkCaller = () => {};

    override then<A = T, B = never>(fulfilled?: ((value: T) => A | PromiseLike<A>) | null, rejected?: ((reason: unknown) => B | PromiseLike<B>) | null): Promise<A | B> {
        try {
            this.checkCaller();
        } catch (error) {
            return Promise.reject(error as Error).then(fulfilled, rejected);
        }
        return super.then(fulfilled, rejected);
    }
}

/** Returns the values of outcomes, or throws the first reason. */
function valuesOf(outcomes: readonly PromiseSettledResult<unknown>[]): unknown[] {
    return outcomes.map((one) => {
        if (one.status === 'rejected') throw one.reason;
        return one.value;
    });
}
