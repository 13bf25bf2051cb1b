package main

import (
	"encoding/json"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/vectord/vectord/cmd/vectord/internal/replay"
	"github.com/vectord/vectord/internal/testutil"
)

// The tests with real workers are in test/workers.

func TestReplayPassesOnAllReadsAndNoWrite(t *testing.T) {
	t.Parallel()
	url := start(t, "serve", "--data-dir", t.TempDir(), "--http", "127.0.0.1:0", "--grpc", "", "--tcp", "").url()
	_, body := get(t, http.DefaultClient, url+"/openapi.json")
	var description struct {
		Paths map[string]map[string]struct{ Description string }
	}
	testutil.Must(t, json.Unmarshal([]byte(body), &description))
	if len(description.Paths) == 0 {
		t.Fatal("the server describes no routes")
	}

	parameter := regexp.MustCompile(`\{\w+\}`)
	for pattern, operations := range description.Paths {
		path := parameter.ReplaceAllString(pattern, "x")
		for method, operation := range operations {
			reads := strings.HasPrefix(operation.Description, "Needs the permission read.") && path != "/mcp" // its tools write
			if got := replay.OnlyReads(strings.ToUpper(method), path); method != "get" && got != reads {
				t.Errorf("%s %s: passed on: %v, want %v", method, pattern, got, reads)
			}
		}
	}

	f := func(path string, want bool) {
		t.Helper()
		if got := replay.OnlyReads(http.MethodPost, path); got != want {
			t.Errorf("POST %s: passed on: %v, want %v", path, got, want)
		}
	}
	f("/teams/a/tasks/count", true)
	f("/teams/a/tasks/change", false)
	f("/collections/../points", false)
}
