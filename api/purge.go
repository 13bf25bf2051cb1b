package api

import (
	"fmt"
	"strings"
)

// Purge is the state of the purges of a server or a cluster. A purge erases everything that was
// deleted before it from the files and events of all nodes.
type Purge struct {
	Status      PurgeStatus `json:"status"`
	RequestedAt Timestamp   `json:"requested_at,omitzero"` // of the latest purge
	// PurgedThrough is the RequestedAt of the latest purge that all nodes have completed.
	PurgedThrough Timestamp     `json:"purged_through,omitzero"`
	Pending       []PurgingNode `json:"pending"` // nodes that have not completed the latest purge
}

// PurgeStatus says how far the latest purge is.
type PurgeStatus string

// The statuses of a purge.
const (
	PurgeNone      PurgeStatus = "none" // nobody has requested one
	PurgeRunning   PurgeStatus = "running"
	PurgeBlocked   PurgeStatus = "blocked" // all pending nodes are away or fail; they keep trying
	PurgeCompleted PurgeStatus = "completed"
)

// PurgingNode is a node that has not completed a purge.
type PurgingNode struct {
	Node  uint64 `json:"node"`            // 1 for a server on its own
	Error string `json:"error,omitempty"` // why the node makes no progress; empty: it works
}

// CodePurgeBlocked means that some nodes still have deleted data. They purge as soon as they can.
const CodePurgeBlocked Code = "purge_blocked"

// Done reports whether all nodes have completed the purge that was requested at the given time. If
// they have not and the purge is blocked, it returns an error with CodePurgeBlocked.
func (p Purge) Done(requestedAt Timestamp) (bool, error) {
	if p.PurgedThrough >= requestedAt || p.Status != PurgeBlocked {
		return p.PurgedThrough >= requestedAt, nil
	}
	var reasons []string
	for _, n := range p.Pending {
		reasons = append(reasons, fmt.Sprintf("node %d: %s", n.Node, n.Error))
	}
	return false, Refuse(KindConflict, CodePurgeBlocked,
		"the purge is not complete, and continues by itself when these nodes can: %s", strings.Join(reasons, "; "))
}
