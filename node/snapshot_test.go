package node

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/storage"
	"github.com/vectord/vectord/storage/storagetest"
)

// openWith opens a node that keeps its data on disk and its snapshots as files in dir.
func openWith(t *testing.T, disk storage.FS, dir string, urls ...string) *Node {
	t.Helper()
	n, err := Open(Config{DataDir: "data", FS: disk, SnapshotDir: dir, SnapshotURLs: urls, MemoryLimit: 256 << 20, Logger: quiet,
		Fatal: func(err error) { panic(err) }})
	if err != nil {
		t.Fatal(err)
	}
	return n
}

func closeNode(t *testing.T, n *Node) {
	t.Helper()
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
}

// stateOf returns the points of a collection, or nil if the collection does not exist.
func stateOf(t *testing.T, db *engine.Coordinator, name string) cutState {
	t.Helper()
	if !db.CollectionExists(name) {
		return nil
	}
	state := cutState{}
	request := api.ScrollRequest{Limit: api.MaxLimit, Select: api.Selection{Payload: true, Vectors: true}}
	for {
		page, err := db.Scroll(background, name, request)
		if err != nil {
			t.Fatal(err)
		}
		for _, r := range page.Points {
			state[r.ID.Number()] = pointText(r.Vectors.Unnamed(), r.Payload)
		}
		if page.Next == nil {
			return state
		}
		request.Offset = page.Next
	}
}

// checkFound searches for every point, both exactly and with the index.
func checkFound(t *testing.T, db *engine.Coordinator, name string, points map[uint64]api.Point) {
	t.Helper()
	for id, p := range points {
		for _, exact := range []bool{true, false} {
			hits, err := db.Search(background, name, api.Query{Nearest: api.Near(p.Vectors.Unnamed()), Limit: 1,
				Params: api.SearchParams{Exact: exact, HNSWEf: 200}})
			if err != nil || len(hits) != 1 || hits[0].ID != api.NumberID(id) {
				t.Fatalf("a search for point %d, exact %v, found %v (%v)", id, exact, hits, err)
			}
		}
	}
}

func create(t *testing.T, db *engine.Coordinator, name string, shards int) {
	t.Helper()
	config := api.DefaultCollectionConfig(cutDim, api.Euclid)
	config.Optimizer.IndexingThreshold = 1 // builds a graph from the first points on
	config.Params.ShardNumber = shards
	config.Metadata = []byte(`{"made":"here"}`)
	if err := db.CreateCollection(background, name, config); err != nil {
		t.Fatal(err)
	}
}

func writeOne(t *testing.T, db *engine.Coordinator, name string, op api.Operation) {
	t.Helper()
	if _, err := db.Write(background, name, []api.Operation{op}, api.WriteOptions{}); err != nil {
		t.Error(err)
	}
}

func newHistory(seed uint64) *cutHistory {
	return &cutHistory{rng: rand.New(rand.NewPCG(seed, 7)), states: []cutState{{}}, points: map[uint64]api.Point{}}
}

// nextSingle is like next, but for collections with several shards. Each operation changes a single
// point, so it belongs to one shard.
func (h *cutHistory) nextSingle() api.Operation {
	id := uint64(h.rng.IntN(120))
	op := api.Operation{Kind: api.OpUpsert}
	if _, ok := h.points[id]; ok && h.rng.IntN(3) == 0 {
		op.Kind, op.IDs = api.OpDelete, []api.PointID{api.NumberID(id)}
		delete(h.points, id)
	} else {
		p := api.Point{ID: api.NumberID(id), Vectors: api.Unnamed(h.vector()),
			Payload: fmt.Appendf(nil, `{"step":%d}`, len(h.states))}
		op.Points = []api.Point{p}
		h.points[id] = p
	}
	state := cutState{}
	for id, p := range h.points {
		state[id] = pointText(p.Vectors.Unnamed(), p.Payload)
	}
	h.states = append(h.states, state)
	return op
}

