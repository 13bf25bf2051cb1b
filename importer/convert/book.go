package convert

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"unicode/utf8"

	"golang.org/x/net/html"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/text"
)

// readBook joins the chapters of an EPUB into one page of HTML, in the order of the spine. It keeps
// chapters that are not linear, and skips ids that do not exist, because Sphinx writes both.
func readBook(a *archive) Document {
	name := a.tree("META-INF/container.xml").at("rootfiles", "rootfile").attr("full-path")
	book, encrypted := a.tree(name), map[string]bool{}
	for _, reference := range a.optional("META-INF/encryption.xml").find("CipherReference") { // often only fonts
		encrypted[a.resolve("", reference.attr("URI"))] = true
	}
	var page strings.Builder
	hasText := false
	items := book.at("manifest").index("item", "id")
	for _, entry := range book.at("spine").find("itemref") {
		item := items[entry.attr("idref")]
		delete(items, entry.attr("idref")) // each chapter comes once
		if !strings.Contains(item.attr("media-type"), "html") || slices.Contains(strings.Fields(item.attr("properties")), "nav") {
			continue
		}
		chapter := a.resolve(name, item.attr("href"))
		if encrypted[chapter] {
			a.fail(errors.New("is protected against copying"))
		}
		hasText = writeChapter(&page, a.read(chapter)) || hasText
	}
	if !utf8.ValidString(page.String()) {
		a.fail(errors.New("has a chapter that is not in UTF-8"))
	}
	if !hasText { // the names of tags would pass for words
		return Document{}
	}
	return Document{Text: page.String(), Format: api.FormatHTML}
}

// writeChapter copies what a reader sees of a chapter. Only links keep their attributes, because
// the others would count towards the limit for texts.
func writeChapter(page *strings.Builder, chapter []byte) (hasText bool) {
	var skipped string // the name of the element that is left out
	depth, tokens := 0, html.NewTokenizer(bytes.NewReader(bytes.TrimPrefix(chapter, []byte("\ufeff"))))
	for kind := tokens.Next(); kind != html.ErrorToken; kind = tokens.Next() { // the only error is the end
		if kind == html.SelfClosingTagToken {
			tokens.NextIsNotRawText() // XHTML has <script/> and <title/>
		}
		switch t := tokens.Token(); {
		case kind == html.StartTagToken && (depth == 0 && isUnseen(&t) || depth > 0 && t.Data == skipped):
			skipped, depth = t.Data, depth+1
		case depth > 0:
			if kind == html.EndTagToken && t.Data == skipped {
				depth--
			}
		case kind == html.TextToken:
			page.WriteString(textEscapes.Replace(t.Data))
			hasText = hasText || text.HasWord(t.Data)
		case kind != html.CommentToken && kind != html.DoctypeToken:
			if slices.ContainsFunc(t.Attr, func(a html.Attribute) bool { return strings.Contains(a.Val, "noteref") }) {
				page.WriteString(" ") // otherwise its mark would join the word before it
			}
			if t.Data != "a" {
				t.Attr = nil
			}
			if t.Data == "main" { // it would hide the other chapters
				t.Data = "div"
			}
			page.WriteString(t.String())
		}
	}
	page.WriteString("<hr/>\n")
	return hasText
}

// isUnseen reports whether an element is no part of the running text. A head's title is often the
// name of its file, and an annotation repeats its formula.
func isUnseen(tag *html.Token) bool {
	if slices.Contains([]string{"img", "br", "hr", "input"}, tag.Data) { // careless books do not close them
		return false
	}
	return slices.Contains([]string{"head", "del", "rt", "rp", "annotation", "annotation-xml"}, tag.Data) ||
		slices.ContainsFunc(tag.Attr, func(a html.Attribute) bool {
			return a.Key == "hidden" || a.Key == "style" && strings.Contains(strings.ReplaceAll(a.Val, " ", ""), "display:none") ||
				a.Key == "epub:type" && a.Val == "pagebreak" || a.Key == "role" && a.Val == "doc-pagebreak"
		})
}

var textEscapes = strings.NewReplacer("&", "&amp;", "<", "&lt;")
