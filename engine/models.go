package engine

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/engine/internal/memories"
	"github.com/vectord/vectord/engine/internal/query"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/engine/internal/vectorindex"
	"github.com/vectord/vectord/internal/effect"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/service"
)

// A collection knows its model by a fingerprint, which it gets before it stores its first text. It
// does not get one when it is created, because most collections never see a text, and measuring a
// model may have to download it. Each node compares its own models with the fingerprint, see
// schema.Models.For. Until then it examines the stored vectors, see query.Reader.SpecFor.

// recordModel is the command that gives a vector name its fingerprint.
type recordModel struct {
	Collection  uint32               `json:"collection"`
	Number      uint16               `json:"number"`
	Model       string               `json:"model"`
	TokensMax   int                  `json:"max_tokens,omitempty"` // counts if the vector name had another model
	Fingerprint api.ModelFingerprint `json:"fingerprint"`
	// Passages says that long memories may lack their passages, because they were copied or
	// imported with their vectors.
	Passages bool `json:"passages,omitempty"`
	// Unexamined says that other tenants have vectors, which may come from another model.
	Unexamined bool `json:"unexamined,omitempty"`
	// Vouched says that the model has made all vectors. It also counts if there is a fingerprint.
	Vouched bool `json:"vouched,omitempty"`
}

// recordModels records the models that will embed the texts of checked operations, if the
// collection does not know them yet. It returns the collection with these fingerprints.
func (co *Coordinator) recordModels(ctx context.Context, col *catalog.Collection, ops []api.Operation) (*catalog.Collection, error) {
	if !co.reader.RecordsModels {
		return col, nil
	}
	for _, spec := range col.Specs {
		settled := spec.Fingerprint != nil && !slices.Contains(col.Switches.Unexamined, spec.Number)
		if settled || spec.Kind != api.DenseVector {
			continue
		}
		d := firstText(ops, spec.Name)
		if d == nil {
			continue
		}

		var err error
		if col, err = co.recordModel(effect.Aside(ctx), col, spec, d); err != nil {
			return nil, err
		}
	}
	return col, nil
}

// recordModel is recordModels for one spec. If that has a fingerprint, it only examines the
// vectors, because neither distributed shards nor the backfiller do.
func (co *Coordinator) recordModel(ctx context.Context, col *catalog.Collection, spec *vectorindex.Spec,
	d *api.Document) (*catalog.Collection, error) {
	if err := reqctx.CatchUp(ctx); err != nil {
		return nil, err
	}

	if spec.Fingerprint != nil {
		_, err := co.reader.SpecFor(ctx, col, spec, d)
		return col, err
	}

	own := cmp.Or(spec.Model, co.reader.Models.Default(spec.Dim))
	namesAnother := d.Model != "" && !strings.EqualFold(d.Model, own)
	if namesAnother && col.Tenant != "" && !reqctx.Unrestricted(ctx) {
		return nil, api.Refuse(api.KindUnsupported, api.CodeModelMismatch,
			"the tenants of `%s` share the model %q, so one of them cannot choose %q: name no model, or change the model of the collection",
			col.Name, own, d.Model)
	}

	if err := proposeModel(ctx, co.db, co.reader, col, spec, d, false); err != nil {
		return nil, err
	}
	return co.shareModel(ctx, col, spec)
}

// shareModel returns the collection after proposeModel has changed one of its specs. The shards of
// a distributed collection embed its texts, so it tells them how.
func (co *Coordinator) shareModel(ctx context.Context, col *catalog.Collection, before *vectorindex.Spec) (*catalog.Collection, error) {
	if now := co.catalog.Refreshed(col); len(now.Switches.Names) == len(col.Switches.Names) {
		col = now
	}
	if now := col.SpecOf(before.Number); now != nil && (now.Model != before.Model || now.Fingerprint.IsNormalized()) {
		return col, co.fanout.settleShards(ctx, col.Whole())
	}
	return col, nil
}

