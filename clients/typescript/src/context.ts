/*
 * Tells which task the running code belongs to, also after `await` and in callbacks. With that,
 * output knows its step, the client refuses to wait inside a function, and an error that nobody
 * handles fails one task instead of the process.
 */

import type {Level} from './level.js';

/** The parameter of a step's function. */
export interface StepContext {
    /**
     * Stays the same in all tries. A step runs again if its worker crashes before the result is
     * stored, so give this key to services that ignore repetitions.
     */
    readonly idempotencyKey: string;
    /** Aborts with the signal of the task, and when the try has timed out. */
    readonly signal: AbortSignal;
}

/** One call of the function of a step. */
export interface StepScope {
    readonly name: string;
    readonly context: StepContext;
    /** @internal Undefined unless the function may have steps of its own. */
    readonly level: Level | undefined;
    /** A try that has timed out is abandoned, but its code may go on. */
    state: 'running' | 'ended' | 'abandoned';
}

/** What a scope knows of the attempt at its task. */
export interface ScopeTask {
    readonly taskId: string;
    readonly fairnessKey: string;
    /** Of the worker's code. */
    readonly version: string | undefined;
    /** False once the function and its steps have ended. Their callbacks may live longer. */
    readonly active: boolean;
    /** When the task's timeout passes, by `Date.now()`; Infinity: never. */
    readonly timeoutAt: number;
    /** Takes an error of the function that nobody has handled. */
    stray(error: unknown): void;
}

export interface Scope {
    readonly task: ScopeTask;
    readonly step?: StepScope;
}

interface Storage {
    run<T>(scope: Scope | undefined, act: () => T): T;
    getStore(): Scope | undefined;
}

/** Stands in for AsyncLocalStorage in browsers. It keeps a scope only until the first `await`. */
class SyncStorage implements Storage {
    private scope: Scope | undefined;

    run<T>(scope: Scope | undefined, act: () => T): T {
        const outer = this.scope;
        this.scope = scope;
        try {
            return act();
        } finally {
            this.scope = outer;
        }
    }

    getStore(): Scope | undefined {
        return this.scope;
    }
}

interface Shared {
    storage: Storage;
    catching: boolean;
}

/** All copies of this package in a process, for example in two bundles, share this state. */
function shared(): Shared {
    return ((globalThis as Record<symbol, Shared | undefined>)[sharedKey] ??= {
        storage: new (globalThis.process?.getBuiltinModule?.('node:async_hooks').AsyncLocalStorage<Scope | undefined> ?? SyncStorage)(),
        catching: false,
    });
}

const sharedKey = Symbol.for('vectord.context');

export const currentScope = (): Scope | undefined => shared().storage.getStore();

/** Reports whether a scope outlasts an `await`, which it does not in browsers. */
export const keepsScopes = (): boolean => !(shared().storage instanceof SyncStorage);

/** Calls a function in a scope. Without a scope, it belongs to no task. */
export const within = <T>(scope: Scope | undefined, act: () => T): T => shared().storage.run(scope, act);

/**
 * Gives unhandled rejections and uncaught exceptions to the tasks that caused them. All others
 * have their usual effect. The listeners stay, because callbacks can outlive their worker.
 */
export function catchStrayErrors(): void {
    const state = shared();
    if (state.catching || !keepsScopes()) return;
    state.catching = true;
    const onException = (error: unknown) => {
        const scope = currentScope();
        if (scope) return scope.task.stray(error);
        if (process.listenerCount('uncaughtException') > 1) return; // the program handles it
        process.off('uncaughtException', onException);
        process.nextTick(() => {
            throw error;
        });
    };
    const onRejection = (error: unknown) => {
        const scope = currentScope();
        if (scope) return scope.task.stray(error);
        const flags = [...process.execArgv, process.env.NODE_OPTIONS].join(' ');
        if (process.listenerCount('unhandledRejection') > 1 || /--unhandled-rejections[= ](warn|none)/.test(flags)) return;
        process.nextTick(() => {
            throw error;
        });
    };
    process.on('uncaughtException', onException).on('unhandledRejection', onRejection);
}
