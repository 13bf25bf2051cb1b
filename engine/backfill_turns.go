package engine

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"sync"
	"time"

	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/shard"
	"github.com/vectord/vectord/engine/internal/vectorindex"
	"github.com/vectord/vectord/internal/service"
)

// Tenants take turns at the embedding of passages. The next batch goes to the tenant whose last
// turn is longest ago, so a tenant without a backlog comes first. The passages without a tenant
// count as one tenant for each collection.
//
// A batch calls the model and then commits its vectors. The next call begins meanwhile. Some
// endpoints refuse concurrent requests, so calls overlap only if one of them is slow. The calls of
// one tenant never do.

const (
	// passageBatchesMax is how many batches of a model run at once. So the commits of many tenants
	// or shards share an fsync, and the model does not wait for them.
	passageBatchesMax = 8
	// slowCallAfter is how long the call of one tenant holds up other tenants.
	slowCallAfter = time.Second
)

// passageWorker embeds the waiting passages of the collections with one model. Only the goroutine
// of run uses it and its shards, lanes and owners.
type passageWorker struct {
	*backfiller
	model  string
	shards map[*shard.Shard]*waitingShard
	owners map[ownerKey]*passageOwner

	round   uint64      // counts the calls of survey
	clock   uint64      // orders arrivals and turns
	running int         // batches
	events  chan func() // from batches, for run to call

	caller *passageOwner // of the latest call, until that ends
	slowAt time.Time     // when that call counts as slow
}

// waitingShard is a shard with waiting passages.
type waitingShard struct {
	// The lanes are current while the collection and Shard.Through have these values.
	col     *catalog.Collection
	through uint64
	lanes   map[string]*lane // by lane.fieldValue
	round   uint64           // the last one that has seen it
}

type ownerKey struct {
	tenant     string
	collection uint32 // only without a tenant
}

// passageOwner is a tenant with waiting passages, in any collections.
type passageOwner struct {
	ownerKey
	arrived, served uint64 // values of the clock; served is 0 before its first turn
	calling         bool
	round           uint64 // the last one that has seen it
}

// A lane has the waiting passages of one owner in one shard, and runs one batch at a time.
type lane struct {
	shard      *shard.Shard
	in         *waitingShard
	owner      *passageOwner
	fieldValue string // of the tenant field
	added      uint64 // see Shard.WaitingTenants
	served     uint64
	running    bool
	failure    failure // belongs to the batch while one runs
	problem    error   // failure.err after the last batch, if that concerns the whole collection

	// After a batch without progress, the lane rests until wakeAt, or until added changes.
	restsAt uint64
	wakeAt  time.Time
}

// passageBatch is one turn of a lane.
type passageBatch struct {
	*backfiller
	lane    *lane
	col     *catalog.Collection
	spec    *vectorindex.Spec
	endCall func() // lets the next call begin; later calls do nothing
}

func newPassageWorker(m *backfiller, model string) *passageWorker {
	return &passageWorker{backfiller: m, model: model, shards: map[*shard.Shard]*waitingShard{},
		owners: map[ownerKey]*passageOwner{}, events: make(chan func(), 2*passageBatchesMax)}
}

// run starts batches until ctx ends.
func (w *passageWorker) run(ctx context.Context) {
	var batches sync.WaitGroup
	defer batches.Wait()

	for ctx.Err() == nil {
		stored := w.stored.next()
		pause := service.Aligned(maintenanceInterval)
		if untilSlow := time.Until(w.slowAt); w.caller != nil && untilSlow > 0 {
			stored, pause = nil, untilSlow
		} else if next := w.survey(ctx); next != nil && w.running < passageBatchesMax {
			batches.Go(w.begin(ctx, next))
			continue
		}

		select {
		case event := <-w.events:
			event()
		case <-stored:
		case <-time.After(pause):
		case <-ctx.Done():
		}
	}
}

// survey updates the lanes and the status of the collections. It returns the lane that is next, or
// nil if none is ready.
func (w *passageWorker) survey(ctx context.Context) (next *lane) {
	w.round++
	now := time.Now()
	for _, col := range w.catalog.Awake() {
		spec := backfilledSpec(col)
		if spec == nil || spec.Model != w.model {
			continue
		}

		var problem error
		for i := range col.Shards {
			lanes, err := w.lanesOf(ctx, col, spec, i)
			problem = firstByText(problem, err)
			for _, l := range lanes {
				l.owner.round = w.round
				problem = firstByText(problem, l.problem)
				if l.ready(now) && (next == nil || l.comesBefore(next)) {
					next = l
				}
			}
		}
		w.reportStall(ctx, col, problem)
	}

	maps.DeleteFunc(w.shards, func(_ *shard.Shard, s *waitingShard) bool { return s.round != w.round })
	maps.DeleteFunc(w.owners, func(_ ownerKey, o *passageOwner) bool { return o.round != w.round })
	return next
}

