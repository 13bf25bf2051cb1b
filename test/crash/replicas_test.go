package crash

import (
	"errors"
	"io"
	"io/fs"
	"net/http"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/storage"
)

// TestLongDifferenceIsReported gives one node the hash of another history, for the cluster's own
// group or for a shard. Operators must learn of it from /readyz and from cluster doctor.
func TestLongDifferenceIsReported(t *testing.T) {
	testutil.Long(t)
	f := func(name, storeFolder string) {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t)
			c.placement = object{"shard_number": 1, "replication_factor": clusterNodes}
			c.prepare()
			c.members[0].insist(http.MethodPut, "/collections/"+collection+"/points?wait=true",
				object{"points": []object{{"id": 1, "vector": make([]float32, dimension)}}}, nil)
			testutil.Eventually(t, "the doctor to find nothing", func() bool { return strings.Contains(c.doctor(), "No problems") })
			node := c.members[1]
			const difference = "differed from another node's"
			if text := node.readiness(); strings.Contains(text, difference) {
				t.Fatalf("/readyz of a healthy node: %s", text)
			}
			for !node.forgeLogHash(storeFolder) {
			}
			testutil.Eventually(t, "/readyz to tell of the difference",
				func() bool { return strings.Contains(node.readiness(), difference) })
			testutil.Eventually(t, "the doctor to tell of the difference",
				func() bool { return strings.Contains(c.doctor(), difference) })
		})
	}
	f("cluster", ".")
	f("shard", "shards/*/data")
}

// forgeLogHash restarts the node, and meanwhile changes what one of its stores remembers of the log
// entries that it has applied. The parameter folder is a pattern within the data directory.
// forgeLogHash returns false if the store has applied nothing yet.
func (m *member) forgeLogHash(folder string) bool {
	t := m.cluster.t
	t.Helper()
	m.terminate()
	defer m.start(false)
	found, _ := filepath.Glob(filepath.Join(m.dir, folder))
	if len(found) == 0 {
		return false
	}
	store, err := storage.Open(storage.Options{Dir: found[0]})
	if err != nil {
		t.Fatal(err)
	}
	index, logHash, err := store.LogHash()
	if err == nil && logHash.Since != 0 {
		logHash.Hash++
		b := store.NewBatch()
		b.SetLogHash(index, logHash)
		err = b.CommitUnsynced()
	}
	if err := errors.Join(err, store.Close()); err != nil {
		t.Fatal(err)
	}
	return logHash.Since != 0
}

// readiness returns the text of the node's answer to a readiness probe, or "" if there is none.
func (m *member) readiness() string {
	answer, err := m.api.client.Get(m.api.url + "/readyz")
	if err != nil {
		return ""
	}
	defer answer.Body.Close()
	text, _ := io.ReadAll(answer.Body)
	return string(text)
}

// doctor returns what cluster doctor prints about all nodes.
func (c *cluster) doctor() string {
	binary, err := buildServer()
	if err != nil {
		c.t.Fatal(err)
	}
	text, _ := exec.Command(binary, append([]string{"cluster", "doctor"}, c.urls(0)...)...).CombinedOutput()
	return string(text)
}

// TestLongLittleIsPreallocated checks the disk space of servers with few data.
func TestLongLittleIsPreallocated(t *testing.T) {
	testutil.Long(t)
	c := newCluster(t)
	for _, m := range c.members {
		if got := allocated(t, m.dir); got > 8e6 {
			t.Errorf("the empty node %d takes %d bytes, want at most 8 MB", m.number, got)
		}
	}
	first := c.members[0]
	first.insist(http.MethodPut, "/collections/c", object{"vectors": object{"size": memoryDim, "distance": "Cosine"},
		"shard_number": 12, "replication_factor": clusterNodes}, nil, http.StatusConflict)
	upload := memoryUpload(0, (1<<20)/(4*memoryDim), 0)
	testutil.Eventually(t, "1 MB of points to be written", func() bool {
		status, _ := exchange(t.Context(), first.api, http.MethodPut, "/collections/c/points?wait=true", upload, 0)
		return status == http.StatusOK
	})
	var all int64
	for _, m := range c.members {
		all += allocated(t, m.dir)
	}
	t.Logf("12 shards take %d bytes on all nodes", all)
	if all > 60e6 {
		t.Error("that is more than 60 MB")
	}
}

// allocated returns the disk space of a folder in bytes, including blocks that files have reserved.
func allocated(t *testing.T, folder string) (bytes int64) {
	t.Helper()
	err := filepath.Walk(folder, func(_ string, info fs.FileInfo, err error) error {
		if err == nil {
			bytes += 512 * info.Sys().(*syscall.Stat_t).Blocks
		} else if !errors.Is(err, fs.ErrNotExist) { // the server may remove files meanwhile
			return err
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return bytes
}
