// Durable runs in the console: their steps, waits, questions, versions and reruns.

import assert from 'node:assert/strict';
import {test} from 'node:test';
import {needsModel} from '../clients/server.js';
import {both, call, devices, go, open, pageOf, serve} from './browser.js';
import {line, reading, region, researcher} from './research.js';

const button = (part, name) => part.getByRole('button', {name, exact: true});
const stepsOf = async (server, id) => (await call(server, 'GET', `/tasks/${id}/steps`)).steps;

/** Starts a server with a worker that has begun a run. */
async function begin(t, version) {
    const server = await serve(t);
    const worker = await researcher(server, undefined, version);
    return {server, worker, root: await worker.submit(), task: await worker.lease()};
}

both('long: the running step and the newest steps of a long run', async (t, device) => {
    const {server, root, task} = await begin(t);
    for (const first of [0, 500, 1000]) {
        await task.steps(...Array.from({length: 500}, (_, i) => ({name: `turn ${first + i}`, result: i})));
    }
    await task.steps({name: 'search', running: true, input: {query: 'sleeper cars'}});
    const {page, check} = await open(t, pageOf(server, `tasks/${root}`), device);
    await region(page, 'Now').getByText('The step search is running').waitFor();
    await line(page, 'turn 0').waitFor();
    await line(page, 'turn 1499').waitFor();
    assert.ok(await page.locator('.run .line').count() < 60);
    await button(page, 'Details of search').click();
    await page.getByLabel('Input of search').getByText('sleeper cars').waitFor();
    await check();

    // The page reads only new steps, and keeps the one that somebody has unfolded.
    const request = page.waitForRequest(/with_result=false/);
    await task.steps({name: 'search', result: 'three hits'}, ...Array.from({length: 100}, (_, i) => ({name: `later ${i}`})));
    assert.match((await request).url(), /known=1-150[01]/);
    await line(page, 'later 99').waitFor();
    await page.getByLabel('Result of search').getByText('three hits').waitFor();

    await task.steps({name: 'pay', error: {code: 'busy', message: 'try later'}, backoff_ms: 7_200_000});
    await task.act('release', {wait_for: ['pay']});
    await region(page, 'Now').getByText(/The step pay waits for its try 2, which begins in \d/).waitFor();
    await line(page, 'pay').getByText('1 failed try').waitFor();
    await line(page, 'pay').getByText('busy: try later').waitFor();
});

test('a long wait leaves room for the work', needsModel, async (t) => {
    const {server, root, task} = await begin(t);
    await task.steps({name: 'plan'}, {name: 'rest', sleep_ms: 7 * 86_400_000});
    await task.act('release', {wait_for: ['rest']});
    const {page} = await open(t, pageOf(server, 'agents')); // it reads no clock, which is 0 while it is being set
    await page.clock.setFixedTime(Date.now() + 86_400_000);
    await go(page, `tasks/${root}`);
    await region(page, 'Now').getByText('wakes up in 6 days').waitFor();
    const width = async (name, part) => (await line(page, name).locator(part).boundingBox()).width;
    const [axis, work, wait] = [await width('rest', '.track'), await width('with rita', '.track i'), await width('rest', '.track i')];
    assert.ok(work > 0.6 * axis && wait > 0.05 * axis, JSON.stringify({axis, work, wait}));
});

both('several questions, a message and a race', async (t, device) => {
    const {server, worker, root, task} = await begin(t);
    await task.steps(
        {name: 'ship', question: {question: 'Ship it?', diff: `-old\n+${'new'.repeat(70_000)}`}, choices: ['yes', '1'], timeout_ms: 10_800_000},
        {name: 'title', question: 'Which title?'},
    );
    await task.act('release', {wait_for: ['ship', 'title']});
    const {page, check} = await open(t, pageOf(server, `tasks/${root}`), device);
    const question = (name) => page.getByRole('group', {name: `The question ${name}`});
    await question('ship').getByText('+newnew').waitFor();
    await question('ship').getByText('It times out in 3 h').waitFor();
    await question('title').getByLabel('Your answer').fill('Night trains');
    await page.getByLabel('Answer as').fill('Ada');
    await check();
    await button(question('ship'), '1').click();
    await line(page, 'ship').getByText('Answer from a caller, signed “Ada”: 1').waitFor();

    // The half-typed answer outlasts the next attempt.
    await (await worker.lease()).act('release', {wait_for: ['title']});
    await page.locator('.lead').getByText('has a question').waitFor();
    await button(question('title'), 'Answer').click();
    let next = await worker.lease();
    assert.deepEqual((await stepsOf(server, root)).map(({result}) => result), ['1', 'Night trains']);

    await next.steps({name: 'news', topic: 'news'}, {name: 'late', sleep_ms: 3_600_000}, {name: 'first', race: ['news', 'late']});
    await next.act('release', {wait_for: ['first']});
    await region(page, 'Now').getByText('waits for the first of 2 steps').waitFor();
    await button(region(page, 'Now'), 'Send a message').click();
    await page.getByRole('dialog').getByRole('textbox').fill('a strike');
    await button(page.getByRole('dialog'), 'Send').click();
    await line(page, 'news').getByText('Message: a strike').waitFor();
    await line(page, 'first').getByText('Winner: news').waitFor();
    await line(page, 'late').getByText('lost the race').waitFor();

    // Waiting is no failure, so nothing counts attempts.
    next = await worker.lease();
    await next.output({chunk: 'Done.'}, {log: 'finishing', level: 'info'});
    await next.act('complete', {});
    await page.locator('.lead').getByText('completed').waitFor();
    await region(page, 'Output').getByText('Done.').waitFor();
    await region(page, 'Log').getByText('finishing').waitFor();
    assert.doesNotMatch(await page.getByRole('main').innerText(), /attempt/i);
    await go(page, 'runs');
    await page.getByText('5 steps').waitFor();
    assert.doesNotMatch(await page.getByRole('main').innerText(), /attempt/i);
});

