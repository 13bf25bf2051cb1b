package replication

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/logentry"
)

// disk is an Applier that records its batches. Tests choose how long it takes to apply and to sync
// a batch, and which batch fails.
type disk struct {
	applyTime, syncTime time.Duration
	applyErr            func(batch int) error
	syncErr             func(batch int) error
	onApply             func() // called at the start of Apply; may be nil

	mu      sync.Mutex // guards the fields below
	batches [][]logentry.Entry
	durable int // batches that are durable
	flying  int // batches applied but not yet durable
	maxFly  int
}

func (d *disk) Apply(entries []logentry.Entry) ([]logentry.Result, func() error, error) {
	if d.onApply != nil {
		d.onApply()
	}
	time.Sleep(d.applyTime)
	d.mu.Lock()
	defer d.mu.Unlock()
	n := len(d.batches)
	if d.applyErr != nil {
		if err := d.applyErr(n); err != nil {
			return nil, nil, err
		}
	}
	batch := slices.Clone(entries)
	results := make([]logentry.Result, len(entries))
	for i, e := range entries {
		batch[i].Command = slices.Clone(e.Command)
		results[i] = logentry.Result{Index: e.Index, Value: string(e.Command)}
		if strings.HasPrefix(string(e.Command), "refuse") {
			results[i].Err = api.Errorf(api.KindInvalid, "refused")
		}
	}
	d.batches = append(d.batches, batch)
	d.flying++
	d.maxFly = max(d.maxFly, d.flying)
	return results, func() error { return d.sync(n) }, nil
}

func (d *disk) sync(n int) error {
	time.Sleep(d.syncTime)
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.durable != n {
		panic(fmt.Sprintf("durable of batch %d called when %d were durable", n, d.durable))
	}
	if d.syncErr != nil {
		if err := d.syncErr(n); err != nil {
			return err
		}
	}
	d.durable++
	d.flying--
	return nil
}

// sizes returns the number of entries of each batch.
func (d *disk) sizes() (sizes []int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, b := range d.batches {
		sizes = append(sizes, len(b))
	}
	return sizes
}

// durableIndex returns the index of the last durable entry.
func (d *disk) durableIndex() uint64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.durable == 0 {
		return 0
	}
	return d.batches[d.durable-1][len(d.batches[d.durable-1])-1].Index
}

func closeLog(t *testing.T, l Log) {
	t.Helper()
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
}

func TestProposeReturnsItsOwnResult(t *testing.T) {
	l := NewStandalone(&disk{}, 41, 0, StandaloneOptions{})
	defer closeLog(t, l)
	f := func(command string, index uint64, kind api.Kind) {
		t.Helper()
		r, err := l.Propose(t.Context(), 7, []byte(command))
		if err != nil || r.Index != index || r.Value != command {
			t.Fatalf("Propose(%q) = %v, %v; want index %d", command, r, err, index)
		}
		if (r.Err != nil) != (kind != 0) || r.Err != nil && api.KindOf(r.Err) != kind {
			t.Fatalf("Propose(%q): refusal %v, want kind %v", command, r.Err, kind)
		}
	}
	f("one", 42, 0)
	f("refuse this", 43, api.KindInvalid)
	f("", 44, 0)
}

// Indices are consecutive, times never fall, and each proposer's commands keep their order.
func TestOrder(t *testing.T) {
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	d := &disk{}
	var clock struct {
		sync.Mutex
		*rand.Rand
	}
	clock.Rand = rand.New(rand.NewPCG(seed, 1))
	l := NewStandalone(d, 10, 5_000, StandaloneOptions{BatchEntries: 7, Now: func() time.Time {
		clock.Lock()
		defer clock.Unlock()
		return time.UnixMilli(clock.Int64N(10_000)) // a clock that jumps back and forth
	}})
	const proposers, each = 8, 200
	var wg sync.WaitGroup
	for p := range proposers {
		wg.Go(func() {
			last := uint64(0)
			for i := range each {
				r, err := l.Propose(t.Context(), uint32(p), fmt.Appendf(nil, "%d", i))
				if err != nil || r.Index <= last || r.Value != fmt.Sprint(i) {
					t.Errorf("proposer %d, command %d: %v, %v after index %d", p, i, r, err, last)
					return
				}
				last = r.Index
			}
		})
	}
	wg.Wait()
	closeLog(t, l)
	index, millis := uint64(10), int64(5_000)
	next := make([]int, proposers)
	for _, b := range d.batches {
		if len(b) > 7 {
			t.Errorf("batch of %d entries, want at most 7", len(b))
		}
		for _, e := range b {
			if index++; e.Index != index || e.Time < millis {
				t.Fatalf("entry %d at time %d after entry %d at time %d", e.Index, e.Time, index-1, millis)
			}
			millis = e.Time
			if string(e.Command) != fmt.Sprint(next[e.Group]) {
				t.Fatalf("group %d: command %q, want %d", e.Group, e.Command, next[e.Group])
			}
			next[e.Group]++
		}
	}
	if index != 10+proposers*each {
		t.Errorf("last index %d, want %d", index, 10+proposers*each)
	}
}

