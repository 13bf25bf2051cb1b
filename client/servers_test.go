package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
)

const (
	notLeader = `{"status":{"error":"no","code":"not_leader","effect":"none"}}`
	noCode    = `{"status":{"error":"no"}}`
)

// errRefused is the error of dialing an address on which nothing listens.
var errRefused = &net.OpError{Op: "dial", Err: errors.New("connection refused")}

// newClusterClient returns a client of the servers a, b and c. f answers the requests to each of
// them.
func newClusterClient(t *testing.T, o Options, f func(server string, r *http.Request) (*http.Response, error)) *Client {
	t.Helper()
	o.Servers = []string{"http://b", "http://c"}
	o.HTTPClient = &http.Client{Transport: roundTripper(func(r *http.Request) (*http.Response, error) { return f(r.URL.Host, r) })}
	c, err := New("http://a", o)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// TestFailover checks after which failures the client tries another server, when it does so, and
// which error it returns if it does not.
func TestFailover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		upsert := func(c *Client) error {
			_, err := c.Points().Write(context.Background(), "c", api.Upsert(api.Point{Vectors: api.Unnamed([]float32{1})}), api.WriteOptions{})
			return err
		}
		count := func(c *Client) error {
			_, err := c.Points().Count(context.Background(), "c", api.CountRequest{})
			return err
		}
		create := func(c *Client) error {
			return c.Collections().Create(context.Background(), "c", api.DefaultCollectionConfig(2, api.Cosine))
		}
		search := func(touch bool) func(*Client) error {
			return func(c *Client) error {
				_, err := c.Memories().Search(context.Background(), "c", api.MemoryQuery{Text: "x", Limit: 1, Touch: touch})
				return err
			}
		}
		// complete is a change without an idempotency key that is safe to repeat.
		complete := func(c *Client) error {
			_, err := c.Tasks().CallOne(context.Background(), api.TaskCall{Kind: api.CallComplete})
			return err
		}
		type reply = func() (*http.Response, error)
		says := func(status int, body string, header ...string) reply {
			return func() (*http.Response, error) { return response(status, body, header...), nil }
		}
		fails := func(err error) reply { return func() (*http.Response, error) { return nil, err } }
		ok := says(200, `{"result":{"operation_id":7,"status":"completed","count":1}}`)
		cut := fails(io.ErrUnexpectedEOF)
		down := fails(errRefused)

		f := func(name string, call func(*Client) error, wantAsked string, most time.Duration, wantStatus int, wantUnknown bool, replies ...reply) {
			t.Helper()
			asked, keys := "", map[string]bool{}
			c := newClusterClient(t, Options{Attempts: 7},
				func(server string, r *http.Request) (*http.Response, error) {
					asked += server
					keys[r.Header.Get("Idempotency-Key")] = true
					return replies[min(len(asked), len(replies))-1]()
				})
			begin := time.Now()
			err := call(c)
			if failed := wantStatus != 200; (err != nil) != failed || failed && StatusOf(err) != wantStatus {
				t.Errorf("%s: %v, want status %d", name, err, wantStatus)
			}
			if errors.Is(err, ErrOutcomeUnknown) != wantUnknown {
				t.Errorf("%s: %v, want the outcome unknown: %t", name, err, wantUnknown)
			}
			if asked != wantAsked || len(keys) != 1 {
				t.Errorf("%s: asked %s under %d keys, want %s under 1", name, asked, len(keys), wantAsked)
			}
			if took := time.Since(begin); took > most {
				t.Errorf("%s: took %v, at most %v is right", name, took, most)
			}
		}
		const hop = 2 * hopBackoff
		f("first", upsert, "a", 0, 200, false, ok)
		f("down", upsert, "ab", hop, 200, false, down, ok)
		f("down twice", upsert, "abc", hop, 200, false, down, down, ok)
		f("all down", upsert, "abcabca", time.Second, 0, false, down)
		f("cut", upsert, "ab", hop, 200, false, cut, ok)
		f("all cut", upsert, "abcabca", time.Second, 0, true, cut)
		f("cut, then refused", upsert, "ab", hop, 404, true, cut, says(404, noCode))
		f("all without a leader", upsert, "abcabca", time.Second, 503, false, says(503, notLeader, "Retry-After", "30"))
		f("a leader at last", upsert, "abca", time.Second, 200, false, says(503, notLeader, "Retry-After", "30"),
			says(503, notLeader), down, ok)
		f("shutting down", upsert, "ab", hop, 200, false, says(503, noCode, "Retry-After", "30"), ok)
		f("overloaded", upsert, "ab", hop, 200, false, says(429, noCode, "Retry-After", "30"), ok)
		f("all overloaded", upsert, "abca", 4*time.Second, 200, false, says(429, noCode), says(429, noCode),
			says(429, noCode, "Retry-After", "3"), ok)
		f("cut off from the others", upsert, "ab", hop, 200, false, says(408, noCode), ok)
		f("a full queue is full elsewhere", upsert, "aa", 3*time.Second, 200, false,
			says(429, `{"status":{"error":"full","code":"queue_full","retry_after_ms":3000}}`), ok)
		f("a bad request", upsert, "a", 0, 400, false, says(400, noCode))
		f("an internal error", upsert, "a", 0, 500, true, says(500, noCode))

		f("a read, cut", count, "ab", hop, 200, false, cut, ok)
		f("a read, all cut", count, "abcabca", time.Second, 0, false, cut)
		f("a read, slow", count, "ab", hop, 200, false, says(408, noCode), ok)

		f("once, down", create, "ab", hop, 200, false, down, ok)
		f("once, without a leader", create, "ab", hop, 200, false, says(503, notLeader), ok)
		f("once, overloaded", create, "ab", hop, 200, false, says(429, noCode), ok)
		f("once, cut", create, "a", 0, 0, true, cut)
		f("once, shutting down", create, "a", 0, 503, true, says(503, noCode))
		f("once, slow", create, "a", 0, 408, true, says(408, noCode))
		f("once, taken", create, "a", 0, 409, false, says(409, noCode))

		f("a search for memories, cut", search(false), "ab", hop, 200, false, cut, ok)
		f("a search that counts uses, cut", search(true), "a", 0, 0, true, cut)

		f("a call of a task, cut", complete, "ab", hop, 200, false, cut, ok)
		f("a call of a task, cut, and then its lease is lost", complete, "ab", hop, 409, true, cut, says(409, noCode))
	})
}

