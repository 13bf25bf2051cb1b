package scheduler

import (
	"slices"
	"time"

	"github.com/vectord/vectord/api"
)

// TagFlag chooses one more tag for each task of a queue; see api.QueueConfig.TagFlag. Any
// goroutine may call its methods. A TagFlag never changes: when a flag is changed, Flags.TagFlag
// returns another TagFlag. The scheduler compares the two with != to notice the change.
type TagFlag interface {
	// Tag returns the tag for a task of a run and a type, or "" for none.
	Tag(id api.TaskID, kind string) string
	// Tags returns all tags that the flag can choose.
	Tags() []string
}

// flagInterval is how often the dispatcher checks whether a flag has changed, and whether other
// agents have its tags now.
const flagInterval = time.Second

// flagged holds a queue's flag.
type flagged struct {
	configured bool    // whether the queue named a flag when its tasks became ready
	flag       TagFlag // nil: there is none
	// offered are the tags of the flag that at least one active agent of the queue has. Other tags
	// of the flag are ignored, because tasks with them could wait forever.
	offered []string
}

// requires returns all tags that an agent needs to get a task: the task's own, the function's tag,
// the version's tag and the flag's tag. The result is nil if it needs only its own.
func (t *task) requires() (tags []string) {
	q := t.queue
	if function := t.function(); q.byFunction && (function != "" || len(t.new.Vector) == 0) {
		tags = append(tags, functionTag+function)
	}
	version := t.versionTag(tags)
	if version != "" {
		tags = append(tags, version)
	}
	if q.flagged.flag != nil {
		// The flag may have changed since the run began. Then its version comes first.
		tag := q.flagged.flag.Tag(t.run(), t.new.Type)
		if slices.Contains(q.flagged.offered, tag) && (version == "" || q.hasOffer(slices.Concat(t.new.Tags, tags, []string{tag}))) {
			tags = append(tags, tag)
		}
	}
	if tags == nil {
		return nil
	}
	return append(slices.Clip(t.new.Tags), tags...)
}

// require stores a result of requires. Tasks that share their details mostly share that list, too.
func (t *task) require(tags []string) {
	if tags == nil {
		t.required = nil
		return
	}

	if t.lastRequired == nil || !slices.Equal(tags, *t.lastRequired) {
		t.lastRequired = new(tags)
	}
	t.required = t.lastRequired
}

// requiredTags returns the list that require has stored.
func (t *task) requiredTags() []string {
	if t.required == nil {
		return nil
	}
	return *t.required
}

// tags returns the tags that an agent needs to get the task now.
func (t *task) tags() []string {
	if t.required != nil {
		return *t.required
	}
	return t.new.Tags
}

// reclassify makes the ready tasks of a queue ready anew if the queue has got or lost its TagFlag,
// or has got an agent with functions. With either, all tasks are constrained. It does the same for
// a limit on runs, which changes their lanes.
func (d *dispatcher) reclassify(q *queue, byFunction bool) {
	configured, byRuns := q.config.TagFlag != "", q.config.Fairness.MaxRunsPerKey > 0
	if q.flagged.configured == configured && q.byFunction == byFunction && q.byRuns == byRuns {
		return
	}
	q.flagged.configured, q.byFunction, q.byRuns = configured, byFunction, byRuns
	d.readyAgain(q, func(*task) bool { return true })
}

// readyAgain moves the selected ready tasks of a queue to the lanes and buckets that suit them now.
func (d *dispatcher) readyAgain(q *queue, selected func(*task) bool) {
	var moved []*task
	for p := range q.queued {
		for t := range q.queued[p].Values() {
			if t.Queued() && selected(t) {
				moved = append(moved, t)
			}
		}
	}

	now := d.now()
	for _, t := range moved {
		q.unready(t)
	}
	for _, t := range moved {
		q.makeReady(t, now)
	}
}

// followFlags gives the ready tasks new tags if a flag or the set of active agents has changed.
func (d *dispatcher) followFlags(now int64) {
	if now < d.flagsDue {
		return
	}
	d.flagsDue = now + (flagInterval - rematchEvery).Milliseconds() // the next idle check may be a little early
	for _, q := range d.state.queues {
		d.followVersions(q)
		if q.config.TagFlag == "" && q.flagged.flag == nil {
			continue
		}
		var flag TagFlag
		if q.config.TagFlag != "" && d.flags != nil {
			flag = d.flags.TagFlag(q.config.TagFlag)
		}
		offered := d.offered(q, flag, now)
		if flag != q.flagged.flag || !slices.Equal(offered, q.flagged.offered) {
			q.flagged.flag, q.flagged.offered = flag, offered
			d.retag(q, now)
		}
	}
}

func (d *dispatcher) offered(q *queue, flag TagFlag, now int64) (tags []string) {
	if flag == nil {
		return nil
	}
	agents := d.registered().of(q.name).List
	for _, tag := range flag.Tags() {
		if slices.ContainsFunc(agents, func(a *agent) bool { return a.unsuited([]string{tag}, "", now) == "" }) {
			tags = append(tags, tag)
		}
	}
	return tags
}

// retag chooses the tags of all ready tasks of a queue again.
func (d *dispatcher) retag(q *queue, now int64) {
	for p := range q.queued {
		for t := range q.queued[p].Values() {
			if tags := t.requires(); t.Queued() && !slices.Equal(tags, t.requiredTags()) {
				t.require(tags)
				t.routed = false
				t.settle(now)
			}
		}
	}
	d.offerAll(q)
}

// reportToFlag reports to the queue's flag how an attempt has ended. Only the leader reports it.
// All nodes apply the same commands, so the attempt would otherwise count several times.
func (d *dispatcher) reportToFlag(t *task, a *agent, status api.TaskStatus, millis int64) {
	name := t.queue.config.TagFlag
	if name == "" || d.flags == nil {
		return
	}
	d.flags.Attempted(name, a.config.Capabilities, api.TaskAttempt{Failed: status == api.TaskFailed,
		Duration: time.Duration(millis) * time.Millisecond, Retries: t.Series - 1})
}
