package api

import (
	"cmp"
	"strings"
)

// QueueConfig is the configuration of a queue. A field that is zero does not get a default. To set
// only some of the fields, start with DefaultQueueConfig.
type QueueConfig struct {
	MaxDepth                 int        `json:"max_depth"`    // waiting tasks before submissions get backpressure
	MaxOverflow              int        `json:"max_overflow"` // further waiting tasks before submissions are refused
	DropPolicy               DropPolicy `json:"drop_policy"`
	LeaseSeconds             int        `json:"lease_seconds"`
	MaxAttempts              int        `json:"max_attempts"`
	Backoff                  Backoff    `json:"backoff"`
	ResultTTLSeconds         int        `json:"result_ttl_seconds"` // how long a settled task is kept after its end
	IdempotencyWindowSeconds int        `json:"idempotency_window_seconds"`
	AgingSeconds             int        `json:"aging_seconds"` // waiting time that raises the priority by 1; 0: none
	CancelGraceSeconds       int        `json:"cancel_grace_seconds"`
	RateLimit                RateLimit  `json:"rate_limit"`       // rate at which tasks are leased
	MaxInFlight              int        `json:"max_in_flight"`    // maximum number of leases at a time; 0 pauses the queue
	Paused                   bool       `json:"paused,omitempty"` // no task is leased, and the limits stay as they are
	Fairness                 Fairness   `json:"fairness"`
	Routing                  Routing    `json:"routing"`
	Durability               Durability `json:"durability"`
	// MaxDeadLetterBytes bounds the dead letters, with the tasks that they keep from expiring. Beyond
	// it, the tenants with the most lose their oldest ones. 0: DefaultDeadLetterBytes.
	MaxDeadLetterBytes int64 `json:"max_dead_letter_bytes,omitzero"`
	// TagFlag names a feature flag that chooses one more tag for each task: the value of the
	// variant, if that is a text. The subject is the id of the task's run, and the attribute "type" is
	// the task's type. A tag that no active agent has is ignored. "": none.
	TagFlag string `json:"tag_flag,omitempty"`
	// Audience applies to the questions that name none. Empty: ForStaff.
	Audience Audience `json:"audience,omitempty"`
	// IndexFields are paths such as payload.user, metadata.run or fairness_key. Filters that match one
	// value of such a field do not examine other tasks.
	IndexFields []string `json:"index_fields,omitempty"`
}

// DefaultDeadLetterBytes is the default of QueueConfig.MaxDeadLetterBytes.
const DefaultDeadLetterBytes = 1 << 30

// maxDeadLetterBytes is the highest limit on dead letters.
const maxDeadLetterBytes = 1 << 50

// DeadLetterLimit returns MaxDeadLetterBytes, or its default.
func (c *QueueConfig) DeadLetterLimit() int64 {
	return cmp.Or(c.MaxDeadLetterBytes, DefaultDeadLetterBytes)
}

// Halted reports whether the queue leases no tasks at all.
func (c *QueueConfig) Halted() bool { return c.Paused || c.MaxInFlight == 0 }

// SetPaused pauses the queue or resumes it. Resuming also lifts a MaxInFlight of 0.
func (c *QueueConfig) SetPaused(paused bool) {
	c.Paused = paused
	if !paused && c.MaxInFlight == 0 {
		c.MaxInFlight = MaxQueueTasks
	}
}

// The defaults and the highest value of Routing.MaxHandBacks. A task gets more chances if the
// fallback is wait or reject, because nobody does it afterwards.
const (
	DefaultHandBacks       = 5
	DefaultHandBacksToWait = 10
	MaxHandBacks           = 100
)

// MaxIndexFields is how many fields of its tasks a queue can index.
const MaxIndexFields = 8

// DefaultQueueConfig returns the configuration of a queue that was not configured.
func DefaultQueueConfig() QueueConfig {
	return QueueConfig{MaxDepth: 1_000, MaxOverflow: 10_000, DropPolicy: RejectNew, LeaseSeconds: 60, MaxAttempts: 5,
		MaxInFlight:      MaxQueueTasks,
		Backoff:          Backoff{InitialMS: 1_000, Factor: 2, MaxMS: 300_000, Jitter: 0.2},
		ResultTTLSeconds: 86_400, IdempotencyWindowSeconds: 86_400, AgingSeconds: 60, CancelGraceSeconds: 30,
		Routing: Routing{Policy: NearestThenLeastLoaded, MinSimilarity: 0.55, SimilarityMargin: 0.05, AffinityWaitMS: 500,
			CollectMS: 5_000, Weight: 0.5, Fallback: "wait"},
		Durability: Replicated}
}

