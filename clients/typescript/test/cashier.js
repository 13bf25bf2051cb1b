// Stands in for a model and a bank: it counts the paid calls of one run, and injects its faults.

import {once} from 'node:events';
import {createServer} from 'node:http';
import {json} from 'node:stream/consumers';
import {setTimeout as delay} from 'node:timers/promises';
import {atEnd} from './server.js';

const delayMaxMs = 8; // lets parallel calls end in a random order

export class Cashier {
    /** What was paid for. A call that fails or is held costs nothing. */
    paid = [];
    /** The steps that have paid. */
    steps = new Set();
    /** Calls get no answer, because their worker is about to be killed. */
    isHolding = false;
    #faulted = new Set();

    /** `fault` is `error`, `cut` or `hold`. It hits each call once, or only the call `at`. */
    static async start(t, {fault, at} = {}) {
        const cashier = Object.assign(new Cashier(), {fault, at});
        const api = createServer(async (request, response) => {
            const body = await json(request).catch(() => undefined); // a killed worker hangs up
            await delay(Math.random() * delayMaxMs);
            if (body) cashier.#reply(body, decodeURIComponent(request.headers.step), response);
        });

        await once(api.listen(0, '127.0.0.1'), 'listening');
        atEnd(t, () => api.close().closeAllConnections());
        cashier.baseURL = `http://127.0.0.1:${api.address().port}`;
        return cashier;
    }

    #reply(body, step, response) {
        const {stream, stream_options, mayFail = true, ...request} = body;
        const refuse = (status, message) => response.writeHead(status).end(JSON.stringify({error: {message}}));
        if (stream && body.model === 'mute') return refuse(400, 'this model only answers at once');
        if (this.isHolding) return;

        const call = JSON.stringify(request);
        const isDue = this.fault && !this.#faulted.has(call) && (this.at ?? call) === call;
        this.#faulted.add(call);
        if (isDue && this.fault === 'hold') return void (this.isHolding = true);
        if (isDue && this.fault === 'cut' && stream) return response.end(cutStream);
        if (isDue && this.fault === 'error' && mayFail) return refuse(500, 'try again');

        this.paid.push(call);
        this.steps.add(step);
        response.end(body.pay ? '' : completion(body));
    }
}

const cutStream = `data: ${JSON.stringify({id: 'chat', created: 1, choices: [{index: 0, delta: {content: 'You may'}}]})}\n\n`;

/** Follows the plan in the system prompt. */
function completion({messages, stream}) {
    const withRole = (wanted) => messages.filter(({role}) => role === wanted).map(({content}) => content);
    const turn = JSON.parse(withRole('system')[0])[withRole('assistant').length] ?? `I have read ${withRole('tool').join(' | ')}`;

    const callOf = ([name, input], index) => ({index, id: `call-${index}`, type: 'function', function: {name, arguments: JSON.stringify(input)}});
    const message = typeof turn === 'string' ? {content: turn} : {content: 'Wait.', tool_calls: turn.map(callOf)};
    const choice = {index: 0, [stream ? 'delta' : 'message']: message, finish_reason: message.tool_calls ? 'tool_calls' : 'stop'};

    const text = JSON.stringify({id: 'chat', created: 1, choices: [choice], usage: {prompt_tokens: 9, completion_tokens: 1}});
    return stream ? `data: ${text}\n\ndata: [DONE]\n\n` : text;
}
