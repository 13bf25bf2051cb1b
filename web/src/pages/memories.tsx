import {useState} from 'preact/hooks';
import {access, may, mayRemember, mayTasks, overview, useCall, useChange, type Request} from '../api';
import type {Memory} from '../memory';
import {Answer} from '../parts/answer';
import {Ask, Field} from '../parts/ask';
import {AsCode, Choice, Code} from '../parts/code';
import {CollectionTitle, useCollection} from '../parts/collection';
import {Facets} from '../parts/facets';
import {Entry, kinds, useMemories, versionsOf, type Source} from '../parts/memory';
import {Timeline} from '../parts/timeline';
import {Title} from '../parts/title';
import {unfinished} from '../parts/versions';
import {link, place, setQuery} from '../router';
import type {Collection, Json, Scope} from '../types';
import {count, counted, idText, plain} from '../words';
import {Holders} from './home';

const scopes = ['user_id', 'agent_id', 'session_id', 'run_id'] as const;
const views = ['all', 'facts', 'messages', 'context'] as const;
const timeZone = Intl.DateTimeFormat().resolvedOptions().timeZone;

const steps = 200; // of the slider for the past

/** The collections with memories, and how to store the first one. */
export function All() {
    const name = 'memories'; // the server creates this collection
    const path = `/collections/${name}/memories`;
    const changed = () => {
        overview.value.again();
        location.hash = link('collections', name, 'memories');
    };
    return (
        <>
            <Title text="Memories">{may('manage') && <Remember source={{name, path, changes: 0, changed}} scope={{}} />}</Title>
            <p class="lead">Agents store conversations and facts here, and recall those that fit a question.</p>
            <section><Answer call={overview.value}>{() => <Holders content="memories" />}</Answer></section>
            {may('manage') && (
                <section>
                    <h2>Remember from a program</h2>
                    <p>The first memory creates the collection <code>{name}</code>.</p>
                    <Code request={{method: 'PUT', path, body: {text: 'Ada is vegan.', scope: {user_id: 'ada'}}}} />
                </section>
            )}
        </>
    );
}

/** Returns the field that keeps the memories of tenants from this page, if there is one. */
function tenantFieldOf(name: string, info?: Collection) {
    if (name.includes(':') || access.value?.tenant) return undefined;
    const schema = Object.entries(info?.payload_schema ?? {});
    return schema.find(([key, {params}]) => params?.is_tenant && !key.startsWith('scope.'))?.[0];
}

/** Leads to the memories of a tenant. */
function OpenTenant({collection}: {collection: string}) {
    const [tenant, setTenant] = useState('');
    const open = (event: Event) => {
        event.preventDefault();
        location.hash = link('collections', `${collection}:${tenant}`, 'memories');
    };
    return (
        <form class="row" onSubmit={open}>
            <Field label="These memories have no tenant. Show those of">
                <input required placeholder="A tenant" autocapitalize="off" spellcheck={false} value={tenant} onInput={(event) => setTenant(event.currentTarget.value)} />
            </Field>
            <button type="submit">Open</button>
        </form>
    );
}

