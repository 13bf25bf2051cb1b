package api

import (
	"context"
	"errors"
	"fmt"
	"time"
	"unicode/utf8"
)

// Kind classifies an error so that a caller can react to it. The server derives the HTTP status
// from it.
type Kind uint8

// The kinds of errors. KindInternal is the zero value, so that an error of unknown origin is an
// internal one.
const (
	KindInternal      Kind = iota
	KindInvalid            // the request contradicts itself or the collection, such as by a wrong dimension
	KindUnprocessable      // well-formed, but a value is out of its range
	KindNotFound           // collection, point or alias does not exist
	KindExists             // the name is taken
	KindTooLarge           // the request exceeds a size limit
	KindOverloaded         // retry after RetryAfter
	KindNoMemory           // the memory budget is exhausted; reads still work
	KindTimeout            // the deadline has passed; a write may have succeeded nevertheless
	KindClosed             // the server is shutting down, or another node must be asked: see CodeNotLeader
	KindUnsupported        // valid, but this server does not offer it
	KindNoSpace            // the disk is full
	KindLimited            // the request exceeds a limit that the collection sets for itself
	KindConflict           // the request does not fit the current state of its object
	KindDenied             // a server does not admit the caller: its key or token is missing or insufficient
)

// String returns the name of the kind.
func (k Kind) String() string {
	names := [...]string{"internal", "invalid", "unprocessable", "not found", "exists", "too large", "overloaded",
		"no memory", "timeout", "closed", "unsupported", "no space", "limited", "conflict", "denied"}
	if int(k) < len(names) {
		return names[k]
	}
	return fmt.Sprintf("kind %d", uint8(k))
}

// Error is an error with a kind. Its text names the wrong value and may be shown to clients.
type Error struct {
	Kind       Kind
	Text       string
	RetryAfter time.Duration // only with KindOverloaded: when a retry may succeed
	Code       Code          // more precise than Kind; empty if Kind says enough
	Effect     Effect        // whether the request may have changed something nevertheless
}

// Effect says whether a failed request may have changed something. It holds for the whole request.
type Effect uint8

// The effects of failed requests.
const (
	EffectNone    Effect = iota // nothing has changed, and nothing will
	EffectUnknown               // some or all of the request may have taken effect, or may still do so
)

// String returns the name that the effect has in responses: "none" or "unknown".
func (e Effect) String() string {
	if e == EffectNone {
		return "none"
	}
	return "unknown"
}

// EffectOf returns the effect of the request that has failed with err, which may be wrapped. An
// error that is no *Error promises nothing, so its effect is unknown.
func EffectOf(err error) Effect {
	var e *Error
	if errors.As(err, &e) {
		return e.Effect
	}
	return EffectUnknown
}

// Code identifies an error more precisely than its Kind, for programs.
type Code string

// The codes of errors about tasks, agents, teams and shared states.
const (
	CodeQueueNotFound     Code = "queue_not_found"
	CodeTaskNotFound      Code = "task_not_found"
	CodeAgentNotFound     Code = "agent_not_found"
	CodeStateNotFound     Code = "state_not_found"
	CodeScheduleNotFound  Code = "schedule_not_found"
	CodeWebhookNotFound   Code = "webhook_not_found"
	CodeLeaseLost         Code = "lease_lost"    // the caller does not hold the task any more, or never did
	CodeTaskTerminal      Code = "task_terminal" // the task has ended
	CodeVersionConflict   Code = "version_conflict"
	CodeOtherTenant       Code = "other_tenant"           // than the one that a state belongs to
	CodeKeyReused         Code = "idempotency_key_reused" // for another request
	CodeNoEligibleAgent   Code = "no_eligible_agent"
	CodeQueueFull         Code = "queue_full"
	CodeDimensionMismatch Code = "dimension_mismatch"
	CodeUnknownField      Code = "unknown_field" // in the request's body or query
	CodeEventsCompacted   Code = "events_compacted"
	CodeQueueNotEmpty     Code = "queue_not_empty"
	CodeQuestionReplaced  Code = "question_replaced" // the answer is for an earlier question of the task
	CodeStepConflict      Code = "step_conflict"     // the name belongs to a step of another kind, or to none
	CodeTooManySteps      Code = "too_many_steps"    // or too many bytes in their results
	CodeNotSettled        Code = "not_settled"       // tasks still ran when the timeout of a manual clock passed
	CodeTeamNotFound      Code = "team_not_found"
)

