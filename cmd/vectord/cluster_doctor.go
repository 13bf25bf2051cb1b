package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/clock"
	"github.com/vectord/vectord/internal/health"
	"github.com/vectord/vectord/internal/monitor"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/node"
)

const (
	// doctorInterval is the time between the two checks of the nodes. A warning about a collection
	// counts only if both checks find it.
	doctorInterval = time.Second
	// doctorTimeout limits how long a node may take to answer one request. It must exceed 3 s,
	// because a server itself waits that long for the reports of the other nodes.
	doctorTimeout = 5 * time.Second
	// doctorResponseBytes limits the size of a response.
	doctorResponseBytes = 16 << 20

	// clockTolerance is how far clocks may differ. The Date header has a resolution of one second,
	// and servers update it once a second, so the measured difference can be wrong by up to 1.5 s.
	clockTolerance = 3 * time.Second

	// logBytesHigh is a log size that a node exceeds only if it takes no snapshots. A node takes a
	// snapshot after every 256 MiB of log. It keeps the last 1,024 entries before the snapshot,
	// each of up to 256 KiB.
	logBytesHigh = 1 << 30
)

type clusterDoctorCmd struct {
	Nodes       []string `arg:"" optional:"" help:"Addresses of the nodes' HTTP APIs; default: only --url." placeholder:"URL"`
	serverFlags `embed:""`
}

// Help is shown by cluster doctor --help.
func (clusterDoctorCmd) Help() string {
	return `Example:

    vectord cluster doctor http://10.0.0.1:6333 http://10.0.0.2:6333 http://10.0.0.3:6333

It checks each node twice, one second apart: its view of the other nodes, whether it is ready, its metrics and its clock. The
exit code is 1 if it finds a problem, such as a shard or team that lacks a current copy. It also says which nodes may stop. For
the members of a ledger, it shows evidence against those that have lied.`
}

// Run checks the nodes and prints the problems.
func (c *clusterDoctorCmd) Run(s *session) error {
	key, err := readSecret("api-key", c.APIKey, c.APIKeyFile)
	if err != nil {
		return err
	}
	urls := c.Nodes
	if len(urls) == 0 {
		urls = []string{c.URL}
	}
	d := doctor{http: &http.Client{Timeout: doctorTimeout}, key: key}
	defer d.http.CloseIdleConnections()
	first := d.lookAtAll(s.Ctx, urls)
	if service.Sleep(s.Ctx, doctorInterval) != nil {
		return s.Ctx.Err()
	}
	second := d.lookAtAll(s.Ctx, urls)
	if err := s.Ctx.Err(); err != nil {
		return err
	}
	found := diagnose(first, second)
	for i, f := range found {
		fmt.Fprintf(s.Stdout, "%d. %s\n   %s\n", i+1, f.wrong, f.remedy)
	}
	for _, line := range mayStop(healthView(second)) {
		fmt.Fprintln(s.Stdout, line)
	}
	unseen := notLookedAt(second)
	if unseen != "" {
		fmt.Fprintf(s.Stdout, "%s\n", unseen)
	}
	found = slices.DeleteFunc(found, func(f finding) bool { return f.remedy == evenRemedy })
	switch {
	case len(found) == 1:
		return errors.New("found 1 problem")
	case len(found) > 1:
		return fmt.Errorf("found %d problems", len(found))
	}
	if members := second[0].ledger; members != nil {
		_, err = fmt.Fprintf(s.Stdout, "No problems found: all %d members of the ledger are alive.\n", len(members))
		return err
	}
	own := healthView(second).Own()
	_, err = fmt.Fprintf(s.Stdout, "No problems found: all %d voters are alive, all copies are current, and node %d leads.\n",
		own.Voters(), own.Leader)
	return err
}

// look is the state that one node reported at one time.
type look struct {
	url     string
	err     error           // the node did not answer, or not completely
	ready   string          // why the node is not ready; empty: it is ready
	alone   bool            // standalone server
	self    uint64          // its id
	members members         // as this node sees them; empty: it has not joined a cluster yet
	ledger  ledgerMembers   // as this member sees them; empty: it is not a member of a ledger
	health  *health.Cluster // as this node sees it; nil: its version does not report that
	metrics map[string]float64
	clock   time.Duration     // how far its clock is ahead of ours
	notices []monitor.Warning // what the leader warns about; without one, the node
}

// doctor requests the state of nodes.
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
	if l.err = d.result(ctx, l.url+"/cluster/health", &l.health); errors.Is(l.err, errNoRoute) {
		l.err = nil // the upgraded nodes also report the copies of this one
	} else if l.err != nil {
		return l
	}
	var own struct {
		Warnings []monitor.Warning `json:"warnings"`
	}
	if err := d.result(ctx, l.url+"/overview", &own); err == nil { // older versions refuse it
		l.notices = own.Warnings
	}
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
	if body, err = io.ReadAll(io.LimitReader(response.Body, doctorResponseBytes)); err != nil {
		return 0, nil, nil, fmt.Errorf("GET %s: %w", url, err)
	}
	return response.StatusCode, body, response.Header, nil
}

