package engine

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/engine/internal/payloadindex"
	"github.com/vectord/vectord/engine/internal/shard"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/text"
	"github.com/vectord/vectord/storage"
)

type (
	createField = commands.CreateField
	deleteField = commands.DeleteField
)

// fillField is the command that adds existing points to an index. It starts at slot From and adds
// as many points as fit in one command.
type fillField struct {
	Collection uint32 `json:"collection"`
	Shard      uint32 `json:"shard"`
	Number     uint16 `json:"number"`
	From       uint32 `json:"from"`
}

// filled is the result of a fillField: whether there are more points, and the slot to continue
// from.
type filled struct {
	next uint32
	more bool
}

// fieldReady marks an index as complete.
type fieldReady struct {
	Collection uint32 `json:"collection"`
	Number     uint16 `json:"number"`
}

// fieldsMax is how many indexes a collection can have over its lifetime. The number of an index is
// never reused, so the rows of a dropped index cannot be mistaken for rows of a later index.
const fieldsMax = 1 << 16

// CreateFieldIndex creates a payload index. If the field already has an index with another schema,
// the new index replaces it. From then on, writes maintain the new index. Existing points are added
// in the background. If wait is set, CreateFieldIndex returns when all points are in the index. If
// ctx ends before that, it returns a pending result.
func (co *Coordinator) CreateFieldIndex(ctx context.Context, name, fieldName string, schema api.FieldSchema,
	wait bool) (api.UpdateResult, error) {
	col, err := co.catalog.Resolve(name)
	if err != nil {
		return api.UpdateResult{}, err
	}
	if err := checkField(fieldName, schema); err != nil {
		return api.UpdateResult{}, err
	}

	c := newCreateField(col.Name, fieldName, schema)
	c.Strict = !reqctx.Unrestricted(ctx)
	c.Optional = reqctx.OptionalIndex(ctx)
	result, err := co.proposeField(ctx, col, commands.KindCreateField, c)
	if err != nil {
		return api.UpdateResult{}, err
	}

	col = cmp.Or(co.catalog.Get(col.ID), col) // it may have been spread meanwhile
	result.Pending, err = co.fanout.writeTo(col, writeRequest{}).AwaitField(reqctx.RequireShards(ctx), fieldName, wait)
	if co.catalog.Get(col.ID) == nil { // it was deleted after it got the index
		return api.UpdateResult{OperationID: result.OperationID}, nil
	}
	return result, err
}

func newCreateField(collection, name string, schema api.FieldSchema) createField {
	return createField{Collection: collection, Name: name, Schema: schema, TokensVersion: text.TokensVersion}
}

// checkField returns an error if an index cannot have this name or this schema.
func checkField(name string, schema api.FieldSchema) error {
	if err := api.CheckFieldName(name); err != nil {
		return err
	}
	if !schema.Type.Valid() {
		return api.Errorf(api.KindInvalid, "field_schema: unknown type %q", schema.Type)
	}
	_, err := payloadindex.Define(name, schema, text.TokensVersion)
	return err
}

// DeleteFieldIndex removes the payload index on a field, if it exists.
func (co *Coordinator) DeleteFieldIndex(ctx context.Context, name, fieldName string) (api.UpdateResult, error) {
	col, err := co.catalog.Resolve(name)
	if err != nil {
		return api.UpdateResult{}, err
	}
	if err := api.CheckFieldName(fieldName); err != nil {
		return api.UpdateResult{}, err
	}
	return co.proposeField(ctx, col, commands.KindDeleteField, deleteField{Collection: col.Name, Name: fieldName})
}

// proposeField proposes a command that changes the payload indexes or the vector names of a
// collection, and waits until all shards have the change.
func (co *Coordinator) proposeField(ctx context.Context, col *catalog.Collection, kind commands.Kind,
	body any) (api.UpdateResult, error) {
	r, err := retry(ctx, co.fanout, func() (logentry.Result, error) {
		return proposeJSON(ctx, co.db, catalog.MetaGroup, kind, body)
	})
	if err == nil {
		err = co.fanout.settle(ctx, col.Name)
	}
	return api.UpdateResult{OperationID: r.Index}, err
}

