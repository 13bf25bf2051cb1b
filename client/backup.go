package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"

	"github.com/vectord/vectord/api"
)

// Backup implements api.Database.
func (c *Client) Backup(ctx context.Context, w io.Writer) error {
	b, err := c.OpenBackup(ctx, false)
	if err != nil {
		return err
	}
	_, err = io.Copy(w, b)
	return withoutEffect(errors.Join(err, b.Close()))
}

// OpenBackup requests a backup. It fails if no node answers for a shard of a distributed collection
// or for a team, unless allowMissingShards is set. The backup then lacks their data. Reading it
// fails with io.ErrUnexpectedEOF if the server does not send all of it.
func (c *Client) OpenBackup(ctx context.Context, allowMissingShards bool) (*api.Backup, error) {
	b, err := c.openBackup(ctx, allowMissingShards)
	return b, withoutEffect(err)
}

func (c *Client) openBackup(ctx context.Context, allowMissingShards bool) (*api.Backup, error) {
	r := request{method: http.MethodGet, path: "/backup?allow_missing_shards=" + strconv.FormatBool(allowMissingShards)}
	resp, err := c.open(ctx, c.servers.list[c.servers.at()], r)
	if err != nil {
		return nil, err
	}
	if resp.ContentLength < 0 {
		return nil, errors.Join(errors.New("the server does not say how large the backup is"), resp.Body.Close())
	}
	b := &api.Backup{ReadCloser: resp.Body, Size: resp.ContentLength}
	for _, escaped := range resp.Header.Values("Vectord-Left-Out") {
		name, err := url.PathUnescape(escaped)
		if err != nil {
			return nil, errors.Join(fmt.Errorf("name of a collection that is left out: %w", err), resp.Body.Close())
		}
		b.LeftOut = append(b.LeftOut, name)
	}
	return b, nil
}
