import {type Duration, sleep, soon, toMilliseconds} from './duration.js';
import {environment} from './environment.js';
import {type Effect, invalid, QueueFull, refusal, setEffect, Unavailable, VectordError} from './errors.js';
import {fromServer, parse, stringify, toServer} from './json.js';
import {standIn, teamOf} from './replaying.js';
import {Patience, Timeouts} from './silence.js';

const defaultUrl = 'http://localhost:6333';
const sessionHeader = 'Vectord-Session';

const hangsAfterMs = 2_000; // then a client with several servers asks whether the server is alive, and again after each such time
const lifeSignWithinMs = 2_000;
const retryForDefaultMs = 30_000; // a restart or a new leader takes less
const retryAfterMaxMs = 30_000;
const pauseFirstMs = 50;
const pauseMaxMs = 2_000;
const idleConnectionsMax = 64; // that the client closes after a failure

/** The codes with which Node and Bun fail to connect. Browsers and Deno have none. */
const connectCodes = new Set(['ECONNREFUSED', 'ENOTFOUND', 'UND_ERR_CONNECT_TIMEOUT', 'ConnectionRefused']);

/** Makes `fetch` close a connection after its request. Browsers ignore it. */
const closing = {Connection: 'close'};

/**
 * How long one request waits for a task or a result. The client then asks again. It is short,
 * because only a missing answer shows that a connection is dead.
 */
export const waitMaxMs = 5_000;

export interface ClientOptions {
    /** A key or a token. The default is the environment variable `VECTORD_API_KEY`. */
    apiKey?: string;
    /**
     * How long requests are repeated while the server does not answer, or is overloaded. The
     * default is 30 seconds. If an answer is lost, requests that could do harm the second time, such
     * as the deletion of all memories of a user, are not repeated, and reject with `Unavailable`.
     */
    retryFor?: Duration;
    /** Replaces the platform's `fetch`, for example to trust other certificates. */
    fetch?: typeof fetch;
}

export interface SendOptions {
    query?: Record<string, string | number | boolean | undefined>;
    headers?: Record<string, string>;
    content?: string | Uint8Array | undefined;
    /**
     * False: a second request would change something again, so it is sent only if the first had no
     * effect.
     */
    repeatable?: boolean;
    /** How much longer than usual the server may take, because it waits for something. */
    waitMs?: number;
    retryForMs?: number;
    /** Fails if the answer is a few seconds late, which suits a caller that tries again itself. */
    impatient?: boolean;
    /** The request changes nothing, although its method is not GET. */
    reads?: boolean;
    /** Is called after each attempt that has failed, and may have had an effect. */
    onUnknown?: () => void;
    signal?: AbortSignal | undefined;
}

export interface CallOptions extends SendOptions {
    /** Is sent as JSON with the names of the API, unless there is a `content`. */
    body?: unknown;
}

export interface Answer {
    status: number;
    headers: Headers;
    content: ArrayBuffer;
}

/**
 * Sends requests to one server, or to the servers of one cluster, and repeats them where that does
 * no harm.
 */
export class Transport {
    readonly servers: string[];
    readonly headers: Record<string, string>;
    readonly retryForMs: number;
    private readonly fetch: typeof fetch;
    private readonly patience = new Patience();
    /** The index of the server that gets the next request. */
    current = 0;
    /** About how many connections to that server `fetch` keeps for later requests. */
    private idle = 0;
    /** From a failure until the next success, no connection is kept. */
    private failing = false;
    /**
     * The latest position in the cluster's log that an answer has named. With it, clients read
     * their own writes from any server.
     */
    private session: string | undefined;

