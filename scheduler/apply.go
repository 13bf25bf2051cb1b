package scheduler

import (
	"fmt"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/binary"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/scheduler/internal/commands"
	"github.com/vectord/vectord/storage"
)

// tx applies one command.
type tx struct {
	s       *state
	batch   *storage.Batch // nil for tasks that are only in memory
	index   uint64         // index of the command in the log
	ordinal uint64         // how many numbers the command has given out, see number
	terms   int            // of the tasks that the command has ended, see list
	now     int64
	write   WritePoints
	blank   []*task // allocated before the lock was taken, see newTask
	loadErr error   // see load
	// ending is the task whose follow-up tasks are being checked or submitted. They may take over its
	// idempotency key; see lookUpKey.
	ending api.TaskID

	// See bounds.go.
	free        int // the bytes of the batch that do not count against the budget
	cascading   bool
	causes      []cause // of the durable tasks that the command has woken
	outcomes    map[api.TaskID]api.TaskStatus
	largeQueues []uint32
}

// rows returns a reader of the store that includes the command's writes.
func (x *tx) rows() storage.Reader {
	if x.batch == nil {
		return x.s.store.Reader
	}
	return x.batch.Reader
}

// A command gives numbers to the things that it creates. A number is the command's index in the
// log, followed by a counter of ordinalBits bits.
const (
	ordinalBits = 16
	numbersMax  = 1<<ordinalBits - 1
)

func (x *tx) number() uint64 {
	if x.batch == nil {
		return x.s.volatile.number()
	}
	x.ordinal++
	return x.index<<ordinalBits + x.ordinal
}

// apply applies a command to the batch. refusal is the client's error. err is
// a fault of the server, after which no further command can be applied.
func (s *state) apply(b *storage.Batch, e logentry.Entry, command []byte, write WritePoints) (value any, refusal, err error) {
	if len(command) == 0 {
		return nil, nil, binary.ErrMalformed
	}
	// Do not use volatile.time, which is for tasks that are kept in memory alone. Other replicas do
	// not have it.
	s.lastTime = max(s.lastTime, e.Time)
	x := &tx{s: s, batch: b, index: e.Index, now: s.lastTime, write: write}
	ready := true
	if commands.Kind(command[0]) != commands.CommandElected { // CommandElected extends leases that would expire here
		x.budget(0)
		if ready, err = x.catchUp(); err != nil {
			return nil, nil, err
		}
	}
	value = postponed{}
	if ready {
		x.budget(len(command))
		value, refusal, err = x.apply(commands.Kind(command[0]), command[1:])
	}
	if x.loadErr != nil {
		return nil, nil, x.loadErr
	}

	s.behind.Store(x.saveBacklog() || !ready)
	return value, refusal, err
}

