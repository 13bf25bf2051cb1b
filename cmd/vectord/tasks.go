package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/internal/terminal"
)

// tasksCmd has the commands for tasks.
type tasksCmd struct {
	List    tasksListCmd    `cmd:"" help:"List tasks, the newest first."`
	Show    tasksShowCmd    `cmd:"" help:"Show a task, and why its agent got it."`
	Follow  tasksFollowCmd  `cmd:"" help:"Print what happens to a task, or to the tasks of a queue."`
	Submit  tasksSubmitCmd  `cmd:"" help:"Submit tasks."`
	Cancel  tasksCancelCmd  `cmd:"" help:"Cancel tasks."`
	Redrive tasksRedriveCmd `cmd:"" help:"Queue failed tasks again, by their ids or those of one --queue."`
	Delete  tasksDeleteCmd  `cmd:"" help:"Delete tasks that have ended."`
	Answer  tasksAnswerCmd  `cmd:"" help:"Answer the question of a task that waits for input."`
	Send    tasksSendCmd    `cmd:"" help:"Send a message to a task."`
	Rerun   tasksRerunCmd   `cmd:"" help:"Run a task again from one of its steps."`
}

// selector is the value of a flag that selects by a name. The usual cause of an empty one is a
// variable in a script that was not set, and that must not select everything.
type selector string

// UnmarshalText implements encoding.TextUnmarshaler.
func (s *selector) UnmarshalText(text []byte) error {
	if len(text) == 0 {
		return errors.New("is empty, which selects nothing; leave the flag out to select all")
	}
	*s = selector(text)
	return nil
}

// taskSelection selects tasks by their properties.
type taskSelection struct {
	Queue  selector `help:"Tasks of this queue." placeholder:"NAME"`
	Status []string `help:"Tasks with one of these statuses: scheduled, blocked, queued, running, input_required, completed, failed or cancelled." placeholder:"STATUS"`
	Type   selector `help:"Tasks of this type." placeholder:"NAME"`
	Agent  selector `help:"Tasks that this agent holds or held last." placeholder:"ID"`
	Tag    []string `help:"Tasks with this tag; repeatable." sep:"none"`
	Where  []string `help:"Tasks with this value, such as payload.user=7; repeatable." sep:"none" placeholder:"PATH=VALUE"`
}

func (f *taskSelection) scroll() (api.TaskScroll, error) {
	s := api.TaskScroll{Queue: string(f.Queue), Type: string(f.Type), Agent: string(f.Agent), Tags: f.Tag}
	for _, name := range f.Status {
		var status api.TaskStatus
		if err := status.UnmarshalText([]byte(name)); err != nil {
			return s, fmt.Errorf("--status: %w", err)
		}
		s.Status = append(s.Status, status)
	}
	var conditions []string
	for _, pair := range f.Where {
		path, value, ok := strings.Cut(pair, "=")
		if !ok {
			return s, fmt.Errorf("--where: expected PATH=VALUE, got %q", pair)
		}
		key, err := json.Marshal(path)
		if err != nil {
			return s, err
		}
		conditions = append(conditions, fmt.Sprintf(`{"key": %s, "match": {"value": %s}}`, key, jsonValue(value)))
	}
	if len(conditions) > 0 {
		var err error
		if s.Filter, err = api.ParseFilter([]byte(`{"must": [` + strings.Join(conditions, ",") + "]}")); err != nil {
			return s, fmt.Errorf("--where: %w", err)
		}
	}
	return s, nil
}

type tasksListCmd struct {
	taskSelection `embed:""`
	Limit         int `help:"Maximum number of tasks; 0 means all." default:"50"`
	listFlags     `embed:""`
	serverFlags   `embed:""`
}

// Help is shown by tasks list --help.
func (tasksListCmd) Help() string {
	return `Examples:

    vectord tasks list --queue mail --status failed
    vectord tasks list --where payload.user=7 --limit 0 --json | jq .result`
}

