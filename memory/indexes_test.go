package memory_test

import (
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
)

func TestCollectionsGetTheIndexesOfConversations(t *testing.T) {
	f := start(t, nil)
	f.store(api.Memory{Text: "Call her Countess.", Scope: ada})

	info, err := f.CollectionInfo("c")
	testutil.Must(t, err)
	for _, path := range []string{"sources", "metadata.overrides", "metadata.message_key", "metadata.answers"} {
		if got := info.Fields[path].Type; got != api.FieldKeyword {
			t.Errorf("%s: got an index of type %q, want %q", path, got, api.FieldKeyword)
		}
	}
}
