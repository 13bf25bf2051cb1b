// Package webhook tells other servers when tasks have ended.
//
// A queue can have a webhook: a URL that gets a signed message for each task that ends. Messages
// follow the Standard Webhooks specification. They are delivered at least once, in any order.
//
// # How no message is lost
//
// Messages are not stored. The tasks that have ended are in the store anyway, with the time of
// their end. So about once a second, the leader only stores the time up to which all messages are
// delivered, and the exceptions (see the type progress). A new leader continues from there, and
// finds in the store which tasks have ended since. Messages of the last second may be repeated,
// with the same id. The scheduler keeps a task while its message is owed.
//
// Each queue has its own worker, connections and limits. So a slow receiver delays only the
// messages of its own queue.
package webhook

import (
	"context"
	"encoding/json"
	"log/slog"
	"net/http"
	"net/url"
	"strings"
	"sync"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/semaphore"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/service"
)

// Store keeps documents on all nodes. package scheduler implements it.
type Store interface {
	// PutReserved writes a document if the stored one has the version w.IfVersion, and otherwise
	// fails with CodeVersionConflict. Only the leader can write.
	PutReserved(ctx context.Context, key string, value []byte, w api.StateWrite) (api.State, error)
	DeleteReserved(ctx context.Context, key string, ifVersion *uint64) (existed bool, err error)
	// Now returns the time of the log, which only goes back if it was wrong.
	Now() api.Timestamp
}

// Scheduler finds tasks and queues. Package scheduler implements it.
type Scheduler interface {
	Tasks() backend.Tasks
	Queues() backend.Queues
	// EndedSince returns up to limit durable tasks of a queue that ended at the given time or
	// later, the earliest first, and whether there are more. It leaves out tasks for which skip
	// returns true.
	EndedSince(ctx context.Context, queue string, since api.Timestamp, limit int,
		skip func(api.EndedTask) bool) (found []api.EndedTask, more bool, err error)
}

// Options configure a Manager.
type Options struct {
	Team string // whose queues these are; empty: those of the whole cluster
	// Doubtful reports whether the time has just jumped. No message is given up then. nil: never.
	Doubtful func() bool
	// Allowed reports whether the operator allows messages to a URL. nil means that no URL is
	// allowed.
	Allowed func(*url.URL) bool
	Logger  *slog.Logger
	Metrics prometheus.Registerer // nil: none
}

// Manager keeps the webhooks of queues and sends their messages. Any goroutine may call its
// methods. The methods that change webhooks work only on the leader.
type Manager struct {
	o         Options
	store     Store
	scheduler Scheduler
	metrics   *metrics
	changed   chan struct{}            // makes Run look at the webhooks
	connect   func() http.RoundTripper // returns the connections of a new worker

	// creating is held from the count of the webhooks until a new one is stored. Only the leader
	// stores them, so two calls cannot both take the last place.
	creating *semaphore.Weighted

	mu       sync.Mutex // guards the fields below
	hooks    map[string]*hook
	versions map[string]uint64 // of the hooks' documents, unreadable ones included
	progress map[string]saved
	workers  map[string]*worker // of this node, if it leads
}

// hook is the webhook of a queue. It is immutable; a change replaces it.
type hook struct {
	document
	queue   string
	version uint64
}

// document is what the store keeps of a webhook. It contains secrets.
type document struct {
	Webhook api.Webhook   `json:"webhook"`
	Created api.Timestamp `json:"created"`
}

// saved is a stored progress.
type saved struct {
	version  uint64
	progress // zero if it cannot be read
}

// The key of a document is one of these prefixes, followed by the name of the queue.
const (
	hookPrefix     = "\x00webhook/"
	progressPrefix = "\x00webhook progress/"
)

// NewManager returns a Manager without webhooks. The store must pass its documents to Follow before
// Start is called.
func NewManager(o Options) *Manager {
	m := &Manager{o: o, changed: make(chan struct{}, 1), connect: newTransport, creating: semaphore.NewWeighted(1),
		hooks: map[string]*hook{}, versions: map[string]uint64{}, progress: map[string]saved{}, workers: map[string]*worker{}}
	m.metrics = newMetrics(m, o.Metrics)
	return m
}

// Start gives the Manager the scheduler. It must be called before all other methods except Follow,
// Ended and Owed.
func (m *Manager) Start(store Store, s Scheduler) { m.store, m.scheduler = store, s }

