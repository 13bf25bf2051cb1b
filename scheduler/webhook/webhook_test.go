package webhook

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	standardwebhooks "github.com/standard-webhooks/standard-webhooks/libraries/go"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/backend"
)

// server is a Store and Tasks in memory. Its Manager can be replaced, like after a restart.
type server struct {
	mu      sync.Mutex // guards the fields below
	manager *Manager
	states  map[string]api.State
	tasks   map[api.TaskID]api.Task
	last    uint64
	gone    bool // the queue "deleted" was deleted
}

func newServer() *server {
	return &server{states: map[string]api.State{}, tasks: map[api.TaskID]api.Task{}}
}

func (s *server) Now() api.Timestamp { return api.Timestamp(time.Now().UnixMilli()) }

func (s *server) PutReserved(_ context.Context, key string, value []byte, w api.StateWrite) (api.State, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if w.IfVersion != nil && *w.IfVersion != s.states[key].Version {
		return api.State{}, api.Refuse(api.KindConflict, api.CodeVersionConflict, "another version")
	}
	s.last++
	s.states[key] = api.State{Key: key, Version: s.last, Value: value}
	s.manager.Follow(key, s.last, value)
	return s.states[key], nil
}

func (s *server) DeleteReserved(_ context.Context, key string, _ *uint64) (bool, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, ok := s.states[key]
	delete(s.states, key)
	s.manager.Follow(key, 0, nil)
	return ok, nil
}

func (s *server) Tasks() backend.Tasks   { return serverTasks{server: s} }
func (s *server) Queues() backend.Queues { return serverQueues{server: s} }

type (
	serverTasks struct {
		backend.Tasks // nil
		*server
	}
	serverQueues struct {
		backend.Queues // nil
		*server
	}
)

func (s serverTasks) Get(_ context.Context, id api.TaskID) (api.Task, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if t, ok := s.tasks[id]; ok {
		return t, nil
	}
	return api.Task{}, api.Refuse(api.KindNotFound, api.CodeTaskNotFound, "no task")
}

func (s serverQueues) Get(_ context.Context, name string) (info api.QueueInfo, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case name == "absent", name == "deleted" && s.gone:
		err = api.Refuse(api.KindNotFound, api.CodeQueueNotFound, "no queue")
	case name == "volatile":
		info.Config.Durability = api.InMemory
	}
	return info, err
}

func (s *server) EndedSince(ctx context.Context, queue string, since api.Timestamp, limit int,
	skip func(api.EndedTask) bool) (found []api.EndedTask, more bool, err error) {
	if _, err := s.Queues().Get(ctx, queue); err != nil {
		return nil, false, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, t := range s.tasks {
		if e := (api.EndedTask{ID: t.ID, At: t.UpdatedAt}); t.Queue == queue && t.UpdatedAt >= since && !skip(e) {
			found = append(found, e)
		}
	}
	slices.SortFunc(found, func(a, b api.EndedTask) int { return cmp.Compare(a.At, b.At) })
	return found[:min(limit, len(found))], len(found) > limit, nil
}

// end ends a new task of a queue.
func (s *server) end(queue string) api.TaskID {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.last++
	id := api.TaskID{byte(s.last), byte(s.last >> 8), byte(s.last >> 16)}
	s.tasks[id] = api.Task{ID: id, Queue: queue, Status: api.TaskCompleted, UpdatedAt: s.Now(), Result: json.RawMessage(`{"a":1}`)}
	s.manager.Ended(queue, api.EndedTask{ID: id, At: s.Now()})
	return id
}

// start starts a Manager that has the states of the server, and returns a function that stops it.
func (s *server) start(r *receiver) (stop func()) {
	all, _ := url.Parse("https://example.com/")
	k := NewManager(Options{Logger: slog.New(slog.DiscardHandler), Allowed: func(u *url.URL) bool { return u.Host == all.Host }})
	k.connect = func() http.RoundTripper { return r }
	s.mu.Lock()
	s.manager = k
	for key, st := range s.states {
		k.Follow(key, st.Version, st.Value)
	}
	s.mu.Unlock()
	k.Start(s, s)
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		k.Run(ctx)
		close(done)
	}()
	return func() {
		cancel()
		<-done
	}
}

// receiver accepts messages, unless respond returns something else.
type receiver struct {
	respond func(r *http.Request) (*http.Response, error) // nil, or returns nil: accepts

	mu       sync.Mutex // guards the fields below
	attempts int
	accepted map[string]int // by id
	tasks    map[api.TaskID]int
}

