package server

import (
	"compress/gzip"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"runtime/pprof"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth/token"
	"github.com/vectord/vectord/internal/monitor"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/test/oracle"
)

func TestAccess(t *testing.T) {
	open := start(t, oracle.New(), Options{})
	open.ok("GET", "/access", "", `{"key_required":false,"accepted":true,"credential":"none","permission":"manage",`+
		`"collections":[],"memories":[],"teams":[],"queues":[]}`)

	h := start(t, oracle.New(), everyKey)
	f := func(key, want string) {
		t.Helper()
		h.key = key
		h.ok("GET", "/access", "", `{"key_required":true,`+want+`}`)
	}
	const nothing = `"permission":"none","collections":[],"memories":[],"teams":[],"queues":[]`
	const everything = `"permission":"manage","collections":[],"memories":[],"teams":[],"queues":[]`
	f("", `"accepted":false,"reason":"Must provide an API key or an Authorization bearer token","credential":"none",`+nothing)
	f("guess", `"accepted":false,"reason":"Invalid API key or token","credential":"none",`+nothing)
	f("secret", `"accepted":true,"credential":"api-key",`+everything)
	f("other secret", `"accepted":true,"credential":"alt-api-key",`+everything)
	f("look", `"accepted":true,"credential":"read-only-api-key",`+strings.Replace(everything, "manage", "read", 1))
	f(signed(t, "secret", token.Claims{Access: token.Read, Expires: time.Now().Add(-time.Hour)}),
		`"accepted":false,"reason":"the token has expired","credential":"none",`+nothing)
	f(signed(t, "secret", token.Claims{Subject: "ada",
		Collections: []token.Collection{{Name: "notes", Access: token.WritePoints}},
		Memories:    []token.Memories{{Collection: "facts", Scope: api.MemoryScope{UserID: "ada"}, Access: token.Read}},
		Teams:       []token.Team{{Name: "blue", Access: token.Write}},
		Queues:      []token.Queue{{Name: "mail", Access: token.QueueWork}, {Team: "red", Name: "mail", Access: token.QueueAll}}}),
		`"accepted":true,"credential":"token","subject":"ada","permission":"none",`+
			`"collections":[{"name":"notes","permission":"write"}],`+
			`"memories":[{"collection":"facts","scope":{"user_id":"ada"},"permission":"read"}],`+
			`"teams":[{"name":"blue","permission":"maintain"}],`+
			`"queues":[{"name":"mail","access":"work"},{"name":"mail","team":"red","access":"rw"}]`)
}

func TestTextModels(t *testing.T) {
	h := start(t, oracle.New(), everyKey)
	h.key = opening(t, "c", token.Read)
	h.ok("GET", "/models", "", `{"models":[{"name":"Qdrant/bm25","kind":"sparse","default":true}]}`)
	h.key = "guess"
	if status, response, _ := h.send("GET", "/models", nil); status != 401 {
		t.Errorf("a wrong key: %d %s", status, response)
	}
}

// overview returns the server's response to GET /overview.
func (h *harness) overview() (o monitor.Overview) {
	h.t.Helper()
	status, response, _ := h.send("GET", "/overview", nil)
	if status != 200 {
		h.t.Fatalf("GET /overview: %d %s", status, response)
	}
	if err := json.Unmarshal([]byte(result(h.t, response)), &o); err != nil {
		h.t.Fatal(err)
	}
	return o
}

