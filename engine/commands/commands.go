// Package commands encodes the commands that the engine puts into its log.
//
// A command is one change:
//
//	version u8 · kind u8 · body
//
// Bodies of catalog commands are JSON. Bodies of writes are binary: integers are uvarints unless a
// width is given, and fixed widths are little-endian. docs/FORMAT.md describes every byte.
//
// Commands are a file format. A kind never changes its meaning, and a changed body needs a new
// kind. The version depends only on the kind. Nodes that support this version can apply the
// command.
package commands

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/internal/binary"
	"github.com/vectord/vectord/internal/crosslog"
)

// Kind tells what a command does.
type Kind uint8

// The kinds of commands. A number is never reused for another kind.
const (
	KindCreateCollection   Kind = 1
	KindUpdateCollection   Kind = 2
	KindDeleteCollection   Kind = 3
	KindUpdateAliases      Kind = 4
	KindWrite              Kind = 5
	KindExpire             Kind = 6
	KindCreateField        Kind = 7
	KindDeleteField        Kind = 8
	KindFillField          Kind = 9
	KindFieldReady         Kind = 10
	KindReserveShards      Kind = 11
	KindReplaceCollections Kind = 12
	KindCreateVectorName   Kind = 13
	KindDeleteVectorName   Kind = 14
	// 15 is the kind of all commands for the scheduler, see engine.OtherGroup.
	KindAnsweredWrite Kind = 16
	KindSetVersion    Kind = 17 // first kind of version 2
	KindPlaceShard    Kind = 18
	KindFollow        Kind = 19
	KindPutTeam       Kind = 20 // first kind of version 3
	KindDeleteTeam    Kind = 21
	KindDeliver       Kind = 22
	KindReshard       Kind = 23 // first kind of version 6
	KindStepReshard   Kind = 24
	KindParcel        Kind = 25
	KindForward       Kind = 26 // like KindDeliver, for intents that were meant for a replaced shard
	KindMarkLeaving   Kind = 27 // first kind of version 9
	KindStepStaged    Kind = 28
	KindRecoverGroup  Kind = 29
	KindSetTime       Kind = 30
	KindFilteredWrite Kind = 31
	KindContinueWrite Kind = 32
)

// Version returns the version of commands that introduced the kind. Nodes that support this version
// can apply commands of this kind.
func (k Kind) Version() byte {
	switch {
	case k >= KindMarkLeaving:
		return 9
	case k >= KindReshard:
		return 6
	case k >= KindPutTeam:
		return 3
	case k >= KindSetVersion:
		return 2
	}
	return 1
}

// Write changes points of one shard. Receipt is the hash of the client's idempotency key, or zero
// if the client sent no key. Fingerprint is the hash of the request that the client sent with the
// key.
type Write struct {
	Collection  uint32
	Shard       uint32
	Receipt     [16]byte
	Fingerprint uint64
	Operations  []vectord.Operation
	// Answer, if not empty, is stored with the receipt. If a client repeats the request, the client
	// gets the same answer again. Apply does not interpret the answer.
	Answer []byte
}

// Separate reports whether an operation needs commands of its own. All consecutive operations of a
// request for which it returns false share one command, if they change the same shard and are not
// too large. An operation with a filter is separate, because the filter must see the changes of
// earlier operations. An operation on very many points is split into several commands.
func Separate(op vectord.Operation) bool {
	return op.Filter != nil || max(len(op.Points), len(op.IDs)) > vectord.MaxBatchPoints
}

// Encode returns a command whose body is JSON.
func Encode(kind Kind, body any) ([]byte, error) {
	b, err := json.Marshal(body)
	if err != nil {
		return nil, fmt.Errorf("encode command of kind %d: %w", kind, err)
	}
	return append(appendKind(nil, kind), b...), nil
}

// appendKind appends the first two bytes of a command: version and kind.
func appendKind(dst []byte, kind Kind) []byte { return append(dst, kind.Version(), byte(kind)) }

