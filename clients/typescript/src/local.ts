import {Clock} from './clock.js';
import {standIn} from './replaying.js';

const logLinesKept = 50;
const stopMs = 15_000; // the server needs at most 10 s

export interface LocalOptions {
    /** The folder of the data. By default it is a temporary one, which is deleted at the end. */
    path?: string;
    /** By default, the server takes a free port. */
    port?: number;
    /** Further options of `vectord serve`, such as `['--cors', '*']`. */
    options?: readonly string[];
    /** The server's time stands still until `server.clock` advances it. */
    manualClock?: boolean;
}

/** A server that belongs to this process. */
export interface LocalServer {
    /** The address of the server, for `new Client(server.url)`. */
    readonly url: string;
    /** The number of the server's process. */
    readonly pid: number;
    /** Moves the time of a server with a manual clock, and runs crash tests on it. */
    readonly clock: Clock;
    /** Stops the server, and resolves when it has ended. */
    stop(): Promise<void>;
}

/**
 * Returns the path of the program vectord, which comes with one of this package's optional
 * dependencies.
 */
export function binary(): string {
    const {platform, arch, env} = process;
    if (env.VECTORD_BINARY) return env.VECTORD_BINARY;
    const name = `@vectord/${platform}-${arch}`;
    try {
        const here = import.meta.url ?? process.argv[1]; // a CommonJS bundle has no URL
        return process.getBuiltinModule('node:module').createRequire(here).resolve(`${name}/bin/vectord`);
    } catch {
        throw new Error(`the package ${name} with the server is missing: run make build, and name bin/vectord in VECTORD_BINARY`);
    }
}

/**
 * Starts a private server for tests, and resolves when it is ready.
 *
 *     const server = await local();
 *     const client = new Client(server.url);
 *
 * It ends with this process, also if that crashes. It needs Node, Deno or Bun.
 */
export async function local({path, port = 0, options = [], manualClock = false}: LocalOptions = {}): Promise<LocalServer> {
    const {spawn} = process.getBuiltinModule('node:child_process');
    const {mkdtempSync, rmSync} = process.getBuiltinModule('node:fs');
    const {tmpdir} = process.getBuiltinModule('node:os');
    if (path !== undefined && standIn()) throw new Error('vectord replay has started this program, and cannot keep this server from its work');
    const folder = path ?? mkdtempSync(`${tmpdir()}/vectord-`);
    const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith('VECTORD_')));
    const address = ['--data-dir', folder, '--http', `127.0.0.1:${port}`, '--grpc', '', '--tcp', ''];
    const clock = manualClock ? ['--manual-clock'] : [];
    // The server stops when its standard input closes, which happens however this process ends.
    const server = spawn(binary(), ['serve', ...address, ...clock, '--stop-with-stdin', '--log-format', 'json', ...options], {
        env,
        stdio: ['pipe', 'ignore', 'pipe'],
        detached: true, // Ctrl+C is for this process
    });
    const ended = new Promise<void>((resolve, reject) => {
        server.once('error', reject).once('close', resolve);
    });
    const log: string[] = [];
    const clean = () => {
        if (path !== undefined) return;
        server.kill('SIGKILL'); // nobody needs the data any more
        rmSync(folder, {recursive: true, force: true});
    };
    process.once('exit', clean);
    const url = await new Promise<string>((resolve, reject) => {
        let rest = '';
        server.stderr.setEncoding('utf8').on('data', (text: string) => {
            const lines = (rest + text).split('\n');
            rest = lines.pop() ?? '';
            for (const line of lines) {
                const [, found] = /"msg":"listening","url":"([^"]+)"/.exec(line) ?? [];
                if (found) resolve(found);
            }
            log.push(...lines);
            log.splice(0, log.length - logLinesKept);
        });
        ended.then(() => reject(new Error(`the server did not start:\n${log.join('\n')}`)), reject);
    });
    // The server alone does not keep this process alive.
    server.unref();
    for (const pipe of [server.stdin, server.stderr]) (pipe as unknown as {unref?: () => void}).unref?.();
    return {
        url,
        pid: server.pid as number,
        clock: new Clock(url),
        async stop() {
            server.ref();
            server.stdin.end();
            const late = setTimeout(() => server.kill('SIGKILL'), stopMs);
            await ended;
            clearTimeout(late);
            process.off('exit', clean);
            clean();
        },
    };
}
