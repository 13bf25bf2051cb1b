import assert from 'node:assert/strict';
import {readFile} from 'node:fs/promises';
import {after, before, test} from 'node:test';
import {Client, Conflict, EventsLost, Fail, InvalidRequest, NotFound, TaskCancelled, TaskFailed, Unavailable, Worker} from '../dist/index.js';
import {parse, stringify} from '../dist/json.js';
import {needsModel, quiet, startMortal, startServer, startWorker} from './server.js';

let server;
let client;

before(async () => {
    server = await startServer();
    client = new Client(server.url);
});
after(() => server?.stop()); // no server if all tests are skipped

test('tasks are submitted, listed, changed and cancelled', async () => {
    const {tasks} = client;
    const runAt = new Date(Date.now() + 3_600_000);
    const id = await tasks.submit('letters', {user_id: 7}, {type: 'send', priority: 'high', runAt, metadata: {my_key: 1}, tags: ['eu']});
    const task = await tasks.get(id);
    assert.equal(task.status, 'scheduled');
    assert.deepEqual(task.payload, {user_id: 7}, 'keys of payloads stay as they are');
    assert.deepEqual(task.metadata, {my_key: 1});
    assert.equal(task.runAt.getTime(), runAt.getTime());
    assert.equal(task.priority, 7);

    const key = {idempotencyKey: 'once', delay: '1h'};
    assert.equal(await tasks.submit('letters', 1, key), await tasks.submit('letters', 1, key));

    const many = await tasks.submitMany('letters', Array.from({length: 150}, (_, payload) => ({payload, delay: '1h', type: 'bulk'})));
    const listed = await Array.fromAsync(tasks.list({queue: 'letters', type: 'bulk'}));
    assert.deepEqual(listed.map((one) => one.taskId), many.toReversed());
    assert.equal(await tasks.count({queue: 'letters'}), 152);
    const filter = {must: [{key: 'payload.user_id', match: {value: 7}}]};
    assert.deepEqual((await Array.fromAsync(tasks.list({filter}))).map((one) => one.taskId), [id]);

    assert.equal(await tasks.change('update', {queue: 'letters', type: 'bulk'}, {priority: 9}), 150);
    assert.equal((await tasks.get(many[0])).priority, 9);
    assert.equal(await tasks.change('cancel', {queue: 'letters', type: 'bulk'}), 150);
    await tasks.cancel(id);
    await assert.rejects(tasks.result(id), (error) => error instanceof TaskCancelled && error.taskId === id);
    await assert.rejects(tasks.get('0199a5e4-7c00-7a10-8f21-3b5d6c7e8f90'), NotFound);
    await assert.rejects(tasks.submit('letters', 1, {priority: 10}), InvalidRequest);
});

test('results wait, and say what went wrong', needsModel, async (t) => {
    const worker = new Worker('sums', {url: server.url, log: quiet, concurrency: 4});
    worker.task('add', {examples: ['add two numbers']}, ({a, b}) => a + b);
    worker.task('fail', () => {
        throw new Fail('no such address', {code: 'bounced'});
    });
    const {tasks} = client;
    const waiting = await tasks.submit('sums', {a: 1, b: 2}, {type: 'add'});
    await assert.rejects(tasks.result(waiting, {timeout: 5}), {name: 'TimeoutError'});
    await assert.rejects(tasks.result(waiting, {signal: AbortSignal.abort(new Error('enough'))}), /enough/);
    startWorker(t, worker);
    assert.equal(await tasks.result(waiting), 3);

    const bad = await tasks.submit('sums', null, {type: 'fail'});
    const good = await tasks.submit('sums', {a: 2, b: 2}, {type: 'add', text: 'add 2 and 2'});
    await assert.rejects(tasks.results([good, bad]), (error) => error instanceof TaskFailed && error.code === 'bounced' && error.taskId === bad);
    const [first, second, third] = await tasks.settled([good, bad, good]);
    assert.deepEqual([first, third], [{status: 'fulfilled', value: 4}, {status: 'fulfilled', value: 4}]);
    assert.equal(second.reason.message, 'no such address');

    const [decision] = await tasks.route(good);
    assert.equal(decision.candidates[0].eligible, true);
    assert.equal(await tasks.redrive('sums', [bad]), 1);
    await assert.rejects(tasks.result(bad), TaskFailed);
});

