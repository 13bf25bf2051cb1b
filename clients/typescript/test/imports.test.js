import assert from 'node:assert/strict';
import {readdirSync, readFileSync} from 'node:fs';
import {join} from 'node:path';
import {test} from 'node:test';

const source = join(import.meta.dirname, '../src');

/** Returns the modules that a module imports, also only for types and with `import()`. */
function importsOf(name) {
    const text = readFileSync(join(source, `${name}.ts`), 'utf8');
    return Array.from(text.matchAll(/\b(?:from|import)\s*\(?['"]\.\/([^'"]+)\.js['"]/g), (match) => match[1]);
}

test('the modules import each other in one direction', () => {
    assert.ok(importsOf('attempt').includes('steps'));

    const checked = new Set();
    const check = (name, importers) => {
        const path = [...importers, name];
        assert.ok(!importers.includes(name), `a circle of imports: ${path.join(' → ')}`);
        if (checked.has(name)) return;

        for (const imported of importsOf(name)) check(imported, path);
        checked.add(name);
    };

    for (const file of readdirSync(source)) check(file.replace(/\.ts$/, ''), []);
});
