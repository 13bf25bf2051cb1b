package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/rest"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/internal/wire"
)

const (
	never     = 1000 * time.Hour
	anyResult = `{"result":{}}`
	proxyPage = "<html>no server</html>"
)

// after answers a request after a while, unless the client gives up before.
func after(d time.Duration, r *http.Request, body string) (*http.Response, error) {
	select {
	case <-time.After(d):
		return response(http.StatusOK, body), nil
	case <-r.Context().Done():
		return nil, r.Context().Err()
	}
}

// heartbeat is a request that is safe to repeat.
func heartbeat(c *Client) error {
	return testutil.ErrOf(c.Tasks().CallOne(context.Background(), api.TaskCall{Kind: api.CallHeartbeat}))
}

// removal is a request that is not safe to repeat.
func removal(c *Client) error { return c.Agents().Remove(context.Background(), "a") }

func TestAbsentServerAtOneAddress(t *testing.T) {
	f := func(call func(*Client) error, status int, outage time.Duration, wantOK bool) (sent int, err error) {
		t.Helper()
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			err = call(newTestClient(t, Options{}, func(*http.Request) (*http.Response, error) {
				sent++
				if time.Since(began) < outage {
					return response(status, proxyPage), nil
				}
				return response(http.StatusOK, anyResult), nil
			}))

			if took := time.Since(began); took > min(outage, DefaultOutage)+backoff.Max {
				t.Errorf("%d for %v: returned after %v", status, outage, took)
			}
		})
		if (err == nil) != wantOK {
			t.Errorf("%d for %v: got the error %v, want success: %t", status, outage, err, wantOK)
		}
		return sent, err
	}

	for _, status := range []int{408, 502, 503, 504} {
		_, _ = f(heartbeat, status, DefaultOutage-time.Second, true)

		_, err := f(heartbeat, status, never, false)
		if kind := api.KindOf(err); kind != api.KindClosed && kind != api.KindTimeout {
			t.Errorf("%d has the kind %v, want a temporary one", status, kind)
		}

		isTimeout := status == 408 || status == 504
		unknown := func(c *Client) error { return c.Do(context.Background(), http.MethodDelete, "/x", nil, nil) }
		_, _ = f(unknown, status, time.Second, !isTimeout)

		if sent, err := f(removal, status, time.Second, false); sent != 1 || !errors.Is(err, ErrOutcomeUnknown) {
			t.Errorf("%d: got %d removals and %v, want 1 and an unknown outcome", status, sent, err)
		}
	}
}

// TestAbsentServerCostsTheConnection has a load balancer that keeps each connection at one node.
func TestAbsentServerCostsTheConnection(t *testing.T) {
	type nodeKey struct{}
	var nodes atomic.Int64
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Context().Value(nodeKey{}) == int64(1) {
			w.WriteHeader(http.StatusRequestTimeout)
		}
		fmt.Fprint(w, anyResult)
	}))
	server.Config.ConnContext = func(ctx context.Context, _ net.Conn) context.Context {
		return context.WithValue(ctx, nodeKey{}, nodes.Add(1))
	}
	server.Start()
	defer server.Close()

	c, err := New(server.URL, Options{Attempts: 2})
	testutil.Must(t, err)
	testutil.Must(t, heartbeat(c))
}

func TestLateResponses(t *testing.T) {
	const s = time.Second

	// takes says how long the server needs for each request; the last value also holds for later ones.
	// want is how long the client waits for each.
	f := func(name string, o Options, call func(*Client) error, takes []time.Duration, want ...time.Duration) {
		t.Helper()
		synctest.Test(t, func(t *testing.T) {
			var got []time.Duration
			err := call(newTestClient(t, o, func(r *http.Request) (*http.Response, error) {
				defer func(began time.Time) { got = append(got, time.Since(began).Round(s)) }(time.Now())
				return after(takes[min(len(got), len(takes)-1)], r, anyResult)
			}))
			if err != nil || !slices.Equal(got, want) {
				t.Errorf("%s: waited for %v with the error %v, want %v", name, got, err, want)
			}
		})
	}
	takes := func(d ...time.Duration) []time.Duration { return d }
	twice := func(c *Client) error { return errors.Join(heartbeat(c), heartbeat(c)) }
	thrice := func(c *Client) error { return errors.Join(twice(c), heartbeat(c)) }

	f("dead", Options{}, heartbeat, takes(never, 0), 4*s, 0)
	f("slow", Options{}, heartbeat, takes(30*s), 4*s, 12*s, 30*s)
	f("very slow", Options{}, heartbeat, takes(time.Hour), 4*s, 12*s, 36*s, 108*s, time.Hour)
	f("the last attempt", Options{Attempts: 2}, heartbeat, takes(30*s), 4*s, 30*s)
	f("not safe to repeat", Options{}, removal, takes(30*s), 30*s)
	f("overloaded", Options{}, twice, takes(6*s), 4*s, 6*s, 6*s)
	f("no longer overloaded", Options{}, thrice, takes(6*s, 6*s, 0, never, 0), 4*s, 6*s, 0, 4*s, 0)

	f("a large request", Options{}, func(c *Client) error {
		return c.ask(context.Background(), "/x", strings.Repeat("x", 10*linkBytesPerSecond), nil)
	}, takes(never, 0), 14*s, 0)
	f("an unknown change", Options{}, func(c *Client) error {
		return c.Do(context.Background(), http.MethodDelete, "/x", nil, nil)
	}, takes(30*s), 30*s)
	f("a long poll", Options{}, func(c *Client) error {
		return testutil.ErrOf(c.Tasks().Result(context.Background(), api.TaskID{1}, 7*s))
	}, takes(never, 5*s), 9*s, 5*s)
}

