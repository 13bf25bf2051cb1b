package engine

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/engine/catalog"
	"github.com/vectord/vectord/engine/commands"
	"github.com/vectord/vectord/engine/fields"
	"github.com/vectord/vectord/engine/shard"
	"github.com/vectord/vectord/internal/requests"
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
func (db *DB) CreateFieldIndex(ctx context.Context, name, fieldName string, schema vectord.FieldSchema,
	wait bool) (vectord.UpdateResult, error) {
	col, err := db.catalog.Resolve(name)
	if err != nil {
		return vectord.UpdateResult{}, err
	}
	if err := checkField(fieldName, schema); err != nil {
		return vectord.UpdateResult{}, err
	}
	if err := cmp.Or(col.Strict().NewIndex(fieldName), db.budget.Admit()); err != nil {
		return vectord.UpdateResult{}, err
	}
	c := createField{Collection: col.Name, Name: fieldName, Schema: schema}
	result, err := db.proposeField(ctx, col, commands.KindCreateField, c)
	if err != nil {
		return vectord.UpdateResult{}, err
	}
	ctx = requests.RequireShards(ctx)
	result.Pending, err = db.writeTo(col, "", 0).AwaitField(ctx, fieldName, schema, wait)
	return result, err
}

// checkField returns an error if an index cannot have this name or this schema.
func checkField(name string, schema vectord.FieldSchema) error {
	if err := vectord.CheckFieldName(name); err != nil {
		return err
	}
	if !schema.Type.Valid() {
		return vectord.Errorf(vectord.KindInvalid, "field_schema: unknown type %q", schema.Type)
	}
	_, err := fields.NewSpec(fields.Meta{Name: name, Schema: schema})
	return err
}

// DeleteFieldIndex removes the payload index on a field, if it exists.
func (db *DB) DeleteFieldIndex(ctx context.Context, name, fieldName string) (vectord.UpdateResult, error) {
	col, err := db.catalog.Resolve(name)
	if err != nil {
		return vectord.UpdateResult{}, err
	}
	if err := vectord.CheckFieldName(fieldName); err != nil {
		return vectord.UpdateResult{}, err
	}
	return db.proposeField(ctx, col, commands.KindDeleteField, deleteField{Collection: col.Name, Name: fieldName})
}

// proposeField proposes a command that changes the payload indexes or the vector names of a
// collection.
func (db *DB) proposeField(ctx context.Context, col *catalog.Collection, kind commands.Kind,
	body any) (vectord.UpdateResult, error) {
	command, err := commands.Encode(kind, body)
	if err != nil {
		return vectord.UpdateResult{}, err
	}
	r, err := steadily(ctx, db, func() (vectord.Result, error) {
		r, err := db.log.Propose(ctx, catalog.MetaGroup, command)
		if err == nil {
			err = r.Err
		}
		return r, err
	})
	if err == nil {
		err = db.settle(ctx, col.Name)
	}
	return vectord.UpdateResult{OperationID: r.Index}, err
}

// awaitField reports whether the index is still being built. If wait is set, it first waits until
// the index is ready or ctx ends. If the index was dropped, awaitField returns false.
func (db *DB) awaitField(ctx context.Context, collection uint32, name string, wait bool) (pending bool, err error) {
	for {
		changed := db.fieldChanges.next()
		col := db.catalog.Get(collection)
		if col == nil {
			return false, nil
		}
		d := col.Fields.ByName(name)
		if d == nil || col.AllReady(d.Number) {
			return false, nil
		}
		if d.Problem != "" {
			return false, vectord.Errorf(vectord.KindTooLarge, "%s", d.Problem)
		}
		if !wait {
			return true, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return true, nil
		case <-db.stop.Done():
			return true, nil
		}
	}
}

// broadcast wakes all goroutines that wait for the next event of one kind.
type broadcast struct {
	mu sync.Mutex // guards ch
	ch chan struct{}
}

// next returns a channel that the next event closes.
func (b *broadcast) next() <-chan struct{} {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.ch == nil {
		b.ch = make(chan struct{})
	}
	return b.ch
}

func (b *broadcast) send() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.ch != nil {
		close(b.ch)
		b.ch = nil
	}
}

// buildFields adds the existing points to indexes that are not ready, until the DB closes. In a
// cluster only the leader does this. If a proposal fails, buildFields tries again after at most
// maintenanceInterval.
func (db *DB) buildFields() {
	defer db.background.Done()
	for {
		changed := db.fieldChanges.next()
		for _, col := range db.catalog.Building() {
			for _, d := range col.Fields {
				if d.Ready || d.Problem != "" || !db.leading.Load() {
					continue
				}
				if err := db.buildField(col, d); err != nil && db.stop.Err() == nil {
					db.logger.Warn("building a payload index failed and will be tried again",
						"collection", col.Name, "field", d.Name, "error", err)
				}
			}
		}
		select {
		case <-changed:
		case <-db.fieldTick:
		case <-db.stop.Done():
			return
		}
	}
}

