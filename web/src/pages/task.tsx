import {useState} from 'preact/hooks';
import {mayRemember, mayTasks, ofTeam, overview, parse, useCall, useEvents} from '../api';
import {Answer, When} from '../parts/answer';
import {Act, Field} from '../parts/ask';
import {Bars} from '../parts/bars';
import {Title} from '../parts/title';
import {Text} from '../parts/text';
import {Reassign} from '../parts/trades';
import {Value} from '../parts/value';
import {link, taskLink} from '../router';
import type {Attempt, Decision, Json, Memory, Task} from '../types';
import {duration, plain, taskTitle} from '../words';
import {ended, statuses} from './tasks';

/** One task: what happened to it, why, and what came of it. */
export default function TaskPage({names: [id = '']}: {names: string[]}) {
    const path = ofTeam(`/tasks/${encodeURIComponent(id)}`);
    const task = useCall<Task>({method: 'GET', path});
    const mayRoute = mayTasks('read');
    const decisions = useCall<{decisions: Decision[]}>(task.value && mayRoute ? {method: 'GET', path: `${path}/route`} : null);
    const refresh = () => {
        task.again();
        decisions.again();
    };
    useEvents(task.value && !ended(task.value) ? `${path}/events` : null, refresh);
    if (task.error?.status === 404) {
        return (
            <>
                <Title text="This task is not kept any more" />
                <p>{submitted(id)}Ended tasks are deleted after a day, unless the settings of their queue say otherwise.</p>
                <p><a href={taskLink('tasks')}>Other tasks</a></p>
            </>
        );
    }
    return (
        <Answer call={task}>
            {(value) => (
                <>
                    <Title text={taskTitle(value)}><Actions task={value} path={path} done={refresh} /></Title>
                    <p class="lead">
                        <span class={`badge ${value.status}`}>{statuses[value.status]}</span>
                        submitted <When time={value.created_at} /> to {value.queue ? <a href={taskLink('queues', value.queue)}>{value.queue}</a> : 'a queue that was deleted'}
                        {value.agent_id && <>, {ended(value) ? 'done by' : 'with'} <a href={`${taskLink('agents')}?agent=${encodeURIComponent(value.agent_id)}`}>{value.agent_id}</a></>}
                        {!value.durable && ', only in memory'}
                    </p>
                    {value.cancel_requested && !ended(value) && <p class="warning">The agent was asked to stop.</p>}
                    <Waiting task={value} />
                    {value.status === 'input_required' && <Question key={value.attempt} task={value} path={path} done={refresh} />}
                    <Timeline task={value} />
                    <section>
                        <h2>Why this agent?</h2>
                        {!mayRoute ? <p>Your key does not open the decisions.</p> : (
                            <Answer call={decisions}>
                                {({decisions: list}) => list.length === 0 ? <p>{value.attempt ? 'The server had no choice to make: only one agent could have the task, or none had a description.' : 'No agent has had the task yet.'}</p> : (
                                    <>{[...list].reverse().map((decision) => <Choice key={decision.attempt} decision={decision} />)}</>
                                )}
                            </Answer>
                        )}
                    </section>
                    <Outcome task={value} />
                    <section>
                        <h2>The task itself</h2>
                        {value.text && <Text text={value.text} />}
                        {value.payload !== undefined && <Value label="Payload" value={value.payload} />}
                        <details><summary>All fields</summary><Value label="The whole task" value={value as unknown as Json} /></details>
                    </section>
                </>
            )}
        </Answer>
    );
}

/** Says when a task was submitted that the server does not know any more: its id begins with the time. */
function submitted(id: string) {
    const time = Number.parseInt(id.replaceAll('-', '').slice(0, 12), 16);
    return /^[0-9a-f-]{36}$/.test(id) && time < Date.now() ? `It was submitted on ${new Date(time).toLocaleString('en')}. ` : '';
}

