package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/clock"
	"github.com/vectord/vectord/internal/effect"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/node/internal/replica"
	"github.com/vectord/vectord/replication/raftgroup"
	"github.com/vectord/vectord/replication/transport"
)

const (
	// clockInterval is how often a node asks the voters for their time. Until a majority has
	// answered, it asks after each firstClockInterval.
	clockInterval      = 2 * time.Second
	firstClockInterval = 100 * time.Millisecond
)

// followClocks is the goroutine that makes this node's time follow the majority.
func (m *Member) followClocks() {
	for warned := false; ; {
		m.askClocks()
		offset := m.clock.Offset()
		wrong := offset.Abs() > clock.Tolerance
		if wrong && !warned {
			m.logger.Warn("the clock of this machine is wrong, so the node uses the time of the majority",
				"ahead", offset.Round(time.Second))
		}
		warned = wrong
		interval := clockInterval
		if !m.clock.Agreed() {
			interval = firstClockInterval
		}
		if service.Sleep(m.stop, interval) != nil {
			return
		}
	}
}

// askClocks asks all voters for their time.
func (m *Member) askClocks() {
	members, err := m.group.Members()
	if err != nil {
		return
	}
	var mu sync.Mutex // guards samples
	var samples []clock.Sample
	voters := 0
	var asked service.WaitGroup
	for _, peer := range members {
		if !peer.Voter {
			continue
		}
		voters++
		asked.Go(func() {
			s, err := m.askClock(peer)
			mu.Lock()
			defer mu.Unlock()
			if err == nil {
				samples = append(samples, s)
			}
		})
	}
	asked.Wait()
	m.clock.Agree(samples, voters)
}

func (m *Member) askClock(peer raftgroup.Member) (s clock.Sample, err error) {
	if peer.ID == m.raftID {
		return m.clock.Sample(), nil
	}
	ctx, cancel := context.WithTimeout(m.stop, statusTimeout)
	defer cancel()
	sent := time.Now()
	response, err := m.transport.Call(ctx, transport.At(peer.ID, peer.Address), methodClock, nil)
	if err == nil {
		err = json.Unmarshal(response, &s)
	}
	s.At = sent.Add(time.Since(sent) / 2)
	return s, err
}

// serveClock lets other nodes ask for this node's time, and change the time of its logs.
func (m *Member) serveClock(metrics prometheus.Registerer) {
	m.transport.Handle(methodClock, func(context.Context, string, []byte) ([]byte, error) {
		return json.Marshal(m.clock.Sample())
	})
	m.transport.Handle(methodSetTime, func(ctx context.Context, _ string, action []byte) ([]byte, error) {
		logs, err := m.setOwnTime(ctx, TimeAction(action))
		return strconv.AppendInt(nil, int64(logs), 10), err
	})
	if metrics != nil {
		metrics.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "vectord_clock_offset_seconds",
			Help: "How far the clock of this machine is ahead of the majority's; negative if it is behind."},
			func() float64 { return m.clock.Offset().Seconds() }))
	}
}

// TimeAction is what an operator can do to the time of a log. It is the body of methodSetTime.
type TimeAction string

// The actions, which are described at the methods of replica.Replica with the same names.
const (
	RepairTime  TimeAction = "repair"
	ConfirmTime TimeAction = "confirm"
)

// Apply applies the action to the log of a replica.
func (a TimeAction) Apply(ctx context.Context, r *replica.Replica) (changed bool, err error) {
	switch a {
	case RepairTime:
		return r.RepairTime(ctx)
	case ConfirmTime:
		return r.ConfirmTime(ctx)
	}
	return false, api.Errorf(api.KindUnsupported, "this node cannot %q the time", a)
}

// SetTime has each node apply an action to its replicas, and returns the number of changed logs.
// Only a log's first replica changes it.
func (m *Member) SetTime(ctx context.Context, action TimeAction) (logs int, err error) {
	members, err := m.group.Members()
	if err != nil {
		return 0, err
	}
	var failed error
	for _, peer := range members {
		changed, err := m.setTimeAt(ctx, peer, action)
		logs += changed
		if changed > 0 {
			effect.Note(ctx, nil)
		}
		if err != nil && failed == nil {
			failed = fmt.Errorf("node %s: %w", peer.ID, err)
			if errors.Is(err, transport.ErrUnreachable) {
				failed = effect.Unfinished(api.KindClosed,
					"node %s does not answer, so logs that only this node has are unchanged: repeat this when it is back", peer.ID)
			}
		}
	}
	return logs, failed
}

func (m *Member) setTimeAt(ctx context.Context, peer raftgroup.Member, action TimeAction) (int, error) {
	if peer.ID == m.raftID {
		return m.setOwnTime(ctx, action)
	}
	response, err := m.transport.Call(ctx, transport.At(peer.ID, peer.Address), methodSetTime, []byte(action))
	if err != nil {
		return 0, err
	}
	return strconv.Atoi(string(response))
}

// setOwnTime applies an action to all replicas of this node, and returns the first error.
func (m *Member) setOwnTime(ctx context.Context, action TimeAction) (logs int, failed error) {
	one := func(r *replica.Replica) {
		changed, err := action.Apply(ctx, r)
		if changed {
			logs++
		}
		if failed == nil {
			failed = err
		}
	}
	one(m.main)
	m.shards.EachOpen(one)
	return logs, failed
}
