package engine

import (
	"context"
	"encoding/binary"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/engine/internal/reshard"
	"github.com/vectord/vectord/internal/logentry"
)

// Version 13 of the log has no receipts. There, each shard records its part of each group under a
// key of its own, the former key. This file writes such records, and decodes them into a receipt.
//
// A ledger keeps its version, and a cluster has version 13 until all its nodes are upgraded. For a
// day after the upgrade, commands have both kinds of keys, so that Apply also skips what an attempt
// from before has done.

// versionLag is a generous bound on how long a shard may still have version 13 after its cluster.
const versionLag = time.Hour

// hasFormerKeys reports whether any shards of the collection may have live records of the write
// under former keys.
func (w *runningWrite) hasFormerKeys() bool {
	since := w.fanout.db.receiptsSince()
	if w.key == "" || since == 0 {
		return false
	}
	isRecent := !commands.Expired(since, w.fanout.reader.Now()-versionLag.Milliseconds())
	return isRecent && int64(w.collection.Created) <= since
}

// hasFormerLayouts reports whether replaced shards may have left such records.
func (w *runningWrite) hasFormerLayouts() bool {
	return w.hasFormerKeys() && w.collection.EarlierLayouts() != nil
}

// layoutHasFormerKeys is hasFormerKeys for the earlier layout at a position. The present layout
// follows the last of them.
func (w *runningWrite) layoutHasFormerKeys(position int) bool {
	beganInTime := position == 0 || w.collection.EarlierLayouts()[position-1].Until <= w.fanout.db.receiptsSince()
	return w.hasFormerKeys() && beganInTime
}

// layout returns the present shards in the form of an earlier layout.
func (w *runningWrite) layout() catalog.Layout {
	isWhole := len(w.collection.Placement) == 1 && w.collection.EarlierLayouts() == nil
	return catalog.Layout{Shards: w.collection.IDs(), Until: math.MaxInt64, Whole: isWhole, Ordinary: !w.collection.Distributed}
}

// mayMerge reports whether the shards of a layout get several steps at once.
func (w *runningWrite) mayMerge(in catalog.Layout) bool {
	return len(in.Shards) == 1 && (in.Ordinary || !w.hasFormerKeys() || w.hasOneFormerKey(in))
}

// hasOneFormerKey reports whether a distributed shard gets the whole write at once, under its own
// key.
func (w *runningWrite) hasOneFormerKey(in catalog.Layout) bool {
	isOneGroup := len(w.steps) == 1 || !slices.ContainsFunc(w.steps, func(s step) bool { return s.separate })
	return in.Whole && w.ofClient && isOneGroup
}

// partKey returns the key for the part of a request at a position.
func partKey(position int, key string) string { return fmt.Sprintf("%d %s", position, key) }

// formerKey returns the key under which a shard of a layout records its operations of a group.
func (w *runningWrite) formerKey(in catalog.Layout, g *group, ops []api.Operation) (k commands.FormerKey, err error) {
	k = commands.FormerKey{Key: partKey(g.first, w.key), Fingerprint: w.fingerprint, Derived: !w.ofClient}
	switch {
	case g.result != nil && !in.Ordinary:
		k.Key = w.key
		k.Fingerprint, err = w.endFingerprint()
		return k, err
	case in.Ordinary && g.end == len(w.steps), w.hasOneFormerKey(in):
		k.Key = w.key
	case in.Ordinary && w.ofClient:
		k.Key = "\x00group " + k.Key
	}

	k.Derived = k.Derived || w.steps[g.first].byFilter
	if !in.Ordinary && w.ofClient {
		k.Fingerprint, err = commands.Fingerprint(ops)
	}
	return k, err
}

// endFingerprint returns the fingerprint with which the home shard records the end of the write.
func (w *runningWrite) endFingerprint() (uint64, error) {
	hash := fmt.Sprintf("%016x", w.fingerprint)
	return commands.Fingerprint([]api.Operation{{Kind: api.OpDeletePayload, Keys: []string{hash}}})
}

// addFormerKeys gives the parts of a group their former keys, if they need them.
func (w *runningWrite) addFormerKeys(g *group, parts []*Part) (err error) {
	if !w.layoutHasFormerKeys(len(w.collection.EarlierLayouts())) {
		return nil
	}

	in := w.layout()
	for _, part := range parts {
		if part == nil || part.OnlyAnnounces() {
			continue
		}
		if part.Former, err = w.formerKey(in, g, part.Operations); err != nil {
			return err
		}
	}
	return nil
}

// recordFormerEnd records in the home shard that a client's write to distributed shards has ended,
// if these keep no receipts.
func (w *runningWrite) recordFormerEnd(ctx context.Context) error {
	if w.request != nil || !w.collection.Distributed || w.hasOneFormerKey(w.layout()) {
		return nil
	}

	id := w.index
	w.steps = append(w.steps, step{result: binary.LittleEndian.AppendUint64(nil, id)})
	_, _, err := w.runGroup(ctx, ctx, len(w.steps)-1)
	w.index = id
	return err
}

// formerRecord is a record that a write may have left under a former key.
type formerRecord struct {
	recordLocation
	fingerprints []uint64          // one of which it must have
	done         commands.Progress // what it shows
	// part, if not nil, has the numbers of a shard's items, and the record says how many are left.
	part  []commands.Number
	isEnd bool // it is that of the home shard
}

