package passages

import (
	"bytes"
	"strings"

	"golang.org/x/net/html"
	"golang.org/x/net/html/atom"
)

// visibleText returns the text that a browser shows for an HTML page, and its title. Blocks become
// paragraphs. It reads tokens instead of a tree, because only they tell the lines of the source.
func visibleText(source string) outline {
	p := page{line: 1}
	tokens := html.NewTokenizer(strings.NewReader(source))
	for kind := tokens.Next(); kind != html.ErrorToken; kind = tokens.Next() { // the only error is the end
		next := p.line + bytes.Count(tokens.Raw(), []byte("\n"))
		switch kind {
		case html.TextToken:
			p.addText(tokens.Text(), next)
		case html.StartTagToken, html.EndTagToken, html.SelfClosingTagToken:
			name, _ := tokens.TagName()
			if kind == html.SelfClosingTagToken {
				tokens.NextIsNotRawText() // XHTML has <script/> and <title/>
			}
			p.addTag(atom.Lookup(name), kind)
		}
		p.line = next
	}
	p.endHeading()
	return outline{text: string(p.text), headings: p.headings, marks: p.marks}
}

// page collects the visible text of HTML.
type page struct {
	text     []byte
	headings []heading
	marks    []mark

	line        int    // of the source
	separator   string // comes before the next visible character
	hidden, pre int    // how many elements are open that hide their text, and that keep its spaces
	open        heading
}

func (p *page) addTag(name atom.Atom, kind html.TokenType) {
	depth := 0
	switch kind {
	case html.StartTagToken:
		depth = 1
	case html.EndTagToken:
		depth = -1
	}
	switch name {
	case atom.Script, atom.Style, atom.Template, atom.Noscript, atom.Noframes, atom.Noembed, atom.Iframe, atom.Svg:
		p.hidden = max(p.hidden+depth, 0)
	}
	if p.hidden > 0 {
		return
	}
	switch name {
	case atom.Title, atom.H1, atom.H2, atom.H3, atom.H4, atom.H5, atom.H6:
		p.endHeading()
		p.separate("\n\n")
		if depth > 0 {
			p.open = heading{start: len(p.text), level: 1} // the first h1 replaces the title
			if name != atom.Title {
				p.open.level = int(name.String()[1] - '0')
			}
		}
	case atom.Pre:
		p.pre = max(p.pre+depth, 0)
		p.separate("\n\n")
	case atom.P, atom.Blockquote, atom.Ul, atom.Ol, atom.Dl, atom.Table, atom.Hr, atom.Section, atom.Article, atom.Aside,
		atom.Header, atom.Footer, atom.Nav, atom.Main, atom.Figure, atom.Form, atom.Details, atom.Body:
		p.separate("\n\n")
	case atom.Br, atom.Div, atom.Li, atom.Dt, atom.Dd, atom.Tr, atom.Caption, atom.Figcaption, atom.Summary,
		atom.Address, atom.Option, atom.Fieldset, atom.Legend:
		p.separate("\n")
	case atom.Td, atom.Th, atom.Button, atom.Img:
		p.separate(" ")
	}
}

// separate makes s the next separator, unless a stronger one is waiting.
func (p *page) separate(s string) {
	if strings.Count(s, "\n") >= strings.Count(p.separator, "\n") {
		p.separator = s
	}
}

func (p *page) endHeading() {
	if h := p.open; h.level > 0 {
		h.end, h.title = len(p.text), string(p.text[h.start:])
		p.headings, p.open = append(p.headings, h), heading{}
	}
}

// addText adds a text that ends in lastLine. An entity such as &#10; looks like a further line.
func (p *page) addText(text []byte, lastLine int) {
	if p.hidden > 0 {
		return
	}
	for _, c := range text {
		if p.pre == 0 && (c == ' ' || c == '\t' || c == '\n' || c == '\r' || c == '\f') {
			p.separate(" ")
		} else if c != 0 {
			if len(p.text) > 0 {
				p.text = append(p.text, p.separator...)
			}
			if len(p.marks) == 0 || p.marks[len(p.marks)-1].line != p.line {
				p.marks = append(p.marks, mark{len(p.text), p.line})
			}
			p.text, p.separator = append(p.text, c), ""
		}
		if c == '\n' {
			p.line = min(p.line+1, lastLine)
		}
	}
}
