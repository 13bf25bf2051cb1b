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
	found := &markdownBlocks{text: s, skipped: len(frontMatter.FindString(s))}
	newBlockParser(found).Parse(text.NewReader([]byte(s[found.skipped:])))
	o.text, o.headings = s, found.headings

	prose := 0 // where the latest code has ended
	for _, code := range found.fenced {
		o.blocks = append(o.blocks, markdownTables(s, span{prose, code.start})...)
		o.blocks, prose = append(o.blocks, code), code.end
	}
	o.blocks = append(o.blocks, markdownTables(s, span{prose, len(s)})...)
	return o, nil
}

// closingFence matches the line after fenced code, unless its list or quote has ended first.
var closingFence = regexp.MustCompile(`\A[ \t>]*(` + "```|~~~)")

// markdownBlocks collects what an outline needs while the parser runs.
type markdownBlocks struct {
	text     string
	skipped  int // bytes of text that the parser does not see
	headings []heading
	fenced   []block

	underlined bool // the latest new block turns the paragraph before it into a heading
}

// add notes a block that has ended.
func (m *markdownBlocks) add(n ast.Node) {
	if n.Lines().Len() == 0 {
		return
	}

	s := m.text
	from, to := textOf(n, m.skipped)
	if h, ok := n.(*ast.Heading); ok && n.Parent().Kind() == ast.KindDocument {
		m.headings = append(m.headings, heading{start: lineStart(s, from), end: to, level: h.Level, title: s[from:to]})
	}
	if n.Kind() == ast.KindFencedCodeBlock {
		from = lineStart(s, from)
		to += len(closingFence.FindString(s[to:]))
		m.fenced = append(m.fenced, block{span{from, to}, s[lineStart(s, max(from-1, 0)):from]})
	}
}

// forgetful parses blocks without keeping their tree, which can take 200 times the size of the
// text. The parser only ever looks at the last child of a block.
type forgetful struct {
	parser.BlockParser
	found *markdownBlocks
}

func (f forgetful) Open(parent ast.Node, r text.Reader, pc parser.Context) (ast.Node, parser.State) {
	node, state := f.BlockParser.Open(parent, r, pc)
	if node != nil {
		f.found.underlined = state&parser.RequireParagraph != 0
	}
	return node, state
}

func (f forgetful) Close(node ast.Node, r text.Reader, pc parser.Context) {
	f.BlockParser.Close(node, r, pc)
	parent := node.Parent()
	if parent == nil {
		return
	}

	f.found.add(node)
	if !f.found.underlined || node.Kind() != ast.KindParagraph {
		node.SetLines(&text.Segments{}) // otherwise each line gets a node in the end
	}
	for node.PreviousSibling() != nil {
		parent.RemoveChild(parent, node.PreviousSibling())
	}
}

// textOf returns the range of a node's lines. The parser has not seen the skipped bytes.
func textOf(n ast.Node, skipped int) (from, to int) {
	return skipped + n.Lines().At(0).Start, skipped + n.Lines().At(n.Lines().Len()-1).Stop
}

func lineStart(s string, offset int) int { return strings.LastIndexByte(s[:offset], '\n') + 1 }

// newBlockParser returns a parser for one text. It does not look at the markup within lines.
func newBlockParser(found *markdownBlocks) parser.Parser {
	blocks, containers := parser.DefaultBlockParsers(), new(int)
	for i, b := range blocks {
		if b.Value == parser.NewListParser() || b.Value == parser.NewBlockquoteParser() {
			blocks[i].Value = limitedContainer{b.Value.(parser.BlockParser), containers}
		}
		blocks[i].Value = forgetful{blocks[i].Value.(parser.BlockParser), found}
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
