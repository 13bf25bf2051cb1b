package node

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/node/internal/cluster"
	"github.com/vectord/vectord/replication/transport"
	"github.com/vectord/vectord/storage"
)

// TestCheckFindsDamage damages a random file of a data directory in each round. If Check reports
// nothing, a node must start from the directory and answer as before. Check must report nothing on
// the undamaged directories, and must never change a directory.
//
// A seed repeats the choices of a round. But the files contain random numbers, so their bytes
// differ from run to run.
func TestCheckFindsDamage(t *testing.T) { testCheck(t, 60) }

// TestLongCheckFindsDamage has more rounds. CHECK_ROUNDS sets their number.
func TestLongCheckFindsDamage(t *testing.T) {
	testutil.Long(t)
	rounds, err := strconv.Atoi(cmp.Or(os.Getenv("CHECK_ROUNDS"), "300"))
	if err != nil {
		t.Fatal(err)
	}
	testCheck(t, rounds)
}

func testCheck(t *testing.T, rounds int) {
	specimens := []*specimen{{name: "stopped server"}, {name: "killed server", killed: true},
		{name: "stopped member", member: true}, {name: "killed member", member: true, killed: true}}
	each := func(name string, f func(*specimen, *testing.T)) bool {
		return t.Run(name, func(t *testing.T) {
			for _, s := range specimens {
				t.Run(s.name, func(t *testing.T) { virtual(t, func(t *testing.T) { f(s, t) }) })
			}
		})
	}
	for _, s := range specimens {
		s.dir = t.TempDir()
	}
	if !each("build", (*specimen).build) || !each("healthy", (*specimen).healthy) {
		return
	}
	y := &tally{counts: map[string]int{}}
	t.Cleanup(func() { t.Log(y) })
	seeded(t, rounds, func(t *testing.T, rng *rand.Rand) { specimens[rng.IntN(len(specimens))].round(t, rng, y) })
}

// A specimen is a healthy data directory. Each round damages a copy of it.
type specimen struct {
	name string
	// A member is the only node of its cluster, so that no other node can make up for a loss.
	member  bool
	killed  bool
	dir     string
	answers map[string]string // of the node that wrote the directory, by question
}

// build writes the directory. Its stores have several tables, and logs that the tables lack.
func (s *specimen) build(t *testing.T) {
	dir := tempDir(t)
	rng := rand.New(rand.NewPCG(5, 6))
	change := func(n *Node, first uint64) {
		upsert(t, n.Engine(), first, clusteredOf(rng, 20, formatDim))
		_, err := n.Scheduler().Tasks().Submit(t.Context(), "q", []api.NewTask{{Payload: fmt.Append(nil, first)}})
		testutil.Must(t, err)
		for i := first; s.member && i < first+10; i++ {
			testutil.Must(t, pointIn("placed")(t.Context(), n, i))
		}
	}
	s.run(t, dir, func(n *Node) {
		fillFormat(t, n)
		for _, collection := range []string{"c", ""} {
			_, err := n.Engine().CreateSnapshot(t.Context(), collection)
			testutil.Must(t, err)
		}
		if s.member {
			testutil.Must(t, n.Engine().CreateCollection(t.Context(), "placed", placedConfig(2, 1)))
		}
		testutil.Must(t, n.replica.Store.Compact(t.Context()))
		change(n, 100)
	})
	s.run(t, dir, func(n *Node) { // the start has written the logs to tables
		change(n, 150)
		if s.member {
			testutil.Must(t, n.cluster.Group().Snapshot())
		}
		change(n, 200)
		s.answers = s.ask(t, n)
		if s.killed {
			synctest.Wait()
			testutil.Must(t, copyDir(s.dir, dir))
		}
	})
	if !s.killed {
		testutil.Must(t, copyDir(s.dir, dir))
	}
}

func (s *specimen) healthy(t *testing.T) {
	dir := s.copy(t, s.dir)
	kinds := map[string]bool{}
	for name := range readFiles(t, dir) {
		kinds[kindOfFile(name)] = true
	}
	want := []string{"store: table", "store: log", "store: graph", "snapshot: archive"}
	if s.member {
		want = append(want, "shard: table", "shard: log", "Raft log: table", "Raft log: log", "Raft snapshot: table")
	}
	for _, kind := range want {
		if !kinds[kind] {
			t.Errorf("there is no file of the kind %q", kind)
		}
	}
	if found := findings(t, dir); found != nil {
		t.Errorf("Check reports %v", found)
	}
	s.compare(t, dir, s.answers, s.member)
}

