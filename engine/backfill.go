package engine

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/viterin/vek/vek32"
	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/engine/internal/memories"
	"github.com/vectord/vectord/engine/internal/query"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/engine/internal/shard"
	"github.com/vectord/vectord/engine/internal/vectorindex"
	"github.com/vectord/vectord/internal/binary"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/storage"
)

const (
	// embeddedPerCommand is how many points the backfiller reads and embeds at a time.
	embeddedPerCommand = 32
	// scannedPerStep is how many points it reads with one iterator when it looks for passages.
	scannedPerStep = 1024
	// verifiedMax is how many points it reads before a switch. If they have at least
	// verifiedTextsMin different texts, their new vectors must differ too.
	verifiedMax      = 64
	verifiedTextsMin = 3
	// sameVectorErrorMax is the distance, relative to their length, up to which two vectors differ
	// only by noise.
	sameVectorErrorMax = 0.005
	// backfillPauseMax bounds the pause after a round that has achieved nothing.
	backfillPauseMax = 30 * time.Second
)

// backfiller embeds the texts of stored points on the leader: for a change of the model (see
// modelchange.go), and for new documents (see backfill_passages.go).
type backfiller struct {
	catalog *catalog.Catalog
	store   *storage.Store
	models  schema.Models
	reader  *query.Reader
	log     *proposer
	logger  *slog.Logger
	admit   func(context.Context, *catalog.Collection, []api.Operation) error // see DB.admitWrite
	now     func() int64
	changes broadcast // sent when a configuration has changed
	stored  broadcast // sent when new passages may be waiting

	embedding atomic.Bool // whether EmbedWaiting runs
}

// ChangeModels continues all changes of models until ctx ends, one collection at a time. Only the
// leader runs it.
func (m *backfiller) ChangeModels(ctx context.Context) {
	for ctx.Err() == nil {
		changed := m.changes.next()
		began := time.Now()

		progress := false
		for _, id := range m.catalog.ChangingModels() {
			service.Do(m.logger, func() { progress = m.advance(ctx, id) || progress })
		}
		if progress {
			continue
		}

		pause := min(maintenanceInterval+4*time.Since(began), backfillPauseMax).Truncate(time.Second)
		select {
		case <-changed:
		case <-time.After(service.Aligned(pause)):
		case <-ctx.Done():
		}
	}
}

// changePass is one pass of a backfiller over a collection.
type changePass struct {
	*backfiller
	col      *catalog.Collection
	reported catalog.ModelTrouble
	progress bool // the pass has changed something
	// The points that have no text for the new model: their sum, the ones to set aside, and the
	// first of all.
	trouble     catalog.ModelTrouble
	withoutText map[*shard.Shard][]shard.Embedded
	example     api.PointID
	refusal     error // of the model for example; nil: it has no text at all
}

// advance makes one pass over a collection, and reports whether it has achieved something.
func (m *backfiller) advance(ctx context.Context, id uint32) bool {
	// Apply changes the catalog before it commits the points, so read the catalog first.
	col := m.catalog.Get(id)
	if col == nil || col.Distributed || !col.ChangingModel() {
		return false
	}
	if _, err := m.log.Barrier(ctx); err != nil {
		return false
	}
	p := &changePass{backfiller: m, col: col, reported: col.Switches.ModelTrouble,
		withoutText: map[*shard.Shard][]shard.Embedded{}}
	run := p.embedPassages
	if col.Change != nil {
		run = p.embedVectors
	}
	if err := run(ctx); err != nil && ctx.Err() == nil && !errors.Is(err, errOvertaken) {
		// If the report fails too, the next pass repeats it.
		_ = p.report(ctx, catalog.ModelTrouble{Problem: "the change of the model pauses: " + err.Error()})
		return false
	}
	return p.progress
}

// report stores why the change cannot go on, so that all nodes show it.
func (p *changePass) report(ctx context.Context, t catalog.ModelTrouble) error {
	if t == p.reported {
		return nil
	}
	p.reported = t
	if t.Problem != "" {
		p.logger.Warn("the change of a model cannot go on", "collection", p.col.Name, "error", t.Problem)
	}
	return p.step(ctx, stepModelChange{Step: stepReport, ModelTrouble: t})
}

func (p *changePass) step(ctx context.Context, c stepModelChange) error {
	c.Collection, c.Number = p.col.ID, hiddenNumber(p.col)
	return proposeCatalog(ctx, p.log, commands.KindStepModelChange, c)
}