    constructor(url: string | readonly string[] | undefined, options: ClientOptions) {
        const list = url ?? environment('VECTORD_URL') ?? defaultUrl;
        this.servers = (typeof list === 'string' ? list.split(',') : list).map((one) => one.trim().replace(/\/+$/, ''));
        for (const server of this.servers) {
            if (!/^https?:\/\/./.test(server)) throw invalid(`${JSON.stringify(server)} is no URL of a server, expected one like ${defaultUrl}`);
        }
        const replay = standIn();
        if (replay) this.servers = [replay + teamOf(this.url)];
        // The server is usually near, so compression would cost time. Browsers decide this
        // themselves.
        this.headers = {'Accept-Encoding': 'identity'};
        const key = options.apiKey ?? environment('VECTORD_API_KEY');
        if (key) this.headers['api-key'] = key;
        this.retryForMs = toMilliseconds(options.retryFor ?? retryForDefaultMs);
        const fetch = (!replay && options.fetch) || globalThis.fetch; // another one may have its own way to the server
        this.fetch = (input, init) => fetch(input, init); // browsers refuse to call it as a method
    }

    /** The server that gets the next request. */
    get url(): string {
        return this.servers[this.current] as string;
    }

    /** Sends JSON, and returns the result in the answer. */
    async call<T>(method: string, path: string, {body, ...options}: CallOptions = {}): Promise<T> {
        const content = options.content ?? (body === undefined ? undefined : encodeBody(body));
        return fromServer(await this.exchange(method, path, {...options, content})) as T;
    }

    /**
     * Does the same with JSON as the server writes it, because converting many tasks takes time.
     */
    async exchange<T>(method: string, path: string, options: SendOptions = {}): Promise<T> {
        const headers = options.content === undefined ? options.headers : {'Content-Type': 'application/json', ...options.headers};
        const {content} = await this.send(method, path, {...options, ...(headers && {headers})});
        try {
            return (parse(new TextDecoder().decode(content)) as {result: T}).result;
        } catch (error) {
            if (!writes(method, options)) throw setEffect(error, 'none');
            options.onUnknown?.();
            throw setEffect(error, 'unknown');
        }
    }

    /**
     * Sends a request until the server accepts it, or refuses it for good. While servers do not
     * work, each other one is asked once, even after `retryForMs`.
     */
    async send(method: string, path: string, options: SendOptions = {}): Promise<Answer> {
        const {repeatable = true, impatient = false, waitMs = 0, retryForMs = this.retryForMs, signal} = options;
        const end = performance.now() + retryForMs;
        const servers = this.servers.length;
        const size = options.content?.length ?? 0;
        const timeouts = new Timeouts(this.patience, {path, size, waitMs, retryForMs, servers, repeatable, impatient});

        let effect: Effect = 'none'; // of all attempts
        for (let failures = 1; ; failures++) {
            const server = this.current;
            signal?.throwIfAborted();
            try {
                return await this.attempt(server, method, path, options, timeouts);
            } catch (error) {
                const isSure = error instanceof VectordError && error.effect === 'none';
                if (!isSure && writes(method, options)) {
                    effect = 'unknown';
                    options.onUnknown?.();
                }
                if (error instanceof VectordError) setEffect(error, effect); // anything else is the signal's reason
                if (!(error instanceof Unavailable)) throw error;

                // Even if this request is not sent again, the next one goes elsewhere.
                if (error.status === 429) this.switchFrom(server);
                else await this.leave(server);

                const pause = this.pauseAfter(error, failures, repeatable);
                if (pause === undefined) throw error;

                const elsewhere = failures < servers && [undefined, 502, 503, 504].includes(error.status);
                if (performance.now() + pause > end && !elsewhere && !timeouts.isDue) throw error;
                await sleep(pause, signal);
            }
        }
    }

