package engine

import (
	"bytes"
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"unicode"

	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/engine/internal/vectorindex"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/testutil"
)

// toyModel adds up a random vector for each of the first toyTokens words. Like real models, it
// knows synonyms and cannot tell numbers apart. All its vectors share a part of the length offset.
type toyModel struct{ offset float32 }

const toyDim, toyTokens = 256, 24

var toySynonyms = map[string]string{"car": "automobile", "dog": "hound"}

func toyWords(s string) []string {
	return strings.FieldsFunc(strings.ToLower(s), func(r rune) bool { return !unicode.IsLetter(r) })
}

func (toyModel) Name() string                    { return "toy" }
func (toyModel) Dim() int                        { return toyDim }
func (toyModel) TokensMax() int                  { return toyTokens }
func (toyModel) Truncates(s string, _ bool) bool { return len(toyWords(s)) > toyTokens }

func (m toyModel) Fingerprint(context.Context, bool) (api.ModelFingerprint, error) {
	return m.LastFingerprint(), nil
}

func (m toyModel) LastFingerprint() api.ModelFingerprint {
	return api.NewModelFingerprint([][]float32{{1, m.offset}})
}

func (m toyModel) EmbedQueries(ctx context.Context, all []string) ([][]float32, error) {
	return m.Embed(ctx, all)
}

func (m toyModel) Embed(_ context.Context, all []string) (made [][]float32, err error) {
	for _, s := range all {
		v, words := make([]float32, toyDim), toyWords(s)
		if len(words) == 0 {
			return nil, api.Refuse(api.KindUnprocessable, api.CodeNothingToEmbed, "has nothing to embed")
		}
		for _, word := range words[:min(len(words), toyTokens)] {
			if synonym, ok := toySynonyms[word]; ok {
				word = synonym
			}
			rng := rand.New(rand.NewPCG(xxh3.HashString(word), 0))
			for i := range v[1:] {
				v[i+1] += float32(rng.NormFloat64())
			}
		}
		api.Normalize(v)
		v[0] = m.offset
		api.Normalize(v)
		made = append(made, v)
	}
	return made, nil
}

// textBench has a collection whose memories are embedded by a toyModel.
type textBench struct {
	t      testing.TB
	engine *Coordinator
	stored uint64 // the last id
}

func newTextBench(t *testing.T, m toyModel, d api.Distance, shards int) *textBench {
	b := newClockBench(t)
	t.Cleanup(b.close)
	b.log.now = int64(mustDate("2026-03-11T15:00")) / 1000
	config := api.DefaultCollectionConfig(toyDim, d)
	config.Params.ShardNumber = shards
	return textBenchOf(t, b.engine, m, config)
}

func textBenchOf(t testing.TB, co *Coordinator, m toyModel, config api.CollectionConfig) *textBench {
	co.main().models = schema.Models{m}
	co.main().reader.Models, co.reader.Models = co.main().models, co.main().models
	if err := co.CreateCollection(t.Context(), "c", config); err != nil {
		t.Fatal(err)
	}
	return &textBench{t: t, engine: co}
}

func mustDate(s string) api.Datetime {
	d, ok := api.ParseDatetime(s)
	if !ok {
		panic(s)
	}
	return d
}

// remember stores copies of a memory with the given texts, and returns the first of their ids,
// which count up. The user is "u" by default.
func (b *textBench) remember(like api.Memory, all ...string) (first uint64) {
	b.t.Helper()
	if like.Scope.UserID == "" {
		like.Scope.UserID = "u"
	}
	memories := make([]api.Memory, len(all))
	for i, text := range all {
		b.stored++
		like.ID, like.Text = new(api.NumberID(b.stored)), text
		memories[i] = like
	}
	if _, err := b.engine.StoreMemories(b.t.Context(), "c", memories, nil, api.WriteOptions{}); err != nil {
		b.t.Fatal(err)
	}
	return b.stored - uint64(len(all)) + 1
}

func (b *textBench) ask(q api.MemoryQuery) []backend.MemoryHit {
	b.t.Helper()
	q.Scope.UserID, q.Limit, q.Select.Payload = "u", max(q.Limit, 5), true
	hits, err := b.engine.SearchMemories(b.t.Context(), "c", q)
	if err != nil {
		b.t.Fatal(err)
	}
	return hits
}

// begins fails the test unless the best hits for a question have these ids. It returns the hits.
func (b *textBench) begins(question string, want ...uint64) []backend.MemoryHit {
	b.t.Helper()
	hits := b.ask(api.MemoryQuery{Text: question})
	for i, id := range want {
		if i >= len(hits) || hits[i].ID.Number() != id {
			b.t.Fatalf("%q: hit %d is not %d:%s", question, i, id, describeHits(hits))
		}
	}
	for _, h := range hits {
		if p := h.Parts; math.Abs(p.Meaning+p.Words+p.Date+p.Neighbors+p.Length-h.Score) > 1e-9 {
			b.t.Errorf("%q: the parts %+v do not explain the score %v", question, p, h.Score)
		}
	}
	return hits
}

