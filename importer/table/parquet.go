package table

import (
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"math/big"
	"strconv"
	"strings"
	"time"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/google/uuid"
	"github.com/parquet-go/parquet-go"
	"github.com/parquet-go/parquet-go/format"
)

const (
	// arrowSchemaKey is the key of a Parquet file's metadata under which Arrow's writers store what
	// Parquet cannot express: the size of a list, the shape of a tensor and the unit of a duration.
	arrowSchemaKey = "ARROW:schema"

	// parquetValuesMax is how many values of a leaf are decoded at a time.
	parquetValuesMax = 1024
)

// parquetSource reads Parquet page by page, so its memory does not depend on the size of row
// groups.
//
// Parquet stores each leaf of the schema as a sequence of values with two levels (Melnik et al.,
// "Dremel", 2010). The definition level counts the optional and repeated nodes above the value that
// are present. The repetition level says which list the value continues; 0 begins a row. The
// library can assemble rows in Go structs, but then it reads float16 wrongly, and some lists as
// empty.
type parquetSource struct {
	columns   []parquetColumn
	cells     []cell
	row, rows int64
}

// parquetColumn is a column at the top of the schema.
type parquetColumn struct {
	node   *parquetNode
	floats *floatList // reads the column instead of node, if it is a list of floats
	tensor *tensor
	unit   string // of a duration
}

func (f *file) openParquet() (source, error) {
	data, err := f.rest(f.r, nil)
	if err != nil {
		return nil, err
	}
	p, err := parquet.OpenFile(data, data.Size(), parquet.SkipPageIndex(true), parquet.SkipBloomFilters(true))
	if err != nil {
		return nil, err
	}
	if settings, ok := p.Lookup(settingsKey); ok {
		f.settings = []byte(settings)
	}
	pandas, _ := p.Lookup(pandasKey)
	f.index = rangeIndexOf(pandas, func(name string) bool { return p.Root().Column(name) != nil })
	tensors, units := map[string]*tensor{}, map[string]string{}
	if encoded, ok := p.Lookup(arrowSchemaKey); ok {
		schema, err := readArrowSchema(base64.NewDecoder(base64.StdEncoding, strings.NewReader(encoded)))
		if err != nil {
			return nil, fmt.Errorf("%s: %w", arrowSchemaKey, err)
		}
		for _, field := range schema.Fields() {
			tensors[field.Name] = tensorOf(&field)
			if duration, ok := field.Type.(*arrow.DurationType); ok {
				units[field.Name] = duration.Unit.String()
			}
		}
	}
	s := &parquetSource{rows: p.NumRows(), cells: make([]cell, len(p.Root().Columns()))}
	for _, column := range p.Root().Columns() {
		node := newParquetNode(column, nil)
		for _, leaf := range node.leaves {
			f.closers = append(f.closers, leaf.pages.Close)
		}
		if len(node.leaves) == 0 {
			return nil, fmt.Errorf("column %q has no values", column.Name())
		}
		s.columns = append(s.columns, parquetColumn{node, newFloatList(node), tensors[column.Name()], units[column.Name()]})
	}
	return s, nil
}

func (s *parquetSource) next() ([]cell, error) {
	if s.row >= s.rows {
		return nil, io.EOF
	}
	for i, column := range s.columns {
		c := &s.cells[i]
		c.reset(column.node.Name())
		c.tensor = column.tensor
		if err := column.read(c); err != nil {
			return nil, fmt.Errorf("row %d, column %q: %w", s.row, c.name, err)
		}
	}
	s.row++
	return s.cells, nil
}

func (s *parquetSource) place() string { return fmt.Sprintf("row %d", s.row-1) }

var errColumnEnds = errors.New("the column has fewer rows than the file")

func (p *parquetColumn) read(c *cell) error {
	if p.floats != nil {
		return p.floats.read(c)
	}
	n := p.node
	if v, ok := n.leaves[0].peek(); ok && !v.IsNull() && n.isBytes() {
		c.form, c.data = formBytes, append(c.data, v.ByteArray()...)
		n.leaves[0].take()
		return nil
	}
	n.appendField(c)
	if p.unit != "" && !c.isNull() { // as in Arrow's own files
		c.data, c.err = appendText(c.data[:0], string(c.data)+p.unit)
	}
	for _, leaf := range n.leaves {
		if leaf.err != nil {
			return leaf.err
		}
	}
	return nil
}

