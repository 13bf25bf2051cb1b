package engine

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/testutil"
)

// pickyModel refuses texts with the word "poison".
type pickyModel struct{ mirrorModel }

func (m pickyModel) Embed(ctx context.Context, all []string) ([][]float32, error) {
	if strings.Contains(strings.Join(all, " "), "poison") {
		return nil, api.Errorf(api.KindUnprocessable, "is refused")
	}
	return m.mirrorModel.Embed(ctx, all)
}

// newTenantBench returns a collection "c" with tenants, and the models "toy" and "mirror".
func newTenantBench(t *testing.T, l tenantLayout) *documentBench {
	c := newCluster(t)
	b := &documentBench{t: t, engine: c.base.engine}
	models := schema.Models{pickyModel{mirrorModel{toyModel{offset: 1}}}, countingModel{of: b}}
	give := func(db *DB) { db.models, db.reader.Models, db.backfiller.models = models, models, models }
	give(c.base.db)
	b.engine.reader.Models = models

	l.create(t, b.engine, api.DefaultCollectionConfig(toyDim, api.Cosine))
	for _, p := range b.engine.catalog.Get(1).Placement {
		c.Shard(p)
		give(c.shards[p.Shard].db)
	}
	return b
}

// ownVector is a vector that no model has made.
var ownVector = slices.Repeat([]float32{0.0625}, toyDim)

func (b *documentBench) writeOwnVector(name string, id api.PointID, payload string) error {
	point := api.Point{ID: id, Vectors: api.Unnamed(slices.Clone(ownVector)), Payload: []byte(payload)}
	return testutil.ErrOf(b.engine.Write(b.t.Context(), name, api.Upsert(point), api.WriteOptions{}))
}

func (b *documentBench) remember(name, model string) error {
	m := api.Memory{Text: "likes tea", Model: model}
	return testutil.ErrOf(b.engine.StoreMemories(b.t.Context(), name, []api.Memory{m}, &api.MemoryDedup{}, api.WriteOptions{}))
}

func TestOwnVectorsRefuseOnlyOwnTexts(t *testing.T) {
	t.Parallel()
	forEachTenantLayout(t, func(t *testing.T, l tenantLayout) {
		b := newTenantBench(t, l)
		f := func(name string, want api.Code) {
			t.Helper()
			_, searched := b.engine.SearchMemories(t.Context(), name, api.MemoryQuery{Text: "tea", Limit: 1})
			_, stored := b.engine.StoreDocuments(t.Context(), name, []api.NewDocument{edition("a", "new")}, api.DocumentOptions{})
			for i, err := range []error{searched, stored, b.remember(name, "")} {
				if (err == nil) != (want == "") || err != nil && api.CodeOf(err) != want {
					t.Errorf("%s, request %d: got %v, want %q", name, i, err, want)
				}
			}
		}

		if err := b.remember("c:a", "mirror"); api.CodeOf(err) != api.CodeModelMismatch {
			t.Errorf("a tenant has chosen the model: %v", err)
		}
		testutil.Must(t, b.writeOwnVector("c:a", randomUUID(1), `{"text":"mine"}`))
		f("c:a", api.CodeModelMismatch)
		if l.keys == nil {
			f("c", "")
		}
		f("c:b", "")
		f("c:a", api.CodeModelMismatch) // although the collection has a fingerprint now

		testutil.Must(t, b.engine.ChangeModel(t.Context(), "c", api.ModelChange{Model: "toy", KeepVectors: true}))
		f("c:a", "")
	})
}

// inEachTenantBench runs a test with a fake clock in each layout.
func inEachTenantBench(t *testing.T, test func(t *testing.T, b *documentBench)) {
	forEachTenantLayout(t, func(t *testing.T, l tenantLayout) {
		synctest.Test(t, func(t *testing.T) { test(t, newTenantBench(t, l)) })
	})
}

// addFor stores a tenant's document whose passages end with its name, and does not wait for them.
func (b *documentBench) addFor(tenant string, passages int) {
	b.t.Helper()
	d := api.NewDocument{Name: "book.md"}
	for i := range passages {
		d.Text += fmt.Sprintf("# Chapter\n%d of %s\n", i, tenant)
	}
	_, err := b.engine.StoreDocuments(b.t.Context(), "c:"+tenant, []api.NewDocument{d}, api.DocumentOptions{NoWait: true})
	testutil.Must(b.t, err)
}

func (b *documentBench) hasStatus(name string, want api.CollectionStatus) {
	b.t.Helper()
	if info, err := b.engine.CollectionInfo(name); info.Status != want || err != nil {
		b.t.Errorf("%s is %s, want %s: %s, %v", name, info.Status, want, info.Problem, err)
	}
}

