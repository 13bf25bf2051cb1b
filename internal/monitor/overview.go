package monitor

import (
	"context"
	"fmt"
	"net/url"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/health"
	"github.com/vectord/vectord/internal/service"
)

// Limits of an overview. Pages in browsers ask for it again and again, so it must stay cheap.
const (
	// OverviewPage is how many collections and how many queues a response has, in the order of their
	// names.
	OverviewPage = 1_000
	warningsMax  = 50

	// OverviewTimeout is how long an overview waits for other nodes. The shards of a distributed
	// collection may need several times as long before they give up.
	OverviewTimeout = time.Second
	// workers is how many collections one overview looks at concurrently.
	workers = 16
)

// Source is the server that an overview summarizes, as far as the caller may see it.
type Source struct {
	Engine    Engine
	MayRead   func(collection string) bool
	Scheduler backend.Scheduler // shows only the queues that the caller may read; nil: there are no tasks
	// Offset is how many collections and how many queues the overview skips.
	Offset int
	// Node is the node that answers. nil: the caller may not read the whole server.
	Node *Node
	// Nodes is the cluster, as Node sees it. nil: there is none, or the caller may not see it.
	Nodes Nodes
	// Readers counts the goroutines that read from Engine. They may continue after Summarize has
	// returned.
	Readers *sync.WaitGroup
}

// Engine describes collections. See backend.Collections.
type Engine interface {
	Collections() []string
	CollectionInfo(name string) (api.CollectionInfo, error)
	TextModels() []api.TextModel
}

// Nodes are the nodes of a cluster.
type Nodes interface {
	// LastHealth returns the health of the cluster, or nil if it is not known yet.
	LastHealth() *health.Cluster
	// CaughtUp returns an error while the node that answers lacks data.
	CaughtUp() error
}

// Summarize returns an overview.
func Summarize(ctx context.Context, s Source) Overview {
	o := Overview{Node: s.Node}
	var w warnings
	if s.Nodes != nil {
		o.Cluster = clusterOf(s.Nodes, &w)
	}
	names := slices.DeleteFunc(s.Engine.Collections(), func(name string) bool { return !s.MayRead(name) })
	o.CollectionsTotal = len(names)
	o.Collections = s.collections(ctx, pageOf(names, s.Offset))
	for i := range o.Collections {
		w.addCollection(&o.Collections[i])
	}
	if s.Scheduler != nil {
		queues, _ := s.Scheduler.Queues().List(ctx) // a scheduler has both lists in memory
		o.QueuesTotal = len(queues)
		queues = pageOf(queues, s.Offset)
		for i := range queues {
			o.Queues = append(o.Queues, queueOf(&queues[i]))
			w.addQueue(&queues[i])
		}
	}
	if s.Node != nil {
		w.addUsage(&s.Node.Usage)
		if s.Scheduler != nil {
			o.Agents = map[api.AgentStatus]int{api.AgentActive: 0, api.AgentDraining: 0, api.AgentOffline: 0}
			agents, _ := s.Scheduler.Agents().List(ctx)
			for _, a := range agents {
				o.Agents[a.Status]++
			}
		}
	}
	o.Warnings = w.sorted()
	return o
}

func pageOf[T any](all []T, offset int) []T {
	rest := all[min(offset, len(all)):]
	return rest[:min(len(rest), OverviewPage)]
}

// collections summarizes collections. If the shards of some of them do not answer in time, their
// status is StatusUnknown.
func (s *Source) collections(ctx context.Context, names []string) []Collection {
	type result struct {
		place int
		state Collection
		gone  bool
	}
	ctx, cancel := context.WithTimeout(ctx, OverviewTimeout)
	defer cancel()
	models := s.Engine.TextModels()
	results := make(chan result, len(names)) // has room for all, so that a late worker does not wait forever
	var taken atomic.Int64
	for range min(len(names), workers) {
		s.Readers.Go(func() {
			for ctx.Err() == nil {
				i := int(taken.Add(1)) - 1
				if i >= len(names) {
					return
				}
				var info api.CollectionInfo
				err := service.Try(nil, func() (err error) {
					info, err = s.Engine.CollectionInfo(names[i])
					return err
				})
				a := result{i, collectionOf(names[i], &info, models), api.KindOf(err) == api.KindNotFound}
				if err != nil {
					a.state.Status, a.state.Problem = StatusUnknown, problemOf(err)
				}
				results <- a
			}
		})
	}
	states, gone := make([]Collection, len(names)), map[string]bool{}
	for i, name := range names {
		states[i] = Collection{Name: name, Status: StatusUnknown, Distributed: true,
			Problem: fmt.Sprintf("its shards did not answer within %v", OverviewTimeout)}
	}
	for range names {
		select {
		case a := <-results:
			states[a.place] = a.state
			gone[a.state.Name] = a.gone // it was just deleted
		case <-ctx.Done():
			return states
		}
	}
	return slices.DeleteFunc(states, func(c Collection) bool { return gone[c.Name] })
}

// problemOf returns the text of an error for users. The text of an internal error is only for the
// log.
func problemOf(err error) string {
	if api.KindOf(err) == api.KindInternal {
		return "an internal error"
	}
	return err.Error()
}

