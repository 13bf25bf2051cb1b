package crash

import (
	"cmp"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/models/embedding"
)

// This file crosses each kind of data with each thing that can happen to it. Afterwards, the data
// must give the same answers. The pairs that do not work are in refusedKinds.

var update = flag.Bool("update", false, "write docs/reference/combinations.md instead of checking it")

// A dataKind is a row of the table. Its requests are a method, a path and JSON. In them, $C is its
// collection, and $P the part of it that has the data.
type dataKind struct {
	name   string
	config string // of the collection; empty: the data are in none
	tenant bool   // the data belong to the tenant acme
	closed bool   // the token of a tenant cannot read them
	texts  bool   // the server makes the vectors
	using  string // the name of these vectors
	writes []string
	reads  []string // each answer must have the word "kettle"
	// expiring writes more data, which expire at $SOON. Empty: none can.
	expiring string
}

const (
	dense, distributed = `"vectors": {"size": 256, "distance": "Cosine"}`, `, "shard_number": 2, "replication_factor": 2`
	keyed              = `, "sharding_method": "custom"`
	tenantIndex        = `PUT /collections/$C/index?wait=true {"field_name": "org", "field_schema": {"type": "keyword", "is_tenant": true}}`
	quickText          = `"model": "` + embedding.StaticModel + `"`
)

// contents are what a collection can have.
var contents = []dataKind{
	{name: "points", texts: true,
		writes: []string{`PUT /collections/$P/points?wait=true {"points": [{"id": "5c56c793-69f3-4fbf-87e6-c4bf54c28c26", ` +
			`"vector": {"text": "Descale the kettle.", ` + quickText + `}, "payload": {"text": "Descale the kettle."}}]}`},
		reads: []string{`POST /collections/$P/points/query {"query": {"text": "boiling water", "model": "$MODEL"}, "limit": 5, "with_payload": true}`},
		expiring: `PUT /collections/$P/points?wait=true {"points": [{"id": "6c56c793-69f3-4fbf-87e6-c4bf54c28c26", ` +
			`"vector": {"text": "Old", ` + quickText + `}, "expires_at": $SOON}]}`},
	{name: "memories", texts: true,
		writes: []string{`PUT /collections/$P/memories {"memories": [{"text": "Ada has a kettle.", "scope": {"user_id": "ada"}}]}`},
		reads: []string{`POST /collections/$P/memories/list {"scope": {"user_id": "ada"}}`,
			`POST /collections/$P/memories/search {"text": "Who has a kettle?", "scope": {"user_id": "ada"}, "limit": 5}`},
		expiring: `PUT /collections/$P/memories {"memories": [{"text": "Ada has a cold.", "scope": {"user_id": "ada"}, "expires_at": $SOON}]}`},
	{name: "documents", texts: true,
		writes: []string{`PUT /collections/$P/documents {"documents": [{"name": "kettle.md", "text": "Descale the kettle monthly."}]}`,
			`PUT /collections/$P/documents/file?name=filling.txt Fill it with cold water.`},
		reads: []string{`POST /collections/$P/documents/list {"limit": 5}`, `POST /collections/$P/documents/read {"name": "kettle.md"}`,
			`POST /collections/$P/documents/search {"text": "How do I descale it?", "limit": 5}`},
		expiring: `PUT /collections/$P/documents {"documents": [{"name": "offer.md", "text": "We descale it for free.", "expires_at": $SOON}]}`},
}

// layouts are the ways in which a collection can keep its contents.
var layouts = []dataKind{
	{config: dense},
	{name: " of a tenant field", config: dense, tenant: true, writes: []string{tenantIndex}},
	{name: " of a shard key", config: dense + keyed, tenant: true, writes: []string{`PUT /collections/$C/shards {"shard_key": "acme"}`}},
	{name: " of a shared key", config: dense + keyed, tenant: true, writes: []string{tenantIndex, `PUT /collections/$C/shards {"shard_key": "default"}`}},
	{name: ", distributed", config: dense + distributed},
	{name: " of a tenant field, distributed", config: dense + distributed, tenant: true, writes: []string{tenantIndex}},
	{name: " of a shard key, distributed", config: dense + distributed + keyed, tenant: true, writes: []string{`PUT /collections/$C/shards {"shard_key": "acme"}`}},
}

