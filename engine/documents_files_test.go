package engine

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
)

// fileOf returns a document with one passage, whose file was changed in a year.
func fileOf(name, word string, year int) api.NewDocument {
	metadata := fmt.Appendf(nil, `{"title": "<é\n>", "file_modified": "%d-01-01T00:00:00Z", "vectord_source": "%d"}`, year, year)
	return api.NewDocument{Name: name, Text: fmt.Sprintf("# Refunds %s %s", name, word), Metadata: metadata}
}

// since returns a query for the files of a year and of later ones.
func since(t *testing.T, year int) api.DocumentQuery {
	f, err := api.ParseFilter(fmt.Appendf(nil,
		`{"should":[{"must_not":[{"key":"metadata.file_modified","range":{"lt":"%d-01-01T00:00:00Z"}}]}]}`, year))
	testutil.Must(t, err)
	return api.DocumentQuery{Text: "refunds", Limit: 100, Filter: f}
}

// yearsOf returns the years in the metadata of some hits, by their documents.
func yearsOf(t *testing.T, hits []api.DocumentHit) map[string]int {
	years := map[string]int{}
	for _, h := range hits {
		var metadata struct {
			Year int `json:"vectord_source,string"`
		}
		testutil.Must(t, json.Unmarshal(h.Metadata, &metadata))
		years[h.Document] = metadata.Year
	}
	return years
}

// passageVersions returns the ids and versions of all passages.
func (b *documentBench) passageVersions() (all string) {
	page, err := b.engine.Scroll(b.t.Context(), "c", api.ScrollRequest{Limit: 100, Filter: api.FieldIs("kind", "passage")})
	testutil.Must(b.t, err)
	for _, p := range page.Points {
		all += fmt.Sprintln(p.ID, p.Version)
	}
	return all
}

func TestNewFileTimeKeepsPassages(t *testing.T) {
	forEachLayout(t, func(t *testing.T, b *documentBench) {
		b.store(fileOf("a", "old", 2001), api.DocumentCreated, 1, 1)
		before := b.passageVersions()
		f := func(year int, want api.DocumentStatus) {
			t.Helper()
			b.store(fileOf("a", "old", year), want, 1, 0)
			if got := b.passageVersions(); got != before {
				t.Errorf("year %d: the passages are %s, want %s", year, got, before)
			}
			if got := yearsOf(t, b.search(allOfEdition))["a"]; got != year {
				t.Errorf("the hit has the year %d, want %d", got, year)
			}
		}
		f(2002, api.DocumentUpdated)
		f(2002, api.DocumentUnchanged)
		f(2003, api.DocumentUpdated)
		f(2001, api.DocumentUpdated)
		f(2001, api.DocumentUnchanged)

		b.store(fileOf("a", "new", 2004), api.DocumentUpdated, 1, 1)
		b.hasPoints(2)
	})
}

// TestFiltersOnFileTimes compares searches with a map, while files get new times and texts.
func TestFiltersOnFileTimes(t *testing.T) {
	const files, years, firstYear = 8, 5, 2001
	seed := rand.Uint64()
	t.Log("seed", seed)
	forEachLayout(t, func(t *testing.T, b *documentBench) {
		rng, stored := rand.New(rand.NewPCG(seed, 0)), map[string]int{}
		for i := range 60 {
			if i == 50 { // the corrections have more conditions than a client may use
				testutil.Must(t, b.engine.UpdateCollection(t.Context(), "c", api.CollectionUpdate{
					StrictMode: json.RawMessage(`{"enabled":true,"filter_max_conditions":3,"max_query_limit":100}`)}))
			}
			name, year := fmt.Sprint(rng.IntN(files)), firstYear+rng.IntN(years)
			b.add(fileOf(name, fmt.Sprint(rng.IntN(8)/7), year))
			stored[name] = year

			from := firstYear + rng.IntN(years+1)
			want := maps.Clone(stored)
			maps.DeleteFunc(want, func(_ string, year int) bool { return year < from })
			if got := yearsOf(t, b.search(since(t, from))); !maps.Equal(got, want) {
				t.Fatalf("since %d: got %v, want %v", from, got, want)
			}
		}
	})
}

