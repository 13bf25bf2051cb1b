// Package table reads and writes the files in which points come and go.
//
// Each format has a source, which returns rows of named cells and knows nothing about points. One
// mapping (mapping.go) then decides for all formats which column is the id, which are vectors and
// which become the payload. Open joins the two. A Writer writes tables that Open maps back.
//
// The readers keep one row in memory, or one page or batch of a format that stores columns. Our own
// readers check every length in a file before they use it, so a malicious header cannot use up the
// memory. A reader must not be used concurrently.
package table

import (
	"bufio"
	"errors"
	"fmt"
	"io"

	"github.com/vectord/vectord/api"
)

// Reader returns the points of a data set in order.
type Reader interface {
	// Next returns the next point. Its vector and payload are valid until the next call. If the
	// format has no IDs, the ID is the number of the row, starting at 0. After the last point, Next
	// returns io.EOF. Other errors contain the row, starting at 0, or the line, starting at 1.
	Next() (api.Point, error)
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
		return nil, errEmpty
	}
	return v, nil
}

// LoadVectors reads at most limit vectors from the data set at path.
func LoadVectors(path string, limit int) (*Vectors, error) {
	f, err := Open([]string{path}, Options{NumberRows: true})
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
