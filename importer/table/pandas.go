package table

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
)

const (
	// pandasKey is the key under which pandas describes a table, in Parquet and Arrow.
	pandasKey = "pandas"
	// unnamedIndex is the column in which pandas stores an index that has no name and is no range.
	unnamedIndex = "__index_level_0__"
)

// rangeIndex is an index of evenly spaced numbers, such as consecutive ids. pandas writes no column
// for it, only this description.
type rangeIndex struct {
	Kind  string `json:"kind"`
	Name  any    `json:"name"` // nil, a text or a number
	Start int64  `json:"start"`
	Stop  int64  `json:"stop"`
	Step  int64  `json:"step"`
}

// rangeIndexOf returns the range in the metadata of pandas. It returns nil if there is none, if it
// only counts the rows, or if the file also has it as a column.
func rangeIndexOf(metadata string, isColumn func(name string) bool) *rangeIndex {
	var table struct {
		Indexes []rangeIndex `json:"index_columns"`
	}
	// Any other index is listed as the name of its column, and fails to decode.
	if json.Unmarshal([]byte(metadata), &table) != nil || len(table.Indexes) != 1 {
		return nil
	}
	r := &table.Indexes[0]
	if r.Kind != "range" || r.Step == 0 || r.Name == nil && r.Start == 0 && r.Step == 1 || isColumn(r.column()) {
		return nil
	}
	return r
}

func (r *rangeIndex) column() string {
	if r.Name == nil {
		return unnamedIndex
	}
	return fmt.Sprint(r.Name)
}

func (r *rangeIndex) length() int64 {
	if r.Step < 0 {
		return max(0, (r.Stop-r.Start+r.Step+1)/r.Step)
	}
	return max(0, (r.Stop-r.Start+r.Step-1)/r.Step)
}

// addIndex makes a column of f.index. pyarrow keeps the description when it filters or joins
// tables, so a range of another length than the file belongs to other rows.
func (f *file) addIndex(o *Options) error {
	name := f.index.column()
	if slices.Contains(o.Ignore, name) {
		f.ignored = append(f.ignored, name)
		return nil
	}
	rows, err := f.countRows(o)
	switch {
	case err != nil:
		return err
	case rows == f.index.length():
		f.source = &indexedSource{source: f.source, index: cell{name: name}, value: f.index.Start, step: f.index.Step}
	case f.index.Name != nil:
		return fmt.Errorf("the index %q of pandas has %d values, but the file has %d rows: "+
			"write it again after reset_index(), or add --ignore %[1]q", name, f.index.length(), rows)
	}
	return nil
}

// indexedSource adds the values of a range to the rows of a source.
type indexedSource struct {
	source
	index       cell
	value, step int64
	cells       []cell
}

func (s *indexedSource) next() ([]cell, error) {
	cells, err := s.source.next()
	if err != nil {
		return nil, err
	}
	s.index.data = strconv.AppendInt(s.index.data[:0], s.value, 10)
	s.value += s.step
	s.cells = append(append(s.cells[:0], cells...), s.index)
	return s.cells, nil
}
