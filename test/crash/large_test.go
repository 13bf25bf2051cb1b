package crash

import (
	"encoding/json"
	"net/http"
	"testing"

	"github.com/vectord/vectord/internal/testutil"
)

// TestLongLargeRequest sends 100 MB to each node of a cluster. At least one of them passes it on to
// the node with the shard.
func TestLongLargeRequest(t *testing.T) {
	testutil.Long(t)
	const points = 1000
	c := emptyCluster(t)
	for range clusterNodes {
		c.add(&member{http: testutil.Address(t), listen: testutil.Address(t),
			flags: []string{"--max-request-size", "128MiB", "--memory-limit", "2GiB"}})
	}
	c.begin()

	vectors := object{"size": memoryDim, "distance": "Cosine"}
	for name, config := range map[string]object{
		"/collections/everywhere":  {"vectors": vectors},
		"/collections/distributed": {"vectors": vectors, "shard_number": 1, "replication_factor": 2},
	} {
		c.members[0].insist(http.MethodPut, name, config, nil, http.StatusConflict)

		for i, m := range c.members {
			m.upload(name, memoryUpload(i*points, points, 100_000))
		}

		var result struct{ Count int }
		c.members[0].insist(http.MethodPost, name+"/points/count", object{}, &result)
		if want := points * len(c.members); result.Count != want {
			t.Errorf("%s has %d points, want %d", name, result.Count, want)
		}
	}
}

// upload stores points in the collection at path. On a busy machine, a change of the shard's leader
// may interrupt the write, so upload repeats it then. Any other refusal fails the test.
func (m *member) upload(path string, body json.RawMessage) {
	t := m.cluster.t
	t.Helper()

	testutil.Eventually(t, "the upload to "+path, func() bool {
		err := m.api.call(t.Context(), http.MethodPut, path+"/points?timeout=300", body, nil)
		if isRefusal(err, http.StatusRequestTimeout, http.StatusServiceUnavailable) {
			t.Logf("%s at node %d: %v", path, m.number, err)
			return false
		}
		if err != nil {
			t.Fatalf("%s at node %d: %v", path, m.number, err)
		}
		return true
	})
}
