package guard

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
)

func TestCloseInterruptsCallsAndWaitsForThem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, finish := New(), make(chan struct{})
		called, closed := make(chan error, 1), make(chan error, 1)
		go func() {
			called <- g.Do(t.Context(), func(ctx context.Context) error {
				<-ctx.Done()
				<-finish
				return ctx.Err()
			})
		}()
		synctest.Wait()
		go func() { closed <- g.Close() }()
		synctest.Wait()
		if len(closed) > 0 {
			t.Error("Close has returned during a call")
		}
		close(finish)
		if callErr, closeErr := <-called, <-closed; !errors.Is(callErr, ErrClosed) || closeErr != nil {
			t.Errorf("the call returned %v, and Close %v", callErr, closeErr)
		}
	})
}

func TestFailureOverridesTheResultOfARunningCall(t *testing.T) {
	g, cause := New(), errors.New("the disk is gone")
	err := g.Do(t.Context(), func(ctx context.Context) error {
		g.Fail(cause)
		g.Fail(errors.New("a consequence"))
		<-ctx.Done()
		return nil
	})
	if !errors.Is(err, ErrFailed) || !errors.Is(err, cause) {
		t.Errorf("got %v, want ErrFailed with the first cause", err)
	}
}
