package main

import (
	"fmt"
	"time"

	"github.com/vectord/vectord/node"
)

type rollbackCmd struct {
	DataDir    string `help:"Data directory of a stopped server." default:"./data" setting:""`
	AcceptLoss bool   `help:"Go back, and lose all writes since the upgrade. Without it, the command only checks the checkpoint, and says when that was."`
}

// Help is shown by rollback --help.
func (rollbackCmd) Help() string {
	return `Before a new version migrates its data, it keeps a checkpoint of them for a week. This command goes back to it, so that
the previous version opens the directory again. All writes since the upgrade are lost, and data that were deleted since come
back. In a cluster, stop all servers, and run it for each of them without --accept-loss. If none refuses, run it for each with
that flag, and start them all at once. The cluster continues with the newest of their checkpoints. All servers refuse if shards,
models, teams or nodes have changed between the first server's upgrade and the last. Leave out servers that have joined since.
If the command is interrupted, run it again.

    vectord rollback --data-dir /var/lib/vectord --accept-loss`
}

// Run returns the data directory to its checkpoint.
func (c *rollbackCmd) Run(s *session) error {
	var since string
	err := node.Rollback(s.Ctx, c.DataDir, func(checkpoint node.Checkpoint) error {
		since = checkpoint.Time.Format(time.RFC3339)
		if !c.AcceptLoss {
			return fmt.Errorf("a rollback loses all writes since %s: to go back anyway, add --accept-loss", since)
		}
		return nil
	})
	if err != nil {
		return err
	}

	_, err = fmt.Fprintf(s.Stdout, "%s is back at its state of %s, and all later writes are lost: start the previous version of vectord. "+
		"In a cluster, start all nodes at once; they continue with the newest of their states\n",
		c.DataDir, since)
	return err
}
