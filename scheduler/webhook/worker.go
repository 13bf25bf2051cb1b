package webhook

import (
	"context"
	"encoding/json"
	"errors"
	"sync"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/service"
)

const (
	// sendsMax is how many messages of a queue are sent at the same time.
	sendsMax = 8
	// ageMax is how long after the end of a task the server tries to deliver the message. The
	// server gives up earlier if the task is deleted. Commands depend on it through Manager.Owed, so a
	// change needs a new version of the log.
	ageMax = 72 * time.Hour
	// The backoff after a failed attempt grows from backoffMin to backoffMax. Up to a fifth of it is
	// random.
	backoffMin = time.Second
	backoffMax = 15 * time.Minute
	// After downAfter failures in a row, a receiver counts as down. A receiver that is down gets
	// only one message at a time, until it accepts one. The backoff between these messages grows to
	// probeMax.
	downAfter = 3
	probeMax  = time.Minute
	// retryAfterMax is the longest backoff that a receiver can request.
	retryAfterMax = time.Hour
	// saveInterval is the least time between two writes of a progress.
	saveInterval = time.Second
	// lastSaveTimeout is how long a worker that ends tries to save its progress.
	lastSaveTimeout = time.Second
	// idleCheck is how often a worker looks for messages that are too old, and whether its queue
	// still exists.
	idleCheck = 10 * time.Second
	// warnInterval is the least time between two warnings about the same webhook.
	warnInterval = time.Hour
)

// worker sends the messages of one queue while this node leads.
type worker struct {
	manager *Manager
	queue   string
	created api.Timestamp
	backlog *backlog
	sender  *sender
	woken   chan struct{} // makes run look at the backlog
	stop    chan struct{} // closed by end
	done    chan struct{} // closed when run has returned
	endOnce sync.Once

	// Only the goroutine of run uses these fields.
	version  uint64 // of the stored progress
	lastSave time.Time
	saveNow  bool      // the next messages must not be sent before the progress is saved
	checked  time.Time // when giveUp and removeOrphan were last called
	orphan   bool      // the queue was missing at that time

	mu          sync.Mutex // guards the fields below
	sending     int
	failures    int       // in a row; attempts at the same time count once
	failed      time.Time // when the last failed attempt ended
	resume      time.Time // no message is sent before this time
	warned      time.Time
	lastError   string
	lastErrorAt time.Time
	delivered   time.Time // when the last message was accepted
}

func newWorker(manager *Manager, h *hook, stored saved) *worker {
	w := &worker{manager: manager, queue: h.queue, created: h.Created, sender: newSender(manager.connect()), woken: make(chan struct{}, 1),
		stop: make(chan struct{}), done: make(chan struct{}), version: stored.version}
	w.backlog = newBacklog(stored.of(h))
	return w
}

// end tells run to return soon.
func (w *worker) end() { w.endOnce.Do(func() { close(w.stop) }) }

// ended reports whether run has returned.
func (w *worker) ended() bool {
	select {
	case <-w.done:
		return true
	default:
		return false
	}
}

func (w *worker) wakeUp() {
	select {
	case w.woken <- struct{}{}:
	default:
	}
}

// run sends messages until end is called, ctx ends, or another node has taken over.
func (w *worker) run(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	defer w.manager.wake() // so that the Manager removes this worker
	defer close(w.done)
	defer w.sender.close()
	defer w.lastlySave()
	var sends sync.WaitGroup
	defer sends.Wait()
	defer cancel()
	for {
		wait := service.PanicBackoff.First
		service.Do(w.manager.o.Logger, func() { wait = w.step(ctx, &sends) })
		timer := time.NewTimer(wait)
		select {
		case <-timer.C:
		case <-w.woken:
		case <-w.stop:
			return
		case <-ctx.Done():
			return
		}
		timer.Stop()
	}
}