var otherKinds = []dataKind{
	{name: "named and sparse vectors", config: `"vectors": {"a": {"size": 2, "distance": "Dot"}}, "sparse_vectors": {"s": {}}`,
		writes: []string{`PUT /collections/$C/vectors/b {"dense": {"size": 1, "distance": "Dot"}}`,
			`PUT /collections/$P/points?wait=true {"points": [{"id": 1, "vector": {"a": [1, 2], "b": [3], "s": {"indices": [7], "values": [1]}}, "payload": {"is": "kettle"}}]}`},
		reads:    []string{`POST /collections/$P/points/query {"query": {"indices": [7], "values": [1]}, "using": "s", "limit": 5, "with_payload": true, "with_vector": true}`},
		expiring: `PUT /collections/$P/points?wait=true {"points": [{"id": 2, "vector": {"s": {"indices": [7], "values": [2]}}, "expires_at": $SOON}]}`},
	{name: "named vectors of a tenant's texts", tenant: true, texts: true, using: "body",
		config: `"vectors": {"body": {"size": 256, "distance": "Cosine"}, "a": {"size": 2, "distance": "Dot"}}, "sparse_vectors": {"s": {}}`,
		writes: []string{tenantIndex, `PUT /collections/$P/points?wait=true {"points": [{"id": "5c56c793-69f3-4fbf-87e6-c4bf54c28c26", ` +
			`"vector": {"body": {"text": "kettle", ` + quickText + `}, "a": [1, 2], "s": {"indices": [7], "values": [1]}}, "payload": {"text": "kettle"}}]}`},
		reads: []string{`POST /collections/$P/points/query {"query": {"text": "boiling water", "model": "$MODEL"}, "using": "body", ` +
			`"limit": 5, "with_payload": true, "with_vector": ["a", "s"]}`},
		expiring: `PUT /collections/$P/points?wait=true {"points": [{"id": "6c56c793-69f3-4fbf-87e6-c4bf54c28c26", ` +
			`"vector": {"body": {"text": "Old", ` + quickText + `}}, "expires_at": $SOON}]}`},
	{name: "tasks", tenant: true,
		writes: []string{`PUT /queues/jobs {"result_ttl_seconds": 1}`,
			`POST /queues/jobs/tasks {"tasks": [{"payload": "kettle", "fairness_key": "acme"}]}`},
		reads:    []string{`POST /tasks/scroll {"queue": "jobs"}`},
		expiring: `POST /queues/jobs/tasks {"deadline": $SOON, "fairness_key": "acme"}`},
	{name: "tasks of a team", tenant: true,
		writes: []string{`PUT /teams/red {}`, `PUT /teams/red/queues/jobs {"result_ttl_seconds": 1}`,
			`POST /teams/red/queues/jobs/tasks {"tasks": [{"payload": "kettle", "fairness_key": "acme"}]}`},
		reads:    []string{`POST /teams/red/tasks/scroll {"queue": "jobs"}`},
		expiring: `POST /teams/red/queues/jobs/tasks {"deadline": $SOON, "fairness_key": "acme"}`},
	{name: "schedules", tenant: true, closed: true,
		writes: []string{`PUT /schedules/new-year {"queue": "later", "cron": "0 0 1 1 *", "start": "2100-01-01T00:00:00Z", "task": {"payload": "kettle", "fairness_key": "acme"}}`},
		reads:  []string{`GET /schedules/new-year`}},
	{name: "schedules of a team", tenant: true, closed: true,
		writes: []string{`PUT /teams/blue {}`,
			`PUT /teams/blue/schedules/new-year {"queue": "later", "cron": "0 0 1 1 *", "start": "2100-01-01T00:00:00Z", "task": {"payload": "kettle", "fairness_key": "acme"}}`},
		reads: []string{`GET /teams/blue/schedules`}},
	{name: "states", writes: []string{`PUT /states/kettle "full"`}, reads: []string{`POST /states/read {"keys": ["kettle", "cup"]}`},
		expiring: `PUT /states/cup?ttl_seconds=1 "empty"`},
	{name: "states of a tenant", tenant: true, closed: true, writes: []string{`PUT /states/acme-kettle?tenant=acme "kettle"`},
		reads: []string{`POST /states/read {"keys": ["acme-kettle", "mug"]}`}, expiring: `PUT /states/mug?tenant=acme&ttl_seconds=1 "empty"`},
	{name: "quotas", writes: []string{`PUT /quota {"bytes": 1000000000}`, `PUT /tenants/kettle/quota {"points": 7}`}, reads: []string{`GET /tenants/kettle`}},
	{name: "flags", writes: []string{`PUT /flags/heat {"variants": {"kettle": 1}, "default_variant": "kettle"}`}, reads: []string{`GET /flags/heat`}},
}

