import {useState} from 'preact/hooks';
import {may, overview, problemOf, send, useCall, type Problem} from '../api';
import {Answer} from '../parts/answer';
import {Act, Ask, Field, say} from '../parts/ask';
import {CollectionTitle, useCollection, type Vector} from '../parts/collection';
import {Value} from '../parts/value';
import {save} from '../save';
import type {Collection, Json, Recall, SlowSearch, VectorConfig} from '../types';
import {bytes, count, counted, share} from '../words';

type Snapshot = {name: string; creation_time: string; size: number};
type Part = {name: string; path: string};

/** Whether a collection is set up well, and how to change that. */
export default function Settings({names: [name = '']}: {names: string[]}) {
    const {info, vectors} = useCollection(name, 5000);
    const part = {name, path: `/collections/${encodeURIComponent(name)}`};
    return (
        <>
            <CollectionTitle name={name} page="settings" />
            <Answer call={info}>
                {(collection) => (
                    <>
                        <State part={part} collection={collection} done={info.again} />
                        {vectors && <Vectors vectors={vectors} />}
                        <Indexes part={part} schema={collection.payload_schema} done={info.again} />
                        <Aliases part={part} />
                        <Snapshots part={part} />
                        <section>
                            <h2>All settings</h2>
                            <details><summary>As JSON</summary><Value label="Settings" value={collection.config as Json} /></details>
                        </section>
                        {may('manage') && <Delete part={part} points={collection.points_count} />}
                    </>
                )}
            </Answer>
        </>
    );
}

const remedies: Record<string, string> = {
    int8_codes: 'The graph has int8 codes, because smaller ones would miss the target.',
    finer_codes: 'The graph keeps the full numbers of the vectors, which takes four times the memory.',
    more_links: 'The graph has twice the links.',
    scan: 'Searches compare all vectors, because no graph reaches the target.',
};

function State({part: {name, path}, collection, done}: {part: Part; collection: Collection; done: () => void}) {
    const {points_count: points, indexed_vectors_count: indexed, recall, warnings, status, optimizer_status: optimizer, config: {hnsw_config: graph, quantization_config: codes}} = collection;
    const size = overview.value.value?.collections.find((one) => one.name === name)?.bytes;
    // The request names only what the user has edited, so that it undoes nobody else's change.
    const [edits, setEdits] = useState<{recall_target?: number; ef_search?: number; kind?: string}>({});
    const present = codes === null ? 'none' : Object.keys(codes as object)[0] ?? 'scalar';
    const {kind = present, ...graphEdits} = edits;
    const {recall_target: target, ef_search: ef} = {...graph, ...graphEdits};
    const saved = () => {
        setEdits({});
        done();
    };
    const kinds: Record<string, [string, Json]> = {
        scalar: ['int8: a byte for each component', {scalar: {type: 'int8'}}],
        binary: ['binary: a bit for each component', {binary: {}}],
        product: ['product: for related components', {product: {compression: 'x16'}}],
        none: ['none: the full vectors', 'Disabled'],
    };
    if (present === 'turbo') kinds[present] = ['turbo: served by the nearest codes', null];
    return (
        <section>
            <div class="row between">
                <h2>Searches</h2>
                {may('manage', name) && (
                    <Ask
                        label="Change"
                        title={`Searches in ${name}`}
                        send="Save"
                        said="The settings are changed. The server adapts the graph in the background."
                        done={saved}
                        request={() => ({method: 'PATCH', path, body: {
                            hnsw_config: graphEdits,
                            quantization_config: kind === present ? undefined : kinds[kind]![1],
                        }})}
                    >
                        <Field label={`Recall target: ${share(target)}`} hint="Share of the true nearest points that searches should find. A higher one makes them slower.">
                            <input type="range" min="0.5" max="0.999" step="0.001" value={target} onInput={(event) => setEdits({...edits, recall_target: Number(event.currentTarget.value)})} />
                        </Field>
                        <Field label="Candidates of a search (ef)" hint="0: the server chooses as many as the target needs."><input type="number" min="0" max="10000" value={ef} onInput={(event) => setEdits({...edits, ef_search: Number(event.currentTarget.value)})} /></Field>
                        <Field label="Codes" hint="The graph finds candidates by these codes. Fewer bytes save memory.">
                            <select value={kind} onChange={(event) => setEdits({...edits, kind: event.currentTarget.value})}>{Object.entries(kinds).map(([value, [label]]) => <option key={value} value={value}>{label}</option>)}</select>
                        </Field>
                    </Ask>
                )}
            </div>
            <p>
                {counted(points, 'point')}{size !== undefined && `, ${bytes(size)}`}, {counted(indexed, 'vector')} in graphs and indexes.
                {status === 'yellow' && ' The server is still working on them.'}
                {status === 'red' && <strong> {typeof optimizer === 'string' ? optimizer : optimizer.error}</strong>}
            </p>
            {recallsOf(recall).map(([vector, measured]) => <RecallOf key={vector} vector={vector} recall={measured} config={collection.config} />)}
            {warnings?.map(({message}) => <p key={message} class="warning">{message}</p>)}
        </section>
    );
}

