package folder

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/klippa-app/go-pdfium"
	pdfiumerrors "github.com/klippa-app/go-pdfium/errors"
	"github.com/klippa-app/go-pdfium/references"
	"github.com/klippa-app/go-pdfium/requests"
	"github.com/klippa-app/go-pdfium/webassembly"
	"github.com/tetratelabs/wazero"
	wasm "github.com/tetratelabs/wazero/api"
	"github.com/tetratelabs/wazero/experimental"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/text"
)

// pdfMemoryPagesMax limits PDFium's memory to 1 GiB, in WebAssembly's pages of 64 KiB.
const pdfMemoryPagesMax = 1 << 14

// readPDF returns the lines and bookmarks of each page. Each file gets a new instance of PDFium, so
// that a damaged file cannot affect the next one.
func (r *Reader) readPDF(ctx context.Context, data []byte) ([]pdfPage, error) {
	if err := r.startPDFium(); err != nil {
		return nil, fmt.Errorf("start PDFium: %w", err)
	}
	instance, err := r.pdfium.GetInstanceWithContext(ctx)
	if err != nil {
		return nil, err
	}
	killed := make(chan struct{})
	spare := context.AfterFunc(ctx, func() {
		defer close(killed)
		_ = instance.Kill() // the cause of ctx is the error to report
	})
	pages, err := pagesOf(instance, data)
	if !spare() {
		<-killed
		return nil, context.Cause(ctx)
	}
	return pages, errors.Join(err, instance.Close())
}

func (r *Reader) startPDFium() (err error) {
	if r.pdfium != nil {
		return nil
	}
	config := wazero.NewRuntimeConfig().
		WithCoreFeatures(wasm.CoreFeaturesV2 | experimental.CoreFeaturesExceptionHandling).
		WithMemoryLimitPages(pdfMemoryPagesMax).
		WithCloseOnContextDone(true) // lets Kill interrupt a call
	if r.CacheDir != "" {
		if cache, err := wazero.NewCompilationCacheWithDir(r.CacheDir); err == nil { // otherwise it is only slower
			config = config.WithCompilationCache(cache)
		}
	}
	// Without an FSConfig, go-pdfium would let the sandbox read and write the whole file system.
	r.pdfium, err = webassembly.Init(webassembly.Config{MaxTotal: 1, RuntimeConfig: config,
		FSConfig: wazero.NewFSConfig(), Stdout: io.Discard, Stderr: io.Discard})
	return err
}

func pagesOf(instance pdfium.Pdfium, data []byte) ([]pdfPage, error) {
	opened, err := instance.OpenDocument(&requests.OpenDocument{File: &data})
	if errors.Is(err, pdfiumerrors.ErrPassword) {
		return nil, errors.New("needs a password")
	}
	if err != nil {
		return nil, fmt.Errorf("is damaged or no PDF (PDFium's error %w)", err)
	}
	count, err := instance.FPDF_GetPageCount(&requests.FPDF_GetPageCount{Document: opened.Document})
	if err != nil {
		return nil, err
	}
	if count.PageCount > api.MaxDocumentPassages {
		return nil, fmt.Errorf("has %d pages, at most %d are accepted", count.PageCount, api.MaxDocumentPassages)
	}
	pages, hasText := make([]pdfPage, count.PageCount), false
	for i := range pages {
		page := requests.Page{ByIndex: &requests.PageByIndex{Document: opened.Document, Index: i}}
		if pages[i].lines, err = linesOf(instance, page); err != nil {
			return nil, fmt.Errorf("page %d: %w", i+1, err)
		}
		if box, err := instance.FPDF_GetPageBoundingBox(&requests.FPDF_GetPageBoundingBox{Page: page}); err == nil {
			pages[i].bottom, pages[i].top = float64(box.Rect.Bottom), float64(box.Rect.Top)
		}
		hasText = hasText || len(pages[i].lines) > 0
	}
	if !hasText {
		return nil, errors.New("has no text; if it is a scan, run it through OCR first")
	}
	outline := outlineReader{instance: instance, document: opened.Document, pages: pages, left: bookmarksMax}
	outline.addChildren(nil, 1)
	return pages, nil
}

// hyphenMarks are what PDFium leaves in place of a hyphen and the line break after it.
const hyphenMarks = "\x02\ufffe"

