package main

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	mathrand "math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/vectord/vectord/bench"
	"github.com/vectord/vectord/bench/nodes"
	"github.com/vectord/vectord/internal/service"
)

const (
	pointBytes  = 100
	manyClients = 16
	// jitterMax is the random part of a pause. It keeps requests out of step with a server's timers.
	jitterMax     = 40 * time.Millisecond
	nearRoundTrip = time.Millisecond

	bulkClients = 12
	bulkBytes   = 200_000

	megabyte = 1_000_000
	// A node gets catchUpFactorMax times the link's time to catch up, but at least catchUpLimitMin.
	catchUpFactorMax = 3
	catchUpLimitMin  = 30 * time.Second
)

// The places of the nodes in a trial.
const (
	leader   = 0
	follower = 1
)

// row is a line of the table.
type row struct {
	group       string // its name in --rows
	title       string
	roundTrip   time.Duration // of its link
	onlyVectord bool
	measure     measure
}

type measure func(context.Context, trial) (result, error)

// trial is a cluster that is ready for the measurement of a row.
type trial struct {
	*cluster
	byRole    []*nodes.Process // the leader first
	roundTrip time.Duration    // as measured
}

// result is a cell of the table. Its detail only appears in the progress messages.
type result struct{ figure, detail string }

// allRows returns the rows in the order of their measurement. The heavy ones come last, because a
// cluster may stay busy after them.
func allRows(o options) []row {
	far := o.roundTrip
	many := fmt.Sprintf(", %d clients", manyClients)
	missed := fmt.Sprintf("a node has missed %d MB, over %d Mbit/s: multiple of the link's time", o.missedMB, o.megabits)

	return []row{
		{"write", "round trips of a point write at the leader", far, false, inRoundTrips(alone(pointWrite, leader))},
		{"write", "round trips of a point write at a follower", far, false, inRoundTrips(alone(pointWrite, follower))},
		{"clients", "round trips of a point write at the leader" + many, far, false, inRoundTrips(together(leader))},
		{"clients", "round trips of a point write at a follower" + many, far, false, inRoundTrips(together(follower))},
		{"remember", "round trips of `remember` at the leader", far, true, inRoundTrips(alone(remember, leader))},
		{"remember", "round trips of `remember` at a follower", far, true, inRoundTrips(alone(remember, follower))},
		{"distributed", "round trips of a write in a distributed collection", far, true, inRoundTrips(distributed(shardWrite))},
		{"distributed", "round trips of a search in a distributed collection", far, true, inRoundTrips(distributed(shardSearch))},
		{"near", "ms of a point write at a follower, 1 ms apart", nearRoundTrip, false, inMillis(alone(pointWrite, follower))},
		{"bulk", "bulk writes, KB for each round trip", far, false, bulk},
		{"catch-up", missed, 0, false, catchUp},
	}
}

// groups returns the names that --rows accepts.
func groups() []string {
	var names []string
	for _, r := range allRows(options{}) {
		names = append(names, r.group)
	}
	return slices.Compact(names)
}

func selectRows(o options) ([]row, error) {
	wanted := strings.Split(o.rows, ",")
	for _, name := range wanted {
		if !slices.Contains(groups(), name) {
			return nil, fmt.Errorf("--rows: %q is unknown, expected some of %s", name, strings.Join(groups(), ","))
		}
	}

	return slices.DeleteFunc(allRows(o), func(r row) bool { return !slices.Contains(wanted, r.group) }), nil
}

// cell measures the row on a cluster. The result is empty if the cluster lacks the feature.
func (r row) cell(ctx context.Context, c *cluster) (result, error) {
	if _, ok := c.store.(vectord); r.onlyVectord && !ok {
		return result{}, nil
	}

	c.network.Shape(nodes.Link{})
	before, err := c.settle(ctx)
	if err != nil {
		return result{}, err
	}

	c.network.Shape(nodes.Link{Delay: r.roundTrip / 2})
	roundTrip, err := c.network.RoundTrip()
	if err != nil {
		return result{}, err
	}

	cell, err := r.measure(ctx, trial{c, before, roundTrip})
	if err != nil {
		return result{}, err
	}

	// The figure of a leader must not come from a node that has become a follower.
	if err := c.store.leads(ctx, c, before[leader]); err != nil {
		cell.figure += " (the leader changed)"
	}
	return cell, nil
}

// sampler returns how long each of its requests took.
type sampler func(context.Context, trial) ([]time.Duration, error)

func inRoundTrips(s sampler) measure {
	return median(s, func(t trial) time.Duration { return t.roundTrip })
}

func inMillis(s sampler) measure {
	return median(s, func(trial) time.Duration { return time.Millisecond })
}

// median measures the median duration of requests, as a multiple of a unit.
func median(s sampler, unit func(trial) time.Duration) measure {
	return func(ctx context.Context, t trial) (result, error) {
		took, err := s(ctx, t)
		if err != nil {
			return result{}, err
		}

		slices.Sort(took)
		middle := took[len(took)/2]
		return result{
			figure: fmt.Sprintf("%.2f", float64(middle)/float64(unit(t))),
			detail: fmt.Sprintf("%.1f to %.1f ms, median %.1f; a round trip takes %.2f ms",
				millis(took[0]), millis(took[len(took)-1]), millis(middle), millis(t.roundTrip)),
		}, nil
	}
}

