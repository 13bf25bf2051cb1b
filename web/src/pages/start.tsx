import {useState} from 'preact/hooks';
import {call, may, overview, Problem, useCall, type Request} from '../api';
import type {Memory} from '../memory';
import {Answer, Trouble} from '../parts/answer';
import {Act, Ask, say} from '../parts/ask';
import {Bars} from '../parts/bars';
import {AsCode} from '../parts/code';
import {Folded} from '../parts/text';
import {Title} from '../parts/title';
import {Waiting} from '../parts/waiting';
import {link} from '../router';
import type {Decision, Demo, FoundPassages, Overview} from '../types';
import {belowHeading, count, score} from '../words';

const load: Request = {method: 'POST', path: '/demo'};
const stored = 'demo'; // the answer to load, while this tab is open

/** The tour of the first minute, on a page of its own for servers that have other data. */
export default function Start() {
    return (
        <>
            <Title text="The first minute" />
            <Answer call={overview.value}>{(state) => <Tour state={state} />}</Answer>
        </>
    );
}

/** Four steps: load the demo, recall a memory, ask the manual, and route a task. */
export function Tour({state}: {state: Overview}) {
    const [demo, setDemo] = useState<Demo | null>(() => JSON.parse(sessionStorage.getItem(stored) ?? 'null'));
    const [running, setRunning] = useState(false);
    const [error, setError] = useState<Problem>();
    const manual = state.collections.find(({name}) => name === (demo?.collection ?? 'manual'));
    const exists = !!manual && !running;
    const ready = exists && demo;
    const begin = async () => {
        setRunning(true);
        setError(undefined);
        try {
            const answer = await call<Demo>(load);
            sessionStorage.setItem(stored, JSON.stringify(answer));
            setDemo(answer);
            overview.value.again();
        } catch (problem) {
            setError(problem as Problem);
        }
        setRunning(false);
    };
    return (
        <section class="tour" aria-label="The first minute">
            <p class="lead">vectord keeps the memories, documents and tasks of your agents. Try it now: it takes a minute.</p>
            <ol>
                <li class={ready ? 'done' : ''}>
                    <h2>Load the demo</h2>
                    <p>vectord brings its own manual and three agents. You can remove them afterwards.</p>
                    {ready ? (
                        <p class="well">{count(demo.passages)} passages are in the collection <a href={link('collections', demo.collection)}>{demo.collection}</a>.</p>
                    ) : may('manage') ? (
                        <div class="row">
                            <button type="button" class="main" disabled={running} onClick={begin}>{running ? 'Loading …' : exists ? 'Go on with the demo' : 'Load the demo'}</button>
                            <AsCode request={load} />
                        </div>
                    ) : (
                        <p class="warning">Your key may only read. To load the demo, you need a key that may manage the server.</p>
                    )}
                    {error && <Trouble error={error} />}
                </li>
                <li class={ready ? '' : 'later'}>
                    <h2>Remember a user</h2>
                    <p>An agent stores what Ada has said. Later it recalls the part that fits her question.</p>
                    {ready && <Recall demo={demo} />}
                </li>
                <li class={ready ? '' : 'later'}>
                    <h2>Ask the manual</h2>
                    <p>Use your own words. The server finds passages by their meaning and their words.</p>
                    {ready && <Questions demo={demo} />}
                </li>
                <li class={ready ? '' : 'later'}>
                    <h2>Route a task</h2>
                    <p>Three agents have said what they can do. The server compares each task with that.</p>
                    {ready && <Router demo={demo} />}
                </li>
            </ol>
            {exists && may('manage') && (
                <p>
                    <Ask
                        label="Remove the demo"
                        title="Remove the demo?"
                        send="Remove"
                        danger
                        said="The demo is gone."
                        request={() => ({method: 'DELETE', path: '/demo'})}
                        done={() => {
                            sessionStorage.removeItem(stored);
                            setDemo(null);
                            overview.value.again();
                        }}
                    >
                        <p>This deletes the collection manual with its memories, the queue demo with its tasks, and the three agents. Everything else stays.</p>
                    </Ask>
                </p>
            )}
        </section>
    );
}

const said = ['I am vegan, and I love Thai food.', 'I prefer trains to flights.', 'My daughter plays the cello.'];
const asked = ['Where shall we eat?', 'How should I travel to Oslo?'];

function Recall({demo}: {demo: Demo}) {
    const [question, setQuestion] = useState<string>(); // undefined until the memories are stored
    const path = `/collections/${demo.collection}/memories`;
    const remember = {method: 'PUT', path, body: {memories: said.map((text) => ({text, scope: {user_id: 'ada'}})), dedup: {action: 'skip'}}};
    const request = {method: 'POST', path: `${path}/search`, body: {text: question, scope: {user_id: 'ada'}, limit: 1}};
    const answer = useCall<{memories: Memory[]}>(question?.trim() ? request : null);
    return (
        <>
            <p class="quiet">{said.map((text) => `“${text}”`).join(' ')}</p>
            {question === undefined ? (
                <div class="row"><Act look="main" request={remember} said="It is remembered." done={() => setQuestion(asked[0])}>Remember this</Act></div>
            ) : (
                <>
                    <div class="row">{asked.map((one) => <button key={one} type="button" class="chip" onClick={() => setQuestion(one)}>{one}</button>)}</div>
                    <input type="search" aria-label="Ada's question" placeholder="Or type a question" value={question} onInput={(event) => setQuestion(event.currentTarget.value)} />
                    {question.trim() && <Answer call={answer}>{({memories}) => <blockquote>{memories[0]?.payload.text ?? 'No memory fits.'}</blockquote>}</Answer>}
                    <div class="row">
                        <a href={`${link('collections', demo.collection, 'memories')}?user_id=ada`}>All memories of Ada</a>
                        <AsCode request={request} />
                    </div>
                </>
            )}
        </>
    );
}

