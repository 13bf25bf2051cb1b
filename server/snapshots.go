package server

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"mime"
	"mime/multipart"
	"net/url"
	"sync/atomic"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/rest"
	"github.com/vectord/vectord/internal/service"
)

const (
	// snapshotTimeout limits creating or recovering a snapshot, which may take longer than other
	// requests.
	snapshotTimeout = 6 * time.Hour
	// maxUploadParts limits the number of form parts before the snapshot, and partBytesMax the size
	// of each.
	maxUploadParts = 16
	partBytesMax   = 64 << 10
	// uploadPath is the end of the route whose body is a file, which is streamed instead of read
	// into memory.
	uploadPath = "/snapshots/upload"
)

// snapshotsAPI serves the routes for snapshots and backups.
type snapshotsAPI struct {
	engine    snapshotEngine
	backup    func(context.Context) (api.Backup, error) // nil: its route refuses
	downloads *streamLimit
	log       *slog.Logger
}

type snapshotEngine interface {
	backend.Snapshots
	CollectionInfo(name string) (api.CollectionInfo, error)
}

func (a *snapshotsAPI) routes() []route {
	return []route{
		{"GET", "/backup", permissionManage, scopeServer, a.getBackup},
		{"GET", "/collections/{name}/snapshots", permissionRead, scopeCollection, a.listSnapshots},
		{"POST", "/collections/{name}/snapshots", permissionMaintain, scopeCollection, a.createSnapshot},
		{"GET", "/collections/{name}/snapshots/{snapshot}", permissionRead, scopeCollection, ofSnapshot(a.getSnapshot)},
		{"DELETE", "/collections/{name}/snapshots/{snapshot}", permissionMaintain, scopeCollection, ofSnapshot(a.deleteSnapshot)},
		{"PUT", "/collections/{name}/snapshots/recover", permissionManage, scopeCollection, takes(rest.ReadSnapshotSource, a.recoverSnapshot)},
		{"POST", "/collections/{name}" + uploadPath, permissionManage, scopeCollection, a.uploadSnapshot},
		{"GET", "/snapshots", permissionManage, scopeServer, a.listSnapshots},
		{"POST", "/snapshots", permissionManage, scopeServer, a.createSnapshot},
		{"GET", "/snapshots/{snapshot}", permissionManage, scopeServer, ofSnapshot(a.getSnapshot)},
		{"DELETE", "/snapshots/{snapshot}", permissionManage, scopeServer, ofSnapshot(a.deleteSnapshot)},
	}
}

// long runs a slow operation. By default the client waits for the result. With wait=false, the
// client gets a response at once, which only says that the server has accepted the work. Errors
// then appear only in the log.
func (a *snapshotsAPI) long(r *request, what string, work func(ctx context.Context) (result any, err error)) error {
	ctx, cancel := context.WithTimeout(r.effects.In(context.Background()), snapshotTimeout)
	if string(r.http.QueryArgs().Peek("wait")) != "false" {
		defer cancel()
		return r.reply(work(ctx))
	}
	log := a.log.With("collection", r.collection)
	go func() {
		defer cancel()
		err := service.Try(log, func() error { _, err := work(ctx); return err })
		if err != nil {
			log.Error("could not "+what, "error", err)
		}
	}()
	r.text(jsonContentType)
	r.http.SetStatusCode(fasthttp.StatusAccepted)
	r.out = append(r.out, `{"status":"accepted","time":0.0}`...)
	return nil
}

func (a *snapshotsAPI) createSnapshot(r *request) error {
	collection := r.collection
	if collection != "" { // check this even if the client does not wait
		if _, err := a.engine.CollectionInfo(collection); err != nil {
			return err
		}
	}
	return a.long(r, "make a snapshot", func(ctx context.Context) (any, error) { return a.engine.CreateSnapshot(ctx, collection) })
}

func (a *snapshotsAPI) listSnapshots(r *request) error {
	return r.reply(a.engine.Snapshots(r.collection))
}

func (a *snapshotsAPI) deleteSnapshot(r *request, name string) error {
	collection := r.collection
	return a.long(r, "delete a snapshot",
		func(context.Context) (any, error) { return true, a.engine.DeleteSnapshot(collection, name) })
}

// getSnapshot streams a snapshot.
func (a *snapshotsAPI) getSnapshot(r *request, name string) error {
	return a.stream(r, func(header *fasthttp.ResponseHeader) (io.ReadCloser, int64, error) {
		file, size, err := a.engine.OpenSnapshot(r.collection, name)
		if err == nil {
			header.Set(fasthttp.HeaderContentDisposition, `attachment; filename="`+name+`"`)
		}
		return file, size, err
	})
}

// stream sends the file that the function open returns. This function may also add headers to the
// response.
func (a *snapshotsAPI) stream(r *request, open func(*fasthttp.ResponseHeader) (io.ReadCloser, int64, error)) error {
	response := &r.http.Response
	ended, err := a.downloads.acquire(r.caller.Principal())
	if err != nil {
		return err
	}
	file, size, err := open(&response.Header)
	if err != nil {
		ended()
		return err
	}
	r.streamed = true
	response.Header.SetContentType("application/octet-stream")
	d := &download{ReadCloser: file, http: r.http, timeout: r.timeout, ended: ended}
	d.unwatch = r.caller.Watch(func(err error) { d.denied.Store(&err) })
	response.SetBodyStream(d, int(size))
	return nil
}

