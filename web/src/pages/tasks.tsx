import {useMemo, useState} from 'preact/hooks';
import {mayTasks, ofTeam, overview, parse, useCall, useChange, useEvents, type Request} from '../api';
import {Answer, When} from '../parts/answer';
import {Act, Ask, Field, Form} from '../parts/ask';
import {AsCode} from '../parts/code';
import {TaskBadge} from '../parts/run';
import {Title} from '../parts/title';
import {Trades} from '../parts/trades';
import {unfinished, Versions} from '../parts/versions';
import {place, setQuery, taskLink} from '../router';
import type {Json, QueueVersion, Status, Task} from '../types';
import {count, counted, duration, ended, errorText, failedAttempts, isParked, objectIn, plain, statuses, taskTitle, taskWords} from '../words';

const pageSize = 100;
const pageSizeMax = 1000;
const queueRefreshMs = 5000; // no event says that a task has stalled
const runsRefreshMs = 3000; // nor that it has stored a step

type Queue = {
    name: string;
    config: {paused?: boolean; max_in_flight: number; lease_seconds: number; max_attempts: number; max_depth: number; result_ttl_seconds: number; routing: {min_similarity: number; fallback: string; spill_over?: boolean}};
    counts: Partial<Record<Status, number>>;
    agents: number;
    oldest_ms: number;
    stalled?: string;
    learning_limit?: string;
    dead_letter_warning?: string;
    delayed_until?: string;
    versions?: QueueVersion[];
};

/** The first task of each run, the newest first. */
export const Runs = () => <Tasks names={place.value.query.getAll('queue')} runs />;

