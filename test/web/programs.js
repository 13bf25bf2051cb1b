// Runs code that the console prints, as a user would: with the libraries installed, and the key in
// the environment.

import {execFile, spawn} from 'node:child_process';
import {once} from 'node:events';
import {existsSync} from 'node:fs';
import {mkdir, mkdtemp, rm, symlink, writeFile} from 'node:fs/promises';
import {tmpdir} from 'node:os';
import {join} from 'node:path';
import {createInterface} from 'node:readline';
import {promisify} from 'node:util';

const root = join(import.meta.dirname, '../..');
const python = join(root, '.cache/clients-python/bin/python');
const qdrant = join(root, 'test/clients/node_modules/@qdrant');
const nodeTypes = join(root, 'clients/typescript/node_modules/@types');
const tsc = join(import.meta.dirname, 'node_modules/.bin/tsc');

/** Why the programs cannot run here, or false. */
export const missing = ![python, qdrant, nodeTypes].every(existsSync) && 'needs the clients, which tools/test-clients install fetches';

// Importing Qdrant's client takes seconds, so one process runs all programs, each with its own
// names.
const interpreter = `
import contextlib, io, json, sys, traceback
for line in sys.stdin:
    with contextlib.redirect_stdout(io.StringIO()) as output:
        try:
            exec(json.loads(line), {"__name__": "__main__"})
            error = None
        except BaseException:
            error = traceback.format_exc()
    print(json.dumps({"output": output.getvalue(), "error": error}), flush=True)
`;

/** Returns functions that run programs in each language. They end with the test. */
export async function programs(t, key) {
    const folder = await mkdtemp(join(tmpdir(), 'vectord-code-'));
    const env = {...process.env, VECTORD_API_KEY: key ?? '', PYTHONPATH: join(root, 'clients/python/src'), PYTHONDONTWRITEBYTECODE: '1'};
    const execute = async (program, ...args) => {
        try {
            return (await promisify(execFile)(program, args, {cwd: folder, env})).stdout;
        } catch (error) {
            throw new Error(`${error.message}${error.stdout}`);
        }
    };
    const pythons = spawn(python, ['-W', 'ignore', '-c', interpreter], {cwd: folder, env, stdio: ['pipe', 'pipe', 'inherit']});
    const answers = createInterface(pythons.stdout)[Symbol.asyncIterator]();
    t.after(async () => {
        pythons.kill();
        await rm(folder, {recursive: true});
    });

    const library = join(folder, 'node_modules/vectord');
    await mkdir(library, {recursive: true});
    await symlink(qdrant, join(folder, 'node_modules/@qdrant'));
    await symlink(nodeTypes, join(folder, 'node_modules/@types'));
    await writeFile(join(library, 'package.json'), '{"type": "module", "exports": "./index.js"}');
    await execute(tsc, '-p', join(root, 'clients/typescript'), '--noCheck', '--outDir', library);

    const files = [];
    const command = async (language, code) => {
        if (language !== 'TypeScript') {
            return [language === 'curl' ? 'sh' : python, '-c', code];
        }
        files.push(`${files.length}.mts`);
        await writeFile(join(folder, files.at(-1)), code);
        return [process.execPath, '--experimental-strip-types', files.at(-1)];
    };
    return {
        /** Returns what a program prints, and throws if it fails. */
        async run(language, code) {
            if (language !== 'Python') {
                return execute(...(await command(language, code)));
            }
            pythons.stdin.write(`${JSON.stringify(code)}\n`);
            const {output, error} = JSON.parse((await answers.next()).value);
            if (error) {
                throw new Error(error);
            }
            return output;
        },

        /** Runs a program that does not end by itself, while a function uses it. */
        async during(language, code, use) {
            const [program, ...args] = await command(language, code);
            const child = spawn(program, args, {cwd: folder, env, stdio: ['ignore', 'ignore', 'pipe']});
            let log = '';
            child.stderr.on('data', (text) => (log += text));
            const closed = once(child, 'close');
            try {
                await Promise.race([use(), closed.then(() => Promise.reject(new Error(`the program ended: ${log}`)))]);
            } finally {
                child.kill();
                await closed;
            }
        },

        /** Fails unless the types of all TypeScript programs so far are right. */
        checkTypes: () => execute(tsc, '--noEmit', '--strict', '--skipLibCheck', '--module', 'nodenext', '--target', 'es2022', '--types', 'node', ...files),
    };
}
