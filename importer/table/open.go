package table

import (
	"bufio"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/vectord/vectord/api"
)

// sampleRows is how many rows of each file decide the mapping. While none of them has a vector,
// Open reads on.
const sampleRows = 1000

// columnsMax limits the number of columns. Each key of a JSON line is one.
const columnsMax = 10_000

// Options say how columns become points. With the zero value, the data decide. Errors name the
// options by the flags of vectord import.
type Options struct {
	// IDField is the column with the ids. "": the column "id", and without one the rows are numbered.
	IDField string
	// NumberRows numbers the rows in any case. A column with ids then goes into the payload.
	NumberRows bool
	FirstID    uint64 // of numbered rows

	// Vectors are the columns with vectors, each as COLUMN[=NAME][:TYPE]. Without NAME, a single
	// vector has no name, and several have their columns' names. TYPE says how to read bytes.
	// nil: the only column with lists of numbers.
	Vectors []string
	// Text is the column to embed, in a table without vectors. "": a column with a usual name, or the
	// only one with texts.
	Text   string
	Ignore []string // columns to leave out

	// Lines is a text file with one line for each row. It becomes the column LinesField.
	Lines, LinesField string
}

// Table reads the rows of several files, one file after the other. Share may be called concurrently
// with all other methods.
type Table struct {
	// Params, if set, makes a row bad whose vectors do not fit a collection with these parameters.
	Params *api.CollectionParams
	// Check, if set, makes a row bad by returning an error.
	Check func(Row) error
	// Skip, if set, gets the bad rows, and the table goes on after them unless Skip returns an error.
	Skip func(*RowError) error
	// Counts describes the rows so far.
	Counts Counts

	paths    []string
	options  Options
	mapping  *mapping
	settings []byte // of the first file
	size     int64  // of all files
	read     atomic.Int64

	opened    int   // number of paths
	current   *file // nil between files
	linesFile *os.File
	lines     *bufio.Scanner // nil without Options.Lines
	cells     []cell
}

// Counts are numbers of rows.
type Counts struct {
	Rows          uint64 // all, including the bad ones
	Bad           uint64
	WithoutVector uint64
	Zeros         uint64 // with a dense vector of only zeros
}

// RowError says why a row cannot become a point. The rows after it can still be read.
type RowError struct {
	File   string          `json:"file"`
	Place  string          `json:"place"`            // "row 0", or "line 1" in a text file
	Column string          `json:"column,omitempty"` // "": the whole row
	Reason string          `json:"error"`
	Values json.RawMessage `json:"row"` // an object of the row's cells, or its text if it has none

	WrongSize bool `json:"-"` // a vector does not have the size in Table.Params
}

func (e *RowError) Error() string {
	if e.Column == "" {
		return fmt.Sprintf("%s: %s: %s", e.File, e.Place, e.Reason)
	}
	return fmt.Sprintf("%s: %s, column %q: %s", e.File, e.Place, e.Column, e.Reason)
}

// Open reads the first rows of each file, and decides on one mapping for all of them. The
// extensions name the formats. Files whose names end in .gz are decompressed.
func Open(paths []string, o Options) (*Table, error) {
	t := &Table{paths: paths, options: o}
	s := survey{options: &t.options, byName: map[string]*column{}, ignored: map[string]bool{}}
	for i, path := range paths {
		f, err := openFile(path, &o, new(atomic.Int64))
		if err != nil {
			return nil, err
		}
		t.size += f.disk.Size()
		if i == 0 {
			t.settings = f.settings
		}
		err = s.sample(f)
		f.close()
		if err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
	}
	switch {
	case len(s.columns) == 0 && s.unreadable != nil:
		return nil, s.unreadable
	case len(s.columns) == 0:
		settings, err := t.Settings()
		if err != nil {
			return nil, err
		}
		if settings == nil {
			return nil, fmt.Errorf("%s: %w", paths[0], errEmpty)
		}
		t.mapping = pointsMapping()
		return t, nil
	}
	for _, name := range o.Ignore {
		if !s.ignored[name] { // after a typing mistake, the column would be imported
			return nil, fmt.Errorf("%s: --ignore: there is no column %q, only %s", paths[0], name, namesOf(s.columns))
		}
	}
	var err error
	if t.mapping, err = newMapping(s.columns, &o); err != nil {
		return nil, fmt.Errorf("%s: %w", paths[0], err)
	}
	if o.Lines != "" {
		if err := t.openLines(); err != nil {
			t.Close()
			return nil, err
		}
	}
	return t, nil
}

