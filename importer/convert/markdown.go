package convert

import (
	"regexp"
	"slices"
	"strings"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/text"
)

// block is a paragraph, a heading or a table. Its texts have no markup.
type block struct {
	text  string
	level int        // of a heading, from 1
	rows  [][]string // of a table; the first is its header
}

// markdownOf returns a document with the blocks.
func markdownOf(blocks []block) Document {
	const levelMax = 6
	var out strings.Builder
	for _, b := range blocks {
		var lines []string
		switch {
		case b.rows != nil:
			lines = tableLines(b.rows)
		case b.level > 0 && text.HasWord(b.text):
			lines = []string{strings.Repeat("#", min(b.level, levelMax)) + " " + text.OneLine(b.text)}
		default:
			for line := range strings.Lines(b.text) {
				if line = text.OneLine(line); line != "" {
					lines = append(lines, Escape(line))
				}
			}
		}
		if len(lines) > 0 {
			out.WriteString(strings.Join(lines, "\n") + "\n\n")
		}
	}
	return Document{Text: strings.TrimSuffix(out.String(), "\n"), Format: api.FormatMarkdown}
}

// blockMarkup matches the beginning of a line that would make a heading, or hide the later ones.
// Other markup stays as it is, because it changes no passage and backslashes disturb a reader.
var blockMarkup = regexp.MustCompile("^(#|```|~~~|<[a-zA-Z/!?]|=+$|-+$)")

// Escape returns a line of plain text in a form that neither makes nor hides a heading in Markdown.
func Escape(line string) string { return blockMarkup.ReplaceAllString(line, `\$0`) }

// tableLines returns a line for each row with a text.
func tableLines(rows [][]string) (lines []string) {
	for _, row := range rows {
		cells := make([]string, len(row))
		for i := range row {
			cells[i] = strings.ReplaceAll(text.OneLine(row[i]), "|", `\|`)
		}
		if !slices.ContainsFunc(cells, func(cell string) bool { return cell != "" }) {
			continue
		}
		if lines = append(lines, "| "+strings.Join(cells, " | ")+" |"); len(lines) == 1 {
			lines = append(lines, "|"+strings.Repeat(" --- |", len(cells)))
		}
	}
	return lines
}

// flatten returns the text of blocks that are within a cell or a note.
func flatten(blocks []block) string {
	var texts []string
	for _, b := range blocks {
		texts = append(texts, b.text)
		for _, row := range b.rows {
			texts = append(texts, row...)
		}
	}
	return text.OneLine(strings.Join(texts, " "))
}

// paragraph collects the text of a paragraph, and the blocks that stand in the middle of it: notes,
// text boxes and the descriptions of pictures. They follow it, so that its sentences stay whole.
type paragraph struct {
	text  strings.Builder
	after []block
}

// blocks returns the paragraph, behind its number or bullet if it has a text.
func (p *paragraph) blocks(label string, level int) []block {
	text := strings.TrimSpace(p.text.String())
	if text != "" {
		text = label + " " + text
	}
	return append([]block{{text: text, level: level}}, p.after...)
}
