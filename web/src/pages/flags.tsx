import {useState} from 'preact/hooks';
import {may, useCall, useChange, type Request} from '../api';
import {Answer, When} from '../parts/answer';
import {Act, Ask, Field, Form} from '../parts/ask';
import {AsCode} from '../parts/code';
import {Title} from '../parts/title';
import {link} from '../router';
import type {Flag, FlagChange, FlagInfo, Json} from '../types';
import {counted, duration, objectIn, plain, pretty} from '../words';

const refreshMs = 3000;
const changesShown = 50;

const pathOf = (name: string) => `/flags/${encodeURIComponent(name)}`;

/** Returns the request that replaces a flag, unless somebody else has changed it. */
const put = ({name, revision}: FlagInfo, flag: Flag): Request => ({method: 'PUT', path: pathOf(name), body: flag, version: revision});

/** Feature flags: all of them, or the one that is named. */
export default function Flags({names: [name]}: {names: string[]}) {
    return name === undefined ? <List /> : <One name={name} />;
}

function List() {
    const request = {method: 'GET', path: '/flags'};
    const flags = useCall<{flags: FlagInfo[]}>(request, refreshMs);
    return (
        <>
            <Title text="Flags">
                <AsCode request={request} />
                {may('maintain') && <Edit done={(name) => (location.hash = link('flags', name))} />}
            </Title>
            <Answer call={flags}>
                {({flags: list}) => list.length === 0 ? <p class="empty">There are no flags. A flag gives a value to programs, and can roll out a new one step by step.</p> : (
                    <table>
                        <thead>
                            <tr><th scope="col">Flag</th><th scope="col">Who gets what</th><th scope="col" class="wide">Changed</th><th scope="col"><span class="hidden">Actions</span></th></tr>
                        </thead>
                        <tbody>
                            {list.map((info) => (
                                <tr key={info.name}>
                                    <th scope="row"><a href={link('flags', info.name)}>{info.name}</a>{info.flag.description && <small>{info.flag.description}</small>}</th>
                                    <td><State info={info} /></td>
                                    <td class="wide"><When time={info.updated_at} /></td>
                                    <td class="number">{may('maintain') && <Switch info={info} done={flags.again} />}</td>
                                </tr>
                            ))}
                        </tbody>
                    </table>
                )}
            </Answer>
        </>
    );
}

/** Returns the percent of subjects that get each variant, unless a rule decides. */
function sharesOf({flag, step, returned_to: returned}: FlagInfo) {
    if (flag.disabled || returned) {
        return new Map(flag.disabled ? [] : [[returned!, 100]]);
    }
    const given = flag.rollout ? [{variant: flag.rollout.variant, percent: flag.rollout.steps[step]?.percent ?? 0}] : flag.split ?? [];
    const rest = {variant: flag.default_variant, percent: 100 - given.reduce((sum, {percent}) => sum + percent, 0)};
    const shares = new Map<string, number>();
    for (const {variant, percent} of [...given, rest]) {
        shares.set(variant, Number(((shares.get(variant) ?? 0) + percent).toFixed(6)));
    }
    return new Map([...shares].filter(([, percent]) => percent > 0));
}

function State({info}: {info: FlagInfo}) {
    const {flag: {disabled, rollout, rules}, step, returned_to: returned} = info;
    if (disabled) {
        return <><span class="badge">disabled</span>programs use their own default</>;
    }
    return (
        <>
            {returned ? <span class="badge bad">rolled back</span> : rollout && step < rollout.steps.length - 1 && <span class="badge running">rolling out</span>}
            {[...sharesOf(info)].map(([variant, percent]) => `${percent} % get ${variant}`).join(', ')}
            {!returned && !!rules?.length && `, after ${counted(rules.length, 'rule')}`}
        </>
    );
}

function Switch({info, done}: {info: FlagInfo; done: () => void}) {
    const {name, flag} = info;
    return (
        <Act request={put(info, {...flag, disabled: !flag.disabled})} said={flag.disabled ? `${name} is enabled.` : `${name} is disabled. Programs use their own default.`} done={done}>
            {flag.disabled ? 'Enable' : 'Disable'}
        </Act>
    );
}

