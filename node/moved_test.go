package node

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
)

// TestAllAddressesChange starts all nodes of a cluster at other addresses, as after a move to
// another network. The list of members has only the old addresses.
func TestAllAddressesChange(t *testing.T) {
	f := func(what string, address func(nodes []*clusterNode, i int) string) {
		t.Run(what, func(t *testing.T) {
			virtual(t, func(t *testing.T) {
				nodes := newTestCluster(t, 3)
				placement := createDistributed(t, nodes[0], 2, 2)
				for i, p := range placement {
					fill(t, nodes[2], p, 50+i)
				}
				for _, c := range nodes {
					c.shut()
				}
				var now []string
				for i := range nodes {
					now = append(now, address(nodes, i))
				}
				for i, c := range nodes {
					c.cluster.Listen, c.cluster.Join = now[i], slices.Delete(slices.Clone(now), i, i+1)
				}
				for _, c := range nodes {
					c.start()
				}
				for i, c := range nodes {
					testutil.Eventually(t, fmt.Sprintf("node %d has the new addresses", i), func() bool {
						peers, err := c.get().Membership().Peers(t.Context())
						return err == nil && !slices.ContainsFunc(nodes, func(c *clusterNode) bool {
							return !slices.ContainsFunc(peers, func(p api.Peer) bool {
								return p.ID == c.get().Membership().Self() && p.Alive && p.Address == c.address()
							})
						})
					})
				}
				for i, p := range placement {
					for _, c := range nodes {
						has(t, c, p, 50+i)
					}
				}
				create(t, nodes[1].get().Engine(), "d", 2)
			})
		})
	}
	f("new addresses", func(_ []*clusterNode, i int) string { return fmt.Sprint("127.0.0.1:", 20_000+i) })
	f("exchanged addresses", func(nodes []*clusterNode, i int) string { return nodes[(i+1)%len(nodes)].address() })
}

// TestTwoCopiesOfANode starts a copy of a node's data directory while the node itself runs. The
// copy must not take its place.
func TestTwoCopiesOfANode(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes := newTestCluster(t, 3)
		node := nodes[2]
		node.shut()
		second := describeNode(t, nodes[0].address())
		if err := copyDir(second.dir, node.dir); err != nil {
			t.Fatal(err)
		}
		node.start()
		votes(t, nodes[0], 3)
		second.mayEnd = true
		second.run()
		testutil.Eventually(t, "the copy says what is wrong", func() bool {
			return strings.Contains(second.output.String(), "a server with a copy of the same data directory runs at "+node.address())
		})
		time.Sleep(time.Minute) // in virtual time
		peers, err := nodes[0].get().Membership().Peers(t.Context())
		if err != nil || !slices.ContainsFunc(peers, func(p api.Peer) bool { return p.Address == node.address() }) {
			t.Errorf("the members are %+v: %v", peers, err)
		}
		if err := node.get().Membership().CaughtUp(); err != nil {
			t.Error(err)
		}
	})
}
