package auth

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth/token"
	"github.com/vectord/vectord/internal/backend"
)

// MemoryStore has the memories of all callers.
type MemoryStore interface {
	backend.Memories
	// Retrieve shows to which scopes the memories with the ids belong.
	Retrieve(ctx context.Context, collection string, r api.RetrieveRequest) ([]api.Record, error)
}

// Memories returns access to the memories of a collection, limited to what the caller may use. If
// the caller may use only the memories of one scope, all other memories seem not to exist. In this
// case, collection must be the name that Authorize returned, not an alias.
func (c *Caller) Memories(all MemoryStore, collection string) backend.Memories {
	if c.May(Read, collection) {
		return all
	}
	return &ownMemories{all: all, collection: collection, own: c.memoriesOf(collection), author: c.Author()}
}

// part is the permission of a token for the memories of a collection. nil permits nothing.
type part token.Memories

// memoriesOf returns nil if the token also lists the whole collection, as it may under an alias.
// Otherwise one element could permit a write, and the other one widen it to all memories.
func (c *Caller) memoriesOf(name string) *part {
	l, collection := c.listedFor(name)
	i := slices.IndexFunc(l.memories, func(m token.Memories) bool { return m.Collection == collection })
	if i < 0 || c.May(Read, name) {
		return nil
	}
	return (*part)(&l.memories[i])
}

// may reports whether the token permits to read or write the memories. It returns false for all
// permissions higher than Write.
func (p *part) may(needed Permission) bool {
	return p != nil && needed <= Write && permissionOf[p.Access] >= needed
}

// narrow applies the token to a scope. The token prescribes values for some fields. If such a field
// is empty, the method sets it. If it has another value, the method returns an error.
func (p *part) narrow(scope api.MemoryScope) (api.MemoryScope, error) {
	if p == nil || p.Scope == (api.MemoryScope{}) {
		return scope, forbidden("use these memories")
	}
	for _, field := range []struct {
		own   string
		given *string
	}{{p.Scope.UserID, &scope.UserID}, {p.Scope.AgentID, &scope.AgentID},
		{p.Scope.SessionID, &scope.SessionID}, {p.Scope.RunID, &scope.RunID}} {
		switch {
		case field.own == "" || *field.given == field.own:
		case *field.given == "":
			*field.given = field.own
		default:
			return scope, forbidden("use memories of this scope")
		}
	}
	return scope, nil
}

// selected applies the token to a scope that selects memories. If the token prescribes the user,
// "all users" means this one.
func (p *part) selected(scope api.MemoryScope, allUsers bool) (api.MemoryScope, bool, error) {
	narrowed, err := p.narrow(scope)
	return narrowed, allUsers && (narrowed.UserID == "" || scope.UserID != ""), err
}

func forbidden(what string) error {
	return &Denial{Forbidden, "the token does not permit to " + what}
}

// MemoryScope returns the scope of a request, with the fields that the caller's token prescribes.
func (c *Caller) MemoryScope(collection string, scope api.MemoryScope) (api.MemoryScope, error) {
	if c.May(Read, collection) {
		return scope, nil
	}
	return c.memoriesOf(collection).narrow(scope)
}

// MayCreate reports whether a write of the caller may create its missing collection. Writers may
// create only the default ones, so that an old token does not bring a deleted collection back.
func (c *Caller) MayCreate(name string) bool {
	collection, _, _ := api.SplitTenant(name)
	return c.May(Manage, name) || collection == api.DefaultMemoryCollection || collection == api.DefaultDocumentCollection
}

// NewMemories checks memories that the caller wants to write to a collection, and completes their
// scopes. It is for writes that do not use the result of the method Memories.
func (c *Caller) NewMemories(ctx context.Context, all MemoryStore, collection string,
	memories []api.Memory) ([]api.Memory, error) {
	own, ok := c.Memories(all, collection).(*ownMemories)
	if !ok {
		return memories, nil
	}
	return own.toStore(ctx, collection, memories)
}

