// The adapter for the AI SDK, with the real SDK and a local stand-in for the model's API.

import assert from 'node:assert/strict';
import {execFile} from 'node:child_process';
import {once} from 'node:events';
import {mkdir, mkdtemp, readFile, rm, symlink, writeFile} from 'node:fs/promises';
import {createServer} from 'node:http';
import {tmpdir} from 'node:os';
import {join} from 'node:path';
import {json} from 'node:stream/consumers';
import {test} from 'node:test';
import {promisify} from 'node:util';
import {createOpenAICompatible} from '@ai-sdk/openai-compatible';
import * as ai from 'ai';
import {MockLanguageModelV4} from 'ai/test';
import {delegationTool, generate, generateText} from 'vectord/ai';
import {z} from 'zod';
import {Client, currentTask, local, Retry} from '../dist/index.js';
import {atEnd, eventually, gate, needsModel, startGroup, startProgram} from './server.js';
import {answer, client, deploy, errorOf, newQueue, server, settled, start, useServer} from './tasks.js';

useServer();

// Replies of the model.

function send(response, delta, reason) {
    const chunk = {id: 'chat', created: 1, model: 'small', choices: [{index: 0, delta, finish_reason: reason}]};
    response.write(`data: ${JSON.stringify(chunk)}\n\n`);
}

const begins = (...words) => (response) => words.forEach((content) => send(response, {content}));
const says = (...words) => (response) => {
    begins(...words)(response);
    send(response, {}, 'stop');
    response.end('data: [DONE]\n\n');
};
/** Calls tools, with the same ids in each turn. */
const calls = (...names) => callsWith(...names.map((name) => [name, {item: 'tea'}]));
const callsWith = (...pairs) => (response) => {
    const callOf = ([name, input], index) => ({index, id: `call-${index}`, function: {name, arguments: JSON.stringify(input)}});
    send(response, {content: 'Wait. ', tool_calls: pairs.map(callOf)}, 'tool_calls');
    response.end('data: [DONE]\n\n');
};
const fails = (status, headers) => (response) => response.writeHead(status, headers).end(`{"error":{"message":"status ${status}"}}`);

/** Starts an API that gives each reply once. It records the chats, and the paths of other calls. */
async function startModel(t, ...replies) {
    const [chats, paths] = [[], []];
    const api = createServer(async (request, response) => {
        if (request.method === 'GET') return response.end(`done ${paths.push(request.url)}`);
        chats.push((await json(request)).messages);
        (replies.shift() ?? fails(400))(response);
    }).listen(0, '127.0.0.1');
    await once(api, 'listening');
    atEnd(t, () => api.close().closeAllConnections());
    const baseURL = `http://127.0.0.1:${api.address().port}`;
    const results = () => chats.at(-1).filter(({role}) => role === 'tool').map(({content}) => content);
    return {model: createOpenAICompatible({name: 'local', baseURL, supportsStructuredOutputs: true})('small'), baseURL, chats, paths, results};
}

const tool = (execute, more) => ai.tool({inputSchema: z.object({item: z.string()}), execute, ...more});
const loop = {prompt: 'Buy tea', stopWhen: ai.isStepCount(9)};

const startText = (t, ...what) => start(t, async (task) => (await generateText(task, ...what)).text);
const stepsOf = async (id) => (await client.tasks.steps(id)).map(({name}) => name).sort();

/** Returns the chunks of a task that no later try has taken back. */
async function chunksOf(id) {
    let events = [];
    for await (const event of client.tasks.stream(id)) {
        if (event.type === 'chunk') events.push(event);
        if (event.type === 'attempt') events = events.filter(({step}) => step !== event.step);
    }
    return events.map(({chunk}) => chunk);
}

test('long: a killed worker repeats only the call that was running', async (t) => {
    const {baseURL, chats, paths, results} = await startModel(t, calls('find', 'find'), calls('pay'), begins('Lost'), says('Paid ', 'for tea.'));
    await client.queues.set('shop', {leaseSeconds: 5, backoff: {initialMs: 1}});
    const startShop = () => {
        const worker = startProgram('shop.js', server.url, baseURL);
        atEnd(t, () => worker.kill('SIGKILL') && worker.ended);
        return worker;
    };
    const first = startShop();
    const id = await client.tasks.submit('shop', 'Buy tea');
    await answer(id, 'agent/approval 2.1 pay', 'approve');
    for await (const {chunk} of client.tasks.stream(id)) if (chunk === 'Lost') break;
    first.kill('SIGKILL');
    startShop();
    assert.equal(await client.tasks.result(id), 'Paid for tea.');
    assert.deepEqual([paths, chats.length, results().sort()], [['/find', '/find', '/pay'], 4, ['done 1', 'done 2', 'done 3']]);
    assert.deepEqual(chats[3], chats[2]);
    assert.deepEqual(await chunksOf(id), ['Wait. ', 'Wait. ', 'Paid ', 'for tea.']);
});

