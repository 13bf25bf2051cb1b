import assert from 'node:assert/strict';
import {execFile} from 'node:child_process';
import {join} from 'node:path';
import {test} from 'node:test';
import {promisify} from 'node:util';

test('the compiler checks the types, payloads and results of tasks', async () => {
    const options = ['--noEmit', '--strict', '--target', 'es2022', '--module', 'nodenext', '--types', 'node', '--skipLibCheck'];
    const command = ['node_modules/typescript/bin/tsc', ...options, 'test/fixtures/types.ts'];
    const {stdout} = await promisify(execFile)(process.execPath, command, {cwd: join(import.meta.dirname, '..')}).catch((error) => assert.fail(`${error.message}${error.stdout}`));
    assert.equal(stdout, '');
});
