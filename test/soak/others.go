package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
)

const (
	memories      = "memories"
	memoriesKept  = 200
	states        = 100
	stateBytes    = 1_000
	schedulesKept = 10
	flags         = 5
	briefPoints   = 100

	snapshots = 12 // in the whole run
)

// prepare creates everything that the load needs.
func (r *run) prepare(ctx context.Context) error {
	for _, name := range []string{collection, memories} {
		if err := r.client.Collections().Create(ctx, name, api.DefaultCollectionConfig(dimension, api.Cosine)); err != nil {
			return err
		}
	}
	for _, field := range []string{"herd", "color"} {
		body := fmt.Appendf(nil, `{"field_name":%q,"field_schema":"integer"}`, field)
		if err := r.client.Do(ctx, http.MethodPut, "/collections/"+collection+"/index?wait=true", body, nil); err != nil {
			return err
		}
	}
	config := api.DefaultQueueConfig()
	config.LeaseSeconds, config.MaxAttempts, config.ResultTTLSeconds = leaseSeconds, api.MaxAttempts, resultSeconds
	config.IdempotencyWindowSeconds, config.MaxDepth = resultSeconds, api.MaxQueueTasks
	config.Backoff = api.Backoff{InitialMS: 100, Factor: 1, MaxMS: 100}
	for _, name := range []string{workQueue, waitingQueue, scheduledQueue} {
		if err := r.client.Queues().Put(ctx, name, config); err != nil {
			return err
		}
	}
	filled := make(chan error, herds)
	for i := range herds {
		h := &herd{run: r, number: i, random: r.random("herd", i), clock: 1}
		r.herds = append(r.herds, h)
		go func() { filled <- h.fill(ctx, r.points()/herds) }()
	}
	err := r.fillWaiting(ctx)
	for range herds {
		err = errors.Join(err, <-filled)
	}
	return err
}

// begin starts all jobs.
func (r *run) begin(ctx context.Context) {
	for _, h := range r.herds {
		r.every(ctx, "changes of 25 points", changes*r.load/herds, h.change)
	}
	const searchers = 4
	for i := range searchers {
		r.every(ctx, "searches", searches*r.load/searchers, r.search(r.random("search", i)))
	}
	r.every(ctx, "submissions of 10 tasks", tasks*r.load/taskBatch, r.submit)
	r.all.Go(func() { r.audit(ctx) })
	for i := range r.scaled(agents, 2) {
		a := &agent{run: r, id: fmt.Sprint("agent-", i), random: r.random("agent", i), tcp: i%2 == 0}
		a.employ(ctx)
	}
	r.every(ctx, "memories", r.load, (&diary{run: r, random: r.random("memory", 0)}).step)
	r.every(ctx, "states", 10*r.load, (&board{run: r, random: r.random("state", 0), known: map[string]uint64{}}).step)
	r.every(ctx, "schedules", 1, (&timetable{run: r}).step)
	r.every(ctx, "flags", 1, (&switches{run: r}).step)
	r.every(ctx, "snapshots", snapshots/r.length.Seconds(), r.snapshot)
	r.every(ctx, "collections replaced", 0.1, r.brief)
}

// known returns nil if the error only says that the outcome of a request is unknown.
func known(err error) error {
	if errors.Is(err, client.ErrOutcomeUnknown) {
		return nil
	}
	return err
}

// diary stores memories and forgets the oldest ones.
type diary struct {
	*run
	random *rand.Rand
	last   uint64
}

func (d *diary) text(n uint64) string {
	random := rand.New(rand.NewPCG(n, 7))
	words := strings.Fields("ann bob likes needs red green tea coffee rust go python on mondays in paris oslo before after lunch never")
	random.Shuffle(len(words), func(i, j int) { words[i], words[j] = words[j], words[i] })
	return fmt.Sprintf("%s %d", strings.Join(words[:8], " "), n)
}

func (d *diary) step(ctx context.Context) error {
	d.last++
	id, scope := api.NumberID(d.last), api.MemoryScope{UserID: "ann"}
	_, err := d.client.Memories().Store(ctx, memories, []api.Memory{{ID: &id, Text: d.text(d.last), Scope: scope}}, nil, api.WriteOptions{})
	if err != nil {
		return err
	}
	if d.last > memoriesKept {
		old := api.MemorySelector{IDs: []api.PointID{api.NumberID(d.last - memoriesKept)}}
		if _, err := d.client.Memories().Forget(ctx, memories, old); known(err) != nil {
			return err
		}
	}
	n := d.last - uint64(d.random.IntN(int(min(d.last, memoriesKept/2))))
	hits, err := d.client.Memories().Search(ctx, memories, api.MemoryQuery{Text: d.text(n), Scope: scope, Limit: 10})
	if err != nil {
		return err
	}
	for _, hit := range hits {
		if *hit.ID == api.NumberID(n) {
			return nil
		}
	}
	return fmt.Errorf("memory %d is not found by its text", n)
}

// board changes states that nobody else changes.
type board struct {
	*run
	random *rand.Rand
	known  map[string]uint64 // versions by key; a missing state was deleted
}

