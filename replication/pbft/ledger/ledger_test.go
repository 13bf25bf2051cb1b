package ledger

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/replication/pbft"
)

// machine remembers everything that it applies, and answers with the number of entries so far.
type machine struct {
	mu      sync.Mutex // guards entries
	entries []logentry.Entry
}

func (m *machine) Apply(entries []logentry.Entry) ([]logentry.Result, func() error, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	results := make([]logentry.Result, len(entries))
	for i, e := range entries {
		e.Command = slices.Clone(e.Command)
		m.entries = append(m.entries, e)
		results[i] = logentry.Result{Index: e.Index, Value: len(m.entries)}
	}
	return results, func() error { return nil }, nil
}

func (m *machine) all() []logentry.Entry {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.entries)
}

// count returns how many entries a replication group has.
func (m *machine) count(group uint32) (n int) {
	for _, e := range m.all() {
		if e.Group == group {
			n++
		}
	}
	return n
}

// parties are the members of a ledger in one process.
type parties struct {
	tb       testing.TB
	dir      string
	group    Group
	keys     []ed25519.PrivateKey
	logs     []*Log
	machines []*machine
	disks    []vfs.FS // nil: real files
	change   func(o *Options)
}

func start(tb testing.TB, change func(o *Options)) *parties {
	return startOn(tb, nil, change)
}

func startOn(tb testing.TB, disks []vfs.FS, change func(o *Options)) *parties {
	p := &parties{tb: tb, dir: tb.TempDir(), disks: disks, change: change, group: Group{ID: 7}}
	for range 4 {
		public, private, err := ed25519.GenerateKey(nil)
		if err != nil {
			tb.Fatal(err)
		}
		p.group.Members = append(p.group.Members, Member{Address: testutil.Address(tb), Key: public})
		p.keys = append(p.keys, private)
	}
	p.logs, p.machines = make([]*Log, 4), make([]*machine, 4)
	for id := range 4 {
		p.open(id)
	}
	tb.Cleanup(func() {
		for _, l := range p.logs {
			if l != nil {
				l.halt()
			}
		}
	})
	return p
}

// open starts a member whose Applier has lost everything.
func (p *parties) open(id int) {
	p.tb.Helper()
	o := Options{
		Group: p.group, Dir: filepath.Join(p.dir, fmt.Sprint(id)), Self: id, Key: p.keys[id],
		RequestTimeout: time.Second, Logger: slog.New(slog.DiscardHandler),
		Fatal: func(err error) { p.tb.Errorf("member %d: %v", id, err) },
	}
	if p.disks != nil {
		o.disk = p.disks[id]
	}
	if p.change != nil {
		p.change(&o)
	}
	p.machines[id] = &machine{}
	l, err := Open(p.machines[id], 0, o)
	if err != nil {
		p.tb.Fatal(err)
	}
	p.logs[id] = l
}

// kill ends a member as a crash does, without finishing its work.
func (p *parties) kill(id int) {
	if err := p.logs[id].halt(); err != nil {
		p.tb.Errorf("member %d: %v", id, err)
	}
	p.logs[id] = nil
}

// propose sends count commands through a member.
func (p *parties) propose(id, count int, text string) {
	p.tb.Helper()
	for i := range count {
		command := fmt.Sprintf("%s %d of %d", text, i, id)
		result, err := p.logs[id].Propose(context.Background(), 3, []byte(command))
		if err != nil {
			p.tb.Fatalf("%s: %v", command, err)
		}
		p.prove(id, result.Index, command)
	}
}

// prove checks the proof of an entry.
func (p *parties) prove(id int, index uint64, command string) {
	p.tb.Helper()
	proof, err := p.logs[id].Proof(index)
	if err != nil {
		p.tb.Fatal(err)
	}
	if e, err := Verify(p.group, proof, index); err != nil || string(e.Command) != command || e.Group != 3 {
		p.tb.Errorf("the proof of %q is for %q: %v", command, e.Command, err)
	}
	proof[len(proof)/2]++
	if _, err := Verify(p.group, proof, index); err == nil {
		p.tb.Errorf("a damaged proof of %q is valid", command)
	}
}

