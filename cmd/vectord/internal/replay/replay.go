// Package replay runs a worker's program on a queue's unfinished and failed tasks, without effects.
//
// The program is the user's own. A variable of its environment leads all its clients to a stand-in
// for the server, which passes reads on and refuses writes. The stand-in leases copies of the real
// tasks, and claims that each step has a rate limit. So a worker asks before every try, and is told
// to wait. At the end of each run, the worker names the stored steps that it has reached.
//
//	tasks.go    reads the tasks from the real server
//	board.go    leases them, and notes what the workers do
//	standin.go  serves the workers' routes
//	forward.go  passes reads on, and refuses writes
//	verdict.go  judges one run
//	program.go  starts and stops the program
package replay

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/internal/replaying"
)

const (
	watchEvery = 200 * time.Millisecond
	// abandonWithin is how long a worker may take to give up a function after its timeout.
	abandonWithin = 15 * time.Second
)

// Options configure a replay.
type Options struct {
	URL        string // of the real server; it ends with /teams/NAME for the queue of a team
	APIKey     string // needs to permit only reading
	HTTPClient *http.Client

	Select     api.TaskScroll // the queue, and which of its tasks
	SkipFailed bool           // leaves out the failed tasks, which are otherwise replayed as after a redrive

	Program []string  // the command that starts the workers, and its arguments
	Environ []string  // of the program
	Output  io.Writer // gets what the program prints

	StartTimeout time.Duration // for the program to start a worker for the queue
	TaskTimeout  time.Duration // for one run of a function

	Progress func(replayed, all int) // is called now and then
	Allowed  []Verdict               // a task gets one of these only if it has no other verdict that blocks
	StopsAt  func(Verdict) bool      // ends the replay soon after such a verdict
}

// Result is what a replay has found.
type Result struct {
	Tasks    int       // that were selected
	Findings []Finding // one for each task that was replayed, the newest first
	Writes   []string  // the first few writes that the program has tried, each with its method and path
}

// Run replays the selected tasks that have steps, and are unfinished or failed. It starts the
// program only if there are any, and always stops it. After an error, the result has the findings
// so far.
func Run(ctx context.Context, o Options) (Result, error) {
	server, err := client.New(o.URL, client.Options{APIKey: o.APIKey, HTTPClient: o.HTTPClient})
	if err != nil {
		return Result{}, err
	}
	if _, err := server.Queues().Get(ctx, o.Select.Queue); err != nil { // a misspelled queue must not pass
		return Result{}, err
	}
	tasks, err := list(ctx, server, o.Select, o.SkipFailed)
	if err != nil || len(tasks) == 0 {
		return Result{}, err
	}

	_, team := replaying.CutTeam(o.URL)
	b := newBoard(queuePath(team, o.Select.Queue), o.TaskTimeout, o.Allowed)
	r := &replay{options: o, server: server, tasks: tasks, board: b}
	if r.agentsBefore, err = r.realAgents(ctx); err != nil {
		return Result{}, err
	}
	standIn, err := listen(&o, r.board)
	if err != nil {
		return Result{}, err
	}
	defer standIn.close()

	program, err := start(o.Program, standIn.environ(o.Environ), o.Output)
	if err != nil {
		return Result{}, err
	}
	err = r.watch(ctx, program)
	findings := r.board.close(err)
	program.stop()

	slices.SortFunc(findings, func(a, b Finding) int { return bytes.Compare(b.TaskID[:], a.TaskID[:]) })
	return Result{Tasks: len(tasks), Findings: findings, Writes: r.board.triedWrites()}, err
}

// ProgramError says that the program has kept the replay from finishing. Its output may say why.
type ProgramError struct{ text string }

func (e *ProgramError) Error() string { return e.text }

func programErrorf(format string, args ...any) error {
	return &ProgramError{fmt.Sprintf(format, args...)}
}

// adviceOnAddress is for a program that may not have obeyed the variable.
const adviceOnAddress = "the program needs a library that knows the variable " + replaying.Variable +
	", and a container needs that variable and the host's network"

type replay struct {
	options      Options
	server       *client.Client
	tasks        []listed
	board        *board
	agentsBefore []string // see realAgents
}

// watch returns when each task has a finding, or the replay cannot or need not go on.
func (r *replay) watch(ctx context.Context, p *program) error {
	var feeding sync.WaitGroup
	defer feeding.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	fed := make(chan error, 1)
	feeding.Go(func() { fed <- feed(ctx, r.server, r.tasks, r.board) })

	started := time.Now()
	ticker := time.NewTicker(watchEvery)
	defer ticker.Stop()
	for {
		select {
		case err := <-fed:
			return err
		case <-p.ended:
			return programErrorf("the program has ended before the replay: %v", p.state())
		case <-ticker.C:
		}

		if r.board.hasVerdict(r.options.StopsAt) {
			return nil
		}
		if err := r.check(ctx, time.Since(started)); err != nil {
			return err
		}
	}
}

// check returns an error if the program does not do its part.
func (r *replay) check(ctx context.Context, elapsed time.Duration) error {
	o, status := &r.options, r.board.status()
	o.Progress(status.replayed, len(r.tasks))

	switch {
	case status.hasOldWorker:
		return programErrorf("the program's library is too old: it does not know the variable %s", replaying.Variable)
	case status.stalled > o.TaskTimeout+abandonWithin:
		return programErrorf("the program has finished no task for %v", status.stalled.Round(time.Second))
	case status.hasWorker:
		return nil
	case elapsed > o.StartTimeout && len(status.otherQueues) > 0:
		return programErrorf("the program has no worker for the queue %q, only for %q", r.board.queue, status.otherQueues)
	case elapsed > o.StartTimeout:
		return programErrorf("the program has started no worker within %v; %s", o.StartTimeout, adviceOnAddress)
	}
	return r.checkRealAgents(ctx)
}

// checkRealAgents returns an error if a worker has come to the real server, while the program's has
// not come to the stand-in. It may be the same, so each moment may cost real work.
func (r *replay) checkRealAgents(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, r.options.StartTimeout)
	defer cancel()
	agents, err := r.realAgents(ctx)
	if err != nil {
		return err
	}

	for _, id := range agents {
		if !slices.Contains(r.agentsBefore, id) && !r.board.status().hasWorker {
			return programErrorf("the worker %q has just come to the real server, so the program was stopped; "+
				"if that worker is the program's, it may have done real work: %s", id, adviceOnAddress)
		}
	}
	return nil
}

// realAgents returns the workers of the queue that are online at the real server.
func (r *replay) realAgents(ctx context.Context) (ids []string, err error) {
	agents, err := r.server.Agents().List(ctx)
	if client.StatusOf(err) == http.StatusForbidden {
		return nil, nil // the start's timeout still finds such a program
	}
	if err != nil {
		return nil, fmt.Errorf("list the agents: %w", err)
	}

	for i := range agents {
		a := &agents[i]
		if a.Status != api.AgentOffline && slices.Contains(a.Queues, r.options.Select.Queue) {
			ids = append(ids, a.ID)
		}
	}
	return ids, nil
}
