// A run as a tree on a time axis: its tasks, and below each its attempts, steps and children.

import type {ComponentChildren} from 'preact';
import {useEffect, useMemo, useState} from 'preact/hooks';
import {taskPath, useCall, useChange, type Request} from '../api';
import {taskLink} from '../router';
import type {Attempt, Json, Run, Step, Task} from '../types';
import {bytes, count, counted, duration, ended, errorText, plain, questionIn, statuses} from '../words';
import {Answer, Trouble, When} from './answer';
import {Value} from './value';

const openTasksMax = 12; // a larger run begins folded, because the steps of each task take a request
const rowsAtFirst = 50; // below one task
const indentsMax = 6; // deeper levels would leave no room for their names

/** What all rows of a tree share. */
type Tree = {
    current: string; // the task of the page
    above: Set<string>; // the current task and its ancestors
    children: Map<string | undefined, Task[]>; // by the id of their parent
    allOpen: boolean;
    begin: number;
    end: number;
};

const timeOf = (text: string) => new Date(text).getTime();

export function RunTree({run, current}: {run: Run; current: string}) {
    const tree = useMemo((): Tree => {
        const byId = new Map(run.tasks.map((task) => [task.task_id, task]));
        const above = new Set<string>();
        for (let task = byId.get(current); task; task = byId.get(task.parent_id ?? '')) {
            above.add(task.task_id);
        }
        const begin = Math.min(...run.tasks.map((task) => timeOf(task.created_at)));
        const end = Math.max(begin + 1, run.unfinished > 0 ? Date.now() : 0, ...run.tasks.map((task) => timeOf(task.updated_at)));
        // A task whose parent is not kept any more is at the top, too.
        const children = Map.groupBy(run.tasks, ({parent_id: parent}) => (byId.has(parent ?? '') ? parent : undefined));
        return {current, above, children, allOpen: run.tasks.length <= openTasksMax, begin, end};
    }, [run, current]);
    return (
        <div class="run">
            <div class="line axis" aria-hidden="true">
                <span />
                <span class="ticks">{[0, 0.5, 1].map((part) => <span key={part}>{part ? duration(part * (tree.end - tree.begin)) : '0'}</span>)}</span>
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
    const sorted = rows.toSorted((a, b) => a.at - b.at);
    const important = new Set(sorted.filter((row) => row.important).slice(-limit));
    const shown = sorted.filter((row, i) => i < limit || important.has(row));
    return (
        <ol>
            {shown.map(({key, content}) => <li key={key}>{content}</li>)}
            {shown.length < rows.length && (
                <li class="more" style={indented(depth)}>
                    <button type="button" class="plain" onClick={() => setLimit(limit * 4)}>Show more: {count(rows.length - shown.length)} are hidden</button>
                </li>
            )}
        </ol>
    );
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
    const percent = (ms: number) => (100 * Math.max(0, ms)) / (tree.end - tree.begin);
    const [{from, to}] = spans;
    const start = `begins after ${duration(Math.max(0, from - tree.begin))}`;
    return (
        <div class="line" style={indented(depth)} aria-current={current || undefined}>
            <span class="name">{name}</span>
            <span class="track" role="img" aria-label={start} title={start}>
                {spans.map((span, i) => (
                    <i key={i} class={span.look} style={{left: `min(${percent(span.from - tree.begin)}%, 100% - 4px)`, width: `${percent(span.to - span.from)}%`}} />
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

const outcomes = {waiting: 'stopped to wait', input_required: 'stopped to ask'}; // of attempts

const attemptSpan = (tree: Tree, {started_at: from, ended_at: to, outcome}: Attempt): Span => ({
    from: timeOf(from),
    to: to ? timeOf(to) : tree.end,
    look: outcome === 'failed' ? 'failed' : 'working',
});

function taskRow(tree: Tree, task: Task, depth: number, step?: Step): Row {
    return {
        key: task.task_id,
        at: timeOf(task.created_at),
        important: tree.above.has(task.task_id) || task.status === 'failed' || task.status === 'input_required',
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
    const name = step?.name ?? kind ?? task.text?.slice(0, 80) ?? 'task';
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
                        <Badge status={task.status} />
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

type StepPage = {steps: Step[]; next_after: number | null};

const stepsAfter = (task: Task, after: number, withResults: boolean): Request =>
    ({method: 'GET', path: `${taskPath(task.task_id)}/steps?after=${after}&with_result=${withResults}`});

/** Returns the steps of a task without their results. It reads one page after the other. */
export function useSteps(task: Task) {
    const [read, setRead] = useState<{steps: Step[]; after: number}>({steps: [], after: 0});
    const page = useCall<StepPage>(task.steps ? stepsAfter(task, read.after, false) : null);
    useEffect(() => {
        if (page.value) {
            const {steps, next_after: next} = page.value;
            setRead((old) => ({steps: [...new Map([...old.steps, ...steps].map((step) => [step.number, step])).values()], after: next ?? old.after}));
        }
    }, [page.value]);
    useChange([task.steps, task.status, task.updated_at], () => (read.after > 0 ? setRead({...read, after: 0}) : page.again()));
    return {steps: read.steps, error: page.error};
}

/** The attempts, the steps and the children of a task, in the order in which they began. */
function Parts({tree, task, depth}: {tree: Tree; task: Task; depth: number}) {
    const {steps, error} = useSteps(task);
    const children = tree.children.get(task.task_id) ?? [];
    const kept = new Set(children.map(({task_id: id}) => id));
    const calls = new Map(steps.map((step) => [step.task_id, step]));
    const rows: Row[] = [
        ...(task.attempts ?? []).map((attempt) => ({
            key: `attempt ${attempt.attempt}`,
            at: timeOf(attempt.started_at),
            important: attempt.attempt === task.attempt,
            content: <AttemptLine tree={tree} attempt={attempt} depth={depth} />,
        })),
        ...steps.filter((step) => !kept.has(step.task_id ?? '')).map((step) => ({
            key: `step ${step.number}`,
            // The worker measures a step, so it may seem to begin before its attempt.
            at: Math.max(timeOf(step.started_at), timeOf(task.attempts?.find(({attempt}) => attempt === step.attempt)?.started_at ?? step.started_at)),
            important: step.status !== 'completed',
            content: <StepLine tree={tree} task={task} step={step} depth={depth} />,
        })),
        ...children.map((child) => taskRow(tree, child, depth, calls.get(child.task_id))),
    ];
    return <>{error && <Trouble error={error} />}<Rows rows={rows} depth={depth} /></>;
}

function AttemptLine({tree, attempt, depth}: {tree: Tree; attempt: Attempt; depth: number}) {
    const name = <><span class="quiet">attempt {attempt.attempt}, {attempt.agent_id}</span><Badge status={attempt.outcome} words={outcomes} /></>;
    return (
        <Line tree={tree} depth={depth} spans={[attemptSpan(tree, attempt)]} name={name}>
            {attempt.error && <small>{errorText(attempt.error)}</small>}
        </Line>
    );
}

const kinds = {function: 'step', sleep: 'sleep', task: 'task', question: 'question'};

function StepLine({tree, task, step, depth}: {tree: Tree; task: Task; step: Step; depth: number}) {
    const [open, setOpen] = useState(false);
    const {kind, status, error, until, result_bytes: size} = step;
    const isQuestion = kind === 'question';
    const hasResult = !isQuestion && !!size;
    const waits = status === 'waiting' && !ended(task);
    const span = {
        from: timeOf(step.started_at),
        to: step.ended_at ? timeOf(step.ended_at) : waits ? tree.end : timeOf(task.updated_at),
        look: status === 'failed' ? 'failed' : kind === 'function' ? 'step' : 'waiting',
    };
    const name = (
        <>
            {hasResult && <button type="button" class="fold" aria-expanded={open} aria-label={`Result of ${step.name}, ${bytes(size)}`} onClick={() => setOpen(!open)} />}
            <span>{isQuestion ? plain(questionIn(step.question)).slice(0, 300) : step.name}</span>
            <small>{kinds[kind]}</small>
            {status !== 'completed' && <Badge status={status === 'waiting' && !waits ? 'unfinished' : status} />}
        </>
    );
    return (
        <Line tree={tree} depth={depth} spans={[span]} name={name}>
            {error && <small>{errorText(error)}</small>}
            {waits && until && <small>wakes up <When time={until} /></small>}
            {isQuestion && status === 'completed' && <Result task={task} step={step}>{(answer) => <small>Answer: <strong>{plain(answer).slice(0, 1000)}</strong></small>}</Result>}
            {open && <Result task={task} step={step}>{(result) => <Value label={`Result of ${step.name}`} value={result} />}</Result>}
        </Line>
    );
}

function Result({task, step, children}: {task: Task; step: Step; children: (result: Json) => ComponentChildren}) {
    const page = useCall<StepPage>(stepsAfter(task, step.number - 1, true));
    return <Answer call={page}>{({steps}) => children(steps.find(({number}) => number === step.number)?.result ?? null)}</Answer>;
}

/** Says in a few words how large a run is and how far it has come. */
export const runSummary = ({tasks, unfinished}: Run) => `${counted(tasks.length, 'task')}${unfinished > 0 ? `, ${count(unfinished)} unfinished` : ''}`;
