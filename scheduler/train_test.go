package scheduler

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/affinity"
	"github.com/vectord/vectord/scheduler/internal/commands"
)

// embedWords is a model whose vector of a text is the sum of a random vector for each word.
func embedWords(_ context.Context, texts []string, _ int, _ bool) (vectors [][]float32, err error) {
	for _, text := range texts {
		v := make([]float32, 128)
		for _, word := range strings.Fields(text) {
			rng := rand.New(rand.NewPCG(xxh3.HashString(word), 1))
			for i := range v {
				v[i] += float32(rng.NormFloat64())
			}
		}
		vectors = append(vectors, v)
	}
	return vectors, nil
}

// fakeEmbedder is an Embedder that reads texts of any length.
type fakeEmbedder affinity.Embed

func (f fakeEmbedder) Embed(ctx context.Context, texts []string, size int, queries bool) ([][]float32, error) {
	return f(ctx, texts, size, queries)
}

func (fakeEmbedder) Truncates(string, int) bool { return false }

func (f fakeEmbedder) Fingerprint(ctx context.Context, size int) (api.ModelFingerprint, error) {
	vectors, err := f(ctx, []string{"fingerprint"}, size, true)
	return api.NewModelFingerprint(vectors), err
}

func (h *harness) embedWith(embed fakeEmbedder) {
	h.s.o.Embedder, h.dispatcher.embed = embed, h.s.embed
}

var topics = []string{"bill", "bug", "trip", "leave", "printer", "parcel", "salary", "parking"}

// newDesk returns a harness with an agent for each topic, which has five examples.
func newDesk(t *testing.T, edit func(*api.QueueConfig)) *harness {
	h := newHarness(t)
	h.embedWith(embedWords)
	h.queue("desk", edit)
	for _, topic := range topics {
		config := api.AgentConfig{Queues: []string{"desk"}}
		for i := range 5 {
			config.Texts = append(config.Texts, fmt.Sprintf("please %s %s%d", topic, topic, i))
		}
		h.must(h.s.Agents().Register(background, topic, config))
	}
	return h
}

func (h *harness) route(text string) api.Decision {
	h.t.Helper()
	d, err := h.s.Router().Route(background, api.RouteRequest{Queue: "desk", Text: text})
	h.must(err)
	return d
}

// TestUnfitTasks has a task that is similar enough to the agents, but unlike their examples.
func TestUnfitTasks(t *testing.T) {
	f := func(fallback string, minSimilarity float64, refused bool) {
		t.Helper()
		h := newDesk(t, func(c *api.QueueConfig) { c.Routing.Fallback, c.Routing.MinSimilarity = fallback, minSimilarity })
		defer h.close()
		h.agent("person", 1, "other")
		if d := h.route("please bug again"); d.AgentID != "bug" || d.Candidates[0].Fit <= 0 {
			t.Errorf("fallback %s: a proper task: %+v", fallback, d)
		}
		if d := h.route("please sing"); (d.AgentID == "") != refused || d.Candidates[0].Similarity < 0.6 {
			t.Errorf("fallback %s: an unfit task: %+v", fallback, d)
		}
		out := h.submit("desk", api.NewTask{Text: "please sing"})
		if got := api.CodeOf(out.Err) == api.CodeNoEligibleAgent || len(h.lease("person", 1)) > 0; got != refused {
			t.Errorf("fallback %s: the fallback was used: %t, error %v", fallback, got, out.Err)
		}
	}
	f("reject", 0.55, true)
	f("agent:person", 0.55, true)
	f("queue:other", 0.55, true)
	f("reject", 0, false)
	f("wait", 0.55, false)
	f("any", 0.55, false)
}

// TestTasksFlowDuringTraining stops training in the middle. It would never end if training had the
// scheduler's lock.
func TestTasksFlowDuringTraining(t *testing.T) {
	h := newDesk(t, nil)
	defer h.close()
	began, proceed, routed := make(chan struct{}), make(chan struct{}), make(chan api.Decision)
	h.embedWith(func(ctx context.Context, texts []string, size int, queries bool) ([][]float32, error) {
		if len(texts) > 1 {
			close(began)
			<-proceed
		}
		return embedWords(ctx, texts, size, queries)
	})
	go func() {
		d, _ := h.s.Router().Route(background, api.RouteRequest{Queue: "desk", Text: "a bug"})
		routed <- d
	}()
	<-began
	h.agent("a", 1, "other")
	h.accepted("other", api.NewTask{})
	h.complete(h.lease("a", 1)[0])
	close(proceed)
	if d := <-routed; d.AgentID != "bug" || !h.hasClassifier() {
		t.Errorf("the request that waited for the classifier: %+v", d)
	}
}

