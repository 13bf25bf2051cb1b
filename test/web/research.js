// Plays a worker over HTTP, so that tests decide when each part of a run happens.

import assert from 'node:assert/strict';
import {call} from './browser.js';

export const traceback = `Traceback (most recent call last):
  File "research.py", line 41, in research
    answer = task.step("answer", write_answer, pages)
  File "research.py", line 23, in write_answer
    author = authors[page.author]
KeyError: 'eve'`;

/** Registers an agent for the queue research, and returns what it can do. */
export async function researcher(server, key, version) {
    const id = version ? `rita-${version}` : 'rita';
    const send = (method, path, body) => call(server, method, path, body, key);
    await send('PUT', `/agents/${id}`, {queues: ['research'], version, capacity: 100, lease_ttl_seconds: 3600, functions: [
        {name: 'research', description: 'Answers a question from several sources', examples: ['why is the sky blue?']},
        {name: 'read'},
    ]});
    return {
        submit: async (question = 'Why are night trains coming back?') => (await send('POST', '/queues/research/tasks', {type: 'research', payload: {question}})).task_id,
        async lease() {
            const {tasks: [task]} = await send('POST', '/queues/research/tasks/lease', {agent_id: id, wait_ms: 20_000, lease_seconds: 3600});
            assert.ok(task, 'no task waits');
            const act = (how, body) => send('POST', `/tasks/${task.task_id}/${how}`, {lease_id: task.lease_id, ...body});
            let sent = 0;
            return {
                id: task.task_id,
                act,
                steps: (...steps) => act('heartbeat', {steps}),
                output: (...output) => act('heartbeat', {output, output_offset: (sent += output.length) - output.length}),
            };
        },
    };
}

export const reading = (source) => ({name: `read ${source}`, task: {type: 'read', payload: source}});

/**
 * Makes a run that plans, reads two sources, sleeps, asks, and fails while it streams its answer.
 */
export async function failedResearch(server, key) {
    const worker = await researcher(server, key);
    const root = await worker.submit();
    let task = await worker.lease();
    await task.output({log: 'planning with 2 sources', level: 'info', step: 'plan'});
    await task.steps({name: 'plan', input: {depth: 2}, result: {sources: ['timetables', 'news']}, duration_ms: 3}, reading('timetables'), reading('news'));
    await task.act('release', {wait_for: ['read timetables', 'read news']});
    for (const child of [await worker.lease(), await worker.lease()]) {
        await child.steps({name: 'download', result: 'a page', duration_ms: 2});
        await child.act('complete', {result: 'a summary'});
    }
    task = await worker.lease();
    await task.steps({name: 'cool down', sleep_ms: 50});
    await task.act('release', {wait_for: ['cool down']});
    task = await worker.lease();
    await task.act('input', {step: 'ask 1', request: {question: 'May I spend 2 dollars?'}});
    await call(server, 'POST', `/tasks/${root}/input`, {response: 'yes'}, key);
    task = await worker.lease();
    await task.output({chunk: 'Night trains ', step: 'answer'}, {chunk: 'are back because', step: 'answer'}, {log: 'no author for <b>news</b>', level: 'warning', step: 'answer'});
    const error = {code: 'KeyError', message: "'eve'"};
    await task.steps({name: 'answer', error, max_retries: 0, duration_ms: 2});
    await task.act('fail', {error: {...error, step: 'answer', traceback}, retryable: false});
    return {root, worker};
}

export const region = (page, name) => page.getByRole('region', {name, exact: true});

/** Returns the lines of a run's tree that have this name. */
export const line = (page, text) => page.locator('.run .line', {has: page.locator('.name').getByText(text, {exact: true})});
