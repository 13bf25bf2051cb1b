/** npm and tsx pass on a signal that has reached the whole process group, so it arrives twice. */
const echoMs = 1000;

const signals = ['SIGTERM', 'SIGINT'] as const;
const acts = new Set<() => void>(); // workers share a listener, because Node warns of more than 10
let timer: ReturnType<typeof setTimeout> | undefined;

/**
 * Calls a function at the first SIGTERM or SIGINT, unless the returned function is called before.
 * The second signal has its usual effect. Browsers have no signals.
 */
export function onSignal(act: () => void): () => void {
    acts.add(act);
    ignore();
    for (const signal of signals) globalThis.process?.on?.(signal, handle);
    return () => {
        acts.delete(act);
        if (acts.size === 0 && timer === undefined) ignore(); // an echo may follow a quick stop
    };
}

function handle(): void {
    timer ??= setTimeout(ignore, echoMs).unref();
    for (const act of acts) act();
}

function ignore(): void {
    clearTimeout(timer);
    timer = undefined;
    for (const signal of signals) globalThis.process?.off?.(signal, handle);
}
