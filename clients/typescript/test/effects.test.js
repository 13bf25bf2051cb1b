// What errors say about their calls: whether they had an effect, and how far they came.

import assert from 'node:assert/strict';
import {after, before, test} from 'node:test';
import {inspect} from 'node:util';
import {Client, QueueFull, Unavailable} from '../dist/index.js';
import {startProxy} from './proxy.js';
import {needsModel, startServer} from './server.js';

let server;
let client;

before(async () => {
    server = await startServer();
    client = new Client(server.url);
});
after(() => server?.stop()); // no server if all tests are skipped

const errorOf = (promise) => promise.then(() => assert.fail('the call has succeeded'), (error) => error);
const counts = ({stored, unknown, notStored}) => [stored.size, unknown.size, notStored.size];

/** Returns a proxy, and a client behind it that repeats no request. */
async function behindProxy(t) {
    const proxy = await startProxy(t, server.url);
    return {proxy, hasty: new Client(proxy.url, {retryFor: 0})};
}

/** Yields the same object again and again, as a careless generator does. */
function* mails(count) {
    const task = {payload: {}, idempotencyKey: undefined};
    for (let n = 0; n < count; n++) {
        task.payload.n = n;
        yield task;
    }
}

/** Returns a client that gets the answers in order, and the bodies that it has sent. */
function scripted(...answers) {
    const bodies = [];
    const fetch = async (url, {body}) => (url.endsWith('/livez') ? new Response() : answers[bodies.push(body) - 1]());
    return {bodies, client: new Client('http://a', {fetch})};
}

const refusal = (status, effect) => () => Response.json({status: {error: 'no', effect}}, {status});
const result = (value) => () => Response.json({result: value});
const plain = (status, text) => () => new Response(text, {status});
const breaks = (code) => () => Promise.reject(new TypeError('fetch failed', {cause: {code}}));

test('the effect of a call', async () => {
    async function f(call, want, ...answers) {
        const {client, bodies} = scripted(...answers);
        const error = await errorOf(call(client));
        assert.deepEqual([error.effect, bodies.length], [want, answers.length], `${call}: ${error}`);
    }
    const put = (client) => client.states.set('k', 1);
    const once = (client) => client.tasks.redrive('q');
    const read = (client) => client.tasks.count({queue: 'q'});
    const [cut, down, final] = [breaks('ECONNRESET'), breaks('ECONNREFUSED'), refusal(400, 'none')];

    await f(put, 'unknown', refusal(400, 'unknown'));
    await f(put, 'none', refusal(507, 'none'));
    await f(put, 'unknown', refusal(507));
    await f(put, 'none', plain(401, 'no key'));
    await f(put, 'none', down, final);
    await f(put, 'unknown', cut, down, final);
    await f(put, 'unknown', plain(502, '<html>'), final);
    await f(put, 'unknown', plain(200, '{'));
    await f(once, 'none', refusal(408, 'none'), final);
    await f(once, 'unknown', refusal(429, 'unknown'));
    await f(once, 'unknown', refusal(408));
    await f(read, 'none', cut, refusal(500, 'unknown'));
    await f((client) => client.purge(), 'unknown', result({status: 'running', pending: []}), refusal(403, 'none'));
    await f((client) => client.tasks.submitMany('q', [...Array(1200).fill({}), {payload: NaN}]), 'none');
});

test('a full queue names what it has taken', async () => {
    await client.queues.set('full', {maxDepth: 1100, maxOverflow: 100});
    const error = await errorOf(new Client(server.url, {retryFor: 0}).tasks.submitMany('full', mails(1500)));
    assert.ok(error instanceof QueueFull);
    assert.deepEqual([error.status, error.code, error.effect, counts(error)], [429, 'queue_full', 'unknown', [1200, 0, 300]]);
    assert.doesNotMatch(inspect(error), /payload/);

    await client.queues.change('full', {maxDepth: 2000});
    const ids = await error.resume();
    assert.deepEqual(ids.slice(0, 1200), [...error.stored.values()]);
    assert.deepEqual((await client.tasks.get(ids[1300])).payload, {n: 1300});
    assert.deepEqual(await client.tasks.submitMany('full', mails(1500), {idempotencyKey: error.idempotencyKey}), ids);
    assert.equal(await client.tasks.count({queue: 'full'}), 1500);
});

