package node

import (
	"time"

	"github.com/vectord/vectord/node/internal/replica"
)

// SetMachineClock lets the tests of package node_test choose the time of a node.
func (c *Config) SetMachineClock(now func() time.Time) { c.machineClock = now }

// HasNewestVersion reports whether all open logs of a cluster's node have activated the newest
// version of commands.
func (n *Node) HasNewestVersion() bool {
	raised := n.replica.DB.Version() == newestVersion
	n.cluster.Shards().EachOpen(func(r *replica.Replica) { raised = raised && r.DB.Version() == newestVersion })
	return raised
}
