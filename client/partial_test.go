package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/internal/wire"
)

// checkPartial returns the Partial in err. want lists the stored, the unknown and the other items.
func checkPartial[R any](t *testing.T, err error, want string) *Partial[R] {
	t.Helper()
	p, ok := errors.AsType[*Partial[R]](err)
	if !ok {
		t.Fatalf("got %v, want a Partial", err)
	}
	if got := fmt.Sprint(slices.Sorted(maps.Keys(p.Stored)), p.Unknown, p.NotStored); got != want {
		t.Errorf("%v: got the items %s, want %s", err, got, want)
	}
	checkEffect(t, want, err, unknownIf(!strings.HasPrefix(want, "[] []")))
	return p
}

// scripted returns a client that gets the answers in order, and the bodies that it has sent.
func scripted(t *testing.T, answers ...answer) (*Client, *[]string) {
	var bodies []string
	return newTestClient(t, Options{Attempts: 1}, func(r *http.Request) (*http.Response, error) {
		body, _ := io.ReadAll(r.Body)
		bodies = append(bodies, string(body))
		return answers[len(bodies)-1]()
	}), &bodies
}

func TestSubmitResumesUnderItsKeys(t *testing.T) {
	const (
		accepted = `{"task_id":"01a20edb-0459-718d-898d-8548cd753421"}`
		full     = `{"error":"full","code":"queue_full","effect":"none","http_status":429}`
		late     = `{"error":"late","effect":"unknown","http_status":408}`
	)
	results := func(items ...string) answer {
		return responds(200, `{"result":{"tasks":[`+strings.Join(items, ",")+`]}}`)
	}
	c, bodies := scripted(t, refusesWith(429, "none"), results(accepted, late, full), breaksWith(errRefused),
		results(accepted, accepted))
	ctx := t.Context()

	_, err := c.Tasks().Submit(ctx, "q", make([]api.NewTask, 3))
	got, err := checkPartial[api.Submitted](t, err, "[] [] [0 1 2]").Resume(ctx)
	testutil.Must(t, err)
	if api.KindOf(got[1].Err) != api.KindTimeout || api.CodeOf(got[2].Err) != api.CodeQueueFull {
		t.Errorf("got the errors %v and %v, want a timeout and a full queue", got[1].Err, got[2].Err)
	}
	checkEffect(t, "the refused task", got[2].Err, api.EffectNone)

	_, err = checkPartial[api.Submitted](t, got[1].Err, "[0] [1] [2]").Resume(ctx)
	got, err = checkPartial[api.Submitted](t, err, "[0] [1] [2]").Resume(ctx)
	if err != nil || len(got) != 3 || slices.ContainsFunc(got, func(s api.Submitted) bool { return s.Err != nil }) {
		t.Errorf("got %v and the error %v, want 3 accepted tasks", got, err)
	}

	first, last := (*bodies)[0], (*bodies)[3]
	if rest := strings.TrimPrefix(last, `{"tasks":[`); first == last || !strings.HasSuffix(first, rest) {
		t.Errorf("the last request is %s, want the last two tasks of %s", last, first)
	}
}

func TestResumeSaysWherePositionsBegin(t *testing.T) {
	const (
		accepted = `{"task_id":"01a20edb-0459-718d-898d-8548cd753421"}`
		late     = `{"error":"late","effect":"unknown","http_status":408}`
	)
	f := func(items, positions, want string) {
		t.Helper()
		c, _ := scripted(t, responds(200, `{"result":{"tasks":[`+items+`]}}`), refusesWith(400, "none"))
		got, err := c.Tasks().Submit(t.Context(), "q", make([]api.NewTask, 3))
		testutil.Must(t, err)

		_, err = checkPartial[api.Submitted](t, got[2].Err, positions).Resume(t.Context())
		if StatusOf(err) != http.StatusBadRequest || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want a refusal with %q", err, want)
		}
	}
	f(accepted+","+late+","+late, "[0] [1 2] []", "count from item 1)")
	f(late+","+accepted+","+late, "[1] [0 2] []", "count from item 0, and skip the stored items)")
}

