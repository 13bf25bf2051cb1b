// The calls of client libraries that send the same requests as the console: vectord's own clients,
// and Qdrant's for collections and points.

import type {Request} from '../api';
import {date, isFields, Model, present, seconds, type Fields} from './values';

/** A call of a client, with its arguments in each language. */
export type ClientCall = {
    library: 'vectord' | 'qdrant';
    method: string; // as Python spells it
    args: unknown[];
    keywords?: Fields;
    typeScript: {method: string; args: unknown[]};
    of?: ClientCall; // returns the object that has the method, such as client.memories(collection)
    returns?: 'nothing' | 'iterator';
};

// A body is whatever somebody has typed on the page Requests. callFor catches what does not fit.
type Body = Record<string, any>;

/** Returns the call for a body and the names in the path, or undefined if the client has none. */
type Translate = (body: Body, ...names: string[]) => ClientCall | undefined;

/** Returns the call of a client that does everything that the request asks for, if there is one. */
export function callFor({method, path, body = {}}: Request): ClientCall | undefined {
    for (const [route, fields, translate] of routes) {
        const pattern = new RegExp(`^${route.replace('?', '\\?').replaceAll('*', '([^/?]+)')}$`);
        const [found, ...names] = `${method} ${path}`.match(pattern) ?? [];
        if (found && hasOnly(body, fields)) {
            try {
                return translate(body as Body, ...names.map(decodeURIComponent));
            } catch {
                return undefined; // the request is not valid, and the server will say why
            }
        }
    }
    return undefined;
}

/** True if an object has no other fields than these, which are separated by spaces. */
const hasOnly = (value: unknown, names: string) => isFields(value) && present(value).every(([name]) => names.split(' ').includes(name));

const camel = (name: string) => name.replace(/_(.)/g, (_, letter: string) => letter.toUpperCase());

const usersOwn = ['filter', 'metadata', 'payload', 'variants']; // their fields keep their names

/** Returns settings with the names that the TypeScript client has for them. */
function camelCased(value: unknown): unknown {
    if (Array.isArray(value)) {
        return value.map(camelCased);
    }
    return isFields(value)
        ? Object.fromEntries(present(value).map(([name, part]) => [camel(name), usersOwn.includes(name) ? part : camelCased(part)]))
        : value;
}

/**
 * A call of vectord's clients. Python's keywords are TypeScript's last argument, unless
 * typeScriptArgs differ.
 */
function ours(method: string, args: unknown[] = [], keywords: Fields = {}, typeScriptArgs?: unknown[]): ClientCall {
    const options = present(keywords).length > 0 ? [camelCased(keywords)] : [];
    return {library: 'vectord', method, args, keywords, typeScript: {method: camel(method), args: typeScriptArgs ?? [...args, ...options]}};
}

const silent = (call: ClientCall): ClientCall => ({...call, returns: 'nothing'});
const iterated = (call: ClientCall): ClientCall => ({...call, returns: 'iterator'});
const ofMemories = (collection: string, call: ClientCall): ClientCall => ({...call, of: ours('memories', [collection])});
const ofDocuments = (collection: string, call: ClientCall): ClientCall => ({...call, of: ours('documents', [collection])});

const taskFields = 'payload type text vector tags agent_id priority fairness_key fairness_weight delay_ms run_at deadline ' +
    'timeout_seconds max_attempts depends_on on_dependency_failure state_refs metadata idempotency_key traceparent';

function taskOptions({payload: _, delay_ms: delay, timeout_seconds: timeout, run_at: runAt, deadline, ...same}: Body): Fields {
    return {...same, delay: seconds(delay && delay / 1000), timeout: seconds(timeout), run_at: date(runAt), deadline: date(deadline)};
}

const selectionFields = 'queue status type tags agent_id filter';
const memorySelectionFields = 'scope all_users kind filter as_of include_superseded limit';
const memoryOptions = ({scope, as_of: asOf, ...same}: Body): Fields => ({...scope, ...same, as_of: date(asOf)});

/** A call of Qdrant's clients. TypeScript's takes the body of the request as it is. */
function qdrant(method: string, typeScriptMethod: string, collection: string, keywords: Fields, body?: unknown): ClientCall {
    const args = body === undefined ? [collection] : [collection, body];
    return {library: 'qdrant', method, args: [collection], keywords, typeScript: {method: typeScriptMethod, args}};
}

const filterModel = (filter?: Fields) => filter && new Model('Filter', filter);

/**
 * Returns a vector, a text or named ones for Qdrant's Python client, which needs the model of each
 * text.
 */
function vectorModel(vector: unknown): unknown {
    if (!isFields(vector)) {
        return vector;
    }
    if (typeof vector.text === 'string') {
        if (!vector.model) {
            throw new TypeError('the text names no model');
        }
        return new Model('Document', vector);
    }
    return vector.indices ? new Model('SparseVector', vector) : mapValues(vector, vectorModel);
}

function queryModel(query: unknown) {
    if (isFields(query) && !query.text && !query.fusion) {
        throw new TypeError('the query is neither a vector nor a text nor a fusion');
    }
    return isFields(query) && query.fusion ? new Model('FusionQuery', query) : vectorModel(query);
}