// An idle log answers after one apply and one sync, and waits for nothing else.
func TestIdleLogAddsNoDelay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &disk{applyTime: time.Millisecond, syncTime: 5 * time.Millisecond}
		l := NewStandalone(d, 0, 0, StandaloneOptions{})
		defer closeLog(t, l)
		for range 3 {
			start := time.Now()
			if _, err := l.Propose(t.Context(), 0, []byte("x")); err != nil {
				t.Fatal(err)
			}
			if took := time.Since(start); took != 6*time.Millisecond {
				t.Errorf("took %v, want 6ms", took)
			}
		}
	})
}

// While the disk is busy, proposals are gathered in order into batches of limited size.
func TestCoalescing(t *testing.T) {
	f := func(name string, o StandaloneOptions, commands []int, want []int) {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := &disk{syncTime: 10 * time.Millisecond}
				l := NewStandalone(d, 0, 0, o)
				var wg sync.WaitGroup
				for i, size := range commands {
					wg.Go(func() {
						r, err := l.Propose(t.Context(), 0, make([]byte, size))
						if err != nil || r.Index != uint64(i+1) {
							t.Errorf("command %d: %v, %v", i, r, err)
						}
					})
					synctest.Wait() // queued, in this order
				}
				wg.Wait()
				closeLog(t, l)
				if got := d.sizes(); !slices.Equal(got, want) {
					t.Errorf("batches of %v entries, want %v", got, want)
				}
				if most := o.withDefaults().InFlight; d.maxFly > most {
					t.Errorf("%d batches in flight, want at most %d", d.maxFly, most)
				}
			})
		})
	}
	f("two in flight, the rest together", StandaloneOptions{}, []int{1, 1, 1, 1, 1, 1}, []int{1, 1, 4})
	f("one in flight", StandaloneOptions{InFlight: 1}, []int{1, 1, 1, 1, 1, 1}, []int{1, 5})
	f("bound of entries", StandaloneOptions{InFlight: 1, BatchEntries: 2}, []int{1, 1, 1, 1, 1, 1}, []int{1, 2, 2, 1})
	f("bound of bytes", StandaloneOptions{InFlight: 1, BatchBytes: 100}, []int{1, 50, 50, 1, 99, 1}, []int{1, 2, 2, 1})
	f("a large one goes alone", StandaloneOptions{InFlight: 1, BatchBytes: 100}, []int{1, 1, 101, 5000, 1, 1},
		[]int{1, 1, 1, 1, 2})
	f("empty commands", StandaloneOptions{InFlight: 1}, []int{0, 0, 0}, []int{1, 2})
}

// The next batch is applied while the one before it is synced.
func TestPipelining(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &disk{applyTime: 10 * time.Millisecond, syncTime: 10 * time.Millisecond}
		l := NewStandalone(d, 0, 0, StandaloneOptions{BatchEntries: 1})
		start := time.Now()
		var wg sync.WaitGroup
		for range 10 {
			wg.Go(func() {
				if _, err := l.Propose(t.Context(), 0, []byte("x")); err != nil {
					t.Error(err)
				}
			})
		}
		wg.Wait()
		if took := time.Since(start); took != 110*time.Millisecond {
			t.Errorf("10 batches took %v, want 110ms", took)
		}
		closeLog(t, l)
	})
}

// The log acknowledges a write only after it is durable.
func TestAcknowledgedMeansDurable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &disk{syncTime: 100 * time.Microsecond}
		l := NewStandalone(d, 0, 0, StandaloneOptions{InFlight: 3, BatchEntries: 5})
		var wg sync.WaitGroup
		for range 8 {
			wg.Go(func() {
				for i := range 100 {
					var index uint64
					var err error
					if i%10 == 9 {
						index, err = l.Barrier(t.Context())
					} else {
						var r logentry.Result
						r, err = l.Propose(t.Context(), 0, []byte("x"))
						index = r.Index
					}
					if durable := d.durableIndex(); err != nil || index > durable {
						t.Errorf("entry %d acknowledged when %d was durable: %v", index, durable, err)
						return
					}
				}
			})
		}
		wg.Wait()
		closeLog(t, l)
	})
}

