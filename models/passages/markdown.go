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

// markdownOutline finds the blocks, and the headings that are not inside a list or a quote.
func markdownOutline(s string) (o outline, err error) {
	if lines := strings.Count(s, "\n"); lines > markdownLinesMax {
		return o, api.Errorf(api.KindTooLarge, "text: %d lines of Markdown, at most %d are accepted", lines, markdownLinesMax)
	}
	skipped := len(frontMatter.FindString(s))
	root := newBlockParser().Parse(text.NewReader([]byte(s[skipped:])))
	o.text = s
	for n := root.FirstChild(); n != nil; n = n.NextSibling() {
		h, ok := n.(*ast.Heading)
		if !ok || h.Lines().Len() == 0 {
			continue
		}
		from, to := textOf(h, skipped)
		o.headings = append(o.headings, heading{start: lineStart(s, from), end: to,
			level: h.Level, title: s[from:to]})
	}
	prose := 0 // where the latest code has ended
	for _, code := range appendFenced(nil, root, s, skipped) {
		o.blocks = append(o.blocks, markdownTables(s, span{prose, code.start})...)
		o.blocks, prose = append(o.blocks, code), code.end
	}
	o.blocks = append(o.blocks, markdownTables(s, span{prose, len(s)})...)
	return o, nil
}

// closingFence matches the line after fenced code, unless its list or quote has ended first.
var closingFence = regexp.MustCompile(`\A[ \t>]*(` + "```|~~~)")

// appendFenced appends the fenced code below a node of s[skipped:].
func appendFenced(blocks []block, parent ast.Node, s string, skipped int) []block {
	for n := parent.FirstChild(); n != nil; n = n.NextSibling() {
		if n.Kind() != ast.KindFencedCodeBlock || n.Lines().Len() == 0 {
			blocks = appendFenced(blocks, n, s, skipped)
			continue
		}
		from, to := textOf(n, skipped)
		from = lineStart(s, from)
		to += len(closingFence.FindString(s[to:]))
		blocks = append(blocks, block{span{from, to}, s[lineStart(s, max(from-1, 0)):from]})
	}
	return blocks
}

// textOf returns the range of a node's lines. The parser has not seen the skipped bytes.
func textOf(n ast.Node, skipped int) (from, to int) {
	return skipped + n.Lines().At(0).Start, skipped + n.Lines().At(n.Lines().Len()-1).Stop
}

func lineStart(s string, offset int) int { return strings.LastIndexByte(s[:offset], '\n') + 1 }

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
