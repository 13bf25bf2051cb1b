package folder

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"
	"unicode/utf8"

	"github.com/klippa-app/go-pdfium"
	"golang.org/x/net/html/charset"
	"golang.org/x/text/encoding/unicode"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/importer/convert"
	"github.com/vectord/vectord/models/passages"
)

const (
	// sniffBytes is how much of a file must have no zero byte for it to count as text, as in Git.
	sniffBytes = 8000

	// fileBytesMax limits the files that a Reader loads. The server has a lower limit for texts.
	fileBytesMax = 256 << 20

	// readTimeout ends the reading of a file that would otherwise hold up all others.
	readTimeout = 5 * time.Minute
)

// Reader reads documents, one at a time. Its zero value is ready to use.
type Reader struct {
	// CacheDir keeps PDFium's machine code, which takes seconds to compile. "": compile each time.
	CacheDir string

	pdfium pdfium.Pool // nil until the first PDF
}

// Read returns the content of a file that List or Examine has accepted.
func (r *Reader) Read(ctx context.Context, f File) (convert.Document, error) {
	if f.Bytes > fileBytesMax {
		return convert.Document{}, fmt.Errorf("is larger than %d MiB", fileBytesMax>>20)
	}
	data, err := os.ReadFile(f.Path)
	if err != nil {
		return convert.Document{}, err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, readTimeout, fmt.Errorf("took longer than %v to read", readTimeout))
	defer cancel()
	if convert.Supports(f.Path) {
		return convert.File(ctx, f.Path, data)
	}
	if isPDF(f.Path) {
		pages, err := r.readPDF(ctx, data)
		if err != nil {
			return convert.Document{}, err
		}
		return documentOf(pages), nil
	}
	if isUTF16(data) {
		if data, err = unicode.UTF16(unicode.LittleEndian, unicode.ExpectBOM).NewDecoder().Bytes(data); err != nil {
			return convert.Document{}, err
		}
	}
	if !utf8.Valid(data) && passages.FormatOf(&api.NewDocument{Name: f.Path}) == api.FormatHTML {
		// A browser does the same: it takes the declared encoding, or else Windows-1252.
		declared, _, _ := charset.DetermineEncoding(data, "")
		if data, err = declared.NewDecoder().Bytes(data); err != nil {
			return convert.Document{}, err
		}
	}
	if !utf8.Valid(data) {
		return convert.Document{}, errors.New("is not in UTF-8; convert it, for example with iconv")
	}
	return convert.Document{Text: string(bytes.TrimPrefix(data, []byte("\ufeff")))}, nil
}

// Close frees the memory of PDFium.
func (r *Reader) Close() error {
	if r.pdfium == nil {
		return nil
	}
	return r.pdfium.Close()
}

func isBinary(file string) (bool, error) {
	f, err := os.Open(file)
	if err != nil {
		return false, err
	}
	defer f.Close()
	head, err := io.ReadAll(io.LimitReader(f, sniffBytes))
	return !isUTF16(head) && bytes.IndexByte(head, 0) >= 0, err
}

// isUTF16 reports whether data begins with a byte order mark of UTF-16.
func isUTF16(data []byte) bool {
	return bytes.HasPrefix(data, []byte{0xff, 0xfe}) || bytes.HasPrefix(data, []byte{0xfe, 0xff})
}
