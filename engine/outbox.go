package engine

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/engine/internal/reshard"
	"github.com/vectord/vectord/internal/binary"
	"github.com/vectord/vectord/internal/logentry"
)

// When a task is completed, it can write points to collections. This file delivers these points if
// the collection is in another log than the task. That is always so for distributed collections,
// and for all collections if the task belongs to a team.
//
// The completion commits such writes as outbox messages in the task's log. The leader of the task's
// log then delivers them. To apply each message only once, a DB stores the last message that it got
// from each log, in the same commit as the message's writes. It then accepts only messages that
// follow the stored one. Package scheduler/internal/outbox explains this in detail.

const (
	// messageBytesMax bounds what a completion writes to one log. It is less than the largest command
	// of a log.
	messageBytesMax = 60 << 20
	// sourcesMax is the number of logs whose last message a DB stores. There are never that many
	// teams at once, but the entries of deleted teams would otherwise pile up. All replicas must
	// remove the same entries, so changing this number requires a new kind of command.
	sourcesMax = 1_024
	// forwardedMax is the same for the messages that were meant for shards which other shards have
	// replaced. There may be as many of these entries as teams times replaced shards.
	forwardedMax = 1 << 14
	// The DB of a distributed shard has one collection with one shard. Both have the number
	// soleNumber, because numbers start at 1.
	soleNumber = 1
)

// source is the last message that came from another log.
type source struct {
	Last  logentry.MessageID `json:"last"`
	Index uint64             `json:"index"` // log index of the entry that delivered it
	// Next is the message after Last if that was too large for one command. Done is how many of its
	// items were applied (see commands.Items).
	Next logentry.MessageID `json:"next,omitzero"`
	Done int                `json:"done,omitzero"`
}

// received is the result of the command of a delivery.
type received struct {
	logentry.Delivered
	more bool // the delivery was too large for one command
	// held has the writes of the message after Last, if some of them have moved (see passOn). done is
	// how many of their items were applied before.
	held []locatedWrite
	done int
}

func sourceKey(log uint64) string { return catalog.MetaSourcePrefix + strconv.FormatUint(log, 10) }

func readSource(log string, value []byte) (number uint64, s source, err error) {
	if number, err = strconv.ParseUint(log, 10, 64); err == nil {
		err = json.Unmarshal(value, &s)
	}
	return number, s, err
}

// elsewhere holds the writes that a completion makes in other logs. Its keys are the numbers of
// these logs.
type elsewhere map[uint32]*outboxWrites

// outboxWrites are write commands for one log, each preceded by its length. The shard can only
// apply them when it has reached the given revision of its collection. The revision is 0 for
// collections that all nodes keep.
type outboxWrites struct {
	revision uint64
	commands []byte
}

// addDistributed splits operations by the shards of a map. It adds each part as a command for the
// DB of its shard, which must have reached the given revision of the collection. switches is as in
// commands.Write.
func (e elsewhere) addDistributed(to *catalog.ShardMap, revision uint64, switches int, ops []api.Operation) error {
	for shardIndex, parts := range to.Divided(ops) {
		if len(parts) == 0 {
			continue
		}
		w := commands.Write{Collection: soleNumber, Shard: soleNumber, Operations: parts, Switches: switches}
		command, err := w.Append(nil)
		if err != nil {
			return err
		}
		shard := to.Placement[shardIndex].Shard
		if e[shard] == nil {
			e[shard] = &outboxWrites{}
		}
		e[shard].revision = max(e[shard].revision, revision)
		e[shard].commands = binary.AppendBytes(e[shard].commands, command)
	}
	return nil
}

// addInOrder adds operations on a distributed collection as a command for the main DB, so that
// passOn takes them to the shards.
func (e elsewhere) addInOrder(col *catalog.Collection, ops []api.Operation) error {
	if len(ops) == 0 {
		return nil
	}
	w := commands.Write{Collection: col.ID, Shard: col.Placement[0].Shard, Operations: ops, Switches: len(col.Switches.Names)}
	command, err := w.Append(nil)
	e[memoryLog(col)] = &outboxWrites{commands: binary.AppendBytes(nil, command)}
	return err
}