    private async attempt(server: number, method: string, path: string, {signal, ...options}: SendOptions, timeouts: Timeouts): Promise<Answer> {
        const controller = new AbortController();
        const abort = () => controller.abort(signal?.reason);
        signal?.addEventListener('abort', abort, {once: true});
        const giveUp = () => controller.abort(new Error('it took too long'));
        timeouts.begin(giveUp);
        // If this server hangs, another one may answer.
        const watch = this.servers.length > 1 ? setInterval(() => void this.lives(server).catch(giveUp), hangsAfterMs) : undefined;
        const keepsConnection = !this.failing;
        try {
            const headers = timeouts.headers(method, options.headers);
            const response = await this.open(server, method, path, {...options, headers}, controller.signal);
            timeouts.answered(response);
            const content = await response.arrayBuffer();
            if (keepsConnection && server === this.current) this.idle++;
            if (response.status >= 400) throw errorOf(response, new TextDecoder().decode(content));

            this.failing = false;
            return {status: response.status, headers: response.headers, content};
        } catch (error) {
            signal?.throwIfAborted();
            throw error instanceof VectordError ? error : this.unreachable(server, error);
        } finally {
            timeouts.end();
            clearInterval(watch);
            signal?.removeEventListener('abort', abort);
        }
    }

    /** Rejects if a server does not answer at all. */
    private async lives(server: number, headers: Record<string, string> = {}): Promise<void> {
        const signal = AbortSignal.timeout(lifeSignWithinMs);
        const response = await this.fetch(`${this.servers[server]}/livez`, {headers, signal, redirect: 'manual'});
        await response.body?.cancel();
    }

    private async open(server: number, method: string, path: string, options: SendOptions, signal: AbortSignal): Promise<Response> {
        const query = new URLSearchParams();
        for (const [name, value] of Object.entries(options.query ?? {})) {
            if (value !== undefined) query.set(name, String(value));
        }
        const headers: Record<string, string> = {...this.headers, ...options.headers, ...(this.failing && closing)};
        if (this.session) headers[sessionHeader] = this.session;
        const url = `${this.servers[server]}${path}${query.size ? `?${query}` : ''}`;
        const body = (options.content ?? null) as BodyInit | null;
        this.idle = Math.max(0, this.idle - 1);
        const response = await this.fetch(url, {method, headers, body, signal, redirect: 'manual'});
        await refuseRedirect(response);

        const session = response.headers.get(sessionHeader);
        if (session && isLater(session, this.session)) this.session = session;
        return response;
    }

    /** Opens an answer without an end. Its connection is not kept, because its node may end it. */
    async stream(path: string, options: SendOptions, signal: AbortSignal): Promise<ReadableStream<Uint8Array>> {
        const server = this.current;
        try {
            const response = await this.open(server, 'GET', path, {...options, headers: {...options.headers, ...closing}}, signal);
            if (response.ok && response.body) return response.body;
            throw errorOf(response, await response.text());
        } catch (error) {
            throw setEffect(error instanceof VectordError ? error : this.unreachable(server, error), 'none');
        }
    }

    /**
     * Sends the next request over a new connection, and to another server if there is one.
     *
     * Idle connections may be dead too, or lead to the same node behind a shared address. `fetch`
     * cannot close them, so a small request takes each of them, and ends it.
     */
    async leave(failed: number): Promise<void> {
        if (failed !== this.current) return;

        const idle = Math.min(this.idle, idleConnectionsMax);
        this.idle = 0;
        this.failing = true;
        this.switchFrom(failed);

        await soon(); // `fetch` frees the connection of the last answer a moment later
        for (let i = 0; i < idle; i++) this.lives(failed, closing).catch(() => undefined);
    }

    private switchFrom(failed: number): void {
        // If several requests fail at the same server, only the first one switches.
        if (this.current === failed) this.current = (failed + 1) % this.servers.length;
    }

    private unreachable(server: number, cause: unknown): Unavailable {
        const {cause: inner} = cause as Error; // Node's fetch hides the reason there
        const reason = (inner as {code?: string} | undefined)?.code ?? (cause as Error).message;
        const hint = 'document' in globalThis ? '; if it runs, start it with --cors and the origin of this page' : '';
        return new Unavailable(`${this.servers[server]} does not answer: ${reason}${hint}`, {cause, effect: neverConnected(cause) ? 'none' : 'unknown'});
    }

