import {useState} from 'preact/hooks';
import {mayRemember, mayTasks, ofTeam, overview, taskPath, useCall, useChange, useEvents} from '../api';
import type {Memory} from '../memory';
import {Answer, When} from '../parts/answer';
import {Act, Ask} from '../parts/ask';
import {Bars} from '../parts/bars';
import {AsCode} from '../parts/code';
import {Delegations} from '../parts/delegations';
import {Log, Stream, Tail} from '../parts/output';
import {Questions} from '../parts/questions';
import {RunTree, runSummary, TaskBadge} from '../parts/run';
import {isOpen, Now, Rerun, useSteps} from '../parts/steps';
import {Title} from '../parts/title';
import {Folded} from '../parts/text';
import {Reassign} from '../parts/trades';
import {Value} from '../parts/value';
import {link, place, taskLink} from '../router';
import type {Decision, Json, Run, Step, Task, TaskError} from '../types';
import {counted, ended, errorText, isParked, plain, taskTitle} from '../words';

/** No event announces a step, so the page asks again: rarely if the run is large or has ended. */
const runRefreshMs = ({tasks, unfinished}: Run) => Math.max(unfinished > 0 ? 1000 : 10_000, 5 * tasks.length);

/** One task and its run. What needs somebody's attention comes first: an error, or a question. */
export default function TaskPage({names: [id = '']}: {names: string[]}) {
    const path = taskPath(id);
    const task = useCall<Task>({method: 'GET', path});
    const runRequest = {method: 'GET', path: `${path}/run`};
    const run = useCall<Run>(task.value ? runRequest : null, runRefreshMs);
    const refresh = () => {
        task.again();
        run.again();
    };
    useEvents(task.value && !ended(task.value) ? `${path}/events` : null, refresh);
    const tasks = run.value?.tasks ?? [];
    const inRun = tasks.find(({task_id}) => task_id === id);
    const steps = useSteps(run.value && (inRun ?? task.value));
    const changed = inRun?.updated_at;
    useChange([changed], () => changed !== task.value?.updated_at && task.again()); // somebody else may retry an ended task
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
                    <Title text={taskTitle(value)}>
                        <AsCode request={{method: 'GET', path}} />
                        <Actions task={value} run={run.value} steps={steps.steps} done={refresh} />
                    </Title>
                    <Summary task={value} />
                    {!ended(value) && (value.undoing
                        ? <p class="warning">The task was stopped, and now undoes its work.</p>
                        : value.cancel_requested && <p class="warning">The agent was asked to stop.</p>)}
                    {value.error && value.status !== 'completed' && <Failure task={value} error={value.error} tasks={tasks} />}
                    {value.status === 'failed' && <Log task={value} />}
                    <Questions task={value} tasks={tasks} done={refresh} />
                    <Now task={inRun ?? value} steps={steps.steps} done={refresh} />
                    <Waiting task={value} steps={steps.steps} />
                    <Stream task={value} />
                    <Delegations tasks={tasks} />
                    <section aria-label="The run">
                        <div class="row between">
                            <h2>The run {run.value && tasks.length > 1 && <small>{runSummary(run.value)}</small>}</h2>
                            <AsCode request={runRequest} />
                        </div>
                        <Answer call={run}>{(whole) => <RunTree run={whole} current={id} steps={steps} changed={refresh} />}</Answer>
                    </section>
                    {value.status !== 'failed' && <Log task={value} />}
                    <Outcome task={value} />
                    <section>
                        <h2>The task itself</h2>
                        {value.text && <Folded text={value.text} />}
                        {value.payload !== undefined && <Value label="Payload" value={value.payload} />}
                        <details><summary>All fields</summary><Value label="The whole task" value={value as unknown as Json} /></details>
                    </section>
                    {mayTasks('read') && <Routing task={value} />}
                </>
            )}
        </Answer>
    );
}

function Summary({task}: {task: Task}) {
    const name = task.function ?? task.type;
    return (
        <p class="lead">
            <TaskBadge task={task} />
            {name && name !== taskTitle(task) && <><code>{name}</code>, </>}
            submitted <When time={task.created_at} /> to {task.queue ? <a href={taskLink('queues', task.queue)}>{task.queue}</a> : 'a queue that was deleted'}
            {task.parent_id && <> by <a href={taskLink('tasks', task.parent_id)}>its parent</a></>}
            {task.agent_id && <>, {task.status === 'running' ? 'with' : task.status === 'completed' ? 'done by' : 'last with'} <a href={`${taskLink('agents')}?agent=${encodeURIComponent(task.agent_id)}`}>{task.agent_id}</a></>}
            {task.version && <>, version <code>{task.version}</code></>}
            {!!task.unread_messages && `, ${counted(task.unread_messages, 'unread message')}`}
            {!task.durable && ', only in memory'}
        </p>
    );
}