// Split returns a command's kind and body.
func Split(b []byte) (Kind, []byte, error) {
	if len(b) < 2 {
		return 0, nil, fmt.Errorf("command of %d bytes", len(b))
	}
	kind := Kind(b[1])
	switch {
	case b[0] > Newest:
		return 0, nil, fmt.Errorf(
			"command of kind %d and version %d, and this program knows them up to version %d: start a newer vectord",
			kind, b[0], Newest)
	case b[0] != kind.Version():
		return 0, nil, fmt.Errorf("command of kind %d and version %d, expected version %d", kind, b[0], kind.Version())
	}
	return kind, b[2:], nil
}

// Append encodes the command.
func (w *Write) Append(dst []byte) ([]byte, error) {
	if len(w.Answer) > 0 {
		dst = binary.AppendBytes(appendKind(dst, KindAnsweredWrite), w.Answer)
	} else {
		dst = appendKind(dst, KindWrite)
	}
	return w.appendBody(dst)
}

func (w *Write) appendBody(dst []byte) ([]byte, error) {
	dst = binary.AppendFixed32(dst, w.Collection)
	dst = binary.AppendFixed32(dst, w.Shard)
	dst = append(dst, w.Receipt[:]...)
	dst = binary.AppendFixed64(dst, w.Fingerprint)
	return AppendOperations(dst, w.Operations)
}

// AppendOperations encodes operations as in a Write.
func AppendOperations(dst []byte, ops []vectord.Operation) ([]byte, error) {
	dst = binary.AppendUvarint(dst, len(ops))
	for i := range ops {
		var err error
		if dst, err = appendOperation(dst, &ops[i]); err != nil {
			return nil, err
		}
	}
	return dst, nil
}

func appendOperation(dst []byte, op *vectord.Operation) (_ []byte, err error) {
	dst = append(dst, byte(op.Kind))
	if op.Kind == vectord.OpUpsert || op.Kind == vectord.OpUpdateVectors {
		dst = append(dst, byte(op.UpdateMode))
		if dst, err = appendFilter(dst, op.UpdateFilter); err != nil {
			return nil, err
		}
		dst = slices.Grow(binary.AppendUvarint(dst, len(op.Points)), pointsBytes(op.Points))
		for i := range op.Points {
			dst = appendPoint(dst, &op.Points[i])
		}
		return dst, nil
	}
	if dst, err = appendFilter(appendIDs(dst, op.IDs), op.Filter); err != nil {
		return nil, err
	}
	dst = binary.AppendBytes(dst, op.Payload)
	dst = binary.AppendBytes(dst, op.Key)
	dst = binary.AppendStrings(dst, op.Keys)
	if op.Kind == vectord.OpSetExpiry {
		dst = binary.AppendUvarint(dst, op.Expires)
	}
	return dst, nil
}

func appendFilter(dst []byte, f *vectord.Filter) ([]byte, error) {
	var text []byte
	if f != nil {
		var err error
		if text, err = json.Marshal(f); err != nil {
			return nil, fmt.Errorf("encode filter: %w", err)
		}
	}
	return binary.AppendBytes(dst, text), nil
}

// pointsBytes returns about how many bytes the encoded points take.
func pointsBytes(points []vectord.Point) (size int) {
	const pointBytes, vectorBytes = 32, 16 // without values and payload
	for i := range points {
		size += pointBytes + len(points[i].Payload)
		for j := range points[i].Vectors {
			v := &points[i].Vectors[j]
			size += vectorBytes + 4*(len(v.Values)+len(v.Indices))
		}
	}
	return size
}

func appendPoint(dst []byte, p *vectord.Point) []byte {
	dst = p.ID.AppendBinary(dst)
	dst = binary.AppendUvarint(dst, p.Expires)
	dst = binary.AppendUvarint(dst, len(p.Vectors))
	for i := range p.Vectors {
		v := &p.Vectors[i]
		dst = append(binary.AppendBytes(dst, v.Name), byte(v.Kind))
		switch v.Kind {
		case vectord.TextVector: // only for fingerprints, never in the log
			dst = binary.AppendBytes(binary.AppendBytes(binary.AppendBytes(dst, v.Text.Text), v.Text.Model), v.Text.Options)
		case vectord.MultiVector:
			dst = binary.AppendUvarint(dst, v.Rows)
		case vectord.SparseVector:
			dst = binary.AppendUint32s(dst, v.Indices)
		}
		dst = binary.AppendFloat32s(dst, v.Values)
	}
	return binary.AppendBytes(dst, p.Payload)
}

