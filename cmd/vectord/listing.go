package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"slices"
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
	json   bool
	header []string
	rows   []string // with a tab between their cells
}

func (f listFlags) listing(s *session, header ...string) *listing {
	return &listing{out: s.Stdout, json: f.JSON, header: header}
}

// add prints an item. The cells belong to the columns of the header.
func (l *listing) add(item any, cells ...any) error {
	if l.json {
		line, err := rest.Marshal(item)
		if err == nil {
			_, err = fmt.Fprintf(l.out, "%s\n", line)
		}
		return err
	}
	row := make([]string, len(cells))
	for i, cell := range cells {
		row[i] = shorten(fmt.Sprint(cell))
	}
	l.rows = append(l.rows, strings.Join(row, "\t"))
	return nil
}

// end prints the rows that were added. If a table has no rows, it prints the text in none.
func (l *listing) end(none string) error {
	if l.json {
		return nil
	}
	if len(l.rows) == 0 {
		_, err := fmt.Fprintln(l.out, none)
		return err
	}
	var aligned strings.Builder
	table := tabwriter.NewWriter(&aligned, 0, 0, 2, ' ', 0)
	fmt.Fprintf(table, "%s\n%s\n", strings.Join(l.header, "\t"), strings.Join(l.rows, "\n"))
	if err := table.Flush(); err != nil {
		return err
	}
	for line := range strings.Lines(aligned.String()) { // empty cells at the end have left blanks
		if _, err := fmt.Fprintln(l.out, strings.TrimRight(line, " \n")); err != nil {
			return err
		}
	}
	return nil
}

// cellMax is the maximum number of characters in a cell.
const cellMax = 60

// shorten makes text fit into a cell of a table.
func shorten(text string) string {
	text = terminal.Printable(strings.Join(strings.Fields(text), " "))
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

// fieldsOf prints the fields of a JSON object, one per line, and nested values as JSON. The objects
// named in unfolded are replaced by their own fields.
func fieldsOf(s *session, item any, unfolded ...string) error {
	data, err := rest.Marshal(item)
	if err != nil {
		return err
	}
	t := tabwriter.NewWriter(s.Stdout, 0, 0, 2, ' ', 0)
	if err := writeFields(t, data, unfolded); err != nil {
		return err
	}
	return t.Flush()
}

func writeFields(table io.Writer, object []byte, unfolded []string) error {
	d := json.NewDecoder(bytes.NewReader(object))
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
		if slices.Contains(unfolded, fmt.Sprint(name)) {
			if err := writeFields(table, value, nil); err != nil {
				return err
			}
			continue
		}
		text := string(value)
		if json.Unmarshal(value, &text) != nil { // text stays as it is if it is no string
			text = string(value)
		}
		if text != "" && text != "null" {
			fmt.Fprintln(table, terminal.Printable(fmt.Sprintf("%s\t%s", name, strings.ReplaceAll(text, "\n", "\n\t"))))
		}
	}
	return nil
}

// twoDecimals formats a score. A tiny negative one becomes 0.00.
func twoDecimals[F float32 | float64](score F) string {
	return strings.Replace(fmt.Sprintf("%.2f", score), "-0.00", "0.00", 1)
}
