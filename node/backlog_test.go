package node

import (
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/storage/storagetest"
)

// TestTasksFillMemory submits tasks until the memory limit is reached. The full node keeps them,
// also over a restart. It still takes points, and takes tasks again once agents have finished some.
func TestTasksFillMemory(t *testing.T) {
	const limit = 128 << 20
	disk := storagetest.NewCrashFS(nil)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}

	var n *Node
	open := func() {
		var err error
		n, err = Open(Config{DataDir: "data", FS: disk, MemoryLimit: limit, Logger: quiet})
		must(err)
	}
	open()
	defer func() { must(n.Close()) }()

	config := api.DefaultQueueConfig()
	config.MaxDepth = api.MaxQueueTasks
	must(n.replica.Scheduler.Queues().Put(background, "q", config))
	submit := func() error {
		_, err := n.replica.Scheduler.Tasks().Submit(background, "q", make([]api.NewTask, api.MaxTaskBatch))
		return err
	}

	accepted := 0
	for submit() == nil {
		accepted += api.MaxTaskBatch
		if bytes := n.replica.Scheduler.MemoryBytes(); bytes > limit/2 {
			t.Fatalf("%d tasks take %d bytes, and none is refused", accepted, bytes)
		}
	}

	must(n.Close())
	open()
	tasks := n.replica.Scheduler.Tasks()
	if err := submit(); api.KindOf(err) != api.KindNoMemory {
		t.Fatalf("after %d tasks: got %v, want a lack of memory", accepted, err)
	}
	if kept, err := tasks.Count(background, api.TaskScroll{}); kept != accepted || err != nil {
		t.Fatalf("got %d tasks, want %d: %v", kept, accepted, err)
	}

	must(n.Engine().CreateCollection(background, "c", api.DefaultCollectionConfig(1, api.Dot)))
	point := api.Point{ID: api.NumberID(1), Vectors: api.Unnamed([]float32{1})}
	_, err := n.Engine().Write(background, "c", []api.Operation{{Kind: api.OpUpsert, Points: []api.Point{point}}}, api.WriteOptions{})
	must(err)

	agent := api.AgentConfig{Queues: []string{"q"}, Capacity: api.MaxTaskBatch}
	must(n.replica.Scheduler.Agents().Register(background, "a", agent))
	for range 2 {
		held, err := tasks.Lease(background, api.LeaseRequest{AgentID: "a", MaxTasks: api.MaxTaskBatch})
		must(err)

		var calls []api.TaskCall
		for _, task := range held {
			calls = append(calls, api.TaskCall{Kind: api.CallComplete, ID: task.ID, LeaseID: task.LeaseID})
		}
		_, err = tasks.Call(background, calls)
		must(err)
	}
	must(submit())
}

// TestTasksOfTeamsCount checks that every copy of a team counts its tasks in the node's memory.
func TestTasksOfTeamsCount(t *testing.T) {
	c := newTeamCluster(t, 3)
	c.create(t, "red", 3)
	memory := func(node *clusterNode) float64 { return total(t, node, "vectord_memory_bytes") }
	before := memory(c.nodes[0])

	const count, bytesMin = 100, 300
	_, err := c.by(t, c.nodes[0], "red").Tasks().Submit(t.Context(), "q", make([]api.NewTask, count))
	if err != nil {
		t.Fatal(err)
	}

	for _, node := range c.nodes {
		testutil.Eventually(t, "the node counts the tasks", func() bool { return memory(node) >= before+count*bytesMin })
	}
}
