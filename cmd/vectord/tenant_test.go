package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
)

const tenantIndex = `{"field_name":"org","field_schema":{"type":"keyword","is_tenant":true}}`

func (t *importTest) call(method, path, body string) string {
	t.Helper()
	return ask(t.T, method, t.url+path, body)
}

func TestExportKeepsShardKeysAndStrictMode(test *testing.T) {
	t := newImportTest(test)
	const strict = `{"enabled":true,"max_query_limit":2,"upsert_max_batchsize":1,"read_rate_limit":1,"write_rate_limit":1,` +
		`"max_points_count":1,"max_payload_index_count":0,"require_tenant_filter":true}`
	f := func(name string, keys ...string) {
		t.Helper()
		path := "/collections/" + name
		t.call("PUT", path, `{"vectors":{"size":2,"distance":"Dot"},"sharding_method":"custom"}`)
		t.call("PUT", path+"/index?wait=true", tenantIndex)
		t.call("PUT", path+"/shards", `{"shard_key":"empty","shards_number":3}`)
		for i, key := range keys {
			t.call("PUT", path+"/shards", `{"shard_key":`+key+`}`)
			t.call("PUT", path+"/points", fmt.Sprintf(`{"shard_key":%s,"batch":{"ids":[1,2,3],"vectors":[[%d,1],[0,2],[0,3]]}}`, key, i))
		}
		describe := func(name string) string {
			t.call("PATCH", "/collections/"+name, `{"strict_mode_config":{"enabled":false}}`)
			return t.points(name) + t.call("GET", "/collections/"+name+"/cluster", "")
		}
		want := describe(name)
		t.call("PATCH", path, `{"strict_mode_config":`+strict+`}`)
		for _, copied := range []string{name + ".parquet", name + ".jsonl"} {
			file := filepath.Join(t.dir, copied)
			t.expect(exitOK, fmt.Sprint(3*len(keys), " points"), "export", file, "--collection", name)
			t.expect(exitOK, "", "import", file, "--collection", copied, "--create")
			for _, name := range []string{name, copied} {
				if info := t.call("GET", "/collections/"+name, ""); !strings.Contains(info, `"enabled":true`) {
					t.Errorf("%s has lost its strict mode: %s", name, info)
				}
			}
			if got := describe(copied); got != want {
				t.Errorf("%s: imported\n%s, want\n%s", copied, got, want)
			}
			t.expect(exitError, "would replace each other", "import", file, "--collection", "plain")
		}
	}
	t.call("PUT", "/collections/plain", `{"vectors":{"size":2,"distance":"Dot"},"strict_mode_config":{"enabled":true,"upsert_max_batchsize":1}}`)
	f("names", `"1"`, `"\"1\""`, `"[1, 2]"`)
	f("mixed", `"1"`, `1`, `18446744073709551615`)

	rows := t.file("rows.jsonl", `{"id":8,"vector":[1,2]}`+"\n"+`{"id":9,"vector":[1,2]}`)
	t.expect(exitOK, "2 written", "import", rows, "--collection", "plain")
	t.expect(exitError, "name one, as in", "import", rows, "--collection", "mixed.jsonl")
	t.expect(exitOK, "2 written", "import", rows, "--collection", "mixed.jsonl:empty")
	t.expect(exitError, "--create creates it", "import", rows, "--collection", "mixed.jsonl:new")
}

// tenantService has the tenants acme and globex in all kinds of collections, and in a queue.
func tenantService(test *testing.T) *importTest {
	t := newImportTest(test)
	const config = `{"vectors":{"size":256,"distance":"Cosine"}`
	t.call("PUT", "/collections/field", config+`}`)
	t.call("PUT", "/collections/unrelated", config+`}`)
	for name, keys := range map[string][]string{"keys": {"acme", "globex"}, "tiers": {"default", "globex"}} {
		t.call("PUT", "/collections/"+name, config+`,"sharding_method":"custom"}`)
		for _, key := range keys {
			t.call("PUT", "/collections/"+name+"/shards", `{"shard_key":"`+key+`"}`)
		}
	}
	t.call("PUT", "/collections/field/index?wait=true", tenantIndex)
	t.call("PUT", "/collections/tiers/index?wait=true", tenantIndex)
	for i, tenant := range []string{"acme", "globex"} {
		for _, name := range tenantCollections {
			path := "/collections/" + name + ":" + tenant
			t.call("PUT", path+"/memories", `{"memories":[{"text":"the secret of `+tenant+`"}]}`)
			t.call("POST", path+"/memories", `{"messages":[{"role":"user","content":"Hello"}]}`)
			t.call("PUT", path+"/documents", `{"documents":[{"name":"plan","text":"The plan of `+tenant+`"}]}`)
		}
		t.call("PUT", "/collections/field/points", fmt.Sprintf(`{"points":[{"id":%d,"vector":{},"payload":{"org":%q}}]}`, i, tenant))
		task := `{"payload":"the secret of ` + tenant + `","fairness_key":"` + tenant + `"}`
		t.call("POST", "/queues/q/tasks", `{"tasks":[`+task+`]}`)
		t.call("PUT", "/schedules/of-"+tenant, `{"queue":"q","cron":"0 0 1 1 *","start":"2100-01-01T00:00:00Z","task":`+task+`}`)
	}
	return t
}

var (
	tenantCollections = []string{"field", "keys", "tiers"}
	placeOfPoint      = regexp.MustCompile(`,"(shard_key|org)":"\w+"|"vector":\[.*?\]`) // a vector is normalized again
)

// contentOf returns what a tenant sees.
func (t *importTest) contentOf(tenant string) (all string) {
	t.Helper()
	for _, name := range tenantCollections {
		path := "/collections/" + name + ":" + tenant
		all += placeOfPoint.ReplaceAllString(t.points(name+":"+tenant), "") + t.call("POST", path+"/documents/read", `{"name":"plan"}`) +
			t.call("POST", path+"/memories", `{"messages":[{"role":"user","content":"Hello"}]}`) // which is not stored again
	}
	return all
}

