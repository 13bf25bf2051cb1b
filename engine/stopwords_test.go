package engine

import (
	"fmt"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/internal/text"
)

// newStaleBench returns a stopped engine. Its text index on "t" has postings without the word
// "ampak", and names the stop words of a language as they were before version 1 of the lists.
func newStaleBench(t *testing.T, language string) *fieldBench {
	const custom = `{"custom":["ampak"]}`
	b := newFieldBench(t, 2)
	b.index("t", textSchema(t, custom), true)
	b.write(api.Operation{Kind: api.OpUpsert, Points: []api.Point{
		pointAt(1, 1, 0, `{"t":"ampak knjiga"}`), pointAt(2, 1, 0, `{"t":"knjiga"}`)}})

	stopAndEditCatalog(b, strings.NewReplacer(custom, `"`+language+`"`, storedTokensVersion, ""))
	return b
}

var storedTokensVersion = fmt.Sprintf(`,"stopwords_version":%d`, text.TokensVersion)

// stopAndEditCatalog replaces texts in the stored entries of the collections.
func stopAndEditCatalog(b *fieldBench, edit *strings.Replacer) {
	batch := b.store.NewBatch()
	b.must(b.store.ScanMeta(func(key string, value []byte) error {
		if strings.HasPrefix(key, catalog.MetaCollectionPrefix) {
			batch.PutMeta(key, []byte(edit.Replace(string(value))))
		}
		return nil
	}))
	b.must(batch.CommitUnsynced())

	b.stop()
}

func textSchema(t *testing.T, stopwords string) api.FieldSchema {
	schema, err := api.ParseFieldSchema([]byte(`{"type":"text","stopwords":` + stopwords + `}`))
	testutil.Must(t, err)
	return schema
}

func TestIndexWithChangedStopwordsIsBuiltAgain(t *testing.T) {
	f := func(language, wantStopwords string) {
		t.Helper()
		const filter = `{"must":{"key":"t","match":{"text":"ampak"}}}`
		b := newStaleBench(t, language)

		b.open() // without a leader, which would replace the index
		b.has(filter, 1)
		b.start()
		defer b.stop()

		testutil.Eventually(t, "the index is ready", func() bool {
			col := b.collection()
			return col.AllReady(col.Fields[0].Number)
		})
		b.has(filter, 1)
		if got := b.collection().Fields[0].Schema; !got.Equal(textSchema(t, wantStopwords)) {
			t.Errorf("%s: the index has %s, want the stop words %s", language, got.Params, wantStopwords)
		}
	}
	f("slovene", `"slovene"`)
	f("kazakh", `{}`)
}

// TestIndexWithoutRunsIsBuiltAgain opens a multilingual index whose postings have no pairs of
// letters, as before version 2 of the tokens.
func TestIndexWithoutRunsIsBuiltAgain(t *testing.T) {
	const filter = `{"must":{"key":"t","match":{"text":"退款"}}}`
	schema, err := api.ParseFieldSchema([]byte(`{"type":"text","tokenizer":"whitespace"}`))
	testutil.Must(t, err)

	b := newFieldBench(t, 2)
	b.index("t", schema, true)
	b.write(api.Operation{Kind: api.OpUpsert, Points: []api.Point{
		pointAt(1, 1, 0, `{"t":"全额退款"}`), pointAt(2, 1, 0, `{"t":"退回货款"}`)}})
	stopAndEditCatalog(b, strings.NewReplacer("whitespace", "multilingual", storedTokensVersion, `,"stopwords_version":1`))

	b.open() // without a leader, which would replace the index
	b.has(filter, 1)
	b.start()
	defer b.stop()

	testutil.Eventually(t, "the index is ready", func() bool {
		col := b.collection()
		return col.AllReady(col.Fields[0].Number)
	})
	b.has(filter, 1)
}

// TestRebuildYieldsToClients applies the leader's command after a client has changed the index.
func TestRebuildYieldsToClients(t *testing.T) {
	f := func(kind commands.Kind, clientCommand any, wantIndexes string) {
		t.Helper()
		b := newStaleBench(t, "slovene")
		b.open()
		defer b.close()
		log := &fieldLog{r: b.replica, last: b.log.last}
		rebuild := newCreateField("c", "t", textSchema(t, `"slovene"`))
		rebuild.IfStale = true

		b.must(proposeCatalog(t.Context(), log, kind, clientCommand))
		b.must(proposeCatalog(t.Context(), log, commands.KindCreateField, rebuild))

		var indexes string
		for _, d := range b.collection().Fields {
			indexes += string(d.Schema.Type)
		}
		if indexes != wantIndexes {
			t.Errorf("got the indexes %q, want %q", indexes, wantIndexes)
		}
	}
	f(commands.KindDeleteField, deleteField{Collection: "c", Name: "t"}, "")
	f(commands.KindCreateField, createField{Collection: "c", Name: "t", Schema: api.FieldSchema{Type: api.FieldKeyword}}, "keyword")
}

// TestIndexFromOlderLog applies a command of the release candidate, like a replica that lagged when
// its cluster was upgraded. It must get the index that the other replicas have loaded.
func TestIndexFromOlderLog(t *testing.T) {
	f := func(language string) {
		t.Helper()
		b := newStaleBench(t, language)
		b.open()
		defer b.close()
		log := &fieldLog{r: b.replica, last: b.log.last}

		for _, name := range []string{"t", "u"} {
			older := createField{Collection: "c", Name: name, Schema: textSchema(t, `"`+language+`"`)}
			b.must(proposeCatalog(t.Context(), log, commands.KindCreateField, older))
		}

		loaded := b.collection().Fields.ByName("t")
		applied := b.collection().Fields.ByName("u")
		if loaded.Number != 0 {
			t.Errorf("%s: creating the same index again has replaced it", language)
		}
		if !applied.Stale || !applied.Schema.Equal(loaded.Schema) {
			t.Errorf("%s: got %+v, want it stale like %+v", language, applied.Meta, loaded.Meta)
		}
	}
	f("slovene")
	f("kazakh")
}

func TestUnlicensedStopwordsAreRefused(t *testing.T) {
	b := newFieldBench(t, 1)
	defer b.stop()
	b.index("t", textSchema(t, `"english"`), true)

	_, err := b.engine.CreateFieldIndex(t.Context(), "c", "t", textSchema(t, `"nepali"`), true)
	if api.KindOf(err) != api.KindUnsupported || !strings.Contains(err.Error(), "stopwords.custom") {
		t.Errorf("got %v, want a refusal that points to stopwords.custom", err)
	}
	if got := b.collection().Fields[0].Schema; !got.Equal(textSchema(t, `"english"`)) {
		t.Errorf("the refused request has changed the index to %s", got.Params)
	}
}