// survey collects what the first rows of the files show.
type survey struct {
	options    *Options
	columns    []*column
	byName     map[string]*column
	ignored    map[string]bool // the names in Options.Ignore that occur
	unreadable error           // the first row without cells
}

func (s *survey) sample(f *file) error {
	for _, name := range f.ignored {
		s.ignored[name] = true
	}
	chosen := s.options.Text != "" || len(s.options.Vectors) > 0
	for n := 0; n < sampleRows || !chosen && !slices.ContainsFunc(s.columns, (*column).holdsVectors); n++ {
		cells, err := f.read()
		if bad, ok := errors.AsType[*unreadableRow](err); ok {
			s.unreadable = cmp.Or(s.unreadable, error(f.rowError(nil, "", bad)))
			continue
		}
		if err == io.EOF { //nolint:errorlint // a wrapped EOF means a truncated file
			return nil
		}
		if err != nil {
			return err
		}
		for i := range cells {
			name := cells[i].name
			if slices.Contains(s.options.Ignore, name) {
				s.ignored[name] = true
				continue
			}
			if s.byName[name] == nil {
				if len(s.columns) == columnsMax {
					return fmt.Errorf("there are more than %d columns", columnsMax)
				}
				s.byName[name] = &column{name: name}
				s.columns = append(s.columns, s.byName[name])
			}
			s.byName[name].observe(&cells[i])
		}
	}
	return nil
}

// openLines counts the lines and the rows first. If they differ, every text may be at the wrong
// row.
func (t *Table) openLines() (err error) {
	if t.mapping.column(t.options.LinesField) != nil {
		return fmt.Errorf("there is a column %q already: choose another key with --lines-field", t.options.LinesField)
	}
	if t.linesFile, err = os.Open(t.options.Lines); err != nil {
		return err
	}
	scan := func() *bufio.Scanner {
		lines := bufio.NewScanner(io.NewSectionReader(t.linesFile, 0, 1<<62))
		lines.Buffer(nil, api.MaxPayloadBytes/8) // JSON can need six bytes for one byte of text
		return lines
	}
	lines, rows := 0, 0
	for t.lines = scan(); t.lines.Scan(); {
		lines++
	}
	if err := t.lines.Err(); err != nil {
		return fmt.Errorf("%s: line %d: %w", t.options.Lines, lines+1, err)
	}
	all := t.again()
	defer all.Close()
	for ; ; rows++ {
		if _, err := all.nextCells(); err == io.EOF { //nolint:errorlint // a wrapped EOF means a truncated file
			break
		} else if _, bad := errors.AsType[*unreadableRow](err); err != nil && !bad {
			return err
		}
	}
	if lines != rows {
		return fmt.Errorf("%s has %d lines, but the data set has %d rows", t.options.Lines, lines, rows)
	}
	t.lines = scan()
	return nil
}

// again returns a table that reads the same files from their start, without Options.Lines.
func (t *Table) again() *Table { return &Table{paths: t.paths, options: t.options, mapping: t.mapping} }

// Close closes the open files.
func (t *Table) Close() {
	if t.current != nil {
		t.current.close()
	}
	if t.linesFile != nil {
		t.linesFile.Close()
	}
}

// Empty reports whether the table is the export of a collection without points. Open refuses other
// tables without rows.
func (t *Table) Empty() bool { return len(t.mapping.columns) == 0 }

// ReadKeys makes the column shard_key the shard key of each row. It reports false, and changes
// nothing, if there is no such column. exported may be nil.
func (t *Table) ReadKeys(exported *Settings) bool {
	m := t.mapping
	m.keyed = m.column(keyColumn) != nil
	m.keysAsJSON = exported != nil && exported.keysAsJSON()
	return m.keyed
}

