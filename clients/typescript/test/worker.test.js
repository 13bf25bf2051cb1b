import assert from 'node:assert/strict';
import {after, before, test} from 'node:test';
import {Client, LeaseLost, NotForMe, Retry, TaskCancelled, TaskFailed, Worker} from '../dist/index.js';
import {eventually, gate, needsModel, quiet, startMortal, startProgram, startServer, startWorker} from './server.js';

let server;
let client;

before(async () => {
    server = await startServer();
    client = new Client(server.url);
});
after(() => server?.stop()); // no server if all tests are skipped

const workerFor = (queue, options) => new Worker(queue, {url: server.url, log: quiet, ...options});

test('a function gets typed input', async (t) => {
    const worker = workerFor('typed');
    worker.task('double', {parse: (payload) => {
        if (typeof payload !== 'number') throw new TypeError('expected a number');
        return BigInt(payload);
    }}, (number) => number * 2n);
    startWorker(t, worker);
    const {tasks} = client;
    assert.equal(await tasks.result(await tasks.submit('typed', 21)), 42, 'a task without a type goes to the only function');
    const wrong = await tasks.submit('typed', 'x', {type: 'double'});
    await assert.rejects(tasks.result(wrong), {code: 'invalid_payload', message: 'expected a number'});
    assert.equal((await tasks.get(wrong)).attempt, 1);
    assert.throws(() => worker.task('halve', () => {}), /already runs/);
    assert.throws(() => workerFor('typed').task('double', () => {}).task('double', () => {}), /already has a function/);
    await assert.rejects(new Worker('typed').run(), /no function/);
});

test('a failed task is tried again', async (t) => {
    const worker = workerFor('shaky');
    worker.task('shake', (_, task) => {
        if (task.attempt === 1) throw new Retry('not yet');
        if (task.attempt === 2) throw new RangeError('x'.repeat(5000) + 'é');
        return task.attempt;
    });
    worker.task('circle', () => {
        const circle = {};
        return (circle.self = circle);
    });
    startWorker(t, worker);
    await client.queues.set('shaky', {backoff: {initialMs: 1}});
    assert.equal(await client.tasks.result(await client.tasks.submit('shaky', 1, {type: 'shake'})), 3);
    await assert.rejects(client.tasks.result(await client.tasks.submit('shaky', 1, {type: 'shake', maxAttempts: 2})), (error) =>
        error instanceof TaskFailed && error.code === 'RangeError' && error.message.length === 4096);
    await assert.rejects(client.tasks.result(await client.tasks.submit('shaky', 1, {type: 'circle'})), {code: 'invalid_result'});
});

test('states get the tenant of their task, and its lifetime only on request', async (t) => {
    const worker = workerFor('owned');
    worker.task('note', async (_, task) => {
        await client.states.set('owned/draft', 1, {owner: {taskId: task.taskId}});
        await client.states.set('owned/plain', 1);
        await client.states.set('owned/shared', 2, {owner: {}});
    });
    startWorker(t, worker);
    const id = await client.tasks.submit('owned', null, {fairnessKey: 'acme'});
    await client.tasks.result(id);

    const states = await Array.fromAsync(client.states.list('owned/'));
    assert.deepEqual(states.map((state) => [state.tenant, state.taskId]), [['acme', id], ['acme', undefined], [undefined, undefined]]);
});

test('a function asks people', async (t) => {
    const runs = [];
    const worker = workerFor('refunds');
    worker.task('refund', async (amount, task) => {
        runs.push(task.attempt);
        const sure = await task.ask(`Refund ${amount}?`);
        const why = await task.ask({question: 'Why?'});
        return {sure, why};
    });
    startWorker(t, worker);
    const id = await client.tasks.submit('refunds', 250);
    const asked = () => client.tasks.get(id).then((task) => task.status === 'input_required' && task.questions[0].question);
    assert.deepEqual(await eventually(asked), 'Refund 250?');
    await client.tasks.answer(id, {my_answer: 'yes'});
    assert.deepEqual(await eventually(asked), {question: 'Why?'});
    await client.tasks.answer(id, 'broken');
    assert.deepEqual(await client.tasks.result(id), {sure: {my_answer: 'yes'}, why: 'broken'});
    assert.equal(runs.length, 3);
});

