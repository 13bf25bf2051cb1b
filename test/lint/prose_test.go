package lint

import (
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"unicode/utf8"
)

// signs are constructions that make readers stop and read a sentence again. A few of them are fine.
var signs = []*regexp.Regexp{
	regexp.MustCompile(`^(What|Who|Whoever|That of|Those of|One that|One whose)\b`),
	regexp.MustCompile(`\b(but for|by now|by then|shall)\b`),
	regexp.MustCompile(`\b(is|are) (no more|nothing)\b`),
	regexp.MustCompile(`\b(has|have|had) \w+( \w+){0,3} be \w+ed\b`),
	regexp.MustCompile(`\b(one|ones|those|others) (that|whose|who)\b`),
}

const (
	signsMax    = 10  // in 1,000 sentences
	columnsMax  = 100 // of a comment or a line of Markdown, except for tables
	sentenceMin = 4   // words; shorter pieces are no sentences
)

// TestPlainEnglish keeps the code easy to read: comments are wrapped, and hardly any sentence has
// one of the signs.
func TestPlainEnglish(t *testing.T) {
	var found []string
	sentences := 0
	err := filepath.WalkDir("../..", func(path string, d fs.DirEntry, err error) error {
		name := d.Name()
		switch {
		case err != nil:
			return err
		case d.IsDir() && (name == "node_modules" || name == "data" || name == "testdata" || len(name) > 2 && name[0] == '.'):
			return fs.SkipDir
		case d.IsDir() || !strings.HasSuffix(name, ".go"):
			return nil
		}
		source, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		files := token.NewFileSet()
		file, err := parser.ParseFile(files, path, source, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		if strings.HasPrefix(string(source), "// Code generated") {
			return nil
		}
		for _, group := range file.Comments {
			at := files.Position(group.Pos())
			for _, sentence := range strings.FieldsFunc(strings.Join(strings.Fields(group.Text()), " "),
				func(r rune) bool { return r == '.' || r == ';' || r == ':' }) {
				sentence = strings.TrimSpace(sentence)
				if strings.Count(sentence, " ") < sentenceMin-1 {
					continue
				}
				sentences++
				for _, sign := range signs {
					if sign.MatchString(sentence) {
						found = append(found, at.String()+": "+sentence)
						break
					}
				}
			}
		}
		for i, line := range strings.Split(string(source), "\n") {
			text, comment := strings.CutPrefix(strings.TrimLeft(line, "\t"), "// ")
			width := utf8.RuneCountInString(line)
			if comment && width > columnsMax && strings.Contains(text, " ") && !strings.HasPrefix(text, "  ") {
				t.Errorf("%s:%d: a comment of %d columns, at most %d are wanted", path, i+1, width, columnsMax)
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if len(found)*1000 > signsMax*sentences {
		t.Errorf("%d of %d sentences in comments may need a second reading, at most %d in 1,000 are accepted:\n%s",
			len(found), sentences, signsMax, strings.Join(found, "\n"))
	}
}

// unwrapped finds lines of Markdown that may be longer: headings, tables, pictures, HTML and the
// targets of links.
var unwrapped = regexp.MustCompile(`^\s*(#|\||!\[|<|\[[^]]+\]:)`)

// TestMarkdownIsWrapped checks the width of all pages, outside blocks of code.
func TestMarkdownIsWrapped(t *testing.T) {
	err := filepath.WalkDir("../..", func(path string, d fs.DirEntry, err error) error {
		switch name := d.Name(); {
		case err != nil:
			return err
		case d.IsDir() && (name == "node_modules" || name == "data" || len(name) > 2 && name[0] == '.'):
			return fs.SkipDir
		case d.IsDir() || filepath.Ext(name) != ".md":
			return nil
		}
		page, err := os.ReadFile(path)
		code := false
		for i, line := range strings.Split(string(page), "\n") {
			if strings.HasPrefix(strings.TrimSpace(line), "```") {
				code = !code
			}
			width := utf8.RuneCountInString(line)
			if !code && width > columnsMax && strings.Contains(strings.TrimSpace(line), " ") && !unwrapped.MatchString(line) {
				t.Errorf("%s:%d: %d columns, at most %d are wanted", path, i+1, width, columnsMax)
			}
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}
