package engine

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/google/uuid"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/quota"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/testutil"
)

// limitedTenants has the collection "c" with vectors of 8 bytes, and a quota for each tenant.
type limitedTenants struct {
	t  *testing.T
	co *Coordinator
}

func withQuota(t *testing.T, l tenantLayout, limits string) limitedTenants {
	co := newCluster(t).base.engine
	co.quotas = new(quota.Tenants)
	co.quotas.Follow(quota.Key(""), []byte(limits))
	l.create(t, co, api.DefaultCollectionConfig(2, api.Dot))
	return limitedTenants{t, co}
}

// write sends a request, which ends like those of a server.
func (l limitedTenants) write(ctx context.Context, tenant string, ops []api.Operation) (accepted bool) {
	l.t.Helper()
	ctx, end := context.WithCancel(ctx)
	defer end()

	_, err := l.co.Write(ctx, api.OfTenant("c", tenant), ops, api.WriteOptions{})
	if err != nil && api.CodeOf(err) != api.CodeQuotaExceeded {
		l.t.Error(err)
	}
	return err == nil
}

func (l limitedTenants) usage(tenant string) api.TenantUsage {
	l.t.Helper()
	u, err := l.co.TenantUsage(l.t.Context(), tenant)
	testutil.Must(l.t, err)
	return u
}

func newID() api.PointID { return api.UUIDID(uuid.New()) }

func textOfSize(bytes int) []byte { return fmt.Appendf(nil, `{"t":%q}`, strings.Repeat("x", bytes)) }

func pointOfSize(id api.PointID, bytes int) []api.Operation {
	return api.Upsert(api.Point{ID: id, Vectors: api.Unnamed([]float32{1, 0}), Payload: textOfSize(bytes)})
}

func TestQuotaOfBytes(t *testing.T) {
	t.Parallel()
	forEachTenantLayout(t, func(t *testing.T, layout tenantLayout) {
		l, first := withQuota(t, layout, `{"bytes": 2500}`), newID()
		f := func(what, tenant string, ops []api.Operation, want bool) {
			t.Helper()
			if got := l.write(t.Context(), tenant, ops); got != want {
				t.Fatalf("%s: accepted is %t with %+v", what, got, l.usage(tenant))
			}
		}

		f("the first point", "a", pointOfSize(first, 1000), true)
		f("the second point", "a", pointOfSize(newID(), 1000), true)
		f("the third point", "a", pointOfSize(newID(), 1000), false)
		f("another tenant", "b", pointOfSize(newID(), 2000), true)
		f("a replacement", "a", pointOfSize(first, 1200), true)
		f("a much larger replacement", "a", pointOfSize(first, 1600), false)
		f("a payload for both points", "a", []api.Operation{{Kind: api.OpSetPayload, Filter: &api.Filter{}, Payload: textOfSize(200)}}, false)
		if u := l.usage("a"); u.Points != 2 || u.Bytes < 2200+2*8 || u.Bytes > 2300 {
			t.Errorf("got %+v, want 2 points with a little more than 2200 bytes", u)
		}

		if !l.write(reqctx.Unrestricting(t.Context()), "a", pointOfSize(newID(), 1000)) {
			t.Error("the quota has refused a restore")
		}
		f("a deletion", "a", []api.Operation{{Kind: api.OpDelete, IDs: []api.PointID{first}}}, true)
		f("a point in the freed room", "a", pointOfSize(newID(), 100), true)
	})
}