function Actions({task, path, done}: {task: Task; path: string; done: () => void}) {
    return (
        <>
            {task.status === 'failed' && mayTasks('maintain', task.queue) && (
                <Act look="main" request={{method: 'POST', path: ofTeam(`/queues/${encodeURIComponent(task.queue)}/dead_letters/redrive`), body: {task_ids: [task.task_id]}}} said="The task got new attempts." done={done}>Redrive</Act>
            )}
            {!ended(task) && mayTasks('write') && <Reassign task={task} done={done} />}
            {!ended(task) && mayTasks('write', task.queue) && <Act request={{method: 'POST', path: `${path}/cancel`}} said="The task is cancelled, or its agent was asked to stop." done={done}>Cancel</Act>}
        </>
    );
}

/** Explains why a task has no agent yet. */
function Waiting({task}: {task: Task}) {
    const asks = task.status === 'queued' && task.text && mayTasks('read');
    const route = useCall<Decision>(asks ? {method: 'POST', path: ofTeam('/route'), body: {queue: task.queue, text: task.text, tags: task.tags, agent_id: task.pinned_agent_id}} : null, 5000);
    if (!['queued', 'scheduled', 'blocked'].includes(task.status)) {
        return null;
    }
    return (
        <section>
            <h2>Why does it wait?</h2>
            {task.status === 'blocked' ? (
                <>
                    <p>It begins when these tasks have ended:</p>
                    <ul>{task.depends_on?.map((id) => <li key={id}><Other id={id} /></li>)}</ul>
                </>
            ) : task.status === 'scheduled' ? (
                <p>It begins {task.run_at ? <When time={task.run_at} /> : 'later'}{task.error && ', because the last attempt failed'}.</p>
            ) : <p>{task.waiting_reason ? `The server says: ${task.waiting_reason}.` : 'No agent has asked for it yet.'}</p>}
            {route.value && route.value.candidates.length > 0 && <Bars decision={route.value} />}
        </section>
    );
}

function Other({id}: {id: string}) {
    const other = useCall<Task>({method: 'GET', path: ofTeam(`/tasks/${id}`)});
    return (
        <a href={taskLink('tasks', id)}>
            {other.value ? <>{taskTitle(other.value)} <span class={`badge ${other.value.status}`}>{statuses[other.value.status]}</span></> : id}
        </a>
    );
}

/**
 * The question of the agent, with a field for the answer. Like `vectord tasks answer`, it sends
 * valid JSON as it is, and anything else as a text.
 */
function Question({task, path, done}: {task: Task; path: string; done: () => void}) {
    const [answer, setAnswer] = useState('');
    const asked = task.input_request as {question?: Json} | undefined;
    let response: Json = answer;
    try {
        response = parse(answer);
    } catch {
        // It is a text.
    }
    return (
        <section class="question">
            <h2>The agent asks</h2>
            <blockquote>{plain(asked?.question ?? task.input_request)}</blockquote>
            {mayTasks('write', task.queue) && (
                <>
                    <Field label="Your answer" hint="A text, or JSON"><textarea rows={2} value={answer} onInput={(event) => setAnswer(event.currentTarget.value)} /></Field>
                    <Act look="main" request={{method: 'POST', path: `${path}/input`, body: {response, attempt: task.attempt}}} said="The agent gets your answer." done={done}>Answer</Act>
                </>
            )}
        </section>
    );
}

/** When the task waited, and when which agent had it. */
function Timeline({task}: {task: Task}) {
    const [attempts, begin] = [task.attempts ?? [], new Date(task.created_at).getTime()];
    const end = ended(task) ? new Date(task.updated_at).getTime() : Date.now();
    const all = Math.max(1, end - begin);
    const time = (attempt: Attempt) => {
        const from = new Date(attempt.started_at).getTime();
        return {from, took: (attempt.ended_at ? new Date(attempt.ended_at).getTime() : end) - from};
    };
    if (!attempts.length) {
        return null;
    }
    return (
        <section>
            <h2>What happened</h2>
            <ol class="timeline">
                <li>
                    <span>waited for an agent</span>
                    <span class="track" aria-hidden="true"><i style={{left: '0%', width: `${(100 * Math.max(0, time(attempts[0]!).from - begin)) / all}%`}} /></span>
                    <span class="number">{duration(Math.max(0, time(attempts[0]!).from - begin))}</span>
                </li>
                {attempts.map((attempt) => {
                    const {from, took} = time(attempt);
                    return (
                        <li key={attempt.attempt}>
                            <span>{attempt.agent_id} <span class={`badge ${attempt.outcome}`}>{statuses[attempt.outcome as Task['status']] ?? attempt.outcome.replace('_', ' ')}</span></span>
                            <span class="track" aria-hidden="true"><i class={attempt.outcome} style={{left: `${Math.min(99, (100 * (from - begin)) / all)}%`, width: `${(100 * took) / all}%`}} /></span>
                            <span class="number">{duration(took)}</span>
                            {attempt.error && <small>{attempt.error.message || attempt.error.code}</small>}
                        </li>
                    );
                })}
            </ol>
        </section>
    );
}

