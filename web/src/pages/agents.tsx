import {useState} from 'preact/hooks';
import {may, mayTasks, ofTeam, overview, team, useCall} from '../api';
import {asWorker} from '../code/programs';
import {Answer, When} from '../parts/answer';
import {Act, Ask, Field} from '../parts/ask';
import {Bars} from '../parts/bars';
import {AsCode, Program} from '../parts/code';
import {Title} from '../parts/title';
import {place, taskLink} from '../router';
import type {Agent, Decision} from '../types';
import {count, duration} from '../words';

type Pool = {name: string; command: string; queues: string[]; min_size?: number; max_size?: number; ready: number; busy: number; starting: number; failed?: string};

/** Who does what, and how busy they are. */
export default function Agents() {
    const request = {method: 'GET', path: ofTeam('/agents')};
    const agents = useCall<{agents: Agent[]}>(request, 3000);
    const named = place.value.query.get('agent');
    return (
        <>
            <Title text="Agents"><AsCode request={request} /></Title>
            <Answer call={agents}>
                {({agents: list}) => list.length === 0 ? <First /> : (
                    <>
                        <table class="agents">
                            <thead>
                                <tr><th scope="col">Agent</th><th scope="col">Status</th><th scope="col">Tasks</th><th scope="col" class="wide">Run time</th><th scope="col" class="wide">Completed</th><th scope="col" class="wide">Last seen</th><th scope="col"><span class="hidden">Actions</span></th></tr>
                            </thead>
                            <tbody>{list.map((agent) => <Row key={agent.agent_id} agent={agent} named={agent.agent_id === named} done={agents.again} />)}</tbody>
                        </table>
                        {mayTasks('read') && <Try queues={[...new Set(list.flatMap(({queues}) => queues))].sort()} />}
                    </>
                )}
            </Answer>
            {may('read') && !team.value && <Pools />}
        </>
    );
}

function First() {
    const queue = overview.value.value?.queues[0]?.name ?? 'desk';
    return (
        <section class="empty">
            <h2>No agent is registered</h2>
            <p>An agent is a program that takes tasks. In Python and TypeScript, this is a whole one. With curl, it registers for an hour, and can then ask for tasks.</p>
            <Program write={(language) => asWorker(language, queue)} />
        </section>
    );
}

function Row({agent, named, done}: {agent: Agent; named: boolean; done: () => void}) {
    const {agent_id: id, status, queues, texts, functions = [], capabilities, in_flight: tasks, capacity, load, completed, failed} = agent;
    const path = ofTeam(`/agents/${encodeURIComponent(id)}`);
    return (
        <tr class={named ? 'named' : ''}>
            <th scope="row">
                {id}
                {agent.version && <small>version <code>{agent.version}</code></small>}
                {texts?.map((text) => <small key={text}>{text}</small>)}
                {functions.length > functionsShown
                    ? <details><summary>{count(functions.length)} functions</summary><Functions of={agent} /></details>
                    : <Functions of={agent} />}
                <small>{queues.map((queue) => <a key={queue} href={taskLink('queues', queue)}>{queue}</a>)} {capabilities?.join(', ')}</small>
            </th>
            <td><span class={`badge ${status}`}>{status}</span><Outliers of={agent} /></td>
            <td><meter min={0} max={capacity} value={tasks} aria-label={`Tasks of ${id}`} /> <span class="number">{tasks} of {capacity}</span></td>
            <td class="wide number">{load.latency_ms ? duration(load.latency_ms) : '–'}</td>
            <td class="wide number">{count(completed)}{failed > 0 && <small>{count(failed)} failed</small>}</td>
            <td class="wide"><When time={agent.last_seen} /></td>
            <td>
                {mayTasks('maintain') && (status === 'draining'
                    ? <Act request={{method: 'POST', path: `${path}/resume`}} said={`${id} gets tasks again.`} done={done}>Resume</Act>
                    : <Act request={{method: 'POST', path: `${path}/drain`}} said={`${id} gets no new tasks.`} done={done}>Drain</Act>)}
                {mayTasks('maintain') && status === 'offline' && <Act request={{method: 'DELETE', path}} said={`${id} is removed.`} done={done}>Remove</Act>}
            </td>
        </tr>
    );
}

