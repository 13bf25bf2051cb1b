package client

import (
	"context"
	"fmt"
	"maps"
	"math"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/arguments"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/rest"
	"github.com/vectord/vectord/internal/wire"
)

// Tasks implements api.Database. The tasks that Get and Scroll return lack their vectors.
func (c *Client) Tasks() api.Tasks { return tasks{c} }

type tasks struct{ *Client }

func taskPath(id api.TaskID, rest string) string { return "/tasks/" + id.String() + rest }

// submissionBytesMax limits the tasks in one request, unless the server must get them together.
const submissionBytesMax = 8 << 20

// Submit gives a new idempotency key to each task that has none. So it can send all tasks again if
// the connection breaks. It divides large tasks into several requests, unless they refer to each
// other or to other queues. The error of a request is a *Partial[api.Submitted], and so is the Err
// of a task that may be stored.
func (c tasks) Submit(ctx context.Context, queue string, tasks []api.NewTask) ([]api.Submitted, error) {
	if err := arguments.Tasks(&tasks); err != nil {
		return nil, err
	}

	bytesMax := submissionBytesMax
	if slices.ContainsFunc(tasks, func(t api.NewTask) bool { return t.Ref != "" || t.OtherQueue != "" }) {
		bytesMax = math.MaxInt
	}

	send := func(ctx context.Context, tasks []api.NewTask) ([]api.Submitted, error) {
		results, n, err := c.submit(ctx, queue, tasks, bytesMax)
		if err != nil {
			results = failAll(make([]api.Submitted, n), errInSubmitted, err)
		}
		return results, err
	}
	return manyItems[api.NewTask, api.Submitted]{tasks, send, errInSubmitted}.run(ctx)
}

// encodeSubmission returns a body with the first n tasks: one, or as many as fit into bytesMax.
func encodeSubmission(tasks []api.NewTask, bytesMax int) (body []byte, n int, err error) {
	body = []byte(`{"tasks":[`)
	for ; n < len(tasks); n++ {
		task, err := rest.Marshal(&tasks[n])
		if err != nil {
			return nil, 0, err
		}
		if n > 0 && len(body)+len(task) > bytesMax {
			break
		}

		if n > 0 {
			body = append(body, ',')
		}
		body = append(body, task...)
	}
	return append(body, "]}"...), n, nil
}

// submit makes one request with the first n tasks, see encodeSubmission. It writes new keys into
// all tasks.
func (c tasks) submit(ctx context.Context, queue string, tasks []api.NewTask, bytesMax int) (_ []api.Submitted, n int, err error) {
	// checkPath would report a missing queue, but a submission creates its queue.
	if err := api.CheckName("queue", queue); err != nil {
		return nil, 0, err
	}
	for i := range tasks {
		if tasks[i].IdempotencyKey == "" {
			tasks[i].IdempotencyKey = newIdempotencyKey()
		}
	}

	var lost bool
	r := request{method: http.MethodPost, path: queuePath(queue, "/tasks"), mutating: true, lost: &lost}
	if r.body, n, err = encodeSubmission(tasks, bytesMax); err != nil {
		return nil, 0, r.failed(unencodable(err), api.EffectNone)
	}
	var result rest.SubmittedTasks
	if err := c.call(ctx, r, &result); err != nil {
		return nil, n, err
	}
	if len(result.Tasks) != n {
		return nil, n, r.failed(fmt.Errorf("%w: %d tasks have %d results", errResponse, n, len(result.Tasks)), api.EffectUnknown)
	}

	out := make([]api.Submitted, n)
	for i := range result.Tasks {
		if t := &result.Tasks[i]; t.Error == "" {
			out[i] = t.Submitted
		} else {
			out[i].Err = afterLoss(errorOf(t.Refusal()), lost)
		}
	}
	return out, n, nil
}

func (c tasks) Lease(ctx context.Context, r api.LeaseRequest) ([]api.Task, error) {
	if err := arguments.Accept(&r); err != nil {
		return nil, err
	}
	return leaseConfirmed(r, pollMax, func(r api.LeaseRequest) ([]api.Task, error) { return c.lease(ctx, r) })
}