// readFormer adds the records under former keys to w.earlier. A layout's items depend on the
// records of the previous layout, so it reads the layouts in order.
func (w *runningWrite) readFormer(ctx context.Context) error {
	if !w.hasFormerKeys() {
		return nil
	}

	layouts := append(slices.Clip(w.collection.EarlierLayouts()), w.layout())
	for position, in := range layouts {
		w.earlier.replaced.Done = slices.Clone(w.earlier.Done)
		if commands.Expired(in.Until, w.fanout.reader.Now()) || !w.layoutHasFormerKeys(position) {
			continue
		}

		wanted, err := w.formerRecords(layouts[position:])
		if err != nil {
			return err
		}
		locations := make([]recordLocation, len(wanted))
		for i := range wanted {
			locations[i] = wanted[i].recordLocation
		}
		records, err := w.readRecords(ctx, locations)
		if err != nil {
			return err
		}

		for i, record := range records {
			if !w.isLive(record) {
				continue
			}
			if err := w.addFormer(&wanted[i], record); err != nil || wanted[i].isEnd {
				return err
			}
		}
	}
	return nil
}

// formerRecords returns all records that the write may have left in the first of some layouts. The
// last one is the present layout. The record of the home shard comes first.
func (w *runningWrite) formerRecords(layouts []catalog.Layout) (all []formerRecord, err error) {
	in, shards := layouts[0], len(layouts[0].Shards)
	collection := uint32(soleNumber)
	if in.Ordinary {
		collection = w.collection.ID
	}
	add := func(shardIndex int, key [16]byte, r formerRecord) {
		r.key, r.shardIndex = reshard.Locate(layouts, shardIndex, key)
		r.fingerprints = append(r.fingerprints, w.fingerprint)
		all = append(all, r)
	}

	ownKey, end := commands.RecordKey(collection, w.key), commands.StartOf(len(w.steps))
	if in.Ordinary { // each shard records the last group under the client's key
		for i := range shards {
			add(i, ownKey, formerRecord{done: commands.Progress{Slice: commands.SliceOf(i, shards), Next: end}})
		}
	} else {
		r := formerRecord{done: commands.Progress{Slice: commands.AllPoints, Next: end}, isEnd: true}
		if r.fingerprints, err = w.endFingerprints(in); err != nil {
			return nil, err
		}
		add(commands.ReceiptKeyOf(w.key).Home(shards), ownKey, r)
	}

	for first := 0; first < len(w.steps); {
		g := groupAt(w.steps, first, w.mayMerge(in))
		first = g.end

		for i, part := range g.divide(catalog.DistributedMap(in.Shards), &w.earlier.replaced) {
			if len(part.Operations) == 0 {
				continue
			}
			k, err := w.formerKey(in, &g, part.Operations)
			if err != nil {
				return nil, err
			}
			progressKey, err := k.ProgressKey(collection, part.Operations)
			if err != nil {
				return nil, err
			}

			done := commands.Progress{Slice: commands.SliceOf(i, shards), Next: commands.StartOf(g.end)}
			r := formerRecord{fingerprints: []uint64{k.Fingerprint}, done: done}
			if k.Key != w.key {
				add(i, commands.RecordKey(collection, k.Key), r)
			}
			if progressKey != ([16]byte{}) {
				r.part = part.Numbers
				add(i, progressKey, r)
			}
		}
	}
	return all, nil
}

// endFingerprints returns the fingerprints that the write may have in its home shard.
func (w *runningWrite) endFingerprints(in catalog.Layout) ([]uint64, error) {
	end, err := w.endFingerprint()
	if err != nil || !w.hasOneFormerKey(in) {
		return []uint64{end}, err
	}

	whole, err := commands.Fingerprint(groupAt(w.steps, 0, true).Operations)
	return []uint64{end, whole}, err
}

// addFormer decodes a record, and adds it to w.earlier.
func (w *runningWrite) addFormer(of *formerRecord, record logentry.IdempotencyRecord) error {
	if !slices.Contains(of.fingerprints, record.Fingerprint) {
		return commands.ErrKeyReused
	}

	receipt := commands.Receipt{}
	done := of.done
	if of.part == nil {
		receipt.Index, receipt.Outcome = commands.CutIndex(record.Result)
	} else if items := commands.ItemsDone(len(of.part), record.Result); items < len(of.part) {
		done.Next = of.part[items]
	}

	result, refusal := commands.DecodeOutcome(receipt.Outcome)
	if w.ofClient && len(result) == 8 { // see recordFormerEnd
		receipt.Index, receipt.Outcome = binary.LittleEndian.Uint64(result), nil
	}
	if refusal == nil {
		receipt.Add(done)
	}

	if of.isEnd { // it has the id that the client has got
		w.earlier = earlierAttempts{}
	}
	w.earlier.add(receipt)
	return nil
}

// FormerPart returns the part that a node means if it sends a distributed shard operations of a
// client, with a former key or without.
func FormerPart(ops []api.Operation, key string) (part Part, err error) {
	for _, s := range stepsOf(ops) {
		part.Numbered, part.ByFilter = part.Concat(s.Numbered), s.byFilter
	}

	if key != "" {
		part.Former.Key = key
		part.Former.Fingerprint, err = commands.Fingerprint(ops)
	}
	return part, err
}
