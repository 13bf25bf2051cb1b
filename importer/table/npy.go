package table

import (
	"archive/zip"
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/vectord/vectord/api"
)

const (
	// arrayRowBytesMax limits the size of one row of an array.
	arrayRowBytesMax = 2 * api.MaxMultiVectorBytes

	// fortranBlockBytes is how much of an array in Fortran order is turned into rows at a time.
	fortranBlockBytes = 8 << 20
)

// arraySource reads arrays with the same number of rows, each as one column: the one array of an
// npy, fbin or u8bin file, or all arrays of an npz file.
type arraySource struct {
	arrays []*npyArray
	cells  []cell
	row    uint64 // the next one
}

func newArraySource(arrays ...*npyArray) *arraySource {
	return &arraySource{arrays: arrays, cells: make([]cell, len(arrays))}
}

// next returns an error if there is more data after the last row, because then the header is wrong.
func (s *arraySource) next() ([]cell, error) {
	rows := s.arrays[0].shape[0]
	if s.row == rows {
		for _, a := range s.arrays {
			if _, err := a.r.ReadByte(); err == nil {
				return nil, fmt.Errorf("there is more data after the %d rows of the header", rows)
			} else if err != io.EOF {
				return nil, err
			}
		}
		return nil, io.EOF
	}
	for i, a := range s.arrays {
		if err := readRow(a.r, a.row, true); err != nil {
			return nil, fmt.Errorf("row %d of %d: %w", s.row, rows, err)
		}
		a.decode(&s.cells[i])
	}
	s.row++
	return s.cells, nil
}

func (s *arraySource) place() string { return fmt.Sprintf("row %d", s.row-1) }

// npyArray is an array with one axis (a value for each row), two (a list) or three (a matrix).
type npyArray struct {
	name   string
	r      *bufio.Reader // returns the rows in C order
	shape  []uint64
	kind   byte // NumPy's letter for the type
	size   int  // bytes per element
	order  binary.ByteOrder
	tensor *tensor
	row    []byte
}

// openNPY reads the header of an array in NumPy's npy format, versions 1 to 3.
func (f *file) openNPY(name string, from io.Reader) (*npyArray, error) {
	r := bufio.NewReaderSize(from, bufferBytes)
	text, err := readNPYHeader(r)
	if err != nil {
		return nil, fmt.Errorf("npy header: %w", err)
	}
	h, err := parseNPYHeader(text)
	if err != nil {
		return nil, fmt.Errorf("npy header %q: %w", shorten(text), err)
	}
	a, err := newArray(name, r, h)
	if err != nil {
		return nil, fmt.Errorf("npy header: %w", err)
	}
	if !h.fortranOrder || len(h.shape) == 1 {
		return a, nil
	}
	data, err := f.rest(from, r)
	if err != nil {
		return nil, err
	}
	if rowBytes := int64(len(a.row)); data.Size()%rowBytes != 0 || uint64(data.Size()/rowBytes) != h.shape[0] {
		return nil, fmt.Errorf("the header announces %d rows of %d bytes, but %d bytes follow", h.shape[0], rowBytes, data.Size())
	}
	if a.tensor != nil { // the axes within a row are reversed too
		a.tensor = &tensor{Shape: []int{int(h.shape[2]), int(h.shape[1])}, Permutation: []int{1, 0}}
	}
	a.r = bufio.NewReader(&fortranReader{data: data, rows: int64(h.shape[0]), rowBytes: len(a.row), size: a.size})
	return a, nil
}

// openBin reads the header of fbin, u8bin or i8bin: the numbers of rows and of components.
func openBin(from io.Reader, descr string) (source, error) {
	r := bufio.NewReaderSize(from, bufferBytes)
	var shape [2]uint32
	if err := binary.Read(r, binary.LittleEndian, &shape); err != nil {
		return nil, errors.New("the file is too short")
	}
	a, err := newArray(vectorColumn, r, npyHeader{descr: descr, shape: []uint64{uint64(shape[0]), uint64(shape[1])}})
	return newArraySource(a), err
}

