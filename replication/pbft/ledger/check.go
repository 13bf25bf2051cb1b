package ledger

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/vectord/vectord/internal/durable"
	"github.com/vectord/vectord/replication/pbft"
)

// Check reads the whole log in a folder without changing it, and returns an error that describes
// the first damage. The log must not be open. Pass the result of Group.Identity as identity, and
// lastIndex as for Open.
//
// Check verifies all checksums. It verifies signatures only for evidence and for the last batch,
// which shows whether the identity is intact.
func Check(ctx context.Context, dir string, identity []byte, lastIndex uint64, logger *slog.Logger) (err error) {
	if err := CheckIdentity(identity); err != nil {
		return err
	}
	l := &Log{o: Options{Dir: dir, disk: vfs.Default}, lastIndex: lastIndex}
	l.o.Version = identity[len(identity)-1]
	for key := range slices.Chunk(identity[:len(identity)-1], ed25519.PublicKeySize) {
		l.o.Members = append(l.o.Members, Member{Key: key})
	}
	l.o.ID = l.o.derivedID()
	if exists, err := l.exists(); !exists {
		return err
	}
	l.db, err = durable.Open(dir, &pebble.Options{FS: l.o.disk, ReadOnly: true,
		// A read that finds damage also returns an error, so Pebble need not end the process.
		Logger: durable.Logger{Log: logger, Name: pebbleName, Fatal: func(error) {}}})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, l.db.Close()) }()
	if err := l.db.CheckTables(ctx); err != nil {
		return err
	}
	if _, err := l.readRecords(); err != nil {
		return fmt.Errorf("records: %w", err)
	}
	err = l.scan(evidenceRows, 0, func(_ uint64, value []byte) error {
		_, err := checked[*pbft.Evidence](l.o.Group, value)
		return err
	})
	if err != nil {
		return fmt.Errorf("evidence: %w", err)
	}
	return l.checkBatches(ctx)
}

// checkBatches checks that no batch is missing, and that the members have signed the last one.
func (l *Log) checkBatches(ctx context.Context) error {
	last, err := l.lastBatch()
	if err != nil {
		return err
	}
	want := uint64(0)
	return l.scan(batchRows, 0, func(seq uint64, value []byte) error {
		if want++; seq != want {
			return fmt.Errorf("batches %d to %d are missing", want, seq-1)
		}
		r, err := readRow(value)
		if err != nil {
			return fmt.Errorf("batch %d: %w", seq, err)
		}
		if seq == last {
			if _, err := checked[*pbft.Committed](l.o.Group, pbft.Append(nil, r.committed)); err != nil {
				return fmt.Errorf("batch %d does not fit the members' keys: %w", seq, err)
			}
		}
		return context.Cause(ctx)
	})
}
