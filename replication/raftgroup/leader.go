package raftgroup

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/vectord/vectord/api"
)

// leader collects operations and puts them into entries while this node leads. It is empty while
// the node does not lead.
type leader struct {
	lastSetting *atomic.Uint64 // of the group

	mu       sync.Mutex
	changed  sync.Cond // wakes the method take
	term     uint64    // in which this node leads; 0: it does not
	queue    []operation
	bytes    int // of the queue
	inFlight inFlight
	pause    *time.Timer        // wakes the method take when the pace allows the next entry
	windows  map[uint64]*window // by origin: operations that other processes have sent since this node became the leader
	stopped  bool
}

func (l *leader) init(lastSetting *atomic.Uint64) {
	l.lastSetting, l.changed.L = lastSetting, &l.mu
	l.pause = time.AfterFunc(time.Hour, l.wake)
	l.pause.Stop()
}

func (l *leader) wake() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.changed.Signal()
}

func (l *leader) setRoundTrip(d time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.inFlight.roundTrip = d
}

// accept queues an operation of this process.
func (l *leader) accept(op operation, term uint64, limit int) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.push(op, term, limit)
}

func (l *leader) push(op operation, term uint64, limit int) error {
	size := len(op.command) + proposalBytes
	switch {
	case l.term == 0 || l.term != term:
		return errNotLeader()
	case op.asOf != 0 && op.asOf < l.lastSetting.Load():
		return ErrOutdated()
	case l.bytes+size > limit:
		return &api.Error{
			Kind:       api.KindOverloaded,
			Text:       fmt.Sprintf("%d bytes of writes are waiting, at most %d may", l.bytes, limit),
			RetryAfter: retryAfter,
		}
	}
	l.queue = append(l.queue, op)
	l.bytes += size
	l.changed.Signal()
	return nil
}

// acceptFrom queues an operation of another process. If the process sends it several times, it is
// queued once. The third parameter says whether the process may have sent it before.
func (l *leader) acceptFrom(op operation, term uint64, again bool, limit int) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.term == 0 || l.term != term {
		return errNotLeader()
	}
	w := l.windows[op.origin]
	if w == nil {
		if len(l.windows) == originsMax {
			return &api.Error{Kind: api.KindOverloaded, Text: "too many processes have sent operations",
				RetryAfter: retryAfter}
		}
		w = &window{}
		l.windows[op.origin] = w
	}
	seen, known := w.has(op.number)
	switch {
	case known && seen:
		return nil
	case !known && again:
		return api.Errorf(api.KindTimeout, "the operation is too old to tell whether it came before")
	}
	if err := l.push(op, term, limit); err != nil {
		return err
	}
	w.add(op.number)
	return nil
}

// originsMax bounds how many processes a leader takes operations from in one term. A process that
// restarts counts as a new one.
const originsMax = 1024

// window remembers which operation numbers have arrived, for the last windowSize numbers up to the
// highest one.
type window struct {
	high uint64
	bits [windowSize / 64]uint64
}

const windowSize = 1 << 20

func (w *window) has(n uint64) (seen, known bool) {
	switch {
	case n > w.high:
		return false, true
	case n+windowSize <= w.high:
		return false, false
	}
	return w.bits[n%windowSize/64]&(1<<(n%64)) != 0, true
}

func (w *window) add(n uint64) {
	if n+windowSize <= w.high {
		return
	}
	if n > w.high {
		if n-w.high >= windowSize {
			w.bits = [windowSize / 64]uint64{}
		} else {
			for i := w.high + 1; i <= n; i++ {
				w.bits[i%windowSize/64] &^= 1 << (i % 64)
			}
		}
		w.high = n
	}
	w.bits[n%windowSize/64] |= 1 << (n % 64)
}

// start begins to accept operations in a term.
func (l *leader) start(term uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.term, l.windows = term, map[uint64]*window{}
}

// end drops the queue and reports whether this node was leading. The origins of the dropped
// operations will notice that the term has ended, and propose them again.
func (l *leader) end() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	was := l.term != 0
	l.term, l.queue, l.bytes, l.windows = 0, nil, 0, nil
	return was
}

// stop makes the method take return.
func (l *leader) stop() {
	l.end()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.stopped = true
	l.changed.Signal()
}

// leading returns the term in which this node leads, 0 if it does not.
func (l *leader) leading() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.term
}

func (l *leader) waitingBytes() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.bytes
}

// batch is an entry on its way from the leader's queue to Raft.
type batch struct {
	raft.Log
	term       uint64 // in which it was proposed
	operations int
}

