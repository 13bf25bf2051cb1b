// The example of a help desk, in a browser and with workers that are killed.

import assert from 'node:assert/strict';
import {execFile, spawn} from 'node:child_process';
import {once} from 'node:events';
import {cp, mkdir, mkdtemp, readdir, rm, symlink} from 'node:fs/promises';
import {tmpdir} from 'node:os';
import {join} from 'node:path';
import {createInterface} from 'node:readline';
import {test} from 'node:test';
import {promisify} from 'node:util';
import {needsModel} from '../clients/server.js';
import {call, devices, open, serve} from './browser.js';
import {missing} from './programs.js';

const root = join(import.meta.dirname, '../..');
const client = join(root, 'clients/typescript');
const python = join(root, '.cache/clients-python/bin/python');
const key = 'only the backend and the workers have this key';

/** Copies the example to a folder that has the client and its development packages. */
async function install() {
    const folder = await mkdtemp(join(tmpdir(), 'vectord-desk-'));
    await cp(join(root, 'examples/desk'), folder, {recursive: true, filter: (path) => !path.endsWith('node_modules')});

    const packages = join(folder, 'node_modules');
    await mkdir(join(packages, 'vectord'), {recursive: true});
    for (const name of await readdir(join(client, 'node_modules'))) {
        await symlink(join(client, 'node_modules', name), join(packages, name));
    }

    await cp(join(client, 'package.json'), join(packages, 'vectord/package.json'));
    const compiler = join(client, 'node_modules/typescript/bin/tsc');
    await promisify(execFile)(process.execPath, [compiler, '--project', client, '--outDir', join(packages, 'vectord/dist')]);
    return folder;
}

/** A program of the example, which the test can kill and start again. */
class Program {
    lines = [];

    constructor(folder, url, ...command) {
        const env = {...process.env, VECTORD_URL: url, VECTORD_API_KEY: key, PORT: '0', TMPDIR: folder, PYTHONPATH: join(root, 'clients/python/src'), MODEL: ''};
        this.start = () => {
            this.child = spawn(command[0], command.slice(1), {cwd: folder, env, stdio: ['ignore', 'pipe', 'inherit']});
            this.closed = once(this.child, 'close');
            this.output = createInterface(this.child.stdout).on('line', (line) => this.lines.push(line));
        };
        this.start();
    }

    async kill() {
        this.child.kill('SIGKILL');
        await this.closed;
    }

    async crash() {
        await this.kill();
        this.start();
    }
}

test('long: the help desk outlasts crashes and reloads', {skip: missing || needsModel.skip}, async (t) => {
    const programs = [];
    t.after(() => Promise.all(programs.map((program) => program.kill())));
    const folder = await install();
    t.after(() => rm(folder, {recursive: true, force: true}));

    const server = await serve(t, '--api-key', key, '--cors', '*');
    const desk = new Program(folder, server.url, python, '-B', 'desk.py');
    const parcels = new Program(folder, server.url, process.execPath, 'parcels.mjs');
    const site = new Program(folder, server.url, process.execPath, 'site.mjs');
    programs.push(desk, parcels, site);

    const [url] = await once(site.output, 'line');
    while ((await call(server, 'GET', '/agents', undefined, key)).agents.length < 2);

    const {page} = await open(t, url, devices.desk, {allow: /^request to|^console/});
    const answer = page.locator('.assistant').last();
    const send = async (text) => {
        await page.getByLabel('Your message').fill(text);
        await page.getByRole('button', {name: 'Send'}).click();
    };

    // The job waits for a specialist that has crashed.
    await parcels.kill();
    await send('Where is my parcel? I want my money back for the toaster.');
    await answer.getByText('Shall we pay the money back').waitFor();
    parcels.start();
    await desk.crash();
    await page.reload();
    await answer.getByRole('button', {name: 'yes'}).click();

    await answer.locator('p', {hasText: 'Your parcel'}).waitFor();
    await desk.crash();
    await page.reload();
    await answer.locator('p', {hasText: 'on its way.'}).waitFor();
    assert.deepEqual(await answer.locator('p').allInnerTexts(), ['Your parcel is in Lyon, and will arrive tomorrow. The money is on its way.']);
    assert.deepEqual(desk.lines, ['paying for: I want my money back for the toaster.']);

    const allEnded = async () => {
        const unfinished = {queue: 'desk', status: ['queued', 'running', 'blocked', 'scheduled']};
        while ((await call(server, 'POST', '/tasks/count', unfinished, key)).count > 0);
    };
    await allEnded();
    await send('My cat is called Tom.');
    await answer.getByText('→ nobody').waitFor();

    await allEnded();
    await send('What is my cat called?');
    await answer.getByText('I only know what you have told me: My cat is called Tom.').waitFor();
});
