// axe-core checks each page and window. It needs a page without a security policy, so the other tests
// do not use it.

import assert from 'node:assert/strict';
import axe from 'axe-core';
import {both, call, fill, go, open, pageOf, serve} from './browser.js';
import {serveConversations} from './conversations.js';
import {failedResearch, researcher} from './research.js';

/** Returns a function that checks the page as it is now, and the violations that it has found. */
async function checker(page) {
    await page.evaluate(axe.source);
    const found = [];
    const check = async (place) => {
        await page.evaluate(() => Promise.all(document.getAnimations().map((animation) => animation.finished.catch(() => undefined))));
        const {violations} = await page.evaluate(() => axe.run());
        found.push(...violations.map(({id, nodes}) => `${place}: ${id}: ${nodes.slice(0, 3).map(({html, failureSummary}) => `${html.slice(0, 200)} ${failureSummary}`).join('\n')}`));
    };
    return {found, check};
}

both('long: no violation of accessibility', async (t, device) => {
    const server = await serve(t);
    const {submit, lease, end} = await fill(server);
    const failed = await submit('the compiler reports an error');
    await end(await lease('ann'), 'fail', {error: {code: 'no_access', message: 'the branch is private'}, retryable: false});
    const waiting = await submit('translate this');
    const {root} = await failedResearch(server);
    const worker = await researcher(server, undefined, 'v1');
    const asking = await worker.submit();
    await (await worker.lease()).steps({name: 'ship', question: 'Ship it?', choices: ['yes', 'no']}, {name: 'news', topic: 'news'}, {name: 'search', running: true});
    await researcher(server, undefined, 'v2');
    const {page} = await open(t, pageOf(server), device, {bypassCSP: true});
    const {found, check} = await checker(page);
    const pages = {
        '': 'Searches per second', 'start': 'Load the demo', 'collections/notes?text=food': 'How was this found?', 'collections/notes/memories?text=trains': 'importance',
        'memories': 'Remember from a program', 'documents': 'Import a folder', 'collections': 'Points',
        'collections/notes/documents': 'There are no documents here',
        'collections/notes/visualize?color=city': 'Near points', 'collections/notes/settings': 'Searches', 'tasks': 'translate this', 'queues/desk': 'translate this',
        [`tasks/${failed}?routing`]: 'gets the task', [`tasks/${waiting}`]: 'Why does it wait?', 'agents': 'Who would get a task?', 'metrics': 'The slowest searches',
        [`tasks/${root}`]: 'Answer: yes', 'schedules': 'Europe/Berlin', 'schedules/report': 'Next run', 'flags': 'rolling out', 'flags/ranking': '1: saved',
        [`tasks/${asking}`]: 'Send a message', 'runs': '2 versions',
        'console': 'The answer appears here', 'cluster': 'This server works alone', 'tenants': 'Quota of all', 'nowhere': 'There is no such page',
    };
    for (const [path, text] of Object.entries(pages)) {
        await go(page, path);
        await page.getByText(text).first().waitFor();
        await check(path);
    }
    for (const [path, name] of [['', 'New collection'], ['collections/notes', 'Add a point'], ['collections/notes', 'Edit'], ['collections/notes/memories', 'Remember something'],
        ['collections/notes/settings', 'Change'], ['tasks', 'Submit a task'], ['queues/desk', 'Settings'], ['collections/notes', 'As code'],
        ['collections/notes/documents', 'Upload documents'], ['schedules', 'New schedule'], ['flags/ranking', 'Give to all'], ['flags', 'New flag'], ['tenants', 'Quota of all'],
        [`tasks/${root}`, 'Rerun from a step']]) {
        await go(page, path);
        await page.getByRole('button', {name}).first().click();
        await page.getByRole('dialog').waitFor();
        await check(`${path}, ${name}`);
        await page.keyboard.press('Escape');
    }
    assert.equal(found.join('\n\n'), '');
    await call(server, 'DELETE', '/collections/notes');
});

both('long: no violation of accessibility in conversations', async (t, device) => {
    const {server, talk, release} = await serveConversations(t);
    await talk('ada', 'odd', undefined, ['Gibberish.']);
    await talk('ada', 'games', undefined, ['Slowly: I play chess.'], {wait: false});
    const {page} = await open(t, pageOf(server, 'collections/chats/memories?user_id=ada'), device, {bypassCSP: true});
    const {found, check} = await checker(page);
    await page.getByText('1 task failed').waitFor();
    await page.getByText('From 1 message').first().click();
    await page.getByRole('list', {name: 'Sources'}).waitFor();
    await check('the timeline');
    await page.getByRole('button', {name: 'context'}).click();
    await page.getByLabel('The context').waitFor();
    await check('the context');
    await page.getByRole('button', {name: 'Forget this user'}).click();
    await page.getByRole('dialog').waitFor();
    await check('forgetting a user');
    release();
    assert.equal(found.join('\n\n'), '');
});
