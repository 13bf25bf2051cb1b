// The steps of a task: how the console reads and describes them, and what people do with them.

import {useEffect, useRef, useState} from 'preact/hooks';
import {call, isStaff, mayTasks, taskPath, useCall, useChange, type Problem} from '../api';
import type {Step, Task} from '../types';
import {count, counted, ended, jsonOrText} from '../words';
import {When} from './answer';
import {Ask, Field, Form} from './ask';

const stepsMax = 10_000; // of a task, as the server says
const knownRangesMax = 100;

type StepPage = {steps: Step[]; next_after: number | null};

export type Steps = {steps: Step[]; error?: Problem};

export const isOpen = ({status}: Step) => status === 'running' || status === 'waiting';

/** Reports whether a step only waits for its inner steps, which say themselves what they wait for. */
export const waitsWithin = ({name, status, until}: Step, steps: Step[]) => status === 'waiting' && !until && steps.some(({within}) => within === name);

/**
 * Returns the steps of a task without their inputs and results. Pass the task after each read.
 * A step that has ended stays the same during an epoch, so the server sends it only once.
 */
export function useSteps(task: Task | undefined): Steps {
    const [read, setRead] = useState<Steps & {of?: Task}>({steps: []});
    const busy = useRef(false);
    const stamp = (one?: Task) => `${one?.status} ${one?.updated_at} ${one?.steps} ${one?.steps_epoch}`;
    useEffect(() => {
        const isCurrent = task === read.of || (stamp(task) === stamp(read.of) && task?.status !== 'running' && !read.error);
        if (!task || busy.current || isCurrent) {
            return;
        }
        busy.current = true;
        const known = task.steps_epoch === read.of?.steps_epoch ? read.steps.filter((step) => !isOpen(step)) : [];
        readSteps(task, known).then((steps) => ({steps}), (error: Problem) => ({steps: known, error})).then((next) => {
            busy.current = false;
            setRead({...next, of: task});
        });
    }, [task, read]);
    return read;
}

async function readSteps(task: Task, known: Step[]) {
    const ranges: [number, number][] = [];
    for (const {number} of known) {
        const last = ranges.at(-1);
        last?.[1] === number - 1 ? (last[1] = number) : ranges.push([number, number]);
    }
    const without = ranges.length ? `&known=${ranges.slice(0, knownRangesMax).map((range) => range.join('-'))}` : '';
    const all = new Map(known.map((step) => [step.number, step]));
    for (let after = task.steps && isStaff.value ? 0 : null; after !== null;) {
        const page: StepPage = await call({method: 'GET', path: `${taskPath(task.task_id)}/steps?after=${after}&with_result=false${without}`});
        page.steps.forEach((step) => all.set(step.number, step));
        after = page.next_after;
    }
    return [...all.values()].sort((a, b) => a.number - b.number);
}

/** Reads one step with its input and its result. */
export function useWholeStep(task: Task, {number, status, started_at: started}: Step) {
    const later = number < stepsMax ? `&known=${number + 1}-${stepsMax}` : '';
    const page = useCall<StepPage>({method: 'GET', path: `${taskPath(task.task_id)}/steps?after=${number - 1}${later}`});
    useChange([status, started], page.again);
    return page;
}

/** Says what an open step does, or waits for. */
export function Doing({step: {kind, status, until, failures, topic, race, started_at: started}}: {step: Step}) {
    const timeout = until && <>, and times out <When time={until} /></>;
    switch (kind) {
        case 'function':
            return status === 'running'
                ? <>is running{failures ? ` its try ${failures + 1}` : <>, and began <When time={started} /></>}</>
                : <>waits for {failures ? `its try ${failures + 1}` : 'its turn'}{until && <>, which begins <When time={until} /></>}</>;
        case 'sleep':
            return <>wakes up {until ? <When time={until} /> : 'soon'}</>;
        case 'message':
            return <>waits for a message of the topic “{topic}”{timeout}</>;
        case 'question':
            return <>waits for an answer{timeout}</>;
        case 'race':
            return <>waits for the first of {counted(race?.length ?? 0, 'step')}</>;
        case 'task':
            return <>waits for its child</>;
    }
}