function Choice({decision}: {decision: Decision}) {
    const {agent_id: agent, threshold, policy, fallback, candidates, at, attempt} = decision;
    return (
        <>
            <p>
                {agent ? <>The server chose <strong>{agent}</strong></> : 'The server chose nobody'}
                {at && <> <When time={at} /></>}{attempt && attempt > 1 && ` for attempt ${attempt}`}.{' '}
                {threshold > 0 && `An agent needed a similarity of ${threshold.toFixed(2)}. `}
                {fallback ? `Nobody was near enough, so the rule “${fallback}” decided.` : policies[policy]}
            </p>
            {candidates.length > 0 && <Bars decision={decision} />}
        </>
    );
}

const policies: Record<string, string> = {
    nearest_then_least_loaded: 'In the trade that fits best, the least busy agent gets the task.',
    nearest: 'The one that fits best gets the task.',
    least_loaded: 'Among those near enough, the least busy one gets the task.',
    round_robin: 'Agents that are near enough take turns.',
    weighted: 'Similarity and load count together.',
};

const smallCollection = 50_000; // points that the server can look through without an index

/** The result, the memories and the tasks that followed. */
function Outcome({task}: {task: Task}) {
    const collections = overview.value.value?.collections.filter(({name}) => mayRemember('read', name)) ?? [];
    const following = useCall<{tasks: Task[]}>({method: 'POST', path: ofTeam('/tasks/scroll'), body: {filter: {must: [{key: 'depends_on[]', match: {value: task.task_id}}]}, limit: 20}});
    return (
        <section>
            <h2>What came of it</h2>
            {task.error && task.status !== 'completed' && <p class="trouble">{task.error.message || task.error.code} <code>{task.error.code}</code></p>}
            {task.result !== undefined && <Value label="Result" value={task.result} />}
            {task.progress !== undefined && !ended(task) && <Value label="Progress" value={task.progress} />}
            {!ended(task) && task.result === undefined && <p>Nothing yet.</p>}
            {ended(task) && collections.map(({name, points}) => points <= smallCollection
                ? <Remembered key={name} collection={name} task={task.task_id} />
                : <p key={name}><a href={`${link('collections', name, 'memories')}?task=${task.task_id}`}>Look for its memories in {name}</a></p>)}
            {!!following.value?.tasks.length && (
                <>
                    <h3>Tasks that waited for it</h3>
                    <ul>{following.value.tasks.map((next) => <li key={next.task_id}><a href={taskLink('tasks', next.task_id)}>{taskTitle(next)}</a> <span class={`badge ${next.status}`}>{statuses[next.status]}</span></li>)}</ul>
                </>
            )}
        </section>
    );
}

function Remembered({collection, task}: {collection: string; task: string}) {
    const found = useCall<{memories: Memory[]}>({
        method: 'POST',
        path: `/collections/${encodeURIComponent(collection)}/memories/list`,
        body: {all_users: true, filter: {must: [{key: 'source_task_id', match: {value: task}}]}, include_superseded: true, limit: 20},
    });
    return found.value?.memories.length ? (
        <>
            <h3>Memories in <a href={`${link('collections', collection, 'memories')}?task=${task}`}>{collection}</a></h3>
            {found.value.memories.map(({id, payload}) => <blockquote key={plain(id)}>{payload.text}</blockquote>)}
        </>
    ) : null;
}
