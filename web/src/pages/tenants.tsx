import {useState} from 'preact/hooks';
import {may, useCall} from '../api';
import {Answer} from '../parts/answer';
import {Field, Form} from '../parts/ask';
import {AsCode} from '../parts/code';
import {Title} from '../parts/title';
import type {Quota, TenantInfo, Tenants as Page} from '../types';
import {bytes, count} from '../words';

const refreshMs = 10_000;

const limits = {points: 'Points', bytes: 'Bytes', waiting_tasks: 'Waiting tasks'};
type Limit = keyof typeof limits;
const allLimits = Object.keys(limits) as Limit[];

/** A phone has no room for all columns. */
const classOf = (limit: Limit) => limit === 'bytes' ? 'number wide' : 'number';

/** What each tenant keeps, and its quota. */
export default function Tenants() {
    const [after, setAfter] = useState('');
    const request = {method: 'GET', path: after ? `/tenants?after=${encodeURIComponent(after)}` : '/tenants'};
    const page = useCall<Page>(request, refreshMs);
    return (
        <>
            <Title text="Tenants">
                <AsCode request={request} />
                {page.value && <EditQuota label="Quota of all" whose="each tenant" path="/quota" quota={page.value.quota} done={page.again} />}
            </Title>
            <Answer call={page}>
                {({tenants, next_after: next}) => tenants.length === 0 ? <p class="empty">No tenant has points, waiting tasks or states.</p> : (
                    <>
                        <table>
                            <thead>
                                <tr>
                                    <th scope="col">Tenant</th>
                                    {allLimits.map((limit) => <th key={limit} scope="col" class={classOf(limit)}>{limits[limit]}</th>)}
                                    <th scope="col" class="number wide">States</th><th scope="col"><span class="hidden">Actions</span></th>
                                </tr>
                            </thead>
                            <tbody>{tenants.map((tenant) => <Row key={tenant.name} tenant={tenant} done={page.again} />)}</tbody>
                        </table>
                        {after && <button type="button" onClick={() => setAfter('')}>First page</button>}
                        {next && <button type="button" onClick={() => setAfter(next)}>Next page</button>}
                    </>
                )}
            </Answer>
        </>
    );
}

function Row({tenant, done}: {tenant: TenantInfo; done: () => void}) {
    const path = `/tenants/${encodeURIComponent(tenant.name)}/quota`;
    return (
        <tr>
            <th scope="row">{tenant.name}</th>
            {allLimits.map((limit) => <Use key={limit} tenant={tenant} limit={limit} />)}
            <td class="number wide">{count(tenant.usage.states)}</td>
            <td class="number"><EditQuota label="Quota" whose={tenant.name} path={path} quota={tenant.own_quota ?? {}} done={done} /></td>
        </tr>
    );
}

function Use({tenant, limit}: {tenant: TenantInfo; limit: Limit}) {
    const show = limit === 'bytes' ? bytes : count;
    const most = tenant.quota[limit];
    return <td class={classOf(limit)}>{show(tenant.usage[limit])}{most != null && <small>of {show(most)}</small>}</td>;
}

interface QuotaOptions {
    whose: string;
    path: string;
    quota: Quota;
    done: () => void;
}

function EditQuota({label, ...options}: QuotaOptions & {label: string}) {
    const [open, setOpen] = useState(false);
    if (!may('manage')) return null;
    return (
        <>
            <button type="button" onClick={() => setOpen(true)}>{label}</button>
            {open && <QuotaForm {...options} close={() => setOpen(false)} />}
        </>
    );
}

function QuotaForm({whose, path, quota, done, close}: QuotaOptions & {close: () => void}) {
    const [texts, setTexts] = useState(Object.fromEntries(allLimits.map((limit) => [limit, String(quota[limit] ?? '')])));
    const request = () => {
        const given = allLimits.filter((limit) => texts[limit]);
        if (given.some((limit) => !/^\d+$/.test(texts[limit]!))) return 'Give whole numbers, or leave the fields empty.';
        return {method: 'PUT', path, body: Object.fromEntries(given.map((limit) => [limit, Number(texts[limit])]))};
    };
    return (
        <Form title={`The quota of ${whose}`} send="Save" said="The quota is saved." request={request} done={done} close={close}>
            <p>{path === '/quota' ? 'An empty field sets no limit.' : 'For an empty field, the quota of all tenants applies.'}</p>
            {allLimits.map((limit) => (
                <Field key={limit} label={limits[limit]}>
                    <input inputMode="numeric" value={texts[limit]} onInput={(event) => setTexts({...texts, [limit]: event.currentTarget.value.trim()})} />
                </Field>
            ))}
        </Form>
    );
}
