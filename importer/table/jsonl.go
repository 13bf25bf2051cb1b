package table

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"

	"github.com/go-json-experiment/json/jsontext"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
)

// LineBytesMax limits the length of a JSON line. It is enough for the largest payload and for all
// vectors that fit into one request.
const LineBytesMax = api.MaxPayloadBytes + 32<<20

// byteOrderMark begins the text files of some programs for Windows.
const byteOrderMark = "\uFEFF"

// jsonlSource reads one object from each line, and skips empty lines. The keys are the columns.
type jsonlSource struct {
	lines   *bufio.Scanner
	line    int // number of the current line, starting at 1
	decoder jsontext.Decoder
	cells   []cell
}

func newJSONLSource(r io.Reader) *jsonlSource {
	lines := bufio.NewScanner(r)
	lines.Buffer(make([]byte, 0, bufferBytes), LineBytesMax)
	return &jsonlSource{lines: lines}
}

func (j *jsonlSource) next() ([]cell, error) {
	for j.lines.Scan() {
		j.line++
		line := bytes.TrimSpace(bytes.TrimPrefix(j.lines.Bytes(), []byte(byteOrderMark)))
		if len(line) == 0 {
			continue
		}
		var err error
		if j.cells, err = appendMembers(j.cells[:0], &j.decoder, line); err != nil {
			return nil, &unreadableRow{err, string(line)}
		}
		return j.cells, nil
	}
	switch err := j.lines.Err(); {
	case errors.Is(err, bufio.ErrTooLong):
		return nil, fmt.Errorf("line %d: longer than the limit of %d bytes", j.line+1, LineBytesMax)
	case err != nil:
		return nil, fmt.Errorf("line %d: %w", j.line+1, err)
	}
	return nil, io.EOF
}

func (j *jsonlSource) place() string { return fmt.Sprintf("line %d", j.line) }

// appendMembers appends a cell for each member of a JSON object. The cells share its memory.
func appendMembers(dst []cell, d *jsontext.Decoder, object []byte) ([]cell, error) {
	d.Reset(bytes.NewBuffer(object))
	if first, err := d.ReadToken(); err != nil || first.Kind() != '{' {
		return dst, fmt.Errorf("expected a JSON object, got %s", api.Excerpt(object))
	}
	for {
		key, err := d.ReadToken()
		if err != nil {
			return dst, err
		}
		if key.Kind() == '}' {
			break
		}
		name := key.String()
		value, err := d.ReadValue()
		if err != nil {
			return dst, err
		}
		end := int(d.InputOffset())
		dst = append(dst, cell{name: name, data: object[end-len(value) : end : end]})
	}
	if rest := object[d.InputOffset():]; len(rest) > 0 {
		return dst, fmt.Errorf("%s follows the object", api.Excerpt(rest))
	}
	return dst, nil
}

// NewJSONLReader returns a reader of JSON lines that are known to hold points as the API returns
// them: {"id": 7, "vector": [0.1, …], "payload": {…}}. Open also reads all other JSON lines.
func NewJSONLReader(r io.Reader) Reader {
	return &Table{current: &file{source: newJSONLSource(r)}, mapping: pointsMapping()}
}

// AppendJSONLine appends p as a JSON line.
func AppendJSONLine(dst []byte, p api.Point) []byte {
	return append(client.AppendPoint(dst, p), '\n')
}
