#!/usr/bin/env bash
# @google/gemini-cli 0.72.0 (npm): an MCP tool gets an argument that its schema forbids.
#
# The CLI adds wait_for_previous to the schema that the model sees, for its own order of calls. If
# the model sets it, the CLI passes it on. A server that checks its arguments then refuses the call.
#
# Observed, for a tool with the one argument "text" and additionalProperties false:
#   the model sees: text, wait_for_previous
#   the server gets: {"text":"hi","wait_for_previous":false}
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
npm install --silent --ignore-scripts --prefix . @google/gemini-cli@0.72.0
mkdir -p home/.gemini project
cat >server.mjs <<'JS'
import {writeFileSync} from 'node:fs';
import {createInterface} from 'node:readline';

const inputSchema = {type: 'object', properties: {text: {type: 'string'}}, additionalProperties: false};
for await (const line of createInterface(process.stdin)) {
    const {id, method, params} = JSON.parse(line);
    if (method === 'tools/call') writeFileSync(process.argv[2], JSON.stringify(params.arguments));
    const result = {
        'initialize': {protocolVersion: params?.protocolVersion, capabilities: {tools: {}}, serverInfo: {name: 'notes', version: '1'}},
        'tools/list': {tools: [{name: 'note', description: 'Takes a note.', inputSchema}]},
        'tools/call': {content: [{type: 'text', text: 'Noted.'}]},
    }[method];
    if (id !== undefined) console.log(JSON.stringify({jsonrpc: '2.0', id, result: result ?? {}}));
}
JS
node --input-type=module - "$folder" <<'JS'
import assert from 'node:assert/strict';
import {execFile} from 'node:child_process';
import {once} from 'node:events';
import {readFileSync, writeFileSync} from 'node:fs';
import {createServer} from 'node:http';
import {json} from 'node:stream/consumers';
import {promisify} from 'node:util';

const folder = process.argv[2];
writeFileSync('home/.gemini/trustedFolders.json', JSON.stringify({[`${folder}/project`]: 'TRUST_FOLDER'}));
writeFileSync('home/.gemini/settings.json', JSON.stringify({
    security: {auth: {selectedType: 'gemini-api-key'}},
    privacy: {usageStatisticsEnabled: false},
    mcpServers: {notes: {command: process.execPath, args: [`${folder}/server.mjs`, `${folder}/got.json`], trust: true}},
}));
let seen;
const model = createServer(async (request, response) => {
    const tool = (await json(request)).tools?.flatMap((one) => one.functionDeclarations ?? []).find(({name}) => name.endsWith('_note'));
    const part = tool && !seen ? {functionCall: {name: tool.name, args: {text: 'hi', wait_for_previous: false}}} : {text: 'Done.'};
    seen ??= tool && Object.keys(tool.parametersJsonSchema.properties).join(', ');
    response.end(`data: ${JSON.stringify({candidates: [{content: {role: 'model', parts: [part]}, finishReason: 'STOP'}]})}\n\n`);
}).listen(0, '127.0.0.1');
await once(model, 'listening');
const env = {HOME: `${folder}/home`, PATH: process.env.PATH, GEMINI_API_KEY: 'none', GOOGLE_GEMINI_BASE_URL: `http://127.0.0.1:${model.address().port}`};
const running = promisify(execFile)(`${folder}/node_modules/.bin/gemini`, ['--model', 'gemini-2.5-flash', '--prompt', 'Take a note.'], {cwd: 'project', env});
running.child.stdin.end();
await running.finally(() => model.close().closeAllConnections());

const got = readFileSync('got.json', 'utf8');
console.log(`the model sees: ${seen}\nthe server gets: ${got}`);
assert.deepEqual([seen, got], ['text, wait_for_previous', '{"text":"hi","wait_for_previous":false}'], 'Gemini CLI behaves differently now');
JS