/** The tasks of a queue, or of all queues, the newest first. */
export default function Tasks({names: [queue], runs}: {names: string[]; runs?: boolean}) {
    const {query} = place.value;
    const status = query.get('status') ?? '';
    const [size, setSize] = useState(pageSize);
    const [chosen, setChosen] = useState<Set<string>>(new Set());
    const filter = useMemo(() => conditionIn(query.get('where') ?? ''), [query.get('where')]);
    const must = [filter, runs && {is_empty: {key: 'parent_id'}}, status === 'parked' && {key: 'parked', match: {value: true}}].filter(Boolean);
    const selection = {queue, status: status ? status.replace('parked', 'queued').split(' ') : undefined, filter: must.length ? {must} : undefined};
    const [after, setAfter] = useState<string>();
    useChange([JSON.stringify(selection)], () => setAfter(undefined));
    const request: Request = {method: 'POST', path: ofTeam('/tasks/scroll'), body: {...selection, limit: size, after}};
    const tasks = useCall<{tasks: Task[]; next_after: string | null}>(request, runs ? runsRefreshMs : 0);
    const info = useCall<Queue>(queue === undefined || runs ? null : {method: 'GET', path: ofTeam(`/queues/${encodeURIComponent(queue)}`)}, queueRefreshMs);
    const queues = useCall<{queues: Queue[]}>(runs ? {method: 'GET', path: ofTeam('/queues')} : null, queueRefreshMs);
    const refresh = () => {
        tasks.again();
        info.again();
    };
    useEvents(runs ? null : ofTeam(queue === undefined ? '/events' : `/events?queue=${encodeURIComponent(queue)}`), refresh);
    const [submitting, setSubmitting] = useState(query.get('submit') !== null);
    const next = tasks.value?.next_after;
    const selected = tasks.value?.tasks.filter(({task_id}) => chosen.has(task_id)) ?? [];
    return (
        <>
            <Title text={runs ? 'Runs' : queue ?? 'Tasks'}>
                {mayTasks('write', queue) && <button type="button" class="main" onClick={() => setSubmitting(true)}>Submit a task</button>}
                {info.value && <QueueActions queue={info.value} done={refresh} />}
            </Title>
            {submitting && (
                <Submit
                    queue={queue}
                    close={() => {
                        setSubmitting(false);
                        setQuery({submit: ''});
                    }}
                    done={refresh}
                />
            )}
            {info.value && <QueueState queue={info.value} />}
            {info.value?.delayed_until && (
                <p class="warning">A worker has delayed the whole queue, as after a provider's rate limit. It continues <When time={info.value.delayed_until} />.</p>
            )}
            {info.value?.stalled && <p class="warning">No agent takes {info.value.stalled}.</p>}
            {info.value?.dead_letter_warning && <p class="warning">In this queue, {info.value.dead_letter_warning}.</p>}
            {info.value?.learning_limit && <p class="quiet">Learning is at a limit: {info.value.learning_limit}.</p>}
            <Versions queues={info.value ? [info.value] : queues.value?.queues.filter(({name}) => name === (queue ?? name)) ?? []} />
            {info.value && mayTasks('read') && <Trades queue={info.value.name} />}
            <div class="row">
                <select aria-label="Status" value={status} onChange={(event) => setQuery({status: event.currentTarget.value})}>
                    <option value="">every status</option>
                    <option value="queued scheduled blocked input_required">waiting</option>
                    <option value={unfinished}>unfinished</option>
                    <option value="parked">parked</option>
                    {Object.entries(statuses).map(([value, label]) => <option key={value} value={value}>{label}{info.value && `: ${count(info.value.counts[value as Status] ?? 0)}`}</option>)}
                </select>
                {(queue === undefined || runs) && (
                    <select aria-label="Queue" value={queue ?? ''} onChange={({currentTarget: {value}}) => runs ? setQuery({queue: value}) : (location.hash = taskLink('queues', value))}>
                        <option value="">every queue</option>
                        {overview.value.value?.queues.map(({name}) => <option key={name}>{name}</option>)}
                    </select>
                )}
                <input
                    type="search"
                    aria-label="A field and its value"
                    placeholder="payload.user = ada"
                    value={query.get('where') ?? ''}
                    onInput={(event) => setQuery({where: event.currentTarget.value})}
                />
                <AsCode request={request} />
            </div>
            {selected.length > 0 && <Chosen tasks={selected} done={() => setChosen(new Set())} refresh={refresh} />}
            <Answer call={tasks}>
                {({tasks: list}) => list.length === 0 ? (
                    <p class="empty">{next ? 'None of the tasks that the server has looked at so far is like this.' : status || filter || after ? 'No task is like this.' : 'There are no tasks. Submit one, or let a program do it.'}</p>
                ) : (
                    <table class="tasks">
                        <thead>
                            <tr>
                                {mayTasks('maintain', queue) && <th scope="col"><span class="hidden">Choose</span></th>}
                                <th scope="col">{runs ? 'Run' : 'Task'}</th><th scope="col">Status</th>
                                {queue === undefined && <th scope="col" class="wide">Queue</th>}
                                <th scope="col" class="wide">{runs ? 'Version' : 'Agent'}</th><th scope="col" class="wide">Submitted</th>
                            </tr>
                        </thead>
                        <tbody>
                            {list.map((task) => (
                                <tr key={task.task_id}>
                                    {mayTasks('maintain', queue) && (
                                        <td>
                                            <input
                                                type="checkbox"
                                                aria-label={`Choose ${taskTitle(task)}`}
                                                checked={chosen.has(task.task_id)}
                                                onChange={(event) => setChosen((old) => {
                                                    const all = new Set(old);
                                                    event.currentTarget.checked ? all.add(task.task_id) : all.delete(task.task_id);
                                                    return all;
                                                })}
                                            />
                                        </td>
                                    )}
                                    <th scope="row">
                                        <a href={taskLink('tasks', task.task_id)}>{taskTitle(task)}</a>
                                        <Particulars task={task} />
                                        {task.error && task.status !== 'completed' && <small>{errorText(task.error)}</small>}
                                        {task.waiting_reason && !isParked(task) && <small>{task.waiting_reason}</small>}
                                    </th>
                                    <td>
                                        <TaskBadge task={task} />
                                        {!!task.steps && <small>{counted(task.steps, 'step')}</small>}
                                        {failedAttempts(task) > (task.status === 'failed' ? 1 : 0) && <small>{counted(failedAttempts(task), 'failed attempt')}</small>}
                                    </td>
                                    {queue === undefined && <td class="wide queue">{task.queue ? <a href={taskLink('queues', task.queue)}>{task.queue}</a> : 'deleted'}</td>}
                                    <td class="wide">{(runs ? task.version : task.agent_id) ?? '–'}</td>
                                    <td class="wide"><When time={task.created_at} /></td>
                                </tr>
                            ))}
                        </tbody>
                    </table>
                )}
            </Answer>
            {(after || next) && (
                <p class="row">
                    {after && <button type="button" onClick={() => setAfter(undefined)}>The newest</button>}
                    {/* With a filter, the server may stop before a page is full. */}
                    {next && (tasks.value?.tasks.length === size && size < pageSizeMax
                        ? <button type="button" onClick={() => setSize(Math.min(pageSizeMax, size * 3))}>More</button>
                        : <button type="button" onClick={() => setAfter(next)}>Older</button>)}
                </p>
            )}
        </>
    );
}

/** Reads a condition such as payload.user = ada, or returns undefined while it is not complete. */
function conditionIn(text: string) {
    const [, key, value] = text.match(/^\s*([^=]+?)\s*=\s*(.+?)\s*$/) ?? [];
    if (!key || !value) {
        return undefined;
    }
    let exact: Json = value;
    try {
        const parsed = parse(value);
        exact = typeof parsed === 'object' && !JSON.isRawJSON(parsed) ? value : parsed;
    } catch {
        // It is a text without quotes.
    }
    return {key, match: {value: exact}};
}

