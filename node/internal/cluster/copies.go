package cluster

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"net"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/replication/raftgroup"
	"github.com/vectord/vectord/replication/transport"
)

// A backup contains a copy of every shard: the files of the shard's DB as of one moment, from any
// node that keeps the shard. A snapshot of a collection contains the rows of each of the
// collection's shards. Each copy has a stream of its own, and is sent as fast as the receiver
// stores it.
//
// The request is the header of a call (see the type call), with one of the methods below. The
// answer begins with copyFollows, the number of files (4 bytes) and their total size (8 bytes). For
// copyRows, both numbers are 0. If the node refuses, the response is copyRefused, four zero bytes,
// the length of an error's text (8 bytes) and the text. If other shards are taking the place of the
// shard, the response is copyReplaced in the same form.
const (
	copyFiles byte = iota
	copyRows
)

const (
	copyFollows byte = iota
	copyRefused
	copyReplaced

	copyHeadBytes = 1 + 4 + 8
	// copyGroup is the number of the transport's group that carries the streams of copies.
	copyGroup = math.MaxUint32 - 1
	// copiesMax is how many copies a node sends at the same time. Each holds a DB's files open.
	copiesMax = 1024
	// copiesAtOnce is how many copies a backup requests at the same time.
	copiesAtOnce = 64
	// copyTimeout is how long a node may take to make a copy, and then to send each piece of it.
	copyTimeout = 30 * time.Second
	// confirmTimeout is how long a node waits for the leader of a shard before it refuses a copy.
	confirmTimeout = 3 * time.Second
	// copyErrorMax is the maximum length of an error's text.
	copyErrorMax = 1 << 10
)

// Copies returns a copy of each DB that belongs in a backup: the DB of the cluster, which the
// function base copies, and the DBs of all teams and of all shards of distributed collections. The
// copies are sorted by the names that their files have in a backup.
//
// The copy of a shard has everything that was acknowledged before the call. If no node can
// send such a copy, the result is an error. But if the request allows missing shards, the method
// takes any copy of the shard or leaves the shard out, and the result lacking contains its owner.
//
// The completion of a task may write to a collection that is in another DB than the task. The
// task's DB then stores the write as an outbox message until the write is delivered. So DBs with
// tasks are copied before the collections to which these tasks write: first teams, then the
// cluster, then distributed collections. A backup that contains the completion therefore also
// contains the write or its outbox message. A restored cluster delivers the message.
//
// A message for a replaced shard goes to all new shards in their order, and counts as delivered
// when the last one has it. So the last shard of each collection is copied before the others.
//
// The cluster's DB says which shards a collection has, so the copies of the shards must fit the
// copy of that DB. If the number of shards or a model has changed in between, the method makes all
// copies again.
func (m *Manager) Copies(ctx context.Context,
	base func() (raftgroup.Part, error)) (parts []raftgroup.Part, lacking []string, err error) {
	for begun := time.Now(); ; m.sleep(reshardInterval) {
		before, ready := m.divisions()
		if ready {
			m.followEverywhere(ctx)
			parts, lacking, err = m.copyAll(ctx, base)
			after, still := m.divisions()
			// This node may learn later than the shards that others replace them.
			if still && unchanged(before, after) && api.CodeOf(err) != api.CodeShardReplaced {
				return parts, lacking, err
			}
			if err := raftgroup.CloseParts(parts); err != nil {
				return nil, nil, err
			}
		}
		if ctx.Err() != nil || m.stop.Err() != nil || time.Since(begun) > copyTimeout {
			return nil, nil, api.Refuse(api.KindClosed, api.CodeShardUnavailable,
				"the model or the number of shards of a collection is changing at this moment: try again")
		}
	}
}

// followEverywhere sends all shards the definitions of their collections, because a single
// collection can be recovered from a backup only if its shards have the same vector names.
func (m *Manager) followEverywhere(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, sealedMin)
	defer cancel()
	collections, _, _ := m.catalog.DistributedCollections() // readCatalog logs errors
	for _, c := range collections {
		m.followAll(ctx, &c, c.Shards)
	}
}