// notData are the routes with PUT that no row needs, with the reason.
var notData = map[string]string{
	"/agents/{agent}":                       "agents register again",
	"/pools/{pool}":                         "pools are processes of one node",
	"/queues/{queue}/webhook":               "it is a setting of a queue",
	"/collections/{name}":                   "each row creates its collection",
	"/collections/{name}/model":             "it is a column",
	"/collections/{name}/snapshots/recover": "it is a column",
	"/collections/{name}/points/payload":    "it changes points",
	"/collections/{name}/points/vectors":    "it changes points",
}

func dataKinds() (all []dataKind) {
	for _, c := range contents {
		for _, l := range layouts {
			k := c
			k.name, k.config, k.tenant, k.writes = c.name+l.name, l.config, l.tenant, slices.Concat(l.writes, c.writes)
			all = append(all, k)
		}
	}
	return append(all, otherKinds...)
}

// A pairEvent is a column of the table.
type pairEvent struct {
	name string
	// concerns reports whether the event can be asked for with this kind; nil: with all.
	concerns func(*dataKind) bool
	// toAll lets the event happen to the cluster, and toOne then to one kind. Either may be nil.
	toAll func(*pairs)
	toOne func(*pairs, *pairData) error
}

func inCollection(k *dataKind) bool { return k.config != "" }

var pairEvents = []pairEvent{
	{"snapshot", inCollection, nil, (*pairs).copyBySnapshot},
	{"backup", nil, (*pairs).restoreBackup, nil},
	{"export", inCollection, nil, (*pairs).copyByExport},
	{"tenant's export", func(k *dataKind) bool { return k.tenant }, (*pairs).restoreTenant, nil},
	{"alias", inCollection, nil, (*pairs).useAlias},
	{"new model", func(k *dataKind) bool { return k.texts }, nil, (*pairs).changeModel},
	{"spreading", inCollection, nil, (*pairs).spread},
	{"kill", nil, (*pairs).killAll, nil},
	{"purge", nil, func(p *pairs) { p.insist("purge") }, nil},
	{"expiry", func(k *dataKind) bool { return k.expiring != "" }, nil, (*pairs).addExpiring},
	{"strict mode", inCollection, nil, (*pairs).restrict},
	{"tenant's token", func(k *dataKind) bool { return k.tenant && !k.closed }, nil, (*pairs).useToken},
}

// refusedKinds are the pairs that do not work. The last of their requests fails with an error that
// contains message. The command "token" among them makes the token for the next request.
var refusedKinds = []struct {
	requests        []string
	message, advice string
}{
	{[]string{`PUT /collections/named {"vectors": {"a": {"size": 256, "distance": "Cosine"}}}`,
		`PUT /collections/named/documents {"documents": [{"name": "a", "text": "kettle"}]}`}, "no request says which vector",
		"Documents need a vector without a name, because they are embedded in the background. Give them a collection of their own."},
	{[]string{`PUT /teams/green {}`, `PUT /teams/green/pools/p {}`}, "a team moves between nodes",
		"A team has no pools, because a pool belongs to one node. Start its workers with a process manager."},
	{[]string{`PUT /teams/green {}`, `POST /teams/green/tasks/0199a5e4-7c00-7a10-8f21-3b5d6c7e8f90/complete {"lease_id": "0000000000000001", ` +
		`"memories": {"collection": "named", "memories": [{"text": "kettle"}], "dedup": {"action": "skip"}}}`}, "in the log of the collection",
		"A team's completion has no `dedup` or `supersedes`, because the collection's log decides them. Write such memories before the completion."},
	{[]string{`token --memories named=rw --scope user_id=ada`, `POST /collections/named/documents/list {}`}, "documents have no scope",
		"A token for the memories of a user opens no documents, because these have no scope. Make the user a tenant."},
	{[]string{`token --tenant acme --queue jobs=submit`, `PUT /schedules/s {"queue": "jobs", "cron": "0 0 1 1 *"}`}, "share its schedules",
		"A tenant's token opens no schedules, because all tenants of a team share them. Create them with a key, and give their tasks the tenant's `fairness_key`."},
}

