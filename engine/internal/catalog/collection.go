package catalog

import (
	"cmp"
	"context"
	"fmt"
	"strconv"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/payloadindex"
	"github.com/vectord/vectord/engine/internal/recall"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/engine/internal/vectorindex"
	"github.com/vectord/vectord/internal/reqctx"
)

// Prepare converts the vectors in checked operations to the form in which the collection stores
// them.
func (c *Collection) Prepare(ops []api.Operation) {
	for _, op := range ops {
		for _, p := range op.Points {
			for i := range p.Vectors {
				if spec, err := c.Spec(p.Vectors[i].Name); err == nil {
					spec.Prepare(&p.Vectors[i].Vector)
				}
			}
		}
	}
}

// Strict returns the limits of the collection.
func (c *Collection) Strict() Limits {
	if c.unrestricted {
		return Limits{}
	}
	return limitsOf(&c.Config, c.Fields, c.Tenant != "")
}

// For returns the collection or view as a request sees it: without strict mode if the request is
// unrestricted.
func (c *Collection) For(ctx context.Context) *Collection {
	if c.Config.StrictMode == nil || !reqctx.Unrestricted(ctx) {
		return c
	}
	free := *c
	free.unrestricted = true
	return &free
}

// RecallState returns the recall of the local shards for one vector name.
func (c *Collection) RecallState(spec *vectorindex.Spec) api.RecallState {
	states := make([]api.RecallState, len(c.Shards))
	for i, s := range c.Shards {
		states[i] = s.RecallState(spec)
	}
	return recall.Merge(states)
}

// Undivided returns an error if the collection is distributed. The argument is the name of a
// feature that distributed collections do not support.
func (c *Collection) Undivided(what string) error {
	if !c.Distributed {
		return nil
	}
	return api.Errorf(api.KindUnsupported,
		"%s: needs a collection that all nodes keep, but the shards of `%s` are on different nodes: create one without replication_factor",
		what, c.Name)
}

// Spreading reports whether the collection is still ordinary, and is being copied to distributed
// shards.
func (c *Collection) Spreading() bool { return c.Resharding != nil && c.Resharding.Copies > 0 }

// Tracked reports whether this DB has shards of the collection that will be replaced. The DB then
// records which points change.
func (c *Collection) Tracked() bool { return !c.Distributed && c.Resharding != nil }

// Sealed reports whether this DB has shards of the collection that are being replaced at this
// moment, or are about to switch their model. The DB then refuses writes with ErrStale.
func (c *Collection) Sealed() bool {
	return c.Tracked() && c.Resharding.Sealed || !c.Distributed && c.Switches.Sealed
}

// Unreadable reports whether the DB refuses reads of the collection too. The DB of a distributed
// shard must do so, because it does not learn when the new shards take over. The main DB does.
func (c *Collection) Unreadable() bool { return c.Tracked() && c.Resharding.Sealed && !c.Spreading() }

// ErrStale returns the error for a request whose collection has changed under it, for example
// because other shards replace its shards. The request may begin again: either it has had no
// effect, or its next attempt continues where this one has ended. Clients never get this error.
func ErrStale() error {
	return api.Refuse(api.KindConflict, api.CodeShardReplaced, "the collection has changed during the request")
}

// IsStale reports whether err comes from ErrStale, on this node or another one.
func IsStale(err error) bool { return err != nil && api.CodeOf(err) == api.CodeShardReplaced }

// AllReady reports whether all shards have built the payload index with this number.
func (c *Collection) AllReady(number uint16) bool {
	for _, s := range c.Shards {
		if !s.Fields.Ready(number) {
			return false
		}
	}
	return true
}

// Points returns how many points the collection has in this DB.
func (c *Collection) Points() int {
	n := int64(0)
	for _, s := range c.Shards {
		n += s.Points.Load()
	}
	return int(n)
}

// Collection is one collection in the catalog. It is immutable. An update makes a new value that
// has the same shards.
type Collection struct {
	ID      uint32
	Name    string
	Created api.Timestamp // the time of the entry that created it; 0: unknown
	schema.Schema
	ShardMap

	// Resharding is nil, except while the collection is spread or its number of shards changes. It is
	// then also set in the DBs of the shards that will be replaced.
	Resharding *Resharding
	// Earlier lists the last divisions of a distributed collection into shards, the oldest first.
	// Shard keys have their own lists, so read it by EarlierLayouts.
	Earlier []Layout
	// Revision increases with each change of a collection that is distributed or being spread. In the
	// DB of a shard, it is the revision that this DB applied last (see Follow).
	Revision uint64
	// Switches has the state of changes of the model that is not part of the configuration.
	Switches ModelSwitches

	whole        *Collection // nil unless this is a view, see keys.go
	unrestricted bool        // see For
	tenancy
}

