// Package convert turns office files, books and notebooks into texts that the server can split.
//
// The right text is what a reader of the final version sees: once, in order, and under its
// headings. So deleted text, comments, hidden text, running heads and tables of contents are left
// out.
//
// This package is not a stable API: it may change in any release.
package convert

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/text"
)

// Document is the text of a file. A presentation has Pages, and all others have Text.
type Document struct {
	Text   string
	Pages  []string
	Format api.DocumentFormat
}

type reader func(ctx context.Context, data []byte) (Document, error)

var readers = map[string]reader{
	".docx": zipped(readWord), ".docm": zipped(readWord),
	".pptx": zipped(readSlides), ".pptm": zipped(readSlides),
	".xlsx": readWorkbook, ".xlsm": readWorkbook,
	".odt":   zipped(readOpenDocument),
	".epub":  zipped(readBook),
	".ipynb": readNotebook,
}

// Supports reports whether File can read a file with this name.
func Supports(name string) bool { return readerOf(name) != nil }

func readerOf(name string) reader { return readers[strings.ToLower(filepath.Ext(name))] }

var (
	// ErrTooLong is the error of a file with more text than a document may have.
	ErrTooLong  = fmt.Errorf("has more than %d MiB of text", api.MaxDocumentTextBytes>>20)
	errPassword = errors.New("is encrypted, or in an old format; save it again without a password")
)

// File returns the text of a file, whose name tells its format. Its errors continue a sentence that
// begins with that name. It stops soon after ctx ends, and is safe for concurrent use.
func File(ctx context.Context, name string, data []byte) (Document, error) {
	read := readerOf(name)
	if read == nil {
		return Document{}, errors.New("is in an unknown format")
	}
	d, err := read(ctx, data)
	switch {
	case ctx.Err() != nil:
		return Document{}, context.Cause(ctx)
	case err != nil:
		return Document{}, err
	case (&api.NewDocument{Text: d.Text, Pages: d.Pages}).Bytes() > api.MaxDocumentTextBytes:
		return Document{}, ErrTooLong
	case !text.HasWord(d.Text) && !slices.ContainsFunc(d.Pages, text.HasWord):
		return Document{}, errors.New("has no text")
	}
	return d, nil
}

func damaged(err error) error { return fmt.Errorf("is damaged: %w", err) }