func answerWith(status int, header ...string) *http.Response {
	h := http.Header{}
	for i := 0; i < len(header); i += 2 {
		h.Set(header[i], header[i+1])
	}
	return &http.Response{StatusCode: status, Header: h, Body: io.NopCloser(strings.NewReader("an answer"))}
}

const (
	secret    = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"
	newSecret = "whsec_C2FVsBQIhrscChlQIMV+b5sSYspob7oDAAAA"
)

// RoundTrip implements http.RoundTripper.
func (r *receiver) RoundTrip(request *http.Request) (*http.Response, error) {
	body, err := io.ReadAll(request.Body)
	if err != nil {
		return nil, err
	}
	r.mu.Lock()
	r.attempts++
	r.mu.Unlock()
	if r.respond != nil {
		if response, err := r.respond(request); response != nil || err != nil {
			return response, err
		}
	}
	verifier, err := standardwebhooks.NewWebhook(secret)
	if err == nil {
		err = verifier.Verify(body, request.Header)
	}
	var e event
	if err == nil {
		err = json.Unmarshal(body, &e)
	}
	if err != nil {
		return answerWith(http.StatusUnauthorized), nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.accepted == nil {
		r.accepted, r.tasks = map[string]int{}, map[api.TaskID]int{}
	}
	r.accepted[request.Header.Get("webhook-id")]++
	r.tasks[e.Data.TaskID]++
	return answerWith(http.StatusNoContent), nil
}

// counts returns the numbers of attempts, of messages and of accepted repetitions.
func (r *receiver) counts() (attempts, messages, repeated int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for n := range maps.Values(r.accepted) {
		repeated += n - 1
	}
	return r.attempts, len(r.accepted), repeated
}

func put(t *testing.T, s *server, queue string) {
	t.Helper()
	w := api.Webhook{URL: "https://example.com/" + queue, Secrets: []string{secret}}
	if _, err := s.manager.Put(t.Context(), queue, w); err != nil {
		t.Fatal(err)
	}
}

// TestOutage ends tasks while the receiver is down. It gets few attempts then, and each message
// once it is back.
func TestOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var down sync.Map
		r := &receiver{respond: func(*http.Request) (*http.Response, error) {
			if _, is := down.Load("down"); is {
				return nil, errors.New("no route to host")
			}
			return nil, nil
		}}
		s := newServer()
		defer s.start(r)()
		s.end("q") // before there is a webhook
		time.Sleep(time.Second)
		put(t, s, "q")
		s.end("q")
		time.Sleep(time.Second)
		if _, n, _ := r.counts(); n != 1 {
			t.Fatalf("%d messages have arrived, want 1", n)
		}
		down.Store("down", true)
		for range 500 {
			s.end("q")
		}
		time.Sleep(20 * time.Minute)
		attempts, _, _ := r.counts()
		if attempts < 30 || attempts > 70 {
			t.Errorf("a receiver that is down gets %d attempts in 20 minutes", attempts)
		}
		info, err := s.manager.Info("q")
		if err != nil || info.Waiting != 500 || info.LastError != "no route to host" || info.LastErrorAt == 0 || info.LastDelivery == 0 {
			t.Errorf("got %+v, %v", info, err)
		}
		waited := func(want float64) {
			t.Helper()
			metrics := prometheus.NewRegistry()
			metrics.MustRegister(collector{s.manager})
			families, err := metrics.Gather()
			if err != nil {
				t.Fatal(err)
			}
			for _, f := range families {
				if got := f.GetMetric()[0].GetGauge().GetValue(); f.GetName() == "vectord_webhook_oldest_seconds" && got != want {
					t.Errorf("the oldest message has waited for %g s, want %g", got, want)
				}
			}
		}
		waited(1200)
		down.Clear()
		time.Sleep(probeMax + time.Second)
		if _, n, repeated := r.counts(); n != 501 || repeated != 0 {
			t.Errorf("%d messages have arrived, and %d repetitions, want 501 and 0", n, repeated)
		}
		waited(0)
	})
}

