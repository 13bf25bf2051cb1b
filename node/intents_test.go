package node

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/internal/testutil"
)

// pointsOf returns n points for the collections c and d, with ids starting at from.
func pointsOf(from, n int, payload string) []api.Point {
	points := make([]api.Point, n)
	for i := range points {
		points[i] = api.Point{ID: api.NumberID(uint64(from + i)),
			Vectors: api.Unnamed([]float32{1, float32(i)}), Payload: []byte(payload)}
	}
	return points
}

// heldTask submits a task and returns it with a lease.
func heldTask(t *testing.T, c *client.Client) api.Task {
	t.Helper()
	if err := c.Agents().Register(t.Context(), "worker", api.AgentConfig{Queues: []string{"q"}, Capacity: 100}); err != nil {
		t.Fatal(err)
	}
	submitted(t, c, 1)
	held, err := c.Tasks().Lease(t.Context(), api.LeaseRequest{AgentID: "worker", MaxTasks: 1, WaitMS: 10_000})
	if err != nil || len(held) != 1 {
		t.Fatal(held, err)
	}
	return held[0]
}

// TestCompletionsWriteToOtherLogs completes tasks of a team and of the cluster over HTTP. Their
// points go to collections whose shards have other logs. The points must be there when the answer
// arrives, or soon afterwards if the answer says that they are pending.
func TestCompletionsWriteToOtherLogs(t *testing.T) {
	t.Parallel()
	c := newTeamCluster(t, 3)
	createDistributed(t, c.nodes[0], 3, 2)
	if err := c.nodes[1].get().Engine().CreateCollection(t.Context(), "d", api.DefaultCollectionConfig(2, api.Dot)); err != nil {
		t.Fatal(err)
	}
	c.create(t, "a", 3)
	for i, by := range []*client.Client{c.by(t, c.nodes[2], "a"), rootClient(t, c.urls[1])} {
		task := heldTask(t, by)
		complete := api.TaskCall{Kind: api.CallComplete, ID: task.ID, LeaseID: task.LeaseID,
			Result: []byte(`1`), Effects: api.Effects{
				Points: map[string][]api.Point{"c": pointsOf(100*i, 10, `{}`), "d": pointsOf(100*i, 5, `{}`)},
				Tasks:  map[string][]api.NewTask{"next": {{}}}}}
		wrong := complete
		wrong.Effects.Points = map[string][]api.Point{"c": {{ID: api.NumberID(1),
			Vectors: api.Unnamed([]float32{1})}}}
		if outcome, err := by.Tasks().CallOne(t.Context(), wrong); err == nil && outcome.Err == nil {
			t.Error("a vector that the collection does not keep was taken")
		}
		outcome, err := by.Tasks().CallOne(t.Context(), complete)
		if err != nil || outcome.Err != nil || outcome.Status != api.TaskCompleted || len(outcome.Tasks) != 1 {
			t.Fatalf("%+v, %v", outcome, err)
		}
		for _, n := range c.nodes {
			if err := n.get().Membership().Synced(t.Context()); err != nil {
				t.Fatal(err)
			}
			for name, each := range map[string]int{"c": 10, "d": 5} {
				arrived := func() bool {
					count, err := n.get().Engine().Count(t.Context(), name, api.CountRequest{})
					return err == nil && count == each*(i+1)
				}
				if outcome.PointsPending {
					testutil.Eventually(t, "the points of "+name, arrived)
				} else if !arrived() {
					t.Errorf("%s has not the %d points of the completions", name, each*(i+1))
				}
			}
		}
	}
}