// createField applies the createField command.
func (a *Applier) createField(c createField) (value any, refusal, err error) {
	col := a.db.catalog.Collections[c.Collection]
	if col == nil {
		return nil, catalog.NoCollection(c.Collection), nil
	}
	if refusal := changeable(col, false); refusal != nil {
		return nil, refusal, nil
	}

	if c.Optional && !wantsIndex(col, c) {
		return nil, nil, nil
	}
	if c.Strict {
		if refusal := col.Strict().NewIndex(c.Name); refusal != nil {
			return nil, refusal, nil
		}
	}

	def, refusal := payloadindex.Define(c.Name, c.Schema, c.TokensVersion)
	if refusal != nil {
		return nil, refusal, nil
	}

	old := col.Fields.ByName(c.Name)
	exists := old != nil && old.Schema.Equal(def.Schema)
	if exists && (!old.Stale || def.Stale) {
		return nil, nil, nil
	}
	if c.IfStale && !exists {
		return nil, nil, nil
	}

	var replaced *payloadindex.Spec
	changed := *col
	changed.Fields = nil
	for _, d := range col.Fields {
		switch {
		case d.Name == def.Name:
			replaced = d
		case d.Key == def.Key:
			return nil, api.Errorf(api.KindInvalid,
				"field_name: %q is the path of the index on %q in another spelling", c.Name, d.Name), nil
		default:
			changed.Fields = append(changed.Fields, d)
		}
	}
	switch {
	case len(changed.Fields) >= api.MaxFieldIndexes:
		refusal = api.Errorf(api.KindInvalid,
			"the collection has %d payload indexes, which is the most", len(changed.Fields))
	case changed.NextField >= fieldsMax:
		refusal = api.Errorf(api.KindInvalid,
			"the collection has had %d payload indexes, which is the most", fieldsMax)
	}
	if refusal != nil {
		return nil, refusal, nil
	}

	// The first memory creates twelve indexes. Filling them would take two more commands each.
	if c.Optional && !def.Stale {
		if def.Ready, err = a.isEmpty(col); err != nil {
			return nil, nil, err
		}
	}

	before := a.batch.Savepoint()
	if replaced != nil {
		a.dropPostings(col, replaced)
	}
	def.Number = uint16(changed.NextField)
	changed.NextField++
	changed.Fields = append(changed.Fields, def)
	if a.db.untrusted && !def.Stale {
		def.Ready = true
		if refusal, err := a.fillAll(&changed, def); refusal != nil || err != nil {
			a.batch.Rollback(before)
			return nil, refusal, err
		}
	}
	return nil, nil, a.putChanged(&changed)
}

// isEmpty reports whether this log has all shards of a collection, and none has a point.
func (a *Applier) isEmpty(col *catalog.Collection) (empty bool, err error) {
	empty = len(col.Shards) == col.Width()
	for _, s := range col.Shards {
		err := a.batch.ScanSlotsFrom(s.ID, 0, func(uint32, storage.SlotRow) (more bool, err error) {
			empty = false
			return false, nil
		})
		if err != nil {
			return false, err
		}
	}
	return empty, nil
}

// wantsIndex reports whether a collection has room for an optional index, and no other index serves
// its purpose.
func wantsIndex(col *catalog.Collection, c createField) bool {
	indexed := col.Fields.ByName(c.Name) != nil
	hasRoom := indexed || len(col.Fields) < api.MaxFieldIndexes
	if c.Schema.IsTenant() {
		return hasRoom && !col.HasTenantField()
	}
	return hasRoom && !indexed
}

// fillAll adds all points to a new index at once, while other writes wait. It is for logs with
// malicious members: one of them could otherwise report too early that the index is complete.
func (a *Applier) fillAll(col *catalog.Collection, def *payloadindex.Spec) (refusal, err error) {
	var writers []*shard.Writer
	for _, s := range col.Shards {
		w := a.writer(col, s)
		writers = append(writers, w)
		for from, more := uint32(0), true; more; {
			if from, more, refusal, err = w.FillField(def, from); refusal != nil || err != nil {
				shard.Undo(writers...)
				return refusal, err
			}
		}
	}
	return nil, nil
}