// DecodeWrite reads the body of a write. The result shares no memory with b.
func DecodeWrite(b []byte) (*Write, error) { return readWrite(&binary.Reader{Rest: b}, nil) }

// DecodeAnsweredWrite reads the body of a write with an answer.
func DecodeAnsweredWrite(b []byte) (*Write, error) {
	r := binary.Reader{Rest: b}
	answer := bytes.Clone(r.Bytes())
	if answer == nil {
		r.Fail(errors.New("there is no answer"))
	}
	return readWrite(&r, answer)
}

func readWrite(r *binary.Reader, answer []byte) (*Write, error) {
	w := &Write{Collection: r.Fixed32(), Shard: r.Fixed32(), Receipt: r.Bytes16(), Fingerprint: r.Fixed64(), Answer: answer}
	w.Operations = readOperations(r)
	if err := r.End(); err != nil {
		return nil, fmt.Errorf("decode write: %w", err)
	}
	return w, nil
}

func readOperations(r *binary.Reader) (ops []vectord.Operation) {
	for range r.Count(1) {
		ops = append(ops, readOperation(r))
		if r.Err != nil {
			break
		}
	}
	return ops
}

// Append encodes the command.
func (x *Expire) Append(dst []byte) []byte {
	dst = appendKind(dst, KindExpire)
	dst = binary.AppendFixed32(dst, x.Collection)
	dst = binary.AppendFixed32(dst, x.Shard)
	return appendIDs(dst, x.IDs)
}

func appendIDs(dst []byte, ids []vectord.PointID) []byte {
	dst = binary.AppendUvarint(dst, len(ids))
	for _, id := range ids {
		dst = id.AppendBinary(dst)
	}
	return dst
}

// DecodeExpire reads the body of an Expire.
func DecodeExpire(b []byte) (*Expire, error) {
	r := binary.Reader{Rest: b}
	x := &Expire{Collection: r.Fixed32(), Shard: r.Fixed32(), IDs: readIDs(&r)}
	if err := r.End(); err != nil {
		return nil, fmt.Errorf("decode expire: %w", err)
	}
	return x, nil
}

const (
	encodedIDSizeMin     = 9
	encodedPointSizeMin  = encodedIDSizeMin + 3
	encodedVectorSizeMin = 3
)

func readIDs(r *binary.Reader) []vectord.PointID {
	ids := make([]vectord.PointID, r.Count(encodedIDSizeMin))
	for i := range ids {
		ids[i] = readID(r)
	}
	return ids
}

func readID(r *binary.Reader) vectord.PointID {
	if r.Err != nil {
		return vectord.PointID{}
	}
	id, rest, err := vectord.DecodePointID(r.Rest)
	if err != nil {
		r.Fail(err)
		return vectord.PointID{}
	}
	r.Rest = rest
	return id
}

func readFilter(r *binary.Reader) *vectord.Filter {
	text := r.Bytes()
	if text == nil {
		return nil
	}
	f, err := vectord.ParseFilter(bytes.Clone(text))
	if err != nil {
		r.Fail(err)
	}
	return f
}

func readPoint(r *binary.Reader) vectord.Point {
	p := vectord.Point{ID: readID(r), Expires: r.Int64()}
	n := r.Count(encodedVectorSizeMin)
	p.Vectors = make(vectord.Vectors, 0, n)
	for range n {
		p.Vectors = append(p.Vectors, readVector(r))
		if r.Err != nil {
			break
		}
	}
	p.Payload = bytes.Clone(r.Bytes())
	return p
}

func readVector(r *binary.Reader) vectord.NamedVector {
	v := vectord.NamedVector{Name: r.String()}
	switch v.Kind = vectord.VectorKind(r.Byte()); v.Kind {
	case vectord.DenseVector:
	case vectord.MultiVector:
		v.Rows = r.Int()
	case vectord.SparseVector:
		v.Indices = r.Uint32s()
	default:
		r.Fail(fmt.Errorf("vector of unknown kind %d", v.Kind))
	}
	v.Values = r.Float32s()
	return v
}

