package crash

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/models/llm"
	"github.com/vectord/vectord/storage/storagetest"
)

// This file extends the test of all pairs to tenants: one is loud, or one is erased.

// sharedResources are what a loud tenant could take from a quiet one. Package admission tests the
// turns at the processors and at the built-in model, in virtual time.
var sharedResources = []struct {
	name string
	try  func(*neighbours)
}{
	{"the room of a queue", (*neighbours).fillQueue},
	{"leases", (*neighbours).ageBacklog},
	{"the language model", (*neighbours).importConversations},
	{"streams", (*neighbours).openStreams},
	{"a rate limit", (*neighbours).exceedRate},
	{"a quota of points", (*neighbours).fillQuotaOfPoints},
	{"a quota of tasks", (*neighbours).fillQuotaOfTasks},
}

func TestLoudTenant(t *testing.T) { tryLoudTenant(t, 1) }

func TestLongLoudTenantInACluster(t *testing.T) {
	testutil.Long(t)
	tryLoudTenant(t, 3)
}

// neighbours is a server or a cluster with a loud and a quiet tenant.
type neighbours struct {
	*pairs
	operator, loud, quiet *pairData
	placement             string // for the settings of collections
	model                 *heldModel
}

func tryLoudTenant(t *testing.T, nodes int) {
	n := &neighbours{pairs: &pairs{newManual(t)}, operator: caller(), loud: caller(), quiet: caller(), model: startHeldModel(t)}
	n.apiKey = clusterSecret + clusterSecret
	for range nodes {
		member := n.describe()
		member.flags, member.alone = []string{"--llm-url", n.model.URL, "--llm-model", "m"}, nodes == 1
		member.start(len(n.members) > 1)
	}
	if nodes > 1 {
		n.healthy()
		n.placement = distributed
	}
	n.must(n.sign(n.loud, tokenFlags("loud")))
	n.must(n.sign(n.quiet, tokenFlags("quiet")))

	for _, r := range sharedResources {
		t.Log(r.name)
		r.try(n)
	}
}

func caller() *pairData { return &pairData{dataKind: &dataKind{}} }

func tokenFlags(tenant string) string {
	return "--tenant " + tenant + " --queue full=submit --queue old=submit --queue one=submit --queue two=submit " +
		"--collection talks=prw --collection rated=prw --collection kept=prw"
}

// ok sends a request that must succeed, and decodes its result into result, unless that is nil.
func (p *pairs) ok(by *pairData, request string, result any) {
	p.t.Helper()
	answer, err := p.send(by, request)
	p.must(err)
	if result != nil {
		p.must(json.Unmarshal([]byte(answer), &struct{ Result any }{result}))
	}
}

// accepted sends a request until it is refused with a text, and returns how often it has succeeded.
func (p *pairs) accepted(by *pairData, refusal string, request func(i int) string) (count int) {
	p.t.Helper()
	for ; count < 1000; count++ {
		_, err := p.send(by, request(count))
		if err == nil {
			continue
		}
		if !strings.Contains(err.Error(), refusal) {
			p.t.Fatalf("got %v, want %q", err, refusal)
		}
		break
	}
	return count
}

func (n *neighbours) expect(what string, got, want int) {
	n.t.Helper()
	if got != want {
		n.t.Errorf("got %d %s, want %d", got, what, want)
	}
}

func (n *neighbours) createShared(name, settings string) {
	n.ok(n.operator, "PUT /collections/"+name+" {"+dense+n.placement+settings+"}", nil)
	n.ok(n.operator, strings.ReplaceAll(tenantIndex, "$C", name), nil)
}

func always(request string) func(int) string { return func(int) string { return request } }

func (n *neighbours) fillQueue() {
	n.ok(n.operator, `PUT /queues/full {"max_depth": 2, "max_overflow": 8}`, nil)
	submit := always(`POST /queues/full/tasks {"tags": ["gpu"]}`)

	n.expect("tasks of the loud tenant", n.accepted(n.loud, "queue_full", submit), 10)
	n.expect("tasks of the quiet tenant", n.accepted(n.quiet, "queue_full", submit), 5)
	n.expect("tasks of the operator", n.accepted(n.operator, "queue_full", submit), 3)
	n.ok(n.operator, "DELETE /queues/full?force=true", nil)
}

