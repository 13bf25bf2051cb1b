import type {TaskFunction} from './attempt.js';
import {catchStrayErrors, within} from './context.js';
import {type Duration, toMilliseconds} from './duration.js';
import {Engine, type Logger} from './engine.js';
import {startGuard} from './guard.js';
import {takeName} from './names.js';
import {refuseUnknown} from './options.js';
import type {RunningTask} from './running.js';
import {onSignal} from './signals.js';
import {type ClientOptions, Transport} from './transport.js';
import type {AnyTasks, PayloadOf, ReturnOf, TaskTypes, TypeName} from './types.js';
import {defaultVersion} from './version.js';

const textsMax = 16; // of a worker, and of each of its functions
const functionsMax = 256;
const functionTextsMax = 512; // of all functions together
const graceDefault = '30s';

const workerOptions: (keyof WorkerOptions)[] = ['url', 'concurrency', 'texts', 'tags', 'version', 'name', 'grace', 'log', 'apiKey', 'retryFor', 'fetch'];
const functionOptions: (keyof FunctionOptions<unknown>)[] = ['description', 'examples', 'parameters', 'parse'];

export interface WorkerOptions extends ClientOptions {
    /** The server, or several of a cluster. The default is that of `Client`. */
    url?: string | readonly string[];
    /** How many functions run at the same time. The default is 1. */
    concurrency?: number;
    /** What the worker as a whole can do, in addition to what its functions say. */
    texts?: readonly string[];
    /** Capabilities that tasks may ask for. */
    tags?: readonly string[];
    /**
     * The version of the code. A run stays with the version that began it while a worker of that
     * version exists. The default is the variable VECTORD_VERSION, or else a hash of the functions
     * and the program's main file. Set it to your commit if other files decide about steps, too.
     */
    version?: string;
    /**
     * The worker's id on the server. By default, it takes the first one that is free on its
     * machine, so that after a crash the next worker returns at once what this one held. Each
     * running worker needs its own.
     */
    name?: string;
    /** How long functions may take to finish when the worker stops. The default is 30 seconds. */
    grace?: Duration;
    /**
     * Gets messages about what the worker does. By default, they go to the standard error output.
     */
    log?: Logger;
}

export interface FunctionOptions<Input> {
    /** What the function does. Tasks with a similar text and no type go to this function. */
    description?: string;
    /** Requests that fit the function. They attract tasks in the same way. */
    examples?: readonly string[];
    /** The description of each field of the payload, by its name. Their words attract tasks too. */
    parameters?: Readonly<Record<string, string>>;
    /**
     * Checks and converts the payload, such as `(payload) => Mail.parse(payload)` with a schema of
     * Zod. If it throws, the task fails for good.
     */
    parse?: (payload: unknown) => Input | Promise<Input>;
}

/** With `TaskTypes`, they say what a function takes. Without them, the function says it. */
type InputOf<T, Type extends keyof T, Declared> = string extends keyof T ? Declared : PayloadOf<T, Type>;

type Run<T, Type extends keyof T, Input> = (input: InputOf<T, Type, Input>, task: RunningTask<T>) => ReturnOf<T, Type> | PromiseLike<ReturnOf<T, Type>>;

/**
 * Does the tasks of some queues with your functions.
 *
 *     const worker = new Worker('mail');
 *     worker.task('reply', (mail: Mail) => `Dear ${mail.sender}, …`);
 *     await worker.run();
 *
 * What a function returns is the result of its task. If it throws, the task is tried again later,
 * as often as its queue allows. If the worker crashes, another one does its tasks, so a function
 * may run more than once for a task. `task.step` keeps it from repeating what it has done.
 *
 * With `TaskTypes`, as in `new Worker<Mail>('mail')`, the compiler checks the functions.
 */
export class Worker<T extends TaskTypes<T> = AnyTasks> {
    private readonly queues: readonly string[];
    private readonly functions = new Map<string, TaskFunction>();
    private readonly stopping = new AbortController();
    private readonly hurrying = new AbortController();
    private running: Promise<void> | undefined;
    private registered: () => void = () => undefined;
    private readonly started = new Promise<void>((resolve) => (this.registered = resolve));

    constructor(
        queues: string | readonly string[],
        private readonly options: WorkerOptions = {},
    ) {
        refuseUnknown('a worker', options, workerOptions);
        const {concurrency = 1, texts = []} = options;
        if (!Number.isInteger(concurrency) || concurrency < 1) throw new TypeError(`concurrency is ${concurrency}, and must be an integer from 1`);
        if (texts.length > textsMax) throw new TypeError(`the worker has ${texts.length} texts, at most ${textsMax} are possible`);
        this.queues = [queues].flat();
    }

