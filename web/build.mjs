// Builds the console from src into dist, and checks its size.
//
//   node build.mjs            builds once, with short code
//   node build.mjs --watch    builds again after each change, with readable code

import {mkdir, readFile, readdir, rm, writeFile} from 'node:fs/promises';
import {dirname, join, relative} from 'node:path';
import {gzipSync} from 'node:zlib';
import {context} from 'esbuild';

// The largest sizes, compressed by gzip. The first page is everything that Home needs.
const firstPageKB = 40;
const firstPageFiles = 5;
const allKB = 250;

const here = import.meta.dirname;
const dist = join(here, 'dist');
const watch = process.argv.includes('--watch');

const build = await context({
    absWorkingDir: here,
    entryPoints: ['src/app.tsx', 'src/style.css'],
    outdir: dist,
    entryNames: 'assets/[name]-[hash]',
    chunkNames: 'assets/[name]-[hash]',
    bundle: true,
    splitting: true,
    format: 'esm',
    target: 'es2024',
    jsx: 'automatic',
    jsxImportSource: 'preact',
    minify: !watch,
    legalComments: 'none', // licenses.txt has the licenses
    metafile: true,
    write: false,
    plugins: [{name: 'write', setup: ({onEnd}) => onEnd((result) => (result.errors.length ? undefined : write(result)))}],
});
if (watch) {
    await build.watch();
} else {
    try {
        await build.rebuild();
    } catch {
        process.exitCode = 1; // esbuild has printed the errors
    }
    await build.dispose();
}

/** Replaces the files of the previous build. */
async function write({outputFiles, metafile}) {
    const outputs = new Map(Object.entries(metafile.outputs).map(([path, output]) => [relative('dist', path), output]));
    const entry = (source) => [...outputs].find(([, output]) => output.entryPoint === source)[0];
    const [script, style] = [entry('src/app.tsx'), entry('src/style.css')];
    const first = new Set([script, style]);
    for (const path of first) {
        for (const {path: imported, kind} of outputs.get(path).imports) {
            if (kind === 'import-statement') {
                first.add(relative('dist', imported));
            }
        }
    }
    const page = (await readFile(join(here, 'src/page.html'), 'utf8')).replace('app.tsx', script).replace('style.css', style);
    const files = new Map(outputFiles.map(({path, contents}) => [relative(dist, path), contents]));
    files.set('index.html', page);
    files.set('licenses.txt', await licenses(Object.keys(metafile.inputs)));
    if (!watch && !isSmall(files, new Set(['index.html', ...first]))) {
        return {errors: [{text: 'the web console is too large'}]};
    }
    for (const old of await readdir(dist)) {
        if (old !== 'missing.html') {
            await rm(join(dist, old), {recursive: true});
        }
    }
    for (const [name, content] of files) {
        await mkdir(dirname(join(dist, name)), {recursive: true});
        await writeFile(join(dist, name), content);
    }
    return undefined;
}

/** Prints the compressed size and returns true. If it is too large, it prints that of each file and returns false. */
function isSmall(files, first) {
    const sizes = new Map([...files].map(([name, content]) => [name, gzipSync(content, {level: 9}).length / 1000]));
    const sum = (names) => names.reduce((total, name) => total + sizes.get(name), 0);
    const [page, all] = [sum([...first]), sum([...files.keys()])];
    console.log(`the web console has ${all.toFixed(0)} of at most ${allKB} KB, its first page ${page.toFixed(1)} of ${firstPageKB} KB in ${first.size} files`);
    if (page <= firstPageKB && first.size <= firstPageFiles && all <= allKB) {
        return true;
    }
    for (const [name, size] of [...sizes].sort((a, b) => b[1] - a[1])) {
        console.log(`  ${size.toFixed(1).padStart(6)} KB  ${name}${first.has(name) ? ' (first page)' : ''}`);
    }
    return false;
}

/** Returns the licenses of all packages of which the build contains code. */
async function licenses(inputs) {
    const packages = new Set(inputs.map((path) => path.match(/^node_modules\/((?:@[^/]+\/)?[^/]+)/)?.[1]).filter(Boolean));
    const texts = [];
    for (const name of [...packages].sort()) {
        const folder = join(here, 'node_modules', name);
        const {version} = JSON.parse(await readFile(join(folder, 'package.json'), 'utf8'));
        const file = (await readdir(folder)).find((other) => /^licen[cs]e/i.test(other));
        if (!file) {
            throw new Error(`${name} has no license file`);
        }
        const text = await readFile(join(folder, file), 'utf8');
        texts.push(`${name} ${version}\n\n${text.trim()}\n`);
    }
    return `The console of vectord contains code of these packages.\n\n${texts.join(`\n${'-'.repeat(80)}\n\n`)}`;
}
