package cluster

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/health"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/replication/raftgroup"
	"github.com/vectord/vectord/replication/transport"
)

const (
	// reportTimeout is how long a node may take to answer before it counts as unreachable. Making a
	// connection may take that long.
	reportTimeout = 2 * time.Second
	// catchUpTimeout is how long a copy may take to apply what its leader has applied, before it
	// counts as behind. The survey asks again after catchUpBackoff, and doubles that backoff each
	// time.
	catchUpTimeout = time.Second
	catchUpBackoff = 50 * time.Millisecond
)

// Health asks all nodes about their replicas, and returns the health of the cluster. It needs no
// leader, and takes at most reportTimeout and catchUpTimeout together.
func (m *Manager) Health(ctx context.Context) (*health.Cluster, error) {
	begun := time.Now()
	members, err := m.cluster.Members()
	if err != nil {
		return nil, err
	}
	survey := health.Survey{Members: healthMembers(members, true), Reports: map[uint64]health.Report{}}
	first, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	m.collect(first, &survey, func(uint64) bool { return true })
	survey.Begin()
	again, cancel := context.WithTimeout(ctx, catchUpTimeout)
	defer cancel()
	for backoff := catchUpBackoff; again.Err() == nil; backoff *= 2 {
		lagging := survey.Lagging()
		if len(lagging) == 0 {
			break
		}
		if service.Sleep(again, backoff) == nil {
			m.collect(again, &survey, func(node uint64) bool { return slices.Contains(lagging, node) })
		}
	}
	if err := ctx.Err(); err != nil {
		return nil, api.Errorf(api.KindTimeout, "not all nodes have reported their copies: %v", err)
	}
	// Read the catalog last. If this node's copy of it is current, no group is missing then.
	survey.Leaving = slices.Collect(maps.Keys(m.catalog.Leaving()))
	placements, _, err := m.placements()
	if err != nil {
		return nil, err
	}
	for _, p := range placements {
		survey.Placements = append(survey.Placements, health.Placement{ShardPlacement: p.ShardPlacement,
			Collection: p.collection, Index: p.number, New: p.hidden, Team: p.team})
	}
	h := survey.Health()
	m.monitor.note(h, begun)
	return h, nil
}

// collect adds the reports of the wanted members to a survey.
func (m *Manager) collect(ctx context.Context, survey *health.Survey, wanted func(node uint64) bool) {
	var mu sync.Mutex // guards survey.Reports
	var asked service.WaitGroup
	for _, member := range survey.Members {
		if !wanted(member.Node) {
			continue
		}
		asked.Go(func() {
			if report, err := m.reportOf(ctx, member); err == nil {
				mu.Lock()
				defer mu.Unlock()
				survey.Reports[member.Node] = report
			}
		})
	}
	asked.Wait()
}

func (m *Manager) reportOf(ctx context.Context, member health.Member) (report health.Report, err error) {
	if member.Node == m.o.Node {
		return m.report(), nil
	}
	reply, err := m.o.Transport.Call(ctx, transport.At(id(member.Node), member.Address), methodReport, nil)
	if err == nil {
		err = decode(reply, &report)
	}
	return report, err
}

func (m *Manager) handleReport(context.Context, string, []byte) ([]byte, error) {
	if !m.started.Load() {
		return nil, errStarting()
	}
	return encode(nil, m.report())
}

// report describes this node's replicas. It skips a replica that could not be opened.
func (m *Manager) report() health.Report {
	main := describe(m.cluster, true)
	main.CannotCall = nodesOf(m.o.Transport.CannotCall())

	report := health.Report{0: main}
	for _, k := range m.allRunners() {
		if r := k.replica(); r != nil {
			described := describe(r.Group, false)
			described.Unsettled = described.Votes && k.unsettled(r.Group)
			report[k.shard] = described
		} else if k.failure.Load() == nil && k.outdated.Load() == nil {
			report[k.shard] = health.Replica{Opening: true}
		}
	}
	return report
}

func describe(g *raftgroup.Group, withAddresses bool) health.Replica {
	status := g.Status()
	leader, _ := g.Leader()
	r := health.Replica{Votes: g.Votes(), Leading: status.Leading, Leaderless: leader == "", Term: status.Term,
		Applied: status.Applied}
	if r.Leading || r.Leaderless {
		members, err := g.Members()
		if err != nil {
			return health.Replica{Leaderless: true} // it is closing
		}
		r.Members = healthMembers(members, withAddresses)
	}
	return r
}

func healthMembers(members []raftgroup.Member, withAddresses bool) []health.Member {
	all := make([]health.Member, len(members))
	for i, m := range members {
		all[i].Node, all[i].Voter = nodeOf(m.ID), m.Voter
		if withAddresses {
			all[i].Address = m.Address
		}
	}
	return all
}