func TestBarrier(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &disk{syncTime: 10 * time.Millisecond}
		l := NewStandalone(d, 5, 0, StandaloneOptions{})
		if index, err := l.Barrier(t.Context()); err != nil || index != 5 {
			t.Errorf("Barrier() = %d, %v before any entry, want 5", index, err)
		}
		var wg sync.WaitGroup
		for range 9 {
			wg.Go(func() {
				if _, err := l.Propose(t.Context(), 0, []byte("x")); err != nil {
					t.Error(err)
				}
			})
		}
		synctest.Wait()
		if index, err := l.Barrier(t.Context()); err != nil || index != 14 || d.durableIndex() != 14 {
			t.Errorf("Barrier() = %d, %v with entry %d durable, want 14", index, err, d.durableIndex())
		}
		wg.Wait()
		closeLog(t, l)
		for _, size := range d.sizes() {
			if size == 0 {
				t.Error("the applier was called for a barrier")
			}
		}
	})
}

// A full queue refuses proposals with a time to retry after, and accepts them again once it has
// room.
func TestQueueIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		registry := prometheus.NewRegistry()
		d := &disk{syncTime: time.Hour}
		const command = 1000
		l := NewStandalone(d, 0, 0, StandaloneOptions{InFlight: 1, QueueBytes: 3 * (command + proposalBytes),
			Registerer: registry})
		var wg sync.WaitGroup
		for range 4 { // one in flight, three in the queue
			wg.Go(func() {
				if _, err := l.Propose(t.Context(), 0, make([]byte, command)); err != nil {
					t.Error(err)
				}
			})
			synctest.Wait()
		}
		_, err := l.Propose(t.Context(), 0, nil)
		var e *api.Error
		if !errors.As(err, &e) || e.Kind != api.KindOverloaded || e.RetryAfter <= 0 {
			t.Errorf("got %v, want an overload with a time to retry after", err)
		}
		if _, err := l.Propose(t.Context(), 0, make([]byte, 1<<20)); api.KindOf(err) != api.KindTooLarge {
			t.Errorf("a command larger than the queue: %v", err)
		}
		m := gather(t, registry)
		if m["vectord_log_queue_bytes"] != 3*(command+proposalBytes) || m["vectord_log_refused_total"] != 1 {
			t.Errorf("metrics are %v, want a full queue and one refusal", m)
		}
		wg.Wait()
		if _, err := l.Propose(t.Context(), 0, make([]byte, command)); err != nil {
			t.Errorf("after the queue had emptied: %v", err)
		}
		closeLog(t, l)
		m = gather(t, registry)
		if m["vectord_log_queue_bytes"] != 0 || m["vectord_log_batch_entries"] != 5 ||
			m["vectord_log_commit_seconds"] != 3 {
			t.Errorf("metrics are %v, want 5 entries in 3 batches", m)
		}
	})
}

// gather returns the value of each counter and gauge, the sum of vectord_log_batch_entries and the
// count of vectord_log_commit_seconds.
func gather(t *testing.T, registry *prometheus.Registry) map[string]float64 {
	t.Helper()
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	values := map[string]float64{}
	for _, f := range families {
		m := f.GetMetric()[0]
		switch f.GetName() {
		case "vectord_log_batch_entries":
			values[f.GetName()] = m.GetHistogram().GetSampleSum()
		case "vectord_log_commit_seconds":
			values[f.GetName()] = float64(m.GetHistogram().GetSampleCount())
		default:
			values[f.GetName()] = m.GetCounter().GetValue() + m.GetGauge().GetValue()
		}
	}
	return values
}

// When its context ends, Propose returns, but an entry that is already in the log is still
// committed.
func TestContextEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &disk{syncTime: time.Second}
		l := NewStandalone(d, 0, 0, StandaloneOptions{})
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		start := time.Now()
		_, err := l.Propose(ctx, 0, []byte("x"))
		if api.KindOf(err) != api.KindTimeout || api.EffectOf(err) != api.EffectUnknown {
			t.Errorf("got %v, want a timeout that says the outcome is unknown", err)
		}
		if took := time.Since(start); took != 100*time.Millisecond {
			t.Errorf("took %v, want 100ms", took)
		}
		_, err = l.Propose(ctx, 0, []byte("y"))
		if api.KindOf(err) != api.KindTimeout || api.EffectOf(err) != api.EffectNone {
			t.Errorf("after the deadline: got %v, want a timeout without effect", err)
		}
		closeLog(t, l)
		if d.durableIndex() != 1 {
			t.Errorf("entry %d is durable, want 1: the first entry alone", d.durableIndex())
		}
	})
}