// parquetNode is a node of the schema.
type parquetNode struct {
	*parquet.Column
	logical  format.LogicalTypeValue // may be nil
	children []*parquetNode
	leaves   []*parquetLeaf // all below the node
	wrapper  bool           // the node is a level of a list that only holds its one child
}

func newParquetNode(column *parquet.Column, parent *parquetNode) *parquetNode {
	n := &parquetNode{Column: column}
	if logical := column.Type().LogicalType(); logical != nil {
		n.logical = logical.Value
	}
	if column.Leaf() {
		n.leaves = []*parquetLeaf{{pages: column.Pages()}}
		return n
	}
	for _, child := range column.Columns() {
		node := newParquetNode(child, n)
		n.children, n.leaves = append(n.children, node), append(n.leaves, node.leaves...)
	}
	// In files of old writers, a repeated group with one of these two names is the element itself.
	middle := parent != nil && parent.isList() && n.Name() != "array" && n.Name() != parent.Name()+"_tuple"
	n.wrapper = len(n.children) == 1 && (n.isList() || middle)
	return n
}

func (n *parquetNode) isList() bool {
	_, ok := n.logical.(*format.ListType)
	return ok
}

func (n *parquetNode) isBytes() bool {
	return n.Leaf() && !n.Repeated() && n.logical == nil &&
		(n.Type().Kind() == parquet.ByteArray || n.Type().Kind() == parquet.FixedLenByteArray)
}

// appendField appends the node's next value to c as JSON: null, one value, or a list of them.
func (n *parquetNode) appendField(c *cell) {
	if n.Repeated() {
		c.data = append(c.data, '[')
		n.each(func() {
			c.data = separate(c.data)
			n.appendValue(c)
		})
		c.data = append(c.data, ']')
	} else if n.present() {
		n.appendValue(c)
	} else {
		c.data = append(c.data, null...)
	}
}

// present reports whether the node has a next value. If not, it takes the mark for that from each
// leaf.
func (n *parquetNode) present() bool {
	if v, ok := n.leaves[0].peek(); ok && v.DefinitionLevel() >= n.MaxDefinitionLevel() {
		return true
	}
	for _, leaf := range n.leaves {
		leaf.take()
	}
	return false
}

// each calls read for each element of a repeated node.
func (n *parquetNode) each(read func()) {
	for more := n.present(); more; {
		read()
		v, ok := n.leaves[0].peek()
		more = ok && v.RepetitionLevel() >= n.MaxRepetitionLevel()
	}
}

func (n *parquetNode) appendValue(c *cell) {
	_, isMap := n.logical.(*format.MapType)
	switch {
	case n.Leaf():
		var err error
		if c.data, err = n.appendScalar(c.data, n.leaves[0].take()); err != nil {
			c.err = err
		}
	case n.wrapper:
		n.children[0].appendField(c)
	case isMap && len(n.children) == 1 && len(n.children[0].children) == 2:
		pairs := n.children[0]
		c.data = append(c.data, '{')
		pairs.each(func() {
			c.data = separate(c.data)
			start := len(c.data)
			pairs.children[0].appendField(c)
			c.data = quoteKey(c.data, start)
			pairs.children[1].appendField(c)
		})
		c.data = append(c.data, '}')
	default:
		c.data = append(c.data, '{')
		for _, child := range n.children {
			c.data = appendKey(c.data, child.Name())
			child.appendField(c)
		}
		c.data = append(c.data, '}')
	}
}