// messages returns the writes as outbox messages, ready to be committed.
func (e elsewhere) messages() ([]logentry.OutboxMessage, error) {
	id := reshard.NewID()
	messages := make([]logentry.OutboxMessage, 0, len(e))
	for _, log := range slices.Sorted(maps.Keys(e)) {
		w := e[log]
		if len(w.commands) > messageBytesMax {
			return nil, api.Errorf(api.KindTooLarge,
				"the points and memories of a completion for one shard take %d bytes, at most %d are accepted",
				len(w.commands), messageBytesMax)
		}
		messages = append(messages, logentry.OutboxMessage{ID: id, To: log,
			Writes: append(binary.AppendUvarint(nil, w.revision), w.commands...)})
	}
	return messages, nil
}

// Deliver sends messages to the log that they are for. After an error it is unknown whether they
// arrived.
func (co *Coordinator) Deliver(ctx context.Context, to uint32, d logentry.Delivery) (logentry.Delivered, error) {
	if to&memoryLogBit != 0 { // the main DB counts the messages of each collection separately
		to, d.From = logentry.ClusterLog, reshard.Forwarded(d.From, to)
	}
	if to == logentry.ClusterLog {
		return retry(ctx, co.fanout, func() (logentry.Delivered, error) { return co.deliverToMain(ctx, d) })
	}
	p, ok := co.catalog.PlacementOf(to)
	if !ok {
		// The collection was deleted, or this node has not applied its creation yet.
		if _, err := co.db.Barrier(ctx); err != nil {
			return logentry.Delivered{}, err
		}
		if p, ok = co.catalog.PlacementOf(to); !ok {
			if next := co.catalog.SuccessorsOf(to); next != nil {
				return co.forward(ctx, to, next, d)
			}
			return logentry.Delivered{Last: d.Messages[len(d.Messages)-1].ID, Lost: len(d.Messages)}, nil
		}
	}
	shard, err := co.reader.ShardClient(p)
	if err != nil {
		return logentry.Delivered{}, err
	}
	return shard.Receive(ctx, d)
}

// Overlapping returns the other logs whose earlier messages may write the same points as a message
// for the given log. The outbox must deliver those messages first.
func (co *Coordinator) Overlapping(ctx context.Context, to uint32) ([]uint32, error) {
	if to == logentry.ClusterLog { // an ordinary collection has never had another log
		return nil, nil
	}
	if logs := co.overlapping(to); logs != nil {
		return logs, nil
	}
	// The collection was deleted, or this node does not know its new shards yet.
	_, err := co.db.Barrier(ctx)
	return co.overlapping(to), err
}

// overlapping is Overlapping by this node's catalog. It returns nil if no collection has the log.
func (co *Coordinator) overlapping(to uint32) []uint32 {
	for _, col := range co.catalog.AllDistributed() {
		switch view := col.Around(to); {
		case !col.Distributed: // it is being spread
		case to == memoryLog(col):
			return otherRoutes(to, col.EachKey()...)
		case view != nil && hasLog(view, to):
			return otherRoutes(to, view)
		}
	}
	return nil
}

// otherRoutes returns the logs that lead to the points of some results of EachKey, or once did,
// without the route that has the given log. The logs of a route divide the points among themselves.
func otherRoutes(log uint32, views ...*catalog.Collection) []uint32 {
	var routes [][]uint32
	for _, view := range views {
		routes = append(routes, view.IDs(), []uint32{memoryLog(view)})
		for _, l := range view.EarlierLayouts() {
			if l.Ordinary {
				l.Shards = []uint32{logentry.ClusterLog}
			}
			routes = append(routes, l.Shards)
		}
	}
	logs := slices.Concat(slices.DeleteFunc(routes, func(logs []uint32) bool { return slices.Contains(logs, log) })...)
	slices.Sort(logs)
	return slices.Compact(logs)
}

