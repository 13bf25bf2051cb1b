#!/usr/bin/env bash
# @openai/codex 0.177.4 (npm): if the result of an MCP tool has structuredContent, the model does not
# get its text.
#
# A server that writes its answer for the model into content, and adds a few figures for programs,
# has the answer removed without a warning.
#
# Observed, for the text "Deploy on Fridays." in a direct call:
#   alone: the model gets the text
#   beside {"hits":1}: the model gets the structure
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
npm install --silent --ignore-scripts --prefix . @openai/codex@0.177.4
mkdir -p home/.codex
git init --quiet project
cat >server.mjs <<'JS'
import {createInterface} from 'node:readline';

const tool = {name: 'look', inputSchema: {type: 'object', properties: {both: {type: 'boolean'}}}, annotations: {readOnlyHint: true}};
for await (const line of createInterface(process.stdin)) {
    const {id, method, params} = JSON.parse(line);
    const result = {
        'initialize': {protocolVersion: params?.protocolVersion, capabilities: {tools: {}}, serverInfo: {name: 'notes', version: '1'}},
        'tools/list': {tools: [tool]},
        'tools/call': {content: [{type: 'text', text: 'Deploy on Fridays.'}], structuredContent: params?.arguments?.both ? {hits: 1} : undefined},
    }[method];
    if (id !== undefined) console.log(JSON.stringify({jsonrpc: '2.0', id, ...(result ? {result} : {error: {code: -32601, message: 'unknown'}})}));
}
JS
node --input-type=module - "$folder" <<'JS'
import assert from 'node:assert/strict';
import {execFile} from 'node:child_process';
import {once} from 'node:events';
import {writeFileSync} from 'node:fs';
import {createServer} from 'node:http';
import {json} from 'node:stream/consumers';
import {promisify} from 'node:util';

const folder = process.argv[2];
const calls = [false, true];
let outputs;
const model = createServer(async (request, response) => {
    const {input, tools} = await json(request);
    outputs = input.filter(({type}) => type === 'function_call_output').map(({output}) => JSON.stringify(output));
    const namespace = tools.find(({name}) => name?.includes('notes')).name;
    const item = outputs.length < calls.length
        ? {type: 'function_call', call_id: `c${outputs.length}`, namespace, name: 'look', arguments: JSON.stringify({both: calls[outputs.length]})}
        : {type: 'message', role: 'assistant', content: [{type: 'output_text', text: 'Done.'}]};
    response.end([{type: 'response.output_item.done', item}, {type: 'response.completed', response: {id: 'r'}}].map((event) => `data: ${JSON.stringify(event)}\n\n`).join(''));
}).listen(0, '127.0.0.1');
await once(model, 'listening');
writeFileSync('home/.codex/config.toml', `model = "scripted"
model_provider = "test"
model_providers.test = {name = "test", base_url = "http://127.0.0.1:${model.address().port}/v1"}
mcp_servers.notes = {command = "${process.execPath}", args = ["${folder}/server.mjs"], required = true, omit_tools_from = ["deferred"]}
`);
const running = promisify(execFile)(`${folder}/node_modules/.bin/codex`, ['exec', 'Look it up.'], {cwd: 'project', env: {HOME: `${folder}/home`, PATH: process.env.PATH}});
running.child.stdin.end();
await running.finally(() => model.close().closeAllConnections());

const got = outputs.map((output) => [output.includes('Fridays') && 'the text', output.includes('hits') && 'the structure'].filter(Boolean).join(' and '));
console.log(`alone: the model gets ${got[0]}\nbeside {"hits":1}: the model gets ${got[1]}`);
assert.deepEqual(got, ['the text', 'the structure'], 'Codex behaves differently now');
JS
