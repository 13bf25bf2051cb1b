package cluster

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine"
	"github.com/vectord/vectord/replication/raftgroup"
	"github.com/vectord/vectord/replication/transport"
)

// Each node makes its checkpoint at its own first start with a new program. After a rollback, each
// group continues with its newest copy. That is safe only if no data have passed from one group or
// node to another between these moments. Otherwise the source may be back at a moment after the
// transfer, and the target at a moment before it.
//
// The previous program cannot be told to move nothing, and a rollback sees only one stopped node.
// So each node records the Layout of its checkpoint. Before the leader raises the version, it
// compares the layouts, and all members record the outcome. Thus all nodes of a cluster that has
// migrated agree to a rollback, or none does. The exception is a node that has joined meanwhile,
// which stays behind.

// Layout describes the shards and teams in a node's checkpoint.
type Layout struct {
	// Placements has a hash for each distributed collection and each team, by a name for people. It
	// is nil until the node has described its checkpoint.
	Placements map[string]string `json:"placements"`
	// Members has the ids of the cluster's nodes. Each of them needs a checkpoint too.
	Members []string `json:"members,omitempty"`
	// Transfer names a change that had not ended when the checkpoint was made; empty: none.
	Transfer string `json:"transfer,omitempty"`
	// Verdict is nil until the leader has compared the checkpoints of all members.
	Verdict *Verdict `json:"verdict,omitempty"`
}

// Verdict says whether the checkpoints of all members fit together.
type Verdict struct {
	Conflict string `json:"conflict,omitempty"` // why they do not; empty: they do
	// Late has the ids of the nodes that have joined after another node's checkpoint. They must not go
	// back: the others would elect a leader without them, which may reuse the terms of their entries.
	Late []string `json:"late,omitempty"`
}

// Checkpointer keeps the checkpoint of a node.
type Checkpointer interface {
	// UpdateLayout lets change see and modify the Layout, and stores it. If the node has no
	// checkpoint of this version of commands, it does nothing.
	UpdateLayout(version uint32, change func(*Layout)) error
}

// CheckRollback returns an error unless a node may go back to the checkpoint in the folder dir.
func (l *Layout) CheckRollback(dir string) error {
	identity, err := OpenIdentity(dir)
	switch {
	case err != nil:
		return err
	case !identity.Others: // a standalone server, or the only voter
		return nil
	case l.Verdict == nil:
		return api.Errorf(api.KindConflict, "the cluster has not migrated with this node as a member, so the node needs no rollback: "+
			"start the previous version with the data as they are")
	case l.Verdict.Conflict != "":
		return api.Errorf(api.KindConflict, "the checkpoints of the nodes do not fit together, because %s during the upgrade. "+
			"A rollback could lose older data too, so all nodes refuse it. Nothing has changed: "+
			"start this version again, or restore a backup from before the upgrade with the previous version", l.Verdict.Conflict)
	case slices.Contains(l.Verdict.Late, id(identity.ID)):
		return api.Errorf(api.KindConflict, "this node has joined the cluster after the upgrade began, so leave it out: "+
			"roll back and start the other nodes, and then let this one join them with an empty data directory")
	}
	return nil
}

// describeCheckpoint records the Layout of a new checkpoint. No group may be open yet, so that the
// data still equal the checkpoint.
func (m *Member) describeCheckpoint(db *engine.DB, o raftgroup.Options, applied uint64) error {
	var errDescribe error
	err := m.checkpointer.UpdateLayout(db.Version(), func(l *Layout) {
		if l.Placements != nil {
			return
		}

		var collections []engine.DistributedCollection
		if collections, _, errDescribe = db.DistributedCollections(); errDescribe != nil {
			return
		}
		m.describeLog(l, o, applied)
		m.describePlacements(l, collections, db.Teams())
	})
	return errors.Join(errDescribe, err)
}

// describeLog adds to a Layout what only the cluster's log has. After a crash, that log is ahead of
// the catalog, and a rollback would apply the rest.
func (m *Member) describeLog(l *Layout, o raftgroup.Options, applied uint64) {
	damaged := fmt.Sprintf("node %d had a damaged log", m.id) // opening the group repairs or reports it
	log, err := raftgroup.ClosedLogOf(o)
	if err != nil {
		l.Transfer = damaged
		return
	}

	members, errMembers := log.Members()
	for _, member := range members {
		l.Members = append(l.Members, member.ID)
	}

	isAhead, err := log.MayApply(applied, engine.MayChangePlacements)
	switch {
	case err != nil || errMembers != nil:
		l.Transfer = damaged
	case isAhead:
		l.Transfer = fmt.Sprintf("node %d stopped before it had applied a change of collections or teams", m.id)
	}
}

// describePlacements adds the distributed collections and the teams to a Layout.
func (m *Member) describePlacements(l *Layout, collections []engine.DistributedCollection, teams []api.Team) {
	l.Placements = map[string]string{}
	add := func(name string, switches int, shards ...api.ShardPlacement) {
		hash := sha256.New()
		fmt.Fprintln(hash, switches) // of the model, which rely on the new vectors in all shards
		for _, p := range shards {
			fmt.Fprintln(hash, p.Shard, p.Version) // a cluster never uses a pair twice
			if m.isMoving(p) {
				l.Transfer = name + " was being moved"
			}
		}
		l.Placements[name] = fmt.Sprintf("%.16x", hash.Sum(nil))
	}

	for _, c := range collections {
		name := fmt.Sprintf("collection %q", c.Name)
		add(name, c.Models[0], c.Shards...)
		if c.Resharding != nil {
			l.Transfer = name + " was being resharded"
		}
	}
	for _, t := range teams {
		add(fmt.Sprintf("team %q", t.Name), 0, t.ShardPlacement)
	}
}