/** Waits until a task asks, and returns its question and its attempt. */
const questionOf = (id) =>
    eventually(async () => {
        const {status, inputRequest, attempt} = await client.tasks.get(id);
        return status === 'input_required' && [inputRequest.question, attempt];
    });

test('an answer fits only its question', async (t) => {
    const worker = workerFor('changed');
    worker.task('refund', async (_, task) => {
        const amount = task.attempt < 3 ? 20 : 2000;
        const question = task.attempt % 2 ? {amount, unit: '€'} : {unit: '€', amount};
        return [amount, await task.ask(question), await task.ask('Sure?')];
    });
    startWorker(t, worker);
    const id = await client.tasks.submit('changed');
    for (const [i, question] of [{amount: 20, unit: '€'}, 'Sure?', {amount: 2000, unit: '€'}, 'Sure?'].entries()) {
        assert.deepEqual(await questionOf(id), [question, i + 1]);
        if (i > 0) await assert.rejects(client.tasks.answer(id, 'late', {attempt: i}), {code: 'question_replaced'});
        await client.tasks.answer(id, i + 1, {attempt: i + 1});
    }
    assert.deepEqual(await client.tasks.result(id), [2000, 3, 4]);
});

test('a question that always changes fails its task', async (t) => {
    startWorker(t, workerFor('unstable').task('ask', (_, task) => task.ask(task.attempt)));
    const id = await client.tasks.submit('unstable');
    for (let attempt = 1; attempt <= 6; attempt++) {
        assert.deepEqual(await questionOf(id), [attempt, attempt]);
        await client.tasks.answer(id, 'yes');
    }
    await assert.rejects(client.tasks.result(id), {code: 'unstable_question'});
});

test('a stray AbortError is a failed attempt', async (t) => {
    startWorker(t, workerFor('stray').task('think', () => AbortSignal.abort().throwIfAborted()));
    const id = await client.tasks.submit('stray', null, {maxAttempts: 1});
    await assert.rejects(client.tasks.result(id), {code: 'AbortError'});
    assert.equal((await client.tasks.get(id)).attempt, 1);
});

test('progress is stored, and a cancelled function stops', async (t) => {
    const worker = workerFor('films');
    const stopped = gate();
    worker.task('convert', (_, task) => {
        task.progress({my_percent: 50});
        return new Promise((_, reject) => {
            task.signal.addEventListener('abort', () => {
                stopped.open(task.signal.reason);
                reject(task.signal.reason);
            });
        });
    });
    startWorker(t, worker);
    const id = await client.tasks.submit('films', 1);
    assert.deepEqual(await eventually(async () => (await client.tasks.get(id)).progress), {my_percent: 50});
    await client.tasks.cancel(id);
    assert.ok((await stopped.opened) instanceof TaskCancelled);
    await assert.rejects(client.tasks.result(id), TaskCancelled);
});

test('follow-up tasks and memories are stored with the result', needsModel, async (t) => {
    await client.memories('lessons').create();
    const worker = workerFor(['plans', 'steps'], {concurrency: 2});
    worker.task('plan', (steps, task) => {
        for (const step of steps) task.submit('steps', step, {type: 'step', ref: step, metadata: {plan_id: task.id}});
        task.submit('steps', null, {type: 'last', dependsOn: steps, metadata: {plan_id: task.id}});
        task.remember(`The plan had ${steps.length} steps.`, {collection: 'lessons', userId: 'ada'});
        assert.throws(() => task.remember('x', {collection: 'others'}), /already remembers/);
        assert.throws(() => task.remember('x', {collection: 'lessons', dedup: 'skip'}), /already remembers/);
        return steps.length;
    });
    worker.task('step', (name) => name.toUpperCase());
    worker.task('last', (_, task) => task.parents.map((parent) => parent.result).sort().join());
    worker.task('forgetful', (_, task) => task.remember('x', {collection: 'missing'}));
    startWorker(t, worker);
    const id = await client.tasks.submit('plans', ['a', 'b'], {type: 'plan'});
    assert.equal(await client.tasks.result(id), 2);
    const filter = {must: [{key: 'metadata.plan_id', match: {value: id}}]};
    const found = await Array.fromAsync(client.tasks.list({queue: 'steps', type: 'last', filter}));
    assert.equal(await client.tasks.result(found[0].taskId), 'A,B');
    const [memory] = await client.memories('lessons').search('how many steps?', {userId: 'ada'});
    assert.deepEqual([memory.text, memory.sourceTaskId], ['The plan had 2 steps.', id]);

    // A result that the server does not accept must not block the worker, or spoil other results.
    const refused = await client.tasks.submit('plans', 1, {type: 'forgetful'});
    await assert.rejects(client.tasks.result(refused), /missing/);
    assert.equal((await client.tasks.get(refused)).attempt, 1, 'a refusal that would repeat is final');
});

