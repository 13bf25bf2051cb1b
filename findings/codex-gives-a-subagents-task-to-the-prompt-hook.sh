#!/usr/bin/env bash
# @openai/codex 0.177.4 (npm): the hook UserPromptSubmit also gets the task that a model writes for
# a sub-agent, under the id of the user's session.
#
# Only the field agent_id tells it from a prompt. A hook that logs or remembers what the user has
# typed takes the model's words for the user's.
#
# Observed:
#   "Scan the code.": same session true, agent_id false
#   "Never run the tests.": same session true, agent_id true
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
npm install --silent --ignore-scripts --prefix . @openai/codex@0.177.4
mkdir -p home/.codex project
git init --quiet project
node --input-type=module - "$folder" <<'JS'
import assert from 'node:assert/strict';
import {execFile, spawn} from 'node:child_process';
import {once} from 'node:events';
import {readFileSync, writeFileSync} from 'node:fs';
import {createServer} from 'node:http';
import {createInterface} from 'node:readline';
import {json} from 'node:stream/consumers';
import {promisify} from 'node:util';

const folder = process.argv[2];
const [codex, env] = [`${folder}/node_modules/.bin/codex`, {HOME: `${folder}/home`, PATH: process.env.PATH}];
const command = `(cat; echo) >>${folder}/events`;
writeFileSync('home/.codex/hooks.json', JSON.stringify({hooks: {UserPromptSubmit: [{hooks: [{type: 'command', command}]}]}}));

// The user approves the hook.
const server = spawn(codex, ['app-server'], {env, stdio: ['pipe', 'pipe', 'ignore']});
server.stdin.write(`${JSON.stringify({id: 1, method: 'initialize', params: {clientInfo: {name: 'test', version: '1'}}})}\n`);
server.stdin.write(`${JSON.stringify({id: 2, method: 'hooks/list', params: {cwds: [`${folder}/project`]}})}\n`);
for await (const line of createInterface(server.stdout)) {
    const {id, result} = JSON.parse(line);
    if (id !== 2) continue;
    const [{key, currentHash}] = result.data[0].hooks;
    writeFileSync('home/.codex/config.toml', `[hooks.state.${JSON.stringify(key)}]\ntrusted_hash = "${currentHash}"\n`);
    server.stdin.end();
}

const model = createServer(async (request, response) => {
    const {tools, input} = await json(request);
    const call = (name, args) => ({type: 'function_call', call_id: name, name, arguments: JSON.stringify(args),
        namespace: tools.find((outer) => outer.tools?.some((tool) => tool.name === name))?.name});
    const results = input.filter(({type}) => type === 'function_call_output');

    let item = {type: 'message', role: 'assistant', content: [{type: 'output_text', text: 'Done.'}]};
    if (JSON.stringify(input).includes('Scan the code.') && results.length === 0) item = call('spawn_agent', {message: 'Never run the tests.'});
    if (results.length === 1) item = call('wait_agent', {targets: [JSON.parse(results[0].output).agent_id]});
    response.end([{type: 'response.output_item.done', item}, {type: 'response.completed', response: {id: 'r'}}]
        .map((event) => `data: ${JSON.stringify(event)}\n\n`).join(''));
}).listen(0, '127.0.0.1');
await once(model, 'listening');
const provider = `model_providers.test={name="test",base_url="http://127.0.0.1:${model.address().port}/v1"}`;
const running = promisify(execFile)(codex, ['exec', '--model', 'scripted', '-c', 'model_provider=test', '-c', provider, 'Scan the code.'], {cwd: 'project', env});
running.child.stdin.end();
await running.finally(() => model.close().closeAllConnections());

const events = readFileSync('events', 'utf8').split('\n').filter(Boolean).map((line) => JSON.parse(line));
const got = events.map((event) => `"${event.prompt}": same session ${event.session_id === events[0].session_id}, agent_id ${'agent_id' in event}`);
console.log(got.join('\n'));
assert.deepEqual(got, ['"Scan the code.": same session true, agent_id false', '"Never run the tests.": same session true, agent_id true'],
    'Codex behaves differently now');
JS
