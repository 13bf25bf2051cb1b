package scheduler

import (
	"math/bits"
	"strings"

	"github.com/vectord/vectord/api"
)

// This file divides the room of a queue among tenants.
//
// A tenant may use all the room that others leave. But a full queue still takes the tasks of a
// tenant until that one has its max-min fair share: the queue refuses a task only if it would be
// full even if no other tenant had more tasks than the sender. Accepted tasks are never taken back,
// so a queue may hold more than its capacity until its loud tenants have shrunk to their shares.

// evictionScanMax is how many tasks of other tenants an eviction passes before it gives up.
const evictionScanMax = 4096

// tenantOf returns the tenant of a fairness key in a queue: the key itself. Only the keys of
// api.LearningQueue have two parts, a tenant and a user, because each user's tasks must keep their
// order.
func tenantOf(queue, fairnessKey string) string {
	if queue != api.LearningQueue {
		return fairnessKey
	}
	tenant, _, _ := strings.Cut(fairnessKey, "/")
	return tenant
}

// room counts what each tenant has of something, such as waiting tasks. The tasks without a
// fairness key count as one tenant.
type room struct {
	total   int
	unnamed int            // of the tenant "", which most queues have alone
	named   map[string]int // no value is 0

	// sizes groups the named tenants by the bit length of their amounts, so that a share is computed
	// without a look at each of them.
	sizes []sizeClass
}

type sizeClass struct{ tenants, total int }

// of returns the amount of a tenant.
func (r *room) of(tenant string) int {
	if tenant == "" {
		return r.unnamed
	}
	return r.named[tenant]
}

// add changes the amount of a tenant.
func (r *room) add(tenant string, change int) {
	r.total += change
	if tenant == "" {
		r.unnamed += change
		return
	}

	before := r.named[tenant]
	after := before + change
	r.countSize(before, -1)
	r.countSize(after, 1)

	switch {
	case after == 0:
		delete(r.named, tenant)
	case r.named == nil:
		r.named = map[string]int{tenant: after}
	default:
		r.named[tenant] = after
	}
}

func (r *room) countSize(amount, tenants int) {
	if amount <= 0 {
		return
	}

	class := bits.Len(uint(amount))
	for len(r.sizes) <= class {
		r.sizes = append(r.sizes, sizeClass{})
	}
	r.sizes[class].tenants += tenants
	r.sizes[class].total += tenants * amount
}

// fits reports whether a tenant stays within its share of a limit if it gets more.
func (r *room) fits(tenant string, more, limit int) bool {
	if r.total+more <= limit {
		return true
	}

	// This sum is exact, except that the tenants of the sender's size count with their average.
	most := r.of(tenant) + more
	sum := more + min(r.unnamed, most)
	for _, size := range r.sizes {
		sum += min(size.total, size.tenants*most)
	}
	return sum <= limit
}

// roomFor returns the room of the delayed tasks or of the others. Delayed tasks have their own, so
// that they never take up the room of tasks that are due.
func (q *queue) roomFor(delayed bool) *room {
	if delayed {
		return &q.delayed
	}
	return &q.due
}

// waiting returns the number of tasks that are neither running nor terminal.
func (q *queue) waiting() int { return q.due.total + q.delayed.total }

// countWaiting adds a task to the room for its status, or removes it, if it waits.
func (q *queue) countWaiting(t *task, change int) {
	waits := t.Status != 0 && t.Status != api.TaskRunning && !t.Status.Terminal()
	if waits {
		q.roomFor(t.Status == api.TaskScheduled).add(tenantOf(q.name, t.new.FairnessKey), change)
	}
}

// capacity returns how many waiting tasks the queue takes before it refuses or evicts one.
func (q *queue) capacity() int { return q.config.MaxDepth + q.config.MaxOverflow }

// takes reports whether the queue has room for more tasks with a fairness key.
func (q *queue) takes(fairnessKey string, more int, delayed bool) bool {
	return q.roomFor(delayed).fits(tenantOf(q.name, fairnessKey), more, q.capacity())
}

// victimFor returns the youngest of the queued tasks with the lowest priority that a new task may
// evict, or nil. A tenant evicts only its own tasks.
func (q *queue) victimFor(n *api.NewTask) *task {
	tenant, passed := tenantOf(q.name, n.FairnessKey), 0
	for p := range priorityOf(n) {
		for t := range q.queued[p].Backward() {
			if tenantOf(q.name, t.new.FairnessKey) == tenant {
				return t
			}
			if passed++; passed == evictionScanMax {
				return nil
			}
		}
	}
	return nil
}
