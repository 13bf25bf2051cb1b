package query

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/payloadindex"
	"github.com/vectord/vectord/engine/internal/recall"
	"github.com/vectord/vectord/engine/internal/relevance"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/engine/internal/shard"
	"github.com/vectord/vectord/internal/admission"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/storage"
)

// Shard is a shard of a collection, wherever it is: a *shard.Shard in this DB or a remoteShard. If
// the DB of a remoteShard does not answer and the request allows missing shards, the methods return
// empty results and no error.
type Shard interface {
	// Lookup returns a function that finds points of this shard by id. For a local shard, each call
	// of that function reads a point from rows. For a remote shard, Lookup itself fetches all the
	// points, but only their parts in the given api.Selection.
	Lookup(ctx context.Context, r *shard.Request, rows storage.Reader, ids []api.PointID,
		needed api.Selection) (shard.Lookup, error)
	// Scroll returns a page of the matching points, ordered by id.
	Scroll(ctx context.Context, r *shard.Request, p api.ScrollRequest) (api.ScrollPage, error)
	// ScrollOrdered returns at most the given number of matching points, ordered by their values
	// and then by id. The index on the values must be ready. A point with several values occurs
	// several times.
	ScrollOrdered(ctx context.Context, r *shard.Request, o *schema.Order, limit int) ([]api.Record, error)
	Count(ctx context.Context, r *shard.Request) (int, error)
	// Usage returns the number of the matching points, and their bytes.
	Usage(ctx context.Context, r *shard.Request) (api.TenantUsage, error)
	// Facet counts the matching points by the values of a field. The values are in the order of
	// payloadindex.MostFirst, and most limits their number. chosen is as in api.Facet, and may be nil.
	Facet(ctx context.Context, r *shard.Request, d *payloadindex.Spec, chosen *api.Keywords, most int) ([]api.FacetHit, error)
	// Slice returns the ids of the matching points in a slice of the shard, in any order.
	Slice(ctx context.Context, r *shard.Request, part api.Slice) ([]api.PointID, error)
	// Sample returns up to n random matching points.
	Sample(ctx context.Context, r *shard.Request, n int) (shard.Sample, error)
	// Info returns the numbers and the status of the shard.
	Info(ctx context.Context, r *shard.Request) (api.CollectionInfo, error)
	// Frequencies counts the matching sparse vectors or texts, and how many of them have each term.
	Frequencies(ctx context.Context, r *shard.Request, t *shard.Terms) (shard.Frequencies, error)

	// SearchBatch returns the best hits for each of several queries. A nil query gets no hits.
	SearchBatch(ctx context.Context, queries []*shard.Search) ([][]api.Hit, error)
	// Memories returns the best memories. For a local shard, it calls the function rank. For a
	// remote shard, it sends the query q. If the error is ErrNotAll, the caller must rank the most
	// similar memories of all shards.
	Memories(ctx context.Context, q *api.MemoryQuery,
		rank func(*shard.Shard) ([]backend.MemoryHit, error)) ([]backend.MemoryHit, error)
	// Evidence answers one round of a search by text. The search has the text's dense vector.
	Evidence(ctx context.Context, q *shard.Search, r relevance.Round) (relevance.Findings, error)
}

// Shards are the shards of a collection, wherever they are.
type Shards struct {
	reader     *Reader
	Collection *catalog.Collection
}

// Of returns the shards of a collection.
func (rd *Reader) Of(c *catalog.Collection) Shards { return Shards{rd, c} }

// Request returns a request that reads whole points which pass the filter. A nil filter stands for
// all points of the collection or the view.
func (s Shards) Request(filter *schema.Filter) *shard.Request {
	if filter == nil {
		filter = s.Collection.All()
	}
	return &shard.Request{Schema: &s.Collection.Schema, Filter: filter, Now: s.reader.Now()}
}

// shardAt returns the shard at a position.
func (rd *Reader) shardAt(c *catalog.Collection, shardIndex int) (s Shard) {
	if c.Distributed {
		s = remoteShard{rd, c, shardIndex}
	} else {
		s = c.Shards[shardIndex]
	}
	if partition := c.Partition(shardIndex); partition != 0 {
		return partitioned{s, partition}
	}
	return s
}

