// Runs what "As code" prints on each page, in each language, against the server.

import assert from 'node:assert/strict';
import {test} from 'node:test';
import {needsModel} from '../clients/server.js';
import {call, fill, go, open, pageOf, ranking, serve} from './browser.js';
import {missing, programs} from './programs.js';
import {failedResearch, reading} from './research.js';

const options = {skip: needsModel.skip || missing};
const key = 'a key that is long enough for tokens';

/** The words by which one knows a program for each library. */
const libraries = {
    vectord: {Python: 'import vectord', TypeScript: 'from "vectord"'},
    qdrant: {Python: 'from qdrant_client', TypeScript: 'from "@qdrant/js-client-rest"'},
    http: {Python: 'urlopen', TypeScript: 'fetch('},
};

/** Returns the code in a part of the page, by language. */
async function codeIn(part) {
    const code = {};
    for (const language of ['curl', 'Python', 'TypeScript']) {
        await part.getByRole('button', {name: language, exact: true}).click();
        code[language] = await part.getByLabel(`The request in ${language}`).textContent();
    }
    return code;
}

test('long: the code of each page runs', options, (t) => runCode(t, false));
test('long: the code of each action runs', options, (t) => runCode(t, true));

/** Runs the code that reads, or else that of the actions. */
async function runCode(t, actions) {
    const {run, checkTypes} = await programs(t, key);
    const server = await serve(t, '--api-key', key);
    const send = (method, path, body) => call(server, method, path, body, key);
    const {submit, lease, end} = await fill(server, key);
    const {root, worker} = await failedResearch(server, key);
    const {page} = await open(t, pageOf(server));
    await page.getByLabel('API key or token').fill(key);
    await page.getByRole('button', {name: 'Open'}).click();
    await page.getByRole('heading', {name: 'Home'}).waitFor();

    const dialog = page.getByRole('dialog');
    const button = (name, part = page) => part.getByRole('button', {name, exact: true}).first();
    const region = (name) => page.getByRole('region', {name, exact: true});
    const row = (name) => page.getByRole('row', {name});
    const type = async (part, fields) => {
        for (const [label, text] of Object.entries(fields)) {
            await part.getByLabel(label).first().fill(text);
        }
    };

    // The ways to the code: a button, a form before it is sent, and the message after an action.
    const shown = (part = page.getByRole('main'), fields = {}) => async () => {
        await type(part, fields);
        await button('As code', part).click();
        return dialog;
    };
    const form = (name, fields = {}, part = page) => async () => {
        await button(name, part).click();
        await type(dialog, fields);
        await dialog.getByText('As code').click();
        return dialog;
    };
    const done = (name, part = page.getByRole('main'), fields = {}) => async () => {
        await type(part, fields);
        await button(name, part).click();
        return shown(page.locator('.notice'))();
    };

    /**
     * Opens a page and its code, and runs that in each language. It must print a text, or have an
     * effect that after checks. before prepares each run. If it returns an id, that id replaces ID
     * in the path, and the one that the page has printed.
     */
    const f = (path, name, library, reach, {prints = '', before, after}) => actions === Boolean(before) && t.test(`${decodeURIComponent(path).replace(root, 'ID')}: ${name}`, async () => {
        const first = String((await before?.()) ?? '');
        await go(page, path.replace('ID', first));
        const code = await codeIn(await reach());
        await page.keyboard.press('Escape');
        await dialog.waitFor({state: 'detached'});
        await button('Close the message').isVisible() && (await button('Close the message').click());
        await go(page, 'nowhere'); // the page must not ask for what the programs delete
        await page.getByText('There is no such page').waitFor();
        for (const [language, text] of Object.entries(code)) {
            assert.ok(text.includes(libraries[library][language] ?? 'curl') && !text.includes(key), text);
            const id = String((await before?.()) ?? '');
            try {
                const output = await run(language, first ? text.replaceAll(first, id) : text);
                assert.ok(output.includes(prints) && !output.includes('"status":{"error"'), `it printed: ${output}`);
                await after?.(id);
            } catch (error) {
                assert.fail(`${text}\n\n${error.message}`);
            }
        }
    });
    const put = (path, body) => async () => void (await send('PUT', path, body));
    const post = (path, body) => async () => void (await send('POST', path, body));
    const remove = (path) => async () => void (await send('DELETE', path));
    const read = async (path) => {
        const response = await fetch(server.url + path, {headers: {'api-key': key}});
        assert.ok(response.ok, `GET ${path}: ${response.status}`);
        return response.text();
    };
    const has = (path, pattern) => async (id) => assert.match(await read(path.replace('ID', id)), pattern);
    const lacks = (path, pattern) => async (id) => assert.doesNotMatch(await read(path.replace('ID', id)), pattern);

    await f('', 'a new collection', 'qdrant', form('New collection', {Name: 'fresh'}), {before: remove('/collections/fresh'), after: has('/collections/fresh', /"bm25":\{[^}]*idf/)});
    await f('collections/fresh', 'the first point', 'qdrant', async () => page.locator('.empty'), {
        before: post('/collections/fresh/points/delete?wait=true', {points: [1]}), after: has('/collections/fresh/points/1', /the build broke/),
    });
    const berlin = encodeURIComponent('[["city","Berlin"]]');
    await f(`collections/notes?filter=${berlin}`, 'points', 'qdrant', shown(), {prints: 'green pear'});
    await f(`collections/notes?text=fruit&filter=${berlin}`, 'a search', 'qdrant', shown(), {prints: 'green pear'});
    await f('collections/notes?text=pear&by=both', 'a search', 'qdrant', shown(), {prints: 'green pear'});
    await f('collections/notes?like=1', 'a search', 'qdrant', shown(), {prints: 'green pear'});
    const point = put('/collections/fresh/points?wait=true', {points: [{id: 1, vector: {bm25: {indices: [1], values: [1]}}, payload: {text: 'old'}}]});
    await f('collections/fresh', 'a payload', 'qdrant', form('Edit', {Payload: `{"it's": "a \\"b\\"\\n$HOME 😀", "on": true, "none": null}`}), {
        before: point, after: async () => assert.deepEqual((await send('GET', '/collections/fresh/points/1')).payload, {"it's": 'a "b"\n$HOME 😀', on: true, none: null}),
    });
    await f('collections/fresh', 'deleting a point', 'qdrant', form('Delete'), {before: point, after: has('/collections/fresh', /"points_count":0/)});
    await f('collections/notes/visualize', 'the map', 'http', shown(), {prints: '"ids"'});
    await f('collections/notes/settings', 'searches', 'http', form('Change', {'Candidates of a search': '77'}), {
        before: async () => void (await send('PATCH', '/collections/notes', {hnsw_config: {ef_search: 0}})), after: has('/collections/notes', /"ef_search":77/),
    });
    await f('collections/notes/settings', 'a snapshot', 'qdrant', done('Take a snapshot'), {prints: '.snapshot'});
    await f('console', 'a request', 'http', shown(), {prints: 'collections_total'});

    const remember = async () => {
        await send('POST', '/collections/notes/memories/delete', {scope: {user_id: 'eve'}, include_pinned: true});
        return (await send('PUT', '/collections/notes/memories', {text: 'Eve likes tea.', scope: {user_id: 'eve'}})).memories[0].id;
    };
    const remembers = (...texts) => async () => {
        const {memories} = await send('POST', '/collections/notes/memories/list', {scope: {user_id: 'eve'}});
        assert.deepEqual(memories.map(({payload}) => `${payload.text}${payload.pinned ? ' pinned' : ''}`).toSorted(), texts);
    };
    const eve = 'collections/notes/memories?user_id=eve';
    await f('collections/notes/memories', 'memories', 'vectord', shown(), {prints: 'Bob works in Oslo'});
    await f('collections/notes/memories?text=travel&user_id=ada', 'a search', 'vectord', shown(), {prints: 'Ada prefers trains'});
    await f('collections/notes/memories?text=trains&user_id=ada&show=context', 'a context', 'vectord', shown(), {prints: 'Ada prefers trains'});
    await f(eve, 'remembering', 'vectord', form('Remember something', {Text: 'Eve has a cat.'}), {before: remember, after: remembers('Eve has a cat.', 'Eve likes tea.')});
    await f(eve, 'correcting', 'vectord', form('Correct', {Text: 'Eve likes coffee.'}), {before: remember, after: remembers('Eve likes coffee.')});
    await f(eve, 'pinning', 'vectord', done('Pin'), {before: remember, after: remembers('Eve likes tea. pinned')});
    await f(eve, 'forgetting', 'vectord', form('Forget'), {before: remember, after: remembers()});
    await f(eve, 'forgetting a user', 'vectord', form('Forget this user', {'to confirm': 'eve'}), {before: remember, after: remembers()});

    const storeDocument = async () => void (await send('PUT', '/collections/notes/documents', {documents: [{name: 'tea.md', text: 'Tea is at five.'}]}));
    await f('collections/notes/documents?text=tea', 'passages', 'vectord', shown(), {before: storeDocument, prints: 'Tea is at five'});
    await f('collections/notes/documents', 'deleting a document', 'vectord', form('Delete'), {
        before: storeDocument, after: async () => assert.deepEqual((await send('POST', '/collections/notes/documents/list', {})).documents, []),
    });

    await f(`tasks/${root}`, 'the task', 'vectord', shown(), {prints: 'night trains'});
    await f(`tasks/${root}`, 'its log', 'vectord', shown(region('Log')), {prints: 'planning with 2 sources'});
    await f(`tasks/${root}`, 'its stream', 'vectord', shown(region('Output')), {prints: 'are back because'});
    await f(`tasks/${root}`, 'its run', 'vectord', shown(region('The run')), {prints: 'completed'});
    await f('tasks?status=failed&where=type+%3D+research', 'tasks', 'vectord', shown(), {prints: root});
    const cancelAll = post('/tasks/change', {select: {queue: 'desk'}, action: 'cancel'});
    const inState = (how, body) => async () => {
        await cancelAll();
        const id = await submit('the compiler crashes', {agent_id: 'ann'});
        how && (await end(await lease('ann'), how, body));
        return id;
    };
    await f('tasks/ID', 'a retry', 'vectord', done('Retry'), {before: inState('fail', {error: {code: 'broken'}, retryable: false}), after: has('/tasks/ID', /"status":"queued"/)});
    await f('tasks/ID', 'cancelling', 'vectord', done('Cancel'), {before: inState(), after: has('/tasks/ID', /"status":"cancelled"/)});
    await f('tasks/ID', 'reassigning', 'vectord', async () => {
        await button('Reassign').click();
        await dialog.getByLabel('Agent').selectOption('bob');
        await dialog.getByText('As code').click();
        return dialog;
    }, {before: inState(), after: has('/tasks/ID', /"pinned_agent_id":"bob"/)});
    await f('tasks/ID', 'an answer', 'vectord', done('Answer', page.locator('.question'), {'Your answer': '{"go_on": true}'}), {
        before: inState('input', {request: {question: 'Go on?'}}), after: has('/tasks/ID', /"input_response":\{"go_on": ?true\}/),
    });
    const beginRun = async () => {
        const id = await worker.submit();
        let task = await worker.lease();
        for (; task.id !== id; task = await worker.lease()) {
            await task.act('complete', {}); // an earlier program has queued it
        }
        return task;
    };
    const waitingForNews = async () => {
        const task = await beginRun();
        await task.steps({name: 'plan'}, {name: 'news', topic: 'news'});
        await task.act('release', {wait_for: ['news']});
        return task.id;
    };
    await f('tasks/ID', 'a message', 'vectord', form('Send a message', {Message: 'rain'}), {before: waitingForNews, after: has('/tasks/ID/steps', /"result":"rain"/)});
    await f('tasks/ID', 'a rerun', 'vectord', async () => {
        await button('Rerun from a step').click();
        await dialog.getByLabel('From the step').selectOption('news');
        await dialog.getByText('As code').click();
        return dialog;
    }, {before: waitingForNews, after: has('/tasks/ID', /"steps":1\b/)});
    await f('tasks/ID', 'a rerun of one step', 'vectord', async () => {
        await button('Rerun from a step').click();
        await dialog.getByLabel('From the step').selectOption('plan');
        await dialog.getByLabel('Keep the later steps').check();
        await dialog.getByText('As code').click();
        return dialog;
    }, {before: waitingForNews, after: has('/tasks/ID/steps', /"name":"plan","kind":"function","status":"waiting".*"news"/)});
    await f('tasks/ID', 'cancelling a run', 'vectord', form('Cancel the run'), {
        async before() {
            await send('POST', '/tasks/change', {select: {queue: 'research'}, action: 'cancel'});
            const task = await beginRun();
            await task.steps(reading('news'));
            await task.act('complete', {});
            return task.id;
        },
        after: has('/tasks/ID/run', /"unfinished":0/),
    });
    await f('queues/desk', 'a new task', 'vectord', form('Submit a task', {Payload: '{"user_id": 18446744073709551615}', Type: 'fix'}), {
        before: cancelAll,
        async after() {
            const {tasks: [task]} = await send('POST', '/tasks/scroll', {queue: 'desk', status: 'queued', type: 'fix'});
            await has('/tasks/ID', /"user_id": ?18446744073709551615\}/)(task.task_id);
        },
    });
    await f('queues/desk', 'pausing', 'vectord', done('Pause'), {before: put('/queues/desk', {paused: false}), after: has('/queues/desk', /"paused":true/)});
    await f('queues/desk', 'settings', 'vectord', form('Settings', {Attempts: '9', 'If no agent is near enough': 'any'}), {
        before: put('/queues/desk', {paused: false}), after: has('/queues/desk', /"max_attempts":9.*"fallback":"any"/),
    });
    await f('queues/old', 'deleting', 'vectord', form('Delete', {'Type old': 'old'}), {before: post('/queues/old/tasks', {}), after: lacks('/queues', /"old"/)});

    await f('agents', 'agents', 'vectord', shown(), {prints: 'Answers a question from several sources'});
    await f('agents', 'a route', 'vectord', shown(page.locator('section', {hasText: 'Who would get'}), {'A task': 'a letter in French'}), {prints: 'bob'});
    await f('agents', 'draining', 'vectord', done('Drain', row(/^bob/)), {before: post('/agents/bob/resume'), after: has('/agents/bob', /draining/)});

    const {schedule} = await send('GET', '/schedules/report');
    const report = put('/schedules/report', schedule);
    await f('schedules', 'schedules', 'vectord', shown(), {prints: 'Europe/Berlin'});
    await f('schedules/report', 'the schedule', 'vectord', shown(), {prints: 'Europe/Berlin'});
    await f('schedules/report', 'pausing', 'vectord', done('Pause'), {
        before: report, after: async () => assert.deepEqual((await send('GET', '/schedules/report')).schedule, {...schedule, paused: true}),
    });
    await f('schedules/report', 'deleting', 'vectord', form('Delete'), {before: report, after: lacks('/schedules', /report/)});

    const flag = put('/flags/ranking', ranking);
    await f('flags', 'flags', 'vectord', shown(), {prints: 'How hits are ranked'});
    await f('flags/ranking', 'the flag', 'vectord', shown(), {prints: 'How hits are ranked'});
    await f('flags/ranking', 'a subject', 'vectord', shown(region('What would a subject get?'), {Subject: 'ada', Attributes: '{"plan_name": "pro"}'}), {prints: '2.5'});
    await f('flags/ranking', 'disabling', 'vectord', done('Disable'), {
        before: flag,
        async after() {
            assert.deepEqual((await send('GET', '/flags/ranking')).flag, {...JSON.parse(ranking), disabled: true});
            await has('/flags/ranking', /"old_way":1\.0/)();
        },
    });
    await f('flags/ranking', 'deleting', 'vectord', form('Delete'), {before: flag, after: lacks('/flags', /ranking/)});

    // Requests prints any request. These are the other calls that the clients have.
    const typed = (request, library, checks) => f('console', request.split('\n')[0].replace(root, 'ID'), library, async () => {
        await page.evaluate((text) => sessionStorage.setItem('requests', JSON.stringify(text)), request); // the editor's text
        await page.reload();
        return shown()();
    }, {before: async () => undefined, ...checks});
    await typed('POST /tasks/count\n{"queue": "research", "type": "read", "status": "completed"}', 'vectord', {prints: '2'});
    await typed(`GET /tasks/${root}/steps`, 'vectord', {prints: 'cool down'});
    await typed(`GET /tasks/${root}/route`, 'vectord');
    await typed('GET /queues', 'vectord', {prints: 'research'});
    await typed('GET /queues/desk', 'vectord', {prints: 'desk'});
    await typed('POST /queues/desk/examples/forget\n{"all": true}', 'vectord');
    await typed('POST /tasks/change\n{"select": {"queue": "desk", "type": "late"}, "action": "cancel"}', 'vectord', {
        before: post('/queues/desk/tasks', {type: 'late'}),
        after: async () => assert.equal((await send('POST', '/tasks/count', {type: 'late', status: 'queued'})).count, 0),
    });
    await typed('POST /agents/bob/resume', 'vectord', {before: post('/agents/bob/drain'), after: lacks('/agents/bob', /draining/)});
    await typed('DELETE /agents/old', 'vectord', {before: put('/agents/old', {queues: ['desk']}), after: lacks('/agents', /"old"/)});
    await typed('GET /collections/notes', 'qdrant', {prints: 'city'});
    await typed('PUT /collections/notes/index?wait=true\n{"field_name": "number", "field_schema": "integer"}', 'qdrant', {
        before: remove('/collections/notes/index/number?wait=true'), after: has('/collections/notes', /"number":/),
    });
    await typed('DELETE /collections/old', 'qdrant', {before: async () => {
        await remove('/collections/old')();
        await send('PUT', '/collections/old', {vectors: {size: 2, distance: 'Dot'}});
    }, after: lacks('/collections', /"old"/)});
    await typed('POST /collections/notes/points/scroll\n{"with_vector": true}', 'http', {prints: '"indices"'}); // no field gets lost
    await checkTypes();
}