// hasLog reports whether one result of EachKey has a distributed shard with this log, or once had.
// It runs for every collection, so it builds no routes.
func hasLog(view *catalog.Collection, log uint32) bool {
	return view.Index(log) >= 0 ||
		slices.ContainsFunc(view.EarlierLayouts(), func(l catalog.Layout) bool { return !l.Ordinary && slices.Contains(l.Shards, log) })
}

// forward delivers messages to the shards that have replaced the one for which they are meant.
//
// Each new shard remembers the last of these messages for itself, beginning with the last one that
// the replaced shard got. The new shards always get them in the same order of shards. So the last
// shard in this order never has more than the others, and its last message counts for all of them.
func (co *Coordinator) forward(ctx context.Context, to uint32, next []uint32, d logentry.Delivery) (logentry.Delivered, error) {
	parts, err := redivided(d.Messages, catalog.DistributedMap(next))
	if err != nil {
		return logentry.Delivered{}, err
	}
	from := reshard.Forwarded(d.From, to)
	last, err := co.lastDelivered(ctx, next[len(next)-1], from)
	if err != nil || last != d.After {
		return logentry.Delivered{Last: last}, err
	}
	all := logentry.Delivered{Last: d.Messages[len(d.Messages)-1].ID}
	for i, shard := range next {
		part := logentry.Delivery{From: from, After: d.After, Messages: parts[i]}
		for {
			r, err := co.Deliver(ctx, shard, part)
			if err != nil {
				return logentry.Delivered{}, err
			}
			all.Lost = max(all.Lost, r.Lost)
			// If the shard has refused the part, it has got some or all of these messages before.
			had := slices.IndexFunc(part.Messages, func(i logentry.OutboxMessage) bool { return i.ID == r.Last })
			if had < 0 || had == len(part.Messages)-1 {
				break
			}
			part.After, part.Messages = r.Last, part.Messages[had+1:]
		}
	}
	return all, nil
}

// lastDelivered returns the last message that one log has got from another.
func (co *Coordinator) lastDelivered(ctx context.Context, to uint32, from uint64) (logentry.MessageID, error) {
	// Nobody has made an outbox message with these ids, so the result says which message was the last.
	unknown := logentry.OutboxMessage{ID: reshard.NewID(), Writes: binary.AppendUvarint(nil, 0)}
	r, err := co.Deliver(ctx, to, logentry.Delivery{From: from, After: reshard.NewID(), Messages: []logentry.OutboxMessage{unknown}})
	return r.Last, err
}

