package client

import (
	"bytes"
	"context"
	"io"
	"mime/multipart"
	"net/http"
	"net/url"
)

// RecoverCollection uploads a snapshot or a backup, and replaces a collection by the one in that
// file, or creates it. It returns when the new points are in use, which may take long. The request
// is sent only once.
func (c *Client) RecoverCollection(ctx context.Context, name string, file io.Reader) error {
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
	resp, err := c.open(ctx, c.servers.list[c.servers.at()], request{method: http.MethodPost,
		path:   "/collections/" + url.PathEscape(name) + "/snapshots/upload",
		header: http.Header{"Content-Type": {form.FormDataContentType()}},
		stream: io.MultiReader(bytes.NewReader(b[:head]), file, bytes.NewReader(b[head:]))})
	if err != nil {
		return err
	}
	return resp.Body.Close()
}
