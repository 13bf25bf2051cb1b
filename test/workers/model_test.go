package workers

import (
	"cmp"
	"encoding/json"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
)

const (
	randomPrograms = 40
	programDepth   = 4
	randomOrders   = 8 // with crashes, and as many with lags
	orderDepth     = 3
	crashesMax     = 6 // in all programs together, because a worker takes time to start
)

var programSeed = flag.Uint64("seed", 0, "of the random programs; 0: a new one")

// runRandomPrograms runs programs of steps, caught and uncaught errors, parallel branches,
// children, waits and crashes. It checks that no step runs again after it has ended, that no run
// takes another branch than an earlier one, and that each result follows from the stored steps.
//
// A step fails in its first calls, and would succeed later. So one that runs again is noticed.
func runRandomPrograms(s *scene) {
	g := startRandom(s, "run", 4)
	programs, tasks := make([][]any, randomPrograms), make([]api.NewTask, randomPrograms)
	for i := range programs {
		programs[i] = []any{"list", g.program(programDepth), g.program(programDepth)}
		tasks[i].Payload = asJSON(programs[i])
	}
	for i, id := range runToEnd(s, tasks) {
		checkProgram(s, id, programs[i])
	}

	data, _ := os.ReadFile(s.path("notes"))
	notes := strings.Split(string(data), "\n")
	for _, note := range notes {
		if place, ok := strings.CutSuffix(note, " rescued"); ok && slices.Contains(notes, place+" went on") {
			s.t.Fatalf("runs have taken both branches of %s", place)
		}
	}
}

// runRandomOrders runs programs whose branches note a shared counter after each outcome. It checks
// that all runs of a function count alike. The first programs crash. The others have branches that
// lag in the last run.
//
// No library can see when all goroutines or threads of a busy process are at rest. So the worker
// has one place, and Python's runs the function "in loop" with coroutines.
func runRandomOrders(s *scene) {
	g := startRandom(s, "in loop", 1)
	for _, lags := range []bool{false, true} {
		tasks := make([]api.NewTask, randomOrders)
		for i := range tasks {
			gate := g.name()
			g.lagGate = ""
			if lags {
				g.lagGate, g.crashes = gate, crashesMax
			}
			branches := []any{"parallel", g.branches(orderDepth), g.branches(orderDepth)}
			tasks[i].Payload = asJSON([]any{"do", branches, []any{"open", gate}, []any{"sleep", "replay", 1}})
		}
		for i, id := range runToEnd(s, tasks) {
			if task := s.task(id); task.Status != api.TaskCompleted {
				s.t.Fatalf("the task is %s with %+v\nprogram: %s", task.Status, task.Error, tasks[i].Payload)
			}
			checkTurns(s, id, tasks[i].Payload)
		}
	}
}

// checkTurns checks that each run has got the outcomes of a task in their stored order.
func checkTurns(s *scene, id api.TaskID, program []byte) {
	steps, _, err := s.c.Tasks().Steps(s.ctx, id, api.StepList{WithoutResults: true})
	testutil.Must(s.t, err)
	slices.SortFunc(steps, func(a, b api.Step) int {
		return cmp.Or(cmp.Compare(a.Order, b.Order), cmp.Compare(a.EndedAt, b.EndedAt), a.Number-b.Number)
	})
	notes, err := os.ReadFile(s.path("notes"))
	testutil.Must(s.t, err)

	for i, step := range steps[:len(steps)-1] { // the last one is "replay"
		got := regexp.MustCompile(`\["`+step.Name+`",.*`).FindAllString(string(notes), -1)
		want := fmt.Sprintf(`[%q,"turn %d"]`, step.Name, i+1)
		if len(got) < 2 || slices.ContainsFunc(got, func(note string) bool { return note != want }) {
			s.t.Fatalf("the runs have noted %s, want %s at least twice\nprogram: %s\nsteps: %s", got, want, program, asJSON(steps))
		}
	}
}

// startRandom starts a worker for random programs.
func startRandom(s *scene, function string, places int) *generator {
	seed := cmp.Or(*programSeed, rand.Uint64())
	s.t.Logf("-seed %d repeats these programs", seed)
	s.putQueue(`{"max_attempts": 100}`)
	s.d = &datadriven.TestData{Pos: "random programs", Input: fmt.Sprintf(`[{"name": %q}]`, function), CmdArgs: []datadriven.CmdArg{
		{Key: "w"}, {Key: "places", Vals: []string{fmt.Sprint(places)}}, {Key: "restart", Vals: []string{"true"}}}}
	s.startWorker()
	return &generator{Rand: rand.New(rand.NewPCG(seed, 0))}
}

// runToEnd submits tasks, and waits until their runs have ended.
func runToEnd(s *scene, tasks []api.NewTask) (ids []api.TaskID) {
	submitted, err := s.c.Tasks().Submit(s.ctx, s.queue, tasks)
	testutil.Must(s.t, err)
	for i, one := range submitted {
		s.eventually(fmt.Sprintf("the end of %s", tasks[i].Payload), func() bool {
			run, err := s.c.Tasks().Run(s.ctx, one.TaskID, 100*time.Millisecond)
			testutil.Must(s.t, err)
			if i := slices.IndexFunc(run.Tasks, func(t api.Task) bool { return t.Parked }); i >= 0 {
				s.t.Fatalf("a task is parked: %+v", run.Tasks[i].Error)
			}
			return run.Status.Terminal()
		})
		ids = append(ids, one.TaskID)
	}
	return ids
}

