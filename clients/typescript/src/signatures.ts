/*
 * A signature has digests of a step's function and of its input. With it, a replay notices a step
 * that now has another input, and a new step that is a finished one under another name.
 */

import {hasEnded, isFromFirstRelease, type StoredStep} from './cache.js';
import {digest} from './digest.js';
import {canonical, stringify} from './json.js';
import {encode, inputBytesMax} from './limits.js';
import type {ReplayOptions} from './running.js';
import {orElse} from './thrown.js';
import type {Doubt, Turns} from './turns.js';

export const replayOptions: (keyof ReplayOptions)[] = ['ignore', 'renamedFrom', 'isNew'];

/** Throws unless the options are valid. */
export function checkReplayOptions({ignore, renamedFrom, isNew}: ReplayOptions): void {
    if (ignore !== undefined && !(Array.isArray(ignore) && ignore.every((name) => typeof name === 'string'))) {
        throw new TypeError("ignore must list fields of the input, such as ['sentAt']");
    }
    if (renamedFrom !== undefined && (typeof renamedFrom !== 'string' || !renamedFrom)) throw new TypeError('renamedFrom must be the name of a step');
    if (isNew !== undefined && typeof isNew !== 'boolean') throw new TypeError('isNew must be true or false');
    if (isNew && renamedFrom) throw new TypeError('a step cannot have both isNew and renamedFrom');
}

/** What a function step or a child does. */
export class Signature {
    /** Undefined if the step has no input. The function may change the input later. */
    private readonly described: string | undefined;

    /** @param code The function of a step, or the type and the queue of a child. */
    constructor(
        private readonly taskId: string,
        private readonly code: unknown,
        private readonly input: unknown,
        private readonly options: ReplayOptions,
    ) {
        this.described = input === undefined ? undefined : orElse(() => describe(without(input, options.ignore)), undefined);
    }

    /** Returns the signature as the server stores it. */
    async text(): Promise<string> {
        return `${await digest(this.taskId + String(this.code))}.${await this.inputDigest()}`;
    }

    private async inputDigest(): Promise<string> {
        return this.described === undefined ? '' : digest(this.taskId + this.described);
    }

    /** Reports whether `misfit` has something to compare with a stored step. */
    isComparable(stored: StoredStep): boolean {
        return this.described !== undefined && hasActed(stored) && Boolean(inputOf(stored));
    }

    /** Returns the reason to park the task if the same code has given the stored step another input. */
    async misfit(stored: StoredStep, turns: Turns): Promise<string | undefined> {
        if ((await this.inputDigest()) === inputOf(stored)) return undefined;
        if (!turns.isOwn(stored)) return void turns.displaced.push(stored);

        return `the step ${stringify(stored.name)} has another input than before, in the same version of the code: ` +
            "name it by what it works on, compute what differs in an earlier step, or leave a field out with {ignore: ['field']}";
    }

    /** Returns a doubt about a new step while the replay has not reached one that does the same. */
    doubtAboutName(name: string, kind: StoredStep['kind'], text: string, turns: Turns): Doubt | undefined {
        if (this.options.isNew) return undefined;

        const displaced = turns.displaced.find((step) => step.signature === text);
        if (displaced) {
            const message = `the new step ${stringify(name)} does what ${stringify(displaced.name)} has done, which has another input now: ` +
                'finish the task with the old code, or add {isNew: true} to do it again';
            return {step: name, message, isCertain: true};
        }

        // Without an input, one function in many steps is a loop or a helper.
        const hasInput = this.described !== undefined;
        const isShared = !hasInput && turns.reachedSignatures.has(text);
        const isTwin = (step: StoredStep) => {
            if (isFromFirstRelease(step)) return step.shownInput === (kind === 'function' ? this.shownInput() : undefined);
            return step.signature === text && (hasInput || !(isShared || turns.isOwn(step)));
        };

        const twins = [...turns.unreached].filter((step) => step.kind === kind && hasActed(step) && isTwin(step));
        return doubtAbout(name, twins, turns, (twin) => `the new step ${stringify(name)} does the same as ${twin}, which the code has not reached: ` +
            `if it was renamed, add {renamedFrom: ${twin}}, and otherwise {isNew: true}`);
    }

    private shownInput(): string | undefined {
        return this.input === undefined ? undefined : orElse(() => encode('', this.input, inputBytesMax) && canonical(this.input), undefined);
    }
}

/** Returns the doubt about a new step that may be one of these stored ones, if there are any. */
export function doubtAbout(name: string, twins: readonly StoredStep[], turns: Turns, explain: (twin: string) => string): Doubt | undefined {
    const certain = twins.find((twin) => !isFromFirstRelease(twin) && !turns.isOwn(twin) && !turns.isInGroup(twin));
    const twin = certain ?? twins[0];
    return twin && {step: name, message: explain(stringify(ownNameOf(twin))), isCertain: certain !== undefined};
}

/** An outer step that has not ended has acted through its inner steps. */
export const hasActed = (step: StoredStep): boolean => hasEnded(step) || step.kind === 'task' || step.hasInner === true;
const inputOf = ({signature}: StoredStep) => signature?.split('.')[1];
const ownNameOf = ({name, within}: StoredStep) => (within && name.startsWith(`${within} > `) ? name.slice(within.length + ' > '.length) : name);

/** Returns a copy of an object without some fields. */
export function without(input: unknown, ignore: readonly string[] | undefined): unknown {
    if (!ignore?.length || typeof input !== 'object' || input === null) return input;
    const fields = input instanceof Map || input instanceof Set || Array.isArray(input) ? undefined : Object.entries(input);
    return fields?.some(([name]) => ignore.includes(name)) ? Object.fromEntries(fields.filter(([name]) => !ignore.includes(name))) : input;
}

/** Returns a text that is the same for equal values in all processes. */
export function describe(value: unknown, parents: readonly unknown[] = []): string {
    if (typeof value === 'string') return JSON.stringify(value);
    if (typeof value === 'function') return 'function';
    if (typeof value !== 'object' || value === null) return String(value);
    if (parents.includes(value)) return 'circle';

    const path = [...parents, value];
    const inner = (one: unknown) => describe(one, path);
    if (Array.isArray(value)) return `[${value.map(inner).join()}]`;
    if (value instanceof Set || value instanceof Map) return `(${Array.from(value as Set<unknown>, inner).sort().join()})`;
    if (value instanceof ArrayBuffer) return base64(new Uint8Array(value));
    if (ArrayBuffer.isView(value)) return base64(new Uint8Array(value.buffer, value.byteOffset, value.byteLength));
    if ('toJSON' in value && typeof value.toJSON === 'function') return inner(value.toJSON());

    // An object of a class is data only if JSON keeps all of it. A client counts by its class.
    const isPlain = [Object.prototype, null].includes(Object.getPrototypeOf(value));
    if (!isPlain && !orElse(() => stringify(value), '')) return `<${value.constructor?.name}>`;

    const fields = Object.entries(value).filter(([, field]) => field !== undefined);
    return `{${fields.map(([name, field]) => `${JSON.stringify(name)}:${inner(field)}`).sort().join()}}`;
}

function base64(bytes: Uint8Array): string {
    return globalThis.Buffer?.from(bytes).toString('base64') ?? btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(''));
}