test('cut submissions go on', async (t) => {
    const {proxy, hasty} = await behindProxy(t);
    proxy.cutAfter = 1;
    const error = await errorOf(hasty.tasks.submitMany('cut', mails(2100)));
    assert.ok(error instanceof Unavailable);
    assert.deepEqual(counts(error), [1000, 1000, 100]);
    const lone = await errorOf(hasty.tasks.submit('cut', 'lone'));
    assert.deepEqual([lone.effect, counts(lone)], ['unknown', [0, 1, 0]]);

    proxy.cutAfter = Infinity;
    assert.equal((await error.resume()).length, 2100);
    assert.equal((await client.tasks.get(await lone.resume())).payload, 'lone');
    assert.equal(await client.tasks.count({queue: 'cut'}), 2101);
});

test('a request that is stored in part', async () => {
    const stored = {task_id: 'a'};
    const late = {error: 'late', effect: 'unknown', http_status: 500};
    const unfit = {error: 'unfit', effect: 'none', code: 'no_eligible_agent', http_status: 422};
    const {client, bodies} = scripted(...[[unfit, unfit, unfit], [stored, late, unfit], [unfit, stored]].map((tasks) => result({tasks})));
    async function f(call, effect, ...positions) {
        const error = await errorOf(call);
        assert.deepEqual([error.effect, ...[error.stored, error.unknown, error.notStored].map((part) => [...part.keys()])], [effect, ...positions]);
        return error;
    }

    const error = await f(client.tasks.submitMany('q', [{}, {}, {}], {idempotencyKey: 'k'}), 'none', [], [], [0, 1, 2]);
    await f(error.resume(), 'unknown', [0], [1], [2]);
    await f(error.resume(), 'unknown', [0, 2], [1], []);
    assert.deepEqual(JSON.parse(bodies[2]).tasks.map((task) => task.idempotency_key), ['k/1', 'k/2']);
});

test('an abort and a timeout say how far the call came', async () => {
    const controller = new AbortController();
    let requests = 0;
    async function abortsSecond(url, options) {
        const response = await fetch(url, options);
        if (++requests === 2) controller.abort();
        options.signal.throwIfAborted();
        return response;
    }
    const {tasks} = new Client(server.url, {fetch: abortsSecond});

    const error = await errorOf(tasks.submitMany('aborted', mails(1100), {signal: controller.signal}));
    assert.deepEqual([error.name, error.cause, error.effect, counts(error)], ['AbortError', controller.signal.reason, 'unknown', [1000, 100, 0]]);
    const unsent = await errorOf(tasks.submitMany('aborted', mails(1), {signal: controller.signal}));
    assert.deepEqual([unsent.effect, counts(unsent)], ['none', [0, 0, 1]]);
    assert.equal((await error.resume()).length, 1100);

    const late = await errorOf(tasks.run('aborted', 1, {}, {timeout: 0}));
    await tasks.cancel(late.stored.get(0));
    assert.deepEqual([late.name, late.effect, (await errorOf(late.resume())).name], ['TimeoutError', 'unknown', 'TaskCancelled']);
    assert.equal(await tasks.count({queue: 'aborted'}), 1101);
});

test('cut memories go on', async (t) => {
    const {proxy, hasty} = await behindProxy(t);
    const notes = (length) => Array.from({length}, (_, i) => ({text: `note ${i}`, vector: [1, i]}));
    const memories = client.memories('cut');
    await memories.create({size: 2});
    proxy.cutAfter = 1;
    const error = await errorOf(hasty.memories('cut').addMany(notes(1010)));
    assert.deepEqual(counts(error), [1000, 10, 0]);

    proxy.cutAfter = Infinity;
    const {idempotencyKey} = error;
    assert.deepEqual(await error.resume(), await memories.addMany(notes(1010), {idempotencyKey}));
    await assert.rejects(memories.addMany(notes(1020), {idempotencyKey}), {status: 422});
    assert.equal((await Array.fromAsync(memories.list())).length, 1010);
});

test('memories under a taken key may be stored', async () => {
    const notes = Array.from({length: 1001}, (_, i) => ({text: `note ${i}`, vector: [1, i]}));
    const memories = client.memories('taken');
    await memories.create({size: 2});
    await memories.addMany(notes.slice(0, 3), {idempotencyKey: 'k'});

    const error = await errorOf(memories.addMany(notes, {idempotencyKey: 'k'}));
    assert.deepEqual([error.code, error.effect, counts(error), error.resume], ['idempotency_key_reused', 'none', [0, 1001, 0], undefined]);
});

