package letters

import (
	bigendian "encoding/binary"
	"math"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/binary"
	"github.com/vectord/vectord/scheduler/internal/commands"
	"github.com/vectord/vectord/storage"
)

// This file counts the bytes of dead letters, and chooses which to drop beyond the limits.

// Account is the dead letters of one tenant in one queue.
type Account struct {
	Queue  uint32
	Tenant [16]byte // the hash of the fairness key; zero for the tasks without one
}

// AccountOf returns the account for a fairness key, which may be empty.
func AccountOf(queue uint32, fairnessKey string) Account {
	if fairnessKey == "" {
		return Account{Queue: queue}
	}
	return Account{queue, commands.HashKey(fairnessKey)}
}

func (a Account) append(dst []byte) []byte {
	return append(binary.AppendUvarint(dst, a.Queue), a.Tenant[:]...)
}

func readAccount(in *binary.Reader) Account { return Account{in.Uvarint32(), in.Bytes16()} }

func (a Account) key(kind byte) []byte { return keyOf(kind, commands.QueueKey(a.Queue), a.Tenant[:]) }

func (a Account) rankKey(bytes int64) []byte {
	return keyOf(kindRank, commands.QueueKey(a.Queue), sortable(bytes), a.Tenant[:])
}

func (l *Letter) ageKey() []byte {
	return append(append(l.Account.key(kindAge), sortable(l.Ended)...), l.ID[:]...)
}

// sortableBytes is the length of a result of sortable.
const sortableBytes = 8

func sortable(n int64) []byte { return bigendian.BigEndian.AppendUint64(nil, uint64(n)) }

// cutSortable splits the end of a key into a result of sortable and 16 further bytes.
func cutSortable(rest []byte) (n int64, last [16]byte, err error) {
	if len(rest) != sortableBytes+len(last) {
		return 0, last, binary.ErrMalformed
	}
	return int64(bigendian.BigEndian.Uint64(rest)), [16]byte(rest[sortableBytes:]), nil
}

// Usage describes the dead letters of a queue.
type Usage struct {
	Bytes    int64
	WarnedAt int64 // since when they are near a limit; 0: they are not
}

// UsageOf returns the usage of a queue.
func UsageOf(r storage.Reader, queue uint32) (u Usage, err error) {
	_, err = read(r, keyOf(kindUsage, commands.QueueKey(queue)), func(in *binary.Reader) { u = Usage{in.Int64(), in.Int64()} })
	return u, err
}

// Put stores the usage of a queue.
func (u Usage) Put(b *storage.Batch, queue uint32) {
	key := keyOf(kindUsage, commands.QueueKey(queue))
	if u.Bytes <= 0 {
		b.DeleteRow(commands.TableLetter, key)
		return
	}
	b.PutRow(commands.TableLetter, key, binary.AppendUvarint(binary.AppendUvarint(nil, u.Bytes), u.WarnedAt))
}

func charge(b *storage.Batch, a Account, bytes int64) error {
	if bytes == 0 {
		return nil
	}

	before, after, err := add(b, a.key(kindAccount), bytes)
	if err != nil {
		return err
	}
	if before > 0 {
		b.DeleteRow(commands.TableLetter, a.rankKey(before))
	}
	if after > 0 {
		b.PutRow(commands.TableLetter, a.rankKey(after), nil)
	}

	u, err := UsageOf(b.Reader, a.Queue)
	if err != nil {
		return err
	}
	u.Bytes += bytes
	u.Put(b, a.Queue)
	return nil
}

// eachAccount calls fn for the accounts of a queue, the fullest first, until it returns false.
func eachAccount(r storage.Reader, queue uint32, fn func(a Account, bytes int64) (more bool, err error)) error {
	prefix := keyOf(kindRank, commands.QueueKey(queue))
	end := Account{Queue: queue}.rankKey(math.MaxInt64)
	return r.ScanRowsBack(commands.TableLetter, prefix, end, func(key, _ []byte) (bool, error) {
		bytes, tenant, err := cutSortable(key[len(prefix):])
		if err != nil {
			return false, err
		}
		return fn(Account{queue, tenant}, bytes)
	})
}

// FullestTenant returns the most bytes that one fairness key has in a queue.
func FullestTenant(r storage.Reader, queue uint32) (most int64, err error) {
	err = eachAccount(r, queue, func(a Account, bytes int64) (bool, error) {
		if a.keyless() {
			return true, nil
		}
		most = bytes
		return false, nil
	})
	return most, err
}

func (a Account) keyless() bool { return a.Tenant == [16]byte{} }

// Limits bound the bytes of a queue's dead letters.
type Limits struct {
	Queue  int64
	Tenant int64 // for each fairness key; 0: none
}

// beyondOwn returns by how much an account exceeds the limit of its tenant.
func (l Limits) beyondOwn(a Account, bytes int64) int64 {
	if l.Tenant == 0 || a.keyless() {
		return 0
	}
	return max(bytes-l.Tenant, 0)
}

// Exceeded reports whether an account or its queue has too many bytes.
func (l Limits) Exceeded(r storage.Reader, a Account) (bool, error) {
	u, err := UsageOf(r, a.Queue)
	if err != nil {
		return false, err
	}

	var bytes int64
	_, err = read(r, a.key(kindAccount), func(in *binary.Reader) { bytes = in.Int64() })
	return u.Bytes > l.Queue || l.beyondOwn(a, bytes) > 0, err
}

// Excess returns up to most letters that must go for a queue to keep its limits. It takes the
// oldest letters of the fullest accounts, as far as they have ended by a time. No account
// makes up for another whose letters are too young.
func (l Limits) Excess(r storage.Reader, queue uint32, endedBy int64, most int) (ids []api.TaskID, err error) {
	u, err := UsageOf(r, queue)
	if err != nil {
		return nil, err
	}
	share, err := l.fairShare(r, queue, u.Bytes)
	if err != nil {
		return nil, err
	}

	excess := u.Bytes - l.Queue
	err = eachAccount(r, queue, func(a Account, bytes int64) (bool, error) {
		due := max(min(bytes-share, excess), l.beyondOwn(a, bytes))
		if due == 0 {
			return a.keyless(), nil // the next one may still exceed its own limit
		}

		freed := int64(0)
		err := scan(r, a.key(kindAge), func(rest []byte, row *binary.Reader) (bool, error) {
			ended, id, err := cutSortable(rest)
			if err != nil || ended > endedBy {
				return false, err
			}
			ids = append(ids, id)
			freed += row.Int64()
			return freed < due && len(ids) < most, row.End()
		})
		excess -= max(due, freed)
		return len(ids) < most, err
	})
	return ids, err
}

// fairShare returns the most bytes that each account may keep, so that all together fit into the
// queue's limit.
func (l Limits) fairShare(r storage.Reader, queue uint32, total int64) (share int64, err error) {
	if total <= l.Queue {
		return total, nil
	}

	fuller, others := int64(0), total
	err = eachAccount(r, queue, func(_ Account, bytes int64) (bool, error) {
		if fuller > 0 && bytes <= share {
			return false, nil
		}
		fuller++
		others -= bytes
		share = (l.Queue - others) / fuller
		return true, nil
	})
	return share, err
}
