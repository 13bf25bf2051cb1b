package binary_test

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"reflect"
	"testing"

	"github.com/vectord/vectord/internal/binary"
)

func Example() {
	b := binary.AppendBytes(nil, "a name")
	b = binary.AppendUvarint(b, 300)
	r := binary.Reader{Rest: b}
	name, n := r.String(), r.Int()
	fmt.Println(name, n, r.End())
	// Output: a name 300 <nil>
}

// values are all kinds of values.
type values struct {
	Bytes    []byte
	String   string
	Uvarint  uint64
	Small    uint32
	Int      int
	Int64    int64
	Fixed32  uint32
	Fixed64  uint64
	Float64  float64
	ID       [16]byte
	Strings  []string
	Float32s []float32
	Uint32s  []uint32
	Byte     byte
}

func (v *values) append(dst []byte) []byte {
	dst = binary.AppendBytes(binary.AppendBytes(dst, v.Bytes), v.String)
	dst = binary.AppendUvarint(binary.AppendUvarint(dst, v.Uvarint), v.Small)
	dst = binary.AppendUvarint(binary.AppendUvarint(dst, v.Int), v.Int64)
	dst = binary.AppendFixed64(binary.AppendFixed32(dst, v.Fixed32), v.Fixed64)
	dst = append(binary.AppendFloat64(dst, v.Float64), v.ID[:]...)
	dst = binary.AppendFloat32s(binary.AppendStrings(dst, v.Strings), v.Float32s)
	return append(binary.AppendUint32s(dst, v.Uint32s), v.Byte)
}

func read(r *binary.Reader) values {
	return values{r.Bytes(), r.String(), r.Uvarint(), r.Uvarint32(), r.Int(), r.Int64(), r.Fixed32(), r.Fixed64(),
		r.Float64(), r.Bytes16(), r.Strings(), r.Float32s(), r.Uint32s(), r.Byte()}
}

var sample = values{[]byte("ab"), "c", math.MaxUint64, math.MaxUint32, -1, math.MinInt64, 1 << 30, 1 << 60, 0.1,
	[16]byte{1, 15: 2}, []string{"", "d"}, []float32{1, -0.5}, []uint32{7}, 9}

// TestFormat checks the written bytes. They are part of file formats and must never change.
func TestFormat(t *testing.T) {
	f := func(got []byte, want string) {
		t.Helper()
		if fmt.Sprintf("%x", got) != want {
			t.Errorf("%x, want %s", got, want)
		}
	}
	f(binary.AppendUvarint(nil, 300), "ac02")
	f(binary.AppendUvarint(nil, int64(-1)), "ffffffffffffffffff01")
	f(binary.AppendFixed32(nil, 1), "01000000")
	f(binary.AppendFixed64(nil, 1), "0100000000000000")
	f(binary.AppendFloat64(nil, 1), "000000000000f03f")
	f(binary.AppendBytes(nil, "ab"), "026162")
	f(binary.AppendStrings(nil, []string{"a", ""}), "02016100")
	f(binary.AppendFloat32s(nil, []float32{1}), "010000803f")
	f(binary.AppendUint32s(nil, []uint32{1}), "0101000000")
}

func TestReader(t *testing.T) {
	b := sample.append(nil)
	r := binary.Reader{Rest: b}
	if got := read(&r); r.End() != nil || !reflect.DeepEqual(got, sample) {
		t.Errorf("read %+v, %v", got, r.Err)
	}
	for size := range b {
		r := binary.Reader{Rest: b[:size]}
		read(&r)
		if !errors.Is(r.End(), binary.ErrMalformed) {
			t.Errorf("%d of %d bytes: %v", size, len(b), r.Err)
		}
	}
	f := func(b []byte, read func(r *binary.Reader)) {
		t.Helper()
		r := binary.Reader{Rest: b}
		read(&r)
		if r.End() == nil {
			t.Errorf("%x was accepted", b)
		}
	}
	f([]byte{0x80, 0}, func(r *binary.Reader) { r.Uvarint() }) // longer than necessary
	f(binary.AppendUvarint(nil, 1<<32), func(r *binary.Reader) { r.Uvarint32() })
	f(binary.AppendUvarint(nil, -1), func(r *binary.Reader) { r.Bytes() })
	f([]byte{1, 2}, func(r *binary.Reader) { r.Byte() })
	r = binary.Reader{Rest: []byte{1, 2}}
	first := errors.New("first")
	r.Fail(first)
	if r.Byte() != 0 || r.End() != first {
		t.Errorf("after an error: %v", r.Err)
	}
}

func FuzzReader(f *testing.F) {
	f.Add(sample.append(nil))
	f.Add((&values{}).append(nil))
	f.Fuzz(func(t *testing.T, b []byte) {
		r := binary.Reader{Rest: b}
		if v := read(&r); r.End() == nil && !bytes.Equal(v.append(nil), b) {
			t.Errorf("%x became %x", b, v.append(nil))
		}
	})
}
