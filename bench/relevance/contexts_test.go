package relevance

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/vectord/vectord/internal/testutil"
)

func TestContextSets(t *testing.T) {
	b := newBench(t)
	b.Data, b.Sets = t.TempDir(), []string{"longmem", "prefs"}
	for path, content := range map[string]string{
		"longmemeval/1.json": `{"question_id": "1", "question": "Which instrument do I play?", "question_date": "2023/05/30 (Tue) 23:40",
			"haystack_session_ids": ["s"], "haystack_dates": ["2023/05/20 (Sat) 02:21"], "haystack_sessions": [[
			{"role": "user", "content": "The instrument that I play is the cello.", "has_answer": true},
			{"role": "user", "content": "The invoice is overdue by a week.", "has_answer": true}]]}`,
		"prefeval/filtered_inter_turns.json":     `[{"conversation": [{"role": "user", "content": "Explain how black holes evaporate over time."}]}]`,
		"prefeval/explicit_preference/food.json": `[{"preference": "I never eat spicy food.", "question": "Which food should I eat?"}]`,
	} {
		testutil.Must(t, os.MkdirAll(filepath.Dir(filepath.Join(b.Data, path)), 0o700))
		testutil.Must(t, os.WriteFile(filepath.Join(b.Data, path), []byte(content), 0o600))
	}

	for i, row := range run(t, b).Rows {
		if want := []float64{50, 100}[i]; row.Percent != want || row.Note != "0 tokens if unrelated" {
			t.Errorf("got %+v, want %v per cent", row, want)
		}
	}
}