// keepVectors is ChangeModel for vectors that the model has made already.
func (co *Coordinator) keepVectors(ctx context.Context, col *catalog.Collection, c api.ModelChange) error {
	spec, err := denseSpec(col, c.Using)
	if err != nil {
		return err
	}
	d := &api.Document{Model: c.Model}
	if spec.Fingerprint == nil {
		if err := proposeModel(ctx, co.db, co.reader, col, spec, d, true); err != nil {
			return err
		}
		if col, err = co.shareModel(ctx, col, spec); err != nil {
			return err
		}
	}
	// The first fingerprint stays, and it may be of another model.
	if slices.Contains(col.Switches.Unexamined, spec.Number) {
		return co.vouch(ctx, col, col.SpecOf(spec.Number), d)
	}
	e, err := co.reader.ModelFor(ctx, col, spec, d)
	if err == nil {
		_, err = e.Embed(ctx, []string{query.ProbeText})
	}
	return err
}

// vouch ends the examination of the tenants' vectors, if the model matches the spec's fingerprint.
func (co *Coordinator) vouch(ctx context.Context, col *catalog.Collection, spec *vectorindex.Spec, d *api.Document) error {
	e, err := co.reader.Models.For(d, spec)
	if err != nil {
		return err
	}
	if _, err := e.Embed(ctx, []string{query.ProbeText}); err != nil {
		return err
	}

	c := recordModel{Collection: col.ID, Number: spec.Number, Model: spec.Model, Fingerprint: spec.Fingerprint, Vouched: true}
	return proposeCatalog(ctx, co.db, commands.KindRecordModel, c)
}

// proposeModel records the model of a text for a spec without a fingerprint. It returns an error if
// the stored vectors seem to come from another model, unless the user vouches for them.
func proposeModel(ctx context.Context, log Log, r *query.Reader, col *catalog.Collection, spec *vectorindex.Spec,
	d *api.Document, vouched bool) error {
	e, err := r.Models.For(d, spec)
	if err != nil {
		return err
	}
	found, err := r.Examine(reqctx.RequireShards(ctx), col, spec, e)
	if err != nil || found.Mismatch != nil && !vouched {
		return cmp.Or(err, found.Mismatch)
	}
	c := recordModel{Collection: col.ID, Number: spec.Number, Model: e.Name(), TokensMax: e.TokensMax()}
	if c.Fingerprint, err = e.Fingerprint(ctx, true); api.KindOf(err) == api.KindUnprocessable {
		return nil // the model knows no word of the fixed texts
	} else if err != nil {
		return fmt.Errorf("model %q: %w", e.Name(), err)
	}
	if err := spec.CheckModel(c.Model, c.Fingerprint); err != nil {
		return err
	}
	if found.Normalized != nil {
		c.Fingerprint = found.Normalized.Fingerprint
	}
	if c.Unexamined, err = r.OthersHaveVectors(ctx, col, spec); err != nil {
		return err
	}
	c.Passages = (!found.Empty || c.Unexamined) && mayHaveMemories(col)
	return proposeCatalog(ctx, log, commands.KindRecordModel, c)
}

// mayHaveMemories reports whether a collection has the payload index that every write of memories
// creates, or limits that prevent it.
func mayHaveMemories(col *catalog.Collection) bool {
	return col.Fields.ByName(memories.CreatedPath) != nil || col.Strict().Mode() != nil
}

// firstText returns the first text that the operations have for a vector name, or nil.
func firstText(ops []api.Operation, name string) *api.Document {
	for i := range ops {
		for j := range ops[i].Points {
			if v, ok := ops[i].Points[j].Vectors.Get(name); ok && v.Kind == api.TextVector {
				return v.Text
			}
		}
	}
	return nil
}

