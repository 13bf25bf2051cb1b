import {useState} from 'preact/hooks';
import {may, overview, useCall} from '../api';
import {Answer} from '../parts/answer';
import {Act, Ask, Field} from '../parts/ask';
import {Title} from '../parts/title';
import {link} from '../router';
import type {Json} from '../types';
import {bytes, count, counted} from '../words';

type Peer = {id: number; address: string; version: string; voter: boolean; leader: boolean; alive: boolean; applied: number; memory_bytes?: number};
type Copy = {shard_id: number; peer_id: number; state: string};
type Shards = {peer_id: number; shard_count: number; local_shards: Omit<Copy, 'peer_id'>[]; remote_shards: Copy[]; shard_transfers: {shard_id: number; from: number; to: number}[]};
type Team = {name: string; replication_factor: number; peers: {peer_id: number; voter: boolean; leader: boolean}[]};

/** The answer of GET /cluster/health. A group is the whole cluster, a shard or a team. */
type Health = {
    nodes: {id: number; state: string; copies: number; leaving: boolean; may_stop: boolean; needed_by?: string[]}[];
    groups: {name: string; status: string; problem?: string}[];
};

const problemsMax = 20; // groups whose problems the page shows
const placedMax = 20; // collections whose shards the page shows

/** Which nodes there are, what they keep, and whether one of them may stop. */
export default function Cluster() {
    const state = overview.value;
    return (
        <>
            <Title text="Cluster" />
            <Answer call={state}>
                {({cluster, collections}) => cluster ? <Nodes placed={collections.filter(({placed}) => placed).map(({name}) => name)} /> : <Alone />}
            </Answer>
        </>
    );
}

function Alone() {
    return (
        <section class="empty">
            <h2>This server works alone</h2>
            <p>Three servers keep working if one of them fails. To begin a cluster with the data of this server, stop it and start it like this:</p>
            <pre tabIndex={0} aria-label="Command">{`openssl rand -hex 32 > secret
vectord serve --cluster-listen ADDRESS:6336 --cluster-secret-file secret`}</pre>
            <p>Then start two more servers with empty directories, the same secret, and <code>--cluster-join ADDRESS:6336</code>.</p>
        </section>
    );
}

function Nodes({placed}: {placed: string[]}) {
    const peers = useCall<Peer[]>({method: 'GET', path: '/cluster/peers'}, 3000);
    const teams = useCall<{teams: Team[]}>({method: 'GET', path: '/teams'}, 5000);
    const health = useCall<Health>({method: 'GET', path: '/cluster/health'}, 3000);
    return (
        <Answer call={peers}>
            {(nodes) => (
                <>
                    <section>
                        <h2>Nodes</h2>
                        <table>
                            <thead><tr><th scope="col">Node</th><th scope="col">State</th><th scope="col">May it stop?</th><th scope="col" class="wide">Version</th><th scope="col" class="wide number">Log</th><th scope="col" class="wide number">Memory</th><th scope="col"><span class="hidden">Actions</span></th></tr></thead>
                            <tbody>
                                {nodes.map(({id, address, alive: answers, leader, voter, version, applied, memory_bytes: memory}) => {
                                    const own = health.value?.nodes.find((node) => node.id === id);
                                    return (
                                        <tr key={id}>
                                            <th scope="row">{address}<small>{id}</small></th>
                                            <td>
                                                <span class={`badge ${answers ? 'green' : 'red'}`}>{answers ? 'answers' : 'no answer'}</span>
                                                {leader && <span class="badge running">leader</span>}
                                                {(own?.state === 'joining' || own?.state === 'behind') && <span class="badge yellow">catching up</span>}
                                                {own?.leaving && <span class="badge yellow">leaving, {own.copies} left to move</span>}
                                            </td>
                                            <td>{own ? <MayStop neededBy={own.needed_by ?? []} /> : '–'}</td>
                                            <td class="wide">{version || '–'}</td>
                                            <td class="wide number">{count(applied)}</td>
                                            <td class="wide number">{memory ? bytes(memory) : '–'}</td>
                                            <td>{may('manage') && answers && voter && !leader && <Act request={{method: 'POST', path: '/cluster/leader', body: {peer_id: id}}} said={`${address} leads now.`} done={peers.again}>Make it the leader</Act>}</td>
                                        </tr>
                                    );
                                })}
                            </tbody>
                        </table>
                    </section>
                    <Answer call={health}>{({groups}) => <Copies groups={groups} />}</Answer>
                    {placed.slice(0, placedMax).map((name) => <Placed key={name} name={name} nodes={nodes} />)}
                    {placed.length > placedMax && <p class="quiet">{counted(placed.length - placedMax, 'further collection')} with placed shards: see <code>vectord cluster shards</code>.</p>}
                    <Answer call={teams}>{({teams: list}) => list.length > 0 && <Teams teams={list} nodes={nodes} done={teams.again} />}</Answer>
                </>
            )}
        </Answer>
    );
}

function MayStop({neededBy}: {neededBy: string[]}) {
    return neededBy.length === 0 ? <span class="well">Yes</span> : (
        <><strong>No</strong>, because {neededBy.slice(0, 3).join(', ')}{neededBy.length > 3 && ` and ${counted(neededBy.length - 3, 'other')}`} would have no majority</>
    );
}

