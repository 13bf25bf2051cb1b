import type {Decision} from '../types';
import {share} from '../words';

/** A bar for each agent that could have got a task, with the similarity that it needed. */
export function Bars({decision, about}: {decision: Decision; about?: Record<string, string>}) {
    const candidates = about
        ? [...decision.candidates].sort((a, b) => a.agent_id.localeCompare(b.agent_id)) // they keep their places while somebody types
        : decision.candidates;
    return (
        <table class="bars">
            {decision.part && <caption>Routed by this part: <q>{decision.part}</q></caption>}
            <thead>
                <tr><th scope="col">Agent</th><th scope="col">Similarity</th><th scope="col">Load</th><th scope="col">Outcome</th></tr>
            </thead>
            <tbody>
                {candidates.map(({agent_id, function: name, similarity, fit, load, eligible, reason}) => {
                    const chosen = agent_id === decision.agent_id && name === decision.candidates[0]?.function;
                    return (
                        <tr key={`${agent_id} ${name}`} class={chosen ? 'chosen' : ''}>
                            <th scope="row">{agent_id}{name && <small><code>{name}</code></small>}{about?.[agent_id] && <small>{about[agent_id]}</small>}</th>
                            <td>
                                <span class="bar">
                                    <span style={{width: `${100 * Math.max(0, Math.min(1, similarity))}%`}} />
                                    {decision.threshold > 0 && <i style={{left: `${100 * decision.threshold}%`}} title={`needed: ${decision.threshold.toFixed(2)}`} />}
                                </span>
                                <b>{similarity.toFixed(2)}</b>
                                {fit !== undefined && <small>fit {fit.toFixed(2)}</small>}
                            </td>
                            <td>{share(load.score)}</td>
                            <td>{chosen ? 'gets the task' : eligible ? 'suits too' : reason?.startsWith('similarity') ? 'not near enough' : reason}</td>
                        </tr>
                    );
                })}
            </tbody>
        </table>
    );
}
