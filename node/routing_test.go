package node

import (
	"errors"
	"io/fs"
	"os"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/models/embedding"
	"github.com/vectord/vectord/models/embedding/minilm/minilmtest"
	"github.com/vectord/vectord/storage/storagetest"
)

// Requests in three languages for the same 10 teams. The agents describe themselves in the language
// of the requests. Some tests also give them typical requests.
const (
	english         = "testdata/routing.txt"
	german          = "testdata/routing-german.txt"
	chinese         = "testdata/routing-chinese.txt"
	englishExamples = "testdata/examples.txt"
	germanExamples  = "testdata/examples-german.txt"
	chineseExamples = "testdata/examples-chinese.txt"
)

// TestRoutingOfTexts checks that almost all requests reach the right agent.
func TestRoutingOfTexts(t *testing.T) {
	minilmtest.Need(t)
	checkRouting(t, embedding.Prefixed{}, english, "", 183, 200)
	checkRouting(t, embedding.Prefixed{}, english, englishExamples, 185, 200)
}

// TestLongRoutingOfLanguages does the same in other languages, with a model that knows them. It
// makes more mistakes than the built-in one does in English. Typical requests help more, too.
func TestLongRoutingOfLanguages(t *testing.T) {
	testutil.Long(t)
	model, err := embedding.Open(os.Getenv("MULTILINGUAL_MODEL"))
	if errors.Is(err, fs.ErrNotExist) {
		t.Skipf("make data-multilingual downloads the model: %v", err)
	}
	if err != nil {
		t.Fatal(err)
	}
	checkRouting(t, model, german, "", 108, 163)
	checkRouting(t, model, german, germanExamples, 127, 163)
	checkRouting(t, model, chinese, "", 133, 163)
	checkRouting(t, model, chinese, chineseExamples, 143, 163)
}

// checkRouting checks that at least so many of all requests in a file reach the right agent.
func checkRouting(t *testing.T, model embedding.Prefixed, name, examples string, least, all int) {
	t.Helper()
	requests, mistakes := routeTexts(t, model, name, examples)
	right := requests - len(mistakes)
	t.Logf("%s: %d of %d requests reached the right agent; wrong are\n%s", name, right, requests, strings.Join(mistakes, "\n"))
	if right < least || requests != all {
		t.Errorf("%s: %d of %d requests reached the right agent, want %d of %d", name, right, requests, least, all)
	}
}

// routeTexts registers the agents in a file with a new node, and sends the requests in the file. It
// returns how many requests there are, and those that reached the wrong agent. The agents also get
// the texts in the file called examples, unless its name is empty.
func routeTexts(t testing.TB, model embedding.Prefixed, name, examples string) (requests int, mistakes []string) {
	t.Helper()
	n, err := Open(Config{DataDir: "data", FS: storagetest.NewCrashFS(nil), Logger: quiet, Fatal: func(err error) { panic(err) },
		Embedder: model})
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	file, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	more, queue := readRequests(t, examples), ""
	for line := range strings.Lines(string(file)) {
		line = strings.TrimSpace(line)
		sentence, isAgent := strings.CutPrefix(line, "= ")
		name, text, _ := strings.Cut(sentence, ": ")
		switch {
		case line == "" || line[0] == '#':
		case strings.HasPrefix(line, "team "):
			queue = strings.TrimPrefix(line, "team ")
		case isAgent:
			err := n.Scheduler().Agents().Register(t.Context(), queue+" "+name,
				api.AgentConfig{Queues: []string{queue}, Texts: append([]string{text}, more[queue+" "+name]...)})
			if err != nil {
				t.Fatal(err)
			}
		default:
			requests++
			got, err := n.Scheduler().Router().Route(t.Context(), api.RouteRequest{Queue: queue, Text: text})
			if err != nil {
				t.Fatal(err)
			}
			if got.AgentID != queue+" "+name {
				mistakes = append(mistakes, line+" -> "+got.AgentID)
			}
		}
	}
	return requests, mistakes
}

// readRequests returns the requests in a file, by the queue and the name of their agent.
func readRequests(t testing.TB, name string) map[string][]string {
	t.Helper()
	requests, queue := map[string][]string{}, ""
	if name == "" {
		return requests
	}
	file, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(file)) {
		line = strings.TrimSpace(line)
		agent, text, isRequest := strings.Cut(line, ": ")
		if team, isTeam := strings.CutPrefix(line, "team "); isTeam {
			queue = team
		} else if isRequest && line[0] != '#' {
			requests[queue+" "+agent] = append(requests[queue+" "+agent], text)
		}
	}
	return requests
}

func TestUnfitRequestsAreRejected(t *testing.T) {
	minilmtest.Need(t)
	n := open(t, storagetest.NewCrashFS(nil))
	defer n.Close()
	config := api.DefaultQueueConfig()
	config.Routing.Fallback = "reject"
	if err := n.Scheduler().Queues().Put(t.Context(), "desk", config); err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string]string{"billing": "Answers questions about invoices, payments and refunds",
		"travel": "Books flights, hotels and trains", "hardware": "Repairs laptops, printers and network problems"} {
		if err := n.Scheduler().Agents().Register(t.Context(), name, api.AgentConfig{Queues: []string{"desk"}, Texts: []string{text}}); err != nil {
			t.Fatal(err)
		}
	}
	f := func(least, most int, texts ...string) {
		t.Helper()
		var rejected []string
		for _, text := range texts {
			out, err := n.Scheduler().Tasks().Submit(t.Context(), "desk", []api.NewTask{{Text: text}})
			testutil.Must(t, err)
			if api.CodeOf(out[0].Err) == api.CodeNoEligibleAgent {
				rejected = append(rejected, text)
			}
		}
		if len(rejected) < least || len(rejected) > most {
			t.Errorf("of %q, the queue rejects %q, want from %d to %d", texts, rejected, least, most)
		}
	}
	f(0, 0, "I want my money back", "I need a flight to Oslo", "The printer is jammed")
	f(5, 6, "How long should I boil an egg?", "My dog will not eat", "When should I prune my roses?", "Recommend a good film",
		"What are the rules of chess?", "How do I grow a beard?")
}
