package raftgroup

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"

	"github.com/vectord/vectord/api"
)

// load runs clients that add elements to the cluster's set until they are stopped.
type load struct {
	t      *testing.T
	cancel context.CancelFunc
	work   sync.WaitGroup

	mu     sync.Mutex
	sent   map[string]error // outcome by element; nil: acknowledged
	errors []error          // errors, except those caused by stop
}

// load starts clients. Each adds one element after the other, through the given nodes in turn.
func (c *cluster) load(clients int, nodes ...*testNode) *load {
	ctx, cancel := context.WithCancel(c.t.Context())
	l := &load{t: c.t, cancel: cancel, sent: map[string]error{}}
	for id := range clients {
		l.work.Go(func() {
			for i := 0; ctx.Err() == nil; i++ {
				l.add(ctx, nodes[(id+i)%len(nodes)], fmt.Sprint(id, "-", i))
			}
		})
	}
	return l
}

func (l *load) add(ctx context.Context, n *testNode, key string) {
	_, err := n.do(ctx, kvCommand{Op: "add", Key: key})
	l.mu.Lock()
	l.sent[key] = err
	if err != nil && ctx.Err() == nil {
		l.errors = append(l.errors, err)
	}
	l.mu.Unlock()
	if err != nil {
		rest(ctx)
	}
}

// rest pauses a client briefly, so that it does not ask a node that refuses at once in a busy loop.
func rest(ctx context.Context) {
	select {
	case <-ctx.Done():
	case <-time.After(5 * time.Millisecond):
	}
}

// acknowledged returns the number of acknowledged additions.
func (l *load) acknowledged() (n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, err := range l.sent {
		n += btoi(err == nil)
	}
	return n
}

// goesOn waits until more additions are acknowledged.
func (l *load) goesOn(c *cluster) {
	c.t.Helper()
	before := l.acknowledged()
	c.eventually("writes are acknowledged again", func() bool { return l.acknowledged() >= before+20 })
}

// stop stops the clients and returns the errors that they saw before.
func (l *load) stop() []error {
	l.cancel()
	l.work.Wait()
	return l.errors
}

// unaware stops the clients and fails the test if any of them saw an error.
func (l *load) unaware() {
	l.t.Helper()
	for i, err := range l.stop() {
		if i < 3 {
			l.t.Errorf("a client saw: %v", err)
		}
	}
}

// check compares the outcomes that clients saw with the final state. An acknowledged element must
// have been added exactly once, a refused one never, and an unknown one at most once.
func (l *load) check(final *kvImage) {
	l.t.Helper()
	acknowledged, refused, unknown := 0, 0, 0
	for key, err := range l.sent {
		times := final.Added[key]
		switch {
		case err == nil:
			acknowledged++
			if times != 1 {
				l.t.Errorf("%s was acknowledged and applied %d times", key, times)
			}
		case open(err):
			unknown++
			if times > 1 {
				l.t.Errorf("%s, of unknown outcome, was applied %d times", key, times)
			}
		default:
			refused++
			if times != 0 {
				l.t.Errorf("%s was refused (%v) and applied %d times", key, err, times)
			}
		}
	}
	if len(final.Added) > len(l.sent) {
		l.t.Errorf("%d were applied, %d sent", len(final.Added), len(l.sent))
	}
	l.t.Logf("%d acknowledged, %d refused, %d unknown", acknowledged, refused, unknown)
}

// open reports whether a failed operation may have taken effect or may still do so.
func open(err error) bool { return api.EffectOf(err) == api.EffectUnknown }

// TestForgottenMemberHasNoVote: a member loses its data and returns at its old address with
// another id. It must get no vote.
func TestForgottenMemberHasNoVote(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newCluster(t, 3, Options{})
		leader := c.leader()
		n, other := c.followers()[0], c.followers()[1]
		n.crash()
		n.tail.Wait()
		n.mu.Lock()
		n.fs, n.logs = vfs.NewCrashableMem(), newMemLogs()
		n.state = newKVState(n.fs, c.random(), nil)
		n.o.ID, n.o.FS = "somebody else", n.fs
		n.mu.Unlock()
		n.start()
		last := leader.must(kvCommand{Op: "put", Key: "k", New: "v"})
		c.eventually("what was lost is there again", func() bool {
			g := n.get()
			return g != nil && g.Index() >= last.Index
		})
		grants := func(to *testNode, term uint64) bool {
			var r raft.RequestVoteResponse
			err := roundTrip(leader.wire, raft.ServerAddress(to.id), &raft.RequestVoteRequest{
				RPCHeader: raft.RPCHeader{ProtocolVersion: 3, ID: []byte(leader.id), Addr: []byte(leader.id)},
				Term:      term, LastLogIndex: 1 << 40, LastLogTerm: term, LeadershipTransfer: true,
			}, nil, &r)
			if err != nil {
				t.Fatal(err)
			}
			return r.Granted
		}
		if grants(n, 1000) {
			t.Error("a node that has forgotten what it acknowledged has a vote")
		}
		if !grants(other, 2000) {
			t.Error("a member has no vote")
		}
	})
}
