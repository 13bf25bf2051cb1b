package engine

import (
	"context"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/engine/internal/reshard"
	"github.com/vectord/vectord/internal/binary"
	"github.com/vectord/vectord/internal/logentry"
)

// An outbox message for the main DB may have writes to a distributed collection. Either the
// collection was spread after the completion, or the message has memories that must reach their
// shards before their predecessors are marked as superseded. The main DB holds such a message back.
// The node that delivers it passes these writes on to the shards, and then delivers the others.
//
// The shards get only some of the messages, so they cannot know which one comes next. Only the main
// DB does. So the node first asks the shards for the last message that was passed on to them. Then
// it makes sure that the main DB still waits for the present message. If so, no shard had a later
// one at the time of the question. A shard accepts the message only if its last one is still the
// same. So the message has its effect once, even if two nodes deliver it.
//
// After a restore, a shard may have later messages nevertheless, because a backup copies the shards
// after the main DB. So the node skips each shard whose last message still waits in the outbox.

// passedOn takes the place of the shard in a write that was passed on. No shard has this number.
const passedOn = 0

// memoryLogBit distinguishes the results of memoryLog from the numbers of shards and teams.
const memoryLogBit = 1 << 31

// memoryLog returns the target of the messages that addInOrder makes for a collection. These go to
// the main DB. But the outbox treats each target as a separate log, so a dead shard holds up only
// the memories of its own collection.
func memoryLog(col *catalog.Collection) uint32 { return memoryLogBit | col.ID }

// errOtherDeliverer makes the outbox ask the main DB again which message comes next.
var errOtherDeliverer = api.Errorf(api.KindConflict, "another node delivers the same writes of completed tasks")

// deliverToMain is Deliver for the main DB.
func (co *Coordinator) deliverToMain(ctx context.Context, d logentry.Delivery) (logentry.Delivered, error) {
	for lost := 0; ; {
		r, err := co.db.receive(ctx, d)
		r.Lost += lost
		if err != nil || r.held == nil {
			return r.Delivered, err
		}
		if slices.ContainsFunc(r.held, func(w locatedWrite) bool { return w.moved() && w.collection.Sealed() }) {
			return logentry.Delivered{}, catalog.ErrStale()
		}
		d, lost = after(d, r.Last), r.Lost
		if err := co.passOn(ctx, d, r); err != nil {
			return logentry.Delivered{}, err
		}
		d.Messages = slices.Clone(d.Messages)
		if d.Messages[0].Writes, err = markPassedOn(r.held); err != nil {
			return logentry.Delivered{}, err
		}
	}
}

// passing is a part of a message on its way to a distributed shard.
type passing struct {
	to uint32
	logentry.Delivery
}

// passOn delivers the moved writes of the first message of d, which the main DB has held back.
func (co *Coordinator) passOn(ctx context.Context, d logentry.Delivery, r received) error {
	id := d.Messages[0].ID
	parts, err := passings(d.From, id, r)
	if err != nil {
		return err
	}
	for i := range parts {
		if parts[i].After, err = co.lastDelivered(ctx, parts[i].to, parts[i].From); err != nil {
			return err
		}
	}
	if last, err := co.lastDelivered(ctx, logentry.ClusterLog, d.From); err != nil {
		return err
	} else if last != d.After {
		return errOtherDeliverer
	}
	for _, p := range parts {
		if inBacklog(d, p.After) {
			continue
		}
		if got, err := co.Deliver(ctx, p.to, p.Delivery); err != nil {
			return err
		} else if got.Last != id {
			return errOtherDeliverer
		}
	}
	return nil
}

// inBacklog reports whether id belongs to the first message of d, or to a later one.
func inBacklog(d logentry.Delivery, id logentry.MessageID) bool {
	return slices.ContainsFunc(d.Messages, func(m logentry.OutboxMessage) bool { return m.ID == id }) ||
		d.Later != nil && d.Later(id)
}

// passings divides the moved writes of a held message among the shards. All upserts come first.
func passings(log uint64, id logentry.MessageID, r received) (all []passing, err error) {
	steps, first := [2]elsewhere{{}, {}}, 0
	for _, w := range r.held {
		_, left := commands.Divide(w.Operations, max(r.done-first, 0))
		first += commands.Items(w.Operations...)
		if !w.moved() {
			continue
		}
		for i, ops := range commands.UpsertsFirst(left) {
			if err := steps[i].addDistributed(w.collection.Receivers(w.Shard), w.collection.Revision, w.Switches, ops); err != nil {
				return nil, err
			}
		}
	}
	for i, step := range steps {
		messages, err := step.messages()
		if err != nil {
			return nil, err
		}
		from := reshard.Forwarded(reshard.Forwarded(log, passedOn), uint32(i)) // the shards count each step by itself
		for _, m := range messages {
			m.ID = id
			all = append(all, passing{m.To, logentry.Delivery{From: from, Messages: []logentry.OutboxMessage{m}}})
		}
	}
	return all, nil
}

// markPassedOn encodes the writes of a held message so that the main DB skips the moved ones. They
// stay in the message, because the main DB counts how many of its items are done.
func markPassedOn(held []locatedWrite) ([]byte, error) {
	writes := binary.AppendUvarint(nil, 0)
	for _, w := range held {
		marked := *w.Write
		if w.moved() {
			marked.Shard = passedOn
		}
		command, err := marked.Append(nil)
		if err != nil {
			return nil, err
		}
		writes = binary.AppendBytes(writes, command)
	}
	return writes, nil
}
