package crash

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/vectord/vectord/internal/testutil"
)

// monitoringDir has the files that the documentation tells operators to use.
const monitoringDir = "../../deploy/monitoring"

// lowered has the limits of alerts that a test would need hours or gigabytes to reach, and the
// limits that the tests use instead. All other alerts are used as they are.
var lowered = strings.NewReplacer(
	"abs(vectord_clock_offset_seconds) > 10", "abs(vectord_clock_offset_seconds) >= 0",
	"(vectord_log_time_hold_seconds) > 60", "(vectord_log_time_hold_seconds) >= 0",
	"vectord_raft_log_bytes > 2^32", "vectord_raft_log_bytes > 2^10",
	"rate(vectord_log_commit_seconds_bucket[5m])) > 0.5", "rate(vectord_log_commit_seconds_bucket[5m])) > 1e-6",
	"rate(vectord_admission_refused_total[5m]) > 1", "rate(vectord_admission_refused_total[5m]) > 0",
	"vectord_recall_target_ratio - 0.01", "vectord_recall_target_ratio + 1",
	"min_over_time(vectord_index_waiting_vectors[1h]) > 100000", "min_over_time(vectord_index_waiting_vectors[5s]) > 10",
	"(vectord_queue_oldest_seconds) > 900", "(vectord_queue_oldest_seconds) > 1",
	"(vectord_webhook_oldest_seconds) > 900", "(vectord_webhook_oldest_seconds) > 1")

// monitor is a Prometheus that scrapes servers and evaluates the alerts of deploy/monitoring.
type monitor struct {
	t    *testing.T
	url  string
	http http.Client
}

// watch starts a Prometheus for the servers at the given addresses. It skips the test if Prometheus
// is not installed.
func watch(t *testing.T, addresses ...string) *monitor {
	t.Helper()
	binary, err := exec.LookPath("prometheus")
	if err != nil {
		binary, err = exec.LookPath("../../.cache/prometheus/usr/bin/prometheus") // from tools/test-clients install
	}
	if err != nil {
		t.Skip("prometheus is not installed; Debian: apt-get install prometheus")
	}
	alerts, err := os.ReadFile(filepath.Join(monitoringDir, "alerts.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	targets, err := json.Marshal(addresses)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "alerts.yaml"), []byte(lowered.Replace(string(alerts))), 0o600); err != nil {
		t.Fatal(err)
	}
	config := fmt.Sprintf(`
global: {scrape_interval: 1s, scrape_timeout: 1s, evaluation_interval: 1s}
rule_files: [alerts.yaml]
scrape_configs: [{job_name: vectord, static_configs: [{targets: %s}]}]
`, targets)
	if err := os.WriteFile(filepath.Join(dir, "prometheus.yml"), []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	address := testutil.Address(t)
	output := new(tail)
	cmd := exec.Command(binary, "--config.file", filepath.Join(dir, "prometheus.yml"), "--storage.tsdb.path",
		filepath.Join(dir, "data"), "--web.listen-address", address)
	cmd.Stdout, cmd.Stderr = output, output
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cmd.Process.Kill()
		cmd.Wait()
		if t.Failed() {
			t.Logf("Prometheus said:\n%s", output)
		}
	})
	return &monitor{t: t, url: "http://" + address, http: http.Client{Timeout: askLimit}}
}

// ask gets data from Prometheus' API.
func (m *monitor) ask(path string, data any) error {
	request, err := http.NewRequestWithContext(m.t.Context(), http.MethodGet, m.url+path, nil)
	if err != nil {
		return err
	}
	response, err := m.http.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	answer := struct {
		Error string `json:"error"`
		Data  any    `json:"data"`
	}{Data: data}
	if err := json.NewDecoder(response.Body).Decode(&answer); err != nil {
		return err
	}
	if answer.Error != "" {
		return fmt.Errorf("%s: %s", path, answer.Error)
	}
	return nil
}

