package table

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/go-json-experiment/json/jsontext"
	"github.com/google/uuid"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/rest"
)

// The columns of points as the API returns them, and as a Writer writes them.
const (
	idColumn          = "id"
	vectorColumn      = "vector"
	namedVectorPrefix = "vector_"
	payloadColumn     = "payload"
	expiresColumn     = "expires_at"
	keyColumn         = "shard_key"
)

// responseColumns come with a point in the API's responses, but are no part of it.
var responseColumns = []string{"version", "score", "order_value", keyColumn}

// objectColumns hold a whole payload, or a part of it. Milvus keeps its dynamic fields in $meta.
var objectColumns = []string{payloadColumn, "$meta"}

// textColumns are the usual names of a table's main text, the most likely first.
var textColumns = []string{"text", "content", "page_content", "document", "body"}

// idNamespace is the namespace of the version 5 UUIDs that other ids become. It must never change,
// or importing a file again would double its points.
var idNamespace = uuid.NameSpaceURL

// column is what the first rows show about a column.
type column struct {
	name                                            string
	lists, objects, texts, binaries, scalars, typed int // numbers of values; typed counts those not from CSV
}

var (
	// numberList matches the start of a list of numbers, or of such lists.
	numberList = regexp.MustCompile(`^(\[\s*){1,2}(null\s*,\s*)*-?\d`)
	// printedList matches a whole text that is such a list. It needs two numbers: "[1]" is a footnote.
	printedList = regexp.MustCompile(`^[\[{][\[\s]*[-+.\deE]+[\s,]+[-+.\d][-+.\deE\s,\[\]nanifulNoe]*[\]}]$`)
)

// printedListBytesMax is how much of each end of a text printedList sees.
const printedListBytesMax = 128

func (col *column) observe(c *cell) {
	if c.isNull() {
		return
	}
	if c.form != formText {
		col.typed++
	}
	text, isText := c.text()
	if n := len(text); isText && n > 2*printedListBytesMax {
		text = slices.Concat(text[:printedListBytesMax], text[n-printedListBytesMax:])
	}
	_, isObject := c.object()
	switch {
	case c.form == formFloats, c.form == formDoubles, isText && printedList.Match(text),
		c.form == formJSON && numberList.Match(c.data):
		col.lists++
	case c.form == formBytes:
		col.binaries++
	case isObject:
		col.objects++
	default:
		if value, _ := c.appendJSON(nil); bytes.HasPrefix(value, []byte(`"`)) {
			col.texts++
		} else if !bytes.HasPrefix(value, []byte("[")) || len(bytes.Trim(value, "[], nul")) > 0 {
			col.scalars++ // an empty list, or one of nulls, says nothing
		}
	}
}

// holdsVectors reports whether the column is a vector without the user saying so. A few other
// values are then bad rows.
func (col *column) holdsVectors() bool {
	return col.lists > 0 && col.lists >= col.texts+col.scalars || col.name == vectorColumn && col.objects+col.binaries > 0
}

// mapping says what becomes of each column. Columns that it does not name go into the payload.
type mapping struct {
	columns []*column // in the order of their first appearance
	id      string    // "": the rows are numbered
	vectors []*vectorColumnMap
	text    string   // the column that the server embeds, if there are no vectors
	objects []string // columns whose members go into the payload
	strings []string // columns of CSV with texts, in which 123 is a text too
	ignored []string
	points  bool // the rows are points of the API: expires_at counts, and responseColumns may not
	// keyed says that each row needs a shard key, and keysAsJSON that it is a text with JSON.
	keyed, keysAsJSON bool

	decoder jsontext.Decoder
	fields  []cell // these three keep their memory from row to row
	payload []byte
	found   api.Vectors
}

// vectorColumnMap maps a column to a vector.
type vectorColumnMap struct {
	column, name string
	packing      string // a key of packings, or ""
	buffer       []float32
}

