package node_test

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/daemon"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/node"
	"github.com/vectord/vectord/replication/raftgroup"
	"github.com/vectord/vectord/replication/transport"
	"github.com/vectord/vectord/storage"
	"github.com/vectord/vectord/test/testserver"
)

// Each archive in testdata/formats has what a released program has made of the scripts beside it:
// a data directory, a backup, a snapshot of all collections, and a manifest. Archives with the
// prefix member- come from a cluster with one node, so their data directory has a Raft log too.
//
// If a change makes these tests fail, it breaks the data of users. Never write an archive again
// with another program.
const (
	formatsDir       = "testdata/formats"
	releaseCandidate = formatsDir + "/server-7aebcdca.tar.gz"
	memberPrefix     = "member-"
	clusterSecret    = "the secret of all archives"
	webhookURL       = "http://127.0.0.1:1/"

	archivedData     = "data"
	archivedBackup   = "backup"
	archivedSnapshot = "snapshot"
	archivedManifest = "manifest.json"
)

var discard = slog.New(slog.DiscardHandler)

// manifest says what a server must do with the data of an archive.
type manifest struct {
	Time      time.Time         `json:"time"`      // when the data were complete
	Variables map[string]string `json:"variables"` // that write.txt has set
	Reads     []exchange        `json:"reads"`     // read.txt, with the responses of the program
	Continued []exchange        `json:"continued"` // continue.txt
}

// TestEarlierFormats reads everything in each archive, and then continues to work with it.
func TestEarlierFormats(t *testing.T) {
	t.Parallel()
	archives, err := filepath.Glob(filepath.Join(formatsDir, "*.tar.gz"))
	if err != nil || !slices.Contains(archives, releaseCandidate) {
		t.Fatalf("%s is missing: %v", releaseCandidate, err)
	}

	for _, name := range archives {
		t.Run(filepath.Base(name)+"/data", func(t *testing.T) {
			t.Parallel()
			a := extractArchive(t, name)
			a.member = strings.HasPrefix(filepath.Base(name), memberPrefix)
			a.readAndContinue(a.path(archivedData))
		})
		t.Run(filepath.Base(name)+"/backup", func(t *testing.T) {
			t.Parallel()
			a := extractArchive(t, name)
			a.readAndContinue(a.restoreBackup())
		})
		t.Run(filepath.Base(name)+"/snapshot", func(t *testing.T) {
			t.Parallel()
			a := extractArchive(t, name)
			s, _ := a.start(a.restoreSnapshot())
			s.ignored = append(s.ignored, "version") // a recovery lowers the versions of points
			notInSnapshot := func(e exchange) bool { return !strings.HasPrefix(e.Path, "/collections") }
			s.run(slices.DeleteFunc(a.Reads, notInSnapshot))
		})
	}
}

// TestEarlierStopwords opens text indexes whose stop words have changed since the release
// candidate. Their postings lack some words that are now tokens, and have some that are not.
func TestEarlierStopwords(t *testing.T) {
	t.Parallel()
	a := extractArchive(t, releaseCandidate)
	script := readScript(t, "stopwords.txt")

	for _, dir := range []string{a.path(archivedData), a.restoreBackup(), a.restoreSnapshot()} {
		s, stop := a.start(dir)
		s.run(script)
		stop()
		expectUndamaged(t, dir)
	}
}

// TestOlderDataAreRefused gives the data of the release candidate the signs of older ones.
func TestOlderDataAreRefused(t *testing.T) {
	t.Parallel()
	f := func(sign, format string, change func(*storage.Store, *storage.Batch) error) {
		t.Run(sign, func(t *testing.T) {
			t.Parallel()
			a := extractArchive(t, releaseCandidate)
			dir := a.path(archivedData)
			changeStore(t, dir, change)
			testutil.Must(t, os.WriteFile(filepath.Join(dir, "FORMAT"), []byte("vectord data format "+format+"\n"), 0o600))
			testutil.Must(t, os.Remove(filepath.Join(dir, "LOCK")))

			expectRefused(t, dir, sign)
		})
	}

	f("format 1", "1", func(*storage.Store, *storage.Batch) error { return nil })
	f("version 12", "2", func(_ *storage.Store, b *storage.Batch) error {
		b.PutMeta("version", []byte("12"))
		return nil
	})
	f("version 0", "2", func(_ *storage.Store, b *storage.Batch) error {
		b.DeleteMeta("version")
		return nil
	})
	f("no time of creation", "2", func(s *storage.Store, b *storage.Batch) error {
		return s.ScanMeta(func(key string, value []byte) error {
			b.PutMeta(key, bytes.Replace(value, []byte(`"created_at"`), []byte(`"unknown"`), 1))
			return nil
		})
	})
	f("task of version 2", "2", func(s *storage.Store, b *storage.Batch) error {
		return s.ScanRows('h', nil, func(key, row []byte) (more bool, err error) {
			if hasSteps := row[0] == 3; hasSteps {
				b.PutRow('h', key, append([]byte{2}, row[1:]...))
			}
			return true, nil
		})
	})
}

