package engine

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/engine/internal/reshard"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/engine/internal/shard"
	"github.com/vectord/vectord/internal/binary"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/internal/logversion"
)

// Random logs have so many different idempotency keys and point ids, and so much time between two
// entries.
const recordKeys, randomIDs, entryMillis = 6, 20, 700

// randomLog is a log in the making. Its generators look at a replica, as proposers do. Some of
// their commands reach the log late, when the state has moved on.
type randomLog struct {
	t       *testing.T
	rng     *rand.Rand
	entries []logentry.Entry

	replica   *replica // has applied the entries; nil: the test writes all commands itself
	results   []logentry.Result
	effective map[commands.Kind]bool // a command of this kind has succeeded and written something
	delaying  bool                   // the next command goes to late
	late      []logentry.Entry
	reserved  []uint32 // numbers of shards that no collection has yet
}

func newRandomLog(t *testing.T, rng *rand.Rand, commandBytes int) *randomLog {
	l := &randomLog{t: t, rng: rng, replica: newBlankReplica(t, false), effective: map[commands.Kind]bool{}}
	if commandBytes > 0 {
		l.replica.db.process.CommandBytes = commandBytes
	}
	l.addCatalog(commands.KindSetVersion, setVersion{logversion.Newest})
	return l
}

// randomEntries returns a log of n entries.
func randomEntries(t *testing.T, rng *rand.Rand, generate func(*randomLog, int), n int) []logentry.Entry {
	l := newRandomLog(t, rng, 0)
	defer l.replica.close()
	generate(l, n)
	return l.entries
}

func (l *randomLog) must(err error) {
	l.t.Helper()
	if err != nil {
		l.t.Fatalf("entry %d: %v", len(l.entries), err)
	}
}

func (l *randomLog) add(group uint32, command []byte, err error) {
	l.t.Helper()
	l.must(err)
	index := uint64(len(l.entries) + 1)
	e := logentry.Entry{Group: group, Index: index, Time: int64(index) * entryMillis, Command: command}
	if l.delaying {
		l.late = append(l.late, e)
		return
	}
	l.entries = append(l.entries, e)
	if l.replica == nil {
		return
	}
	a, kind := l.replica.db.Begin(), commands.Kind(command[1])
	a.Next(e)
	value, refusal, err := applyNext(a)
	l.must(err)
	l.effective[kind] = l.effective[kind] || refusal == nil && a.batch.Size().Written > 0
	l.must(a.Done(refusal))
	durable, err := a.Commit()
	l.must(err)
	l.must(durable())
	l.results = append(l.results, logentry.Result{Index: index, Value: value, Err: refusal})
	if kind == commands.KindReserveShards {
		l.reserved = append(l.reserved, value.(uint32))
	}
}

func (l *randomLog) addCatalog(kind commands.Kind, body any) {
	l.t.Helper()
	l.addJSON(catalog.MetaGroup, kind, body)
}

func (l *randomLog) addJSON(group uint32, kind commands.Kind, body any) {
	l.t.Helper()
	command, err := commands.Encode(kind, body)
	l.add(group, command, err)
}

// ofMain generates n entries for the main DB of a node.
func (l *randomLog) ofMain(n int) {
	for _, name := range randomNames {
		l.create(name, name)
	}
	var weighted []generator
	for _, g := range generators {
		weighted = append(weighted, slices.Repeat([]generator{g}, g.weight)...)
	}
	for len(l.entries) < n {
		l.generate(oneOf(l, weighted...))
	}
}

// generate calls a generator if some collection suits it, and may then add a late command.
func (l *randomLog) generate(g generator) {
	suited := slices.DeleteFunc(l.replica.collections(), func(c *catalog.Collection) bool { return g.suits != nil && !g.suits(c) })
	l.delaying = l.rng.IntN(6) == 0
	if len(suited) > 0 {
		g.add(l, oneOf(l, suited...))
	} else if g.suits == nil {
		l.create(randomNames[0], randomNames[0])
	}
	l.delaying = false
	if l.rng.IntN(30) < len(l.late) {
		l.add(l.late[0].Group, l.late[0].Command, nil)
		l.late = l.late[1:]
	}
}

func oneOf[T any](l *randomLog, all ...T) T { return all[l.rng.IntN(len(all))] }

