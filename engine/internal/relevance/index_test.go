package relevance

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/zeebo/xxh3"
	"pgregory.net/rapid"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/index"
)

func put(x *Index, slot uint32, payload map[string]any) {
	object, _ := json.Marshal(payload)
	x.Update(slot, Point{ID: api.NumberID(uint64(slot)), Payload: object, Stamp: xxh3.Hash(object) | 1})
}

func proceed() error { return nil }

// saved returns the file of an index.
func saved(t rapid.TB, x *Index) []byte {
	snapshot, err := x.Snapshot(proceed)
	if err != nil {
		t.Fatal(err)
	}

	var file bytes.Buffer
	if err := snapshot.Save(&file, Origin{Shard: 7, Through: 9}); err != nil {
		t.Fatal(err)
	}
	return file.Bytes()
}

// reloaded returns a copy of an index that has been in a file.
func reloaded(t rapid.TB, x *Index) *Index {
	loaded, origin, err := Load(saved(t, x))
	if err != nil || origin != (Origin{Shard: 7, Through: 9}) {
		t.Fatalf("got %+v and %v, want shard 7 through 9", origin, err)
	}
	return loaded
}

func probeOf(x *Index, question string, scope ...uint32) *Probe {
	p := &Probe{Index: x, Scope: &index.Filter{Count: len(scope)}, Vector: []float32{1, 0}, Distance: index.DistanceFunc(api.Dot),
		Round: Round{Question: NewQuestion(question, utc(wednesday), "m", Scale{Same: -1}), Wanted: 100}}
	for _, slot := range scope {
		p.Scope.Slots = p.Scope.Slots.Set(slot)
	}
	return p
}

// TestIndexLikeMap compares the counts, candidates and neighbors of an index with a plain map,
// while texts are written, replaced and deleted, and the index is merged, saved and loaded.
func TestIndexLikeMap(t *testing.T) {
	vocabulary := []string{"red", "green", "blue", "7"}
	type text struct {
		words   []string
		session string
	}
	rapid.Check(t, func(t *rapid.T) {
		x := new(Index)
		texts := map[uint32]text{}
		for range rapid.IntRange(1, 60).Draw(t, "writes") {
			switch rapid.IntRange(0, 9).Draw(t, "maintenance") {
			case 0:
				_ = x.Merge(proceed)
			case 1:
				_ = x.Merge(func() error { return context.Canceled })
			case 2:
				x = reloaded(t, x)
			}

			slot := rapid.Uint32Range(0, 11).Draw(t, "slot")
			if rapid.IntRange(0, 3).Draw(t, "delete") == 0 {
				delete(texts, slot)
				put(x, slot, map[string]any{"text": "red, but no memory"})
				continue
			}
			texts[slot] = text{rapid.SliceOf(rapid.SampledFrom(vocabulary)).Draw(t, "words"), rapid.SampledFrom([]string{"", "a", "b"}).Draw(t, "session")}
			filler := strings.Repeat(" so", rapid.SampledFrom([]int{0, 500}).Draw(t, "filler"))
			put(x, slot, map[string]any{"kind": "semantic", "text": strings.Join(texts[slot].words, filler+" "),
				"scope": map[string]string{"session_id": texts[slot].session}})
		}
		scope := rapid.SliceOfDistinct(rapid.Uint32Range(0, 13), rapid.ID).Draw(t, "scope")
		slices.Sort(scope)
		having := func(keep func(uint32) bool) []uint32 {
			return slices.DeleteFunc(slices.Clone(scope), func(slot uint32) bool { return !keep(slot) })
		}
		same := func(what string, got, want []uint32) {
			slices.Sort(got)
			if !slices.Equal(got, want) {
				t.Fatalf("%s: got %v, want %v", what, got, want)
			}
		}
		for _, word := range vocabulary {
			want := having(func(slot uint32) bool { return slices.Contains(texts[slot].words, word) })
			got, counts := probeOf(x, word, scope...).Candidates()
			same(word, got, want)
			if counts.Having[0] != len(want) {
				t.Fatalf("%s: counts %+v of %v", word, counts, want)
			}
		}
		for center, of := range texts {
			if of.session == "" {
				continue
			}
			before := having(func(slot uint32) bool { return slot < center && texts[slot].session == of.session })
			after := having(func(slot uint32) bool { return slot > center && texts[slot].session == of.session })
			p := probeOf(x, "", scope...)
			p.Around = []Turn{x.entry(center).turn}
			same(fmt.Sprint("around ", center), p.Neighbors(), slices.Concat(before[max(len(before)-reach, 0):], after[:min(len(after), reach)]))
		}
		for slot := range texts {
			x.Update(slot, Point{})
		}
		_ = x.Merge(proceed)
		if segments, _ := x.postingBytes(); segments != 0 || x.held != 0 || len(x.sessions) != 0 || !x.long.IsEmpty() {
			t.Fatalf("an empty index has %d bytes of postings, and %d others", segments, x.held)
		}
	})
}

func TestWords(t *testing.T) {
	f := func(question, text string, want int) {
		t.Helper()
		q := NewQuestion(question, utc(0), "", Scale{})
		got := 0
		for set := q.among(wordsOf(text)); set != 0; set &= set - 1 {
			got++
		}
		if got != want {
			t.Errorf("%q has %d words of %q, want %d", text, got, question, want)
		}
	}
	f("Who painted Ada's doors?", "ADA is painting the door", 3)
	f("What is it about?", "what is it about", 0)
	f("ticket OPS-4711", "Ticket OPS-4712", 2)
	f("soup yesterday", "I had soup yesterday", 1)
	f("Zurich", "in Zürich", 1)
	f("北京", "我住在北京", 3)
	f("北京", "京北", 2)
}

// FuzzPassages reads payloads whose passages a client has written.
func FuzzPassages(f *testing.F) {
	const text = "red green blue"
	valid, _ := json.Marshal(NewPassages("m", text, []int{4, 10}, [][]float32{{1, 0}, nil}, 2))
	f.Add(valid)
	f.Add([]byte(strings.Replace(string(valid), "[4,10]", "[40,10]", 1)))
	f.Fuzz(func(t *testing.T, passages []byte) {
		var x Index
		x.Update(0, Point{Payload: fmt.Appendf(nil, `{"kind":"semantic","text":%q,"_passages":%s}`, text, passages), Stamp: 1})
		p := probeOf(reloaded(t, &x), "blue", 0)
		p.Candidates()
		if e := p.Evidence(0, 0); e.Start < 0 || e.Start > e.End || e.End > len(text) {
			t.Fatalf("%+v", e)
		}
	})
}
