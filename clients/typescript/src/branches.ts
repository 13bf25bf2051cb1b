/*
 * Tells sequential code from a parallel branch. JavaScript has no handle for a branch, but V8's
 * asynchronous stack shows who awaits the caller, and whether `Promise.all` stands in between.
 */

const framesMax = 500;

/** Calls the function of a task or of an outer step, where the search of `isAwaitedAlone` ends. */
export async function runFunctionOfLevel(run: () => unknown): Promise<unknown> {
    return await run();
}

/**
 * Reports whether the function of the caller's level awaits nothing but the caller. It says no if
 * the stack does not show that. V8 does not mark `Promise.race`, whose branches pass for sequential.
 */
export async function isAwaitedAlone(): Promise<boolean> {
    // The callers begin to await in later microtasks. A timer would let the task suspend meanwhile.
    await Promise.resolve();
    await new Promise((resolve) => process.nextTick(resolve));

    const {prepareStackTrace, stackTraceLimit} = Error;
    Object.assign(Error, {prepareStackTrace: (_: Error, frames: unknown) => frames, stackTraceLimit: framesMax});
    const frames: unknown = new Error().stack;
    Object.assign(Error, {prepareStackTrace, stackTraceLimit});

    for (const frame of Array.isArray(frames) ? (frames as NodeJS.CallSite[]) : []) {
        if (typeof frame.getPromiseIndex?.() === 'number') return false;
        if (frame.getFunctionName() === runFunctionOfLevel.name) return true;
    }
    return false;
}