func TestTenantMoves(test *testing.T) {
	t, target := tenantService(test), newImportTest(test)
	dir, want := filepath.Join(t.dir, "acme"), t.contentOf("acme")
	t.expect(exitOK, "1 task written", "tenant", "export", "acme", dir)
	t.expect(exitError, "not empty", "tenant", "export", "acme", dir)
	t.expect(exitOK, "has no data", "tenant", "export", "nobody", t.TempDir())
	if found := filesWith(t.T, dir, "globex") + filesWith(t.T, dir, "unrelated"); found != "" {
		t.Errorf("the export shows the data of others in %s", found)
	}
	// The target tells tenants apart in the other way, or lacks the collection.
	target.call("PUT", "/collections/field", `{"vectors":{"size":256,"distance":"Cosine"},"sharding_method":"custom"}`)
	target.call("PUT", "/collections/keys", `{"vectors":{"size":256,"distance":"Cosine"}}`)
	target.expect(exitError, "cannot tell tenants apart", "tenant", "restore", "acme", dir)
	target.call("PUT", "/collections/keys/index?wait=true", tenantIndex)
	target.expect(exitError, "must keep this name", "tenant", "restore", "globex", dir)
	target.expect(exitOK, "1 task restored", "tenant", "restore", "acme", dir)
	if got := target.call("GET", "/schedules", ""); !strings.Contains(got, "secret of acme") || strings.Contains(got, "globex") {
		t.Errorf("restored the schedules %s", got)
	}
	if got := target.contentOf("acme"); got != want {
		t.Errorf("restored\n%s\nwant\n%s", got, want)
	}

	others := t.contentOf("globex")
	t.call("PUT", "/collections/field:acme/memories", `{"memories":[{"text":"a mistake"}]}`)
	t.expect(exitError, "--replace", "tenant", "restore", "acme", dir)
	t.expect(exitOK, "", "tenant", "restore", "acme", dir, "--replace")
	testutil.Must(test, os.WriteFile(filepath.Join(dir, "tiers.parquet"), []byte("cut"), 0o600))
	t.expect(exitError, "tiers", "tenant", "restore", "acme", dir, "--replace")
	if got := t.contentOf("acme") + t.contentOf("globex"); got != want+others {
		t.Errorf("replaced\n%s\nwant\n%s", got, want+others)
	}
}

// lease gives a task to the agent w. It returns the path of the task, and the start of a request
// body with the lease.
func (t *importTest) lease(queue string) (path, held string) {
	t.Helper()
	t.call("PUT", "/agents/w", `{"queues":["`+queue+`"],"capacity":9}`)
	var leased struct{ Tasks []api.Task }
	testutil.Must(t.T, json.Unmarshal([]byte(t.call("POST", "/tasks/lease", `{"agent_id":"w"}`)), &leased))
	return "/tasks/" + leased.Tasks[0].ID.String(), `{"lease_id":"` + leased.Tasks[0].LeaseID.String() + `"`
}

func TestTenantMovesInTheMiddleOfRuns(test *testing.T) {
	t, target := newImportTest(test), newImportTest(test)
	t.call("PUT", "/queues/q", `{"max_attempts":7}`)
	t.call("PUT", "/queues/quick", `{"durability":"memory"}`)
	t.call("POST", "/queues/quick/tasks", `{"fairness_key":"acme"}`)
	t.call("POST", "/queues/q/tasks", `{"tasks":[{"ref":"a","text":"plan a trip","fairness_key":"acme","agent_id":"w"},`+
		`{"depends_on":["a"],"on_dependency_failure":"run","fairness_key":"acme"}]}`)
	large := `{"fairness_key":"acme","payload":"` + strings.Repeat("<", 400_000) + `"}` // so there are several requests
	t.call("POST", "/queues/large/tasks", `{"tasks":[`+strings.Repeat(large+",", 5)+large+`]}`)
	parent, held := t.lease("q")
	t.call("POST", parent+"/heartbeat", held+`,"steps":[{"name":"paid","result":null},{"name":"call","task":{"queue":"tools","fairness_key":"provider"}}]}`)
	t.call("POST", parent+"/release", held+`,"wait_for":["call"]}`)

	dir := filepath.Join(t.dir, "acme")
	t.expect(exitOK, "10 tasks written", "tenant", "export", "acme", dir)
	target.expect(exitOK, "1 task not restored: their queue was only in memory", "tenant", "restore", "acme", dir)
	target.expect(exitOK, "9 tasks not restored: the server has them", "tenant", "restore", "acme", dir)
	for _, list := range []string{`{"queue":"large"}`, `{"queue":"q","limit":1}`} {
		updated := regexp.MustCompile(`"(updated_at|waiting_reason)":"[^"]*"`)
		got, want := target.call("POST", "/tasks/scroll", list), t.call("POST", "/tasks/scroll", list)
		if updated.ReplaceAllString(got, "") != updated.ReplaceAllString(want, "") {
			t.Errorf("restored %.999s, want %.999s", got, want)
		}
	}
	_, held = target.lease("q")
	target.call("POST", parent+"/release", held+`,"wait_for":["call"]}`)
	child, held := target.lease("tools")
	target.call("POST", child+"/complete", held+`,"result":"booked"}`)
	got := target.call("GET", parent, "") + target.call("GET", parent+"/steps", "") + target.call("GET", "/queues/q", "")
	for _, want := range []string{`"status":"queued"`, `"pinned_agent_id":"w"`, `"name":"paid"`, `"result":"booked"`, `"max_attempts":7`} {
		if !strings.Contains(got, want) {
			t.Errorf("%s is missing in %s", want, got)
		}
	}
	t.expect(exitOK, "10 tasks deleted", "tenant", "erase", "acme", "--yes", "--moved") // no worker undoes anything
	testutil.Must(test, os.Truncate(filepath.Join(dir, "tasks.jsonl"), 1000))
	target.expect(exitError, "tasks.jsonl, line", "tenant", "restore", "acme", dir)
}

func TestRefusedTaskHoldsUpOnlyItsDependents(test *testing.T) {
	t, target := newImportTest(test), newImportTest(test)
	t.call("PUT", "/states/plan", `"shared"`)
	t.call("POST", "/queues/q/tasks", `{"tasks":[{"ref":"a","state_refs":["plan"],"fairness_key":"acme"},`+
		`{"depends_on":["a"],"fairness_key":"acme"},{"fairness_key":"acme"},{"type":"secret","fairness_key":"globex"}]}`)
	var foreign struct{ Tasks []api.Task }
	testutil.Must(test, json.Unmarshal([]byte(t.call("POST", "/tasks/scroll", `{"type":"secret"}`)), &foreign))
	t.call("POST", "/tasks/restore", `{"tasks":[{"task":{"task_id":"0199a5e3-1000-7000-8000-000000000001","queue":"q","status":"queued",`+
		`"created_at":1,"updated_at":1,"fairness_key":"acme"},"children":["`+foreign.Tasks[0].ID.String()+`"]}]}`)
	dir := filepath.Join(t.dir, "acme")
	t.expect(exitOK, "4 tasks written", "tenant", "export", "acme", dir)
	target.expect(exitError, "2 tasks not restored, because", "tenant", "restore", "acme", dir)
	target.call("PUT", "/states/plan", `"shared"`)
	target.expect(exitOK, "2 tasks restored", "tenant", "restore", "acme", dir, "--tasks-only")
	if got := target.call("POST", "/tasks/count", `{"status":["queued","blocked"]}`); got != `{"count":4}` {
		t.Errorf("got %s", got)
	}
}

