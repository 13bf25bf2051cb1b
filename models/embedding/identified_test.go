package embedding

import (
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/models/embedding/minilm/minilmtest"
)

func TestStoredFingerprints(t *testing.T) {
	checkFingerprint(t, openTiny(t, nil))
	minilmtest.Need(t)
	checkFingerprint(t, Prefixed{Embedder: MiniLM()})
}

// checkFingerprint fails if existing collections would refuse a model. A build that did not yet
// rotate the weights has written the file, so do not regenerate it.
func checkFingerprint(t *testing.T, model Prefixed) {
	t.Helper()
	file, err := os.ReadFile("testdata/fingerprints.json")
	if err != nil {
		t.Fatal(err)
	}
	var stored map[string][]byte
	if err := json.Unmarshal(file, &stored); err != nil {
		t.Fatal(err)
	}
	if stored[model.Name()] == nil {
		t.Skipf("there is no stored fingerprint of %s", model.Name())
	}
	identified, err := Identify(model, slog.Default())
	if err != nil {
		t.Fatal(err)
	}
	if now, err := identified.Fingerprint(t.Context(), false); err != nil || !now.Matches(stored[model.Name()], api.Dot) {
		t.Errorf("%s does not match its stored fingerprint: %v", model.Name(), err)
	}
}

// TestEndpointThatRefusesNowAndThen tries every pattern of 400s over the first requests. An error
// may blame only a text of the caller.
func TestEndpointThatRefusesNowAndThen(t *testing.T) {
	var refusals atomic.Uint32 // one bit for each of the next requests
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		pattern := refusals.Load()
		refusals.Store(pattern >> 1)
		var request struct{ Input []string }
		if json.NewDecoder(r.Body).Decode(&request) != nil || pattern&1 == 1 {
			http.Error(w, "lost the model", http.StatusBadRequest)
			return
		}
		var data []string
		for i := range request.Input {
			data = append(data, fmt.Sprintf(`{"index":%d,"embedding":[1,0]}`, i))
		}
		fmt.Fprintf(w, `{"data":[%s]}`, strings.Join(data, ","))
	}))
	defer server.Close()

	endpoint := open(t, HTTPOptions{URL: server.URL})
	for pattern := range uint32(64) {
		model, err := Identify(Prefixed{Embedder: endpoint}, slog.Default())
		if err != nil {
			t.Fatal(err)
		}
		refusals.Store(pattern)
		_, err = model.Embed(t.Context(), []string{"only"})
		about, blamed := errors.AsType[*TextError](err)
		if blamed && about.Index != 0 || !blamed && err != nil && api.KindOf(err) != api.KindOverloaded {
			t.Errorf("refusals %06b: got %v, want an overload or an error about text 0", pattern, err)
		}
	}
}
