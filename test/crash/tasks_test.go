package crash

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/test/testserver"
)

// An agent is a process that runs this test binary with these variables.
const (
	agentVariable    = "CRASH_AGENT"
	agentURLVariable = "CRASH_AGENT_URL"   // URLs of one or more servers, separated by commas
	agentEndVariable = "CRASH_AGENT_TASKS" // number of tasks that the agent leases before it kills itself
	agentLogVariable = "CRASH_AGENT_LOG"
)

const (
	workQueue   = "work"
	effectQueue = "effects" // each completion adds one task to this queue
	agentSlots  = 4
	submitBatch = 20
	producers   = 4
	poisonEach  = 50 // one task in this many always fails
	chaosPage   = 1_000
	agentTasks  = 50  // average number of tasks that an agent leases
	workDepth   = 200 // limits the waiting tasks, so that work is left for all processes of the server
	workTime    = 10 * time.Millisecond
)

// runAgent leases and completes tasks. After enough leases it kills itself at a random moment. It
// also ends when its parent process ends. It logs all leases and completions that the server has
// confirmed.
func runAgent(id, url, logPath string, enough int) {
	go func() {
		io.Copy(io.Discard, os.Stdin)
		os.Exit(0)
	}()
	log, err := os.OpenFile(logPath, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	note := func(what string, task *api.Task) { fmt.Fprintf(log, "%s %s %s\n", what, task.ID, task.LeaseID) }
	urls := strings.Split(url, ",")
	c, err := client.New(urls[0], client.Options{Attempts: 1, Servers: urls[1:]})
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	ctx := context.Background()
	for registered := false; ; {
		if !registered {
			registered = c.Agents().Register(ctx, id, api.AgentConfig{Queues: []string{workQueue}, Capacity: agentSlots}) == nil
		}
		tasks, err := c.Tasks().Lease(ctx, api.LeaseRequest{AgentID: id, MaxTasks: agentSlots, WaitMS: 500})
		if err != nil {
			registered = false
			time.Sleep(20 * time.Millisecond) // the server is restarting
			continue
		}
		for i := range tasks {
			task := &tasks[i]
			note("leased", task)
			if enough--; enough == 0 {
				time.AfterFunc(rand.N(2*workTime), func() { syscall.Kill(os.Getpid(), syscall.SIGKILL) })
			}
			time.Sleep(rand.N(workTime))
			call := api.TaskCall{ID: task.ID, LeaseID: task.LeaseID, Kind: api.CallComplete, Result: json.RawMessage(`"` + task.LeaseID.String() + `"`),
				Effects: api.Effects{Tasks: map[string][]api.NewTask{effectQueue: {{Payload: json.RawMessage(`"` + task.ID.String() + `"`)}}}}}
			switch n := 0; {
			case json.Unmarshal(task.Payload, &n) != nil:
				call = api.TaskCall{ID: task.ID, LeaseID: task.LeaseID, Kind: api.CallFail, Final: true,
					Error: api.TaskError{Code: "no_number"}}
			case n%poisonEach == 0:
				call = api.TaskCall{ID: task.ID, LeaseID: task.LeaseID, Kind: api.CallFail, Final: true,
					Error: api.TaskError{Code: "poison"}}
			case rand.IntN(20) == 0:
				call = api.TaskCall{ID: task.ID, LeaseID: task.LeaseID, Kind: api.CallFail,
					Error: api.TaskError{Code: "unlucky"}}
			}
			for try := 0; try < 10; try++ { // repeating the call is harmless
				if _, err = c.Tasks().CallOne(ctx, call); err == nil || client.StatusOf(err) == 409 ||
					client.StatusOf(err) == 404 {
					break
				}
				time.Sleep(20 * time.Millisecond)
			}
			if err == nil && call.Kind == api.CallComplete {
				note("completed", task)
			}
		}
	}
}

// chaos runs agents against one or more servers. The test kills agents and servers from time to
// time.
type chaos struct {
	t      *testing.T
	seed   uint64
	random *rand.Rand
	urls   func(i int) []string // URLs of the servers; agent or producer i tries the first one first
	logs   string
	client *client.Client // sends each request once
	sure   *client.Client // repeats failed requests
	kills  atomic.Int64   // number of killed servers
	deaths atomic.Int64   // number of dead agents
	mu     sync.Mutex     // guards acknowledged
	// acknowledged has the tasks that the server has acknowledged, by their number.
	acknowledged map[int]api.TaskID
}

// live runs one agent and restarts it whenever it has died, until ctx ends.
func (c *chaos) live(ctx context.Context, i int) {
	random := rand.New(rand.NewPCG(c.seed, uint64(i)))
	for life := 0; ctx.Err() == nil; life++ {
		agent := exec.Command(os.Args[0])
		agent.Env = append(testserver.Env(), agentVariable+fmt.Sprintf("=agent-%d", i), agentURLVariable+"="+strings.Join(c.urls(i), ","),
			agentLogVariable+"="+filepath.Join(c.logs, fmt.Sprintf("%d-%d", i, life)),
			agentEndVariable+"="+strconv.Itoa(1+random.IntN(2*agentTasks)))
		agent.Stderr = os.Stderr
		stdin, err := agent.StdinPipe()
		if err == nil {
			err = agent.Start()
		}
		if err != nil {
			c.t.Errorf("start an agent: %v", err)
			return
		}
		ended := context.AfterFunc(ctx, func() { agent.Process.Kill() })
		agent.Wait()
		if ended() {
			c.deaths.Add(1)
		}
		stdin.Close()
	}
}

// produce submits its share of the tasks until all are acknowledged.
func (c *chaos) produce(ctx context.Context, first, end int) {
	for ; first < end; first += submitBatch {
		var tasks []api.NewTask
		for n := first; n < min(first+submitBatch, end); n++ {
			tasks = append(tasks, api.NewTask{Payload: json.RawMessage(fmt.Sprint(n)),
				IdempotencyKey: fmt.Sprint("task ", n)})
		}
		for ctx.Err() == nil {
			out, err := c.client.Tasks().Submit(ctx, workQueue, tasks)
			if err != nil {
				time.Sleep(10 * time.Millisecond) // the server is restarting, or the queue is full
				continue
			}
			refused := false
			c.mu.Lock()
			for i, o := range out {
				if o.Err != nil {
					refused = true
				} else if before, ok := c.acknowledged[first+i]; ok && before != o.TaskID {
					c.t.Errorf("task %d is %s, and was %s", first+i, o.TaskID, before)
				} else {
					c.acknowledged[first+i] = o.TaskID
				}
			}
			c.mu.Unlock()
			if !refused {
				break
			}
		}
	}
}

// taken returns the number of acknowledged tasks.
func (c *chaos) taken() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.acknowledged)
}

