package catalog

import (
	"fmt"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/payloadindex"
	"github.com/vectord/vectord/engine/internal/recall"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/engine/internal/shard"
	"github.com/vectord/vectord/engine/internal/vectorindex"
)

// Parts splits an operation by the shards of its points.
func (c *Collection) Parts(op *api.Operation) []api.Operation {
	parts := make([]api.Operation, c.Width())
	for i := range parts {
		parts[i] = *op
	}
	if len(parts) == 1 {
		return parts
	}
	for i := range parts {
		parts[i].Points, parts[i].IDs = nil, nil
	}
	for _, point := range op.Points {
		of := &parts[c.ShardIndex(point.ID)]
		of.Points = append(of.Points, point)
	}
	for i, ids := range c.ByShard(op.IDs) {
		parts[i].IDs = ids
	}
	return parts
}

// Divided splits several operations like Parts. It returns a list of operations for each shard, and
// omits operations without points.
func (c *Collection) Divided(ops []api.Operation) [][]api.Operation {
	divided := make([][]api.Operation, c.Width())
	for i := range ops {
		for shardIndex, part := range c.Parts(&ops[i]) {
			if len(part.Points)+len(part.IDs) > 0 {
				divided[shardIndex] = append(divided[shardIndex], part)
			}
		}
	}
	return divided
}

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

// Shard returns the shard with this id, or nil.
func (c *Collection) Shard(id uint32) *shard.Shard {
	for _, s := range c.Shards {
		if s.ID == id {
			return s
		}
	}
	return nil
}

// Strict returns the limits of the collection.
func (c *Collection) Strict() Limits { return limitsOf(&c.Config, c.Fields) }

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
	if c.Placement == nil && !c.DistributesKeys {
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
func (c *Collection) Tracked() bool { return c.Placement == nil && c.Resharding != nil }

// Sealed reports whether this DB has shards of the collection that are being replaced at this
// moment. The DB then refuses writes with ErrReplaced.
func (c *Collection) Sealed() bool { return c.Tracked() && c.Resharding.Sealed }

// Unreadable reports whether the DB refuses reads of the collection too. The DB of a distributed
// shard must do so, because it does not learn when the new shards take over. The main DB does.
func (c *Collection) Unreadable() bool { return c.Sealed() && !c.Spreading() }

// LocalShards returns the numbers of the shards in c.Shards.
func (c *Collection) LocalShards() []uint32 {
	numbers := make([]uint32, len(c.Shards))
	for i, s := range c.Shards {
		numbers[i] = s.ID
	}
	return numbers
}

// ErrReplaced returns the error for requests to a shard that other shards replace. The request has
// had no effect, and must be repeated with the latest placement of the collection.
func ErrReplaced() error {
	return api.Refuse(api.KindConflict, api.CodeShardReplaced, "other shards take the place of this one")
}

// AllReady reports whether all shards have built the payload index with this number.
func (c *Collection) AllReady(number uint16) bool {
	for _, s := range c.Shards {
		if !s.Fields.Ready(number) {
			return false
		}
	}
	return true
}

// Width returns the number of shards.
func (c *Collection) Width() int { return max(len(c.Shards), len(c.Placement)) }

// ShardIndex returns the index of a point's shard in c.Shards or c.Placement. If the collection
// has several shard keys, the id needs a partition.
func (c *Collection) ShardIndex(id api.PointID) int {
	if len(c.Keys) > 1 {
		return c.keyOf(id).ShardIndex(id)
	}
	if n := c.Width(); n > 1 {
		return int(id.Hash() % uint64(n))
	}
	return 0
}

// ByShard splits ids by shard, keeps their order, and removes their partitions.
func (c *Collection) ByShard(ids []api.PointID) [][]api.PointID {
	of := make([][]api.PointID, c.Width())
	if len(of) == 1 {
		of[0] = ids
		return of
	}
	for id := range c.Meanings(ids) {
		i := c.ShardIndex(id)
		of[i] = append(of[i], id.InPartition(0))
	}
	return of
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
	Shards []*shard.Shard

	// Placement lists the nodes of each shard of a distributed collection. These shards have DBs of
	// their own, and this DB holds none of their points. nil: the collection is not distributed, and
	// all its shards are in the field Shards.
	Placement []api.ShardPlacement
	// Resharding is nil, except while the collection is spread or its number of shards changes. It is
	// then also set in the DBs of the shards that will be replaced.
	Resharding *Resharding
	// Earlier lists the last divisions of a distributed collection into shards, the oldest first.
	Earlier []Layout
	// Revision increases with each change of a collection that is distributed or being spread. In the
	// DB of a shard, it is the revision that this DB applied last (see Follow).
	Revision uint64
	// Switches has the state of changes of the model that is not part of the configuration.
	Switches ModelSwitches

	// Keys has the shard keys in the order of their shards; see keys.go.
	Keys []Key
	// DistributesKeys says that new keys get distributed shards. Placement cannot tell, because it is
	// nil while there is no key.
	DistributesKeys bool
	whole           *Collection // nil unless this is a view
}

// ModelSwitches records how the models of a collection have changed.
type ModelSwitches struct {
	// Names has one vector name for each switch so far, the oldest first.
	Names []string `json:"names,omitempty"`
	// StaleAt is the index of the last entry after which passages of memories may have vectors of a
	// former model. 0: all were embedded again.
	StaleAt uint64 `json:"stale_at,omitempty"`
	ModelTrouble
}

// ModelTrouble says why a change of the model cannot go on.
type ModelTrouble struct {
	Problem     string `json:"problem,omitempty"`
	WithoutText int    `json:"without_text,omitempty"` // points; 0: the problem is another one
}

// ChangingModel reports whether a change of a model has work left.
func (c *Collection) ChangingModel() bool { return c.Change != nil || c.Switches.StaleAt != 0 }

// ShardOf returns the shard that keeps the point.
func (c *Collection) ShardOf(id api.PointID) *shard.Shard { return c.Shards[c.ShardIndex(id)] }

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

	Keys            []Key `json:"shard_keys,omitempty"`
	DistributesKeys bool  `json:"distributes_keys,omitempty"`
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
		Earlier: c.Earlier, Revision: c.Revision, Switches: c.Switches, Keys: c.Keys, DistributesKeys: c.DistributesKeys}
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
		Schema: schema.Schema{Shape: shape, NextNumber: m.NextNumber, NextField: m.NextField}, Placement: m.Placement,
		Resharding: m.Resharding, Earlier: m.Earlier, Revision: m.Revision, Switches: m.Switches,
		Keys: m.Keys, DistributesKeys: m.DistributesKeys}
	for _, fm := range m.Fields {
		d, err := payloadindex.NewSpec(fm)
		if err != nil {
			return nil, fmt.Errorf("payload index on %q: %w", fm.Name, err)
		}
		c.Fields = append(c.Fields, d)
	}
	return c, nil
}
