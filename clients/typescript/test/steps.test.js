// Steps, waits, output and runs.

import assert from 'node:assert/strict';
import {createHash} from 'node:crypto';
import {after, before, test} from 'node:test';
import {setTimeout as sleep} from 'node:timers/promises';
import {ChildFailed, Client, currentTask, Fail, local, Retry, StepFailed, Suspended, TaskCancelled, Worker} from '../dist/index.js';
import {eventually, gate, quiet, startMortal, startWorker} from './server.js';

let server;
let client;
let queues = 0;

before(async () => {
    server = await local(); // without the proxy that checks answers, which holds streams back
    client = new Client(server.url);
});
after(() => server?.stop());

/** Starts a worker with some functions in a new queue, and submits a task for the first one. */
async function start(t, functions, {task = {}, ...options} = {}) {
    const queue = `queue-${queues++}`;
    await client.queues.set(queue, {backoff: {initialMs: 1}});
    const worker = new Worker(queue, {url: server.url, log: quiet, ...options});
    for (const [type, run] of Object.entries(functions)) worker.task(type, run);
    startWorker(t, worker);
    return client.tasks.submit(queue, null, {type: Object.keys(functions)[0], ...task});
}

const resultOf = async (...what) => client.tasks.result(await start(...what));

/** Waits until a task has failed, and returns it. */
async function failureOf(id) {
    await assert.rejects(client.tasks.result(id));
    return client.tasks.get(id);
}

const reaches = (id, status) => eventually(async () => (await client.tasks.get(id)).status === status);
const stepsOf = async (id) => (await client.tasks.steps(id)).map(({name, status}) => `${name} ${status}`).sort();

test('a later attempt gets the stored steps', async (t) => {
    const [calls, seen, keys] = [[], [], []];
    const id = await start(t, {
        async main(_, task) {
            seen.push(await task.step('plan', () => calls.push('plan') && {at: new Date(0), my_id: 2n ** 60n}));
            seen.push(await task.step('nothing', () => void calls.push('nothing')));
            if (task.attempt === 1) throw new Error('once');
            return task.step('write', ({idempotencyKey}) => {
                if (keys.push(idempotencyKey) === 1) throw new RangeError('once');
                return 'done';
            });
        },
    });
    assert.equal(await client.tasks.result(id), 'done');
    assert.deepEqual(calls, ['plan', 'nothing']);
    const plan = {at: '1970-01-01T00:00:00.000Z', my_id: 2n ** 60n};
    assert.deepEqual(seen, [plan, null, plan, null]);
    const key = `${id}-${createHash('sha256').update('write').digest('hex').slice(0, 16)}`;
    assert.deepEqual(keys, [key, key]);
    const [first] = await client.tasks.steps(id);
    assert.deepEqual([first.result, first.startedAt instanceof Date], [plan, true]);
});

test('a failure names its step, and running steps are stored before it', async (t) => {
    const broken = gate();
    let late = 'not started';
    const id = await start(t, {
        main: (_, task) => Promise.all([
            task.step('slow', () => broken.opened.then(() => sleep(50))).then(() => task.step('late', () => (late = 'started'))),
            task.step('broken', function callModel() {
                throw new Fail('no credit', {code: 'credit', cause: new Error('the reason')});
            }).finally(broken.open),
        ]),
    });
    const {error} = await failureOf(id);
    assert.deepEqual([error.code, error.step, late], ['credit', 'broken', 'not started']);
    assert.match(error.traceback, /callModel.*Caused by: Error: the reason/s);
    assert.deepEqual(await stepsOf(id), ['broken failed', 'slow completed']);
});

test('an error with an HTTP status is retried if that can help', async (t) => {
    const f = async (error, options, tries) => {
        let calls = 0;
        const main = (_, task) => task.step('a', () => (calls++, Promise.reject(error)), options).catch(({data}) => data);
        const data = await resultOf(t, {main});
        assert.equal(calls, tries, JSON.stringify(error));
        return data;
    };
    assert.deepEqual(await f({status: 401, request: {key: 'secret'}}, undefined, 1), {status: 401});
    await f({response: {status: 503}}, {retries: 1}, 2);
    await f({statusCode: 400}, {retries: 2, retryIf: () => true}, 3);

    const busy = {status: 429, headers: new Headers({'Retry-After': '3600'})};
    const id = await start(t, {main: (_, task) => task.step('a', () => Promise.reject(busy))});
    await reaches(id, 'scheduled');
    assert.equal(Math.round(((await client.tasks.steps(id))[0].until - Date.now()) / 3_600_000), 1, 'hours');
});