function Questions({demo}: {demo: Demo}) {
    const [question, setQuestion] = useState('');
    const request = {method: 'POST', path: `/collections/${demo.collection}/documents/search`, body: {text: question, limit: 3}};
    const answer = useCall<FoundPassages>(question.trim() ? request : null);
    return (
        <>
            <div class="row">{demo.questions.slice(0, 4).map((one) => <button key={one} type="button" class="chip" onClick={() => setQuestion(one)}>{one}</button>)}</div>
            <input type="search" aria-label="Your question" placeholder="Or type a question" value={question} onInput={(event) => setQuestion(event.currentTarget.value)} />
            {question.trim() && (
                <Answer call={answer}>
                    {({passages, embedding}) => (
                        <>
                            <Waiting embedding={embedding} />
                            <ol class="passages">
                                {passages.map((hit) => (
                                    <li key={`${hit.document} ${hit.position}`}>
                                        <h3>{hit.heading ?? hit.document}</h3>
                                        <Folded text={belowHeading(hit.text, hit.heading)} words={question} />
                                        <p class="quiet">{hit.document}, score {score(hit.score)}</p>
                                    </li>
                                ))}
                            </ol>
                            <div class="row">
                                <a href={`${link('collections', demo.collection, 'documents')}?${new URLSearchParams({text: question})}`}>Search on</a>
                                <AsCode request={request} />
                            </div>
                        </>
                    )}
                </Answer>
            )}
        </>
    );
}

type Leased = {tasks: {task_id: string; lease_id: string; text?: string}[]};
type Played = {task: string; agent: string; memory: Memory};

const leasesMax = 20; // of older tasks that the agent finds before the new one

function Router({demo}: {demo: Demo}) {
    const [text, setText] = useState('');
    const [step, setStep] = useState('');
    const [played, setPlayed] = useState<Played>();
    const [error, setError] = useState<Problem>();
    const route = {method: 'POST', path: '/route', body: {queue: demo.queue, text}};
    const decision = useCall<Decision>(text.trim() ? route : null);
    const about = Object.fromEntries(demo.agents.map((agent) => [agent.agent_id, agent.text]));
    const submit = {method: 'POST', path: `/queues/${demo.queue}/tasks`, body: {text}};

    /** Submits the task, and does what the agent would do: it takes the task and completes it with a memory. */
    const play = async (event: Event) => {
        event.preventDefault();
        setError(undefined);
        setPlayed(undefined);
        try {
            setStep('The task is in the queue.');
            const {task_id: task} = await call<{task_id: string}>(submit);
            const agent = decision.value?.agent_id;
            if (!agent) {
                setStep('');
                say('No agent is near enough, so the task waits in the queue.', submit);
                return;
            }
            for (let i = 0; i < leasesMax; i++) {
                const {tasks} = await call<Leased>({method: 'POST', path: `/queues/${demo.queue}/tasks/lease`, body: {agent_id: agent, wait_ms: 10_000}});
                for (const leased of tasks) {
                    setStep(`The ${agent} has taken it.`);
                    const memory = {text: `The ${agent} did this: ${leased.text}`, scope: {agent_id: agent}};
                    const {memories} = await call<{memories: Memory[]}>({
                        method: 'POST',
                        path: `/tasks/${leased.task_id}/complete`,
                        body: {lease_id: leased.lease_id, result: {done: true}, memories: {collection: demo.collection, memories: [memory]}},
                    });
                    if (leased.task_id === task) {
                        setStep('');
                        setPlayed({task, agent, memory: {id: memories[0]!.id, payload: memory} as Memory});
                        return;
                    }
                }
            }
            setStep('');
            say('Another agent has taken the task.', submit);
        } catch (problem) {
            setStep('');
            setError(problem as Problem);
        }
    };
    return (
        <form onSubmit={play}>
            <div class="row">{demo.tasks.slice(0, 3).map((one) => <button key={one.text} type="button" class="chip" onClick={() => setText(one.text)}>{one.text}</button>)}</div>
            <input aria-label="Your task" placeholder="Or type a task" value={text} onInput={(event) => setText(event.currentTarget.value)} />
            {text.trim() && (
                <Answer call={decision}>
                    {(value) => (
                        <>
                            <Bars decision={value} about={about} />
                            <div class="row">
                                <button type="submit" class="main" disabled={step !== '' || !may('write')}>Submit the task</button>
                                <AsCode request={submit} />
                            </div>
                        </>
                    )}
                </Answer>
            )}
            <div role="status">
                {step && <p>{step}</p>}
                {played && (
                    <>
                        <p class="well">The {played.agent} got the task, completed it, and remembers it:</p>
                        <blockquote>{played.memory.payload.text}</blockquote>
                        <p class="row">
                            <a href={`${link('tasks', played.task)}?routing`}>Why this agent?</a>
                            <a href={link('collections', demo.collection, 'memories')}>Where is the memory?</a>
                        </p>
                    </>
                )}
            </div>
            {error && <Trouble error={error} />}
        </form>
    );
}