func TestRefusedKinds(t *testing.T) {
	p := newPairs(newManual(t))
	for _, r := range refusedKinds {
		var err error
		d := &pairData{dataKind: &dataKind{}}
		for _, request := range r.requests {
			p.must(err)
			if flags, ok := strings.CutPrefix(request, "token "); ok {
				err = p.sign(d, flags)
			} else {
				_, err = p.send(d, request)
			}
		}
		if err == nil || !strings.Contains(err.Error(), r.message) {
			t.Errorf("got %v, want %q", err, r.message)
		}
	}
}

func (e *pairEvent) fits(k *dataKind) bool { return e.concerns == nil || e.concerns(k) }

// TestPairs tries a sample: one event, with some of the kinds.
func TestPairs(t *testing.T) {
	m := newManual(t)
	e, kinds := pairEvents[m.random.IntN(len(pairEvents))], dataKinds()
	kinds = slices.DeleteFunc(kinds, func(k dataKind) bool { return !e.fits(&k) })
	m.random.Shuffle(len(kinds), func(i, j int) { kinds[i], kinds[j] = kinds[j], kinds[i] })
	tryPairs(m, &e, kinds[:5])
}

func TestLongPairs(t *testing.T) {
	testutil.Long(t)
	for _, e := range pairEvents {
		t.Run(e.name, func(t *testing.T) {
			tryPairs(newManual(t), &e, slices.DeleteFunc(dataKinds(), func(k dataKind) bool { return !e.fits(&k) }))
		})
	}
}

// pairs is a cluster with several kinds of data.
type pairs struct {
	*manual
}

// pairData is one kind of data in the cluster. An event changes how it is reached.
type pairData struct {
	*dataKind
	collection, model, token string
	answers                  string // before the event
}

func newPairs(m *manual) *pairs {
	p := &pairs{manual: m}
	p.apiKey = clusterSecret + clusterSecret
	p.grow(3)
	return p
}

func tryPairs(m *manual, e *pairEvent, kinds []dataKind) {
	p := newPairs(m)
	all := p.plant(kinds)
	if e.toAll != nil {
		e.toAll(p)
	}
	for i := range all {
		if err := p.tryPair(e, &all[i]); err != nil {
			p.t.Errorf("%s, %s: %v", all[i].name, e.name, err)
		}
	}
}

// plant writes the data of some kinds, and notes their answers.
func (p *pairs) plant(kinds []dataKind) []pairData {
	all := make([]pairData, len(kinds))
	for i := range all {
		d := &all[i]
		*d = pairData{dataKind: &kinds[i], collection: fmt.Sprint("c", i), model: embedding.StaticModel}
		if d.config != "" {
			p.must(testutil.ErrOf(p.send(d, "PUT /collections/$C {"+d.config+"}")))
		}
		for _, request := range d.writes {
			p.must(testutil.ErrOf(p.send(d, request)))
		}
		var err error
		d.answers, err = p.read(d)
		p.must(err)
	}
	return all
}

func (p *pairs) tryPair(e *pairEvent, d *pairData) (err error) {
	if e.toOne != nil {
		err = e.toOne(p, d)
	}
	if err != nil {
		return err
	}
	got, err := p.read(d)
	if err == nil && got != d.answers {
		return fmt.Errorf("the answers are\n%sand were\n%s", got, d.answers)
	}
	return err
}

// varying matches what an event may change in an answer.
var varying = regexp.MustCompile(`"(time|score|relevance|similarity|meaning|recency|version|model|next_after|waiting_reason|position)":("[^"]*"|[^,}]*)` +
	`|"updated_at":"[^"]*","(attempt|refs)"`) // a restored task is queued anew, and a state is written anew