func (b *board) step(ctx context.Context) error {
	key := fmt.Sprint("state-", b.random.IntN(states))
	before := b.known[key]
	if b.random.IntN(10) == 0 {
		delete(b.known, key)
		_, err := b.client.States().Delete(ctx, key, nil)
		return err
	}
	value := fmt.Sprintf("%0*d", stateBytes, b.random.Uint64())
	state, err := b.client.States().Put(ctx, key, []byte(value), api.StateWrite{IfVersion: &before})
	if errors.Is(err, client.ErrOutcomeUnknown) {
		// The first write may still take effect, but not after the second one.
		state, err = b.client.States().Put(ctx, key, []byte(value), api.StateWrite{})
	}
	if err != nil {
		return err
	}
	b.known[key] = state.Version
	read, _, err := b.client.States().Wait(ctx, key, 0, 0)
	if err == nil && (read.Version != state.Version || string(read.Value) != value) {
		err = fmt.Errorf("%s has version %d, and should have %d", key, read.Version, state.Version)
	}
	return err
}

// timetable creates schedules, and deletes each after it has run.
type timetable struct {
	*run
	last int
}

func (t *timetable) name(n int) string { return fmt.Sprint("schedule-", n%(2*schedulesKept)) }

func (t *timetable) step(ctx context.Context) error {
	t.last++
	s := api.Schedule{Queue: scheduledQueue, EverySeconds: 5}
	if _, err := t.client.PutSchedule(ctx, t.name(t.last), s, nil); err != nil {
		return err
	}
	if t.last <= schedulesKept {
		return nil
	}
	old := t.name(t.last - schedulesKept)
	for {
		info, err := t.client.Schedule(ctx, old)
		if err != nil {
			return err
		}
		if info.LastRun != nil {
			_, err := t.client.DeleteSchedule(ctx, old, nil)
			return err
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(100 * time.Millisecond):
		}
	}
}

// switches creates, evaluates and deletes flags.
type switches struct {
	*run
	last int
}

func (s *switches) step(ctx context.Context) error {
	s.last++
	name := fmt.Sprint("soak/", s.last%flags)
	flag := api.Flag{Variants: map[string]json.RawMessage{"on": []byte("true"), "off": []byte("false")}, DefaultVariant: "off",
		Split:  []api.FlagShare{{Variant: "on", Percent: 50}},
		Guards: []api.FlagGuard{{Metric: "errors", Max: 2, WindowSeconds: api.MinFlagWindowSeconds, ReturnTo: "off"}}}
	if _, err := s.client.PutFlag(ctx, name, flag, nil); err != nil {
		return err
	}
	body := fmt.Appendf(nil, `{"context":{"targetingKey":"user-%d"}}`, s.last)
	if err := s.client.Do(ctx, http.MethodPost, "/ofrep/v1/evaluate/flags/"+url.PathEscape(name), body, nil); err != nil {
		return err
	}
	if err := s.client.ReportOutcomes(ctx, name, []api.FlagOutcome{{Variant: "on", Metric: "errors", Value: 1}}); known(err) != nil {
		return err
	}
	if s.last%3 == 0 {
		_, err := s.client.DeleteFlag(ctx, name, nil)
		return err
	}
	return nil
}

// snapshot makes a snapshot of the points, and deletes all that exist. There may be several if the
// server was restarted in between.
func (r *run) snapshot(ctx context.Context) error {
	const path = "/collections/" + collection + "/snapshots"
	if err := r.client.Do(ctx, http.MethodPost, path, nil, nil); err != nil {
		return err
	}
	var list []struct{ Name string }
	if err := r.client.Do(ctx, http.MethodGet, path, nil, &list); err != nil {
		return err
	}
	if len(list) == 0 {
		return errors.New("the snapshot is not in the list")
	}
	for _, s := range list {
		err := r.client.Do(ctx, http.MethodDelete, path+"/"+url.PathEscape(s.Name), nil, nil)
		if err != nil && client.StatusOf(err) != http.StatusNotFound {
			return err
		}
	}
	return nil
}

// brief replaces a small collection by a new one, and uses that.
func (r *run) brief(ctx context.Context) error {
	const name = "brief"
	if _, err := r.client.Collections().Delete(ctx, name); err != nil {
		return known(err) // the collection may still exist, so the next step deletes it again
	}
	if err := r.client.Collections().Create(ctx, name, api.DefaultCollectionConfig(dimension, api.Cosine)); err != nil {
		return known(err) // the next step deletes it
	}
	batch := make([]api.Point, briefPoints)
	for i := range batch {
		batch[i] = api.Point{ID: api.NumberID(uint64(i)), Vectors: api.Unnamed(vectorOf(uint64(i), 0))}
	}
	if _, err := r.client.Load(ctx, name, batch, api.WriteOptions{}); err != nil {
		return err
	}
	n, err := r.client.Points().Count(ctx, name, api.CountRequest{})
	if err == nil && n != briefPoints {
		err = fmt.Errorf("%d points, expected %d", n, briefPoints)
	}
	return err
}
