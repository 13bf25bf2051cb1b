// The page Memories: a user's timeline, the origin and the versions of a fact, and contexts.

import assert from 'node:assert/strict';
import {spawnSync} from 'node:child_process';
import {test} from 'node:test';
import {needsModel} from '../clients/server.js';
import {both, call, devices, go, open, pageOf, serve} from './browser.js';
import {longAnswer, serveConversations} from './conversations.js';

const chats = 'collections/chats/memories';
const inTokyo = {timezoneId: 'Asia/Tokyo'};

const entry = (page, name) => page.getByRole('article', {name, exact: true});
const button = (part, name) => part.getByRole('button', {name, exact: true});

/** Waits until the page has exactly these headings and memories, each cut to 30 characters. */
async function shows(page, ...lines) {
    const read = (wanted) => {
        const found = [...document.querySelectorAll('.found :is(section > h2, h3, article)')].map((one) => (one.ariaLabel ?? one.textContent).slice(0, 30));
        return (!wanted || found.join('\n') === wanted.join('\n')) && found;
    };
    const wanted = lines.map((line) => line.slice(0, 30));
    await page.waitForFunction(read, wanted).catch(async () => assert.deepEqual(await page.evaluate(read), wanted));
}

both("a user's timeline", async (t, device) => {
    const {server, send, task} = await serveConversations(t);
    const {page, check} = await open(t, pageOf(server, chats), device, inTokyo);
    await entry(page, 'Bob collects stamps.').waitFor();
    await page.getByLabel('User', {exact: true}).fill('ada');
    await shows(page,
        'Thursday, March 5, 2026', // in Tokyo
        'Conversation, session move', 'I moved, and live in Oslo now.', 'Ada lives in Oslo.', 'How exciting!',
        'Monday, March 2, 2026',
        'Conversation, session dinner', 'I am vegan.', 'Ada is vegan.', 'Good to know!',
        'Conversation, session home', 'I live in Berlin.', 'Ada lives in Berlin.', longAnswer);
    await entry(page, 'I am vegan.').getByText('ada (user)').waitFor();
    assert.equal(await button(entry(page, 'I am vegan.'), 'Correct').count(), 0);
    assert.equal(await page.getByText('currywurst').count(), 0);
    await button(page, 'Show all').press('Enter');
    await page.getByText('currywurst').waitFor();

    const [berlin, oslo] = [entry(page, 'Ada lives in Berlin.'), entry(page, 'Ada lives in Oslo.')];
    await berlin.getByText('Replaced by Ada lives in Oslo.').waitFor();
    await oslo.getByText('Replaces Ada lives in Berlin.').waitFor();
    await berlin.getByText('What was known before and after').click();
    await berlin.getByText('Ada lives in Oslo. now').waitFor();
    assert.equal(await oslo.getByRole('link', {name: 'from this task'}).getAttribute('href'), `#/tasks/${task}`);
    await oslo.getByText('From 1 message').click();
    await oslo.getByText('I moved, and live in Oslo now.').waitFor();
    await check();
    await send('POST', `/${chats}/delete`, {scope: {user_id: 'ada', session_id: 'move'}, kind: 'message'});
    await page.reload();
    await oslo.getByText('From 1 message').click(); // the fact has left the conversation
    await oslo.getByText('This message has been forgotten.').waitFor();

    await button(page, 'facts').click();
    await shows(page, 'Thursday, March 5, 2026', 'Ada lives in Oslo.', 'Monday, March 2, 2026', 'Ada is vegan.', 'Ada lives in Berlin.');
    await page.getByLabel('Known now').fill('0'); // the time of the first message
    await oslo.waitFor({state: 'detached'});
    await berlin.waitFor();
    await page.getByLabel('Known on').fill('200');
    await button(page, 'messages').click();
    await button(page.getByRole('heading'), 'dinner').click();
    await shows(page, 'Monday, March 2, 2026', 'Conversation, session dinner', 'I am vegan.', 'Good to know!');

    await button(entry(page, 'I am vegan.'), 'Forget').click();
    await page.getByText('This also forgets the facts').waitFor();
    await button(page.getByRole('dialog'), 'Forget').click();
    await entry(page, 'I am vegan.').waitFor({state: 'detached'});
    const {memories} = await send('POST', `/${chats}/list`, {scope: {user_id: 'ada'}});
    assert.deepEqual(memories.map(({payload}) => payload.text), ['Ada lives in Oslo.']);

    await button(page, 'Remember something').click();
    await page.getByRole('dialog').waitFor();
    assert.deepEqual(await page.getByLabel('Kind').getByRole('option').allTextContents(), ['fact', 'event', 'how to do it']);
    assert.equal(await page.getByRole('dialog').getByLabel('user_id').inputValue(), 'ada');
});

