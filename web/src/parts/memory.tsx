import type {ComponentChildren} from 'preact';
import {useMemo, useState} from 'preact/hooks';
import {mayRemember, seesTasks, useCall, useChange} from '../api';
import type {Memory} from '../memory';
import {setQuery, taskLink} from '../router';
import type {Id, Scope} from '../types';
import {counted, idText, score} from '../words';
import {Answer, When} from './answer';
import {Act, Ask, Field} from './ask';
import {beginning, Folded, Text} from './text';

/** The kinds of memories that people can write. Messages come only from conversations. */
export const kinds = {semantic: 'fact', episodic: 'event', procedural: 'how to do it'};

export const isMessage = ({payload}: Memory) => payload.kind === 'message';

/** The collection whose memories a page shows. */
export type Source = {
    name: string;
    path: string; // of the routes for memories
    using?: string; // the name of the vector for texts
    changes: number; // counts the calls of changed; all parts of the page then read again
    changed: () => void;
};

/** Returns a memory that was asked for, null if it is gone, or undefined if that is not known yet. */
export type Find = (id: Id) => Memory | null | undefined;

/** Reads memories by their ids. It lists them, because a token for memories cannot read points. */
export function useMemories({path, changes}: Source, ids: Id[]) {
    const call = useCall<{memories: Memory[]}>(ids.length === 0 ? null : {
        method: 'POST',
        path: `${path}/list`,
        body: {filter: {must: [{has_id: ids}]}, all_users: true, include_messages: true, include_superseded: true, limit: ids.length},
    });
    useChange([changes], call.again);
    const earlier = useMemo(() => call.value, [JSON.stringify(ids)]); // it answers other ids, so it cannot tell that one is gone
    const find: Find = (id) => call.value?.memories.find((memory) => idText(memory.id) === idText(id)) ?? (call.value === earlier ? undefined : null);
    return {call, find};
}

/** Returns the ids of the memories that these have replaced, or that have replaced them. */
export const versionsOf = (list: Memory[]) =>
    list.flatMap(({payload}) => [payload.supersedes, payload.superseded_by]).filter((id) => id !== undefined);

/** A fact or a message, with its origin, its other versions and the buttons that change it. */
export function Entry({memory, source, find, words, grouped}: {
    memory: Memory;
    source: Source;
    find: Find; // knows the memory's versionsOf
    words?: string; // to mark
    grouped?: Scope; // in a timeline, whose headings name the day and this much of the owner
}) {
    const {id, payload, parts, passage, score: total, expires_at: expires} = memory;
    const {created_at: created, valid_from: from, valid_to: to, source_task_id: task, sources = []} = payload;
    const replaced = payload.superseded_by !== undefined;
    const version = (label: string, other?: Id) => {
        const found = other === undefined ? undefined : find(other);
        return found !== undefined && <p class="version">{label} {found ? <q>{beginning(found.payload.text)}</q> : 'a memory that has been forgotten'}</p>;
    };
    return (
        <li>
            <article aria-label={payload.text.slice(0, 80)} class={`memory ${isMessage(memory) ? 'message' : 'fact'}${replaced ? ' replaced' : ''}`}>
                <p class="about quiet">
                    {payload.pinned && <span class="badge running">pinned</span>}
                    {replaced && <span class="badge bad">replaced</span>}
                    <b>{isMessage(memory) ? speakerOf(memory) : kinds[payload.kind as keyof typeof kinds] ?? payload.kind}</b>
                    {created && <>, {grouped ? <Clock time={created} /> : <When time={created} />}</>}
                    {payload.author && `, by ${payload.author}`}
                    {payload.uses > 0 && `, used ${counted(payload.uses, 'time')}`}
                    {from && new Date(from) > new Date() && <>, valid <When time={from} /></>}
                    {to && !replaced && <>, valid until <When time={to} /></>}
                    {expires && <>, expires <When time={expires} /></>}
                    <Owner scope={payload.scope} except={grouped} />
                    {task && !isMessage(memory) && <>, {seesTasks.value
                        ? <a href={taskLink('tasks', task)}>from this task</a>
                        : <>from task <button type="button" class="value" onClick={() => setQuery({task})}>{task}</button></>}</>}
                </p>
                <Folded text={payload.text} words={words} />
                {passage && <blockquote aria-label="The passage that fits best"><Text text={passage.text} words={words} /></blockquote>}
                {parts && (
                    <div class="parts">
                        {Object.entries(parts).map(([part, value]) => part === 'length' || value < 0
                            ? <span key={part}>{part} {score(value)}</span> // a meter cannot show a deduction
                            : <label key={part}>{part} <meter min={0} max={1} value={value} /> {score(value)}</label>)}
                        <b>{total !== undefined && score(total)}</b>
                    </div>
                )}
                {version('Replaced by', payload.superseded_by)}
                {version('Replaces', payload.supersedes)}
                {sources.length > 0 && <Details summary={`From ${counted(sources.length, 'message')}`}><Sources ids={sources} source={source} /></Details>}
                {versionsOf([memory]).length > 0 && <Details summary="What was known before and after"><Chain id={id} source={source} /></Details>}
                {mayRemember('write', source.name) && <Actions memory={memory} source={source} />}
            </article>
        </li>
    );
}

