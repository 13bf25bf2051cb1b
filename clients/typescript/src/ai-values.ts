/* Stores the values of tools as JSON, so that a replay gets a Date as a Date, and bytes as bytes. */

const tag = '$vectord';

/** Returns JSON for `unpack`. Objects of other classes keep their `toJSON` or their public fields. */
export function pack(value: unknown): unknown {
    const tagged = (kind: string, content?: unknown) => ({[tag]: kind, content});

    if (value === undefined) return tagged('undefined');
    if (typeof value === 'bigint') return tagged('bigint', String(value));
    if (typeof value === 'number' && !Number.isFinite(value)) return tagged('number', String(value));
    if (typeof value !== 'object' || value === null) return value;

    if (Array.isArray(value)) return value.map(pack);
    if (value instanceof Date) return tagged('Date', String(value.getTime()));
    if (value instanceof URL) return tagged('URL', value.href);
    if (value instanceof Map) return tagged('Map', pack([...value]));
    if (value instanceof Set) return tagged('Set', pack([...value]));
    if (value instanceof Uint8Array) return tagged(Buffer.isBuffer(value) ? 'Buffer' : 'bytes', Buffer.from(value).toString('base64'));
    if ('toJSON' in value && typeof value.toJSON === 'function') return pack(value.toJSON());

    const fields = Object.entries(value).map(([name, field]) => [name, pack(field)]);
    if (fields.length === 0) return value; // the step refuses it if it has hidden content
    return tag in value ? tagged('object', fields) : Object.fromEntries(fields);
}

export function unpack(json: unknown): unknown {
    if (typeof json !== 'object' || json === null) return json;
    if (Array.isArray(json)) return json.map(unpack);
    if (!(tag in json)) return Object.fromEntries(Object.entries(json).map(([name, field]) => [name, unpack(field)]));

    const content = unpack((json as {content?: unknown}).content) as never;
    return unpackers[json[tag] as keyof typeof unpackers](content);
}

const unpackers = {
    undefined: () => undefined,
    bigint: BigInt,
    number: Number,
    Date: (ms: string) => new Date(Number(ms)),
    URL: (href: string) => new URL(href),
    Map: (entries: [unknown, unknown][]) => new Map(entries),
    Set: (members: unknown[]) => new Set(members),
    Buffer: (base64: string) => Buffer.from(base64, 'base64'),
    bytes: (base64: string) => new Uint8Array(Buffer.from(base64, 'base64')),
    object: Object.fromEntries,
};