// lease makes one request for tasks.
func (c tasks) lease(ctx context.Context, l api.LeaseRequest) ([]api.Task, error) {
	r := request{method: http.MethodPost, path: "/tasks/lease", mutating: true,
		wait: time.Duration(l.WaitMS) * time.Millisecond}
	if l.Queue != "" {
		r.path = queuePath(l.Queue, "/tasks/lease")
	}
	if l.Confirm {
		r.header = http.Header{"Content-Type": {"application/json"}, wire.ConfirmHeader: {"true"}}
	}

	var result rest.Tasks
	err := c.tell(ctx, r, l, &result)
	return result.Tasks, err
}

// leaseConfirmed calls lease with api.LeaseRequest.Confirm until it gets tasks, or the wait of r is
// over. Each call waits for at most waitMax.
func leaseConfirmed(r api.LeaseRequest, waitMax time.Duration,
	lease func(api.LeaseRequest) ([]api.Task, error)) ([]api.Task, error) {

	if r.WaitMS <= 0 || r.WaitMS > api.MaxLeaseWaitMillis { // the server refuses an invalid wait
		return lease(r)
	}

	r.Confirm = true
	left := time.Duration(r.WaitMS) * time.Millisecond
	for end := time.Now().Add(left); ; {
		r.WaitMS = min(left, waitMax).Milliseconds()
		tasks, err := lease(r)

		left = time.Until(end)
		if len(tasks) > 0 || err != nil || left <= 0 {
			return tasks, err
		}
	}
}

func outcomeOf(o *rest.Outcome) api.CallOutcome {
	out := o.Outcome()
	if o.Refusal != nil {
		out.Err = errorOf(*o.Refusal)
	}
	return out
}

// callPaths maps each kind of call to the last part of its URL path.
var callPaths = map[api.TaskCallKind]string{
	api.CallComplete:     "/complete",
	api.CallFail:         "/fail",
	api.CallRelease:      "/release",
	api.CallHeartbeat:    "/heartbeat",
	api.CallRequestInput: "/input"}

func (c tasks) CallOne(ctx context.Context, call api.TaskCall) (api.CallOutcome, error) {
	if err := arguments.Accept(&call); err != nil {
		return api.CallOutcome{}, err
	}
	return c.callOne(ctx, call)
}

func (c tasks) callOne(ctx context.Context, call api.TaskCall) (api.CallOutcome, error) {
	var result rest.Outcome
	if err := c.change(ctx, http.MethodPost, taskPath(call.ID, callPaths[call.Kind]), call, &result); err != nil {
		return api.CallOutcome{}, err
	}
	return outcomeOf(&result), nil
}

// Call fails with a *Partial[api.CallOutcome] if one of its requests fails.
func (c tasks) Call(ctx context.Context, calls []api.TaskCall) ([]api.CallOutcome, error) {
	if err := arguments.Calls(&calls); err != nil {
		return nil, err
	}
	return manyItems[api.TaskCall, api.CallOutcome]{calls, c.callAll, errInOutcome}.run(ctx)
}

// callAll sends heartbeats, completions or releases in one request, and calls of other or mixed
// kinds one after the other. It works like manyItems.send.
func (c tasks) callAll(ctx context.Context, calls []api.TaskCall) ([]api.CallOutcome, error) {
	if len(calls) > 0 && !slices.ContainsFunc(calls, func(t api.TaskCall) bool { return t.Kind != calls[0].Kind }) {
		switch calls[0].Kind {
		case api.CallHeartbeat:
			return c.callTasks(ctx, "/tasks/heartbeat", rest.Heartbeats{Tasks: &calls}, len(calls))
		case api.CallComplete:
			return c.callTasks(ctx, "/tasks/complete", rest.CompletionsOf(calls), len(calls))
		case api.CallRelease:
			return c.callTasks(ctx, "/tasks/release", rest.ReleasesOf(calls), len(calls))
		}
	}
	outcomes := make([]api.CallOutcome, len(calls))
	for i := range calls {
		var err error
		outcomes[i], err = c.callOne(ctx, calls[i])
		outcomes[i].Err = err
		if status := StatusOf(err); err != nil && (status < http.StatusBadRequest || status >= http.StatusTooManyRequests) {
			return outcomes[:i+1], err
		}
	}
	return outcomes, nil
}

