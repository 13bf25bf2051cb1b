package workers

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/test/netns"
	"github.com/vectord/vectord/test/testserver"
)

const (
	// Each host has all ports to itself.
	httpPort, tcpPort, clusterPort = "6333", "6335", "6336"

	// The nodes are the hosts from 1, as in the shipped configuration of HAProxy.
	firstWorkerHost, proxyHost = 11, 100

	secret = "0123456789abcdef0123456789abcdef" // of the API and of the cluster

	stepsQueue, tcpQueue = "steps", "tcp"
	leaseSeconds         = 20
	workerPlaces         = 4

	// The Service drops a node after probeFailuresMax failed probes in a row.
	probeInterval    = time.Second
	probeTimeout     = 2 * time.Second
	probeFailuresMax = 2

	// checkTimeout limits one try of a check. A node without a leader answers after 10 s.
	checkTimeout = 30 * time.Second
)

var tenants = []string{"acme", "globex"}

// site is a cluster behind one address, and its workers.
type site struct {
	plan
	t       *testing.T
	network *netns.Network
	front   string // the IP address that clients and workers know

	nodes       []*machine
	workers     []*machine // with the libraries
	agents      []*machine // over TCP
	machines    []*machine // all
	collections []collection
}

// machine is a host with one process.
type machine struct {
	*netns.Host
	name    string
	env     []string
	command []string
	process *testserver.Process // nil: the test has killed it
	direct  *client.Client      // of a node; makes no retries
}

func (m *machine) url() string { return "http://" + m.IP + ":" + httpPort }

type collection struct {
	name   string
	copies int // of each shard; 0: it is not distributed
}

func startSite(t *testing.T, p plan) *site {
	network, err := netns.New()
	testutil.Must(t, err)
	s := &site{plan: p, t: t, network: network}

	s.startNodes()
	s.createCollections()
	s.createQueues()

	if p.HAProxy {
		s.startHAProxy()
	} else {
		s.startService()
	}
	s.require("the address to answer", func(ctx context.Context) error { return probe(ctx, s.url()) })

	s.startWorkers()
	return s
}

func (s *site) url() string { return "http://" + s.front + ":" + httpPort }

// client returns a new client with the default settings, which knows only the one address.
func (s *site) client() *client.Client {
	c, err := client.New(s.url(), client.Options{APIKey: secret})
	testutil.Must(s.t, err)
	return c
}

func (s *site) add(number int, name string, command ...string) *machine {
	host, err := s.network.Add(number)
	testutil.Must(s.t, err)

	m := &machine{Host: host, name: name, command: command, env: []string{keyVariable + "=" + secret}}
	s.machines = append(s.machines, m)
	s.t.Cleanup(m.kill)
	return m
}

func (s *site) start(m *machine) {
	log, err := os.OpenFile(filepath.Join(s.Logs, m.name+".log"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	testutil.Must(s.t, err)
	defer log.Close()

	cmd := exec.Command(m.command[0], m.command[1:]...)
	cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), m.env...), log, log
	m.process, err = m.Launch(cmd)
	testutil.Must(s.t, err)
}

func (m *machine) kill() {
	if m.process != nil {
		m.process.Kill()
		m.process = nil
	}
}

func (s *site) startNodes() {
	for number := 1; number <= s.Nodes; number++ {
		name := fmt.Sprint("node", number)
		n := s.add(number, name, s.Server, "serve", "--data-dir", filepath.Join(s.Data, name), "--grpc=")
		n.command = append(n.command, "--http", n.IP+":"+httpPort, "--tcp", n.IP+":"+tcpPort,
			"--cluster-listen", n.IP+":"+clusterPort, "--cluster-secret", secret)
		if number > 1 {
			n.command = append(n.command, "--cluster-join", s.nodes[0].IP+":"+clusterPort)
		}

		var err error
		n.direct, err = client.New(n.url(), client.Options{APIKey: secret, Attempts: 1})
		testutil.Must(s.t, err)

		s.nodes = append(s.nodes, n)
		s.start(n)
		s.require(name+" to serve", func(ctx context.Context) error { return probe(ctx, n.url()) })
	}

	allVote := regexp.MustCompile(fmt.Sprintf("No problems found: all %d voters", s.Nodes))
	s.require("all nodes to vote", func(ctx context.Context) error { return s.checkDoctor(ctx, diagnosis{says: allVote}) })
}