// linesOf fetches the text of a page at once, and asks only where each line begins. GetPageText
// would call PDFium for each character.
func linesOf(instance pdfium.Pdfium, page requests.Page) (lines []pdfLine, err error) {
	loaded, err := instance.FPDFText_LoadPage(&requests.FPDFText_LoadPage{Page: page})
	if err != nil {
		return nil, err
	}
	count, err := instance.FPDFText_CountChars(&requests.FPDFText_CountChars{TextPage: loaded.TextPage})
	if err != nil {
		return nil, err
	}
	var rest string
	if count.Count > 0 {
		got, err := instance.FPDFText_GetText(&requests.FPDFText_GetText{TextPage: loaded.TextPage, Count: count.Count})
		if err != nil {
			return nil, err
		}
		rest = got.Text
	}
	for index := 0; rest != ""; { // index counts the units of UTF-16 before rest
		end, size := len(rest), 0
		if at := strings.IndexAny(rest, "\n"+hyphenMarks); at >= 0 {
			_, size = utf8.DecodeRuneInString(rest[at:])
			end = at
		}
		line := pdfLine{text: strings.TrimSpace(rest[:end]), hyphenated: size > 0 && rest[end] != '\n'}
		if line.text != "" {
			line.y, line.height = placeOf(instance, loaded.TextPage, index+units(rest[:strings.Index(rest, line.text)]))
			lines = append(lines, line)
		}
		index, rest = index+units(rest[:end+size]), rest[end+size:]
	}
	_, err = instance.FPDFText_ClosePage(&requests.FPDFText_ClosePage{TextPage: loaded.TextPage})
	return lines, err
}

func units(s string) int { return len(utf16.Encode([]rune(s))) }

// placeOf returns the bottom and the height of the line that has a character of a page's text. Both
// are 0 if PDFium does not know them.
func placeOf(instance pdfium.Pdfium, page references.FPDF_TEXTPAGE, index int) (y, height float64) {
	char, err := instance.FPDFText_GetCharIndexFromTextIndex(&requests.FPDFText_GetCharIndexFromTextIndex{TextPage: page, NTextIndex: index})
	if err != nil {
		return 0, 0
	}
	box, err := instance.FPDFText_GetLooseCharBox(&requests.FPDFText_GetLooseCharBox{TextPage: page, Index: char.CharIndex})
	if err != nil {
		return 0, 0
	}
	return float64(box.Rect.Bottom), float64(box.Rect.Top - box.Rect.Bottom)
}

// These limits also end an outline that is damaged.
const bookmarksMax, pageBookmarksMax, bookmarkLevelMax = 20_000, 100, 6

// outlineReader adds the bookmarks of a document to its pages. It skips unreadable ones, because
// the text is of use without them.
type outlineReader struct {
	instance pdfium.Pdfium
	document references.FPDF_DOCUMENT
	pages    []pdfPage
	left     int // bookmarks to read
}

// addChildren adds the bookmarks below one; nil: all.
func (o *outlineReader) addChildren(parent *references.FPDF_BOOKMARK, level int) {
	first, err := o.instance.FPDFBookmark_GetFirstChild(&requests.FPDFBookmark_GetFirstChild{Document: o.document, Bookmark: parent})
	if err != nil {
		return
	}
	for at := first.Bookmark; at != nil && o.left > 0; {
		o.left--
		o.add(*at, level)
		if level < bookmarkLevelMax {
			o.addChildren(at, level+1)
		}
		next, err := o.instance.FPDFBookmark_GetNextSibling(&requests.FPDFBookmark_GetNextSibling{Document: o.document, Bookmark: *at})
		if err != nil {
			return
		}
		at = next.Bookmark
	}
}

func (o *outlineReader) add(at references.FPDF_BOOKMARK, level int) {
	title, err := o.instance.FPDFBookmark_GetTitle(&requests.FPDFBookmark_GetTitle{Bookmark: at})
	if err != nil || !text.HasWord(title.Title) {
		return
	}
	target, err := o.instance.FPDFBookmark_GetDest(&requests.FPDFBookmark_GetDest{Document: o.document, Bookmark: at})
	if err != nil || target.Dest == nil {
		return
	}
	page, err := o.instance.FPDFDest_GetDestPageIndex(&requests.FPDFDest_GetDestPageIndex{Document: o.document, Dest: *target.Dest})
	if err != nil || page.Index < 0 || page.Index >= len(o.pages) {
		return
	}
	b := bookmark{title: text.OneLine(title.Title), level: level, y: pageTop}
	place, err := o.instance.FPDFDest_GetLocationInPage(&requests.FPDFDest_GetLocationInPage{Dest: *target.Dest})
	if err == nil && place.Y != nil {
		b.y = float64(*place.Y)
	}
	if of := &o.pages[page.Index]; len(of.bookmarks) < pageBookmarksMax && !slices.Contains(of.bookmarks, b) {
		of.bookmarks = append(of.bookmarks, b)
	}
}
