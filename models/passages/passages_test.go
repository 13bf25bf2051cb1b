package passages

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/text"
)

func split(t *testing.T, d api.NewDocument, fits func(string) bool) []Passage {
	t.Helper()
	all, err := Split(t.Context(), &d, fits, api.MaxDocumentPassages)
	if err != nil {
		t.Fatal(err)
	}
	return all
}

func TestSplit(t *testing.T) {
	f := func(name, source string, want ...string) {
		t.Helper()
		var got []string
		for _, p := range split(t, api.NewDocument{Name: name, Text: source}, nil) {
			got = append(got, fmt.Sprintf("%d|%s|%s", p.Line, p.Heading, p.Text))
		}
		if !slices.Equal(got, want) {
			t.Errorf("%q:\n got %q\nwant %q", source, got, want)
		}
	}
	f("a.txt", "")
	f("a.txt", " \n---\n")
	f("a.txt", "\ufeff\n\n  # One\nTwo\n\n", "3||  # One\nTwo")

	f("a.md", "Intro\n# A\na\n## B\nb\n## C ##\nc\n# D\nd",
		"1||Intro", "2|A|# A\na", "4|A > B|## B\nb", "6|A > C|## C ##\nc", "8|D|# D\nd")
	f("A.MD", "# A\r\n\r\n## B\r\nb\r\n", "1|A > B|# A\r\n\r\n## B\r\nb")
	f("a.md", "a\n\nLong\ntitle\n===\nb", "1||a", "3|Long title|Long\ntitle\n===\nb")
	f("a.md", "# A\n```sh\n# no\n```\n> # no\n1. ```\n   # no\n   ```\n# B",
		"1|A|# A\n```sh\n# no\n```\n> # no\n1. ```\n   # no\n   ```", "9|B|# B")
	f("a.md", "---\ntitle: T\n---\n# A\na", "1||---\ntitle: T\n---", "4|A|# A\na")
	picture, gene := strings.Repeat("aB3+/", 60), strings.Repeat("ACGT", 75)
	f("a.md", "# A\n![Cat](data:image/png;base64,"+picture+"==)\nMore\n# B\n"+picture+"\n\n"+gene,
		"1|A|# A\n![Cat](data:image/png;base64,", "2|A|)\nMore", "4|B|# B", "7|B|"+gene)
	f("a.txt", "Logo:\n"+strings.Repeat(picture[:76]+"\n", 4)+"aB3=\nEnd", "1||Logo:", "7||End")

	f("a.html", "<title>T</title><style>p{}</style>\n<h1>A &amp; <i>B</i></h1>\n<p>one\n  t<b>wo</b><br>three"+
		"<script>if (a<b) x()\n</script>\n<h2>C</h2><table><tr><td>1<td>2<tr><td>3</table><pre>a\n  b</pre>",
		"1|A & B|T\n\nA & B\n\none two\nthree", "6|A & B > C|C\n\n1 2\n3\n\na\n  b")
	f("a.html", "<ul><li><a>Home</a></li><li><a>About</a></li></ul><a>in</a><a>line</a>", "1||Home\nAbout\n\ninline")
	f("a.html", "<!-- no\n--><svg><title>no</title></svg><script src=x />\n<h2>A<h2>B</h2>b", "3|B|A\n\nB\n\nb")

	f("a.html", `<title>T</title><header><h1>Site</h1></header><div role=main><div><h1>A<a href=#a>¶</a></h1></div>a</div>Foot`, "1|A|T\n\nA\n\na")
	f("a.html", `<header><h1><a href=#a>A</a></h1></header><main>a</main>`, "1|A|A\n\na")
	f("a.html", `<nav><h1>Menu</h1><nav>x</nav>y</nav>a<div role=navigation><div>x</div>y</div>b`, "1||a\nb")
	f("a.html", `<nav>never closed<main><h1>A</h1></main>`, "1|A|A")
	f("a.html", `<div><nav>never closed</div>a`, "1||never closed\na")
	const sentence = "This chapter explains how packages are built, signed and uploaded."
	entries, contents := strings.Repeat("<li><a href=a>Building packages</a>", 5), strings.Repeat("Building packages\n", 5)
	f("a.html", "<h1>Index</h1>"+entries+"<h1>B</h1>See <a href=c>the other page</a>.", "1|B|B\n\nSee the other page.")
	f("a.html", entries+"<p>"+sentence, "1||"+contents+"\n"+sentence)
	f("a.html", "<a href=a>"+strings.Repeat("<p>Open", 5), "1||"+strings.Repeat("Open\n\n", 4)+"Open")
}