func (n *neighbours) ageBacklog() {
	n.ok(n.operator, `PUT /queues/old {"aging_seconds": 1}`, nil)
	n.ok(n.operator, `PUT /agents/a {"queues": ["old"], "capacity": 2}`, nil)
	n.ok(n.loud, `POST /queues/old/tasks {"tasks": [`+strings.Repeat(`{"priority": 3}, `, 199)+`{"priority": 3}]}`, nil)
	testutil.Eventually(n.t, "the backlog to outrank new tasks", func() bool {
		var q api.QueueInfo
		n.ok(n.operator, "GET /queues/old", &q)
		return q.OldestMS > 2000
	})

	n.ok(n.quiet, "POST /queues/old/tasks {}", nil)
	var leased struct{ Tasks []api.Task }
	n.ok(n.operator, `POST /tasks/lease {"agent_id": "a", "max_tasks": 2}`, &leased)
	if !slices.ContainsFunc(leased.Tasks, func(t api.Task) bool { return t.FairnessKey == "quiet" }) {
		n.t.Error("the quiet tenant's task is not among the next two")
	}
	n.ok(n.operator, "DELETE /queues/old?force=true", nil)
}

// heldModel is a language model that answers only after release is closed.
type heldModel struct {
	*httptest.Server
	release chan struct{}

	mu    sync.Mutex // guards calls
	calls []string
}

func startHeldModel(t *testing.T) *heldModel {
	m := &heldModel{release: make(chan struct{})}
	m.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		m.mu.Lock()
		m.calls = append(m.calls, string(body))
		m.mu.Unlock()

		select {
		case <-m.release:
			fmt.Fprint(w, `{"choices": [{"finish_reason": "stop", "message": {"role": "assistant", "content": "{\"facts\": []}"}}]}`)
		case <-t.Context().Done():
		}
	}))
	t.Cleanup(m.Close)
	return m
}

// place returns how many calls came before the first one with a text, or -1.
func (m *heldModel) place(text string) int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.IndexFunc(m.calls, func(call string) bool { return strings.Contains(call, text) })
}

func (n *neighbours) importConversations() {
	const say = `POST /collections/talks/memories {"scope": {"user_id": "%d"}, "messages": ["My desk is number %s."], "wait_ms": 0}`
	n.createShared("talks", "")
	n.ok(n.operator, `PATCH /queues/`+api.LearningQueue+` {"max_in_flight": 1}`, nil)
	for user := range 4 * llm.CallsMax {
		n.ok(n.loud, fmt.Sprintf(say, user, "seven"), nil)
	}
	n.ok(n.quiet, fmt.Sprintf(say, 0, "eleventy"), nil)

	close(n.model.release)
	testutil.Eventually(n.t, "the quiet tenant's turn", func() bool { return n.model.place("eleventy") >= 0 })
	if place := n.model.place("eleventy"); place > 2 {
		n.t.Errorf("%d calls came before that of the quiet tenant", place)
	}
}

func (n *neighbours) openStreams() {
	ctx, closeStreams := context.WithCancel(n.t.Context())
	defer closeStreams()

	open := func(by *pairData) bool {
		r, err := http.NewRequestWithContext(ctx, http.MethodGet, n.members[0].api.url+"/events", nil)
		if err != nil {
			n.t.Error(err)
			return false
		}

		r.Header.Set("Api-Key", by.token)
		response, err := http.DefaultClient.Do(r) //nolint:bodyclose // closeStreams does
		if err != nil {
			n.t.Error(err)
		}
		return err == nil && response.StatusCode == http.StatusOK
	}
	second := caller()
	n.must(n.sign(second, tokenFlags("loud")+" --subject other"))

	// A stream without events begins after a quarter of a second, so many clients open them.
	var clients sync.WaitGroup
	for range 64 {
		clients.Go(func() {
			for open(n.loud) {
			}
		})
	}
	clients.Wait()

	if open(second) {
		n.t.Error("a second token has given the loud tenant another stream")
	}
	if !open(n.quiet) {
		n.t.Error("the quiet tenant gets no stream")
	}
}