test('the same step wins a race in each run', async (t) => {
    const [fast, winners] = [gate(), []];
    await resultOf(t, {
        async main(_, task) {
            winners.push(await Promise.race([task.step('slow', () => fast.opened), task.step('fast', () => 'fast')]));
            await task.step('next', () => fast.open('slow'));
            await task.sleep('nap', 1);
        },
    });
    assert.deepEqual(winners, ['fast', 'fast']);
});

test('the error that came first wins in each run, also against a child and a timeout', async (t) => {
    for (const other of [(task) => task.call('hotel', 'hotel'), (task) => task.ask('Anyone?', {timeout: 1})]) {
        const winners = [];
        await resultOf(t, {
            async main(_, task) {
                const card = () => task.step('card', () => Promise.reject(new Fail('declined')));
                winners.push(await Promise.all([other(task), card()]).catch(({step}) => step));
                await task.step('transfer', () => {});
                for (const n of [1, 2]) await task.call(`later ${n}`, 'later');
            },
            hotel: () => Promise.reject(new Fail('no rooms')),
            later() {},
        });
        assert.deepEqual([...new Set(winners)], ['card']);
    }
});

test('all branches undo their work', async (t) => {
    const undone = [];
    async function book(task, name, undoSteps) {
        await task.step(name, () => {});
        await task.ask(name).catch(async (error) => {
            for (let n = 0; n < undoSteps && error instanceof TaskCancelled; n++) await task.step(`undo ${name} ${n}`, () => undone.push(name), {undo: true});
            throw error;
        });
    }
    const id = await start(t, {main: (_, task) => Promise.all([book(task, 'a', 1), book(task, 'b', 4)])});
    await reaches(id, 'input_required');
    await client.tasks.cancel(id);
    await assert.rejects(client.tasks.result(id), TaskCancelled);
    assert.equal(undone.sort().join(''), 'abbbb');
});

test('a worker fetches each step once, and each run gets its own copy', async (t) => {
    const fetched = [];
    async function noting(url, init) {
        const response = await fetch(url, init);
        if (url.includes('/steps?')) fetched.push(...(await response.clone().json()).result.steps.map(({name}) => name));
        return response;
    }
    async function main(_, task) {
        const list = await task.step('list', () => []);
        for (const turn of [1, 2, 3]) await task.sleep(`nap ${list.push(turn)}`, 1);
        return list;
    }
    assert.deepEqual(await resultOf(t, {main}, {fetch: noting}), [1, 2, 3]);
    assert.deepEqual(fetched, ['list', 'nap 1', 'nap 2', 'nap 3']);
});

test('a stored result that does not fit parks the task', async (t) => {
    let wanted = 'old';
    const parse = (result) => (result === wanted ? result : Promise.reject(new Error(`expected ${wanted}`)));
    const id = await start(t, {
        async main(_, task) {
            const result = await task.step('a', () => wanted, {parse}).catch(() => 'swallowed');
            wanted = 'new';
            await task.sleep('nap', 1);
            return result;
        },
    });
    await eventually(async () => (await client.tasks.get(id)).parked);
    assert.match((await client.tasks.get(id)).error.message, /"a" does not fit: expected new/);
    await client.tasks.rerun(id, 'a');
    assert.equal(await client.tasks.result(id), 'new');
});

test('messages, named questions and the stream of a run', async (t) => {
    const id = await start(t, {
        main: async (_, task) => [await task.receive('hello'), await task.call('child', 'child')],
        child: () => currentTask().ask('Pay?', {name: 'pay', choices: ['yes']}),
    });
    await client.tasks.send(id, {my_key: 1});
    for await (const {type, taskId, step} of client.runs.stream(id)) {
        if (type === 'question') await client.tasks.answer(taskId, 'yes', {name: step, by: 'ada'});
    }
    assert.deepEqual(await client.tasks.result(id), [{my_key: 1}, 'yes']);
});

