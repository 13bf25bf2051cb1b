/*
 * Reads the parts of a thrown value that may be stored: its message, its stack and its simple
 * fields. The errors of HTTP clients hold their requests, and so the worker's keys. All who may
 * read a task can read its errors, so no other object is stored, and neither is its text.
 *
 * Programs can throw anything, also objects whose getters throw. These functions never throw.
 */

import {messageBytesMax, shorten} from './limits.js';

type Simple = string | number | boolean;

const causesMax = 8; // of an error; they can form a circle
const dataFieldsMax = 32; // of an error
const secretName = /secret|passw|credential|authorization|bearer|cookie|(api|access|private).?key|(.key|token|headers?|(^|[_-])auth)$/i;

/** How `fetch` quotes a header that it refuses, such as a key with a line break. */
const quotedHeader = /(?<=Headers\.\w+: )"[^]*"(?= is an invalid header value)/;

/** Returns the message of an error. For an object without one, that is its simple fields as JSON. */
export function messageOf(error: unknown): string {
    const thrown = error as {message?: unknown; error?: {message?: unknown}} | undefined;
    const read = () => thrown?.message ?? thrown?.error?.message ?? error; // the second is a provider's JSON
    return orElse(() => redact(textOf(read())), 'the error has no readable message');
}

function textOf(value: unknown): string {
    const isObject = (typeof value === 'object' && value !== null) || typeof value === 'function';
    return isObject ? JSON.stringify(dataOf(value)) : String(value);
}

function redact(text: string): string {
    return text.replace(quotedHeader, '<hidden>');
}

/** Returns an error's own texts, numbers and booleans, except the texts that have a key's name. */
export function dataOf(error: unknown): Record<string, Simple> {
    // The items of a list have no names that could reveal a key.
    const hasFields = typeof error === 'object' && error !== null && !orElse(() => Symbol.iterator in error, true);
    const fields: [string, unknown][] = hasFields ? orElse(() => Object.entries(error), []) : [];

    const simple: [string, Simple][] = [];
    for (const [name, value] of fields) {
        const shortName = shorten(name, messageBytesMax);
        if (typeof value === 'string' && !secretName.test(name)) {
            simple.push([shortName, shorten(redact(value), messageBytesMax)]);
        } else if (typeof value === 'boolean' || Number.isFinite(value)) {
            simple.push([shortName, value as Simple]);
        }
    }
    return Object.fromEntries(simple.slice(0, dataFieldsMax));
}

/** Returns an error, followed by its causes. */
export function causesOf(error: unknown): unknown[] {
    const chain = [];
    let next = error;
    while (next !== undefined && chain.length < causesMax) {
        chain.push(next);
        next = orElse(() => (next as Error).cause, undefined);
    }
    return chain;
}

/** Returns the stacks of an error and its causes. */
export function tracebackOf(error: unknown): string | undefined {
    return causesOf(error).map(stackOf).filter(Boolean).join('\nCaused by: ') || undefined;
}

function stackOf(error: unknown): string {
    const stack = orElse<unknown>(() => (error as Error).stack, undefined);
    if (typeof stack !== 'string') return '';

    // A stack begins with the message, and a long one would push out the calls.
    const message = messageOf(error);
    return redact(stack).replace(message, () => shorten(message, messageBytesMax));
}

export function orElse<T>(compute: () => T, fallback: T): T {
    try {
        return compute();
    } catch {
        return fallback;
    }
}
