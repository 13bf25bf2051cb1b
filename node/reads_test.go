package node

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth/token"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/testutil"
)

// sendPlain sends a request without a session, and returns the status and the body of the answer.
func sendPlain(t testing.TB, via *http.Client, key, method, url, body string) string {
	req, _ := http.NewRequestWithContext(t.Context(), method, url, strings.NewReader(body))
	req.Header = http.Header{"Api-Key": {key}, "Content-Type": {"application/json"},
		"Accept": {"application/json, text/event-stream"}}
	resp, err := via.Do(req)
	if err != nil {
		return err.Error()
	}
	defer resp.Body.Close()
	answer, _ := io.ReadAll(resp.Body)
	return fmt.Sprint(resp.StatusCode, " ", string(answer))
}

// TestOwnWritesOnAnyNode makes changes through the leader, and uses each at once on a follower.
func TestOwnWritesOnAnyNode(t *testing.T) {
	t.Parallel()
	nodes := newTestCluster(t, 2)
	if leaderOf(t, nodes) != nodes[0] {
		slices.Reverse(nodes)
	}
	var urls []string
	for _, c := range nodes {
		s, _ := NewServers(c.get(), testSecret, 0)
		urls = append(urls, "http://"+listen(t, s))
	}
	const leader, follower = 0, 1
	key := testSecret
	f := func(node int, method, path, body, want string) {
		t.Helper()
		if got := sendPlain(t, http.DefaultClient, key, method, urls[node]+path, body); !strings.Contains(got, want) {
			t.Errorf("%s %s: got %s, want %s", method, path, got, want)
		}
	}
	const c, ok = "/collections/c", "200 "
	f(leader, "PUT", c, `{"vectors": {"size": 1, "distance": "Dot"}}`, ok)
	f(follower, "PUT", c+"/points", `{"points": [{"id": 1, "vector": [1]}]}`, ok)
	f(leader, "PUT", c+"/points", `{"points": [{"id": 2, "vector": [1]}]}`, ok)
	f(follower, "GET", c+"/points/2", "", ok)
	f(leader, "PUT", c+"/points", `{"points": [{"id": 3, "vector": [1]}]}`, ok)
	f(follower, "POST", c+"/points/delete", `{"filter": {"must": [{"has_id": [3]}]}}`, ok)
	f(leader, "POST", c+"/points/count", `{}`, `"count":2`)
	f(leader, "PUT", c+"/memories", `{"memories": [{"text": "tea", "vector": [1]}]}`, ok)
	f(follower, "POST", c+"/memories/list", `{}`, "tea")
	f(leader, "PUT", "/flags/f", `{"variants": {"on": true}, "default_variant": "on"}`, ok)
	f(follower, "GET", "/flags/f", "", ok)
	f(follower, "PUT", "/collections/d", `{"vectors": {"size": 1, "distance": "Dot"}}`, ok)
	f(follower, "POST", "/mcp", `{"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": {"name": "list_collections"}}`, `"d"`)
	limited, err := token.Sign(testSecret, &token.Claims{Collections: []token.Collection{{Name: "c", Access: token.Read}}})
	testutil.Must(t, err)
	f(leader, "POST", "/collections/aliases", `{"actions": [{"create_alias": {"alias_name": "a", "collection_name": "c"}}]}`, ok)
	key = limited
	f(follower, "GET", "/collections/a/points/2", "", ok)
	f(follower, "GET", "/collections/d", "", "403 ")
}

// echo answers a request with itself.
type echo struct{ waitingServer }

// ServeForwarded implements cluster.ForwardServer.
func (echo) ServeForwarded(_ context.Context, request []byte) ([]byte, error) { return request, nil }