// pointsMapping is the mapping for points as the API returns them.
func pointsMapping() *mapping {
	return &mapping{id: idColumn, vectors: []*vectorColumnMap{{column: vectorColumn}}, objects: objectColumns, points: true}
}

// newMapping decides from the options and from what the first rows show.
func newMapping(columns []*column, o *Options) (*mapping, error) {
	m := &mapping{columns: columns, ignored: o.Ignore, text: o.Text}
	if id := cmp.Or(o.IDField, idColumn); !o.NumberRows && (o.IDField != "" || m.column(id) != nil) {
		m.id = id
	}
	for _, col := range columns {
		if slices.Contains(objectColumns, col.name) && col.lists+col.texts+col.binaries+col.scalars == 0 {
			m.objects = append(m.objects, col.name)
		} else if col.texts > 0 && col.typed == 0 {
			m.strings = append(m.strings, col.name)
		}
	}
	m.points = !slices.ContainsFunc(columns, func(col *column) bool { return !m.belongsToPoint(col, o) })
	if err := m.chooseVectors(o); err != nil {
		return nil, err
	}
	needed := []string{m.id, m.text}
	for _, v := range m.vectors {
		needed = append(needed, v.column)
	}
	for _, name := range needed {
		if name != "" && m.column(name) == nil {
			return nil, fmt.Errorf("there is no column %q, only %s", name, namesOf(columns))
		}
	}
	return m, nil
}

func (m *mapping) belongsToPoint(col *column, o *Options) bool {
	if strings.HasPrefix(col.name, namedVectorPrefix) {
		return slices.Contains(m.objects, payloadColumn) && col.texts+col.scalars+col.binaries == 0
	}
	return slices.Contains([]string{cmp.Or(o.IDField, idColumn), vectorColumn, expiresColumn}, col.name) ||
		col.name == payloadColumn && slices.Contains(m.objects, payloadColumn) || slices.Contains(responseColumns, col.name)
}

func (m *mapping) chooseVectors(o *Options) error {
	switch {
	case o.Text != "":
		m.points = false
		return nil
	case len(o.Vectors) > 0:
		return m.parseVectors(o.Vectors)
	case m.points && (m.column(vectorColumn) != nil || len(m.objects) > 0):
		for _, col := range m.columns {
			if name, named := strings.CutPrefix(col.name, namedVectorPrefix); named {
				m.vectors = append(m.vectors, &vectorColumnMap{column: col.name, name: name})
			} else if col.name == vectorColumn {
				m.vectors = append(m.vectors, &vectorColumnMap{column: col.name})
			}
		}
		return nil
	}
	m.points = false
	switch lists := m.where((*column).holdsVectors); len(lists) {
	case 0:
		return m.chooseText()
	case 1:
		m.vectors = []*vectorColumnMap{{column: lists[0].name}}
		return nil
	default:
		return fmt.Errorf("several columns hold lists of numbers: %s; name each vector with --vector COLUMN", namesOf(lists))
	}
}

// parseVectors reads Options.Vectors.
func (m *mapping) parseVectors(specs []string) error {
	for _, spec := range specs {
		v := &vectorColumnMap{}
		if i := strings.LastIndexByte(spec, ':'); i >= 0 && m.column(spec) == nil {
			if spec, v.packing = spec[:i], spec[i+1:]; packings[v.packing] == nil {
				return fmt.Errorf("--vector: the type %q is unknown, expected %s", v.packing, packingNames)
			}
		}
		var named bool
		if v.column, v.name, named = strings.Cut(spec, "="); !named && len(specs) > 1 {
			v.name = v.column
		}
		if slices.ContainsFunc(m.vectors, func(w *vectorColumnMap) bool { return w.name == v.name || w.column == v.column }) {
			return fmt.Errorf("--vector %s: the column or the name occurs twice", spec)
		}
		m.vectors = append(m.vectors, v)
	}
	return nil
}

