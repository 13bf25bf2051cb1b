package system

import (
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/daemon"
	"github.com/vectord/vectord/internal/auth/token"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/models/embedding/minilm/minilmtest"
	"github.com/vectord/vectord/test/testserver"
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

func TestDocumentsCreateTheirCollection(t *testing.T) {
	minilmtest.Need(t)
	f := func(db, operator api.Database, name, document string, created bool) {
		t.Helper()
		_, refusal := db.Documents().Store(t.Context(), name, []api.NewDocument{{Name: document, Text: "Tea."}}, api.DocumentOptions{NoWait: true})
		whole, _, _ := api.SplitTenant(name)
		if exists, err := operator.Collections().Exists(t.Context(), whole); err != nil || exists != created || (refusal == nil) != created {
			t.Errorf("%T stores %q in %q: %v; the collection exists: %t, %v", db, document, name, refusal, exists, err)
		}
	}
	embedded, remote := bothDatabases(t, t.TempDir(), t.TempDir())
	for _, db := range []api.Database{embedded, remote} {
		f(db, db, "book", "", false)
		f(db, db, "book", "a.md", true)
		f(db, db, "shared:acme", "a.md", true)
	}

	url := testserver.Start(t, daemon.Config{ServerOptions: daemon.ServerOptions{APIKey: operatorKey, JWTRBAC: true}}).URL()
	operator, err := client.New(url, client.Options{APIKey: operatorKey})
	testutil.Must(t, err)
	key, err := token.Sign(operatorKey, &token.Claims{Tenant: "acme",
		Collections: []token.Collection{{Name: "book", Access: token.Write}, {Name: "documents", Access: token.Write}}})
	testutil.Must(t, err)
	writer, err := client.New(url, client.Options{APIKey: key})
	testutil.Must(t, err)
	f(writer, operator, "book", "a.md", false)
	f(writer, operator, "documents", "a.md", true)
}