func TestTenantFromBackup(test *testing.T) {
	t := tenantService(test)
	file, want, collections := filepath.Join(t.dir, "backup"), t.contentOf("acme"), t.call("GET", "/collections", "")
	t.expect(exitOK, "wrote", "backup", file)
	for _, name := range tenantCollections {
		t.call("PUT", "/collections/"+name+":acme/memories", `{"memories":[{"text":"a mistake"}]}`)
		t.call("PUT", "/collections/"+name+":globex/memories", `{"memories":[{"text":"the news"}]}`)
	}
	want += t.contentOf("globex")
	t.expect(exitError, "no points of tenant", "restore", file, "--collection", "field:amce")
	t.call("POST", "/collections/aliases", `{"actions":[{"create_alias":{"collection_name":"field","alias_name":"live"}}]}`)
	t.expect(exitError, `an alias, now of "field"`, "restore", file, "--collection", "live:acme")
	t.expect(exitError, "leave out the tenant", "restore", file, "--collection", "field:acme", "--as", "other")
	for _, name := range tenantCollections {
		t.expect(exitOK, "restored collection", "restore", file, "--collection", name+":acme")
	}
	if got := t.contentOf("acme") + t.contentOf("globex") + t.call("GET", "/collections", ""); got != want+collections {
		t.Errorf("restored\n%s\nwant\n%s", got, want+collections)
	}
}

// filesWith returns the names of the files in a folder that contain a text.
func filesWith(t *testing.T, dir, text string) (names string) {
	entries, err := os.ReadDir(dir)
	testutil.Must(t, err)
	for _, e := range entries {
		content, err := os.ReadFile(filepath.Join(dir, e.Name()))
		testutil.Must(t, err)
		if strings.Contains(string(content), text) {
			names += e.Name() + " "
		}
	}
	return names
}

func TestTenantErase(test *testing.T) {
	test.Parallel() // the purge waits for the readers of a deleted key
	t := tenantService(test)
	// finish completes a new task of a tenant, which submits further ones.
	finish := func(tenant, followers string) {
		t.call("PUT", "/agents/w", `{"queues":["first"]}`)
		t.call("POST", "/queues/first/tasks", `{"tasks":[{"fairness_key":"`+tenant+`"}]}`)
		var leased struct{ Tasks []api.Task }
		testutil.Must(test, json.Unmarshal([]byte(t.call("POST", "/tasks/lease", `{"agent_id":"w"}`)), &leased))
		task := &leased.Tasks[0]
		t.call("POST", "/tasks/"+task.ID.String()+"/complete", `{"lease_id":"`+task.LeaseID.String()+`","tasks":{"q":[`+followers+`]}}`)
	}
	finish("acme", `{"fairness_key":"provider"}`)
	finish("nightly", `{"fairness_key":"acme"},{"fairness_key":"globex"}`)
	t.call("POST", "/queues/"+api.LearningQueue+"/tasks", `{"payload":{"collection":"deleted:acme"}}`)
	others := t.contentOf("globex")
	t.expect(exitError, "add --yes", "tenant", "erase", "acme")
	t.expect(exitError, "removes any checkpoint", "tenant", "erase", "acme")
	t.expect(exitError, "4 tasks,", "tenant", "erase", "acme") // the fifth only belongs to one of its runs
	t.expect(exitOK, "5 tasks deleted", "tenant", "erase", "acme", "--yes")
	t.expect(exitOK, "has no data of tenant", "tenant", "erase", "acme", "--yes")
	left := t.call("POST", "/tasks/scroll", `{}`) + t.call("GET", "/schedules", "") + t.call("GET", "/collections/keys/shards", "")
	for _, name := range tenantCollections {
		left += t.points(name)
	}
	if strings.Contains(left, "acme") || strings.Contains(left, "provider") || strings.Count(left, `"status":"queued"`) != 2 ||
		!strings.Contains(left, "nightly") || !strings.Contains(left, "of-globex") || t.contentOf("globex") != others {
		t.Errorf("after the erasure, the server has %s", left)
	}
	t.expect(exitOK, "is completed", "purge", "--status")
}

// TestTenantInTheRunOfAnother erases a tenant whose results are in the steps of a nightly run. One
// of its two tasks has expired.
func TestTenantInTheRunOfAnother(test *testing.T) {
	t := newImportTest(test)
	t.call("PUT", "/collections/memories:acme/memories", `{"memories":[{"text":"the secret of acme"}]}`)
	t.call("PUT", "/queues/brief", `{"result_ttl_seconds":1}`)
	t.call("PUT", "/agents/w", `{"queues":["q","brief"],"capacity":4}`)
	t.call("POST", "/queues/q/tasks", `{"fairness_key":"nightly"}`)
	lease := func() api.Task {
		var leased struct{ Tasks []api.Task }
		testutil.Must(test, json.Unmarshal([]byte(t.call("POST", "/tasks/lease", `{"agent_id":"w"}`)), &leased))
		return leased.Tasks[0]
	}
	report := func(task api.Task, call, fields string) {
		t.call("POST", "/tasks/"+task.ID.String()+"/"+call, `{"lease_id":"`+task.LeaseID.String()+`",`+fields+`}`)
	}
	parent := lease()
	for i, child := range []string{`"acme","queue":"brief"`, `"acme"`, `"globex"`} {
		report(parent, "heartbeat", fmt.Sprintf(`"steps":[{"name":"%d","task":{"fairness_key":%s}}]`, i, child))
		task := lease()
		report(task, "complete", `"result":"the secret of `+task.FairnessKey+`"`)
	}
	testutil.Eventually(test, "a child expires", func() bool { return !strings.Contains(t.call("POST", "/tasks/scroll", `{}`), "brief") })
	t.expect(exitOK, `children with the fairness key "globex"`, "tenant", "export", "nightly", t.dir)
	t.expect(exitOK, "that includes 1 unfinished task", "tenant", "erase", "acme", "--yes")
	if left := t.points("memories") + t.call("POST", "/tasks/scroll", `{}`); strings.Contains(left, "acme") {
		t.Errorf("the erasure waits for the run: %s", left)
	}
	report(parent, "complete", `"result":1`)
	if left := t.call("GET", "/tasks/"+parent.ID.String()+"/steps", ""); strings.Contains(left, "acme") || !strings.Contains(left, "secret of globex") {
		t.Errorf("the steps are %s", left)
	}
}