// generator adds a command for a collection.
type generator struct {
	weight int
	suits  func(*catalog.Collection) bool // nil: all collections do
	add    func(*randomLog, *catalog.Collection)
}

func hasShards(c *catalog.Collection) bool    { return len(c.Shards) > 0 }
func hasPlacement(c *catalog.Collection) bool { return len(c.Placement) > 0 }
func hasFields(c *catalog.Collection) bool    { return hasShards(c) && len(c.Fields) > 0 }

// pointGenerators is how many of the first generators also suit the DB of a distributed shard.
const pointGenerators = 5

var generators = []generator{
	{30, hasShards, (*randomLog).write},
	{5, hasShards, (*randomLog).filteredWrite},
	{8, hasShards, (*randomLog).continueWrite},
	{3, hasShards, func(l *randomLog, c *catalog.Collection) {
		s := oneOf(l, c.Shards...)
		l.add(s.Group, (&commands.Expire{Collection: c.ID, Shard: s.ID, IDs: firstIDs(randomIDs)}).Append(nil), nil)
	}},
	{3, hasFields, func(l *randomLog, c *catalog.Collection) {
		s := oneOf(l, c.Shards...)
		l.addJSON(s.Group, commands.KindFillField, fillField{c.ID, s.ID, oneOf(l, c.Fields...).Number, l.rng.Uint32N(3)})
	}},

	{1, hasFields, func(l *randomLog, c *catalog.Collection) {
		l.addCatalog(commands.KindFieldReady, fieldReady{c.ID, oneOf(l, c.Fields...).Number})
	}},
	{3, nil, func(l *randomLog, c *catalog.Collection) { l.addCatalog(commands.KindCreateField, l.field(c.Name)) }},
	{1, hasFields, func(l *randomLog, c *catalog.Collection) {
		l.addCatalog(commands.KindDeleteField, deleteField{Collection: c.Name, Name: oneOf(l, c.Fields...).Name})
	}},
	{3, nil, func(l *randomLog, _ *catalog.Collection) {
		like := oneOf(l, randomNames...)
		l.create(oneOf(l, like, like, catalog.StagedName(like, "x")), like)
	}},
	{1, nil, func(l *randomLog, c *catalog.Collection) {
		l.addCatalog(commands.KindUpdateCollection, updateCollection{Name: c.Name,
			Update: api.CollectionUpdate{Metadata: l.payload(), StrictMode: []byte(`{"enabled":true,"require_tenant_filter":false}`)}})
	}},
	{1, nil, func(l *randomLog, c *catalog.Collection) {
		l.addCatalog(commands.KindDeleteCollection, deleteCollection{Name: c.Name})
	}},
	{1, nil, func(l *randomLog, c *catalog.Collection) {
		l.addCatalog(commands.KindUpdateAliases, updateAliases{Actions: []api.AliasAction{
			{Create: &api.Alias{Name: oneOf(l, "a", "b"), Collection: c.Name}}}})
	}},
	{2, nil, func(l *randomLog, c *catalog.Collection) {
		l.addCatalog(commands.KindCreateVectorName, createVectorName{Collection: c.Name, Name: "s", Vectors: api.NewVectors{Sparse: &api.SparseParams{}}})
	}},
	{1, nil, func(l *randomLog, c *catalog.Collection) {
		l.addCatalog(commands.KindDeleteVectorName, deleteVectorName{Collection: c.Name, Name: "s"})
	}},
	{1, nil, func(l *randomLog, _ *catalog.Collection) {
		l.addCatalog(commands.KindSetTime, l.rng.IntN(9))
	}},

	// Recoveries.
	{2, nil, func(l *randomLog, c *catalog.Collection) {
		if len(l.reserved) == 0 {
			l.addCatalog(commands.KindReserveShards, reserveShards{Count: 1})
			return
		}
		m := metaOf(catalog.FinalName(c.Name), 3, 1)
		m.Shards[0], l.reserved = catalog.ShardMeta{ID: l.reserved[0], Group: l.reserved[0]}, l.reserved[1:]
		l.addCatalog(commands.KindReplaceCollections, replaceCollections{Collections: []catalog.Meta{m}})
	}},
	{1, func(c *catalog.Collection) bool { return catalog.IsStaged(c.Name) }, func(l *randomLog, c *catalog.Collection) {
		l.addCatalog(commands.KindStepStaged, stepStaged{Name: c.Name, Publish: l.rng.IntN(3) > 0})
	}},

	// Shard keys.
	{3, (*catalog.Collection).Keyed, func(l *randomLog, c *catalog.Collection) {
		k := createShardKey{Collection: c.ID, Key: oneOf(l, tenantKeys...), Shards: 1 + l.rng.IntN(2)}
		if (c.Distributed || c.Spreading()) && l.rng.IntN(8) > 0 {
			k.Nodes = l.placement(k.Shards)
		}
		l.addCatalog(commands.KindCreateShardKey, k)
	}},
	{1, (*catalog.Collection).Keyed, func(l *randomLog, c *catalog.Collection) {
		l.addCatalog(commands.KindDeleteShardKey, deleteShardKey{c.ID, oneOf(l, tenantKeys...)})
	}},

	// Models.
	{1, nil, func(l *randomLog, c *catalog.Collection) {
		l.addCatalog(commands.KindRecordModel, recordModel{Collection: c.ID, Number: c.Numbers[""], Model: "m",
			Fingerprint: api.ModelFingerprint{1, 2}, Passages: l.rng.IntN(2) == 0})
	}},
	{1, nil, func(l *randomLog, c *catalog.Collection) {
		l.addCatalog(commands.KindBeginModelChange, beginModelChange{c.ID, "", api.NextModel{Size: 3, Model: oneOf(l, "m", "n"), TextField: "text"}})
	}},
	{6, func(c *catalog.Collection) bool { return hasShards(c) && c.ChangingModel() }, (*randomLog).embedded},
	{4, (*catalog.Collection).ChangingModel, func(l *randomLog, c *catalog.Collection) {
		step := stepModelChange{Collection: c.ID, Number: hiddenNumber(c), StaleAt: c.Switches.StaleAt,
			Step: oneOf(l, stepSwitch, stepSwitch, stepSwitch, stepFinish, stepReport, stepCancel, stepReady, stepSeal, stepOpen)}
		if step.Step == stepReport {
			step.Problem = "the model fails"
		}
		l.addCatalog(commands.KindStepModelChange, step)
	}},

	// Clusters.
	{1, nil, func(l *randomLog, c *catalog.Collection) {
		l.addCatalog(commands.KindSpread, l.resharding(c, 1+l.rng.IntN(2)))
	}},
	{2, hasPlacement, func(l *randomLog, c *catalog.Collection) {
		l.addCatalog(commands.KindReshard, l.resharding(c, l.rng.IntN(3)))
	}},
	{6, func(c *catalog.Collection) bool { return c.Resharding != nil }, func(l *randomLog, c *catalog.Collection) {
		l.addCatalog(commands.KindStepReshard, stepResharding{c.Name, c.Resharding.ID(), c.Resharding.Step,
			oneOf(l, SealShards, SealShards, OpenShards, ReplaceShards, ReplaceShards, AbortCopies)})
	}},
	{1, hasPlacement, func(l *randomLog, c *catalog.Collection) {
		p := oneOf(l, c.Placement...)
		l.addCatalog(commands.KindPlaceShard, placeShard{c.Name, p.Shard, p.Version, l.nodes()})
	}},
	{1, hasPlacement, func(l *randomLog, c *catalog.Collection) {
		p := oneOf(l, c.Placement...)
		r := Recovery{Collection: c.Name, Shard: p.Shard, Version: p.Version, Survivor: p.Nodes[0]}
		if team, ok := l.replica.db.catalog.Team("t"); ok && l.rng.IntN(2) == 0 {
			r = Recovery{Team: "t", Shard: team.Shard, Version: team.Version, Survivor: team.Nodes[0]}
		}
		l.addCatalog(commands.KindRecoverGroup, r)
	}},
	{2, nil, func(l *randomLog, _ *catalog.Collection) {
		team, _ := l.replica.db.catalog.Team("t")
		l.addCatalog(commands.KindPutTeam, putTeam{"t", team.Version, l.nodes()})
	}},
	{1, nil, func(l *randomLog, _ *catalog.Collection) { l.addCatalog(commands.KindDeleteTeam, deleteTeam{"t"}) }},
	{1, nil, func(l *randomLog, _ *catalog.Collection) {
		l.addCatalog(commands.KindMarkLeaving, markLeaving{l.nodes()[0], l.rng.IntN(2) == 0, []uint32{7, 8}})
	}},
	{1, nil, func(l *randomLog, _ *catalog.Collection) {
		l.addCatalog(commands.KindMarkJoining, markJoining{l.nodes()[0], l.rng.IntN(2) == 0})
	}},
}