test('long: the code for an empty server runs', options, async (t) => {
    const {run, during, checkTypes} = await programs(t);
    const server = await serve(t);
    const {page} = await open(t, pageOf(server, 'agents'));
    const {curl, ...workers} = await codeIn(page.locator('.empty'));
    for (const [language, code] of Object.entries(workers)) {
        await during(language, code, async () => {
            const {task_id: id} = await call(server, 'POST', '/queues/desk/tasks', {type: 'translate', payload: language});
            let task;
            do {
                ({tasks: [task]} = await call(server, 'POST', '/tasks/results', {task_ids: [id], wait_ms: 1000}));
            } while (!['completed', 'failed'].includes(task.status));
            assert.equal(task.result, `Bonjour ! ${language}`);
        });
    }
    await run('curl', curl);
    assert.equal((await call(server, 'GET', '/agents/ann')).functions[0].name, 'translate');

    await go(page, 'start');
    const runAll = async (step, prints) => {
        await page.locator('.tour > ol > li').nth(step).getByRole('button', {name: 'As code'}).click();
        for (const [language, code] of Object.entries(await codeIn(page.getByRole('dialog')))) {
            assert.match(await run(language, code), prints, code);
        }
        await page.keyboard.press('Escape');
    };
    await page.getByRole('button', {name: 'Load the demo'}).click();
    await page.getByRole('button', {name: 'Remember this'}).click();
    await runAll(1, /vegan/);
    await page.getByLabel('Your question').fill('How do I make a backup?');
    await runAll(2, /backup/);
    await page.getByRole('button', {name: 'put this letter into French'}).click();
    await runAll(3, /[0-9a-f-]{36}/);
    await checkTypes();
});
