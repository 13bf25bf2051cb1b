import {useMemo, useState} from 'preact/hooks';
import {lastHits, useCall, type Request} from '../api';
import {Answer} from '../parts/answer';
import {AsCode} from '../parts/code';
import {CollectionTitle, useCollection} from '../parts/collection';
import {colors, Scatter, type Layout} from '../parts/scatter';
import {Folded} from '../parts/text';
import {Fields, readable} from '../parts/value';
import {link, place, setQuery} from '../router';
import type {Id, Point} from '../types';
import {count, idText, plain} from '../words';

const colorTypes = ['keyword', 'integer', 'bool', 'uuid'];

/** All points of a collection, near ones together. */
export default function Map({names: [name = '']}: {names: string[]}) {
    const {info, vectors} = useCollection(name);
    const {query} = place.value;
    const dense = vectors?.filter(({kind}) => kind === 'dense') ?? [];
    const using = query.get('using') ?? dense[0]?.name ?? '';
    const fields = Object.entries(info.value?.payload_schema ?? {}).filter(([, {data_type: type, points}]) => colorTypes.includes(type) && points > 0).map(([key]) => key);
    const color = query.get('color') ?? fields.find((field) => !field.startsWith('scope.')) ?? '';
    const only = query.get('only'); // the value of the points to show
    const request: Request = {
        method: 'POST',
        path: `/collections/${encodeURIComponent(name)}/map`,
        body: {
            using: using || undefined,
            color_by: color || undefined,
            filter: only !== null && color ? {must: [{key: color, match: {value: JSON.parse(only)}}]} : undefined,
        },
    };
    const ready = info.value && dense.length > 0 && info.value.points_count > 1;
    const layout = useCall<Layout>(ready ? request : null);
    return (
        <>
            <CollectionTitle name={name} page="visualize" />
            <Answer call={info}>
                {({points_count: points}) => vectors && (points < 2 ? (
                    <p class="empty">A map needs two points. <a href={link('collections', name)}>Add some</a></p>
                ) : dense.length === 0 ? (
                    <p class="empty">A map needs dense vectors, which this collection does not have.</p>
                ) : (
                    <>
                        <div class="row">
                            {dense.length > 1 && (
                                <select aria-label="Vectors" value={using} onChange={(event) => setQuery({using: event.currentTarget.value})}>
                                    {dense.map((vector) => <option key={vector.name} value={vector.name}>{vector.name || 'without a name'}</option>)}
                                </select>
                            )}
                            <label class="inline">
                                Color by{' '}
                                <input list="fields" value={color} placeholder="a field" onChange={(event) => setQuery({color: event.currentTarget.value, only: ''})} />
                            </label>
                            <datalist id="fields">{fields.map((field) => <option key={field} value={field} />)}</datalist>
                            {only !== null && <button type="button" class="chip" onClick={() => setQuery({only: ''})}>{color}: {plain(JSON.parse(only))} <span aria-label="remove">✕</span></button>}
                            <AsCode request={request} />
                        </div>
                        <Answer call={layout}>{(value) => value.ids.length < 2 ? <p class="empty">Fewer than two points are like this.</p> : <Picture key={JSON.stringify(request)} name={name} layout={value} color={color} />}</Answer>
                    </>
                ))}
            </Answer>
        </>
    );
}

function Picture({name, layout, color}: {name: string; layout: Layout; color: string}) {
    const [chosen, setChosen] = useState<number>();
    const [highlighted, setHighlighted] = useState<number>();
    const marked = useMemo(() => new Set(lastHits.value.collection === name ? lastHits.value.ids.map(idText) : []), [layout]);
    const values = layout.values ?? [];
    return (
        <>
            <p class="quiet">
                Near points are similar. The axes mean nothing.
                {layout.total > layout.ids.length && ` These are ${count(layout.ids.length)} of ${count(layout.total)}.`}
                {marked.size > 0 && ' The hits of the last search have a ring.'}
            </p>
            <div class="map">
                <Scatter layout={layout} marked={marked} chosen={chosen} highlighted={highlighted} choose={setChosen} />
                <aside aria-label="Details" aria-live="polite">
                    {chosen === undefined ? <p class="quiet">Choose a point to read it.</p> : <Chosen name={name} id={layout.ids[chosen]!} />}
                    {values.length > 0 && (
                        <>
                            <h2>{color}</h2>
                            <ul class="legend">
                                {values.map(({value, count: points}, i) => (
                                    <li key={plain(value)}>
                                        <button
                                            type="button"
                                            class="value"
                                            title="Show only these"
                                            onMouseEnter={() => setHighlighted(i)}
                                            onMouseLeave={() => setHighlighted(undefined)}
                                            onFocus={() => setHighlighted(i)}
                                            onBlur={() => setHighlighted(undefined)}
                                            onClick={() => setQuery({only: JSON.stringify(value)})}
                                        >
                                            <i class={i < colors ? `group-${i}` : 'group-other'} aria-hidden="true" /> <span>{plain(value)}</span> <small>{count(points)}</small>
                                        </button>
                                    </li>
                                ))}
                            </ul>
                        </>
                    )}
                </aside>
            </div>
        </>
    );
}

function Chosen({name, id}: {name: string; id: Id}) {
    const point = useCall<Point[]>({method: 'POST', path: `/collections/${encodeURIComponent(name)}/points`, body: {ids: [id], with_payload: true}});
    return (
        <Answer call={point}>
            {([found]) => {
                const {title, text, document, rest} = readable(found?.payload);
                return found ? (
                    <>
                        <h2>{title ?? idText(id)}</h2>
                        {text && <Folded text={text} document={document} />}
                        <Fields payload={rest} />
                        <p><a href={`${link('collections', name)}?like=${encodeURIComponent(JSON.stringify(id))}`}>Search near it</a></p>
                    </>
                ) : <p>This point was deleted.</p>;
            }}
        </Answer>
    );
}
