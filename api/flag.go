package api

import (
	"encoding/json"
	"path"
	"time"
)

// Limits of feature flags.
const (
	MaxFlags                = 10_000
	MaxFlagBytes            = 64 << 10 // of a flag as JSON
	MaxFlagDescriptionBytes = 1_000
	MaxFlagVariants         = 100
	MaxFlagRules            = 100
	MaxFlagSteps            = 20
	MaxFlagStepSeconds      = 30 * 24 * 60 * 60
	MaxFlagRound            = 1_000_000_000
	MaxFlagGuards           = 10
	MinFlagWindowSeconds    = 5
	MaxFlagWindowSeconds    = 24 * 60 * 60
	MaxFlagMinOutcomes      = 1_000_000 // of FlagGuard.MinOutcomes
	MaxFlagOutcomes         = 1_000     // in one report
	MaxFlagOutcome          = 1e15      // absolute value
)

// OwnFlagPrefix begins the names of the flags that the server itself reads.
const OwnFlagPrefix = "vectord."

// The server's own flags. Each switches an optimization, and all its variants are true or false.
// The optimization is on without the flag, and while the flag is disabled.
const (
	// FlagBatching lets writes that wait at the same time share a commit of the log.
	FlagBatching = OwnFlagPrefix + "batching"
	// FlagHotSet lets searches take full vectors from memory, if the vectors are used often.
	FlagHotSet = OwnFlagPrefix + "hot-set"
	// FlagExactByCodes lets exact searches skip the vectors whose codes prove that they are too far.
	FlagExactByCodes = OwnFlagPrefix + "exact-by-codes"
	// FlagBinaryProtocol lets clients use the TCP protocol, and send points in its form over HTTP.
	FlagBinaryProtocol = OwnFlagPrefix + "binary-protocol"
	// FlagFastConsensus lets a member of a ledger commit as soon as all members have voted.
	FlagFastConsensus = OwnFlagPrefix + "fast-consensus"
)

// The codes of errors about flags.
const (
	CodeFlagNotFound Code = "flag_not_found"
	CodeFlagVariant  Code = "unknown_variant" // the request names a variant that the flag does not have
	// CodeBinaryOff means that FlagBinaryProtocol is off for the client. The request had no effect,
	// and the client can make it over HTTP with JSON.
	CodeBinaryOff Code = "binary_protocol_off"
)

// Flag gives a program one of several values. The value depends on the subject, for example the
// user for whom the program works. The first item of this list that applies decides:
//
//   - If Disabled is set, the flag has no value, and programs use the default in their own code.
//   - The first rule whose filter matches the attributes of the subject names the variant.
//   - Split or Rollout give a variant to a part of all subjects. It is always the same part.
//   - All other subjects get DefaultVariant.
type Flag struct {
	Description string `json:"description,omitempty"`
	Disabled    bool   `json:"disabled,omitempty"`
	// Variants are the possible values by name. Each is any JSON, and keeps its spelling: 1.0 stays
	// a float.
	Variants       map[string]json.RawMessage `json:"variants"`
	DefaultVariant string                     `json:"default_variant"`
	Rules          []FlagRule                 `json:"rules,omitempty"`
	Split          []FlagShare                `json:"split,omitempty"`
	Rollout        *FlagRollout               `json:"rollout,omitempty"`
	Guards         []FlagGuard                `json:"guards,omitempty"`
	// Round ends a rollback and starts the rollout again if it is higher than before. No other change
	// ends a rollback, so the same flag may be put again and again. The stored flag keeps the highest
	// Round.
	Round int `json:"round,omitempty"`
}

// FlagRule gives a variant to the subjects whose attributes match a filter.
type FlagRule struct {
	Filter  *Filter `json:"filter"`
	Variant string  `json:"variant"`
}

// FlagShare gives a variant to a share of the subjects.
type FlagShare struct {
	Variant string  `json:"variant"`
	Percent float64 `json:"percent"`
}

// FlagRollout gives a variant to more and more subjects. Nobody loses it again.
type FlagRollout struct {
	Variant string     `json:"variant"`
	Steps   []FlagStep `json:"steps"`
}

// FlagStep is a step of a rollout. The last step has no duration, because it never ends.
type FlagStep struct {
	Percent         float64 `json:"percent"`
	DurationSeconds int     `json:"duration_seconds,omitempty"`
}

// FlagGuard gives ReturnTo to all subjects if a metric gets too high with any other variant. The
// metric is the mean of the outcomes that programs report during a window. The first window begins
// with a step of the rollout. Each further window begins when the previous window ends. The last
// window ends with the step. If a window has too few outcomes, they count for the next one.
//
// With a Baseline, there are no windows. The guard compares each variant with the baseline over the
// whole step, and acts as soon as chance cannot explain the difference. In a step of 100 percent,
// it uses the baseline's outcomes of the step before.
type FlagGuard struct {
	Metric        string  `json:"metric"`
	Max           float64 `json:"max"` // with a Baseline: how much the mean may exceed the mean of the baseline
	WindowSeconds int     `json:"window_seconds,omitempty"`
	// MinOutcomes is the number of outcomes that the guard needs before it decides. 0 means 1, or
	// with a Baseline 100 for each side. A step lasts until the guard has them, unless there is
	// neither MinOutcomes nor a Baseline.
	MinOutcomes int    `json:"min_outcomes,omitempty"`
	Baseline    string `json:"baseline,omitempty"` // a variant
	ReturnTo    string `json:"return_to"`
}

