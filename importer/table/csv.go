package table

import (
	"bufio"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
)

// csvSource reads CSV whose first line names the columns.
type csvSource struct {
	records *csv.Reader
	input   io.LimitedReader // stops a quote that is never closed from using up the memory
	cells   []cell
	line    int // where the current record begins
}

// openCSV reads the first line. Its most frequent separator holds for the whole file.
func openCSV(from io.Reader) (source, error) {
	r := bufio.NewReaderSize(from, bufferBytes)
	start, _ := r.Peek(bufferBytes) // reading the first record reports an error again
	header, _, _ := strings.Cut(string(start), "\n")
	if strings.HasPrefix(header, byteOrderMark) {
		_, _ = r.Discard(len(byteOrderMark)) // these bytes are in the buffer
	}
	s := &csvSource{input: io.LimitedReader{R: r, N: LineBytesMax}}
	s.records = csv.NewReader(&s.input)
	s.records.ReuseRecord = true
	s.records.Comma = slices.MaxFunc([]rune(",;\t"), func(a, b rune) int {
		return strings.Count(header, string(a)) - strings.Count(header, string(b))
	})
	names, err := s.records.Read()
	if err == io.EOF {
		return nil, errEmpty
	}
	if err != nil {
		return nil, err
	}
	for i, name := range names {
		if printedList.MatchString(name) {
			return nil, fmt.Errorf("the first line must name the columns, but has the numbers %q: add a line with names", shorten(name))
		}
		if slices.Contains(names[:i], name) {
			return nil, fmt.Errorf("the first line must name the columns, but has %q twice", shorten(name))
		}
		if name == "" { // the index of pandas
			name = fmt.Sprintf("column_%d", i+1)
		}
		s.cells = append(s.cells, cell{name: name, form: formText})
	}
	return s, nil
}

func (s *csvSource) next() ([]cell, error) {
	s.input.N = LineBytesMax
	record, err := s.records.Read()
	if s.input.N == 0 {
		return nil, fmt.Errorf("the record after line %d is longer than the limit of %d bytes", s.line, LineBytesMax)
	}
	if err != nil && !errors.Is(err, csv.ErrFieldCount) {
		return nil, err // after a wrong quote, it is unknown where the next record begins
	}
	s.line, _ = s.records.FieldPos(0)
	if err != nil {
		return nil, &unreadableRow{fmt.Errorf("%d fields, but the first line has %d", len(record), len(s.cells)),
			strings.Join(record, string(s.records.Comma))}
	}
	for i, field := range record {
		s.cells[i].data = append(s.cells[i].data[:0], field...)
	}
	return s.cells, nil
}

func (s *csvSource) place() string { return fmt.Sprintf("line %d", s.line) }
