import {digestNow} from './digest.js';
import {Fail, type RunningTask, type StepContext, StepFailed, type StepOptions} from './index.js';
import {byteLength, shorten} from './limits.js';

const runNameBytesMax = 48; // which leaves room for the rest of a step's name

/** The parts of a running task that an agent needs, whatever the types of its worker. */
export type Task = Pick<RunningTask, 'id' | 'step' | 'ask' | 'stream' | 'log' | 'signal' | 'currentStep' | 'canHaveSteps' | 'hasStep' | 'park'>;

/** Returns the error for something that a replay could not reproduce. */
export const notDurable = (message: string) => new Fail(message, {code: 'not_durable'});

/** Names the steps of one run of an agent, and keeps the worker's own errors away from the SDK. */
export class RunSteps {
    /** Unique among the runs of the caller. */
    readonly name: string;
    /** The name that readers of the stream see. */
    readonly source: string;

    constructor(
        readonly task: Task,
        name: string,
        number: number,
        private readonly reject: (error: unknown) => void,
    ) {
        this.source = fitted(name, runNameBytesMax);
        this.name = number === 1 ? this.source : `${this.source} #${number}`;
    }

    has(name: string): boolean {
        return this.task.hasStep(this.fullName(name));
    }

    fullName(name: string): string {
        return `${this.name}/${name}`;
    }

    /** Runs a step. It rejects only with `StepFailed`, and halts at other errors. */
    async run<Result>(name: string, run: (context: StepContext) => Promise<Result>, options?: StepOptions): Promise<Result> {
        try {
            return (await this.task.step(this.fullName(name), run, options)) as Result;
        } catch (error) {
            if (error instanceof StepFailed && error.code !== 'not_durable') throw error;
            return this.halt(error);
        }
    }

    async park(name: string, reason: string): Promise<never> {
        try {
            return this.task.park(`the step ${this.fullName(name)} ${reason}`);
        } catch (error) {
            return this.halt(error);
        }
    }

    /**
     * Ends the run with an error such as `Suspended`, and leaves the SDK waiting forever. The SDK
     * would give that error to the model and to the callbacks, as if a call had failed.
     */
    halt(error: unknown): Promise<never> {
        this.reject(error);
        return new Promise(() => {});
    }
}

/** Returns a text that may be part of a name. Different texts stay different. */
export function fitted(text: string, bytesMax: number): string {
    const printable = text.replace(/[\p{Cc}\p{Cs}]/gu, ' ');
    if (text && printable === text && byteLength(text) <= bytesMax) return text;

    const end = ` ${digestNow(text).slice(0, 8)}`;
    return shorten(printable, bytesMax - end.length) + end;
}
