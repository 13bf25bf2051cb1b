package commands

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/binary"
)

// A Receipt says what a shard has applied of a write. The shard keeps it as the content of an
// idempotency record.
//
// It speaks of items and their ids, and not of shards. So it stays true when other shards take
// over, and the union of two receipts is a receipt. This rests on two rules for the sender of a
// write:
//
//   - It sends a shard its items in the order of their numbers. So one number says which items of
//     the shard's slice are done.
//   - It begins a step when all shards have ended the one before. So an item that is done shows that
//     all earlier steps are.
type Receipt struct {
	// Done has one element for each shard that has applied items, also for replaced ones.
	Done []Progress
	// Index is the highest log index of an entry that has extended Done.
	Index uint64
	// Outcome, if not empty, is the refusal or result that ended the write. See EncodeOutcome.
	Outcome []byte
}

// Progress says that the items of a slice of the points are done if their numbers are below Next.
type Progress struct {
	Slice Slice
	Next  Number
}

// Slice has the points whose hashes modulo Total are Index.
type Slice api.Slice

// AllPoints is the slice that has every point.
var AllPoints = Slice{Total: 1}

// SliceOf returns the slice of the shard at an index.
func SliceOf(shardIndex, shards int) Slice {
	return Slice{Total: uint32(shards), Index: uint32(shardIndex)}
}

// Next returns the number from which a slice continues, as far as its own shard has noted that.
func (r *Receipt) Next(slice Slice) Number {
	if i := r.indexOf(slice); i >= 0 {
		return r.Done[i].Next
	}
	return 0
}

func (r *Receipt) indexOf(slice Slice) int {
	return slices.IndexFunc(r.Done, func(p Progress) bool { return p.Slice == slice })
}

// Add notes progress, and reports whether it is new.
func (r *Receipt) Add(p Progress) bool {
	if p.Next <= r.Next(p.Slice) {
		return false
	}

	if i := r.indexOf(p.Slice); i >= 0 {
		r.Done[i] = p
	} else {
		r.Done = append(r.Done, p)
	}
	return true
}

// Merge adds another receipt of the same write.
func (r *Receipt) Merge(other Receipt) {
	for _, p := range other.Done {
		r.Add(p)
	}
	r.Index = max(r.Index, other.Index)
	if len(r.Outcome) == 0 {
		r.Outcome = other.Outcome
	}
}

// Reached returns the highest number from which any slice continues.
func (r *Receipt) Reached() (n Number) {
	for _, p := range r.Done {
		n = max(n, p.Next)
	}
	return n
}

// Has reports whether an item is done.
func (r *Receipt) Has(id api.PointID, n Number) bool {
	hash := id.Hash()
	return slices.ContainsFunc(r.Done, func(p Progress) bool {
		return n < p.Next && hash%uint64(p.Slice.Total) == uint64(p.Slice.Index)
	})
}

// Left returns the items that are not done, and their positions among all items.
func (r *Receipt) Left(all Numbered) (left Numbered, positions []int) {
	position := -1
	left = all.Split(1, func(id api.PointID, n Number) int {
		position++
		if r.Has(id, n) {
			return -1
		}
		positions = append(positions, position)
		return 0
	})[0]
	return left, positions
}

// LeftFilter returns a filter for the points for which a step with a filter is not done, or nil for
// all points.
func (r *Receipt) LeftFilter(step int) *api.Filter {
	var done []api.Condition
	for _, p := range r.Done {
		if p.Next > StartOf(step) {
			done = append(done, api.Condition{Slice: (*api.Slice)(&p.Slice)})
		}
	}
	if done == nil {
		return nil
	}
	return &api.Filter{MustNot: done}
}

// Ended reports whether a step is done for all points: all shards of one division of the points
// have ended it, or a shard has begun a later step.
func (r *Receipt) Ended(step int) bool {
	end := StartOf(step + 1)
	ended := map[uint32]uint32{} // the number of slices, by their total
	for _, p := range r.Done {
		if p.Next >= end {
			ended[p.Slice.Total]++
		}
		if p.Next > end || ended[p.Slice.Total] == p.Slice.Total {
			return true
		}
	}
	return false
}

// Within returns the receipt without the progress that says nothing about a slice.
func (r *Receipt) Within(slice Slice) Receipt {
	within := *r
	within.Done = slices.DeleteFunc(slices.Clone(r.Done), func(p Progress) bool { return !overlap(p.Slice, slice) })
	return within
}

// overlap reports whether a hash can be in both slices, by the Chinese remainder theorem.
func overlap(a, b Slice) bool {
	divisor, rest := a.Total, b.Total
	for rest != 0 {
		divisor, rest = rest, divisor%rest
	}
	return a.Index%divisor == b.Index%divisor
}

// receiptMark begins an encoded receipt. Other idempotency records begin with another byte, or have
// the size of EncodeProgress.
const receiptMark = 0xfd

// receiptSizeMin is the size of an empty receipt.
const receiptSizeMin = 1 + 8 + 1

// IsReceipt reports whether the content of an idempotency record is a receipt.
func IsReceipt(content []byte) bool {
	return len(content) >= receiptSizeMin && content[0] == receiptMark
}

