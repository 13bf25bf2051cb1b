package memory_test

import (
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
)

// example is a row of the table in DESIGN.md.
type example struct{ stored, request, new string }

// TestRepeats runs testdata/repeats.txt, and checks that DESIGN.md shows the same examples.
func TestRepeats(t *testing.T) {
	f := start(t, nil)
	var ran []example
	datadriven.RunTest(t, "testdata/repeats.txt", func(t *testing.T, d *datadriven.TestData) string {
		_, err := f.ForgetMemories(t.Context(), "c", api.MemorySelector{Scope: ada})
		testutil.Must(t, err)

		stored, request, _ := strings.Cut(d.Input, "\n")
		ids := f.play(stored + "|" + request)

		result := f.textsOf(ids)
		ran = append(ran, example{stored, request, result})
		return result
	})

	shown := examplesIn(t, "DESIGN.md")
	if len(shown) != len(ran) {
		t.Fatalf("DESIGN.md has %d examples, and the script %d", len(shown), len(ran))
	}
	for i := range ran {
		if shown[i] != ran[i] {
			t.Errorf("DESIGN.md shows %q, but the script has run %q", shown[i], ran[i])
		}
	}
}

// examplesIn reads the rows of a page whose first cell is code.
func examplesIn(t *testing.T, path string) (examples []example) {
	page, err := os.ReadFile(path)
	testutil.Must(t, err)

	asScript := strings.NewReplacer("`, `", " | ", "`", "")
	for line := range strings.Lines(string(page)) {
		if !strings.HasPrefix(line, "| `") {
			continue
		}

		cells := strings.Split(strings.TrimPrefix(line, "| "), " | ")
		for i := range cells {
			cells[i] = asScript.Replace(cells[i])
		}
		examples = append(examples, example{cells[0], cells[1], cells[2]})
	}
	return examples
}

// play sends requests in the notation of DESIGN.md, which "|" separates. It returns the ids of the
// new messages in the last one.
func (f *fixture) play(requests string) (ids []api.PointID) {
	f.t.Helper()
	now := day("2026-03-01")
	for request := range strings.SplitSeq(requests, "|") {
		var messages []api.Message
		for word := range strings.FieldsSeq(request) {
			switch word[0] {
			case '+':
				now += day("1970-01-02")
			case '-', '~':
				f.deleteMessage(word[1:], word[0] == '~')
			case '>':
				now += day("1970-01-02") / (24 * 60)
				f.correctLastPrompt(word[1:], now)
			default:
				messages = append(messages, messageOf(word))
			}
		}
		ids = f.remember(api.Conversation{Scope: ada, Created: now, Messages: messages}).Messages
	}
	return ids
}

func messageOf(word string) api.Message {
	text, date, _ := strings.Cut(word, "@")
	m := api.Message{Role: api.RoleUser, Content: text, Created: day("2026-02-" + date)}
	if text == strings.ToUpper(text) {
		m.Role = api.RoleAssistant
	}
	return m
}

// deleteMessage deletes the first message with a text, by its id or by a filter.
func (f *fixture) deleteMessage(text string, byFilter bool) {
	f.t.Helper()
	all := f.list(api.MemoryMessage)
	first := slices.IndexFunc(all, func(m api.Memory) bool { return m.Text == text })
	ids := []api.PointID{*all[first].ID}

	selector := api.MemorySelector{IDs: ids}
	if byFilter {
		selector = api.MemorySelector{Scope: ada, Filter: &api.Filter{Must: []api.Condition{{HasID: &ids}}}}
	}
	_, err := f.ForgetMemories(f.t.Context(), "c", selector)
	testutil.Must(f.t, err)
}

// correctLastPrompt supersedes the last message of the user by another text.
func (f *fixture) correctLastPrompt(text string, now api.Datetime) {
	f.t.Helper()
	prompts := slices.DeleteFunc(f.list(api.MemoryMessage), func(m api.Memory) bool { return m.Role != api.RoleUser })
	f.store(api.Memory{Text: text, Supersedes: prompts[len(prompts)-1].ID, Created: now})
}

// textsOf returns the texts of the stored messages with these ids, or "none".
func (f *fixture) textsOf(ids []api.PointID) string {
	var texts []string
	for _, m := range f.list(api.MemoryMessage) {
		if slices.Contains(ids, *m.ID) {
			texts = append(texts, m.Text)
		}
	}

	if len(texts) == 0 {
		return "none"
	}
	return strings.Join(texts, " ")
}