    /** Returns how long to wait before the next attempt, or undefined if there must be none. */
    private pauseAfter(error: Unavailable, failures: number, repeatable: boolean): number | undefined {
        const cluster = this.servers.length > 1;
        if (error.effect !== 'none' && !repeatable) return undefined;
        // Another server may answer at once. But all of them have the same queues.
        if (failures % this.servers.length !== 0 && !(error instanceof QueueFull)) return Math.random() * pauseFirstMs;
        if (error.retryAfterMs && (!cluster || error.status === 429)) return Math.min(error.retryAfterMs, retryAfterMaxMs);
        return backoff(Math.floor(failures / this.servers.length));
    }
}

/** Returns a body as JSON with the names of the API. */
export function encodeBody(body: unknown): string {
    try {
        return stringify(toServer(body));
    } catch (error) {
        throw setEffect(error, 'none');
    }
}

/** Returns a random pause, whose limit doubles with each failure. */
export function backoff(failures: number): number {
    const limit = Math.min(pauseMaxMs, pauseFirstMs * 2 ** Math.min(failures, 10));
    return (limit * (1 + Math.random())) / 2;
}

/** Joins the parts of a path, and escapes them. Refuses names that would lead to another path. */
export function pathOf(...parts: string[]): string {
    for (const part of parts) {
        if (!part || part === '.' || part === '..') throw invalid(`${JSON.stringify(part)} cannot be a name`);
    }
    return parts.map((part) => `/${encodeURIComponent(part)}`).join('');
}

/** Returns an idempotency key, which makes it safe to repeat a request. */
export function newKey(): string {
    const bytes = crypto.getRandomValues(new Uint8Array(16)); // randomUUID needs HTTPS in browsers
    return Array.from(bytes, (byte) => byte.toString(16).padStart(2, '0')).join('');
}

/** Reports whether there was no connection, so that the server has seen nothing of the request. */
function neverConnected(thrown: unknown): boolean {
    const {cause = thrown} = (thrown ?? {}) as {cause?: unknown}; // Node's fetch hides the reason there
    const {code = '', syscall} = (cause ?? {}) as {code?: string; syscall?: string};
    return syscall === 'connect' || syscall === 'getaddrinfo' || connectCodes.has(code);
}

const writes = (method: string, {reads}: SendOptions): boolean => method !== 'GET' && !reads;

/** Compares two positions. One in another log is always later, because that log is new. */
function isLater(session: string, than = ''): boolean {
    const [index = '', log] = session.split('-').reverse();
    const [thanIndex = '', thanLog] = than.split('-').reverse();
    return log !== thanLog || Number(index) > Number(thanIndex);
}

/** Rejects if an answer is a redirect. `fetch` would send the key to whatever host it names. */
async function refuseRedirect(response: Response): Promise<void> {
    const isHidden = response.type === 'opaqueredirect'; // browsers show neither its status nor its target
    const isRedirect = response.status >= 300 && response.status < 400 && response.status !== 304;
    if (!isHidden && !isRedirect) return;

    await response.body?.cancel();
    const target = response.headers.get('Location') ?? 'another URL';
    const message = `the server redirects to ${target}; the client does not follow, because it would pass on its key`;
    throw new VectordError(message, {status: response.status || 307, code: 'redirect'});
}

function errorOf(response: Response, text: string): VectordError {
    let status: {error?: string; code?: string; retry_after_ms?: number; effect?: string} = {};
    try {
        status = (JSON.parse(text) as {status?: typeof status}).status ?? {};
    } catch {
        // Some errors are plain text.
    }
    const retryAfter = Number(response.headers.get('Retry-After')) * 1000;
    const isPage = text.trimStart().startsWith('<'); // the HTML of a proxy
    const plain = isPage ? '' : text.trim().slice(0, 1000);
    const isSure = status.effect ? status.effect === 'none' : response.status < 500 && response.status !== 408; // a proxy names no effect
    return refusal(status.error ?? (plain || `${response.status} ${response.statusText}`), {
        status: response.status,
        code: status.code,
        retryAfterMs: status.retry_after_ms ?? (retryAfter || undefined),
        effect: isSure ? 'none' : 'unknown',
    });
}