/** What users have said, what agents have learned from it, and what a question recalls. */
export default function Memories({names: [name = '']}: {names: string[]}) {
    const {query} = place.value;
    const {info, vectors} = useCollection(name);
    const using = vectors?.find((vector) => vector.kind === 'dense' && vector.model);
    const searchable = !vectors || using;
    const [changes, setChanges] = useState(0);
    const path = `/collections/${encodeURIComponent(name)}/memories`;
    const source: Source = {name, path, using: using?.name || undefined, changes, changed: () => setChanges((n) => n + 1)};

    const [text, task] = [query.get('text') ?? '', query.get('task')];
    const view = views.find((one) => one === query.get('show')) ?? 'all';
    const bound = boundScope(name);
    const scope: Scope = {...Object.fromEntries(scopes.filter((part) => query.get(part)).map((part) => [part, query.get(part)])), ...bound};
    const [weights, setWeights] = useState({similarity: 1, recency: 0, importance: 0});
    const [{step, asOf}, setPast] = useState<{step: number; asOf?: string}>({step: steps});

    const hasTimes = !!info.value?.payload_schema.created_at?.points;
    const first = useCall<{points: {payload: {created_at: string}}[]}>(hasTimes ? {
        method: 'POST',
        path: `/collections/${encodeURIComponent(name)}/points/scroll`,
        body: {order_by: {key: 'created_at'}, limit: 1, with_payload: ['created_at']},
    } : null);
    const oldest = new Date(first.value?.points[0]?.payload.created_at ?? NaN).getTime();
    const goBack = (to: number) => setPast({step: to, asOf: to < steps ? new Date(oldest + ((Date.now() - oldest) * to) / steps).toISOString() : undefined});

    const searching = !!text.trim() && searchable && view !== 'context';
    const must = task ? [{key: 'source_task_id', match: {value: task}}] : undefined;
    const mustNot = searching && view === 'facts' ? [{key: 'kind', match: {value: 'message'}}] : undefined;
    const selection = {
        scope: Object.keys(scope).length ? scope : undefined,
        all_users: scope.user_id ? undefined : true,
        kind: view === 'messages' ? 'message' : undefined,
        filter: must || mustNot ? {must, must_not: mustNot} : undefined,
        as_of: asOf,
    };
    const listed = {...selection, include_messages: view === 'all' || undefined, include_superseded: !asOf || undefined};
    const chosen = scopes.filter((part) => scope[part]);
    const schema = Object.entries(info.value?.payload_schema ?? {});
    const tenantField = tenantFieldOf(name, info.value);
    const owners = [
        ...scope.user_id ? [{key: 'scope.user_id', match: {value: scope.user_id}}] : [],
        ...tenantField ? [{is_empty: {key: tenantField}}] : [],
    ];
    const mayWrite = mayRemember('write', name);
    return (
        <>
            <CollectionTitle name={name} page="memories">
                {mayWrite && searchable && <Remember key={JSON.stringify(scope)} source={source} scope={scope} />}
                {mayWrite && scope.user_id && <ForgetUser key={scope.user_id} source={source} user={scope.user_id} />}
            </CollectionTitle>
            <div class="search">
                <section class="asking" aria-label="Search">
                    <div class="fields owner">
                        {([['user_id', 'User'], ['agent_id', 'Agent']] as const).map(([part, label]) => (
                            <Field key={part} label={label}>
                                <input type="search" placeholder="Type an id" autocapitalize="off" spellcheck={false} readOnly={!!bound[part]} value={scope[part] ?? ''} onInput={(event) => setQuery({[part]: event.currentTarget.value})} />
                            </Field>
                        ))}
                    </div>
                    <div class="row">
                        {searchable && <input type="search" aria-label="What is known about …" placeholder="What is known about …" value={text} onInput={(event) => setQuery({text: event.currentTarget.value})} />}
                        <Choice label="Show" options={views} value={view} choose={(next) => setQuery({show: next === 'all' ? '' : next})} />
                    </div>
                    <ul class="chips" aria-label="Conditions">
                        {(['session_id', 'run_id'] as const).filter((part) => scope[part] && !bound[part]).map((part) => <li key={part}><button type="button" class="chip" onClick={() => setQuery({[part]: ''})}>{part}: {scope[part]} <span aria-label="remove">✕</span></button></li>)}
                        {task && view !== 'context' && <li><button type="button" class="chip" onClick={() => setQuery({task: ''})}>from one task <span aria-label="remove">✕</span></button></li>}
                    </ul>
                    <div class="ranges">
                        {oldest > 0 && (
                            <Field label={asOf ? `Known on ${new Date(asOf).toLocaleString('en', {dateStyle: 'medium', timeStyle: 'short'})}` : 'Known now'}>
                                <input type="range" min="0" max={steps} value={step} onInput={(event) => goBack(Number(event.currentTarget.value))} />
                            </Field>
                        )}
                        {searching && (['similarity', 'recency', 'importance'] as const).map((part) => (
                            <Field key={part} label={`Weight of ${part}: ${weights[part]}`}>
                                <input type="range" min="0" max="1" step="0.1" value={weights[part]} onInput={(event) => setWeights({...weights, [part]: Number(event.currentTarget.value)})} />
                            </Field>
                        ))}
                    </div>
                </section>
                {info.value && (
                    <Facets
                        name={name}
                        changes={changes}
                        schema={Object.fromEntries(scopes.flatMap((part) => schema.filter(([key]) => key === `scope.${part}`)))}
                        filter={owners.length ? {must: owners} : undefined}
                        conditions={chosen.map((part) => [`scope.${part}`, scope[part]!])}
                        choose={(key, value) => {
                            const part = key.replace('scope.', '') as keyof Scope;
                            setQuery({[part]: scope[part] === value ? '' : plain(value)});
                        }}
                    />
                )}
                {/* The key keeps one owner's memories from staying on the page if the next request fails. */}
                <section key={JSON.stringify(scope)} class="found" aria-label="Memories">
                    {tenantField && <OpenTenant collection={name} />}
                    {seesLearning() && <Learning source={source} user={scope.user_id} />}
                    {view === 'context' ? (
                        <Context source={source} text={text} scope={selection.scope} asOf={asOf} />
                    ) : searching ? (
                        <Hits source={source} text={text} selection={{weights, ...selection}} />
                    ) : (
                        <Timeline key={JSON.stringify(listed)} source={source} selection={listed} empty={task || chosen.length || asOf || view !== 'all' ? 'No memory is like this.' : 'Nothing is remembered here yet.'} />
                    )}
                </section>
            </div>
        </>
    );
}

