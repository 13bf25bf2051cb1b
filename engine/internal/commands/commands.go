// Package commands encodes the commands that the engine puts into its log.
//
// A command is one change:
//
//	version u8 · kind u8 · body
//
// Bodies of catalog commands are JSON. Bodies of writes are binary: integers are uvarints unless a
// width is given, and fixed widths are little-endian. docs/internals/format.md describes every
// byte.
//
// Commands are a file format. After a release, a kind never changes its meaning, and a changed body
// needs a new kind. The version is the lowest that can apply the command, see package logversion.
package commands

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/binary"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/internal/logversion"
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
	KindWriteWithResult   Kind = 16
	KindSetVersion        Kind = 17
	KindPlaceShard        Kind = 18
	KindFollow            Kind = 19
	KindPutTeam           Kind = 20
	KindDeleteTeam        Kind = 21
	KindDeliver           Kind = 22
	KindReshard           Kind = 23
	KindStepReshard       Kind = 24
	KindMigrationBatch    Kind = 25
	KindForward           Kind = 26 // like KindDeliver, for outbox messages that were meant for a replaced shard
	KindMarkLeaving       Kind = 27
	KindStepStaged        Kind = 28
	KindRecoverGroup      Kind = 29
	KindSetTime           Kind = 30
	KindFilteredWrite     Kind = 31
	KindContinueWrite     Kind = 32
	KindSpread            Kind = 33
	KindMarkJoining       Kind = 34
	KindRecordModel       Kind = 35
	KindBeginModelChange  Kind = 36
	KindStepModelChange   Kind = 37
	KindEmbedded          Kind = 38
	KindSwitchedWrite     Kind = 39 // KindWrite or KindWriteWithResult, for a collection whose model has changed
	KindCreateShardKey    Kind = 40
	KindDeleteShardKey    Kind = 41
	KindWriteWithProgress Kind = 42 // KindSwitchedWrite, for operations that may need several commands
	KindNumberedWrite     Kind = 43 // a Request, and a write of one of the kinds above
	KindNumberedFilter    Kind = 44 // a Request, and a KindFilteredWrite
)

// Version returns the version that has introduced the kind.
func (k Kind) Version() byte {
	if k >= KindNumberedWrite {
		return logversion.Second
	}
	return logversion.First
}

// Write changes points of one shard.
type Write struct {
	Collection uint32
	Shard      uint32
	Operations []api.Operation
	// Request is nil if the shard keeps no receipt. Otherwise Numbers has the number of each item,
	// and Apply skips the items that the receipt has.
	Request *Request
	Numbers []Number
	// Result, if not empty, is recorded when the command ends. If a client repeats the request, it
	// gets the same result again. Apply does not interpret the result.
	Result []byte
	// Switches is how often the collection had switched a model when the write was prepared.
	Switches int

	// The other fields are zero without a FormerKey. RecordKey is the hash of that key.
	RecordKey   [16]byte
	Fingerprint uint64
	// ProgressKey is the key of a record that says how many items of the part are left.
	ProgressKey [16]byte
	// Following is the number of items in later commands. It is 0 without a ProgressKey.
	Following int
}

// Separate reports whether an operation needs commands of its own. All consecutive operations of a
// request for which it returns false share one command, if they change the same shard and are not
// too large. An operation with a filter is separate, because the filter must see the changes of
// earlier operations. An operation on very many points is split into several commands.
func Separate(op api.Operation) bool {
	return op.Filter != nil || max(len(op.Points), len(op.IDs)) > api.MaxBatchPoints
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
	return Kind(b[1]), b[2:], nil
}

// Append encodes the command.
func (w *Write) Append(dst []byte) ([]byte, error) {
	switch {
	case w.ProgressKey != [16]byte{}:
		dst = append(w.appendKind(dst, KindNumberedWrite, KindWriteWithProgress), w.ProgressKey[:]...)
		dst = binary.AppendUvarint(dst, w.Following)
		dst = binary.AppendUvarint(dst, w.Switches)
		dst = binary.AppendBytes(dst, w.Result)
	case w.Switches > 0:
		dst = binary.AppendUvarint(w.appendKind(dst, KindNumberedWrite, KindSwitchedWrite), w.Switches)
		dst = binary.AppendBytes(dst, w.Result)
	case len(w.Result) > 0:
		dst = binary.AppendBytes(w.appendKind(dst, KindNumberedWrite, KindWriteWithResult), w.Result)
	default:
		dst = w.appendKind(dst, KindNumberedWrite, KindWrite)
	}
	return w.appendBody(dst)
}

// appendKind begins the command of a kind. With a Request, a command of the kind numbered wraps it.
func (w *Write) appendKind(dst []byte, numbered, kind Kind) []byte {
	if w.Request == nil {
		return appendKind(dst, kind)
	}
	dst = appendRequest(appendKind(dst, numbered), w.Request, w.Numbers)
	return append(dst, byte(kind))
}

