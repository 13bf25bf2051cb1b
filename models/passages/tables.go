package passages

import (
	"regexp"
	"sort"
	"strings"
)

// table is the range of the rows below a header. A passage that begins in it repeats the header,
// because a row of numbers means nothing without it.
type table struct {
	span
	header string // with a final line break
}

// delimiterRow matches the line below the header of a table in Markdown.
var delimiterRow = regexp.MustCompile(`^[ \t]*\|?([ \t]*:?-+:?[ \t]*\|)+([ \t]*:?-+:?)?\s*$`)

// padding matches the spaces and dashes that align the columns of a header.
var padding = regexp.MustCompile(`( ) +|(---)-+`)

// markdownTables returns the tables of a text.
func markdownTables(s string) (tables []table) {
	offset, before, open := 0, "", false
	for line := range strings.Lines(s) {
		offset += len(line)
		switch isRow := strings.Contains(line, "|"); {
		case open && isRow:
			tables[len(tables)-1].end = offset
		case isRow && strings.Contains(before, "|") && delimiterRow.MatchString(line):
			tables, open = append(tables, table{span{offset, offset}, padding.ReplaceAllString(before+line, "$1$2")}), true
		default:
			open = false
		}
		before = line
	}
	return tables
}

// tablesFrom returns the tables that end after an offset.
func (o *outline) tablesFrom(offset int) []table {
	return o.tables[sort.Search(len(o.tables), func(i int) bool { return o.tables[i].end > offset }):]
}

// headerAt returns the header of the table that has an offset in its rows, or "".
func (o *outline) headerAt(offset int) string {
	if rest := o.tablesFrom(offset); len(rest) > 0 && rest[0].start <= offset {
		return rest[0].header
	}
	return ""
}

// longestHeaderIn returns the longest header of the tables that have rows in a range, or "".
func (o *outline) longestHeaderIn(r span) (longest string) {
	for _, t := range o.tablesFrom(r.start) {
		if t.start >= r.end {
			break
		}
		if len(t.header) > len(longest) {
			longest = t.header
		}
	}
	return longest
}
