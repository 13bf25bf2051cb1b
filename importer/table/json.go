package table

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"

	"github.com/go-json-experiment/json/jsontext"
)

// openJSON reads an array of rows, or else JSON lines.
func openJSON(f *file, _ *Options) (source, error) {
	r := bufio.NewReaderSize(f.r, bufferBytes)
	start, err := r.Peek(bufferBytes)
	if err != nil && err != io.EOF { //nolint:errorlint // a wrapped EOF means a truncated file
		return nil, err
	}
	text := bytes.TrimLeft(bytes.TrimPrefix(start, []byte(byteOrderMark)), " \t\r\n")
	if !bytes.HasPrefix(text, []byte("[")) {
		return newJSONLSource(r), nil
	}
	_, _ = r.Discard(len(start) - len(text)) // these bytes are in the buffer
	j := &jsonArraySource{input: io.LimitedReader{R: r, N: LineBytesMax}, row: -1}
	// appendMembers finds these two faults, so that they spoil only their row.
	j.array.Reset(&j.input, jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))
	_, err = j.array.ReadToken()
	return j, err
}

// jsonArraySource reads the objects of an array, one at a time. The keys are the columns.
type jsonArraySource struct {
	input          io.LimitedReader // limits the bytes that are read for one row
	array, members jsontext.Decoder
	row            int // number of the current row, starting at 0
	object         jsontext.Value
	cells          []cell
}

func (j *jsonArraySource) next() ([]cell, error) {
	j.row++
	j.input.N = LineBytesMax
	if j.array.PeekKind() == ']' {
		return nil, j.end()
	}
	value, err := j.array.ReadValue()
	if err != nil && j.input.N == 0 {
		err = fmt.Errorf("longer than the limit of %d bytes", LineBytesMax)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", j.place(), err)
	}
	j.object = append(j.object[:0], value...)
	if err = j.object.Compact(); err == nil { // payloads must not keep the indentation
		j.cells, err = appendMembers(j.cells[:0], &j.members, j.object)
	}
	if err != nil {
		return nil, &unreadableRow{err, string(j.object)}
	}
	return j.cells, nil
}

// end reads the closing bracket, and returns io.EOF if the file ends there.
func (j *jsonArraySource) end() error {
	if _, err := j.array.ReadToken(); err != nil {
		return err
	}
	if _, err := j.array.ReadToken(); err != nil {
		return err
	}
	return errors.New("more JSON follows the array of rows")
}

func (j *jsonArraySource) place() string { return fmt.Sprintf("row %d", j.row) }
