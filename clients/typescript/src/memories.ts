import {type Duration, toSeconds} from './duration.js';
import {Conflict, invalid, InvalidRequest, NotFound} from './errors.js';
import {fromServer} from './json.js';
import {batches, jsonLimit, Progress, type StopOptions} from './progress.js';
import {encodeBody, newKey, pathOf, type SendOptions, type Transport} from './transport.js';

export const batchMax = 1000; // memories or documents in one request
const batchCharactersMax = 250_000; // of their texts, unless there is only one
export const builtInModelSize = 384;

/**
 * The id of a memory, which is a point: a UUID, or an integer. Integers beyond 2^53 are a bigint.
 */
export type PointId = string | number | bigint;

export type MemoryKind = 'semantic' | 'episodic' | 'procedural' | 'message';

/**
 * What happens if a similar memory exists: `skip` and `refresh` store no text twice,
 * `supersede` replaces a similar memory whose words the new text repeats, and `link` refers to the
 * most similar one. To change a fact, use `correct`.
 */
export type Dedup = 'skip' | 'refresh' | 'supersede' | 'link';

/** Whom memories belong to: any of these four. */
export interface Owner {
    userId?: string;
    agentId?: string;
    sessionId?: string;
    runId?: string;
}

/** What you can say about a new memory besides its text. */
export interface MemoryOptions extends Owner {
    /** Chosen by the server if absent. The server refuses an id that belongs to another text. */
    id?: PointId;
    /** A fact (`semantic`, the default), an event, or how to do something. */
    kind?: MemoryKind;
    /** From 0 to 1, and 0.5 if absent. */
    importance?: number;
    /** Your own data. */
    metadata?: Record<string, unknown>;
    /** The vector of the text. The server makes one if it is absent. */
    vector?: ArrayLike<number>;
    /** The memory expires after this time. */
    ttl?: Duration;
    /** A pinned memory never ages or expires. */
    pinned?: boolean;
    createdAt?: Date;
    validFrom?: Date;
    validTo?: Date;
    sourceTaskId?: string;
    author?: string;
}

/** A memory that is stored together with others. */
export interface NewMemory extends MemoryOptions {
    text: string;
}

/**
 * Which memories a search or a list considers. Without a `userId`, these are only memories that
 * belong to no user.
 */
export interface MemorySelection extends Owner {
    /** The memories of all users. */
    allUsers?: boolean;
    kind?: MemoryKind;
    /** Conditions on the payload, as for points. Your own data is below `metadata`. */
    filter?: Record<string, unknown>;
    /** Only what was valid at this time, also if it was replaced later. */
    asOf?: Date;
    /** Also what was replaced. */
    includeSuperseded?: boolean;
}

export interface SearchOptions extends MemorySelection {
    /** The number of memories, 10 by default. */
    limit?: number;
    minScore?: number;
    /** Favors young and important memories. */
    weights?: {similarity?: number; recency?: number; importance?: number};
    /** The recency of a memory halves with each such time, a week by default. */
    halfLife?: Duration;
    /** Counts the search as a use of what it finds. */
    touch?: boolean;
    /** Days count in this zone, such as `Europe/Berlin`, or else in that of this machine. */
    timeZone?: string;
}

/** A memory, with the owner to which it belongs. */
export interface Memory extends Owner {
    id: PointId;
    text: string;
    /** How well the memory fits the search that found it. */
    score?: number;
    /** Explains the score: `meaning`, `words`, `date`, `neighbors` and others. An absent part is 0. */
    parts?: Record<string, number>;
    /** The part of a long text that fits the search best. */
    passage?: Passage;
    kind: MemoryKind;
    importance: number;
    createdAt?: Date;
    lastUsedAt?: Date;
    uses?: number;
    validFrom?: Date;
    validTo?: Date;
    expiresAt?: Date;
    supersedes?: PointId;
    supersededBy?: PointId;
    linkedTo?: PointId;
    pinned?: boolean;
    sourceTaskId?: string;
    author?: string;
    metadata?: Record<string, unknown>;
    /** Of a message. */
    role?: 'user' | 'assistant';
    /** Of a message: the name of who said it. */
    speaker?: string;
    /** Of a fact: the messages that it came from. */
    sources?: PointId[];
}

/** A part of a long text. `start` and `end` count the bytes of the text in UTF-8. */
export interface Passage {
    start: number;
    end: number;
    text: string;
}

/** What became of a memory that was stored. */
export interface StoredMemory {
    /** The id under which the memory exists now. */
    id: PointId;
    status: 'created' | 'skipped' | 'refreshed' | 'superseded' | 'linked';
    /** The memory that it replaced. */
    superseded?: PointId;
    /** The similar memory to which it refers. */
    linkedTo?: PointId;
    similarity?: number;
    /** The text is so long that searches find its end only by its words. */
    truncated?: boolean;
}

interface Page {
    memories: (Pick<Memory, 'id' | 'score' | 'parts' | 'passage' | 'expiresAt'> & {payload: Record<string, unknown>})[];
    nextAfter?: string | null;
}

