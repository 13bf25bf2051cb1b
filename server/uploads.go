package server

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/importer/upload"
	"github.com/vectord/vectord/internal/quota"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/rest"
)

// filePath is the end of the route whose body is the file of a document.
const filePath = "/documents/file"

// Converter reads PDF and office files; see upload.Converter.
type Converter interface {
	Convert(ctx context.Context, client string, f api.DocumentFile) (api.NewDocument, error)
}

// isDocumentFile reports whether a request uploads the file of a document.
func isDocumentFile(h *fasthttp.RequestHeader) bool {
	path, _, _ := bytes.Cut(h.RequestURI(), []byte("?"))
	return h.IsPut() && bytes.HasSuffix(bytes.TrimRight(path, "/"), []byte(filePath)) &&
		bytes.HasPrefix(path, []byte("/collections/"))
}

// fileBytesMax returns the size of the largest file. It fits into one client's share of the memory
// for bodies, together with its text.
func fileBytesMax(bodies *quota.Memory) int { return min(api.MaxDocumentFileBytes, bodies.Bytes()/2) }

// uploading returns the handler for a file. It reads the file on this node, and then lets store
// handle the request as if the client had sent the text. So only the text travels to the leader.
func (a *documentsAPI) uploading(store handler) handler {
	return func(r *request) error {
		f, err := receiveFile(r)
		if err != nil {
			return err
		}
		d, err := a.documentOf(r, f)
		if err != nil {
			return err
		}

		if err := replaceByText(r, d); err != nil {
			return err
		}
		return store(r)
	}
}

// receiveFile checks the parameters, and reads the body.
func receiveFile(r *request) (f api.DocumentFile, err error) {
	args := r.http.QueryArgs()
	f = api.DocumentFile{Name: string(args.Peek("name")), Metadata: bytes.Clone(args.Peek("metadata"))}
	if err := f.Check(); err != nil {
		return f, rest.InQuery(err)
	}
	if _, err := r.params.boolean("create"); err != nil {
		return f, err
	}

	f.Content, err = r.body.readUpTo(r.body.limits.fileBytes)
	if err == nil && len(f.Content) == 0 { // never empty a document by mistake
		err = api.Errorf(api.KindInvalid, "%s is empty", f.Name)
	}
	return f, err
}

// documentOf reads a file. Afterwards the request has its whole timeout again.
func (a *documentsAPI) documentOf(r *request, f api.DocumentFile) (api.NewDocument, error) {
	if upload.NeedsConverter(f.Name) {
		defer r.renewTimeout()
		return a.convert(r, f)
	}

	r.renewTimeout()
	return upload.Text(r.ctx, f, r.body.limits.gate)
}

// convert counts the request as waiting while the Converter reads its file. That ends early if the
// client leaves, its token ends, or the server shuts down.
func (a *documentsAPI) convert(r *request, f api.DocumentFile) (api.NewDocument, error) {
	if a.converter == nil {
		return api.NewDocument{}, api.Errorf(api.KindUnsupported, "this server reads no PDF and office files")
	}

	// Only a client that may manage the server gets a turn for each tenant that it names.
	client := fmt.Sprint("principal ", r.caller.Principal())
	if r.caller.Principal() == quota.Owner {
		client = "tenant " + r.caller.Tenant(r.collection)
	}

	ctx, done, err := r.waitFor(api.DocumentFileWait + api.DocumentFileTimeout + time.Second) // the Converter's errors come first
	if err != nil {
		return api.NewDocument{}, err
	}
	d, err := a.converter.Convert(ctx, client, f)
	done()

	if err != nil && r.serving.Err() != nil {
		err = api.Errorf(api.KindClosed, "the server is shutting down, send the file again")
	}
	if err := cmp.Or(r.denied, err); err != nil {
		return api.NewDocument{}, err
	}
	return d, r.reserved.resume()
}

// renewTimeout lets the request's timeout begin again. Its context keeps its values.
func (r *request) renewTimeout() {
	r.cancel()
	r.ctx, r.cancel = r.attempt.limit(context.WithoutCancel(r.ctx), time.Now().Add(r.allowed))
	r.reserved.ctx = r.ctx
}

// replaceByText turns the upload of a file into a request that stores its document.
func replaceByText(r *request, d api.NewDocument) error {
	// The text takes the place of the file. While it is encoded, its buffer is copied.
	r.body.buffer = nil
	resize := func(bytes int) error { return reqctx.AwaitMemory(r.ctx, bytes-r.reserved.memory.Own()) }
	if err := resize(d.Bytes() + 2*encodedBytes(&d)); err != nil {
		return err
	}
	body, err := rest.Marshal(rest.Documents{Documents: []api.NewDocument{d}})
	if err != nil {
		return err
	}
	if err := resize(cap(body)); err != nil {
		return err
	}
	r.body.buffer = body

	args := r.http.QueryArgs()
	args.Del("name")
	args.Del("metadata")
	path := bytes.TrimSuffix(r.http.URI().PathOriginal(), []byte("/file"))
	r.http.Request.SetRequestURI(string(path) + "?" + args.String())
	r.http.Request.Header.SetContentType(jsonContentType)
	return nil
}

// encodedBytes returns about how long the texts of a document are in JSON.
func encodedBytes(d *api.NewDocument) int {
	total := d.Bytes()
	for _, text := range append([]string{d.Text}, d.Pages...) {
		for _, c := range []byte(text) {
			switch {
			case c == '\n', c == '\r', c == '\t', c == '"', c == '\\':
				total += len(`\n`) - 1
			case c < ' ':
				total += len(`\u0001`) - 1
			}
		}
	}
	return total
}
