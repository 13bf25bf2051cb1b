package main

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/vectord/vectord/internal/health"
	"github.com/vectord/vectord/internal/health/healthtest"
	"github.com/vectord/vectord/internal/monitor"
)

// stubNode answers the requests that the cluster commands send to a node.
type stubNode struct {
	mu      sync.Mutex
	self    uint64 // 0: a standalone server
	members health.Peers
	ledger  health.LedgerMembers // nil: it is not a member of a ledger
	ready   string               // reason why it is not ready; empty: it is ready
	logs    float64
	ahead   time.Duration // how far its clock is ahead
	key     string
	asked   []string
	shard   []uint64 // the nodes of a distributed shard; nil: there is none
	refuse  string   // if set, the error for all changes
	broken  string   // if set, the path whose requests fail
}

func (n *stubNode) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	n.mu.Lock()
	defer n.mu.Unlock()
	w.Header().Set("Date", time.Now().Add(n.ahead).UTC().Format(http.TimeFormat))
	respond := func(v any) {
		b, _ := json.Marshal(v)
		fmt.Fprintf(w, `{"result":%s,"status":"ok","time":0}`, b)
	}
	refuse := func(status int, text string) {
		w.WriteHeader(status)
		fmt.Fprintf(w, `{"status":{"error":%q},"time":0}`, text)
	}
	if r.URL.Path != "/readyz" && r.Header.Get("api-key") != n.key {
		w.WriteHeader(http.StatusUnauthorized)
		return
	}
	switch r.Method + " " + r.URL.Path {
	case "GET " + n.broken:
		refuse(http.StatusInternalServerError, "broken")
		return
	case "GET /readyz":
		if n.ready != "" {
			w.WriteHeader(http.StatusServiceUnavailable)
			fmt.Fprintf(w, "not ready: %s", n.ready)
		}
		return
	case "GET /metrics":
		fmt.Fprintf(w, `# TYPE vectord_raft_log_bytes gauge
vectord_raft_log_bytes{shard=""} 1
vectord_raft_log_bytes{shard="3"} %g
vectord_raft_log_bytes{shard="4"} 2
`, n.logs)
		return
	case "GET /cluster":
		if n.self == 0 {
			respond(map[string]string{"status": "disabled"})
		} else {
			respond(map[string]any{"status": "enabled", "peer_id": n.self})
		}
		return
	case "GET /collections/c/cluster":
		respond(json.RawMessage(`{"peer_id":1,"local_shards":[{"shard_id":1,"points_count":5,"state":"Active"}],"remote_shards":[{"shard_id":0,"peer_id":2,"state":"Dead"},{"shard_id":1,"peer_id":3,"state":"Recovery"}]}`))
		return
	case "GET /teams":
		respond(json.RawMessage(`{"teams":[{"name":"a","replication_factor":2,"peers":[{"peer_id":1,"voter":true,"leader":true},{"peer_id":2,"voter":false,"leader":false}]}]}`))
		return
	case "GET /ledger/members":
		if n.ledger == nil {
			refuse(http.StatusBadRequest, "Bad request: this server is not a member of a ledger")
			return
		}
		respond(n.ledger)
		return
	case "GET /cluster/health":
		respond(healthtest.Cluster(n.members, n.shard))
		return
	case "GET /overview":
		respond(monitor.Overview{})
		return
	case "GET /cluster/peers":
		if n.self == 0 {
			refuse(http.StatusBadRequest, "Bad request: this server runs in standalone mode, there is no cluster")
			return
		}
		respond(n.members)
		return
	}
	body, _ := io.ReadAll(r.Body)
	n.asked = append(n.asked, strings.TrimSpace(r.Method+" "+r.URL.RequestURI()+" "+string(body)))
	if n.refuse != "" {
		refuse(http.StatusConflict, n.refuse)
		return
	}
	if strings.HasPrefix(r.URL.Path, "/cluster/leader") {
		for i := range n.members {
			n.members[i].Leader = n.members[i].ID == 2
		}
	}
	respond(true)
}

