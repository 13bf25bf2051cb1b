// One address in front of a server, with the faults of proxies and networks.

import {once} from 'node:events';
import {connect, createServer} from 'node:net';
import {atEnd} from './server.js';

const page = '<html><body>The server is away</body></html>';

/**
 * Starts a proxy that passes connections on to a server. A fault affects the open connections, but
 * no later ones, as if one node behind the address had failed.
 */
export async function startProxy(t, url) {
    const {hostname, port} = new URL(url);
    const faults = new Map(); // by open connection: a status, 0 for silence, or undefined
    const proxy = {
        /** The status that all requests get, unless it is 0. */
        outage: 0,
        /** After so many more requests, each takes effect, but its response breaks off. */
        cutAfter: Infinity,
        /** The first lines of the requests that a fault has hit. */
        failed: [],
        /** Those of the other requests. */
        passed: [],
        /** Answers the requests on the open connections with a status, and keeps them open. */
        refuse: (status) => faults.forEach((_, client) => faults.set(client, status)),
        /** Drops all answers on the open connections. Requests still have their effect. */
        vanish: () => proxy.refuse(0),
    };

    const listener = createServer((client) => {
        const server = connect(port, hostname);
        const isSilent = () => faults.get(client) === 0;
        faults.set(client, undefined);
        let isCut = false;

        client.on('data', (data) => {
            const status = proxy.outage || faults.get(client);
            const [line] = data.toString('latin1').split('\r\n', 1);
            const begins = line.endsWith(' HTTP/1.1');
            if (begins) (status === undefined ? proxy.passed : proxy.failed).push(line);
            if (begins && !line.includes('/livez')) isCut = --proxy.cutAfter < 0;

            if (!status) server.write(data);
            else if (begins) client.write(`HTTP/1.1 ${status} Away\r\nContent-Length: ${page.length}\r\n\r\n${page}`);
        });
        client.on('error', () => {}).on('close', () => server.destroy());

        server.on('data', (data) => (isCut ? client.end(data.subarray(0, -1)) : isSilent() || client.write(data)));
        server.on('error', () => {}).on('close', () => isSilent() || client.end());
    });
    await once(listener.listen(0, '127.0.0.1'), 'listening');
    atEnd(t, () => {
        listener.close();
        for (const client of faults.keys()) client.destroy();
    });
    return Object.assign(proxy, {url: `http://127.0.0.1:${listener.address().port}`});
}
