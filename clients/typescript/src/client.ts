import {ScopedMemory, type ScopedMemoryOptions} from './conversations.js';
import {Documents} from './documents.js';
import {type EventOptions, follow, type TaskEvent} from './events.js';
import {Flags} from './flags.js';
import {Memories} from './memories.js';
import {type Purge, purge, purgeStatus} from './purge.js';
import {Agents, Queues} from './queues.js';
import {Runs} from './runs.js';
import {Schedules} from './schedules.js';
import {States} from './states.js';
import {Tasks} from './tasks.js';
import {type ClientOptions, Transport} from './transport.js';
import type {AnyTasks, TaskTypes} from './types.js';

/**
 * Calls a vectord server.
 *
 *     const client = new Client();
 *     const id = await client.tasks.submit('mail', {to: 'ada@example.com'});
 *     console.log(await client.tasks.result(id));
 *
 * The default URL is the environment variable `VECTORD_URL`, or else `http://localhost:6333`. Give
 * several URLs for the servers of a cluster. For the tasks of a team, end the URL with `/teams/`
 * and its name.
 *
 * With `TaskTypes`, as in `new Client<Mail>()`, the compiler checks payloads and results.
 */
export class Client<T extends TaskTypes<T> = AnyTasks> {
    readonly tasks: Tasks<T>;
    readonly runs: Runs;
    readonly queues: Queues;
    readonly agents: Agents;
    readonly states: States;
    readonly schedules: Schedules<T>;
    readonly flags: Flags;
    private readonly transport: Transport;

    constructor(url?: string | readonly string[], options: ClientOptions = {}) {
        this.transport = new Transport(url, options);
        this.tasks = new Tasks(this.transport);
        this.runs = new Runs(this.transport);
        this.queues = new Queues(this.transport);
        this.agents = new Agents(this.transport);
        this.states = new States(this.transport);
        this.schedules = new Schedules(this.transport);
        this.flags = new Flags(this.transport);
    }

    /** Returns the memories of a collection. */
    memories(collection: string): Memories {
        return new Memories(this.transport, collection);
    }

    /** Returns the memory of an owner: conversations go in, and contexts for prompts come out. */
    memory(options: ScopedMemoryOptions = {}): ScopedMemory {
        return new ScopedMemory(this.transport, options);
    }

    /** Returns the documents of a collection. */
    documents(collection: string): Documents {
        return new Documents(this.transport, collection);
    }

    /**
     * Iterates over the events of a queue, of one task until it has ended, or of all tasks.
     *
     * It begins now, or after an event that you name, and continues where it was when the
     * connection breaks. If the server no longer has the next event, for example after a restart,
     * it rejects with `EventsLost`.
     */
    events(options: EventOptions = {}): AsyncGenerator<TaskEvent, void, undefined> {
        return follow(this.transport, options);
    }

    /**
     * Erases everything that was deleted before from the files and events of all nodes, and waits
     * until that is done. Older backups and snapshots keep the data.
     *
     * If a node is away, it rejects with `Conflict` and the code `purge_blocked`. That node purges
     * when it is back. The purge also continues if you abort the call.
     */
    purge({signal}: {signal?: AbortSignal} = {}): Promise<void> {
        return purge(this.transport, signal);
    }

    /** Returns the state of the latest purge. */
    purgeStatus(): Promise<Purge> {
        return purgeStatus(this.transport);
    }
}