// read returns the answers to the reads of a kind.
func (p *pairs) read(d *pairData) (answers string, err error) {
	for _, request := range d.reads {
		answer, err := p.send(d, request)
		if err != nil || !strings.Contains(answer, "kettle") {
			return "", cmp.Or(err, fmt.Errorf("%s finds nothing: %s", request, answer))
		}
		answers += varying.ReplaceAllString(answer, "") + "\n"
	}
	return answers, nil
}

// send sends a request to a random node. It repeats it while the cluster is not available.
func (p *pairs) send(d *pairData, request string) (answer string, err error) {
	part := d.collection
	if d.tenant && d.token == "" {
		part += ":acme"
	}
	request = strings.NewReplacer("$C", d.collection, "$P", part, "$MODEL", d.model,
		"$SOON", fmt.Sprint(time.Now().Add(time.Second).UnixMilli())).Replace(request)
	words, key := append(strings.SplitN(request, " ", 3), ""), fmt.Sprint(p.random.Uint64())
	testutil.Eventually(p.t, "an answer to "+request, func() bool {
		n := p.members[p.random.IntN(len(p.members))]
		r, invalid := http.NewRequestWithContext(p.t.Context(), words[0], n.api.url+words[1], strings.NewReader(words[2]))
		p.must(invalid)
		r.Header = http.Header{"Idempotency-Key": {key}, "Api-Key": {cmp.Or(d.token, p.apiKey)}}
		response, failed := n.api.client.Do(r)
		p.must(failed)
		defer response.Body.Close()
		text, failed := io.ReadAll(response.Body)
		p.must(failed)
		answer, err = string(text), nil
		if response.StatusCode >= http.StatusMultipleChoices {
			err = fmt.Errorf("%s: %w", request, &refusal{status: response.StatusCode, text: answer})
		}
		return response.StatusCode != http.StatusServiceUnavailable
	})
	return answer, err
}

// command runs a command of vectord. Its error has the output.
func (p *pairs) command(args ...any) error {
	if output, err := p.try(args...); err != nil {
		return fmt.Errorf("vectord %v: %w: %s", args, err, output)
	}
	return nil
}

// copyBySnapshot continues with a copy of the collection that has another name.
func (p *pairs) copyBySnapshot(d *pairData) error {
	var snapshot struct{ Name string }
	n := p.members[0]
	n.insist(http.MethodPost, "/collections/"+d.collection+"/snapshots", nil, &snapshot)
	file := filepath.Join(n.dir, "snapshots", d.collection, snapshot.Name)
	d.collection += "-copy"
	return p.command("restore", file, "--collection", d.collection)
}

func (p *pairs) copyByExport(d *pairData) error {
	file := d.collection + ".parquet"
	if err := p.command("export", file, "--collection", d.collection); err != nil {
		return err
	}
	d.collection += "-copy"
	return p.command("import", file, "--collection", d.collection, "--create")
}

// restoreBackup continues with a new cluster.
func (p *pairs) restoreBackup() {
	p.insist("backup", "all.vdsnap")
	p.stopAll()
	p.use(nil)
	n := p.describe()
	p.run("restore", "all.vdsnap", "--data-dir", n.dir)
	n.start(false)
	p.grow(3)
}

func (p *pairs) restoreTenant() {
	p.run("tenant", "export", "acme", "acme")
	p.insist("tenant", "erase", "acme", "--yes")
	p.run("tenant", "restore", "acme", "acme")
}

func (p *pairs) useAlias(d *pairData) error {
	_, err := p.send(d, `POST /collections/aliases {"actions": [{"create_alias": {"alias_name": "$C-alias", "collection_name": "$C"}}]}`)
	d.collection += "-alias"
	if err != nil {
		return err
	}
	return testutil.ErrOf(p.send(d, `PATCH /collections/$C {"hnsw_config": {"m": 20}}`))
}

func (p *pairs) changeModel(d *pairData) error {
	d.model = "sentence-transformers/all-MiniLM-L6-v2"
	if models, _ := p.send(d, "GET /models"); !strings.Contains(models, d.model) {
		p.t.Skip("this build has no second model")
	}
	return p.command("change-model", d.collection, d.model, "--using="+d.using)
}

