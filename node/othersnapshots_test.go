package node

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
)

// snapshotNames returns the snapshots that a node lists for a collection.
func snapshotNames(t *testing.T, c *clusterNode, collection string) (names []string) {
	t.Helper()
	list, err := c.get().Engine().Snapshots(collection)
	testutil.Must(t, err)

	for _, s := range list {
		names = append(names, s.Name)
	}
	return names
}

// putSnapshot writes a file into the snapshot directory of a node, as an operator might.
func putSnapshot(t *testing.T, c *clusterNode, name string, content []byte) {
	t.Helper()
	testutil.Must(t, os.MkdirAll(filepath.Join(c.dir, snapshotDir), 0o700))
	testutil.Must(t, os.WriteFile(filepath.Join(c.dir, snapshotDir, name), content, 0o600))
}

func wantErrorKind(t *testing.T, what string, err error, want api.Kind) {
	t.Helper()
	if err == nil || api.KindOf(err) != want {
		t.Errorf("%s: got %v, want an error of the kind %v", what, err, want)
	}
}

// TestSnapshotsOfOtherNodes uses a snapshot only through nodes that have not made it.
func TestSnapshotsOfOtherNodes(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes := newTestCluster(t, 3)
		maker, second, third := nodes[0].get().Engine(), nodes[1].get().Engine(), nodes[2].get().Engine()
		fillForRecovery(t, maker, api.DefaultCollectionConfig(2, api.Cosine))
		for _, c := range nodes {
			testutil.Must(t, c.get().Membership().Synced(t.Context()))
		}
		made, another := snapshotOf(t, maker, "c"), snapshotOf(t, third, "c")
		path := filepath.Join(nodes[0].dir, snapshotDir, "c", made.Name)

		want := slices.Sorted(slices.Values([]string{made.Name, another.Name}))
		for i, c := range nodes {
			if got := snapshotNames(t, c, "c"); !slices.Equal(got, want) {
				t.Fatalf("node %d lists %q, want %q", i, got, want)
			}
		}
		if !bytes.Equal(contentOf(t, second, "c", made), contentOf(t, maker, "c", made)) {
			t.Error("the download differs from the file")
		}

		recoverFrom := func(path string) error {
			return second.RecoverSnapshot(t.Context(), "copy", api.SnapshotSource{Location: "file://" + path,
				RecoverOptions: api.RecoverOptions{Checksum: made.Checksum}})
		}
		testutil.Must(t, recoverFrom(path))
		if info, err := second.CollectionInfo("copy"); err != nil || info.Points != recoveredPoints {
			t.Errorf("recovered %d points, want %d: %v", info.Points, recoveredPoints, err)
		}
		outside := filepath.Join(nodes[0].dir, made.Name)
		testutil.Must(t, os.Link(path, outside))
		wantErrorKind(t, "a file outside of all snapshot directories", recoverFrom(outside), api.KindInvalid)

		wantErrorKind(t, "deleting it as another collection's", second.DeleteSnapshot("copy", made.Name), api.KindNotFound)
		testutil.Must(t, second.DeleteSnapshot("c", made.Name))
		wantErrorKind(t, "deleting it again", third.DeleteSnapshot("c", made.Name), api.KindNotFound)
		_, _, err := second.OpenSnapshot("c", made.Name)
		wantErrorKind(t, "downloading it afterwards", err, api.KindNotFound)

		// A file that all nodes have counts once, and one deletion removes it everywhere.
		for _, c := range nodes {
			putSnapshot(t, c, "copied.snapshot", []byte("content"))
		}
		if got := snapshotNames(t, nodes[1], ""); len(got) != 1 {
			t.Errorf("got %q, want one snapshot", got)
		}
		testutil.Must(t, second.DeleteSnapshot("", "copied.snapshot"))
		if got := snapshotNames(t, nodes[1], ""); len(got) != 0 {
			t.Errorf("got %q after the deletion, want no snapshot", got)
		}
	})
}

// TestSnapshotsOfAbsentNode checks that a snapshot on a stopped node does not count as missing, and
// that the other snapshots remain usable.
func TestSnapshotsOfAbsentNode(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes := newTestCluster(t, 3)
		db := nodes[0].get().Engine()
		putSnapshot(t, nodes[1], "present.snapshot", []byte("content"))
		putSnapshot(t, nodes[2], "absent.snapshot", nil)
		nodes[2].shut()

		_, _, err := db.OpenSnapshot("", "absent.snapshot")
		wantErrorKind(t, "a download", err, api.KindClosed)
		wantErrorKind(t, "a deletion", db.DeleteSnapshot("", "absent.snapshot"), api.KindClosed)

		if got := snapshotNames(t, nodes[0], ""); !slices.Equal(got, []string{"present.snapshot"}) {
			t.Errorf("got %q, want only present.snapshot", got)
		}
		contentOf(t, db, "", api.Snapshot{Name: "present.snapshot", Size: int64(len("content"))})
		testutil.Must(t, db.DeleteSnapshot("", "present.snapshot"))
	})
}
