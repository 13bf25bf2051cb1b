import {dates, free} from './schema.js';

/*
 * A number in JavaScript holds integers up to 2^53 exactly, and the server's ids go up to 2^64. So
 * larger integers arrive as a bigint, and a bigint is sent as an integer. JSON.parse can tell the
 * text of a number to its reviver, but not yet on Node 20 and in Safari. Therefore long integers
 * become marked strings first. Texts without long integers, which are nearly all, cost nothing.
 */
const mark = `bigint-${Math.random().toString(36).slice(2)}:`;
const longInteger = /[[:,]\s*-?\d{16}/;
const stringsAndLongIntegers = /"[^"\\]*(?:\\.[^"\\]*)*"|(?<![\d.eE+-])-?\d{16,}(?![\d.eE])/g;
const marked = new RegExp(`"${mark}(-?\\d+)"`, 'g');

export function parse(text: string): unknown {
    if (!longInteger.test(text)) return JSON.parse(text);
    const prepared = text.replace(stringsAndLongIntegers, (token) =>
        token.startsWith('"') || Number.isSafeInteger(Number(token)) ? token : `"${mark}${token}"`,
    );
    return JSON.parse(prepared, (_, value: unknown) =>
        typeof value === 'string' && value.startsWith(mark) ? BigInt(value.slice(mark.length)) : value,
    );
}

export function stringify(value: unknown): string {
    let wasBigint = false;
    try {
        return JSON.stringify(value) ?? 'null';
    } catch (error) {
        const text = JSON.stringify(value, (_, field: unknown) => {
            if (typeof field !== 'bigint') return field;
            wasBigint = true;
            return mark + field;
        });
        if (!wasBigint) throw error;
        return text.replace(marked, '$1');
    }
}

/** Returns JSON that is the same for equal values: the fields of objects are sorted. */
export function canonical(value: unknown): string {
    const write = (one: unknown): string => {
        if (one === null || typeof one !== 'object') return stringify(one);
        if (Array.isArray(one)) return `[${one.map(write).join()}]`;
        const fields = Object.entries(one).sort(([a], [b]) => (a < b ? -1 : 1));
        return `{${fields.map(([name, field]) => `${stringify(name)}:${write(field)}`).join()}}`;
    };
    return write(parse(stringify(value)));
}

/** Remembers the other form of each name, because there are few names and many objects. */
function renamer(rename: (name: string) => string): (name: string) => string {
    const known = new Map<string, string>();
    return (name) => {
        let other = known.get(name);
        if (other === undefined) known.set(name, (other = rename(name)));
        return other;
    };
}

const camelName = renamer((name) => name.replace(/_(.)/g, (_, letter: string) => letter.toUpperCase()));
const snakeName = renamer((name) => name.replace(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`));

/** Converts an answer: `task_id` becomes `taskId`, and dates become a `Date`. */
export function fromServer(value: unknown): unknown {
    if (Array.isArray(value)) return value.map(fromServer);
    if (value === null || typeof value !== 'object') return value;
    const out: Record<string, unknown> = {};
    for (const [name, field] of Object.entries(value)) {
        if (free.has(name)) out[camelName(name)] = field;
        else if (dates.has(name) && typeof field === 'string') out[camelName(name)] = new Date(field);
        else out[camelName(name)] = fromServer(field);
    }
    return out;
}

/** Converts a request: `taskId` becomes `task_id`. Fields that are undefined are left out. */
export function toServer(value: unknown): unknown {
    if (Array.isArray(value)) return value.map(toServer);
    if (ArrayBuffer.isView(value)) return Array.from(value as Float32Array);
    if (value === null || typeof value !== 'object' || value instanceof Date) return value;
    const out: Record<string, unknown> = {};
    for (const [key, field] of Object.entries(value)) {
        const name = snakeName(key);
        out[name] = free.has(name) ? field : toServer(field);
    }
    return out;
}