func (m *mapping) chooseText() error {
	if binaries := m.where(func(col *column) bool { return col.binaries > 0 }); len(binaries) > 0 {
		return fmt.Errorf("no column holds lists of numbers, but there are bytes in %s: if they are the vector, "+
			"add --vector COLUMN:TYPE, where TYPE is %s; to embed a text, add --text COLUMN", namesOf(binaries), packingNames)
	}
	for _, name := range textColumns {
		if col := m.column(name); col != nil && col.texts > 0 {
			m.text = name
			return nil
		}
	}
	if texts := m.where(func(col *column) bool { return col.texts > 0 && col.name != m.id }); len(texts) == 1 {
		m.text = texts[0].name
		return nil
	}
	return fmt.Errorf("none of the columns %s holds lists of numbers: %w", namesOf(m.columns), ErrNoVector)
}

// ErrNoVector means that Open found no column with vectors, and no single one with texts.
var ErrNoVector = errors.New("name the vector with --vector COLUMN, or a text to embed with --text COLUMN")

func (m *mapping) column(name string) *column {
	if i := slices.IndexFunc(m.columns, func(col *column) bool { return col.name == name }); i >= 0 {
		return m.columns[i]
	}
	return nil
}

func (m *mapping) where(matches func(*column) bool) []*column {
	return slices.DeleteFunc(slices.Clone(m.columns), func(col *column) bool { return !matches(col) })
}

func (m *mapping) vector(column string) *vectorColumnMap {
	if i := slices.IndexFunc(m.vectors, func(v *vectorColumnMap) bool { return v.column == column }); i >= 0 {
		return m.vectors[i]
	}
	return nil
}

func namesOf(columns []*column) string {
	names := make([]string, len(columns))
	for i, col := range columns {
		names[i] = strconv.Quote(col.name)
	}
	return strings.Join(names, ", ")
}

// dropsResponse reports whether responseColumns are left out of a row that has a payload.
func (m *mapping) dropsResponse(name string) bool {
	return m.points && slices.Contains(responseColumns, name) && !m.isKey(name) && slices.Contains(m.objects, payloadColumn)
}

func (m *mapping) isKey(name string) bool { return m.keyed && name == keyColumn }

// role describes what becomes of a column.
func (m *mapping) role(col *column) string {
	switch v := m.vector(col.name); {
	case v != nil && v.name != "":
		return strings.TrimSpace(fmt.Sprintf("vector %q %s", v.name, v.packing))
	case v != nil:
		return strings.TrimSpace("vector " + v.packing)
	case col.name == m.text:
		return "text, which the server embeds"
	case col.name == m.id && m.text != "":
		return "end of the document's name, and payload"
	case col.name == m.id && col.texts > 0:
		return "id; a text that is no id becomes a UUID, and stays in the payload"
	case col.name == m.id:
		return "id"
	case m.points && col.name == expiresColumn:
		return "time at which the point expires"
	case m.isKey(col.name):
		return "shard key"
	case m.dropsResponse(col.name):
		return "left out: part of a response, not of the point"
	case slices.Contains(m.objects, col.name):
		return "payload, each of its keys"
	}
	return "payload"
}

// Row is a row of a table after the mapping. It is valid until the next row is read.
type Row struct {
	api.Point
	ShardKey *api.ShardKey // only after Table.ReadKeys
	Text     string        // only in a table of texts
	Key      string        // only in a table of texts: the id as the file has it, or the number of the row in the file
	File     string
}

