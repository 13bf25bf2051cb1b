// Values as people read them.

import {parse} from './api';
import type {Explain, Id, Json, Payload, Status, Task, TaskError} from './types';

const grouped = new Intl.NumberFormat('en');
const short = new Intl.NumberFormat('en', {maximumSignificantDigits: 3});
const shorter = new Intl.NumberFormat('en', {maximumSignificantDigits: 2});

export const count = (n: number) => grouped.format(n);

/** Returns "1 point" or "2 points". */
export const counted = (n: number, noun: string) => `${count(n)} ${noun}${n === 1 ? '' : 's'}`;

export function bytes(n: number) {
    const unit = n > 0 ? Math.min(4, Math.floor(Math.log10(n) / 3)) : 0;
    return `${short.format(n / 1000 ** unit)} ${['B', 'kB', 'MB', 'GB', 'TB'][unit]}`;
}

export function duration(ms: number) {
    const units: [number, string][] = [[1000, 'ms'], [60, 's'], [60, 'min'], [24, 'h'], [Infinity, 'days']];
    let n = ms;
    for (const [size, unit] of units) {
        if (n < size) {
            return `${n < 10 && ms < 10_000 ? shorter.format(n) : Math.round(n)} ${unit}`;
        }
        n /= size;
    }
    return '';
}

/** Returns how long ago a time was, or how far away it is. */
export function ago(time: string | number) {
    const ms = Date.now() - new Date(time).getTime();
    if (Math.abs(ms) < 1000) {
        return 'now';
    }
    return ms > 0 ? `${duration(ms)} ago` : `in ${duration(-ms)}`;
}

/** Returns a score with two digits, and never −0. */
export const score = (n: number) => (Math.round(n * 100) / 100 + 0).toFixed(2);

export const share = (part: number) => `${short.format(part * 100)} %`;

export const idText = (id: Id) => (typeof id === 'object' ? id.rawJSON : String(id));

export const isExact = (value: Json | undefined): value is {rawJSON: string} =>
    typeof value === 'object' && value !== null && JSON.isRawJSON(value);

/** Returns a value as JSON on one line, but texts as they are. */
export const plain = (value: Json | undefined) => (typeof value === 'string' ? value : JSON.stringify(value) ?? '');

/** Returns JSON with line breaks, except around short values. */
export function pretty(value: Json | undefined, indent = ''): string {
    const line = JSON.stringify(value) ?? '';
    if (line.length + indent.length <= 80 || typeof value !== 'object' || value === null || isExact(value)) {
        return line;
    }
    const inner = `${indent}  `;
    if (Array.isArray(value)) {
        if (value.every((part) => typeof part === 'number')) {
            return line;
        }
        return `[\n${value.map((part) => inner + pretty(part, inner)).join(',\n')}\n${indent}]`;
    }
    const lines = Object.entries(value)
        .filter(([, part]) => part !== undefined) // requests have such fields, and JSON has not
        .map(([name, part]) => `${inner}${JSON.stringify(name)}: ${pretty(part, inner)}`);
    return `{\n${lines.join(',\n')}\n${indent}}`;
}

export const statuses: Record<Status, string> = {
    queued: 'queued', scheduled: 'scheduled', blocked: 'blocked', input_required: 'has a question',
    running: 'running', failed: 'failed', completed: 'completed', cancelled: 'cancelled',
};

export const ended = (task: Task | undefined) => !!task && ['completed', 'failed', 'cancelled'].includes(task.status);

export const errorText = ({message, code}: TaskError) => (message ? `${code}: ${message}` : code);

export const isParked = (task: Task) => !!task.parked && task.status === 'queued';

/** Returns how many attempts of a task have failed. Other attempts may have ended in a wait. */
export const failedAttempts = ({attempts = []}: Task) => attempts.filter(({outcome}) => outcome === 'failed').length;

/** False if the server has made up the name of a question. */
export const isNamed = ({name}: {name: string}) => !/^question of attempt \d+$/.test(name);

/** Unwraps a question that is only {"question": …}. People must see any further fields. */
export function questionIn(request: Json | undefined) {
    const inner = (request as {question?: Json} | null | undefined)?.question;
    return inner !== undefined && Object.keys(request!).length === 1 ? inner : request;
}

/** Returns the words that a task brings along: its text, or a text in its payload. */
export function taskWords({text, payload}: Task) {
    const isObject = payload && typeof payload === 'object' && !Array.isArray(payload) && !isExact(payload);
    const values = isObject ? ['title', 'text', 'subject', 'name', 'question', 'message'].map((name) => payload[name]) : [payload];
    return [text, ...values].find((value): value is string => typeof value === 'string' && value !== '');
}

/** Returns the first line about a task: its words, or else its function. It is never JSON. */
export const taskTitle = (task: Task) => (taskWords(task) ?? (task.function || task.type || `Task ${task.task_id.slice(-6)}`)).slice(0, 300);

/** Explains in sentences how a search found its hits. */
export function explained({plans, candidates, visited, exact}: Explain) {
    const meanings: Record<string, string> = {
        walk: 'It followed the graph of near points.',
        filtered: 'It followed the graph, but only through points that match the filter.',
        scan: 'It compared the short codes of all matching points.',
        exact: 'It compared the full vectors of all matching points.',
        list: 'Few points match the filter, so it compared the full vectors of all of them.',
        fresh: 'It compared the full vectors of points that are not in the graph yet.',
        sparse: 'It looked up the words in an inverted index.',
        examples: 'It compared the points around the examples.',
    };
    return [
        ...new Set(plans.map((plan) => meanings[plan] ?? `Its plan was “${plan}”.`)),
        `In all, it compared ${counted(candidates, 'full vector')}${visited > 0 ? `, which it chose by the codes of ${count(visited)}` : ''}.`,
        exact ? 'The answer is exact.' : 'The answer is approximate, as exact as the recall target asks for.',
    ];
}

/**
 * Returns the JSON in a text, undefined for an empty text, or an error that says why it is none.
 */
export function jsonIn(text: string): Json | undefined | Error {
    try {
        return text.trim() ? parse(text) : undefined;
    } catch (error) {
        return new Error(`This is not valid JSON: ${(error as Error).message}`);
    }
}

/** Like `vectord tasks answer`, it takes valid JSON as it is, and anything else as a text. */
export function jsonOrText(text: string) {
    const json = jsonIn(text);
    return json === undefined || json instanceof Error ? text : json;
}

/** Returns the JSON object in a text, or a sentence that says why it is none. */
export function objectIn(text: string, subject = 'The payload'): Payload | string {
    const value = jsonIn(text.trim() || '{}');
    if (value instanceof Error) {
        return value.message;
    }
    return typeof value === 'object' && value !== null && !Array.isArray(value) && !isExact(value) ? value : `${subject} must be a JSON object.`;
}

/** Returns a random UUID. crypto.randomUUID exists only over TLS and on this machine. */
export function newId() {
    const bytes = crypto.getRandomValues(new Uint8Array(16));
    bytes[6] = (bytes[6]! & 0x0f) | 0x40;
    bytes[8] = (bytes[8]! & 0x3f) | 0x80;
    return [...bytes].map((byte) => byte.toString(16).padStart(2, '0')).join('').replace(/^(.{8})(.{4})(.{4})(.{4})/, '$1-$2-$3-$4-');
}

/** Returns the text of a passage without its first line, if that only repeats its heading. */
export const belowHeading = (text: string, heading = '') =>
    text.replace(/^#+ (.+)[\r\n]+/, (line, title: string) => (heading.includes(title) ? '' : line));