/** Returns the recall of each vector by its name, which is empty for the default vector. */
function recallsOf(recall: Collection['recall']): [string, Recall][] {
    if (!recall) {
        return [];
    }
    return typeof recall.ef === 'number' ? [['', recall as Recall]] : Object.entries(recall);
}

function RecallOf({vector, recall, config}: {vector: string; recall: Recall; config: Collection['config']}) {
    const own = (config.params.vectors as Record<string, VectorConfig>)[vector]?.hnsw_config;
    const target = own?.recall_target ?? config.hnsw_config.recall_target;
    const demanded = own?.ef_search ?? config.hnsw_config.ef_search;

    return (
        <>
            <p>
                {vector && <><code>{vector}</code>: </>}
                {recall.ratio === null ? (
                    <>The recall was not measured yet. Below 1,000 vectors in the graph, searches compare all of them. The target is {share(target)}.</>
                ) : (
                    <>
                        Searches find <strong>{share(recall.ratio)}</strong> of the true nearest points. The target is {share(target)}.{' '}
                        {demanded ? <>The settings demand {count(demanded)} candidates for each search.</> : <>To hold it, each search keeps {count(recall.ef)} candidates. The server measured this with {counted(recall.queries, 'query').replace('querys', 'queries')}.</>}
                    </>
                )}
            </p>
            {recall.remedies?.map((remedy) => <p key={remedy} class="warning">{remedies[remedy] ?? remedy}</p>)}
        </>
    );
}

function Vectors({vectors}: {vectors: Vector[]}) {
    return (
        <section>
            <h2>Vectors</h2>
            <table>
                <thead><tr><th scope="col">Name</th><th scope="col">Kind</th><th scope="col" class="number">Size</th><th scope="col">Distance</th><th scope="col" class="wide">Texts</th></tr></thead>
                <tbody>
                    {vectors.map(({name, kind, size, distance, model}) => (
                        <tr key={name}>
                            <th scope="row">{name || <span class="quiet">without a name</span>}</th>
                            <td>{kind}</td><td class="number">{size ? count(size) : '–'}</td><td>{distance ?? '–'}</td>
                            <td class="wide">{model ? 'the server makes them from texts' : 'no model has this size'}</td>
                        </tr>
                    ))}
                </tbody>
            </table>
        </section>
    );
}

const types = ['keyword', 'integer', 'float', 'bool', 'datetime', 'uuid', 'geo', 'text'];

function Indexes({part: {name, path}, schema, done}: {part: Part; schema: Collection['payload_schema']; done: () => void}) {
    const slow = useCall<{searches: SlowSearch[]}>({method: 'GET', path: '/searches/slow'});
    const [field, setField] = useState('');
    const [type, setType] = useState('keyword');
    const missing = [...new Set(slow.value?.searches.filter(({collection}) => collection === name).flatMap(({fields}) => fields))].filter((one) => !(one in schema));
    const mayChange = may('maintain', name);
    return (
        <section>
            <div class="row between">
                <h2>Payload indexes</h2>
                {mayChange && (
                    <Ask
                        label="Add an index"
                        title="Add an index"
                        send="Add"
                        said={`The server builds the index on ${field}.`}
                        done={done}
                        request={() => field ? {method: 'PUT', path: `${path}/index`, body: {field_name: field, field_schema: type}} : 'Name a field.'}
                    >
                        <Field label="Field" hint="A path such as city or author.name"><input value={field} onInput={(event) => setField(event.currentTarget.value)} /></Field>
                        <Field label="Type"><select value={type} onChange={(event) => setType(event.currentTarget.value)}>{types.map((one) => <option key={one}>{one}</option>)}</select></Field>
                    </Ask>
                )}
            </div>
            {missing.map((one) => <p key={one} class="warning">Slow searches filter by <code>{one}</code>, which has no index.</p>)}
            {Object.keys(schema).length === 0 ? <p>There is none. Filters work without an index, but one makes them faster.</p> : (
                <table>
                    <thead><tr><th scope="col">Field</th><th scope="col">Type</th><th scope="col" class="number">Points</th><th scope="col"><span class="hidden">Actions</span></th></tr></thead>
                    <tbody>
                        {Object.entries(schema).map(([key, {data_type: kind, points}]) => (
                            <tr key={key}>
                                <th scope="row">{key}</th><td>{kind}</td><td class="number">{count(points)}</td>
                                <td class="number">{mayChange && <Act look="plain" request={{method: 'DELETE', path: `${path}/index/${encodeURIComponent(key)}`}} said={`The index on ${key} is gone.`} done={done}>Drop</Act>}</td>
                            </tr>
                        ))}
                    </tbody>
                </table>
            )}
        </section>
    );
}

