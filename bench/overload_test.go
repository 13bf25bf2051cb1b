package bench

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/vectord/vectord/test/standin"
)

// fixedServer reports a cost of one millisecond for every response. It refuses every tenth upload.
type fixedServer struct {
	responses, uploads atomic.Int64
	texts              sync.Map // the bodies that had texts
}

func (s *fixedServer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch {
	case r.URL.Path == "/metrics":
		fmt.Fprintf(w, "# TYPE process_cpu_seconds_total counter\nprocess_cpu_seconds_total %g\n",
			float64(s.responses.Load())/1000)
	case r.URL.Path == "/models":
		fmt.Fprint(w, `{"result":{"models":[{"name":"m","kind":"dense","size":2,"default":true}]}}`)
	case strings.HasPrefix(r.URL.Path, "/collections/c-texts/points"):
		body, _ := io.ReadAll(r.Body)
		if _, repeated := s.texts.LoadOrStore(string(body), true); repeated || !json.Valid(body) {
			w.WriteHeader(http.StatusBadRequest)
		}
		s.responses.Add(1)
	case r.Method == http.MethodGet:
		fmt.Fprintf(w, `{"result":{"status":"green","points_count":%d,"config":{"params":{"vectors":{"size":2,"distance":"Cosine"}}}}}`, OverloadPointsMin)
	case r.Method == http.MethodPut && s.uploads.Add(1)%10 == 0:
		w.Header().Set("Retry-After", "0")
		w.WriteHeader(http.StatusTooManyRequests)
	default:
		s.responses.Add(1)
		fmt.Fprint(w, `{"result":{}}`)
	}
}

func overloadOf(t *testing.T, url string) Overload {
	return Overload{Client: standin.NewClient(t, url), URL: url, Collection: "c", Points: OverloadPointsMin, Dim: 2,
		Duration: 30 * time.Millisecond, Deadline: time.Minute, Rounds: 2}
}

func TestOverload(t *testing.T) {
	server := httptest.NewServer(new(fixedServer))
	defer server.Close()
	o := overloadOf(t, server.URL)
	steps := 0
	report, err := o.Run(t.Context(), func(string) { steps++ })
	if err != nil {
		t.Fatal(err)
	}
	// All responses cost the same, so one client achieves as much as many, except for requests that
	// are still running at the end.
	if len(report.Idle) != 4 || len(report.Loads) != 6 || len(report.Rounds) != 2 {
		t.Fatalf("report %+v", report)
	}
	loads, peak := report.Loads, report.Loads[report.Peak].Clients
	for _, r := range report.Rounds {
		if r.Idle.Good == 0 || r.Peak.Clients != peak || r.Overloads[0].Clients != 4*peak || r.Overloads[1].Clients != 100*peak {
			t.Errorf("the peak has %d clients, and a round is %+v", peak, r)
		}
		loads = append(loads, r.Peak, r.Overloads[0], r.Overloads[1])
	}
	refused, good := int64(0), int64(0)
	for _, load := range loads {
		for i, k := range load.Kinds {
			if k.Failed != 0 || k.Late != 0 || k.Refused > 0 && i != overloadWrite {
				t.Errorf("%d clients: %+v", load.Clients, k)
			}
			refused, good = refused+k.Refused, good+k.Good
		}
	}
	if refused+report.Idle[overloadWrite].Refused == 0 || good == 0 || steps == 0 {
		t.Errorf("%d requests refused, %d good, %d steps", refused, good, steps)
	}
	var text strings.Builder
	if err := report.WriteTable(&text); err != nil ||
		!strings.Contains(text.String(), "100 × the clients of the peak: ") {
		t.Errorf("table %q, %v", text.String(), err)
	}
}

func TestOverloadRefuses(t *testing.T) {
	server := httptest.NewServer(new(fixedServer))
	defer server.Close()
	f := func(want string, change func(o *Overload)) {
		t.Helper()
		o := overloadOf(t, server.URL)
		change(&o)
		if _, err := o.Run(t.Context(), func(string) {}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("error %v, want %q in it", err, want)
		}
	}
	f("points: 1", func(o *Overload) { o.Points = 1 })
	f("has 20000 points, expected 20001", func(o *Overload) { o.Points++ })
	f("dim: 0", func(o *Overload) { o.Dim = 0 })
	f("duration: 0", func(o *Overload) { o.Duration = 0 })
	f("rounds: 0", func(o *Overload) { o.Rounds = 0 })
	f("peak clients: 33", func(o *Overload) { o.PeakClients = 33 })
	f("deadline: 1ms", func(o *Overload) { o.Deadline = time.Millisecond })
}

func TestOverloadWithGivenPeak(t *testing.T) {
	server := httptest.NewServer(new(fixedServer))
	defer server.Close()
	o := overloadOf(t, server.URL)
	o.PeakClients, o.Rounds = 3, 1
	report, err := o.Run(t.Context(), func(string) {})
	if err != nil {
		t.Fatal(err)
	}
	if len(report.Loads) != 1 || report.Rounds[0].Peak.Clients != 3 || report.Rounds[0].Overloads[1].Clients != 300 {
		t.Errorf("report %+v", report)
	}
}

func TestOverloadNeverRepeatsTexts(t *testing.T) {
	server := httptest.NewServer(new(fixedServer))
	defer server.Close()
	o := overloadOf(t, server.URL)
	o.Texts, o.PeakClients, o.Rounds = true, 3, 1
	report, err := o.Run(t.Context(), func(string) {})
	if err != nil {
		t.Fatal(err)
	}
	for i, name := range []string{"search", "text search", "text upload"} {
		if k := report.Rounds[0].Overloads[1].Kinds[i]; k.Name != name || k.Good == 0 || k.Failed > 0 {
			t.Errorf("%s: %+v", name, k)
		}
	}
}
