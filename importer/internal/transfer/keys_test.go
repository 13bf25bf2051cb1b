package transfer

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/internal/testutil"
)

func TestShardKeysAreComplete(t *testing.T) {
	// f leaves a shard out of the first responses.
	f := func(incomplete int64, want string) {
		t.Helper()
		var requests atomic.Int64
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			const a, b = `{"shard_id":0,"shard_key":"a"}`, `{"shard_id":1,"shard_key":"b"}`
			remote := a + "," + b
			if requests.Add(1) <= incomplete {
				remote = a
			}
			fmt.Fprintf(w, `{"status":"ok","result":{"shard_count":2,"local_shards":[%s],"remote_shards":[%s]}}`, a, remote)
		}))
		defer server.Close()
		c, err := client.New(server.URL, client.Options{})
		testutil.Must(t, err)
		if got := fmt.Sprint(ShardKeys(t.Context(), c, "c")); !strings.Contains(got, want) {
			t.Errorf("got %s, want %s", got, want)
		}
	}
	f(1, `[{"a" 1} {"b" 1}]`)
	f(Attempts, "only 1 of the 2 shards")
}