test('the model gets the same chats as without a task', async (t) => {
    const replies = [calls('slow', 'fast', 'broken', 'counts', 'unknown'), calls('fast'), says('Done.')];
    const [plain, durable] = [await startModel(t, ...replies), await startModel(t, ...replies)];
    let broken = 0;
    const tools = (ran = gate()) => ({
        slow: tool(() => ran.opened),
        fast: tool(() => (ran.open(), {at: new Date(0)})),
        broken: tool(() => Promise.reject(new RangeError('sold out')).finally(() => broken++)),
        counts: tool(async function* () {
            yield* [1, 2];
        }),
    });
    await ai.streamText({...loop, model: plain.model, tools: tools()}).consumeStream();
    const id = await startText(t, {...loop, model: durable.model, tools: tools()});
    assert.equal(await client.tasks.result(id), 'Done.');
    assert.deepEqual([durable.chats, broken], [plain.chats, 2]);
    const called = ['1.1 slow', '1.2 fast', '1.3 broken', '1.4 counts', '2.1 fast'].map((call) => `tool ${call} b5dc57`);
    const names = ['model 1', 'model 2', 'model 3', 'results 1', ...called];
    assert.deepEqual(await stepsOf(id), names.map((name) => `agent/${name}`));
});

test('approvals are questions, and their rules run once', async (t) => {
    const {model, chats, results} = await startModel(t, calls('pay', 'ship', 'find'), says('Done.'));
    const ran = [];
    const tools = {
        pay: tool(() => ran.push('pay'), {needsApproval: () => ran.push('rule') === 1}),
        ship: tool(() => ran.push('ship') && 'shipped', {needsApproval: true}),
        find: tool(() => ran.push('find')),
    };
    const agent = new ai.ToolLoopAgent({id: 'shop', model, tools, toolApproval: {find: 'denied'}, onError: () => ran.push('onError')});
    const id = await start(t, async (task) => (await generate(task, agent, {prompt: 'Buy tea'})).steps.length);
    const {question, choices} = await answer(id, 'shop/approval 1.1 pay', 'deny');
    assert.deepEqual([question, choices], [{id: question.id, tool: 'pay', arguments: {item: 'tea'}}, ['approve', 'deny']]);
    await answer(id, 'shop/approval 1.2 ship', 'approve');
    assert.equal(await client.tasks.result(id), 2);
    assert.deepEqual([ran, chats.length], [['rule', 'ship'], 2]);
    assert.deepEqual(results().map((text) => (/denied/.test(text) ? 'denied' : text)).sort(), ['denied', 'denied', 'shipped']);
});

// The rule for the tool before and after a deployment, and how the task goes on. People deny all calls.
for (const [what, before, after, outcome] of [
    ['an open question', 'user-approval', undefined, 'denied'],
    ['a denial', 'user-approval', undefined, 'denied'],
    ['a denial after a rule', () => 'user-approval', undefined, 'denied'],
    ['a payment', undefined, 'user-approval', 'paid'],
    ['a refusal', 'denied', undefined, 'parked'],
]) {
    test(`${what} holds after a deployment`, async (t) => {
        const {model} = await startModel(t, calls('pay'), says('Done.'));
        let [rule, paid] = [before, 0];
        const id = await start(t, async (task) => {
            await generateText(task, {...loop, model, toolApproval: {pay: rule}, tools: {pay: tool(() => ++paid)}});
            await task.receive('next');
        });
        const until = (check) => eventually(async () => check(await client.tasks.get(id)));
        if (outcome === 'denied') {
            await until(({status}) => status === 'input_required');
            if (what === 'an open question') rule = after;
            await answer(id, 'agent/approval 1.1 pay', 'deny');
        }
        await until(({status}) => status === 'blocked');
        const steps = await stepsOf(id);
        rule = after;
        await client.tasks.send(id, 'thanks');
        await until(({status, parked}) => (outcome === 'parked' ? parked : status === 'completed'));
        assert.deepEqual([paid, await stepsOf(id)], [outcome === 'paid' ? 1 : 0, steps]);
    });
}

test('a run is parked if a tool that it has called is gone', async (t) => {
    const {model} = await startModel(t, calls('pay'), says('Done.'));
    let name = 'pay';
    const id = await start(t, async (task) => {
        await generateText(task, {...loop, model, tools: {[name]: tool(() => 'paid')}});
        await task.receive('next');
    });
    await eventually(async () => (await client.tasks.get(id)).status === 'blocked');
    name = 'charge';
    await client.tasks.send(id, 'thanks');
    await eventually(async () => (await client.tasks.get(id)).parked);
});

