package engine

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/engine/internal/shard"
	"github.com/vectord/vectord/engine/internal/vectorindex"
	"github.com/vectord/vectord/internal/payload"
	"github.com/vectord/vectord/storage"
)

// A collection changes the model of a vector name in these steps:
//
//  1. It gets hidden vectors, which are stored and indexed as if they had another name.
//  2. The leader embeds the text of each point that has an old vector and no hidden one (see
//     backfiller). Writes bring their hidden vectors themselves (see modelchange_writes.go).
//  3. The leader verifies a sample of the hidden vectors. Then one command gives them the name and
//     drops the old ones. Apply refuses it if a point lacks its hidden vector.
//  4. The leader embeds the passages of long memories again. A payload holds the passages of only
//     one model, so this comes last. Searches ignore passages of another model. Imported
//     memories, which have no passages, get only this step (see recordModel.Passages).
//
// A distributed collection takes the same steps in the DB of each shard, but all of them switch
// together (see modelchange_shards.go).
//
// Invariant: a hidden vector is never older than the text and the old vector of its point. A write
// that changes one of them brings a new hidden vector, or Apply deletes the present one. So the
// points themselves show the remaining work, and a new leader needs no other record.

type (
	// beginModelChange is the command that adds the hidden vectors. Apply chooses Next.Number.
	beginModelChange struct {
		Collection uint32        `json:"collection"`
		Name       string        `json:"name"`
		Next       api.NextModel `json:"next"`
	}

	// stepModelChange is the command for the further steps. It is refused unless Number is that of
	// the hidden vectors, or 0 after the switch.
	stepModelChange struct {
		Collection uint32 `json:"collection"`
		Number     uint16 `json:"number"`
		Step       string `json:"step"`
		StaleAt    uint64 `json:"stale_at,omitempty"` // stepFinish: as of the beginning of the leader's pass
		Revision   uint64 `json:"revision,omitempty"` // that the collection must have; 0: any

		catalog.ModelTrouble // stepReport
	}

	// storeEmbedded is the command that stores results of the backfiller in one shard.
	storeEmbedded struct {
		Collection uint32           `json:"collection"`
		Shard      uint32           `json:"shard"`
		Number     uint16           `json:"number"` // of the vectors whose model has made the results
		Points     []shard.Embedded `json:"points"`
	}
)

// The values of stepModelChange.Step.
const (
	stepReport = "report"
	stepCancel = "cancel"
	stepSwitch = "switch"
	stepFinish = "finish"
	stepStall  = "stall" // sets ModelSwitches.Stalled to the problem, and needs no running change

	// Only distributed collections have these steps.
	stepReady = "ready" // in the DB of a shard, in place of stepSwitch
	stepSeal  = "seal"
	stepOpen  = "open"

	stepSetAside = "set_aside" // see modelchange_tenants.go
)

// errOvertaken is the refusal for a command of a change whose state is another one now.
var errOvertaken = api.Errorf(api.KindConflict, "the change of the model has moved on")

func errChangingModel(col *catalog.Collection) error {
	return api.Errorf(api.KindConflict, "the model of `%s` is changing: wait, or cancel that change", col.Name)
}

// ChangeModel begins to embed the texts of a collection again. It needs only the new model. If the
// same change is running already, it does nothing.
func (co *Coordinator) ChangeModel(ctx context.Context, name string, c api.ModelChange) error {
	col, err := co.catalog.Resolve(name)
	if err != nil {
		return err
	}
	field := cmp.Or(c.TextField, "text")
	_, err = payload.ParsePath(field)
	if err = cmp.Or(c.Check(), err); err != nil {
		return err
	}
	if c.KeepVectors {
		return co.keepVectors(ctx, col, c)
	}
	if err := canChangeModel(col, c.Using); err != nil {
		return err
	}
	if col.Distributed && co.fanout.shards == nil {
		return api.Errorf(api.KindUnsupported, "`%s` is distributed, and this server is not in a cluster", col.Name)
	}
	e, err := co.reader.Models.Named(c.Model)
	if err != nil {
		return err
	}
	next := api.NextModel{Size: e.Dim(), Model: e.Name(), TokensMax: e.TokensMax(), TextField: field}
	if next.Fingerprint, err = e.Fingerprint(ctx, true); err != nil {
		return fmt.Errorf("model %q: %w", e.Name(), err)
	}
	if err := col.SpecOf(col.Numbers[c.Using]).CheckModel(e.Name(), next.Fingerprint); err != nil {
		return err
	}
	return proposeCatalog(ctx, co.db, commands.KindBeginModelChange, beginModelChange{col.ID, c.Using, next})
}

// canChangeModel returns an error if the model of a vector name cannot change.
func canChangeModel(col *catalog.Collection, name string) error {
	switch _, err := denseSpec(col, name); {
	case err != nil:
		return err
	case col.Resharding != nil:
		return api.Errorf(api.KindConflict, "`%s` is being copied to new shards: wait, or abort that change", col.Name)
	case col.NextNumber >= math.MaxUint16-1:
		return api.Errorf(api.KindInvalid, "the collection has had %d vector names, the maximum", col.NextNumber)
	}
	return nil
}

