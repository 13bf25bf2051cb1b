package node_test

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/replication/pbft/ledger"
	"github.com/vectord/vectord/storage"
	"github.com/vectord/vectord/test/testserver"
)

// The name of an archive begins with its kind.
const (
	kindServer  = "server"
	kindCluster = "cluster"
	kindLedger  = "ledger"
)

// TestWriteFormat creates the archives of a release. `make keep-format` runs it, and passes the
// name of the release in FORMAT_NAME. TEST_SERVER may name the program, and FORMAT_SUBJECTS the
// only scripts to run.
//
// Whether a kill cuts a write short or leaves entries unapplied depends on timing. The test fails
// if it has not, and must then be repeated.
func TestWriteFormat(t *testing.T) {
	name := os.Getenv("FORMAT_NAME")
	if name == "" {
		testutil.Inapplicable(t, "makes archives for later versions when FORMAT_NAME is set")
	}
	program, err := testserver.Program(t.TempDir())
	testutil.Must(t, err)

	f := func(kind string, subjects ...string) {
		t.Run(kind, func(t *testing.T) {
			if only := strings.Fields(os.Getenv("FORMAT_SUBJECTS")); len(only) > 0 {
				subjects = only
			}
			w := newArchiveWriter(t, kind, program)
			w.writeArchive(subjects)
			w.compress(filepath.Join(formatsDir, kind+"-"+name+".tar.gz"))
		})
	}
	f(kindServer, "collections", "shardkeys", "messages", "examples", "adapters", "tasks", "keys")
	f(kindCluster, "collections", "shardkeys", "messages", "examples", "tasks", "distributed", "keys")
	f(kindLedger, "collections", "messages", "keys")
}

// archiveWriter runs the servers that write an archive, each as a process of its own.
type archiveWriter struct {
	archive
	*session // with the first server

	t         *testing.T
	kind      string
	commands  [][]string // of the servers
	dirs      []string
	urls      []string
	processes []*testserver.Process
}

func newArchiveWriter(t *testing.T, kind, program string) *archiveWriter {
	w := &archiveWriter{t: t, kind: kind, archive: archive{t: t, dir: t.TempDir()}}
	w.Variables = cutVariables()

	flags := [][]string{nil}
	switch kind {
	case kindCluster:
		flags = w.clusterFlags()
	case kindLedger:
		flags = w.ledgerFlags()
	}

	for _, own := range flags {
		dir, address := t.TempDir(), testutil.Address(t)
		common := []string{program, "serve", "--data-dir", dir, "--http", address, "--grpc=", "--tcp=", "--webhook-urls", webhookURL}
		w.commands = append(w.commands, slices.Concat(common, own))
		w.dirs, w.urls = append(w.dirs, dir), append(w.urls, "http://"+address)
	}
	w.session = newSession(t, w.urls[0], w.Variables)
	return w
}

func (w *archiveWriter) clusterFlags() (flags [][]string) {
	for i := range 3 {
		w.Peers = append(w.Peers, testutil.Address(w.t))
		flags = append(flags, []string{"--cluster-listen", w.Peers[i], "--cluster-secret", clusterSecret})
		if i > 0 {
			flags[i] = append(flags[i], "--cluster-join", w.Peers[0])
		}
	}
	return flags
}

func (w *archiveWriter) ledgerFlags() (flags [][]string) {
	w.Members = 4
	for i := range w.Members {
		testutil.Must(w.t, testutil.ErrOf(ledger.CreateKey(w.keyFile(i))))
	}

	members := w.newLedger()
	for i := range w.Members {
		flags = append(flags, []string{"--consensus", "byzantine", "--members", members, "--member-key", w.keyFile(i)})
	}
	return flags
}

// cutVariables returns the parts of a write that needs several commands although it is small. The
// points $POINTS_100, with the ids $IDS_100, get a large $BALLAST. $SLOW_FILTER matches all points,
// but testing it on eight such points uses up the limit of a command. $NEW_POINTS_100 replace them.
func cutVariables() map[string]string {
	const points, conditions, ballastBytes = 64, 1000, 32 << 10
	absent := slices.Repeat([]string{`{"is_empty":{"key":"absent"}}`}, conditions)
	variables := map[string]string{"BALLAST": strings.Repeat("x", ballastBytes),
		"SLOW_FILTER": `{"must":[` + strings.Join(absent, ",") + `]}`}

	for _, first := range []int{100, 200} {
		list := func(name, format string) {
			var items []string
			for id := first; id < first+points; id++ {
				items = append(items, fmt.Sprintf(format, id, first))
			}
			variables[fmt.Sprint(name, first)] = strings.Join(items, ",")
		}
		list("IDS_", `%[1]d`)
		list("POINTS_", `{"id":%[1]d,"vector":[1,0]}`)
		list("NEW_POINTS_", `{"id":%d,"vector":[0,1],"payload":{"new":%d}}`)
	}
	return variables
}

