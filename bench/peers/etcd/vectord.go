package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/bench/nodes"
)

// vectord is the store that keeps texts in the payloads of points.
type vectord struct{}

const (
	plainPath       = "/collections/plain"
	distributedPath = "/collections/distributed"
	vectors         = `"vectors": {"size": 4, "distance": "Dot"}`
	// distributedPoints is enough for each shard to have some.
	distributedPoints = 30
)

var ready = request{http.MethodGet, "/readyz", ""}

func (vectord) start(ctx context.Context, c *cluster) error {
	secret := rand.Text()
	var join []string
	for range clusterSize {
		listen, advertise, err := c.newPeerAddress()
		if err != nil {
			return err
		}

		flags := []string{"--cluster-listen", listen, "--cluster-advertise", advertise, "--cluster-secret", secret}
		node, err := nodes.NewProcess(c.log, environWithout("VECTORD_"), c.program, c.options.dir, append(flags, join...)...)
		if err != nil {
			return err
		}
		c.nodes = append(c.nodes, node)

		if err := node.Start(); err != nil {
			return err
		}
		if err := await(ctx, settleTimeout, func(ctx context.Context) error { return c.call(ctx, node, ready, nil) }); err != nil {
			return err
		}
		if join == nil {
			join = []string{"--cluster-join", advertise}
		}
	}

	if err := await(ctx, settleTimeout, func(ctx context.Context) error { return healthy(ctx, c) }); err != nil {
		return err
	}
	return c.call(ctx, c.nodes[0], request{http.MethodPut, plainPath, "{" + vectors + "}"}, nil)
}

// healthy returns nil if all nodes vote, and all shards have their copies and a leader.
func healthy(ctx context.Context, c *cluster) error {
	var peers struct{ Result []api.Peer }
	if err := c.call(ctx, c.nodes[0], request{http.MethodGet, "/cluster/peers", ""}, &peers); err != nil {
		return err
	}
	voters := slices.DeleteFunc(peers.Result, func(p api.Peer) bool { return !p.Voter })
	if len(voters) < clusterSize {
		return fmt.Errorf("%d of %d nodes vote", len(voters), clusterSize)
	}

	var health struct{ Result struct{ Healthy bool } }
	if err := c.call(ctx, c.nodes[0], request{http.MethodGet, "/cluster/health", ""}, &health); err != nil {
		return err
	}
	if !health.Result.Healthy {
		return errors.New("the cluster is not healthy")
	}
	return nil
}

func (vectord) put(key int64, text string) request { return upsert(plainPath, point(key, text)) }

func (vectord) has(ctx context.Context, c *cluster, node *nodes.Process, key int64) error {
	if err := c.call(ctx, node, ready, nil); err != nil {
		return err
	}
	return c.call(ctx, node, request{http.MethodGet, fmt.Sprintf("%s/points/%d", plainPath, key), ""}, nil)
}

func (vectord) leads(ctx context.Context, c *cluster, node *nodes.Process) error {
	var status struct {
		Result struct {
			ID   uint64                  `json:"peer_id"`
			Raft struct{ Leader uint64 } `json:"raft_info"`
		}
	}
	if err := c.call(ctx, node, request{http.MethodGet, "/cluster", ""}, &status); err != nil {
		return err
	}

	if status.Result.Raft.Leader != status.Result.ID {
		return errFollows
	}
	return nil
}

func point(id int64, text string) string {
	return fmt.Sprintf(`{"id": %d, "vector": [%d, 1, 2, 3], "payload": {"text": "%s"}}`, id, id, text)
}

func upsert(collectionPath string, points ...string) request {
	body := `{"points": [` + strings.Join(points, ", ") + `]}`
	return request{http.MethodPut, collectionPath + "/points?wait=true", body}
}

// remember stores a new message of a conversation, as the clients' function of this name does.
func remember(c *cluster) request {
	const body = `{"scope": {"user_id": "ada"}, "messages": ["I have read %d books."], "wait_ms": 0}`
	return request{http.MethodPost, "/collections/memories/memories", fmt.Sprintf(body, c.newKey())}
}

// createDistributed creates and fills a collection with a shard for each node, unless it exists.
// Each node has a copy of each shard.
func createDistributed(ctx context.Context, c *cluster) error {
	if err := c.call(ctx, c.nodes[0], request{http.MethodGet, distributedPath, ""}, nil); err == nil {
		return nil
	}

	config := fmt.Sprintf(`{%s, "shard_number": %d, "replication_factor": %d}`, vectors, clusterSize, clusterSize)
	if err := c.call(ctx, c.nodes[0], request{http.MethodPut, distributedPath, config}, nil); err != nil {
		return err
	}
	if err := await(ctx, settleTimeout, func(ctx context.Context) error { return healthy(ctx, c) }); err != nil {
		return err
	}

	points := make([]string, distributedPoints)
	for i := range points {
		points[i] = point(c.newKey(), randomText(pointBytes))
	}
	return c.call(ctx, c.nodes[0], upsert(distributedPath, points...), nil)
}

func shardWrite(c *cluster) request {
	return upsert(distributedPath, point(c.newKey(), randomText(pointBytes)))
}

func shardSearch(*cluster) request {
	return request{http.MethodPost, distributedPath + "/points/query", `{"query": [1, 0, 0, 0]}`}
}
