package node

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/flags"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/replication/raftgroup"
)

// A purge erases deleted data from the files of all nodes. The request is a reserved state, so it
// reaches every node with the log, and survives restarts. Each node then purges its own files. The
// leader asks all members how far they are, and records in the same state when all have finished.
//
// Until then, a node remembers only in memory what it has purged. If it opens a replica meanwhile,
// it purges that replica too, because the data may have come from a node that had not purged yet.

const (
	purgeKey = "\x00purge/latest"

	// purgeInterval is the time between two attempts of a node, and between two questions of the
	// leader.
	purgeInterval = time.Second
	// purgeTimeout is how long a node may fail or stay silent before it blocks a purge. An
	// election or a restart takes less.
	purgeTimeout = 15 * time.Second
)

// purgeRecord is the value of the state purgeKey. Each request has a later time than the one
// before.
type purgeRecord struct {
	RequestedAt api.Timestamp `json:"requested_at"`
	Through     api.Timestamp `json:"through"` // the latest request that all nodes have completed
}

// purgeProgress is what a node tells the leader.
type purgeProgress struct {
	Through api.Timestamp `json:"through"`
	Error   string        `json:"error"` // of the last attempt
}

// Purger purges a node, and watches the purges of the other nodes while its node leads. Its
// exported methods implement server.Purger, and only the leader answers them.
type Purger struct {
	n      *Node
	logger *slog.Logger
	// The channels wake the goroutines work and watch.
	wakeWork, wakeWatch chan struct{}

	own  atomic.Pointer[purgeProgress] // of the main replica and the Raft logs
	seen atomic.Pointer[api.Purge]     // by the last round of watch; nil: there was none
}

func newPurger(n *Node, logger *slog.Logger) *Purger {
	p := &Purger{n: n, logger: logger, wakeWork: make(chan struct{}, 1), wakeWatch: make(chan struct{}, 1)}
	p.own.Store(&purgeProgress{})
	return p
}

// Purger returns the node's purger, or nil for a member of a ledger, which keeps all its entries.
func (n *Node) Purger() *Purger { return n.purger }

// follow is a states.Follower.
func (p *Purger) follow(key string) {
	if key == purgeKey {
		wake(p.wakeWork)
		wake(p.wakeWatch)
	}
}