// Run prints the tasks.
func (c *tasksListCmd) Run(s *session, server *client.Client) error {
	if c.Limit < 0 {
		return fmt.Errorf("--limit: %d is negative", c.Limit)
	}
	selected, err := c.scroll()
	if err != nil {
		return err
	}
	list := c.listing(s, "TASK", "STATUS", "QUEUE", "TYPE/FUNCTION", "AGE", "ATTEMPT", "AGENT", "NOTE")
	for left := c.Limit; ; {
		selected.Limit = api.MaxTaskBatch
		if c.Limit > 0 {
			selected.Limit = min(left, api.MaxTaskBatch)
		}
		tasks, next, err := server.Tasks().Scroll(s.Ctx, selected)
		if err != nil {
			return err
		}
		for i := range tasks {
			t := &tasks[i]
			if err := list.add(t, t.ID, t.Status, t.Queue, cmp.Or(t.Type, t.Function), age(t.CreatedAt), t.Attempt, t.Agent, remark(t)); err != nil {
				return err
			}
		}
		if left -= len(tasks); next == nil || c.Limit > 0 && left <= 0 {
			return list.end("no tasks")
		}
		selected.After = *next
	}
}

// remark returns what matters most about a task in its present status.
func remark(t *api.Task) string {
	switch {
	case t.Status == api.TaskInputRequired:
		return string(t.InputRequest)
	case t.Undoing:
		return "stopped, and may undo its work"
	case t.Parked && t.Error != nil:
		return "parked: " + t.Error.Message
	case t.Error != nil && t.Status != api.TaskCompleted:
		return t.Error.Code + ": " + t.Error.Message
	case t.WaitingReason != "":
		return t.WaitingReason
	case t.Text != "":
		return t.Text
	}
	return string(t.Payload)
}

type tasksShowCmd struct {
	Task        string   `arg:"" help:"Id of the task, or its idempotency key."`
	Queue       selector `help:"Look only in this queue, because others may have the same key." placeholder:"NAME"`
	listFlags   `embed:""`
	serverFlags `embed:""`
}

// Run prints the task, its traceback, attempts, steps, answers and log, and why its agents got it.
func (c *tasksShowCmd) Run(s *session, server *client.Client) error {
	task, err := findTask(s, server, c.Task, string(c.Queue))
	if err != nil {
		return err
	}
	if c.JSON {
		return c.listing(s).add(task)
	}
	brief := task
	brief.Error, brief.Attempts = task.Error.Brief(), nil
	if err := fieldsOf(s, brief); err != nil {
		return err
	}
	if isParked(&task) {
		fmt.Fprintf(s.Stdout, "\nThe task is %s.\n", parkedAdvice)
	}
	if brief.Error != task.Error {
		fmt.Fprintf(s.Stdout, "\nTraceback:\n%s\n", terminal.Printable(task.Error.Traceback))
	}
	if err := c.showAttempts(s, task.Attempts); err != nil {
		return err
	}

	err = c.showDetails(s, server, &task)
	if client.StatusOf(err) == http.StatusForbidden {
		return nil // a customer's token sees no steps or logs, and one for single queues no other agents
	}
	return err
}

// showDetails prints the steps, the log and the decisions. A token that may not read one of them
// may not read the later ones either.
func (c *tasksShowCmd) showDetails(s *session, server *client.Client, task *api.Task) error {
	if err := c.showSteps(s, server, task); err != nil {
		return err
	}
	if err := c.showLog(s, server, task.ID); err != nil {
		return err
	}

	decisions, err := server.Tasks().Decisions(s.Ctx, task.ID)
	if err != nil || len(decisions) == 0 {
		return err
	}
	fmt.Fprintln(s.Stdout, "\nWhy this agent:")
	return c.showDecisions(s, decisions)
}