// TestClusterRemove checks that the command shows the progress, and repeats its request until the
// node is gone.
func TestClusterRemove(t *testing.T) {
	var asked []string
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet {
			h := healthtest.Cluster(healthtest.ThreePeers(), []uint64{1, 2, 3})
			h.Nodes[2].Leaving = true
			json.NewEncoder(w).Encode(map[string]any{"result": h})
			return
		}
		asked = append(asked, r.URL.RequestURI())
		w.WriteHeader([]int{http.StatusRequestTimeout, http.StatusNotFound}[min(len(asked), 2)-1])
		fmt.Fprint(w, `{"status":{"error":"so"}}`)
	}))
	code, stdout, stderr := invoke(t, nil, "cluster", "remove", "3", "--accept-loss", "--url", server.URL)
	server.Close()
	for _, want := range []string{`accepted: shard 0 of collection "c" would have fewer than its 3 copies`,
		"node 3 has 1 copies left", "node 3 is no longer a member"} {
		if code != exitOK || !strings.Contains(stdout, want) {
			t.Errorf("exit code %d, lacks %q: %s%s", code, want, stdout, stderr)
		}
	}
	if got, want := strings.Join(asked, " "), "/cluster/peer/3?force=true /cluster/peer/3"; got != want {
		t.Errorf("asked %q, want %q", got, want)
	}
}

// TestClusterShards checks the list of a collection's shards, and the request that moves a shard.
func TestClusterShards(t *testing.T) {
	n := &stubNode{self: 1, members: healthtest.ThreePeers()}
	server := httptest.NewServer(n)
	defer server.Close()
	code, stdout, stderr := invoke(t, nil, "cluster", "shards", "c", "--url", server.URL)
	if got, want := strings.Join(strings.Fields(stdout), " "), "SHARD NODE STATE 0 2 Dead 1 3 Recovery 1 1 Active"; code != exitOK || got != want {
		t.Errorf("exit code %d, got %q, want %q: %s", code, got, want, stderr)
	}
	f := func(want string, args ...string) {
		t.Helper()
		n.asked = nil
		code, _, stderr := invoke(t, nil, append([]string{"cluster", "move-shard", "c", "1", "--url",
			server.URL}, args...)...)
		if got := strings.Join(n.asked, ", "); (code == exitOK) != (want != "") || got != want {
			t.Errorf("%q: exit code %d, asked %q, want %q: %s", args, code, got, want, stderr)
		}
	}
	const path = "POST /collections/c/cluster "
	f(path+`{"move_shard":{"shard_id":1,"from_peer_id":3,"to_peer_id":2}}`, "--from", "3", "--to", "2")
	f(path+`{"replicate_shard":{"shard_id":1,"to_peer_id":2}}`, "--to", "2")
	f(path+`{"drop_replica":{"shard_id":1,"peer_id":3}}`, "--from", "3")
	f("")
	reshard := func(want string, args ...string) {
		t.Helper()
		n.asked = nil
		code, _, stderr := invoke(t, nil, append([]string{"cluster", "reshard", "c", "--url", server.URL}, args...)...)
		if got := strings.Join(n.asked, ", "); (code == exitOK) != (want != "") || got != want {
			t.Errorf("reshard %q: exit code %d, asked %q, want %q: %s", args, code, got, want, stderr)
		}
	}
	reshard(path+`{"reshard":{"shard_number":6}}`, "6")
	reshard(path+`{"abort_resharding":{}}`, "--abort")
	reshard(path+`{"reshard":{"shard_number":6,"replication_factor":2}}`, "6", "--replication-factor=2")
	reshard(path+`{"reshard":{"replication_factor":2,"shard_key":"acme"}}`, "--shard-key=acme", "--replication-factor=2")
	reshard("")
	reshard("", "--shard-key=acme", "--abort")
	reshard("", "6", "--abort")
	reshard("", "--wait", "--abort")
}

