package wire

import (
	"encoding/binary"
	"encoding/hex"
	"math"
	"time"

	"github.com/google/uuid"
	"github.com/tinylib/msgp/msgp"

	"github.com/vectord/vectord/api"
)

// maxVectorComponents limits the number of components in one vector, or in all rows of a
// multivector together. It is checked before memory is allocated.
const maxVectorComponents = api.MaxMultiVectorBytes / 4

// uuidBytes is the length of a hyphenated UUID.
const uuidBytes = 36

// timeBytes is the length of a Time as text.
const timeBytes = len("2006-01-02T15:04:05.000Z")

// Raw is JSON text that is not decoded. It is encoded as a MessagePack bin (bytes), and decoded
// from a bin or a str (text). A decoded Raw is a slice of the frame.
type Raw []byte

// MarshalMsg implements msgp.Marshaler.
func (r Raw) MarshalMsg(dst []byte) ([]byte, error) {
	if r == nil {
		return msgp.AppendNil(dst), nil
	}
	return msgp.AppendBytes(dst, r), nil
}

// UnmarshalMsg implements msgp.Unmarshaler.
func (r *Raw) UnmarshalMsg(b []byte) (rest []byte, err error) {
	switch msgp.NextType(b) {
	case msgp.NilType:
		*r = nil
		return b[1:], nil
	case msgp.StrType:
		*r, rest, err = msgp.ReadStringZC(b)
	default:
		*r, rest, err = msgp.ReadBytesZC(b)
	}
	return rest, err
}

// Msgsize implements msgp.Sizer.
func (r Raw) Msgsize() int { return msgp.BytesPrefixSize + len(r) }

// Floats is a dense vector. It is encoded as little-endian float32s in a MessagePack value of type
// bin (bytes). It can also be decoded from an array of numbers. Decoding copies the components.
type Floats []float32

// MarshalMsg implements msgp.Marshaler.
func (f Floats) MarshalMsg(dst []byte) ([]byte, error) { return appendFloats(dst, f), nil }

// UnmarshalMsg implements msgp.Unmarshaler.
func (f *Floats) UnmarshalMsg(b []byte) (rest []byte, err error) {
	if msgp.IsNil(b) {
		*f = nil
		return b[1:], nil
	}
	*f, rest, err = readFloats((*f)[:0], b)
	return rest, err
}

// Msgsize implements msgp.Sizer.
func (f Floats) Msgsize() int { return msgp.BytesPrefixSize + 4*len(f) }

func appendFloats(dst []byte, v []float32) []byte {
	dst = msgp.AppendBytesHeader(dst, uint32(4*len(v)))
	n := len(dst)
	dst = append(dst, make([]byte, 4*len(v))...)
	for i, x := range v {
		binary.LittleEndian.PutUint32(dst[n+4*i:], math.Float32bits(x))
	}
	return dst
}

// readFloats appends the components of a vector to dst. It accepts both encodings that Floats
// describes.
func readFloats(dst []float32, b []byte) (_ []float32, rest []byte, err error) {
	if msgp.NextType(b) != msgp.ArrayType {
		raw, rest, err := msgp.ReadBytesZC(b)
		if err != nil {
			return dst, b, err
		}
		if len(raw)%4 != 0 {
			return dst, b, api.Errorf(api.KindInvalid, "vector: %d bytes are no number of 32-bit floats", len(raw))
		}
		if dst, err = growFloats(dst, len(raw)/4); err != nil {
			return dst, b, err
		}
		return appendFloatBytes(dst, raw), rest, nil
	}
	n, rest, err := msgp.ReadArrayHeaderBytes(b)
	if err != nil {
		return dst, b, err
	}
	if int64(n) > int64(len(rest)) { // each number takes at least one byte
		return dst, b, msgp.ErrShortBytes
	}
	if dst, err = growFloats(dst, int(n)); err != nil {
		return dst, b, err
	}
	for range n {
		var x float64
		if x, rest, err = readNumber(rest); err != nil {
			return dst, b, err
		}
		dst = append(dst, float32(x))
	}
	return dst, rest, nil
}

func growFloats(dst []float32, n int) ([]float32, error) {
	if len(dst)+n > maxVectorComponents {
		return dst, api.Errorf(api.KindUnprocessable,
			"vector: %d components, at most %d are accepted", len(dst)+n, maxVectorComponents)
	}
	if cap(dst)-len(dst) < n {
		dst = append(make([]float32, 0, len(dst)+n), dst...)
	}
	return dst, nil
}

// appendFloatBytes appends the float32s in raw.
func appendFloatBytes(dst []float32, raw []byte) []float32 {
	for ; len(raw) >= 4; raw = raw[4:] {
		dst = append(dst, math.Float32frombits(binary.LittleEndian.Uint32(raw)))
	}
	return dst
}

