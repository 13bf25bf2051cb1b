package auth

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth/token"
	"github.com/vectord/vectord/test/oracle"
)

var everyKey = Keys{APIKey: "secret", AltAPIKey: "other secret", ReadOnlyAPIKey: "look", JWTRBAC: true}

// signed returns a signed token.
func signed(t testing.TB, c token.Claims) string {
	t.Helper()
	text, err := token.Sign("secret", &c)
	if err != nil {
		t.Fatal(err)
	}
	return text
}

// opening returns a token that gives access to one collection.
func opening(t testing.TB, collection string, a token.Access) string {
	t.Helper()
	return signed(t, token.Claims{Collections: []token.Collection{{Name: collection, Access: a}}})
}

func create(t *testing.T, m *oracle.Model, collection string) {
	t.Helper()
	if err := m.CreateCollection(t.Context(), collection, api.DefaultCollectionConfig(1, api.Dot)); err != nil {
		t.Fatal(err)
	}
}

// TestUndeclared checks that a call without a declared permission or scope is refused for
// everybody.
func TestUndeclared(t *testing.T) {
	a := New(everyKey, oracle.New())
	full, err := a.Authenticate("secret")
	if err != nil {
		t.Fatal(err)
	}
	f := func(c Caller, needed Permission, s Scope, want bool) {
		t.Helper()
		if _, err := a.Authorize(&c, needed, s, "c"); (err == nil) != want {
			t.Errorf("%+v, %v, scope %d: %v", c, needed, s, err)
		}
	}
	f(full, Manage, ScopeCollection, true)
	f(full, 0, ScopeCollection, false)
	f(full, Manage, 0, false)
	f(Caller{}, Read, ScopeCollection, false)
	f(Caller{}, Read, ScopeListed, false)
	f(Caller{}, Read, ScopeServer, false)
}

// TestAliasIsResolvedOnce checks that a request uses the collection whose access was checked, even
// if the alias changes in between.
func TestAliasIsResolvedOnce(t *testing.T) {
	m := oracle.New()
	a := New(everyKey, m)
	create(t, m, "a")
	create(t, m, "b")
	if err := m.UpdateAliases(t.Context(), []api.AliasAction{{Create: &api.Alias{Name: "x", Collection: "a"}}}); err != nil {
		t.Fatal(err)
	}
	f := func(key, collection, want string) {
		t.Helper()
		c, err := a.Authenticate(key)
		if err != nil {
			t.Fatal(err)
		}
		got, err := a.Authorize(&c, Read, ScopeCollection, collection)
		if got != want || (err == nil) != (want != "") {
			t.Errorf("%s goes on as %q, %v, want %q", collection, got, err, want)
		}
	}
	f(opening(t, "a", token.Read), "x", "a")
	f(opening(t, "a", token.Read), "a", "a")
	f(opening(t, "b", token.Read), "x", "")
	f("look", "x", "x")
	f("secret", "absent", "absent")
}

// asked is a model with a replaceable HasMatch. It also records how often it was asked.
type asked struct {
	*oracle.Model
	hasMatch func(context.Context) (bool, error)
	times    atomic.Int64
}

func (a *asked) HasMatch(ctx context.Context, name string, f *api.Filter) (bool, error) {
	a.times.Add(1)
	if a.hasMatch != nil {
		return a.hasMatch(ctx)
	}
	return a.Model.HasMatch(ctx, name, f)
}

