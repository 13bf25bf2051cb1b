import assert from 'node:assert/strict';
import {once} from 'node:events';
import {createServer} from 'node:http';
import {join} from 'node:path';
import {json} from 'node:stream/consumers';
import {test} from 'node:test';
import {Chat} from '@ai-sdk/react';
import {build} from 'esbuild';
import {approveWith, durableChat, originOf} from '../dist/chat.js';
import {Client, Forbidden} from '../dist/index.js';
import {needsChromium, openPage} from './chromium.js';
import {chatAgent} from './fixtures/chat-agent.js';
import {atEnd, eventually, startMortal, startProgram, startWorker} from './server.js';

const apiKey = 'the key of the backend';

/** Starts a server with a key, and an application that serves the page and hands out tickets. */
async function startShop(t) {
    const shop = {runs: []};
    const site = createServer(async (request, response) => {
        if (request.url === '/api/chat') {
            const id = await shop.client.tasks.submit('chat', (await json(request)).text);
            shop.runs.push(id);
            response.end(JSON.stringify({ticket: await shop.client.runs.ticket(id, {ttl: '1h'})}));
        } else if (request.url === '/page.js') {
            response.end(shop.script);
        } else {
            response.setHeader('Content-Type', 'text/html');
            response.end('<main></main><script src="/page.js"></script>');
        }
    }).listen(0, '127.0.0.1');
    await once(site, 'listening');
    atEnd(t, () => site.closeAllConnections() ?? site.close());

    shop.origin = `http://127.0.0.1:${site.address().port}`;
    shop.server = await startMortal(t, '--cors', shop.origin, '--api-key', apiKey);
    shop.client = new Client(shop.server.url, {apiKey});
    shop.goOn = () => shop.client.states.set(`go/${shop.runs.at(-1)}`, true);
    shop.hasStatus = (id, status) => eventually(async () => (await shop.client.runs.get(id)).status === status);
    return shop;
}

/** Describes a part of a message in one line. */
function lineOf(part) {
    const {source, delegated} = originOf(part) ?? {};
    const what = part.toolCallId ? [part.type, part.state, part.input?.euros, part.output ?? part.errorText] : [part.text ?? part.type];
    return [delegated && 'child', source, ...what, part.type === 'data-notice' && part.data].filter(Boolean).join(' ');
}

/** Waits until a function returns a value. Otherwise it shows how they differ. */
async function becomes(read, expected) {
    const equal = async () => JSON.stringify(await read()) === JSON.stringify(expected);
    await eventually(equal).catch(async () => assert.deepEqual(await read(), expected));
}

