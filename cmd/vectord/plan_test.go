package main

import (
	"strings"
	"testing"
)

func TestPlan(t *testing.T) {
	f := func(args, want string) {
		t.Helper()
		code, stdout, stderr := invoke(t, nil, append([]string{"plan"}, strings.Fields(args)...)...)
		if got := stdout + stderr; !strings.Contains(got, want) || (code == exitOK) != (stderr == "") {
			t.Errorf("plan %s: exit code %d, got\n%s\nwant %q in it", args, code, got, want)
		}
	}
	f("--points 10M --dim 768 --replicas 3", "Servers   3          each with 10000000 points")
	f("--points 10M --dim 768", "At least  3.52 GiB   with --memory-limit 2702 MiB")
	f("--points 10M --dim 768 --server-memory 4GiB", "each with 2000000 points; 1 would do with the codes on disk")
	f("--points 10M --dim 768 --replicas 3 --json", `"servers":3,"points":10000000,`)
	// A server with 32 GiB has room for about 15 million of these vectors, and there are 80 million.
	f("--points 40M --dim 1024 --replicas 2 --server-memory 32GiB --json", `"servers":6,"points":13333334,`)
	// Two servers remain if one is down.
	f("--points 1K --dim 4 --replicas 3 --searches 10000 --json", `"cores":5`)
	f("--points 1B --dim 4 --json", `"points":1000000000,`)
	f("--points 2.5m --dim 4 --json", `"points":2500000,`)
	f("--points 10X --dim 4", `"10X" is not a number of points`)
	f("--points 1K --dim 0", "dim: 0 invalid, must be from 1 to 65536")
	f("--points 1G --dim 4 --server-memory 1MiB", "1000 servers with 1 MiB each are too small")
}
