package main

import (
	"log/slog"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/vectord/vectord/daemon"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/node"
	"github.com/vectord/vectord/replication/transport"
	"github.com/vectord/vectord/test/testserver"
)

// TestMetricsPage compares the tables of docs/reference/metrics.md with the metrics that a
// standalone server, a node of a cluster and a member of a ledger register, labels included. All
// have certificates.
func TestMetricsPage(t *testing.T) {
	registered := map[string]map[string]bool{} // labels by name
	certFile, keyFile := testutil.WriteCertificate(t, t.TempDir(), "server")
	forClients, err := daemon.LoadCertificate(certFile, keyFile, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	f := func(cluster *node.Cluster, member *node.Ledger) {
		t.Helper()
		d := testserver.Start(t, daemon.Config{Certificate: forClients,
			Node: node.Config{Cluster: cluster, Ledger: member, AllowExec: []string{"/bin/false"}}})
		addDescribed(t, registered, d.Metrics())
	}
	f(nil, nil)
	f(&node.Cluster{Listen: "127.0.0.1:0", Security: transport.Security{Secret: "a secret of this test"}}, nil)
	_, group, keys := newMembers(t)
	f(nil, &node.Ledger{Group: group, Key: keys[0]})

	page, err := os.ReadFile("../../docs/reference/metrics.md")
	if err != nil {
		t.Fatal(err)
	}
	documented := map[string]string{}
	for _, row := range regexp.MustCompile("(?m)^\\| `(vectord_\\w+)` \\| \\w+ \\|([^|]*)\\|").FindAllStringSubmatch(string(page), -1) {
		documented[row[1]] = row[2]
	}
	for name, labels := range registered {
		want := ""
		if len(labels) > 0 {
			want = "`" + strings.Join(slices.Sorted(maps.Keys(labels)), "`, `") + "`"
		}
		if got, ok := documented[name]; !ok {
			t.Errorf("docs/reference/metrics.md lacks %s, with the labels %s", name, want)
		} else if strings.TrimSpace(got) != want {
			t.Errorf("docs/reference/metrics.md gives %s the labels %s, but they are %s", name, got, want)
		}
	}
	for name := range documented {
		if registered[name] == nil {
			t.Errorf("docs/reference/metrics.md describes %s, which the server does not have", name)
		}
	}
}

// addDescribed adds the metrics in a registry and their labels. Unlike /metrics it includes
// counters that have not counted anything yet.
func addDescribed(t *testing.T, labels map[string]map[string]bool, metrics *prometheus.Registry) {
	t.Helper()
	described := regexp.MustCompile(`^Desc{fqName: "(\w+)", .*, constLabels: {(.*)}, variableLabels: {(.*)}}$`)
	descs := make(chan *prometheus.Desc)
	go func() {
		defer close(descs)
		metrics.Describe(descs)
	}()
	for desc := range descs {
		m := described.FindStringSubmatch(desc.String())
		if m == nil {
			t.Errorf("cannot read %s", desc)
			continue
		}
		if !strings.HasPrefix(m[1], "vectord_") { // the page omits the metrics of Go and of the process
			continue
		}
		if labels[m[1]] == nil {
			labels[m[1]] = map[string]bool{}
		}
		for label := range strings.FieldsFuncSeq(m[2]+","+m[3], func(r rune) bool { return r == ',' }) {
			name, _, _ := strings.Cut(label, "=")
			labels[m[1]][name] = true
		}
	}
}