const mapValues = (fields: Body, change: (value: any) => unknown) => Object.fromEntries(present(fields).map(([name, value]) => [name, change(value)]));

/**
 * Each route has the fields that its call can send. A request with other fields is printed as plain
 * HTTP. Iterators leave out `limit`, because they read one page after the other.
 */
const routes: [route: string, fields: string, translate: Translate][] = [
    ['POST /queues/*/tasks', taskFields, (body, queue) => ours('tasks.submit', [queue, body.payload ?? null], taskOptions(body))],
    ['POST /tasks/scroll', `${selectionFields} limit`, ({limit: _, ...selection}) => iterated(ours('tasks.list', [], selection))],
    ['POST /tasks/count', selectionFields, (selection) => ours('tasks.count', [], selection)],
    ['POST /tasks/change', 'select action', ({select, action}) => hasOnly(select, selectionFields) ? ours('tasks.change', [action], select, [action, camelCased(select)]) : undefined],
    ['GET /tasks/*', '', (_, id) => ours('tasks.get', [id])],
    ['GET /tasks/*/route', '', (_, id) => ours('tasks.route', [id])],
    ['GET /tasks/*/steps', '', (_, id) => ours('tasks.steps', [id])],
    ['GET /tasks/*/logs', '', (_, id) => ours('tasks.logs', [id])],
    ['GET /tasks/*/stream', '', (_, id) => iterated(ours('tasks.stream', [id]))],
    ['GET /tasks/*/run', '', (_, id) => ours('runs.get', [id])],
    ['POST /tasks/*/run/cancel', '', (_, id) => silent(ours('runs.cancel', [id]))],
    ['POST /tasks/*/cancel', '', (_, id) => silent(ours('tasks.cancel', [id]))],
    ['POST /tasks/*/reassign', 'agent_id', ({agent_id: agent}, id) => silent(ours('tasks.reassign', [id, agent]))],
    ['POST /tasks/*/input', 'response name attempt by', ({response, ...which}, id) => silent(ours('tasks.answer', [id, response], which))],
    ['POST /tasks/*/messages', 'message topic by idempotency_key', ({message, ...options}, id) => silent(ours('tasks.send', [id, message], options))],
    ['POST /tasks/*/rerun', 'step keep_later', ({step, ...options}, id) => silent(ours('tasks.rerun', step === undefined ? [id] : [id, step], options))],
    ['POST /queues/*/dead_letters/redrive', 'task_ids', ({task_ids: ids}, queue) => ours('tasks.redrive', ids ? [queue, ids] : [queue])],

    ['GET /queues', '', () => ours('queues.list')],
    ['GET /queues/*', '', (_, queue) => ours('queues.get', [queue])],
    ['PATCH /queues/*', 'paused', ({paused}, queue) => paused === undefined ? undefined : silent(ours(paused ? 'queues.pause' : 'queues.resume', [queue]))],
    ['PATCH /queues/*', 'lease_seconds max_attempts max_depth result_ttl_seconds routing', (settings, queue) => silent(ours('queues.change', [queue], settings))],
    ['DELETE /queues/*?force=true', '', (_, queue) => silent(ours('queues.delete', [queue], {force: true}))],
    ['POST /queues/*/examples/forget', 'task_id trade_id fairness_key all', (which, queue) => ours('queues.forget_examples', [queue], which)],

    ['GET /agents', '', () => ours('agents.list')],
    ['POST /agents/*/drain', '', (_, id) => silent(ours('agents.drain', [id]))],
    ['POST /agents/*/resume', '', (_, id) => silent(ours('agents.resume', [id]))],
    ['DELETE /agents/*', '', (_, id) => silent(ours('agents.remove', [id]))],
    ['POST /route', 'queue text vector tags', ({queue, ...task}) => ours('agents.route', [queue], task)],

    ['GET /schedules', '', () => ours('schedules.list')],
    ['GET /schedules/*', '', (_, name) => ours('schedules.get', [name])],
    ['DELETE /schedules/*', '', (_, name) => ours('schedules.delete', [name])],
    ['PUT /schedules/*', 'queue task cron time_zone every_seconds start missed skip_if_running paused', ({queue, task, every_seconds: every, start, ...same}, name) =>
        hasOnly(task, taskFields) ? ours('schedules.set', [name, queue, task.payload ?? null], {every: seconds(every), ...same, start: date(start), ...taskOptions(task)}) : undefined],

    ['GET /flags', '', () => ours('flags.list')],
    ['GET /flags/*', '', (_, name) => ours('flags.get', [name])],
    ['DELETE /flags/*', '', (_, name) => ours('flags.delete', [name])],
    ['PUT /flags/*', 'variants default_variant description disabled rules split rollout guards round', (flag, name) => {
        const {variants, default_variant: byDefault, ...settings} = flag;
        return ours('flags.set', [name, variants, byDefault], settings, [name, camelCased(flag)]);
    }],
    ['POST /ofrep/v1/evaluate/flags/*', 'context', ({context: {targetingKey: subject, ...attributes}}, name) => {
        const names = Object.keys(attributes);
        const areKeywords = names.every((one) => /^[a-z]\w*$/.test(one) && !reservedInPython.includes(one));
        const args = subject === undefined ? [name, null] : [name, null, String(subject)];
        return areKeywords ? ours('flags.evaluate', args, attributes, names.length ? [name, null, args[2], attributes] : args) : undefined;
    }],

    ['POST /collections/*/documents/search', 'text limit prefix filter min_score', ({text, ...body}, name) => ofDocuments(name, ours('search', [text], body))],
    ['POST /collections/*/documents/delete', 'names', ({names}, name) => ofDocuments(name, ours('delete', names, {}, [names]))],
    ['POST /collections/*/memories/list', `${memorySelectionFields} include_messages`, ({limit: _, ...body}, name) => ofMemories(name, iterated(ours('list', [], memoryOptions(body))))],
    ['POST /collections/*/memories/search', `${memorySelectionFields} text weights time_zone`, ({text, ...body}, name) => ofMemories(name, ours('search', [text], memoryOptions(body)))],
    ['POST /collections/*/memories/recall', 'text scope tokens as_of time_zone', ({text = '', scope, time_zone, ...body}, collection) => ({
        ...ours('recall', [text], memoryOptions(body)),
        of: ours('memory', [collection], {...scope, time_zone}, [camelCased({collection, ...scope, time_zone})]),
    })],
    ['PUT /collections/*/memories', 'text scope kind importance metadata', ({text, ...body}, name) => ofMemories(name, ours('add', [text], memoryOptions(body)))],
    ['PUT /collections/*/memories', 'text supersedes', ({text, supersedes}, name) => ofMemories(name, ours('correct', [supersedes, text]))],
    ['POST /collections/*/memories/pin', 'ids pinned', ({ids, pinned}, name) => ofMemories(name, ours('pin', ids, {pinned}, [ids, pinned ?? true]))],
    ['POST /collections/*/memories/delete', 'ids with_history', ({ids, with_history: withHistory = false}, name) =>
        ids && ofMemories(name, ours('forget', ids, {with_history: withHistory}, [ids, {withHistory}]))],
    ['POST /collections/*/memories/delete', 'scope include_pinned', (body, name) => body.scope && ofMemories(name, ours('forget_all', [], memoryOptions(body)))],

    ['GET /collections/*', '', (_, name) => name === 'aliases' ? undefined : qdrant('get_collection', 'getCollection', name, {})],
    ['DELETE /collections/*', '', (_, name) => qdrant('delete_collection', 'deleteCollection', name, {})],
    ['PUT /collections/*', 'vectors sparse_vectors', (body, name) => body.vectors.size && qdrant('create_collection', 'createCollection', name, {
        vectors_config: new Model('VectorParams', body.vectors),
        sparse_vectors_config: body.sparse_vectors && mapValues(body.sparse_vectors, (params) => new Model('SparseVectorParams', params)),
    }, body)],
    ['PUT /collections/*/index', 'field_name field_schema', (body, name) => qdrant('create_payload_index', 'createPayloadIndex', name, body, body)],
    ['PUT /collections/*/index?wait=true', 'field_name field_schema', (body, name) => qdrant('create_payload_index', 'createPayloadIndex', name, body, body)],
    ['POST /collections/*/snapshots', '', (_, name) => qdrant('create_snapshot', 'createSnapshot', name, {})],
    ['POST /collections/*/points/scroll', 'filter limit offset with_payload', (body, name) => {
        const {filter, ...same} = body;
        return qdrant('scroll', 'scroll', name, {scroll_filter: filterModel(filter), ...same}, body);
    }],
    // Qdrant's clients cannot read the explanation that the console asks for. The hits are the
    // same.
    ['POST /collections/*/points/query', 'query prefetch using filter limit with_payload params', ({params = {}, ...body}, name) => {
        const {query, prefetch, filter, ...same} = body;
        return hasOnly(params, 'explain') ? qdrant('query_points', 'query', name, {
            prefetch: prefetch?.map((one: Fields) => new Model('Prefetch', {...one, query: queryModel(one.query)})),
            query: queryModel(query),
            query_filter: filterModel(filter),
            ...same,
        }, body) : undefined;
    }],
    ['PUT /collections/*/points', 'points', (body, name) => qdrant('upsert', 'upsert', name, {
        points: body.points.map((point: Fields) => new Model('PointStruct', {...point, vector: vectorModel(point.vector)})),
    }, body)],
    ['PUT /collections/*/points/payload', 'payload points', (body, name) => qdrant('overwrite_payload', 'overwritePayload', name, body, body)],
    ['POST /collections/*/points/delete', 'points', (body, name) => qdrant('delete', 'delete', name, {points_selector: body.points}, body)],
];

/** The keywords of Python, and the parameters of flags.evaluate. */
const reservedInPython = ('and as assert async await break class continue def del elif else except finally for from global if import in is ' +
    'lambda nonlocal not or pass raise return try while with yield self name default subject').split(' ');
