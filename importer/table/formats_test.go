package table

import (
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"reflect"
	"runtime"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
)

// readAll returns copies of all points in r.
func readAll(r Reader) (points []api.Point, err error) {
	for {
		p, err := r.Next()
		if err == io.EOF {
			return points, nil
		}
		if err != nil {
			return points, err
		}
		p.Vectors = api.Unnamed(append([]float32(nil), p.Vectors.Unnamed()...))
		p.Payload = bytes.Clone(p.Payload)
		points = append(points, p)
	}
}

// openBytes opens a file with this name and content.
func openBytes(t testing.TB, name string, content []byte, o Options) (*Table, error) {
	t.Helper()
	path := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(path, content, 0o600); err != nil {
		t.Fatal(err)
	}
	table, err := Open([]string{path}, o)
	if err == nil {
		t.Cleanup(table.Close)
	}
	return table, err
}

func numbered(vectors ...[]float32) (points []api.Point) {
	for i, v := range vectors {
		points = append(points, api.Point{ID: api.NumberID(uint64(i)), Vectors: api.Unnamed(v)})
	}
	return points
}

func TestRoundTrips(t *testing.T) {
	vectors := [][]float32{{1, -2, 0.1}, {math.MaxFloat32, math.SmallestNonzeroFloat32, -0}, {3, 4, 5}}
	points := numbered(vectors...)
	f := func(name string, file []byte, want []api.Point) {
		t.Helper()
		r, err := openBytes(t, name, file, Options{})
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		got, err := readAll(r)
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: %v, %v, want %v", name, got, err, want)
		}
	}
	var fvecs, lines []byte
	npy := appendNPYHeader(nil, len(vectors), 3)
	if len(npy)%64 != 0 {
		t.Errorf("the npy header has %d bytes, not a multiple of 64", len(npy))
	}
	withPayload := numbered(vectors...)
	withPayload[1].ID = api.UUIDID([16]byte{1})
	withPayload[1].Payload = []byte(`{"word": "king", "n": 1.0}`)
	for i, v := range vectors {
		fvecs = AppendFVec(fvecs, v)
		npy = appendNPYRow(npy, v)
		lines = AppendJSONLine(lines, withPayload[i])
	}
	f("a.fvecs", fvecs, points)
	f("a.FVECS", fvecs, points)
	f("a.npy", npy, points)
	f("a.jsonl", lines, withPayload)
	f("a.ndjson", append([]byte("\n \r\n"), bytes.TrimSpace(lines)...), withPayload)

	rows := [][]int32{{1, -1}, {math.MaxInt32, 0}}
	var ivecs []byte
	for _, row := range rows {
		ivecs = AppendIVec(ivecs, row)
	}
	if got, err := ReadIVecs(bytes.NewReader(ivecs), 10); err != nil || !reflect.DeepEqual(got, rows) {
		t.Errorf("ivecs: %v, %v", got, err)
	}
	if got, err := ReadIVecs(bytes.NewReader(ivecs), 1); err != nil || len(got) != 1 {
		t.Errorf("ivecs with limit 1: %v, %v", got, err)
	}
}

// npyFile returns an npy file with the given version, header and values.
func npyFile(major byte, header string, values ...byte) []byte {
	b := append([]byte(npyMagic), major, 0)
	if major == 1 {
		b = binary.LittleEndian.AppendUint16(b, uint16(len(header)))
	} else {
		b = binary.LittleEndian.AppendUint32(b, uint32(len(header)))
	}
	return append(append(b, header...), values...)
}

func npyHeaderText(descr string) string {
	return "{'descr': '" + descr + "', 'fortran_order': False, 'shape': (1, 2), }\n"
}