// TestTenantsTakeTurnsAtDocuments lets loud tenants write before and after a quiet one.
func TestTenantsTakeTurnsAtDocuments(t *testing.T) {
	t.Parallel()
	f := func(l tenantLayout, loud int) {
		synctest.Test(t, func(t *testing.T) {
			b := newTenantBench(t, l)
			tenants := make(chan bool) // whether a passage is the quiet tenant's
			b.beforeEmbedding.Store(new(func(ctx context.Context, text string) error {
				quiet := strings.Contains(text, "of b")
				if (reqctx.Tenant(ctx) == "b") != quiet {
					t.Errorf("the context of %q names another tenant", text)
				}

				select {
				case tenants <- quiet:
				case <-ctx.Done():
				}
				return ctx.Err()
			}))

			for i := range loud {
				b.addFor(fmt.Sprint("a", i), 6*embeddedPerCommand)
			}
			for range loud*embeddedPerCommand + 1 { // each has had its turn
				<-tenants
			}
			b.addFor("b", 1)
			b.addFor("a0", 10*embeddedPerCommand)

			for before := 0; !<-tenants; before++ {
				if before > embeddedPerCommand {
					t.Fatalf("the quiet tenant waits for more than %d passages", embeddedPerCommand)
				}
			}
		})
	}
	f(tenantLayout{field: "tenant"}, 1)
	f(tenantLayout{field: "tenant"}, 3*passageBatchesMax)
	f(tenantLayout{keys: []string{"a0", "a1", "a2", "b"}}, 3)
}

func TestSlowCallHoldsUpNoOtherTenant(t *testing.T) {
	t.Parallel()
	inEachTenantBench(t, func(t *testing.T, b *documentBench) {
		b.beforeEmbedding.Store(new(func(ctx context.Context, text string) error {
			if strings.Contains(text, "of a") {
				<-ctx.Done()
			}
			return ctx.Err()
		}))
		b.addFor("a", 4*embeddedPerCommand)
		synctest.Wait()

		_, err := b.engine.StoreDocuments(t.Context(), "c:b", []api.NewDocument{edition("b", "new")}, api.DocumentOptions{NoWait: true})
		testutil.Must(t, err)
		time.Sleep(2 * slowCallAfter)
		b.hasStatus("c:a", api.StatusYellow)
		b.hasStatus("c:b", api.StatusGreen)
		b.hasStatus("c", api.StatusGreen)
		if got := b.embedded.Load(); got != editionPassages {
			t.Errorf("%d passages were embedded, want %d", got, editionPassages)
		}
	})
}

func TestFailingTextConcernsOnlyItsTenant(t *testing.T) {
	t.Parallel()
	inEachTenantBench(t, func(t *testing.T, b *documentBench) {
		for _, failure := range []error{errors.New("internal error"), api.Errorf(api.KindUnprocessable, "too long")} {
			b.beforeEmbedding.Store(new(func(_ context.Context, text string) error {
				if strings.Contains(text, "of a") {
					return failure
				}
				return nil
			}))
			b.addFor("a", 3)
			b.addFor("b", 3)
			time.Sleep(time.Minute)
			b.hasStatus("c:a", api.StatusRed)
			b.hasStatus("c:b", api.StatusGreen)
			b.hasStatus("c", api.StatusGreen)

			b.beforeEmbedding.Store(nil)
			time.Sleep(2 * time.Minute)
			b.hasStatus("c:a", api.StatusGreen)
			marked := &api.Filter{Must: []api.Condition{api.IsTrue("embedding_failed")}}
			if n, err := b.engine.Count(t.Context(), "c", api.CountRequest{Filter: marked}); n != 0 || err != nil {
				t.Errorf("%d passages are still marked: %v", n, err)
			}
			testutil.Must(t, testutil.ErrOf(b.engine.DeleteDocuments(t.Context(), "c:a", []string{"book.md"})))
		}
	})
}

// changeModel begins a change to the model "mirror", and returns the info a minute later.
func (b *documentBench) changeModel(meanwhile func()) api.CollectionInfo {
	b.t.Helper()
	ctx, stop := context.WithTimeout(b.t.Context(), time.Minute)
	defer stop()
	testutil.Must(b.t, b.engine.ChangeModel(ctx, "c", api.ModelChange{Model: "mirror"}))
	meanwhile()
	b.engine.SwitchModels(ctx)
	return b.info()
}

