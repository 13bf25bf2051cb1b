package worker_test

import (
	"context"
	"fmt"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/worker"
)

// check stands for the error handling of a real program.
func check(err error) {
	if err != nil {
		panic(err)
	}
}

// plan stands for a paid call of a model.
func plan(_ context.Context, topic string) ([]string, error) {
	fmt.Println("planning", topic)
	return []string{"a.example", "b.example"}, nil
}

func read(_ context.Context, url string) (string, error) { return "page of " + url, nil }

func research(ctx context.Context, topic string) (string, error) {
	urls, err := worker.Step(ctx, "plan", func(ctx context.Context) ([]string, error) {
		return plan(ctx, topic)
	})
	if err != nil {
		return "", err
	}
	readers := make([]worker.Child, len(urls))
	for i, url := range urls {
		if readers[i], err = worker.Spawn(ctx, "read "+url, "read", url, nil); err != nil {
			return "", err
		}
	}
	pages, err := worker.Gather[string](ctx, readers...)
	if err != nil {
		return "", err // worker.ErrSuspended, until all readers have ended
	}
	return worker.Step(ctx, "answer", func(ctx context.Context) (string, error) {
		answer := strings.Join(pages, ", ")
		return answer, worker.Stream(ctx, answer)
	})
}

// The function research runs twice, because it waits for its children. It plans only once. One
// place is enough for the parent and its children.
func Example() {
	dir, err := os.MkdirTemp("", "vectord")
	check(err)
	defer os.RemoveAll(dir)
	db, err := vectord.Open(dir, nil)
	check(err)
	defer db.Close()

	w := worker.New(db, worker.Options{Queues: []string{"research"}})
	worker.Register(w, api.Function{Name: "research"}, research)
	worker.Register(w, api.Function{Name: "read"}, read)
	ctx, stop := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { check(w.Run(ctx)) })
	defer running.Wait()
	defer stop()

	submitted, err := db.Tasks().Submit(ctx, "research", []api.NewTask{{Type: "research", Payload: []byte(`"tides"`)}})
	check(err)
	check(submitted[0].Err)
	task, err := db.Tasks().Result(ctx, submitted[0].TaskID, time.Hour)
	check(err)
	fmt.Println(task.Status, string(task.Result))
	// Output:
	// planning tides
	// completed "page of a.example, page of b.example"
}

type Order struct {
	Cents  int       `json:"cents"`
	SentAt time.Time `json:"sent_at"`
}

func charge(_ context.Context, order Order) (string, error) {
	return fmt.Sprint("paid ", order.Cents), nil
}

func pay(ctx context.Context, order Order) (string, error) {
	return worker.Step(ctx, "charge card", func(ctx context.Context) (string, error) {
		return charge(ctx, order)
	}, worker.StepOptions{Input: order, Ignore: []string{"sent_at"}, RenamedFrom: "charge"})
}

// The step of pay was called "charge" in earlier code. Its input has a time that may differ between
// runs.
func ExampleStepOptions() {
	w := worker.New(nil, worker.Options{Queues: []string{"orders"}})
	worker.Register(w, api.Function{Name: "pay"}, pay)
}
