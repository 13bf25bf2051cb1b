package crash

import (
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/vectord/vectord/internal/testutil"
)

// leads matches the metric for a group that a node leads. The cluster's own group has no number.
var leads = regexp.MustCompile(`(?m)^vectord_raft_leader\{shard="(\d*)"\} 1$`)

// allLed waits until running nodes lead the given number of groups, and returns how long that took.
func (c *cluster) allLed(groups int) time.Duration {
	c.t.Helper()
	began := time.Now()
	testutil.Eventually(c.t, fmt.Sprintf("leaders of %d groups", groups), func() bool {
		led := map[string]bool{}
		for _, m := range c.members {
			if !m.running() {
				continue
			}
			text, err := m.api.metrics()
			if err != nil {
				c.t.Fatalf("metrics of node %d: %v", m.number, err)
			}
			for _, group := range leads.FindAllStringSubmatch(text, -1) {
				led[group[1]] = true
			}
		}
		return len(led) == groups
	})
	return time.Since(began)
}

// TestLongClusterFault52ManyGroups kills a node that leads a third of many groups, under load. Each
// group must get a new leader and lose nothing. CLUSTER_SHARDS sets the number of groups.
func TestLongClusterFault52ManyGroups(t *testing.T) {
	testutil.Long(t)
	c := newCluster(t)
	shards := int(number(t, "CLUSTER_SHARDS", 16))
	c.placement = object{"shard_number": shards, "replication_factor": clusterNodes}
	l := c.load()
	var took []time.Duration
	for round := range clusterRounds(t, 1) {
		c.allLed(shards + 1)
		l.rest(restWrites)
		killed := c.members[round%clusterNodes]
		killed.kill()
		took = append(took, c.allLed(shards+1).Round(time.Millisecond))
		l.mark()
		killed.start(true)
		c.whole()
	}
	l.finish()
	t.Logf("from the death of a node until each of %d groups had a leader: %v", shards+1, took)
}

// TestLongClusterFault53MovedGroup moves copies of all shards between nodes under load.
func TestLongClusterFault53MovedGroup(t *testing.T) {
	testutil.Long(t)
	const shards = 3
	c := newCluster(t)
	c.placement = object{"shard_number": shards, "replication_factor": clusterNodes - 1}
	l := c.load()
	var took []time.Duration
	for range clusterRounds(t, 2) {
		l.rest(restWrites)
		began := time.Now()
		var to [shards]*member
		for shard := range to {
			var from uint64
			from, to[shard] = c.moving(shard)
			l.pick(c.random).insist(http.MethodPost, "/collections/"+collection+"/cluster",
				object{"move_shard": object{"shard_id": shard, "from_peer_id": from, "to_peer_id": to[shard].id}},
				nil, http.StatusBadRequest)
		}
		for shard, m := range to {
			testutil.Eventually(t, fmt.Sprintf("shard %d to move to node %d", shard, m.id), func() bool {
				nodes := c.keepers(shard)
				return len(nodes) == clusterNodes-1 && slices.Contains(nodes, m.id)
			})
		}
		l.mark()
		took = append(took, time.Since(began).Round(time.Millisecond))
	}
	l.finish()
	t.Logf("until %d groups had moved: %v", shards, took)
}

// TestLongClusterFault54Resharded changes the number of shards under load, and kills a node
// meanwhile.
func TestLongClusterFault54Resharded(t *testing.T) {
	testutil.Long(t)
	c := newCluster(t)
	c.placement = object{"shard_number": 2, "replication_factor": clusterNodes}
	l := c.load()
	const path = "/collections/" + collection + "/cluster"
	var took []time.Duration
	for round := range clusterRounds(t, 2) {
		l.rest(restWrites)
		began, shards := time.Now(), 3+round%2
		l.pick(c.random).insist(http.MethodPost, path, object{"reshard": object{"shard_number": shards}},
			nil, http.StatusConflict)
		killed := c.members[c.random.IntN(clusterNodes)]
		killed.kill()
		l.rest(restWrites)
		killed.start(true)
		c.whole()
		testutil.Eventually(t, fmt.Sprintf("%d shards", shards), func() bool {
			var now struct {
				Shards     int     `json:"shard_count"`
				Resharding *object `json:"resharding"`
			}
			c.members[0].insist(http.MethodGet, path, nil, &now)
			return now.Shards == shards && now.Resharding == nil
		})
		l.versionsRenewed()
		l.mark()
		took = append(took, time.Since(began).Round(time.Millisecond))
	}
	l.rest(restWrites)
	l.finish()
	t.Logf("until the numbers of shards had changed: %v", took)
}

// moving returns one of the nodes that keep a shard, and the node that does not.
func (c *cluster) moving(shard int) (from uint64, to *member) {
	c.t.Helper()
	keepers := c.keepers(shard)
	i := slices.IndexFunc(c.members, func(m *member) bool { return !slices.Contains(keepers, m.id) })
	if i < 0 || len(keepers) != clusterNodes-1 {
		c.t.Fatalf("shard %d is on %v", shard, keepers)
	}
	return keepers[c.random.IntN(len(keepers))], c.members[i]
}

// keepers returns the members of a shard's group, including those that have not caught up yet.
func (c *cluster) keepers(shard int) (nodes []uint64) {
	c.t.Helper()
	type shardCopy struct {
		Shard int    `json:"shard_id"`
		Peer  uint64 `json:"peer_id"`
	}
	var found struct {
		Peer   uint64      `json:"peer_id"`
		Local  []shardCopy `json:"local_shards"`
		Remote []shardCopy `json:"remote_shards"`
	}
	c.members[0].insist(http.MethodGet, fmt.Sprintf("/collections/%s/cluster", collection), nil, &found)
	for _, s := range found.Local {
		s.Peer = found.Peer
		found.Remote = append(found.Remote, s)
	}
	for _, s := range found.Remote {
		if s.Shard == shard {
			nodes = append(nodes, s.Peer)
		}
	}
	return nodes
}
