import type {Attempt} from './attempt.js';
import {within} from './context.js';
import {type Duration, soon, toMilliseconds} from './duration.js';
import {canonical, parse, stringify, toServer} from './json.js';
import {byteLength, encode, resultBytesMax, stepNameBytesMax} from './limits.js';
import {causesOf, ChildFailed, codeOf, errorBody, Fail, messageOf, type Outcome, outcome, StepFailed} from './outcomes.js';
import type {Child, StepContext} from './running.js';
import {type NewTask, taskBody} from './tasks.js';
import {pathOf} from './transport.js';

const staleAnswersMax = 5; // answered questions that a run may leave out and still ask a new one

/** A step as the server stores it, with the names of the API. */
interface StoredStep {
    kind: 'function' | 'sleep' | 'task' | 'question';
    status: 'waiting' | 'completed' | 'failed';
    result?: unknown;
    error?: {code: string; message?: string};
    handled?: boolean; // the function has caught the error, and gone on
    task_id?: string;
    queue?: string; // of the child
}

/** An operation returns this if it must wait. */
const mustWait = Symbol('mustWait');

/**
 * The steps of one attempt: it replays those that are stored, and stores new ones.
 *
 * An operation that must wait does not throw at once. It stays pending while other operations are
 * busy, so the other branches of a `Promise.all` go on until they wait, too. Only then the attempt
 * is suspended: all waits throw, and no operation starts any more. Throwing at once would force a
 * choice between two faults: children of other branches would start one after the other, or code
 * that catches the error would go on to paid steps without the answer that it waited for.
 */
export class Steps {
    private loading: Promise<Map<string, StoredStep>> | undefined;
    private readonly used = new Set<string>(); // names in this run of the function
    private readonly failures = new Map<unknown, string>(); // thrown values, with their steps
    private lastQuestion = Promise.resolve(''); // its name

    private busy = 0; // operations that run a function or talk to the server
    private idleListeners: (() => void)[] = [];
    private readonly waitFor = new Set<string>();
    private readonly unawaited = new Set<{what: string}>(); // questions and sleeps with unused promises
    private question: Outcome | undefined; // the first one without an answer

    constructor(private readonly attempt: Attempt) {}

    step(name: string, run: (context: StepContext) => unknown): Promise<unknown> {
        return this.perform(`the step ${name}`, async () => {
            if (typeof run !== 'function') throw new Fail(`the step ${name} needs a function, such as () => fetch(url)`, {code: 'invalid_step'});
            const earlierWaits = [...this.unawaited];
            const stored = await this.claim(name, 'function');
            if (stored?.status === 'completed') return stored.result ?? null;
            if (stored?.handled) {
                stored.handled = false; // a second use of the name runs the function
                this.used.delete(name);
                const error = new StepFailed(name, stored.error ?? {code: 'failed'});
                this.failures.set(error, name);
                throw error;
            }
            if (earlierWaits.length > 0) await this.refuseUnawaited(`the step ${name}`, earlierWaits);
            const idempotencyKey = `${this.attempt.id}-${await digest(name)}`;
            const begin = performance.now();
            const fields = () => `"name":${stringify(name)},"duration_ms":${Math.round(performance.now() - begin)}`;
            let json: string;
            try {
                json = this.attempt.encodeResult(`the result of the step ${name}`, await this.runFunction(name, run, idempotencyKey));
            } catch (error) {
                this.failures.set(error, name);
                if (!this.attempt.interrupted) {
                    await this.attempt.store(name, `{${fields()},"error":${stringify(errorBody(codeOf(error), messageOf(error)))}}`);
                }
                this.used.delete(name); // the function may try it again
                throw error;
            }
            await this.attempt.store(name, `{${fields()},"result":${json}}`);
            return parse(json);
        });
    }

    /** Keeps `if (task.ask('Pay?')) await task.step('pay', …)` from paying without an answer. */
    private async refuseUnawaited(what: string, waits: readonly {what: string}[]): Promise<void> {
        await soon(); // `await` and `Promise.all` call `then` a little later
        const forgotten = waits.find((wait) => this.unawaited.has(wait));
        if (!forgotten) return;
        const message = `${what} cannot start, because ${forgotten.what} was not awaited: add await, or put both into one Promise.all`;
        throw new Fail(message, {code: 'missing_await'});
    }

