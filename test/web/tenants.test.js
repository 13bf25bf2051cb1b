import assert from 'node:assert/strict';
import {both, call, open, pageOf, serve} from './browser.js';

/** Starts a server on which the operator's user and the user of a tenant each have a memory. */
async function serveTenant(t) {
    const server = await serve(t);
    await call(server, 'PUT', '/collections/memories:acme/memories', {text: 'Ada is vegan.', scope: {user_id: 'ada'}});
    await call(server, 'PUT', '/collections/memories/memories', {text: 'Bob likes tea.', scope: {user_id: 'bob'}});
    return server;
}

both('the quota of a tenant', async (t, device) => {
    const server = await serveTenant(t);
    const {page, check} = await open(t, pageOf(server, 'tenants'), device);
    const [row, form] = [page.getByRole('row', {name: /acme/}), page.getByRole('dialog')];

    await page.getByRole('button', {name: 'Quota of all'}).click();
    await form.getByLabel('Points').fill('70');
    await form.getByRole('button', {name: 'Save'}).click();
    await row.getByText('of 70').waitFor();

    await row.getByRole('button', {name: 'Quota'}).click();
    await form.getByLabel('Waiting tasks').fill('few');
    await form.getByRole('button', {name: 'Save'}).click();
    await form.getByText('Give whole numbers').waitFor();
    await form.getByLabel('Waiting tasks').fill('5');
    await form.getByRole('button', {name: 'Save'}).click();
    await row.getByText('of 5').waitFor();

    assert.deepEqual((await call(server, 'GET', '/tenants/acme')).quota, {points: 70, waiting_tasks: 5});
    await check();
});

both('the memories of a tenant', async (t, device) => {
    const server = await serveTenant(t);
    const {page, check} = await open(t, pageOf(server, 'collections/memories/memories'), device);
    const users = page.locator('.facets .value span');

    await page.getByText('Bob likes tea.').waitFor();
    await users.first().waitFor({state: 'attached'});
    assert.deepEqual(await users.allTextContents(), ['bob']);
    await check();

    await page.getByLabel('Show those of').fill('acme');
    await page.getByRole('button', {name: 'Open', exact: true}).click();
    await page.getByText('Ada is vegan.').waitFor();
    assert.equal(await page.getByText('Bob likes tea.').count(), 0);
    await check();
});
