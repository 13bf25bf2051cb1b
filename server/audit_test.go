package server

import (
	"bytes"
	"log/slog"
	"regexp"
	"strings"
	"testing"

	"github.com/vectord/vectord/internal/auth/token"
)

// TestAudit checks what the logs of a follower and its leader say about requests.
func TestAudit(t *testing.T) {
	var log bytes.Buffer
	o := everyKey
	o.Logger = slog.New(slog.NewTextHandler(&log, nil))
	leader, _ := startTasks(t, o)
	c := newFakeCluster()
	c.leads = false
	o.Cluster = followingCluster{c, leader.srv}
	h, _ := startTasks(t, o)
	admin := signed(t, "secret", token.Claims{Access: token.Manage, Subject: "alice"})
	// f expects a number of lines, which all end in the same way.
	f := func(key, method, path, body string, lines int, want string) {
		t.Helper()
		log.Reset()
		h.send(method, path, strings.NewReader(body), "api-key", key)
		line := regexp.MustCompile(`msg=audit protocol=http outcome=\d+ credential=token subject=alice address=127.0.0.1:\d+ ` +
			regexp.QuoteMeta(want) + "\n")
		if len(line.FindAll(log.Bytes(), -1)) != lines || strings.Count(log.String(), "msg=audit") != lines {
			t.Errorf("%s %s: want %d lines with %s:\n%s", method, path, lines, want, &log)
		}
	}
	f(admin, "DELETE", "/collections/c", "", 1, `operation="DELETE /collections/c" collection=c`)
	f(admin, "DELETE", "/cluster/peer/3", "", 1, `operation="DELETE /cluster/peer/3"`)
	f(admin, "POST", "/collections/aliases", `{"actions":[]}`, 1, `operation="POST /collections/aliases" details="{\"actions\":[]}"`)
	f(admin, "PUT", "/collections/c/snapshots/recover", `{"location":"x","api_key":"hidden"}`, 1,
		`operation="PUT /collections/c/snapshots/recover" collection=c`)
	f(admin, "PUT", "/queues/q", "[", 2, `operation="PUT /queues/q"`)
	f(admin, "GET", "/collections", "", 0, "")
	f(admin, "PUT", "/collections/c/points", `{"points":[]}`, 0, "")
	f(opening(t, "c", token.Read), "DELETE", "/collections/c", "", 0, "")
}
