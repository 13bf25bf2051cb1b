// The page about a cluster.

import {test} from 'node:test';
import {call, open, pageOf, serve} from './browser.js';

test('the cluster page says which groups need a node', async (t) => {
    const server = await serve(t, '--cluster-listen', '127.0.0.1:0', '--cluster-secret', 'a secret of this test');
    while (!(await fetch(`${server.url}/servingz`)).ok) {
        await new Promise((resolve) => setTimeout(resolve, 100));
    }
    await call(server, 'PUT', '/teams/red', {replication_factor: 1});
    const {page, check} = await open(t, pageOf(server, 'cluster'));
    await page.getByText('because the cluster, team "red" would have no majority').waitFor();
    await page.getByText('All copies are current.').waitFor();
    await check();
});
