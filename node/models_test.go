package node

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/bench/dataset/glosses"
	"github.com/vectord/vectord/index"
	"github.com/vectord/vectord/models/embedding"
)

// BenchmarkTexts measures the quality of models: how many requests reach the right agent, and how
// many definitions a search finds. "make bench-texts" runs it with all four models.
func BenchmarkTexts(b *testing.B) {
	run := func(name string, model embedding.Prefixed) {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				for name, files := range routed {
					requests, mistakes := routeTexts(b, model, files[0], files[1])
					b.ReportMetric(100*float64(requests-len(mistakes))/float64(requests), name+"-%")
				}
				if archive := os.Getenv("WORDNET"); archive != "" {
					examples, words := findDefinitions(b, model, archive)
					b.ReportMetric(examples, "examples-recall")
					b.ReportMetric(words, "words-recall")
				}
			}
			b.ReportMetric(0, "ns/op") // the models are not equally fast, but that is measured elsewhere
		})
	}
	run("static", embedding.Prefixed{Embedder: embedding.StaticMiniLM()})
	run("MiniLM", embedding.Prefixed{Embedder: embedding.MiniLM()})
	if model, err := embedding.Open(os.Getenv("MULTILINGUAL_MODEL")); err == nil {
		run("multilingual", model)
	} else if !errors.Is(err, fs.ErrNotExist) {
		b.Fatal(err)
	}
	if command := os.Getenv("ONNXRUNTIME"); command != "" {
		run("onnxruntime", embedding.Prefixed{Embedder: startPeer(b, strings.Fields(command))})
	}
}

// routed has the files with requests, and those with examples for the agents. Choose methods by the
// results of "tuning" only, because the other requests are the ones that TestRoutingOfTexts counts.
var routed = map[string][2]string{
	"english": {english}, "german": {german}, "chinese": {chinese},
	"tuning-english":          {"testdata/tuning.txt"},
	"tuning-german":           {"testdata/tuning-german.txt"},
	"tuning-chinese":          {"testdata/tuning-chinese.txt"},
	"tuning-english-examples": {"testdata/tuning.txt", "testdata/tuning-examples.txt"},
	"tuning-german-examples":  {"testdata/tuning-german.txt", "testdata/tuning-examples-german.txt"},
	"tuning-chinese-examples": {"testdata/tuning-chinese.txt", "testdata/tuning-examples-chinese.txt"},
}

const (
	synsetsEach    = 20    // one definition in so many is searched
	queriesMax     = 1_000 // of each kind
	definitionsTop = 10    // a search returns so many definitions
)

// findDefinitions searches definitions of WordNet by the examples for their meaning, and by their
// words. It returns the share of searches that find the right definition.
func findDefinitions(b *testing.B, model embedding.Prefixed, archive string) (byExample, byWords float64) {
	b.Helper()
	synsets, err := glosses.Open(archive)
	if err != nil {
		b.Fatal(err)
	}
	var definitions, examples, words []string
	var exampleOf, wordsOf []uint32 // indexes in definitions
	for i := 0; i < len(synsets); i += synsetsEach {
		s, place := synsets[i], uint32(len(definitions))
		definitions = append(definitions, s.Definition)
		words, wordsOf = append(words, strings.Join(s.Words, ", ")), append(wordsOf, place)
		for _, example := range s.Examples {
			examples, exampleOf = append(examples, example), append(exampleOf, place)
		}
	}
	vectors, err := model.Embed(b.Context(), definitions)
	if err != nil {
		b.Fatal(err)
	}
	flat := index.NewFlat(api.Dot, model.Dim())
	for i, v := range vectors {
		flat.Add(uint32(i), v)
	}
	recall := func(queries []string, answers []uint32) float64 {
		count, found := min(len(queries), queriesMax), 0
		for n := range count {
			i := n * len(queries) / count
			v, err := model.EmbedQueries(b.Context(), queries[i:i+1])
			if err != nil {
				b.Fatal(err)
			}
			hits := flat.Search(nil, v[0], definitionsTop, nil, nil)
			if slices.ContainsFunc(hits, func(h index.Neighbor) bool { return h.Slot == answers[i] }) {
				found++
			}
		}
		return float64(found) / float64(count)
	}
	return recall(examples, exampleOf), recall(words, wordsOf)
}

// peer is a model in another process. The process reads a text from each line, as JSON, and answers
// with a line that has its vector.
type peer struct {
	mu  sync.Mutex // guards in and out
	in  *json.Encoder
	out *json.Decoder
	dim int
}

func startPeer(b *testing.B, command []string) *peer {
	b.Helper()
	process := exec.Command(command[0], command[1:]...)
	process.Stderr = os.Stderr
	in, inErr := process.StdinPipe()
	out, outErr := process.StdoutPipe()
	if err := cmp.Or(inErr, outErr, process.Start()); err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() {
		in.Close()
		if err := process.Wait(); err != nil {
			b.Error(err)
		}
	})
	p := &peer{in: json.NewEncoder(in), out: json.NewDecoder(bufio.NewReader(out))}
	first, err := p.Embed(b.Context(), []string{"first"})
	if err != nil {
		b.Fatal(err)
	}
	p.dim = len(first[0])
	return p
}

// Name implements embedding.Embedder.
func (p *peer) Name() string { return "peer" }

// Dim implements embedding.Embedder.
func (p *peer) Dim() int { return p.dim }

// Embed implements embedding.Embedder.
func (p *peer) Embed(_ context.Context, texts []string) ([][]float32, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	vectors := make([][]float32, len(texts))
	for i, text := range texts {
		if err := errors.Join(p.in.Encode(text), p.out.Decode(&vectors[i])); err != nil {
			return nil, err
		}
	}
	return vectors, nil
}