function One({name}: {name: string}) {
    const request = {method: 'GET', path: pathOf(name)};
    const call = useCall<FlagInfo>(request, refreshMs);
    const history = useCall<{changes: FlagChange[]}>(call.value ? {method: 'GET', path: `${request.path}/history`} : null);
    useChange([call.value?.revision], history.again);
    if (call.error?.status === 404) {
        return <><Title text="There is no such flag" /><p><a href="#/flags">All flags</a></p></>;
    }
    const info = call.value;
    return (
        <>
            <Title text={name}>
                <AsCode request={request} />
                {info && may('maintain') && (
                    <>
                        {info.returned_to && (
                            <Act look="main" request={put(info, {...info.flag, round: (info.flag.round ?? 0) + 1})} said={`The rollback of ${name} has ended.`} done={call.again}>Roll out again</Act>
                        )}
                        <Switch info={info} done={call.again} />
                        <Edit info={info} done={call.again} />
                        <Ask label="Delete" title={`Delete the flag ${name}?`} send="Delete" danger said={`The flag ${name} is deleted.`} request={() => ({method: 'DELETE', path: request.path})} done={() => (location.hash = '#/flags')}>
                            <p>Programs then use their own default.</p>
                        </Ask>
                    </>
                )}
            </Title>
            <Answer call={call}>
                {(value) => (
                    <>
                        <p class="lead">{value.flag.description && <>{value.flag.description}<br /></>}<State info={value} /></p>
                        {value.returned_to && (
                            <p class="trouble">A guard has given {value.returned_to} to everybody. {history.value?.changes.find(({action}) => action === 'rolled_back')?.reason}</p>
                        )}
                        <Variants info={value} done={call.again} />
                        <Plan info={value} />
                        <Try info={value} />
                        <section>
                            <h2>History</h2>
                            <Answer call={history}>{({changes}) => <History info={value} changes={changes} done={call.again} />}</Answer>
                        </section>
                    </>
                )}
            </Answer>
        </>
    );
}

function Variants({info, done}: {info: FlagInfo; done: () => void}) {
    const {flag} = info;
    const shares = sharesOf(info);
    const round = info.returned_to ? (flag.round ?? 0) + 1 : flag.round; // only a new round ends a rollback
    const forAll = (variant: string) => put(info, {description: flag.description, variants: flag.variants, default_variant: variant, round});
    return (
        <section>
            <h2>Variants</h2>
            <table>
                <thead><tr><th scope="col">Name</th><th scope="col">Value</th><th scope="col" class="number">Share</th><th scope="col"><span class="hidden">Actions</span></th></tr></thead>
                <tbody>
                    {Object.entries(flag.variants).map(([variant, value]) => (
                        <tr key={variant}>
                            <th scope="row">{variant} {variant === flag.default_variant && <span class="badge">default</span>}</th>
                            <td><code>{JSON.stringify(value)}</code></td>
                            <td class="number">{shares.get(variant) ?? 0} %</td>
                            <td class="number">
                                {may('maintain') && (shares.get(variant) !== 100 || !!flag.rules?.length) && (
                                    <Ask label="Give to all" title={`Give ${variant} to all subjects?`} send="Give to all" said={`All subjects get ${variant}.`} request={() => forAll(variant)} done={done}>
                                        <p>It becomes the default. The flag loses its rules, shares, rollout and guards, which the history can restore.</p>
                                    </Ask>
                                )}
                            </td>
                        </tr>
                    ))}
                </tbody>
            </table>
        </section>
    );
}

/** The rules, the rollout and the guards. */
function Plan({info: {flag: {rules = [], rollout, guards = [], disabled}, step, step_since: since, returned_to: returned}}: {info: FlagInfo}) {
    const isNow = (i: number) => i === step && !returned && !disabled;
    return (
        <>
            {rules.length > 0 && (
                <section>
                    <h2>Rules</h2>
                    <ol class="chain">{rules.map(({filter, variant}, i) => <li key={i}><strong>{variant}</strong> if <code>{plain(filter)}</code></li>)}</ol>
                </section>
            )}
            {rollout && (
                <section>
                    <h2>Rollout of {rollout.variant}</h2>
                    <ol class="chain">
                        {rollout.steps.map(({percent, duration_seconds: seconds}, i) => (
                            <li key={i} aria-current={isNow(i) ? 'step' : undefined}>
                                {percent} %{seconds && ` for ${duration(1000 * seconds)}`}{isNow(i) && <>: the current step, began <When time={since} /></>}
                            </li>
                        ))}
                    </ol>
                </section>
            )}
            {guards.length > 0 && (
                <section>
                    <h2>Guards</h2>
                    <ul class="chain">
                        {guards.map(({metric, max, baseline, window_seconds: seconds, min_outcomes: outcomes, return_to: safe}, i) => (
                            <li key={i}>
                                Everybody gets <strong>{safe}</strong> if the mean of <code>{metric}</code> exceeds {baseline && `that of ${baseline} by `}{plain(max)}
                                {seconds && ` within ${duration(1000 * seconds)}`}{outcomes && `, after at least ${counted(outcomes, 'outcome')}`}.
                            </li>
                        ))}
                    </ul>
                </section>
            )}
        </>
    );
}

const reasons: Record<string, string> = {
    STATIC: 'because no rule or share applies',
    TARGETING_MATCH: 'because a rule matches',
    SPLIT: 'because of the shares',
};

