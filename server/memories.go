package server

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"strconv"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/rest"
	"github.com/vectord/vectord/memory"
)

// memoriesAPI serves the routes for the memories of agents.
type memoriesAPI struct {
	all        *memory.Manager // handlers use its backend.Memories only through the method of
	cluster    Forwarder       // nil: standalone
	authorizer *auth.Authorizer
	log        *slog.Logger
}

func (a *memoriesAPI) routes() []route {
	return []route{
		{"PUT", "/collections/{name}/memories", permissionWrite, scopeMemories, byLeader(a.cluster, takes(rest.ReadMemories, a.storeMemories))},
		{"POST", "/collections/{name}/memories", permissionWrite, scopeMemories, byLeader(a.cluster, takes(rest.ReadConversation, a.remember))},
		{"POST", "/collections/{name}/memories/recall", permissionRead, scopeMemories, takes(rest.ReadRecallQuery, a.recall)},
		{"POST", "/collections/{name}/memories/search", permissionRead, scopeMemories, takes(rest.ReadMemoryQuery, a.searchMemories)},
		{"POST", "/collections/{name}/memories/list", permissionRead, scopeMemories, takes(rest.ReadMemoryList, a.listMemories)},
		{"POST", "/collections/{name}/memories/history", permissionRead, scopeMemories, takes(rest.ReadOwn[rest.MemoryID], a.memoryHistory)},
		{"POST", "/collections/{name}/memories/pin", permissionWrite, scopeMemories, byLeader(a.cluster, takes(rest.ReadOwn[rest.PinnedMemories], a.pinMemories))},
		{"POST", "/collections/{name}/memories/touch", permissionWrite, scopeMemories, byLeader(a.cluster, takes(rest.ReadOwn[rest.TouchedMemories], a.touchMemories))},
		{"POST", "/collections/{name}/memories/delete", permissionWrite, scopeMemories, byLeader(a.cluster, takes(rest.ReadMemorySelector, a.forgetMemories))},
	}
}

// of returns the memories of the collection in the path, within the caller's permissions.
func (a *memoriesAPI) of(r *request) backend.Memories { return r.caller.Memories(a.all, r.collection) }

func (a *memoriesAPI) storeMemories(r *request, w rest.MemoryWrite) error {
	memories, dedup, err := w.Write()
	if err != nil {
		return err
	}
	for i := range memories {
		memories[i].Author = cmp.Or(memories[i].Author, r.caller.Author())
	}
	results, err := a.of(r).StoreMemories(r.ctx, r.collection, memories, dedup,
		api.WriteOptions{IdempotencyKey: r.params.idempotencyKey})
	if err != nil {
		return err
	}
	if len(results) != len(memories) {
		return fmt.Errorf("the engine answered %d memories with %d results", len(memories), len(results))
	}
	return r.json(rest.MemoryResults{Memories: results})
}

func (a *memoriesAPI) remember(r *request, c api.Conversation) (err error) {
	by := memory.Caller{Author: r.caller.Author(), NoCreate: !r.caller.MayCreate(r.collection)}
	if by.Bound, err = r.caller.MemoryScope(r.collection, api.MemoryScope{}); err != nil {
		return err
	}
	if c.Scope, err = r.caller.MemoryScope(r.collection, c.Scope); err != nil {
		return err
	}
	remembered, err := a.all.Remember(r.ctx, r.collection, c, by)
	if err == nil && len(remembered.Tasks) > 0 && c.WaitMS > 0 {
		_ = r.await(func(ctx context.Context) error { // the messages are stored, even if it may not wait
			a.all.AwaitFacts(ctx, &remembered, c.WaitMS)
			return nil
		})
	}
	return r.reply(remembered, err)
}

func (a *memoriesAPI) recall(r *request, q api.RecallQuery) (err error) {
	if q.Scope, err = r.caller.MemoryScope(r.collection, q.Scope); err != nil {
		return err
	}
	if q.Documents != "" {
		if q.Documents, err = a.authorizer.Authorize(&r.caller, permissionRead, scopeTenant, q.Documents); err != nil {
			return err
		}
	}
	return r.reply(a.all.Recall(r.ctx, a.of(r), r.collection, q))
}

func (a *memoriesAPI) searchMemories(r *request, q rest.MemoryQuery) error {
	search := func(r *request) error {
		hits, err := a.of(r).SearchMemories(r.ctx, r.collection, q.MemoryQuery)
		r.out = rest.AppendMemoryHits(r.out, hits, &q.Response)
		return err
	}
	if !q.Touch {
		return search(r)
	}
	// Counting a use reads the memory and writes it, under the leader's locks.
	if _, err := a.authorizer.Authorize(&r.caller, permissionWrite, scopeMemories, r.collection); err != nil {
		return err
	}
	return byLeader(a.cluster, search)(r)
}

func (a *memoriesAPI) listMemories(r *request, l rest.MemoryList) error {
	page, err := a.of(r).ListMemories(r.ctx, r.collection, l.MemoryList)
	if err != nil {
		return err
	}
	r.out = append(rest.AppendMemories(r.out, page.Memories, &l.Response), `,"next_after":`...)
	if page.Next == "" {
		r.out = append(r.out, "null}"...)
		return nil
	}
	r.out = append(strconv.AppendQuote(r.out, page.Next), '}')
	return nil
}

func (a *memoriesAPI) memoryHistory(r *request, of rest.MemoryID) error {
	records, err := a.of(r).MemoryHistory(r.ctx, r.collection, *of.ID)
	everything := rest.Everything()
	everything.Vectors = false
	r.out = append(rest.AppendMemories(r.out, records, &everything), '}')
	return err
}

func (a *memoriesAPI) pinMemories(r *request, p rest.PinnedMemories) error {
	changed, err := a.of(r).PinMemories(r.ctx, r.collection, *p.IDs, p.Pinned == nil || *p.Pinned)
	return r.reply(map[string]int{"changed": changed}, err)
}

func (a *memoriesAPI) touchMemories(r *request, memories rest.TouchedMemories) error {
	touched, err := a.of(r).TouchMemories(r.ctx, r.collection, *memories.IDs)
	return r.reply(map[string]int{"touched": touched}, err)
}

// forgetMemories deletes memories and logs who deleted which. It also logs deletions that failed
// halfway.
func (a *memoriesAPI) forgetMemories(r *request, selector api.MemorySelector) error {
	deleted, err := a.of(r).ForgetMemories(r.ctx, r.collection, selector)
	if err == nil || deleted > 0 {
		a.log.Info("memories forgotten", "collection", r.collection, "credential", r.caller.Credential(), "subject", r.caller.Subject(),
			"user", selector.Scope.UserID, "agent", selector.Scope.AgentID, "session", selector.Scope.SessionID, "run", selector.Scope.RunID,
			"kind", selector.Kind, "ids", len(selector.IDs), "filtered", selector.Filter != nil, "pinned_too", selector.IncludePinned, "history_too", selector.History, "deleted", deleted, "error", err)
	}
	return r.reply(map[string]int{"deleted": deleted}, err)
}