func (c *tasksShowCmd) showDecisions(s *session, decisions []api.Decision) error {
	list := c.listing(s, "ATTEMPT", "AGENT", "FUNCTION", "SIMILARITY", "LOAD", "RESULT")
	for _, d := range decisions {
		for i, a := range d.Candidates {
			why := a.Reason
			if i == 0 && a.AgentID == d.AgentID {
				why = "got the task"
			}
			if err := list.add(nil, d.Attempt, a.AgentID, a.Function, twoDecimals(a.Similarity), twoDecimals(a.Load.Score), why); err != nil {
				return err
			}
		}
	}
	if err := list.end(""); err != nil {
		return err
	}

	for _, d := range decisions {
		if d.Part != "" {
			fmt.Fprintf(s.Stdout, "Attempt %d was routed by %q\n", d.Attempt, d.Part)
		}
	}
	return nil
}

const parkedAdvice = "parked: start a worker of another version, or let the same one try again with vectord tasks rerun"

// isParked reports whether the task is parked now. A task that has ended may still have the mark.
func isParked(t *api.Task) bool { return t.Parked && t.Status == api.TaskQueued }

func (c *tasksShowCmd) showAttempts(s *session, attempts []api.Attempt) error {
	if len(attempts) == 0 {
		return nil
	}
	fmt.Fprintln(s.Stdout, "\nAttempts:")
	list := c.listing(s, "ATTEMPT", "AGENT", "AGE", "OUTCOME", "ERROR")
	for _, a := range attempts {
		failure := ""
		if a.Error != nil {
			failure = a.Error.Code + ": " + a.Error.Message
		}
		if err := list.add(nil, a.Number, a.AgentID, age(a.StartedAt), a.Outcome, failure); err != nil {
			return err
		}
	}
	return list.end("")
}

func (c *tasksShowCmd) showSteps(s *session, server *client.Client, task *api.Task) error {
	if task.Steps == 0 {
		return nil
	}
	list := c.listing(s, "STEP", "KIND", "STATUS", "ATTEMPT", "CHILD", "ERROR")
	var answered []int
	for page := (api.StepList{WithoutResults: true}); ; {
		steps, next, err := server.Tasks().Steps(s.Ctx, task.ID, page)
		for i := 0; i < len(steps) && err == nil; i++ {
			step, child, failure := &steps[i], "", ""
			if step.Kind == api.StepTask {
				child = step.TaskID.String()
			}
			if step.Error != nil {
				failure = step.Error.Code
			}
			if step.Kind == api.StepQuestion && step.Status == api.StepCompleted {
				answered = append(answered, step.Number)
			}
			status := string(step.Status)
			if task.Status.Terminal() && !step.Status.Ended() { // the server keeps it open for a redrive
				status = "unfinished"
			}
			err = list.add(nil, step.Name, step.Kind, status, step.Attempt, child, failure)
		}
		if err != nil {
			return err
		}
		page.After = next
		if next == 0 {
			fmt.Fprintln(s.Stdout, "\nSteps:")
			if err := list.end(""); err != nil {
				return err
			}
			return c.showAnswers(s, server, task.ID, answered)
		}
	}
}

