package dataset

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"strconv"
	"strings"

	"github.com/vectord/vectord/api"

	"github.com/x448/float16"
)

const (
	npyMagic = "\x93NUMPY"

	// npyHeaderBytesMax limits the size of the header text. NumPy writes less than 128 bytes for a
	// matrix.
	npyHeaderBytesMax = 64 << 10
)

// NPYReader reads a matrix in NumPy's npy format, versions 1 to 3. Each row is a vector. The matrix
// must be in C order. Integers and floating-point numbers of all sizes and byte orders are
// converted to float32.
type NPYReader struct {
	r      *bufio.Reader
	rows   uint64
	dim    int
	row    uint64
	size   int // bytes per component
	decode func(b []byte) float32
	buf    []byte
	vector []float32
}

// NewNPYReader reads the header from r and returns a reader of the rows.
func NewNPYReader(r io.Reader) (*NPYReader, error) {
	n := &NPYReader{r: bufio.NewReaderSize(r, bufferBytes)}
	header, err := readNPYHeader(n.r)
	if err != nil {
		return nil, fmt.Errorf("npy header: %w", err)
	}
	h, err := parseNPYHeader(header)
	if err != nil {
		return nil, fmt.Errorf("npy header %q: %w", shorten(header), err)
	}
	if h.fortranOrder {
		return nil, errors.New("npy header: the matrix is in Fortran order, save it in C order (numpy.ascontiguousarray)")
	}
	if len(h.shape) != 2 {
		return nil, fmt.Errorf("npy header: the array has %d dimensions, expected a matrix of rows × components",
			len(h.shape))
	}
	if err := checkDim(int64(h.shape[1])); err != nil {
		return nil, fmt.Errorf("npy header: %w", err)
	}
	n.rows, n.dim = h.shape[0], int(h.shape[1])
	if n.size, n.decode, err = npyDecoder(h.descr); err != nil {
		return nil, fmt.Errorf("npy header: %w", err)
	}
	n.buf = make([]byte, n.dim*n.size)
	return n, nil
}

// Next implements Reader. It returns an error if there is more data after the last row, because
// then the header is wrong.
func (n *NPYReader) Next() (api.Point, error) {
	if n.row == n.rows {
		if _, err := n.r.ReadByte(); err != io.EOF {
			return api.Point{}, fmt.Errorf("there is more data after the %d rows of the npy header", n.rows)
		}
		return api.Point{}, io.EOF
	}
	if err := readRow(n.r, n.buf, true); err != nil {
		return api.Point{}, fmt.Errorf("row %d of %d: %w", n.row, n.rows, err)
	}
	n.vector = n.vector[:0]
	for b := n.buf; len(b) > 0; b = b[n.size:] {
		n.vector = append(n.vector, n.decode(b))
	}
	if err := checkFinite(n.vector); err != nil {
		return api.Point{}, fmt.Errorf("row %d: %w", n.row, err)
	}
	n.row++
	return api.Point{ID: api.NumberID(n.row - 1), Vectors: api.Unnamed(n.vector)}, nil
}

// readNPYHeader reads the whole header and returns its text.
func readNPYHeader(r *bufio.Reader) (string, error) {
	start := make([]byte, len(npyMagic)+2)
	if _, err := io.ReadFull(r, start); err != nil {
		return "", errors.New("the file is too short")
	}
	if string(start[:len(npyMagic)]) != npyMagic {
		return "", fmt.Errorf("the file starts with %q, but an npy file starts with other bytes", start[:len(npyMagic)])
	}
	major, minor := start[len(npyMagic)], start[len(npyMagic)+1]
	var length uint32
	var err error
	switch major {
	case 1:
		var b [2]byte
		_, err = io.ReadFull(r, b[:])
		length = uint32(binary.LittleEndian.Uint16(b[:]))
	case 2, 3:
		var b [4]byte
		_, err = io.ReadFull(r, b[:])
		length = binary.LittleEndian.Uint32(b[:])
	default:
		return "", fmt.Errorf("version %d.%d is unknown, expected 1 to 3", major, minor)
	}
	if err != nil {
		return "", errors.New("the file is too short")
	}
	if length > npyHeaderBytesMax {
		return "", fmt.Errorf("length %d is above the limit of %d bytes", length, npyHeaderBytesMax)
	}
	text := make([]byte, length)
	if _, err := io.ReadFull(r, text); err != nil {
		return "", errors.New("the file is too short")
	}
	return string(text), nil
}

type npyHeader struct {
	descr        string
	fortranOrder bool
	shape        []uint64
}

// npyShapeMax limits the number of dimensions in a header.
const npyShapeMax = 32

