package engine

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/engine/internal/documents"
	"github.com/vectord/vectord/engine/internal/query"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/engine/internal/shard"
	"github.com/vectord/vectord/engine/internal/vectorindex"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/service"
)

// EmbedWaiting embeds the waiting passages of documents until ctx ends. Only the leader runs it.
// Each model gets a worker, so that an endpoint that hangs holds up no other model.
func (m *backfiller) EmbedWaiting(ctx context.Context) {
	m.embedding.Store(true)
	defer m.embedding.Store(false)
	m.catalog.WakeAll() // a follower has let collections rest whose passages wait

	var workers sync.WaitGroup
	defer workers.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel() // after a panic too

	for started := map[string]bool{}; ctx.Err() == nil; {
		stored := m.stored.next()
		for _, col := range m.catalog.Awake() {
			if spec := backfilledSpec(col); spec != nil && !started[spec.Model] {
				started[spec.Model] = true
				workers.Go(func() {
					service.Keep(ctx, m.logger, func(ctx context.Context) { newPassageWorker(m, spec.Model).run(ctx) })
				})
			}
		}

		select {
		case <-stored:
		case <-time.After(service.Aligned(maintenanceInterval)):
		case <-ctx.Done():
		}
	}
}

// backfilledSpec returns the spec of the vectors for which passages in this DB may wait, or nil.
func backfilledSpec(col *catalog.Collection) *vectorindex.Spec {
	if spec := col.SpecOf(col.Numbers[""]); shard.Backfills(spec) && !moved(col) {
		return spec
	}
	return nil
}

// mayEmbed reports whether this node may have to embed passages of a shard.
func (m *backfiller) mayEmbed(col *catalog.Collection, s *shard.Shard) bool {
	spec := backfilledSpec(col)
	return spec != nil && m.embedding.Load() && !s.Drained(spec)
}

// A failure has the passages of a lane whose batch has failed. The model may be down, or fail for
// only one of the texts. So they are retried apart from new passages, in batches that halve after a
// failure and double after a success. In the end, only the guilty ones are left.
type failure struct {
	ids     []api.PointID // the next to retry come first
	has     map[api.PointID]bool
	batch   int
	err     error // of the latest batch that has failed, unless a retry has succeeded since
	pause   time.Duration
	retryAt time.Time
	newAt   time.Time // before it, new passages wait too
}

// advance embeds a batch of new passages, or else retries failed ones, and updates the failure of
// the lane. It reports whether there may be more to do at once.
func (b *passageBatch) advance(ctx context.Context) bool {
	f := &b.lane.failure
	ids := b.lane.shard.NewestWaiting(b.lane.fieldValue, embeddedPerCommand, f.has)
	retrying := len(ids) == 0
	if retrying {
		if len(f.ids) == 0 {
			f.err = nil
		}
		if len(f.ids) == 0 || time.Now().Before(f.retryAt) {
			return false
		}
		ids = f.take()
	}

	embedded := 0
	err := service.Try(b.logger, func() (err error) {
		embedded, err = b.embed(ctx, ids)
		return err
	})
	switch {
	case errors.Is(err, errOvertaken):
		return false
	case err != nil:
		f.add(ids, err, retrying)
		return false
	case retrying:
		f.batch, f.pause, f.err = min(2*f.batch, embeddedPerCommand), 0, nil
	}
	return retrying || embedded > 0
}

// take removes and returns the next batch to retry.
func (f *failure) take() []api.PointID {
	ids := slices.Clone(f.ids[:min(len(f.ids), f.batch)])
	f.ids = f.ids[len(ids):]
	for _, id := range ids {
		delete(f.has, id)
	}
	return ids
}

// add notes that a batch has failed.
func (f *failure) add(ids []api.PointID, err error, retried bool) {
	if f.has == nil {
		f.has = map[api.PointID]bool{}
	}
	for _, id := range ids {
		f.has[id] = true
	}
	f.ids, f.batch, f.err = append(f.ids, ids...), max(len(ids)/2, 1), err
	if len(ids) > 1 { // a smaller batch may well succeed
		f.pause = 0
	}
	f.pause = min(max(2*f.pause, maintenanceInterval), backfillPauseMax)
	f.retryAt = time.Now().Add(f.pause)
	if !retried {
		f.newAt = time.Now().Add(maintenanceInterval)
	}
}

