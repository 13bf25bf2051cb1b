/**
 * Shows durable runs in the AI SDK's `useChat`. It runs in a browser, which gets only a ticket.
 *
 *     const chat = new Chat(durableChat({url: 'https://vectord.example.com'}));
 *     const {messages, sendMessage} = useChat({chat, resume: true});
 *
 * @module
 */

import type {ChatTransport, UIMessage, UIMessageChunk} from 'ai';
import {cancelled, type Origin} from './chat-answer.js';
import {type Drafts, draftsIn, hasAllReplies, repliesIn, type Reply} from './chat-questions.js';
import {ChatRun} from './chat-run.js';

export type {Notice, Origin} from './chat-answer.js';
export {approveWith} from './chat-questions.js';

export interface DurableChatOptions {
    /** The address of vectord for the browser, in the same form as for a `Client`. */
    url: string | readonly string[];
    /**
     * The route of your backend; the default is `/api/chat`. It gets the SDK's usual JSON, and as
     * `text` the user's last message. It submits a task, and responds with `{"ticket": "…"}`.
     */
    api?: string;
    /** Tells the chats of a page apart. The default is `chat`. */
    id?: string;
    /** Keeps the messages and the ticket during a reload. The default is `sessionStorage`. */
    storage?: Pick<Storage, 'getItem' | 'setItem'>;
    /** Replaces the platform's `fetch`. */
    fetch?: typeof fetch;
}

/** The options for the SDK's `Chat` or `useChat`. */
export interface DurableChat<Message extends UIMessage = UIMessage> {
    id: string;
    transport: DurableTransport<Message>;
    /** The messages from before a reload. `resume` adds the last answer. */
    messages: Message[];
    sendAutomaticallyWhen: (chat: {messages: UIMessage[]}) => boolean;
}

/** Returns the options for a chat whose answers are durable runs. Call it once for each chat. */
export function durableChat<Message extends UIMessage = UIMessage>(options: DurableChatOptions): DurableChat<Message> {
    const {id = 'chat', storage = globalThis.sessionStorage} = options;
    const store = new Store<Message>(storage, `vectord-chat:${id}`);
    const transport = new DurableTransport(options, store);

    // The SDK calls this after each reply, while the transport gets the replies only all at once.
    function sendAutomaticallyWhen(chat: {messages: UIMessage[]}): boolean {
        store.update({drafts: draftsIn(chat.messages.at(-1))});
        return hasAllReplies(chat);
    }

    return {id, transport, messages: store.saved?.messages ?? [], sendAutomaticallyWhen};
}

/** Says from whom a text or a tool call comes. It returns undefined for the user's own parts. */
export function originOf(part: UIMessage['parts'][number]): Origin | undefined {
    const {providerMetadata, callProviderMetadata} = part as Record<string, {vectord?: Origin} | undefined>;
    return (providerMetadata ?? callProviderMetadata)?.vectord;
}

type Request<Message extends UIMessage> = Parameters<ChatTransport<Message>['sendMessages']>[0];

/** Connects one chat with its backend and with vectord. A chat has one run at a time. */
class DurableTransport<Message extends UIMessage> implements ChatTransport<Message> {
    readonly resumeStreamIsReplay = true;
    private run: ChatRun | undefined;
    /** Counts the calls of `reconnectToStream`. */
    private resumes = 0;

    /** @internal */
    constructor(private readonly options: DurableChatOptions, private readonly store: Store<Message>) {
        if (!options.url) throw new TypeError('a durable chat needs the url of vectord');
        if (!store.saved || store.saved.ended) return;

        this.run = this.open(store.saved.ticket);
        this.run.reached = store.saved.reached ?? false;
    }

    async sendMessages(request: Request<Message>): Promise<ReadableStream<UIMessageChunk>> {
        const {trigger, messageId, messages, abortSignal} = request;
        const continued = trigger === 'submit-message' ? messages.find(({id}) => id === messageId) : undefined;
        if (continued?.role === 'assistant') {
            if (continued.id !== this.run?.id) throw new Error('this answer has ended: send a new message');
            return this.follow(this.run, repliesIn(continued), {}, abortSignal);
        }

        const run = this.open(await this.submit(request));
        if (this.run?.id !== run.id) this.supersede(messages);
        this.run = run;
        this.store.save({messages, ticket: run.ticket});
        return this.follow(run, [], {}, abortSignal);
    }

    async reconnectToStream({abortSignal}: {abortSignal?: AbortSignal}): Promise<ReadableStream<UIMessageChunk> | null> {
        this.resumes++;
        const {ended, drafts = {}} = this.store.saved ?? {};
        if (!ended) return this.run ? this.follow(this.run, [], drafts, abortSignal) : null;

        return new ReadableStream({
            start(controller) {
                for (const chunk of ended) controller.enqueue(chunk);
                controller.close();
            },
        });
    }

    /** Cancels the run. Unlike the chat's `stop`, this also works while the run waits for a reply. */
    async cancel(): Promise<void> {
        await this.run?.cancel();
    }

