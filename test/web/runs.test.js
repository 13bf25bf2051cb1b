// The page of a task as a debugger: its error, its run as a tree, and its live output.

import assert from 'node:assert/strict';
import {createHmac} from 'node:crypto';
import {once} from 'node:events';
import {createServer, request} from 'node:http';
import {test} from 'node:test';
import {needsModel} from '../clients/server.js';
import {both, call, devices, go, open, pageOf, serve} from './browser.js';
import {failedResearch, line, reading, region, researcher, traceback} from './research.js';

both('a failed run, and a retry from its failed step', async (t, device) => {
    const server = await serve(t);
    const {root, worker} = await failedResearch(server);
    const {page, check} = await open(t, pageOf(server, `tasks/${root}`), device);
    await line(page, 'May I spend 2 dollars?').getByText('Answer: yes').waitFor();
    await region(page, 'Log').getByText('no author for <b>news</b>').waitFor();
    await region(page, 'Output').getByText('Step “answer”: discarded output').waitFor();
    assert.equal(await page.getByLabel('Traceback').textContent(), traceback);
    const headings = await page.locator('main h2:visible').allTextContents();
    assert.deepEqual(headings, ["KeyError: 'eve'", 'Log', 'Output', 'The run 3 tasks', 'The task itself', 'Why this agent?']);
    assert.equal(await page.locator('.routing').getAttribute('open'), null);
    const {y, height} = await page.getByLabel('Traceback').boundingBox();
    assert.ok(y + height < device.viewport.height, 'the traceback needs no scrolling');

    // The lines are in the order of time, and so are their bars.
    const names = ['plan', 'read timetables', 'read news', 'cool down', 'May I spend 2 dollars?', 'answer'];
    const bars = await Promise.all(names.map((name) => line(page, name).locator('.track i').first().boundingBox()));
    assert.deepEqual(bars.toSorted((a, b) => a.y - b.y), bars);
    assert.ok(bars[1].x < bars[3].x && bars[3].x < bars[4].x, JSON.stringify(bars));
    await line(page, 'download').nth(1).waitFor();
    await page.getByRole('button', {name: 'Parts of read news'}).press('Enter');
    await line(page, 'download').nth(1).waitFor({state: 'detached'});
    await page.getByRole('button', {name: 'Details of plan'}).press('Enter');
    await page.getByLabel('Input of plan').getByText('{"depth":2}').waitFor();
    await line(page, 'plan').getByText('{"sources":["timetables","news"]}').waitFor();
    await check();

    await page.getByRole('button', {name: 'Retry from the failed step'}).click();
    const task = await worker.lease();
    const {steps} = await call(server, 'GET', `/tasks/${root}/steps`);
    assert.deepEqual(steps.filter(({status}) => status !== 'completed').map(({name}) => name), ['answer']);
    await task.output({chunk: 'People fly less.', step: 'answer'});
    await region(page, 'Output').getByText('People fly less.', {exact: true}).waitFor();
    assert.equal(await region(page, 'Output').getByText('Night trains').isVisible(), false);
    await task.steps({name: 'answer', result: 'People fly less.', duration_ms: 1});
    await line(page, 'answer').getByText('failed', {exact: true}).waitFor({state: 'detached'});
    await task.act('complete', {result: 'all done'});
    await page.getByLabel('Result', {exact: true}).getByText('all done').waitFor();
    await region(page, 'Output').getByText('live').waitFor({state: 'detached'});
    assert.equal(await region(page, 'Error').count(), 0);
});

both('long: children that ask, fail and are cancelled', async (t, device) => {
    const server = await serve(t);
    const worker = await researcher(server);
    const root = await worker.submit();
    const {page, check} = await open(t, pageOf(server, `tasks/${root}`), device);
    let parent = await worker.lease();
    await parent.steps(reading('news'));
    await parent.act('release', {wait_for: ['read news']});
    await page.getByText('It continues when its children have ended: 1 task to go').waitFor();

    await (await worker.lease()).act('input', {step: 'ask 1', request: {question: 'Pay for the article?'}});
    await page.locator('.question', {hasText: 'read of this run asks'}).getByLabel('Your answer').fill('{"pay": true}');
    await check();
    await page.getByRole('button', {name: 'Answer'}).click();
    await line(page, 'Pay for the article?').getByText('Answer: {"pay":true}').waitFor();

    await (await worker.lease()).act('fail', {error: {code: 'KeyError', message: "'eve'", traceback}, retryable: false});
    parent = await worker.lease();
    await parent.act('fail', {error: {code: 'child_failed', message: 'a child has failed', step: 'read news'}, retryable: false});
    assert.equal(await page.getByLabel('Traceback of the child').textContent(), traceback);
    await region(page, 'Error').getByRole('link', {name: 'read news'}).click();
    await page.getByText('Retry the parent to continue both.').waitFor();
    await check();
    await region(page, 'Error').getByRole('link', {name: 'Its parent'}).click();
    await page.getByRole('button', {name: 'Retry from the failed step'}).click();
    await line(page, 'read news').getByText('queued').waitFor();

    await page.getByRole('button', {name: 'Cancel the run'}).click();
    await page.getByRole('dialog').getByRole('button', {name: 'Cancel the run'}).click();
    await line(page, 'read news').getByText('cancelled').waitFor();
    await page.getByText('The task was stopped, and now undoes its work.').waitFor();
    await (await worker.lease()).act('fail', {error: {code: 'cancelled'}, retryable: false});
    await page.locator('.lead').getByText('cancelled').waitFor();
    assert.equal((await call(server, 'GET', `/tasks/${root}/run`)).unfinished, 0);
});