// The metrics that the server reports for queues with a TagFlag. Each attempt at a task is an
// outcome.
const (
	MetricTaskFailures = "task_failures" // 1 if the attempt has failed, otherwise 0
	MetricTaskSeconds  = "task_seconds"  // how long a completed attempt took
	MetricTaskRetries  = "task_retries"  // how many attempts had failed before a completed one
)

// SearchTuning is the value of a variant for searches that name the flag in SearchParams.Flag. The
// settings that the value contains replace those of the search. If the collection has no vectors
// called Using, Using is ignored.
type SearchTuning struct {
	HNSWEf int     `json:"hnsw_ef"`
	Using  *string `json:"using"` // name of the vectors to compare, which may have other codes, another graph or model
}

// The metrics that the server reports for searches that name a flag.
const (
	MetricSearchSeconds  = "search_seconds"  // how long a successful search took
	MetricSearchFailures = "search_failures" // 1 if the search has failed, otherwise 0
	// MetricSearchMisses is the share of the nearest points that the search did not find. For some of
	// the searches, the server finds these points by an exact search of the vectors that the request
	// names, whichever vectors the variant has chosen.
	MetricSearchMisses = "search_misses"
	// MetricSearchMemory is the memory of the index that the search has used, in bytes for each point
	// of the collection. The server measures it for some of the searches.
	MetricSearchMemory = "search_bytes_per_point"
)

// FlagInfo is a flag as the server keeps it.
type FlagInfo struct {
	Name string `json:"name"`
	// Revision counts the changes of the flag, also those by the server. It is also the ETag.
	Revision  uint64    `json:"revision"`
	UpdatedAt Timestamp `json:"updated_at"`
	Flag      Flag      `json:"flag"`
	Step      int       `json:"step"`                  // the current step of the rollout, from 0
	StepSince Timestamp `json:"step_since"`            // when the step began; without a rollout, when the flag was put
	Returned  string    `json:"returned_to,omitempty"` // the variant that a guard has given to all subjects
}

// FlagAction says what a change of a flag did.
type FlagAction string

// The actions. The server itself does the last two.
const (
	FlagPut      FlagAction = "put"
	FlagDeleted  FlagAction = "deleted"
	FlagAdvanced FlagAction = "advanced"    // the rollout has reached its next step
	FlagReturned FlagAction = "rolled_back" // a guard has given one variant to all subjects
)

// FlagChange is an entry in the history of a flag.
type FlagChange struct {
	Revision uint64     `json:"revision"`
	At       Timestamp  `json:"at"`
	By       string     `json:"by"` // the subject of a token, the kind of the key, or "server"
	Action   FlagAction `json:"action"`
	Reason   string     `json:"reason,omitempty"`
	Flag     *Flag      `json:"flag,omitempty"` // what was put; a purge removes all but the latest
}

// FlagOutcome is the value of a metric for a subject that had a variant. The guards of the flag use
// it.
type FlagOutcome struct {
	Variant string  `json:"variant"`
	Metric  string  `json:"metric"`
	Value   float64 `json:"value"`
}

// TaskAttempt says how an agent's attempt at a task has ended.
type TaskAttempt struct {
	Failed   bool
	Duration time.Duration
	Retries  int // failed attempts before this one
}

// FlagReason says why a subject has a variant. OpenFeature defines the texts.
type FlagReason string

// The reasons.
const (
	FlagStatic   FlagReason = "STATIC" // the variant does not depend on the subject, or no rule or share applies to the subject
	FlagTargeted FlagReason = "TARGETING_MATCH"
	FlagSplit    FlagReason = "SPLIT"
	FlagDisabled FlagReason = "DISABLED" // the result has no value
)

// FlagResult is the value of a flag for one subject.
type FlagResult struct {
	Name    string
	Value   json.RawMessage // as the flag spells it; nil: the program uses its own default
	Variant string
	Reason  FlagReason
}

// CheckFlagName returns an error unless name is valid for a flag: 1 to MaxNameBytes bytes of UTF-8
// without control characters. It may have slashes, but must stay the same when a client normalizes
// it as a part of a URL path. The error begins with field.
func CheckFlagName(field, name string) error {
	if err := CheckLabel(field, name); err != nil {
		return err
	}
	if path.Clean("/"+name) != "/"+name {
		return Errorf(KindUnprocessable, "%s: %.80q has a part between slashes that is empty, . or ..", field, name)
	}
	return nil
}

// StepEnds returns when the current step of the rollout ends, or 0 if the step does not end.
func (i *FlagInfo) StepEnds() Timestamp {
	if i.Flag.Rollout == nil || i.Flag.Disabled || i.Returned != "" || i.Step >= len(i.Flag.Rollout.Steps)-1 {
		return 0
	}
	return i.StepSince + 1000*Timestamp(i.Flag.Rollout.Steps[i.Step].DurationSeconds)
}

// Check returns an error unless the outcome is valid.
func (o *FlagOutcome) Check(field string) error {
	if err := CheckLabel(field+".variant", o.Variant); err != nil {
		return err
	}
	if err := CheckLabel(field+".metric", o.Metric); err != nil {
		return err
	}
	return CheckRange(field+".value", o.Value, -MaxFlagOutcome, MaxFlagOutcome)
}
