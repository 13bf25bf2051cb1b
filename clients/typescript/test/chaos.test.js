import assert from 'node:assert/strict';
import {test} from 'node:test';
import {Client} from '../dist/index.js';
import {atEnd, eventually, needsModel, startMortal, startProgram} from './server.js';

const tasksPerRound = 200;
const workers = 6;
const kinds = ['research', 'draft', 'review', 'translation'];

test('long: no task is lost when workers and servers are killed', needsModel, async (t) => {
    const mortal = await startMortal(t);
    const client = new Client(mortal.url);
    await client.queues.set('chaos', {maxAttempts: 20, leaseSeconds: 10, backoff: {initialMs: 10, maxMs: 100}});
    await client.memories('lessons').create();

    let crashes = 0;
    let over = false;
    const crew = new Set();
    const employ = (seed) => {
        const child = startProgram('crew.js', mortal.url, seed);
        crew.add(child);
        child.once('close', () => {
            crew.delete(child);
            if (over) return;
            crashes++;
            employ(seed + workers);
        });
    };
    for (let seed = 1; seed <= workers; seed++) employ(seed);
    atEnd(t, async () => {
        over = true;
        await Promise.all([...crew].map((child) => child.kill('SIGTERM') && child.ended));
    });

    for (const round of [1, 2]) {
        const tasks = Array.from({length: tasksPerRound}, (_, topic) => ({type: kinds[topic % kinds.length], payload: {topic, round}}));
        const ids = await client.tasks.submitMany('chaos', tasks);
        const results = client.tasks.results(ids);
        await eventually(async () => (await client.tasks.count({queue: 'chaos', status: 'completed'})) >= tasksPerRound * (round - 0.5));
        await mortal.kill();
        await mortal.start();
        assert.deepEqual(await results, tasks.map(({payload: {topic}}) => (round === 1 ? topic : topic * 7)));
    }
    assert.equal(await client.tasks.count({queue: 'chaos', status: 'completed'}), 2 * tasksPerRound);
    assert.equal((await Array.fromAsync(client.memories('lessons').list({allUsers: true}))).length, tasksPerRound, 'each memory is stored once');
    assert.ok(crashes > 0);
    t.diagnostic(`${crashes} workers were killed, and the server twice`);
});
