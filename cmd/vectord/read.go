package main

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/importer"
	"github.com/vectord/vectord/internal/terminal"
)

type readCmd struct {
	documentsFlag `embed:""`
	Name          string `arg:"" help:"Name of the document, or the path of its file. With :LINE, the passages around that line."`
	Page          int    `help:"Only this page." placeholder:"N" xor:"from,to"`
	From          int    `help:"Position of the first passage, as search --json shows it; default: 1." placeholder:"N" xor:"from"`
	To            int    `help:"Position of the last passage; default: the end." placeholder:"N" xor:"to"`
	serverFlags   `embed:""`
}

// Help is shown by read --help.
func (readCmd) Help() string {
	return `Examples:

    vectord read handbook/policies/shop.docx
    vectord read handbook/policies/shop.md:6
    vectord read handbook/manual.pdf --page 12

It prints the text that searches see, for example without the tags of a web page. search --around shows the text around each hit.`
}

// Run prints the text.
func (c *readCmd) Run(s *session, server *client.Client) error {
	r, err := c.selection(s, server)
	if api.KindOf(err) == api.KindNotFound {
		return fmt.Errorf("%w%s", err, adviseOnDocument(s.Ctx, server, c.Collection, r.Name))
	}
	if err != nil {
		return err
	}
	t, err := server.Documents().Read(s.Ctx, c.Collection, r)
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

var withLine = regexp.MustCompile(`^(.+):(\d{1,9})$`)

// selection returns the passages to read. A path comes before a name, as search shows both.
func (c *readCmd) selection(s *session, server *client.Client) (r api.DocumentRange, err error) {
	r = api.DocumentRange{Name: importer.NameOfPath(s.Ctx, server, c.Collection, c.Name), From: c.From, To: c.To}
	exists := func() error {
		first, err := server.Documents().Read(s.Ctx, c.Collection, api.DocumentRange{Name: r.Name, To: 1})
		r.Revision = first.Revision
		return err
	}
	line := 0
	if parts := withLine.FindStringSubmatch(c.Name); parts != nil && api.KindOf(exists()) == api.KindNotFound {
		r.Name = importer.NameOfPath(s.Ctx, server, c.Collection, parts[1])
		line, _ = strconv.Atoi(parts[2])
	}
	if err := exists(); err != nil || line == 0 && c.Page == 0 {
		return r, err
	}
	// Lines and pages ascend with the positions, so counting the passages up to one finds its
	// position.
	upTo := func(key string, n int) (count int) {
		filter, invalid := filterOf([]object{{"key": "revision", "match": object{"value": r.Revision}}, {"key": key, "range": object{"lte": n}}})
		if err = cmp.Or(err, invalid); err == nil {
			count, err = server.Points().Count(s.Ctx, c.Collection, api.CountRequest{Filter: filter})
		}
		return count
	}
	switch {
	case line > 0 && (c.From != 0 || c.To != 0 || c.Page != 0):
		return r, errors.New("a line cannot be given together with --from, --to or --page")
	case line > 0:
		at := upTo("line", line)
		r.From, r.To = max(at-1, 1), at+1
	default:
		r.From, r.To = upTo("page", c.Page-1)+1, upTo("page", c.Page)
	}
	if err == nil && r.From > r.To {
		err = fmt.Errorf("%s has no text on page %d", r.Name, c.Page)
	}
	return r, err
}
