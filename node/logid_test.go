package node

import (
	"bytes"
	"io"
	"log/slog"
	"path/filepath"
	"testing"

	"github.com/vectord/vectord/replication/transport"
)

// TestLogID checks that all nodes of a cluster use the same id for its log. The id must change when
// the cluster is restored from a backup or recovers without its majority, because clients may know
// entries that are then lost.
func TestLogID(t *testing.T) {
	open := func(dir string, join ...string) *Node {
		t.Helper()
		n, err := Open(Config{DataDir: dir, Logger: slog.New(slog.DiscardHandler), MemoryLimit: 64 << 20,
			Cluster: &Cluster{Listen: "127.0.0.1:0", Join: join, Security: transport.Security{Secret: testSecret}}})
		if err != nil {
			t.Fatal(err)
		}
		return n
	}
	shut := func(n *Node) {
		t.Helper()
		if err := n.Close(); err != nil {
			t.Fatal(err)
		}
	}
	dirs := [3]string{filepath.Join(t.TempDir(), "a"), filepath.Join(t.TempDir(), "b"), filepath.Join(t.TempDir(), "c")}
	first := open(dirs[0])
	id := first.Membership().LogID()
	if id == 0 {
		t.Fatal("the log has no number")
	}

	second := open(dirs[1], first.cluster.Address())
	<-second.Reopen() // it has received the state
	shut(second)
	second = open(dirs[1])
	if got := second.Membership().LogID(); got != id {
		t.Errorf("a node that joined knows log %d as %d", id, got)
	}
	shut(second)

	backup, err := first.Backup(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	content, err := io.ReadAll(backup)
	if err != nil {
		t.Fatal(err)
	}
	if err := backup.Close(); err != nil {
		t.Fatal(err)
	}
	shut(first)
	if err := Restore(dirs[2], bytes.NewReader(content)); err != nil {
		t.Fatal(err)
	}
	restored := open(dirs[2])
	restoredID := restored.Membership().LogID()
	shut(restored)

	security := transport.Security{Secret: testSecret}
	if err := Recover(Config{DataDir: dirs[0], Logger: slog.New(slog.DiscardHandler), Cluster: &Cluster{Listen: "127.0.0.1:0", Security: security}}); err != nil {
		t.Fatal(err)
	}
	recovered := open(dirs[0])
	recoveredID := recovered.Membership().LogID()
	shut(recovered)
	again := open(dirs[0])
	if got := again.Membership().LogID(); got != recoveredID {
		t.Errorf("after a restart log %d is %d", recoveredID, got)
	}
	shut(again)
	if restoredID == id || recoveredID == id || restoredID == 0 || recoveredID == 0 {
		t.Errorf("the log was %d, is %d in a restored cluster and %d in a recovered one", id, restoredID, recoveredID)
	}
}