// openNPZ opens the arrays of an npz file, except the ignored ones.
func (f *file) openNPZ(o *Options) (source, error) {
	data, err := f.rest(f.r, nil)
	if err != nil {
		return nil, err
	}
	archive, err := zip.NewReader(data, data.Size())
	if err != nil {
		return nil, err
	}
	var arrays []*npyArray
	var shapes []string
	for _, member := range archive.File {
		name := strings.TrimSuffix(member.Name, ".npy")
		if slices.Contains(o.Ignore, name) {
			f.ignored = append(f.ignored, name)
			continue
		}
		r, err := member.Open()
		if err != nil {
			return nil, err
		}
		f.closers = append(f.closers, r.Close)
		a, err := f.openNPY(name, r)
		if err != nil {
			return nil, fmt.Errorf("array %q (--ignore leaves it out): %w", name, err)
		}
		arrays, shapes = append(arrays, a), append(shapes, fmt.Sprintf("%q %v", name, a.shape))
	}
	if len(arrays) == 0 {
		return nil, errEmpty
	}
	if slices.ContainsFunc(arrays, func(a *npyArray) bool { return a.shape[0] != arrays[0].shape[0] }) {
		return nil, fmt.Errorf("the arrays have different numbers of rows: %s; leave some out with --ignore NAME",
			strings.Join(shapes, ", "))
	}
	return newArraySource(arrays...), nil
}

func newArray(name string, r *bufio.Reader, h npyHeader) (*npyArray, error) {
	if len(h.shape) < 1 || len(h.shape) > 3 {
		return nil, fmt.Errorf("the array has %d dimensions, expected a matrix of rows × components", len(h.shape))
	}
	a := &npyArray{name: name, r: r, shape: h.shape}
	if err := a.setType(h.descr); err != nil {
		return nil, err
	}
	rowBytes := int64(a.size)
	for _, length := range h.shape[1:] {
		if err := checkDim(int64(length)); err != nil {
			return nil, err
		}
		rowBytes *= int64(length)
	}
	if rowBytes > arrayRowBytesMax {
		return nil, fmt.Errorf("a row has %d bytes, at most %d are accepted", rowBytes, arrayRowBytesMax)
	}
	if len(h.shape) == 3 {
		a.tensor = &tensor{Shape: []int{int(h.shape[1]), int(h.shape[2])}}
	}
	a.row = make([]byte, rowBytes)
	return a, nil
}

// setType parses a type such as '<f4': the byte order, the kind and the size.
func (a *npyArray) setType(descr string) error {
	if descr == "|O" {
		return errors.New("it holds Python objects; save it after astype(str) or numpy.stack")
	}
	unknown := fmt.Errorf("components of type %q cannot be read, expected a float of 2, 4 or 8 bytes or an integer, as in '<f4'",
		descr)
	if len(descr) < 3 || !strings.Contains("<|>", descr[:1]) {
		return unknown
	}
	size, err := strconv.ParseUint(descr[2:], 10, 20)
	if err != nil || size == 0 {
		return unknown
	}
	a.kind, a.size, a.order = descr[1], int(size), binary.LittleEndian
	if descr[0] == '>' {
		a.order = binary.BigEndian
	}
	switch {
	case slices.Contains(strings.Fields("f2 f4 f8 i1 i2 i4 i8 u1 u2 u4 u8 b1 V2"), descr[1:]):
	case a.kind == 'S' && len(a.shape) == 1:
	case a.kind == 'U' && len(a.shape) == 1:
		a.size *= 4 // UTF-32
	default:
		return unknown
	}
	return nil
}

