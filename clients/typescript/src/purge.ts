import {sleep} from './duration.js';
import {Conflict, setEffect, VectordError} from './errors.js';
import type {Transport} from './transport.js';

const pauseMs = 250;

/** The state of the latest purge. */
export interface Purge {
    /** `blocked`: all pending nodes are away or fail. They keep trying. */
    status: 'none' | 'running' | 'blocked' | 'completed';
    requestedAt?: Date;
    /** The `requestedAt` of the latest purge that all nodes have completed. */
    purgedThrough?: Date;
    /** The nodes that have not completed the latest purge. */
    pending: {node: number; error?: string}[];
}

type WirePurge = Pick<Purge, 'status' | 'pending'> & {requested_at?: string; purged_through?: string};

async function ask(transport: Transport, method: 'GET' | 'POST', signal?: AbortSignal): Promise<Purge> {
    const query = method === 'POST' ? {wait: false} : {};
    const {status, pending, requested_at: requested, purged_through: through} = await transport.exchange<WirePurge>(method, '/purge', {query, signal});
    return {status, pending, ...(requested && {requestedAt: new Date(requested)}), ...(through && {purgedThrough: new Date(through)})};
}

export const purgeStatus = (transport: Transport): Promise<Purge> => ask(transport, 'GET');

export async function purge(transport: Transport, signal?: AbortSignal): Promise<void> {
    const begun = await ask(transport, 'POST', signal);
    await completion(transport, begun, signal).catch((error: unknown) => {
        throw error instanceof VectordError ? setEffect(error, 'unknown') : error; // the purge goes on
    });
}

async function completion(transport: Transport, state: Purge, signal?: AbortSignal): Promise<void> {
    const requested = state.requestedAt as Date;
    while (state.purgedThrough === undefined || state.purgedThrough < requested) {
        if (state.status === 'blocked') {
            const reasons = state.pending.map(({node, error}) => `node ${node}: ${error}`).join('; ');
            throw new Conflict(`the purge is not complete, and continues by itself when these nodes can: ${reasons}`, {code: 'purge_blocked'});
        }
        await sleep(pauseMs, signal);
        state = await ask(transport, 'GET', signal);
    }
}
