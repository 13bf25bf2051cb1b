package table

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
)

// In the vecs formats, a row consists of a little-endian int32, which is the number of values, and
// the values. Each value has 4 bytes: float32 in fvecs, int32 in ivecs. There is no header.

// vecsReader reads the rows of fvecs and ivecs.
type vecsReader struct {
	r   *bufio.Reader
	dim int // of all rows; 0 before the first row
	row uint64
	buf []byte
}

// next returns the values of the next row as bytes. They are valid until the next call.
func (v *vecsReader) next() ([]byte, error) {
	var head [4]byte
	if err := readRow(v.r, head[:], false); err != nil {
		return nil, v.errorf(err)
	}
	dim := int64(int32(binary.LittleEndian.Uint32(head[:])))
	if err := checkDim(dim); err != nil {
		return nil, v.errorf(err)
	}
	// dim is at most MaxDimension, so the file cannot cause a large allocation.
	if v.dim == 0 {
		v.dim = int(dim)
		v.buf = make([]byte, 4*dim)
	}
	if int(dim) != v.dim {
		return nil, v.errorf(fmt.Errorf("it has %d components, the rows before it %d", dim, v.dim))
	}
	if err := readRow(v.r, v.buf, true); err != nil {
		return nil, v.errorf(err)
	}
	v.row++
	return v.buf, nil
}

func (v *vecsReader) errorf(err error) error {
	if errors.Is(err, io.EOF) {
		return err
	}
	return fmt.Errorf("row %d: %w", v.row, err)
}

// fvecsSource reads fvecs.
type fvecsSource struct {
	rows  vecsReader
	cells [1]cell
}

func newFVecsSource(r io.Reader) *fvecsSource {
	return &fvecsSource{rows: vecsReader{r: bufio.NewReaderSize(r, bufferBytes)}}
}

func (f *fvecsSource) next() ([]cell, error) {
	b, err := f.rows.next()
	if err != nil {
		return nil, err
	}
	c := &f.cells[0]
	*c = cell{name: vectorColumn, form: formFloats, floats: appendFloat32s(c.floats[:0], b)}
	return f.cells[:], nil
}

func (f *fvecsSource) place() string { return fmt.Sprintf("row %d", f.rows.row-1) }

// appendFloat32s appends the little-endian numbers in b.
func appendFloat32s(dst []float32, b []byte) []float32 {
	for ; len(b) >= 4; b = b[4:] {
		dst = append(dst, math.Float32frombits(binary.LittleEndian.Uint32(b)))
	}
	return dst
}

// ReadIVecs reads at most limit rows of ivecs, for example the true neighbors of queries.
func ReadIVecs(r io.Reader, limit int) ([][]int32, error) {
	rows := vecsReader{r: bufio.NewReaderSize(r, bufferBytes)}
	var out [][]int32
	for len(out) < limit {
		b, err := rows.next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, err
		}
		row := make([]int32, 0, len(b)/4)
		for ; len(b) > 0; b = b[4:] {
			row = append(row, int32(binary.LittleEndian.Uint32(b)))
		}
		out = append(out, row)
	}
	if len(out) == 0 {
		return nil, errEmpty
	}
	return out, nil
}

// LoadIVecs reads at most limit rows from the ivecs file at path.
func LoadIVecs(path string, limit int) ([][]int32, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	rows, err := ReadIVecs(f, limit)
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", path, err)
	}
	return rows, nil
}

// AppendFVec appends v as a row of fvecs.
func AppendFVec(dst []byte, v []float32) []byte {
	dst = binary.LittleEndian.AppendUint32(dst, uint32(len(v)))
	for _, x := range v {
		dst = binary.LittleEndian.AppendUint32(dst, math.Float32bits(x))
	}
	return dst
}

// AppendIVec appends v as a row of ivecs.
func AppendIVec(dst []byte, v []int32) []byte {
	dst = binary.LittleEndian.AppendUint32(dst, uint32(len(v)))
	for _, x := range v {
		dst = binary.LittleEndian.AppendUint32(dst, uint32(x))
	}
	return dst
}
