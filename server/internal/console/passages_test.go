package console

import (
	"slices"
	"strings"
	"testing"
)

func TestSplit(t *testing.T) {
	page := "# Page\n\nShort.\n\n## Part\n\nIt begins:\n\n```sh\n# no heading\n\nmore code\n```\n\n" + strings.Repeat("long ", 120) +
		"\n\nNext.\n\n### Deep\nText.\n\n## Other\n\n| a | b |\n| --- | --- |\n" + strings.Repeat("| "+strings.Repeat("x", 200)+" | y |\n", 10)
	var got []string
	for _, p := range split("f.md", page) {
		got = append(got, strings.Join(p.Path, "/")+": "+strings.ReplaceAll(p.Text[:min(len(p.Text), 24)], "\n", "~"))
	}
	want := []string{"Page: Short.", "Page/Part: It begins:~~```sh~# no h", "Page/Part: Next.", "Page/Part/Deep: Text."}
	if len(got) != 9 || !slices.Equal(got[:4], want) || !strings.HasPrefix(got[8], "Page/Other: | a | b |~| --- | --- |") {
		t.Errorf("got %q", got)
	}
	p := passage{Title: "T", Text: "**See** [this](x.md#y) `z`:\n\n```sh\ncurl\n```\n\n| a | b |\n| --- | --- |\n| c | d |"}
	if got, want := p.prose(), "T: See this z : a b c d"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