func TestOneTenantHoldsUpNoChangeOfTheModel(t *testing.T) {
	t.Parallel()
	inEachTenantBench(t, func(t *testing.T, b *documentBench) {
		testutil.Must(t, b.remember("c:b", ""))
		var ids []api.PointID
		for i, payload := range []string{``, `{"text":7,"_former_vectors":1}`, `{"text":"poison"}`} {
			ids = append(ids, randomUUID(i))
			testutil.Must(t, b.writeOwnVector("c:a", ids[i], payload))
		}

		if info := b.changeModel(func() {}); info.ModelChange != nil || info.Status != api.StatusGreen {
			t.Fatalf("the collection is %s with %+v: %s", info.Status, info.ModelChange, info.Problem)
		}
		if hits, err := b.engine.SearchMemories(t.Context(), "c:b", api.MemoryQuery{Text: "tea", Limit: 1}); len(hits) != 1 {
			t.Errorf("the other tenant finds %d memories, want 1: %v", len(hits), err)
		}

		found, err := b.engine.Retrieve(t.Context(), "c:a", api.RetrieveRequest{IDs: ids, Select: api.Selection{Payload: true, Vectors: true}})
		if len(found) != len(ids) {
			t.Fatalf("%d points are left, want %d: %v", len(found), len(ids), err)
		}
		for _, r := range found {
			var kept struct {
				Vectors map[string][]float32 `json:"_former_vectors"`
			}
			testutil.Must(t, json.Unmarshal(r.Payload, &kept))
			if len(r.Vectors) > 0 || !slices.Equal(kept.Vectors[""], ownVector) {
				t.Errorf("point %s has %d vectors and the payload %.80s", r.ID, len(r.Vectors), r.Payload)
			}
		}
	})
}

// TestChangeOfTheModelKeepsPlainVectors changes the model although the points have no texts.
func TestChangeOfTheModelKeepsPlainVectors(t *testing.T) {
	t.Parallel()
	for _, tenants := range [][]string{{"c:a"}, {"c:a", "c:b"}} {
		inEachTenantBench(t, func(t *testing.T, b *documentBench) {
			for i, name := range tenants {
				testutil.Must(t, b.writeOwnVector(name, randomUUID(i), ``))
			}

			info := b.changeModel(func() {
				if err := b.writeOwnVector("c:a", randomUUID(9), ``); api.KindOf(err) != api.KindConflict {
					t.Errorf("another point without a text: %v", err)
				}
			})
			if p := info.ModelChange; p == nil || p.WithoutText != len(tenants) || info.Status != api.StatusRed {
				t.Errorf("the collection is %s with %+v, want that it waits for %d points", info.Status, p, len(tenants))
			}
		})
	}
}

func TestFewPointsHoldUpNoChangeOfTheModel(t *testing.T) {
	t.Parallel()
	inEachTenantBench(t, func(t *testing.T, b *documentBench) {
		testutil.Must(t, b.remember("c:b", ""))
		testutil.Must(t, b.writeOwnVector("c:a", randomUUID(1), ``))
		testutil.Must(t, b.writeOwnVector("c:b", randomUUID(2), ``))

		if info := b.changeModel(func() {}); info.ModelChange != nil {
			t.Errorf("the change waits: %s", info.Problem)
		}
	})
}

func TestWaitingChangeIsRedOnlyForItsCause(t *testing.T) {
	t.Parallel()
	for _, distributed := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			b := newTenantBench(t, tenantLayout{field: "tenant", distributed: distributed})
			testutil.Must(t, b.remember("c:quiet", ""))
			for i := range setAsideFloor {
				testutil.Must(t, b.writeOwnVector("c:a", randomUUID(2*i), ``))
				testutil.Must(t, b.writeOwnVector("c:b", randomUUID(2*i+1), ``))
			}

			b.changeModel(func() {})
			b.hasStatus("c", api.StatusRed)
			b.hasStatus("c:a", api.StatusRed)
			b.hasStatus("c:b", api.StatusRed)
			b.hasStatus("c:quiet", api.StatusYellow)
		})
	}
}

func TestEqualVectorsOfATenantHoldUpNoChangeOfTheModel(t *testing.T) {
	t.Parallel()
	inEachTenantBench(t, func(t *testing.T, b *documentBench) {
		for i := range 4 * verifiedTextsMin {
			testutil.Must(t, b.writeOwnVector("c:a", randomUUID(i), fmt.Sprintf(`{"text":"tea %d"}`, i))) // the model skips digits
		}
		if info := b.changeModel(func() {}); info.ModelChange != nil {
			t.Errorf("the change waits: %s", info.Problem)
		}
	})
}
