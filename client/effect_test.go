package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
)

// checkEffect checks that all ways to ask for the effect of an error agree.
func checkEffect(t *testing.T, name string, err error, want api.Effect) {
	t.Helper()
	refusal, refused := errors.AsType[*Error](err)
	switch {
	case err == nil:
		t.Errorf("%s: got no error", name)
	case api.EffectOf(err) != want:
		t.Errorf("%s: %v has the effect %s, want %s", name, err, api.EffectOf(err), want)
	case errors.Is(err, ErrOutcomeUnknown) != (want == api.EffectUnknown):
		t.Errorf("%s: ErrOutcomeUnknown contradicts the effect %s of %v", name, want, err)
	case refused && refusal.Effect != want:
		t.Errorf("%s: the *Error of %v has the effect %s, want %s", name, err, refusal.Effect, want)
	}
}

type answer = func() (*http.Response, error)

func refusesWith(status int, effect string) answer {
	return func() (*http.Response, error) {
		return response(status, fmt.Sprintf(`{"status":{"error":"no","effect":%q}}`, effect)), nil
	}
}

func responds(status int, body string) answer {
	return func() (*http.Response, error) { return response(status, body), nil }
}

func breaksWith(err error) answer { return func() (*http.Response, error) { return nil, err } }

func TestEffectOfACall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		f := func(name string, call func(*Client) error, want api.Effect, wantSent int, answers ...answer) {
			t.Helper()
			sent := 0
			c := newTestClient(t, Options{Attempts: 2}, func(*http.Request) (*http.Response, error) {
				sent++
				return answers[min(sent, len(answers))-1]()
			})
			checkEffect(t, name, call(c), want)
			if sent != wantSent {
				t.Errorf("%s: got %d requests, want %d", name, sent, wantSent)
			}
		}
		put := func(c *Client) error { return testutil.ErrOf(c.States().Put(ctx, "k", nil, api.StateWrite{})) }
		once := func(c *Client) error { return testutil.ErrOf(c.Tasks().RedriveAll(ctx, "q")) }
		read := func(c *Client) error { return testutil.ErrOf(c.Tasks().Count(ctx, api.TaskScroll{})) }
		post := func(c *Client) error { return c.Do(ctx, http.MethodPost, "/any", nil, nil) }
		purge := func(c *Client) error { return c.Purge(ctx) }
		backup := func(c *Client) error { return c.Backup(ctx, io.Discard) }
		upload := func(c *Client) error {
			return c.Snapshots().Upload(ctx, "c", strings.NewReader("x"), api.RecoverOptions{})
		}
		invalid := func(c *Client) error {
			point := api.Point{Vectors: api.Unnamed([]float32{float32(math.NaN())})}
			return testutil.ErrOf(c.Points().Write(ctx, "c", api.Upsert(point), api.WriteOptions{}))
		}
		const none, unknown = api.EffectNone, api.EffectUnknown
		cut, down := breaksWith(io.ErrUnexpectedEOF), breaksWith(errRefused)

		f("a refusal after a part", put, unknown, 1, refusesWith(400, "unknown"))
		f("a full disk", put, none, 1, refusesWith(507, "none"))
		f("no field", put, unknown, 1, responds(507, noCode))
		f("a proxy", put, unknown, 2, responds(502, "<html>"))
		f("a wrong key", put, none, 1, responds(401, "no key"))
		f("no connection", put, none, 2, down)
		f("cut, then no connection", put, unknown, 2, cut, down)
		f("cut, then refused", put, unknown, 2, cut, refusesWith(429, "none"))
		f("a garbled success", put, unknown, 1, responds(200, "{"))
		f("once, timed out without effect", once, none, 2, refusesWith(408, "none"))
		f("once, overloaded after a part", once, unknown, 1, refusesWith(429, "unknown"))
		f("a read, cut", read, none, 2, cut)
		f("a read, failed", read, none, 1, refusesWith(500, "unknown"))
		f("a read, garbled", read, none, 1, responds(200, "{"))
		f("any POST", post, unknown, 2, cut)
		f("a purge that has begun", purge, unknown, 2, responds(200, `{"result":{"requested_at":"2026-01-01T00:00:00Z"}}`),
			refusesWith(403, "none"))
		f("a backup", backup, none, 1, responds(502, "<html>"))
		f("an upload, cut", upload, unknown, 1, cut)
		f("an upload, no connection", upload, none, 1, down)
		f("invalid", invalid, none, 0)
	})
}

// TestEffectOfHiddenRepetition has net/http repeat a write whose connection breaks.
func TestEffectOfHiddenRepetition(t *testing.T) {
	var writes atomic.Int32
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.Method == http.MethodGet:
		case writes.Add(1) == 1:
			_, _ = io.Copy(io.Discard, r.Body)
			panic(http.ErrAbortHandler)
		default:
			http.Error(w, `{"status":{"error":"no","effect":"none"}}`, http.StatusBadRequest)
		}
	}))
	defer server.Close()
	c, err := New(server.URL, Options{Attempts: 1})
	testutil.Must(t, err)

	testutil.Must(t, c.Ready(t.Context())) // net/http repeats only on a connection that it has used before
	checkEffect(t, "repeated", c.Do(t.Context(), http.MethodPut, "/any", []byte("{}"), nil), api.EffectUnknown)
}

func TestEffectWhileConnecting(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	hangs := func(context.Context, string, string) (net.Conn, error) {
		cancel()
		<-t.Context().Done()
		return nil, io.EOF
	}
	c, err := New("http://server.test", Options{HTTPClient: &http.Client{Transport: &http.Transport{DialContext: hangs}}})
	testutil.Must(t, err)

	checkEffect(t, "cancelled", testutil.ErrOf(c.Tasks().RedriveAll(ctx, "q")), api.EffectNone)
}
