package crash

import (
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/internal/testutil"
)

// leaseInput is a call about one task. It may name the lease of another agent.
type leaseInput struct {
	task  api.TaskID
	kind  leaseKind
	agent int
	lease api.LeaseID // unused for taskLeased and agentLeft
}

type leaseKind int

const (
	taskLeased leaseKind = iota
	taskHeartbeat
	taskReleased
	taskCompleted
	agentLeft // ends all leases of the agent
)

// leaseOutput is the answer to a call.
type leaseOutput struct {
	answer leaseAnswer
	lease  api.LeaseID // only for taskLeased
}

type leaseAnswer int

const (
	answerYes leaseAnswer = iota
	answerNo
	answerNone // no answer: the call may or may not have taken effect
)

// leaseState is the state of a task under the rules of leases. A task has at most one holder. Only
// a call of the holder, or the holder's departure, ends the lease. Lease ids increase. A completed
// task never changes. Leases last longer than the test, so none expires.
type leaseState struct {
	agent int         // agent that holds the task; 0: none
	lease api.LeaseID // 0 if no agent was told the id
	last  api.LeaseID
	done  api.LeaseID // lease under which the task was completed
}

var leaseModel = porcupine.NondeterministicModel{
	Partition: func(ops []porcupine.Operation) [][]porcupine.Operation {
		byTask := map[api.TaskID][]porcupine.Operation{}
		for _, op := range ops {
			task := op.Input.(leaseInput).task
			byTask[task] = append(byTask[task], op)
		}
		return slices.Collect(maps.Values(byTask))
	},
	Init: func() []any { return []any{leaseState{}} },
	Step: func(state, input, output any) []any {
		s, in, out := state.(leaseState), input.(leaseInput), output.(leaseOutput)
		// Whether the call can take effect, and the state afterwards.
		after, could := s, s.agent != 0 && s.lease == in.lease
		switch in.kind {
		case taskLeased:
			could = s.agent == 0 && s.done == 0 && (out.answer == answerNone || out.lease > s.last)
			after = leaseState{agent: in.agent, lease: out.lease, last: max(s.last, out.lease)}
		case taskReleased:
			after = leaseState{last: s.last}
		case taskCompleted:
			could = could || s.done == in.lease // repeating a completion succeeds
			after = leaseState{last: s.last, done: in.lease}
		case agentLeft:
			could = true
			if s.agent == in.agent {
				after = leaseState{last: s.last}
			}
		}
		switch {
		case out.answer == answerNone && could:
			return []any{s, after}
		case out.answer == answerNone, out.answer == answerNo && !could:
			return []any{s}
		case out.answer == answerYes && could:
			return []any{after}
		}
		return nil
	},
}

// leaseHistory records the calls of the agents and the answers.
type leaseHistory struct {
	start time.Time
	tasks []api.TaskID

	mu   sync.Mutex // guards the fields below
	ops  []porcupine.Operation
	seen []leaseInput // leases that were granted
}

func (h *leaseHistory) note(agent int, in leaseInput, out leaseOutput, call time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.ops = append(h.ops, porcupine.Operation{ClientId: agent, Input: in, Output: out, Call: call.Nanoseconds(),
		Return: time.Since(h.start).Nanoseconds()})
	if in.kind == taskLeased && out.answer == answerYes {
		h.seen = append(h.seen, leaseInput{task: in.task, lease: out.lease})
	}
}

func (h *leaseHistory) calls() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.ops)
}

// some returns a granted lease, usually one of the latest.
func (h *leaseHistory) some(random *rand.Rand) (in leaseInput, ok bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.seen) == 0 {
		return in, false
	}
	return h.seen[len(h.seen)-1-random.IntN(min(len(h.seen), 2*leaseAgents))], true
}

const (
	leaseAgents = 5
	leaseTasks  = 30
	leaseCalls  = 80 // calls per agent before each kill and after the last one
)

