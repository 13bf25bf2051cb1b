import assert from 'node:assert/strict';
import {both, call, fill, open, pageOf, ranking, serve} from './browser.js';

both('long: flags', async (t, device) => {
    const server = await serve(t);
    await fill(server);
    const {page, check} = await open(t, pageOf(server, 'flags'), device, {allow: /status of (409|404)/});
    const stored = () => call(server, 'GET', '/flags/ranking');
    const form = page.getByRole('dialog');
    await page.getByText('10 % get new_way, 90 % get old_way, after 1 rule').waitFor();
    await page.getByRole('button', {name: 'Disable'}).click();
    await page.getByRole('button', {name: 'Enable'}).click();
    await page.getByText('rolling out').waitFor();
    assert.match(await (await fetch(`${server.url}/flags/ranking`)).text(), /"old_way":1\.0/);
    await check();

    await page.getByRole('link', {name: 'ranking'}).click();
    await page.getByLabel('Subject', {exact: true}).fill('ada');
    await page.getByLabel('Attributes').fill('{"plan_name": "pro"}');
    await page.getByText('It gets new_way, 2.5, because a rule matches.').waitFor();
    await call(server, 'POST', '/flags/ranking/outcomes', {outcomes: Array(3).fill({variant: 'new_way', metric: 'errors', value: 1})});
    await page.getByText('A guard has given old_way to everybody.').waitFor();
    await page.getByText('It gets old_way, 1.0.').waitFor();
    await check();
    await page.getByRole('button', {name: 'Roll out again'}).click();
    await page.getByText('rolling out').waitFor();
    assert.equal((await stored()).returned_to, undefined);

    await page.getByRole('row', {name: /^new_way/}).getByRole('button', {name: 'Give to all'}).click();
    await check();
    await form.getByRole('button', {name: 'Give to all'}).click();
    await page.getByText('100 % get new_way').waitFor();
    await page.getByRole('row', {name: /^1: saved/}).getByRole('button', {name: 'Restore'}).click();
    await form.getByRole('button', {name: 'Restore'}).click();
    await page.getByText('rolling out').waitFor();
    assert.deepEqual((await stored()).flag, {...JSON.parse(ranking), round: 1});

    await page.getByRole('button', {name: 'Edit'}).click();
    await form.getByLabel('Description').fill('mine');
    await call(server, 'PUT', '/flags/ranking', {...JSON.parse(ranking), description: 'a colleague was faster'});
    await page.getByText('a colleague was faster').waitFor();
    await Promise.all([page.waitForResponse((response) => response.status() === 409), form.getByRole('button', {name: 'Save'}).click()]);
    await form.getByRole('alert').waitFor();
    assert.equal((await stored()).flag.description, 'a colleague was faster');
    await page.keyboard.press('Escape');

    await page.getByRole('button', {name: 'Delete'}).click();
    await form.getByRole('button', {name: 'Delete'}).click();
    await page.getByText('There are no flags.').waitFor();
    await page.getByRole('button', {name: 'New flag'}).click();
    await form.getByLabel('Name').fill('mail/new sender');
    await form.getByRole('button', {name: 'Save'}).click();
    await page.getByRole('heading', {level: 1, name: 'mail/new sender'}).waitFor();
    await page.getByText('10 % get on, 90 % get off').waitFor();
});