func snapshotOf(t *testing.T, db *engine.Coordinator, name string) api.Snapshot {
	t.Helper()
	s, err := db.CreateSnapshot(background, name)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func contentOf(t *testing.T, db *engine.Coordinator, collection string, s api.Snapshot) []byte {
	t.Helper()
	f, size, err := db.OpenSnapshot(collection, s.Name)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	b, err := io.ReadAll(f)
	if err != nil || int64(len(b)) != size || size != s.Size {
		t.Fatalf("%d bytes of %d and %d: %v", len(b), size, s.Size, err)
	}
	return b
}

// upload recovers a collection from the bytes of a snapshot.
func upload(db *engine.Coordinator, name string, content []byte, checksum string) error {
	recoverIt, err := db.ReceiveSnapshot(background, name, bytes.NewReader(content), api.RecoverOptions{Checksum: checksum})
	if err != nil {
		return err
	}
	return recoverIt(background)
}

// TestSnapshotsUnderWrites makes snapshots while operations are written one after the other, and
// recovers them on another node. Each snapshot must have the state after some operation. This must
// not be earlier than the last operation acknowledged before the snapshot, and not later than the
// last one begun before its end.
func TestSnapshotsUnderWrites(t *testing.T) {
	for _, shards := range []int{1, 16} {
		t.Run(fmt.Sprint(shards, " shards"), func(t *testing.T) {
			seed := seedOf(t)
			dir := t.TempDir()
			from := openWith(t, storagetest.NewCrashFS(nil), dir)
			defer from.Close()
			db := from.Engine()
			create(t, db, "c", shards)
			h := newHistory(seed)
			var begun, acked atomic.Int64
			var stop atomic.Bool
			var writer sync.WaitGroup
			writer.Go(func() {
				for !stop.Load() && !t.Failed() {
					next := h.nextSingle
					if shards == 1 {
						next = h.next
					}
					op := next()
					begun.Add(1)
					writeOne(t, db, "c", op)
					acked.Add(1)
				}
			})
			type taken struct {
				snapshot    api.Snapshot
				before, end int64
			}
			var all []taken
			for range 5 {
				n := acked.Load() + 10
				testutil.Eventually(t, "ten more operations", func() bool { return acked.Load() >= n || t.Failed() })
				s := taken{before: acked.Load()}
				s.snapshot = snapshotOf(t, db, "c")
				s.end = begun.Load()
				all = append(all, s)
			}
			stop.Store(true)
			writer.Wait()
			to := openWith(t, storagetest.NewCrashFS(nil), t.TempDir())
			defer to.Close()
			for i, s := range all {
				// Always recover into the same collection, so that all snapshots but the first
				// replace it.
				if err := upload(to.Engine(), "copy", contentOf(t, db, "c", s.snapshot), s.snapshot.Checksum); err != nil {
					t.Fatal(err)
				}
				found := stateOf(t, to.Engine(), "copy")
				if !slices.ContainsFunc(h.states[s.before:s.end+1], func(state cutState) bool { return maps.Equal(state, found) }) {
					t.Errorf("snapshot %d, %d points, is no state from %d, acknowledged before, to %d, begun by its end", i, len(found), s.before, s.end)
				}
			}
			t.Logf("%d operations", acked.Load())
		})
	}
}

// TestRecoverReplaces recovers a snapshot over a collection whose points, configuration and aliases
// have changed, and also on an empty node. Both must accept writes afterwards and survive a
// restart.
func TestRecoverReplaces(t *testing.T) {
	seed := seedOf(t)
	dir := t.TempDir()
	disk := storagetest.NewCrashFS(nil)
	n := openWith(t, disk, dir)
	db := n.Engine()
	create(t, db, "c", 2)
	create(t, db, "other", 1)
	if err := db.UpdateAliases(background, []api.AliasAction{{Create: &api.Alias{Name: "alias", Collection: "c"}}}); err != nil {
		t.Fatal(err)
	}
	h := newHistory(seed)
	for range 200 {
		writeOne(t, db, "c", h.nextSingle())
	}
	want, points := h.states[len(h.states)-1], maps.Clone(h.points)
	s := snapshotOf(t, db, "alias")
	content := contentOf(t, db, "c", s)
	info, err := db.CollectionInfo("c")
	if err != nil {
		t.Fatal(err)
	}

	// Replace the collection by another one with the same name and a different vector size.
	if _, err := db.DeleteCollection(background, "c"); err != nil {
		t.Fatal(err)
	}
	config := api.DefaultCollectionConfig(3, api.Dot)
	if err := db.CreateCollection(background, "c", config); err != nil {
		t.Fatal(err)
	}
	if err := db.UpdateAliases(background, []api.AliasAction{{Create: &api.Alias{Name: "alias", Collection: "c"}}}); err != nil {
		t.Fatal(err)
	}
	writeOne(t, db, "c", api.Operation{Kind: api.OpUpsert,
		Points: []api.Point{{ID: api.NumberID(1), Vectors: api.Unnamed([]float32{1, 2, 3})}}})
	location := "file://" + filepath.Join(dir, "c", s.Name)
	if err := db.RecoverSnapshot(background, "alias", api.SnapshotSource{Location: location, RecoverOptions: api.RecoverOptions{Checksum: strings.ToUpper(s.Checksum)}}); err != nil {
		t.Fatal(err)
	}
	fresh := openWith(t, storagetest.NewCrashFS(nil), t.TempDir())
	defer fresh.Close()
	if err := upload(fresh.Engine(), "d", content, ""); err != nil {
		t.Fatal(err)
	}
	check := func(db *engine.Coordinator, name string) {
		t.Helper()
		if found := stateOf(t, db, name); !maps.Equal(found, want) {
			t.Errorf("%s: %d points, want %d", name, len(found), len(want))
		}
		checkFound(t, db, name, points)
		got, err := db.CollectionInfo(name)
		if err != nil || !reflect.DeepEqual(got.Config, info.Config) || got.Points != len(want) {
			t.Errorf("%s: %+v, %v, want %+v", name, got, err, info)
		}
	}
	check(db, "alias")
	check(fresh.Engine(), "d")
	last, _, err := fresh.replica.DB.LastApplied()
	if err != nil {
		t.Fatal(err)
	}
	for id := range points {
		got, err := fresh.Engine().Retrieve(background, "d", api.RetrieveRequest{IDs: []api.PointID{api.NumberID(id)}})
		if err != nil || len(got) != 1 || got[0].Version > last {
			t.Errorf("point %d is %v, written by entries to come: the last was %d (%v)", id, got, last, err)
		}
	}
	if got := stateOf(t, db, "other"); len(got) != 0 || !db.CollectionExists("other") {
		t.Errorf("another collection has %d points", len(got))
	}
	for _, n := range []*Node{n, fresh} {
		db := n.Engine()
		name := db.Collections()[0]
		p := api.Point{ID: api.NumberID(3), Vectors: api.Unnamed(h.vector()),
			Payload: []byte(`{"new":true}`)}
		writeOne(t, db, name, api.Operation{Kind: api.OpUpsert, Points: []api.Point{p}})
		got, err := db.Retrieve(background, name, api.RetrieveRequest{IDs: []api.PointID{p.ID}, Select: api.Selection{Payload: true}})
		if err != nil || len(got) != 1 || string(got[0].Payload) != `{"new":true}` {
			t.Errorf("after a write: %v, %v", got, err)
		}
		last, _, err := n.replica.DB.LastApplied()
		if err != nil || got[0].Version != last {
			t.Errorf("the point has version %d, the last entry is %d (%v)", got[0].Version, last, err)
		}
	}
	delete(points, 3)
	delete(want, 3)
	closeNode(t, n)
	n = openWith(t, disk, dir)
	defer n.Close()
	after := stateOf(t, n.Engine(), "c")
	delete(after, 3)
	if !maps.Equal(after, want) {
		t.Errorf("%d points after a restart, want %d", len(after), len(want))
	}
	// After a restart, nothing of the replaced data may be left.
	report, err := n.replica.Store.Verify(background, nil)
	if err != nil || report.ProblemCount != 0 || int(report.Points) != len(want)+1 {
		t.Errorf("%+v, %v", report, err)
	}
}

// TestReadsWhileReplaced reads a collection while snapshots with two different states replace it
// repeatedly. Each answer must come entirely from one of the two states.
func TestReadsWhileReplaced(t *testing.T) {
	n := openWith(t, storagetest.NewCrashFS(nil), t.TempDir())
	defer n.Close()
	db := n.Engine()
	create(t, db, "c", 1)
	const points = 100
	var contents [2][]byte
	for state := range 2 {
		op := api.Operation{Kind: api.OpUpsert}
		for i := range points {
			v := make([]float32, cutDim)
			v[0] = float32(i)
			op.Points = append(op.Points, api.Point{ID: api.NumberID(uint64(i)), Vectors: api.Unnamed(v),
				Payload: fmt.Appendf(nil, `{"state":%d}`, state)})
		}
		writeOne(t, db, "c", op)
		contents[state] = contentOf(t, db, "c", snapshotOf(t, db, "c"))
	}
	var stop atomic.Bool
	var readers sync.WaitGroup
	for range 2 {
		readers.Go(func() {
			for !stop.Load() && !t.Failed() {
				hits, err := db.Search(background, "c", api.Query{Nearest: api.Near(make([]float32, cutDim)), Limit: points, Params: api.SearchParams{Exact: true},
					Select: api.Selection{Payload: true}})
				if err != nil || len(hits) != points {
					t.Errorf("%d hits, %v", len(hits), err)
					return
				}
				for _, hit := range hits {
					if !bytes.Equal(hit.Payload, hits[0].Payload) {
						t.Errorf("hits with %s and %s", hit.Payload, hits[0].Payload)
						return
					}
				}
			}
		})
	}
	for i := range 8 {
		if err := upload(db, "c", contents[i%2], ""); err != nil {
			t.Error(err)
			break
		}
	}
	stop.Store(true)
	readers.Wait()
}

// TestPowerCutsWhileRecovering cuts the power after every file operation of a recovery. The
// collection must then be entirely the old one or entirely the recovered one, and the recovered one
// if the recovery was acknowledged. No rows of the other one may be left.
func TestPowerCutsWhileRecovering(t *testing.T) {
	seed := seedOf(t)
	var watching atomic.Bool
	var acked atomic.Bool
	var mu sync.Mutex
	var cuts []cut
	var disk *storagetest.CrashFS
	disk = storagetest.NewCrashFS(func(operation string) {
		if !watching.Load() {
			return
		}
		mu.Lock()
		defer mu.Unlock()
		for _, percent := range keptPercents {
			c := cut{operation: operation, percent: percent, hadCollection: acked.Load()}
			c.disk = disk.Crash(percent, seed+uint64(len(cuts)))
			cuts = append(cuts, c)
		}
	})
	dir := t.TempDir()
	n := openWith(t, disk, dir)
	db := n.Engine()
	create(t, db, "c", 2)
	h := newHistory(seed)
	for range 60 {
		writeOne(t, db, "c", h.nextSingle())
	}
	old := h.states[len(h.states)-1]
	s := snapshotOf(t, db, "c")
	for range 60 {
		writeOne(t, db, "c", h.nextSingle())
	}
	newer := h.states[len(h.states)-1]
	watching.Store(true)
	if err := db.RecoverSnapshot(background, "c", api.SnapshotSource{Location: "file://" + filepath.Join(dir, "c", s.Name)}); err != nil {
		t.Fatal(err)
	}
	acked.Store(true)
	writeOne(t, db, "c", api.Operation{Kind: api.OpDelete, IDs: []api.PointID{api.NumberID(1000)}})
	watching.Store(false)
	closeNode(t, n)
	outcomes := map[string]int{}
	for _, c := range cuts {
		n := openWith(t, c.disk, dir)
		name := fmt.Sprintf("after %q with %d%% of unsynced data", c.operation, c.percent)
		found := stateOf(t, n.Engine(), "c")
		switch {
		case maps.Equal(found, old):
			outcomes["recovered"]++
		case maps.Equal(found, newer) && !c.hadCollection:
			outcomes["as it was"]++
		default:
			t.Errorf("%s, acknowledged: %v: %d points are neither the %d before nor the %d recovered", name,
				c.hadCollection, len(found), len(newer), len(old))
		}
		report, err := n.replica.Store.Verify(background, nil)
		if err != nil || report.ProblemCount > 0 || int(report.Points) != len(found) {
			t.Errorf("%s: %d points, %+v, %v", name, len(found), report, err)
		}
		closeNode(t, n)
		if t.Failed() {
			return
		}
	}
	t.Logf("%d power cuts: %v", len(cuts), outcomes)
	if len(outcomes) != 2 {
		t.Error("not all outcomes were met")
	}
}

// TestDamagedSnapshots changes bytes of a snapshot and truncates it. Each must be refused without
// changing anything, not even the log.
func TestDamagedSnapshots(t *testing.T) {
	dir := t.TempDir()
	n := openWith(t, storagetest.NewCrashFS(nil), dir)
	defer n.Close()
	db := n.Engine()
	create(t, db, "c", 2)
	h := newHistory(seedOf(t))
	for range 10 {
		writeOne(t, db, "c", h.nextSingle())
	}
	content := contentOf(t, db, "c", snapshotOf(t, db, "c"))
	writeOne(t, db, "c", h.nextSingle())
	before, _, err := n.replica.DB.LastApplied()
	if err != nil {
		t.Fatal(err)
	}
	refused := func(what string, content []byte, checksum string) {
		t.Helper()
		if err := upload(db, "c", content, checksum); api.KindOf(err) != api.KindInvalid {
			t.Errorf("%s: %v", what, err)
		}
	}
	for i := range content {
		if i%16 != 0 { // a sample is enough, because the tests of archives change every byte
			continue
		}
		damaged := bytes.Clone(content)
		damaged[i] ^= 1 << (i % 8)
		refused(fmt.Sprintf("byte %d changed", i), damaged, "")
		refused(fmt.Sprintf("cut off at %d", i), content[:i], "")
	}
	refused("a byte more", append(bytes.Clone(content), 0), "")
	refused("another checksum", content, strings.Repeat("0", 64))
	refused("a snapshot of nothing", nil, "")
	after, _, err := n.replica.DB.LastApplied()
	if err != nil || before != after {
		t.Errorf("the log went from %d to %d (%v)", before, after, err)
	}
	if found := stateOf(t, db, "c"); !maps.Equal(found, h.states[len(h.states)-1]) {
		t.Errorf("the collection has changed: %d points", len(found))
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) != 1 {
		t.Errorf("files left: %v, %v", left, err)
	}
	if err := upload(db, "c", content, ""); err != nil {
		t.Error(err)
	}
}

// TestLocations tries to recover from files outside the permitted folder and from things that are
// not regular files.
func TestLocations(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "snapshots")
	n := openWith(t, storagetest.NewCrashFS(nil), dir)
	defer n.Close()
	db := n.Engine()
	create(t, db, "c", 1)
	s := snapshotOf(t, db, "c")
	inside := filepath.Join(dir, "c", s.Name)
	outside := filepath.Join(filepath.Dir(dir), "outside.snapshot")
	if err := os.Link(inside, outside); err != nil {
		t.Fatal(err)
	}
	for link, target := range map[string]string{"link.snapshot": outside, "c/up.snapshot": "../../outside.snapshot", "c/ok.snapshot": s.Name} {
		if err := os.Symlink(target, filepath.Join(dir, link)); err != nil {
			t.Fatal(err)
		}
	}
	if err := syscall.Mkfifo(filepath.Join(dir, "pipe.snapshot"), 0o600); err != nil {
		t.Fatal(err)
	}
	f := func(location string, kind api.Kind) {
		t.Helper()
		err := db.RecoverSnapshot(background, "d", api.SnapshotSource{Location: location})
		if api.KindOf(err) != kind {
			t.Errorf("%s: %v", location, err)
		}
		if db.CollectionExists("d") {
			t.Errorf("%s: was recovered", location)
		}
	}
	f("file://"+outside, api.KindInvalid)
	f("file://"+dir, api.KindInvalid)
	f("file://"+dir+"/c", api.KindInvalid)
	f("file://"+dir+"/link.snapshot", api.KindInvalid)
	f("file://"+dir+"/c/up.snapshot", api.KindInvalid)
	f("file://"+dir+"/pipe.snapshot", api.KindInvalid)
	f("file://"+dir+"/../outside.snapshot", api.KindInvalid)
	f("file://"+dir+"/%2e%2e/outside.snapshot", api.KindInvalid)
	f("file://"+dir+"/c/"+s.Name+"x", api.KindNotFound)
	f("file://"+dir+"/c/"+s.Name+".sha256", api.KindInvalid)
	f("file://elsewhere"+inside, api.KindInvalid)
	f("file:c/"+s.Name, api.KindInvalid)
	f(inside, api.KindInvalid)
	f("", api.KindInvalid)
	f("ftp://x/y", api.KindInvalid)
	f("http://127.0.0.1:1/x", api.KindUnsupported)
	f("http://[::", api.KindInvalid)
	for _, name := range []string{"", ".snapshot", "..", "../c/" + s.Name, "c/" + s.Name, s.Name + "/", "~x.snapshot", s.Name + ".sha256",
		"a\x00.snapshot", "%2e%2e.snapshot", strings.Repeat("a", 240) + ".snapshot"} {
		if _, _, err := db.OpenSnapshot("c", name); api.KindOf(err) != api.KindUnprocessable {
			t.Errorf("open %q: %v", name, err)
		}
		if err := db.DeleteSnapshot("c", name); api.KindOf(err) != api.KindUnprocessable {
			t.Errorf("delete %q: %v", name, err)
		}
	}
	if err := db.RecoverSnapshot(background, "d", api.SnapshotSource{Location: "file://" + dir + "/c/ok.snapshot"}); err != nil {
		t.Error(err) // a link to a file inside the folder is allowed
	}
}