// TestReshardWaits lets a change end with the wanted shards, and with others.
func TestReshardWaits(test *testing.T) {
	t := newImportTest(test)
	t.call("PUT", "/collections/c", `{"vectors":{"size":2,"distance":"Dot"}}`)
	f := func(code int, want, after string, args ...string) {
		t.Helper()
		results := append([]string{"true", `{"resharding":{}}`}, strings.Split(after, " then ")...)
		responses := make(chan string, len(results))
		for _, result := range results {
			responses <- result
		}
		close(responses)
		t.through(func(w http.ResponseWriter, r *http.Request) bool {
			if !strings.HasSuffix(r.URL.Path, "/cluster") {
				return true
			}
			fmt.Fprintf(w, `{"status":"ok","result":%s}`, <-responses)
			return false
		}).expect(code, want, append([]string{"cluster", "reshard", "c", "--wait"}, args...)...)
	}
	const one = `{"distributed":true,"shard_count":1,"local_shards":[{}]}`
	f(exitOK, "1 shard, with 1 replica", one, "1", "--replication-factor=1")
	f(exitError, "was aborted", one, "3", "--replication-factor=1")
	f(exitError, "was aborted", one, "--replication-factor=2")
	f(exitError, "was aborted", `{"shard_count":1,"local_shards":[{}]}`, "--replication-factor=1")
	const keys = `{"distributed":true,"shard_count":3,"local_shards":[{"shard_key":"a"}],
		"remote_shards":[{"shard_key":"a"},{"shard_id":1,"shard_key":"b"},{"shard_id":2,"shard_key":"b"}]}`
	f(exitOK, "3 shards", keys, "1", "--shard-key=a", "--replication-factor=2")
	f(exitError, "was aborted", keys, "--shard-key=b", "--replication-factor=2")
	f(exitError, "was aborted", keys, "1")
	incomplete := strings.Replace(keys, `,{"shard_id":2,"shard_key":"b"}`, "", 1)
	f(exitOK, "4 replicas", incomplete+" then "+keys, "2", "--shard-key=b")
	moving := strings.Replace(keys, `"remote_shards":[`, `"remote_shards":[{"shard_key":"a","state":"Recovery"},`, 1)
	f(exitOK, "4 replicas", moving+" then "+keys, "--shard-key=a", "--replication-factor=2")
	before := settleWaitMax
	defer func() { settleWaitMax = before }()
	settleWaitMax = 0
	f(exitError, "still move after", moving, "--shard-key=a", "--replication-factor=2")
}

// TestClusterRecoverRequests checks the requests that recover a shard and a team.
func TestClusterRecoverRequests(t *testing.T) {
	n := &stubNode{self: 1, members: healthtest.ThreePeers()}
	server := httptest.NewServer(n)
	defer server.Close()
	f := func(want string, args ...string) {
		t.Helper()
		n.asked = nil
		_, _, stderr := invoke(t, nil, append(append([]string{"cluster"}, args...), "--url", server.URL)...)
		if got := strings.Join(n.asked, ", "); got != want {
			t.Errorf("%q: asked %q, want %q: %s", args, got, want, stderr)
		}
	}
	f(`POST /collections/c/cluster {"recover_shard":{"shard_id":1,"accept_loss":false}}`, "recover-shard", "c", "1")
	f(`POST /teams/a/recover {"accept_loss":true}`, "recover-team", "a", "--accept-loss")
}

