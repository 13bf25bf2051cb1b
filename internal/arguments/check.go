package arguments

import (
	"bytes"
	"cmp"
	"encoding/json"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/rest"
)

// check refuses a part of an argument that no server would pass on, because its protocol cannot
// express it or its decoder refuses it. The engine and the scheduler check everything else. Some of
// these values would otherwise reach the log, where a command that cannot be applied is fatal.
func check(part any) error {
	switch p := part.(type) {
	case *api.Vector:
		return checkVector(p)
	case *api.Point:
		p.Payload = nilIfEmpty(p.Payload)
		empty := func(v api.NamedVector) bool { return isEmpty(&v.Vector) }
		if slices.ContainsFunc(p.Vectors, empty) {
			return rest.ErrEmptyVector
		}
		return cmp.Or(checkUTF8(p.Payload), checkExpiry(p.Expires))
	case *api.Memory:
		if isEmpty(p.Vector) {
			return rest.ErrEmptyVector
		}
		if err := checkExpiry(p.Expires); err != nil {
			return err
		}
		return rest.RoundToSeconds("TTL", &p.TTL)
	case *api.Conversation:
		return rest.RoundToSeconds("TTL", &p.TTL)
	case *api.MemoryQuery:
		return rest.RoundToSeconds("HalfLife", &p.HalfLife)
	case *api.Condition:
		if *p == (api.Condition{}) { // a server would read it as a filter that matches everything
			return invalid("a condition is empty")
		}
	case *api.ShardSelector:
		return p.Check()
	case *api.SearchParams:
		if p.Flag != "" {
			if err := api.CheckFlagName("Flag", p.Flag); err != nil {
				return err
			}
		}
		return checkCount("max_sparse_dims", p.MaxSparseDims)
	case *api.Operation:
		return checkOperation(p)
	case *api.WriteOptions:
		if p.NoWait {
			return invalid("NoWait is for the nodes of a cluster, and must be false")
		}
		return api.CheckText("IdempotencyKey", p.IdempotencyKey, api.MaxTaskKeyBytes)
	case *api.Scalar:
		if p.Kind < api.ScalarString || p.Kind > api.ScalarBool {
			return invalid("Kind must be ScalarString, ScalarInt or ScalarBool")
		}
	case *api.Query:
		if p.Shard != nil {
			return invalid("Shard is for the nodes of a cluster, and must be nil")
		}
		return checkCount("limit", p.Limit)
	case *api.ScrollRequest:
		if p.MaxBytes != 0 {
			return invalid("MaxBytes is for the server itself, and must be 0")
		}
		return checkCount("limit", p.Limit)
	case *api.Groups:
		if p.By == "" {
			return rest.ErrEmptyGroupBy
		}
		return checkCount("group_size", p.Size)
	case *api.Facet:
		if p.Keywords != nil {
			return invalid("Keywords is for the server itself, and must be nil")
		}
		return checkCount("limit", p.Limit)
	case *api.Matrix:
		return cmp.Or(checkCount("sample", p.Sample), checkCount("limit", p.Limit))
	case *api.Selection:
		if len(p.Include) > 0 && len(p.Exclude) > 0 {
			return invalid("Include and Exclude are both given, expected one of them")
		}
		p.Payload = p.Payload || len(p.Include)+len(p.Exclude) > 0
		p.Vectors = p.Vectors || len(p.VectorNames) > 0
	case *api.MemorySelector:
		return checkLoggedFilter(p.Filter)
	case *api.AliasAction:
		return checkAliasAction(p)
	case *api.FieldSchema:
		return checkFieldSchema(p)
	case *api.CollectionUpdate:
		return cmp.Or(checkGraphUpdate(p.HNSW), checkFactor("replication_factor", p.ReplicationFactor),
			checkFactor("write_consistency_factor", p.WriteConsistencyFactor))
	case *api.VectorUpdate:
		return checkGraphUpdate(p.HNSW)
	case *api.NewTask:
		if p.Parts != "" {
			return invalid("Parts is for the server itself, and must be empty")
		}
		return checkObject("Metadata", p.Metadata)
	case *api.TaskChange:
		if (p.Select.Queue == "") != p.AllQueues {
			return api.Errorf(api.KindUnprocessable, "select.queue: either a queue or AllQueues must be given")
		}
		return checkObject("Metadata", p.Metadata)
	case *api.LeaseRequest:
		if p.Queue != "" {
			return api.CheckName("queue", p.Queue)
		}
	case *api.RouteRequest:
		if p.Vector != nil && len(p.Vector) == 0 {
			return rest.ErrEmptyVector
		}
	case *api.TaskCall:
		if p.Kind < api.CallComplete || p.Kind > api.CallRequestInput {
			return invalid("Kind %d is no kind of call", p.Kind)
		}
	case *api.TaskScroll:
		if p.MaxBytes != 0 {
			return invalid("MaxBytes is for the server itself, and must be 0")
		}
		unknown := func(s api.TaskStatus) bool { return s < api.TaskScheduled || s > api.TaskCancelled }
		if slices.ContainsFunc(p.Status, unknown) {
			return invalid("Status contains a value that is no status")
		}
	case *api.StateChange:
		if strings.HasPrefix(p.ContentType, "text/plain") || p.ContentType == "application/json" {
			return checkUTF8(p.Value)
		}
	case *api.AgentHeartbeat:
		return p.Check()
	}
	return nil
}

