package table

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"time"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/ipc"
	"github.com/google/uuid"
	"github.com/x448/float16"
)

const arrowFileMagic = "ARROW1"

// arrowSource reads Arrow's file format or its stream format, one record batch at a time.
type arrowSource struct {
	read    func() (arrow.RecordBatch, error)
	fields  []arrow.Field
	tensors []*tensor
	batch   arrow.RecordBatch
	at      int // the next row of batch
	row     int64
	cells   []cell
}

// openArrow tells the two formats apart by their first bytes, because both use the same extensions.
func (f *file) openArrow() (source, error) {
	r := bufio.NewReaderSize(f.r, bufferBytes)
	if start, _ := r.Peek(len(arrowFileMagic)); string(start) != arrowFileMagic {
		stream, err := ipc.NewReader(r)
		if err != nil {
			return nil, err
		}
		return f.newArrowSource(stream.Schema(), stream.Read), nil
	}
	data, err := f.rest(f.r, r)
	if err != nil {
		return nil, err
	}
	batches, err := ipc.NewFileReader(data)
	if err != nil {
		return nil, err
	}
	return f.newArrowSource(batches.Schema(), batches.Read), nil
}

func (f *file) newArrowSource(schema *arrow.Schema, read func() (arrow.RecordBatch, error)) *arrowSource {
	pandas, _ := schema.Metadata().GetValue(pandasKey)
	f.index = rangeIndexOf(pandas, schema.HasField)
	s := &arrowSource{read: read, fields: schema.Fields(), cells: make([]cell, schema.NumFields())}
	for i := range s.fields {
		s.tensors = append(s.tensors, tensorOf(&s.fields[i]))
	}
	return s
}

// extensionOf returns the name of the field's extension type, or "".
func extensionOf(f *arrow.Field) string {
	if t, ok := f.Type.(arrow.ExtensionType); ok {
		return t.ExtensionName()
	}
	name, _ := f.Metadata.GetValue(ipc.ExtensionTypeKeyName)
	return name
}

// tensorOf returns nil unless the field is a tensor.
func tensorOf(f *arrow.Field) *tensor {
	if extensionOf(f) != "arrow.fixed_shape_tensor" {
		return nil
	}
	metadata, _ := f.Metadata.GetValue(ipc.ExtensionMetadataKeyName)
	if t, ok := f.Type.(arrow.ExtensionType); ok {
		metadata = t.Serialize()
	}
	var t tensor
	if json.Unmarshal([]byte(metadata), &t) != nil {
		return &tensor{} // without axes, it is refused as a vector
	}
	return &t
}

func (s *arrowSource) next() ([]cell, error) {
	for s.batch == nil || s.at == int(s.batch.NumRows()) {
		var err error
		if s.batch, err = s.read(); err != nil {
			return nil, err
		}
		s.at = 0
	}
	for i := range s.cells {
		c := &s.cells[i]
		c.reset(s.fields[i].Name)
		c.tensor = s.tensors[i]
		if column := storageOf(s.batch.Column(i)); !setFromArrow(c, &s.fields[i], column, s.at) {
			c.data, c.err = appendArrow(c.data, &s.fields[i], column, s.at)
		}
	}
	s.at++
	s.row++
	return s.cells, nil
}

func (s *arrowSource) place() string { return fmt.Sprintf("row %d", s.row-1) }

func storageOf(a arrow.Array) arrow.Array {
	if extension, ok := a.(array.ExtensionArray); ok {
		return extension.Storage()
	}
	return a
}

// binaryArray is any of Arrow's four arrays of bytes.
type binaryArray interface{ Value(i int) []byte }

// setFromArrow sets c and returns true if the value has another form than JSON.
func setFromArrow(c *cell, f *arrow.Field, a arrow.Array, i int) bool {
	if a.IsNull(i) {
		return false
	}
	if b, ok := a.(binaryArray); ok && extensionOf(f) != "arrow.uuid" {
		c.form, c.data = formBytes, append(c.data, b.Value(i)...)
		return true
	}
	list, ok := a.(array.ListLike)
	if !ok {
		return false
	}
	start, end := list.ValueOffsets(i)
	if elements := list.ListValues(); elements.NullN() > 0 {
		for j := start; j < end; j++ {
			if elements.IsNull(int(j)) {
				return false
			}
		}
	}
	switch elements := list.ListValues().(type) {
	case *array.Float32:
		c.form, c.floats = formFloats, append(c.floats, elements.Float32Values()[start:end]...)
	case *array.Float64:
		c.form, c.doubles = formDoubles, append(c.doubles, elements.Float64Values()[start:end]...)
	case *array.Float16:
		c.form = formFloats
		for _, x := range elements.Values()[start:end] {
			c.floats = append(c.floats, halfToFloat(x.Uint16()))
		}
	default:
		return false
	}
	return true
}