// step does all work that is due. It returns how long to pause before the next step; wakeUp ends
// the pause early.
func (w *worker) step(ctx context.Context, sends *sync.WaitGroup) (wait time.Duration) {
	begun := w.manager.store.Now()
	w.backlog.rewind(begun)
	added, err := w.backlog.read(func(since api.Timestamp, limit int, skip func(api.EndedTask) bool) (
		[]api.EndedTask, bool, error) {
		found, more, err := w.manager.scheduler.EndedSince(ctx, w.queue, since, limit,
			func(t api.EndedTask) bool { return skip(t) || inFuture(t.At, begun) })
		if api.CodeOf(err) == api.CodeQueueNotFound {
			return nil, false, nil
		}
		return found, more, err
	})
	// The tasks that were read may not be durable yet. They are durable once the progress is saved,
	// because the log stores the progress after them.
	w.saveNow = w.saveNow || added
	if err == nil && (w.saveNow || time.Since(w.lastSave) >= saveInterval) {
		err = w.save(ctx)
	}
	if err != nil {
		if api.CodeOf(err) == api.CodeVersionConflict { // another node has sent messages
			w.end()
		} else if ctx.Err() == nil && api.CodeOf(err) != api.CodeNotLeader {
			w.warn("cannot read or save which messages of a webhook wait, trying again", err)
		}
		return saveInterval
	}
	now := time.Now()
	for {
		m, next := w.next(now)
		if m == nil {
			wait = idleCheck
			if !next.IsZero() {
				wait = min(wait, next.Sub(now))
			}
			break
		}
		sends.Go(func() {
			service.Do(w.manager.o.Logger, func() { w.send(ctx, m) })
			w.wakeUp()
		})
	}
	if now.Sub(w.checked) >= idleCheck {
		w.checked = now
		w.giveUp()
		w.removeOrphan(ctx)
	}
	switch unread, unsaved := w.backlog.behind(); {
	case unread:
		return 0
	case unsaved:
		wait = min(wait, saveInterval-time.Since(w.lastSave))
	}
	return max(wait, 0)
}

// next returns a message that should be sent now. If there is none, it returns nil and the time
// when to try again. The zero time means that this time is unknown.
func (w *worker) next(now time.Time) (*message, time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	permits, by := sendsMax, now
	if w.failures >= downAfter {
		permits, by = 1, now.Add(backoffMax*2) // send any message, even one that is not due yet
	}
	switch {
	case w.sending >= permits:
		return nil, time.Time{}
	case w.resume.After(now):
		return nil, w.resume
	}
	m, next := w.backlog.take(by)
	if m != nil {
		w.sending++
	}
	return m, next
}

// givenUpBefore returns the time of the earliest end about which messages are still sent.
func givenUpBefore(now api.Timestamp) api.Timestamp {
	return now - api.Timestamp(ageMax.Milliseconds())
}

// giveUp drops messages that are too old.
func (w *worker) giveUp() {
	if doubtful := w.manager.o.Doubtful; doubtful != nil && doubtful() {
		return
	}
	n := w.backlog.expire(givenUpBefore(w.manager.store.Now()))
	if n == 0 {
		return
	}
	w.manager.metrics.messages.WithLabelValues(expired).Add(float64(n))
	w.manager.o.Logger.Warn("gave up messages that a webhook has not accepted in time", "queue", w.queue, "messages", n, "after", ageMax)
}

// removeOrphan deletes the webhook if its queue was deleted and no message waits. The queue must be
// missing in two calls, because the tasks of a deleted queue may just be ending.
func (w *worker) removeOrphan(ctx context.Context) {
	h := w.manager.get(w.queue)
	before := w.orphan
	w.orphan = w.queueDeleted(ctx)
	if w.orphan && !before {
		w.backlog.unsaved() // so that the progress names the tasks, which nobody finds in the store any more
	}
	if waiting, _ := w.backlog.size(); h == nil || !before || !w.orphan || waiting > 0 {
		return
	}
	if _, err := w.manager.delete(ctx, w.queue, &h.version); err == nil {
		w.manager.o.Logger.Info("deleted the webhook of a queue that was deleted", "queue", w.queue)
	}
}

func (w *worker) queueDeleted(ctx context.Context) bool {
	_, err := w.manager.scheduler.Queues().Get(ctx, w.queue)
	return api.CodeOf(err) == api.CodeQueueNotFound
}

// save stores the progress if it has changed.
func (w *worker) save(ctx context.Context) error {
	most := savedMax
	if w.queueDeleted(ctx) { // the store does not find its tasks any more
		most = waitingMax
	}
	p, changed := w.backlog.progress(most)
	if !changed {
		return nil
	}
	p.Created = w.created
	value, err := json.Marshal(p)
	if err != nil {
		return err
	}
	state, err := w.manager.store.PutReserved(ctx, progressPrefix+w.queue, value, api.StateWrite{IfVersion: &w.version})
	if err != nil {
		w.backlog.unsaved()
		return err
	}
	w.version, w.lastSave, w.saveNow = state.Version, time.Now(), false
	return nil
}