func TestCallsResume(t *testing.T) {
	done := responds(200, `{"result":{}}`)
	c, bodies := scripted(t, done, breaksWith(io.ErrUnexpectedEOF), done, done)

	calls := []api.TaskCall{{Kind: api.CallComplete}, {Kind: api.CallRelease}, {Kind: api.CallHeartbeat}}
	for i := range calls {
		calls[i].ID[0], calls[i].LeaseID = 1, 1
	}
	_, err := c.Tasks().Call(t.Context(), calls)
	outcomes, err := checkPartial[api.CallOutcome](t, err, "[0] [1] [2]").Resume(t.Context())
	if err != nil || len(outcomes) != 3 || len(*bodies) != 4 {
		t.Errorf("got %d outcomes of %d requests and the error %v, want 3 of 4", len(outcomes), len(*bodies), err)
	}
}

func TestChangeResumes(t *testing.T) {
	const after = "01a20edb-0459-718d-898d-8548cd753421"
	c, bodies := scripted(t, responds(200, `{"result":{"changed":5,"next_after":"`+after+`"}}`),
		refusesWith(507, "none"), responds(200, `{"result":{"changed":2}}`))

	change := api.TaskChange{Select: api.TaskScroll{Queue: "q"}, Action: api.CancelTasks}
	changed, err := c.Tasks().Change(t.Context(), change)
	counts, err := checkPartial[int](t, err, "[0] [] [1]").Resume(t.Context())
	if err != nil || changed != 5 || !slices.Equal(counts, []int{5, 2}) || !strings.Contains((*bodies)[2], after) {
		t.Errorf("got %d, then %v and the error %v for %s, want 5, then [5 2] for the rest", changed, counts, err, (*bodies)[2])
	}
}

func TestAChangeThatMayRepeatAnEffectDoesNotResume(t *testing.T) {
	f := func(change api.TaskChange, wantRequests int) {
		t.Helper()
		c, bodies := scripted(t, refusesWith(507, "none"), breaksWith(io.ErrUnexpectedEOF),
			refusesWith(507, "none"), refusesWith(507, "none"))
		change.Select.Queue = "q"

		first := checkPartial[int](t, testutil.ErrOf(c.Tasks().Change(t.Context(), change)), "[] [] [0]")
		second := checkPartial[int](t, testutil.ErrOf(first.Resume(t.Context())), "[] [0] []")
		checkPartial[int](t, testutil.ErrOf(second.Resume(t.Context())), "[] [0] []")
		checkPartial[int](t, testutil.ErrOf(first.Resume(t.Context())), "[] [0] []")
		if len(*bodies) != wantRequests {
			t.Errorf("%s: got %d requests, want %d", change.Action, len(*bodies), wantRequests)
		}
	}
	f(api.TaskChange{Action: api.RedriveTasks}, 2)
	f(api.TaskChange{Action: api.UpdateTasks, RunAt: 1}, 2)
	f(api.TaskChange{Action: api.CancelTasks}, 4)
}

func TestSubmitDividesBySize(t *testing.T) {
	accepts := func(n int) answer {
		results := slices.Repeat([]string{`{"task_id":"01a20edb-0459-718d-898d-8548cd753421"}`}, n)
		return responds(200, `{"result":{"tasks":[`+strings.Join(results, ",")+`]}}`)
	}
	c, bodies := scripted(t, accepts(9), refusesWith(400, "none"), accepts(9), accepts(1), accepts(10))
	tasks := slices.Repeat([]api.NewTask{{Payload: []byte(`"` + strings.Repeat("x", 900_000) + `"`)}}, 19)

	_, err := c.Tasks().Submit(t.Context(), "q", tasks)
	if !strings.Contains(fmt.Sprint(err), "count from item 9)") {
		t.Fatalf("got %v, want the refusal of a request that begins with item 9", err)
	}
	got, err := checkPartial[api.Submitted](t, err, "[0 1 2 3 4 5 6 7 8] [] [9 10 11 12 13 14 15 16 17 18]").Resume(t.Context())
	if err != nil || len(got) != 19 || got[18].Err != nil || (*bodies)[1] != (*bodies)[2] {
		t.Fatalf("got %d results and the error %v, want 19, and the second request again", len(got), err)
	}

	tasks[9].Ref = "a" // the server accepts all or none
	testutil.Must(t, testutil.ErrOf(c.Tasks().Submit(t.Context(), "q", tasks[:10])))
}

