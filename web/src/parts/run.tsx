// A run as a tree on a time axis: its tasks, and below each its attempts, steps and children.

import type {ComponentChildren} from 'preact';
import {useMemo, useState} from 'preact/hooks';
import {taskLink} from '../router';
import type {Attempt, Run, Step, Task} from '../types';
import {count, counted, duration, ended, errorText, isNamed, isParked, plain, questionIn, statuses} from '../words';
import {Answer, Trouble} from './answer';
import {axisOf, timeOf, type Axis} from './axis';
import {Doing, isOpen, Rerun, useSteps, useWholeStep, waitsWithin, type Steps} from './steps';
import {Value} from './value';

const openTasksMax = 12; // a larger run begins folded, because the steps of each task take a request
const rowsAtFirst = 50; // below one task: a fifth of them are the oldest, and the rest the newest
const indentsMax = 6; // deeper levels would leave no room for their names

/** What all rows of a tree share. */
type Tree = Axis & {
    current: string; // the task of the page
    steps: Steps; // of the current task
    above: Set<string>; // the current task and its ancestors
    children: Map<string | undefined, Task[]>; // by the id of their parent
    allOpen: boolean;
    changed: () => void;
};

export function RunTree({run, current, steps, changed}: {run: Run; current: string; steps: Steps; changed: () => void}) {
    const shape = useMemo(() => {
        const byId = new Map(run.tasks.map((task) => [task.task_id, task]));
        const above = new Set<string>();
        for (let task = byId.get(current); task; task = byId.get(task.parent_id ?? '')) {
            above.add(task.task_id);
        }
        // A task whose parent is not kept any more is at the top, too.
        const children = Map.groupBy(run.tasks, ({parent_id: parent}) => (byId.has(parent ?? '') ? parent : undefined));
        return {...axisOf(run), above, children, allOpen: run.tasks.length <= openTasksMax};
    }, [run, current]);
    const tree = {...shape, current, steps, changed};
    const shades = tree.shortened.map(({from, to}) => `transparent 0 ${tree.at(from)}%, var(--shade) 0 ${tree.at(to)}%, `);
    return (
        <div class="run" style={{'--shades': `linear-gradient(to right, transparent, ${shades.join('')}transparent 0)`}}>
            <div class="line axis" aria-hidden="true">
                <span />
                <span class="ticks">
                    <span>0</span>
                    <span>{shades.length > 0 ? 'shaded times are shortened' : duration((tree.end - tree.begin) / 2)}</span>
                    <span>{duration(tree.end - tree.begin)}</span>
                </span>
            </div>
            <Rows depth={0} rows={(tree.children.get(undefined) ?? []).map((task) => taskRow(tree, task, 0))} />
            {run.truncated && <p class="quiet">The run has more tasks than these {count(run.tasks.length)}.</p>}
        </div>
    );
}

/** A row that is important shows even if there are too many others. */
type Row = {key: string; at: number; important: boolean; content: ComponentChildren};

function Rows({rows, depth}: {rows: Row[]; depth: number}) {
    const [limit, setLimit] = useState(rowsAtFirst);
    const [touched, setTouched] = useState<string[]>([]); // new rows must not push away one that somebody reads
    const sorted = rows.toSorted((a, b) => a.at - b.at);
    const important = new Set(sorted.filter((row) => row.important).slice(-limit));
    const oldest = limit / 5;
    const shown = sorted.filter((row, i) => i < oldest || i >= rows.length - limit + oldest || important.has(row) || touched.includes(row.key));
    const items = shown.map(({key, content}) => <li key={key} onClick={() => touched.includes(key) || setTouched([...touched, key])}>{content}</li>);
    if (shown.length < rows.length) {
        items.splice(oldest, 0, (
            <li key="more" class="more" style={indented(depth)}>
                <button type="button" class="plain" onClick={() => setLimit(limit * 4)}>Show more: {count(rows.length - shown.length)} are hidden</button>
            </li>
        ));
    }
    return <ol>{items}</ol>;
}

const indented = (depth: number) => ({'--depth': Math.min(depth, indentsMax)});

type Span = {from: number; to: number; look: string};

/**
 * A name, bars on the time axis and a duration. The first span is the whole; others lie on top of
 * it.
 */
function Line({tree, depth, name, spans, current, children}: {
    tree: Tree;
    depth: number;
    name: ComponentChildren;
    spans: [Span, ...Span[]];
    current?: boolean;
    children?: ComponentChildren;
}) {
    const [{from, to}] = spans;
    const start = `begins after ${duration(Math.max(0, from - tree.begin))}`;
    return (
        <div class="line" style={indented(depth)} aria-current={current || undefined}>
            <span class="name">{name}</span>
            <span class="track" role="img" aria-label={start} title={start}>
                {spans.map((span, i) => (
                    <i key={i} class={span.look} style={{left: `min(${tree.at(span.from)}%, 100% - 4px)`, width: `${Math.max(0, tree.at(span.to) - tree.at(span.from))}%`}} />
                ))}
            </span>
            <span class="number">{duration(Math.max(0, to - from))}</span>
            <div class="detail">{children}</div>
        </div>
    );
}