func describeHits(hits []backend.MemoryHit) (s string) {
	for _, h := range hits {
		s += fmt.Sprintf("\n%s %.4f %.4f", h.ID, h.Score, h.Parts)
	}
	return s
}

func (b *textBench) write(op api.Operation, id uint64) {
	b.t.Helper()
	op.IDs = []api.PointID{api.NumberID(id)}
	if _, err := b.engine.Write(b.t.Context(), "c", []api.Operation{op}, api.WriteOptions{}); err != nil {
		b.t.Fatal(err)
	}
}

func numbered(format string, n int) (all []string) {
	for i := range n {
		all = append(all, fmt.Sprintf(format, i))
	}
	return all
}

// chatter returns texts of random words, which have nothing to do with each other.
func chatter(n, words int, seed uint64) (all []string) {
	rng := rand.New(rand.NewPCG(seed, 0))
	for range n {
		var s []byte
		for range words {
			s = append(s, 'z', byte('a'+rng.IntN(26)), byte('a'+rng.IntN(26)), ' ')
		}
		all = append(all, string(s[:len(s)-1])+". ")
	}
	return all
}

func TestMemoriesByWords(t *testing.T) {
	b := newTextBench(t, toyModel{}, api.Cosine, 1)
	first := b.remember(api.Memory{}, numbered("Order %d is late.", 300)...)
	b.remember(api.Memory{Scope: api.MemoryScope{UserID: "other"}}, slices.Repeat([]string{"Order 217 is late."}, 400)...)
	if hits := b.begins("Why is order 217 late?", first+217); hits[0].Parts.Words != 0.5 || hits[1].Parts.Words > 0.01 {
		t.Errorf("a word that is only frequent for other users must be rare:%s", describeHits(hits))
	}
	b.write(api.Operation{Kind: api.OpSetPayload, Payload: []byte(`{"text": "Order 4711 is late."}`)}, first+217)
	b.begins("Why is order 4711 late?", first+217)
	if hits := b.begins("Why is order 217 late?"); hits[0].Parts.Words > 0.01 {
		t.Errorf("a word of the old text still counts:%s", describeHits(hits))
	}
}

func TestMemoriesByDate(t *testing.T) {
	b := newTextBench(t, toyModel{}, api.Cosine, 1)
	b.remember(api.Memory{Created: mustDate("2025-01-01")}, numbered("We had soup %d.", 200)...)
	march := b.remember(api.Memory{Created: mustDate("2025-03-04T12:00")}, "We had hot soup.")
	yesterday := b.remember(api.Memory{Created: mustDate("2026-03-10T12:00")}, "We had cold soup.")
	b.begins("What did we have yesterday?", yesterday) // many others are nearer, and it has no word of the question
	b.begins("What did we have in March 2025?", march)
	if hits := b.ask(api.MemoryQuery{Text: "What did we have yesterday?", AsOf: mustDate("2025-03-05")}); hits[0].ID.Number() != march {
		t.Errorf("yesterday does not count from as_of:%s", describeHits(hits))
	}
}

func TestMemoriesByNeighbors(t *testing.T) {
	for _, shards := range []int{1, 4} {
		b := newTextBench(t, toyModel{}, api.Cosine, shards)
		in := func(user, session string) api.Memory {
			return api.Memory{Scope: api.MemoryScope{UserID: user, SessionID: session}}
		}
		b.remember(api.Memory{}, chatter(200, 5, 1)...)
		const question = "Which instrument does Ada play?"
		asked := 5 + b.remember(in("u", "monday"), slices.Concat(chatter(5, 5, 2), []string{question, "Cello."}, chatter(5, 5, 3))...)
		b.remember(in("u", "tuesday"), chatter(12, 5, 4)...)
		b.remember(in("other", "monday"), chatter(12, 5, 5)...)
		hits := b.begins(question, asked, asked+1)
		for _, h := range hits[1:] {
			if distance := int(h.ID.Number()) - int(asked); distance < -2 || distance > 2 || h.Parts.Neighbors < 0.2 {
				t.Errorf("%d shards: the four neighbors must follow:%s", shards, describeHits(hits))
			}
		}
		b.write(api.Operation{Kind: api.OpDelete}, asked+1)
		b.begins(question, asked, asked+2)
		b.write(api.Operation{Kind: api.OpDelete}, asked)
		if hits := b.begins(question); hits[0].Score > 0.3 {
			t.Errorf("%d shards: a deleted memory lives on in its neighbors:%s", shards, describeHits(hits))
		}
	}
}

