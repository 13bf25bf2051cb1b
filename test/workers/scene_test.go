package workers

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/test/testserver"
)

// commands are what a scenario can do. Arguments without a value are the labels of tasks, unless a
// command says that they name something else.
var commands = map[string]func(*scene){
	"queue":      (*scene).configureQueue,
	"worker":     (*scene).startWorker,
	"kill":       (*scene).killWorker,
	"terminate":  (*scene).terminateWorker,
	"exit":       (*scene).awaitExit,
	"open":       (*scene).openGate,
	"close":      (*scene).closeGate,
	"notes":      (*scene).showNotes,
	"submit":     (*scene).submit,
	"await":      (*scene).await,
	"waiting":    (*scene).awaitWaiting,
	"result":     (*scene).showResults,
	"attempts":   (*scene).showAttempts,
	"gap":        (*scene).checkGap,
	"steps":      (*scene).showSteps,
	"progress":   (*scene).showProgress,
	"error":      (*scene).checkError,
	"logs":       (*scene).showLogs,
	"printed":    (*scene).showPrinted,
	"answer":     (*scene).answer,
	"read":       (*scene).readStream,
	"run":        (*scene).showRun,
	"cancel-run": (*scene).cancelRun,
	"redrive":    (*scene).redrive,
	"rerun":      (*scene).rerun,
	"send":       (*scene).send,
	"questions":  (*scene).showQuestions,
	"versions":   (*scene).showVersions,
	"parked":     (*scene).awaitParked,
}

// scene is a running scenario. It has a queue and a folder of its own.
type scene struct {
	t       *testing.T
	ctx     context.Context
	c       *client.Client
	url     string
	queue   string
	dir     string
	command []string // starts a worker

	workers map[string]*workerProcess
	tasks   map[string][]api.TaskID // by label
	read    map[api.TaskID]uint64   // the last event that was read from each stream

	// The current command, and its output so far.
	d   *datadriven.TestData
	out strings.Builder
}

type workerProcess struct {
	*testserver.Process
	env     []string
	restart bool // after a crash, as a supervisor does
}

func newScene(t *testing.T, name, url string, c *client.Client, command []string) *scene {
	ctx, cancel := context.WithTimeout(t.Context(), testutil.Timeout)
	s := &scene{t: t, ctx: ctx, c: c, url: url, queue: name, dir: t.TempDir(), command: command,
		workers: map[string]*workerProcess{}, tasks: map[string][]api.TaskID{}, read: map[api.TaskID]uint64{}}
	t.Cleanup(func() {
		cancel()
		for _, w := range s.workers {
			w.Kill()
		}
		showAfterFailure(t, s.path("workers.log"))
	})
	s.putQueue("{}")
	return s
}

// do runs one command and returns its output, in which labels replace the ids of tasks.
func (s *scene) do(t *testing.T, d *datadriven.TestData) string {
	command := commands[d.Cmd]
	if command == nil {
		d.Fatalf(t, "unknown command %q", d.Cmd)
	}
	s.d = d
	s.out.Reset()
	command(s)
	out := s.out.String()
	for label, ids := range s.tasks {
		out = strings.ReplaceAll(out, ids[0].String(), "<"+label+">")
	}
	return out
}

// configureQueue changes the settings of the queue to the JSON in the input.
func (s *scene) configureQueue() { s.putQueue(s.d.Input) }

func (s *scene) putQueue(changes string) {
	config := api.DefaultQueueConfig()
	config.Backoff.InitialMS = 10
	config.Routing.VectorSize = 256 // the model that needs no download
	testutil.Must(s.t, json.Unmarshal([]byte(changes), &config))
	testutil.Must(s.t, s.c.Queues().Put(s.ctx, s.queue, config))
}

