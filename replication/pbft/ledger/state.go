package ledger

import (
	"fmt"
	"time"

	"github.com/vectord/vectord/replication/pbft"
)

// silentAfter is how long a member may be silent before it counts as absent. Even idle members send
// each other a Status message every pbft.DefaultResendEvery.
const silentAfter = 10 * pbft.DefaultResendEvery

// State is what this member knows about another, or about itself.
type State struct {
	Member
	Self     bool
	Alive    bool   // it has sent something lately
	Primary  bool   // it proposes the order of the commands at the moment
	Evidence []byte // two signed statements that contradict each other; nil: none are known
}

// Members returns the state of all members.
func (l *Log) Members() []State {
	primary := l.cfg.Primary(l.view.Load())
	members := make([]State, len(l.o.Members))
	for i, m := range l.o.Members {
		members[i] = State{Member: m, Self: i == l.o.Self, Alive: l.alive(i), Primary: i == primary}
		if e := l.evidence[i].Load(); e != nil {
			members[i].Evidence = pbft.Append(nil, e)
		}
	}
	return members
}

func (l *Log) alive(member int) bool {
	heard := time.Unix(0, l.network.peers[member].heard.Load())
	return member == l.o.Self || time.Since(heard) < silentAfter
}

// quorum returns how many members must take part in a write.
func (l *Log) quorum() int { return len(l.o.Members) - (len(l.o.Members)-1)/3 }

// Writable returns an error if this member hears from too few others to agree on a write.
func (l *Log) Writable() error {
	alive := 0
	for i := range l.o.Members {
		if l.alive(i) {
			alive++
		}
	}
	if alive < l.quorum() {
		return fmt.Errorf("%d of %d members of the ledger answer, but writes need %d", alive, len(l.o.Members), l.quorum())
	}
	return nil
}