test('the transport shows runs in a chat', {concurrency: true}, async (t) => {
    const shop = await startShop(t);
    await shop.client.queues.set('chat', {maxAttempts: 1});
    startWorker(t, chatAgent(shop.server.url, apiKey));

    /** Opens a chat as a page does. With the storage of another chat, it is like a reload. */
    function open(storage = new Map()) {
        const options = durableChat({
            url: shop.server.url,
            api: `${shop.origin}/api/chat`,
            storage: {getItem: (key) => storage.get(key), setItem: (key, text) => storage.set(key, text)},
        });
        const chat = new Chat(options);
        return {
            chat,
            storage,
            transport: options.transport,
            goOn: () => shop.client.states.set(`go/${chat.lastMessage.id}`, true),
            shows: (status, ...lines) => becomes(() => [chat.status, ...(chat.lastMessage?.parts.map(lineOf) ?? [])], [status, ...lines]),
        };
    }

    const scenes = {
        async 'voices stay apart, and retracted text disappears'() {
            const {chat, storage, shows, goOn} = open();
            const kept = ['ann ann:one ann:two', 'bob bob:one bob:two', 'data-chunk', 'tool-search output-error no network'];
            void chat.sendMessage({text: 'voices'});
            await shows('streaming', 'ann A secret', ...kept);
            await goOn();
            await shows('ready', ...kept);

            const reloaded = open(storage);
            await reloaded.chat.resumeStream();
            assert.equal(JSON.stringify(reloaded.chat.messages), JSON.stringify(chat.messages));
        },

        async 'two children get their own approvals, one with changed arguments'() {
            const {chat} = open();
            const asking = () => chat.lastMessage.parts.filter((part) => part.state === 'approval-requested');
            await chat.sendMessage({text: 'team'});
            for (const euros of [20, 50]) {
                const [{approval: {id}}] = await eventually(() => chat.status === 'ready' && asking().length > 0 && asking());
                await chat.addToolApprovalResponse(euros === 50 ? {id, approved: true} : approveWith(id, {euros}));
            }

            const calls = [20, 50].map((euros) => `child clerk tool-refund output-available ${euros} paid ${euros}`);
            const lines = ['child clerk Done.', 'child clerk Done.', ...calls, 'coordinator Both are done.'];
            await becomes(() => chat.lastMessage.parts.map(lineOf).sort(), lines); // the children race
        },

        async 'replies outlast a reload while another question is open'() {
            const {chat, storage} = open();
            const asking = ({lastMessage}) => lastMessage.parts.filter(({state}) => ['approval-requested', 'input-available'].includes(state));
            await chat.sendMessage({text: 'three'});
            await eventually(() => chat.resumeStream().then(() => asking(chat).length === 3));

            const {id} = asking(chat).find((part) => part.approval).approval;
            await chat.addToolApprovalResponse(approveWith(id, {euros: 20}));
            await chat.addToolOutput({tool: 'question', toolCallId: asking(chat)[0].toolCallId, output: 'S'});

            const {chat: reloaded} = open(storage);
            await reloaded.resumeStream();
            assert.equal(asking(reloaded).length, 1);

            await reloaded.addToolOutput({tool: 'question', toolCallId: asking(reloaded)[0].toolCallId, output: 'M'});
            const lines = ['Done.', 'Size M.', 'Size S.', 'tool-refund output-available 20 paid 20'];
            await becomes(() => reloaded.lastMessage.parts.map(lineOf).sort(), lines.map((line) => `child clerk ${line}`));
        },

        async 'a cancelled run has no open parts'() {
            const {chat, storage, transport, shows} = open();
            const closed = ['clerk tool-refund output-error 50 cancelled', 'data-notice cancelled'];
            await chat.sendMessage({text: 'refund'});
            await chat.sendMessage({text: 'refund'});
            assert.deepEqual(chat.messages[1].parts.map(lineOf), closed);
            assert.deepEqual(open(storage).chat.messages[1].parts.map(lineOf), closed);

            await transport.cancel();
            await chat.resumeStream();
            await shows('ready', ...closed);
        },

        async 'a refused reply can be given again'() {
            const {chat, shows} = open();
            const reply = (output) => chat.addToolOutput({tool: 'question', toolCallId: chat.lastMessage.parts[0].toolCallId, output});
            await chat.sendMessage({text: 'size'});
            assert.deepEqual(chat.lastMessage.parts[0].input, {question: 'Which size?', choices: ['S', 'M']});

            await reply('XL');
            await shows('error', 'tool-question input-available');
            assert.match(chat.error.message, /none of the choices/);
            await reply('M');
            await shows('ready', 'clerk Size M.');
        },

        async 'a question for the staff shows as waiting'() {
            const {chat, shows, goOn} = open();
            void chat.sendMessage({text: 'staff'});
            await shows('streaming', 'clerk tool-refund input-available 50', 'data-notice waiting');
            await shop.client.tasks.answer(chat.lastMessage.id, 'approve');
            await shows('streaming', 'clerk tool-refund output-available 50 paid 50');
            await goOn();
        },

        async 'a failure is an error'() {
            const {chat} = open();
            await chat.sendMessage({text: 'fail'});
            assert.match(chat.error.message, /the model is gone/);
        },

        async 'a new message, stop and cancel each cancel a run'() {
            const {chat, transport, shows} = open();
            await chat.sendMessage({text: 'size'});
            const first = chat.lastMessage.id;
            await chat.sendMessage({text: 'size'});
            await shop.hasStatus(first, 'cancelled');

            await transport.cancel();
            await chat.resumeStream();
            await shows('ready', 'data-notice cancelled');

            void chat.sendMessage({text: 'staff'});
            await shows('streaming', 'clerk tool-refund input-available 50', 'data-notice waiting');
            await chat.stop();
            await shop.hasStatus(chat.lastMessage.id, 'cancelled');
        },

        async 'a ticket opens no task'() {
            const id = await shop.client.tasks.submit('idle', 'secret');
            const {tasks} = new Client(shop.server.url, {apiKey: await shop.client.runs.ticket(id)});
            await assert.rejects(tasks.get(id), Forbidden);
        },
    };
    await Promise.all(Object.entries(scenes).map(([name, scene]) => t.test(name, scene)));
});

