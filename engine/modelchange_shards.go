package engine

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/engine/internal/query"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/internal/service"
)

// The shards of a distributed collection learn of a change of the model from its definition, and
// the leader of each embeds its texts. But a search merges the scores of all shards, so they must
// switch together:
//
//  1. A shard that could switch records that it is ready, with the revision of the definition.
//  2. When all are ready, the leader of the cluster seals them. They refuse writes now, and the
//     nodes that have sent these wait. Reads continue.
//  3. The seal is a new revision, so each shard becomes ready again. This time, it stays so.
//  4. The catalog switches, unless it has got another revision. That opens the shards, and each
//     switches when it gets the definition. If step 3 takes too long, the shards are opened without
//     a switch, and the steps begin again.
//
// For a moment, nodes and shards then have different models. Each request names the number of
// switches that it was made for (see NameForShards), and waits until both sides agree.

const (
	// switchTimeout is how long the shards may stay sealed, and also how long they stay open before
	// the next attempt.
	switchTimeout = 5 * time.Second
	// switchPollInterval is the least time between two looks at open shards. Sealed ones get
	// stalePollInterval.
	switchPollInterval = 250 * time.Millisecond
)

// declareReady is step 1.
func (p *changePass) declareReady(ctx context.Context) error {
	if p.col.Switches.Ready == p.col.Revision {
		return nil
	}
	return p.step(ctx, stepModelChange{Step: stepReady, Revision: p.col.Revision})
}

// endModelChange switches the DB of a shard or cancels its change, if a later shape has done so.
func (a *Applier) endModelChange(col *catalog.Collection, later *schema.Shape) error {
	switch c, changed := col.Change, *col; {
	case c == nil || later.Change != nil && later.Change.To.Number == c.To.Number:
		return nil
	case later.Numbers[c.From.Name] == c.To.Number: // which is never 0
		return a.switchModel(&changed)
	default:
		return a.cancelModelChange(&changed)
	}
}

// SwitchModels continues the changes of models in distributed collections until ctx ends. Only the
// leader of the cluster runs it.
func (co *Coordinator) SwitchModels(ctx context.Context) {
	opened := map[uint32]time.Time{} // by collection: when its shards were opened without a switch
	for ctx.Err() == nil {
		changed, began := co.db.placementsChanged(), time.Now()
		var again <-chan time.Time
		maps.DeleteFunc(opened, func(_ uint32, at time.Time) bool { return began.Sub(at) >= switchTimeout })
		for _, id := range co.catalog.ChangingModels() {
			col := co.catalog.Get(id)
			if col == nil || !col.Distributed {
				continue
			}
			if !col.Switches.Sealed {
				co.fanout.advanceChange(ctx, col, opened[id].IsZero())
			}
			if co.fanout.switchSealed(ctx, id) {
				opened[id] = time.Now()
			}
			again = time.After(min(switchPollInterval+4*time.Since(began), switchTimeout))
		}
		select {
		case <-changed:
		case <-again:
		case <-ctx.Done():
		}
	}
}

// advanceChange takes the next step for a collection whose shards are open. It shows their trouble
// in the catalog, seals them, or ends the change. After a failure, the next call tries again.
func (f *fanout) advanceChange(ctx context.Context, col *catalog.Collection, maySeal bool) {
	asking, cancel := context.WithTimeout(ctx, switchTimeout)
	defer cancel()
	shards, err := f.modelSwitches(asking, col)
	if err != nil {
		return // the status of the collection names a shard that does not answer
	}
	c := stepModelChange{ModelTrouble: troubleOf(col, shards), StaleAt: col.Switches.StaleAt}
	setAside, err := maySetAside(asking, f.reader, col, c.ModelTrouble)
	if err != nil {
		return
	}
	if setAside {
		c.ModelTrouble = catalog.ModelTrouble{}
	}

	atWork := func(s catalog.ModelSwitches) bool { return s.Ready != col.Revision && s.WithoutText == 0 }
	switch {
	case c.ModelTrouble != col.Switches.ModelTrouble:
		c.Step = stepReport
	case setAside && !col.Switches.SetsAside && !slices.ContainsFunc(shards, atWork):
		c.Step = stepSetAside
	case col.Change != nil && c.Problem == "" && maySeal && allReady(col, shards):
		c.Step = stepSeal
	case col.Change == nil && !slices.ContainsFunc(shards, func(s catalog.ModelSwitches) bool { return s.StaleAt != 0 }):
		c.Step = stepFinish
	default:
		return
	}
	f.stepChange(ctx, col, c)
}

// switchSealed switches a collection if its shards are sealed. If they do not become ready in time,
// it opens them and returns true.
func (f *fanout) switchSealed(ctx context.Context, id uint32) (opened bool) {
	sealed, cancel := context.WithTimeout(ctx, switchTimeout)
	defer cancel()
	for col := f.catalog.Get(id); col != nil && col.Switches.Sealed; col = f.catalog.Get(id) {
		if sealed.Err() != nil {
			f.stepChange(ctx, col, stepModelChange{Step: stepOpen})
			return true
		}
		if shards, err := f.modelSwitches(sealed, col); err == nil && allReady(col, shards) {
			f.stepChange(ctx, col, stepModelChange{Step: stepSwitch})
		}
		_ = service.Sleep(sealed, stalePollInterval)
	}
	return false
}

// stepChange proposes a step for the given revision of a collection. Its callers see the outcome in
// the catalog.
func (f *fanout) stepChange(ctx context.Context, col *catalog.Collection, c stepModelChange) {
	c.Collection, c.Number, c.Revision = col.ID, hiddenNumber(col), col.Revision
	_ = proposeCatalog(ctx, f.db, commands.KindStepModelChange, c)
}

// modelSwitches sends the shards of a collection its definition, and returns their states.
func (f *fanout) modelSwitches(ctx context.Context, col *catalog.Collection) ([]catalog.ModelSwitches, error) {
	if err := f.settleShards(ctx, col); err != nil {
		return nil, err
	}
	of := f.reader.Of(col)
	return query.Ask(of, func(i int, _ query.Shard) (s catalog.ModelSwitches, err error) {
		err = of.AskDistributed(ctx, i, func(shard ShardClient) error {
			s, err = shard.ModelSwitches(ctx, col.NameForShards())
			return err
		})
		return s, err
	})
}

func allReady(col *catalog.Collection, shards []catalog.ModelSwitches) bool {
	return !slices.ContainsFunc(shards, func(s catalog.ModelSwitches) bool { return s.Ready != col.Revision })
}

// troubleOf returns the problem of the first shard that has one, and the points of all.
func troubleOf(col *catalog.Collection, shards []catalog.ModelSwitches) (t catalog.ModelTrouble) {
	for i, s := range slices.Backward(shards) {
		if s.Problem == "" {
			continue
		}

		if s.Tenant == catalog.KeyTenant {
			s.Tenant = col.TenantOfShard(i)
		}
		s.Unowned = s.Unowned || s.WithoutText == 0 // no tenant has caused this problem
		t.AddPoints(s.ModelTrouble)
		t.Problem = fmt.Sprintf("shard %d: %s", i, s.Problem)
	}
	return t
}