/** Returns the scope that the server adds to each request, if the token opens no other memories. */
function boundScope(name: string): Scope {
    const parts = access.value?.memories.filter(({collection}) => collection === name) ?? [];
    return parts.length === 1 && !may('read', name) ? parts[0]!.scope : {};
}

const hitsFirst = 50;
const hitsMax = 500; // each has up to two versions, and one list returns 1,000

function Hits({source, text, selection}: {source: Source; text: string; selection: object}) {
    const [limit, setLimit] = useState(hitsFirst);
    const request: Request = {method: 'POST', path: `${source.path}/search`, body: {text, using: source.using, ...selection, time_zone: timeZone, limit}};
    const hits = useCall<{memories: Memory[]}>(request);
    useChange([source.changes], hits.again);
    const {find} = useMemories(source, versionsOf(hits.value?.memories ?? []));
    return (
        <Answer call={hits}>
            {({memories: list}) => list.length === 0 ? <p class="empty">No memory is like this.</p> : (
                <>
                    <ol class="hits">{list.map((memory) => <Entry key={idText(memory.id)} memory={memory} source={source} find={find} words={text} />)}</ol>
                    <div class="row">
                        {list.length >= limit && limit < hitsMax && <button type="button" onClick={() => setLimit(Math.min(hitsMax, limit * 4))}>More</button>}
                        <AsCode request={request} />
                    </div>
                </>
            )}
        </Answer>
    );
}

const tokensDefault = 1000;
const tokensMin = 50;
const tokensMax = 32_000;

/** The text that an agent would get for its prompt. */
function Context({source, text, scope, asOf}: {source: Source; text: string; scope?: Scope; asOf?: string}) {
    const [budget, setBudget] = useState(place.value.query.get('tokens') ?? String(tokensDefault));
    const tokens = Number(budget);
    const valid = Number.isInteger(tokens) && tokens >= tokensMin && tokens <= tokensMax;
    const question = text.trim() ? text : undefined;
    const request: Request = {method: 'POST', path: `${source.path}/recall`, body: {text: question, scope, tokens, as_of: asOf, time_zone: timeZone}};
    const context = useCall<{text: string; tokens: number; memories: unknown[]}>(valid ? request : null);
    useChange([source.changes], context.again);
    const choose = (next: string) => {
        setBudget(next);
        setQuery({tokens: next});
    };
    return (
        <div class="context">
            {!scope?.user_id && <p class="warning">No user is chosen, so this context has only memories that belong to no user.</p>}
            <Field label="Budget in tokens">
                <input type="number" min={tokensMin} max={tokensMax} value={budget} aria-invalid={!valid} onInput={(event) => choose(event.currentTarget.value)} />
            </Field>
            {!valid ? <p>Type a budget from {count(tokensMin)} to {count(tokensMax)} tokens.</p> : (
                <Answer call={context}>
                    {(found) => (
                        <>
                            {found.text ? <pre role="group" aria-label="The context">{found.text}</pre> : <p>The context is empty: no memory fits.</p>}
                            <p class="quiet">
                                About {count(found.tokens)} of {count(tokens)} tokens. Days count in {timeZone}.
                                {!question && ' Without a question, a context has the pinned memories and the newest facts.'}
                            </p>
                            <div class="row"><AsCode request={request} /></div>
                        </>
                    )}
                </Answer>
            )}
        </div>
    );
}