func (s *site) createCollections() {
	s.collections = []collection{{"plain", 0}, {"distributed", s.Nodes}}
	if s.Nodes > 3 {
		s.collections = append(s.collections, collection{"sparse", 3})
	}

	ctx, first := s.t.Context(), s.nodes[0].direct
	for _, c := range s.collections {
		settings := map[string]any{"vectors": map[string]any{"size": 2, "distance": "Dot"}}
		if c.copies > 0 {
			settings["shard_number"], settings["replication_factor"] = s.Nodes, c.copies
		}
		testutil.Must(s.t, first.Do(ctx, http.MethodPut, "/collections/"+c.name, asJSON(settings), nil))

		index := []byte(`{"field_name": "tenant", "field_schema": {"type": "keyword", "is_tenant": true}}`)
		s.require("the index of tenants", func(ctx context.Context) error {
			return first.Do(ctx, http.MethodPut, "/collections/"+c.name+"/index?wait=true", index, nil)
		})
	}
	s.require("all shards to have their copies", func(ctx context.Context) error { return s.checkDoctor(ctx, healthy) })
}

func (s *site) createQueues() {
	config := api.DefaultQueueConfig()
	config.LeaseSeconds, config.MaxAttempts = leaseSeconds, api.MaxAttemptsShown
	for _, name := range []string{stepsQueue, tcpQueue} {
		testutil.Must(s.t, s.nodes[0].direct.Queues().Put(s.t.Context(), name, config))
	}
}

func (s *site) startHAProxy() {
	proxy := s.add(proxyHost, "haproxy", netns.Find("haproxy"), "-db", "-f", filepath.Join(root, "deploy/proxies/haproxy.cfg"))
	s.front = proxy.IP
	s.start(proxy)
}

// startService keeps those nodes behind the address that pass their probes, as Kubernetes does.
func (s *site) startService() {
	s.front = netns.ServiceIP
	testutil.Must(s.t, s.network.Balance(hostsOf(s.nodes)...))

	var mu sync.Mutex // guards ready
	ready := slices.Clone(s.nodes)
	set := func(n *machine, isReady bool) {
		mu.Lock()
		defer mu.Unlock()
		if slices.Contains(ready, n) == isReady {
			return
		}

		ready = without(ready, n)
		if isReady {
			ready = append(ready, n)
		}
		s.logf("the Service has %s", namesOf(ready))
		if err := s.network.Balance(hostsOf(ready)...); err != nil {
			s.t.Error(err)
		}
	}

	var probes sync.WaitGroup
	s.t.Cleanup(probes.Wait)
	for _, n := range s.nodes {
		probes.Go(func() {
			failures := 0
			for range service.Ticks(s.t.Context(), probeInterval) {
				failures++
				if probe(s.t.Context(), n.url()) == nil {
					failures = 0
				}
				set(n, failures < probeFailuresMax)
			}
		})
	}
}

// probe returns nil if /servingz says that a server serves.
func probe(ctx context.Context, url string) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url+"/servingz", nil)
	if err != nil {
		return err
	}

	prober := http.Client{Timeout: probeTimeout, Transport: &http.Transport{DisableKeepAlives: true}}
	response, err := prober.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()

	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s/servingz says %s", url, response.Status)
	}
	return nil
}

func (s *site) startWorkers() {
	number := firstWorkerHost
	start := func(name, queue, tcp string, command []string) *machine {
		config := workerConfig{URL: s.url(), TCP: tcp, Queue: queue, Name: name, Version: "1", Dir: s.Logs,
			Places: workerPlaces, Functions: []api.Function{{Name: "run"}}}
		w := s.add(number, name, command...)
		w.env = append(w.env, configVariable+"="+string(asJSON(config)))
		number++

		s.start(w)
		s.require(name+" to register", func(ctx context.Context) error {
			return testutil.ErrOf(s.nodes[0].direct.Agents().Get(ctx, name))
		})
		return w
	}

	s.workers = []*machine{
		start("go", stepsQueue, "", s.Go),
		start("python", stepsQueue, "", s.Python),
		start("typescript", stepsQueue, "", s.TypeScript),
	}
	tcp := s.front + ":" + tcpPort
	s.agents = []*machine{start("tcp1", tcpQueue, tcp, s.Go), start("tcp2", tcpQueue, tcp, s.Go)}
}

// leader returns the node that leads the cluster.
func (s *site) leader() (leader *machine) {
	s.require("a leader", func(ctx context.Context) error {
		for _, n := range s.nodes {
			var status struct {
				ID   uint64                  `json:"peer_id"`
				Raft struct{ Leader uint64 } `json:"raft_info"`
			}
			if err := n.direct.Do(ctx, http.MethodGet, "/cluster", nil, &status); err == nil && status.Raft.Leader == status.ID {
				leader = n
				return nil
			}
		}
		return errors.New("no node says that it leads")
	})
	return leader
}

