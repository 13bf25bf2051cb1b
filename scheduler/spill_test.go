package scheduler

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/vectord/vectord/api"
)

// TestReplicasSpillDifferently uses a server without memory at random. Replicas with other limits
// then apply its log in random batches, and must end with the same rows and the same tasks.
func TestReplicasSpillDifferently(t *testing.T) {
	seed := rand.Uint64()
	t.Logf("seed %d", seed)

	for _, budget := range []int{defaultBounds.command, 600} {
		u := &randomUser{harness: newHarness(t), random: rand.New(rand.NewPCG(seed, uint64(budget)))}
		defer u.close()
		u.memoryLimit = noMemory
		u.limit(budget)
		u.reopen()

		u.configure()
		u.agent("a", 1_000, "q")
		u.agent("b", 1_000, "q")
		u.ids = append(u.ids, u.accepted("q", api.NewTask{}))

		for range 500 {
			u.act()
			u.checkFootprint()
			u.checkOffspring()
		}

		const someMemory = 20_000 * wholeShare
		for _, limit := range []int64{0, noMemory, someMemory} {
			u.compareWithReplica(limit)
		}
	}
}

// randomUser makes random requests. Many do not suit their tasks, so it ignores refusals.
type randomUser struct {
	*harness
	random *rand.Rand
	ids    []api.TaskID
	held   []api.Task // some of these leases may be lost
}

var randomSteps = []string{"function 1", "function 2", "sleep", "child 1", "child 2", "question", "message"}

func (u *randomUser) act() {
	tasks := u.s.Tasks()
	newest := u.ids[max(0, len(u.ids)-10):]
	id := oneOf(u.random, oneOf(u.random, u.ids, newest)...)

	switch n := u.random.IntN(50); {
	case n < 1:
		_, _ = tasks.Cancel(background, id)
	case n < 2:
		_, _ = tasks.CancelRun(background, id)
	case n < 3:
		_, _ = u.s.Router().Reassign(background, id, "a")
	case n < 5:
		_, _ = tasks.Send(background, id, api.TaskMessage{Topic: "news", Message: []byte(`1`)})
	case n < 7:
		_, _ = tasks.Redrive(background, "q", []api.TaskID{id})
	case n < 10:
		_, _ = tasks.Rerun(background, id, api.Rerun{Step: oneOf(u.random, randomSteps...), KeepLater: oneOf(u.random, true, false)})
	case n < 12:
		_, _ = tasks.GiveInput(background, id, api.Answer{Response: []byte(`true`)})
	case n < 14:
		u.changeFrom(id)
	case n < 16:
		u.pass(u.random.Int64N(5_000))
	case n < 17:
		oneOf(u.random, u.configure, u.reopen)()
	case n < 22:
		u.submitOne(id)
	case n < 32:
		u.leaseSome()
	default:
		u.endAttempt()
	}
}

func (u *randomUser) configure() {
	u.queue("q", func(c *api.QueueConfig) {
		c.Routing.AffinityWaitMS = 0
		c.IndexFields = oneOf(u.random, nil, []string{"payload.user", "fairness_key"})
	})
}

func (u *randomUser) newTask() api.NewTask {
	return api.NewTask{
		Payload:     fmt.Appendf(nil, `{"user":%d}`, u.random.IntN(2)),
		FairnessKey: oneOf(u.random, "", "", "tenant"),
		DelayMS:     oneOf[int64](u.random, 0, 0, 0, 3_000),
		Deadline:    oneOf(u.random, 0, 0, 0, api.Timestamp(u.now+20_000)),
	}
}

func (u *randomUser) submitOne(dependency api.TaskID) {
	n := u.newTask()
	n.DependsOn = oneOf(u.random, nil, nil, nil, []api.TaskID{dependency})

	out, err := u.s.Tasks().SubmitEach(background, "q", []api.NewTask{n})
	if err == nil && out[0].Err == nil {
		u.ids = append(u.ids, out[0].TaskID)
	}
}

func (u *randomUser) changeFrom(id api.TaskID) {
	c := oneOf(u.random,
		api.TaskChange{Action: api.UpdateTasks, Priority: new(u.random.IntN(9))},
		api.TaskChange{Action: api.UpdateTasks, RunAt: api.Timestamp(u.now + 1_000)},
		api.TaskChange{Action: api.UpdateTasks, Payload: []byte(`{"user":7}`)},
		api.TaskChange{Action: api.RedriveTasks},
		api.TaskChange{Action: api.DeleteTasks, Select: api.TaskScroll{Status: []api.TaskStatus{api.TaskCompleted}}},
		api.TaskChange{Action: api.AbandonTasks, Select: api.TaskScroll{Status: []api.TaskStatus{api.TaskBlocked}}},
	)
	c.Select.Queue, c.Select.After = "q", id
	_, _ = u.s.Tasks().Change(background, c)
}

