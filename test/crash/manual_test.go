package crash

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/test/testserver"
)

// A manual follows the procedures of docs/operations with
// the commands that these pages give, while clients write. procedures_test.go has the procedures.
type manual struct {
	*cluster
	dir   string // in which commands run
	pause func() // stops the clients; nil: they do not run
	// replaceAfter is the flag --cluster-replace-after of the nodes that are added from now on.
	replaceAfter string

	mu     sync.Mutex                 // guards the fields below
	asked  []*httpAPI                 // of the nodes that clients use
	last   uint64                     // the number of the last write
	stored map[target]map[uint64]bool // numbers of the acknowledged writes
}

// A target is a collection or a queue to which a client writes, given by its path.
type target struct {
	path  string
	queue bool // path is the prefix of the routes about tasks
}

var (
	plainPoints = target{path: "/collections/plain"}
	ownTasks    = target{queue: true}
)

// placedPoints and teamTasks have the given number of copies.
func placedPoints(copies int) target { return target{path: fmt.Sprint("/collections/copies", copies)} }
func teamTasks(copies int) target    { return target{fmt.Sprint("/teams/copies", copies), true} }

const (
	manualPause  = 50 * time.Millisecond // between two writes of a client
	manualWrites = 5                     // to each target between two steps
	manualShards = 2
)

func newManual(t *testing.T) *manual {
	m := &manual{cluster: emptyCluster(t), dir: t.TempDir(), replaceAfter: "1m", stored: map[target]map[uint64]bool{}}
	t.Cleanup(m.stopClients)
	return m
}

// newManualCluster starts a cluster and its clients. It has a distributed collection and a team for
// each of the given numbers of copies.
func newManualCluster(t *testing.T, nodes int, copies ...int) *manual {
	m := newManual(t)
	m.grow(nodes)
	m.create(copies...)
	return m
}

// describe adds a node that is not running yet.
func (m *manual) describe() *member {
	n := &member{http: testutil.Address(m.t), listen: testutil.Address(m.t), flags: []string{"--cluster-replace-after", m.replaceAfter}}
	m.add(n)
	m.use(m.members)
	return n
}

// grow starts empty nodes until there are enough, and waits until the cluster is healthy.
func (m *manual) grow(nodes int) {
	m.t.Helper()
	for len(m.members) < nodes {
		n := m.describe()
		n.start(len(m.members) > 1)
	}
	m.healthy()
}

// use sets the nodes of the cluster.
func (m *manual) use(nodes []*member) {
	m.members = slices.Clone(nodes)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.asked = nil
	for _, n := range nodes {
		m.asked = append(m.asked, n.api)
	}
}

// forget drops nodes that are gone for good.
func (m *manual) forget(gone ...*member) {
	m.use(slices.DeleteFunc(slices.Clone(m.members), func(n *member) bool { return slices.Contains(gone, n) }))
}

// lose kills nodes and deletes their data.
func (m *manual) lose(nodes ...*member) {
	for _, n := range nodes {
		n.kill()
		m.must(os.RemoveAll(n.dir))
	}
}

func (m *manual) must(err error) {
	m.t.Helper()
	if err != nil {
		m.t.Fatal(err)
	}
}

// create creates the targets, and starts the clients.
func (m *manual) create(copies ...int) {
	m.t.Helper()
	n, vectors := m.members[0], object{"size": 2, "distance": "Dot"}
	n.insist(http.MethodPut, plainPoints.path, object{"vectors": vectors}, nil, http.StatusConflict)
	targets := []target{plainPoints, ownTasks}
	for _, c := range copies {
		n.insist(http.MethodPut, placedPoints(c).path,
			object{"vectors": vectors, "shard_number": manualShards, "replication_factor": c}, nil, http.StatusConflict)
		n.insist(http.MethodPut, teamTasks(c).path, object{"replication_factor": c}, nil)
		targets = append(targets, placedPoints(c), teamTasks(c))
	}
	m.stopClients()
	for _, to := range targets {
		if m.stored[to] == nil {
			m.stored[to] = map[uint64]bool{}
		}
	}
	m.startClients()
}