// round damages a copy of the directory, and counts the outcome.
func (s *specimen) round(t *testing.T, rng *rand.Rand, y *tally) {
	dir := s.copy(t, s.dir)
	how := []string{"flip", "flip", "flip", "cut", "cut", "hole", "hole", "removal"}[rng.IntN(8)]
	name, where := damageFile(t, rng, dir, how)
	kind, outcome := kindOfFile(name), "harmless"
	defer func() {
		if t.Failed() {
			outcome = "MISSED"
			t.Logf("%s: %s of %s%s", s.name, how, name, where)
		}
		for _, by := range []string{"all", "damage " + how, "directory of a " + s.name, "file " + kind} {
			y.add(by+": "+outcome, 1)
		}
	}()
	if findings(t, dir) != nil {
		outcome = "detected"
		return
	}
	want := s.answers
	if kind == "snapshot: checksum" && how == "removal" {
		// This looks like a snapshot that the operator has copied here, which needs no checksum.
		outcome, want = "listed without checksum", maps.Clone(want)
		want["checksum of "+strings.TrimSuffix(filepath.Base(name), ".sha256")] = ""
	}
	s.compare(t, dir, want, strings.HasPrefix(kind, "Raft"))
}

// copy returns a copy of a directory that a member takes for the original.
func (s *specimen) copy(t *testing.T, from string) string {
	dir := tempDir(t)
	testutil.Must(t, copyDir(dir, from))
	if s.member {
		i, err := cluster.OpenIdentity(dir)
		testutil.Must(t, err)
		testutil.Must(t, i.Save())
	}
	return dir
}

// compare starts a node from dir and compares its answers. An ordinary start hardly reads Raft's
// snapshots and logs. So if restore is set, a second node must restore all stores from these.
func (s *specimen) compare(t *testing.T, dir string, want map[string]string, restore bool) {
	dirs := []string{dir}
	if restore {
		bare := s.copy(t, dir)
		folders, err := stores(bare)
		testutil.Must(t, err)
		for _, folder := range folders {
			testutil.Must(t, storage.Remove(nil, filepath.Join(bare, folder)))
		}
		dirs = append(dirs, bare)
	}
	for start, dir := range dirs {
		s.run(t, dir, func(n *Node) {
			got := s.ask(t, n)
			for question, answer := range want {
				if got[question] != answer {
					t.Errorf("start %d, %s: got and want %s", start+1, question, firstDifference(got[question], answer))
				}
			}
			// Damage must not wait in a part of a table that only a compaction reads.
			testutil.Must(t, n.replica.Store.Compact(t.Context()))
		})
	}
}

// run starts a node, passes it to f, and stops it.
func (s *specimen) run(t *testing.T, dir string, f func(*Node)) {
	c := Config{DataDir: dir, Logger: quiet, Fatal: func(err error) { t.Errorf("fatal: %v", err) }}
	if s.member {
		station := networkOf(t).station()
		c.Cluster = &Cluster{Listen: "127.0.0.1:7000", Security: transport.Security{Insecure: true},
			LeaderWait: leaderWait, Dial: station.dial, NewListener: station.listen}
	}
	n, err := Open(c)
	testutil.Must(t, err)
	defer func() {
		if err := n.Close(); err != nil {
			t.Error(err)
		}
	}()
	if s.member {
		testutil.Eventually(t, "the only member leads", n.Membership().Leading)
		testutil.Must(t, n.Membership().Synced(t.Context()))
	}
	f(n)
}

// ask returns the answers of askFormat, and those about snapshots and the distributed collection.
func (s *specimen) ask(t *testing.T, n *Node) map[string]string {
	db := n.Engine()
	// A damaged graph is built again.
	waitFor(t, db, "a complete index", func(i api.CollectionInfo) bool { return i.Status == api.StatusGreen })
	answers := askFormat(t, n)
	for _, collection := range []string{"c", ""} {
		list, err := db.Snapshots(collection)
		testutil.Must(t, err)
		for _, snapshot := range list {
			r, _, err := db.OpenSnapshot(collection, snapshot.Name)
			testutil.Must(t, err)
			b, err := io.ReadAll(r)
			testutil.Must(t, errors.Join(err, r.Close()))
			answers["snapshots"] += fmt.Sprintf("%s %d %x\n", snapshot.Name, snapshot.Size, sha256.Sum256(b))
			answers["checksum of "+snapshot.Name] = snapshot.Checksum
		}
	}
	if s.member {
		all := api.Selection{Vectors: true, Payload: true}
		page, err := db.Scroll(t.Context(), "placed", api.ScrollRequest{Limit: formatPoints, Select: all})
		testutil.Must(t, err)
		for _, p := range page.Points {
			answers["placed points"] += fmt.Sprintf("%s %s %v\n", p.ID, p.Payload, p.Vectors.Unnamed())
		}
		hits, err := db.Search(t.Context(), "placed", api.Query{Nearest: api.Near([]float32{1, 0}), Limit: 20})
		testutil.Must(t, err)
		for _, h := range hits {
			answers["placed search"] += fmt.Sprintln(h.ID, h.Score)
		}
		count, err := db.Count(t.Context(), "placed", api.CountRequest{})
		testutil.Must(t, err)
		answers["placed count"] = fmt.Sprint(count)
	}
	return answers
}

