// Keys, other sites, proxies, and a server that goes and comes back.

import assert from 'node:assert/strict';
import {spawnSync} from 'node:child_process';
import {createServer, request} from 'node:http';
import {once} from 'node:events';
import {test} from 'node:test';
import {needsModel, startAgain, startServer} from '../clients/server.js';
import {both, call, devices, fill, go, open, pageOf, serve, stopAfterPages} from './browser.js';

const key = 'a key that is long enough for tokens';
const all = ['', 'start', 'memories', 'documents', 'collections', 'collections/notes', 'collections/notes/documents', 'collections/notes/memories', 'collections/notes/visualize', 'collections/notes/settings', 'tasks', 'runs', 'queues/desk', 'agents', 'schedules', 'schedules/report', 'flags', 'flags/ranking', 'metrics', 'console', 'cluster', 'tenants'];

both('keys', async (t, device) => {
    const server = await serve(t, '--api-key', key, '--read-only-api-key', 'only reading', '--jwt-rbac');
    await fill(server, key);
    // A refused request would leave a message in the browser's console, which open() notices.
    const {page, check} = await open(t, pageOf(server), device);
    const enter = async (text) => {
        await page.getByLabel('API key or token').fill(text);
        await page.getByRole('button', {name: 'Open'}).click();
    };
    await enter('wrong');
    await page.getByRole('alert').waitFor();

    await enter('only reading');
    await page.getByRole('heading', {name: 'Home'}).waitFor();
    for (const path of all) {
        await go(page, path);
        await page.getByRole('heading', {level: 1}).waitFor();
        await page.waitForFunction(() => !document.querySelector('.loading'));
        const forbidden = page.getByRole('button', {name: /^(Submit a task|Add a point|Edit|Delete|Drain|Pause|Redrive|Remember something|Take a snapshot|New collection|Change|Load the demo|New schedule|Run now|New flag|Disable|Give to all|Upload documents)$/});
        assert.equal(await forbidden.count(), 0, `a button at ${path} that a key for reading may not use`);
    }
    await check();
    const menu = page.getByRole('button', {name: 'Menu'});
    await menu.isVisible() && (await menu.click());
    await page.getByText('read only').waitFor();
    await page.getByRole('button', {name: 'Forget key'}).click();

    const token = spawnSync(process.env.SERVER_BINARY ?? '../../bin/vectord', ['token', '--api-key', key, '--collection', 'notes=r'], {encoding: 'utf8', cwd: import.meta.dirname});
    assert.equal(token.status, 0, token.stderr);
    await enter(token.stdout.trim());
    await page.getByRole('heading', {level: 1}).waitFor();
    await page.getByText('Your key does not open this page').waitFor(); // it still shows the cluster
    await page.locator('nav a', {hasText: 'notes'}).first().waitFor({state: 'attached'});
    assert.equal(await page.locator('nav a', {hasText: 'Tasks'}).count(), 0);
    for (const path of ['collections/notes', 'collections/notes/memories', 'collections/notes/visualize', 'collections/notes/settings']) {
        await go(page, path);
        await page.getByRole('heading', {level: 1, name: 'notes'}).waitFor();
        await page.waitForFunction(() => !document.querySelector('.loading'));
        await check();
    }
});

test('foreign pages and names read nothing', async (t) => {
    const server = await serve(t);
    const {port} = new URL(server.url);
    const foreign = createServer((_, answer) => answer.setHeader('content-type', 'text/html').end('<title>foreign</title>')).listen(0, '127.0.0.1');
    await once(foreign, 'listening');
    t.after(() => foreign.close());
    const options = {allow: /./, args: ['--host-resolver-rules=MAP evil.example 127.0.0.1']};
    const {page} = await open(t, `http://evil.example:${port}/dashboard/`, devices.desk, options);
    await page.getByText('does not accept the host').waitFor();
    const other = await open(t, `http://127.0.0.1:${foreign.address().port}/`, devices.desk, {allow: /./});
    const outcome = await other.page.evaluate(async (url) => {
        await fetch(`${url}/collections/stolen`, {method: 'PUT', mode: 'no-cors', body: '{"vectors": {"size": 2, "distance": "Dot"}}'}).catch(() => undefined);
        await fetch(`${url}/queues/stolen/tasks`, {method: 'POST', mode: 'no-cors', body: '{"payload": 1}'}).catch(() => undefined);
        return fetch(`${url}/collections`).then(() => 'read', () => 'refused');
    }, server.url);
    assert.equal(outcome, 'refused');
    assert.deepEqual(await call(server, 'GET', '/collections'), {collections: []});
    assert.deepEqual(await call(server, 'GET', '/queues'), {queues: []});
});

both('long: below the path of a proxy', async (t, device) => {
    const server = await serve(t);
    await fill(server);
    const {port} = new URL(server.url);
    const proxy = createServer((from, to) => {
        const path = from.url.replace(/^\/some\/path/, '');
        const inner = request({port, host: '127.0.0.1', agent: false, method: from.method, path, headers: {...from.headers, host: `127.0.0.1:${port}`}}, (answer) => {
            to.writeHead(answer.statusCode, answer.headers);
            answer.pipe(to);
        });
        inner.on('error', () => to.destroy());
        to.on('close', () => inner.destroy());
        from.pipe(inner);
    }).listen(0, '127.0.0.1');
    await once(proxy, 'listening');
    t.after(() => {
        proxy.closeAllConnections();
        proxy.close();
    });
    const {page, check} = await open(t, `http://127.0.0.1:${proxy.address().port}/some/path/dashboard#/collections/notes`, device);
    await page.getByText('the build broke').waitFor();
    await page.getByRole('searchbox').first().fill('food');
    await page.getByText('How was this found?').waitFor();
    for (const path of all) {
        await go(page, path);
        await page.getByRole('heading', {level: 1}).waitFor();
        await check();
    }
});

test('long: a server that stops and comes back', needsModel, async (t) => {
    const server = await startServer();
    await fill(server);
    const {page} = await open(t, pageOf(server), devices.desk, {allow: /ERR_|Failed to load resource/});
    await page.getByRole('row', {name: /notes/}).first().waitFor();
    await server.stop({keep: true});
    await page.getByText('The data below are from').first().waitFor();
    await page.getByRole('row', {name: /notes/}).first().waitFor(); // the old data are still there
    const again = await startAgain(server.directory, new URL(server.url).host);
    stopAfterPages(t, again);
    await page.getByText('The data below are from').first().waitFor({state: 'hidden'});
    await call(again, 'PUT', '/collections/new', {vectors: {size: 2, distance: 'Dot'}});
    await page.getByRole('row', {name: /new/}).waitFor();
});
