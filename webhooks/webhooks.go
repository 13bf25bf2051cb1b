// Package webhooks tells other servers when tasks have ended.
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
// with the same id.
//
// Each queue has its own worker, connections and limits. So a slow receiver delays only the
// messages of its own queue.
package webhooks

import (
	"cmp"
	"context"
	"encoding/json"
	"log/slog"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/vectord/vectord"
)

// Store keeps documents on all nodes. package scheduler implements it.
type Store interface {
	// PutReserved writes a document if the stored one has the version w.IfVersion, and otherwise
	// fails with CodeVersionConflict. Only the leader can write.
	PutReserved(ctx context.Context, key string, value []byte, w vectord.StateWrite) (vectord.State, error)
	DeleteReserved(ctx context.Context, key string, ifVersion *uint64) (existed bool, err error)
	// Now returns the time of the log, which only goes back if it was wrong.
	Now() vectord.Timestamp
}

// Tasks finds tasks and queues. package scheduler implements it.
type Tasks interface {
	Task(id vectord.TaskID) (vectord.Task, error)
	Queue(name string) (vectord.QueueInfo, error)
	// EndedSince returns up to limit durable tasks of a queue that ended at the given time or
	// later, the earliest first, and whether there are more. It leaves out tasks for which skip
	// returns true.
	EndedSince(ctx context.Context, queue string, since vectord.Timestamp, limit int,
		skip func(vectord.EndedTask) bool) (found []vectord.EndedTask, more bool, err error)
}

// Options configure a Keeper.
type Options struct {
	// Doubtful reports whether the time has just jumped. No message is given up then. nil: never.
	Doubtful func() bool
	// Allowed reports whether the operator allows messages to a URL. nil means that no URL is
	// allowed.
	Allowed func(*url.URL) bool
	Logger  *slog.Logger
	Metrics prometheus.Registerer // nil: none
}

// Keeper keeps the webhooks of queues and sends their messages. Any goroutine may call its methods.
// The methods that change webhooks work only on the leader.
type Keeper struct {
	o       Options
	store   Store
	tasks   Tasks
	metrics *metrics
	changed chan struct{}            // makes Run look at the webhooks
	connect func() http.RoundTripper // returns the connections of a new worker

	mu       sync.Mutex // guards the fields below
	hooks    map[string]*hook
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
	Webhook vectord.Webhook   `json:"webhook"`
	Created vectord.Timestamp `json:"created"`
}

// saved is a stored progress.
type saved struct {
	version uint64
	value   []byte
}

// The key of a document is one of these prefixes, followed by the name of the queue.
const (
	hookPrefix     = "\x00webhook/"
	progressPrefix = "\x00webhook progress/"
)

// NewKeeper returns a Keeper without webhooks. The store must pass its documents to Follow before
// Start is called.
func NewKeeper(o Options) *Keeper {
	k := &Keeper{o: o, changed: make(chan struct{}, 1), connect: newTransport, hooks: map[string]*hook{}, progress: map[string]saved{},
		workers: map[string]*worker{}}
	k.metrics = newMetrics(k, o.Metrics)
	return k
}

// Start gives the Keeper the scheduler. It must be called before all other methods except Follow
// and Ended.
func (k *Keeper) Start(store Store, tasks Tasks) { k.store, k.tasks = store, tasks }

