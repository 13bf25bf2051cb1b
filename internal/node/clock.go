package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/internal/clock"
	"github.com/vectord/vectord/internal/replica"
	"github.com/vectord/vectord/replication/group"
	"github.com/vectord/vectord/replication/transport"
)

const (
	// clockLook is how often a node asks the voters for their time. Until a majority has answered,
	// it asks after each firstClockLook.
	clockLook      = 2 * time.Second
	firstClockLook = 100 * time.Millisecond
)

// followClocks is the goroutine that makes this node's time follow the majority.
func (k *cluster) followClocks() {
	for warned := false; ; {
		k.askClocks()
		offset := k.clock.Offset()
		wrong := offset.Abs() > clock.Tolerance
		if wrong && !warned {
			k.logger.Warn("the clock of this machine is wrong, so the node uses the time of the majority",
				"ahead", offset.Round(time.Second))
		}
		warned = wrong
		pause := clockLook
		if !k.clock.Agreed() {
			pause = firstClockLook
		}
		select {
		case <-time.After(pause):
		case <-k.stop.Done():
			return
		}
	}
}

// askClocks asks all voters for their time. A voter with an older program cannot answer, and does
// not count.
func (k *cluster) askClocks() {
	members, err := k.group.Members()
	if err != nil {
		return
	}
	var mu sync.Mutex // guards the next two variables
	var samples []clock.Sample
	voters := 0
	var asked sync.WaitGroup
	for _, m := range members {
		if !m.Voter {
			continue
		}
		asked.Go(func() {
			s, err := k.askClock(m)
			mu.Lock()
			defer mu.Unlock()
			if err == nil {
				samples = append(samples, s)
			}
			if vectord.KindOf(err) != vectord.KindUnsupported {
				voters++
			}
		})
	}
	asked.Wait()
	k.clock.Agree(samples, voters)
}

func (k *cluster) askClock(m group.Member) (s clock.Sample, err error) {
	if m.ID == strconv.FormatUint(k.id, 10) {
		return k.clock.Sample(), nil
	}
	ctx, cancel := context.WithTimeout(k.stop, infoPatience)
	defer cancel()
	sent := time.Now()
	answer, err := k.transport.Call(ctx, transport.At(m.ID, m.Address), methodClock, nil)
	if err == nil {
		err = json.Unmarshal(answer, &s)
	}
	s.At = sent.Add(time.Since(sent) / 2)
	return s, err
}

// serveClock lets other nodes ask for this node's time, and change the time of its logs.
func (k *cluster) serveClock(main *replica.Replica, metrics prometheus.Registerer) {
	k.transport.Handle(methodClock, func(context.Context, string, []byte) ([]byte, error) {
		return json.Marshal(k.clock.Sample())
	})
	k.transport.Handle(methodSetTime, func(ctx context.Context, _ string, action []byte) ([]byte, error) {
		logs, err := k.setOwnTime(ctx, main, string(action))
		return strconv.AppendInt(nil, int64(logs), 10), err
	})
	if metrics != nil {
		metrics.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "vectord_clock_offset_seconds",
			Help: "How far the clock of this machine is ahead of the majority's; negative if it is behind."},
			func() float64 { return k.clock.Offset().Seconds() }))
	}
}

// Now returns the time by which tokens expire: the majority's if it is known, otherwise the
// machine's.
func (n *Node) Now() time.Time {
	if n.cluster != nil && n.cluster.clock.Agreed() {
		return n.cluster.clock.Now()
	}
	return time.Now()
}

// timeActions are what operators can do to the time of a log, by the body of methodSetTime.
var timeActions = map[string]func(*replica.Replica, context.Context) (changed bool, err error){
	"repair":  (*replica.Replica).RepairTime,
	"confirm": (*replica.Replica).ConfirmTime,
}

// RepairTime takes every log whose time is in the future back to the present. It returns the number
// of these logs.
func (n *Node) RepairTime(ctx context.Context) (logs int, err error) { return n.setTime(ctx, "repair") }

// ConfirmTime ends the hold in every log whose time has jumped. It returns how many there were.
func (n *Node) ConfirmTime(ctx context.Context) (logs int, err error) {
	return n.setTime(ctx, "confirm")
}

// setTime has each node apply an action to its replicas. Only a log's first replica changes it.
func (n *Node) setTime(ctx context.Context, action string) (logs int, err error) {
	k := n.cluster
	switch {
	case n.replica.Ledger != nil:
		return 0, vectord.Errorf(vectord.KindInvalid, "the members of a ledger agree on its time, so no member can change it")
	case k == nil:
		changed, err := timeActions[action](n.replica, ctx)
		if changed {
			logs++
		}
		return logs, err
	}
	members, err := k.group.Members()
	if err != nil {
		return 0, err
	}
	var failed error
	for _, m := range members {
		changed, err := k.setTimeAt(ctx, m, n.replica, action)
		if logs += changed; err != nil && failed == nil {
			failed = fmt.Errorf("node %s: %w", m.ID, err)
			if errors.Is(err, transport.ErrUnreachable) && vectord.KindOf(err) == vectord.KindUnsupported {
				failed = vectord.Refuse(vectord.KindUnsupported, vectord.CodeUpgrade,
					"node %s runs a version that cannot change the time: upgrade it, and repeat this", m.ID)
			} else if errors.Is(err, transport.ErrUnreachable) {
				failed = vectord.Errorf(vectord.KindClosed,
					"node %s does not answer, so logs that only this node has are unchanged: repeat this when it is back", m.ID)
			}
		}
	}
	return logs, failed
}

func (k *cluster) setTimeAt(ctx context.Context, m group.Member, main *replica.Replica, action string) (int, error) {
	if m.ID == strconv.FormatUint(k.id, 10) {
		return k.setOwnTime(ctx, main, action)
	}
	answer, err := k.transport.Call(ctx, transport.At(m.ID, m.Address), methodSetTime, []byte(action))
	if err != nil {
		return 0, err
	}
	return strconv.Atoi(string(answer))
}

// setOwnTime applies an action to all replicas of this node, and returns the first error.
func (k *cluster) setOwnTime(ctx context.Context, main *replica.Replica, action string) (logs int, failed error) {
	act := timeActions[action]
	if act == nil {
		return 0, vectord.Errorf(vectord.KindUnsupported, "this node cannot %q the time", action)
	}
	one := func(r *replica.Replica) {
		changed, err := act(r, ctx)
		if changed {
			logs++
		}
		if failed == nil {
			failed = err
		}
	}
	one(main)
	k.shards.EachOpen(one)
	return logs, failed
}
