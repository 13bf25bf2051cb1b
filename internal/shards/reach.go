package shards

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/engine"
	"github.com/vectord/vectord/internal/admission"
	"github.com/vectord/vectord/internal/crosslog"
	"github.com/vectord/vectord/internal/requests"
	"github.com/vectord/vectord/replication/group"
	"github.com/vectord/vectord/replication/transport"
)

const (
	// askPause is the time between attempts to find a node that can answer.
	askPause = 20 * time.Millisecond
	// infoPatience is the timeout of CollectionInfo, which gets no context from its caller.
	infoPatience = 5 * time.Second
	// leaderLook is how long nodes may take to say whether they lead a shard, and how long the
	// method lately reuses the result.
	leaderLook = time.Second
)

// reach is an engine.Shard that calls the leader of the shard's group. The leader has everything
// that was acknowledged. For reads, it uses this node's copy of the shard if the copy is recent
// enough (see useCopy).
type reach struct {
	set       *Set
	placement vectord.ShardPlacement
}

var _ engine.Shard = reach{}

// ask calls the method m of the DB on this node if this node may answer. Otherwise it sends the
// call to another node.
func ask[Q, A any](ctx context.Context, r reach, m method[Q, A], question Q) (answer A, err error) {
	c := call{shard: r.placement.Shard, method: m.number}
	switch {
	case m.effect != nothing:
	case requests.Linearizable(ctx):
		c.freshness = confirmed
	case requests.Stale(ctx):
		c.freshness = stale
	}
	here := func(s engine.Shard) (err error) {
		answer, err = m.do(admission.OneRequest(ctx), s, question)
		return err
	}
	may, err := r.set.use(ctx, c.shard, c.freshness, here)
	if may && (!retriable(err, m.effect) || r.set.stop.Err() != nil) {
		return answer, err
	}
	if !may && m.effect == nothing {
		if complete, err := r.set.useCopy(ctx, r.placement, here); complete {
			return answer, err
		}
	}
	body, err := encode(c.append(nil), question)
	if err != nil {
		return answer, err
	}
	reply, err := r.send(ctx, c, body, m.effect)
	if err == nil && m.effect == nothing {
		err = requests.ReserveAnswer(ctx, len(reply))
	}
	var decoded A // answer may have an outdated result of useCopy
	if err == nil {
		err = decode(reply, &decoded)
	}
	return decoded, err
}

// retriable reports whether a call that failed with err may be sent to another node. The reason for
// the failure must be that a replica was closed. A node that closes its replica does not report
// whether a change took effect, so changes that must not run twice are not sent again.
func retriable(err error, e effect) bool {
	return e != changes && vectord.KindOf(err) == vectord.KindClosed
}

// send sends a call to a node that can answer it. If there is no such node, the method waits for
// one. A call that may have had an effect is sent again only if it may run twice.
func (r reach) send(ctx context.Context, c call, body []byte, e effect) ([]byte, error) {
	attempts := c.attempts(e)
	for patience := time.Now().Add(r.set.o.LeaderWait); ; {
		var last error
		for _, c.freshness = range attempts {
			body[callHeadBytes-1] = byte(c.freshness)
			reply, again, err := r.askEach(ctx, c, body, e)
			if !again {
				return reply, err
			}
			last = err
		}
		if err := r.replaced(); err != nil && c.method != requestNumber {
			return nil, err
		}
		if ctx.Err() != nil || time.Now().After(patience) {
			return nil, vectord.Refuse(vectord.KindClosed, vectord.CodeShardUnavailable,
				"no node leads the shard and answers: %v", last)
		}
		select {
		case <-ctx.Done():
		case <-time.After(askPause):
		}
	}
}

// attempts returns the freshness of each attempt to get an answer. If the leader does not answer a
// read, another copy may. The description of a collection helps to diagnose failures, so it
// may even be outdated.
func (c call) attempts(e effect) []freshness {
	switch {
	case e != nothing || c.freshness == stale:
		return []freshness{c.freshness}
	case c.method == collectionInfo.number:
		return []freshness{c.freshness, detour, stale}
	}
	return []freshness{c.freshness, detour}
}