// TestSnapshotFiles lists and deletes snapshots of collections with unusual names. It also checks
// that leftovers of interrupted operations are removed.
func TestSnapshotFiles(t *testing.T) {
	dir := t.TempDir()
	disk := storagetest.NewCrashFS(nil)
	n := openWith(t, disk, dir)
	db := n.Engine()
	names := []string{".", "..", "c", "C%2E", "ü", "~x", strings.Repeat("長", 255),
		strings.Repeat("長", 254) + "x", "a b"}
	made := map[string]string{}
	for _, name := range names {
		create(t, db, name, 1)
		made[name] = snapshotOf(t, db, name).Name
	}
	made[""] = snapshotOf(t, db, "").Name
	for owner, want := range made {
		list, err := db.Snapshots(owner)
		if err != nil || len(list) != 1 || list[0].Name != want || len(list[0].Checksum) != 64 || list[0].Size == 0 {
			t.Errorf("snapshots of %q: %v, %v", owner, list, err)
		}
	}
	if _, err := db.Snapshots("nowhere"); api.KindOf(err) != api.KindNotFound {
		t.Error(err)
	}
	if err := db.DeleteSnapshot("c", made[""]); api.KindOf(err) != api.KindNotFound {
		t.Error(err)
	}
	if err := db.DeleteSnapshot("c", made["c"]); err != nil {
		t.Error(err)
	}
	if list, err := db.Snapshots("c"); err != nil || len(list) != 0 {
		t.Errorf("%v, %v", list, err)
	}
	closeNode(t, n)
	for _, name := range []string{"~123", "c/~456", "c/gone.snapshot.sha256"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("x"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	n = openWith(t, disk, dir)
	defer n.Close()
	if left, err := os.ReadDir(filepath.Join(dir, "c")); err != nil || len(left) != 0 {
		t.Errorf("left: %v, %v", left, err)
	}
	if _, err := os.Stat(filepath.Join(dir, "~123")); !os.IsNotExist(err) {
		t.Error(err)
	}
	if list, err := n.Engine().Snapshots(""); err != nil || len(list) != 1 {
		t.Errorf("%v, %v", list, err)
	}
}

// TestNodeSnapshot restores a snapshot of a whole node into an empty node, and one of its
// collections over an existing one.
func TestNodeSnapshot(t *testing.T) {
	seed := seedOf(t)
	dir := t.TempDir()
	n := openWith(t, storagetest.NewCrashFS(nil), dir)
	defer n.Close()
	db := n.Engine()
	var states []cutState
	for i, name := range []string{"a", "b", "empty"} {
		create(t, db, name, i+1)
		h := newHistory(seed + uint64(i))
		for range 50 * (2 - i) {
			writeOne(t, db, name, h.nextSingle())
		}
		states = append(states, h.states[len(h.states)-1])
	}
	if err := db.UpdateAliases(background, []api.AliasAction{{Create: &api.Alias{Name: "z", Collection: "b"}}}); err != nil {
		t.Fatal(err)
	}
	s := snapshotOf(t, db, "")
	path := filepath.Join(dir, s.Name)
	disk := storagetest.NewCrashFS(nil)
	to := openWith(t, disk, t.TempDir())
	check := func() {
		t.Helper()
		for i, name := range []string{"a", "z", "empty"} {
			if found := stateOf(t, to.Engine(), name); !maps.Equal(found, states[i]) || found == nil {
				t.Errorf("%s: %d points, want %d", name, len(found), len(states[i]))
			}
		}
	}
	if err := to.Engine().RestoreNode(background, path); err != nil {
		t.Fatal(err)
	}
	check()
	if err := to.Engine().RestoreNode(background, path); api.KindOf(err) != api.KindExists {
		t.Errorf("restored over what was there: %v", err)
	}
	closeNode(t, to)
	to = openWith(t, disk, t.TempDir())
	defer to.Close()
	check()

	// Recover a single collection of the snapshot.
	writeOne(t, db, "a", api.Operation{Kind: api.OpDelete,
		IDs: slices.Collect(func(yield func(api.PointID) bool) {
			for id := range states[0] {
				if !yield(api.NumberID(id)) {
					return
				}
			}
		})})
	location := api.SnapshotSource{Location: "file://" + path}
	if err := db.RecoverSnapshot(background, "a", location); err != nil {
		t.Fatal(err)
	}
	if found := stateOf(t, db, "a"); !maps.Equal(found, states[0]) {
		t.Errorf("%d points, want %d", len(found), len(states[0]))
	}
	if err := db.RecoverSnapshot(background, "c", location); api.KindOf(err) != api.KindNotFound {
		t.Error(err)
	}
	one := snapshotOf(t, db, "a")
	empty := openWith(t, storagetest.NewCrashFS(nil), t.TempDir())
	defer empty.Close()
	if err := empty.Engine().RestoreNode(background, filepath.Join(dir, "a", one.Name)); api.KindOf(err) != api.KindInvalid {
		t.Errorf("a collection's snapshot was restored as a node's: %v", err)
	}
}

// TestFetchKeepsItsKey follows redirects between allowed URLs.
func TestFetchKeepsItsKey(t *testing.T) {
	f, err := newFetcher([]string{"https://a.example", "http://a.example", "https://b.example"})
	testutil.Must(t, err)
	check := func(target string, want int) {
		t.Helper()
		next := httptest.NewRequest(http.MethodGet, target, nil)
		next.Header = http.Header{"Api-Key": {"secret"}, "Referer": {"https://a.example/c?signature=secret"}}
		testutil.Must(t, f.client.CheckRedirect(next, []*http.Request{httptest.NewRequest(http.MethodGet, "https://a.example/c", nil)}))
		if len(next.Header) != want {
			t.Errorf("%s gets %v, want %d headers", target, next.Header, want)
		}
	}
	check("https://a.example/d", 2)
	check("http://a.example/c", 0)
	check("https://b.example/c", 0)
}

// TestFetch recovers snapshots from URLs. Only permitted URLs may be used, and redirects must not
// lead to others.
func TestFetch(t *testing.T) {
	from := openWith(t, storagetest.NewCrashFS(nil), t.TempDir())
	defer from.Close()
	create(t, from.Engine(), "c", 1)
	content := contentOf(t, from.Engine(), "c", snapshotOf(t, from.Engine(), "c"))
	var keys []string
	handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		keys = append(keys, r.Header.Get("Api-Key"))
		switch r.URL.Path {
		case "/backups/c.snapshot", "/private/c.snapshot":
			_, _ = w.Write(content)
		case "/backups/moved":
			http.Redirect(w, r, "/backups/c.snapshot", http.StatusFound)
		case "/backups/out":
			http.Redirect(w, r, "/private/c.snapshot", http.StatusFound)
		case "/backups/loop":
			http.Redirect(w, r, "/backups/loop", http.StatusFound)
		default:
			http.NotFound(w, r)
		}
	})
	server := httptest.NewServer(handler)
	defer server.Close()
	n := openWith(t, storagetest.NewCrashFS(nil), t.TempDir(), server.URL+"/backups/")
	defer n.Close()
	f := func(path string, kind api.Kind, requests int) {
		t.Helper()
		keys = nil
		err := n.Engine().RecoverSnapshot(background, "d",
			api.SnapshotSource{Location: server.URL + path, APIKey: "secret"})
		if api.KindOf(err) != kind || err == nil || len(keys) != requests {
			t.Errorf("%s: %v after %d requests", path, err, len(keys))
		}
	}
	f("/private/c.snapshot", api.KindUnsupported, 0)
	f("/backups", api.KindUnsupported, 0)
	f("/backupsX/c.snapshot", api.KindUnsupported, 0)
	f("/backups/../private/c.snapshot", api.KindUnsupported, 0)
	f("/backups/%2e%2e/private/c.snapshot", api.KindUnsupported, 0)
	f("/backups/out", api.KindUnsupported, 1)
	f("/backups/loop", api.KindInvalid, fetchRedirectsMax+1)
	f("/backups/none", api.KindInvalid, 1)
	for _, path := range []string{"/backups/c.snapshot", "/backups/moved"} {
		keys = nil
		err := n.Engine().RecoverSnapshot(background, "d",
			api.SnapshotSource{Location: server.URL + path, APIKey: "secret"})
		if err != nil || keys[0] != "secret" {
			t.Errorf("%s: %v, keys %q", path, err, keys)
		}
	}
	for _, bad := range []string{"example.com", "ftp://x/", "http://", "http://u:p@x/", "http://x/../y", "http://x/?q=1", "http://x/%2e"} {
		if _, err := Open(Config{DataDir: "data", FS: storagetest.NewCrashFS(nil), SnapshotURLs: []string{bad}, Logger: quiet}); err == nil {
			t.Errorf("%q is allowed", bad)
		}
	}
}

