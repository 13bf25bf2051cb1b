// Tasks that fail, wait and ask, and what a page says about them.

import assert from 'node:assert/strict';
import {both, call, fill, go, open, pageOf, serve} from './browser.js';

both('tasks', async (t, device) => {
    const server = await serve(t);
    const {submit, lease, end} = await fill(server);
    const {page, check} = await open(t, pageOf(server, 'queues/desk'), device);
    await page.getByText('There are no tasks').waitFor();

    const ids = [await submit('the compiler reports an error'), await submit('the program crashes at the start')];
    const row = (text) => page.getByRole('row', {name: new RegExp(text)});
    await row('the compiler').getByText('queued').waitFor(); // the page follows the events
    for (const _ of ids) {
        await end(await lease('ann'), 'fail', {error: {code: 'no_access', message: 'the branch is private'}, retryable: false});
    }
    await row('the compiler').getByText('failed', {exact: true}).waitFor();
    await row('the program').getByText('the branch is private').waitFor();
    await check();

    await row('the compiler').getByRole('checkbox').check();
    await page.getByRole('group', {name: 'The chosen tasks'}).getByRole('button', {name: 'Redrive 1'}).click();
    await row('the compiler').getByText('queued').waitFor();
    assert.equal((await call(server, 'GET', `/tasks/${ids[1]}`)).status, 'failed');

    await end(await lease('ann'), 'complete', {result: {fixed: true}, memories: {collection: 'notes', memories: [{text: 'the compiler needs a tag'}]}});
    await row('the compiler').getByRole('link', {name: 'the compiler reports an error'}).click();
    await page.getByText('the compiler needs a tag').waitFor();

    // The bars say the same as the API.
    await page.getByText('Why this agent?').click();
    const {decisions} = await call(server, 'GET', `/tasks/${ids[0]}/route`);
    for (const {agent_id: agent, similarity} of decisions.at(-1).candidates) {
        assert.ok((await page.locator('.bars').first().getByRole('row', {name: agent}).textContent()).includes(similarity.toFixed(2)), agent);
    }
    await check();

    const asking = await submit('a program that does not compile, in which language?');
    const leased = await lease('ann');
    await end(leased, 'input', {request: {question: 'Is it Go?'}});
    await go(page, `tasks/${asking}`);
    await page.locator('blockquote', {hasText: 'Is it Go?'}).waitFor();
    await page.getByLabel('Your answer').fill('typed for the first question');
    await call(server, 'POST', `/tasks/${asking}/input`, {response: 'no'}); // somebody else is faster
    await end(await lease('ann'), 'input', {request: {question: 'Is it Rust?'}});
    await page.locator('blockquote', {hasText: 'Is it Rust?'}).waitFor();
    assert.equal(await page.getByLabel('Your answer').inputValue(), '');
    await page.getByLabel('Your answer').fill('yes');
    const sent = page.waitForRequest(/\/input/);
    await page.getByRole('button', {name: 'Answer'}).click();
    assert.deepEqual((await sent).postDataJSON(), {response: 'yes', name: 'question of attempt 2', attempt: 2});
    await page.getByText('Why does it wait?').waitFor();
    assert.equal((await call(server, 'GET', `/tasks/${asking}`)).input_response, 'yes');
});

both('acting on queues and agents', async (t, device) => {
    const server = await serve(t);
    await fill(server);
    const {page, check} = await open(t, pageOf(server, 'tasks'), device);
    await page.getByRole('button', {name: 'Submit a task'}).click();
    const form = page.getByRole('dialog');
    await form.getByLabel('Queue').fill('desk');
    await form.getByLabel('What is it about?').fill('translate a letter');
    await form.getByLabel('Payload').fill('{"user": "ada"}');
    await check();
    await form.getByRole('button', {name: 'Submit'}).click();
    await page.getByRole('link', {name: 'translate a letter'}).waitFor();
    await page.getByRole('searchbox').fill('payload.user = bob');
    await page.getByText('No task is like this.').waitFor();
    await page.getByRole('searchbox').fill('payload.user = ada');
    await page.getByRole('link', {name: 'translate a letter'}).waitFor();

    await go(page, 'queues/desk');
    await page.getByRole('button', {name: 'Pause'}).click();
    await page.getByText('The queue is paused.').waitFor();
    assert.equal((await call(server, 'GET', '/queues/desk')).config.paused, true);
    await page.getByRole('button', {name: 'Continue'}).click();
    await page.getByText('The queue is paused.').waitFor({state: 'hidden'});

    await go(page, 'agents');
    await page.getByRole('row', {name: /^bob/}).getByRole('button', {name: 'Drain'}).click();
    await page.getByRole('row', {name: /^bob/}).getByText('draining').waitFor();
    await page.getByPlaceholder('What is the task about?').fill('the build is broken');
    await page.locator('.bars .chosen').getByText('ann').waitFor();
    await check();
});

