package main

import (
	"fmt"
	"strings"
	"unicode"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/internal/terminal"
)

type searchCmd struct {
	Collection  string   `arg:"" help:"Collection with the documents."`
	Question    []string `arg:"" help:"What to look for."`
	Limit       int      `help:"Maximum number of passages." default:"3"`
	Prefix      string   `help:"Only documents whose names begin with this." placeholder:"TEXT"`
	MinScore    *float64 `help:"Only passages with at least this score." placeholder:"SCORE"`
	listFlags   `embed:""`
	serverFlags `embed:""`
}

// Help is shown by search --help.
func (searchCmd) Help() string {
	return `Examples:

    vectord import ./handbook --collection handbook
    vectord search handbook "how do I get a refund?"
    vectord search handbook "parental leave" --prefix handbook/policies/ --json

Passages are found by their meaning and their words. Each is shown with its score, its document, its line or page, and its
heading.`
}

// Run prints the passages that fit best.
func (c *searchCmd) Run(s *session, server *client.Client) error {
	hits, err := server.Documents().Search(s.Ctx, c.Collection, api.DocumentQuery{Text: strings.Join(c.Question, " "),
		Limit: c.Limit, Prefix: c.Prefix, MinScore: c.MinScore})
	if err != nil {
		return err
	}
	list := c.listing(s, "PASSAGE")
	if len(hits) == 0 {
		if err := list.end("no passages"); err != nil {
			return err
		}
		return c.explainNone(s, server)
	}
	for i, hit := range hits {
		if c.JSON {
			err = list.add(hit)
		} else {
			if i > 0 {
				fmt.Fprintln(s.Stdout)
			}
			_, err = fmt.Fprint(s.Stdout, describeHit(hit))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// explainNone says so if there were no documents to search.
func (c *searchCmd) explainNone(s *session, server *client.Client) error {
	page, err := server.Documents().List(s.Ctx, c.Collection, api.DocumentList{Limit: 1})
	if err != nil {
		return err
	}
	if len(page.Documents) == 0 {
		fmt.Fprintf(s.Stderr, "collection %q has no documents: vectord import adds them, and vectord memories search finds memories\n",
			c.Collection)
		return nil
	}
	example := page.Documents[0].Name
	page, err = server.Documents().List(s.Ctx, c.Collection, api.DocumentList{Prefix: c.Prefix, Limit: 1})
	if err == nil && len(page.Documents) == 0 {
		fmt.Fprintf(s.Stderr, "no document has a name that begins with %q; the first one is %q\n", c.Prefix, example)
	}
	return err
}

// describeHit returns a line that says where a passage is, and below it the indented passage.
func describeHit(hit api.DocumentHit) string {
	var b strings.Builder
	fmt.Fprintf(&b, "%.2f  %s", hit.Score, hit.Document)
	if hit.Page > 0 {
		fmt.Fprintf(&b, ", page %d", hit.Page)
	} else if hit.Line > 0 {
		fmt.Fprintf(&b, ":%d", hit.Line) // terminals and editors open this form
	}
	if hit.Heading != "" {
		fmt.Fprintf(&b, "  %s", terminal.Printable(hit.Heading))
	}
	b.WriteByte('\n')
	for line := range strings.Lines(hit.Text) {
		if line = strings.TrimRightFunc(line, unicode.IsSpace); line != "" {
			fmt.Fprintf(&b, "      %s\n", terminal.Printable(line))
		}
	}
	return b.String()
}