// TestFailoverLastsAsLongAsTheContext checks that the client keeps trying several servers until the
// context ends, with limited pauses.
func TestFailoverLastsAsLongAsTheContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const timeout = 10 * time.Minute
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		defer cancel()
		asked := 0
		c := newClusterClient(t, Options{}, func(string, *http.Request) (*http.Response, error) {
			asked++
			return nil, errRefused
		})
		begin := time.Now()
		_, err := c.Points().Count(ctx, "c", api.CountRequest{})
		if !errors.Is(err, context.DeadlineExceeded) || !errors.As(err, new(*net.OpError)) {
			t.Errorf("%v, want the deadline and the last failure", err)
		}
		if took := time.Since(begin); took != timeout {
			t.Errorf("returned after %v", took)
		}
		if rounds := asked / 3; rounds < int(timeout/(backoff.Max+2*hopBackoff)) ||
			rounds > int(timeout/(backoff.Max/2))+10 {
			t.Errorf("asked %d times in %v", asked, timeout)
		}
	})
}

// TestStaysWithTheServerThatAnswers checks that the client does not return to a failed server, even
// if many concurrent requests failed there.
func TestStaysWithTheServerThatAnswers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		asked := map[string]int{}
		c := newClusterClient(t, Options{}, func(server string, _ *http.Request) (*http.Response, error) {
			mu.Lock()
			asked[server]++
			mu.Unlock()
			time.Sleep(time.Millisecond) // all requests are sent before the first one fails
			if server == "a" {
				return nil, errRefused
			}
			return response(200, `{"result":{"count":1}}`), nil
		})
		var all sync.WaitGroup
		for range 50 {
			all.Go(func() {
				for range 3 {
					if _, err := c.Points().Count(context.Background(), "c", api.CountRequest{}); err != nil {
						t.Error(err)
					}
				}
			})
		}
		all.Wait()
		if asked["a"] != 50 || asked["b"] != 150 || asked["c"] != 0 {
			t.Errorf("asked %v times", asked)
		}
	})
}

