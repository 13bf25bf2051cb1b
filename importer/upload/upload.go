// Package upload turns the files that clients send to a server into documents.
//
// It reads what vectord import reads, with the same limits. But a server must outlive every file,
// and Go can neither limit the memory of a goroutine nor recover from its lack. So a process of its
// own reads each PDF and office file, and the server kills it if necessary. Only plain texts are
// decoded in the server.
//
// This package is not a stable API: it may change in any release.
package upload

import (
	"context"
	"encoding/json"
	"maps"
	"unicode/utf8"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/importer/convert"
	"github.com/vectord/vectord/importer/folder"
	"github.com/vectord/vectord/internal/admission"
	"github.com/vectord/vectord/internal/reqctx"
)

// textFileBytesMax is the size of the longest text in UTF-16, with its byte order mark.
const textFileBytesMax = 2*api.MaxDocumentTextBytes + 2

// NeedsConverter reports whether only a Converter can read a file with this name.
func NeedsConverter(name string) bool { return folder.File{Path: name}.IsConverted() }

// textBytes returns how much memory the decoding of a text takes at most. A byte of an old encoding
// can become three in UTF-8, and the result is copied once.
func textBytes(content []byte) int {
	if utf8.Valid(content) {
		return len(content)
	}
	return 6 * len(content)
}

// Text returns the document of a file that needs no Converter. Its errors are for the client. It
// waits for memory, and then for its turn at a gate, which may be nil.
func Text(ctx context.Context, f api.DocumentFile, gate *admission.Gate) (api.NewDocument, error) {
	if len(f.Content) > textFileBytesMax {
		return api.NewDocument{}, refusal(f.Name, api.KindTooLarge, convert.ErrTooLong)
	}
	if err := folder.CheckText(f.Name, f.Content); err != nil {
		return api.NewDocument{}, refusal(f.Name, api.KindInvalid, err)
	}

	if err := reqctx.AwaitMemory(ctx, textBytes(f.Content)); err != nil {
		return api.NewDocument{}, err
	}
	content, err := decodeText(ctx, f, gate)
	if err != nil {
		return api.NewDocument{}, err
	}
	return documentOf(ctx, f, content)
}

func decodeText(ctx context.Context, f api.DocumentFile, gate *admission.Gate) (convert.Document, error) {
	ctx, leave, err := gate.Enter(ctx, admission.Upload)
	if err != nil {
		return convert.Document{}, err
	}
	defer leave()

	content, err := new(folder.Reader).Parse(ctx, f.Name, f.Content)
	if err != nil {
		return convert.Document{}, refusal(f.Name, api.KindInvalid, err)
	}
	return content, nil
}

// documentOf returns the document for the content of a file.
func documentOf(ctx context.Context, f api.DocumentFile, content convert.Document) (api.NewDocument, error) {
	d := api.NewDocument{Name: f.Name, Text: content.Text, Pages: content.Pages, Format: content.Format}
	if d.Bytes() > api.MaxDocumentTextBytes {
		return api.NewDocument{}, refusal(f.Name, api.KindTooLarge, convert.ErrTooLong)
	}

	var given map[string]json.RawMessage
	if len(f.Metadata) > 0 {
		if err := json.Unmarshal(f.Metadata, &given); err != nil {
			return api.NewDocument{}, api.Errorf(api.KindUnprocessable, "metadata: %v", err)
		}
	}

	reserved := folder.MetadataBytes(&d)
	if err := reqctx.AwaitMemory(ctx, reserved); err != nil {
		return api.NewDocument{}, err
	}
	defer reqctx.ReturnMemory(ctx, reserved)
	fields, _ := folder.MetadataOf(&d) // as in an import, a broken front matter stays a part of the text
	maps.Copy(fields, given)
	d.Metadata, _ = json.Marshal(fields) // all values are valid JSON

	return d, d.Check()
}

// refusal returns the error for a file that cannot be read. reason continues a sentence that begins
// with the file's name.
func refusal(name string, kind api.Kind, reason error) error {
	return api.Errorf(kind, "%s %v", name, reason)
}
