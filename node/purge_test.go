package node

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/models/embedding"
	"github.com/vectord/vectord/replication/logstore"
	"github.com/vectord/vectord/scheduler"
	"github.com/vectord/vectord/storage/storagetest"
)

const (
	erasedText = "xerasedxerasedxerasedxerasedx" // compression changes its bytes
	keptText   = "xkeptxkeptxkeptxkeptxkeptx"
)

// erasedStart are the first components of all vectors that must be erased.
var erasedStart = []float32{1234.5678, -8765.4321}

func erasedVector() (text string) {
	for _, c := range erasedStart {
		text += string(binary.LittleEndian.AppendUint32(nil, math.Float32bits(c)))
	}
	return text
}

func mustWrite(t *testing.T, db *engine.Coordinator, name string, op api.Operation) {
	t.Helper()
	_, err := db.Write(t.Context(), name, []api.Operation{op}, api.WriteOptions{IdempotencyKey: fmt.Sprint(rand.Int())})
	testutil.Must(t, err)
}

// personalPoints creates a collection with a graph and a payload index. Points with ids below 40
// have data that must be erased, and those from 30 to 39 expire.
func personalPoints(t *testing.T, db *engine.Coordinator, name string, copies int) {
	t.Helper()
	config := api.DefaultCollectionConfig(4, api.Euclid)
	config.Optimizer.IndexingThreshold, config.Quantization = 1, []byte(api.QuantizationDisabled)
	if copies > 0 {
		config.Params.ReplicationFactor, config.Params.Distributed = copies, true
	}
	testutil.Must(t, db.CreateCollection(t.Context(), name, config))
	_, err := db.CreateFieldIndex(t.Context(), name, "text", api.FieldSchema{Type: api.FieldKeyword}, true)
	testutil.Must(t, err)
	op := api.Operation{Kind: api.OpUpsert}
	for i := range 80 {
		p := api.Point{ID: api.NumberID(uint64(i)), Vectors: api.Unnamed([]float32{1, 2, 3, float32(i)}),
			Payload: fmt.Appendf(nil, `{"text":"%s%d"}`, keptText, i)}
		if i < 40 {
			p.Payload = fmt.Appendf(nil, `{"text":"%s%d"}`, erasedText, i)
		}
		if i >= 10 && i < 40 {
			p.Vectors = api.Unnamed(append(slices.Clone(erasedStart), 3, float32(i)))
		}
		op.Points = append(op.Points, p)
	}
	mustWrite(t, db, name, op)
}

func idRange(from, to uint64) (ids []api.PointID) {
	for id := from; id < to; id++ {
		ids = append(ids, api.NumberID(id))
	}
	return ids
}

// deletePersonalPoints deletes the data of personalPoints in every way.
func deletePersonalPoints(t *testing.T, db *engine.Coordinator, name string) {
	t.Helper()
	mustWrite(t, db, name, api.Operation{Kind: api.OpClearPayload, IDs: idRange(0, 10)})
	mustWrite(t, db, name, api.Operation{Kind: api.OpDelete, IDs: idRange(10, 20)})
	mustWrite(t, db, name, api.Operation{Kind: api.OpDelete,
		Filter: &api.Filter{Must: []api.Condition{{HasID: new(idRange(20, 30))}}}})
	mustWrite(t, db, name, api.Operation{Kind: api.OpSetExpiry, IDs: idRange(30, 40), Expires: time.Now().UnixMilli()})
}

// personalTasks completes a task in each of three queues, and writes two states.
func personalTasks(t *testing.T, s *scheduler.Scheduler) {
	t.Helper()
	ctx, text := t.Context(), []byte(`"`+erasedText+`"`)
	brief := api.DefaultQueueConfig()
	brief.ResultTTLSeconds = 1
	testutil.Must(t, s.Queues().Put(ctx, "expires", brief))
	for _, queue := range []string{"expires", "emptied", "deleted"} {
		testutil.Must(t, s.Agents().Register(ctx, queue, api.AgentConfig{Queues: []string{queue}}))
		_, err := s.Tasks().Submit(ctx, queue, []api.NewTask{{Payload: text, IdempotencyKey: erasedText}})
		testutil.Must(t, err)
		tasks, err := s.Tasks().Lease(ctx, api.LeaseRequest{Queue: queue, AgentID: queue, WaitMS: 1000})
		if err != nil || len(tasks) != 1 {
			t.Fatalf("leased %v: %v", tasks, err)
		}
		for _, kind := range []api.TaskCallKind{api.CallHeartbeat, api.CallComplete} {
			outcomes, err := s.Tasks().Call(ctx, []api.TaskCall{{Kind: kind, ID: tasks[0].ID, LeaseID: tasks[0].LeaseID, Progress: text, Result: text}})
			testutil.Must(t, err)
			testutil.Must(t, outcomes[0].Err)
		}
	}
	_, err := s.States().Put(ctx, erasedText, text, api.StateWrite{})
	testutil.Must(t, err)
	_, err = s.States().Put(ctx, "expires", text, api.StateWrite{TTLSeconds: 1})
	testutil.Must(t, err)
}

