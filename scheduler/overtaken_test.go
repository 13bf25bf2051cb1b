package scheduler

import (
	"context"
	"slices"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/internal/reqctx"
)

// These tests let a second call take effect after the first one has begun, and before its command
// reaches the log. The first call must then behave as if it had begun later.

// overtakingLog calls overtake before it applies its first command.
type overtakingLog struct {
	*harness
	overtake func()
}

func (l overtakingLog) Propose(ctx context.Context, command []byte) (logentry.Result, error) {
	l.s.log = l.harness
	l.overtake()
	return l.harness.Propose(ctx, command)
}

// overtakeNextCall lets another call overtake the next command.
func (h *harness) overtakeNextCall(other func() error) {
	h.s.log = overtakingLog{h, func() { h.must(other()) }}
}

func (h *harness) queueConfig(name string) api.QueueConfig {
	h.t.Helper()
	info, err := h.s.Queues().Get(background, name)
	h.must(err)
	return info.Config
}

func TestPutKeepsAnOvertakingPause(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.queue("q", nil)

	h.overtakeNextCall(func() error { return h.s.Queues().Pause(background, "q", true) })
	h.queue("q", func(c *api.QueueConfig) { c.MaxAttempts = 7 })

	if c := h.queueConfig("q"); !c.Paused || c.MaxAttempts != 7 {
		t.Errorf("got paused %t and %d attempts, want true and 7", c.Paused, c.MaxAttempts)
	}
}

func TestOvertakenPatch(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.queue("q", nil)
	patch := func(settings string) error {
		return h.s.Queues().Patch(background, "q", api.QueuePatch{Settings: []byte(settings)})
	}

	h.overtakeNextCall(func() error { return patch(`{"backoff": {"factor": 3}}`) })
	h.must(patch(`{"backoff": {"jitter": 0.5}}`))
	if b := h.queueConfig("q").Backoff; b.Factor != 3 || b.Jitter != 0.5 {
		t.Errorf("got factor %v and jitter %v, want 3 and 0.5", b.Factor, b.Jitter)
	}

	// Each of these patches is valid alone, but not after the other.
	h.overtakeNextCall(func() error { return patch(`{"backoff": {"initial_ms": 9000}}`) })
	if err := patch(`{"backoff": {"max_ms": 5000}}`); api.KindOf(err) != api.KindUnprocessable {
		t.Errorf("a longest backoff below the first: got %v, want a refusal", err)
	}

	h.overtakeNextCall(func() error { return h.s.Queues().Delete(background, "q", false) })
	if err := patch(`{"max_depth": 1}`); api.CodeOf(err) != api.CodeQueueNotFound {
		t.Errorf("a patch of a deleted queue: got %v, want %s", err, api.CodeQueueNotFound)
	}
}

// TestOvertakenCallsSpareAgentsOfOthers gives an agent to another queue, while a caller that may
// only use the agent's earlier queue changes it.
func TestOvertakenCallsSpareAgentsOfOthers(t *testing.T) {
	limited := reqctx.WithQueues(background, []string{"own"})
	f := func(want api.Kind, call func(api.Agents) error) {
		t.Helper()
		h := newHarness(t)
		defer h.close()
		h.agent("a", 1, "own")

		h.overtakeNextCall(func() error {
			return h.s.Agents().Register(background, "a", api.AgentConfig{Queues: []string{"other"}})
		})
		if err := call(h.s.Agents()); err == nil || api.KindOf(err) != want {
			t.Errorf("got the error %v, want one of the kind %v", err, want)
		}

		a, err := h.s.Agents().Get(background, "a")
		h.must(err)
		if a.Status != api.AgentActive || !slices.Equal(a.Queues, []string{"other"}) {
			t.Errorf("the agent is %s and serves %v, want it active in the other queue", a.Status, a.Queues)
		}
	}

	f(api.KindConflict, func(a api.Agents) error { return a.Register(limited, "a", api.AgentConfig{Queues: []string{"own"}}) })
	f(api.KindNotFound, func(a api.Agents) error { return a.Drain(limited, "a", true) })
	f(api.KindNotFound, func(a api.Agents) error { return a.Remove(limited, "a") })
}

// anySize makes vectors of the size that it is asked for.
type anySize struct{}

func (anySize) Embed(_ context.Context, texts []string, size int, _ bool) ([][]float32, error) {
	return slices.Repeat([][]float32{slices.Repeat([]float32{1}, size)}, len(texts)), nil
}

func (anySize) Truncates(string, int) bool { return false }

func (anySize) Fingerprint(context.Context, int) (api.ModelFingerprint, error) {
	return api.ModelFingerprint{}, nil
}

func TestRegistrationOvertakenByAnotherVectorSize(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.s.o.Embedder = anySize{}
	config := api.AgentConfig{Queues: []string{"q"}, Texts: []string{"bills"}}
	h.queue("q", func(c *api.QueueConfig) { c.Routing.VectorSize = 2 })
	h.must(h.s.Agents().Register(background, "first", config)) // stores the model

	h.overtakeNextCall(func() error {
		return h.s.Queues().Patch(background, "q", api.QueuePatch{Settings: []byte(`{"routing": {"vector_size": 3}}`)})
	})
	h.must(h.s.Agents().Register(background, "second", config))

	a, err := h.s.Agents().Get(background, "second")
	h.must(err)
	if got := len(a.Vectors[0]); got != 3 {
		t.Errorf("got a vector of %d components, want 3", got)
	}
}
