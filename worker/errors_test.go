package worker

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
)

// brokenError panics in its method, as a nil pointer in an error often does.
type brokenError struct{ text string }

func (e *brokenError) Error() string { return e.text }

func TestCallFor(t *testing.T) {
	f := func(err error, want string) {
		t.Helper()
		call := callFor(err)
		got := fmt.Sprintf("%s: %s", call.Error.Code, call.Error.Message)
		switch {
		case call.NotForMe:
			got = "not for me"
		case call.Kind == api.CallRelease:
			got = fmt.Sprintf("delay %d %t %s", call.DelayMS, call.WholeQueue, got)
		case call.Final:
			got = "final " + got
		}
		if !strings.HasPrefix(got, want) {
			t.Errorf("got %q, want it to begin with %q", got, want)
		}
		call.ID, call.LeaseID = api.TaskID{1}, 1
		if err := call.Check(); err != nil {
			t.Errorf("the server would refuse the call: %v", err)
		}
	}
	busy := errors.New("busy")
	f(busy, "error: busy")
	f(fmt.Errorf("x: %w", ErrNotForMe), "not for me")
	f(fmt.Errorf("x: %w", &Fail{Err: busy}), "final failed: x: busy")
	f(&Fail{Code: "two\nlines"}, "final error: invalid code")
	f(&Retry{}, "retry: the task must be tried again")
	f(&Retry{Err: busy, After: 1500 * time.Microsecond, WholeQueue: true}, "delay 2 true retry: busy")
	f(&Retry{AfterHeader: " 2 "}, "delay 2000 false")
	f(&Retry{AfterHeader: "0"}, "delay 1 false")
	f(&Retry{AfterHeader: "1e300"}, "delay 604800000 false")
	f(&Retry{AfterHeader: time.Unix(0, 0).UTC().Format(http.TimeFormat)}, "delay 1 false")
	f(&Retry{AfterHeader: "NaN"}, `retry: Retry-After "NaN" is neither`)
	f(&Retry{After: -1}, "retry: Retry.After -1ns is negative")
	f(&Retry{WholeQueue: true}, "retry: Retry.WholeQueue needs a delay")
	f(errors.Join(&ChildFailed{Child: Child{Name: "a"}}), "final child_failed")
	f(errors.New("\xff"+strings.Repeat("é", api.MaxErrorBytes)), "error: \uFFFDé")
	f((*brokenError)(nil), "panic: an error of the type *worker.brokenError cannot be read")
}

func TestTemporary(t *testing.T) {
	f := func(err error, want bool) {
		t.Helper()
		if got := temporary(fmt.Errorf("request: %w", err)); got != want {
			t.Errorf("%v: got %t", err, got)
		}
	}
	f(errors.New("connection refused"), true)
	f(&client.Error{Status: http.StatusBadGateway}, true)
	f(&client.Error{Status: http.StatusForbidden}, false)
	f(&client.Error{Code: api.CodeQueueFull, RetryAfter: time.Second}, true)
	f(&client.Error{Code: api.CodeStepConflict}, false)
	f(api.Errorf(api.KindOverloaded, "busy"), true)
	f(api.Errorf(api.KindTooLarge, "large"), false)
	f(api.Refuse(api.KindClosed, api.CodeDatabaseClosed, "closed"), false)
}