var randomNames = []string{"c1", "c2", "c3", "placed", "keyed", "keyed and placed"}

// create adds a command that creates a collection like the one with a name in randomNames.
func (l *randomLog) create(name, like string) {
	c := createCollection{Name: name, Config: api.DefaultCollectionConfig(3, api.Euclid)}
	c.Config.Optimizer.IndexingThreshold = 1
	switch p := &c.Config.Params; like {
	case "placed":
		p.ShardNumber, p.Distributed, c.Nodes = 2, true, l.placement(2)
	case "keyed", "keyed and placed":
		p.ShardingMethod, c.DistributesKeys = api.ShardingCustom, like != "keyed"
	default:
		p.ShardNumber = 1 + slices.Index(randomNames, like)
	}
	l.addCatalog(commands.KindCreateCollection, c)
}

func (l *randomLog) nodes() []uint64 {
	first := 1 + l.rng.Uint64N(5)
	return []uint64{first, first + 1}[:1+l.rng.IntN(2)]
}

func (l *randomLog) placement(shards int) (nodes [][]uint64) {
	for range shards {
		nodes = append(nodes, l.nodes())
	}
	return nodes
}

func (l *randomLog) field(collection string) createField {
	return createField{Collection: collection, Name: oneOf(l, "b", "a.z", "a.c", "k"),
		Schema: api.FieldSchema{Type: oneOf(l, api.FieldInteger, api.FieldKeyword, api.FieldFloat)}}
}

