package documents

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"testing"

	"github.com/vectord/vectord/models/passages"
)

// TestContentOfARevision guards the stored revisions: if they changed, all documents would be
// stored again.
func TestContentOfARevision(t *testing.T) {
	h := head{Kind: kindHead, Document: "<a>", Metadata: []byte(`{"a": 1}`)}
	for _, all := range [][]passages.Passage{nil, {{Text: "a"}}, {{Text: "<\n"}, {Text: "é", Page: 2}}} {
		whole, _ := json.Marshal([]any{h, all})
		got, want := sha256.New(), sha256.Sum256(whole)
		if err := writeContent(got, &h, all); err != nil || !bytes.Equal(got.Sum(nil), want[:]) {
			t.Errorf("the hash is not that of %s: %v", whole, err)
		}
	}
}
