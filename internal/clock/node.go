// Package clock keeps a wrong clock of a machine from changing data.
//
// There are three kinds of time. The machine's clock may show anything. A Node has the time that a
// node believes: its machine's on a single server, and the majority's in a cluster. A
// Log has the time of one log, which follows the Node only by entries of this log, so that all
// replicas see the same jumps. docs/internals/decisions/replication.md has the reasons.
//
// For the tests of users, a Node can be manual. Then all three kinds are the same, and stand still
// until an entry of the log moves them.
//
// Times of type int64 are milliseconds since the Unix epoch.
package clock

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// Tolerance is how far two kinds of time may differ before the node acts or warns.
	Tolerance = 10 * time.Second
	// closeEnough is how far a machine's clock may be from the majority's and still be used.
	closeEnough = 2 * time.Second
	// agreeTimeout is how long Await waits.
	agreeTimeout = 2 * time.Second
)

// A reading is a time that goes on by the monotonic clock.
type reading struct {
	shown time.Time
	at    time.Time // by time.Now, when the clock showed that time
}

func readingOf(t time.Time) *reading { return &reading{t.Round(0), time.Now()} }

func (r *reading) now() time.Time { return r.shown.Add(time.Since(r.at)) }

// Node has the time that a node believes. Any goroutine may call its methods.
type Node struct {
	machine func() time.Time
	alone   bool
	manual  *atomic.Int64 // the time of a manual clock, or 0 before its log is open; nil: the clock is real

	agreed    atomic.Pointer[reading] // nil until a majority has answered
	hasAgreed chan struct{}           // closed when agreed is set
	mu        sync.Mutex              // held to change known
	known     atomic.Pointer[reading] // latest time in a log of this node; nil: there is none
}

// Alone returns the clock of a single server, which shows the time of its machine. A nil machine
// stands for time.Now.
func Alone(machine func() time.Time) *Node {
	n := Member(machine)
	n.alone = true
	close(n.hasAgreed)
	return n
}

// Manual returns the clock of a single server that shows the time of its log's last entry. A new
// log begins at the present.
func Manual() *Node {
	millis, start := new(atomic.Int64), time.Now().UnixMilli()
	n := Alone(func() time.Time { return time.UnixMilli(cmp.Or(millis.Load(), start)) })
	n.manual = millis
	return n
}

// IsManual reports whether the function Manual has made the clock.
func (n *Node) IsManual() bool { return n.manual != nil }

// Member returns the clock of a node of a cluster. The caller regularly calls Agree.
func Member(machine func() time.Time) *Node {
	if machine == nil {
		machine = time.Now
	}
	return &Node{machine: machine, hasAgreed: make(chan struct{})}
}

// Now returns the node's time. Until a majority has answered, a node of a cluster does not go
// beyond the time of its logs: to be late deletes nothing.
func (n *Node) Now() time.Time {
	if agreed := n.agreed.Load(); agreed != nil {
		return agreed.now()
	}
	now := n.Machine()
	if known := n.known.Load(); known != nil && known.now().Before(now) {
		return known.now()
	}
	return now
}

// Machine returns the time of the machine.
func (n *Node) Machine() time.Time { return n.machine().Round(0) }

// Offset returns how far the machine's clock is ahead of the majority's, or 0 if that is unknown.
func (n *Node) Offset() time.Duration {
	if agreed := n.agreed.Load(); agreed != nil {
		return n.Machine().Sub(agreed.now())
	}
	return 0
}

// Agreed reports whether Now no longer guesses.
func (n *Node) Agreed() bool { return n.alone || n.agreed.Load() != nil }

// Await waits until Agreed is true, but not for long: a node without a majority goes on.
func (n *Node) Await(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, agreeTimeout)
	defer cancel()
	select {
	case <-n.hasAgreed:
	case <-ctx.Done():
	}
}

// saw notes the time of an entry of a log.
func (n *Node) saw(millis int64) {
	if n.manual != nil {
		n.manual.Store(millis)
	}
	if millis == 0 || n.Agreed() {
		return
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if known, t := n.known.Load(), time.UnixMilli(millis); known == nil || t.After(known.now()) {
		n.known.Store(readingOf(t))
	}
}

// A Sample is what a node answers when another one asks for its time.
type Sample struct {
	Machine int64 `json:"machine"`
	Agreed  int64 `json:"agreed,omitempty"` // 0: no majority has answered this node yet
	// At is the moment of the sample, by time.Now of the node that has asked.
	At time.Time `json:"-"`
}

// Sample returns the present times of this node.
func (n *Node) Sample() Sample {
	s := Sample{Machine: n.Machine().UnixMilli(), At: time.Now()}
	if agreed := n.agreed.Load(); agreed != nil {
		s.Agreed = agreed.now().UnixMilli()
	}
	return s
}

// Agree sets the node's time from the samples of those voters that have answered. It does nothing
// unless they are a majority. Only one goroutine may call it.
//
// The time is never ahead of a majority of the clocks, and never behind a majority. If
// all of an odd number of voters answer, that is their median. Otherwise it may leave a range, for
// example between two nodes that disagree. Within this range the node keeps its time, so one wrong
// clock moves nothing.
func (n *Node) Agree(samples []Sample, voters int) {
	majority := voters/2 + 1
	if len(samples) < majority {
		return
	}
	var machines, agreed []time.Time
	for _, s := range samples {
		age := time.Since(s.At)
		machines = append(machines, time.UnixMilli(s.Machine).Add(age))
		if s.Agreed != 0 {
			agreed = append(agreed, time.UnixMilli(s.Agreed).Add(age))
		}
	}
	slices.SortFunc(machines, time.Time.Compare)
	possible := machines[len(machines)-majority : majority]
	earliest, latest := possible[0], possible[len(possible)-1]

	before := n.agreed.Load()
	var t time.Time
	switch {
	case before != nil:
		t = before.now()
	case len(agreed) > 0:
		t = slices.MinFunc(agreed, time.Time.Compare)
	default:
		t = n.firstPlausible(possible)
	}
	if t.Before(earliest) {
		t = earliest
	} else if t.After(latest) {
		t = latest
	}
	if own := n.Machine(); own.Sub(t).Abs() <= closeEnough {
		t = own
	}
	n.agreed.Store(readingOf(t))
	if before == nil {
		close(n.hasAgreed)
	}
}

// firstPlausible returns the first of the sorted times that is not before the time of the logs. If
// all are, the logs are wrong, and it returns the first.
func (n *Node) firstPlausible(times []time.Time) time.Time {
	known := n.known.Load()
	i := slices.IndexFunc(times, func(t time.Time) bool { return known == nil || known.now().Sub(t) <= Tolerance })
	return times[max(i, 0)]
}
