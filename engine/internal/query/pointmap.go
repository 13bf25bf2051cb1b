package query

import (
	"cmp"
	"context"
	"errors"
	"runtime"
	"slices"
	"sync/atomic"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/payloadindex"
	"github.com/vectord/vectord/engine/internal/projection"
	"github.com/vectord/vectord/engine/internal/shard"
	"github.com/vectord/vectord/engine/internal/vectorindex"
	"github.com/vectord/vectord/internal/admission"
	"github.com/vectord/vectord/internal/payload"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/service"
)

// Map places points in a plane. The same points always get the same map.
//
// If more points match than the request wants, the map has a sample of them: those whose ids have
// the lowest hashes. So the sample hardly changes when points are added.
func (rd *Reader) Map(ctx context.Context, name string, m api.MapRequest) (api.PointMap, error) {
	col, err := rd.Readable(ctx, name, nil, filterCost(m.Filter))
	if err != nil {
		return api.PointMap{}, err
	}
	spec, by, err := checkMap(col, &m)
	if err != nil {
		return api.PointMap{}, err
	}
	filter, err := col.CompileFilter(m.Filter)
	if err != nil {
		return api.PointMap{}, err
	}
	ctx = admission.OneRequest(ctx) // it computes in two steps
	of := rd.Of(col)
	r := of.Request(filter)
	total, ids, err := of.sampleIDs(ctx, r, m.Limit)
	if err != nil {
		return api.PointMap{}, err
	}
	found, err := of.mapped(ctx, r, ids, spec, by)
	if err != nil {
		return api.PointMap{}, err
	}
	ctx, leave, err := rd.Gate.Enter(ctx, admission.Heavy) // also for a distributed collection, because this node computes the map
	if err != nil {
		return api.PointMap{}, err
	}
	defer leave()
	places, err := projection.Of(ctx, found.vectors, found.dim)
	if err != nil {
		return api.PointMap{}, err
	}
	out := api.PointMap{Total: total, IDs: found.ids, X: make([]float32, len(places)), Y: make([]float32, len(places))}
	for i, p := range places {
		out.X[i], out.Y[i] = p.X, p.Y
	}
	if by != nil {
		out.Groups, out.Values = grouped(found.values)
	}
	return out, nil
}

// checkMap returns the vectors that a map compares, and the path of its groups if it has any.
func checkMap(col *catalog.Collection, m *api.MapRequest) (spec *vectorindex.Spec, by payload.Path, err error) {
	if err := m.Check(); err != nil {
		return nil, nil, err
	}
	if err := cmp.Or(col.Strict().Limit(m.Limit), col.Strict().ReadFilter(m.Filter)); err != nil {
		return nil, nil, err
	}
	if spec, err = col.Spec(m.Using); err != nil {
		return nil, nil, err
	}
	if spec.Kind != api.DenseVector {
		return nil, nil, api.Errorf(api.KindUnsupported, "using: a map needs dense vectors, and %q has a %s", m.Using, spec.Kind)
	}
	if m.GroupBy != "" {
		by, err = payload.ParsePath(m.GroupBy)
	}
	return spec, by, err
}

// sampleIDs returns the number of matching points, and the ids of at most limit of them in
// ascending order.
func (s Shards) sampleIDs(ctx context.Context, r *shard.Request, limit int) (total int, ids []api.PointID, err error) {
	ctx, leave, err := s.reader.enter(ctx, s.Collection, admission.Light)
	if err != nil {
		return 0, nil, err
	}
	defer leave()
	if total, err = s.Count(ctx, r); err != nil {
		return 0, nil, err
	}
	part := api.Slice{Total: uint32(max(total/limit, 1))} // has at least about limit points
	found, err := Ask(s, func(_ int, shard Shard) ([]api.PointID, error) { return shard.Slice(ctx, r, part) })
	if err != nil {
		return 0, nil, err
	}
	ids = slices.Concat(found...)
	if len(ids) > limit {
		slices.SortFunc(ids, func(a, b api.PointID) int { return cmp.Or(cmp.Compare(a.Hash(), b.Hash()), a.Compare(b)) })
		ids = ids[:limit]
	}
	slices.SortFunc(ids, api.PointID.Compare)
	return total, ids, nil
}

// mappedPoints are the points of a map.
type mappedPoints struct {
	ids     []api.PointID
	vectors []float32 // of all points, one after the other
	dim     int
	values  []api.Scalar // by which the points are grouped; Kind is 0 if a point has none

	texts map[string]string // the distinct texts in values, so that equal ones share their memory
}

const (
	// mapDimension is the maximum number of components that a map compares. Longer vectors are
	// shortened, so that a map takes little memory.
	mapDimension = 512
	// mapBatch is how many points are read at once.
	mapBatch = 1_000
	// mapPointBytes is roughly the memory that a map needs for a point, without its vector.
	mapPointBytes = 400
)