// apply maps the cells of a row. After an error, it returns the column at fault, if there is one.
// If params is not nil, the vectors must fit them.
func (m *mapping) apply(cells []cell, params *api.CollectionParams) (r Row, column string, err error) {
	m.fields, m.found = m.fields[:0], m.found[:0]
	hasID := false
	hasPayload := slices.ContainsFunc(cells, func(c cell) bool { return c.name == payloadColumn })
	for i := range cells {
		c := &cells[i]
		keep := false
		switch v := m.vector(c.name); {
		case slices.Contains(m.ignored, c.name), hasPayload && m.dropsResponse(c.name):
		case c.err != nil:
			err = c.err
		case v != nil:
			before := len(m.found)
			if m.found, err = v.appendVectors(m.found, c); err == nil && params != nil {
				err = checkVectors(m.found[before:], params)
			}
		case c.name == m.text && m.text != "":
			r.Text, err = textOf(c)
		case c.name == m.id && m.id != "":
			hasID = true
			keep, err = m.readID(&r, c)
		case c.name == expiresColumn && m.points:
			r.Expires, err = expiryOf(c)
		case m.isKey(c.name):
			r.ShardKey, err = m.keyOf(c)
		default:
			keep = true
		}
		if err != nil {
			return r, c.name, err
		}
		if keep {
			m.fields = append(m.fields, *c)
		}
	}
	switch {
	case m.id != "" && !hasID:
		return r, m.id, errNoID
	case m.keyed && r.ShardKey == nil:
		return r, keyColumn, errors.New("there is no shard key")
	case m.text != "" && strings.TrimSpace(r.Text) == "":
		return r, m.text, errors.New("there is no text")
	}
	r.Vectors = m.found
	r.Payload, column, err = m.buildPayload()
	return r, column, err
}

var errNoID = errors.New("there is no id; --number-rows numbers all rows instead")

func textOf(c *cell) (string, error) {
	text, ok := c.text()
	if !ok && !c.isNull() {
		return "", errors.New("expected a text")
	}
	if _, err := appendText(nil, text); !ok || err != nil {
		return "", err
	}
	return string(text), nil
}

func (m *mapping) keyOf(c *cell) (*api.ShardKey, error) {
	value, err := c.appendJSON(nil)
	if err != nil || c.isNull() {
		return nil, err
	}
	if text, ok := c.text(); ok && m.keysAsJSON {
		value = text
	}
	key := new(api.ShardKey)
	return key, key.UnmarshalJSON(value)
}

func expiryOf(c *cell) (int64, error) {
	value, err := c.appendJSON(nil)
	if err != nil || c.isNull() {
		return 0, err
	}
	return rest.ReadTime(value)
}

// readID sets the id of r. It reports whether the payload must keep the value, because the id does
// not show it.
func (m *mapping) readID(r *Row, c *cell) (keep bool, err error) {
	value, err := c.appendJSON(nil)
	if err != nil {
		return false, err
	}
	text, isText := c.text()
	if !isText {
		text = bytes.Trim(value, `"`) // bytes are in base64
	}
	quoted := value[0] == '"'
	if whole, fraction, ok := bytes.Cut(value, []byte(".")); ok && !quoted && len(bytes.Trim(fraction, "0")) == 0 &&
		!slices.Contains(m.strings, c.name) {
		value, text = whole, whole // pandas writes 15.0 if the column holds floats
	}
	r.Key = string(text)
	switch {
	case c.isNull() || r.Key == "":
		return false, errNoID
	case !isText && !quoted && len(bytes.Trim(value, "-0123456789")) > 0:
		return false, fmt.Errorf("%s is no id, expected a whole number or a text", api.Excerpt(value))
	}
	// A Writer quotes the numbers of a collection that also has UUIDs.
	exported := m.points && slices.Contains(m.objects, payloadColumn)
	id, err := api.ParsePointID(r.Key)
	if err != nil || !id.IsUUID() && quoted && (!exported || id.String() != r.Key) {
		id = api.UUIDID(uuid.NewSHA1(idNamespace, text))
	}
	r.ID = id
	return id.String() != r.Key || m.text != "", nil
}

// sizeError says that a dense vector has another size than the collection wants.
type sizeError struct{ got, want int }

func (e *sizeError) Error() string {
	return fmt.Sprintf("the vector has %d components, those of the collection have %d", e.got, e.want)
}