// TestLongTenantLeavesTheTaskOfAnother erases a tenant whose run has a task of another one. Its
// agent ignores the cancellation.
func TestLongTenantLeavesTheTaskOfAnother(test *testing.T) {
	testutil.Long(test)
	t := newImportTest(test)
	t.call("PUT", "/queues/q", `{"cancel_grace_seconds":3600,"lease_seconds":3600}`)
	t.call("PUT", "/agents/w", `{"queues":["q"]}`)
	t.call("POST", "/queues/q/tasks", `{"fairness_key":"acme"}`)
	var leased struct{ Tasks []api.Task }
	testutil.Must(test, json.Unmarshal([]byte(t.call("POST", "/tasks/lease", `{"agent_id":"w"}`)), &leased))
	first := &leased.Tasks[0]
	t.call("POST", "/tasks/"+first.ID.String()+"/complete", `{"lease_id":"`+first.LeaseID.String()+`","tasks":{"q":[{"fairness_key":"globex"}]}}`)
	t.call("POST", "/tasks/lease", `{"agent_id":"w"}`)

	t.expect(exitOK, "leaves 1 cancelled task of others", "tenant", "erase", "acme", "--yes")
	if left := t.call("POST", "/tasks/scroll", `{}`); strings.Contains(left, "acme") || !strings.Contains(left, `"cancel_requested":true`) {
		t.Errorf("the tasks are %s", left)
	}
}

func TestEraseFindsConversationsByTheirScope(test *testing.T) {
	t := newImportTest(test)
	t.call("PUT", "/collections/m", `{"vectors":{"size":2,"distance":"Dot"}}`)
	t.call("PUT", "/collections/m/index?wait=true", strings.Replace(tenantIndex, "org", "scope.user_id", 1))
	for _, job := range []string{`"m","scope":{"user_id":"acme"}`, `"m","scope":{"user_id":"globex"}`, `"other","scope":{"user_id":"acme"}`} {
		t.call("POST", "/queues/"+api.LearningQueue+"/tasks", `{"payload":{"collection":`+job+`}}`)
	}

	t.expect(exitOK, "0 points, 1 task,", "tenant", "erase", "acme", "--dry-run")
	t.expect(exitOK, "1 task deleted", "tenant", "erase", "acme", "--yes")
	if left := t.call("POST", "/tasks/scroll", `{}`); !strings.Contains(left, "globex") || !strings.Contains(left, `"other"`) {
		t.Errorf("the tasks are %s", left)
	}
}