// spread also changes the shards and copies of a collection that is distributed already.
func (p *pairs) spread(d *pairData) error {
	if err := p.command("cluster", "reshard", d.collection, 3, "--replication-factor", 1, "--wait"); err != nil {
		return err
	}
	if info, err := p.send(d, "GET /collections/$C"); !strings.Contains(info, `"shard_number":3`) {
		p.t.Errorf("%s lacks its new shards: %s (%v)", d.collection, info, err)
	}
	return nil
}

func (p *pairs) killAll() {
	for _, n := range p.members {
		n.kill()
	}
	p.startAll()
	p.healthy()
}

func (p *pairs) addExpiring(d *pairData) error {
	if _, err := p.send(d, d.expiring); err != nil {
		return err
	}
	testutil.Eventually(p.t, "the expiry of "+d.name, func() bool {
		got, _ := p.read(d)
		return got == d.answers
	})
	return nil
}

func (p *pairs) restrict(d *pairData) error {
	return testutil.ErrOf(p.send(d, fmt.Sprintf(`PATCH /collections/$C {"strict_mode_config": {"enabled": true, "max_query_limit": 100, `+
		`"upsert_max_batchsize": 1, "unindexed_filtering_retrieve": false, "search_allow_exact": false, "max_points_count": 10, `+
		`"require_tenant_filter": %t}}`, d.tenant)))
}

func (p *pairs) useToken(d *pairData) error {
	return p.sign(d, "--tenant acme --queue jobs=r --queue red/jobs=r --collection "+d.collection+"=r")
}

// sign continues with the token that vectord token makes for some flags.
func (p *pairs) sign(d *pairData, flags string) (err error) {
	args := []any{"token"}
	for word := range strings.FieldsSeq(flags) {
		args = append(args, word)
	}
	d.token, err = p.try(args...)
	d.token = strings.TrimSpace(d.token)
	return err
}

// TestEachKindOfDataHasPairs fails for a new route that stores something, until that has its row.
func TestEachKindOfDataHasPairs(t *testing.T) {
	t.Parallel()
	server := start(t, t.TempDir())
	server.waitReady(t)
	response, err := http.Get(server.url + "/openapi.json")
	testutil.Must(t, err)
	defer response.Body.Close()
	var description struct{ Paths map[string]map[string]any }
	testutil.Must(t, json.NewDecoder(response.Body).Decode(&description))
	var writes []string
	for _, k := range dataKinds() {
		writes = append(writes, k.writes...)
	}
	for _, path := range slices.Sorted(maps.Keys(description.Paths)) {
		if description.Paths[path]["put"] == nil || notData[path] != "" || strings.HasPrefix(path, "/teams/{team}/") {
			continue
		}
		route := regexp.MustCompile("^PUT " + regexp.MustCompile(`\{\w+\}`).ReplaceAllString(path, "[^/]+") + "[ ?]")
		if !slices.ContainsFunc(writes, route.MatchString) {
			t.Errorf("no row of pairs_test.go uses PUT %s", path)
		}
	}
}

func TestPairsAreDocumented(t *testing.T) {
	const path = "../../docs/reference/combinations.md"
	page := "# Features that combine\n\n" +
		"This page is for engineers who plan what will happen to their data. A test checks each ✓ on a\n" +
		"cluster: the data give the same answers afterwards. In an empty cell, the two do not meet, or are\n" +
		"refused. `make combinations` writes this page from that test.\n\n| |"
	for _, e := range pairEvents {
		page += " " + e.name + " |"
	}
	page += "\n|" + strings.Repeat(" --- |", len(pairEvents)+1) + "\n"
	for _, k := range dataKinds() {
		page += "| " + k.name + " |"
		for _, e := range pairEvents {
			if e.fits(&k) {
				page += " ✓"
			}
			page += " |"
		}
		page += "\n"
	}
	page += "\nThese pairs are refused:\n\n"
	for _, r := range refusedKinds {
		page += fmt.Sprintf("- %s\n", strings.Replace(r.advice, ". ", ".\n  ", 1))
	}
	if *update {
		testutil.Must(t, os.WriteFile(path, []byte(page), 0o644))
	}
	if text, err := os.ReadFile(path); err != nil || string(text) != page {
		t.Errorf("%s is not current, run make combinations: %v", path, err)
	}
}
