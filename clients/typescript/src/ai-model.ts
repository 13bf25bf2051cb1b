/* Calls a model of the AI SDK, and returns its response in a form that a step can store. */

import * as ai from 'ai';
import {Fail, Retry} from './index.js';

export type Model = ReturnType<typeof ai.wrapLanguageModel>;
export type Response = Awaited<ReturnType<Model['doGenerate']>>;
export type Params = Parameters<Model['doGenerate']>[0];
type Content = Response['content'][number];
type Stream = Awaited<ReturnType<Model['doStream']>>['stream'];
type Show = (text: string) => Promise<void>;

/**
 * Reports whether a model's stream says the same as its `doGenerate`. That holds for the class of
 * a provider. A model with middleware is a plain object, which does not show what its middleware
 * does. It may hide text, and so may a class that overrides `doGenerate` or wraps another model.
 */
export function streamsTheSame(model: object): boolean {
    if (Object.getPrototypeOf(model) === Object.prototype) return false;
    if (ownerOf(model, 'doGenerate') !== ownerOf(model, 'doStream')) return false;

    const holdsModel = Object.values(model).flat().some((field) => typeof field?.doGenerate === 'function');
    const callsModel = String((model as Model).doGenerate).includes('.doGenerate('); // such as one in a private field
    return !holdsModel && !callsModel;
}

function ownerOf(object: object | null, method: string): object | null {
    return !object || Object.hasOwn(object, method) ? object : ownerOf(Object.getPrototypeOf(object), method);
}

/** Shows the text once the response is complete, and has passed all middleware. */
export async function generated(model: Model, params: Params, show: Show): Promise<Response> {
    const response = await model.doGenerate(params);
    for (const part of response.content) {
        if (part.type === 'text') await show(part.text);
    }
    return storable(response);
}

/** Shows the text as it arrives, unless the model cannot stream. */
export async function streamed(model: Model, params: Params, show: Show): Promise<Response> {
    let stream: Stream;
    try {
        ({stream} = await model.doStream(params));
    } catch (error) {
        if (params.abortSignal?.aborted || !mayMeanNoStreams(error)) throw error;

        return generated(model, params, show).catch((second: unknown) => {
            // A model with only one of the methods throws a plain error from the other.
            const isPlain = (one: unknown): one is Error => one instanceof Error && one.constructor === Error;
            if (!isPlain(second)) throw second;
            if (!isPlain(error)) throw error;

            if (second !== error) second.cause ??= error;
            throw second;
        });
    }
    return storable(await collect(stream, show));
}

/** No field says that a model cannot stream, so any final refusal gets one try without a stream. */
function mayMeanNoStreams(error: unknown): boolean {
    if (error instanceof Retry || error instanceof Fail) return false;

    const {statusCode, isRetryable} = Object(error) as Partial<ai.APICallError>;
    return !isRetryable && (statusCode === undefined || statusCode >= 400);
}

async function collect(stream: Stream, show: Show): Promise<Response> {
    const response: Partial<Response> = {warnings: []};
    const content: Content[] = [];
    const blocks = new Map<string, Extract<Content, {type: 'text' | 'reasoning'}>>();

    for await (const part of stream) {
        switch (part.type) {
            case 'text-start': case 'text-delta': case 'text-end':
            case 'reasoning-start': case 'reasoning-delta': case 'reasoning-end': {
                const type = part.type.startsWith('text') ? 'text' : 'reasoning';
                const key = `${type} ${part.id}`;
                if (part.type === `${type}-start` || !blocks.has(key)) {
                    blocks.set(key, {type, text: ''});
                    content.push(blocks.get(key)!);
                }

                const block = blocks.get(key)!;
                block.providerMetadata = part.providerMetadata ?? block.providerMetadata;
                if ('delta' in part) block.text += part.delta;
                if ('citations' in part) Object.assign(block, {citations: part.citations});
                if (part.type === 'text-delta') await show(part.delta);
                break;
            }
            case 'file': case 'reasoning-file':
            case 'tool-call': case 'tool-result': case 'tool-approval-request': case 'source': case 'custom':
                content.push(part);
                break;
            case 'stream-start': case 'finish':
                Object.assign(response, part, {type: undefined});
                break;
            case 'response-metadata':
                response.response = {...response.response, ...part, ...{type: undefined}};
                break;
            case 'error':
                throw part.error;
        }
    }

    // Most providers end a stream that was cut with the reason `other`, and without one of the API.
    const {unified = 'error', raw} = response.finishReason ?? {};
    if (unified === 'error' || (unified === 'other' && !raw)) throw new Error('the response of the model broke off');
    return {...response, content} as Response;
}

/** Leaves out the raw request and response, which repeat the chat and may have secrets. */
function storable({request, response, content, ...rest}: Response): Response {
    const {headers, body, ...metadata} = response ?? {};
    return {...rest, response: metadata, content: content.map(withoutBytes)};
}

function withoutBytes(part: Content): Content {
    if ((part.type !== 'file' && part.type !== 'reasoning-file') || part.data.type !== 'data') return part;

    const {base64} = new ai.DefaultGeneratedFile({data: part.data.data, mediaType: part.mediaType});
    return {...part, data: {type: 'data', data: base64}};
}

/** Restores the dates and URLs of a stored response, which JSON has turned into strings. */
export function revive(stored: Response): Response {
    if (stored.response?.timestamp) stored.response.timestamp = new Date(stored.response.timestamp);
    for (const part of stored.content) {
        if ((part.type === 'file' || part.type === 'reasoning-file') && part.data.type === 'url') part.data.url = new URL(part.data.url);
    }
    return stored;
}
