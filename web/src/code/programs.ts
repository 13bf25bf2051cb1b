// Requests as commands and programs that people can copy. test/web/code.test.js runs them.

import {access, ofTeam, server, type Request} from '../api';
import type {Json} from '../types';
import {pretty} from '../words';
import {callFor, type ClientCall} from './calls';
import {Expression, Python, TypeScript} from './values';

export const languages = ['curl', 'Python', 'TypeScript'] as const;
export type Language = (typeof languages)[number];

/** Programs take the key from the environment, so nobody copies one by mistake. */
const keyIfNeeded = () => access.value?.key_required
    ? new Expression('os.environ["VECTORD_API_KEY"]', 'process.env.VECTORD_API_KEY ?? ""', 'import os')
    : undefined;

const urlOf = (path: string) => new URL(path.slice(1), server).href.replace(/\/$/, '');

/**
 * Returns code that sends the request: with a client library if that has the call, or else by plain
 * HTTP.
 */
export function asCode(language: Language, request: Request) {
    if (language === 'curl') {
        return curl(request);
    }
    const [, team = '', path = request.path] = request.path.match(/^(\/teams\/[^/]+)(\/(?:tasks|queues|agents|route)\b.*)/) ?? [];
    const call = callFor({...request, path});
    if (language === 'Python') {
        return call ? pythonClient(call, urlOf(team)) : pythonHttp(request);
    }
    return call ? typeScriptClient(call, urlOf(team)) : typeScriptHttp(request);
}

/** Returns a program that works on the tasks of a queue. With curl, it only registers an agent. */
export function asWorker(language: Language, queue: string) {
    const description = 'translate letters into French';
    const [name, url] = [queue, urlOf(ofTeam('/'))].map((text) => JSON.stringify(text));
    switch (language) {
        case 'curl':
            return curl({method: 'PUT', path: ofTeam('/agents/ann'), body: {queues: [queue], functions: [{name: 'translate', description}], lease_ttl_seconds: 3600}});
        case 'Python':
            return [
                'import vectord',
                '',
                `worker = vectord.Worker(${name}, url=${url})`,
                '',
                `@worker.task(description="${description}")`,
                'def translate(letter: str) -> str:',
                '    return f"Bonjour ! {letter}"',
                '',
                'worker.run()',
            ].join('\n');
        case 'TypeScript':
            return [
                'import {Worker} from "vectord";',
                '',
                `const worker = new Worker(${name}, {url: ${url}});`,
                `worker.task("translate", {description: "${description}"}, (letter: string) =>`,
                '  `Bonjour ! ${letter}`,',
                ');',
                'await worker.run();',
            ].join('\n');
    }
}

function curl({method, path, body}: Request) {
    const quoted = (text: string) => `'${text.replaceAll("'", "'\\''")}'`;
    const parts = [`curl${method === 'GET' ? '' : ` -X ${method}`} ${quoted(urlOf(path))}`];
    keyIfNeeded() && parts.push('-H "api-key: $VECTORD_API_KEY"');
    body !== undefined && parts.push("-H 'content-type: application/json'", `-d ${quoted(pretty(body as Json))}`);
    return parts.join(' \\\n  ');
}

/**
 * Qdrant's clients take the path of a proxy apart from the URL, and assume port 6333 unless they
 * get one.
 */
const qdrantAddress = () => ({
    url: server.origin,
    port: server.port ? undefined : server.protocol === 'https:' ? 443 : 80,
    prefix: server.pathname.replace(/\/$/, '') || undefined,
});

function pythonClient({library, method, args, keywords, of, returns}: ClientCall, url: string) {
    const python = new Python();
    const call = python.call(`client.${of ? `${python.call(of.method, of.args, of.keywords)}.` : ''}${method}`, args, keywords);
    const client = library === 'vectord'
        ? python.call('vectord.Client', [url])
        : python.call('QdrantClient', [], {...qdrantAddress(), api_key: keyIfNeeded(), cloud_inference: call.includes('models.Document(') || undefined});
    return [
        ...[...python.imports].sort().reverse(),
        library === 'vectord'
            ? 'import vectord'
            : `from qdrant_client import QdrantClient${call.includes('models.') ? ', models' : ''}`,
        '',
        `client = ${client}${library === 'vectord' && keyIfNeeded() ? '  # reads VECTORD_API_KEY' : ''}`,
        returns === 'nothing' ? call : returns === 'iterator' ? `for item in ${call}:\n    print(item)` : `result = ${call}\nprint(result)`,
    ].join('\n');
}

function typeScriptClient({library, typeScript: {method, args}, of, returns}: ClientCall, url: string) {
    const typeScript = new TypeScript(true);
    const call = typeScript.call(`client.${of ? `${typeScript.call(of.typeScript.method, of.typeScript.args)}.` : ''}${method}`, args);
    const print = (name: string) => `console.dir(${name}, {depth: null});`;
    return [
        library === 'vectord' ? 'import {Client} from "vectord";' : 'import {QdrantClient} from "@qdrant/js-client-rest";',
        '',
        library === 'vectord'
            ? `const client = ${typeScript.call('new Client', [url])};${keyIfNeeded() ? ' // reads VECTORD_API_KEY' : ''}`
            : `const client = ${typeScript.call('new QdrantClient', [{...qdrantAddress(), apiKey: keyIfNeeded()}])};`,
        returns === 'nothing' ? `await ${call};`
            : returns === 'iterator' ? `for await (const item of ${call}) {\n  ${print('item')}\n}`
            : `const result = await ${call};\n${print('result')}`,
    ].join('\n');
}

function headersOf({body}: Request) {
    const headers = {'content-type': body === undefined ? undefined : 'application/json', 'api-key': keyIfNeeded()};
    return Object.values(headers).some(Boolean) ? headers : undefined;
}

function pythonHttp(request: Request) {
    const {method, path, body} = request;
    const python = new Python();
    const data = body === undefined ? undefined : new Expression('json.dumps(body).encode()', '', 'import json');
    const call = python.call('Request', [urlOf(path)], {method, headers: headersOf(request), data});
    return [
        ...[...python.imports].sort(),
        'from urllib.request import Request, urlopen',
        '',
        ...(data ? [`body = ${python.value(body)}`] : []),
        `request = ${call}`,
        'print(urlopen(request).read().decode())',
    ].join('\n');
}

function typeScriptHttp(request: Request) {
    const {method, path, body} = request;
    const typeScript = new TypeScript(false);
    const data = body === undefined ? undefined : new Expression('', 'JSON.stringify(body)');
    return [
        ...(data ? [`const body = ${typeScript.value(body)};`] : []),
        `const response = await ${typeScript.call('fetch', [urlOf(path), {method, headers: headersOf(request), body: data}])};`,
        'console.log(await response.text());',
    ].join('\n');
}
