package scheduler

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/scheduler/internal/commands"
	"github.com/vectord/vectord/scheduler/internal/outbox"
)

// otherLogs are the logs that messages are sent to. They follow the rules of engine.DB.Receive.
// Some of their responses are lost, and deliveries can arrive again at any later time.
type otherLogs struct {
	rng         *rand.Rand
	last        map[uint32]logentry.MessageID
	got         map[uint32][]logentry.MessageID
	sent        []sentDelivery
	prepare     []logentry.OutboxMessage // written by the next completion
	overlapping map[uint32][]uint32
}

type sentDelivery struct {
	to uint32
	d  logentry.Delivery
}

func (o *otherLogs) PrepareWrites(context.Context, *api.Effects) (logentry.EffectWrites, error) {
	return logentry.EffectWrites{Outbox: o.prepare, Release: func() {}}, nil
}

func (o *otherLogs) Overlapping(_ context.Context, to uint32) ([]uint32, error) {
	return o.overlapping[to], nil
}

func (o *otherLogs) receive(to uint32, d logentry.Delivery) logentry.MessageID {
	if d.After == o.last[to] {
		for i := range d.Messages {
			o.last[to] = d.Messages[i].ID
			o.got[to] = append(o.got[to], d.Messages[i].ID)
		}
	}
	return o.last[to]
}

func (o *otherLogs) Deliver(_ context.Context, to uint32, d logentry.Delivery) (logentry.Delivered, error) {
	o.sent = append(o.sent, sentDelivery{to, d})
	if o.rng.IntN(4) == 0 {
		late := o.sent[o.rng.IntN(len(o.sent))]
		o.receive(late.to, late.d)
	}
	if o.rng.IntN(5) == 0 {
		return logentry.Delivered{}, errors.New("it did not arrive")
	}
	last := o.receive(to, d)
	if o.rng.IntN(5) == 0 {
		return logentry.Delivered{}, errors.New("the answer did not arrive")
	}
	return logentry.Delivered{Last: last}, nil
}

// replicaOf is a scheduler that applies a log shared with other nodes and can fall behind.
type replicaOf struct {
	*harness
	log  *[]logentry.Entry
	seen int
}

func (r *replicaOf) connect(points Points) {
	r.s.log, r.s.o.Points = r, points
}

// Propose implements Log. It first applies all earlier commands of the log.
func (r *replicaOf) Propose(_ context.Context, command []byte) (logentry.Result, error) {
	*r.log = append(*r.log, logentry.Entry{Index: uint64(len(*r.log)) + 1, Time: epoch, Command: slices.Clone(command)})
	return r.follow(len(*r.log))
}

func (r *replicaOf) follow(through int) (last logentry.Result, err error) {
	for ; r.seen < through && err == nil; r.seen++ {
		last, err = r.apply((*r.log)[r.seen])
	}
	return last, err
}