func TestValueExists(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := &asked{Model: oracle.New()}
		a := New(everyKey, e)
		key := signed(t, token.Claims{Access: token.Read, Subject: "s", Exists: &token.Exists{Collection: "users",
			Matches: []token.Match{{Key: "name", Value: []byte(`"ann"`)}, {Key: "on", Value: []byte("true")}}}})
		f := func(when string, want bool, wantAsked int64) {
			t.Helper()
			before := e.times.Load()
			c, err := a.Authenticate(key)
			var denied *Denial
			if want && (err != nil || c.subject != "s") ||
				!want && (!errors.As(err, &denied) || denied.Kind != BadToken) {
				t.Errorf("%s: %+v, %v", when, c, err)
			}
			if asked := e.times.Load() - before; asked != wantAsked {
				t.Errorf("%s: the engine was asked %d times, want %d", when, asked, wantAsked)
			}
		}
		f("without the collection", false, 1)
		create(t, e.Model, "users")
		upsert := func(payload string) {
			t.Helper()
			op := api.Operation{Kind: api.OpUpsert,
				Points: []api.Point{{ID: api.NumberID(1), Vectors: api.Unnamed([]float32{1}),
					Payload: []byte(payload)}}}
			if _, err := e.Write(t.Context(), "users", []api.Operation{op}, api.WriteOptions{}); err != nil {
				t.Fatal(err)
			}
		}
		f("at once again", false, 0)
		time.Sleep(existsFor)
		f("without the point", false, 1)
		upsert(`{"name":"ann","on":false}`)
		time.Sleep(existsFor)
		f("with one of two values", false, 1)
		upsert(`{"name":"ann","on":true}`)
		f("before the result is old", false, 0)
		time.Sleep(existsFor)
		f("with both", true, 1)
		f("at once again", true, 0)
		upsert(`{"name":"bob","on":true}`)
		time.Sleep(existsFor - time.Nanosecond)
		f("revoked a moment ago", true, 0)
		time.Sleep(time.Nanosecond)
		f("revoked", false, 1)
	})
}

// TestValueExistsIsBounded checks that a search that takes too long is cancelled, and that all
// requests that wait for it share its result.
func TestValueExistsIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := &asked{Model: oracle.New(), hasMatch: func(ctx context.Context) (bool, error) {
			<-ctx.Done()
			return false, ctx.Err()
		}}
		a := New(everyKey, e)
		key := signed(t, token.Claims{Exists: &token.Exists{Collection: "c",
			Matches: []token.Match{{Key: "a", Value: []byte("1")}}}})
		begin := time.Now()
		var wg sync.WaitGroup
		for range 10 {
			wg.Go(func() {
				if _, err := a.Authenticate(key); api.KindOf(err) != api.KindOverloaded {
					t.Errorf("%v", err)
				}
			})
		}
		wg.Wait()
		if d := time.Since(begin); d != existsWithin || e.times.Load() != 1 {
			t.Errorf("the engine was asked %d times within %v", e.times.Load(), d)
		}
	})
	e := &asked{Model: oracle.New(), hasMatch: func(context.Context) (bool, error) { return true, nil }}
	checks := newExistsChecks(e)
	for i := range existsKept + 100 {
		if ok, _, err := checks.check(&token.Exists{Collection: "c", Matches: []token.Match{{Key: fmt.Sprint("k", i), Value: []byte("1")}}}, false); !ok || err != nil {
			t.Fatal(ok, err)
		}
	}
	if n := checks.results.Len(); n != existsKept {
		t.Errorf("%d results are kept", n)
	}
	create(t, e.Model, "users")
	if err := e.UpdateAliases(t.Context(), []api.AliasAction{{Create: &api.Alias{Name: "y", Collection: "users"}}}); err != nil {
		t.Fatal(err)
	}
	if ok, _, err := checks.check(&token.Exists{Collection: "y", Matches: []token.Match{{Key: "k", Value: []byte("1")}}}, false); ok || err != nil {
		t.Errorf("an alias counts as its collection: %v, %v", ok, err)
	}
}