func TestDeleteOfDocumentsReturnsNoWrongNumber(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := func(first answer, deleted, want int) {
			t.Helper()
			c, _ := scripted(t, first, responds(200, fmt.Sprintf(`{"result":{"deleted":%d}}`, deleted)))
			c.attempts = 2
			if got, err := c.Documents().Delete(t.Context(), "c", []string{"a", "b", "a"}); got != want || err != nil {
				t.Errorf("got %d and the error %v, want %d", got, err, want)
			}
		}
		f(refusesWith(503, "none"), 0, 0)
		f(breaksWith(io.ErrUnexpectedEOF), 0, -1)
		f(breaksWith(io.ErrUnexpectedEOF), 1, -1)
		f(breaksWith(io.ErrUnexpectedEOF), 2, 2)
	})
}

// heldTransport lets a test respond to submissions.
type heldTransport struct {
	transport
	keys    []string
	respond []func([]api.Submitted, error)
	ended   chan struct{}
}

func (h *heldTransport) submit(_ string, tasks []wire.NewTask, done func([]api.Submitted, error)) {
	h.keys, h.respond = append(h.keys, tasks[0].IdempotencyKey), append(h.respond, done)
}

func (h *heldTransport) run()            { <-h.ended }
func (*heldTransport) lifeSigns() uint64 { return 0 }

func TestTCPSubmitResumes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &TCP{options: TCPOptions{BatchSize: 1, BatchWait: time.Hour, Attempts: 1}, requests: map[uint64]*tcpRequest{},
			room: make(chan struct{}, 1), frames: make(chan struct{}, 1)}
		c.tasks, c.calls = newTaskBatcher(c), newCallBatcher(c)
		h := &heldTransport{ended: make(chan struct{})}
		defer close(h.ended)
		go c.serve(h)

		var results []api.Submitted
		var err error
		respond := func(refusal error) {
			synctest.Wait()
			h.respond[len(h.respond)-1]([]api.Submitted{{Err: refusal}}, nil)
			synctest.Wait()
		}
		full := &Error{Status: http.StatusTooManyRequests, Code: api.CodeQueueFull}

		ctx, cancel := context.WithCancel(t.Context())
		go func() { results, err = c.Submit(ctx, "q", make([]api.NewTask, 3)...) }()
		respond(nil)
		cancel()
		synctest.Wait()
		p := checkPartial[api.Submitted](t, err, "[0] [1] [2]")

		respond(nil) // to the call that has ended
		go func() { results, err = p.Resume(t.Context()) }()
		respond(nil)
		respond(full)
		if err != nil || results[1].Err != nil || len(h.keys) != 4 || h.keys[1] != h.keys[2] {
			t.Errorf("got the error %v and the keys %v, want the second task again under its key", err, h.keys)
		}
		checkEffect(t, "refused", results[2].Err, api.EffectNone)

		go func() { results, err = c.Submit(t.Context(), "q", api.NewTask{}) }()
		synctest.Wait()
		h.ended <- struct{}{} // the connection breaks
		synctest.Wait()
		go c.serve(h)
		respond(full)
		checkEffect(t, "refused after a broken connection", results[0].Err, api.EffectUnknown)

		c.fail(ErrClosed)
		checkEffect(t, "closed", testutil.ErrOf(c.Submit(t.Context(), "q", api.NewTask{})), api.EffectNone)
	})
}