function Aliases({part: {name, path}}: {part: Part}) {
    const aliases = useCall<{aliases: {alias_name: string}[]}>({method: 'GET', path: `${path}/aliases`});
    const [alias, setAlias] = useState('');
    const change = (action: Json) => ({method: 'POST', path: '/collections/aliases', body: {actions: [action]}});
    return (
        <section>
            <div class="row between">
                <h2>Aliases</h2>
                {may('manage') && (
                    <Ask
                        label="Add an alias"
                        title={`Another name for ${name}`}
                        send="Add"
                        said={`${alias} stands for ${name} now.`}
                        done={aliases.again}
                        request={() => alias ? change({create_alias: {collection_name: name, alias_name: alias}}) : 'Type a name.'}
                    >
                        <Field label="Alias" hint="If it stands for another collection, it moves to this one."><input value={alias} onInput={(event) => setAlias(event.currentTarget.value)} /></Field>
                    </Ask>
                )}
            </div>
            <Answer call={aliases}>
                {({aliases: list}) => list.length === 0 ? <p>There is none.</p> : (
                    <ul>
                        {list.map(({alias_name: one}) => (
                            <li key={one}>{one} {may('manage') && <Act look="plain" request={change({delete_alias: {alias_name: one}})} said={`The alias ${one} is gone.`} done={aliases.again}>Remove</Act>}</li>
                        ))}
                    </ul>
                )}
            </Answer>
        </section>
    );
}

function Snapshots({part: {name, path}}: {part: Part}) {
    const snapshots = useCall<Snapshot[]>({method: 'GET', path: `${path}/snapshots`});
    const fetchFile = async (file: string) => {
        try {
            const response = await send({method: 'GET', path: `${path}/snapshots/${encodeURIComponent(file)}`});
            if (!response.ok) {
                throw await problemOf(response);
            }
            save(await response.blob(), file);
        } catch (error) {
            say(`The file did not arrive. ${(error as Problem).message}`);
        }
    };
    return (
        <section>
            <div class="row between">
                <h2>Snapshots</h2>
                {may('maintain', name) && <Act request={{method: 'POST', path: `${path}/snapshots`}} said="The snapshot is ready." done={snapshots.again}>Take a snapshot</Act>}
            </div>
            <Answer call={snapshots}>
                {(list) => list.length === 0 ? <p>There is none. A snapshot is a file with all points and settings at one moment.</p> : (
                    <table>
                        <thead><tr><th scope="col">Taken</th><th scope="col" class="number">Size</th><th scope="col"><span class="hidden">Actions</span></th></tr></thead>
                        <tbody>
                            {list.map(({name: file, creation_time: time, size}) => (
                                <tr key={file}>
                                    <th scope="row">{new Date(`${time}Z`).toLocaleString('en')}<small>{file}</small></th>
                                    <td class="number">{bytes(size)}</td>
                                    <td class="number">
                                        <button type="button" class="plain" onClick={() => fetchFile(file)}>Download</button>
                                        {may('maintain', name) && <Act look="plain" request={{method: 'DELETE', path: `${path}/snapshots/${encodeURIComponent(file)}`}} said="The snapshot is deleted." done={snapshots.again}>Delete</Act>}
                                    </td>
                                </tr>
                            ))}
                        </tbody>
                    </table>
                )}
            </Answer>
        </section>
    );
}

function Delete({part: {name, path}, points}: {part: Part; points: number}) {
    const [typed, setTyped] = useState('');
    return (
        <Ask
            label="Delete the collection"
            look="danger"
            title={`Delete ${name} with ${counted(points, 'point')}?`}
            send="Delete"
            danger
            said={`The collection ${name} is deleted.`}
            done={() => {
                overview.value.again();
                location.hash = '#/';
            }}
            request={() => typed === name ? {method: 'DELETE', path} : `Type ${name} to delete the collection.`}
        >
            <p>Its snapshots stay. Nothing else brings the points back.</p>
            <Field label={`Type ${name}`}><input autocomplete="off" value={typed} onInput={(event) => setTyped(event.currentTarget.value)} /></Field>
        </Ask>
    );
}