// series returns how many series the result of an expression has.
func (m *monitor) series(expr string) (int, error) {
	var data struct {
		Result []any `json:"result"`
	}
	err := m.ask("/api/v1/query?query="+url.QueryEscape(expr), &data)
	return len(data.Result), err
}

// waitFor waits until an expression has a result.
func (m *monitor) waitFor(expr string) {
	m.t.Helper()
	var last error
	defer func() {
		if last != nil {
			m.t.Log(last)
		}
	}()
	testutil.Eventually(m.t, expr, func() bool {
		var n int
		n, last = m.series(expr)
		return n > 0
	})
}

// waitForAlert waits until the condition of an alert holds. The alert itself fires later, when the
// condition has held for some minutes.
func (m *monitor) waitForAlert(name string) {
	m.t.Helper()
	m.waitFor(fmt.Sprintf(`ALERTS{alertname=%q}`, name))
}

// giveTasks submits n tasks to a queue, and leases them to an agent.
func giveTasks(t *testing.T, a *httpAPI, queue, agent string, n int) (leased []object) {
	t.Helper()
	for range n {
		if err := a.call(t.Context(), "POST", "/queues/"+queue+"/tasks", object{"payload": object{}}, nil); err != nil {
			t.Fatal(err)
		}
	}
	for len(leased) < n {
		var more struct {
			Tasks []object `json:"tasks"`
		}
		err := a.call(t.Context(), "POST", "/queues/"+queue+"/tasks/lease",
			object{"agent_id": agent, "wait_ms": 30_000, "max_tasks": n}, &more)
		if err != nil {
			t.Fatal(err)
		}
		leased = append(leased, more.Tasks...)
	}
	return leased
}

// greetNode connects to the port for other nodes and sends something that no node would send. It
// returns when the node has closed the connection.
func greetNode(t *testing.T, address string) {
	t.Helper()
	conn, err := net.Dial("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, err := io.WriteString(conn, "GET / HTTP/1.0\r\n\r\n"); err != nil {
		t.Fatal(err)
	}
	_, _ = io.Copy(io.Discard, conn) // ends with an error or without one
}

