package server

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"mime"
	"mime/multipart"
	"net/url"
	"sync/atomic"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/internal/rest"
)

const (
	// snapshotTimeout limits creating or recovering a snapshot, which may take longer than other
	// requests.
	snapshotTimeout = 6 * time.Hour
	// maxDownloads limits how many snapshots are sent at the same time. Each keeps a file open.
	maxDownloads = 32
	// maxUploadParts limits the number of form parts before the snapshot, and partBytesMax the size
	// of each.
	maxUploadParts = 16
	partBytesMax   = 64 << 10
	// uploadPath is the end of the route whose body is a file, which is streamed instead of read
	// into memory.
	uploadPath = "/snapshots/upload"
)

// isUpload reports whether a request uploads a snapshot.
func isUpload(h *fasthttp.RequestHeader) bool {
	path, _, _ := bytes.Cut(h.RequestURI(), []byte("?"))
	return h.IsPost() && bytes.HasPrefix(path, []byte("/collections/")) &&
		bytes.HasSuffix(bytes.TrimRight(path, "/"), []byte(uploadPath))
}

// bodyLimit returns the maximum size of a request's body.
func (s *Server) bodyLimit(h *fasthttp.RequestHeader) int64 {
	if isUpload(h) {
		return s.options.MaxSnapshotBytes
	}
	if isStateWrite(h) {
		return vectord.MaxStateBytes
	}
	return int64(s.options.MaxBodyBytes)
}

// long runs a slow operation. By default the client waits for the result. With wait=false, the
// client gets an answer at once, which only says that the server has accepted the work. Errors then
// appear only in the log.
func (r *request) long(what string, work func(ctx context.Context) (answer any, err error)) error {
	ctx, cancel := context.WithTimeout(context.Background(), snapshotTimeout)
	if string(r.http.QueryArgs().Peek("wait")) != "false" {
		defer cancel()
		return r.reply(work(ctx))
	}
	log := r.server.log.With("collection", r.collection)
	go func() {
		defer cancel()
		if _, err := work(ctx); err != nil {
			log.Error("could not "+what, "error", err)
		}
	}()
	r.text(jsonContentType)
	r.http.SetStatusCode(fasthttp.StatusAccepted)
	r.out = append(r.out, `{"status":"accepted","time":0.0}`...)
	return nil
}

func (s *Server) createSnapshot(r *request) error {
	collection := r.collection
	if collection != "" { // check this even if the client does not wait
		if _, err := s.engine.CollectionInfo(collection); err != nil {
			return err
		}
	}
	return r.long("make a snapshot", func(ctx context.Context) (any, error) { return s.engine.CreateSnapshot(ctx, collection) })
}

func (s *Server) listSnapshots(r *request) error {
	return r.reply(s.engine.Snapshots(r.collection))
}

func (s *Server) deleteSnapshot(r *request, name string) error {
	collection := r.collection
	return r.long("delete a snapshot",
		func(context.Context) (any, error) { return true, s.engine.DeleteSnapshot(collection, name) })
}

// getSnapshot streams a snapshot.
func (s *Server) getSnapshot(r *request, name string) error {
	return r.stream(func(header *fasthttp.ResponseHeader) (io.ReadCloser, int64, error) {
		file, size, err := s.engine.OpenSnapshot(r.collection, name)
		if err == nil {
			header.Set(fasthttp.HeaderContentDisposition, `attachment; filename="`+name+`"`)
		}
		return file, size, err
	})
}

// stream sends the file that the function open returns. This function may also add headers to the
// answer.
func (r *request) stream(open func(*fasthttp.ResponseHeader) (io.ReadCloser, int64, error)) error {
	s, response := r.server, &r.http.Response
	holder := r.caller.Holder()
	if err := s.shares.downloads.Take(holder, 1); err != nil {
		return err
	}
	ended := func() {
		s.shares.downloads.Return(holder, 1)
		s.downloads.Add(-1)
	}
	if s.downloads.Add(1) > maxDownloads {
		ended()
		return vectord.Errorf(vectord.KindOverloaded, "more than %d snapshots are being sent", maxDownloads)
	}
	file, size, err := open(&response.Header)
	if err != nil {
		ended()
		return err
	}
	r.streamed = true
	response.Header.SetContentType("application/octet-stream")
	d := &download{ReadCloser: file, http: r.http, timeout: s.options.RequestTimeout, ended: ended}
	d.unwatch = r.caller.Watch(func(err error) { d.denied.Store(&err) })
	response.SetBodyStream(d, int(size))
	return nil
}

// getBackup streams a backup of the whole state, including tasks.
func (s *Server) getBackup(r *request) error {
	if s.options.Backup == nil {
		return vectord.Errorf(vectord.KindUnsupported, "backups are not offered by this server")
	}
	return r.stream(func(header *fasthttp.ResponseHeader) (io.ReadCloser, int64, error) {
		backup, err := s.options.Backup(r.ctx)
		if err != nil {
			return nil, 0, err
		}
		for _, name := range backup.LeftOut {
			header.Add(leftOutHeader, url.PathEscape(name))
		}
		return backup, backup.Size, nil
	})
}

// leftOutHeader contains one name from vectord.Backup.LeftOut, percent-encoded. The answer has one
// such header for each name.
const leftOutHeader = "Vectord-Left-Out"

