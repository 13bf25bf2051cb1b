/* What the steps offer to an adapter, beyond the calls of a `RunningTask`. */

import type {StoredStep} from './cache.js';
import type {Doubt, Turns} from './turns.js';

/** The key of `Adapted` in the options of a step. */
export const adapted = Symbol.for('vectord.adapted');

/** Marks the step of an adapter. It has no signature, because the adapter identifies its calls. */
export interface Adapted {
    /** Is stored as the step's `type`. */
    note: string;
    /** Says why the step cannot begin yet. */
    doubt?: ((turns: Turns) => Doubt | undefined) | undefined;
    /** The code declares the step's run as new. */
    isNew?: boolean | undefined;
    /** Also records the inner steps. */
    recorder?: Recorder | undefined;
    /** The step only watches, so a redrive still retries the errors that came before it. */
    isObserver?: boolean;
}

/** Stores with a step what its function has done besides returning. */
export interface Recorder {
    /** Is called before the first try. Its function adds to the result, or to an error's data. */
    begin(name: string, isInner: boolean): (result: unknown) => unknown;
    /** Is called in the step's turn, and returns the result without the additions. */
    finish(step: StoredStep, isInner: boolean): unknown;
}
