package scheduler

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/vectord/vectord/api"
)

// This file keeps a task with the version of the code that has stored its steps. Like functions.go,
// it uses tags: agents have the tag of their version, and a ready task requires the tag of its own
// as long as an agent with that tag could do it.
//
// An agent parks a task whose steps do not fit its code. The task stays queued, but requires the
// tag of a version that has not parked it. If there is none, it requires a tag that no agent has.
// So a rollback or the next deployment resumes it, and until then no poll looks at it.

// versionTag begins the tag of a version. Clients cannot use it, see functionTag.
const versionTag = "\x01"

// misfitsMax is how many of the versions that have parked it a task remembers.
const misfitsMax = 32

func describeVersion(version string) string {
	if version == "" {
		return "the task is parked"
	}
	return "the task needs version " + version
}

// versioned reports whether the versions of agents matter to the task.
func (t *task) versioned() bool {
	return t.Work != nil && (t.Work.Version != "" || len(t.Work.Misfits) > 0)
}

// versionCount counts the unfinished tasks of a version.
type versionCount struct{ tasks, parked int }

// countVersion adds n to the counters for the version of an unfinished task.
func (t *task) countVersion(n int) {
	w, q := t.Work, t.queue
	if w == nil || w.Version == "" && !w.Parked {
		return
	}
	count := q.versions[w.Version]
	count.tasks += n
	if w.Parked {
		count.parked += n
	}
	if q.versions == nil {
		q.versions = map[string]versionCount{}
	}
	q.versions[w.Version] = count
	if count.tasks == 0 {
		delete(q.versions, w.Version)
	}
}

// setVersion changes an unfinished task that has a Work and is not ready.
func (t *task) setVersion(version string, parked bool) {
	if w := t.Work; w.Version != version || w.Parked != parked {
		t.countVersion(-1)
		w.Version, w.Parked = version, parked
		t.countVersion(1)
	}
}

// keepVersion gives a running task the version of its agent.
func (x *tx) keepVersion(t *task) {
	if a := x.s.agents[t.Agent]; a != nil {
		t.setVersion(a.config.Version, false)
	}
}

// park ends an attempt whose agent cannot use the stored steps. It does not count.
func (x *tx) park(t *task, reason api.TaskError) {
	w, version := t.NeedWork(), ""
	if a := x.s.agents[t.Agent]; a != nil {
		version = a.config.Version
	}
	w.Misfits = append(slices.Clip(w.Misfits[max(0, len(w.Misfits)+1-misfitsMax):]), version)
	t.setVersion(w.Version, true)
	t.Series--
	t.Failure = &reason
	x.attemptEnded(t, api.AttemptParked, &reason)
	x.event(t, "parked")
	x.queue(t)
}

// versionOffer stands for the agents of a queue that have the same version and tags.
type versionOffer struct {
	version string
	agent   *agent  // one of them
	traits  *traits // that it had then
}

// followVersions notes which versions the agents of a queue offer now, the newest first. If that
// has changed, it gives the ready tasks new tags.
func (d *dispatcher) followVersions(q *queue) {
	now := d.now()
	var agents []*agent
	for _, a := range d.registered().of(q.name).List {
		if a.config.Version != "" && a.present(now) {
			agents = append(agents, a)
		}
	}
	slices.SortFunc(agents, func(a, b *agent) int {
		return cmp.Or(cmp.Compare(b.registered, a.registered), cmp.Compare(b.number, a.number))
	})
	var offers []versionOffer
	for _, a := range agents {
		if offer := (versionOffer{a.config.Version, a, a.traits.Load()}); !slices.ContainsFunc(offers, offer.equal) {
			offers = append(offers, offer)
		}
	}
	changed := !slices.EqualFunc(offers, q.offers, versionOffer.equal)
	q.offers = offers
	if changed && len(q.versions) > 0 {
		d.retag(q, now)
	}
}

func (o versionOffer) equal(other versionOffer) bool {
	return slices.Equal(o.traits.tags, other.traits.tags)
}

// hasOffer reports whether one of the queue's agents with a version has all these tags.
func (q *queue) hasOffer(tags []string) bool {
	return slices.ContainsFunc(q.offers, func(o versionOffer) bool { return o.agent.missing(tags) == "" })
}

// versionTag returns the tag of the version that must do a task, or "" if any may. needs are the
// tags that it requires besides its own.
func (t *task) versionTag(needs []string) string {
	if !t.versioned() {
		return ""
	}
	w, other := t.Work, ""
	// A text should find the best agent, and a client or an agent may have chosen another one.
	free := w.Steps == 0 && t.function() == "" && t.byVector() || t.new.AgentID != "" || len(t.Declined) > 0
	for _, offer := range t.queue.offers {
		switch {
		case slices.Contains(w.Misfits, offer.version) || offer.agent.missing(needs) != "" || offer.agent.missing(t.new.Tags) != "":
		case offer.version == w.Version && !free:
			return versionTag + w.Version
		case other == "":
			other = offer.version
		}
	}
	if len(w.Misfits) == 0 {
		return ""
	}
	return versionTag + other
}

// explainParked returns why a ready task waits if no version fits it, and otherwise "".
func (s *state) explainParked(t *task) string {
	if !slices.Contains(t.requiredTags(), versionTag) {
		return ""
	}

	whole, err := s.whole(t)
	if err != nil || whole.Failure == nil {
		return ""
	}
	return fmt.Sprintf("parked until a worker of another version starts: %s", whole.Failure.Message)
}

// versionsOf lists the versions of a queue's active agents and of its unfinished tasks.
func versionsOf(q *queue, agents map[string]int) (list []api.QueueVersion) {
	names := slices.AppendSeq(slices.Collect(maps.Keys(q.versions)), maps.Keys(agents))
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		if count := q.versions[name]; name != "" || count.tasks > 0 {
			list = append(list, api.QueueVersion{Version: name, Agents: agents[name], Tasks: count.tasks, Parked: count.parked})
		}
	}
	return list
}