// ownMemories gives access to the memories of one scope. It embeds no interface, so each new method
// of backend.Memories must be written here, with its own check.
type ownMemories struct {
	all        MemoryStore
	collection string
	own        *part
	author     string // the subject of the token; may be empty
}

var _ backend.Memories = (*ownMemories)(nil)

// check refuses requests that the token does not permit, and those for another collection.
func (o *ownMemories) check(collection string, needed Permission) error {
	if collection != o.collection || !o.own.may(needed) {
		return forbidden(needed.String() + " these memories")
	}
	return nil
}

func (o *ownMemories) StoreMemories(ctx context.Context, name string, memories []api.Memory,
	dedup *api.MemoryDedup, w api.WriteOptions) ([]api.MemoryResult, error) {
	memories, err := o.toStore(ctx, name, memories)
	if err != nil {
		return nil, err
	}
	if w.IdempotencyKey != "" {
		// The ids of new memories are derived from the key. So add the scope to the key. Otherwise
		// a caller could choose a key that results in the id of a memory in another scope.
		key := sha256.Sum256(fmt.Appendf(nil, "%q %s", o.own.Scope.Keys(), w.IdempotencyKey))
		w.IdempotencyKey = hex.EncodeToString(key[:])
	}
	return o.all.StoreMemories(ctx, name, memories, dedup, w)
}

// toStore returns the memories with their full scopes and their author. It refuses memories with
// ids, because the response would tell which ids other scopes have. It also refuses another author
// and a source task, because readers rely on these fields. A completion sets its own task later.
func (o *ownMemories) toStore(ctx context.Context, name string, memories []api.Memory) ([]api.Memory, error) {
	if err := o.check(name, Write); err != nil {
		return nil, err
	}
	memories = slices.Clone(memories)
	for i := range memories {
		m := &memories[i]
		if m.ID != nil {
			return nil, forbidden("choose the ids of memories, leave id out")
		}
		if m.Author != "" && m.Author != o.author {
			return nil, forbidden("name another author than its subject, leave author out")
		}
		if m.SourceTask != "" {
			return nil, forbidden("name the source of memories, leave source_task_id out: completing a task sets it")
		}
		var metadata map[string]json.RawMessage
		if json.Unmarshal(m.Metadata, &metadata) == nil && metadata["overrides"] != nil { // it may name a memory of a wider scope
			return nil, forbidden("override memories, leave metadata.overrides out")
		}
		if err := o.checkSources(ctx, m.Sources); err != nil {
			return nil, err
		}
		m.Author = o.author
		if m.Supersedes != nil {
			old, err := o.find(ctx, []api.PointID{*m.Supersedes})
			if err != nil {
				return nil, err
			}
			if len(old) == 0 {
				return nil, api.Errorf(api.KindUnprocessable,
					"supersedes: there is no memory %s, perhaps it has expired", *m.Supersedes)
			}
			if m.Scope == (api.MemoryScope{}) {
				m.Scope = old[0].Scope
			}
		}
		var err error
		if m.Scope, err = o.own.narrow(m.Scope); err != nil {
			return nil, err
		}
	}
	return memories, nil
}

// checkSources refuses sources outside of the token's scope, because a fact stands in for its
// sources in the contexts of others.
func (o *ownMemories) checkSources(ctx context.Context, sources []api.PointID) error {
	if len(sources) == 0 {
		return nil
	}
	found, err := o.find(ctx, sources)
	if err != nil {
		return err
	}
	for _, id := range sources {
		if !slices.ContainsFunc(found, func(m api.Memory) bool { return *m.ID == id }) {
			return forbidden("name sources outside of its scope")
		}
	}
	return nil
}

// find returns the memories with the given ids, except memories outside of the token's scope.
func (o *ownMemories) find(ctx context.Context, ids []api.PointID) ([]api.Memory, error) {
	records, err := o.all.Retrieve(ctx, o.collection, api.RetrieveRequest{IDs: ids, Select: api.Selection{Payload: true, Include: []string{"scope", "kind"}}})
	if err != nil {
		return nil, err
	}
	var found []api.Memory
	for i := range records {
		if m, ok := o.read(&records[i]); ok {
			found = append(found, m)
		}
	}
	return found, nil
}