// denseSpec returns the spec of a vector name, or an error if its vectors cannot have a model.
func denseSpec(col *catalog.Collection, name string) (*vectorindex.Spec, error) {
	spec, err := col.Spec(name)
	if err == nil && spec.Kind != api.DenseVector {
		return nil, api.Errorf(api.KindUnsupported, "using: only dense vectors have a model, and %q has a %s", name, spec.Kind)
	}
	return spec, err
}

// CancelModelChange deletes the vectors of the next model. It returns false if there are none,
// because no change has begun, or the collection has switched.
func (co *Coordinator) CancelModelChange(ctx context.Context, name string) (canceled bool, err error) {
	col, err := co.catalog.Resolve(name)
	if err != nil || col.Change == nil {
		return false, err
	}
	err = proposeCatalog(ctx, co.db, commands.KindStepModelChange,
		stepModelChange{Collection: col.ID, Number: col.Change.To.Number, Step: stepCancel})
	if err != nil && api.KindOf(err) == api.KindConflict {
		return false, nil
	}
	return err == nil, err
}

// describeModelChange adds the progress of a change to info. The DB of a shard does not know
// whether points without a text are a problem. For a tenant, describeOwnWithoutText decides that.
func describeModelChange(col *catalog.Collection, info *api.CollectionInfo, ofShard bool) {
	if !col.ChangingModel() {
		return
	}
	p := &api.ModelChangeProgress{Switched: col.Change == nil, WithoutText: col.Switches.WithoutText}
	var from, to uint16
	if c := col.Change; c != nil {
		p.Model, p.Using, from, to = c.To.Model, c.From.Name, c.From.Number, c.To.Number
	} else if specs := labeledSpecs(col); len(specs) > 0 {
		p.Model, p.Using, from, to = specs[0].Model, specs[0].Name, specs[0].Number, specs[0].Number
	} else {
		return
	}
	for _, s := range col.Shards {
		lacking, points := s.Fields.Lacking(from, to)
		p.Points, p.Embedded = p.Points+points, p.Embedded+points-int(lacking.GetCardinality())
	}
	info.ModelChange = p

	undecided := p.WithoutText > 0 && (ofShard || col.Tenant != "")
	if col.Switches.Problem != "" && !undecided {
		info.Status, info.Problem = api.StatusRed, col.Switches.Problem
	} else if info.Status == api.StatusGreen {
		info.Status = api.StatusYellow
	}
}

// labeledSpecs returns the specs whose passages the leader embeds. Specs whose model has changed
// come first, the latest in front. The others have imported memories.
func labeledSpecs(col *catalog.Collection) (specs []*vectorindex.Spec) {
	for _, name := range slices.Backward(append(slices.Sorted(maps.Keys(col.Numbers)), col.Switches.Names...)) {
		if spec, err := col.Spec(name); err == nil && col.Config.Params.Vectors[name].Label != "" && !slices.Contains(specs, spec) {
			specs = append(specs, spec)
		}
	}
	return specs
}

func (a *Applier) beginModelChange(c beginModelChange) (refusal, err error) {
	col := a.db.catalog.Get(c.Collection)
	if col == nil {
		return errCollectionGone, nil
	}
	if refusal := canChangeModel(col, c.Name); refusal != nil {
		return refusal, nil
	}
	v := col.Config.Params.Vectors[c.Name]
	if col.Change != nil {
		if v.Next != nil && v.Next.Model == c.Next.Model && v.Next.TextField == c.Next.TextField {
			return nil, nil
		}
		return errChangingModel(col), nil
	}
	changed := *col
	v.Next, c.Next.Number = &c.Next, changed.NextNumber
	changed.NextNumber++
	changed.Switches.ModelTrouble, changed.Switches.SetsAside = catalog.ModelTrouble{}, false
	if err := a.setVectorParams(&changed, c.Name, v); err != nil {
		return nil, err
	}
	for _, s := range changed.Shards {
		s.AddName(changed.Change.To)
	}
	a.changed = append(a.changed, &changed)
	return nil, nil
}

