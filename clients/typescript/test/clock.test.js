// Tests the manual clock and crash tests. Package vectordtest has further cases for the server.

import assert from 'node:assert/strict';
import {randomUUID} from 'node:crypto';
import {after, test} from 'node:test';
import {setTimeout} from 'node:timers/promises';
import {Client, CrashTestFailed, InvalidRequest, local, Worker} from '../dist/index.js';
import {atEnd} from './server.js';

const server = await local({manualClock: true});
after(() => server.stop());
const {clock} = server;
const client = new Client(server.url);
const log = {info() {}, warn() {}};

async function serve(t, queue, run) {
    const worker = new Worker(queue, {url: server.url, version: '1', log}).task(queue, run);
    await worker.start();
    atEnd(t, () => worker.stop());
}

test('sleeps and short backoffs follow the clock', async (t) => {
    let tries = 0;
    await serve(t, 'sleeps', async (_, task) => {
        await task.step('flaky', () => assert.ok(++tries > 1), {backoff: 10});
        for (const day of ['a', 'b', 'c']) await task.sleep(day, '1d');
        return 'awake';
    });
    const id = await client.tasks.submit('sleeps');
    const began = await clock.now();

    await clock.settle();
    assert.equal(tries, 1);
    assert.equal((await clock.advance('3d')) - began, 3 * 86_400_000);
    assert.equal((await client.tasks.get(id)).status, 'scheduled');
    await clock.advance('1s');
    assert.equal((await client.tasks.get(id)).result, 'awake');
});

test('a crash test passes a correct function', async (t) => {
    const payments = [];
    const pay = (amount) => setTimeout(amount, payments.push({amount}) > 0); // one step runs while the other ends
    await serve(t, 'correct', async ({orderId}, task) => {
        const ticket = await task.step('ticket', () => randomUUID());
        await Promise.all([task.step('a', () => pay(1)), task.step('b', () => pay(20))]);
        await task.sleep('rest', '3d');
        return {ticket, orderId, answer: await task.ask('Well?', {name: 'secondReview'})};
    });

    const {result, crashes} = await clock.crashTest('correct', {orderId: 7}, {effects: () => payments, answers: {secondReview: {isFine: true}}, maxAttempts: 1});
    assert.deepEqual({...result, ticket: ''}, {ticket: '', orderId: 7, answer: {isFine: true}});
    assert.ok(crashes.length >= 5, `${crashes}`);
});

test('a crash test finds an effect and a random value outside of steps', async (t) => {
    const payments = [];
    await serve(t, 'faulty', async (amount, task) => {
        payments.push({amount});
        await task.step('note', () => 1);
        return randomUUID();
    });

    const error = await clock.crashTest('faulty', 5, {effects: () => payments, before: () => (payments.length = 0)}).catch((error) => error);
    assert.ok(error instanceof CrashTestFailed, `${error}`);
    assert.match(error.message, /an effect repeats: \{"amount":5\}/);
    assert.deepEqual(error.report.problems.map(({kind}) => kind), ['effect_repeats', 'result_differs']);
});

test('bad input is refused', async () => {
    for (const duration of ['3 days', -1, Infinity]) await assert.rejects(clock.advance(duration), TypeError);
    await assert.rejects(clock.advance('99999d'), InvalidRequest);
    await assert.rejects(clock.crashTest('q', null, {efects: () => []}), /efects/);
    await assert.rejects(new Worker('q', {url: server.url}).start(), /no function/);
});
