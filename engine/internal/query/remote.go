package query

import (
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/engine/internal/payloadindex"
	"github.com/vectord/vectord/engine/internal/relevance"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/engine/internal/shard"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/internal/payload"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/storage"
)

// Cluster reaches the shards of distributed collections.
type Cluster interface {
	// Shard returns the DB of a shard, which may be on another node.
	Shard(p api.ShardPlacement) ShardClient
	// ReadAll calls read with the DB of each shard, and returns an error for each. It costs less
	// than separate reads. Calls for different shards may run at the same time. If a copy of a shard
	// turns out to be outdated, ReadAll calls read again, and only the last call counts.
	ReadAll(ctx context.Context, shards []api.ShardPlacement,
		read func(ctx context.Context, shardIndex int, db ShardClient) error) []error
}

// ShardClient returns the DB of a shard of a distributed collection. It fails on a standalone
// server. Such a server has distributed collections if its data come from the backup of a cluster.
func (rd *Reader) ShardClient(p api.ShardPlacement) (ShardClient, error) {
	if rd.Cluster == nil {
		return nil, errStandalone()
	}
	return rd.Cluster.Shard(p), nil
}

func errStandalone() error {
	return api.Refuse(api.KindClosed, api.CodeShardUnavailable,
		"the collection's shards are on the nodes of a cluster, and this server is not in one")
}

// remoteShard is a shard of a distributed collection. It sends requests to the shard's DB, in the
// form in which clients send them. The requests were already checked against the collection in the
// catalog.
type remoteShard struct {
	reader     *Reader
	collection *catalog.Collection
	shardIndex int
}

// AskDistributed calls fn with the DB of a shard of a distributed collection. If the shard does not
// answer and the request allows missing shards, AskDistributed returns nil.
func (s Shards) AskDistributed(ctx context.Context, shardIndex int, fn func(ShardClient) error) error {
	return remoteShard{s.reader, s.Collection, shardIndex}.ask(ctx, fn)
}

// ask calls fn with the DB of the shard. If the shard does not answer and the request allows
// missing shards, ask returns nil.
func (s remoteShard) ask(ctx context.Context, fn func(ShardClient) error) error {
	shard, err := s.reader.ShardClient(s.collection.Placement[s.shardIndex])
	if err == nil {
		err = fn(shard)
	}
	return s.outcome(ctx, err)
}

