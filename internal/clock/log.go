package clock

import (
	"sync"
	"time"
)

const (
	// Heartbeat is the longest time without an entry while a log has a leader.
	Heartbeat = 15 * time.Minute
	// GapMax is the longest normal gap between two entries. A longer one means that the log was
	// down, or that a clock is wrong. Nothing tells these two apart.
	GapMax = time.Hour
	// HoldMax is how long a log keeps expired data after a jump. After a shorter jump, the hold
	// lasts as long as the time that was skipped.
	HoldMax = time.Hour
	// undoWithin is how long after a jump the log goes back by itself if the clock does.
	undoWithin = 24 * time.Hour
)

// A Jump is a step forward of a log's time. It may be a mistake, so it begins a hold: until the
// time Until, the log deletes nothing that has expired. The zero value is no jump.
type Jump struct {
	From  int64 `json:"from"`
	To    int64 `json:"to"`
	Until int64 `json:"until"`
}

// Then returns the jump that counts after another step forward. A step during the hold extends it.
func (j Jump) Then(from, to int64) Jump {
	if j.Holds(from) {
		from = j.From
	}
	return Jump{From: from, To: to, Until: to + min(to-from, HoldMax.Milliseconds())}
}

// Back returns the part of the jump that remains after the log has gone back to a time.
func (j Jump) Back(to int64) Jump {
	if j == (Jump{}) || to-j.From <= GapMax.Milliseconds() || to > j.To {
		return Jump{}
	}
	return Jump{}.Then(j.From, to)
}

// Holds reports whether the hold lasts at a time of the log.
func (j Jump) Holds(now int64) bool { return now < j.Until }

// Undone reports whether the node's time has come back from a recent jump. A time before the jump
// does not count, because the log has seen later ones: then the node's clock is wrong now.
func (j Jump) Undone(node, log int64) bool {
	return log-node > Tolerance.Milliseconds() && node >= j.From-Tolerance.Milliseconds() &&
		log < j.To+undoWithin.Milliseconds()
}

// State is what all replicas of a log know about its time.
type State struct {
	// Offset is added to the time with which the leader has stamped an entry. Stamps never go back,
	// so a log goes back by lowering Offset. That also corrects the entries that are on their way.
	Offset int64 `json:"offset,omitempty"`
	Jump   Jump  `json:"jump,omitzero"` // the last one
	// Rewound is how far the log has gone back, as long as tasks or states are left whose times
	// must follow; otherwise 0.
	Rewound int64 `json:"rewound,omitempty"`
	Manual  bool  `json:"manual,omitempty"` // the log has a manual clock
}

// Log has the time of a log on one node. It goes on from the last entry by the monotonic clock, so
// leases last as long as intended. Any goroutine may call its methods.
type Log struct {
	node *Node

	mu      sync.Mutex // guards the fields below
	steady  *reading
	state   State
	last    int64 // time of the last entry
	leading bool
}

// NewLog returns the clock of a log whose last entry has the given time, 0 if there is none.
func NewLog(node *Node, last int64, s State) *Log {
	node.saw(last)
	return &Log{node: node, steady: readingOf(time.UnixMilli(last)), state: s, last: last}
}

// Now returns the log's time.
func (l *Log) Now() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.now().UnixMilli()
}

func (l *Log) now() time.Time {
	if l.node.IsManual() {
		return l.node.Now()
	}
	now := l.steady.now()
	if l.leading {
		return now
	}
	if node := l.node.Now(); node.After(now) { // the last entry may be old
		return node
	}
	return now
}

// Stamp returns the time to put into a new entry; see State.Offset.
func (l *Log) Stamp() time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	return time.UnixMilli(l.now().UnixMilli() - l.state.Offset)
}

// Lead sets whether this node stamps the entries. A new leader begins with its node's time, or with
// the last entry's if this is later. From then on, only entries make its time jump.
func (l *Log) Lead(leading bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.leading = false
	if leading {
		l.steady, l.leading = readingOf(l.now()), true
	}
}

// Applied notes that an entry with this time has left the given state.
func (l *Log) Applied(at int64, s State) {
	l.node.saw(at)
	l.mu.Lock()
	defer l.mu.Unlock()
	// A follower may have counted further than a leader that has restarted, so it begins again.
	if now, back := l.steady.now(), s.Offset != l.state.Offset; back && l.leading {
		l.steady = readingOf(time.UnixMilli(max(at, now.UnixMilli()+s.Offset-l.state.Offset)))
	} else if back || at > now.UnixMilli() {
		l.steady = readingOf(time.UnixMilli(at))
	}
	l.state, l.last = s, at
}

// State returns the time of the last applied entry, and the state that it has left.
func (l *Log) State() (last int64, s State) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.last, l.state
}

// NodeNow returns the node's time.
func (l *Log) NodeNow() time.Time { return l.node.Now() }

// Ahead returns how far the log's time is ahead of the node's.
func (l *Log) Ahead() time.Duration { return time.UnixMilli(l.Now()).Sub(l.node.Now()) }

// Hold returns how long the hold after a jump still lasts, or 0.
func (l *Log) Hold() time.Duration {
	_, s := l.State()
	return time.Duration(max(s.Jump.Until-l.Now(), 0)) * time.Millisecond
}

// Doubtful reports whether the time has jumped so recently that nothing should be given up because
// of it. That includes a jump of the node's time that has not reached the log yet.
func (l *Log) Doubtful() bool { return l.Hold() > 0 || l.Ahead() < -Tolerance }

// ExpiredBy returns the time up to which expired data may be deleted.
func (l *Log) ExpiredBy() int64 {
	if l.Hold() > 0 {
		return 0
	}
	return min(l.Now(), l.node.Now().UnixMilli())
}
