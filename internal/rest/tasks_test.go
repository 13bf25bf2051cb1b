package rest

import (
	"reflect"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
)

// checked is a decoded value with a Check method.
type checked interface{ Check() error }

// fuzzChecked runs checkDecoder, and checks that accepted values pass their own Check.
func fuzzChecked[T any, P interface {
	*T
	checked
}](f *testing.F, decode func([]byte) (T, error), seeds ...string) {
	for _, seed := range seeds {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		if got, ok := checkDecoder(t, decode, body); ok {
			if err := P(&got).Check(); err != nil {
				t.Fatalf("%q: %v", body, err)
			}
		}
	})
}

// aboutTask turns a decoder for a call about a task into one that only needs the body.
func aboutTask[T any](decode func(api.TaskID, []byte) (T, error)) func([]byte) (T, error) {
	return func(body []byte) (T, error) { return decode(api.TaskID{1}, body) }
}

func FuzzDecodeSubmission(f *testing.F) {
	f.Add([]byte(`{"payload":{"a":1},"type":"t","vector":[1,0.5],"tags":["x"],"agent_id":"a","priority":"high","fairness_key":"k","fairness_weight":2,
		"run_at":"2026-01-31T12:00:00Z","deadline":1800000000000,"timeout_seconds":5,"max_attempts":2,"idempotency_key":"i",
		"depends_on":["01900000-0000-7000-8000-00000000000b"],"on_dependency_failure":"run","state_refs":["s/1"],"metadata":{"m":1},"traceparent":"00-1"}`))
	f.Add([]byte(`{"tasks":[{"delay_ms":5,"priority":3,"text":"a"},{}]}`))
	f.Add([]byte(`{"tasks":[{"ref":"a"},{"depends_on":["a"]}]}`))
	f.Fuzz(func(t *testing.T, body []byte) {
		if got, ok := checkDecoder(t, ReadSubmission, body); ok {
			if !got.Many && len(got.Tasks) != 1 {
				t.Fatalf("%q is %d tasks", body, len(got.Tasks))
			}
			for i := range got.Tasks {
				if err := got.Tasks[i].Check(); err != nil {
					t.Fatalf("%q: %v", body, err)
				}
			}
		}
	})
}

func FuzzDecodeTaskChange(f *testing.F) {
	fuzzChecked(f, ReadTaskChange, `{"select":{"queue":"q","status":"queued","filter":{"must":[{"key":"type","match":{"value":"t"}}]}},"action":"update","priority":"high","run_at":1}`)
}

func FuzzDecodeAwaitTasks(f *testing.F) {
	fuzzChecked(f, ReadOwn[AwaitTasks], `{"task_ids":["01900000-0000-7000-8000-00000000000b"],"wait_ms":5,"until":"any"}`)
}

func FuzzDecodeLease(f *testing.F) {
	fuzzChecked(f, ReadOwn[api.LeaseRequest], `{"agent_id":"a","queue":"q","max_tasks":5,"wait_ms":100,"lease_seconds":9}`)
}

func FuzzDecodeHeartbeats(f *testing.F) {
	f.Add([]byte(`{"tasks":[{"task_id":"01900000-0000-7000-8000-00000000000b","lease_id":"000000000000001f","extend_seconds":3,"progress":0.5}]}`))
	f.Fuzz(func(t *testing.T, body []byte) { checkDecoder(t, ReadHeartbeats, body) })
}

func FuzzDecodeHeartbeat(f *testing.F) {
	fuzzChecked(f, aboutTask(ReadCall[Heartbeat]),
		`{"lease_id":"000000000000001f","extend_seconds":3,"progress":{"done":1}}`)
}

func FuzzDecodeComplete(f *testing.F) {
	fuzzChecked(f, aboutTask(ReadCall[Complete]),
		`{"lease_id":"000000000000001f","result":[1],"points":{"c":[{"id":1,"vector":[1]}]},"tasks":{"q":[{"payload":1}]}}`)
}