// TestAlerts lets a real Prometheus scrape a server on which a lot goes wrong.
func TestAlerts(t *testing.T) {
	t.Parallel()
	address, forNodes, certs := testutil.Address(t), testutil.Address(t), t.TempDir()
	snapshots, receiver := filepath.Join(t.TempDir(), "snapshots"), "http://"+testutil.Address(t)+"/" // nobody listens there
	m := watch(t, address)
	binary, err := buildServer()
	if err != nil {
		t.Fatal(err)
	}
	for _, args := range [][]string{{"cert", "ca"}, {"cert", "node", "n1", "--valid-for", "24h"}} {
		cmd := exec.Command(binary, args...)
		cmd.Dir = certs
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%v: %v, %s", args, err, out)
		}
	}
	server := startProcess(t, io.Discard, []string{binary}, "serve", "--data-dir", t.TempDir(), "--http", address,
		"--memory-limit", "32MiB", "--snapshot-dir", snapshots, "--webhook-urls", receiver, "--cluster-listen", forNodes, "--cluster-ca", filepath.Join(certs, "ca.pem"),
		"--cluster-cert", filepath.Join(certs, "n1.pem"), "--cluster-key", filepath.Join(certs, "n1-key.pem"))
	server.waitReady(t)
	a := newAPI(server.url)
	defer a.client.CloseIdleConnections()
	for _, create := range []struct {
		path string
		body object
	}{
		{"/queues/q", object{"lease_seconds": 1, "max_dead_letter_bytes": 1}},
		{"/queues/q/webhook", object{"url": receiver, "secrets": []string{"whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"}}},
		{"/agents/a", object{"queues": []string{"q"}, "capacity": 10}},
		{"/collections/crash", object{"vectors": object{"size": 1, "distance": "Dot"}}},
		{"/flags/f", object{"variants": object{"old": 1, "new": 2}, "default_variant": "new",
			"guards": []object{{"metric": "vectord_build_info", "max": 0, "window_seconds": 5, "return_to": "old"}}}},
	} {
		if err := a.call(t.Context(), "PUT", create.path, create.body, nil); err != nil {
			t.Fatal(err)
		}
	}
	greetNode(t, forNodes)
	// Some alerts need a value from before the event.
	m.waitFor(`vectord_transport_refused_connections_total`)
	m.waitFor(`vectord_queue_dead_letters{queue="q"} == 0`)

	failing := giveTasks(t, a, "q", "a", 7)[0] // the leases of the others expire
	err = a.call(t.Context(), "POST", fmt.Sprintf("/tasks/%v/fail", failing["task_id"]),
		object{"lease_id": failing["lease_id"], "error": object{"code": "test"}, "retryable": false}, nil)
	if err != nil {
		t.Fatal(err)
	}
	point := object{"points": []object{{"id": 1, "vector": []float32{1}}}}
	if _, err := a.write(t.Context(), "PUT", "/points", point); !isRefusal(err, http.StatusInsufficientStorage) {
		t.Fatalf("a write without memory: %v", err)
	}
	greetNode(t, forNodes)
	if err := a.call(t.Context(), "POST", "/queues/nobody/tasks", object{"payload": object{}}, nil); err != nil {
		t.Fatal(err)
	}
	if err := os.RemoveAll(snapshots); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(snapshots, nil, 0o600); err != nil { // a file in place of the folder
		t.Fatal(err)
	}
	if err := a.call(t.Context(), "POST", "/collections/crash/snapshots", nil, nil); !isRefusal(err, http.StatusInternalServerError) {
		t.Fatalf("a snapshot without a folder: %v", err)
	}
	m.waitForAlert("VectordNodesRefused")
	m.waitForAlert("VectordTasksWait")
	m.waitForAlert("VectordWebhookFails")
	m.waitForAlert("VectordFlagRolledBack")
	m.waitForAlert("VectordInternalErrors")
	m.waitForAlert("VectordSlowWrites")
	m.waitForAlert("VectordClockWrong")
	m.waitForAlert("VectordTimeJumped")
	m.waitForAlert("VectordLogNotTrimmed")
	m.waitForAlert("VectordTasksFail")
	m.waitForAlert("VectordDeadLettersNearLimit")
	m.waitForAlert("VectordLeasesExpire")
	m.waitForAlert("VectordWritesRefused")
	m.waitForAlert("VectordCertificateExpires")
	m.waitForAlert("VectordMemoryLow")
}

// TestIntegrationSearchAlerts gives a server more searches than it can answer, and vectors that it
// does not index.
func TestIntegrationSearchAlerts(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	server := start(t, t.TempDir())
	server.waitReady(t)
	m := watch(t, strings.TrimPrefix(server.url, "http://"))
	a := newAPI(server.url)
	defer a.client.CloseIdleConnections()
	var small []object // few components, so that the server soon knows the recall
	for i := range 1_500 {
		small = append(small, object{"id": i, "vector": []int{i, i * i % 97}})
	}
	for _, c := range []struct {
		name            string
		size, threshold int
		points          any
	}{
		{"small", 2, 1, object{"points": small}},
		{"unindexed", 2, 0, object{"points": small}},
		{"c", memoryDim, 1, json.RawMessage(memoryUpload(0, 2_000, 10))},
	} {
		config := object{"vectors": object{"size": c.size, "distance": "Euclid"}, "optimizers_config": object{"indexing_threshold": c.threshold}}
		if err := a.call(t.Context(), "PUT", "/collections/"+c.name, config, nil); err != nil {
			t.Fatal(err)
		}
		if err := a.call(t.Context(), "PUT", "/collections/"+c.name+"/points?wait=true", c.points, nil); err != nil {
			t.Fatal(err)
		}
	}
	m.waitFor(`vectord_admission_refused_total{class="heavy"} == 0`)

	search := `{"query":` + vectorText() + `,"limit":1000,"params":{"exact":true}}`
	batch := json.RawMessage(`{"searches":[` + strings.Repeat(search+",", 99) + search + `]}`)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var working sync.WaitGroup
	var refused atomic.Bool
	for range 100 {
		working.Go(func() {
			for ctx.Err() == nil && !refused.Load() {
				err := a.call(ctx, "POST", "/collections/c/points/query/batch?timeout=1", batch, nil)
				if isRefusal(err, http.StatusTooManyRequests) {
					refused.Store(true)
				}
			}
		})
	}
	m.waitForAlert("VectordOverloaded")
	cancel() // the server measures the recall while there are no searches
	working.Wait()
	m.waitForAlert("VectordIndexBehind")
	m.waitForAlert("VectordRecallLow")
}

