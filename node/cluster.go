package node

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine"
	"github.com/vectord/vectord/node/internal/cluster"
	"github.com/vectord/vectord/node/internal/replica"
)

// Cluster makes a node a member of a cluster.
type Cluster = cluster.Config

// DifferenceRecent is for how long operators are told that replicas had different data.
const DifferenceRecent = cluster.DifferenceRecent

// Folders in a data directory.
const (
	snapshotDir = "snapshots"
	logDir      = cluster.LogDir
	raftDir     = cluster.RaftDir
	shardsDir   = cluster.ShardsDir
)

// openCluster opens everything that a member of a cluster needs, except the main replica. It
// returns nil for a node on its own. db and tasks are the options for the replicas of shards and
// teams.
func (n *Node) openCluster(c *Config, db engine.Options, tasks replica.TaskOptions,
	metrics prometheus.Registerer) (*cluster.Member, error) {
	if c.Cluster != nil {
		return cluster.Open(*c.Cluster, cluster.Options{DataDir: c.DataDir, CopyDir: filepath.Join(c.DataDir, backupDir),
			Engine: db, Tasks: tasks, Recover: c.recover, MachineClock: c.machineClock, Metrics: metrics,
			Checkpointer: n.checkpointer, Tracer: c.Tracer, Logger: c.Logger, Fatal: c.Fatal})
	}
	if c.FS != nil {
		return nil, nil
	}
	if cluster.IsMember(c.DataDir) {
		return nil, api.Errorf(api.KindConflict,
			"data directory %q belongs to a node of a cluster: start it with --cluster-listen", c.DataDir)
	}
	if _, err := os.Stat(filepath.Join(c.DataDir, shardsDir)); err == nil {
		return nil, api.Errorf(api.KindConflict,
			"data directory %q has teams or collections with a replication_factor, which need a cluster: start it with --cluster-listen",
			c.DataDir)
	}
	return nil, nil
}

// Membership returns the node's part in its cluster, or nil for a node on its own.
func (n *Node) Membership() *cluster.Member { return n.cluster }

// Recover makes a node the only member of its cluster, and the only node that keeps the shards and
// teams of which it has a copy. The node keeps all data that it has. Use Recover only if the
// cluster has lost its majority for good. The node that c configures must not be running. The
// other nodes must not be started with their old data again; they can join as new nodes.
func Recover(c Config) error {
	if _, err := os.Stat(filepath.Join(c.DataDir, raftDir)); err != nil && !cluster.IsMember(c.DataDir) {
		return fmt.Errorf("data directory %q has no data of a cluster's node: %w", c.DataDir, err)
	}
	own := *c.Cluster
	own.Join = nil
	c.Cluster, c.recover = &own, true
	n, err := Open(c)
	if err != nil {
		return err
	}
	return errors.Join(n.cluster.Shards().Opened(), n.Close())
}
