package query

import (
	"context"
	"encoding/binary"
	"errors"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/shard"
)

// A search can name a feature flag that chooses its settings; see api.SearchParams.Flag. So new
// settings can be tried with a part of a collection's searches. The flag's guards compare the
// results of its variants.

// Flags chooses settings for searches. Package flags implements it.
type Flags interface {
	// Tuning returns the settings for a search, and the name of the flag's variant that has these
	// settings. The result variant is "" if the flag does not exist or is disabled.
	Tuning(flag string, subject uint64) (t api.SearchTuning, variant string)
	// Has reports whether a flag exists.
	Has(flag string) bool
	// Enabled reports whether an optimization is on, and the variant of the flag that says so; "": no
	// flag says it.
	Enabled(flag, collection string, subject uint64) (on bool, variant string)
	// Watches reports whether an active guard of a flag has the given metric.
	Watches(flag, metric string) bool
	// Searched records the value of a metric for a search with a variant.
	Searched(flag, variant, metric string, value float64)
}

// Some metrics cost more than the search itself, so they are measured in the background, for one
// search at a time. A search is inspected in this way with the probability 1/inspectedEvery. It is
// also inspected if the previous inspection ended inspectionRest times its own duration ago. So
// guards get their outcomes from few searches too, for a twentieth of a core.
const (
	inspectedEvery = 100
	inspectionRest = 20
)

// trial measures a search for the flags that have a say in it.
type trial struct {
	reader *Reader
	col    *catalog.Collection
	begin  time.Time
	chosen []choice   // for the settings of the search
	asked  *api.Query // the query with its own settings; nil if it names no flag
}

type choice struct {
	flag, variant string
	using         string // the vectors that the search compares; not set for the server's own flags
}

// The method try changes the settings of a query and its prefetches to the ones that their flags
// choose.
func (rd *Reader) try(col *catalog.Collection, q *api.Query) trial {
	t := trial{reader: rd, col: col, begin: time.Now()}
	if rd.Flags != nil && hasFlag(q) {
		t.asked = new(*q)
		t.choose(q)
	}
	return t
}

// without returns the optimizations that the server's own flags switch off for a query. It also
// returns the variants of these flags, if the query is one that they can make slower or faster.
// For a distributed collection, the nodes that keep its shards decide.
func (rd *Reader) without(col *catalog.Collection, q *api.Query) (w shard.Without, chosen []choice) {
	if rd.Flags == nil || col.Distributed {
		return w, nil
	}
	for _, own := range []struct {
		flag    string
		off     *bool
		matters bool
	}{{api.FlagHotSet, &w.HotSet, true}, {api.FlagExactByCodes, &w.Proofs, q.Params.Exact}} {
		if !rd.Flags.Has(own.flag) {
			continue
		}
		on, variant := rd.Flags.Enabled(own.flag, col.Name, subjectOf(q))
		*own.off = !on
		if variant != "" && own.matters {
			chosen = append(chosen, choice{flag: own.flag, variant: variant})
		}
	}
	return w, chosen
}

func hasFlag(q *api.Query) bool {
	for i := range q.Prefetch {
		if hasFlag(&q.Prefetch[i]) {
			return true
		}
	}
	return q.Params.Flag != ""
}

func (t *trial) choose(q *api.Query) {
	flag := q.Params.Flag
	q.Params.Flag = ""
	if flag != "" {
		tuning, variant := t.reader.Flags.Tuning(flag, subjectOf(q))
		if tuning.HNSWEf >= 1 && tuning.HNSWEf <= api.MaxEf {
			q.Params.HNSWEf = tuning.HNSWEf
		}
		if tuning.Using != nil && q.Text == nil {
			if _, err := t.col.Spec(*tuning.Using); err == nil {
				q.Using = *tuning.Using
			}
		}
		if variant != "" {
			t.chosen = append(t.chosen, choice{flag, variant, q.Using})
		}
	}
	if len(q.Prefetch) == 0 {
		return
	}
	q.Prefetch = slices.Clone(q.Prefetch) // do not modify the caller's query
	for i := range q.Prefetch {
		t.choose(&q.Prefetch[i])
	}
}

// subjectOf returns a hash of the example that a query searches for. The hash is the same for all
// pages of a search, so they all get the same settings.
func subjectOf(q *api.Query) uint64 {
	if q.Nearest == nil {
		return 0
	}
	if q.Nearest.ID != nil {
		return xxh3.HashString(q.Nearest.ID.String())
	}
	h := xxh3.New()
	v := &q.Nearest.Vector
	if v.Text != nil {
		_, _ = h.WriteString(v.Text.Text) // hashing never fails
	}
	var b [4]byte
	for _, x := range v.Values {
		binary.LittleEndian.PutUint32(b[:], math.Float32bits(x))
		_, _ = h.Write(b[:])
	}
	return h.Sum64()
}

