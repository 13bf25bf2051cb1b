import {type Adapted, adapted, type Recorder} from './adapters.js';
import {hasEnded, isUnnamedQuestion, KnownSteps, type StoredStep} from './cache.js';
import type {StepContext} from './context.js';
import {digest} from './digest.js';
import {type Duration, soon} from './duration.js';
import {TaskCancelled} from './errors.js';
import {copy, stringify} from './json.js';
import {Level} from './level.js';
import {encode, isName, resultBytesMax, stepNameBytesMax} from './limits.js';
import {asking, type ChildOpening, delegating, type Opening, openingOf, receiving, sleeping, spawning} from './openings.js';
import {checked, refuseUnknown} from './options.js';
import {ChildFailed, Fail, isStored, type Outcome, outcome, StepFailed} from './outcomes.js';
import type {AskOptions, Child, DelegateOptions, ReceiveOptions, StepOptions, WaitFor} from './running.js';
import {checkReplayOptions, replayOptions, Signature, without} from './signatures.js';
import type {NewTask} from './tasks.js';
import {messageOf} from './thrown.js';
import {checkStepOptions, Tries, type TriesOwner} from './tries.js';
import {type Doubt, type Operation, Turns, type TurnsOwner} from './turns.js';

const stepOptions: (keyof StepOptions)[] = ['retries', 'backoff', 'maxBackoff', 'timeout', 'retryIf', 'undo', 'input', 'parse', 'hasSteps', ...replayOptions];
const askOptions: (keyof AskOptions)[] = ['name', 'choices', 'details', 'audience', 'timeout'];
const receiveOptions: (keyof ReceiveOptions)[] = ['topic', 'timeout'];

/** The name of the step that tells later runs to hold no outcome. Python has the same. */
const holdsGivenUp = 'waiting for slow branches (given up)';

/** An operation returns this if it must wait. */
const mustWait = Symbol('mustWait');

/** An operation of the function at a level. */
interface Call extends Operation {
    readonly level: Level;
}

type Options = StepOptions & {[adapted]?: Adapted};

type Work<T> = (call: Call) => Promise<T | typeof mustWait>;

/** What the steps need of their attempt: whether they may start, and the ways to end it. */
export interface StepsOwner extends TriesOwner, TurnsOwner {
    readonly id: string;
    readonly queue: string;
    /** This is the last run of a task that was stopped. */
    readonly undoing: boolean;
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

    private readonly top: Level;
    private readonly used = new Set<string>(); // names in this run, of all levels
    private readonly begun = new Map<string, Promise<unknown>>(); // inner steps of this run, see `once`
    private readonly declaredNew: string[] = []; // the steps of this run with the option `isNew`
    private readonly spawned = new Set<string>();
    private readonly seen = new Set<string>(); // failed steps whose errors the function has got, unless handled
    private readonly askedAnew = new Set<string | undefined>(); // `Level.step` of new questions without a name
    private replays: number; // stored steps that this run has not reached; 0 once it has got beyond them

    private busy = 0; // operations that run a function or talk to the server
    private idleListeners: (() => void)[] = [];
    private readonly waitFor = new Set<string>();
    private readonly unawaited = new Set<{what: string}>(); // waits with unused promises, other than for children

    constructor(
        private readonly attempt: StepsOwner,
        private readonly known = new KnownSteps(),
    ) {
        this.top = this.newLevel(undefined);
        if (known.byName.has(holdsGivenUp)) this.used.add(holdsGivenUp);
        this.replays = this.unreached().filter(hasEnded).length;
    }

    /** An earlier run has been where the function is now. */
    get replaying(): boolean {
        return this.replays > 0;
    }

    /** The function is where a last run, after a cancellation, would stop too. */
    get underway(): boolean {
        return this.busy > 0 || this.waitFor.size > 0 || this.replaying;
    }

    /** What this run has done with the stored steps, for the command `vectord replay`. */
    get trace(): Record<string, string[]> {
        return {reached: [...this.used], declared_new: this.declaredNew, other_input: this.top.turns.displaced.map(({name}) => name)};
    }

    has(ownName: string): boolean {
        const name = this.attempt.level?.fullName(ownName) ?? ownName;
        return this.known.byName.has(name) || this.used.has(name);
    }

    unreached(): StoredStep[] {
        return [...this.known.byName.values()].filter((step) => !this.used.has(step.name) && this.known.isReached(step));
    }

