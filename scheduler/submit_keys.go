package scheduler

import (
	"cmp"
	"context"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/commands"
)

// This file recognizes a submission that repeats an earlier one, by its idempotency key.

// firstResults returns the results for a request that only repeats earlier submissions, and
// otherwise nil. Such a request succeeds without a model, disk space or memory.
func (s *Scheduler) firstResults(ctx context.Context, queue string, tasks []api.NewTask) []api.Submitted {
	var results []api.Submitted
	for i := range tasks {
		s.state.Lock()
		first, ok := s.firstResult(queue, &tasks[i])
		s.state.Unlock()
		if !ok {
			return nil
		}
		results = append(results, first)
	}

	// The earlier submissions may not be durable yet. They are once a later command is.
	if _, err := s.propose(ctx, []byte{byte(commands.CommandTick)}); err != nil {
		return nil
	}
	return s.noteTruncated(queue, tasks, results)
}

// firstResult is state.repeats for a task that is not prepared yet. The lock must be held.
func (s *Scheduler) firstResult(queue string, n *api.NewTask) (first api.Submitted, ok bool) {
	if n.IdempotencyKey == "" || n.Check() != nil {
		return first, false
	}

	c := commands.Submission{Key: commands.HashKey(n.IdempotencyKey), Fingerprint: commands.Fingerprint(*n), New: *n}
	return s.state.repeats(cmp.Or(n.OtherQueue, queue), &c, s.now())
}

// repeats reports whether a task was accepted before under its idempotency key, and returns the
// result that Apply would give it. The lock must be held.
func (s *state) repeats(queue string, c *commands.Submission, now int64) (first api.Submitted, ok bool) {
	q := s.queues[queue]
	if q == nil || c.New.IdempotencyKey == "" {
		return first, false
	}

	reader := &tx{s: s, now: now}
	earlier, err := reader.earlierResult(q, c)
	if err != nil || earlier == nil {
		return first, false
	}
	return *earlier, earlier.Err == nil
}

// earlierResult returns the result for a task whose idempotency key was used before. It returns nil
// for a new key.
func (x *tx) earlierResult(q *queue, c *commands.Submission) (*api.Submitted, error) {
	if !c.HasKey() {
		return nil, nil
	}
	earlier, ok, err := x.lookUpKey(q, c.Key)
	if err != nil || !ok {
		return nil, err
	}

	if !commands.SameTask(earlier.Fingerprint, c.Fingerprint) {
		return &api.Submitted{Err: api.Refuse(api.KindUnprocessable, api.CodeKeyReused,
			"idempotency key %.80q was used for another task before: a changed task needs a new key", c.New.IdempotencyKey)}, nil
	}

	result := api.Submitted{TaskID: earlier.ID, Admission: api.AdmissionOK, Deduplicated: true, Durable: q.durable()}
	if t := x.s.tasks[earlier.ID]; t != nil {
		result.Status = t.Status
		return &result, nil
	}
	result.Status, err = x.outcome(earlier.ID)
	return &result, err
}

// storeKey records the idempotency key of a submission, if it has one.
func (x *tx) storeKey(q *queue, c *commands.Submission) {
	if !c.HasKey() {
		return
	}

	e := commands.SubmittedEarlier{ID: c.ID, Fingerprint: c.Fingerprint, Time: x.now}
	if x.batch == nil {
		x.s.volatile.keys[volatileKey{q, c.Key}] = e
		return
	}
	x.batch.PutRow(commands.TableKey, commands.SubmissionKey(q.id, c.Key), commands.AppendSubmitted(nil, e))
}

// lookUpKey returns the earlier submission with the same key, if that submission is within the
// queue's idempotency window or the server still has its task.
func (x *tx) lookUpKey(q *queue, key [16]byte) (e commands.SubmittedEarlier, ok bool, err error) {
	e, ok, err = x.readKey(q, key)
	if err != nil || !ok {
		return e, false, err
	}

	inWindow := x.now-e.Time <= int64(q.config.IdempotencyWindowSeconds)*1000
	unfinished := x.s.tasks[e.ID] != nil
	switch {
	case !x.s.keepsUnsettled():
		return e, inWindow || unfinished && e.ID != x.ending, nil
	case e.ID == x.ending && q.config.IdempotencyWindowSeconds == 0: // it passes its key on
		return e, inWindow, nil
	case inWindow || unfinished:
		return e, true, nil
	}

	ok, err = x.has(q, e.ID)
	return e, ok, err
}

// readKey returns what storeKey has recorded, however old it is.
func (x *tx) readKey(q *queue, key [16]byte) (e commands.SubmittedEarlier, ok bool, err error) {
	if !q.durable() {
		e, ok = x.s.volatile.keys[volatileKey{q, key}]
		return e, ok, nil
	}

	row, ok, err := x.rows().Row(commands.TableKey, commands.SubmissionKey(q.id, key))
	if err != nil || !ok {
		return e, false, err
	}
	e, err = commands.DecodeSubmitted(row)
	return e, err == nil, err
}