test('long: the timeline has pages beyond 1,000 memories', async (t) => {
    const server = await serve(t);
    await call(server, 'PUT', '/collections/chats', {vectors: {size: 2, distance: 'Dot'}});
    const all = Array.from({length: 1050}, (_, i) => ({text: `note ${i}`, vector: [1, 0], scope: {user_id: 'ada'}, created_at: Date.UTC(2026, 2, 2) - i * 60_000}));
    for (const memories of [all.slice(0, 1000), all.slice(1000), [{...all[0], text: 'of bob', scope: {user_id: 'bob'}}]]) {
        await call(server, 'PUT', `/${chats}`, {memories});
    }
    const {page} = await open(t, pageOf(server, `${chats}?user_id=ada`));
    const seen = [];
    for (let first = 0; first < all.length; first += 100) {
        first && (await page.getByText('Older', {exact: true}).press('Enter'));
        await page.getByText(`note ${first}`, {exact: true}).waitFor();
        seen.push(...await page.locator('.text').allTextContents());
    }
    assert.deepEqual(seen, all.map(({text}) => text));
    assert.equal(await button(page, 'Older').count(), 0);
    await page.keyboard.press('Tab');
    assert.equal(await page.evaluate(() => document.activeElement.closest('article')?.ariaLabel), 'note 1000');
    await button(page, 'Newer').click();
    await entry(page, 'note 900').waitFor();
    await page.getByLabel('User', {exact: true}).fill('bob');
    await entry(page, 'of bob').waitFor();
});

both('contexts and searches', async (t, device) => {
    const {server, send} = await serveConversations(t);
    const {page, check} = await open(t, pageOf(server, chats), device, inTokyo);
    await button(page, 'context').click();
    await page.getByText('No user is chosen').waitFor();
    await page.getByText('The context is empty').waitFor();

    const question = 'Where do I live, and what did I say about parks?';
    await page.getByLabel('User', {exact: true}).fill('ada');
    await page.getByLabel('What is known about').fill(question);
    for (const tokens of [500, 60]) {
        const found = await send('POST', `/${chats}/recall`, {text: question, scope: {user_id: 'ada'}, tokens, time_zone: 'Asia/Tokyo'});
        await page.getByLabel('Budget in tokens').fill(String(tokens));
        await page.getByText(`About ${found.tokens} of ${tokens} tokens. Days count in Asia/Tokyo.`).waitFor();
        const withoutToday = (text) => text.replace(/^Today is .+/, ''); // midnight may pass
        assert.equal(withoutToday(await page.getByLabel('The context').textContent()), withoutToday(found.text));
        await check();
    }
    await page.getByLabel('Budget in tokens').fill('7');
    await page.getByText('Type a budget from 50').waitFor();

    const [search] = await Promise.all([page.waitForRequest(/memories\/search/), button(page, 'all').click()]);
    assert.equal(search.postDataJSON().time_zone, 'Asia/Tokyo');
    const long = entry(page, longAnswer.slice(0, 80).trim());
    await long.getByText(/^length -0\.\d\d$/).waitFor();
    assert.equal(await long.getByRole('meter', {name: 'length'}).count(), 0);
    await button(page, 'facts').click();
    await long.waitFor({state: 'detached'});
    await entry(page, 'Ada lives in Oslo.').getByText('Replaces Ada lives in Berlin.').waitFor();
});

