package ledger

import (
	"errors"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/replication/pbft"
)

// Proof returns a proof that the entry with this index is in the ledger. It contains the signatures
// of the members, so whoever has the list of members can check it with Verify, without a
// connection.
func (l *Log) Proof(index uint64) ([]byte, error) {
	missing := api.Errorf(api.KindNotFound, "the ledger has no entry %d", index)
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
	logentry.Entry
	Sender  int   // the member that has signed the command on behalf of its user
	Signers []int // the members whose signatures prove the agreement
}

// Verify returns the entry with the given index, or an error if the proof does not show that the
// members have agreed on that entry.
func Verify(g Group, proof []byte, index uint64) (Proved, error) {
	refuse := func(format string, args ...any) (Proved, error) {
		return Proved{}, api.Errorf(api.KindInvalid, "no proof of entry %d: "+format, append([]any{index}, args...)...)
	}
	committed, err := checked[*pbft.Committed](g, proof)
	if err != nil {
		return refuse("%v", err)
	}
	r := row{committed: committed}
	for _, op := range r.operations() {
		if op.index == index && !op.barrier {
			p := Proved{Sender: int(op.request.Client), Entry: logentry.Entry{
				Group: op.group, Index: index, Time: committed.Batch.Time, Command: op.command}}
			for _, s := range committed.Certificate.Signatures {
				p.Signers = append(p.Signers, int(s.Signer))
			}
			return p, nil
		}
	}
	return refuse("it is in another batch")
}

// Contradiction says that a member has signed two different batches for one position in the ledger.
// An honest member that has lost its disk may do this too.
type Contradiction struct {
	Member  int
	View    uint64
	Batch   uint64 // the sequence number
	Digests [2]pbft.Digest
}

// VerifyEvidence returns what State.Evidence shows, or an error if it does not show that a member
// has contradicted itself.
func VerifyEvidence(g Group, evidence []byte) (Contradiction, error) {
	e, err := checked[*pbft.Evidence](g, evidence)
	if err != nil {
		return Contradiction{}, api.Errorf(api.KindInvalid, "no valid evidence: %v", err)
	}
	return Contradiction{Member: int(e.First.Signer), View: e.First.View, Batch: e.First.Seq,
		Digests: [2]pbft.Digest{e.First.Digest, e.Second.Digest}}, nil
}

// checked decodes a message and checks its signatures.
func checked[M pbft.Message](g Group, data []byte) (none M, _ error) {
	decoded, err := pbft.Decode(data)
	if err != nil {
		return none, err
	}
	m, ok := decoded.(M)
	if !ok {
		return none, errors.New("another kind of message")
	}
	checker, err := pbft.NewChecker(g.config(), g.keys(nil))
	if err != nil {
		return none, fmt.Errorf("check the members: %w", err)
	}
	return m, checker.Check(m)
}
