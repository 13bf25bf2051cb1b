package server

import (
	"compress/gzip"
	"compress/zlib"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/quota"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/test/oracle"
)

// shortPages is a model that returns short pages where that is allowed. Pages that begin at
// failsFrom or later fail.
type shortPages struct {
	*oracle.Model
	failsFrom uint64
}

func (p shortPages) Scroll(ctx context.Context, name string, r api.ScrollRequest) (api.ScrollPage, error) {
	if p.failsFrom > 0 && r.Offset != nil && r.Offset.Compare(api.NumberID(p.failsFrom)) >= 0 {
		return api.ScrollPage{}, errors.New("damaged")
	}
	if r.MaxBytes > 0 {
		r.Limit = min(r.Limit, 7)
	}
	return p.Model.Scroll(ctx, name, r)
}

// largePoints returns a model with 100 points whose texts have the given size.
func largePoints(t *testing.T, textBytes int) *oracle.Model {
	t.Helper()
	m := oracle.New()
	if err := m.CreateCollection(t.Context(), "c", api.DefaultCollectionConfig(2, api.Dot)); err != nil {
		t.Fatal(err)
	}
	points := make([]api.Point, 100)
	for i := range points {
		points[i] = api.Point{ID: api.NumberID(uint64(i)), Vectors: api.Unnamed([]float32{float32(i), 1}),
			Payload: fmt.Appendf(nil, `{"text":"%s"}`, strings.Repeat("x", textBytes))}
	}
	if _, err := m.Write(t.Context(), "c", []api.Operation{{Kind: api.OpUpsert, Points: points}}, api.WriteOptions{}); err != nil {
		t.Fatal(err)
	}
	return m
}

// TestPagesInPieces checks, for every encoding, that a response does not depend on whether it is
// sent in pieces.
func TestPagesInPieces(t *testing.T) {
	h := start(t, shortPages{Model: largePoints(t, 4<<10)}, Options{})
	took := regexp.MustCompile(`"time":[0-9.]+}\n$`)
	ids := "0"
	for i := range 99 {
		ids += fmt.Sprintf(",%d", 99-i)
	}
	for path, bodies := range map[string][]string{
		"/collections/c/points/scroll": {`{"limit":100,"with_vector":true}`, `{"limit":60,"offset":30}`, `{"limit":7}`,
			`{"limit":50,"with_payload":false}`},
		"/collections/c/points": {`{"ids":[` + ids + `],"with_vector":true}`, `{"ids":[]}`, `{"ids":[1000]}`},
	} {
		for _, body := range bodies {
			var want string
			for _, encoding := range []string{"identity", "gzip", "deflate", "zstd"} {
				status, response, header := h.send("POST", path, strings.NewReader(body), "Accept-Encoding", encoding)
				if status != 200 {
					t.Fatalf("%s %.60s: %d %s", path, body, status, response)
				}
				var r io.Reader = strings.NewReader(response)
				var err error
				switch header.Get("Content-Encoding") {
				case "gzip":
					r, err = gzip.NewReader(r)
				case "deflate":
					r, err = zlib.NewReader(r)
				case "zstd":
					r, err = zstd.NewReader(r)
				}
				if err != nil {
					t.Fatal(err)
				}
				got := took.ReplaceAllString(readAll(t, r), "")
				if want == "" {
					want = got
					result(t, response)
				}
				if got != want {
					t.Errorf("%s %.60s in %s: %d bytes, want %d: %.200s", path, body, encoding,
						len(got), len(want), got)
				}
			}
		}
	}
	testutil.Eventually(t, "the memory to be given back", func() bool { return h.srv.options.Memory.Used() == 0 })
}

// TestAnswersTakeFromTheBudget checks that large responses are refused while other answers use the
// memory, and that a client that reads slowly keeps its share.
func TestAnswersTakeFromTheBudget(t *testing.T) {
	h := start(t, shortPages{Model: largePoints(t, 100<<10)}, Options{Memory: quota.NewMemory(pageReserve + pageReserve/4)})
	slow := h.idle()
	if err := slow.(*net.TCPConn).SetReadBuffer(4 << 10); err != nil {
		t.Fatal(err)
	}
	if _, err := io.WriteString(slow, "POST /collections/c/points/scroll HTTP/1.1\r\nHost: x\r\nContent-Length: 13\r\n\r\n{\"limit\":100}"); err != nil {
		t.Fatal(err)
	}
	// The response has begun, and does not fit into the kernel's buffers.
	if _, err := slow.Read(make([]byte, 1)); err != nil {
		t.Fatal(err)
	}
	status, response, _ := h.send("POST", "/collections/c/points/scroll?timeout=4", strings.NewReader(`{"limit":100}`))
	if status != 429 || !strings.Contains(result(t, response), "request less") {
		t.Errorf("a page without memory for it: %d %.300s", status, response)
	}
	h.ok("POST", "/collections/c/points/scroll", `{"limit":1,"with_payload":false}`,
		`{"points":[{"id":0}],"next_page_offset":1}`)
	slow.Close()
	testutil.Eventually(t, "the memory to be given back", func() bool { return h.srv.options.Memory.Used() == 0 })
}

// TestPageThatBreaksOff: if an error occurs in the middle of a page, the client must be able to see
// that the page is incomplete.
func TestPageThatBreaksOff(t *testing.T) {
	h := start(t, shortPages{largePoints(t, 4<<10), 50}, Options{})
	resp, err := h.http.Post("http://"+h.addr+"/collections/c/points/scroll", "application/json",
		strings.NewReader(`{"limit":100}`))
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if b, err := io.ReadAll(resp.Body); resp.StatusCode != http.StatusOK || err == nil {
		t.Errorf("status %d, the page ends as if it were complete: …%s", resp.StatusCode, b[max(0, len(b)-100):])
	}
	if status, response, _ := h.send("POST", "/collections/c/points/scroll", strings.NewReader(`{"limit":100,"offset":60}`)); status != 500 {
		t.Errorf("an error at the beginning: %d %.300s", status, response)
	}
}