func (n *parquetNode) appendScalar(dst []byte, v parquet.Value) ([]byte, error) {
	if v.IsNull() {
		return append(dst, null...), nil
	}
	switch t := n.logical.(type) {
	case *format.StringType, *format.EnumType:
		return appendText(dst, v.ByteArray())
	case *format.JsonType:
		return appendJSONText(dst, v.ByteArray())
	case *format.UUIDType:
		return appendText(dst, uuid.UUID(v.ByteArray()).String())
	case *format.Float16Type:
		return appendNumber(dst, float64(halfToFloat(binary.LittleEndian.Uint16(v.ByteArray()))), 32), nil
	case *format.DecimalType:
		return appendDecimal(dst, unscaledOf(v), t.Scale), nil
	case *format.DateType:
		return appendTime(dst, integerOf(v)*secondsPerDay, time.Second, time.DateOnly), nil
	case *format.TimeType:
		return appendTime(dst, integerOf(v), t.Unit.Value.Duration(), layoutClock), nil
	case *format.TimestampType:
		return appendTime(dst, integerOf(v), t.Unit.Value.Duration(), timestampLayout(t.IsAdjustedToUTC)), nil
	case *format.IntType:
		if !t.IsSigned && v.Kind() == parquet.Int32 {
			return strconv.AppendUint(dst, uint64(v.Uint32()), 10), nil
		} else if !t.IsSigned {
			return strconv.AppendUint(dst, v.Uint64(), 10), nil
		}
	}
	switch v.Kind() {
	case parquet.Boolean:
		return strconv.AppendBool(dst, v.Boolean()), nil
	case parquet.Int32, parquet.Int64:
		return strconv.AppendInt(dst, integerOf(v), 10), nil
	case parquet.Float:
		return appendNumber(dst, float64(v.Float()), 32), nil
	case parquet.Double:
		return appendNumber(dst, v.Double(), 64), nil
	case parquet.Int96: // Spark's timestamp: nanoseconds of the day, and the Julian day
		const julianDayOf1970 = 2_440_588
		i := v.Int96()
		t := time.Unix((int64(i[2])-julianDayOf1970)*secondsPerDay, int64(i[1])<<32|int64(i[0]))
		return appendText(dst, t.UTC().Format(time.RFC3339Nano))
	default:
		return appendBytes(dst, v.ByteArray()), nil
	}
}

func integerOf(v parquet.Value) int64 {
	if v.Kind() == parquet.Int32 {
		return int64(v.Int32())
	}
	return v.Int64()
}

// unscaledOf returns the digits of a decimal. Its bytes are a big-endian two's complement.
func unscaledOf(v parquet.Value) *big.Int {
	if v.Kind() == parquet.Int32 || v.Kind() == parquet.Int64 {
		return big.NewInt(integerOf(v))
	}
	b := v.ByteArray()
	n := new(big.Int).SetBytes(b)
	if len(b) > 0 && b[0] >= 0x80 {
		n.Sub(n, new(big.Int).Lsh(big.NewInt(1), uint(8*len(b))))
	}
	return n
}

// parquetLeaf reads the values of one leaf.
type parquetLeaf struct {
	pages  parquet.Pages
	page   parquet.Page
	values parquet.ValueReader // of page; nil after its last value
	buffer []parquet.Value
	unread []parquet.Value // the end of buffer
	ended  bool
	err    error
}

// nextPage releases the current page and reads the next one. It returns false at the end, and after
// an error.
func (l *parquetLeaf) nextPage() bool {
	if l.ended {
		return false
	}
	if l.page != nil {
		parquet.Release(l.page)
	}
	var err error
	if l.page, err = l.pages.ReadPage(); err != nil && err != io.EOF { //nolint:errorlint // a wrapped EOF means a truncated file
		l.err = err
	}
	l.ended = err != nil
	return !l.ended
}

// peek returns the next value. Its bytes are valid until peek or take is called after taking it.
func (l *parquetLeaf) peek() (v parquet.Value, ok bool) {
	for len(l.unread) == 0 {
		if l.values == nil {
			if !l.nextPage() {
				return v, false
			}
			l.values = l.page.Values()
		}
		if l.buffer == nil {
			l.buffer = make([]parquet.Value, parquetValuesMax)
		}
		n, err := l.values.ReadValues(l.buffer)
		l.unread = l.buffer[:n]
		if err != nil {
			l.values = nil
		}
		if err != nil && err != io.EOF { //nolint:errorlint // a wrapped EOF means a truncated file
			l.err, l.ended = err, true
		}
	}
	return l.unread[0], true
}

func (l *parquetLeaf) take() parquet.Value {
	v, ok := l.peek()
	if ok {
		l.unread = l.unread[1:]
	} else if l.err == nil {
		l.err = errColumnEnds
	}
	return v
}

