package crash

import (
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"sync"
	"testing"

	"github.com/vectord/vectord/internal/testutil"
)

// TestLongLargeResults lets eight workers store results of 16 MB at the same time, and read them.
func TestLongLargeResults(t *testing.T) {
	testutil.Long(t)
	if _, err := os.Stat("/proc/self/status"); err != nil {
		t.Skip("only Linux tells the memory of another process:", err)
	}
	binary, err := buildServer()
	if err != nil {
		t.Fatal(err)
	}
	server := startProcess(t, io.Discard, []string{binary}, "serve", "--data-dir", t.TempDir(), "--http",
		testutil.Address(t), "--grpc", "", "--tcp", "", "--memory-limit", fmt.Sprint(memoryLimitMiB, "MiB"))
	server.waitReady(t)
	a := newAPI(server.url)
	defer a.client.CloseIdleConnections()
	call := func(method, path string, body, result any) {
		if err := a.call(t.Context(), method, path, body, result); err != nil {
			t.Fatal(err)
		}
	}
	const workers = 8
	call("PUT", "/queues/q", object{"lease_seconds": 900}, nil)
	call("PUT", "/agents/w", object{"queues": []string{"q"}, "capacity": workers, "lease_ttl_seconds": 900}, nil)
	random := make([]byte, 8_000_000)
	_, _ = rand.NewChaCha8([32]byte{}).Read(random) // never fails
	result := hex.EncodeToString(random)
	insist := func(method, path string, body []byte) {
		testutil.Eventually(t, method+" "+path, func() bool {
			status, _ := exchange(t.Context(), a, method, path, body, 0) // a refusal may cut the upload off
			return status == http.StatusOK
		})
	}
	for range 3 {
		var working sync.WaitGroup
		for range workers {
			var leased struct {
				Tasks []struct {
					ID    string          `json:"task_id"`
					Lease json.RawMessage `json:"lease_id"`
				}
			}
			call("POST", "/queues/q/tasks", object{}, nil)
			call("POST", "/tasks/lease", object{"agent_id": "w", "wait_ms": 20_000}, &leased)
			task := leased.Tasks[0]
			working.Go(func() {
				insist("POST", "/tasks/"+task.ID+"/complete", fmt.Appendf(nil, `{"lease_id":%s,"result":"%s"}`, task.Lease, result))
				insist("GET", "/tasks/"+task.ID+"/result", nil)
			})
		}
		working.Wait()
	}
	// The peak includes the pages of the program's file.
	if peak, limit := peakMiB(t, server), memoryLimitMiB*115/100; peak > limit {
		t.Errorf("the server took %d MiB, more than %d", peak, limit)
	}
}