// startWorker starts the named worker with places=N and version=, and waits until the server knows
// the name. The input lists its functions as JSON; by default it has one called "run". With
// restart=true, the worker is started again whenever it ends.
func (s *scene) startWorker() {
	name := s.names()[0]
	config := workerConfig{URL: s.url, Queue: s.queue, Name: s.queue + "-" + name, Dir: s.dir, Places: s.number("places", 1),
		Version: cmp.Or(s.arg("version"), "1")}
	testutil.Must(s.t, json.Unmarshal([]byte(cmp.Or(s.d.Input, `[{"name": "run"}]`)), &config.Functions))
	data, err := json.Marshal(config)
	testutil.Must(s.t, err)
	w := &workerProcess{env: []string{configVariable + "=" + string(data), "TMPDIR=" + s.dir}, restart: s.arg("restart") == "true"}
	w.Process = start(s.t, s.path("workers.log"), w.env, s.command...)
	s.workers[name] = w
	s.eventually("the worker", func() bool {
		_, err := s.c.Agents().Get(s.ctx, config.Name)
		return err == nil
	})
}

// killWorker sends SIGKILL to the named worker.
func (s *scene) killWorker() {
	s.workers[s.names()[0]].Kill()
	delete(s.workers, s.names()[0])
}

// terminateWorker sends SIGTERM to the named worker.
func (s *scene) terminateWorker() {
	testutil.Must(s.t, s.workers[s.names()[0]].Cmd.Process.Signal(syscall.SIGTERM))
}

// awaitExit waits until the named worker has ended.
func (s *scene) awaitExit() {
	w := s.workers[s.names()[0]]
	testutil.Receive(s.t, "the end of the worker", w.Exited)
	delete(s.workers, s.names()[0])
	s.say("%s", w.Cmd.ProcessState)
}

// openGate opens the named gate.
func (s *scene) openGate() { testutil.Must(s.t, os.WriteFile(s.path(s.names()[0]), nil, 0o600)) }

// closeGate closes the named gate.
func (s *scene) closeGate() { testutil.Must(s.t, os.Remove(s.path(s.names()[0]))) }

// showNotes prints the notes of all workers, after waiting for count=N of them. With sorted=true,
// their order does not matter.
func (s *scene) showNotes() {
	var notes []string
	s.eventually("notes", func() bool {
		data, _ := os.ReadFile(s.path("notes"))
		notes = slices.Collect(strings.Lines(string(data)))
		return len(notes) >= s.number("count", 0)
	})
	if s.arg("sorted") == "true" {
		slices.Sort(notes)
	}
	s.out.WriteString(strings.Join(notes, ""))
}

// submit submits count=N tasks with the script in the input. It also takes type=, text=, timeout=
// in seconds, key= for fairness, and after= with the label of tasks on which they depend.
func (s *scene) submit() {
	task := api.NewTask{Payload: []byte(s.d.Input), Type: s.arg("type"), Text: s.arg("text"),
		TimeoutSeconds: s.number("timeout", 0), FairnessKey: s.arg("key"), DependsOn: s.tasks[s.arg("after")]}
	submitted, err := s.c.Tasks().Submit(s.ctx, s.queue, slices.Repeat([]api.NewTask{task}, s.number("count", 1)))
	testutil.Must(s.t, err)
	label := s.names()[0]
	for _, one := range submitted {
		testutil.Must(s.t, one.Err)
		s.tasks[label] = append(s.tasks[label], one.TaskID)
	}
}

// await waits until tasks have a status=.
func (s *scene) await() {
	s.each(func(id api.TaskID) string {
		s.awaitStatus(id, s.arg("status"))
		return ""
	})
}

// awaitWaiting waits until tasks have a step= and hold no worker.
func (s *scene) awaitWaiting() {
	s.each(func(id api.TaskID) string {
		s.eventually("the step", func() bool {
			steps, _, err := s.c.Tasks().Steps(s.ctx, id, api.StepList{WithoutResults: true})
			testutil.Must(s.t, err)
			return slices.ContainsFunc(steps, func(step api.Step) bool { return step.Name == s.arg("step") })
		})
		s.awaitStatus(id, "blocked")
		return ""
	})
}