func readOperation(r *binary.Reader) vectord.Operation {
	op := vectord.Operation{Kind: vectord.OperationKind(r.Byte())}
	switch op.Kind {
	case vectord.OpUpsert, vectord.OpUpdateVectors:
		op.UpdateMode = vectord.UpdateMode(r.Byte())
		op.UpdateFilter = readFilter(r)
		n := r.Count(encodedPointSizeMin)
		op.Points = make([]vectord.Point, 0, n)
		for range n {
			op.Points = append(op.Points, readPoint(r))
			if r.Err != nil {
				break
			}
		}
	case vectord.OpDelete, vectord.OpSetPayload, vectord.OpOverwritePayload, vectord.OpDeletePayload,
		vectord.OpClearPayload, vectord.OpDeleteVectors, vectord.OpSetExpiry:
		op.IDs = readIDs(r)
		op.Filter = readFilter(r)
		op.Payload = bytes.Clone(r.Bytes())
		op.Key = r.String()
		op.Keys = r.Strings()
		if op.Kind == vectord.OpSetExpiry {
			op.Expires = r.Int64()
		}
	default:
		r.Fail(fmt.Errorf("operation of unknown kind %d", op.Kind))
	}
	return op
}

// ReceiptKey returns a hash of the collection and a client's idempotency key.
func ReceiptKey(collection uint32, key string) [16]byte {
	h := xxh3.HashString128Seed(key, uint64(collection))
	return h.Bytes()
}

// Fingerprint hashes a client's request, so that its idempotency key cannot be used for another
// request.
func Fingerprint(ops []vectord.Operation) (uint64, error) {
	b, err := AppendOperations(nil, ops)
	return xxh3.Hash(b), err
}

// Expire is the command that removes expired points of a shard.
type Expire struct {
	Collection uint32
	Shard      uint32
	IDs        []vectord.PointID
}

// AppendDelivery encodes the command that delivers the writes of completed tasks.
func AppendDelivery(dst []byte, d *crosslog.Delivery) []byte {
	if d.From > math.MaxUint32 {
		dst = binary.AppendFixed64(appendKind(dst, KindForward), d.From)
	} else {
		dst = binary.AppendFixed32(appendKind(dst, KindDeliver), uint32(d.From))
	}
	dst = append(dst, d.After[:]...)
	dst = binary.AppendUvarint(dst, len(d.Intents))
	for i := range d.Intents {
		dst = binary.AppendBytes(append(dst, d.Intents[i].ID[:]...), d.Intents[i].Writes)
	}
	return dst
}

// DecodeDelivery reads the body of a command that AppendDelivery has encoded. The result shares the
// memory of b.
func DecodeDelivery(kind Kind, b []byte) (*crosslog.Delivery, error) {
	r := binary.Reader{Rest: b}
	d := &crosslog.Delivery{}
	if kind == KindForward {
		d.From = r.Fixed64()
	} else {
		d.From = uint64(r.Fixed32())
	}
	d.After = r.Bytes16()
	d.Intents = make([]crosslog.Intent, r.Count(len(crosslog.IntentID{})+1))
	for i := range d.Intents {
		d.Intents[i] = crosslog.Intent{ID: r.Bytes16(), Writes: r.Bytes()}
	}
	if len(d.Intents) == 0 {
		r.Fail(errors.New("there are no intents"))
	}
	if err := r.End(); err != nil {
		return nil, fmt.Errorf("decode delivery: %w", err)
	}
	return d, nil
}

// AppendParcel encodes the command that copies a part of a shard to another shard.
func AppendParcel(dst []byte, p *crosslog.Parcel) ([]byte, error) {
	head, err := json.Marshal(p)
	if err != nil {
		return nil, fmt.Errorf("encode parcel: %w", err)
	}
	return AppendOperations(binary.AppendBytes(appendKind(dst, KindParcel), head), p.Operations)
}

// DecodeParcel reads the body of a command that AppendParcel has encoded.
func DecodeParcel(b []byte) (*crosslog.Parcel, error) {
	r, p := binary.Reader{Rest: b}, &crosslog.Parcel{}
	if head := r.Bytes(); r.Err == nil {
		if err := json.Unmarshal(head, p); err != nil {
			r.Fail(err)
		}
	}
	p.Operations = readOperations(&r)
	if err := r.End(); err != nil {
		return nil, fmt.Errorf("decode parcel: %w", err)
	}
	return p, nil
}