// CodeNotLeader means that only the leader of the cluster handles such a request, and that this
// node is not the leader. The request had no effect.
const CodeNotLeader Code = "not_leader"

// CodeShardUnavailable means that a request needs a shard, but no node that keeps the shard
// responds.
const CodeShardUnavailable Code = "shard_unavailable"

// CodeShardReplaced means that other shards take the place of a shard, because the number of shards
// of its collection changes. The request had no effect. Nodes repeat such requests themselves, so
// clients never get this code.
const CodeShardReplaced Code = "shard_replaced"

// CodeModelUnavailable means that the program has no weights for the built-in model that a text
// needs, and could not download them in time.
const CodeModelUnavailable Code = "model_unavailable"

// CodeModelNotFound means that a request for embeddings names a model that the server lacks.
const CodeModelNotFound Code = "model_not_found"

// CodeModelMismatch means that a text was refused, because the server's model computes other
// vectors than the model that has embedded the texts of the collection.
const CodeModelMismatch Code = "model_mismatch"

// CodeModelChanged means that a collection has switched to another model while a write with vectors
// of the former one was on its way.
const CodeModelChanged Code = "model_changed"

// CodeWritePending means that a write by filter was accepted, but has not ended in time for the
// response. It continues in the background.
const CodeWritePending Code = "write_pending"

// CodeQuotaExceeded means that a write would take a tenant beyond its quota of points or bytes.
const CodeQuotaExceeded Code = "quota_exceeded"

// CodeDocumentChanged means that a document no longer has the revision that a request names.
const CodeDocumentChanged Code = "document_changed"

// These codes mean that a collection has no place for a tenant.
const (
	CodeNoTenantField Code = "no_tenant_field" // it has neither shard keys nor an index with is_tenant
	CodeNoTenantKey   Code = "no_tenant_key"   // it has shard keys, but none for this tenant
)

// CodeNothingToEmbed means that a model makes no vector of a text, because it knows none of its
// words.
const CodeNothingToEmbed Code = "nothing_to_embed"

// CodeRateLimited means that earlier requests have used up a rate limit of the collection.
const CodeRateLimited Code = "rate_limited"

// CodeLargerThanRate means that a single request costs more than a rate limit of the collection
// allows in a minute. Repeating it does not help.
const CodeLargerThanRate Code = "larger_than_rate"

// CodeDatabaseClosed means that a database in the caller's process was closed or has failed. No
// later call will succeed.
const CodeDatabaseClosed Code = "database_closed"

// CodeUpgrade means that all nodes of the cluster must be upgraded before this can be done.
const CodeUpgrade Code = "upgrade_first"

// Refuse is like Errorf, but also sets a code.
func Refuse(kind Kind, code Code, format string, args ...any) error {
	return &Error{Kind: kind, Code: code, Text: fmt.Sprintf(format, args...)}
}

// CodeOf returns the code of err, which may be wrapped. It returns "" if err has no code.
func CodeOf(err error) Code {
	var e *Error
	if errors.As(err, &e) {
		return e.Code
	}
	return ""
}

// Error returns e.Text.
func (e *Error) Error() string { return e.Text }

// Errorf returns an *Error of the given kind.
func Errorf(kind Kind, format string, args ...any) error {
	return &Error{Kind: kind, Text: fmt.Sprintf(format, args...)}
}

// KindOf returns the kind of err, which may be wrapped. The end of a context is a timeout.
func KindOf(err error) Kind {
	var e *Error
	switch {
	case errors.As(err, &e):
		return e.Kind
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled):
		return KindTimeout
	}
	return KindInternal
}

// Excerpt returns the beginning of a client's text, for an error that quotes it.
func Excerpt[T ~string | ~[]byte](text T) string {
	const most = 60
	if len(text) == 0 {
		return "nothing"
	}
	if len(text) <= most {
		return string(text)
	}
	cut := most
	for cut > most-utf8.UTFMax && !utf8.RuneStart(text[cut]) {
		cut--
	}
	return string(text[:cut]) + "…"
}