// isMoving reports whether this node's copy of a shard lacks the end of a move, or of a change in
// the number of copies. The catalog cannot tell, because it records only the beginning. After a
// rollback, such a copy could elect a leader without the new nodes, which have later entries.
func (m *Member) isMoving(p api.ShardPlacement) bool {
	stays := slices.Contains(p.Nodes, m.id)
	leaves := slices.Contains(p.Former, m.id) && m.shards.Has(p.Shard)
	if p.Version == 1 || !stays && !leaves {
		return false
	}

	members, err := m.loggedMembers(p.Shard)
	if err != nil {
		return true // opening the replica reports the error
	}

	isMember := func(node uint64) bool {
		return slices.ContainsFunc(members, func(member raftgroup.Member) bool { return member.ID == id(node) })
	}
	lacksVote := func(node uint64) bool {
		return !slices.ContainsFunc(members, func(member raftgroup.Member) bool { return member.ID == id(node) && member.Voter })
	}
	if leaves {
		return isMember(m.id)
	}
	return slices.ContainsFunc(p.Former, isMember) || slices.ContainsFunc(p.Nodes, lacksVote)
}

// loggedMembers returns the latest members in the log of a shard that is not open.
func (m *Member) loggedMembers(shard uint32) ([]raftgroup.Member, error) {
	logs, err := m.store.Group(groupOf(shard))
	if err != nil {
		return nil, err
	}

	log, err := raftgroup.ClosedLogOf(raftgroup.Options{Logs: logs, SnapshotDir: filepath.Join(m.shards.dir(shard), snapshotDir)})
	if err != nil {
		return nil, err
	}
	return log.Members()
}

// checkpointCall is the body of methodCheckpoint. The response is the node's Layout.
type checkpointCall struct {
	Version uint32   `json:"version"`           // the active one
	Verdict *Verdict `json:"verdict,omitempty"` // to record; nil: only a question
}

// judgeCheckpoints compares the checkpoints of all members, and returns when all have recorded the
// verdict.
func (m *Member) judgeCheckpoints(ctx context.Context) error {
	call := checkpointCall{Version: m.db.Version()}
	layouts, err := m.callAboutCheckpoints(ctx, call)
	if err != nil {
		return err
	}

	late := lateNodes(layouts)
	for _, node := range late {
		delete(layouts, node)
	}

	call.Verdict = &Verdict{Conflict: conflictOf(layouts), Late: late}
	_, err = m.callAboutCheckpoints(ctx, call)
	return err
}

// lateNodes returns the Verdict.Late of the layouts of some nodes. A node has a checkpoint although
// it has joined with the new program, if it restarts before the migration.
func lateNodes(layouts map[string]Layout) (late []string) {
	for _, node := range slices.Sorted(maps.Keys(layouts)) {
		for other, l := range layouts {
			knowsMembers := slices.Contains(l.Members, other) // not with a damaged log, or while it joins
			if knowsMembers && !slices.Contains(l.Members, node) {
				late = append(late, node)
				break
			}
		}
	}
	return late
}

// conflictOf returns the Verdict.Conflict of the layouts of some nodes.
func conflictOf(layouts map[string]Layout) string {
	var conflict string
	for _, node := range slices.Sorted(maps.Keys(layouts)) {
		l := layouts[node]
		for _, member := range l.Members {
			if _, ok := layouts[member]; !ok {
				return "node " + member + " joined, left or kept no checkpoint"
			}
		}

		names := slices.Sorted(maps.Keys(l.Placements))
		for _, other := range layouts {
			for _, name := range names {
				if l.Placements[name] != other.Placements[name] {
					return name + " was created, deleted, moved, resharded or given another model"
				}
			}
		}
		conflict = cmp.Or(conflict, l.Transfer)
	}
	return conflict
}

// callAboutCheckpoints calls all members, and returns their layouts by their ids.
func (m *Member) callAboutCheckpoints(ctx context.Context, call checkpointCall) (map[string]Layout, error) {
	members, err := m.group.Members()
	if err != nil {
		return nil, err
	}
	body, err := json.Marshal(call)
	if err != nil {
		return nil, err
	}

	layouts := map[string]Layout{}
	for _, peer := range members {
		var l Layout
		response, err := m.callAboutCheckpoint(ctx, peer, body)
		if err == nil {
			err = json.Unmarshal(response, &l)
		}
		if err != nil {
			return nil, fmt.Errorf("compare the checkpoint of node %s: %w", peer.ID, err)
		}
		if l.Placements != nil {
			layouts[peer.ID] = l
		}
	}
	return layouts, nil
}

func (m *Member) callAboutCheckpoint(ctx context.Context, peer raftgroup.Member, body []byte) ([]byte, error) {
	if peer.ID == m.raftID {
		return m.handleCheckpoint(ctx, "", body)
	}

	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return m.transport.Call(ctx, transport.At(peer.ID, peer.Address), methodCheckpoint, body)
}

// handleCheckpoint answers methodCheckpoint.
func (m *Member) handleCheckpoint(_ context.Context, _ string, body []byte) ([]byte, error) {
	var call checkpointCall
	if err := json.Unmarshal(body, &call); err != nil {
		return nil, api.Errorf(api.KindInvalid, "malformed call: %v", err)
	}

	var own Layout
	err := m.checkpointer.UpdateLayout(call.Version, func(l *Layout) {
		l.Verdict = cmp.Or(call.Verdict, l.Verdict)
		own = *l
	})
	if err != nil {
		return nil, err
	}

	if v := call.Verdict; v != nil && v.Conflict != "" {
		m.logger.Warn("the checkpoints of the nodes do not fit together, so vectord rollback will refuse", "cause", v.Conflict)
	}
	return json.Marshal(own)
}
