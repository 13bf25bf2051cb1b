// Conversations for the page Memories, and a language model that finds facts in them.

import {once} from 'node:events';
import {createServer} from 'node:http';
import {json} from 'node:stream/consumers';
import {call, serve} from './browser.js';

/** The fact in each message, and the fact that it replaces. */
const facts = {
    'I live in Berlin.': ['Ada lives in Berlin.'],
    'I am vegan.': ['Ada is vegan.'],
    'I moved, and live in Oslo now.': ['Ada lives in Oslo.', 'Ada lives in Berlin.'],
    'I collect stamps.': ['Bob collects stamps.'],
    'Slowly: I play chess.': ['Ada plays chess.'],
};

export const longAnswer = `${'The city has many parks, museums and lakes, and its trains run all night. '.repeat(20)}Enjoy the currywurst.`;

/**
 * Starts a server with a scripted model, and stores conversations of ada and bob in the collection
 * chats. The model answers "Slowly: …" only after release(), and "Gibberish." with gibberish.
 */
export async function serveConversations(t, key) {
    const {promise: released, resolve: release} = Promise.withResolvers();
    const model = createServer(async (request, response) => {
        const {conversation, known} = JSON.parse((await json(request)).messages.at(-1).content);
        const {text: first} = conversation[0];
        first.startsWith('Slowly') && (await released);
        const found = conversation.filter(({text}) => facts[text]).map(({text, number}) => ({
            text: facts[text][0], kind: 'semantic', sources: [number], replaces: known.find((old) => old.text === facts[text][1])?.number ?? 0,
        }));
        const content = first === 'Gibberish.' ? 'gibberish' : JSON.stringify({facts: found});
        response.setHeader('content-type', 'application/json').end(JSON.stringify({choices: [{message: {content}, finish_reason: 'stop'}]}));
    }).listen(0, '127.0.0.1');
    await once(model, 'listening');
    t.after(() => model.close().closeAllConnections());
    const server = await serve(t, '--llm-url', `http://127.0.0.1:${model.address().port}/v1/chat/completions`, '--llm-model', 'scripted',
        ...(key ? ['--api-key', key, '--jwt-rbac'] : []));

    const send = (method, path, body) => call(server, method, path, body, key);
    /** Stores a conversation in which the user and the assistant take turns, and waits for its tasks. */
    const talk = async (user, session, time, texts, {collection = 'chats', wait = true} = {}) => {
        const {tasks} = await send('POST', `/collections/${collection}/memories`, {
            scope: {user_id: user, session_id: session}, created_at: time, wait_ms: wait ? 25_000 : 0,
            messages: texts.map((content, i) => (i % 2 ? {role: 'assistant', content} : {role: 'user', name: user, content})),
        });
        return tasks[0];
    };
    await talk('ada', 'home', '2026-03-02T09:00:00Z', ['I live in Berlin.', longAnswer]);
    await talk('ada', 'dinner', '2026-03-02T14:00:00Z', ['I am vegan.', 'Good to know!']);
    const task = await talk('ada', 'move', '2026-03-04T23:30:00Z', ['I moved, and live in Oslo now.', 'How exciting!']);
    await talk('bob', 'hobby', '2026-03-03T12:00:00Z', ['I collect stamps.']);
    return {server, send, talk, release, task};
}
