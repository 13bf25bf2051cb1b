package console_test

import (
	"context"
	"io/fs"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/docs"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/models/embedding/minilm/minilmtest"
	"github.com/vectord/vectord/node"
	"github.com/vectord/vectord/server/internal/console"
)

// open returns the demo of an empty node, and the node.
func open(t *testing.T) (console.Demo, *node.Node) {
	t.Helper()
	n, err := node.Open(node.Config{DataDir: t.TempDir(), Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := n.Close(); err != nil {
			t.Error(err)
		}
	})
	return console.Demo{Engine: n.Engine(), Scheduler: n.Scheduler()}, n
}

// contents names the collections, queues, agents and tasks of the demo's node.
func contents(t *testing.T, d console.Demo) (names []string) {
	t.Helper()
	for _, name := range d.Engine.Collections() {
		names = append(names, "collection "+name)
	}

	queues, err := d.Scheduler.Queues().List(t.Context())
	testutil.Must(t, err)
	for _, q := range queues {
		names = append(names, "queue "+q.Name)
	}

	agents, err := d.Scheduler.Agents().List(t.Context())
	testutil.Must(t, err)
	for _, a := range agents {
		names = append(names, "agent "+a.ID)
	}

	tasks, _, err := d.Scheduler.Tasks().Scroll(t.Context(), api.TaskScroll{})
	testutil.Must(t, err)
	for _, task := range tasks {
		names = append(names, "task "+task.ID.String())
	}
	return names
}

// TestLongDemo loads the demo, tries everything that it suggests, and removes it.
func TestLongDemo(t *testing.T) {
	testutil.Long(t)
	minilmtest.Need(t)
	d, server := open(t)
	ctx := t.Context()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	began := time.Now()
	content, err := d.Load(ctx)
	must(err)
	t.Logf("loaded %d passages in %v", content.Passages, time.Since(began))

	ask := func() {
		t.Helper()
		for i, question := range content.Questions {
			found, err := d.Engine.SearchDocuments(ctx, console.Collection, api.DocumentQuery{Text: question, Limit: 3})
			must(err)
			answers := func(h api.DocumentHit) bool { return strings.Contains(h.Heading, console.Answers[i]) }
			if !slices.ContainsFunc(found.Passages, answers) {
				t.Errorf("%s: found %+v, want %q", question, found, console.Answers[i])
			}
		}
	}
	ask() // by words

	for _, task := range content.Tasks {
		decision, err := d.Scheduler.Router().Route(ctx, api.RouteRequest{Queue: console.Queue, Text: task.Text})
		must(err)
		if decision.AgentID != task.AgentID {
			t.Errorf("%q is for %q, want %q", task.Text, decision.AgentID, task.AgentID)
		}
	}
	// Play an agent that remembers something, and leave other tasks in several states.
	_, err = d.Scheduler.Tasks().Submit(ctx, console.Queue, []api.NewTask{{Text: content.Tasks[0].Text}, {Text: content.Tasks[0].Text}, {Text: content.Tasks[1].Text}})
	must(err)
	held, err := d.Scheduler.Tasks().Lease(ctx, api.LeaseRequest{AgentID: content.Tasks[0].AgentID, MaxTasks: 1, WaitMS: api.MaxLeaseWaitMillis})
	must(err)
	if len(held) != 1 {
		t.Fatalf("leased %d tasks", len(held))
	}
	outcomes, err := d.Scheduler.Tasks().Call(ctx, []api.TaskCall{{Kind: api.CallComplete, ID: held[0].ID, LeaseID: held[0].LeaseID,
		Effects: api.Effects{Memories: &api.MemoryEffects{Collection: console.Collection, Memories: []api.Memory{{Text: "The letter is in French."}}}}}})
	must(err)
	must(outcomes[0].Err)
	if _, err = d.Scheduler.Tasks().Lease(ctx, api.LeaseRequest{AgentID: content.Tasks[1].AgentID, WaitMS: api.MaxLeaseWaitMillis}); err != nil {
		t.Fatal(err)
	}

	// A second call repairs the demo and keeps the memory.
	points, err := server.Engine().Count(ctx, console.Collection, api.CountRequest{})
	must(err)
	must(testutil.ErrOf(d.Engine.DeleteDocuments(ctx, console.Collection, []string{"docs/guides/console.md"})))
	stale := []api.NewDocument{{Name: "docs/OLD.md", Text: "no longer in the manual"}}
	must(testutil.ErrOf(d.Engine.StoreDocuments(ctx, console.Collection, stale, api.DocumentOptions{NoWait: true})))
	must(d.Scheduler.Agents().Remove(ctx, "cook"))
	_, err = d.Load(ctx)
	must(err)
	if n, err := server.Engine().Count(ctx, console.Collection, api.CountRequest{}); n != points || err != nil {
		t.Errorf("%d points after the repair (%v), want %d", n, err, points)
	}
	if _, err := d.Scheduler.Agents().Get(ctx, "cook"); err != nil {
		t.Error(err)
	}

	files, err := fs.Glob(docs.Pages, "*/*.md")
	must(err)
	for _, file := range files { // storing a page again waits for its vectors
		text, err := docs.Pages.ReadFile(file)
		must(err)
		page := []api.NewDocument{{Name: "docs/" + file, Text: string(text)}}
		must(testutil.ErrOf(d.Engine.StoreDocuments(ctx, console.Collection, page, api.DocumentOptions{})))
	}
	ask() // also by meaning

	if existed, err := d.Remove(ctx); !existed || err != nil {
		t.Errorf("removed %v, %v", existed, err)
	}
	if left := contents(t, d); len(left) > 0 {
		t.Errorf("left: %v", left)
	}
	if existed, err := d.Remove(ctx); existed || err != nil {
		t.Errorf("removed again: %v, %v", existed, err)
	}
}

// TestForeign checks that neither loading nor removing the demo touches anything that the demo has
// not made.
func TestForeign(t *testing.T) {
	f := func(name string, create func(context.Context, console.Demo) error) {
		t.Run(name, func(t *testing.T) {
			d, _ := open(t)
			if err := create(t.Context(), d); err != nil {
				t.Fatal(err)
			}
			before := contents(t, d)

			_, err := d.Load(t.Context())
			if api.KindOf(err) != api.KindConflict || !strings.Contains(err.Error(), name) {
				t.Errorf("loaded: %v", err)
			}
			if existed, err := d.Remove(t.Context()); api.KindOf(err) != api.KindConflict || existed {
				t.Errorf("removed: %v, %v", existed, err)
			}
			if after := contents(t, d); !slices.Equal(after, before) {
				t.Errorf("there are now %v, want %v", after, before)
			}
		})
	}
	config := api.DefaultCollectionConfig(2, api.Dot)
	f(console.Collection, func(ctx context.Context, d console.Demo) error {
		return d.Engine.CreateCollection(ctx, console.Collection, config)
	})
	f(console.Queue, func(ctx context.Context, d console.Demo) error {
		return d.Scheduler.Queues().Put(ctx, console.Queue, api.DefaultQueueConfig())
	})
	f("cook", func(ctx context.Context, d console.Demo) error {
		return d.Scheduler.Agents().Register(ctx, "cook", api.AgentConfig{Queues: []string{"kitchen"}})
	})
	f("collection", func(ctx context.Context, d console.Demo) error { // an alias with the collection's name
		if err := d.Engine.CreateCollection(ctx, "own", config); err != nil {
			return err
		}
		return d.Engine.UpdateAliases(ctx, []api.AliasAction{{Create: &api.Alias{Name: console.Collection, Collection: "own"}}})
	})
}