/** What can be done with the chosen tasks. */
function Chosen({tasks, done, refresh}: {tasks: Task[]; done: () => void; refresh: () => void}) {
    const ids = tasks.map(({task_id}) => task_id);
    const queues = [...new Set(tasks.map(({queue}) => queue))];
    const failed = tasks.filter(({status}) => status === 'failed').map(({task_id}) => task_id);
    const open = tasks.filter((task) => !ended(task)).length;
    const after = () => {
        done();
        refresh();
    };
    return (
        <div class="row chosen-tasks" role="group" aria-label="The chosen tasks">
            <strong>{counted(tasks.length, 'task')} chosen</strong>
            {failed.length > 0 && queues.length === 1 && (
                <Act request={{method: 'POST', path: ofTeam(`/queues/${encodeURIComponent(queues[0]!)}/dead_letters/redrive`), body: {task_ids: failed}}} said={`${counted(failed.length, 'task')} got new attempts.`} done={after}>
                    Redrive {failed.length}
                </Act>
            )}
            {failed.length > 0 && queues.length > 1 && <span class="quiet">To redrive them, choose tasks of one queue.</span>}
            {open > 0 && (
                <Act request={{method: 'POST', path: ofTeam('/tasks/change'), body: {select: {queue: queues.length === 1 ? queues[0] : undefined, filter: {must: [{key: 'task_id', match: {any: ids}}]}}, action: 'cancel'}}} said={`${counted(open, 'task')} cancelled.`} done={after}>
                    Cancel {open}
                </Act>
            )}
            <button type="button" class="plain" onClick={done}>Choose none</button>
        </div>
    );
}

function QueueState({queue: {counts, agents, oldest_ms: oldest, config}}: {queue: Queue}) {
    return (
        <p class="lead">
            {isPaused(config) && <><strong>The queue is paused.</strong> </>}
            {counted(counts.queued ?? 0, 'task')} {counts.queued === 1 ? 'waits' : 'wait'} for an agent, {count(counts.running ?? 0)} running.{' '}
            {oldest > 0 && <>The oldest has waited {duration(oldest)}. </>}
            {agents === 0 ? <strong>No agent serves this queue.</strong> : <a href={taskLink('agents')}>{counted(agents, 'agent')}</a>}
        </p>
    );
}

function isPaused(config: Queue['config']) {
    return config.paused === true || config.max_in_flight === 0;
}

type QueueNumber = 'lease_seconds' | 'max_attempts' | 'max_depth' | 'result_ttl_seconds';
type QueueEdits = {[key in QueueNumber]?: number} & {routing?: {min_similarity?: number; fallback?: string; spill_over?: boolean}};