// decode turns the current row into c.
func (a *npyArray) decode(c *cell) {
	c.reset(a.name)
	c.tensor = a.tensor
	switch {
	case a.kind == 'V': // the header does not say what the bytes mean; NumPy saves bfloat16 like this
		c.form, c.data = formBytes, append(c.data, a.row...)
	case len(a.shape) == 1:
		c.data, c.err = a.appendElement(c.data, a.row)
	case a.kind == 'f' && a.size == 8:
		c.form = formDoubles
		for b := a.row; len(b) > 0; b = b[a.size:] {
			c.doubles = append(c.doubles, a.float(b))
		}
	case a.kind == 'f' || a.size <= 2: // float32 holds these exactly
		c.form = formFloats
		for b := a.row; len(b) > 0; b = b[a.size:] {
			c.floats = append(c.floats, float32(a.float(b)))
		}
	default:
		c.data = append(c.data, '[')
		for b := a.row; len(b) > 0; b = b[a.size:] {
			c.data, _ = a.appendElement(separate(c.data), b) // only texts can fail
		}
		c.data = append(c.data, ']')
	}
}

// appendElement appends the element at the start of b as JSON.
func (a *npyArray) appendElement(dst, b []byte) ([]byte, error) {
	switch a.kind {
	case 'f':
		return appendNumber(dst, a.float(b), max(8*a.size, 32)), nil
	case 'i':
		return strconv.AppendInt(dst, a.signed(b), 10), nil
	case 'u':
		return strconv.AppendUint(dst, a.bits(b), 10), nil
	case 'b':
		return strconv.AppendBool(dst, b[0] != 0), nil
	case 'S':
		return appendText(dst, bytes.TrimRight(b, "\x00"))
	}
	var text []rune
	for ; len(b) > 0; b = b[4:] {
		text = append(text, rune(a.order.Uint32(b)))
	}
	return appendText(dst, strings.TrimRight(string(text), "\x00"))
}

func (a *npyArray) float(b []byte) float64 {
	switch {
	case a.kind == 'i':
		return float64(a.signed(b))
	case a.kind != 'f':
		return float64(a.bits(b))
	case a.size == 2:
		return float64(halfToFloat(a.order.Uint16(b)))
	case a.size == 4:
		return float64(math.Float32frombits(a.order.Uint32(b)))
	}
	return math.Float64frombits(a.order.Uint64(b))
}

func (a *npyArray) signed(b []byte) int64 {
	unused := 64 - 8*a.size
	return int64(a.bits(b)<<unused) >> unused
}

func (a *npyArray) bits(b []byte) uint64 {
	switch a.size {
	case 1:
		return uint64(b[0])
	case 2:
		return uint64(a.order.Uint16(b))
	case 4:
		return uint64(a.order.Uint32(b))
	}
	return a.order.Uint64(b)
}

// fortranReader returns the rows of an array that is stored column by column.
type fortranReader struct {
	data           io.ReaderAt
	rows, next     int64
	rowBytes, size int // of a row and of an element
	block, column  []byte
	unread         []byte // the end of block
}

// Read implements io.Reader.
func (f *fortranReader) Read(p []byte) (int, error) {
	if len(f.unread) == 0 {
		if err := f.fill(); err != nil {
			return 0, err
		}
	}
	n := copy(p, f.unread)
	f.unread = f.unread[n:]
	return n, nil
}

func (f *fortranReader) fill() error {
	rows := int(min(f.rows-f.next, int64(fortranBlockBytes/f.rowBytes)))
	if rows == 0 {
		return io.EOF
	}
	if f.block == nil { // the first block is the largest
		f.block, f.column = make([]byte, rows*f.rowBytes), make([]byte, rows*f.size)
	}
	for at := 0; at < f.rowBytes; at += f.size {
		if _, err := f.data.ReadAt(f.column[:rows*f.size], int64(at)*f.rows+f.next*int64(f.size)); err != nil {
			return err
		}
		for row := range rows {
			copy(f.block[row*f.rowBytes+at:], f.column[row*f.size:][:f.size])
		}
	}
	f.next += int64(rows)
	f.unread = f.block[:rows*f.rowBytes]
	return nil
}
