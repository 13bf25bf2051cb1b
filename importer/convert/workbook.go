package convert

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/xuri/excelize/v2"

	"github.com/vectord/vectord/api"
)

// workbook reads Excel files. Each visible sheet is a heading and a table.
//
// excelize applies the formats of numbers, and only streams rows for that. Its other calls load a
// whole sheet without a limit, and have run out of memory on small files.
type workbook struct {
	*archive
	file *excelize.File
	// uncomputed says that the writer has left the formulas to Excel. Their results are then empty
	// or 0. excelize can compute them, but some of its results are wrong.
	uncomputed bool
	textBytes  int
}

// position is the place of a cell, from 1.
type position struct{ row, column int }

func readWorkbook(ctx context.Context, data []byte) (d Document, err error) {
	defer func() {
		if cause := recover(); cause != nil { // one file must not end an import
			err = damaged(fmt.Errorf("%v", cause))
		}
	}()
	a, err := openArchive(ctx, data)
	if err != nil {
		return d, err
	}
	probe := *a // excelize parses any part, so the limits must hold for all
	for name := range a.parts {
		if !strings.HasPrefix(name, "xl/media/") {
			probe.readXML(name)
		}
	}
	if !probe.ok() {
		return d, probe.err
	}
	// With equal limits, excelize writes no temporary files.
	file, err := excelize.OpenReader(bytes.NewReader(data), excelize.Options{ShortDatePattern: "yyyy-mm-dd",
		UnzipSizeLimit: unpackedBytesMax, UnzipXMLSizeLimit: unpackedBytesMax})
	if err != nil {
		return d, fmt.Errorf("is damaged or too large: %w", err)
	}
	defer file.Close() //nolint:errcheck // it has only read
	main := a.linksOf("").byType["officeDocument"]
	root, parts := a.tree(main), a.linksOf(main)
	w := workbook{archive: a, file: file, uncomputed: root.at("calcPr").isTrue("fullCalcOnLoad")}
	var blocks []block
	for _, sheet := range root.at("sheets").find("sheet") {
		name := sheet.attr("name")
		if cmp.Or(sheet.attr("state"), "visible") == "visible" && a.ok() {
			blocks = append(blocks, block{text: name, level: 1}, w.table(name, a.tree(parts.of(sheet))))
		}
	}
	return markdownOf(blocks), a.err
}

// table returns a sheet without its empty and hidden columns. It keeps hidden rows, because a saved
// filter hides them too.
func (w *workbook) table(name string, sheet *node) (b block) {
	if sheet.at("sheetData") == nil { // it is a chart
		return b
	}
	cells, used := w.formatted(name), map[int]bool{}
	if w.uncomputed {
		showFormulas(cells, sheet)
	}
	for p := range cells {
		used[p.column] = true
	}
	columns := slices.Sorted(maps.Keys(used))
	for _, group := range sheet.at("cols").find("col") {
		if group.isTrue("hidden") && w.ok() {
			from, _ := slices.BinarySearch(columns, group.number("min", 0))
			count, _ := slices.BinarySearch(columns[from:], group.number("max", 0)+1)
			columns = slices.Delete(columns, from, from+count)
		}
	}
	rows := map[int][]string{}
	for p, text := range cells {
		if at, isShown := slices.BinarySearch(columns, p.column); isShown && w.ok() {
			if rows[p.row] == nil {
				w.count(len(columns))
				rows[p.row] = make([]string, len(columns))
			}
			rows[p.row][at] = text
		}
	}
	for _, row := range slices.Sorted(maps.Keys(rows)) {
		b.rows = append(b.rows, rows[row])
	}
	return b
}

// formatted returns the texts that the cells of a sheet show.
func (w *workbook) formatted(sheet string) map[position]string {
	cells := map[position]string{}
	rows, err := w.file.Rows(sheet)
	if err != nil {
		w.fail(damaged(err))
		return cells
	}
	for row := 1; err == nil && w.ok() && rows.Next(); row++ {
		var texts []string
		texts, err = rows.Columns()
		for i, text := range texts {
			if text != "" {
				cells[position{row, i + 1}] = text
				w.textBytes += len(text)
			}
		}
		if w.textBytes > api.MaxDocumentTextBytes { // many cells may share one long string
			w.fail(ErrTooLong)
		}
	}
	if err := errors.Join(err, rows.Error(), rows.Close()); err != nil {
		w.fail(damaged(err))
	}
	return cells
}

// showFormulas puts each formula whose result is empty or 0 in the place of that result.
func showFormulas(cells map[position]string, sheet *node) {
	for _, c := range sheet.at("sheetData").find("c") {
		formula := c.at("f").content()
		if formula == "" || strings.Trim(c.at("v").content(), "0") != "" {
			continue
		}
		if column, row, err := excelize.CellNameToCoordinates(c.attr("r")); err == nil {
			cells[position{row, column}] = "=" + formula
		}
	}
}