both('versions, a parked run, and a rerun', async (t, device) => {
    const {server, root, task} = await begin(t, 'v1');
    await task.steps({name: 'plan', result: 'old plan'}, {name: 'draft', result: 'old draft'}, {name: 'polish'});
    await task.act('release', {});
    await call(server, 'DELETE', '/agents/rita-v1');
    const worker = await researcher(server, undefined, 'v2');
    const park = {park: true, error: {code: 'step_mismatch', message: 'the draft lacks a title', step: 'draft'}};
    await (await worker.lease()).act('release', park);
    await worker.submit('Who runs them?');
    const other = await worker.lease();
    await other.steps(reading('news'));
    await (await worker.lease()).act('complete', {});

    const {page, check} = await open(t, pageOf(server, 'runs'), device, {allow: /status of 409/});
    const runs = page.locator('.tasks tbody tr');
    await runs.getByText('the draft lacks a title').waitFor();
    assert.equal(await runs.count(), 2); // without the child
    const old = page.getByRole('table', {name: 'Versions'}).getByRole('row', {name: /^v1/});
    await old.getByText('none').waitFor();
    await check();
    await old.getByRole('link').last().click();
    await page.getByRole('heading', {name: 'research'}).waitFor();
    await runs.getByText('parked', {exact: true}).waitFor();
    assert.equal(await runs.count(), 1);
    await runs.getByRole('link').click();
    await region(page, 'Error').getByText('The task is parked').waitFor();
    await button(page, 'Unpark').click();
    const running = await worker.lease();

    // The server refuses to rerun a running task. The window stays open for another try.
    const dialog = page.getByRole('dialog');
    await button(page, 'Details of draft').click();
    await page.getByLabel('Result of draft').getByText('old draft').waitFor();
    await button(page, 'Rerun from here').click();
    await dialog.getByText('forgets “draft” and 1 later step').waitFor();
    await button(dialog, 'Forget and rerun').click();
    await dialog.getByRole('alert').getByText('is running').waitFor();
    await check();
    await running.act('release', park);
    await button(dialog, 'Forget and rerun').click();
    await line(page, 'polish').waitFor({state: 'detached'});
    assert.deepEqual((await stepsOf(server, root)).map(({name}) => name), ['plan']);

    // Somebody else reruns the ended task, and its new steps have the old names.
    let again = await worker.lease();
    await again.steps({name: 'draft', result: 'second draft'});
    await again.act('complete', {});
    await button(page, 'Details of draft').click();
    await page.getByLabel('Result of draft').getByText('second draft').waitFor();
    await call(server, 'POST', `/tasks/${root}/rerun`, {step: 'draft'});
    again = await worker.lease();
    await again.steps({name: 'draft', result: 'third draft'});
    await page.evaluate(() => document.dispatchEvent(new Event('visibilitychange'))); // an ended run is read only rarely
    await page.getByLabel('Result of draft').getByText('third draft').waitFor();
});

test('long: the list finds runs behind many children', needsModel, async (t) => {
    const {server, task} = await begin(t);
    for (let first = 0; first < 9500; first += 500) {
        await task.steps(...Array.from({length: 500}, (_, i) => reading(first + i)));
    }
    const {page} = await open(t, pageOf(server, 'runs'), devices.desk);
    await button(page, 'Older').click();
    await page.getByText('9,500 steps').waitFor();
});
