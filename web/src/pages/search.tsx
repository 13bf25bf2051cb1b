import {useEffect, useMemo, useRef, useState} from 'preact/hooks';
import {call, lastHits, may, overview, parse, useCall, type Problem, type Request} from '../api';
import {Answer} from '../parts/answer';
import {Act, Ask, Field, Form, say} from '../parts/ask';
import {AsCode, Choice, Code} from '../parts/code';
import {CollectionTitle, mainContent, useCollection, type Vector} from '../parts/collection';
import {Facets, type Condition} from '../parts/facets';
import {Folded} from '../parts/text';
import {Fields, readable, Value} from '../parts/value';
import {link, place, setQuery} from '../router';
import {save} from '../save';
import type {Collection, Explain, Id, Json, Point} from '../types';
import {count, counted, duration, explained, idText, newId, objectIn, plain, pretty} from '../words';

/** Only a search gives its points a score. */
type FoundPoint = Point & {score?: number};
type Found = {points: FoundPoint[]; explain?: Explain; next_page_offset?: Id | null};

const ways = ['meaning', 'words', 'both'] as const;
type Way = (typeof ways)[number];

const pageSize = 20;
const candidates = 100; // of each way, if both are combined

/** Opens a collection on the tab for most of its points. An address with a query searches points. */
export function Open({names: [name = '']}: {names: string[]}) {
    const {value, error} = overview.value;
    const known = !!(value ?? error);
    const tab = useMemo(() => { // only once, so that the tab stays while the collection changes
        const summary = value?.collections.find((one) => one.name === name);
        return !may('read', name) ? 'memories' : summary && !place.value.query.size ? mainContent(summary) : 'points';
    }, [known]);
    useEffect(() => {
        tab !== 'points' && location.replace(link('collections', name, tab));
    }, [tab]);
    return known && tab === 'points' ? <Search names={[name]} /> : <p class="loading">Loading …</p>;
}

export default function Search({names: [name = '']}: {names: string[]}) {
    const {info, vectors} = useCollection(name);
    const mayWrite = may('write', name);
    return (
        <>
            <CollectionTitle name={name} page="points">
                {vectors && mayWrite && <Write name={name} vectors={vectors} done={info.again} />}
                <Export name={name} />
            </CollectionTitle>
            <Answer call={info}>
                {(collection) => vectors && (collection.points_count > 0 || place.value.query.size > 0
                    ? <Points name={name} collection={collection} vectors={vectors} />
                    : <First name={name} vectors={vectors} />)}
            </Answer>
        </>
    );
}

/** Shows how to write the first point, with the names and sizes of this collection. */
function First({name, vectors}: {name: string; vectors: Vector[]}) {
    const example = (vector: Vector): Json => {
        if (vector.model) {
            return {text: 'the build broke', model: vector.model};
        }
        const numbers = Array.from({length: vector.size ?? 0}, (_, i) => Math.round(100 * Math.sin(i + 1)) / 100);
        return vector.kind === 'multi' ? [numbers] : numbers;
    };
    const unnamed = vectors.length === 1 && vectors[0]!.name === '';
    const vector = unnamed ? example(vectors[0]!) : Object.fromEntries(vectors.map((one) => [one.name, example(one)]));
    return (
        <section class="empty">
            <h2>This collection has no points yet</h2>
            <p>This request writes the first one:</p>
            <Code request={{method: 'PUT', path: `${pathOf(name)}/points`, body: {points: [{id: 1, vector, payload: {text: 'the build broke'}}]}}} />
        </section>
    );
}

const pathOf = (name: string) => `/collections/${encodeURIComponent(name)}`;

