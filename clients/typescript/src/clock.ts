import {type Duration, toMilliseconds} from './duration.js';
import {invalid} from './errors.js';
import {canonical, stringify} from './json.js';
import {refuseUnknown} from './options.js';
import {type TaskOptions, taskBody} from './tasks.js';
import {encodeBody, Transport} from './transport.js';

export interface ClockOptions {
    /** The default is the environment variable `VECTORD_API_KEY`. */
    apiKey?: string;
    /** See `Clock.timeout`. */
    timeout?: Duration;
}

export interface CrashTestOptions extends TaskOptions {
    /** Returns all calls that your fakes have got so far. They are compared as JSON. */
    effects?: () => readonly unknown[] | Promise<readonly unknown[]>;
    /** Is called before each run, to reset the fakes. */
    before?: () => unknown;
    /** The answers to questions, by their names. Other questions time out. */
    answers?: Readonly<Record<string, unknown>>;
    /** The messages that the task gets when it begins, by their topics. */
    messages?: Readonly<Record<string, readonly unknown[]>>;
    /** It is no problem if the run fails without a crash. */
    mayFail?: boolean;
}

export interface CrashReport {
    /** The moments at which runs have crashed. */
    crashes: string[];
    /** The result without a crash. */
    result?: unknown;
    problems: {kind: 'effect_repeats' | 'effect_missing' | 'result_differs' | 'parked' | 'stuck' | 'failed'; message: string}[];
}

/** A crash test has found problems. */
export class CrashTestFailed extends Error {
    override name = 'CrashTestFailed';

    constructor(readonly report: CrashReport) {
        super(report.problems.map(({message}) => message).join('\n'));
    }
}

/**
 * The clock of a server that was started with `local({manualClock: true})` or `--manual-clock`. It
 * stands still until you advance it.
 */
export class Clock {
    /**
     * Limits the real time of an advance, and of each run of a crash test. After it, they reject
     * with `Conflict` and say what still happens. The default is a minute.
     */
    timeout: Duration;
    private readonly transport: Transport;

    constructor(url: string, options: ClockOptions = {}) {
        refuseUnknown('a clock', options, ['apiKey', 'timeout']);
        const {timeout = '1m', ...others} = options;
        this.timeout = timeout;
        this.transport = new Transport(url, {...others, retryFor: 0});
    }

    /** Returns the time of the server. */
    async now(): Promise<Date> {
        return new Date((await this.transport.exchange<{now: string}>('GET', '/clock')).now);
    }

    /**
     * Moves the clock forward, and returns the new time. It stops at each moment at which something
     * is due, and lets the workers finish there.
     */
    async advance(duration: Duration): Promise<Date> {
        const ms = Math.ceil(toMilliseconds(duration));
        if (ms === Infinity) throw invalid('a clock only moves by a finite time');
        return new Date((await this.move<{now: string}>('/clock/advance', `"by_ms":${ms}`)).now);
    }

    /** Waits until nothing more happens without a move of the clock. */
    async settle(): Promise<void> {
        await this.advance(0);
    }

    /**
     * Runs a task once without a crash, and then with a crash after each of its steps in turn.
     *
     * Start the workers first. Sleeps are skipped. It rejects with `CrashTestFailed` if an effect
     * repeats or is missing, a result differs, or a task is parked or stuck.
     */
    async crashTest(queue: string, payload?: unknown, options: CrashTestOptions = {}): Promise<CrashReport> {
        const {effects = () => [], before, answers, messages, mayFail, ...taskOptions} = options;
        const task = encodeBody(taskBody({...taskOptions, payload}));
        const runs: object[] = [];

        for (;;) {
            await before?.();
            const earlier = (await effects()).length;

            const test = stringify({queue, answers, messages, may_fail: mayFail, runs}).slice(1, -1);
            const {run, report} = await this.move<{run?: object; report?: CrashReport}>('/clock/crash-test', `${test},"task":${task}`);
            if (report?.problems.length) throw new CrashTestFailed(report);
            if (report) return report;

            const calls = await effects();
            if (calls.length < earlier) throw invalid('effects() has lost calls during a run: it must return all calls so far');
            runs.push({...run, effects: calls.slice(earlier).map((call) => (typeof call === 'string' ? call : canonical(call)))});
        }
    }

    private move<T>(path: string, fields: string): Promise<T> {
        const waitMs = Math.ceil(toMilliseconds(this.timeout));
        return this.transport.exchange<T>('POST', path, {content: `{${fields},"timeout_ms":${waitMs}}`, repeatable: false, waitMs});
    }
}