function Badge({status, words = statuses}: {status: string; words?: Record<string, string>}) {
    return <span class={`badge ${status}`}>{words[status] ?? status.replaceAll('_', ' ')}</span>;
}

export const TaskBadge = ({task}: {task: Task}) => <Badge status={isParked(task) ? 'parked' : task.status} />;

const waits = {waiting: 'stopped to wait', input_required: 'stopped to ask'}; // outcomes of attempts

const attemptSpan = (tree: Tree, {started_at: from, ended_at: to, outcome}: Attempt): Span => ({
    from: timeOf(from),
    to: to ? timeOf(to) : tree.end,
    look: outcome === 'failed' ? 'failed' : 'working',
});

function taskRow(tree: Tree, task: Task, depth: number, step?: Step): Row {
    return {
        key: task.task_id,
        at: timeOf(task.created_at),
        important: tree.above.has(task.task_id) || task.status === 'failed' || task.status === 'input_required' || task.status === 'running' || isParked(task),
        content: <TaskLine tree={tree} task={task} depth={depth} step={step} />,
    };
}

/** A task. If its parent has called it, step is that call. */
function TaskLine({tree, task, depth, step}: {tree: Tree; task: Task; depth: number; step?: Step}) {
    const {task_id: id, attempts = []} = task;
    const [chosen, setChosen] = useState<boolean>();
    const hasParts = attempts.length > 0 || tree.children.has(id);
    const open = hasParts && (chosen ?? (tree.above.has(id) || (tree.allOpen && (task.status === 'failed' || !!task.steps))));
    const kind = task.function ?? task.type;
    const name = (step && ownName(step)) ?? kind ?? task.text?.slice(0, 80) ?? 'task';
    const whole = {from: timeOf(task.created_at), to: ended(task) ? timeOf(task.updated_at) : tree.end, look: 'waiting'};
    return (
        <>
            <Line
                tree={tree}
                depth={depth}
                current={id === tree.current}
                spans={[whole, ...attempts.map((attempt) => attemptSpan(tree, attempt))]}
                name={
                    <>
                        {hasParts && <button type="button" class="fold" aria-expanded={open} aria-label={`Parts of ${name}`} onClick={() => setChosen(!open)} />}
                        {id === tree.current ? <strong>{name}</strong> : <a href={taskLink('tasks', id)}>{name}</a>}
                        {kind && kind !== name && <small>{kind}</small>}
                        <TaskBadge task={task} />
                    </>
                }
            >
                {!open && task.status === 'failed' && task.error && <small>{errorText(task.error)}</small>}
                {task.waiting_reason && <small>{task.waiting_reason}</small>}
            </Line>
            {open && <Parts tree={tree} task={task} depth={depth + 1} />}
        </>
    );
}

/** The attempts, the steps and the children of a task, in the order in which they began. */
function Parts({tree, task, depth}: {tree: Tree; task: Task; depth: number}) {
    const own = useSteps(task.task_id === tree.current ? undefined : task);
    const {steps, error} = task.task_id === tree.current ? tree.steps : own;
    const children = tree.children.get(task.task_id) ?? [];
    const kept = new Map(children.map((child) => [child.task_id, child]));
    const called = new Set(steps.map((step) => step.task_id));
    const names = new Set(steps.map(({name}) => name));
    const inner = Map.groupBy(steps, ({within}) => (names.has(within ?? '') ? within : undefined));

    /** Returns the row of a step, and then the rows within it. They have its time, so they stay below it. */
    const rowsOf = (step: Step, level: number): Row[] => {
        const child = kept.get(step.task_id ?? '');
        const row = child ? taskRow(tree, child, level, step) : {
            key: `step ${step.name}`,
            at: beginOf(task, step),
            important: step.status === 'failed' || isOpen(step),
            content: <StepLine tree={tree} task={task} steps={steps} step={step} depth={level} />,
        };
        return [row, ...(inner.get(step.name) ?? []).flatMap((one) => rowsOf(one, level + 1))];
    };

    let reached = 0;
    const rows: Row[] = [
        // The task's own bar shows each wait. A line for each would hide the steps.
        ...(task.attempts ?? []).filter(({outcome, agent_id: agent}, i, all) => !(outcome in waits) || agent !== all[i - 1]?.agent_id).map((attempt) => ({
            key: `attempt ${attempt.attempt}`,
            at: timeOf(attempt.started_at),
            important: attempt.attempt === task.attempt,
            content: <AttemptLine tree={tree} attempt={attempt} depth={depth} />,
        })),
        ...(inner.get(undefined) ?? []).flatMap((step) => {
            const own = rowsOf(step, depth);
            const at = (reached = Math.max(reached, own[0]!.at)); // keeps them in the order in which a rerun forgets them
            return own.map((row) => ({...row, at}));
        }),
        ...children.filter(({task_id: id}) => !called.has(id)).map((child) => taskRow(tree, child, depth)),
    ];
    return <>{error && <Trouble error={error} />}<Rows rows={rows} depth={depth} /></>;
}

