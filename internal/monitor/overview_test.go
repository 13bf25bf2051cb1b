package monitor

import (
	"context"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/test/oracle"
)

// of returns the overview of an engine for somebody who may read everything.
func of(ctx context.Context, e backend.Engine) Overview {
	var readers sync.WaitGroup
	defer readers.Wait()
	return Summarize(ctx, Source{Engine: e, MayRead: func(string) bool { return true }, Readers: &readers})
}

func TestOverviewIsBounded(t *testing.T) {
	e := oracle.New()
	config := api.DefaultCollectionConfig(2, api.Dot)
	for i := range OverviewPage + 2 {
		if err := e.CreateCollection(t.Context(), fmt.Sprintf("c%05d", i), config); err != nil {
			t.Fatal(err)
		}
	}
	if got := of(t.Context(), e); got.CollectionsTotal != OverviewPage+2 || len(got.Collections) != OverviewPage ||
		got.Collections[7].Name != "c00007" {
		t.Errorf("%d of %d collections", len(got.Collections), got.CollectionsTotal)
	}

	second := Source{Engine: e, MayRead: func(string) bool { return true }, Readers: new(sync.WaitGroup), Offset: OverviewPage}
	if got := Summarize(t.Context(), second).Collections; len(got) != 2 || got[0].Name != "c01000" {
		t.Errorf("the second page has %d collections, want the last 2", len(got))
	}
}

// slowEngine is an engine whose collection "far" answers only after release is closed.
type slowEngine struct {
	backend.Engine
	release chan struct{}
}

func (e slowEngine) CollectionInfo(name string) (api.CollectionInfo, error) {
	if name == "far" {
		<-e.release
	}
	return e.Engine.CollectionInfo(name)
}

// TestOverviewDoesNotWait checks that collections which do not answer hold up neither the overview
// nor other collections.
func TestOverviewDoesNotWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := slowEngine{oracle.New(), make(chan struct{})}
		for _, name := range []string{"far", "near"} {
			if err := e.CreateCollection(t.Context(), name, api.DefaultCollectionConfig(2, api.Dot)); err != nil {
				t.Fatal(err)
			}
		}
		s := Source{Engine: e, Readers: new(sync.WaitGroup)}
		begin := time.Now()
		states := s.collections(t.Context(), []string{"far", "gone", "near"})
		if took := time.Since(begin); took != OverviewTimeout {
			t.Errorf("took %v, want %v", took, OverviewTimeout)
		}
		if states[0].Status != StatusUnknown || states[len(states)-1].Status != api.StatusGreen {
			t.Errorf("states: %+v", states)
		}
		close(e.release)
		s.Readers.Wait()
		if states := s.collections(t.Context(), []string{"far", "gone", "near"}); len(states) != 2 ||
			states[0].Status != api.StatusGreen {
			t.Errorf("later: %+v", states)
		}
	})
}

