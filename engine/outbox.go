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
	number, err = strconv.ParseUint(log, 10, 64)
	if err != nil {
		return 0, source{}, err
	}
	err = json.Unmarshal(value, &s)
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
	for shardIndex, part := range to.Divided(ops) {
		if len(part) == 0 {
			continue
		}
		command, err := encodeForShard(part, switches)
		if err != nil {
			return err
		}

		log := to.Placement[shardIndex].Shard
		if e[log] == nil {
			e[log] = &outboxWrites{}
		}
		writes := e[log]
		writes.revision = max(writes.revision, revision)
		writes.commands = binary.AppendBytes(writes.commands, command)
	}
	return nil
}

// encodeForShard returns the command that applies operations in the DB of a distributed shard.
func encodeForShard(ops []api.Operation, switches int) ([]byte, error) {
	w := commands.Write{Collection: soleNumber, Shard: soleNumber, Operations: ops, Switches: switches}
	return w.Append(nil)
}

// addInOrder adds operations on a distributed collection as a command for the main DB, so that
// passOn takes them to the shards.
func (e elsewhere) addInOrder(col *catalog.Collection, ops []api.Operation) error {
	if len(ops) == 0 {
		return nil
	}

	w := commands.Write{Collection: col.ID, Shard: col.Placement[0].Shard, Operations: ops, Switches: len(col.Switches.Names)}
	command, err := w.Append(nil)
	if err != nil {
		return err
	}
	e[memoryLog(col)] = &outboxWrites{commands: binary.AppendBytes(nil, command)}
	return nil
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

		writes := append(binary.AppendUvarint(nil, w.revision), w.commands...)
		messages = append(messages, logentry.OutboxMessage{ID: id, To: log, Writes: writes})
	}
	return messages, nil
}

// Deliver sends messages to the log that they are for. After an error it is unknown whether they
// arrived.
func (co *Coordinator) Deliver(ctx context.Context, to uint32, d logentry.Delivery) (logentry.Delivered, error) {
	if to&memoryLogBit != 0 { // the main DB counts the messages of each collection separately
		d.From = reshard.Forwarded(d.From, to)
		to = logentry.ClusterLog
	}
	if to == logentry.ClusterLog {
		return retry(ctx, co.fanout, func() (logentry.Delivered, error) { return co.deliverToMain(ctx, d) })
	}

	placement, ok := co.catalog.PlacementOf(to)
	if !ok { // perhaps this node has not applied the creation of the shard yet
		if _, err := co.db.Barrier(ctx); err != nil {
			return logentry.Delivered{}, err
		}
		placement, ok = co.catalog.PlacementOf(to)
	}
	if !ok { // the shard was replaced or deleted
		if next := co.catalog.SuccessorsOf(to); next != nil {
			return co.forward(ctx, to, next, d)
		}
		return logentry.Delivered{Last: d.Messages[len(d.Messages)-1].ID, Lost: len(d.Messages)}, nil
	}

	shard, err := co.reader.ShardClient(placement)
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
		if !col.Distributed { // it is being spread
			continue
		}
		if to == memoryLog(col) {
			return otherRoutes(to, col.EachKey()...)
		}
		if view := col.Around(to); view != nil && hasLog(view, to) {
			return otherRoutes(to, view)
		}
	}
	return nil
}

// otherRoutes returns the logs of all routes to some views, except the route with the given log. A
// route is a set of logs that divide the points of a view among themselves, or once did. The views
// must be results of EachKey.
func otherRoutes(log uint32, views ...*catalog.Collection) []uint32 {
	var routes [][]uint32
	for _, view := range views {
		routes = append(routes, view.IDs(), []uint32{memoryLog(view)})
		for _, layout := range view.EarlierLayouts() {
			if layout.Ordinary {
				routes = append(routes, []uint32{logentry.ClusterLog})
			} else {
				routes = append(routes, layout.Shards)
			}
		}
	}

	others := slices.DeleteFunc(routes, func(route []uint32) bool { return slices.Contains(route, log) })
	logs := slices.Concat(others...)
	slices.Sort(logs)
	return slices.Compact(logs)
}

// hasLog reports whether one result of EachKey has a distributed shard with this log, or once had.
// It runs for every collection, so it builds no routes.
func hasLog(view *catalog.Collection, log uint32) bool {
	if view.Index(log) >= 0 {
		return true
	}
	return slices.ContainsFunc(view.EarlierLayouts(), func(layout catalog.Layout) bool {
		return !layout.Ordinary && slices.Contains(layout.Shards, log)
	})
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
		lost, err := co.deliverMissing(ctx, shard, logentry.Delivery{From: from, After: d.After, Messages: parts[i]})
		if err != nil {
			return logentry.Delivered{}, err
		}
		all.Lost = max(all.Lost, lost)
	}
	return all, nil
}

// deliverMissing delivers messages to a log that may have got some or all of them before. The log
// then refuses the delivery and names its last message, and deliverMissing continues from there.
func (co *Coordinator) deliverMissing(ctx context.Context, to uint32, d logentry.Delivery) (lost int, err error) {
	for {
		result, err := co.Deliver(ctx, to, d)
		if err != nil {
			return 0, err
		}
		lost = max(lost, result.Lost)

		last := indexOfMessage(d.Messages, result.Last)
		if last < 0 || last == len(d.Messages)-1 {
			return lost, nil
		}
		d = after(d, result.Last)
	}
}

