/*
 * Notices dead connections.
 *
 * When a host vanishes, its connections stay open and silent. `fetch` cannot probe them. Behind one
 * address, a question on another connection proves nothing, because another node may answer it. So
 * a request that is safe to repeat gets only a few seconds at first, and more with each attempt.
 */

const answerMs = 35_000; // the server gives each request 30 s

/** How long a healthy server may take for a small request, before the client repeats it. */
const patienceMs = 4_000;

const bytesPerMs = 128; // a large request gets the time that a slow link needs
const modelBytesPerMs = 4; // or that a model needs for its texts
const tickMs = 250;

/**
 * How long the next request of a client may take. It grows while the server is slow, so that an
 * overloaded server does not get each request twice.
 */
export class Patience {
    ms = patienceMs;
}

export interface TimeoutOptions {
    path: string;
    size: number;
    waitMs: number;
    retryForMs: number;
    servers: number;
    repeatable: boolean;
    impatient: boolean;
}

/**
 * Ends the attempts of one request that take too long.
 *
 * A hurried attempt gets the client's patience, and any other gets all the time that the server may
 * take. The last attempt is never hurried, so a slow request still succeeds. The caller of an
 * `impatient` request makes further attempts itself, so all of them are hurried.
 */
export class Timeouts {
    /** Whether another attempt must follow, even if the time for retries is over. */
    isDue = false;

    private readonly mayHurry: boolean;
    private readonly impatient: boolean;
    private readonly repeatable: boolean;
    private readonly expectedMs: number;
    private readonly longestMs: number;
    private readonly hurryUntil: number;
    private silences = 0; // attempts that have timed out

    // Of the current attempt:
    private timer: ReturnType<typeof setInterval> | undefined;
    private elapsedMs = 0;
    private limitMs = 0;
    private began = 0;
    private hurried = false;
    private allowedMs = 0; // the patience that it gets if it is hurried

    constructor(
        private readonly patience: Patience,
        {path, size, waitMs, retryForMs, servers, repeatable, impatient}: TimeoutOptions,
    ) {
        // A model is slow, and may cost money. With several addresses, the transport finds a dead
        // server without a second request.
        const mayUseModel = path.startsWith('/collections/');
        this.mayHurry = repeatable && !(mayUseModel && servers > 1);
        this.impatient = impatient;
        this.repeatable = repeatable;
        this.expectedMs = waitMs + size / (mayUseModel ? modelBytesPerMs : bytesPerMs);
        this.longestMs = waitMs + answerMs;
        this.hurryUntil = performance.now() + retryForMs / 2;
    }

    /** Begins an attempt, and calls `giveUp` if it takes too long. `end` must follow. */
    begin(giveUp: () => void): void {
        this.allowedMs = Math.max(this.patience.ms, patienceMs * 2 ** Math.min(this.silences, 10));
        const hasTime = this.silences === 0 || performance.now() + this.allowedMs < this.hurryUntil;
        this.hurried = this.impatient || (this.mayHurry && hasTime);
        this.limitMs = this.hurried ? Math.min(this.longestMs, this.expectedMs + this.allowedMs) : this.longestMs;
        this.elapsedMs = 0;
        this.isDue = false;
        this.began = performance.now();

        // Only ticks count, because no answer can arrive while a function blocks the event loop.
        this.timer = setInterval(() => {
            this.elapsedMs += tickMs;
            if (this.elapsedMs < this.limitMs) return;

            this.noteSilence();
            giveUp();
        }, tickMs);
    }

    /**
     * Tells the server when the client gives up, so that the attempt cannot undo a later request.
     * A key or a lease prevents that too.
     */
    headers(method: string, others: Record<string, string> = {}): Record<string, string> {
        const isSafe = method === 'GET' || !this.repeatable || this.impatient || 'Idempotency-Key' in others;
        return isSafe ? others : {...others, 'Vectord-Abandon-After-Ms': String(Math.ceil(this.limitMs))};
    }

    /** Notes that an answer has begun, and allows time for its body. */
    answered(response: Response): void {
        const serverGaveUp = response.status === 408 && performance.now() - this.began >= 0.9 * this.limitMs;
        if (serverGaveUp) this.noteSilence();
        if (response.ok) this.patience.ms = Math.max(patienceMs, 2 * (this.elapsedMs - this.expectedMs));

        const bytes = Number(response.headers.get('Content-Length') ?? Infinity);
        this.limitMs = Math.min(this.longestMs, this.limitMs + patienceMs + bytes / bytesPerMs);
    }

    end(): void {
        clearInterval(this.timer);
    }

    /** Ends an attempt that got no answer, and decides whether another one is due. */
    private noteSilence(): void {
        this.end();
        this.silences++;
        if (this.hurried) this.patience.ms = Math.min(answerMs, 2 * this.allowedMs);
        this.isDue = this.hurried && !this.impatient;
    }
}