func deletePersonalTasks(t *testing.T, s *scheduler.Scheduler) {
	t.Helper()
	_, _, err := s.Tasks().ChangePage(t.Context(), api.TaskChange{Action: api.DeleteTasks, Select: api.TaskScroll{Queue: "emptied"}})
	testutil.Must(t, err)
	testutil.Must(t, s.Queues().Delete(t.Context(), "deleted", false))
	_, err = s.States().Delete(t.Context(), erasedText, nil)
	testutil.Must(t, err)
}

// personalRuns adds three runs, in which erasedText is in every place that a task can have it. The
// first run has it in all its tasks. The others have it only in their children.
func personalRuns(t *testing.T, s *scheduler.Scheduler) {
	t.Helper()
	ctx, text := t.Context(), []byte(`"`+erasedText+`"`)
	failure := api.TaskError{Code: "x", Message: erasedText, Traceback: erasedText}
	for _, queue := range []string{"parents", "children", "orphans", "dropped"} {
		testutil.Must(t, s.Agents().Register(ctx, queue, api.AgentConfig{Queues: []string{queue}, Capacity: 9, Texts: []string{"letters"}}))
	}
	do := func(queue string, calls ...api.TaskCall) {
		t.Helper()
		tasks, err := s.Tasks().Lease(ctx, api.LeaseRequest{AgentID: queue, WaitMS: 1000})
		if err != nil || len(tasks) != 1 {
			t.Fatalf("leased %v: %v", tasks, err)
		}
		for _, c := range calls {
			c.ID, c.LeaseID = tasks[0].ID, tasks[0].LeaseID
			outcomes, err := s.Tasks().Call(ctx, []api.TaskCall{c})
			testutil.Must(t, err)
			testutil.Must(t, outcomes[0].Err)
		}
	}
	begin := func(parent api.NewTask, childQueue string, work api.TaskCall) {
		t.Helper()
		_, err := s.Tasks().Submit(ctx, "parents", []api.NewTask{parent})
		testutil.Must(t, err)
		child := &api.NewTask{OtherQueue: childQueue, Payload: text, Metadata: fmt.Appendf(nil, `{"a":%s}`, text)}
		do("parents", work, api.TaskCall{Kind: api.CallHeartbeat, Steps: []api.NewStep{{Name: "a", Task: child}, {Name: "b", Task: child}}},
			api.TaskCall{Kind: api.CallComplete})
	}
	work := api.TaskCall{Kind: api.CallHeartbeat, Progress: text,
		Steps: []api.NewStep{{Name: erasedText, StepTry: api.StepTry{Input: text, Result: text}},
			{Name: "failed", StepTry: api.StepTry{Error: &failure}}, {Name: "asked", Question: text}},
		Output: append(slices.Repeat([]api.Output{{Chunk: text}}, api.MaxTaskBatch-1), api.Output{Log: erasedText})} // a range is deleted
	begin(api.NewTask{Type: "personal", Payload: text}, "children", work)
	begin(api.NewTask{}, "orphans", api.TaskCall{Kind: api.CallHeartbeat})
	begin(api.NewTask{}, "dropped", api.TaskCall{Kind: api.CallHeartbeat})
	for _, queue := range []string{"children", "orphans", "dropped"} {
		do(queue, work, api.TaskCall{Kind: api.CallFail, Error: failure, Final: true})
		do(queue, api.TaskCall{Kind: api.CallComplete, Result: text,
			Effects: api.Effects{Tasks: map[string][]api.NewTask{queue: {{Text: erasedText}}}}})
		followUps, _, err := s.Tasks().Scroll(ctx, api.TaskScroll{Queue: queue, Status: []api.TaskStatus{api.TaskQueued}})
		testutil.Must(t, err)
		_, err = s.Router().Reassign(ctx, followUps[0].ID, queue) // the queue learns an example
		testutil.Must(t, err)
		do(queue, api.TaskCall{Kind: api.CallComplete})
	}
}

