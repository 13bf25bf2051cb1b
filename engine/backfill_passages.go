package engine

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/engine/internal/shard"
)

// EmbedWaiting embeds the waiting passages of documents until ctx ends. Only the leader runs it. In
// each round, every shard gets one batch, so that no import holds up other collections.
func (m *backfiller) EmbedWaiting(ctx context.Context) {
	paused := map[uint32]time.Time{} // the collections that have failed, and when to try them again
	for ctx.Err() == nil {
		stored, progress := m.stored.next(), false
		maps.DeleteFunc(paused, func(_ uint32, until time.Time) bool { return time.Now().After(until) })
		for _, col := range m.catalog.InUse() {
			if _, ok := paused[col.ID]; ok {
				continue
			}
			began := time.Now()
			embedded, err := m.embedBatches(ctx, col)
			progress = progress || embedded
			if err != nil {
				paused[col.ID] = time.Now().Add(backfillPause(began))
			}
			if ctx.Err() == nil && !errors.Is(err, errOvertaken) {
				m.reportStall(ctx, col, err)
			}
		}
		if progress {
			continue
		}
		select {
		case <-stored:
		case <-time.After(maintenanceInterval):
		case <-ctx.Done():
		}
	}
}

// embedBatches embeds one batch in each shard of a collection, and reports whether there was any.
func (m *backfiller) embedBatches(ctx context.Context, col *catalog.Collection) (embedded bool, err error) {
	spec := col.SpecOf(col.Numbers[""])
	if !shard.Backfills(spec) || moved(col) {
		return false, nil
	}
	for _, s := range col.Shards {
		newest, err := s.NewestWaiting(ctx, spec, embeddedPerCommand)
		if err != nil {
			return embedded, err
		}
		var ids []api.PointID
		var texts []string
		for _, id := range newest {
			row, ok, err := m.store.Point(s.ID, id)
			if err != nil {
				return embedded, err
			}
			if text := shard.WaitingText(row, spec); ok && text != "" && !shard.Gone(row, m.now()) {
				ids, texts = append(ids, id), append(texts, text)
			}
		}
		if len(ids) == 0 {
			continue
		}
		e, err := m.models.For(&api.Document{}, spec)
		if err != nil {
			return embedded, err
		}
		err = embedSome(ctx, e, spec, ids, texts, func(results []shard.Embedded, refusal error) error {
			if refusal != nil && api.CodeOf(refusal) != api.CodeNothingToEmbed { // an endpoint may refuse all texts
				if _, err := e.Fingerprint(ctx, true); err != nil {
					return fmt.Errorf("model %q: %w", e.Name(), err)
				}
			}
			for i := range results {
				results[i].Waited = true
			}
			return m.proposeEmbedded(ctx, col, s, spec, results)
		})
		if err != nil {
			return embedded, err
		}
		embedded = true
	}
	return embedded, nil
}

// reportStall stores why the passages of a collection cannot be embedded, so that all nodes show
// it. Without an error, it clears that.
func (m *backfiller) reportStall(ctx context.Context, col *catalog.Collection, err error) {
	c := stepModelChange{Collection: col.ID, Step: stepStall}
	if err != nil {
		c.Problem = "new passages are found only by their words, because embedding pauses: " + err.Error()
	}
	if c.Problem == col.Switches.Stalled {
		return
	}
	if err != nil {
		m.logger.Warn("the passages of documents cannot be embedded", "collection", col.Name, "error", err)
	}
	_ = proposeCatalog(ctx, m.log, commands.KindStepModelChange, c) // the next round repeats it
}
