// Runs Codex, Gemini CLI, OpenCode and Claude Code with the configuration that vectord installs. Each has a home folder of its
// own, an empty environment and a scripted model.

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

// A model that has read so many tokens makes a host compact its history.
const fullContext = 59_500;

/**
 * For each host: what its user does besides installing vectord, how it runs a prompt in a new session or in the last one, and
 * the call that starts a sub-agent.
 */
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
        command: (url, prompt, resumes) => ({
            program: codex,
            args: ['exec', '--model', 'scripted', '-c', 'model_provider=test', '-c', `model_providers.test={name="test",base_url="${url}/v1"}`,
                '-c', 'model_auto_compact_token_limit=50000', ...(resumes ? ['resume', '--last'] : []), prompt],
        }),
        delegate: (message) => ['spawn_agent', {message}],
    },
    gemini: {
        prepare(desk) {
            desk.merge('.gemini/settings.json', {security: {auth: {selectedType: 'gemini-api-key'}}, privacy: {usageStatisticsEnabled: false}});
            writeFileSync(desk.path('.gemini/trustedFolders.json'), JSON.stringify({[desk.project]: 'TRUST_FOLDER'}));
        },
        command: (url, prompt, resumes) => ({
            program: installed('.bin/gemini'),
            args: ['--model', 'gemini-2.5-flash', ...(resumes ? ['--resume', 'latest'] : []), '--prompt', prompt],
            env: {GEMINI_API_KEY: 'none', GOOGLE_GEMINI_BASE_URL: url},
        }),
        delegate: (prompt) => ['invoke_agent', {agent_name: 'generalist', prompt}],
    },
    opencode: {
        prepare() {},
        command: (url, prompt, resumes) => ({
            program: installed(`opencode-${process.platform}-${process.arch}/bin/opencode`),
            args: ['run', '--model', 'test/scripted', ...(resumes ? ['--continue'] : []), prompt],
            env: {
                OPENCODE_DISABLE_MODELS_FETCH: '1',
                OPENCODE_CONFIG_CONTENT: JSON.stringify({provider: {test: {npm: '@ai-sdk/openai-compatible', options: {baseURL: `${url}/v1`},
                    models: {scripted: {limit: {context: 60_000, output: 1000}}}}}}),
            },
        }),
        delegate: (prompt) => ['task', {description: 'scan', prompt, subagent_type: 'general'}],
    },
    claude: {
        prepare(desk) {
            desk.merge('.claude/settings.json', {permissions: {allow: ['mcp__vectord']}});
        },
        command: (url, prompt, resumes) => ({
            program: installed(`@anthropic-ai/claude-code-${process.platform}-${process.arch}/claude`),
            args: ['--print', ...(resumes ? ['--continue'] : []), prompt],
            env: {ANTHROPIC_API_KEY: 'none', ANTHROPIC_BASE_URL: url, CLAUDE_CODE_DISABLE_NONESSENTIAL_TRAFFIC: '1'},
        }),
        delegate: (prompt) => ['Agent', {description: 'scan', prompt, subagent_type: 'general-purpose'}],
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
    desk.vectord = (...args) => execFileSync(binary, args, {env, encoding: 'utf8'});
    desk.merge = (name, more) => writeFileSync(path(name), JSON.stringify({...JSON.parse(readFileSync(path(name))), ...more}));
    t.after(() => {
        execFileSync(binary, ['mcp', 'stop'], {env});
        rmSync(home, {recursive: true, force: true, maxRetries: 3});
    });
    mkdirSync(path('shop/src'), {recursive: true});
    execFileSync('git', ['init', '--quiet', desk.project], {env});
    for (const name of names) {
        // A busy machine may need more than the two seconds that a person wants to wait.
        desk.vectord('mcp', 'install', name, '--remember', '--timeout', '50s');
        await hosts[name].prepare(desk);
    }
    return desk;
}

/** Runs one prompt, and returns the requests that the model has got. */
async function run(desk, host, {folder = 'shop', prompt, resumes = false}, script) {
    const model = await startModel(script);
    try {
        const {program, args, env} = hosts[host].command(model.url, prompt, resumes);
        const running = promisify(execFile)(program, args, {cwd: desk.path(folder), env: {...desk.env, ...env}});
        running.child.stdin.end();
        await running;
        return model.requests;
    } finally {
        model.stop();
    }
}