// lastlySave saves the progress before the worker ends, so that fewer messages are repeated. It
// fails if this node is no longer the leader.
func (w *worker) lastlySave() {
	if h := w.manager.get(w.queue); h == nil || h.Created != w.created {
		return
	}
	if waiting, _ := w.backlog.size(); waiting > 0 {
		w.backlog.unsaved() // in case the queue was deleted, and perhaps created again
	}
	ctx, cancel := context.WithTimeout(context.Background(), lastSaveTimeout)
	defer cancel()
	if err := w.save(ctx); err != nil {
		w.manager.o.Logger.Debug("the next leader repeats messages of a webhook", "queue", w.queue, "err", err)
	}
}

// errGone means that no message can be sent about the end of a task, because the task was deleted
// or queued again.
var errGone = errors.New("the task was deleted or queued again")

// send makes one attempt to deliver a message.
func (w *worker) send(ctx context.Context, m *message) {
	began := time.Now()
	err := service.Try(w.manager.o.Logger, func() error { return w.attempt(ctx, m) })
	w.mu.Lock()
	defer w.mu.Unlock()
	w.sending--
	now := time.Now()
	switch {
	case err == nil:
		w.succeeded(m, now)
	case errors.Is(err, errGone):
		w.manager.metrics.count(skipped)
		w.backlog.settle(m)
	case ctx.Err() != nil: // this node does not know whether the message has arrived
		w.backlog.postpone(m, now)
	default:
		w.manager.metrics.count(failed)
		m.failures++
		w.backlog.postpone(m, now.Add(backoffAfter(m.failures, backoffMax)))
		w.noteFailure(err, now)
		w.slowDown(err, began, now)
	}
}

func (w *worker) succeeded(m *message, now time.Time) {
	w.manager.metrics.count(delivered)
	w.backlog.settle(m)
	if w.failures >= downAfter {
		w.manager.o.Logger.Info("a webhook accepts messages again", "queue", w.queue)
		w.backlog.expedite(now)
		w.resume, w.warned = time.Time{}, time.Time{}
	}
	w.failures, w.delivered = 0, now
}

// noteFailure remembers why an attempt failed.
func (w *worker) noteFailure(err error, now time.Time) {
	w.lastError, w.lastErrorAt = err.Error(), now
	if now.Sub(w.warned) >= warnInterval {
		w.warned = now
		w.manager.o.Logger.Warn("a webhook does not accept a message, trying again", "queue", w.queue, "err", err)
	}
}

// slowDown delays the next messages if the receiver asks for it, or if it seems to be down. A
// receiver that refuses a single message is not down.
func (w *worker) slowDown(err error, began, now time.Time) {
	var status *statusError
	if errors.As(err, &status) {
		if resume := now.Add(min(status.retryAfter, retryAfterMax)); status.retryAfter > 0 && resume.After(w.resume) {
			w.resume = resume
		}
		if status.refused() {
			return
		}
	}
	if began.Before(w.failed) {
		return // this attempt began before the last failure, so the two count as one
	}
	w.failures++
	w.failed = now
	if w.failures >= downAfter {
		if resume := now.Add(backoffAfter(w.failures-downAfter+1, probeMax)); resume.After(w.resume) {
			w.resume = resume
		}
	}
}

// backoffAfter returns the backoff after a number of failures.
func backoffAfter(failures int, most time.Duration) time.Duration {
	return service.Backoff{First: backoffMin, Max: most, Jitter: 0.2}.After(failures)
}

// warn logs a problem, but only once in warnInterval.
func (w *worker) warn(text string, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if time.Since(w.warned) >= warnInterval {
		w.warned = time.Now()
		w.manager.o.Logger.Warn(text, "queue", w.queue, "err", err)
	}
}

// describe adds the state of the deliveries to info.
func (w *worker) describe(info *api.WebhookInfo) {
	info.Waiting, _ = w.backlog.size()
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.delivered.IsZero() {
		info.LastDelivery = api.Timestamp(w.delivered.UnixMilli())
	}
	if w.lastError != "" {
		info.LastError, info.LastErrorAt = w.lastError, api.Timestamp(w.lastErrorAt.UnixMilli())
	}
}
