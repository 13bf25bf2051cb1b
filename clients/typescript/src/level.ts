import type {Recorder} from './adapters.js';
import {askPrefix, separator} from './cache.js';
import {digestNow} from './digest.js';
import {byteLength, isName, shorten} from './limits.js';
import type {Turns} from './turns.js';

const innerNameBytesMax = 100; // which leaves room for the names that are derived from it

/**
 * A function that may have steps: that of the task, or that of an outer step, whose options say
 * `hasSteps`. The stored names of inner steps begin with the name of their outer step.
 */
export class Level {
    /** The names in this call of the function. */
    readonly used = new Set<string>();
    /** The outer step cannot end in this run, so whatever its function returns is no outcome. */
    isSuspended = false;
    /** Called when `isSuspended` is set. */
    onSuspend = () => {};
    /** Tells the server that the outer step runs, unless it knows. */
    announce = () => {};

    private readonly asked = new Map<string, number>(); // how often this call has asked each question

    /** @param step The stored name of the outer step; undefined for the task's function. */
    constructor(
        readonly turns: Turns,
        readonly step?: string,
        readonly recorder?: Recorder,
    ) {}

    /** Lets the next try of the outer step use the same names. */
    restart(): void {
        this.used.clear();
        this.asked.clear();
        this.turns.restart();
    }

    suspend(): void {
        this.isSuspended = true;
        this.onSuspend();
    }

    /** Returns the name under which a step of this function is stored. */
    fullName(name: string): string {
        if (this.step === undefined || !isName(name)) return name;

        const whole = this.step + separator + name;
        if (byteLength(whole) <= innerNameBytesMax) return whole;
        return shorten(digestNow(whole) + separator + name, innerNameBytesMax);
    }

    /** Returns the stored name for a question with this digest that the function has not named. */
    nameQuestion(digest: string): string {
        const count = (this.asked.get(digest) ?? 0) + 1;
        this.asked.set(digest, count);
        return this.fullName(askPrefix + digest + (count > 1 ? ` ${count}` : ''));
    }
}
