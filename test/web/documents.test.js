// Uploading, searching and deleting documents.

import assert from 'node:assert/strict';
import {both, call, open, pageOf, serve} from './browser.js';

const file = (name, content) => ({name, mimeType: 'application/octet-stream', buffer: Buffer.from(content)});

both('documents', async (t, device) => {
    const server = await serve(t);
    await call(server, 'PUT', '/collections/handbook', {vectors: {size: 384, distance: 'Cosine'}});
    const {page, check} = await open(t, pageOf(server, 'collections/handbook'), device);
    await page.getByRole('link', {name: 'Documents'}).click();
    await page.getByText('There are no documents here.').waitFor();

    await page.getByRole('button', {name: 'Upload documents'}).click();
    await page.getByLabel('Files').setInputFiles([
        file('logo.png', [0x89, 0x50, 0, 0xff]),
        file('refunds.md', '# Refunds\n\nReturn the parcel within 30 days, and we pay you back.\n'),
        file('scan.pdf', '%PDF-1.4'),
        file(`${'lunch'.repeat(20)}.txt`, 'The canteen serves soup at noon.'),
    ]);
    await page.getByText('Stored 2 documents; 2 failed.').waitFor();
    assert.match(await page.getByRole('alert').innerText(), /logo\.png: it is no text.*scan\.pdf: only vectord import/s);
    await check();
    await page.keyboard.press('Escape');
    const row = page.getByRole('row', {name: 'refunds.md'});
    await row.waitFor();
    await check();

    const field = page.getByRole('searchbox', {name: 'Ask the documents'});
    await field.fill('how do I get my money?');
    const best = page.locator('.hits > li').first();
    await best.getByText('we pay you back').waitFor();
    assert.match(await best.innerText(), /refunds\.md, line \d: Refunds/);
    await check();

    await field.fill('');
    await row.getByRole('button', {name: 'Delete'}).click();
    await page.getByRole('dialog').getByRole('button', {name: 'Delete'}).click();
    await row.waitFor({state: 'detached'});
    assert.equal((await call(server, 'POST', '/collections/handbook/documents/list', {})).documents.length, 1);
});
