package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/vectord/vectord/cmd/vectord/internal/replay"
	"github.com/vectord/vectord/internal/terminal"
)

const (
	// replayTasksShown is how many tasks the report names for each finding.
	replayTasksShown = 5
	// replayOutputBytes is how much of the program's output is shown after it has failed.
	replayOutputBytes = 4 << 10
)

type replayCmd struct {
	Program []string `arg:"" help:"The command that starts the workers, after --."`

	Queue selector `help:"Replay the tasks of this queue." placeholder:"NAME" required:""`
	Type  selector `help:"Only tasks of this type." placeholder:"NAME"`
	Tag   []string `help:"Only tasks with this tag; repeatable." sep:"none"`
	Where []string `help:"Only tasks with this value, such as payload.user=7; repeatable." sep:"none" placeholder:"PATH=VALUE"`

	SkipFailed bool `help:"Leave out failed tasks, if you will not redrive them."`

	Allow        []replay.Verdict `help:"Exit with 0 despite these verdicts." placeholder:"VERDICT" enum:"repeats,parked,other-input,fails,no-function,unreached,unchecked"`
	FailFast     bool             `help:"Stop after the first verdict that makes the exit code 1."`
	StartTimeout time.Duration    `help:"How long the program may take to start its worker." default:"1m"`
	Timeout      time.Duration    `help:"How long the replay of one task may take." default:"30s"`
	ShowOutput   bool             `help:"Show all that the program prints."`

	JSON        bool `help:"Print one JSON object for each task, also if it goes on." name:"json"`
	serverFlags `embed:""`
}

// Help is shown by replay --help.
func (replayCmd) Help() string {
	return `Examples:

    vectord replay --queue orders -- python worker.py
    vectord replay --queue orders --url https://db.example.com/teams/shop --json -- node worker.js

Starts the program against a stand-in for the server, which gives it the queue's unfinished tasks that have steps, and its
failed ones as after a redrive. No step's function runs, and the server gets no write, so a key for reading is enough. Code
outside of steps does run.

The exit code is 1 if a task has one of these verdicts:

    repeats      a new step would begin, although a finished one was not reached
    parked       the task would be parked
    other-input  a finished step gets another input, and would return its old result
    fails        the function fails before it gets to where the task is now
    no-function  the program has no function for the task
    unreached    the replay stops without a finished step, which later code may repeat under another name
    unchecked    the replay took too long, crashed, or needed a write

These verdicts are only listed:

    fails-later  the function fails beyond its stored steps, as the old code may
    partial      steps within an unfinished step, waits, or the rest of a fan-out were not replayed`
}

// Validate is called by the parser.
func (c *replayCmd) Validate() error {
	if c.StartTimeout <= 0 {
		return fmt.Errorf("--start-timeout: %v is not positive", c.StartTimeout)
	}
	if c.Timeout <= 0 {
		return fmt.Errorf("--timeout: %v is not positive", c.Timeout)
	}
	return nil
}

// Run replays the tasks, and prints what would happen to them.
func (c *replayCmd) Run(s *session) error {
	options, err := c.options()
	if err != nil {
		return err
	}
	output := &outputTail{}
	options.Output = output
	if c.ShowOutput {
		options.Output = s.Stderr
	}
	progress := terminal.NewProgress(s.Stderr)
	options.Progress = func(replayed, all int) { progress.Show(fmt.Sprintf("replayed %d of %d tasks", replayed, all)) }

	result, runErr := replay.Run(s.Ctx, options)
	progress.Clear()
	if _, ok := errors.AsType[*replay.ProgramError](runErr); ok && len(output.text) > 0 {
		fmt.Fprintf(s.Stderr, "The program's last output:\n%s\n\n", strings.TrimRight(string(output.text), "\n"))
	}
	for _, write := range result.Writes {
		fmt.Fprintf(s.Stderr, "note: the server has not got the program's write %s\n", terminal.Printable(write))
	}
	if runErr != nil && len(result.Findings) == 0 {
		return runErr
	}

	if err := c.print(s, result.Findings); err != nil {
		return err
	}
	if runErr != nil {
		return runErr
	}
	return c.decide(&result)
}

