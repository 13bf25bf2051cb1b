package embedding

import (
	"testing"

	"github.com/vectord/vectord/internal/testutil"
)

func TestRolesChoosePrefixes(t *testing.T) {
	f := func(p Prefixed, role Role, text, want string) {
		t.Helper()
		r := &recorder{Embedder: StaticMiniLM()}
		p.Embedder = r
		m, err := Identify(p, nil)
		testutil.Must(t, err)

		testutil.Must(t, testutil.ErrOf(m.EmbedAs(t.Context(), role, []string{text})))
		if len(r.texts) != 1 || r.texts[0] != want {
			t.Errorf("%q with role %d: the model got %q, want %q", text, role, r.texts, want)
		}
	}

	e5 := Prefixed{Query: "query: ", Passage: "passage: "}
	f(e5, QueryRole, "a", "query: a")
	f(e5, PassageRole, "a", "passage: a")
	f(e5, PassageRole, "query: a", "passage: query: a")
	f(e5, AnyRole, "a", "passage: a")
	f(e5, AnyRole, "query: a", "query: a")
	f(e5, AnyRole, "passage: a", "passage: a")

	f(Prefixed{Query: "Find: "}, AnyRole, "a", "a")
	f(Prefixed{Query: "Find: ", marksPrompt: true}, AnyRole, "Find: a", "Find: "+promptEnd+"a")
	f(Prefixed{Passage: "doc: "}, AnyRole, "a", "doc: a")

	f(Prefixed{}, AnyRole, " \n\u200b\ufffd", blankText)
	f(e5, AnyRole, "query: ", "query: "+blankText)
}
