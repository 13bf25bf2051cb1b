package main

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/internal/terminal"
)

const (
	payloadBytesMax = 2 << 20  // of a line of the standard input
	batchBytesMax   = 64 << 20 // of the payloads in memory; the client divides them into requests
)

// submission is one run of tasks submit. It counts the tasks, so that an error can say how far it
// has come.
type submission struct {
	*session
	server *client.Client
	queue  string
	wait   bool
	key    string // see keyOf

	sent, stored, unknown int
	firstLine             int  // of the batch
	skipped               bool // the input has had a blank line
	unread                bool // the input may have lines that were not sent
	flawed                bool // the same input would fail again
}

// keyOf returns the idempotency key of the task at a position. A single task has the same key as an
// argument and as a line.
func (s *submission) keyOf(position int) string {
	if position == 0 {
		return s.key
	}
	return fmt.Sprintf("%s/%d", s.key, position)
}

// submitLines submits a task for each line of the standard input that is not blank, in batches.
func (s *submission) submitLines(task api.NewTask) error {
	s.unread = true
	lines := bufio.NewScanner(transform.NewReader(s.Stdin, unicode.BOMOverride(transform.Nop)))
	lines.Buffer(nil, payloadBytesMax)

	var tasks []api.NewTask
	size := 0
	for number := 1; lines.Scan(); number++ {
		line := bytes.TrimSpace(lines.Bytes())
		if len(line) == 0 {
			s.skipped = true
			continue
		}
		if !json.Valid(line) {
			s.flawed = true
			return fmt.Errorf("line %d of the standard input is not JSON: %.80q", number, line)
		}

		if len(tasks) == 0 {
			s.firstLine = number
		}
		task.Payload, task.IdempotencyKey = bytes.Clone(line), s.keyOf(s.sent+len(tasks))
		tasks, size = append(tasks, task), size+len(line)
		if len(tasks) == api.MaxTaskBatch || size >= batchBytesMax {
			if err := s.submit(tasks); err != nil {
				return err
			}
			tasks, size = nil, 0
		}
	}
	if err := lines.Err(); err != nil {
		s.flawed = errors.Is(err, bufio.ErrTooLong)
		return fmt.Errorf("standard input: %w", err)
	}

	s.unread = false
	if len(tasks) == 0 {
		return nil
	}
	return s.submit(tasks)
}

// submit submits one batch, and prints the ids or the results of its tasks.
func (s *submission) submit(tasks []api.NewTask) error {
	first := s.sent + 1
	s.sent += len(tasks)
	submitted, err := s.server.Tasks().Submit(s.Ctx, s.queue, tasks)
	if err != nil {
		return s.failed(err, first > 1 || s.skipped)
	}

	var ids []api.TaskID
	for i := range submitted {
		if err := submitted[i].Err; err == nil {
			ids = append(ids, submitted[i].TaskID)
			s.noteStored(submitted[i].TaskID)
		} else if api.EffectOf(err) == api.EffectUnknown {
			s.unknown++
		}
	}

	refused := refusalsIn(submitted, first)
	if !s.wait || len(ids) == 0 {
		return refused
	}

	if refused != nil { // the wait may never end
		fmt.Fprintf(s.Stderr, "vectord: %v\nWaiting for the submitted tasks.\n", s.explain(refused))
		refused = fmt.Errorf("the submission has failed for %d of %d tasks", len(tasks)-len(ids), s.sent)
	}
	return errors.Join(refused, printResults(s.Ctx, s.Stdout, s.server, ids))
}

func (s *submission) noteStored(id api.TaskID) {
	s.stored++
	if !s.wait {
		fmt.Fprintln(s.Stdout, id)
	}
}

// failed notes how far a batch has come, and returns its error. If isShifted, the positions in the
// batch are not the line numbers.
func (s *submission) failed(err error, isShifted bool) error {
	if partial, ok := errors.AsType[*client.Partial[api.Submitted]](err); ok {
		for _, i := range slices.Sorted(maps.Keys(partial.Stored)) {
			s.noteStored(partial.Stored[i].TaskID)
		}
		s.unknown += len(partial.Unknown)
	}

	s.flawed = api.KindOf(err) == api.KindInvalid || api.KindOf(err) == api.KindTooLarge
	if isShifted && (s.flawed || client.StatusOf(err) != 0) {
		return fmt.Errorf("%w (the count begins at line %d, and skips blank lines)", err, s.firstLine)
	}
	return err
}

// refusalsIn returns one error for each run of tasks that were refused for the same reason, or nil.
// The first task has the number first.
func refusalsIn(submitted []api.Submitted, first int) error {
	var refusals []error
	for end := 0; end < len(submitted); {
		start, err := end, submitted[end].Err
		end++
		if err == nil {
			continue
		}
		for end < len(submitted) && isSameReason(err, submitted[end].Err) {
			end++
		}

		which := fmt.Sprintf("task %d", first+start)
		if end-start > 1 {
			which = fmt.Sprintf("tasks %d to %d", first+start, first+end-1)
		}
		refusals = append(refusals, fmt.Errorf("%s: %w", which, err))
	}
	return errors.Join(refusals...)
}

// isSameReason reports whether other is a refusal like err. Those without a code must be equal.
func isSameReason(err, other error) bool {
	if other == nil || api.CodeOf(err) != api.CodeOf(other) || api.EffectOf(err) != api.EffectOf(other) {
		return false
	}
	return api.CodeOf(err) != "" || reflect.DeepEqual(err, other)
}

// explain adds to an error how to go on, if running the command again as it is would repeat tasks.
func (s *submission) explain(err error) error {
	isComplete := s.stored == s.sent && !s.unread
	if err == nil || isComplete || s.stored+s.unknown == 0 {
		return err
	}

	how := "run the command with the same input and"
	if s.flawed {
		how = "correct the input without moving the earlier lines, and run the command with"
	}
	return fmt.Errorf("%w\nSubmitted: %d. Perhaps submitted: %d. To submit only the others, %s --key %s",
		err, s.stored, s.unknown, how, terminal.ShellWord(s.key))
}
