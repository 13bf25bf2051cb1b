package node

import (
	"fmt"
	"os"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/storage/storagetest"
)

// TestManyEmptyCollections limits what an empty collection costs at a start: a little heap, but no
// goroutine and no file of its own.
func TestManyEmptyCollections(t *testing.T) {
	const (
		count       = 1000
		bytesEach   = 2 << 10
		objectsEach = 80         // allocations at a start, mostly for reading the catalog
		ownBytes    = 3500 << 10 // heap of the node itself, with its storage's caches and new files
	)
	disk := storagetest.NewCrashFS(nil)
	node := open(t, disk)
	for i := range count {
		config := api.DefaultCollectionConfig(nodeDim, api.Cosine)
		if err := node.Engine().CreateCollection(background, fmt.Sprintf("c%04d", i), config); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := node.Engine().CreateFieldIndex(background, "c0002", "f", api.FieldSchema{Type: api.FieldKeyword}, true); err != nil {
		t.Fatal(err)
	}
	if err := node.Close(); err != nil {
		t.Fatal(err)
	}
	measured := func() (m runtime.MemStats, goroutines int) {
		runtime.GC()
		runtime.GC() // again, because the content of a sync.Pool survives one garbage collection
		runtime.ReadMemStats(&m)
		return m, runtime.NumGoroutine()
	}
	// opened starts a node and returns how many objects this start allocated. It waits until the
	// node's memory and goroutines are within the limits. For a moment after a start, storage still
	// holds its old log and runs goroutines that remove it.
	opened := func(disk *storagetest.CrashFS, bytesMax, goroutinesMax int) (n *Node, objects int) {
		before, goroutinesBefore := measured()
		n = open(t, disk)
		after, _ := measured()
		testutil.Eventually(t, fmt.Sprintf("a node that holds at most %d bytes and %d goroutines", bytesMax, goroutinesMax), func() bool {
			now, goroutines := measured()
			// The memtable doubles with each flush, so its size depends on what the start had to write.
			memtable := int(n.replica.Store.Metrics().MemTableBytes)
			return int(now.HeapAlloc)-int(before.HeapAlloc)-memtable <= bytesMax && goroutines-goroutinesBefore <= goroutinesMax
		})
		return n, int(after.Mallocs - before.Mallocs)
	}
	goroutinesMax := 40 + runtime.GOMAXPROCS(0) // of one node; storage has one for each processor
	empty := storagetest.NewCrashFS(nil)
	closeNode(t, open(t, empty))
	closeNode(t, open(t, disk)) // fills all caches
	without, objectsWithout := opened(empty, ownBytes, goroutinesMax)
	closeNode(t, without)
	node, objects := opened(disk, ownBytes+count*bytesEach, goroutinesMax)
	defer func() {
		if err := node.Close(); err != nil {
			t.Error(err)
		}
	}()
	db := node.Engine()
	if names := db.Collections(); len(names) != count || !slices.IsSorted(names) {
		t.Fatalf("%d collections, want %d in order", len(names), count)
	}
	if each := (objects - objectsWithout) / count; each > objectsEach {
		t.Errorf("%d objects allocated for a collection, want at most %d", each, objectsEach)
	}

	// An empty collection works like any other.
	for _, name := range []string{"c0001", "c0002"} {
		if _, err := db.Write(background, name, []api.Operation{{Kind: api.OpUpsert, Points: []api.Point{{ID: api.NumberID(1),
			Vectors: api.Unnamed(unit(0)), Payload: []byte(`{"f":"x"}`)}}}}, api.WriteOptions{}); err != nil {
			t.Fatal(err)
		}
		f, err := api.ParseFilter([]byte(`{"must":{"key":"f","match":{"value":"x"}}}`))
		if err != nil {
			t.Fatal(err)
		}
		hits, err := db.Search(background, name, api.Query{Nearest: api.Near(unit(0)), Limit: 1, Filter: f})
		if err != nil || len(hits) != 1 {
			t.Fatalf("search of %s: %v, %v", name, hits, err)
		}
	}
	if info, err := db.CollectionInfo(fmt.Sprintf("c%04d", count-1)); err != nil || info.Points != 0 ||
		info.Status != api.StatusGreen {
		t.Fatalf("%+v, %v", info, err)
	}
}

func unit(axis int) []float32 {
	v := make([]float32, nodeDim)
	v[axis] = 1
	return v
}

func TestCreateAndDrop(t *testing.T) { createAndDrop(t, 60) }

// TestLongCreateAndDrop finds small leaks, which the caches would hide if there were only a few
// collections.
func TestLongCreateAndDrop(t *testing.T) {
	testutil.Long(t)
	createAndDrop(t, 1000)
}

// createAndDrop creates, uses and drops collections many times. The resources of the process may
// grow by at most 5 %.
func createAndDrop(t *testing.T, cycles int) {
	node, err := Open(Config{DataDir: t.TempDir(), MemoryLimit: 128 << 20, Logger: quiet,
		Fatal: func(err error) { panic(err) }})
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := node.Close(); err != nil {
			t.Error(err)
		}
	}()
	db := node.Engine()
	vectors := make([][]float32, 20)
	for i := range vectors {
		vectors[i] = unit(i % nodeDim)
	}
	cycle := func() {
		config := api.DefaultCollectionConfig(nodeDim, api.Euclid)
		config.Optimizer.IndexingThreshold = 1 // builds a graph, which needs memory outside the heap and a goroutine
		if err := db.CreateCollection(background, "c", config); err != nil {
			t.Fatal(err)
		}
		upsert(t, db, 0, vectors)
		if hits := exactIDs(t, db, vectors[3], false); len(hits) != 10 {
			t.Fatalf("%d hits", len(hits))
		}
		if existed, err := db.DeleteCollection(background, "c"); err != nil || !existed {
			t.Fatalf("delete: %v, %v", existed, err)
		}
	}
	files := func() int {
		entries, err := os.ReadDir("/proc/self/fd")
		if err != nil {
			return 0 // only Linux lists open files there
		}
		return len(entries)
	}
	objects := func() int { // counts objects instead of bytes, because storage's memtables dominate the bytes
		if err := node.replica.Store.Compact(background); err != nil { // the memtable still refers to removed data
			t.Fatal(err)
		}
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int(m.HeapObjects)
	}
	for range cycles / 2 { // fills caches and pools
		cycle()
	}
	settled(t)
	goroutines, filesBefore, objectsBefore := runtime.NumGoroutine(), files(), objects()
	for range cycles {
		cycle()
	}
	settled(t)
	within := func(what string, before, after, slack int) {
		if after > before+max(before/20, slack) {
			t.Errorf("%s: %d before and %d after %d cycles, want no more than 5 %% more", what, before, after, cycles)
		}
	}
	within("goroutines", goroutines, runtime.NumGoroutine(), 3)
	within("open files", filesBefore, files(), 3)
	within("objects on the heap", objectsBefore, objects(), 3*cycles) // a leaked collection would have at least ten
}

// settled waits until dropped collections are freed. This happens in the background and has ended
// when no goroutine of an index is left.
func settled(t *testing.T) {
	t.Helper()
	buf := make([]byte, 1<<20)
	testutil.Eventually(t, "the end of all work on indexes", func() bool {
		stacks := string(buf[:runtime.Stack(buf, true)])
		return !strings.Contains(stacks, "vectorindex.(*builder).work") && !strings.Contains(stacks, "DB).release")
	})
}
