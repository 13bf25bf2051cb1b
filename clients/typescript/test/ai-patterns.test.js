// Checks that an agent of the AI SDK gives the same result in a task as without vectord, and pays
// for the same calls. Each pattern runs plainly first, and then with a fault at each paid call.

import assert from 'node:assert/strict';
import {spawn} from 'node:child_process';
import {once} from 'node:events';
import {test} from 'node:test';
import {Worker} from '../dist/index.js';
import {Cashier} from './cashier.js';
import {changes, kitFor, patterns} from './fixtures/ai-patterns.js';
import {firstRelease} from './first-release.js';
import {atEnd, eventually, quiet, startProgram, startWorker} from './server.js';
import {client, newQueue, server, useServer} from './tasks.js';

const attemptsMax = 100; // more than a pattern has paid calls

useServer();

for (const name of Object.keys(patterns)) {
    test(`${name}: errors and waits change nothing`, async (t) => {
        const plain = await plainly(t, name);
        const calm = await inProcess(t, name, {});
        assert.deepEqual({result: calm.result, paid: calm.paid}, plain);

        assert.deepEqual(await inProcess(t, name, {fault: 'cut'}), calm);
        assert.deepEqual(await inProcess(t, name, {fault: 'error', waits: true}), calm);
    });

    test(`long: ${name}: errors within one run change nothing`, async (t) => {
        assert.deepEqual(await inProcess(t, name, {fault: 'error'}), await inProcess(t, name, {}));
    });

    if (name !== 'a model that cannot stream') { // the first release fails there
        test(`long: ${name}: a task of the first release goes on, and pays nothing again`, firstRelease.options, async (t) => {
            const plain = await plainly(t, name);
            const longestChat = plain.paid.reduce((a, b) => (a.length > b.length ? a : b));
            const {result, paid} = await afterFirstRelease(t, name, longestChat);
            assert.deepEqual(paid, plain.paid);
            if (!forgetful.includes(name)) assert.deepEqual(result, plain.result);
        });
    }

    test(`long: ${name}: kills change nothing`, async (t) => {
        assert.deepEqual(await withKills(t, name, {}), await inProcess(t, name, {}));
    });

    for (const change of changes[name] ?? []) {
        test(`long: ${name}: new code with ${change} pays nothing twice`, async (t) => {
            const [before, after] = [await plainly(t, name), await plainly(t, name, change)];
            for (const at of before.paid) {
                const {result, paid} = await withKills(t, name, {at, change});
                assert.deepEqual(paid, [...new Set(paid)], at);

                const allowed = ['parked', before.result, after.result].map((one) => JSON.stringify(one));
                assert.ok(allowed.includes(JSON.stringify(result)), `got ${JSON.stringify(result)} after a kill at ${at}`);
            }
        });
    }
}

/** The first release has stored no changes of the context that hooks and inner steps made. */
const forgetful = ['tools that change a context', 'hooks that count', 'inner steps that change a context'];

/** Lets the first release work until its first question or the call `at`, and then this client. */
async function afterFirstRelease(t, name, at) {
    const cashier = await Cashier.start(t, {fault: 'hold', at});
    const run = await Run.submit(cashier);

    const order = {url: server.url, queue: run.queue, name, baseURL: cashier.baseURL};
    const old = spawn(process.execPath, [await firstRelease.fixture('ai-pattern-worker.js'), JSON.stringify(order)], {stdio: 'inherit'});
    const ended = once(old, 'close');
    atEnd(t, () => old.kill('SIGKILL'));
    await eventually(async () => {
        cashier.steps.delete(''); // its hooks have paid outside of steps
        const {status, error} = await client.tasks.get(run.id);
        assert.ok(status !== 'completed' && status !== 'failed', `the task has ${status}: ${error?.message}`);
        return cashier.isHolding ? run.hasStoredAllPayments() : status === 'input_required';
    });
    old.kill('SIGKILL');
    await ended;
    Object.assign(cashier, {isHolding: false, fault: undefined});

    // It takes the free name of the killed worker, and so gets its task at once.
    const worker = new Worker(run.queue, {url: server.url, log: quiet});
    worker.task('main', (_, task) => patterns[name](kitFor({task, baseURL: cashier.baseURL})));
    startWorker(t, worker);
    await eventually(() => run.hasEnded());
    return run.outcome();
}

async function plainly(t, name, change) {
    const {baseURL, paid} = await Cashier.start(t);
    const result = await patterns[name](kitFor({baseURL, change}));
    return {result, paid: paid.sort()};
}

async function inProcess(t, name, {fault, waits}) {
    const cashier = await Cashier.start(t, {fault});
    const run = await Run.submit(cashier);

    const worker = new Worker(run.queue, {url: server.url, log: quiet});
    worker.task('main', (_, task) => {
        if (waits) suspendAtEachRetry(task);
        return patterns[name](kitFor({task, baseURL: cashier.baseURL}));
    });
    startWorker(t, worker);

    await eventually(() => run.hasEnded());
    return run.outcome();
}

/** Makes each backoff look long to the worker, so that it replays the function. */
function suspendAtEachRetry(task) {
    const store = task.store.bind(task);
    task.store = async (...step) => {
        const receipt = await store(...step);
        return {...receipt, retryInMs: receipt.retryInMs && Infinity};
    };
}

/** Kills the worker at each paid call, or only `at` one. Later workers have the `change`. */
async function withKills(t, name, {at, change}) {
    const cashier = await Cashier.start(t, {fault: 'hold', at});
    const run = await Run.submit(cashier);

    for (let kills = 0; !(await run.hasEnded()); kills++) {
        const order = {url: server.url, queue: run.queue, name, baseURL: cashier.baseURL, change: kills > 0 ? change : undefined};
        const worker = startProgram('ai-pattern-worker.js', JSON.stringify(order));
        const kill = () => worker.kill('SIGKILL') && worker.ended;
        atEnd(t, kill);

        await eventually(async () => (cashier.isHolding ? run.hasStoredAllPayments() : run.hasEnded()));
        await kill();
        cashier.isHolding = false;
    }
    return run.outcome();
}

class Run {
    questions = [];

    static async submit(cashier) {
        const queue = await newQueue();
        const id = await client.tasks.submit(queue, null, {maxAttempts: attemptsMax});
        return Object.assign(new Run(), {cashier, queue, id});
    }

    /** Approves what the task asks, and reports whether it has ended or is parked. */
    async hasEnded() {
        const {status, parked, questions} = await client.tasks.get(this.id);
        for (const {name} of status === 'input_required' ? questions : []) {
            this.questions.push(name);
            await client.tasks.answer(this.id, 'approve', {name});
        }
        return status === 'completed' || status === 'failed' || Boolean(parked);
    }

    /** A call whose step is not stored yet would rightly be paid again after a kill. */
    async hasStoredAllPayments() {
        const ended = (await client.tasks.steps(this.id)).filter(({endedAt}) => endedAt).map(({name}) => name);
        return [...this.cashier.steps].every((name) => ended.includes(name));
    }

    async outcome() {
        const {parked, result, error} = await client.tasks.get(this.id);
        const paid = this.cashier.paid.sort();
        if (parked) return {result: 'parked', paid};

        return {result: result ?? error, paid, questions: this.questions.sort(), shown: await this.shown()};
    }

    /** Returns what a reader keeps of the stream, and checks that each call has one outcome. */
    async shown() {
        let kept = [];
        for await (const event of client.tasks.stream(this.id)) {
            assert.doesNotMatch(event.type === 'chunk' ? event.chunk : '', /SECRET/);
            if (event.type === 'attempt') kept = kept.filter(({step}) => step !== event.step);
            if (event.chunk) kept.push(event);
        }

        const idsOf = (wanted) => kept.filter(({type}) => type === wanted).map(({chunk}) => chunk.id).sort();
        assert.deepEqual(idsOf('tool_result'), [...new Set(idsOf('tool_call'))]);

        const withoutId = (chunk) => JSON.stringify(chunk, (key, value) => (key === 'id' ? undefined : value));
        return kept.map(({type, source, chunk}) => `${source}: ${type} ${withoutId(chunk)}`).sort();
    }
}
