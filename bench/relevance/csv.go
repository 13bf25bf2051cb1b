package relevance

import (
	"context"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/vectord/vectord/api"
)

// csvRowsMax bounds a user's file.
const csvRowsMax = 1_000_000

func (b *Bench) measureCSV(ctx context.Context) (Row, error) {
	if b.Examples < 1 || b.Examples > api.MaxAgentVectors {
		return Row{}, fmt.Errorf("examples: %d invalid, must be from 1 to %d", b.Examples, api.MaxAgentVectors)
	}
	file, err := os.Open(b.CSV)
	if err != nil {
		return Row{}, err
	}
	defer file.Close()
	d, err := readCSV(file, b.Examples)
	if err != nil {
		return Row{}, fmt.Errorf("%s: %w", b.CSV, err)
	}
	row, err := b.measureDesk(ctx, d, "")
	row.Set = filepath.Base(b.CSV)
	return row, err
}

// readCSV reads a file with the columns text and agent. An empty agent marks a request that fits
// nobody. The optional column use says whether a row describes its agent or tests it. Without this
// column, the first rows of each agent describe it: so many examples, but at most half of its rows.
func readCSV(file io.Reader, examples int) (d desk, err error) {
	r := csv.NewReader(file)
	header, err := r.Read()
	if err != nil {
		return d, fmt.Errorf("first line: %w", err)
	}
	column := func(name string) int {
		return slices.IndexFunc(header, func(h string) bool { return strings.EqualFold(strings.Trim(h, " \ufeff"), name) })
	}
	text, agent, use := column("text"), column("agent"), column("use")
	if text < 0 || agent < 0 {
		return d, fmt.Errorf("the first line must name the columns text and agent, but is %.200q", strings.Join(header, ","))
	}
	d.texts = map[string][]string{}
	for rows := 0; ; rows++ {
		record, err := r.Read()
		if errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return d, err
		}
		line, _ := r.FieldPos(0)
		row := request{strings.TrimSpace(record[text]), strings.TrimSpace(record[agent])}
		switch {
		case rows == csvRowsMax:
			return d, fmt.Errorf("more than %d rows", csvRowsMax)
		case row.text == "":
			return d, fmt.Errorf("line %d: the text is empty", line)
		case use < 0 || record[use] == "test":
			d.requests = append(d.requests, row)
		case record[use] != "describe" || row.agent == "":
			return d, fmt.Errorf("line %d: use is %.80q, expected test, or describe together with an agent", line, record[use])
		default:
			d.texts[row.agent] = append(d.texts[row.agent], row.text)
		}
	}
	if use < 0 {
		d.describeByRequests(examples)
	}
	for _, r := range d.requests {
		if r.agent != "" && d.texts[r.agent] == nil {
			return d, fmt.Errorf("no row describes the agent %.80q", r.agent)
		}
	}
	if !slices.ContainsFunc(d.requests, func(r request) bool { return r.agent != "" }) {
		return d, errors.New("no row is left to test an agent")
	}
	return d, nil
}

// describeByRequests turns the first requests of each agent into its texts.
func (d *desk) describeByRequests(examples int) {
	counts := map[string]int{}
	for _, r := range d.requests {
		counts[r.agent]++
	}
	var left []request
	for _, r := range d.requests {
		if r.agent != "" && len(d.texts[r.agent]) < min(examples, max(counts[r.agent]/2, 1)) {
			d.texts[r.agent] = append(d.texts[r.agent], r.text)
		} else {
			left = append(left, r)
		}
	}
	d.requests = left
}
