package main

import (
	"encoding/json"
	"os"
	"strconv"
	"strings"
	"testing"

	"github.com/vectord/vectord/bench"
	"github.com/vectord/vectord/daemon"
	"github.com/vectord/vectord/node"
	"github.com/vectord/vectord/test/testserver"
)

// tooShort is a duration in which no task ends, like any duration on a machine that is busy enough.
const tooShort = "1us"

// TestBenchTasks briefly sends tasks through each of the APIs.
func TestBenchTasks(t *testing.T) {
	for _, of := range []struct{ command, durability, protocols string }{{"tasks", "replicated", "process,tcp,http"}, {"messages", "memory", "tcp"}} {
		code, stdout, stderr := invoke(t, nil, "bench", of.command, "--data-dir", t.TempDir(), "--protocols", of.protocols, "--batch", "5", "--producers", "2",
			"--agents", "2", "--under-way", "50", "--duration", tooShort, "--rounds", "1", "--json")
		var report bench.TasksReport
		if err := json.Unmarshal([]byte(stdout), &report); err != nil || code != exitOK {
			t.Fatalf("exit code %d, %s%s (%v)", code, stdout, stderr, err)
		}
		if report.Durability != of.durability || len(report.Rows) != 2*len(strings.Split(of.protocols, ",")) {
			t.Fatalf("%+v", report)
		}
		for i, row := range report.Rows {
			if row.Protocol != strings.Split(of.protocols, ",")[i/2] || row.Load != []string{"peak", "half"}[i%2] || row.Rate <= 0 || row.Messages != 3*row.Rate ||
				row.Acknowledged.P50 <= 0 || row.Leased.P99 < row.Leased.P50 {
				t.Errorf("row %d: %+v", i, row)
			}
		}
	}
	refused := func(want string, args ...string) {
		t.Helper()
		if code, _, stderr := invoke(t, nil, append([]string{"bench", "tasks"}, args...)...); code != exitError ||
			!strings.Contains(stderr, want) {
			t.Errorf("exit code %d, %s", code, stderr)
		}
	}
	refused("window", "--protocols", "window")
	refused("batch", "--batch", "1001")
	refused("under way", "--under-way", "10")
	refused("payload", "--payload", "3")
}

// TestBenchRoute assigns some tasks to a few agents.
func TestBenchRoute(t *testing.T) {
	code, stdout, stderr := invoke(t, nil, "bench", "route", "--data-dir", t.TempDir(), "--cases", "4:20", "--dim", "8", "--samples", "5", "--agents", "5",
		"--run-time", "5ms", "--duration", tooShort, "--json")
	var report bench.RouteReport
	if err := json.Unmarshal([]byte(stdout), &report); err != nil || code != exitOK {
		t.Fatalf("exit code %d, %s%s (%v)", code, stdout, stderr, err)
	}
	if len(report.Rows) != 2 || len(report.Balances) != 2 {
		t.Fatalf("%+v", report)
	}
	for _, row := range report.Rows {
		if row.Agents != 4 || row.Queued != 20 || row.P50 <= 0 || row.Max < row.P50 {
			t.Errorf("%+v", row)
		}
	}
	for _, b := range report.Balances {
		if b.Tasks == 0 || b.Jain <= 0 || b.Jain > 1 || b.Highest < b.Lowest || b.Utilisation <= 0 {
			t.Errorf("%+v", b)
		}
	}
	if code, _, stderr := invoke(t, nil, "bench", "route", "--cases", "60"); code != exitError ||
		!strings.Contains(stderr, "60:10000") {
		t.Errorf("exit code %d, %s", code, stderr)
	}
}

// TestBenchFootprint measures this process, which also runs the server.
func TestBenchFootprint(t *testing.T) {
	if _, err := os.Stat("/proc/self/status"); err != nil {
		t.Skip("the system does not tell what is resident")
	}
	d := testserver.Start(t, daemon.Config{Node: node.Config{MemoryLimit: 1 << 30}})
	code, stdout, stderr := invoke(t, nil, "bench", "footprint", "--url", d.URL(), "--process", strconv.Itoa(os.Getpid()), "--points", "50",
		"--dim", "4", "--agents", "2", "--queued", "10", "--rate", "100", "--duration", tooShort, "--json")
	var report bench.FootprintReport
	if err := json.Unmarshal([]byte(stdout), &report); err != nil || code != exitOK {
		t.Fatalf("exit code %d, %s%s (%v)", code, stdout, stderr, err)
	}
	if report.Tasks == 0 || report.Searches == 0 || report.Highest <= 0 || report.PeakOfAll < report.End ||
		len(report.Owners) == 0 {
		t.Errorf("%+v", report)
	}
}