// TestDeliveryOutlivesLeaders completes a task while the only node with the collection of its
// points is down. The points must arrive when that node returns, even if another node leads the
// team by this time. They must arrive only once, so that later changes to them are not overwritten.
func TestDeliveryOutlivesLeaders(t *testing.T) {
	t.Parallel()
	c := newTeamCluster(t, 3)
	shard := createDistributed(t, c.nodes[0], 1, 1)[0]
	keeper := numbered(t, c.nodes, shard.Nodes[0])
	others := without(c.nodes, shard)
	name, leader := "", keeper
	for i := 0; leader == keeper; i++ { // each new team is led by another node
		name = fmt.Sprint("team", i)
		leader = c.leader(t, others[0], c.create(t, name, 3))
	}
	task := heldTask(t, c.by(t, others[0], name))
	keeper.shut()
	tasks, done := ledTasks(t, name, others[0].get(), others[1].get())
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
	defer cancel()
	out, err := tasks.Tasks().Call(ctx, []api.TaskCall{{Kind: api.CallComplete, ID: task.ID, LeaseID: task.LeaseID,
		Effects: api.Effects{Points: map[string][]api.Point{"c": pointsOf(0, 20, `{"by":"task"}`)}}}})
	done()
	if err != nil || out[0].Err != nil || !out[0].PointsPending {
		t.Fatalf("a completion with points for a shard that is away: %+v, %v", out, err)
	}
	keeper.start()
	leader.shut()
	points := func() int {
		count, err := keeper.get().Engine().Count(t.Context(), "c", api.CountRequest{})
		if err != nil {
			return -1
		}
		return count
	}
	testutil.Eventually(t, "the points are there", func() bool { return points() == 20 })
	op := api.Operation{Kind: api.OpUpsert, Points: pointsOf(0, 20, `{"by":"other"}`)}
	if _, err := keeper.get().Engine().Write(t.Context(), "c", []api.Operation{op}, api.WriteOptions{}); err != nil {
		t.Fatal(err)
	}
	leader.start()
	for _, n := range c.nodes { // each node may lead next and must find the undelivered intents
		n.shut()
		n.start()
		votes(t, n, 3)
	}
	for i, n := range c.nodes {
		c.urls[i] = serveHTTP(t, n.get()) // the old server belongs to a node that was closed
	}
	by := c.by(t, leader, name)
	task = heldTask(t, by)
	completion := api.TaskCall{Kind: api.CallComplete, ID: task.ID, LeaseID: task.LeaseID,
		Effects: api.Effects{Points: map[string][]api.Point{"c": pointsOf(20, 1, `{"by":"other"}`)}}}
	testutil.Eventually(t, "the completion is answered", func() bool { // its outcome is unknown if the leader changes
		outcome, err := by.Tasks().CallOne(t.Context(), completion)
		return err == nil && outcome.Err == nil
	})
	testutil.Eventually(t, "the point of the last completion", func() bool { return points() == 21 })
	page, err := keeper.get().Engine().Scroll(t.Context(), "c",
		api.ScrollRequest{Limit: 100, Select: api.Selection{Payload: true}})
	if err != nil || len(page.Points) != 21 {
		t.Fatalf("%d points, want 21: %v", len(page.Points), err)
	}
	for _, p := range page.Points {
		if string(p.Payload) != `{"by":"other"}` {
			t.Errorf("point %s has %s, which was written over before", p.ID, p.Payload)
		}
	}
}

// TestBackupUnderCompletions makes a backup while tasks are completed. After a restore, every
// completed task must have its points.
func TestBackupUnderCompletions(t *testing.T) {
	t.Parallel()
	c := newTeamCluster(t, 1)
	createDistributed(t, c.nodes[0], 2, 1)
	if err := c.nodes[0].get().Engine().CreateCollection(t.Context(), "d", api.DefaultCollectionConfig(2, api.Dot)); err != nil {
		t.Fatal(err)
	}
	c.create(t, "a", 1)
	by := c.by(t, c.nodes[0], "a")
	made := make(chan struct{})
	var backup []byte
	var err error
	for i, over := 0, false; !over; i++ {
		task := heldTask(t, by)
		outcome, callErr := by.Tasks().CallOne(t.Context(), api.TaskCall{Kind: api.CallComplete, ID: task.ID, LeaseID: task.LeaseID,
			Effects: api.Effects{Points: map[string][]api.Point{"c": pointsOf(i, 1, `{}`),
				"d": pointsOf(i, 1, `{}`)}}})
		if callErr != nil || outcome.Err != nil {
			t.Fatal(callErr, outcome.Err)
		}
		if i == 10 {
			go func() {
				defer close(made)
				backup, _, err = backUp(t.Context(), t, c.nodes[0])
			}()
		}
		select {
		case <-made:
			over = true
		default:
		}
	}
	if err != nil {
		t.Fatal(err)
	}
	after := restored(t, backup)
	tasks, done := ledTasks(t, "a", after.get())
	defer done()
	completed, err := tasks.Tasks().Count(background, api.TaskScroll{Status: []api.TaskStatus{api.TaskCompleted}})
	if err != nil || completed < 10 {
		t.Fatalf("%d tasks are completed: %v", completed, err)
	}
	for _, name := range []string{"c", "d"} {
		testutil.Eventually(t, fmt.Sprintf("%s has the points of %d tasks", name, completed), func() bool {
			count, err := after.get().Engine().Count(t.Context(), name, api.CountRequest{})
			return err == nil && count >= completed
		})
	}
}