// TestClusterTeams checks the list of teams, and the request that moves a team.
func TestClusterTeams(t *testing.T) {
	n := &stubNode{self: 1, members: healthtest.ThreePeers()}
	server := httptest.NewServer(n)
	defer server.Close()
	code, stdout, stderr := invoke(t, nil, "cluster", "teams", "--url", server.URL)
	if got, want := strings.Join(strings.Fields(stdout), " "), "TEAM NODE LEADER VOTER a 1 yes yes a 2 no no"; code != exitOK || got != want {
		t.Errorf("exit code %d, got %q, want %q: %s", code, got, want, stderr)
	}
	f := func(want string, args ...string) {
		t.Helper()
		n.asked = nil
		code, _, stderr := invoke(t, nil, append([]string{"cluster", "move-team", "a", "--url",
			server.URL}, args...)...)
		if got := strings.Join(n.asked, ", "); (code == exitOK) != (want != "") || got != want {
			t.Errorf("%q: exit code %d, asked %q, want %q: %s", args, code, got, want, stderr)
		}
	}
	f(`POST /teams/a/move {"from_peer_id":3,"to_peer_id":2}`, "--from", "3", "--to", "2")
	f(`POST /teams/a/move {"to_peer_id":2}`, "--to", "2")
	f(`POST /teams/a/move {"from_peer_id":3}`, "--from", "3")
	f("")
}

func TestClusterStatus(t *testing.T) {
	n := &stubNode{self: 1, key: "k"}
	server := httptest.NewServer(n)
	defer server.Close()
	f := func(change func(m health.Peers), wantCode int, want ...string) {
		t.Helper()
		n.members = healthtest.ThreePeers()
		change(n.members)
		code, stdout, stderr := invoke(t, nil, "cluster", "status", "--url", server.URL, "--api-key", "k")
		if code != wantCode {
			t.Errorf("exit code %d, want %d: %s%s", code, wantCode, stdout, stderr)
		}
		for _, w := range want {
			if !strings.Contains(strings.Join(strings.Fields(stdout+stderr), " "), w) {
				t.Errorf("lacks %q:\n%s%s", w, stdout, stderr)
			}
		}
	}
	f(func(health.Peers) {}, exitOK, "ID ADDRESS LEADER VOTER ALIVE APPLIED BEHIND BY 1 10.0.0.1:6336 yes yes yes 100 0 2 10.0.0.2:6336 no yes yes 100 0")
	f(func(m health.Peers) { m[1].Applied, m[1].Voter = 93, false }, exitOK, "2 10.0.0.2:6336 no no yes 93 7")
	f(func(m health.Peers) { m[2].Alive, m[2].Applied = false, 0 }, exitOK, "3 10.0.0.3:6336 no yes no - -")
	f(func(m health.Peers) { m[0].Leader = false }, exitError, "1 10.0.0.1:6336 no yes yes 100 0",
		"the cluster has no leader")
	f(func(m health.Peers) { m[1].Alive, m[2].Alive = false, false }, exitError,
		"1 of 3 voters answer, which is no majority: nothing can be written until 2 answer")
	f(func(m health.Peers) { m[0].Alive = false }, exitError, "the cluster has no leader") // the leader is gone
	// Nodes without a vote do not count.
	f(func(m health.Peers) { m[0].Voter, m[1].Voter, m[2].Alive = false, false, false }, exitError, "0 of 1 voters answer")

	n.members = nil
	if code, _, stderr := invoke(t, nil, "cluster", "status", "--url", server.URL, "--api-key", "k"); code != exitError || !strings.Contains(stderr, "has not joined a cluster yet") {
		t.Errorf("exit code %d: %s", code, stderr)
	}
	if code, _, stderr := invoke(t, nil, "cluster", "status", "--url", server.URL); code != exitError ||
		!strings.Contains(stderr, "401") {
		t.Errorf("exit code %d: %s", code, stderr)
	}
	n.self = 0
	if code, _, stderr := invoke(t, nil, "cluster", "status", "--url", server.URL, "--api-key", "k"); code != exitError || !strings.Contains(stderr, "standalone mode") {
		t.Errorf("exit code %d: %s", code, stderr)
	}
}

