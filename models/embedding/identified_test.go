package embedding

import (
	"encoding/json"
	"log/slog"
	"os"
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
