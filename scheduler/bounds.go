package scheduler

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/commands"
	"github.com/vectord/vectord/scheduler/internal/taskindex"
)

// This file limits the bytes that applying a command reads and writes. A short command can cause
// much work: it may name a thousand large tasks, or end a task on which a million others depend.
// So each loop over tasks stops when the command has used up its budget. The work
// that is left continues in one of two ways:
//
//   - A command with a list reports how far it came, and its proposer sends the rest.
//   - The consequences of a command become the backlog: due timers, tasks whose dependencies have
//     ended, the tasks of a queue that is being deleted, and the leases after an election. The
//     backlog follows from the rows, so it survives a restart and a change of the leader.
//
// Each entry first works on the backlog. If some is left, its command is postponed: it changes
// nothing, and its proposer sends it again. So no command sees a backlog that it has not caused
// itself, and the limits change how many entries there are, but not what happens to tasks.
//
// Invariant: all replicas count the same bytes. See tx.body for the one read in which they differ.

// bounds are the limits of one command, in the unit of storage.Size.Bytes. All replicas must have
// the same, so changing them needs a new version of the commands. Tests use smaller ones.
type bounds struct {
	// command is the budget for the backlog, and again for the command in addition to its own
	// length. Either may exceed it by the work for one task.
	command int
	// together limits the checks for tasks that are submitted together, which cannot be split.
	together int
}

var defaultBounds = bounds{command: 4 << 20, together: 256 << 20}

// postponed is the result of a command that must be proposed again.
type postponed struct{}

// atOnce is the due time of the tasks in the backlog. They come before all other timers.
const atOnce = -1

// budget begins a new budget, which is larger than usual by the given number of bytes.
func (x *tx) budget(extra int) {
	if x.batch != nil {
		x.free = x.batch.Size().Bytes() + extra
	}
}

// exceeds reports whether the budget so far has reached a limit. Tasks that are only in memory have
// no limit.
func (x *tx) exceeds(limit int) bool {
	return x.batch != nil && x.spent() >= limit
}

// spent returns the bytes that count against the budget so far.
func (x *tx) spent() int {
	if x.batch == nil {
		return 0
	}
	return x.batch.Size().Bytes() - x.free
}

// exhausted reports whether the command must not begin the work for another task.
func (x *tx) exhausted() bool { return x.exceeds(x.s.bounds.command) }

// body returns a task with its payload. The read does not count against the budget, because other
// replicas may have the payload in memory.
func (x *tx) body(t *task) (api.NewTask, error) {
	if !t.spilled {
		return t.submission(), nil
	}
	before := x.batch.Size()
	n, err := taskindex.Body(x.batch.Reader, t.id)
	x.free += x.batch.Size().Since(before).Bytes()
	return n, err
}

// catchUp works on the backlog, and reports whether it has finished it.
func (x *tx) catchUp() (done bool, err error) {
	if x.s.renewFrom != 0 {
		x.renewLeases()
		if x.s.renewFrom != 0 {
			return false, nil
		}
	}
	if err := x.advance(&x.s.timers); err != nil {
		return false, err
	}
	x.finishDeletion()
	t, at := x.s.timers.next()
	return t == nil || at > x.now, nil
}

// cause is a task whose end has woken blocked tasks.
type cause struct {
	id     api.TaskID
	status api.TaskStatus
}

// wake adds a blocked task to the backlog if the end of one of its dependencies decides its fate.
// The task's openDependencies must not count that dependency any more.
func (t *task) wake(c cause) (woken bool) {
	mustFail := c.status != api.TaskCompleted && !t.new.RunOnDependencyFailure
	// After a restart the causes come in another order, so the lowest id wins, not the first.
	if mustFail && (t.failCause == nil || bytes.Compare(c.id[:], t.failCause.id[:]) < 0) {
		t.failCause = new(c)
	}
	woken = mustFail || t.openDependencies == 0
	t.woken = t.woken || woken
	return woken
}