const speakerOf = ({payload: {speaker, role = 'message'}}: Memory) => (speaker ? `${speaker} (${role})` : role);

function Clock({time}: {time: string}) {
    const date = new Date(time);
    return <time dateTime={date.toISOString()} title={date.toLocaleString()}>{date.toLocaleTimeString('en', {timeStyle: 'short'})}</time>;
}

/** The parts of a scope, each after a comma, as buttons that choose them. */
export function Owner({scope = {}, except = {}}: {scope?: Scope; except?: Scope}) {
    return (
        <>
            {Object.entries(scope).filter(([part, value]) => except[part as keyof Scope] !== value).map(([part, value]) => (
                <span key={part}>, {part.replace('_id', '')} <button type="button" class="value" onClick={() => setQuery({[part]: value})}>{value}</button></span>
            ))}
        </>
    );
}

/** Its children exist only while it is open, so they send no requests before that. */
function Details({summary, children}: {summary: string; children: ComponentChildren}) {
    const [open, setOpen] = useState(false);
    return (
        <details open={open} onToggle={(event) => setOpen(event.currentTarget.open)}>
            <summary>{summary}</summary>
            {open && children}
        </details>
    );
}

/** The messages that a fact came from. */
function Sources({ids, source}: {ids: Id[]; source: Source}) {
    const {call, find} = useMemories(source, ids);
    return (
        <Answer call={call}>
            {() => (
                <ol class="chain" aria-label="Sources">
                    {ids.map(find).map((message, i) => message ? (
                        <li key={i}>
                            <small>
                                <b>{speakerOf(message)}</b>
                                {message.payload.created_at && <>, <When time={message.payload.created_at} /></>}
                                <Owner scope={message.payload.scope} except={{...message.payload.scope, session_id: undefined}} />
                            </small>
                            <Folded text={message.payload.text} />
                        </li>
                    ) : <li key={i} class="quiet">This message has been forgotten.</li>)}
                </ol>
            )}
        </Answer>
    );
}

/** A memory with all that it has replaced, and what replaced it. */
function Chain({id, source: {path, changes}}: {id: Id; source: Source}) {
    const history = useCall<{memories: Memory[]}>({method: 'POST', path: `${path}/history`, body: {id}});
    useChange([changes], history.again);
    return (
        <Answer call={history}>
            {({memories}) => (
                <ol class="chain">
                    {memories.map(({id: other, payload}) => (
                        <li key={idText(other)} aria-current={idText(other) === idText(id) ? 'true' : undefined}>
                            {payload.text} <small>{payload.valid_to ? <>until <When time={payload.valid_to} /></> : 'now'}</small>
                        </li>
                    ))}
                </ol>
            )}
        </Answer>
    );
}

function Actions({memory, source: {path, using, changed}}: {memory: Memory; source: Source}) {
    const {id, payload} = memory;
    const [text, setText] = useState(payload.text);
    const replaced = payload.superseded_by !== undefined;
    return (
        <div class="row">
            {!replaced && !isMessage(memory) && (
                <Ask
                    label="Correct"
                    look="plain"
                    title="Correct this memory"
                    send="Replace"
                    said="The new text replaces the old one, which stays in the history."
                    done={changed}
                    request={() => text.trim() && text !== payload.text ? {method: 'PUT', path, body: {text, supersedes: id, using}} : 'Change the text.'}
                >
                    <Field label="Text"><textarea rows={4} value={text} onInput={(event) => setText(event.currentTarget.value)} /></Field>
                </Ask>
            )}
            <Act look="plain" request={{method: 'POST', path: `${path}/pin`, body: payload.pinned ? {ids: [id], pinned: false} : {ids: [id]}}} said={payload.pinned ? 'It may age again.' : 'It never ages now.'} done={changed}>{payload.pinned ? 'Unpin' : 'Pin'}</Act>
            <Ask
                label="Forget"
                look="plain"
                title={isMessage(memory) ? 'Forget this message?' : 'Forget this memory?'}
                send="Forget"
                danger
                said="It is forgotten."
                done={changed}
                request={() => ({method: 'POST', path: `${path}/delete`, body: {ids: [id], with_history: true}})}
            >
                <blockquote>{beginning(payload.text)}</blockquote>
                {isMessage(memory) && <p>This also forgets the facts that were found in it, unless they are pinned.</p>}
                {payload.supersedes !== undefined && <p>This also forgets its earlier versions.</p>}
                {payload.sources && <p>The messages that it came from stay, and a context can still have them.</p>}
            </Ask>
        </div>
    );
}
