import {useState} from 'preact/hooks';
import {mayRemember, useCall, type Request} from '../api';
import {Answer, When} from '../parts/answer';
import {Act, Ask, Field} from '../parts/ask';
import {AsCode} from '../parts/code';
import {CollectionTitle, useCollection} from '../parts/collection';
import {Facets} from '../parts/facets';
import {Text} from '../parts/text';
import {place, setQuery, taskLink} from '../router';
import type {Id, Json, Memory, Scope} from '../types';
import {idText, plain, score} from '../words';

const scopes = ['user_id', 'agent_id', 'session_id', 'run_id'] as const;
const kinds = {semantic: 'fact', episodic: 'event', procedural: 'how to do it'};

const pageSize = 50;
const pageSizeMax = 1000;
const steps = 200; // of the slider for the past

/** What agents have learned, and since when. */
export default function Memories({names: [name = '']}: {names: string[]}) {
    const path = `/collections/${encodeURIComponent(name)}/memories`;
    const {query} = place.value;
    const {info, vectors} = useCollection(name);
    const [text, task] = [query.get('text') ?? '', query.get('task')];
    const scope = Object.fromEntries(scopes.map((part) => [part, query.get(part) || undefined])) as Scope;
    const [size, setSize] = useState(pageSize);
    const [weights, setWeights] = useState({similarity: 1, recency: 0, importance: 0});
    const [step, setStep] = useState(steps);
    const using = vectors?.find((vector) => vector.kind === 'dense' && vector.model);
    const searchable = !vectors || using;

    const hasTimes = !!info.value?.payload_schema.created_at?.points;
    const first = useCall<{points: {payload: {created_at: string}}[]}>(hasTimes ? {
        method: 'POST',
        path: `/collections/${encodeURIComponent(name)}/points/scroll`,
        body: {order_by: {key: 'created_at'}, limit: 1, with_payload: ['created_at']},
    } : null);
    const oldest = new Date(first.value?.points[0]?.payload.created_at ?? NaN).getTime();
    const asOf = step < steps && oldest ? new Date(oldest + ((Date.now() - oldest) * step) / steps).toISOString() : undefined;

    const shared = {
        scope: Object.values(scope).some(Boolean) ? scope : undefined,
        all_users: scope.user_id ? undefined : true,
        filter: task ? {must: [{key: 'source_task_id', match: {value: task}}]} : undefined,
        as_of: asOf,
        limit: size,
    };
    const request: Request = text.trim() && searchable
        ? {method: 'POST', path: `${path}/search`, body: {text, using: using?.name || undefined, weights, ...shared}}
        : {method: 'POST', path: `${path}/list`, body: shared};
    const memories = useCall<{memories: Memory[]}>(request);
    const mayWrite = mayRemember('write', name);
    return (
        <>
            <CollectionTitle name={name} page="memories">
                {mayWrite && searchable && <Remember path={path} using={using?.name} scope={scope} done={memories.again} />}
            </CollectionTitle>
            <div class="search">
                <section class="asking" aria-label="Search">
                    {searchable && (
                        <div class="row">
                            <input type="search" aria-label="What is known about …" placeholder="What is known about …" value={text} onInput={(event) => setQuery({text: event.currentTarget.value})} />
                        </div>
                    )}
                    <ul class="chips" aria-label="Conditions">
                        {scopes.filter((part) => scope[part]).map((part) => <li key={part}><button type="button" class="chip" onClick={() => setQuery({[part]: ''})}>{part}: {scope[part]} <span aria-label="remove">✕</span></button></li>)}
                        {task && <li><button type="button" class="chip" onClick={() => setQuery({task: ''})}>from one task <span aria-label="remove">✕</span></button></li>}
                    </ul>
                    <div class="ranges">
                        {oldest > 0 && (
                            <Field label={asOf ? `Known on ${new Date(asOf).toLocaleString('en', {dateStyle: 'medium', timeStyle: 'short'})}` : 'Known now'}>
                                <input type="range" min="0" max={steps} value={step} onInput={(event) => setStep(Number(event.currentTarget.value))} />
                            </Field>
                        )}
                        {text.trim() && (['similarity', 'recency', 'importance'] as const).map((part) => (
                            <Field key={part} label={`Weight of ${part}: ${weights[part]}`}>
                                <input type="range" min="0" max="1" step="0.1" value={weights[part]} onInput={(event) => setWeights({...weights, [part]: Number(event.currentTarget.value)})} />
                            </Field>
                        ))}
                    </div>
                </section>
                {info.value && (
                    <Facets
                        name={name}
                        schema={Object.fromEntries(Object.entries(info.value.payload_schema).filter(([key]) => key.startsWith('scope.')))}
                        conditions={scopes.filter((part) => scope[part]).map((part) => [`scope.${part}`, scope[part]!])}
                        choose={(key, value) => {
                            const part = key.replace('scope.', '') as keyof Scope;
                            setQuery({[part]: scope[part] === value ? '' : plain(value)});
                        }}
                    />
                )}
                <section class="found" aria-label="Memories">
                    <Answer call={memories}>
                        {({memories: list}) => list.length === 0 ? (
                            <p class="empty">{text || task || shared.scope || asOf ? 'No memory is like this.' : 'Nothing is remembered here yet.'}</p>
                        ) : (
                            <>
                                <ol class="hits">{list.map((memory) => <Entry key={idText(memory.id)} memory={memory} path={path} name={name} words={text} using={using?.name} done={memories.again} />)}</ol>
                                <div class="row">
                                    {list.length >= size && size < pageSizeMax && <button type="button" onClick={() => setSize(Math.min(pageSizeMax, size * 4))}>More</button>}
                                    <AsCode request={request} />
                                </div>
                            </>
                        )}
                    </Answer>
                </section>
            </div>
        </>
    );
}

