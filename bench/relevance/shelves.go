package relevance

import (
	"bytes"
	"context"
	"encoding/csv"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/importer/folder"
	"github.com/vectord/vectord/internal/text"
)

// This file reads the sets of documents. docs/guides/documents.md says where they come from.

var shelfReaders = map[string]func(data string) (shelf, error){
	"finance": readFinanceBench, "codebase": readCodebase, "chunking": readChunking}

const (
	evidenceBudget = 4000
	withinBudget   = "evidence within 4,000 characters"
)

// readValues reads the JSON values that follow each other in a file.
func readValues[T any](file string) (all []T, err error) {
	content, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	for d := json.NewDecoder(bytes.NewReader(content)); ; {
		var v T
		if err := d.Decode(&v); errors.Is(err, io.EOF) && len(all) > 0 {
			return all, nil
		} else if err != nil {
			return nil, fmt.Errorf("%s: %w", file, err)
		}
		all = append(all, v)
	}
}

// readColumns returns the rows of a CSV file by the names of their columns.
func readColumns(file string, required ...string) (rows []map[string]string, err error) {
	content, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	records, err := csv.NewReader(bytes.NewReader(bytes.TrimPrefix(content, []byte("\ufeff")))).ReadAll()
	if err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	for i := 1; i < len(records); i++ {
		row := map[string]string{}
		for j, name := range records[0] {
			row[strings.ToLower(strings.TrimSpace(name))] = strings.TrimSpace(records[i][j])
		}
		if at := slices.IndexFunc(required, func(name string) bool { return row[name] == "" }); at >= 0 {
			return nil, fmt.Errorf("%s: row %d has no %s; the first line must name the columns %s", file, i, required[at],
				strings.Join(required, " and "))
		}
		rows = append(rows, row)
	}
	if len(rows) == 0 {
		return nil, fmt.Errorf("%s has no questions", file)
	}
	return rows, nil
}

func documentsOf(texts map[string]string) (all []api.NewDocument) {
	for _, name := range slices.Sorted(maps.Keys(texts)) {
		all = append(all, api.NewDocument{Name: name, Text: texts[name]})
	}
	return all
}

// readFinanceBench reads annual reports. Each has only the pages that some question needs.
func readFinanceBench(data string) (s shelf, err error) {
	rows, err := readValues[struct {
		Question string
		Evidence []struct {
			Document string `json:"doc_name"`
			Page     uint16 `json:"evidence_page_num"`
			Text     string `json:"evidence_text_full_page"`
		}
	}](filepath.Join(data, "financebench", "financebench_open_source.jsonl"))
	pages := map[string][]string{}
	for _, row := range rows {
		needed := map[api.PassagePlace]bool{}
		for _, e := range row.Evidence {
			name, page := e.Document+".pdf", int(e.Page)+1
			pages[name] = append(pages[name], make([]string, max(page-len(pages[name]), 0))...)
			pages[name][e.Page], needed[api.PassagePlace{Document: name, Page: page}] = e.Text, true
		}
		s.questions = append(s.questions, lookup{text: row.Question, share: func(hits []api.DocumentHit) float64 {
			missing := maps.Clone(needed)
			for _, hit := range first(hits) {
				delete(missing, api.PassagePlace{Document: hit.Document, Page: hit.Page})
			}
			return 1 - float64(len(missing))/float64(max(len(needed), 1))
		}})
	}
	for _, name := range slices.Sorted(maps.Keys(pages)) {
		s.documents = append(s.documents, api.NewDocument{Name: name, Pages: pages[name]})
	}
	s.measure = "right page among three hits"
	return s, err
}

// readCodebase reads source files. Their questions name chunks, which follow each other in a file.
func readCodebase(data string) (s shelf, err error) {
	type file struct {
		ID      string `json:"original_uuid"`
		Content string
		Chunks  []struct{ Content string }
	}
	files, err := readValues[[]file](filepath.Join(data, "cookbook", "codebase_chunks.json"))
	if err != nil {
		return s, err
	}
	rows, err := readValues[struct {
		Query     string
		Chunks    [][2]any `json:"golden_chunk_uuids"` // the id of a file, and the index of a chunk
		Documents []struct {
			UUID string
			Meta struct {
				Repository string `json:"repo_name"`
				Path       string `json:"relative_path"`
			}
		} `json:"golden_documents"`
	}](filepath.Join(data, "cookbook", "evaluation_set.jsonl"))
	names, texts := map[string]string{}, map[string]string{}
	for _, row := range rows {
		for _, d := range row.Documents {
			names[d.UUID] = path.Base(d.Meta.Repository) + d.Meta.Path
		}
		answer := evidence{}
		for _, f := range files[0] {
			for i, start := 0, 0; i < len(f.Chunks) && names[f.ID] != ""; i++ {
				end := start + len([]rune(f.Chunks[i].Content))
				if slices.Contains(row.Chunks, [2]any{f.ID, float64(i)}) {
					texts[names[f.ID]] = f.Content
					answer.add(names[f.ID], f.Content, start, end)
				}
				start = end
			}
		}
		s.questions = append(s.questions, lookup{text: row.Query,
			share: func(hits []api.DocumentHit) float64 { return answer.shareIn(hits, texts, evidenceBudget) }})
	}
	s.documents, s.measure = documentsOf(texts), withinBudget
	return s, err
}