// stalling returns a body that stops after some text, until the client gives up.
func stalling(r *http.Request, text string) *http.Response {
	end, w := io.Pipe()
	context.AfterFunc(r.Context(), func() { w.CloseWithError(r.Context().Err()) })
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(io.MultiReader(strings.NewReader(text), end))}
}

func TestResponseThatStops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sent := 0
		testutil.Must(t, heartbeat(newTestClient(t, Options{}, func(r *http.Request) (*http.Response, error) {
			if sent++; sent == 1 {
				return stalling(r, `{"res`), nil
			}
			return response(http.StatusOK, anyResult), nil
		})))
	})
}

func TestStreamsMoveOn(t *testing.T) {
	const first = "data: {\"id\":1}\n\n"
	f := func(name string, within time.Duration, second roundTripper) {
		t.Helper()
		synctest.Test(t, func(t *testing.T) {
			var asked []string
			c := newTestClient(t, Options{}, func(r *http.Request) (*http.Response, error) {
				switch asked = append(asked, r.Header.Get("Last-Event-ID")); len(asked) {
				case 1:
					return response(http.StatusOK, first), nil
				case 2:
					return second(r)
				}
				return response(http.StatusOK, `data: {"id":2,"type":"end"}`+"\n\n"), nil
			})

			began := time.Now()
			err := c.Tasks().Stream(t.Context(), api.TaskID{1}, 0, func(api.StreamEvent) error { return nil })
			if want := []string{"", "1", "1"}; err != nil || !slices.Equal(asked, want) {
				t.Errorf("%s: asked after %q with the error %v, want %q", name, asked, err, want)
			}
			if took := time.Since(began); took > within+time.Second {
				t.Errorf("%s: took %v, want %v", name, took, within)
			}
		})
	}
	says := func(status int, body string) roundTripper {
		return func(*http.Request) (*http.Response, error) { return response(status, body), nil }
	}

	f("refused by a proxy", 0, says(502, proxyPage))
	f("refused by a node", 0, says(503, notLeader))
	f("ended", 0, says(200, ""))
	f("ended with an error", 0, says(200, "event: error\ndata: {\"error\":\""+rest.PrefixUnavailable+"cut off\"}\n\n"))
	f("no response", streamSilenceMax, func(r *http.Request) (*http.Response, error) { return after(never, r, "") })
	f("silent", streamSilenceMax, func(r *http.Request) (*http.Response, error) { return stalling(r, ": hello\n\n"), nil })
}

func TestSlowReaderKeepsItsStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestClient(t, Options{Attempts: 1}, func(r *http.Request) (*http.Response, error) {
			t.Cleanup(func() {
				if cause := context.Cause(r.Context()); errors.Is(cause, errSilent) {
					t.Errorf("the stream has ended with %v", cause)
				}
			})
			return response(http.StatusOK, `data: {"id":1,"type":"end"}`+"\n\n"), nil
		})
		testutil.Must(t, c.Tasks().Stream(t.Context(), api.TaskID{1}, 0, func(api.StreamEvent) error {
			time.Sleep(2 * streamSilenceMax)
			return nil
		}))
	})
}

// TestLastEventsOfATask has a task that ends after its node has ended the stream.
func TestLastEventsOfATask(t *testing.T) {
	c := newTestClient(t, Options{}, func(r *http.Request) (*http.Response, error) {
		switch {
		case !strings.HasSuffix(r.URL.Path, "/events"):
			return response(http.StatusOK, `{"result":{"status":"completed"}}`), nil
		case r.Header.Get("Last-Event-ID") == "":
			return response(http.StatusOK, `data: {"id":1,"status":"running"}`+"\n\n"), nil
		}
		return response(http.StatusOK, `data: {"id":2,"status":"completed"}`+"\n\n"), nil
	})

	var last api.TaskStatus
	testutil.Must(t, c.Tasks().Events(t.Context(), api.EventSource{Task: api.TaskID{1}}, func(e api.TaskEvent) error {
		last = e.Status
		return nil
	}))
	if last != api.TaskCompleted {
		t.Errorf("the last event has the status %q, want completed", last)
	}
}

