package engine

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/engine/catalog"
	"github.com/vectord/vectord/engine/commands"
	"github.com/vectord/vectord/engine/reshard"
	"github.com/vectord/vectord/internal/binary"
	"github.com/vectord/vectord/internal/crosslog"
)

// When a task is completed, it can write points to collections. This file delivers these points if
// the collection is in another log than the task. That is always so for placed collections, and for
// all collections if the task belongs to a team.
//
// The completion commits such writes as intents in the task's log. The leader of the task's log
// then delivers them. To apply each intent only once, a DB stores the last intent that it got from
// each log, in the same commit as the intent's writes. It then accepts only intents that follow the
// stored one. Package scheduler/outbox explains this in detail.

const (
	// intentBytesMax bounds what a completion writes to one log. It is less than the largest command
	// of a log.
	intentBytesMax = 60 << 20
	// sourcesMax is the number of logs whose last intent a DB stores. There are never that many
	// teams at once, but the entries of deleted teams would otherwise pile up. All replicas must
	// remove the same entries, so changing this number requires a new kind of command.
	sourcesMax = 1_024
	// forwardedMax is the same for the intents that were meant for shards which other shards have
	// replaced. There may be as many of these entries as teams times replaced shards.
	forwardedMax = 1 << 14
	// The DB of a placed shard has one collection with one shard. Both have the number soleNumber,
	// because numbers start at 1.
	soleNumber = 1
)

// source is the last intent that came from another log.
type source struct {
	Last  crosslog.IntentID `json:"last"`
	Index uint64            `json:"index"` // log index of the entry that delivered it
	// Next is the intent after Last if that was too large for one command. Done is how many of its
	// items were applied (see commands.Items).
	Next crosslog.IntentID `json:"next,omitzero"`
	Done int               `json:"done,omitzero"`
}

// partlyDelivered is the result of a delivery that was too large for one command.
type partlyDelivered crosslog.Delivered

func sourceKey(log uint64) string { return catalog.MetaSourcePrefix + strconv.FormatUint(log, 10) }

func readSource(log string, value []byte) (number uint64, s source, err error) {
	if number, err = strconv.ParseUint(log, 10, 64); err == nil {
		err = json.Unmarshal(value, &s)
	}
	return number, s, err
}

// elsewhere holds the writes that a completion makes in other logs. Its keys are the numbers of
// these logs.
type elsewhere map[uint32]*intentWrites

// intentWrites are write commands for one log, each preceded by its length. The shard can only
// apply them when it has reached the given revision of its collection. The revision is 0 for
// collections that all nodes keep.
type intentWrites struct {
	revision uint64
	commands []byte
}

// addPlaced splits operations on a placed collection by shard. It adds each part as a command for
// the DB of its shard.
func (e elsewhere) addPlaced(col *catalog.Collection, ops []vectord.Operation) error {
	for place, parts := range col.Divided(ops) {
		if len(parts) == 0 {
			continue
		}
		w := commands.Write{Collection: soleNumber, Shard: soleNumber, Operations: parts}
		command, err := w.Append(nil)
		if err != nil {
			return err
		}
		shard := col.Placement[place].Shard
		if e[shard] == nil {
			e[shard] = &intentWrites{}
		}
		e[shard].revision = max(e[shard].revision, col.Revision)
		e[shard].commands = binary.AppendBytes(e[shard].commands, command)
	}
	return nil
}

// intents returns the writes as intents, ready to be committed.
func (e elsewhere) intents() ([]crosslog.Intent, error) {
	id := reshard.NewID()
	intents := make([]crosslog.Intent, 0, len(e))
	for _, log := range slices.Sorted(maps.Keys(e)) {
		w := e[log]
		if len(w.commands) > intentBytesMax {
			return nil, vectord.Errorf(vectord.KindTooLarge,
				"the points and memories of a completion for one shard take %d bytes, at most %d are accepted",
				len(w.commands), intentBytesMax)
		}
		intents = append(intents, crosslog.Intent{ID: id, To: log,
			Writes: append(binary.AppendUvarint(nil, w.revision), w.commands...)})
	}
	return intents, nil
}