// same waits until the given members have count equal entries.
func (p *parties) same(count int, members ...int) {
	p.tb.Helper()
	var want []logentry.Entry
	for _, id := range members {
		testutil.Eventually(p.tb, fmt.Sprintf("member %d has %d entries", id, count), func() bool { return len(p.machines[id].all()) >= count })
		got := p.machines[id].all()
		if len(got) != count {
			p.tb.Errorf("member %d has %d entries, want %d", id, len(got), count)
		}
		if want == nil {
			want = got
		}
		for i := range want {
			if i >= len(got) || want[i].Index != got[i].Index || want[i].Time != got[i].Time || string(want[i].Command) != string(got[i].Command) {
				p.tb.Fatalf("member %d has another entry at %d", id, i)
			}
		}
	}
}

// TestLedger writes through all members at the same time, kills one after the other, and brings
// them back with nothing but their logs.
func TestLedger(t *testing.T) {
	p := start(t, nil)
	var all sync.WaitGroup
	for id := range 4 {
		all.Go(func() { p.propose(id, 10, "all") })
	}
	all.Wait()
	p.same(40, 0, 1, 2, 3)

	p.kill(0) // the primary
	p.propose(1, 10, "without 0")
	p.same(50, 1, 2, 3)
	p.open(0)
	p.same(50, 0)

	p.kill(2)
	p.propose(0, 50, "without 2") // more than a checkpoint
	p.open(2)
	p.same(100, 0, 1, 2, 3)
	if _, err := p.logs[2].Barrier(context.Background()); err != nil {
		t.Error(err)
	}
}

// TestPowerCut cuts the power of all members at the same moment, while they write. Everything that
// was acknowledged must still be there.
func TestPowerCut(t *testing.T) {
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	rng := rand.New(rand.NewPCG(seed, 0))
	var disks []vfs.FS
	for range 4 {
		disks = append(disks, vfs.NewCrashableMem())
	}
	p := startOn(t, disks, nil)
	acknowledged := 0
	for range 3 {
		ctx, cancel := context.WithCancel(context.Background())
		var other sync.WaitGroup
		other.Go(func() {
			for ctx.Err() == nil { // is cut short
				p.logs[2].Propose(ctx, 4, []byte("noise"))
			}
		})
		p.propose(1, 40, "before the cut")
		acknowledged += 40
		crashed := make([]vfs.FS, 4)
		for id := range 4 {
			crashed[id] = p.disks[id].(*vfs.MemFS).CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: rng.IntN(101), RNG: rng})
		}
		cancel()
		other.Wait()
		for id := range 4 {
			p.kill(id)
		}
		p.disks = crashed
		for id := range 4 {
			p.open(id)
		}
		p.propose(3, 1, "after the cut")
		acknowledged++
		for id := range 4 {
			testutil.Eventually(t, fmt.Sprintf("member %d has %d entries", id, acknowledged), func() bool {
				return p.machines[id].count(3) == acknowledged
			})
		}
	}
}

// TestLyingPrimary has a primary that sends its proposals to one member only, and its votes to
// another one. The others replace it.
func TestLyingPrimary(t *testing.T) {
	p := start(t, func(o *Options) {
		if o.Self != 0 {
			return
		}
		o.withhold = func(to int, m pbft.Message) bool {
			_, proposal := m.(*pbft.Proposal)
			return proposal == (to != 1)
		}
	})
	p.propose(1, 20, "despite a liar")
	p.same(20, 1, 2, 3)
}

