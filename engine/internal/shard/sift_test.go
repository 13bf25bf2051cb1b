package shard

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/payloadindex"
	"github.com/vectord/vectord/engine/internal/schema"
)

// newIndexedLine returns a shard with a graph of the points 0 to n-1 on a line. The payloads have
// the id as "n", and its last digit as "digit". Only the latter has a payload index.
func newIndexedLine(t testing.TB, n int) *bench {
	config := api.DefaultCollectionConfig(1, api.Euclid)
	config.HNSW.M, config.HNSW.EfConstruct, config.Optimizer.IndexingThreshold = 4, 16, 1
	b := newBench(t, config, payloadindex.Meta{Name: "digit", Schema: api.FieldSchema{Type: api.FieldInteger}})
	op := onLine(0, uint64(n), 0)
	for id := range op.Points {
		op.Points[id].Payload = fmt.Appendf(nil, `{"n":%d,"digit":%d}`, id, id%10)
	}
	rand.New(rand.NewPCG(1, 0)).Shuffle(n, reflect.Swapper(op.Points))
	b.write(op)
	b.shard.Indexes()[0].Settle()
	return b
}

func (b *bench) filter(format string, args ...any) *schema.Filter {
	b.t.Helper()
	parsed, err := api.ParseFilter(fmt.Appendf(nil, format, args...))
	if err != nil {
		b.t.Fatal(err)
	}
	m, err := b.schema.CompileFilter(parsed)
	if err != nil {
		b.t.Fatal(err)
	}
	return m
}

// evaluated reports whether the shard has evaluated a filter for all points.
func (b *bench) evaluated(m *schema.Filter) bool {
	b.t.Helper()
	key, err := cacheKey(m)
	if err != nil {
		b.t.Fatal(err)
	}
	_, _, ok := b.shard.filters.Get(key)
	return ok
}

// nearest returns the ids of the hits of a search.
func (b *bench) nearest(s *Search) (ids []uint64) {
	b.t.Helper()
	hits, err := b.shard.Search(context.Background(), s)
	if err != nil {
		b.t.Fatal(err)
	}
	for _, hit := range hits {
		ids = append(ids, hit.ID.Number())
	}
	return ids
}

func TestSifting(t *testing.T) {
	t.Parallel()
	const points = 20_000
	b := newIndexedLine(t, points)
	search := func(filter string) *Search {
		s := b.search([]float32{0})
		s.Wanted, s.Filter = 3, b.filter("%s", filter)
		return s
	}

	t.Run("only if enough candidates pass", func(t *testing.T) {
		f := func(s *Search, sifted bool, want ...uint64) {
			t.Helper()
			if got := b.nearest(s); !slices.Equal(got, want) || b.evaluated(s.Filter) == sifted {
				t.Errorf("found %v, evaluated: %v; want %v, %v", got, b.evaluated(s.Filter), want, !sifted)
			}
		}
		f(search(`{"must":{"key":"n","range":{"gte":1}}}`), true, 1, 2, 3)
		f(search(`{"must":{"key":"n","range":{"gte":15}}}`), true, 15, 16, 17) // in the second round
		f(search(`{"must":{"key":"n","range":{"gte":5000}}}`), false, 5000, 5001, 5002)
		f(search(`{"must":{"key":"n","match":{"any":[0,9000]}}}`), false, 0, 9000)
		f(search(`{"must":[{"key":"n","range":{"gt":7}},{"key":"digit","match":{"value":7}}]}`), true, 17, 27, 37)
		f(search(`{"should":[{"key":"n","range":{"gt":3}},{"key":"digit","match":{"value":1}}]}`), true, 1, 4, 5)
		f(search(`{"must_not":[{"key":"n","match":{"value":1}},{"has_id":[0,3]}]}`), true, 2, 4, 5)

		s := search(`{"must":{"key":"n","range":{"gte":2}}}`)
		s.Exclude = map[api.PointID]struct{}{api.NumberID(3): {}}
		f(s, true, 2, 4, 5)
		s = search(`{"must":{"key":"n","range":{"gte":3}}}`)
		s.Query.ScoreThreshold = new(float32(4.5))
		f(s, true, 3, 4)
	})

	t.Run("until the filter is worth its evaluation", func(t *testing.T) {
		s := search(`{"must":{"key":"n","range":{"gt":1}}}`)
		for i := 0; !b.evaluated(s.Filter); i++ {
			if got := b.nearest(s); !slices.Equal(got, []uint64{2, 3, 4}) || i > points/payloadindex.ReadCost {
				t.Fatalf("search %d found %v", i, got)
			}
		}
		for id := range 100 {
			b.nearest(search(fmt.Sprintf(`{"must_not":{"has_id":[%d]}}`, id)))
		}
		if !b.evaluated(s.Filter) {
			t.Error("filters that read no payloads have evicted it")
		}
	})

	// One write makes point 0 fail the filter and point 1 pass it. A search must not see only the
	// first half of that, whether the write comes before its walk or after it.
	t.Run("during a write", func(t *testing.T) {
		swap := func(passes, fails uint64) {
			set := func(id uint64, payload string) api.Operation {
				return api.Operation{Kind: api.OpSetPayload, IDs: []api.PointID{api.NumberID(id)}, Payload: []byte(payload)}
			}
			b.write(set(passes, `{"n":1,"digit":1}`), set(fails, `{"n":-1,"digit":0}`))
		}
		for _, filter := range []string{
			`{"must":{"key":"n","range":{"gte":0}}}`,
			`{"must":[{"key":"n","range":{"gte":0}},{"key":"digit","range":{"gt":0}}]}`,
		} {
			for _, compared := range []bool{false, true} {
				swap(0, 1)
				s := search(filter)
				s.tests = 10
				a, err := s.begin(t.Context(), b.shard, false)
				if err != nil || a.doubt == nil {
					t.Fatalf("%s is not sifted: %v", filter, err)
				}
				if !compared {
					swap(1, 0)
				}
				if err := a.complete(t.Context()); err != nil {
					t.Fatal(err)
				}
				if compared {
					swap(1, 0)
				}
				if err := a.sift(t.Context()); !errors.Is(err, errChanged) && (err != nil || a.candidates[0].held.id().Number() > 1) {
					t.Errorf("%s: the candidates are %v: %v", filter, a.candidates, err)
				}
				a.release()
			}
		}
	})
}

