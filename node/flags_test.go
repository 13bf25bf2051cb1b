package node

import (
	"encoding/json"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/flags"
	"github.com/vectord/vectord/internal/testutil"
)

// putFlag creates or replaces a flag that JSON describes.
func putFlag(t testing.TB, at *Node, name, text string) {
	t.Helper()
	var flag api.Flag
	if err := json.Unmarshal([]byte(text), &flag); err != nil {
		t.Fatal(err)
	}
	if _, err := at.Flags().Put(t.Context(), name, flag, "ann", nil); err != nil {
		t.Fatal(err)
	}
}

// flagValue returns what a subject gets from a node, or "" if the node does not have the flag.
func flagValue(t *testing.T, at *Node, name, subject string) string {
	t.Helper()
	flag := at.Flags().Get(name)
	if flag == nil {
		return ""
	}
	s, err := flags.NewSubject([]byte(`{"targetingKey": "` + subject + `"}`))
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	return string(flag.Evaluate(s).Value)
}

func TestFlagsSurviveRestarts(t *testing.T) {
	config := Config{DataDir: t.TempDir()}
	n, err := Open(config)
	if err != nil {
		t.Fatal(err)
	}
	putFlag(t, n, "kept", `{"variants": {"a": 1.0}, "default_variant": "a"}`)
	putFlag(t, n, "gone", `{"variants": {"a": 1}, "default_variant": "a"}`)
	if _, err := n.Flags().Delete(t.Context(), "gone", "ann", nil); err != nil {
		t.Fatal(err)
	}
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	if n, err = Open(config); err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	if kept, gone := flagValue(t, n, "kept", "bob"), flagValue(t, n, "gone", "bob"); kept != "1.0" || gone != "" {
		t.Errorf("after a restart: %q, %q", kept, gone)
	}
	if history, err := n.Flags().History("gone"); err != nil || len(history) != 2 {
		t.Errorf("history of the deleted flag: %+v, %v", history, err)
	}
	if states, err := n.Scheduler().States().List(background, api.StateList{Limit: 10}); err != nil || len(states) != 0 {
		t.Errorf("clients see the flags as states: %+v, %v", states, err)
	}
	if _, err := n.Scheduler().States().Get(t.Context(), "\x00flag/kept"); api.KindOf(err) != api.KindUnprocessable {
		t.Errorf("clients can read the state of a flag: %v", err)
	}
}

// TestFlagsWithoutLeader checks that all nodes have a flag, and evaluate it when nobody leads.
func TestFlagsWithoutLeader(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes := newTestCluster(t, 3)
		leader := leaderOf(t, nodes)
		putFlag(t, leader.get(), "f", `{"variants": {"a": 1, "b": 2}, "default_variant": "a", "split": [{"variant": "b", "percent": 50}]}`)
		for _, c := range nodes {
			testutil.Eventually(t, "a node has the flag", func() bool { return flagValue(t, c.get(), "f", "ann") != "" })
		}
		last := nodes[0]
		if last == leader {
			last = nodes[1]
		}
		want := flagValue(t, leader.get(), "f", "ann")
		for _, c := range nodes {
			if c != last {
				c.shut()
			}
		}
		if got := flagValue(t, last.get(), "f", "ann"); got != want {
			t.Errorf("the last node says %q, the leader said %q", got, want)
		}
	})
}

// TestGuardAfterLeaderChange checks that a flag returns to its old variant within 5 seconds after
// the end of a window, on all nodes, although the leader has just died.
func TestGuardAfterLeaderChange(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes := newTestCluster(t, 3)
		leader := leaderOf(t, nodes)
		begin := time.Now()
		putFlag(t, leader.get(), "f", `{"variants": {"old": 1, "new": 2}, "default_variant": "old",
			"rollout": {"variant": "new", "steps": [{"percent": 100}]},
			"guards": [{"metric": "errors", "max": 0.1, "window_seconds": 60, "return_to": "old"}]}`)
		outcome := api.FlagOutcome{Variant: "new", Metric: "errors", Value: 1}
		if err := leader.get().Flags().Report(t.Context(), "f", []api.FlagOutcome{outcome}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Until(begin.Add(59*time.Second + 900*time.Millisecond)))
		for _, c := range nodes {
			if got := flagValue(t, c.get(), "f", "ann"); got != "2" {
				t.Errorf("before the end of the window: %q", got)
			}
		}
		leader.kill()
		time.Sleep(time.Until(begin.Add(65 * time.Second)))
		for _, c := range nodes {
			if n := c.get(); n != nil && flagValue(t, n, "f", "ann") != "1" {
				t.Error("5 seconds after the window, a node still gives the new variant")
			}
		}
		history, err := leaderOf(t, nodes).get().Flags().History("f")
		if err != nil || history[0].Action != api.FlagReturned {
			t.Errorf("history: %+v, %v", history, err)
		}
	})
}