func wake(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// StartPurge requests a purge of everything that was deleted before the call. It first deletes
// what the history of flags still has of that.
func (p *Purger) StartPurge(ctx context.Context) (api.Purge, error) {
	err := p.synced(ctx)
	if err == nil {
		err = flags.Purge(ctx, p.n.replica.Scheduler)
	}
	if err != nil {
		return api.Purge{}, err
	}
	r, err := p.update(ctx, func(r *purgeRecord) {
		r.RequestedAt = max(api.Timestamp(time.Now().UnixMilli()), r.RequestedAt+1)
	})
	return p.status(r), err
}

// PurgeStatus returns the state of the latest purge.
func (p *Purger) PurgeStatus(ctx context.Context) (api.Purge, error) {
	if err := p.synced(ctx); err != nil {
		return api.Purge{}, err
	}
	r, _, err := p.record()
	return p.status(r), err
}

// synced waits until this node has applied all acknowledged commands.
func (p *Purger) synced(ctx context.Context) error {
	if k := p.n.cluster; k != nil {
		return k.Group().Synced(ctx)
	}
	return nil
}

func (p *Purger) status(r purgeRecord) api.Purge {
	s := api.Purge{Status: api.PurgeRunning, RequestedAt: r.RequestedAt, PurgedThrough: r.Through,
		Pending: []api.PurgingNode{}}
	switch seen := p.seen.Load(); {
	case r.RequestedAt == 0:
		s.Status = api.PurgeNone
	case r.Through >= r.RequestedAt:
		s.Status = api.PurgeCompleted
	case seen != nil && seen.RequestedAt == r.RequestedAt:
		s.Status, s.Pending = seen.Status, append(s.Pending, seen.Pending...)
	}
	return s
}

// record returns the record as this node has it, and the version of its state. Both are zero if
// nobody has requested a purge.
func (p *Purger) record() (r purgeRecord, version uint64, err error) {
	st, err := p.n.replica.Scheduler.Reserved(purgeKey)
	if api.CodeOf(err) == api.CodeStateNotFound {
		return r, 0, nil
	}
	if err == nil {
		err = json.Unmarshal(st.Value, &r)
	}
	return r, st.Version, err
}

// update changes the record, and returns the new one.
func (p *Purger) update(ctx context.Context, change func(*purgeRecord)) (purgeRecord, error) {
	for {
		r, version, err := p.record()
		if err != nil {
			return r, err
		}
		change(&r)
		value, err := json.Marshal(r)
		if err == nil {
			_, err = p.n.replica.Scheduler.PutReserved(ctx, purgeKey, value, api.StateWrite{IfVersion: &version})
		}
		if api.CodeOf(err) != api.CodeVersionConflict {
			return r, err
		}
	}
}

// repeat calls the function do when it is woken, and every purgeInterval, until ctx ends.
func repeat(ctx context.Context, woken chan struct{}, do func()) {
	for ctx.Err() == nil {
		do()
		select {
		case <-woken:
		case <-time.After(service.Aligned(purgeInterval)):
		case <-ctx.Done():
		}
	}
}

// work is the goroutine that purges this node.
func (p *Purger) work(ctx context.Context) {
	repeat(ctx, p.wakeWork, func() {
		request, err := p.due()
		if request == 0 && err == nil {
			return
		}
		before := p.progress()
		p.own.Store(&before) // the logs must be purged again after any replica
		if err == nil {
			err = p.purge(ctx, request)
		}
		if err == nil {
			p.logger.Info("this node has erased deleted data", "requested_at", request.String())
			p.own.Store(&purgeProgress{Through: request})
			wake(p.wakeWatch)
		} else if ctx.Err() == nil && err.Error() != before.Error {
			p.logger.Warn("this node has not erased deleted data yet, and tries again", "err", err.Error())
			p.own.Store(&purgeProgress{Through: before.Through, Error: err.Error()})
		}
	})
}

// due returns the request that this node must purge, or 0 if there is none.
func (p *Purger) due() (api.Timestamp, error) {
	r, _, err := p.record()
	switch {
	case err != nil || r.RequestedAt == 0 || p.progress().Through >= r.RequestedAt:
		return 0, err
	case r.Through < r.RequestedAt:
		return r.RequestedAt, nil
	case p.n.cluster == nil:
		return 0, nil
	}
	purged, err := p.n.cluster.PurgedThrough()
	if err != nil || purged >= r.RequestedAt {
		return 0, err
	}
	return r.RequestedAt, nil
}

// purge removes the checkpoint of this node. Then it purges all replicas, and their Raft logs.
func (p *Purger) purge(ctx context.Context, request api.Timestamp) error {
	if err := p.n.checkpointer.remove("a purge erases deleted data"); err != nil {
		return err
	}

	k := p.n.cluster
	if err := p.n.replica.Purge(ctx, request); err != nil || k == nil {
		return err
	}
	return k.Purge(ctx, request)
}

// progress returns how far this node is.
func (p *Purger) progress() purgeProgress {
	own := *p.own.Load()
	if k := p.n.cluster; k != nil {
		own.Through = k.Shards().Purged(own.Through)
	}
	return own
}

// watch is the goroutine in which the leader waits for all nodes.
func (p *Purger) watch(ctx context.Context, leading func() bool) {
	failing := map[uint64]time.Time{} // since when, by node
	repeat(ctx, p.wakeWatch, func() {
		r, _, err := p.record()
		if err != nil || r.Through >= r.RequestedAt || !leading() {
			p.seen.Store(nil)
			clear(failing)
			return
		}
		through, pending := p.askAll(ctx, r.RequestedAt)
		p.seen.Store(judge(r.RequestedAt, pending, failing))
		if through <= r.Through {
			return
		}
		// Ask again: a shard may have moved to a node that had already answered.
		again, _ := p.askAll(ctx, through)
		if again <= r.Through {
			return
		}
		if _, err := p.update(ctx, func(r *purgeRecord) { r.Through = max(r.Through, again) }); err != nil && ctx.Err() == nil {
			p.logger.Warn("all nodes have purged, but that is not recorded yet", "err", err)
		}
	})
}

// judge returns the state of a purge with the given pending nodes. It updates since when nodes
// fail.
func judge(request api.Timestamp, pending []api.PurgingNode, failing map[uint64]time.Time) *api.Purge {
	blocked := len(pending) > 0
	still := map[uint64]time.Time{}
	for _, n := range pending {
		if n.Error != "" {
			still[n.Node] = cmp.Or(failing[n.Node], time.Now())
		}
		blocked = blocked && n.Error != "" && time.Since(still[n.Node]) >= purgeTimeout
	}
	clear(failing)
	maps.Copy(failing, still)
	if blocked {
		return &api.Purge{Status: api.PurgeBlocked, RequestedAt: request, Pending: pending}
	}
	return &api.Purge{Status: api.PurgeRunning, RequestedAt: request, Pending: pending}
}

// askAll returns the latest request that all nodes have purged, but at most the given one. It also
// returns the nodes that have not purged the given one.
func (p *Purger) askAll(ctx context.Context, request api.Timestamp) (through api.Timestamp, pending []api.PurgingNode) {
	members := []raftgroup.Member{{ID: "1"}}
	if k := p.n.cluster; k != nil {
		var err error
		if members, err = k.Group().Members(); err != nil || len(members) == 0 {
			return 0, nil
		}
	}
	responses := make([]purgeProgress, len(members))
	var asked service.WaitGroup
	for i, m := range members {
		asked.Go(func() { responses[i] = p.ask(ctx, m) })
	}
	asked.Wait()
	through = request
	for i, a := range responses {
		through = min(through, a.Through)
		if a.Through < request {
			id, _ := strconv.ParseUint(members[i].ID, 10, 64) // every node's id is a number
			pending = append(pending, api.PurgingNode{Node: id, Error: a.Error})
		}
	}
	slices.SortFunc(pending, func(a, b api.PurgingNode) int { return cmp.Compare(a.Node, b.Node) })
	return through, pending
}

func (p *Purger) ask(ctx context.Context, m raftgroup.Member) (response purgeProgress) {
	k := p.n.cluster
	if k == nil || m.ID == strconv.FormatUint(k.Self(), 10) {
		return p.progress()
	}
	b, err := k.AskPurgeProgress(ctx, m)
	if err == nil {
		err = json.Unmarshal(b, &response)
	}
	if err != nil {
		return purgeProgress{Error: fmt.Sprintf("it is away: %v", err)}
	}
	return response
}

// encodedProgress returns the response of this node to the leader.
func (p *Purger) encodedProgress() ([]byte, error) { return json.Marshal(p.progress()) }
