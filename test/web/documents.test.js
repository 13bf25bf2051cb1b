// Uploading, searching and deleting documents.

import assert from 'node:assert/strict';
import {readFileSync} from 'node:fs';
import {both, call, go, open, pageOf, serve} from './browser.js';

const file = (name, content) => ({name, mimeType: 'application/octet-stream', buffer: Buffer.from(content)});

both('documents', async (t, device) => {
    const server = await serve(t);
    await call(server, 'PUT', '/collections/handbook', {vectors: {size: 384, distance: 'Cosine'}});
    const {page, check} = await open(t, pageOf(server, 'collections/handbook'), device, {allow: /status of 400/});
    await page.getByRole('main').getByRole('link', {name: 'Documents'}).click();
    await page.getByText('There are no documents here.').waitFor();

    await page.getByRole('button', {name: 'Upload documents'}).click();
    await page.getByLabel('Files').setInputFiles([
        file('logo.png', [0x89, 0x50, 0, 0xff]),
        file('refunds.md', '# Refunds\n\nReturn the parcel within 30 days, and we pay you back.\n'),
        file('old.doc', 'Word 97'),
        file(`${'lunch'.repeat(20)}.txt`, 'The canteen serves soup at noon.'),
    ]);
    await page.getByText('Stored 2 documents; 2 failed.').waitFor();
    assert.match(await page.getByRole('alert').innerText(), /^logo\.png: .*is neither a text.*old\.doc is in a format/s);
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

both('long: PDF and office files', async (t, device) => {
    const server = await serve(t);
    await call(server, 'PUT', '/collections/c', {vectors: {size: 256, distance: 'Cosine'}});
    const {page, check} = await open(t, pageOf(server, 'collections/c/documents'), device, {allow: /status of 400/});
    const sample = (name, path) => file(name, readFileSync(new URL(`../../importer/${path}`, import.meta.url)));
    const upload = async (...files) => page.getByLabel('Files').setInputFiles(files);

    await page.getByRole('button', {name: 'Upload documents'}).click();
    await upload(sample('kettles & ovens.pdf', 'folder/testdata/libreoffice.pdf'), sample('report.docx', 'convert/testdata/pandoc.docx'), file('scan.pdf', '%PDF-1.4'));
    await page.getByText('Stored 2 documents; 1 failed.').waitFor({timeout: 300_000}); // the first PDF compiles its reader
    assert.match(await page.getByRole('alert').innerText(), /^scan\.pdf: .*is damaged/);

    const other = sample('report.docx', 'convert/testdata/libreoffice.docx');
    await upload(other);
    await page.getByText('report.docx is the name of a stored document').waitFor();
    await check();
    await page.getByLabel('Replace documents').check();
    await upload(other);
    await page.getByText('Stored 1 document.').waitFor();

    await page.getByRole('searchbox', {name: 'Ask the documents'}).fill('vinegar');
    await page.getByRole('article', {name: 'kettles & ovens.pdf, page 1'}).getByText('vinegar').waitFor();
});

both('long: code and long texts', async (t, device) => {
    const server = await serve(t);
    const source = `def refund(**a, **b):\n${'    pay()\n'.repeat(25)}    return "<img src=x>${' wide'.repeat(40)}"`;
    const script = Array.from({length: 200}, (_, i) => `# step ${i}\necho ${i === 100 ? 'zebra' : i}`).join('\n');
    const texts = {
        'shop.py': source,
        'list.md': '1. Run:\n   ```html\n   <img src=x>\n     <b>\n   ```\n2. Wait.',
        'nested.md': '````md\n```\nx\n```\n````\nOr:\n~~~\ny\n~~~',
        'marks.md': '- ```py\n  a\n  ```\n\nOr:\n\n> ~~~~\n> b\n> ~~~~\n\nDone.',
        'long.md': `Run:\n~~~sh\n${script}\n~~~\nDone.`,
        'book.md': Array.from({length: 51}, (_, i) => `# Part\nPage ${i + 1}.`).join('\n'),
    };
    await call(server, 'PUT', '/collections/c', {vectors: {size: 256, distance: 'Cosine'}});
    await call(server, 'PUT', '/collections/c/documents', {documents: Object.entries(texts).map(([name, text]) => ({name, text}))});
    await call(server, 'PUT', '/collections/c/memories', {text: `Do this:\n\`\`\`py\n${source}\n\`\`\``});
    const {page, check} = await open(t, pageOf(server), device);
    for (const [path, name] of [['documents?text=refund', 'shop.py'], ['memories', 'Do this'], ['points?filter=[["document","shop.py"]]', 'Point']]) {
        await go(page, `collections/c/${path}`);
        const hit = page.getByRole('article', {name}).filter({hasText: 'def refund'});
        assert.doesNotMatch(await hit.textContent(), /return|hash/);
        await hit.getByRole('button', {name: 'Show all'}).click();
        assert.equal(await hit.locator('pre').textContent(), source);
        await check();
    }

    await go(page, 'collections/c/documents?text=zebra'); // far from both fences
    const inside = page.getByRole('article', {name: 'long.md'}).first();
    await inside.getByRole('button', {name: 'Show all'}).click();
    assert.match((await inside.locator('pre').allTextContents()).join(), /echo zebra/);

    const f = async (name, ...code) => {
        await go(page, 'collections/c/documents');
        await page.getByRole('link', {name}).click();
        await page.getByRole('article', {name}).waitFor();
        assert.deepEqual(await page.locator('pre').allTextContents(), code);
    };
    await f('shop.py', source);
    await f('list.md', '<img src=x>\n  <b>');
    await f('nested.md', '```\nx\n```', 'y');
    await f('marks.md', 'a', 'b');
    await f('long.md', script);
    await f('book.md');
    await page.getByRole('link', {name: 'Read on'}).click();
    await page.getByText('Page 51.').waitFor();
    assert.equal(await page.getByText('Page 50.').count(), 0);
});
