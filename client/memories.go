package client

import (
	"cmp"
	"context"
	"net/http"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/arguments"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/rest"
)

// Memories implements api.Database. Times to live and half-lives are rounded up to seconds. If the
// response to Touch, Forget or a Search with Touch is lost, the error is ErrOutcomeUnknown.
func (c *Client) Memories() api.Memories { return memories{c} }

type memories struct{ *Client }

func (c memories) Remember(ctx context.Context, collection string, conversation api.Conversation) (r api.Remembered, err error) {
	if err := arguments.Accept(&conversation); err != nil {
		return r, err
	}
	body, err := rest.MarshalConversation(&conversation)
	if err != nil {
		return r, unencodable(err)
	}
	path := collectionPath(cmp.Or(collection, api.DefaultMemoryCollection), "/memories")
	wait := time.Duration(conversation.WaitMS) * time.Millisecond
	err = c.call(ctx, request{method: http.MethodPost, path: path, body: body, mutating: true, wait: wait}, &r)
	return r, err
}

func (c memories) Recall(ctx context.Context, collection string, q api.RecallQuery) (r api.Recalled, err error) {
	if err := arguments.Accept(&q); err != nil {
		return r, err
	}
	body, err := rest.MarshalRecallQuery(&q)
	err = c.read(ctx, cmp.Or(collection, api.DefaultMemoryCollection), "/memories/recall", body, err, &r)
	return r, err
}

func (c memories) Store(ctx context.Context, collection string, memories []api.Memory, d *api.MemoryDedup, o api.WriteOptions) ([]api.MemoryResult, error) {
	if err := arguments.Accept(&memories, &d, &o); err != nil {
		return nil, err
	}
	var result rest.MemoryResults
	r := write(http.MethodPut, collectionPath(collection, "/memories?wait=true"), nil, o)
	err := c.tell(ctx, r, rest.MemoryWriteOf(memories, d), &result)
	return result.Memories, err
}

func (c memories) Search(ctx context.Context, collection string, q api.MemoryQuery) ([]api.MemoryHit, error) {
	if err := arguments.Accept(&q); err != nil {
		return nil, err
	}
	var result struct {
		Memories []backend.MemoryHit `json:"memories"`
	}
	body, err := rest.MarshalMemoryQuery(&q)
	if err != nil {
		return nil, unencodable(err)
	}
	r := request{method: http.MethodPost, path: collectionPath(collection, "/memories/search"), body: body,
		mutating: q.Touch, once: q.Touch}
	err = c.call(ctx, r, &result)
	return backend.DecodeHits(result.Memories, q.Using), err
}

func (c memories) List(ctx context.Context, collection string, l api.MemoryList) (api.MemoryPage, error) {
	if err := arguments.Accept(&l); err != nil {
		return api.MemoryPage{}, err
	}
	var result struct {
		Memories []api.Record `json:"memories"`
		Next     string       `json:"next_after"`
	}
	body, err := rest.MarshalMemoryList(&l)
	err = c.read(ctx, collection, "/memories/list", body, err, &result)
	return api.MemoryPage{Memories: backend.DecodeMemories(result.Memories), Next: result.Next}, err
}

func (c memories) History(ctx context.Context, collection string, id api.PointID) ([]api.Memory, error) {
	var result struct {
		Memories []api.Record `json:"memories"`
	}
	body, err := rest.Marshal(rest.MemoryID{ID: &id})
	err = c.read(ctx, collection, "/memories/history", body, err, &result)
	return backend.DecodeMemories(result.Memories), err
}

func (c memories) Pin(ctx context.Context, collection string, ids []api.PointID, pinned bool) (int, error) {
	var result struct {
		Changed int `json:"changed"`
	}
	r := request{method: http.MethodPost, path: collectionPath(collection, "/memories/pin?wait=true"), mutating: true}
	err := c.tell(ctx, r, rest.PinnedMemories{IDs: &ids, Pinned: &pinned}, &result)
	return result.Changed, err
}

func (c memories) Touch(ctx context.Context, collection string, ids []api.PointID) (int, error) {
	var result struct {
		Touched int `json:"touched"`
	}
	path := collectionPath(collection, "/memories/touch?wait=true")
	err := c.changeOnce(ctx, http.MethodPost, path, rest.TouchedMemories{IDs: &ids}, &result)
	return result.Touched, err
}

func (c memories) Forget(ctx context.Context, collection string, s api.MemorySelector) (int, error) {
	return c.forget(ctx, collection, &s, false)
}

func (c memories) ForgetAll(ctx context.Context, collection string, s api.MemorySelector) (int, error) {
	return c.forget(ctx, collection, &s, true)
}

func (c memories) forget(ctx context.Context, collection string, s *api.MemorySelector, all bool) (int, error) {
	if err := arguments.Accept(s); err != nil {
		return 0, err
	}
	if err := arguments.Forget(s, all); err != nil {
		return 0, err
	}
	body, err := rest.MarshalMemorySelector(s)
	if err != nil {
		return 0, withoutEffect(err)
	}
	var result struct {
		Deleted int `json:"deleted"`
	}
	err = c.call(ctx, writeOnce(http.MethodPost, collectionPath(collection, "/memories/delete?wait=true"), body), &result)
	return result.Deleted, err
}