// This function returns a copy of q that compares all vectors. It returns nil if q has options that
// prevent a comparison between its results and those of the copy. The copy shares no memory with q,
// because the caller may reuse that memory.
func exactly(q *api.Query) *api.Query {
	if q.Nearest == nil || q.MMR != nil || q.Filter != nil || q.Offset > 0 || q.ScoreThreshold != nil || q.Lookup != nil ||
		len(q.Prefetch) > 0 || q.Shard != nil || q.Params.IDF != nil {
		return nil
	}
	example := api.Example{Vector: q.Nearest.Vector.Clone()}
	if q.Nearest.ID != nil {
		example.ID = new(*q.Nearest.ID)
	}
	if text := example.Vector.Text; text != nil {
		example.Vector.Text = &api.Document{Text: strings.Clone(text.Text), Model: strings.Clone(text.Model),
			Options: slices.Clone(text.Options)}
	}
	return &api.Query{Nearest: &example, Using: strings.Clone(q.Using), Limit: q.Limit, Params: api.SearchParams{Exact: true}}
}

// done records the metrics of a search that has succeeded. The last parameter is the number of
// searches in the same batch.
func (t *trial) done(s *Search, hits []api.Hit, searches int) {
	seconds := time.Since(t.begin).Seconds() / float64(searches)
	t.record(t.chosen, api.MetricSearchSeconds, seconds)
	t.record(s.own, api.MetricSearchSeconds, seconds)
	t.ended(nil)
	t.inspect(hits)
}

// failed records the metrics of a search that has failed, and so has missed all points.
func (t *trial) failed(err error) {
	if t.ended(err) {
		t.inspect(nil)
	}
}

// ended records whether a search has failed. It ignores errors for which the settings cannot be the
// reason, and then returns false.
func (t *trial) ended(err error) (recorded bool) {
	switch {
	case err == nil:
		t.record(t.chosen, api.MetricSearchFailures, 0)
	case errors.Is(err, context.Canceled), api.KindOf(err) == api.KindOverloaded,
		api.CodeOf(err) == api.CodeShardReplaced:
		return false
	default:
		t.record(t.chosen, api.MetricSearchFailures, 1)
	}
	return true
}

func (t *trial) record(chosen []choice, metric string, value float64) {
	for _, c := range chosen {
		t.reader.Flags.Searched(c.flag, c.variant, metric, value)
	}
}

// inspect measures the expensive metrics of a search, if guards need them and it is the search's
// turn.
func (t *trial) inspect(hits []api.Hit) {
	if len(t.chosen) == 0 {
		return
	}
	rd, col := t.reader, t.col
	if rested := rd.rested.Load(); rested != nil && time.Now().Before(*rested) && rand.IntN(inspectedEvery) != 0 {
		return
	}
	var exact *api.Query
	if rd.Flags.Watches(t.chosen[0].flag, api.MetricSearchMisses) {
		exact = exactly(t.asked) // without prefetches, there is only one choice
	}
	watched := func(c choice) bool { return rd.Flags.Watches(c.flag, api.MetricSearchMemory) }
	memory := slices.ContainsFunc(t.chosen, watched)
	if exact == nil && !memory || !rd.inspecting.CompareAndSwap(false, true) {
		return
	}
	chosen := make([]choice, len(t.chosen)) // the caller may reuse the memory of the query
	for i, c := range t.chosen {
		chosen[i] = choice{strings.Clone(c.flag), c.variant, strings.Clone(c.using)}
	}
	found := IdsIn([][]api.Hit{hits})
	rd.Background(func(ctx context.Context) {
		defer rd.inspecting.Store(false)
		begin := time.Now()
		if exact != nil {
			rd.measureMisses(ctx, col, chosen[0], exact, found)
		}
		if memory {
			rd.measureMemory(ctx, col, chosen)
		}
		rd.rested.Store(new(time.Now().Add(inspectionRest * time.Since(begin))))
	})
}

// measureMisses records the share of an exact search's hits that are not among the sorted ids.
func (rd *Reader) measureMisses(ctx context.Context, col *catalog.Collection, c choice, exact *api.Query,
	found []api.PointID) {
	nearest, err := rd.searchIn(ctx, col, exact)
	if err != nil || len(nearest) == 0 {
		return // the query is wrong with its own settings too, there is nothing to find, or the server is busy
	}
	missed := 0
	for i := range nearest {
		if _, ok := slices.BinarySearchFunc(found, nearest[i].ID, api.PointID.Compare); !ok {
			missed++
		}
	}
	rd.Flags.Searched(c.flag, c.variant, api.MetricSearchMisses, float64(missed)/float64(len(nearest)))
}

// measureMemory records the memory of the indexes that a search has used. It divides by the number
// of points, so that a collection that grows does not look worse.
func (rd *Reader) measureMemory(ctx context.Context, col *catalog.Collection, chosen []choice) {
	var info api.CollectionInfo
	if err := rd.Of(col).AddInfo(ctx, &info); err != nil || info.Points == 0 {
		return
	}
	for _, c := range chosen {
		if bytes, ok := info.IndexBytes[c.using]; ok {
			rd.Flags.Searched(c.flag, c.variant, api.MetricSearchMemory, float64(bytes)/float64(info.Points))
		}
	}
}