// startClients starts a client for each target, and waits for some writes.
func (m *manual) startClients() {
	m.t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	var clients sync.WaitGroup
	m.pause = func() {
		cancel()
		clients.Wait()
	}
	for to := range m.stored {
		clients.Go(func() {
			for ; ctx.Err() == nil; time.Sleep(manualPause) {
				m.write(ctx, to)
			}
		})
	}
	m.writesWork()
}

func (m *manual) stopClients() {
	if m.pause != nil {
		m.pause()
		m.pause = nil
	}
}

// write sends one write to a random node.
func (m *manual) write(ctx context.Context, to target) {
	m.mu.Lock()
	m.last++
	i, node := m.last, m.asked[rand.IntN(len(m.asked))]
	m.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, attemptLimit)
	defer cancel()
	method, path := http.MethodPut, "/points?wait=true"
	body := object{"points": []object{{"id": i, "vector": []int{1, 2}, "payload": object{"i": i}}}}
	if to.queue {
		method, path, body = http.MethodPost, "/queues/q/tasks", object{"payload": object{"i": i}}
	}
	if node.call(ctx, method, to.path+path, body, nil) == nil {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.stored[to][i] = true
	}
}

// acknowledged returns a copy of the field stored.
func (m *manual) acknowledged() map[target]map[uint64]bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	all := map[target]map[uint64]bool{}
	for to, numbers := range m.stored {
		all[to] = maps.Clone(numbers)
	}
	return all
}

// writesWork waits until each target has acknowledged some more writes.
func (m *manual) writesWork() {
	m.t.Helper()
	for to, before := range m.acknowledged() {
		testutil.Eventually(m.t, fmt.Sprintf("writes to %+v", to), func() bool {
			m.mu.Lock()
			defer m.mu.Unlock()
			return len(m.stored[to]) >= len(before)+manualWrites
		})
	}
}

// check ends a procedure: writes must work, and all acknowledged ones must be there.
func (m *manual) check(procedure string) {
	m.t.Helper()
	m.writesWork()
	for to, numbers := range m.acknowledged() {
		if missing := m.missing(to, numbers); missing > 0 {
			m.t.Fatalf("%s: %+v lacks %d of %d acknowledged writes", procedure, to, missing, len(numbers))
		}
	}
	m.t.Log(time.Now().Format(time.TimeOnly), "done:", procedure)
}

// missing counts the writes that a target lacks.
func (m *manual) missing(to target, numbers map[uint64]bool) int {
	m.t.Helper()
	left := maps.Clone(numbers)
	path, body := "/points/scroll"+linearizableRead, object{"limit": pageSize, "with_payload": true}
	if to.queue {
		path, body = "/tasks/scroll", object{"queue": "q", "limit": pageSize}
	}
	for {
		var page struct {
			Points, Tasks []struct{ Payload struct{ I uint64 } }
			Offset        *uint64 `json:"next_page_offset"`
			After         *string `json:"next_after"`
		}
		m.members[0].insist(http.MethodPost, to.path+path, body, &page)
		for _, found := range slices.Concat(page.Points, page.Tasks) {
			delete(left, found.Payload.I)
		}
		switch {
		case page.Offset != nil:
			body["offset"] = *page.Offset
		case page.After != nil:
			body["after"] = *page.After
		default:
			return len(left)
		}
	}
}

