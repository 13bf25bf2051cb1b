#!/usr/bin/env bash
# @google/gemini-cli 0.72.0 (npm): a resumed session lacks the user's first prompt, if a SessionStart
# hook has added context to it.
#
# With --prompt, the CLI puts that context before the user's words. When it resumes the session, it
# drops the whole message, and keeps the reply. The context of a BeforeAgent hook does no such harm.
#
# Observed, in the request of the resumed session:
#   SessionStart: first prompt false, first reply true, context false
#   BeforeAgent: first prompt true, first reply true, context true
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
npm install --silent --ignore-scripts --prefix . @google/gemini-cli@0.72.0
node --input-type=module - "$folder" <<'JS'
import assert from 'node:assert/strict';
import {execFile} from 'node:child_process';
import {once} from 'node:events';
import {mkdirSync, writeFileSync} from 'node:fs';
import {createServer} from 'node:http';
import {text} from 'node:stream/consumers';
import {promisify} from 'node:util';

const folder = process.argv[2];
let last;
const model = createServer(async (request, response) => {
    last = await text(request);
    response.end(`data: ${JSON.stringify({candidates: [{content: {role: 'model', parts: [{text: 'Noted.'}]}, finishReason: 'STOP'}]})}\n\n`);
}).listen(0, '127.0.0.1');
await once(model, 'listening');

async function resumedWith(event) {
    const [home, project] = [`${folder}/${event}`, `${folder}/${event}/project`];
    mkdirSync(`${home}/.gemini`, {recursive: true});
    mkdirSync(project);
    writeFileSync(`${home}/.gemini/trustedFolders.json`, JSON.stringify({[project]: 'TRUST_FOLDER'}));
    writeFileSync(`${home}/.gemini/settings.json`, JSON.stringify({
        security: {auth: {selectedType: 'gemini-api-key'}},
        privacy: {usageStatisticsEnabled: false},
        hooks: {[event]: [{hooks: [{type: 'command', command: `cat ${home}/output.json`}]}]},
    }));

    const env = {HOME: home, PATH: process.env.PATH, GEMINI_API_KEY: 'none', GOOGLE_GEMINI_BASE_URL: `http://127.0.0.1:${model.address().port}`};
    const run = (additionalContext, ...args) => {
        writeFileSync(`${home}/output.json`, JSON.stringify({hookSpecificOutput: {hookEventName: event, additionalContext}}));
        const running = promisify(execFile)(`${folder}/node_modules/.bin/gemini`, ['--model', 'gemini-2.5-flash', ...args], {cwd: project, env});
        running.child.stdin.end();
        return running;
    };
    await run('It rains.', '--prompt', 'My name is Ada.');
    await run('', '--resume', 'latest', '--prompt', 'What is my name?');
    return `${event}: first prompt ${last.includes('name is Ada')}, first reply ${last.includes('Noted.')}, context ${last.includes('It rains.')}`;
}

const got = [await resumedWith('SessionStart'), await resumedWith('BeforeAgent')];
model.close().closeAllConnections();
console.log(got.join('\n'));
assert.deepEqual(got, ['SessionStart: first prompt false, first reply true, context false',
    'BeforeAgent: first prompt true, first reply true, context true'], 'Gemini CLI behaves differently now');
JS
