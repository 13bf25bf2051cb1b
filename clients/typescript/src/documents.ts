import {invalid} from './errors.js';
import {fromServer, stringify} from './json.js';
import {batchMax, builtInModelSize, createCollection, encodedBatches, type Write} from './memories.js';
import {batches, Progress, type StopOptions} from './progress.js';
import {pathOf, type Transport} from './transport.js';

const vectorsWaitMs = 20_000; // how long the server waits for the vectors of new passages
const fileWaitMs = 360_000; // how long the server may wait for other files, and read this one

export type DocumentFormat = 'text' | 'markdown' | 'rst' | 'html' | 'code';

/** What you can say about a document besides its name and text. */
export interface DocumentOptions {
    /** How the text is split. By default, the extension of the name decides. */
    format?: DocumentFormat;
    /** Your own data. */
    metadata?: Record<string, unknown>;
    /** The document expires at this time. By default, it never does. */
    expiresAt?: Date;
}

export interface DocumentWriteOptions {
    /** Also wait about 20 s for the vectors of the passages. The default is true. */
    wait?: boolean;
}

/** A document that is stored together with others. It has one text, or the text of each page. */
export type NewDocument = DocumentOptions & {name: string} & ({text: string} | {pages: readonly string[]});

/** What became of a document that was stored. */
export interface StoredDocument {
    name: string;
    status: 'created' | 'updated' | 'unchanged';
    passages: number;
    /** The number of passages that this call has given to the model, because their texts were new. */
    embedded: number;
    /** The number of passages that have no vector yet. Searches find them by their words. */
    waiting?: number;
    /** The script of most of the text, such as `Thai`, if the collection's model cannot read it. */
    unknownScript?: string;
}

/** A document in a list. */
export interface DocumentInfo {
    name: string;
    format: DocumentFormat;
    /** The size of its text or pages in UTF-8. */
    bytes: number;
    passages: number;
    updatedAt: Date;
    expiresAt?: Date;
    metadata?: Record<string, unknown>;
}

export interface DocumentSearchOptions {
    /** The number of passages, 10 by default. */
    limit?: number;
    /** Only documents whose names begin with it. */
    prefix?: string;
    /** Conditions as for points. Your own data is below `metadata`. */
    filter?: Record<string, unknown>;
    minScore?: number;
}

/** Where a passage is. */
export interface PassagePlace {
    /** The name of its document. */
    document: string;
    /** Identifies the version of the document. */
    revision: string;
    /** Among the passages of the document, from 1. */
    position: number;
    /** The headings above it, with ` > ` between them. */
    heading?: string;
    /** Where it begins, from 1. In a document with pages, it has a page instead. */
    line?: number;
    page?: number;
}

/** A passage that a search has found. */
export interface DocumentPassage extends PassagePlace {
    text: string;
    score: number;
    metadata?: Record<string, unknown>;
    /** Up to ten other places with the same text. */
    copies?: PassagePlace[];
}

/** The passages that a search has found, the best first. */
export interface FoundPassages extends Array<DocumentPassage> {
    /** How many of the searched passages have no vector yet, and count only with their words. */
    waiting?: number;
}

/** The text of consecutive passages, with the place of the first. */
export interface DocumentText extends PassagePlace {
    text: string;
    /** The position of the last passage. */
    to: number;
    /** The number of passages in the whole document. */
    passages: number;
    metadata?: Record<string, unknown>;
}

interface Found {
    passages: DocumentPassage[];
    embedding?: {waiting: number};
}

interface Page {
    documents: DocumentInfo[];
    nextAfter?: string | null;
}

/**
 * The documents of one collection: long texts whose passages are found by their meaning.
 * `client.documents(name)` returns it.
 */
export class Documents {
    private readonly collection: string;
    private readonly path: string;

    /** @internal */
    constructor(
        private readonly transport: Transport,
        collection: string,
    ) {
        this.collection = pathOf('collections', collection);
        this.path = `${this.collection}/documents`;
    }

    /** Creates the collection, unless it exists. `size` is that of the model's vectors. */
    create({size = builtInModelSize} = {}): Promise<void> {
        return createCollection(this.transport, this.collection, size);
    }

    /**
     * Stores a text, or the text of each page, and replaces the document that had this name. The
     * server splits it into passages, and embeds the new ones in the background. Searches find them
     * by their words at once.
     */
    async add(name: string, content: string | readonly string[], {wait = true, ...options}: DocumentOptions & DocumentWriteOptions = {}): Promise<StoredDocument> {
        const {progress, store} = this.addition([{...options, name, ...(typeof content === 'string' ? {text: content} : {pages: content})}], wait);
        return progress.run(async () => (await store())[0] as StoredDocument);
    }

