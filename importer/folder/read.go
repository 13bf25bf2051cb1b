package folder

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"unicode/utf8"

	"github.com/klippa-app/go-pdfium"
	"golang.org/x/net/html/charset"
	"golang.org/x/text/encoding/unicode"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/importer/convert"
	"github.com/vectord/vectord/models/passages"
)

// sniffBytes is how much of a file must have no zero byte for it to count as text, as in Git.
const sniffBytes = 8000

// Reader reads documents, one at a time. Its zero value is ready to use.
type Reader struct {
	// CacheDir keeps PDFium's machine code, which takes seconds to compile. "": compile each time.
	CacheDir string

	pdfium pdfium.Pool // nil until the first PDF
}

// UserCacheDir returns the usual Reader.CacheDir, or "" if the user has no cache.
func UserCacheDir() string {
	cache, err := os.UserCacheDir()
	if err != nil {
		return ""
	}
	return filepath.Join(cache, "vectord", "pdfium")
}

// Read returns the content of a file that List or Examine has accepted.
func (r *Reader) Read(ctx context.Context, f File) (convert.Document, error) {
	if f.Bytes > api.MaxDocumentFileBytes {
		return convert.Document{}, fmt.Errorf("is larger than %d MiB", api.MaxDocumentFileBytes>>20)
	}
	data, err := os.ReadFile(f.Path)
	if err != nil {
		return convert.Document{}, err
	}
	return r.Parse(ctx, f.Path, data)
}

// Parse is like Read for the bytes of a file. Its errors continue a sentence that begins with name.
func (r *Reader) Parse(ctx context.Context, name string, data []byte) (_ convert.Document, err error) {
	late := fmt.Errorf("took longer than %v to read", api.DocumentFileTimeout)
	ctx, cancel := context.WithTimeoutCause(ctx, api.DocumentFileTimeout, late)
	defer cancel()

	if convert.Supports(name) {
		return convert.File(ctx, name, data)
	}
	if isPDF(name) {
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
	if !utf8.Valid(data) && passages.FormatOf(&api.NewDocument{Name: name}) == api.FormatHTML {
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
	return looksBinary(head), err
}

func looksBinary(data []byte) bool {
	return !isUTF16(data) && bytes.IndexByte(data[:min(len(data), sniffBytes)], 0) >= 0
}

// CheckText returns an error if a file that is not converted has no plain text. The error continues
// a sentence that begins with name.
func CheckText(name string, data []byte) error {
	if reasonInName(name) == Unknown {
		return errors.New("is in a format that vectord does not read; save it as PDF, docx, pptx or xlsx")
	}
	if looksBinary(data) {
		return errors.New("is neither a text, nor named like a PDF or an office file")
	}
	return nil
}

// isUTF16 reports whether data begins with a byte order mark of UTF-16.
func isUTF16(data []byte) bool {
	return bytes.HasPrefix(data, []byte{0xff, 0xfe}) || bytes.HasPrefix(data, []byte{0xfe, 0xff})
}
