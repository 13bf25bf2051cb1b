package replica

import (
	"cmp"
	"context"
	"fmt"
	"net/url"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/scheduler"
	"github.com/vectord/vectord/scheduler/cron"
	"github.com/vectord/vectord/scheduler/webhook"
)

// TaskOptions configure a scheduler, with its schedules and its webhooks.
type TaskOptions struct {
	// The function Open sets Now, Jump, Manual, Replicated, Admit, MemoryShort, Owed, Version and
	// Observer. If Points is nil, completed tasks write to the collections of this replica.
	scheduler.Options
	Team        string              // empty: the tasks are those of the whole cluster
	AllowedURLs func(*url.URL) bool // see webhook.Options
	// Follow is called like scheduler.Observer.ReservedChanged; nil: nothing else follows.
	Follow func(key string, version uint64, value []byte)
	// CreateFor is memory.Manager.CreateFor, for completions; nil: they create no collection.
	CreateFor func(ctx context.Context, collection string, memories []api.Memory, failure error) error
}

// creatingPoints lets the memories of a completion create their collection, as a plain write does.
type creatingPoints struct {
	scheduler.Points
	createFor func(ctx context.Context, collection string, memories []api.Memory, failure error) error
}

// PrepareWrites implements scheduler.Points.
func (p creatingPoints) PrepareWrites(ctx context.Context, e *api.Effects) (logentry.EffectWrites, error) {
	writes, err := p.Points.PrepareWrites(ctx, e)
	if err == nil || e.Memories == nil {
		return writes, err
	}

	if err := p.createFor(ctx, e.Memories.Collection, e.Memories.Memories, err); err != nil {
		return writes, err
	}
	return p.Points.PrepareWrites(ctx, e)
}

func (r *Replica) openTasks(o *Options) (err error) {
	tasks, metrics := o.Tasks.Options, prometheus.NewRegistry()
	tasks.Metrics, tasks.Replicated = metrics, o.Group != nil
	_, state := r.Clock.State()
	tasks.Now, tasks.Jump, tasks.Manual = r.Clock.Now, state.Jump, r.node.IsManual()
	if tasks.Points == nil {
		tasks.Points = ownPoints{r}
	}
	if o.Tasks.CreateFor != nil {
		tasks.Points = creatingPoints{tasks.Points, o.Tasks.CreateFor}
	}
	tasks.Logger = cmp.Or(tasks.Logger, o.Logger)
	r.Schedules = cron.NewManager(tasks.Logger)
	r.Webhooks = webhook.NewManager(webhook.Options{Team: o.Tasks.Team, Allowed: o.Tasks.AllowedURLs, Doubtful: r.Clock.Doubtful,
		Logger: tasks.Logger, Metrics: metrics})
	tasks.Observer = taskObserver{r, o.Tasks.Follow}
	tasks.Owed = r.Webhooks.Owed
	tasks.Admit = func() error { return r.DB.AdmitTasks() }
	tasks.Version = func() uint32 { return r.DB.Version() }
	tasks.MemoryShort = func() bool { return r.DB.FullOfTasks() }

	// The DB would limit the heap only after the tasks are loaded.
	if e := &o.Engine; e.SetHeapLimit != nil && e.Process.MemoryLimit() > 0 {
		e.SetHeapLimit(e.Process.HeapLimit())
	}
	if r.Scheduler, err = scheduler.Open(r.Store, tasks); err != nil {
		return fmt.Errorf("open data directory %q: %w", o.Dir, err)
	}
	o.Engine.TaskBytes = r.Scheduler.MemoryBytes

	r.Schedules.Start(r.Scheduler, r.Scheduler.Tasks(), r.Clock)
	r.Webhooks.Start(r.Scheduler, r.Scheduler)
	return r.export(metrics, o.Tasks.Metrics)
}

func (r *Replica) startTasks() {
	r.Scheduler.Start(tasksLog{r})
	r.work.Go(func() { service.Keep(r.stop, r.logger, r.Schedules.WatchZones) })
	r.work.Go(func() { r.Scheduler.WhileLeading(r.stop, r.Schedules.Run, r.Webhooks.Run) })
}

// taskObserver passes the changes of a scheduler to its schedules and its webhooks.
type taskObserver struct {
	*Replica
	follow func(key string, version uint64, value []byte) // nil: none
}

// TaskEnded implements scheduler.Observer.
func (o taskObserver) TaskEnded(queue string, task api.EndedTask) { o.Webhooks.Ended(queue, task) }

// ReservedChanged implements scheduler.Observer.
func (o taskObserver) ReservedChanged(key string, version uint64, value []byte) {
	o.Schedules.Follow(key, version, value)
	o.Webhooks.Follow(key, version, value)
	if o.follow != nil {
		o.follow(key, version, value)
	}
}