// TestWritesThatWouldBeLate checks that a busy log refuses a write that it cannot apply before the
// write's deadline.
func TestWritesThatWouldBeLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &disk{applyTime: time.Second}
		l := NewStandalone(d, 0, 0, StandaloneOptions{BatchEntries: 1, InFlight: 1})
		defer closeLog(t, l)
		propose := func(command string, within time.Duration) chan error {
			got := make(chan error, 1)
			go func() {
				ctx, cancel := context.WithTimeout(t.Context(), within)
				defer cancel()
				_, err := l.Propose(ctx, 0, []byte(command))
				got <- err
			}()
			synctest.Wait()
			return got
		}
		for range 30 { // so that the log learns how long a write takes
			if err := <-propose("w", time.Minute); err != nil {
				t.Fatal(err)
			}
		}
		first, second := propose("1", time.Minute), propose("2", time.Minute)
		late := <-propose("3", 2*time.Second)
		var refused *api.Error
		if !errors.As(late, &refused) || refused.Kind != api.KindOverloaded || refused.RetryAfter < time.Second {
			t.Errorf("a write that would be late got %#v", late)
		}
		last := propose("4", time.Minute)
		if err := errors.Join(<-first, <-second, <-last); err != nil {
			t.Error(err)
		}
		d.mu.Lock()
		defer d.mu.Unlock()
		applied := ""
		for _, b := range d.batches[30:] {
			applied += string(b[0].Command)
		}
		if applied != "124" {
			t.Errorf("%q were applied, want 124", applied)
		}
	})
}

// TestLargeWriteAfterSmallOnes checks that one large write does not make the log seem overloaded.
func TestLargeWriteAfterSmallOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := NewStandalone(&disk{applyTime: 5 * time.Millisecond}, 0, 0, StandaloneOptions{InFlight: 1})
		defer closeLog(t, l)
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		propose := func(bytes int) {
			if _, err := l.Propose(ctx, 0, make([]byte, bytes)); err != nil {
				t.Errorf("a write of %d bytes: %v", bytes, err)
			}
		}
		for range 30 {
			propose(100)
		}
		var writers sync.WaitGroup
		for _, bytes := range []int{16 << 20, 100, 100} {
			writers.Go(func() { propose(bytes) })
			synctest.Wait()
		}
		writers.Wait()
	})
}

// TestLeavingTheQueue checks the error that a client gets if its context ends while its write is
// still queued.
func TestLeavingTheQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &disk{applyTime: time.Second}
		l := NewStandalone(d, 0, 0, StandaloneOptions{BatchEntries: 1, InFlight: 1})
		go func() {
			if _, err := l.Propose(t.Context(), 0, []byte("1")); err != nil {
				t.Error(err)
			}
		}()
		synctest.Wait()
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(100*time.Millisecond, cancel)
		_, err := l.Propose(ctx, 0, []byte("2"))
		if api.KindOf(err) != api.KindTimeout || api.EffectOf(err) != api.EffectNone {
			t.Errorf("got %v", err)
		}
		closeLog(t, l)
		if sizes := d.sizes(); len(sizes) != 1 {
			t.Errorf("%d writes were applied", len(sizes))
		}
	})
}

func TestClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &disk{syncTime: time.Second}
		l := NewStandalone(d, 0, 0, StandaloneOptions{BatchEntries: 2})
		var wg sync.WaitGroup
		for range 9 {
			wg.Go(func() {
				if _, err := l.Propose(t.Context(), 0, []byte("x")); err != nil {
					t.Errorf("accepted before Close: %v", err)
				}
			})
		}
		synctest.Wait()
		for range 2 {
			wg.Go(func() { closeLog(t, l) })
		}
		synctest.Wait()
		if _, err := l.Propose(t.Context(), 0, []byte("x")); api.KindOf(err) != api.KindClosed {
			t.Errorf("after Close: got %v, want closed", err)
		}
		if _, err := l.Barrier(t.Context()); api.KindOf(err) != api.KindClosed {
			t.Errorf("Barrier after Close: got %v, want closed", err)
		}
		wg.Wait()
		if d.durableIndex() != 9 {
			t.Errorf("entry %d is durable after Close, want 9", d.durableIndex())
		}
	})
}

