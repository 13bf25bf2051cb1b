package query

import (
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/engine/catalog"
	"github.com/vectord/vectord/engine/fields"
	"github.com/vectord/vectord/engine/payload"
	"github.com/vectord/vectord/engine/schema"
	"github.com/vectord/vectord/engine/shard"
	"github.com/vectord/vectord/engine/vectors"
	"github.com/vectord/vectord/internal/crosslog"
	"github.com/vectord/vectord/internal/requests"
	"github.com/vectord/vectord/storage"
)

// Cluster reaches the shards of placed collections.
type Cluster interface {
	// Shard returns the DB of a shard, which may be on another node.
	Shard(p vectord.ShardPlacement) Remote
	// ReadAll calls read with the DB of each shard, and returns an error for each. It costs less
	// than separate reads. Calls for different shards may run at the same time. If a copy of a shard
	// turns out to be outdated, ReadAll calls read again, and only the last call counts.
	ReadAll(ctx context.Context, shards []vectord.ShardPlacement,
		read func(ctx context.Context, place int, db Remote) error) []error
}

// PlacedShard returns the DB of a shard of a placed collection. It fails on a standalone server.
// Such a server has placed collections if its data come from the backup of a cluster.
func (db *Reader) PlacedShard(p vectord.ShardPlacement) (Remote, error) {
	cluster := db.Cluster()
	if cluster == nil {
		return nil, errStandalone()
	}
	return cluster.Shard(p), nil
}

func errStandalone() error {
	return vectord.Refuse(vectord.KindClosed, vectord.CodeShardUnavailable,
		"the collection's shards are on the nodes of a cluster, and this server is not in one")
}

// remoteShard is a shard of a placed collection. It sends requests to the shard's DB, in the form
// in which clients send them. The requests were already checked against the collection in the
// catalog.
type remoteShard struct {
	db         *Reader
	collection *catalog.Collection
	place      int
}

// AskPlaced calls fn with the DB of a shard of a placed collection. If the shard does not answer
// and the request allows missing shards, AskPlaced returns nil.
func (s Shards) AskPlaced(ctx context.Context, place int, fn func(Remote) error) error {
	return remoteShard{s.db, s.Collection, place}.ask(ctx, fn)
}

// ask calls fn with the DB of the shard. If the shard does not answer and the request allows
// missing shards, ask returns nil.
func (s remoteShard) ask(ctx context.Context, fn func(Remote) error) error {
	shard, err := s.db.PlacedShard(s.collection.Placement[s.place])
	if err == nil {
		err = fn(shard)
	}
	return s.outcome(ctx, err)
}