function Points({name, collection, vectors}: {name: string; collection: Collection; vectors: Vector[]}) {
    const {query} = place.value;
    const [text, like] = [query.get('text') ?? '', query.get('like')];
    const conditions = useMemo(() => (parse(query.get('filter') ?? '[]') as Condition[]), [query.get('filter')]);
    const dense = vectors.find(({kind, model}) => kind === 'dense' && model);
    const sparse = vectors.find(({kind}) => kind === 'sparse');
    const chosen = ways.includes(query.get('by') as Way) ? (query.get('by') as Way) : 'meaning';
    const way = dense && sparse ? chosen : dense ? 'meaning' : sparse ? 'words' : undefined;
    const [more, setMore] = useState(1);

    const filter = conditions.length ? {must: conditions.map(([key, value]) => ({key, match: {value}}))} : undefined;
    const example = way ? undefined : exampleOf(text);
    const searches = like !== null || (way ? text.trim() !== '' : example !== undefined);
    const request: Request = useMemo(() => {
        const all = {limit: pageSize * more, with_payload: true, filter};
        if (!searches) {
            return {method: 'POST', path: `${pathOf(name)}/points/scroll`, body: all};
        }
        const byMeaning = {query: like !== null ? parse(like) : way ? {text, model: dense?.model} : example, using: (dense ?? vectors[0])?.name || undefined};
        const byWords = {query: {text, model: sparse?.model}, using: sparse?.name};
        const ranked = like !== null || way === 'meaning' || !way ? byMeaning : way === 'words' ? byWords : {
            prefetch: [byMeaning, byWords].map((one) => ({...one, limit: candidates})),
            query: {fusion: 'rrf'},
        };
        return {method: 'POST', path: `${pathOf(name)}/points/query`, body: {...ranked, ...all, params: {explain: true}}};
    }, [name, text, like, way, more, query.get('filter'), vectors]);
    const began = useRef(0);
    useMemo(() => (began.current = performance.now()), [request]);
    const found = useCall<Found>(request);
    const took = useMemo(() => performance.now() - began.current, [found.at]);

    useEffect(() => {
        if (found.value && searches) {
            lastHits.value = {collection: name, ids: found.value.points.map(({id}) => id)};
        }
    }, [found.value]);

    const change = (changes: Record<string, string>) => {
        setMore(1);
        setQuery(changes);
    };
    const choose = (key: string, value: Json) => {
        const [same, others] = [JSON.stringify([key, value]), conditions.map((one) => JSON.stringify(one))];
        change({filter: others.includes(same) ? bracketed(others.filter((one) => one !== same)) : bracketed([...others, same])});
    };
    return (
        <div class="search">
            <section class="asking" aria-label="Search">
                <div class="row">
                    <input
                        type="search"
                        aria-label={way ? 'Search by text' : 'Search by a vector, or by the id of a point'}
                        placeholder={way ? 'Search by text' : `The id of a point, or a vector such as [0.1, 0.2, …]`}
                        value={text}
                        onInput={(event) => change({text: event.currentTarget.value, like: ''})}
                    />
                    {dense && sparse && <Choice label="Search by" options={ways} value={chosen} choose={(by) => change({by})} />}
                </div>
                {(like !== null || conditions.length > 0) && (
                    <ul class="chips" aria-label="Conditions">
                        {like !== null && <li><button type="button" class="chip" onClick={() => change({like: ''})}>like {plain(parse(like))} <span aria-label="remove">✕</span></button></li>}
                        {conditions.map(([key, value]) => (
                            <li key={JSON.stringify([key, value])}>
                                <button type="button" class="chip" onClick={() => choose(key, value)}>{key}: {plain(value)} <span aria-label="remove">✕</span></button>
                            </li>
                        ))}
                    </ul>
                )}
            </section>
            <Facets name={name} schema={collection.payload_schema} filter={filter} conditions={conditions} choose={choose} />
            <section class="found" aria-label="Points">
                <Answer call={found}>
                    {({points, explain, next_page_offset: next}) => (
                        <>
                            <How found={points.length} all={collection.points_count} took={took} explain={explain} conditions={conditions} collection={collection} name={name} request={request} />
                            {points.length === 0 && <p class="empty">No point matches. {conditions.length > 0 && <button type="button" onClick={() => change({filter: ''})}>Remove the conditions</button>}</p>}
                            <ol class="hits">
                                {points.map((point) => (
                                    <Hit
                                        key={idText(point.id)}
                                        name={name}
                                        point={point}
                                        words={searches ? text : ''}
                                        choose={choose}
                                        like={(id) => change({like: JSON.stringify(id), text: ''})}
                                        changed={found.again}
                                    />
                                ))}
                            </ol>
                            {(next ?? (searches && points.length >= pageSize * more)) && <button type="button" onClick={() => setMore(more + 1)}>More</button>}
                        </>
                    )}
                </Answer>
            </section>
        </div>
    );
}

