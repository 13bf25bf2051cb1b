/*
 * A function that computes keeps the worker's thread busy, so that it sends no heartbeats. The
 * guard runs in a thread of its own. When the worker has shown no sign of life for a second, it
 * asks the server which tasks the worker holds, and extends their leases.
 *
 * Nothing can interrupt such a function. If it goes on beyond its timeout, the guard returns the
 * other tasks to their queues and kills the process, so that a supervisor can start it again.
 */
import {abandonAfterMs} from './attempt.js';
import {currentScope} from './context.js';
import {batchMax} from './limits.js';
import type {Transport} from './transport.js';

const checkMs = 1000;
const answerMs = 5000;

// The program is a text, because a bundler would leave out a file, and would rewrite a function.
const program = `
const {servers, headers, name, signs, timeoutAt} = process.getBuiltinModule('node:worker_threads').workerData;
let server = 0;

async function post(path, body) {
    const options = {method: 'POST', headers, redirect: 'error', body: JSON.stringify(body), signal: AbortSignal.timeout(${answerMs})};
    const response = await fetch(servers[server] + path, options);
    return (await response.json()).result;
}

async function callForAllTasks(path) {
    for (let after; after !== null; ) {
        const page = await post('/tasks/scroll', {agent_id: name, status: 'running', limit: ${batchMax}, after});
        const tasks = page.tasks.map(({task_id, lease_id}) => ({task_id, lease_id}));
        if (tasks.length > 0) await post(path, {tasks});
        after = page.next_after ?? null;
    }
}

async function watch() {
    for (let last = -1, aliveAt = 0; ; await new Promise((resolve) => setTimeout(resolve, ${checkMs}))) {
        if (Atomics.load(signs, 0) !== last) {
            last = Atomics.load(signs, 0);
            aliveAt = Date.now();
            continue;
        }
        const isStuck = Date.now() > Math.max(aliveAt, timeoutAt[0]) + ${abandonAfterMs};
        await callForAllTasks(isStuck ? '/tasks/release' : '/tasks/heartbeat').catch(() => {
            server = (server + 1) % servers.length;
        });
        if (!isStuck) continue;
        try {
            const message = ' ends, because a function blocks the event loop beyond its timeout\\n';
            process.getBuiltinModule('node:fs').writeSync(2, name + message);
        } finally {
            process.kill(process.pid, 'SIGKILL');
        }
    }
}

watch();
`;

export interface Guard {
    /** Must be called at least every second, unless a function keeps the thread busy. */
    showLife(): void;
    /** From now on, notes whose code runs. That costs time, so only tasks with timeouts ask. */
    watchTimeouts(): void;
    stop(): void;
}

/** Starts the guard of a worker. Browsers have no such threads, so there it does nothing. */
export function startGuard(transport: Transport, name: string, warn: (message: string) => void): Guard {
    const builtin = globalThis.process?.getBuiltinModule;
    if (!builtin) return {showLife() {}, watchTimeouts() {}, stop() {}};
    const signs = new Int32Array(new SharedArrayBuffer(4));
    const timeoutAt = new Float64Array(new SharedArrayBuffer(8)).fill(Infinity); // of the running code
    const headers = {...transport.headers, Connection: 'close'}; // a kept one may die, or lead to a failed node
    const workerData = {servers: transport.servers, headers, name, signs, timeoutAt};
    // Without execArgv, the thread would load the program's own loaders and preloads again.
    const thread = new (builtin('node:worker_threads').Worker)(program, {eval: true, execArgv: [], workerData});
    thread.on('error', (error) => warn(`functions that compute for longer than their lease lose their tasks: ${error.message}`));
    thread.unref();
    const before = () => {
        const task = currentScope()?.task;
        timeoutAt[0] = task?.active ? task.timeoutAt : Infinity;
    };
    let hook: {disable(): void} | undefined;
    return {
        showLife: () => Atomics.add(signs, 0, 1),
        watchTimeouts() {
            if (!process.versions.bun) hook ??= builtin('node:async_hooks').createHook({before}).enable(); // Bun has no hooks
        },
        stop() {
            hook?.disable();
            void thread.terminate();
        },
    };
}