func FuzzDecodeFail(f *testing.F) {
	fuzzChecked(f, aboutTask(ReadCall[Fail]), `{"lease_id":"000000000000001f","error":{"code":"a","message":"b"},"retryable":false,"retry_after_ms":5}`)
}

func FuzzDecodeRelease(f *testing.F) {
	fuzzChecked(f, aboutTask(ReadCall[Release]), `{"lease_id":"000000000000001f"}`)
}

func FuzzDecodeInput(f *testing.F) {
	f.Add([]byte(`{"lease_id":"000000000000001f","request":"a"}`))
	f.Add([]byte(`{"response":{"a":1}}`))
	f.Fuzz(func(t *testing.T, body []byte) {
		got, ok := checkDecoder(t, ReadOwn[Input], body)
		if !ok {
			return
		}
		if (got.Response == nil) == (got.Request == nil) {
			t.Fatalf("%q is %+v", body, got)
		}
		if call, err := got.Call(api.TaskID{1}); got.Response == nil && err == nil && call.Check() != nil {
			t.Fatalf("%q is %+v", body, call)
		}
	})
}

func FuzzDecodeTaskScroll(f *testing.F) {
	fuzzChecked(f, ReadTaskScroll, `{"queue":"q","agent_id":"a","status":["running"],"type":"t","tags":["x"],"after":"01900000-0000-7000-8000-00000000000b","limit":7}`,
		`{"status":"failed"}`)
}

func FuzzDecodeRedrive(f *testing.F) {
	f.Add([]byte(`{"task_ids":["01900000-0000-7000-8000-00000000000b"]}`))
	f.Fuzz(func(t *testing.T, body []byte) { checkDecoder(t, ReadOwn[Redrive], body) })
}

// patched returns the configuration that a PATCH with the body gives a queue.
func patched(present api.QueueConfig, body []byte) (api.QueueConfig, error) {
	settings, err := ReadQueueSettings(body)
	if err != nil {
		return api.QueueConfig{}, err
	}

	patch := api.QueuePatch{Settings: settings}
	return patch.Apply(&present)
}

func FuzzDecodeQueueConfig(f *testing.F) {
	fuzzChecked(f, func(body []byte) (api.QueueConfig, error) {
		return patched(api.DefaultQueueConfig(), body)
	},
		`{"max_depth":7,"drop_policy":"evict_lowest","backoff":{"factor":3,"jitter":null},"routing":{"policy":"weighted","fallback":"agent:a"},
		"rate_limit":{"per_second":0.5,"burst":2},"fairness":{"rate_limit_per_key":null},"durability":"memory"}`)
}

func FuzzDecodeAgent(f *testing.F) {
	fuzzChecked(f, ReadAgent, `{"queues":["q"],"vectors":[[1,0]],"texts":["a"],"capabilities":["gpu"],"capacity":2,"transport":"exec","labels":{"zone":"x"}}`)
}

func FuzzDecodeAgentHeartbeat(f *testing.F) {
	f.Add([]byte(`{"latency_ms":1.5}`))
	f.Fuzz(func(t *testing.T, body []byte) { checkDecoder(t, ReadOwn[api.AgentHeartbeat], body) })
}

func FuzzDecodeRoute(f *testing.F) {
	fuzzChecked(f, ReadRoute, `{"queue":"q","vector":[1,0],"tags":["x"],"agent_id":"a","limit":5}`)
}

