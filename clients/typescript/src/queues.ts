import type {Agent, Decision, Queue, QueueSettings, RoutingExample, Trade} from './schema.js';
import type {TaskOptions} from './tasks.js';
import {pathOf, type Transport} from './transport.js';

/** The queues of the server. `client.queues` is one. */
export class Queues {
    /** @internal */
    constructor(private readonly transport: Transport) {}

    /** Creates or configures a queue. Settings that you leave out return to their defaults. */
    async set(name: string, settings: QueueSettings = {}): Promise<void> {
        await this.transport.call('PUT', pathOf('queues', name), {body: settings});
    }

    /** Changes only the given settings of a queue. */
    async change(name: string, settings: QueueSettings): Promise<void> {
        await this.transport.call('PATCH', pathOf('queues', name), {body: settings});
    }

    /** Returns the settings and the state of a queue. */
    get(name: string): Promise<Queue> {
        return this.transport.call('GET', pathOf('queues', name));
    }

    /** Returns all queues, sorted by name. */
    async list(): Promise<Queue[]> {
        return (await this.transport.call<{queues: Queue[]}>('GET', '/queues')).queues;
    }

    /** Deletes a queue. If it has unfinished tasks, this needs `force`, and the tasks fail. */
    async delete(name: string, {force = false} = {}): Promise<void> {
        await this.transport.call('DELETE', pathOf('queues', name), {query: {force}, repeatable: false});
    }

    /** Hands out no more tasks of a queue. Running tasks go on. */
    async pause(name: string): Promise<void> {
        await this.change(name, {paused: true});
    }

    /** Hands out the tasks of a paused queue again. */
    async resume(name: string): Promise<void> {
        await this.change(name, {paused: false});
    }

    /** Returns the agents of a queue by their descriptions. The bottleneck comes first. */
    async trades(name: string): Promise<Trade[]> {
        return (await this.transport.call<{trades: Trade[]}>('GET', `${pathOf('queues', name)}/trades`)).trades;
    }

    /** Returns the examples that the routing of a queue has learned, the newest first. */
    async examples(name: string, {tradeId}: {tradeId?: string} = {}): Promise<RoutingExample[]> {
        const path = `${pathOf('queues', name)}/examples`;
        return (await this.transport.call<{examples: RoutingExample[]}>('GET', path, {query: {trade_id: tradeId}})).examples;
    }

    /** Removes the learned example of a task, those of a trade or a tenant, or all. Returns their number. */
    async forgetExamples(
        name: string,
        which: {taskId: string} | {tradeId: string} | {fairnessKey: string} | {all: true},
    ): Promise<number> {
        const path = `${pathOf('queues', name)}/examples/forget`;
        return (await this.transport.call<{forgotten: number}>('POST', path, {body: which, repeatable: false})).forgotten;
    }
}

/** The workers that the server knows. `client.agents` is one. */
export class Agents {
    /** @internal */
    constructor(private readonly transport: Transport) {}

    /** Returns all agents, sorted by their ids. */
    async list(): Promise<Agent[]> {
        return (await this.transport.call<{agents: Agent[]}>('GET', '/agents')).agents;
    }

    /** Returns an agent with its load. */
    get(agentId: string): Promise<Agent> {
        return this.transport.call('GET', pathOf('agents', agentId));
    }

    /**
     * Returns the agent that a task would go to now, and why. It submits nothing. Its `candidates`
     * are the best functions or agents, at most `limit`, by default 10.
     */
    route(queue: string, {text, vector, tags, limit}: Pick<TaskOptions, 'text' | 'vector' | 'tags'> & {limit?: number} = {}): Promise<Decision> {
        return this.transport.call('POST', '/route', {reads: true, body: {queue, text, vector: vector && Array.from(vector), tags, limit}});
    }

    /** Gives an agent no new tasks. It finishes those that it has. */
    async drain(agentId: string): Promise<void> {
        await this.transport.call('POST', `${pathOf('agents', agentId)}/drain`);
    }

    /** Gives tasks to a drained agent again. */
    async resume(agentId: string): Promise<void> {
        await this.transport.call('POST', `${pathOf('agents', agentId)}/resume`);
    }

    /** Removes an agent. Others get its tasks. */
    async remove(agentId: string): Promise<void> {
        await this.transport.call('DELETE', pathOf('agents', agentId), {repeatable: false});
    }
}