// wakeChildren tells blocked tasks that a task on which they depend has ended. It then fails or
// unblocks as many of them, and of their own children, as the budget allows.
func (x *tx) wakeChildren(c cause, children []*task) error {
	durable := false
	for _, t := range children {
		if t.Status != api.TaskBlocked {
			continue
		}
		t.openDependencies--
		if t.wake(c) {
			x.s.timersOf(t).set(t)
			durable = durable || t.queue.durable()
		}
	}
	if durable {
		x.causes = append(x.causes, c)
	}
	if x.cascading || len(children) == 0 {
		return nil
	}
	return x.cascade()
}

// cascade handles the tasks that are due at once. It is a loop, because a chain of dependent tasks
// may be too long for a recursion.
func (x *tx) cascade() error {
	x.cascading = true
	defer func() { x.cascading = false }()
	if x.batch != nil {
		if err := x.fire(&x.s.timers, atOnce); err != nil {
			return err
		}
	}
	return x.fire(&x.s.volatile.timers, atOnce)
}

// saveBacklog ends a command. It stores the causes if woken tasks are left, and removes them all if
// none is. It reports whether there is a backlog, apart from ordinary timers.
func (x *tx) saveBacklog() (left bool) {
	s := x.s
	if _, at := s.timers.next(); at == atOnce {
		for _, c := range x.causes {
			x.batch.PutRow(commands.TableCause, c.id[:], []byte{byte(c.status)})
			s.hasCauses = true
		}
		return true
	}
	if s.hasCauses {
		x.batch.DropRows(commands.TableCause, nil)
		s.hasCauses = false
	}
	return s.renewFrom != 0
}

// loadCauses wakes the loaded tasks that were woken before the restart.
func (s *state) loadCauses(tasks []*task) error {
	causes := map[api.TaskID]api.TaskStatus{}
	err := s.store.ScanRows(commands.TableCause, nil, func(key, row []byte) (bool, error) {
		id, err := commands.ParseTaskKey(key)
		if err != nil {
			return false, err
		}
		if len(row) != 1 || row[0] < byte(api.TaskCompleted) || row[0] > byte(api.TaskCancelled) {
			return false, fmt.Errorf("task %s: %x is no terminal status", id, row)
		}
		causes[id], s.hasCauses = api.TaskStatus(row[0]), true
		return true, nil
	})
	if err != nil || !s.hasCauses {
		return err
	}
	for _, t := range tasks {
		for _, parent := range t.new.DependsOn {
			if status, ok := causes[parent]; ok && t.Status == api.TaskBlocked && !t.suspended() && t.wake(cause{parent, status}) {
				s.timers.set(t)
			}
		}
	}
	return nil
}

// A header of largeHeaderBytes makes outcome look into the index of its queue first, for up to
// largeQueuesMax queues.
const (
	largeHeaderBytes = 16 << 10
	largeQueuesMax   = 32
)

// outcome returns the status of a task that is not in state.tasks, or 0 if there is no such
// task. The status is in the header, but so is a result of up to 16 MiB, and a command may ask
// a million times. So outcome remembers its results, and avoids large headers.
func (x *tx) outcome(id api.TaskID) (status api.TaskStatus, err error) {
	if status = x.outcomes[id]; status != 0 {
		return status, nil
	}
	if status, err = x.readOutcome(id); status != 0 {
		if x.outcomes == nil {
			x.outcomes = map[api.TaskID]api.TaskStatus{}
		}
		x.outcomes[id] = status
	}
	return status, err
}

func (x *tx) readOutcome(id api.TaskID) (api.TaskStatus, error) {
	if x.batch == nil {
		h, err := x.terminal(id)
		if h == nil {
			return 0, err
		}
		return h.Status, err
	}
	for _, queue := range x.largeQueues {
		if ok, err := (taskindex.List{Queue: queue, Status: api.TaskCompleted}).Has(x.batch.Reader, id); ok || err != nil {
			return api.TaskCompleted, err
		}
	}
	row, ok, err := x.batch.Row(commands.TableHeader, id[:])
	if err != nil || !ok {
		return 0, err
	}
	queue, status, err := commands.PeekHeader(row)
	if len(row) >= largeHeaderBytes && len(x.largeQueues) < largeQueuesMax && !slices.Contains(x.largeQueues, queue) {
		x.largeQueues = append(x.largeQueues, queue)
	}
	return status, err
}
