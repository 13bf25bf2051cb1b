package system

import (
	"bytes"
	"encoding/json"
	"io"
	"math/rand/v2"
	"net/http"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/vectord/vectord/daemon"
	"github.com/vectord/vectord/internal/admission"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/models/embedding"
	"github.com/vectord/vectord/models/embedding/minilm/minilmtest"
	"github.com/vectord/vectord/test/testserver"
)

// BenchmarkEmbeddingsRoute compares the processor time of POST /v1/embeddings with that of the
// encoder alone. Both embed the same texts in turns, so that a busy machine slows them alike. The
// route's time includes that of its client, which runs in the same process.
func BenchmarkEmbeddingsRoute(b *testing.B) {
	minilmtest.Need(b)
	url := testserver.Start(b, daemon.Config{}).URL() + "/v1/embeddings"
	encoder := embedding.MiniLM().Behind(admission.New(runtime.GOMAXPROCS(0), nil))
	random := rand.New(rand.NewPCG(1, 2))

	f := func(name string, count, words int, format string) {
		b.Run(name, func(b *testing.B) {
			var alone, served time.Duration
			for b.Loop() {
				texts := randomTexts(random, count, words) // new ones, which the cache lacks
				body, err := json.Marshal(map[string]any{"input": texts, "encoding_format": format})
				testutil.Must(b, err)

				alone += processorTime(b, func() { testutil.Must(b, testutil.ErrOf(encoder.Embed(b.Context(), texts))) })
				served += processorTime(b, func() { postAndDiscard(b, url, body) })
			}

			b.ReportMetric(0, "ns/op")
			b.ReportMetric(alone.Seconds()*1000/float64(b.N*count), "encoder-ms/text")
			b.ReportMetric(served.Seconds()*1000/float64(b.N*count), "route-ms/text")
			b.ReportMetric(float64(served)/float64(alone), "route/encoder")
		})
	}
	f("1 question", 1, 12, "float")
	f("1 passage", 1, 150, "float")
	f("60 passages", 60, 150, "base64")
	f("1000 sentences as numbers", 1000, 12, "float")
	f("1000 sentences as base64", 1000, 12, "base64")
}

func randomTexts(random *rand.Rand, count, words int) []string {
	vocabulary := strings.Fields("the a of river server keeps every night memory train garden finds slowly blue paper answer")
	texts := make([]string, count)
	for i := range texts {
		for range words {
			texts[i] += vocabulary[random.IntN(len(vocabulary))] + " "
		}
	}
	return texts
}

func postAndDiscard(b *testing.B, url string, body []byte) {
	response, err := http.Post(url, "application/json", bytes.NewReader(body))
	testutil.Must(b, err)
	defer response.Body.Close()

	testutil.Must(b, testutil.ErrOf(io.Copy(io.Discard, response.Body)))
	if response.StatusCode != http.StatusOK {
		b.Fatalf("got status %d, want 200", response.StatusCode)
	}
}

// processorTime returns the processor time that this process uses while f runs.
func processorTime(b *testing.B, f func()) time.Duration {
	used := func() time.Duration {
		var usage syscall.Rusage
		testutil.Must(b, syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
		return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
	}

	before := used()
	f()
	return used() - before
}
