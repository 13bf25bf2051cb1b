import {useState} from 'preact/hooks';
import {call, may, overview, useCall} from '../api';
import {Answer, When} from '../parts/answer';
import {Act, Ask, Field, Form} from '../parts/ask';
import {AsCode} from '../parts/code';
import {Title} from '../parts/title';
import {Value} from '../parts/value';
import {link} from '../router';
import type {Json, Schedule, ScheduleInfo} from '../types';
import {counted, jsonIn, pretty} from '../words';
import {TaskName} from './task';

const refreshMs = 3000;

const pathOf = (name: string) => `/schedules/${encodeURIComponent(name)}`;

/**
 * Returns the version that a write must expect, so that it undoes nobody's change. Each run makes a
 * new version, so the newest one is right as long as the page has shown the current settings.
 */
const versionOf = (seen: ScheduleInfo) => async () => {
    const now = await call<ScheduleInfo>({method: 'GET', path: pathOf(seen.name)});
    return JSON.stringify(now.schedule) === JSON.stringify(seen.schedule) ? now.version : seen.version;
};

/** The tasks that the server submits again and again: all schedules, or the one that is named. */
export default function Schedules({names: [name]}: {names: string[]}) {
    return name === undefined ? <List /> : <One name={name} />;
}

function List() {
    const request = {method: 'GET', path: '/schedules'};
    const schedules = useCall<{schedules: ScheduleInfo[]}>(request, refreshMs);
    return (
        <>
            <Title text="Schedules">
                <AsCode request={request} />
                {may('maintain') && <Edit done={(name) => (location.hash = link('schedules', name))} />}
            </Title>
            <Answer call={schedules}>
                {({schedules: list}) => list.length === 0 ? <p class="empty">There are no schedules. A schedule submits a task at fixed times.</p> : (
                    <table>
                        <thead>
                            <tr>
                                <th scope="col">Schedule</th><th scope="col" class="wide">Queue</th><th scope="col">Next run</th>
                                <th scope="col" class="wide">Last run</th><th scope="col"><span class="hidden">Actions</span></th>
                            </tr>
                        </thead>
                        <tbody>
                            {list.map((info) => (
                                <tr key={info.name}>
                                    <th scope="row"><a href={link('schedules', info.name)}>{info.name}</a><small><Times schedule={info.schedule} /></small></th>
                                    <td class="wide"><a href={link('queues', info.schedule.queue)}>{info.schedule.queue}</a></td>
                                    <td><NextRun info={info} />{info.error && <small>{info.error}</small>}</td>
                                    <td class="wide">{info.last_run ? <><When time={info.last_run.at} />{info.last_run.skipped && <small>skipped</small>}</> : '–'}</td>
                                    <td class="number">{may('maintain') && <Pause info={info} done={schedules.again} />}</td>
                                </tr>
                            ))}
                        </tbody>
                    </table>
                )}
            </Answer>
        </>
    );
}

const missedRuns = {last: 'make up for the last one', all: 'make up for all', none: 'skip them'};

function One({name}: {name: string}) {
    const request = {method: 'GET', path: pathOf(name)};
    const found = useCall<ScheduleInfo>(request, refreshMs);
    if (found.error?.status === 404) {
        return <><Title text="There is no such schedule" /><p><a href={link('schedules')}>All schedules</a></p></>;
    }
    const info = found.value;
    return (
        <>
            <Title text={name}>
                <AsCode request={request} />
                {info && may('write') && (
                    <Act request={{method: 'POST', path: `/queues/${encodeURIComponent(info.schedule.queue)}/tasks`, body: info.schedule.task}} said={`The task is in the queue ${info.schedule.queue}.`}>Run now</Act>
                )}
                {info && may('maintain') && (
                    <>
                        <Pause info={info} done={found.again} />
                        <Edit info={info} done={found.again} />
                        <Ask label="Delete" title={`Delete the schedule ${name}?`} send="Delete" danger said={`The schedule ${name} is deleted.`} request={() => ({method: 'DELETE', path: request.path})} done={() => (location.hash = link('schedules'))}>
                            <p>The tasks that it has submitted stay.</p>
                        </Ask>
                    </>
                )}
            </Title>
            <Answer call={found}>
                {(value) => {
                    const {schedule, last_run: last, next_run: next, error} = value;
                    return (
                        <>
                            <p class="lead">Submits a task to <a href={link('queues', schedule.queue)}>{schedule.queue}</a>: <Times schedule={schedule} /></p>
                            {error && <p class="trouble">The server cannot submit the task, and keeps trying: {error}</p>}
                            <dl class="facts">
                                <dt>Next run</dt>
                                <dd><NextRun info={value} />{next && <>, on {new Date(next).toLocaleString('en', {dateStyle: 'full', timeStyle: 'long'})}</>}</dd>
                                <dt>Last run</dt>
                                <dd>{last ? <><When time={last.at} />: {last.task_id ? <TaskName id={last.task_id} everyMs={refreshMs} /> : `skipped, ${last.skipped}`}</> : 'none yet'}</dd>
                                <dt>If runs were missed</dt>
                                <dd>{missedRuns[schedule.missed ?? 'last']}</dd>
                                <dt>If the last task is unfinished</dt>
                                <dd>{schedule.skip_if_running ? 'skip the run' : 'submit another one'}</dd>
                            </dl>
                            <section><h2>The task</h2><Value label="The task" value={schedule.task as Json} /></section>
                        </>
                    );
                }}
            </Answer>
        </>
    );
}

const units = {day: 86_400, hour: 3600, minute: 60, second: 1};
type Unit = keyof typeof units;

