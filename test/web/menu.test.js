// The ways from the menu and from Home to memories, documents and points.

import assert from 'node:assert/strict';
import {execFileSync} from 'node:child_process';
import {test} from 'node:test';
import {needsModel} from '../clients/server.js';
import {both, call, fill, go, open, pageOf, serve} from './browser.js';

const vectors = {size: 384, distance: 'Cosine'};

both('the first memory and the first document', async (t, device) => {
    const server = await serve(t);
    const {page, check} = await open(t, pageOf(server), device);
    const press = (name) => page.getByRole('button', {name, exact: true}).click();
    const choose = async (name) => {
        device.isMobile && (await press('Menu'));
        await page.getByRole('navigation', {name: 'Pages'}).getByRole('link', {name, exact: true}).click();
    };
    await choose('Memories');
    await page.getByText('There are no memories yet.').waitFor();
    await check();
    await press('Remember something');
    await page.getByLabel('Text').fill('Bob plays chess.');
    await press('Remember');
    await page.getByRole('article', {name: 'Bob plays chess.'}).waitFor();

    await choose('Documents');
    await page.getByText('There are no documents yet.').waitFor();
    await check();
    await press('New collection');
    await page.getByLabel('Name').fill('handbook');
    await press('Create');
    await press('Upload documents');
    await page.getByLabel('Files').setInputFiles({name: 'lunch.txt', mimeType: 'text/plain', buffer: Buffer.from('Soup at noon.')});
    await page.getByText('Stored 1 document.').waitFor();

    await choose('Home');
    await page.getByRole('row', {name: /^handbook 1 /}).waitFor();
    assert.deepEqual(await page.locator('main h2').allTextContents(), ['Memories', 'Documents', 'Tasks', 'Vectors', 'Operations']);
    assert.equal((await page.locator('.frame li a').allTextContents()).join(' '),
        'Home Memories memories Documents handbook Tasks Runs Agents Schedules Vectors Metrics Cluster Tenants Flags Requests');
});

test('long: a collection opens on the tab for most of its points', needsModel, async (t) => {
    const server = await serve(t);
    await fill(server); // notes has four points and two memories
    await call(server, 'PUT', '/collections/memories/memories', {text: 'Bob plays chess.'});
    await call(server, 'PUT', '/collections/mixed', {vectors});
    await call(server, 'PUT', '/collections/mixed/points?wait=true', {points: [{id: 1, vector: {text: 'a pear'}}]});
    await call(server, 'PUT', '/collections/mixed/memories', {text: 'Bob plays chess.'});
    await call(server, 'PUT', '/collections/mixed/documents', {documents: [{name: 'a.md', text: '# Lunch\nSoup.\n# Dinner\nRice.'}]});
    const {page} = await open(t, pageOf(server, 'collections'));
    const f = async (path, tab) => {
        await go(page, `collections/${path}`);
        assert.equal(await page.locator('.tabs [aria-current]').textContent(), tab, path);
        await page.goBack();
        await page.getByRole('heading', {name: 'Vectors'}).waitFor();
    };
    await f('memories', 'Memories');
    await f('mixed', 'Documents');
    await f('notes', 'Points');
    await f('mixed/points', 'Points');
    await f('mixed?like=1', 'Points');
});

test('long: Home leads a token to its memories', needsModel, async (t) => {
    const key = 'a key that is long enough for tokens';
    const server = await serve(t, '--api-key', key, '--jwt-rbac');
    await call(server, 'PUT', '/collections/chats', {vectors}, key);
    await call(server, 'PUT', '/collections/chats/index?wait=true', {field_name: 'org', field_schema: {type: 'keyword', is_tenant: true}}, key);
    for (const part of ['chats', 'chats:acme']) {
        await call(server, 'PUT', `/collections/${part}/memories`, {text: 'Bob plays chess.', scope: {user_id: 'bob'}}, key);
    }
    const f = async (...flags) => {
        const token = execFileSync(process.env.SERVER_BINARY ?? '../../bin/vectord', ['token', '--api-key', key, ...flags], {encoding: 'utf8', cwd: import.meta.dirname});
        const {page} = await open(t, pageOf(server));
        await page.getByLabel('API key or token').fill(token.trim());
        await page.getByRole('button', {name: 'Open'}).click();
        await page.getByRole('main').getByRole('link', {name: 'chats'}).first().click();
        await page.getByRole('article', {name: 'Bob plays chess.'}).waitFor();
    };
    await f('--collection', 'chats=r');
    await f('--memories', 'chats=r', '--scope', 'user_id=bob');
    await f('--tenant', 'acme', '--collection', 'chats=r');
});