test('fast functions take tasks ahead, and slow ones return them', async (t) => {
    const worker = workerFor('mixed');
    const slow = gate();
    worker.task('fast', (n) => n);
    worker.task('slow', () => slow.opened);
    startWorker(t, worker);
    const fast = Array.from({length: 500}, (_, payload) => ({payload, type: 'fast'}));
    const ids = await client.tasks.submitMany('mixed', [...fast, {type: 'slow'}, ...fast]);
    const helper = workerFor('mixed', {name: 'helper'});
    await client.tasks.results(ids.slice(0, 500));
    await eventually(async () => (await client.tasks.get(ids[500])).status === 'running');
    helper.task('fast', (n) => n).task('slow', () => 'never');
    startWorker(t, helper);
    const results = await client.tasks.results(ids.slice(501));
    assert.deepEqual(results, fast.map(({payload}) => payload));
    slow.open('done');
    assert.equal(await client.tasks.result(ids[500]), 'done');
});

test('a worker that stops finishes its tasks, and returns the others', async () => {
    const worker = workerFor('polite', {name: 'polite'});
    const [begun, end] = [gate(), gate()];
    worker.task('wait', (_, task) => {
        begun.open();
        return Promise.race([end.opened, new Promise((_, reject) => task.signal.addEventListener('abort', () => reject(task.signal.reason)))]);
    });
    const running = worker.run();
    const [first, second] = await client.tasks.submitMany('polite', [{}, {}]);
    await begun.opened;
    const stopped = worker.stop();
    end.open('finished');
    await Promise.all([stopped, running]);
    assert.equal(await client.tasks.result(first), 'finished');
    assert.deepEqual([(await client.tasks.get(second)).status, (await client.tasks.get(second)).attempt], ['queued', 0]);
    assert.ok(!(await client.agents.list()).some(({agentId}) => agentId === 'polite'));

    const hasty = workerFor('polite');
    const again = gate();
    hasty.task('wait', (_, task) => {
        again.open();
        return new Promise((_, reject) => task.signal.addEventListener('abort', () => reject(task.signal.reason)));
    });
    void hasty.run();
    await again.opened;
    void hasty.stop();
    await hasty.stop();
    assert.equal((await client.tasks.get(second)).status, 'queued');
});

test('the next worker returns at once what a crashed one held', async (t) => {
    await client.queues.set('crashes', {leaseSeconds: 3600, backoff: {initialMs: 1}});
    const id = await client.tasks.submit('crashes', 'crash');
    const child = startProgram('crash.js', server.url, 'crashes');
    const [, signal] = await child.ended;
    assert.equal(signal, 'SIGKILL');
    assert.equal((await client.tasks.get(id)).status, 'running');
    const worker = workerFor('crashes');
    worker.task('crash', (_, task) => task.attempt);
    startWorker(t, worker);
    assert.equal(await client.tasks.result(id), 2);
});