// Check returns an error unless the configuration is valid. The error names the field and the
// value.
func (c *QueueConfig) Check() error {
	err := checkRanges("",
		rangeCheck{"max_depth", c.MaxDepth, 1, MaxQueueTasks},
		rangeCheck{"max_overflow", c.MaxOverflow, 0, MaxQueueTasks},
		rangeCheck{"lease_seconds", c.LeaseSeconds, 1, MaxLeaseSeconds},
		rangeCheck{"max_attempts", c.MaxAttempts, 1, MaxAttempts},
		rangeCheck{"result_ttl_seconds", c.ResultTTLSeconds, 1, MaxKeepSeconds},
		rangeCheck{"idempotency_window_seconds", c.IdempotencyWindowSeconds, 0, MaxKeepSeconds},
		rangeCheck{"aging_seconds", c.AgingSeconds, 0, MaxKeepSeconds},
		rangeCheck{"cancel_grace_seconds", c.CancelGraceSeconds, 0, MaxLeaseSeconds},
		rangeCheck{"max_in_flight", c.MaxInFlight, 0, MaxQueueTasks},
		rangeCheck{"fairness.max_in_flight_per_key", c.Fairness.MaxInFlightPerKey, 0, MaxQueueTasks},
		rangeCheck{"fairness.max_runs_per_key", c.Fairness.MaxRunsPerKey, 0, MaxQueueTasks},
		rangeCheck{"routing.vector_size", c.Routing.VectorSize, 0, MaxDimension},
	)
	if err != nil {
		return err
	}
	if err := checkDeadLetterBytes("max_dead_letter_bytes", c.MaxDeadLetterBytes); err != nil {
		return err
	}
	if err := checkDeadLetterBytes("fairness.max_dead_letter_bytes_per_key", c.Fairness.MaxDeadLetterBytesPerKey); err != nil {
		return err
	}
	if err := c.Backoff.check(); err != nil {
		return err
	}
	if err := c.RateLimit.check("rate_limit"); err != nil {
		return err
	}
	if err := c.Fairness.RateLimitPerKey.check("fairness.rate_limit_per_key"); err != nil {
		return err
	}
	if err := c.Routing.check(); err != nil {
		return err
	}
	if err := checkChoice("drop_policy", c.DropPolicy, RejectNew, EvictLowest); err != nil {
		return err
	}
	if err := checkAudience(c.Audience); err != nil {
		return err
	}
	if c.TagFlag != "" {
		if err := CheckFlagName("tag_flag", c.TagFlag); err != nil {
			return err
		}
	}
	if err := checkLabels("index_fields", c.IndexFields, MaxIndexFields); err != nil {
		return err
	}
	for i, field := range c.IndexFields {
		if field != FairnessKeyField && !strings.HasPrefix(field, "payload.") && !strings.HasPrefix(field, "metadata.") {
			return Errorf(KindUnprocessable, "index_fields[%d]: %q must be fairness_key, or begin with payload. or metadata.", i, field)
		}
	}
	return checkChoice("durability", c.Durability, Replicated, InMemory)
}

func (b *Backoff) check() error {
	if err := checkMillis("backoff.initial_ms", b.InitialMS); err != nil {
		return err
	}
	if b.MaxMS < b.InitialMS || b.MaxMS > MaxBackoffMillis {
		return Errorf(KindUnprocessable,
			"backoff.max_ms: value %d invalid, must be from initial_ms (%d) to %d", b.MaxMS, b.InitialMS, MaxBackoffMillis)
	}
	if err := CheckRange("backoff.factor", b.Factor, 1, 100); err != nil {
		return err
	}
	return CheckRange("backoff.jitter", b.Jitter, 0, 1)
}

func (l *RateLimit) check(field string) error {
	if err := CheckRange(field+".per_second", l.PerSecond, 0, MaxRatePerSecond); err != nil {
		return err
	}
	if err := CheckText(field+".steps", l.Steps, MaxNameBytes); err != nil {
		return err
	}
	if strings.Contains(strings.TrimSuffix(strings.TrimPrefix(l.Steps, "*"), "*"), "*") {
		return Errorf(KindUnprocessable, "%s.steps: %q may only have a * at its beginning and at its end", field, l.Steps)
	}
	least := 0
	if l.PerSecond > 0 {
		least = 1 // without any burst no task could ever be leased
	}
	return checkRanges(field+".", rangeCheck{"burst", l.Burst, least, MaxRatePerSecond})
}

