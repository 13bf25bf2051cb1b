import assert from 'node:assert/strict';
import {execFile} from 'node:child_process';
import {existsSync} from 'node:fs';
import {mkdtemp, readFile, rm, writeFile} from 'node:fs/promises';
import {tmpdir} from 'node:os';
import {join} from 'node:path';
import {test} from 'node:test';
import {promisify} from 'node:util';
import './server.js'; // says where the server's program is

const run = promisify(execFile);
const client = join(import.meta.dirname, '..');
const modules = join(client, '../../test/clients/node_modules');
const bytesMax = 480_000;

const first = `
import {Client, Worker, local} from 'vectord';
const server = await local();
const worker = new Worker('mail', {url: server.url});
worker.task('greet', (name, task) => task.step('greet', () => \`Hello, \${name}!\`));
worker.run();
const client = new Client(server.url);
console.log(await client.tasks.result(await client.tasks.submit('mail', 'Ada', {timeout: '1m'})));
await worker.stop();
await server.stop();
`;

/** The programs that run JavaScript on this machine. */
const runtimes = {
    node: ['node'],
    'the oldest node': [process.env.OLD_NODE],
    deno: [join(modules, '@deno/linux-x64-glibc/deno'), 'run', '--allow-all', '--quiet'],
    bun: [join(modules, '@oven/bun-linux-x64/bin/bun')],
};

/** The package leaves out some declarations. Checks that no other one imports them. */
async function checkDeclarations(paths) {
    for (const path of paths.filter((one) => one.endsWith('.d.ts'))) {
        for (const [, name] of (await readFile(join(client, path), 'utf8')).matchAll(/['"]\.\/([\w-]+)\.js['"]/g)) {
            assert.ok(paths.includes(`dist/${name}.d.ts`), `${path} imports ${name}`);
        }
    }
}

test('long: the package is small, and does its first task from an empty folder', async (t) => {
    const folder = await mkdtemp(join(tmpdir(), 'vectord-package-'));
    t.after(() => rm(folder, {recursive: true, force: true}));
    const options = {cwd: folder, env: {...process.env, npm_config_cache: join(folder, '.npm')}};
    const [{filename, unpackedSize, files}] = JSON.parse((await run('npm', ['pack', '--json', '--ignore-scripts', client], options)).stdout);
    assert.ok(unpackedSize <= bytesMax, `${unpackedSize} bytes`);
    assert.ok(files.every(({path}) => /^(dist|bin)\/|^(package\.json|README\.md|LICENSE)$/.test(path)), JSON.stringify(files));
    await checkDeclarations(files.map(({path}) => path));
    await run('npm', ['install', '--offline', '--no-audit', '--no-fund', filename], options);
    await writeFile(join(folder, 'first.mjs'), first);
    for (const [name, [program, ...args]] of Object.entries(runtimes)) {
        if (!program || (program.includes('/') && !existsSync(program))) {
            t.diagnostic(`${name} is not installed`);
            continue;
        }
        const {stdout, stderr} = await run(program, [...args, 'first.mjs'], options);
        assert.doesNotMatch(stderr, /lose their tasks|warning/i, name);
        assert.equal(stdout, 'Hello, Ada!\n', name);
    }
    const {stdout} = await run(join(folder, 'node_modules/.bin/vectord'), ['version'], options);
    assert.match(stdout, /^vectord \d/);
});

test('long: the command in README.md installs the client from a clone', async (t) => {
    const folder = await mkdtemp(join(tmpdir(), 'vectord-project-'));
    t.after(() => rm(folder, {recursive: true, force: true}));
    const options = {cwd: folder, env: {...process.env, npm_config_offline: 'true', CLONE: join(client, '../..')}};
    const [command] = (await readFile(join(client, 'README.md'), 'utf8')).match(/^npm install .*$/m);
    await writeFile(join(folder, 'package.json'), '{}');
    await run('bash', ['-c', command.replace('/path/to/clone', '"$CLONE"')], options);
    await writeFile(join(folder, 'first.mjs'), first);
    assert.equal((await run(process.execPath, ['first.mjs'], options)).stdout, 'Hello, Ada!\n');
});