// division identifies the shards of a collection, the step of the change of their number, and the
// models of their vectors.
type division struct {
	newest uint32 // the highest id of its shards; 0 until an ordinary collection is spread
	step   uint32 // of the running resharding
	shards int    // changes with the shard keys
	models [2]int
}

// divisions returns the present division of each distributed collection. It returns false while
// shards refuse requests because others are about to replace them.
func (m *Manager) divisions() (of map[string]division, ready bool) {
	of = map[string]division{}
	collections, _, err := m.catalog.DistributedCollections()
	for _, c := range collections {
		d := division{shards: len(c.Shards), models: c.Models}
		for _, p := range c.Shards {
			d.newest = max(d.newest, p.Shard)
		}
		if c.Resharding != nil {
			d.step = c.Resharding.Step
			if c.Resharding.Sealed {
				return nil, false
			}
		}
		of[c.Name] = d
	}
	return of, err == nil
}

// unchanged reports whether all collections that exist in both maps have the same division.
func unchanged(before, after map[string]division) bool {
	for name, d := range before {
		if now, ok := after[name]; ok && now != d {
			return false
		}
	}
	return true
}

func (m *Manager) copyAll(ctx context.Context,
	base func() (raftgroup.Part, error)) (parts []raftgroup.Part, lacking []string, err error) {
	copies := map[uint32]raftgroup.Part{}
	m.copyEach(ctx, copies, func(p catalogEntry) bool { return p.team != "" }) // those that fail are tried again below
	first, err := base()
	if err != nil {
		return nil, nil, errors.Join(err, raftgroup.CloseParts(slices.Collect(maps.Values(copies))))
	}
	failed := m.copyEach(ctx, copies, func(p catalogEntry) bool { return p.number == p.shards-1 })
	maps.Copy(failed, m.copyEach(ctx, copies, func(p catalogEntry) bool { return failed[p.Shard] == nil }))
	var replaced error
	for shard, cause := range failed {
		p, there := m.placement(shard)
		switch {
		case !there: // it was deleted meanwhile
		case api.CodeOf(cause) == api.CodeShardReplaced:
			replaced = cause
		case reqctx.NoteMissingShard(ctx, int(shard)):
			lacking = append(lacking, p.owner())
			if c, err := (shardClient{m, p.ShardPlacement}).copyOnce(ctx, copyFiles, stale); err == nil {
				copies[shard] = c
			}
		default:
			err = api.Refuse(api.KindClosed, api.CodeShardUnavailable,
				"no node can send a complete copy of a shard of `%s`, and missing shards are not allowed: %v", p.owner(), cause)
		}
	}
	err = cmp.Or(replaced, err)
	parts = append(parts, first)
	for _, shard := range slices.SortedFunc(maps.Keys(copies), func(a, b uint32) int { return cmp.Compare(m.copyName(a), m.copyName(b)) }) {
		parts = append(parts, copies[shard])
	}
	if err != nil {
		return nil, nil, errors.Join(err, raftgroup.CloseParts(parts))
	}
	slices.Sort(lacking)
	return parts, slices.Compact(lacking), nil
}

// copyEach copies each shard for which wanted returns true, unless copies already has
// a copy of it. It adds the new copies to this map, and returns an error for each shard that it
// could not copy.
func (m *Manager) copyEach(ctx context.Context, copies map[uint32]raftgroup.Part,
	wanted func(catalogEntry) bool) (failed map[uint32]error) {
	m.readCatalog()
	failed = map[uint32]error{}
	var mu sync.Mutex // guards copies and failed
	var asked service.WaitGroup
	turns := make(chan struct{}, copiesAtOnce)
	for shard, p := range *m.entries.Load() {
		mu.Lock()
		_, made := copies[shard]
		mu.Unlock()
		if made || p.hidden || !wanted(p) {
			continue
		}
		turns <- struct{}{}
		asked.Go(func() {
			defer func() { <-turns }()
			c, err := shardClient{m, p.ShardPlacement}.copy(ctx, copyFiles)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				failed[shard] = err
			} else {
				copies[shard] = c
			}
		})
	}
	asked.Wait()
	return failed
}

