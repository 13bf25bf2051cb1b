package ledger

import (
	"fmt"
	"slices"
	"time"

	"github.com/vectord/vectord/internal/binary"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/replication/pbft"
)

// placeBits is the size in bits of the lower part of an entry's index. That part is the position of
// the entry in its batch. The upper part is the sequence number of the batch.
const placeBits = 24

// operation is one command in a request.
type operation struct {
	group    uint32
	command  []byte
	barrier  bool
	request  *pbft.Request
	index    uint64 // in the log
	executed bool   // false if a liar has repeated an old request
}

// encodeOperations encodes a list of operations for the field Command of a pbft.Request. A barrier
// is encoded as the number 0. Any other operation is encoded as the number of its group plus one,
// followed by its own command.
func encodeOperations(proposals []*proposal) []byte {
	b := binary.AppendUvarint(nil, len(proposals))
	for _, p := range proposals {
		if p.barrier {
			b = binary.AppendUvarint(b, 0)
			continue
		}
		b = binary.AppendUvarint(b, uint64(p.group)+1)
		b = binary.AppendBytes(b, p.command)
	}
	return b
}

// decodeOperations returns nothing if a member has sent something else than a list of operations.
func decodeOperations(b []byte) []operation {
	r := binary.Reader{Rest: b}
	count := r.Count(1)
	if count > operationsMax {
		return nil
	}
	list := make([]operation, count)
	for i := range list {
		group := r.Uvarint()
		if group == 0 {
			list[i].barrier = true
			continue
		}
		list[i] = operation{group: uint32(group - 1), command: r.Bytes()}
	}
	if r.End() != nil {
		return nil
	}
	return list
}

// applyAll is the goroutine that applies batches.
func (l *Log) applyAll() {
	for {
		select {
		case <-l.stop:
			return
		case <-l.applies.ready:
		}
		for _, apply := range l.applies.take() {
			if err := apply(); err != nil {
				l.fail(err)
				return
			}
		}
	}
}

// syncAll is the goroutine that waits until the Applier's state is durable. No proposal waits for
// that, because the members' logs are already durable.
func (l *Log) syncAll() {
	for {
		select {
		case <-l.stop:
			return
		case <-l.syncs.ready:
		}
		for _, durable := range l.syncs.take() {
			if err := durable(); err != nil {
				l.fail(fmt.Errorf("make entries durable: %w", err))
				return
			}
		}
	}
}

// deliver stores and applies a batch, unless that happened before a restart.
func (l *Log) deliver(d *pbft.Delivery) error {
	if d.Seq > l.history.Seq+1 {
		return fmt.Errorf("batches %d to %d are missing", l.history.Seq+1, d.Seq-1)
	}
	if d.Seq > l.history.Seq {
		if err := l.add(&pbft.Committed{Certificate: d.Certificate, Batch: d.Batch}); err != nil {
			return err
		}
	}
	if d.Checkpoint {
		// The state depends only on the history, which replicas compare in any case. So no digest
		// of the state is needed.
		l.inputs.put(func() { l.replica.Checkpointed(d.Seq, pbft.Digest{}) })
	}
	return nil
}

// add stores and applies the next batch.
func (l *Log) add(c *pbft.Committed) error {
	d := l.history.Add(c)
	r := row{time: d.Time, numbers: l.history.Executed, committed: c}
	if c.Batch != nil {
		for i, q := range c.Batch.Requests {
			if slices.Contains(d.Requests, q) {
				r.executed = append(r.executed, uint32(i))
			}
		}
	}
	if err := l.store(&r); err != nil {
		return fmt.Errorf("store batch %d: %w", d.Seq, err)
	}
	return l.apply(&r)
}

// apply applies those entries of a batch that the Applier lacks, and responds to this member's
// users.
func (l *Log) apply(r *row) error {
	operations := r.operations()
	var entries []logentry.Entry
	for i := range operations {
		if op := &operations[i]; op.executed && !op.barrier && op.index > l.lastIndex {
			entries = append(entries, logentry.Entry{Group: op.group, Index: op.index, Time: r.time, Command: op.command})
		}
	}
	var results []logentry.Result
	if len(entries) > 0 {
		var durable func() error
		var err error
		if results, durable, err = l.applier.Apply(entries); err != nil {
			return fmt.Errorf("apply the entries of batch %d: %w", r.committed.Certificate.Seq, err)
		}
		l.lastIndex = entries[len(entries)-1].Index
		l.syncs.put(durable)
	}
	l.respond(operations, results)
	return nil
}

// respond gives this member's proposals their results. A barrier gets the index of the last entry.
func (l *Log) respond(operations []operation, results []logentry.Result) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i := range operations {
		op := &operations[i]
		var result logentry.Result
		switch {
		case !op.executed:
			continue
		case op.barrier:
			result.Index = l.lastIndex
		case len(results) > 0:
			result, results = results[0], results[1:]
		}
		if l.open == nil || int(op.request.Client) != l.o.Self || op.request.Number != l.open.request.Number {
			continue
		}
		l.open.proposals[0].outcome <- outcome{result: result}
		if l.open.proposals = l.open.proposals[1:]; len(l.open.proposals) == 0 {
			l.commitSeconds.Observe(time.Since(l.open.sent).Seconds())
			l.open = nil
			l.idle.Broadcast()
			l.inputs.put(l.submit)
		}
	}
}
