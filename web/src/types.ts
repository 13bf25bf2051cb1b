// The answers of the API, with the fields that the page uses. docs/reference describes them.

/** A number that JavaScript would round, as JSON.rawJSON keeps it. */
export type Exact = RawJSON;

export type Json = string | number | boolean | null | Exact | Json[] | {[key: string]: Json};

/** The id of a point: an integer below 2⁶⁴, or a UUID. */
export type Id = number | string | Exact;

export type Payload = {[key: string]: Json};

export type Permission = 'none' | 'read' | 'write' | 'maintain' | 'manage';

export type Access = {
    key_required: boolean;
    accepted: boolean;
    reason?: string;
    credential: string;
    subject?: string;
    tenant?: string;
    permission: Permission;
    collections: {name: string; permission: Permission}[];
    memories: {collection: string; scope: Scope; permission: Permission}[];
    teams: {name: string; permission: Permission}[];
    queues: {name: string; team?: string; access: 'r' | 'submit' | 'work' | 'rw'}[];
};

export type Status = 'scheduled' | 'blocked' | 'queued' | 'running' | 'input_required' | 'completed' | 'failed' | 'cancelled';

export type CollectionSummary = {
    name: string;
    status: string;
    problem?: string;
    points: number;
    memories: number;
    documents: number;
    passages: number;
    bytes: number;
    placed: boolean;
    recall: number | null;
    recall_target: number | null;
};

export type QueueSummary = {
    name: string;
    counts: Record<Status, number>;
    oldest_ms: number;
    agents: number;
    paused: boolean;
};

export type Overview = {
    node?: {
        id: number;
        version: string;
        started_at: string;
        memory_bytes: number;
        memory_limit_bytes: number;
        disk_free_bytes: number;
        disk_capacity_bytes: number;
    };
    cluster?: {nodes: number; alive: number; leader?: number};
    collections: CollectionSummary[];
    collections_total: number;
    queues: QueueSummary[];
    queues_total: number;
    agents?: {active: number; draining: number; offline: number};
    warnings: {level: 'error' | 'warning'; text: string; path: string}[];
};

export type DocumentInfo = {name: string; bytes: number; passages: number; updated_at: string};

export type PassagePlace = {document: string; position: number; heading?: string; line?: number; page?: number};

export type DocumentPassage = PassagePlace & {text: string; score: number; copies?: PassagePlace[]};

export type FoundPassages = {passages: DocumentPassage[]; embedding?: {waiting: number}};

export type Model = {name: string; kind: 'dense' | 'sparse'; size?: number; default: boolean};

export type VectorConfig = {
    size: number;
    distance: string;
    on_disk?: boolean;
    multivector_config?: Json;
};

export type Collection = {
    status: string;
    optimizer_status: string | {error: string};
    points_count: number;
    indexed_vectors_count: number;
    config: {
        params: {
            vectors?: VectorConfig | Record<string, VectorConfig>;
            sparse_vectors?: Record<string, Json>;
            shard_number: number;
            replication_factor: number;
        };
        hnsw_config: {m: number; ef_construct: number; ef_search: number; recall_target: number};
        quantization_config: Json;
    };
    payload_schema: Record<string, {data_type: string; points: number}>;
    models?: Record<string, {name: string}>;
    recall?: {ef: number; ratio: number | null; queries: number; remedies?: string[]};
    warnings?: {message: string}[];
};

export type Point = {
    id: Id;
    score?: number;
    payload?: Payload;
    vector?: Json;
};

export type Explain = {
    plans: string[];
    matching: number;
    candidates: number;
    visited: number;
    exact: boolean;
};

export type SlowSearch = Explain & {
    at: string;
    collection: string;
    kind: string;
    took_ms: number;
    limit: number;
    using: string;
    hits: number;
    queries?: number;
    fields: string[];
};

export type TaskError = {code: string; message?: string; step?: string; traceback?: string};

export type Attempt = {
    attempt: number;
    agent_id: string;
    started_at: string;
    ended_at?: string;
    outcome: string;
    error?: TaskError;
};

export type Task = {
    task_id: string;
    queue: string;
    status: Status;
    type?: string;
    function?: string;
    parent_id?: string;
    steps?: number;
    text?: string;
    payload?: Json;
    priority?: number;
    tags?: string[];
    depends_on?: string[];
    created_at: string;
    updated_at: string;
    run_at?: string;
    deadline?: string;
    attempt: number;
    attempts?: Attempt[];
    agent_id?: string;
    pinned_agent_id?: string;
    progress?: Json;
    cancel_requested?: boolean;
    waiting_reason?: string;
    input_request?: Json;
    input_response?: Json;
    result?: Json;
    error?: TaskError;
    metadata?: Json;
    durable: boolean;
    steps_epoch?: number;
    questions?: Question[];
    unread_messages?: number;
    version?: string;
    parked?: boolean;
    undoing?: boolean;
};

