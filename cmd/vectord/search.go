package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"unicode"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/importer"
	"github.com/vectord/vectord/internal/terminal"
)

type searchCmd struct {
	documentsFlag `embed:""`
	Question      []string `arg:"" help:"What to look for."`
	Limit         int      `help:"Maximum number of passages." default:"3"`
	Prefix        string   `help:"Only documents in this folder, or whose names begin with this." placeholder:"TEXT"`
	Since         string   `help:"Only files that were changed on this day or later, such as 2025-03-01." placeholder:"DATE"`
	Until         string   `help:"Only files that were last changed on this day or before." placeholder:"DATE"`
	Where         []string `help:"Only documents with this front matter or metadata, such as tags=work or year>=2020; repeat it for several." placeholder:"CONDITION" sep:"none"`
	Around        int      `help:"Also show this many passages before and after each one." placeholder:"N"`
	MinScore      *float64 `help:"Only passages with at least this score." placeholder:"SCORE"`
	listFlags     `embed:""`
	serverFlags   `embed:""`
}

// Help is shown by search --help.
func (searchCmd) Help() string {
	return `Examples:

    vectord import ./handbook
    vectord search "how do I get a refund?"
    vectord search "parental leave" --prefix handbook/policies/ --json
    vectord search "budget" --collection notes --where tags=work --since 2025-03-01 --around 1

Passages are found by their meaning and their words. Each is shown with its score, its document, its line or page, and its
heading. If you have imported the file on this machine, and its name does not open from the current directory, its path follows.`
}

// Validate checks the flags. kong calls it.
func (c *searchCmd) Validate() error {
	// Otherwise the name of a collection would silently become a word of the question.
	isPhrase := func(words string) bool { return strings.Contains(words, " ") }
	if len(c.Question) > 1 && slices.ContainsFunc(c.Question, isPhrase) {
		return errors.New("expected one question; --collection names a collection")
	}
	if c.Limit < 1 {
		return fmt.Errorf("--limit: %d is not positive", c.Limit)
	}
	if c.Around < 0 || c.Around > api.MaxDocumentPassages {
		return fmt.Errorf("--around: %d is not from 0 to %d", c.Around, api.MaxDocumentPassages)
	}
	_, err := c.filter()
	return err
}

