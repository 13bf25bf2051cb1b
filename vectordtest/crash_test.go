package vectordtest_test

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sync/errgroup"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/vectordtest"
	"github.com/vectord/vectord/worker"
)

// recorder keeps the errors of a crash test from the real test.
type recorder struct {
	testing.TB
	errors []string
}

func (r *recorder) Errorf(format string, args ...any) {
	r.errors = append(r.errors, fmt.Sprintf(format, args...))
}

func TestCrashTestPassesACorrectFunction(t *testing.T) {
	db, fake := vectordtest.Local(t), &calls{}
	serve(db, "child", func(ctx context.Context, name string) (any, error) { return name, fake.step(ctx, "ship") })
	serve(db, "q", func(ctx context.Context, _ string) (any, error) {
		id, err := worker.Step(ctx, "draw", func(ctx context.Context) (string, error) {
			fake.add("pay with the key " + worker.IdempotencyKey(ctx))
			return rand.Text(), nil
		})
		if err != nil {
			return nil, err
		}

		// The slow step still runs when the fast one ends.
		var both errgroup.Group
		begun, stored := make(chan struct{}), make(chan struct{})
		both.Go(func() error {
			_, err := worker.Step(ctx, "slow", func(ctx context.Context) (bool, error) {
				fake.add("slow")
				close(begun)
				<-stored
				return true, nil
			})
			return err
		})
		both.Go(func() error {
			defer close(stored)
			_, err := worker.Step(ctx, "fast", func(context.Context) (bool, error) {
				<-begun
				return true, nil
			})
			return err
		})
		if err := both.Wait(); err != nil {
			return nil, err
		}

		if err := worker.Sleep(ctx, "rest", 3*day); err != nil {
			return nil, err
		}
		note, err := worker.Receive[string](ctx, "note", "notes", 0)
		if err != nil {
			return nil, err
		}
		shipped, err := worker.Call[string](ctx, "parcel", "child", note, &api.NewTask{OtherQueue: "child"})
		return map[string]string{"id": id, "shipped": shipped}, err
	})

	report := db.CrashTest(vectordtest.CrashTest{Queue: "q", Task: api.NewTask{MaxAttempts: 1}, Effects: fake.list,
		Messages: map[string][]any{"notes": {"fragile"}}})
	want := []string{`after the step "draw"`, `after the step "slow"`, `after the step "rest"`, `after the step "note"`,
		`after the step "parcel"`, `after the step "ship" of the child "parcel"`, `at the end of the child "parcel"`, "at the end"}
	if !slices.Equal(report.Crashes, want) {
		t.Errorf("got the crashes %q, want %q", report.Crashes, want)
	}
	if !strings.Contains(string(report.Result), `"shipped":"fragile"`) {
		t.Errorf("got the result %s, want the message in it", report.Result)
	}
}

func TestCrashTestFindsFaults(t *testing.T) {
	r, fake := &recorder{TB: t}, &calls{}
	db := vectordtest.Local(r)
	f := func(queue string, kind api.CrashProblemKind, want string, fn function) {
		t.Helper()
		if fn != nil {
			serve(db, queue, fn)
		}
		r.errors = nil
		report := db.CrashTest(vectordtest.CrashTest{Queue: queue, Effects: fake.list})
		if len(report.Problems) != 1 || report.Problems[0].Kind != kind || len(r.errors) != 1 || !strings.Contains(r.errors[0], want) {
			t.Errorf("%s: got %v and the errors %q, want one problem %s with %q", queue, report.Problems, r.errors, kind, want)
		}
	}

	f("before", api.CrashEffectRepeats, `"pay" or at the end, an effect repeats: mail.`, func(ctx context.Context, _ string) (any, error) {
		fake.add("mail")
		return nil, fake.step(ctx, "pay")
	})
	f("after", api.CrashEffectRepeats, "crash at the end, an effect repeats: mail ", func(ctx context.Context, _ string) (any, error) {
		if err := fake.step(ctx, "pay"); err != nil {
			return nil, err
		}
		fake.add("mail " + worker.Task(ctx).ID.String())
		return nil, nil
	})
	f("random", api.CrashResultDiffers, "the same steps give another result: result.id is", func(ctx context.Context, _ string) (any, error) {
		return map[string]string{"id": rand.Text()}, fake.step(ctx, "pay")
	})
	f("variable", api.CrashResultDiffers, `"add", the result differs: result is 0 instead of 5`, func(ctx context.Context, _ string) (any, error) {
		total := 0
		if _, err := worker.Step(ctx, "add", func(context.Context) (bool, error) { total += 5; return true, nil }); err != nil {
			return nil, err
		}
		return worker.Step(ctx, "read", func(context.Context) (int, error) { return total, nil })
	})
	f("skips", api.CrashEffectMissing, `"check", an effect is missing: pay`, func(ctx context.Context, _ string) (any, error) {
		due := false
		if _, err := worker.Step(ctx, "check", func(context.Context) (bool, error) { due = true; return true, nil }); err != nil || !due {
			return nil, err
		}
		return nil, fake.step(ctx, "pay")
	})
	f("parks", api.CrashParked, "a task is parked: ", func(ctx context.Context, _ string) (any, error) {
		return worker.Ask[string](ctx, rand.Text(), worker.AskOptions{Name: "review", Timeout: day})
	})
	f("asks", api.CrashStuck, `the question "review" has no answer`, func(ctx context.Context, _ string) (any, error) {
		return worker.Ask[string](ctx, "Well?", worker.AskOptions{Name: "review"})
	})
	f("listens", api.CrashStuck, `no message of the topic "notes"`, func(ctx context.Context, _ string) (any, error) {
		return worker.Receive[string](ctx, "note", "notes", 0)
	})
	f("fails", api.CrashFailed, "broken", func(context.Context, string) (any, error) { return nil, errors.New("broken") })
	f("nobody", api.CrashStuck, `no worker takes a task of the queue "nobody"`, nil)
}
