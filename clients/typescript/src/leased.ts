/** A task as the server hands it out, with the names of the API. */
export interface Leased {
    readonly task_id: string;
    readonly lease_id: string;
    readonly queue: string;
    readonly attempt: number;
    readonly type?: string;
    readonly function?: string;
    readonly text?: string;
    readonly payload?: unknown;
    readonly metadata?: Record<string, unknown>;
    readonly parents?: {task_id: string; result?: unknown; result_omitted?: boolean}[];
    readonly parent_id?: string;
    readonly run_id?: string;
    readonly fairness_key?: string;
    /** The failed or interrupted attempt that this one resumes, if any. */
    readonly attempts?: readonly unknown[];
    readonly steps?: number;
    readonly steps_epoch?: number;
    readonly limited_steps?: readonly string[];
    readonly undoing?: boolean;
    readonly timeout_seconds?: number;
    readonly durable?: boolean;
    readonly updated_at: string;
    readonly lease_expires_at: string;
}