/** The groups that lack current copies, or that are moving. */
function Copies({groups}: {groups: Health['groups']}) {
    const level = (status: string) => (status === 'moving' || status === 'degraded' ? 'warning' : 'error');
    const hurt = groups.filter(({problem}) => problem).sort((a, b) => level(a.status).localeCompare(level(b.status)));
    return (
        <section>
            <h2>Copies</h2>
            {hurt.length === 0 ? <p class="well">All copies are current.</p> : (
                <ul class="warnings">
                    {hurt.slice(0, problemsMax).map(({name, status, problem}) => <li key={name} class={level(status)}>{name.charAt(0).toUpperCase()}{name.slice(1)} {problem}.</li>)}
                </ul>
            )}
            {hurt.length > problemsMax && <p class="quiet">{counted(hurt.length - problemsMax, 'further problem')}: see <code>vectord cluster doctor</code>.</p>}
        </section>
    );
}

/** The shards of a collection as a grid of nodes. */
function Placed({name, nodes}: {name: string; nodes: Peer[]}) {
    const path = `/collections/${encodeURIComponent(name)}/cluster`;
    const shards = useCall<Shards>({method: 'GET', path}, 5000);
    return (
        <section>
            <h2><a href={link('collections', name)}>{name}</a></h2>
            <Answer call={shards}>
                {({peer_id: self, shard_count: total, local_shards: local, remote_shards: remote, shard_transfers: moving}) => {
                    const copies = [...local.map((copy) => ({...copy, peer_id: self})), ...remote];
                    const of = (shard: number) => copies.filter((copy) => copy.shard_id === shard);
                    return (
                        <>
                            <table class="shards">
                                <thead><tr><th scope="col">Shard</th>{nodes.map(({id, address}) => <th key={id} scope="col">{address}</th>)}<th scope="col"><span class="hidden">Actions</span></th></tr></thead>
                                <tbody>
                                    {Array.from({length: total}, (_, shard) => (
                                        <tr key={shard}>
                                            <th scope="row">{shard}</th>
                                            {nodes.map(({id}) => {
                                                const copy = of(shard).find(({peer_id: keeper}) => keeper === id);
                                                return <td key={id}>{copy ? <span class={`badge ${{Active: 'green', Recovery: 'yellow'}[copy.state] ?? 'red'}`}>{{Active: 'ready', Recovery: 'not current'}[copy.state] ?? 'no answer'}</span> : <span class="quiet">–</span>}</td>;
                                            })}
                                            <td>
                                                {may('manage', name) && (
                                                    <Move what={`shard ${shard} of ${name}`} nodes={nodes} keepers={of(shard).map(({peer_id: id}) => id)} done={shards.again} request={(from, to) => ({method: 'POST', path, body: {move_shard: {shard_id: shard, from_peer_id: from, to_peer_id: to}}})} />
                                                )}
                                            </td>
                                        </tr>
                                    ))}
                                </tbody>
                            </table>
                            {moving.length > 0 && <p>{counted(moving.length, 'copy').replace('copys', 'copies')} on the way.</p>}
                        </>
                    );
                }}
            </Answer>
        </section>
    );
}

/** Moves a copy from one node to another. */
function Move({what, nodes, keepers, request, done}: {what: string; nodes: Peer[]; keepers: number[]; request: (from: number, to: number) => {method: string; path: string; body: Json}; done: () => void}) {
    const others = nodes.filter(({id}) => !keepers.includes(id));
    const [from, setFrom] = useState(keepers[0]);
    const [to, setTo] = useState(others[0]?.id);
    const choose = (label: string, options: Peer[], value: number | undefined, set: (id: number) => void) => (
        <Field label={label}><select value={value} onChange={(event) => set(Number(event.currentTarget.value))}>{options.map(({id, address}) => <option key={id} value={id}>{address}</option>)}</select></Field>
    );
    return others.length > 0 ? (
        <Ask
            label="Move"
            look="plain"
            title={`Move ${what}`}
            send="Move"
            said="The copy is on its way. Reads and writes go on."
            done={done}
            request={() => from !== undefined && to !== undefined ? request(from, to) : 'Choose two nodes.'}
        >
            {choose('From', nodes.filter(({id}) => keepers.includes(id)), from, setFrom)}
            {choose('To', others, to, setTo)}
        </Ask>
    ) : null;
}

function Teams({teams, nodes, done}: {teams: Team[]; nodes: Peer[]; done: () => void}) {
    const address = (id: number) => nodes.find((node) => node.id === id)?.address ?? id;
    return (
        <section>
            <h2>Teams</h2>
            <table>
                <thead><tr><th scope="col">Team</th><th scope="col">Leader</th><th scope="col" class="wide">Nodes</th><th scope="col"><span class="hidden">Actions</span></th></tr></thead>
                <tbody>
                    {teams.map(({name, peers}) => (
                        <tr key={name}>
                            <th scope="row"><a href={link('teams', name, 'tasks')}>{name}</a></th>
                            <td>{peers.filter(({leader}) => leader).map(({peer_id: id}) => address(id))}</td>
                            <td class="wide">{peers.map(({peer_id: id}) => address(id)).join(', ')}</td>
                            <td>{may('manage') && <Move what={`the team ${name}`} nodes={nodes} keepers={peers.map(({peer_id: id}) => id)} done={done} request={(from, to) => ({method: 'POST', path: `/teams/${encodeURIComponent(name)}/move`, body: {from_peer_id: from, to_peer_id: to}})} />}</td>
                        </tr>
                    ))}
                </tbody>
            </table>
        </section>
    );
}
