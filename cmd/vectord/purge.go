package main

import (
	"errors"
	"fmt"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
)

type purgeCmd struct {
	serverFlags
	Status bool `help:"Start no purge, but show the latest one. Fails unless it is completed."`
}

// Help is shown by purge --help.
func (purgeCmd) Help() string {
	return `Erases deleted and expired points, tasks and states from the files and events of all nodes. Delete the data first. Reads and
writes continue. If a node is away, the command fails, and that node purges when it is back. Backups and snapshots of collections
from before the purge keep the data. A purge removes the checkpoint that vectord rollback needs.

    vectord purge --url http://127.0.0.1:6333`
}

// purgeNotice is true for all nodes of a cluster, whichever of them has a checkpoint.
const purgeNotice = "a purge also removes any checkpoint from before an upgrade, so vectord rollback cannot go back afterwards"

// Run purges, or shows the latest purge.
func (c *purgeCmd) Run(s *session, server *client.Client) error {
	if !c.Status {
		fmt.Fprintln(s.Stderr, purgeNotice)
		if err := server.Purge(s.Ctx); err != nil {
			return err
		}
		_, err := fmt.Fprintln(s.Stdout, "all nodes have erased the deleted data; older backups and snapshots still have them")
		return err
	}
	p, err := server.PurgeStatus(s.Ctx)
	if err != nil {
		return err
	}
	if p.Status == api.PurgeNone {
		return errors.New("nobody has requested a purge")
	}
	done, err := p.Done(p.RequestedAt)
	if done {
		_, err = fmt.Fprintf(s.Stdout, "the purge of %s is completed\n", p.RequestedAt)
	} else if err == nil {
		err = fmt.Errorf("the purge of %s is still running", p.RequestedAt)
	}
	return err
}