// scroll calls fn for every task of a queue.
func (c *chaos) scroll(ctx context.Context, queue string, fn func(*api.Task)) {
	s := api.TaskScroll{Queue: queue, Limit: chaosPage}
	for {
		tasks, next, err := c.sure.Tasks().Scroll(ctx, s)
		if err != nil {
			c.t.Fatalf("scroll queue %s: %v", queue, err)
		}
		for i := range tasks {
			fn(&tasks[i])
		}
		if next == nil || len(tasks) == 0 {
			return
		}
		s.After = tasks[len(tasks)-1].ID
	}
}

// newChaos returns a chaos for running servers.
func newChaos(t *testing.T, seed uint64, urls func(i int) []string) *chaos {
	t.Helper()
	c := &chaos{t: t, seed: seed, random: rand.New(rand.NewPCG(seed, 0)), urls: urls, logs: t.TempDir(),
		acknowledged: map[int]api.TaskID{}}
	var err error
	if c.client, err = client.New(urls(0)[0], client.Options{Attempts: 1, Servers: urls(0)[1:]}); err != nil {
		t.Fatal(err)
	}
	if c.sure, err = client.New(urls(0)[0], client.Options{Servers: urls(0)[1:]}); err != nil {
		t.Fatal(err)
	}
	return c
}

// TestTasksSurviveChaos kills a server and its agents at random moments while tasks are processed.
// Afterwards, every acknowledged task must be a dead letter with a reason, or completed. A
// completed task must have exactly one effect, and the result of the lease whose holder was told
// that the completion succeeded.
func TestTasksSurviveChaos(t *testing.T) { serverChaos(t, 400, 3, 1) }

func TestLongTasksSurviveChaos(t *testing.T) {
	testutil.Long(t)
	total, agents, kills := chaosSize(t, 2_000, 10, 4)
	serverChaos(t, total, agents, kills)
}

