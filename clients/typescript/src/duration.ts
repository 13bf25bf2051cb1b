import {invalid} from './errors.js';

/**
 * A time span: a number of milliseconds, as for `setTimeout`, or a text such as `'500ms'`, `'30s'`,
 * `'5m'`, `'2h'` or `'7d'`.
 */
export type Duration = number | `${number}${keyof typeof units}`;

const units = {ms: 1, s: 1000, m: 60_000, h: 3_600_000, d: 86_400_000};

export function toMilliseconds(duration: Duration): number {
    const [, amount, unit] = /^([\d.]+)(ms|s|m|h|d)$/.exec(String(duration)) ?? [];
    const result = typeof duration === 'number' ? duration : Number(amount) * units[unit as keyof typeof units];
    if (!(result >= 0)) throw invalid(`${JSON.stringify(duration)} is no duration, expected one like '30s', or milliseconds`);
    return result;
}

/** Returns whole seconds, rounded up, because the server counts some times in seconds. */
export const toSeconds = (duration: Duration): number => Math.ceil(toMilliseconds(duration) / 1000);

/** Resolves after a time. Rejects with the signal's reason if it aborts before. */
export function sleep(ms: number, signal?: AbortSignal): Promise<void> {
    return new Promise((resolve, reject) => {
        const abort = () => {
            clearTimeout(timer);
            reject(signal?.reason as unknown);
        };
        const timer = setTimeout(() => {
            signal?.removeEventListener('abort', abort);
            resolve();
        }, ms);
        if (signal?.aborted) abort();
        else signal?.addEventListener('abort', abort, {once: true});
    });
}

/** Resolves when the functions and answers that are ready have run. */
export function soon(): Promise<void> {
    return new Promise((resolve) => {
        if ('setImmediate' in globalThis) setImmediate(resolve);
        else setTimeout(resolve); // in browsers
    });
}
