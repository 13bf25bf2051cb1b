package journal

import (
	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/binary"
	"github.com/vectord/vectord/scheduler/internal/commands"
)

// RunStream describes the stream of a whole run, which the journal of its first task keeps. Most
// runs never get a second task. So the first Own items are read from the first task's stream. Only
// later items have rows, which point to the items of their tasks.
type RunStream struct{ Own, Last uint64 }

// Dropped returns the number of the last item that is no longer kept, or 0.
func (s RunStream) Dropped() uint64 { return s.Last - min(s.Last, api.MaxStreamChunks) }

// RunStream returns the stream of the task's run. ok is false until BeginRun was called.
func (r Reader) RunStream() (s RunStream, ok bool, err error) {
	ok, err = r.read(r.named(kindRun, ""), func(in *binary.Reader) { s = RunStream{in.Uvarint(), in.Uvarint()} })
	return s, ok, err
}

// BeginRun must be called before the first task of a run gets its first child.
func (w Writer) BeginRun(work *commands.Work) {
	w.putRun(RunStream{work.Stream.Last, work.Stream.Last})
}

func (w Writer) putRun(s RunStream) {
	w.put(w.named(kindRun, ""), binary.AppendUvarint(binary.AppendUvarint(nil, s.Own), s.Last))
}

// AddToRun adds the items of a task's stream that follow after, up to last, to the run's stream.
func (w Writer) AddToRun(task api.TaskID, after, last uint64) error {
	s, ok, err := w.RunStream()
	if !ok { // the first task was deleted
		return err
	}
	for n := after + 1; n <= last; n++ {
		s.Last++
		w.put(w.numbered(kindRunItem, s.Last), append(binary.AppendUvarint(nil, n), task[:]...))
		if s.Dropped() > s.Own {
			w.batch.DeleteRow(commands.TableJournal, w.numbered(kindRunItem, s.Dropped()))
		}
	}
	w.putRun(s)
	return nil
}

// RunItem returns where an item of the run's stream is. task is zero if the item is not kept.
func (r Reader) RunItem(s RunStream, number uint64) (task api.TaskID, item uint64, err error) {
	if number <= s.Own {
		return r.Task, number, nil
	}
	_, err = r.read(r.numbered(kindRunItem, number), func(in *binary.Reader) { item, task = in.Uvarint(), in.Bytes16() })
	return task, item, err
}