// hasClassifier reports whether "desk" has one for tasks without tags.
func (h *harness) hasClassifier() bool {
	h.s.state.Lock()
	defer h.s.state.Unlock()
	return h.s.state.queues["desk"].trainings.modelOf("", h.now) != nil
}

func TestTrainingFails(t *testing.T) {
	h := newDesk(t, nil)
	defer h.close()
	var down atomic.Bool
	h.embedWith(func(ctx context.Context, texts []string, size int, queries bool) ([][]float32, error) {
		if down.Load() && len(texts) > 1 {
			return nil, errors.New("the model is down")
		}
		return embedWords(ctx, texts, size, queries)
	})
	f := func(trained bool) {
		t.Helper()
		if d := h.route("a bug"); d.AgentID != "bug" || h.hasClassifier() != trained {
			t.Errorf("trained should be %t: %+v", trained, d)
		}
	}
	down.Store(true)
	f(false)
	down.Store(false)
	f(false)
	h.pass(trainBackoff.Milliseconds())
	f(true)
}

// TestLearningAWord teaches a word that is in no description, while a task with it waits.
func TestLearningAWord(t *testing.T) {
	for _, durability := range []api.Durability{api.Replicated, api.InMemory} {
		h := newDesk(t, func(c *api.QueueConfig) { c.Durability, c.Routing.MinSimilarity = durability, 0.7 })
		first, second := h.accepted("desk", api.NewTask{Text: "falcon down"}), h.accepted("desk", api.NewTask{Text: "falcon down again"})
		if held := h.lease("printer", 1); len(held) > 0 {
			t.Fatalf("%s: the agent gets %q", durability, held[0].Text)
		}
		_, err := h.s.Router().Reassign(background, first, "printer")
		h.must(err)
		for _, want := range []api.TaskID{first, second} {
			held := h.lease("printer", 1)
			if len(held) == 0 || held[0].ID != want {
				t.Fatalf("%s: the agent gets %+v, want %s", durability, held, want)
			}
			h.complete(held[0])
		}
		other := h.replay()
		sameRows(t, other.rows(), h.rows())
		examples, err := other.s.Router().Examples(background, "desk", 0)
		if want := durability == api.Replicated; err != nil || (len(examples) == 1) != want {
			t.Errorf("%s: another replica has the examples %+v, %v", durability, examples, err)
		}
		other.close()
		h.must(h.s.Queues().Delete(background, "desk", false))
		for key := range h.rows() {
			if key[0] == commands.TableExample {
				t.Errorf("%s: an example has outlived its queue", durability)
			}
		}
		h.close()
	}
}

// TestAlikeAgentsShare has workers of one trade whose texts differ a little.
func TestAlikeAgentsShare(t *testing.T) {
	h := newDesk(t, nil)
	defer h.close()
	bug, err := h.s.Agents().Get(background, "bug")
	h.must(err)
	workers := []string{"bug", "bug2", "bug3"}
	for _, id := range workers[1:] {
		h.must(h.s.Agents().Register(background, id, api.AgentConfig{Queues: bug.Queues, Texts: append(slices.Clone(bug.Texts), "please bug "+id+"x")}))
	}
	var got []string
	for range workers {
		id := h.route("please bug now").AgentID
		h.accepted("desk", api.NewTask{Text: "please bug now"})
		got = append(got, id)
		if id == "" || len(h.lease(id, 1)) != 1 {
			t.Fatalf("the tasks went to %q", got)
		}
	}
	slices.Sort(got)
	if !slices.Equal(got, workers) || h.route("please bug now").AgentID != "" {
		t.Errorf("the tasks went to %q, and the next goes to %q", got, h.route("please bug now").AgentID)
	}
}

// TestReassignBeforeGrant reassigns a task that was chosen for an agent, but not leased yet.
func TestReassignBeforeGrant(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.agent("a", 1, "q")
	h.agent("b", 1, "q")
	id := h.accepted("q", api.NewTask{})
	p, err := h.dispatcher.poll(background, &api.LeaseRequest{AgentID: "a"})
	h.must(err)
	_, err = h.s.Router().Reassign(background, id, "b")
	h.must(err)
	if leased, err := h.s.grantAll(background, h.dispatcher, p, 0); len(leased) > 0 || err != nil || len(h.lease("b", 1)) != 1 {
		t.Errorf("the first agent got %+v, %v", leased, err)
	}
}