// enter waits until the gate admits a read of the local shards (see package admission). Remote
// shards are behind the gates of their own nodes. If a read also occupied the local gate while it
// waits for remote shards, two nodes could block each other.
func (rd *Reader) enter(ctx context.Context, col *catalog.Collection,
	c admission.Class) (working context.Context, leave func(), err error) {
	ctx = reqctx.WithTenant(ctx, col.Tenant)
	if col.Distributed {
		return ctx, func() {}, nil
	}
	return rd.Gate.Enter(ctx, c)
}

// This method returns the shard of a collection that has a single shard, and nil for other
// collections. Calling a single shard directly is cheaper than Ask.
func (s Shards) only() Shard {
	if s.Collection.Width() == 1 {
		return s.reader.shardAt(s.Collection, 0)
	}
	return nil
}

// Ask calls the function ask for every shard of a collection, concurrently if there are several. It
// returns the results in the order of the shards.
func Ask[T any](of Shards, ask func(shardIndex int, s Shard) (T, error)) ([]T, error) {
	if s := of.only(); s != nil {
		result, err := ask(0, s)
		return []T{result}, err
	}
	if of.Collection.Width() == 0 { // it has no shard key yet
		return nil, nil
	}
	results, errs := make([]T, of.Collection.Width()), make([]error, of.Collection.Width())
	var wg service.WaitGroup
	for i := range results[1:] {
		wg.Go(func() { results[i+1], errs[i+1] = ask(i+1, of.reader.shardAt(of.Collection, i+1)) })
	}
	wg.Do(func() { results[0], errs[0] = ask(0, of.reader.shardAt(of.Collection, 0)) }) // a goroutine costs time
	wg.Wait()
	return results, cmp.Or(errs...)
}

// lookedUpMax bounds the points that are read from remote shards at once.
const lookedUpMax = 10_000

// Each calls fn for the points with these ids, in the order of the ids. It skips points that do not
// exist or do not match. All local shards are read as of the same moment. Remote shards send only
// the parts of points that are in the given api.Selection.
func (s Shards) Each(ctx context.Context, r *shard.Request, ids []api.PointID, needed api.Selection,
	fn func(shard.Point) error) error {
	snapshot := s.reader.Store.NewSnapshot()
	defer snapshot.Close()
	return s.eachIn(ctx, r, snapshot.Reader, ids, needed, fn)
}