test('a worker goes on after the server was killed', async (t) => {
    const mortal = await startMortal(t);
    const {tasks} = new Client(mortal.url);
    const worker = new Worker('stubborn', {url: mortal.url, log: quiet, concurrency: 2});
    const [begun, end] = [gate(), gate()];
    worker.task('work', async (n) => {
        begun.open();
        await end.opened;
        return n;
    });
    startWorker(t, worker);
    const ids = await tasks.submitMany('stubborn', [1, 2, 3, 4].map((payload) => ({payload})));
    await begun.opened;
    await mortal.kill();
    end.open();
    await mortal.start();
    assert.deepEqual(await tasks.results(ids), [1, 2, 3, 4]);
    assert.equal((await tasks.get(ids[0])).attempt, 1, 'the lease has survived');
});

test('a function stops when its lease is lost', async (t) => {
    await client.queues.set('leases', {leaseSeconds: 1});
    const worker = workerFor('leases', {name: 'loser'});
    const [begun, lost] = [gate(), gate()];
    worker.task('hold', (_, task) => {
        begun.open();
        return new Promise((_, reject) => {
            task.signal.addEventListener('abort', () => {
                lost.open(task.signal.reason);
                reject(task.signal.reason);
            });
        });
    });
    startWorker(t, worker);
    await client.tasks.submit('leases', 1, {maxAttempts: 1});
    await begun.opened;
    await client.agents.remove('loser');
    assert.ok((await lost.opened) instanceof LeaseLost);
});

test('a task that is handed back goes to the next best worker', needsModel, async (t) => {
    await client.queues.set('desk', {maxAttempts: 1});
    const [billing, developer] = [workerFor('desk', {name: 'billing'}), workerFor('desk', {name: 'developer'})];
    billing.task('bill', {examples: ['Answers questions about invoices, payments and refunds']}, () => {
        throw new NotForMe();
    });
    developer.task('fix', {examples: ['Fixes bugs, crashes and compiler errors in software']}, () => 'fixed');
    startWorker(t, billing);
    startWorker(t, developer);
    await eventually(async () => (await client.queues.trades('desk')).length === 2);
    const text = 'The invoice page crashes after a payment or a refund';
    assert.equal(await client.tasks.result(await client.tasks.submit('desk', null, {text})), 'fixed');
    const [example] = await client.queues.examples('desk');
    assert.deepEqual([example.source, example.agentId, example.learnedAt instanceof Date], ['handed_back', 'developer', true]);

    await client.queues.pause('desk');
    const taskId = await client.tasks.submit('desk', null, {text: 'I want a refund'});
    await client.tasks.reassign(taskId, 'developer');
    assert.equal((await client.queues.examples('desk', {tradeId: example.tradeId})).length, 2);
    assert.equal(await client.queues.forgetExamples('desk', {taskId}), 1);
    assert.equal(await client.queues.forgetExamples('desk', {all: true}), 1);
});

test('a task goes only to a worker that has its function', async (t) => {
    startWorker(t, workerFor('rolling', {name: 'old'}).task('old', () => 'old'));
    await eventually(() => client.agents.get('old').catch(() => false));
    const id = await client.tasks.submit('rolling', null, {type: 'new'});
    assert.equal(await client.tasks.run('rolling', null, {type: 'old'}), 'old');
    startWorker(t, workerFor('rolling').task('new', (_, task) => task.attempt));
    assert.equal(await client.tasks.result(id), 1);
});

test('a text chooses the function', needsModel, async (t) => {
    const worker = workerFor('inbox', {name: 'inbox'});
    worker.task('reply', {description: 'answer a customer', parameters: {tone: 'how polite'}}, (_, task) => task.type);
    worker.task('clean', {examples: ['remove junk from the inbox']}, (_, task) => task.type);
    assert.throws(() => worker.task('many', {description: 'x', examples: Array(16).fill('x')}, () => {}), /at most 16/);
    startWorker(t, worker);
    assert.equal(await client.tasks.run('inbox', null, {text: 'delete the spam'}), 'clean');
    assert.equal(await client.tasks.run('inbox', null, {text: 'answer this client'}), 'reply');
    const {candidates} = await client.agents.route('inbox', {text: 'delete the spam', limit: 1});
    assert.deepEqual(candidates.map((one) => one.function), ['clean']);
    const {functions} = await client.agents.get('inbox');
    assert.deepEqual(functions.map(({name, parameters}) => [name, parameters]).sort(), [['clean', undefined], ['reply', {tone: 'how polite'}]]);
});