// parseNPYHeader parses the Python dictionary in the header. It must contain exactly the keys
// descr, fortran_order and shape.
func parseNPYHeader(text string) (h npyHeader, err error) {
	p := npyParser{rest: text}
	if err := p.expect("{"); err != nil {
		return h, err
	}
	seen := map[string]bool{}
	for !p.accept("}") {
		key, err := p.quoted()
		if err != nil {
			return h, err
		}
		if seen[key] {
			return h, fmt.Errorf("the key %q occurs twice", key)
		}
		seen[key] = true
		if err := p.expect(":"); err != nil {
			return h, err
		}
		switch key {
		case "descr":
			h.descr, err = p.quoted()
		case "fortran_order":
			h.fortranOrder, err = p.boolean()
		case "shape":
			h.shape, err = p.tuple()
		default:
			err = fmt.Errorf("the key %q is unknown", key)
		}
		if err != nil {
			return h, err
		}
		if !p.accept(",") {
			if err := p.expect("}"); err != nil {
				return h, err
			}
			break
		}
	}
	if p.skip(); p.rest != "" {
		return h, fmt.Errorf("%q follows the dictionary", shorten(p.rest))
	}
	if len(seen) != 3 {
		return h, errors.New("descr, fortran_order and shape are required")
	}
	return h, nil
}

// npyParser parses the few kinds of Python literals that headers contain.
type npyParser struct{ rest string }

func (p *npyParser) skip() { p.rest = strings.TrimLeft(p.rest, " \t\r\n") }

func (p *npyParser) accept(token string) bool {
	p.skip()
	rest, ok := strings.CutPrefix(p.rest, token)
	p.rest = rest
	return ok
}

func (p *npyParser) expect(token string) error {
	if !p.accept(token) {
		return fmt.Errorf("expected %q before %q", token, shorten(p.rest))
	}
	return nil
}

// quoted reads a string. It does not support escape sequences, because headers do not need them.
func (p *npyParser) quoted() (string, error) {
	p.skip()
	if p.rest == "" || p.rest[0] != '\'' && p.rest[0] != '"' {
		return "", fmt.Errorf("expected a string before %q", shorten(p.rest))
	}
	end := strings.IndexByte(p.rest[1:], p.rest[0])
	if end < 0 {
		return "", fmt.Errorf("the string %s is not terminated", shorten(p.rest))
	}
	s := p.rest[1 : 1+end]
	p.rest = p.rest[end+2:]
	return s, nil
}

func (p *npyParser) boolean() (bool, error) {
	switch {
	case p.accept("True"):
		return true, nil
	case p.accept("False"):
		return false, nil
	}
	return false, fmt.Errorf("expected True or False before %q", shorten(p.rest))
}

func (p *npyParser) tuple() (out []uint64, err error) {
	if err := p.expect("("); err != nil {
		return nil, err
	}
	for !p.accept(")") {
		p.skip()
		digits := 0
		for digits < len(p.rest) && '0' <= p.rest[digits] && p.rest[digits] <= '9' {
			digits++
		}
		n, err := strconv.ParseUint(p.rest[:digits], 10, 63)
		if err != nil {
			return nil, fmt.Errorf("expected a length before %q", shorten(p.rest))
		}
		if len(out) == npyShapeMax {
			return nil, fmt.Errorf("the shape lists more than %d lengths", npyShapeMax)
		}
		out = append(out, n)
		p.rest = p.rest[digits:]
		if !p.accept(",") {
			return out, p.expect(")")
		}
	}
	return out, nil
}

// npyDecoder returns the size of a component in bytes, and a function that decodes it. descr is the
// type in the header.
func npyDecoder(descr string) (size int, decode func([]byte) float32, err error) {
	unknown := fmt.Errorf("components of type %q cannot be read, expected a float of 2, 4 or 8 bytes or an integer, as in '<f4'",
		descr)
	if len(descr) != 3 {
		return 0, nil, unknown
	}
	var order binary.ByteOrder = binary.LittleEndian
	switch descr[0] {
	case '<', '|': // | is for types of one byte, which have no byte order
	case '>':
		order = binary.BigEndian
	default:
		return 0, nil, unknown
	}
	switch descr[1:] {
	case "f2":
		return 2, func(b []byte) float32 { return float16.Frombits(order.Uint16(b)).Float32() }, nil
	case "f4":
		return 4, func(b []byte) float32 { return math.Float32frombits(order.Uint32(b)) }, nil
	case "f8":
		return 8, func(b []byte) float32 { return float32(math.Float64frombits(order.Uint64(b))) }, nil
	case "i1":
		return 1, func(b []byte) float32 { return float32(int8(b[0])) }, nil
	case "u1", "b1":
		return 1, func(b []byte) float32 { return float32(b[0]) }, nil
	case "i2":
		return 2, func(b []byte) float32 { return float32(int16(order.Uint16(b))) }, nil
	case "u2":
		return 2, func(b []byte) float32 { return float32(order.Uint16(b)) }, nil
	case "i4":
		return 4, func(b []byte) float32 { return float32(int32(order.Uint32(b))) }, nil
	case "u4":
		return 4, func(b []byte) float32 { return float32(order.Uint32(b)) }, nil
	case "i8":
		return 8, func(b []byte) float32 { return float32(int64(order.Uint64(b))) }, nil
	case "u8":
		return 8, func(b []byte) float32 { return float32(order.Uint64(b)) }, nil
	}
	return 0, nil, unknown
}

// shorten shortens s for an error message.
func shorten(s string) string {
	const charsMax = 80
	if len(s) > charsMax {
		return s[:charsMax] + "…"
	}
	return s
}
