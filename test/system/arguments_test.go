package system

import (
	"errors"
	"fmt"
	"math"
	"reflect"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
)

// TestSameErrors takes valid calls, and changes one value in their arguments at a time. A DB and a
// client must both accept the changed call, or refuse it with the same kind and code.
func TestSameErrors(t *testing.T) {
	db, server := bothDatabases(t, t.TempDir(), t.TempDir())
	call := func(db api.Database, part, method string, args []any) error {
		in := []reflect.Value{reflect.ValueOf(t.Context())}
		for _, arg := range args {
			in = append(in, reflect.ValueOf(arg))
		}
		out := reflect.ValueOf(db).MethodByName(part).Call(nil)[0].MethodByName(method).Call(in)
		err, _ := out[len(out)-1].Interface().(error)
		return err
	}
	f := func(part, method string, args ...any) {
		t.Helper()
		testutil.Must(t, errors.Join(call(db, part, method, args), call(server, part, method, args)))
		for i, valid := range args {
			for _, v := range variants(reflect.ValueOf(valid), 0) {
				args[i] = v.value.Interface()
				a, b := call(db, part, method, args), call(server, part, method, args)
				if (a == nil) != (b == nil) || showError(a) != showError(b) {
					t.Errorf("%s.%s, argument %d%s:\nembedded: %s %v\nclient:   %s %v",
						part, method, i+1, v.change, showError(a), a, showError(b), b)
				}
			}
			args[i] = valid
		}
	}
	for _, d := range []api.Database{db, server} {
		testutil.Must(t, d.Collections().Create(t.Context(), "c", api.DefaultCollectionConfig(2, api.Euclid)))
		testutil.Must(t, d.Collections().Create(t.Context(), "m", api.DefaultCollectionConfig(256, api.Cosine)))
	}
	ids, absent := []api.PointID{id(1)}, []api.PointID{id(99)}
	point := api.Point{ID: id(1), Vectors: api.Unnamed([]float32{1, 1}), Payload: []byte(`{"tag":"a"}`)}
	near := api.Query{Nearest: api.Near([]float32{0, 1})}

	f("Collections", "Info", "c")
	f("Collections", "CreateFieldIndex", "c", "tag", api.FieldSchema{Type: api.FieldKeyword}, true)
	f("Collections", "Update", "m", api.CollectionUpdate{})
	f("Collections", "DeleteFieldIndex", "c", "absent")
	f("Snapshots", "List", "c")
	f("Points", "Write", "c", api.Delete(absent...), plainly)
	f("Points", "Write", "c", api.Upsert(point), plainly)
	f("Points", "Write", "c", []api.Operation{{Kind: api.OpSetPayload, IDs: ids, Payload: []byte(`{"a":1}`)}}, plainly)
	f("Points", "Write", "c", []api.Operation{{Kind: api.OpDeletePayload, IDs: ids, Keys: []string{"a"}}}, plainly)
	f("Points", "Retrieve", "c", api.RetrieveRequest{IDs: ids})
	f("Points", "Scroll", "c", api.ScrollRequest{})
	f("Points", "Count", "c", api.CountRequest{})
	f("Points", "Search", "c", near)
	f("Points", "SearchGroups", "c", api.Groups{Query: near, By: "tag"})
	f("Points", "Facet", "c", api.Facet{Key: "tag"})
	f("Points", "Matrix", "c", api.Matrix{})
	f("Points", "Map", "c", api.MapRequest{})
	f("Memories", "Store", "m", []api.Memory{{Text: "Drinks tea"}}, (*api.MemoryDedup)(nil), plainly)
	f("Memories", "Search", "m", api.MemoryQuery{Text: "tea"})
	f("Memories", "List", "m", api.MemoryList{})
	f("Memories", "Remember", "m", api.Conversation{Messages: []api.Message{{Role: api.RoleUser, Content: "I drink tea"}}})
	f("Memories", "Recall", "m", api.RecallQuery{Text: "tea"})
	f("Memories", "Pin", "m", absent, true)
	f("Memories", "Touch", "m", absent)
	f("Memories", "Forget", "m", api.MemorySelector{IDs: absent})
	f("Memories", "ForgetAll", "m", api.MemorySelector{Scope: api.MemoryScope{UserID: "bob"}})
	f("Documents", "Store", "m", []api.NewDocument{{Name: "d", Text: "Tea is green."}}, api.DocumentOptions{})
	f("Documents", "Read", "m", api.DocumentRange{Name: "d"})
	f("Documents", "Search", "m", api.DocumentQuery{Text: "tea"})
	f("Documents", "List", "m", api.DocumentList{})
	f("Documents", "Delete", "m", []string{"absent"})
	f("Tasks", "Submit", "q", []api.NewTask{{}})
	f("Tasks", "Scroll", api.TaskScroll{Queue: "q"})
	f("Tasks", "Count", api.TaskScroll{Queue: "q"})
	f("Tasks", "Redrive", "q", []api.TaskID{})
	f("Tasks", "RedriveAll", "q")
	f("Tasks", "Change", api.TaskChange{Action: api.UpdateTasks, Select: api.TaskScroll{Queue: "q", Type: "none"}, Priority: new(1)})
	f("Router", "Route", api.RouteRequest{Queue: "q"})
	f("Router", "Trades", "q")
	f("Router", "Examples", "q", api.TradeID(0))
	f("Router", "RestoreExamples", "q", []api.RoutingExample{{TaskID: api.TaskID{1}, Text: "t", Source: api.ExampleReassigned, LearnedAt: 1}})
	f("Router", "ForgetAllExamples", "q")
	f("Queues", "Put", "other", api.QueueConfig{})
	f("Queues", "Get", "q")
	f("Queues", "Pause", "other", true)
	f("Agents", "Register", "a", api.AgentConfig{Queues: []string{"other"}})
	f("Agents", "Get", "a")
	f("Agents", "Drain", "a", true)
	f("Agents", "Heartbeat", "a", api.AgentHeartbeat{})
	f("Tasks", "Lease", api.LeaseRequest{AgentID: "a"})
	f("States", "Put", "k", []byte("1"), api.StateWrite{})
	f("States", "Write", []api.StateChange{{Key: "k", Value: []byte("1")}})
	f("States", "Read", []string{"k"})
	f("States", "Delete", "absent", (*uint64)(nil))
	f("States", "Get", "k")
	f("States", "List", api.StateList{})
}

