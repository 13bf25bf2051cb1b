package workers

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"text/tabwriter"
	"time"

	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/test/netns"
	"github.com/vectord/vectord/test/testserver"
)

// This file breaks the network of a cluster under load, one fault after the other. The other files
// have the hosts (site), the faults, the load, and the checks at the end (audit).

const (
	// planVariable gives a plan as JSON to the process that carries it out.
	planVariable = "NETWORK_PLAN"

	defaultFaults = 1

	// A fault lasts at least this long, so that all timeouts of the nodes and the probes pass. Then it
	// lasts until the service is back.
	faultTimeMin = 8 * time.Second
	// recoveryMax is far more than any recovery needs. It separates slow from never.
	recoveryMax = 90 * time.Second
	// retryPause is the time between two tries of a request or a check.
	retryPause = 100 * time.Millisecond
)

// plan describes the test of one cluster.
type plan struct {
	Name    string
	Nodes   int
	HAProxy bool // stands in front of the nodes; false: a Service as in Kubernetes

	Seed                   uint64
	Server                 string   // path of vectord
	Go, Python, TypeScript []string // commands of the workers
	Logs, Data             string   // folders
}

func TestLongNetworkFaults(t *testing.T) {
	testutil.Long(t)
	if text := os.Getenv(planVariable); text != "" {
		var p plan
		testutil.Must(t, json.Unmarshal([]byte(text), &p))
		breakNetwork(t, p)
		return
	}

	if err := netns.Available(); err != nil {
		t.Skip(err)
	}
	self, err := os.Executable()
	testutil.Must(t, err)
	p := plan{Go: []string{self}, Python: pythonWorker(t), TypeScript: typeScriptWorker(t)}
	p.Server, err = buildServer()
	testutil.Must(t, err)

	p.Seed = numberIn(t, "CRASH_SEED", rand.Uint64())
	t.Logf("CRASH_SEED=%d", p.Seed)

	f := func(name string, nodes int, haproxy bool) {
		p.Name, p.Nodes, p.HAProxy = name, nodes, haproxy
		t.Run(name, func(t *testing.T) { runIsolated(t, self, p) })
	}
	f("three-behind-service", 3, false)
	f("three-behind-haproxy", 3, true)
	f("five-behind-service", 5, false)
}

// runIsolated runs the test again in a process that has its own network, and carries out the plan.
func runIsolated(t *testing.T, self string, p plan) {
	if p.HAProxy && netns.Find("haproxy") == "" {
		t.Skip("haproxy is not installed; Debian: apt-get install haproxy")
	}
	logs, err := os.MkdirTemp("", "vectord-network-")
	testutil.Must(t, err)
	p.Logs, p.Data = logs, t.TempDir()

	isProxy := func(variable string) bool { return strings.Contains(strings.ToLower(variable), "_proxy=") }
	cmd := exec.Command(self, "-test.v", "-test.run=^TestLongNetworkFaults$")
	cmd.Env = append(slices.DeleteFunc(testserver.Env(), isProxy), planVariable+"="+string(asJSON(p)), "TMPDIR="+p.Data)
	cmd.Stdout, cmd.Stderr = t.Output(), t.Output()
	netns.Isolate(cmd)

	if err := cmd.Run(); err != nil {
		t.Fatalf("%v; repeat with CRASH_SEED=%d, as far as chance allows; the logs are in %s", err, p.Seed, logs)
	}
	testutil.Must(t, os.RemoveAll(logs))
}

func numberIn(t *testing.T, variable string, otherwise uint64) uint64 {
	text := os.Getenv(variable)
	if text == "" {
		return otherwise
	}

	n, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		t.Fatalf("%s=%q is not a number", variable, text)
	}
	return n
}