// outcome returns the error for the request, given the result of a call to the shard.
func (s remoteShard) outcome(ctx context.Context, err error) error {
	err = s.reader.Catalog.Explain(s.collection, s.shardIndex, err)
	switch api.KindOf(err) {
	case api.KindClosed, api.KindTimeout:
	default:
		return err
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	number := s.collection.IndexInWhole(s.shardIndex)
	if reqctx.NoteMissingShard(ctx, number) {
		return nil
	}
	return api.Refuse(api.KindClosed, api.CodeShardUnavailable,
		"shard %d of collection `%s` does not answer: %v", number, s.collection.Name, err)
}

func (s remoteShard) Lookup(ctx context.Context, r *shard.Request, _ storage.Reader, ids []api.PointID,
	needed api.Selection) (shard.Lookup, error) {
	var found []api.Record
	err := s.ask(ctx, func(shard ShardClient) (err error) {
		switch filter := r.Filter.Source(); {
		case len(ids) == 0:
		case filter.Empty():
			found, err = shard.Retrieve(ctx, s.collection.NameForShards(), ids, needed)
		default:
			var page api.ScrollPage
			page, err = shard.Scroll(ctx, s.collection.NameForShards(),
				api.ScrollRequest{Filter: schema.Both(schema.WithIDs(ids), filter), Limit: len(ids), Select: needed})
			found = page.Points
		}
		return err
	})
	records := make(map[api.PointID]*api.Record, len(found))
	for i := range found {
		records[found[i].ID] = &found[i]
	}
	return func(id api.PointID) (p shard.Point, ok bool, err error) {
		record := records[id]
		if record == nil {
			return p, false, nil
		}
		p = shard.Point{View: payload.View{ID: id, Payload: record.Payload}, Record: record}
		for i := range record.Vectors {
			p.Vectors = append(p.Vectors, s.collection.Numbers[record.Vectors[i].Name])
		}
		return p, true, nil
	}, err
}

func (s remoteShard) Scroll(ctx context.Context, r *shard.Request, p api.ScrollRequest) (page api.ScrollPage, err error) {
	p.Filter, p.Select, p.Limit = r.Filter.Source(), r.Selection.Selection, min(p.Limit, api.MaxLimit)
	p.ShardKeys = nil // the DB of a shard knows no keys
	err = s.ask(ctx, func(shard ShardClient) error {
		page, err = shard.Scroll(ctx, s.collection.NameForShards(), p)
		return err
	})
	return page, err
}

func (s remoteShard) ScrollOrdered(ctx context.Context, r *shard.Request, o *schema.Order, limit int) ([]api.Record, error) {
	page, err := s.Scroll(ctx, r, api.ScrollRequest{OrderBy: o.By, Limit: limit})
	return page.Points, err
}

func (s remoteShard) Count(ctx context.Context, r *shard.Request) (n int, err error) {
	err = s.ask(ctx, func(shard ShardClient) error {
		n, err = shard.Count(ctx, s.collection.NameForShards(), r.Filter.Source())
		return err
	})
	return n, err
}

func (s remoteShard) Usage(ctx context.Context, r *shard.Request) (u api.TenantUsage, err error) {
	err = s.ask(ctx, func(shard ShardClient) error {
		u, err = shard.Usage(ctx, s.collection.NameForShards(), r.Filter.Source())
		return err
	})
	return u, err
}

func (s remoteShard) Facet(ctx context.Context, r *shard.Request, d *payloadindex.Spec, chosen *api.Keywords,
	most int) (counts []api.FacetHit, err error) {
	err = s.ask(ctx, func(shard ShardClient) error {
		hits, err := shard.Facet(ctx, s.collection.NameForShards(),
			api.Facet{Key: d.Name, Filter: r.Filter.Source(), Limit: most, Keywords: chosen})
		counts = hits
		return err
	})
	return counts, err
}

func (s remoteShard) Slice(ctx context.Context, r *shard.Request, part api.Slice) (ids []api.PointID, err error) {
	filter := schema.Both(&api.Filter{Must: []api.Condition{{Slice: &part}}}, r.Filter.Source())
	err = s.ask(ctx, func(shard ShardClient) error {
		page, err := shard.Scroll(ctx, s.collection.NameForShards(), api.ScrollRequest{Filter: filter, Limit: api.MaxLimit})
		for i := range page.Points {
			ids = append(ids, page.Points[i].ID)
		}
		return err
	})
	return ids, err
}

func (s remoteShard) Sample(ctx context.Context, r *shard.Request, n int) (shard.Sample, error) {
	var sample shard.Sample
	err := s.ask(ctx, func(shard ShardClient) error {
		hits, err := shard.Search(ctx, s.collection.NameForShards(),
			api.Query{Sample: true, Filter: r.Filter.Source(), Limit: min(n, api.MaxLimit)})
		for i := range hits {
			sample.IDs = append(sample.IDs, hits[i].ID)
		}
		if sample.Seen = len(hits); err != nil || sample.Seen < n {
			return err // the sample has all matching points
		}
		count, err := shard.Count(ctx, s.collection.NameForShards(), r.Filter.Source())
		sample.Seen = max(sample.Seen, count)
		return err
	})
	return sample, err
}

// searchDistributed returns the best hits of each shard of a distributed collection.
func (s *Search) searchDistributed(ctx context.Context) ([][]api.Hit, error) {
	col, asked := s.Collection, forShard(&s.Search)
	found, explanations := make([][]api.Hit, col.Width()), make([]api.Explanation, col.Width())
	var errs []error
	if cluster := s.reader.Cluster; cluster == nil {
		errs = slices.Repeat([]error{errStandalone()}, col.Width())
	} else {
		errs = cluster.ReadAll(ctx, col.Placement, func(ctx context.Context, shardIndex int, db ShardClient) (err error) {
			q := asked
			if s.Explain != nil {
				explanations[shardIndex] = api.Explanation{}
				q.Explain = &explanations[shardIndex]
			}
			found[shardIndex], err = db.Search(ctx, col.NameForShards(), q)
			return err
		})
	}
	for shardIndex, err := range errs {
		if err == nil {
			s.Explain.Add(explanations[shardIndex])
		} else if err := (remoteShard{s.reader, col, shardIndex}).outcome(ctx, err); err != nil {
			return nil, err
		}
	}
	return found, nil
}

func (s remoteShard) SearchBatch(ctx context.Context, searches []*shard.Search) ([][]api.Hit, error) {
	var queries []api.Query
	var positions []int // position of each query in searches
	explanations := make([]api.Explanation, len(searches))
	for i, q := range searches {
		if q != nil {
			asked := forShard(q)
			if q.Explain != nil {
				asked.Explain = &explanations[i]
			}
			queries, positions = append(queries, asked), append(positions, i)
		}
	}
	found := make([][]api.Hit, len(searches))
	if len(queries) == 0 {
		return found, nil
	}
	return found, s.ask(ctx, func(shard ShardClient) error {
		results, err := shard.SearchBatch(ctx, s.collection.NameForShards(), queries)
		for i, hits := range results {
			found[positions[i]] = hits
			searches[positions[i]].Explain.Add(explanations[positions[i]])
		}
		return err
	})
}

// forShard returns the query for the DB of one shard. The vectors of its examples already have the
// form that the shard compares. Each shard returns up to s.Wanted hits, because all of the best
// hits may be in one shard.
func forShard(s *shard.Search) api.Query {
	q := api.Query{Using: s.Query.Using, Params: s.Query.Params, ScoreThreshold: s.Query.ScoreThreshold,
		Filter: s.Filter.Source(), Select: s.Selection.Selection, Shard: &api.ShardQuery{Blend: s.Blend, Tokens: s.Tokens}}
	q.Params.IDF, q.Params.MaxSparseDims = nil, 0 // they have taken effect in the vectors and tokens
	q.Limit = min(s.Wanted, api.MaxLimit)
	q.Offset = s.Wanted - q.Limit
	for id := range s.Exclude {
		q.Shard.Exclude = append(q.Shard.Exclude, id)
	}
	switch c, of := s.Scorer, s.Query; {
	case of.Text != nil:
		q.Text = &api.TextQuery{K: of.Text.K, B: of.Text.B}
	case c == nil:
		q.Nearest = &api.Example{Vector: s.Vector}
	case of.Recommend != nil:
		q.Recommend = &api.Recommend{Strategy: of.Recommend.Strategy, Positive: examplesOf(c.Positive),
			Negative: examplesOf(c.Negative)}
	case of.Discover != nil:
		q.Discover = &api.Discover{Target: api.Example{Vector: c.Target[0]}, Context: pairsOf(c)}
	case of.Feedback != nil:
		q.Feedback = feedbackOf(*of.Feedback, c)
	default:
		q.Context = new(pairsOf(c))
	}
	return q
}

func examplesOf(vectors []api.Vector) []api.Example {
	examples := make([]api.Example, len(vectors))
	for i := range vectors {
		examples[i].Vector = vectors[i]
	}
	return examples
}

// feedbackOf returns f with the scorer's vectors as its examples.
func feedbackOf(f api.Feedback, c *shard.Scorer) *api.Feedback {
	f.Target, f.Examples = api.Example{Vector: c.Target[0]}, slices.Clone(f.Examples)
	for i := range f.Examples {
		f.Examples[i].Example = api.Example{Vector: c.Positive[i]}
	}
	return &f
}

func pairsOf(c *shard.Scorer) []api.ContextPair {
	pairs := make([]api.ContextPair, len(c.Positive))
	for i := range pairs {
		pairs[i].Positive.Vector, pairs[i].Negative.Vector = c.Positive[i], c.Negative[i]
	}
	return pairs
}

func (s remoteShard) Info(ctx context.Context, _ *shard.Request) (info api.CollectionInfo, err error) {
	err = s.ask(ctx, func(shard ShardClient) error {
		if info, err = shard.CollectionInfo(s.collection.Name); info.Problem != "" {
			info.Problem = fmt.Sprintf("shard %d: %s", s.shardIndex, info.Problem)
		}
		return err
	})
	return info, err
}

// Memories sends the query to the shard's DB, which ranks the memories.
func (s remoteShard) Memories(ctx context.Context, q *api.MemoryQuery,
	_ func(*shard.Shard) ([]backend.MemoryHit, error)) (hits []backend.MemoryHit, err error) {
	spec, err := s.collection.Spec(q.Using)
	if err != nil {
		return nil, err
	}
	if spec.IDF {
		return nil, ErrNotAll // a shard does not know how rare a component is in all shards
	}
	asked := *q
	asked.Filter = schema.Both(q.Filter, s.collection.Own())
	err = s.ask(ctx, func(shard ShardClient) error {
		hits, err = shard.SearchMemories(ctx, s.collection.NameForShards(), asked)
		return err
	})
	return hits, err
}

// EvidenceRequest is one round of a search by text, in the form in which a remote shard gets it.
type EvidenceRequest struct {
	Round  relevance.Round
	Vector api.Vector // in the form in which it is compared
	Using  string
	Filter *api.Filter
}

func (s remoteShard) Evidence(ctx context.Context, q *shard.Search, r relevance.Round) (found relevance.Findings, err error) {
	err = s.ask(ctx, func(shard ShardClient) error {
		found, err = shard.Evidence(ctx, s.collection.NameForShards(), EvidenceRequest{r, q.Vector, q.Spec.Name, q.Filter.Source()})
		return err
	})
	return found, err
}

// Evidence answers an EvidenceRequest in the DB of a shard.
func (rd *Reader) Evidence(ctx context.Context, name string, r EvidenceRequest) (found relevance.Findings, err error) {
	col, err := rd.Catalog.Resolve(name)
	if err != nil {
		return found, err
	}
	s, err := rd.NewSearch(ctx, col, &api.Query{Nearest: &api.Example{Vector: r.Vector}, Using: r.Using,
		Filter: r.Filter, Limit: max(r.Round.Wanted, 1), Shard: &api.ShardQuery{}})
	if err != nil {
		return found, err
	}
	ctx, leave, err := s.Enter(ctx)
	if err != nil {
		return found, err
	}
	defer leave()
	return rd.shardAt(col, 0).Evidence(ctx, &s.Search, r.Round)
}

// DuplicatesRequest asks a shard for the stored memories that dedup may pair with new ones.
type DuplicatesRequest struct {
	Action    api.DedupAction
	Threshold float64
	Now       int64 // milliseconds since the Unix epoch
	Memories  []NewMemory
	Among     *api.Filter // nil: all stored memories may be duplicates
}

// NewMemory has the parts of a new memory that dedup compares.
type NewMemory struct {
	ID                 api.PointID
	Scope              api.MemoryScope
	Text               string
	ValidFrom, ValidTo api.Datetime
	Using              string
	Vector             api.Vector // in the form in which it is compared
}

// Duplicate is a stored memory that is similar to a new memory, or has the same text.
type Duplicate struct {
	ID         api.PointID
	Similarity float64
}

// Part is what one shard gets of a write at a time.
type Part struct {
	commands.Numbered
	// Request is nil if the shard keeps no receipt. Its progress is that after the whole part.
	Request *commands.Request
	Former  commands.FormerKey
	Result  []byte // to record after the operations

	// ByFilter says that the only operation has a filter instead of items. With Counted, the shard
	// answers when that has ended, so that it knows the number of the points.
	ByFilter, Counted bool
	// Prepared says that the operations are checked, and their vectors are as the collection stores
	// them. Switches is then as in commands.Write.
	Prepared bool
	Switches int
	// Checked is above the start of each step whose points are known to exist.
	Checked  commands.Number
	ItemsMax int // of one operation in a command; 0: api.MaxBatchPoints
}

// OnlyAnnounces reports whether the part only lets a shard know the key of its write.
func (p *Part) OnlyAnnounces() bool {
	return p.Request != nil && p.Request.Next == 0 && p.Result == nil
}

// Written is the result of a Part.
type Written struct {
	Index   uint64 // the highest log index of the write in the shard
	Deleted int    // points
	// Pending has the ids of the pending writes that must end before the part has; 0: all of them.
	Pending []uint64
}

// ShardClient is the DB of a shard of a distributed collection, on this node or another one. DB
// implements it.
type ShardClient interface {
	// Follow changes the collection to match the definition, unless the collection already has a
	// later definition.
	Follow(ctx context.Context, definition []byte) error
	// AwaitField reports whether a payload index is still being built. If wait is set, it first
	// waits until the index is ready or ctx ends. Only Follow gives a shard its indexes, so they
	// match the catalog in whatever order calls arrive.
	AwaitField(ctx context.Context, collection, field string, wait bool) (pending bool, err error)
	CollectionInfo(name string) (api.CollectionInfo, error)
	// ModelSwitches returns how far the shard is in a change of the model.
	ModelSwitches(ctx context.Context, collection string) (catalog.ModelSwitches, error)
	// Write applies a part of a write.
	Write(ctx context.Context, collection string, part Part) (Written, error)
	// AwaitWrites waits until the pending write with this id has ended; 0: all that are pending now.
	AwaitWrites(ctx context.Context, collection string, id uint64) error
	Retrieve(ctx context.Context, collection string, ids []api.PointID, s api.Selection) ([]api.Record, error)
	Scroll(ctx context.Context, collection string, r api.ScrollRequest) (api.ScrollPage, error)
	Count(ctx context.Context, collection string, f *api.Filter) (int, error)
	// Usage returns the number of the matching points, and their bytes.
	Usage(ctx context.Context, collection string, f *api.Filter) (api.TenantUsage, error)
	Search(ctx context.Context, collection string, q api.Query) ([]api.Hit, error)
	SearchBatch(ctx context.Context, collection string, queries []api.Query) ([][]api.Hit, error)
	Facet(ctx context.Context, collection string, f api.Facet) ([]api.FacetHit, error)
	SearchMemories(ctx context.Context, collection string, q api.MemoryQuery) ([]backend.MemoryHit, error)
	Evidence(ctx context.Context, collection string, r EvidenceRequest) (relevance.Findings, error)
	// Duplicates returns the stored duplicates of each of the new memories.
	Duplicates(ctx context.Context, collection string, r DuplicatesRequest) ([][]Duplicate, error)
	// Frequencies counts sparse vectors or texts, and how many of them have each term.
	Frequencies(ctx context.Context, collection string, r FrequenciesRequest) (shard.Frequencies, error)
	// Receive applies writes of completed tasks. It accepts them only if d.After is the last outbox
	// message that the shard received.
	Receive(ctx context.Context, d logentry.Delivery) (logentry.Delivered, error)
	// Take applies a part of a shard that this shard will replace, if the migration batch names the
	// previous one. It returns what this shard has got from that shard.
	Take(ctx context.Context, p logentry.MigrationBatch) (logentry.Copied, error)
	// IdempotencyRecords returns the stored results of writes. For an unknown key, the result is
	// the zero value.
	IdempotencyRecords(ctx context.Context, collection string, keys [][16]byte) ([]logentry.IdempotencyRecord, error)
	// Archive returns a snapshot of the shard as a stream. The caller closes it.
	Archive(ctx context.Context) (io.ReadCloser, error)
}
