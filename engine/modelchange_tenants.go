package engine

import (
	"context"
	"fmt"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/query"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/internal/reqctx"
)

// A point without a text for the new model holds up the switch, which would delete its only vector.
// But one tenant must not hold up the others. So as the last step before the switch, the leader
// sets such vectors aside: it moves them into their payloads.
//
// Refusing these points is no alternative. They may be older than the first text, their texts may
// be under any key, and nobody knows which texts a later model will refuse.
//
// In a distributed collection, only the leader of the cluster sees enough to decide. It tells the
// shards by ModelSwitches.SetsAside.

const (
	// setAsideShare limits the points of several tenants that are set aside, to one in so many. More
	// of them point to a mistake, such as the wrong payload key or a model that refuses ordinary
	// texts.
	setAsideShare = 100
	// setAsideFloor is how many points may be set aside in a collection of any size, unless no point
	// has a text.
	setAsideFloor = 10
)

// maySetAside reports whether the change may go on without the points of some trouble.
func maySetAside(ctx context.Context, r *query.Reader, col *catalog.Collection, t catalog.ModelTrouble) (bool, error) {
	if col.Change == nil || t.WithoutText == 0 || t.Unowned {
		return false, nil
	}
	if r.Catalog.OfShard {
		return col.Switches.SetsAside, nil
	}

	withVector := query.WithVector(col.Change.From)
	all, err := r.CountIn(ctx, col, withVector)
	if err != nil {
		return false, err
	}

	if t.WithoutText <= setAsideFloor && t.WithoutText < all {
		return true, nil
	}
	if t.SeveralTenants {
		return t.WithoutText*setAsideShare <= all, nil
	}

	view, err := r.Catalog.View(api.OfTenant(col.Name, t.Tenant))
	if err != nil {
		return false, nil // no tenant can have this name
	}
	own, err := r.CountIn(ctx, view, withVector)
	return own < all, err // if it is alone, it holds up nobody
}

// setAside moves the old vectors of the points without a text into their payloads.
func (p *changePass) setAside(ctx context.Context) error {
	for s, points := range p.withoutText {
		for some := range slices.Chunk(points, embeddedPerCommand) {
			if err := p.proposeEmbedded(ctx, p.col, s, p.col.Change.To, some); err != nil {
				return err
			}
		}
	}

	p.logger.Warn("points of tenants have no text for the new model, so their vectors have moved into their payloads",
		"collection", p.col.Name, "points", p.trouble.WithoutText, "example", p.example, "key", api.FormerVectorsKey)
	return nil
}

// describeOwnWithoutText turns a tenant's view red if the change waits for points of this tenant.
func (co *Coordinator) describeOwnWithoutText(ctx context.Context, view *catalog.Collection, info *api.CollectionInfo) error {
	if view.Change == nil || view.Switches.WithoutText == 0 {
		return nil
	}

	// The report names only one of the tenants, and no filter can find a text that the model refuses.
	if view.Switches.Tenant != view.Tenant {
		withoutText := query.WithVector(view.Change.From)
		withoutText.Must = append(withoutText.Must, api.Condition{IsEmpty: view.Change.Field.String()})
		own, err := co.reader.CountIn(ctx, view, withoutText)
		if err != nil || own == 0 {
			return err
		}
	}

	info.Status = api.StatusRed
	info.Problem = fmt.Sprintf("the change of the model waits for points that have no text for it in the payload key %s: "+
		"give them one, or delete them or their vectors", view.Change.Field)
	return nil
}

// checkTextsForNextModel refuses a tenant's new points if they would hold up a change of the model.
// Otherwise a steady writer could add them faster than they are set aside.
func checkTextsForNextModel(ctx context.Context, col *catalog.Collection, ops []api.Operation) error {
	if col.Change == nil || col.Tenant == "" || reqctx.Unrestricted(ctx) {
		return nil
	}

	for _, op := range ops {
		for _, p := range op.Points {
			v, ok := p.Vectors.Get(col.Change.From.Name)
			bringsVector := op.Kind == api.OpUpsert && ok && v.Kind != api.TextVector
			if bringsVector && schema.TextAt(p.Payload, col.Change.Field) == "" {
				return api.Errorf(api.KindConflict, "point %s: the model of `%s` is changing, so a vector needs its text "+
					"in the payload key %s", p.ID, col.Name, col.Change.Field)
			}
		}
	}
	return nil
}