// Encode returns the receipt as the content of an idempotency record.
func (r *Receipt) Encode() []byte {
	b := binary.AppendFixed64([]byte{receiptMark}, r.Index)
	b = binary.AppendUvarint(b, len(r.Done))
	for _, p := range r.Done {
		b = p.append(b)
	}
	return append(b, r.Outcome...)
}

// DecodeReceipt reverses Receipt.Encode. The result shares the memory of content.
func DecodeReceipt(content []byte) (receipt Receipt, err error) {
	if !IsReceipt(content) {
		return receipt, errors.New("decode receipt: it is another kind of record")
	}

	r := binary.Reader{Rest: content[1:]}
	receipt.Index = r.Fixed64()
	for range r.Count(progressSizeMin) {
		receipt.Done = append(receipt.Done, readProgress(&r))
	}
	if r.Err != nil {
		return Receipt{}, fmt.Errorf("decode receipt: %w", r.Err)
	}

	receipt.Outcome = r.Rest
	return receipt, nil
}

// Union merges two encoded receipts of one write.
func Union(a, b []byte) ([]byte, error) {
	first, errFirst := DecodeReceipt(a)
	second, errSecond := DecodeReceipt(b)
	first.Merge(second)
	return first.Encode(), errors.Join(errFirst, errSecond)
}

const progressSizeMin = 3

func (p Progress) append(dst []byte) []byte {
	dst = binary.AppendUvarint(dst, p.Slice.Total)
	dst = binary.AppendUvarint(dst, p.Slice.Index)
	return binary.AppendUvarint(dst, p.Next)
}

func readProgress(r *binary.Reader) Progress {
	p := Progress{Slice{Total: r.Uvarint32(), Index: r.Uvarint32()}, Number(r.Uvarint())}
	if r.Err == nil && p.Slice.Index >= p.Slice.Total {
		r.Fail(fmt.Errorf("slice %d of %d", p.Slice.Index, p.Slice.Total))
	}
	return p
}

// ReceiptKey is the key of the receipts of one write, in all shards.
type ReceiptKey [16]byte

// ReceiptKeyOf returns the key of the receipts for an idempotency key.
func ReceiptKeyOf(key string) ReceiptKey {
	const secondSeed = 1
	b := binary.AppendFixed64(nil, xxh3.HashString(key))
	return ReceiptKey(binary.AppendFixed64(b, xxh3.HashStringSeed(key, secondSeed)))
}

// Home returns the index of the distributed shard that has a receipt of the write, whichever points
// it changes.
func (k ReceiptKey) Home(shards int) int {
	r := binary.Reader{Rest: k[:]}
	return int(r.Fixed64() % uint64(shards))
}

// TemporaryLifetime is how long a shard keeps the receipt of a write whose key the server has
// chosen. No request lasts as long.
const TemporaryLifetime = 2 * api.MaxTimeout

// Request says to which write a command belongs, and what the command adds to its receipt.
type Request struct {
	Key         ReceiptKey
	Fingerprint uint64 // hash of the client's request
	// Progress holds once the whole command is applied. It is zero for a command without a step.
	Progress
	KeyKind KeyKind
	// Final says that nobody needs the receipt once the whole command is applied.
	Final bool
}

// KeyKind says who has chosen the key of a request. The log stores its values.
type KeyKind byte

const (
	// KeyOfClient is the key of a client, which may repeat its request.
	KeyOfClient KeyKind = iota
	// KeyTemporary is a key that the server has chosen. Only this attempt needs the receipt.
	KeyTemporary
	// KeyUnused is a temporary key with which the shard has had no other command. It spares each
	// replica the search for a receipt.
	KeyUnused
)

// IsTemporary reports whether the server has chosen the key.
func (q *Request) IsTemporary() bool { return q.KeyKind != KeyOfClient }

// Lifetime returns how long the receipt of the request is kept.
func (q *Request) Lifetime() time.Duration {
	if q.IsTemporary() {
		return TemporaryLifetime
	}
	return RecordLifetime
}

// appendRequest encodes a request with the numbers of its command's items.
func appendRequest(dst []byte, q *Request, numbers []Number) []byte {
	dst = append(dst, q.Key[:]...)
	dst = binary.AppendFixed64(dst, q.Fingerprint)
	dst = q.Progress.append(dst)
	dst = appendFlag(append(dst, byte(q.KeyKind)), q.Final)

	dst = binary.AppendUvarint(dst, len(numbers))
	var previous Number
	for _, n := range numbers {
		dst = binary.AppendUvarint(dst, n-previous)
		previous = n
	}
	return dst
}

func readRequest(r *binary.Reader) (q *Request, numbers []Number) {
	q = &Request{Key: r.Bytes16(), Fingerprint: r.Fixed64(), Progress: readProgress(r)}
	q.KeyKind = KeyKind(r.Byte())
	q.Final = r.Byte() != 0

	numbers = make([]Number, r.Count(1))
	var previous Number
	for i := range numbers {
		numbers[i] = previous + Number(r.Uvarint())
		previous = numbers[i]
	}
	return q, numbers
}
