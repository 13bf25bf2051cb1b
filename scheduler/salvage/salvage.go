// Package salvage repairs the tasks and shared states of a store that has lost rows.
package salvage

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/scheduler/format"
	"github.com/vectord/vectord/scheduler/listing"
	"github.com/vectord/vectord/storage"
)

// DropIncomplete repairs a salvaged store so that scheduler.Open accepts it. It removes tasks that
// have lost their queue or their body, tasks that would wait for such tasks forever, and states
// that have lost a part of their value. It returns a description of everything that it has removed.
// It also rebuilds the index of ended tasks, and makes the scheduler rebuild that by terms.
func DropIncomplete(store *storage.Store) (lost []string, err error) {
	r := &repair{store: store, batch: store.NewBatch(), queues: map[uint32]bool{}, open: map[vectord.TaskID]bool{},
		blocked: map[vectord.TaskID][]vectord.TaskID{}, dropped: map[vectord.TaskID]bool{}}
	defer func() { err = errors.Join(err, r.batch.Close()) }()
	r.batch.DropRows(format.TableEnded, nil)
	for _, scan := range []struct {
		table byte
		visit func(key, row []byte) error
	}{
		{format.TableQueue, r.queue},
		{format.TableHeader, r.task},
		{format.TableCause, r.cause},
		{format.TableState, r.state},
	} {
		if err := r.scan(scan.table, scan.visit); err != nil {
			return nil, err
		}
	}
	r.dropDependents()
	if err := r.scan(format.TableKey, r.key); err != nil {
		return nil, err
	}
	return r.lost, r.batch.CommitUnsynced()
}

type repair struct {
	store   *storage.Store
	batch   *storage.Batch
	lost    []string
	queues  map[uint32]bool
	open    map[vectord.TaskID]bool             // complete tasks that are not terminal, and causes
	blocked map[vectord.TaskID][]vectord.TaskID // complete tasks that wait for others
	dropped map[vectord.TaskID]bool
}

func (r *repair) scan(table byte, visit func(key, row []byte) error) error {
	return r.store.ScanRows(table, nil, func(key, row []byte) (bool, error) { return true, visit(key, row) })
}

func (r *repair) queue(key, row []byte) error {
	var q format.QueueRow
	if err := json.Unmarshal(row, &q); err != nil {
		return fmt.Errorf("queue %x: %w", key, err)
	}
	r.queues[q.ID] = true
	q.Unindexed = listing.ForgetTerms(r.batch, q.ID)
	row, err := json.Marshal(q)
	r.batch.PutRow(format.TableQueue, key, row)
	return err
}

func (r *repair) task(key, row []byte) error {
	id, err := format.ParseTaskKey(key)
	if err != nil {
		return err
	}
	queue, status, err := format.PeekHeader(row)
	if err != nil {
		return fmt.Errorf("task %s: %w", id, err)
	}
	body, hasBody, err := r.store.Row(format.TableBody, id[:])
	switch {
	case err != nil:
		return err
	case !hasBody || !r.queues[queue] && !status.Terminal():
		r.drop(id, "a part of it is lost")
		return nil
	case status.Terminal():
		listing.List{Queue: queue, Status: status}.Put(r.batch, listing.Entry{ID: id}, nil)
		return nil
	}
	r.open[id] = true
	if status == vectord.TaskBlocked {
		n, err := format.DecodeBody(body)
		if err != nil {
			return fmt.Errorf("task %s: %w", id, err)
		}
		r.blocked[id] = n.DependsOn
	}
	return nil
}

// cause keeps the blocked tasks that the end of a task has woken: they do not wait forever.
func (r *repair) cause(key, _ []byte) error {
	id, err := format.ParseTaskKey(key)
	r.open[id] = true
	return err
}

func (r *repair) drop(id vectord.TaskID, reason string) {
	r.lost = append(r.lost, fmt.Sprintf("task %s: %s", id, reason))
	r.dropped[id] = true
	delete(r.open, id)
	delete(r.blocked, id)
	r.batch.DeleteRow(format.TableHeader, id[:])
	r.batch.DeleteRow(format.TableBody, id[:])
}

// dropDependents drops the tasks that depend on dropped ones. It also drops tasks that would wait
// forever, because all rows of the tasks on which they depend are lost.
func (r *repair) dropDependents() {
	for before := -1; before != len(r.dropped); {
		before = len(r.dropped)
		for id, parents := range r.blocked {
			isDropped := func(id vectord.TaskID) bool { return r.dropped[id] }
			isOpen := func(id vectord.TaskID) bool { return r.open[id] }
			if slices.ContainsFunc(parents, isDropped) || !slices.ContainsFunc(parents, isOpen) {
				r.drop(id, "a task on which it depends is lost")
			}
		}
	}
}

// This method drops the row of an idempotency key if its task was dropped, so that clients can
// submit the task again.
func (r *repair) key(key, row []byte) error {
	e, err := format.DecodeSubmitted(row)
	if err == nil && r.dropped[e.ID] {
		r.batch.DeleteRow(format.TableKey, key)
	}
	return err
}

func (r *repair) state(key, row []byte) error {
	_, size, chunks, err := format.DecodeState(string(key), row)
	if err != nil {
		return err
	}
	for i := range chunks {
		chunk, _, err := r.store.Row(format.TableValue, format.ChunkKey(string(key), i))
		if err != nil {
			return err
		}
		size -= len(chunk)
	}
	if size == 0 {
		return nil
	}
	r.lost = append(r.lost, format.DescribeState(string(key))+": a part of its value is lost")
	r.batch.DeleteRow(format.TableState, key)
	for i := range chunks {
		r.batch.DeleteRow(format.TableValue, format.ChunkKey(string(key), i))
	}
	return nil
}
