// Who gave which job to whom in a run, and why.

import {mayTasks, taskPath, useCall, useChange} from '../api';
import {taskLink} from '../router';
import type {Decision, Task} from '../types';
import {counted, errorText} from '../words';
import {TaskBadge} from './run';
import {Folded} from './text';

const delegationsShown = 20; // each takes a request; the tree has all

export function Delegations({tasks}: {tasks: Task[]}) {
    const delegated = tasks.filter(({delegators}) => delegators);
    if (delegated.length === 0) {
        return null;
    }

    const shown = delegated.toSorted((a, b) => a.created_at.localeCompare(b.created_at)).slice(-delegationsShown);
    return (
        <section aria-label="Delegated jobs">
            <h2>Delegated jobs</h2>
            {shown.length < delegated.length && <p class="quiet">The run below has {counted(delegated.length - shown.length, 'earlier job')}.</p>}
            <ul class="delegations">{shown.map((task) => <Delegation key={task.task_id} task={task} />)}</ul>
        </section>
    );
}

function Delegation({task}: {task: Task}) {
    const giver = task.delegators?.at(-1)?.function ?? 'an agent';
    const fitsNobody = task.error?.code === 'no_eligible_agent' || (task.status === 'failed' && task.attempt === 0);
    const taker = fitsNobody ? 'nobody' : task.function ?? task.agent_id ?? 'nobody yet';
    const handedBack = task.attempts?.filter(({outcome}) => outcome === 'handed_back').length ?? 0;

    return (
        <li>
            <a href={taskLink('tasks', task.parent_id ?? '')}>{giver}</a> gave this to{' '}
            <a href={`${taskLink('tasks', task.task_id)}?routing`}>{taker}</a> <TaskBadge task={task} />
            {task.text && <blockquote><Folded text={task.text} /></blockquote>}
            <p class="quiet">
                {handedBack > 0 && `It was handed back ${counted(handedBack, 'time')}. `}
                {fitsNobody && task.error ? errorText(task.error) : <Reason task={task} />}
            </p>
        </li>
    );
}

/** Compares the function that has got a job with the next best one. */
function Reason({task}: {task: Task}) {
    const isKnown = task.attempt > 0 && mayTasks('read');
    const {value, again} = useCall<{decisions: Decision[]}>(isKnown ? {method: 'GET', path: `${taskPath(task.task_id)}/route`} : null);
    useChange([task.function], again);

    // After its first step, a task stays with its function. So the first decision for that one counts.
    const isChosen = (candidate: Candidate) => candidate.function === task.function;
    const decision = value?.decisions.find(({candidates: [first]}) => first && isChosen(first));
    if (!decision) {
        return <>{task.waiting_reason}</>;
    }
    if (decision.fallback) {
        return <>Nobody was near enough, so the rule “{decision.fallback}” decided.</>;
    }

    const [chosen, ...others] = decision.candidates;
    const next = others.find((candidate) => !task.function || !isChosen(candidate));
    return <>It fits best, with a similarity of {chosen!.similarity.toFixed(2)}. {next && `Next came ${next.function ?? next.agent_id}, with ${next.similarity.toFixed(2)}.`}</>;
}

type Candidate = Decision['candidates'][number];
