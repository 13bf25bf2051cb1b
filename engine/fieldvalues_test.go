package engine

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/payloadindex"
	"github.com/vectord/vectord/index"
)

// TestValuesOfFields compares the values and the order that indexes return with those in the
// payloads.
func TestValuesOfFields(t *testing.T) {
	seed := rand.Uint64()
	rng := rand.New(rand.NewPCG(seed, 1))
	b := newFieldBench(t, 1)
	defer b.stop()
	type point struct {
		words  []string
		number float64
		when   api.Datetime
	}
	long := strings.Repeat("long ", 60)
	words := []string{"a", "b", "", "c\x00", long + "1", long + "2", "00000000-0000-0000-0000-000000000001"}
	points := map[api.PointID]point{}
	op := api.Operation{Kind: api.OpUpsert}
	for i := range uint64(300) {
		p := point{number: float64(rng.IntN(40)-20) / 2, when: api.Datetime(rng.IntN(1000)) * 1_000_000}
		for _, w := range rng.Perm(len(words))[:rng.IntN(3)] {
			p.words = append(p.words, words[w])
		}
		points[api.NumberID(i)] = p
		var texts []string
		for _, w := range p.words {
			texts = append(texts, `"`+strings.ReplaceAll(w, "\x00", `\u0000`)+`"`)
		}
		op.Points = append(op.Points, api.Point{ID: api.NumberID(i), Vectors: api.Unnamed([]float32{1, 2}),
			Payload: fmt.Appendf(nil, `{"w":[%s],"n":%v,"d":"%s","f":%v}`, strings.Join(texts, ","),
				p.number, p.when, i%2 == 0)})
	}
	b.write(op)
	for name, of := range map[string]api.FieldType{"w": api.FieldUUID, "n": api.FieldFloat, "d": api.FieldDatetime, "f": api.FieldBool} {
		b.index(name, api.FieldSchema{Type: of}, true)
	}
	c := b.collection()
	s := c.Shards[0]
	read := func(slot uint32) ([]byte, error) {
		at, _, err := b.store.Slot(s.ID, slot)
		if err != nil {
			return nil, err
		}
		row, _, err := b.store.Point(s.ID, at.ID)
		return row.Payload, err
	}
	for _, text := range []string{"{}", `{"must":{"key":"n","range":{"gt":0}}}`} {
		filter, err := api.ParseFilter([]byte(text))
		if err != nil {
			t.Fatal(err)
		}
		m, err := c.CompileFilter(filter)
		if err != nil {
			t.Fatal(err)
		}
		var found *payloadindex.Matches
		if m != nil {
			var slots index.Bitset
			for id := range points {
				row, _, err := b.store.Point(s.ID, id)
				if err != nil {
					t.Fatal(err)
				}
				if holds, err := m.Matches(id, row); err != nil {
					t.Fatal(err)
				} else if holds {
					slots = slots.Set(row.Slot)
				}
			}
			found = payloadindex.MatchesOf(slots, 0)
		}
		inFilter := func(p point) bool { return filter == nil || p.number > 0 }

		want := map[string]int{}
		for _, p := range points {
			for _, w := range p.words {
				if inFilter(p) {
					want[w]++
				}
			}
		}
		grant := func(int) error { return nil }
		counts, err := s.Fields.Counts(c.Fields.ByName("w"), found.AsFilter(), api.MaxLimit, grant, read)
		if err != nil {
			t.Fatal(err)
		}
		if !slices.IsSortedFunc(counts, payloadindex.MostFirst) || len(counts) != len(want) {
			t.Errorf("seed %d, %s: values %v, want %v in order", seed, text, counts, want)
		}
		for _, v := range counts {
			if want[v.Value.String] != v.Count {
				t.Errorf("seed %d, %s: %q is had by %d points, want %d", seed, text, v.Value.String,
					v.Count, want[v.Value.String])
			}
		}
		for most := 1; most < len(counts); most++ {
			first, err := s.Fields.Counts(c.Fields.ByName("w"), found.AsFilter(), most, grant, read)
			if err != nil || !slices.Equal(first, counts[:most]) {
				t.Errorf("seed %d, %s: the first values are %v, want %v; %v", seed, text, first, counts[:most], err)
			}
		}
		if bools, err := s.Fields.Counts(c.Fields.ByName("f"), found.AsFilter(), 3, grant, read); err != nil ||
			len(bools) != 2 || bools[0].Value.Bool == bools[1].Value.Bool {
			t.Errorf("bools %v %v", bools, err)
		}

		for _, descending := range []bool{false, true} {
			for _, from := range []*api.Number{nil, new(api.FloatNumber(2.5)), new(api.IntNumber(-3)), new(api.IntNumber(500_000_000))} {
				for name, value := range map[string]func(p point) api.Number{
					"n": func(p point) api.Number { return api.FloatNumber(p.number) },
					"d": func(p point) api.Number { return api.IntNumber(int64(p.when)) },
				} {
					var want []payloadindex.Ordered
					for id, p := range points {
						row, _, err := b.store.Point(s.ID, id)
						if err != nil {
							t.Fatal(err)
						}
						v := value(p)
						if inFilter(p) && (from == nil || v == *from || (v.Compare(*from) > 0) == !descending) {
							want = append(want, payloadindex.Ordered{Slot: row.Slot, Value: v})
						}
					}
					order := func(a, b payloadindex.Ordered) int {
						c := a.Value.Compare(b.Value)
						if descending {
							c = -c
						}
						return c
					}
					slices.SortFunc(want, order)
					got, err := s.Fields.InOrder(c.Fields.ByName(name), found.AsFilter(), descending, from, 20)
					if err != nil {
						t.Fatal(err)
					}
					if len(got) < min(20, len(want)) || !slices.IsSortedFunc(got, order) {
						t.Fatalf("seed %d: %s from %v, descending %v: %v, want %v", seed, name,
							from, descending, got, want)
					}
					bySlot := func(a, b payloadindex.Ordered) int { return cmp.Compare(a.Slot, b.Slot) }
					want = want[:len(got)] // got contains all points with its last value
					slices.SortFunc(got, bySlot)
					slices.SortFunc(want, bySlot)
					if !slices.Equal(got, want) {
						t.Fatalf("seed %d: %s from %v, descending %v: %v, want %v", seed, name,
							from, descending, got, want)
					}
				}
			}
		}
	}
	if _, err := s.Fields.InOrder(c.Fields.ByName("w"), nil, false, nil, 10); api.KindOf(err) != api.KindInvalid {
		t.Errorf("order by words: %v", err)
	}
}