// callTasks sends a body with n calls, and returns the outcome of each.
func (c tasks) callTasks(ctx context.Context, path string, body any, n int) ([]api.CallOutcome, error) {
	var result rest.Outcomes
	var lost bool
	r := request{method: http.MethodPost, path: path, mutating: true, lost: &lost}
	err := c.tell(ctx, r, body, &result)
	if err == nil && len(result.Tasks) != n {
		err = r.failed(fmt.Errorf("%w: %d calls have %d results", errResponse, n, len(result.Tasks)), api.EffectUnknown)
	}

	outcomes := make([]api.CallOutcome, n)
	if err != nil {
		return failAll(outcomes, errInOutcome, err), err
	}
	for i := range result.Tasks {
		outcomes[i] = outcomeOf(&result.Tasks[i])
		outcomes[i].Err = afterLoss(outcomes[i].Err, lost)
	}
	return outcomes, nil
}

func (c tasks) GiveInput(ctx context.Context, id api.TaskID, a api.Answer) (task api.Task, err error) {
	if err := arguments.Accept(&a); err != nil {
		return task, err
	}
	if err := a.Check(); err != nil {
		return task, err
	}
	err = c.changeOnce(ctx, http.MethodPost, taskPath(id, "/input"), a, &task)
	return task, err
}

func (c tasks) Cancel(ctx context.Context, id api.TaskID) (task api.Task, err error) {
	err = c.change(ctx, http.MethodPost, taskPath(id, "/cancel"), nil, &task)
	return task, err
}

func (c tasks) Get(ctx context.Context, id api.TaskID) (task api.Task, err error) {
	err = c.get(ctx, taskPath(id, ""), &task)
	return task, err
}

func (c tasks) Result(ctx context.Context, id api.TaskID, wait time.Duration) (task api.Task, err error) {
	err = pollTasks(ctx, wait, func(wait time.Duration) (bool, error) {
		task = api.Task{}
		err := c.await(ctx, taskPath(id, "/result"), wait, &task)
		return task.Status.Terminal(), err
	})
	return task, err
}

func (c tasks) Results(ctx context.Context, ids []api.TaskID, first bool, wait time.Duration) (results []api.Task, err error) {
	if err := arguments.Results(ids); err != nil {
		return nil, err
	}
	err = pollTasks(ctx, wait, func(wait time.Duration) (_ bool, err error) {
		results, err = c.results(ctx, ids, first, wait)
		return reqctx.Ended(results, first), err
	})
	return results, err
}

// results is Results for a time that one request may take.
func (c tasks) results(ctx context.Context, ids []api.TaskID, first bool, wait time.Duration) (results []api.Task, err error) {
	a := rest.AwaitTasks{TaskIDs: ids, WaitMS: wait.Milliseconds()}
	if first {
		a.Until = rest.UntilAny
	}
	for {
		var part rest.Tasks
		r := request{method: http.MethodPost, path: "/tasks/results", wait: time.Duration(a.WaitMS) * time.Millisecond}
		if err := c.tell(ctx, r, a, &part); err != nil {
			return nil, err
		}
		results = append(results, part.Tasks...)
		if len(results) >= len(ids) || len(part.Tasks) == 0 {
			return results, nil
		}
		a.TaskIDs, a.WaitMS = ids[len(results):], 0 // the remaining tasks did not fit into the response
	}
}

