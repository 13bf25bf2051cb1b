package mcpserver_test

import (
	"context"
	"log/slog"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth/token"
	"github.com/vectord/vectord/internal/testutil/oracle"
	"github.com/vectord/vectord/server"
	mcpserver "github.com/vectord/vectord/server/mcp"
)

// echoedDocuments puts the arguments of each call into its result.
type echoedDocuments struct{ *oracle.Model }

func (echoedDocuments) StoreDocuments(_ context.Context, _ string, all []api.NewDocument) ([]api.DocumentResult, error) {
	d := all[0]
	return []api.DocumentResult{{Name: d.Name + d.Text + string(d.Format) + string(d.Metadata)}}, nil
}

func (echoedDocuments) SearchDocuments(_ context.Context, _ string, q api.DocumentQuery) ([]api.DocumentHit, error) {
	return []api.DocumentHit{{Document: q.Prefix, Text: q.Text, Line: q.Limit}}, nil
}

func TestDocumentTools(t *testing.T) {
	const key = "0123456789abcdef0123456789abcdef"
	m := oracle.New()
	s := mcpserver.New(echoedDocuments{m}, mcpserver.Options{Logger: slog.New(slog.DiscardHandler)})
	url := serve(t, m, s, server.Options{APIKey: key, JWTRBAC: true})
	const document = `{"collection":"c","name":"n","text":"t","format":"code","metadata":{"a":1}}`
	const question = `{"collection":"c","text":"t","prefix":"p","limit":3}`

	h := remote(t, url, key, sessionless, nil)
	var stored api.DocumentResult
	h.ok("add_document", document, &stored)
	if stored.Name != `ntcode{"a":1}` {
		t.Errorf("stored %+v", stored)
	}
	var found struct{ Passages []api.DocumentHit }
	h.ok("search_documents", question, &found)
	if p := found.Passages; len(p) != 1 || p[0].Document != "p" || p[0].Text != "t" || p[0].Line != 3 {
		t.Errorf("found %+v", p)
	}

	f := func(c token.Claims, wantAdd, wantSearch string) {
		t.Helper()
		signed, err := token.Sign(key, &c)
		if err != nil {
			t.Fatal(err)
		}
		h := remote(t, url, signed, sessionless, nil)
		if add, search := h.call("add_document", document, nil), h.call("search_documents", question, nil); add != wantAdd || search != wantSearch {
			t.Errorf("%+v: got %q and %q", c, add, search)
		}
	}
	f(token.Claims{Collections: []token.Collection{{Name: "c", Access: token.WritePoints}}}, "", "")
	f(token.Claims{Collections: []token.Collection{{Name: "c", Access: token.Read}}}, "forbidden", "")
	f(token.Claims{Memories: []token.Memories{{Collection: "c", Scope: api.MemoryScope{UserID: "u"}, Access: token.Write}}},
		"forbidden", "forbidden")
}
