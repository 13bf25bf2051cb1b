package testkit

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/vectord/vectord/api"
)

// ContinueCrashTest implements api.ManualClock.
//
// The first run has no crash, and finds the points. Each further run crashes at one of the
// remaining points. A last run without a crash shows which values differ anyway, if that matters.
func (c *Clock) ContinueCrashTest(ctx context.Context, t api.CrashTest) (api.CrashTestProgress, error) {
	if err := t.Check(); err != nil {
		return api.CrashTestProgress{}, err
	}

	wanted, more := plan(&t)
	if !more {
		return api.CrashTestProgress{Report: report(&t)}, nil
	}

	release, err := c.acquire(ctx)
	if err != nil {
		return api.CrashTestProgress{}, err
	}
	defer release()

	run, err := c.run(ctx, &t, wanted)
	if err != nil {
		return api.CrashTestProgress{}, err
	}
	return api.CrashTestProgress{Run: run}, nil
}

// plan returns the points at which the next run may crash, or false if the test is over.
func plan(t *api.CrashTest) (wanted []string, more bool) {
	if len(t.Runs) == 0 {
		return nil, true
	}

	first, last := &t.Runs[0], &t.Runs[len(t.Runs)-1]
	switch {
	case !last.Status.Terminal(): // its tasks could disturb further runs
		return nil, false
	case first.Status != api.TaskCompleted && !t.MayFail:
		return nil, false
	case len(t.Runs) > 1 && last.Crash == "": // it was the last run, or has reached none of the points
		return nil, false
	}

	wanted = slices.Clone(first.Points)
	differs := false
	for i := range t.Runs[1:] {
		run := &t.Runs[1+i]
		wanted = slices.DeleteFunc(wanted, func(point string) bool { return slices.Contains(run.Points, point) })
		differs = differs || len(compare(first, first, run)) > 0
	}
	return wanted, len(wanted) > 0 || differs
}

// run submits the task, and follows its run until it has ended or cannot go on.
func (c *Clock) run(ctx context.Context, t *api.CrashTest, wanted []string) (*api.CrashRun, error) {
	if _, err := c.settle(ctx); err != nil {
		return nil, err
	}

	cr := &crasher{wanted: wanted, tasks: map[api.TaskID]*watched{}}
	c.replica.Scheduler.Intercept(cr.call)
	defer c.replica.Scheduler.Intercept(nil)

	id, err := c.submit(ctx, t, cr)
	if err != nil {
		return nil, c.explain(err, "the task is being submitted")
	}
	run, err := c.follow(ctx, t, id)
	if err != nil {
		return nil, c.explain(err, "the run has not ended")
	}

	cr.mu.Lock()
	defer cr.mu.Unlock()
	run.Crash, run.Points, run.Problems = cr.crash, cr.passed, slices.Concat(cr.problems, run.Problems)
	if cr.crash != "" {
		run.Points = cr.covered
	}
	return run, nil
}

// submit submits the task with its messages. No call of an agent is handled meanwhile.
func (c *Clock) submit(ctx context.Context, t *api.CrashTest, cr *crasher) (api.TaskID, error) {
	cr.mu.Lock()
	defer cr.mu.Unlock()

	tasks := c.replica.Scheduler.Tasks()
	submitted, err := tasks.Submit(ctx, t.Queue, []api.NewTask{t.Task})
	if err != nil {
		return api.TaskID{}, err
	}
	if err := submitted[0].Err; err != nil {
		return api.TaskID{}, err
	}
	id := submitted[0].TaskID
	cr.watch(id, "")

	for topic, messages := range t.Messages {
		for _, message := range messages {
			if _, err := tasks.Send(ctx, id, api.TaskMessage{Topic: topic, Message: message}); err != nil {
				return id, err
			}
		}
	}
	return id, nil
}

