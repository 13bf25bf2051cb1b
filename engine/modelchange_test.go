package engine

import (
	"slices"
	"testing"

	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/engine/internal/shard"
	"github.com/vectord/vectord/internal/binary"
)

// Whether a collection may switch must not depend on where the commits of a replica end.
func TestModelSwitchIsDeterministic(t *testing.T) {
	l := &randomLog{t: t}
	var want []bool // for each entry, whether it is refused
	refused := func(is bool) {
		want = append(want, make([]bool, len(l.entries)-len(want))...)
		want[len(want)-1] = is
	}
	upsert := func(switches int, vectors ...api.NamedVector) {
		w := commands.Write{Collection: 1, Shard: 1, Switches: switches, Operations: []api.Operation{{Kind: api.OpUpsert,
			Points: []api.Point{{ID: api.NumberID(1), Vectors: vectors, Payload: []byte(`{"text":"tea"}`)}}}}}
		command, err := w.Append(nil)
		l.add(1, command, err)
	}
	embed := func(text string) {
		command, err := commands.Encode(commands.KindEmbedded, storeEmbedded{1, 1, 1, []shard.Embedded{
			{ID: api.NumberID(1), Text: xxh3.HashString(text), Vector: binary.AppendFloat32s(nil, []float32{2})}}})
		l.add(1, command, err)
	}
	trySwitch := func(fails bool) {
		l.addCatalog(commands.KindStepModelChange, stepModelChange{Collection: 1, Number: 1, Step: stepSwitch})
		refused(fails)
	}
	old, hidden := api.NamedVector{Vector: api.Dense([]float32{1})}, api.NamedVector{Name: "/1", Vector: api.Dense([]float32{3})}
	l.addCatalog(commands.KindCreateCollection, createCollection{Name: "c", Config: api.DefaultCollectionConfig(1, api.Dot)})
	upsert(0, old)
	l.addCatalog(commands.KindBeginModelChange, beginModelChange{1, "", api.NextModel{Size: 1, Model: "next", TextField: "text"}})
	trySwitch(true)
	embed("coffee")
	trySwitch(true)
	embed("tea")
	upsert(0, old)
	trySwitch(true)
	embed("tea")
	trySwitch(false)
	upsert(1, old) // now this is a vector of the new model
	upsert(0, old, hidden)
	upsert(0, old)
	refused(true)

	for size := 1; size <= len(l.entries); size *= 2 {
		r := newReplica(t)
		var got []bool
		for entries := range slices.Chunk(l.entries, size) {
			for _, result := range r.apply(entries...) {
				got = append(got, result.Err != nil)
			}
		}
		found, err := r.engine.Retrieve(t.Context(), "c", api.RetrieveRequest{IDs: []api.PointID{api.NumberID(1)}, Select: api.Selection{Vectors: true}})
		if !slices.Equal(got, want) || err != nil || len(found) != 1 || !slices.Equal(found[0].Vectors.Unnamed(), hidden.Values) {
			t.Errorf("commits of %d entries: refused %v, want %v; the point is %v, %v", size, got, want, found, err)
		}
		r.close()
	}
}