func (u *randomUser) leaseSome() {
	for _, task := range u.lease(oneOf(u.random, "a", "b"), 2) {
		u.held = append(u.held, task)
		if !slices.Contains(u.ids, task.ID) {
			u.ids = append(u.ids, task.ID)
		}
	}
}

// endAttempt stores a step of a leased task, and ends its attempt.
func (u *randomUser) endAttempt() {
	if len(u.held) == 0 {
		return
	}
	at := u.random.IntN(len(u.held))
	task := u.held[at]
	u.held = slices.Delete(u.held, at, at+1)

	step := u.newStep()
	output := []api.Output{{Chunk: []byte(`"chunk"`)}, {Log: "line"}}
	u.under(task, api.TaskCall{Kind: api.CallHeartbeat, Steps: []api.NewStep{step}, Output: oneOf(u.random, nil, output)})

	failure := api.TaskError{Code: "down", Message: fmt.Sprint(u.index)}
	other := oneOf(u.random,
		api.TaskCall{Kind: api.CallComplete, Result: []byte(`3`)},
		api.TaskCall{Kind: api.CallComplete, Effects: api.Effects{Tasks: map[string][]api.NewTask{"q": {u.newTask()}}}},
		api.TaskCall{Kind: api.CallFail, Error: failure, Final: oneOf(u.random, true, false)},
		api.TaskCall{Kind: api.CallRelease, NotForMe: oneOf(u.random, true, false)},
		api.TaskCall{Kind: api.CallRelease, DelayMS: 2_000, Error: failure},
		api.TaskCall{Kind: api.CallRelease, Park: true, Error: failure},
		api.TaskCall{Kind: api.CallRequestInput, Request: []byte(`"may I?"`)},
	)
	u.under(task, oneOf(u.random, other, api.TaskCall{Kind: api.CallRelease, WaitFor: []string{step.Name}}))
}

func (u *randomUser) newStep() api.NewStep {
	n := api.NewStep{Name: oneOf(u.random, randomSteps...)}
	switch n.Name {
	case "function 1":
		n.Result = []byte(`"result"`)
	case "function 2":
		n.Error = &api.TaskError{Code: "down"}
	case "sleep":
		n.SleepMS = 4_000
	case "question":
		n.Question, n.TimeoutMS = []byte(`"why?"`), oneOf[int64](u.random, 0, 9_000)
	case "message":
		n.Topic, n.TimeoutMS = "news", oneOf[int64](u.random, 0, 9_000)
	default:
		n.Task = new(u.newTask())
	}
	return n
}

// compareWithReplica applies the log to a replica that restarts now and then.
func (u *randomUser) compareWithReplica(memoryLimit int64) {
	replica := newHarness(u.t)
	defer replica.close()
	replica.bounds, replica.memoryLimit = u.bounds, memoryLimit
	replica.reopen()

	for log := u.log; len(log) > 0; {
		count := min(1+u.random.IntN(12), len(log))
		b := replica.store.NewBatch()
		for _, e := range log[:count] {
			replica.now = e.Time
			_, _, err := replica.s.Apply(b, e, e.Command, nil)
			u.must(err)
		}
		log = log[count:]

		u.must(b.CommitUnsynced())
		replica.s.Committed()()
		replica.checkShared()
		replica.checkFootprint()

		if u.random.IntN(25) == 0 {
			replica.reopen()
		}
	}

	replica.now = u.now
	sameRows(u.t, replica.rows(), u.rows())
	for _, id := range u.ids {
		if got, want := replica.describe(id), u.describe(id); got != want {
			u.t.Fatalf("with a limit of %d bytes, got %s, want %s", memoryLimit, got, want)
		}
	}
}

// describe returns all that readers see of a task, which may be deleted.
func (h *harness) describe(id api.TaskID) string {
	task, err := h.s.Tasks().Get(background, id)
	if err != nil {
		return err.Error()
	}
	task.WaitingReason = ""

	steps, _, stepsErr := h.s.Tasks().Steps(background, id, api.StepList{})
	logs, logsErr := h.s.Tasks().Logs(background, id)

	text, err := json.Marshal([]any{task, steps, logs, fmt.Sprint(stepsErr, logsErr)})
	h.must(err)
	return string(text)
}