// indexOfMessage returns the position of the message with an id, or -1.
func indexOfMessage(messages []logentry.OutboxMessage, id logentry.MessageID) int {
	return slices.IndexFunc(messages, func(m logentry.OutboxMessage) bool { return m.ID == id })
}

// lastDelivered returns the last message that one log has got from another.
func (co *Coordinator) lastDelivered(ctx context.Context, to uint32, from uint64) (logentry.MessageID, error) {
	// No outbox message has these ids, so the log refuses the delivery and names its last message.
	unknown := logentry.OutboxMessage{ID: reshard.NewID(), Writes: binary.AppendUvarint(nil, 0)}
	probe := logentry.Delivery{From: from, After: reshard.NewID(), Messages: []logentry.OutboxMessage{unknown}}

	result, err := co.Deliver(ctx, to, probe)
	return result.Last, err
}

// redivided returns the part of each message for each shard of a map.
func redivided(messages []logentry.OutboxMessage, shards *catalog.ShardMap) ([][]logentry.OutboxMessage, error) {
	parts := make([][]logentry.OutboxMessage, shards.Width())
	for _, message := range messages {
		writes, err := redividedWrites(message.Writes, shards)
		if err != nil {
			return nil, err
		}
		for shardIndex := range parts {
			part := logentry.OutboxMessage{ID: message.ID, Writes: writes[shardIndex]}
			parts[shardIndex] = append(parts[shardIndex], part)
		}
	}
	return parts, nil
}

// redividedWrites is redivided for the encoded writes of one message.
func redividedWrites(encoded []byte, shards *catalog.ShardMap) ([][]byte, error) {
	r := binary.Reader{Rest: encoded}
	revision := r.Uvarint()
	writes := make([][]byte, shards.Width())
	for shardIndex := range writes {
		writes[shardIndex] = binary.AppendUvarint(nil, revision)
	}

	for r.Err == nil && len(r.Rest) > 0 {
		w, err := decodeEffect(r.Bytes())
		if err != nil {
			return nil, err
		}
		for shardIndex, part := range shards.Divided(w.Operations) {
			if len(part) == 0 {
				continue
			}
			command, err := encodeForShard(part, w.Switches)
			if err != nil {
				return nil, err
			}
			writes[shardIndex] = binary.AppendBytes(writes[shardIndex], command)
		}
	}
	if r.Err != nil {
		return nil, fmt.Errorf("intent: %w", r.Err)
	}
	return writes, nil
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
	if err := db.admitMessages(ctx, d.Messages); err != nil {
		return received{}, err
	}

	lost := 0 // in all commands so far
	for {
		applied, err := db.log.Propose(ctx, catalog.MetaGroup, commands.AppendDelivery(nil, &d))
		if err != nil {
			return received{}, err
		}
		if applied.Err != nil {
			return received{}, applied.Err
		}

		result := applied.Value.(received)
		lost += result.Lost
		if !result.more {
			result.Lost = lost
			return result, nil
		}
		d = after(d, result.Last)
	}
}

// after returns the part of a delivery that follows the message with an id. The id may also be
// d.After.
func after(d logentry.Delivery, id logentry.MessageID) logentry.Delivery {
	d.After = id
	d.Messages = d.Messages[indexOfMessage(d.Messages, id)+1:]
	return d
}

// admitMessages returns an error if the DB of a shard has an older revision of its collection than
// an outbox message needs. The DB may then lack vector names that the message uses. If indexing is
// behind, all messages wait together, because each wait begins at the end of the line.
func (db *DB) admitMessages(ctx context.Context, messages []logentry.OutboxMessage) error {
	revision := uint64(0)
	for _, message := range messages {
		r := binary.Reader{Rest: message.Writes}
		revision = max(revision, r.Uvarint())
		if r.Err != nil {
			return api.Errorf(api.KindInvalid, "malformed intent of %d bytes", len(message.Writes))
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

		done := 0 // items that an earlier command has applied
		if message.ID == before.Next {
			done = before.Done
		}
		if slices.ContainsFunc(parts, locatedWrite.moved) {
			r.held = parts
			r.done = done
			if r.Last == before.Last { // nothing was applied, so the source stays as it is
				return r, nil
			}
			break
		}

		done, r.more, err = a.writeSome(parts, done)
		if err != nil {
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

// putSource stores the last message that came from a log.
func (a *Applier) putSource(log uint64, s source) error {
	limit := sourcesMax
	if reshard.IsForwarded(log) {
		limit = forwardedMax
	}
	if _, known := a.db.sources[log]; !known && len(a.db.sources) >= limit {
		a.forgetOldest(log, limit)
	}

	a.db.sources[log] = s
	return a.putMeta(sourceKey(log), s)
}

// forgetOldest makes room for a new source. If the sources of its kind have reached the limit, it
// removes the one with the oldest message.
func (a *Applier) forgetOldest(newLog uint64, limit int) {
	sources := a.db.sources
	var sameKind []uint64
	for log := range sources {
		if reshard.IsForwarded(log) == reshard.IsForwarded(newLog) {
			sameKind = append(sameKind, log)
		}
	}
	if len(sameKind) < limit {
		return
	}

	// The number of the log breaks ties, so that all replicas choose the same source.
	oldest := slices.MinFunc(sameKind, func(x, y uint64) int {
		return cmp.Or(cmp.Compare(sources[x].Index, sources[y].Index), cmp.Compare(x, y))
	})
	delete(sources, oldest)
	a.batch.DeleteMeta(sourceKey(oldest))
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