func (n *neighbours) exceedRate() {
	n.createShared("rated", `, "strict_mode_config": {"enabled": true, "read_rate_limit": 2}`)
	count := always("POST /collections/rated/points/count {}")
	n.accepted(n.loud, "rate_limited", count)
	n.ok(n.quiet, count(0), nil)
}

func (n *neighbours) fillQuotaOfPoints() {
	n.createShared("kept", "")
	write := func(tenant int) func(int) string {
		return func(i int) string {
			return fmt.Sprintf(`PUT /collections/kept/points?wait=true {"points": [{"id": "5c56c793-69f3-4fbf-87e6-%d%011d", "vector": {}}]}`, tenant, i)
		}
	}
	var loud api.TenantInfo
	n.ok(n.operator, "GET /tenants/loud", &loud)
	n.run("tenant", "quota", "--points", 6)
	n.run("tenant", "quota", "loud", "--points", loud.Usage.Points+3)

	n.expect("points of the loud tenant", n.accepted(n.loud, "quota_exceeded", write(1)), 3)
	n.expect("points of the quiet tenant, beside its message", n.accepted(n.quiet, "quota_exceeded", write(2)), 5)
	n.ok(n.loud, write(1)(0), nil) // it replaces a point

	if list := n.run("tenant", "list"); !regexp.MustCompile(`quiet +6 of 6 `).MatchString(list) {
		n.t.Errorf("the list is\n%s", list)
	}
}

func (n *neighbours) fillQuotaOfTasks() {
	n.run("tenant", "quota", "--waiting-tasks", 4)
	inTwoQueues := func(i int) string { return "POST /queues/" + []string{"one", "two"}[i%2] + "/tasks {}" }

	n.expect("tasks of the loud tenant", n.accepted(n.loud, "quota of 4 waiting tasks", inTwoQueues), 4)
	n.expect("tasks of the quiet tenant", n.accepted(n.quiet, "quota of 4 waiting tasks", inTwoQueues), 4)
}

// tablesOfTasks says for each table of the scheduler how plantInTasks gets the tenant's text into
// it, or why it has none.
var tablesOfTasks = map[string]string{
	"TableBody":     "a payload, a text and metadata",
	"TableHeader":   "a result, an error, progress and a request for input",
	"TableJournal":  "steps, chunks, logs, questions, answers, messages, and a result in the run of another tenant",
	"TableState":    "the key of a state",
	"TableValue":    "the value of a state",
	"TableExample":  "the text of a reassigned task",
	"TableOutbox":   "memories of a completion in a team",
	"TableLetter":   "the key of a state to which a dead letter refers",
	"TableKey":      "it has only hashes",
	"TableTerm":     "it has only hashes",
	"TableEnded":    "it has only ids",
	"TableCause":    "it has only ids",
	"TableCounter":  "it has only numbers",
	"TableDecision": "it has only agents and numbers",
	"TableQueue":    "queues belong to the operator",
	"TableAgent":    "agents belong to the operator",
}

func TestEachTableOfTasksIsErased(t *testing.T) {
	source, err := os.ReadFile("../../scheduler/internal/commands/rows.go")
	testutil.Must(t, err)

	tables := regexp.MustCompile(`\t(Table\w+) += '`).FindAllStringSubmatch(string(source), -1)
	for _, table := range tables {
		if tablesOfTasks[table[1]] == "" {
			t.Errorf("%s has no row in tablesOfTasks", table[1])
		}
	}
	if len(tables) != len(tablesOfTasks) {
		t.Errorf("got %d tables, want %d", len(tables), len(tablesOfTasks))
	}
}

