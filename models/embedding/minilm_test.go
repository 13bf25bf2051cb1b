package embedding

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/models/embedding/bert"
)

// slowHub returns a model whose fetches take a minute and end with the next error from results.
func slowHub(results ...error) (l *lazyModel, fetches *atomic.Int32) {
	var cached atomic.Bool
	fetches = new(atomic.Int32)
	return &lazyModel{
		open: func() (*bert.Model, error) {
			if cached.Load() {
				return &bert.Model{}, nil
			}
			return nil, nil
		},
		fetch: func() error {
			err := results[fetches.Add(1)-1]
			time.Sleep(time.Minute)
			cached.Store(err == nil)
			return err
		},
	}, fetches
}

func TestFetchOutlivesTheRequestThatStartedIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, fetches := slowHub(nil)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := l.await(ctx); api.KindOf(err) != api.KindTimeout || api.CodeOf(err) != api.CodeModelUnavailable {
			t.Errorf("got %v during the fetch", err)
		}
		if _, err := l.await(t.Context()); err != nil || fetches.Load() != 1 {
			t.Errorf("got %v after %d fetches, want one", err, fetches.Load())
		}
	})
}

func TestFailedFetchIsRetriedAfterABackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, fetches := slowHub(errors.New("no connection"), nil)
		for range 2 {
			_, err := l.await(t.Context())
			if api.KindOf(err) != api.KindUnsupported || api.CodeOf(err) != api.CodeModelUnavailable ||
				!strings.Contains(err.Error(), "no connection; to add it") || fetches.Load() != 1 {
				t.Errorf("got %v after %d fetches, want one", err, fetches.Load())
			}
		}
		time.Sleep(fetchBackoff)
		if _, err := l.await(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

func TestTruncatesNeedsNoWeights(t *testing.T) {
	e := *MiniLM()
	e.model = nil
	if e.Truncates("a") || !e.Truncates(strings.Repeat("a ", MiniLMTokens)) {
		t.Error("only the long text is too long")
	}
}
