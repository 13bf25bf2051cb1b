"""Settings of queues and flags.

generate.py writes this file."""

from __future__ import annotations

from typing import Any, Literal, NotRequired, TypedDict


class FlagGuard(TypedDict):
    metric: str
    max: float
    """
    Largest mean of the outcomes in a window. With a baseline: how much higher than there the mean may be.
    """

    window_seconds: NotRequired[int]
    """
    Required without a baseline, and not allowed with one.
    """

    min_outcomes: NotRequired[int]
    """
    With fewer outcomes, the guard and the rollout wait for more.
    """

    baseline: NotRequired[str]
    """
    A variant. Its outcomes are compared with those of the others.
    """

    return_to: str
    """
    The variant that all subjects get if the mean is higher.
    """


class Step(TypedDict):
    percent: float
    duration_seconds: NotRequired[int]
    """
    Only the last step has none.
    """


class FlagRollout(TypedDict):
    variant: str
    steps: list[Step]


class FlagShare(TypedDict):
    variant: str
    percent: float


class FlagRule(TypedDict):
    filter: dict[str, Any]
    variant: str


class Backoff(TypedDict):
    initial_ms: NotRequired[int]
    factor: NotRequired[float]
    max_ms: NotRequired[int]
    jitter: NotRequired[float]


class RateLimit(TypedDict):
    """
    burst is the number of leases that are possible at once, and per_second the average rate. Without per_second, there is no limit.
    """

    per_second: NotRequired[float]
    burst: NotRequired[int]


class RateLimitPerKey(TypedDict):
    """
    burst is the number of leases that are possible at once, and per_second the average rate. Without per_second, there is no limit.
    """

    per_second: NotRequired[float]
    burst: NotRequired[int]


class Fairness(TypedDict):
    max_in_flight_per_key: NotRequired[int]
    rate_limit_per_key: NotRequired[RateLimitPerKey]
    """
    burst is the number of leases that are possible at once, and per_second the average rate. Without per_second, there is no limit.
    """


class Routing(TypedDict):
    vector_size: NotRequired[int]
    """
    Dimension of the vectors. 0: that of the first vector.
    """

    policy: NotRequired[Literal["nearest_then_least_loaded", "weighted", "least_loaded", "round_robin", "nearest"]]
    min_similarity: NotRequired[float]
    similarity_margin: NotRequired[float]
    spill_over: NotRequired[bool]
    """
    After a wait, a task may go to agents that fit less than the best trade.
    """

    affinity_wait_ms: NotRequired[int]
    collect_ms: NotRequired[int]
    weight: NotRequired[float]
    latency_reference_ms: NotRequired[int]
    fallback: NotRequired[str]
    """
    What happens to a task that no agent is suitable for: wait, any, reject, queue:NAME or agent:ID.
    """


class QueueSettings(TypedDict):
    max_depth: NotRequired[int]
    """
    Number of waiting tasks. If there are more, clients are asked to slow down.
    """

    max_overflow: NotRequired[int]
    """
    Number of waiting tasks above max_depth that are still accepted. Further tasks are rejected.
    """

    drop_policy: NotRequired[Literal["reject_new", "evict_lowest"]]
    lease_seconds: NotRequired[int]
    max_attempts: NotRequired[int]
    backoff: NotRequired[Backoff]
    result_ttl_seconds: NotRequired[int]
    idempotency_window_seconds: NotRequired[int]
    aging_seconds: NotRequired[int]
    """
    Waiting time that raises the priority by one step. 0: never.
    """

    cancel_grace_seconds: NotRequired[int]
    rate_limit: NotRequired[RateLimit]
    """
    burst is the number of leases that are possible at once, and per_second the average rate. Without per_second, there is no limit.
    """

    max_in_flight: NotRequired[int]
    """
    Leases at the same time. 0 allows none.
    """

    paused: NotRequired[bool]
    """
    No task is leased. A PUT without this field keeps it.
    """

    fairness: NotRequired[Fairness]
    routing: NotRequired[Routing]
    durability: NotRequired[Literal["replicated", "memory"]]
    index_fields: NotRequired[list[str]]
    """
    Paths such as payload.user by which tasks are found and counted quickly.
    """

    tag_flag: NotRequired[str]
    """
    Feature flag whose value is one more tag for each task.
    """


class FlagSettings(TypedDict):
    description: NotRequired[str]
    disabled: NotRequired[bool]
    """
    The flag has no value, and programs use their own defaults.
    """

    rules: NotRequired[list[FlagRule]]
    """
    The first rule that matches decides.
    """

    split: NotRequired[list[FlagShare]]
    rollout: NotRequired[FlagRollout]
    guards: NotRequired[list[FlagGuard]]
    round: NotRequired[int]
    """
    A higher number than before ends a rollback and starts the rollout again.
    """