func (a *Applier) dropPostings(col *catalog.Collection, d *payloadindex.Spec) {
	for _, s := range col.Shards {
		a.batch.DropPostings(s.ID, d.Number)
	}
}

// putChanged updates the catalog after the payload indexes or the shards of a collection have
// changed.
func (a *Applier) putChanged(changed *catalog.Collection) error {
	if err := a.putCollection(changed); err != nil {
		return err
	}
	a.db.catalog.Put(changed)
	a.reindexed = append(a.reindexed, changed.ID)
	return nil
}

func (a *Applier) deleteField(c deleteField) (value any, refusal, err error) {
	col := a.db.catalog.Collections[c.Collection]
	if col == nil {
		return nil, catalog.NoCollection(c.Collection), nil
	}
	if refusal := changeable(col, false); refusal != nil {
		return nil, refusal, nil
	}
	changed := *col
	changed.Fields = nil
	for _, d := range col.Fields {
		if d.Name == c.Name {
			a.dropPostings(col, d)
			continue
		}
		changed.Fields = append(changed.Fields, d)
	}
	if len(changed.Fields) == len(col.Fields) {
		return nil, nil, nil
	}
	return nil, nil, a.putChanged(&changed)
}

// fillField adds points to an index. If the index or the shard was dropped, there is nothing to do.
func (a *Applier) fillField(c fillField) (value any, refusal, err error) {
	col := a.db.catalog.Get(c.Collection)
	if col == nil {
		return filled{}, nil, nil
	}
	def, s := col.Fields.ByNumber(c.Number), col.Shard(c.Shard)
	if def == nil || s == nil {
		return filled{}, nil, nil
	}
	w := a.writer(col, s)
	if col.HasTenants() && def.Schema.Type != api.FieldText {
		// One tenant's point must not spoil the index for all. The size of a payload bounds its values.
		w.TermsMax = math.MaxInt
	}
	next, more, refusal, err := w.FillField(def, c.From)
	if refusal != nil {
		shard.Undo(w)
	}
	if errors.Is(refusal, payloadindex.ErrTooManyTerms) { // another attempt would fail in the same way
		failed := *def
		failed.Problem = fmt.Sprintf("the payload index on %q cannot be built, delete it: %v", def.Name, refusal)
		err = a.replaceField(col, &failed)
	}
	return filled{next, more}, refusal, err
}

func (a *Applier) fieldReady(c fieldReady) (refusal, err error) {
	col := a.db.catalog.Get(c.Collection)
	if col == nil {
		return nil, nil
	}
	old := col.Fields.ByNumber(c.Number)
	if old == nil || old.Ready || old.Stale {
		return nil, nil
	}
	ready := *old
	ready.Ready, ready.Problem = true, ""
	return nil, a.replaceField(col, &ready)
}

// replaceField replaces the payload index that has the same number as def.
func (a *Applier) replaceField(col *catalog.Collection, def *payloadindex.Spec) error {
	changed := *col
	changed.Fields = slices.Clone(col.Fields)
	changed.Fields[slices.Index(col.Fields, col.Fields.ByNumber(def.Number))] = def
	return a.putChanged(&changed)
}

// followFields creates and drops the same payload indexes in memory that the batch creates and
// drops in storage. It runs before the batch becomes visible.
func (a *Applier) followFields() {
	for _, id := range a.reindexed {
		if col := a.db.catalog.Get(id); col != nil {
			for _, s := range col.Shards {
				s.Fields.Follow(col.Fields)
			}
		}
	}
}

// releaseFields allows filters to use the payload indexes that are ready. It runs after the indexes
// in memory got all changes of the batch.
func (a *Applier) releaseFields() {
	if len(a.reindexed) == 0 {
		return
	}
	for _, id := range a.reindexed {
		if col := a.db.catalog.Get(id); col != nil {
			for _, s := range col.Shards {
				s.Fields.Release()
			}
		}
	}
	a.db.fields.changes.send()
}

// decodeInto decodes the JSON body of a command.
func decodeInto[T any](body []byte) (c T, err error) {
	err = json.Unmarshal(body, &c)
	return c, err
}
