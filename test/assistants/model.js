// A scripted language model on loopback, which speaks the APIs of OpenAI (responses and chat) and of Gemini.

import {once} from 'node:events';
import {createServer} from 'node:http';
import {json} from 'node:stream/consumers';

/**
 * Starts a model that calls one of vectord's tools with the arguments, and then says the reply.
 * `requests` has the bodies of the requests that offered this tool, as texts.
 */
export async function startModel({tool, args, reply}) {
    const requests = [];
    const server = createServer(async (request, response) => {
        const body = await json(request).catch(() => ({}));
        const api = apis.find(({path}) => request.url.includes(path));
        if (!api) return response.writeHead(404).end();
        const offered = api.tools(body).find(({name}) => name?.endsWith(tool));
        if (offered) requests.push(JSON.stringify(body));
        response.writeHead(200, {'content-type': 'text/event-stream'});
        // Hosts also ask for titles and the like, without tools.
        for (const event of offered && requests.length === 1 ? api.call(offered, args) : api.say(offered ? reply : 'Chat')) {
            response.write(`data: ${JSON.stringify(event)}\n\n`);
        }
        response.end();
    }).listen(0, '127.0.0.1');
    await once(server, 'listening');
    return {url: `http://127.0.0.1:${server.address().port}`, requests, stop: () => server.close().closeAllConnections()};
}

const output = (item) => [{type: 'response.output_item.done', item}, {type: 'response.completed', response: {id: 'r'}}];
const choice = (delta, finish_reason) => [{choices: [{index: 0, delta: {role: 'assistant', ...delta}, finish_reason}]}];
const candidate = (part) => [{candidates: [{content: {role: 'model', parts: [part]}, finishReason: 'STOP'}]}];

const apis = [
    {
        path: '/responses',
        tools: ({tools = []}) => tools.flatMap((outer) => outer.tools?.map(({name}) => ({name, namespace: outer.name})) ?? {name: outer.name}),
        call: (tool, args) => output({type: 'function_call', call_id: 'c', ...tool, arguments: JSON.stringify(args)}),
        say: (text) => output({type: 'message', role: 'assistant', content: [{type: 'output_text', text}]}),
    },
    {
        path: '/chat/completions',
        tools: ({tools = []}) => tools.map((tool) => tool.function),
        call: ({name}, args) => choice({tool_calls: [{index: 0, id: 'c', type: 'function', function: {name, arguments: JSON.stringify(args)}}]}, 'tool_calls'),
        say: (content) => choice({content}, 'stop'),
    },
    {
        path: ':streamGenerateContent',
        tools: ({tools = []}) => tools.flatMap((tool) => tool.functionDeclarations ?? []),
        call: ({name}, args) => candidate({functionCall: {name, args: {...args, wait_for_previous: true}}}),
        say: (text) => candidate({text}),
    },
];
