package raftgroup

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// messageBytes limits the entries in one message to a follower. A larger entry goes alone.
// hashicorp/raft itself limits only their number.
const messageBytes = 4 << 20

// split cuts a message into messages that keep to messageBytes.
func split(whole *raft.AppendEntriesRequest) []*raft.AppendEntriesRequest {
	var parts []*raft.AppendEntriesRequest
	rest := whole
	for {
		n := fitting(rest.Entries)
		if n == len(rest.Entries) {
			return append(parts, rest)
		}

		part, next, last := *rest, *rest, rest.Entries[n-1]
		part.Entries, part.LeaderCommitIndex = rest.Entries[:n], min(rest.LeaderCommitIndex, last.Index)
		next.Entries, next.PrevLogEntry, next.PrevLogTerm = rest.Entries[n:], last.Index, last.Term
		parts, rest = append(parts, &part), &next
	}
}

// fitting returns how many of the first entries fit in one message.
func fitting(entries []*raft.Log) int {
	bytes := 0
	for i, entry := range entries {
		bytes += len(entry.Data)
		if bytes > messageBytes && i > 0 {
			return i
		}
	}
	return len(entries)
}

// commits tells the pipelines of a leader which entry was committed last.
type commits struct {
	mu          sync.Mutex // guards the fields below
	index, term uint64
	changed     chan struct{} // nil: nobody waits
}

func (c *commits) publish(entry *raft.Log) {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.index, c.term = entry.Index, entry.Term
	if c.changed != nil {
		close(c.changed)
		c.changed = nil
	}
}

// latest returns the last committed entry, and a channel that the next one closes.
func (c *commits) latest() (index, term uint64, changed <-chan struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.changed == nil {
		c.changed = make(chan struct{})
	}
	return c.index, c.term, c.changed
}

// pipeline sends messages to a follower without waiting for the responses. It adds three things to
// the pipeline of hashicorp/raft.
//
// It splits large messages.
//
// It announces each commit at once. A follower answers its clients only after it has applied their
// writes, and Raft would tell it with the next entry or after Options.CommitInterval.
//
// It keeps reading responses when Raft no longer does. After a response that reports a failure,
// Raft stops reading, and the goroutine that sends messages closes the pipeline. But before that,
// it may send more, and raft.NetworkTransport blocks messages while many responses are unread. So
// the goroutine would wait forever, the follower would get nothing more from this leader, and the
// group could not close.
type pipeline struct {
	raft.AppendPipeline
	answered chan raft.AppendFuture
	closed   chan struct{}

	// turn has a value while a goroutine sends, and guards the next field. It is no mutex, because
	// tests in virtual time would stand still.
	turn chan struct{}
	// end is a message without entries that continues the last one. Its commit index is the highest
	// that the follower can use.
	end raft.AppendEntriesRequest
}

// unreadMax is how many responses may be unread. That is plenty: after Raft has stopped reading, it
// sends each further message only with a probability of one half.
const unreadMax = 1024

func newPipeline(inner raft.AppendPipeline) *pipeline {
	return &pipeline{AppendPipeline: inner, answered: make(chan raft.AppendFuture, unreadMax),
		closed: make(chan struct{}), turn: make(chan struct{}, 1)}
}

// AppendEntries implements raft.AppendPipeline.
func (p *pipeline) AppendEntries(args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	p.turn <- struct{}{}
	defer func() { <-p.turn }()

	parts := split(args)
	for _, part := range parts[:len(parts)-1] {
		p.send(part, &raft.AppendEntriesResponse{})
	}
	return p.send(parts[len(parts)-1], resp), nil
}

// send sends one message. The caller has the turn.
//
// If it cannot send the message, it gives Raft a refusal instead of an error. Either makes Raft
// close the pipeline and try again without one. But to log an error, hashicorp/raft would read the
// follower's address without a lock, while Add may be changing it (its issue 681).
func (p *pipeline) send(args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) raft.AppendFuture {
	p.end = *args
	if n := len(args.Entries); n > 0 {
		p.end.Entries, p.end.PrevLogEntry, p.end.PrevLogTerm = nil, args.Entries[n-1].Index, args.Entries[n-1].Term
	}
	p.end.LeaderCommitIndex = min(args.LeaderCommitIndex, p.end.PrevLogEntry)

	f, err := p.AppendPipeline.AppendEntries(args, resp)
	if err == nil {
		return f
	}

	f = unsent{args, time.Now(), err}
	select {
	case p.answered <- f:
	default: // if Raft still reads responses, it gets the refusal of the next message
	}
	return f
}

// announceCommits tells the follower of each commit, until the pipeline closes.
func (p *pipeline) announceCommits(c *commits) {
	for {
		index, term, changed := c.latest()
		p.announce(index, term)

		select {
		case <-changed:
		case <-p.closed:
			return
		}
	}
}

// announce tells the follower that an entry is committed, unless it knows that.
func (p *pipeline) announce(index, term uint64) {
	p.turn <- struct{}{}
	defer func() { <-p.turn }()

	// An entry of a later term may replace the entries that this pipeline has sent.
	next := p.end
	next.LeaderCommitIndex = min(index, next.PrevLogEntry)
	if term == next.Term && next.LeaderCommitIndex > p.end.LeaderCommitIndex {
		p.send(&next, &raft.AppendEntriesResponse{})
	}
}

// read passes the responses on to Raft, until the pipeline closes.
func (p *pipeline) read(accepted func(*raft.AppendEntriesRequest)) {
	for {
		select {
		case f := <-p.AppendPipeline.Consumer():
			if f.Response().Success {
				accepted(f.Request())
			}
			select {
			case p.answered <- f:
			case <-p.closed:
				return
			}
		case <-p.closed:
			return
		}
	}
}

// Consumer implements raft.AppendPipeline.
func (p *pipeline) Consumer() <-chan raft.AppendFuture { return p.answered }

// Close implements raft.AppendPipeline. Raft calls it once.
func (p *pipeline) Close() error {
	close(p.closed)
	return p.AppendPipeline.Close()
}

// unsent is the raft.AppendFuture of a message that could not be sent.
type unsent struct {
	request *raft.AppendEntriesRequest
	start   time.Time
	err     error
}

func (u unsent) Error() error                          { return u.err }
func (u unsent) Start() time.Time                      { return u.start }
func (u unsent) Request() *raft.AppendEntriesRequest   { return u.request }
func (u unsent) Response() *raft.AppendEntriesResponse { return &raft.AppendEntriesResponse{} }
