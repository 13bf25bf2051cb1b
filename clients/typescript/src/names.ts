/*
 * A worker holds tasks under its name. If it crashes and another one starts under the same name,
 * that one returns them at once, and nobody waits until their leases end. So each worker marks its
 * name as taken by a link in a temporary folder, which points to the number of its process.
 * Creating a link is atomic, and says at the same time whose it is.
 *
 * A link whose process is gone is free again. To take it, a worker creates the next generation of
 * it. Only one can do so, and only then removes the old one.
 */

const namesMax = 1000; // workers for the same queues on one machine

export interface Name {
    /** The worker's id on the server. */
    text: string;
    /** Lets the next worker have the name. */
    free: () => void;
}

/** Returns the wanted name, or the first one that is free on this machine for these queues. */
export function takeName(url: string, queues: readonly string[], wanted?: string): Name {
    if (wanted !== undefined) return {text: wanted, free: () => {}};
    const base = queues.join('+').slice(0, 64);
    const builtin = globalThis.process?.getBuiltinModule;
    try {
        if (builtin) return firstFree(builtin, url, base);
    } catch {
        // Some systems have no links, and Deno may not permit files.
    }
    const random = Math.random().toString(36).slice(2, 10);
    return {text: `${base}-${random}`, free: () => {}};
}

function firstFree(builtin: typeof process.getBuiltinModule, url: string, base: string): Name {
    const {lstatSync, mkdirSync, readdirSync, readlinkSync, rmSync, symlinkSync, unlinkSync} = builtin('node:fs');
    const {hostname, tmpdir, userInfo} = builtin('node:os');
    const {createHash} = builtin('node:crypto');
    const folder = `${tmpdir()}/vectord-names-${userInfo().uid}`;
    mkdirSync(folder, {recursive: true, mode: 0o700});
    const links = readdirSync(folder);
    for (let number = 1; number <= namesMax; number++) {
        const text = `${base}-${hostname().slice(0, 40)}-js${number}`;
        const file = createHash('sha256').update(`${url}\n${text}`).digest('hex').slice(0, 32);
        const generations = links.filter((link) => link.startsWith(file)).map((link) => Number(link.split('.')[1]));
        const last = Math.max(0, ...generations);
        try {
            const lastLink = `${folder}/${file}.${last}`;
            if (last > 0 && isAlive(Number(readlinkSync(lastLink)), lstatSync(lastLink).mtimeMs)) continue;
            const link = `${folder}/${file}.${last + 1}`;
            symlinkSync(String(process.pid), link);
            for (const old of generations) unlinkSync(`${folder}/${file}.${old}`);
            return {text, free: () => rmSync(link, {force: true})};
        } catch (error) {
            if (!['EEXIST', 'ENOENT'].includes((error as NodeJS.ErrnoException).code ?? '')) throw error;
            // Another worker was faster, so the name is taken.
        }
    }
    throw new Error(`${namesMax} workers already run on this machine`);
}

function isAlive(pid: number, linkedAt: number): boolean {
    // In containers, the next process often has the same number. A link that is younger than this
    // process belongs to one of its threads.
    if (pid === process.pid) return linkedAt >= Date.now() - process.uptime() * 1000;
    try {
        process.kill(pid, 0);
        return !isZombie(pid);
    } catch (error) {
        return (error as NodeJS.ErrnoException).code === 'EPERM';
    }
}

/** A process that has ended takes signals until its parent reaps it. Only Linux shows that. */
function isZombie(pid: number): boolean {
    const {existsSync, readFileSync} = process.getBuiltinModule('node:fs');
    const file = `/proc/${pid}/status`;
    return existsSync(file) && /^State:\s+Z/m.test(readFileSync(file, 'utf8'));
}
