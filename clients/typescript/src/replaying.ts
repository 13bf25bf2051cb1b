// What the library does in a program that the command `vectord replay` has started.
import {environment} from './environment.js';

/** The route at which a worker tells the command what a run has done with the stored steps. */
export const tracePath = '/replay/trace';

/** Returns the URL of the command's stand-in for the server, if any. It overrides every address. */
export function standIn(): string | undefined {
    return environment('VECTORD_REPLAY_URL');
}

/** Returns the "/teams/NAME" at the end of a server's URL, or ''. */
export function teamOf(url: string): string {
    return /[^/](\/teams\/[^/]+)$/.exec(url)?.[1] ?? '';
}