type Fields = Owner & Pick<MemoryOptions, 'ttl' | 'vector'>;

/** Converts a memory, or a selection, to the fields of the API. */
export function memoryBody(fields: Fields): Record<string, unknown> {
    const {userId, agentId, sessionId, runId, ttl, vector, ...body} = fields;
    const scope: Record<string, unknown> = {userId, agentId, sessionId, runId};
    for (const [name, value] of Object.entries(scope)) {
        if (!(name in fields)) delete scope[name];
        // Never use the memories of all users because a variable was not set.
        else if (!value) throw invalid(`${name} is ${JSON.stringify(value)}: say whom the memories belong to, or leave it out`);
    }
    return {
        ...body,
        ...(Object.keys(scope).length > 0 && {scope}),
        ...(vector && {vector: Array.from(vector)}),
        ...(ttl !== undefined && {ttlSeconds: toSeconds(ttl)}),
    };
}

/**
 * The memories of one collection: texts that agents find again by their meaning.
 * `client.memories(name)` returns it.
 */
export class Memories {
    private readonly collection: string;
    private readonly path: string;

    /** @internal */
    constructor(
        private readonly transport: Transport,
        collection: string,
    ) {
        this.collection = pathOf('collections', collection);
        this.path = `${this.collection}/memories`;
    }

    /** Creates the collection, unless it exists. `size` is that of the model's vectors. */
    create({size = builtInModelSize} = {}): Promise<void> {
        return createCollection(this.transport, this.collection, size);
    }

    /** Stores a memory. */
    async add(text: string, {dedup, ...options}: MemoryOptions & {dedup?: Dedup} = {}): Promise<StoredMemory> {
        const {progress, store} = this.addition([{...options, text}], dedup);
        return progress.run(async () => (await store())[0] as StoredMemory);
    }

    /**
     * Stores many memories. With an `idempotencyKey`, a second call with the same memories stores
     * only the missing ones. Other or further memories need another key.
     *
     * An error has the results so far in `stored`, and its `resume()` stores the others.
     */
    async addMany(memories: Iterable<NewMemory>, {dedup, idempotencyKey, signal}: {dedup?: Dedup | undefined; idempotencyKey?: string} & StopOptions = {}): Promise<StoredMemory[]> {
        const {progress, store} = this.addition(memories, dedup, idempotencyKey);
        return progress.run(store, {signal});
    }

    /** Replaces a memory by a new one for the same owner. The old one remains in the history. */
    async correct(id: PointId, text: string, options: MemoryOptions = {}): Promise<StoredMemory> {
        const memory = {text, supersedes: id, ...options};
        const {progress, store} = this.write([memory], [{positions: [0], content: encodeBody(memoryBody(memory))}]);
        return progress.run(async () => (await store())[0] as StoredMemory);
    }

    private addition(memories: Iterable<NewMemory>, dedup: Dedup | undefined, key?: string): Write<StoredMemory> {
        const items = Array.from(memories, (memory) => ({...memory}));
        const action = dedup ? `,"dedup":${encodeBody({action: dedup})}` : '';
        const contentOf = (list: string) => `{"memories":[${list}]${action}}`;
        return this.write(items, encodedBatches(items.map(memoryBody), contentOf), key);
    }

    /** Prepares a write that sends each batch always under the same key. */
    private write(items: unknown[], requests: Batch[], given?: string): Write<StoredMemory> {
        const key = given || newKey();
        const progress = new Progress<StoredMemory>(items, key);
        const store = async () => {
            for (const {positions, content} of requests) {
                if (progress.missing(positions).length === 0) continue;
                const headers = {'Idempotency-Key': `${encodeURIComponent(key)}/${positions[0]}`};
                const send = (options: SendOptions) => this.transport.call<{memories: StoredMemory[]}>('PUT', this.path, {content, headers, ...options});
                try {
                    progress.store(positions, (await progress.sendBatch(positions, send)).memories);
                } catch (error) {
                    if (error instanceof InvalidRequest && error.code === 'idempotency_key_reused') progress.loseKey();
                    throw error;
                }
            }
            return progress.results();
        };
        return {progress, store};
    }

    /** Finds memories by the meaning, words and dates of a text, or by a vector. */
    async search(query: string | ArrayLike<number>, {halfLife, ...options}: SearchOptions = {}): Promise<Memory[]> {
        const body = {
            ...(typeof query === 'string' ? {text: query} : {vector: Array.from(query)}),
            ...memoryBody(options),
            timeZone: options.timeZone ?? localZone(),
            ...(halfLife !== undefined && {recency: {halfLifeSeconds: toSeconds(halfLife)}}),
        };
        const page = await this.transport.call<Page>('POST', `${this.path}/search`, {body, repeatable: !options.touch, reads: !options.touch});
        return memoriesOf(page);
    }