// askEach sends a call to one node after the other, until one answers or refuses it for good. The
// result again says that none did.
func (r reach) askEach(ctx context.Context, c call, body []byte, e effect) (reply []byte, again bool, err error) {
	for _, node := range r.nodes() {
		if e == nothing {
			reply, err = r.set.readFrom(ctx, node, body)
		} else {
			reply, err = group.WhileLeading(ctx, func() bool {
				leader, ok := r.lately()
				return ok && leader != node
			}, func(ctx context.Context) ([]byte, error) { return r.set.callNode(ctx, node, body) })
		}
		if err == nil && (c.freshness == leading || c.freshness == confirmed) {
			r.set.led.Store(c.shard, node)
		}
		elsewhere := vectord.CodeOf(err) == vectord.CodeNotLeader || errors.Is(err, transport.ErrUnreachable) ||
			retriable(err, e)
		if err == nil || !elsewhere && (e == changes || !errors.Is(err, transport.ErrUnknown)) {
			return reply, false, err
		}
		if ctx.Err() != nil {
			break
		}
	}
	return nil, true, err
}

// leaderLookup is the result of the last search for a shard's leader.
type leaderLookup struct {
	// turn guards the fields below, and has a value during a search. It is no mutex, because a search
	// waits for other nodes, and tests in virtual time would stand still.
	turn  chan struct{}
	at    time.Time
	node  uint64
	found bool
}

// lately returns the shard's leader, like the method leader, but searches for it again only after
// leaderLook has passed. All calls to other nodes share the result, because thousands of calls may
// be waiting for tasks.
func (r reach) lately() (uint64, bool) {
	last, _ := r.set.looks.LoadOrStore(r.placement.Shard, &leaderLookup{turn: make(chan struct{}, 1)})
	l := last.(*leaderLookup)
	l.turn <- struct{}{}
	defer func() { <-l.turn }()
	if time.Since(l.at) >= leaderLook {
		l.node, l.found = r.leader(r.set.stop)
		l.at = time.Now()
	}
	return l.node, l.found
}

// leader returns the node that says that it leads the shard's group, or false if no node says so
// within leaderLook.
func (r reach) leader(ctx context.Context) (uint64, bool) {
	ctx, cancel := context.WithTimeout(ctx, leaderLook)
	defer cancel()
	nodes := r.nodes()
	leads := make(chan uint64, len(nodes))
	var asked sync.WaitGroup
	for _, node := range nodes {
		asked.Go(func() {
			if _, err := r.set.members(ctx, node, r.placement.Shard); err == nil {
				leads <- node
			}
		})
	}
	go func() {
		asked.Wait()
		close(leads)
	}()
	node, ok := <-leads
	return node, ok
}

// nodes returns the nodes that may keep the shard. The last known leader comes first, and nodes
// that kept the shard earlier come last. The placement may have changed since the request began, so
// this method reads the latest placement.
func (r reach) nodes() []uint64 {
	p := r.placement
	if now, ok := r.set.placement(p.Shard); ok {
		p = now.ShardPlacement
	}
	nodes := slices.Concat(p.Nodes, p.Former)
	if led, ok := r.set.led.Load(p.Shard); ok {
		if i := slices.Index(nodes, led.(uint64)); i > 0 {
			nodes = slices.Insert(slices.Delete(nodes, i, i+1), 0, led.(uint64))
		}
	}
	return nodes
}

// Follow implements engine.Shard.
func (r reach) Follow(ctx context.Context, definition []byte) error {
	_, err := ask(ctx, r, follow, definition)
	return err
}

// CreateFieldIndex implements engine.Shard.
func (r reach) CreateFieldIndex(ctx context.Context, collection, field string, schema vectord.FieldSchema,
	wait bool) (vectord.UpdateResult, error) {
	return ask(ctx, r, createFieldIndex, fieldCall{collection, field, schema, wait})
}

// CollectionInfo implements engine.Shard.
func (r reach) CollectionInfo(name string) (vectord.CollectionInfo, error) {
	ctx, cancel := context.WithTimeout(context.Background(), infoPatience)
	defer cancel()
	return ask(ctx, r, collectionInfo, name)
}