// findings runs Check. It returns an error if `vectord check` would exit with status 1.
func findings(t *testing.T, dir string) error {
	before := readFiles(t, dir)
	report, err := Check(t.Context(), dir, quiet, nil)
	after := readFiles(t, dir)
	maps.DeleteFunc(after, func(name string, _ []byte) bool { // Check must lock the stores
		kind := kindOfFile(name)
		return before[name] == nil && strings.HasSuffix(kind, "LOCK") && kind != "Raft snapshot: LOCK"
	})
	if !maps.EqualFunc(before, after, bytes.Equal) {
		t.Error("Check has changed the directory")
	}
	if err == nil && report.ProblemCount > 0 {
		err = fmt.Errorf("%q", report.Problems)
	}
	return err
}

// damageFile damages a random file, and returns its name and the place. Each kind of file is
// equally likely. Other hard links of the file share the damage, as they do on a disk.
func damageFile(t *testing.T, rng *rand.Rand, dir, how string) (name, where string) {
	files := readFiles(t, dir)
	byKind := map[string][]string{}
	for _, name := range slices.Sorted(maps.Keys(files)) {
		if how == "removal" || len(files[name]) > 0 {
			byKind[kindOfFile(name)] = append(byKind[kindOfFile(name)], name)
		}
	}
	names := byKind[slices.Sorted(maps.Keys(byKind))[rng.IntN(len(byKind))]]
	name = names[rng.IntN(len(names))]
	path, whole := filepath.Join(dir, name), files[name]
	if how == "removal" {
		testutil.Must(t, os.Remove(path))
		return name, ""
	}
	b := slices.Clone(whole)
	for bytes.Equal(b, whole) { // a hole may hit only zeros
		at := rng.IntN(len(b))
		if rng.IntN(3) == 0 { // the end has the last records of a log, and the index and footer of a table
			at = len(b) - 1 - rng.IntN(min(len(b), 1<<rng.IntN(12)))
		}
		where = fmt.Sprintf(" at byte %d of %d", at, len(b))
		switch how {
		case "flip":
			b[at] ^= 1 << rng.IntN(8)
		case "cut":
			b = b[:at]
		case "hole":
			clear(b[at:min(len(b), at+1<<rng.IntN(13))])
		}
	}
	testutil.Must(t, os.WriteFile(path, b, 0o600))
	return name, where
}

// kindOfFile says to which part of a data directory a file belongs, and what it is there.
func kindOfFile(name string) string {
	part, base := "store", filepath.Base(name)
	switch {
	case base == cluster.IdentityFile:
		return cluster.IdentityFile
	case strings.HasPrefix(name, snapshotDir+"/") && filepath.Ext(name) == ".sha256":
		return "snapshot: checksum"
	case strings.HasPrefix(name, snapshotDir+"/"):
		return "snapshot: archive"
	case strings.Contains(name, "/"+snapshotDir+"/"):
		part = "Raft snapshot"
	case strings.HasPrefix(name, raftDir+"/"):
		part = "Raft log"
	case strings.HasPrefix(name, shardsDir+"/"):
		part = "shard"
	}
	switch {
	case filepath.Base(filepath.Dir(name)) == "index" && base != versionFile:
		base = "graph"
	case filepath.Ext(name) == ".sst":
		base = "table"
	case filepath.Ext(name) == ".log":
		base = "log"
	}
	return part + ": " + base[:strings.IndexAny(base+".", ".-")] // without the number of a manifest, for example
}

// readFiles returns the contents of all files below dir, by their relative names.
func readFiles(t *testing.T, dir string) map[string][]byte {
	files := map[string][]byte{}
	testutil.Must(t, fs.WalkDir(os.DirFS(dir), ".", func(name string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			files[name], err = os.ReadFile(filepath.Join(dir, name))
		}
		return err
	}))
	return files
}