func BenchmarkAuthenticate(b *testing.B) {
	a := New(everyKey, oracle.New())
	for name, credential := range map[string]string{"key": "secret", "token": opening(b, "a", token.Read)} {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				if _, err := a.Authenticate(credential); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

// TestPartsOpenNothingElse checks which scopes are open to tokens for parts of the server. Scopes
// that do not mention such a part must be closed, including ScopeListed.
func TestPartsOpenNothingElse(t *testing.T) {
	m := oracle.New()
	create(t, m, "notes")
	if err := m.UpdateAliases(t.Context(), []api.AliasAction{{Create: &api.Alias{Name: "x", Collection: "notes"}}}); err != nil {
		t.Fatal(err)
	}
	a := New(everyKey, m)
	f := func(c token.Claims, team string, needed Permission, want ...Scope) {
		t.Helper()
		caller, err := a.Authenticate(signed(t, c))
		if err != nil {
			t.Fatal(err)
		}
		if _, err := a.Authorize(&caller, Read, ScopeQueues, ""); err == nil {
			t.Errorf("%+v opens queues before it is known which team the request is for", c)
		}
		caller.In(team)
		for s := ScopeServer; s <= ScopeListed; s++ {
			for _, collection := range []string{"notes", "x", "other"} {
				open := slices.Contains(want, s) && (s != ScopeMemories || collection != "other")
				name, err := a.Authorize(&caller, needed, s, collection)
				if (err == nil) != open || open && s == ScopeMemories && name != "notes" {
					t.Errorf("%+v, team %q, %v, scope %d, %s: %q, %v", c, team, needed, s, collection, name, err)
				}
			}
		}
	}
	queue := token.Claims{Queues: []token.Queue{{Name: "q", Access: token.QueueRead}, {Team: "red", Name: "q", Access: token.QueueRead}}}
	f(queue, "", Read, ScopeQueues, ScopeRun, ScopeChecked)
	f(queue, "red", Maintain, ScopeQueues, ScopeRun, ScopeChecked) // the scheduler that the method Tasks returns checks the queue
	f(queue, "blue", Read, ScopeChecked)
	team := token.Claims{Teams: []token.Team{{Name: "red", Access: token.Write}, {Name: "blue", Access: token.Read}}}
	f(team, "", Read, ScopeChecked)
	f(team, "red", Maintain, ScopeTeam, ScopeQueues, ScopeRun, ScopeChecked)
	f(team, "red", Manage, ScopeChecked)
	f(team, "blue", Read, ScopeTeam, ScopeQueues, ScopeRun, ScopeChecked)
	f(team, "blue", Write, ScopeChecked)
	memories := token.Claims{Memories: []token.Memories{{Collection: "notes", Scope: api.MemoryScope{UserID: "u"}, Access: token.Write}}}
	f(memories, "", Write, ScopeMemories, ScopeChecked)
	f(memories, "", Maintain, ScopeChecked)
	memories.Memories[0].Access = token.Read
	f(memories, "", Read, ScopeMemories, ScopeChecked)
	f(memories, "", Write, ScopeChecked)
}

// TestProvenance checks that a token for the memories of a scope cannot forge their origin, neither
// in a write nor in a completion.
func TestProvenance(t *testing.T) {
	m := oracle.New()
	create(t, m, "notes")
	caller, err := New(everyKey, m).Authenticate(signed(t, token.Claims{Subject: "ada",
		Memories: []token.Memories{{Collection: "notes", Scope: api.MemoryScope{UserID: "ada"}, Access: token.Write}}}))
	if err != nil {
		t.Fatal(err)
	}
	for _, forged := range []api.Memory{{Text: "x", Author: "admin"}, {Text: "x", SourceTask: "t"},
		{Text: "x", Metadata: []byte(`{"overrides":1}`)}, {Text: "x", Sources: []api.PointID{api.NumberID(1)}}} {
		memories := []api.Memory{forged}
		_, stored := caller.Memories(m, "notes").StoreMemories(t.Context(), "notes", memories, nil, api.WriteOptions{})
		_, completed := caller.NewMemories(t.Context(), m, "notes", memories)
		for _, err := range []error{stored, completed} {
			if denial, ok := err.(*Denial); !ok || denial.Kind != Forbidden {
				t.Errorf("%+v: %v, want a denial", forged, err)
			}
		}
	}
	own, err := caller.NewMemories(t.Context(), m, "notes", []api.Memory{{Text: "x"}, {Text: "y", Author: "ada"}})
	if err != nil || own[0].Author != "ada" || own[1].Author != "ada" {
		t.Errorf("%+v, %v", own, err)
	}
}