func deletePersonalRuns(t *testing.T, s *scheduler.Scheduler) {
	t.Helper()
	for _, c := range []api.TaskChange{{Select: api.TaskScroll{Type: "personal"}, WithRun: true}, {Select: api.TaskScroll{Queue: "orphans"}}} {
		before, _ := s.Router().Examples(background, cmp.Or(c.Select.Queue, "children"), 0)
		c.Action = api.DeleteTasks
		_, _, err := s.Tasks().ChangePage(t.Context(), c)
		testutil.Must(t, err)
		if after, _ := s.Router().Examples(background, cmp.Or(c.Select.Queue, "children"), 0); len(before) != 1 || len(after) != 0 {
			t.Errorf("the examples %+v have become %+v", before, after)
		}
	}
	testutil.Must(t, s.Queues().Delete(t.Context(), "dropped", false))
}

// deletedFlags puts erasedText into two flags and their outcomes. It then replaces the flag "kept",
// and deletes the other one.
func deletedFlags(t *testing.T, n *Node) {
	t.Helper()
	for _, name := range []string{"kept", erasedText} {
		putFlag(t, n, name, strings.ReplaceAll(`{"variants": {"off": "X", "X": 1}, "default_variant": "off",
			"rules": [{"filter": {"must": [{"key": "user", "match": {"value": "X"}}]}, "variant": "X"}],
			"guards": [{"metric": "X", "max": 1, "window_seconds": 60, "return_to": "off"}]}`, "X", erasedText))
		testutil.Must(t, n.Flags().Report(t.Context(), name, []api.FlagOutcome{{Variant: erasedText, Metric: erasedText}}))
	}
	putFlag(t, n, "kept", `{"variants": {"on": 1}, "default_variant": "on"}`)
	_, err := n.Flags().Delete(t.Context(), erasedText, "ann", nil)
	testutil.Must(t, err)
}

// nextEventID returns a channel with the id of the next event.
func nextEventID(t *testing.T, s *scheduler.Scheduler) <-chan uint64 {
	id := make(chan uint64, 1)
	go s.Tasks().Events(t.Context(), api.EventSource{}, func(e api.TaskEvent) error {
		id <- e.ID
		return io.EOF
	})
	time.Sleep(time.Millisecond) // virtual time passes when the goroutine waits
	return id
}

// hasPersonalEvent reports whether an event after the given one contains erasedText.
func hasPersonalEvent(t *testing.T, s *scheduler.Scheduler, after uint64) (found bool) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
	defer cancel()

	err := s.Tasks().Events(ctx, api.EventSource{After: after}, func(e api.TaskEvent) error {
		found = found || bytes.Contains(e.Progress, []byte(erasedText))
		return nil
	})
	if !errors.Is(err, context.DeadlineExceeded) {
		t.Fatalf("the events have ended with %v, want the timeout", err)
	}
	return found
}

func filesWith(t *testing.T, dir, text string) []string {
	t.Helper()
	paths, err := storagetest.Search(nil, dir, text)
	testutil.Must(t, err)
	return paths
}

// findsIn checks that the search finds a text in files whose paths match each of the patterns.
func findsIn(t *testing.T, dir, text string, patterns ...string) {
	t.Helper()
	paths := filesWith(t, dir, text)
	for _, pattern := range patterns {
		if !slices.ContainsFunc(paths, func(path string) bool {
			ok, _ := filepath.Match(pattern, strings.TrimPrefix(path, dir+"/"))
			return ok
		}) {
			t.Errorf("%q is in no file like %s, only in %q", text, pattern, paths)
		}
	}
}

func isErased(t *testing.T, dir string) {
	t.Helper()
	for _, text := range []string{erasedText, erasedVector()} {
		if paths := filesWith(t, dir, text); len(paths) > 0 {
			t.Errorf("%q is still in %q", text, paths)
		}
	}
	if len(filesWith(t, dir, keptText)) == 0 {
		t.Errorf("%s has lost the other data", dir)
	}
}

// backupDirOf returns a folder with the files of a new backup.
func backupDirOf(t *testing.T, n *Node) string {
	t.Helper()
	b, err := n.Backup(t.Context())
	testutil.Must(t, err)
	dir := filepath.Join(tempDir(t), "restored")
	testutil.Must(t, errors.Join(Restore(dir, b), b.Close()))
	return dir
}

