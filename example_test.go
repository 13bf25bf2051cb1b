package vectord_test

import (
	"context"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/worker"
)

// check stands for the error handling of a real program.
func check(err error) {
	if err != nil {
		panic(err)
	}
}

// This example stores points, and finds the nearest points that match a filter.
func Example_points() {
	ctx := context.Background()
	dir, err := os.MkdirTemp("", "vectord")
	check(err)
	defer os.RemoveAll(dir)
	db, err := vectord.Open(dir, nil)
	check(err)
	defer db.Close()

	err = db.Collections().Create(ctx, "colors", api.CollectionConfig{
		Params: api.CollectionParams{Vectors: api.VectorsParams{"": {Size: 3, Distance: api.Cosine}}},
	})
	check(err)

	_, err = db.Points().Write(ctx, "colors", api.Upsert(
		api.Point{ID: api.NumberID(1), Vectors: api.Unnamed([]float32{1, 0, 0}), Payload: []byte(`{"name":"red","stock":0}`)},
		api.Point{ID: api.NumberID(2), Vectors: api.Unnamed([]float32{1, 0.5, 0}), Payload: []byte(`{"name":"orange","stock":7}`)},
		api.Point{ID: api.NumberID(3), Vectors: api.Unnamed([]float32{0, 0, 1}), Payload: []byte(`{"name":"blue","stock":2}`)},
	), api.WriteOptions{})
	check(err)

	inStock, err := api.ParseFilter([]byte(`{"must": [{"key": "stock", "range": {"gt": 0}}]}`))
	check(err)
	hits, err := db.Points().Search(ctx, "colors", api.Query{
		Nearest: api.Near([]float32{1, 0.1, 0.1}),
		Filter:  inStock,
		Select:  api.Selection{Payload: true},
	})
	check(err)
	for _, hit := range hits {
		fmt.Printf("%s %.2f %s\n", hit.ID, hit.Score, hit.Payload)
	}
	// Output:
	// 2 0.93 {"name":"orange","stock":7}
	// 3 0.10 {"name":"blue","stock":2}
}

// This example stores memories of two users, and recalls one of them by its meaning.
func Example_memories() {
	ctx := context.Background()
	dir, err := os.MkdirTemp("", "vectord")
	check(err)
	defer os.RemoveAll(dir)
	db, err := vectord.Open(dir, nil)
	check(err)
	defer db.Close()

	// The size of the vectors chooses the model: 256 is the small built-in one.
	check(db.Collections().Create(ctx, "memories", api.DefaultCollectionConfig(256, api.Cosine)))

	ada, bob := api.MemoryScope{UserID: "ada"}, api.MemoryScope{UserID: "bob"}
	_, err = db.Memories().Store(ctx, "memories", []api.Memory{
		{Scope: ada, Text: "Drinks green tea every morning"},
		{Scope: ada, Text: "Has a dog called Pixel"},
		{Scope: bob, Text: "Has a cat called Byte"},
	}, nil, api.WriteOptions{})
	check(err)

	hits, err := db.Memories().Search(ctx, "memories", api.MemoryQuery{Scope: ada, Text: "pets", Limit: 1})
	check(err)
	for _, hit := range hits {
		fmt.Println(hit.Text)
	}

	_, err = db.Memories().Remember(ctx, "memories", api.Conversation{Scope: ada,
		Messages: []api.Message{{Role: api.RoleUser, Content: "I am vegan."}}})
	check(err)
	known, err := db.Memories().Recall(ctx, "memories", api.RecallQuery{Scope: ada, Text: "Am I vegan?", Tokens: 500})
	check(err)
	fmt.Println(known.Memories[0].Text) // known.Text has them all, with their dates
	// Output:
	// Has a dog called Pixel
	// I am vegan.
}

// This example submits a task, and waits until a worker in another goroutine has completed it.
func Example_tasks() {
	ctx := context.Background()
	dir, err := os.MkdirTemp("", "vectord")
	check(err)
	defer os.RemoveAll(dir)
	db, err := vectord.Open(dir, nil)
	check(err)
	defer db.Close()

	type Sum struct{ A, B int }

	w := worker.New(db, worker.Options{Queues: []string{"sums"}, Concurrency: 4})
	worker.Register(w, api.Function{Name: "add"}, func(_ context.Context, s Sum) (int, error) {
		return s.A + s.B, nil
	})
	ctx, stop := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() { check(w.Run(ctx)) })
	defer running.Wait()
	defer stop()

	submitted, err := db.Tasks().Submit(ctx, "sums", []api.NewTask{{Type: "add", Payload: []byte(`{"a": 2, "b": 3}`)}})
	check(err)
	check(submitted[0].Err)
	task, err := db.Tasks().Result(ctx, submitted[0].TaskID, time.Minute)
	check(err)
	fmt.Println(task.Status, string(task.Result))
	// Output: completed 5
}

func remember(ctx context.Context, db api.Database, user, text string) error {
	memories := []api.Memory{{Scope: api.MemoryScope{UserID: user}, Text: text}}
	_, err := db.Memories().Store(ctx, "memories", memories, nil, api.WriteOptions{})
	return err
}

// This example runs a function on a server. The function would also take a DB.
func Example_server() {
	ctx := context.Background()
	server, err := client.New("http://127.0.0.1:6333", client.Options{APIKey: os.Getenv("VECTORD_API_KEY")})
	check(err)
	check(remember(ctx, server, "ada", "Drinks green tea every morning"))
}
