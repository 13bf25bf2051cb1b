package relevance

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/vectord/vectord/api"
)

// The sets of documents need further files, so they are only measured on request.
var documentSets = family{
	names: "finance, codebase, chunking, or xquad-LANGUAGE",
	has: func(set string) bool {
		return shelfReaders[set] != nil || strings.HasPrefix(set, "xquad-")
	},
	measure: func(b *Bench, ctx context.Context, set string) (Row, error) {
		read := shelfReaders[set]
		if language, ok := strings.CutPrefix(set, "xquad-"); ok {
			read = func(data string) (shelf, error) { return readXQuAD(data, language) }
		}
		s, err := read(b.Data)
		if err != nil {
			return Row{}, err
		}
		return b.measureShelf(ctx, s)
	},
}

// A shelf has documents, and questions about them.
type shelf struct {
	documents []api.NewDocument
	questions []lookup
	measure   string // see Row
}

// A lookup is a question about documents.
type lookup struct {
	text     string
	document string // that has the answer; "" if mistakes are not reported
	// share returns how much of the answer some hits have, from 0 to 1.
	share func(hits []api.DocumentHit) float64
}

const (
	documentHits = 20 // of each search
	firstHits    = 3  // that vectord search shows
	missesMax    = 10 // in a report
)

func (b *Bench) measureShelf(ctx context.Context, s shelf) (row Row, err error) {
	const collection = "documents"
	drop, err := b.createForTexts(ctx, collection)
	if err != nil {
		return row, err
	}
	defer func() { err = errors.Join(err, drop()) }()
	for _, d := range s.documents {
		results, err := b.Engine.StoreDocuments(ctx, collection, []api.NewDocument{d}, api.DocumentOptions{})
		if err != nil {
			return row, fmt.Errorf("%s: %w", d.Name, err)
		}
		if results[0].Waiting > 0 {
			info, _ := b.Engine.CollectionInfo(collection) // only for the reason
			return row, fmt.Errorf("%s was not embedded: %s", d.Name, info.Problem)
		}
	}
	row = Row{Cases: len(s.questions), Measure: s.measure}
	for _, q := range s.questions {
		found, err := b.Engine.SearchDocuments(ctx, collection, api.DocumentQuery{Text: q.text, Limit: documentHits})
		if err != nil {
			return row, err
		}
		share := q.share(found.Passages)
		row.Percent += 100 * share / float64(len(s.questions))
		if share == 0 && q.document != "" && len(found.Passages) > 0 && len(row.Misses) < missesMax {
			row.Misses = append(row.Misses, Miss{q.text, q.document, found.Passages[0].Location()})
		}
	}
	return row, nil
}

func first(hits []api.DocumentHit) []api.DocumentHit { return hits[:min(len(hits), firstHits)] }

// A character is at a byte offset of a document's text.
type character struct {
	document string
	offset   int
}

// evidence has the characters of an answer, without spaces.
type evidence map[character]bool

// add adds a range of a text. It counts Unicode code points, as the data sets do.
func (e evidence) add(document, text string, start, end int) {
	n := 0
	for offset, r := range text {
		if n == end {
			break
		}
		if n >= start && !unicode.IsSpace(r) {
			e[character{document, offset}] = true
		}
		n++
	}
}

// shareIn returns how much of the evidence is among the first characters of some hits. With a
// budget of characters, longer passages gain nothing.
func (e evidence) shareIn(hits []api.DocumentHit, texts map[string]string, budget int) float64 {
	read := evidence{}
	for _, hit := range hits {
		text, at := texts[hit.Document], 0
		for range hit.Line - 1 {
			at += strings.IndexByte(text[at:], '\n') + 1
		}
		parts := []string{hit.Text}
		if !strings.Contains(text[at:], hit.Text) { // it repeats the header of a table, or a fence
			parts = slices.Collect(strings.Lines(hit.Text))
			if fence := parts[0]; strings.Contains(fence, "```") || strings.Contains(fence, "~~~") {
				parts, budget = parts[1:], budget-len(fence) // a search for it would find a later one
			}
		}
		for _, part := range parts {
			skipped := strings.Index(text[at:], part)
			at += max(skipped, 0)
			for offset := range part {
				if c := (character{hit.Document, at + offset}); budget > 0 && skipped >= 0 && e[c] {
					read[c] = true
				}
				budget--
			}
		}
	}
	return float64(len(read)) / float64(max(len(e), 1))
}
