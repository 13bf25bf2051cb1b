package main

import (
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"time"
	"unicode/utf8"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/rest"
	"github.com/vectord/vectord/internal/terminal"
)

// listFlags choose between a table for people and JSON for programs.
type listFlags struct {
	JSON bool `help:"Print one JSON object per line instead of a table." name:"json"`
}

// listing prints items as the rows of a table, or each as a line of JSON.
type listing struct {
	out    io.Writer
	table  *tabwriter.Writer // nil: JSON
	header []string          // until it has been printed
}

func (f listFlags) listing(s *session, header ...string) *listing {
	if f.JSON {
		return &listing{out: s.Stdout}
	}
	return &listing{out: s.Stdout, table: tabwriter.NewWriter(s.Stdout, 0, 0, 2, ' ', 0), header: header}
}

// add prints an item. The cells belong to the columns of the header.
func (l *listing) add(item any, cells ...any) error {
	if l.table == nil {
		line, err := rest.Marshal(item)
		if err == nil {
			_, err = fmt.Fprintf(l.out, "%s\n", line)
		}
		return err
	}
	if l.header != nil {
		fmt.Fprintln(l.table, strings.Join(l.header, "\t"))
		l.header = nil
	}
	row := make([]string, len(cells))
	for i, cell := range cells {
		row[i] = shorten(fmt.Sprint(cell))
	}
	_, err := fmt.Fprintln(l.table, strings.TrimRight(strings.Join(row, "\t"), "\t "))
	return err
}

// end prints the rows that were added. If a table has no rows, it prints the text in none.
func (l *listing) end(none string) error {
	if l.table == nil {
		return nil
	}
	if l.header != nil {
		_, err := fmt.Fprintln(l.out, none)
		return err
	}
	return l.table.Flush()
}

// cellMax is the maximum number of characters in a cell.
const cellMax = 60

// shorten makes text fit into a cell of a table.
func shorten(text string) string {
	text = strings.Join(strings.Fields(text), " ")
	if utf8.RuneCountInString(text) <= cellMax {
		return text
	}
	return string([]rune(text)[:cellMax-1]) + "…"
}

// age returns how long ago something happened, in one unit, such as "5m". It returns "" for 0.
func age(t api.Timestamp) string {
	if t == 0 {
		return ""
	}
	return terminal.InOneUnit(time.Since(t.Time()))
}

// fieldsOf prints the fields of a JSON object, one per line, and nested values as JSON.
func fieldsOf(s *session, item any) error {
	data, err := rest.Marshal(item)
	if err != nil {
		return err
	}
	t := tabwriter.NewWriter(s.Stdout, 0, 0, 2, ' ', 0)
	d := json.NewDecoder(strings.NewReader(string(data)))
	if _, err := d.Token(); err != nil { // the opening brace
		return err
	}
	for d.More() {
		name, err := d.Token()
		if err != nil {
			return err
		}
		var value json.RawMessage
		if err := d.Decode(&value); err != nil {
			return err
		}
		text := string(value)
		if json.Unmarshal(value, &text) != nil { // text stays as it is if it is no string
			text = string(value)
		}
		if text != "" && text != "null" {
			fmt.Fprintf(t, "%s\t%s\n", name, strings.ReplaceAll(text, "\n", "\n\t"))
		}
	}
	return t.Flush()
}
