package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/monitor"
	"github.com/vectord/vectord/internal/rest"
)

// commandsAt returns a function that runs a command for a server, and returns its trimmed output.
// Output and errors together must match a regular expression.
func commandsAt(t *testing.T, url string) func(key string, wantCode int, want string, args ...string) string {
	return func(key string, wantCode int, want string, args ...string) string {
		t.Helper()
		code, stdout, stderr := invoke(t, []string{"VECTORD_URL=" + url, "VECTORD_API_KEY=" + key}, args...)
		if code != wantCode || !regexp.MustCompile("(?s)"+want).MatchString(stdout+stderr) {
			t.Errorf("vectord %q: exit code %d, want %d; output does not match %q:\n%s%s", args, code, wantCode, want, stdout, stderr)
		}
		return strings.TrimSpace(stdout)
	}
}

const statusKey = "a-key-that-is-long-enough"

func startWithKey(t *testing.T) (url string) {
	return start(t, "serve", "--data-dir", t.TempDir(), "--http", "127.0.0.1:0", "--grpc", "", "--tcp", "",
		"--api-key", statusKey, "--jwt-rbac").url()
}

func TestStatus(t *testing.T) {
	url := startWithKey(t)
	f := commandsAt(t, url)
	f(statusKey, exitOK, "is healthy.*version.*collections +none\nqueues +none\nconsole +"+url+"/dashboard\n$", "status")
	f("", exitError, "Give a valid key", "status")

	f(statusKey, exitOK, "", "collections", "create", "images", "--dim", "2")
	f(statusKey, exitOK, "", "collections", "create", "secret", "--dim", "2")
	f(statusKey, exitOK, "", "tasks", "submit", "mail")
	f(statusKey, exitOK, "2: images, secret\ncontents +0 points\nqueues +1: mail\ntasks +1 queued\n.*warning +No agent", "status")
	f(statusKey, exitOK, `^{"healthy":true,.*"collections_total":2,`, "status", "--json")

	token := f(statusKey, exitOK, "", "token", "--collection", "images=r")
	f(token, exitOK, "healthy.\n\naccess +limited.*1: images\n.*queues +none\nconsole", "status")
}

// TestStatusOfTroubledCluster has an error on the last page of the overview, and no console.
func TestStatusOfTroubledCluster(t *testing.T) {
	const collections = 2*monitor.OverviewPage + 1
	mux := http.NewServeMux()
	mux.HandleFunc("/servingz", func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "not ready: no leader", http.StatusServiceUnavailable)
	})
	mux.HandleFunc("/overview", func(w http.ResponseWriter, r *http.Request) {
		offset, _ := strconv.Atoi(r.FormValue("offset"))
		page := monitor.Overview{Node: &monitor.Node{}, Cluster: &monitor.Cluster{Nodes: 3, Alive: 1}, CollectionsTotal: collections,
			Warnings: []monitor.Warning{{Level: monitor.LevelWarning, Text: "Leaving."}}}
		for i := offset; i < min(offset+monitor.OverviewPage, collections); i++ {
			page.Collections = append(page.Collections, monitor.Collection{Name: fmt.Sprint("c", i), Status: api.StatusGreen, Points: 2})
		}
		if offset == collections-1 {
			page.Warnings = append(page.Warnings, monitor.Warning{Level: monitor.LevelError, Text: "Broken."})
		}

		body, err := rest.Marshal(page)
		if err != nil {
			t.Error(err)
		}
		fmt.Fprintf(w, `{"result":%s}`, body)
	})
	server := httptest.NewServer(mux)
	f := commandsAt(t, server.URL)

	f("", exitError, "has problems.*1 of 3 nodes up, none leads.*2001: c0, c1, c2, c3, c4, …\ncontents +4002 points\nqueues +none\n\n"+
		"error +The server is not ready: no leader.\nerror +Broken.\nwarning +Leaving.\nvectord: the server is not healthy", "status")

	server.Close()
	f("", exitError, "No server listens there", "status")
}

func TestShowTaskByKey(t *testing.T) {
	f := commandsAt(t, startWithKey(t))
	const likeAnID = "01a20edb-0459-718d-898d-8548cd753421"
	older := f(statusKey, exitOK, "", "tasks", "submit", "mail", "--key", "friday")
	newer := f(statusKey, exitOK, "", "tasks", "submit", "dinners", "--key", "friday")
	other := f(statusKey, exitOK, "", "tasks", "submit", "mail", "--key", likeAnID)

	f(statusKey, exitOK, "^task_id +"+newer+".*note: the older task "+older, "tasks", "show", "friday")
	f(statusKey, exitOK, "^task_id +"+older, "tasks", "show", "friday", "--queue", "mail")
	f(statusKey, exitOK, "^task_id +"+other, "tasks", "show", likeAnID)
	f(statusKey, exitError, `no task has the id or idempotency key "monday"`, "tasks", "show", "monday")
	f(statusKey, exitError, `is in queue "mail"`, "tasks", "show", older, "--queue", "dinners")

	token := f(statusKey, exitOK, "", "token", "--tenant", "acme", "--queue", "mail=submit")
	f(token, exitError, "no task has", "tasks", "show", "friday")
	own := f(token, exitOK, "", "tasks", "submit", "mail", "--key", "friday")
	f(token, exitOK, "^task_id +"+own, "tasks", "show", "friday")
}
