// The backend: it serves the page, and gives it a ticket for the answer to each message.

import {createServer} from 'node:http';
import {json} from 'node:stream/consumers';
import {build} from 'esbuild';
import {Client} from 'vectord';

const url = process.env.VECTORD_URL ?? 'http://127.0.0.1:6333';
const client = new Client(url);
await client.queues.set('desk', {audience: 'customer'}); // the user answers the specialists' questions

async function chat(request) {
    const {text} = await json(request);
    const user = 'ada'; // a real site knows who has logged in
    const id = await client.tasks.submit('desk', {user, text}, {type: 'chat'});
    return JSON.stringify({ticket: await client.runs.ticket(id)});
}

const {outputFiles: [script]} = await build({
    entryPoints: [`${import.meta.dirname}/page.jsx`],
    define: {VECTORD_URL: JSON.stringify(url)},
    jsx: 'automatic',
    bundle: true,
    write: false,
});
const page = `<!doctype html><meta charset="utf-8"><title>Help desk</title>
<style>body {max-width: 36em; margin: 2em auto; font-family: sans-serif} .user {font-weight: bold} small {color: #555}</style>
<main></main><script src="/page.js"></script>`;

const site = createServer(async (request, response) => {
    try {
        response.end(request.url === '/api/chat' ? await chat(request) : request.url === '/page.js' ? script.text : page);
    } catch (error) {
        response.writeHead(500).end(error.message);
    }
});
site.listen(process.env.PORT ?? 3000, '127.0.0.1', () => console.log(`http://127.0.0.1:${site.address().port}`));