func checkVectors(vectors api.Vectors, params *api.CollectionParams) error {
	for i := range vectors {
		v := &vectors[i]
		dense, isDense := params.Vectors[v.Name]
		_, isSparse := params.SparseVectors[v.Name]
		kind := api.DenseVector
		switch {
		case !isDense && !isSparse:
			names := slices.Concat(slices.Sorted(maps.Keys(params.Vectors)), slices.Sorted(maps.Keys(params.SparseVectors)))
			return fmt.Errorf("the collection has no vector with the name %q, only %q; choose one with --vector COLUMN=NAME",
				v.Name, names)
		case v.Kind == api.TextVector:
			continue
		case isSparse:
			kind = api.SparseVector
		case dense.Multi != nil:
			kind = api.MultiVector
		case v.Kind == api.DenseVector && len(v.Values) != dense.Size:
			return &sizeError{len(v.Values), dense.Size}
		}
		if err := v.Check(v.Name, kind, dense.Size); err != nil {
			return err
		}
		if dense.Datatype == api.Uint8 { // the server would round and clamp
			if at := slices.IndexFunc(v.Values, func(x float32) bool { return x < 0 || x > 255 || x != float32(uint8(x)) }); at >= 0 {
				return fmt.Errorf("component %d is %v, but the collection stores uint8: whole numbers from 0 to 255", at, v.Values[at])
			}
		}
	}
	return nil
}

// buildPayload joins m.fields. If the only field is an object, it stays the same byte for byte.
func (m *mapping) buildPayload() (payload []byte, column string, err error) {
	m.fields = slices.DeleteFunc(m.fields, func(c cell) bool { return c.isNull() && slices.Contains(m.objects, c.name) })
	if len(m.fields) == 0 {
		return nil, "", nil
	}
	columns := len(m.fields)
	m.payload = append(m.payload[:0], '{')
	var values map[string]string // by key; only needed if an object can repeat a key
	if columns > 1 && len(m.objects) > 0 {
		values = map[string]string{}
	}
	for i := 0; i < len(m.fields); i++ { // the members of objects are appended meanwhile
		c := m.fields[i]
		if i < columns && slices.Contains(m.objects, c.name) {
			object, ok := c.object()
			if !ok {
				return nil, c.name, errors.New("expected an object")
			}
			if columns == 1 {
				return object, c.name, checkPayload(object)
			}
			if m.fields, err = appendMembers(m.fields, &m.decoder, object); err != nil {
				return nil, c.name, err
			}
			continue
		}
		if err := m.appendMember(&c, values); err != nil {
			return nil, c.name, err
		}
	}
	m.payload = append(m.payload, '}')
	return m.payload, "", checkPayload(m.payload)
}

func (m *mapping) appendMember(c *cell, values map[string]string) (err error) {
	before := len(m.payload)
	m.payload = appendKey(m.payload, c.name)
	start := len(m.payload)
	if c.form == formText && !c.isNull() && slices.Contains(m.strings, c.name) {
		m.payload, err = appendText(m.payload, c.data)
	} else {
		m.payload, err = c.appendJSON(m.payload)
	}
	if err != nil || values == nil {
		return err
	}
	value := string(m.payload[start:])
	if earlier, twice := values[c.name]; twice && earlier != value {
		return fmt.Errorf("the payload would have this key twice, with %s and %s", api.Excerpt(earlier), api.Excerpt(value))
	} else if twice {
		m.payload = m.payload[:before]
	}
	values[c.name] = value
	return nil
}

// checkPayload finds what would make the server refuse a whole batch.
func checkPayload(payload []byte) error {
	switch {
	case len(payload) > api.MaxPayloadBytes:
		return fmt.Errorf("the payload has %d bytes, at most %d are accepted", len(payload), api.MaxPayloadBytes)
	case api.JSONDepth(payload) > api.MaxPayloadDepth:
		return fmt.Errorf("the payload is nested more than %d levels deep", api.MaxPayloadDepth)
	case !jsontext.Value(payload).IsValid():
		return errors.New("the payload has a key twice, or a text that is not valid UTF-8")
	}
	return nil
}