export type Question = {name: string; question: Json; choices?: string[]; until?: string};

export type QueueVersion = {version: string; agents: number; tasks: number; parked: number};

export type Run = {
    run_id: string;
    status: 'running' | 'completed' | 'failed' | 'cancelled';
    unfinished: number;
    truncated?: boolean;
    tasks: Task[];
};

export type Step = {
    number: number;
    name: string;
    kind: 'function' | 'sleep' | 'task' | 'question' | 'message' | 'race';
    status: 'running' | 'waiting' | 'completed' | 'failed' | 'cancelled';
    attempt: number;
    started_at: string;
    ended_at?: string;
    result?: Json;
    result_bytes?: number;
    input?: Json;
    failures?: number;
    error?: TaskError;
    task_id?: string;
    until?: string;
    question?: Json;
    answered_by?: string;
    topic?: string;
    race?: string[];
};

export type StreamEvent = {id: number; type: 'chunk' | 'attempt' | 'question' | 'truncated' | 'end'; attempt: number; step?: string; chunk?: Json};

export type Logs = {
    logs: {time: string; attempt: number; level: string; step?: string; log: string}[];
    truncated: boolean;
};

/** Counts the changes of a schedule or a flag. */
export type Version = number | Exact;

export type Schedule = {
    queue: string;
    task: {type?: string; text?: string; payload?: Json};
    cron?: string;
    time_zone?: string;
    every_seconds?: number;
    missed?: 'last' | 'all' | 'none';
    skip_if_running?: boolean;
    paused?: boolean;
};

export type ScheduleInfo = {
    name: string;
    version: Version;
    schedule: Schedule;
    next_run?: string;
    last_run?: {at: string; task_id?: string; skipped?: string};
    error?: string;
};

export type Flag = {
    description?: string;
    disabled?: boolean;
    variants: Payload;
    default_variant: string;
    rules?: {filter: Json; variant: string}[];
    split?: {variant: string; percent: number}[];
    rollout?: {variant: string; steps: {percent: number; duration_seconds?: number}[]};
    guards?: {metric: string; max: number; window_seconds?: number; min_outcomes?: number; baseline?: string; return_to: string}[];
    round?: number;
};

export type FlagInfo = {
    name: string;
    revision: number;
    updated_at: string;
    flag: Flag;
    step: number;
    step_since: string;
    returned_to?: string;
};

export type FlagChange = {
    revision: number;
    at: string;
    by: string;
    action: 'put' | 'deleted' | 'advanced' | 'rolled_back';
    reason?: string;
    flag?: Flag;
};

export type Candidate = {
    agent_id: string;
    function?: string;
    similarity: number;
    fit?: number;
    load: {score: number};
    eligible: boolean;
    reason?: string;
};

export type Trade = {
    trade_id: string;
    description: string;
    agent_ids: string[];
    agents: number;
    capacity: number;
    in_flight: number;
    waiting: number;
    oldest_ms: number;
    examples: number;
};

export type RoutingExample = {
    task_id: string;
    text?: string;
    source: 'completed' | 'handed_back' | 'reassigned';
    description?: string;
    agent_id?: string;
    learned_at: string;
};

export type Decision = {
    at?: string;
    agent_id?: string;
    policy: string;
    threshold: number;
    attempt?: number;
    candidates: Candidate[];
    fallback?: string;
};

export type Agent = {
    agent_id: string;
    queues: string[];
    version?: string;
    texts?: string[];
    functions?: {name: string; description?: string; examples?: string[]}[];
    capabilities?: string[];
    capacity: number;
    lease_ttl_seconds: number;
    labels?: Record<string, string>;
    status: 'active' | 'draining' | 'offline';
    in_flight: number;
    load: {score: number; latency_ms: number};
    completed: number;
    failed: number;
    last_seen: string;
};

export type Scope = {user_id?: string; agent_id?: string; session_id?: string; run_id?: string};

export type Memory = {
    id: Id;
    score?: number;
    parts?: Record<string, number>;
    passage?: {text: string};
    expires_at?: string;
    payload: {
        text: string;
        scope?: Scope;
        kind: string;
        role?: string;
        speaker?: string;
        sources?: Id[];
        importance: number;
        created_at?: string;
        last_used_at?: string;
        uses: number;
        valid_from?: string;
        valid_to?: string;
        supersedes?: Id;
        superseded_by?: Id;
        pinned?: boolean;
        source_task_id?: string;
        author?: string;
        metadata?: Json;
    };
};

export type Demo = {
    collection: string;
    passages: number;
    queue: string;
    agents: {agent_id: string; text: string}[];
    questions: string[];
    tasks: {text: string; agent_id: string}[];
};