// variant is a copy of a value with one change.
type variant struct {
	change string // such as ".Params.HNSWEf = -1"
	value  reflect.Value
}

// unusual has the values that variants tries. None makes a call wait, or its data expire during the
// test.
var unusual = map[reflect.Kind][]any{
	reflect.Bool:    {true},
	reflect.String:  {"", "..", "a/b", "a b%"},
	reflect.Int:     {-1, 0, math.MaxInt32, math.MaxInt64},
	reflect.Int64:   {-1, 0, math.MaxInt32, math.MaxInt64},
	reflect.Uint8:   {1, 99},
	reflect.Uint64:  {uint64(math.MaxUint64)},
	reflect.Float32: {-1, 0.5, math.NaN()},
	reflect.Float64: {-1, 0.5, math.NaN()},
}

// variants returns copies of v, each of which differs from it in one place. depth is the number of
// structs around v.
func variants(v reflect.Value, depth int) (all []variant) {
	const depthMax = 3
	t := v.Type()
	if t == reflect.TypeFor[time.Duration]() {
		return nil
	}
	for _, value := range unusual[t.Kind()] {
		all = append(all, variant{fmt.Sprintf(" = %#v", value), reflect.ValueOf(value).Convert(t)})
	}
	switch t.Kind() {
	case reflect.Pointer:
		if v.IsNil() {
			v = reflect.New(t.Elem())
			all = append(all, variant{" = new", v})
		}
		for _, inner := range variants(v.Elem(), depth) {
			pointer := reflect.New(t.Elem())
			pointer.Elem().Set(inner.value)
			all = append(all, variant{inner.change, pointer})
		}
	case reflect.Slice:
		all = append(all, variant{" = {}", reflect.MakeSlice(t, 0, 0)}, variant{" = {zero}", reflect.MakeSlice(t, 1, 1)})
		if v.Len() > 0 {
			for _, inner := range variants(v.Index(0), depth) {
				first := reflect.Append(reflect.Zero(t), inner.value)
				all = append(all, variant{"[0]" + inner.change, reflect.AppendSlice(first, v.Slice(1, v.Len()))})
			}
		}
	case reflect.Struct:
		for field, value := range v.Fields() {
			if !field.IsExported() || depth == depthMax {
				continue
			}
			for _, inner := range variants(value, depth+1) {
				changed := reflect.New(t).Elem()
				changed.Set(v)
				changed.FieldByIndex(field.Index).Set(inner.value)
				all = append(all, variant{"." + field.Name + inner.change, changed})
			}
		}
	}
	return all
}