func (x *tx) apply(kind commands.Kind, body []byte) (value any, refusal, err error) {
	r := &binary.Reader{Rest: body}
	switch kind {
	case commands.CommandSubmit:
		c := commands.ReadSubmit(r)
		if err = r.End(); err == nil {
			value, refusal, err = x.submit(&c)
		}
	case commands.CommandSubmitAll:
		c := commands.ReadSubmit(r)
		if err = r.End(); err == nil {
			value, refusal, err = x.submitAll(commands.Graph{c})
		}
	case commands.CommandSubmitGraph:
		g := commands.ReadGraph(r)
		if err = r.End(); err == nil {
			value, refusal, err = x.submitAll(g)
		}
	case commands.CommandSubmitWriting:
		c := commands.ReadSubmitWriting(r)
		if err = r.End(); err == nil {
			refusal, err = x.submitWriting(&c)
		}
	case commands.CommandGrant, commands.CommandGrantFunctions:
		g := commands.ReadGrant(r)
		if kind == commands.CommandGrantFunctions {
			g.ReadFunctions(r)
		}
		if err = r.End(); err == nil {
			value = x.grant(make([]api.Task, 0, len(g.Leases)), &g)
		}
	case commands.CommandCalls, commands.CommandPlacedCalls:
		calls := commands.ReadCalls(r)
		if kind == commands.CommandPlacedCalls {
			commands.ReadPlaces(r, calls)
		}
		if err = r.End(); err == nil {
			value, err = x.calls(calls)
		}
	case commands.CommandCancel:
		value, refusal, err = decoded(body, x.cancel)
	case commands.CommandCancelRun:
		value, refusal, err = decoded(body, x.cancelRun)
	case commands.CommandGiveInput:
		value, refusal, err = decoded(body, x.giveInput)
	case commands.CommandSend:
		value, refusal, err = decoded(body, x.send)
	case commands.CommandRerun:
		value, refusal, err = decoded(body, x.rerun)
	case commands.CommandRestore:
		var tasks []api.ExportedTask
		if tasks, err = commands.DecodeRestore(body); err == nil {
			value, refusal, err = x.restore(tasks)
		}
	case commands.CommandRedrive:
		value, refusal, err = decoded(body, x.redrive)
	case commands.CommandChangeTasks:
		value, refusal, err = decoded(body, x.changeTasks)
	case commands.CommandReassign:
		value, refusal, err = decoded(body, x.reassign)
	case commands.CommandForgetExamples:
		value, refusal, err = decoded(body, x.forgetExamples)
	case commands.CommandRestoreExamples:
		value, refusal, err = decoded(body, x.restoreExamples)
	case commands.CommandFailUntaken:
		value, refusal, err = decoded(body, x.failUntaken)
	case commands.CommandPutQueue:
		value, refusal, err = decoded(body, x.putQueue)
	case commands.CommandDeleteQueue:
		value, refusal, err = decoded(body, x.deleteQueue)
	case commands.CommandPutAgent:
		value, refusal, err = decoded(body, x.putAgent)
	case commands.CommandRemoveAgent:
		value, refusal, err = decoded(body, x.removeAgent)
	case commands.CommandDrainAgent:
		value, refusal, err = decoded(body, x.drainAgent)
	case commands.CommandEndLeases:
		value, refusal, err = decoded(body, x.endLeases)
	case commands.CommandTick: // it only advances the time
	case commands.CommandElected:
		x.elected()
	case commands.CommandPurge:
		value, refusal, err = decoded(body, x.purge)
	case commands.CommandPutState:
		c := commands.ReadPutState(r)
		if err = r.End(); err == nil {
			value, refusal = x.s.shared.Put(x.batch, c, x.number(), x.now)
		}
	case commands.CommandWriteStates:
		changes := commands.ReadWriteStates(r)
		if err = r.End(); err == nil {
			value, refusal = x.s.shared.Write(x.batch, changes, x.number, x.now)
		}
	case commands.CommandDeleteState:
		value, refusal, err = decoded(body, func(c commands.DeleteState) (any, error, error) {
			existed, refusal := x.s.shared.Delete(x.batch, &c, x.now)
			return existed, refusal, nil
		})
	case commands.CommandDelivered:
		value, refusal, err = decoded(body, func(c commands.Delivered) (any, error, error) {
			x.s.outbox.Remove(x.batch, c)
			return nil, nil, nil
		})
	case commands.CommandIndex:
		value, refusal, err = decoded(body, x.indexSome)
	case commands.CommandBoundLetters:
		value, refusal, err = decoded(body, x.boundLetters)
	case commands.CommandAdoptLetters:
		err = x.adoptMore()
	default:
		err = fmt.Errorf("command of the scheduler of unknown kind %d: a newer vectord wrote it", kind)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("command of the scheduler of kind %d: %w", kind, err)
	}
	return value, refusal, nil
}

func decoded[T any](body []byte, apply func(T) (any, error, error)) (value any, refusal, err error) {
	c, err := commands.DecodeJSON[T](body)
	if err != nil {
		return nil, nil, err
	}
	return apply(c)
}
