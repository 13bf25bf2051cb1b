package main

import (
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"

	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/node"
)

type clusterRecoverCmd struct {
	DataDir string       `help:"Data directory of the node." default:"./data" setting:""`
	Cluster clusterFlags `embed:"" prefix:"cluster-"`
	Yes     bool         `help:"Confirm that the other nodes are lost for good and will never be started again with their old data."`
}

// Help is shown by cluster recover --help.
func (clusterRecoverCmd) Help() string {
	return `For a cluster that has lost the majority of its nodes for good. Makes one node, which must not be running, the only member. The
node keeps all its data, so choose the one that has applied most. Data that only the lost nodes had is lost. Afterwards start
the node as before and let new nodes with empty data directories join. Never start a lost node again with its old data.

    vectord cluster recover --data-dir ./data --cluster-listen 10.0.0.1:7000 --cluster-secret-file secret --yes`
}

// Run makes the node the only member of its cluster.
func (c *clusterRecoverCmd) Run(s *session) error {
	if !c.Yes {
		return errors.New("--yes is missing: it confirms that the other nodes are lost for good and will never be started again")
	}
	cluster, err := c.Cluster.options()
	if err != nil {
		return err
	}
	if cluster == nil {
		return errors.New("--cluster-listen: give the address that the node will listen on for the others")
	}
	logger := slog.New(slog.NewTextHandler(s.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))
	if err := node.Recover(node.Config{DataDir: c.DataDir, Cluster: cluster, Logger: logger}); err != nil {
		return err
	}
	_, err = fmt.Fprintln(s.Stdout, "the node is the only member of its cluster: start it, and let new nodes join")
	return err
}

// recoverFlags are the flags of the commands that recover a shard or a team.
type recoverFlags struct {
	AcceptLoss bool `help:"Continue even if the best copy may lack the last writes. Stop the nodes of the other copies first."`
	onceFlags  `embed:""`
}

// Help is shown by cluster recover-shard --help and cluster recover-team --help.
func (recoverFlags) Help() string {
	return `The cluster continues with the copy that has the longest log, and then makes the missing copies again. A node that comes back
later drops its old copy. If no acknowledged write can be lost, as after the loss of one of two copies, the cluster does this by
itself. Otherwise the command names the nodes that may have had later writes, and needs --accept-loss.`
}

// send asks the server for the recovery.
func (recoverFlags) send(s *session, server *client.Client, path string, body []byte) error {
	if err := server.Do(s.Ctx, http.MethodPost, path, body, nil); err != nil {
		return err
	}
	_, err := fmt.Fprintln(s.Stdout, "recovered: cluster doctor reports the missing copies until they are made again")
	return err
}

type clusterRecoverShardCmd struct {
	Collection   string `arg:"" help:"Name of the collection."`
	Shard        uint32 `arg:"" help:"Number of the shard, as shown by cluster shards."`
	recoverFlags `embed:""`
}

// Run recovers the shard.
func (c *clusterRecoverShardCmd) Run(s *session, server *client.Client) error {
	return c.send(s, server, shardsPath(c.Collection),
		fmt.Appendf(nil, `{"recover_shard":{"shard_id":%d,"accept_loss":%t}}`, c.Shard, c.AcceptLoss))
}

type clusterRecoverTeamCmd struct {
	Team         string `arg:"" help:"Name of the team."`
	recoverFlags `embed:""`
}

// Run recovers the team.
func (c *clusterRecoverTeamCmd) Run(s *session, server *client.Client) error {
	return c.send(s, server, "/teams/"+url.PathEscape(c.Team)+"/recover", fmt.Appendf(nil, `{"accept_loss":%t}`, c.AcceptLoss))
}