// act makes an agent lease tasks and make calls about them, and also about tasks of other agents.
// If the answer to a lease request is lost, the agent does not know which task it holds and cannot
// free it. It then leaves and registers again.
func (h *leaseHistory) act(t *testing.T, c *client.Client, agent int, random *rand.Rand) {
	id := string(rune('a' + agent))
	config := api.AgentConfig{Queues: []string{workQueue}, Capacity: leaseTasks,
		LeaseTTLSeconds: api.MaxLeaseSeconds}
	register := func() {
		for c.Agents().Register(t.Context(), id, config) != nil && t.Context().Err() == nil {
			time.Sleep(clientPause)
		}
	}
	register()
	for range leaseCalls {
		call := time.Since(h.start)
		in, ok := h.some(random)
		if !ok || random.IntN(3) == 0 {
			held, err := c.Tasks().Lease(t.Context(), api.LeaseRequest{AgentID: id, MaxTasks: 1})
			for i := range held {
				h.note(agent, leaseInput{task: held[i].ID, kind: taskLeased, agent: agent},
					leaseOutput{lease: held[i].LeaseID}, call)
			}
			if err == nil {
				continue
			}
			for _, task := range h.tasks {
				h.note(agent, leaseInput{task: task, kind: taskLeased, agent: agent},
					leaseOutput{answer: answerNone}, call)
			}
			call = time.Since(h.start)
			for err := c.Agents().Remove(t.Context(), id); err != nil && client.StatusOf(err) != 404 &&
				t.Context().Err() == nil; err = c.Agents().Remove(t.Context(), id) {
				time.Sleep(clientPause)
			}
			for _, task := range h.tasks {
				h.note(agent, leaseInput{task: task, kind: agentLeft, agent: agent}, leaseOutput{}, call)
			}
			register()
			continue
		}
		in.agent, in.kind = agent, []leaseKind{taskHeartbeat, taskHeartbeat, taskReleased, taskReleased, taskReleased, taskCompleted}[random.IntN(6)]
		if in.kind == taskCompleted && random.IntN(4) != 0 {
			in.kind = taskReleased // releases instead of completing most tasks, so that they last
		}
		what := map[leaseKind]api.TaskCallKind{taskHeartbeat: api.CallHeartbeat, taskReleased: api.CallRelease, taskCompleted: api.CallComplete}[in.kind]
		_, err := c.Tasks().CallOne(t.Context(), api.TaskCall{Kind: what, ID: in.task, LeaseID: in.lease})
		switch {
		case err == nil:
			h.note(agent, in, leaseOutput{}, call)
		case client.StatusOf(err) == 409:
			h.note(agent, in, leaseOutput{answer: answerNo}, call)
		default:
			h.note(agent, in, leaseOutput{answer: answerNone}, call)
			time.Sleep(clientPause)
		}
	}
}

// TestLeasesAreLinearizable runs agents that share a few tasks while the server is killed. They use
// their own leases, leases of others and old ones. All answers together must follow the rules of
// leases.
func TestLeasesAreLinearizable(t *testing.T) { leases(t, 1) }

func TestLongLeasesAreLinearizable(t *testing.T) {
	testutil.Long(t)
	leases(t, 3)
}

