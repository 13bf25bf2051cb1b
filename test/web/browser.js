// Opens the console in a real browser, and notices what users would not see: messages in the browser's
// console, requests to other hosts, and pages that scroll sideways.

import assert from 'node:assert/strict';
import {accessSync, constants} from 'node:fs';
import {delimiter, join} from 'node:path';
import {after, test} from 'node:test';
import {chromium} from 'playwright-core';
import {needsModel, startServer} from '../clients/server.js';

/** A small and a large screen, which also differ in their colors. */
export const devices = {
    desk: {viewport: {width: 1440, height: 900}, colorScheme: 'light'},
    phone: {viewport: {width: 390, height: 844}, colorScheme: 'dark', hasTouch: true, isMobile: true},
};

/**
 * Registers a test for each device. The one for the phone is a long test. Both need the embedding
 * model, as fill and the demo do. If the name begins with "long: ", both are long tests.
 */
export function both(name, run) {
    test(`${name}, on a desk`, needsModel, (t) => run(t, devices.desk));
    test(`long: ${name.replace(/^long: /, '')}, on a phone`, needsModel, (t) => run(t, devices.phone));
}

const executablePath = ['chromium', 'chromium-browser', 'google-chrome']
    .flatMap((name) => (process.env.PATH ?? '').split(delimiter).map((folder) => join(folder, name)))
    .find((path) => {
        try {
            accessSync(path, constants.X_OK);
            return true;
        } catch {
            return false;
        }
    });

const patienceMillis = 300_000; // a slow machine must not fail a test

let browser;
after(() => browser?.close());

/** Starts a server that ends with the test, after its pages. */
export async function serve(t, ...options) {
    const server = await startServer(...options);
    stopAfterPages(t, server);
    return server;
}

/** Stops a server when the pages of a test are closed. Otherwise they would report that it is gone. */
export function stopAfterPages(t, server) {
    t.after(async () => {
        try {
            await closePages(t);
        } finally {
            await server.stop();
        }
    });
}

const opened = new WeakMap(); // by test, the functions that close its pages

async function closePages(t) {
    for (const close of opened.get(t)?.splice(0) ?? []) {
        await close();
    }
}

/**
 * Opens a page that closes with the test. check() fails if something was wrong until then; the end of
 * the test calls it, too. A test that provokes messages can allow them by a pattern.
 */
export async function open(t, url, device = devices.desk, {allow, args, ...options} = {}) {
    const own = args && (await chromium.launch({executablePath, args}));
    const context = await (own ?? (browser ??= await chromium.launch({executablePath}))).newContext({...device, ...options});
    context.setDefaultTimeout(patienceMillis);
    const page = await context.newPage();
    const wrong = [];
    const note = (text) => allow?.test(text) || wrong.push(text);
    page.on('console', (message) => note(`console: ${message.text()} (${message.location().url})`));
    page.on('pageerror', (error) => note(`error: ${error.stack}`));
    page.on('request', (request) => {
        const {protocol, host} = new URL(request.url());
        protocol !== 'data:' && protocol !== 'blob:' && host !== new URL(url).host && note(`request to ${request.url()}`);
    });
    const check = async () => {
        const beyond = await page.evaluate(() => {
            const all = document.documentElement;
            return all.scrollWidth <= all.clientWidth ? '' : [...document.querySelectorAll('body *')]
                .filter((element) => element.getBoundingClientRect().right > all.clientWidth + 1)
                .map((element) => `${element.tagName}.${element.className}`).slice(0, 5).join(', ') || 'something';
        });
        beyond && wrong.push(`${page.url()} scrolls sideways because of ${beyond}`);
        assert.deepEqual(wrong, []);
    };
    opened.set(t, [...(opened.get(t) ?? []), async () => {
        try {
            await check();
        } finally {
            await context.close();
            await own?.close();
        }
    }]);
    t.after(() => closePages(t));
    await page.goto(url);
    return {page, check};
}

/** Sends a request to the API and returns its result. */
export async function call(server, method, path, body, key) {
    const headers = {'content-type': 'application/json', ...(key && {'api-key': key})};
    const text = typeof body === 'string' || body === undefined ? body : JSON.stringify(body);
    const response = await fetch(server.url + path, {method, headers, body: text});
    const answer = await response.text();
    assert.ok(response.ok, `${method} ${path}: ${response.status} ${answer}`);
    return JSON.parse(answer).result;
}

/** Returns the address of a page of the console. */
export const pageOf = (server, path = '') => `${server.url}/dashboard/#/${path}`;

/** Goes to a page as a link would, without loading the console again. */
export async function go(page, path) {
    await page.evaluate((hash) => (location.hash = hash), `#/${path}`);
}

/** A flag with all its parts. It is a text because 1.0 must stay a float. */
export const ranking = `{"description": "How hits are ranked", "variants": {"old_way": 1.0, "new_way": 2.5}, "default_variant": "old_way",
    "rules": [{"filter": {"must": [{"key": "plan_name", "match": {"value": "pro"}}]}, "variant": "new_way"}],
    "rollout": {"variant": "new_way", "steps": [{"percent": 10, "duration_seconds": 3600}, {"percent": 100}]},
    "guards": [{"metric": "errors", "max": 0.02, "window_seconds": 5, "min_outcomes": 3, "return_to": "old_way"}]}`;

/** Fills a server with a collection of notes, agents, a schedule and a flag. */
export async function fill(server, key) {
    const send = (...request) => call(server, ...request, key);
    await send('PUT', '/collections/notes', {vectors: {size: 256, distance: 'Cosine'}, sparse_vectors: {bm25: {modifier: 'idf'}}});
    await send('PUT', '/collections/notes/index?wait=true', {field_name: 'city', field_schema: 'keyword'});
    const notes = [
        ['the build broke because a file was missing', 'Berlin'], ['lunch at noon with the whole team', 'Paris'],
        ['the train to Oslo leaves at nine', 'Oslo'], ['a green pear and a red apple', 'Berlin'],
    ];
    await send('PUT', '/collections/notes/points?wait=true', {points: notes.map(([text, city], i) => ({
        id: i + 1, vector: {'': {text}, bm25: {text, model: 'Qdrant/bm25'}}, payload: {text, city, number: i},
    }))});
    await send('PUT', '/collections/notes/memories', {memories: [
        {text: 'Ada prefers trains to flights.', scope: {user_id: 'ada'}}, {text: 'Bob works in Oslo.', scope: {user_id: 'bob'}},
    ]});
    await send('PUT', '/agents/ann', {queues: ['desk'], texts: ['fix programs that crash or do not compile'], capacity: 4, lease_ttl_seconds: 3600});
    await send('PUT', '/agents/bob', {queues: ['desk'], texts: ['translate letters into French'], capacity: 4, lease_ttl_seconds: 3600});
    await send('PUT', '/schedules/report', {queue: 'reports', cron: '0 9 1 1 *', time_zone: 'Europe/Berlin', task: {type: 'sales', payload: {top_n: 3}, timeout_seconds: 60}});
    await send('PUT', '/flags/ranking', ranking);
    return {
        submit: async (text, more = {}) => (await send('POST', '/queues/desk/tasks', {text, ...more})).task_id,
        lease: async (agent) => (await send('POST', '/queues/desk/tasks/lease', {agent_id: agent, wait_ms: 20_000})).tasks[0],
        end: (task, how, body = {}) => send('POST', `/tasks/${task.task_id}/${how}`, {lease_id: task.lease_id, ...body}),
    };
}