// outcome returns the error for the request, given the result of a call to the shard.
func (s remoteShard) outcome(ctx context.Context, err error) error {
	switch vectord.KindOf(err) {
	case vectord.KindClosed, vectord.KindTimeout:
	default:
		return err
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if requests.NoteMissingShard(ctx, s.place) {
		return nil
	}
	return vectord.Refuse(vectord.KindClosed, vectord.CodeShardUnavailable,
		"shard %d of collection `%s` does not answer: %v", s.place, s.collection.Name, err)
}

func (s remoteShard) Lookup(ctx context.Context, r *shard.Request, _ storage.Reader, ids []vectord.PointID,
	needed vectord.Selection) (shard.Lookup, error) {
	var found []vectord.Record
	err := s.ask(ctx, func(shard Remote) (err error) {
		switch filter := r.Filter.Source(); {
		case len(ids) == 0:
		case filter.Empty():
			found, err = shard.Retrieve(ctx, s.collection.Name, ids, needed)
		default:
			var page vectord.ScrollPage
			page, err = shard.Scroll(ctx, s.collection.Name,
				vectord.ScrollRequest{Filter: schema.Both(schema.WithIDs(ids), filter), Limit: len(ids), Select: needed})
			found = page.Points
		}
		return err
	})
	records := make(map[vectord.PointID]*vectord.Record, len(found))
	for i := range found {
		records[found[i].ID] = &found[i]
	}
	return func(id vectord.PointID) (p shard.Point, ok bool, err error) {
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

func (s remoteShard) Scroll(ctx context.Context, r *shard.Request, p vectord.ScrollRequest) (page vectord.ScrollPage, err error) {
	p.Filter, p.Select, p.Limit = r.Filter.Source(), r.Selection.Selection, min(p.Limit, vectord.MaxLimit)
	err = s.ask(ctx, func(shard Remote) error {
		page, err = shard.Scroll(ctx, s.collection.Name, p)
		return err
	})
	return page, err
}

func (s remoteShard) ScrollOrdered(ctx context.Context, r *shard.Request, o *schema.Order, limit int) ([]vectord.Record, error) {
	page, err := s.Scroll(ctx, r, vectord.ScrollRequest{OrderBy: o.By, Limit: limit})
	return page.Points, err
}

func (s remoteShard) Count(ctx context.Context, r *shard.Request) (n int, err error) {
	err = s.ask(ctx, func(shard Remote) error {
		n, err = shard.Count(ctx, s.collection.Name, r.Filter.Source())
		return err
	})
	return n, err
}

func (s remoteShard) Facet(ctx context.Context, r *shard.Request, d *fields.Spec,
	most int) (counts []vectord.FacetHit, err error) {
	err = s.ask(ctx, func(shard Remote) error {
		hits, err := shard.Facet(ctx, s.collection.Name,
			vectord.Facet{Key: d.Name, Filter: r.Filter.Source(), Limit: most})
		counts = hits
		return err
	})
	return counts, err
}

func (s remoteShard) Frequencies(ctx context.Context, spec *vectors.Spec,
	components []uint32) (shard.Frequencies, error) {
	f := shard.Frequencies{Having: make([]int, len(components))}
	err := s.ask(ctx, func(db Remote) error {
		n, having, err := db.Frequencies(ctx, s.collection.Name, spec.Name, components)
		if err == nil {
			f = shard.Frequencies{Vectors: n, Having: having}
		}
		return err
	})
	return f, err
}

func (s remoteShard) Slice(ctx context.Context, r *shard.Request, part vectord.Slice) (ids []vectord.PointID, err error) {
	filter := schema.Both(&vectord.Filter{Must: []vectord.Condition{{Slice: &part}}}, r.Filter.Source())
	err = s.ask(ctx, func(shard Remote) error {
		page, err := shard.Scroll(ctx, s.collection.Name, vectord.ScrollRequest{Filter: filter, Limit: vectord.MaxLimit})
		for i := range page.Points {
			ids = append(ids, page.Points[i].ID)
		}
		return err
	})
	return ids, err
}

func (s remoteShard) Sample(ctx context.Context, r *shard.Request, n int) (shard.Sample, error) {
	var sample shard.Sample
	err := s.ask(ctx, func(shard Remote) error {
		hits, err := shard.Search(ctx, s.collection.Name,
			vectord.Query{Sample: true, Filter: r.Filter.Source(), Limit: min(n, vectord.MaxLimit)})
		for i := range hits {
			sample.IDs = append(sample.IDs, hits[i].ID)
		}
		if sample.Seen = len(hits); err != nil || sample.Seen < n {
			return err // the sample has all matching points
		}
		count, err := shard.Count(ctx, s.collection.Name, r.Filter.Source())
		sample.Seen = max(sample.Seen, count)
		return err
	})
	return sample, err
}

// searchPlaced returns the best hits of each shard of a placed collection.
func (s *Search) searchPlaced(ctx context.Context) ([][]vectord.Hit, error) {
	col, asked := s.Collection, forShard(&s.Search)
	found, explanations := make([][]vectord.Hit, col.Width()), make([]vectord.Explanation, col.Width())
	var errs []error
	if cluster := s.db.Cluster(); cluster == nil {
		errs = slices.Repeat([]error{errStandalone()}, col.Width())
	} else {
		errs = cluster.ReadAll(ctx, col.Placement, func(ctx context.Context, place int, db Remote) (err error) {
			q := asked
			if s.Explain != nil {
				explanations[place] = vectord.Explanation{}
				q.Explain = &explanations[place]
			}
			found[place], err = db.Search(ctx, col.Name, q)
			return err
		})
	}
	for place, err := range errs {
		if err == nil {
			s.Explain.Add(explanations[place])
		} else if err := (remoteShard{s.db, col, place}).outcome(ctx, err); err != nil {
			return nil, err
		}
	}
	return found, nil
}

func (s remoteShard) SearchBatch(ctx context.Context, searches []*shard.Search) ([][]vectord.Hit, error) {
	var queries []vectord.Query
	var places []int // position of each query in searches
	explanations := make([]vectord.Explanation, len(searches))
	for i, q := range searches {
		if q != nil {
			asked := forShard(q)
			if q.Explain != nil {
				asked.Explain = &explanations[i]
			}
			queries, places = append(queries, asked), append(places, i)
		}
	}
	found := make([][]vectord.Hit, len(searches))
	if len(queries) == 0 {
		return found, nil
	}
	return found, s.ask(ctx, func(shard Remote) error {
		answers, err := shard.SearchBatch(ctx, s.collection.Name, queries)
		for i, hits := range answers {
			found[places[i]] = hits
			searches[places[i]].Explain.Add(explanations[places[i]])
		}
		return err
	})
}

// forShard returns the query for the DB of one shard. The vectors of its examples already have the
// form that the shard compares. Each shard returns up to s.Wanted hits, because all of the best
// hits may be in one shard.
func forShard(s *shard.Search) vectord.Query {
	q := vectord.Query{Using: s.Query.Using, Params: s.Query.Params, ScoreThreshold: s.Query.ScoreThreshold,
		Filter: s.Filter.Source(), Select: s.Selection.Selection, Shard: &vectord.ShardQuery{Blend: s.Blend}}
	q.Limit = min(s.Wanted, vectord.MaxLimit)
	q.Offset = s.Wanted - q.Limit
	for id := range s.Exclude {
		q.Shard.Exclude = append(q.Shard.Exclude, id)
	}
	switch c, of := s.Scorer, s.Query; {
	case c == nil:
		q.Nearest = &vectord.Example{Vector: s.Vector}
	case of.Recommend != nil:
		q.Recommend = &vectord.Recommend{Strategy: of.Recommend.Strategy, Positive: examplesOf(c.Positive),
			Negative: examplesOf(c.Negative)}
	case of.Discover != nil:
		q.Discover = &vectord.Discover{Target: vectord.Example{Vector: c.Target[0]}, Context: pairsOf(c)}
	default:
		q.Context = new(pairsOf(c))
	}
	return q
}

func examplesOf(vectors []vectord.Vector) []vectord.Example {
	examples := make([]vectord.Example, len(vectors))
	for i := range vectors {
		examples[i].Vector = vectors[i]
	}
	return examples
}

func pairsOf(c *shard.Scorer) []vectord.ContextPair {
	pairs := make([]vectord.ContextPair, len(c.Positive))
	for i := range pairs {
		pairs[i].Positive.Vector, pairs[i].Negative.Vector = c.Positive[i], c.Negative[i]
	}
	return pairs
}

func (s remoteShard) Info(ctx context.Context, _ *shard.Request) (info vectord.CollectionInfo, err error) {
	err = s.ask(ctx, func(shard Remote) error {
		if info, err = shard.CollectionInfo(s.collection.Name); info.Problem != "" {
			info.Problem = fmt.Sprintf("shard %d: %s", s.place, info.Problem)
		}
		return err
	})
	return info, err
}

// Memories sends the query to the shard's DB, which ranks the memories.
func (s remoteShard) Memories(ctx context.Context, q *vectord.MemoryQuery,
	_ func(*shard.Shard) ([]vectord.MemoryHit, error)) (hits []vectord.MemoryHit, err error) {
	spec, err := s.collection.Spec(q.Using)
	if err != nil {
		return nil, err
	}
	if spec.IDF {
		return nil, ErrNotAll // a shard does not know how rare a component is in all shards
	}
	err = s.ask(ctx, func(shard Remote) error {
		hits, err = shard.SearchMemories(ctx, s.collection.Name, *q)
		return err
	})
	return hits, err
}

// Remote is the DB of a shard of a placed collection, on this node or another one. DB implements
// it.
type Remote interface {
	// Follow changes the collection to match the definition, unless the collection already has a
	// later definition.
	Follow(ctx context.Context, definition []byte) error
	CreateFieldIndex(ctx context.Context, collection, field string, schema vectord.FieldSchema,
		wait bool) (vectord.UpdateResult, error)
	CollectionInfo(name string) (vectord.CollectionInfo, error)
	Write(ctx context.Context, collection string, ops []vectord.Operation,
		o vectord.WriteOptions) ([]vectord.UpdateResult, error)
	// AwaitWrites waits until the pending write with this id has ended; 0: all that are pending now.
	AwaitWrites(ctx context.Context, collection string, id uint64) error
	Retrieve(ctx context.Context, collection string, ids []vectord.PointID, s vectord.Selection) ([]vectord.Record, error)
	Scroll(ctx context.Context, collection string, r vectord.ScrollRequest) (vectord.ScrollPage, error)
	Count(ctx context.Context, collection string, f *vectord.Filter) (int, error)
	Search(ctx context.Context, collection string, q vectord.Query) ([]vectord.Hit, error)
	SearchBatch(ctx context.Context, collection string, queries []vectord.Query) ([][]vectord.Hit, error)
	Facet(ctx context.Context, collection string, f vectord.Facet) ([]vectord.FacetHit, error)
	SearchMemories(ctx context.Context, collection string, q vectord.MemoryQuery) ([]vectord.MemoryHit, error)
	TouchMemories(ctx context.Context, collection string, ids []vectord.PointID) (int, error)
	ForgetMemories(ctx context.Context, collection string, s vectord.MemorySelector) (int, error)
	// Frequencies returns how many sparse vectors of a name there are, and how many of them have
	// each of the given components.
	Frequencies(ctx context.Context, collection, vectors string, components []uint32) (n int, df []int, err error)
	// Receive applies writes of completed tasks. It accepts them only if d.After is the last intent
	// that the shard received.
	Receive(ctx context.Context, d crosslog.Delivery) (crosslog.Delivered, error)
	// Take applies a part of a shard that this shard will replace, if the parcel names the previous
	// one. It returns what this shard has got from that shard.
	Take(ctx context.Context, p crosslog.Parcel) (crosslog.Copied, error)
	// Receipts returns the stored results of writes. For an unknown key, the result's time is 0.
	Receipts(ctx context.Context, collection string, keys [][16]byte) ([]crosslog.ParcelReceipt, error)
	// Archive returns a snapshot of the shard as a stream. The caller closes it.
	Archive(ctx context.Context) (io.ReadCloser, error)
}
