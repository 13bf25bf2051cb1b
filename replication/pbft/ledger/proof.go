package ledger

import (
	"errors"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/vectord/vectord"
	"github.com/vectord/vectord/replication/pbft"
)

// Proof returns a proof that the entry with this index is in the ledger. It contains the signatures
// of the members, so whoever has the list of members can check it with Verify, without a
// connection.
func (l *Log) Proof(index uint64) ([]byte, error) {
	missing := vectord.Errorf(vectord.KindNotFound, "the ledger has no entry %d", index)
	value, done, err := l.db.Get(key(batchRows, index>>placeBits))
	if errors.Is(err, pebble.ErrNotFound) {
		return nil, missing
	}
	if err != nil {
		return nil, err
	}
	r, err := readRow(value)
	if err == nil && !slices.ContainsFunc(r.operations(), func(op operation) bool { return op.index == index && op.executed && !op.barrier }) {
		err = missing
	}
	if err != nil {
		return nil, errors.Join(err, done.Close())
	}
	return pbft.Append(nil, r.committed), done.Close()
}

// Proved is an entry on which the members have agreed. Its Time is the time at which the primary
// proposed the batch. The same entry may have a later time in the log, because times in the log
// never decrease.
type Proved struct {
	vectord.Entry
	Sender  int   // the member that has signed the command on behalf of its user
	Signers []int // the members whose signatures prove the agreement
}

// Verify returns the entry with the given index, or an error if the proof does not show that the
// members have agreed on that entry.
func Verify(g Group, proof []byte, index uint64) (Proved, error) {
	refuse := func(format string, args ...any) (Proved, error) {
		return Proved{}, vectord.Errorf(vectord.KindInvalid, "no proof of entry %d: "+format, append([]any{index}, args...)...)
	}
	m, err := pbft.Decode(proof)
	if err != nil {
		return refuse("%v", err)
	}
	committed, ok := m.(*pbft.Committed)
	if !ok {
		return refuse("another kind of message")
	}
	checker, err := pbft.NewChecker(g.config(), g.keys(nil))
	if err != nil {
		return Proved{}, fmt.Errorf("check the members: %w", err)
	}
	if err := checker.Check(m); err != nil {
		return refuse("%v", err)
	}
	r := row{committed: committed}
	for _, op := range r.operations() {
		if op.index == index && !op.barrier {
			p := Proved{Sender: int(op.request.Client), Entry: vectord.Entry{
				Group: op.group, Index: index, Time: committed.Batch.Time, Command: op.command}}
			for _, s := range committed.Certificate.Signatures {
				p.Signers = append(p.Signers, int(s.Signer))
			}
			return p, nil
		}
	}
	return refuse("it is in another batch")
}

// Evidence returns two signed statements of each member that has contradicted itself. An honest
// member that has lost its disk may also contradict itself.
func (l *Log) Evidence() (all []*pbft.Evidence, err error) {
	err = l.scan(evidenceRows, 0, func(_ uint64, value []byte) error {
		m, err := pbft.Decode(value)
		if e, ok := m.(*pbft.Evidence); ok {
			all = append(all, e)
		}
		return err
	})
	return all, err
}
