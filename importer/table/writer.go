package table

import (
	"bufio"
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"os"
	"slices"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/ipc"
	"github.com/parquet-go/parquet-go"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/rest"
)

const (
	// settingsKey is the key of the Settings in the metadata of a Parquet file.
	settingsKey = "vectord:collection"

	// SettingsSuffix is appended to the name of a JSON lines file to name its Settings.
	SettingsSuffix = ".collection.json"

	// A row group is in memory until it reaches one of these limits.
	rowGroupRowsMax  = 8192
	rowGroupBytesMax = 32 << 20
)

// Settings are what an export keeps of a collection besides its points.
type Settings struct {
	Config  api.CollectionConfig           `json:"config"`
	Indexes map[string]api.FieldSchema     `json:"payload_indexes,omitempty"`
	Models  map[string]api.CollectionModel `json:"models,omitempty"`
	Keys    []Key                          `json:"shard_keys,omitempty"` // with any, the rows have the column shard_key
}

// Key is a shard key of an export.
type Key struct {
	Key    api.ShardKey `json:"key"`
	Shards int          `json:"shards"`
}

// keysAsJSON reports whether the column shard_key has the keys as JSON, because not all of them are
// names. Otherwise 1 and "1" would look the same.
func (s *Settings) keysAsJSON() bool {
	return slices.ContainsFunc(s.Keys, func(k Key) bool { return k.Key.Name == "" })
}

// keyText returns the function that turns a key into the text of its column, or nil if there is no
// such column.
func (s *Settings) keyText() func(*api.ShardKey) string {
	switch {
	case len(s.Keys) == 0:
		return nil
	case s.keysAsJSON():
		return func(key *api.ShardKey) string {
			text, _ := key.MarshalJSON() // a text or a number
			return string(text)
		}
	}
	return func(key *api.ShardKey) string { return key.Name }
}

// Settings returns the settings that were exported with the first file, or nil.
func (t *Table) Settings() (*Settings, error) {
	text := t.settings
	if text == nil {
		var err error
		if text, err = os.ReadFile(t.paths[0] + SettingsSuffix); errors.Is(err, os.ErrNotExist) {
			return nil, nil
		} else if err != nil {
			return nil, err
		}
	}
	var s Settings
	if err := json.Unmarshal(text, &s); err != nil {
		return nil, fmt.Errorf("the settings of %s: %w", t.paths[0], err)
	}
	return &s, nil
}

// Writer writes points as the rows of a table: id, a column for each vector, payload, expires_at
// and perhaps shard_key. Each column has one type in all rows, because pyarrow and polars refuse a
// file otherwise. Payloads have no common type, so they are JSON texts.
type Writer interface {
	Write(r *api.Record) error
	// Close writes the rest. It does not close the underlying writer.
	Close() error
}

// Layout describes the columns of a Writer.
type Layout struct {
	Settings
	// TextIDs writes all ids as texts. Without it, they must be numbers that fit into an int64.
	TextIDs bool
}

// vectorLayout is a column with vectors.
type vectorLayout struct {
	name, column string
	vectorShape
}

func (l *Layout) vectors() (columns []vectorLayout) {
	shapes := map[string]vectorShape{}
	for name, v := range l.Config.Params.Vectors {
		shapes[name] = vectorShape{api.DenseVector, v.Size}
		if v.Multi != nil {
			shapes[name] = vectorShape{api.MultiVector, v.Size}
		}
	}
	for name := range l.Config.Params.SparseVectors {
		shapes[name] = vectorShape{kind: api.SparseVector}
	}
	for _, name := range slices.Sorted(maps.Keys(shapes)) {
		column := namedVectorPrefix + name
		if name == "" {
			column = vectorColumn
		}
		columns = append(columns, vectorLayout{name, column, shapes[name]})
	}
	return columns
}

// checkFits returns an error if the collection has changed so that the columns cannot hold r.
func checkFits(r *api.Record, l *Layout) error {
	if !l.TextIDs && (r.ID.IsUUID() || r.ID.Number() > math.MaxInt64) {
		return fmt.Errorf("point %s was written during the export, and its id does not fit the column", r.ID)
	}
	if checkVectors(r.Vectors, &l.Config.Params) != nil {
		return fmt.Errorf("point %s: the vectors of the collection have changed during the export", r.ID)
	}
	return nil
}

type jsonlWriter struct {
	out     *bufio.Writer
	layout  *Layout
	vectors []vectorLayout
	keyText func(*api.ShardKey) string
	line    []byte
}

