// Runs the examples in TypeScript and shell of docs/guides, and compares what they print. The tests
// of the Python client explain the form of the pages, and run the examples in Python.

import assert from 'node:assert/strict';
import {execFile, spawn} from 'node:child_process';
import {once} from 'node:events';
import {existsSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, symlinkSync, writeFileSync} from 'node:fs';
import {tmpdir} from 'node:os';
import {basename, delimiter, join} from 'node:path';
import {after, test} from 'node:test';
import {promisify} from 'node:util';
import {Client, local} from '../dist/index.js';
import {atEnd, eventually, needsModel, startGroup} from './server.js';

const run = promisify(execFile);
const client = join(import.meta.dirname, '..');
const guides = join(client, '../../docs/guides');
// Tests in Go run the examples of go-library.md.
const pages = readdirSync(guides).filter((page) => page !== 'go-library.md');
const quick = ['first-worker.md', 'memories.md']; // the other pages are long tests
const folder = mkdtempSync(join(tmpdir(), 'vectord-guides-'));
after(() => rmSync(folder, {recursive: true, force: true}));

mkdirSync(join(folder, 'node_modules'));
symlinkSync(client, join(folder, 'node_modules/vectord'));
for (const name of ['ai', 'zod']) symlinkSync(join(client, 'node_modules', name), join(folder, 'node_modules', name));
mkdirSync(join(folder, '.bin'));
symlinkSync(process.env.CHECKED_VECTORD ?? process.env.VECTORD_BINARY, join(folder, '.bin/vectord'));
writeFileSync(join(folder, 'package.json'), '{"type": "module"}');

/**
 * Returns the blocks of a page that this test understands. A text belongs to the program before it.
 */
function blocksOf(page) {
    const blocks = [];
    let program = '';
    for (const [, language, note, text] of readFileSync(join(guides, page), 'utf8').matchAll(/^```(\w+)(.*?)\n(.*?)^```$/gms)) {
        if (note.includes('skip')) continue;
        if (!['text', 'json'].includes(language)) program = language;
        if (['ts', 'sh'].includes(program)) blocks.push({language, note, text, file: join(folder, `${basename(page)}-${blocks.length}.ts`)});
    }
    return blocks;
}

/**
 * Compares two JSON values. `"…": "…"` in an object stands for any further fields, and `"…"` for
 * any value.
 */
function check(expected, actual) {
    if (expected === '…') return;
    if (expected === null || typeof expected !== 'object') return assert.equal(actual, expected);
    const {'…': others, ...fields} = expected;
    if (others === undefined) assert.deepEqual(Object.keys(actual).sort(), Object.keys(expected).sort());
    for (const [name, value] of Object.entries(fields)) check(value, actual[name]);
}

for (const page of pages) {
    // Only the tests of the Python client start a cluster, and they run the shell's blocks too.
    if (readFileSync(join(guides, page), 'utf8').includes('```sh cluster')) continue;
    test(`${quick.includes(page) ? '' : 'long: '}the examples of ${page} print what it says`, needsModel, async (t) => {
        const server = await local();
        atEnd(t, () => server.stop());
        const PATH = join(folder, '.bin') + delimiter + process.env.PATH;
        const options = {cwd: folder, env: {...process.env, PATH, VECTORD_URL: server.url, NODE_NO_WARNINGS: '1'}};
        const {agents} = new Client(server.url);
        let printed = '';
        for (const {language, note, text, file} of blocksOf(page)) {
            if (language === 'text') {
                assert.match(printed, new RegExp(`^${text.replace(/[$()*+.?[\\\]^{|}]/g, '\\$&').replaceAll('…', '.*')}$`, 's'));
            } else if (language === 'json') {
                check(JSON.parse(text), {...JSON.parse(printed), time: 0.001});
            } else if (language === 'sh') {
                // The variables of the shell live on from block to block.
                const commands = text.replaceAll('localhost:6333', new URL(server.url).host);
                const script = `test ! -f ${page}.env || . ./${page}.env\nset -a\n${commands}\nexport -p >${page}.env`;
                printed = (await run('bash', ['-ec', script], options)).stdout;
            } else if (/^\/\/ \w+\.ts\n/.test(text)) {
                writeFileSync(file, text);
                const known = (await agents.list()).length;
                const worker = spawn(process.execPath, [file], {...options, stdio: ['ignore', 'ignore', 'inherit']});
                const ended = once(worker, 'close');
                atEnd(t, async () => {
                    worker.kill('SIGTERM');
                    assert.deepEqual(await ended, [0, null]);
                });
                await eventually(async () => (await agents.list()).length !== known);
            } else {
                writeFileSync(file, text);
                printed = '';
                if (note.includes('twice')) {
                    const killed = await run(process.execPath, [file], options).catch((error) => error);
                    assert.equal(killed.signal, 'SIGKILL', killed.stderr);
                    printed = killed.stdout;
                }
                printed += (await run(process.execPath, [file], options)).stdout;
            }
        }
    });
}

test('long: the first guide works in an empty folder, with its own commands', needsModel, async (t) => {
    const server = await local();
    atEnd(t, () => server.stop());
    const cwd = mkdtempSync(join(tmpdir(), 'vectord-empty-'));
    atEnd(t, () => rmSync(cwd, {recursive: true, force: true}));
    const options = {cwd, env: {...process.env, VECTORD_URL: server.url, npm_config_offline: 'true', CLONE: join(client, '../..')}};
    const page = readFileSync(join(guides, 'first-worker.md'), 'utf8');
    const [, setup] = page.match(/^```sh skip\n(.*?)^```$/ms);
    // The test must not need a registry, so it installs our own copy of tsx.
    await run('bash', ['-ec', setup.replace('/path/to/clone', '"$CLONE"').replace(/ tsx$/m, ' "$CLONE/clients/typescript/node_modules/tsx"')], options);
    assert.ok(!existsSync(join(cwd, 'node_modules/vectord/node_modules')), "the client must not see the clone's copy of ai");
    const {agents} = new Client(server.url);
    const printed = [];
    let worker;
    for (const [, file, text] of page.matchAll(/`npx tsx (\S+)`.*?^```ts\n(.*?)^```$/gms)) {
        writeFileSync(join(cwd, file), text);
        if (file === 'worker.ts') {
            worker = startGroup(t, ['npx', 'tsx', file], options);
            await eventually(() => worker.printed.includes(' has started ') || assert.doesNotMatch(worker.printed, /error/i));
        } else {
            printed.push((await run('npx', ['tsx', file], options)).stdout);
        }
    }
    assert.deepEqual(printed, ['Hello, Ada!\n', 'Dear Ada, thank you for your 4 words.\n', 'true\n']);
    worker.signal('SIGINT');
    await worker.ended;
    assert.deepEqual(await agents.list(), [], `the worker stops in good order at Ctrl+C: ${worker.printed}`);
});

test('long: the types of the examples fit', async () => {
    const files = [...pages, '../../clients/typescript/README.md'].flatMap(blocksOf).filter(({language}) => language === 'ts');
    for (const {file, text} of files) writeFileSync(file, text);
    const types = ['--typeRoots', join(client, 'node_modules/@types'), '--types', 'node'];
    const options = [...types, '--noEmit', '--strict', '--skipLibCheck', '--noUncheckedIndexedAccess', '--target', 'es2022', '--module', 'nodenext'];
    const {stdout} = await run(process.execPath, [join(client, 'node_modules/typescript/bin/tsc'), ...options, ...files.map(({file}) => file)]).catch((error) => assert.fail(`${error.message}${error.stdout}`));
    assert.equal(stdout, '');
});