// TestIntegrationDiskErrors uses up the number of files that a disk can hold. The server still has
// space for its log, but cannot write new tables.
func TestIntegrationDiskErrors(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	dir := t.TempDir()
	may(t, "mount", "-t", "tmpfs", "-o", fmt.Sprintf("size=%dm,nr_inodes=1000", smallDisk), "tmpfs", dir)
	t.Cleanup(func() { must(t, "umount", dir) })
	binary, err := buildServer()
	if err != nil {
		t.Fatal(err)
	}
	address := testutil.Address(t)
	server := startProcess(t, io.Discard, []string{binary}, "serve", "--data-dir", filepath.Join(dir, "data"), "--http", address,
		"--memory-limit", "128MiB")
	server.waitReady(t)
	m := watch(t, address)
	a := newAPI(server.url)
	defer a.client.CloseIdleConnections()
	m.waitFor(`vectord_storage_background_errors_total == 0`)
	value := strings.Repeat("x", 1<<20)
	write := func() {
		if err := a.call(t.Context(), "PUT", fmt.Sprint("/states/", rand.IntN(10)), value, nil); err != nil {
			t.Fatal(err)
		}
	}
	for range 50 { // so that there are old logs, which the server uses again
		write()
	}
	files := 0
	testutil.Eventually(t, "a table that cannot be written", func() bool {
		for ; ; files++ { // again, because the server deletes files too
			if err := os.WriteFile(filepath.Join(dir, fmt.Sprint("filler-", files)), nil, 0o600); errors.Is(err, syscall.ENOSPC) {
				break
			} else if err != nil {
				t.Fatal(err)
			}
		}
		write()
		text, err := a.metrics()
		if err != nil {
			t.Fatal(err)
		}
		return !strings.Contains(text, "\nvectord_storage_background_errors_total 0\n")
	})
	m.waitForAlert("VectordDiskErrors")
}

// TestIntegrationDiskAlerts fills the disk of a server.
func TestIntegrationDiskAlerts(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	dir := t.TempDir()
	may(t, "mount", "-t", "tmpfs", "-o", fmt.Sprintf("size=%dm", smallDisk), "tmpfs", dir)
	t.Cleanup(func() { must(t, "umount", dir) })
	server := start(t, filepath.Join(dir, "data"))
	server.waitReady(t)
	m := watch(t, strings.TrimPrefix(server.url, "http://"))
	a := newAPI(server.url)
	defer a.client.CloseIdleConnections()
	config := object{"vectors": object{"size": 1, "distance": "Dot"}}
	if err := a.call(t.Context(), "PUT", "/collections/"+collection, config, nil); err != nil {
		t.Fatal(err)
	}
	m.waitFor(`vectord_writes_refused_total{reason="disk"} == 0`)

	filler, err := os.Create(filepath.Join(dir, "filler"))
	if err != nil {
		t.Fatal(err)
	}
	defer filler.Close()
	point := object{"points": []object{{"id": 1, "vector": []float32{1}}}}
	testutil.Eventually(t, "a write to be refused", func() bool {
		if available(t, dir) > 32<<20 { // the server needs some of the rest
			if _, err := filler.Write(make([]byte, 16<<20)); err != nil {
				t.Fatal(err)
			}
			return false
		}
		_, err := a.write(t.Context(), "PUT", "/points", point)
		return isRefusal(err, http.StatusInsufficientStorage)
	})
	m.waitForAlert("VectordDiskLow")
	m.waitForAlert("VectordWritesRefused")
}