// TestLongErasureLeavesNothing plants a word in each kind of data that a tenant can have, erases
// the tenant, and searches all files of all nodes. TestEachKindOfDataHasPairs and
// TestEachTableOfTasksIsErased make sure that new kinds get a row.
func TestLongErasureLeavesNothing(t *testing.T) {
	testutil.Long(t)
	p := newPairs(newManual(t))
	p.plant(slices.DeleteFunc(dataKinds(), func(k dataKind) bool { return !k.tenant }))
	p.plantInTasks("")
	p.plantInTasks("/teams/red")
	p.ok(caller(), `POST /collections/memories:acme/memories {"scope": {"user_id": "kettle"}, "messages": ["My kettle leaks."]}`, nil)

	search := func(n *member) []string {
		paths, err := storagetest.Search(nil, n.dir, "kettl") // word indexes have its stem
		p.must(err)
		return paths
	}
	for _, n := range p.members {
		testutil.Eventually(t, "each node to have the word", func() bool { return len(search(n)) > 0 })
	}

	p.insist("tenant", "erase", "acme", "--yes", "--moved")
	for _, n := range p.members {
		if paths := search(n); len(paths) > 0 {
			t.Errorf("node %d still has the word in %q", n.number, paths)
		}
	}
}

// plantInTasks puts the word "kettle" into every part of the tasks of the tenant acme. team is the
// prefix of the routes.
func (p *pairs) plantInTasks(team string) {
	const word = `"kettle"`
	send := func(method, request string, result any) { p.ok(caller(), method+" "+team+request, result) }
	lease := func() (task string, call func(verb, fields string)) {
		var leased struct{ Tasks []api.Task }
		send("POST", `/tasks/lease {"agent_id": "planter", "wait_ms": 20000}`, &leased)
		t := leased.Tasks[0]
		return t.ID.String(), func(verb, fields string) {
			send("POST", fmt.Sprintf(`/tasks/%s/%s {"lease_id": "%s", %s}`, t.ID, verb, t.LeaseID, fields), nil)
		}
	}
	submit := func(fields string) { send("POST", `/queues/planted/tasks {"fairness_key": "acme", `+fields+`}`, nil) }
	send("PUT", `/queues/planted {"routing": {"fallback": "any"}, "cancel_grace_seconds": 0}`, nil)
	send("PUT", `/agents/planter {"queues": ["planted"], "capacity": 9, "texts": ["repairs"], "lease_ttl_seconds": 3600}`, nil)

	send("PUT", "/states/kettle-of-a-letter?as_tenant=acme "+word, nil)
	submit(`"payload": "kettle", "metadata": {"kettle": 1}, "idempotency_key": "kettle", "type": "kettle", ` +
		`"state_refs": ["kettle-of-a-letter"]`)
	id, call := lease()
	call("heartbeat", `"progress": "kettle", "output": [{"chunk": "kettle"}, {"log": "kettle"}], `+
		`"steps": [{"name": "kettle", "input": "kettle", "result": "kettle"}, {"name": "asks", "question": "kettle"}]`)
	send("PUT", "/states/kettle-of-a-task?task_id="+id+" "+word, nil)
	send("POST", "/tasks/"+id+`/messages {"message": "kettle", "topic": "kettle", "by": "kettle", "idempotency_key": "kettle"}`, nil)
	call("input", `"request": "kettle"`)
	send("POST", "/tasks/"+id+`/input {"response": "kettle", "by": "kettle"}`, nil)
	_, call = lease()
	call("fail", `"retryable": false, "error": {"code": "x", "message": "kettle", "traceback": "kettle"}`)

	var toLearn api.Submitted
	send("POST", `/queues/planted/tasks {"fairness_key": "acme", "text": "Descale the kettle."}`, &toLearn)
	send("POST", "/tasks/"+toLearn.TaskID.String()+`/reassign {"agent_id": "planter"}`, nil)
	_, call = lease()
	call("complete", `"result": "kettle", "memories": {"collection": "c1:acme", "memories": [{"text": "The kettle is clean."}]}`)

	// The parent belongs to another tenant, and never ends.
	send("POST", `/queues/planted/tasks {"fairness_key": "globex"}`, nil)
	_, parent := lease()
	parent("heartbeat", `"steps": [{"name": "child", "task": {"fairness_key": "acme", "payload": "kettle"}}, {"name": "nap", "sleep_ms": 3600000}]`)
	_, call = lease()
	call("complete", `"result": `+word)
	parent("release", `"wait_for": ["nap"]`)
}