// The first error is reported once and reaches every waiting client. Nothing is applied after it.
func TestFatal(t *testing.T) {
	failAt := func(n int) func(int) error {
		return func(batch int) error {
			if batch == n {
				return io.ErrUnexpectedEOF
			}
			return nil
		}
	}
	f := func(name string, inFlight int, d *disk, acknowledged int) {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var mu sync.Mutex // guards fatal and good
				var fatal []error
				good := 0
				d.onApply = func() {
					mu.Lock()
					defer mu.Unlock()
					if len(fatal) > 0 {
						t.Error("Apply was called after the failure")
					}
				}
				l := NewStandalone(d, 0, 0, StandaloneOptions{BatchEntries: 1, InFlight: inFlight,
					Fatal: func(err error) {
						mu.Lock()
						fatal = append(fatal, err)
						mu.Unlock()
						time.Sleep(time.Minute) // gives the rest of the log time to go on, which it must not do
					}})
				var wg sync.WaitGroup
				for range 20 {
					wg.Go(func() {
						r, err := l.Propose(t.Context(), 0, []byte("x"))
						mu.Lock()
						defer mu.Unlock()
						switch {
						case err == nil && len(fatal) > 0:
							t.Errorf("entry %d acknowledged after the failure", r.Index)
						case err == nil:
							good++
						case !errors.Is(err, io.ErrUnexpectedEOF) || api.KindOf(err) != api.KindInternal:
							t.Errorf("waiter got %v", err)
						}
					})
				}
				wg.Wait()
				if good != acknowledged {
					t.Errorf("%d acknowledged, want %d", good, acknowledged)
				}
				if _, err := l.Propose(t.Context(), 0, nil); !errors.Is(err, io.ErrUnexpectedEOF) {
					t.Errorf("proposal after the failure: %v", err)
				}
				closeLog(t, l)
				if len(fatal) != 1 || !errors.Is(fatal[0], io.ErrUnexpectedEOF) {
					t.Errorf("Fatal was called with %v", fatal)
				}
			})
		})
	}
	disk := func(applyTime, syncTime time.Duration, applyErr, syncErr func(int) error) *disk {
		return &disk{applyTime: applyTime, syncTime: syncTime, applyErr: applyErr, syncErr: syncErr}
	}
	const quick, slow = time.Millisecond, time.Second
	f("sync of the first batch", 2, disk(quick, slow, nil, failAt(0)), 0)
	f("sync of the third batch", 2, disk(quick, slow, nil, failAt(2)), 2)
	f("apply of the first batch", 2, disk(quick, slow, failAt(0), nil), 0)
	// The second batch is still being synced when the third fails, so it is not acknowledged
	// either.
	f("apply of the third batch", 2, disk(quick, slow, failAt(2), nil), 1)
	f("apply and sync", 2, disk(quick, slow, failAt(1), failAt(0)), 0)
	// The first batch's sync fails while the second is being applied and there is room for a third.
	f("sync while applying", 3, disk(slow, quick, nil, failAt(0)), 0)
}

// An applier that returns too few results breaks its contract. The log then fails, and no proposal
// gets the result of another.
func TestMissingResults(t *testing.T) {
	var fatal error
	l := NewStandalone(forgetful{}, 0, 0, StandaloneOptions{Fatal: func(err error) { fatal = err }})
	defer closeLog(t, l)
	if _, err := l.Propose(t.Context(), 0, nil); err == nil || fatal == nil {
		t.Errorf("got %v and fatal %v, want errors", err, fatal)
	}
}

// forgetful is an Applier that returns no results.
type forgetful struct{}

func (forgetful) Apply([]logentry.Entry) ([]logentry.Result, func() error, error) {
	return nil, func() error { return nil }, nil
}

func BenchmarkPropose(b *testing.B) {
	l := NewStandalone(instant{}, 0, 0, StandaloneOptions{})
	defer l.Close()
	command := make([]byte, 100)
	b.ReportAllocs()
	b.RunParallel(func(pb *testing.PB) {
		for pb.Next() {
			if _, err := l.Propose(b.Context(), 0, command); err != nil {
				b.Error(err)
			}
		}
	})
}

// instant is an Applier that costs nothing.
type instant struct{}

func (instant) Apply(entries []logentry.Entry) ([]logentry.Result, func() error, error) {
	return make([]logentry.Result, len(entries)), func() error { return nil }, nil
}

// TestClock checks that the log's clock continues from the time of the last entry, even if the
// machine's clock is behind it.
func TestClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ahead := time.Now().Add(time.Hour)
		for _, last := range []int64{0, ahead.UnixMilli()} {
			clock := Clock(last)
			first := clock()
			if first.UnixMilli() < last || last == 0 && !first.Equal(time.Now()) {
				t.Errorf("after %d comes %d", last, first.UnixMilli())
			}
			time.Sleep(90 * time.Second)
			if passed := clock().Sub(first); passed != 90*time.Second {
				t.Errorf("in 90 s pass %v", passed)
			}
		}
	})
}