/** A button that runs a task again from one of its steps. The window begins with the step from. */
export function Rerun({label, task, steps, from, done}: {label: string; task: Task; steps: Step[]; from?: string; done: () => void}) {
    const [open, setOpen] = useState(false);
    return steps.length > 0 && mayTasks('write', task.queue) ? (
        <>
            <button type="button" onClick={() => setOpen(true)}>{label}</button>
            {open && <RerunForm task={task} steps={steps} from={from} done={done} close={() => setOpen(false)} />}
        </>
    ) : null;
}

function RerunForm({task, steps, from, done, close}: {task: Task; steps: Step[]; from?: string; done: () => void; close: () => void}) {
    const [chosen, setChosen] = useState(from);
    const at = steps.findIndex(({name}) => name === chosen);
    const step = steps[at];
    const name = step?.name;
    const later = steps.length - at - 1;
    const [keeps, setKeeps] = useState(false);
    const mayKeep = later > 0 && (step?.kind === 'function' || (step?.kind === 'task' && !isOpen(step)));
    const alone = mayKeep && keeps;
    return (
        <Form
            title="Run the task again from a step?"
            send="Forget and rerun"
            danger
            said={`The task runs again from the step “${name}”.`}
            request={() => name === undefined ? 'Choose a step.' : {method: 'POST', path: `${taskPath(task.task_id)}/rerun`, body: {step: name, keep_later: alone || undefined}}}
            done={done}
            close={close}
        >
            <Field label="From the step" hint="Earlier steps keep their results. A worker of any version may continue the task.">
                <select value={name ?? ''} onChange={(event) => setChosen(event.currentTarget.value)}>
                    <option value="">choose one</option>
                    {steps.map((one) => <option key={one.number} value={one.name}>{one.name}</option>)}
                </select>
            </Field>
            {mayKeep && (
                <label class="inline">
                    <input type="checkbox" checked={keeps} onChange={(event) => setKeeps(event.currentTarget.checked)} />
                    Keep the later steps, because none of them depends on this one
                </label>
            )}
            {name !== undefined && (
                <p class="warning">
                    The task forgets “{name}”{later > 0 && !alone && ` and ${counted(later, 'later step')}`} for good{!alone && ', and cancels the children of forgotten steps'}.
                    Effects such as a payment are not undone, and may happen again.
                </p>
            )}
            {task.parent_id && ended(task) && <p>If its parent has already used this task's outcome, rerun the parent instead.</p>}
            {task.status === 'running' && <p>The task is running. You can rerun it when it waits or has ended.</p>}
        </Form>
    );
}

const openStepsShown = 5; // the tree has all

/** The open steps of a task, except for its children and questions, which have their own places. */
export function Now({task, steps, done}: {task: Task; steps: Step[]; done: () => void}) {
    const open = ended(task) ? [] : steps.filter((step) => isOpen(step) && step.kind !== 'task' && step.kind !== 'question' && !waitsWithin(step, steps));
    return open.length > 0 ? (
        <section class="now" aria-label="Now">
            <h2>Now</h2>
            <ul>
                {open.slice(-openStepsShown).map((step) => (
                    <li key={step.name}>
                        <span>The step <strong>{step.name}</strong> {step.status === 'running' && task.status !== 'running' ? 'was interrupted' : <Doing step={step} />}.</span>
                        {step.topic && mayTasks('write', task.queue) && <Send task={task} topic={step.topic} done={done} />}
                    </li>
                ))}
            </ul>
            {open.length > openStepsShown && <p class="quiet">The run below has {count(open.length - openStepsShown)} more.</p>}
        </section>
    ) : null;
}

function Send({task, topic, done}: {task: Task; topic: string; done: () => void}) {
    const [text, setText] = useState('');
    return (
        <Ask
            label="Send a message"
            title={`A message of the topic “${topic}”`}
            send="Send"
            said="The task gets your message."
            request={() => ({method: 'POST', path: `${taskPath(task.task_id)}/messages`, body: {message: jsonOrText(text), topic}})}
            done={() => {
                setText('');
                done();
            }}
        >
            <Field label="Message" hint="A text, or JSON"><textarea rows={3} value={text} onInput={(event) => setText(event.currentTarget.value)} /></Field>
        </Ask>
    );
}
