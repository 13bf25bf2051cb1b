import assert from 'node:assert/strict';
import {readFile} from 'node:fs/promises';
import {createServer} from 'node:http';
import {once} from 'node:events';
import {join} from 'node:path';
import {test} from 'node:test';
import {Client, local, Worker} from '../dist/index.js';
import {needsChromium, openPage} from './chromium.js';
import {atEnd, gate, needsModel, quiet, startMortal, startWorker} from './server.js';

/** Runs in the page. */
async function drive(url) {
    const {Client, Conflict, Worker} = await import('/dist/index.js');
    const client = new Client(url);
    const worker = new Worker('pages', {url, log: {info() {}, warn() {}}});
    worker.task('title', (_, task) => task.step('read', () => `${document.title} ${task.attempt}`));
    void worker.run();
    const events = client.events({queue: 'pages'});
    const id = await client.tasks.submit('pages', null, {delay: 300});
    const {value: event} = await events.next();
    await events.return();
    const title = await client.tasks.result(id);
    const version = await client.states.set('page', {open: true});
    const conflict = await client.states.set('page', 1, {version: version + 1}).catch((error) => error instanceof Conflict);
    await client.memories('pages').create();
    const {id: memory} = await client.memories('pages').add('x', {id: 2n ** 64n - 1n});
    await worker.stop();
    return {title, event: event.queue, state: (await client.states.get('page')).value, conflict, memory: String(memory)};
}

/** Runs in the page, and tells the test about each chunk. */
async function read([url, id]) {
    const {Client} = await import('/dist/index.js');
    const seen = [];
    for await (const event of new Client(url).tasks.stream(id)) {
        seen.push(event.chunk ?? event.status);
        await globalThis.gotEvent();
    }
    return seen;
}

test('the client and a worker run in a browser', {skip: needsChromium.skip || needsModel.skip}, async (t) => {
    const site = createServer(async (request, response) => {
        const isScript = request.url.startsWith('/dist/');
        response.setHeader('Content-Type', isScript ? 'text/javascript' : 'text/html');
        response.end(isScript ? await readFile(join(import.meta.dirname, '..', request.url)) : '<title>Hello</title>');
    }).listen(0, '127.0.0.1');
    await once(site, 'listening');
    atEnd(t, () => site.closeAllConnections() ?? site.close());
    const origin = `http://127.0.0.1:${site.address().port}`;
    const server = await startMortal(t, '--cors', origin);
    const page = await openPage(t, origin);
    assert.deepEqual(await page.evaluate(drive, server.url), {
        title: 'Hello 1', event: 'pages', state: {open: true}, conflict: true, memory: String(2n ** 64n - 1n),
    });

    // The page reads a stream, and the server dies in the middle of it.
    const [begun, restarted] = [gate(), gate()];
    await page.exposeFunction('gotEvent', () => begun.open());
    startWorker(t, new Worker('tokens', {url: server.url, log: quiet}).task('talk', async (_, task) => {
        await task.stream('before');
        await restarted.opened;
        await task.stream('after');
    }));
    const reading = page.evaluate(read, [server.url, await new Client(server.url).tasks.submit('tokens')]);
    await begun.opened;
    await server.kill();
    await server.start();
    restarted.open();
    assert.deepEqual(await reading, ['before', 'after', 'completed']);

    const closed = await local();
    atEnd(t, () => closed.stop());
    const refusal = await page.evaluate(async (url) => {
        const {Client} = await import('/dist/index.js');
        return new Client(url, {retryFor: 0}).tasks.count().catch((error) => error.message);
    }, closed.url);
    assert.match(refusal, /start it with --cors/);
});