/** Says where an agent keeps failing tasks that others complete. */
function Outliers({of: {outliers = []}}: {of: Agent}) {
    return outliers.length > 0 ? (
        <>
            {' '}<span class="badge failed">failing</span>
            {outliers.map(({queue, function: name, failures, next_trial: trial}) => (
                <small key={`${queue} ${name}`}>
                    {count(failures)} failures in a row {name && <>of <code>{name}</code> </>}in {queue}; next trial <When time={trial} />
                </small>
            ))}
        </>
    ) : null;
}

const functionsShown = 5; // more are folded

function Functions({of: {agent_id: id, functions}}: {of: Agent}) {
    return functions?.length ? (
        <ul class="functions" aria-label={`Functions of ${id}`}>
            {functions.map(({name, description, examples}) => (
                <li key={name}>
                    <code>{name}</code> {description}
                    {!!examples?.length && <small>such as {examples.map((example) => `“${example}”`).join(', ')}</small>}
                </li>
            ))}
        </ul>
    ) : null;
}

/** Shows where a task would go. */
function Try({queues}: {queues: string[]}) {
    const [queue, setQueue] = useState(queues[0] ?? '');
    const [text, setText] = useState('');
    const request = {method: 'POST', path: ofTeam('/route'), body: {queue, text}};
    const decision = useCall<Decision>(text.trim() ? request : null);
    return (
        <section>
            <h2>Who would get a task?</h2>
            <div class="row">
                {queues.length > 1 && <select aria-label="Queue" value={queue} onChange={(event) => setQueue(event.currentTarget.value)}>{queues.map((one) => <option key={one}>{one}</option>)}</select>}
                <input aria-label="A task" placeholder="What is the task about?" value={text} onInput={(event) => setText(event.currentTarget.value)} />
                {text.trim() && <AsCode request={request} />}
            </div>
            {text.trim() && <Answer call={decision}>{(value) => value.candidates.length ? <Bars decision={value} /> : <p>No agent serves this queue.</p>}</Answer>}
        </section>
    );
}

/** The agents that the server runs itself. */
function Pools() {
    const pools = useCall<{pools: Pool[]}>({method: 'GET', path: '/pools'}, 5000);
    return pools.value?.pools.length ? (
        <section>
            <h2>Pools</h2>
            <table>
                <thead><tr><th scope="col">Name</th><th scope="col">Processes</th><th scope="col" class="wide">Program</th><th scope="col"><span class="hidden">Actions</span></th></tr></thead>
                <tbody>
                    {pools.value.pools.map((pool) => (
                        <tr key={pool.name}>
                            <th scope="row">{pool.name}{pool.failed && <small>{pool.failed}</small>}</th>
                            <td>{pool.busy} busy, {pool.ready} ready{pool.starting > 0 && `, ${pool.starting} starting`}</td>
                            <td class="wide"><code>{pool.command}</code></td>
                            <td>{may('manage') && <Scale pool={pool} done={pools.again} />}</td>
                        </tr>
                    ))}
                </tbody>
            </table>
        </section>
    ) : null;
}

function Scale({pool, done}: {pool: Pool; done: () => void}) {
    const [min, setMin] = useState(String(pool.min_size ?? 5));
    const [max, setMax] = useState(String(pool.max_size ?? 100));
    return (
        <Ask
            label="Scale"
            title={`Processes of ${pool.name}`}
            send="Scale"
            said={`${pool.name} gets from ${min} to ${max} processes.`}
            done={done}
            request={() => ({method: 'POST', path: `/pools/${encodeURIComponent(pool.name)}/scale`, body: {min_size: Number(min), max_size: Number(max)}})}
        >
            <div class="fields">
                <Field label="At least"><input type="number" min="1" value={min} onInput={(event) => setMin(event.currentTarget.value)} /></Field>
                <Field label="At most"><input type="number" min="1" value={max} onInput={(event) => setMax(event.currentTarget.value)} /></Field>
            </div>
        </Ask>
    );
}
