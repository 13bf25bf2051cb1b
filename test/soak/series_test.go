package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"

	"github.com/vectord/vectord/internal/testutil"
)

func TestMemoryIsReadWithoutHotSet(t *testing.T) {
	f := func(what string, memory, hotSet, capacity, want float64) {
		t.Helper()
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprintln(w, "go_gc_heap_live_bytes", memory)
			fmt.Fprintln(w, "process_resident_memory_bytes", memory)
			fmt.Fprintln(w, `vectord_memory_bytes{owner="hot_set"}`, hotSet)
			fmt.Fprintln(w, "vectord_hot_set_capacity_bytes", capacity)
			fmt.Fprintln(w, "process_open_fds 7\ngo_goroutines 8")
		}))
		defer server.Close()
		w := watcher{url: server.URL, dir: t.TempDir(), series: watched()}
		got, err := w.read(t.Context())
		testutil.Must(t, err)
		if all := []float64{want, want, 7, 8, 0}; !slices.Equal(got, all) {
			t.Errorf("%s: got %v, want %v", what, got, all)
		}
	}
	f("empty", 200, 0, 300, 200)
	f("full", 500, 300, 300, 200)
	f("shrunk by a leak", 500, 250, 250, 250)
	f("larger than its capacity", 550, 350, 300, 250)
}
