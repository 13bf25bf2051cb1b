package journal

import (
	"bytes"
	"cmp"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/binary"
	"github.com/vectord/vectord/scheduler/internal/commands"
)

// Item is an item of a stream or a log.
type Item struct {
	Time    int64
	Attempt int
	Step    string
	Level   string // of a line; in a stream, the type of an event that is no chunk
	Data    []byte // a chunk or a line
	Source  string // of a chunk
}

// itemBytes is what an item counts against the limit of its list, besides its texts.
const itemBytes = 32

func (it *Item) size() int { return itemBytes + len(it.Step) + len(it.Data) + len(it.Source) }

// list is a stream or a log, with its limits.
type list struct {
	kind     byte
	bytesMax int
}

var (
	stream = list{kindChunk, api.MaxStreamBytes}
	log    = list{kindLine, api.MaxLogBytes}
)

// Chunk returns an item of the stream, or nil if it is not kept.
func (r Reader) Chunk(number uint64) (*Item, error) { return r.item(stream, number) }

// Line returns an item of the log, or nil if it is not kept.
func (r Reader) Line(number uint64) (*Item, error) { return r.item(log, number) }

func (r Reader) item(l list, number uint64) (it *Item, err error) {
	_, err = r.read(r.numbered(l.kind, number), func(in *binary.Reader) {
		it = &Item{Time: in.Int64(), Attempt: in.Int(), Step: in.String(), Level: in.String(), Data: in.Bytes()}
		if len(in.Rest) > 0 {
			it.Source = in.String()
		}
	})
	return it, err
}

// Append adds output of an attempt. It then drops the oldest items beyond the limits, and those
// from before the time keptFrom.
func (w Writer) Append(work *commands.Work, output []api.Output, attempt int, now, keptFrom int64) error {
	begun := map[string]bool{}
	for i := range output {
		o := &output[i]
		if o.Type == api.StreamAttempt {
			if err := w.retract(work, o.Step, attempt, now); err != nil {
				return err
			}
			delete(begun, o.Step)
			continue
		}

		it := Item{Time: now, Attempt: attempt, Step: o.Step}
		if len(o.Chunk) == 0 {
			it.Level, it.Data = cmp.Or(o.Level, "info"), []byte(o.Log)
			w.push(log, &work.Log, &it)
			continue
		}
		if !begun[o.Step] {
			if err := w.begin(work, o.Step, attempt, now); err != nil {
				return err
			}
			begun[o.Step] = true
		}
		it.Data, it.Source = o.Chunk, o.Source
		if o.Type != api.StreamChunk {
			it.Level = string(o.Type)
		}
		w.push(stream, &work.Stream, &it)
	}
	if err := w.trim(stream, &work.Stream, keptFrom); err != nil {
		return err
	}
	return w.trim(log, &work.Log, keptFrom)
}

// begin notes that an attempt streams in a step. It discards what an earlier attempt has streamed
// in that step.
func (w Writer) begin(work *commands.Work, step string, attempt int, now int64) error {
	writer, err := w.writer(step)
	if err != nil || writer == attempt {
		return err
	}
	if writer != 0 {
		w.Announce(work, api.StreamAttempt, step, attempt, now)
	}
	w.put(w.named(kindWriter, step), binary.AppendUvarint(nil, attempt))
	return nil
}

// writer returns the attempt whose chunks of a step are in the stream, or 0 if there are none.
func (r Reader) writer(step string) (attempt int, err error) {
	_, err = r.read(r.named(kindWriter, step), func(in *binary.Reader) { attempt = in.Int() })
	return attempt, err
}

// Discard tells readers to drop the chunks of a step, if it has any. With keepOwn, it keeps them if
// they are from the given attempt.
func (w Writer) Discard(work *commands.Work, step string, keepOwn bool, attempt int, now int64) error {
	if work.Stream.Last == 0 {
		return nil
	}
	writer, err := w.writer(step)
	if writer != 0 && (!keepOwn || writer != attempt) {
		w.Announce(work, api.StreamAttempt, step, attempt, now)
		w.batch.DeleteRow(commands.TableJournal, w.named(kindWriter, step))
	}
	return err
}

// DiscardAll tells readers to drop all chunks of the task.
func (w Writer) DiscardAll(work *commands.Work, attempt int, now int64) error {
	var steps []string
	prefix := w.named(kindWriter, "")
	err := w.Rows.ScanRows(commands.TableJournal, prefix, func(key, _ []byte) (bool, error) {
		step, isWriter := bytes.CutPrefix(key, prefix)
		if isWriter {
			steps = append(steps, string(step))
		}
		return isWriter, nil
	})
	if err != nil {
		return err
	}

	for _, step := range steps {
		if err := w.Discard(work, step, false, attempt, now); err != nil {
			return err
		}
	}
	return nil
}

// retract discards the chunks of a step, and hides them from later readers.
func (w Writer) retract(work *commands.Work, step string, attempt int, now int64) error {
	before := work.Stream.Last
	if err := w.Discard(work, step, false, attempt, now); err != nil {
		return err
	}

	if work.Stream.Last != before {
		w.put(w.named(kindRetracted, step), binary.AppendUvarint(nil, before))
	}
	return nil
}

// Retracted returns the number of the item up to which a step has taken its chunks back, or 0.
func (r Reader) Retracted(step string) (last uint64, err error) {
	_, err = r.read(r.named(kindRetracted, step), func(in *binary.Reader) { last = in.Uvarint() })
	return last, err
}

// Announce adds an event about a step to the stream.
func (w Writer) Announce(work *commands.Work, event api.StreamEventType, step string, attempt int, now int64) {
	w.push(stream, &work.Stream, &Item{Time: now, Attempt: attempt, Step: step, Level: string(event)})
}

func (w Writer) push(l list, t *commands.Tail, it *Item) {
	if t.Last == t.Dropped {
		t.OldestAt = it.Time
	}
	t.Last++
	t.Bytes += it.size()
	row := binary.AppendUvarint(binary.AppendUvarint(nil, it.Time), it.Attempt)
	row = binary.AppendBytes(binary.AppendBytes(binary.AppendBytes(row, it.Step), it.Level), it.Data)
	if it.Source != "" {
		row = binary.AppendBytes(row, it.Source)
	}
	w.put(w.numbered(l.kind, t.Last), row)
}

func (w Writer) trim(l list, t *commands.Tail, keptFrom int64) error {
	full := func() bool { return t.Bytes > l.bytesMax || t.Last-t.Dropped > api.MaxStreamChunks }
	for t.Dropped < t.Last && (full() || t.OldestAt < keptFrom) {
		oldest, err := w.item(l, t.Dropped+1)
		if err != nil {
			return err
		}
		if oldest != nil { // a salvaged store may lack it
			t.OldestAt = oldest.Time
			if !full() && oldest.Time >= keptFrom {
				return nil
			}
			t.Bytes -= oldest.size()
		}
		t.Dropped++
		w.batch.DeleteRow(commands.TableJournal, w.numbered(l.kind, t.Dropped))
	}
	if t.Dropped == t.Last {
		t.Bytes = 0
	}
	return nil
}