// halfToFloat converts the bits of a float16. Arrow's own conversion reads small numbers wrongly.
func halfToFloat(bits uint16) float32 { return float16.Frombits(bits).Float32() }

// appendArrow appends a value as JSON.
func appendArrow(dst []byte, f *arrow.Field, a arrow.Array, i int) ([]byte, error) {
	if a = storageOf(a); a.IsNull(i) || a.DataType().ID() == arrow.NULL {
		return append(dst, null...), nil
	}
	switch a := a.(type) {
	case *array.Dictionary:
		return appendArrow(dst, f, a.Dictionary(), a.GetValueIndex(i))
	case *array.Map:
		return appendArrowMap(dst, a, i)
	case array.ListLike:
		return appendArrowList(dst, a, i)
	case *array.Struct:
		return appendArrowStruct(dst, a, i)
	case interface{ Value(i int) string }:
		if extensionOf(f) == "arrow.json" {
			return appendJSONText(dst, []byte(a.Value(i)))
		}
		return appendText(dst, a.Value(i))
	case binaryArray:
		if id, err := uuid.FromBytes(a.Value(i)); err == nil && extensionOf(f) == "arrow.uuid" {
			return appendText(dst, id.String())
		}
		return appendBytes(dst, a.Value(i)), nil
	case *array.Float16:
		return appendNumber(dst, float64(halfToFloat(a.Value(i).Uint16())), 32), nil
	case *array.Float32:
		return appendNumber(dst, float64(a.Value(i)), 32), nil
	case *array.Float64:
		return appendNumber(dst, a.Value(i), 64), nil
	case *array.Int8: // these two would be marshalled as floats
		return fmt.Append(dst, a.Value(i)), nil
	case *array.Uint8:
		return fmt.Append(dst, a.Value(i)), nil
	case *array.Decimal128:
		return appendDecimal(dst, a.Value(i).BigInt(), a.DataType().(arrow.DecimalType).GetScale()), nil
	case *array.Decimal256:
		return appendDecimal(dst, a.Value(i).BigInt(), a.DataType().(arrow.DecimalType).GetScale()), nil
	case *array.Timestamp:
		t := a.DataType().(*arrow.TimestampType)
		return appendTime(dst, int64(a.Value(i)), t.Unit.Multiplier(), timestampLayout(t.TimeZone != "")), nil
	case *array.Date32:
		return appendTime(dst, int64(a.Value(i))*secondsPerDay, time.Second, time.DateOnly), nil
	}
	value, err := json.Marshal(a.GetOneForMarshal(i))
	return append(dst, value...), err
}

func appendArrowList(dst []byte, a array.ListLike, i int) (_ []byte, err error) {
	element := a.DataType().(arrow.ListLikeType).ElemField()
	dst = append(dst, '[')
	for j, end := a.ValueOffsets(i); j < end && err == nil; j++ {
		dst, err = appendArrow(separate(dst), &element, a.ListValues(), int(j))
	}
	return append(dst, ']'), err
}

func appendArrowStruct(dst []byte, a *array.Struct, i int) (_ []byte, err error) {
	dst = append(dst, '{')
	for j := 0; j < a.NumField() && err == nil; j++ {
		field := a.DataType().(*arrow.StructType).Field(j)
		dst, err = appendArrow(appendKey(dst, field.Name), &field, a.Field(j), i)
	}
	return append(dst, '}'), err
}

func appendArrowMap(dst []byte, a *array.Map, i int) (_ []byte, err error) {
	t := a.DataType().(*arrow.MapType)
	key, item := t.KeyField(), t.ItemField()
	dst = append(dst, '{')
	for j, end := a.ValueOffsets(i); j < end && err == nil; j++ {
		dst = separate(dst)
		start := len(dst)
		if dst, err = appendArrow(dst, &key, a.Keys(), int(j)); err == nil {
			dst, err = appendArrow(quoteKey(dst, start), &item, a.Items(), int(j))
		}
	}
	return append(dst, '}'), err
}

// readArrowSchema reads the schema at the start of a stream.
func readArrowSchema(r io.Reader) (*arrow.Schema, error) {
	stream, err := ipc.NewReader(r)
	if err != nil {
		return nil, err
	}
	return stream.Schema(), nil
}
