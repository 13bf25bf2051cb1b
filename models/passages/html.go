package passages

import (
	"bytes"
	"errors"
	"io"
	"slices"
	"sort"
	"strings"

	"golang.org/x/net/html"
	"golang.org/x/net/html/atom"
)

// visibleText returns the text that a browser shows for an HTML page, and its title. Blocks become
// paragraphs. It leaves out navigation, and all around the main content if that has the headline.
func visibleText(source string) (outline, error) {
	p := &page{onlyMain: true}
	err := p.read(source)
	if err == nil && !p.hasHeadline {
		p = &page{keepNavigation: p.navigation.isOpen()} // without its end tag, it would take the rest
		err = p.read(source)
	}
	return outline{text: string(p.text), headings: p.headings, marks: p.marks, links: p.links, blocks: p.tables}, err
}

// read takes tokens instead of a tree, because only they tell the lines of the source.
func (p *page) read(source string) error {
	p.line = 1
	input := &tagReader{source: source}
	tokens := html.NewTokenizer(input)
	for kind := tokens.Next(); kind != html.ErrorToken; kind = tokens.Next() {
		input.endToken(len(tokens.Raw()))
		next := p.line + bytes.Count(tokens.Raw(), []byte("\n"))
		switch kind {
		case html.TextToken:
			p.addText(tokens.Text(), next)
		case html.StartTagToken, html.EndTagToken, html.SelfClosingTagToken:
			tag := tokens.Token()
			if kind == html.SelfClosingTagToken {
				tokens.NextIsNotRawText() // XHTML has <script/> and <title/>
			}
			p.trackRegions(&tag)
			p.addTag(tag.DataAtom, kind)
			p.trackTable(tag.DataAtom, kind == html.StartTagToken)
		}
		p.line = next
	}
	p.endHeading()
	if err := tokens.Err(); !errors.Is(err, io.EOF) {
		return err
	}
	return nil
}

// page collects the visible text of HTML.
type page struct {
	text     []byte
	headings []heading
	marks    []mark
	links    []span
	tables   []block

	line        int    // of the source
	separator   string // comes before the next visible character
	hidden, pre int    // how many elements are open that hide their text, and that keep its spaces
	open        heading
	table       openTable

	main, navigation, title, link region
	onlyMain, keepNavigation      bool
	hasHeadline                   bool // the main content has an h1
}

// region follows an element from its start tag to its end tag. Its zero value is closed.
type region struct {
	name  string
	depth int // of open elements with this name
}

func (r *region) isOpen() bool { return r.depth > 0 }

// track handles a tag. begins tells whether the tag begins such a region.
func (r *region) track(tag *html.Token, begins bool) {
	switch {
	case !r.isOpen() && begins && tag.Type == html.StartTagToken:
		*r = region{tag.Data, 1}
	case !r.isOpen() || tag.Data != r.name:
	case tag.Type == html.StartTagToken:
		r.depth++
	case tag.Type == html.EndTagToken:
		r.depth--
	}
}

// closedElements may have the role navigation. Their end tags are not optional.
var closedElements = []atom.Atom{atom.Div, atom.Section, atom.Aside, atom.Header, atom.Footer, atom.Ul, atom.Table, atom.Form}

func (p *page) trackRegions(tag *html.Token) {
	attribute := func(key string) (value string, ok bool) {
		if at := slices.IndexFunc(tag.Attr, func(a html.Attribute) bool { return a.Key == key }); at >= 0 {
			return tag.Attr[at].Val, true
		}
		return "", false
	}
	_, isHidden := attribute("hidden")
	role, _ := attribute("role")
	isMain := !isHidden && (tag.DataAtom == atom.Main || role == "main")
	if isMain { // the end tag may be missing
		p.navigation = region{}
	}
	p.main.track(tag, isMain)
	p.hasHeadline = p.hasHeadline || p.main.isOpen() && tag.DataAtom == atom.H1
	p.title.track(tag, tag.DataAtom == atom.Title)
	p.navigation.track(tag, !p.keepNavigation &&
		(tag.DataAtom == atom.Nav || role == "navigation" && slices.Contains(closedElements, tag.DataAtom)))
	if slices.Contains([]atom.Atom{atom.A, atom.P, atom.Li, atom.Td, atom.Div}, tag.DataAtom) { // also without its end tag
		p.link = region{}
	}
	address, _ := attribute("href")
	p.link.track(tag, tag.DataAtom == atom.A && address != "" && !strings.HasPrefix(address, "mailto:") && !strings.HasPrefix(address, "tel:"))
}

// openTable is the innermost table of a page, as far as it was read.
type openTable struct {
	block
	rows, headerCells, dataCells int // the cells are those of the first row
}

// trackTable adds the tables whose first row is a header to p.tables.
func (p *page) trackTable(name atom.Atom, begins bool) {
	switch t := &p.table; {
	case name == atom.Table:
		if len(t.header) > len("\n") {
			t.end = len(p.text)
			p.tables = append(p.tables, t.block)
		}
		*t = openTable{}
	case !begins:
	case name == atom.Tr && t.rows < 2:
		if t.rows == 1 && t.headerCells > t.dataCells {
			t.header = strings.TrimSpace(string(p.text[t.start:])) + "\n"
		}
		t.rows, t.start = t.rows+1, len(p.text)
	case name == atom.Th && t.rows == 1:
		t.headerCells++
	case name == atom.Td && t.rows == 1:
		t.dataCells++
	}
}

// isLeftOut reports whether the present place is hidden, or is not the page's own content.
func (p *page) isLeftOut() bool {
	return p.hidden > 0 || p.navigation.isOpen() || p.onlyMain && !p.main.isOpen() && !p.title.isOpen()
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
		if depth > 0 && !p.isLeftOut() {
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
	isPermalink := p.link.isOpen() && p.open.level > 0 && slices.Contains([]string{"¶", "#", "§", "\uf0c1"}, string(text))
	if p.isLeftOut() || isPermalink {
		return
	}
	start := len(p.text)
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
	if p.link.isOpen() && p.open.level == 0 { // a heading often links to itself
		p.links = append(p.links, span{start, len(p.text)})
	}
}

// span is a range of bytes in outline.text.
type span struct{ start, end int }

// isNavigation reports whether a range is like a table of contents: it is mostly links, several of
// its lines have only links, and no line has a sentence of its own.
func (o *outline) isNavigation(s span) bool {
	const entriesMin, sentenceBytesMin = 5, 60
	if 2*o.linkedBytes(s) <= s.end-s.start {
		return false
	}
	entries := 0
	for line := range strings.SplitSeq(o.text[s.start:s.end], "\n") {
		own := len(line) - o.linkedBytes(span{s.start, s.start + len(line)})
		if own >= sentenceBytesMin {
			return false
		}
		if line != "" && own == 0 {
			entries++
		}
		s.start += len(line) + 1
	}
	return entries >= entriesMin
}

func (o *outline) linkedBytes(s span) (n int) {
	first := sort.Search(len(o.links), func(i int) bool { return o.links[i].end > s.start })
	for i := first; i < len(o.links) && o.links[i].start < s.end; i++ {
		n += min(o.links[i].end, s.end) - max(o.links[i].start, s.start)
	}
	return n
}