// awaitPurge waits until the latest purge has a status. It asks the node that the function leader
// returns.
func awaitPurge(t *testing.T, leader func() *Node, want api.PurgeStatus) (p api.Purge) {
	t.Helper()
	testutil.Eventually(t, "the purge is "+string(want), func() bool {
		p, _ = leader().Purger().PurgeStatus(t.Context())
		if p.Status == api.PurgeCompleted && want != p.Status {
			t.Fatalf("the purge is completed, want %s", want)
		}
		return p.Status == want
	})
	return p
}

func TestPurge(t *testing.T) {
	virtual(t, func(t *testing.T) {
		dir := tempDir(t)
		n, err := Open(Config{DataDir: dir, Logger: quiet, Embedder: embedding.Prefixed{Embedder: embedding.StaticMiniLM()}})
		testutil.Must(t, err)
		defer func() { testutil.Must(t, n.Close()) }()
		personalPoints(t, n.Engine(), "c", 0)
		personalPoints(t, n.Engine(), "dropped", 0)
		time.Sleep(61 * time.Second) // for the checkpoints of graphs
		next := nextEventID(t, n.Scheduler())
		personalTasks(t, n.Scheduler())
		personalRuns(t, n.Scheduler())
		first := <-next
		testutil.Must(t, n.replica.Store.Compact(t.Context()))
		time.Sleep(time.Second) // until tasks and states have expired
		exactIDs(t, n.Engine(), []float32{1, 2, 3, 4}, true)

		deletePersonalPoints(t, n.Engine(), "c")
		_, err = n.Engine().DeleteCollection(t.Context(), "dropped")
		testutil.Must(t, err)
		deletePersonalTasks(t, n.Scheduler())
		deletePersonalRuns(t, n.Scheduler())
		deletedFlags(t, n)
		findsIn(t, dir, erasedText, "pebble/*.sst", "pebble/*.log")
		findsIn(t, dir, erasedVector(), "pebble/*.sst", "index/*.graph")
		findsIn(t, backupDirOf(t, n), erasedText, "pebble/*.sst")
		if !hasPersonalEvent(t, n.Scheduler(), first) || len(n.Engine().SlowSearches()) == 0 {
			t.Error("the events or the slow searches lack what the purge must erase")
		}

		_, err = n.Purger().StartPurge(t.Context())
		testutil.Must(t, err)
		awaitPurge(t, func() *Node { return n }, api.PurgeCompleted)
		isErased(t, dir)
		isErased(t, backupDirOf(t, n))
		if hasPersonalEvent(t, n.Scheduler(), first) || len(n.Engine().SlowSearches()) > 0 {
			t.Error("events or slow searches are not erased")
		}
		if h, err := n.Flags().History("kept"); len(h) != 2 || h[0].Flag == nil || h[1].By != "ann" || flagValue(t, n, "kept", "x") != "1" {
			t.Errorf("the flag that was replaced has the history %+v: %v", h, err)
		}
	})
}

// TestPurgeOfGraph: the purge does not wait for the next regular checkpoint, and survives a
// restart.
func TestPurgeOfGraph(t *testing.T) {
	virtual(t, func(t *testing.T) {
		dir := tempDir(t)
		n, err := Open(Config{DataDir: dir, Logger: quiet})
		testutil.Must(t, err)
		personalPoints(t, n.Engine(), "c", 0)
		waitIndexed(t, n.Engine(), 80)
		deletePersonalPoints(t, n.Engine(), "c")
		_, err = n.Purger().StartPurge(t.Context())
		testutil.Must(t, errors.Join(err, n.Close()))
		findsIn(t, dir, erasedVector(), "index/*.graph")
		n, err = Open(Config{DataDir: dir, Logger: quiet})
		testutil.Must(t, err)
		defer func() { testutil.Must(t, n.Close()) }()
		awaitPurge(t, func() *Node { return n }, api.PurgeCompleted)
		isErased(t, dir)
	})
}

func TestPurgeOfCluster(t *testing.T) { purgeCluster(t, logstore.Pebble) }
func TestLongPurgeOfClusterWithBolt(t *testing.T) {
	testutil.Long(t)
	purgeCluster(t, logstore.Bolt)
}