// embedVectors embeds the points that lack a hidden vector, and then tries to switch.
func (p *changePass) embedVectors(ctx context.Context) error {
	c := p.col.Change
	e, err := p.models.For(&api.Document{}, c.To)
	if err != nil {
		return err
	}
	for i, s := range p.col.Shards {
		lacking, _ := s.Fields.Lacking(c.From.Number, c.To.Number)
		for slots := range slices.Chunk(lacking.ToArray(), embeddedPerCommand) {
			if err := p.embedPoints(ctx, e, i, s.IDsIn(slots)); err != nil {
				return err
			}
		}
	}

	setAside, err := maySetAside(ctx, p.reader, p.col, p.trouble)
	if err != nil {
		return err
	}
	if p.trouble.WithoutText > 0 && !setAside {
		return p.reportWithoutText(ctx)
	}
	if err := p.verify(ctx, e); err != nil {
		return err
	}
	if setAside {
		if err := p.setAside(ctx); err != nil {
			return err
		}
	}

	if err := p.report(ctx, catalog.ModelTrouble{}); err != nil {
		return err
	}
	if p.catalog.OfShard {
		return p.declareReady(ctx)
	}
	if err := p.step(ctx, stepModelChange{Step: stepSwitch}); err != nil {
		return err
	}
	p.logger.Info("a collection has switched to another model", "collection", p.col.Name, "model", c.To.Model)
	p.progress = true
	return nil
}

// reportWithoutText reports that the change waits for the points without a text.
func (p *changePass) reportWithoutText(ctx context.Context) error {
	t := p.trouble
	if p.refusal != nil {
		t.Problem = fmt.Sprintf("the change of the model waits for %d points, such as %s, whose text the new model refuses: %v; "+
			"let the model accept such texts, shorten them, or cancel the change", t.WithoutText, p.example, p.refusal)
	} else {
		t.Problem = fmt.Sprintf("the change of the model waits for %d points, such as %s, that have no text to embed in the payload key %s: "+
			"give them one, delete them or their vectors, or cancel the change", t.WithoutText, p.example, p.col.Change.Field)
	}
	return p.report(ctx, t)
}

// verify returns an error if the hidden vectors, as they are stored, cannot replace the old ones.
// It reads points from all over the collection.
func (p *changePass) verify(ctx context.Context, e schema.Embedder) error {
	c := p.col.Change
	if err := c.To.CheckModel(c.To.Model, c.To.Fingerprint); err != nil { // a snapshot may bring such a change
		return err
	}
	view := p.store.NewSnapshot()
	defer view.Close()
	var first []float32
	texts, step := map[uint64]bool{}, p.col.Points()/verifiedMax+1
	for _, s := range p.col.Shards {
		having, _ := s.Fields.Lacking(c.To.Number, math.MaxUint16) // no vectors have that number
		var slots []uint32
		for run := range slices.Chunk(having.ToArray(), step) {
			slots = append(slots, run[0])
		}
		for _, id := range s.IDsIn(slots) {
			row, ok, err := view.Point(s.ID, id)
			if err != nil {
				return err
			} else if !ok || !slices.Contains(row.Vectors, c.To.Number) {
				continue
			}
			v, _, err := c.To.Read(view.Reader, s.ID, row.Slot)
			if err != nil || first != nil && differ(first, v.Values) {
				return err
			}
			first, texts[xxh3.HashString(schema.TextAt(row.Payload, c.Field))] = v.Values, true
		}
	}
	if len(texts) < verifiedTextsMin {
		return nil
	}
	if p.col.HasTenants() { // one of them may have chosen texts that the model reads alike
		made, err := e.Embed(ctx, []string{query.ProbeText, "invoice"})
		if err != nil || differ(made[0], made[1]) {
			return err
		}
	}
	return fmt.Errorf("model %q has made the same vector of %d different texts: cancel the change, and check the model",
		c.To.Model, len(texts))
}

// differ reports whether two vectors differ by more than noise.
func differ(a, b []float32) bool { return vek32.Distance(a, b) > sameVectorErrorMax*vek32.Norm(a) }

// embedPoints gives some points of a shard their hidden vectors.
func (p *changePass) embedPoints(ctx context.Context, e schema.Embedder, shardIndex int, ids []api.PointID) error {
	c, s := p.col.Change, p.col.Shards[shardIndex]
	var found []api.PointID
	var texts []string
	tenants := map[api.PointID]string{}
	for _, id := range ids {
		row, ok, err := p.store.Point(s.ID, id)
		if err != nil {
			return err
		}
		if !ok || shard.Gone(row, p.now()) || !slices.Contains(row.Vectors, c.From.Number) || slices.Contains(row.Vectors, c.To.Number) {
			continue
		}

		tenants[id] = cmp.Or(p.col.TenantIn(row.Payload), p.col.TenantOfShard(shardIndex))
		if text := schema.TextAt(row.Payload, c.Field); text != "" {
			found, texts = append(found, id), append(texts, text)
		} else {
			p.noText(s, shard.Embedded{ID: id, Text: xxh3.HashString("")}, tenants[id], nil)
		}
	}
	return embedSome(ctx, e, c.To, found, texts, func(results []shard.Embedded, refusal error) error {
		if refusal != nil {
			p.noText(s, results[0], tenants[results[0].ID], refusal)
			return nil
		}
		return p.propose(ctx, s, c.To, results)
	})
}