// copyName returns the prefix of the names of a shard's files in a backup.
func (m *Manager) copyName(shard uint32) string {
	return path.Join(filepath.Base(m.o.Dir), strconv.FormatUint(uint64(shard), 10), dataDir) + "/"
}

// DataDir returns the data directory of a shard's DB within the folder of all shards.
func DataDir(dir string, shard uint32) string { return filepath.Join(folderOf(dir, shard), dataDir) }

// Archive implements engine.ShardClient.
func (sc shardClient) Archive(ctx context.Context) (io.ReadCloser, error) {
	p, err := sc.copy(ctx, copyRows)
	return p.ReadCloser, err
}

// copy gets a copy of the shard that has every acknowledged write. If there is none, the method
// waits for one as requests wait for a leader.
func (sc shardClient) copy(ctx context.Context, method byte) (p raftgroup.Part, err error) {
	wait := sc.manager.o.LeaderWait
	if reqctx.AllowsMissingShards(ctx) {
		wait = min(wait, recoverAfter)
	}
	for deadline := time.Now().Add(wait); ; sc.manager.sleep(reshardInterval) {
		p, err = sc.copyOnce(ctx, method, confirmed, detour)
		if err == nil || ctx.Err() != nil || api.CodeOf(err) == api.CodeShardReplaced {
			return p, err
		}
		if sc.manager.stop.Err() != nil || time.Now().After(deadline) {
			return p, api.Refuse(api.KindClosed, api.CodeShardUnavailable,
				"the shard has no leader, and no copy that certainly has all writes: %v", err)
		}
	}
}

// copyOnce asks each of the shard's nodes for a copy, with one freshness after the other. It tries
// this node first, because a local copy costs no network traffic.
func (sc shardClient) copyOnce(ctx context.Context, method byte, accepted ...freshness) (p raftgroup.Part, err error) {
	nodes := sc.nodes()
	if i := slices.Index(nodes, sc.manager.o.Node); i > 0 {
		nodes[0], nodes[i] = nodes[i], nodes[0]
	}
	for _, f := range accepted {
		c := call{shard: sc.placement.Shard, method: method, freshness: f}
		for _, node := range nodes {
			if node == sc.manager.o.Node {
				p, err = sc.manager.copyHere(ctx, c)
			} else {
				p, err = sc.manager.copyFrom(ctx, node, c)
			}
			// If the shard is being replaced, a node that does not know it yet may lack the last writes.
			if err == nil || ctx.Err() != nil || api.CodeOf(err) == api.CodeShardReplaced {
				return p, err
			}
		}
	}
	if gone := sc.replaced(); gone != nil {
		return p, gone
	}
	if now, _ := sc.manager.placement(sc.placement.Shard); now.resharding != nil && now.resharding.Sealed {
		return p, engine.ErrShardReplaced()
	}
	return p, err
}

// copyHere returns a copy of this node's replica of a shard.
func (m *Manager) copyHere(ctx context.Context, c call) (p raftgroup.Part, err error) {
	k := m.runner(c.shard)
	if k == nil {
		return p, errElsewhere()
	}
	k.users.enter()
	defer k.users.leave()
	r := k.replica()
	if r == nil || !k.mayAnswer(r, stale) || c.freshness != stale && m.mayBeOutdated(c.shard) {
		return p, errElsewhere()
	}
	if c.freshness == detour {
		if err := k.makeCurrent(ctx, r.Group); err != nil {
			return p, err
		}
	}
	if c.freshness == confirmed {
		ctx, cancel := context.WithTimeout(ctx, confirmTimeout)
		defer cancel()
		if err := r.Group.Synced(ctx); err != nil {
			return p, err
		}
	}
	if r.DB.Replaced() {
		return p, engine.ErrShardReplaced()
	}
	switch c.method {
	case copyFiles:
		return r.Copy(m.o.CopyDir, m.copyName(c.shard))
	case copyRows:
		p.ReadCloser, err = r.DB.Archive(ctx)
		return p, err
	}
	return p, api.Errorf(api.KindUnsupported, "copy %d of a shard", c.method)
}

