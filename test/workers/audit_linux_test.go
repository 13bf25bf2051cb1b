package workers

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
)

// audit compares what the clients were told, and what the workers have noted, with what the nodes
// have.
func audit(s *site, l *load) {
	points := 0
	for _, w := range l.writers {
		for _, n := range s.nodes {
			auditPoints(s, n, w)
		}
		points += len(w.points)
	}

	notes := readNotes(s)
	stored := map[string]map[string][]api.Task{stepsQueue: endedTasks(s, stepsQueue), tcpQueue: endedTasks(s, tcpQueue)}
	tasks, repeated := 0, 0
	for _, p := range l.producers {
		for _, task := range p.tasks {
			if err := auditTask(stored[p.queue], p.queue, task); err != nil {
				s.t.Errorf("%s, the task %v: %v", task.name, task.id, err)
			}

			again, err := auditSteps(notes[task.name], task.result)
			if err != nil {
				s.t.Errorf("%s, the task %v: %v; its steps and attempts were %v", task.name, task.id, err, notes[task.name])
			}
			tasks, repeated = tasks+1, repeated+again
		}
	}
	s.logf("checked %d writes and %d tasks; %d steps ran again because they were not stored yet", points, tasks, repeated)
}

// auditPoints checks that a node has exactly the acknowledged points of a writer.
func auditPoints(s *site, n *machine, w *writer) {
	rounds := map[api.PointID]int{}
	request := api.ScrollRequest{Limit: 1000, Select: api.Selection{Include: []string{"round"}}}
	for {
		var page api.ScrollPage
		s.require("the points of "+w.part, func(ctx context.Context) (err error) {
			page, err = n.direct.Points().Scroll(ctx, w.part, request)
			return err
		})

		for _, record := range page.Points {
			var payload stamp
			testutil.Must(s.t, json.Unmarshal(record.Payload, &payload))
			rounds[record.ID] = payload.Round
		}
		if page.Next == nil {
			break
		}
		request.Offset = page.Next
	}

	for i, id := range w.points {
		if rounds[id] != i+1 {
			s.t.Errorf("%s has lost the write %d to %s, the point %v", n.name, i+1, w.part, id)
		}
	}
	if got, want := rounds[w.register], len(w.points); got != want {
		s.t.Errorf("%s: the register of %s has the round %d, want %d", n.name, w.part, got, want)
	}
	if got, want := len(rounds), len(w.points)+1; got != want {
		s.t.Errorf("%s: %s has %d points, want %d", n.name, w.part, got, want)
	}
}

// endedTasks waits until all tasks of a queue have ended, and returns them by their payloads.
func endedTasks(s *site, queue string) (byPayload map[string][]api.Task) {
	s.require("the tasks of "+queue+" to end", func(ctx context.Context) error {
		byPayload = map[string][]api.Task{}
		selection := api.TaskScroll{Queue: queue, Limit: api.MaxTaskBatch}
		for {
			tasks, next, err := s.nodes[0].direct.Tasks().Scroll(ctx, selection)
			if err != nil {
				return err
			}

			for _, task := range tasks {
				if !task.Status.Terminal() {
					return fmt.Errorf("the task %v is %v", task.ID, task.Status)
				}
				byPayload[string(task.Payload)] = append(byPayload[string(task.Payload)], task)
			}
			if next == nil {
				return nil
			}
			selection.After = *next
		}
	})
	return byPayload
}

// auditTask checks that a task was submitted once and completed once. Each completion that takes
// effect leaves a follow-up task.
func auditTask(byPayload map[string][]api.Task, queue string, told submitted) error {
	copies := byPayload[string(payloadOf(queue, told.name))]
	if len(copies) != 1 {
		return fmt.Errorf("the queue has it %d times, want once", len(copies))
	}

	task := copies[0]
	if task.ID != told.id || task.Status != api.TaskCompleted {
		return fmt.Errorf("the queue has it as %v, %v with the error %v; want it completed", task.ID, task.Status, task.Error)
	}
	if !bytes.Equal(task.Result, told.result) {
		return fmt.Errorf("its result is %s, but its producer has seen %s", task.Result, told.result)
	}

	if followUps := byPayload[string(asJSON(followUpPrefix+told.name))]; len(followUps) != 1 {
		return fmt.Errorf("it has %d follow-up tasks, want 1", len(followUps))
	}
	return nil
}