// NewJSONLWriter returns a Writer of JSON lines. The caller stores the settings, see
// SettingsSuffix.
func NewJSONLWriter(out io.Writer, l *Layout) Writer {
	return &jsonlWriter{out: bufio.NewWriterSize(out, bufferBytes), layout: l, vectors: l.vectors(), keyText: l.keyText()}
}

// Write implements Writer.
func (w *jsonlWriter) Write(r *api.Record) error {
	if err := checkFits(r, w.layout); err != nil {
		return err
	}
	line := appendKey(append(w.line[:0], '{'), idColumn)
	if w.layout.TextIDs {
		line = rest.AppendString(line, r.ID.String())
	} else {
		line = r.ID.AppendJSON(line)
	}
	for _, column := range w.vectors {
		line = appendKey(line, column.column)
		if v, ok := r.Vectors.Get(column.name); ok {
			line = appendVectorJSON(line, &v)
		} else {
			line = append(line, null...)
		}
	}
	line = rest.AppendString(appendKey(line, payloadColumn), string(payloadOf(r)))
	line = appendKey(line, expiresColumn)
	if r.Expires != 0 {
		line = rest.AppendString(line, api.Timestamp(r.Expires).String())
	} else {
		line = append(line, null...)
	}
	if w.keyText != nil {
		line = rest.AppendString(appendKey(line, keyColumn), w.keyText(r.ShardKey))
	}
	w.line = append(line, '}', '\n')
	_, err := w.out.Write(w.line)
	return err
}

// Close implements Writer.
func (w *jsonlWriter) Close() error { return w.out.Flush() }

func payloadOf(r *api.Record) []byte {
	if len(r.Payload) == 0 || string(r.Payload) == null {
		return []byte("{}")
	}
	return r.Payload
}

func appendVectorJSON(dst []byte, v *api.Vector) []byte {
	switch v.Kind {
	case api.SparseVector:
		dst = append(dst, `{"indices":[`...)
		for _, index := range v.Indices {
			dst = fmt.Append(separate(dst), index)
		}
		return append(appendComponents(append(dst, `],"values":`...), v.Values), '}')
	case api.MultiVector:
		dst = append(dst, '[')
		for row := range slices.Chunk(v.Values, len(v.Values)/v.Rows) {
			dst = appendComponents(separate(dst), row)
		}
		return append(dst, ']')
	default:
		return appendComponents(dst, v.Values)
	}
}

// appendComponents writes 1 as 1.0. Readers guess a column's type from its first rows, and would
// otherwise take whole numbers for a column of integers.
func appendComponents(dst []byte, values []float32) []byte {
	dst = append(dst, '[')
	for _, x := range values {
		dst = separate(dst)
		start := len(dst)
		if dst = rest.AppendFloat(dst, x); !bytes.ContainsAny(dst[start:], ".e") {
			dst = append(dst, ".0"...)
		}
	}
	return append(dst, ']')
}

type parquetWriter struct {
	out     *parquet.GenericWriter[any]
	layout  *Layout
	vectors []vectorLayout
	keyText func(*api.ShardKey) string
	row     parquet.Row
	leaf    int // index of the leaf that add writes
	bytes   int // in the current row group
}

// orderedGroup is a group whose fields are in the order of an Arrow schema, not of their names.
type orderedGroup struct {
	parquet.Group
	order *arrow.Schema
}

// Fields implements parquet.Node.
func (g orderedGroup) Fields() []parquet.Field {
	return slices.SortedFunc(slices.Values(g.Group.Fields()), func(a, b parquet.Field) int {
		return g.order.FieldIndices(a.Name())[0] - g.order.FieldIndices(b.Name())[0]
	})
}

