"""The server's answers.

generate.py writes this file."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime
from typing import Any, Literal


@dataclass(frozen=True, kw_only=True)
class TaskError:
    code: str
    step: str | None = None
    """
    The step that has failed.
    """

    traceback: str | None = None
    message: str | None = None


@dataclass(frozen=True, kw_only=True)
class State:
    key: str
    version: int
    updated_at: datetime
    refs: int
    content_type: str | None = None
    expires_at: datetime | None = None


@dataclass(frozen=True, kw_only=True)
class LastRun:
    at: datetime
    """
    When it was due.
    """

    task_id: str | None = None
    skipped: str | None = None
    """
    Why there is no task.
    """


@dataclass(frozen=True, kw_only=True)
class Schedule:
    """
    Either cron or every_seconds is needed.
    """

    queue: str
    task: dict[str, Any]
    cron: str | None = None
    """
    Minute, hour, day of month, month and day of week.
    """

    time_zone: str | None = None
    """
    The IANA time zone whose clock cron or an interval of whole days follows. Default: UTC.
    """

    every_seconds: int | None = None
    start: datetime | int | None = None
    """
    No run is earlier, and an interval counts from here. Default: now.
    """

    missed: Literal["last", "all", "none"] | None = None
    """
    Which runs are made up for that were due while no server could submit them. Default: last.
    """

    skip_if_running: bool | None = None
    """
    Skips a run while the task of the run before it has not ended.
    """

    paused: bool | None = None


@dataclass(frozen=True, kw_only=True)
class RoutingExample:
    task_id: str
    source: Literal["completed", "handed_back", "reassigned"]
    learned_at: datetime
    text: str | None = None
    """
    At most the first 1,024 bytes. Absent if the task had only a vector.
    """

    trade_id: str | None = None
    """
    Stands for the agents with the same description, whatever their names.
    """

    description: str | None = None
    """
    Of the trade to which the task belongs. Absent while that is not known.
    """

    agent_id: str | None = None
    """
    The agent of that trade which got the task.
    """

    not_for: list[str] | None = None
    """
    Trades that have handed the task back.
    """


@dataclass(frozen=True, kw_only=True)
class Backoff:
    initial_ms: int | None = None
    factor: float | None = None
    max_ms: int | None = None
    jitter: float | None = None


@dataclass(frozen=True, kw_only=True)
class RateLimit:
    """
    burst is the number of leases that are possible at once, and per_second the average rate. Without per_second, there is no limit.
    """

    per_second: float | None = None
    burst: int | None = None


@dataclass(frozen=True, kw_only=True)
class RateLimitPerKey:
    """
    burst is the number of leases that are possible at once, and per_second the average rate. Without per_second, there is no limit.
    """

    per_second: float | None = None
    burst: int | None = None


@dataclass(frozen=True, kw_only=True)
class Fairness:
    max_in_flight_per_key: int | None = None
    rate_limit_per_key: RateLimitPerKey | None = None
    """
    burst is the number of leases that are possible at once, and per_second the average rate. Without per_second, there is no limit.
    """


@dataclass(frozen=True, kw_only=True)
class Routing:
    vector_size: int | None = None
    """
    Dimension of the vectors. 0: that of the first vector.
    """

    policy: Literal["nearest_then_least_loaded", "weighted", "least_loaded", "round_robin", "nearest"] | None = None
    min_similarity: float | None = None
    similarity_margin: float | None = None
    spill_over: bool | None = None
    """
    After a wait, a task may go to agents that fit less than the best trade.
    """

    affinity_wait_ms: int | None = None
    collect_ms: int | None = None
    weight: float | None = None
    latency_reference_ms: int | None = None
    fallback: str | None = None
    """
    What happens to a task that no agent is suitable for: wait, any, reject, queue:NAME or agent:ID.
    """


@dataclass(frozen=True, kw_only=True)
class QueueConfig:
    max_depth: int | None = None
    """
    Number of waiting tasks. If there are more, clients are asked to slow down.
    """

    max_overflow: int | None = None
    """
    Number of waiting tasks above max_depth that are still accepted. Further tasks are rejected.
    """

    drop_policy: Literal["reject_new", "evict_lowest"] | None = None
    lease_seconds: int | None = None
    max_attempts: int | None = None
    backoff: Backoff | None = None
    result_ttl_seconds: int | None = None
    idempotency_window_seconds: int | None = None
    aging_seconds: int | None = None
    """
    Waiting time that raises the priority by one step. 0: never.
    """

    cancel_grace_seconds: int | None = None
    rate_limit: RateLimit | None = None
    """
    burst is the number of leases that are possible at once, and per_second the average rate. Without per_second, there is no limit.
    """

    max_in_flight: int | None = None
    """
    Leases at the same time. 0 allows none.
    """

    paused: bool | None = None
    """
    No task is leased. A PUT without this field keeps it.
    """

    fairness: Fairness | None = None
    routing: Routing | None = None
    durability: Literal["replicated", "memory"] | None = None
    index_fields: list[str] | None = None
    """
    Paths such as payload.user by which tasks are found and counted quickly.
    """

    tag_flag: str | None = None
    """
    Feature flag whose value is one more tag for each task.
    """


@dataclass(frozen=True, kw_only=True)
class FlagGuard:
    metric: str
    max: float
    """
    Largest mean of the outcomes in a window. With a baseline: how much higher than there the mean may be.
    """

    return_to: str
    """
    The variant that all subjects get if the mean is higher.
    """

    window_seconds: int | None = None
    """
    Required without a baseline, and not allowed with one.
    """

    min_outcomes: int | None = None
    """
    With fewer outcomes, the guard and the rollout wait for more.
    """

    baseline: str | None = None
    """
    A variant. Its outcomes are compared with those of the others.
    """


@dataclass(frozen=True, kw_only=True)
class Step:
    percent: float
    duration_seconds: int | None = None
    """
    Only the last step has none.
    """


@dataclass(frozen=True, kw_only=True)
class FlagRollout:
    variant: str
    steps: list[Step]


@dataclass(frozen=True, kw_only=True)
class FlagShare:
    variant: str
    percent: float


@dataclass(frozen=True, kw_only=True)
class FlagRule:
    filter: dict[str, Any]
    variant: str


@dataclass(frozen=True, kw_only=True)
class AgentLoad:
    """
    score = 0.7 × task_ratio + 0.3 × latency_ratio
    """

    score: float
    task_ratio: float
    latency_ratio: float
    latency_ms: float


@dataclass(frozen=True, kw_only=True)
class AgentFunction:
    name: str
    description: str | None = None
    examples: list[str] | None = None


@dataclass(frozen=True, kw_only=True)
class Trade:
    trade_id: str
    """
    Stands for the agents with the same description, whatever their names.
    """

    description: str
    """
    The beginning of the agents' first text.
    """

    agent_ids: list[str]
    """
    Those at work first.
    """

    agents: int
    """
    Agents that are neither gone nor draining.
    """

    capacity: int
    """
    Of these agents together.
    """

    in_flight: int
    waiting: int
    """
    Queued tasks that fit this trade best.
    """

    oldest_ms: int
    """
    How long the oldest of them has waited.
    """

    examples: int
    """
    Examples that the queue has learned for this trade.
    """


@dataclass(frozen=True, kw_only=True)
class Attempt:
    attempt: int
    agent_id: str
    started_at: datetime
    outcome: Literal[
        "running",
        "completed",
        "failed",
        "cancelled",
        "released",
        "handed_back",
        "reassigned",
        "input_required",
        "waiting",
        "delayed",
    ]
    ended_at: datetime | None = None
    error: TaskError | None = None


@dataclass(frozen=True, kw_only=True)
class Parent:
    task_id: str
    status: Literal["scheduled", "blocked", "queued", "running", "input_required", "completed", "failed", "cancelled"]
    type: str | None = None
    result: Any = None
    result_omitted: bool | None = None
    """
    The result was too large. GET /tasks/{task} returns it.
    """

    error: TaskError | None = None


@dataclass(frozen=True, kw_only=True)
class ScheduleInfo:
    name: str
    version: int
    schedule: Schedule
    time_zone_data: str | None = None
    """
    Version of the time zone data. Absent without a time_zone.
    """

    next_run: datetime | None = None
    """
    Absent if the schedule is paused, or never due again.
    """

    error: str | None = None
    """
    Why the next task could not be submitted yet. The server keeps trying.
    """

    last_run: LastRun | None = None


@dataclass(frozen=True, kw_only=True)
class Queue:
    name: str
    config: QueueConfig
    counts: dict[str, int]
    """
    Of tasks by status; ended ones as long as they are kept.
    """

    agents: int
    oldest_ms: int
    delayed_until: datetime | None = None
    """
    An agent has asked that no task is leased before this time.
    """

    stalled: str | None = None
    """
    Why one of the oldest tasks will wait until somebody acts. Absent if there is no such task.
    """


@dataclass(frozen=True, kw_only=True)
class Flag:
    variants: dict[str, Any]
    """
    The possible values by name: any JSON, whose spelling is kept.
    """

    default_variant: str
    description: str | None = None
    disabled: bool | None = None
    """
    The flag has no value, and programs use their own defaults.
    """

    rules: list[FlagRule] | None = None
    """
    The first rule that matches decides.
    """

    split: list[FlagShare] | None = None
    rollout: FlagRollout | None = None
    guards: list[FlagGuard] | None = None
    round: int | None = None
    """
    A higher number than before ends a rollback and starts the rollout again.
    """


@dataclass(frozen=True, kw_only=True)
class Candidate:
    agent_id: str
    similarity: float
    load: AgentLoad
    eligible: bool
    function: str | None = None
    fit: float | None = None
    """
    Score of the queue's classifier, which then ranks the agents. Absent if the queue has none.
    """

    reason: str | None = None
    """
    Reason why the agent does not get the task.
    """


@dataclass(frozen=True, kw_only=True)
class Decision:
    policy: str
    took_us: int
    threshold: float
    candidates: list[Candidate]
    agent_id: str | None = None
    """
    The agent that gets the task. Missing if there is none.
    """

    fallback: str | None = None
    attempt: int | None = None
    at: datetime | None = None
    """
    When the agent got the task. Absent if the request only asks who would get it.
    """


@dataclass(frozen=True, kw_only=True)
class Agent:
    agent_id: str
    queues: list[str]
    capacity: int
    lease_ttl_seconds: int
    transport: str
    status: Literal["active", "draining", "offline"]
    in_flight: int
    load: AgentLoad
    completed: int
    failed: int
    last_seen: datetime
    vectors: list[list[float]] | None = None
    texts: list[str] | None = None
    functions: list[AgentFunction] | None = None
    capabilities: list[str] | None = None
    labels: dict[str, str] | None = None


@dataclass(frozen=True, kw_only=True)
class Task:
    task_id: str
    queue: str
    status: Literal["scheduled", "blocked", "queued", "running", "input_required", "completed", "failed", "cancelled"]
    created_at: datetime
    updated_at: datetime
    attempt: int
    durable: bool
    payload: Any = None
    type: str | None = None
    vector: list[float] | None = None
    """
    Components of a vector. They are stored as float32.
    """

    text: str | None = None
    tags: list[str] | None = None
    agent_id: str | None = None
    """
    The agent that has the task, or the last one that had it.
    """

    pinned_agent_id: str | None = None
    priority: int | None = None
    fairness_key: str | None = None
    fairness_weight: float | None = None
    run_at: datetime | None = None
    delay_ms: int | None = None
    deadline: datetime | None = None
    timeout_seconds: int | None = None
    max_attempts: int | None = None
    idempotency_key: str | None = None
    depends_on: list[str] | None = None
    on_dependency_failure: Literal["fail", "run"] | None = None
    state_refs: list[str] | None = None
    metadata: dict[str, Any] | None = None
    traceparent: str | None = None
    function: str | None = None
    """
    The function that the server has chosen for a task without a type.
    """

    parent_id: str | None = None
    run_id: str | None = None
    steps: int | None = None
    """
    The number of stored steps.
    """

    lease_id: str | None = None
    """
    Identifies a lease: the assignment of a task to an agent for a limited time. Later leases have higher IDs.
    """

    lease_expires_at: datetime | None = None
    progress: Any = None
    cancel_requested: bool | None = None
    waiting_reason: str | None = None
    input_request: Any = None
    input_response: Any = None
    result: Any = None
    error: TaskError | None = None
    parents: list[Parent] | None = None
    """
    What came of the tasks in depends_on that are still kept. Only when the task is leased.
    """

    attempts: list[Attempt] | None = None
    """
    The latest attempts, in their order. Absent if there was none, and when the task is leased.
    """


@dataclass(frozen=True, kw_only=True)
class FlagInfo:
    name: str
    revision: int
    updated_at: datetime
    flag: Flag
    step: int
    """
    The current step of the rollout.
    """

    step_since: datetime
    """
    When the step began; without a rollout, when the flag was put.
    """

    returned_to: str | None = None
    """
    The variant that a guard has given to all subjects.
    """