var errNoRoute = errors.New("status 404")

// result requests url and decodes the result in the response into v.
func (d *doctor) result(ctx context.Context, url string, v any) error {
	status, body, _, err := d.get(ctx, url)
	if err != nil {
		return err
	}
	if status == http.StatusUnauthorized || status == http.StatusForbidden {
		return fmt.Errorf("GET %s: the key is refused", url)
	}
	if status == http.StatusNotFound {
		return fmt.Errorf("GET %s: %w", url, errNoRoute)
	}
	envelope := struct {
		Result any `json:"result"`
	}{v}
	if status != http.StatusOK {
		return fmt.Errorf("GET %s: status %d", url, status)
	}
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

// finding is a problem and what to do about it, both as sentences.
type finding struct{ wrong, remedy string }

// diagnose returns the problems, worst first. Its parameters are two looks at the same nodes, in
// the same order, doctorInterval apart. It reports only the problems in the later look.
func diagnose(first, second []look) []finding {
	var found []finding
	add := func(remedy, wrong string, args ...any) {
		found = append(found, finding{fmt.Sprintf(wrong, args...), remedy})
	}
	m := view(second)
	h := healthView(second)
	if h != nil {
		diagnoseMajority(h.Own(), add)
		diagnoseGroups(h, add)
	} else if len(m) > 0 {
		add("Use cluster doctor of the version that the nodes run.", "No node reports its copies: their version is too old.")
	}
	for _, l := range second {
		switch {
		case l.err != nil:
			add("Check that it is running, that the address and the key are correct, and what its log says.",
				"%s does not report its state: %v.", l.url, l.err)
		case l.alone:
			add("Start it with --cluster-listen, and with --cluster-join unless it should start a new cluster.",
				"The server at %s is standalone and not in a cluster.", l.url)
		case l.ledger != nil:
			diagnoseLedger(&l, add)
		case len(l.members) == 0 && len(m) == 0:
			add("If there is a cluster, the node's log says which of its servers refuse the node, and why. If not, start one server without --cluster-join.",
				"Node %d at %s has not joined a cluster yet.", l.self, l.url)
		case len(l.members) == 0:
			add("Its log says which servers it asks and what they answer. All nodes need the same cluster name and the same secret or authority, and must reach each other's cluster ports.",
				"Node %d at %s has not joined a cluster yet.", l.self, l.url)
		case m.find(l.self) == nil:
			add("Stop it. If its data are not needed, start it again with an empty data directory and --cluster-join.",
				"Node %d at %s is not a member of the other nodes' cluster: it was removed, or it has started its own cluster.",
				l.self, l.url)
		case l.ready != "":
			add("Wait if it has just started. Otherwise see its log.", "Node %d at %s is not ready: %s.", l.self, l.url, l.ready)
		}
	}
	diagnoseLeaders(second, m, add)
	if h != nil {
		diagnoseNodes(h, add)
	}
	if h != nil && h.Healthy { // otherwise the collections repeat the problems of their groups
		diagnoseCollections(first, second, add)
	}
	diagnoseVersions(m, add)
	diagnoseClocks(second, add)
	for _, l := range second {
		if overdue := l.metrics["vectord_cluster_overdue_members"]; overdue > 0 {
			add("Let a new node join: members that are absent for so long are removed as soon as three other voters are left and their copies have moved.",
				"Members that have been absent for a long time still count as voters: %v.", overdue)
		}
		differed := time.Unix(int64(l.metrics["vectord_raft_differed_timestamp_seconds"]), 0)
		if ago := time.Since(differed); ago < node.DifferenceRecent {
			add("The node that differs from the majority automatically gets new data. The logs show the cause.",
				"The data of node %d differed from another node's %v ago.", l.self, ago.Round(time.Second))
		}
		if free := l.metrics["vectord_storage_disk_free_bytes"]; free > 0 && free < api.DiskReserve {
			add("Make room on its disk: see docs/operations/disks.md.",
				"Node %d at %s refuses writes: its disk has only %v left.", l.self, l.url, byteSize(free))
		}
		if bytes := l.metrics["vectord_raft_log_bytes"]; bytes > logBytesHigh {
			add("Its log says why it took no Raft snapshot; the disk may be full. Without these snapshots the log grows until the disk is full.",
				"The replicated log of node %d takes %v, far more than a node keeps if it takes Raft snapshots.", l.self, byteSize(bytes))
		}
	}
	return found
}

// view returns the members as the leader sees them. Without a leader, it returns the view of the
// node that sees the largest number of live voters. The views of removed nodes do not count.
func view(looks []look) (best members) {
	most := -1
	for _, l := range looks {
		p := l.members.find(l.self)
		if p == nil {
			continue
		}
		_, sees := l.members.voters()
		if p.Leader {
			sees += len(l.members) // prefer the leader's view to all others
		}
		if sees > most {
			best, most = l.members, sees
		}
	}
	return best
}

// diagnoseLeaders reports if the nodes disagree about the leader.
func diagnoseLeaders(looks []look, m members, add func(remedy, wrong string, args ...any)) {
	takes := map[uint64][]string{}
	for _, l := range looks {
		if p := l.members.leader(); p != nil && m.find(l.self) != nil {
			takes[p.ID] = append(takes[p.ID], strconv.FormatUint(l.self, 10))
		}
	}
	if len(takes) < 2 {
		return
	}
	var parts []string
	for _, id := range slices.Sorted(maps.Keys(takes)) {
		parts = append(parts, fmt.Sprintf("%d is the leader for %s", id, strings.Join(takes[id], ", ")))
	}
	add("This is normal for a moment during an election, so check again. If it persists, some nodes do not reach each other.",
		"The nodes disagree about who leads: node %s.", strings.Join(parts, ", node "))
}

// diagnoseCollections reports collections that had a serious problem at both looks.
func diagnoseCollections(first, second []look, add func(remedy, wrong string, args ...any)) {
	said := map[string]bool{}
	for i, l := range second {
		for _, n := range l.notices {
			lasting := slices.ContainsFunc(first[i].notices, func(before monitor.Warning) bool {
				return before.Path == n.Path && before.Level == n.Level
			})
			if lasting && n.Level == monitor.LevelError && strings.HasPrefix(n.Path, "/collections/") && !said[n.Path] {
				said[n.Path] = true
				add("The logs of the nodes that keep the collection show the cause.", "%s", n.Text)
			}
		}
	}
}

func diagnoseVersions(m members, add func(remedy, wrong string, args ...any)) {
	versions := map[string][]string{}
	for _, p := range m {
		if p.Alive {
			versions[p.Version] = append(versions[p.Version], strconv.FormatUint(p.ID, 10))
		}
	}
	if len(versions) < 2 {
		return
	}
	var parts []string
	for _, v := range slices.Sorted(maps.Keys(versions)) {
		parts = append(parts, fmt.Sprintf("%s on %s", v, strings.Join(versions[v], ", ")))
	}
	add("Complete the upgrade, one node at a time.", "The nodes run different versions: %s.", strings.Join(parts, "; "))
}

func diagnoseClocks(looks []look, add func(remedy, wrong string, args ...any)) {
	var least, most *look
	for i := range looks {
		l := &looks[i]
		if l.err != nil || l.alone {
			continue
		}
		diagnoseLogTime(l, add)
		if least == nil || l.clock < least.clock {
			least = l
		}
		if most == nil || l.clock > most.clock {
			most = l
		}
	}
	if least == nil || most.clock-least.clock <= clockTolerance {
		return
	}
	add("Synchronize all machines with the same time servers. Until then, all nodes use the time of the majority.",
		"The clock of node %d is about %v ahead of node %d's.", most.self, (most.clock - least.clock).Round(time.Second), least.self)
}

func diagnoseLogTime(l *look, add func(remedy, wrong string, args ...any)) {
	duration := func(metric string) time.Duration { return time.Duration(l.metrics[metric]) * time.Second }
	if ahead := duration("vectord_log_time_ahead_seconds"); ahead > clock.Tolerance {
		add("Make sure that the clocks of the machines are right, then run vectord clock repair.",
			"The time of a log on node %d is %v in the future.", l.self, ahead)
	} else if hold := duration("vectord_log_time_hold_seconds"); hold > time.Minute {
		add("If the clocks of the machines are wrong, correct them now. If they are right, run vectord clock confirm.",
			"The time of a log on node %d has jumped, and what has expired by this will be deleted in %v.", l.self, hold)
	}
}

// diagnoseLedger reports which members of a ledger are absent or have lied, as one of them sees it.
func diagnoseLedger(l *look, add func(remedy, wrong string, args ...any)) {
	for i, m := range l.ledger {
		if m.Evidence != nil {
			add("Check the evidence with vectord verify, and ask the member's operator. A member that was restored from a copy does this, too: it needs a new key, and so a new ledger.",
				"Member %d (%s) has signed two statements that contradict each other. %s/ledger/members has them as evidence.",
				i, m.Address, l.url)
		}
		if !m.Alive {
			add("Ask its operator to start it. If it runs, it does not reach the others, or has another list of members.",
				"Member %d (%s) does not talk to the member at %s.", i, m.Address, l.url)
		}
	}
	if err := l.ledger.err(); err != nil {
		add("Start the members that are absent.", "The member at %s cannot write: %v.", l.url, err)
	}
}

// notLookedAt lists the members that were not checked directly, because their HTTP addresses were
// not given or did not answer.
func notLookedAt(looks []look) string {
	var unseen []string
	for _, p := range view(looks) {
		if !slices.ContainsFunc(looks, func(l look) bool { return l.self == p.ID && l.err == nil }) {
			unseen = append(unseen, fmt.Sprintf("%d (%s)", p.ID, p.Address))
		}
	}
	if len(unseen) == 0 {
		return ""
	}
	return "Not checked directly, because the address of the HTTP API was not given or did not answer: node " +
		strings.Join(unseen, ", ") + "."
}
