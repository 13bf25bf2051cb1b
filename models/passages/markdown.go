package passages

import (
	"regexp"
	"strings"

	"github.com/yuin/goldmark/ast"
	"github.com/yuin/goldmark/parser"
	"github.com/yuin/goldmark/text"

	"github.com/vectord/vectord/api"
)

// These limits bound the memory and the stack of the parser.
const (
	markdownLinesMax = 400_000
	// Further lists and quotes, and those that are nested deeper, count as plain text.
	containersMax     = 100_000
	containerDepthMax = 32
)

// frontMatter matches the settings at the top of a page. In CommonMark, its last line would turn
// the line before it into a heading.
var frontMatter = regexp.MustCompile(`\A---\r?\n[\w#"'](?s:.*?)\n---\r?\n`)

// FrontMatter returns the settings at the top of a Markdown text without the lines around them, or
// "".
func FrontMatter(s string) string {
	return strings.TrimSuffix(strings.TrimPrefix(strings.TrimSpace(frontMatter.FindString(s)), "---"), "---")
}

// markdownHeadings returns the headings that are not inside a list or a quote.
func markdownHeadings(s string) (headings []heading, err error) {
	if lines := strings.Count(s, "\n"); lines > markdownLinesMax {
		return nil, api.Errorf(api.KindTooLarge, "text: %d lines of Markdown, at most %d are accepted", lines, markdownLinesMax)
	}
	skipped := len(frontMatter.FindString(s))
	source := []byte(s[skipped:])
	for n := newBlockParser().Parse(text.NewReader(source)).FirstChild(); n != nil; n = n.NextSibling() {
		h, ok := n.(*ast.Heading)
		if !ok || h.Lines().Len() == 0 {
			continue
		}
		from, to := skipped+h.Lines().At(0).Start, skipped+h.Lines().At(h.Lines().Len()-1).Stop
		headings = append(headings, heading{start: strings.LastIndexByte(s[:from], '\n') + 1, end: to,
			level: h.Level, title: s[from:to]})
	}
	return headings, nil
}

// newBlockParser returns a parser for one text. It does not look at the markup within lines.
func newBlockParser() parser.Parser {
	blocks, containers := parser.DefaultBlockParsers(), new(int)
	for i, b := range blocks {
		if b.Value == parser.NewListParser() || b.Value == parser.NewBlockquoteParser() {
			blocks[i].Value = limitedContainer{b.Value.(parser.BlockParser), containers}
		}
	}
	return parser.NewParser(parser.WithBlockParsers(blocks...))
}

// limitedContainer parses lists or quotes within the limits.
type limitedContainer struct {
	parser.BlockParser
	opened *int
}

func (c limitedContainer) Open(parent ast.Node, r text.Reader, pc parser.Context) (ast.Node, parser.State) {
	depth := 0
	for n := parent; n != nil; n = n.Parent() {
		depth++
	}
	// Within a list, the parser of lists opens nothing, but it must see the beginning of each item.
	if parent.Kind() != ast.KindList && (*c.opened >= containersMax || depth > containerDepthMax) {
		return nil, parser.NoChildren
	}
	node, state := c.BlockParser.Open(parent, r, pc)
	if node != nil {
		*c.opened++
	}
	return node, state
}
