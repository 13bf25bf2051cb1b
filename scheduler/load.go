package scheduler

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/binary"
	"github.com/vectord/vectord/internal/clock"
	"github.com/vectord/vectord/scheduler/internal/affinity"
	"github.com/vectord/vectord/scheduler/internal/commands"
	"github.com/vectord/vectord/storage"
)

// openState loads everything that is not terminal. now is the time of the log, and jump is the last
// jump of that time.
func openState(o stateOptions, now int64, jump clock.Jump) (*state, error) {
	s := &state{
		stateOptions: o,
		bounds:       defaultBounds,
		listener:     noListener{},
		queues:       map[string]*queue{},
		queueByID:    map[uint32]*queue{},
		deleted:      map[uint32]*queue{},
		nextQueue:    1,
		models:       map[int]*textModel{},
		agents:       map[string]*agent{},
		tasks:        map[api.TaskID]*task{},
		dependents:   map[api.TaskID][]*task{},
		needed:       map[api.TaskID]children{},
		runs:         map[api.TaskID]map[*task]struct{}{},
		readers:      map[api.TaskID]chan struct{}{},
		ending:       map[api.TaskID]*task{},
		footprint:    footprint{shared: map[string]*sharing{}, histories: map[string]*history{}},
		unlisted:     map[api.TaskID]bool{},
		newlyHeld:    map[api.TaskID]bool{},
	}
	s.events = newEventLog(&s.Mutex)
	s.volatile.init(now)
	s.timers.jump, s.volatile.timers.jump = jump, jump
	for _, table := range []struct {
		name byte
		load func(key, row []byte) (more bool, err error)
	}{
		{commands.TableCounter, s.loadCounter},
		{commands.TableQueue, s.loadQueue},
		{commands.TableAgent, s.loadAgent},
		{commands.TableExample, s.loadExample},
	} {
		if err := s.store.ScanRows(table.name, nil, table.load); err != nil {
			return nil, err
		}
	}
	for _, a := range s.agents {
		a.seen(now) // it could not send heartbeats while the server was down
	}
	if err := s.loadLetters(); err != nil {
		return nil, err
	}
	return s, s.loadTasks()
}

// Counters have rows, so that the number of a deleted queue or agent is not reused after a restart.
const (
	counterQueues = "queues"
	counterAgents = "agents"
	counterRenew  = "renew"
)

func saveCounter(b *storage.Batch, name string, last uint64) {
	b.PutRow(commands.TableCounter, []byte(name), binary.AppendUvarint(nil, last))
}

func (s *state) loadCounter(key, row []byte) (bool, error) {
	r := binary.Reader{Rest: row}
	switch last := r.Uvarint(); string(key) {
	case counterQueues:
		s.nextQueue = max(s.nextQueue, uint32(last)+1)
	case counterAgents:
		s.nextAgent = max(s.nextAgent, last)
	case counterRenew:
		s.renewFrom = last
	}
	return true, r.End()
}

func (s *state) loadQueue(key, row []byte) (bool, error) {
	var r commands.QueueRow
	if err := json.Unmarshal(row, &r); err != nil {
		return false, fmt.Errorf("queue %x: %w", key, err)
	}
	q := &queue{id: r.ID, name: r.Name, config: r.Config, size: r.Size, unindexed: r.Unindexed, deleting: r.Deleting,
		delayedUntil: r.DelayedUntil}
	s.addQueue(q)
	if q.deleting {
		s.deleting = q
	}
	return true, nil
}

func (s *state) loadAgent(key, row []byte) (bool, error) {
	var r commands.AgentRow
	if err := json.Unmarshal(row, &r); err != nil {
		return false, fmt.Errorf("agent %q: %w", key, err)
	}
	last := max(s.nextAgent, r.Number)
	a := s.newAgent(string(key))
	a.draining.Store(r.Draining)
	a.number, a.registered = r.Number, r.Registered
	s.nextAgent = last
	s.configure(a, r.Config, r.FunctionVectors, r.Made)
	return true, nil
}

func (s *state) loadExample(key, row []byte) (bool, error) {
	e, vector, err := commands.DecodeExample(row)
	if err != nil || len(key) != len(commands.ExampleKey(0, e.TaskID)) {
		return false, fmt.Errorf("example %x: %w", key, cmp.Or(err, binary.ErrMalformed))
	}
	if q := s.queueByID[commands.QueueOf(key)]; q != nil { // a salvaged store may have lost the queue
		q.examples.Restore(&affinity.Learned{RoutingExample: e, Vector: vector})
	}
	return true, nil
}

// loadTasks loads every task that is not terminal, in the order of submission. It only counts the
// terminal tasks.
func (s *state) loadTasks() error {
	var tasks []*task
	err := s.store.ScanRows(commands.TableHeader, nil, func(key, row []byte) (bool, error) {
		id, err := commands.ParseTaskKey(key)
		if err != nil {
			return false, err
		}
		if number, status, err := commands.PeekHeader(row); err == nil && status.Terminal() {
			s.queueOrStandIn(number).counts[status]++
			return true, nil
		}

		t, err := s.loadTask(id, row)
		if err != nil {
			return false, fmt.Errorf("task %s: %w", id, err)
		}
		tasks = append(tasks, t)
		return true, nil
	})
	if err != nil {
		return err
	}

	sortTasks(tasks)
	for _, t := range tasks {
		s.adopt(t)
	}
	s.publishFootprint()
	return s.loadCauses(tasks)
}

// loadTask adds an unfinished task to the state. It spills the task at once if necessary, so that a
// start needs no more memory than the server had before.
func (s *state) loadTask(id api.TaskID, header []byte) (*task, error) {
	number, seq, h, err := commands.DecodeHeader(bytes.Clone(header))
	if err != nil {
		return nil, err
	}
	q := s.queueByID[number]
	if q == nil {
		return nil, fmt.Errorf("queue %d is not there", number)
	}

	body, ok, err := s.store.Row(commands.TableBody, id[:])
	if err != nil || !ok {
		return nil, fmt.Errorf("body (found: %t): %w", ok, err)
	}
	n, err := commands.DecodeBody(body)
	if err != nil {
		return nil, err
	}

	t := newTask(id, q, &n)
	t.setHeader(&h)
	t.Seq, t.size = seq, int32(len(body))
	t.shown = t.Worked().Stream.Last

	s.tasks[id] = t
	s.refer(t)
	q.counts[t.Status]++
	q.countWaiting(t, 1)

	s.measure(t)
	if s.spills(t) {
		s.spill(t)
	}
	return t, nil
}

// adopt puts a loaded task into the lists that its status calls for.
func (s *state) adopt(t *task) {
	q := t.queue
	switch t.Status {
	case api.TaskQueued:
		q.queued[t.priority()].Set(t.key(), t)
	case api.TaskBlocked:
		for _, parent := range t.new.DependsOn {
			if s.tasks[parent] != nil && !t.suspended() {
				t.openDependencies++
				s.dependents[parent] = append(s.dependents[parent], t)
			}
		}
	case api.TaskRunning:
		if a := s.agents[t.Agent]; a != nil {
			a.hold(t)
		}
	}
	s.timers.set(t)
}
