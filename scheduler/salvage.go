package scheduler

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/commands"
	"github.com/vectord/vectord/scheduler/internal/letters"
	"github.com/vectord/vectord/scheduler/internal/taskindex"
	"github.com/vectord/vectord/storage"
)

// DropIncomplete repairs a salvaged store so that Open accepts it. It removes tasks that
// have lost their queue or their body, tasks that would wait for such tasks forever, and states
// that have lost a part of their value. It returns a description of everything that it has removed.
// It also rebuilds the index of ended tasks, and makes the scheduler rebuild that by terms and
// the records of the dead letters.
func DropIncomplete(store *storage.Store) (lost []string, err error) {
	r := &repair{store: store, batch: store.NewBatch(), queues: map[uint32]bool{}, open: map[api.TaskID]bool{},
		blocked: map[api.TaskID][]api.TaskID{}, dropped: map[api.TaskID]bool{}}
	defer func() { err = errors.Join(err, r.batch.Close()) }()
	r.batch.DropRows(commands.TableEnded, nil)
	r.batch.DropRows(commands.TableLetter, nil)
	letters.SetCursor(r.batch, commands.QueueKey(0))
	for _, scan := range []struct {
		table byte
		visit func(key, row []byte) error
	}{
		{commands.TableQueue, r.queue},
		{commands.TableHeader, r.task},
		{commands.TableCause, r.cause},
		{commands.TableState, r.state},
	} {
		if err := r.scan(scan.table, scan.visit); err != nil {
			return nil, err
		}
	}
	r.dropDependents()
	if err := r.scan(commands.TableKey, r.key); err != nil {
		return nil, err
	}
	return r.lost, r.batch.CommitUnsynced()
}

type repair struct {
	store   *storage.Store
	batch   *storage.Batch
	lost    []string
	queues  map[uint32]bool
	open    map[api.TaskID]bool         // complete tasks that are not terminal, and causes
	blocked map[api.TaskID][]api.TaskID // complete tasks that wait for others
	dropped map[api.TaskID]bool
}

func (r *repair) scan(table byte, visit func(key, row []byte) error) error {
	return r.store.ScanRows(table, nil, func(key, row []byte) (bool, error) { return true, visit(key, row) })
}

func (r *repair) queue(key, row []byte) error {
	var q commands.QueueRow
	if err := json.Unmarshal(row, &q); err != nil {
		return fmt.Errorf("queue %x: %w", key, err)
	}
	r.queues[q.ID] = true
	q.Unindexed = taskindex.ForgetTerms(r.batch, q.ID)
	row, err := json.Marshal(q)
	r.batch.PutRow(commands.TableQueue, key, row)
	return err
}

func (r *repair) task(key, row []byte) error {
	id, err := commands.ParseTaskKey(key)
	if err != nil {
		return err
	}
	queue, status, err := commands.PeekHeader(row)
	if err != nil {
		return fmt.Errorf("task %s: %w", id, err)
	}
	body, hasBody, err := r.store.Row(commands.TableBody, id[:])
	switch {
	case err != nil:
		return err
	case !hasBody || !r.queues[queue] && !status.Terminal():
		r.drop(id, "a part of it is lost")
		return nil
	case status.Terminal():
		taskindex.List{Queue: queue, Status: status}.Put(r.batch, taskindex.Entry{ID: id}, nil)
		return nil
	}
	r.open[id] = true
	if status == api.TaskBlocked {
		if _, seq, h, err := commands.DecodeHeader(row); err == nil && h.Worked().Wait.Suspended {
			h.Status, h.RunAt, h.Work.Wait = api.TaskQueued, 0, commands.Wait{} // its next wait finds out which steps are left
			r.batch.PutRow(commands.TableHeader, id[:], commands.AppendHeader(nil, queue, seq, &h))
			return nil
		}
		n, err := commands.DecodeBody(body)
		if err != nil {
			return fmt.Errorf("task %s: %w", id, err)
		}
		r.blocked[id] = n.DependsOn
	}
	return nil
}

// cause keeps the blocked tasks that the end of a task has woken: they do not wait forever.
func (r *repair) cause(key, _ []byte) error {
	id, err := commands.ParseTaskKey(key)
	r.open[id] = true
	return err
}

func (r *repair) drop(id api.TaskID, reason string) {
	r.lost = append(r.lost, fmt.Sprintf("task %s: %s", id, reason))
	r.dropped[id] = true
	delete(r.open, id)
	delete(r.blocked, id)
	r.batch.DeleteRow(commands.TableHeader, id[:])
	r.batch.DeleteRow(commands.TableBody, id[:])
	r.batch.DropRows(commands.TableJournal, id[:])
}

// dropDependents drops the tasks that depend on dropped ones. It also drops tasks that would wait
// forever, because all rows of the tasks on which they depend are lost.
func (r *repair) dropDependents() {
	for before := -1; before != len(r.dropped); {
		before = len(r.dropped)
		for id, parents := range r.blocked {
			isDropped := func(id api.TaskID) bool { return r.dropped[id] }
			isOpen := func(id api.TaskID) bool { return r.open[id] }
			if slices.ContainsFunc(parents, isDropped) || !slices.ContainsFunc(parents, isOpen) {
				r.drop(id, "a task on which it depends is lost")
			}
		}
	}
}

// key drops the row of an idempotency key if its task was dropped, so that clients can
// submit the task again.
func (r *repair) key(key, row []byte) error {
	e, err := commands.DecodeSubmitted(row)
	if err == nil && r.dropped[e.ID] {
		r.batch.DeleteRow(commands.TableKey, key)
	}
	return err
}

func (r *repair) state(key, row []byte) error {
	_, size, chunks, err := commands.DecodeState(string(key), row)
	if err != nil {
		return err
	}
	for i := range chunks {
		chunk, _, err := r.store.Row(commands.TableValue, commands.ChunkKey(string(key), i))
		if err != nil {
			return err
		}
		size -= len(chunk)
	}
	if size == 0 {
		return nil
	}
	r.lost = append(r.lost, commands.DescribeState(string(key))+": a part of its value is lost")
	r.batch.DeleteRow(commands.TableState, key)
	for i := range chunks {
		r.batch.DeleteRow(commands.TableValue, commands.ChunkKey(string(key), i))
	}
	return nil
}