// available returns how many bytes are free on the disk of a directory.
func available(t *testing.T, dir string) uint64 {
	t.Helper()
	var disk syscall.Statfs_t
	if err := syscall.Statfs(dir, &disk); err != nil {
		t.Fatal(err)
	}
	return disk.Bavail * uint64(disk.Bsize)
}

// TestIntegrationClusterAlerts starts a node that does not join the others, changes the leader
// again and again, and then kills all nodes one after the other.
func TestIntegrationClusterAlerts(t *testing.T) {
	testutil.Long(t)
	c := newCluster(t)
	stray := &member{http: testutil.Address(t), listen: testutil.Address(t)}
	c.add(stray)
	stray.start(false)
	var addresses []string
	for _, node := range c.members {
		addresses = append(addresses, node.http)
	}
	m := watch(t, addresses...)
	m.waitForAlert("VectordTwoLeaders")

	c.members[0].insist("PUT", "/collections/crash", object{"vectors": object{"size": 1, "distance": "Dot"}}, nil,
		http.StatusConflict)
	c.members[0].insist("POST", "/collections/crash/points/query", object{"query": []float32{1}}, nil)
	m.showDashboards()

	for range 5 {
		old := c.leader(func(node *member) bool { return node != stray })
		old.insist("POST", "/cluster/leader", object{}, nil)
		c.leader(func(node *member) bool { return node != stray && node != old })
	}
	m.waitForAlert("VectordUnstableLeader")
	leader := c.leader(func(node *member) bool { return node != stray })
	c.members[(leader.number+1)%clusterNodes].forgeLogHash(".")
	m.waitForAlert("VectordReplicasDiffer")

	stray.kill()
	m.waitForAlert("VectordNodeDown")
	c.members[0].kill()
	m.waitForAlert("VectordCopiesMissing")
	c.members[1].kill()
	m.waitForAlert("VectordNoLeader")
	c.members[2].kill()
	m.waitForAlert("VectordDown")
}

// TestIntegrationLinkAlert puts a firewall before one node, which refuses the probes of another.
func TestIntegrationLinkAlert(t *testing.T) {
	testutil.Long(t)
	c := emptyCluster(t)
	var addresses []string
	for range clusterNodes {
		node := &member{http: testutil.Address(t), listen: testutil.Address(t), security: []string{"--cluster-insecure"}}
		c.add(node)
		addresses = append(addresses, node.http)
	}

	firewall, err := net.Listen("tcp", "127.0.0.1:0")
	testutil.Must(t, err)
	defer firewall.Close()
	refused, protected := c.members[1], c.members[2]
	protected.flags = []string{"--cluster-advertise", firewall.Addr().String()}
	go func() {
		for conn, err := firewall.Accept(); err == nil; conn, err = firewall.Accept() {
			go passUnlessProbe(conn, refused.listen, protected.listen)
		}
	}()

	c.begin()
	watch(t, addresses...).waitForAlert("VectordLinkBroken")
}

// passUnlessProbe passes a connection between nodes on, unless it carries the probes of a caller.
func passUnlessProbe(conn net.Conn, caller, target string) {
	defer conn.Close()
	hello := make([]byte, 1024)
	n, err := conn.Read(hello)

	const kindAt, kindProbe = 5, 4 // see hello in package transport
	if err != nil || hello[kindAt] == kindProbe && bytes.Contains(hello[:n], []byte(caller)) {
		return
	}
	node, err := net.Dial("tcp", target)
	if err != nil {
		return
	}

	go func() {
		defer node.Close()
		io.Copy(node, io.MultiReader(bytes.NewReader(hello[:n]), conn))
	}()
	io.Copy(conn, node)
}