/** The error of a task. If it has failed because a child did, the child's error follows. */
function Failure({task, error, tasks}: {task: Task; error: TaskError; tasks: Task[]}) {
    const isFinal = task.status === 'failed';
    const parent = tasks.find(({task_id}) => task_id === task.parent_id);
    const isChilds = error.code === 'child_failed';
    return (
        <section class={isFinal ? 'failure' : 'failure past'} aria-label="Error">
            {!isFinal && <p class="quiet">{ended(task) ? 'Its last error:' : isParked(task) ? 'The task is parked, because its stored steps do not fit the code:' : 'The task goes on after this error:'}</p>}
            <h2>{errorText(error)}</h2>
            {error.step && <p>in the step <strong>{error.step}</strong></p>}
            {error.traceback && (isFinal && !isChilds
                ? <Traceback label="Traceback" text={error.traceback} />
                : <details><summary>Traceback</summary><Traceback label="Traceback" text={error.traceback} /></details>)}
            {isParked(task) && <p>It continues when a worker of another version takes it. You can also rerun it from the first step that does not fit.</p>}
            {isFinal && isChilds && <Cause task={task} />}
            {isFinal && parent?.status === 'failed' && parent.error?.code === 'child_failed' && (
                <p><a href={taskLink('tasks', parent.task_id)}>Its parent</a> has failed, too. Retry the parent to continue both.</p>
            )}
        </section>
    );
}

/** Shows the place of the error first: Python names it last, and other languages first. */
function Traceback({label, text}: {label: string; text: string}) {
    return /^ +File "/m.test(text) ? <Tail label={label}>{text}</Tail> : <pre class="tail" tabIndex={0} aria-label={label}>{text}</pre>;
}

/** Follows the failed steps of a task down to the child whose error is its own. */
function Cause({task}: {task: Task}) {
    const step = useSteps(task).steps.find(({name}) => name === task.error?.step);
    const {value: child} = useCall<Task>(step?.task_id ? {method: 'GET', path: taskPath(step.task_id)} : null); // a run has no tracebacks
    if (!step || child?.status !== 'failed' || !child.error) {
        return null;
    }
    return child.error.code === 'child_failed' ? <Cause task={child} /> : (
        <>
            <h3>It began in the child <a href={taskLink('tasks', child.task_id)}>{step.name}</a>: {errorText(child.error)}</h3>
            {child.error.traceback && <Traceback label="Traceback of the child" text={child.error.traceback} />}
        </>
    );
}

/** Says when a task was submitted that the server does not know any more: its id begins with the time. */
function submitted(id: string) {
    const time = Number.parseInt(id.replaceAll('-', '').slice(0, 12), 16);
    return /^[0-9a-f-]{36}$/.test(id) && time < Date.now() ? `It was submitted on ${new Date(time).toLocaleString('en')}. ` : '';
}

function Actions({task, run, steps, done}: {task: Task; run?: Run; steps: Step[]; done: () => void}) {
    const path = taskPath(task.task_id);
    const redrive = {method: 'POST', path: ofTeam(`/queues/${encodeURIComponent(task.queue)}/dead_letters/redrive`), body: {task_ids: [task.task_id]}};
    return (
        <>
            {task.status === 'failed' && mayTasks('maintain', task.queue) && (
                <Act look="main" request={redrive} said={task.steps ? 'The task goes on. Its completed steps do not run again.' : 'The task got new attempts.'} done={done}>
                    {task.error?.step ? 'Retry from the failed step' : 'Retry'}
                </Act>
            )}
            {isParked(task) && mayTasks('write', task.queue) && (
                <Act request={{method: 'POST', path: `${path}/rerun`, body: {}}} said="A worker of any version tries the task again, with all its steps." done={done}>Unpark</Act>
            )}
            <Rerun label="Rerun from a step" task={task} steps={steps} from={task.error?.step} done={done} />
            {!ended(task) && mayTasks('write') && <Reassign task={task} done={done} />}
            {!ended(task) && mayTasks('write', task.queue) && <Act request={{method: 'POST', path: `${path}/cancel`}} said="The task is cancelled, or its agent was asked to stop." done={done}>Cancel</Act>}
            {run && run.tasks.length > 1 && run.unfinished > 0 && mayTasks('write', task.queue) && (
                <Ask label="Cancel the run" title="Cancel the whole run?" send="Cancel the run" danger said="The run is cancelled. Agents that work on it were asked to stop." request={() => ({method: 'POST', path: `${path}/run/cancel`})} done={done}>
                    <p>This ends {counted(run.unfinished, 'unfinished task')}. Tasks with steps may first undo their work.</p>
                </Ask>
            )}
        </>
    );
}

