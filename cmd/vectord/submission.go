package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/internal/terminal"
)

// payloadBytesMax limits a line of the standard input.
const payloadBytesMax = 2 << 20

// submission is one run of tasks submit. It counts the tasks, so that an error can say how far it
// has come.
type submission struct {
	*session
	server *client.Client
	queue  string
	wait   bool
	key    string // the task of a line gets it with the line's position

	sent, stored, unknown int
	unread                bool // the input may have lines that were not sent
	flawed                bool // the same input would fail again
}

// submitLines submits a task for each line of the standard input, in batches.
func (s *submission) submitLines(task api.NewTask) error {
	s.unread = true
	lines := bufio.NewScanner(s.Stdin)
	lines.Buffer(nil, payloadBytesMax)
	var tasks []api.NewTask
	for i := 0; lines.Scan(); i++ {
		if !json.Valid(lines.Bytes()) {
			s.flawed = true
			return fmt.Errorf("line %d of the standard input is not JSON: %.80q", i+1, lines.Text())
		}
		task.Payload, task.IdempotencyKey = json.RawMessage(lines.Text()), fmt.Sprintf("%s/%d", s.key, i)
		if tasks = append(tasks, task); len(tasks) == api.MaxTaskBatch {
			if err := s.submit(tasks); err != nil {
				return err
			}
			tasks = nil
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
		s.noteFailed(len(tasks), err)
		s.flawed = api.KindOf(err) == api.KindInvalid || api.KindOf(err) == api.KindTooLarge
		if first > 1 && (s.flawed || client.StatusOf(err) != 0) {
			return fmt.Errorf("%w (in this message, tasks[0] is line %d)", err, first)
		}
		return err
	}

	var ids []api.TaskID
	for i := range submitted {
		if err := submitted[i].Err; err != nil {
			s.noteFailed(1, err)
			continue
		}
		ids = append(ids, submitted[i].TaskID)
		if !s.wait {
			fmt.Fprintln(s.Stdout, submitted[i].TaskID)
		}
	}
	s.stored += len(ids)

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

func (s *submission) noteFailed(tasks int, err error) {
	if api.EffectOf(err) == api.EffectUnknown {
		s.unknown += tasks
	}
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