// readKind reverses appendKind, given the first kind of a command. It returns the wrapped kind.
func (w *Write) readKind(r *binary.Reader, numbered, first Kind) Kind {
	if first != numbered {
		return first
	}
	w.Request, w.Numbers = readRequest(r)
	return Kind(r.Byte())
}

func (w *Write) appendBody(dst []byte) ([]byte, error) {
	dst = binary.AppendFixed32(dst, w.Collection)
	dst = binary.AppendFixed32(dst, w.Shard)
	dst = append(dst, w.RecordKey[:]...)
	dst = binary.AppendFixed64(dst, w.Fingerprint)
	return AppendOperations(dst, w.Operations)
}

// AppendOperations encodes operations as in a Write.
func AppendOperations(dst []byte, ops []api.Operation) ([]byte, error) {
	dst = binary.AppendUvarint(dst, len(ops))
	for i := range ops {
		var err error
		if dst, err = appendOperation(dst, &ops[i]); err != nil {
			return nil, err
		}
	}
	return dst, nil
}

func appendOperation(dst []byte, op *api.Operation) (_ []byte, err error) {
	dst = append(dst, byte(op.Kind))
	if op.Kind == api.OpUpsert || op.Kind == api.OpUpdateVectors {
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
	if op.Kind == api.OpSetExpiry {
		dst = binary.AppendUvarint(dst, op.Expires)
	}
	return dst, nil
}

func appendFilter(dst []byte, f *api.Filter) ([]byte, error) {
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
func pointsBytes(points []api.Point) (size int) {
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

func appendPoint(dst []byte, p *api.Point) []byte {
	dst = p.ID.AppendBinary(dst)
	dst = binary.AppendUvarint(dst, p.Expires)
	dst = binary.AppendUvarint(dst, len(p.Vectors))
	for i := range p.Vectors {
		v := &p.Vectors[i]
		dst = append(binary.AppendBytes(dst, v.Name), byte(v.Kind))
		switch v.Kind {
		case api.TextVector: // only for fingerprints, never in the log
			dst = binary.AppendBytes(binary.AppendBytes(binary.AppendBytes(dst, v.Text.Text), v.Text.Model), v.Text.Options)
		case api.MultiVector:
			dst = binary.AppendUvarint(dst, v.Rows)
		case api.SparseVector:
			dst = binary.AppendUint32s(dst, v.Indices)
		}
		dst = binary.AppendFloat32s(dst, v.Values)
	}
	return binary.AppendBytes(dst, p.Payload)
}

// DecodeWrite reads the body of a command that Write.Append has encoded. The result shares no
// memory with b.
func DecodeWrite(kind Kind, b []byte) (*Write, error) {
	r := binary.Reader{Rest: b}
	var w Write

	switch kind = w.readKind(&r, KindNumberedWrite, kind); kind {
	case KindWrite:
	case KindWriteWithResult:
		w.Result = bytes.Clone(r.Bytes())
		if w.Result == nil {
			r.Fail(errors.New("there is no answer"))
		}
	case KindWriteWithProgress:
		w.ProgressKey = r.Bytes16()
		if w.ProgressKey == ([16]byte{}) {
			r.Fail(errors.New("there is no key for the progress"))
		}
		w.Following = int(r.Uvarint32())
		fallthrough
	case KindSwitchedWrite:
		w.Switches = int(r.Uvarint32())
		w.Result = bytes.Clone(r.Bytes())
	default:
		return nil, fmt.Errorf("decode write: command of kind %d", kind)
	}

	if err := w.readBody(&r); err != nil {
		return nil, err
	}
	if items := Items(w.Operations...); w.Request != nil && len(w.Numbers) != items {
		return nil, fmt.Errorf("decode write: %d numbers for %d items", len(w.Numbers), items)
	}
	return &w, nil
}

func (w *Write) readBody(r *binary.Reader) error {
	w.Collection = r.Fixed32()
	w.Shard = r.Fixed32()
	w.RecordKey = r.Bytes16()
	w.Fingerprint = r.Fixed64()
	w.Operations = readOperations(r)

	if err := r.End(); err != nil {
		return fmt.Errorf("decode write: %w", err)
	}
	return nil
}

func readOperations(r *binary.Reader) (ops []api.Operation) {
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

func appendIDs(dst []byte, ids []api.PointID) []byte {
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

func readIDs(r *binary.Reader) []api.PointID {
	ids := make([]api.PointID, r.Count(encodedIDSizeMin))
	for i := range ids {
		ids[i] = readID(r)
	}
	return ids
}

func readID(r *binary.Reader) api.PointID {
	if r.Err != nil {
		return api.PointID{}
	}
	id, rest, err := api.DecodePointID(r.Rest)
	if err != nil {
		r.Fail(err)
		return api.PointID{}
	}
	r.Rest = rest
	return id
}

func readFilter(r *binary.Reader) *api.Filter {
	text := r.Bytes()
	if text == nil {
		return nil
	}
	f, err := api.ParseFilter(bytes.Clone(text))
	if err != nil {
		r.Fail(err)
	}
	return f
}

func readPoint(r *binary.Reader) api.Point {
	p := api.Point{ID: readID(r), Expires: r.Int64()}
	n := r.Count(encodedVectorSizeMin)
	p.Vectors = make(api.Vectors, 0, n)
	for range n {
		p.Vectors = append(p.Vectors, readVector(r))
		if r.Err != nil {
			break
		}
	}
	p.Payload = bytes.Clone(r.Bytes())
	return p
}

func readVector(r *binary.Reader) api.NamedVector {
	v := api.NamedVector{Name: r.String()}
	switch v.Kind = api.VectorKind(r.Byte()); v.Kind {
	case api.DenseVector:
	case api.MultiVector:
		v.Rows = r.Int()
	case api.SparseVector:
		v.Indices = r.Uint32s()
	default:
		r.Fail(fmt.Errorf("vector of unknown kind %d", v.Kind))
	}
	v.Values = r.Float32s()
	return v
}

func readOperation(r *binary.Reader) api.Operation {
	op := api.Operation{Kind: api.OperationKind(r.Byte())}
	switch op.Kind {
	case api.OpUpsert, api.OpUpdateVectors:
		op.UpdateMode = api.UpdateMode(r.Byte())
		op.UpdateFilter = readFilter(r)
		n := r.Count(encodedPointSizeMin)
		op.Points = make([]api.Point, 0, n)
		for range n {
			op.Points = append(op.Points, readPoint(r))
			if r.Err != nil {
				break
			}
		}
	case api.OpDelete, api.OpSetPayload, api.OpOverwritePayload, api.OpDeletePayload,
		api.OpClearPayload, api.OpDeleteVectors, api.OpSetExpiry:
		op.IDs = readIDs(r)
		op.Filter = readFilter(r)
		op.Payload = bytes.Clone(r.Bytes())
		op.Key = r.String()
		op.Keys = r.Strings()
		if op.Kind == api.OpSetExpiry {
			op.Expires = r.Int64()
		}
	default:
		r.Fail(fmt.Errorf("operation of unknown kind %d", op.Kind))
	}
	return op
}

// Fingerprint hashes a client's request, so that its idempotency key cannot be used for another
// request.
func Fingerprint(ops []api.Operation) (uint64, error) {
	b, err := AppendOperations(nil, ops)
	return xxh3.Hash(b), err
}

// Expire is the command that removes expired points of a shard.
type Expire struct {
	Collection uint32
	Shard      uint32
	IDs        []api.PointID
}

// AppendDelivery encodes the command that delivers the writes of completed tasks.
func AppendDelivery(dst []byte, d *logentry.Delivery) []byte {
	if d.From > math.MaxUint32 {
		dst = binary.AppendFixed64(appendKind(dst, KindForward), d.From)
	} else {
		dst = binary.AppendFixed32(appendKind(dst, KindDeliver), uint32(d.From))
	}
	dst = append(dst, d.After[:]...)
	dst = binary.AppendUvarint(dst, len(d.Messages))
	for i := range d.Messages {
		dst = binary.AppendBytes(append(dst, d.Messages[i].ID[:]...), d.Messages[i].Writes)
	}
	return dst
}

// DecodeDelivery reads the body of a command that AppendDelivery has encoded. The result shares the
// memory of b.
func DecodeDelivery(kind Kind, b []byte) (*logentry.Delivery, error) {
	r := binary.Reader{Rest: b}
	d := &logentry.Delivery{}
	if kind == KindForward {
		d.From = r.Fixed64()
	} else {
		d.From = uint64(r.Fixed32())
	}
	d.After = r.Bytes16()
	d.Messages = make([]logentry.OutboxMessage, r.Count(len(logentry.MessageID{})+1))
	for i := range d.Messages {
		d.Messages[i] = logentry.OutboxMessage{ID: r.Bytes16(), Writes: r.Bytes()}
	}
	if len(d.Messages) == 0 {
		r.Fail(errors.New("there are no intents"))
	}
	if err := r.End(); err != nil {
		return nil, fmt.Errorf("decode delivery: %w", err)
	}
	return d, nil
}

// AppendMigrationBatch encodes the command that copies a part of a shard to another shard.
func AppendMigrationBatch(dst []byte, p *logentry.MigrationBatch) ([]byte, error) {
	head, err := json.Marshal(p)
	if err != nil {
		return nil, fmt.Errorf("encode migration batch: %w", err)
	}
	return AppendOperations(binary.AppendBytes(appendKind(dst, KindMigrationBatch), head), p.Operations)
}

// DecodeMigrationBatch reads the body of a command that AppendMigrationBatch has encoded.
func DecodeMigrationBatch(b []byte) (*logentry.MigrationBatch, error) {
	r, p := binary.Reader{Rest: b}, &logentry.MigrationBatch{}
	head := r.Bytes()
	if r.Err == nil {
		if err := json.Unmarshal(head, p); err != nil {
			r.Fail(err)
		}
	}
	p.Operations = readOperations(&r)
	if err := r.End(); err != nil {
		return nil, fmt.Errorf("decode migration batch: %w", err)
	}
	return p, nil
}