function Entry({memory, path, name, words, using, done}: {memory: Memory; path: string; name: string; words: string; using?: string; done: () => void}) {
    const {id, payload, parts, passage, score: total, expires_at: expires} = memory;
    const [open, setOpen] = useState(false);
    const [text, setText] = useState(payload.text);
    const mayWrite = mayRemember('write', name);
    const replaced = payload.superseded_by !== undefined;
    return (
        <li>
            <article aria-label={payload.text.slice(0, 80)} class={replaced ? 'replaced' : ''}>
                <Text text={payload.text} words={words} />
                {passage && <blockquote aria-label="The passage that fits best"><Text text={passage.text} words={words} /></blockquote>}
                {parts && (
                    <div class="parts">
                        {Object.entries(parts).map(([part, value]) => <label key={part}>{part} <meter min={0} max={1} value={value} /> {score(value)}</label>)}
                        <b>{total !== undefined && score(total)}</b>
                    </div>
                )}
                <p class="quiet">
                    {payload.pinned && <span class="badge running">pinned</span>}
                    {replaced && <span class="badge bad">replaced</span>}
                    {kinds[payload.kind as keyof typeof kinds] ?? payload.kind}
                    {payload.created_at && <>, <When time={payload.created_at} /></>}
                    {payload.author && `, by ${payload.author}`}
                    {payload.uses > 0 && `, used ${payload.uses} times`}
                    {expires && <>, expires <When time={expires} /></>}
                    {Object.entries(payload.scope ?? {}).map(([part, value]) => <span key={part}>, {part} <button type="button" class="value" onClick={() => setQuery({[part]: value})}>{value}</button></span>)}
                    {payload.source_task_id && <>, <a href={taskLink('tasks', payload.source_task_id)}>from this task</a></>}
                </p>
                {(payload.supersedes !== undefined || replaced) && (
                    <details open={open} onToggle={(event) => setOpen(event.currentTarget.open)}>
                        <summary>What was known before and after</summary>
                        {open && <Chain path={path} id={id} />}
                    </details>
                )}
                {mayWrite && (
                    <div class="row">
                        {!replaced && (
                            <Ask
                                label="Correct"
                                look="plain"
                                title="Correct this memory"
                                send="Replace"
                                said="The new text replaces the old one, which stays in the history."
                                done={done}
                                request={() => text.trim() && text !== payload.text ? {method: 'PUT', path, body: {text, supersedes: id, using: using || undefined}} : 'Change the text.'}
                            >
                                <Field label="Text"><textarea rows={4} value={text} onInput={(event) => setText(event.currentTarget.value)} /></Field>
                            </Ask>
                        )}
                        <Act look="plain" request={{method: 'POST', path: `${path}/pin`, body: payload.pinned ? {ids: [id], pinned: false} : {ids: [id]}}} said={payload.pinned ? 'It may age again.' : 'It never ages now.'} done={done}>{payload.pinned ? 'Unpin' : 'Pin'}</Act>
                        <Ask
                            label="Forget"
                            look="plain"
                            title="Forget this memory?"
                            send="Forget"
                            danger
                            said="It is forgotten, with what it had replaced."
                            done={done}
                            request={() => ({method: 'POST', path: `${path}/delete`, body: {ids: [id], with_history: true}})}
                        >
                            <blockquote>{payload.text}</blockquote>
                        </Ask>
                    </div>
                )}
            </article>
        </li>
    );
}

/** A memory with all that it has replaced, and what replaced it. */
function Chain({path, id}: {path: string; id: Id}) {
    const history = useCall<{memories: Memory[]}>({method: 'POST', path: `${path}/history`, body: {id}});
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

function Remember({path, using, scope, done}: {path: string; using?: string; scope: Scope; done: () => void}) {
    const [text, setText] = useState('');
    const [owner, setOwner] = useState<Scope>(scope);
    const [kind, setKind] = useState('semantic');
    const [importance, setImportance] = useState(0.5);
    const given = Object.values(owner).some(Boolean) ? Object.fromEntries(Object.entries(owner).filter(([, value]) => value)) as Json : undefined;
    return (
        <Ask
            label="Remember something"
            title="Remember something"
            send="Remember"
            said="It is remembered."
            done={() => {
                setText('');
                done();
            }}
            request={() => text.trim() ? {method: 'PUT', path, body: {text, scope: given, kind, importance, using: using || undefined}} : 'Type what to remember.'}
        >
            <Field label="Text"><textarea rows={3} value={text} onInput={(event) => setText(event.currentTarget.value)} /></Field>
            <div class="fields">
                {scopes.map((part) => <Field key={part} label={part}><input value={owner[part] ?? ''} onInput={(event) => setOwner({...owner, [part]: event.currentTarget.value})} /></Field>)}
            </div>
            <div class="fields">
                <Field label="Kind"><select value={kind} onChange={(event) => setKind(event.currentTarget.value)}>{Object.entries(kinds).map(([value, label]) => <option key={value} value={value}>{label}</option>)}</select></Field>
                <Field label={`Importance: ${importance}`}><input type="range" min="0" max="1" step="0.05" value={importance} onInput={(event) => setImportance(Number(event.currentTarget.value))} /></Field>
            </div>
        </Ask>
    );
}