function QueueActions({queue: {name, config, counts}, done}: {queue: Queue; done: () => void}) {
    const path = ofTeam(`/queues/${encodeURIComponent(name)}`);
    const paused = isPaused(config);
    // The request names only what the user has edited, so that it undoes nobody else's change.
    const [edits, setEdits] = useState<QueueEdits>({});
    const settings = {...config, ...edits, routing: {...config.routing, ...edits.routing}};
    const editRouting = (routing: QueueEdits['routing']) => setEdits({...edits, routing: {...edits.routing, ...routing}});
    const saved = () => {
        setEdits({});
        done();
    };
    const [typed, setTyped] = useState('');
    const number = (label: string, hint: string, key: QueueNumber) => (
        <Field label={label} hint={hint}>
            <input type="number" min="1" value={settings[key]} onInput={(event) => setEdits({...edits, [key]: Number(event.currentTarget.value)})} />
        </Field>
    );
    return (
        <>
            {!!counts.failed && mayTasks('maintain', name) && (
                <Ask
                    label={`Redrive ${count(counts.failed)} failed`}
                    title={`Give ${counted(counts.failed, 'failed task')} new attempts?`}
                    send="Redrive"
                    said={({redriven}: {redriven: number}) => `${counted(redriven, 'task')} got new attempts.`}
                    request={() => ({method: 'POST', path: `${path}/dead_letters/redrive`, body: {}})}
                    done={done}
                />
            )}
            {mayTasks('maintain') && (
                <>
                    <Act request={{method: 'PATCH', path, body: {paused: !paused}}} said={paused ? `${name} continues.` : `${name} is paused. Running tasks go on.`} done={done}>
                        {paused ? 'Continue' : 'Pause'}
                    </Act>
                    <Ask
                        label="Settings"
                        title={`Settings of ${name}`}
                        send="Save"
                        said={`${name} has new settings.`}
                        done={saved}
                        request={() => ({method: 'PATCH', path, body: edits})}
                    >
                        <div class="fields">
                            {number('Lease', 'seconds that an agent has for a task', 'lease_seconds')}
                            {number('Attempts', 'before a task fails', 'max_attempts')}
                            {number('Waiting tasks', 'from which clients should slow down', 'max_depth')}
                            {number('Keep ended tasks', 'seconds; dead letters stay', 'result_ttl_seconds')}
                        </div>
                        <Field label={`Least similarity: ${settings.routing.min_similarity}`} hint="that an agent needs to get a task">
                            <input type="range" min="0" max="1" step="0.01" value={settings.routing.min_similarity} onInput={(event) => editRouting({min_similarity: Number(event.currentTarget.value)})} />
                        </Field>
                        <Field label="If the agents that fit are busy">
                            <select value={settings.routing.spill_over ? 'spill' : 'wait'} onChange={(event) => editRouting({spill_over: event.currentTarget.value === 'spill'})}>
                                <option value="wait">the task waits for them</option>
                                <option value="spill">it spills over to other trades</option>
                            </select>
                        </Field>
                        <Field label="If no agent is near enough" hint="wait, any, reject, queue:NAME or agent:ID">
                            <input value={settings.routing.fallback} onInput={(event) => editRouting({fallback: event.currentTarget.value})} />
                        </Field>
                    </Ask>
                </>
            )}
            {mayTasks('manage') && (
                <Ask
                    label="Delete"
                    title={`Delete the queue ${name}?`}
                    send="Delete"
                    danger
                    said={`The queue ${name} is deleted.`}
                    done={() => (location.hash = taskLink('tasks'))}
                    request={() => typed === name ? {method: 'DELETE', path: `${path}?force=true`} : `Type ${name} to delete the queue.`}
                >
                    <p>Its unfinished tasks fail.</p>
                    <Field label={`Type ${name}`}><input autocomplete="off" value={typed} onInput={(event) => setTyped(event.currentTarget.value)} /></Field>
                </Ask>
            )}
        </>
    );
}

/** The form for a new task. */
function Submit({queue: given, close, done}: {queue?: string; close: () => void; done: () => void}) {
    const [queue, setQueue] = useState(given ?? overview.value.value?.queues[0]?.name ?? '');
    const [text, setText] = useState('');
    const [payload, setPayload] = useState('');
    const [type, setType] = useState('');
    const [priority, setPriority] = useState('normal');
    return (
        <Form
            title="Submit a task"
            send="Submit"
            said="The task is in the queue."
            close={close}
            done={done}
            request={() => {
                const parsed = payload.trim() ? objectIn(payload) : undefined;
                if (typeof parsed === 'string' || !queue) {
                    return queue ? parsed as string : 'Name a queue.';
                }
                return {
                    method: 'POST',
                    path: ofTeam(`/queues/${encodeURIComponent(queue)}/tasks`),
                    body: {text: text || undefined, type: type || undefined, payload: parsed, priority: priority === 'normal' ? undefined : priority},
                };
            }}
        >
            {given === undefined && (
                <Field label="Queue" hint="A new name makes a new queue.">
                    <input list="queues" value={queue} onInput={(event) => setQueue(event.currentTarget.value)} />
                    <datalist id="queues">{overview.value.value?.queues.map(({name}) => <option key={name} value={name} />)}</datalist>
                </Field>
            )}
            <Field label="What is it about?" hint="The task goes to the agent whose description is nearest. Without a text, any agent may get it."><textarea rows={2} value={text} onInput={(event) => setText(event.currentTarget.value)} /></Field>
            <Field label="Payload" hint="A JSON object for the agent"><textarea class="json" rows={4} placeholder={'{"issue": 17}'} value={payload} onInput={(event) => setPayload(event.currentTarget.value)} /></Field>
            <div class="fields">
                <Field label="Type"><input value={type} onInput={(event) => setType(event.currentTarget.value)} /></Field>
                <Field label="Priority">
                    <select value={priority} onChange={(event) => setPriority(event.currentTarget.value)}>{['high', 'normal', 'low'].map((one) => <option key={one}>{one}</option>)}</select>
                </Field>
            </div>
        </Form>
    );
}

const payloadShown = 100; // characters

/** The line below a task's title, with what that title lacks: the function, or the payload. */
function Particulars({task}: {task: Task}) {
    const text = taskWords(task) ? task.function ?? task.type : plain(task.payload ?? undefined).slice(0, payloadShown);
    return text ? <small><code>{text}</code></small> : null;
}