// firstByText chooses among errors, which may be nil, regardless of their order.
func firstByText(a, b error) error {
	if a == nil || b != nil && b.Error() < a.Error() {
		return b
	}
	return a
}

// lanesOf returns the lanes of the shard at an index. It asks the shard only if that has changed.
func (w *passageWorker) lanesOf(ctx context.Context, col *catalog.Collection, spec *vectorindex.Spec,
	shardIndex int) (map[string]*lane, error) {
	s := col.Shards[shardIndex]
	known := w.shards[s]
	if known == nil {
		if s.Drained(spec) {
			return nil, nil
		}
		known = &waitingShard{lanes: map[string]*lane{}}
		w.shards[s] = known
	}

	if through := s.Through(); known.col != col || known.through != through {
		tenants, err := s.WaitingTenants(ctx, spec)
		if err != nil {
			return nil, err
		}

		known.col, known.through = col, through
		maps.DeleteFunc(known.lanes, func(value string, l *lane) bool { return tenants[value] == 0 && !l.running })
		for value, added := range tenants {
			if known.lanes[value] == nil {
				owner := w.owner(col, cmp.Or(value, col.TenantOfShard(shardIndex)))
				known.lanes[value] = &lane{shard: s, in: known, owner: owner, fieldValue: value}
			}
			known.lanes[value].added = added
		}
	}

	if len(known.lanes) > 0 {
		known.round = w.round
	}
	return known.lanes, nil
}

func (w *passageWorker) owner(col *catalog.Collection, tenant string) *passageOwner {
	key := ownerKey{tenant: tenant}
	if tenant == "" {
		key.collection = col.ID
	}

	if w.owners[key] == nil {
		w.clock++
		w.owners[key] = &passageOwner{ownerKey: key, arrived: w.clock}
	}
	return w.owners[key]
}

func (l *lane) ready(now time.Time) bool {
	if l.running || l.owner.calling || now.Before(l.failure.newAt) {
		return false
	}
	return l.added != l.restsAt || !now.Before(l.wakeAt)
}

func (l *lane) comesBefore(other *lane) bool {
	a, b := l.owner, other.owner
	return cmp.Or(cmp.Compare(a.served, b.served), cmp.Compare(a.arrived, b.arrived), cmp.Compare(l.served, other.served)) < 0
}

// begin gives a lane its turn, and returns the function that runs the batch.
func (w *passageWorker) begin(ctx context.Context, l *lane) (run func()) {
	w.clock++
	w.running++
	w.caller, w.slowAt = l.owner, time.Now().Add(slowCallAfter)
	l.served, l.running, l.restsAt = w.clock, true, l.added
	l.owner.served, l.owner.calling = w.clock, true

	b := &passageBatch{backfiller: w.backfiller, lane: l, col: l.in.col, spec: backfilledSpec(l.in.col)}
	b.endCall = sync.OnceFunc(func() {
		w.events <- func() { w.callEnded(l.owner) }
	})
	return func() {
		progress := false
		service.Do(w.logger, func() { progress = b.advance(ctx) })
		b.endCall()
		w.events <- func() { w.batchEnded(l, progress) }
	}
}

func (w *passageWorker) callEnded(o *passageOwner) {
	o.calling = false
	if w.caller == o {
		w.caller = nil
	}
}

func (w *passageWorker) batchEnded(l *lane, progress bool) {
	w.running--
	l.running = false
	l.in.col = nil // the lane may be empty now

	f := &l.failure
	l.problem = f.err
	if errors.Is(f.err, errTenantsTexts) {
		l.problem = nil
	}

	switch now := time.Now(); {
	case progress:
		l.wakeAt = now
	case f.newAt.After(now):
		l.wakeAt = f.newAt
	case f.retryAt.After(now):
		l.wakeAt = f.retryAt
	default:
		l.wakeAt = now.Add(maintenanceInterval)
	}
}
