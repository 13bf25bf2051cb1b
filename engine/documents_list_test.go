package engine

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/documents"
	"github.com/vectord/vectord/engine/internal/shard"
	"github.com/vectord/vectord/internal/postings"
	"github.com/vectord/vectord/internal/testutil"
)

// storeNames stores documents without passages.
func (b *documentBench) storeNames(collection string, names []string) {
	b.t.Helper()
	for some := range slices.Chunk(names, api.MaxDocuments) {
		var all []api.NewDocument
		for _, name := range some {
			all = append(all, api.NewDocument{Name: name, SourceVersion: "1"})
		}
		testutil.Must(b.t, testutil.ErrOf(b.engine.StoreDocuments(b.t.Context(), collection, all, api.DocumentOptions{})))
	}
}

// checkPage checks a page against the ascending names of all documents.
func (b *documentBench) checkPage(collection string, l api.DocumentList, all []string) {
	b.t.Helper()
	want := slices.DeleteFunc(slices.Clone(all), func(name string) bool { return name <= l.After || !strings.HasPrefix(name, l.Prefix) })
	wantNext := ""
	if len(want) > l.Limit {
		want, wantNext = want[:l.Limit], want[l.Limit-1]
	}

	page, err := b.engine.ListDocuments(b.t.Context(), collection, l)
	testutil.Must(b.t, err)
	var got []string
	for _, d := range page.Documents {
		got = append(got, d.Name)
	}
	if !slices.Equal(got, want) || page.Next != wantNext {
		b.t.Fatalf("%s %+v: got %q and then %q, want %q and then %q", collection, l, got, page.Next, want, wantNext)
	}
}

// dbs returns the main DB and the DBs of distributed shards.
func (b *documentBench) dbs() []*DB {
	all := []*DB{b.engine.main()}
	for _, p := range b.documents().Collection.Placement {
		shard, err := b.engine.reader.ShardClient(p)
		testutil.Must(b.t, err)
		all = append(all, shard.(*DB))
	}
	return all
}

// rowsRead returns how many rows the DBs of all shards have read.
func (b *documentBench) rowsRead() (rows int) {
	for _, db := range b.dbs() {
		rows += int(db.store.Metrics().RowsRead)
	}
	return rows
}

// indexWords does at once what would read many rows in the background.
func (b *documentBench) indexWords() {
	for _, db := range b.dbs() {
		db.eachShard(func(s *shard.Shard) { testutil.Must(b.t, s.IndexTexts(b.t.Context().Err)) })
	}
}

// TestPagesOfDocuments has names around the length at which the index stops ordering them, and
// points of clients that look like heads.
func TestPagesOfDocuments(t *testing.T) {
	forEachLayout(t, func(t *testing.T, b *documentBench) {
		const seed = 1
		t.Log("seed", seed)
		rng := rand.New(rand.NewPCG(seed, 0))
		newName := func() string {
			name := []string{"a", "b", "é"}[rng.IntN(3)] + strings.Repeat("x", rng.IntN(2)*(postings.StringBytesMax-3))
			for range rng.IntN(6) {
				name += []string{"a", "x"}[rng.IntN(2)]
			}
			return name
		}

		var all []string
		for round := range 200 {
			name := newName()
			switch at, exists := slices.BinarySearch(all, name); {
			case round%4 == 3:
				lookalike := api.Point{ID: api.NumberID(uint64(round)), Payload: fmt.Appendf(nil, `{"kind":"document","document":%q}`, name)}
				testutil.Must(t, testutil.ErrOf(b.engine.Write(t.Context(), "c", api.Upsert(lookalike), api.WriteOptions{})))
			case exists:
				testutil.Must(t, testutil.ErrOf(b.engine.DeleteDocuments(t.Context(), "c", []string{name})))
				all = slices.Delete(all, at, at+1)
			default:
				b.storeNames("c", []string{name})
				all = slices.Insert(all, at, name)
			}

			b.checkPage("c", api.DocumentList{Limit: 1 + rng.IntN(20)}, all)
			b.checkPage("c", api.DocumentList{Limit: 1 + rng.IntN(5), After: newName()}, all)
			b.checkPage("c", api.DocumentList{Limit: 1 + rng.IntN(5), Prefix: newName()}, all)
			b.checkPage("c", api.DocumentList{Limit: 1 + rng.IntN(5), After: newName(), Prefix: newName()}, all)
		}

		testutil.Must(t, testutil.ErrOf(b.engine.DeleteFieldIndex(t.Context(), "c", documents.NameKey)))
		b.checkPage("c", api.DocumentList{Limit: 3, Prefix: "b", After: "ba"}, all)
	})
}

// TestPageOfDocumentsReadsItsOwnRows lists the documents of a large tenant, of a small tenant with
// higher names, and of no tenant.
func TestPageOfDocumentsReadsItsOwnRows(t *testing.T) {
	forEachLayout(t, func(t *testing.T, b *documentBench) {
		const limit, rowsMax = 5, 150
		testutil.Must(t, testutil.ErrOf(b.engine.CreateFieldIndex(t.Context(), "c", "org", api.TenantFieldSchema(), true)))
		names := map[string][]string{}
		for i := range 3600 {
			names[api.OfTenant("c", "large")] = append(names[api.OfTenant("c", "large")], fmt.Sprintf("a/%04d", i))
		}
		for i := range 2 * limit {
			names[api.OfTenant("c", "small")] = append(names[api.OfTenant("c", "small")], fmt.Sprint("a/small", i))
			names["c"] = append(names["c"], fmt.Sprint("a/none", i))
		}
		for collection, all := range names {
			b.storeNames(collection, all)
		}
		b.indexWords()

		for collection, all := range names {
			f := func(l api.DocumentList) {
				t.Helper()
				least := 1 << 30 // background work reads rows too
				for range 3 {
					b.storeNames(api.OfTenant("c", "other"), []string{fmt.Sprint("a/", b.rowsRead())})
					before := b.rowsRead()
					b.checkPage(collection, l, all)
					least = min(least, b.rowsRead()-before)
				}
				if least > rowsMax {
					t.Errorf("%s %+v: read %d rows, want at most %d", collection, l, least, rowsMax)
				}
			}

			f(api.DocumentList{Limit: limit})
			f(api.DocumentList{Limit: limit, Prefix: "a/", After: all[len(all)/3]})
		}
	})
}
