package importer

import (
	"strings"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
)

func TestFrontMatter(t *testing.T) {
	f := func(matter, want string) {
		t.Helper()
		d := api.NewDocument{Name: "a.md", Text: "---\n" + matter + "\n---\ntext"}
		got := ""
		if err := setMetadata(&d, source{}, time.Unix(0, 0)); err != nil {
			got = err.Error()
		}
		if got += string(d.Metadata); !strings.Contains(got, want) || !strings.Contains(got, `"file_modified":"1970-01-01T00:00:00Z"`) {
			t.Errorf("%q: got %s, want %s", matter, got, want)
		}
	}
	f("a: 2024-05-01\nb: no\nc: [1, x]", `{"a":"2024-05-01","b":"no","c":[1,"x"],`)
	f("a: 01234\nb: 0189\nc: '012'", `{"a":"01234","b":"0189","c":"012",`)
	f("# only a comment", `{"file`)
	f("file_modified: mine", `{"file`)
	f("a: 1", `"source":"a.md"`)
	f("source:", `"source":"a.md"`)
	f("source: https://example.com/a", `"source":"https://example.com/a"`)
	f("a: [1", "not valid YAML: [2:4] sequence end token ']' not found{") // no quote follows
	f("a sentence", "no list of keys")
	f("a: &x 1\nb: *x", "alias")
	f("a: "+strings.Repeat("x", 8<<10), "more than")
}

func FuzzFrontMatter(f *testing.F) {
	f.Add("a: [1, {b: 'c'}]\nd: |\n  e\nf: !!str 1")
	f.Fuzz(func(t *testing.T, matter string) {
		d := api.NewDocument{Name: "a.md", Text: strings.ToValidUTF8("---\n"+matter+"\n---\n", "")}
		_ = setMetadata(&d, source{}, time.Time{}) // the document must be valid in any case
		if err := d.Check(); err != nil {
			t.Error(err)
		}
	})
}
