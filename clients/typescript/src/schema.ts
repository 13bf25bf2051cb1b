// generate.js writes this file from server/internal/apidoc/openapi.json.

export type Agent = {
    agentId: string;
    queues: string[];
    vectors?: number[][];
    texts?: string[];
    functions?: {
        name: string;
        description?: string;
        examples?: string[];
    }[];
    capabilities?: string[];
    capacity: number;
    leaseTtlSeconds: number;
    transport: string;
    labels?: {
        [key: string]: string;
    };
    status: "active" | "draining" | "offline";
    inFlight: number;
    load: AgentLoad;
    completed: number;
    failed: number;
    lastSeen: Date;
};
export type AgentLoad = {
    score: number;
    taskRatio: number;
    latencyRatio: number;
    latencyMs: number;
};
export type Decision = {
    /** The agent that gets the task. Missing if there is none. */
    agentId?: string;
    policy: string;
    tookUs: number;
    fallback?: string;
    threshold: number;
    attempt?: number;
    /**
     * When the agent got the task. Absent if the request only asks who would get it.
     */
    at?: Date;
    candidates: {
        agentId: string;
        function?: string;
        similarity: number;
        load: AgentLoad;
        /** Score of the queue's classifier, which then ranks the agents. Absent if the queue has none. */
        fit?: number;
        eligible: boolean;
        /** Reason why the agent does not get the task. */
        reason?: string;
    }[];
};
export type Flag = {
    description?: string;
    /** The flag has no value, and programs use their own defaults. */
    disabled?: boolean;
    /** The possible values by name: any JSON, whose spelling is kept. */
    variants: {
        [key: string]: unknown;
    };
    defaultVariant: string;
    /** The first rule that matches decides. */
    rules?: {
        filter: {
            [key: string]: unknown;
        };
        variant: string;
    }[];
    split?: {
        variant: string;
        percent: number;
    }[];
    rollout?: {
        variant: string;
        steps: {
            percent: number;
            /** Only the last step has none. */
            durationSeconds?: number;
        }[];
    };
    guards?: {
        metric: string;
        /** Largest mean of the outcomes in a window. With a baseline: how much higher than there the mean may be. */
        max: number;
        /** Required without a baseline, and not allowed with one. */
        windowSeconds?: number;
        /** With fewer outcomes, the guard and the rollout wait for more. */
        minOutcomes?: number;
        /** A variant. Its outcomes are compared with those of the others. */
        baseline?: string;
        /** The variant that all subjects get if the mean is higher. */
        returnTo: string;
    }[];
    /** A higher number than before ends a rollback and starts the rollout again. */
    round?: number;
};
export type FlagInfo = {
    name: string;
    revision: number;
    updatedAt: Date;
    flag: Flag;
    /** The current step of the rollout. */
    step: number;
    /**
     * When the step began; without a rollout, when the flag was put.
     */
    stepSince: Date;
    /** The variant that a guard has given to all subjects. */
    returnedTo?: string;
};
export type Logs = {
    logs: {
        time: Date;
        attempt: number;
        level: "debug" | "info" | "warning" | "error";
        step?: string;
        log: string;
    }[];
    truncated: boolean;
};
export type WireTask = {
    /** Any JSON up to 1 MiB. Only the agents use it. */
    payload?: unknown;
    type?: string;
    /** Components of a vector. They are stored as float32. */
    vector?: number[];
    /** Text from which the server computes the vector. Replaces vector. */
    text?: string;
    /** Tags that the agent must have. It needs all of them. */
    tags?: string[];
    /** The only agent that can get the task. */
    agentId?: string;
    /** Tasks with a higher priority come first. low means 2, normal 4 and high 7. Default: 4. */
    priority?: number | ("low" | "normal" | "high");
    fairnessKey?: string;
    fairnessWeight?: number;
    runAt?: Date;
    delayMs?: number;
    deadline?: Date;
    timeoutSeconds?: number;
    maxAttempts?: number;
    idempotencyKey?: string;
    /** Another queue than that of the path. Then all tasks of the request are accepted or none. Not in completions and schedules. */
    queue?: string;
    /** Name of the task within its request, for depends_on of the others. If a task has one, all tasks of the request are accepted or none. */
    ref?: string;
    /** Ids of tasks, and refs of tasks in the same request. */
    dependsOn?: string[];
    onDependencyFailure?: "fail" | "run";
    stateRefs?: string[];
    /** A JSON object. It is stored unchanged. */
    metadata?: {
        [key: string]: unknown;
    };
    traceparent?: string;
};
export type Parent = {
    /**
     * Format: uuid
     * A UUID that the server chooses.
     */
    taskId: string;
    type?: string;
    status: TaskStatus;
    result?: unknown;
    /** The result was too large. GET /tasks/{task} returns it. */
    resultOmitted?: boolean;
    error?: TaskError;
};
export type Queue = {
    name: string;
    config: QueueSettings;
    /** Of tasks by status; ended ones as long as they are kept. */
    counts: {
        [key: string]: number;
    };
    agents: number;
    /**
     * An agent has asked that no task is leased before this time.
     */
    delayedUntil?: Date;
    oldestMs: number;
    /** Why one of the oldest tasks will wait until somebody acts. Absent if there is no such task. */
    stalled?: string;
};
export type QueueSettings = {
    /** Number of waiting tasks. If there are more, clients are asked to slow down. */
    maxDepth?: number;
    /** Number of waiting tasks above max_depth that are still accepted. Further tasks are rejected. */
    maxOverflow?: number;
    dropPolicy?: "reject_new" | "evict_lowest";
    leaseSeconds?: number;
    maxAttempts?: number;
    backoff?: {
        initialMs?: number;
        factor?: number;
        maxMs?: number;
        jitter?: number;
    };
    resultTtlSeconds?: number;
    idempotencyWindowSeconds?: number;
    /** Waiting time that raises the priority by one step. 0: never. */
    agingSeconds?: number;
    cancelGraceSeconds?: number;
    /** burst is the number of leases that are possible at once, and per_second the average rate. Without per_second, there is no limit. */
    rateLimit?: {
        perSecond?: number;
        burst?: number;
    };
    /** Leases at the same time. 0 allows none. */
    maxInFlight?: number;
    /** No task is leased. A PUT without this field keeps it. */
    paused?: boolean;
    fairness?: {
        maxInFlightPerKey?: number;
        /** burst is the number of leases that are possible at once, and per_second the average rate. Without per_second, there is no limit. */
        rateLimitPerKey?: {
            perSecond?: number;
            burst?: number;
        };
    };
    routing?: {
        /** Dimension of the vectors. 0: that of the first vector. */
        vectorSize?: number;
        policy?: "nearest_then_least_loaded" | "weighted" | "least_loaded" | "round_robin" | "nearest";
        minSimilarity?: number;
        similarityMargin?: number;
        /** After a wait, a task may go to agents that fit less than the best trade. */
        spillOver?: boolean;
        affinityWaitMs?: number;
        collectMs?: number;
        weight?: number;
        latencyReferenceMs?: number;
        /** What happens to a task that no agent is suitable for: wait, any, reject, queue:NAME or agent:ID. */
        fallback?: string;
    };
    durability?: "replicated" | "memory";
    /** Paths such as payload.user by which tasks are found and counted quickly. */
    indexFields?: string[];
    /** Feature flag whose value is one more tag for each task. */
    tagFlag?: string;
};
export type RoutingExample = {
    /**
     * Format: uuid
     * A UUID that the server chooses.
     */
    taskId: string;
    /** At most the first 1,024 bytes. Absent if the task had only a vector. */
    text?: string;
    source: "completed" | "handed_back" | "reassigned";
    /** Stands for the agents with the same description, whatever their names. */
    tradeId?: string;
    /** Of the trade to which the task belongs. Absent while that is not known. */
    description?: string;
    /** The agent of that trade which got the task. */
    agentId?: string;
    /** Trades that have handed the task back. */
    notFor?: string[];
    learnedAt: Date;
};
export type Run = {
    /**
     * Format: uuid
     * A UUID that the server chooses.
     */
    runId: string;
    status: "running" | "completed" | "failed" | "cancelled";
    unfinished: number;
    tasks: Task[];
    truncated?: boolean;
};
export type Schedule = {
    queue: string;
    task: WireTask;
    /** Minute, hour, day of month, month and day of week. */
    cron?: string;
    /** The IANA time zone whose clock cron or an interval of whole days follows. Default: UTC. */
    timeZone?: string;
    everySeconds?: number;
    /**
     * No run is earlier, and an interval counts from here. Default: now.
     */
    start?: Date;
    /**
     * Which runs are made up for that were due while no server could submit them. Default: last.
     * @enum {string}
     */
    missed?: "last" | "all" | "none";
    /** Skips a run while the task of the run before it has not ended. */
    skipIfRunning?: boolean;
    paused?: boolean;
};
export type ScheduleInfo = {
    name: string;
    version: number;
    schedule: Schedule;
    /** Version of the time zone data. Absent without a time_zone. */
    timeZoneData?: string;
    /**
     * Absent if the schedule is paused, or never due again.
     */
    nextRun?: Date;
    /** Why the next task could not be submitted yet. The server keeps trying. */
    error?: string;
    lastRun?: {
        /**
         * When it was due.
         */
        at: Date;
        /** Format: uuid */
        taskId?: string;
        /** Why there is no task. */
        skipped?: string;
    };
};
export type State = {
    key: string;
    contentType?: string;
    version: number;
    updatedAt: Date;
    expiresAt?: Date;
    refs: number;
};
export type Step = {
    number: number;
    name: string;
    kind: "function" | "sleep" | "task" | "question";
    status: "waiting" | "completed" | "failed";
    attempt: number;
    startedAt: Date;
    endedAt?: Date;
    result?: unknown;
    resultBytes?: number;
    error?: TaskError;
    /** The function has caught the step's error and gone on. */
    handled?: boolean;
    /**
     * Format: uuid
     * A UUID that the server chooses.
     */
    taskId?: string;
    /** The queue of the child. */
    queue?: string;
    until?: Date;
    question?: unknown;
};
export type Task = {
    /**
     * Format: uuid
     * A UUID that the server chooses.
     */
    taskId: string;
    queue: string;
    status: TaskStatus;
    payload?: unknown;
    type?: string;
    /** Components of a vector. They are stored as float32. */
    vector?: number[];
    text?: string;
    tags?: string[];
    /** The agent that has the task, or the last one that had it. */
    agentId?: string;
    pinnedAgentId?: string;
    priority?: number;
    fairnessKey?: string;
    fairnessWeight?: number;
    runAt?: Date;
    delayMs?: number;
    deadline?: Date;
    timeoutSeconds?: number;
    maxAttempts?: number;
    idempotencyKey?: string;
    dependsOn?: string[];
    onDependencyFailure?: "fail" | "run";
    stateRefs?: string[];
    /** A JSON object. It is stored unchanged. */
    metadata?: {
        [key: string]: unknown;
    };
    traceparent?: string;
    /** The function that the server has chosen for a task without a type. */
    function?: string;
    /**
     * Format: uuid
     * A UUID that the server chooses.
     */
    parentId?: string;
    /**
     * Format: uuid
     * A UUID that the server chooses.
     */
    runId?: string;
    /** The number of stored steps. */
    steps?: number;
    createdAt: Date;
    updatedAt: Date;
    attempt: number;
    /** Identifies a lease: the assignment of a task to an agent for a limited time. Later leases have higher IDs. */
    leaseId?: string;
    leaseExpiresAt?: Date;
    progress?: unknown;
    cancelRequested?: boolean;
    waitingReason?: string;
    inputRequest?: unknown;
    inputResponse?: unknown;
    result?: unknown;
    error?: TaskError;
    /** What came of the tasks in depends_on that are still kept. Only when the task is leased. */
    parents?: Parent[];
    /** The latest attempts, in their order. Absent if there was none, and when the task is leased. */
    attempts?: {
        attempt: number;
        agentId: string;
        startedAt: Date;
        endedAt?: Date;
        outcome: "running" | "completed" | "failed" | "cancelled" | "released" | "handed_back" | "reassigned" | "input_required" | "waiting" | "delayed";
        error?: TaskError;
    }[];
    durable: boolean;
};
export type TaskError = {
    code: string;
    /** The step that has failed. */
    step?: string;
    traceback?: string;
    message?: string;
};
export type TaskStatus = "scheduled" | "blocked" | "queued" | "running" | "input_required" | "completed" | "failed" | "cancelled";
export type Trade = {
    /** Stands for the agents with the same description, whatever their names. */
    tradeId: string;
    /** The beginning of the agents' first text. */
    description: string;
    /** Those at work first. */
    agentIds: string[];
    /** Agents that are neither gone nor draining. */
    agents: number;
    /** Of these agents together. */
    capacity: number;
    inFlight: number;
    /** Queued tasks that fit this trade best. */
    waiting: number;
    /** How long the oldest of them has waited. */
    oldestMs: number;
    /** Examples that the queue has learned for this trade. */
    examples: number;
};

/** Fields whose values belong to programs, so that their keys are never renamed. */
export const free: ReadonlySet<string> = new Set([
    'chunk',
    'counts',
    'filter',
    'input_request',
    'input_response',
    'labels',
    'metadata',
    'payload',
    'progress',
    'question',
    'result',
    'variants',
]);

/** Fields with dates. */
export const dates: ReadonlySet<string> = new Set([
    'at',
    'created_at',
    'deadline',
    'delayed_until',
    'ended_at',
    'expires_at',
    'last_seen',
    'last_used_at',
    'learned_at',
    'lease_expires_at',
    'next_run',
    'run_at',
    'start',
    'started_at',
    'step_since',
    'time',
    'until',
    'updated_at',
    'valid_from',
    'valid_to',
]);
