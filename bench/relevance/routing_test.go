package relevance

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/models/embedding/minilm/minilmtest"
	"github.com/vectord/vectord/node"
)

// These tests use the built-in model and requests that we wrote. They guard against large losses.

func newBench(t *testing.T) *Bench {
	t.Helper()
	minilmtest.Need(t)
	n, err := node.Open(node.Config{DataDir: t.TempDir(), Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := n.Close(); err != nil {
			t.Error(err)
		}
	})
	return &Bench{Engine: n.Engine(), Scheduler: n.Scheduler(), Examples: 10, RunTime: time.Millisecond}
}

func run(t *testing.T, b *Bench) Report {
	t.Helper()
	report, err := b.Run(t.Context(), func(string) {})
	if err != nil {
		t.Fatal(err)
	}
	return report
}

func helpDesk(t *testing.T) desk {
	t.Helper()
	content, err := os.ReadFile("testdata/desk.csv")
	if err != nil {
		t.Fatal(err)
	}
	d, err := readCSV(strings.NewReader(string(content)), 10)
	if err != nil {
		t.Fatal(err)
	}
	return d
}

func TestOwnRequests(t *testing.T) {
	b := newBench(t)
	b.CSV = "testdata/desk.csv"
	report := run(t, b)
	var table strings.Builder
	if err := report.WriteTable(&table); err != nil {
		t.Fatal(err)
	}
	if row := report.Rows[0]; row.Cases != 34 || row.Percent < 55 || !strings.Contains(table.String(), "confused most") {
		t.Errorf("the report is\n%s", &table)
	}
}

// TestSituations writes the help desk in the form of a public set. Its agents have bad names, so
// there is much to learn.
func TestSituations(t *testing.T) {
	b, d := newBench(t), helpDesk(t)
	names := map[string]string{"billing": "money", "developer": "computer_problems", "travel": "going_away",
		"personnel": "office", "hardware": "broken_things"}
	b.Data = t.TempDir()
	write := func(part string, requests []request) {
		var texts, labels string
		for _, r := range requests {
			if r.agent != "" {
				texts, labels = texts+r.text+"\n", labels+names[r.agent]+"\n"
			}
		}
		folder := filepath.Join(b.Data, "BANKING77", part)
		for _, err := range []error{os.MkdirAll(folder, 0o700), os.WriteFile(filepath.Join(folder, "seq.in"), []byte(texts), 0o600),
			os.WriteFile(filepath.Join(folder, "label"), []byte(labels), 0o600)} {
			if err != nil {
				t.Fatal(err)
			}
		}
	}
	var examples []request
	for _, agent := range []string{"billing", "developer", "hardware", "personnel", "travel"} {
		for _, text := range d.texts[agent] {
			examples = append(examples, request{text, agent})
		}
	}
	write("test", d.requests)
	write("train", examples)
	write("train_5", examples)
	b.Sets = []string{"banking-5", "banking-5-warm", "banking-sentence", "banking-sentence-warm", "banking-sentence-learn", "banking-5-load50",
		"banking-sentence-edited", "banking-5-joined"}
	rows := run(t, b).Rows
	t.Log(rows)
	taught, named := rows[0].Percent, rows[2].Percent
	if taught < 90 || rows[1].Percent != taught || rows[3].Percent != named || rows[4].Percent < named+10 || rows[5].Percent != taught {
		t.Errorf("the results are %+v", rows)
	}
	if edited, joined := rows[6].Percent, rows[7].Percent; edited < named+10 || joined < 80 {
		t.Errorf("got %.1f %% after an edit and %.1f %% for new agents, want at least %.1f and 80", edited, joined, named+10)
	}
}

// TestLongDescription adds more and more kinds of work to the sentence of an agent.
func TestLongDescription(t *testing.T) {
	testutil.Long(t)
	b, d := newBench(t), helpDesk(t)
	for agent := range d.texts {
		d.texts[agent] = d.texts[agent][:1]
	}
	work := map[string]string{"keys": "I lost the key to my office", "parking": "How do I pay for parking?", "plants": "The plants look sick",
		"heating": "The heating is broken", "furniture": "My chair needs a repair", "parcels": "Has my parcel been delivered?",
		"coffee": "The coffee machine shows an error", "lifts": "The lift is stuck", "lamps": "My lamp does not work"}
	d.requests = nil
	for _, text := range work {
		d.requests = append(d.requests, request{text, "caretaker"})
	}
	sentence := "Caretaker for keys, parking, plants, heating, furniture, parcels, coffee, lifts, lamps"
	for _, more := range []string{"", ", carpets, windows, doors, gutters", ", fences, roofs, snow, stairs, benches, signs, flags, pipes"} {
		sentence += more
		d.texts["caretaker"] = []string{sentence}
		if row, err := b.measureDesk(t.Context(), d, ""); err != nil || row.Percent < 65 {
			t.Errorf("%s: %+v, %v", sentence, row, err)
		}
	}
}

func TestConfusions(t *testing.T) {
	requests := []request{{"1", "a"}, {"2", "b"}, {"3", "b"}, {"4", "b"}, {"5", ""}, {"6", ""}}
	row := score(requests, []string{"", "a", "a", "b", "", "b"})
	want := []Confusion{{"b", "a", 2, "2"}, {nobody, "b", 1, "6"}, {"a", nobody, 1, "1"}}
	if row.Percent != (25+50)/2.0 || !reflect.DeepEqual(row.Confusions, want) {
		t.Errorf("got %+v", row)
	}
}

func TestReadCSV(t *testing.T) {
	f := func(content, want string) {
		t.Helper()
		d, err := readCSV(strings.NewReader(content), 2)
		got := fmt.Sprint(d.texts, d.requests)
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, want) {
			t.Errorf("%q: got %s, want %s", content, got, want)
		}
	}
	f("\ufeffAgent,Text\na,1\na,2\na,3\nb,4\n,5\n", "map[a:[1] b:[4]] [{2 a} {3 a} {5 }]")
	f("text,agent\n1,a\n2,a\n3,a\n4,a\n5,a\n6,a\n", "map[a:[1 2]]")
	f("text,agent,use\n1,a,test\n2,a,describe\n", "map[a:[2]] [{1 a}]")
	f("text,agent,use\n1,a,test\n", `no row describes the agent "a"`)
	f("text,agent,use\n1,a,train\n", `line 2: use is "train"`)
	f("text,label\n1,a\n", "must name the columns")
	f("text,agent\n,a\n", "line 2: the text is empty")
	f("text,agent\n1,a\n", "no row is left")
	f("", "first line")
}

func TestBadInput(t *testing.T) {
	f := func(b Bench, want string) {
		t.Helper()
		if _, err := b.Run(t.Context(), func(string) {}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: got %v, want %s", b, err, want)
		}
	}
	f(Bench{}, "either a folder")
	f(Bench{Data: "x", Sets: []string{"clinc-10", "clinc-11"}}, `"clinc-11" is unknown`)
	f(Bench{Data: "x", Sets: []string{"clinc-10"}}, filepath.Join("x", "CLINC150"))
	f(Bench{CSV: "x"}, "examples: 0 invalid")
}