// download is a snapshot that is being sent. Each piece may take RequestTimeout. fasthttp closes
// it.
type download struct {
	io.ReadCloser
	http    *fasthttp.RequestCtx
	timeout time.Duration
	ended   func()                // stops counting the download
	unwatch func()                // ends the watch of the token
	denied  atomic.Pointer[error] // why the token has ended
}

// Read implements io.Reader.
func (d *download) Read(p []byte) (int, error) {
	if denied := d.denied.Load(); denied != nil {
		return 0, *denied
	}
	if err := d.http.SetWriteDeadline(time.Now().Add(d.timeout)); err != nil {
		return 0, err
	}
	return d.ReadCloser.Read(p)
}

// Close implements io.Closer.
func (d *download) Close() error {
	d.unwatch()
	d.ended()
	return d.ReadCloser.Close()
}

func (s *Server) recoverSnapshot(r *request, source vectord.SnapshotSource) error {
	collection := r.collection
	return r.long("recover a snapshot",
		func(ctx context.Context) (any, error) { return true, s.engine.RecoverSnapshot(ctx, collection, source) })
}

// uploadSnapshot recovers an uploaded snapshot. The body is a form with the file in its part
// "snapshot".
func (s *Server) uploadSnapshot(r *request) error {
	args := r.http.QueryArgs()
	checksum := string(args.Peek("checksum"))
	if err := errors.Join(rest.CheckPriority(string(args.Peek("priority"))), vectord.CheckSnapshotChecksum(checksum)); err != nil {
		return rest.InQuery(err)
	}
	part, rest, err := r.snapshotPart()
	if err != nil {
		return err
	}
	collection := r.collection
	ctx, cancel := context.WithTimeout(context.Background(), snapshotTimeout)
	defer cancel()
	recoverIt, err := s.engine.ReceiveSnapshot(ctx, collection, part, checksum)
	if err != nil {
		return err
	}
	if _, err := io.CopyN(io.Discard, rest, partBytesMax); errors.Is(err, io.EOF) {
		r.bodyRead = true
	}
	return r.long("recover an uploaded snapshot", func(ctx context.Context) (any, error) { return true, recoverIt(ctx) })
}

// snapshotPart finds the snapshot in the request's body, which is a form. The first result reads
// the snapshot, and the second one reads the whole form.
func (r *request) snapshotPart() (part, body io.Reader, err error) {
	h := &r.http.Request.Header
	if encoding := h.ContentEncoding(); len(encoding) > 0 && string(encoding) != "identity" {
		return nil, nil, vectord.Errorf(vectord.KindUnsupported, "Content-Encoding %s is not offered for snapshots",
			vectord.Excerpt(encoding))
	}
	kind, parameters, err := mime.ParseMediaType(string(h.ContentType()))
	if err != nil || kind != "multipart/form-data" || parameters["boundary"] == "" {
		return nil, nil, vectord.Errorf(vectord.KindInvalid, "Content-Type %s, expected multipart/form-data with a boundary",
			vectord.Excerpt(h.ContentType()))
	}
	stream := r.http.RequestBodyStream()
	if stream == nil {
		return nil, nil, vectord.Errorf(vectord.KindInvalid, "the body is empty")
	}
	body = &upload{r: stream, http: r.http, timeout: r.server.options.RequestTimeout,
		left: r.server.options.MaxSnapshotBytes}
	form := multipart.NewReader(body, parameters["boundary"])
	for range maxUploadParts {
		p, err := form.NextPart()
		if err == io.EOF {
			break
		}
		if err != nil {
			return nil, nil, readError(err, r.server.options.RequestTimeout.String())
		}
		if p.FormName() == "snapshot" {
			return &formPart{p, r.server.options.RequestTimeout}, body, nil
		}
		if n, err := io.Copy(io.Discard, io.LimitReader(p, partBytesMax+1)); err != nil || n > partBytesMax {
			return nil, nil, vectord.Errorf(vectord.KindInvalid, "the form's part %q before the snapshot is larger than %d bytes or broken",
				vectord.Excerpt(p.FormName()), partBytesMax)
		}
	}
	return nil, nil, vectord.Errorf(vectord.KindInvalid, "the form has no part `snapshot`, or more than %d before it",
		maxUploadParts)
}

// formPart is a part of a form. It converts errors into ones for the client.
type formPart struct {
	r       io.Reader
	timeout time.Duration
}

// Read implements io.Reader.
func (p *formPart) Read(b []byte) (int, error) {
	n, err := p.r.Read(b)
	if err != nil && !errors.Is(err, io.EOF) {
		err = readError(err, p.timeout.String())
	}
	return n, err
}

// upload is a streamed body. Each piece may take RequestTimeout.
type upload struct {
	r       io.Reader
	http    *fasthttp.RequestCtx
	timeout time.Duration
	left    int64
}

// Read implements io.Reader.
func (u *upload) Read(p []byte) (int, error) {
	if err := u.http.SetReadDeadline(time.Now().Add(u.timeout)); err != nil {
		return 0, fmt.Errorf("body: %w", err)
	}
	n, err := u.r.Read(p)
	if u.left -= int64(n); u.left < 0 {
		return 0, vectord.Errorf(vectord.KindTooLarge, "the body is larger than this server accepts")
	}
	return n, err
}