func TestClusterChanges(t *testing.T) {
	n := &stubNode{self: 1, members: healthtest.ThreePeers()}
	server := httptest.NewServer(n)
	defer server.Close()
	f := func(wantCode int, wantAsked, want string, args ...string) {
		t.Helper()
		n.asked = nil
		code, stdout, stderr := invoke(t, nil, append(append([]string{"cluster"}, args...), "--url", server.URL)...)
		if asked := strings.Join(n.asked, ", "); code != wantCode || asked != wantAsked ||
			!strings.Contains(stdout+stderr, want) {
			t.Errorf("%q: exit code %d, want %d; asked %q, want %q; want %q in\n%s%s", args, code, wantCode, asked,
				wantAsked, want, stdout, stderr)
		}
	}
	f(exitOK, "DELETE /cluster/peer/3", "node 3 is no longer a member", "remove", "3")
	f(exitOK, "DELETE /cluster/peer/3/removal", "node 3 stays a member", "remove", "3", "--abort")
	f(exitUsage, "", "<id>", "remove")
	f(exitUsage, "", "three", "remove", "three")
	f(exitOK, "", "node 1 leads already", "transfer", "1")
	f(exitOK, `POST /cluster/leader {"peer_id":2}`, "node 2 leads", "transfer", "2")
	n.members = healthtest.ThreePeers()
	f(exitOK, `POST /cluster/leader {"peer_id":0}`, "node 2 leads", "transfer")
	n.refuse = "Wrong input: only 1 of the 2 remaining voters answer, which is no majority"
	f(exitError, "DELETE /cluster/peer/2", n.refuse, "remove", "2")
	f(exitError, `POST /cluster/leader {"peer_id":3}`, n.refuse, "transfer", "3")
}

// TestDoctor checks real responses over HTTP.
func TestDoctor(t *testing.T) {
	t.Parallel()
	var nodes []*stubNode
	var urls []string
	for id := range uint64(3) {
		n := &stubNode{self: id + 1, members: healthtest.ThreePeers(), key: "k"}
		server := httptest.NewServer(n)
		defer server.Close()
		nodes, urls = append(nodes, n), append(urls, server.URL)
	}
	f := func(wantCode int, urls []string, want ...string) {
		t.Helper()
		code, stdout, stderr := invoke(t, nil, append([]string{"cluster", "doctor", "--api-key", "k"}, urls...)...)
		if code != wantCode {
			t.Errorf("exit code %d, want %d", code, wantCode)
		}
		for _, w := range want {
			if !strings.Contains(stdout+stderr, w) {
				t.Errorf("lacks %q:\n%s%s", w, stdout, stderr)
			}
		}
	}
	f(exitOK, urls, "One of these nodes may stop: 1, 2, 3.",
		"No problems found: all 3 voters are alive, all copies are current, and node 1 leads.")
	f(exitOK, []string{"--url", urls[0]}, "did not answer: node 2 (10.0.0.2:6336), 3 (10.0.0.3:6336).", "No problems found")
	nodes[1].logs, nodes[1].ahead, nodes[2].ready = 3<<30, time.Minute, "building"
	f(exitError, urls, "1. Node 3 at "+urls[2]+" is not ready: building.", "2. The clock of node 2 is about 1m0s ahead of node",
		"3. The replicated log of node 2 takes 3.00 GiB", "found 3 problems")
	nodes[1].logs, nodes[1].ahead, nodes[2].ready, nodes[2].key = 0, 0, "", "another"
	f(exitError, urls, "1. "+urls[2]+" does not report its state: GET "+urls[2]+"/cluster: the key is refused.",
		"found 1 problem", "did not answer: node 3 (")
	nodes[2].key, nodes[2].broken = "k", "/overview" // so the state of the collections is unknown
	f(exitError, urls, "GET "+urls[2]+"/overview: status 500.", "found 1 problem")
	f(exitError, []string{"http://127.0.0.1:1"}, "1. http://127.0.0.1:1 does not report its state: ")
}