both('long: a long request, a failing agent and a limit of learning', async (t, device) => {
    const server = await serve(t);
    const functions = [{name: 'refund', description: 'Pays money back'}, {name: 'track', description: 'Finds parcels'}];
    for (const id of ['broken', 'healthy']) {
        await call(server, 'PUT', `/agents/${id}`, {queues: ['help'], functions, lease_ttl_seconds: 3600});
    }
    const attempt = async (agent, outcome, body) => {
        await call(server, 'POST', '/queues/help/tasks', {type: 'refund', agent_id: agent, max_attempts: 1});
        const {tasks: [task]} = await call(server, 'POST', '/queues/help/tasks/lease', {agent_id: agent});
        await call(server, 'POST', `/tasks/${task.task_id}/${outcome}`, {lease_id: task.lease_id, ...body});
    };
    for (let i = 0; i < 5; i++) await attempt('broken', 'fail', {error: {code: 'disk_full'}});
    await attempt('healthy', 'complete', {});

    const {page, check} = await open(t, pageOf(server, 'agents'), device);
    await page.getByRole('row', {name: /^broken/}).getByText('5 failures in a row of refund in help').waitFor();
    await page.getByPlaceholder('What is the task about?').fill(`${'It has rained all week here. '.repeat(30)}Where is my parcel?`);
    await page.locator('.bars caption').getByText('Where is my parcel?', {exact: true}).waitFor();
    await page.locator('.bars .chosen').getByText('track').waitFor();
    assert.equal(await page.locator('.bars .chosen').count(), 1);
    await check();

    const {trades: [{trade_id}]} = await call(server, 'GET', '/queues/help/trades');
    const example = (_, i) => ({task_id: crypto.randomUUID(), text: `request ${i}`, source: 'reassigned', trade_id, learned_at: new Date()});
    await call(server, 'POST', '/queues/help/examples/restore', {examples: Array.from({length: 50}, example)});
    await go(page, 'queues/help');
    await page.getByText('a trade has reached 50 examples').waitFor();
});

both('the bottleneck, and correcting a route', async (t, device) => {
    const server = await serve(t);
    for (const [id, text] of [['bea', 'Answers questions about invoices and payments'], ['dev', 'Fixes bugs and crashes in software']]) {
        await call(server, 'PUT', `/agents/${id}`, {queues: ['help'], texts: [text], lease_ttl_seconds: 3600});
    }
    const text = 'The invoice shows a wrong payment';
    const {task_id: id} = await call(server, 'POST', '/queues/help/tasks', {text});
    const {page, check} = await open(t, pageOf(server, 'queues/help'), device);
    await page.getByText(/The bottleneck is Answers questions about invoices and payments: 1 task/).waitFor();
    await page.getByText('2 trades').click();
    await page.getByRole('row', {name: /Fixes bugs/}).getByText('0 of 1').waitFor();
    await check();

    await go(page, `tasks/${id}`);
    await page.getByRole('button', {name: 'Reassign'}).click();
    await page.getByRole('dialog').getByLabel('Agent').selectOption('dev');
    await page.getByRole('dialog').getByRole('button', {name: 'Reassign'}).click();
    await page.getByText('The task waits for dev.').waitFor();
    assert.equal((await call(server, 'POST', '/route', {queue: 'help', text})).agent_id, 'dev');

    await go(page, 'queues/help');
    await page.locator('summary', {hasText: 'Learned examples'}).click();
    const example = page.getByRole('row', {name: /reassigned/});
    await example.getByText('Fixes bugs').waitFor();
    await check();
    await example.getByRole('button', {name: 'Forget'}).click();
    await page.getByText('The queue learns when').waitFor();
    assert.equal((await call(server, 'POST', '/route', {queue: 'help', text})).agent_id, 'bea');
});

both('titles and texts are no JSON', async (t, device) => {
    const server = await serve(t);
    const chat = [{role: 'user', content: 'I am vegan.'}];
    await call(server, 'PUT', '/agents/cook', {queues: ['dinners'], functions: [{name: 'plan_dinner'}]});
    await call(server, 'POST', '/queues/dinners/tasks', {payload: chat});
    const {tasks: [leased]} = await call(server, 'POST', '/queues/dinners/tasks/lease', {agent_id: 'cook'});
    await call(server, 'POST', `/tasks/${leased.task_id}/complete`, {lease_id: leased.lease_id, result: 'Soup\n"Green" salad'});
    await call(server, 'POST', '/queues/mail/tasks', {tasks: [{type: 'send', payload: {to: 'ada'}}, {payload: [7]}]});

    const {page} = await open(t, pageOf(server, 'tasks'), device);
    await page.getByRole('row', {name: '{"to":"ada"}'}).getByRole('link', {name: 'send', exact: true}).waitFor();
    await page.getByRole('link', {name: /^Task [0-9a-f]{6}$/}).waitFor();
    await page.getByRole('link', {name: 'plan_dinner', exact: true}).click();
    await page.getByRole('heading', {level: 1, name: 'plan_dinner', exact: true}).waitFor();
    assert.doesNotMatch(await page.locator('p.lead').innerText(), /plan_dinner/);
    assert.equal(await page.getByLabel('Result', {exact: true}).innerText(), 'Soup\n"Green" salad');
});