// getBackup streams a backup of the whole state, including tasks.
func (a *snapshotsAPI) getBackup(r *request) error {
	if a.backup == nil {
		return api.Errorf(api.KindUnsupported, "backups are not offered by this server")
	}
	return a.stream(r, func(header *fasthttp.ResponseHeader) (io.ReadCloser, int64, error) {
		backup, err := a.backup(r.ctx)
		if err != nil {
			return nil, 0, err
		}
		for _, name := range backup.LeftOut {
			header.Add(leftOutHeader, url.PathEscape(name))
		}
		return backup, backup.Size, nil
	})
}

// checkSnapshotName reports an invalid name as a snapshot that does not exist.
func checkSnapshotName(name string) error {
	if err := api.CheckSnapshotName(name); err != nil {
		return api.Errorf(api.KindNotFound, "%v", err)
	}
	return nil
}

// leftOutHeader contains one name from api.Backup.LeftOut, percent-encoded. The response has one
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

func (a *snapshotsAPI) recoverSnapshot(r *request, source api.SnapshotSource) error {
	collection := r.collection
	return a.long(r, "recover a snapshot",
		func(ctx context.Context) (any, error) { return true, a.engine.RecoverSnapshot(ctx, collection, source) })
}

// uploadSnapshot recovers an uploaded snapshot. The body is a form with the file in its part
// "snapshot".
func (a *snapshotsAPI) uploadSnapshot(r *request) error {
	args := r.http.QueryArgs()
	o := api.RecoverOptions{Checksum: string(args.Peek("checksum")), From: string(args.Peek("from"))}
	if err := errors.Join(rest.CheckPriority(string(args.Peek("priority"))), o.Check()); err != nil {
		return rest.InQuery(err)
	}
	part, err := snapshotPart(r)
	if err != nil {
		return err
	}
	collection := r.collection
	ctx, cancel := context.WithTimeout(context.Background(), snapshotTimeout)
	defer cancel()
	recoverIt, err := a.engine.ReceiveSnapshot(ctx, collection, part, o)
	if err != nil {
		return err
	}
	r.body.complete = true
	return a.long(r, "recover an uploaded snapshot", func(ctx context.Context) (any, error) { return true, recoverIt(ctx) })
}

// snapshotPart finds the snapshot in the request's body, which is a form.
func snapshotPart(r *request) (io.Reader, error) {
	h := &r.http.Request.Header
	if encoding := h.ContentEncoding(); len(encoding) > 0 && string(encoding) != "identity" {
		return nil, api.Errorf(api.KindUnsupported, "Content-Encoding %s is not offered for snapshots",
			api.Excerpt(encoding))
	}
	kind, parameters, err := mime.ParseMediaType(string(h.ContentType()))
	if err != nil || kind != "multipart/form-data" || parameters["boundary"] == "" {
		return nil, api.Errorf(api.KindInvalid, "Content-Type %s, expected multipart/form-data with a boundary",
			api.Excerpt(h.ContentType()))
	}
	stream := bodyStream(r.http)
	if stream == nil {
		return nil, api.Errorf(api.KindInvalid, "the body is empty")
	}
	body := &snapshotUpload{r: stream, http: r.http, timeout: r.timeout,
		left: r.body.limits.snapshotBytes}
	form := multipart.NewReader(body, parameters["boundary"])
	for range maxUploadParts {
		p, err := form.NextPart()
		if err == io.EOF {
			break
		}
		if err != nil {
			return nil, readError(err, r.timeout.String())
		}
		if p.FormName() == "snapshot" {
			return &formPart{p, body, r.timeout}, nil
		}
		if n, err := io.Copy(io.Discard, io.LimitReader(p, partBytesMax+1)); err != nil || n > partBytesMax {
			return nil, api.Errorf(api.KindInvalid, "the form's part %q before the snapshot is larger than %d bytes or broken",
				api.Excerpt(p.FormName()), partBytesMax)
		}
	}
	return nil, api.Errorf(api.KindInvalid, "the form has no part `snapshot`, or more than %d before it",
		maxUploadParts)
}

// formPart is a part of a form. It ends only when the whole body has arrived, and converts errors
// into ones for the client.
type formPart struct {
	r, body io.Reader
	timeout time.Duration
}

// Read implements io.Reader.
func (p *formPart) Read(b []byte) (int, error) {
	n, err := p.r.Read(b)
	if errors.Is(err, io.EOF) {
		if _, cut := io.Copy(io.Discard, p.body); cut != nil {
			err = cut
		}
	}
	if err != nil && !errors.Is(err, io.EOF) {
		err = readError(err, p.timeout.String())
	}
	return n, err
}

// snapshotUpload is a streamed body. Each piece may take RequestTimeout.
type snapshotUpload struct {
	r       io.Reader
	http    *fasthttp.RequestCtx
	timeout time.Duration
	left    int64
}

// Read implements io.Reader.
func (u *snapshotUpload) Read(p []byte) (int, error) {
	if err := u.http.SetReadDeadline(time.Now().Add(u.timeout)); err != nil {
		return 0, fmt.Errorf("body: %w", err)
	}
	n, err := u.r.Read(p)
	if u.left -= int64(n); u.left < 0 {
		return 0, api.Errorf(api.KindTooLarge, "the body is larger than this server accepts")
	}
	return n, err
}