func (a *Applier) stepModelChange(c stepModelChange) (refusal, err error) {
	col := a.db.catalog.Get(c.Collection)
	if col == nil {
		return errCollectionGone, nil
	}
	changed := *col
	if c.Step == stepStall {
		changed.Switches.Stalled = c.Problem
		a.db.catalog.Put(&changed)
		return nil, a.putCollection(&changed)
	}
	if !col.ChangingModel() || c.Number != hiddenNumber(col) || c.Revision != 0 && c.Revision != col.Revision {
		return errOvertaken, nil
	}
	changed.Switches.ModelTrouble = c.ModelTrouble
	switch {
	case c.Step == stepCancel && col.Change != nil:
		return nil, a.cancelModelChange(&changed)
	case c.Step == stepSwitch && a.canSwitch(col) && col.Distributed == col.Switches.Sealed:
		return nil, a.switchModel(&changed)
	case c.Step == stepReady && a.canSwitch(col):
		changed.Switches.Ready = col.Revision
	case (c.Step == stepSeal || c.Step == stepOpen) && col.Change != nil && col.Distributed:
		changed.Switches.Sealed = c.Step == stepSeal
	case c.Step == stepSetAside && col.Change != nil && col.Distributed:
		changed.Switches.SetsAside = true
	case c.Step == stepFinish && c.StaleAt == col.Switches.StaleAt:
		changed.Switches.StaleAt = 0
	case c.Step != stepReport:
		return errOvertaken, nil
	}
	a.db.catalog.Put(&changed)
	return nil, a.putCollection(&changed)
}

// hiddenNumber returns the number of the hidden vectors, or 0 if there are none.
func hiddenNumber(col *catalog.Collection) uint16 {
	if col.Change == nil {
		return 0
	}
	return col.Change.To.Number
}

func (a *Applier) cancelModelChange(changed *catalog.Collection) error {
	c := changed.Change
	v := changed.Config.Params.Vectors[c.From.Name]
	v.Next, changed.Switches.Sealed = nil, false
	if err := a.setVectorParams(changed, c.From.Name, v); err != nil {
		return err
	}
	for _, s := range changed.Shards {
		a.batch.DropVectors(storage.VectorSet{Shard: s.ID, Number: c.To.Number})
		a.release = append(a.release, s.DropName(c.To.Number))
	}
	return nil
}

// canSwitch reports whether all points in this DB have their hidden vectors. Pending writes must
// have ended too, because they know vectors by their numbers.
func (a *Applier) canSwitch(col *catalog.Collection) bool {
	return col.Change != nil && len(pendingOf(a.db.pending.applied, col.ID)) == 0 &&
		!slices.ContainsFunc(col.Shards, func(s *shard.Shard) bool { return !a.changes.AllEmbedded(s, col.Change) })
}

// switchModel lets the hidden vectors replace the old ones.
func (a *Applier) switchModel(changed *catalog.Collection) error {
	c := changed.Change
	v := changed.Config.Params.Vectors[c.From.Name]
	v.Size, v.Model, v.TokensMax, v.Fingerprint, v.Next = c.To.Dim, c.To.Model, c.To.TokensMax, c.To.Fingerprint, nil
	v.Label = fmt.Sprintf("%s@%016x", v.Model, xxh3.Hash(v.Fingerprint))
	config, numbers := changed.Config, maps.Clone(changed.Numbers)
	config.Params.Vectors = maps.Clone(config.Params.Vectors)
	config.Params.Vectors[c.From.Name], numbers[c.From.Name] = v, c.To.Number
	if changed.NextNumber < math.MaxUint16 {
		changed.NextNumber++ // cached filters notice new numbers by this counter
	}
	changed.Switches.Names = append(slices.Clip(changed.Switches.Names), c.From.Name)
	changed.Switches.StaleAt, changed.Switches.Sealed = a.entry.Index, false
	if err := a.reshape(changed, config, numbers); err != nil {
		return err
	}
	a.db.catalog.Put(changed)
	for _, s := range changed.Shards {
		a.batch.DropVectors(storage.VectorSet{Shard: s.ID, Number: c.From.Number})
		a.release = append(a.release, s.ReplaceName(c.From.Number))
	}
	a.changed = append(a.changed, changed)
	return nil
}

// storeEmbedded applies a storeEmbedded command, and returns how many of its points have fitted.
func (a *Applier) storeEmbedded(c storeEmbedded) (done any, refusal, err error) {
	col := a.db.catalog.Get(c.Collection)
	if col == nil || col.Distributed || col.Around(c.Shard) == nil {
		return nil, errOvertaken, nil
	}
	// Vectors from a former leader may arrive after the switch. A sealed shard still needs its last
	// hidden vectors.
	spec := col.SpecOf(c.Number)
	if spec == nil || col.Sealed() && !spec.Hidden || slices.ContainsFunc(c.Points, func(e shard.Embedded) bool {
		return !e.Waited && (!col.ChangingModel() || (e.Vector != nil || e.SetAside) != spec.Hidden)
	}) {
		return nil, errOvertaken, nil
	}
	s, err := a.entryShard(col, c.Shard)
	if err != nil {
		return nil, nil, err
	}
	w := a.writer(col, s)
	w.TermsMax = math.MaxInt // the points have these terms already
	if done, refusal, err = w.StoreEmbedded(spec, c.Points); err != nil {
		return nil, nil, err
	} else if refusal != nil {
		shard.Undo(w)
		return nil, refusal, nil
	}
	return done, nil, a.finish(w)
}