// TestHangingServer checks that the client leaves a server that shows no sign of life, but not one
// that is only slow.
func TestHangingServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const slow = time.Minute
		f := func(name string, alive bool, wantAsked string, wantTook time.Duration) {
			t.Helper()
			asked, lives := "", 0
			c := newClusterClient(t, Options{}, func(server string, r *http.Request) (*http.Response, error) {
				if r.URL.Path == "/livez" {
					if lives++; alive || lives == 1 {
						return response(503, "full"), nil
					}
					<-r.Context().Done()
					return nil, r.Context().Err()
				}
				asked += server
				if server == "a" {
					select {
					case <-r.Context().Done():
						return nil, r.Context().Err()
					case <-time.After(slow):
					}
				}
				return response(200, `{"result":{"count":1}}`), nil
			})
			begin := time.Now()
			if _, err := c.Points().Count(context.Background(), "c", api.CountRequest{}); err != nil {
				t.Errorf("%s: %v", name, err)
			}
			if took := time.Since(begin); asked != wantAsked || took < wantTook || took > wantTook+hopBackoff {
				t.Errorf("%s: asked %s for %v, want %s for %v", name, asked, took, wantAsked, wantTook)
			}
		}
		f("slow", true, "a", slow)
		f("hangs after its first sign of life", false, "ab", 2*hangsAfter+lifeSignWithin)

		c := newClusterClient(t, Options{Attempts: 1}, func(server string, r *http.Request) (*http.Response, error) {
			if server != "a" {
				return response(200, updated), nil
			}
			<-r.Context().Done()
			return nil, r.Context().Err()
		})
		if err := c.Tasks().Events(context.Background(), api.EventSource{}, nil); !errors.Is(err, errHangs) {
			t.Errorf("events of a server that hangs: %v", err)
		}
		c.servers.current.Store(0)
		_, err := c.Points().Write(context.Background(), "c", api.Upsert(), api.WriteOptions{})
		if !errors.Is(err, ErrOutcomeUnknown) || !errors.Is(err, errHangs) {
			t.Errorf("a write at a server that hangs: %v", err)
		}
		if _, err := c.Points().Write(context.Background(), "c", api.Upsert(), api.WriteOptions{}); err != nil {
			t.Errorf("the next write, which goes elsewhere: %v", err)
		}
	})
}

// TestSession checks that each request has the highest session number received so far, and that
// answers without a number are ignored.
func TestSession(t *testing.T) {
	var sent []string
	replies := []string{"7", "5", "", "x", "9", "18446744073709551615"}
	c := newClusterClient(t, Options{}, func(_ string, r *http.Request) (*http.Response, error) {
		sent = append(sent, r.Header.Get(sessionHeader))
		status := 200
		if len(sent) == 5 {
			status = 404 // error answers have a session number, too
		}
		return response(status, `{"result":{"count":1}}`, sessionHeader, replies[len(sent)-1]), nil
	})
	for range replies {
		_, _ = c.Points().Count(t.Context(), "c", api.CountRequest{})
	}
	if want := []string{"", "7", "7", "7", "7", "9"}; !slices.Equal(sent, want) {
		t.Errorf("sent %q, want %q", sent, want)
	}
	if got := c.session.Load().Index; got != 1<<64-1 {
		t.Errorf("at the end the session is %d", got)
	}
}

// register is a simulated cluster for this test. Its servers fail in many ways, but share one log
// of values and the idempotency keys of writes.
type register struct {
	mu     sync.Mutex // guards the fields below
	random *rand.Rand
	log    []string          // values in the order of their writes
	done   map[string]uint64 // by idempotency key: length of the log after the write
	known  map[string]uint64 // by server: how much of the log it has
}

