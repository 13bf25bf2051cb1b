// Builds the client of the first release from the repository's history, for the tests of upgrades.

import {execFileSync, spawnSync} from 'node:child_process';
import {cp, mkdtemp, readdir, rm, symlink} from 'node:fs/promises';
import {tmpdir} from 'node:os';
import {join} from 'node:path';
import {after} from 'node:test';

const commit = '4402955e';
const root = join(import.meta.dirname, '..');
const hasCommit = spawnSync('git', ['cat-file', '-e', commit], {cwd: root}).status === 0;

let building;
after(async () => building && rm(await building, {recursive: true, force: true}));

async function build() {
    const folder = await mkdtemp(join(tmpdir(), 'vectord-first-release-'));
    const archive = execFileSync('git', ['archive', commit, 'src', 'package.json'], {cwd: root, maxBuffer: 16 << 20});
    execFileSync('tar', ['-x', '-C', folder], {input: archive});

    const esbuild = await import('esbuild');
    const entryPoints = (await readdir(join(folder, 'src'))).map((name) => join(folder, 'src', name));
    await esbuild.build({entryPoints, outdir: join(folder, 'dist'), format: 'esm', target: 'es2022'});
    await symlink(join(root, 'node_modules'), join(folder, 'node_modules'));
    await cp(join(root, 'test/fixtures'), join(folder, 'fixtures'), {recursive: true});
    return folder;
}

export const firstRelease = {
    /** The options of a test that needs it. */
    options: {skip: !hasCommit && `this clone lacks the commit ${commit}`},
    /** Returns what its package exports. */
    client: async () => import(join(await (building ??= build()), 'dist/index.js')),
    /** Returns the path of a program of the folder fixtures, whose imports of vectord get that client. */
    fixture: async (name) => join(await (building ??= build()), 'fixtures', name),
};
