package main

import (
	"fmt"
	"strings"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/importer"
	"github.com/vectord/vectord/internal/terminal"
)

type readCmd struct {
	Collection  string `arg:"" help:"Collection with the document."`
	Name        string `arg:"" help:"Name of the document, or the path of its file."`
	From        int    `help:"Position of the first passage, as search --json shows it; default: 1." placeholder:"N"`
	To          int    `help:"Position of the last passage; default: the end." placeholder:"N"`
	serverFlags `embed:""`
}

// Help is shown by read --help.
func (readCmd) Help() string {
	return `Examples:

    vectord read handbook handbook/policies/shop.docx
    vectord read handbook handbook/manual.pdf --from 12 --to 16

It prints the text that searches see, for example without the tags of a web page. search --around shows the text around each hit.`
}

// Run prints the text.
func (c *readCmd) Run(s *session, server *client.Client) error {
	r := api.DocumentRange{Name: c.Name, From: c.From, To: c.To}
	t, err := server.Documents().Read(s.Ctx, c.Collection, r)
	if api.KindOf(err) == api.KindNotFound {
		if r.Name = importer.NameOfFile(s.Ctx, server, c.Collection, c.Name); r.Name != "" {
			t, err = server.Documents().Read(s.Ctx, c.Collection, r)
		}
	}
	if err != nil {
		return err
	}
	for line := range strings.Lines(t.Text) {
		cells := strings.Split(strings.TrimRight(line, "\r\n"), "\t")
		for i := range cells {
			cells[i] = terminal.Printable(cells[i])
		}
		if _, err := fmt.Fprintln(s.Stdout, strings.Join(cells, "\t")); err != nil {
			return err
		}
	}
	return nil
}
