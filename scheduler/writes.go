package scheduler

import (
	"cmp"
	"context"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/effect"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/scheduler/internal/commands"
)

// This file has the points and memories that are written in the commit of a task's change.

// SubmitWithMemories submits a task to a durable queue, and stores memories: both or neither. The
// task must have no idempotency key. In a distributed collection, the memories may arrive later;
// see AwaitWrites.
func (s *Scheduler) SubmitWithMemories(ctx context.Context, queue string, task api.NewTask, m api.MemoryEffects) (id api.TaskID, err error) {
	if _, err := s.lead(); err != nil {
		return id, err
	}
	if err := s.admitNew(queue, task); err != nil {
		return id, err
	}

	submit, refused, err := s.prepare(ctx, queue, []api.NewTask{task})
	if err != nil {
		return id, err
	}
	if submit.InMemory {
		err = api.Errorf(api.KindConflict, "queue %q is only in memory, but its tasks must be durable", queue)
	}
	if err := cmp.Or(err, refused[0]); err != nil {
		return id, err
	}
	c := commands.SubmitWriting{Submit: *submit}
	if c.Writes, err = s.o.Points.PrepareWrites(ctx, &api.Effects{Memories: &m}); err != nil {
		return id, err
	}
	if _, err = s.proposeHolding(ctx, c.Encode(), c.Writes.Release); api.CodeOf(err) == api.CodeShardReplaced { // see Call
		return s.SubmitWithMemories(ctx, queue, task, m)
	}
	if err == nil {
		c.Writes.Committed()
	}
	return submit.Tasks[0].ID, err
}

// AwaitWrites waits for some seconds until the writes that came with a task are in their
// collections, and reports whether they are.
func (s *Scheduler) AwaitWrites(ctx context.Context, id api.TaskID) bool {
	out := make([]api.CallOutcome, 1)
	s.state.outbox.Await(ctx, []api.TaskCall{{Kind: api.CallComplete, ID: id}}, out)
	return !out[0].PointsPending
}

// proposeHolding proposes a command with memories. It calls release, which unlocks their scopes,
// once the outcome is known, even if the client stops waiting.
func (s *Scheduler) proposeHolding(ctx context.Context, command []byte, release func()) (value any, err error) {
	type outcome struct {
		value any
		err   error
	}
	known := make(chan outcome, 1)
	s.background.Go(func() {
		defer release()
		var value any
		err := service.Try(s.o.Logger, func() (err error) {
			value, err = s.propose(context.WithoutCancel(ctx), command)
			return err
		})
		known <- outcome{value, err}
	})
	select {
	case o := <-known:
		return o.value, o.err
	case <-ctx.Done():
		return nil, effect.Unknown(api.KindTimeout, ctx.Err())
	}
}

func (x *tx) submitWriting(c *commands.SubmitWriting) (refusal, err error) {
	config, refusal, err := x.configFor(&c.Submit)
	if refusal == nil && err == nil {
		_, refusal, err = x.checkTasks(&c.Submit, config, false, newChecked())
	}
	if refusal == nil && err == nil {
		refusal, err = x.applyWrites(c.Submit.Tasks[0].ID, &c.Writes)
	}
	if refusal == nil && err == nil {
		_, refusal, err = x.submitChecked(&c.Submit)
	}
	return refusal, err
}

// applyWrites makes the writes of a task, or none of them. Nothing may refuse the command
// afterwards.
func (x *tx) applyWrites(task api.TaskID, w *logentry.EffectWrites) (refusal, err error) {
	if refusal := x.s.outbox.Admit(w.Outbox); refusal != nil {
		return refusal, nil
	}
	if len(w.Own) > 0 {
		if refusal, err := x.write(w.Own); refusal != nil || err != nil {
			return refusal, err
		}
	}
	x.s.outbox.Add(x.batch, task, w.Outbox, x.now, x.number)
	return nil, nil
}