const learningQueue = 'vectord.learning';
const learningRefreshMs = 5000;

/** True if the key may read the queue, and it may exist. The overview has only the first queues. */
function seesLearning() {
    const {queues = [], queues_total: total = 0} = overview.value.value ?? {};
    return mayTasks('read', learningQueue) && (total > queues.length || queues.some(({name}) => name === learningQueue));
}

/** Says if facts are missing because their tasks have not ended, or have failed. */
function Learning({source, user}: {source: Source; user?: string}) {
    const conditions = Object.entries({'payload.collection': source.name, ...(user && {'payload.scope.user_id': user})});
    const filter = {must: conditions.map(([key, value]) => ({key, match: {value}}))};
    const useCount = (status: string) =>
        useCall<{count: number}>({method: 'POST', path: '/tasks/count', body: {queue: learningQueue, status: status.split(' '), filter}}, learningRefreshMs);
    const [waiting, failed] = [useCount(unfinished), useCount('failed')];
    const [waitingCount, failedCount] = [waiting.value?.count ?? 0, failed.value?.count ?? 0];
    useChange([waitingCount], () => {
        failed.again();
        if (user || waitingCount === 0) { // the timeline of all users would never stand still
            source.changed();
        }
    });
    const [key, value] = conditions.at(-1)!; // the page of a queue takes one condition
    const tasks = (status: string) => `${link('queues', learningQueue)}?${new URLSearchParams({status, where: `${key} = ${JSON.stringify(value)}`})}`;
    const error = waiting.error ?? failed.error;
    return (
        <ul class="warnings" aria-live="polite">
            {failedCount > 0 && <li class="error">Facts are missing: <a href={tasks('failed')}>{counted(failedCount, 'task')} failed</a> to find them.</li>}
            {waitingCount > 0 && <li class="warning">More facts may follow: <a href={tasks(unfinished)}>{counted(waitingCount, 'task')} waiting or running</a>.</li>}
            {error && !error.passes && error.status !== 404 && <li class="warning">The <a href={tasks('')}>tasks that find facts</a> cannot be counted: {error.message}</li>}
        </ul>
    );
}

function ForgetUser({source, user}: {source: Source; user: string}) {
    const [typed, setTyped] = useState('');
    return (
        <Ask<{deleted: number}>
            label="Forget this user"
            title={`Forget all about ${user}?`}
            send="Forget the user"
            danger
            said={({deleted}) => `Forgotten: ${count(deleted)} ${deleted === 1 ? 'memory' : 'memories'} of ${user}.`}
            done={() => {
                setTyped('');
                source.changed();
            }}
            request={() => typed === user ? {method: 'POST', path: `${source.path}/delete`, body: {scope: {user_id: user}, include_pinned: true}} : `Type ${user} to confirm.`}
        >
            <p class="warning">
                This deletes the user's messages and facts in {source.name}, also pinned ones and those that the page does not show now.
                It cannot be undone.
            </p>
            <Field label="Type the user's id to confirm"><input autocapitalize="off" value={typed} onInput={(event) => setTyped(event.currentTarget.value)} /></Field>
        </Ask>
    );
}

function Remember({source: {path, using, changed}, scope}: {source: Source; scope: Scope}) {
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
                changed();
            }}
            request={() => text.trim() ? {method: 'PUT', path, body: {text, scope: given, kind, importance, using}} : 'Type what to remember.'}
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
