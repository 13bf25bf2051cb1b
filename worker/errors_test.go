package worker

import (
	"errors"
	"fmt"
	"log/slog"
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

// requestError prints its request and its stack for %+v, as the errors of some libraries do.
type requestError struct{ header http.Header }

func (e requestError) Error() string { return "404 Not Found" }

func (e requestError) Format(s fmt.State, _ rune) {
	fmt.Fprint(s, e.Error())
	if s.Flag('+') {
		fmt.Fprintf(s, "\n%v\nmain.fetch\n\t/src/main.go:12", e.header)
	}
}

func TestErrorsAreStoredWithoutTheirObjects(t *testing.T) {
	header := http.Header{"Authorization": {"Bearer swordfish"}}
	f := func(err error, wantMessage, wantInTraceback string) {
		t.Helper()
		got := callFor(err).Error
		if got.Message != wantMessage {
			t.Errorf("got the message %q, want %q", got.Message, wantMessage)
		}
		if !strings.Contains(got.Traceback, wantInTraceback) || strings.Contains(got.Traceback, "swordfish") {
			t.Errorf("got the traceback %q, want one with %q and without the key", got.Traceback, wantInTraceback)
		}
	}
	panicWith := func(value any) error {
		return protect(func() error { panic(value) })
	}

	f(requestError{header}, "404 Not Found", "main.fetch\n\t/src/main.go:12")
	f(panicWith(requestError{header}), "panic: 404 Not Found", "errors_test.go")
	f(panicWith(header), "panic: a value of the type http.Header", "errors_test.go")
	f(panicWith(&http.Request{Header: header}), "panic: a value of the type *http.Request", "errors_test.go")
	f(panicWith("no credit"), "panic: no credit", "errors_test.go")
	f(panicWith(7), "panic: 7", "errors_test.go")
}

func TestLogShowsOnlyMessagesOfErrors(t *testing.T) {
	err := requestError{http.Header{"Authorization": {"Bearer swordfish"}}}

	got := errorAsMessage(nil, slog.Any("error", err)).Value.Any()
	if got != "404 Not Found" {
		t.Errorf("got %+v, want only the message", got)
	}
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