// TestTwins runs the primary twice, with the same key but different requests. So the others get two
// proposals with the same number. They keep the evidence and replace the primary.
func TestTwins(t *testing.T) {
	// Only the evidence may end the view.
	p := start(t, func(o *Options) { o.RequestTimeout = time.Hour })
	o := p.logs[0].o
	o.Dir = t.TempDir()
	o.Members = slices.Clone(o.Members)
	o.Members[0].Address = "127.0.0.1:0" // nobody calls it
	twin, err := Open(&machine{}, 0, o)
	if err != nil {
		t.Fatal(err)
	}
	defer twin.halt()
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	var both sync.WaitGroup
	for _, l := range []*Log{p.logs[0], twin} {
		both.Go(func() { l.Propose(ctx, 4, []byte(l.o.Dir)) })
	}
	p.propose(1, 10, "despite twins")
	for id := 1; id < 4; id++ {
		testutil.Eventually(t, fmt.Sprintf("member %d has evidence", id), func() bool {
			return p.logs[id].Members()[0].Evidence != nil
		})
	}
	cancel()
	both.Wait()
	views := make(chan uint64, 1)
	p.logs[1].inputs.put(func() {
		view, _ := p.logs[1].replica.View()
		views <- view
	})
	if view := testutil.Receive(t, "the view", views); view == 0 {
		t.Error("the liar still leads")
	}

	metrics := prometheus.NewRegistry()
	p.change = func(o *Options) { o.Registerer = metrics }
	p.kill(1)
	p.open(1)
	evidence := p.logs[1].Members()[0].Evidence
	if c, err := VerifyEvidence(p.group, evidence); err != nil || c.Member != 0 || c.Digests[0] == c.Digests[1] {
		t.Errorf("after a restart, the evidence shows %+v (%v)", c, err)
	}
	if got := gauges(t, metrics, "vectord_ledger_member_evidence"); !slices.Equal(got, []float64{1, 0, 0, 0}) {
		t.Errorf("vectord_ledger_member_evidence is %v", got)
	}
}

// gauges returns the values of a metric, ordered by their labels.
func gauges(t *testing.T, metrics prometheus.Gatherer, name string) (values []float64) {
	t.Helper()
	families, err := metrics.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range families {
		for _, m := range f.GetMetric() {
			if f.GetName() == name {
				values = append(values, m.GetGauge().GetValue())
			}
		}
	}
	return values
}

// TestNoQuorum checks that a member without the others says why it cannot write.
func TestNoQuorum(t *testing.T) {
	p := start(t, nil)
	testutil.Eventually(t, "a quorum", func() bool { return p.logs[0].Writable() == nil })
	for id := range 4 {
		p.kill(id)
	}
	metrics := prometheus.NewRegistry()
	p.change = func(o *Options) { o.Registerer = metrics }
	p.open(1)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	outcome := make(chan error, 1)
	go func() {
		_, err := p.logs[1].Propose(ctx, 0, nil)
		outcome <- err
	}()
	testutil.Eventually(t, "a write that waits", func() bool { return gauges(t, metrics, "vectord_ledger_waiting_seconds")[0] > 0 })
	cancel()
	const want = "1 of 4 members of the ledger answer, but writes need 3"
	if err := testutil.Receive(t, "the outcome", outcome); api.KindOf(err) != api.KindTimeout || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want %q", err, want)
	}
	alive, quorum := gauges(t, metrics, "vectord_ledger_member_alive"), gauges(t, metrics, "vectord_ledger_quorum")
	if !slices.Equal(alive, []float64{0, 1, 0, 0}) || quorum[0] != 3 {
		t.Errorf("alive: %v, quorum: %v", alive, quorum)
	}
}

func TestRefusals(t *testing.T) {
	p := start(t, nil)
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	refuse := func(err error, kind api.Kind) {
		t.Helper()
		if api.KindOf(err) != kind {
			t.Errorf("%v, want %v", err, kind)
		}
	}
	_, err := p.logs[0].Propose(ctx, 0, nil)
	refuse(err, api.KindTimeout)
	_, err = p.logs[0].Propose(context.Background(), 0, make([]byte, requestBytes))
	refuse(err, api.KindTooLarge)
	_, err = p.logs[0].Proof(1 << 40)
	refuse(err, api.KindNotFound)
	written, err := p.logs[0].Propose(context.Background(), 0, nil)
	if err != nil {
		t.Fatal(err)
	}
	_, err = p.logs[0].Proof(written.Index + 1) // the batch exists
	refuse(err, api.KindNotFound)
	_, err = Open(&machine{}, 0, Options{Group: p.group, Self: 1, Key: p.keys[0]})
	refuse(err, api.KindInvalid)
	if err := errors.Join(p.logs[0].Close(), p.logs[0].Close()); err != nil { // the second call does nothing
		t.Error(err)
	}
	_, err = p.logs[0].Propose(context.Background(), 0, nil)
	refuse(err, api.KindClosed)
	p.logs[0] = nil
	if _, err := Verify(p.group, []byte("nonsense"), 1); err == nil || errors.Is(err, pbft.ErrInvalid) {
		t.Errorf("nonsense: %v", err)
	}
}
