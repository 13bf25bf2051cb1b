package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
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
}

// submitLines submits a task for each line of the standard input, in batches.
func (s *submission) submitLines(task api.NewTask) error {
	s.unread = true
	lines := bufio.NewScanner(s.Stdin)
	lines.Buffer(nil, payloadBytesMax)
	var tasks []api.NewTask
	for i := 0; lines.Scan(); i++ {
		if !json.Valid(lines.Bytes()) {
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
		return err
	}

	var ids []api.TaskID
	var refusals []error
	for i := range submitted {
		if err := submitted[i].Err; err != nil {
			s.noteFailed(1, err)
			refusals = append(refusals, fmt.Errorf("task %d: %w", first+i, err))
			continue
		}
		ids = append(ids, submitted[i].TaskID)
		if !s.wait {
			fmt.Fprintln(s.Stdout, submitted[i].TaskID)
		}
	}
	s.stored += len(ids)

	if s.wait {
		refusals = append(refusals, printResults(s.Ctx, s.Stdout, s.server, ids))
	}
	return errors.Join(refusals...)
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
	return fmt.Errorf("%w\nSubmitted: %d. Perhaps submitted: %d. "+
		"To submit only the others, run the command with the same input and --key %s", err, s.stored, s.unknown, s.key)
}
