package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vectord/vectord/api"
)

// TestEvents reads a stream whose connection breaks in the middle.
func TestEvents(t *testing.T) {
	id := api.TaskID{6: 0x70, 15: 1}
	event := func(n int, status api.TaskStatus) string {
		return fmt.Sprintf("id: %d\nevent: %s\ndata: {\"id\":%[1]d,\"type\":%q,\"task_id\":%q,\"status\":%[2]q}\n\n", n, status, id)
	}
	var asked []string
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		after := r.Header.Get("Last-Event-ID")
		asked = append(asked, r.URL.String()+" "+after)
		switch after {
		case "":
			fmt.Fprint(w, ": these are the events\n\n", event(5, api.TaskQueued), event(6, api.TaskRunning), "id: 7\ndata: {")
			w.(http.Flusher).Flush()
			panic(http.ErrAbortHandler)
		case "6":
			fmt.Fprint(w, event(7, api.TaskCompleted))
		case "1":
			w.WriteHeader(http.StatusGone)
			fmt.Fprint(w, `{"status": {"error": "gone", "code": "events_compacted"}}`)
		case "10", "11", "12", "13":
			n, _ := strconv.Atoi(after)
			fmt.Fprint(w, event(n+1, api.TaskRunning)) // and then the connection breaks
		case "2":
			fmt.Fprint(w, "event: error\ndata: {\"error\":\"out of luck\",\"http_status\":500}\n\n")
		}
	}))
	defer s.Close()
	c, err := New(s.URL, Options{Attempts: 3})
	if err != nil {
		t.Fatal(err)
	}
	var got []uint64
	follow := func(source api.EventSource, stop error) error {
		got, asked = nil, nil
		return c.Tasks().Events(t.Context(), source, func(e api.TaskEvent) error {
			got = append(got, e.ID)
			return stop
		})
	}
	path := "/tasks/" + id.String() + "/events "
	if err := follow(api.EventSource{Task: id}, nil); err != nil || !slices.Equal(got, []uint64{5, 6, 7}) ||
		!slices.Equal(asked, []string{path, path + "6"}) {
		t.Errorf("got %d after requests for %q, and the error %v", got, asked, err)
	}
	if err := follow(api.EventSource{Queue: "a b", After: 6}, context.Canceled); !errors.Is(err, context.Canceled) ||
		!slices.Equal(got, []uint64{7}) || asked[0] != "/events?queue=a+b 6" {
		t.Errorf("after the caller's error: got %d after requests for %q, and the error %v", got, asked, err)
	}
	if err := follow(api.EventSource{After: 10}, nil); err == nil || !slices.Equal(got, []uint64{11, 12, 13, 14}) {
		t.Errorf("more breaks than attempts, with events between them: got %d, and the error %v", got, err)
	}
	if err := follow(api.EventSource{After: 1}, nil); api.CodeOf(err) != api.CodeEventsCompacted || len(asked) != 1 {
		t.Errorf("lost events: %v after %q", err, asked)
	}
	if err := follow(api.EventSource{After: 2}, nil); err == nil || len(asked) != 1 {
		t.Errorf("an error in the stream: %v after %q", err, asked)
	}
}

// TestQuietEvents follows a stream that a proxy closes more often than the client has attempts.
func TestQuietEvents(t *testing.T) {
	f := func(lasts time.Duration, want int) {
		t.Helper()
		synctest.Test(t, func(t *testing.T) {
			opened := 0
			c, err := New("http://server", Options{Attempts: 3, HTTPClient: &http.Client{Transport: quietStreams(func() (time.Duration, bool) {
				opened++
				return lasts, opened == 10
			})}})
			if err != nil {
				t.Fatal(err)
			}
			err = c.Tasks().Events(t.Context(), api.EventSource{}, func(api.TaskEvent) error { return context.Canceled })
			if opened != want || errors.Is(err, context.Canceled) != (want == 10) {
				t.Errorf("streams of %v: %d were opened, want %d; error %v", lasts, opened, want, err)
			}
		})
	}
	f(streamSteadyAfter, 10)
	f(streamSteadyAfter/2, 3)
}

// quietStreams says for each stream how long it lasts, and whether it ends with an event.
type quietStreams func() (lasts time.Duration, event bool)

func (next quietStreams) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.URL.Path != "/events" { // the client asks whether the server is alive
		return &http.Response{StatusCode: http.StatusOK, Body: http.NoBody}, nil
	}
	lasts, event := next()
	body, w := io.Pipe()
	time.AfterFunc(lasts, func() {
		if event {
			fmt.Fprint(w, "data: {\"id\":1}\n\n")
		}
		w.Close()
	})
	return &http.Response{StatusCode: http.StatusOK, Body: body}, nil
}

// TestEventsWhenTheServerStops checks that the events of a task go on after a server has ended the
// stream because it stops.
func TestEventsWhenTheServerStops(t *testing.T) {
	id := api.TaskID{6: 0x70, 15: 1}
	f := func(name string, want []uint64, streams ...string) {
		t.Helper()
		status, opened := api.TaskRunning, 0
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/tasks/"+id.String() {
				fmt.Fprintf(w, `{"result": {"task_id": %q, "status": %q}}`, id, status)
				return
			}
			fmt.Fprint(w, streams[opened])
			if opened++; opened == len(streams) {
				status = api.TaskCompleted
			}
		}))
		defer s.Close()
		c, err := New(s.URL, Options{})
		if err != nil {
			t.Fatal(err)
		}
		var got []uint64
		err = c.Tasks().Events(t.Context(), api.EventSource{Task: id}, func(e api.TaskEvent) error {
			got = append(got, e.ID)
			return nil
		})
		if err != nil || !slices.Equal(got, want) || opened != len(streams) {
			t.Errorf("%s: got %d from %d streams, and the error %v", name, got, opened, err)
		}
	}
	event := func(n int, status api.TaskStatus) string {
		return fmt.Sprintf("data: {\"id\":%d,\"task_id\":%q,\"status\":%q}\n\n", n, id, status)
	}
	f("while the task runs", []uint64{5, 6}, event(5, api.TaskRunning), event(6, api.TaskCompleted))
	f("before the first event", []uint64{6}, "", event(6, api.TaskCompleted))
	f("the task has ended before", nil, "")
}