// lastURL returns the latest address of a server. It may have reopened on another port.
func lastURL(p *process) string {
	if all := listening.FindAllStringSubmatch(p.output(), -1); len(all) > 0 {
		return all[len(all)-1][1]
	}
	return ""
}

// TestClusterCommands runs three real servers with certificates made by the cert commands.
func TestClusterCommands(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	ok := func(want string, args ...string) string {
		t.Helper()
		code, stdout, stderr := invoke(t, nil, args...)
		if code != exitOK || !strings.Contains(stdout, want) {
			t.Fatalf("%q: exit code %d: %s%s", args, code, stdout, stderr)
		}
		return stdout
	}
	ca, caKey := filepath.Join(dir, "ca.pem"), filepath.Join(dir, "ca-key.pem")
	ok("is the cluster's authority", "cert", "ca", "--cert", ca, "--key", caKey)
	if code, _, stderr := invoke(t, nil, "cert", "ca", "--cert", ca, "--key", caKey); code != exitError ||
		!strings.Contains(stderr, "already exists") {
		t.Errorf("exit code %d: %s", code, stderr)
	}
	serve := func(name, join string) *process {
		cert, key := filepath.Join(dir, name+".pem"), filepath.Join(dir, name+"-key.pem")
		ok("are for node "+name, "cert", "node", name, "--ca", ca, "--ca-key", caKey, "--cert", cert, "--key", key)
		return start(t, "serve", "--data-dir", filepath.Join(dir, name), "--http", "127.0.0.1:0", "--grpc", "", "--tcp", "", "--memory-limit", "256MiB",
			"--cluster-listen", "127.0.0.1:0", "--cluster-join", join, "--cluster-ca", ca, "--cluster-cert",
			cert, "--cluster-key", key)
	}
	first := serve("n1", "")
	url := first.url()
	status := func() (rows [][]string, code int) {
		code, stdout, _ := invoke(t, nil, "cluster", "status", "--url", url)
		for line := range strings.Lines(stdout) {
			if f := strings.Fields(line); f[0] != "ID" {
				rows = append(rows, f)
			}
		}
		return rows, code
	}
	first.until("a leader", func() bool { _, code := status(); return code == exitOK })
	rows, _ := status()
	address := rows[0][1]
	others := []*process{serve("n2", address), serve("n3", address)}
	first.until("three voters", func() bool {
		rows, code := status()
		voters := 0
		for _, r := range rows {
			if r[3] == "yes" && r[4] == "yes" {
				voters++
			}
		}
		return code == exitOK && voters == 3
	})
	first.until("a cluster with nothing wrong", func() bool {
		code, stdout, _ := invoke(t, nil, "cluster", "doctor", url, lastURL(others[0]), lastURL(others[1]))
		return code == exitOK && strings.Contains(stdout, "No problems found: all 3 voters") &&
			!strings.Contains(stdout, "Not checked directly")
	})
	rows, _ = status()
	follower := rows[1][0]
	if rows[1][2] == "yes" {
		follower = rows[2][0]
	}
	ok("node "+follower+" leads", "cluster", "transfer", follower, "--url", url)
	var leaving string
	rows, _ = status()
	for _, r := range rows[1:] {
		if r[0] != follower {
			leaving = r[0]
		}
	}
	ok("node "+leaving+" is no longer a member", "cluster", "remove", leaving, "--url", url)
	if code, _, stderr := invoke(t, nil, "cluster", "remove", leaving, "--url", url); code != exitError ||
		!strings.Contains(stderr, "no member") {
		t.Errorf("removed twice: exit code %d: %s", code, stderr)
	}
	code, stdout, _ := invoke(t, nil, "cluster", "doctor", "--url", url)
	for _, want := range []string{"No other voter may fail", "The number of voters is even"} {
		if code != exitError || !strings.Contains(stdout, want) {
			t.Errorf("exit code %d, lacks %q: %s", code, want, stdout)
		}
	}
}