func TestWarnings(t *testing.T) {
	ratio := func(x float64) *float64 { return &x }
	f := func(of func(w *warnings), level WarningLevel, path, text string) {
		t.Helper()
		var w warnings
		of(&w)
		want := []Warning{{Level: level, Text: text, Path: path}}
		if text == "" {
			want = nil
		}
		if got := w.sorted(); !slices.Equal(got, want) {
			t.Errorf("got  %+v\nwant %+v", got, want)
		}
		for _, one := range w.list {
			if _, err := url.Parse(one.Path); err != nil || !strings.HasSuffix(one.Text, ".") {
				t.Errorf("%+v (%v)", one, err)
			}
		}
	}
	collection := func(c Collection) func(*warnings) {
		c.Name = "a b"
		return func(w *warnings) { w.addCollection(&c) }
	}
	queue := func(config func(*api.QueueConfig), agents int, status api.TaskStatus, n int) func(*warnings) {
		q := api.QueueInfo{Name: "mail", Config: api.DefaultQueueConfig(), Agents: agents, Counts: map[api.TaskStatus]int{status: n}}
		config(&q.Config)
		return func(w *warnings) { w.addQueue(&q) }
	}
	usual := func(*api.QueueConfig) {}
	usage := func(u Usage) func(*warnings) { return func(w *warnings) { w.addUsage(&u) } }

	f(collection(Collection{Status: api.StatusGreen, Recall: ratio(0.94), RecallTarget: ratio(0.95)}), "", "", "")
	f(collection(Collection{Status: api.StatusGreen, Recall: ratio(0.9), RecallTarget: ratio(0.95)}), LevelWarning,
		"/collections/a%20b", `Searches of collection "a b" find 90 % of the nearest points, and the target is 95 %.`)
	f(collection(Collection{Status: api.StatusRed, Problem: "disk error"}), LevelError,
		"/collections/a%20b", `Collection "a b" has a problem: disk error.`)
	f(collection(Collection{Status: api.StatusGrey}), LevelWarning,
		"/collections/a%20b", `Too little memory is left to index collection "a b", so its searches are slow.`)
	f(collection(Collection{Status: StatusUnknown, Problem: "shard 1 is gone"}), LevelError,
		"/collections/a%20b/cluster", `Collection "a b" does not answer completely: shard 1 is gone.`)

	f(queue(usual, 0, api.TaskCompleted, 9), "", "", "")
	f(queue(usual, 1, api.TaskQueued, 9), "", "", "")
	f(queue(usual, 0, api.TaskQueued, 1), LevelWarning, "/agents", `No agent works for queue "mail", which has 1 task in line.`)
	f(queue(func(c *api.QueueConfig) { c.MaxInFlight = 0 }, 1, api.TaskQueued, 2), LevelWarning,
		"/queues/mail", `Queue "mail" is paused, and has 2 tasks in line.`)
	f(queue(func(c *api.QueueConfig) { c.MaxDepth, c.MaxOverflow = 1, 1 }, 1, api.TaskQueued, 2), LevelError,
		"/queues/mail", `Queue "mail" is full and refuses new tasks.`)
	f(queue(usual, 1, api.TaskFailed, 2), LevelWarning, "/queues/mail/dead_letters", `2 tasks of queue "mail" failed.`)
	crowded := func(w *warnings) {
		w.addQueue(&api.QueueInfo{Name: "mail", DeadLetterWarning: "dead letters take 90 %"})
	}
	f(crowded, LevelWarning, "/queues/mail/dead_letters", `In queue "mail", dead letters take 90 %.`)
	f(queue(usual, 1, api.TaskInputRequired, 1), LevelWarning, "/queues/mail",
		`Somebody must answer the questions of 1 task in queue "mail".`)

	f(usage(Usage{DiskFreeBytes: 11, DiskCapacityBytes: 100}), "", "", "")
	f(usage(Usage{DiskFreeBytes: 2e9, DiskCapacityBytes: 50e9}), LevelWarning, "/telemetry", "The disk of this node has 2.0 GB left.")
	f(usage(Usage{Refusal: fmt.Errorf("the disk is full")}), LevelError, "/telemetry", "This node refuses writes: the disk is full.")
}

func TestContents(t *testing.T) {
	type sizes map[string]int
	f := func(indexes sizes, want Contents) {
		t.Helper()
		info := api.CollectionInfo{Fields: map[string]api.FieldInfo{}}
		for path, n := range indexes {
			info.Fields[path] = api.FieldInfo{Points: n}
		}
		if got := collectionOf("c", &info, nil).Contents; got != want {
			t.Errorf("%v: %+v, want %+v", indexes, got, want)
		}
	}
	f(nil, Contents{})
	f(sizes{"kind": 9, "created_at": 9, "document": 9, "revision": 9}, Contents{}) // a user's own fields
	f(sizes{"kind": 9, "created_at": 3, "superseded_by": 0}, Contents{Memories: 3})
	f(sizes{"kind": 9, "document": 9, "revision": 9, "hash": 7}, Contents{Documents: 2, Passages: 7})
	f(sizes{"kind": 10, "created_at": 50, "superseded_by": 0, "document": 9, "revision": 9, "hash": 7}, Contents{1, 2, 7})
}