// floatList reads a list of floats straight from the arrays of its pages. That takes a fifth of the
// time of reading value by value, and vectors are most of a file.
type floatList struct {
	leaf    *parquetLeaf
	kind    parquet.Kind
	element byte // the definition level from which an element exists; one less is an empty list
	number  byte // the definition level of an element that is not null

	// The unread part of the current page. Nulls have levels, but no numbers.
	repetitions, definitions []byte
	floats                   []float32
	doubles                  []float64

	floatBuffer  []float32 // for pages that need a conversion
	doubleBuffer []float64
}

// newFloatList returns nil unless n is a list of floats.
func newFloatList(n *parquetNode) *floatList {
	l := &floatList{leaf: n.leaves[0]}
	for ; ; n = n.children[0] {
		if n.Repeated() {
			l.element = byte(n.MaxDefinitionLevel())
		}
		if !n.wrapper {
			break
		}
	}
	if !n.Leaf() || n.MaxRepetitionLevel() != 1 {
		return nil
	}
	l.kind, l.number = n.Type().Kind(), byte(n.MaxDefinitionLevel())
	if _, half := n.logical.(*format.Float16Type); half || l.kind == parquet.Float || l.kind == parquet.Double {
		return l
	}
	return nil
}

// read reads the next list, which may go on in the following pages.
func (l *floatList) read(c *cell) error {
	if !l.fill() {
		return errors.Join(l.leaf.err, errColumnEnds)
	}
	if level := l.definitions[0]; level < l.element {
		l.repetitions, l.definitions = l.repetitions[1:], l.definitions[1:]
		if level == l.element-1 {
			c.data = append(c.data, "[]"...)
		} else {
			c.data = append(c.data, null...)
		}
		return nil
	}
	for {
		n := 1 + bytes.IndexByte(l.repetitions[1:], 0)
		if n == 0 {
			n = len(l.repetitions)
		}
		if l.kind == parquet.Double {
			c.form = formDoubles
			c.doubles, l.doubles = takeElements(c.doubles, l.doubles, l.definitions[:n], l.number)
		} else {
			c.form = formFloats
			c.floats, l.floats = takeElements(c.floats, l.floats, l.definitions[:n], l.number)
		}
		l.repetitions, l.definitions = l.repetitions[n:], l.definitions[n:]
		if !l.fill() || l.repetitions[0] == 0 {
			return l.leaf.err
		}
	}
}

// takeElements appends one element for each definition level, and returns the remaining numbers.
func takeElements[T float32 | float64](dst, numbers []T, definitions []byte, number byte) (_, rest []T) {
	if n := len(definitions); bytes.Count(definitions, []byte{number}) == n {
		return append(dst, numbers[:n]...), numbers[n:]
	}
	for _, level := range definitions {
		if level == number {
			dst, numbers = append(dst, numbers[0]), numbers[1:]
		} else {
			dst = append(dst, T(math.NaN()))
		}
	}
	return dst, numbers
}

// fill reports whether there is another element, and reads its page if necessary.
func (l *floatList) fill() bool {
	for len(l.repetitions) == 0 {
		if !l.leaf.nextPage() {
			return false
		}
		page := l.leaf.page
		l.repetitions, l.definitions = page.RepetitionLevels(), page.DefinitionLevels()
		data := page.Data()
		var indexes []int32
		dictionary := page.Dictionary() // a column can begin with one, and go on without
		if dictionary != nil {
			indexes = data.Int32()
			data = dictionary.Page().Data()
		}
		switch {
		case l.kind == parquet.Float && dictionary == nil:
			l.floats = data.Float()
		case l.kind == parquet.Float:
			l.floatBuffer = lookUp(l.floatBuffer[:0], data.Float(), indexes)
			l.floats = l.floatBuffer
		case l.kind == parquet.Double && dictionary == nil:
			l.doubles = data.Double()
		case l.kind == parquet.Double:
			l.doubleBuffer = lookUp(l.doubleBuffer[:0], data.Double(), indexes)
			l.doubles = l.doubleBuffer
		default:
			halves, _ := data.FixedLenByteArray()
			l.floatBuffer = appendHalves(l.floatBuffer[:0], halves, binary.LittleEndian)
			l.floats = l.floatBuffer
			if dictionary != nil {
				l.floats = lookUp(nil, l.floatBuffer, indexes)
			}
		}
	}
	return true
}

func lookUp[T any](dst, dictionary []T, indexes []int32) []T {
	for _, i := range indexes {
		dst = append(dst, dictionary[i])
	}
	return dst
}