// showResults waits for tasks and prints how they have ended. code=any hides the code of an error,
// and step=true adds its step.
func (s *scene) showResults() {
	const shownBytesMax = 200
	s.each(func(id api.TaskID) string {
		task := s.awaitTask(id, "the end", func(t api.Task) bool { return t.Status.Terminal() })
		switch {
		case task.Status == api.TaskCompleted && len(task.Result) > shownBytesMax:
			return fmt.Sprintf("completed with %d bytes", len(task.Result))
		case task.Status == api.TaskCompleted:
			return "completed " + cmp.Or(string(task.Result), "null")
		case task.Status != api.TaskFailed:
			return task.Status.String()
		}
		text := "failed"
		if s.arg("code") != "any" {
			text += " with " + task.Error.Code
		}
		if s.arg("step") == "true" {
			text += fmt.Sprintf(" in step %q", task.Error.Step)
		}
		return text
	})
}

// showAttempts prints the outcomes of the attempts of tasks. With codes=true, it adds their errors.
func (s *scene) showAttempts() {
	s.each(func(id api.TaskID) string {
		var outcomes []string
		for _, a := range s.task(id).Attempts {
			if a.Error != nil && s.arg("codes") == "true" {
				a.Outcome += api.AttemptOutcome(" with " + a.Error.Code)
			}
			outcomes = append(outcomes, string(a.Outcome))
		}
		return cmp.Or(strings.Join(outcomes, ", "), "none")
	})
}

// checkGap checks that the last attempt of a task has started at least ms=N after the first attempt
// of the task since=.
func (s *scene) checkGap() {
	first, attempts := s.task(s.tasks[s.arg("since")][0]).Attempts[0], s.task(s.id()).Attempts
	if gap := int(attempts[len(attempts)-1].StartedAt - first.StartedAt); gap < s.number("ms", 0) {
		s.say("only %d ms", gap)
	}
}

// showSteps prints the steps of a task, sorted by name, after waiting for count=N of them.
func (s *scene) showSteps() {
	var steps []api.Step
	s.eventually("steps", func() bool {
		var err error
		steps, _, err = s.c.Tasks().Steps(s.ctx, s.id(), api.StepList{WithoutResults: true})
		testutil.Must(s.t, err)
		return len(steps) >= s.number("count", 0)
	})
	slices.SortFunc(steps, func(a, b api.Step) int { return cmp.Compare(a.Name, b.Name) })
	for _, step := range steps {
		details := ""
		if step.Failures > 0 {
			details += fmt.Sprintf(" after %d failures", step.Failures)
		}
		if step.ClaimedBy != "" {
			details += " by " + step.ClaimedBy
		}
		s.say("%s: %s %s in attempt %d%s", step.Name, step.Kind, step.Status, step.Attempt, details)
	}
}

// showProgress waits until a task has a progress, and prints it.
func (s *scene) showProgress() {
	s.say("%s", s.awaitTask(s.id(), "progress", func(t api.Task) bool { return t.Progress != nil }).Progress)
}

// checkError checks that the error of a task contains message= and traceback=.
func (s *scene) checkError() {
	e := s.task(s.id()).Error
	if e == nil || !strings.Contains(e.Message, s.arg("message")) || !strings.Contains(e.Traceback, s.arg("traceback")) {
		s.say("%+v", e)
	}
}

// showLogs prints the log lines of a task that contain with=. Libraries may add lines of their own.
func (s *scene) showLogs() {
	logs, err := s.c.Tasks().Logs(s.ctx, s.id())
	testutil.Must(s.t, err)
	for _, line := range logs.Lines {
		if strings.Contains(line.Log, s.arg("with")) {
			s.say("attempt %d, step %q, %s: %s", line.Attempt, line.Step, line.Level, line.Log)
		}
	}
}

// showPrinted prints the groups of each match of a regular expression, the input, in the workers'
// own log.
func (s *scene) showPrinted() {
	log, err := os.ReadFile(s.path("workers.log"))
	testutil.Must(s.t, err)
	for _, match := range regexp.MustCompile(s.d.Input).FindAllStringSubmatch(string(log), -1) {
		s.say("%s", strings.Join(match[1:], " "))
	}
}