// Follow applies a change from the log; see states.Follower. It ignores keys that do not belong to
// webhooks.
func (k *Keeper) Follow(key string, version uint64, value []byte) {
	if queue, ok := strings.CutPrefix(key, progressPrefix); ok {
		k.mu.Lock()
		defer k.mu.Unlock()
		if value == nil {
			delete(k.progress, queue)
		} else {
			k.progress[queue] = saved{version, append([]byte(nil), value...)}
		}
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
		k.o.Logger.Error("a webhook cannot be read, so it gets no messages", "queue", queue, "err", err)
		h = nil
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if h == nil {
		delete(k.hooks, queue)
	} else {
		k.hooks[queue] = h
	}
	k.wake()
}

// wake makes Run look at the webhooks.
func (k *Keeper) wake() {
	select {
	case k.changed <- struct{}{}:
	default:
	}
}

// Ended must be called for each durable task that has ended, in the order of the log, once the end
// is durable. It returns quickly and does not call the scheduler.
func (k *Keeper) Ended(queue string, task vectord.EndedTask) {
	k.mu.Lock()
	w := k.workers[queue]
	k.mu.Unlock()
	if w != nil {
		w.backlog.add(task)
		w.wakeUp()
	}
}

func (k *Keeper) get(queue string) *hook {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.hooks[queue]
}

// check returns an error unless the operator allows messages to a URL.
func (k *Keeper) check(text string) error {
	u, err := url.Parse(text)
	switch {
	case err != nil:
		return vectord.Errorf(vectord.KindUnprocessable, "url: is not a URL")
	case k.o.Allowed == nil:
		return vectord.Errorf(vectord.KindUnsupported,
			"url: the operator of this server has not allowed webhooks: see --webhook-urls")
	case !k.o.Allowed(u):
		return vectord.Errorf(vectord.KindUnsupported,
			"url: the operator of this server has not allowed webhooks to %s://%.200s with this path: see --webhook-urls", u.Scheme, u.Host)
	}
	return nil
}

// Put creates or replaces the webhook of a queue. A new webhook gets messages about the tasks that
// end from now on. If Put replaces a webhook, messages that still wait go to the new URL.
func (k *Keeper) Put(ctx context.Context, queue string, w vectord.Webhook) (vectord.WebhookInfo, error) {
	if err := cmp.Or(vectord.CheckName("queue", queue), w.Check(), k.check(w.URL)); err != nil {
		return vectord.WebhookInfo{}, err
	}
	info, err := k.tasks.Queue(queue)
	if err != nil {
		return vectord.WebhookInfo{}, err
	}
	if info.Config.Durability == vectord.InMemory {
		return vectord.WebhookInfo{}, vectord.Errorf(vectord.KindConflict,
			"the tasks of queue %q are only in memory, so it can have no webhook", queue)
	}
	for {
		err := k.put(ctx, queue, w)
		if vectord.CodeOf(err) == vectord.CodeVersionConflict {
			continue // somebody else has changed the webhook at the same moment
		}
		if err != nil {
			return vectord.WebhookInfo{}, err
		}
		return k.Info(queue)
	}
}

func (k *Keeper) put(ctx context.Context, queue string, w vectord.Webhook) error {
	k.mu.Lock()
	old, count := k.hooks[queue], len(k.hooks)
	k.mu.Unlock()
	d, version := document{Webhook: w, Created: k.store.Now()}, uint64(0)
	switch {
	case old != nil:
		d.Created, version = old.Created, old.version
		if w.Secrets == nil {
			d.Webhook.Secrets = old.Webhook.Secrets
		}
	case w.Secrets == nil:
		return vectord.Errorf(vectord.KindUnprocessable, "secrets: a new webhook needs at least one")
	case count >= vectord.MaxWebhooks:
		return vectord.Errorf(vectord.KindLimited, "there are %d webhooks already", vectord.MaxWebhooks)
	}
	value, err := json.Marshal(d)
	if err == nil {
		_, err = k.store.PutReserved(ctx, hookPrefix+queue, value, vectord.StateWrite{IfVersion: &version})
	}
	return err
}

// Delete deletes the webhook of a queue, and reports whether there was one. Messages that wait are
// not sent any more.
func (k *Keeper) Delete(ctx context.Context, queue string) (existed bool, err error) {
	if err := vectord.CheckName("queue", queue); err != nil {
		return false, err
	}
	return k.delete(ctx, queue, nil)
}

func (k *Keeper) delete(ctx context.Context, queue string, ifVersion *uint64) (existed bool, err error) {
	if existed, err = k.store.DeleteReserved(ctx, hookPrefix+queue, ifVersion); err != nil {
		return false, err
	}
	// If this fails, the progress stays. That is harmless: a new webhook has another time of
	// creation, so it ignores the old progress.
	if _, err := k.store.DeleteReserved(ctx, progressPrefix+queue, nil); err != nil {
		k.o.Logger.Warn("cannot delete the progress of a deleted webhook", "queue", queue, "err", err)
	}
	return existed, nil
}

// Info returns the webhook of a queue, or an error with CodeWebhookNotFound.
func (k *Keeper) Info(queue string) (vectord.WebhookInfo, error) {
	k.mu.Lock()
	h, w := k.hooks[queue], k.workers[queue]
	k.mu.Unlock()
	if h == nil {
		return vectord.WebhookInfo{}, vectord.Refuse(vectord.KindNotFound, vectord.CodeWebhookNotFound,
			"queue %.200q has no webhook", queue)
	}
	info := vectord.WebhookInfo{Queue: queue, URL: h.Webhook.URL, CreatedAt: h.Created}
	if w != nil && w.created == h.Created {
		w.describe(&info)
	}
	return info, nil
}

// checkInterval is how often Run checks whether this node leads.
const checkInterval = time.Second

// Run sends messages whenever leading returns true. It returns when ctx ends.
func (k *Keeper) Run(ctx context.Context, leading func() bool) {
	ticker := time.NewTicker(checkInterval)
	defer ticker.Stop()
	var running sync.WaitGroup
	defer running.Wait()
	for {
		for _, w := range k.renew(leading()) {
			running.Go(func() { w.run(ctx) })
		}
		select {
		case <-ticker.C:
		case <-k.changed:
		case <-ctx.Done():
			return
		}
	}
}

// renew stops the workers that are not needed any more, and returns new ones, which the caller must
// start.
func (k *Keeper) renew(leading bool) (added []*worker) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for queue, w := range k.workers {
		if h := k.hooks[queue]; !leading || h == nil || h.Created != w.created {
			w.end()
		}
		if w.ended() {
			delete(k.workers, queue)
		}
	}
	if !leading {
		return nil
	}
	for queue, h := range k.hooks {
		if k.workers[queue] == nil {
			w := newWorker(k, h, k.progress[queue])
			k.workers[queue] = w
			added = append(added, w)
		}
	}
	return added
}