test('a step and a follow-up task keep their values', async (t) => {
    const result = await resultOf(t, {
        async main(_, task) {
            const numbers = [1];
            task.submit('followers', numbers);
            numbers.pop();
            return task.step('id', () => 2n ** 60n + 1n);
        },
    });
    assert.equal(result, 2n ** 60n + 1n);
    const {value: follower} = await client.tasks.list({queue: 'followers'}).next();
    assert.deepEqual(follower.payload, [1]);
});

test('misuse is final', async (t) => {
    const f = async (code, main) => {
        const {error, attempt} = await failureOf(await start(t, {main, child() {}}));
        assert.deepEqual([error.code, attempt], [code, 1], String(main));
    };
    await f('duplicate_step', (_, task) => Promise.all([task.step('a', () => 1), task.step('a', () => 2)]));
    await f('nested_step', (_, task) => task.step('a', () => sleep(1).then(() => task.sleep('b', 1))));
    await f('nested_step', (_, task) => {
        const page = task.call('page', 'child');
        return Promise.all([page, task.step('a', async () => await page)]);
    });
    await f('nested_step', (_, task) => task.step('a', () => task.submit('lost')));
    await f('invalid_step', (_, task) => task.step('a\n', () => 1));
    await f('invalid_step', (_, task) => task.step('a', Promise.resolve(1)));
    await f('invalid_step', (_, task) => task.gather([task.spawn('a', 'child')]));
    await f('invalid_result', (_, task) => task.step('a', () => ({pages: new Map([[1, 2]])})));
    await f('invalid_result', (_, task) => task.step('a', () => 'é'.repeat(8 << 20)));
    await f('invalid_arguments', (_, task) => task.ask('approve', 'Refund 250?'));
    await f('invalid_arguments', (_, task) => task.step('a', (text) => text, 'hello'));
    await f('invalid_arguments', (_, task) => task.step('a', () => 1, {retry: 1}));
    await f('invalid_step', (_, task) => task.first('a', {late: {seconds: 1}}));
    await f('invalid_result', () => 'x'.repeat(16 << 20));
    await f('blocking_wait', (_, task) => client.tasks.run(task.queue, null, {type: 'child'}));
    await f('blocking_wait', async (_, task) => client.tasks.result(await client.tasks.submit(task.queue, null, {type: 'child'})));
    await f('blocking_wait', (_, task) => client.runs.wait(task.id));
});

test('a function may read the result of a task that has ended', async (t) => {
    const ended = await start(t, {main: () => 7});
    await client.tasks.result(ended);
    assert.equal(await resultOf(t, {main: () => client.tasks.result(ended)}), 7);
});

test('a step that the server refuses fails its task, but no other step', async (t) => {
    const together = gate();
    const neighbour = await start(t, {
        main: (_, task) => task.step('a', () => together.opened),
        async bad(_, task) {
            await task.step('first', () => {});
            together.open('fine');
            await Promise.allSettled([task.spawn('child', 'main', null, {priority: 99}), task.step('paid', () => 1)]);
        },
    }, {concurrency: 2});
    const id = await client.tasks.submit((await client.tasks.get(neighbour)).queue, null, {type: 'bad'});
    const {error, attempt} = await failureOf(id);
    assert.deepEqual([error.step, attempt], ['child', 1]);
    assert.deepEqual(await stepsOf(id), ['first completed', 'paid completed']);
    assert.equal(await client.tasks.result(neighbour), 'fine');
});

test('concurrent steps share requests', async (t) => {
    let requests = 0;
    const counting = (url, init) => ((requests += url.endsWith('/tasks/heartbeat')), fetch(url, init));
    const main = async (_, task) => (await Promise.all(Array.from({length: 1500}, (_, i) => task.step(`s${i}`, () => i)))).length;
    assert.equal(await resultOf(t, {main}, {fetch: counting}), 1500);
    assert.ok(requests > 0 && requests < 10, `${requests} requests`);
});