    private open(ticket: string): ChatRun {
        return new ChatRun(ticket, this.options.url, {fetch: this.options.fetch});
    }

    /** Returns the backend's ticket. It ignores a stop, because only the ticket can cancel the run. */
    private async submit({chatId, messages, trigger, messageId, body, headers: given}: Request<Message>): Promise<string> {
        const {api = '/api/chat', fetch = globalThis.fetch} = this.options;
        const headers = new Headers(given);
        headers.set('Content-Type', 'application/json');

        const parts = messages.findLast(({role}) => role === 'user')?.parts ?? [];
        const text = parts.flatMap((part) => (part.type === 'text' ? [part.text] : [])).join('\n');
        const content = JSON.stringify({...body, id: chatId, messages, trigger, messageId, text}, withoutBigints);

        const response = await fetch(api, {method: 'POST', headers, body: content});
        if (!response.ok) throw new Error((await response.text()) || `${api} has responded with the status ${response.status}`);
        return ((await response.json()) as {ticket: string}).ticket;
    }

    private follow(run: ChatRun, replies: Reply[], drafts: Drafts, stop: AbortSignal | undefined): ReadableStream<UIMessageChunk> {
        this.cancelAt(stop, run);

        const reading = new AbortController();
        const batches = run.follow(replies, drafts, reading.signal);
        return new ReadableStream({
            pull: async (controller) => {
                try {
                    const chunks = await nextChunks(batches);
                    this.keepProgress(run);
                    if (chunks) return chunks.forEach((chunk) => controller.enqueue(chunk));
                    controller.close();
                } catch (error) {
                    controller.error(error);
                }
                reading.abort();
            },
            cancel: () => reading.abort(),
        });
    }

    /** Cancels a run when the chat stops. */
    private cancelAt(stop: AbortSignal | undefined, run: ChatRun): void {
        const resumes = this.resumes;
        // The SDK also aborts a response just before it resumes, as in React's strict mode.
        const cancel = () => queueMicrotask(() => {
            if (this.resumes === resumes) this.abandon(run);
        });

        if (stop?.aborted) cancel();
        else stop?.addEventListener('abort', cancel, {once: true});
    }

    /**
     * Cancels the previous run, because nobody would answer its questions, and closes its parts.
     * Chunks can change only the new answer. So this replaces the old one in the chat's own array,
     * which the SDK shows again with the first chunk.
     */
    private supersede(messages: Message[]): void {
        if (!this.run || this.run.ended) return;
        this.abandon(this.run);

        const index = messages.findIndex(({id}) => id === this.run?.id);
        if (index >= 0) messages[index] = cancelled(messages[index]!);
    }

    private abandon(run: ChatRun | undefined): void {
        if (!run || run.ended) return;
        run.cancel().catch((error: unknown) => console.warn(`vectord: could not cancel the run ${run.id}:`, error));
    }

    private keepProgress({ticket, reached, ended}: ChatRun): void {
        const {saved} = this.store;
        if (saved?.ticket !== ticket) return;

        if (reached && !saved.reached) this.store.update({reached});
        if (ended && !saved.ended) this.store.update({ended});
    }
}

export type {DurableTransport};

/** Skips empty batches, because a stream pulls again only after it has got a chunk. */
async function nextChunks(batches: AsyncGenerator<UIMessageChunk[]>): Promise<UIMessageChunk[] | undefined> {
    for (;;) {
        const next = await batches.next();
        if (next.done) return undefined;
        if (next.value.length > 0) return next.value;
    }
}

/** A tool's result may have integers that are too large for a number. */
const withoutBigints = (_: string, value: unknown) => (typeof value === 'bigint' ? String(value) : value);

interface Saved<Message> {
    /** The messages before the last answer. */
    messages: Message[];
    /** Opens the run of the last answer. */
    ticket: string;
    /** The server has responded for that run. */
    reached?: boolean;
    drafts?: Drafts;
    /** The chunks of the last answer, if its run has ended. They outlast the ticket. */
    ended?: UIMessageChunk[];
}

/** Keeps a chat during a reload. Without a storage, as on a server, the chat still works. */
class Store<Message> {
    saved: Saved<Message> | undefined;

    constructor(private readonly storage: DurableChatOptions['storage'], private readonly key: string) {
        const text = storage?.getItem(key);
        if (text) this.saved = JSON.parse(text) as Saved<Message>;
    }

    update(changes: Partial<Saved<Message>>): void {
        if (this.saved) this.save({...this.saved, ...changes});
    }

    save(saved: Saved<Message>): void {
        this.saved = saved;
        // If the storage is too small for the messages, the ticket matters most.
        for (const kept of [saved, {messages: [], ticket: saved.ticket}]) {
            try {
                return this.storage?.setItem(this.key, JSON.stringify(kept, withoutBigints));
            } catch (error) {
                console.warn('vectord: a reload will lose messages of this chat:', error);
            }
        }
    }
}