func (c *replayCmd) options() (o replay.Options, err error) {
	o = replay.Options{Program: c.Program, Environ: os.Environ(), StartTimeout: c.StartTimeout, TaskTimeout: c.Timeout}
	o.Allowed, o.SkipFailed = c.Allow, c.SkipFailed
	o.StopsAt = func(v replay.Verdict) bool { return c.FailFast && c.blocks(v) }

	selection := taskSelection{Queue: c.Queue, Type: c.Type, Tag: c.Tag, Where: c.Where}
	if o.Select, err = selection.scroll(); err != nil {
		return o, err
	}
	o.URL, o.APIKey, o.HTTPClient, err = c.resolve()
	return o, err
}

func (c *replayCmd) print(s *session, findings []replay.Finding) error {
	if !c.JSON {
		_, err := io.WriteString(s.Stdout, replayReport(findings))
		return err
	}

	list := listFlags{JSON: true}.listing(s)
	for _, f := range findings {
		if err := list.add(f); err != nil {
			return err
		}
	}
	return nil
}

// decide returns an error if a finding speaks against the deployment.
func (c *replayCmd) decide(result *replay.Result) error {
	blocking := 0
	for _, f := range result.Findings {
		if c.blocks(f.Verdict) {
			blocking++
		}
	}
	if blocking == 0 {
		return nil
	}

	atLeast := ""
	if c.FailFast {
		atLeast = "at least "
	}
	return fmt.Errorf("this code is not safe for %s%d of %s", atLeast, blocking, terminal.Counted(result.Tasks, "task"))
}

func (c *replayCmd) blocks(v replay.Verdict) bool { return v.Blocks() && !slices.Contains(c.Allow, v) }

// replayReport returns the findings for people. Tasks with the same finding share a paragraph.
func replayReport(findings []replay.Finding) string {
	if len(findings) == 0 {
		return "no unfinished tasks with steps\n"
	}

	var report strings.Builder
	var counts []string
	for _, verdict := range replay.Verdicts {
		of := slices.DeleteFunc(slices.Clone(findings), func(f replay.Finding) bool { return f.Verdict != verdict })
		if len(of) > 0 {
			counts = append(counts, fmt.Sprintf("%d %s", len(of), verdict))
		}
		if verdict != replay.GoesOn {
			writeFindings(&report, of)
		}
	}
	fmt.Fprintf(&report, "replayed %s: %s\n", terminal.Counted(len(findings), "task"), strings.Join(counts, ", "))
	return report.String()
}

// writeFindings writes a paragraph for each reason, with the first few tasks that have it.
func writeFindings(report io.Writer, findings []replay.Finding) {
	var reasons []string
	byReason := map[string][]replay.Finding{}
	for _, f := range findings {
		if byReason[f.Reason] == nil {
			reasons = append(reasons, f.Reason)
		}
		byReason[f.Reason] = append(byReason[f.Reason], f)
	}

	for _, reason := range reasons {
		same := byReason[reason]
		fmt.Fprintf(report, "%s: %s\n", same[0].Verdict, terminal.Printable(strings.Join(strings.Fields(reason), " ")))
		for _, f := range same[:min(len(same), replayTasksShown)] {
			fmt.Fprintln(report, strings.TrimRight(fmt.Sprintf("  %s  %-14s  %s", f.TaskID, f.Status, shorten(f.Function)), " "))
		}
		if more := len(same) - replayTasksShown; more > 0 {
			fmt.Fprintf(report, "  and %d more, which --json lists\n", more)
		}
		fmt.Fprintln(report)
	}
}

// outputTail keeps the end of a program's output.
type outputTail struct{ text []byte }

// Write implements io.Writer.
func (t *outputTail) Write(p []byte) (int, error) {
	t.text = append(t.text, p...)
	t.text = t.text[max(0, len(t.text)-replayOutputBytes):]
	return len(p), nil
}