type generator struct {
	*rand.Rand
	names, crashes int
	lagGate        string // lets some branches lag once it is open; empty: none do
}

func (g *generator) name() string {
	g.names++
	return fmt.Sprint("n", g.names)
}

// branches returns a program in which no error ends a branch.
func (g *generator) branches(depth int) []any {
	part := func() []any { return g.branches(depth - 1) }
	if depth > 0 {
		switch g.IntN(6) {
		case 0, 1, 2:
			return []any{"list", part(), part()}
		case 3:
			return []any{"parallel", part(), part()}
		case 4:
			return []any{"limit", 2, part(), part(), part()}
		}
	}

	name := g.name()
	var lag any
	if g.lagGate != "" && g.IntN(3) == 0 {
		lag = []any{"if", g.lagGate, []any{"pause", 20}, nil}
	}
	leaf := []any{"call", name, name}
	if g.IntN(8) > 0 {
		leaf = []any{"rescue", g.leaf(name), nil}
	}
	return []any{"do", lag, leaf, []any{"show", []any{"list", name, []any{"next", "turn"}}}}
}

func (g *generator) program(depth int) []any {
	name := g.name()
	part := func() []any { return g.program(depth - 1) }
	if depth == 0 {
		return g.leaf(name)
	}
	switch g.IntN(10) {
	case 0, 1:
		return []any{"list", part(), part(), part()}
	case 2, 3:
		return []any{"parallel", part(), part()}
	case 4, 5, 6:
		return []any{"rescue", []any{"list", part(), []any{"note", name + " went on"}}, []any{"list", []any{"note", name + " rescued"}, part()}}
	case 7:
		return []any{"call", name, part()}
	}
	return g.leaf(name)
}

func (g *generator) leaf(name string) []any {
	switch g.IntN(15) {
	case 0, 1, 2:
		return []any{"sleep", name, 1 + g.IntN(20)}
	case 3:
		return []any{"ask", name, map[string]any{"name": name, "timeout_ms": 1 + g.IntN(20)}}
	}
	work := []any{"pause", g.IntN(3) * 5}
	if g.crashes < crashesMax && g.IntN(30) == 0 {
		g.crashes++
		work = []any{"once", name + " crashed", []any{"do", []any{"crash"}, []any{"hang"}}}
	}
	failures := []int{0, 0, 0, 1, 1, 2}[g.IntN(6)]
	return []any{"step", name, map[string]int{"retries": g.IntN(3), "backoff_ms": 1}, work, []any{"flaky", name, failures}}
}

// verdict is how a part of a program has ended, according to the stored steps.
type verdict int

const (
	returned   verdict = iota
	unfinished         // a parallel branch has failed before
	raised
)

// checkProgram compares a task that has ended with what its program makes of its stored steps.
func checkProgram(s *scene, id api.TaskID, program []any) {
	steps, _, err := s.c.Tasks().Steps(s.ctx, id, api.StepList{})
	testutil.Must(s.t, err)
	m := model{s, map[string]api.Step{}}
	for _, step := range steps {
		m.steps[step.Name] = step
	}
	value, end := m.evaluate(program)
	switch task := s.task(id); {
	case task.Status == api.TaskCancelled: // a child whose parent has failed
	case task.Status == api.TaskCompleted && end == returned && string(asJSON(task.Result)) == string(asJSON(value)):
	case task.Status == api.TaskFailed && end == raised && m.steps[task.Error.Step].Status == api.StepFailed:
	default:
		s.t.Fatalf("the task is %s with %s %+v, expected %s (verdict %d)\nprogram: %s\nsteps: %s",
			task.Status, task.Result, task.Error, asJSON(value), end, asJSON(program), asJSON(steps))
	}
}

type model struct {
	s     *scene
	steps map[string]api.Step
}

func (m model) evaluate(program []any) (value any, end verdict) {
	switch op := program[0]; op {
	case "note":
		return program[1], returned
	case "list", "parallel":
		var values []any
		for _, part := range program[1:] {
			value, partEnd := m.evaluate(part.([]any))
			values, end = append(values, value), max(end, partEnd)
			if op == "list" && end != returned {
				break
			}
		}
		return values, end
	case "rescue":
		if value, end = m.evaluate(program[1].([]any)); end == raised {
			return m.evaluate(program[2].([]any))
		}
		return value, end
	}
	step, stored := m.steps[program[1].(string)]
	if !stored || !step.Status.Ended() {
		return nil, unfinished
	}
	switch step.Kind {
	case api.StepTask:
		checkProgram(m.s, step.TaskID, program[2].([]any))
	case api.StepFunction:
		m.checkCalls(step, program[2].(map[string]int)["retries"])
	default:
	}
	if step.Status == api.StepFailed {
		return nil, raised
	}
	return step.Result, returned
}

// checkCalls checks that a step has stored the outcome of its last call.
func (m model) checkCalls(step api.Step, retries int) {
	calls, _ := os.ReadFile(m.s.path(step.Name))
	isLast := string(step.Result) == fmt.Sprint(len(calls)) && step.Failures <= retries
	if step.Status == api.StepFailed {
		isLast = strings.HasSuffix(step.Error.Message, fmt.Sprint("call ", len(calls))) && step.Failures == retries+1
	}
	if !isLast {
		m.s.t.Fatalf("a step with %d retries had %d calls, but is %s", retries, len(calls), asJSON(step))
	}
}

func asJSON(value any) []byte {
	data, _ := json.Marshal(value) // cannot fail for programs and steps
	return data
}