// readNumber reads an integer or a float as a float64.
func readNumber(b []byte) (x float64, rest []byte, err error) {
	switch msgp.NextType(b) {
	case msgp.IntType:
		n, rest, err := msgp.ReadInt64Bytes(b)
		return float64(n), rest, err
	case msgp.UintType:
		n, rest, err := msgp.ReadUint64Bytes(b)
		return float64(n), rest, err
	}
	return msgp.ReadFloat64Bytes(b) // also reads 32-bit floats
}

// Vectors are the vectors of a point. They are encoded as a map by name, or as a single vector if
// the point has only the default one. A dense vector is a Floats. A sparse vector is a map with the
// array "indices" and the Floats "values". A multivector is an array of Floats.
type Vectors api.Vectors

// MarshalMsg implements msgp.Marshaler.
func (v Vectors) MarshalMsg(dst []byte) ([]byte, error) {
	if len(v) == 1 && v[0].Name == "" {
		return appendVector(dst, &v[0].Vector)
	}
	dst = msgp.AppendMapHeader(dst, uint32(len(v)))
	for i := range v {
		var err error
		if dst, err = appendVector(msgp.AppendString(dst, v[i].Name), &v[i].Vector); err != nil {
			return dst, err
		}
	}
	return dst, nil
}

func appendVector(dst []byte, v *api.Vector) ([]byte, error) {
	switch v.Kind {
	case api.DenseVector:
		return appendFloats(dst, v.Values), nil
	case api.SparseVector:
		dst = msgp.AppendMapHeader(dst, 2)
		dst = msgp.AppendArrayHeader(msgp.AppendString(dst, "indices"), uint32(len(v.Indices)))
		for _, i := range v.Indices {
			dst = msgp.AppendUint32(dst, i)
		}
		return appendFloats(msgp.AppendString(dst, "values"), v.Values), nil
	case api.MultiVector:
		dst = msgp.AppendArrayHeader(dst, uint32(v.Rows))
		size := len(v.Values) / max(v.Rows, 1)
		for row := range v.Rows {
			dst = appendFloats(dst, v.Values[row*size:(row+1)*size])
		}
		return dst, nil
	}
	return dst, api.Errorf(api.KindUnsupported, "vector: a %s has no form in MessagePack", v.Kind)
}

// UnmarshalMsg implements msgp.Unmarshaler.
func (v *Vectors) UnmarshalMsg(b []byte) (rest []byte, err error) {
	*v = nil
	if msgp.IsNil(b) {
		return b[1:], nil
	}
	if msgp.NextType(b) != msgp.MapType || isSparse(b) {
		var one api.Vector
		rest, err = readVector(&one, b)
		*v = Vectors{{Vector: one}}
		return rest, err
	}
	n, rest, err := msgp.ReadMapHeaderBytes(b)
	if err != nil {
		return b, err
	}
	if n > api.MaxVectorNames {
		return b, api.Errorf(api.KindUnprocessable,
			"vector: %d names, at most %d are accepted", n, api.MaxVectorNames)
	}
	for range n {
		var one api.NamedVector
		if one.Name, rest, err = msgp.ReadStringBytes(rest); err != nil {
			return b, err
		}
		if _, twice := api.Vectors(*v).Get(one.Name); twice {
			return b, api.Errorf(api.KindInvalid, "vector: the name %q is given twice", one.Name)
		}
		if rest, err = readVector(&one.Vector, rest); err != nil {
			return b, err
		}
		*v = append(*v, one)
	}
	return rest, nil
}

// isSparse reports whether a map is a single sparse vector and not a map of named vectors. A sparse
// vector has only the keys "indices" and "values".
func isSparse(b []byte) bool {
	n, rest, err := msgp.ReadMapHeaderBytes(b)
	if err != nil || n != 2 {
		return false
	}
	for range n {
		var name []byte
		if name, rest, err = msgp.ReadMapKeyZC(rest); err != nil || string(name) != "indices" && string(name) != "values" {
			return false
		}
		if rest, err = msgp.Skip(rest); err != nil {
			return false
		}
	}
	return true
}

func readVector(v *api.Vector, b []byte) (rest []byte, err error) {
	switch msgp.NextType(b) {
	case msgp.MapType:
		return readSparse(v, b)
	case msgp.ArrayType:
		n, rows, err := msgp.ReadArrayHeaderBytes(b)
		if err != nil {
			return b, err
		}
		if first := msgp.NextType(rows); n > 0 && (first == msgp.ArrayType || first == msgp.BinType) {
			return readRows(v, int(n), rows)
		}
	}
	v.Values, rest, err = readFloats(nil, b)
	return rest, err
}

