import assert from 'node:assert/strict';
import {both, call, fill, open, pageOf, serve} from './browser.js';

both('long: schedules', async (t, device) => {
    const server = await serve(t);
    await fill(server);
    const {page, check} = await open(t, pageOf(server, 'schedules'), device, {allow: /status of (409|404)/});
    const stored = async (name) => (await call(server, 'GET', `/schedules/${name}`)).schedule;
    const before = await stored('report');
    const row = page.getByRole('row', {name: /report/});
    await row.getByRole('button', {name: 'Pause'}).click();
    await row.getByText('paused').waitFor();
    assert.deepEqual(await stored('report'), {...before, paused: true});
    await check();

    const form = page.getByRole('dialog');
    await page.getByRole('button', {name: 'New schedule'}).click();
    await form.getByLabel('Name').fill('report');
    await form.getByLabel('Queue').fill('pings');
    await form.getByLabel('Repeat').selectOption('second');
    await form.getByLabel('Type').fill('ping');
    await form.getByLabel('If the last task is unfinished').selectOption('skip');
    await check();
    await Promise.all([page.waitForResponse((response) => response.status() === 409), form.getByRole('button', {name: 'Save'}).click()]);
    await form.getByRole('alert').waitFor(); // a new schedule replaces no other
    assert.equal((await stored('report')).queue, 'reports');
    await form.getByLabel('Name').fill('ping');
    await form.getByRole('button', {name: 'Save'}).click();
    await page.getByText('Submits a task to pings: every second').waitFor();
    await page.getByText('skipped,').waitFor();

    await page.getByRole('button', {name: 'Edit'}).click(); // runs go on meanwhile, and are no conflict
    const {version} = await call(server, 'GET', '/schedules/ping');
    await page.waitForResponse(async (response) => response.url().endsWith('/schedules/ping') && (await response.json()).result.version > version);
    await form.getByLabel('Repeat').selectOption('cron');
    await form.getByRole('textbox', {name: 'Expression'}).fill('0 3 1 1 *');
    await form.getByLabel('Payload').fill('{"id": 18446744073709551615}');
    let delayed = false; // the first write meets a run that came after the page had read the version
    await page.route('**/schedules/ping', async (route) => {
        const expected = route.request().headers()['if-match'];
        while (expected && !delayed) {
            delayed = expected !== `"${(await call(server, 'GET', '/schedules/ping')).version}"`;
        }
        await route.continue();
    });
    await form.getByRole('button', {name: 'Save'}).click();
    await page.getByLabel('The task').getByText('18446744073709551615').waitFor();
    assert.equal((await stored('ping')).cron, '0 3 1 1 *');
    await check();

    await page.getByRole('button', {name: 'Edit'}).click();
    await call(server, 'PUT', '/schedules/ping', {queue: 'pings', cron: '0 4 1 1 *', task: {type: 'ping'}}); // a colleague is faster
    await Promise.all([page.waitForResponse((response) => response.status() === 409), form.getByRole('button', {name: 'Save'}).click()]);
    await form.getByRole('alert').waitFor();
    assert.equal((await stored('ping')).cron, '0 4 1 1 *');
    await page.keyboard.press('Escape');

    await page.getByRole('button', {name: 'Run now'}).click();
    await page.getByText('The task is in the queue pings.').waitFor();
    assert.equal((await call(server, 'POST', '/tasks/count', {queue: 'pings', type: 'ping'})).count, 2);

    await page.getByRole('button', {name: 'Delete'}).click();
    await form.getByRole('button', {name: 'Delete'}).click();
    await page.getByRole('heading', {name: 'Schedules'}).waitFor();
    assert.deepEqual((await call(server, 'GET', '/schedules')).schedules.map(({name}) => name), ['report']);
});