test('tasks of one request depend on each other', async (t) => {
    const worker = new Worker('chapters', {url: server.url, log: quiet});
    worker.task('count', (text) => text.split(' ').length);
    worker.task('add', (_, task) => task.parents.reduce((sum, parent) => sum + parent.result, 0));
    startWorker(t, worker);
    const ids = await client.tasks.submitMany('chapters', [
        {type: 'add', dependsOn: ['one', 'two']},
        {ref: 'one', type: 'count', payload: 'a b c'},
        {ref: 'two', type: 'count', payload: 'd e'},
    ]);
    assert.equal(await client.tasks.result(ids[0]), 5);
});

test('queues and agents have settings', async () => {
    const {queues, agents} = client;
    await queues.set('slow', {leaseSeconds: 7, maxInFlight: 5, backoff: {initialMs: 10}, fairness: {maxInFlightPerKey: 2}});
    await queues.pause('slow');
    let {config} = await queues.get('slow');
    assert.deepEqual([config.leaseSeconds, config.backoff.initialMs, config.fairness.maxInFlightPerKey, config.paused], [7, 10, 2, true]);
    await queues.resume('slow');
    ({config} = await queues.get('slow'));
    assert.equal(config.maxInFlight, 5);
    assert.ok((await queues.list()).some(({name}) => name === 'slow'));
    await client.tasks.submit('slow');
    await assert.rejects(queues.delete('slow'), Conflict);
    await queues.delete('slow', {force: true});
    await assert.rejects(queues.get('slow'), NotFound);
    assert.deepEqual(await agents.list(), []);
    await assert.rejects(agents.get('nobody'), NotFound);
});

test('states keep versions and types', async () => {
    const {states} = client;
    const version = await states.set('plans/a b', {my_step: 1}, {version: 0, ttl: '1h'});
    assert.deepEqual(await states.get('plans/a b'), {key: 'plans/a b', value: {my_step: 1}, version});
    await assert.rejects(states.set('plans/a b', 1, {version: 0}), Conflict);
    assert.equal(await states.changed('plans/a b', version, {timeout: 1}), undefined);
    const change = states.changed('plans/a b', version);
    await states.set('plans/a b', 'text', {version});
    assert.equal((await change).value, 'text');
    await states.set('plans/c', new Uint8Array([0, 255]));
    assert.deepEqual((await states.get('plans/c')).value, new Uint8Array([0, 255]));
    const listed = await Array.fromAsync(states.list('plans/'));
    assert.deepEqual(listed.map(({key}) => key), ['plans/a b', 'plans/c']);
    assert.ok(listed[1].updatedAt instanceof Date);
    assert.equal(await states.delete('plans/c'), true);
    assert.equal(await states.delete('plans/c'), false);
    await assert.rejects(states.get('plans/c'), NotFound);
});

test('a conversation comes back as a context', needsModel, async () => {
    await client.memories('memories').add('Call her Countess.', {userId: 'ada', pinned: true}); // creates the collection
    const memory = client.memory({userId: 'ada', timeZone: 'America/New_York'});
    const history = [{id: '1', role: 'user', parts: [{type: 'text', text: 'I am vegan.'}, {type: 'file', data: new Uint8Array(9)}]}];
    const options = {sessionId: 'monday', createdAt: new Date('2026-03-02T01:00:00Z')};
    assert.equal((await memory.remember(history, options)).messages.length, 1);
    assert.deepEqual((await memory.remember(history, options)).messages, []);
    const context = await memory.recall('What do I eat?');
    assert.equal((await memory.recall({role: 'user', parts: [{type: 'text', text: 'What do I eat?'}]})).text, context.text);
    assert.match(`${context}`, /Call her Countess\.\n.*\n- \(2026-03-01\) user: I am vegan\.\n$/);
    assert.deepEqual(context.memories.map(({sessionId}) => sessionId), [undefined, 'monday']);
    assert.equal((await memory.recall('What do I eat?', {filter: {must_not: [{key: 'kind', match: {value: 'message'}}]}})).memories.length, 1);
    await assert.rejects(memory.remember([{said: 'hello'}]), InvalidRequest);
    await assert.rejects(memory.forget(context.memories[0].id), TypeError);
    assert.equal(await memory.forget(), 2);
});

