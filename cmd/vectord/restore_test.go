package main

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/node"
)

// TestRestore restores a node's snapshot into an empty data directory. A directory with data must
// be refused.
func TestRestore(t *testing.T) {
	t.Parallel()
	ctx := context.Background()
	from := t.TempDir()
	n, err := node.Open(node.Config{DataDir: from})
	if err != nil {
		t.Fatal(err)
	}
	if err := n.Engine().CreateCollection(ctx, "c", api.DefaultCollectionConfig(2, api.Dot)); err != nil {
		t.Fatal(err)
	}
	op := api.Operation{Kind: api.OpUpsert,
		Points: []api.Point{{ID: api.NumberID(1), Vectors: api.Unnamed([]float32{1, 2})}}}
	if _, err := n.Engine().Write(ctx, "c", []api.Operation{op}, api.WriteOptions{}); err != nil {
		t.Fatal(err)
	}
	s, err := n.Engine().CreateSnapshot(ctx, "")
	if err != nil {
		t.Fatal(err)
	}
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(from, "snapshots", s.Name)
	to := filepath.Join(t.TempDir(), "data")
	if code, stdout, stderr := invoke(t, nil, "restore", file, "--data-dir", to); code != exitOK ||
		!strings.HasPrefix(stdout, "restored 1 collections") {
		t.Fatalf("exit code %d: %s%s", code, stdout, stderr)
	}
	if code, _, stderr := invoke(t, nil, "restore", file, "--data-dir", to); code != exitError ||
		!strings.Contains(stderr, "the node has 1 collections") {
		t.Errorf("exit code %d: %s", code, stderr)
	}
	if code, stdout, stderr := invoke(t, nil, "check", "--data-dir", to); code != exitOK ||
		!strings.Contains(stdout, " 1 points") {
		t.Errorf("exit code %d: %s%s", code, stdout, stderr)
	}
	empty := t.TempDir()
	if code, _, stderr := invoke(t, nil, "restore", filepath.Join(from, "FORMAT"), "--data-dir", empty); code != exitError || !strings.Contains(stderr, "damaged") {
		t.Errorf("exit code %d: %s", code, stderr)
	}
	if left, err := os.ReadDir(empty); len(left) > 0 || err != nil {
		t.Errorf("the refused restore has left %v, %v", left, err)
	}
}

// TestRestoreCollection restores a deleted collection from a backup into a running server.
func TestRestoreCollection(t *testing.T) {
	t.Parallel()
	url := start(t, "serve", "--data-dir", t.TempDir(), "--http", "127.0.0.1:0", "--grpc=", "--tcp=").url()
	server, err := client.New(url, client.Options{})
	if err != nil {
		t.Fatal(err)
	}
	call := func(method string, body []byte) {
		t.Helper()
		if err := server.Do(t.Context(), method, "/collections/c", body, nil); err != nil {
			t.Fatal(err)
		}
	}
	f := func(wantCode int, want string, args ...string) {
		t.Helper()
		if code, stdout, stderr := invoke(t, nil, append(args, "--url", url)...); code != wantCode || !strings.Contains(stdout+stderr, want) {
			t.Errorf("%q: exit code %d: %s%s", args, code, stdout, stderr)
		}
	}
	file := filepath.Join(t.TempDir(), "backup")
	call("PUT", []byte(`{"vectors": {"size": 2, "distance": "Dot"}}`))
	f(exitOK, "wrote", "backup", file)
	f(exitOK, "new/vectord-", "backup", t.TempDir()+"/new/")
	call("DELETE", nil)
	f(exitError, "--url requires --collection", "restore", file)
	f(exitError, "excludes --data-dir", "restore", file, "--collection", "c", "--data-dir", t.TempDir())
	f(exitError, "the backup has no collection `d`", "restore", file, "--collection", "d")
	f(exitOK, "restored collection c", "restore", file, "--collection", "c")
	call("GET", nil)
	f(exitError, "--as requires --collection", "restore", file, "--as", "d")
	snapshot, err := server.Snapshots().Create(t.Context(), "")
	testutil.Must(t, err)
	var content bytes.Buffer
	testutil.Must(t, server.Snapshots().Download(t.Context(), "", snapshot.Name, &content))
	testutil.Must(t, os.WriteFile(file+".snapshot", content.Bytes(), 0o600))
	for as, file := range map[string]string{"d": file, "e": file + ".snapshot"} {
		f(exitError, "has no collection `x`", "restore", file, "--collection", "x", "--as", as)
		f(exitOK, "restored collection "+as, "restore", file, "--collection", "c", "--as", as)
		f(exitError, "choose another name", "restore", file, "--collection", "c", "--as", as)
	}
	if names, err := server.Collections().List(t.Context()); !slices.Equal(names, []string{"c", "d", "e"}) {
		t.Errorf("the server has %q: %v", names, err)
	}
}