    /**
     * Lets a function do the tasks of one type. Its first parameter is the payload, and its second
     * one the task itself. A task without a type goes to the function that fits its text best, or
     * to the only function.
     */
    task<Type extends TypeName<T>, Input>(type: Type, run: Run<T, Type, Input>): this;
    task<Type extends TypeName<T>, Input>(type: Type, options: FunctionOptions<InputOf<T, Type, Input>>, run: Run<T, Type, Input>): this;
    task(type: string, ...rest: [unknown] | [FunctionOptions<unknown>, unknown]): this {
        const [options, run] = rest.length === 1 ? [{}, rest[0]] : rest;
        if (typeof run !== 'function') throw new TypeError(`the last parameter of worker.task must be the function for ${type}`);
        refuseUnknown(`the function ${type}`, options, functionOptions);
        const {description, examples = [], parameters, parse} = options;
        if (this.running) throw new TypeError(`the worker already runs: add the function ${type} before worker.run`);
        if (this.functions.has(type)) throw new TypeError(`this worker already has a function for tasks of the type ${type}`);
        if (this.functions.size === functionsMax) throw new TypeError(`a worker has at most ${functionsMax} functions`);
        const added = {run: run as TaskFunction['run'], parse, description, examples, parameters};
        if (textsOf(added) > textsMax) throw new TypeError(`${type} has ${textsOf(added)} texts in its description and examples, at most ${textsMax} are possible`);
        const texts = [added, ...this.functions.values()].reduce((sum, one) => sum + textsOf(one), 0);
        if (texts > functionTextsMax) throw new TypeError(`the functions have ${texts} descriptions and examples, at most ${functionTextsMax} are possible`);
        this.functions.set(type, added);
        return this;
    }

    /**
     * Does tasks until `stop` is called, or the process gets SIGTERM or SIGINT (Ctrl+C).
     *
     * The worker then takes no new tasks, and lets functions finish. A second signal ends the
     * process. It rejects if the server refuses the worker, or if too many functions hang.
     */
    run(): Promise<void> {
        return (this.running ??= within(undefined, () => this.serve()));
    }

    /**
     * Runs the worker in the background, and resolves when the server knows it. If the worker ends
     * with an error later, `run` and `stop` reject with it.
     */
    async start(): Promise<void> {
        await Promise.race([this.run(), this.started]);
    }

    /**
     * Stops the worker, and resolves when it has ended. A second call does not wait for functions.
     */
    async stop(): Promise<void> {
        if (this.stopping.signal.aborted) this.hurrying.abort();
        this.stopping.abort();
        await this.running;
    }

    private async serve(): Promise<void> {
        if (this.functions.size === 0) throw new TypeError('the worker has no function: add one with worker.task');
        const {url, concurrency = 1, texts = [], tags = [], grace = graceDefault, log: logger = standardError, ...options} = this.options;
        const graceMs = toMilliseconds(grace);
        const log = harmless(logger);
        const version = options.version ?? (await defaultVersion(this.functions.values(), tags));
        const transport = new Transport(url, options);
        const name = takeName(transport.url, this.queues, options.name);
        const guard = startGuard(transport, name.text, log.warn);
        const {queues, functions, stopping} = this;
        const engine = new Engine(transport, {name: name.text, queues, texts, tags, version, concurrency, graceMs, functions, log, guard, stopping});
        catchStrayErrors();
        const ignoreSignals = onSignal(() => stopping.abort());
        try {
            await engine.run(this.hurrying.signal, this.registered);
        } finally {
            ignoreSignals();
            guard.stop();
            name.free();
        }
    }
}

const textsOf = ({description, examples}: TaskFunction) => examples.length + (description ? 1 : 0);

/** Results of programs go to the standard output, so messages must not. */
const standardError: Logger = {
    info: (message) => console.error(message),
    warn: (message, ...error) => console.error(message, ...error),
};

/** Returns a logger that never throws or rejects, because that would stop the worker. */
function harmless(logger: Logger): Logger {
    const ignoreErrors = (write: () => unknown) => void (async () => write())().catch(() => undefined);
    return {
        info: (message) => ignoreErrors(() => logger.info(message)),
        warn: (message, ...error) => ignoreErrors(() => logger.warn(message, ...error)),
    };
}
