package relevance

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/vectord/vectord/internal/testutil"
)

func writeFiles(t *testing.T, dir string, files map[string]string) {
	for name, content := range files {
		testutil.Must(t, os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o700))
		testutil.Must(t, os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600))
	}
}

// TestDocumentSets has the form of each set. Half of each evidence is in a text that no hit has.
func TestDocumentSets(t *testing.T) {
	b := newBench(t)
	b.Data, b.Sets = t.TempDir(), []string{"finance", "codebase", "chunking", "xquad-en"}
	dashes := strings.Repeat(`\n`, 2000) + "--"
	writeFiles(t, b.Data, map[string]string{
		"financebench/financebench_open_source.jsonl": `{"question": "tea?", "evidence": [
			{"doc_name": "a", "evidence_page_num": 2, "evidence_text_full_page": "tea"}, {"doc_name": "a", "evidence_page_num": 0}]}`,
		"cookbook/codebase_chunks.json": `[{"original_uuid": "u", "content": "é go` + dashes + `", "chunks": [{"content": "é "}, {"content": "go` + dashes + `"}]}]`,
		"cookbook/evaluation_set.jsonl": `{"query": "go?", "golden_chunk_uuids": [["u", 1]],
			"golden_documents": [{"uuid": "u", "meta": {"repo_name": "a/b", "relative_path": "/c.go"}}]}`,
		"chunking/questions_df.csv": "question,references,corpus_id\n" + `go?,"[{""start_index"": 2, ""end_index"": 9999}]",a`,
		"chunking/a.md":             "é go" + strings.ReplaceAll(dashes, `\n`, "\n"),
		"xquad/xquad.en.json": `{"data": [{"paragraphs": [{"context": "é"}, {"context": "go` + dashes + `",
			"qas": [{"question": "go?", "answers": [{"answer_start": 0, "text": "go` + dashes + `"}]}]}]}]}`,
	})
	for _, row := range run(t, b).Rows {
		if row.Cases != 1 || row.Percent != 50 {
			t.Errorf("%+v, want 50 %%", row)
		}
	}
}

func TestOwnDocuments(t *testing.T) {
	b, dir := newBench(t), t.TempDir()
	b.Folder, b.CSV = filepath.Join(dir, "shop"), filepath.Join(dir, "q.csv")
	writeFiles(t, dir, map[string]string{"shop/rules/a.md": "We refund within\n30 days.", "shop/b.txt": "Bikes stand in the yard.",
		"q.csv": "text,document,answer\nrefund?,rules/a.md,Within 30 days\nbikes?,shop/b.txt,\nbikes?,b.txt,garage\nbikes?,b.txt,shed\n"})
	if row := run(t, b).Rows[0]; row.Percent != 50 || len(row.Misses) != 2 || row.Misses[0].First != "shop/b.txt:1" {
		t.Errorf("%+v", row)
	}
	writeFiles(t, dir, map[string]string{"q.csv": "text,document\nrefund?,a.md\n"})
	if _, err := b.Run(t.Context(), func(string) {}); err == nil || !strings.Contains(err.Error(), `"a.md" is not the path`) {
		t.Error(err)
	}
}