// serve answers a request to a server. About half of the requests fail.
func (g *register) serve(server string, w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		panic(http.ErrAbortHandler)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	refuse := func(status int, text string) {
		w.Header().Set("Retry-After", "1")
		w.WriteHeader(status)
		_, _ = io.WriteString(w, text)
	}
	switch g.random.IntN(12) {
	case 0:
		panic(http.ErrAbortHandler) // before the request takes effect
	case 1:
		refuse(503, notLeader)
		return
	case 2:
		refuse(429, noCode)
		return
	case 3:
		refuse(408, noCode)
		return
	case 4:
		g.write(r, body)
		panic(http.ErrAbortHandler) // after it has taken effect
	case 5:
		g.write(r, body)
		refuse(503, noCode)
		return
	}
	session, _ := strconv.ParseUint(r.Header.Get(sessionHeader), 10, 64)
	at := max(session, g.known[server]) // a server that is behind the client's session first catches up
	if r.Method == http.MethodPut {
		at = max(at, g.write(r, body))
	}
	g.known[server] = at
	w.Header().Set(sessionHeader, strconv.FormatUint(at, 10))
	fmt.Fprintf(w, `{"result":{"operation_id":%d,"status":"completed","count":%d}}`, at, at)
}

// write applies a write, unless it was already applied with the same key.
func (g *register) write(r *http.Request, body []byte) uint64 {
	if r.Method != http.MethodPut {
		return 0
	}
	key := r.Header.Get("Idempotency-Key")
	if _, ok := g.done[key]; !ok {
		g.log = append(g.log, string(body))
		g.done[key] = uint64(len(g.log))
	}
	return g.done[key]
}

// TestClusterThatFails writes and reads through servers that fail in many ways. Each write must
// take effect once, and no read may return an older state than a previous one.
func TestClusterThatFails(t *testing.T) {
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	g := &register{random: rand.New(rand.NewPCG(seed, 0)), done: map[string]uint64{}, known: map[string]uint64{}}
	var addresses []string
	for i := range 3 {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { g.serve(strconv.Itoa(i), w, r) }))
		defer server.Close()
		addresses = append(addresses, server.URL)
	}
	addresses = append(addresses, "http://"+testutil.Address(t)) // nothing listens there

	const writers, writes = 4, 12
	var all sync.WaitGroup
	for w := range writers {
		all.Go(func() {
			c, err := New(addresses[w%len(addresses)], Options{Servers: addresses})
			if err != nil {
				t.Error(err)
				return
			}
			read := 0
			for i := range writes {
				p := api.Point{ID: api.NumberID(uint64(w*writes + i)), Vectors: api.Unnamed([]float32{1})}
				u, err := c.Points().Write(t.Context(), "c", api.Upsert(p), api.WriteOptions{})
				if err != nil {
					t.Errorf("write: %v", err)
					return
				}
				n, err := c.Points().Count(t.Context(), "c", api.CountRequest{})
				if err != nil {
					t.Errorf("read: %v", err)
				}
				if n < read || n < int(u[0].OperationID) {
					t.Errorf("read %d after %d was read and %d was written", n, read, u[0].OperationID)
				}
				read = n
			}
		})
	}
	all.Wait()
	times := map[uint64]int{}
	for _, entry := range g.log {
		var body struct {
			Points []struct {
				ID uint64 `json:"id"`
			} `json:"points"`
		}
		if err := json.Unmarshal([]byte(entry), &body); err != nil {
			t.Fatal(err)
		}
		times[body.Points[0].ID]++
	}
	if len(times) != writers*writes || len(g.log) != len(times) {
		t.Errorf("%d writes took effect %d times: %v", writers*writes, len(g.log), slices.Sorted(maps.Values(times)))
	}
}

func TestNewRefusesServers(t *testing.T) {
	if _, err := New("http://a", Options{Servers: []string{"http://b", "c:1"}}); err == nil {
		t.Error("a server's URL without a scheme was taken")
	}
	if _, err := New("http://a", Options{Attempts: -1}); err == nil {
		t.Error("a negative number of attempts was taken")
	}
}