func (r *Routing) check() error {
	for _, check := range []error{
		checkChoice("routing.policy", r.Policy, NearestThenLeastLoaded, Weighted, LeastLoaded, RoundRobin, Nearest),
		CheckRange("routing.min_similarity", r.MinSimilarity, 0, 1),
		CheckRange("routing.similarity_margin", r.SimilarityMargin, 0, 1),
		CheckRange("routing.weight", r.Weight, 0, 1),
		CheckRange("routing.max_hand_backs", r.MaxHandBacks, 0, MaxHandBacks),
		checkMillis("routing.affinity_wait_ms", r.AffinityWaitMS),
		checkMillis("routing.collect_ms", r.CollectMS),
		checkMillis("routing.latency_reference_ms", r.LatencyReferenceMS),
	} {
		if check != nil {
			return check
		}
	}
	for _, prefix := range []string{"queue:", "agent:"} {
		if name, ok := strings.CutPrefix(r.Fallback, prefix); ok {
			return CheckName("routing.fallback: "+strings.TrimSuffix(prefix, ":"), name)
		}
	}
	switch r.Fallback {
	case "wait", "any", "reject":
		return nil
	}
	return Errorf(KindUnprocessable,
		"routing.fallback: value %.80q invalid, must be wait, any, reject, queue:NAME or agent:ID", r.Fallback)
}

func checkDeadLetterBytes(field string, bytes int64) error {
	if bytes < 0 || bytes > maxDeadLetterBytes {
		return Errorf(KindUnprocessable, "%s: value %d invalid, must be from 0 to %d", field, bytes, int64(maxDeadLetterBytes))
	}
	return nil
}

func checkMillis(field string, ms int64) error {
	if ms < 0 || ms > MaxBackoffMillis {
		return Errorf(KindUnprocessable, "%s: value %d invalid, must be from 0 to %d", field, ms, MaxBackoffMillis)
	}
	return nil
}

func checkChoice[T ~string](field string, value T, choices ...T) error {
	names := make([]string, len(choices))
	for i, choice := range choices {
		if value == choice {
			return nil
		}
		names[i] = string(choice)
	}
	return Errorf(KindUnprocessable,
		"%s: value %.80q invalid, must be one of %s", field, string(value), strings.Join(names, ", "))
}

// DropPolicy says what happens to a new task when the queue is full.
type DropPolicy string

// The drop policies.
const (
	RejectNew DropPolicy = "reject_new" // refuse the new task
	// EvictLowest fails the youngest task of the lowest priority, to make room for the new one. It
	// only evicts tasks of a lower priority than the new one.
	EvictLowest DropPolicy = "evict_lowest"
)

// Durability says what the acknowledgement of a submission guarantees.
type Durability string

// The durabilities.
const (
	Replicated Durability = "replicated" // the task survives a crash
	InMemory   Durability = "memory"     // the task is lost when the server stops; all responses say so
)

// Backoff is the delay before a task is tried again: InitialMS × Factor^(attempts so far − 1), but
// at most MaxMS. It is then randomly changed by up to the share Jitter.
type Backoff struct {
	InitialMS int64   `json:"initial_ms"`
	Factor    float64 `json:"factor"`
	MaxMS     int64   `json:"max_ms"`
	Jitter    float64 `json:"jitter"`
}

// Millis returns the delay after some attempts. The bits of random choose the jitter. Replicas call
// it while they apply a log, so the same arguments must give the same result in every version.
func (b *Backoff) Millis(attempts int, random uint64) int64 {
	delay := float64(b.InitialMS)
	for i := 1; i < attempts && delay < float64(b.MaxMS); i++ {
		delay *= b.Factor
	}
	delay = min(delay, float64(b.MaxMS))

	// The 53 high bits, scaled to -1 to 1. The explicit conversion prevents a fused multiply-subtract
	// instruction, which would round differently.
	delay *= 1 + float64(b.Jitter*(float64(random>>11)/(1<<52)-1))
	return int64(delay)
}

// RateLimit allows Burst leases at once, and PerSecond on average. If PerSecond is 0, there is no
// limit.
type RateLimit struct {
	PerSecond float64 `json:"per_second,omitzero"`
	Burst     int     `json:"burst"`
	// Steps makes the limit count the tries of function steps instead of leases. It is their name,
	// or a part of their names with a * before it, after it, or both.
	Steps string `json:"steps,omitempty"`
}

// MatchesStep reports whether a pattern in the form of RateLimit.Steps includes a step.
func MatchesStep(pattern, name string) bool {
	part, anyStart := strings.CutPrefix(pattern, "*")
	part, anyEnd := strings.CutSuffix(part, "*")
	return name == part || anyStart && strings.HasSuffix(name, part) || anyEnd && strings.HasPrefix(name, part) ||
		anyStart && anyEnd && strings.Contains(name, part)
}

