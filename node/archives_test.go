package node_test

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/daemon"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/node"
	"github.com/vectord/vectord/replication/pbft/ledger"
	"github.com/vectord/vectord/replication/raftgroup"
	"github.com/vectord/vectord/replication/transport"
	"github.com/vectord/vectord/storage"
)

// Each archive in testdata/formats has what a released program has made of the scripts beside it:
// the data directories of a server, a cluster or a ledger, a backup, a snapshot of all collections,
// and a manifest.
//
// If a change makes these tests fail, it breaks the data of users. Never write an archive again
// with another program.
const (
	formatsDir        = "testdata/formats"
	releaseCandidate  = formatsDir + "/server-7aebcdca.tar.gz"
	candidateExamples = formatsDir + "/server-7aebcdca-examples.tar.gz"
	clusterSecret     = "the secret of all archives"
	webhookURL        = "http://127.0.0.1:1/"

	archivedData     = "data"
	archivedBackup   = "backup"
	archivedSnapshot = "snapshot"
	archivedManifest = "manifest.json"
)

var discard = slog.New(slog.DiscardHandler)

// manifest says what a server must do with the data of an archive.
type manifest struct {
	Time      time.Time         `json:"time"`      // when the data were complete
	Variables map[string]string `json:"variables"` // that the scripts have set
	Reads     []exchange        `json:"reads"`     // the sections "read", with the responses of the program
	Continued []exchange        `json:"continued"` // the sections "continue"

	Peers   []string `json:"peers,omitempty"`   // the addresses that the nodes of a cluster had
	Members int      `json:"members,omitempty"` // of a ledger
}

// TestEarlierFormats reads everything in each archive, and then continues to work with it.
func TestEarlierFormats(t *testing.T) {
	t.Parallel()
	archives, err := filepath.Glob(filepath.Join(formatsDir, "*.tar.gz"))
	if err != nil || !slices.Contains(archives, releaseCandidate) {
		t.Fatalf("%s is missing: %v", releaseCandidate, err)
	}

	for _, name := range archives {
		f := func(part string, test func(*archive)) {
			t.Run(filepath.Base(name)+"/"+part, func(t *testing.T) {
				t.Parallel()
				test(extractArchive(t, name))
			})
		}
		kind, _, _ := strings.Cut(filepath.Base(name), "-")

		f("data", (*archive).upgradeAndRollBack)
		if kind != kindLedger {
			f("backup", func(a *archive) { a.readAndContinue(a.restoreBackup()) })
		}
		if kind == kindCluster {
			f("data before the version rises", func(a *archive) {
				a.keepVersion = true
				a.readAndContinue(a.dataDirs()...)
			})
		}
		if kind == kindServer {
			f("snapshot", (*archive).readSnapshot)
		}
	}
}

func (a *archive) readAndContinue(dirs ...string) {
	expectUndamaged(a.t, dirs...)

	sessions, stop := a.start(dirs...)
	for _, s := range sessions {
		s.run(a.Reads)
	}
	sessions[len(sessions)-1].run(a.Continued)
	stop()

	expectUndamaged(a.t, dirs...)
}

func (a *archive) readSnapshot() {
	sessions, _ := a.start(a.restoreSnapshot())
	s := sessions[0]
	s.ignored = append(s.ignored, "version") // a recovery lowers the versions of points
	notInSnapshot := func(e exchange) bool { return !strings.HasPrefix(e.Path, "/collections") }
	s.run(slices.DeleteFunc(a.Reads, notInSnapshot))
}