func TestFileTimeChangesDuringSearch(t *testing.T) {
	b := newDocumentBench(t, 1, false)
	b.add(fileOf("a", "old", 2005), fileOf("b", "old", 2005))
	hits, _ := b.searchInRounds(since(t, 2003), func() { b.add(fileOf("a", "old", 2001)) })
	if got, want := yearsOf(t, hits), map[string]int{"b": 2005}; !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

// shorterModel reads fewer tokens than the model of the collection.
type shorterModel struct{ toyModel }

func (shorterModel) TokensMax() int { return toyTokens / 2 }

func TestSourceVersions(t *testing.T) {
	forEachLayout(t, func(t *testing.T, b *documentBench) {
		versioned := func(name, word, version string) api.NewDocument {
			d := edition(name, word)
			d.SourceVersion = version
			return d
		}
		f := func(want ...string) {
			t.Helper()
			page, err := b.engine.ListDocuments(t.Context(), "c", api.DocumentList{})
			testutil.Must(t, err)
			var got []string
			for _, d := range page.Documents {
				got = append(got, d.SourceVersion)
			}
			if !slices.Equal(got, want) {
				t.Errorf("got the versions %q, want %q", got, want)
			}
		}
		b.add(edition("a", "old"), versioned("b", "other", "1"))
		b.awaitEmbedded()
		f("", "1")
		b.store(versioned("a", "old", "2"), api.DocumentUnchanged, editionPassages, 0)
		f("2", "1")

		page, err := b.documents().List(t.Context(), api.DocumentList{}, shorterModel{})
		if err != nil || page.Documents[0].SourceVersion != "" {
			t.Errorf("got %v and %v, want no version with another model", page.Documents, err)
		}

		// A write is interrupted before it has deleted the former passages.
		b.storeUntil(editionPassages+1, versioned("a", "new", "3"))
		f("", "1")
		b.add(versioned("a", "new", "3"))
		f("3", "1")

		lost := &api.Filter{Must: []api.Condition{api.Equals("heading", "Part 2"), api.Equals("document", "b")}}
		_, err = b.engine.Write(t.Context(), "c", []api.Operation{{Kind: api.OpDelete, Filter: lost}}, api.WriteOptions{})
		testutil.Must(t, err)
		f("3", "")
		testutil.Must(t, testutil.ErrOf(b.engine.DeleteFieldIndex(t.Context(), "c", "revision")))
		f("3", "")

		long := versioned("a", "new", strings.Repeat("x", api.MaxSourceVersionBytes+1))
		if err := long.Check(); api.KindOf(err) != api.KindUnprocessable {
			t.Errorf("a long version: got %v, want a refusal", err)
		}
	})
}

// TestTenantsHaveTheirOwnFileTimes stores one name for two tenants, and without a tenant.
func TestTenantsHaveTheirOwnFileTimes(t *testing.T) {
	forEachLayout(t, func(t *testing.T, b *documentBench) {
		ctx, ada, bob := t.Context(), api.OfTenant("c", "ada"), api.OfTenant("c", "bob")
		testutil.Must(t, testutil.ErrOf(b.engine.CreateFieldIndex(ctx, "c", "org", api.TenantFieldSchema(), true)))
		store := func(collection string, year int) {
			t.Helper()
			d := fileOf("a", "old", year)
			d.SourceVersion = fmt.Sprint(year)
			testutil.Must(t, testutil.ErrOf(b.engine.StoreDocuments(ctx, collection, []api.NewDocument{d}, api.DocumentOptions{})))
		}
		f := func(collection, wantVersion string, want map[string]int) {
			t.Helper()
			found, err := b.engine.SearchDocuments(ctx, collection, since(t, 2003))
			testutil.Must(t, err)
			page, err := b.engine.ListDocuments(ctx, collection, api.DocumentList{})
			testutil.Must(t, err)
			got, version := yearsOf(t, found.Passages), page.Documents[0].SourceVersion
			if !maps.Equal(got, want) || version != wantVersion {
				t.Errorf("%s: got %v and version %q, want %v and %q", collection, got, version, want, wantVersion)
			}
		}

		store("c", 2004)
		store(ada, 2001)
		store(bob, 2005)
		before := b.passageVersions()
		store(ada, 2006)
		store(bob, 2002)
		if got := b.passageVersions(); got != before {
			t.Errorf("the passages are %s, want %s", got, before)
		}
		f("c", "2004", map[string]int{"a": 2004})
		f(ada, "2006", map[string]int{"a": 2006})
		f(bob, "2002", nil)
	})
}