func pointWrite(c *cluster) request { return c.store.put(c.newKey(), randomText(pointBytes)) }

// alone samples the requests of one client to one node.
func alone(next func(*cluster) request, node int) sampler {
	return func(ctx context.Context, t trial) ([]time.Duration, error) {
		return t.inTurn(ctx, next, t.byRole[node:node+1])
	}
}

// distributed samples requests about a distributed collection at all nodes. Each shard has one
// leader, so two of three requests arrive at a follower of their shard, wherever the leaders are.
func distributed(next func(*cluster) request) sampler {
	return func(ctx context.Context, t trial) ([]time.Duration, error) {
		if err := createDistributed(ctx, t.cluster); err != nil {
			return nil, err
		}
		return t.inTurn(ctx, next, t.byRole)
	}
}

// inTurn sends each request to all the given nodes, one after the other. A pause before each call
// lets the messages of the previous call arrive. The first request warms up and does not count.
func (t trial) inTurn(ctx context.Context, next func(*cluster) request, to []*nodes.Process) ([]time.Duration, error) {
	var took []time.Duration
	for len(took) < len(to)+t.options.requests {
		r := next(t.cluster)

		for _, node := range to {
			if err := service.Sleep(ctx, t.roundTrip+mathrand.N(jitterMax)); err != nil {
				return nil, err
			}

			sent := time.Now()
			if err := t.call(ctx, node, r, nil); err != nil {
				return nil, err
			}
			took = append(took, time.Since(sent))
		}
	}
	return took[len(to):], nil
}

// together samples the point writes of many clients to one node. No client pauses, and its first
// write does not count.
func together(node int) sampler {
	return func(ctx context.Context, t trial) ([]time.Duration, error) {
		took := make([][]time.Duration, manyClients)
		err := bench.Each(ctx, manyClients, manyClients, func(client int) error {
			for i := range 1 + t.options.requests {
				r := pointWrite(t.cluster)

				sent := time.Now()
				if err := t.call(ctx, t.byRole[node], r, nil); err != nil {
					return err
				}
				if i > 0 {
					took[client] = append(took[client], time.Since(sent))
				}
			}
			return nil
		})
		return slices.Concat(took...), err
	}
}

// bulk measures how much the leader takes from several clients that write large values.
func bulk(ctx context.Context, t trial) (result, error) {
	writes := make([]request, bulkClients)
	for i := range writes {
		writes[i] = t.store.put(t.newKey(), randomText(bulkBytes))
	}

	count := bulkClients * t.options.requests
	begin := time.Now()
	err := bench.Each(ctx, bulkClients, count, func(i int) error {
		return t.call(ctx, t.byRole[leader], writes[i%bulkClients], nil)
	})
	if err != nil {
		return result{}, err
	}

	bytesPerSecond := float64(count*bulkBytes) / time.Since(begin).Seconds()
	return result{
		figure: fmt.Sprintf("%.0f", bytesPerSecond*t.roundTrip.Seconds()/1000),
		detail: fmt.Sprintf("%.1f MB/s; a round trip takes %.2f ms", bytesPerSecond/megabyte, millis(t.roundTrip)),
	}, nil
}

// catchUp kills a follower, writes without it, and starts it behind a slow link. It measures the
// time from that start until the follower has the last write.
func catchUp(ctx context.Context, t trial) (result, error) {
	away := t.byRole[follower]
	if err := away.Kill(); err != nil {
		return result{}, err
	}

	var last int64
	for range t.options.missedMB {
		last = t.newKey()
		if err := t.call(ctx, t.byRole[leader], t.store.put(last, randomText(megabyte)), nil); err != nil {
			return result{}, err
		}
	}

	link := nodes.Link{BytesPerSecond: int64(t.options.megabits) * megabyte / 8}
	linkSeconds := float64(t.options.missedMB) * megabyte / float64(link.BytesPerSecond)
	limit := max(time.Duration(catchUpFactorMax*linkSeconds*float64(time.Second)), catchUpLimitMin)
	t.network.Shape(link)

	begin, carried := time.Now(), t.network.Carried()
	if err := away.Start(); err != nil {
		return result{}, err
	}
	err := await(ctx, limit, func(ctx context.Context) error { return t.store.has(ctx, t.cluster, away, last) })
	seconds := time.Since(begin).Seconds()

	cell := result{
		figure: fmt.Sprintf("%.2f", seconds/linkSeconds),
		detail: fmt.Sprintf("the link has carried %d MB in %.1f s", (t.network.Carried()-carried)/megabyte, seconds),
	}
	if errors.Is(err, errTimeout) {
		cell.figure = fmt.Sprintf("not within %.0f", limit.Seconds()/linkSeconds)
		cell.detail += "; " + err.Error()

		// Its transfer would take processor time from the next cluster.
		return cell, away.Kill()
	}
	return cell, err
}

// randomText returns a text of this size that hardly compresses, and needs no escapes in JSON.
func randomText(size int) string {
	random := make([]byte, size)
	_, _ = rand.Read(random) // never fails
	return base64.RawURLEncoding.EncodeToString(random)[:size]
}
