package node

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/server"
)

// The size of the collection that fillFormat writes.
const (
	formatPoints = 300
	formatDim    = 16
)

// fillFormat writes data of every persistent kind.
func fillFormat(t *testing.T, n *Node) {
	t.Helper()
	db, tasks := n.Engine(), n.Scheduler()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	config := api.DefaultCollectionConfig(formatDim, api.Euclid)
	config.Optimizer.IndexingThreshold = 1
	must(db.CreateCollection(background, "c", config))
	upsert(t, db, 0, clusteredOf(rand.New(rand.NewPCG(1, 2)), formatPoints, formatDim))
	waitIndexed(t, db, formatPoints)
	_, err := db.CreateFieldIndex(background, "c", "tenth", api.FieldSchema{Type: api.FieldInteger}, true)
	must(err)
	_, err = db.CreateVectorName(background, "c", "words", api.NewVectors{Sparse: &api.SparseParams{}})
	must(err)
	words := api.Operation{Kind: api.OpUpdateVectors}
	for id := range uint64(5) {
		words.Points = append(words.Points, api.Point{ID: api.NumberID(id),
			Vectors: api.Vectors{{Name: "words", Vector: api.Vector{Kind: api.SparseVector,
				Indices: []uint32{uint32(id), 9}, Values: []float32{1, float32(id)}}}}})
	}
	_, err = db.Write(background, "c", []api.Operation{words,
		{Kind: api.OpDelete, IDs: []api.PointID{api.NumberID(7)}}}, api.WriteOptions{})
	must(err)
	must(db.UpdateAliases(background, []api.AliasAction{{Create: &api.Alias{Name: "alias", Collection: "c"}}}))
	must(tasks.Agents().Register(background, "a", api.AgentConfig{Queues: []string{"other"}, Capacity: 3}))
	for i := range 3 {
		_, err := tasks.Tasks().Submit(background, "q",
			[]api.NewTask{{Payload: fmt.Appendf(nil, `{"n":%d}`, i), Tags: []string{"t"}}})
		must(err)
		_, err = tasks.States().Put(background, fmt.Sprint("s/", i), fmt.Append(nil, "value ", i), api.StateWrite{})
		must(err)
	}
	if teams, ok := n.Teams(); ok {
		must(teams.Create(background, "team", 1))
		tasks, done := ledTasks(t, "team", n)
		defer done()
		_, err := tasks.Tasks().Submit(background, "q", []api.NewTask{{Payload: []byte(`"of the team"`)}})
		must(err)
	}
}

// ledTasks waits until one of the nodes leads a team, and returns the team's tasks at that node.
func ledTasks(t testing.TB, team string, nodes ...*Node) (tasks server.Scheduler, done func()) {
	t.Helper()
	testutil.Eventually(t, "a node leads the team", func() bool {
		for _, n := range nodes {
			if n.Membership().Synced(t.Context()) != nil {
				continue // it may still lead a deleted team with the same name
			}
			teams, _ := n.Teams()
			of, err := teams.Get(t.Context(), team)
			var led *backend.Team
			if err == nil {
				led, done, _ = teams.Led(t.Context(), of)
			}
			if led != nil {
				tasks = led.Scheduler
				return true
			}
		}
		return false
	})
	done = sync.OnceFunc(done)
	t.Cleanup(done) // otherwise the node of a failed test would never close
	return tasks, done
}

// askFormat returns the node's answers by question.
func askFormat(t *testing.T, n *Node) map[string]string {
	t.Helper()
	db, tasks := n.Engine(), n.Scheduler()
	answers := map[string]string{}
	add := func(question string, err error, format string, args ...any) {
		t.Helper()
		if err != nil {
			t.Fatalf("%s: %v", question, err)
		}
		answers[question] += fmt.Sprintf(format, args...) + "\n"
	}
	info, err := db.CollectionInfo("alias")
	add("collection", err, "%d points, %d indexed, recall target %v", info.Points, info.IndexedVectors,
		info.Config.HNSW.RecallTarget)
	for name, f := range info.Fields {
		add("payload indexes", nil, "%s: %s, %d points", name, f.Type, f.Points)
	}
	page, err := db.Scroll(background, "c", api.ScrollRequest{Limit: formatPoints,
		Select: api.Selection{Vectors: true, Payload: true}})
	for _, p := range page.Points {
		add("points", err, "%s %s", p.ID, p.Payload)
		for _, v := range p.Vectors {
			add("points", err, "%q %v %v", v.Name, v.Indices, v.Values)
		}
	}
	filter, err := api.ParseFilter([]byte(`{"must":[{"key":"tenth","match":{"value":7}}]}`))
	if err != nil {
		t.Fatal(err)
	}
	count, err := db.Count(background, "c", api.CountRequest{Filter: filter})
	add("filter", err, "%d", count)
	for i, v := range clusteredOf(rand.New(rand.NewPCG(1, 2)), 5, formatDim) {
		add("exact search", nil, "%d: %v", i, exactIDs(t, db, v, true))
		add("search", nil, "%d: %v", i, exactIDs(t, db, v, false))
	}
	listed, _, err := tasks.Tasks().Scroll(t.Context(), api.TaskScroll{Queue: "q"})
	for _, task := range slices.Backward(listed) {
		add("tasks", err, "%s %s %s %v", task.ID, task.Status, task.Payload, task.Tags)
	}
	states, err := tasks.States().List(background, api.StateList{Prefix: "s/", Limit: 10})
	for _, s := range states {
		add("states", err, "%s %d %s", s.Key, s.Version, s.Value)
	}
	agent, err := tasks.Agents().Get(background, "a")
	add("agent", err, "%v %d", agent.Queues, agent.Capacity)
	if len(n.replica.DB.Teams()) > 0 {
		tasks, done := ledTasks(t, "team", n)
		defer done()
		listed, _, err := tasks.Tasks().Scroll(t.Context(), api.TaskScroll{Queue: "q"})
		for _, task := range listed {
			add("tasks of a team", err, "%s %s %s", task.ID, task.Status, task.Payload)
		}
	}
	return answers
}
