package auth

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"strconv"
	"strings"

	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord/api"
)

// This file separates the two audiences of a task. A customer gets its status, its stream, its
// result and the questions that are meant for customers. Everything else tells how the work is
// done, and is for the staff. A caller is a customer if its token has a tenant, but not the claim
// staff, or if it has sent a ticket.

// staffOnly returns an error if the caller is a customer.
func (o *ownScheduler) staffOnly(what string) error {
	if !o.customer {
		return nil
	}
	return forbidden(what + ", which needs the claim staff")
}

// view returns a task as the caller may see it, and passes err on.
func (o *ownScheduler) view(t api.Task, err error) (api.Task, error) {
	if !o.customer {
		return t, err
	}

	if t.Called { // these are the input and the result of a step
		t.Payload, t.Text, t.Vector, t.Metadata, t.Result = nil, "", nil, nil, nil
	}

	t.Error = forCustomer(t.Error)
	t.Attempts = slices.Clone(t.Attempts)
	for i := range t.Attempts {
		t.Attempts[i].Error = forCustomer(t.Attempts[i].Error)
	}

	request := t.InputRequest
	t.InputRequest, t.InputResponse = nil, nil
	t.Questions = slices.DeleteFunc(slices.Clone(t.Questions), func(q api.Question) bool { return q.Audience != api.ForCustomer })
	if len(t.Questions) > 0 && request != nil {
		t.InputRequest = requestOf(&t.Questions[0], request)
	}
	return t, err
}

// requestOf returns the input_request for a question. That is the given request if the agent has
// sent the question in this form.
func requestOf(q *api.Question, request json.RawMessage) json.RawMessage {
	if bytes.Equal(request, q.Question) {
		return request
	}
	return q.AsRequest()
}

// views is view for several tasks.
func (o *ownScheduler) views(tasks []api.Task, err error) ([]api.Task, error) {
	for i := range tasks {
		tasks[i], _ = o.view(tasks[i], nil)
	}
	return tasks, err
}

// resultView is view for a result, which lacks the fields that tell what a customer may see.
func (o *ownScheduler) resultView(ctx context.Context, result api.Task, err error) (api.Task, error) {
	if !o.customer {
		return result, err
	}

	whole, gone := o.all.Tasks().Get(ctx, result.ID)
	if gone != nil {
		return api.Task{}, cmp.Or(err, gone)
	}

	result.Called, result.Questions = whole.Called, whole.Questions
	result, _ = o.view(result, nil)
	result.Called, result.Questions = false, nil
	return result, err
}

// resultViews is resultView for several results.
func (o *ownScheduler) resultViews(ctx context.Context, results []api.Task, err error) ([]api.Task, error) {
	for i := range results {
		view, gone := o.resultView(ctx, results[i], nil)
		if gone != nil {
			return nil, cmp.Or(err, gone)
		}
		results[i] = view
	}
	return results, err
}

// runView is view for a run.
func (o *ownScheduler) runView(run api.Run, err error) (api.Run, error) {
	run.Tasks, _ = o.views(run.Tasks, nil)
	return run, err
}

// forCustomer returns an error without its step and its traceback, or nil for nil.
func forCustomer(e *api.TaskError) *api.TaskError {
	if e == nil {
		return nil
	}

	message := e.Message
	if e.Step != "" { // the server and the workers quote the names of steps
		alias := aliasOf(e.Step)
		message = strings.NewReplacer(strconv.Quote(e.Step), alias, "'"+e.Step+"'", alias).Replace(message)
	}
	return &api.TaskError{Code: e.Code, Message: message}
}

// aliasOf returns what a customer gets for the name of a step. Readers of a stream need it to tell
// steps apart.
func aliasOf(step string) string {
	if step == "" {
		return ""
	}
	return strconv.FormatUint(xxh3.HashString(step), 16)
}

// streamView returns a function that passes to fn the events that the caller may see of a task's
// stream, or of its run's. A customer learns only of its own open questions.
func (o *ownScheduler) streamView(ctx context.Context, id api.TaskID, fn func(api.StreamEvent) error) func(api.StreamEvent) error {
	if !o.customer {
		return fn
	}

	return func(e api.StreamEvent) error {
		if e.Type != api.StreamQuestion {
			e.Step = aliasOf(e.Step)
			return fn(e)
		}

		asker := id
		if e.TaskID != (api.TaskID{}) {
			asker = e.TaskID
		}
		t, _ := o.view(o.all.Tasks().Get(ctx, asker)) // a task that is gone has no questions
		if !slices.ContainsFunc(t.Questions, func(q api.Question) bool { return q.Name == e.Step }) {
			return nil
		}
		return fn(e)
	}
}

// These begin the paths of the fields that view removes or changes, in all or in called tasks.
var (
	staffFields = []string{"error", "attempts", "input_request", "input_response", "questions"}
	stepFields  = []string{"payload", "text", "vector", "metadata", "result"}
)

// filterView returns a filter with which a customer cannot guess hidden fields.
func (o *ownScheduler) filterView(f *api.Filter) (*api.Filter, error) {
	if f == nil || !o.customer {
		return f, nil
	}

	view := f
	for _, c := range f.Leaves() {
		path := c.IsEmpty + c.IsNull
		if c.Field != nil {
			path = c.Field.Key
		} else if c.Nested != nil {
			path = c.Nested.Key
		}

		begins := func(field string) bool { return strings.HasPrefix(strings.TrimLeft(path, `"`), field) }
		if slices.ContainsFunc(staffFields, begins) && path != "error.code" && path != "error.message" {
			return nil, o.staffOnly("filter by " + path)
		}
		if slices.ContainsFunc(stepFields, begins) {
			view = &api.Filter{Must: []api.Condition{{Filter: f}, {IsEmpty: "called"}}}
		}
	}
	return view, nil
}

// untouched selects the tasks that a customer may update: no worker has submitted or seen them.
// Otherwise it could cut short a wait, or give a step more attempts.
func untouched() []api.Condition {
	return []api.Condition{{IsEmpty: "run_id"}, {IsEmpty: "attempts"}, {IsEmpty: "steps"}}
}
