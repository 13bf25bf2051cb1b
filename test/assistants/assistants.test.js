// Runs Codex, Gemini CLI and OpenCode with the configuration that vectord prints for them. Each has a home folder of its own,
// an empty environment and a scripted model.

import assert from 'node:assert/strict';
import {execFile, execFileSync, spawn} from 'node:child_process';
import {appendFileSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync} from 'node:fs';
import {dirname, join} from 'node:path';
import {createInterface} from 'node:readline';
import {test} from 'node:test';
import {promisify} from 'node:util';

import {needsModel, startServer} from '../clients/server.js';
import {startModel} from './model.js';

const binary = process.env.SERVER_BINARY ?? join(import.meta.dirname, '../../bin/vectord');
const installed = (path) => join(import.meta.dirname, 'node_modules', path);
const codex = installed('.bin/codex');

/** For each host: what its user does besides adding vectord's configuration, and how it runs a prompt. */
const hosts = {
    codex: {
        async prepare(desk) {
            const server = spawn(codex, ['app-server'], {env: desk.env, stdio: ['pipe', 'pipe', 'ignore']});
            const send = (message) => server.stdin.write(`${JSON.stringify(message)}\n`);
            send({id: 1, method: 'initialize', params: {clientInfo: {name: 'test', version: '1'}}});
            send({id: 2, method: 'hooks/list', params: {cwds: [desk.project]}});
            for await (const line of createInterface(server.stdout)) {
                const {id, result} = JSON.parse(line);
                if (id !== 2) continue;
                for (const {key, currentHash} of result.data[0].hooks) { // the user approves them
                    appendFileSync(desk.path('.codex/config.toml'), `\n[hooks.state.${JSON.stringify(key)}]\ntrusted_hash = "${currentHash}"\n`);
                }
                server.stdin.end();
            }
        },
        command: (url, prompt) => ({
            program: codex,
            args: ['exec', '--model', 'scripted', '-c', 'model_provider=test', '-c', `model_providers.test={name="test",base_url="${url}/v1"}`, prompt],
        }),
    },
    gemini: {
        prepare(desk) {
            desk.merge('.gemini/settings.json', {security: {auth: {selectedType: 'gemini-api-key'}}, privacy: {usageStatisticsEnabled: false}});
            writeFileSync(desk.path('.gemini/trustedFolders.json'), JSON.stringify({[desk.project]: 'TRUST_FOLDER'}));
        },
        command: (url, prompt) => ({
            program: installed('.bin/gemini'),
            args: ['--model', 'gemini-2.5-flash', '--prompt', prompt],
            env: {GEMINI_API_KEY: 'none', GOOGLE_GEMINI_BASE_URL: url},
        }),
    },
    opencode: {
        prepare() {},
        command: (url, prompt) => ({
            program: installed(`opencode-${process.platform}-${process.arch}/bin/opencode`),
            args: ['run', '--model', 'test/scripted', prompt],
            env: {
                OPENCODE_DISABLE_MODELS_FETCH: '1',
                OPENCODE_CONFIG_CONTENT: JSON.stringify({provider: {test: {npm: '@ai-sdk/openai-compatible', options: {baseURL: `${url}/v1`}, models: {scripted: {}}}}}),
            },
        }),
    },
};