// TestIDsAndVectorsNeedNoPayloads compares the bounds of filters with a scan, while points come,
// go and lose their vectors.
func TestIDsAndVectorsNeedNoPayloads(t *testing.T) {
	t.Parallel()
	const points = 2000
	b, rng := newIndexedLine(t, points), rand.New(rand.NewPCG(1, 0))
	ids := func(n int) (list []api.PointID, text string) {
		for range n {
			list = append(list, api.NumberID(rng.Uint64N(points+100)))
			text += "," + list[len(list)-1].String()
		}
		return list, "[" + text[1:] + "]"
	}
	for range 3 {
		_, few := ids(3)
		_, many := ids(500)
		for _, m := range []*schema.Filter{
			b.filter(`{"must_not":{"has_id":%s}}`, few),
			b.filter(`{"must_not":{"has_id":%s}}`, many),
			b.filter(`{"must":{"has_id":%s},"must_not":{"has_vector":""}}`, many),
			b.filter(`{"should":[{"has_id":%s},{"has_vector":"unknown"}]}`, few),
			b.filter(`{"must":[{"slice":{"total":3,"index":1}},{"key":"digit","match":{"value":4}}]}`),
			b.filter(`{"must_not":{"must":{"has_vector":""},"must_not":{"has_id":%s}}}`, many),
		} {
			bounds, err := b.shard.bounds(m.Question(), false)
			if err != nil || bounds.Unsure() > 0 {
				t.Fatalf("%d payloads must be read: %v", bounds.Unsure(), err)
			}
			got, err := b.shard.matches(t.Context(), m, false)
			want, scanErr := b.shard.evaluate(t.Context(), m, 0)
			if err != nil || scanErr != nil {
				t.Fatal(err, scanErr)
			}
			slots := want.AsFilter().AppendSlots(nil)
			if !slices.Equal(bounds.Sure.ToArray(), slots) || !slices.Equal(got.AsFilter().AppendSlots(nil), slots) {
				t.Errorf("%d slots are sure and %d match, want %d", bounds.Possible(), got.Count, want.Count)
			}
		}
		b.write(onLine(0, points+100, rng.Float32()))
		stripped, _ := ids(200)
		deleted, _ := ids(200)
		b.write(api.Operation{Kind: api.OpDeleteVectors, IDs: stripped, Keys: []string{""}},
			api.Operation{Kind: api.OpDelete, IDs: deleted})
	}
}
