// The open questions of a run, and their answers.

import {signal} from '@preact/signals';
import {useState} from 'preact/hooks';
import {access, mayTasks, taskPath, useCall, useChange} from '../api';
import {taskLink} from '../router';
import type {Json, Question, Task} from '../types';
import {counted, ended, isExact, isNamed, jsonOrText, plain, questionIn} from '../words';
import {Trouble, When} from './answer';
import {Act, Field} from './ask';

const othersShown = 5; // tasks of the run that ask; the tree has all

/** The name that answers record, unless the token names its subject. */
const author = signal(sessionStorage.getItem('author') ?? '');

export function Questions({task, tasks, done}: {task: Task; tasks: Task[]; done: () => void}) {
    const own = ended(task) ? [] : task.questions ?? [];
    const others = tasks.filter(({task_id: id, status}) => id !== task.task_id && status === 'input_required');
    return own.length + others.length > 0 ? (
        <section class="questions" aria-label="Questions">
            <div class="row between">
                <h2>Questions</h2>
                {!access.value?.subject && mayTasks('write', task.queue) && (
                    <label class="inline">
                        Answer as
                        <input placeholder="your name" value={author.value} onInput={(event) => sessionStorage.setItem('author', (author.value = event.currentTarget.value))} />
                    </label>
                )}
            </div>
            {own.map((question) => <Card key={keyOf(question)} task={task} question={question} done={done} />)}
            {others.slice(0, othersShown).map((other) => <OfOther key={other.task_id} summary={other} done={done} />)}
            {others.length > othersShown && <p class="quiet">Questions of {counted(others.length - othersShown, 'more task')} follow when these are answered.</p>}
        </section>
    ) : null;
}

/** A half-typed answer stays while other questions are answered, but not if its own changes. */
const keyOf = ({name, question}: Question) => `${name} ${plain(question)}`;

/** A run lists its tasks without their questions, so this reads the task. */
function OfOther({summary, done}: {summary: Task; done: () => void}) {
    const {value: task, error, again} = useCall<Task>({method: 'GET', path: taskPath(summary.task_id)});
    useChange([summary.updated_at], again);
    return <>{error && <Trouble error={error} />}{task?.questions?.map((question) => <Card key={keyOf(question)} task={task} question={question} isOther done={done} />)}</>;
}

function Card({task, question: {name, question, choices, details, until}, isOther, done}: {task: Task; question: Question; isOther?: boolean; done: () => void}) {
    const [text, setText] = useState('');
    const [added, setAdded] = useState<Added>({});
    const button = (label: string, response: Json, look?: string) => (
        <Act
            key={label}
            look={look}
            request={{method: 'POST', path: `${taskPath(task.task_id)}/input`, body: {response, name, attempt: task.attempt, by: (!access.value?.subject && author.value.trim()) || undefined}}}
            said="The agent gets your answer."
            done={done}
        >
            {label}
        </Act>
    );
    return (
        <div class="question" role="group" aria-label={`The question ${name}`}>
            <h3>
                {isOther ? <><a href={taskLink('tasks', task.task_id)}>{task.function ?? task.type ?? 'Another task'}</a> of this run asks</> : 'The agent asks'}
                {isNamed({name}) && <small>{name}</small>}
            </h3>
            <blockquote tabIndex={0}><Asked question={questionIn(question)} /></blockquote>
            {until && <p class="quiet">It times out <When time={until} />.</p>}
            {!mayTasks('write', task.queue) ? choices && <p class="quiet">Choices: {choices.join(', ')}</p> : choices ? (
                <>
                    {details && <DetailFields details={details} question={question} added={added} change={setAdded} />}
                    <div class="row">{choices.map((choice) => button(choice, responseOf(choice, details, added)))}</div>
                </>
            ) : (
                <>
                    <Field label="Your answer" hint="A text, or JSON"><textarea rows={2} value={text} onInput={(event) => setText(event.currentTarget.value)} /></Field>
                    {button('Answer', jsonOrText(text), 'main')}
                </>
            )}
        </div>
    );
}

type Details = NonNullable<Question['details']>;

/** What a person has typed into the fields of a question's details. Untouched fields are missing. */
type Added = Record<string, string>;

/** Has a field for each detail. One that the question has too, such as a tool's arguments, begins with that value. */
function DetailFields({details, question, added, change}: {details: Details; question: Json; added: Added; change: (added: Added) => void}) {
    const fields = Object.entries(details).flatMap(([choice, types]) => Object.entries(types).map(([name, type]) => ({choice, name, type})));
    const asked = (question ?? {}) as Record<string, Json | undefined>;
    return (
        <details>
            <summary>Add to the answer</summary>
            {[...Map.groupBy(fields, ({name}) => name)].map(([name, uses]) => {
                const isObject = uses[0]!.type === 'object';
                const initial = isObject && asked[name] ? JSON.stringify(asked[name], null, 2) : '';
                return (
                    <Field key={name} label={name} hint={`${isObject ? 'A JSON object' : 'A text'}, sent with ${uses.map(({choice}) => `“${choice}”`).join(' or ')}`}>
                        <textarea rows={isObject ? 4 : 2} value={added[name] ?? initial} onInput={(event) => change({...added, [name]: event.currentTarget.value})} />
                    </Field>
                );
            })}
        </details>
    );
}

/** Returns a choice with the details that belong to it. The server refuses those of a wrong type. */
function responseOf(choice: string, details: Details | undefined, added: Added): Json {
    const given = Object.entries(details?.[choice] ?? {}).filter(([name]) => added[name]?.trim());
    const fields = given.map(([name, type]) => [name, type === 'object' ? jsonOrText(added[name]!) : added[name]]);
    return fields.length > 0 ? {type: choice, ...Object.fromEntries(fields)} : choice;
}

/** Shows the fields of an object one below the other, so that a diff keeps its lines. */
function Asked({question}: {question: Json | undefined}) {
    return question && typeof question === 'object' && !Array.isArray(question) && !isExact(question)
        ? <dl>{Object.entries(question).map(([name, value]) => <div key={name}><dt class="quiet">{name}</dt><dd>{plain(value)}</dd></div>)}</dl>
        : <>{plain(question)}</>;
}
