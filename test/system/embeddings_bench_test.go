package system

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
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

// BenchmarkEmbeddingsRoute measures the processor time of POST /v1/embeddings, and of the
// encoder alone. Both embed the same texts in turns, so that a busy machine slows them alike. The
// route's time includes its client, which runs in the same process.
func BenchmarkEmbeddingsRoute(b *testing.B) {
	minilmtest.Need(b)
	conn, err := net.Dial("tcp", testserver.Start(b, daemon.Config{}).Address("http"))
	testutil.Must(b, err)
	defer conn.Close()
	client := bufio.NewReadWriter(bufio.NewReader(conn), bufio.NewWriter(conn))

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
				served += processorTime(b, func() { requestEmbeddings(b, client, body) })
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
	f("500 sentences as numbers", 500, 12, "float")
	f("500 sentences as base64", 500, 12, "base64")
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

// requestEmbeddings sends a request and discards its response. It costs far less than an
// http.Client.
func requestEmbeddings(b *testing.B, client *bufio.ReadWriter, body []byte) {
	const request = "POST /v1/embeddings HTTP/1.1\r\nHost: localhost\r\nAccept-Encoding: gzip\r\nContent-Length: %d\r\n\r\n%s"
	testutil.Must(b, testutil.ErrOf(fmt.Fprintf(client, request, len(body), body)))
	testutil.Must(b, client.Flush())

	response, err := http.ReadResponse(client.Reader, nil)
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
