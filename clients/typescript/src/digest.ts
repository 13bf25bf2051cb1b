let builtin: typeof import('node:crypto') | undefined;
const nodeCrypto = () => (builtin ??= globalThis.process?.getBuiltinModule?.('node:crypto'));

/** Returns the first 16 hex digits of the SHA-256 of a text. */
export async function digest(text: string): Promise<string> {
    if (nodeCrypto()) return digestNow(text);
    if (!crypto.subtle) throw new Error('in a browser, steps and questions need a page from HTTPS or localhost');

    const hash = await crypto.subtle.digest('SHA-256', new TextEncoder().encode(text));
    return new DataView(hash).getBigUint64(0).toString(16).padStart(16, '0');
}

/** Like `digest`, but not for browsers. */
export function digestNow(text: string): string {
    return nodeCrypto().createHash('sha256').update(text).digest('hex').slice(0, 16);
}