// TestReadsAroundBrokenLink breaks the link between a node and the leader of a shard, which also
// leads the cluster.
func TestReadsAroundBrokenLink(t *testing.T) {
	f := func(copies int, silently bool) {
		t.Run(fmt.Sprint(copies, " copies, silently ", silently), func(t *testing.T) {
			virtual(t, func(t *testing.T) {
				nodes := newTestCluster(t, 3)
				p := createDistributed(t, nodes[0], 1, copies)[0]
				leader := numbered(t, nodes, p.Nodes[0])
				testutil.Eventually(t, "the shard has its planned leader", leadsShard(p, leader))
				if leaderOf(t, nodes) != leader {
					testutil.Must(t, leader.get().Membership().TransferLeadership(t.Context(), p.Nodes[0]))
				}
				other := numbered(t, nodes, p.Nodes[1])
				asked := nodes[slices.IndexFunc(nodes, func(n *clusterNode) bool { return n != leader && n != other })]
				fill(t, asked, p, 5)
				testutil.Must(t, asked.get().Membership().Current(t.Context()))
				asked.net.sever(asked.now.station, leader.now.station, silently)
				for i, most := range []time.Duration{4 * time.Second, 2 * time.Second} { // of virtual time
					fill(t, leader, p, 10+i)
					ctx, cancel := context.WithTimeout(t.Context(), most)
					if n, err := asked.get().Engine().Count(ctx, "c", api.CountRequest{}); n != 10+i || err != nil {
						t.Errorf("%d points, want %d: %v", n, 10+i, err)
					}
					cancel()
				}

				// Without a detour for the log, the node can still call the third one.
				asked.net.impair(other.now.station, asked.now.station, fault{refuses: true})
				time.Sleep(3 * time.Second)
				testutil.Must(t, leader.get().Engine().CreateCollection(t.Context(), "d", api.DefaultCollectionConfig(1, api.Dot)))
				other.get().Membership().SetServer(echo{})
				leader.get().Membership().SetServer(echo{})
				if err := asked.get().Membership().Current(t.Context()); api.CodeOf(err) != api.CodeNotLeader {
					t.Errorf("the node lacks a collection: %v", err)
				}
				if answer, err := asked.get().Membership().Relay(t.Context(), []byte("request")); string(answer) != "request" {
					t.Errorf("relayed: %q, %v", answer, err)
				}
			})
		})
	}
	f(2, true)
	f(2, false)
	f(3, true)
}

// TestShardWithoutLeader stops the leader of a shard with two copies. The other copy answers if it
// knows that it is current, or if the read accepts old data.
func TestShardWithoutLeader(t *testing.T) {
	for _, current := range []bool{true, false} {
		t.Run(fmt.Sprint("current ", current), func(t *testing.T) {
			virtual(t, func(t *testing.T) {
				nodes := newTestCluster(t, 3)
				p := createDistributed(t, nodes[0], 1, 2)[0]
				leader, db := numbered(t, nodes, p.Nodes[0]), without(nodes, p)[0].get().Engine()
				testutil.Eventually(t, "the shard has its planned leader", leadsShard(p, leader))
				fill(t, leader, p, 5)
				if current {
					time.Sleep(time.Second) // of virtual time, in which the follower learns of the commit
				}
				leader.now.station.cut()
				n, err := db.Count(t.Context(), "c", api.CountRequest{})
				if err == nil && n != 5 || err != nil && (current || api.CodeOf(err) != api.CodeShardUnavailable) {
					t.Errorf("%d points: %v", n, err)
				}
				if _, err := db.Count(reqctx.WithStale(t.Context()), "c", api.CountRequest{}); err != nil {
					t.Errorf("stale read: %v", err)
				}
			})
		})
	}
}

// BenchmarkReadConsistency compares default reads with stale ones over HTTP, in a cluster of three
// nodes. The read is the cheapest one, of a single point, so the difference is the cost of the
// check with the leader. The processor time includes the clients and all nodes.
func BenchmarkReadConsistency(b *testing.B) {
	c := newTeamCluster(b, 3)
	leader := slices.Index(c.nodes, leaderOf(b, c.nodes))
	via := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 64}}
	defer via.CloseIdleConnections()
	sendPlain(b, via, "", "PUT", c.urls[0]+"/collections/c", `{"vectors": {"size": 1, "distance": "Dot"}}`)
	sendPlain(b, via, "", "PUT", c.urls[0]+"/collections/c/points", `{"points": [{"id": 1, "vector": [1]}]}`)
	for offset, role := range []string{"leader", "follower"} {
		for _, clients := range []int{1, 32} {
			for _, level := range [][2]string{{"default", ""}, {"stale", "?consistency=stale"}} {
				url := c.urls[(leader+offset)%3] + "/collections/c/points/1" + level[1]
				b.Run(fmt.Sprintf("%s/clients=%d/%s", role, clients, level[0]), func(b *testing.B) {
					var sent atomic.Int64
					var all sync.WaitGroup
					cpu := cpuSeconds(b)
					for range clients {
						all.Go(func() {
							for sent.Add(1) <= int64(b.N) {
								if got := sendPlain(b, via, "", "GET", url, ""); !strings.HasPrefix(got, "200 ") {
									b.Error(got)
									return
								}
							}
						})
					}
					all.Wait()
					b.ReportMetric((cpuSeconds(b)-cpu)*1e6/float64(b.N), "cpu-µs/op")
				})
			}
		}
	}
}
