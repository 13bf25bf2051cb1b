// Clients and workers that reach their server through one address.

import assert from 'node:assert/strict';
import {after, before, describe, test} from 'node:test';
import {Client, Worker} from '../dist/index.js';
import {startProxy} from './proxy.js';
import {eventually, gate, quiet, startServer, startWorker} from './server.js';

let server;
let direct;

before(async () => {
    server = await startServer();
    direct = new Client(server.url);
});
after(() => server?.stop()); // no server if all tests are skipped

// The tests mostly wait for the client to notice a silent connection.
describe('one address', {concurrency: true}, () => {
    test('calls leave a connection whose node is away', async (t) => {
        for (const status of [408, 502, 503, 504]) {
            const proxy = await startProxy(t, server.url);
            const {tasks} = new Client(proxy.url);
            const queue = `away-${status}`;
            await tasks.submit(queue, 1);
            await tasks.count({queue});
            proxy.refuse(status);
            const id = await tasks.submit(queue, 2);
            assert.equal(await tasks.count({queue}), 2);

            proxy.outage = status;
            await assert.rejects(tasks.answer(id, 'not repeated'), {name: 'Unavailable', message: `${status} Away`});

            const first = tasks.stream(id).next();
            await eventually(() => proxy.failed.some((line) => line.includes('/stream')));
            proxy.outage = 0;
            await direct.tasks.cancel(id);
            assert.equal((await first).value.type, 'end');
        }
    });

    test('the server learns when the client gives up', async () => {
        const limits = [];
        const fetch = async (_, {headers}) => {
            limits.push(headers['Vectord-Abandon-After-Ms']);
            return new Response('{}', {status: 404});
        };
        const {states} = new Client('http://one', {fetch});
        await states.set('k', 1).catch(() => {});
        await states.get('k').catch(() => {});
        assert.deepEqual(limits, ['4001', undefined]);
    });

    test('idle connections go with one whose node is away', async (t) => {
        const proxy = await startProxy(t, server.url);
        const {tasks} = new Client(proxy.url);
        await Promise.all(Array.from({length: 5}, () => tasks.submit('idle', 1)));
        proxy.refuse(503);

        await tasks.submit('idle', 2);
        assert.equal(proxy.failed.filter((line) => !line.includes('/livez')).length, 1);
    });

    test('submit is repeated once after silence', async (t) => {
        const proxy = await startProxy(t, server.url);
        const {tasks} = new Client(proxy.url, {retryFor: 0});
        await Promise.all(Array.from({length: 5}, () => tasks.submit('silent', 1)));
        proxy.vanish();

        await tasks.submit('silent', 2);
        assert.equal(await tasks.count({queue: 'silent'}), 6);
    });

    test('a worker outlasts 502 and a silent poll', async (t) => {
        const proxy = await startProxy(t, server.url);
        proxy.outage = 502;
        const worker = new Worker('polls', {url: proxy.url, log: quiet});
        worker.task('job', () => 'done');
        startWorker(t, worker);
        await eventually(() => proxy.failed.length > 1);
        proxy.outage = 0;

        await eventually(() => proxy.passed.some((line) => line.includes('/tasks/lease')));
        proxy.vanish();
        const id = await direct.tasks.submit('polls', 1, {maxAttempts: 1});
        assert.equal(await direct.tasks.result(id), 'done');
    });

    test('a step runs once when its node vanishes', async (t) => {
        const proxy = await startProxy(t, server.url);
        await direct.queues.set('steps', {leaseSeconds: 30});
        const [started, vanished] = [gate(), gate()];
        const worker = new Worker('steps', {url: proxy.url, log: quiet});
        let runs = 0;
        worker.task('job', async (_, task) => {
            await task.step('first', () => {});
            await task.step('second', async () => {
                runs++;
                started.open();
                await vanished.opened;
            });
            return task.attempt;
        });
        startWorker(t, worker);

        const id = await direct.tasks.submit('steps', 1);
        await started.opened;
        proxy.vanish();
        vanished.open();
        assert.deepEqual([await direct.tasks.result(id), runs], [1, 1]);
    });
});