/** The name of a step without that of the step around it. */
const ownName = ({name, within}: Step) => (within && name.startsWith(`${within} > `) ? name.slice(within.length + 3) : name);

/** The worker measures a step, so it may seem to begin before its attempt. */
function beginOf({attempts}: Task, step: Step) {
    const attempt = step.failures ? undefined : attempts?.find((one) => one.attempt === step.attempt);
    return Math.max(timeOf(step.started_at), timeOf((attempt ?? step).started_at));
}

function AttemptLine({tree, attempt, depth}: {tree: Tree; attempt: Attempt; depth: number}) {
    const name = <><span class="quiet">with {attempt.agent_id}</span><Badge status={attempt.outcome} words={waits} /></>;
    return (
        <Line tree={tree} depth={depth} spans={[attemptSpan(tree, attempt)]} name={name}>
            {attempt.error && <small>{errorText(attempt.error)}</small>}
        </Line>
    );
}

/** Names who has answered or sent something. The caller's own claim is marked as one. */
function senderOf({answered_by: sender, claimed_by: claim}: Step) {
    return claim ? `${sender ?? 'a caller'}, signed “${claim}”` : sender;
}

const stepWords = {cancelled: 'lost the race'};

function StepLine({tree, task, steps, step, depth}: {tree: Tree; task: Task; steps: Step[]; step: Step; depth: number}) {
    const [open, setOpen] = useState(false);
    const {kind, status, error, failures = 0} = step;
    const by = senderOf(step);
    const question = questionIn(step.question);
    const isLive = isOpen(step) && (status === 'running' ? task.status === 'running' : !ended(task));
    const span = {
        from: timeOf(step.started_at),
        to: step.ended_at ? timeOf(step.ended_at) : isLive ? tree.end : timeOf(task.updated_at),
        look: status === 'failed' ? 'failed' : kind !== 'function' || status === 'waiting' ? 'waiting' : status === 'running' ? 'working' : 'step',
    };
    const name = (
        <>
            <button type="button" class="fold" aria-expanded={open} aria-label={`Details of ${step.name}`} onClick={() => setOpen(!open)} />
            <span>{typeof question === 'string' ? question.slice(0, 200) : ownName(step)}</span>
            <small>{kind === 'function' ? 'step' : kind}{typeof question === 'string' && isNamed(step) && ` ${step.name}`}</small>
            {status !== 'completed' && <Badge status={isOpen(step) && !isLive ? 'unfinished' : status} words={stepWords} />}
            {failures > (status === 'failed' ? 1 : 0) && <span class="badge yellow">{count(failures)} failed {failures === 1 ? 'try' : 'tries'}</span>}
        </>
    );
    return (
        <Line tree={tree} depth={depth} spans={[span]} name={name}>
            {error && <small>{errorText(error)}</small>}
            {isLive && !waitsWithin(step, steps) && <small><Doing step={step} /></small>}
            {status === 'completed' && kind in outcomes && (
                <Whole task={task} step={step}>
                    {({result = null}) => <small>{outcomes[kind]}{by && ` from ${by}`}: <strong>{plain(result).slice(0, 300)}</strong></small>}
                </Whole>
            )}
            {open && (
                <>
                    <Whole task={task} step={step}>{(whole) => <Details step={whole} />}</Whole>
                    <Rerun label="Rerun from here" task={task} steps={steps} from={step.name} done={tree.changed} />
                </>
            )}
        </Line>
    );
}

/** The kinds of steps whose results show without a click. */
const outcomes: Record<string, string> = {question: 'Answer', message: 'Message', race: 'Winner'};

function Whole({task, step, children}: {task: Task; step: Step; children: (whole: Step) => ComponentChildren}) {
    return <Answer call={useWholeStep(task, step)}>{({steps: [whole]}) => whole?.name === step.name && children(whole)}</Answer>;
}

function Details({step}: {step: Step}) {
    const parts = {
        Input: step.input,
        Question: step.question,
        Topic: step.topic,
        Members: step.race,
        Result: step.status === 'completed' ? step.result : undefined, // that of a failed step is for the worker's library
    };
    return (
        <>
            {Object.entries(parts).map(([name, value]) => value !== undefined && <div key={name}><small>{name}</small><Value label={`${name} of ${step.name}`} value={value} /></div>)}
            {step.error?.traceback && <pre class="tail" tabIndex={0} aria-label={`Traceback of ${step.name}`}>{step.error.traceback}</pre>}
        </>
    );
}

/** Says in a few words how large a run is and how far it has come. */
export const runSummary = ({tasks, unfinished}: Run) => `${counted(tasks.length, 'task')}${unfinished > 0 ? `, ${count(unfinished)} unfinished` : ''}`;