/** Makes a home folder with a project, and configures the hosts. */
async function newDesk(t, ...names) {
    const cache = join(import.meta.dirname, '../../.cache');
    mkdirSync(cache, {recursive: true});
    const home = mkdtempSync(join(cache, 'home-')); // Codex creates no helpers for a home in the temporary folder
    const env = {HOME: home, PATH: `${dirname(process.execPath)}:/usr/bin:/bin`};
    const path = (name) => join(home, name);
    const desk = {env, path, project: path('shop')};
    desk.merge = (name, more) => writeFileSync(path(name), JSON.stringify({...JSON.parse(readFileSync(path(name))), ...more}));
    t.after(() => {
        execFileSync(binary, ['mcp', 'stop'], {env});
        rmSync(home, {recursive: true, force: true, maxRetries: 3});
    });
    mkdirSync(path('shop/src'), {recursive: true});
    execFileSync('git', ['init', '--quiet', desk.project], {env});
    for (const name of names) {
        const printed = execFileSync(binary, ['mcp', 'config', name, '--remember'], {env, encoding: 'utf8'});
        // A busy machine may need more than the two seconds that a person wants to wait.
        const patient = printed.replaceAll('--remember ', '--remember --timeout 50s ').replace('"--remember"', '"--remember","--timeout","50s"');
        for (const [, file, content] of `${patient}\n#`.matchAll(/^# Add to ~\/(.*?):\n(.*?)(?=^#)/gms)) {
            mkdirSync(dirname(path(file)), {recursive: true});
            writeFileSync(path(file), content);
        }
        await hosts[name].prepare(desk);
    }
    return desk;
}

/** Runs one prompt in a new session, and returns what the model got before and after its call. */
async function session(desk, host, folder, prompt, script) {
    const model = await startModel(script);
    try {
        const {program, args, env} = hosts[host].command(model.url, prompt);
        const running = promisify(execFile)(program, args, {cwd: desk.path(folder), env: {...desk.env, ...env}});
        running.child.stdin.end();
        const {stdout, stderr} = await running;
        assert.equal(model.requests.length, 2, `${host} said:\n${stdout}${stderr}`);
        return model.requests;
    } finally {
        model.stop();
    }
}

const has = (request, text) => assert.ok(request.includes(text), `"${text}" is not in the request, which ends with ${request.slice(-3000)}`);

for (const host of Object.keys(hosts)) {
    test(`long: ${host} remembers across sessions`, needsModel, async (t) => {
        const desk = await newDesk(t, host);
        const [, stored] = await session(desk, host, 'shop/src', 'Our staging host is heron.',
            {tool: 'remember', args: {text: 'Tests run with just check.'}, reply: 'I have rotated the certificates.'});
        has(stored, 'Remembered.');
        const [first, second] = await session(desk, host, 'shop', 'Which is the staging host?',
            {tool: 'recall', args: {text: 'certificates'}, reply: 'It is heron.'});
        has(first, 'Tests run with just check.'); // by the hook at the start
        has(first, 'staging host is heron'); // by the hook of the prompt
        has(second, 'assistant: I have rotated the certificates.');
    });
}

test('long: all assistants work at once, and share what they learn', needsModel, async (t) => {
    const names = Object.keys(hosts);
    const desk = await newDesk(t, ...names);
    await Promise.all(names.map((host) => session(desk, host, 'shop', 'Go on.', {tool: 'remember', args: {text: `${host} was here.`}, reply: 'Done.'})));
    const [, recalled] = await session(desk, 'codex', 'shop/src', 'Go on.', {tool: 'recall', args: {}, reply: 'Done.'});
    names.forEach((host) => has(recalled, `${host} was here.`));
});

test('long: the line in README.md gives Codex an imported folder', needsModel, async (t) => {
    const readme = readFileSync(join(import.meta.dirname, '../../README.md'), 'utf8');
    const [, command, expected] = readme.match(/^\$ (codex .*)\n(.*\n)/m);
    const [desk, server] = [await newDesk(t), await startServer()];
    t.after(() => server.stop());
    writeFileSync(desk.path('shop/refunds.md'), 'We refund within 30 days.');
    execFileSync(binary, ['import', desk.project, '--collection', 'handbook', '--wait', '--url', server.url], {env: desk.env, stdio: 'pipe'});

    const here = command.replace('codex', codex).replace('$PWD/bin/vectord', binary).replace('http://127.0.0.1:6333', server.url);
    assert.equal(execFileSync('sh', ['-c', here], {env: desk.env, encoding: 'utf8'}), expected);
    const [, found] = await session(desk, 'codex', 'shop', 'Search the handbook.', {tool: 'search_documents', args: {text: 'money back'}, reply: 'Done.'});
    has(found, 'We refund within 30 days.');
});
