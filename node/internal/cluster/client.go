package cluster

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine"
	"github.com/vectord/vectord/internal/admission"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/effect"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/replication/raftgroup"
	"github.com/vectord/vectord/replication/transport"
)

const (
	// askBackoff is the time between attempts to find a node that can answer.
	askBackoff = 20 * time.Millisecond
	// infoTimeout is the timeout of CollectionInfo, which gets no context from its caller.
	infoTimeout = 5 * time.Second
	// leaderLookupTimeout is how long nodes may take to say whether they lead a shard, and how long
	// the method lately reuses the result.
	leaderLookupTimeout = time.Second
)

// shardClient is an engine.ShardClient that calls the leader of the shard's group. The leader has
// everything that was acknowledged. For reads, it uses this node's copy of the shard if the copy is
// recent enough (see useCopy).
type shardClient struct {
	manager   *Manager
	placement api.ShardPlacement
}

var _ engine.ShardClient = shardClient{}

// ask calls the method m of the DB on this node if this node may answer. Otherwise it sends the
// call to another node.
func ask[Q, A any](ctx context.Context, r shardClient, m method[Q, A], question Q) (response A, err error) {
	c := call{shard: r.placement.Shard, method: m.number}
	switch {
	case m.access != readOnly:
	case reqctx.Linearizable(ctx):
		c.freshness = confirmed
	case reqctx.Stale(ctx):
		c.freshness = stale
	}
	here := func(s engine.ShardClient) (err error) {
		response, err = m.do(admission.OneRequest(ctx), s, question)
		return err
	}
	may, err := r.manager.use(ctx, c.shard, c.freshness, here)
	if may && (!retriable(err, m.access) || r.manager.stop.Err() != nil) {
		return response, err
	}
	if may {
		noteFailure(ctx, err, m.access)
	}
	if !may && m.access == readOnly {
		if complete, err := r.manager.useCopy(ctx, r.placement, here); complete {
			return response, err
		}
	}
	body, err := encode(c.append(nil), question)
	if err != nil {
		return response, err
	}
	reply, err := r.send(ctx, c, body, m.access)
	if err == nil && m.access == readOnly {
		err = reqctx.ReserveResponse(ctx, len(reply))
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
func retriable(err error, e access) bool {
	return e != mutating && api.KindOf(err) == api.KindClosed
}

// send sends a call to a node that can answer it. If there is no such node, the method waits for
// one. A call that may have had an effect is sent again only if it may run twice.
func (sc shardClient) send(ctx context.Context, c call, body []byte, e access) ([]byte, error) {
	attempts := c.attempts(e)
	for deadline := time.Now().Add(sc.manager.o.LeaderWait); ; {
		var last error
		for _, c.freshness = range attempts {
			body[callHeadBytes-1] = byte(c.freshness)
			reply, again, err := sc.askEach(ctx, c, body, e)
			if !again {
				return reply, err
			}
			last = err
		}
		if err := reqctx.RunDeferredCheck(ctx); err != nil { // the shard may be gone
			return nil, err
		}
		if err := sc.replaced(); err != nil && c.method != requestNumber {
			return nil, err
		}
		if ctx.Err() != nil || time.Now().After(deadline) {
			return nil, api.Refuse(api.KindClosed, api.CodeShardUnavailable,
				"no node leads the shard and answers: %v", last)
		}
		_ = service.Sleep(ctx, askBackoff)
	}
}

// attempts returns the freshness of each attempt to get a response. If the leader does not answer a
// read, another copy may. The description of a collection helps to diagnose failures, so it
// may even be outdated.
func (c call) attempts(e access) []freshness {
	switch {
	case e != readOnly || c.freshness == stale:
		return []freshness{c.freshness}
	case c.method == collectionInfo.number:
		return []freshness{c.freshness, detour, stale}
	}
	return []freshness{c.freshness, detour}
}

// askEach sends a call to one node after the other, until one answers or refuses it for good. The
// result again says that none did.
func (sc shardClient) askEach(ctx context.Context, c call, body []byte, e access) (reply []byte, again bool, err error) {
	for _, node := range sc.nodes() {
		if !sc.manager.reaches(node) {
			err = errNoRoute(node)
			continue
		}

		if e == readOnly {
			reply, err = sc.manager.readFrom(ctx, node, body)
		} else {
			reply, err = raftgroup.WhileLeading(ctx, func() bool {
				leader, ok := sc.lately()
				return ok && leader != node
			}, func(ctx context.Context) ([]byte, error) { return sc.manager.writeTo(ctx, node, c, body) })
		}
		if err == nil && (c.freshness == leading || c.freshness == confirmed) {
			sc.manager.led.Store(c.shard, node)
		}
		elsewhere := api.CodeOf(err) == api.CodeNotLeader || errors.Is(err, transport.ErrUnreachable) ||
			retriable(err, e)
		if err == nil || !elsewhere && (e == mutating || !errors.Is(err, transport.ErrUnknown)) {
			return reply, false, err
		}

		noteFailure(ctx, err, e)
		if ctx.Err() != nil {
			break
		}
	}
	return nil, true, err
}

// noteFailure notes the effect of a failed attempt, of which the error of the next one knows
// nothing.
func noteFailure(ctx context.Context, err error, e access) {
	if e != readOnly {
		effect.Note(ctx, err)
	}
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
// leaderLookupTimeout has passed. All calls to other nodes share the result, because thousands of
// calls may be waiting for tasks.
func (sc shardClient) lately() (uint64, bool) {
	last, _ := sc.manager.looks.LoadOrStore(sc.placement.Shard, &leaderLookup{turn: make(chan struct{}, 1)})
	l := last.(*leaderLookup)
	l.turn <- struct{}{}
	defer func() { <-l.turn }()
	if time.Since(l.at) >= leaderLookupTimeout {
		l.node, l.found = sc.leader(sc.manager.stop)
		l.at = time.Now()
	}
	return l.node, l.found
}

// leader returns the node that says that it leads the shard's group, or false if no node says so
// within leaderLookupTimeout.
func (sc shardClient) leader(ctx context.Context) (uint64, bool) {
	ctx, cancel := context.WithTimeout(ctx, leaderLookupTimeout)
	defer cancel()
	nodes := sc.nodes()
	leads := make(chan uint64, len(nodes))
	var asked sync.WaitGroup
	for _, node := range nodes {
		asked.Go(func() {
			service.Do(sc.manager.o.Logger, func() {
				if _, err := sc.manager.members(ctx, node, sc.placement.Shard); err == nil {
					leads <- node
				}
			})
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
func (sc shardClient) nodes() []uint64 {
	p := sc.placement
	if now, ok := sc.manager.placement(p.Shard); ok {
		p = now.ShardPlacement
	}
	nodes := slices.Concat(p.Nodes, p.Former)
	if led, ok := sc.manager.led.Load(p.Shard); ok {
		if i := slices.Index(nodes, led.(uint64)); i > 0 {
			nodes = slices.Insert(slices.Delete(nodes, i, i+1), 0, led.(uint64))
		}
	}
	return nodes
}

// Follow implements engine.ShardClient.
func (sc shardClient) Follow(ctx context.Context, definition []byte) error {
	_, err := ask(ctx, sc, follow, definition)
	return err
}

// AwaitField implements engine.ShardClient.
func (sc shardClient) AwaitField(ctx context.Context, collection, field string, wait bool) (pending bool, err error) {
	return ask(ctx, sc, awaitField, fieldCall{collection, field, wait})
}

// CollectionInfo implements engine.ShardClient.
func (sc shardClient) CollectionInfo(name string) (api.CollectionInfo, error) {
	ctx, cancel := context.WithTimeout(context.Background(), infoTimeout)
	defer cancel()
	return ask(ctx, sc, collectionInfo, name)
}

// ModelSwitches implements engine.ShardClient.
func (sc shardClient) ModelSwitches(ctx context.Context, collection string) (engine.ModelSwitches, error) {
	return ask(ctx, sc, modelSwitches, collection)
}

// Write implements engine.ShardClient.
func (sc shardClient) Write(ctx context.Context, collection string, part engine.Part) (engine.Written, error) {
	if part.Request == nil {
		return sc.writeFormer(ctx, collection, part)
	}

	m := write
	if !part.Request.IsTemporary() {
		m.access = idempotent
	}
	return ask(ctx, sc, m, askCall[engine.Part]{collection, part})
}

// AwaitWrites implements engine.ShardClient.
func (sc shardClient) AwaitWrites(ctx context.Context, collection string, id uint64) error {
	_, err := ask(ctx, sc, awaitWrites, askCall[uint64]{collection, id})
	return err
}

// Retrieve implements engine.ShardClient.
func (sc shardClient) Retrieve(ctx context.Context, collection string, ids []api.PointID,
	sel api.Selection) ([]api.Record, error) {
	return ask(ctx, sc, retrieve, retrieveCall{collection, ids, sel})
}

// Scroll implements engine.ShardClient.
func (sc shardClient) Scroll(ctx context.Context, collection string, q api.ScrollRequest) (api.ScrollPage, error) {
	return ask(ctx, sc, scroll, askCall[api.ScrollRequest]{collection, q})
}

// Count implements engine.ShardClient.
func (sc shardClient) Count(ctx context.Context, collection string, f *api.Filter) (int, error) {
	return ask(ctx, sc, count, askCall[*api.Filter]{collection, f})
}

// Usage implements engine.ShardClient.
func (sc shardClient) Usage(ctx context.Context, collection string, f *api.Filter) (api.TenantUsage, error) {
	return ask(ctx, sc, usage, askCall[*api.Filter]{collection, f})
}

// Search implements engine.ShardClient.
func (sc shardClient) Search(ctx context.Context, collection string, q api.Query) ([]api.Hit, error) {
	a, err := ask(ctx, sc, search, askCall[api.Query]{collection, q})
	a.tell(&q)
	return a.Hits, err
}

// SearchBatch implements engine.ShardClient.
func (sc shardClient) SearchBatch(ctx context.Context, collection string, queries []api.Query) ([][]api.Hit, error) {
	responses, err := ask(ctx, sc, searchBatch, askCall[[]api.Query]{collection, queries})
	found := make([][]api.Hit, len(responses))
	for i := range responses {
		responses[i].tell(&queries[i])
		found[i] = responses[i].Hits
	}
	return found, err
}

// tell sets *q.Explain to the response's explanation.
func (a *searchResponse) tell(q *api.Query) {
	if q.Explain != nil && a.Explain != nil {
		*q.Explain = *a.Explain
	}
}

// Facet implements engine.ShardClient.
func (sc shardClient) Facet(ctx context.Context, collection string, f api.Facet) ([]api.FacetHit, error) {
	return ask(ctx, sc, facet, askCall[api.Facet]{collection, f})
}

// SearchMemories implements engine.ShardClient.
func (sc shardClient) SearchMemories(ctx context.Context, collection string,
	q api.MemoryQuery) ([]backend.MemoryHit, error) {
	return ask(ctx, sc, searchMemories, askCall[api.MemoryQuery]{collection, q})
}

// Evidence implements engine.ShardClient.
func (sc shardClient) Evidence(ctx context.Context, collection string, q engine.EvidenceRequest) (engine.Findings, error) {
	return ask(ctx, sc, evidence, askCall[engine.EvidenceRequest]{collection, q})
}

// Duplicates implements engine.ShardClient.
func (sc shardClient) Duplicates(ctx context.Context, collection string, q engine.DuplicatesRequest) ([][]engine.Duplicate, error) {
	return ask(ctx, sc, duplicates, askCall[engine.DuplicatesRequest]{collection, q})
}

// Frequencies implements engine.ShardClient.
func (sc shardClient) Frequencies(ctx context.Context, collection string, q engine.FrequenciesRequest) (engine.Frequencies, error) {
	a, err := ask(ctx, sc, frequencies, frequenciesCall{collection, q})
	return engine.Frequencies{Documents: a.Vectors, Having: a.Each, Tokens: a.Tokens}, err
}

// Receive implements engine.ShardClient.
func (sc shardClient) Receive(ctx context.Context, d logentry.Delivery) (logentry.Delivered, error) {
	return ask(ctx, sc, receive, d)
}

// Take implements engine.ShardClient.
func (sc shardClient) Take(ctx context.Context, p logentry.MigrationBatch) (logentry.Copied, error) {
	return ask(ctx, sc, take, migrationCall{p, p.Operations})
}

// IdempotencyRecords implements engine.ShardClient.
func (sc shardClient) IdempotencyRecords(ctx context.Context, collection string, keys [][16]byte) ([]logentry.IdempotencyRecord, error) {
	return ask(ctx, sc, receipts, askCall[[][16]byte]{collection, keys})
}