func (l *randomLog) payload() []byte {
	return fmt.Appendf(nil, `{"b":%d,"a":{"z":%d,"c":[1,2]},"text":"t%d"}`, l.rng.IntN(3), l.rng.IntN(3), l.rng.IntN(2))
}

// vector returns one of few vectors, so that some writes leave a vector as it is.
func (l *randomLog) vector() []float32 { return []float32{1, 2, float32(l.rng.IntN(3))} }

// points returns up to 3 points with 3 dimensions.
func (l *randomLog) points() (points []api.Point) {
	for _, id := range l.ids() {
		points = append(points, api.Point{ID: id, Vectors: api.Unnamed(l.vector()), Payload: l.payload()})
	}
	return points
}

func (l *randomLog) ids() (ids []api.PointID) {
	for range l.rng.IntN(4) {
		ids = append(ids, api.NumberID(l.rng.Uint64N(randomIDs)))
	}
	return ids
}

// edit returns an operation that changes existing points, without its selection.
func (l *randomLog) edit() api.Operation {
	return oneOf(l,
		api.Operation{Kind: api.OpDelete},
		api.Operation{Kind: api.OpSetPayload, Payload: []byte(`{"k":1,"j":2,"a":{"y":3},"text":"new"}`)},
		api.Operation{Kind: api.OpOverwritePayload, Payload: l.payload()},
		api.Operation{Kind: api.OpDeletePayload, Keys: []string{"a.c", "b"}},
		api.Operation{Kind: api.OpClearPayload},
		api.Operation{Kind: api.OpDeleteVectors, Keys: []string{""}},
		api.Operation{Kind: api.OpSetExpiry, Expires: l.rng.Int64N(int64(len(l.entries)+50) * entryMillis)})
}

// writeTo returns a write without operations.
func (l *randomLog) writeTo(c *catalog.Collection, s *shard.Shard) commands.Write {
	w := commands.Write{Collection: c.ID, Shard: s.ID, Switches: len(c.Switches.Names)}
	if l.rng.IntN(4) == 0 {
		w.RecordKey, w.Fingerprint = commands.RecordKey(1, fmt.Sprint(l.rng.IntN(recordKeys))), l.rng.Uint64N(2)
		w.Result = oneOf(l, nil, []byte("result"))
	}
	if l.rng.IntN(3) == 0 {
		w.Request = &commands.Request{Key: l.receiptKey(), Fingerprint: l.rng.Uint64N(2), Progress: l.progress(),
			KeyKind: oneOf(l, commands.KeyTemporary, commands.KeyOfClient), Final: l.rng.IntN(4) == 0}
	}
	return w
}

func (l *randomLog) receiptKey() commands.ReceiptKey {
	return commands.ReceiptKeyOf(fmt.Sprint(l.rng.IntN(recordKeys)))
}