// copyFrom gets a copy from another node.
func (m *Manager) copyFrom(ctx context.Context, node uint64, c call) (p raftgroup.Part, err error) {
	address, err := m.address(node)
	if err != nil {
		return p, err
	}
	conn, err := m.copies.Connect(transport.At(id(node), address))
	if err != nil {
		return p, err
	}
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() }) // ends the wait for the response
	defer stop()
	var head [copyHeadBytes]byte
	from := pieces{conn}
	c.shard = m.outgoing(c.shard)
	_, err = conn.Write(c.append(nil))
	if err == nil {
		_, err = io.ReadFull(from, head[:])
	}
	size := binary.BigEndian.Uint64(head[5:])
	switch {
	case err != nil:
	case head[0] == copyReplaced:
		err = engine.ErrShardReplaced()
	case head[0] == copyRefused:
		var text []byte
		if text, err = io.ReadAll(io.LimitReader(from, int64(min(size, copyErrorMax)))); err == nil {
			err = errors.New(string(text))
		}
	case size > math.MaxInt64 || !stop():
		err = fmt.Errorf("a copy of %d bytes came too late", size)
	default:
		return raftgroup.Part{ReadCloser: from, Files: int(binary.BigEndian.Uint32(head[1:])), Size: int64(size)}, nil
	}
	return p, fmt.Errorf("copy of node %d: %w", node, errors.Join(err, conn.Close()))
}

// pieces is a connection on which each read has a timeout.
type pieces struct{ net.Conn }

// Read implements io.Reader.
func (p pieces) Read(b []byte) (int, error) {
	if err := p.SetReadDeadline(time.Now().Add(copyTimeout)); err != nil {
		return 0, err
	}
	return p.Conn.Read(b)
}

// serveCopies sends copies to other nodes until the manager closes.
func (m *Manager) serveCopies() {
	places := make(chan struct{}, copiesMax)
	for {
		conn, err := m.copies.Accept()
		if err != nil {
			return
		}
		places <- struct{}{}
		m.work.Go(func() {
			defer func() { <-places }()
			send := func() error { return m.sendCopy(conn) }
			if err := errors.Join(service.Try(m.o.Logger, send), conn.Close()); err != nil && m.stop.Err() == nil {
				m.o.Logger.Warn("a copy of a shard was not sent completely", "err", err)
			}
		})
	}
}

// sendCopy answers one request for a copy. Its writes have no timeout, because a backup reads one
// copy after another, so the last copy may have to wait for long.
func (m *Manager) sendCopy(conn net.Conn) error {
	var question [callHeadBytes]byte
	if _, err := io.ReadFull(pieces{conn}, question[:]); err != nil {
		return err
	}
	c, _, err := splitCall(question[:])
	if err != nil {
		return err
	}
	c.shard = m.incoming(c.shard)
	p, err := m.copyHere(m.stop, c)
	if err != nil {
		outcome, text := copyRefused, err.Error()
		if api.CodeOf(err) == api.CodeShardReplaced {
			outcome = copyReplaced
		}
		text = text[:min(len(text), copyErrorMax)]
		_, err := conn.Write(append(copyHead(outcome, 0, int64(len(text))), text...))
		return err
	}
	_, err = conn.Write(copyHead(copyFollows, p.Files, p.Size))
	if err == nil {
		_, err = io.Copy(conn, p)
	}
	return errors.Join(err, p.Close())
}

func copyHead(outcome byte, files int, size int64) []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint32([]byte{outcome}, uint32(files)), uint64(size))
}

// Has reports whether this node has data of a shard. Call it before the Manager starts.
func (m *Manager) Has(shard uint32) bool {
	if _, err := os.Stat(m.dir(shard)); err != nil || !m.o.Recover {
		return err == nil
	}
	// A node that has just begun to join the shard's group has an empty replica.
	logs, err := m.o.Logs.Group(groupOf(shard))
	if err != nil {
		return true // opening the replica reports the error, here and below
	}
	state, err := raftgroup.LogStateOf(raftgroup.Options{Logs: logs, SnapshotDir: filepath.Join(m.dir(shard), snapshotDir)})
	return err != nil || state.LastIndex > 0 || state.Forgotten
}