// TestRestarts replaces the Manager again and again while tasks end and some messages fail. Nothing
// is lost, and nothing is repeated after an orderly end.
func TestRestarts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fails := 0
		var mu sync.Mutex
		r := &receiver{respond: func(*http.Request) (*http.Response, error) {
			mu.Lock()
			defer mu.Unlock()
			if fails++; fails%3 == 0 {
				return answerWith(http.StatusInternalServerError), nil
			}
			return nil, nil
		}}
		s := newServer()
		stop := s.start(r)
		put(t, s, "q")
		for range 20 {
			for range 20 {
				s.end("q")
			}
			time.Sleep(10 * time.Millisecond)
			stop()
			s.end("q") // nobody leads
			stop = s.start(r)
		}
		time.Sleep(time.Hour)
		if _, n, repeated := r.counts(); n != 20*21 || repeated != 0 {
			t.Errorf("%d messages have arrived, and %d repetitions, want %d and 0", n, repeated, 20*21)
		}
		stop()
	})
}

// TestDeletedQueue deletes a queue while the receiver is down. The messages about its tasks must
// survive a restart, and then a crash.
func TestDeletedQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var up atomic.Bool
		r := &receiver{respond: func(*http.Request) (*http.Response, error) {
			if !up.Load() {
				return answerWith(http.StatusServiceUnavailable), nil
			}
			return nil, nil
		}}
		s := newServer()
		stop := s.start(r)
		put(t, s, "deleted")
		time.Sleep(time.Second)
		const tasks = savedMax + 5
		s.mu.Lock()
		s.gone = true
		s.mu.Unlock()
		for range tasks {
			s.end("deleted")
		}
		time.Sleep(time.Second)
		stop()
		stop = s.start(r)
		time.Sleep(time.Minute)
		s.mu.Lock()
		crashed := maps.Clone(s.states)
		s.mu.Unlock()
		stop()
		s.states = crashed
		up.Store(true)
		defer s.start(r)()
		time.Sleep(2 * time.Minute)
		if _, n, _ := r.counts(); n != tasks {
			t.Errorf("%d messages have arrived, want %d", n, tasks)
		}
	})
}

// TestOtherQueues lets the receiver of one queue hang. The receiver of another queue still gets its
// messages.
func TestOtherQueues(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &receiver{respond: func(request *http.Request) (*http.Response, error) {
			if request.URL.Path == "/hangs" {
				<-request.Context().Done()
				return nil, request.Context().Err()
			}
			return nil, nil
		}}
		s := newServer()
		defer s.start(r)()
		put(t, s, "hangs")
		put(t, s, "works")
		for range 100 {
			s.end("hangs")
		}
		for range 100 {
			s.end("works")
		}
		time.Sleep(time.Second)
		if _, n, _ := r.counts(); n != 100 {
			t.Errorf("%d messages have arrived, want 100", n)
		}
	})
}

// TestRetryAfter asks the server to wait for an hour.
func TestRetryAfter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		begin := time.Now()
		r := &receiver{respond: func(*http.Request) (*http.Response, error) {
			if time.Since(begin) < 30*time.Minute {
				return answerWith(http.StatusTooManyRequests, "Retry-After", "1800"), nil
			}
			return nil, nil
		}}
		s := newServer()
		defer s.start(r)()
		put(t, s, "q")
		s.end("q")
		time.Sleep(29 * time.Minute)
		if attempts, _, _ := r.counts(); attempts != 1 {
			t.Errorf("%d attempts, want 1", attempts)
		}
		s.end("q")
		time.Sleep(20 * time.Minute)
		if attempts, n, _ := r.counts(); attempts != 3 || n != 2 {
			t.Errorf("%d attempts and %d messages, want 3 and 2", attempts, n)
		}
	})
}

// TestRefusedMessage refuses one message for ever. The others arrive at once, and the server gives
// up in the end.
func TestRefusedMessage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer()
		var first atomic.Value
		r := &receiver{respond: func(request *http.Request) (*http.Response, error) {
			id := request.Header.Get("webhook-id")
			if first.CompareAndSwap(nil, id) || first.Load() == id {
				return answerWith(http.StatusUnprocessableEntity), nil
			}
			return nil, nil
		}}
		stop := s.start(r)
		put(t, s, "q")
		for n := range 10 {
			s.end("q")
			time.Sleep(time.Second)
			if _, got, _ := r.counts(); got != n {
				t.Fatalf("%d messages have arrived, want %d", got, n)
			}
		}
		stop()
		time.Sleep(ageMax)
		defer s.start(r)()
		time.Sleep(idleCheck + time.Second)
		if info, err := s.manager.Info("q"); err != nil || info.Waiting != 0 {
			t.Errorf("got %+v, %v", info, err)
		}
	})
}