// answer waits for a question, prints it, and answers it with the input; times=N repeats that. It
// takes the name= of the question, and by=.
func (s *scene) answer() {
	for range s.number("times", 1) {
		task := s.awaitStatus(s.id(), "input_required")
		if s.arg("name") == "" {
			s.say("%s", task.Questions[0].Question)
		}
		answer := api.Answer{Response: []byte(s.d.Input), Name: s.arg("name"), Attempt: task.Attempt, By: s.arg("by")}
		if _, err := s.c.Tasks().GiveInput(s.ctx, task.ID, answer); err != nil {
			s.say("refused: %v", api.KindOf(err))
		}
	}
}

// showQuestions waits until a task has count=N questions, and prints them, sorted by name.
func (s *scene) showQuestions() {
	questions := s.awaitTask(s.id(), "questions", func(t api.Task) bool {
		return t.Status == api.TaskInputRequired && len(t.Questions) >= s.number("count", 1)
	}).Questions
	slices.SortFunc(questions, func(a, b api.Question) int { return cmp.Compare(a.Name, b.Name) })
	for _, q := range questions {
		s.say("%s: %s %v", q.Name, q.Question, q.Choices)
	}
}

// send sends the input to tasks, with a topic=.
func (s *scene) send() {
	s.each(func(id api.TaskID) string {
		_, err := s.c.Tasks().Send(s.ctx, id, api.TaskMessage{Message: []byte(s.d.Input), Topic: s.arg("topic")})
		testutil.Must(s.t, err)
		return ""
	})
}

// rerun runs a task again from a step=.
func (s *scene) rerun() {
	_, err := s.c.Tasks().Rerun(s.ctx, s.id(), api.Rerun{Step: s.arg("step")})
	testutil.Must(s.t, err)
}

// awaitParked waits until a task is parked, and prints why.
func (s *scene) awaitParked() {
	task := s.awaitTask(s.id(), "parking", func(t api.Task) bool { return t.Parked })
	s.say("%s in step %q", task.Error.Code, task.Error.Step)
}

// showVersions prints the versions of the tasks in the run of a task.
func (s *scene) showVersions() {
	run, err := s.c.Tasks().Run(s.ctx, s.id(), 0)
	testutil.Must(s.t, err)
	for _, task := range run.Tasks {
		s.say("%s", task.Version)
	}
}

// readStream connects to the stream of a task, continues after the last event that it has read, and
// disconnects after events=N or at the end. It prints consecutive numbers as a range. With
// run=true, it reads the stream of the task's run.
func (s *scene) readStream() {
	var events []api.StreamEvent
	errEnough := errors.New("enough")
	stream := s.c.Tasks().Stream
	if s.arg("run") == "true" {
		stream = s.c.Tasks().RunStream
	}
	err := stream(s.ctx, s.id(), s.read[s.id()], func(e api.StreamEvent) error {
		s.read[s.id()] = e.ID
		if events = append(events, e); len(events) == s.number("events", 0) {
			return errEnough
		}
		return nil
	})
	if !errors.Is(err, errEnough) {
		testutil.Must(s.t, err)
	}
	follows := func(a, b api.StreamEvent) bool {
		n, err := strconv.Atoi(string(a.Chunk))
		return err == nil && string(b.Chunk) == strconv.Itoa(n+1) && a.Step == b.Step && a.Attempt == b.Attempt && a.TaskID == b.TaskID
	}
	for i := 0; i < len(events); i++ {
		switch e := events[i]; e.Type {
		case api.StreamChunk:
			for i+1 < len(events) && follows(events[i], events[i+1]) {
				i++
			}
			s.say("chunks %s to %s of step %q in attempt %d", e.Chunk, events[i].Chunk, e.Step, e.Attempt)
		case api.StreamAttempt:
			s.say("attempt %d starts step %q over", e.Attempt, e.Step)
		case api.StreamQuestion:
			s.say("question %q", e.Step)
		default:
			s.say("%s %s", e.Type, e.Status)
		}
	}
}

