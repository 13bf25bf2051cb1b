// The connection to the server. This is the only file that fetches anything.

import {batch, computed, signal} from '@preact/signals';
import {useEffect, useRef, useState} from 'preact/hooks';
import type {Access, Id, Json, Overview, Permission, StreamEvent, Version} from './types';

/** The address of the API. The page is one level below it, also behind a proxy with a path of its own. */
export const server = new URL('..', document.baseURI);

/**
 * A request to the API. The path begins with a slash. With a version, the server refuses a write if
 * the object has another version by now; 0 means that it must not exist.
 */
export type Request = {method: string; path: string; body?: unknown; version?: Version | (() => Promise<Version>)};

/** A request that failed. The status is 0 if there was no answer. */
export class Problem extends Error {
    constructor(
        readonly status: number,
        message: string,
        readonly code = '',
        readonly retryAfterMs = 0,
    ) {
        super(message);
    }

    /** True if the same request may succeed later. */
    get passes() {
        return [0, 408, 429, 503].includes(this.status);
    }
}

/** The key of this tab. It ends with the tab, and no other site can read it. */
const storedKey = `api-key of ${server.pathname}`;
export const key = signal(sessionStorage.getItem(storedKey) ?? '');

/** Changes the key. All pages close until the server has said what the new one permits. */
export function setKey(text: string) {
    batch(() => {
        access.value = null;
        key.value = text;
    });
    if (text) {
        sessionStorage.setItem(storedKey, text);
    } else {
        sessionStorage.removeItem(storedKey);
    }
    return readAccess();
}

/** What the key permits; null until the server has said it. */
export const access = signal<Access | null>(null);

/** Why access could not be read. */
export const accessProblem = signal<Problem | null>(null);

export async function readAccess() {
    try {
        access.value = await call<Access>({method: 'GET', path: '/access'});
        accessProblem.value = null;
    } catch (error) {
        accessProblem.value = error as Problem;
        setTimeout(readAccess, retryMs);
    }
}

const permissions: Permission[] = ['none', 'read', 'write', 'maintain', 'manage'];
const includes = (given: Permission | undefined, needed: Permission) =>
    permissions.indexOf(given ?? 'none') >= permissions.indexOf(needed);

/** True if the key has a permission for a collection or, without a name, for the whole server. */
export function may(needed: Permission, collection?: string) {
    const all = access.value;
    return includes(all?.permission, needed) ||
        (collection !== undefined && includes(all?.collections.find(({name}) => name === collection.split(':')[0])?.permission, needed));
}

/** Like may, for the memories of a collection. A key may have a permission for some of them only. */
export function mayRemember(needed: Permission, collection: string) {
    return may(needed, collection) ||
        !!access.value?.memories.some((part) => part.collection === collection && includes(part.permission, needed));
}

/** The team whose tasks the page shows; '' for those of the whole server. */
export const team = signal('');

/** Returns the path of a route for tasks, for the team that the page shows. */
export const ofTeam = (path: string) => (team.value ? `/teams/${encodeURIComponent(team.value)}${path}` : path);

export const taskPath = (id: string) => ofTeam(`/tasks/${encodeURIComponent(id)}`);

/** True if the key has a permission for the tasks of a queue or, without a name, of all queues. */
export function mayTasks(needed: Permission, queue?: string) {
    const all = access.value;
    const ofQueue = all?.queues.find(({name, team: of = ''}) => name === queue && of === team.value)?.access;
    const granted = {r: ['read'], submit: ['read', 'write', 'maintain'], work: ['read'], rw: ['read', 'write', 'maintain']};
    return may(needed) ||
        includes(all?.teams.find(({name}) => name === team.value)?.permission, needed) ||
        (ofQueue !== undefined && granted[ofQueue].includes(needed));
}

/** False for a customer's token, which sees no steps and no logs. */
export const isStaff = computed(() => !access.value?.tenant || !!access.value.staff);

/** True if the key opens any collection. */
export const seesCollections = computed(() => may('read') || !!access.value?.collections.length);

/** True if the key opens any memories. */
export const seesMemories = computed(() => seesCollections.value || !!access.value?.memories.length);

/** True if the key opens any tasks. */
export const seesTasks = computed(() => may('read') || !!access.value?.queues.length || !!access.value?.teams.length);

/** The state of the server, which the frame of the page keeps up to date. */
export const overview = signal<Call<Overview>>({again: () => undefined});

/** What the last search has found, which the map marks. */
export const lastHits = signal<{collection: string; ids: Id[]}>({collection: '', ids: []});