// mapped reads the points of a map. It skips points that do not exist any more, or have no vector.
func (s Shards) mapped(ctx context.Context, r *shard.Request, ids []api.PointID, spec *vectorindex.Spec,
	by payload.Path) (*mappedPoints, error) {
	dim := min(spec.Dim, mapDimension)
	if err := reqctx.ReserveWork(ctx, len(ids)*(4*dim+mapPointBytes)); err != nil {
		return nil, err
	}
	ctx, leave, err := s.reader.enter(ctx, s.Collection, admission.Heavy)
	if err != nil {
		return nil, err
	}
	defer leave()
	needed := api.Selection{Vectors: true, VectorNames: []string{spec.Name}}
	if by != nil {
		needed.Payload, needed.Include = true, []string{by.String()}
	}
	all := &mappedPoints{dim: dim, vectors: make([]float32, 0, len(ids)*dim)}
	batches := slices.Collect(slices.Chunk(ids, mapBatch))
	parts, errs := make([]mappedPoints, len(batches)), make([]error, len(batches))
	var taken atomic.Int64
	read := func() {
		for at := int(taken.Add(1)) - 1; at < len(batches); at = int(taken.Add(1)) - 1 {
			part := &parts[at]
			start := at * mapBatch * dim // each part fills its own range of all.vectors
			*part = mappedPoints{dim: dim, vectors: all.vectors[start : start : start+len(batches[at])*dim],
				texts: map[string]string{}}
			errs[at] = s.Each(ctx, r, batches[at], needed, func(p shard.Point) error { return part.add(ctx, &p, spec, by) })
			if errs[at] != nil {
				return
			}
		}
	}
	var readers service.WaitGroup
	for range min(runtime.GOMAXPROCS(0), len(batches)) {
		readers.Go(read)
	}
	readers.Wait()
	for i := range parts {
		all.ids = append(all.ids, parts[i].ids...)
		all.vectors = append(all.vectors, parts[i].vectors...) // closes the gaps of skipped points
		all.values = append(all.values, parts[i].values...)
	}
	return all, errors.Join(errs...)
}

func (m *mappedPoints) add(ctx context.Context, p *shard.Point, spec *vectorindex.Spec, by payload.Path) error {
	v, ok, err := p.Vector(spec)
	if err != nil || !ok {
		return err
	}
	if spec.Distance == api.Dot || spec.Distance == api.Cosine { // only the direction matters
		v.Values = slices.Clone(v.Values)
		api.Normalize(v.Values)
	}
	m.ids = append(m.ids, p.ID.InPartition(0))
	m.vectors = appendShort(m.vectors, v.Values, m.dim)
	if by == nil {
		return nil
	}
	value, err := scalarAt(p.Payload, by)
	if shared, ok := m.texts[value.String]; ok {
		value.String = shared
	} else if err == nil {
		m.texts[value.String] = value.String
		err = reqctx.ReserveWork(ctx, len(value.String))
	}
	m.values = append(m.values, value)
	return err
}

// appendShort appends a vector with dim components. If the given vector has more, each component of
// the result is the sum of some of them with random signs, which hardly changes the distances
// between vectors (Weinberger et al., "Feature hashing for large scale multitask learning", 2009).
func appendShort(dst, v []float32, dim int) []float32 {
	if len(v) <= dim {
		return append(dst, v...)
	}
	start := len(dst)
	dst = append(dst, v[:dim]...)
	short := dst[start:]
	for i, x := range v[dim:] {
		if api.NumberID(uint64(i)).Hash()&1 == 0 {
			x = -x
		}
		short[i%dim] += x
	}
	return dst
}

// scalarAt returns the first text, integer or bool at a payload path.
func scalarAt(object []byte, at payload.Path) (found api.Scalar, err error) {
	d, err := payload.Parse(object)
	if err != nil {
		return found, err
	}
	defer d.Close()
	at.Each(d.Root, func(v payload.Value, _ bool) {
		if found.Kind != 0 {
			return
		}
		if text, ok := v.Text(); ok {
			found = api.Scalar{Kind: api.ScalarString, String: string(text)}
		} else if n, ok := v.Int(); ok {
			found = api.Scalar{Kind: api.ScalarInt, Int: n}
		} else if b, ok := v.Bool(); ok {
			found = api.Scalar{Kind: api.ScalarBool, Bool: b}
		}
	})
	return found, nil
}

// grouped returns the most frequent values, and for each point the index of its value or -1.
func grouped(values []api.Scalar) (groups []int, hits []api.FacetHit) {
	counts := map[api.Scalar]int{}
	for _, v := range values {
		if v.Kind != 0 {
			counts[v]++
		}
	}
	hits = make([]api.FacetHit, 0, len(counts))
	for v, n := range counts {
		hits = append(hits, api.FacetHit{Value: v, Count: n})
	}
	slices.SortFunc(hits, payloadindex.MostFirst)
	hits = hits[:min(len(hits), api.MaxMapGroups)]
	places := map[api.Scalar]int{}
	for i := range hits {
		places[hits[i].Value] = i
	}
	groups = make([]int, len(values))
	for i, v := range values {
		groups[i] = -1
		if at, ok := places[v]; ok {
			groups[i] = at
		}
	}
	return groups, hits
}
