package engine

import (
	"context"
	"log/slog"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/engine/internal/payloadindex"
	"github.com/vectord/vectord/internal/service"
)

// fieldBuilder adds the existing points to new payload indexes. It proposes commands that do so, a
// part at a time, so that all replicas get the same postings.
type fieldBuilder struct {
	catalog *catalog.Catalog
	log     *proposer
	logger  *slog.Logger
	closing <-chan struct{} // closed when the DB closes
	changes broadcast       // sent when payload indexes were created, dropped or made ready
}

// Run builds the indexes that are not ready, until ctx ends. Only the leader runs it. If a proposal
// fails, Run tries again after about maintenanceInterval.
func (b *fieldBuilder) Run(ctx context.Context) {
	for {
		changed := b.changes.next()
		for _, col := range b.catalog.Building() {
			for _, d := range col.Fields {
				if d.Ready || d.Problem != "" {
					continue
				}
				err := service.Try(b.logger, func() error { return b.build(ctx, col, d) })
				if err != nil && ctx.Err() == nil {
					b.logger.Warn("building a payload index failed and will be tried again",
						"collection", col.Name, "field", d.Name, "error", err)
				}
			}
		}
		select {
		case <-changed:
		case <-time.After(service.Aligned(maintenanceInterval)):
		case <-ctx.Done():
			return
		}
	}
}

// build fills one index in all shards, and marks it as ready. It replaces a stale index by an empty
// one, which the next round fills.
func (b *fieldBuilder) build(ctx context.Context, col *catalog.Collection, d *payloadindex.Spec) error {
	if d.Stale {
		b.logger.Warn("the tokens of a payload index have changed, so it is built again",
			"collection", col.Name, "field", d.Name)

		rebuild := newCreateField(col.Name, d.Name, d.Schema)
		rebuild.IfStale = true
		return proposeCatalog(ctx, b.log, commands.KindCreateField, rebuild)
	}

	for _, s := range col.Shards {
		for at := (filled{more: true}); at.more; {
			if err := ctx.Err(); err != nil {
				return err
			}
			r, err := proposeJSON(ctx, b.log, s.Group, commands.KindFillField,
				fillField{Collection: col.ID, Shard: s.ID, Number: d.Number, From: at.next})
			if err != nil {
				return err
			}
			at, _ = r.Value.(filled)
		}
	}
	return proposeCatalog(ctx, b.log, commands.KindFieldReady, fieldReady{Collection: col.ID, Number: d.Number})
}

// await reports whether the index is still being built. If wait is set, it first waits until
// the index is ready or ctx ends. If the index was dropped, await returns false.
func (b *fieldBuilder) await(ctx context.Context, collection uint32, name string, wait bool) (pending bool, err error) {
	for {
		changed := b.changes.next()
		col := b.catalog.Get(collection)
		if col == nil {
			return false, nil
		}
		d := col.Fields.ByName(name)
		if d == nil || col.AllReady(d.Number) {
			return false, nil
		}
		if d.Problem != "" {
			return false, api.Errorf(api.KindTooLarge, "%s", d.Problem)
		}
		if !wait {
			return true, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return true, nil
		case <-b.closing:
			return true, nil
		}
	}
}
