import {Fail} from './outcomes.js';
import {messageOf} from './thrown.js';

/** Throws for an option that nobody would read, such as a misspelled one. */
export function refuseUnknown(owner: string, options: object, known: readonly string[]): void {
    if (typeof options !== 'object' || options === null) throw new TypeError(`the options of ${owner} must be an object with ${known.join(', ')}`);
    const unknown = Object.keys(options).find((name) => !known.includes(name));
    if (unknown !== undefined) throw new TypeError(`${owner} has no option ${JSON.stringify(unknown)}, only ${known.join(', ')}`);
}

/** Makes the error of a check final, because the next attempt would repeat it. */
export function checked<T>(check: () => T, code = 'invalid_arguments'): T {
    try {
        return check();
    } catch (cause) {
        throw new Fail(messageOf(cause), {code, cause});
    }
}