// TestGuardOfAllNodes checks that guards compare the metrics of all nodes. One of three nodes
// leads, so the mean of vectord_raft_leader is 1/3.
func TestGuardOfAllNodes(t *testing.T) {
	virtual(t, func(t *testing.T) {
		leader := leaderOf(t, newTestCluster(t, 3)).get()
		put := func(name, limit string) {
			putFlag(t, leader, name, `{"variants": {"old": 1, "new": 2}, "default_variant": "new", "guards": [
				{"metric": "vectord_raft_leader{shard=\"\"}", "max": `+limit+`, "window_seconds": 20, "min_outcomes": 12, "return_to": "old"}]}`)
		}
		put("high", "0.5")
		put("low", "0.2")
		time.Sleep(25 * time.Second)
		if high, low := flagValue(t, leader, "high", "ann"), flagValue(t, leader, "low", "ann"); high != "2" || low != "1" {
			t.Errorf("with a limit of 0.5: %s, of 0.2: %s", high, low)
		}
	})
}

// TestAgentRollout gives a part of a queue's tasks to a new version of an agent, which fails. In
// the end, the old version gets all tasks, including those that have failed.
func TestAgentRollout(t *testing.T) {
	virtual(t, func(t *testing.T) {
		n := leaderOf(t, newTestCluster(t, 3)).get()
		s := n.Scheduler()
		for _, version := range []string{"v1", "v2"} {
			err := s.Agents().Register(t.Context(), version, api.AgentConfig{Queues: []string{"q"}, Capabilities: []string{version}, Capacity: 100})
			if err != nil {
				t.Fatal(err)
			}
		}
		putFlag(t, n, "version", `{"variants": {"old": "v1", "new": "v2"}, "default_variant": "old",
			"rollout": {"variant": "new", "steps": [{"percent": 50}]},
			"guards": [{"metric": "task_failures", "max": 0, "min_outcomes": 20, "baseline": "old", "return_to": "old"}]}`)
		config := api.DefaultQueueConfig()
		config.TagFlag, config.MaxAttempts = "version", 1_000
		if err := s.Queues().Put(t.Context(), "q", config); err != nil {
			t.Fatal(err)
		}
		const tasks = 300
		if _, err := s.Tasks().Submit(t.Context(), "q", make([]api.NewTask, tasks)); err != nil {
			t.Fatal(err)
		}
		time.Sleep(3 * time.Second)
		done := map[string]int{}
		testutil.Eventually(t, "all tasks are done", func() bool {
			for _, version := range []string{"v1", "v2"} {
				leased, err := s.Tasks().Lease(t.Context(), api.LeaseRequest{AgentID: version, MaxTasks: 10})
				if err != nil {
					t.Fatal(err)
				}
				for _, task := range leased {
					call := api.TaskCall{Kind: api.CallComplete, ID: task.ID, LeaseID: task.LeaseID}
					if version == "v2" {
						call.Kind, call.Error = api.CallFail, api.TaskError{Code: "broken"}
					}
					if _, err := s.Tasks().Call(t.Context(), []api.TaskCall{call}); err != nil {
						t.Fatal(err)
					}
					done[version]++
				}
			}
			return done["v1"] == tasks
		})
		if info, err := n.Flags().Info("version"); err != nil || info.Returned != "old" || done["v2"] < 20 {
			t.Errorf("the new version made %d attempts, and the flag is %+v, %v", done["v2"], info, err)
		}
	})
}

// TestTuneSearches gives a part of the searches other vectors, with which they miss the nearest
// points. The guard notices that and returns to the old vectors.
func TestTuneSearches(t *testing.T) {
	virtual(t, func(t *testing.T) {
		n := leaderOf(t, newTestCluster(t, 1)).get()
		config := api.DefaultCollectionConfig(1, api.Euclid)
		config.Params.Vectors["new"] = api.VectorParams{Size: 1, Distance: api.Euclid}
		if err := n.Engine().CreateCollection(t.Context(), "c", config); err != nil {
			t.Fatal(err)
		}
		op := api.Operation{Kind: api.OpUpsert}
		for i := range 200 {
			op.Points = append(op.Points, api.Point{ID: api.NumberID(uint64(i)), Vectors: api.Vectors{
				{Vector: api.Dense([]float32{float32(i)})}, {Name: "new", Vector: api.Dense([]float32{float32(i * 7 % 200)})}}})
		}
		if _, err := n.Engine().Write(t.Context(), "c", []api.Operation{op}, api.WriteOptions{}); err != nil {
			t.Fatal(err)
		}
		putFlag(t, n, "vectors", `{"variants": {"old": {}, "new": {"using": "new", "hnsw_ef": 50}}, "default_variant": "old",
			"rollout": {"variant": "new", "steps": [{"percent": 50}]},
			"guards": [{"metric": "search_misses", "max": 0.05, "min_outcomes": 5, "baseline": "old", "return_to": "old"}]}`)
		ask := func(i int) api.PointID {
			q := api.Query{Nearest: api.Near([]float32{float32(i%200) + 0.1}), Limit: 5, Params: api.SearchParams{Flag: "vectors"}}
			hits, err := n.Engine().Search(t.Context(), "c", q)
			if err != nil || len(hits) != 5 {
				t.Fatalf("%d hits, %v", len(hits), err)
			}
			return hits[0].ID
		}
		other := 0 // searches that used the new vectors
		for i := range 200 {
			if ask(i) != api.NumberID(uint64(i)) {
				other++
			}
		}
		if other < 50 || other > 150 {
			t.Errorf("%d of 200 searches used the new vectors", other)
		}
		for i := 0; ; i++ {
			ask(i)
			synctest.Wait() // on one processor, the inspection of this search would hardly get to run
			if i%100 == 99 {
				time.Sleep(time.Second)
				if info, err := n.Flags().Info("vectors"); err != nil {
					t.Fatal(err)
				} else if info.Returned == "old" {
					break
				}
			}
			if i == 2000 {
				t.Fatal("the guard did not notice that the new vectors miss points")
			}
		}
		if got := ask(7); got != api.NumberID(7) {
			t.Errorf("after the return, the nearest to 7 is %v", got)
		}
	})
}

