// Package passages splits plain text, Markdown, reStructuredText, HTML and source code into the
// passages that a model embeds.
//
// It works in three steps. Headings divide a text into sections. Anchors divide a long section into
// pieces, at places that an edit elsewhere does not move. At last text.Split cuts each piece so
// that the model reads all tokens of each passage.
package passages

import (
	"cmp"
	"context"
	_ "embed" // for code_extensions.txt
	"iter"
	"path"
	"slices"
	"sort"
	"strings"
	"unicode"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/text"
)

// Passage is a range of a document's text. For HTML, it is a range of the visible text.
type Passage struct {
	Text string
	// Repeated is the length of the header with which Text begins, if it continues a table or a
	// block of code.
	Repeated int
	// After has the space and punctuation up to the next passage, or an empty line if more was left
	// out. So the passages of a document add up to its text.
	After   string
	Heading string // as in api.PassagePlace
	Line    int    // from 1; 0 if the document has pages
	Page    int    // from 1; 0 if the document has none
}

// Split returns the passages of a document, in order. It leaves out the space between passages,
// Base64, navigation, and passages without a letter or a digit. The function fits is as in
// text.Split. Split returns an error if there are more than limit passages. It may wait for memory;
// see reqctx.AwaitMemory.
func Split(ctx context.Context, d *api.NewDocument, fits func(string) bool, limit int) ([]Passage, error) {
	s := splitter{format: FormatOf(d), fits: fits, limit: limit}
	if err := s.add(ctx, d.Text, 0); err != nil {
		return nil, err
	}
	for i, page := range d.Pages {
		if err := s.add(ctx, page, i+1); err != nil {
			return nil, err
		}
	}
	return s.passages, nil
}

// FormatOf returns the format of a document. If it names none, its extension decides.
func FormatOf(d *api.NewDocument) api.DocumentFormat {
	extension := strings.ToLower(strings.TrimPrefix(path.Ext(d.Name), "."))
	switch {
	case d.Format != "":
		return d.Format
	case slices.Contains([]string{"md", "markdown", "mdx"}, extension):
		return api.FormatMarkdown
	case slices.Contains([]string{"html", "htm", "xhtml"}, extension):
		return api.FormatHTML
	case extension == "rst":
		return api.FormatRST
	case slices.Contains(codeExtensions, extension):
		return api.FormatCode
	}
	return api.FormatText
}

// The console reads the same file, to show such documents as code.
//
//go:embed code_extensions.txt
var codeExtensionsFile string

var codeExtensions = strings.Fields(codeExtensionsFile)

// outline is a text with its headings.
type outline struct {
	text     string
	headings []heading // in the order of the text
	// marks, if not nil, say from which lines of the source the text comes.
	marks  []mark
	links  []span  // in the order of the text
	blocks []block // in the order of the text; they do not overlap
}

type heading struct {
	start, end int // the bytes of outline.text, with the markup
	level      int // 1 is the outermost
	title      string
}

// mark says that the text from an offset on comes from a line.
type mark struct{ offset, line int }

// section is the range of a text below a heading, with the heading itself.
type section struct {
	start, end int
	heading    string
}

// titleBytesMax bounds one heading in Passage.Heading, which all passages of its section repeat.
const titleBytesMax = 200

// sections divides the whole text. A heading without a text joins the section that follows it.
// above has the headings above the text, from the outermost, and afterwards those above its end.
func (o *outline) sections(above *[]heading) iter.Seq[section] {
	return func(yield func(section) bool) {
		start, body := 0, 0 // of the open section, and of its text
		for _, h := range o.headings {
			if text.HasWord(o.text[body:h.start]) {
				if !yield(section{start, h.start, joinTitles(*above)}) {
					return
				}
				start = h.start
			}
			h.title, body = shortTitle(h.title), h.end
			*above = append(slices.DeleteFunc(*above, func(a heading) bool { return a.level >= h.level }), h)
		}
		yield(section{start, len(o.text), joinTitles(*above)})
	}
}

// shortTitle returns the beginning of a title, in one line.
func shortTitle(title string) string {
	var words []string
	length := 0
	for word := range strings.FieldsSeq(title) {
		words = append(words, word[:min(len(word), titleBytesMax)])
		if length += len(word); length >= titleBytesMax {
			break
		}
	}
	title = strings.Join(words, " ")
	return strings.ToValidUTF8(title[:min(len(title), titleBytesMax)], "")
}

func joinTitles(headings []heading) string {
	var titles []string
	for _, h := range headings {
		if h.title != "" {
			titles = append(titles, h.title)
		}
	}
	return strings.Join(titles, " > ")
}

// lines returns a function that returns the line of an offset. The offsets must ascend.
func (o *outline) lines() func(offset int) int {
	if o.marks != nil {
		return func(offset int) int {
			after := sort.Search(len(o.marks), func(i int) bool { return o.marks[i].offset > offset })
			return o.marks[max(after-1, 0)].line
		}
	}
	last := mark{line: 1}
	return func(offset int) int {
		last = mark{offset, last.line + strings.Count(o.text[last.offset:offset], "\n")}
		return last.line
	}
}