// stepRun says that a step of a task has begun to run in an attempt.
type stepRun struct{ step, attempt int }

// readNotes returns the runs of steps by the names of their tasks, in the order of their notes.
func readNotes(s *site) map[string][]stepRun {
	data, err := os.ReadFile(filepath.Join(s.Logs, "notes"))
	testutil.Must(s.t, err)

	punctuation := regexp.MustCompile(`[][',]`) // each language prints a list in its own way
	runs := map[string][]stepRun{}
	for line := range strings.Lines(string(data)) {
		var name string
		var run stepRun
		if _, err := fmt.Sscan(punctuation.ReplaceAllString(line, " "), &name, &run.step, &run.attempt); err != nil {
			s.t.Fatalf("the note %q: %v", line, err)
		}
		runs[name] = append(runs[name], run)
	}
	return runs
}

// auditSteps checks that no step has run again after it was stored. A step may run again if its
// lease has ended before that, and the function returns how often that has happened.
//
// A worker begins a step only when the previous one is stored. So no later attempt may go back to
// an earlier step, and the last run of each step must have given the task its result.
func auditSteps(runs []stepRun, result json.RawMessage) (repeated int, err error) {
	var storedIn []int // the attempt, for each step
	if err := json.Unmarshal(result, &storedIn); err != nil {
		return 0, fmt.Errorf("the result %q: %w", result, err)
	}

	// A worker that has lost its lease may write its note late.
	runs = slices.Clone(runs)
	slices.SortStableFunc(runs, func(a, b stepRun) int { return cmp.Compare(a.attempt, b.attempt) })

	var lastIn []int
	for _, run := range runs {
		current := len(lastIn) - 1
		switch {
		case run.step == current+1:
			lastIn = append(lastIn, run.attempt)
		case run.step == current && run.attempt > lastIn[current]:
			lastIn[current] = run.attempt
			repeated++
		case run.step == current:
			return 0, fmt.Errorf("step %d has run twice in attempt %d", run.step, run.attempt)
		default:
			return 0, fmt.Errorf("step %d has run after step %d", run.step, current)
		}
	}

	if !slices.Equal(lastIn, storedIn) {
		return 0, fmt.Errorf("the steps have last run in the attempts %v, but have the results of %v", lastIn, storedIn)
	}
	return repeated, nil
}

func TestAuditOfSteps(t *testing.T) {
	f := func(result, want string, runs ...stepRun) {
		t.Helper()
		repeated, err := auditSteps(runs, json.RawMessage(result))
		if got := fmt.Sprint(repeated, err); !strings.Contains(got, want) {
			t.Errorf("%v with the result %s: got %q, want %q in it", runs, result, got, want)
		}
	}
	f("[1,1]", "0 <nil>", stepRun{0, 1}, stepRun{1, 1})
	f("[1,2]", "1 <nil>", stepRun{0, 1}, stepRun{1, 1}, stepRun{1, 2})
	f("[1,2]", "1 <nil>", stepRun{0, 1}, stepRun{1, 2}, stepRun{1, 1})
	f("[1]", "twice in attempt 1", stepRun{0, 1}, stepRun{0, 1})
	f("[2,2]", "step 0 has run after step 1", stepRun{0, 1}, stepRun{1, 1}, stepRun{0, 2}, stepRun{1, 2})
	f("[1]", "the results of [1]", stepRun{0, 1}, stepRun{0, 2})
	f("[1,1]", "the results of [1 1]", stepRun{0, 1})
}
