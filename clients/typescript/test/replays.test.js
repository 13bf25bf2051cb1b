// The order of a replay, and the doubts that park a task. test/workers has the shared scenarios.

import assert from 'node:assert/strict';
import {test} from 'node:test';
import {setTimeout as delay} from 'node:timers/promises';
import {firstRelease} from './first-release.js';
import {gate, quiet, startWorker} from './server.js';
import {client, deploy, errorOf, newQueue, server, settled, start, useServer} from './tasks.js';

useServer();

const jitter = () => delay(Math.random() * 4);

/** Ways to work on items at once. Each passes `work` a name that depends on the order. */
const shapes = {
    async chains(work) {
        let count = 0;
        await Promise.all(['a', 'b', 'c'].map(async (branch) => {
            for (const n of [1, 2, 3]) await work(`call ${count++}`, branch + n);
        }));
    },
    async 'a pool'(work) {
        const items = [...'abcdefgh'];
        await Promise.all([1, 2, 3].map(async (worker) => {
            for (let n = 0; items.length > 0; n++) await work(`worker ${worker} call ${n}`, items.shift());
        }));
    },
    async 'as completed'(work) {
        let count = 0;
        await Promise.all([...'abcde'].map(async (item) => work(`second ${await work(`first ${item}`, item).then(() => count++)}`, item + item)));
    },
    async 'branches that lag outside of steps'(work) {
        const ended = [];
        await Promise.all([...'abcd'].map((item, i) => (i === 0 ? work(item, item) : delay(0).then(jitter).then(() => work(item, item))).then(() => ended.push(item))));
        await work('all', ended.join());
    },
};

for (const [shape, run] of Object.entries(shapes)) {
    test(`${shape}: each replay gives each call its own result`, async (t) => {
        const [paid, swapped] = [[], []];
        const id = await start(t, async (task) => {
            await run(async (name, item) => {
                const result = await task.step(name, () => delay(8).then(jitter).then(() => paid.push(item) && item));
                if (result !== item) swapped.push(name);
            });
            for (const n of [1, 2, 3]) await task.sleep(`replay ${n}`, 1);
        });

        await client.tasks.result(id);
        assert.deepEqual([swapped, paid], [[], [...new Set(paid)]]);
    });
}

test('long: a timer that fires while an outcome is held starts no fallback', async (t) => {
    const paid = [];
    const id = await start(t, async (task) => {
        const {promise: hasTimedOut, resolve: timeOut} = Promise.withResolvers();
        const timer = () => (task.attempt === 2 ? delay(100, 'late') : new Promise(() => {}));
        const stock = async () => task.step('stock', () => 1, {input: task.attempt === 2 ? await hasTimedOut : undefined});
        async function pay() {
            if ((await Promise.race([task.step('card', () => paid.push('card')), timer()])) !== 'late') return;
            const invoice = task.step('invoice', () => paid.push('invoice'));
            void delay(100).then(() => timeOut());
            await invoice;
        }

        await Promise.all([pay(), stock()]);
        await task.sleep('replay', 1);
    });

    await client.tasks.result(id);
    assert.deepEqual(paid, ['card']);
});

test('a new step does not begin before the stored error that ends its function', async (t) => {
    let paid = 0;
    const id = await start(t, async (task) => {
        const check = task.step('check', () => Promise.reject(new Error('declined')), {retries: 0});
        if (task.attempt === 1) return check.catch(() => task.sleep('replay', 1));
        return Promise.all([check, task.step('pay', () => paid++)]);
    });
    assert.deepEqual([(await errorOf(id)).step, paid], ['check', 0]);
});

test('a last run has all stored outcomes before it learns of the cancellation', async (t) => {
    let undone;
    const id = await start(t, async (task) => {
        const booked = [];
        const book = async () => {
            for (const item of ['car', 'room', 'seat']) booked.push(await task.step(item, () => item));
        };
        await Promise.all([task.ask('Go?'), book()]).catch(() => {
            const known = [...booked];
            return task.step('undo', () => (undone = known), {undo: true});
        });
    });
    await settled(id);
    await client.tasks.cancel(id);
    await assert.rejects(client.tasks.result(id));
    assert.deepEqual(undone, ['car', 'room', 'seat']);
});

test('another input parks the task before any effect', async (t) => {
    const f = async (inputs, options, want) => {
        for (const pay of [(task, input) => task.step('pay', () => 1, {input, ...options}), (task, input) => task.spawn('pay', 'other', input, {queue: 'idle', ...options})]) {
            let shipped = 0;
            const id = await start(t, async (task) => {
                const isReplay = task.hasStep('replay');
                await Promise.all([pay(task, inputs[Number(isReplay)]), isReplay && task.step('ship', () => shipped++)]);
                await task.sleep('replay', 1);
            });

            const {parked, error} = await settled(id);
            assert.deepEqual([parked ? error.step : 'done', shipped], want === 'done' ? ['done', 1] : ['pay', 0]);
        }
    };
    await f([{to: 'Ada'}, {to: 'Bob'}], {}, 'parked');
    await f([{to: 'Ada', at: 1}, {at: 1, to: 'Ada'}], {}, 'done');
    await f([{to: 'Ada', at: 1}, {to: 'Ada', at: 2}], {ignore: ['at']}, 'done');
    await f([{to: 'Ada', at: 1}, {to: 'Bob', at: 2}], {ignore: ['at']}, 'parked');
});