func TestNPYTypes(t *testing.T) {
	f := func(descr string, values []byte, want ...float32) {
		t.Helper()
		for major := byte(1); major <= 3; major++ {
			r, err := openBytes(t, "a.npy", npyFile(major, npyHeaderText(descr), values...), Options{})
			if err != nil {
				t.Errorf("%s: %v", descr, err)
				return
			}
			if got, err := readAll(r); err != nil || !reflect.DeepEqual(got, numbered(want)) {
				t.Errorf("%s version %d: %v, %v, want %v", descr, major, got, err, want)
			}
		}
	}
	little := func(v any) []byte { b, _ := binary.Append(nil, binary.LittleEndian, v); return b }
	big := func(v any) []byte { b, _ := binary.Append(nil, binary.BigEndian, v); return b }
	f("<f4", little([]float32{1.5, -2}), 1.5, -2)
	f(">f4", big([]float32{1.5, -2}), 1.5, -2)
	f("<f8", little([]float64{0.1, -1e-60}), 0.1, float32(math.Copysign(0, -1)))
	f(">f8", big([]float64{0.1, 7}), 0.1, 7)
	f("|i1", []byte{0xff, 127}, -1, 127)
	f("|u1", []byte{0xff, 127}, 255, 127)
	f("|b1", []byte{0, 1}, 0, 1)
	f("<i2", little([]int16{-2, 300}), -2, 300)
	f("<u2", little([]uint16{65535, 1}), 65535, 1)
	f(">i4", big([]int32{-2, 1 << 30}), -2, 1<<30)
	f("<u4", little([]uint32{1 << 31, 1}), 1<<31, 1)
	f("<i8", little([]int64{-1 << 62, 1}), -1<<62, 1)
	f("<u8", little([]uint64{1 << 63, 1}), 1<<63, 1)
	f("<f2", little([]uint16{0x3c00, 0xc000}), 1, -2)
	f("<f2", little([]uint16{0x0001, 0x7bff}), 0x1p-24, 65504)
	f("<f2", little([]uint16{0x83ff, 0x0400}), -1023*0x1p-24, 0x1p-14)
}

