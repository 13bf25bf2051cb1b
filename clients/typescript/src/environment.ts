/** Reads an environment variable. Browsers have none, and Deno may not permit it. */
export function environment(name: string): string | undefined {
    try {
        return globalThis.process?.env?.[name] || undefined;
    } catch {
        return undefined;
    }
}