func breakNetwork(t *testing.T, p plan) {
	random := rand.New(rand.NewPCG(p.Seed, uint64(crc32.ChecksumIEEE([]byte(p.Name)))))
	chosen := chooseFaults(t, random, p.Nodes)

	s := startSite(t, p)
	l := startLoad(s)
	s.require("the load to run", func(context.Context) error { return l.ranSince(time.Time{}, effect{}) })

	var table strings.Builder
	rows := tabwriter.NewWriter(&table, 0, 0, 2, ' ', 0)
	fmt.Fprintf(rows, "fault\t%s\tafterwards\tfailed calls\tlost attempts\n", strings.Join(columns, "\t"))
	defer func() {
		rows.Flush()
		t.Logf("%s: the longest pause of a client during each fault, in seconds:\n%s", p.Name, &table)
	}()

	for _, f := range chosen {
		fmt.Fprintf(rows, "%s\t%s\n", f.name, endure(s, l, f, random))
	}

	l.finish()
	audit(s, l)
}

// chooseFaults returns faults in random order. None comes again before all others have come.
func chooseFaults(t *testing.T, random *rand.Rand, nodes int) (chosen []fault) {
	only, err := regexp.Compile(os.Getenv("NETWORK_ONLY"))
	testutil.Must(t, err)
	possible := slices.DeleteFunc(slices.Clone(faults), func(f fault) bool {
		return nodes < f.nodesMin || !only.MatchString(f.name)
	})
	if len(possible) == 0 {
		t.Skipf("no fault of %d nodes matches %q", nodes, only)
	}

	count := int(numberIn(t, "NETWORK_FAULTS", defaultFaults))
	for len(chosen) < count {
		for _, i := range random.Perm(len(possible)) {
			chosen = append(chosen, possible[i])
		}
	}
	return chosen[:count]
}

// endure causes a fault, and checks the service while it lasts and afterwards. It returns the cells
// of the fault's row in the table.
func endure(s *site, l *load, f fault, random *rand.Rand) string {
	cast := s.cast(random)
	begin := l.resetCounts()
	e, err := f.cause(cast)
	if errors.Is(err, netns.ErrNoDelay) {
		s.logf("%s: skipped: %v", f.name, err)
		return "skipped"
	}
	testutil.Must(s.t, err)
	s.logf("%s: %s; %s has led", f.name, e.details, cast.leader.name)

	testutil.Must(s.t, service.Sleep(s.t.Context(), faultTimeMin))
	settled := time.Now()
	s.expect("the service to return during the fault", func(context.Context) error { return l.ranSince(settled, e) })
	s.expect("/servingz to tell the truth", func(ctx context.Context) error { return s.checkProbes(ctx, e) })
	s.expect("the doctor to tell the truth", func(ctx context.Context) error { return s.checkDoctor(ctx, e.diagnosis) })
	during := l.pauses(begin, e)

	testutil.Must(s.t, s.network.Mend())
	if e.killed != nil {
		s.start(e.killed)
	}
	mended := time.Now()
	s.logf("mended; the longest pauses were %v", during)

	s.require("the service to return after the fault", func(context.Context) error { return l.ranSince(mended, effect{}) })
	s.require("all nodes to serve after the fault", func(ctx context.Context) error { return s.checkProbes(ctx, effect{}) })
	s.require("the cluster to heal", func(ctx context.Context) error { return s.checkDoctor(ctx, healthy) })

	// A worker that has vanished needs time to start, which says nothing about the cluster.
	after := slices.Max(slices.Collect(maps.Values(l.pauses(mended, e))))
	return fmt.Sprintf("%s\t%.1f\t%d\t%d", cellsOf(during), after.Seconds(), l.failedCalls.Load(), l.lostAttempts.Load())
}

func cellsOf(pauses map[string]time.Duration) string {
	var cells []string
	for _, column := range columns {
		cell := "-"
		if pause, ok := pauses[column]; ok {
			cell = fmt.Sprintf("%.1f", pause.Seconds())
		}
		cells = append(cells, cell)
	}
	return strings.Join(cells, "\t")
}
