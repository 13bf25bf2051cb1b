import type {DocumentPassage} from './documents.js';
import {type Duration, toMilliseconds} from './duration.js';
import {invalid, NotFound} from './errors.js';
import {localZone, Memories, type Memory, memoryBody, type MemorySelection, type Owner} from './memories.js';
import {pathOf, type Transport} from './transport.js';

/** Whose memory it is, and how it is kept. */
export interface ScopedMemoryOptions extends Owner {
    /** `memories` by default. It is created with the first conversation. */
    collection?: string;
    /** Days count in this zone, such as `Europe/Berlin`, or else in that of this machine. */
    timeZone?: string;
    /** Tell the server's language model what to remember. */
    instructions?: string;
}

/** The fields of the owner add to those of the memory. */
export interface RememberOptions extends Owner {
    /** The time of messages that have none, and now by default. */
    createdAt?: Date;
    /** The new messages and their facts expire after this time. */
    ttl?: Duration;
    /** How long to wait for the facts, up to 25 seconds. */
    wait?: Duration;
}

/** What became of a conversation. */
export interface Remembered {
    /** The ids of those that were new. */
    messages: string[];
    /** They find the facts. There are none if the server has no language model. */
    tasks?: string[];
    /** How far these tasks are. */
    learning?: 'queued' | 'completed' | 'failed';
}

export interface RecallOptions {
    /** The budget, 1,000 by default. */
    tokens?: number;
    /** A collection whose passages count too. */
    documents?: string;
    minScore?: number;
    asOf?: Date;
    /** Leaves out the memories that belong to no user. */
    ownOnly?: boolean;
    /** Further conditions for memories. */
    filter?: MemorySelection['filter'];
}

/** A text for a prompt, with what it was made of. In a template or a sum, it is its text. */
export class Context {
    constructor(
        /** It is empty if nothing fits. */
        readonly text: string,
        /** An estimate, which is a little too high for English. */
        readonly tokens: number,
        /** Their texts are as in the context, so some are only excerpts. */
        readonly memories: Memory[],
        readonly documents: DocumentPassage[],
    ) {}

    toString(): string {
        return this.text;
    }
}

/** What an application remembers about one owner. `client.memory({userId})` returns it. */
export class ScopedMemory {
    private readonly collection: string;
    private readonly owner: Owner;
    private readonly timeZone: string | undefined;
    private readonly instructions: string | undefined;

    /** @internal */
    constructor(
        private readonly transport: Transport,
        {collection = 'memories', timeZone, instructions, ...owner}: ScopedMemoryOptions,
    ) {
        memoryBody(owner); // refuses an owner that was not set
        [this.collection, this.owner, this.timeZone, this.instructions] = [collection, owner, timeZone, instructions];
    }

    /**
     * Stores the messages of a conversation that are new, so you may pass all of it each time.
     * `messages` is a history as your framework keeps it, one message, or a text of the user. If
     * the server has a language model, it then finds facts in them.
     */
    remember(messages: readonly unknown[] | object | string, {wait = 0, ...options}: RememberOptions = {}): Promise<Remembered> {
        const waitMs = toMilliseconds(wait);
        const body = {...this.body(options), messages: historyOf(messages), instructions: this.instructions, waitMs};
        return this.transport.call('POST', pathOf('collections', this.collection, 'memories'), {body, waitMs});
    }

    /**
     * Returns a text for a prompt. It has the pinned memories, and the facts and messages that fit
     * the question: the user's from all sessions, the agent's, and those of nobody. Without a
     * question, it has the newest facts. `question` is a text, a message or its parts, or a
     * history, of which the user's last message counts.
     */
    async recall(question: readonly unknown[] | object | string = '', options: RecallOptions = {}): Promise<Context> {
        type Found = {text: string; tokens: number; memories: (Memory & {scope: Owner})[]; documents?: DocumentPassage[]};
        const body = {...this.body(options), text: historyOf(question ?? '')};
        const found = await this.transport.call<Found>('POST', pathOf('collections', this.collection, 'memories', 'recall'), {reads: true, body});
        return new Context(found.text, found.tokens, found.memories.map(({scope, ...memory}) => ({...memory, ...scope})), found.documents ?? []);
    }

    /**
     * Deletes all messages and memories of the owner, even pinned ones, and ends the search for
     * further facts. Returns their number.
     */
    async forget(...nothing: never[]): Promise<number> {
        if (nothing.length > 0) throw invalid('forget() deletes everything, and takes no arguments: use memories(collection).forget(id)');
        try {
            return await new Memories(this.transport, this.collection).forgetAll({...this.owner, includePinned: true});
        } catch (error) {
            if (error instanceof NotFound) return 0; // nothing was remembered yet
            throw error;
        }
    }

    private body(options: object): Record<string, unknown> {
        return {...memoryBody({...this.owner, ...options}), timeZone: this.timeZone ?? localZone()};
    }
}

/** Returns a history, a message or a text as a list that JSON can hold. */
function historyOf(messages: unknown): unknown {
    const withoutBytes = (_: string, value: unknown) => (ArrayBuffer.isView(value) || typeof value === 'bigint' ? null : value);
    return JSON.parse(JSON.stringify([messages].flat(), withoutBytes));
}