const retryMs = 2000;

/**
 * Sends a request and returns the answer, whatever its status is. If a function finds the version,
 * the object may change between that and the write, so a conflict is tried again with a newer one.
 */
export async function send(request: Request, aborted?: AbortSignal) {
    const {version: find} = request;
    if (typeof find !== 'function') {
        return sendOnce(request, find, aborted);
    }
    for (let attempt = 1, version = await find(); ; attempt++) {
        const response = await sendOnce(request, version, aborted);
        const next = response.status === 409 && attempt < conflictsMax ? await find() : version;
        if (JSON.stringify(next) === JSON.stringify(version)) {
            return response;
        }
        version = next;
    }
}

const conflictsMax = 10;

async function sendOnce({method, path, body}: Request, version: Version | undefined, aborted?: AbortSignal) {
    const headers = new Headers();
    if (key.value) {
        headers.set('api-key', key.value);
    }
    if (body !== undefined) {
        headers.set('content-type', body instanceof Blob ? 'application/octet-stream' : 'application/json');
    }
    if (version !== undefined) {
        version === 0 ? headers.set('if-none-match', '*') : headers.set('if-match', `"${JSON.stringify(version)}"`);
    }
    const content = typeof body === 'string' || body instanceof Blob || body === undefined ? body : JSON.stringify(body);
    try {
        return await fetch(new URL(path.slice(1), server), {method, headers, body: content, signal: aborted, credentials: 'omit'});
    } catch (error) {
        aborted?.throwIfAborted();
        throw new Problem(0, `The server at ${server.host} does not answer.`);
    }
}

/** Sends a request and returns its result. It throws a Problem if the request fails. */
export async function call<T = Json>(request: Request, aborted?: AbortSignal): Promise<T> {
    const response = await send(request, aborted);
    if (!response.ok) {
        throw await problemOf(response);
    }
    const answer = parse(await response.text());
    return request.path.startsWith('/ofrep/') ? (answer as T) : (answer as {result: T}).result; // OpenFeature has no envelope
}

export async function problemOf(response: Response) {
    const text = await response.text();
    const seconds = Number(response.headers.get('retry-after'));
    if (response.status === 401 && access.value?.accepted) {
        await setKey(''); // the server has another key now
    }
    try {
        const {error, code, retry_after_ms} = JSON.parse(text).status;
        return new Problem(response.status, error, code, retry_after_ms ?? seconds * 1000);
    } catch {
        return new Problem(response.status, text.slice(0, 500) || response.statusText, '', seconds * 1000);
    }
}

/** Parses JSON. Numbers that JavaScript would round or write differently stay as they are, as Exact. */
export function parse(text: string): Json {
    return JSON.parse(text, (_, value, {source}: {source?: string}) => {
        const rounded = typeof value === 'number' && source !== undefined && String(value) !== source;
        return rounded && (Number.isInteger(value) || source.length > exactDigits) ? JSON.rawJSON(source) : value;
    }) as Json;
}

const exactDigits = 20; // no float64 of the API itself is longer

/** The state of a call that a page makes. After an error, value is still the last one. */
export type Call<T> = {
    value?: T;
    at?: number; // when the value arrived
    error?: Problem;
    again: () => void;
};

/**
 * Makes a call when a component appears, and whenever the request changes. It repeats the call every so
 * many milliseconds, which may depend on the value, and also after errors that pass. It pauses
 * while nobody sees the page.
 */
export function useCall<T>(request: Request | null, everyMs: number | ((value: T) => number) = 0): Call<T> {
    const [state, setState] = useState<Omit<Call<T>, 'again'>>({});
    const run = useRef(() => {});
    const identity = request && JSON.stringify(request);
    useEffect(() => {
        if (!request) {
            run.current = () => {};
            setState({});
            return undefined;
        }
        let timer = 0;
        let running = new AbortController();
        run.current = async () => {
            clearTimeout(timer);
            running.abort();
            const mine = (running = new AbortController());
            let next = 0;
            try {
                const value = await call<T>(request, mine.signal);
                next = typeof everyMs === 'number' ? everyMs : everyMs(value);
                if (!mine.signal.aborted) {
                    setState({value, at: Date.now()});
                }
            } catch (error) {
                if (mine.signal.aborted) {
                    return;
                }
                const problem = error instanceof Problem ? error : new Problem(0, String(error));
                setState(({value, at}) => ({value, at, error: problem}));
                next = problem.passes ? Math.max(problem.retryAfterMs, retryMs) : 0;
            }
            if (next && !document.hidden && !mine.signal.aborted) {
                timer = window.setTimeout(() => run.current(), next);
            }
        };
        const stop = whenSeen(() => run.current(), () => clearTimeout(timer));
        return () => {
            stop();
            clearTimeout(timer);
            running.abort();
        };
    }, [identity, everyMs, key.value]);
    return {...state, again: () => run.current()};
}