func TestRST(t *testing.T) {
	source := "=====\n Top\n=====\nIntro\n\nA\n-\na\n\n----\n\nLong title\n~~~~\nb::\n\n  code\n  ----\n\nC\n-\nc\nnot one\n-------\n"
	var got []string
	for _, p := range split(t, api.NewDocument{Name: "a.rst", Text: source}, nil) {
		got = append(got, fmt.Sprint(p.Line, " ", p.Heading))
	}
	if want := []string{"1 Top", "6 Top > A", "12 Top > A > Long title", "19 Top > C"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestHeadingsContinueOnPages(t *testing.T) {
	var got []string
	for _, p := range split(t, api.NewDocument{Name: "a.md", Pages: []string{"# A\na", "", "b\n## C\nc", "d", Untitled + "e", "f"}}, nil) {
		got = append(got, p.Heading+"|"+p.Text)
	}
	if want := []string{"A|# A\na", "A|b", "A > C|## C\nc", "A > C|d", "|e", "|f"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestTablesAndCodeKeepTheirHeaders(t *testing.T) {
	const rows = 300
	fits := func(s string) bool { return len(strings.Fields(s)) <= 100 }
	f := func(name, before, row, after, header string) {
		t.Helper()
		source, seen := before, 0
		for i := range rows {
			source += fmt.Sprintf(row, i)
		}
		for _, p := range split(t, api.NewDocument{Name: name, Text: source + after}, fits) {
			n := strings.Count(p.Text, "bolt")
			seen += n
			if !fits(p.Text) || p.Repeated > 0 && p.Text[:p.Repeated] != header || (n > 0 && header != "") != strings.Contains(p.Text, "Price") {
				t.Errorf("%s: %+v", name, p)
			}
		}
		if seen != rows {
			t.Errorf("%s: %d rows", name, seen)
		}
	}
	end := "\n\n# End\nText"
	f("a.md", "Stock\n\n| Item   | Price |\n|:-------|------:|\n", "| bolt %d | 2 |\n", end, "| Item | Price |\n|:---|---:|\n")
	f("a.md", "Item | Price\r\n--- | ---\r\n", "bolt %d | 2\r\n", end, "Item | Price\r\n--- | ---\r\n")
	f("a.md", "---\na: b\n---\nRun:\n```Price\n", "# bolt %d\n\n", "```"+end, "```Price\n")
	f("a.md", "1. Run:\r\n   ~~~Price\r\n", "   bolt %d\r\n", end, "   ~~~Price\r\n")
	f("a.md", "````Price\n```\na | b\n--|--\n", "bolt %d | 2\n", "", "````Price\n")
	f("a.md", "- ```\n  a\n  ```\n\n", "bolt %d\n", end, "")
	f("a.html", "<table><tr><th>Item<th>Price", "<tr><td>bolt %d<td>2", "</table><h1>End</h1>Text", "Item Price\n")
	f("a.html", "<table>", "<tr><th>bolt %d<td>2", "</table>", "")
}

func TestPagesAndFormats(t *testing.T) {
	got := split(t, api.NewDocument{Name: "a.html", Format: api.FormatText, Pages: []string{"<b>one", "", "\nthree"}}, nil)
	if want := []Passage{{Text: "<b>one", After: "\n\n", Page: 1}, {Text: "three", After: "\n\n", Page: 3}}; !slices.Equal(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

// sentences returns different sentences of equal length.
func sentences(n int) []string {
	rng, all := rand.New(rand.NewPCG(1, 2)), make([]string, n)
	for i := range all {
		for range 12 {
			all[i] += fmt.Sprintf("w%04d ", rng.IntN(10_000))
		}
		all[i] += "end."
	}
	return all
}

// TestEditChangesFewPassages inserts a sentence near the start. The sentences have equal lengths,
// so without anchors all later boundaries would move.
func TestEditChangesFewPassages(t *testing.T) {
	all := sentences(2_001)
	for _, between := range []string{"\n\n", "\r\n\r\n", "\n", " "} {
		known := map[string]bool{}
		for _, p := range split(t, api.NewDocument{Text: strings.Join(all[1:], between)}, nil) {
			known[p.Text] = true
		}
		after := split(t, api.NewDocument{Text: strings.Join(all, between)}, nil)
		changed := len(slices.DeleteFunc(slices.Clone(after), func(p Passage) bool { return known[p.Text] }))
		if changed > 10 || len(after) < 130 || len(after) > 180 {
			t.Errorf("with %q: %d of %d passages have changed", between, changed, len(after))
		}
	}
}

func TestCodeIsDividedBetweenDefinitions(t *testing.T) {
	var source strings.Builder
	for i, s := range sentences(300) {
		fmt.Fprintf(&source, "def f%d():\n    a = %q\n\n    return a\n\n", i, s)
	}
	all := pieces(source.String(), true)
	if len(all) < 4 || slices.ContainsFunc(all, func(piece string) bool { return !strings.HasPrefix(piece, "def ") }) {
		t.Errorf("%d pieces: %.10q", len(all), all)
	}
}

func TestLimits(t *testing.T) {
	f := func(ctx context.Context, source string, want api.Kind) {
		t.Helper()
		_, err := Split(ctx, &api.NewDocument{Name: "a.md", Text: source}, nil, 3)
		if _, typed := errors.AsType[*api.Error](err); api.KindOf(err) != want || !typed && ctx.Err() == nil {
			t.Errorf("%.20q: got %v, want an error of kind %s", source, err, want)
		}
	}
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	f(ended, "a", api.KindTimeout)
	f(t.Context(), strings.Repeat("# a\nb\n", 4), api.KindTooLarge)
	f(t.Context(), strings.Repeat("\n", markdownLinesMax+1), api.KindTooLarge)
	for _, container := range []string{">", "- ", "> 1. "} { // without a limit, these take minutes
		got := split(t, api.NewDocument{Name: "a.md", Text: strings.Repeat(container, 200_000) + "a\n\n# B\nb"}, nil)
		if last := got[len(got)-1]; last.Heading != "B" {
			t.Errorf("after many %q: %+v", container, last)
		}
	}
}

// FuzzSplit checks that passages fit, and that they are the ranges of the text that have words.
func FuzzSplit(f *testing.F) {
	f.Add("# A\n- b\n  > c\n\nD\n---\n<h1>é</h1>\n\n<pre>\r\n x</pre>")
	f.Add(strings.Join(sentences(80), "\n"))
	f.Add("a|b\n-|-\n" + strings.Repeat("c d|e\n", 40))
	f.Add("- ```go\n" + strings.Repeat("\tc d\n", 40) + "```\n> ~~~\n> e")
	f.Add(strings.Repeat("語", 2_000))
	f.Add("A" + strings.Repeat("0", base64BytesMin) + "a")
	longRun := regexp.MustCompile(fmt.Sprintf(`[A-Za-z0-9+/=\n]{%d}`, base64BytesMin))
	f.Fuzz(func(t *testing.T, source string) {
		if !utf8.ValidString(source) {
			return
		}
		fits := func(s string) bool { return len(strings.Fields(s)) <= 30 }
		for _, format := range []api.DocumentFormat{api.FormatText, api.FormatMarkdown, api.FormatRST, api.FormatCode, api.FormatHTML} {
			end, keepsAll := 0, format != api.FormatHTML && !longRun.MatchString(source) // Base64 is left out
			for _, p := range split(t, api.NewDocument{Format: format, Text: source}, fits) {
				if !fits(p.Text) || len(p.Text) > text.PassageBytesMax || !utf8.ValidString(p.Text+p.Heading) ||
					p.Line < 1 || p.Line > 1+strings.Count(source, "\n") {
					t.Fatalf("%s: %+v", format, p)
				}
				if !keepsAll {
					continue
				}
				p.Text = p.Text[p.Repeated:]
				gap, _, found := strings.Cut(source[end:], p.Text)
				if end += len(gap); !found || text.HasWord(gap) || p.Line != 1+strings.Count(source[:end], "\n") {
					t.Fatalf("%s: %+v after %q", format, p, gap)
				}
				end += len(p.Text)
			}
			if keepsAll && text.HasWord(source[end:]) {
				t.Fatalf("%s: lost %q", format, source[end:])
			}
		}
	})
}
