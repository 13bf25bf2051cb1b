package ledger

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"

	encoding "github.com/vectord/vectord/internal/binary"
	"github.com/vectord/vectord/internal/durable"
	"github.com/vectord/vectord/replication/pbft"
)

// The database has three kinds of rows. Keys are a letter and a big-endian number:
//
//	r  a record of the replica, in the order of writing
//	b  a committed batch, by sequence number
//	e  evidence against a member, by the member's index in Group.Members
//
// Batches stay forever: they are the ledger. They are written without a sync. Until the next sync,
// which comes at the latest with the next stable checkpoint, the replica's records have them too.
const (
	recordRows   = 'r'
	batchRows    = 'b'
	evidenceRows = 'e'
)

func key(kind byte, n uint64) []byte { return binary.BigEndian.AppendUint64([]byte{kind}, n) }

const pebbleName = "pebble of the ledger"

// openDB opens the database. A read of a damaged table returns an error. The member goes on,
// because most tables have old batches, which only proofs and lagging members need.
func (l *Log) openDB() (*durable.DB, error) {
	if _, err := l.exists(); err != nil {
		return nil, err
	}
	failed, damaged := logRarely(l.o.Logger), logRarely(l.o.Logger)
	listener := &pebble.EventListener{
		BackgroundError: func(err error) { failed("background work of the ledger failed and will be tried again", err) },
	}
	durable.WatchTables(listener, func(err error) { damaged("a table of the ledger is damaged: run vectord check", err) })
	return durable.Open(l.o.Dir, &pebble.Options{
		FS:                 durable.WatchSyncs(l.o.disk, l.fail),
		FormatMajorVersion: pebble.FormatValueSeparation,
		Logger:             durable.Logger{Log: l.o.Logger, Name: pebbleName, Fatal: l.fail},
		EventListener:      listener,
	})
}

// logRarely returns a function that logs at most one error per minute, because Pebble retries its
// work without end.
func logRarely(logger *slog.Logger) func(text string, err error) {
	var last atomic.Pointer[time.Time]
	return func(text string, err error) {
		if at := last.Load(); at == nil || time.Since(*at) > time.Minute {
			last.Store(new(time.Now()))
			logger.Error(text, "err", err.Error())
		}
	}
}

// exists reports whether there is a database. It returns an error if there is none although the
// Applier has entries from it: a member that has forgotten what it signed could contradict itself.
func (l *Log) exists() (bool, error) {
	found, err := pebble.Peek(l.o.Dir, l.o.disk)
	switch {
	case err == nil && found.Exists:
		return true, nil
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return false, err
	case l.lastIndex>>placeBits > 0:
		return false, fmt.Errorf("the log in %s is missing, but the data have its batches up to %d", l.o.Dir, l.lastIndex>>placeBits)
	}
	return false, nil
}

// write is a group of the replica's records.
type write struct {
	records [][]byte
	replace bool
	last    uint64 // number of the last record
}

func newWrite(out *pbft.Output) write {
	w := write{replace: out.Replace, last: out.Last}
	for _, m := range out.Records {
		w.records = append(w.records, pbft.Append(nil, m))
	}
	return w
}

// writeAll is the goroutine that writes records. Records that arrive while the disk is busy share
// the next sync.
func (l *Log) writeAll() {
	for {
		select {
		case <-l.stop:
			return
		case <-l.writes.ready:
		}
		writes := l.writes.take()
		if len(writes) == 0 {
			continue
		}
		if err := l.writeRecords(writes); err != nil {
			l.fail(fmt.Errorf("write records: %w", err))
			return
		}
		last := writes[len(writes)-1].last
		l.inputs.put(func() { l.replica.Synced(last) })
	}
}

func (l *Log) writeRecords(writes []write) error {
	b := l.db.NewBatch()
	var err error
	for _, w := range writes {
		if w.replace {
			err = errors.Join(err, b.DeleteRange(key(recordRows, 0), key(recordRows+1, 0), nil))
		}
		for _, r := range w.records {
			l.records++
			err = errors.Join(err, b.Set(key(recordRows, l.records), r, nil))
		}
	}
	if err != nil {
		return errors.Join(err, b.Close())
	}
	return errors.Join(b.Commit(pebble.Sync), b.Close())
}

// readRecords returns the records that the replica wrote before a restart.
func (l *Log) readRecords() (records []pbft.Message, err error) {
	err = l.scan(recordRows, 0, func(n uint64, value []byte) error {
		m, err := pbft.Decode(slices.Clone(value))
		records, l.records = append(records, m), n
		return err
	})
	return records, err
}