func (l *randomLog) progress() commands.Progress {
	shards := 1 + l.rng.IntN(3)
	return commands.Progress{Slice: commands.SliceOf(l.rng.IntN(shards), shards), Next: commands.StartOf(1 + l.rng.IntN(3))}
}

// write adds a write of any of the kinds that name their points.
func (l *randomLog) write(c *catalog.Collection) {
	s := oneOf(l, c.Shards...)
	w := l.writeTo(c, s)
	if w.RecordKey != ([16]byte{}) && l.rng.IntN(2) == 0 {
		w.ProgressKey = commands.RecordKey(2, fmt.Sprint(l.rng.IntN(recordKeys)))
		w.Following = l.rng.IntN(3)
	}

	for range 1 + l.rng.IntN(3) {
		op := l.edit()
		op.IDs = l.ids()
		if l.rng.IntN(3) > 0 {
			op = api.Operation{Kind: oneOf(l, api.OpUpsert, api.OpUpsert, api.OpUpsert, api.OpUpdateVectors), Points: l.points()}
		}
		for i := range op.Points {
			p := &op.Points[i]
			if _, ok := c.Numbers["s"]; ok && l.rng.IntN(2) == 0 {
				p.Vectors = append(p.Vectors, api.NamedVector{Name: "s", Vector: api.Vector{Kind: api.SparseVector, Indices: []uint32{1, 5, 9}, Values: l.vector()}})
			}
			if c.Change != nil && l.rng.IntN(4) > 0 {
				p.Vectors = append(p.Vectors, api.NamedVector{Name: c.Change.To.Name, Vector: api.Dense(l.vector())})
			}
		}
		w.Operations = append(w.Operations, op)
	}
	w.Numbers = commands.InOrder(l.rng.IntN(3), w.Operations).Numbers
	command, err := w.Append(nil)
	l.add(s.Group, command, err)
}

func (l *randomLog) filteredWrite(c *catalog.Collection) {
	s := c.Around(oneOf(l, c.Shards...).ID).Shards[0]
	w, op := commands.FilteredWrite{Write: l.writeTo(c, s), Resolved: l.rng.IntN(2) == 0}, l.edit()
	op.Filter = filterFrom(l.t, keyIs(oneOf(l, "b", "a.z"), l.rng.IntN(3)))
	if w.Resolved {
		op.IDs = firstIDs(randomIDs)
	}
	w.Operations = []api.Operation{op}
	command, err := w.Append(nil)
	l.add(s.Group, command, err)
}

func (l *randomLog) continueWrite(c *catalog.Collection) {
	pending := l.replica.db.pending.of(c.ID)
	if len(pending) == 0 {
		return
	}
	p := oneOf(l, pending...)
	if p.Shards != nil {
		c = c.Around(p.Shards[0])
	}
	s := oneOf(l, c.Shards...)
	next := commands.ContinueWrite{Shard: s.ID, Write: p.Index, Left: randomIDs, Last: l.rng.IntN(2) == 0, IDs: firstIDs(randomIDs)}
	l.add(s.Group, next.Append(nil), nil)
}

// embedded adds the results of a model for a shard: hidden vectors, or passages after the switch.
func (l *randomLog) embedded(c *catalog.Collection) {
	s := oneOf(l, c.Shards...)
	results := storeEmbedded{Collection: c.ID, Shard: s.ID, Number: c.Numbers[""]}
	for _, id := range firstIDs(randomIDs) {
		row, ok, err := l.replica.store.Point(s.ID, id)
		l.must(err)
		if !ok {
			continue
		}
		e := shard.Embedded{ID: id, Text: xxh3.HashString("t0")}
		if c.Change != nil {
			results.Number = c.Change.To.Number
			e.Text, e.Vector = xxh3.HashString(schema.TextAt(row.Payload, c.Change.Field)), binary.AppendFloat32s(nil, l.vector())
		}
		results.Points = append(results.Points, e)
	}
	l.addJSON(s.Group, commands.KindEmbedded, results)
}

