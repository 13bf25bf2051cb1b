import {currentScope} from './context.js';
import {type Duration, toMilliseconds, toSeconds} from './duration.js';
import {invalid} from './errors.js';
import {parse, stringify} from './json.js';
import type {State} from './schema.js';
import {type Answer, pathOf, type Transport, waitMaxMs} from './transport.js';

const changeWaitMaxMs = 20_000;

/** The value of a state at one moment. */
export interface StateValue<T = unknown> {
    key: string;
    value: T;
    /** For the next `set`, which then fails if somebody else was faster. */
    version: number;
}

export interface SetStateOptions {
    /**
     * Writes only if the state still has this version, and otherwise rejects with `Conflict`. 0
     * means that there must be no such state yet.
     */
    version?: number;
    /** After this time, the server deletes the state. */
    ttl?: Duration;
    /**
     * In a worker's function, a new state gets the tenant of the running task. For a state that
     * everybody shares, give `{}`. For one that expires with the task, give `{taskId: task.taskId}`.
     */
    owner?: {tenant?: string; taskId?: string};
}

/** Returns the parameters of a write that name its owner, by default the running task's tenant. */
function ownerQuery(owner: SetStateOptions['owner']): {tenant?: string; task_id?: string; as_tenant?: string} {
    const task = currentScope()?.task;
    const running = task && /^[^/]+$/.test(task.fairnessKey) ? task.fairnessKey : undefined;
    if (!owner) return {as_tenant: running};

    // The server may no longer know the task, and the state must still get its tenant.
    const namesRunning = task !== undefined && owner.taskId === task.taskId;
    return {tenant: owner.tenant ?? (namesRunning ? running : undefined), task_id: owner.taskId};
}

/** Values that tasks and programs share. `client.states` has them. */
export class States {
    /** @internal */
    constructor(private readonly transport: Transport) {}

    /** Returns the value of a state, and its version. Rejects with `NotFound` if there is none. */
    async get<T = unknown>(key: string): Promise<StateValue<T>> {
        return valueOf(key, await this.transport.send('GET', pathOf('states', key)));
    }

    /**
     * Waits until a state has a later version, and returns it; undefined if it still has this one
     * after the timeout.
     */
    async changed<T = unknown>(key: string, version: number, {timeout = changeWaitMaxMs}: {timeout?: Duration} = {}): Promise<StateValue<T> | undefined> {
        let leftMs = Math.min(toMilliseconds(timeout), changeWaitMaxMs);
        do {
            const waitMs = Math.min(leftMs, waitMaxMs);
            const answer = await this.transport.send('GET', pathOf('states', key), {query: {since: version, wait_ms: waitMs}, waitMs});
            if (answer.status !== 304) return valueOf(key, answer);

            leftMs -= waitMs;
        } while (leftMs > 0);
        return undefined;
    }

    /**
     * Writes a state and returns its new version. Bytes and texts are stored as they are, and
     * everything else as JSON.
     */
    async set(key: string, value: unknown, {version, ttl, owner}: SetStateOptions = {}): Promise<number> {
        if (typeof value === 'string' && /\p{Surrogate}/u.test(value)) throw invalid('the text has half of a surrogate pair, which UTF-8 cannot hold');
        const asItIs = typeof value === 'string' || value instanceof Uint8Array;
        const type = typeof value === 'string' ? 'text/plain; charset=utf-8' : asItIs ? 'application/octet-stream' : 'application/json';
        const state = await this.transport.exchange<State>('PUT', pathOf('states', key), {
            headers: {...conditionOf(version), 'Content-Type': type},
            query: {ttl_seconds: ttl === undefined ? undefined : toSeconds(ttl), ...ownerQuery(owner)},
            content: asItIs ? value : stringify(value),
            repeatable: version === undefined, // a second attempt would find the version that the first one wrote
        });
        return state.version;
    }

    /** Deletes a state, and returns whether it existed. */
    delete(key: string, {version}: {version?: number} = {}): Promise<boolean> {
        return this.transport.call('DELETE', pathOf('states', key), {headers: conditionOf(version), repeatable: version === undefined});
    }

    /** Iterates over the states whose keys begin with a prefix, without their values. */
    async *list(prefix = ''): AsyncGenerator<State, void, undefined> {
        for (let after: string | undefined, more = true; more; more = after !== undefined) {
            const page = await this.transport.call<{states: State[]; nextAfter: string | null}>('GET', '/states', {query: {prefix, after}});
            yield* page.states;
            after = page.nextAfter ?? undefined;
        }
    }
}

function conditionOf(version: number | undefined): Record<string, string> {
    if (version === undefined) return {};
    return version === 0 ? {'If-None-Match': '*'} : {'If-Match': `"${version}"`};
}

function valueOf<T>(key: string, {headers, content}: Answer): StateValue<T> {
    const type = headers.get('Content-Type') ?? '';
    const text = () => new TextDecoder('utf-8', {ignoreBOM: true}).decode(content);
    const value = type.startsWith('application/json') ? parse(text()) : type.startsWith('text/') ? text() : new Uint8Array(content);
    return {key, value: value as T, version: Number(headers.get('ETag')?.replace(/\D/g, ''))};
}