test('memories belong to somebody', needsModel, async () => {
    const memories = client.memories('notes');
    await memories.create();
    await memories.create();
    const {id} = await memories.add('Prefers trains to flights.', {userId: 'ada', metadata: {from_chat: true}, importance: 0.75});
    await memories.addMany([{text: 'Has a dog.', userId: 'ada', kind: 'episodic'}, {text: 'Prefers flights.', userId: 'bob'}]);
    assert.equal((await memories.add('Has a dog.', {userId: 'ada', dedup: 'skip'})).status, 'skipped');
    const [found] = await memories.search('how does she travel?', {userId: 'ada', limit: 1, touch: true});
    assert.equal(found.id, id);
    assert.deepEqual([found.text, found.userId, found.importance, found.metadata], ['Prefers trains to flights.', 'ada', 0.75, {from_chat: true}]);
    assert.ok(found.score > 0.1 && found.createdAt instanceof Date);

    const long = `${'Rain fell all day. '.repeat(90)}The locker has the code 4711.`;
    await memories.add(long, {userId: 'eve'});
    const [{parts, passage}] = await memories.search('4711', {userId: 'eve'});
    assert.ok(parts.words === 0.5 && passage.start > 0 && passage.text === long.slice(passage.start));
    await memories.forgetAll({userId: 'eve'});

    const corrected = await memories.correct(id, 'Prefers night trains.');
    assert.equal(corrected.superseded, id);
    assert.deepEqual((await memories.history(id)).map(({text}) => text), ['Prefers night trains.', 'Prefers trains to flights.']);
    assert.equal((await memories.get(corrected.id)).userId, 'ada');
    assert.equal(await memories.pin(corrected.id), 1);
    assert.equal(await memories.touch([corrected.id]), 1);
    assert.deepEqual((await Array.fromAsync(memories.list({userId: 'ada'}))).map(({text}) => text).sort(), ['Has a dog.', 'Prefers night trains.']);
    await assert.rejects(memories.forgetAll({userId: undefined}), /userId is undefined/);
    assert.deepEqual(await memories.search('dog'), [], 'a search without a user finds no memories of users');
    assert.equal((await Array.fromAsync(memories.list({allUsers: true}))).length, 3);
    await assert.rejects(client.tasks.change('cancel', {queue: undefined, status: 'queued'}), /queue is undefined/);
    await assert.rejects(client.tasks.redrive('q', undefined), /taskIds is undefined/);
    await assert.rejects(client.states.get('..'), /cannot be a name/);
    await assert.rejects(memories.forget(undefined, {userId: 'ada'}), /ids/);
    assert.equal(await memories.forget([], {userId: 'ada'}), 0);
    assert.equal(await memories.forgetAll({userId: 'ada'}), 2, 'the pinned one stays');
    assert.equal(await memories.forget([corrected.id]), 1);
});

test('files are uploaded', needsModel, async () => {
    const documents = client.documents('uploads');
    const report = await readFile(new URL('../../../importer/convert/testdata/pandoc.docx', import.meta.url));
    assert.equal((await documents.upload('a b.docx', report, {metadata: {my_team: 'a & b'}, wait: false})).status, 'created');
    assert.deepEqual((await documents.read('a b.docx')).metadata, {source: 'a b.docx', my_team: 'a & b'});
    await assert.rejects(documents.upload('broken.docx', report.subarray(0, 99)), /broken.docx is damaged/);
});