// splitter collects the passages of one document.
type splitter struct {
	format   api.DocumentFormat
	fits     func(string) bool
	limit    int
	passages []Passage
	above    []heading // at the end of the latest page

	unreserved int // bytes of the latest passages; see reservePassages
}

// add appends the passages of a page, or of the whole text if page is 0.
func (s *splitter) add(ctx context.Context, source string, page int) error {
	reserved := outlineBytes(s.format, source)
	if err := reqctx.AwaitMemory(ctx, reserved); err != nil {
		return err
	}
	defer reqctx.ReturnMemory(ctx, reserved)

	o, err := s.outlineOf(strings.TrimPrefix(source, "\ufeff"), page)
	if err != nil {
		return err
	}
	lineOf, ended := o.lines(), -1 // ended is the end of the latest passage in o.text
	endGap := func(at int) {
		if ended >= 0 {
			s.passages[len(s.passages)-1].After = gap(o.text[ended:at])
		}
	}
	for section := range withoutBase64(o.text, o.sections(&s.above)) {
		start, headingBytes := section.start, len(section.heading) // its passages share the heading
		for _, piece := range pieces(o.text[section.start:section.end], s.format == api.FormatCode) {
			for _, part := range s.cut(ctx, &o, span{start, start + len(piece)}) {
				skipped, passage := trim(o.text[part.start:part.end])
				if !text.HasWord(passage) || o.isNavigation(part) {
					continue
				}
				at := part.start + skipped
				p := Passage{Text: passage, Heading: section.heading, Page: page}
				if header := o.headerAt(at); header != "" && s.holds(header+passage) {
					p.Text, p.Repeated = header+passage, len(header)
				}
				if page == 0 {
					p.Line = lineOf(at)
				}
				endGap(at)
				s.passages, ended = append(s.passages, p), at+len(passage)

				s.unreserved, headingBytes = s.unreserved+passageBytes+headingBytes, 0
				if p.Repeated > 0 || s.format == api.FormatHTML { // the text is no part of the source
					s.unreserved += len(p.Text)
				}
			}
			if err := cmp.Or(ctx.Err(), s.checkLimit()); err != nil {
				return err
			}
			if err := s.reservePassages(ctx); err != nil {
				return err
			}
			start += len(piece)
		}
	}
	endGap(len(o.text))
	if page > 0 && ended >= 0 {
		last := &s.passages[len(s.passages)-1]
		last.After = strings.TrimRightFunc(last.After, unicode.IsSpace) + emptyLine
	}
	return nil
}

// Untitled begins a page in Markdown that is below none of the headings before it.
const Untitled = "#\n"

func (s *splitter) outlineOf(source string, page int) (o outline, err error) {
	o.text = source
	switch s.format {
	case api.FormatMarkdown:
		if rest, ok := strings.CutPrefix(source, Untitled); ok && page > 0 {
			o.text, s.above = rest, nil
		}
		o, err = markdownOutline(o.text)
	case api.FormatRST:
		o.headings = rstHeadings(o.text)
	case api.FormatHTML:
		o, err = visibleText(o.text)
	}
	return o, err
}

// holds reports whether a text may be a passage.
func (s *splitter) holds(passage string) bool {
	return len(passage) <= text.PassageBytesMax && (s.fits == nil || s.fits(passage))
}

// cut divides a piece into ranges that fit the model, and that leave room for the header of a
// block.
func (s *splitter) cut(ctx context.Context, o *outline, piece span) (parts []span) {
	header := o.longestHeaderIn(piece)
	if header != "" && !s.holds(header+header) { // the rows need half of the room
		header = ""
	}
	// After the end of ctx everything fits, so that a long piece without anchors ends quickly.
	fits := func(passage string) bool { return ctx.Err() != nil || s.holds(header+passage) }
	start := piece.start
	for _, end := range text.Split(o.text[piece.start:piece.end], fits) {
		parts, start = append(parts, span{start, piece.start + end}), piece.start+end
	}
	return parts
}

const emptyLine = "\n\n"

// gap returns Passage.After for the text between two passages.
func gap(between string) string {
	if len(between) > text.PassageBytesMax || text.HasWord(between) {
		return emptyLine
	}
	return between
}

func (s *splitter) checkLimit() error {
	if len(s.passages) <= s.limit {
		return nil
	}
	return api.Errorf(api.KindTooLarge, "text: one request may have at most %d passages: send fewer or smaller documents",
		api.MaxDocumentPassages)
}

// trim removes the empty lines before a passage and the space after it. It keeps the indentation of
// the first line, and returns how many bytes it has removed before that line.
func trim(passage string) (skipped int, trimmed string) {
	passage = strings.TrimRightFunc(passage, unicode.IsSpace)
	space := len(passage) - len(strings.TrimLeftFunc(passage, unicode.IsSpace))
	skipped = strings.LastIndexByte(passage[:space], '\n') + 1
	return skipped, passage[skipped:]
}
