// Creates the pictures in the docs: make screenshots

import {join} from 'node:path';
import {test} from 'node:test';
import {call, devices, open, pageOf, serve} from './browser.js';
import {failedResearch} from './research.js';

const folder = join(import.meta.dirname, '../../docs/images');
const screen = {...devices.desk, viewport: {width: 1200, height: 800}};

test('pictures for the docs', async (t) => {
    const server = await serve(t);
    const {page} = await open(t, pageOf(server), screen);
    const shoot = (name, part = page) => part.screenshot({path: join(folder, `console-${name}.png`), animations: 'disabled'});
    await page.getByRole('button', {name: 'Load the demo'}).click();
    await page.getByRole('button', {name: 'Remember this'}).click();
    await page.getByRole('button', {name: 'Close the message'}).click();
    await page.getByRole('blockquote').waitFor();
    while ((await call(server, 'GET', '/collections/manual')).embedding) {
        await page.waitForResponse(/overview/); // which the console keeps asking for
    }
    await page.getByRole('listitem').filter({hasText: 'Ask the manual'}).locator('.chip').first().click();
    await page.locator('.passages li').nth(2).waitFor();
    await page.getByRole('button', {name: 'put this letter into French'}).click();
    await page.locator('.bars .chosen').waitFor();
    await shoot('first-minute', page.locator('.tour > ol'));
    await page.getByRole('button', {name: 'Submit the task'}).click();
    await page.getByRole('link', {name: 'Why this agent?'}).click();
    await page.locator('.bars .chosen').waitFor();
    await page.setViewportSize({...screen.viewport, height: 940});
    await page.locator('.frame a[href$="manual/memories"]').waitFor();
    await shoot('task');
    const {root} = await failedResearch(server);
    await page.goto(pageOf(server, `tasks/${root}`));
    await page.getByText('Answer: yes').waitFor();
    await page.setViewportSize({...screen.viewport, height: 1380});
    await shoot('run');
    await page.setViewportSize(screen.viewport);
    await page.goto(`${pageOf(server, 'collections/manual')}?text=how+do+I+back+up+the+server`);
    await page.locator('.hits > li').nth(2).waitFor();
    await shoot('search');
    await page.goto(pageOf(server, 'collections/manual/visualize?color=document'));
    await page.locator('.legend li').first().waitFor();
    await shoot('map');
});