func (db *DB) buildField(col *catalog.Collection, d *fields.Spec) error {
	for _, s := range col.Shards {
		for from, more := uint32(0), true; more; {
			command, err := commands.Encode(commands.KindFillField,
				fillField{Collection: col.ID, Shard: s.ID, Number: d.Number, From: from})
			if err != nil {
				return err
			}
			r, err := db.log.Propose(db.stop, s.Group, command)
			if err == nil {
				err = r.Err
			}
			if err != nil {
				return err
			}
			done, _ := r.Value.(filled)
			from, more = done.next, done.more
		}
	}
	return db.proposeCatalog(db.stop, commands.KindFieldReady, fieldReady{Collection: col.ID, Number: d.Number})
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
	def, refusal := fields.NewSpec(fields.Meta{Name: c.Name, Schema: c.Schema})
	if refusal != nil {
		return nil, refusal, nil
	}
	var replaced *fields.Spec
	changed := *col
	changed.Fields = nil
	for _, d := range col.Fields {
		switch {
		case d.Name == def.Name && d.Schema.Equal(def.Schema):
			return nil, nil, nil
		case d.Name == def.Name:
			replaced = d
		case d.Key == def.Key:
			return nil, vectord.Errorf(vectord.KindInvalid,
				"field_name: %q is the path of the index on %q in another spelling", c.Name, d.Name), nil
		default:
			changed.Fields = append(changed.Fields, d)
		}
	}
	switch {
	case len(changed.Fields) >= vectord.MaxFieldIndexes:
		refusal = vectord.Errorf(vectord.KindInvalid,
			"the collection has %d payload indexes, which is the most", len(changed.Fields))
	case changed.NextField >= fieldsMax:
		refusal = vectord.Errorf(vectord.KindInvalid,
			"the collection has had %d payload indexes, which is the most", fieldsMax)
	}
	before := a.batch.Savepoint()
	if replaced != nil && (refusal == nil || a.db.Version() < cleanupVersion) {
		a.dropPostings(col, replaced)
	}
	if refusal != nil {
		return nil, refusal, nil
	}
	def.Number = uint16(changed.NextField)
	changed.NextField++
	changed.Fields = append(changed.Fields, def)
	if a.db.untrusted {
		def.Ready = true
		if refusal, err := a.fillAll(&changed, def); refusal != nil || err != nil {
			a.batch.Rollback(before)
			return nil, refusal, err
		}
	}
	return nil, nil, a.putFields(&changed)
}

// fillAll adds all points to a new index at once, while other writes wait. It is for logs with
// malicious members: one of them could otherwise report too early that the index is complete.
func (a *Applier) fillAll(col *catalog.Collection, def *fields.Spec) (refusal, err error) {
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

// renewFields rebuilds the payload indexes whose terms older programs wrote in another form. It
// runs when termsVersion becomes active, that is, when no node runs such a program any more.
func (a *Applier) renewFields() error {
	for _, col := range a.db.catalog.All() {
		changed := *col
		changed.Fields = slices.Clone(col.Fields)
		for i, d := range changed.Fields {
			if col.Placement != nil || !d.TermsChanged() || changed.NextField >= fieldsMax {
				continue
			}
			a.dropPostings(col, d)
			renewed := *d
			renewed.Number, renewed.Ready = uint16(changed.NextField), false
			changed.NextField++
			changed.Fields[i] = &renewed
		}
		if changed.NextField == col.NextField {
			continue
		}
		if err := a.putFields(&changed); err != nil {
			return err
		}
	}
	return nil
}

func (a *Applier) dropPostings(col *catalog.Collection, d *fields.Spec) {
	for _, s := range col.Shards {
		a.batch.DropPostings(s.ID, d.Number)
	}
}

// putFields updates the catalog after the payload indexes of a collection have changed.
func (a *Applier) putFields(changed *catalog.Collection) error {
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
	return nil, nil, a.putFields(&changed)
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
	next, more, refusal, err := w.FillField(def, c.From)
	if refusal != nil {
		shard.Undo(w)
	}
	if errors.Is(refusal, fields.ErrTooManyTerms) { // another attempt would fail in the same way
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
	if old == nil || old.Ready {
		return nil, nil
	}
	ready := *old
	ready.Ready, ready.Problem = true, ""
	return nil, a.replaceField(col, &ready)
}

// replaceField replaces the payload index that has the same number as def.
func (a *Applier) replaceField(col *catalog.Collection, def *fields.Spec) error {
	changed := *col
	changed.Fields = slices.Clone(col.Fields)
	changed.Fields[slices.Index(col.Fields, col.Fields.ByNumber(def.Number))] = def
	return a.putFields(&changed)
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
	a.db.fieldChanges.send()
}

// decodeInto decodes the JSON body of a command.
func decodeInto[T any](body []byte) (c T, err error) {
	err = json.Unmarshal(body, &c)
	return c, err
}