// Deliver sends intents to the log that they are for. After an error it is unknown whether they
// arrived.
func (db *DB) Deliver(ctx context.Context, to uint32, d crosslog.Delivery) (crosslog.Delivered, error) {
	if to == crosslog.ClusterLog {
		return db.Receive(ctx, d)
	}
	p, ok := db.catalog.PlacementOf(to)
	if !ok {
		// The collection was deleted, or this node has not applied its creation yet.
		if _, err := db.log.Barrier(ctx); err != nil {
			return crosslog.Delivered{}, err
		}
		if p, ok = db.catalog.PlacementOf(to); !ok {
			if next := db.catalog.SuccessorsOf(to); next != nil {
				return db.forward(ctx, to, next, d)
			}
			return crosslog.Delivered{Last: d.Intents[len(d.Intents)-1].ID, Lost: len(d.Intents)}, nil
		}
	}
	shard, err := db.reader.PlacedShard(p)
	if err != nil {
		return crosslog.Delivered{}, err
	}
	return shard.Receive(ctx, d)
}

// forward delivers intents to the shards that have replaced the one for which they are meant.
//
// Each new shard remembers the last of these intents for itself, beginning with the last one that
// the replaced shard got. The new shards always get them in the same order of shards. So the last
// shard in this order never has more than the others, and its last intent counts for all of them.
func (db *DB) forward(ctx context.Context, to uint32, next []uint32, d crosslog.Delivery) (crosslog.Delivered, error) {
	parts, err := redivided(d.Intents, len(next))
	if err != nil {
		return crosslog.Delivered{}, err
	}
	from := reshard.Forwarded(d.From, to)
	// Nobody has made an intent with this id, so the answer says which intent was the last.
	unknown := crosslog.Intent{ID: reshard.NewID(), Writes: binary.AppendUvarint(nil, 0)}
	known, err := db.Deliver(ctx, next[len(next)-1],
		crosslog.Delivery{From: from, After: reshard.NewID(), Intents: []crosslog.Intent{unknown}})
	if err != nil || known.Last != d.After {
		return crosslog.Delivered{Last: known.Last}, err
	}
	all := crosslog.Delivered{Last: d.Intents[len(d.Intents)-1].ID}
	for i, shard := range next {
		part := crosslog.Delivery{From: from, After: d.After, Intents: parts[i]}
		for {
			r, err := db.Deliver(ctx, shard, part)
			if err != nil {
				return crosslog.Delivered{}, err
			}
			all.Lost = max(all.Lost, r.Lost)
			// If the shard has refused the part, it has got some or all of these intents before.
			had := slices.IndexFunc(part.Intents, func(i crosslog.Intent) bool { return i.ID == r.Last })
			if had < 0 || had == len(part.Intents)-1 {
				break
			}
			part.After, part.Intents = r.Last, part.Intents[had+1:]
		}
	}
	return all, nil
}

// redivided returns the part of each intent for each of a number of shards.
func redivided(intents []crosslog.Intent, shards int) ([][]crosslog.Intent, error) {
	of := catalog.Collection{Placement: make([]vectord.ShardPlacement, shards)}
	parts := make([][]crosslog.Intent, shards)
	for _, i := range intents {
		r := binary.Reader{Rest: i.Writes}
		revision := r.Uvarint()
		writes := make([][]byte, shards)
		for p := range writes {
			writes[p] = binary.AppendUvarint(nil, revision)
		}
		for r.Err == nil && len(r.Rest) > 0 {
			_, body, err := commands.Split(r.Bytes())
			if err != nil {
				return nil, err
			}
			w, err := commands.DecodeWrite(body)
			if err != nil {
				return nil, err
			}
			for p, ops := range of.Divided(w.Operations) {
				if len(ops) == 0 {
					continue
				}
				command, err := (&commands.Write{Collection: soleNumber, Shard: soleNumber, Operations: ops}).Append(nil)
				if err != nil {
					return nil, err
				}
				writes[p] = binary.AppendBytes(writes[p], command)
			}
		}
		if r.Err != nil {
			return nil, fmt.Errorf("intent: %w", r.Err)
		}
		for p := range parts {
			parts[p] = append(parts[p], crosslog.Intent{ID: i.ID, Writes: writes[p]})
		}
	}
	return parts, nil
}

