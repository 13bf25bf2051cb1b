package relevance

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// writeTools writes twenty functions in BFCL's format, and a chat in LoCoMo's. Only their
// names tell the functions apart.
func writeTools(t *testing.T) (data string) {
	t.Helper()
	data = t.TempDir()
	write := func(path, content string) {
		path = filepath.Join(data, path)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	things := strings.Fields("taxi pizza flowers laptop dentist hotel piano tent wine bicycle " +
		"plumber lawyer insurance ferry haircut mattress telescope kayak passport firewood")
	for i, part := range bfclParts {
		var cases, answers string
		for j, thing := range things[5*i : 5*i+5] {
			cases += fmt.Sprintf(`{"question": [[{"content": "I need to get my %s by Friday."}]], "function": [{"name": "get_%[1]s",`+
				` "description": "Tool %d", "parameters": {"properties": {"day": {"description": "When"}}}}]}`+"\n", thing, 5*i+j)
			answers += fmt.Sprintf(`{"ground_truth": [{"get_%s": {}}]}`+"\n", thing)
		}
		write("bfcl/BFCL_v4_"+part+".json", cases)
		write("bfcl/possible_answer/BFCL_v4_"+part+".json", answers)
	}

	write("locomo10.json", `[{"conversation": {"session_1": [{"text": "It has rained all week, and the children stayed at home."},
		{"text": "My sister says that she is happy in her new job, and we were all very glad to hear it."}]}}]`)
	return data
}

func TestTools(t *testing.T) {
	b := newBench(t)
	b.Data = writeTools(t)

	f := func(set string, cases int, least float64) {
		t.Helper()
		b.Sets = []string{set}
		if row := run(t, b).Rows[0]; row.Cases != cases || row.Percent < least {
			t.Errorf("%s: got %.1f %% of %d cases, want at least %.1f %% of %d", set, row.Percent, row.Cases, least, cases)
		}
	}
	f("bfcl-10", 20, 90)
	f("bfcl-10-parameters", 20, 90)
	f("bfcl-10-mail", 20, 80)
	f("bfcl-10-end", 20, 90)
	f("bfcl-10-nobody", 40, 60)

	b.Sets = []string{"bfcl-100"}
	if _, err := b.Run(t.Context(), func(string) {}); err == nil || !strings.Contains(err.Error(), "has 20 functions") {
		t.Errorf("got the error %v, want one about too few functions", err)
	}
}
