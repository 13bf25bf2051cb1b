package main

import (
	"fmt"
	"net/http"

	"github.com/vectord/vectord/client"
)

type clockCmd struct {
	Repair  clockRepairCmd  `cmd:"" help:"Take the time of the logs back to the present, after a clock was ahead."`
	Confirm clockConfirmCmd `cmd:"" help:"Confirm that a jump of the time was right, so that expired data is deleted now."`
}

type clockRepairCmd struct {
	onceFlags `embed:""`
}

// Help is shown by clock repair --help.
func (*clockRepairCmd) Help() string {
	return `Correct the clocks of the machines first. Leases, backoffs between attempts and the lifetimes of states then begin again,
and schedules go on from now. Data that was deleted because it seemed to have expired does not come back. In a cluster, any
node repairs all logs. It is safe to repeat the command.`
}

// Run repairs the logs.
func (*clockRepairCmd) Run(s *session, server *client.Client) error {
	return changeTime(s, server, "/clock/repair", "logs that were in the future")
}

type clockConfirmCmd struct {
	onceFlags `embed:""`
}

// Run ends the holds.
func (*clockConfirmCmd) Run(s *session, server *client.Client) error {
	return changeTime(s, server, "/clock/confirm", "logs that were waiting")
}

func changeTime(s *session, server *client.Client, path, what string) error {
	var changed struct {
		Logs int `json:"logs"`
	}
	if err := server.Do(s.Ctx, http.MethodPost, path, nil, &changed); err != nil {
		return err
	}
	_, err := fmt.Fprintf(s.Stdout, "%s: %d\n", what, changed.Logs)
	return err
}