func TestTenantListScalesBytes(t *testing.T) {
	if got, want := ofQuota[byteSize](193041, new(int64(10<<20))), "188.5 KiB of 10.0 MiB"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestTenantKeepsAPointWithoutAText(test *testing.T) {
	t := newImportTest(test)
	const id = "7b0f0c1e-5a3d-4c58-9a6e-2f4d8b1c3e7"
	t.call("PUT", "/collections/c", `{"vectors":{"size":2,"distance":"Dot"}}`)
	t.call("PUT", "/collections/c/index?wait=true", tenantIndex)
	t.call("PUT", "/collections/c:acme/points?wait=true",
		`{"points":[{"id":"`+id+`0","vector":[1,0],"payload":{"text":"kettle"}},{"id":"`+id+`1","vector":[0,1]}]}`)
	t.expect(exitOK, "2 points", "tenant", "export", "acme", t.dir)
	t.expect(exitOK, "warning: 1 point had no text", "change-model", "c", "vectord/minilm-static-256")

	restore := []string{"tenant", "restore", "acme", t.dir, "--replace", "--text-field"}
	t.expect(exitError, "2 points, such as "+id, append(restore, "title")...)
	t.expect(exitOK, "warning: restoring 1 point without a text", append(restore, "text")...)
	if got := t.points("c"); !strings.Contains(got, api.FormerVectorsKey) || !strings.Contains(got, "kettle") {
		t.Errorf("the points are %s", got)
	}
}

func TestTenantTakesItsStatesAlong(test *testing.T) {
	t, other := newImportTest(test), newImportTest(test)
	var task api.Submitted
	testutil.Must(test, json.Unmarshal([]byte(t.call("POST", "/queues/q/tasks", `{"fairness_key":"acme"}`)), &task))
	for key, owner := range map[string]string{"thread": "tenant=acme", "taken": "tenant=acme", "draft": "task_id=" + task.TaskID.String(), "theirs": "tenant=globex"} {
		t.call("PUT", "/states/"+key+"?"+owner, key)
	}
	other.call("PUT", "/states/taken", "by another")

	t.expect(exitOK, "3 states written", "tenant", "export", "acme", t.dir)
	t.expect(exitOK, "1 unfinished task would be cancelled\ntenant \"acme\" has 0 points, 1 task, 3 states", "tenant", "erase", "acme", "--dry-run")
	t.expect(exitOK, "3 states deleted", "tenant", "erase", "acme", "--yes")
	if left := t.call("GET", "/states", ""); strings.Contains(left, "acme") || !strings.Contains(left, "theirs") {
		t.Errorf("after the erasure, the states are %s", left)
	}

	other.expect(exitOK, "1 state not restored", "tenant", "restore", "acme", t.dir)
	got := other.call("GET", "/states?tenant=acme", "")
	if !strings.Contains(got, task.TaskID.String()) || !strings.Contains(got, "thread") || strings.Contains(got, "taken") {
		t.Errorf("after the restore, the states are %s", got)
	}
}

// TestRestoredStatesKeepTheirOrder checks the order of the versions, on which VectordSaver relies.
func TestRestoredStatesKeepTheirOrder(test *testing.T) {
	t, other := newImportTest(test), newImportTest(test)
	for i := 40; i >= 10; i-- {
		t.call("PUT", fmt.Sprintf("/states/%d?tenant=acme", i), "x")
	}
	t.expect(exitOK, "31 states written", "tenant", "export", "acme", t.dir)
	other.expect(exitOK, "31 states", "tenant", "restore", "acme", t.dir)

	var restored struct{ States []api.State }
	testutil.Must(test, json.Unmarshal([]byte(other.call("GET", "/states", "")), &restored))
	newestFirst := func(a, b api.State) int { return cmp.Compare(b.Version, a.Version) }
	if len(restored.States) != 31 || !slices.IsSortedFunc(restored.States, newestFirst) {
		t.Errorf("the states are %+v", restored.States)
	}
}

// through returns a test whose requests pass startProxy.
func (t *importTest) through(admit func(http.ResponseWriter, *http.Request) bool) *importTest {
	return &importTest{t.T, startProxy(t.T, t.url, admit), t.dir}
}

// TestTenantEraseFindsLateCollections creates a collection while the tasks end, as a worker may.
func TestTenantEraseFindsLateCollections(test *testing.T) {
	t := newImportTest(test)
	var written atomic.Bool
	t.through(func(_ http.ResponseWriter, r *http.Request) bool {
		if strings.HasPrefix(r.URL.Path, "/tasks/") && !written.Swap(true) {
			t.call("PUT", "/collections/memories:acme/memories", `{"memories":[{"text":"the last words of acme"}]}`)
		}
		return true
	}).expect(exitOK, `1 point of collection "memories" deleted`, "tenant", "erase", "acme", "--yes")
}

// TestImportNeedsItsAccess checks that an import never skips the checks for a tenant's token.
func TestImportNeedsItsAccess(test *testing.T) {
	t := newImportTest(test)
	f := func(status, code int, want string) {
		t.Helper()
		t.through(func(w http.ResponseWriter, r *http.Request) bool {
			if r.URL.Path == "/access" {
				w.WriteHeader(status)
			}
			return r.URL.Path != "/access"
		}).expect(code, want, "import", t.file("a.csv", "v\n[1 2]"), "--collection", "c", "--create")
	}
	f(http.StatusBadRequest, exitError, "/access")
	f(http.StatusNotFound, exitOK, "1 written")
}

func TestImportLeavesADeletedCollectionDeleted(test *testing.T) {
	test.Setenv("XDG_CACHE_HOME", test.TempDir())
	t := newImportTest(test)
	t.through(func(_ http.ResponseWriter, r *http.Request) bool {
		if strings.HasSuffix(r.URL.Path, "/documents") {
			t.call("DELETE", "/collections/c", "")
		}
		return true
	}).expect(exitError, "doesn't exist", "import", t.file("a.txt", "Hello."), "--collection", "c")
}

func TestTransfersShowRetries(test *testing.T) {
	test.Chdir(test.TempDir())
	t := newImportTest(test)
	t.call("PUT", "/collections/c", `{"vectors":{"size":1,"distance":"Dot"}}`)
	t.call("PUT", "/collections/c/points", `{"points":[{"id":1,"vector":[1]}]}`)
	f := func(target *importTest, path string, args ...string) {
		t.Helper()
		var failed atomic.Bool
		target.through(func(w http.ResponseWriter, _ *http.Request) bool {
			if failed.Swap(true) {
				return true
			}
			w.WriteHeader(http.StatusServiceUnavailable)
			return false
		}).expect(exitOK, "retrying GET "+path, args...)
	}
	f(t, "/access", "export", "c.jsonl", "--collection", "c")
	f(t, "/collections/c", "import", "c.jsonl", "--collection", "c")
	f(newImportTest(test), "/collections", "import", "--from-qdrant", t.url)
	f(t, "/collections", "tenant", "erase", "acme", "--yes")
}

func TestTenantEraseWithoutAWorker(test *testing.T) {
	t := newImportTest(test)
	t.call("PUT", "/queues/q", `{"cancel_grace_seconds":1}`)
	t.call("POST", "/queues/q/tasks", `{"fairness_key":"acme"}`)
	path, held := t.lease("q")
	t.call("POST", path+"/heartbeat", held+`,"steps":[{"name":"paid","result":null}]}`)
	t.call("POST", path+"/release", held+`}`)
	t.call("DELETE", "/agents/w", "")
	t.expect(exitOK, "its work may not be undone", "tenant", "erase", "acme", "--yes")
}

// TestSmallTenantsKeepTheSharedKey restores them after a large tenant has created the collection.
func TestSmallTenantsKeepTheSharedKey(test *testing.T) {
	t, target := newImportTest(test), newImportTest(test)
	t.call("PUT", "/collections/c", `{"vectors":{"size":256,"distance":"Cosine"},"sharding_method":"custom"}`)
	t.call("PUT", "/collections/c/index?wait=true", tenantIndex)
	t.call("PUT", "/collections/c/shards", `{"shard_key":"large"}`)
	t.call("PUT", "/collections/c/shards", `{"shard_key":"default"}`)
	for _, tenant := range []string{"large", "acme", "globex"} {
		t.call("PUT", "/collections/c:"+tenant+"/memories", `{"memories":[{"text":"Ada has a kettle."}]}`)
		t.expect(exitOK, "1 point", "tenant", "export", tenant, filepath.Join(t.dir, tenant))
		target.expect(exitOK, "1 point", "tenant", "restore", tenant, filepath.Join(t.dir, tenant))
	}
	if got, want := target.call("GET", "/collections/c/shards", ""), t.call("GET", "/collections/c/shards", ""); got != want {
		t.Errorf("the keys are %s, want %s", got, want)
	}
}

// TestTenantTakesItsExamplesAlong exports, erases and restores the text of a task that has expired.
func TestTenantTakesItsExamplesAlong(test *testing.T) {
	t := newImportTest(test)
	t.call("PUT", "/queues/q", `{"result_ttl_seconds":1}`)
	t.call("PUT", "/agents/w", `{"queues":["q"],"texts":["invoices"]}`)
	for _, tenant := range []string{"acme", "globex"} {
		submitted := t.call("POST", "/queues/q/tasks", `{"text":"the secret of `+tenant+`","fairness_key":"`+tenant+`"}`)
		path := "/tasks/" + regexp.MustCompile(`[0-9a-f-]{36}`).FindString(submitted)
		t.call("POST", path+"/reassign", `{"agent_id":"w"}`)
		t.call("POST", path+"/cancel", "")
	}
	testutil.Eventually(test, "the tasks expire", func() bool { return !strings.Contains(t.call("POST", "/tasks/scroll", `{}`), "acme") })
	before := t.call("GET", "/queues/q/examples", "")

	t.expect(exitOK, "1 routing example written", "tenant", "export", "acme", t.dir)
	exported, err := os.ReadFile(filepath.Join(t.dir, "tenant.json"))
	if err != nil || !strings.Contains(string(exported), "secret of acme") || strings.Contains(string(exported), "globex") {
		t.Errorf("got the export %s and the error %v, want only acme's example", exported, err)
	}

	t.expect(exitError, "0 schedules and 1 routing example", "tenant", "erase", "acme")
	t.expect(exitOK, `1 routing example of queue "q" deleted`, "tenant", "erase", "acme", "--yes")
	if left := t.call("GET", "/queues/q/examples", ""); strings.Contains(left, "acme") || !strings.Contains(left, "secret of globex") {
		t.Errorf("got the examples %s, want only that of globex", left)
	}

	t.expect(exitOK, "1 routing example restored", "tenant", "restore", "acme", t.dir)
	t.expect(exitOK, "1 routing example not restored: the server has", "tenant", "restore", "acme", t.dir)
	list := regexp.MustCompile(`\[.*\]`)
	if after := t.call("GET", "/queues/q/examples", ""); list.FindString(after) != list.FindString(before) {
		t.Errorf("got the examples %s, want %s", after, before)
	}
}

func TestTenantKeepsItsKey(test *testing.T) {
	test.Parallel() // the purge waits for the readers of a deleted key
	t := newImportTest(test)
	t.call("PUT", "/collections/c", `{"vectors":{"size":1,"distance":"Dot"},"sharding_method":"custom"}`)
	t.call("PUT", "/collections/c/shards", `{"shard_key":7,"shards_number":4}`)
	t.call("PUT", "/collections/c:7/points", `{"points":[{"id":1,"vector":[1]}]}`)
	t.call("PUT", "/collections/empty", `{"vectors":{"size":1,"distance":"Dot"},"sharding_method":"custom"}`)
	t.call("PUT", "/collections/empty/shards", `{"shard_key":7}`)
	t.expect(exitOK, "1 point", "tenant", "export", "7", t.dir)
	t.expect(exitOK, "shard key 7", "tenant", "erase", "7", "--yes")
	t.expect(exitOK, "1 point", "tenant", "restore", "7", t.dir)
	if shards := t.call("GET", "/collections/c/cluster", "") + t.call("GET", "/collections/empty/cluster", ""); strings.Count(shards, `"shard_key":7`) != 5 {
		t.Errorf("the restored shards are %s", shards)
	}
	t.call("PUT", "/collections/c/shards", `{"shard_key":"7"}`)
	t.expect(exitError, "stand for the tenant", "tenant", "erase", "7", "--yes")
}

func TestTenantGetsAKeyOfItsOwn(test *testing.T) {
	t := newImportTest(test)
	write := func(key, point string) {
		t.call("PUT", "/collections/c/points", `{"shard_key":"`+key+`","points":[{"vector":[1],`+point+`}]}`)
	}
	t.call("PUT", "/collections/c", `{"vectors":{"size":1,"distance":"Dot"},"sharding_method":"custom"}`)
	t.call("PUT", "/collections/c/index?wait=true", tenantIndex)
	t.call("PUT", "/collections/c/shards", `{"shard_key":"default"}`)
	t.call("PUT", "/collections/c/shards", `{"shard_key":"acme"}`)
	write("default", `"id":1,"payload":{"org":["acme","globex"]}`)
	t.expect(exitError, "shares 1 point", "tenant", "erase", "acme", "--yes")
	write("default", `"id":1,"payload":{"org":["acme"]}`)
	write("default", `"id":2,"payload":{"org":"acme","is":"old"}`)
	write("acme", `"id":2`)
	t.expect(exitError, "1 point without the tenant", "tenant", "export", "acme", t.dir)
	write("acme", `"id":2,"payload":{"org":"acme"}`)
	t.expect(exitOK, "3 points", "tenant", "export", "acme", t.dir)
	t.expect(exitOK, "2 points in", "tenant", "restore", "acme", t.dir, "--replace")
	if got := t.points("c"); strings.Count(got, `"shard_key":"acme"`) != 2 || strings.Contains(got, "default") || strings.Contains(got, "old") {
		t.Errorf("the points are %s", got)
	}

	t.call("POST", "/collections/c/shards/delete", `{"shard_key":"acme"}`)
	write("default", `"id":2,"payload":{"org":"globex"}`)
	t.expect(exitOK, "2 points in", "tenant", "restore", "acme", t.dir)
	if got := t.points("c"); strings.Count(got, `"shard_key":"acme"`) != 2 || !strings.Contains(got, "globex") {
		t.Errorf("the tenant has not got its key back: %s", got)
	}

	small := test.TempDir()
	t.expect(exitOK, "1 point", "tenant", "export", "globex", small)
	write("default", `"id":2,"payload":{"org":"initech"}`)
	t.expect(exitError, "have some of its ids", "tenant", "restore", "globex", small)
	t.call("DELETE", "/collections/c", "")
	t.expect(exitOK, "1 point", "tenant", "restore", "globex", small)
	if got := t.points("c"); !strings.Contains(got, `"shard_key":"default"`) {
		t.Errorf("a small tenant is restored as %s", got)
	}
}

// TestTenantChangesItsKey follows "A key of its own" in docs/reference/tenants.md.
func TestTenantChangesItsKey(test *testing.T) {
	t := tenantService(test)
	want := t.contentOf("acme") + t.contentOf("globex")
	f := func(key, former string) {
		t.Helper()
		if got := t.points("tiers"); !strings.Contains(got, `"shard_key":"`+key) || strings.Contains(got, `"shard_key":"`+former) {
			t.Errorf("the points are not in key %s: %s", key, got)
		}
		if got := t.contentOf("acme") + t.contentOf("globex"); got != want {
			t.Errorf("in key %s, the tenants have\n%s\nwant\n%s", key, got, want)
		}
	}
	t.expect(exitOK, "", "tenant", "export", "acme", t.dir)
	t.call("PUT", "/collections/tiers/shards", `{"shard_key":"acme"}`)
	t.expect(exitOK, "", "tenant", "restore", "acme", t.dir, "--replace", "--collection", "tiers")
	f("acme", "default")

	dir := test.TempDir()
	t.expect(exitOK, "", "tenant", "export", "acme", dir)
	t.call("POST", "/collections/tiers/shards/delete", `{"shard_key":"acme"}`)
	t.expect(exitOK, "", "import", filepath.Join(dir, "tiers.parquet"), "--collection", "tiers:acme", "--create")
	f("default", "acme")
}

// TestTenantComesBackAfterANewModel restores an export and a backup that have the former model.
func TestTenantComesBackAfterANewModel(test *testing.T) {
	t := tenantService(test)
	const model = "sentence-transformers/all-MiniLM-L6-v2"
	if !strings.Contains(t.call("GET", "/models", ""), model) {
		t.Skip("this build has no second model")
	}
	t.call("PUT", "/collections/keys/shards", `{"shard_key":"idle"}`)
	idle := test.TempDir()
	t.expect(exitOK, "0 points", "tenant", "export", "idle", idle)
	dir, backup, collections := filepath.Join(t.dir, "acme"), filepath.Join(t.dir, "backup"), t.call("GET", "/collections", "")
	t.expect(exitOK, "of the tenant: unrelated", "tenant", "export", "acme", dir)
	t.expect(exitOK, "wrote", "backup", backup)
	for _, name := range tenantCollections {
		t.expect(exitOK, "", "change-model", name, model)
	}
	want := t.contentOf("acme") + t.contentOf("globex")
	for _, name := range tenantCollections {
		t.call("PUT", "/collections/"+name+":acme/memories", `{"memories":[{"text":"a mistake"}]}`)
	}
	t.expect(exitOK, "the export has none", "tenant", "restore", "idle", idle, "--text-field", "text")
	restore := []string{"tenant", "restore", "acme", dir, "--replace", "--collection", "field", "--collection", "tiers"}
	t.expect(exitError, "add --text-field", restore...)
	t.expect(exitError, `"title" has no usable text`, append(restore, "--text-field", "title")...)
	t.expect(exitError, `no collection "other"`, append(restore, "--collection", "other")...)
	t.expect(exitOK, "embedding", append(restore, "--text-field", "text")...)
	if !strings.Contains(t.points("keys:acme"), "a mistake") {
		t.Error("a collection was restored that was not named")
	}
	t.expect(exitOK, "embedding", "restore", backup, "--collection", "keys:acme", "--text-field", "text")
	if got := t.contentOf("acme") + t.contentOf("globex") + t.call("GET", "/collections", ""); got != want+collections {
		t.Errorf("restored\n%s\nwant\n%s", got, want+collections)
	}
}

// TestTenantComesWithoutItsModel restores an export on a server that lacks the export's model.
func TestTenantComesWithoutItsModel(test *testing.T) {
	server := start(test, "serve", "--data-dir", test.TempDir(), "--http", "127.0.0.1:0", "--grpc", "", "--tcp", "",
		"--embed-url", constantEndpoint(test, 1, 2).URL, "--embed-model", "mine", "--embed-dim", "2")
	t, target := &importTest{test, server.url(), test.TempDir()}, newImportTest(test)
	t.call("PUT", "/collections/memories:acme/memories", `{"memories":[{"text":"the secret of acme"}]}`)
	t.expect(exitOK, "1 point", "tenant", "export", "acme", t.dir)
	target.call("PUT", "/collections/memories:globex/memories", `{"memories":[{"text":"the secret of globex"}]}`)
	target.expect(exitOK, "embedding", "tenant", "restore", "acme", t.dir, "--text-field", "text")
	if got := target.call("POST", "/collections/memories:acme/memories/search", `{"text":"secret"}`); !strings.Contains(got, "of acme") {
		t.Errorf("found %s", got)
	}

	target.expect(exitOK, "1 point", "import", filepath.Join(t.dir, "memories.parquet"), "--collection", "copy", "--create")
	target.expect(exitError, `"title"`, "change-model", "copy", "vectord/minilm-static-256", "--text-field", "title")
}

// TestTenantComesBackWithAClientsVectors restores an export that knows no model. Each of its
// vectors has its own text.
func TestTenantComesBackWithAClientsVectors(test *testing.T) {
	t := newImportTest(test)
	const vector = `{"size":2,"distance":"Cosine"}`
	t.call("PUT", "/collections/c", `{"vectors":{"title":`+vector+`,"body":`+vector+`}}`)
	t.call("PUT", "/collections/c/index?wait=true", `{"field_name":"org","field_schema":{"type":"keyword","is_tenant":true}}`)
	t.call("PUT", "/collections/c/points?wait=true",
		`{"points":[{"id":"7b0f0c1e-5a3d-4c58-9a6e-2f4d8b1c3e70","vector":{"title":[1,0],"body":[0,1]},"payload":{"org":"acme","heading":"cat","text":"kettle"}}]}`)
	t.expect(exitOK, "1 point", "tenant", "export", "acme", t.dir)
	t.expect(exitOK, "", "change-model", "c", "vectord/minilm-static-256", "--using", "title", "--text-field", "heading")
	t.expect(exitOK, "", "change-model", "c", "vectord/minilm-static-256", "--using", "body")
	restore := func(code int, want string, fields ...string) {
		t.Helper()
		args := []string{"tenant", "restore", "acme", t.dir, "--replace"}
		for _, field := range fields {
			args = append(args, "--text-field", field)
		}
		t.expect(code, want, args...)
	}
	restore(exitError, "--text-field body=KEY")
	restore(exitError, "--text-field title=KEY", "text", "body=text")
	restore(exitUsage, "one payload key for each vector", "body=text", "body=heading")
	restore(exitError, `a dense vector "tilte"`, "body=text", "tilte=heading")
	t.expect(exitError, "a client has made the vectors", "import", filepath.Join(t.dir, "c.parquet"), "--collection", "c")
	restore(exitOK, "embedding", "body=text", "title=heading")
	for using, text := range map[string]string{"title": "cat", "body": "kettle"} {
		query := fmt.Sprintf(`{"query":{"text":%q,"model":"vectord/minilm-static-256"},"using":%q,"score_threshold":0.99}`, text, using)
		if got := t.call("POST", "/collections/c:acme/points/query", query); !strings.Contains(got, `"score"`) {
			t.Errorf("the vector %q is not that of %q: %s", using, text, got)
		}
	}
}

// TestCopyOfAClientsVectors copies vectors without a model into a collection that has changed to a
// model of their size.
func TestCopyOfAClientsVectors(test *testing.T) {
	server := start(test, "serve", "--data-dir", test.TempDir(), "--http", "127.0.0.1:0", "--grpc", "", "--tcp", "",
		"--embed-url", constantEndpoint(test, 1, 2).URL, "--embed-model", "mine", "--embed-dim", "2")
	source, target := newImportTest(test), &importTest{test, server.url(), test.TempDir()}
	test.Chdir(target.dir) // for the progress file
	source.call("PUT", "/collections/c", `{"vectors":{"size":2,"distance":"Cosine"}}`)
	source.call("PUT", "/collections/c/points?wait=true", `{"points":[{"id":1,"vector":[1,0]}]}`)
	target.call("PUT", "/collections/c", `{"vectors":{"size":3,"distance":"Cosine"}}`)
	target.expect(exitOK, "", "change-model", "c", "mine")
	target.expect(exitError, "a client has made the vectors", "import", "--from-qdrant", source.url)
}

// TestOperatorSettlesTheModel lets a tenant's own vector arrive before the first text.
func TestOperatorSettlesTheModel(test *testing.T) {
	t := newImportTest(test)
	t.call("PUT", "/collections/c", `{"vectors":{"size":256,"distance":"Cosine"},"sharding_method":"custom"}`)
	t.expect(exitOK, "", "change-model", "c", "vectord/minilm-static-256", "--keep-vectors")
	for _, tenant := range []string{"acme", "globex"} {
		t.call("PUT", "/collections/c/shards", `{"shard_key":"`+tenant+`"}`)
	}
	t.call("PUT", "/collections/c:acme/points?wait=true",
		`{"points":[{"id":1,"vector":[`+strings.Repeat("1,", 255)+`1],"payload":{"text":"cat"}}]}`)
	t.call("PUT", "/collections/c:globex/memories", `{"memories":[{"text":"Ada has a kettle."}]}`)
	if got := t.call("POST", "/collections/c:globex/memories/search", `{"text":"kettle"}`); !strings.Contains(got, "Ada") {
		t.Errorf("found %s", got)
	}
}

// TestImportKeepsPassages moves a long memory between collections with the same model, of
// which only one has got it by a change.
func TestImportKeepsPassages(test *testing.T) {
	t := newImportTest(test)
	for name, size := range map[string]int{"changed": 2, "born": 256} {
		t.call("PUT", "/collections/"+name, fmt.Sprintf(`{"vectors":{"size":%d,"distance":"Cosine"}}`, size))
	}
	t.expect(exitOK, "", "change-model", "changed", "vectord/minilm-static-256")
	for _, name := range []string{"changed", "born"} {
		t.call("PUT", "/collections/"+name+"/memories", `{"memories":[{"text":"`+strings.Repeat("The kettle was "+name+" today. ", 200)+`"}]}`)
		t.expect(exitOK, "1 point", "export", filepath.Join(t.dir, name+".parquet"), "--collection", name)
	}
	for from, to := range map[string]string{"changed": "born", "born": "changed"} {
		t.expect(exitOK, "2 points", "import", filepath.Join(t.dir, from+".parquet"), "--collection", to)
		if labels := regexp.MustCompile(`"model":"[^"]*"`).FindAllString(t.points(to), -1); len(labels) != 2 || labels[0] != labels[1] {
			t.Errorf("the passages in %s have the labels %q", to, labels)
		}
	}

	target := newImportTest(test)
	test.Chdir(target.dir) // for the progress file
	target.call("PUT", "/collections/changed", `{"vectors":{"size":256,"distance":"Cosine"}}`)
	target.expect(exitOK, "2 of them compared", "import", "--from-qdrant", t.url, "--collection", "changed")
	if n := strings.Count(target.points("changed"), `"model":"vectord/minilm-static-256"`); n != 2 {
		t.Errorf("%d of the copied memories have the target's label", n)
	}
}

func TestDocumentsNeedTheirTenant(test *testing.T) {
	t := newImportTest(test)
	t.call("PUT", "/collections/wiki", `{"vectors":{"size":256,"distance":"Cosine"}}`)
	t.call("PUT", "/collections/wiki/index?wait=true", tenantIndex)
	t.call("PUT", "/collections/wiki:acme/documents", `{"documents":[{"name":"a","text":"Descale the kettle."}]}`)
	t.expect(exitOK, "wiki:TENANT", "search", "-c", "wiki", "kettle")
	t.expect(exitOK, "wiki:TENANT", "documents", "list", "-c", "wiki")
}

func TestSearchAmongPointsOfAnApplication(test *testing.T) {
	t := newImportTest(test)
	t.call("PUT", "/collections/app", `{"vectors":{"size":256,"distance":"Cosine"}}`)
	t.call("PUT", "/collections/app/index?wait=true", tenantIndex)
	t.call("PUT", "/collections/app/points?wait=true", `{"points":[{"id":1,"vector":{},"payload":{"org":"acme"}}]}`)

	_, _, notes := invoke(test, nil, "search", "-c", "app", "kettle", "--url", t.url)
	if !strings.Contains(notes, "has 1 point but no documents") || strings.Contains(notes, "TENANT") {
		t.Errorf("got %q, want a note about points and none about tenants", notes)
	}
}

func TestSubmitForATenant(test *testing.T) {
	t := newImportTest(test)
	t.expect(exitOK, "add --tenant acme", "tasks", "submit", "reports:acme", "1")
	t.expect(exitOK, "", "tasks", "submit", "reports", "2", "--tenant", "acme")
	t.expect(exitOK, "1 task", "tenant", "export", "acme", t.dir)
}

func TestEraseWithoutYesOnlyCounts(test *testing.T) {
	t := newImportTest(test)
	t.expect(exitOK, "created", "collections", "create", "c", "--dim=256", "--tenants")
	for _, tenant := range []string{"acme", "globex"} {
		t.expect(exitOK, "", "memories", "add", "-c", "c:"+tenant, "tea")
		t.expect(exitOK, "", "tasks", "submit", "q", "--tenant", tenant)
		t.expect(exitOK, "", "schedules", "set", tenant, "q", "--every=1h", "--tenant", tenant)
	}
	for range 2 {
		t.expect(exitError, "\"c\": 1 point\n1 unfinished task would be cancelled\n"+
			"tenant \"acme\" has 1 point, 1 task, 0 states, 1 schedule and 0 routing examples", "tenant", "erase", "acme")
	}
	t.expect(exitError, "has 0 points, 0 tasks, 0 states, 0 schedules", "tenant", "erase", "acne")
}

func TestDocumentsKeepTheirTenant(test *testing.T) {
	t := newImportTest(test)
	t.call("PUT", "/collections/c", `{"vectors":{"size":256,"distance":"Cosine"},"sharding_method":"custom"}`)
	t.call("PUT", "/collections/c/shards", `{"shard_key":"acme"}`)
	t.call("PUT", "/collections/c:acme/documents", `{"documents":[{"name":"kettle","text":"Boil the water."}]}`)
	for _, name := range []string{"c.parquet", "c.jsonl"} {
		file := filepath.Join(t.dir, name)
		t.expect(exitOK, "2 points", "export", file, "--collection", "c:acme")
		t.expect(exitOK, "2 written", "import", file, "--collection", "copy:acme", "--create")
		t.expect(exitError, "document of another tenant", "import", file, "--collection", "c:globex", "--create")
		t.through(func(w http.ResponseWriter, r *http.Request) bool { // as with the token of globex
			if r.URL.Path == "/access" {
				fmt.Fprint(w, `{"result":{"tenant":"globex"}}`)
			}
			return r.URL.Path != "/access"
		}).expect(exitError, "document of another tenant", "import", file, "--collection", "c")
	}
}

// TestLongOverloadHasTenants runs the benchmark twice. The second run finds its collections.
func TestLongOverloadHasTenants(test *testing.T) {
	testutil.Long(test)
	if runtime.GOOS != "linux" {
		test.Skip("the benchmark needs the processor time that a server reports on Linux")
	}

	t := newImportTest(test)
	for range 2 {
		t.expect(exitOK, "A quiet tenant with one client", "bench", "overload",
			"--points=20000", "--dim=4", "--duration=300ms", "--rounds=1", "--peak-clients=1")
	}
}