func readRows(v *api.Vector, n int, b []byte) (rest []byte, err error) {
	if n > api.MaxMultiVectorRows {
		return b, api.Errorf(api.KindUnprocessable,
			"vector: %d rows, at most %d are accepted", n, api.MaxMultiVectorRows)
	}
	v.Kind, v.Rows = api.MultiVector, n
	for row := range n {
		before := len(v.Values)
		if v.Values, b, err = readFloats(v.Values, b); err != nil {
			return b, err
		}
		size := len(v.Values) - before
		if size == 0 || row > 0 && size != len(v.Values)/(row+1) {
			return b, api.Errorf(api.KindInvalid,
				"vector: row %d has %d components, not as many as the others", row, size)
		}
		if row == 0 {
			if v.Values, err = growFloats(v.Values, min((n-1)*size, maxVectorComponents-size, len(b)/4+1)); err != nil {
				return b, err
			}
		}
	}
	return b, nil
}

func readSparse(v *api.Vector, b []byte) (rest []byte, err error) {
	n, rest, err := msgp.ReadMapHeaderBytes(b)
	if err != nil {
		return b, err
	}
	var indices []uint32
	var values []float32
	for range n {
		var name []byte
		if name, rest, err = msgp.ReadMapKeyZC(rest); err != nil {
			return b, err
		}
		switch string(name) {
		case "indices":
			indices, rest, err = readIndices(rest)
		case "values":
			values, rest, err = readFloats(values[:0], rest)
		default:
			err = api.Errorf(api.KindInvalid, "vector: unknown field %.40q, expected indices and values", name)
		}
		if err != nil {
			return b, err
		}
	}
	if len(indices) != len(values) {
		return b, api.Errorf(api.KindUnprocessable,
			"vector: must be the same length as indices, got %d values and %d indices", len(values), len(indices))
	}
	*v = api.Sparse(indices, values)
	return rest, nil
}

func readIndices(b []byte) (indices []uint32, rest []byte, err error) {
	n, rest, err := msgp.ReadArrayHeaderBytes(b)
	if err != nil {
		return nil, b, err
	}
	if n > api.MaxSparseComponents || int64(n) > int64(len(rest)) {
		return nil, b, api.Errorf(api.KindUnprocessable,
			"vector: %d indices, at most %d are accepted", n, api.MaxSparseComponents)
	}
	indices = make([]uint32, n)
	for i := range indices {
		if indices[i], rest, err = msgp.ReadUint32Bytes(rest); err != nil {
			return nil, b, err
		}
	}
	return indices, rest, nil
}

// Msgsize implements msgp.Sizer.
func (v Vectors) Msgsize() (n int) {
	n = msgp.MapHeaderSize
	for i := range v {
		n += msgp.StringPrefixSize + len(v[i].Name) + 32 + 4*len(v[i].Values) + 5*len(v[i].Indices) + 5*v[i].Rows
	}
	return n
}

// TaskID is the id of a task. It is encoded as text, and decoded from text or from a bin of 16
// bytes.
type TaskID api.TaskID

// MarshalMsg implements msgp.Marshaler.
func (id TaskID) MarshalMsg(dst []byte) ([]byte, error) {
	var text [uuidBytes]byte // uuid.UUID.String would allocate
	hex.Encode(text[:], id[:4])
	text[8] = '-'
	hex.Encode(text[9:], id[4:6])
	text[13] = '-'
	hex.Encode(text[14:], id[6:8])
	text[18] = '-'
	hex.Encode(text[19:], id[8:10])
	text[23] = '-'
	hex.Encode(text[24:], id[10:])
	return msgp.AppendStringFromBytes(dst, text[:]), nil
}

// UnmarshalMsg implements msgp.Unmarshaler.
func (id *TaskID) UnmarshalMsg(b []byte) (rest []byte, err error) {
	if msgp.NextType(b) == msgp.BinType {
		return msgp.ReadExactBytes(b, id[:])
	}
	text, rest, err := msgp.ReadStringZC(b)
	if err != nil {
		return b, err
	}
	u, err := uuid.ParseBytes(text)
	if err != nil || len(text) != uuidBytes {
		return b, api.Errorf(api.KindInvalid, "%.80q is not the id of a task, which is a UUID", text)
	}
	*id = TaskID(u)
	return rest, nil
}

// Msgsize implements msgp.Sizer.
func (id TaskID) Msgsize() int { return msgp.StringPrefixSize + uuidBytes }

// LeaseID is the id of a lease. Its form is a text of 16 hexadecimal digits.
type LeaseID api.LeaseID

// MarshalMsg implements msgp.Marshaler.
func (id LeaseID) MarshalMsg(dst []byte) ([]byte, error) {
	var b [8]byte
	var text [16]byte
	binary.BigEndian.PutUint64(b[:], uint64(id))
	hex.Encode(text[:], b[:])
	return msgp.AppendStringFromBytes(dst, text[:]), nil
}