test('a heartbeat whose answer is lost has its effect once', async (t) => {
    let lost = 0;
    async function losing(url, init) {
        const response = await fetch(url, init);
        if (url.endsWith('/tasks/heartbeat') && lost++ % 2 === 0) throw new Error('the connection broke');
        return response;
    }
    const main = async (_, task) => {
        await task.step('talk', () => task.stream('once'));
        return task.call('child', 'child');
    };
    const id = await start(t, {main, child: () => 1}, {fetch: losing});
    const events = await Array.fromAsync(client.tasks.stream(id));
    assert.deepEqual(events.filter(({type}) => type === 'chunk').map(({chunk}) => chunk), ['once']);
    assert.equal((await client.runs.get(id)).tasks.length, 2);
    assert.ok(lost > 0, 'no answer was lost');
});

test('waiting holds no place, and uses no attempt', async (t) => {
    const id = await start(t, {
        async main(_, task) {
            await task.sleep('nap', '20ms');
            const children = await Promise.all([1, 2].map((n) => task.spawn(`double ${n}`, 'double', n)));
            return [await task.gather(children), await task.call('last', 'double', 5), await task.gather([])];
        },
        double: (n, task) => [n * 2, task.parentId, task.runId, task.fairnessKey],
    }, {task: {maxAttempts: 1, fairnessKey: 'acme'}});
    assert.deepEqual(await client.tasks.result(id), [[[2, id, id, 'acme'], [4, id, id, 'acme']], [10, id, id, 'acme'], []]);
    const {status, tasks} = await client.runs.wait(id);
    assert.deepEqual([status, tasks.map(({parentId}) => parentId)], ['completed', [undefined, id, id, id]]);
});

test('all branches reach their waits before the function ends', async (t) => {
    let runs = 0;
    const branch = async (task, n) => {
        await task.step(`think ${n}`, ({signal}) => sleep(n * 30, null, {signal}));
        return task.call(`child ${n}`, 'child', n);
    };
    const main = (_, task) => (runs++, Promise.all([0, 1, 2].map((n) => branch(task, n))));
    assert.deepEqual(await resultOf(t, {main, child: (n) => n}), [0, 1, 2]);
    assert.equal(runs, 2);
});

test('a suspension holds when the function catches it', async (t) => {
    const [caught, paid] = [[], []];
    const id = await start(t, {
        async main(_, task) {
            const [answer] = await Promise.allSettled([task.ask('Pay?')]);
            if (answer.reason) caught.push(answer.reason);
            return task.step('pay', () => paid.push(answer.value)).catch(() => 'swallowed');
        },
    });
    await reaches(id, 'input_required');
    assert.ok(caught[0] instanceof Suspended);
    await client.tasks.answer(id, 'yes');
    assert.equal(await client.tasks.result(id), 1);
    assert.deepEqual(paid, ['yes']);
});

test('a wait holds without await', async (t) => {
    assert.equal(await resultOf(t, {main: (_, task) => void task.sleep('nap', 200) ?? task.attempt}), 2);
});

test('no step starts after a wait whose await was forgotten', async (t) => {
    let paid = 0;
    const pay = (task) => task.step('pay', () => ++paid);
    const {error, attempt} = await failureOf(await start(t, {main: (_, task) => task.ask('Pay?') && pay(task)}));
    assert.deepEqual([error.code, attempt, paid], ['missing_await', 1, 0]);
    assert.deepEqual(await resultOf(t, {main: (_, task) => Promise.all([task.sleep('nap', 1), pay(task)])}), [null, 1]);
});

test('no child starts after a question or a sleep whose await was forgotten', async (t) => {
    for (const wait of [(task) => task.ask('Pay?'), (task) => task.sleep('nap', '1h')]) {
        for (const method of ['spawn', 'call']) {
            const id = await start(t, {main: (_, task) => wait(task) && task[method]('pay', 'child'), child() {}});
            assert.equal((await failureOf(id)).error.code, 'missing_await');
            assert.equal((await client.runs.get(id)).tasks.length, 1);
        }
    }
    const main = (_, task) => Promise.all([task.sleep('nap', 1), task.call('pay', 'child')]);
    assert.deepEqual(await resultOf(t, {main, child: () => 'paid'}), [null, 'paid']);
});

test('a call may be awaited after a later step', async (t) => {
    async function main(_, task) {
        const called = task.call('first', 'child');
        return [await task.step('second', () => 2), await called];
    }
    assert.deepEqual(await resultOf(t, {main, child: () => 1}), [2, 1]);
});