test('sets and clients in an input are the same in each run', async (t) => {
    class Api {
        send = () => {};
        connection = Math.random();
    }
    const id = await start(t, async (task) => {
        await task.step('pay', () => 1, {input: {api: new Api(), to: new Set(task.attempt === 1 ? 'ab' : 'ba')}});
        await task.sleep('replay', 1);
    });
    assert.equal((await settled(id)).status, 'completed');
});

test('a renamed step is parked, until one line says what it is', async (t) => {
    const f = async (charge, options, want) => {
        const [queue, keys] = [await newQueue(), []];
        const pay = ({idempotencyKey}) => keys.push(idempotencyKey);
        const code = (name, more) => (task) => charge(task, name, pay, more);

        const first = deploy(t, queue, '1', code('charge'));
        const id = await client.tasks.submit(queue, null, {type: 'main'});
        await settled(id);
        await first.stop();
        await client.tasks.answer(id, 'yes');

        const second = deploy(t, queue, '2', code('pay'));
        const {parked, error} = await settled(id);
        assert.deepEqual([Boolean(parked), error.step, keys.length], [true, 'pay', 1]);
        assert.match(error.message, /renamedFrom: "charge"/);
        await second.stop();

        deploy(t, queue, '3', code('pay', options));
        await client.tasks.result(id);
        assert.equal(keys.length, want);
    };
    const step = (task, name, pay, options) => task.step(name, pay, {input: {euros: 5}, ...options}).then(() => task.ask('Sure?'));
    const outer = (task, name, pay, options) => task.step(name, () => task.step('card', pay).then(() => task.ask('Sure?')), {hasSteps: true, ...options});
    await f(step, {renamedFrom: 'charge'}, 1);
    await f(step, {isNew: true}, 2);
    await f(outer, {renamedFrom: 'charge'}, 1);
});

test('invalid options for replays are refused', async (t) => {
    for (const options of [{ignore: 'at'}, {renamedFrom: 7}, {isNew: 'yes'}, {isNew: true, renamedFrom: 'old'}]) {
        assert.equal((await errorOf(await start(t, (task) => task.step('a', () => {}, options)))).code, 'invalid_arguments');
        assert.equal((await errorOf(await start(t, (task) => task.spawn('a', 'main', null, options)))).code, 'invalid_arguments');
    }
});

test('long: a parallel step that is missing parks the same code, but not new code', {concurrency: true}, async (t) => {
    const f = (version, want) => t.test(`version ${version}`, async (t) => {
        const queue = await newQueue();
        let paid = 0;
        const code = (names) => async (task) => {
            await Promise.all(names.map((name) => task.step(name, name === 'a' ? () => 'a' : () => 'b')));
            await task.ask('Pay?');
            await task.step('pay', () => ++paid);
        };

        const first = deploy(t, queue, '1', code(['a', 'b']));
        const id = await client.tasks.submit(queue, null, {type: 'main'});
        await settled(id);
        await first.stop();
        await client.tasks.answer(id, 'yes');

        deploy(t, queue, version, code(['a']));
        const {parked, error} = await settled(id);
        assert.deepEqual([parked ? error.step : 'done', paid], want);
    });
    await Promise.all([f('1', ['b', 0]), f('2', ['done', 1])]);
});

test('a deployment does not let a loop in another order pay twice', async (t) => {
    const [queue, paid] = [await newQueue(), []];
    const code = (suppliers) => async (task) => {
        for (const [i, supplier] of suppliers.entries()) {
            await task.step(`pay ${i}`, () => paid.push(supplier), {input: supplier});
            await task.ask('More?');
        }
    };

    const first = deploy(t, queue, '1', code(['Ada', 'Bob']));
    const id = await client.tasks.submit(queue, null, {type: 'main'});
    await settled(id);
    await first.stop();
    await client.tasks.answer(id, 'yes');

    deploy(t, queue, '2', code(['Bob', 'Ada']));
    assert.deepEqual([(await settled(id)).error?.step, paid], ['pay 1', ['Ada']]);
});

test('long: a race that has lost its winner does not ship again', async (t) => {
    const shipped = [];
    const id = await start(t, async (task) => {
        const isReplay = task.hasStep('replay');
        const slow = gate();
        const racers = [task.step('slow', () => slow.opened), ...(isReplay ? [] : [task.step('quick', () => 'quick')])];
        const winner = await Promise.race(racers);
        await task.step(`ship with ${winner}`, () => shipped.push(winner));
        slow.open('slow');
        await task.sleep('replay', 1);
    });
    assert.deepEqual([Boolean((await settled(id)).parked), shipped], [true, ['quick']]);
});

test('long: the steps that a worker of the first release has stored are not paid again', {...firstRelease.options, concurrency: true}, async (t) => {
    const {Worker} = await firstRelease.client();
    const f = (name, want) => t.test(name, async (t) => {
        const [queue, slow, paid] = [await newQueue(), gate(), []];
        const code = (name) => async (task) => {
            const winner = await Promise.race([task.step('slow', () => slow.opened), task.step('fast', () => 'fast')]);
            await task.step(name, () => paid.push(winner), {input: {winner}});
            slow.open('slow');
            await task.ask('Done?');
            return winner;
        };

        const old = new Worker(queue, {url: server.url, log: quiet, version: '1'});
        old.task('main', (_, task) => code('charge')(task));
        startWorker(t, old);
        const id = await client.tasks.submit(queue, null, {type: 'main'});
        await settled(id);
        await old.stop();
        await client.tasks.answer(id, 'yes');

        deploy(t, queue, '2', code(name));
        const {parked, result} = await settled(id);
        assert.deepEqual([parked ? 'parked' : result, paid], [want, ['fast']]);
    });
    await Promise.all([f('charge', 'fast'), f('pay', 'parked')]);
});