// clusterOf summarizes the nodes of the cluster. It returns nil if this node does not know them.
func clusterOf(nodes Nodes, w *warnings) *Cluster {
	const path = "/cluster/health"
	if err := nodes.CaughtUp(); err != nil {
		w.add(LevelError, path, "The node that answers has not caught up with the cluster, so these numbers may be old.")
	}
	h := nodes.LastHealth()
	if h == nil {
		w.add(LevelError, path, "This node does not know the state of the cluster.")
		return nil
	}
	state := &Cluster{Nodes: len(h.Nodes), Leader: h.Own().Leader}
	for _, n := range h.Nodes {
		if n.State.Answers() {
			state.Alive++
		} else {
			w.add(LevelError, path, "Node %d at %s does not answer.", n.ID, n.Address)
		}
		if n.Leaving {
			w.add(LevelWarning, path, "Node %d at %s is leaving, and still has %d copies.", n.ID, n.Address, n.Copies)
		}
	}
	// One absent node affects many groups in the same way, so each status gets only one warning.
	of := map[health.Status][]*health.Group{}
	for i, g := range h.Groups {
		of[g.Status] = append(of[g.Status], &h.Groups[i])
	}
	for _, status := range []health.Status{health.Lost, health.Unavailable, health.Electing, health.Degraded} {
		level := LevelError
		if status == health.Degraded {
			level = LevelWarning
		}
		switch groups := of[status]; len(groups) {
		case 0:
		case 1:
			w.add(level, path, "%s", groups[0].Sentence())
		default:
			w.add(level, path, "%s In all, %d groups are %s.", groups[0].Sentence(), len(groups), status)
		}
	}
	return state
}

// warnings collects the warnings of an overview.
type warnings struct{ list []Warning }

func (w *warnings) add(level WarningLevel, path, format string, values ...any) {
	w.list = append(w.list, Warning{Level: level, Text: fmt.Sprintf(format, values...), Path: path})
}

// sorted returns the warnings, errors first, but at most warningsMax.
func (w *warnings) sorted() []Warning {
	SortWarnings(w.list)
	return w.list[:min(len(w.list), warningsMax)]
}

// SortWarnings puts errors first, and otherwise keeps the order.
func SortWarnings(list []Warning) {
	errors := func(a Warning) int {
		if a.Level == LevelError {
			return 0
		}
		return 1
	}
	slices.SortStableFunc(list, func(a, b Warning) int { return errors(a) - errors(b) })
}

func (w *warnings) addCollection(c *Collection) {
	path := "/collections/" + url.PathEscape(c.Name)
	switch {
	case c.Status == StatusUnknown:
		w.add(LevelError, path+"/cluster", "Collection %q does not answer completely: %s.", c.Name, c.Problem)
	case c.Status == api.StatusRed:
		w.add(LevelError, path, "Collection %q has a problem: %s.", c.Name, c.Problem)
	case c.Status == api.StatusGrey:
		w.add(LevelWarning, path, "Too little memory is left to index collection %q, so its searches are slow.", c.Name)
	case c.Recall != nil && c.RecallTarget != nil && *c.Recall < *c.RecallTarget-api.RecallTolerance:
		w.add(LevelWarning, path, "Searches of collection %q find %.0f %% of the nearest points, and the target is %.0f %%.",
			c.Name, 100**c.Recall, 100**c.RecallTarget)
	}
}

func (w *warnings) addQueue(q *api.QueueInfo) {
	path := "/queues/" + url.PathEscape(q.Name)
	counts := q.Counts
	if n := counts[api.TaskFailed]; n > 0 {
		w.add(LevelWarning, path+"/dead_letters", "%s of queue %q failed.", tasks(n), q.Name)
	}
	if q.DeadLetterWarning != "" {
		w.add(LevelWarning, path+"/dead_letters", "In queue %q, %s.", q.Name, q.DeadLetterWarning)
	}
	if n := counts[api.TaskInputRequired]; n > 0 {
		w.add(LevelWarning, path, "Somebody must answer the questions of %s in queue %q.", tasks(n), q.Name)
	}
	switch n := counts[api.TaskQueued]; {
	case n == 0:
	case q.Config.Halted():
		w.add(LevelWarning, path, "Queue %q is paused, and has %s in line.", q.Name, tasks(n))
	case q.Agents == 0:
		w.add(LevelWarning, "/agents", "No agent works for queue %q, which has %s in line.", q.Name, tasks(n))
	case n >= q.Config.MaxDepth+q.Config.MaxOverflow:
		w.add(LevelError, path, "Queue %q is full and refuses new tasks.", q.Name)
	case q.Stalled != "":
		w.add(LevelWarning, path, "Queue %q has a task that no agent takes (%s).", q.Name, q.Stalled)
	}
}

func tasks(n int) string {
	if n == 1 {
		return "1 task"
	}
	return fmt.Sprintf("%d tasks", n)
}

// diskShareMin is the share of the disk that should be free.
const diskShareMin = 0.1

func (w *warnings) addUsage(u *Usage) {
	const path = "/telemetry"
	switch {
	case u.Refusal != nil:
		w.add(LevelError, path, "This node refuses writes: %v.", u.Refusal)
	case u.DiskCapacityBytes > 0 && float64(u.DiskFreeBytes) < diskShareMin*float64(u.DiskCapacityBytes):
		w.add(LevelWarning, path, "The disk of this node has %.1f GB left.", float64(u.DiskFreeBytes)/1e9)
	}
}
