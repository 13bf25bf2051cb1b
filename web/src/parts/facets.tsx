import {useCall, useChange} from '../api';
import type {Collection, Json} from '../types';
import {count, plain} from '../words';
import {Trouble} from './answer';
import {bookkeeping} from './value';

/** A condition that somebody has chosen by clicking a value. */
export type Condition = [key: string, value: Json];

type Options = {
    name: string; // of the collection
    filter?: object;
    changes?: number; // a new number counts the values again
    conditions: Condition[];
    choose: (key: string, value: Json) => void;
};

const types = ['keyword', 'uuid', 'integer', 'bool'];
const fieldsShown = 5;
const valuesShown = 8;

/** The most frequent values of the fields that have an index, as buttons. */
export function Facets({schema, ...options}: Options & {schema: Collection['payload_schema']}) {
    const omitted = schema.document && schema.revision && schema.hash ? bookkeeping : [];
    const fields = Object.keys(schema).filter((key) => !omitted.includes(key) && types.includes(schema[key]!.data_type) && schema[key]!.points > 0).slice(0, fieldsShown);
    return fields.length ? (
        <details class="facets" open={innerWidth > 900}>
            <summary>Values</summary>
            {fields.map((field) => <Facet key={field} field={field} {...options} />)}
        </details>
    ) : null;
}

function Facet({name, field, filter, changes, conditions, choose}: Options & {field: string}) {
    const facet = useCall<{hits: {value: string | number | boolean; count: number}[]}>({
        method: 'POST',
        path: `/collections/${encodeURIComponent(name)}/facet`,
        body: {key: field, limit: valuesShown, filter},
    });
    useChange([changes], facet.again);
    const chosen = conditions.filter(([key]) => key === field).map(([, value]) => value);
    return (
        <section>
            <h2>{field}</h2>
            {facet.error && <Trouble error={facet.error} />}
            <ul>
                {facet.value?.hits.map(({value, count: points}) => (
                    <li key={plain(value)}>
                        <button type="button" class="value" aria-pressed={chosen.includes(value)} onClick={() => choose(field, value)}>
                            <span>{plain(value)}</span> <small>{count(points)}</small>
                        </button>
                    </li>
                ))}
            </ul>
        </section>
    );
}