    /**
     * Iterates over all matching memories, the newest first. It leaves out the messages of
     * conversations, unless `kind` or `includeMessages` asks for them.
     */
    async *list(selection: MemorySelection & {includeMessages?: boolean} = {}): AsyncGenerator<Memory, void, undefined> {
        const fields = memoryBody(selection);
        for (let after: string | undefined, more = true; more; more = after !== undefined) {
            const page = await this.transport.call<Page>('POST', `${this.path}/list`, {reads: true, body: {limit: 100, ...fields, after}});
            yield* memoriesOf(page);
            after = page.nextAfter ?? undefined;
        }
    }

    /** Returns a memory. */
    async get(id: PointId): Promise<Memory> {
        const found = (await this.history(id)).find((memory) => String(memory.id) === String(id));
        if (!found) throw new NotFound(`there is no memory ${id}`, {status: 404});
        return found;
    }

    /** Returns a memory with all that it replaced and all that replaced it, the newest first. */
    async history(id: PointId): Promise<Memory[]> {
        return memoriesOf(await this.transport.call<Page>('POST', `${this.path}/history`, {reads: true, body: {id}}));
    }

    /**
     * Pins memories, so that they never age or expire, or unpins them. Returns how many changed.
     */
    async pin(ids: PointId | readonly PointId[], pinned = true): Promise<number> {
        return (await this.transport.call<{changed: number}>('POST', `${this.path}/pin`, {body: {ids: [ids].flat(), pinned}})).changed;
    }

    /** Counts a use of memories, and returns how many there were. */
    async touch(ids: PointId | readonly PointId[]): Promise<number> {
        const options = {body: {ids: [ids].flat()}, repeatable: false};
        return (await this.transport.call<{touched: number}>('POST', `${this.path}/touch`, options)).touched;
    }

    /**
     * Deletes the named memories, even pinned ones, and returns their number. With an owner, it
     * deletes only those that belong to it.
     * A message takes its unpinned facts with it.
     */
    async forget(ids: PointId | readonly PointId[], options: ForgetOptions = {}): Promise<number> {
        return this.delete({...memoryBody(options), ids: [ids].flat()});
    }

    /** Deletes all memories that match the selection, and returns their number. Pinned ones stay by default. */
    async forgetAll(selection: ForgetSelection): Promise<number> {
        return this.delete(memoryBody(selection));
    }

    private async delete(body: Record<string, unknown>): Promise<number> {
        return (await this.transport.call<{deleted: number}>('POST', `${this.path}/delete`, {body, repeatable: false})).deleted;
    }
}

/** Whose memories to forget, and whether what they replaced goes, too. */
export interface ForgetOptions extends Owner {
    withHistory?: boolean;
}

/** Which memories to forget. */
export interface ForgetSelection extends Owner {
    /** Without `userId`, only memories that belong to no user match, unless this is true. */
    allUsers?: boolean;
    kind?: MemoryKind;
    filter?: Record<string, unknown>;
    includePinned?: boolean;
}

/** Returns the present offset of this machine's time zone, such as -05:00. */
export function localZone(): string {
    const minutes = -new Date().getTimezoneOffset();
    return (minutes < 0 ? '-' : '+') + new Date(Math.abs(minutes) * 60_000).toISOString().slice(11, 16);
}

function memoriesOf({memories}: Page): Memory[] {
    return memories.map(({id, score, parts, passage, expiresAt, payload}) => {
        const {scope, ...fields} = fromServer(payload) as {scope?: Owner} & Omit<Memory, 'id'>;
        const found = {...(score !== undefined && {score}), ...(parts && {parts}), ...(passage && {passage})};
        return {...fields, ...scope, id, ...found, ...(expiresAt && {expiresAt})};
    });
}

/** Creates the collection at a path for texts, unless it exists. */
export async function createCollection(transport: Transport, path: string, size: number): Promise<void> {
    if ((await transport.call<{exists: boolean}>('GET', `${path}/exists`)).exists) return;
    try {
        await transport.call('PUT', path, {body: {vectors: {size, distance: 'Cosine'}}});
    } catch (error) {
        if (!(error instanceof Conflict)) throw error; // otherwise another client was faster
    }
}

/** One request of a write: the positions of its items, and its JSON. */
interface Batch {
    positions: number[];
    content: string;
}

/** A write of memories or documents. `store` sends the missing ones, and returns all results. */
export interface Write<Result> {
    progress: Progress<Result>;
    store: () => Promise<Result[]>;
}

/**
 * Divides new memories or documents into requests that the server accepts, and embeds within
 * seconds. Idempotency keys rely on equal bodies getting equal batches.
 */
export function encodedBatches(bodies: Record<string, unknown>[], contentOf: (list: string) => string): Batch[] {
    const encoded = bodies.map(encodeBody);
    const characters = bodies.map((body) => String(body['text'] ?? body['pages']).length);
    const groups = [...batches(bodies.keys(), batchMax, jsonLimit(encoded), [(i) => characters[i] as number, batchCharactersMax])];
    return groups.map((positions) => ({positions, content: contentOf(positions.map((i) => encoded[i]).join())}));
}