// ofShard generates n entries for the DB of a distributed shard. The shard replaces two others, and
// is itself replaced again and again.
func (l *randomLog) ofShard(n int) {
	t, rng := l.t, l.rng
	d := definition{Name: "c", Config: api.DefaultCollectionConfig(3, api.Euclid), Numbers: map[string]uint16{"": 0}, NextNumber: 1}
	follow := func() {
		d.Revision++
		l.addCatalog(commands.KindFollow, d)
	}
	follow()
	id := func() (id [16]byte) {
		for i := range id {
			id[i] = byte(rng.IntN(256))
		}
		return id
	}
	copied := map[uint32]logentry.BatchID{}      // the last migration batches
	delivered := map[uint64]logentry.MessageID{} // the last outbox messages
	sealed := func() bool { return d.Resharding != nil && d.Resharding.Sealed }
	logs := []uint64{100, reshard.Forwarded(100, 20), reshard.Forwarded(100, 21)}
	for len(l.entries) < n {
		switch rng.IntN(10) {
		case 0:
			d.Resharding, d.Fields = nil, nil
			if rng.IntN(2) == 0 {
				d.Fields = []createField{l.field(d.Name)}
			}
			if rng.IntN(4) > 0 {
				d.Resharding = &catalog.Resharding{Shards: []api.ShardPlacement{{Shard: 50}}, Step: uint32(d.Revision),
					Sealed: rng.IntN(3) == 0}
			}
			follow()
		case 1, 2, 3:
			from := 20 + rng.Uint32N(2)
			p := logentry.MigrationBatch{From: from, After: copied[from], Copied: logentry.Copied{Last: id(), Step: uint32(len(l.entries)),
				Complete: rng.IntN(4) == 0, Rows: []byte("z")}}
			if points := l.points(); len(points) > 0 {
				p.Operations = append(p.Operations, api.Operation{Kind: api.OpUpsert, Points: points})
			}
			if ids := l.ids(); len(ids) > 0 {
				p.Operations = append(p.Operations, api.Operation{Kind: api.OpDelete, IDs: ids})
			}
			if rng.IntN(3) == 0 {
				p.Records = []logentry.IdempotencyRecord{{Key: commands.RecordKey(1, fmt.Sprint(rng.IntN(recordKeys))),
					Time: int64(len(l.entries)) * entryMillis, Fingerprint: rng.Uint64N(2)}}
			}
			if rng.IntN(2) == 0 {
				receipt := commands.Receipt{Done: []commands.Progress{l.progress()}}
				p.Records = append(p.Records, logentry.IdempotencyRecord{Key: l.receiptKey(),
					Time: int64(len(l.entries)) * entryMillis, Fingerprint: rng.Uint64N(2), Result: receipt.Encode()})
			}
			if rng.IntN(5) == 0 {
				p.After = id() // from a node that has lost the lead
			} else {
				copied[from] = p.Copied.Last
				if rng.IntN(4) == 0 {
					p.Sources = []logentry.MigrationSource{{Log: logs[rng.IntN(len(logs))], Last: id()}}
					delivered[p.Sources[0].Log] = p.Sources[0].Last
				}
			}
			command, err := commands.AppendMigrationBatch(nil, &p)
			l.add(catalog.MetaGroup, command, err)
		case 4, 5:
			w := commands.Write{Collection: soleNumber, Shard: soleNumber,
				Operations: []api.Operation{{Kind: api.OpUpsert, Points: l.points()}}}
			command, err := w.Append(nil)
			if err != nil {
				t.Fatal(err)
			}
			from := logs[rng.IntN(len(logs))]
			delivery := logentry.Delivery{From: from, After: delivered[from],
				Messages: []logentry.OutboxMessage{{ID: id(), Writes: binary.AppendBytes(binary.AppendUvarint(nil, 0), command)}}}
			if rng.IntN(5) == 0 {
				delivery.After = id()
			} else if !sealed() {
				delivered[from] = delivery.Messages[0].ID
			}
			l.add(catalog.MetaGroup, commands.AppendDelivery(nil, &delivery), nil)
		default:
			l.generate(generators[rng.IntN(pointGenerators)])
		}
	}
}

// resharding returns a command that gives a collection, or one of its keys, other shards.
func (l *randomLog) resharding(c *catalog.Collection, factor int) reshardCollection {
	r := api.Reshard{Shards: l.rng.IntN(4), Copies: factor}
	if c.Keyed() && l.rng.IntN(3) == 0 {
		r.Key = new(oneOf(l, tenantKeys...))
	}
	command, copies := planResharding(c, &c.Config.Params, r)
	command.Nodes = l.placement(len(copies))
	return command
}
