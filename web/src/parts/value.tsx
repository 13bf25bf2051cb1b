import type {ComponentChildren} from 'preact';
import {useMemo} from 'preact/hooks';
import type {Json, Payload} from '../types';
import {belowHeading, count, isExact, plain, pretty} from '../words';
import {Out} from './text';

const lettersMax = 200_000; // a result may have 16 MiB, which a browser lays out only slowly

/** JSON, readable. A string appears as its lines, without quotes and escapes. */
export function Value({value, label}: {value: Json; label: string}) {
    const text = useMemo(() => (typeof value === 'string' && value.trim() ? value : pretty(value)), [value]);
    return (
        <>
            <pre class="wrapped" tabIndex={0} aria-label={label}>{text.slice(0, lettersMax)}</pre>
            {text.length > lettersMax && <p class="quiet">These are the first {count(lettersMax)} of {count(text.length)} characters.</p>}
        </>
    );
}

const simple = (value: Json) => typeof value !== 'object' || value === null || isExact(value);

const titles = ['title', 'name', 'heading', 'subject'];
const texts = ['text', 'content', 'page_content', 'body', 'document', 'chunk', 'description', 'summary', 'message', 'answer'];
const longLetters = 80; // from which a text is worth a paragraph

/** The fields that only the server needs in the points of documents. */
export const bookkeeping = ['revision', 'hash', 'after', 'repeated'];

/** Divides a payload into its title, its text and the rest, and names the document of a passage. */
export function readable(payload: Payload = {}) {
    const find = (names: string[]) => names.find((name) => typeof payload[name] === 'string' && payload[name] !== '');
    const longest = Object.keys(payload)
        .filter((name) => typeof payload[name] === 'string' && (payload[name] as string).length >= longLetters)
        .sort((a, b) => (payload[b] as string).length - (payload[a] as string).length)[0];
    const title = find(titles);
    const text = find(texts) ?? longest;
    const document = payload.kind === 'passage' && payload.revision ? String(payload.document) : undefined;
    const omitted = [title, text, ...(document ? bookkeeping : [])];
    const rest = Object.fromEntries(Object.entries(payload).filter(([name]) => !omitted.includes(name))) as Payload;
    const body = text && (payload[text] as string);
    return {title: title && (payload[title] as string), text: body && document ? belowHeading(body, String(payload.heading ?? '')) : body, document, rest};
}

/** The fields of a payload. choose makes a button of each value by which people can filter. */
export function Fields({payload, choose}: {payload: Payload; choose?: (key: string, value: Json) => void}) {
    const show = (key: string, value: Json): ComponentChildren => {
        const text = plain(value);
        if (typeof value === 'string' && /^https?:\/\//.test(value)) {
            return <Out to={value}>{value}</Out>;
        }
        const filters = choose && (typeof value === 'string' || typeof value === 'boolean' || Number.isInteger(value) || isExact(value));
        return filters && text.length < longLetters
            ? <button type="button" class="value" title={`Only points with this ${key}`} onClick={() => choose(key, value)}>{text || '“”'}</button>
            : text;
    };
    const entries = Object.entries(payload);
    return entries.length > 0 ? (
        <dl class="fields">
            {entries.map(([key, value]) => (
                <div key={key}>
                    <dt>{key}</dt>
                    <dd>
                        {simple(value) ? show(key, value) : Array.isArray(value) && value.every(simple) ? (
                            value.map((part, i) => <span key={i}>{i > 0 && ', '}{show(`${key}[]`, part)}</span>)
                        ) : <code>{plain(value)}</code>}
                    </dd>
                </div>
            ))}
        </dl>
    ) : null;
}
