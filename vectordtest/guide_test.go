package vectordtest_test

import (
	"context"
	"errors"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/vectordtest"
	"github.com/vectord/vectord/worker"
)

type desk struct{ mails []string }

func (d *desk) mail(ctx context.Context, text string) error {
	_, err := worker.Step(ctx, text, func(context.Context) (bool, error) {
		d.mails = append(d.mails, text)
		return true, nil
	})
	return err
}

func (d *desk) refund(ctx context.Context, order string) (string, error) {
	if err := d.mail(ctx, "please review "+order); err != nil {
		return "", err
	}
	answer, err := worker.Ask[string](ctx, "Refund?", worker.AskOptions{Name: "review", Timeout: 72 * time.Hour})
	if errors.Is(err, worker.ErrTimeout) {
		return "escalated", d.mail(ctx, "nobody has reviewed "+order)
	}
	return answer, err
}

func start(t *testing.T) (*vectordtest.DB, *desk) {
	db, d := vectordtest.Local(t), &desk{}
	w := worker.New(db, worker.Options{Queues: []string{"refunds"}})
	worker.Register(w, api.Function{Name: "refund"}, d.refund)
	db.Start(w)
	return db, d
}

func TestEscalatesAfterThreeDays(t *testing.T) {
	db, d := start(t)
	if _, err := db.Tasks().Submit(t.Context(), "refunds", []api.NewTask{{Payload: []byte(`"A7"`)}}); err != nil {
		t.Fatal(err)
	}

	db.Advance(72 * time.Hour)
	if len(d.mails) != 2 {
		t.Errorf("got the mails %q, want two", d.mails)
	}
}

func TestSurvivesCrashes(t *testing.T) {
	db, d := start(t)
	db.CrashTest(vectordtest.CrashTest{Queue: "refunds", Payload: "A7",
		Effects: func() []string { return d.mails }, Answers: map[string]any{"review": "yes"}})
}

func TestGuideQuotesThisFile(t *testing.T) {
	read := func(name string) string {
		content, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		return string(content)
	}

	blocks := regexp.MustCompile("(?s)```go\n(.*?)```").FindAllStringSubmatch(read("../docs/guides/testing.md"), -1)
	if len(blocks) == 0 {
		t.Fatal("the guide has no block of Go")
	}
	for _, block := range blocks {
		if !strings.Contains(read("guide_test.go"), block[1]) {
			t.Errorf("this file lacks this code of the guide:\n%s", block[1])
		}
	}
}