// purgeCluster purges a cluster with a distributed collection and a team, while a node is away.
func purgeCluster(t *testing.T, logs logstore.Kind) {
	virtual(t, func(t *testing.T) {
		var nodes []*clusterNode
		for len(nodes) < 3 {
			c := describeNode(t)
			c.cluster.LogStore = logs
			if len(nodes) > 0 {
				c.cluster.Join = []string{nodes[0].address()}
			}
			nodes = append(nodes, c.run())
		}
		votes(t, nodes[0], 3)
		leader := func() *Node { return leaderOf(t, nodes).get() }
		db := nodes[0].get().Engine()
		personalPoints(t, db, "c", 0)
		personalPoints(t, db, "placed", 3)
		personalPoints(t, db, "dropped", 3)
		teams, _ := nodes[0].get().Teams()
		testutil.Must(t, teams.Create(t.Context(), "team", 3))
		withTeam := func(use func(*scheduler.Scheduler) error) {
			testutil.Eventually(t, "the team has a leader", func() bool {
				return slices.ContainsFunc(running(nodes), func(n *Node) bool {
					led, done, _ := n.cluster.Shards().Led(t.Context(), teams.All()[0])
					if led != nil {
						defer done()
					}
					return led != nil && use(led.Scheduler) == nil
				})
			})
		}
		withTeam(func(s *scheduler.Scheduler) error {
			_, err := s.States().Put(t.Context(), erasedText, []byte(erasedText), api.StateWrite{})
			return err
		})
		time.Sleep(time.Second) // until all nodes have applied everything
		for _, c := range nodes {
			testutil.Must(t, c.get().cluster.Group().Snapshot())
			testutil.Must(t, c.get().cluster.Shards().Replica(teams.All()[0].Shard).Group.Snapshot())
			findsIn(t, c.dir, erasedText, "raft/log/*/*", "raft/snapshots/*/state/pebble/*", "shards/*/data/pebble/*",
				"shards/*/snapshots/*/state/pebble/*")
		}

		deletedFlags(t, leader())
		away := nodes[2]
		id := away.get().cluster.Self()
		away.shut()
		deletePersonalPoints(t, db, "c")
		deletePersonalPoints(t, db, "placed")
		_, err := db.DeleteCollection(t.Context(), "dropped")
		testutil.Must(t, err)
		withTeam(func(s *scheduler.Scheduler) error {
			_, err := s.States().Delete(t.Context(), erasedText, nil)
			return err
		})
		_, err = leader().Purger().StartPurge(t.Context())
		testutil.Must(t, err)
		p := awaitPurge(t, leader, api.PurgeBlocked)
		if _, err := p.Done(p.RequestedAt); len(p.Pending) != 1 || p.Pending[0].Node != id || api.CodeOf(err) != api.CodePurgeBlocked {
			t.Errorf("node %d is away, and the purge is %+v: %v", id, p, err)
		}
		isErased(t, nodes[0].dir)
		isErased(t, nodes[1].dir)

		away.start()
		awaitPurge(t, leader, api.PurgeCompleted)
		for _, c := range nodes {
			isErased(t, c.dir)
		}
		isErased(t, backupDirOf(t, away.get()))
	})
}

// TestLongPurgeOfRemovedNode: a node that the cluster has removed during a purge purges if it
// returns.
func TestLongPurgeOfRemovedNode(t *testing.T) {
	testutil.Long(t)
	virtual(t, func(t *testing.T) {
		nodes := newTestCluster(t, 3)
		leader := func() *Node { return leaderOf(t, nodes).get() }
		personalPoints(t, nodes[0].get().Engine(), "c", 0)
		away := nodes[2]
		testutil.Must(t, away.get().Membership().Synced(t.Context()))
		testutil.Must(t, away.get().cluster.Group().Snapshot())
		id := away.get().cluster.Self()
		away.shut()
		findsIn(t, away.dir, erasedText, "raft/snapshots/*/state/pebble/*")
		deletePersonalPoints(t, nodes[0].get().Engine(), "c")
		testutil.Must(t, leader().cluster.Group().Remove(t.Context(), fmt.Sprint(id)))
		_, err := leader().Purger().StartPurge(t.Context())
		testutil.Must(t, err)
		awaitPurge(t, leader, api.PurgeCompleted)
		away.start()
		testutil.Eventually(t, "the node has purged", func() bool { return away.get().Purger().progress().Through > 0 })
		isErased(t, away.dir)
	})
}