test('cut documents go on', needsModel, async (t) => {
    const {proxy, hasty} = await behindProxy(t);
    const names = Array.from({length: 1001}, (_, i) => `${i}.txt`);
    await client.documents('papers').create();
    async function f(call) {
        proxy.cutAfter = 1;
        const error = await errorOf(call(hasty.documents('papers')));
        assert.deepEqual(counts(error), [1000, 1, 0]);
        proxy.cutAfter = Infinity;
        return error.resume();
    }

    const stored = await f((documents) => documents.addMany(names.map((name) => ({name, text: 'Tea.'})), {wait: false}));
    assert.deepEqual(stored.map(({name}) => name), names);
    assert.equal(await f((documents) => documents.delete(names)), undefined);
    assert.deepEqual(await Array.fromAsync(client.documents('papers').list()), []);
});

test('a refusal says where its positions begin', async () => {
    async function f(call, want, ...answers) {
        const error = await errorOf(call(scripted(...answers, refusal(400, 'none')).client));
        assert.deepEqual([error.name, error.status, error.message], ['InvalidRequest', 400, want]);
        assert.ok(error.stack.includes(want));
    }
    const later = 'no (positions in this message count from item 1000)';
    const submit = (count) => (client) => client.tasks.submitMany('q', Array(count).fill({}));
    const [stored, full] = [{task_id: 'a'}, {error: 'full', effect: 'none', http_status: 429}];
    const thousand = Array(1000).fill(stored);

    await f(submit(1001), 'no');
    await f(submit(1001), later, result({tasks: thousand}));
    await f(submit(3), 'no (positions in this message count from item 0, and skip the stored items)', result({tasks: [full, stored, full]}));
    await f((client) => client.memories('c').addMany(Array(1001).fill({text: 'a'})), later, result({memories: thousand}));
    await f((client) => client.documents('c').addMany(Array(1001).fill({name: 'a', text: 'a'})), later, result({documents: thousand}));
    await f((client) => client.documents('c').delete(Array(1001).fill('a')), later, result({deleted: 1}));
    await f((client) => client.tasks.change('cancel', {queue: 'q'}), 'no', result({changed: 5, next_after: 't'}));
});

test('large items are divided by size', async () => {
    async function f(call, name, ...counts) {
        const {client, bodies} = scripted(...counts.map((count) => result({[name]: Array(count).fill({task_id: 'a'})})));
        await call(client);
        assert.deepEqual(bodies.map((body) => JSON.parse(body)[name].length), counts);
    }
    const large = 'x'.repeat(900_000);
    const submit = (fields) => (client) => client.tasks.submitMany('q', Array(11).fill({payload: large, ...fields}));

    await f(submit(), 'tasks', 9, 2);
    await f(submit({queue: 'other'}), 'tasks', 11);
    await f((client) => client.memories('c').addMany(Array(11).fill({text: 'a', metadata: {large}})), 'memories', 9, 2);
});

test('a change goes on', async () => {
    const {client, bodies} = scripted(result({changed: 5, next_after: 't'}), refusal(507, 'none'), result({changed: 2}));
    const error = await errorOf(client.tasks.change('cancel', {queue: 'q'}));
    assert.deepEqual([error.effect, [...error.stored], await error.resume()], ['unknown', [[0, 5]], 7]);
    assert.deepEqual(JSON.parse(bodies[2]).select, {queue: 'q', after: 't'});
});

test('a change that may repeat an effect does not resume', async () => {
    async function f(action, fields) {
        const {client, bodies} = scripted(refusal(507, 'none'), breaks('ECONNRESET'), result({changed: 1}));
        const first = await errorOf(client.tasks.change(action, {queue: 'q'}, fields));
        const second = await errorOf(first.resume());
        assert.deepEqual([counts(second), second.resume], [[0, 1, 0], undefined]);
        assert.deepEqual([(await errorOf(first.resume())).effect, bodies.length], ['unknown', 2]);
    }
    await f('redrive');
    await f('update', {runAt: new Date()});
});

test('a delete of documents returns no wrong number', async () => {
    async function f(first, deleted, want) {
        const {client} = scripted(first, result({deleted}));
        assert.equal(await client.documents('c').delete(['a', 'b', 'a']), want);
    }
    await f(refusal(503, 'none'), 0, 0);
    await f(breaks('ECONNRESET'), 0, undefined);
    await f(breaks('ECONNRESET'), 1, undefined);
    await f(breaks('ECONNRESET'), 2, 2);
});
