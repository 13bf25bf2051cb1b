import {type Adapted, adapted, type Recorder} from './adapters.js';
import type {Attempt} from './attempt.js';
import {isFromFirstRelease} from './cache.js';
import {digestNow} from './digest.js';
import {Fail, type RunningTask, type StepContext, StepFailed, type StepOptions} from './index.js';
import {byteLength, shorten} from './limits.js';

/** The parts of a running task that an agent needs, whatever the types of its worker. */
export type Task = Pick<RunningTask, 'id' | 'step' | 'ask' | 'stream' | 'log' | 'signal' | 'currentStep' | 'canHaveSteps' | 'hasStep' | 'park'>;

/** @internal What each running task has besides. */
export type InnerTask = Task & Pick<Attempt, 'version' | 'level' | 'reject' | 'storedSteps' | 'unreachedSteps' | 'fullName'>;

/** @internal Which run some steps belong to. */
export interface Identity extends Pick<Adapted, 'note' | 'doubt' | 'isNew'> {
    /** Begins the names of the steps. */
    run: string;
    /** The name that readers of the stream see. */
    label: string;
    /** It runs in no parallel branch. */
    isAlone: boolean;
    /** The first release has begun it. */
    isOld: boolean;
    hasEnded: boolean;
}

/** Returns the error for something that a replay could not reproduce. */
export const notDurable = (message: string) => new Fail(message, {code: 'not_durable'});

/** @internal Names the steps of one run of an agent, and keeps the worker's own errors away from the SDK. */
export class RunSteps {
    identity!: Identity; // is set before the first step
    turn = 0; // the number of the latest call of the model

    constructor(
        readonly task: InnerTask,
        private readonly contexts: Recorder,
        private readonly reject: (error: unknown) => void,
    ) {}

    /** The task has the model's call that follows the present turn. */
    get isTurnOver(): boolean {
        return this.has(`model ${this.turn + 1}`);
    }

    /** The first release has got further with this run, or has waited after it. */
    get isBehindFirstRelease(): boolean {
        if (!this.identity.isOld) return false;
        const prefix = this.task.fullName(this.fullName(''));
        return this.task.unreachedSteps.some((step) => isFromFirstRelease(step) && (step.kind !== 'function' || step.name.startsWith(prefix)));
    }

    has(name: string): boolean {
        return this.task.hasStep(this.fullName(name));
    }

    fullName(name: string): string {
        return `${this.identity.run}/${name}`;
    }

    /** Runs a step. It rejects only with `StepFailed`. */
    run<Result>(name: string, run: (context: StepContext) => Promise<Result>, options?: StepOptions, {keepsChanges = false, isObserver = false} = {}): Promise<Result> {
        const {note, doubt, isNew} = this.identity;
        const marked = {...options, [adapted]: {note, doubt, isNew, isObserver, recorder: keepsChanges ? this.contexts : undefined} satisfies Adapted};
        return this.guard(() => this.task.step(this.fullName(name), run, marked) as Promise<Result>);
    }

    park(name: string, reason: string): Promise<never> {
        return this.guard(() => this.task.park(`the step ${this.fullName(name)} ${reason}`));
    }

    /**
     * Ends the run at an error such as `Suspended`, and leaves the SDK waiting forever. The SDK
     * would give that error to the model and to the callbacks, as if a call had failed.
     */
    async guard<Result>(act: () => Promise<Result>): Promise<Result> {
        try {
            return await act();
        } catch (error) {
            if (error instanceof StepFailed && error.code !== 'not_durable') throw error;
            this.reject(error);
            return new Promise(() => {});
        }
    }
}

/** Returns a text that may be part of a name. Different texts stay different. */
export function fitted(text: string, bytesMax: number): string {
    const printable = text.replace(/[\p{Cc}\p{Cs}]/gu, ' ');
    if (text && printable === text && byteLength(text) <= bytesMax) return text;

    const end = ` ${digestNow(text).slice(0, 8)}`;
    return shorten(printable, bytesMax - end.length) + end;
}