test('documents are stored, searched, listed and deleted', needsModel, async () => {
    const documents = client.documents('handbook');
    await documents.create();
    const refunds = ['refunds.md', '# Refunds\n\nReturn the parcel within 30 days, and we pay you back.', {metadata: {my_team: 'shop'}}];
    assert.equal((await documents.add(...refunds)).status, 'created');
    assert.deepEqual(await documents.add(...refunds), {name: 'refunds.md', status: 'unchanged', passages: 1, embedded: 0});
    await documents.add('office.pdf', ['Bicycles stand in the yard.', 'The canteen serves soup.'], {expiresAt: new Date('2100-01-01')});
    assert.deepEqual((await documents.list().next()).value.expiresAt, new Date('2100-01-01'));
    await assert.rejects(documents.add('refunds.md', undefined), /neither text nor pages/);

    const [hit] = await documents.search('how do I get my money?');
    assert.deepEqual([hit.document, hit.heading, hit.metadata], ['refunds.md', 'Refunds', {my_team: 'shop'}]);
    assert.equal((await documents.search('where can I eat?', {prefix: 'office'}))[0].page, 2);
    assert.deepEqual(await documents.search('soup', {minScore: 100}), []);

    assert.equal((await documents.read('refunds.md')).text, refunds[1]);
    await documents.add('refunds.md', `# Shop\n\nWelcome.\n\n${refunds[1]}\n\n# Hours\n\nAt nine.\n\n# End\n\nBye.`, {wait: false});
    await assert.rejects(documents.readAround(hit), {code: 'document_changed'});
    const {position, to, passages} = await documents.readAround((await documents.search('parcel'))[0]);
    assert.deepEqual([position, to, passages], [1, 3, 4]);

    const names = Array.from({length: 101}, (_, n) => `notes/${100 + n}`); // more than a page
    await documents.addMany(names.map((name) => ({name, text: 'note'})));
    const listed = [];
    for await (const document of documents.list({prefix: 'notes/'})) listed.push(document);
    assert.deepEqual(listed.map(({name}) => name), names);
    assert.ok(listed[0].updatedAt instanceof Date);
    assert.equal(await documents.delete([]), 0);
    assert.equal(await documents.delete([...names, 'absent']), names.length);
    assert.equal(await documents.delete('office.pdf'), 1);
});

test('ids beyond 2^53 survive', needsModel, async () => {
    const memories = client.memories('numbers');
    await memories.create();
    const ids = [2n ** 64n - 1n, 2n ** 64n - 2n, 2n ** 53n + 1n];
    const stored = await memories.addMany(ids.map((id) => ({id, text: `number ${id}`})));
    assert.deepEqual(stored.map(({id}) => id), ids);
    for (const id of ids) assert.equal((await memories.get(id)).text, `number ${id}`);
    assert.equal((await memories.add('small', {id: 7})).id, 7);
    assert.equal(await memories.forget([ids[0]]), 1);
    await memories.get(ids[1]);
});

test('values arrive as they were given, or are refused', async () => {
    const {states, tasks} = client;
    for (const value of [2n ** 60n + 1n, -(2 ** 60), [1e20, 1e300, 2 ** 53], '\ufeffa', {a: {}, b: null}]) {
        await states.set('value', value);
        assert.deepEqual((await states.get('value')).value, value);
        assert.deepEqual((await tasks.get(await tasks.submit('values', value))).payload, value);
    }
    class Account {
        #cents = 1;
        get cents() {
            return this.#cents;
        }
    }
    const lost = [NaN, -Infinity, new Date(NaN), new Map([[1, 2]]), new Set([1]), new Float32Array(1), Buffer.from('a'),
        new ArrayBuffer(1), new Error('a'), /a/, Promise.resolve(), Symbol(), () => 1, new Account()];
    for (const value of lost) {
        await assert.rejects(states.set('value', {value}), /is no JSON/);
        await assert.rejects(tasks.submit('values', value), /is no JSON/);
    }
    await assert.rejects(states.set('value', '\ud800'), /surrogate/);
    assert.equal(stringify({a: undefined, b: [undefined], at: new Date(0)}), '{"b":[null],"at":"1970-01-01T00:00:00.000Z"}');
});

test('JSON keeps long integers, and nothing else changes', () => {
    const text = '{"a":[18446744073709551615,-9007199254740993,0.12345678901234567,1234567890123456,1e21],"b":": 99999999999999999999","c\\"":12345678901234567890}';
    const value = parse(text);
    assert.deepEqual(value, {a: [2n ** 64n - 1n, -9007199254740993n, 0.12345678901234567, 1234567890123456, 1e21], b: ': 99999999999999999999', 'c"': 12345678901234567890n});
    assert.deepEqual(parse(stringify(value)), value);
    assert.equal(stringify(undefined), 'null');
    const circle = {};
    circle.self = circle;
    assert.throws(() => stringify(circle), TypeError);
});

