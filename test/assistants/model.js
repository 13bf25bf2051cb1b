// A scripted language model on loopback, which speaks the APIs of OpenAI (responses and chat), Anthropic and Gemini.

import {randomUUID} from 'node:crypto';
import {once} from 'node:events';
import {createServer} from 'node:http';
import {json} from 'node:stream/consumers';

/**
 * Starts a model. `script` gets the text of a request and a function that finds an offered tool by the end of its name. It
 * returns `{tool, args}` or `{reply}`, and perhaps the `tokens` that the request had. `requests` has the bodies of all requests
 * with tools, because hosts also ask for titles and summaries.
 */
export async function startModel(script) {
    const requests = [];
    const server = createServer(async (request, response) => {
        const body = await json(request).catch(() => ({}));
        const api = apis.find(({path}) => request.url.includes(path));
        if (!api) return response.writeHead(404).end();

        const tools = api.tools(body);
        if (tools.length > 0) requests.push(body);
        const offered = (end) => tools.find(({name}) => name?.endsWith(end));
        const {tool, args, reply, tokens = 10} = tools.length > 0 ? script(JSON.stringify(body), offered) : {reply: 'Chat'};

        response.writeHead(200, {'content-type': 'text/event-stream'});
        for (const event of tool ? api.call(tool, args, randomUUID()) : api.say(reply, tokens)) {
            response.write(`${event.type ? `event: ${event.type}\n` : ''}data: ${JSON.stringify(event)}\n\n`);
        }
        response.end();
    }).listen(0, '127.0.0.1');
    await once(server, 'listening');
    return {url: `http://127.0.0.1:${server.address().port}`, requests, stop: () => server.close().closeAllConnections()};
}

const output = (item, tokens = 10) => [
    {type: 'response.output_item.done', item},
    {type: 'response.completed', response: {id: 'r', usage: {input_tokens: tokens, output_tokens: 0, total_tokens: tokens}}},
];
const choice = (delta, finish_reason, tokens = 10) => [
    {choices: [{index: 0, delta: {role: 'assistant', ...delta}, finish_reason}], usage: {prompt_tokens: tokens, completion_tokens: 0}},
];
const block = (content_block, delta, stop_reason) => [
    {type: 'message_start', message: {id: randomUUID(), type: 'message', role: 'assistant', model: 'scripted', content: [], usage: {input_tokens: 10}}},
    {type: 'content_block_start', index: 0, content_block},
    {type: 'content_block_delta', index: 0, delta},
    {type: 'content_block_stop', index: 0},
    {type: 'message_delta', delta: {stop_reason}, usage: {output_tokens: 1}},
    {type: 'message_stop'},
];
const candidate = (part) => [{candidates: [{content: {role: 'model', parts: [part]}, finishReason: 'STOP'}]}];

const apis = [
    {
        path: '/responses',
        tools: ({tools = []}) => tools.flatMap((outer) => outer.tools?.map(({name}) => ({name, namespace: outer.name})) ?? {name: outer.name}),
        call: (tool, args, id) => output({type: 'function_call', call_id: id, ...tool, arguments: JSON.stringify(args)}),
        say: (text, tokens) => output({type: 'message', role: 'assistant', content: [{type: 'output_text', text}]}, tokens),
    },
    {
        path: '/chat/completions',
        tools: ({tools = []}) => tools.map((tool) => tool.function),
        call: ({name}, args, id) => choice({tool_calls: [{index: 0, id, type: 'function', function: {name, arguments: JSON.stringify(args)}}]}, 'tool_calls'),
        say: (content, tokens) => choice({content}, 'stop', tokens),
    },
    {
        path: ':streamGenerateContent',
        tools: ({tools = []}) => tools.flatMap((tool) => tool.functionDeclarations ?? []),
        call: ({name}, args) => candidate({functionCall: {name, args: {...args, wait_for_previous: true}}}),
        say: (text) => candidate({text}),
    },
    {
        path: '/v1/messages',
        tools: ({tools = []}) => tools,
        call: ({name}, args, id) => block({type: 'tool_use', id, name, input: {}}, {type: 'input_json_delta', partial_json: JSON.stringify(args)}, 'tool_use'),
        say: (text) => block({type: 'text', text: ''}, {type: 'text_delta', text}, 'end_turn'),
    },
];