// ModelSwitches records how the models of a collection have changed.
type ModelSwitches struct {
	// Names has one vector name for each switch so far, the oldest first.
	Names []string `json:"names,omitempty"`
	// StaleAt is the index of the last entry after which passages of memories may have vectors of a
	// former model. 0: all were embedded again.
	StaleAt uint64 `json:"stale_at,omitempty"`
	ModelTrouble
	// Stalled says why the leader cannot embed the waiting passages of documents; "": it can.
	Stalled string `json:"stalled,omitempty"`
	// Unexamined has the numbers of the vectors that got their fingerprint from one tenant while
	// others had vectors already. These may come from another model, see query.Reader.SpecFor.
	Unexamined []uint16 `json:"unexamined,omitempty"`

	// Sealed says that the shards of a distributed collection refuse writes, so that all of them can
	// switch.
	Sealed bool `json:"sealed,omitempty"`
	// Ready is, in the DB of such a shard, the last Revision at which it could have switched.
	Ready uint64 `json:"ready,omitempty"`
	// SetsAside lets the shards go on without the points of tenants that have no text.
	SetsAside bool `json:"sets_aside,omitempty"`
	// OfKey says, in the DB of a shard, that the shard belongs to a shard key.
	OfKey bool `json:"of_key,omitempty"`
}

// NameForShards returns the name by which a request addresses a distributed collection in the DBs
// of its shards. They refuse it with ErrStale unless they have switched models as often as c. So no
// request meets the vectors of another model than it was made for.
func (c *Collection) NameForShards() string {
	return c.Name + switchesMark + strconv.Itoa(len(c.Switches.Names))
}

const switchesMark = "/switches-"

// ModelTrouble says why a change of the model cannot go on.
type ModelTrouble struct {
	Problem     string `json:"problem,omitempty"`
	WithoutText int    `json:"without_text,omitempty"` // points; 0: the problem is another one

	// The next fields say whose the points without a text are.
	Tenant         string `json:"tenant,omitempty"` // one of them
	SeveralTenants bool   `json:"several_tenants,omitempty"`
	Unowned        bool   `json:"unowned,omitempty"` // some belong to no tenant
}

// AddPoints adds the points without a text of other trouble.
func (t *ModelTrouble) AddPoints(other ModelTrouble) {
	t.WithoutText += other.WithoutText
	t.Tenant = cmp.Or(t.Tenant, other.Tenant)
	t.SeveralTenants = t.SeveralTenants || other.SeveralTenants || other.Tenant != "" && other.Tenant != t.Tenant
	t.Unowned = t.Unowned || other.Unowned
}

// ChangingModel reports whether a change of a model has work left.
func (c *Collection) ChangingModel() bool { return c.Change != nil || c.Switches.StaleAt != 0 }

// Meta is the stored form of a collection.
type Meta struct {
	ID     uint32               `json:"id"`
	Name   string               `json:"name"`
	Config api.CollectionConfig `json:"config"`
	Shards []ShardMeta          `json:"shards"`

	Created api.Timestamp `json:"created_at,omitzero"`

	Numbers    map[string]uint16 `json:"vector_numbers"` // by vector name
	NextNumber uint16            `json:"next_vector_number"`

	Fields []payloadindex.Meta `json:"fields,omitempty"`
	// NextField is the number of the next payload index.
	NextField uint32 `json:"next_field,omitempty"`

	Placement  []api.ShardPlacement `json:"placement,omitempty"`
	Resharding *Resharding          `json:"resharding,omitempty"`
	Earlier    []Layout             `json:"earlier,omitempty"`
	Revision   uint64               `json:"revision,omitempty"`

	Switches ModelSwitches `json:"model_switches,omitzero"`

	Keys []Key `json:"shard_keys,omitempty"`
	// DistributesKeys says that keys get distributed shards. Placement is empty while there is no key.
	DistributesKeys bool `json:"distributes_keys,omitempty"`
}

// ShardMeta is the stored form of a shard.
type ShardMeta struct {
	ID    uint32 `json:"id"`
	Group uint32 `json:"group"`
}

// Meta returns the stored form of the collection.
func (c *Collection) Meta() Meta {
	m := Meta{ID: c.ID, Name: c.Name, Created: c.Created, Config: c.Config, Numbers: c.Numbers,
		NextNumber: c.NextNumber, NextField: c.NextField, Placement: c.Placement, Resharding: c.Resharding,
		Earlier: c.Earlier, Revision: c.Revision, Switches: c.Switches, Keys: c.Keys, DistributesKeys: c.Distributed && c.Keyed()}
	for _, d := range c.Fields {
		m.Fields = append(m.Fields, d.Meta)
	}
	for _, s := range c.Shards {
		m.Shards = append(m.Shards, ShardMeta{ID: s.ID, Group: s.Group})
	}
	return m
}

// Collection returns the collection that m describes, without its shards. Collections with equal
// configurations can share the shape.
func (m *Meta) Collection(shape *schema.Shape) (*Collection, error) {
	c := &Collection{ID: m.ID, Name: m.Name, Created: m.Created,
		Schema:     schema.Schema{Shape: shape, NextNumber: m.NextNumber, NextField: m.NextField},
		Resharding: m.Resharding, Earlier: m.Earlier, Revision: m.Revision, Switches: m.Switches,
		ShardMap: ShardMap{Distributed: m.Placement != nil || m.DistributesKeys, Placement: m.Placement, Keys: m.Keys}}
	for _, fm := range m.Fields {
		d, err := payloadindex.NewSpec(fm)
		if err != nil {
			return nil, fmt.Errorf("payload index on %q: %w", fm.Name, err)
		}
		c.Fields = append(c.Fields, d)
	}
	return c, nil
}