    private async runFunction(name: string, run: (context: StepContext) => unknown, idempotencyKey: string): Promise<unknown> {
        const {attempt} = this;
        if (attempt.interrupted) attempt.signal.throwIfAborted();
        const step = {name, active: true};
        try {
            return await within({task: attempt, step}, () => run({idempotencyKey, signal: attempt.signal}));
        } finally {
            step.active = false;
        }
    }

    sleep(name: string, duration: Duration): Promise<void> {
        return this.guardedWait(`the sleep ${name}`, async () => {
            const sleepMs = Math.max(1, Math.ceil(toMilliseconds(duration)));
            const stored = await this.claim(name, 'sleep');
            if (stored?.status === 'completed') return undefined;
            if (!stored) await this.attempt.store(name, stringify({name, sleep_ms: sleepMs}));
            this.waitFor.add(name);
            return mustWait;
        });
    }

    spawn(name: string, task: NewTask): Promise<Child> {
        return this.perform(`the child ${name}`, () => this.submit(name, task));
    }

    call(name: string, task: NewTask): Promise<unknown> {
        return this.wait(`the child ${name}`, async () => {
            const outcomes = await this.outcomesOf([await this.submit(name, task)]);
            return outcomes === mustWait ? mustWait : valuesOf(outcomes)[0];
        });
    }

    gather(children: Iterable<Child>): Promise<unknown[]> {
        return this.wait('gather', async () => {
            const outcomes = await this.outcomesOf([...children]);
            return outcomes === mustWait ? mustWait : valuesOf(outcomes);
        });
    }

    settled(children: Iterable<Child>): Promise<PromiseSettledResult<unknown>[]> {
        return this.wait('settled', () => this.outcomesOf([...children]));
    }

    private async submit(name: string, task: NewTask): Promise<Child> {
        const json = encode(`the child ${name}`, {name, task: toServer(taskBody(task))}, resultBytesMax);
        const earlierWaits = [...this.unawaited];
        let stored = await this.claim(name, 'task');
        if (!stored) {
            if (earlierWaits.length > 0) await this.refuseUnawaited(`the child ${name}`, earlierWaits);
            stored = {kind: 'task', status: 'waiting', task_id: (await this.attempt.store(name, json, true)) as string};
            (await this.load()).set(name, stored);
        }
        return {name, id: stored.task_id as string};
    }

    private async outcomesOf(children: readonly Child[]): Promise<PromiseSettledResult<unknown>[] | typeof mustWait> {
        const all = await this.load();
        const steps = children.map((child) => {
            const step = all.get(child?.name);
            if (step?.kind !== 'task') throw new Fail('gather takes the children that `await task.spawn(…)` returns', {code: 'invalid_step'});
            return {...step, ...child};
        });
        const open = steps.filter(({status}) => status === 'waiting');
        for (const {name} of open) this.waitFor.add(name);
        if (open.length > 0) return mustWait;
        return steps.map(({name, id, queue, status, result = null, error = {code: 'failed'}}) =>
            status === 'completed'
                ? {status: 'fulfilled', value: result}
                : {status: 'rejected', reason: new ChildFailed(name, id, error, queue !== this.attempt.queue)});
    }

    ask(question: unknown): Promise<unknown> {
        return this.guardedWait('a question', async () => {
            // The name depends on the questions before: "Are you sure?" means the previous one.
            const json = canonical(question);
            const name = await (this.lastQuestion = this.lastQuestion.then(async (previous) => `ask ${await digest(previous + json)}`));
            const stored = await this.claim(name, 'question');
            if (stored?.status === 'completed') return stored.result ?? null;
            const stale = [...(await this.load())].filter(([other, {kind, status}]) => kind === 'question' && status === 'completed' && !this.used.has(other));
            if (!this.question && stale.length > staleAnswersMax) {
                throw new Fail(`the question changed ${stale.length} times, last to ${json}: compute it in a step`, {code: 'unstable_question'});
            }
            this.question ??= outcome('input', {step: name, request: {question: parse(json)}});
            return mustWait;
        });
    }