// follow answers the questions of a run and skips its waits.
func (c *Clock) follow(ctx context.Context, t *api.CrashTest, id api.TaskID) (*api.CrashRun, error) {
	tasks := c.replica.Scheduler.Tasks()
	for {
		if _, err := c.settle(ctx); err != nil {
			return nil, err
		}
		run, err := tasks.Run(ctx, id, 0)
		if err != nil {
			return nil, err
		}
		if run.Status.Terminal() {
			return c.ended(ctx, &run)
		}

		unfinished, err := c.unfinished(ctx, &run)
		if err != nil {
			return nil, err
		}
		halted := &api.CrashRun{TaskID: id, Status: run.Status}
		if halted.Problems = parked(unfinished); len(halted.Problems) > 0 {
			return halted, nil
		}

		moved, err := c.move(ctx, t, id, unfinished)
		if err != nil {
			return nil, err
		}
		if !moved {
			halted.Problems, err = c.stuck(ctx, unfinished)
			return halted, err
		}
	}
}

func (c *Clock) unfinished(ctx context.Context, run *api.Run) (unfinished []api.Task, err error) {
	for i := range run.Tasks {
		if run.Tasks[i].Status.Terminal() {
			continue
		}
		task, err := c.replica.Scheduler.Tasks().Get(ctx, run.Tasks[i].ID)
		if err != nil {
			return nil, err
		}
		unfinished = append(unfinished, task)
	}
	return unfinished, nil
}

// move answers a question of a run, or else advances to its next timer. It returns false if it can
// do neither.
func (c *Clock) move(ctx context.Context, t *api.CrashTest, run api.TaskID, unfinished []api.Task) (bool, error) {
	for i := range unfinished {
		for _, q := range unfinished[i].Questions {
			answer, ok := t.Answers[q.Name]
			if !ok {
				continue
			}
			if _, err := c.replica.Scheduler.Tasks().GiveInput(ctx, unfinished[i].ID, api.Answer{Name: q.Name, Response: answer}); err != nil {
				return false, fmt.Errorf("answers[%q]: %w", q.Name, err)
			}
			return true, nil
		}
	}

	outlook, err := c.replica.Scheduler.Outlook(ctx, run)
	if err != nil || outlook.Due == 0 {
		return outlook.Busy != "", err
	}
	return true, c.advanceTo(ctx, outlook.Due)
}

func (c *Clock) ended(ctx context.Context, run *api.Run) (*api.CrashRun, error) {
	first, err := c.replica.Scheduler.Tasks().Get(ctx, run.ID)
	if err != nil {
		return nil, err
	}

	ended := &api.CrashRun{TaskID: run.ID, Status: run.Status, Result: first.Result}
	for i := range run.Tasks {
		if t := &run.Tasks[i]; t.Status == api.TaskFailed && !t.Called {
			ended.Error = cmp.Or(ended.Error, t.Error.Brief())
		}
	}
	return ended, nil
}

func parked(tasks []api.Task) (problems []api.CrashProblem) {
	for i := range tasks {
		if t := &tasks[i]; t.Parked && t.Error != nil {
			problems = append(problems, api.CrashProblem{Kind: api.CrashParked, Message: "a task is parked: " + t.Error.Message})
		}
	}
	return problems
}

// stuck says for what the unfinished tasks of a run wait in vain.
func (c *Clock) stuck(ctx context.Context, tasks []api.Task) (problems []api.CrashProblem, err error) {
	note := func(format string, args ...any) {
		problems = append(problems, api.CrashProblem{Kind: api.CrashStuck, Message: fmt.Sprintf(format, args...)})
	}

	for i := range tasks {
		t := &tasks[i]
		if t.Status == api.TaskQueued {
			note("no worker takes a task of the queue %q: %s", t.Queue, cmp.Or(t.WaitingReason, "start one before the test"))
		}
		for _, q := range t.Questions {
			note("the question %q has no answer: %s", q.Name, excerpt(string(q.Question)))
		}

		steps, _, err := c.replica.Scheduler.Tasks().Steps(ctx, t.ID, api.StepList{WithoutResults: true})
		if err != nil {
			return nil, err
		}
		for j := range steps {
			if step := &steps[j]; step.Kind == api.StepMessage && !step.Status.Ended() {
				note("the step %q gets no message of the topic %q", step.Name, step.Topic)
			}
		}
	}

	if len(problems) == 0 {
		note("the run waits for something that does not come")
	}
	return problems, nil
}
