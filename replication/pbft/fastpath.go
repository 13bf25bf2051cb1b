package pbft

import (
	"math/bits"
	"slices"
	"time"
)

// The fast path commits a batch after two message delays, if all replicas vote. If one is silent,
// waiting for it only costs time. fastPath decides how long a replica waits before it takes the
// slow path. This changes only the time at which a replica sends its Commit, so replicas may decide
// differently.
type fastPath struct {
	gaps      [16]time.Duration // from the vote that completed a quorum to the last vote; the newest replace the oldest
	completed int               // number of gaps measured
	results   uint16            // one bit for each of the last 16 waits; set if the wait was in vain
	offUntil  uint64            // no waiting before this sequence number
	distrust  bool              // there is evidence against a replica
}

const (
	fastWaitMin   = time.Millisecond
	fastWaitMax   = 50 * time.Millisecond
	fastFailures  = 3   // among the last 16 waits; then the fast path is off for a while
	fastBackoff   = 256 // sequence numbers
	fastAllFailed = 1<<fastFailures - 1
)

// wait returns how long to wait for the votes of all replicas.
func (f *fastPath) wait(seq uint64) time.Duration {
	if f.distrust || seq < f.offUntil {
		return 0
	}
	n := min(f.completed, len(f.gaps))
	if n == 0 {
		return fastWaitMax
	}
	sorted := f.gaps
	slices.Sort(sorted[:n])
	return min(max(2*sorted[n/2], fastWaitMin), fastWaitMax)
}

// complete notes that all replicas have voted. The last vote came gap after the vote that completed
// a quorum.
func (f *fastPath) complete(gap time.Duration) {
	f.gaps[f.completed%len(f.gaps)] = gap
	f.completed++
	f.results <<= 1
}

// fail notes that waiting was in vain. After fastFailures such waits, the fast path is off for
// fastBackoff sequence numbers. In the first waits afterwards, a single failure turns it off again.
func (f *fastPath) fail(seq uint64) {
	f.results = f.results<<1 | 1
	if bits.OnesCount16(f.results) >= fastFailures {
		f.offUntil = seq + fastBackoff
		f.results = fastAllFailed >> 1
	}
}

// endFastWaits takes the slow path for all slots that have waited long enough.
func (r *Replica) endFastWaits() {
	for _, s := range r.slots {
		if r.waits(s) && r.now >= s.waitEnd {
			r.fast.fail(s.seq)
			r.progress(s)
		}
	}
}

// waits reports whether this replica could send its Commit, but waits for the votes of all
// replicas.
func (r *Replica) waits(s *slot) bool {
	return s.ready > 0 && s.committed == nil && s.commits[r.id] == nil
}

// fastDeadline returns when the next wait ends.
func (r *Replica) fastDeadline() time.Duration {
	deadline := never
	for _, s := range r.slots {
		if r.waits(s) {
			deadline = min(deadline, s.waitEnd)
		}
	}
	return deadline
}
