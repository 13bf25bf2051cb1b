package engine

import "testing"

func TestShares(t *testing.T) {
	f := func(limit, parts, cache, table int64) {
		t.Helper()
		if c, m := StoreShares(limit, parts); c != cache<<20 || m != table<<20 {
			t.Errorf("of %d in %d parts: a cache of %d bytes and tables of %d, want %d and %d MiB", limit,
				parts, c, m, cache, table)
		}
	}
	f(0, 1, 128, 64)
	f(0, 8, 32, 16)
	f(1<<30, 1, 64, 32)
	f(1<<30, 8, 8, 4)
	f(1<<20, 8, 8, 4)
}