// TestEmptyRestrictions sends values that look like the strictest restriction. None of them may be
// taken for no restriction.
func TestEmptyRestrictions(t *testing.T) {
	f := func(field string) func(any, error) {
		return func(_ any, err error) {
			t.Helper()
			if api.KindOf(err) != api.KindUnprocessable || !strings.Contains(err.Error(), field) {
				t.Errorf("%s: got error %v", field, err)
			}
		}
	}
	c := api.DefaultQueueConfig()
	f("rate_limit.per_second")(patched(c, []byte(`{"rate_limit":{"per_second":0}}`)))
	f("max_in_flight_per_key")(patched(c, []byte(`{"fairness":{"max_in_flight_per_key":0}}`)))
	f("rate_limit_per_key.per_second")(patched(c, []byte(`{"fairness":{"rate_limit_per_key":{"per_second":0}}}`)))
	f("agent_id")(ReadSubmission([]byte(`{"agent_id":""}`)))
	f("agent_id")(ReadSubmission([]byte(`{"tasks":[{"agent_id":""}]}`)))
	f("queue")(ReadSubmission([]byte(`{"tasks":[{"queue":""}]}`)))
	f("agent_id")(ReadRoute([]byte(`{"queue":"q","agent_id":""}`)))
	f("capacity")(ReadAgent([]byte(`{"queues":["q"],"capacity":0}`)))
	f("max_tasks")(ReadLease([]byte(`{"agent_id":"a","max_tasks":0}`)))
	f("select.tags")(ReadTaskChange([]byte(`{"select":{"queue":"q","tags":[]},"action":"cancel"}`)))
}

func TestNullRemovesOptionalSettings(t *testing.T) {
	f := func(before, patch, after string) {
		t.Helper()
		read := func(c api.QueueConfig, body string) api.QueueConfig {
			t.Helper()
			c, err := patched(c, []byte(body))
			if err != nil {
				t.Fatal(err)
			}
			return c
		}
		if got := read(read(api.DefaultQueueConfig(), before), patch); !reflect.DeepEqual(got, read(api.DefaultQueueConfig(), after)) {
			t.Errorf("%s, then %s: %+v", before, patch, got)
		}
	}
	const rate = `{"per_second":1,"burst":2,"steps":"a"}`
	const fair = `{"fairness":{"max_in_flight_per_key":1,"max_runs_per_key":2,"rate_limit_per_key":` + rate + `}}`
	f(`{"rate_limit":`+rate+`,"max_in_flight":3}`, `{"rate_limit":null}`, `{"max_in_flight":3}`)
	f(`{"rate_limit":`+rate+`}`, `{"rate_limit":{"per_second":null,"burst":null,"steps":null}}`, `{"rate_limit":{"burst":2}}`)
	f(fair, `{"fairness":null}`, `{}`)
	f(fair, `{"fairness":{"max_in_flight_per_key":null,"rate_limit_per_key":null}}`, `{"fairness":{"max_runs_per_key":2}}`)
	f(`{"max_in_flight":3,"tag_flag":"a","index_fields":["payload.a"]}`, `{"max_in_flight":null,"tag_flag":null,"index_fields":null}`, `{}`)
	f(`{"max_depth":7,"paused":true}`, `{"max_depth":null,"paused":null,"backoff":null}`, `{"max_depth":7,"paused":true}`)
}

// TestResumeWithoutLeases resumes a queue that was stopped by its max_in_flight.
func TestResumeWithoutLeases(t *testing.T) {
	c := api.DefaultQueueConfig()
	c.MaxInFlight = 0
	for body, halted := range map[string]bool{`{"paused":false}`: false, `{"paused":false,"max_in_flight":0}`: true, `{}`: true} {
		if got, err := patched(c, []byte(body)); err != nil || got.Halted() != halted {
			t.Errorf("%s: %+v, %v", body, got, err)
		}
	}
}

func TestTaskEdits(t *testing.T) {
	f := func(fields, payload, metadata string, valid bool) {
		t.Helper()
		c, err := ReadTaskChange([]byte(`{"select":{"queue":"q"},"action":"update",` + fields + `}`))
		if (err == nil) != valid || valid && (string(c.Payload) != payload || string(c.Metadata) != metadata) {
			t.Errorf("%s: payload %s, metadata %s, %v", fields, c.Payload, c.Metadata, err)
		}
	}
	f(`"payload":{"queue":null},"metadata":{"type":null}`, `{"queue":null}`, `{"type":null}`, true)
	f(`"payload":{},"metadata":{}`, `{}`, `{}`, true)
	f(`"payload":null,"metadata":null,"max_attempts":2`, ``, ``, true)
	f(`"payload":null`, ``, ``, false)
	f(`"metadata":1`, ``, ``, false)
}
