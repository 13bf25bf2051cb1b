// Package vectordtest tests the functions of workers with a manual clock, and with crashes.
//
//	db := vectordtest.Local(t)
//	w := worker.New(db, worker.Options{Queues: []string{"orders"}})
//	worker.Register(w, api.Function{Name: "order"}, order)
//	db.Start(w)
//	… // submit a task
//	db.Advance(72 * time.Hour)
//
// docs/guides/testing.md explains it. The methods fail the test after an error, so call them from
// the test's goroutine.
package vectordtest

import (
	"context"
	"encoding/json"
	"testing"
	"time"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/worker"
)

// DB is a private database whose clock stands still until the test advances it.
type DB struct {
	*vectord.DB
	// Timeout limits the real time of an advance, and of each run of a crash test. Local sets it to
	// a minute.
	Timeout time.Duration

	t testing.TB
}

// Local opens a database with a manual clock in a temporary directory. It closes with the test.
func Local(t testing.TB) *DB {
	t.Helper()
	db, err := vectord.Open(t.TempDir(), &vectord.Options{ManualClock: true})
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() {
		if err := db.Close(); err != nil {
			t.Error(err)
		}
	})
	return &DB{DB: db, Timeout: api.DefaultSettleMillis * time.Millisecond, t: t}
}

// Start runs a worker until the test ends. It returns when the database knows the worker, so that
// an advance waits for it.
func (db *DB) Start(w *worker.Worker) {
	db.t.Helper()
	ended := make(chan error, 1)
	go func() { ended <- w.Run(db.t.Context()) }()

	select {
	case <-w.Started():
	case err := <-ended:
		db.t.Fatalf("the worker has not started: %v", err)
	}
	db.t.Cleanup(func() {
		if err := <-ended; err != nil {
			db.t.Error(err)
		}
	})
}

// Now returns the time of the database.
func (db *DB) Now() time.Time { return db.ManualClock().Now() }

// Advance moves the clock forward. It stops at each moment at which something is due, and lets the
// workers finish there.
func (db *DB) Advance(d time.Duration) {
	db.t.Helper()
	ctx, cancel := context.WithTimeout(db.t.Context(), db.Timeout)
	defer cancel()

	if _, err := db.ManualClock().Advance(ctx, d); err != nil {
		db.t.Fatal(err)
	}
}

// Settle waits until nothing more happens without a move of the clock.
func (db *DB) Settle() {
	db.t.Helper()
	db.Advance(0)
}

// CrashTest describes a task for DB.CrashTest. Only Queue is required.
type CrashTest struct {
	Queue   string
	Type    string // of the task
	Payload any    // is encoded as JSON; nil: that of Task
	// Task has further fields of the task.
	Task api.NewTask
	// Effects returns all calls that the fakes of the test have got so far, the oldest first. nil:
	// only results are compared.
	Effects func() []string
	// Before is called before each run, to reset the fakes; nil: no call.
	Before   func()
	Answers  map[string]any   // to questions, by their names; other questions time out
	Messages map[string][]any // that the task gets when it begins, by their topics
	MayFail  bool             // it is no problem if the run fails without a crash
}

// CrashTest runs a task once without a crash, and then with a crash after each of its steps in
// turn. It skips sleeps. The test gets an error for each effect that repeats or is missing, each
// result that differs, and each task that is parked or stuck.
func (db *DB) CrashTest(c CrashTest) api.CrashReport {
	db.t.Helper()
	if c.Effects == nil {
		c.Effects = func() []string { return nil }
	}

	test := db.describe(&c)
	for {
		if c.Before != nil {
			c.Before()
		}
		earlier := len(c.Effects())

		progress := db.continueTest(test)
		if report := progress.Report; report != nil {
			for _, p := range report.Problems {
				db.t.Errorf("%s", p.Message)
			}
			return *report
		}

		effects := c.Effects()
		if len(effects) < earlier {
			db.t.Fatal("CrashTest.Effects has lost calls during a run: it must return all calls so far")
		}
		progress.Run.Effects = append([]string(nil), effects[earlier:]...)
		test.Runs = append(test.Runs, *progress.Run)
	}
}

func (db *DB) describe(c *CrashTest) api.CrashTest {
	db.t.Helper()
	test := api.CrashTest{Queue: c.Queue, Task: c.Task, MayFail: c.MayFail,
		Answers: map[string]json.RawMessage{}, Messages: map[string][]json.RawMessage{}}
	if c.Type != "" {
		test.Task.Type = c.Type
	}
	if c.Payload != nil {
		test.Task.Payload = db.encode(c.Payload)
	}

	for name, answer := range c.Answers {
		test.Answers[name] = db.encode(answer)
	}
	for topic, messages := range c.Messages {
		for _, message := range messages {
			test.Messages[topic] = append(test.Messages[topic], db.encode(message))
		}
	}
	return test
}

func (db *DB) encode(value any) json.RawMessage {
	db.t.Helper()
	encoded, err := json.Marshal(value)
	if err != nil {
		db.t.Fatal(err)
	}
	return encoded
}

func (db *DB) continueTest(test api.CrashTest) api.CrashTestProgress {
	db.t.Helper()
	ctx, cancel := context.WithTimeout(db.t.Context(), db.Timeout)
	defer cancel()

	progress, err := db.ManualClock().ContinueCrashTest(ctx, test)
	if err != nil {
		db.t.Fatal(err)
	}
	return progress
}