test('only a server that has never responded is an error', async (t) => {
    const shop = await startShop(t);
    startWorker(t, chatAgent(shop.server.url, apiKey));

    // Each failed request takes a minute.
    let failuresLeft = Infinity;
    let skippedMs = 0;
    const now = performance.now.bind(performance);
    t.mock.method(performance, 'now', () => now() + skippedMs);
    function failingFetch(url, init) {
        if (!url.startsWith(shop.server.url) || failuresLeft-- <= 0) return fetch(url, init);
        skippedMs += 60_000;
        return Promise.reject(new TypeError('Failed to fetch'));
    }

    globalThis.location = {origin: 'https://shop.example'};
    atEnd(t, () => delete globalThis.location);

    const saved = new Map();
    const storage = {getItem: (key) => saved.get(key), setItem: (key, text) => saved.set(key, text)};
    const open = () => new Chat(durableChat({url: shop.server.url, api: `${shop.origin}/api/chat`, storage, fetch: failingFetch}));

    const chat = open();
    void chat.sendMessage({text: 'size'});
    await becomes(() => chat.error?.message, `cannot reach vectord at ${shop.server.url}: if it runs there, start it with --cors https://shop.example`);

    // The ticket is still there. After the first contact, even a reload waits for the server.
    for (const failures of [0, 3]) {
        failuresLeft = failures;
        const reloaded = open();
        await reloaded.resumeStream();
        assert.deepEqual(reloaded.lastMessage.parts.map(lineOf), ['tool-question input-available']);
    }
});

test('long: useChat in Chromium survives reloads and crashes, and has approvals', needsChromium, async (t) => {
    const shop = await startShop(t);
    await shop.client.queues.set('chat', {leaseSeconds: 10, backoff: {initialMs: 10, maxMs: 100}});
    const {outputFiles} = await build({
        entryPoints: [join(import.meta.dirname, 'fixtures/chat-page.jsx')],
        define: {VECTORD_URL: JSON.stringify(shop.server.url)},
        platform: 'browser',
        jsx: 'automatic',
        bundle: true,
        write: false,
    });
    shop.script = outputFiles[0].text;

    const startAgent = () => {
        const agent = startProgram('chat-agent.js', shop.server.url, apiKey);
        atEnd(t, () => agent.kill('SIGKILL'));
        return agent;
    };
    const agent = startAgent();

    const page = await openPage(t, shop.origin);
    const keys = new Set();
    page.on('request', (request) => keys.add(request.headers()['api-key']?.split('.')[0]));

    const history = [];
    const shows = (status, ...lines) => becomes(() => page.locator('li, output').allTextContents(), [...history, ...lines, status]);
    const ends = async (...lines) => {
        await shows('ready', ...lines);
        history.push(...lines);
    };
    const send = async (text) => {
        await page.fill('input', text);
        await page.press('input', 'Enter');
        history.push(text);
    };

    // The page reloads, and the worker dies, both in the middle of an answer.
    await send('story');
    await shows('streaming', 'Listen.', 'Try 1 begins');
    await page.reload();
    await shows('streaming', 'Listen.', 'Try 1 begins');
    await page.goto(`${shop.origin}?own`);
    await shows('streaming', 'Listen.', 'Try 1 begins');
    agent.kill('SIGKILL');
    startAgent();
    await shows('streaming', 'Listen.', 'Try 2 begins');
    await shop.goOn();
    await ends('Listen.', 'Try 2 begins and ends.');

    // An approval outlasts a reload.
    await send('refund');
    await shows('ready', 'ApproveDeny');
    await page.goto(shop.origin);
    await page.getByText('Approve').click();
    await ends('tool-refund output-available: paid 50', 'Done.');

    // A new message takes the buttons away.
    await send('refund');
    await shows('ready', 'ApproveDeny');
    history.push('tool-refund output-error: undefined', 'cancelled');

    await send('refund');
    await shows('ready', 'ApproveDeny');
    await page.getByText('Deny').click();
    await ends('tool-refund output-denied: too much', 'Done.');

    // The server dies while the page waits for the staff.
    await send('staff');
    await shows('streaming', 'tool-refund input-available: undefined', 'waiting');
    await shop.server.kill();
    await shop.server.start();
    await shop.goOn();
    await shop.client.tasks.answer(shop.runs.at(-1), 'approve');
    await ends('tool-refund output-available: paid 50');

    await send('staff');
    await shows('streaming', 'tool-refund input-available: undefined', 'waiting');
    await page.getByText('Stop').click();
    await shop.hasStatus(shop.runs.at(-1), 'cancelled');

    assert.equal(shop.runs.length, 6);
    assert.deepEqual(keys, new Set([undefined, 'ticket']));
});