// Tasks is Accept for the tasks of a submission. One invalid task refuses all.
func Tasks(tasks *[]api.NewTask) error {
	if err := Accept(tasks); err != nil {
		return err
	}
	return rest.CheckTasks(*tasks)
}

// Calls is Accept for calls about leased tasks. One invalid call refuses all.
func Calls(calls *[]api.TaskCall) error {
	if err := Accept(calls); err != nil {
		return err
	}
	return rest.CheckCalls(*calls)
}

// Forget returns an error unless a selector has ids exactly if the caller does not forget all.
func Forget(s *api.MemorySelector, all bool) error {
	switch {
	case s.IDs == nil && !all:
		return api.Errorf(api.KindUnprocessable, "ids: is nil; ForgetAll deletes memories without a list of ids")
	case s.IDs != nil && all:
		return api.Errorf(api.KindUnprocessable, "ids: Forget deletes memories by their ids")
	}
	return s.Check()
}

// Redrive returns an error if the ids are nil.
func Redrive(ids []api.TaskID) error {
	if ids == nil {
		return api.Errorf(api.KindUnprocessable, "ids: is nil; RedriveAll redrives all failed tasks")
	}
	return nil
}

// Results returns an error unless there are from 1 to api.MaxTaskBatch ids.
func Results(ids []api.TaskID) error {
	if len(ids) < 1 || len(ids) > api.MaxTaskBatch {
		return api.Errorf(api.KindUnprocessable, "task_ids: %d of them, must be from 1 to %d", len(ids), api.MaxTaskBatch)
	}
	return nil
}

// ForgetExamples returns an error if the selector is empty.
func ForgetExamples(s api.ExampleSelector) error {
	if s == (api.ExampleSelector{}) {
		return invalid("TaskID, TradeID or FairnessKey must be given; ForgetAllExamples removes all examples")
	}
	return nil
}

// ReadStates returns an error unless there are from 1 to api.MaxTaskBatch different keys.
func ReadStates(keys []string) error {
	changes := make([]api.StateChange, len(keys))
	for i, key := range keys {
		changes[i].Key = key
	}
	return api.CheckStateChanges(changes)
}

// DeleteState returns an error for the version 0, which no state has.
func DeleteState(ifVersion *uint64) error {
	if ifVersion != nil && *ifVersion == 0 {
		return invalid("ifVersion: no state has the version 0; nil matches any version")
	}
	return nil
}

func invalid(format string, args ...any) error { return api.Errorf(api.KindInvalid, format, args...) }

// checkJSON accepts one JSON value, or nothing.
func checkJSON(b []byte) error {
	if len(b) == 0 {
		return nil
	}
	if depth := api.JSONDepth(b); depth > api.MaxPayloadDepth {
		return api.Errorf(api.KindUnprocessable, "nested %d deep, at most %d are accepted", depth, api.MaxPayloadDepth)
	}
	if !json.Valid(b) {
		return invalid("%q is not valid JSON", api.Excerpt(b))
	}
	return checkUTF8(b)
}

func checkUTF8(b []byte) error {
	if !utf8.Valid(b) {
		return invalid("%q is not valid UTF-8", api.Excerpt(b))
	}
	return nil
}

// checkObject accepts valid JSON if it is an object, or nothing.
func checkObject(field string, b []byte) error {
	if len(b) > 0 && !bytes.HasPrefix(bytes.TrimSpace(b), []byte("{")) {
		return invalid("%s: expected an object, got %s", field, api.Excerpt(b))
	}
	return nil
}

// checkCount refuses a negative number, which the requests of a server cannot hold.
func checkCount(field string, n int) error {
	if n < 0 {
		return api.Errorf(api.KindUnprocessable, "%s: value %d invalid, must not be negative", field, n)
	}
	return nil
}

// checkFactor is checkCount for a number that may be absent.
func checkFactor(field string, n *int) error {
	if n == nil {
		return nil
	}
	return checkCount(field, *n)
}

func checkExpiry(millis int64) error {
	if millis < 0 || api.Timestamp(millis) > api.MaxTimestamp {
		return invalid("Expires: %d is not a time in milliseconds since 1970", millis)
	}
	if rest.InSeconds(millis) {
		return api.Errorf(api.KindUnprocessable, "Expires: %d must be in milliseconds since 1970, not in seconds", millis)
	}
	return nil
}