// errTenantsTexts is the failure of a batch if the model works for other texts than the tenant's.
// The passages show it, and the collection does not.
var errTenantsTexts = errors.New("the model fails for the texts of a tenant")

// embed gives passages their vectors, and returns how many of them were still waiting.
func (b *passageBatch) embed(ctx context.Context, ids []api.PointID) (int, error) {
	var waiting []api.PointID
	var texts []string
	var last []byte // the payload of the last waiting passage
	for _, id := range ids {
		row, ok, err := b.store.Point(b.lane.shard.ID, id)
		if err != nil {
			return 0, err
		}
		if text := shard.WaitingText(row, b.spec); ok && text != "" && !shard.Gone(row, b.now()) {
			waiting, texts, last = append(waiting, id), append(texts, text), row.Payload
		}
	}
	if len(waiting) == 0 {
		return 0, nil
	}

	results, failure := b.callModel(ctx, waiting, texts)
	err := b.proposeEmbedded(ctx, b.col, b.lane.shard, b.spec, results)
	if err != nil && api.KindOf(err) == api.KindTooLarge && b.lane.owner.tenant != "" { // a payload is full
		err = errTenantsTexts
	}
	if err != nil {
		return 0, err
	}
	if failure != nil && len(waiting) == 1 {
		failure = fmt.Errorf("%s: %w", documents.Location(last), failure)
	}
	return len(waiting), failure
}

// callModel returns the results for some passages. It may have some of them despite a failure.
func (b *passageBatch) callModel(ctx context.Context, ids []api.PointID, texts []string) (results []shard.Embedded, failure error) {
	defer b.endCall()
	tenant := b.lane.owner.tenant
	ctx = reqctx.WithTenant(ctx, tenant)
	e, err := b.models.For(&api.Document{}, b.spec)
	if err != nil {
		return nil, err
	}

	failure = embedSome(ctx, e, b.spec, ids, texts, func(some []shard.Embedded, refusal error) error {
		if refusal != nil && api.CodeOf(refusal) != api.CodeNothingToEmbed { // an endpoint may accept it later
			return fmt.Errorf("model %q: %w", e.Name(), refusal)
		}
		for _, result := range some {
			result.Waited = true
			results = append(results, result)
		}
		return nil
	})
	if failure == nil || tenant == "" || !modelWorks(ctx, e) {
		return results, failure
	}

	b.logger.Warn("passages of a tenant cannot be embedded", "collection", b.col.Name, "tenant", tenant, "error", failure)
	for i := len(results); i < len(ids); i++ {
		results = append(results, shard.Embedded{ID: ids[i], Text: xxh3.HashString(texts[i]), Waited: true, Failed: true})
	}
	return results, errTenantsTexts
}

// modelWorks reports whether a model embeds a harmless text that no cache has.
func modelWorks(ctx context.Context, e schema.Embedder) bool {
	_, err := e.Embed(ctx, []string{fmt.Sprint(query.ProbeText, " ", time.Now().UnixNano())})
	return err == nil
}

// reportStall stores why passages of a collection cannot be embedded, so that all nodes show it.
// Without an error, it clears that.
func (w *passageWorker) reportStall(ctx context.Context, col *catalog.Collection, err error) {
	c := stepModelChange{Collection: col.ID, Step: stepStall}
	if err != nil {
		c.Problem = "embedding passages has failed, and is retried: " + err.Error()
	}
	if c.Problem == col.Switches.Stalled || ctx.Err() != nil {
		return
	}
	if err != nil {
		w.logger.Warn("passages of documents cannot be embedded", "collection", col.Name, "error", err)
	}
	_ = proposeCatalog(ctx, w.log, commands.KindStepModelChange, c) // the next round repeats it
}