/** Shows what a subject gets. */
function Try({info}: {info: FlagInfo}) {
    const [subject, setSubject] = useState('');
    const [attributes, setAttributes] = useState('');
    const context = objectIn(attributes);
    const request = subject && typeof context !== 'string'
        ? {method: 'POST', path: `/ofrep/v1/evaluate${pathOf(info.name)}`, body: {context: {targetingKey: subject, ...context}}}
        : null;
    const result = useCall<{variant?: string; value?: Json; reason: string}>(request);
    useChange([info.revision], result.again);
    return (
        <section aria-label="What would a subject get?">
            <h2>What would a subject get?</h2>
            <div class="row">
                <input aria-label="Subject" placeholder="The id of a customer, for example" value={subject} onInput={(event) => setSubject(event.currentTarget.value)} />
                <input aria-label="Attributes" class="json" placeholder={'{"plan": "pro"}'} value={attributes} onInput={(event) => setAttributes(event.currentTarget.value)} />
                {request && <AsCode request={request} />}
            </div>
            {typeof context === 'string' && <p class="quiet">The attributes must be a JSON object.</p>}
            {request && (
                <Answer call={result}>
                    {({variant, value, reason}) => (
                        <p role="status">{value === undefined ? 'The flag has no value, so the program uses its own default.' : <>It gets <strong>{variant}</strong>, <code>{JSON.stringify(value)}</code>{!info.returned_to && <>, {reasons[reason] ?? reason}</>}.</>}</p>
                    )}
                </Answer>
            )}
        </section>
    );
}

const actions = {put: 'saved', deleted: 'deleted', advanced: 'next step', rolled_back: 'rolled back'};

function History({info, changes, done}: {info: FlagInfo; changes: FlagChange[]; done: () => void}) {
    const inEffect = changes.find(({flag}) => flag);
    return (
        <>
            <table>
                <thead><tr><th scope="col">Change</th><th scope="col">When</th><th scope="col" class="wide">By</th><th scope="col"><span class="hidden">Actions</span></th></tr></thead>
                <tbody>
                    {changes.slice(0, changesShown).map(({revision, action, reason, at, by, flag}) => (
                        <tr key={revision}>
                            <th scope="row">{revision}: {actions[action]}{reason && <small>{reason}</small>}</th>
                            <td><When time={at} /></td>
                            <td class="wide">{by === 'none' ? '–' : by}</td>
                            <td class="number">
                                {flag && revision !== inEffect?.revision && may('maintain') && (
                                    <Ask label="Restore" title={`Restore revision ${revision}?`} send="Restore" said={`${info.name} is as in revision ${revision}.`} request={() => put(info, flag)} done={done}>
                                        <pre tabIndex={0} aria-label={`Revision ${revision}`}>{pretty(flag as Json)}</pre>
                                    </Ask>
                                )}
                            </td>
                        </tr>
                    ))}
                </tbody>
            </table>
            {changes.length > changesShown && <p class="quiet">These are the newest {changesShown} changes.</p>}
        </>
    );
}

/** A button that opens the form for a flag or, without one, for a new flag. */
function Edit({info, done}: {info?: FlagInfo; done: (name: string) => void}) {
    const [open, setOpen] = useState(false);
    return (
        <>
            <button type="button" class={info ? '' : 'main'} onClick={() => setOpen(true)}>{info ? 'Edit' : 'New flag'}</button>
            {open && <FlagForm info={info} close={() => setOpen(false)} done={done} />}
        </>
    );
}

const example: Flag = {variants: {off: false, on: true}, default_variant: 'off', split: [{variant: 'on', percent: 10}]};

function FlagForm({info, close, done}: {info?: FlagInfo; close: () => void; done: (name: string) => void}) {
    const [before] = useState(info); // the server refuses the form if somebody changes the flag meanwhile
    const {description: oldDescription = '', ...oldSettings} = before?.flag ?? example;
    const [name, setName] = useState(before?.name ?? '');
    const [description, setDescription] = useState(oldDescription);
    const [text, setText] = useState(pretty(oldSettings as Json));
    const request = () => {
        const settings = objectIn(text, 'The settings');
        if (!name || typeof settings === 'string') {
            return name ? settings as string : 'Give the flag a name.';
        }
        return {method: 'PUT', path: pathOf(name), body: {description: description || undefined, ...settings}, version: before?.revision ?? 0};
    };
    return (
        <Form title={before ? `Edit ${name}` : 'New flag'} send="Save" said={`The flag ${name} is saved.`} request={request} close={close} done={() => done(name)}>
            {!before && <Field label="Name"><input value={name} onInput={(event) => setName(event.currentTarget.value)} /></Field>}
            <Field label="Description"><input value={description} onInput={(event) => setDescription(event.currentTarget.value)} /></Field>
            <Field label="Settings" hint="JSON with variants and default_variant, and if you like rules, split or rollout, and guards">
                <textarea class="json" rows={12} value={text} onInput={(event) => setText(event.currentTarget.value)} />
            </Field>
        </Form>
    );
}
