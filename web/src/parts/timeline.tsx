import {useRef, useState} from 'preact/hooks';
import {useCall, useChange, type Request} from '../api';
import type {Memory} from '../memory';
import type {Scope} from '../types';
import {idText} from '../words';
import {Answer, Trouble} from './answer';
import {AsCode} from './code';
import {Entry, isMessage, Owner, useMemories, versionsOf, type Source} from './memory';

const pageSize = 100;

type Options = {
    source: Source;
    selection: {scope?: Scope}; // the body of the request, without the fields for paging
    empty: string;
};

/** Memories by day and conversation, one page at a time. Give it a new key with each selection. */
export function Timeline(options: Options) {
    const [cursors, setCursors] = useState<string[]>([]); // the next_after of each newer page
    const top = useRef<HTMLDivElement>(null);
    const turn = (next: string[]) => {
        setCursors(next);
        top.current!.focus(); // the button disappears with its page
    };
    return (
        <div ref={top} class="timeline" tabIndex={-1}>
            <Page key={cursors.at(-1)} {...options} cursors={cursors} turn={turn} />
        </div>
    );
}

function Page({source, selection, empty, cursors, turn}: Options & {cursors: string[]; turn: (cursors: string[]) => void}) {
    const request: Request = {method: 'POST', path: `${source.path}/list`, body: {...selection, limit: pageSize}};
    const page = useCall<{memories: Memory[]; next_after: string | null}>({...request, body: {...selection, limit: pageSize, after: cursors.at(-1)}});
    useChange([source.changes], page.again);
    const {call: versions, find} = useMemories(source, versionsOf(page.value?.memories ?? []));
    const next = page.value?.next_after;
    return (
        <>
            {versions.error && !page.error && <Trouble error={versions.error} />}
            <Answer call={page}>
                {({memories}) => memories.length === 0 ? <p class="empty">{cursors.length ? 'There are no older memories.' : empty}</p> : [...Map.groupBy(memories, dayOf)].map(([day, ofDay]) => (
                    <section key={day}>
                        <h2>{day}</h2>
                        {conversations(ofDay).map(([key, list]) => {
                            const scope = key ? list[0]!.payload.scope : undefined;
                            return (
                                <div key={key} class={key ? 'conversation' : undefined}>
                                    {key && <h3>Conversation<Owner scope={scope} except={{user_id: selection.scope?.user_id}} /></h3>}
                                    <ol>{list.map((memory) => <Entry key={idText(memory.id)} memory={memory} source={source} find={find} grouped={{...selection.scope, ...scope}} />)}</ol>
                                </div>
                            );
                        })}
                    </section>
                ))}
            </Answer>
            <div class="row">
                {cursors.length > 1 && <button type="button" onClick={() => turn([])}>Newest</button>}
                {cursors.length > 0 && <button type="button" onClick={() => turn(cursors.slice(0, -1))}>Newer</button>}
                {next && <button type="button" onClick={() => turn([...cursors, next])}>Older</button>}
                {!!page.value?.memories.length && <AsCode request={request} />}
            </div>
        </>
    );
}

const days = new Intl.DateTimeFormat('en', {dateStyle: 'full'});
const dayOf = ({payload}: Memory) => (payload.created_at ? days.format(new Date(payload.created_at)) : 'Without a date');

/**
 * Groups a day's memories, which come the newest first. A conversation begins with its oldest
 * message, and each fact follows the last of its sources. All other memories have the key ''.
 */
function conversations(list: Memory[]) {
    const messages = list.filter(isMessage).toReversed();
    const position = ({id, payload}: Memory) =>
        messages.findLastIndex((message) => [id, ...payload.sources ?? []].some((one) => idText(one) === idText(message.id)));
    const keyOf = (message?: Memory) => (message ? JSON.stringify(Object.entries(message.payload.scope ?? {}).sort()) : '');
    return [...Map.groupBy(list, (memory) => keyOf(messages[position(memory)]))].map(([key, group]) =>
        [key, group.toSorted((a, b) => position(a) - position(b) || Number(isMessage(b)) - Number(isMessage(a)))] as const);
}
