// How the client repeats requests, without a real server.

import assert from 'node:assert/strict';
import {once} from 'node:events';
import {createServer} from 'node:http';
import {test} from 'node:test';
import {setImmediate} from 'node:timers/promises';
import {Client, Unavailable} from '../dist/index.js';

/**
 * Returns a client of the servers a, b and c. Only a has a problem. `asked` gets a letter for each
 * request.
 */
function cluster(a, others) {
    const servers = {asked: ''};
    const fetch = (input, options) => {
        const {hostname, pathname} = new URL(input);
        if (pathname !== '/livez') servers.asked += hostname;
        return (hostname === 'a' ? a : others)(pathname, options);
    };
    return Object.assign(servers, {client: new Client(['http://a', 'http://b', 'http://c'], {fetch})});
}

const says = (value) => async () => Response.json(value);
const unavailable = async () => new Response('', {status: 503});
const refuses = () => Promise.reject(new TypeError('fetch failed', {cause: {code: 'ECONNREFUSED'}}));
const losesAnswer = () => Promise.reject(new TypeError('fetch failed', {cause: {code: 'ECONNRESET'}}));

/** Answers after some time, unless the client gives up before. */
const after = (ms, answer) => (_, {signal}) =>
    new Promise((resolve, reject) => {
        setTimeout(() => resolve(answer()), ms);
        signal.addEventListener('abort', () => reject(signal.reason));
    });

/** Lets time pass until a promise is settled, and returns the seconds. */
async function secondsUntil(t, promise) {
    let settled = false;
    promise.finally(() => (settled = true)).catch(() => {});
    for (let seconds = 0; ; seconds += 0.1) {
        for (let i = 0; i < 5; i++) await setImmediate();
        if (settled) return seconds;
        t.mock.timers.tick(100);
    }
}

test('flags leave a failed server', async () => {
    for (const problem of [refuses, losesAnswer, unavailable]) {
        const servers = cluster(problem, says({value: 2}));
        for (let i = 0; i < 3; i++) assert.equal(await servers.client.flags.evaluate('boost', 1), 2);
        assert.equal(servers.asked, 'abbb');

        const nowhere = cluster(problem, problem);
        assert.equal(await nowhere.client.flags.evaluate('boost', 1), 1);
        assert.equal(nowhere.asked, 'abc', 'each server is asked once');
    }
});

test('slow requests stay at their server, and others leave one that hangs', async (t) => {
    t.mock.timers.enable({apis: ['setTimeout', 'setInterval']});
    const learned = says({result: {memories: []}});
    const slow = after(25_000, learned);
    const alive = cluster((path, options) => (path === '/livez' ? learned() : slow(path, options)), learned);
    const learning = alive.client.memory({userId: 'ada'}).remember('I moved.');
    assert.ok((await secondsUntil(t, learning)) >= 25);
    assert.equal(alive.asked, 'a');

    const hanging = cluster((path, options) => (path === '/livez' ? losesAnswer() : slow(path, options)), learned);
    assert.ok((await secondsUntil(t, hanging.client.memories('notes').history(1))) < 5);
    assert.equal(hanging.asked, 'ab');
});

test('harmful requests are not repeated', async () => {
    const changes = {
        forget: (client) => client.memories('notes').forgetAll({userId: 'ada'}),
        change: ({tasks}) => tasks.change('delete', {queue: 'q'}),
        redrive: ({tasks}) => tasks.redrive('q'),
        delete: ({queues}) => queues.delete('q', {force: true}),
        remove: ({agents}) => agents.remove('a'),
    };
    for (const [name, change] of Object.entries(changes)) {
        const servers = cluster(losesAnswer, says({result: {}}));
        await assert.rejects(change(servers.client), Unavailable, name);
        assert.equal(servers.asked, 'a', name);
    }
});

test('redirects are refused', async (t) => {
    const listen = async (handler) => {
        const server = createServer(handler).listen(0, '127.0.0.1');
        t.after(() => server.close().closeAllConnections());
        await once(server, 'listening');
        return `http://127.0.0.1:${server.address().port}`;
    };
    const keys = [];
    const stranger = await listen((request, response) => {
        keys.push(request.headers['api-key']);
        response.writeHead(400).end();
    });
    const url = await listen((_, response) => response.writeHead(307, {Location: stranger}).end());

    const client = new Client(url, {apiKey: 'key'});
    const refused = {name: 'VectordError', status: 307, code: 'redirect', message: new RegExp(stranger)};
    await assert.rejects(client.states.get('plan'), refused);
    await assert.rejects(client.tasks.submit('reports', 1), refused);
    await assert.rejects(client.tasks.stream('0199a5e4-7c01-7c30-ab43-5d7f8e90a1b2').next(), refused);
    assert.deepEqual(keys, []);
});

test('slow requests succeed at one address', async (t) => {
    t.mock.timers.enable({apis: ['setTimeout', 'setInterval']});
    const f = async (call, want) => {
        const slow = after(25_000, says({result: {memories: [], deleted: 0}}));
        let requests = 0;
        const fetch = (input, options) => (requests++, slow(input, options));
        const calling = call(new Client('http://a', {fetch}).memories('notes'));
        await secondsUntil(t, calling);
        await calling;
        assert.equal(requests, want);
    };
    await f((memories) => memories.search('Where does she live?'), 3);
    await f((memories) => memories.search('long '.repeat(30_000)), 1);
    await f((memories) => memories.forgetAll({userId: 'ada'}), 1);
});

test('events continue when their node ends them', async () => {
    const event = (id, status) => `data: ${JSON.stringify({id, type: status, task_id: 't', status})}\n\n`;
    for (const ending of ['', 'event: error\ndata: {"error": "Service unavailable: no leader"}\n\n']) {
        const cutOff = async (path) => (path === '/tasks/t' ? Response.json({result: {status: 'completed'}}) : new Response(event(5, 'queued') + ending));
        const healthy = async (_, {headers}) => new Response(event(Number(headers['Last-Event-ID']) + 1, 'completed'));
        const ids = [];
        for await (const {id} of cluster(cutOff, healthy).client.events({taskId: 't'})) ids.push(id);
        assert.deepEqual(ids, [5, 6]);
    }
});
