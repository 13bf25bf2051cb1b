// Package console serves the web console, a page for browsers. Everybody may load its files,
// because they contain no data. The page gets its data through the API, which needs a key as usual.
// A Demo loads example data for it: the manual as a collection, and agents that take tasks.
package console

import (
	"bytes"
	"errors"
	"io/fs"
	"strings"
	"sync"

	"github.com/valyala/fasthttp"
)

const (
	// path is where the server shows the console.
	path = "/dashboard"

	// The page itself, and the page that replaces it if the program was built without the console.
	page        = "index.html"
	missingPage = "missing.html"

	// assets contains files whose names change with their content.
	assets = "assets/"
)

// policy lets the page run only its own scripts and send requests only to its own server.
const policy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; " +
	"base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'"

const textType = "text/plain; charset=utf-8"

// types has the content types of files by the ends of their names.
var types = map[string]string{
	".css":  "text/css; charset=utf-8",
	".html": "text/html; charset=utf-8",
	".js":   "text/javascript; charset=utf-8",
	".txt":  textType,
}

// Handler serves the files of a console. Its methods may be called concurrently.
type Handler struct {
	files fs.FS

	mu     sync.Mutex        // guards plain and zipped
	plain  map[string][]byte // the files below assets that were requested; all responses share them
	zipped map[string][]byte // the same files, compressed
}

// NewHandler returns a handler for the files of a console. If files is nil, there is no console.
func NewHandler(files fs.FS) *Handler {
	return &Handler{files: files, plain: map[string][]byte{}, zipped: map[string][]byte{}}
}

// Serve answers a request for the console. If the request is not for the console, it returns false.
func (h *Handler) Serve(ctx *fasthttp.RequestCtx) bool {
	name, ok := bytes.CutPrefix(ctx.URI().PathOriginal(), []byte(path))
	if !ok || h.files == nil || len(name) > 0 && name[0] != '/' {
		return false
	}
	h.serve(ctx, string(name))
	return true
}

// serve answers a request for a file. The name begins with a slash, or is empty.
func (h *Handler) serve(ctx *fasthttp.RequestCtx, name string) {
	response := &ctx.Response
	response.Header.Set("X-Content-Type-Options", "nosniff")
	response.Header.Set(fasthttp.HeaderCacheControl, "no-store")
	response.Header.Set("Content-Security-Policy", policy)
	response.Header.Set("Referrer-Policy", "no-referrer")
	response.Header.SetContentType(textType)
	if !ctx.IsGet() && !ctx.IsHead() {
		response.SetStatusCode(fasthttp.StatusMethodNotAllowed)
		response.Header.Set(fasthttp.HeaderAllow, "GET, HEAD")
		return
	}
	if name == "" {
		// A relative address stays below the path at which a proxy shows the server.
		response.SetStatusCode(fasthttp.StatusTemporaryRedirect)
		response.Header.Set(fasthttp.HeaderLocation, strings.TrimPrefix(path, "/")+"/")
		return
	}
	if name = name[1:]; name == "" {
		name = page
	}
	content, err := h.read(name)
	if name == page && errors.Is(err, fs.ErrNotExist) {
		name = missingPage
		content, err = fs.ReadFile(h.files, name)
	}
	if err != nil {
		response.SetStatusCode(fasthttp.StatusNotFound)
		response.SetBodyString("not found\n")
		return
	}
	response.Header.SetContentType(types[name[max(strings.LastIndexByte(name, '.'), 0):]])
	if strings.HasPrefix(name, assets) {
		response.Header.Set(fasthttp.HeaderCacheControl, "public, max-age=31536000, immutable")
		response.Header.Set(fasthttp.HeaderVary, fasthttp.HeaderAcceptEncoding)
		if ctx.Request.Header.HasAcceptEncoding("gzip") {
			response.Header.SetContentEncoding("gzip")
			content = h.compress(name, content)
		}
	}
	response.SetBodyRaw(content)
}

// read returns the content of a file. The caller must not change it.
func (h *Handler) read(name string) ([]byte, error) {
	if !strings.HasPrefix(name, assets) {
		return fs.ReadFile(h.files, name)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.plain[name] == nil {
		content, err := fs.ReadFile(h.files, name)
		if err != nil {
			return nil, err
		}
		h.plain[name] = content
	}
	return h.plain[name], nil
}

// compress returns the compressed content of a file below assets.
func (h *Handler) compress(name string, content []byte) []byte {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.zipped[name] == nil {
		h.zipped[name] = fasthttp.AppendGzipBytesLevel(nil, content, fasthttp.CompressBestCompression)
	}
	return h.zipped[name]
}