// chaosSize returns the size of a long test. Environment variables override the given defaults.
func chaosSize(t *testing.T, total, agents, kills int) (int, int, int) {
	t.Helper()
	f := func(name string, otherwise int) int { return int(number(t, name, uint64(otherwise))) }
	return f("CHAOS_TASKS", total), f("CHAOS_AGENTS", agents), f("CHAOS_KILLS", kills)
}

func serverChaos(t *testing.T, total, agents, kills int) {
	t.Parallel()
	seed := number(t, "CRASH_SEED", rand.Uint64())
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("repeat with CRASH_SEED=%d, as far as chance allows", seed)
		}
	})
	address, dataDir := testutil.Address(t), t.TempDir()
	server := startAt(t, dataDir, address)
	server.waitReady(t)
	c := newChaos(t, seed, func(int) []string { return []string{"http://" + address} })
	c.run(total, agents, kills, func() {
		server.Kill()
		server = startAt(t, dataDir, address)
		server.waitReady(t)
	})
	server.terminate(t)
}

// TestLongClusterTasks is like TestTasksSurviveChaos, but kills the leader of a cluster. Agents and
// producers know all nodes, and each starts with a different one.
func TestLongClusterTasks(t *testing.T) {
	testutil.Long(t)
	cluster := newCluster(t)
	c := newChaos(t, cluster.seed, cluster.urls)
	total, agents, kills := chaosSize(t, 1_000, 8, 2)
	c.run(total, agents, kills, func() {
		leader := cluster.leader(anyone)
		leader.kill()
		cluster.leader(func(m *member) bool { return m != leader })
		c.waitTaken(min(c.taken()+c.random.IntN(workDepth), total))
		leader.start(true)
		cluster.whole()
	})
}

// TestLongClusterTeam is like TestLongClusterTasks, but with a team's tasks. It kills the team's
// leader, which usually is not the cluster's leader.
func TestLongClusterTeam(t *testing.T) {
	testutil.Long(t)
	cluster := newCluster(t)
	const team = "/teams/support"
	cluster.members[0].insist(http.MethodPut, team, object{"replication_factor": clusterNodes}, nil)
	c := newChaos(t, cluster.seed, func(first int) []string {
		urls := cluster.urls(first)
		for i := range urls {
			urls[i] += team
		}
		return urls
	})
	total, agents, kills := chaosSize(t, 500, 6, 2)
	c.run(total, agents, kills, func() {
		leader := cluster.leaderOf(team, anyone)
		leader.kill()
		cluster.leaderOf(team, func(m *member) bool { return m != leader })
		c.waitTaken(min(c.taken()+c.random.IntN(workDepth), total))
		leader.start(true)
		cluster.whole()
	})
}

// leaderOf waits until a node for which want returns true leads a team, and returns it.
func (c *cluster) leaderOf(team string, want func(*member) bool) (leader *member) {
	c.t.Helper()
	testutil.Eventually(c.t, "a leader of the team", func() bool {
		for _, asked := range c.members {
			var found struct {
				Peers []struct {
					ID     uint64 `json:"peer_id"`
					Leader bool   `json:"leader"`
				} `json:"peers"`
			}
			if !asked.running() || asked.ask(http.MethodGet, team, nil, &found) != nil {
				continue
			}
			for _, p := range found.Peers {
				i := slices.IndexFunc(c.members, func(m *member) bool { return m.id == p.ID })
				if p.Leader && want(c.members[i]) {
					leader = c.members[i]
					return true
				}
			}
		}
		return false
	})
	return leader
}

// waitTaken waits until n tasks are acknowledged.
func (c *chaos) waitTaken(n int) {
	c.t.Helper()
	testutil.Eventually(c.t, fmt.Sprintf("%d tasks to be acknowledged", n), func() bool { return c.taken() >= n })
}

