package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/test/testserver"
)

// TestLongUploadToAFollower sends an office file to a real server that does not lead its cluster.
func TestLongUploadToAFollower(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	dir := t.TempDir()
	ca, caKey := filepath.Join(dir, "ca.pem"), filepath.Join(dir, "ca-key.pem")
	invoke(t, nil, "cert", "ca", "--cert", ca, "--key", caKey)
	serve := func(name, join string) *process {
		cert, key := filepath.Join(dir, name+".pem"), filepath.Join(dir, name+"-key.pem")
		invoke(t, nil, "cert", "node", name, "--ca", ca, "--ca-key", caKey, "--cert", cert, "--key", key)
		return start(t, "serve", "--data-dir", filepath.Join(dir, name), "--http", "127.0.0.1:0", "--grpc", "", "--tcp", "",
			"--cluster-listen", "127.0.0.1:0", "--cluster-join", join, "--cluster-ca", ca, "--cluster-cert", cert, "--cluster-key", key)
	}

	leader, status := serve("n1", ""), ""
	url := leader.url()
	leader.until("a leader", func() bool {
		var code int
		code, status, _ = invoke(t, nil, "cluster", "status", "--url", url)
		return code == exitOK
	})
	_, firstRow, _ := strings.Cut(status, "\n")
	follower := serve("n2", strings.Fields(firstRow)[1])
	follower.url()
	follower.until("readiness", func() bool {
		code, _, _ := invoke(t, nil, "collections", "create", "c", "--dim=256", "--tenants", "--url", lastURL(follower))
		return code == exitOK
	})

	content, err := os.ReadFile("../../importer/convert/testdata/pandoc.docx")
	testutil.Must(t, err)
	file := api.DocumentFile{Name: "a/b & c.docx", Content: content, Metadata: []byte(`{"team": "shop"}`)}
	stored, err := testserver.Client(t, lastURL(follower)).UploadDocument(t.Context(), "c:acme", file, api.DocumentOptions{})
	if err != nil || stored.Status != api.DocumentCreated {
		t.Fatalf("got the status %q (%v), want created", stored.Status, err)
	}

	text, err := testserver.Client(t, url).Documents().Read(t.Context(), "c:acme", api.DocumentRange{Name: file.Name})
	if err != nil || text.Text == "" || !strings.Contains(string(text.Metadata), `"team":"shop"`) {
		t.Errorf("got %q with %s (%v), want the text and the metadata", text.Text, text.Metadata, err)
	}
}