test('schedules submit tasks', async (t) => {
    const {schedules} = client;
    const {nextRun} = await schedules.set('report', 'reports', {my_report: 1}, {cron: '0 9 * * MON-FRI', timeZone: 'Europe/Berlin', type: 'write'});
    assert.ok(nextRun > new Date());
    const {schedule} = await schedules.get('report');
    assert.deepEqual([schedule.task.payload, schedule.task.type, schedule.timeZone], [{my_report: 1}, 'write', 'Europe/Berlin']);
    assert.deepEqual((await schedules.list()).map(({name}) => name), ['report']);
    assert.equal(await schedules.delete('report'), true);

    const worker = new Worker('ticks', {url: server.url, log: quiet});
    const ticked = new Promise((resolve) => worker.task('tick', resolve));
    startWorker(t, worker);
    await schedules.set('tick', 'ticks', 'now', {every: '1s'});
    assert.equal(await ticked, 'now');
    await schedules.delete('tick');
});

test('flags have values for subjects', async () => {
    const {flags} = client;
    assert.equal(await flags.evaluate('ranking', 'none', 'ada'), 'none');
    const rules = [{filter: {must: [{key: 'plan', match: {value: 'pro'}}]}, variant: 'new'}];
    await flags.set('ranking', {variants: {old: {my_boost: 1}, new: {my_boost: 2}}, defaultVariant: 'old', rules});
    assert.deepEqual(await flags.evaluate('ranking', undefined, 'ada'), {my_boost: 1});
    assert.deepEqual(await flags.evaluate('ranking', undefined, 'ada', {plan: 'pro'}), {my_boost: 2});
    assert.deepEqual((await flags.get('ranking')).flag.rules, rules);
    assert.equal((await flags.list()).length, 1);
    assert.equal(await flags.delete('ranking'), true);
    assert.equal(await new Client('http://127.0.0.1:9').flags.evaluate('ranking', 5), 5);
});

test('events go on after the server was killed', async (t) => {
    const mortal = await startMortal(t);
    const {tasks, events} = new Client(mortal.url);
    const own = new Client(mortal.url);
    const id = await tasks.submit('news', 1, {delay: '1h'});
    const seen = own.events({queue: 'news'});
    const first = seen.next();
    let stop = false;
    const submitting = (async () => { // the stream begins at some moment
        while (!stop) await tasks.submit('news', 2, {delay: '1h'});
    })();
    const {value} = await first;
    stop = true;
    await submitting;
    assert.equal(value.queue, 'news');
    assert.ok(value.time instanceof Date && value.id > 0);
    await seen.return();

    const ofTask = own.events({taskId: id, after: value.id - 1});
    await mortal.kill();
    await Promise.all([assert.rejects(ofTask.next(), EventsLost, 'the server keeps events in memory'), mortal.start()]);
    const until = Array.fromAsync(own.events({taskId: id}));
    await tasks.cancel(id);
    await until;
    assert.equal(typeof events, 'function');
});

test('a client waits for a server that restarts', async (t) => {
    const mortal = await startMortal(t);
    const {tasks} = new Client(mortal.url);
    await tasks.submit('patient', 1);
    await mortal.kill();
    const id = tasks.submit('patient', 2);
    await assert.rejects(new Client(mortal.url, {retryFor: 0}).tasks.count(), (error) => error instanceof Unavailable && /ECONNREFUSED/.test(error.message));
    await mortal.start();
    assert.equal((await tasks.get(await id)).payload, 2);
    assert.equal(await tasks.count({queue: 'patient'}), 2);
    assert.throws(() => new Client('localhost:6333'), /is no URL/);
});

test('a purge ends only when all nodes have completed it', async () => {
    const at = '2030-01-01T00:00:00.000Z';
    const answers = [{status: 'running', requested_at: at, pending: []}, {status: 'blocked', requested_at: at, pending: [{node: 7, error: 'it is away'}]}];
    const blocked = new Client(server.url, {fetch: async () => Response.json({result: answers.shift()})});
    await assert.rejects(blocked.purge(), {name: 'Conflict', code: 'purge_blocked', message: /node 7: it is away/});

    const own = await startServer();
    try {
        const purging = new Client(own.url);
        assert.equal((await purging.purgeStatus()).status, 'none');
        await purging.purge();
        const {status, requestedAt, purgedThrough} = await purging.purgeStatus();
        assert.deepEqual([status, purgedThrough.getTime()], ['completed', requestedAt.getTime()]);
    } finally {
        await own.stop();
    }
});
