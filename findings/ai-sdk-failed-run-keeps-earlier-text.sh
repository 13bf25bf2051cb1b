#!/usr/bin/env bash
# ai 7.1.5 (npm): if a later model call of streamText fails, result.text is an earlier call's text.
#
# A failure of the first call rejects result.text, and generateText rejects for any call. So code
# that awaits result.text seems to handle errors, and then takes "Let me check." for the answer.
#
# Observed, for an agent that says "Let me check." and calls a tool:
#   streamText, call 1 fails: rejects
#   streamText, call 2 fails: "Let me check."
#   generateText, call 2 fails: rejects
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
npm install --silent --ignore-scripts --prefix . ai@7.1.5 zod@4.6.7
node --input-type=module - <<'JS'
import assert from 'node:assert/strict';
import {generateText, isStepCount, streamText, tool} from 'ai';
import {MockLanguageModelV4, simulateReadableStream} from 'ai/test';
import {z} from 'zod';

const call = {type: 'tool-call', toolCallId: '1', toolName: 'check', input: '{}'};
const end = {finishReason: {unified: 'tool-calls'}, usage: {inputTokens: {}, outputTokens: {}}};
const text = ['start', 'delta', 'end'].map((kind) => ({type: `text-${kind}`, id: '1', delta: 'Let me check.'}));

async function run(generate, failing) {
    let calls = 0;
    const reply = async () => {
        if (++calls === failing) throw new Error('the provider is down');
        const stream = simulateReadableStream({chunks: [...text, call, {type: 'finish', ...end}]});
        return {stream, content: [{type: 'text', text: 'Let me check.'}, call], warnings: [], ...end};
    };
    const model = new MockLanguageModelV4({doStream: reply, doGenerate: reply});
    const tools = {check: tool({inputSchema: z.object({}), execute: () => 'paid'})};
    const settings = {model, tools, prompt: 'Is it paid?', stopWhen: isStepCount(5), onError() {}};
    const outcome = await (async () => (await generate(settings)).text)().then(JSON.stringify, () => 'rejects');
    console.log(`${generate.name}, call ${failing} fails: ${outcome}`);
    return outcome;
}

const outcomes = [await run(streamText, 1), await run(streamText, 2), await run(generateText, 2)];
assert.deepEqual(outcomes, ['rejects', '"Let me check."', 'rejects'], 'the AI SDK behaves differently now');
JS