// TestRefused reads damaged files. Each must be refused with an error that says what is wrong, and
// where.
func TestRefused(t *testing.T) {
	f := func(name string, file []byte, want string) {
		t.Helper()
		r, err := openBytes(t, name, file, Options{})
		if err == nil {
			_, err = readAll(r)
		}
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s %.60q: error %v, want %q in it", name, file, err, want)
		}
	}
	f("a.xls", nil, `unknown data format ".xls"`)
	f("a.hdf5", nil, `numpy.save("train.npy", h5py.File(`)

	row := AppendFVec(nil, []float32{1, 2})
	f("a.fvecs", row[:len(row)-1], "row 0: the data ends inside the row")
	f("a.fvecs", row[:4], "row 0: the data ends inside the row")
	f("a.fvecs", append(bytes.Clone(row), 2, 0, 0), "row 1: the data ends inside the row")
	f("a.fvecs", AppendFVec(bytes.Clone(row), []float32{1, 2, 3}), "row 1: it has 3 components, the rows before it 2")
	f("a.fvecs", []byte{0, 0, 0, 0}, "row 0: dimension 0 invalid")
	f("a.fvecs", []byte{255, 255, 255, 255}, "row 0: dimension -1 invalid")
	f("a.fvecs", []byte{1, 0, 1, 0}, "row 0: dimension 65537 invalid")
	f("a.fvecs", AppendFVec(bytes.Clone(row), []float32{1, float32(math.NaN())}), `row 1, column "vector": component 1 is NaN`)
	f("a.fvecs", AppendFVec(nil, []float32{float32(math.Inf(-1))}), `row 0, column "vector": component 0 is -Inf`)

	good := npyHeaderText("<f4")
	f("a.npy", nil, "too short")
	f("a.npy", []byte("\x93NUMPX\x01\x00\x00\x00"), "starts with other bytes")
	f("a.npy", npyFile(4, good), "version 4.0 is unknown")
	f("a.npy", npyFile(1, good)[:30], "too short")
	f("a.npy", append([]byte(npyMagic), 2, 0, 255, 255, 255, 255), "length 4294967295 is above the limit")
	f("a.npy", npyFile(1, good, 1, 2, 3), "row 0 of 1: the data ends inside the row")
	f("a.npy", npyFile(1, good, 0, 0, 0, 0, 0, 0, 0, 0, 0), "more data after the 1 rows")
	f("a.npy", npyFile(1, npyHeaderText("<c8")), `type "<c8" cannot be read`)
	f("a.npy", npyFile(1, npyHeaderText("f4")), `type "f4" cannot be read`)
	f("a.npy", npyFile(1, npyHeaderText("<f8"), 0, 0, 0, 0, 0, 0, 0xf0, 0x7f, 0, 0, 0, 0, 0, 0, 0, 0), "component 0 is +Inf")
	header := func(text, want string) { t.Helper(); f("a.npy", npyFile(1, text), want) }
	header("{'descr': '<f4', 'fortran_order': True, 'shape': (1, 2)}", "1 rows of 8 bytes, but 0 bytes follow")
	header("{'descr': '<f4', 'fortran_order': False, 'shape': (2,)}", "has 1 dimension")
	header("{'descr': '<f4', 'fortran_order': False, 'shape': ()}", "has 0 dimensions")
	header("{'descr': '<f4', 'fortran_order': False, 'shape': (1, 2, 3, 4)}", "has 4 dimensions")
	header("{'descr': '<f4', 'fortran_order': False, 'shape': (1, 0)}", "dimension 0 invalid")
	header("{'descr': '<f4', 'fortran_order': False, 'shape': (1, 9223372036854775807)}",
		"dimension 9223372036854775807 invalid")
	header("{'descr': '<f4', 'fortran_order': False, 'shape': (1, 9223372036854775808)}", "expected a length")
	header("{'descr': '<f4', 'fortran_order': False, 'shape': (-1, 2)}", "expected a length")
	header("{'descr': '<f4', 'fortran_order': False, 'shape': ("+strings.Repeat("1,", 40)+")}", "more than 32")
	header("{'descr': '<f4', 'fortran_order': False}", "are required")
	header("{'descr': '<f4', 'descr': '<f4', 'shape': (1, 2)}", "occurs twice")
	header("{'descr': '<f4', 'fortran_order': False, 'shape': (1, 2), 'x': 1}", `the key "x" is unknown`)
	header("{'descr': '<f4', 'fortran_order': 0, 'shape': (1, 2)}", "expected True or False")
	header("{'descr': [('a', '<f4')], 'fortran_order': False, 'shape': (1, 2)}", "expected a string")
	header("{'descr", "is not terminated")
	header("{", "expected a string")
	header("", `expected "{"`)
	header(strings.TrimSpace(good)+"x", "follows the dictionary")

	f("a.jsonl", []byte(`{"id":1,"vector":{"a":null}}`), `line 1, column "vector":`)
	f("a.jsonl", []byte(`{"id":1,"vector":[1],"expires_at":true}`), `line 1, column "expires_at":`)
	f("a.jsonl", []byte(`{"id":1,"vector":[1,null]}`), "component 1 is NaN or null")
	f("a.jsonl", []byte(`{"id":1,"vector":[1e39]}`), "too large for float32")
	f("a.jsonl", []byte(`{"id":1,"vector":"x"}`), `component 0 is "x", expected a number`)
	f("a.jsonl", []byte(`{"id":1,`), "unexpected EOF")
	f("a.jsonl", []byte("null"), "line 1: expected a JSON object")
	f("a.jsonl", bytes.Repeat([]byte(" "), LineBytesMax+2), "line 1: longer than the limit")
}