// VectorColumns yields each column with vectors, and the name of these vectors.
func (t *Table) VectorColumns() iter.Seq2[string, string] {
	return func(yield func(column, name string) bool) {
		for _, v := range t.mapping.vectors {
			if !yield(v.column, v.name) {
				return
			}
		}
	}
}

// Numbered reports whether the ids are the numbers of the rows.
func (t *Table) Numbered() bool { return t.mapping.id == "" }

// HasTexts reports whether the rows have a text to embed instead of vectors.
func (t *Table) HasTexts() bool { return t.mapping.text != "" }

// TextColumn returns the column with these texts.
func (t *Table) TextColumn() string { return t.mapping.text }

// Share returns how much of the files was read, from 0 to 1.
func (t *Table) Share() float64 { return min(1, float64(t.read.Load())/float64(max(t.size, 1))) }

// Roles returns each column's name and what becomes of it, in words.
func (t *Table) Roles() (roles [][2]string) {
	if t.Numbered() && t.HasTexts() {
		roles = append(roles, [2]string{"(number of the row)", "end of the document's name"})
	} else if t.Numbered() {
		roles = append(roles, [2]string{"(number of the row)", fmt.Sprintf("id, beginning with %d", t.options.FirstID)})
	}
	for _, col := range t.mapping.columns {
		roles = append(roles, [2]string{col.name, t.mapping.role(col)})
	}
	if t.lines != nil {
		roles = append(roles, [2]string{"(" + t.options.Lines + ")", "payload, as " + strconv.Quote(t.options.LinesField)})
	}
	for _, name := range t.options.Ignore {
		roles = append(roles, [2]string{name, "left out"})
	}
	return roles
}

// Dropped returns the columns that are left out although Options.Ignore does not name them.
func (t *Table) Dropped() (names []string) {
	for _, col := range t.mapping.where(func(col *column) bool { return t.mapping.dropsResponse(col.name) }) {
		names = append(names, col.name)
	}
	return names
}

// Next implements Reader.
func (t *Table) Next() (api.Point, error) {
	r, err := t.NextRow()
	return r.Point, err
}

// NextRow returns the next good row, or io.EOF. Without Skip, it returns a *RowError for a bad row.
func (t *Table) NextRow() (Row, error) {
	for {
		r, err := t.nextRow()
		bad, isBad := errors.AsType[*RowError](err)
		if !isBad {
			return r, err
		}
		t.Counts.Bad++
		if t.Skip == nil {
			return Row{}, bad
		}
		if err := t.Skip(bad); err != nil {
			return Row{}, err
		}
	}
}

func (t *Table) nextRow() (Row, error) {
	cells, err := t.nextCells()
	unreadable, isUnreadable := errors.AsType[*unreadableRow](err)
	if err != nil && !isUnreadable {
		return Row{}, err
	}
	// A bad row uses up its number and its line, so that the rows after it keep theirs.
	number := t.options.FirstID + t.Counts.Rows
	t.Counts.Rows++
	t.current.rows++
	if t.lines != nil {
		if !t.lines.Scan() {
			return Row{}, fmt.Errorf("%s: %w", t.options.Lines, cmp.Or(t.lines.Err(), io.ErrUnexpectedEOF))
		}
		line := cell{name: t.options.LinesField}
		line.data, line.err = appendText(nil, t.lines.Bytes())
		t.cells = append(append(t.cells[:0], cells...), line)
		cells = t.cells
	}
	if isUnreadable {
		return Row{}, t.current.rowError(nil, "", unreadable)
	}
	r, column, err := t.mapping.apply(cells, t.Params)
	if err != nil {
		return Row{}, t.current.rowError(cells, column, err)
	}
	r.File = t.current.path
	if t.Numbered() {
		if number < t.options.FirstID {
			return Row{}, errors.New("--first-id: the ids do not fit into 64 bits")
		}
		r.ID = api.NumberID(number)
		if t.HasTexts() {
			r.Key = strconv.FormatUint(t.current.rows-1, 10)
		}
	}
	if t.Check != nil {
		if err := t.Check(r); err != nil {
			return Row{}, t.current.rowError(cells, "", err)
		}
	}
	if len(r.Vectors) == 0 && !t.HasTexts() {
		t.Counts.WithoutVector++
	}
	if slices.ContainsFunc(r.Vectors, isZeros) {
		t.Counts.Zeros++
	}
	return r, nil
}