func nilIfEmpty(b []byte) []byte {
	if len(b) == 0 {
		return nil
	}
	return b
}

func checkVector(v *api.Vector) error {
	switch {
	case v.Kind > api.TextVector:
		return invalid("Kind %d is no kind of vector", v.Kind)
	case v.Kind == api.TextVector && v.Text == nil:
		return invalid("a vector of kind TextVector needs Text")
	case v.Kind == api.SparseVector && len(v.Values) != len(v.Indices):
		return api.Errorf(api.KindUnprocessable, "a sparse vector has %d Values, but %d Indices", len(v.Values), len(v.Indices))
	}
	return nil
}

// isEmpty reports whether v is a dense vector without components. v may be nil.
func isEmpty(v *api.Vector) bool { return v != nil && v.Kind == api.DenseVector && len(v.Values) == 0 }

func checkOperation(op *api.Operation) error {
	switch {
	case op.Kind.String() == api.OperationKind(0).String():
		return invalid("Kind is missing or unknown")
	case op.Kind == api.OpSetExpiry:
		return api.Errorf(api.KindUnsupported, "operations of kind %s are not offered: write the points with their Expires", op.Kind)
	case op.UpdateMode > api.WriteExists:
		return invalid("UpdateMode %d is no mode", op.UpdateMode)
	}
	op.Payload = nilIfEmpty(op.Payload)
	selects := op.Kind != api.OpUpsert && op.Kind != api.OpUpdateVectors
	if field := unusedField(op, selects); field != "" {
		return invalid("an operation of kind %s has no use for %s", op.Kind, field)
	}
	switch {
	case selects && op.IDs == nil && op.Filter.Empty():
		return invalid("an operation of kind %s needs IDs or Filter, and an empty filter would select every point: "+
			"if you mean that, put an empty HasID into MustNot", op.Kind)
	case op.IDs != nil && op.Filter != nil:
		return invalid("IDs and Filter are both given; a filter can name ids with HasID")
	case op.Kind.WritesPayload() && op.Payload == nil:
		return invalid("an operation of kind %s needs Payload", op.Kind)
	}
	return cmp.Or(checkJSON(op.Payload), checkLoggedFilter(op.Filter), checkLoggedFilter(op.UpdateFilter))
}

// unusedField returns the name of a field that is set although the operation's kind ignores it, or
// "". selects says whether the kind selects points, instead of carrying them.
func unusedField(op *api.Operation, selects bool) string {
	for _, field := range []struct {
		name        string
		given, used bool
	}{
		{"Points", len(op.Points) > 0, !selects},
		{"IDs", op.IDs != nil, selects},
		{"Filter", op.Filter != nil, selects},
		{"Payload", op.Payload != nil, op.Kind.WritesPayload()},
		{"Key", op.Key != "", op.Kind == api.OpSetPayload},
		{"Keys", len(op.Keys) > 0, op.Kind == api.OpDeletePayload || op.Kind == api.OpDeleteVectors},
		{"Expires", op.Expires != 0, false},
		{"UpdateFilter", op.UpdateFilter != nil, !selects},
		{"UpdateMode", op.UpdateMode != api.WriteAll, op.Kind == api.OpUpsert},
	} {
		if field.given && !field.used {
			return field.name
		}
	}
	return ""
}

// checkLoggedFilter makes sure that a filter can be read back from the log, which has it as JSON.
func checkLoggedFilter(f *api.Filter) error {
	if f == nil {
		return nil
	}
	if err := f.Check(); err != nil {
		return err
	}
	encoded, err := json.Marshal(f)
	if err != nil {
		return invalid("filter: %v", err)
	}
	_, err = api.ParseFilter(encoded)
	return err
}

func checkAliasAction(a *api.AliasAction) error {
	given := slices.DeleteFunc([]bool{a.Create != nil, a.Delete != "", a.Rename != nil}, func(set bool) bool { return !set })
	if len(given) != 1 {
		return invalid("exactly one of Create, Delete and Rename must be set")
	}
	return nil
}

// checkFieldSchema checks the parameters of a payload index, and brings them into the form by which
// two schemas are compared.
func checkFieldSchema(s *api.FieldSchema) error {
	if len(s.Params) == 0 {
		return nil
	}
	parsed, err := api.ParseFieldSchema(s.Params)
	if err != nil {
		return err
	}
	if parsed.Type != s.Type {
		return invalid("Params name the type %q, but Type is %q", parsed.Type, s.Type)
	}
	*s = parsed
	return nil
}

func checkGraphUpdate(settings json.RawMessage) error {
	var changed struct {
		MaxLayers *int `json:"max_layers"`
	}
	// The engine reports settings that it cannot decode.
	if json.Unmarshal(settings, &changed) == nil && changed.MaxLayers != nil {
		return api.Errorf(api.KindUnsupported, "HNSW: max_layers of an existing collection cannot change")
	}
	return nil
}
