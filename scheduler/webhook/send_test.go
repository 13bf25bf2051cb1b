package webhook

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
)

// TestSend sends to a real server, which answers in unfriendly ways.
func TestSend(t *testing.T) {
	t.Parallel()
	mux := http.NewServeMux()
	receiver := httptest.NewServer(mux)
	defer receiver.Close()
	mux.Handle("/redirect", http.RedirectHandler("/internal", http.StatusTemporaryRedirect))
	mux.HandleFunc("/internal", func(http.ResponseWriter, *http.Request) { t.Error("a redirect was followed") })
	mux.HandleFunc("/endless", func(w http.ResponseWriter, r *http.Request) {
		for r.Context().Err() == nil {
			if _, err := w.Write(make([]byte, 1<<10)); err != nil {
				return
			}
		}
	})
	mux.HandleFunc("/header", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("X", strings.Repeat("x", 4*responseHeaderBytes))
	})
	s := newSender(newTransport())
	defer s.close()
	f := func(url, want string) {
		t.Helper()
		err := s.send(t.Context(), &api.Webhook{URL: url, Secrets: []string{secret}}, "id", []byte("{}"))
		if want == "" && err != nil || want != "" && (err == nil || !strings.Contains(err.Error(), want)) {
			t.Errorf("%s: error %v, want %q in it", url, err, want)
		}
		if err != nil && strings.Contains(err.Error(), "token") {
			t.Errorf("error %v shows the URL", err)
		}
	}
	f(receiver.URL+"/redirect", "307")
	f(receiver.URL+"/endless", "")
	f(receiver.URL+"/header", "header")
	f(receiver.URL+"/absent?token=1", "404")
	receiver.Close()
	f(receiver.URL+"/token", "refused")
}

func TestRetryAfterHeader(t *testing.T) {
	now := time.Date(2026, 1, 31, 12, 0, 0, 0, time.UTC)
	f := func(header string, want time.Duration) {
		t.Helper()
		if got := retryAfter(header, now); got != want {
			t.Errorf("%q: got %v, want %v", header, got, want)
		}
	}
	f("", 0)
	f("soon", 0)
	f("-1", 0)
	f("120", 2*time.Minute)
	f("99999999999", retryAfterMax)
	f("Sat, 31 Jan 2026 12:00:10 GMT", 10*time.Second)
	f("Sat, 31 Jan 2026 11:00:00 GMT", 0)
	var status *statusError
	if err := error(&statusError{status: 599}); !errors.As(err, &status) || status.Error() != "the receiver answered with 599" {
		t.Errorf("got %v", err)
	}
}