func TestOverview(t *testing.T) {
	o := everyKey
	o.Scheduler = newScheduler(t)
	o.Usage = func() monitor.Usage {
		return monitor.Usage{MemoryBytes: 5, DiskFreeBytes: 50, DiskCapacityBytes: 100}
	}
	h := start(t, oracle.New(), o)
	h.key = "secret"
	h.ok("PUT", "/collections/a", `{"vectors":{"size":2,"distance":"Dot"},"sparse_vectors":{"words":{}}}`, "true")
	h.ok("PUT", "/collections/b", `{"vectors":{"rows":{"size":3,"distance":"Cosine","multivector_config":{"comparator":"max_sim"}}}}`, "true")
	h.ok("PUT", "/collections/a/points?wait=true", `{"points":[{"id":1,"vector":[1,0]}]}`, "")
	h.ok("PUT", "/queues/mail", "", "true")
	h.ok("PUT", "/agents/ann", `{"queues":["mail"]}`, "")

	got := h.overview()
	if got.Node == nil || got.Node.MemoryBytes != 5 || got.Node.Version != api.Version || got.Node.StartedAt == 0 ||
		got.Cluster != nil || got.Agents[api.AgentActive] != 1 {
		t.Errorf("node %+v, cluster %+v, agents %v", got.Node, got.Cluster, got.Agents)
	}
	if got.CollectionsTotal != 2 || len(got.Collections) != 2 || got.QueuesTotal != 1 || got.Queues[0].Name != "mail" {
		t.Fatalf("%+v", got)
	}
	a, b := got.Collections[0], got.Collections[1]
	if want := (monitor.Vectors{Kind: "dense", Size: 2, Distance: "Dot"}); a.Points != 1 || a.Vectors[0] != want {
		t.Errorf("collection a: %+v, want vectors %+v", a, want)
	}
	if want := (monitor.Vectors{Name: "words", Kind: "sparse", Text: true}); a.Vectors[1] != want {
		t.Errorf("collection a: %+v, want vectors %+v", a, want)
	}
	if want := (monitor.Vectors{Name: "rows", Kind: "multi", Size: 3, Distance: "Cosine"}); b.Vectors[0] != want {
		t.Errorf("collection b: %+v, want vectors %+v", b, want)
	}
	if len(got.Warnings) != 0 {
		t.Errorf("warnings: %v", got.Warnings)
	}

	h.key = opening(t, "b", token.Read)
	if got := h.overview(); got.Node != nil || got.Agents != nil || got.CollectionsTotal != 1 || got.Collections[0].Name != "b" ||
		got.QueuesTotal != 0 {
		t.Errorf("with a token for collection b: %+v", got)
	}
	h.key = signed(t, "secret", token.Claims{Queues: []token.Queue{{Name: "mail", Access: token.QueueRead}}})
	if got := h.overview(); got.Node != nil || got.CollectionsTotal != 0 || got.QueuesTotal != 1 {
		t.Errorf("with a token for queue mail: %+v", got)
	}
}

// unreachable is a cluster whose leader does not answer.
type unreachable struct{ *fakeCluster }

func (unreachable) Forward(ctx context.Context, _ []byte) ([]byte, error) {
	<-ctx.Done()
	return nil, api.Refuse(api.KindClosed, api.CodeNotLeader, "the cluster has no leader at present")
}

func TestOverviewOfCluster(t *testing.T) {
	peers := []api.Peer{{ID: 1, Alive: true, Voter: true}, {ID: 2, Address: "b:6336", Voter: true}}
	cluster := &fakeCluster{peers: peers}
	h := start(t, oracle.New(), Options{Cluster: cluster})
	response, err := http.Get("http://" + h.addr + "/overview") // the fake answers with something else, so do not check the form
	if err != nil {
		t.Fatal(err)
	}
	response.Body.Close()
	if want := []string{"forward GET /overview"}; !slices.Equal(cluster.calls, want) {
		t.Errorf("a follower calls %q, want %q", cluster.calls, want)
	}
	alone := start(t, oracle.New(), Options{Cluster: unreachable{&fakeCluster{peers: peers, behind: true}}})
	got := alone.overview()
	if got.Cluster == nil || got.Cluster.Nodes != 2 || got.Cluster.Alive != 1 || got.Cluster.Leader != 0 {
		t.Errorf("cluster %+v", got.Cluster)
	}
	var texts []string
	for _, w := range got.Warnings {
		texts = append(texts, w.Text)
	}
	if all := strings.Join(texts, "\n"); len(texts) != 3 || !strings.Contains(all, "no majority") || !strings.Contains(all, "Node 2 at b:6336 does not answer.") ||
		!strings.Contains(all, "has not caught up") {
		t.Errorf("warnings %q", texts)
	}
	leading := start(t, oracle.New(), Options{Cluster: &fakeCluster{peers: []api.Peer{{ID: 1, Alive: true, Voter: true, Leader: true}}, leads: true}})
	if got := leading.overview(); got.Cluster.Leader != 1 || len(got.Warnings) != 0 {
		t.Errorf("%+v, warnings %v", got.Cluster, got.Warnings)
	}
}

