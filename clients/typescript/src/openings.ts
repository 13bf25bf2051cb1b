/* Describes waits and children to the server, and checks their arguments. */

import type {StoredStep} from './cache.js';
import {digest} from './digest.js';
import {type Duration, toMilliseconds} from './duration.js';
import {canonical, parse, stringify, toServer} from './json.js';
import {encode, questionBytesMax} from './limits.js';
import {checked} from './options.js';
import {Fail} from './outcomes.js';
import type {AskOptions, DelegateOptions, ReceiveOptions, ReplayOptions, WaitFor} from './running.js';
import {checkReplayOptions} from './signatures.js';
import {type NewTask, taskBody} from './tasks.js';

/** A step that is no function, with the fields that the API takes for it. */
export interface Opening {
    kind: StoredStep['kind'];
    fields: {type?: string} & Record<string, unknown>;
}

/** The opening of a child, with what its signature needs. */
export interface ChildOpening extends Opening {
    task: NewTask & {queue?: string};
    options: ReplayOptions;
}

const wholeMs = (duration: Duration) => checked(() => Math.max(1, Math.ceil(toMilliseconds(duration))));
const timeoutOf = ({timeout}: {timeout?: Duration}) => timeout !== undefined && {timeout_ms: wholeMs(timeout)};

export const sleeping = (duration: Duration): Opening => ({kind: 'sleep', fields: {sleep_ms: wholeMs(duration)}});
export const receiving = (options: ReceiveOptions): Opening => ({kind: 'message', fields: {topic: options.topic || 'default', ...timeoutOf(options)}});

export function spawning({ignore, renamedFrom, isNew, ...task}: NewTask & ReplayOptions): ChildOpening {
    const options = {ignore, renamedFrom, isNew};
    checked(() => checkReplayOptions(options));
    return {kind: 'task', fields: {task: toServer(taskBody(task))}, task, options};
}

export function delegating(name: string, job: string, options: DelegateOptions): ChildOpening {
    if (typeof job !== 'string' || !job || 'text' in options || 'vector' in options) {
        throw new Fail(`the step ${name} needs a job in words, and no other text or vector`, {code: 'invalid_step'});
    }

    const opening = spawning({...options, text: job, payload: options.payload ?? job});
    return {...opening, fields: {...opening.fields, delegate: true}};
}

export async function asking(question: unknown, options: AskOptions): Promise<Opening> {
    const json = checked(() => encode('the question', question, questionBytesMax), 'invalid_question');
    const {choices, details, audience} = options;
    const unknown = Object.keys(details ?? {}).find((choice) => !choices?.includes(choice));
    if (unknown !== undefined) {
        throw new Fail(`there are details for ${stringify(unknown)}, which is none of the choices`, {code: 'invalid_question'});
    }

    const fields = {question: parse(json), choices, details, audience, ...timeoutOf(options)};
    return {kind: 'question', fields: {...fields, type: await digest(canonical(fields.question))}};
}

export async function openingOf(key: string, wait: WaitFor): Promise<Opening> {
    const fields = Object.keys(wait ?? {}).sort().join();
    if (fields === 'sleep') return sleeping((wait as {sleep: Duration}).sleep);
    if (fields === 'receive') return receiving({topic: (wait as {receive: string}).receive});
    if (/^ask(,audience)?(,choices)?(,details)?$/.test(fields)) return asking((wait as {ask: unknown}).ask, wait as AskOptions);
    throw new Fail(`${key} is nothing to wait for, expected {ask}, {receive}, {sleep} or a child from task.spawn`, {code: 'invalid_step'});
}
