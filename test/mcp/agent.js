// An agent for rounds.test.js: node agent.js PROTOCOL URL NAME SENTENCE
//
// It learns facts from some tasks, and needs them for others. It forgets everything when it dies, so
// it can only know them from the memories in vectord. Some tasks kill it or fail at the first
// attempt.

import {connect} from './tools.js';

const [protocol, url, agent_id, sentence] = process.argv.slice(2);
process.stdin.on('end', () => process.exit()).resume(); // the test has ended

const call = await connect(protocol, url);
// The capacity leaves room for the tasks that the agent held when it died. Their leases end soon.
await call('register_agent', {agent_id, queues: ['office'], texts: [sentence], capacity: 10});

/** Returns the arguments of the call that ends the task. */
async function work({payload, attempt}) {
    if (payload.trouble && attempt === 1) {
        payload.trouble === 'crash' && process.kill(process.pid, 'SIGKILL');
        return ['fail_task', {message: 'bad luck'}];
    }
    if (payload.fact) {
        return ['complete_task', {result: 'learned', memories: {collection: 'learned', memories: [{text: payload.fact}]}}];
    }
    const {memories} = await call('search_memories', {collection: 'learned', text: payload.text, limit: 5});
    const known = memories.map((memory) => (memory.payload ?? memory).text).find((fact) => fact.includes(payload.about));
    return ['complete_task', {result: known ?? `nothing is known about the ${payload.about}`}];
}

for (;;) {
    const {tasks} = await call('lease_tasks', {agent_id, wait_ms: 20_000});
    for (const task of tasks) {
        const [tool, args] = await work(task);
        try {
            await call(tool, {task_id: task.task_id, lease_id: task.lease_id, ...args});
        } catch (error) {
            if (error.code !== 'lease_lost') { // a slow machine; another agent has the task
                throw error;
            }
        }
    }
}