// slowEngine is an engine that remembers slow searches in two collections.
type slowEngine struct{ Engine }

func (slowEngine) SlowSearches() []api.SlowSearch {
	return []api.SlowSearch{{Collection: "a", TookMS: 9, Kind: api.SearchedPoints}, {Collection: "b", TookMS: 5, Kind: api.SearchedPoints},
		{Collection: "a", TookMS: 3, Kind: api.SearchedPoints}}
}

func TestSlowSearches(t *testing.T) {
	h := start(t, slowEngine{oracle.New()}, everyKey)
	f := func(key, query, want string) {
		t.Helper()
		h.key = key
		_, response, _ := h.send("GET", "/searches/slow"+query, nil)
		var got struct{ Searches []api.SlowSearch }
		if err := json.Unmarshal([]byte(result(t, response)), &got); err != nil {
			t.Fatal(err)
		}
		text := ""
		for _, s := range got.Searches {
			text += fmt.Sprint(s.Collection, s.TookMS, " ")
		}
		if text != want {
			t.Errorf("%s: got %q, want %q", query, text, want)
		}
	}
	f("look", "", "a9 b5 a3 ")
	f("look", "?limit=2", "a9 b5 ")
	f(opening(t, "a", token.Read), "", "a9 a3 ")
	h.refused(422, "GET", "/searches/slow?limit=201", "", "Validation error in query parameters: [limit: value 201 invalid, must be from 1 to 200]")
}

func TestProfiles(t *testing.T) {
	h := start(t, oracle.New(), everyKey)
	for _, name := range []string{"heap", "heap?gc=1", "goroutine", "profile?seconds=1"} {
		h.key = "look"
		if code, _, _ := h.send("GET", profilesPath+name, nil); code != 403 {
			t.Errorf("%s: a reader gets the status %d", name, code)
		}
		h.key = "secret"
		_, response, _ := h.send("GET", profilesPath+name, nil)
		unzipped, err := gzip.NewReader(strings.NewReader(response))
		testutil.Must(t, err)
		if profile, err := io.ReadAll(unzipped); err != nil || !strings.Contains(string(profile), "count") {
			t.Errorf("%s: got %q, %v", name, profile, err)
		}
	}
	for name, want := range map[string]string{"heap?debug=1": "heap profile:", "goroutine?debug=2": "[running]:"} {
		if _, text, _ := h.send("GET", profilesPath+name, nil); !strings.Contains(text, want) {
			t.Errorf("%s: got %.200q", name, text)
		}
	}
	h.refused(422, "GET", profilesPath+"profile?seconds=301", "", "Validation error in query parameters: [seconds: value 301 invalid, must be from 1 to 300]")
	if pprof.StartCPUProfile(io.Discard) == nil { // otherwise the test itself is being profiled
		defer pprof.StopCPUProfile()
	}
	h.refused(409, "GET", profilesPath+"profile?seconds=30", "", "Wrong input: another CPU profile is being taken")
}

// TestHistory checks that the server measures while it serves.
func TestHistory(t *testing.T) {
	var reads atomic.Int64
	h := start(t, oracle.New(), Options{Measures: func() []monitor.SeriesGroup {
		return []monitor.SeriesGroup{{Series: []monitor.Series{{Name: "x", Unit: monitor.Count}},
			Read: func(values []float64) { values[0] = float64(reads.Add(1)) }}}
	}})
	testutil.Eventually(t, "the server measures", func() bool { return reads.Load() > 0 })
	_, response, _ := h.send("GET", "/history?since=0", nil)
	var got monitor.Report
	if err := json.Unmarshal([]byte(result(t, response)), &struct{ Series *[]monitor.Series }{&got.Series}); err != nil {
		t.Fatal(err)
	}
	if len(got.Series) != 3 || got.Series[0].Name != "x" || got.Series[1].Name != "requests" {
		t.Errorf("series %+v", got.Series)
	}
	if status, response, _ := h.send("GET", "/history?since=x", nil); status != 400 {
		t.Errorf("since=x: %d %s", status, response)
	}
}