// changeStore commits a batch, and leaves it in the write-ahead log.
func changeStore(t *testing.T, dir string, change func(*storage.Store, *storage.Batch) error) {
	store, err := storage.Open(storage.Options{Dir: dir, Logger: discard})
	testutil.Must(t, err)

	batch := store.NewBatch()
	testutil.Must(t, change(store, batch))
	testutil.Must(t, batch.CommitUnsynced())
	testutil.Must(t, store.Close())
}

// expectRefused tries each way to use a data directory, and a backup of it.
func expectRefused(t *testing.T, dir, sign string) {
	before := describeFiles(t, dir)
	f := func(action string, err error) {
		t.Helper()
		if api.KindOf(err) != api.KindUnsupported {
			t.Fatalf("%s: got %v, want a refusal", action, err)
		}
		if !strings.Contains(err.Error(), sign) || !strings.Contains(err.Error(), "commit 7aebcdca") {
			t.Errorf("%s: the error does not name %q and the commit: %v", action, sign, err)
		}
		if after := describeFiles(t, dir); !maps.Equal(after, before) {
			t.Fatalf("%s has changed the files from\n%v\nto\n%v", action, before, after)
		}
	}

	f("start", testutil.ErrOf(node.Open(node.Config{DataDir: dir, Logger: discard})))
	f("start in a cluster", testutil.ErrOf(node.Open(node.Config{DataDir: dir, Logger: discard, Cluster: clusterOfOne()})))
	f("check", testutil.ErrOf(node.Check(t.Context(), dir, discard, nil)))

	target := t.TempDir()
	f("salvage", testutil.ErrOf(node.Salvage(t.Context(), dir, target, discard, nil)))
	f("restore", node.Restore(target, backupOf(t, dir)))
	if left, err := os.ReadDir(target); len(left) > 0 || err != nil {
		t.Errorf("the target has %v, %v", left, err)
	}
}

// backupOf returns the stream that a server would send as the backup of a data directory.
func backupOf(t *testing.T, dir string) io.Reader {
	state := t.TempDir()
	testutil.Must(t, os.CopyFS(state, os.DirFS(dir)))
	testutil.Must(t, os.RemoveAll(filepath.Join(state, "snapshots")))

	part, err := raftgroup.OpenPart(nil, state, "")
	testutil.Must(t, err)
	stream, _ := raftgroup.JoinState([]raftgroup.Part{part})
	t.Cleanup(func() { testutil.Must(t, stream.Close()) })
	return stream
}

// describeFiles returns the mode, the time and the hash of everything in a folder, by path.
func describeFiles(t *testing.T, dir string) map[string]string {
	files := map[string]string{}
	testutil.Must(t, filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error {
		var content []byte
		if err == nil && !info.IsDir() {
			content, err = os.ReadFile(path)
		}
		if err != nil {
			return err
		}

		files[path] = fmt.Sprintf("%v %v %x", info.Mode(), info.ModTime(), sha256.Sum256(content))
		return nil
	}))
	return files
}

func expectUndamaged(t *testing.T, dir string) {
	t.Helper()
	report, err := node.Check(t.Context(), dir, discard, nil)
	if err != nil || report.ProblemCount > 0 {
		t.Errorf("Check reports %v, %v", report.Problems, err)
	}
}

func clusterOfOne() *node.Cluster {
	return &node.Cluster{Listen: "127.0.0.1:0", Security: transport.Security{Secret: clusterSecret}}
}

// archive is an extracted archive.
type archive struct {
	manifest
	t         *testing.T
	dir       string
	member    bool // start the node as the member of a cluster
	extracted time.Time
}

func (a *archive) path(name string) string { return filepath.Join(a.dir, name) }

// config returns the configuration of a node whose clock continues at the time of the archive. So
// no lease, task or idempotency record has expired, however old the archive is.
func (a *archive) config(dir string) node.Config {
	c := node.Config{DataDir: dir, Logger: discard, WebhookURLs: []string{webhookURL}}
	c.SetMachineClock(func() time.Time { return a.Time.Add(time.Since(a.extracted)) })
	if a.member {
		c.Cluster = clusterOfOne()
	}
	return c
}

func (a *archive) start(dir string) (s *session, stop func()) {
	d, err := daemon.Start(daemon.Config{Node: a.config(dir), HTTP: "127.0.0.1:0"})
	testutil.Must(a.t, err)
	stop = sync.OnceFunc(func() { testutil.Must(a.t, d.Close()) })
	a.t.Cleanup(stop)

	s = newSession(a.t, d.URL(), maps.Clone(a.Variables))
	s.run([]exchange{{Method: "GET", Path: "/servingz", Until: "ready"}})
	return s, stop
}

func (a *archive) readAndContinue(dir string) {
	expectUndamaged(a.t, dir)

	s, stop := a.start(dir)
	s.run(a.Reads)
	s.run(a.Continued)
	stop()

	expectUndamaged(a.t, dir)
}

