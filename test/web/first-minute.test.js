// What a newcomer does: load the demo, recall, ask the manual, route a task, and remove it all.

import assert from 'node:assert/strict';
import {both, call, open, serve} from './browser.js';

const clicksMax = 8;

both('the first minute', async (t, device) => {
    const server = await serve(t);
    const begin = performance.now();
    const {page, check} = await open(t, `${server.url}/dashboard`, device);
    let clicks = 0;
    const click = (locator) => {
        clicks++;
        return locator.click();
    };
    await click(page.getByRole('button', {name: 'Load the demo'}));
    await click(page.getByRole('button', {name: 'Remember this'}));
    await page.getByRole('blockquote').getByText('I am vegan').waitFor();
    await click(page.getByRole('button', {name: 'How should I travel'}));
    await page.getByRole('blockquote').getByText('I prefer trains').waitFor();
    await click(page.getByRole('listitem').filter({hasText: 'Ask the manual'}).locator('.chip').first());
    await page.locator('.passages li').nth(2).waitFor();
    await check();
    await click(page.getByRole('button', {name: 'put this letter into French'}));
    await page.locator('.bars .chosen').getByText('translator').waitFor();
    await click(page.getByRole('button', {name: 'Submit the task'}));
    await page.getByText('The translator got the task').waitFor();
    t.diagnostic(`answered a question and routed a task in ${((performance.now() - begin) / 1000).toFixed(1)} s and ${clicks} clicks`);
    assert.ok(clicks <= clicksMax, `${clicks} clicks`);

    await page.getByRole('link', {name: 'Why this agent?'}).click();
    await page.locator('.bars .chosen').getByText('translator').waitFor();
    await page.getByText('The translator did this: put this letter into French').waitFor();
    await check();
    await page.goBack();
    await page.locator('.tour').getByRole('link', {name: 'manual', exact: true}).click();
    await page.getByRole('row', {name: 'docs/guides/console.md'}).waitFor();
    await page.goBack();
    await page.getByRole('button', {name: 'Remove the demo'}).click();
    await page.getByRole('dialog').getByRole('button', {name: 'Remove'}).click();
    await page.getByRole('button', {name: 'Load the demo'}).waitFor();
    assert.deepEqual(await call(server, 'GET', '/collections'), {collections: []});
    assert.deepEqual(await call(server, 'GET', '/queues'), {queues: []});
    assert.deepEqual(await call(server, 'GET', '/agents'), {agents: []});
});

both('long: the first minute with the keyboard alone', async (t, device) => {
    const server = await serve(t);
    const {page} = await open(t, `${server.url}/dashboard`, device);
    /** Presses Tab until the focus is on a control with this name. */
    const reach = async (name) => {
        for (let i = 0; i < 80; i++) {
            await page.keyboard.press('Tab');
            const focused = await page.evaluate(() => document.activeElement.getAttribute('aria-label') ?? document.activeElement.textContent);
            if (focused.startsWith(name)) {
                return;
            }
        }
        assert.fail(`Tab does not reach ${name}`);
    };
    await page.getByRole('button', {name: 'Load the demo'}).waitFor();
    await reach('Load the demo');
    await page.keyboard.press('Enter');
    await page.locator('.tour .chip').first().waitFor();
    await reach('Your question');
    await page.keyboard.type('How do I make a backup?');
    await page.locator('.passages li').nth(2).waitFor();
    await reach('Your task');
    await page.keyboard.type('put this letter into French');
    await page.locator('.bars .chosen').getByText('translator').waitFor();
    await page.keyboard.press('Enter');
    await page.getByText('The translator got the task').waitFor();
    await reach('Why this agent?');
    await page.keyboard.press('Enter');
    const heading = page.getByRole('heading', {level: 1, name: 'put this letter into French'});
    await heading.waitFor();
    await page.waitForFunction(() => document.activeElement.tagName === 'H1');

    await page.keyboard.press('Control+k');
    await page.getByRole('combobox').waitFor();
    await page.keyboard.type('manual set');
    await page.getByRole('option', {name: 'manual: settings'}).waitFor();
    await page.keyboard.press('Enter');
    await page.getByRole('heading', {level: 1, name: 'manual'}).waitFor();
    await page.keyboard.press('Control+k');
    await page.getByRole('dialog').waitFor();
    await page.keyboard.press('Escape');
    await page.getByRole('dialog').waitFor({state: 'hidden'});
});
