// Runs single tasks on a server that the tests of a file share.

import assert from 'node:assert/strict';
import {after, before} from 'node:test';
import {Client, local, Worker} from '../dist/index.js';
import {eventually, quiet, startWorker} from './server.js';

export let server;
export let client;
let queues = 0;

export function useServer() {
    before(async () => {
        server = await local();
        client = new Client(server.url);
    });
    after(() => server?.stop());
}

/** Returns a new queue that retries at once. */
export async function newQueue() {
    const queue = `queue-${queues++}`;
    await client.queues.set(queue, {backoff: {initialMs: 1, factor: 1}});
    return queue;
}

/** Starts a worker in a new queue, and submits a task. The keys of `specialists` describe them. */
export async function start(t, run, specialists = {}) {
    const queue = await newQueue();
    const worker = new Worker(queue, {url: server.url, log: quiet});
    worker.task('main', (_, task) => run(task));
    for (const [i, [description, specialist]] of Object.entries(specialists).entries()) {
        worker.task(`specialist ${i}`, {description}, specialist);
    }

    startWorker(t, worker);
    return client.tasks.submit(queue, null, {type: 'main'});
}

/** Starts a worker with one version of the function `main`. */
export function deploy(t, queue, version, run) {
    const worker = new Worker(queue, {url: server.url, log: quiet, version});
    worker.task('main', (_, task) => run(task));
    return startWorker(t, worker);
}

/** Returns a task once it has ended, is parked, or waits for an answer. */
export function settled(id) {
    return eventually(async () => {
        const task = await client.tasks.get(id);
        return (task.parked || ['completed', 'failed', 'input_required'].includes(task.status)) && task;
    });
}

export async function errorOf(id) {
    await assert.rejects(client.tasks.result(id));
    return (await client.tasks.get(id)).error;
}

/** Waits for the question with a name or a pattern, answers it, and returns it. */
export async function answer(id, name, choice) {
    const fits = (one) => (name instanceof RegExp ? name.test(one.name) : one.name === name);
    const question = await eventually(async () => {
        const {status, questions} = await client.tasks.get(id);
        assert.notEqual(status, 'failed');
        return status === 'input_required' && questions.find(fits);
    });

    await client.tasks.answer(id, choice, {name: question.name});
    return question;
}
