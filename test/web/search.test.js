// Searching a collection, changing its points and saving them.

import assert from 'node:assert/strict';
import {readFile} from 'node:fs/promises';
import {both, call, fill, open, pageOf, serve} from './browser.js';

const largest = '18446744073709551615'; // 2⁶⁴−1, which a JavaScript number cannot hold

both('searching', async (t, device) => {
    const server = await serve(t);
    await fill(server);
    const {page, check} = await open(t, pageOf(server, 'collections/notes'), device);
    const hits = page.locator('.hits > li');
    const field = page.getByRole('searchbox', {name: 'Search by text'});
    await hits.nth(3).waitFor();
    await page.evaluate(() => {
        let pressed = 0;
        window.waits = [];
        addEventListener('keydown', () => (pressed = performance.now()), true);
        new MutationObserver(() => {
            pressed && waits.push(performance.now() - pressed);
            pressed = 0;
        }).observe(document.querySelector('.found'), {subtree: true, childList: true, characterData: true});
    });
    for (const letter of 'why does it not compile') {
        const answered = page.waitForResponse((response) => response.url().endsWith('/points/query') || response.url().endsWith('/points/scroll'));
        await field.press(letter === ' ' ? 'Space' : letter);
        await answered;
    }
    const waits = (await page.evaluate(() => window.waits)).sort((a, b) => a - b);
    t.diagnostic(`results after a key: ${waits[waits.length >> 1].toFixed(0)} ms at the median, ${waits.at(-1).toFixed(0)} ms at most`);
    await hits.first().getByText('the build broke').waitFor();
    await page.getByText('How was this found?').click();
    await page.getByText('The answer is exact.').waitFor();
    await check();

    await field.fill('');
    await hits.first().getByRole('button', {name: 'Berlin'}).click();
    await hits.nth(2).waitFor({state: 'detached'});
    assert.equal(await hits.count(), 2);
    await page.getByRole('list', {name: 'Conditions'}).getByRole('button').click();
    await hits.nth(3).waitFor();
    await hits.first().getByRole('button', {name: 'Like this one'}).click();
    await hits.first().getByText('a green pear').or(hits.first().getByText('lunch at noon')).or(hits.first().getByText('the train')).first().waitFor();
});

both('points keep ids and numbers exactly', async (t, device) => {
    const server = await serve(t);
    await call(server, 'PUT', '/collections/big', {vectors: {size: 2, distance: 'Dot'}});
    await call(server, 'PUT', '/collections/big/points?wait=true', `{"points": [
        {"id": ${largest}, "vector": [0.1, 0.25], "payload": {"name": "last", "n": 9007199254740993, "x": 1.0}},
        {"id": 1, "vector": [1, 0], "payload": {"name": "first <img src=x onerror=alert(1)>"}}]}`);
    const {page, check} = await open(t, pageOf(server, 'collections/big'), device);
    await page.getByText('first <img src=x onerror=alert(1)>').waitFor(); // HTML stays text
    const last = page.locator('.hits > li', {hasText: 'last'});
    await last.getByRole('button', {name: 'Edit'}).click();
    const payload = page.getByRole('dialog').getByLabel('Payload');
    assert.equal(await payload.inputValue(), '{"name":"last","n":9007199254740993,"x":1.0}');
    await payload.fill('{"name": "changed", "n": 9007199254740993, "x": 1.0}');
    await check();
    await page.getByRole('dialog').getByRole('button', {name: 'Save'}).click();
    await page.locator('.hits > li', {hasText: 'changed'}).waitFor();

    const [download] = await Promise.all([page.waitForEvent('download'), page.getByRole('button', {name: 'Export'}).click()]);
    const saved = await readFile(await download.path(), 'utf8');
    const scrolled = await (await fetch(`${server.url}/collections/big/points/scroll`, {method: 'POST', body: '{"with_vector": true}'})).text();
    assert.equal(saved.trim().split('\n').join(','), scrolled.match(/"points":\[(.*)\],"next/)[1].replaceAll('": ', '":').replaceAll(', "', ',"'));
    assert.match(saved, new RegExp(`"id":${largest}.*"n":9007199254740993,"x":1.0`));
});

both('long: the settings show the recall of each named vector', async (t, device) => {
    const server = await serve(t);
    const vector = {size: 2, distance: 'Dot'};
    await call(server, 'PUT', '/collections/pairs', {vectors: {title: vector, body: {...vector, hnsw_config: {recall_target: 0.8}}}});

    const {page} = await open(t, pageOf(server, 'collections/pairs/settings'), device);
    await page.getByText(/^title: The recall was not measured yet/).waitFor();
    await page.getByText(/^body: The recall was not measured yet.* The target is 80/).waitFor();
});
