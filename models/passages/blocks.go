package passages

import (
	"regexp"
	"sort"
	"strings"
)

// block is the range of a table's rows, or of fenced code. A passage that begins in it repeats the
// header: a row of numbers means nothing without it, and code without its fence reads as prose.
type block struct {
	span
	header string // of the table, or the opening fence; with a final line break
}

// delimiterRow matches the line below the header of a table in Markdown.
var delimiterRow = regexp.MustCompile(`^[ \t]*\|?([ \t]*:?-+:?[ \t]*\|)+([ \t]*:?-+:?)?\s*$`)

// padding matches the spaces and dashes that align the columns of a header.
var padding = regexp.MustCompile(`( ) +|(---)-+`)

// markdownTables returns the tables in a range of a text.
func markdownTables(s string, r span) (tables []block) {
	offset, before, open := r.start, "", false
	for line := range strings.Lines(s[r.start:r.end]) {
		offset += len(line)
		switch isRow := strings.Contains(line, "|"); {
		case open && isRow:
			tables[len(tables)-1].end = offset
		case isRow && strings.Contains(before, "|") && delimiterRow.MatchString(line):
			tables, open = append(tables, block{span{offset, offset}, padding.ReplaceAllString(before+line, "$1$2")}), true
		default:
			open = false
		}
		before = line
	}
	return tables
}

// blocksFrom returns the blocks that end after an offset.
func (o *outline) blocksFrom(offset int) []block {
	return o.blocks[sort.Search(len(o.blocks), func(i int) bool { return o.blocks[i].end > offset }):]
}

// headerAt returns the header of the block that contains an offset, or "".
func (o *outline) headerAt(offset int) string {
	if rest := o.blocksFrom(offset); len(rest) > 0 && rest[0].start <= offset {
		return rest[0].header
	}
	return ""
}

// longestHeaderIn returns the longest header of the blocks that overlap a range, or "".
func (o *outline) longestHeaderIn(r span) (longest string) {
	for _, t := range o.blocksFrom(r.start) {
		if t.start >= r.end {
			break
		}
		if len(t.header) > len(longest) {
			longest = t.header
		}
	}
	return longest
}
