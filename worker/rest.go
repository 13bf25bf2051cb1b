package worker

import (
	"math"
	"runtime"
	"runtime/metrics"
	"sync"
	"time"
)

const (
	// The shortest and the longest wait for a process that is not idle.
	restWaitMin = 50 * time.Microsecond
	restWaitMax = 100 * time.Millisecond
	// restCredit is how long a run may wait for rest, before it may do so only half of the time.
	restCredit = 500 * time.Millisecond
	// restSpin is how long a watcher polls before it sleeps. A sleep takes at least a millisecond.
	restSpin = 200 * time.Microsecond
)

// rest serves all workers of the process, so that their polls do not keep each other waiting.
var rest = restWatcher{patience: restWaitMax, blocked: math.MaxUint64, samples: [...]metrics.Sample{
	{Name: "/sched/goroutines/running:goroutines"},
	{Name: "/sched/goroutines/runnable:goroutines"},
	{Name: "/sched/goroutines/not-in-go:goroutines"},
}}

// restWatcher waits until the goroutines of a function have reacted to an outcome. Go does not say
// which goroutines these are, so it combines two means:
//
//   - If no goroutine of the process can run, the function is at rest. That is exact, also while
//     the operating system keeps a thread waiting.
//   - A busy process never gets there. But Go queues a goroutine on the processor that has started
//     or woken it, and only an idle processor takes it away. So the goroutine with the outcome
//     starts the watcher, which then runs behind it and behind the goroutines that it wakes.
//
// A branch that sleeps or waits for the network looks like one at rest. The stored steps cover that
// case; see turns.
type restWatcher struct {
	mu      sync.Mutex // guards the fields below
	samples [3]metrics.Sample
	// patience is how long to wait for an idle process. It shrinks when the process stays busy, and
	// grows again when it does not.
	patience time.Duration
	// blocked is how many goroutines were in system calls at the end of the last wait. Some stay
	// there for good, like the receiver of signals.
	blocked  uint64
	restedAt time.Time
}

// restBudget keeps a large fan-out fast in a process that is idle only now and then. Its zero value
// is a full budget. Only the goroutine that is about to call decide uses it.
type restBudget struct {
	spent    time.Duration
	restedAt time.Time
}

// await returns once the goroutines that can run now have probably come to rest.
func (b *restBudget) await() {
	start := time.Now()
	b.spent -= min(start.Sub(b.restedAt), b.spent)
	rest.await(restCredit - b.spent)
	b.restedAt = time.Now()
	b.spent = min(b.spent+b.restedAt.Sub(start), 2*restCredit)
}

// await waits until the process is idle, but not much longer than credit.
func (r *restWatcher) await(credit time.Duration) {
	start := time.Now()
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.restedAt.After(start) { // another task's wait has covered this one
		return
	}

	limit := max(min(r.patience, credit), restWaitMin)
	isIdle := r.poll(time.Now(), limit)
	if isIdle {
		r.patience = min(2*r.patience, restWaitMax)
	} else if limit == r.patience {
		r.patience = max(r.patience/4, restWaitMin)
	}
}

// poll waits until the process is idle, or until a limit has passed.
func (r *restWatcher) poll(start time.Time, limit time.Duration) (isIdle bool) {
	for hasYielded := false; ; {
		r.restedAt = time.Now()
		metrics.Read(r.samples[:])
		running, runnable, blocked := r.samples[0].Value.Uint64(), r.samples[1].Value.Uint64(), r.samples[2].Value.Uint64()
		isIdle = running <= 1 && runnable == 0 && blocked <= r.blocked

		switch waited := r.restedAt.Sub(start); {
		case runnable > 0 && (waited < min(limit, restSpin) || !hasYielded):
			runtime.Gosched()
			hasYielded = true
		case isIdle || waited >= limit:
			r.blocked = blocked
			return isIdle
		case waited >= restSpin:
			time.Sleep(restSpin)
		}
	}
}