const bracketed = (conditions: string[]) => (conditions.length ? `[${conditions.join()}]` : '');

/** Reads what people type into a field for vectors: a vector, the id of a point, or nothing yet. */
function exampleOf(text: string): Json | undefined {
    if (/^[0-9a-f]{8}-/i.test(text.trim())) {
        return text.trim();
    }
    try {
        const value = parse(text);
        return Array.isArray(value) || typeof value === 'number' || plain(value).length > 15 ? value : undefined;
    } catch {
        return undefined;
    }
}

/** Says how many points were found, and how. */
function How({found, all, took, explain, conditions, collection, name, request}: {
    found: number;
    all: number;
    took: number;
    explain?: Explain;
    conditions: Condition[];
    collection: Collection;
    name: string;
    request: Request;
}) {
    const slow = [...new Set(conditions.map(([key]) => key.replaceAll('[]', '')))].filter((key) => !(key in collection.payload_schema));
    return (
        <div class="how">
            <p role="status">
                {count(found)} of {counted(all, 'point')}
                {explain && <>, {explain.exact ? 'compared with all that match' : 'found along the graph'}, {duration(took)}</>}
            </p>
            {explain && (
                <details>
                    <summary>How was this found?</summary>
                    <ul>{explained(explain).map((sentence) => <li key={sentence}>{sentence}</li>)}</ul>
                    {slow.map((key) => (
                        <p key={key}>
                            The payload has no index on <code>{key}</code>. With one, this filter would be faster.{' '}
                            {may('maintain', name) && (
                                <Act request={{method: 'PUT', path: `${pathOf(name)}/index?wait=true`, body: {field_name: key, field_schema: schemaOf(conditions, key)}}} said={`${key} has an index now.`}>
                                    Create the index
                                </Act>
                            )}
                        </p>
                    ))}
                    {!slow.length && explain.exact && explain.matching > 10_000 && <p>A filter, or a graph (settings), would make this search faster.</p>}
                </details>
            )}
            <AsCode request={request} />
        </div>
    );
}

function schemaOf(conditions: Condition[], key: string) {
    const value = conditions.find(([other]) => other.replaceAll('[]', '') === key)?.[1];
    return typeof value === 'string' ? 'keyword' : typeof value === 'boolean' ? 'bool' : 'integer';
}

function Hit({name, point, words, choose, like, changed}: {
    name: string;
    point: FoundPoint;
    words: string;
    choose: (key: string, value: Json) => void;
    like: (id: Id) => void;
    changed: () => void;
}) {
    const {title, text, document, rest} = readable(point.payload);
    const [open, setOpen] = useState(false);
    const [editing, setEditing] = useState(false);
    const mayWrite = may('write', name);
    const id = idText(point.id);
    return (
        <li>
            <article aria-label={title ?? `Point ${id}`}>
                <header>
                    <h2>{title ?? <small>{id}</small>}</h2>
                    {point.score !== undefined && <b title="Score">{Number(plain(point.score)).toFixed(3)}</b>}
                </header>
                {text && <Folded text={text} words={words} document={document} />}
                <Fields payload={rest} choose={choose} />
                <div class="row">
                    <button type="button" class="plain" onClick={() => like(point.id)}>Like this one</button>
                    <button type="button" class="plain" aria-expanded={open} onClick={() => setOpen(!open)}>Details</button>
                    {mayWrite && <button type="button" class="plain" onClick={() => setEditing(true)}>Edit</button>}
                    {mayWrite && (
                        <Ask
                            label="Delete"
                            look="plain"
                            title={`Delete point ${id}?`}
                            send="Delete"
                            danger
                            said={`Point ${id} is deleted.`}
                            request={() => ({method: 'POST', path: `${pathOf(name)}/points/delete`, body: {points: [point.id]}})}
                            done={changed}
                        />
                    )}
                </div>
                {open && <Details name={name} id={point.id} />}
            </article>
            {editing && <Edit name={name} point={point} close={() => setEditing(false)} done={changed} />}
        </li>
    );
}

