package webhook

import (
	"fmt"
	"time"
)

// Busy describes a webhook that sends a message or is about to, or returns "". Messages that wait
// for a backoff do not count, because a receiver may stay down.
func (m *Manager) Busy() string {
	m.mu.Lock()
	workers := make(map[string]*worker, len(m.hooks))
	for queue := range m.hooks {
		workers[queue] = m.workers[queue]
	}
	m.mu.Unlock()

	for queue, w := range workers {
		if w == nil || w.busy(time.Now()) {
			return fmt.Sprintf("the webhook of the queue %q is sending", queue)
		}
	}
	return ""
}

func (w *worker) busy(now time.Time) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.sending > 0 {
		return true
	}
	if w.resume.After(now) {
		return false
	}

	unread, _ := w.backlog.behind()
	return unread || w.backlog.hasUntried()
}

// hasUntried reports whether a message has not had its first attempt.
func (b *backlog) hasUntried() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, m := range b.waiting {
		if m.failures == 0 {
			return true
		}
	}
	return false
}