func TestQuotaOfBytesHasNoLoopholes(t *testing.T) {
	t.Parallel()
	forEachTenantLayout(t, func(t *testing.T, layout tenantLayout) {
		l, big := withQuota(t, layout, `{"bytes": 2500}`), newID()
		f := func(what string, want bool, ops ...[]api.Operation) {
			t.Helper()
			if got := l.write(t.Context(), "a", slices.Concat(ops...)); got != want {
				t.Fatalf("%s: accepted is %t with %+v", what, got, l.usage("a"))
			}
		}
		swap := func(mode api.UpdateMode, condition *api.Filter) []api.Operation {
			points := slices.Concat(pointOfSize(big, 0)[0].Points, pointOfSize(newID(), 1900)[0].Points)
			return []api.Operation{{Kind: api.OpUpsert, Points: points, UpdateMode: mode, UpdateFilter: condition}}
		}
		set := func(bytes int, filter *api.Filter) []api.Operation {
			return []api.Operation{{Kind: api.OpSetPayload, Filter: filter, Payload: textOfSize(bytes)}}
		}
		withoutText := &api.Filter{Must: []api.Condition{{IsEmpty: "t"}}}
		deleteTexts := []api.Operation{{Kind: api.OpDeletePayload, Filter: &api.Filter{}, Keys: []string{"t"}}}

		f("the first point", true, pointOfSize(big, 2000))
		f("insert_only", false, swap(api.WriteNew, nil))
		f("update_filter", false, swap(api.WriteAll, withoutText))
		f("room from a later operation, which may fail", false, pointOfSize(newID(), 1900), pointOfSize(big, 0))
		f("a payload for new points", false, pointOfSize(newID(), 0), pointOfSize(newID(), 0), set(250, api.FieldIs("t", "")))
		f("the second point", true, pointOfSize(newID(), 1))
		f("a payload for points that match later", false, deleteTexts, set(300, withoutText))

		inArray := []api.Operation{{Kind: api.OpSetPayload, IDs: []api.PointID{big}, Key: "a[]", Payload: textOfSize(1)}}
		if _, err := l.co.Write(t.Context(), "c:a", inArray, api.WriteOptions{}); api.KindOf(err) != api.KindUnprocessable {
			t.Errorf("a payload for all elements of an array: got %v, want a refusal", err)
		}

		l.co.quotas.Follow(quota.Key(""), []byte(`{"bytes": 10}`))
		f("a payload beyond the quota", false, set(1, withoutText))
		f("an equal replacement beyond the quota", true, pointOfSize(big, 2000))
		f("a larger replacement beyond the quota", false, pointOfSize(big, 2001))
		f("a deletion beyond the quota", true, api.Delete(big))
	})
}

func TestFullTenantReplacesDocuments(t *testing.T) {
	t.Parallel()
	inEachTenantBench(t, func(t *testing.T, b *documentBench) {
		f := func(what, word string, passages int, want api.Code) {
			t.Helper()
			d := api.NewDocument{Name: "book.md", Text: strings.Repeat("# Chapter\n"+word+"\n", passages)}
			_, err := b.engine.StoreDocuments(t.Context(), "c:a", []api.NewDocument{d}, api.DocumentOptions{NoWait: true})
			if (err == nil) != (want == "") || err != nil && api.CodeOf(err) != want {
				t.Fatalf("%s: got %v, want %q", what, err, want)
			}
		}

		f("the first revision", "tea", 3, "")
		used, err := b.engine.TenantUsage(t.Context(), "a")
		testutil.Must(t, err)
		b.engine.quotas = new(quota.Tenants)
		b.engine.quotas.Follow(quota.Key(""), fmt.Appendf(nil, `{"points": %d, "bytes": %d}`, used.Points, used.Bytes))

		f("more passages", "tea", 4, api.CodeQuotaExceeded)
		f("longer passages", "coffee", 3, api.CodeQuotaExceeded)
		f("an equal size", "rum", 3, "")
		f("a shorter revision", "gin", 2, "")

		// Without its last step, a write leaves a second revision behind.
		ctx := reqctx.Unrestricting(t.Context())
		store, err := b.engine.documentsOf("c:a")
		testutil.Must(t, err)
		model, err := b.engine.documentModel(store.Collection)
		testutil.Must(t, err)
		interrupted, err := store.NewWrite(ctx, model, []api.NewDocument{{Name: "book.md", Text: "left behind"}})
		testutil.Must(t, err)
		testutil.Must(t, interrupted.Stage(ctx))
		f("a third revision", "ale", 2, api.CodeQuotaExceeded)
	})
}

func TestConcurrentWritesKeepTheQuota(t *testing.T) {
	t.Parallel()
	const points = 200
	l := withQuota(t, tenantLayout{field: "tenant"}, fmt.Sprintf(`{"points": %d}`, points))

	var accepted atomic.Int64
	fill := func() {
		for l.write(t.Context(), "a", pointOfSize(newID(), 1)) {
			accepted.Add(1)
		}
	}
	var writers sync.WaitGroup
	for range 16 {
		writers.Go(fill)
	}
	writers.Wait()
	fill() // a write may have counted twice, just before its request ended

	if got := l.usage("a").Points; got != points || accepted.Load() != points {
		t.Errorf("got %d points from %d writes, want %d", got, accepted.Load(), points)
	}
}