// TestGuardsOfSearches gives half of a few hundred searches a variant that is bad in some way. Each
// guard must notice that, in ordinary and in distributed collections.
func TestGuardsOfSearches(t *testing.T) {
	virtual(t, func(t *testing.T) {
		n := leaderOf(t, newTestCluster(t, 1)).get()
		const size = 256 // of a built-in model
		op := api.Operation{Kind: api.OpUpsert}
		text := func(i int) api.Vector {
			return api.Vector{Kind: api.TextVector, Text: &api.Document{Text: fmt.Sprint("invoice ", i)}}
		}
		for i := range 20 {
			op.Points = append(op.Points, api.Point{ID: api.NumberID(uint64(i)), Vectors: api.Vectors{
				{Vector: text(i)}, {Name: "same", Vector: text(i)}, {Name: "large", Vector: api.Dense(slices.Repeat([]float32{1}, 32*size))}}})
		}
		for _, name := range []string{"ordinary", "placed"} {
			config := api.DefaultCollectionConfig(size, api.Euclid)
			for name, size := range map[string]int{"same": size, "empty": size, "large": 32 * size} {
				config.Params.Vectors[name] = api.VectorParams{Size: size, Distance: api.Euclid}
			}
			config.Params.Distributed, config.Params.ShardNumber = name == "placed", 2
			if err := n.Engine().CreateCollection(t.Context(), name, config); err != nil {
				t.Fatal(err)
			}
			if _, err := n.Engine().Write(t.Context(), name, []api.Operation{op}, api.WriteOptions{}); err != nil {
				t.Fatal(err)
			}
		}
		// The searches may fail, so their errors are ignored.
		dense := func(collection string, q api.Query, i int) {
			q.Nearest = api.Near(slices.Repeat([]float32{float32(i)}, size))
			_, _ = n.Engine().Search(t.Context(), collection, q)
		}
		byText := func(collection string, q api.Query, i int) {
			q.Nearest = &api.Example{Vector: text(i)}
			_, _ = n.Engine().Search(t.Context(), collection, q)
		}
		byID := func(collection string, q api.Query, i int) {
			q.Nearest = api.NearPoint(op.Points[i%len(op.Points)].ID)
			_, _ = n.Engine().Search(t.Context(), collection, q)
		}
		batch := func(collection string, q api.Query, i int) {
			q.Nearest = api.Near(slices.Repeat([]float32{float32(i)}, size))
			_, _ = n.Engine().SearchBatch(t.Context(), collection, []api.Query{q})
		}
		groups := func(collection string, q api.Query, i int) {
			q.Nearest = api.Near(slices.Repeat([]float32{float32(i)}, size))
			_, _ = n.Engine().SearchGroups(t.Context(), collection, api.Groups{Query: q, By: "a", Size: 1})
		}
		f := func(collection string, search func(string, api.Query, int), using, metric, want string) {
			t.Helper()
			name := fmt.Sprint("flag-", len(n.Flags().All()))
			putFlag(t, n, name, `{"variants": {"old": {}, "new": {"using": "`+using+`"}}, "default_variant": "old",
				"split": [{"variant": "new", "percent": 50}],
				"guards": [{"metric": "`+metric+`", "max": 0, "min_outcomes": 20, "baseline": "old", "return_to": "old"}]}`)
			for i := range 100 {
				search(collection, api.Query{Limit: 3, Params: api.SearchParams{Flag: name}}, i)
				synctest.Wait()
			}
			time.Sleep(2 * time.Second)
			if info, err := n.Flags().Info(name); err != nil || info.Returned != want {
				t.Errorf("%s, %s with %s: returned to %q, %v", collection, metric, using, info.Returned, err)
			}
		}
		for _, collection := range []string{"ordinary", "placed"} {
			f(collection, byText, "empty", api.MetricSearchMisses, "old")
			f(collection, dense, "large", api.MetricSearchMisses, "old")
			f(collection, byID, "large", api.MetricSearchMemory, "old")
		}
		f("ordinary", dense, "large", api.MetricSearchFailures, "old")
		f("ordinary", batch, "large", api.MetricSearchFailures, "old")
		f("ordinary", groups, "large", api.MetricSearchFailures, "old")
		f("ordinary", byText, "same", api.MetricSearchMisses, "")
		f("ordinary", byText, "same", api.MetricSearchMemory, "")
	})
}