// take waits until operations are queued and another entry may be in flight. Then it returns an
// entry with as many operations as fit. So operations do not wait if the log is idle, and entries
// grow by themselves under load or on slow disks. After a call of stop, ok is false.
func (l *leader) take(o *Options) (b batch, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for !l.ready(o) {
		if l.stopped {
			return b, false
		}
		l.changed.Wait()
	}

	most := o.BatchOperations
	if o.Batching != nil && !o.Batching() {
		most = 1
	}
	count, bytes, room := 0, 0, 0
	for _, op := range l.queue[:min(len(l.queue), most)] {
		if bytes += len(op.command); bytes > o.BatchBytes && count > 0 {
			break
		}
		room += len(op.command) + operationOverhead
		l.bytes -= len(op.command) + proposalBytes
		count++
	}

	data := beginEntry(make([]byte, 0, room+64), l.term, o.Now().UnixMilli(), count)
	for i := range count {
		op := &l.queue[i]
		data = appendOperation(data, op)
		if len(op.command) > 0 && o.IsSetting != nil && o.IsSetting(op.group, op.command) {
			b.Extensions = settingMark
		}
	}
	b.Data, b.term, b.operations = sealEntry(data), l.term, count

	clear(l.queue[:count])
	if l.queue = l.queue[count:]; len(l.queue) == 0 {
		l.queue = nil
	}
	l.inFlight.add(len(b.Data))
	return b, true
}

// ready reports whether the method take may make an entry now. The caller holds mu.
func (l *leader) ready(o *Options) bool {
	if len(l.queue) == 0 {
		return false
	}

	now, pause := l.inFlight.admits(l.bytes, o.InFlight)
	if pause > 0 {
		l.pause.Reset(pause)
	}
	return now
}

// landed notes that an entry is no longer in flight, and wakes the method take.
func (l *leader) landed(b batch) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.inFlight.remove(len(b.Data))
	l.changed.Signal()
}

// sendEntries is the goroutine that passes entries to Raft.
func (g *Group) sendEntries() {
	defer g.work.Done()
	for {
		b, ok := g.leader.take(&g.o)
		if !ok {
			return
		}
		taken := time.Now()
		future := g.raft.ApplyLog(b.Log, 0)
		g.work.Go(func() {
			defer g.leader.landed(b)
			if g.land(future, b) {
				g.metrics.batchOperations.Observe(float64(b.operations))
				g.metrics.commitSeconds.Observe(time.Since(taken).Seconds())
			}
		})
	}
}

// land waits until an entry is applied here, and reports whether it was. Raft refuses entries
// during a transfer of leadership. The transfer may fail, and this node then still leads in the
// same term. So land proposes the entry again until the transfer has ended.
func (g *Group) land(future raft.ApplyFuture, b batch) bool {
	for begun := time.Now(); !g.transferStuck(begun); {
		err := g.awaitRaft(future)
		if !errors.Is(err, raft.ErrLeadershipTransferInProgress) {
			return err == nil
		}
		select {
		case <-g.closing:
			return false
		case <-time.After(retryBackoff):
		}
		if g.leader.leading() != b.term {
			return false
		}
		future = g.raft.ApplyLog(b.Log, 0)
	}
	return false
}

// transferTimeout is how long a transfer of leadership may take. It is longer than the timeout of
// a silent connection.
const transferTimeout = 30 * time.Second

// transferStuck reports whether a transfer of leadership hangs. It hangs if it has blocked entries
// for transferTimeout. In that case, transferStuck calls Options.Reopen.
//
// The cause is a fault in hashicorp/raft. If a transfer fails twice while a follower's connection
// hangs, and the node then loses leadership, Raft waits forever for a goroutine that has ended. If
// this node is elected again, Raft refuses all entries, and its heartbeats keep other nodes from
// being elected.
func (g *Group) transferStuck(begun time.Time) bool {
	if time.Since(begun) < transferTimeout {
		return false
	}
	if !g.stuck.Swap(true) {
		g.o.Logger.Error("a transfer of leadership hangs, so this leader cannot take writes: its group is opened again")
		go g.o.Reopen()
	}
	return true
}

// followLeadership is the goroutine that calls the method lead when Raft reports that this node has
// won or lost the leadership.
func (g *Group) followLeadership() {
	defer g.work.Done()
	defer g.lead(false)
	for {
		select {
		case <-g.closing:
			return
		case won := <-g.notify:
			g.lead(won && g.begin())
		}
	}
}

// begin commits an empty entry at the start of the term in which this node was elected. Once that
// entry is applied, so is everything that was ever acknowledged. Origins that still wait for an
// operation of an earlier term then know that it is lost.
func (g *Group) begin() bool {
	for begun := time.Now(); !g.transferStuck(begun); {
		term := g.raft.CurrentTerm()
		data := sealEntry(beginEntry(nil, term, g.o.Now().UnixMilli(), 0))
		err := g.awaitRaft(g.raft.ApplyLog(raft.Log{Data: data, Extensions: settingMark}, 0))
		switch {
		case err == nil && g.raft.CurrentTerm() == term:
			if g.o.Elected != nil {
				g.o.Elected()
			}
			g.leader.start(term)
			return true
		case !errors.Is(err, raft.ErrLeadershipTransferInProgress):
			return false
		}
		select {
		case <-g.closing:
			return false
		case <-time.After(retryBackoff):
		}
	}
	return false
}

// lead stores whether this node leads, and calls Options.Lead if that has changed.
func (g *Group) lead(leading bool) {
	if !leading {
		g.leader.end()
	}
	if leading {
		g.metrics.elections.Inc()
	}
	if g.leads.Load() != leading && g.o.Lead != nil {
		g.o.Lead(leading)
	}
	g.leads.Store(leading)
}