test('each run gets the error of a step as StepFailed', async (t) => {
    const caught = [];
    await resultOf(t, {
        async main(_, task) {
            await task.step('primary', () => Promise.reject(new RangeError('down'))).catch((error) => caught.push(error));
            await task.sleep('nap', 1);
        },
    });
    for (const error of [caught[0], caught[1]]) {
        assert.ok(error instanceof StepFailed);
        assert.deepEqual([error.step, error.code, error.message], ['primary', 'RangeError', 'down']);
    }
});

test('misspelled options are refused', () => {
    assert.throws(() => new Worker('a', {concurency: 2}), {name: 'TypeError', message: /"concurency".*concurrency/});
    assert.throws(() => new Worker('a').task('a', {example: []}, () => {}), {name: 'TypeError', message: /"example"/});
});

test('the caller learns where and why a task has failed', async (t) => {
    const f = (thrown) => resultOf(t, {main: (_, task) => task.step('pay', () => Promise.reject(thrown))}, {task: {maxAttempts: 1}});
    await assert.rejects(f(new RangeError('no credit')), {name: 'TaskFailed', step: 'pay', traceback: /^RangeError: no credit/});
    await assert.rejects(f({status: 500}), {message: '{"status":500}'});
});

test('an error is stored without its request', async (t) => {
    const key = 'swordfish-0123';
    const config = {headers: {authorization: `Bearer ${key}`}};
    const f = async (fail, wanted) => {
        const caught = [];
        const id = await start(t, {
            async main(_, task) {
                await task.step('call', async () => fail(), {retries: 0}).catch(({message, data}) => caught.push({message, data}));
                await task.sleep('replay', 1);
                fail();
            },
        }, {task: {maxAttempts: 1}});
        await assert.rejects(client.tasks.result(id), {name: 'TaskFailed', message: wanted.message});

        assert.deepEqual(caught, [wanted, wanted]);
        const stored = [await client.tasks.get(id), await client.tasks.steps(id), await client.tasks.logs(id)];
        assert.doesNotMatch(JSON.stringify(stored), new RegExp(key));
    };
    const throws = (value) => () => {
        throw value;
    };

    const likeAxios = Object.assign(new Error('not found', {cause: config}), {status: 404, config, apiKey: key, openaiKey: key});
    await f(throws(likeAxios), {message: 'not found', data: {status: 404}});
    await f(throws({status: 404, config}), {message: '{"status":404}', data: {status: 404}});
    await f(throws({error: {message: 'busy', config}}), {message: 'busy', data: {}});
    await f(throws({message: config, stack: [key]}), {message: '{}', data: {}});
    await f(throws(['authorization', key]), {message: '{}', data: {}});
    await f(() => new Headers({authorization: `${key}\nx`}), {message: 'Headers.append: <hidden> is an invalid header value.', data: {}});
});

test('a timeout says what a task waits for, and an ended task is a conflict', async (t) => {
    const first = await start(t, {main() {}});
    await client.tasks.result(first); // the worker is there, so the reason does not change
    const id = await client.tasks.submit((await client.tasks.get(first)).queue, null, {type: 'other'});
    const waitingReason = await eventually(async () => (await client.tasks.get(id)).waitingReason);
    const message = `1 of 1 tasks have not ended in time: task ${id} has the status queued (${waitingReason})`;
    await assert.rejects(client.tasks.result(id, {timeout: 1}), {name: 'TimeoutError', message});
    await client.tasks.cancel(id);
    await assert.rejects(client.tasks.answer(id, 'yes'), {name: 'Conflict', code: 'task_terminal'});
    await assert.rejects(client.tasks.cancel(first), {name: 'Conflict', code: 'task_terminal'});
});

test('a number in after is milliseconds', async (t) => {
    const id = await start(t, {main: () => Promise.reject(new Retry('429', {after: 3_600_000, wholeQueue: true}))});
    await reaches(id, 'scheduled');
    const {delayedUntil} = await client.queues.get((await client.tasks.get(id)).queue);
    assert.equal(Math.round((delayedUntil - Date.now()) / 3_600_000), 1, 'hours');
});