// TestJSONLForms reads points in all forms that the API accepts or returns.
func TestJSONLForms(t *testing.T) {
	f := func(line string, want api.Point) {
		t.Helper()
		got, err := NewJSONLReader(strings.NewReader(line)).Next()
		want.ID = api.NumberID(1)
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: %+v, %v, want %+v", line, got, err, want)
		}
	}
	rows := api.Vector{Kind: api.MultiVector, Values: []float32{1, 2, 3, 4}, Rows: 2}
	f(`{"id":1,"vector":[1],"payload":null,"version":7,"score":0.5,"order_value":3,"shard_key":null}`, api.Point{Vectors: api.Unnamed([]float32{1})})
	f(`{"id":1,"vector":{}}`, api.Point{})
	f(`{"id":1,"vector": [ [1,2], [3,4]]}`, api.Point{Vectors: api.Vectors{{Vector: rows}}})
	f(`{"id":1,"vector":{"b":[[1,2],[3,4]],"a":{"indices":[9,3],"values":[1,2]}}}`, api.Point{Vectors: api.Vectors{
		{Name: "a", Vector: api.Sparse([]uint32{3, 9}, []float32{2, 1})}, {Name: "b", Vector: rows}}})
	f(`{"id":1,"vector":{},"expires_at":"2100-01-01T00:00:00.5Z"}`, api.Point{Expires: 4102444800500})
	f(`{"id":1,"vector":{},"expires_at":4102444800500}`, api.Point{Expires: 4102444800500})
}

// BenchmarkJSONL reads plain vectors.
func BenchmarkJSONL(b *testing.B) {
	vector := make([]float32, 384)
	for i := range vector {
		vector[i] = 1 / float32(i+3)
	}
	line := AppendJSONLine(nil, api.Point{ID: api.NumberID(1), Vectors: api.Unnamed(vector), Payload: []byte(`{"a":1}`)})
	file := bytes.Repeat(line, 1000)
	b.SetBytes(int64(len(file)))
	b.ReportAllocs()
	for b.Loop() {
		r := NewJSONLReader(bytes.NewReader(file))
		for {
			if _, err := r.Next(); err == io.EOF {
				break
			} else if err != nil {
				b.Fatal(err)
			}
		}
	}
}

// TestHostileHeaderAllocatesLittle checks that a header that announces many or long rows does not
// cause large allocations.
func TestHostileHeaderAllocatesLittle(t *testing.T) {
	const allowed = 2 << 20
	f := func(name string, file []byte) {
		t.Helper()
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		r, err := openBytes(t, name, file, Options{})
		if err == nil {
			_, err = ReadVectors(r, math.MaxInt)
		}
		runtime.ReadMemStats(&after)
		if err == nil {
			t.Errorf("%s was accepted", name)
		}
		if got := after.TotalAlloc - before.TotalAlloc; got > allowed {
			t.Errorf("%s allocated %d bytes", name, got)
		}
	}
	f("a.fvecs", []byte{0, 0, 1, 0}) // 65536 components
	f("a.npy", npyFile(1, "{'descr': '<f8', 'fortran_order': False, 'shape': (4611686018427387904, 65536)}"))
	f("a.npy", append([]byte(npyMagic), 3, 0, 0, 0, 1, 0)) // a header of 64 KiB
}

func TestOpen(t *testing.T) {
	dir := t.TempDir()
	write := func(name string, b []byte) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, b, 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	rows := AppendFVec(AppendFVec(nil, []float32{1, 2}), []float32{3, 4})
	var packed bytes.Buffer
	w := gzip.NewWriter(&packed)
	w.Write(rows)
	w.Close()

	for _, path := range []string{write("plain.fvecs", rows), write("packed.fvecs.gz", packed.Bytes())} {
		v, err := LoadVectors(path, 10)
		if err != nil || v.Len() != 2 || !reflect.DeepEqual(v.At(1), []float32{3, 4}) {
			t.Errorf("%s: %v, %v", path, v, err)
		}
		f, err := Open([]string{path}, Options{})
		if err != nil {
			t.Fatal(err)
		}
		readAll(f)
		if f.Share() != 1 {
			t.Errorf("%s: at %v after the last point", path, f.Share())
		}
		f.Close()
	}
	if v, err := LoadVectors(filepath.Join(dir, "plain.fvecs"), 1); err != nil || v.Len() != 1 {
		t.Errorf("limit 1: %v, %v", v, err)
	}
	f := func(path, want string) {
		t.Helper()
		if _, err := LoadVectors(path, 10); err == nil || !strings.Contains(err.Error(), want) ||
			!strings.Contains(err.Error(), path) {
			t.Errorf("LoadVectors(%s): %v, want %q in it", path, err, want)
		}
	}
	f(filepath.Join(dir, "absent.npy"), "no such file")
	f(dir, "is a directory")
	f(write("empty.fvecs", nil), "the data set is empty")
	f(write("torn.fvecs.gz", packed.Bytes()[:packed.Len()-6]), "the data ends inside the row")
	f(write("plain.npy.gz", rows), "gzip")
}

