package node

import (
	"slices"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/logversion"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/node/internal/replica"
	"github.com/vectord/vectord/server"
)

// TestMigrationInCluster checks that all replicas of the cluster's log and of a team's migrate
// their data when the version rises, and not before.
func TestMigrationInCluster(t *testing.T) {
	virtual(t, func(t *testing.T) {
		var nodes []*clusterNode
		var join []string
		for range 3 {
			c := describeNode(t, join...)
			c.configure = func(c *Config) { c.newestVersion = logversion.First }
			nodes = append(nodes, c.run())
			join = []string{nodes[0].address()}
		}
		for _, c := range nodes {
			votes(t, c, len(nodes))
		}

		teams, _ := nodes[0].get().Teams()
		testutil.Must(t, teams.Create(t.Context(), "team", 3))
		ofTeam, done := ledTasks(t, "team", nodes[0].get(), nodes[1].get(), nodes[2].get())
		storeIncompleteExample(t, ofTeam)
		done()
		storeIncompleteExample(t, leaderOf(t, nodes).get().Scheduler())

		for _, c := range nodes {
			for _, other := range nodes {
				other.awaitExamples(1)
			}
			c.shut()
			c.cluster.UpgradeWait, c.configure = 200*time.Millisecond, nil
			c.start()
			awaitReady(t, c)
		}
		for _, c := range nodes {
			c.awaitExamples(2)
		}
	})
}

// storeIncompleteExample stores an example that the migration copies for the capability of its
// agent.
func storeIncompleteExample(t *testing.T, s server.Scheduler) {
	agent := api.AgentConfig{Queues: []string{"q"}}
	testutil.Must(t, s.Agents().Register(t.Context(), "a", agent))

	example := api.RoutingExample{TaskID: api.TaskID{1}, Text: "text", Source: api.ExampleReassigned, TradeID: 1, AgentID: "a", LearnedAt: 1}
	testutil.Must(t, testutil.ErrOf(s.Router().RestoreExamples(t.Context(), "q", []api.RoutingExample{example})))

	agent.Capabilities = []string{"acme"}
	testutil.Must(t, s.Agents().Register(t.Context(), "a", agent))
}

// awaitExamples waits until the node's replicas of the cluster and of a team have so many examples.
func (c *clusterNode) awaitExamples(want int) {
	c.t.Helper()
	testutil.Eventually(c.t, "the examples of both replicas", func() bool {
		var counts []int
		count := func(r *replica.Replica) {
			examples, _ := r.Scheduler.Router().Examples(background, "q", 0) // the queue may be missing yet
			counts = append(counts, len(examples))
		}
		count(c.get().replica)
		c.get().cluster.Shards().EachOpen(count)
		return slices.Equal(counts, []int{want, want})
	})
}
