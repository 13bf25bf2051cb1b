import type {TaskFunction} from './attempt.js';
import {digest} from './digest.js';
import {orElse} from './thrown.js';

const digits = 12;

/**
 * Returns the variable VECTORD_VERSION, or else a hash of the tags, the functions' own text and the
 * program's main file. JavaScript cannot list the other files that a program has imported.
 */
export async function defaultVersion(functions: Iterable<TaskFunction>, tags: readonly string[]): Promise<string | undefined> {
    const given = orElse(() => process.env.VECTORD_VERSION, undefined);
    if (given) return given;
    const main = orElse(() => process.getBuiltinModule('node:fs').readFileSync(process.argv[1]!, 'utf8'), '');
    const parts = [...tags, ...Array.from(functions, ({run}) => String(run))].sort();
    return digest(JSON.stringify([main, parts])).then((hash) => hash.slice(0, digits), () => undefined);
}
