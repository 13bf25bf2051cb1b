package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"text/tabwriter"
	"time"

	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/internal/health"
	"github.com/vectord/vectord/internal/service"
)

type clusterCmd struct {
	Status    clusterStatusCmd    `cmd:"" help:"List the nodes of a cluster."`
	Shards    clusterShardsCmd    `cmd:"" help:"List the nodes that keep each shard of a collection."`
	MoveShard clusterMoveShardCmd `cmd:"" help:"Move, add or drop a replica of a shard."`
	Reshard   clusterReshardCmd   `cmd:"" help:"Change the number of shards of a collection, or spread it over the servers."`
	Teams     clusterTeamsCmd     `cmd:"" help:"List the nodes that keep each team."`
	MoveTeam  clusterMoveTeamCmd  `cmd:"" help:"Move, add or drop a replica of a team."`
	Remove    clusterRemoveCmd    `cmd:"" help:"Move the copies of a node away, and remove it from the cluster."`
	Transfer  clusterTransferCmd  `cmd:"" help:"Make another node the leader."`
	Recover   clusterRecoverCmd   `cmd:"" help:"Continue with one node after losing the majority for good."`
	Doctor    clusterDoctorCmd    `cmd:"" help:"Check all nodes, and list problems and what to do about them."`

	RecoverShard clusterRecoverShardCmd `cmd:"" help:"Continue with the best copy of a shard that has lost its majority."`
	RecoverTeam  clusterRecoverTeamCmd  `cmd:"" help:"Continue with the best copy of a team that has lost its majority."`
}

// membersOf requests the nodes of a server's cluster.
func membersOf(ctx context.Context, c *client.Client) (health.Peers, error) {
	var m health.Peers
	if err := c.Do(ctx, http.MethodGet, "/cluster/peers", nil, &m); err != nil {
		return nil, err
	}
	if len(m) == 0 {
		return nil, errors.New("this server has not joined a cluster yet: its log says which servers it has asked")
	}
	return m, nil
}

// printPeers prints the nodes as a table.
func printPeers(w io.Writer, m health.Peers) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "ID\tADDRESS\tLEADER\tVOTER\tALIVE\tAPPLIED\tBEHIND BY")
	for _, p := range m {
		applied, behind := "-", "-" // the node did not answer
		if p.Alive {
			applied, behind = strconv.FormatUint(p.Applied, 10), strconv.FormatUint(m.Newest()-p.Applied, 10)
		}
		fmt.Fprintf(t, "%d\t%s\t%s\t%s\t%s\t%s\t%s\n", p.ID, p.Address, yesNo(p.Leader), yesNo(p.Voter), yesNo(p.Alive),
			applied, behind)
	}
	return t.Flush()
}

func yesNo(b bool) string {
	if b {
		return "yes"
	}
	return "no"
}

type clusterStatusCmd struct {
	onceFlags `embed:""`
}

// Help is shown by cluster status --help.
func (clusterStatusCmd) Help() string {
	return `APPLIED is the log position that a node has applied, and BEHIND BY its distance to the node that has applied most. The exit
code is 1 if the cluster accepts no writes, because there is no leader or no majority of voters answers.

A member of a ledger lists the members as it sees them. EVIDENCE says whether a member has contradicted itself.`
}

// Run prints the table of nodes.
func (c *clusterStatusCmd) Run(s *session, server *client.Client) error {
	m, err := membersOf(s.Ctx, server)
	if client.StatusOf(err) == http.StatusBadRequest { // there is no cluster, but perhaps a ledger
		var ledger health.LedgerMembers
		if server.Do(s.Ctx, http.MethodGet, "/ledger/members", nil, &ledger) == nil {
			return printLedger(s.Stdout, ledger)
		}
	}
	if err != nil {
		return err
	}
	if err := printPeers(s.Stdout, m); err != nil {
		return err
	}
	return m.Err()
}

const (
	// transferWait is how long to wait for a new leader, and transferPause the time between checks.
	transferWait  = 10 * time.Second
	transferPause = 100 * time.Millisecond
)

type clusterTransferCmd struct {
	ID        uint64 `arg:"" optional:"" help:"Id of the new leader; default: any voter with the complete log."`
	onceFlags `embed:""`
}

// Run transfers the leadership, and waits until the server reports a new leader.
func (c *clusterTransferCmd) Run(s *session, server *client.Client) error {
	m, err := membersOf(s.Ctx, server)
	if err != nil {
		return err
	}
	before := m.Leader()
	if before != nil && before.ID == c.ID {
		_, err = fmt.Fprintf(s.Stdout, "node %d leads already\n", c.ID)
		return err
	}
	body, err := json.Marshal(struct {
		Peer uint64 `json:"peer_id"`
	}{c.ID})
	if err != nil {
		return err
	}
	if err := server.Do(s.Ctx, http.MethodPost, "/cluster/leader", body, nil); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(s.Ctx, transferWait)
	defer cancel()
	for {
		m, err := membersOf(ctx, server)
		if err == nil {
			if now := m.Leader(); now != nil && (before == nil || now.ID != before.ID) {
				_, err = fmt.Fprintf(s.Stdout, "node %d leads\n", now.ID)
				return err
			}
		}
		if service.Sleep(ctx, transferPause) != nil {
			return fmt.Errorf("the leader has resigned, but there was no new leader within %v: see vectord cluster status",
				transferWait)
		}
	}
}
