package folder

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/vectord/vectord/api"
)

// write creates files from pairs of a name and a content, and returns their folder.
func write(t *testing.T, pairs ...string) string {
	t.Helper()
	root := t.TempDir()
	for pair := range slices.Chunk(pairs, 2) {
		file := filepath.Join(root, pair[0])
		if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file, []byte(pair[1]), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return root
}

func TestList(t *testing.T) {
	root := write(t, ".env", "x", ".git/config", "x", ".gitignore", "*.log", "a.log", "x", "a.md", "x", "b.png", "x\x00",
		"c.CSV", "x", "d.txt", "", "node_modules/e.js", "x", "sub/.gitignore", "!b.log", "sub/b.log", "x", "sub/c.log", "x",
		"tls.key", "x", "u.docx", "x\x00", "v.rtf", "x", "yarn.lock", "x", "~$u.docx", "x")
	if err := os.Symlink("a.md", filepath.Join(root, "link.md")); err != nil {
		t.Fatal(err)
	}
	f := func(all bool, want string) {
		t.Helper()
		var got []string
		for _, file := range (Selection{All: all}).List(root, "p") {
			if file.Err != nil {
				t.Error(file.Err)
			}
			got = append(got, strings.TrimSpace(file.Name+" "+string(file.Skip)))
		}
		if got := strings.Join(got, ", "); got != want {
			t.Errorf("all: %t\ngot  %s\nwant %s", all, got, want)
		}
	}
	f(false, "p/.env hidden, p/.git hidden, p/.gitignore hidden, p/a.log ignored, p/a.md, p/b.png binary, p/c.CSV with data, "+
		"p/d.txt empty, p/link.md linked or special, p/node_modules ignored, p/sub/.gitignore hidden, p/sub/b.log, "+
		"p/sub/c.log ignored, p/tls.key with keys, p/u.docx, p/v.rtf in other formats, p/yarn.lock generated, p/~$u.docx generated")
	f(true, "p/.env, p/.git hidden, p/.gitignore, p/a.log, p/a.md, p/b.png binary, p/c.CSV with data, "+
		"p/d.txt empty, p/link.md linked or special, p/node_modules/e.js, p/sub/.gitignore, p/sub/b.log, "+
		"p/sub/c.log, p/tls.key with keys, p/u.docx, p/v.rtf in other formats, p/yarn.lock generated, p/~$u.docx generated")
}

// selected returns the names of the documents in a folder.
func selected(s Selection, root string) string {
	var names []string
	for _, f := range s.List(root, "p") {
		if f.Skip == "" {
			names = append(names, strings.TrimPrefix(f.Name, "p/"))
		}
	}
	return strings.Join(names, " ")
}

func TestExclude(t *testing.T) {
	root := write(t, "#1.md", "x", "a.md", "x", "drafts/b.md", "x", "sub/a.md", "x", "sub/drafts/c.txt", "x")
	f := func(want string, patterns ...string) {
		t.Helper()
		s := Selection{All: true}
		if err := s.Exclude("./top", patterns); (err != nil) != (want == "error") || err == nil && selected(s, root) != want {
			t.Errorf("%q: got %s and %v, want %s", patterns, selected(s, root), err, want)
		}
	}
	f("#1.md a.md sub/a.md", "drafts/")
	f("#1.md a.md sub/a.md sub/drafts/c.txt", "./drafts")
	f("a.md sub/drafts/c.txt", "*.md", "!/a.md")
	f("a.md drafts/b.md", "#*", "sub/**")
	f("#1.md a.md sub/a.md sub/drafts/c.txt", "top/drafts")
	f("error", " ")
	f("error", "[[:nothing:]]")
}

func TestWebsite(t *testing.T) {
	files := []string{"site/_sources/a.txt", "x", "site/_static/a.js", "x", "site/a.html", "x", "site/b/c.html", "x", "site/index.html", "x",
		"src/a.js", "x"}
	f := func(s Selection, want string, more ...string) {
		t.Helper()
		if got := selected(s, write(t, append(more, files...)...)); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
	const others = "site/a.html site/b/c.html site/index.html src/a.js"
	f(Selection{}, others)
	f(Selection{All: true}, "site/_sources/a.txt site/_static/a.js "+others)
	f(Selection{}, "site/_sources/a.txt site/_static/a.js "+others, "site/b/package.json", "{}")
	f(Selection{}, "site/_sources/a.txt site/_static/a.js site/a.go "+others, "site/a.go", "x")
}

func TestIgnore(t *testing.T) {
	f := func(lines, file string, want bool) {
		t.Helper()
		files := (Selection{}).List(write(t, ".gitignore", lines, file, "x"), "p")
		if got := slices.ContainsFunc(files, func(f File) bool { return f.Skip == Ignored }); got != want {
			t.Errorf("%q ignores %s: %t, want %t", lines, file, got, want)
		}
	}
	f("build", "a/build/b", true)
	f("/build", "a/build/b", false)
	f("/build\r\n", "build/b", true)
	f("build/", "build", false)
	f("build/", "a/build/b", true)
	f("a/*.md", "a/b/c.md", false)
	f("a/**/*.md", "a/b/c.md", true)
	f("a/**\n!a/keep", "a/keep", false)
	f("a/**\n!a/keep", "a/other", true)
	f("a/\n!a/keep", "a/keep", true)
	f("*.{md,txt}", "a.md", false)
	f("#a", "#a", false)
	f(`\#a`, "#a", true)
	f("[", "a", false)
	f("a[[:digit:]]", "a1", true)
	f(`a\ `, "a ", true)
	f("a/***/b", "a/c/d/b", true)
}

func TestTextsAndPDFs(t *testing.T) {
	var r Reader
	defer r.Close()
	f := func(name, content, want string) {
		t.Helper()
		file := (Selection{}).List(write(t, name, content), "p")[0]
		c, err := r.Read(t.Context(), file)
		got := c.Text + strings.Join(c.Pages, "|")
		if err != nil {
			got = "error: " + err.Error()
		}
		if file.Skip != "" || got != want {
			t.Errorf("%s: skipped as %q, read as %q, want %q", name, file.Skip, got, want)
		}
	}
	f("a.txt", "\ufeffcafé", "café")
	f("little.txt", "\xff\xfeh\x00\xe9\x00", "hé")
	f("big.txt", "\xfe\xff\x00h\x00\xe9", "hé")
	f("latin.txt", "caf\xe9", "error: is not in UTF-8; convert it, for example with iconv")
	f("latin.html", `<meta charset="iso-8859-1">caf`+"\xe9", `<meta charset="iso-8859-1">café`)
	f("a.ipynb", `{"nbformat": 4, "cells": [{"cell_type": "markdown", "source": "Hi"}]}`, "Hi\n")
	f("damaged.pdf", "%PDF-1.4 oops", "error: is damaged or no PDF (PDFium's error 3: incorrect format)")
	f("scan.pdf", pdfOf(""), "error: has no text; if it is a scan, run it through OCR first")
	f("a.PDF", pdfOf("(First) ' (page) '", "", "(Third) '"), "First\npage||Third")
	f("hyphen.pdf", pdfOf("(Ask for a re-) ' (fund today) '"), "Ask for a refund\ntoday")
	f("spelling.pdf", pdfOf("(A third-party tool, a third-) ' (party service, an anti-) ' (Roman mood) '"),
		"A third-party tool, a third-party\nservice, an anti-Roman\nmood")
	f("kept.pdf", pdfOf("(dry run of pre-) ' (and post-war dry-) ' (run at http://a.b/my-) ' (page) '"),
		"dry run of pre-\nand post-war dry-run\nat http://a.b/my-page")
	f("footer.pdf", pdfOf("(Take insur-) ' 0 -600 Td (Acme) '", "(ance today) '"), "Take insurance\nAcme|today")
	// framed returns pages with a head and a foot, in which # is the number of the page.
	framed := func(head, foot string, texts ...string) string {
		for i, text := range texts {
			texts[i] = strings.ReplaceAll("("+head+") ' T* T* ("+text+") ' 0 -600 Td ("+foot+") '", "#", fmt.Sprint(i+7))
		}
		return pdfOf(texts...)
	}
	f("heads.pdf", framed("Manual", "Page # of 9", "Take insur-", "ance today", "Manual"), "Take insurance|today|Manual")
	f("account.pdf", framed("# Manual", "IBAN 1234", "a", "b", "c"), "a\nIBAN 1234|b|c")
	f("letter.pdf", framed("Acme", "Seite # von 2", "a", "b"), "Acme\na|Acme\nb")
	f("labels.pdf", framed("Article #", "Flat # rent", "a", "b"), "Article 7\na\nFlat 7 rent|Article 8\nb\nFlat 8 rent")
	form, row := "T* T* T* T* (a) ' T* T* T* (Rejected) '", "(Item) ' "+strings.Repeat("T* T* (bolt) ' ", 8)
	f("forms.pdf", pdfOf(form, form, form), "a\nRejected|a\nRejected|a\nRejected")
	f("table.pdf", pdfOf(row, row, row), strings.Repeat("|Item"+strings.Repeat("\nbolt", 8), 3)[1:])
	f("contents.pdf", pdfOf("(Contents) ' "+strings.Repeat("(Intro . . . . 1) ' ", 5)), "Contents")
	f("index.pdf", pdfOf("(Index) ' (a ... 2) ' "+strings.Repeat("(b ... 1) ' ", 5), "(c ... 2) ' "+strings.Repeat("(d ... 1) ' ", 5)), "Index|")
	f("prices.pdf", pdfOf(strings.Repeat("(Soup .... 4) ' ", 5)), strings.Repeat("Soup .... 4\n", 4)+"Soup .... 4")
	f("tex.pdf", pdfOf("[(gaps)-333(without)-333(spaces)] TJ"), "gaps without spaces")
}

// TestBookmarks reads a PDF that LibreOffice has made; see testdata/write.py.
func TestBookmarks(t *testing.T) {
	var r Reader
	defer r.Close()
	d, err := r.Read(t.Context(), Examine("testdata/libreoffice.pdf", "a.pdf"))
	const want = "# 1 Kettles\nRead about\nCleaning\nbelow.\n\\# is no heading.\n## 1.1 Cleaning\nUse vinegar.|Rinse twice.|# 2 Ovens\nLet it cool."
	if got := strings.Join(d.Pages, "|"); err != nil || got != want || d.Format != api.FormatMarkdown {
		t.Errorf("got %q, want %q: %v", got, want, err)
	}
}

func TestHeadingOfBookmark(t *testing.T) {
	f := func(title string, y float64, want string) {
		t.Helper()
		page := pdfPage{bookmarks: []bookmark{{title, 1, y}}}
		for i, line := range []string{"Setup", "text", "2.1 Set up", "A long", "title"} {
			page.lines = append(page.lines, pdfLine{text: line, y: float64(700 - 100*i)})
		}
		if got := strings.ReplaceAll(documentOf([]pdfPage{page}).Pages[0], "\n", "|"); got != want {
			t.Errorf("%s at %v: got %s, want %s", title, y, got, want)
		}
	}
	f("Setup", pageTop, "# Setup|text|2.1 Set up|A long|title")
	f("Setup", 490, "Setup|text|# 2.1 Set up|A long|title") // below the heading
	f("A long title", 700, "Setup|text|2.1 Set up|# A long title")
	f("Other", 550, "Setup|text|# Other|2.1 Set up|A long|title")
	f("Other", pageTop, "# Other|Setup|text|2.1 Set up|A long|title")
}

// FuzzPDFLayout has no PDFium, which is sandboxed. A | ends a page, and a ~ is a hyphen at the end
// of a line.
func FuzzPDFLayout(f *testing.F) {
	f.Add("Head 1\n\n\n2.1 Set up~\nand a~\nb~\nc-|Head 2\n\n\nend . . . 1", "Setup")
	f.Fuzz(func(t *testing.T, content, title string) {
		var pages []pdfPage
		for text := range strings.SplitSeq(strings.ToValidUTF8(content, ""), "|") {
			page := pdfPage{top: 800, bookmarks: []bookmark{{strings.ToValidUTF8(title, ""), 1, 700}}}
			for i, line := range strings.Split(text, "\n") {
				if line, hyphenated := strings.CutSuffix(strings.TrimSpace(line), "~"); line != "" {
					page.lines = append(page.lines, pdfLine{text: line, y: float64(780 - 14*i), height: 12, hyphenated: hyphenated})
				}
			}
			pages = append(pages, page)
		}
		if d := documentOf(pages); len(d.Pages) != len(pages) || !utf8.ValidString(strings.Join(d.Pages, "")) {
			t.Errorf("%q", d.Pages)
		}
	})
}

// pdfOf returns a PDF whose pages have the given text operators.
func pdfOf(pages ...string) string {
	objects, kids := []string{"<</Type/Catalog/Pages 2 0 R>>", "", "<</Type/Font/Subtype/Type1/BaseFont/Helvetica>>"}, ""
	for _, page := range pages {
		stream := "BT /F 12 Tf 14 TL 72 720 Td " + page + " ET"
		objects = append(objects, fmt.Sprintf("<</Length %d>>\nstream\n%s\nendstream", len(stream), stream))
		objects = append(objects, fmt.Sprintf(
			"<</Type/Page/Parent 2 0 R/MediaBox[0 0 612 792]/Resources<</Font<</F 3 0 R>>>>/Contents %d 0 R>>", len(objects)))
		kids += fmt.Sprintf("%d 0 R ", len(objects))
	}
	objects[1] = fmt.Sprintf("<</Type/Pages/Kids[%s]/Count %d>>", kids, len(pages))
	file, table := "%PDF-1.4\n", "0000000000 65535 f \n"
	for i, object := range objects {
		table += fmt.Sprintf("%010d 00000 n \n", len(file))
		file += fmt.Sprintf("%d 0 obj\n%s\nendobj\n", i+1, object)
	}
	return fmt.Sprintf("%sxref\n0 %d\n%strailer\n<</Size %[2]d/Root 1 0 R>>\nstartxref\n%[4]d\n%%%%EOF\n",
		file, len(objects)+1, table, len(file))
}