// showAnswers prints the questions with the given step numbers and their answers, in full. It reads
// each of them on its own, because the results of the other steps may be large.
func (c *tasksShowCmd) showAnswers(s *session, server *client.Client, id api.TaskID, numbers []int) error {
	for _, n := range numbers {
		only := api.StepList{After: n - 1}
		if n < api.MaxSteps {
			only.Known = []api.StepRange{{From: n + 1, To: api.MaxSteps}}
		}
		steps, _, err := server.Tasks().Steps(s.Ctx, id, only)
		if err == nil && len(steps) > 0 { // a rerun may have removed the step
			fmt.Fprintf(s.Stdout, "\nAnswer to %q:\n", steps[0].Name)
			err = fieldsOf(s, struct {
				Question json.RawMessage `json:"question"`
				Answer   json.RawMessage `json:"answer"`
				By       string          `json:"by"`
				Claimed  string          `json:"claimed_by"`
			}{steps[0].Question, steps[0].Result, steps[0].AnsweredBy, steps[0].ClaimedBy})
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (c *tasksShowCmd) showLog(s *session, server *client.Client, id api.TaskID) error {
	logs, err := server.Tasks().Logs(s.Ctx, id)
	if len(logs.Lines) > 0 {
		fmt.Fprintln(s.Stdout, "\nLog:")
	}
	for _, line := range logs.Lines {
		fmt.Fprintf(s.Stdout, "%s  %-7s  %s\n", line.Time, line.Level, terminal.Printable(line.Log))
	}
	return err
}

type tasksFollowCmd struct {
	Task        api.TaskID `arg:"" optional:"" help:"Id of the task; without it, all tasks."`
	Queue       selector   `help:"Follow the tasks of this queue." placeholder:"NAME"`
	listFlags   `embed:""`
	serverFlags `embed:""`
}

// Help is shown by tasks follow --help.
func (tasksFollowCmd) Help() string {
	return `With a task, the command ends with it, and the exit code is 3 if the task has failed or was cancelled. Otherwise it ends with
Ctrl+C.`
}

// Run prints events until the task ends.
func (c *tasksFollowCmd) Run(s *session, server *client.Client) error {
	var last api.TaskStatus
	show := func(e api.TaskEvent) error {
		last = e.Status
		if c.JSON {
			return c.listing(s).add(e)
		}
		remark := string(e.Progress)
		if e.Error != nil {
			remark = e.Error.Code + ": " + e.Error.Message
		}
		_, err := fmt.Fprintln(s.Stdout, strings.TrimRight(fmt.Sprintf("%s  %s  %-14s %s  %s  %s",
			e.Time.Time().Local().Format(time.TimeOnly), e.TaskID, e.Type, e.Queue, e.AgentID, shorten(remark)), " "))
		return err
	}
	if err := server.Tasks().Events(s.Ctx, api.EventSource{Task: c.Task, Queue: string(c.Queue)}, show); err != nil {
		return err
	}
	if !last.Terminal() { // the task ended while no events arrived
		task, err := server.Tasks().Get(s.Ctx, c.Task)
		if err != nil {
			return err
		}
		if err := show(api.TaskEvent{Time: task.UpdatedAt, TaskID: task.ID, Type: task.Status.String(), Status: task.Status,
			Queue: task.Queue, AgentID: task.AgentID, Error: task.Error}); err != nil {
			return err
		}
		return endOf(&task)
	}
	return endOf(&api.Task{ID: c.Task, Status: last})
}

// taskFailedError is the error of a command that waited for a task. It has an exit code of its own.
type taskFailedError struct{ text string }

func (e *taskFailedError) Error() string { return e.text }

// endOf returns an error unless the task is completed.
func endOf(t *api.Task) error {
	if t.Status == api.TaskCompleted {
		return nil
	}
	text := fmt.Sprintf("task %s: %s", t.ID, t.Status)
	if t.Error != nil {
		text += fmt.Sprintf(", %s: %s", t.Error.Code, t.Error.Message)
	}
	return &taskFailedError{text}
}

// taskFlags describe a new task.
type taskFlags struct {
	Queue    string   `arg:"" help:"Queue of the tasks."`
	Text     string   `help:"What the task is about; finds the agent that fits best." placeholder:"TEXT"`
	Type     string   `help:"Type of the task." placeholder:"NAME"`
	Tag      []string `help:"Tag that the agent must have; repeatable." sep:"none"`
	Priority *int     `help:"From 0 to 9; the highest goes first." placeholder:"N"`
	Tenant   *string  `help:"Tenant who owns the task; this is its fairness key." placeholder:"NAME"`
}

// task returns the task without its payload.
func (f *taskFlags) task(s *session) (api.NewTask, error) {
	task := api.NewTask{Text: f.Text, Type: f.Type, Tags: f.Tag, Priority: f.Priority}
	if f.Tenant != nil {
		task.FairnessKey = *f.Tenant
		return task, api.CheckTenant(*f.Tenant)
	}
	if queue, tenant, ok := api.SplitTenant(f.Queue); ok {
		fmt.Fprintf(s.Stderr, "note: %q is a queue of its own; for a tenant's task, name the queue %s and add --tenant %s\n",
			f.Queue, queue, tenant)
	}
	return task, nil
}

// parsePayload checks the payload of a task on the command line. It may be empty.
func parsePayload(argument string) (json.RawMessage, error) {
	if argument != "" && !json.Valid([]byte(argument)) {
		return nil, fmt.Errorf("the payload %.80q is not JSON; a text needs quotes: '\"…\"'", argument)
	}
	return json.RawMessage(argument), nil
}

type tasksSubmitCmd struct {
	taskFlags `embed:""`
	Payload   string        `arg:"" optional:"" help:"JSON for the agent; - reads a payload from each line of the standard input."`
	Delay     time.Duration `help:"Wait this long before an agent gets the task." placeholder:"TIME"`
	Key       string        `help:"Idempotency key: a second submission with the same key and input returns the first tasks." placeholder:"KEY"`
	Wait      bool          `help:"Wait until the tasks have ended, and print their results."`

	serverFlags `embed:""`
}

// Help is shown by tasks submit --help.
func (tasksSubmitCmd) Help() string {
	return `Examples:

    vectord tasks submit mail '{"to": "ada@example.com"}' --text "answer a question about an invoice"
    vectord tasks submit texts '{"text": "three small words"}' --wait
    vectord tasks submit texts - < payloads.jsonl

Prints the ids of the tasks. With --wait, it prints their results instead, in the order of submission, and the exit code is 3 if
a task has failed or was cancelled. If only some lines are submitted, the error names a --key: with that
and the same input, the command submits only the others.`
}

// Run submits the tasks.
func (c *tasksSubmitCmd) Run(s *session, server *client.Client) error {
	task, err := c.task(s)
	if err != nil {
		return err
	}
	if c.Delay < 0 {
		return fmt.Errorf("--delay: %v is negative", c.Delay)
	}
	task.DelayMS = c.Delay.Milliseconds() // unlike a time, it is the same in a repetition

	sub := submission{session: s, server: server, queue: c.Queue, wait: c.Wait, key: cmp.Or(c.Key, rand.Text())}
	if c.Payload == "-" {
		return sub.explain(sub.submitLines(task))
	}
	if task.Payload, err = parsePayload(c.Payload); err != nil {
		return err
	}
	task.IdempotencyKey = sub.keyOf(0)
	return sub.explain(sub.submit([]api.NewTask{task}))
}

// printResults waits until each task has ended, and prints its result.
func printResults(ctx context.Context, out io.Writer, server *client.Client, ids []api.TaskID) error {
	var failed error
	for _, id := range ids {
		var task api.Task
		for !task.Status.Terminal() {
			var err error
			if task, err = server.Tasks().Result(ctx, id, api.MaxLeaseWaitMillis*time.Millisecond); err != nil {
				return err
			}
		}
		if err := endOf(&task); err != nil {
			failed = errors.Join(failed, err)
			continue
		}
		if _, err := fmt.Fprintf(out, "%s\n", task.Result); err != nil {
			return err
		}
	}
	return failed
}

// changeFlags name tasks, or select them.
type changeFlags struct {
	Tasks         []api.TaskID `arg:"" optional:"" help:"Ids of the tasks. Without ids, the flags select the tasks."`
	taskSelection `embed:""`
	serverFlags   `embed:""`
}

// run changes the tasks, and prints how many it has changed. The function one makes the change for
// an id, and returns the number of changed tasks.
func (c *changeFlags) run(s *session, server *client.Client, change api.TaskChange, done string, one func(api.TaskID) (int, error)) error {
	selected, err := c.scroll()
	if err != nil {
		return err
	}
	none := len(selected.Status)+len(selected.Tags) == 0 && selected.Filter == nil && selected.Queue+selected.Type+selected.Agent == ""
	if none == (len(c.Tasks) == 0) {
		return errors.New("give either the ids of tasks or flags that select them, such as --queue")
	}
	changed := 0
	for _, id := range c.Tasks {
		n, err := one(id)
		if err != nil && changed > 0 {
			return fmt.Errorf("%s %d tasks, and then for %s: %w", done, changed, id, err)
		}
		if err != nil {
			return err
		}
		changed += n
	}
	if !none {
		change.Select, change.AllQueues = selected, selected.Queue == ""
		if changed, err = server.Tasks().Change(s.Ctx, change); err != nil {
			return fmt.Errorf("%s %d tasks, and then: %w", done, changed, err)
		}
	}
	_, err = fmt.Fprintf(s.Stdout, "%s %d\n", done, changed)
	return err
}

type tasksCancelCmd struct {
	changeFlags `embed:""`
}

// Run cancels the tasks.
func (c *tasksCancelCmd) Run(s *session, server *client.Client) error {
	return c.run(s, server, api.TaskChange{Action: api.CancelTasks}, "cancelled", func(id api.TaskID) (int, error) {
		_, err := server.Tasks().Cancel(s.Ctx, id)
		return 1, err
	})
}

type tasksRedriveCmd struct {
	changeFlags `embed:""`
}

// Run queues the tasks again.
func (c *tasksRedriveCmd) Run(s *session, server *client.Client) error {
	return c.run(s, server, api.TaskChange{Action: api.RedriveTasks}, "redriven", func(id api.TaskID) (int, error) {
		task, err := server.Tasks().Get(s.Ctx, id)
		if err != nil {
			return 0, err
		}
		redriven, err := server.Tasks().Redrive(s.Ctx, task.Queue, []api.TaskID{id})
		switch {
		case err != nil || redriven > 0:
		case isParked(&task):
			err = fmt.Errorf("task %s is %s", id, parkedAdvice)
		case task.Status != api.TaskFailed:
			err = fmt.Errorf("task %s is %s, only failed tasks can be redriven", id, task.Status)
		case task.ParentID != (api.TaskID{}):
			err = fmt.Errorf("task %s stays failed: if its parent has gone on without it, rerun the parent, %s", id, task.ParentID)
		default:
			err = fmt.Errorf("task %s stays failed: its queue is full, or a task on which it depends has failed", id)
		}
		return redriven, err
	})
}

type tasksDeleteCmd struct {
	WithRun     bool `help:"Delete the other tasks of their runs too: parents, children and follow-up tasks."`
	changeFlags `embed:""`
}

// Run deletes the tasks.
func (c *tasksDeleteCmd) Run(s *session, server *client.Client) error {
	change := api.TaskChange{Action: api.DeleteTasks, WithRun: c.WithRun}
	tasks := map[api.TaskID]api.Task{}
	for _, id := range c.Tasks { // read them first, because one may take the others along
		task, err := server.Tasks().Get(s.Ctx, id)
		if err != nil {
			return err
		}
		tasks[id] = task
	}
	return c.run(s, server, change, "deleted", func(id api.TaskID) (int, error) {
		hasID := api.FieldCondition{Key: "task_id", Match: &api.Match{Value: &api.Scalar{Kind: api.ScalarString, String: id.String()}}}
		one := change
		one.Select = api.TaskScroll{Queue: tasks[id].Queue, Type: tasks[id].Type, Filter: &api.Filter{Must: []api.Condition{{Field: &hasID}}}}
		one.AllQueues = one.Select.Queue == "" // its queue was deleted
		deleted, err := server.Tasks().Change(s.Ctx, one)
		if err == nil && deleted == 0 {
			if _, gone := server.Tasks().Get(s.Ctx, id); api.CodeOf(gone) != api.CodeTaskNotFound {
				err = cmp.Or(gone, fmt.Errorf("task %s cannot be deleted until it and the task that has called it have ended", id))
			}
		}
		return deleted, err
	})
}

type tasksAnswerCmd struct {
	Task        api.TaskID `arg:"" help:"Id of the task."`
	Answer      string     `arg:"" help:"JSON for the agent; a text needs no quotes."`
	Attempt     int        `help:"Refuse the answer unless the question is from this attempt, as tasks list shows it." placeholder:"N"`
	Name        string     `help:"Answer the question with this name, instead of the first open one." placeholder:"NAME"`
	By          string     `help:"Who answers." placeholder:"NAME"`
	serverFlags `embed:""`
}

// Help is shown by tasks answer --help.
func (tasksAnswerCmd) Help() string {
	return `Examples:

    vectord tasks list --status input_required
    vectord tasks answer 01a20edb-0459-718d-898d-8548cd753421 '{"approved": true}' --attempt 1

Afterwards an agent continues the task. Without --attempt, the answer is for the question that is open now, which may have
replaced the one that you have read.`
}

// Run answers the question.
func (c *tasksAnswerCmd) Run(s *session, server *client.Client) error {
	task, err := server.Tasks().GiveInput(s.Ctx, c.Task, api.Answer{Response: jsonOrText(c.Answer), Name: c.Name, Attempt: c.Attempt, By: c.By})
	return printStatus(s, &task, err)
}

type tasksSendCmd struct {
	Task        api.TaskID `arg:"" help:"Id of the task."`
	Message     string     `arg:"" help:"JSON for the agent; a text needs no quotes."`
	Topic       string     `help:"Topic of the message." default:"default" placeholder:"NAME"`
	By          string     `help:"Who sends it." placeholder:"NAME"`
	serverFlags `embed:""`
}

// Help is shown by tasks send --help.
func (tasksSendCmd) Help() string {
	return `Examples:

    vectord tasks send 01a20edb-0459-718d-898d-8548cd753421 'Make it shorter.'

The task keeps the message until its function asks for the next one of this topic.`
}

// Run sends the message.
func (c *tasksSendCmd) Run(s *session, server *client.Client) error {
	task, err := server.Tasks().Send(s.Ctx, c.Task, api.TaskMessage{Message: jsonOrText(c.Message), Topic: c.Topic, By: c.By})
	return printStatus(s, &task, err)
}

type tasksRerunCmd struct {
	Task        api.TaskID `arg:"" help:"Id of the task."`
	Step        string     `arg:"" optional:"" help:"Name of the first step to run again, as tasks show lists it."`
	KeepLater   bool       `help:"Run only this step again, and keep the later ones."`
	serverFlags `embed:""`
}

// Help is shown by tasks rerun --help.
func (tasksRerunCmd) Help() string {
	return `Examples:

    vectord tasks rerun 01a20edb-0459-718d-898d-8548cd753421 'turn 7'

The task forgets this step and all later ones, and their children are cancelled. It may wait or have ended. Without a step, a
parked task tries again with all of its steps.`
}

// Run queues the task again.
func (c *tasksRerunCmd) Run(s *session, server *client.Client) error {
	task, err := server.Tasks().Rerun(s.Ctx, c.Task, api.Rerun{Step: c.Step, KeepLater: c.KeepLater})
	return printStatus(s, &task, err)
}

// jsonOrText returns valid JSON as it is, and anything else as a text.
func jsonOrText(argument string) json.RawMessage {
	if json.Valid([]byte(argument)) {
		return json.RawMessage(argument)
	}
	return jsonValue(argument)
}

// printStatus prints the status of a task after a change, unless that has failed.
func printStatus(s *session, task *api.Task, err error) error {
	if err == nil {
		_, err = fmt.Fprintf(s.Stdout, "%s %s\n", task.ID, task.Status)
	}
	return err
}