test('the error of a child stays in its queue', async (t) => {
    const child = () => Promise.reject(new Fail('no page'));
    const other = (await failureOf(await start(t, {child}))).queue;
    for (const queue of [undefined, other]) {
        const {error} = await failureOf(await start(t, {main: (_, task) => task.call('read', 'child', null, queue && {queue}), child}));
        assert.deepEqual([error.code, JSON.stringify(error).includes('no page')], ['child_failed', queue === undefined]);
    }
});

test('a task is deleted with its run', async (t) => {
    const id = await start(t, {main: (_, task) => task.call('a', 'child', null), child: () => 1});
    await client.tasks.result(id);
    assert.equal(await client.tasks.change('delete', {queue: (await client.tasks.get(id)).queue, type: 'main'}, {withRun: true}), 2);
});

test('a failed child fails its parent, unless that handles it', async (t) => {
    let broken = true;
    const child = (good) => good || !broken || Promise.reject(new Fail('no page', {code: 'gone'}));
    const careful = async (_, task) => {
        const [good, bad] = await task.settled([await task.spawn('a', 'child', true), await task.spawn('b', 'child', false)]);
        return [good.value, bad.reason instanceof ChildFailed, bad.reason.error.code];
    };
    assert.deepEqual(await resultOf(t, {careful, child}), [true, true, 'gone']);

    const id = await start(t, {main: (_, task) => task.call('read', 'child', false), child});
    const {error, queue} = await failureOf(id);
    assert.deepEqual([error.code, error.step], ['child_failed', 'read']);
    broken = false;
    await client.tasks.redrive(queue, [id]);
    assert.equal(await client.tasks.result(id), true);
});

test('a run is cancelled as a whole', async (t) => {
    const begun = gate();
    const id = await start(t, {
        main: (_, task) => task.call('child', 'child'),
        child: (_, task) => task.step('wait', ({signal}) => (begun.open(signal), sleep(600_000, null, {signal}))),
    });
    const signal = await begun.opened;
    await assert.rejects(client.runs.wait(id, {timeout: 1}), {name: 'TimeoutError'});
    await client.runs.cancel(id);
    assert.deepEqual((await client.runs.wait(id)).tasks.map(({status}) => status), ['cancelled', 'cancelled']);
    assert.ok(signal.reason instanceof TaskCancelled);
});