// TestSnapshotsEndWithTheNode stops a node while it creates and receives snapshots.
func TestSnapshotsEndWithTheNode(t *testing.T) {
	n := openWith(t, storagetest.NewCrashFS(nil), t.TempDir())
	db := n.Engine()
	create(t, db, "c", 1)
	entered, closed := make(chan struct{}), make(chan struct{})
	received := make(chan error)
	go func() {
		_, err := db.ReceiveSnapshot(background, "c", readerFunc(func(p []byte) (int, error) {
			select {
			case <-entered:
			default:
				close(entered)
			}
			return len(p), nil // endless data
		}), api.RecoverOptions{})
		received <- err
	}()
	<-entered
	go func() {
		defer close(closed)
		closeNode(t, n)
	}()
	if err := <-received; api.KindOf(err) != api.KindClosed {
		t.Errorf("receiving ended with %v", err)
	}
	<-closed
	if _, err := db.CreateSnapshot(context.Background(), "c"); api.KindOf(err) != api.KindClosed {
		t.Errorf("after the close: %v", err)
	}
}

// TestSnapshotsAreBounded checks that the number of concurrent snapshot operations is limited, and
// that a recovery is refused if the disk has no room.
func TestSnapshotsAreBounded(t *testing.T) {
	disk := storagetest.NewCrashFS(nil)
	n := openWith(t, disk, t.TempDir())
	defer n.Close()
	db := n.Engine()
	create(t, db, "c", 1)
	writeOne(t, db, "c", newHistory(1).next())
	content := contentOf(t, db, "c", snapshotOf(t, db, "c"))
	const atOnce = 4
	entered, leave := make(chan struct{}), make(chan struct{})
	var receivers sync.WaitGroup
	for range atOnce {
		receivers.Go(func() {
			_, err := db.ReceiveSnapshot(background, "d", readerFunc(func([]byte) (int, error) {
				entered <- struct{}{}
				<-leave
				return 0, io.ErrUnexpectedEOF
			}), api.RecoverOptions{})
			if err == nil {
				t.Error("what cannot be read was received")
			}
		})
		<-entered
	}
	if _, err := db.CreateSnapshot(background, "c"); api.KindOf(err) != api.KindOverloaded {
		t.Errorf("one too many: %v", err)
	}
	close(leave)
	receivers.Wait()
	disk.SetAvailable(100 << 20)
	if err := upload(db, "d", content, ""); api.KindOf(err) != api.KindNoSpace || db.CollectionExists("d") {
		t.Errorf("with a full disk: %v", err)
	}
	disk.SetAvailable(1 << 30)
	if err := upload(db, "d", content, ""); err != nil {
		t.Error(err)
	}
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }
