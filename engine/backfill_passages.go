package engine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/engine/internal/documents"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/engine/internal/shard"
	"github.com/vectord/vectord/engine/internal/vectorindex"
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
	for started := map[string]bool{}; ctx.Err() == nil; {
		stored := m.stored.next()
		for _, col := range m.catalog.Awake() {
			if spec := backfilledSpec(col); spec != nil && !started[spec.Model] {
				started[spec.Model] = true
				w := &passageWorker{backfiller: m, model: spec.Model, failures: map[*shard.Shard]*failure{},
					permit: semaphore.NewWeighted(1)}
				workers.Go(func() { w.run(ctx) })
			}
		}
		awaitWork(ctx, stored)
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

func awaitWork(ctx context.Context, stored <-chan struct{}) {
	select {
	case <-stored:
	case <-time.After(service.Aligned(maintenanceInterval)):
	case <-ctx.Done():
	}
}

// passageWorker embeds the waiting passages of the collections with one model.
type passageWorker struct {
	*backfiller
	model    string
	failures map[*shard.Shard]*failure // only the goroutine of run uses the map
	permit   *semaphore.Weighted       // to call the model
}

// passageShardsMax is the number of shards that a passageWorker serves at once. So the commits of
// many shard keys share an fsync, and the model does not wait for them.
const passageShardsMax = 8

// serialEmbedder makes one call at a time, because some endpoints refuse concurrent requests.
type serialEmbedder struct {
	schema.Embedder
	permit *semaphore.Weighted
}

func (e serialEmbedder) Embed(ctx context.Context, texts []string) ([][]float32, error) {
	if err := e.permit.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	defer e.permit.Release(1)
	return e.Embedder.Embed(ctx, texts)
}

// A failure has the passages of a shard whose batch has failed. The model may be down, or fail for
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

// run gives every shard one batch in each round, so that no import holds up other collections.
func (w *passageWorker) run(ctx context.Context) {
	for ctx.Err() == nil {
		stored, progress, seen := w.stored.next(), false, map[*shard.Shard]bool{}
		for _, col := range w.catalog.Awake() {
			spec := backfilledSpec(col)
			if spec == nil || spec.Model != w.model {
				continue
			}
			var due []*shard.Shard
			for _, s := range col.Shards {
				if !s.Drained(spec) || w.failures[s] != nil {
					due = append(due, s)
				}
			}
			progress = w.advanceAll(ctx, col, spec, due) || progress
			var problem error
			for _, s := range due {
				if f := w.failures[s]; f != nil {
					seen[s], problem = true, cmp.Or(problem, f.err)
				}
			}
			w.reportStall(ctx, col, problem)
		}
		maps.DeleteFunc(w.failures, func(s *shard.Shard, _ *failure) bool { return !seen[s] })
		if !progress {
			awaitWork(ctx, stored)
		}
	}
}

// advanceAll calls advance for several shards at once, and keeps their failures.
func (w *passageWorker) advanceAll(ctx context.Context, col *catalog.Collection, spec *vectorindex.Spec, shards []*shard.Shard) bool {
	var progress atomic.Bool
	var group errgroup.Group
	group.SetLimit(passageShardsMax)
	for _, s := range shards {
		f := cmp.Or(w.failures[s], &failure{})
		w.failures[s] = f
		group.Go(func() error {
			if w.advance(ctx, col, spec, s, f) {
				progress.Store(true)
			}
			return nil
		})
	}
	_ = group.Wait() // the failures have the errors
	for _, s := range shards {
		if f := w.failures[s]; len(f.ids) == 0 && f.err == nil {
			delete(w.failures, s)
		}
	}
	return progress.Load()
}

// advance embeds a batch of new passages, or else retries failed ones, and updates f. It reports
// whether there may be more to do at once.
func (w *passageWorker) advance(ctx context.Context, col *catalog.Collection, spec *vectorindex.Spec, s *shard.Shard, f *failure) bool {
	if time.Now().Before(f.newAt) {
		return false
	}
	ids, err := s.NewestWaiting(ctx, spec, embeddedPerCommand, f.has)
	retrying := len(ids) == 0 && err == nil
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
	if err == nil {
		embedded, err = w.embed(ctx, col, spec, s, ids)
	}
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

// embed gives passages their vectors, and returns how many of them were still waiting.
func (w *passageWorker) embed(ctx context.Context, col *catalog.Collection, spec *vectorindex.Spec, s *shard.Shard,
	ids []api.PointID) (int, error) {
	var waiting []api.PointID
	var texts []string
	var last []byte // the payload of the last waiting passage
	for _, id := range ids {
		row, ok, err := w.store.Point(s.ID, id)
		if err != nil {
			return 0, err
		}
		if text := shard.WaitingText(row, spec); ok && text != "" && !shard.Gone(row, w.now()) {
			waiting, texts, last = append(waiting, id), append(texts, text), row.Payload
		}
	}
	if len(waiting) == 0 {
		return 0, nil
	}
	e, err := w.models.For(&api.Document{}, spec)
	if err != nil {
		return 0, err
	}
	err = embedSome(ctx, serialEmbedder{e, w.permit}, spec, waiting, texts, func(results []shard.Embedded, refusal error) error {
		if refusal != nil && api.CodeOf(refusal) != api.CodeNothingToEmbed { // an endpoint may accept it later
			return fmt.Errorf("model %q: %w", e.Name(), refusal)
		}
		for i := range results {
			results[i].Waited = true
		}
		return w.proposeEmbedded(ctx, col, s, spec, results)
	})
	if err != nil && len(waiting) == 1 {
		err = fmt.Errorf("%s: %w", documents.Location(last), err)
	}
	return len(waiting), err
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