test('a delay uses no attempt, and nonsense is a failed attempt', async (t) => {
    const f = (after) => resultOf(t, {main: (_, task) => task.attempt > 1 || Promise.reject(new Retry('429', {after}))}, {task: {maxAttempts: 1}});
    for (const after of [0, '5ms', '0', new Date(), 'Sun, 06 Nov 1994 08:49:37 GMT']) assert.equal(await f(after), true);
    for (const after of ['soon', 'next 1', -1, NaN, Infinity, {}]) await assert.rejects(f(after), {code: 'retry', message: /^429 \(after is/});
    await assert.rejects(f(null), {code: 'retry', message: '429'});

    const id = await start(t, {main: () => Promise.reject(new Retry('429', {after: '9'.repeat(12), wholeQueue: true}))});
    await reaches(id, 'scheduled');
    const {delayedUntil} = await client.queues.get((await client.tasks.get(id)).queue);
    assert.equal(Math.round((delayedUntil - Date.now()) / 86_400_000), 7, 'days');
});

test('large results reach steps, parents and dependents', async (t) => {
    const large = 'x'.repeat((16 << 20) - 2);
    const id = await start(t, {
        async main(_, task) {
            const both = [await task.step('own', () => large), await task.call('child', 'large')];
            task.submit(task.queue, null, {type: 'large', ref: 'large'});
            task.submit(task.queue, null, {type: 'join', dependsOn: ['large']});
            return both.map((text) => text === large);
        },
        large: () => large,
        join: (_, task) => task.parents[0].result === large,
    });
    assert.deepEqual(await client.tasks.result(id), [true, true]);
    const {tasks} = await client.runs.wait(id);
    assert.equal(await client.tasks.result(tasks.find(({type}) => type === 'join').taskId), true);
});

test('a stream has all chunks in order, and marks a failed try', async (t) => {
    let tries = 0;
    const id = await start(t, {
        main: (_, task) => task.step('answer', async () => {
            for (let n = 0; n < 1500; n++) await task.stream({my_n: n, text: 'x'.repeat(1000)});
            if (tries++ === 0) throw new Error('once');
        }),
    });
    const events = await Array.fromAsync(client.tasks.stream(id));
    const numbers = [...Array(1500).keys()];
    assert.deepEqual(events.map((event) => event.chunk?.my_n ?? event.type), [...numbers, 'attempt', ...numbers, 'end']);
    assert.deepEqual([events[0].step, events[0].time instanceof Date, events.at(-1).status], ['answer', true, 'completed']);
    assert.deepEqual(await Array.fromAsync(client.tasks.stream(id, {after: events.at(-3).id})), events.slice(-2));
});

test('steps and streams outlast a restart of the server', async (t) => {
    const mortal = await startMortal(t);
    const {tasks} = new Client(mortal.url);
    const killed = gate();
    let calls = 0;
    startWorker(t, new Worker('talks', {url: mortal.url, log: quiet}).task('talk', async (_, task) => {
        await task.stream(1);
        await task.step('paid', () => killed.opened.then(() => task.stream(2)).then(() => calls++));
        await task.stream(3);
    }));
    const seen = [];
    for await (const event of tasks.stream(await tasks.submit('talks'))) {
        if (seen.push(event.chunk ?? event.status) > 1) continue;
        await mortal.kill();
        killed.open();
        await mortal.start();
    }
    assert.deepEqual([seen, calls], [[1, 2, 3, 'completed'], 1]);
});

test('logs know their step, and a flood of them is dropped with a note', async (t) => {
    const id = await start(t, {
        async main(_, task) {
            task.log('begin \ud83d');
            await task.step('think', () => sleep(1).then(() => task.log('é'.repeat(5000), 'warning')));
        },
    });
    await client.tasks.result(id);
    const {logs} = await client.tasks.logs(id);
    assert.deepEqual(logs.map(({log, level, step}) => [log, level, step]), [['begin \ufffd', 'info', undefined], ['é'.repeat(2048), 'warning', 'think']]);

    const flood = await start(t, {main: (_, task) => Array(1000).fill('x'.repeat(4000)).forEach((line) => task.log(line))});
    await client.tasks.result(flood);
    assert.match((await client.tasks.logs(flood)).logs.at(-1).log, /^\d+ log lines were dropped/);
});

test('too large progress and chunks throw at once', async (t) => {
    const main = async (_, task) => {
        assert.throws(() => task.progress('x'.repeat(16 << 10)), RangeError);
        await assert.rejects(task.stream('x'.repeat(64 << 10)), RangeError);
        return 'went on';
    };
    assert.equal(await resultOf(t, {main}, {task: {maxAttempts: 1}}), 'went on');
});

test('errors inside error handling do not stop the worker', async (t) => {
    const trap = () => {
        throw new Error('trap');
    };
    const log = {info: trap, warn: async () => trap()};
    const values = [new Proxy({}, {get: trap, getPrototypeOf: trap}), Object.create(null), Symbol(), undefined, new Fail('x', {code: 5})];
    const f = async (main, attempts) => {
        const {error, attempt} = await failureOf(await start(t, {main}, {log}));
        assert.deepEqual([error.code, attempt], ['5', attempts]);
    };
    await f((_, task) => Promise.reject(values[task.attempt - 1]), 5);
    await f((_, task) => task.step('a', () => Promise.reject(values.shift())), 1);
});

test('a function that hangs beyond its timeout is abandoned, and stores nothing', async (t) => {
    const [go, refused] = [gate(), gate()];
    const id = await start(t, {
        hang: (_, task) => task.step('late', () => go.opened).catch(refused.open),
        next: () => 'next',
    }, {task: {timeout: '1s', maxAttempts: 1}});
    const {error, queue} = await failureOf(id);
    assert.equal(error.code, 'attempt_timeout');
    assert.equal(await client.tasks.run(queue, null, {type: 'next'}), 'next');
    go.open();
    assert.ok((await refused.opened) instanceof Error);
    assert.deepEqual(await stepsOf(id), ['late waiting']);
});

test('too many abandoned functions end the worker', async () => {
    await client.tasks.submitMany('hangs', Array(64).fill({timeout: '1s', maxAttempts: 1}));
    const worker = new Worker('hangs', {url: server.url, log: quiet, concurrency: 32}).task('hang', () => new Promise(() => {}));
    await assert.rejects(worker.run(), /64 abandoned functions/);
});
