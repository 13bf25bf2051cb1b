import {useMemo, useState} from 'preact/hooks';
import {access, may, overview, seesCollections, seesMemories, seesTasks, useCall} from '../api';
import {Answer, When} from '../parts/answer';
import {Ask, Field} from '../parts/ask';
import {collectionsWith, mainContent, type Content} from '../parts/collection';
import {Spark} from '../parts/spark';
import {Title} from '../parts/title';
import {link, pageOf, taskLink} from '../router';
import type {CollectionSummary, Model, Overview, QueueSummary} from '../types';
import {bytes, count, counted, duration, share} from '../words';
import {Tour} from './start';

/** Whether all is well, and if not, what is wrong and where. */
export default function Home() {
    return (
        <Answer call={overview.value}>
            {(state) => {
                const known = [...state.collections.map(({name}) => name !== 'manual'), ...state.queues.map(({name}) => name !== 'demo')];
                const begins = !known.includes(true) && access.value!.permission !== 'none';
                return (
                    <>
                        <Title text={begins ? 'Welcome to vectord' : 'Home'}>{may('manage') && <NewCollection />}</Title>
                        {begins && <Tour state={state} />}
                        {(known.length > 0 || !begins) && <State state={state} />}
                    </>
                );
            }}
        </Answer>
    );
}

function State({state}: {state: Overview}) {
    const {node, cluster, warnings, collections, queues} = state;
    const ofPoints = collections.filter((one) => mainContent(one) === 'points');
    return (
        <>
            <section aria-label="State">
                {warnings.length === 0 ? (
                    <p class="well">All is well.</p>
                ) : (
                    <ul class="warnings">
                        {warnings.map(({level, text, path}) => <li key={text} class={level}><a href={pageOf(path)}>{text}</a></li>)}
                    </ul>
                )}
            </section>
            {seesMemories.value && <section><h2>Memories</h2><Holders content="memories" /></section>}
            {seesCollections.value && <section><h2>Documents</h2><Holders content="documents" /></section>}
            {seesTasks.value && <section><h2>Tasks</h2><Queues queues={queues} total={state.queues_total} /></section>}
            {seesCollections.value && (
                <section>
                    <h2>Vectors</h2>
                    {ofPoints.length || !collections.length ? <Collections collections={ofPoints} state={state} /> : <p class="quiet">There is no other collection.</p>}
                </section>
            )}
            {node && (
                <section>
                    <h2>Operations</h2>
                    <p class="quiet">
                        Version {node.version}, started <When time={node.started_at} />. It uses {bytes(node.memory_bytes)} of at most{' '}
                        {bytes(node.memory_limit_bytes)} of memory, and {bytes(node.disk_free_bytes)} of the disk are free.
                        {cluster && <> <a href="#/cluster">{cluster.alive} of {counted(cluster.nodes, 'node')}</a> answer.</>}
                    </p>
                    <Charts />
                </section>
            )}
        </>
    );
}

/** All collections, whatever their points are. */
export function Vectors() {
    return (
        <>
            <Title text="Vectors">{may('manage') && <NewCollection />}</Title>
            <Answer call={overview.value}>{(state) => <Collections collections={state.collections} state={state} />}</Answer>
        </>
    );
}

/** The collections that hold memories, or documents. */
export function Holders({content}: {content: 'memories' | 'documents'}) {
    const collections = collectionsWith(content);
    return collections.length === 0 ? <p class="quiet">There are no {content} yet.</p> : (
        <table class="holders">
            <thead>
                <tr><th scope="col">Collection</th><th scope="col" class="number">{content === 'memories' ? 'Memories' : 'Documents'}</th><th scope="col">Status</th></tr>
            </thead>
            <tbody>
                {collections.map(({name, [content]: held, status, problem}) => (
                    <tr key={name}>
                        <th scope="row"><a href={link('collections', name, content)}>{name}</a></th>
                        <td class="number">{held ? count(held) : '–'}</td>
                        <td>{status ? <Status status={status} problem={problem} /> : '–'}</td>
                    </tr>
                ))}
            </tbody>
        </table>
    );
}

type History = {series: {name: string}[]; seconds: {times: number[]; values: (number | null)[][]}};

function Charts() {
    const since = useMemo(() => Math.floor(Date.now() / 1000) - 600, []);
    const history = useCall<History>({method: 'GET', path: `/history?since=${since}`}, 5000);
    const series = (name: string) => history.value?.seconds.values[history.value.series.findIndex((one) => one.name === name)] ?? [];
    return (
        <section class="charts" aria-label="The last ten minutes">
            <Spark label="Searches per second" values={series('searches')} format={(n) => count(Math.round(n))} />
            <Spark label="Slowest 1 % of searches" values={series('search_p99_ms')} format={duration} />
            <Spark label="Writes per second" values={series('writes')} format={(n) => count(Math.round(n))} />
            <Spark label="Waiting tasks" values={series('tasks_waiting')} format={(n) => count(Math.round(n))} />
            <Spark label="RAM" values={series('memory_bytes')} format={bytes} />
        </section>
    );
}

