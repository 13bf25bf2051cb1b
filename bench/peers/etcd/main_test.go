package main

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vectord/vectord/bench/nodes"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/test/testserver"
)

func TestBadArguments(t *testing.T) {
	f := func(args, want string) {
		t.Helper()
		err := run(t.Context(), strings.Fields(args), io.Discard, io.Discard)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got error %v, want %q in it", args, err, want)
		}
	}
	f("--rows write,wrong", `"wrong" is unknown, expected some of write,clients,remember,`)
	f("--mbit 0", "must be positive")
	f("--server ./missing", "--server")
	f("--server= --etcd ./missing", "etcd-server")
	f("bin/vectord", "unexpected argument")
}

func TestSelectRows(t *testing.T) {
	rows, err := selectRows(options{rows: "catch-up,write"})
	if err != nil {
		t.Fatal(err)
	}

	var got []string
	for _, r := range rows {
		got = append(got, r.group)
	}
	if want := "write write catch-up"; strings.Join(got, " ") != want {
		t.Errorf("got rows %v, want %s", got, want)
	}
}

func TestFiguresAreMedians(t *testing.T) {
	samples := func(context.Context, trial) ([]time.Duration, error) {
		return []time.Duration{time.Second, 40 * time.Millisecond, 100 * time.Millisecond}, nil
	}
	f := func(m measure, want string) {
		t.Helper()
		got, err := m(t.Context(), trial{roundTrip: 40 * time.Millisecond})
		if err != nil || got.figure != want {
			t.Errorf("got %q and error %v, want %q", got.figure, err, want)
		}
	}
	f(inRoundTrips(samples), "2.50")
	f(inMillis(samples), "100.00")
}

// A refusal is faster than a write, so it must never count as one.
func TestRefusalsFailTheMeasurement(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "no leader", http.StatusServiceUnavailable)
	}))
	defer server.Close()

	o := options{requests: 1}
	refusing := trial{cluster: newCluster(vectord{}, "", o, nil), byRole: []*nodes.Process{{URL: server.URL}}}
	for _, m := range []measure{inMillis(alone(pointWrite, leader)), inMillis(together(leader)), bulk} {
		if _, err := m(t.Context(), refusing); err == nil || !strings.Contains(err.Error(), "no leader") {
			t.Errorf("got error %v, want the server's refusal", err)
		}
	}
}

func TestAwaitTimesOutWithTheLastFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		err := await(t.Context(), time.Minute, func(context.Context) error { return errFollows })
		if !errors.Is(err, errTimeout) || !errors.Is(err, errFollows) {
			t.Errorf("got error %v, want a timeout with the last failure", err)
		}
	})
}

func TestLongEtcd(t *testing.T) {
	testutil.Long(t)
	if _, err := exec.LookPath("etcd"); err != nil {
		t.Skipf("this test needs etcd: %v", err)
	}

	checkTable(t, 7, "--server=")
}

func TestLongVectord(t *testing.T) {
	testutil.Long(t)
	program, err := testserver.Program(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}

	checkTable(t, 11, "--server", program, "--etcd=")
}

// checkTable measures all rows of one column with little data, and counts the cells with a figure.
func checkTable(t *testing.T, want int, args ...string) {
	t.Helper()
	args = append(args, "--data-dir", t.TempDir(), "--round-trip", "4ms", "--requests", "2", "--missed-mb", "2")

	var table strings.Builder
	if err := run(t.Context(), args, &table, t.Output()); err != nil {
		t.Fatal(err)
	}

	figures := regexp.MustCompile(`\| [0-9]`).FindAllString(table.String(), -1)
	if len(figures) != want {
		t.Errorf("got %d figures, want %d:\n%s", len(figures), want, &table)
	}
}