// run lets agents work on tasks, calls kill the given number of times, and checks the result.
func (c *chaos) run(total, agents, kills int, kill func()) {
	t := c.t
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	config := api.DefaultQueueConfig()
	config.LeaseSeconds, config.MaxAttempts, config.MaxDepth = 2, 100, workDepth/2
	config.Backoff = api.Backoff{InitialMS: 20, Factor: 1, MaxMS: 20}
	for queue, overflow := range map[string]int{workQueue: workDepth / 2, effectQueue: total} {
		config.MaxOverflow = overflow
		if err := c.sure.Queues().Put(ctx, queue, config); err != nil {
			t.Fatal(err)
		}
	}

	began := time.Now()
	life, endOfLife := context.WithCancel(ctx)
	var agentsDone, producersDone sync.WaitGroup
	defer func() {
		cancel()
		agentsDone.Wait()
		producersDone.Wait()
	}()
	for i := range agents {
		agentsDone.Go(func() { c.live(life, i) })
	}
	share := (total + producers - 1) / producers
	for i := range producers {
		producersDone.Go(func() { c.produce(ctx, 1+i*share, min(1+(i+1)*share, total+1)) })
	}
	for i := range kills {
		c.waitTaken((i*total + 1 + c.random.IntN(total)) / (kills + 1))
		kill()
		c.kills.Add(1)
	}
	c.waitTaken(total)
	testutil.Eventually(t, "the end of all tasks", func() bool {
		info, err := c.client.Queues().Get(ctx, workQueue)
		for status, n := range info.Counts {
			if n > 0 && !status.Terminal() {
				return false
			}
		}
		return err == nil
	})
	endOfLife()
	agentsDone.Wait()
	took := time.Since(began)

	// First collect what the agents were told.
	completedBy, holders := map[string]string{}, map[string]string{} // lease by task, and log file by lease
	leases := 0
	logs, err := os.ReadDir(c.logs)
	if err != nil {
		t.Fatal(err)
	}
	for _, entry := range logs {
		f, err := os.Open(filepath.Join(c.logs, entry.Name()))
		if err != nil {
			t.Fatal(err)
		}
		for lines := bufio.NewScanner(f); lines.Scan(); {
			fields := strings.Fields(lines.Text())
			if len(fields) != 3 {
				continue // an incomplete line, because the agent was killed
			}
			switch what, task, lease := fields[0], fields[1], fields[2]; what {
			case "leased":
				leases++
				if other, ok := holders[lease]; ok {
					t.Errorf("lease %s was given to %s and to %s", lease, other, entry.Name())
				}
				holders[lease] = entry.Name()
			case "completed":
				if other, ok := completedBy[task]; ok && other != lease {
					t.Errorf("task %s was completed under leases %s and %s", task, other, lease)
				}
				completedBy[task] = lease
			}
		}
		f.Close()
	}
	// Then collect what the server has.
	effects := map[string]int{}
	c.scroll(ctx, effectQueue, func(task *api.Task) {
		var of string
		if err := json.Unmarshal(task.Payload, &of); err != nil {
			t.Errorf("effect %s: %v", task.Payload, err)
		}
		effects[of]++
	})
	found := map[int]*api.Task{}
	statuses := map[api.TaskStatus]int{}
	c.scroll(ctx, workQueue, func(task *api.Task) {
		var number int
		if err := json.Unmarshal(task.Payload, &number); err != nil {
			t.Errorf("task %s has payload %s", task.ID, task.Payload)
			return
		}
		if other := found[number]; other != nil {
			t.Errorf("task %d is there twice: %s and %s", number, other.ID, task.ID)
		}
		found[number] = task
		statuses[task.Status]++
		effect := effects[task.ID.String()]
		delete(effects, task.ID.String())
		switch task.Status {
		case api.TaskCompleted:
			lease, told := completedBy[task.ID.String()]
			if effect != 1 || told && string(task.Result) != `"`+lease+`"` {
				t.Errorf("task %d is completed with result %s and %d effects; the holder of lease %q was told so",
					number, task.Result, effect, lease)
			}
		case api.TaskFailed:
			if effect != 0 || task.Error == nil || task.Error.Code == "" || completedBy[task.ID.String()] != "" {
				t.Errorf("task %d failed with error %+v and %d effects", number, task.Error, effect)
			}
			if number%poisonEach != 0 {
				t.Errorf("task %d, which nothing was wrong with, failed: %+v", number, task.Error)
			}
		default:
			t.Errorf("task %d is %s", number, task.Status)
		}
	})
	if len(effects) > 0 {
		t.Errorf("%d effects are of no task", len(effects))
	}
	for number, id := range c.acknowledged {
		if task := found[number]; task == nil || task.ID != id {
			t.Errorf("task %d was acknowledged as %s, and there is %v", number, id, task)
		}
	}
	if len(c.acknowledged) != total {
		t.Errorf("%d of %d tasks were acknowledged", len(c.acknowledged), total)
	}
	t.Logf("%d tasks in %v: %v; %d leases, %d kills of the server, %d of agents", total, took.Round(time.Millisecond),
		statuses, leases, c.kills.Load(), c.deaths.Load())
}
