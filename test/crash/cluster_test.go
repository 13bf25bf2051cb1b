package crash

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/vectord/vectord/internal/testutil"
)

const (
	clusterSecret = "a secret of the test's clusters"
	clusterNodes  = 3
	// lagAllowed is how many log entries a node may be behind and still count as caught up while
	// writes go on.
	lagAllowed = 64
)

// member is a cluster node throughout its restarts.
type member struct {
	alone    bool // it is a standalone server
	cluster  *cluster
	number   int
	dir      string
	http     string   // address for clients
	listen   string   // address for other nodes
	below    []string // command that runs the server, if any
	binary   string   // used from the next start on; empty: built from this tree
	flags    []string // additional flags
	security []string // flags that protect the traffic between nodes; nil: clusterSecret
	log      *os.File // output of all its processes
	api      *httpAPI
	process  *process // the current process, or the last one
	id       uint64   // id of the node in the cluster
}

// cluster is a number of nodes on this machine.
type cluster struct {
	t       *testing.T
	seed    uint64
	random  *rand.Rand
	members []*member
	logs    string // folder with the nodes' output
	apiKey  string // if not empty, the nodes need it, and accept tokens
	// placement has the number of shards and copies of the collection. nil means that every node
	// keeps all of it.
	placement object
}

// newCluster starts a cluster and waits until all its nodes can vote.
func newCluster(t *testing.T) *cluster {
	t.Helper()
	c := emptyCluster(t)
	for range clusterNodes {
		c.add(&member{http: testutil.Address(t), listen: testutil.Address(t)})
	}
	c.begin()
	return c
}

// emptyCluster returns a cluster without nodes.
func emptyCluster(t *testing.T) *cluster {
	t.Helper()
	t.Parallel()
	seed := number(t, "CRASH_SEED", rand.Uint64())
	logs, err := os.MkdirTemp("", "vectord-cluster-")
	if err != nil {
		t.Fatal(err)
	}
	c := &cluster{t: t, seed: seed, random: rand.New(rand.NewPCG(seed, 0)), logs: logs}
	t.Cleanup(func() {
		if !t.Failed() {
			os.RemoveAll(logs)
			return
		}
		for _, m := range c.members {
			if m.process != nil {
				t.Logf("node %d said:\n%s", m.number, lastLines(m.process.output.String(), 40))
			}
		}
		t.Logf("repeat with CRASH_SEED=%d, as far as chance allows; the nodes' logs are in %s", seed, logs)
	})
	return c
}

func (c *cluster) add(m *member) {
	c.t.Helper()
	m.cluster, m.number = c, len(c.members)
	if m.dir == "" {
		m.dir = filepath.Join(c.t.TempDir(), "data")
	}
	var err error
	if m.log, err = os.OpenFile(filepath.Join(c.logs, fmt.Sprintf("node-%d.log", m.number)), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600); err != nil {
		c.t.Fatal(err)
	}
	// Runs after the cleanup that ends the process, because that is registered later.
	c.t.Cleanup(func() { m.log.Close() })
	m.api = newAPI("http://" + m.http)
	m.api.key = c.apiKey
	c.t.Cleanup(m.api.client.CloseIdleConnections)
	c.members = append(c.members, m)
}

// begin starts all nodes. The first one creates the cluster.
func (c *cluster) begin() {
	c.t.Helper()
	for i, m := range c.members {
		m.start(i > 0)
	}
	c.whole()
}

// start starts a node and waits until it answers. join must be set for a node that does not belong
// to the cluster yet. A node that belongs to the cluster already knows the addresses of the others.
func (m *member) start(join bool) {
	m.cluster.t.Helper()
	m.launch(join)
	m.process.waitReady(m.cluster.t)
	if !m.alone {
		m.identify()
	}
}

// launch is like start, but does not wait.
func (m *member) launch(join bool) {
	m.cluster.t.Helper()
	args := []string{"serve", "--data-dir", m.dir, "--http", m.http}
	if !m.alone {
		args = append(args, "--cluster-listen", m.listen)
	}
	args = append(args, m.security...)
	if m.security == nil && !m.alone {
		args = append(args, "--cluster-secret", clusterSecret)
	}
	if key := m.cluster.apiKey; key != "" {
		args = append(args, "--api-key", key, "--jwt-rbac")
	}
	if join {
		var others []string
		for _, other := range m.cluster.members {
			if other != m {
				others = append(others, other.listen)
			}
		}
		args = append(args, "--cluster-join", strings.Join(others, ","))
	}
	binary := m.binary
	if binary == "" {
		var err error
		if binary, err = buildServer(); err != nil {
			m.cluster.t.Fatal(err)
		}
	}
	fmt.Fprintf(m.log, "--- %s starts, join: %t\n", time.Now().Format(time.RFC3339Nano), join)
	m.process = startProcess(m.cluster.t, m.log, append(slices.Clone(m.below), binary), append(args, m.flags...)...)
}

// identify asks the node for its id in the cluster.
func (m *member) identify() {
	m.cluster.t.Helper()
	var info struct {
		ID uint64 `json:"peer_id"`
	}
	testutil.Eventually(m.cluster.t, fmt.Sprintf("node %d to say who it is", m.number), func() bool {
		return m.ask(http.MethodGet, "/cluster", nil, &info) == nil
	})
	m.id = info.ID
}

// ask sends a request with a short timeout. Callers repeat it until it is answered.
func (m *member) ask(method, path string, body, result any) error {
	ctx, cancel := context.WithTimeout(m.cluster.t.Context(), askLimit)
	defer cancel()
	return m.api.call(ctx, method, path, body, result)
}

