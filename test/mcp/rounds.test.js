// Agents work on 400 tasks over HTTP, and on 400 by MCP, while some of them die and some tasks fail.
// The second half of the tasks needs what the agents learned in the first half.

import assert from 'node:assert/strict';
import {spawn} from 'node:child_process';
import {once} from 'node:events';
import {join} from 'node:path';
import {test} from 'node:test';

import {needsModel, randomNumbers, startServer} from '../clients/server.js';
import {connect, request} from './tools.js';

/** The kinds of work, each with its agents and the sentence by which they describe themselves. */
const kinds = [
    {
        agents: ['ada', 'alan'],
        sentence: 'Programmer who finds and fixes bugs in software.',
        about: (city) => `booking software in ${city}`,
        learn: (about) => `Find out why the ${about} crashes`,
        fact: (about, secret) => `The ${about} crashes because of setting ${secret}`,
        use: (about) => `Fix the crash of the ${about}`,
    },
    {
        agents: ['bea', 'ben'],
        sentence: 'Bookkeeper who checks and pays invoices.',
        about: (city) => `hotel in ${city}`,
        learn: (about) => `Check the invoice of the ${about}`,
        fact: (about, secret) => `The ${about} gets its money on account ${secret}`,
        use: (about) => `Pay the invoice of the ${about}`,
    },
    {
        agents: ['tom'],
        sentence: 'Translator who reads and answers French letters.',
        about: (city) => `French letter from ${city}`,
        learn: (about) => `Read the ${about}`,
        fact: (about, secret) => `The ${about} asks for the price of article ${secret}`,
        use: (about) => `Answer the ${about}`,
    },
    {
        agents: ['sue'],
        sentence: 'Courier who sends parcels and finds lost ones.',
        about: (city) => `parcel to ${city}`,
        learn: (about) => `Find out where the ${about} got lost`,
        fact: (about, secret) => `The ${about} is in warehouse ${secret}`,
        use: (about) => `Deliver the ${about} at last`,
    },
];

const cities = `Accra Amman Athens Auckland Baghdad Bangkok Beijing Berlin Bogota Boston Brussels Budapest Cairo Chicago Dakar
    Delhi Dublin Geneva Hamburg Hanoi Havana Helsinki Istanbul Jakarta Kyoto Lagos Lima Lisbon London Madrid Manila Melbourne
    Miami Moscow Munich Nairobi Naples Oslo Paris Prague Quito Riga Rome Seoul Stockholm Tokyo Toronto Vienna Warsaw Zurich`.split(/\s+/);

const secrets = randomNumbers(7);
const jobs = cities.flatMap((city) =>
    kinds.map((kind) => {
        const about = kind.about(city);
        return {kind, about, fact: kind.fact(about, Math.floor(secrets() * 1e6))};
    }),
);

/**
 * Returns what happens at the first attempt of the task with this number: 5 % crashes and 10 % failures. Other places of
 * each 20 tasks have them, so that every kind of task does.
 */
const troubleOf = (n) => ({0: 'crash', 5: 'fail', 10: 'fail'})[(n % 20) - Math.floor(n / 20)];

/** Keeps an agent alive until stop() is called. */
function keepAlive(...args) {
    const agent = {deaths: 0};
    let stopped = false;
    let child;
    const run = async () => {
        while (!stopped) {
            child = spawn(process.execPath, [join(import.meta.dirname, 'agent.js'), ...args], {stdio: ['pipe', 'inherit', 'inherit']});
            const [code, signal] = await once(child, 'exit');
            assert.ok(stopped || signal === 'SIGKILL', `${args[2]} ended with ${code ?? signal}`);
            agent.deaths += !stopped;
        }
    };
    agent.ended = run();
    agent.stop = () => {
        stopped = true;
        child.kill('SIGKILL');
        return agent.ended;
    };
    return agent;
}

for (const protocol of ['HTTP', 'MCP']) {
    test(`long: two rounds over ${protocol}`, needsModel, async () => {
        const server = await startServer();
        let agents = [];
        try {
            const ask = (...args) => request(server.url, ...args);
            await ask('PUT', 'collections/learned', {vectors: {size: 384, distance: 'Cosine'}});
            await ask('PUT', 'queues/office', {
                lease_seconds: 2, // then another agent gets the task of a dead one
                max_attempts: 100,
                backoff: {initial_ms: 100},
            });
            const call = await connect(protocol, server.url);
            agents = kinds.flatMap(({agents, sentence}) => agents.map((name) => keepAlive(protocol, server.url, name, sentence)));
            await Promise.race([rounds(call, ask, agents), ...agents.map((agent) => agent.ended)]);
        } finally {
            await Promise.allSettled(agents.map((agent) => agent.stop()));
            await server.stop();
        }
    });
}

async function rounds(call, ask, agents) {
    await round(call, ask, agents, ({kind, about, fact}) => [kind.learn(about), {fact}], () => 'learned');
    const {points_count} = await ask('GET', 'collections/learned');
    assert.equal(points_count, jobs.length);
    await round(call, ask, agents, ({kind, about}) => [kind.use(about), {about}], ({fact}) => fact);
}

/** Submits a task for each job, waits for all of them, and checks their results. */
async function round(call, ask, agents, taskOf, resultOf) {
    const deaths = () => agents.reduce((sum, agent) => sum + agent.deaths, 0);
    const before = deaths();
    const ids = [];
    for (const [n, job] of jobs.entries()) {
        const [text, payload] = taskOf(job);
        ids.push((await call('submit_task', {queue: 'office', text, payload: {...payload, text, trouble: troubleOf(n)}})).task_id);
    }
    for (let left = ids; left.length > 0; ) {
        const {tasks} = await ask('POST', 'tasks/results', {task_ids: left, wait_ms: 10_000});
        left = tasks.filter(({status}) => !['completed', 'failed'].includes(status)).map((task) => task.task_id);
    }
    const {tasks} = await ask('POST', 'tasks/scroll', {queue: 'office', limit: 1000});
    const byId = new Map(tasks.map((task) => [task.task_id, task]));
    jobs.forEach((job, n) => {
        const {status, result, attempt} = byId.get(ids[n]);
        assert.deepEqual([status, result], ['completed', resultOf(job)], job.fact);
        assert.ok(attempt > 1 || !troubleOf(n), `attempt ${attempt} of ${job.fact}`);
    });
    assert.equal(deaths() - before, jobs.length / 20);
}