// embedSome embeds the texts of points, and passes the results to done. A model refuses a whole
// batch because of one text. Then embedSome halves the batch until it has found such texts, and
// passes each of them alone, without a vector and with the refusal.
func embedSome(ctx context.Context, e schema.Embedder, spec *vectorindex.Spec, ids []api.PointID, texts []string,
	done func(results []shard.Embedded, refusal error) error) error {
	if len(texts) == 0 {
		return ctx.Err()
	}
	vectors, err := e.Embed(ctx, texts)
	if err != nil && api.KindOf(err) != api.KindUnprocessable {
		return fmt.Errorf("model %q: %w", e.Name(), err)
	}
	if half := len(ids) / 2; err != nil && half > 0 {
		if err := embedSome(ctx, e, spec, ids[:half], texts[:half], done); err != nil {
			return err
		}
		return embedSome(ctx, e, spec, ids[half:], texts[half:], done)
	}
	results := make([]shard.Embedded, len(ids))
	for i, id := range ids {
		results[i] = shard.Embedded{ID: id, Text: xxh3.HashString(texts[i])}
		if err == nil {
			v := api.Dense(slices.Clone(vectors[i]))
			spec.Prepare(&v)
			results[i].Vector = binary.AppendFloat32s(nil, v.Values)
		}
	}
	return done(results, err)
}

// noText notes a point that has no text, or whose text the new model refuses.
func (p *changePass) noText(s *shard.Shard, point shard.Embedded, tenant string, refusal error) {
	if p.trouble.WithoutText == 0 {
		p.example, p.refusal = point.ID, refusal
	}
	p.trouble.AddPoints(catalog.ModelTrouble{WithoutText: 1, Tenant: tenant, Unowned: tenant == ""})

	if !p.trouble.Unowned {
		point.SetAside = true
		p.withoutText[s] = append(p.withoutText[s], point)
	}
}

// proposeEmbedded stores results of the model of a spec.
func (m *backfiller) proposeEmbedded(ctx context.Context, col *catalog.Collection, s *shard.Shard, spec *vectorindex.Spec,
	results []shard.Embedded) error {
	col = col.Around(s.ID) // the backlogs of other shard keys do not matter
	for len(results) > 0 {
		if err := m.admit(ctx, col, []api.Operation{{Kind: api.OpUpsert, Points: make([]api.Point, len(results))}}); err != nil {
			return err
		}
		r, err := proposeJSON(ctx, m.log, s.Group, commands.KindEmbedded, storeEmbedded{col.ID, s.ID, spec.Number, results})
		if err != nil {
			return err
		}
		results = results[r.Value.(int):]
	}
	return nil
}

// propose is proposeEmbedded, and notes the progress.
func (p *changePass) propose(ctx context.Context, s *shard.Shard, spec *vectorindex.Spec, results []shard.Embedded) error {
	if err := p.proposeEmbedded(ctx, p.col, s, spec, results); err != nil {
		return err
	}
	p.progress = true
	if p.reported.WithoutText == 0 { // an earlier failure is over
		return p.report(ctx, catalog.ModelTrouble{})
	}
	return nil
}

// embedPassages replaces the passages of former models, and then ends the change.
func (p *changePass) embedPassages(ctx context.Context) error {
	for _, spec := range labeledSpecs(p.col) {
		e, err := p.models.For(&api.Document{}, spec)
		if err != nil {
			return err
		}
		for _, s := range p.col.Shards {
			for from, more := (*api.PointID)(nil), true; more; more = from != nil {
				if from, err = p.embedSomePassages(ctx, e, spec, s, from); err != nil {
					return err
				}
			}
		}
	}
	return p.step(ctx, stepModelChange{Step: stepFinish, StaleAt: p.col.Switches.StaleAt})
}

// embedSomePassages works on the points from an id on. It returns the id at which to continue, or
// nil at the end of the shard.
func (p *changePass) embedSomePassages(ctx context.Context, e schema.Embedder, spec *vectorindex.Spec, s *shard.Shard,
	from *api.PointID) (next *api.PointID, err error) {
	if now := p.catalog.Get(p.col.ID); now == nil || now.Change != nil {
		return nil, errOvertaken
	}
	var ids []api.PointID
	var texts []string
	scanned, switched := 0, slices.Contains(p.col.Switches.Names, spec.Name)
	err = p.store.ScanPoints(s.ID, from, func(id api.PointID, row storage.PointRow) (bool, error) {
		if scanned++; scanned > scannedPerStep || len(ids) == embeddedPerCommand {
			next = &id
			return false, nil
		}
		if slices.Contains(row.Vectors, spec.Number) {
			text, had := memories.OutdatedText(row.Payload, spec)
			if text != "" && (had || memories.IsLong(e, text) && (switched || memories.IsStored(row.Payload))) {
				ids, texts = append(ids, id), append(texts, text)
			}
		}
		return true, ctx.Err()
	})
	if err != nil {
		return nil, err
	}
	for i, id := range ids { // one command each, because passages are large
		result := shard.Embedded{ID: id, Text: xxh3.HashString(texts[i])}
		passages, _, err := memories.PassagesOf(ctx, e, spec, texts[i])
		if err == nil && passages != nil {
			result.Passages, err = json.Marshal(passages)
		}
		if err == nil {
			err = p.propose(ctx, s, spec, []shard.Embedded{result})
		}
		if err != nil {
			return nil, err
		}
	}
	return next, nil
}