// TestTurnsKeepTheirOrder stores a conversation in one request, without ids and times.
func TestTurnsKeepTheirOrder(t *testing.T) {
	b := newTextBench(t, toyModel{}, api.Cosine, 4)
	var turns []api.Memory
	for _, text := range slices.Concat(chatter(40, 5, 1), []string{"Which instrument?", "Cello."}, chatter(40, 5, 2)) {
		turns = append(turns, api.Memory{Text: text, Scope: api.MemoryScope{UserID: "u", SessionID: "s"}})
	}
	results, err := b.engine.StoreMemories(t.Context(), "c", turns, nil, api.WriteOptions{IdempotencyKey: "k"})
	if hits := b.begins("Which instrument?"); err != nil || hits[1].ID != results[41].ID {
		t.Errorf("the answer is not second (%v):%s", err, describeHits(hits))
	}
}

func TestLongMemories(t *testing.T) {
	testutil.Long(t)
	b := newTextBench(t, toyModel{}, api.Cosine, 1)
	for i := range uint64(150) {
		b.remember(api.Memory{}, strings.Join(chatter(12, 6, i), ""))
	}
	const sought = "Hound automobile, hound automobile, hound automobile, 4711."
	text := strings.Join(chatter(50, 6, 1000), "") + strings.Repeat("- ", 2000) + sought + " " + strings.Join(chatter(9, 6, 1001), "")
	long := b.remember(api.Memory{}, text)
	f := func(question string) {
		t.Helper()
		hit := b.begins(question, long)[0]
		if p := hit.Passage; p == nil || text[p.Start:p.End] != p.Text || !strings.Contains(p.Text, "4711") {
			t.Errorf("%q: passage %+v", question, p)
		}
		if bytes.Contains(hit.Payload, []byte("_passages")) {
			t.Errorf("the answer has the vectors of the passages")
		}
	}
	f("dog car") // by the meaning alone
	f("number 4711")
	if _, err := b.engine.TouchMemories(t.Context(), "c", []api.PointID{api.NumberID(long)}); err != nil {
		t.Fatal(err)
	}
	f("dog car")
	// So it is for a memory with a client's vector.
	b.write(api.Operation{Kind: api.OpDeletePayload, Keys: []string{"_passages"}}, long)
	f("number 4711")
}

// TestMeaningIsScaled checks that scores do not depend on how similar a model finds unrelated
// texts, nor on the distance.
func TestMeaningIsScaled(t *testing.T) {
	f := func(m toyModel, d api.Distance) []backend.MemoryHit {
		b := newTextBench(t, m, d, 1)
		b.remember(api.Memory{}, "hound automobile", "The wash is zab zac zad zae zaf zag zah.", "zai zaj")
		return b.begins("dog car wash", 1, 2, 3)
	}
	want := f(toyModel{}, api.Cosine)
	for _, d := range []api.Distance{api.Cosine, api.Dot, api.Euclid, api.Manhattan} {
		for i, hit := range f(toyModel{offset: 2}, d) {
			if math.Abs(hit.Score-want[i].Score) > 0.1 {
				t.Errorf("%s: hit %d has the score %v, want about %v", d, i, hit.Score, want[i].Score)
			}
		}
	}
}

// TestTextSearchByCodes compares the hits from a graph with those from full vectors.
func TestTextSearchByCodes(t *testing.T) {
	config := api.DefaultCollectionConfig(toyDim, api.Cosine)
	config.Optimizer.IndexingThreshold = 1
	exact, coded := newTextBench(t, toyModel{}, api.Cosine, 1), textBenchOf(t, newCluster(t).base.engine, toyModel{}, config)
	texts := chatter(1200, 6, 1)
	for _, b := range []*textBench{exact, coded} {
		for some := range slices.Chunk(texts, 100) {
			b.remember(api.Memory{Scope: api.MemoryScope{SessionID: some[0]}}, some...)
		}
	}
	coded.engine.main().eachIndex(func(x *vectorindex.Index) {
		x.Settle()
		if !x.HasFineCodes() {
			t.Fatal("there is no graph")
		}
	})
	for i := 50; i < len(texts); i += 100 {
		q := api.MemoryQuery{Text: texts[i]}
		got, want := coded.ask(q), exact.ask(q)
		if !slices.EqualFunc(got, want, func(a, b backend.MemoryHit) bool { return math.Abs(a.Score-b.Score) < 0.01 }) || got[1].ID != want[1].ID {
			t.Errorf("got%s\nwant%s", describeHits(got), describeHits(want))
		}
	}
}

