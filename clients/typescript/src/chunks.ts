/* Encodes the items that a function adds to the stream of its task. */

import {stringify} from './json.js';
import {chunkBytesMax, encode, isName, stepNameBytesMax} from './limits.js';
import {checked, refuseUnknown} from './options.js';

const chunkTypes = ['chunk', 'tool_call', 'tool_result'] as const;

export interface ChunkOptions {
    /** Who speaks, such as an agent. Readers keep the chunks of each source apart. */
    source?: string;
    /** The default is `chunk`. Adapters describe the calls of tools with the other types. */
    type?: (typeof chunkTypes)[number];
}

export function chunkItem(chunk: unknown, step: string | undefined, options: ChunkOptions): string {
    checked(() => refuseUnknown('a chunk', options, ['source', 'type']));
    const {source, type = 'chunk'} = options;
    checked(() => {
        if (!chunkTypes.includes(type)) throw new TypeError(`type is ${type}, expected one of ${chunkTypes.join(', ')}`);
        checkName('source', source);
    });

    let fields = `"chunk":${encode('the chunk', chunk, chunkBytesMax)}`;
    if (step !== undefined) fields += `,"step":${stringify(step)}`;
    if (source !== undefined) fields += `,"source":${stringify(source)}`;
    if (type !== 'chunk') fields += `,"type":"${type}"`;
    return `{${fields}}`;
}

/** Returns the item that takes back the chunks of a step, or those outside of steps. */
export function retraction(step: string | undefined): string {
    checked(() => checkName('step', step));
    return stringify({type: 'attempt', step});
}

function checkName(what: string, name: unknown): void {
    if (name === undefined || isName(name)) return;
    throw new TypeError(`${what} is ${stringify(name)}, expected 1 to ${stepNameBytesMax} bytes without control characters`);
}
