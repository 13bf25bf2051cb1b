// Package growth measures how the costs of memories, documents and tasks grow with their number.
//
// A request should cost in proportion to its answer, and a start in proportion to what has changed.
// So each part of the benchmark fills a new server through several sizes, and repeats the same
// requests at each. The collections use the static model, so that embedding does not hide the rest.
package growth

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/vectord/vectord/bench/nodes"
	"github.com/vectord/vectord/client"
)

// Settings say what a Benchmark measures. Each list has ascending sizes. An empty list skips its
// part.
type Settings struct {
	Memories  []int // of one user
	Documents []int // that are stored through the API
	Files     []int // that vectord import reads
	Tasks     []int // that wait in one queue

	Requests int           // of each kind, at each size
	Idle     time.Duration // how long an empty server is watched; 0: not at all

	// Export is a folder that gets the questions, and the points of the documents at each size. Other
	// engines can then be measured with the same data. Empty: there is no export.
	Export string
}

// Limits of Settings.
const (
	SizeMax     = 100_000_000
	RequestsMax = 100_000
)

// Validate returns an error if the settings are unusable with some texts.
func (s *Settings) Validate(texts *Texts) error {
	if s.Requests < 1 || s.Requests > RequestsMax {
		return fmt.Errorf("requests: %d invalid, must be from 1 to %d", s.Requests, RequestsMax)
	}
	if s.Idle < 0 {
		return fmt.Errorf("idle: %v invalid, must not be negative", s.Idle)
	}
	if len(s.Memories)+len(s.Documents)+len(s.Files)+len(s.Tasks) == 0 && s.Idle == 0 {
		return errors.New("all parts are skipped, so there is nothing to measure")
	}

	err := errors.Join(checkSizes("memories", s.Memories), checkSizes("documents", s.Documents),
		checkSizes("files", s.Files), checkSizes("tasks", s.Tasks))
	if err != nil {
		return err
	}

	have := len(texts.documents)
	if slices.ContainsFunc(slices.Concat(s.Documents, s.Files), func(size int) bool { return size > have }) {
		return fmt.Errorf("the folder has only %d documents: choose smaller sizes than --documents %v and --files %v",
			have, s.Documents, s.Files)
	}
	return nil
}

func checkSizes(name string, sizes []int) error {
	previous := 0
	for _, size := range sizes {
		if size <= previous || size > SizeMax {
			return fmt.Errorf("%s: %v invalid, must ascend from 1 to at most %d", name, sizes, SizeMax)
		}
		previous = size
	}
	return nil
}

// Benchmark measures one program.
type Benchmark struct {
	Settings
	Texts *Texts

	NewServer func() (*nodes.Process, error) // returns a server without data that is not started
	Done      func(Figure)                   // called for each result
}

// Run runs all parts, also after one has failed. It returns the errors of all parts.
func (b *Benchmark) Run(ctx context.Context) error {
	if err := b.Validate(b.Texts); err != nil {
		return err
	}

	parts := []part{
		{name: memoriesPart, sizes: b.Memories, measure: (*runner).memories},
		{name: documentsPart, sizes: b.Documents, measure: (*runner).documents},
		{name: filesPart, sizes: b.Files, measure: (*runner).files},
		{name: tasksPart, sizes: b.Tasks, measure: (*runner).tasks},
	}
	if b.Idle > 0 {
		parts = append(parts, part{name: idlePart, sizes: []int{0}, measure: (*runner).idle})
	}

	var failed []error
	for _, p := range parts {
		if err := b.run(ctx, p); err != nil {
			failed = append(failed, fmt.Errorf("%s: %w", p.name, err))
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
	}
	return errors.Join(failed...)
}

// A part measures one kind of data.
type part struct {
	name  string
	sizes []int
	// measure grows the data from r.stored to r.size, and reports the figures of that size.
	measure func(r *runner, ctx context.Context) error
}

// run runs a part with a server of its own.
func (b *Benchmark) run(ctx context.Context, p part) (err error) {
	if len(p.sizes) == 0 {
		return nil
	}

	server, err := b.NewServer()
	if err != nil {
		return err
	}
	r := &runner{Benchmark: b, part: p.name, server: server}
	defer func() { err = errors.Join(err, r.close()) }()

	if r.client, err = client.New(server.URL, client.Options{Attempts: loadAttempts}); err != nil {
		return err
	}
	if err := r.start(ctx); err != nil {
		return err
	}

	for _, r.size = range p.sizes {
		if err := p.measure(r, ctx); err != nil {
			return err
		}
		r.stored = r.size
	}
	return nil
}
