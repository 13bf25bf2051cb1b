package relevance

import (
	"os"
	"path/filepath"
	"testing"
)

// ownConversation has the form of LoCoMo. One question needs a turn that no fact holds, one names a
// turn that does not exist, and one has no answer.
const ownConversation = `[{
"conversation": {"session_1_date_time": "1:56 pm on 8 May, 2023", "session_1": [
  {"speaker": "Ada", "dia_id": "D1:1", "text": "Which instrument do you play?"},
  {"speaker": "Bob", "dia_id": "D1:2", "text": "The cello.", "blip_caption": "a concert hall"},
  {"speaker": "Ada", "dia_id": "D1:3", "text": "I keep bees."}]},
"observation": {"session_1_observation": {"Bob": [["Bob plays the cello.", ["D1:1-D1:2"]]]}},
"qa": [{"question": "What does Bob play?", "evidence": ["D1:1; D1:2"], "category": 4},
  {"question": "What does Ada keep?", "evidence": ["D1:3"], "category": 4},
  {"question": "Who came later?", "evidence": ["D9:1"], "category": 1},
  {"question": "What does Ada play?", "evidence": ["D1:2"], "category": 5}]}]`

func TestMemorySets(t *testing.T) {
	b := newBench(t)
	b.Data, b.Sets = t.TempDir(), memorySetNames
	if err := os.WriteFile(filepath.Join(b.Data, "locomo10.json"), []byte(ownConversation), 0o600); err != nil {
		t.Fatal(err)
	}
	for i, row := range run(t, b).Rows {
		if want := []int{2, 1, 2, 500}[i]; row.Cases != want || row.Percent < 97 {
			t.Errorf("%+v, want %d cases", row, want)
		}
	}
}