// Write implements engine.Shard.
func (r reach) Write(ctx context.Context, collection string, ops []vectord.Operation,
	o vectord.WriteOptions) ([]vectord.UpdateResult, error) {
	m := write
	if o.IdempotencyKey != "" {
		m.effect = settles
	}
	return ask(ctx, r, m, writeCall{collection, ops, o})
}

// AwaitWrites implements engine.Shard.
func (r reach) AwaitWrites(ctx context.Context, collection string, id uint64) error {
	_, err := ask(ctx, r, awaitWrites, askCall[uint64]{collection, id})
	return err
}

// Retrieve implements engine.Shard.
func (r reach) Retrieve(ctx context.Context, collection string, ids []vectord.PointID,
	sel vectord.Selection) ([]vectord.Record, error) {
	return ask(ctx, r, retrieve, retrieveCall{collection, ids, sel})
}

// Scroll implements engine.Shard.
func (r reach) Scroll(ctx context.Context, collection string, q vectord.ScrollRequest) (vectord.ScrollPage, error) {
	return ask(ctx, r, scroll, askCall[vectord.ScrollRequest]{collection, q})
}

// Count implements engine.Shard.
func (r reach) Count(ctx context.Context, collection string, f *vectord.Filter) (int, error) {
	return ask(ctx, r, count, askCall[*vectord.Filter]{collection, f})
}

// Search implements engine.Shard.
func (r reach) Search(ctx context.Context, collection string, q vectord.Query) ([]vectord.Hit, error) {
	a, err := ask(ctx, r, search, askCall[vectord.Query]{collection, q})
	a.tell(&q)
	return a.Hits, err
}

// SearchBatch implements engine.Shard.
func (r reach) SearchBatch(ctx context.Context, collection string, queries []vectord.Query) ([][]vectord.Hit, error) {
	answers, err := ask(ctx, r, searchBatch, askCall[[]vectord.Query]{collection, queries})
	found := make([][]vectord.Hit, len(answers))
	for i := range answers {
		answers[i].tell(&queries[i])
		found[i] = answers[i].Hits
	}
	return found, err
}

// tell sets *q.Explain to the answer's explanation.
func (a *searchAnswer) tell(q *vectord.Query) {
	if q.Explain != nil && a.Explain != nil {
		*q.Explain = *a.Explain
	}
}

// Facet implements engine.Shard.
func (r reach) Facet(ctx context.Context, collection string, f vectord.Facet) ([]vectord.FacetHit, error) {
	return ask(ctx, r, facet, askCall[vectord.Facet]{collection, f})
}

// SearchMemories implements engine.Shard.
func (r reach) SearchMemories(ctx context.Context, collection string,
	q vectord.MemoryQuery) ([]vectord.MemoryHit, error) {
	return ask(ctx, r, searchMemories, askCall[vectord.MemoryQuery]{collection, q})
}

// TouchMemories implements engine.Shard.
func (r reach) TouchMemories(ctx context.Context, collection string, ids []vectord.PointID) (int, error) {
	return ask(ctx, r, touchMemories, askCall[[]vectord.PointID]{collection, ids})
}

// ForgetMemories implements engine.Shard.
func (r reach) ForgetMemories(ctx context.Context, collection string, s vectord.MemorySelector) (int, error) {
	return ask(ctx, r, forgetMemories, askCall[vectord.MemorySelector]{collection, s})
}

// Frequencies implements engine.Shard.
func (r reach) Frequencies(ctx context.Context, collection, vectors string, components []uint32) (int, []int, error) {
	a, err := ask(ctx, r, frequencies, frequenciesCall{collection, vectors, components})
	return a.Vectors, a.Each, err
}

// Receive implements engine.Shard.
func (r reach) Receive(ctx context.Context, d crosslog.Delivery) (crosslog.Delivered, error) {
	return ask(ctx, r, receive, d)
}

// Take implements engine.Shard.
func (r reach) Take(ctx context.Context, p crosslog.Parcel) (crosslog.Copied, error) {
	return ask(ctx, r, take, parcelCall{p, p.Operations})
}

// Receipts implements engine.Shard.
func (r reach) Receipts(ctx context.Context, collection string, keys [][16]byte) ([]crosslog.ParcelReceipt, error) {
	return ask(ctx, r, receipts, askCall[[][16]byte]{collection, keys})
}