// TestIntegrationLedgerAlerts runs the primary of a ledger twice, and then kills two members.
func TestIntegrationLedgerAlerts(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	binary, err := buildServer()
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	key := func(member int) string { return filepath.Join(dir, fmt.Sprint(member, ".key")) }
	list := ""
	for i := range 4 {
		line, err := exec.Command(binary, "cert", "member", testutil.Address(t), "--key", key(i)).Output()
		if err != nil {
			t.Fatal(err)
		}
		list += string(line)
	}
	serve := func(member int, list string) *process {
		file := filepath.Join(t.TempDir(), "members")
		if err := os.WriteFile(file, []byte(list), 0o600); err != nil {
			t.Fatal(err)
		}
		p := startProcess(t, io.Discard, []string{binary}, "serve", "--data-dir", t.TempDir(), "--http", testutil.Address(t),
			"--consensus", "byzantine", "--members", file, "--member-key", key(member))
		p.waitReady(t)
		return p
	}
	members := []*process{serve(0, list), serve(1, list), serve(2, list), serve(3, list)}
	twin := serve(0, testutil.Address(t)+list[strings.Index(list, " "):]) // the others do not know its address
	m := watch(t, strings.TrimPrefix(members[1].url, "http://"))
	m.waitFor(`sum(vectord_ledger_member_alive) == 4`)

	var writing sync.WaitGroup
	for i, p := range []*process{members[0], twin} {
		writing.Go(func() {
			a := newAPI(p.url)
			defer a.client.CloseIdleConnections()
			_ = a.call(t.Context(), "PUT", fmt.Sprintf("/collections/c%d?timeout=1", i), object{"vectors": object{}}, nil) // the twin gets no answer
		})
	}
	writing.Wait()
	m.waitForAlert("VectordLedgerEvidence")
	twin.Kill()
	members[0].Kill()
	m.waitForAlert("VectordLedgerMemberAbsent")
	members[2].Kill()
	m.waitForAlert("VectordLedgerStalled")
}

// quiet matches queries of dashboards that have no result as long as nothing special happens.
var quiet = regexp.MustCompile("vectord_pool_processes|vectord_recall_ratio|vectord_tasks_ended_total|vectord_queue_|vectord_webhook_")

// showDashboards waits until the queries of all dashboards have results.
func (m *monitor) showDashboards() {
	m.t.Helper()
	queries := map[string]string{} // by panel
	files, err := filepath.Glob(filepath.Join(monitoringDir, "*.json"))
	if err != nil {
		m.t.Fatal(err)
	}
	values := strings.NewReplacer("$job", "vectord", "$instance", ".*", "$team", ".*", "$__rate_interval", "1m")
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			m.t.Fatal(err)
		}
		var dashboard struct {
			Panels []struct {
				Title   string
				Targets []struct{ Expr string }
			}
		}
		if err := json.Unmarshal(text, &dashboard); err != nil {
			m.t.Fatalf("%s: %v", file, err)
		}
		for _, panel := range dashboard.Panels {
			for i, target := range panel.Targets {
				queries[fmt.Sprintf("%s, %s, %d", filepath.Base(file), panel.Title, i)] = values.Replace(target.Expr)
			}
		}
	}
	if len(queries) < 20 {
		m.t.Fatalf("only %d queries in %v", len(queries), files)
	}
	defer func() {
		for panel, query := range queries {
			m.t.Errorf("%s: no result of %s", panel, query)
		}
	}()
	testutil.Eventually(m.t, "results of all panels", func() bool {
		maps.DeleteFunc(queries, func(_, query string) bool {
			n, err := m.series(query)
			return err == nil && (n > 0 || quiet.MatchString(query))
		})
		return len(queries) == 0
	})
}