// try runs a command of vectord. VECTORD_URL names the first node.
func (m *manual) try(args ...any) (output string, err error) {
	binary, err := buildServer()
	m.must(err)
	cmd := exec.CommandContext(m.t.Context(), binary)
	for _, arg := range args {
		cmd.Args = append(cmd.Args, fmt.Sprint(arg))
	}
	cmd.Dir, cmd.Env = m.dir, testserver.Env()
	if len(m.members) > 0 {
		cmd.Env = append(cmd.Env, "VECTORD_URL=http://"+m.members[0].http)
	}
	if m.apiKey != "" {
		cmd.Env = append(cmd.Env, "VECTORD_API_KEY="+m.apiKey)
	}
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// run runs a command that must succeed.
func (m *manual) run(args ...any) string {
	m.t.Helper()
	out, err := m.try(args...)
	if err != nil {
		m.t.Fatalf("vectord %v: %v\n%s", args, err, out)
	}
	return out
}

// commandPause is the time between two attempts of a command.
const commandPause = 500 * time.Millisecond

// repeat runs a command until the function done is content with its result.
func (m *manual) repeat(done func(output string, err error) bool, args ...any) {
	m.t.Helper()
	for begun := time.Now(); ; time.Sleep(commandPause) {
		out, err := m.try(args...)
		if done(out, err) {
			return
		}
		if time.Since(begun) > testutil.Timeout {
			m.t.Fatalf("vectord %v: %v\n%s", args, err, out)
		}
	}
}

// insist runs a command until it succeeds. On a busy machine, any request may meet an election.
func (m *manual) insist(args ...any) {
	m.t.Helper()
	m.repeat(func(_ string, err error) bool { return err == nil }, args...)
}

// doctor waits until cluster doctor finds no problem.
func (m *manual) doctor() {
	m.t.Helper()
	args := []any{"cluster", "doctor"}
	for _, url := range m.urls(0) {
		args = append(args, url)
	}
	m.insist(args...)
}

// groupHealth is a group in the answer to GET /cluster/health.
type groupHealth struct {
	Collection, Team string
	Leader           uint64
	Copies           []struct{ Node uint64 }
}

// healthy waits until all groups have their copies on the present nodes, and returns the groups.
// Unlike cluster doctor, it also accepts two nodes.
func (m *manual) healthy() []groupHealth {
	m.t.Helper()
	var h struct {
		Healthy bool
		Nodes   []object
		Groups  []groupHealth
	}
	defer func() {
		if !h.Healthy {
			m.t.Logf("the last health was %+v", h)
		}
	}()
	testutil.Eventually(m.t, "a healthy cluster", func() bool {
		h.Groups = nil
		err := m.members[0].api.call(m.t.Context(), http.MethodGet, "/cluster/health", nil, &h)
		return err == nil && h.Healthy && len(h.Nodes) == len(m.members)
	})
	return h.Groups
}

// split returns the nodes that have a copy of a group, and the others.
func (m *manual) split(g groupHealth) (with, without []*member) {
	for _, n := range m.members {
		if slices.ContainsFunc(g.Copies, func(c struct{ Node uint64 }) bool { return c.Node == n.id }) {
			with = append(with, n)
		} else {
			without = append(without, n)
		}
	}
	return with, without
}

// stopAll stops all nodes.
func (m *manual) stopAll() {
	m.t.Helper()
	for _, n := range m.members {
		n.terminate()
	}
}

// startAll starts all nodes at the same time, and waits until they are ready.
func (m *manual) startAll() {
	m.t.Helper()
	for _, n := range m.members {
		n.launch(true)
	}
	for _, n := range m.members {
		n.process.waitReady(m.t)
	}
}

// standalone starts a node as a server without a cluster.
func (m *manual) standalone(n *member) {
	m.t.Helper()
	n.process = startAt(m.t, n.dir, n.http)
	n.process.waitReady(m.t)
}

// copyData gives a stopped node a copy of its data directory.
func (m *manual) copyData(n *member) {
	m.t.Helper()
	to := n.dir + "-" + strconv.Itoa(m.random.Int())
	m.must(os.CopyFS(to, os.DirFS(n.dir)))
	m.must(os.Chmod(to, 0o700))
	n.dir = to
}
