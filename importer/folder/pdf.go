package folder

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/klippa-app/go-pdfium"
	pdfiumerrors "github.com/klippa-app/go-pdfium/errors"
	"github.com/klippa-app/go-pdfium/requests"
	"github.com/klippa-app/go-pdfium/webassembly"
	"github.com/tetratelabs/wazero"
	wasm "github.com/tetratelabs/wazero/api"
	"github.com/tetratelabs/wazero/experimental"
)

// pdfMemoryPagesMax limits PDFium's memory to 1 GiB, in WebAssembly's pages of 64 KiB.
const pdfMemoryPagesMax = 1 << 14

// pdfMarks cleans up PDFium's text. It joins a word that was hyphenated at the end of a line, and
// leaves one of two marks in place of the hyphen.
var pdfMarks = strings.NewReplacer("\r\n", "\n", "\x02", "", "\ufffe", "")

// readPDF returns the text of each page. Each file gets a new instance of PDFium, so that a damaged
// file cannot affect the next one.
func (r *Reader) readPDF(ctx context.Context, data []byte) ([]string, error) {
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

func pagesOf(instance pdfium.Pdfium, data []byte) ([]string, error) {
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
	pages, hasText := make([]string, count.PageCount), false
	for i := range pages {
		page := requests.Page{ByIndex: &requests.PageByIndex{Document: opened.Document, Index: i}}
		if pages[i], err = textOf(instance, page); err != nil {
			return nil, fmt.Errorf("page %d: %w", i+1, err)
		}
		hasText = hasText || strings.TrimSpace(pages[i]) != ""
	}
	if !hasText {
		return nil, errors.New("has no text; if it is a scan, run it through OCR first")
	}
	return pages, nil
}

// textOf fetches the text of a page at once. GetPageText would call PDFium for each character.
func textOf(instance pdfium.Pdfium, page requests.Page) (string, error) {
	loaded, err := instance.FPDFText_LoadPage(&requests.FPDFText_LoadPage{Page: page})
	if err != nil {
		return "", err
	}
	count, err := instance.FPDFText_CountChars(&requests.FPDFText_CountChars{TextPage: loaded.TextPage})
	if err != nil {
		return "", err
	}
	var text string
	if count.Count > 0 {
		got, err := instance.FPDFText_GetText(&requests.FPDFText_GetText{TextPage: loaded.TextPage, Count: count.Count})
		if err != nil {
			return "", err
		}
		text = pdfMarks.Replace(got.Text)
	}
	_, err = instance.FPDFText_ClosePage(&requests.FPDFText_ClosePage{TextPage: loaded.TextPage})
	return text, err
}
