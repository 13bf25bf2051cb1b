package node

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/logversion"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/replication/transport"
	"github.com/vectord/vectord/server"
	"github.com/vectord/vectord/storage"
)

// The archives in testdata/formats contain data directories written by earlier versions. The file
// formatAnswers in each of them has that version's answers. Archives with the prefix member- come
// from a cluster with one node, so they also contain a Raft log. The data of formatOldMember are
// from before logversion.OldestLog.
const (
	formatsDir      = "testdata/formats"
	formatAnswers   = "answers.json"
	formatMember    = "member-"
	formatOldMember = "member-oldest.tar.gz"
	formatPoints    = 300
	formatDim       = 16
)

// TestEarlierFormats opens the data of earlier versions and compares the answers with those of
// these versions.
func TestEarlierFormats(t *testing.T) {
	t.Parallel()
	archives, err := filepath.Glob(filepath.Join(formatsDir, "*.tar.gz"))
	if err != nil || len(archives) == 0 {
		t.Fatalf("no archives in %s: %v", formatsDir, err)
	}
	for _, archive := range archives {
		t.Run(strings.TrimSuffix(filepath.Base(archive), ".tar.gz"), func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			extract(t, archive, dir)
			b, err := os.ReadFile(filepath.Join(dir, formatAnswers))
			if err != nil {
				t.Fatal(err)
			}
			var want map[string]string
			if err := json.Unmarshal(b, &want); err != nil {
				t.Fatal(err)
			}
			if found := findings(t, dir); found != nil {
				t.Errorf("Check reports %v", found)
			}
			if filepath.Base(archive) == formatOldMember {
				dir = restoredInstead(t, dir)
			}
			metrics := prometheus.NewRegistry()
			n := openFormat(t, dir, strings.HasPrefix(filepath.Base(archive), formatMember), metrics)
			got := askFormat(t, n)
			for question, answer := range want {
				if got[question] != answer {
					t.Errorf("%s: got\n%s\nwant\n%s", question, got[question], answer)
				}
			}
			if rebuilt := counter(t, metrics, "vectord_index_rebuilds_total"); rebuilt != 0 {
				t.Errorf("%v graphs were built again", rebuilt)
			}
			if v := n.replica.DB.Version(); n.cluster == nil && v != logversion.Newest {
				t.Errorf("version %d is active after the start", v)
			}
			upsert(t, n.Engine(), formatPoints, clusteredOf(rand.New(rand.NewPCG(3, 4)), 10, formatDim))
			if err := n.Close(); err != nil {
				t.Error(err)
			}
		})
	}
}

// restoredInstead checks that a member of an older cluster refuses to start, and follows the advice
// of the error. It returns a data directory as the restore of the cluster's backup leaves it.
func restoredInstead(t *testing.T, dir string) string {
	t.Helper()
	_, err := Open(Config{DataDir: dir, Logger: quiet,
		Cluster: &Cluster{Listen: "127.0.0.1:0", Security: transport.Security{Secret: testSecret}}})
	if api.KindOf(err) != api.KindUnsupported || !strings.Contains(err.Error(), "vectord restore") {
		t.Fatalf("the start of an older cluster: %v", err)
	}
	folders, err := stores(dir)
	if err != nil {
		t.Fatal(err)
	}
	restored := t.TempDir()
	for _, folder := range folders {
		to := filepath.Join(restored, folder)
		must(os.MkdirAll(to, 0o700))
		for _, name := range storage.StateNames() {
			if err := os.Rename(filepath.Join(dir, folder, name), filepath.Join(to, name)); !errors.Is(err, fs.ErrNotExist) {
				must(err)
			}
		}
	}
	return restored
}

// TestWriteFormat creates archives with data of this version. `make keep-format` runs it and passes
// the name of the version in FORMAT_NAME.
func TestWriteFormat(t *testing.T) {
	name := os.Getenv("FORMAT_NAME")
	if name == "" {
		t.Skip("makes archives for later versions when FORMAT_NAME is set")
	}
	for _, prefix := range []string{"server-", formatMember} {
		dir := t.TempDir()
		n := openFormat(t, dir, prefix == formatMember, prometheus.NewRegistry())
		fillFormat(t, n)
		answers, err := json.MarshalIndent(askFormat(t, n), "", " ")
		if err != nil {
			t.Fatal(err)
		}
		if err := n.Close(); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, formatAnswers), answers, 0o600); err != nil {
			t.Fatal(err)
		}
		archive(t, dir, filepath.Join(formatsDir, prefix+name+".tar.gz"))
	}
}

func openFormat(t *testing.T, dir string, member bool, metrics *prometheus.Registry) *Node {
	t.Helper()
	c := Config{DataDir: dir, Logger: quiet, Metrics: metrics, Fatal: func(err error) { panic(err) }}
	if member {
		c.Cluster = &Cluster{Listen: "127.0.0.1:0", Security: transport.Security{Secret: testSecret}}
	}
	n, err := Open(c)
	if err != nil {
		t.Fatal(err)
	}
	if member {
		testutil.Eventually(t, "the only member leads", n.Membership().Leading)
	}
	return n
}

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

// askFormat returns the node's answers by question. New questions may be added, because the test
// only compares those that the earlier version answered.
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
	for _, task := range slices.Backward(listed) { // earlier versions list the oldest first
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

func archive(t *testing.T, dir, name string) {
	t.Helper()
	var b bytes.Buffer
	compressed, err := gzip.NewWriterLevel(&b, gzip.BestCompression)
	if err != nil {
		t.Fatal(err)
	}
	w := tar.NewWriter(compressed)
	err = errors.Join(w.AddFS(os.DirFS(dir)), w.Close(), compressed.Close(), os.MkdirAll(filepath.Dir(name), 0o755),
		os.WriteFile(name, b.Bytes(), 0o644))
	if err != nil {
		t.Fatal(err)
	}
}

func extract(t *testing.T, name, dir string) {
	t.Helper()
	f, err := os.Open(name)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	plain, err := gzip.NewReader(f)
	if err != nil {
		t.Fatal(err)
	}
	for r := tar.NewReader(plain); ; {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			return
		}
		if err != nil {
			t.Fatal(err)
		}
		path := filepath.Join(dir, filepath.FromSlash(h.Name))
		if h.FileInfo().Mode()&fs.ModeDir != 0 {
			err = os.MkdirAll(path, 0o700)
		} else if err = os.MkdirAll(filepath.Dir(path), 0o700); err == nil {
			var content []byte
			if content, err = io.ReadAll(r); err == nil {
				err = os.WriteFile(path, content, 0o600)
			}
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}
