package system

import (
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
)

func TestMissingDefaultCollectionHasNoMemories(t *testing.T) {
	embedded, remote := bothDatabases(t, t.TempDir(), t.TempDir())
	ctx, ada := t.Context(), api.MemoryScope{UserID: "ada", SessionID: "monday"}
	for _, db := range []api.Database{embedded, remote} {
		m := db.Memories()
		for name, found := range map[string]bool{"memories": true, "memories:acme": true, "memoirs": false} {
			for i, err := range []error{
				testutil.ErrOf(m.Search(ctx, name, api.MemoryQuery{Text: "tea", Scope: ada})),
				testutil.ErrOf(m.List(ctx, name, api.MemoryList{Scope: ada})),
				testutil.ErrOf(m.ForgetAll(ctx, name, api.MemorySelector{Scope: ada})),
				testutil.ErrOf(m.Forget(ctx, name, api.MemorySelector{IDs: []api.PointID{id(1)}})),
			} {
				if found && err != nil || !found && api.KindOf(err) != api.KindNotFound {
					t.Errorf("%T, call %d in %s: %v", db, i, name, err)
				}
			}
		}
		if _, err := m.Search(ctx, "memories", api.MemoryQuery{}); api.KindOf(err) != api.KindUnprocessable {
			t.Errorf("%T, a search for nothing: %v", db, err)
		}
		if names, err := db.Collections().List(ctx); err != nil || len(names) > 0 {
			t.Errorf("%T has the collections %v, %v", db, names, err)
		}
	}
}
