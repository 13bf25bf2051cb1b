package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"text/tabwriter"

	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/internal/rest"
)

type clusterTeamsCmd struct {
	onceFlags `embed:""`
}

// Help is shown by cluster teams --help.
func (clusterTeamsCmd) Help() string {
	return `A team is a set of agents with its own queues, tasks and states: see docs/operations/sharding.md. A node that is no voter is still catching up.`
}

// Run prints a line for each node of each team.
func (c *clusterTeamsCmd) Run(s *session, server *client.Client) error {
	var all rest.Teams
	if err := server.Do(s.Ctx, http.MethodGet, "/teams", nil, &all); err != nil {
		return err
	}
	t := tabwriter.NewWriter(s.Stdout, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "TEAM\tNODE\tLEADER\tVOTER")
	for _, team := range all.Teams {
		for _, p := range team.Nodes {
			fmt.Fprintf(t, "%s\t%d\t%s\t%s\n", team.Name, p.Node, yesNo(p.Leader), yesNo(p.Voter))
		}
	}
	return t.Flush()
}

type clusterMoveTeamCmd struct {
	Team      string `arg:"" help:"Name of the team."`
	From      uint64 `help:"Id of the node that loses its replica." placeholder:"ID"`
	To        uint64 `help:"Id of the node that gets a replica." placeholder:"ID"`
	onceFlags `embed:""`
}

// Help is shown by cluster move-team --help.
func (clusterMoveTeamCmd) Help() string {
	return `--from and --to together move a replica, --to alone adds one, and --from alone drops one. Agents continue to work. The old
replica stays until the new one has caught up. cluster teams shows the progress.`
}

// Run starts the move.
func (c *clusterMoveTeamCmd) Run(s *session, server *client.Client) error {
	if c.From == 0 && c.To == 0 {
		return errors.New("give --from, --to or both")
	}
	body, err := json.Marshal(struct {
		From uint64 `json:"from_peer_id,omitempty"`
		To   uint64 `json:"to_peer_id,omitempty"`
	}{c.From, c.To})
	if err != nil {
		return err
	}
	if err := server.Do(s.Ctx, http.MethodPost, "/teams/"+url.PathEscape(c.Team)+"/move", body, nil); err != nil {
		return err
	}
	_, err = fmt.Fprintln(s.Stdout, "the cluster has started the move: cluster teams shows the progress")
	return err
}