// recordModel applies a recordModel command. The first fingerprint stays.
func (a *Applier) recordModel(c recordModel) (refusal, err error) {
	col := a.db.catalog.Get(c.Collection)
	if col == nil {
		return errCollectionGone, nil
	}
	spec := col.SpecOf(c.Number)
	if c.Vouched {
		changed := *col
		changed.Switches.Unexamined = slices.DeleteFunc(slices.Clone(col.Switches.Unexamined), func(n uint16) bool { return n == c.Number })
		a.db.catalog.Put(&changed)
		return nil, a.putCollection(&changed)
	}
	if spec == nil || spec.Kind != api.DenseVector || spec.Fingerprint != nil {
		return nil, nil
	}
	if refusal := changeable(col, false); refusal != nil {
		return refusal, nil
	}
	v := col.Config.Params.Vectors[spec.Name]
	if !strings.EqualFold(v.Model, c.Model) {
		v.TokensMax = c.TokensMax
	}
	v.Model, v.Fingerprint = c.Model, c.Fingerprint
	changed := *col
	if c.Unexamined {
		changed.Switches.Unexamined = append(slices.Clip(col.Switches.Unexamined), c.Number)
	}
	if c.Passages {
		v.Label = c.Model // the same name as without a label, so present passages stay valid
		a.markPassages(&changed)
		a.changed = append(a.changed, &changed)
	}
	return nil, a.setVectorParams(&changed, spec.Name, v)
}

// markPassages lets the leader embed the passages that are missing or outdated in the local shards.
func (a *Applier) markPassages(changed *catalog.Collection) {
	if !changed.Distributed && changed.Resharding == nil {
		changed.Switches.StaleAt = a.entry.Index
	}
}

// setVectorParams gives a changed collection new parameters for one vector name, and stores it.
func (a *Applier) setVectorParams(changed *catalog.Collection, name string, v api.VectorParams) error {
	config := changed.Config
	config.Params.Vectors = maps.Clone(config.Params.Vectors)
	config.Params.Vectors[name] = v
	if err := a.reshape(changed, config, changed.Numbers); err != nil {
		return err
	}
	a.db.catalog.Put(changed)
	return nil
}

const (
	// modelCheckInterval is the time between two runs of a modelChecker.
	modelCheckInterval = 30 * time.Second
	// firstCheckWaitMax is how long the status of a collection waits for the first run.
	firstCheckWaitMax = 2 * time.Second
)

// modelChecker compares the models of this node with the fingerprints of all collections, so that
// the status and the log show a difference before a text is refused.
type modelChecker struct {
	catalog *catalog.Catalog
	models  schema.Models
	reader  *query.Reader
	logger  *slog.Logger
	first   context.Context // ends with the first run, or after firstCheckWaitMax; nil: Run was not started
}

// start returns the function that checks the collections until ctx ends.
func (c *modelChecker) start(ctx context.Context) (run func()) {
	var checked context.CancelFunc
	c.first, checked = context.WithTimeout(ctx, firstCheckWaitMax)
	return func() {
		var logged map[uint32]string
		for {
			logged = c.check(ctx, logged)
			checked()
			if service.Sleep(ctx, modelCheckInterval) != nil {
				return
			}
		}
	}
}

// check returns the problems of all collections by their ids, and logs the new ones.
func (c *modelChecker) check(ctx context.Context, logged map[uint32]string) map[uint32]string {
	problems, measured := map[uint32]string{}, map[*vectorindex.Spec]bool{} // collections share specs
	for _, col := range c.catalog.All() {
		for _, spec := range col.Specs {
			if spec.Fingerprint == nil {
				continue
			}
			if !measured[spec] {
				measured[spec] = true
				c.models.Measure(ctx, spec)
			}
			if err := c.models.Problem(spec); err != nil {
				problems[col.ID] = err.Error()
			}
		}
		if problem := problems[col.ID]; problem != "" && problem != logged[col.ID] {
			c.logger.Error("this node lacks a model of a collection, and refuses its texts", "collection", col.Name, "error", problem)
		}
	}
	return problems
}

// describe makes the status red if this node lacks a model of the collection. A collection without
// a fingerprint may never need one, so it only gets a warning.
func (c *modelChecker) describe(col *catalog.Collection, info *api.CollectionInfo) {
	for _, spec := range col.Specs {
		if spec.Kind != api.DenseVector || c.first == nil {
			continue
		}
		if spec.Fingerprint == nil {
			if err := c.reader.LastMismatch(col, spec); err != nil {
				info.TextsRefused = err.Error()
			}
			continue
		}
		<-c.first.Done()
		// The missing old model must not hide why a change to another one stands still.
		showsChange := col.Switches.Problem != "" && col.Tenant == ""
		if err := c.models.Problem(spec); err != nil && !showsChange {
			info.Status, info.Problem = api.StatusRed, err.Error()
		}
	}
}