// Fairness has the limits for each fairness key.
type Fairness struct {
	MaxInFlightPerKey int `json:"max_in_flight_per_key,omitzero"` // 0: no limit
	// MaxRunsPerKey limits the tasks that have begun and not ended, also while they wait. Called
	// children and tasks without a key do not count. 0: no limit.
	MaxRunsPerKey   int       `json:"max_runs_per_key,omitzero"`
	RateLimitPerKey RateLimit `json:"rate_limit_per_key"`
	// MaxDeadLetterBytesPerKey is like QueueConfig.MaxDeadLetterBytes. Tasks without a key do not
	// count. 0: no limit but the queue's.
	MaxDeadLetterBytesPerKey int64 `json:"max_dead_letter_bytes_per_key,omitzero"`
}

// RoutingPolicy says how to choose among the agents that may get a task.
type RoutingPolicy string

// The routing policies.
const (
	NearestThenLeastLoaded RoutingPolicy = "nearest_then_least_loaded"
	Weighted               RoutingPolicy = "weighted"
	LeastLoaded            RoutingPolicy = "least_loaded"
	RoundRobin             RoutingPolicy = "round_robin"
	Nearest                RoutingPolicy = "nearest"
)

// Routing says how the tasks of a queue find their agents. The similarity of an agent to a task is
// (1 + cosine) / 2, where cosine compares the task's vector with the nearest of the agent's
// vectors.
type Routing struct {
	VectorSize         int           `json:"vector_size"` // size of its tasks' vectors; 0: that of the first vector
	Policy             RoutingPolicy `json:"policy"`
	MinSimilarity      float64       `json:"min_similarity"`          // least similarity of an agent that gets a task
	SimilarityMargin   float64       `json:"similarity_margin"`       // agents whose descriptions differ less are alike
	SpillOver          bool          `json:"spill_over,omitempty"`    // after a wait, a task may go to agents that fit less
	AffinityWaitMS     int64         `json:"affinity_wait_ms"`        // wait for a preferred agent, and with SpillOver for a busy one
	CollectMS          int64         `json:"collect_ms"`              // a free agent that has not asked for so long is overdue
	Weight             float64       `json:"weight"`                  // weight of the similarity with the policy Weighted
	LatencyReferenceMS int64         `json:"latency_reference_ms"`    // run time for a LatencyRatio of 1; 0: the queue's median
	Fallback           string        `json:"fallback"`                // wait, any, reject, queue:NAME or agent:ID
	MaxHandBacks       int           `json:"max_hand_backs,omitzero"` // of a task, after which the fallback applies; 0: see DefaultHandBacks
}

// QueueInfo is the current state of a queue.
type QueueInfo struct {
	Name     string             `json:"name"`
	Config   QueueConfig        `json:"config"`
	Counts   map[TaskStatus]int `json:"counts"`    // tasks by status; terminal ones as long as they are kept
	Agents   int                `json:"agents"`    // active agents that serve the queue
	OldestMS int64              `json:"oldest_ms"` // how long the oldest waiting task has waited
	// DelayedUntil is the end of a delay that an agent has asked for. No task is leased before it.
	DelayedUntil Timestamp `json:"delayed_until,omitzero"`
	// Stalled says why one of the oldest tasks waits, if it will wait until somebody acts. For
	// example, its agent may be gone. Empty: there is no such task.
	Stalled string `json:"stalled,omitempty"`
	// DeadLetterBytes is the size of the dead letters, with the tasks that only they keep.
	DeadLetterBytes int64 `json:"dead_letter_bytes,omitzero"`
	// DeadLetterWarning says that dead letters are near a limit, and from when on some may be
	// dropped. Empty: they are not.
	DeadLetterWarning string `json:"dead_letter_warning,omitempty"`
	// LearningLimit says which limit of its examples the queue has reached. Empty: none.
	LearningLimit string         `json:"learning_limit,omitempty"`
	Versions      []QueueVersion `json:"versions,omitempty"` // of its agents and unfinished tasks, sorted by name
}

// QueueVersion says how much a version of the agents' code is still needed in a queue.
type QueueVersion struct {
	Version string `json:"version"` // empty for parked tasks of agents without a version
	Agents  int    `json:"agents"`  // that are active
	Tasks   int    `json:"tasks"`   // that are unfinished
	Parked  int    `json:"parked"`  // among Tasks
}