func leases(t *testing.T, kills int) {
	t.Parallel()
	seed := number(t, "CRASH_SEED", rand.Uint64())
	address, dataDir := testutil.Address(t), t.TempDir()
	server := startAt(t, dataDir, address)
	server.waitReady(t)
	c, err := client.New("http://"+address, client.Options{Attempts: 1})
	if err != nil {
		t.Fatal(err)
	}
	config := api.DefaultQueueConfig()
	config.LeaseSeconds, config.MaxAttempts, config.Backoff = api.MaxLeaseSeconds, 1000, api.Backoff{InitialMS: 1, Factor: 1, MaxMS: 1}
	if err := c.Queues().Put(t.Context(), workQueue, config); err != nil {
		t.Fatal(err)
	}
	out, err := c.Tasks().Submit(t.Context(), workQueue, make([]api.NewTask, leaseTasks))
	if err != nil {
		t.Fatal(err)
	}
	h := &leaseHistory{start: time.Now()}
	for _, o := range out {
		h.tasks = append(h.tasks, o.TaskID)
	}
	for life := range kills + 1 {
		var agents sync.WaitGroup
		for agent := 1; agent <= leaseAgents; agent++ {
			agents.Go(func() { h.act(t, c, agent, rand.New(rand.NewPCG(seed, uint64(life*leaseAgents+agent)))) })
		}
		if life < kills {
			enough := h.calls() + rand.New(rand.NewPCG(seed, uint64(life))).IntN(leaseAgents*leaseCalls/2)
			testutil.Eventually(t, "calls of agents", func() bool { return h.calls() >= enough })
			server.Kill()
			server = startAt(t, dataDir, address)
			server.waitReady(t)
		}
		agents.Wait()
	}
	server.terminate(t)
	leased, refused, unknown := 0, 0, 0
	for _, op := range h.ops {
		switch out := op.Output.(leaseOutput); {
		case out.answer == answerNo:
			refused++
		case out.answer == answerNone:
			unknown++
		case op.Input.(leaseInput).kind == taskLeased:
			leased++
		}
	}
	t.Logf("%d calls, %d leases, %d calls refused, %d without an answer", len(h.ops), leased, refused, unknown)
	if result := porcupine.CheckOperationsTimeout(leaseModel.ToModel(), h.ops, checkLimit); result == porcupine.Illegal {
		t.Errorf("what agents were told breaks the rules of leases; repeat with CRASH_SEED=%d, as far as chance allows", seed)
	} else if result == porcupine.Unknown {
		t.Logf("whether that follows the rules was not found out within %v", checkLimit)
	}
}

// TestLeaseModel checks that the model detects histories that break a rule.
func TestLeaseModel(t *testing.T) {
	at := int64(0)
	f := func(want bool, ops ...porcupine.Operation) {
		t.Helper()
		for i := range ops {
			ops[i].Call, ops[i].Return = at, at+1
			at += 2
		}
		if got := porcupine.CheckOperations(leaseModel.ToModel(), ops); got != want {
			t.Errorf("%+v: allowed %t, want %t", ops, got, want)
		}
	}
	lease := func(agent int, lease api.LeaseID) porcupine.Operation {
		return porcupine.Operation{Input: leaseInput{kind: taskLeased, agent: agent}, Output: leaseOutput{lease: lease}}
	}
	call := func(kind leaseKind, lease api.LeaseID, answer leaseAnswer) porcupine.Operation {
		return porcupine.Operation{Input: leaseInput{kind: kind, agent: 9, lease: lease},
			Output: leaseOutput{answer: answer}}
	}
	lost := porcupine.Operation{Input: leaseInput{kind: taskLeased, agent: 3}, Output: leaseOutput{answer: answerNone}}
	left := porcupine.Operation{Input: leaseInput{kind: agentLeft, agent: 3}, Output: leaseOutput{}}
	f(true, lease(1, 5), call(taskReleased, 5, answerYes), lease(2, 6), call(taskHeartbeat, 5, answerNo),
		call(taskCompleted, 6, answerYes), call(taskCompleted, 6, answerYes))
	// Two holders at the same time.
	f(false, lease(1, 5), lease(2, 6))
	// A lease id that does not increase.
	f(false, lease(1, 5), call(taskReleased, 5, answerYes), lease(2, 4))
	// A call with a lease that has ended.
	f(false, lease(1, 5), call(taskReleased, 5, answerYes), call(taskCompleted, 5, answerYes))
	// A lease after the completion.
	f(false, lease(1, 5), call(taskCompleted, 5, answerYes), lease(2, 6))
	// A refused call of the holder.
	f(false, lease(1, 5), call(taskHeartbeat, 5, answerNo))
	// The release had no effect.
	f(true, lease(1, 5), call(taskReleased, 5, answerNone), call(taskHeartbeat, 5, answerYes))
	// The release took effect.
	f(true, lease(1, 5), call(taskReleased, 5, answerNone), lease(2, 6))
	// It is unknown whether the task was leased.
	f(true, lost, left, lease(1, 5))
	// Another agent has left.
	f(false, lease(1, 5), left, lease(2, 6))
	// A lease that was never granted.
	f(false, lost, call(taskHeartbeat, 7, answerYes))
}
