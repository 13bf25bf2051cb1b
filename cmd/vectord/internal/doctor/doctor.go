// Package doctor finds the problems of a cluster or a ledger, and says what to do about them.
package doctor

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"

	"github.com/vectord/vectord/internal/health"
	"github.com/vectord/vectord/internal/monitor"
	"github.com/vectord/vectord/internal/redirect"
	"github.com/vectord/vectord/internal/service"
)

const (
	// requestTimeout limits how long a node may take to answer one request. It must exceed 3 s,
	// because a server itself waits that long for the reports of the other nodes.
	requestTimeout = 5 * time.Second
	// responseBytesMax limits the size of a response.
	responseBytesMax = 16 << 20
)

// Report is the result of Examine.
type Report struct {
	Findings []Finding // the worst first
	Problems int       // number of findings that are not harmless
	Notes    []string  // sentences: which nodes may stop, which were not checked, and that all is well
}

// Finding is a problem and what to do about it, both as sentences.
type Finding struct {
	Wrong, Remedy string
	// Harmless marks advice. Scripts wait until the doctor finds no problem, and that must also work
	// with four nodes.
	Harmless bool
}

// Examine checks the nodes whose HTTP APIs have these URLs, at least one. It checks each twice, an
// interval apart, and a warning about a collection counts only if both checks find it. key may be
// empty. A node that does not answer is a finding, so Examine fails only if ctx ends.
func Examine(ctx context.Context, urls []string, key string, interval time.Duration) (Report, error) {
	d := doctor{http: &http.Client{Timeout: requestTimeout, CheckRedirect: redirect.Check}, key: key}
	defer d.http.CloseIdleConnections()
	first := d.lookAtAll(ctx, urls)
	if service.Sleep(ctx, interval) != nil {
		return Report{}, ctx.Err()
	}
	second := d.lookAtAll(ctx, urls)
	if err := ctx.Err(); err != nil {
		return Report{}, err
	}
	r := Report{Findings: diagnose(first, second), Notes: mayStop(healthView(second))}
	if unseen := notLookedAt(second); unseen != "" {
		r.Notes = append(r.Notes, unseen)
	}
	for _, f := range r.Findings {
		if !f.Harmless {
			r.Problems++
		}
	}
	if r.Problems == 0 {
		r.Notes = append(r.Notes, "No problems found: "+allWell(second))
	}
	return r, nil
}

// allWell describes nodes without problems. Each is a member of a cluster or of a ledger.
func allWell(looks []look) string {
	if members := looks[0].ledger; members != nil {
		return fmt.Sprintf("all %d members of the ledger are alive.", len(members))
	}
	own := healthView(looks).Own()
	return fmt.Sprintf("all %d voters are alive, all copies are current, and node %d leads.", own.Voters(), own.Leader)
}

// look is the state that one node reported at one time.
type look struct {
	url     string
	err     error                // the node did not answer, or not completely
	ready   string               // why the node is not ready; empty: it is ready
	alone   bool                 // standalone server
	self    uint64               // its id
	members health.Peers         // as this node sees them; empty: it has not joined a cluster yet
	ledger  health.LedgerMembers // as this member sees them; empty: it is not a member of a ledger
	health  *health.Cluster      // as this node sees it; nil: it is in no cluster, or did not answer
	metrics map[string]float64
	clock   time.Duration     // how far its clock is ahead of ours
	notices []monitor.Warning // what the leader warns about; without one, the node
}

// isMember reports whether the node counts itself as a member, and the given members include it.
func (l *look) isMember(of health.Peers) bool {
	return l.health != nil && l.health.Node(l.self) != nil && of.Find(l.self) != nil
}

// doctor requests the state of nodes. Unlike package client, it sees headers and plain texts.
type doctor struct {
	http *http.Client
	key  string
}

func (d *doctor) lookAtAll(ctx context.Context, urls []string) []look {
	all := make([]look, len(urls))
	var asked sync.WaitGroup
	for i, url := range urls {
		asked.Go(func() { all[i] = d.lookAt(ctx, url) })
	}
	asked.Wait()
	return all
}

