import {taskLink} from '../router';
import type {QueueVersion} from '../types';
import {count} from '../words';

export const unfinished = 'queued scheduled blocked input_required running';

/** The versions of the workers' code in some queues, and how many tasks still need each. */
export function Versions({queues}: {queues: {name: string; versions?: QueueVersion[]}[]}) {
    const rows = queues.flatMap(({name, versions = []}) => versions.map((version) => ({queue: name, ...version})));
    const tasksOf = (queue: string, version: string, status: string, n: number) => n === 0 ? '0' : (
        <a href={`${taskLink('queues', queue)}?${new URLSearchParams(version ? {status, where: `version = ${JSON.stringify(version)}`} : {status: 'parked'})}`}>{count(n)}</a>
    );
    const parked = rows.reduce((sum, row) => sum + row.parked, 0);
    const inUse = new Set(rows.map(({version}) => version)).size;
    return rows.length > 0 ? (
        <details class="versions" open={parked > 0 || rows.some(({agents}) => agents === 0) || queues.some(({versions = []}) => versions.length > 1)}>
            <summary>{count(inUse)} {inUse === 1 ? 'version' : 'versions'} of the code{parked > 0 && `, ${count(parked)} parked`}</summary>
            <table aria-label="Versions">
                <thead><tr><th scope="col">Version</th><th scope="col">Workers</th><th scope="col">Unfinished</th><th scope="col">Parked</th></tr></thead>
                <tbody>
                    {rows.map(({queue, version, agents, tasks, parked}) => (
                        <tr key={`${queue} ${version}`}>
                            <th scope="row">
                                {version || 'no version'}
                                {queues.length > 1 && <small>in <a href={taskLink('queues', queue)}>{queue}</a></small>}
                                {tasks === 0 && <small>No task needs it now.</small>}
                                {agents === 0 && tasks > parked && <small>Other versions continue its tasks.</small>}
                            </th>
                            <td>{agents > 0 ? count(agents) : <span class="badge yellow">none</span>}</td>
                            <td>{tasksOf(queue, version, unfinished, tasks)}</td>
                            <td>{tasksOf(queue, version, 'parked', parked)}</td>
                        </tr>
                    ))}
                </tbody>
            </table>
        </details>
    ) : null;
}