// TestLeaseConfirms has a server that ends a poll without tasks when one arrives.
func TestLeaseConfirms(t *testing.T) {
	f := func(arrives time.Duration, wantTasks int, wantWaits ...int64) {
		t.Helper()
		synctest.Test(t, func(t *testing.T) {
			var waits []int64
			began := time.Now()
			c := newTestClient(t, Options{}, func(r *http.Request) (*http.Response, error) {
				body, _ := io.ReadAll(r.Body)
				var l api.LeaseRequest
				if err := rest.Unmarshal(body, &l); err != nil || r.Header.Get(wire.ConfirmHeader) != "true" {
					t.Errorf("got %s with the headers %v, want a confirmation", body, r.Header)
				}
				waits = append(waits, l.WaitMS)

				if left := arrives - time.Since(began); left > 0 {
					return after(min(left, time.Duration(l.WaitMS)*time.Millisecond), r, anyResult)
				}
				return response(http.StatusOK, `{"result":{"tasks":[{}]}}`), nil
			})

			tasks, err := c.Tasks().Lease(t.Context(), api.LeaseRequest{AgentID: "a", WaitMS: 8_000})
			if err != nil || len(tasks) != wantTasks || !slices.Equal(waits, wantWaits) {
				t.Errorf("got %d tasks after waits of %v and the error %v, want %d after %v",
					len(tasks), waits, err, wantTasks, wantWaits)
			}
		})
	}
	f(never, 0, 5_000, 3_000)
	f(6*time.Second, 1, 5_000, 3_000, 2_000)
}

// TestSilentFrames checks how long a TCP client keeps a connection on which it awaits a response.
func TestSilentFrames(t *testing.T) {
	f := func(name string, requestBytes int, server func(net.Conn), want time.Duration) {
		t.Helper()
		synctest.Test(t, func(t *testing.T) {
			ours, theirs := net.Pipe()
			go func() { _, _ = io.Copy(io.Discard, theirs) }()
			go server(theirs)

			c := &TCP{requests: map[uint64]*tcpRequest{}}
			m := &wire.Search{Using: strings.Repeat("x", requestBytes)}
			start := func(t transport, done func([]api.Hit, error)) { t.search(m, done) }
			testutil.Must(t, send(c, false, start, func([]api.Hit, bool, error) {}))

			began := time.Now()
			c.serve(newFrameTransport(ours, false))
			if got := time.Since(began); got < want || got > want+2*tcpWatchEvery {
				t.Errorf("%s: the connection has ended after %v, want %v", name, got, want)
			}
		})
	}
	silent := func(net.Conn) {}
	trickles := func(conn net.Conn) {
		frame, _ := wire.AppendFrame(nil, wire.FrameResult, 0, 0, &wire.Hello{Client: strings.Repeat("x", 100)})
		for i := range 60 {
			time.Sleep(time.Second)
			_, _ = conn.Write(frame[i : i+1])
		}
	}

	f("silent", 0, silent, 4*time.Second)
	f("a large request", 10*linkBytesPerSecond, silent, 14*time.Second)
	f("a large response", 0, trickles, 64*time.Second)
}

func TestHelloHasRoomForTheAgents(t *testing.T) {
	for _, nameBytes := range []int{4, 200} {
		c := &TCP{options: TCPOptions{APIKey: strings.Repeat("k", 4<<10)}}
		for i := range 2 * tcpAgentsMax {
			c.noteAgent(fmt.Sprintf("%0*d", nameBytes, i))
			c.noteAgent("busy")
		}

		hello, err := (&wire.Hello{APIKey: c.options.APIKey, Agents: c.agents}).MarshalMsg(nil)
		testutil.Must(t, err)
		if len(hello) > 16<<10 || len(c.agents) > tcpAgentsMax || !slices.Contains(c.agents, "busy") {
			t.Errorf("got %d agents in %d bytes, want few enough, and the busy one", len(c.agents), len(hello))
		}
	}
}

// TestServerLearnsWhenClientGivesUp checks that a slow write without a key gets more time with each
// attempt, also if the server ends the attempts.
func TestServerLearnsWhenClientGivesUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const needed = 10 * time.Second
		var limits []string
		c := newTestClient(t, Options{}, func(r *http.Request) (*http.Response, error) {
			limit, err := time.ParseDuration(r.Header.Get(wire.AbandonHeader) + "ms")
			testutil.Must(t, err)
			limits = append(limits, limit.Round(time.Second).String())
			if limit >= needed {
				return after(needed, r, anyResult)
			}
			time.Sleep(limit - time.Millisecond)
			return response(http.StatusRequestTimeout, proxyPage), nil
		})

		testutil.Must(t, testutil.ErrOf(c.States().Put(t.Context(), "k", []byte("v"), api.StateWrite{})))
		if want := []string{"4s", "12s"}; !slices.Equal(limits, want) {
			t.Errorf("the attempts had the limits %v, want %v", limits, want)
		}
	})
}

func TestRememberWaitsForFacts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sent := 0
		c := newTestClient(t, Options{}, func(r *http.Request) (*http.Response, error) {
			sent++
			return after(15*time.Second, r, anyResult)
		})

		said := api.Conversation{Messages: []api.Message{{Role: "user", Content: "hello"}}, WaitMS: 20_000}
		testutil.Must(t, testutil.ErrOf(c.Memories().Remember(t.Context(), "", said)))
		if sent != 1 {
			t.Errorf("the request was sent %d times, want once", sent)
		}
	})
}
