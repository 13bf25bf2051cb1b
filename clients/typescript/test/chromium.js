// Runs a browser for the tests of the client.

import {existsSync} from 'node:fs';
import {chromium} from 'playwright-core';
import {atEnd} from './server.js';

const executablePath = [process.env.CHROMIUM, '/usr/bin/chromium', '/usr/bin/google-chrome'].find((path) => path && existsSync(path));

/** The options of a test that opens a page. */
export const needsChromium = {skip: executablePath ? false : 'there is no Chromium; Debian: apt-get install chromium'};

/** Opens a page in a new browser, which closes at the end of the test. */
export async function openPage(t, url) {
    const browser = await chromium.launch({executablePath, args: ['--no-sandbox']});
    atEnd(t, () => browser.close());

    const page = await browser.newPage();
    await page.goto(url);
    return page;
}