// TestOwed refuses one message of three. Only that one stays owed, until the server gives up.
func TestOwed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer()
		var refused atomic.Value
		r := &receiver{respond: func(request *http.Request) (*http.Response, error) {
			if id := request.Header.Get("webhook-id"); refused.CompareAndSwap(nil, id) || refused.Load() == id {
				return answerWith(http.StatusUnprocessableEntity), nil
			}
			return nil, nil
		}}
		stop := s.start(r)
		var ended []api.EndedTask
		end := func() {
			ended = append(ended, api.EndedTask{ID: s.end("q"), At: s.Now()})
			time.Sleep(2 * saveInterval)
		}
		want := func(owed ...bool) {
			t.Helper()
			for i, task := range ended {
				if got := s.manager.Owed("q", task, s.Now()); got != owed[i] {
					t.Errorf("message %d is owed: %t, want %t", i+1, got, owed[i])
				}
			}
		}

		end() // before there is a webhook
		put(t, s, "q")
		end()
		end()
		end()
		stop()
		end() // nobody sends this one
		want(false, true, false, false, true)

		time.Sleep(ageMax)
		want(false, false, false, false, false)
	})
}

// TestQueuedAgain ends a task twice. Each end has its own message, unless the task was queued again
// before its message could be delivered.
func TestQueuedAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, r := newServer(), &receiver{}
		defer s.start(r)()
		put(t, s, "q")
		id := s.end("q")
		time.Sleep(time.Second)
		s.mu.Lock()
		again := s.tasks[id]
		again.UpdatedAt = s.Now()
		s.tasks[id] = again
		s.manager.Ended("q", api.EndedTask{ID: id, At: again.UpdatedAt})
		s.mu.Unlock()
		time.Sleep(time.Second)
		if _, n, repeated := r.counts(); n != 2 || repeated != 0 || r.tasks[id] != 2 {
			t.Errorf("%d messages have arrived, and %d repetitions, want 2 and 0", n, repeated)
		}
	})
}

// TestSecrets changes to a new secret. Both sign, and none is shown.
func TestSecrets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var signatures atomic.Value
		s := newServer()
		r := &receiver{respond: func(request *http.Request) (*http.Response, error) {
			signatures.Store(request.Header.Get("webhook-signature"))
			return nil, nil
		}}
		defer s.start(r)()
		put(t, s, "q")
		w := api.Webhook{URL: "https://example.com/new", Secrets: []string{newSecret, secret}}
		if _, err := s.manager.Put(t.Context(), "q", w); err != nil {
			t.Fatal(err)
		}
		w.Secrets = nil // keeps them
		info, err := s.manager.Put(t.Context(), "q", w)
		if shown, _ := json.Marshal(info); err != nil || strings.Contains(string(shown), "whsec") {
			t.Errorf("got %s, %v", shown, err)
		}
		s.end("q")
		time.Sleep(time.Second)
		if _, n, _ := r.counts(); n != 1 || strings.Count(signatures.Load().(string), "v1,") != 2 {
			t.Errorf("%d messages have arrived, signatures %q", n, signatures.Load())
		}
	})
}

func TestPutRefuses(t *testing.T) {
	s := newServer()
	defer s.start(&receiver{})()
	f := func(queue, url, secret, want string) {
		t.Helper()
		w := api.Webhook{URL: url}
		if secret != "" {
			w.Secrets = []string{secret}
		}
		_, err := s.manager.Put(t.Context(), queue, w)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s, %s: error %v, want %q in it", queue, url, err, want)
		}
		if secret != "" && err != nil && strings.Contains(err.Error(), secret) {
			t.Errorf("error %v shows the secret", err)
		}
	}
	f("q", "https://example.com/", "", "secrets")
	f("q", "https://example.com/", "password", "whsec_")
	f("q", "https://example.com/", "whsec_c2hvcnQ=", "24 to 64 bytes")
	f("q", "ftp://example.com/", secret, "url")
	f("q", "https://user:password@example.com/", secret, "url")
	f("q", "https://internal/", secret, "--webhook-urls")
	f("a/b", "https://example.com/", secret, "slash")
	f("absent", "https://example.com/", secret, "no queue")
	f("volatile", "https://example.com/", secret, "only in memory")
	s.manager.o.Allowed = nil
	f("q", "https://example.com/", secret, "--webhook-urls")
	if _, err := s.manager.Info("q"); api.CodeOf(err) != api.CodeWebhookNotFound {
		t.Errorf("got error %v", err)
	}
}