// read returns the memory in a record, or false if the record is not a memory or does not belong to
// the token's scope.
func (o *ownMemories) read(r *api.Record) (m api.Memory, ok bool) {
	m, err := api.ParseMemory(r.Payload)
	if err != nil || m.Kind == "" {
		return m, false
	}
	m.ID = &r.ID
	own := o.own.Scope.Keys()
	for i, key := range m.Scope.Keys() {
		if own[i].Value != "" && own[i].Value != key.Value {
			return m, false
		}
	}
	return m, true
}

func (o *ownMemories) SearchMemories(ctx context.Context, name string, q api.MemoryQuery) ([]backend.MemoryHit, error) {
	needed := Read
	if q.Touch {
		needed = Write
	}
	err := o.check(name, needed)
	if err == nil {
		q.Scope, q.AllUsers, err = o.own.selected(q.Scope, q.AllUsers)
	}
	if err != nil {
		return nil, err
	}
	return o.all.SearchMemories(ctx, name, q)
}

func (o *ownMemories) ListMemories(ctx context.Context, name string, l api.MemoryList) (backend.MemoryPage, error) {
	err := o.check(name, Read)
	if err == nil {
		l.Scope, l.AllUsers, err = o.own.selected(l.Scope, l.AllUsers)
	}
	if err != nil {
		return backend.MemoryPage{}, err
	}
	return o.all.ListMemories(ctx, name, l)
}

// MemoryHistory leaves out the memories of other scopes. A client that may write points could have
// linked memories of different scopes.
func (o *ownMemories) MemoryHistory(ctx context.Context, name string, id api.PointID) ([]api.Record, error) {
	if err := o.check(name, Read); err != nil {
		return nil, err
	}
	if found, err := o.find(ctx, []api.PointID{id}); err != nil || len(found) == 0 {
		return nil, err
	}
	records, err := o.all.MemoryHistory(ctx, name, id)
	return slices.DeleteFunc(records, func(r api.Record) bool {
		_, ok := o.read(&r)
		return !ok
	}), err
}

func (o *ownMemories) TouchMemories(ctx context.Context, name string, ids []api.PointID) (int, error) {
	return o.change(ctx, name, ids, func(ids []api.PointID) (int, error) { return o.all.TouchMemories(ctx, name, ids) })
}

func (o *ownMemories) PinMemories(ctx context.Context, name string, ids []api.PointID, pinned bool) (int, error) {
	return o.change(ctx, name, ids,
		func(ids []api.PointID) (int, error) { return o.all.PinMemories(ctx, name, ids, pinned) })
}

// change calls f with the ids of the memories that belong to the token's scope. It leaves out the
// other ids. Between the check and the call of f, an id cannot move to another scope, because the
// server never gives the same id to two memories.
func (o *ownMemories) change(ctx context.Context, name string, ids []api.PointID,
	f func(ids []api.PointID) (int, error)) (int, error) {
	if err := o.check(name, Write); err != nil {
		return 0, err
	}
	if len(ids) == 0 || len(ids) > api.MaxBatchPoints {
		return f(ids) // which refuses an empty list or one that is too long
	}
	found, err := o.find(ctx, ids)
	if err != nil || len(found) == 0 {
		return 0, err
	}
	own := make([]api.PointID, len(found))
	for i := range found {
		own[i] = *found[i].ID
	}
	return f(own)
}

func (o *ownMemories) ForgetMemories(ctx context.Context, name string, s api.MemorySelector) (int, error) {
	if err := o.check(name, Write); err != nil {
		return 0, err
	}
	if err := s.Check(); err != nil { // otherwise an empty selector would select the whole scope
		return 0, err
	}
	var err error
	if s.Scope, s.AllUsers, err = o.own.selected(s.Scope, s.AllUsers); err != nil {
		return 0, err
	}
	return o.all.ForgetMemories(ctx, name, s)
}
