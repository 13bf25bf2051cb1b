// Runs servers for the tests of the client. The usual one stands behind a proxy that compares every
// answer with the description of the API.

import {spawn} from 'node:child_process';
import {once} from 'node:events';
import {mkdtemp, rm} from 'node:fs/promises';
import {connect, createServer} from 'node:net';
import {tmpdir} from 'node:os';
import {join} from 'node:path';
import {local} from '../dist/index.js';

const patienceMs = 120_000;
const root = join(import.meta.dirname, '../../..');

process.env.VECTORD_BINARY ??= process.env.CHECKED_VECTORD ?? join(root, 'bin/vectord');

export {needsModel, startServer} from '../../../test/clients/server.js';

const cleanups = new WeakMap();

/** Calls a function at the end of a test, before those that were named earlier. */
export function atEnd(t, act) {
    if (!cleanups.has(t)) {
        const acts = [];
        cleanups.set(t, acts);
        t.after(async () => {
            for (const act of acts.reverse()) await act();
        });
    }
    cleanups.get(t).push(act);
}

/**
 * Keeps a port until the end of a test. While an accepted connection is open, the system gives its
 * port only to a listener that asks for it.
 */
async function reservePort(t) {
    const listener = createServer().listen(0, '127.0.0.1');
    await once(listener, 'listening');
    const {port} = listener.address();
    const caller = connect(port, '127.0.0.1');
    await once(listener, 'connection');
    listener.close();
    atEnd(t, () => caller.end());
    return port;
}

/** Starts a server that can be killed and started again, with the same address and data. */
export async function startMortal(t, ...options) {
    const folder = await mkdtemp(join(tmpdir(), 'vectord-mortal-'));
    const port = await reservePort(t);
    let server = await local({path: folder, port, options});
    atEnd(t, async () => {
        await server.stop();
        await rm(folder, {recursive: true, force: true});
    });
    return {
        url: server.url,
        async kill() {
            process.kill(server.pid, 'SIGKILL');
            await server.stop();
        },
        async start() {
            server = await local({path: folder, port, options});
        },
    };
}

/** Waits until a condition holds, and returns its value. */
export async function eventually(condition) {
    for (const end = performance.now() + patienceMs; ; ) {
        const found = await condition();
        if (found) return found;
        if (performance.now() > end) throw new Error(`waited in vain for ${condition}`);
        await new Promise((resolve) => setTimeout(resolve, 20));
    }
}

/** Returns a promise with the function that resolves it. */
export function gate() {
    let open;
    const opened = new Promise((resolve) => (open = resolve));
    return {opened, open};
}

/** A logger for workers whose messages do not matter. */
export const quiet = {info() {}, warn() {}};

/** Starts a worker, and stops it at the end of the test. */
export function startWorker(t, worker) {
    const running = worker.run();
    running.catch(() => {}); // stop() also rejects
    atEnd(t, () => worker.stop());
    return worker;
}

/** Starts a program of the folder fixtures. */
export function startProgram(name, ...args) {
    const child = spawn(process.execPath, [join(import.meta.dirname, 'fixtures', name), ...args], {stdio: ['ignore', 'pipe', 'inherit']});
    return Object.assign(child, {ended: once(child, 'close')});
}

/**
 * Starts a program in a process group of its own, as a shell does, and kills the group at the end
 * of the test. `printed` has both of its outputs.
 */
export function startGroup(t, [program, ...args], options = {}) {
    const child = spawn(program, args, {...options, detached: true, stdio: ['ignore', 'pipe', 'pipe']});
    /** Returns false if the group has ended. */
    const signal = (name) => {
        try {
            return process.kill(-child.pid, name);
        } catch (error) {
            if (error.code !== 'ESRCH') throw error;
            return false;
        }
    };
    const group = {ended: once(child, 'close'), printed: '', signal};
    for (const pipe of [child.stdout, child.stderr]) pipe.on('data', (text) => (group.printed += text));
    atEnd(t, () => {
        signal('SIGKILL');
        return group.ended;
    });
    return group;
}