func isZeros(v api.NamedVector) bool {
	return v.Kind == api.DenseVector && api.AllZeros(v.Values)
}

// nextCells returns the next row of any file.
func (t *Table) nextCells() (cells []cell, err error) {
	for {
		if t.current == nil {
			if t.opened == len(t.paths) {
				return nil, io.EOF
			}
			if t.current, err = openFile(t.paths[t.opened], &t.options, &t.read); err != nil {
				return nil, err
			}
			t.opened++
		}
		if cells, err = t.current.read(); err == nil {
			return cells, nil
		} else if err != io.EOF { //nolint:errorlint // a wrapped EOF means a truncated file
			return nil, fmt.Errorf("%s: %w", t.current.path, err)
		}
		t.current.close()
		t.current = nil
	}
}

func (f *file) rowError(cells []cell, column string, err error) *RowError {
	e := &RowError{File: f.path, Place: f.place(), Column: column, Reason: err.Error()}
	_, e.WrongSize = errors.AsType[*sizeError](err)
	if unreadable, ok := errors.AsType[*unreadableRow](err); ok {
		e.Values, _ = appendText(nil, unreadable.text) // replaces invalid UTF-8
		return e
	}
	e.Values = append(e.Values, '{')
	for i := range cells {
		value, _ := cells[i].appendJSON(nil) // likewise
		if !json.Valid(value) {
			value = []byte(null)
		}
		e.Values = append(appendKey(e.Values, cells[i].name), value...)
	}
	e.Values = append(e.Values, '}')
	return e
}

// vectorShape is what a collection must know about a vector.
type vectorShape struct {
	kind api.VectorKind
	size int
}

// Config returns the configuration of a collection for the table's vectors. Each vector gets the
// shape that is most frequent in the first rows, so that one bad row cannot make all others bad.
func (t *Table) Config(distance api.Distance) (api.CollectionConfig, error) {
	config := api.DefaultCollectionConfig(0, distance)
	shapes, err := t.shapes()
	if err != nil {
		return config, err
	}
	config.Params.Vectors, config.Params.SparseVectors = api.VectorsParams{}, map[string]api.SparseParams{}
	for name, shape := range shapes {
		switch shape.kind {
		case api.DenseVector:
			config.Params.Vectors[name] = api.VectorParams{Size: shape.size, Distance: distance}
		case api.MultiVector:
			config.Params.Vectors[name] = api.VectorParams{Size: shape.size, Distance: distance,
				Multi: &api.MultiParams{Comparator: api.MaxSim}}
		case api.SparseVector:
			if name == "" {
				return config, errors.New("a sparse vector needs a name: add --vector COLUMN=NAME")
			}
			config.Params.SparseVectors[name] = api.SparseParams{}
		case api.TextVector:
			return config, errors.New("the size of vectors that are given as texts is unknown: create the collection first")
		}
	}
	return config, config.Validate()
}

func (t *Table) shapes() (map[string]vectorShape, error) {
	type namedShape struct {
		name string
		vectorShape
	}
	var firstBad error
	rows := t.again()
	defer rows.Close()
	rows.Skip = func(e *RowError) error {
		firstBad = cmp.Or(firstBad, error(e))
		return nil
	}
	shapes, counts := map[string]vectorShape{}, map[namedShape]int{}
	for rows.Counts.Rows < sampleRows || len(shapes) < len(t.mapping.vectors) {
		p, err := rows.Next()
		if err == io.EOF { //nolint:errorlint // a wrapped EOF means a truncated file
			break
		}
		if err != nil {
			return nil, err
		}
		for _, v := range p.Vectors {
			shape := namedShape{v.Name, vectorShape{v.Kind, len(v.Values) / max(v.Rows, 1)}}
			if counts[shape]++; counts[shape] > counts[namedShape{v.Name, shapes[v.Name]}] {
				shapes[v.Name] = shape.vectorShape
			}
		}
	}
	if len(shapes) == 0 && len(t.mapping.vectors) > 0 {
		return nil, cmp.Or(firstBad, fmt.Errorf("%s: no row has a vector", strings.Join(t.paths, ", ")))
	}
	return shapes, nil
}