/** The whole point, with its vectors. */
function Details({name, id}: {name: string; id: Id}) {
    const point = useCall<Point>({method: 'GET', path: `${pathOf(name)}/points/${encodeURIComponent(idText(id))}`});
    return (
        <Answer call={point}>
            {({payload, vector}) => (
                <>
                    <p class="quiet">Id {idText(id)}</p>
                    <Value label="Payload" value={payload ?? null} />
                    <Value label="Vectors" value={vector ?? null} />
                </>
            )}
        </Answer>
    );
}

function Edit({name, point, close, done}: {name: string; point: Point; close: () => void; done: () => void}) {
    const [text, setText] = useState(pretty(point.payload ?? {}));
    return (
        <Form
            title={`Payload of point ${idText(point.id)}`}
            send="Save"
            said={`Point ${idText(point.id)} is changed.`}
            close={close}
            done={done}
            request={() => {
                const payload = objectIn(text);
                return typeof payload === 'string' ? payload : {method: 'PUT', path: `${pathOf(name)}/points/payload`, body: {payload, points: [point.id]}};
            }}
        >
            <Field label="Payload" hint="The vectors stay as they are."><textarea class="json" rows={14} value={text} onInput={(event) => setText(event.currentTarget.value)} /></Field>
        </Form>
    );
}

function Write({name, vectors, done}: {name: string; vectors: Vector[]; done: () => void}) {
    const fromText = vectors.filter((vector) => vector.model);
    const [text, setText] = useState('');
    const [numbers, setNumbers] = useState('');
    const [rest, setRest] = useState('');
    const id = useMemo(newId, []);
    return (
        <Ask
            label="Add a point"
            title="Add a point"
            send="Add"
            said="The point is there."
            done={() => {
                setText('');
                done();
            }}
            request={() => {
                const payload = objectIn(rest);
                if (typeof payload === 'string') {
                    return payload;
                }
                if (fromText.length) {
                    const vector = Object.fromEntries(fromText.map(({name: using, model}) => [using, {text, model}]));
                    return text ? {method: 'PUT', path: `${pathOf(name)}/points`, body: {points: [{id, vector, payload: {text, ...payload}}]}} : 'Type a text.';
                }
                const vector = exampleOf(numbers);
                return Array.isArray(vector) ? {method: 'PUT', path: `${pathOf(name)}/points`, body: {points: [{id, vector: {[vectors[0]?.name ?? '']: vector}, payload}]}} : 'Give the vector as a list of numbers.';
            }}
        >
            {fromText.length ? (
                <Field label="Text" hint="The server makes the vectors from it."><textarea rows={4} value={text} onInput={(event) => setText(event.currentTarget.value)} /></Field>
            ) : (
                <Field label="Vector" hint={`${vectors[0]?.size} numbers, such as [0.1, 0.2, …]`}><textarea class="json" rows={4} value={numbers} onInput={(event) => setNumbers(event.currentTarget.value)} /></Field>
            )}
            <Field label="Further payload" hint="A JSON object, if you want."><textarea class="json" rows={4} placeholder={'{"city": "Berlin"}'} value={rest} onInput={(event) => setRest(event.currentTarget.value)} /></Field>
        </Ask>
    );
}

const exportSize = 500;

/** Saves all points as JSON Lines, which `vectord import` reads. */
function Export({name}: {name: string}) {
    const [saved, setSaved] = useState<number>();
    const stopped = useRef(false);
    const run = async () => {
        const parts: string[] = [];
        let offset: Id | null | undefined;
        stopped.current = false;
        setSaved(0);
        try {
            for (let points = 0; offset !== null && !stopped.current; ) {
                const page: Found = await call<Found>({method: 'POST', path: `${pathOf(name)}/points/scroll`, body: {limit: exportSize, with_payload: true, with_vector: true, offset}});
                parts.push(...page.points.map((point) => `${JSON.stringify(point)}\n`));
                offset = page.next_page_offset ?? null;
                setSaved((points += page.points.length));
            }
            if (!stopped.current) {
                save(new Blob(parts, {type: 'application/jsonl'}), `${name}.jsonl`);
                say(`${name}.jsonl has ${counted(parts.length, 'point')}.`);
            }
        } catch (error) {
            say(`The export stopped. ${(error as Problem).message}`);
        }
        setSaved(undefined);
    };
    return saved === undefined
        ? <button type="button" onClick={run}>Export</button>
        : <button type="button" onClick={() => (stopped.current = true)}>{count(saved)} … Stop</button>;
}
