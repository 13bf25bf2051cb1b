package main

import (
	"fmt"
	"log/slog"

	"github.com/vectord/vectord/internal/terminal"
	"github.com/vectord/vectord/node"
)

type checkCmd struct {
	DataDir string `help:"Directory to verify." default:"./data" setting:""`
	Salvage string `help:"Instead, copy all readable data to this new directory and list the losses." placeholder:"DIR"`
}

// Help is shown by check --help.
func (checkCmd) Help() string {
	return `Reads every key and value and verifies the checksums, without changing anything. No server may have the directory open. The
exit code is 0 if everything is intact and 1 if something is damaged.

With --salvage it copies the intact data, so that a server can start with the copy if there is no backup. If the last change
of a point is damaged, the copy may have the previous state of the point, even if the change deleted it. The list of losses
says where that is possible.`
}

// Run verifies or salvages the directory.
func (c *checkCmd) Run(s *session) error {
	bar := terminal.NewProgress(s.Stderr)
	logger := slog.New(slog.NewTextHandler(s.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))
	if c.Salvage != "" {
		return c.salvage(s, bar, logger)
	}
	report, err := node.Check(s.Ctx, c.DataDir, logger, func(keys uint64) { bar.Show(fmt.Sprintf("%d keys read", keys)) })
	bar.Clear()
	if err != nil {
		return err
	}
	fmt.Fprintf(s.Stdout, "%d keys read: %d points, %d slots, %d vectors, %d changes, %d idempotency keys, %d of metadata\n",
		report.Keys, report.Points, report.Slots, report.Vectors, report.Changes, report.IdempotencyRecords, report.Meta+report.Rows)
	if report.ProblemCount == 0 {
		_, err = fmt.Fprintln(s.Stdout, "no damage found")
		return err
	}
	for _, problem := range report.Problems {
		fmt.Fprintln(s.Stdout, problem)
	}
	return fmt.Errorf("%s is damaged: %d problems, the first %d of them are listed",
		c.DataDir, report.ProblemCount, len(report.Problems))
}

func (c *checkCmd) salvage(s *session, bar *terminal.Progress, logger *slog.Logger) error {
	if err := keepPrivate(c.Salvage); err != nil {
		return err
	}
	salvaged, err := node.Salvage(s.Ctx, c.DataDir, c.Salvage, logger,
		func(points uint64) { bar.Show(fmt.Sprintf("%d points copied", points)) })
	bar.Clear()
	if err != nil {
		return err
	}
	for _, lost := range salvaged.Lost {
		fmt.Fprintln(s.Stdout, lost)
	}
	_, err = fmt.Fprintf(s.Stdout,
		"%d points and %d other rows are copied to %s; %d losses, the first %d of them are listed\n", salvaged.Points,
		salvaged.Rows, c.Salvage, salvaged.LostCount, len(salvaged.Lost))
	return err
}
