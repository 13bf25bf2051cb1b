package client

import (
	"context"
	"net/http"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/rest"
)

// StoreMemories writes up to api.MaxMemories memories. d says what to do with a memory that
// resembles an existing one. If d is nil, all memories are written. A TTL is rounded up to seconds.
func (c *Client) StoreMemories(ctx context.Context, collection string, memories []api.Memory, d *api.MemoryDedup, o api.WriteOptions) ([]api.MemoryResult, error) {
	var result rest.MemoryResults
	r := write(http.MethodPut, collectionPath(collection, "/memories?wait=true"), nil, o)
	err := c.tell(ctx, r, rest.MemoryWriteOf(memories, d), &result)
	return result.Memories, err
}

// SearchMemories returns the memories that q asks for, the best first. The half-life in q is
// rounded up to seconds. If q.Touch is set and a response is lost, the error is ErrOutcomeUnknown,
// because a retry could count a use twice.
func (c *Client) SearchMemories(ctx context.Context, collection string, q api.MemoryQuery) ([]api.MemoryHit, error) {
	var result struct {
		Memories []api.MemoryHit `json:"memories"`
	}
	body, err := rest.MarshalMemoryQuery(&q)
	if err != nil {
		return nil, err
	}
	r := request{method: http.MethodPost, path: collectionPath(collection, "/memories/search"), body: body,
		mutating: q.Touch, once: q.Touch}
	err = c.call(ctx, r, &result)
	return result.Memories, err
}

// ListMemories returns a page of memories, the newest first. For the next page, set l.After to the
// field Next of this page.
func (c *Client) ListMemories(ctx context.Context, collection string, l api.MemoryList) (api.MemoryPage, error) {
	var result struct {
		Memories []api.Record `json:"memories"`
		Next     string       `json:"next_after"`
	}
	body, err := rest.MarshalMemoryList(&l)
	err = c.read(ctx, collection, "/memories/list", body, err, &result)
	return api.MemoryPage(result), err
}

// MemoryHistory returns a memory together with the memories that it has replaced and those that
// have replaced it, the newest first.
func (c *Client) MemoryHistory(ctx context.Context, collection string, id api.PointID) ([]api.Record, error) {
	var result struct {
		Memories []api.Record `json:"memories"`
	}
	body, err := rest.Marshal(rest.MemoryID{ID: &id})
	err = c.read(ctx, collection, "/memories/history", body, err, &result)
	return result.Memories, err
}

// PinMemories pins memories, or unpins them if pinned is false. It returns how many of the memories
// exist. A pinned memory never ages or expires. ForgetMemories deletes it only if the selector
// contains its id or sets IncludePinned.
func (c *Client) PinMemories(ctx context.Context, collection string, ids []api.PointID, pinned bool) (int, error) {
	var result struct {
		Changed int `json:"changed"`
	}
	r := write(http.MethodPost, collectionPath(collection, "/memories/pin?wait=true"), nil, api.WriteOptions{})
	err := c.tell(ctx, r, rest.PinnedMemories{IDs: &ids, Pinned: &pinned}, &result)
	return result.Changed, err
}

// TouchMemories counts one use of each existing memory among ids, and returns their number. If a
// response is lost, the error is ErrOutcomeUnknown, because a retry could count a use twice.
func (c *Client) TouchMemories(ctx context.Context, collection string, ids []api.PointID) (int, error) {
	var result struct {
		Touched int `json:"touched"`
	}
	path := collectionPath(collection, "/memories/touch?wait=true")
	err := c.changeOnce(ctx, http.MethodPost, path, rest.TouchedMemories{IDs: &ids}, &result)
	return result.Touched, err
}

// ForgetMemories deletes the memories with the ids of the selector, and returns their number. If
// its other fields are set, the memories must match them, too. It refuses ids that are nil, because
// a program may have found none. If a response is lost, the error is ErrOutcomeUnknown, because a
// retry could delete memories that were stored in the meantime.
func (c *Client) ForgetMemories(ctx context.Context, collection string, s api.MemorySelector) (int, error) {
	if s.IDs == nil {
		return 0, api.Errorf(api.KindUnprocessable, "ids: is nil; ForgetAllMemories deletes memories without a list of ids")
	}
	return c.forget(ctx, collection, &s)
}

// ForgetAllMemories is like ForgetMemories for all memories that match the selector, which must not
// have ids.
func (c *Client) ForgetAllMemories(ctx context.Context, collection string, s api.MemorySelector) (int, error) {
	if s.IDs != nil {
		return 0, api.Errorf(api.KindUnprocessable, "ids: ForgetMemories deletes memories by their ids")
	}
	return c.forget(ctx, collection, &s)
}

func (c *Client) forget(ctx context.Context, collection string, s *api.MemorySelector) (int, error) {
	if err := s.Check(); err != nil {
		return 0, err
	}
	body, err := rest.MarshalMemorySelector(s)
	if err != nil {
		return 0, err
	}
	var result struct {
		Deleted int `json:"deleted"`
	}
	err = c.call(ctx, writeOnce(http.MethodPost, collectionPath(collection, "/memories/delete?wait=true"), body), &result)
	return result.Deleted, err
}