test('after a rerun, only the same call has the same idempotency key', async (t) => {
    const pays = (json) => (response) => {
        send(response, {tool_calls: [{index: 0, id: `call-${json.length}`, function: {name: 'pay', arguments: json}}]}, 'tool_calls');
        response.end('data: [DONE]\n\n');
    };
    const {model} = await startModel(t, ...['{"item":"tea"}', '{"item": "tea"}', '{"item":"milk"}'].flatMap((json) => [pays(json), says('Done.')]));
    const keys = [];
    const pay = tool(() => currentTask().step('key', ({idempotencyKey}) => keys.push(idempotencyKey)));
    const id = await startText(t, {...loop, model, tools: {pay}});
    for (let run = 1; await client.tasks.result(id) && run < 3; run++) await client.tasks.rerun(id, 'agent/model 1');
    assert.deepEqual([keys.length, keys[0] === keys[1], keys[1] === keys[2]], [3, true, false]);
});

test('one function may decide all approvals', async (t) => {
    const {model, results} = await startModel(t, calls('find', 'pay'), says('Done.'));
    const toolApproval = ({toolCall}) => (toolCall.toolName === 'pay' ? {type: 'user-approval'} : undefined);
    const id = await startText(t, {...loop, model, toolApproval, tools: {find: tool(() => 'found'), pay: tool(() => 'paid')}});
    await answer(id, 'agent/approval 1.2 pay', 'approve');
    await client.tasks.result(id);
    assert.deepEqual(results(), ['found', 'paid']);
});

test('a model call is retried after a 429, a 500 and a stream that breaks off', async (t) => {
    const endsEarly = (response) => (begins('Refund 1')(response), response.end());
    const loses = (response) => (begins('Refund 10')(response), response.socket.end());
    const {model} = await startModel(t, fails(429, {'retry-after': '0'}), fails(500), endsEarly, loses, says('Refund 100'));
    const id = await startText(t, {...loop, model});
    assert.equal(await client.tasks.result(id), 'Refund 100');
    assert.deepEqual(await chunksOf(id), ['Refund 100']);
});

test('a later model call fails the task, and a rerun goes on from it', async (t) => {
    const {model, chats} = await startModel(t, calls('pay'), fails(400), fails(400), says('Paid.')); // with a stream and without
    let paid = 0;
    const id = await startText(t, {...loop, model, tools: {pay: tool(() => ++paid)}});
    const {message, step} = await errorOf(id);
    assert.deepEqual([message, step], ['status 400', 'agent/model 2']);
    await client.tasks.rerun(id, step);
    assert.deepEqual([await client.tasks.result(id), paid, chats.length], ['Paid.', 1, 4]);
});

test('a model that can only stream fails with its own refusal', async (t) => {
    const refusal = new ai.APICallError({message: 'wrong key', url: '', requestBodyValues: {}, statusCode: 401});
    const model = new MockLanguageModelV4({doStream: () => Promise.reject(refusal)});
    assert.equal((await errorOf(await startText(t, {...loop, model}))).message, 'wrong key');
});

test('a long backoff frees the worker, and the SDK does not see it', async (t) => {
    const busy = tool(() => Promise.reject(new Retry('busy', {after: '1h'})));
    for (const reply of [calls('busy'), fails(429, {'retry-after': '3600'})]) {
        const {model, chats} = await startModel(t, reply);
        const [ended, seen] = [gate(), []];
        const note = (event) => void seen.push(event);
        const settings = {...loop, model, tools: {busy}, onToolExecutionEnd: note, onStepEnd: note, onStepError: note};
        await start(t, (task) => generateText(task, settings).catch(ended.open));
        assert.deepEqual([(await ended.opened).name, seen, chats.length], ['Suspended', [], 1]);
    }
});

test('long: a cancellation stops a model call and a tool', async (t) => {
    for (const inTool of [false, true]) {
        const [began, stopped, ended] = [gate(), gate(), gate()];
        const hangs = (response) => began.open(response.on('close', stopped.open));
        const {model, chats} = await startModel(t, inTool ? calls('wait') : hangs);
        const wait = tool(async (_, {abortSignal}) => {
            began.open();
            stopped.open(await once(abortSignal, 'abort'));
            abortSignal.throwIfAborted();
        });
        const id = await start(t, (task) => generateText(task, {...loop, model, tools: {wait}}).finally(ended.open));
        await began.opened;
        await client.tasks.cancel(id);
        await Promise.all([stopped.opened, ended.opened]);
        await assert.rejects(client.tasks.result(id), {name: 'TaskCancelled'});
        assert.equal(chats.length, 1);
    }
});