// eachIn does the same as Each, but reads local shards from the given storage.Reader.
func (s Shards) eachIn(ctx context.Context, r *shard.Request, rows storage.Reader, ids []api.PointID, needed api.Selection,
	fn func(shard.Point) error) error {
	var read admission.Steps
	atOnce := lookedUpMax
	if keys := len(s.Collection.Keys); keys > 1 && len(ids) > 0 && ids[0].Partition() == 0 {
		atOnce = max(atOnce/keys, 1) // each key is asked for each id
	}
	for some := range slices.Chunk(ids, atOnce) {
		lookup, err := s.lookup(ctx, r, rows, some, needed)
		if err != nil {
			return err
		}
		for id := range s.Collection.Meanings(some) {
			if err := read.Next(ctx); err != nil {
				return err
			}
			p, ok, err := lookup(id)
			if err == nil && ok {
				err = fn(p)
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

func (s Shards) lookup(ctx context.Context, r *shard.Request, rows storage.Reader, ids []api.PointID,
	needed api.Selection) (shard.Lookup, error) {
	if only := s.only(); only != nil {
		return only.Lookup(ctx, r, rows, ids, needed)
	}
	of := s.Collection.ByShard(ids)
	lookups, err := Ask(s, func(i int, shard Shard) (shard.Lookup, error) {
		return shard.Lookup(ctx, r, rows, of[i], needed)
	})
	return func(id api.PointID) (shard.Point, bool, error) { return lookups[s.Collection.ShardIndex(id)](id) }, err
}

// scroll returns a page of the matching points, ordered by id.
func (s Shards) scroll(ctx context.Context, r *shard.Request, p api.ScrollRequest) (api.ScrollPage, error) {
	if only := s.only(); only != nil {
		return only.Scroll(ctx, r, p)
	}
	if len(s.Collection.Keys) > 1 && (r.Selection.Payload || r.Selection.Vectors) {
		return s.scrollByIDs(ctx, r, p)
	}
	var all api.ScrollPage
	pages, err := Ask(s, func(_ int, shard Shard) (api.ScrollPage, error) { return shard.Scroll(ctx, r, p) })
	if err != nil {
		return all, err
	}
	goOn := func(id api.PointID) {
		if all.Next == nil || id.Compare(*all.Next) < 0 {
			all.Next = &id
		}
	}
	for _, of := range pages {
		all.Points = append(all.Points, of.Points...)
		if of.Next != nil {
			goOn(*of.Next)
		}
	}
	slices.SortFunc(all.Points, byID)
	// all.Next is the first matching point that a shard did not return. Other shards may have
	// returned points after all.Next. Drop these points, because they belong to the next page.
	if all.Next != nil {
		all.Points = slices.DeleteFunc(all.Points, func(p api.Record) bool { return p.ID.Compare(*all.Next) >= 0 })
	}
	for end := p.Limit; end < len(all.Points); end++ { // equal ids of several keys stay together
		if next := all.Points[end].ID.InPartition(0); next != all.Points[end-1].ID.InPartition(0) {
			goOn(next)
			all.Points = all.Points[:end]
		}
	}
	return all, nil
}

// scrolledIDBytes is the memory for the ids that all shards offer for one page of scrollByIDs.
const scrolledIDBytes = 16 << 20

// scrollByIDs is scroll for very many shards. Each of them would otherwise read a whole page. So it
// merges only ids, and then reads the points.
func (s Shards) scrollByIDs(ctx context.Context, r *shard.Request, p api.ScrollRequest) (page api.ScrollPage, err error) {
	bare, listing := *r, p
	bare.Selection = schema.Selection{}
	if p.MaxBytes > 0 {
		listing.MaxBytes = scrolledIDBytes / s.Collection.Width()
	}
	listed, err := s.scroll(ctx, &bare, listing)
	if err != nil {
		return page, err
	}
	ids := make([]api.PointID, len(listed.Points))
	for i := range ids {
		ids[i] = listed.Points[i].ID
	}
	page.Next = listed.Next
	bytes, full := 0, errors.New("the page is full")
	err = s.Each(ctx, r, ids, r.Selection.Selection, func(of shard.Point) error {
		id := of.ID.InPartition(0)
		if p.MaxBytes > 0 && bytes >= p.MaxBytes && id != page.Points[len(page.Points)-1].ID.InPartition(0) {
			page.Next = &id
			return full
		}
		record, err := of.Selected(ctx, r)
		page.Points, bytes = append(page.Points, record), bytes+record.Bytes()
		return err
	})
	if errors.Is(err, full) {
		err = nil
	}
	return page, err
}

func byID(a, b api.Record) int { return a.ID.Compare(b.ID) }

// scrollOrdered returns at most the given number of matching points, ordered by their values and
// then by id. Unless among is nil, only the points with these ids match.
func (s Shards) scrollOrdered(ctx context.Context, r *shard.Request, among []api.PointID, o *schema.Order, limit int) ([]api.Record, error) {
	ids := s.Collection.ByShard(among)
	found, err := Ask(s, func(i int, shard Shard) ([]api.Record, error) {
		own := *r
		if among != nil {
			if len(ids[i]) == 0 {
				return nil, nil
			}
			own.Filter = r.Filter.Among(ids[i])
		}
		return shard.ScrollOrdered(ctx, &own, o, limit)
	})
	if err != nil || len(found) == 1 {
		return found[0], err
	}
	records := slices.Concat(found...)
	slices.SortFunc(records, o.CompareRecords)
	return records[:min(len(records), limit)], nil
}

// Count returns the number of matching points.
func (s Shards) Count(ctx context.Context, r *shard.Request) (sum int, err error) {
	counts, err := Ask(s, func(_ int, shard Shard) (int, error) { return shard.Count(ctx, r) })
	for _, n := range counts {
		sum += n
	}
	return sum, err
}

// AddInfo adds the numbers of all shards to info, and sets the worst status of all shards.
func (s Shards) AddInfo(ctx context.Context, info *api.CollectionInfo) error {
	r := s.Request(nil)
	infos, err := Ask(s, func(_ int, shard Shard) (api.CollectionInfo, error) { return shard.Info(ctx, r) })
	if err != nil {
		return err
	}
	info.Placement = s.Collection.Placement
	for i := range infos {
		of := &infos[i]
		info.Points += of.Points
		info.ShardPoints = append(info.ShardPoints, of.Points)
		if keys := s.Collection.Keys; keys != nil {
			info.ShardKeys = append(info.ShardKeys, keys[s.Collection.KeyAt(i)].Value)
		}
		info.IndexedVectors += of.IndexedVectors
		info.VectorBytes += of.VectorBytes
		info.PayloadBytes += of.PayloadBytes
		if e := of.Embedding; e != nil {
			info.Embedding = cmp.Or(info.Embedding, new(api.EmbeddingProgress))
			info.Embedding.Embedded += e.Embedded
			info.Embedding.Waiting += e.Waiting
		}
		if p := info.ModelChange; p != nil && s.Collection.Distributed {
			addProgress(p, of)
		}
		for _, w := range of.PendingWrites { // only the DB of a shard reports them here
			w.Shard = &i
			info.PendingWrites = append(info.PendingWrites, w)
		}
		if worse(of.Status, info.Status) {
			info.Status, info.Problem = of.Status, of.Problem
		}
		for name, field := range info.Fields {
			field.Points += of.Fields[name].Points
			info.Fields[name] = field
		}
	}
	info.IndexBytes = map[string]int64{}
	for _, spec := range s.Collection.Specs {
		if spec.Hidden {
			continue
		}
		if bytes, ok := indexBytes(infos, spec.Name); ok {
			info.IndexBytes[spec.Name] = bytes
		}
		if spec.Kind != api.DenseVector {
			continue
		}
		states := make([]api.RecallState, len(infos))
		for i := range infos {
			states[i] = infos[i].Recall[spec.Name]
		}
		if info.Recall == nil {
			info.Recall = map[string]api.RecallState{}
		}
		info.Recall[spec.Name] = recall.Merge(states)
	}
	return nil
}

// indexBytes returns the memory of the indexes of a vector name, if all shards know theirs.
func indexBytes(infos []api.CollectionInfo, name string) (sum int64, ok bool) {
	for i := range infos {
		bytes, ok := infos[i].IndexBytes[name]
		if !ok {
			return 0, false
		}
		sum += bytes
	}
	return sum, true
}

// addProgress adds the progress of a distributed shard to its collection's. The shard may not
// have begun the change yet, or may have ended it.
func addProgress(sum *api.ModelChangeProgress, shard *api.CollectionInfo) {
	switch p := shard.ModelChange; {
	case p != nil && p.Model == sum.Model:
		sum.Points, sum.Embedded = sum.Points+p.Points, sum.Embedded+p.Embedded
	case sum.Switched:
		sum.Points, sum.Embedded = sum.Points+shard.Points, sum.Embedded+shard.Points
	default:
		sum.Points += shard.Points
	}
}

// worse reports whether status a is more important to report than b: problems first, then waiting
// for memory, then waiting for other work.
func worse(a, b api.CollectionStatus) bool {
	order := []api.CollectionStatus{api.StatusGreen, api.StatusYellow, api.StatusGrey, api.StatusRed}
	return slices.Index(order, a) > slices.Index(order, b)
}

// ErrNotAll means that a shard does not score all its memories. The caller then scores the most
// similar memories of all shards instead.
var ErrNotAll = errors.New("only the most similar memories are scored")
