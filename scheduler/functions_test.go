package scheduler

import (
	"slices"
	"testing"

	"github.com/vectord/vectord/api"
)

// offer registers an agent of the queue q with a function for each topic.
func (h *harness) offer(agent string, topics ...string) {
	config := api.AgentConfig{Queues: []string{"q"}, Capacity: 100, Functions: []api.Function{{Name: "undescribed"}}}
	for _, topic := range topics {
		config.Functions = append(config.Functions,
			api.Function{Name: topic, Examples: []string{"my " + topic, "about the " + topic, topic + " problem"}})
	}
	h.must(h.s.Agents().Register(background, agent, config))
}

// TestTextChoosesFunction has two versions of a worker that differ in one of many functions.
func TestTextChoosesFunction(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.embedWith(embedWords)
	h.offer("old", topics[1:]...)
	h.offer("a", topics...)
	for _, topic := range slices.Backward(topics) {
		h.accepted("q", api.NewTask{Text: "a question about my " + topic, Payload: []byte(topic)})
	}
	leased := h.lease("old", 100)
	if len(leased) != len(topics)-1 {
		t.Fatalf("the old agent got %d tasks", len(leased))
	}
	for _, task := range append(leased, h.next()) {
		if task.Function != string(task.Payload) {
			t.Errorf("%q went to %q", task.Text, task.Function)
		}
	}
	if task := h.start(api.NewTask{Type: "undescribed", Text: "my bill"}); task.Function != "" {
		t.Errorf("a text has overruled the type: %q", task.Function)
	}
}

// TestStepsBindFunction checks that no function ever sees the steps of another.
func TestStepsBindFunction(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.embedWith(embedWords)
	h.queue("q", func(c *api.QueueConfig) { c.Routing.MinSimilarity = 0 })
	h.offer("a", "bug")
	task := h.start(api.NewTask{Text: "my bill"})
	h.record(task, returned("model", "1"))
	h.offer("a", "bug", "bill")
	h.must(h.under(task, api.TaskCall{Kind: api.CallRelease}).Err)
	h.agent("plain", 1, "q")
	if len(h.lease("plain", 1)) > 0 {
		t.Fatal("an agent without functions got the steps of one")
	}
	h.must(h.s.Agents().Remove(background, "plain"))
	if task = h.next(); task.Function != "bug" || task.Steps != 1 {
		t.Fatalf("the task has changed its function: %+v", task)
	}
	h.must(h.under(task, api.TaskCall{Kind: api.CallRelease, NotForMe: true}).Err)
	if task = h.next(); task.Function != "bill" || task.Steps != 0 {
		t.Fatalf("after it was handed back: %+v", task)
	}
	h.record(task, returned("model", "2"))
	h.wantSteps(task.ID, "model completed 2")
}