func (d *doctor) lookAt(ctx context.Context, url string) look {
	l := look{url: strings.TrimRight(url, "/")}
	sent := time.Now()
	status, body, header, err := d.get(ctx, l.url+"/readyz")
	if err != nil {
		l.err = err
		return l
	}
	if status != http.StatusOK {
		l.ready = strings.TrimPrefix(strings.TrimSpace(string(body)), "not ready: ")
	}
	if date, err := http.ParseTime(header.Get("Date")); err == nil {
		now := sent.Add(time.Since(sent) / 2) // estimated time of the node's response
		l.clock = date.Add(time.Second / 2).Sub(now)
	}
	var envelope struct {
		Status string `json:"status"`
		Peer   uint64 `json:"peer_id"`
	}
	if l.err = d.result(ctx, l.url+"/cluster", &envelope); l.err != nil {
		return l
	}
	if l.alone, l.self = envelope.Status != "enabled", envelope.Peer; l.alone {
		// Only members of a ledger answer this request. Other standalone servers refuse it.
		if err := d.result(ctx, l.url+"/ledger/members", &l.ledger); err == nil {
			l.alone = false
		}
		return l
	}
	if l.err = d.result(ctx, l.url+"/cluster/peers", &l.members); l.err != nil {
		return l
	}
	if l.err = d.result(ctx, l.url+"/cluster/health", &l.health); l.err != nil {
		return l
	}
	var overview struct {
		Warnings []monitor.Warning `json:"warnings"`
	}
	if l.err = d.result(ctx, l.url+"/overview", &overview); l.err != nil {
		return l
	}
	l.notices = overview.Warnings
	status, body, _, err = d.get(ctx, l.url+"/metrics")
	if err == nil && status != http.StatusOK {
		err = fmt.Errorf("GET /metrics: status %d", status)
	}
	l.err = err
	if err == nil {
		l.metrics, l.err = gauges(body)
	}
	return l
}

// get requests url and returns the response, whatever its status.
func (d *doctor) get(ctx context.Context, url string) (status int, body []byte, header http.Header, err error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return 0, nil, nil, err
	}
	if d.key != "" {
		request.Header.Set("api-key", d.key)
	}
	response, err := d.http.Do(request)
	if err != nil {
		return 0, nil, nil, err
	}
	defer response.Body.Close()
	if body, err = io.ReadAll(io.LimitReader(response.Body, responseBytesMax)); err != nil {
		return 0, nil, nil, fmt.Errorf("GET %s: %w", url, err)
	}
	return response.StatusCode, body, response.Header, nil
}

// result requests url and decodes the result in the response into v.
func (d *doctor) result(ctx context.Context, url string, v any) error {
	status, body, _, err := d.get(ctx, url)
	if err != nil {
		return err
	}
	if status == http.StatusUnauthorized || status == http.StatusForbidden {
		return fmt.Errorf("GET %s: the key is refused", url)
	}
	if status != http.StatusOK {
		return fmt.Errorf("GET %s: status %d", url, status)
	}
	envelope := struct {
		Result any `json:"result"`
	}{v}
	if err := json.Unmarshal(body, &envelope); err != nil {
		return fmt.Errorf("GET %s: the answer does not come from vectord: %w", url, err)
	}
	return nil
}

// gauges parses Prometheus' text format and returns the highest value of each gauge. The gauges of
// Raft have a value for each group.
func gauges(text []byte) (map[string]float64, error) {
	parser := expfmt.NewTextParser(model.UTF8Validation)
	families, err := parser.TextToMetricFamilies(bytes.NewReader(text))
	if err != nil {
		return nil, fmt.Errorf("GET /metrics: %w", err)
	}
	highest := map[string]float64{}
	for name, family := range families {
		for _, m := range family.GetMetric() {
			highest[name] = max(highest[name], m.GetGauge().GetValue())
		}
	}
	return highest, nil
}