// showRun waits for the end of the run of a task, and prints the run as a tree.
func (s *scene) showRun() {
	var run api.Run
	s.eventually("the end of the run", func() bool {
		var err error
		run, err = s.c.Tasks().Run(s.ctx, s.id(), time.Second)
		testutil.Must(s.t, err)
		return run.Status.Terminal()
	})
	s.say("run %s: %s", run.ID, run.Status)
	var show func(parent api.TaskID, indent string)
	show = func(parent api.TaskID, indent string) {
		for _, task := range run.Tasks {
			if task.ParentID == parent {
				s.say("%s- %s", indent, task.Status)
				show(task.ID, indent+"  ")
			}
		}
	}
	show(api.TaskID{}, "")
}

// cancelRun cancels the run of a task.
func (s *scene) cancelRun() {
	_, err := s.c.Tasks().CancelRun(s.ctx, s.id())
	testutil.Must(s.t, err)
}

// redrive retries a failed task.
func (s *scene) redrive() {
	_, err := s.c.Tasks().Redrive(s.ctx, s.queue, []api.TaskID{s.id()})
	testutil.Must(s.t, err)
}

// each prints what describe says about the labelled tasks. It prints equal lines of a label once.
func (s *scene) each(describe func(api.TaskID) string) {
	for _, label := range s.names() {
		if len(s.tasks[label]) == 0 {
			s.d.Fatalf(s.t, "no task has the label %q", label)
		}
		var lines []string
		for _, id := range s.tasks[label] {
			lines = append(lines, describe(id))
		}
		for _, line := range slices.Compact(lines) {
			if line != "" {
				s.say("%s: %s", label, line)
			}
		}
	}
}

func (s *scene) awaitStatus(id api.TaskID, status string) api.Task {
	return s.awaitTask(id, status, func(t api.Task) bool { return t.Status.String() == status })
}

// awaitTask returns a task once a condition holds. It fails if the task ends before.
func (s *scene) awaitTask(id api.TaskID, what string, holds func(api.Task) bool) (task api.Task) {
	s.eventually(what, func() bool {
		if task = s.task(id); !holds(task) && task.Status.Terminal() {
			s.d.Fatalf(s.t, "waited for %s, but the task is %s: %s %+v", what, task.Status, api.Excerpt(task.Result), task.Error)
		}
		return holds(task)
	})
	return task
}

// eventually waits for a condition, and supervises the workers meanwhile.
func (s *scene) eventually(what string, holds func() bool) {
	testutil.Eventually(s.t, s.d.Pos+": "+what, func() bool {
		if holds() {
			return true
		}
		for name, w := range s.workers {
			if w.Running() {
				continue
			}
			if !w.restart {
				s.d.Fatalf(s.t, "waited for %s, but the worker %s has ended: %s", what, name, w.Cmd.ProcessState)
			}
			w.Process = start(s.t, s.path("workers.log"), w.env, s.command...)
		}
		return false
	})
}

func (s *scene) task(id api.TaskID) api.Task {
	task, err := s.c.Tasks().Get(s.ctx, id)
	if err != nil {
		s.d.Fatalf(s.t, "%v", err)
	}
	return task
}

// id returns the task with the label in the first argument.
func (s *scene) id() api.TaskID { return s.tasks[s.names()[0]][0] }

// names returns the arguments without a value.
func (s *scene) names() (names []string) {
	for _, arg := range s.d.CmdArgs {
		if len(arg.Vals) == 0 {
			names = append(names, arg.Key)
		}
	}
	return names
}

// arg returns the value of an argument, or "". A value with spaces is written in parentheses.
func (s *scene) arg(key string) string {
	arg, _ := s.d.Arg(key)
	return strings.Join(arg.Vals, " ")
}

func (s *scene) number(key string, otherwise int) int {
	s.d.MaybeScanArgs(s.t, key, &otherwise)
	return otherwise
}

func (s *scene) path(name string) string { return filepath.Join(s.dir, name) }

func (s *scene) say(format string, args ...any) { fmt.Fprintf(&s.out, format+"\n", args...) }