test('a task that is cancelled during a question can undo its work', async (t) => {
    const {model, chats} = await startModel(t, calls('pay'));
    const [undone, tools] = [gate(), {pay: tool(() => 'paid', {needsApproval: true})}];
    const undo = (task, error) => task.step('undo', () => undone.open(error.name), {undo: true});
    const id = await start(t, (task) => generateText(task, {...loop, model, tools}).catch((error) => undo(task, error)));
    await eventually(async () => (await client.tasks.get(id)).status === 'input_required');
    await client.tasks.cancel(id);
    assert.deepEqual([await undone.opened, chats.length], ['TaskCancelled', 1]);
});

test('the options of steps give a model a timeout, and a tool retries with one key', async (t) => {
    const model = new MockLanguageModelV4({doStream: () => gate().opened});
    const late = await startText(t, {...loop, model, maxRetries: 0}, {model: {timeout: 1}});
    assert.equal((await errorOf(late)).code, 'timeout');

    const [other, keys] = [await startModel(t, calls('pay'), says('Paid.')), []];
    const pay = tool(() => currentTask().step('pay', ({idempotencyKey}) => assert.equal(keys.push(idempotencyKey), 2)));
    await client.tasks.result(await startText(t, {...loop, model: other.model, tools: {pay}}, {tools: {pay: {retries: 1}}}));
    assert.deepEqual(keys, [keys[0], keys[0]]);
});

test('a result that is no JSON fails the task, and does not reach the model', async (t) => {
    const {model, chats} = await startModel(t, calls('scan'));
    const id = await startText(t, {...loop, model, tools: {scan: tool(() => ({next: () => 1}))}});
    assert.deepEqual([(await errorOf(id)).code, chats.length], ['invalid_result', 1]);
});

test('a tool can run an agent that asks', async (t) => {
    const {model, chats, results} = await startModel(t, calls('buyer'), calls('pay'), says('Paid.'), says('Done.'));
    const buyer = new ai.ToolLoopAgent({id: 'buyer', model, tools: {pay: tool(() => 'paid', {needsApproval: true})}});
    const id = await start(t, async (task) => {
        const tools = {buyer: tool(async ({item}) => (await generate(task, buyer, {prompt: item})).text)};
        return (await generateText(task, {...loop, model, tools})).text;
    });
    await answer(id, 'agent/tool 1.1 buyer b5dc57 > buyer/approval 1.1 pay', 'approve');
    assert.deepEqual([await client.tasks.result(id), results(), chats.length], ['Done.', ['Paid.'], 4]);
});

/** Returns the events of a task that have a chunk, and numbers the ids of calls. */
async function eventsOf(id) {
    await client.tasks.result(id);
    const events = (await Array.fromAsync(client.tasks.stream(id))).filter(({chunk}) => chunk);
    const ids = [...new Set(events.map(({chunk}) => chunk.id).filter(Boolean))];
    return events.map(({type, source, chunk}) => [type, source, chunk.id ? {...chunk, id: ids.indexOf(chunk.id)} : chunk]);
}

test('the stream has each call, and its outcome as the model reads it', async (t) => {
    const tools = {
        find: tool(() => 'x'.repeat(50_000)),
        secret: tool(() => 'key', {toModelOutput: () => ({type: 'text', value: 'hidden'})}),
        broken: tool(() => Promise.reject(new RangeError('sold out'))),
    };
    const f = async (stream, want) => {
        const {model} = await startModel(t, calls('find'), calls('secret', 'broken'), says('Done.'));
        assert.deepEqual(await eventsOf(await startText(t, {...loop, model, tools}, {name: 'shop', stream})), want);
    };

    const [wait, done] = [['chunk', 'shop', 'Wait. '], ['chunk', 'shop', 'Done.']];
    const call = (id, tool) => ['tool_call', 'shop', {id, tool, arguments: {item: 'tea'}}];
    const result = (id, tool, fields) => ['tool_result', tool, {id, tool, ...fields}];
    await f(false, []);
    await f('text', [wait, wait, done]);
    await f(true, [
        wait, call(0, 'find'), result(0, 'find', {result: 'x'.repeat(8192), truncated: true}),
        wait, call(1, 'secret'), call(2, 'broken'),
        result(1, 'secret', {result: 'hidden'}), result(2, 'broken', {error: 'RangeError: sold out'}),
        done,
    ]);
});

