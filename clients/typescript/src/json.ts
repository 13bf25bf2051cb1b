import {invalid} from './errors.js';
import {dates, free} from './schema.js';

/*
 * A number in JavaScript holds integers up to 2^53 exactly, and the server's ids go up to 2^64. So
 * larger integers arrive as a bigint, and a bigint is sent as an integer. JSON.parse can tell the
 * text of a number to its reviver, but not yet on Node 20 and in Safari. Therefore long integers
 * become marked strings first. Texts without long integers, which are nearly all, cost nothing.
 */
const mark = `bigint-${Math.random().toString(36).slice(2)}:`;
const longInteger = /(?:^|[[:,])\s*-?\d{16}/;
const stringsAndLongIntegers = /"[^"\\]*(?:\\.[^"\\]*)*"|(?<![\d.eE+-])-?\d{16,}(?![\d.eE])/g;
const marked = new RegExp(`"${mark}([\\d.e+-]+)"`, 'g');

export function parse(text: string): unknown {
    if (!longInteger.test(text)) return JSON.parse(text);
    const prepared = text.replace(stringsAndLongIntegers, (token) =>
        token.startsWith('"') || Number.isSafeInteger(Number(token)) ? token : `"${mark}${token}"`,
    );
    return JSON.parse(prepared, (_, value: unknown) =>
        typeof value === 'string' && value.startsWith(mark) ? BigInt(value.slice(mark.length)) : value,
    );
}

/** Returns a value as JSON. Throws a TypeError for what JSON would drop or change, such as NaN. */
export function stringify(value: unknown): string {
    let hasMarks = false;
    const text = JSON.stringify(value ?? null, function (this: Record<string, unknown>, key, field: unknown) {
        const lost = lossOf(this[key], field);
        if (lost) throw invalid(`${key ? `the field ${JSON.stringify(key)}` : 'the value'} is ${lost}, which is no JSON`);
        // The exponent keeps a large number from coming back as a bigint.
        const large = typeof field === 'number' && Math.abs(field) > Number.MAX_SAFE_INTEGER;
        if (!large && typeof field !== 'bigint') return field;
        hasMarks = true;
        return mark + (large ? field.toExponential() : field);
    });
    return hasMarks ? text.replace(marked, '$1') : text;
}

/** Names a value if JSON would lose it. `field` is the value after its `toJSON`, if it has one. */
function lossOf(value: unknown, field: unknown): string | undefined {
    if (typeof field === 'number') return Number.isFinite(field) ? undefined : String(field);
    if (typeof field === 'function' || typeof field === 'symbol') return `a ${typeof field}`;
    if (field === null) return value instanceof Date ? 'an invalid Date' : undefined;
    if (typeof field !== 'object' || Array.isArray(field)) return undefined;
    const kind = Object.prototype.toString.call(ArrayBuffer.isView(value) ? value : field).slice('[object '.length, -1);
    if (kind !== 'Object') return `of the class ${kind}`; // such as a Map, an Error or a Buffer
    const {name = 'Object'} = (Object.getPrototypeOf(field) as object | null)?.constructor ?? {};
    return name !== 'Object' && Object.keys(field).length === 0 ? `a ${name} without public fields` : undefined;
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

/** Returns a copy of parsed JSON. It shares the texts, so their length costs nothing. */
export function copy(value: unknown): unknown {
    if (value === null || typeof value !== 'object') return value;
    if (Array.isArray(value)) return value.map(copy);
    return Object.fromEntries(Object.entries(value).map(([name, field]) => [name, copy(field)]));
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
