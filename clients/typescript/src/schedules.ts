import {type Duration, toSeconds} from './duration.js';
import type {ScheduleInfo} from './schema.js';
import {type TaskOptions, taskBody} from './tasks.js';
import {pathOf, type Transport} from './transport.js';
import type {AnyTasks, PayloadOf, TypeName} from './types.js';

/** When a schedule submits its task. It needs either `cron` or `every`. */
export interface ScheduleOptions<Type extends string = string> extends TaskOptions<Type> {
    /** Minute, hour, day of month, month and day of week: `0 9 * * MON-FRI`. */
    cron?: string;
    /** The time zone whose clock `cron` follows, such as `Europe/Berlin`. The default is UTC. */
    timeZone?: string;
    /** A time between two tasks, counted from `start`, or from now. */
    every?: Duration;
    start?: Date;
    /**
     * Which tasks to submit later if no server was running when they were due. The default is
     * `last`.
     */
    missed?: 'last' | 'all' | 'none';
    /** Submits no task while the last one has not ended. */
    skipIfRunning?: boolean;
    paused?: boolean;
}

/** Schedules submit the same task again and again. `client.schedules` has them. */
export class Schedules<T = AnyTasks> {
    /** @internal */
    constructor(private readonly transport: Transport) {}

    /** Creates or replaces a schedule. */
    set<Type extends TypeName<T>>(name: string, queue: string, payload: PayloadOf<T, Type>, options: ScheduleOptions<Type>): Promise<ScheduleInfo> {
        const {cron, timeZone, every, start, missed, skipIfRunning, paused, ...task} = options;
        const everySeconds = every === undefined ? undefined : toSeconds(every);
        const body = {queue, cron, timeZone, everySeconds, start, missed, skipIfRunning, paused, task: taskBody({...task, payload})};
        return this.transport.call('PUT', pathOf('schedules', name), {body});
    }

    /** Returns a schedule with its next and its last run. */
    get(name: string): Promise<ScheduleInfo> {
        return this.transport.call('GET', pathOf('schedules', name));
    }

    /** Returns all schedules, sorted by name. */
    async list(): Promise<ScheduleInfo[]> {
        return (await this.transport.call<{schedules: ScheduleInfo[]}>('GET', '/schedules')).schedules;
    }

    /** Deletes a schedule, and returns whether it existed. Its tasks remain. */
    delete(name: string): Promise<boolean> {
        return this.transport.call('DELETE', pathOf('schedules', name));
    }
}
