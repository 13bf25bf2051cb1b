import {NotFound, Unavailable} from './errors.js';
import {parse, stringify} from './json.js';
import type {Flag, FlagInfo} from './schema.js';
import {pathOf, type Transport} from './transport.js';

/** Feature flags: values that depend on whom a program works for. `client.flags` has them. */
export class Flags {
    /** @internal */
    constructor(private readonly transport: Transport) {}

    /**
     * Returns the value of a flag for a subject, such as the id of a customer.
     *
     * The same subject always gets the same variant. The rules of the flag see the attributes. If
     * the flag does not exist or is disabled, or if the server does not answer, the result is the
     * fallback.
     */
    async evaluate<T>(name: string, fallback: T, subject?: string, attributes: Record<string, unknown> = {}): Promise<T> {
        const context = {...attributes, ...(subject !== undefined && {targetingKey: subject})};
        try {
            const {content} = await this.transport.send('POST', `/ofrep/v1/evaluate${pathOf('flags', name)}`, {
                headers: {'Content-Type': 'application/json'},
                content: stringify({context}),
                retryForMs: 0,
                reads: true,
            });
            const {value = fallback} = parse(new TextDecoder().decode(content)) as {value?: T};
            return value;
        } catch (error) {
            if (error instanceof NotFound || error instanceof Unavailable) return fallback;
            throw error;
        }
    }

    /** Creates or replaces a flag. */
    set(name: string, flag: Flag): Promise<FlagInfo> {
        return this.transport.call('PUT', pathOf('flags', name), {body: flag});
    }

    /** Returns a flag, and how far its rollout is. */
    get(name: string): Promise<FlagInfo> {
        return this.transport.call('GET', pathOf('flags', name));
    }

    /** Returns all flags, sorted by name. */
    async list(): Promise<FlagInfo[]> {
        return (await this.transport.call<{flags: FlagInfo[]}>('GET', '/flags')).flags;
    }

    /** Deletes a flag, and returns whether it existed. */
    delete(name: string): Promise<boolean> {
        return this.transport.call('DELETE', pathOf('flags', name));
    }
}