// readChunking reads five long texts.
func readChunking(data string) (s shelf, err error) {
	rows, err := readColumns(filepath.Join(data, "chunking", "questions_df.csv"), "question", "references", "corpus_id")
	texts := map[string]string{}
	for _, row := range rows {
		name := row["corpus_id"] + ".md"
		if texts[name] == "" {
			content, err := os.ReadFile(filepath.Join(data, "chunking", name))
			if err != nil {
				return s, err
			}
			texts[name] = string(content)
		}
		var references []struct {
			Start int `json:"start_index"`
			End   int `json:"end_index"`
		}
		if err := json.Unmarshal([]byte(row["references"]), &references); err != nil {
			return s, fmt.Errorf("the references of %q: %w", row["question"], err)
		}
		answer := evidence{}
		for _, r := range references {
			answer.add(name, texts[name], r.Start, r.End)
		}
		s.questions = append(s.questions, lookup{text: row["question"],
			share: func(hits []api.DocumentHit) float64 { return answer.shareIn(hits, texts, evidenceBudget) }})
	}
	s.documents, s.measure = documentsOf(texts), withinBudget
	return s, err
}

// readXQuAD reads articles in a language. Their names are numbers, which help no search.
func readXQuAD(data, language string) (s shelf, err error) {
	type paragraph struct {
		Context string
		QAs     []struct {
			Question string
			Answers  [1]struct {
				Start int `json:"answer_start"`
				Text  string
			}
		}
	}
	files, err := readValues[struct {
		Data []struct{ Paragraphs []paragraph }
	}](filepath.Join(data, "xquad", "xquad."+language+".json"))
	if err != nil {
		return s, err
	}
	texts := map[string]string{}
	for i, article := range files[0].Data {
		name := fmt.Sprint(i, ".txt")
		for _, p := range article.Paragraphs {
			before := len([]rune(texts[name]))
			texts[name] += p.Context + "\n\n"
			for _, q := range p.QAs {
				answer, start := evidence{}, before+q.Answers[0].Start
				answer.add(name, texts[name], start, start+len([]rune(q.Answers[0].Text)))
				s.questions = append(s.questions, lookup{text: q.Question,
					share: func(hits []api.DocumentHit) float64 { return answer.shareIn(first(hits), texts, math.MaxInt) }})
			}
		}
	}
	s.documents, s.measure = documentsOf(texts), "answer among three hits"
	return s, nil
}

// readOwnShelf reads a folder as vectord import does, and a CSV file with questions about it.
func readOwnShelf(ctx context.Context, dir, questions string) (s shelf, err error) {
	rows, err := readColumns(questions, "text", "document")
	if err != nil {
		return s, err
	}
	absolute, err := filepath.Abs(dir)
	if err != nil {
		return s, err
	}
	var reader folder.Reader
	defer reader.Close() //nolint:errcheck // it has only read
	prefix, failures := filepath.Base(absolute), map[string]error{}
	for _, f := range (folder.Selection{}).List(dir, prefix) {
		if f.Name == prefix && f.Err != nil {
			return s, f.Err
		}
		if f.Skip == "" && f.Err == nil {
			content, err := reader.Read(ctx, f)
			d := api.NewDocument{Name: f.Name, Text: content.Text, Pages: content.Pages, Format: content.Format}
			if failures[f.Name] = errors.Join(err, d.Check()); failures[f.Name] == nil {
				s.documents = append(s.documents, d)
			}
		}
	}
	plain := func(s string) string { return strings.ToLower(text.OneLine(s)) }
	for _, row := range rows {
		name, answer := path.Join(prefix, filepath.ToSlash(row["document"])), plain(row["answer"])
		if _, listed := failures[name]; !listed { // it may be the name that search prints
			name = path.Clean(row["document"])
		}
		if err, listed := failures[name]; !listed {
			return s, fmt.Errorf("%s: %q is not the path of a document below %s", questions, row["document"], dir)
		} else if err != nil {
			return s, fmt.Errorf("%s: %w", name, err)
		}
		s.questions = append(s.questions, lookup{text: row["text"], document: name, share: func(hits []api.DocumentHit) float64 {
			for _, hit := range first(hits) {
				there := hit.Document == name || slices.ContainsFunc(hit.Copies, func(c api.PassagePlace) bool { return c.Document == name })
				if there && strings.Contains(plain(hit.Text), answer) {
					return 1
				}
			}
			return 0
		}})
	}
	s.measure = "answer among three hits"
	return s, nil
}