// Run prints the passages that fit best.
func (c *searchCmd) Run(s *session, server *client.Client) error {
	filter, err := c.filter()
	if err != nil {
		return err
	}
	c.Prefix = importer.NameOfPath(s.Ctx, server, c.Collection, c.Prefix)
	found, err := server.Documents().Search(s.Ctx, c.Collection, api.DocumentQuery{Text: strings.Join(c.Question, " "),
		Limit: c.Limit, Prefix: c.Prefix, Filter: filter, MinScore: c.MinScore})
	if err != nil {
		return err
	}
	if e := found.Embedding; e != nil {
		fmt.Fprintf(s.Stderr, "%d of %s are not embedded yet, and are found only by their words\n", e.Waiting,
			terminal.Counted(e.Embedded+e.Waiting, "passage"))
	}
	hits, list := found.Passages, c.listing(s, "PASSAGE")
	if len(hits) == 0 {
		if err := list.end("no passages"); err != nil {
			return err
		}
		return c.explainNone(s, server)
	}
	for i, hit := range hits {
		var around *api.DocumentText
		if c.Around > 0 {
			wider, err := server.Documents().Read(s.Ctx, c.Collection, hit.Around(c.Around))
			if err != nil {
				return err
			}
			around = &wider
		}
		if c.JSON {
			err = list.add(struct {
				api.DocumentHit
				Around *api.DocumentText `json:"around,omitempty"`
			}{hit, around})
		} else {
			if i > 0 {
				fmt.Fprintln(s.Stdout)
			}
			_, err = fmt.Fprint(s.Stdout, describeHit(hit, around))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// explainNone says so if there were no documents to search.
func (c *searchCmd) explainNone(s *session, server *client.Client) error {
	page, err := server.Documents().List(s.Ctx, c.Collection, api.DocumentList{Limit: api.MaxDocuments})
	if err != nil {
		return err
	}
	if len(page.Documents) == 0 {
		if points := pointsWithoutDocuments(s, server, c.Collection); points > 0 {
			fmt.Fprintf(s.Stderr, "collection %q has %s but no documents: search finds only what vectord import or an upload "+
				"to vectord has stored, and vectord memories search finds memories\n", c.Collection, terminal.Counted(points, "point"))
			return nil
		}
		fmt.Fprintf(s.Stderr, "found no documents in collection %q: vectord import adds them, and vectord memories search finds memories\n",
			c.Collection)
		noteTenants(s, server, c.Collection)
		return nil
	}
	if len(c.Where) > 0 {
		keys := map[string]json.RawMessage{}
		for _, d := range page.Documents {
			_ = json.Unmarshal(d.Metadata, &keys) // a document may have none
		}
		fmt.Fprintf(s.Stderr, "--where compares whole values, and their case matters; documents have the keys %s\n",
			terminal.Printable(strings.Join(slices.Sorted(maps.Keys(keys)), ", ")))
	}
	example := page.Documents[0].Name
	page, err = server.Documents().List(s.Ctx, c.Collection, api.DocumentList{Prefix: c.Prefix, Limit: 1})
	if err == nil && len(page.Documents) == 0 {
		fmt.Fprintf(s.Stderr, "no document has a name that begins with %q; the first one is %q\n", c.Prefix, example)
	}
	return err
}

// pointsWithoutDocuments returns the number of points of a collection, such as an application's.
// It returns 0 if any tenant has a document there, or if a request fails.
func pointsWithoutDocuments(s *session, server *client.Client, collection string) int {
	isPassage, err := filterOf([]object{{"key": "kind", "match": object{"value": "passage"}}})
	if err != nil {
		return 0
	}
	passages, err := server.Points().Count(s.Ctx, collection, api.CountRequest{Filter: isPassage})
	if err != nil || passages > 0 {
		return 0
	}

	points, _ := server.Points().Count(s.Ctx, collection, api.CountRequest{}) // 0 after an error
	return points
}

const copiesShownMax = 3

// describeHit returns a line that says where a passage is, and below it the indented passage. If
// around is not nil, it shows that text instead, and marks the lines of the passage.
func describeHit(hit api.DocumentHit, around *api.DocumentText) string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s  %s", twoDecimals(hit.Score), hit.Location())
	if hit.Heading != "" {
		fmt.Fprintf(&b, "  %s", terminal.Printable(hit.Heading))
	}
	b.WriteByte('\n')
	text, start, end := hit.Text, 0, 0
	if around != nil {
		text = around.Text
		for own := hit.Text; own != "" && end == 0; _, own, _ = strings.Cut(own, "\n") { // without a repeated header
			if at := strings.Index(text, own); at >= 0 {
				start, end = at, at+len(own)
			}
		}
	}
	offset := 0
	for line := range strings.Lines(text) {
		mark := ' '
		if offset < end && offset+len(line) > start {
			mark = '>'
		}
		offset += len(line)
		if line = strings.TrimRightFunc(line, unicode.IsSpace); line != "" {
			fmt.Fprintf(&b, "    %c %s\n", mark, terminal.Printable(line))
		}
	}
	if len(hit.Copies) > 0 {
		fmt.Fprintf(&b, "      (%s)\n", hit.AlsoIn(copiesShownMax))
	}
	if file := pathToOpen(hit.Document, hit.Metadata); file != "" {
		hit.Document = file
		fmt.Fprintf(&b, "      (opens as %s)\n", hit.Location())
	}
	return b.String()
}

// pathToOpen returns the path by which a document's file opens from the current directory. It
// returns "" if the name is such a path, or if the file is unknown.
func pathToOpen(name string, metadata json.RawMessage) string {
	file := importer.LocalFile(name, metadata)
	if file == "" || importer.SameFile(name, file) {
		return ""
	}
	here, _ := os.Getwd() // after an error, no relative path is found
	relative, _ := filepath.Rel(here, file)
	if len(relative) < len(file) && importer.SameFile(relative, file) { // after a link, ".." may lead elsewhere
		file = relative
	}
	return terminal.Printable(file)
}