// NewParquetWriter returns a Writer of Parquet. The file contains the settings.
func NewParquetWriter(out io.Writer, l *Layout) (Writer, error) {
	w := &parquetWriter{layout: l, vectors: l.vectors(), keyText: l.keyText()}
	group := parquet.Group{}
	var fields []arrow.Field
	add := func(name string, node parquet.Node, t arrow.DataType) {
		group[name], fields = node, append(fields, arrow.Field{Name: name, Type: t, Nullable: node.Optional()})
	}
	if l.TextIDs {
		add(idColumn, parquet.String(), arrow.BinaryTypes.String)
	} else {
		add(idColumn, parquet.Int(64), arrow.PrimitiveTypes.Int64)
	}
	// Split into streams of their first, second, … bytes, floats compress. A dictionary enlarges them.
	floats := parquet.List(parquet.Encoded(parquet.Leaf(parquet.FloatType), &parquet.ByteStreamSplit))
	for _, v := range w.vectors {
		switch v.kind {
		case api.SparseVector:
			add(v.column, parquet.Optional(parquet.Group{"indices": parquet.List(parquet.Uint(32)), "values": floats}),
				arrow.StructOf(arrow.Field{Name: "indices", Type: arrow.ListOfNonNullable(arrow.PrimitiveTypes.Uint32)},
					arrow.Field{Name: "values", Type: arrow.ListOfNonNullable(arrow.PrimitiveTypes.Float32)}))
		case api.MultiVector:
			add(v.column, parquet.Optional(parquet.List(floats)), arrow.ListOfNonNullable(fixedFloats(v.size)))
		default:
			add(v.column, parquet.Optional(floats), fixedFloats(v.size))
		}
	}
	add(payloadColumn, parquet.String(), arrow.BinaryTypes.String)
	add(expiresColumn, parquet.Optional(parquet.Timestamp(parquet.Millisecond)), arrow.FixedWidthTypes.Timestamp_ms)
	if w.keyText != nil {
		add(keyColumn, parquet.Encoded(parquet.String(), &parquet.RLEDictionary), arrow.BinaryTypes.String)
	}

	schema := arrow.NewSchema(fields, nil)
	var stream bytes.Buffer
	if err := ipc.NewWriter(&stream, ipc.WithSchema(schema)).Close(); err != nil {
		return nil, err
	}
	settings, err := json.Marshal(&l.Settings)
	if err != nil {
		return nil, err
	}
	w.out = parquet.NewGenericWriter[any](out, parquet.NewSchema("points", orderedGroup{group, schema}),
		parquet.Compression(&parquet.Zstd), parquet.MaxRowsPerRowGroup(rowGroupRowsMax),
		parquet.SkipPageBounds(payloadColumn), parquet.SkipPageStatistics(payloadColumn),
		parquet.KeyValueMetadata(arrowSchemaKey, base64.StdEncoding.EncodeToString(stream.Bytes())),
		parquet.KeyValueMetadata(settingsKey, string(settings)))
	return w, nil
}

func fixedFloats(size int) arrow.DataType {
	return arrow.FixedSizeListOfNonNullable(int32(size), arrow.PrimitiveTypes.Float32)
}

// Write implements Writer.
func (w *parquetWriter) Write(r *api.Record) error {
	if err := checkFits(r, w.layout); err != nil {
		return err
	}
	w.row, w.leaf = w.row[:0], 0
	if w.layout.TextIDs {
		w.addLeaf(parquet.ByteArrayValue([]byte(r.ID.String())), 0)
	} else {
		w.addLeaf(parquet.Int64Value(int64(r.ID.Number())), 0)
	}
	for _, column := range w.vectors {
		v, ok := r.Vectors.Get(column.name)
		w.addVector(column, &v, ok)
	}
	w.addLeaf(parquet.ByteArrayValue(payloadOf(r)), 0)
	if r.Expires != 0 {
		w.addLeaf(parquet.Int64Value(r.Expires), 1)
	} else {
		w.addLeaf(parquet.NullValue(), 0)
	}
	if w.keyText != nil {
		w.addLeaf(parquet.ByteArrayValue([]byte(w.keyText(r.ShardKey))), 0)
	}
	if _, err := w.out.WriteRows([]parquet.Row{w.row}); err != nil {
		return err
	}
	if w.bytes += r.Bytes(); w.bytes < rowGroupBytesMax {
		return nil
	}
	w.bytes = 0
	return w.out.Flush()
}

// addLeaf adds the only value that the row has in the next leaf. See parquetSource for the levels.
func (w *parquetWriter) addLeaf(v parquet.Value, definition int) {
	w.row = append(w.row, v.Level(0, definition, w.leaf))
	w.leaf++
}

func (w *parquetWriter) addVector(column vectorLayout, v *api.Vector, present bool) {
	if len(v.Values) == 0 {
		definition := 0
		if present { // an empty sparse vector
			definition = 1
		}
		w.addLeaf(parquet.NullValue(), definition)
		if column.kind == api.SparseVector {
			w.addLeaf(parquet.NullValue(), definition)
		}
		return
	}
	if column.kind == api.SparseVector {
		for i, index := range v.Indices {
			w.row = append(w.row, parquet.Int32Value(int32(index)).Level(min(i, 1), 2, w.leaf))
		}
		w.leaf++
	}
	for i, x := range v.Values {
		repetition, definition := min(i, 1), 2
		if column.kind == api.MultiVector {
			repetition, definition = repetition+min(i%column.size, 1), 3
		}
		w.row = append(w.row, parquet.FloatValue(x).Level(repetition, definition, w.leaf))
	}
	w.leaf++
}

// Close implements Writer.
func (w *parquetWriter) Close() error { return w.out.Close() }
