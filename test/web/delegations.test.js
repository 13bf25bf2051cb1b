// An agent's run in the console: its delegated jobs, the steps of its tools, and its approvals.

import assert from 'node:assert/strict';
import {both, call, open, pageOf, serve} from './browser.js';
import {line, region} from './research.js';

const functions = [
    {name: 'coordinate', description: 'Answers all questions of customers'},
    {name: 'refund', description: 'Pays money back for an order'},
    {name: 'track', description: 'Finds a parcel that is late'},
];

both('who gave what to whom, and why', async (t, device) => {
    const server = await serve(t);
    const post = (path, body) => call(server, 'POST', path, body);
    const lease = async () => (await post('/tasks/lease', {agent_id: 'desk', wait_ms: 30_000})).tasks[0];

    await call(server, 'PUT', '/agents/desk', {queues: ['shop'], capacity: 9, functions});
    const {task_id: root} = await post('/queues/shop/tasks', {type: 'coordinate'});
    const {lease_id} = await lease();
    const job = (name, text) => [{name, running: true}, {name: `${name} > job`, within: name, task: {text}, delegate: true}];
    const pay = {id: '1', tool: 'pay', arguments: {euros: 900}};
    await post(`/tasks/${root}/heartbeat`, {
        lease_id,
        output_offset: 0,
        output: [
            {step: 'model', source: 'clerk', chunk: 'Let me see.'},
            {step: 'model', source: 'critic', chunk: 'Be careful.'},
            {step: 'model', source: 'clerk', type: 'tool_call', chunk: pay},
        ],
        steps: [
            ...job('tool 1', 'Pay the money for order 7 back'),
            ...job('tool 2', 'Compose a sonnet about autumn leaves'),
            {name: 'pay', question: pay, choices: ['approve', 'deny'], details: {approve: {arguments: 'object'}, deny: {message: 'string'}}},
        ],
    });
    await lease();
    await post(`/tasks/${root}/release`, {lease_id, wait_for: ['pay']});

    const {page, check} = await open(t, pageOf(server, `tasks/${root}`), device);
    const jobs = region(page, 'Delegated jobs').getByRole('listitem');
    await jobs.filter({hasText: 'order 7'}).getByText(/It fits best, with a similarity of 0\.\d\d\. Next came track/).waitFor();
    assert.match(await jobs.filter({hasText: 'order 7'}).innerText(), /^coordinate gave this to refund/);
    await jobs.filter({hasText: 'sonnet'}).getByText('There are functions for: refund, track').waitFor();
    await line(page, 'tool 1').waitFor();
    const names = await page.locator('.run .line .name > :is(span, a):not(.badge, .quiet)').allInnerTexts();
    assert.deepEqual(names, ['tool 1', 'job', 'tool 2', 'job', 'pay']);
    assert.equal(await region(page, 'Now').count(), 0);

    assert.equal(await page.getByLabel('Step “model”: clerk').innerText(), 'Let me see.\ncalls pay with {"euros":900}\n');
    assert.equal(await page.getByLabel('Step “model”: critic').innerText(), 'Be careful.');

    await page.getByText('Add to the answer').click();
    await page.getByLabel('arguments').fill('{"euros": 90}');
    await check();
    await page.getByRole('button', {name: 'approve', exact: true}).click();
    await page.getByText('The agent gets your answer.').waitFor();

    const {steps} = await call(server, 'GET', `/tasks/${root}/steps`);
    assert.deepEqual(steps.at(-1).result, {type: 'approve', arguments: {euros: 90}});
});