/** Returns the largest unit that divides an interval. */
const unitOf = (seconds: number) => (Object.keys(units) as Unit[]).find((unit) => seconds % units[unit] === 0)!;

function Times({schedule: {cron, every_seconds: every = 1, time_zone: zone}}: {schedule: Schedule}) {
    const unit = unitOf(every);
    return cron
        ? <><code>{cron}</code> in {zone ?? 'UTC'}</>
        : <>every {every === units[unit] ? unit : counted(every / units[unit], unit)}{zone && ` in ${zone}`}</>;
}

function NextRun({info: {schedule, next_run: next}}: {info: ScheduleInfo}) {
    return schedule.paused ? <span class="badge yellow">paused</span> : next ? <When time={next} /> : <>never</>;
}

function Pause({info, done}: {info: ScheduleInfo; done: () => void}) {
    const {name, schedule} = info;
    return (
        <Act request={{method: 'PUT', path: pathOf(name), body: {...schedule, paused: !schedule.paused}, version: versionOf(info)}} said={schedule.paused ? `${name} continues.` : `${name} is paused.`} done={done}>
            {schedule.paused ? 'Continue' : 'Pause'}
        </Act>
    );
}

/** A button that opens the form for a schedule or, without one, for a new schedule. */
function Edit({info, done}: {info?: ScheduleInfo; done: (name: string) => void}) {
    const [open, setOpen] = useState(false);
    return (
        <>
            <button type="button" class={info ? '' : 'main'} onClick={() => setOpen(true)}>{info ? 'Edit' : 'New schedule'}</button>
            {open && <ScheduleForm info={info} close={() => setOpen(false)} done={done} />}
        </>
    );
}

function ScheduleForm({info, close, done}: {info?: ScheduleInfo; close: () => void; done: (name: string) => void}) {
    const [before] = useState(info); // the server refuses the form if somebody changes the schedule meanwhile
    const old = before?.schedule;
    const oldUnit = unitOf(old?.every_seconds ?? units.hour);
    const [form, setForm] = useState({
        name: before?.name ?? '',
        queue: old?.queue ?? overview.value.value?.queues[0]?.name ?? '',
        repeat: old?.every_seconds ? oldUnit : 'cron',
        every: String((old?.every_seconds ?? units.hour) / units[oldUnit]),
        cron: old?.cron ?? '0 9 * * MON-FRI',
        zone: old ? old.time_zone ?? '' : Intl.DateTimeFormat().resolvedOptions().timeZone,
        type: old?.task.type ?? '',
        text: old?.task.text ?? '',
        payload: pretty(old?.task.payload ?? undefined),
        missed: (old?.missed ?? 'last') as string,
        overlap: old?.skip_if_running ? 'skip' : 'submit',
    });
    const bound = (field: keyof typeof form) => ({
        value: form[field],
        onInput: (event: Event) => setForm({...form, [field]: (event.currentTarget as HTMLInputElement).value}),
    });
    const isCron = form.repeat === 'cron';
    const hasZone = isCron || form.repeat === 'day';
    const request = () => {
        const payload = jsonIn(form.payload);
        if (!form.name || !form.queue || payload instanceof Error) {
            return payload instanceof Error ? payload.message : 'Name the schedule and its queue.';
        }
        const body = {
            ...old,
            queue: form.queue,
            cron: isCron ? form.cron : undefined,
            every_seconds: isCron ? undefined : Number(form.every) * units[form.repeat as Unit],
            time_zone: (hasZone && form.zone) || undefined,
            missed: form.missed,
            skip_if_running: form.overlap === 'skip' || undefined,
            task: {...old?.task, type: form.type || undefined, text: form.text || undefined, payload},
        };
        return {method: 'PUT', path: pathOf(form.name), body, version: before ? versionOf(before) : 0};
    };
    return (
        <Form title={before ? `Edit ${before.name}` : 'New schedule'} send="Save" said={`The schedule ${form.name} is saved.`} request={request} close={close} done={() => done(form.name)}>
            <div class="fields">
                {!before && <Field label="Name"><input {...bound('name')} /></Field>}
                <Field label="Queue"><input {...bound('queue')} /></Field>
            </div>
            <div class="fields">
                <Field label="Repeat">
                    <select {...bound('repeat')}>
                        <option value="cron">as cron says</option>
                        {Object.keys(units).map((unit) => <option key={unit} value={unit}>after some {unit}s</option>)}
                    </select>
                </Field>
                {isCron
                    ? <Field label="Expression" hint="minute, hour, day, month, weekday"><input class="json" {...bound('cron')} /></Field>
                    : <Field label={`Interval in ${form.repeat}s`}><input type="number" min="1" required {...bound('every')} /></Field>}
                {hasZone && <Field label="Time zone"><input placeholder="UTC" {...bound('zone')} /></Field>}
            </div>
            <div class="fields">
                <Field label="Type" hint="the function of a worker"><input {...bound('type')} /></Field>
                <Field label="Text" hint="finds the agent that fits"><input {...bound('text')} /></Field>
            </div>
            <Field label="Payload" hint="JSON"><textarea class="json" rows={3} {...bound('payload')} /></Field>
            <div class="fields">
                <Field label="If runs were missed">
                    <select {...bound('missed')}>{Object.entries(missedRuns).map(([value, text]) => <option key={value} value={value}>{text}</option>)}</select>
                </Field>
                <Field label="If the last task is unfinished">
                    <select {...bound('overlap')}><option value="submit">submit another one</option><option value="skip">skip the run</option></select>
                </Field>
            </div>
        </Form>
    );
}
