package webhook

import (
	"context"
	"fmt"
	"log/slog"
	"net/url"
	"testing"
	"testing/synctest"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
)

// interrupted is a server that lets a test act just before a write, or just after a deletion.
type interrupted struct {
	*server
	beforePut, afterDelete func() // each is called once; nil: nothing
}

// newInterrupted returns a server whose Manager sends no messages.
func newInterrupted() *interrupted {
	s := &interrupted{server: newServer()}
	s.manager = NewManager(Options{Logger: slog.New(slog.DiscardHandler), Allowed: func(*url.URL) bool { return true }})
	s.manager.Start(s, s)
	return s
}

func callOnce(f *func()) {
	if call := *f; call != nil {
		*f = nil
		call()
	}
}

func (s *interrupted) PutReserved(ctx context.Context, key string, value []byte, w api.StateWrite) (api.State, error) {
	callOnce(&s.beforePut)
	return s.server.PutReserved(ctx, key, value, w)
}

func (s *interrupted) DeleteReserved(ctx context.Context, key string, ifVersion *uint64) (bool, error) {
	defer callOnce(&s.afterDelete)
	return s.server.DeleteReserved(ctx, key, ifVersion)
}

func (s *interrupted) putWebhook(ctx context.Context, queue string) error {
	_, err := s.manager.Put(ctx, queue, api.Webhook{URL: "https://example.com/", Secrets: []string{secret}})
	return err
}

// TestLastPlace creates two webhooks at once while there is room for one.
func TestLastPlace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newInterrupted()
		for i := range api.MaxWebhooks - 1 {
			s.manager.hooks[fmt.Sprint(i)] = &hook{}
		}

		second := make(chan error)
		s.beforePut = func() {
			go func() { second <- s.putWebhook(t.Context(), "second") }()
			synctest.Wait()
		}
		testutil.Must(t, s.putWebhook(t.Context(), "first"))
		if err := <-second; api.KindOf(err) != api.KindLimited {
			t.Errorf("got %v for the second webhook, want an error of KindLimited", err)
		}
	})
}

func TestDeleteKeepsProgressOfNextWebhook(t *testing.T) {
	s := newInterrupted()
	testutil.Must(t, s.putWebhook(t.Context(), "q"))

	s.afterDelete = func() {
		testutil.Must(t, s.putWebhook(t.Context(), "q"))
		testutil.Must(t, testutil.ErrOf(s.PutReserved(t.Context(), progressPrefix+"q", []byte("{}"), api.StateWrite{})))
	}
	testutil.Must(t, testutil.ErrOf(s.manager.Delete(t.Context(), "q")))
	if _, ok := s.states[progressPrefix+"q"]; !ok {
		t.Error("the new webhook has lost its progress")
	}
}

func TestPutReplacesUnreadableWebhook(t *testing.T) {
	s := newInterrupted()
	testutil.Must(t, testutil.ErrOf(s.PutReserved(t.Context(), hookPrefix+"q", []byte("{"), api.StateWrite{})))
	testutil.Must(t, s.putWebhook(t.Context(), "q"))
}
