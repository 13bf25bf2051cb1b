import {useState} from 'preact/hooks';
import {key, may, ofTeam, overview, seesCollections, seesMemories, seesTasks, setKey, useCall} from '../api';
import {link, taskLink} from '../router';
import type {Agent, FlagInfo, ScheduleInfo} from '../types';
import {Dialog} from './ask';

type Item = {name: string; kind: string; to: string | (() => void)};

const shown = 12;
const uuid = /^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$/i;

/**
 * Finds a page, a collection, a queue, an agent, a schedule, a flag or a task by a part of its
 * name.
 */
export function Goto({close}: {close: () => void}) {
    const [text, setText] = useState('');
    const [at, setAt] = useState(0);
    const agents = useCall<{agents: Agent[]}>(seesTasks.value ? {method: 'GET', path: ofTeam('/agents')} : null);
    const schedules = useCall<{schedules: ScheduleInfo[]}>(may('read') ? {method: 'GET', path: '/schedules'} : null);
    const flags = useCall<{flags: FlagInfo[]}>(may('read') ? {method: 'GET', path: '/flags'} : null);
    const {collections = [], queues = []} = overview.value.value ?? {};
    const items: Item[] = [
        {name: 'Home', kind: 'page', to: '#/'},
        ...(seesMemories.value ? [{name: 'Memories', kind: 'page', to: '#/memories'}] : []),
        ...(seesCollections.value ? [{name: 'Documents', kind: 'page', to: '#/documents'}] : []),
        ...(seesTasks.value ? [{name: 'Tasks', kind: 'page', to: taskLink('tasks')}, {name: 'Runs', kind: 'page', to: taskLink('runs')}, {name: 'Agents', kind: 'page', to: taskLink('agents')}, {name: 'Submit a task', kind: 'action', to: `${taskLink('tasks')}?submit=yes`}] : []),
        ...(may('read') ? [{name: 'Schedules', kind: 'page', to: '#/schedules'}, {name: 'Tenants', kind: 'page', to: '#/tenants'}] : []),
        ...(seesCollections.value ? [{name: 'Vectors', kind: 'page', to: '#/collections'}] : []),
        ...(may('read') ? [{name: 'Metrics', kind: 'page', to: '#/metrics'}, {name: 'Cluster', kind: 'page', to: '#/cluster'}, {name: 'Flags', kind: 'page', to: '#/flags'}, {name: 'The first minute', kind: 'page', to: '#/start'}] : []),
        {name: 'Requests', kind: 'page', to: '#/console'},
        ...collections.flatMap(({name}) => [
            {name, kind: 'collection', to: link('collections', name)},
            ...['memories', 'documents', 'points', 'map', 'settings'].map((tab) => (
                {name: `${name}: ${tab}`, kind: 'collection', to: link('collections', name, tab === 'map' ? 'visualize' : tab)}
            )),
        ]),
        ...queues.map(({name}) => ({name, kind: 'queue', to: taskLink('queues', name)})),
        ...(agents.value?.agents.map(({agent_id: name}) => ({name, kind: 'agent', to: `${taskLink('agents')}?agent=${encodeURIComponent(name)}`})) ?? []),
        ...(schedules.value?.schedules.map(({name}) => ({name, kind: 'schedule', to: link('schedules', name)})) ?? []),
        ...(flags.value?.flags.map(({name}) => ({name, kind: 'flag', to: link('flags', name)})) ?? []),
        ...(key.value ? [{name: 'Forget key', kind: 'action', to: () => void setKey('')}] : []),
    ];
    const wanted = text.trim().toLowerCase();
    const found = uuid.test(wanted)
        ? [{name: wanted, kind: 'task', to: taskLink('tasks', wanted)}]
        : items
            .filter(({name, kind}) => wanted.split(/\s+/).every((part) => `${name} ${kind}`.toLowerCase().includes(part)))
            .sort((a, b) => Number(b.name.toLowerCase().startsWith(wanted)) - Number(a.name.toLowerCase().startsWith(wanted)))
            .slice(0, shown);
    const open = (item: Item | undefined) => {
        if (item) {
            close();
            typeof item.to === 'string' ? (location.hash = item.to) : item.to();
        }
    };
    const press = (event: KeyboardEvent) => {
        const step = {ArrowDown: 1, ArrowUp: -1}[event.key];
        if (step) {
            event.preventDefault();
            setAt((at + step + found.length) % Math.max(1, found.length));
        } else if (event.key === 'Enter') {
            event.preventDefault();
            open(found[at]);
        }
    };
    return (
        <Dialog title="Go to" close={close}>
            <input
                role="combobox"
                aria-label="A page, a collection, a queue, an agent, a schedule, a flag or the id of a task"
                aria-expanded="true"
                aria-controls="goto"
                aria-activedescendant={found[at] && `goto-${at}`}
                autocomplete="off"
                value={text}
                onKeyDown={press}
                onInput={(event) => {
                    setText(event.currentTarget.value);
                    setAt(0);
                }}
            />
            <ul class="goto" id="goto" role="listbox" aria-label="Found">
                {found.map((item, i) => (
                    <li key={`${item.kind} ${item.name}`} id={`goto-${i}`} role="option" aria-selected={i === at} onClick={() => open(item)}>
                        {item.name} <small>{item.kind}</small>
                    </li>
                ))}
            </ul>
            {!found.length && <p class="quiet" role="status">Nothing has this name.</p>}
        </Dialog>
    );
}