// writeArchive runs the sections of the scripts. A restart moves the data of "write" to tables.
// Workers run during "work". The data of "last" stay in the logs, because the servers are killed
// then. The manifest gets "read" and "continue", which the released program must pass too.
func (w *archiveWriter) writeArchive(subjects []string) {
	w.launch()
	w.write(readScripts(w.t, "write", subjects...))
	w.work(readScripts(w.t, "work", subjects...))
	w.stop(syscall.SIGTERM)

	w.launch()
	w.write(readScripts(w.t, "last", subjects...))
	w.stop(os.Kill)
	for i, dir := range w.dataDirs() {
		testutil.Must(w.t, os.CopyFS(dir, os.DirFS(w.dirs[i])))
	}
	if w.kind != kindServer {
		w.expectUnapplied()
	}

	w.launch()
	w.variables = maps.Clone(w.Variables)
	w.Reads = w.record(readScripts(w.t, "read", subjects...))
	if w.kind != kindLedger {
		w.download("/backup", w.path(archivedBackup))
	}
	if w.kind == kindServer {
		w.run([]exchange{{Method: "POST", Path: "/snapshots", Sets: map[string]string{"SNAPSHOT": `"name":"(.*?)"`}}})
		w.download("/snapshots/$SNAPSHOT", w.path(archivedSnapshot))
	}
	w.Time = time.Now()

	w.Continued = readScripts(w.t, "continue", subjects...)
	w.run(w.Continued)
}

// write is like run, and also cuts requests short.
func (w *archiveWriter) write(script []exchange) {
	for _, e := range script {
		if e.Cut == "" {
			w.exchange(e)
			continue
		}

		var sending sync.WaitGroup
		sending.Go(func() {
			if response, err := w.do(e); err == nil {
				_ = response.Body.Close() // the script checks how far the request has come
			}
		})
		path, text, _ := strings.Cut(e.Cut, " ")
		w.exchange(exchange{Method: "GET", Path: path, Until: text})
		w.stop(os.Kill)
		sending.Wait()
		w.launch()
	}
}

// work runs a script while the workers of the clients do tasks.
func (w *archiveWriter) work(script []exchange) {
	if len(script) == 0 {
		return
	}

	env := []string{"VECTORD_URL=" + w.url, "PYTHONPATH=../clients/python/src"}
	for _, command := range [][]string{
		{"../.cache/clients-python/bin/python", "../clients/python/tests/archived.py"},
		{"node", "../clients/typescript/test/fixtures/archived.js"},
	} {
		worker, err := testserver.Launch(w.t.Output(), env, command...)
		testutil.Must(w.t, err)
		defer worker.Stop(syscall.SIGTERM)
	}
	w.run(script)
}

// expectUnapplied checks that a killed server has not stored the effect of the entry $LAST_ENTRY.
func (w *archiveWriter) expectUnapplied() {
	entry, err := strconv.ParseUint(w.Variables["LAST_ENTRY"], 10, 64)
	testutil.Must(w.t, err)

	lags := func(dir string) bool {
		store, err := storage.Open(storage.Options{Dir: dir, ReadOnly: true, Logger: discard})
		testutil.Must(w.t, err)
		defer store.Close()

		last, err := store.LastApplied()
		testutil.Must(w.t, err)
		return last.Index < entry
	}
	if !slices.ContainsFunc(w.dirs, lags) {
		w.t.Fatal("all servers have applied all entries")
	}
}

// launch starts all servers, and waits until they are ready.
func (w *archiveWriter) launch() {
	w.processes = nil
	for _, command := range w.commands {
		process, err := testserver.Launch(w.t.Output(), nil, command...)
		testutil.Must(w.t, err)
		w.t.Cleanup(process.Kill)
		w.processes = append(w.processes, process)
	}
	for i, process := range w.processes {
		testutil.Must(w.t, process.AwaitReady(w.t.Context(), w.urls[i]))
	}
}

// stop sends a signal to all servers at the same time.
func (w *archiveWriter) stop(signal os.Signal) {
	var stopping sync.WaitGroup
	for _, process := range w.processes {
		stopping.Go(func() { process.Stop(signal) })
	}
	stopping.Wait()
}

func (w *archiveWriter) compress(name string) {
	if w.t.Failed() {
		return
	}
	text, err := json.MarshalIndent(w.manifest, "", " ")
	testutil.Must(w.t, err)
	testutil.Must(w.t, os.WriteFile(w.path(archivedManifest), text, 0o600))

	var b bytes.Buffer
	compressed, err := gzip.NewWriterLevel(&b, gzip.BestCompression)
	testutil.Must(w.t, err)
	files := tar.NewWriter(compressed)
	testutil.Must(w.t, files.AddFS(os.DirFS(w.dir)))
	testutil.Must(w.t, files.Close())
	testutil.Must(w.t, compressed.Close())

	testutil.Must(w.t, os.WriteFile(name, b.Bytes(), 0o644))
}
