package dataset

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/internal/rest"
)

// LineBytesMax limits the length of a JSON line. It is enough for the largest payload and for all
// vectors that fit into one request.
const LineBytesMax = api.MaxPayloadBytes + 32<<20

// JSONLReader reads points from JSON lines: {"id": 7, "vector": [0.1, …], "payload": {…}}. The
// vectors may have all forms of the API, and "expires_at" is optional. So the reader understands
// points as the API returns them. It skips empty lines. An unknown field is an error, because it is
// probably a typing mistake.
type JSONLReader struct {
	lines   *bufio.Scanner
	options Options
	line    int // number of the current line, starting at 1
	row     uint64
	vector  []float32
	fields  map[string]json.RawMessage
}

// NewJSONLReader returns a reader of r.
func NewJSONLReader(r io.Reader, o Options) *JSONLReader {
	if o.IDField == "" {
		o.IDField = "id"
	}
	lines := bufio.NewScanner(r)
	lines.Buffer(make([]byte, 0, bufferBytes), LineBytesMax)
	return &JSONLReader{lines: lines, options: o, fields: make(map[string]json.RawMessage)}
}

// Next implements Reader.
func (j *JSONLReader) Next() (api.Point, error) {
	for j.lines.Scan() {
		j.line++
		line := bytes.TrimSpace(j.lines.Bytes())
		if len(line) == 0 {
			continue
		}
		p, err := j.parse(line)
		if err != nil {
			return api.Point{}, fmt.Errorf("line %d: %w", j.line, err)
		}
		j.row++
		return p, nil
	}
	switch err := j.lines.Err(); {
	case errors.Is(err, bufio.ErrTooLong):
		return api.Point{}, fmt.Errorf("line %d: longer than the limit of %d bytes", j.line+1, LineBytesMax)
	case err != nil:
		return api.Point{}, fmt.Errorf("line %d: %w", j.line+1, err)
	}
	return api.Point{}, io.EOF
}

func (j *JSONLReader) parse(line []byte) (p api.Point, err error) {
	clear(j.fields)
	if err := json.Unmarshal(line, &j.fields); err != nil {
		return p, err
	}
	idGiven := false
	p.ID = api.NumberID(j.row)
	for name, value := range j.fields {
		switch name {
		case j.options.IDField:
			if idGiven = true; !j.options.NumberRows {
				err = p.ID.UnmarshalJSON(value)
			}
		case "vector":
			p.Vectors, err = j.vectors(value)
		case "expires_at":
			p.Expires, err = rest.ReadTime(value)
		case "version", "score", "order_value", "shard_key":
			// The API returns these with a point, but they are not a part of it.
		case "payload":
			if value[0] != '{' && string(value) != "null" {
				err = errors.New("expected an object")
			} else if value[0] == '{' {
				p.Payload = value
			}
		default:
			err = fmt.Errorf("unknown field, expected %q, \"vector\", \"payload\" or \"expires_at\"", j.options.IDField)
		}
		if err != nil {
			return api.Point{}, fmt.Errorf("%s: %w", name, err)
		}
	}
	switch {
	case !idGiven && !j.options.NumberRows:
		return api.Point{}, fmt.Errorf("%s: missing", j.options.IDField)
	case p.Vectors == nil:
		return api.Point{}, errors.New("vector: missing or empty")
	}
	return p, nil
}

// vectors parses the field "vector". It returns nil if the field is null or an empty array. A point
// without vectors has an empty object there.
func (j *JSONLReader) vectors(field []byte) (api.Vectors, error) {
	if inner := bytes.TrimLeft(field[1:], " \t\r\n"); field[0] == '{' || bytes.HasPrefix(inner, []byte("[")) {
		return rest.ReadVectors(field)
	}
	// Most files have plain vectors. Parsing them here reuses the memory of the previous one.
	if string(field) == "null" {
		return nil, nil
	}
	var err error
	j.vector, err = client.ParseVector(j.vector[:0], field)
	if err != nil || len(j.vector) == 0 {
		return nil, err
	}
	if err := checkFinite(j.vector); err != nil {
		return nil, err
	}
	return api.Unnamed(j.vector), checkDim(int64(len(j.vector)))
}

// AppendJSONLine appends p as a JSON line.
func AppendJSONLine(dst []byte, p api.Point) []byte {
	return append(client.AppendPoint(dst, p), '\n')
}
