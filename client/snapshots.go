package client

import (
	"bytes"
	"context"
	"errors"
	"io"
	"maps"
	"mime/multipart"
	"net/http"
	"net/url"
	"strings"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/arguments"
	"github.com/vectord/vectord/internal/rest"
)

// Snapshots implements api.Database. In a cluster, a snapshot is a file of the node that has made
// it. The client sends an upload or a download only once.
func (c *Client) Snapshots() api.Snapshots { return snapshots{c} }

type snapshots struct{ *Client }

func snapshotsPath(collection, rest string) string {
	if collection == "" {
		return "/snapshots" + rest
	}
	return collectionPath(collection, "/snapshots"+rest)
}

func (c snapshots) Create(ctx context.Context, collection string) (made api.Snapshot, err error) {
	err = c.changeOnce(ctx, http.MethodPost, snapshotsPath(collection, ""), nil, &made)
	return made, err
}

func (c snapshots) List(ctx context.Context, collection string) (all []api.Snapshot, err error) {
	err = c.get(ctx, snapshotsPath(collection, ""), &all)
	return all, err
}

func (c snapshots) Download(ctx context.Context, collection, name string, w io.Writer) error {
	r := request{method: http.MethodGet, path: snapshotsPath(collection, "/"+url.PathEscape(name))}
	resp, err := c.open(ctx, c.servers.list[c.servers.at()], r)
	if err != nil {
		return withoutEffect(err)
	}
	_, err = io.Copy(w, resp.Body)
	return withoutEffect(errors.Join(err, resp.Body.Close()))
}

func (c snapshots) Delete(ctx context.Context, collection, name string) error {
	return c.changeOnce(ctx, http.MethodDelete, snapshotsPath(collection, "/"+url.PathEscape(name)), nil, nil)
}

func (c snapshots) Recover(ctx context.Context, collection string, source api.SnapshotSource) error {
	if err := api.CheckCollectionName(collection); err != nil {
		return err
	}
	if err := arguments.Accept(&source); err != nil {
		return err
	}
	return c.changeOnce(ctx, http.MethodPut, snapshotsPath(collection, "/recover"), rest.SnapshotSourceOf(source), nil)
}

func (c snapshots) Upload(ctx context.Context, collection string, file io.Reader, o api.RecoverOptions) error {
	if err := errors.Join(api.CheckCollectionName(collection), o.Check()); err != nil {
		return err
	}
	query := url.Values{"checksum": {o.Checksum}, "from": {o.From}}
	maps.DeleteFunc(query, func(_ string, v []string) bool { return v[0] == "" })
	path := strings.TrimSuffix(snapshotsPath(collection, "/upload?"+query.Encode()), "?")
	var frame bytes.Buffer // the form without the file's content
	form := multipart.NewWriter(&frame)
	if _, err := form.CreateFormFile("snapshot", "snapshot"); err != nil {
		return err
	}
	head := frame.Len()
	if err := form.Close(); err != nil {
		return err
	}
	b := frame.Bytes()
	r := request{method: http.MethodPost, path: path, mutating: true,
		header: http.Header{"Content-Type": {form.FormDataContentType()}},
		stream: io.MultiReader(bytes.NewReader(b[:head]), file, bytes.NewReader(b[head:]))}
	resp, err := c.open(ctx, c.servers.list[c.servers.at()], r)
	if err != nil {
		return new(connections).judge(&r, err)
	}
	return withEffect(resp.Body.Close(), api.EffectUnknown)
}