/** Runs one prompt in a new session, and returns what the model got before and after its call of a tool. */
async function session(desk, host, folder, prompt, {tool, args, reply}) {
    let calls = 0;
    const requests = await run(desk, host, {folder, prompt}, (_, offered) => (calls++ === 0 ? {tool: offered(tool), args} : {reply}));
    assert.equal(requests.length, 2);
    return requests.map((body) => JSON.stringify(body));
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

const count = (request, text) => JSON.stringify(request).split(text).length - 1;

/** Returns the part of a request that a provider caches: the system prompt and the first message of the user. */
function prefixOf({instructions, systemInstruction, system, input, messages, contents}) {
    const history = input ?? messages ?? contents;
    const first = history.findIndex((message) => count(message, 'Which is the staging host?') > 0);
    // Claude Code moves its marks for the cache, and sends a single text without a list.
    const texts = JSON.stringify([instructions, systemInstruction, system, history.slice(0, first + 1)]).match(/"(?:\\.|[^"\\])*"/g);
    return texts.filter((text) => text.includes('long-term memory'));
}

/** Returns a script that gives a task to a sub-agent, and waits for it. */
function delegating(host, prompt, task) {
    const [name, args] = hosts[host].delegate(task);
    let calls = 0;
    return (request, offered) => {
        if (!request.includes(prompt)) {
            const [tool, result] = [offered('complete_task'), 'The team pushes with force.'];
            return tool ? {tool, args: {result}} : {reply: result};
        }
        const child = request.match(/agent_id\\":\\"([\w-]+)/)?.[1];
        if (++calls === 1) return {tool: offered(name), args};
        if (calls === 2 && child && offered('wait_agent')) return {tool: offered('wait_agent'), args: {targets: [child]}};
        return {reply: 'The scan has found nothing of note.'};
    };
}

for (const host of Object.keys(hosts)) {
    test(`long: ${host} goes through a second prompt, a sub-agent and a compaction`, needsModel, async (t) => {
        const [rule, memory, task] = ['Never push to main', 'staging host is heron', 'Never run the tests.'];
        const desk = await newDesk(t, host);
        const say = async (prompt, {resumes = true, tokens} = {}) => {
            const answer = (request) => ({reply: 'I will look into it.', tokens: request.includes(prompt) ? tokens : undefined});
            return (await run(desk, host, {prompt, resumes}, answer)).at(-1);
        };
        await session(desk, host, 'shop', `Our ${memory}.`, {tool: 'remember', args: {text: `${rule}.`, pinned: true}, reply: 'Noted.'});

        const first = await say('Which is the staging host?', {resumes: false});
        const second = await say('Restart the staging host, please.');
        assert.deepEqual([first, second].flatMap((request) => [count(request, rule), count(request, memory)]), [1, 1, 1, 1]);
        assert.deepEqual(prefixOf(second), prefixOf(first));

        const prompt = 'Let a helper scan the code.';
        const child = (await run(desk, host, {prompt, resumes: true}, delegating(host, prompt, task))).find((request) => count(request, prompt) === 0);
        assert.equal(count(child, rule), host === 'gemini' ? 0 : 1); // it has no hook for sub-agents

        if (host !== 'gemini') { // nor one after a compaction
            await say(host === 'claude' ? '/compact' : 'Read all the old logs.', {tokens: fullContext});
            const after = await say('Restart the staging host again.');
            assert.deepEqual([count(after, rule), count(after, 'Last said in this session')], [1, 1]);
        }

        // The hook and the import store the same, and nothing that a model or the host has written as the user's.
        const texts = () => desk.vectord('memories', 'list', '--all', '--json', '--limit', '0', '--url', 'local').match(/"text":"(?:\\.|[^"\\])*"/g);
        const hooked = texts();
        assert.doesNotMatch(hooked.join(), /Never run the tests|with force|long-term memory|Chat/);
        assert.match(desk.vectord('mcp', 'import'), /: 0 new messages from 0 sessions, 0 skipped/);
        desk.vectord('mcp', 'forget', '--project', desk.project, '--yes');
        desk.vectord('mcp', 'import');
        assert.deepEqual(new Set(texts()), new Set(hooked.filter((text) => !text.includes(rule))));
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
