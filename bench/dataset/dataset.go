// Package dataset reads and writes vectors as fvecs, ivecs, npy and JSON lines.
//
// The readers only keep one vector in memory. They check every length in a file before they use it,
// and only allocate memory for data that has arrived, so a malicious header cannot use up the
// memory. A reader must not be used concurrently. The writers are functions that append to a slice.
package dataset

import (
	"bufio"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"

	"github.com/vectord/vectord/api"
)

// Reader returns the points of a data set in order.
type Reader interface {
	// Next returns the next point. Its vector and payload are valid until the next call. If the
	// format has no IDs, the ID is the number of the row, starting at 0. After the last point, Next
	// returns io.EOF. Other errors contain the row, starting at 0, or the line, starting at 1.
	Next() (api.Point, error)
}

// Options are the options of a reader. The zero value contains the defaults.
type Options struct {
	// IDField is the field of a JSON line that contains the ID. The default is "id". With
	// NumberRows, the field is ignored, and the ID is the number of the line, starting at 0.
	IDField    string
	NumberRows bool
}

// NewReader returns a reader for the format of the file name: .fvecs, .npy, .jsonl or .ndjson.
func NewReader(name string, r io.Reader, o Options) (Reader, error) {
	switch ext := strings.ToLower(filepath.Ext(name)); ext {
	case ".fvecs":
		return NewFVecsReader(r), nil
	case ".npy":
		return NewNPYReader(r)
	case ".jsonl", ".ndjson":
		return NewJSONLReader(r, o), nil
	default:
		return nil, fmt.Errorf("unknown data format %q, expected .fvecs, .npy, .jsonl or .ndjson (each also with .gz)", ext)
	}
}

// File is a data set on disk. Position may be called concurrently with all other methods. The other
// methods must not be called concurrently.
type File struct {
	Reader
	file     *os.File
	numbered bool
	size     int64
	read     atomic.Int64 // bytes that were read from the file; if it is compressed, compressed bytes
}

// Open opens the data set at path. Files whose name ends in .gz are decompressed.
func Open(path string, o Options) (*File, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err // contains the path
	}
	d, err := newFile(f, path, o)
	if err != nil {
		f.Close()
		return nil, fmt.Errorf("open data set %s: %w", path, err)
	}
	return d, nil
}

func newFile(f *os.File, path string, o Options) (*File, error) {
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	if info.IsDir() {
		return nil, errors.New("is a directory")
	}
	d := &File{file: f, size: info.Size()}
	var r io.Reader = &countingReader{r: f, n: &d.read}
	name := path
	if strings.EqualFold(filepath.Ext(name), ".gz") {
		name = name[:len(name)-len(".gz")]
		if r, err = gzip.NewReader(r); err != nil {
			return nil, err
		}
	}
	if d.Reader, err = NewReader(name, r, o); err != nil {
		return nil, err
	}
	_, lines := d.Reader.(*JSONLReader)
	d.numbered = !lines || o.NumberRows
	return d, nil
}

// Numbered says whether the IDs are the numbers of the rows and not IDs from the data set.
func (f *File) Numbered() bool { return f.numbered }

// Name returns the path that was passed to Open.
func (f *File) Name() string { return f.file.Name() }

// Position returns the number of bytes that were read from the file, and its size.
func (f *File) Position() (read, size int64) { return f.read.Load(), f.size }

// Close closes the file.
func (f *File) Close() error { return f.file.Close() }

// bufferBytes is the size of a reader's buffer.
const bufferBytes = 256 << 10

type countingReader struct {
	r io.Reader
	n *atomic.Int64
}

func (c *countingReader) Read(p []byte) (int, error) {
	n, err := c.r.Read(p)
	c.n.Add(int64(n))
	return n, err
}

// Vectors contains vectors of equal length in one block of memory.
type Vectors struct {
	Dim  int
	Data []float32 // one vector after the other
}

// Len returns the number of vectors.
func (v *Vectors) Len() int {
	if v.Dim == 0 {
		return 0
	}
	return len(v.Data) / v.Dim
}

// At returns the vector with the index i. It shares its memory with Data.
func (v *Vectors) At(i int) []float32 { return v.Data[i*v.Dim : (i+1)*v.Dim : (i+1)*v.Dim] }

// Points returns a reader of the rows from first to end-1. The ID of a point is its row. The points
// share the memory of v.
func (v *Vectors) Points(first, end int) Reader { return &rowReader{v, first, end} }

type rowReader struct {
	vectors   *Vectors
	next, end int
}

// Next implements Reader.
func (r *rowReader) Next() (api.Point, error) {
	if r.next == r.end {
		return api.Point{}, io.EOF
	}
	row := r.next
	r.next++
	return api.Point{ID: api.NumberID(uint64(row)), Vectors: api.Unnamed(r.vectors.At(row))}, nil
}

// Normalize normalises all vectors with api.Normalize.
func (v *Vectors) Normalize() {
	for i := range v.Len() {
		api.Normalize(v.At(i))
	}
}

// ReadVectors reads at most limit vectors into memory, without their IDs and payloads. It returns
// an error if there are no vectors.
func ReadVectors(r Reader, limit int) (*Vectors, error) {
	v := &Vectors{}
	for row := 0; row < limit; row++ {
		p, err := r.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, err
		}
		if row == 0 {
			v.Dim = len(p.Vectors.Unnamed())
		}
		if len(p.Vectors.Unnamed()) == 0 {
			return nil, fmt.Errorf("row %d has no vector without a name", row)
		}
		if len(p.Vectors.Unnamed()) != v.Dim {
			return nil, fmt.Errorf("row %d has %d components, the rows before it %d", row, len(p.Vectors.Unnamed()), v.Dim)
		}
		v.Data = append(v.Data, p.Vectors.Unnamed()...)
	}
	if len(v.Data) == 0 {
		return nil, errors.New("the data set is empty")
	}
	return v, nil
}

// LoadVectors reads at most limit vectors from the data set at path.
func LoadVectors(path string, limit int) (*Vectors, error) {
	f, err := Open(path, Options{NumberRows: true})
	if err != nil {
		return nil, err
	}
	defer f.Close()
	v, err := ReadVectors(f, limit)
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", path, err)
	}
	return v, nil
}

// checkFinite returns an error if v contains NaN or an infinite number, for which there are no
// distances.
func checkFinite(v []float32) error {
	for i, x := range v {
		if math.IsNaN(float64(x)) || math.IsInf(float64(x), 0) {
			return fmt.Errorf("component %d is %v", i, x)
		}
	}
	return nil
}

func checkDim(dim int64) error {
	if dim < 1 || dim > api.MaxDimension {
		return fmt.Errorf("dimension %d invalid, must be from 1 to %d", dim, api.MaxDimension)
	}
	return nil
}

// readRow fills b with the next bytes of a row. If the data ends before the row, it returns io.EOF.
// If the data ends inside the row, it returns another error.
func readRow(r *bufio.Reader, b []byte, begun bool) error {
	_, err := io.ReadFull(r, b)
	if err == io.ErrUnexpectedEOF || err == io.EOF && begun {
		return errors.New("the data ends inside the row")
	}
	return err
}
