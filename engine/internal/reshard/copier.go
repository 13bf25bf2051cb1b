package reshard

import (
	"bytes"
	"cmp"
	"context"
	crand "crypto/rand"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/storage"
)

// Target is one of the shards that will replace another shard.
type Target interface {
	// Take applies a migration batch if it follows the last batch from the same shard. It returns what
	// the target has got from that shard.
	Take(ctx context.Context, p logentry.MigrationBatch) (logentry.Copied, error)
}

// Copier copies a shard to the shards that will replace it, in migration batches.
//
// Two nodes may copy the same shard at the same time, because one of them does not know yet that it
// has lost the lead. Points must then not return to an older state. So a new shard accepts a
// migration batch only if that names the previous one. A node first asks which batch was the last.
// Then it waits until it has applied everything that its log has accepted by now, and only then it
// reads points. If another node has sent a migration batch since the question, the next batch is
// refused. If not, the points in it are at least as new as those in any earlier batch.
type Copier struct {
	from    uint32 // the shard's number in the cluster
	to      []Target
	sources func(storage.Reader) ([]logentry.MigrationSource, error)
	got     []logentry.Copied // what each target has got
	rows    []byte            // position in the rows of the shard, see Source
	change  []byte            // position in the changes
}

// NewCopier returns a Copier for the shard with the given number. The function sources returns the
// last outbox messages that the shard got from each log.
func NewCopier(number uint32, to []Target, sources func(storage.Reader) ([]logentry.MigrationSource, error)) *Copier {
	return &Copier{from: number, to: to, sources: sources, got: make([]logentry.Copied, len(to))}
}

// Begin finds out where an earlier Copier has ended. Afterwards the caller must wait until the DB
// has applied everything that its log has accepted by now.
func (c *Copier) Begin(ctx context.Context) error {
	err := c.each(func(i int) (err error) {
		// Nobody has made a migration batch with this id, so the result says what the target has got.
		c.got[i], err = c.to[i].Take(ctx, logentry.MigrationBatch{From: c.from, After: NewID()})
		return err
	})
	if err != nil {
		return err
	}
	c.rows, c.change = c.got[0].Rows, c.got[0].Changes
	for _, got := range c.got {
		if bytes.Compare(got.Rows, c.rows) < 0 {
			c.rows = got.Rows
		}
		if bytes.Compare(got.Changes, c.change) < 0 {
			c.change = got.Changes
		}
	}
	return nil
}

// NewID returns a random id.
func NewID() (id [16]byte) {
	crand.Read(id[:]) // never fails
	return id
}

// each calls fn for all targets at the same time.
func (c *Copier) each(fn func(i int) error) error {
	errs := make([]error, len(c.to))
	var wg service.WaitGroup
	for i := range c.to {
		wg.Go(func() { errs[i] = fn(i) })
	}
	wg.Wait()
	return cmp.Or(errs...)
}

// Step copies the next part. It reports whether at most a few changes are missing, and whether the
// targets have everything of the sealed shard.
func (c *Copier) Step(ctx context.Context, now *catalog.Resharding, source *Source) (near, complete bool, err error) {
	content, rows, err := source.Rows(c.rows)
	change := c.change
	rest := bytes.Equal(rows, c.rows) // all rows are copied, and only changes remain
	if err == nil && rest {
		content, change, err = source.Changes(c.change)
	}
	if err != nil {
		return false, false, err
	}
	near = rest && !content.Full()
	complete = rest && now.Sealed && bytes.Equal(change, c.change)
	var sources []logentry.MigrationSource
	if complete {
		if sources, err = c.sources(source.Reader); err != nil {
			return false, false, err
		}
	}
	parts, err := content.Divide(c.from, len(c.to))
	if err != nil {
		return false, false, err
	}
	err = c.each(func(i int) error {
		// An empty batch is sent for its positions. Begin continues from the lowest ones, and some
		// targets may never get a point from this shard. The last few changes are cheap to repeat.
		if c.got[i].Complete && c.got[i].Step == now.Step || parts[i].Empty() && near && !complete {
			return nil
		}
		p := logentry.MigrationBatch{From: c.from, After: c.got[i].Last, Records: parts[i].Records, Sources: sources,
			Operations: parts[i].Operations(),
			Copied:     logentry.Copied{Last: NewID(), Step: now.Step, Complete: complete, Rows: rows, Changes: change}}
		got, err := c.to[i].Take(ctx, p)
		if err == nil && got.Last != p.Copied.Last {
			err = api.Errorf(api.KindConflict, "another node copies the shard as well")
		}
		c.got[i] = got
		return err
	})
	c.rows, c.change = rows, change
	return near, complete, err
}

// CopyStatus is what the leader of a shard reports about the copies for the shards that replace it.
type CopyStatus struct {
	Change   uint32 // catalog.Resharding.ID
	Step     uint32 // catalog.Resharding.Step to which the other fields refer
	Near     bool   // only the latest changes are missing
	Complete bool   // the shard is sealed, and all new shards have everything
}
