package cluster

import (
	"context"
	"time"
)

// Index returns the index of the last entry that this node has applied.
func (m *Member) Index() uint64 { return m.group.Index() }

// LogID returns the number of the log to which the result of Index refers.
func (m *Member) LogID() uint32 { return m.db.LogID() }

// Synced returns once this node has everything that was acknowledged before the call, so that a
// read after it is linearizable.
func (m *Member) Synced(ctx context.Context) error { return m.group.Synced(ctx) }

// Current does the same as Synced for the request of a client. It fails with CodeNotLeader if the
// client should ask another node.
func (m *Member) Current(ctx context.Context) error { return m.group.Current(ctx) }

// Try runs a request without a call of Current before it; see raftgroup.Group.Try.
func (m *Member) Try(ctx context.Context, request func(context.Context) error) (done bool, err error) {
	if leader, _ := m.group.Leader(); m.transport.Reaches(leader).Err() != nil {
		return false, nil
	}
	return m.group.Try(ctx, request)
}

// refreshTimeout is how long Refresh may take.
const refreshTimeout = 500 * time.Millisecond

// Refresh does the same as Current if that is possible at once. It is for requests that must also
// be answered without a leader.
func (m *Member) Refresh(ctx context.Context) {
	if leader, _ := m.group.Leader(); leader != "" {
		ctx, cancel := context.WithTimeout(ctx, refreshTimeout)
		defer cancel()
		_ = m.Current(ctx) // the caller goes on with the data of this node
	}
}

// Fresh waits until this node lags behind the leader by at most the duration within.
func (m *Member) Fresh(ctx context.Context, within time.Duration) error {
	return m.group.Fresh(ctx, within)
}

// sessionTimeout is how long Applied waits for an entry before it asks whether the log has it.
const sessionTimeout = 100 * time.Millisecond

// Applied returns once this node has applied the entry at index, or everything that the log has.
// The log may end before a client's index if all nodes were started from older copies of their data
// directories.
func (m *Member) Applied(ctx context.Context, index uint64) error {
	brief, cancel := context.WithTimeout(ctx, sessionTimeout)
	defer cancel()
	if m.group.Applied(brief, index) == nil {
		return nil
	}
	return m.Current(ctx)
}