// readEvidence reads the evidence that was stored before a restart.
func (l *Log) readEvidence() error {
	return l.scan(evidenceRows, 0, func(member uint64, value []byte) error {
		e, err := checked[*pbft.Evidence](l.o.Group, slices.Clone(value))
		if err != nil {
			return fmt.Errorf("evidence against member %d: %w", member, err)
		}
		l.evidence[e.First.Signer].Store(e)
		return nil
	})
}

// storeEvidence replaces the evidence against a member.
func (l *Log) storeEvidence(e *pbft.Evidence) error {
	if err := l.db.Set(key(evidenceRows, uint64(e.First.Signer)), pbft.Append(nil, e), pebble.Sync); err != nil {
		return err
	}
	l.evidence[e.First.Signer].Store(e)
	return nil
}

// scan calls f for the rows of a kind, in order, from the given number on.
func (l *Log) scan(kind byte, from uint64, f func(n uint64, value []byte) error) error {
	it, err := l.db.NewIter(&pebble.IterOptions{LowerBound: key(kind, from), UpperBound: key(kind+1, 0)})
	if err != nil {
		return err
	}
	for it.First(); it.Valid(); it.Next() {
		value, err := it.ValueAndErr()
		if err == nil {
			err = f(binary.BigEndian.Uint64(it.Key()[1:]), value)
		}
		if err != nil {
			return errors.Join(err, it.Close())
		}
	}
	return errors.Join(it.Error(), it.Close())
}

// row is a committed batch in the ledger. The fields are encoded in this order.
type row struct {
	time      int64    // of its entries
	executed  []uint32 // positions of the executed requests in the batch; repeated old requests are left out
	numbers   []uint64 // by member: the number of the last request that was executed
	committed *pbft.Committed
}

func (r *row) append(dst []byte) []byte {
	dst = encoding.AppendFixed64(dst, uint64(r.time))
	dst = encoding.AppendUint32s(dst, r.executed)
	dst = encoding.AppendUvarint(dst, len(r.numbers))
	for _, n := range r.numbers {
		dst = encoding.AppendFixed64(dst, n)
	}
	return pbft.Append(dst, r.committed)
}

func readRow(b []byte) (*row, error) {
	reader := encoding.Reader{Rest: b}
	r := &row{time: int64(reader.Fixed64()), executed: reader.Uint32s()}
	r.numbers = make([]uint64, reader.Count(8))
	for i := range r.numbers {
		r.numbers[i] = reader.Fixed64()
	}
	if reader.Err != nil {
		return nil, reader.Err
	}
	m, err := pbft.Decode(reader.Rest)
	if err != nil {
		return nil, err
	}
	committed, ok := m.(*pbft.Committed)
	if !ok {
		return nil, errors.New("not a committed batch")
	}
	r.committed = committed
	return r, nil
}

// operations returns all operations of the batch.
func (r *row) operations() (all []operation) {
	if r.committed.Batch == nil {
		return nil
	}
	index := r.committed.Certificate.Seq << placeBits
	for i, q := range r.committed.Batch.Requests {
		for _, op := range decodeOperations(q.Command) {
			index++
			op.index, op.request, op.executed = index, q, slices.Contains(r.executed, uint32(i))
			all = append(all, op)
		}
	}
	return all
}

// store adds a batch to the ledger.
func (l *Log) store(r *row) error {
	return l.db.Set(key(batchRows, r.committed.Certificate.Seq), r.append(nil), pebble.NoSync)
}

// readBatches continues the history after the last stored batch, and applies the entries that the
// Applier lacks. The Applier may also have applied batches that are no longer stored, because
// batches are stored without a sync. In that case, the replica delivers these batches again.
func (l *Log) readBatches() error {
	last, err := l.lastBatch()
	if err != nil {
		return err
	}
	return l.scan(batchRows, min(last, l.lastIndex>>placeBits), func(seq uint64, value []byte) error {
		r, err := readRow(slices.Clone(value))
		if err != nil {
			return fmt.Errorf("batch %d: %w", seq, err)
		}
		l.history = pbft.History{Seq: seq, Time: r.time, Executed: r.numbers}
		return l.apply(r)
	})
}

// lastBatch returns the sequence number of the last stored batch; 0 if there is none.
func (l *Log) lastBatch() (seq uint64, err error) {
	it, err := l.db.NewIter(&pebble.IterOptions{LowerBound: key(batchRows, 0), UpperBound: key(batchRows+1, 0)})
	if err != nil {
		return 0, err
	}
	if it.Last() {
		seq = binary.BigEndian.Uint64(it.Key()[1:])
	}
	return seq, errors.Join(it.Error(), it.Close())
}