// Follow applies a change from the log; see states.Follower. It ignores keys that do not belong to
// webhooks.
func (m *Manager) Follow(key string, version uint64, value []byte) {
	if queue, ok := strings.CutPrefix(key, progressPrefix); ok {
		m.followProgress(queue, version, value)
		return
	}
	queue, ok := strings.CutPrefix(key, hookPrefix)
	if !ok {
		return
	}
	h := &hook{queue: queue, version: version}
	if value == nil {
		h = nil
	} else if err := json.Unmarshal(value, &h.document); err != nil {
		m.o.Logger.Error("a webhook cannot be read, so it gets no messages", "queue", queue, "err", err)
		h = nil
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	if value == nil {
		delete(m.versions, queue)
	} else {
		m.versions[queue] = version
	}
	if h == nil {
		delete(m.hooks, queue)
	} else {
		m.hooks[queue] = h
	}
	m.wake()
}

func (m *Manager) followProgress(queue string, version uint64, value []byte) {
	var p progress
	if value != nil {
		if err := json.Unmarshal(value, &p); err != nil {
			m.o.Logger.Error("the progress of a webhook cannot be read, so messages are repeated", "queue", queue, "err", err)
			p = progress{}
		}
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	if value == nil {
		delete(m.progress, queue)
	} else {
		m.progress[queue] = saved{version, p}
	}
}

// of returns the progress of a webhook, which the stored one may not be.
func (s saved) of(h *hook) progress {
	if s.Created != h.Created { // it belongs to an earlier webhook, or there is none
		return progress{Created: h.Created, Complete: h.Created}
	}
	return s.progress
}

// Owed reports whether the message about the end of a task is neither delivered nor given up. It
// goes by the stored progress, so all nodes give the same answer. It does not call the scheduler.
func (m *Manager) Owed(queue string, task api.EndedTask, now api.Timestamp) bool {
	m.mu.Lock()
	defer m.mu.Unlock()

	h := m.hooks[queue]
	if h == nil || task.At < givenUpBefore(now) {
		return false
	}

	p := m.progress[queue].of(h)
	if task.At < p.Complete {
		return p.Waiting[task.ID] == task.At
	}
	return p.Settled[task.ID] != task.At
}

// wake makes Run look at the webhooks.
func (m *Manager) wake() {
	select {
	case m.changed <- struct{}{}:
	default:
	}
}

// Ended must be called for each durable task that has ended, in the order of the log, once the end
// is durable. It returns quickly and does not call the scheduler.
func (m *Manager) Ended(queue string, task api.EndedTask) {
	m.mu.Lock()
	w := m.workers[queue]
	m.mu.Unlock()
	if w != nil {
		w.backlog.add(task)
		w.wakeUp()
	}
}

func (m *Manager) get(queue string) *hook {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.hooks[queue]
}

// check returns an error unless the operator allows messages to a URL.
func (m *Manager) check(text string) error {
	u, err := url.Parse(text)
	switch {
	case err != nil:
		return api.Errorf(api.KindUnprocessable, "url: is not a URL")
	case m.o.Allowed == nil:
		return api.Errorf(api.KindUnsupported,
			"url: the operator of this server has not allowed webhooks: see --webhook-urls")
	case !m.o.Allowed(u):
		return api.Errorf(api.KindUnsupported,
			"url: the operator of this server has not allowed webhooks to %s://%.200s with this path: see --webhook-urls", u.Scheme, u.Host)
	}
	return nil
}

// Put creates or replaces the webhook of a queue. A new webhook gets messages about the tasks that
// end from now on. If Put replaces a webhook, messages that still wait go to the new URL.
func (m *Manager) Put(ctx context.Context, queue string, w api.Webhook) (api.WebhookInfo, error) {
	if err := api.CheckName("queue", queue); err != nil {
		return api.WebhookInfo{}, err
	}
	if err := w.Check(); err != nil {
		return api.WebhookInfo{}, err
	}
	if err := m.check(w.URL); err != nil {
		return api.WebhookInfo{}, err
	}

	info, err := m.scheduler.Queues().Get(ctx, queue)
	if err != nil {
		return api.WebhookInfo{}, err
	}
	if info.Config.Durability == api.InMemory {
		return api.WebhookInfo{}, api.Errorf(api.KindConflict,
			"the tasks of queue %q are only in memory, so it can have no webhook", queue)
	}

	for {
		written, err := m.put(ctx, queue, w)
		if api.CodeOf(err) == api.CodeVersionConflict {
			continue // somebody else has changed the webhook at the same moment
		}
		if err != nil {
			return api.WebhookInfo{}, err
		}
		return m.describe(written), nil
	}
}

// put is one attempt of Put. It returns the webhook that it has stored, which another call may have
// replaced already.
func (m *Manager) put(ctx context.Context, queue string, w api.Webhook) (*hook, error) {
	m.mu.Lock()
	old := m.hooks[queue]
	oldVersion := m.versions[queue]
	m.mu.Unlock()

	d := document{Webhook: w, Created: m.store.Now()}
	switch {
	case old != nil:
		d.Created = old.Created
		if w.Secrets == nil {
			d.Webhook.Secrets = old.Webhook.Secrets
		}
	case w.Secrets == nil:
		return nil, api.Errorf(api.KindUnprocessable, "secrets: a new webhook needs at least one")
	default:
		if err := m.creating.Acquire(ctx, 1); err != nil {
			return nil, err
		}
		defer m.creating.Release(1)
		if !m.hasRoomFor(queue) {
			return nil, api.Errorf(api.KindLimited, "there are %d webhooks already", api.MaxWebhooks)
		}
	}

	value, err := json.Marshal(d)
	if err != nil {
		return nil, err
	}
	state, err := m.store.PutReserved(ctx, hookPrefix+queue, value, api.StateWrite{IfVersion: &oldVersion})
	if err != nil {
		return nil, err
	}
	return &hook{document: d, queue: queue, version: state.Version}, nil
}

// hasRoomFor reports whether a queue has a webhook, or may get one.
func (m *Manager) hasRoomFor(queue string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.hooks[queue] != nil || len(m.hooks) < api.MaxWebhooks
}

// Delete deletes the webhook of a queue, and reports whether there was one. Messages that wait are
// not sent any more.
func (m *Manager) Delete(ctx context.Context, queue string) (existed bool, err error) {
	if err := api.CheckName("queue", queue); err != nil {
		return false, err
	}
	return m.delete(ctx, queue, nil)
}

func (m *Manager) delete(ctx context.Context, queue string, ifVersion *uint64) (existed bool, err error) {
	if existed, err = m.store.DeleteReserved(ctx, hookPrefix+queue, ifVersion); err != nil {
		return false, err
	}

	// If this fails, the progress stays. That is harmless: a new webhook has another time of
	// creation, so it ignores the old progress.
	if err := m.deleteProgress(ctx, queue); err != nil {
		m.o.Logger.Warn("cannot delete the progress of a deleted webhook", "queue", queue, "err", err)
	}
	return existed, nil
}

// deleteProgress deletes the progress of a deleted webhook. If the queue has got a new webhook
// meanwhile, the progress may belong to the new one, and stays.
func (m *Manager) deleteProgress(ctx context.Context, queue string) error {
	for {
		m.mu.Lock()
		replaced := m.hooks[queue] != nil
		version := m.progress[queue].version
		m.mu.Unlock()
		if replaced {
			return nil
		}

		_, err := m.store.DeleteReserved(ctx, progressPrefix+queue, &version)
		if api.CodeOf(err) != api.CodeVersionConflict {
			return err
		}
	}
}

// Info returns the webhook of a queue, or an error with CodeWebhookNotFound.
func (m *Manager) Info(queue string) (api.WebhookInfo, error) {
	h := m.get(queue)
	if h == nil {
		return api.WebhookInfo{}, api.Refuse(api.KindNotFound, api.CodeWebhookNotFound,
			"queue %.200q has no webhook", queue)
	}
	return m.describe(h), nil
}

// describe returns a webhook with the state of its deliveries.
func (m *Manager) describe(h *hook) api.WebhookInfo {
	m.mu.Lock()
	w := m.workers[h.queue]
	m.mu.Unlock()

	info := api.WebhookInfo{Queue: h.queue, URL: h.Webhook.URL, CreatedAt: h.Created}
	if w != nil && w.created == h.Created {
		w.describe(&info)
	}
	return info
}

// Run sends messages until ctx ends. Call it while this node leads.
func (m *Manager) Run(ctx context.Context) {
	var running sync.WaitGroup
	for ctx.Err() == nil {
		for _, w := range m.renew() {
			running.Go(func() { service.Do(m.o.Logger, func() { w.run(ctx) }) })
		}
		select {
		case <-m.changed:
		case <-ctx.Done():
		}
	}
	running.Wait()
	m.mu.Lock()
	defer m.mu.Unlock()
	clear(m.workers)
}

// renew stops the workers that are not needed any more, and returns new ones, which the caller must
// start.
func (m *Manager) renew() (added []*worker) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for queue, w := range m.workers {
		if h := m.hooks[queue]; h == nil || h.Created != w.created {
			w.end()
		}
		if w.ended() {
			delete(m.workers, queue)
		}
	}
	for queue, h := range m.hooks {
		if m.workers[queue] == nil {
			w := newWorker(m, h, m.progress[queue])
			m.workers[queue] = w
			added = append(added, w)
		}
	}
	return added
}
