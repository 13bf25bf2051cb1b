package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/internal/testutil"
)

func TestSubmissionGoesOn(t *testing.T) {
	url := start(t, "serve", "--data-dir", t.TempDir(), "--http", "127.0.0.1:0", "--grpc", "", "--tcp", "").url()
	c, err := client.New(url, client.Options{})
	testutil.Must(t, err)
	submit := func(input string, args ...string) (code int, ids []string, stderr string) {
		var out, errs strings.Builder
		s := &session{Ctx: t.Context(), Stdin: strings.NewReader(input), Stdout: &sharedWriter{w: &out}, Stderr: &sharedWriter{w: &errs}}
		code = run(s, append([]string{"tasks", "submit", "q", "-", "--delay", "1h", "--url", url}, args...), nil)
		return code, strings.Fields(out.String()), errs.String()
	}
	lines := strings.Repeat("1\n", 1100)

	code, first, stderr := submit(lines + "{oops\n")
	advice := regexp.MustCompile(`(?s)line 1101 .*Submitted: 1000\. .*correct the input.*--key (\S+)`).FindStringSubmatch(stderr)
	if code != exitError || len(first) != 1000 || advice == nil {
		t.Fatalf("got the exit code %d, %d ids and %q, want an error that names 1000 tasks and a key", code, len(first), stderr)
	}

	large := `"` + strings.Repeat("x", 1<<20) + "\"\n"
	_, _, stderr = submit(lines+large, "--key", advice[1])
	if !regexp.MustCompile(`(?s)tasks\[100\].*begins at line 1001.*correct the input`).MatchString(stderr) {
		t.Errorf("got %q, want an error that leads to line 1101", stderr)
	}

	code, all, stderr := submit(lines+"2\n", "--key", advice[1])
	if code != exitOK || len(all) != 1101 || all[999] != first[999] {
		t.Fatalf("got the exit code %d, %d ids and %q, want the first ids and 101 more", code, len(all), stderr)
	}
	if n, err := c.Tasks().Count(t.Context(), api.TaskScroll{Queue: "q"}); err != nil || n != 1101 {
		t.Errorf("got %d tasks and the error %v, want 1101", n, err)
	}
}

// interruptingWriter ends a command as soon as that has written to it.
type interruptingWriter struct {
	strings.Builder
	interrupt func()
}

func (w *interruptingWriter) Write(p []byte) (int, error) {
	w.interrupt()
	return w.Builder.Write(p)
}

func TestSubmissionTellsRefusalsBeforeItWaits(test *testing.T) {
	t := newImportTest(test)
	t.call("PUT", "/queues/q", `{"max_depth":3,"max_overflow":1}`)

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute) // no worker ends the wait
	defer cancel()
	stderr := &interruptingWriter{interrupt: cancel}
	s := &session{Ctx: ctx, Stdin: strings.NewReader(strings.Repeat("1\n", 10)), Stdout: io.Discard, Stderr: stderr}
	run(s, []string{"tasks", "submit", "q", "-", "--wait", "--key", "my key", "--url", t.url}, nil)

	want := regexp.MustCompile(`^vectord: tasks 5 to 10: .*\nSubmitted: 4\. .*same input and --key 'my key'\nWaiting`)
	if !errors.Is(ctx.Err(), context.Canceled) || !want.MatchString(stderr.String()) {
		t.Errorf("got %q after %v, want one refusal and the key before the wait", stderr.String(), ctx.Err())
	}
}

func TestSubmissionOfFiles(test *testing.T) {
	t := newImportTest(test)
	submit := func(payload, input, key string) (ids []string, stderr string) {
		var out, errs strings.Builder
		s := &session{Ctx: t.Context(), Stdin: strings.NewReader(input), Stdout: &out, Stderr: &errs}
		run(s, []string{"tasks", "submit", "q", payload, "--key", key, "--url", t.url}, nil)
		return strings.Fields(out.String()), errs.String()
	}

	clean, _ := submit("-", "0\n1\n", "k")
	f := func(payload, input string, tasks int) {
		t.Helper()
		if got, stderr := submit(payload, input, "k"); len(got) != tasks || !slices.Equal(got, clean[:tasks]) {
			t.Errorf("%s < %q: got %v and %q, want the first %d of %v", payload, input, got, stderr, tasks, clean)
		}
	}
	f("-", "\n0\n \t\n1\n\n", 2)
	f("-", "\ufeff0\r\n\r\n1", 2)
	f("-", "\xff\xfe0\x00\r\x00\n\x001\x00", 2) // UTF-16
	f("0", "", 1)

	if _, stderr := submit("-", "0\n\n{oops\n", "k"); !strings.Contains(stderr, "line 3 ") {
		t.Errorf("got %q, want an error that names line 3", stderr)
	}
}

func TestSubmissionOfLargeTasks(t *testing.T) {
	var requests atomic.Int32
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		if requests.Add(1) > 1 {
			http.Error(w, "no", http.StatusForbidden)
			return
		}
		results := slices.Repeat([]string{`{"task_id":"01a20edb-0459-718d-898d-8548cd753421"}`}, bytes.Count(body, []byte("payload")))
		fmt.Fprintf(w, `{"result":{"tasks":[%s]}}`, strings.Join(results, ","))
	}))
	defer server.Close()

	var out, errs strings.Builder
	input := strings.Repeat(`"`+strings.Repeat("x", 900_000)+"\"\n", 11)
	s := &session{Ctx: t.Context(), Stdin: strings.NewReader(input), Stdout: &out, Stderr: &errs}
	run(s, []string{"tasks", "submit", "q", "-", "--url", server.URL}, nil)
	if ids := len(strings.Fields(out.String())); ids != 9 || !strings.Contains(errs.String(), "Submitted: 9. Perhaps submitted: 0.") {
		t.Errorf("got %d ids and %q, want the 9 tasks of the first request", ids, errs.String())
	}
}