// TestOutboxMessagesTakeEffectOnce runs three nodes that complete tasks and deliver the resulting
// messages at the same time, as if each of them led. Some have only a part of the log, and nodes
// restart. Every other log must still get each message exactly once, in the order of the
// completions.
func TestOutboxMessagesTakeEffectOnce(t *testing.T) {
	for seed := range uint64(40) {
		rng := rand.New(rand.NewPCG(seed, 1))
		others := &otherLogs{rng: rng, last: map[uint32]logentry.MessageID{}, got: map[uint32][]logentry.MessageID{}}
		want := map[uint32][]logentry.MessageID{}
		var log []logentry.Entry
		var nodes []*replicaOf
		for range 3 {
			r := &replicaOf{harness: newHarness(t), log: &log}
			r.connect(others)
			nodes = append(nodes, r)
		}
		nodes[0].queue("q", nil)
		nodes[0].agent("a", 1, "q")
		for range 150 {
			r := nodes[rng.IntN(len(nodes))]
			switch rng.IntN(10) {
			case 0:
				r.reopen()
				r.connect(others)
			case 1, 2:
				if _, err := r.follow(r.seen + rng.IntN(len(log)-r.seen+1)); err != nil {
					t.Fatal(err)
				}
			case 3, 4:
				if _, err := r.follow(len(log)); err != nil {
					t.Fatal(err)
				}
				id := logentry.MessageID{byte(len(log)), byte(len(log) >> 8), 1}
				others.prepare = nil
				size := 10
				if seed == 0 && rng.IntN(10) == 0 {
					size = outbox.DeliveryBytes // so large that it is delivered alone
				}
				for to := range uint32(3) {
					if rng.IntN(2) == 0 {
						others.prepare = append(others.prepare,
							logentry.OutboxMessage{ID: id, To: to, Writes: make([]byte, size)})
						want[to] = append(want[to], id)
					}
				}
				r.completeWith(api.Effects{Points: map[string][]api.Point{"c": nil}})
			default:
				// Errors come only from otherLogs and are expected.
				_, _ = r.s.state.outbox.Deliver(t.Context(), uint32(rng.IntN(3)))
			}
		}
		for _, r := range nodes {
			for to := range uint32(3) {
				for more := true; more; {
					if _, err := r.follow(len(log)); err != nil {
						t.Fatal(err)
					}
					more, _ = r.s.state.outbox.Deliver(t.Context(), to)
				}
			}
			if count, size, _ := r.s.state.outbox.Size(r.now); count != 0 || size != 0 {
				t.Errorf("seed %d: %d messages of %d bytes are left", seed, count, size)
			}
		}
		for to := range uint32(3) {
			if !slices.Equal(others.got[to], want[to]) {
				t.Fatalf("seed %d: log %d got %x, want %x", seed, to, others.got[to], want[to])
			}
		}
		rows := nodes[0].rows()
		for _, r := range nodes {
			sameRows(t, r.rows(), rows)
			r.close()
		}
	}
}

// completeWith completes a new task without waiting for the delivery of its messages.
func (h *harness) completeWith(e api.Effects) (api.TaskID, error) {
	h.t.Helper()
	id := h.accepted("q", api.NewTask{})
	held := h.lease("a", 1)
	if len(held) != 1 || held[0].ID != id {
		h.t.Fatalf("leased %v, want %s", held, id)
	}
	c, err := h.s.prepareCall(background, &api.TaskCall{Kind: api.CallComplete, ID: id,
		LeaseID: held[0].LeaseID, Effects: e})
	h.must(err)
	value, err := h.s.propose(background, commands.AppendCalls(nil, []commands.Call{c}))
	h.must(err)
	return id, value.([]api.CallOutcome)[0].Err
}

// TestOutboxOfRestoredLog checks that messages are delivered after a backup was restored. The other
// log may have received earlier messages that the backup does not know.
func TestOutboxOfRestoredLog(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	others := &otherLogs{rng: rand.New(rand.NewPCG(1, 1)), last: map[uint32]logentry.MessageID{7: {9}},
		got: map[uint32][]logentry.MessageID{}}
	h.s.o.Points = others
	h.queue("q", nil)
	h.agent("a", 1, "q")
	others.prepare = []logentry.OutboxMessage{{ID: logentry.MessageID{1}, To: 7}}
	if _, err := h.completeWith(api.Effects{Points: map[string][]api.Point{"c": nil}}); err != nil {
		t.Fatal(err)
	}
	for more := true; more; {
		more, _ = h.s.state.outbox.Deliver(t.Context(), 7) // errors come only from otherLogs and are expected
	}
	if got := others.got[7]; !slices.Equal(got, []logentry.MessageID{{1}}) {
		t.Errorf("the other log got %x", got)
	}
}