    step(ownName: string, run: (context: StepContext) => unknown, options: Options = {}): Promise<unknown> {
        this.triedUndo ||= options?.undo === true;
        return this.perform(`the step ${ownName}`, async (call) => {
            const {level, level: {turns}} = call;
            if (typeof run !== 'function') throw new Fail(`the step ${ownName} needs a function, such as () => fetch(url)`, {code: 'invalid_step'});
            checked(() => {
                refuseUnknown(`the step ${ownName}`, options, stepOptions);
                checkStepOptions(options);
                checkReplayOptions(options);
            });

            const name = this.nameOf(level, ownName, options);
            turns.enter(call, name);
            const stored = this.claim(level, name, 'function');
            if (this.attempt.undoing && !options.undo && !(stored && hasEnded(stored))) await this.refuseInLastRun(call, name);

            const signature = options[adapted] ? undefined : new Signature(this.attempt.id, run, options.input, options);
            if (stored && signature?.isComparable(stored)) await this.compare(call, signature, stored);

            const isSettled = stored && (hasEnded(stored) || stored.until);
            const step = isSettled ? stored : await this.once(level, name, () => this.try(call, run, options, signature, stored));
            if (step === mustWait) return mustWait;
            if (!step || !hasEnded(step)) return this.waitsFor(call, [name]);

            await turns.take(call, [step]);
            const inner = level.recorder ? level.recorder.finish(step, true) : step.result;
            const recorder = options[adapted]?.recorder;
            const result = this.outcomeOf(step, recorder ? recorder.finish({...step, result: inner}, false) : inner);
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
        call: Call,
        run: (context: StepContext) => unknown,
        options: Options,
        signature: Signature | undefined,
        stored?: StoredStep,
    ): Promise<StoredStep | undefined | typeof mustWait> {
        const {name, level: {step: within, turns, recorder: outer}} = call;
        const {note, doubt, recorder, isObserver} = options[adapted] ?? {};
        const handles = isObserver ? [] : [...this.seen];
        if (this.unawaited.size > 0) await this.refuseUnawaited(`the step ${name}`);
        const text = await signature?.text();
        if (!turns.isLive) await this.start(call, () => doubt?.(turns) ?? (stored ? undefined : doubtAboutNew(call, 'function', signature, text)));

        const place = {within, after: call.after, beside: call.beside, signature: text, type: note};
        const idempotencyKey = `${this.attempt.id}-${await digest(name)}`;
        const level = options.hasSteps ? this.newLevel(name, recorder ?? outer) : undefined;
        const additions = [recorder?.begin(name, false), outer?.begin(name, true)];
        const record = (result: unknown) => additions.reduce((value, add) => (add ? add(value) : value), result);
        const tries = new Tries(this.attempt, {name, run, options, idempotencyKey, handles, place, level, record}, stored?.failures ?? 0);

        const step = await turns.run(new Promise<StoredStep | undefined | typeof mustWait>((resolve, reject) => {
            if (level) level.onSuspend = () => resolve(mustWait);
            tries.run().then(resolve, reject);
        }));
        for (const handled of handles) this.seen.delete(handled);
        if (typeof step === 'object') step.beside = place.beside;
        return step;
    }

    private newLevel(outer: string | undefined, recorder?: Recorder): Level {
        const mayHold = !this.known.byName.has(holdsGivenUp);
        const stored = mayHold ? this.known.within(outer) : this.known.within(outer).filter(({name}) => name !== holdsGivenUp);
        return new Level(new Turns(this.attempt, stored, mayHold), outer, recorder);
    }

    /** Returns the stored name of a function step or a child. */
    private nameOf(level: Level, ownName: string, {renamedFrom, isNew, [adapted]: ofAdapter}: Options): string {
        const name = level.fullName(ownName);
        if (isNew || ofAdapter?.isNew) this.declaredNew.push(name);
        const earlier = renamedFrom && level.fullName(renamedFrom);
        return earlier && !this.known.byName.has(name) && this.known.byName.has(earlier) ? earlier : name;
    }

    /** Parks the task if a stored step had another input. */
    private async compare({level}: Call, signature: Signature, stored: StoredStep): Promise<void> {
        const misfit = await level.turns.prepare(signature.misfit(stored, level.turns));
        if (misfit) this.attempt.park(misfit, stored.name);
    }

    /** Resolves when a step or a child may begin. */
    private async start({level}: Call, findDoubt: () => Doubt | undefined): Promise<void> {
        const doubt = await level.turns.start(this.attempt.undoing ? () => undefined : findDoubt); // a parked last run would undo nothing
        if (doubt && level.turns.mayHaveTimedOut) await this.replayWithoutHolds();
        if (doubt) this.attempt.park(doubt.message, doubt.step);
        if (this.attempt.isDecided) await this.attempt.refuse();
    }

    /**
     * A replay skips the time of stored steps, but not that of a slow branch. So a timer can win a
     * race against a step that waits for that branch. The function runs again, and holds nothing.
     */
    private async replayWithoutHolds(): Promise<never> {
        await this.attempt.store(holdsGivenUp, JSON.stringify({name: holdsGivenUp, sleep_ms: 1}), false);
        this.attempt.suspend(outcome('release', {wait_for: [holdsGivenUp]}));
        return this.attempt.refuse();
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

    /** Keeps `if (task.ask('Pay?')) await task.step('pay', …)` from paying without an answer. */
    private async refuseUnawaited(what: string): Promise<void> {
        const waits = [...this.unawaited];
        await soon(); // `await` and `Promise.all` call `then` a little later
        const forgotten = waits.find((wait) => this.unawaited.has(wait));
        if (!forgotten) return;
        this.attempt.reject('missing_await', `${what} cannot start, because ${forgotten.what} was not awaited: add await, or put both into one Promise.all`);
    }

    /** Returns the result of a step that has ended, or throws its error. */
    private outcomeOf(step: StoredStep, result = step.result): unknown {
        if (step.status === 'completed') return copy(result ?? null); // later runs need the original
        if (!step.handled_by) this.seen.add(step.name);
        throw new StepFailed(step.name, step.error ?? {code: 'failed'}, copy(result ?? {}) as StepFailed['data']);
    }

    // Children.

    spawn(name: string, task: NewTask): Promise<Child> {
        return this.perform(`the child ${name}`, (call) => this.submit(call, name, spawning(task), {isOpen: false}));
    }

    call(name: string, task: NewTask): Promise<unknown> {
        return this.wait(`the child ${name}`, async (call) => this.resultOf(call, await this.submit(call, name, spawning(task))));
    }

    delegate(name: string, job: string, options: DelegateOptions = {}): Promise<unknown> {
        return this.wait(`the child ${name}`, async (call) => {
            const child = await this.submit(call, name, delegating(name, job, options));
            return this.resultOf(call, child);
        });
    }

    gather(children: Iterable<Child>): Promise<unknown[]> {
        return this.wait('gather', async (call) => {
            const outcomes = await this.join(call, [...children]);
            return outcomes === mustWait ? mustWait : valuesOf(outcomes);
        });
    }

    settled(children: Iterable<Child>): Promise<PromiseSettledResult<unknown>[]> {
        return this.wait('settled', async (call) => this.join(call, [...children]));
    }

    private async submit(call: Call, ownName: string, {kind, fields, task, options}: ChildOpening, {isOpen = true} = {}): Promise<Child> {
        const {level, level: {turns}} = call;
        const name = this.nameOf(level, ownName, options);
        turns.enter(call, name, {isOpen});
        const stored = this.claim(level, name, kind);
        if (!stored && this.attempt.undoing) await this.refuseInLastRun(call, name);

        const code = JSON.stringify([task.type, task.queue ?? this.attempt.queue]);
        const signature = new Signature(this.attempt.id, code, [without(task.payload, options.ignore), task.text], options);
        if (stored && signature.isComparable(stored)) await this.compare(call, signature, stored);

        const step = stored ?? (await this.once(level, name, () => this.store(call, name, {kind, fields}, signature)));
        this.spawned.add(name);
        return {name, id: step.task_id as string};
    }

    private async resultOf(call: Call | undefined, child: Child): Promise<unknown> {
        const outcomes = await this.outcomesOf(call, [child]);
        return outcomes === mustWait ? mustWait : valuesOf(outcomes)[0];
    }

    /** Waits for children that `spawn` has submitted. */
    private async join(call: Call, children: readonly Child[]): Promise<PromiseSettledResult<unknown>[] | typeof mustWait> {
        if (!children.every((child) => this.spawned.has(child?.name))) {
            throw new Fail('gather takes the children that `await task.spawn(…)` returns', {code: 'invalid_step'});
        }
        if (children.length === 0) return [];

        call.level.turns.enter(call, children[0]!.name);
        return this.outcomesOf(call, children);
    }

    /** Takes no turn if the call has had its own, in a race. */
    private async outcomesOf(call: Call | undefined, children: readonly Child[]): Promise<PromiseSettledResult<unknown>[] | typeof mustWait> {
        const found = children.map(({name}) => this.known.byName.get(name));
        const open = children.filter((_, i) => !found[i] || !hasEnded(found[i]));
        // Also a last run waits, so that the children have stopped before their work is undone.
        if (open.length > 0) return this.waitsFor(call, open.map(({name}) => name));
        const steps = found as StoredStep[];
        await call?.level.turns.take(call, steps);

        const unhandled = steps.filter((step) => step.status !== 'completed' && !step.handled_by);
        if (this.attempt.undoing && unhandled.length > 0) this.stopLastRun();
        for (const {name} of unhandled) this.seen.add(name);
        return steps.map(({name, task_id: id = '', queue, status, result = null, error = {code: 'failed'}}) =>
            status === 'completed'
                ? {status: 'fulfilled', value: copy(result)}
                : {status: 'rejected', reason: new ChildFailed(name, id, {...error}, queue !== this.attempt.queue)});
    }

    // Other waits.

    sleep(name: string, duration: Duration): Promise<void> {
        return this.guardedWait(`the sleep ${name}`, async (call) => {
            const end = await this.waitOnce(call, call.level.fullName(name), sleeping(duration));
            return end === mustWait ? mustWait : undefined;
        });
    }

    ask(question: unknown, options: AskOptions = {}): Promise<unknown> {
        return this.guardedWait('a question', async (call) => {
            const {level} = call;
            checked(() => refuseUnknown('a question', options, askOptions));
            const opening = await level.turns.prepare(asking(question, options));
            const name = options.name === undefined ? this.nameQuestion(level, opening) : level.fullName(options.name);
            return this.waitOnce(call, name, opening);
        });
    }

    receive(name: string, options: ReceiveOptions = {}): Promise<unknown> {
        return this.guardedWait(`the message ${name}`, async (call) => {
            checked(() => refuseUnknown(`the message ${name}`, options, receiveOptions));
            return this.waitOnce(call, call.level.fullName(name), receiving(options));
        });
    }

    first(ownName: string, waits: Readonly<Record<string, WaitFor>>): Promise<{key: string; value: unknown}> {
        return this.guardedWait(`the step ${ownName}`, async (call) => {
            const {turns} = call.level;
            const name = call.level.fullName(ownName);
            turns.enter(call, name);
            const members = await Promise.all(Object.entries(waits ?? {}).map(async ([key, wait]) => {
                if (this.spawned.has((wait as Child)?.name)) return {key, name: (wait as Child).name, child: wait as Child};
                return {key, name: `${name}/${key}`, step: await this.open(call, `${name}/${key}`, await turns.prepare(openingOf(key, wait)))};
            }));
            if (members.length === 0) throw new Fail(`the step ${name} waits for nothing`, {code: 'invalid_step'});
            const first = await this.endOf(call, await this.open(call, name, {kind: 'race', fields: {race: members.map((member) => member.name)}}));
            if (first === mustWait) return mustWait;
            const {key, child, step} = members.find((member) => member.name === first) ??
                this.attempt.park(`the step ${stringify(name)} no longer waits for ${stringify(first)}, which came first`, name);
            const value = child ? await this.resultOf(undefined, child) : this.outcomeOf(step);
            return value === mustWait ? mustWait : {key, value};
        });
    }

    private nameQuestion(level: Level, {fields}: Opening): string {
        const name = level.nameQuestion(fields.type!);
        if (!this.known.byName.has(name)) this.askedAnew.add(level.step);
        return name;
    }

    private async waitOnce(call: Call, name: string, opening: Opening): Promise<unknown> {
        call.level.turns.enter(call, name);
        return this.endOf(call, await this.open(call, name, opening));
    }

    /** Returns the step of a wait. It stores the step unless an earlier run has done so. */
    private async open(call: Call, name: string, opening: Opening): Promise<StoredStep> {
        const stored = this.claim(call.level, name, opening.kind);
        if (stored && stored.type !== opening.fields.type) this.attempt.park(`the step ${stringify(name)} has asked another question before`, name);
        if (!stored && this.attempt.undoing) await this.refuseInLastRun(call, name);
        return stored ?? this.once(call.level, name, () => this.store(call, name, opening));
    }

    /** Only a child has a signature. */
    private async store(call: Call, name: string, {kind, fields}: Opening, signature?: Signature): Promise<StoredStep> {
        const {step: within, turns} = call.level;
        const handles = [...this.seen];
        const what = `the ${signature ? 'child' : kind} ${name}`;
        const step = {name, ...fields, within, ...(handles.length > 0 && {handles})};
        const json = checked(() => encode(what, step, resultBytesMax), 'invalid_payload'); // before the function can change it

        if (signature && this.unawaited.size > 0) await this.refuseUnawaited(what);
        const text = await signature?.text();
        if (text && !turns.isLive) await this.start(call, () => doubtAboutNew(call, kind, signature, text));

        const place = JSON.stringify({after: call.after, beside: call.beside, signature: text}).slice(1, -1);
        const storing = turns.run(this.attempt.store(name, place ? `{${place},${json.slice(1)}` : json, kind === 'task'));
        const {childId} = await (turns.isOpen(call) ? storing : turns.prepare(storing));
        for (const handled of handles) this.seen.delete(handled);
        return {name, kind, status: 'waiting', task_id: childId};
    }

    /** Returns the outcome of a step from `open`, or `mustWait`. */
    private async endOf(call: Call, step: StoredStep): Promise<unknown> {
        if (hasEnded(step)) {
            await call.level.turns.take(call, [step]);
            return this.outcomeOf(step);
        }
        if (!this.attempt.undoing) return this.waitsFor(call, [step.name]);

        await call.level.turns.stop();
        return this.stopLastRun();
    }

    private async refuseInLastRun({level}: Call, name: string): Promise<never> {
        this.attempt.warn(`${stringify(name)} does not start: the task was stopped, so only steps with {undo: true} do`);
        await level.turns.stop();
        return this.stopLastRun();
    }

    private stopLastRun(): never {
        this.wasStopped = true;
        throw new TaskCancelled(this.attempt.id);
    }

    private async waitsFor(call: Call | undefined, names: readonly string[]): Promise<typeof mustWait> {
        await call?.level.turns.beforeWait([call, ...names.flatMap((name) => this.known.byName.get(name) ?? [])]);
        for (const name of names) this.waitFor.add(name);
        this.replays = 0;
        return mustWait;
    }

    /** Reserves a name for this run of the function, and returns its stored step. */
    private claim(level: Level, name: string, kind: StoredStep['kind']): StoredStep | undefined {
        const stored = this.known.byName.get(name);
        if (!stored && !isName(name)) {
            this.attempt.reject('invalid_step', `${stringify(name)} cannot name a step: use 1 to ${stepNameBytesMax} bytes without control characters`);
        }
        if (level.used.has(name)) this.attempt.reject('duplicate_step', `two steps have the name ${stringify(name)}: in a loop, add a number or an id to it`, name);
        if (stored && stored.kind !== kind) this.attempt.park(`the step ${stringify(name)} is stored as a ${stored.kind}, and is a ${kind} now`, name);
        const starts = !stored || (kind === 'function' && !hasEnded(stored));
        if (stored) level.turns.reach(stored);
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
            const call: Call = {level: level ?? this.top, name: ''};
            let value: T | typeof mustWait | undefined;
            try {
                value = await work(call);
            } finally {
                if (value !== mustWait) call.level.turns.leave(call);
                this.busy--;
                void this.checkIdle();
            }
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
        const answered = this.askedAnew.size > 0 ? [...this.known.byName.values()].filter((step) => isUnnamedQuestion(step) && hasEnded(step)) : [];
        const replaced = answered.filter((step) => this.askedAnew.has(step.within));
        const forget = replaced.map(({name}) => name).filter((name) => !this.used.has(name));
        return outcome('release', {wait_for: [...this.waitFor], ...(forget.length > 0 && {forget})});
    }
}

/** Returns a doubt about a step or a child that no run has stored. */
function doubtAboutNew({name, level: {turns}}: Call, kind: StoredStep['kind'], signature: Signature | undefined, text = ''): Doubt | undefined {
    return signature?.doubtAboutName(name, kind, text, turns) ?? turns.doubtAboutPath(text);
}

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