test('an approval may give a reason or change the arguments', async (t) => {
    const {model, chats, results} = await startModel(t, calls('pay', 'pay', 'pay', 'pay'), says('Done.'));
    const paid = [];
    const toolApproval = {pay: ({item}) => (item === 'gold' ? {type: 'denied', reason: 'Never gold.'} : 'user-approval')};
    const id = await startText(t, {...loop, model, toolApproval, tools: {pay: tool(({item}) => paid.push(item) && 'paid')}});

    await answer(id, 'agent/approval 1.1 pay', {type: 'deny', message: 'Too dear.'});
    for (const [i, item] of ['milk', 7, 'gold'].entries()) {
        await answer(id, `agent/approval 1.${i + 2} pay`, {type: 'approve', arguments: {item}});
    }

    const events = (await eventsOf(id)).map(([, , chunk]) => chunk);
    assert.deepEqual(paid, ['milk']);
    assert.match(results().join('|'), /^Too dear\.\|paid\|.*they are invalid: item: [^{]*expected string[^{]*\|Never gold\.$/s);
    assert.equal(chats[1][1].tool_calls[1].function.arguments, '{"item":"milk"}');
    assert.deepEqual(events.filter(({id}) => id === 0).at(-1), {id: 0, tool: 'pay', denied: 'Too dear.'});
    assert.deepEqual(events.filter(({id}) => id === 1).map((chunk) => chunk.result ?? chunk.arguments.item), ['tea', 'milk', 'paid']);
});

test('a tool delegates, and the model reads why a job has no result', needsModel, async (t) => {
    const jobs = ['Pay the money for order 7 back', 'Compose a sonnet about autumn leaves', ' '];
    const {model, chats, results} = await startModel(t, callsWith(...jobs.map((job) => ['delegate', {job}])), says('Done.'));
    const run = async (task) => (await generateText(task, {...loop, model, tools: {delegate: delegationTool()}})).text;
    const id = await start(t, run, {'Refunds payments for orders': (job) => `done: ${job}`});

    assert.deepEqual([await client.tasks.result(id), chats.length], ['Done.', 2]);
    assert.match(results().join('|'), /^done: Pay the money for order 7 back\|.*nobody fits.*\|.*needs a text/);
});

test('a replay fails if it cannot restore what a tool has put into a context', async (t) => {
    class Counter {
        #count = 0;
        add() {
            this.#count++;
        }
        get count() {
            return this.#count;
        }
    }

    const f = async (newContext, change, field) => {
        const {model} = await startModel(t, calls('open'), says('Done.'));
        const open = tool((_, {context}) => void change(context));
        const id = await start(t, async (task) => {
            await generateText(task, {...loop, model, tools: {open}, toolsContext: {open: newContext()}});
            await task.sleep('replay', 1);
        });

        const {code, message} = await errorOf(id);
        assert.equal(code, 'not_durable');
        assert.ok(message.includes(`toolsContext.open.${field}`), message);
    };
    await f(() => ({}), (context) => (context.close = () => {}), 'close');
    await f(() => new Counter(), (counter) => counter.add(), 'count');
});

/** Says the last message of its prompt, and counts its calls. */
function echoModel() {
    const finishReason = {unified: 'stop'};
    const doGenerate = async ({prompt}) => ({content: [{type: 'text', text: prompt.at(-1).content[0].text}], finishReason, usage: {inputTokens: {}, outputTokens: {}}, warnings: []});
    return new MockLanguageModelV4({doGenerate});
}

test('parallel runs find their own steps in any order', async (t) => {
    const model = echoModel();
    const id = await start(t, async (task) => {
        const prompts = task.hasStep('replay') ? ['Milk?', 'Tea?', 'Tea?'] : ['Tea?', 'Tea?', 'Milk?'];
        const results = await Promise.all(prompts.map((prompt) => generateText(task, {model, prompt})));
        await task.sleep('replay', 1);
        return results.map(({text}) => text);
    });
    assert.deepEqual([await client.tasks.result(id), model.doGenerateCalls.length], [['Milk?', 'Tea?', 'Tea?'], 3]);
});

test('a run that a replay could swap is refused before it begins', async (t) => {
    const f = async (run, want, calls) => {
        const model = echoModel();
        const ask = (task, settings, options) => generateText(task, {model, prompt: 'Pay', ...settings}, options);
        const {status, error} = await settled(await start(t, async (task) => void (await run(task, ask))));
        assert.match(status === 'failed' ? `${error.code}: ${error.message}` : status, want);
        assert.ok(model.doGenerateCalls.length <= calls, `got ${model.doGenerateCalls.length} calls, want at most ${calls}`);
    };
    const shop = (name) => ({runtimeContext: {pay: () => name}});
    const late = (task) => once(task.signal, 'abort');
    const connect = () => new Promise(setImmediate);

    // The twin of the first run has not begun, and may never begin before a crash.
    await f((task, ask) => Promise.all([late(task), connect().then(() => ask(task, shop('south')))]), /^not_durable.*class Function/, 0);
    await f(async (task, ask) => {
        const [north, south] = [late(task), ask(task, shop('south'))];
        south.catch((error) => task.park(error.message)).catch(() => {});
        await north;
    }, /queued/, 0);
    await f((task, ask) => Promise.all([1, 2].map(() => ask(task, {tools: {pay: tool(() => {})}}))), /^not_durable.*other objects/, 1);
    await f((task, ask) => Promise.race(['north', 'south'].map((name) => ask(task, shop(name)))), /^not_durable/, 1);
    await f((task, ask) => Promise.all(['A', 'B'].map((prompt) => ask(task, {prompt}, {name: 'one'}))), /^not_durable.*same name/, 1);

    await f((task, ask) => Promise.all(['north', 'south'].map((name) => ask(task, shop(name), {name}))), /completed/, 2);
    await f(async (task, ask) => {
        for (const name of ['north', 'south']) await connect().then(() => ask(task, shop(name)));
        await task.step('outer', async () => (await ask(task, shop('west'))).text, {hasSteps: true});
    }, /completed/, 3);
});

test('an agent with a client needs no name in sequential code, nor in parallel tools', async (t) => {
    const {model, results} = await startModel(t, callsWith(['ask', {item: 'tea'}], ['ask', {item: 'milk'}]), says('Done.'));
    const runtimeContext = {send: () => {}};
    const helper = new ai.ToolLoopAgent({model: echoModel(), runtimeContext, prepareCall: (call) => new Promise(setImmediate).then(() => call)});
    const ask = tool(async ({item}) => (await generate(currentTask(), helper, {prompt: item})).text);

    const id = await start(t, async (task) => {
        await task.sleep('replay', 1);
        return (await generate(task, new ai.ToolLoopAgent({model, tools: {ask}, runtimeContext}), {prompt: 'Go'})).text;
    });
    assert.deepEqual([await client.tasks.result(id), results()], ['Done.', ['tea', 'milk']]);
});

test('long: the same code gets no answer to another question', {concurrency: true}, async (t) => {
    const f = (settingsFor, options, want) => t.test(String(settingsFor), async (t) => {
        const model = echoModel();
        const {parked, result} = await settled(await start(t, async (task) => {
            const {text} = await generateText(task, {model, prompt: 'Hi', ...settingsFor(task.hasStep('replay') ? 'Alice' : 'Bob')}, options);
            await task.sleep('replay', 1);
            return text;
        }));
        assert.deepEqual([parked ? 'parked' : result, model.doGenerateCalls.length], [want, 1]);
    });

    await Promise.all([
        f((name) => ({prompt: name}), {}, 'parked'),
        f((name) => ({instructions: name}), {}, 'parked'),
        f((name) => ({runtimeContext: {user: {name}}}), {}, 'parked'),
        f((name) => ({tools: {balance: {...tool(() => 0), description: name}}}), {}, 'parked'),
        f(() => ({runtimeContext: {user: 'Bob'}}), {}, 'Hi'),
        f((name) => ({prompt: name}), {name: 'greeting'}, 'Bob'),
    ]);
});

test('long: new code goes on with a stored run, or is parked before it pays', async (t) => {
    const f = async (runs, want) => {
        const [queue, model] = [await newQueue(), echoModel()];
        const code = (list) => async (task) => {
            for (const [{prompt = 'Hi', ...settings}, options] of list) await generate(task, new ai.ToolLoopAgent({model, id: 'clerk', ...settings}), {prompt}, options);
            await task.ask('Done?');
        };

        const first = deploy(t, queue, '1', code([[{}]]));
        const id = await client.tasks.submit(queue, null, {type: 'main'});
        await settled(id);
        await first.stop();
        await client.tasks.answer(id, 'yes');

        deploy(t, queue, '2', code(runs));
        const {parked, error, status} = await settled(id);
        assert.deepEqual([parked ? error.step : status, model.doGenerateCalls.length], want);
    };

    const parked = ['clerk/model 1', 1];
    await f([[{instructions: 'Be brief.'}]], ['completed', 1]);
    await f([[{prompt: 'Hello'}]], parked);
    await f([[{id: 'teller'}]], parked);
    await f([[{}, {name: 'greeting'}]], parked);
    await f([[{id: 'teller'}, {name: 'clerk'}]], ['completed', 1]);
    await f([[{id: 'guard', prompt: 'Safe?'}, {name: 'guard'}], [{}]], ['completed', 2]);
    await f([[{prompt: 'Safe?'}, {isNew: true}], [{}]], ['completed', 2]);
});

test('a stream that its provider closes without a reason is a failed try', async (t) => {
    const reasons = [{unified: 'other', raw: undefined}, {unified: 'other', raw: 'paused'}];
    const doStream = async () => {
        const finish = {type: 'finish', finishReason: reasons.shift(), usage: {inputTokens: {}, outputTokens: {}}};
        return {stream: ReadableStream.from([{type: 'text-delta', id: '0', delta: reasons.length > 0 ? 'Take both' : 'Take both, apart.'}, finish])};
    };
    assert.equal(await client.tasks.result(await startText(t, {...loop, model: new MockLanguageModelV4({doStream})})), 'Take both, apart.');
});

test('a redrive repeats a failed call of the model, although a hook has seen its error', async (t) => {
    const {model} = await startModel(t, fails(400), fails(400), says('Done.'));
    let errors = 0;
    const id = await startText(t, {...loop, model, onStepError: () => errors++});
    await errorOf(id);
    await client.tasks.redrive((await client.tasks.get(id)).queue, [id]);
    assert.deepEqual([await client.tasks.result(id), errors], ['Done.', 1]);
});

test('an inner step that puts no data into a context is refused at once', async (t) => {
    const {model, chats} = await startModel(t, calls('open'), says('Done.'));
    const open = tool((_, {context}) => currentTask().step('connect', () => void (context.close = () => {})).catch(() => {}));
    const {code, message} = await errorOf(await startText(t, {...loop, model, tools: {open}, toolsContext: {open: {}}}));
    assert.deepEqual([code, message.includes('toolsContext.open.close'), chats.length], ['not_durable', true, 1]);
});

test('long: the archived task of the first release goes on', async (t) => {
    const folder = await mkdtemp(join(tmpdir(), 'vectord-archive-'));
    atEnd(t, () => rm(folder, {recursive: true, force: true}));
    await promisify(execFile)('tar', ['-xzf', join(import.meta.dirname, '../../../node/testdata/formats/server-4402955e.tar.gz'), '-C', folder]);
    const archived = await local({path: join(folder, 'data')});
    atEnd(t, () => archived.stop());

    const {tasks} = new Client(archived.url);
    const [{taskId}] = await Array.fromAsync(tasks.list({queue: 'typescript'}));
    const before = await tasks.steps(taskId);
    await tasks.answer(taskId, 'approve');
    startGroup(t, [process.execPath, join(import.meta.dirname, 'fixtures/archived.js')], {env: {...process.env, VECTORD_URL: archived.url}});

    assert.equal(await tasks.result(taskId), 'It is on its way.');
    const added = (await tasks.steps(taskId)).slice(before.length).map(({name}) => name);
    assert.match(added.join(), /^agent\/tool 2\.1 pay \w+,agent\/model 3$/);
});

test('a model with middleware streams word by word only on request', async (t) => {
    const model = ai.wrapLanguageModel({model: (await startModel(t, says('One ', 'two.'))).model, middleware: {}});
    assert.deepEqual(await chunksOf(await startText(t, {...loop, model}, {live: true})), ['One ', 'two.']);
});

test('a replay repeats no call of a second run, of another model or of a repair', async (t) => {
    const small = await startModel(t, calls('fnid'), says('Found.'));
    const large = await startModel(t, says('{"price"', ':3}'));
    let repairs = 0;
    const repairToolCall = async ({toolCall}) => ++repairs && {...toolCall, toolName: 'find'};
    const output = ai.Output.object({schema: z.object({price: z.number()})});
    const agent = new ai.ToolLoopAgent({model: small.model, output, prepareCall: (call) => ({...call, prepareStep: () => ({model: large.model})})});
    const id = await start(t, async (task) => {
        const {text} = await generateText(task, {...loop, model: small.model, tools: {find: tool(() => 'tea')}, repairToolCall});
        const result = await generate(task, agent, {prompt: text}, {name: 'price'});
        if (task.attempt === 1) throw new Error('once');
        return result.output;
    });
    assert.deepEqual(await client.tasks.result(id), {price: 3});
    assert.deepEqual([small.results(), small.chats.length, large.chats.length, repairs], [['tea'], 2, 1, 1]);
});

function modelOf(...parts) {
    const finish = {type: 'finish', finishReason: {unified: 'stop'}, usage: {inputTokens: {total: 2}, outputTokens: {total: 3}}};
    return new MockLanguageModelV4({doStream: async () => ({stream: ReadableStream.from([...parts, finish])})});
}

test('a stored response keeps its date, bytes, signatures and usage', async (t) => {
    const [signed, long] = [{local: {signature: 'abc'}}, '🍵'.repeat(20_000)];
    const model = modelOf(
        {type: 'response-metadata', timestamp: new Date(5)},
        {type: 'reasoning-start', id: '0'},
        {type: 'reasoning-delta', id: '0', delta: 'Hm.', providerMetadata: signed},
        {type: 'reasoning-end', id: '0'},
        {type: 'text-start', id: '0'},
        {type: 'text-delta', id: '0', delta: long},
        {type: 'file', mediaType: 'image/png', data: {type: 'data', data: Uint8Array.of(0, 255)}},
    );
    let result;
    const id = await start(t, async (task) => void (result = await generateText(task, {...loop, model})));
    assert.equal((await chunksOf(id)).join(''), long);
    const {response, content: [thought], files: [file]} = result.finalStep;
    assert.deepEqual([response.timestamp, thought.text, thought.providerMetadata], [new Date(5), 'Hm.', signed]);
    assert.deepEqual([file.uint8Array, result.usage.totalTokens], [Uint8Array.of(0, 255), 5]);
});

test('the task fails if a replay could not reproduce the run', async (t) => {
    const {model} = await startModel(t);
    const f = async (run, message) => {
        const error = await errorOf(await start(t, run));
        assert.equal(error.code, 'not_durable');
        assert.match(error.message, message);
    };
    const agent = new ai.ToolLoopAgent({model});
    await f((task) => generateText(task, {...loop, model, timeout: 1000}), /^timeout/);
    await f((task) => generate(task, new ai.ToolLoopAgent({model, timeout: 1000}), {prompt: 'Hi'}), /^timeout/);
    await f((task) => generate(task, agent, {prompt: 'Hi', abortSignal: new AbortController().signal}), /^abortSignal/);
    await f((task) => generate(task, {generate() {}}, {prompt: 'Hi'}), /ToolLoopAgent/);
    const second = {ToolLoopAgent: class ToolLoopAgent {}};
    await f((task) => generate(task, new second.ToolLoopAgent({model}), {prompt: 'Hi'}), /second copy/);
    await f((task) => task.step('plain', () => generate(task, agent, {prompt: 'Hi'})), /inside the step/);
    const wait = {type: 'provider', [Symbol.for('vercel.ai.tool.asyncToolExecution')]: {}};
    await f((task) => generateText(task, {...loop, model, tools: {wait}}), /timing/);
    await f((task) => generateText(task, {...loop, model: modelOf({type: 'tool-approval-request'})}), /provider/);
});

test('long: the examples of the guide have the right types, and run', async (t) => {
    const root = join(import.meta.dirname, '..');
    const cwd = await mkdtemp(join(tmpdir(), 'vectord-ai-'));
    atEnd(t, () => rm(cwd, {recursive: true, force: true}));
    await mkdir(join(cwd, 'node_modules'));
    await symlink(root, join(cwd, 'node_modules/vectord'));
    for (const name of ['ai', 'zod', '@ai-sdk', '@types']) await symlink(join(root, 'node_modules', name), join(cwd, 'node_modules', name));
    const page = await readFile(join(root, '../../docs/guides/ai-sdk.md'), 'utf8');
    const [shop, buyer, desk] = [...page.matchAll(/^```ts skip\n(.*?)^```$/gms)].map(([, text]) => text);
    const {baseURL, results} = await startModel(t, calls('pay'), says('Paid.'));
    await writeFile(join(cwd, 'buyer.mts'), buyer);
    await writeFile(join(cwd, 'desk.mts'), desk);
    await writeFile(join(cwd, 'shop.mts'), `
        import {createOpenAICompatible} from '@ai-sdk/openai-compatible';
        globalThis.AI_SDK_DEFAULT_PROVIDER = createOpenAICompatible({name: 'local', baseURL: '${baseURL}'});
        ${shop}`);
    const options = {cwd, env: {...process.env, VECTORD_URL: server.url}};
    const node = (...args) => promisify(execFile)(process.execPath, args, options).catch((error) => assert.fail(error.message + error.stdout));
    await node(join(root, 'node_modules/typescript/bin/tsc'), '--strict', '--skipLibCheck', '--module', 'nodenext', 'shop.mts', 'buyer.mts', 'desk.mts');
    startGroup(t, [process.execPath, 'shop.mjs'], options);
    assert.equal((await node('buyer.mjs')).stdout, "Wait. pay { item: 'tea' }\nPaid.");
    assert.deepEqual(results(), ['paid: tea']);
});