func (a *archive) restoreBackup() (dir string) {
	backup, err := os.ReadFile(a.path(archivedBackup))
	testutil.Must(a.t, err)

	dir = a.t.TempDir()
	testutil.Must(a.t, node.Restore(dir, bytes.NewReader(backup)))
	return dir
}

func (a *archive) restoreSnapshot() (dir string) {
	dir = a.t.TempDir()
	n, err := node.Open(a.config(dir))
	testutil.Must(a.t, err)

	err = n.Engine().RestoreNode(a.t.Context(), a.path(archivedSnapshot))
	testutil.Must(a.t, errors.Join(err, n.Close()))
	return dir
}

func extractArchive(t *testing.T, name string) *archive {
	a := &archive{t: t, dir: t.TempDir(), extracted: time.Now()}
	compressed, err := os.ReadFile(name)
	testutil.Must(t, err)
	plain, err := gzip.NewReader(bytes.NewReader(compressed))
	testutil.Must(t, err)

	files := tar.NewReader(plain)
	for {
		header, err := files.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		testutil.Must(t, err)

		if header.FileInfo().IsDir() {
			testutil.Must(t, os.MkdirAll(a.path(header.Name), 0o700))
			continue
		}
		content, err := io.ReadAll(files)
		testutil.Must(t, err)
		testutil.Must(t, os.WriteFile(a.path(header.Name), content, 0o600))
	}

	text, err := os.ReadFile(a.path(archivedManifest))
	testutil.Must(t, err)
	testutil.Must(t, json.Unmarshal(text, &a.manifest))
	return a
}

// TestWriteFormat creates the archives of a release. `make keep-format` runs it, and passes the
// name of the release in FORMAT_NAME. TEST_SERVER may name the program.
func TestWriteFormat(t *testing.T) {
	name := os.Getenv("FORMAT_NAME")
	if name == "" {
		testutil.Inapplicable(t, "makes archives for later versions when FORMAT_NAME is set")
	}
	program, err := testserver.Program(t.TempDir())
	testutil.Must(t, err)

	writeArchive(t, "server-"+name, program, "serve")
	writeArchive(t, memberPrefix+name, program, "serve",
		"--cluster-listen", testutil.Address(t), "--cluster-secret", clusterSecret)
}

func writeArchive(t *testing.T, name string, command ...string) {
	path := filepath.Join(formatsDir, name+".tar.gz")
	a := &archive{t: t, dir: t.TempDir()}
	a.Variables = map[string]string{}
	dir := t.TempDir()

	writes := readScript(t, "write.txt")
	if path == releaseCandidate {
		writes = append(readScript(t, "stopwords-write.txt"), writes...)
	}

	// The restart moves the first half to tables. The second half stays in the write-ahead log.
	firstOfTasks := slices.IndexFunc(writes, func(e exchange) bool { return strings.HasPrefix(e.Path, "/queues") })
	s, stop := a.launch(dir, command)
	s.run(writes[:firstOfTasks])
	stop()

	s, stop = a.launch(dir, command)
	s.run(writes[firstOfTasks:])
	s.download("/backup", a.path(archivedBackup))
	s.run([]exchange{{Method: "POST", Path: "/snapshots", Sets: map[string]string{"SNAPSHOT": `"name":"(.*?)"`}}})
	s.download("/snapshots/$SNAPSHOT", a.path(archivedSnapshot))
	stop()
	a.Time = time.Now()
	testutil.Must(t, os.CopyFS(a.path(archivedData), os.DirFS(dir)))

	s, stop = a.launch(dir, command)
	s.variables = maps.Clone(a.Variables)
	a.Reads = s.record(readScript(t, "read.txt"))
	a.Continued = readScript(t, "continue.txt")
	s.run(a.Continued)
	stop()

	a.compress(path)
}

// launch starts a server as a process of its own.
func (a *archive) launch(dir string, command []string) (s *session, stop func()) {
	address := testutil.Address(a.t)
	flags := []string{"--data-dir", dir, "--http", address, "--grpc=", "--tcp=", "--webhook-urls", webhookURL}
	process, err := testserver.Launch(a.t.Output(), nil, slices.Concat(command, flags)...)
	testutil.Must(a.t, err)
	a.t.Cleanup(process.Kill)

	testutil.Must(a.t, process.AwaitReady(a.t.Context(), "http://"+address))
	return newSession(a.t, "http://"+address, a.Variables), func() { process.Stop(syscall.SIGTERM) }
}

func (a *archive) compress(name string) {
	text, err := json.MarshalIndent(a.manifest, "", " ")
	testutil.Must(a.t, err)
	testutil.Must(a.t, os.WriteFile(a.path(archivedManifest), text, 0o600))

	var b bytes.Buffer
	compressed, err := gzip.NewWriterLevel(&b, gzip.BestCompression)
	testutil.Must(a.t, err)
	files := tar.NewWriter(compressed)
	testutil.Must(a.t, files.AddFS(os.DirFS(a.dir)))
	testutil.Must(a.t, files.Close())
	testutil.Must(a.t, compressed.Close())

	testutil.Must(a.t, os.WriteFile(name, b.Bytes(), 0o644))
}
