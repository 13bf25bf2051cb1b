package system

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
)

// transcript makes calls of one database, and notes their results in a form that can be compared.
type transcript struct {
	*testing.T
	api.Database
	ctx    context.Context
	lines  []string
	called map[string]bool // methods such as Tasks.Submit that have succeeded
}

// outcome is the end of a call.
type outcome struct {
	results []any
	err     error
}

// of collects what a call returns. The last value is its error.
func of(values ...any) outcome {
	err, _ := values[len(values)-1].(error)
	return outcome{values[:len(values)-1], err}
}

// ok notes a call that must succeed. The text of its results must contain each of the wanted parts.
func (t *transcript) ok(method string, o outcome, wanted ...string) {
	t.Helper()
	if o.err != nil {
		t.Fatalf("%s: %v", method, o.err)
	}
	text := show(reflect.ValueOf(o.results))
	for _, part := range wanted {
		if !strings.Contains(text, part) {
			t.Errorf("%s returns %s, which lacks %s", method, text, part)
		}
	}
	t.lines, t.called[method] = append(t.lines, method+" "+text), true
}

// fails notes a call that must fail.
func (t *transcript) fails(method string, o outcome, kind api.Kind) {
	t.Helper()
	if o.err == nil || api.KindOf(o.err) != kind {
		t.Errorf("%s: got %v of kind %v, want an error of kind %v", method, o.err, api.KindOf(o.err), kind)
	}
	t.lines = append(t.lines, method+" "+showError(o.err))
}

func showError(err error) string {
	_, typed := errors.AsType[*api.Error](err)
	if typed || errors.Is(err, context.DeadlineExceeded) { // a client gives that an effect, and so a type
		return fmt.Sprintf("error(%v, %s)", api.KindOf(err), api.CodeOf(err))
	}
	return fmt.Sprintf("error(%v)", api.KindOf(err))
}

// volatileTypes and volatileFields differ between two runs. Only their presence is compared.
var (
	volatileTypes = []reflect.Type{reflect.TypeFor[api.Timestamp](), reflect.TypeFor[api.Datetime](),
		reflect.TypeFor[time.Time](), reflect.TypeFor[api.TaskID](), reflect.TypeFor[api.LeaseID]()}
	volatileFields = []string{"Task.StepsEpoch", "State.Version", "Memory.Payload", "MemoryPage.Next",
		"Snapshot.Name", "Snapshot.Size", "Snapshot.Checksum"}
)

// ignoredFields are the differences that api.Database describes, and what follows from the
// idempotency keys that a client adds.
var ignoredFields = []string{"Record.Version", "UpdateResult.OperationID", "NewTask.IdempotencyKey", "NewTask.Vector", "AgentConfig.Vectors"}

// show returns a value as a text, without its zero fields. nil and empty are the same.
func show(v reflect.Value) string {
	switch {
	case !v.IsValid() || v.IsZero():
		return ""
	case slices.Contains(volatileTypes, v.Type()):
		return "*"
	}
	switch value := v.Interface().(type) {
	case error:
		return showError(value)
	case api.PointID:
		return value.String()
	}
	var parts []string
	switch v.Kind() {
	case reflect.Pointer, reflect.Interface:
		return show(v.Elem())
	case reflect.Float32, reflect.Float64:
		return fmt.Sprintf("%.3f", v.Float())
	case reflect.Slice:
		if v.Type().Elem().Kind() == reflect.Uint8 {
			return string(v.Bytes())
		}
		for _, element := range v.Seq2() {
			parts = append(parts, show(element))
		}
	case reflect.Map:
		entries := map[string]string{}
		for key, value := range v.Seq2() {
			entries[fmt.Sprint(key)] = show(value)
		}
		for _, key := range slices.Sorted(maps.Keys(entries)) {
			parts = append(parts, key+":"+entries[key])
		}
	case reflect.Struct:
		parts = showFields(v)
	default:
		return fmt.Sprint(v)
	}
	if len(parts) == 0 {
		return ""
	}
	return "{" + strings.Join(parts, " ") + "}"
}

func showFields(v reflect.Value) (parts []string) {
	for field, value := range v.Fields() {
		name := v.Type().Name() + "." + field.Name
		if !field.IsExported() || slices.Contains(ignoredFields, name) {
			continue
		}
		text := show(value)
		if text != "" && slices.Contains(volatileFields, name) {
			text = "*"
		}
		if text != "" {
			parts = append(parts, field.Name+":"+text)
		}
	}
	return parts
}