// checkProbes returns an error if a node passes /servingz but does not serve, or if it fails the
// probe although the fault has spared it.
func (s *site) checkProbes(ctx context.Context, e effect) error {
	problems := make([]error, len(s.nodes))
	var checks sync.WaitGroup
	for i, n := range s.nodes {
		checks.Go(func() {
			if err := probe(ctx, n.url()); err != nil {
				if !slices.Contains(e.mayFail, n) {
					problems[i] = fmt.Errorf("%s should serve: %w", n.name, err)
				}
				return
			}

			if err := s.use(ctx, n); err != nil {
				problems[i] = fmt.Errorf("%s passes /servingz, but: %w", n.name, err)
			}
		})
	}
	checks.Wait()
	return errors.Join(problems...)
}

// use submits a task at a node, and writes and reads all shards there. The points have no tenant.
func (s *site) use(ctx context.Context, n *machine) error {
	if _, err := n.direct.Tasks().Submit(ctx, "unserved", []api.NewTask{{}}); err != nil {
		return fmt.Errorf("submit: %w", err)
	}

	points := make([]api.Point, 10*s.Nodes) // enough for each shard to get some
	for i := range points {
		points[i] = api.Point{ID: api.NumberID(uint64(i)), Vectors: api.Unnamed([]float32{1, 2})}
	}
	for _, c := range s.collections {
		if _, err := n.direct.Points().Write(ctx, c.name, api.Upsert(points...), api.WriteOptions{}); err != nil {
			return fmt.Errorf("write to %s: %w", c.name, err)
		}
		if _, err := n.direct.Points().Count(ctx, c.name, api.CountRequest{}); err != nil {
			return fmt.Errorf("read %s: %w", c.name, err)
		}
	}
	return nil
}

// diagnosis is what `vectord cluster doctor` must report.
type diagnosis struct {
	problem bool
	says    *regexp.Regexp // nil: any report will do
}

var healthy = diagnosis{says: regexp.MustCompile("No problems found")}

func (s *site) checkDoctor(ctx context.Context, want diagnosis) error {
	if want.says == nil {
		return nil
	}

	doctor := exec.CommandContext(ctx, s.Server, "cluster", "doctor", "--api-key", secret)
	for _, n := range s.nodes {
		doctor.Args = append(doctor.Args, n.url())
	}
	output, err := doctor.CombinedOutput()

	if problem := err != nil; problem != want.problem || !want.says.Match(output) {
		return fmt.Errorf("the doctor should say %q, but ends with %v and says:\n%s", want.says, err, output)
	}
	return nil
}

// expect repeats a check until it passes, and fails the test after recoveryMax. It stops the test
// as soon as a process has exited by itself.
func (s *site) expect(what string, check func(context.Context) error) bool {
	s.t.Helper()
	for begin := time.Now(); ; time.Sleep(retryPause) {
		for _, m := range s.machines {
			if m.process != nil && !m.process.Running() {
				s.t.Fatalf("%s has exited: %v", m.name, m.process.Err)
			}
		}

		ctx, cancel := context.WithTimeout(s.t.Context(), checkTimeout)
		err := check(ctx)
		cancel()

		waited := time.Since(begin).Round(time.Second)
		if err == nil {
			if waited > faultTimeMin {
				s.logf("waited %v for %s", waited, what)
			}
			return true
		}
		if waited > recoveryMax {
			s.t.Errorf("waited %v in vain for %s: %v", waited, what, err)
			return false
		}
	}
}

// require is like expect, but stops the test after a failure.
func (s *site) require(what string, check func(context.Context) error) {
	s.t.Helper()
	if !s.expect(what, check) {
		s.t.FailNow()
	}
}

// logf logs with the time, for a comparison with the logs of the processes.
func (s *site) logf(format string, args ...any) {
	fmt.Fprintln(s.t.Output(), time.Now().Format("15:04:05.000"), fmt.Sprintf(format, args...))
}

func hostsOf(machines []*machine) (hosts []*netns.Host) {
	for _, m := range machines {
		hosts = append(hosts, m.Host)
	}
	return hosts
}

func namesOf(machines []*machine) string {
	var names []string
	for _, m := range machines {
		names = append(names, m.name)
	}
	return "[" + strings.Join(names, " ") + "]"
}

func without(machines []*machine, one *machine) []*machine {
	return slices.DeleteFunc(slices.Clone(machines), func(m *machine) bool { return m == one })
}