    /**
     * Stores many documents. An error has the results so far in `stored`, and its `resume()` stores
     * the others.
     */
    async addMany(documents: Iterable<NewDocument>, {wait = true, signal}: DocumentWriteOptions & StopOptions = {}): Promise<StoredDocument[]> {
        const {progress, store} = this.addition(documents, wait);
        return progress.run(store, {signal});
    }

    private addition(documents: Iterable<NewDocument>, wait: boolean): Write<StoredDocument> {
        const bodies = Array.from(documents, (document): Record<string, unknown> => ({...document}));
        // Never empty a document because a variable was not set.
        const blank = bodies.find((body) => (body['text'] ?? body['pages'] ?? null) === null);
        if (blank) throw invalid(`document ${JSON.stringify(blank['name'])} has neither text nor pages`);

        const requests = encodedBatches(bodies, (list) => `{"documents":[${list}]}`);
        const progress = new Progress<StoredDocument>(bodies);
        const store = async () => {
            for (const {positions, content} of requests) {
                if (progress.missing(positions).length === 0) continue;
                const request = {content, query: {wait}, waitMs: wait ? vectorsWaitMs : 0};
                const answer = await progress.sendBatch(positions, (options) => this.transport.call<{documents: StoredDocument[]}>('PUT', this.path, {...request, ...options}));
                progress.store(positions, answer.documents);
            }
            return progress.results();
        };
        return {progress, store};
    }

    /**
     * Like `add` for the content of a file, from which the server takes the text: PDF, office files
     * and more. The extension of the name tells the format.
     */
    async upload(name: string, content: Uint8Array, {metadata, wait = true}: Pick<DocumentOptions, 'metadata'> & DocumentWriteOptions = {}): Promise<StoredDocument> {
        const query = {name, wait, ...(metadata && {metadata: stringify(metadata)})};
        const options = {content, query, headers: {'Content-Type': 'application/octet-stream'}, waitMs: fileWaitMs + vectorsWaitMs};
        const result = fromServer(await this.transport.exchange('PUT', `${this.path}/file`, options)) as {documents: [StoredDocument]};
        return result.documents[0];
    }

    /** Finds passages by the meaning and the words of a text, the best first. */
    async search(text: string, options: DocumentSearchOptions = {}): Promise<FoundPassages> {
        const {passages, embedding} = await this.transport.call<Found>('POST', `${this.path}/search`, {reads: true, body: {...options, text}});
        return embedding ? Object.assign(passages, {waiting: embedding.waiting}) : passages;
    }

    /** Returns the whole text of a document, as searches see it. */
    read(name: string): Promise<DocumentText> {
        return this.transport.call<DocumentText>('POST', `${this.path}/read`, {reads: true, body: {name}});
    }

    /**
     * Returns a hit with so many passages before and after it. If the document has changed since
     * the search, the error has the code `document_changed`.
     */
    readAround({document, revision, position}: PassagePlace, {passages = 1} = {}): Promise<DocumentText> {
        const body = {name: document, revision, from: Math.max(position - passages, 1), to: position + passages};
        return this.transport.call<DocumentText>('POST', `${this.path}/read`, {reads: true, body});
    }

    /** Iterates over the documents whose names begin with `prefix`, sorted by name. */
    async *list({prefix}: {prefix?: string} = {}): AsyncGenerator<DocumentInfo, void, undefined> {
        for (let after: string | undefined, more = true; more; more = after !== undefined) {
            const page = await this.transport.call<Page>('POST', `${this.path}/list`, {reads: true, body: {prefix, after}});
            yield* page.documents;
            after = page.nextAfter ?? undefined;
        }
    }

    /**
     * Deletes documents with their passages, and returns how many of them existed. It returns
     * `undefined` if they are gone, but a response with their number was lost.
     *
     * An error has the names that are gone in `stored`, and its `resume()` deletes the others.
     */
    async delete(names: string | readonly string[], {signal}: StopOptions = {}): Promise<number | undefined> {
        const all = [names].flat();
        const progress = new Progress<string>(all);
        let deleted: number | undefined = 0;
        const deleteMissing = async () => {
            for (const batch of batches(progress.missing(), batchMax)) {
                const some = batch.map((i) => all[i] as string);
                const answer = await progress.sendBatch(batch, (options) => this.transport.call<{deleted: number}>('POST', `${this.path}/delete`, {body: {names: some}, ...options}));
                progress.store(batch, some);

                // A lost attempt may have deleted any document that the last one did not find.
                const isExact = answer.deleted === new Set(some).size || !progress.wasDoubted(batch);
                deleted = isExact && deleted !== undefined ? deleted + answer.deleted : undefined;
            }
            return deleted;
        };
        return progress.run(deleteMissing, {signal});
    }
}