// TestFullOutboxRefusesCompletions checks that a completion is refused, and changes nothing, while
// too many messages wait for other logs.
func TestFullOutboxRefusesCompletions(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	others := &otherLogs{}
	h.s.o.Points = others
	h.queue("q", nil)
	h.agent("a", 10, "q")
	effects := api.Effects{Points: map[string][]api.Point{"c": nil}}
	for to := range uint32(outbox.MessagesMax / 2) {
		others.prepare = append(others.prepare, logentry.OutboxMessage{To: to + 1})
	}
	for range 2 {
		if _, err := h.completeWith(effects); err != nil {
			t.Fatal(err)
		}
	}
	id, err := h.completeWith(effects)
	if api.KindOf(err) != api.KindOverloaded {
		t.Errorf("a completion beyond what may wait: %v", err)
	}
	h.wantStatus(id, api.TaskRunning)
}

// deliverAll delivers the messages for a log, until one of them must wait for another log. It needs
// the clock of synctest, which advances only during such a wait.
func (h *harness) deliverAll(to uint32) {
	ctx, cancel := context.WithTimeout(background, time.Second)
	defer cancel()
	for more := true; more && ctx.Err() == nil; {
		more, _ = h.s.state.outbox.Deliver(ctx, to) // otherLogs fails at random
	}
}

// withMessages returns a scheduler with one completion for each list of target logs. The ids of
// their messages count from 1.
func withMessages(t *testing.T, targets ...[]uint32) (*harness, *otherLogs) {
	h := newHarness(t)
	others := &otherLogs{rng: rand.New(rand.NewPCG(1, 1)), last: map[uint32]logentry.MessageID{},
		got: map[uint32][]logentry.MessageID{}}
	h.s.o.Points = others
	h.queue("q", nil)
	h.agent("a", 1, "q")
	for i, logs := range targets {
		others.prepare = nil
		for _, to := range logs {
			others.prepare = append(others.prepare, logentry.OutboxMessage{ID: logentry.MessageID{byte(i + 1)}, To: to})
		}
		_, err := h.completeWith(api.Effects{Points: map[string][]api.Point{"c": nil}})
		h.must(err)
	}
	return h, others
}

// TestAwaitDeliveredIgnoresOtherLogs delivers only one of the two messages of a completion.
func TestAwaitDeliveredIgnoresOtherLogs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, _ := withMessages(t, []uint32{1, 2})
		defer h.close()
		result := make(chan error, 1)
		go func() { result <- h.s.AwaitDelivered(t.Context(), 1) }()
		synctest.Wait()
		h.deliverAll(1)
		if err := <-result; err != nil {
			t.Errorf("the log that has its message: %v", err)
		}
		if err := h.s.AwaitDelivered(t.Context(), 2); api.CodeOf(err) != api.CodeShardUnavailable {
			t.Errorf("the log that lacks its message: %v", err)
		}
	})
}

// TestDeliveryNamesLaterMessages checks that a delivery names the messages that it has no room for.
func TestDeliveryNamesLaterMessages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, others := withMessages(t, []uint32{1})
		defer h.close()
		others.prepare = []logentry.OutboxMessage{{ID: logentry.MessageID{2}, To: 1, Writes: make([]byte, outbox.DeliveryBytes)}}
		_, err := h.completeWith(api.Effects{Points: map[string][]api.Point{"c": nil}})
		h.must(err)
		h.deliverAll(1)
		if d := others.sent[0].d; !d.Later(logentry.MessageID{2}) || d.Later(d.Messages[0].ID) {
			t.Error("the first delivery does not name exactly the second message as later")
		}
	})
}

// TestNoMessageOvertakes delivers to the logs 1 and 2, which lead to the same points. Log 3 is
// dead, and must not hold them up.
func TestNoMessageOvertakes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, others := withMessages(t, []uint32{3}, []uint32{1}, []uint32{2}, []uint32{1, 2}, []uint32{2})
		defer h.close()
		others.overlapping = map[uint32][]uint32{1: {2}, 2: {1}}
		f := func(to uint32, want int) {
			t.Helper()
			h.deliverAll(to)
			if len(others.got[to]) != want {
				t.Fatalf("log %d got %x, want %d messages", to, others.got[to], want)
			}
		}
		f(2, 0)
		f(1, 1)
		f(2, 2) // the messages of one completion do not wait for each other
		f(1, 2)
		f(2, 3)
	})
}