// pollTasks is pollFor for the end of tasks, for which the function of a worker must not wait.
func pollTasks(ctx context.Context, wait time.Duration, ask func(wait time.Duration) (ended bool, err error)) error {
	wait, refused := reqctx.Wait(ctx, wait)
	if ended, err := pollFor(wait, ask); ended || err != nil {
		return err
	}
	return refused
}

func millis(d time.Duration) string { return strconv.FormatInt(d.Milliseconds(), 10) }

func (c tasks) Scroll(ctx context.Context, s api.TaskScroll) (tasks []api.Task, next *api.TaskID, err error) {
	if err := arguments.Accept(&s); err != nil {
		return nil, nil, err
	}
	var result rest.TaskPage
	err = c.ask(ctx, "/tasks/scroll", s, &result)
	return result.Tasks.Tasks, result.NextAfter, err
}

func (c tasks) Count(ctx context.Context, s api.TaskScroll) (int, error) {
	if err := arguments.Accept(&s); err != nil {
		return 0, err
	}
	var result struct {
		Count int `json:"count"`
	}
	err := c.ask(ctx, "/tasks/count", s, &result)
	return result.Count, err
}

func (c tasks) Redrive(ctx context.Context, queue string, ids []api.TaskID) (int, error) {
	if err := arguments.Redrive(ids); err != nil {
		return 0, err
	}
	return c.redrive(ctx, queue, rest.Redrive{TaskIDs: ids})
}

func (c tasks) RedriveAll(ctx context.Context, queue string) (int, error) {
	return c.redrive(ctx, queue, rest.Redrive{})
}

func (c tasks) redrive(ctx context.Context, queue string, body rest.Redrive) (int, error) {
	var result struct {
		Redriven int `json:"redriven"`
	}
	err := c.changeOnce(ctx, http.MethodPost, queuePath(queue, "/dead_letters/redrive"), body, &result)
	return result.Redriven, err
}

// Change fails with a *Partial[int] if one of its requests fails.
func (c tasks) Change(ctx context.Context, t api.TaskChange) (changed int, err error) {
	if err := arguments.Accept(&t); err != nil {
		return 0, err
	}
	counts, err := (&runningChange{client: c.Client, next: t}).goOn(ctx)
	for _, n := range counts {
		changed += n
	}
	return changed, err
}

// runningChange is the state of a Change. The call and all its resumptions share it.
type runningChange struct {
	client *Client
	next   api.TaskChange // the request to send
	counts []int          // the changed tasks of each earlier request
	lost   bool           // next may have taken effect
	done   bool
}

// goOn sends the remaining requests, and returns the counts of all.
func (c *runningChange) goOn(ctx context.Context) ([]int, error) {
	// A task may have failed again, or begun another wait, and the server cannot tell a repetition.
	if c.lost && (c.next.Action == api.RedriveTasks || c.next.RunAt != 0) {
		return c.failed(errCannotResume)
	}

	for !c.done {
		var result rest.ChangedTasks
		if err := c.client.changeOnce(ctx, http.MethodPost, "/tasks/change", c.next, &result); err != nil {
			c.lost = c.lost || mayHaveEffect(err)
			return c.failed(err)
		}

		c.counts, c.lost, c.done = append(c.counts, result.Changed), false, result.NextAfter == nil
		if !c.done {
			c.next.Select.After = *result.NextAfter
		}
	}
	return slices.Clone(c.counts), nil
}

var errCannotResume = api.Errorf(api.KindConflict,
	"the change may have taken effect, and a repetition could run tasks twice: look at the tasks first")

func (c *runningChange) failed(err error) ([]int, error) {
	p := &Partial[int]{Stored: maps.Collect(slices.All(c.counts)), NotStored: []int{len(c.counts)}, err: err, resume: c.goOn}
	if c.lost {
		p.Unknown, p.NotStored = p.NotStored, nil
	}
	return slices.Clone(c.counts), p
}

func (c tasks) Decisions(ctx context.Context, id api.TaskID) ([]api.Decision, error) {
	var result rest.Decisions
	err := c.get(ctx, taskPath(id, "/route"), &result)
	return result.Decisions, err
}