// fuzzReader checks what holds for every input: the reader must not panic, must end, and may only
// return valid points.
func fuzzReader(f *testing.F, name string) {
	f.Fuzz(func(t *testing.T, b []byte) {
		r, err := openBytes(t, name, b, Options{})
		if err != nil {
			return
		}
		for n := 0; ; n++ {
			p, err := r.Next()
			if err != nil {
				return
			}
			if p.Payload != nil && !json.Valid(p.Payload) {
				t.Fatalf("the payload %s", p.Payload)
			}
			if err := checkFinite(p.Vectors.Unnamed()); err != nil {
				t.Fatal(err)
			}
			if n > len(b) {
				t.Fatalf("more than %d points from %d bytes", n, len(b))
			}
		}
	})
}

func FuzzFVecs(f *testing.F) {
	f.Add(AppendFVec(AppendFVec(nil, []float32{1, 2}), []float32{3, 4}))
	f.Add([]byte{255, 255, 0, 0})
	fuzzReader(f, "a.fvecs")
}

func FuzzNPY(f *testing.F) {
	f.Add(appendNPYRow(appendNPYHeader(nil, 1, 2), []float32{1, 2}))
	f.Add(npyFile(3, npyHeaderText(">f2"), 1, 2, 3, 4))
	f.Add(npyFile(2, npyHeaderText("|u1"), 1, 2))
	fuzzReader(f, "a.npy")
}

func FuzzJSONL(f *testing.F) {
	f.Add([]byte(`{"id":1,"vector":[1,2.5],"payload":{"a":1}}`))
	f.Add([]byte("\n\n{\"vector\":[1],\"id\":\"00000000-0000-0000-0000-000000000001\"}\n"))
	fuzzReader(f, "a.jsonl")
}

func FuzzJSONArray(f *testing.F) {
	f.Add([]byte(`[{"id":1,"vector":[1,2.5],"payload":{"a":1}}, {"id":2,"vector":[3,4]}]`))
	fuzzReader(f, "a.json")
}

func FuzzCSV(f *testing.F) {
	f.Add([]byte("id,v,note\n1,\"[1, 2]\",a\nb,\"[[1 2]\n [3 4]]\",\n"))
	f.Add([]byte("vector;payload\n{1:2}/3;{}\n"))
	fuzzReader(f, "a.csv")
}

func FuzzIVecs(f *testing.F) {
	f.Add(AppendIVec(nil, []int32{1, 2}))
	f.Fuzz(func(t *testing.T, b []byte) {
		rows, err := ReadIVecs(bytes.NewReader(b), 100)
		if err != nil {
			return
		}
		var again []byte
		for _, row := range rows {
			again = AppendIVec(again, row)
		}
		if !bytes.HasPrefix(b, again) {
			t.Fatalf("%x read as %v", b, rows)
		}
	})
}

// appendNPYHeader appends the header of a float32 matrix. The rows must follow, see appendNPYRow.
func appendNPYHeader(dst []byte, rows, dim int) []byte {
	const align = 64 // the values start at a multiple of this
	text := fmt.Sprintf("{'descr': '<f4', 'fortran_order': False, 'shape': (%d, %d), }", rows, dim)
	start := len(npyMagic) + 4
	text += strings.Repeat(" ", align-1-(start+len(text))%align) + "\n"
	dst = append(append(dst, npyMagic...), 1, 0)
	dst = binary.LittleEndian.AppendUint16(dst, uint16(len(text)))
	return append(dst, text...)
}

// appendNPYRow appends v as a row of little-endian float32 numbers.
func appendNPYRow(dst []byte, v []float32) []byte {
	for _, x := range v {
		dst = binary.LittleEndian.AppendUint32(dst, math.Float32bits(x))
	}
	return dst
}
