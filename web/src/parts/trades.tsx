import {useState} from 'preact/hooks';
import {mayTasks, ofTeam, useCall} from '../api';
import type {RoutingExample, Task, Trade} from '../types';
import {count, counted, duration} from '../words';
import {Answer, When} from './answer';
import {Act, Ask, Field} from './ask';

const refreshMs = 3000;
const tradesShown = 5;
const examplesShown = 100;

const queuePath = (queue: string) => ofTeam(`/queues/${encodeURIComponent(queue)}`);
const titled = (name: string | undefined, description: string) => (name ? `${name}: ${description}` : description);
const nameOf = ({function: name, description, agent_ids: ids}: Trade) => (description ? titled(name, description) : ids.join(', '));

/** The agents of a queue by their descriptions, with the one that holds tasks up, and what the queue has learned. */
export function Trades({queue}: {queue: string}) {
    const trades = useCall<{trades: Trade[]}>({method: 'GET', path: `${queuePath(queue)}/trades`}, refreshMs);
    const [learned, setLearned] = useState(false);
    const [all, setAll] = useState(false);
    const list = trades.value?.trades ?? [];
    const [first] = list;
    if (!first || (list.length === 1 && !first.description)) {
        return null;
    }
    return (
        <>
            {first.waiting > 0 && (
                <p>
                    The bottleneck is <strong>{nameOf(first)}</strong>: {counted(first.waiting, 'task')} in line for {counted(first.agents, 'agent')},
                    the oldest for {duration(first.oldest_ms)}.
                </p>
            )}
            <details>
                <summary>{counted(list.length, 'trade')}</summary>
                <table>
                    <thead>
                        <tr><th scope="col">Trade</th><th scope="col">Busy</th><th scope="col">Waiting</th><th scope="col" class="wide">Learned examples</th></tr>
                    </thead>
                    <tbody>
                        {list.slice(0, all ? undefined : tradesShown).map((trade) => (
                            <tr key={trade.trade_id}>
                                <th scope="row">{nameOf(trade)}{trade.description && <small>{trade.agent_ids.join(', ')}</small>}</th>
                                <td>{trade.agents === 0 ? <span class="badge offline">nobody at work</span> : `${count(trade.in_flight)} of ${count(trade.capacity)}`}</td>
                                <td>{count(trade.waiting)}{trade.waiting > 0 && <small>up to {duration(trade.oldest_ms)}</small>}</td>
                                <td class="wide">{count(trade.examples)}</td>
                            </tr>
                        ))}
                    </tbody>
                </table>
                {!all && list.length > tradesShown && <p class="row"><button type="button" onClick={() => setAll(true)}>All trades</button></p>}
            </details>
            <details onToggle={(event) => setLearned(event.currentTarget.open)}>
                <summary>Learned examples</summary>
                {learned && <Examples queue={queue} done={trades.again} />}
            </details>
        </>
    );
}

const sources = {completed: 'completed', handed_back: 'handed back', reassigned: 'reassigned'};

function Examples({queue, done}: {queue: string; done: () => void}) {
    const path = `${queuePath(queue)}/examples`;
    const examples = useCall<{examples: RoutingExample[]}>({method: 'GET', path});
    const [words, setWords] = useState('');
    const refresh = () => {
        examples.again();
        done();
    };
    const matches = ({text, description}: RoutingExample) => `${text ?? ''} ${description ?? ''}`.toLowerCase().includes(words.toLowerCase());
    return (
        <Answer call={examples}>
            {({examples: list}) => list.length === 0 ? <p class="empty">The queue learns when agents hand tasks back, or when you reassign one.</p> : (
                <>
                    <div class="row">
                        <input type="search" aria-label="Words in examples" placeholder="Words" value={words} onInput={(event) => setWords(event.currentTarget.value)} />
                        {mayTasks('maintain') && (
                            <Ask
                                label="Forget all"
                                title={`Forget ${counted(list.length, 'example')}?`}
                                send="Forget"
                                danger
                                said="The queue routes by the descriptions of its agents again."
                                request={() => ({method: 'POST', path: `${path}/forget`, body: {all: true}})}
                                done={refresh}
                            />
                        )}
                    </div>
                    <table>
                        <thead>
                            <tr><th scope="col">Example</th><th scope="col">Belongs to</th>{mayTasks('maintain') && <th scope="col"><span class="hidden">Forget</span></th>}</tr>
                        </thead>
                        <tbody>
                            {list.filter(matches).slice(0, examplesShown).map((example) => (
                                <tr key={example.task_id}>
                                    <th scope="row">{example.text ?? 'a task with a vector'}<small>{sources[example.source]} <When time={example.learned_at} /></small></th>
                                    <td>
                                        {example.description ? titled(example.function, example.description) : example.agent_id ?? 'not known yet'}
                                        {example.tags && <small>for tasks with the tags {example.tags.join(', ')}</small>}
                                    </td>
                                    {mayTasks('maintain') && (
                                        <td><Act request={{method: 'POST', path: `${path}/forget`, body: {task_id: example.task_id}}} said="The example is forgotten." done={refresh}>Forget</Act></td>
                                    )}
                                </tr>
                            ))}
                        </tbody>
                    </table>
                    {list.filter(matches).length > examplesShown && <p class="quiet">These are the newest {examplesShown}. Type words to find others.</p>}
                </>
            )}
        </Answer>
    );
}

/** A button that gives a task to another agent. */
export function Reassign({task, done}: {task: Task; done: () => void}) {
    const [agent, setAgent] = useState('');
    return (
        <Ask
            label="Reassign"
            title="Give the task to another agent"
            send="Reassign"
            said={`The task waits for ${agent}.`}
            request={() => agent ? {method: 'POST', path: ofTeam(`/tasks/${task.task_id}/reassign`), body: {agent_id: agent}} : 'Choose an agent.'}
            done={done}
        >
            <Field label="Agent" hint="The task loses no attempt, and the queue learns from it.">
                <select value={agent} onChange={(event) => setAgent(event.currentTarget.value)}>
                    <option value="">choose one</option>
                    <AgentOptions queue={task.queue} />
                </select>
            </Field>
        </Ask>
    );
}

function AgentOptions({queue}: {queue: string}) {
    const trades = useCall<{trades: Trade[]}>({method: 'GET', path: `${queuePath(queue)}/trades`});
    return (
        <>
            {trades.value?.trades.map((trade) => (
                <optgroup key={trade.trade_id} label={trade.description.slice(0, 60) || 'without a text'}>
                    {trade.agent_ids.map((id) => <option key={id}>{id}</option>)}
                </optgroup>
            ))}
        </>
    );
}
