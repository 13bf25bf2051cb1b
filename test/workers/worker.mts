// The worker for TypeScript. It runs the scripts that doc.go describes.
import {appendFileSync, existsSync, statSync} from 'node:fs';
import {join} from 'node:path';
import {setTimeout as pause} from 'node:timers/promises';
import {ChildFailed, Client, Fail, Retry, type RunningTask, StepFailed, TaskCancelled, Worker} from '../../clients/typescript/src/index.js';

const config = JSON.parse(process.env.SCENARIO_WORKER ?? '');
const isOpen = (gate: string) => existsSync(join(config.dir, gate));
const append = (name: string, text: string) => appendFileSync(join(config.dir, name), text);

function explode(message: string): never {
    throw new Error(message);
}

function pay(to: string): string {
    append('notes', `${to}\n`);
    return to;
}

/** Returns the options that tell the library which step this is. */
function identity({ignore, renamed_from: renamedFrom, new: isNew}: Record<string, unknown> = {}): object {
    return Object.fromEntries(Object.entries({ignore, renamedFrom, isNew}).filter(([, value]) => value !== undefined));
}

type Run = (script: unknown) => Promise<unknown>;

async function limit(run: Run, places: number, scripts: unknown[]): Promise<unknown[]> {
    const waiting: (() => void)[] = [];
    return Promise.all(
        scripts.map(async (script, i) => {
            if (i >= places) await new Promise<void>((resolve) => waiting.push(resolve));
            return run(script).finally(() => waiting.shift()?.());
        }),
    );
}

async function pool(run: Run, branches: number, scripts: unknown[]): Promise<unknown[]> {
    const left = scripts.slice(branches);
    return Promise.all(
        scripts.slice(0, branches).map(async (first) => {
            const values = [await run(first)];
            while (left.length > 0) values.push(await run(left.shift()));
            return values;
        }),
    );
}

async function asCompleted(run: Run, each: unknown, scripts: unknown[]): Promise<unknown[]> {
    const slots: ((ended: Promise<unknown>) => void)[] = [];
    const inOrder = scripts.map(() => new Promise((resolve) => slots.push(resolve)));
    for (const ended of inOrder) ended.catch(() => {}); // the loop below may not get that far
    for (const running of scripts.map(run)) {
        const fill = () => slots.shift()?.(running);
        running.then(fill, fill);
    }
    const values = [];
    for (const ended of inOrder) {
        values.push(await ended);
        await run(each);
    }
    return values;
}