test('long: tasks that wait or have failed', needsModel, async (t) => {
    const {server, talk, release} = await serveConversations(t);
    await talk('ada', 'odd', undefined, ['Gibberish.']);
    await talk('ada', 'odd', undefined, ['Gibberish.'], {collection: 'other'});
    await talk('42', 'odd', undefined, ['Gibberish.']);
    await talk('ada', 'games', undefined, ['Slowly: I play chess.'], {wait: false});
    const {page} = await open(t, pageOf(server, chats));
    await page.getByRole('link', {name: '2 tasks failed'}).waitFor();
    await page.getByLabel('User', {exact: true}).fill('ada');
    await page.getByRole('link', {name: '1 task failed'}).waitFor();
    await page.getByRole('link', {name: '1 task waiting'}).waitFor();
    release();
    await entry(page, 'Ada plays chess.').waitFor();
    await page.getByRole('link', {name: '1 task waiting'}).waitFor({state: 'detached'});

    await go(page, `${chats}?user_id=42`);
    await entry(page, 'Ada plays chess.').waitFor({state: 'detached'});
    await page.getByRole('link', {name: '1 task failed'}).click();
    await page.getByText('not_learned').first().waitFor();
    assert.equal(await page.getByText('not_learned').count(), 1);
});

test("a token for one user's memories", needsModel, async (t) => {
    const key = 'a key that is long enough for tokens';
    const {server, task} = await serveConversations(t, key);
    const token = spawnSync(process.env.SERVER_BINARY ?? '../../bin/vectord', ['token', '--api-key', key, '--memories', 'chats=rw', '--scope', 'user_id=ada'], {encoding: 'utf8', cwd: import.meta.dirname});
    assert.equal(token.status, 0, token.stderr);
    // A refused request would leave a message in the browser's console, which open() notices.
    const {page} = await open(t, pageOf(server, chats));
    await page.getByLabel('API key or token').fill(token.stdout.trim());
    await button(page, 'Open').click();
    assert.equal(await page.getByLabel('User', {exact: true}).inputValue(), 'ada');
    const oslo = entry(page, 'Ada lives in Oslo.');
    await oslo.getByText('Replaces Ada lives in Berlin.').waitFor();
    await oslo.getByText('From 1 message').click();
    await oslo.getByText('I moved, and live in Oslo now.').waitFor();
    await oslo.getByText(task).waitFor();
    assert.equal(await oslo.getByRole('link').count(), 0);
    await button(page, 'context').click();
    await page.getByLabel('The context').getByText('Ada is vegan.').waitFor();
    await button(page, 'Forget this user').click();
    await page.getByLabel('to confirm').fill('ada');
    await button(page, 'Forget the user').click();
    await page.getByText('The context is empty').waitFor();
});

test('forgetting a user, and errors', needsModel, async (t) => {
    const {server, send} = await serveConversations(t);
    await send('PUT', `/${chats}`, {text: 'Ada must not eat nuts.', scope: {user_id: 'ada'}, pinned: true});
    const left = async () => (await send('POST', `/${chats}/list`, {all_users: true, include_messages: true, include_superseded: true, limit: 100}))
        .memories.map(({payload}) => payload.scope.user_id);
    const {page} = await open(t, pageOf(server, `${chats}?user_id=bob`), devices.desk, {allow: /status of 500/});
    await entry(page, 'Bob collects stamps.').waitFor();

    await page.route('**/memories/list', (route) => route.fulfill({status: 500, json: {status: {error: 'the disk is broken'}}}));
    await go(page, `${chats}?user_id=ada&session_id=dinner`);
    await page.getByText('the disk is broken').waitFor();
    assert.equal(await page.getByRole('article').count(), 0, "bob's memories must not pass for ada's");
    await page.unrouteAll();
    await button(page, 'Try again').click();
    await entry(page, 'I am vegan.').waitFor();

    await button(page, 'Forget this user').click();
    await page.getByLabel('to confirm').press('Enter');
    await page.getByText('Type ada to confirm.').waitFor();
    assert.equal((await left()).length, 12);
    await page.getByLabel('to confirm').fill('ada');
    await page.getByLabel('to confirm').press('Enter');
    await page.getByText('Forgotten: 10 memories of ada.').waitFor();
    await page.getByText('No memory is like this.').waitFor();
    assert.deepEqual(await left(), ['bob', 'bob']);
});