function Collections({collections, state}: {collections: CollectionSummary[]; state: Overview}) {
    const [listed, total] = [state.collections.length, state.collections_total];
    if (access.value?.tenant) { // the overview lists no collections for a tenant
        return <ul>{access.value.collections.map(({name}) => <li key={name}><a href={link('collections', name)}>{name}</a></li>)}</ul>;
    }
    return collections.length === 0 ? <p class="quiet">{may('read') ? 'There is no collection yet.' : 'Your key opens no collection that exists.'}</p> : (
        <>
            <table>
                <thead>
                    <tr><th scope="col">Collection</th><th scope="col" class="number">Points</th><th scope="col" class="number wide">Size</th><th scope="col" class="number wide">Recall</th><th scope="col">Status</th></tr>
                </thead>
                <tbody>
                    {collections.map(({name, points, bytes: size, recall, recall_target: target, status, problem}) => (
                        <tr key={name}>
                            <th scope="row"><a href={link('collections', name)}>{name}</a></th>
                            <td class="number">{count(points)}</td>
                            <td class="number wide">{bytes(size)}</td>
                            <td class="number wide">{recall === null ? <span class="quiet">not measured</span> : <>{share(recall)}{target !== null && recall < target && <span class="badge bad">below {share(target)}</span>}</>}</td>
                            <td><Status status={status} problem={problem} /></td>
                        </tr>
                    ))}
                </tbody>
            </table>
            {total > listed && <p class="quiet">The console lists only the first {count(listed)} of {count(total)} collections.</p>}
        </>
    );
}

const statuses: Record<string, string> = {green: 'ready', yellow: 'working', grey: 'short of memory', red: 'failed', unknown: 'no answer'};

const Status = ({status, problem}: {status: string; problem?: string}) => <span class={`badge ${status}`} title={problem}>{statuses[status] ?? status}</span>;

function Queues({queues, total}: {queues: QueueSummary[]; total: number}) {
    return queues.length === 0 ? <p class="quiet">There are no tasks yet.</p> : (
        <>
            <table>
                <thead>
                    <tr><th scope="col">Queue</th><th scope="col" class="number">Waiting</th><th scope="col" class="number">Running</th><th scope="col" class="number">Failed</th><th scope="col" class="number wide">Agents</th><th scope="col" class="wide">Oldest</th></tr>
                </thead>
                <tbody>
                    {queues.map(({name, counts, oldest_ms: oldest, agents, paused}) => (
                        <tr key={name}>
                            <th scope="row"><a href={taskLink('queues', name)}>{name}</a>{paused && <span class="badge">paused</span>}</th>
                            <td class="number">{count(waitingIn(counts))}</td>
                            <td class="number">{count(counts.running ?? 0)}</td>
                            <td class="number">{counts.failed ? <a href={`${taskLink('queues', name)}?status=failed`}>{count(counts.failed)}</a> : 0}</td>
                            <td class="number wide">{count(agents)}</td>
                            <td class="wide">{oldest ? `waits for ${duration(oldest)}` : '–'}</td>
                        </tr>
                    ))}
                </tbody>
            </table>
            {total > queues.length && <p class="quiet">These are the first {count(queues.length)} of {count(total)}.</p>}
        </>
    );
}

export function NewCollection({tab = 'points'}: {tab?: Content}) {
    const [name, setName] = useState('');
    const [kind, setKind] = useState('');
    const [size, setSize] = useState('768');
    const [distance, setDistance] = useState('Cosine');
    const models = useCall<{models: Model[]}>({method: 'GET', path: '/models'});
    const texts = models.value?.models.filter((model) => model.kind === 'dense' && model.default).sort((a, b) => b.size! - a.size!) ?? [];
    const model = kind === 'own' ? undefined : texts.find((one) => one.name === kind) ?? texts[0];
    return (
        <Ask
            label="New collection"
            title="New collection"
            send="Create"
            said={`The collection ${name} is ready.`}
            done={() => (location.hash = link('collections', name, tab))}
            request={() => name ? {
                method: 'PUT',
                path: `/collections/${encodeURIComponent(name)}`,
                body: model
                    ? {vectors: {size: model.size, distance: 'Cosine'}, sparse_vectors: {bm25: {modifier: 'idf'}}}
                    : {vectors: {size: Number(size), distance}},
            } : 'Give the collection a name.'}
        >
            <Field label="Name"><input value={name} onInput={(event) => setName(event.currentTarget.value)} /></Field>
            <Field label="Vectors" hint={model ? 'The server makes the vectors. Searches work by meaning and by words.' : 'Your program sends the vectors.'}>
                <select value={model?.name ?? 'own'} onChange={(event) => setKind(event.currentTarget.value)}>
                    {texts.map((one) => <option key={one.name} value={one.name}>from texts, by {one.name}</option>)}
                    <option value="own">my own</option>
                </select>
            </Field>
            {!model && (
                <div class="fields">
                    <Field label="Size"><input type="number" min="1" max="65536" value={size} onInput={(event) => setSize(event.currentTarget.value)} /></Field>
                    <Field label="Distance">
                        <select value={distance} onChange={(event) => setDistance(event.currentTarget.value)}>
                            {['Cosine', 'Dot', 'Euclid', 'Manhattan'].map((one) => <option key={one}>{one}</option>)}
                        </select>
                    </Field>
                </div>
            )}
        </Ask>
    );
}

/** Returns how many tasks of a queue have not ended and do not run. */
function waitingIn({queued = 0, scheduled = 0, blocked = 0, input_required: asking = 0}: QueueSummary['counts']) {
    return queued + scheduled + blocked + asking;
}