// Receive applies intents to this DB if they follow the last intent that the DB got from the same
// log.
func (db *DB) Receive(ctx context.Context, d crosslog.Delivery) (crosslog.Delivered, error) {
	if err := db.budget.Admit(); err != nil {
		return crosslog.Delivered{}, err
	}
	if err := db.fit(ctx, d.Intents); err != nil {
		return crosslog.Delivered{}, err
	}
	for lost := 0; ; {
		r, err := db.log.Propose(ctx, catalog.MetaGroup, commands.AppendDelivery(nil, &d))
		if err = cmp.Or(err, r.Err); err != nil {
			return crosslog.Delivered{}, err
		}
		part, more := r.Value.(partlyDelivered)
		if !more {
			all := r.Value.(crosslog.Delivered)
			all.Lost += lost
			return all, nil
		}
		last := slices.IndexFunc(d.Intents, func(i crosslog.Intent) bool { return i.ID == part.Last })
		d.After, d.Intents, lost = part.Last, d.Intents[last+1:], lost+part.Lost
	}
}

// fit returns an error if the DB of a shard has an older revision of its collection than an intent
// needs. The DB may then lack vector names that the intent uses. If indexing is behind, all intents
// wait together, because each wait begins at the end of the line.
func (db *DB) fit(ctx context.Context, intents []crosslog.Intent) error {
	revision := uint64(0)
	for _, i := range intents {
		r := binary.Reader{Rest: i.Writes}
		if revision = max(revision, r.Uvarint()); r.Err != nil {
			return vectord.Errorf(vectord.KindInvalid, "malformed intent of %d bytes", len(i.Writes))
		}
	}
	if revision == 0 {
		return nil
	}
	col := db.catalog.Get(soleNumber)
	if col == nil || col.Revision < revision {
		return vectord.Refuse(vectord.KindClosed, vectord.CodeShardUnavailable,
			"the shard has not reached revision %d of its collection yet", revision)
	}
	return db.waitForIndex(ctx, col, nil)
}

// deliver applies a delivery if it follows the last intent that was applied from the same log. It
// cannot refuse any writes, because the completion of the task was already acknowledged. It skips
// writes to collections or vector names that were dropped in the meantime. If these writes had
// arrived earlier, the drop would have deleted the written data.
func (a *Applier) deliver(e vectord.Entry, d *crosslog.Delivery) (value any, err error) {
	before := a.db.sources[d.From]
	r := crosslog.Delivered{Last: before.Last}
	if r.Last != d.After {
		return r, nil
	}
	for _, intent := range d.Intents {
		writes := binary.Reader{Rest: intent.Writes}
		writes.Uvarint() // the revision, which the proposer has checked
		if writes.Err != nil {
			return nil, fmt.Errorf("intent: %w", writes.Err)
		}
		parts, gone, err := a.located(writes.Rest)
		if err != nil {
			return nil, err
		}
		done := 0
		if intent.ID == before.Next {
			done = before.Done
		}
		done, more, err := a.writeSome(parts, done)
		if err != nil {
			return nil, err
		}
		if more {
			return partlyDelivered(r), a.putSource(d.From, source{Last: r.Last, Index: e.Index, Next: intent.ID, Done: done})
		}
		if r.Last = intent.ID; gone {
			r.Lost++
		}
	}
	return r, a.putSource(d.From, source{Last: r.Last, Index: e.Index})
}

func (a *Applier) putSource(log uint64, s source) error {
	sources, most := a.db.sources, sourcesMax
	if reshard.IsForwarded(log) {
		most = forwardedMax
	}
	if _, known := sources[log]; !known && len(sources) >= most {
		a.forgetOldest(log, most)
	}
	sources[log] = s
	return a.putMeta(sourceKey(log), s)
}

// forgetOldest removes the source with the oldest intent if there are at least `most` sources of
// the same kind as the given one.
func (a *Applier) forgetOldest(log uint64, most int) {
	sources, oldest, count := a.db.sources, log, 0
	for other, of := range sources {
		if reshard.IsForwarded(other) != reshard.IsForwarded(log) {
			continue
		}
		count++
		if oldest == log || of.Index < sources[oldest].Index || of.Index == sources[oldest].Index && other < oldest {
			oldest = other
		}
	}
	if count >= most {
		delete(sources, oldest)
		a.batch.DeleteMeta(sourceKey(oldest))
	}
}

// dropUnknownVectors removes the vectors that do not fit the collection.
func dropUnknownVectors(col *catalog.Collection, ops []vectord.Operation) {
	for i := range ops {
		for j := range ops[i].Points {
			point := &ops[i].Points[j]
			point.Vectors = slices.DeleteFunc(point.Vectors, func(v vectord.NamedVector) bool {
				return col.CheckVectors(vectord.Vectors{v}) != nil
			})
		}
	}
}