/** Explains why a task has no agent. */
function Waiting({task, steps}: {task: Task; steps: Step[]}) {
    const asks = task.status === 'queued' && task.text && mayTasks('read');
    const route = useCall<Decision>(asks ? {method: 'POST', path: ofTeam('/route'), body: {queue: task.queue, text: task.text, tags: task.tags, agent_id: task.pinned_agent_id}} : null, 5000);
    const open = steps.filter(isOpen);
    const isExplained = isParked(task) || (task.status !== 'queued' && open.some(({kind}) => kind !== 'task')); // further up
    if (!['queued', 'scheduled', 'blocked'].includes(task.status) || isExplained) {
        return null;
    }
    const hasBegun = task.attempt > 0;
    return (
        <section>
            <h2>Why does it wait?</h2>
            {task.status === 'blocked' && task.steps ? (
                <p>{open.length > 0 && `It continues when its children have ended: ${counted(open.length, 'task')} to go. `}It holds no agent meanwhile.</p>
            ) : task.status === 'blocked' ? (
                <>
                    <p>It begins when these tasks have ended:</p>
                    <ul>{task.depends_on?.map((id) => <li key={id}><TaskName id={id} /></li>)}</ul>
                </>
            ) : task.status === 'scheduled' ? (
                <p>It {hasBegun ? 'continues' : 'begins'} {task.run_at ? <When time={task.run_at} /> : 'later'}.</p>
            ) : <p>{task.waiting_reason ? `The server says: ${task.waiting_reason}.` : 'No agent has asked for it yet.'}</p>}
            {route.value && route.value.candidates.length > 0 && <Bars decision={route.value} />}
        </section>
    );
}

/** A link to a task, with its title and its status. */
export function TaskName({id, everyMs = 0}: {id: string; everyMs?: number}) {
    const {value: task} = useCall<Task>({method: 'GET', path: taskPath(id)}, everyMs);
    return (
        <>
            <a href={taskLink('tasks', id)}>{task ? taskTitle(task) : id}</a>
            {task && <TaskBadge task={task} />}
        </>
    );
}

/** Why each attempt went to its agent. It is folded, unless the address asks for it. */
function Routing({task}: {task: Task}) {
    const [open, setOpen] = useState(place.value.query.has('routing'));
    const decisions = useCall<{decisions: Decision[]}>(open ? {method: 'GET', path: `${taskPath(task.task_id)}/route`} : null);
    useChange([task.attempt], decisions.again);
    const none = task.attempt ? 'The server had no choice to make: only one agent could have the task, or none had a description.' : 'No agent has had the task yet.';
    return (
        <details class="routing" open={open} onToggle={(event) => setOpen(event.currentTarget.open)}>
            <summary><h2>Why this agent?</h2></summary>
            <Answer call={decisions}>
                {({decisions: list}) => list.length === 0 ? <p>{none}</p> : list.toReversed().map((decision) => <Choice key={decision.attempt} decision={decision} />)}
            </Answer>
        </details>
    );
}

function Choice({decision}: {decision: Decision}) {
    const {agent_id: agent, threshold, policy, fallback, candidates, at} = decision;
    return (
        <>
            <p>
                {agent ? <>The server chose <strong>{agent}</strong></> : 'The server chose nobody'}
                {at && <> <When time={at} /></>}.{' '}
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
        <section class="outcome">
            <h2>What came of it</h2>
            {task.result !== undefined && <Value label="Result" value={task.result} />}
            {task.progress !== undefined && !ended(task) && <Value label="Progress" value={task.progress} />}
            {ended(task) && collections.map(({name, points}) => points <= smallCollection
                ? <Remembered key={name} collection={name} task={task.task_id} />
                : <p key={name}><a href={`${link('collections', name, 'memories')}?task=${task.task_id}`}>Look for its memories in {name}</a></p>)}
            {!!following.value?.tasks.length && (
                <>
                    <h3>Tasks that waited for it</h3>
                    <ul>{following.value.tasks.map((next) => <li key={next.task_id}><a href={taskLink('tasks', next.task_id)}>{taskTitle(next)}</a> <TaskBadge task={next} /></li>)}</ul>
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
            {found.value.memories.map(({id, payload}) => <blockquote key={plain(id)}><Folded text={payload.text} /></blockquote>)}
        </>
    ) : null;
}