// UnmarshalMsg implements msgp.Unmarshaler.
func (id *LeaseID) UnmarshalMsg(b []byte) (rest []byte, err error) {
	text, rest, err := msgp.ReadStringZC(b)
	if err != nil {
		return b, err
	}
	return rest, (*api.LeaseID)(id).UnmarshalText(text)
}

// Msgsize implements msgp.Sizer.
func (id LeaseID) Msgsize() int { return msgp.StringPrefixSize + 16 }

// Time is a time. It is encoded as text, and decoded from text or from a number of milliseconds
// since the Unix epoch.
type Time api.Timestamp

// MarshalMsg implements msgp.Marshaler.
func (t Time) MarshalMsg(dst []byte) ([]byte, error) {
	var text [timeBytes]byte
	return msgp.AppendStringFromBytes(dst, appendTime(text[:0], t)), nil
}

func appendTime(dst []byte, t Time) []byte {
	at := time.UnixMilli(int64(t)).UTC()
	dst = at.AppendFormat(dst, time.RFC3339) // package time formats this layout much faster than one with milliseconds
	ms := at.Nanosecond() / int(time.Millisecond)
	return append(dst[:len(dst)-1], '.', '0'+byte(ms/100), '0'+byte(ms/10%10), '0'+byte(ms%10), 'Z')
}

// UnmarshalMsg implements msgp.Unmarshaler.
func (t *Time) UnmarshalMsg(b []byte) (rest []byte, err error) {
	switch msgp.NextType(b) {
	case msgp.NilType:
		*t = 0
		return b[1:], nil
	case msgp.StrType:
		text, rest, err := msgp.ReadStringZC(b)
		if err != nil {
			return b, err
		}
		return rest, (*api.Timestamp)(t).UnmarshalText(text)
	}
	n, rest, err := msgp.ReadInt64Bytes(b)
	if err == nil && (n < 0 || n > int64(api.MaxTimestamp)) {
		err = api.Errorf(api.KindInvalid, "%d is not a time from 1970 to 9999 in milliseconds", n)
	}
	*t = Time(n)
	return rest, err
}

// Msgsize implements msgp.Sizer.
func (t Time) Msgsize() int { return msgp.StringPrefixSize + timeBytes }

// PointID is the id of a point: a number, or a UUID as text.
type PointID struct{ api.PointID }

// MarshalMsg implements msgp.Marshaler.
func (id PointID) MarshalMsg(dst []byte) ([]byte, error) {
	if id.IsUUID() {
		return TaskID(id.UUID()).MarshalMsg(dst)
	}
	return msgp.AppendUint64(dst, id.Number()), nil
}

// UnmarshalMsg implements msgp.Unmarshaler.
func (id *PointID) UnmarshalMsg(b []byte) (rest []byte, err error) {
	if msgp.NextType(b) == msgp.StrType {
		text, rest, err := msgp.ReadStringZC(b)
		if err != nil {
			return b, err
		}
		id.PointID, err = api.ParsePointID(string(text))
		if err == nil && !id.IsUUID() {
			err = api.Errorf(api.KindInvalid, "value %q is not a valid point ID, numbers are not given as text", text)
		}
		return rest, err
	}
	n, rest, err := msgp.ReadUint64Bytes(b)
	id.PointID = api.NumberID(n)
	return rest, err
}

// Msgsize implements msgp.Sizer.
func (id PointID) Msgsize() int { return msgp.StringPrefixSize + uuidBytes }

// Nested is a MessagePack value that is not decoded. It is a slice of the frame.
type Nested []byte

// MarshalMsg implements msgp.Marshaler.
func (n Nested) MarshalMsg(dst []byte) ([]byte, error) { return append(dst, n...), nil }

// UnmarshalMsg implements msgp.Unmarshaler.
func (n *Nested) UnmarshalMsg(b []byte) (rest []byte, err error) {
	if rest, err = msgp.Skip(b); err == nil {
		*n = Nested(b[:len(b)-len(rest)])
	}
	return rest, err
}

// Msgsize implements msgp.Sizer.
func (n Nested) Msgsize() int { return len(n) }

// The IsZero methods tell the encoder which fields to omit.

// IsZero reports whether r is nil.
func (r Raw) IsZero() bool { return r == nil }

// IsZero reports whether n is empty.
func (n Nested) IsZero() bool { return len(n) == 0 }

// IsZero reports whether f is nil.
func (f Floats) IsZero() bool { return f == nil }

// IsZero reports whether v is nil.
func (v Vectors) IsZero() bool { return v == nil }

// IsZero reports whether id is the zero value, which stands for no task.
func (id TaskID) IsZero() bool { return id == TaskID{} }

// IsZero reports whether id is 0, which stands for no lease.
func (id LeaseID) IsZero() bool { return id == 0 }

// IsZero reports whether t is 0, which stands for no time.
func (t Time) IsZero() bool { return t == 0 }
