// What a task says while it works: its stream and its log.

import type {ComponentChildren} from 'preact';
import {useLayoutEffect, useRef, useState} from 'preact/hooks';
import {isStaff, taskPath, useCall, useChange, useStream} from '../api';
import type {Json, Logs, StreamEvent, Task} from '../types';
import {ended, plain} from '../words';
import {Trouble} from './answer';
import {AsCode} from './code';

const lettersMax = 200_000; // of one passage; a browser lays out more only slowly
const passagesMax = 100;
const logRefreshMs = 2000;

/** The chunks of one source in one step, or outside of steps, until the server discards them. */
type Passage = {id: number; step?: string; source?: string; text: string; discarded?: boolean};

type Streamed = {passages: Passage[]; cut: boolean};

const nothing: Streamed = {passages: [], cut: false};

/** Adds events to what has arrived. Texts are joined; any other chunk gets a line. */
function withEvents(before: Streamed, events: StreamEvent[]): Streamed {
    const passages = before.passages.map((passage) => ({...passage}));
    let cut = before.cut;
    for (const event of events) {
        const {id, type, step, source} = event;
        const ofStep = passages.filter((one) => one.step === step && !one.discarded);
        if (type === 'truncated') {
            cut = true;
        } else if (type === 'attempt') {
            ofStep.forEach((passage) => (passage.discarded = true));
        } else if (type === 'chunk' || type === 'tool_call' || type === 'tool_result') {
            let passage = ofStep.find((one) => one.source === source);
            if (!passage) {
                passages.push((passage = {id, step, source, text: ''}));
            }
            passage.text = withChunk(passage.text, event);
        }
    }
    return {
        passages: passages.slice(-passagesMax).map((passage) => ({...passage, text: passage.text.slice(-lettersMax)})),
        cut: cut || passages.length > passagesMax || passages.some(({text}) => text.length > lettersMax),
    };
}

function withChunk(text: string, {type, chunk = null}: StreamEvent) {
    if (type === 'chunk') {
        return text + (typeof chunk === 'string' ? chunk : `${JSON.stringify(chunk)}\n`);
    }

    const call = (chunk ?? {}) as Record<string, Json | undefined>;
    const line = type === 'tool_call' ? `calls ${plain(call.tool)} with ${plain(call.arguments)}`
        : 'denied' in call ? `was denied${call.denied ? `: ${plain(call.denied)}` : ''}`
        : 'error' in call ? `has failed: ${plain(call.error)}`
        : `returns ${plain(call.result)}`;
    return `${text}${text === '' || text.endsWith('\n') ? '' : '\n'}${line}\n`;
}

/** The stream of a task, live. It shows nothing if the task streams nothing. */
export function Stream({task}: {task: Task}) {
    const path = `${taskPath(task.task_id)}/stream`;
    const [{passages, cut}, setStreamed] = useState(nothing);
    const stream = useStream(path, (events, fromStart) => setStreamed((before) => withEvents(fromStart ? nothing : before, events)));
    useChange([task.attempt, ended(task)], () => stream.state === 'ended' && stream.again()); // after a retry
    if (!passages.length && !stream.error) {
        return null;
    }
    return (
        <section aria-label="Output">
            <div class="row between">
                <h2>Output</h2>
                <span>
                    <span role="status">
                        {stream.state === 'live' && <span class="badge running">live</span>}
                        {stream.state === 'connecting' && <span class="badge yellow">reconnecting …</span>}
                    </span>
                    <AsCode request={{method: 'GET', path}} />
                </span>
            </div>
            {stream.error && <Trouble error={stream.error} />}
            {cut && <p class="quiet">This is only the end of the output.</p>}
            {passages.map(({id, step, source, text, discarded}) => {
                const place = step === undefined ? 'The task' : `Step “${step}”`;
                const name = source === undefined ? place : `${place}: ${source}`;
                return discarded ? (
                    <details key={id}>
                        <summary>{name}: discarded output</summary>
                        <Tail label={name}>{text}</Tail>
                    </details>
                ) : (
                    <div key={id} class="passage">
                        <h3>{name}</h3>
                        <Tail label={name}>{text}</Tail>
                    </div>
                );
            })}
        </section>
    );
}

/** The log lines of a task. Only a failed task says that it has none. */
export function Log({task}: {task: Task}) {
    const request = {method: 'GET', path: `${taskPath(task.task_id)}/logs`};
    const log = useCall<Logs>(isStaff.value ? request : null, task.status === 'running' ? logRefreshMs : 0);
    useChange([task.status, task.attempt], log.again);
    const lines = log.value?.logs ?? [];
    const failed = task.attempts?.filter(({outcome}) => outcome === 'failed') ?? [];
    if (!lines.length && !log.error && !(log.value && task.status === 'failed')) {
        return null;
    }
    return (
        <section aria-label="Log">
            <div class="row between"><h2>Log</h2><AsCode request={request} /></div>
            {log.error && <Trouble error={log.error} />}
            {log.value?.truncated && <p class="quiet">Older lines are not kept.</p>}
            {!lines.length ? log.value && <p class="quiet">The task has logged nothing.</p> : (
                <Tail label="Log lines">
                    {lines.map(({time, attempt, level, step, log: text}, i) => (
                        <span key={i} class={`logged ${level}-level`}>
                            {i > 0 && failed.some((one) => one.attempt >= lines[i - 1]!.attempt && one.attempt < attempt) && <b>After a failed attempt{'\n'}</b>}
                            <span class="quiet">{clock.format(new Date(time))}</span> {level.padEnd(7)} {step !== undefined && `[${step}] `}{text}{'\n'}
                        </span>
                    ))}
                </Tail>
            )}
        </section>
    );
}

const clock = new Intl.DateTimeFormat('en', {hourCycle: 'h23', hour: '2-digit', minute: '2-digit', second: '2-digit', fractionalSecondDigits: 3});

/**
 * A text whose end matters most. It stays at its end while it grows, unless somebody has scrolled
 * up.
 */
export function Tail({label, children}: {label: string; children: ComponentChildren}) {
    const element = useRef<HTMLPreElement>(null);
    const atEnd = useRef(true);
    useLayoutEffect(() => {
        if (atEnd.current) {
            element.current!.scrollTop = element.current!.scrollHeight;
        }
    });
    return (
        <pre
            ref={element}
            class="tail"
            tabIndex={0}
            aria-label={label}
            onScroll={({currentTarget: {scrollTop, scrollHeight, clientHeight}}) => (atEnd.current = scrollHeight - scrollTop - clientHeight < 8)}
        >
            {children}
        </pre>
    );
}