async function interpret(script: unknown, task: RunningTask, name: string, counters: Map<string, number>): Promise<unknown> {
    if (!Array.isArray(script)) return script;
    const [operation, ...args] = script;
    const run = async (one: unknown) => (await interpret(one, task, name, counters)) ?? null;
    const all = async (scripts: unknown[]) => {
        const values = [];
        for (const one of scripts) values.push(await run(one));
        return values;
    };
    switch (operation) {
        case 'do':
            return (await all(args)).at(-1);
        case 'list':
            return all(args);
        case 'parallel':
            return Promise.all(args.map(run));
        case 'limit':
            return limit(run, args[0], args.slice(1));
        case 'pool':
            return pool(run, args[0], args.slice(1));
        case 'as completed':
            return asCompleted(run, args[0], args.slice(1));
        case 'race':
            return Promise.race(args.map(run));
        case 'catch':
            return run(args[0]).catch(() => 'caught');
        case 'rescue':
            return run(args[0]).catch((error) => (error instanceof StepFailed || error instanceof ChildFailed ? run(args[1]) : Promise.reject(error)));
        case 'if':
            return run(isOpen(args[0]) ? args[1] : args[2]);
        case 'old':
            return run(task.hasStep(args[0]) ? args[1] : args[2]);
        case 'park':
            return task.park(args[0]);
        case 'once':
            return run(['if', args[0], null, ['do', ['open', args[0]], args[1]]]);
        case 'open':
            return append(String(await run(args[0])), '');
        case 'await':
            while (!isOpen(args[0])) await run(['pause', 10]);
            return;
        case 'pause':
            return pause(args[0], null, {signal: task.signal});
        case 'note': {
            const note = await run(args[0]);
            append('notes', `${note}\n`);
            return note;
        }
        case 'show': {
            const value = await run(args[0]);
            append('notes', `${JSON.stringify(value)}\n`);
            return value;
        }
        case 'next':
            counters.set(args[0], (counters.get(args[0]) ?? 0) + 1);
            return `${args[0]} ${counters.get(args[0])}`;
        case 'lag':
            return run(['if', 'slow', ['pause', 100], null]);
        case 'text':
            return 'x'.repeat(args[0]);
        case 'no json': {
            const cycle: unknown[] = [];
            cycle.push(cycle);
            return cycle;
        }
        case 'hang':
            return new Promise(() => {});
        case 'crash':
            return process.kill(process.pid, 'SIGKILL');
        case 'explode':
            return explode(args[0]);
        case 'flaky': {
            append(args[0], '.');
            const calls = statSync(join(config.dir, args[0])).size;
            return calls <= args[1] ? explode(`call ${calls}`) : calls;
        }
        case 'retry':
            throw new Retry('busy', {after: args[0], wholeQueue: args[1]});
        case 'fail':
            throw new Fail('the task has failed', {code: args[0]});

        case 'step': {
            const {retries, backoff_ms: backoff, timeout_ms: timeout} = args[1] ?? {};
            const step = Array.isArray(args[0]) ? String(await run(args[0])) : args[0];
            return task.step(step, ({idempotencyKey}) => run(['do', ...args.slice(1).map((one) => withKey(one, idempotencyKey))]), {retries, backoff, timeout});
        }
        case 'pay':
            return task.step(args[0], () => pay(args[1].to), {input: args[1], ...identity(args[2])});
        case 'undoing':
            return run(args[0]).catch(async (error) => {
                if (error instanceof TaskCancelled || task.signal.reason instanceof TaskCancelled) await task.step(args[1], () => run(args[2]), {undo: true});
                throw error;
            });
        case 'sleep':
            return task.sleep(args[0], `${Number(args[1])}ms`);
        case 'ask': {
            const {timeout_ms: timeout, ...options} = args[1] ?? {};
            return task.ask(await run(args[0]), {timeout, ...options});
        }
        case 'receive':
            return task.receive(args[0], {topic: args[1]});
        case 'first': {
            const child = await task.spawn(`${args[0]} child`, name, args[4]);
            const {key, value} = await task.first(args[0], {answer: {ask: args[1]}, message: {receive: args[2]}, sleep: {sleep: args[3]}, child});
            return [key, value];
        }
        case 'call':
            return task.call(args[0], name, args[1], {...identity(args[2])});
        case 'gather':
            return task.gather(await Promise.all(args.map((one, i) => task.spawn(`child ${i + 1}`, name, one))));
        case 'client wait':
            return new Client(config.url).tasks.result((await task.spawn('child', name, args[0])).id);
        case 'submit':
            return task.submit(task.queue, args[0], {type: name});
        case 'remember':
            return task.remember('a fact', {collection: args[0]});
        case 'stream':
            for (let number = args[0]; number <= args[1]; number++) await task.stream(number);
            return;
        case 'progress':
            return task.progress(await run(args[0]));
        case 'log':
            return task.log(args[0]);
        case 'attempt':
            return task.attempt;
        case 'function':
            return name;
        case 'parents':
            return task.parents.reduce((total, parent) => total + String(parent.result).length, 0);
    }
    throw new Fail(`unknown operation ${operation}`);
}

/** Replaces the operation "key" in a script, because a step gets its key as an argument. */
function withKey(script: unknown, key: string): unknown {
    if (!Array.isArray(script)) return script;
    return script[0] === 'key' ? key : script.map((part) => withKey(part, key));
}

const worker = new Worker(config.queue, {url: config.url, name: config.name, version: config.version, concurrency: config.places});
for (const {name, ...texts} of config.functions) {
    worker.task(name, texts, (script: unknown, task: RunningTask) => interpret(script, task, name, new Map()));
}
await worker.run();