/** Calls changed whenever one of the values changes, but not when the component appears. */
export function useChange(values: unknown[], changed: () => void) {
    const appeared = useRef(false);
    useEffect(() => {
        appeared.current && changed();
        appeared.current = true;
    }, values);
}

/**
 * Calls changed soon after each event of a stream, and after a connection that may have missed some. A
 * browser has few connections to a server, so a page should follow only one stream of events.
 */
export function useEvents(path: string | null, changed: () => void) {
    const latest = useRef(changed);
    latest.current = changed;
    useEffect(() => {
        if (!path) {
            return undefined;
        }
        let timer = 0;
        let running = new AbortController();
        const soon = () => {
            timer ||= window.setTimeout(() => {
                timer = 0;
                latest.current();
            }, gatherMs);
        };
        const follow = async () => {
            running = new AbortController();
            const {signal: ended} = running;
            for (let first = true; !ended.aborted; first = false) {
                try {
                    const response = await send({method: 'GET', path}, ended);
                    if (!response.ok) {
                        return; // the calls of the page say why
                    }
                    first || soon();
                    for await (const text of response.body!.pipeThrough(new TextDecoderStream())) {
                        /^data:/m.test(text) && soon();
                    }
                } catch {
                    // The server has gone. Its answers to the calls of the page say so.
                }
                await new Promise((resolve) => setTimeout(resolve, retryMs));
            }
        };
        const stop = whenSeen(follow, () => running.abort());
        return () => {
            stop();
            clearTimeout(timer);
            running.abort();
        };
    }, [path, key.value]);
}

const gatherMs = 200;

/**
 * Reads the stream of a task from its first chunk to its end, and resumes after the last event when
 * the connection breaks. With fromStart, the events replace all that were received before.
 */
export function useStream(path: string, receive: (events: StreamEvent[], fromStart: boolean) => void) {
    const [status, setStatus] = useState<{state: 'connecting' | 'live' | 'ended'; error?: Problem}>({state: 'connecting'});
    const [round, setRound] = useState(0);
    useEffect(() => {
        let after = 0;
        let finished = false;
        let running = new AbortController();
        const read = async (aborted: AbortSignal) => {
            const response = await send({method: 'GET', path: after ? `${path}?after=${after}` : path}, aborted);
            if (!response.ok) {
                throw await problemOf(response);
            }
            setStatus({state: 'live'});
            let rest = '';
            for await (const text of response.body!.pipeThrough(new TextDecoderStream())) {
                const lines = (rest + text).split('\n');
                rest = lines.pop()!;
                const events = lines.filter((line) => line.startsWith('data:')).map((line) => parse(line.slice(5)) as StreamEvent)
                    .filter((event) => !('error' in event)); // it ends the connection, and the next request gets it as its status
                if (events.length > 0) {
                    receive(events, after === 0);
                    after = events.at(-1)!.id;
                    finished = events.at(-1)!.type === 'end';
                }
            }
        };
        const follow = async () => {
            const {signal: aborted} = (running = new AbortController());
            while (!finished && !aborted.aborted) {
                let error: Problem | undefined;
                try {
                    await read(aborted);
                } catch (thrown) {
                    if (thrown instanceof Problem && thrown.code === 'events_compacted') {
                        after = 0; // the next chunk is gone, so begin with the oldest that is kept
                    } else if (thrown instanceof Problem && !thrown.passes) {
                        [finished, error] = [true, thrown];
                    }
                }
                if (!aborted.aborted) {
                    setStatus({state: finished ? 'ended' : 'connecting', error});
                    await new Promise((resolve) => setTimeout(resolve, retryMs));
                }
            }
        };
        const stop = whenSeen(follow, () => running.abort());
        return () => {
            stop();
            running.abort();
        };
    }, [path, key.value, round]);
    return {...status, again: () => setRound(round + 1)};
}

/** Calls start now, or when somebody looks at the page again, and pause when it is hidden. */
function whenSeen(start: () => void, pause: () => void) {
    const change = () => (document.hidden ? pause() : start());
    document.addEventListener('visibilitychange', change);
    if (!document.hidden) {
        start();
    }
    return () => document.removeEventListener('visibilitychange', change);
}