// kill kills the node's process with SIGKILL.
func (m *member) kill() {
	fmt.Fprintf(m.log, "--- %s is killed\n", time.Now().Format(time.RFC3339Nano))
	m.process.Kill()
}

// terminate asks the node to stop and waits until it has.
func (m *member) terminate() {
	m.cluster.t.Helper()
	fmt.Fprintf(m.log, "--- %s is asked to stop\n", time.Now().Format(time.RFC3339Nano))
	m.process.terminate(m.cluster.t)
}

// signal sends a signal to the node's process, to stop or continue it.
func (m *member) signal(s syscall.Signal) {
	m.cluster.t.Helper()
	fmt.Fprintf(m.log, "--- %s gets signal %v\n", time.Now().Format(time.RFC3339Nano), s)
	if err := m.process.Cmd.Process.Signal(s); err != nil {
		m.cluster.t.Fatal(err)
	}
}

// running reports whether the node's process is running.
func (m *member) running() bool {
	return m.process != nil && m.process.Running()
}

// peer is a node as described by the cluster.
type peer struct {
	ID      uint64 `json:"id"`
	Voter   bool   `json:"voter"`
	Leader  bool   `json:"leader"`
	Alive   bool   `json:"alive"`
	Applied uint64 `json:"applied"`
	Term    uint64 `json:"term"`
}

func (m *member) peers() (peers []peer, err error) {
	err = m.ask(http.MethodGet, "/cluster/peers", nil, &peers)
	return peers, err
}

// leader waits until a running node for which want returns true says that it leads, and returns it.
func (c *cluster) leader(want func(*member) bool) (leader *member) {
	c.t.Helper()
	testutil.Eventually(c.t, "a leader", func() bool {
		for _, m := range c.members {
			if !m.running() || !want(m) {
				continue
			}
			peers, _ := m.peers()
			// The node itself says that it leads.
			if slices.ContainsFunc(peers, func(p peer) bool { return p.Leader && p.Alive && p.ID == m.id }) {
				leader = m
				return true
			}
		}
		return false
	})
	return leader
}

func anyone(*member) bool { return true }

// whole waits until all running nodes can vote and have almost caught up with the leader. It
// returns how long that took.
func (c *cluster) whole() time.Duration {
	c.t.Helper()
	began := time.Now()
	var lacking string
	defer func() {
		if lacking != "" {
			c.t.Log(lacking)
		}
	}()
	testutil.Eventually(c.t, "the cluster to be whole", func() bool {
		lacking = ""
		for _, m := range c.members {
			if !m.running() {
				continue
			}
			peers, err := m.peers()
			if err != nil {
				lacking += fmt.Sprintf("node %d: %v; ", m.number, err)
			} else if why := incomplete(peers); why != "" {
				lacking += fmt.Sprintf("node %d: %s; ", m.number, why)
			}
		}
		return lacking == ""
	})
	return time.Since(began)
}

// incomplete describes what a cluster lacks, or returns "".
func incomplete(peers []peer) string {
	var highest, leaders uint64
	for _, p := range peers {
		highest = max(highest, p.Applied)
		if p.Leader {
			leaders++
		}
	}
	if len(peers) != clusterNodes || leaders != 1 {
		return fmt.Sprintf("%d nodes, %d leaders", len(peers), leaders)
	}
	for _, p := range peers {
		if !p.Alive || !p.Voter || p.Applied+lagAllowed < highest {
			return fmt.Sprintf("%+v", peers)
		}
	}
	return ""
}

// lastLife returns the output of the node's previous process, as far as it is known.
func (m *member) lastLife() string {
	log, err := os.ReadFile(m.log.Name())
	if err != nil {
		m.cluster.t.Fatal(err)
	}
	lives := strings.Split(string(log), "\n--- ")
	if len(lives) < 2 {
		return string(log)
	}
	return lives[len(lives)-2]
}

func lastLines(text string, n int) string {
	lines := strings.Split(strings.TrimRight(text, "\n"), "\n")
	return strings.Join(lines[max(0, len(lines)-n):], "\n")
}

// insist repeats a request until it succeeds or is refused with one of the given statuses. Such a
// refusal can mean that an earlier attempt has taken effect. The request must be safe to repeat.
func (m *member) insist(method, path string, body, result any, done ...int) {
	m.cluster.t.Helper()
	var last error
	defer func() {
		if last != nil {
			m.cluster.t.Logf("%s %s at node %d: %v", method, path, m.number, last)
		}
	}()
	testutil.Eventually(m.cluster.t, method+" "+path, func() bool {
		if last = m.api.call(m.cluster.t.Context(), method, path, body, result); len(done) > 0 &&
			isRefusal(last, done...) {
			last = nil
		}
		return last == nil
	})
}

// remove removes a lost member from the cluster, by a request to another node. Its copies are made
// again when the next node has joined.
func (c *cluster) remove(id uint64, by *member) {
	c.t.Helper()
	by.insist(http.MethodDelete, "/cluster/peer/"+strconv.FormatUint(id, 10)+"?force=true", nil, nil, http.StatusNotFound)
}

// urls returns the URLs of all nodes, starting with the given one.
func (c *cluster) urls(first int) (urls []string) {
	for i := range c.members {
		urls = append(urls, "http://"+c.members[(first+i)%len(c.members)].http)
	}
	return urls
}