// TestEarlierStopwords opens text indexes whose stop words have changed since the release
// candidate. Their postings lack some words that are now tokens, and have some that are not.
func TestEarlierStopwords(t *testing.T) {
	t.Parallel()
	a := extractArchive(t, releaseCandidate)
	script := readScripts(t, "continue", "stopwords")

	for _, dir := range []string{a.path(archivedData), a.restoreBackup(), a.restoreSnapshot()} {
		sessions, stop := a.start(dir)
		sessions[0].run(script)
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

func expectUndamaged(t *testing.T, dirs ...string) {
	t.Helper()
	for _, dir := range dirs {
		report, err := node.Check(t.Context(), dir, discard, nil)
		if err != nil || report.ProblemCount > 0 {
			t.Errorf("Check reports %v, %v", report.Problems, err)
		}
	}
}

func clusterOfOne() *node.Cluster {
	return &node.Cluster{Listen: "127.0.0.1:0", Security: transport.Security{Secret: clusterSecret}}
}

// archive is an extracted archive.
type archive struct {
	manifest
	t           *testing.T
	dir         string
	extracted   time.Time
	keepVersion bool // a cluster does not activate the newest version of commands
}

func (a *archive) path(name string) string { return filepath.Join(a.dir, name) }

// dataDirs returns the data directories of all servers.
func (a *archive) dataDirs() []string {
	dirs := []string{a.path(archivedData)}
	for i := 1; i < max(len(a.Peers), a.Members); i++ {
		dirs = append(dirs, a.path(fmt.Sprint(archivedData, i)))
	}
	return dirs
}

// keyFile returns the file with the key of a ledger's member.
func (a *archive) keyFile(member int) string { return a.path(fmt.Sprint("key", member)) }

// config returns the configuration of a node whose clock continues at the time of the archive. So
// no lease, task or idempotency record has expired, however old the archive is.
func (a *archive) config(dir string) node.Config {
	c := node.Config{DataDir: dir, Logger: discard, WebhookURLs: []string{webhookURL}}
	begin := a.Time
	c.SetMachineClock(func() time.Time { return begin.Add(time.Since(a.extracted)) })
	return c
}

// clusterOf returns the settings of a node. The nodes keep the addresses that they had, and the map
// has the free addresses that stand for these.
func (a *archive) clusterOf(i int, free map[string]string) *node.Cluster {
	c := &node.Cluster{Listen: free[a.Peers[i]], Advertise: a.Peers[i], UpgradeWait: time.Millisecond,
		Security: transport.Security{Secret: clusterSecret}}
	if a.keepVersion {
		c.UpgradeWait = time.Hour
	}
	c.Dial = func(ctx context.Context, address string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", free[address])
	}
	return c
}

// newLedger gives free addresses to the members of a ledger. It returns the file that lists them.
func (a *archive) newLedger() (file string) {
	var lines strings.Builder
	for i := range a.Members {
		key, err := ledger.ReadKey(a.keyFile(i))
		testutil.Must(a.t, err)
		fmt.Fprintln(&lines, ledger.Member{Address: testutil.Address(a.t), Key: key.Public().(ed25519.PublicKey)})
	}

	file = filepath.Join(a.t.TempDir(), "members")
	testutil.Must(a.t, os.WriteFile(file, []byte(lines.String()), 0o600))
	return file
}

// configs returns the configurations of the servers with these data directories.
func (a *archive) configs(dirs []string) (configs []node.Config) {
	free := map[string]string{}
	for _, peer := range a.Peers {
		free[peer] = testutil.Address(a.t)
	}
	members := a.newLedger()

	for i, dir := range dirs {
		c := a.config(dir)
		if len(a.Peers) > 0 {
			c.Cluster = a.clusterOf(i, free)
			c.Cluster.Join = a.Peers[:i]
		}
		if a.Members > 0 {
			group, err := ledger.ReadMembers(members)
			testutil.Must(a.t, err)
			key, err := ledger.ReadKey(a.keyFile(i))
			testutil.Must(a.t, err)
			c.Ledger = &node.Ledger{Group: group, Key: key}
		}
		configs = append(configs, c)
	}
	return configs
}

// start starts a server for each data directory, and returns when all serve.
func (a *archive) start(dirs ...string) (sessions []*session, stop func()) {
	var daemons []*daemon.Daemon
	stop = sync.OnceFunc(func() {
		var closing errgroup.Group
		for _, d := range daemons {
			closing.Go(d.Close)
		}
		testutil.Must(a.t, closing.Wait())
	})
	a.t.Cleanup(stop)

	for _, c := range a.configs(dirs) {
		d, err := daemon.Start(daemon.Config{Node: c, HTTP: "127.0.0.1:0"})
		testutil.Must(a.t, err)
		daemons = append(daemons, d)
		sessions = append(sessions, newSession(a.t, d.URL(), maps.Clone(a.Variables)))
	}

	for i, s := range sessions {
		s.run([]exchange{{Method: "GET", Path: "/readyz", Until: "ready"}})
		if len(a.Peers) > 0 && !a.keepVersion {
			testutil.Eventually(a.t, "all logs have the newest version", daemons[i].Node().HasNewestVersion)
		}
	}
	return sessions, stop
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