    /** Returns the step in which an error, or one of its causes, was thrown. */
    stepOf(error: unknown): string | undefined {
        return causesOf(error).map((one) => this.failures.get(one)).find((name) => name !== undefined);
    }

    /** Resolves when no operation is busy. If one must wait, the attempt is suspended by then. */
    idle(): Promise<void> {
        return new Promise((resolve) => {
            this.idleListeners.push(resolve);
            void this.checkIdle();
        });
    }

    /** A wait that must be awaited before a new step or child starts. */
    private guardedWait<T>(what: string, work: () => Promise<T | typeof mustWait>): Promise<T> {
        const wait = {what};
        this.unawaited.add(wait);
        return this.wait(what, work, () => this.unawaited.delete(wait));
    }

    private wait<T>(what: string, work: () => Promise<T | typeof mustWait>, onAwait?: () => void): Promise<T> {
        const result = new Wait<T>((resolve) => resolve(this.perform(what, work)));
        result.catch(() => {}); // as in perform
        result.checkCaller = () => {
            onAwait?.();
            this.attempt.refuseInStep(what);
        };
        return result;
    }

    private perform<T>(what: string, work: () => Promise<T | typeof mustWait>): Promise<T> {
        const result = (async () => {
            this.attempt.refuseInStep(what);
            if (this.attempt.closed) return this.attempt.refuse();
            this.busy++;
            const value = await work().finally(() => {
                this.busy--;
                void this.checkIdle();
            });
            return value === mustWait ? this.attempt.aborted() : value;
        })();
        result.catch(() => {}); // a function may start several operations, and await them later
        return result;
    }

    private async checkIdle(): Promise<void> {
        if (this.busy > 0 || (this.idleListeners.length === 0 && this.waitFor.size === 0 && !this.question)) return;
        await soon(); // a branch whose step has just ended may start its next one
        if (this.busy > 0) return;
        if (this.question) this.attempt.suspend(this.question);
        else if (this.waitFor.size > 0) this.attempt.suspend(outcome('release', {wait_for: [...this.waitFor]}));
        for (const listener of this.idleListeners.splice(0)) listener();
    }

    /** Reserves a name for this run of the function, and returns its stored step. */
    private async claim(name: string, kind: StoredStep['kind']): Promise<StoredStep | undefined> {
        if (typeof name !== 'string' || !/^[^\p{Cc}\p{Cs}]+$/u.test(name) || byteLength(name) > stepNameBytesMax) {
            throw new Fail(`${stringify(name)} cannot name a step: use 1 to ${stepNameBytesMax} bytes without control characters`, {code: 'invalid_step'});
        }
        if (this.used.has(name)) throw new Fail(`two steps have the name ${stringify(name)}: in a loop, add a number or an id to it`, {code: 'duplicate_step'});
        this.used.add(name);
        const stored = (await this.load()).get(name);
        if (stored && stored.kind !== kind) {
            throw new Fail(`the step ${stringify(name)} is stored as a ${stored.kind}, and is a ${kind} now`, {code: 'step_conflict'});
        }
        return stored;
    }

    /** Returns the stored steps by name. It asks the server once. */
    private load(): Promise<Map<string, StoredStep>> {
        return (this.loading ??= (async () => {
            const all = new Map<string, StoredStep>();
            for (let after: number | null | undefined = this.attempt.hasSteps ? 0 : null; typeof after === 'number'; ) {
                const path: string = `${pathOf('tasks', this.attempt.id)}/steps?after=${after}`;
                const page = await this.attempt.fetch<{steps: (StoredStep & {name: string})[]; next_after: number | null}>(path);
                for (const step of page.steps) all.set(step.name, step);
                after = page.next_after;
            }
            return all;
        })());
    }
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

/** Returns the first 16 hex digits of the SHA-256 of a text. */
async function digest(text: string): Promise<string> {
    const node = globalThis.process?.getBuiltinModule?.('node:crypto');
    if (node) return node.createHash('sha256').update(text).digest('hex').slice(0, 16);
    if (!crypto.subtle) throw new Error('in a browser, steps and questions need a page from HTTPS or localhost');
    const hash = await crypto.subtle.digest('SHA-256', new TextEncoder().encode(text));
    return new DataView(hash).getBigUint64(0).toString(16).padStart(16, '0');
}
