// Package facts measures how well a language model finds facts in conversations.
package facts

import (
	"context"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/bench"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/memory"
)

// A model is worth its cost if it finds foundShareMin of the facts, and makes at most mistakesMax
// mistakes that mislead.
const foundShareMin, mistakesMax = 0.75, 1

const collection = "facts"

// Bench stores the conversations in an empty server that has the model.
type Bench struct {
	Memories *memory.Manager
	Tasks    api.Tasks
}

// Count says how many of some chances a model has taken.
type Count struct {
	Got int `json:"got"`
	Of  int `json:"of"`
}

func (c *Count) add(got bool) {
	c.Of++
	if got {
		c.Got++
	}
}

// Report is the result of a Bench.
type Report struct {
	Found    Count    `json:"found"`    // of the facts
	Replaced Count    `json:"replaced"` // of the memories that have changed
	Lost     Count    `json:"lost"`     // of the memories that still hold
	False    int      `json:"false"`    // stored facts that are wrong
	Seconds  float64  `json:"seconds"`  // for a conversation
	Use      bool     `json:"use"`      // the verdict
	Notes    []string `json:"notes"`    // each mistake
}

// Run runs the benchmark. progress is called with each step.
func (b *Bench) Run(ctx context.Context, progress func(step string)) (r Report, err error) {
	if err := b.Memories.EnsureCollection(ctx, collection); err != nil {
		return r, err
	}

	began := time.Now()
	for i := range conversations {
		progress(fmt.Sprintf("conversation %d of %d", i+1, len(conversations)))
		if err := b.try(ctx, api.MemoryScope{UserID: fmt.Sprint(i)}, &conversations[i], &r); err != nil {
			return r, err
		}
	}

	r.Seconds = time.Since(began).Seconds() / float64(len(conversations))
	r.Use = float64(r.Found.Got) >= foundShareMin*float64(r.Found.Of) && r.False+r.Lost.Got <= mistakesMax
	return r, nil
}

// try lets the model read a conversation, and adds the outcome to the report.
func (b *Bench) try(ctx context.Context, scope api.MemoryScope, c *conversation, r *Report) error {
	for _, text := range slices.Concat(c.changed, c.holds) {
		known := []api.Memory{{Text: text, Scope: scope}}
		if _, err := b.Memories.StoreMemories(ctx, collection, known, nil, api.WriteOptions{}); err != nil {
			return err
		}
	}

	said, err := b.Memories.Remember(ctx, collection, api.Conversation{Scope: scope, Messages: c.messages()}, memory.Caller{})
	if err != nil {
		return err
	}
	if err := b.await(ctx, said.Tasks[0], r); err != nil {
		return err
	}

	page, err := b.Memories.ListMemories(ctx, collection, api.MemoryList{Scope: scope, Limit: api.MaxMemories, Select: api.Selection{Payload: true}})
	if err != nil {
		return err
	}
	var stored []string
	for _, m := range backend.DecodeMemories(page.Memories) {
		stored = append(stored, m.Text)
	}
	r.score(c, stored)
	return nil
}

// await waits for a task. An unreadable answer is the model's mistake. Other failures end the
// benchmark, because the task would be retried for an hour.
func (b *Bench) await(ctx context.Context, id api.TaskID, r *Report) error {
	for {
		task, err := b.Tasks.Result(ctx, id, time.Second)
		switch {
		case err != nil:
			return err
		case task.Status == api.TaskCompleted:
			return nil
		case task.Status == api.TaskFailed:
			r.Notes = append(r.Notes, "no answer: "+task.Error.Message)
			return nil
		case task.Error != nil:
			return fmt.Errorf("%s", task.Error.Message)
		}
	}
}

// score compares the memories after a conversation with the expected ones.
func (r *Report) score(c *conversation, stored []string) {
	note := func(what, text string) { r.Notes = append(r.Notes, what+": "+text) }
	facts := slices.DeleteFunc(slices.Clone(stored), func(text string) bool {
		return slices.Contains(c.changed, text) || slices.Contains(c.holds, text)
	})

	for _, pattern := range c.finds {
		found := slices.ContainsFunc(facts, regexp.MustCompile("(?i)"+pattern).MatchString)
		r.Found.add(found)
		if !found {
			note("missed", pattern)
		}
	}
	for _, fact := range facts {
		if c.isFalse != "" && regexp.MustCompile("(?i)"+c.isFalse).MatchString(fact) {
			r.False++
			note("false", fact)
		}
	}

	for _, old := range c.changed {
		replaced := !slices.Contains(stored, old)
		r.Replaced.add(replaced)
		if !replaced {
			note("not replaced", old)
		}
	}
	for _, old := range c.holds {
		lost := !slices.Contains(stored, old)
		r.Lost.add(lost)
		if lost {
			note("lost", old)
		}
	}
}

// WriteTable prints the report.
func (r *Report) WriteTable(w io.Writer) error {
	row := func(name string, c Count) []string { return []string{name, fmt.Sprintf("%d of %d", c.Got, c.Of)} }
	rows := [][]string{row("facts found", r.Found), {"false facts", fmt.Sprint(r.False)}, row("outdated memories replaced", r.Replaced),
		row("true memories lost", r.Lost), {"seconds for a conversation", fmt.Sprintf("%.1f", r.Seconds)}}
	if err := bench.Table(w, []string{"measure", "result"}, rows); err != nil {
		return err
	}

	verdict := "Do not use this model. Without one, the messages are recalled anyway."
	if r.Use {
		verdict = "This model is good enough to use."
	}
	_, err := fmt.Fprintf(w, "\n%s\n", strings.Join(append(slices.Clone(r.Notes), verdict), "\n"))
	return err
}