func TestRecencyFavorsRelevantMemories(t *testing.T) {
	b := newTextBench(t, toyModel{}, api.Cosine, 1)
	old := b.remember(api.Memory{Created: mustDate("2020-01-01")}, "Ada lives in Paris.", "Ada likes long walks along the river")
	recent := b.remember(api.Memory{}, append([]string{"Ada lives in Berlin now."}, chatter(100, 5, 1)...)...)
	b.begins("Ada lives", old, recent, old+1)
	hits := b.ask(api.MemoryQuery{Text: "Ada lives", Weights: api.MemoryWeights{Similarity: 1, Recency: 0.5}, MinScore: new(0.3)})
	if len(hits) != 3 || hits[0].ID.Number() != recent || hits[2].ID.Number() != old+1 {
		t.Errorf("got%s", describeHits(hits))
	}
}

// TestTextSearchIsAsOne compares the hits of one shard, of several, and of distributed ones.
func TestTextSearchIsAsOne(t *testing.T) {
	config := api.DefaultCollectionConfig(toyDim, api.Cosine)
	config.Params.ShardNumber, config.Params.Distributed = 3, true
	all := []*textBench{newTextBench(t, toyModel{}, api.Cosine, 1), newTextBench(t, toyModel{}, api.Cosine, 3),
		textBenchOf(t, newCluster(t).base.engine, toyModel{}, config)}
	for _, b := range all {
		for session := range 8 {
			b.remember(api.Memory{Created: mustDate(fmt.Sprint("2025-06-", 1+3*session)),
				Scope: api.MemoryScope{SessionID: fmt.Sprint(session)}}, chatter(20, 6+2*session, uint64(session))...)
		}
	}
	for _, question := range chatter(20, 8, 100) {
		q := api.MemoryQuery{Text: question + "on 7 June 2025", Limit: 160}
		want := all[0].ask(q)
		for i, b := range all[1:] {
			got := b.ask(q)
			if !slices.EqualFunc(got, want, func(a, b backend.MemoryHit) bool { return a.ID == b.ID && math.Abs(a.Score-b.Score) < 1e-6 }) {
				t.Fatalf("collection %d, %q: got%s\nwant%s", i+1, question, describeHits(got[:5]), describeHits(want[:5]))
			}
		}
	}
	// The score of a long text may differ, because each shard chooses its passage by its own counts.
	for _, b := range all {
		long := b.remember(api.Memory{}, strings.Join(chatter(8, 6, 9), "")+"Hound automobile.")
		if p := b.begins("dog car", long)[0].Passage; p == nil || p.Text != "Hound automobile." {
			t.Errorf("passage %+v", p)
		}
	}
}

// TestTextSearchWhileChanging looks for a memory by its number, while it is used, moves to other
// slots, and is indexed in the background.
func TestTextSearchWhileChanging(t *testing.T) {
	co := newCluster(t).base.engine
	b := textBenchOf(t, co, toyModel{}, api.DefaultCollectionConfig(toyDim, api.Cosine))
	id := api.NumberID(77 + b.remember(api.Memory{}, numbered("Order %d is late.", 100)...))
	ctx, cancel := context.WithCancel(t.Context())
	var others sync.WaitGroup
	defer others.Wait()
	defer cancel()
	col, _ := co.catalog.Resolve("c")
	again := []api.Memory{{ID: &id, Text: "Order 77 is late.", Scope: api.MemoryScope{UserID: "u"}}}
	for _, change := range []func() error{
		func() error { _, err := co.TouchMemories(t.Context(), "c", []api.PointID{id}); return err },
		func() error {
			_, err := co.StoreMemories(t.Context(), "c", again, nil, api.WriteOptions{})
			return err
		},
		func() error { runtime.Gosched(); return col.Shards[0].IndexTexts(func() error { return nil }) },
		func() error { runtime.Gosched(); return col.Shards[0].PurgeTexts(t.Context()) }, // merges the words
	} {
		others.Go(func() {
			for ctx.Err() == nil {
				if err := change(); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	for range 300 {
		b.begins("order 77", id.Number())
	}
}

// BenchmarkSearchMemoriesByText measures what the words, dates and neighbors add to a search by
// vector. The model takes almost no time here.
func BenchmarkSearchMemoriesByText(b *testing.B) {
	bench := textBenchOf(b, newCluster(b).base.engine, toyModel{}, api.DefaultCollectionConfig(toyDim, api.Cosine))
	for session := range uint64(100) {
		bench.remember(api.Memory{Scope: api.MemoryScope{SessionID: fmt.Sprint(session)}}, chatter(100, 12, session)...)
	}
	questions := chatter(1000, 5, 1000)
	made, _ := toyModel{}.Embed(b.Context(), questions)
	b.Run("vector", func(b *testing.B) {
		for i := 0; b.Loop(); i++ {
			bench.ask(api.MemoryQuery{Vector: new(api.Dense(made[i%len(made)])), Limit: 10})
		}
	})
	b.Run("text", func(b *testing.B) {
		for i := 0; b.Loop(); i++ {
			bench.ask(api.MemoryQuery{Text: questions[i%len(questions)], Limit: 10})
		}
	})
}
