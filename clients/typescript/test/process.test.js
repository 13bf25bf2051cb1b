// Workers as real programs: stray errors, signals, child processes, a blocked thread, and bundles.

import assert from 'node:assert/strict';
import {execFile, spawn} from 'node:child_process';
import {once} from 'node:events';
import {mkdtempSync, rmSync} from 'node:fs';
import {tmpdir} from 'node:os';
import {join} from 'node:path';
import {after, before, describe, test} from 'node:test';
import {promisify} from 'node:util';
import {Worker as Thread} from 'node:worker_threads';
import {build} from 'esbuild';
import {Client, local, Worker} from '../dist/index.js';
import {atEnd, eventually, quiet, startGroup, startWorker} from './server.js';

const unruly = join(import.meta.dirname, 'fixtures/unruly.js');
const folder = mkdtempSync(join(tmpdir(), 'vectord-bundles-'));
let server;
let tasks;
let client;

before(async () => {
    server = await local();
    client = new Client(server.url);
    ({tasks} = client);
});
after(async () => {
    await server?.stop();
    rmSync(folder, {recursive: true, force: true});
});

/** Starts the worker, and resolves when one of its two places is busy with a healthy task. */
async function start(t, queue, file = unruly) {
    const program = startGroup(t, [process.execPath, file, server.url, queue]);
    const neighbour = await tasks.submit(queue, null, {type: 'neighbour', maxAttempts: 1});
    await prints(program, /the neighbour runs/);
    return {program, neighbour, run: (type, payload, options) => tasks.run(queue, payload, {type, maxAttempts: 1, ...options})};
}

const prints = (program, pattern) => eventually(() => pattern.exec(program.printed));

function isAlive(pid) {
    try {
        return process.kill(pid, 0);
    } catch {
        return false;
    }
}

describe('a worker as a program', {concurrency: true}, () => {
    test('errors that nobody handles fail only their task', async (t) => {
        const {program, neighbour, run} = await start(t, 'strays');
        await assert.rejects(run('reject'), {code: 'RangeError', message: 'nobody handles this'});
        await assert.rejects(run('throw'), /ENOENT/);
        await run('listener');
        assert.equal(await run('late'), null);
        await prints(program, /left an error that nobody handled: Error: after the end/);
        await run('release');
        assert.equal(await tasks.result(neighbour), 'released');

        program.signal('SIGHUP');
        assert.deepEqual(await program.ended, [1, null], 'an error outside of tasks ends the process as usual');
        assert.match(program.printed, /a bug outside of tasks/);
    });

    test('a signal to the whole group costs no attempt', async (t) => {
        const {program, neighbour} = await start(t, 'group');
        const id = await tasks.submit('group', null, {type: 'child', maxAttempts: 1});
        await prints(program, /child \d+ runs/);
        program.signal('SIGTERM');
        assert.equal(await eventually(() => tasks.get(id).then(({status}) => status !== 'running' && status)), 'queued');
        program.signal('SIGUSR2');
        assert.equal(await tasks.result(neighbour), 'released');
        assert.deepEqual(await program.ended, [0, null]);
    });

    test('a second signal ends the process, unless it is an echo of the first', async (t) => {
        const {program} = await start(t, 'twice');
        const begin = performance.now();
        await eventually(() => !program.signal('SIGINT'));
        const ended = await program.ended;
        assert.deepEqual([ended, performance.now() - begin > 900], [[null, 'SIGINT'], true]);
    });

    test('a child process ends with its cancelled task', async (t) => {
        const {program} = await start(t, 'cancels');
        const id = await tasks.submit('cancels', null, {type: 'child'});
        const [, pid] = await prints(program, /child (\d+) runs/);
        assert.ok(isAlive(Number(pid)));
        await tasks.cancel(id);
        await eventually(() => !isAlive(Number(pid)));
    });

    test('a function that blocks the thread beyond its timeout ends the process, and harms no other task', async (t) => {
        const {program, neighbour, run} = await start(t, 'stuck');
        await assert.rejects(run('compute', 600_000, {timeout: '2s'}), {code: 'attempt_timeout'});
        assert.deepEqual(await program.ended, [null, 'SIGKILL']);
        assert.match(program.printed, /blocks the event loop/);
        assert.equal((await tasks.get(neighbour)).status, 'queued');
    });

    test('workers in two threads take different names', async (t) => {
        startWorker(t, new Worker('threads', {url: server.url, log: quiet}).task('a', () => {}));
        const thread = new Thread(unruly, {argv: [server.url, 'threads'], stderr: true});
        atEnd(t, () => thread.terminate());
        assert.match(String(await once(thread.stderr, 'data')), /-js2 has started/);
    });
});

test('a name is free while its dead owner waits to be reaped', {skip: process.platform !== 'linux'}, async (t) => {
    const names = new URL('../dist/names.js', import.meta.url);
    const {takeName} = await import(names);
    const owner = `import('${names}').then(({takeName}) => console.log(takeName('${server.url}', ['zombie']).text))`;
    const parent = spawn('sh', ['-c', '"$0" -e "$1" & exec sleep 3600', process.execPath, owner]);
    atEnd(t, () => parent.kill());
    const name = String(await once(parent.stdout, 'data')).trim();
    await eventually(() => {
        const {text, free} = takeName(server.url, ['zombie']);
        free();
        return text === name;
    });
});

describe('a bundle', {concurrency: true}, () => {
    for (const [format, ending] of [['esm', 'mjs'], ['cjs', 'cjs']]) {
        test(`as ${format} keeps its leases while a function computes`, async (t) => {
            const outfile = join(folder, `worker.${ending}`);
            const {warnings} = await build({entryPoints: [unruly], outfile, format, bundle: true, platform: 'node', minify: true, keepNames: true});
            assert.deepEqual(warnings, []);
            await client.queues.set(format, {leaseSeconds: 5});
            const {program, neighbour, run} = await start(t, format, outfile);
            assert.equal(await run('compute', 7000), 1);
            await assert.rejects(run('reject'), {code: 'RangeError'});
            await run('release');
            assert.equal(await tasks.result(neighbour), 'released');
            program.signal('SIGTERM');
            assert.deepEqual(await program.ended, [0, null]);
        });
    }

    test('for browsers needs nothing of Node', async () => {
        const {warnings} = await build({entryPoints: [join(import.meta.dirname, '../dist/index.js')], bundle: true, format: 'esm', write: false});
        assert.deepEqual(warnings, []);
    });
});

test('require returns the same classes as import', async () => {
    const source = `const {Retry} = require('vectord'); import('vectord').then((other) => console.log(other.Retry === Retry));`;
    const {stdout} = await promisify(execFile)(process.execPath, ['-e', source], {cwd: join(import.meta.dirname, '..')});
    assert.equal(stdout, 'true\n');
});