test('long: a large run shows its failures, and folds the rest', needsModel, async (t) => {
    const server = await serve(t);
    const worker = await researcher(server);
    const root = await worker.submit();
    const task = await worker.lease();
    await task.steps(...Array.from({length: 300}, (_, i) => reading(i)));
    await task.steps({name: 'last', error: {code: 'broken', message: 'the last step broke'}, max_retries: 0, duration_ms: 0});
    const {page} = await open(t, pageOf(server, `tasks/${root}`));
    await line(page, 'last').getByText('the last step broke').waitFor();
    assert.ok(await page.locator('.run .line').count() < 60);
    await page.getByRole('button', {name: 'Show more'}).click();
    await line(page, 'read 150').waitFor();
});

test('long: the stream goes on without gaps after its connection breaks', needsModel, async (t) => {
    const server = await serve(t);
    const streams = new Set();
    const proxy = createServer((from, to) => {
        const inner = request(server.url + from.url, {agent: false, method: from.method, headers: from.headers}, (answer) => {
            to.writeHead(answer.statusCode, answer.headers).flushHeaders();
            answer.pipe(to);
        });
        inner.on('error', () => to.destroy());
        to.on('close', () => inner.destroy());
        from.pipe(inner);
        from.url.includes('/stream') && streams.add(to);
    }).listen(0, '127.0.0.1');
    await once(proxy, 'listening');
    t.after(() => proxy.close().closeAllConnections());
    const worker = await researcher(server);
    const root = await worker.submit();
    const task = await worker.lease();
    const {page} = await open(t, pageOf({url: `http://127.0.0.1:${proxy.address().port}`}, `tasks/${root}`), devices.desk, {allow: /ERR_|status of 410/});
    const output = region(page, 'Output');
    await task.output({chunk: 'one '}, {chunk: 'twö '});
    await output.getByText('one twö').waitFor();
    const resumed = page.waitForRequest(/stream\?after=/);
    streams.forEach((stream) => stream.destroy());
    await task.output({chunk: 'three '}, {chunk: {tool: 'search'}});
    await resumed;
    await output.getByText('search').waitFor();
    assert.equal(await output.locator('pre').textContent(), 'one twö three {"tool":"search"}\n');
    await output.getByText('live').waitFor();

    // An error in the stream is no chunk, and the page goes on after the last one.
    const again = page.waitForRequest(/\/stream/);
    streams.forEach((stream) => stream.destroyed || stream.write('event: error\ndata: {"error": "busy"}\n\n', () => stream.destroy()));
    assert.match((await again).url(), /after=/);
    await output.getByText('live').waitFor();

    // If the server drops chunks before the page has read them, the page says so and shows the
    // newest.
    await page.route(/stream/, (route) => route.abort());
    streams.forEach((stream) => stream.destroy());
    await output.getByText('reconnecting').waitFor();
    await task.output(...Array(160).fill({chunk: 'word '.repeat(12_000)}), {chunk: 'the end'});
    await page.unroute(/stream/);
    await output.getByText('This is only the end of the output.').waitFor();
    await page.waitForFunction(() => document.querySelector('.passage pre').textContent.endsWith('word the end'));
});

test('a token for one queue sees its runs', needsModel, async (t) => {
    const key = 'a key that is long enough for tokens';
    const server = await serve(t, '--api-key', key, '--jwt-rbac');
    const {root} = await failedResearch(server, key);
    const parts = [{alg: 'HS256', typ: 'JWT'}, {access: [{queue: 'research', access: 'r'}]}].map((part) => Buffer.from(JSON.stringify(part)).toString('base64url')).join('.');
    const {page} = await open(t, pageOf(server, `tasks/${root}`)); // it notices refused requests
    await page.getByLabel('API key or token').fill(`${parts}.${createHmac('sha256', key).update(parts).digest('base64url')}`);
    await page.getByRole('button', {name: 'Open'}).click();
    for (const text of ['Answer from api-key: yes', 'planning with 2 sources', 'discarded output']) {
        await page.getByText(text).waitFor();
    }
    assert.equal(await page.getByRole('button', {name: /Retry|Rerun/}).count(), 0);
    await go(page, 'runs');
    await page.getByRole('link', {name: 'Why are night trains'}).waitFor();
});

both('functions of agents, and a delayed queue', async (t, device) => {
    const server = await serve(t);
    const worker = await researcher(server);
    const {page, check} = await open(t, pageOf(server, 'agents'), device);
    const functions = page.getByRole('list', {name: 'Functions of rita'}).getByRole('listitem');
    await functions.first().waitFor();
    assert.deepEqual((await functions.allTextContents()).toSorted(), ['read ', 'research Answers a question from several sourcessuch as “why is the sky blue?”']);
    await check();

    await worker.submit();
    await (await worker.lease()).act('release', {delay_ms: 7_000_000, whole_queue: true, error: {code: 'rate_limited', message: '429 from the provider'}});
    await go(page, 'queues/research');
    await page.getByText(/A worker has delayed the whole queue.* in 2 h/).waitFor();
    await page.getByRole('link', {name: 'Why are night trains'}).click();
    await region(page, 'Error').getByText('429 from the provider').waitFor();
});