// redivided returns the part of each message for each shard of a map.
func redivided(messages []logentry.OutboxMessage, of *catalog.ShardMap) ([][]logentry.OutboxMessage, error) {
	shards := of.Width()
	parts := make([][]logentry.OutboxMessage, shards)
	for _, i := range messages {
		r := binary.Reader{Rest: i.Writes}
		revision := r.Uvarint()
		writes := make([][]byte, shards)
		for p := range writes {
			writes[p] = binary.AppendUvarint(nil, revision)
		}
		for r.Err == nil && len(r.Rest) > 0 {
			w, err := decodeEffect(r.Bytes())
			if err != nil {
				return nil, err
			}
			for p, ops := range of.Divided(w.Operations) {
				if len(ops) == 0 {
					continue
				}
				command, err := (&commands.Write{Collection: soleNumber, Shard: soleNumber, Operations: ops, Switches: w.Switches}).Append(nil)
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
			parts[p] = append(parts[p], logentry.OutboxMessage{ID: i.ID, Writes: writes[p]})
		}
	}
	return parts, nil
}

// Receive applies messages to this DB if they follow the last message that the DB got from the same
// log.
func (db *DB) Receive(ctx context.Context, d logentry.Delivery) (logentry.Delivered, error) {
	r, err := db.receive(ctx, d)
	return r.Delivered, err
}

// receive implements mainDB. It is like Receive, but also says whether a message was held back.
func (db *DB) receive(ctx context.Context, d logentry.Delivery) (received, error) {
	if err := db.budget.Admit(); err != nil {
		return received{}, err
	}
	if err := db.fit(ctx, d.Messages); err != nil {
		return received{}, err
	}
	for lost := 0; ; {
		r, err := db.log.Propose(ctx, catalog.MetaGroup, commands.AppendDelivery(nil, &d))
		if err = cmp.Or(err, r.Err); err != nil {
			return received{}, err
		}
		got := r.Value.(received)
		got.Lost += lost
		if !got.more {
			return got, nil
		}
		d, lost = after(d, got.Last), got.Lost
	}
}

// after returns the part of a delivery that follows one of its messages, or its field After.
func after(d logentry.Delivery, id logentry.MessageID) logentry.Delivery {
	last := slices.IndexFunc(d.Messages, func(i logentry.OutboxMessage) bool { return i.ID == id })
	d.After, d.Messages = id, d.Messages[last+1:]
	return d
}

// fit returns an error if the DB of a shard has an older revision of its collection than an outbox
// message needs. The DB may then lack vector names that the message uses. If indexing is behind,
// all messages wait together, because each wait begins at the end of the line.
func (db *DB) fit(ctx context.Context, messages []logentry.OutboxMessage) error {
	revision := uint64(0)
	for _, i := range messages {
		r := binary.Reader{Rest: i.Writes}
		revision = max(revision, r.Uvarint())
		if r.Err != nil {
			return api.Errorf(api.KindInvalid, "malformed intent of %d bytes", len(i.Writes))
		}
	}
	if revision == 0 {
		return nil
	}
	col := db.catalog.Get(soleNumber)
	if col == nil || col.Revision < revision {
		return api.Refuse(api.KindClosed, api.CodeShardUnavailable,
			"the shard has not reached revision %d of its collection yet", revision)
	}
	return waitForIndex(ctx, col, nil)
}

// deliver applies a delivery if it follows the last message that was applied from the same log. It
// cannot refuse any writes, because the completion of the task was already acknowledged. It skips
// writes to collections or vector names that were dropped in the meantime. If these writes had
// arrived earlier, the drop would have deleted the written data.
func (a *Applier) deliver(e logentry.Entry, d *logentry.Delivery) (value any, err error) {
	before := a.db.sources[d.From]
	r := received{Delivered: logentry.Delivered{Last: before.Last}}
	if r.Last != d.After {
		return r, nil
	}
	for _, message := range d.Messages {
		writes := binary.Reader{Rest: message.Writes}
		writes.Uvarint() // the revision, which the proposer has checked
		if writes.Err != nil {
			return nil, fmt.Errorf("intent: %w", writes.Err)
		}
		parts, gone, err := a.located(writes.Rest)
		if err != nil {
			return nil, err
		}
		done := 0
		if message.ID == before.Next {
			done = before.Done
		}
		if slices.ContainsFunc(parts, locatedWrite.moved) {
			r.held, r.done = parts, done
			if r.Last == before.Last {
				return r, nil
			}
			break
		}
		if done, r.more, err = a.writeSome(parts, done); err != nil {
			return nil, err
		}
		if r.more {
			return r, a.putSource(d.From, source{Last: r.Last, Index: e.Index, Next: message.ID, Done: done})
		}
		r.Last = message.ID
		if gone {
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

// forgetOldest removes the source with the oldest message if there are at least `most` sources of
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
func dropUnknownVectors(col *catalog.Collection, ops []api.Operation) {
	for i := range ops {
		for j := range ops[i].Points {
			point := &ops[i].Points[j]
			point.Vectors = slices.DeleteFunc(point.Vectors, func(v api.NamedVector) bool {
				return col.CheckVectors(api.Vectors{v}) != nil
			})
		}
	}
}
