package system

import (
	"bufio"
	"cmp"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	_ "github.com/qdrant/go-client/qdrant" // registers the services
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/daemon"
	"github.com/vectord/vectord/internal/auth/token"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/test/testserver"
)

const (
	operatorKey = "0123456789abcdef0123456789abcdef"
	tenantQueue = "jobs"
	tenantDim   = 256 // of the quick built-in model
)

var tenantSeed = flag.Uint64("seed", 0, "the seed of TestTenantsSeeNothingOfEachOther; 0: a random one")

// The names have other letters than ids do.
var tenantNames = [2]string{"zoe", "rob"}

// TestTenantsSeeNothingOfEachOther lets two tenants send random requests to one server. The first
// also sends each of hers to a second server, where she is alone, and must get the same responses.
// So the other tenant can neither change her data, nor show in a response, an error, a count or an
// event.
func TestTenantsSeeNothingOfEachOther(t *testing.T) {
	t.Parallel()
	seed := cmp.Or(*tenantSeed, rand.Uint64())
	t.Log("seed", seed)
	random, requests := rand.New(rand.NewPCG(seed, 0)), tenantRequests(t)
	together, alone := newTenantServer(t, true), newTenantServer(t, false)
	missing := slices.DeleteFunc(slices.Clone(requests), func(r tenantRequest) bool { return r.fails })
	for round := 0; round < 1500 || len(missing) > 0; round++ {
		if round == 30_000 {
			t.Fatalf("these have never worked: %v", missing)
		}
		who, r, choices := random.IntN(2), requests[random.IntN(len(requests))], random.Uint64()
		if round%10 == 0 {
			r = tenantRequest{kind: "WORK"}
		} else if round > 1500 && round%3 == 0 { // some requests need others before them
			r = missing[random.IntN(len(missing))]
		}
		got, ok := together.act(who, r, choices)
		if ok && r.fails {
			t.Fatalf("%v has worked: %s", r, got)
		}
		if other := tenantNames[1-who]; strings.Contains(got, other) && !strings.Contains(r.target+r.body, "$YOU") {
			t.Fatalf("%v shows %s: %s", r, other, got)
		}
		if who != 0 {
			continue
		}
		if want, _ := alone.act(who, r, choices); got != want {
			same := 0
			for same < min(len(got), len(want)) && got[same] == want[same] {
				same++
			}
			from := max(0, same-300)
			t.Fatalf("round %d: %v\nwith the other tenant: %.600s\nalone:                 %.600s", round, r, got[from:], want[from:])
		}
		missing = slices.DeleteFunc(missing, func(other tenantRequest) bool { return ok && other == r })
	}
}

// TestTenantRequestsAreComplete checks that all other routes, tools and methods refuse a tenant.
func TestTenantRequestsAreComplete(t *testing.T) {
	t.Parallel()
	s, requests := newTenantServer(t, false), tenantRequests(t)
	f := func(kind, pattern, target, body, refusal string) {
		t.Helper()
		matches := regexp.MustCompile("^" + pattern + `(\?.*)?$`).MatchString
		if slices.ContainsFunc(requests, func(r tenantRequest) bool { return r.kind == kind && matches(r.target) }) {
			return
		}
		if got, _ := s.send(s.tokens[0], kind, target, body); !strings.Contains(got, refusal) {
			t.Errorf("%s %s is not in testdata/tenants.txt, and a tenant gets %s", kind, target, got)
		}
	}
	var description struct {
		Paths map[string]map[string]struct{ Security *[]any }
	}
	text, _ := s.send("", "GET", "/openapi.json", "")
	testutil.Must(t, json.Unmarshal([]byte(text[len("200 "):]), &description))
	parameter := regexp.MustCompile(`\{\w+\}`)
	for path, methods := range description.Paths {
		for method, operation := range methods {
			if open := operation.Security != nil && len(*operation.Security) == 0; !open && !strings.HasSuffix(path, "/mcp") {
				f(strings.ToUpper(method), parameter.ReplaceAllString(path, "[^/]+"), parameter.ReplaceAllString(path, "keyed"), "{}", "403 ")
			}
		}
	}
	var tools struct {
		Result struct{ Tools []struct{ Name string } }
	}
	text, _ = s.send(operatorKey, "POST", allTools, `{"jsonrpc": "2.0", "id": 1, "method": "tools/list"}`)
	testutil.Must(t, json.Unmarshal([]byte(text[len("200 "):]), &tools))
	arguments := map[string]string{"create_collection": `{"collection": "keyed", "size": 2}`, "get_state": `{"key": "k"}`, "delete_state": `{"key": "k"}`,
		"put_state": `{"key": "k", "value": 1}`, "reassign_task": `{"task_id": "` + noID + `", "agent_id": "a"}`}
	for _, tool := range tools.Result.Tools {
		f("TOOL", tool.Name, tool.Name, cmp.Or(arguments[tool.Name], "{}"), "does not permit")
	}
	for _, service := range []string{"Collections", "Points", "Snapshots"} {
		for i, methods := 0, grpcService(t, service).Methods(); i < methods.Len(); i++ {
			name, body := service+"/"+string(methods.Get(i).Name()), "{}"
			if methods.Get(i).Input().Fields().ByName("collection_name") != nil {
				body = `{"collection_name": "keyed"}`
			}
			f("GRPC", name, name, body, "PermissionDenied")
		}
	}
	if len(description.Paths) < 50 || len(tools.Result.Tools) < 20 {
		t.Errorf("only %d paths and %d tools", len(description.Paths), len(tools.Result.Tools))
	}
}

func TestTenantsOverTCP(t *testing.T) {
	t.Parallel()
	s, ctx := newTenantServer(t, false), t.Context()
	v := slices.Repeat([]float32{1}, tenantDim)
	for i, tenant := range tenantNames {
		c, err := client.DialTCP(ctx, s.tcp, client.TCPOptions{APIKey: s.tokens[i]})
		testutil.Must(t, err)
		t.Cleanup(func() { _ = c.Close() })
		id, q := api.NumberID(1).ForTenant(tenant), api.Query{Nearest: api.Near(v), Limit: 5}
		testutil.Must(t, testutil.ErrOf(c.Upsert(ctx, "shared", []api.Point{{ID: id, Vectors: api.Unnamed(v)}})))
		// Only the first tenant has other points.
		if hits, err := c.Search(ctx, "shared", q); err != nil || len(hits) == 0 || hits[0].ID != id || i > 0 && len(hits) > 1 {
			t.Errorf("%s finds %v, %v", tenant, hits, err)
		}
		if _, err := c.Search(ctx, api.OfTenant("shared", tenantNames[1-i]), q); client.StatusOf(err) != http.StatusForbidden {
			t.Errorf("%s searches the part of the other tenant: %v", tenant, err)
		}
		out, err := c.Submit(ctx, tenantQueue, api.NewTask{IdempotencyKey: "same"}, api.NewTask{FairnessKey: tenantNames[1-i]})
		if err != nil || out[0].Err != nil || out[0].Position != 0 || client.StatusOf(out[1].Err) != http.StatusForbidden {
			t.Fatalf("%s submits a task of its own and one of the other tenant: %+v, %v", tenant, out, err)
		}
		if task, err := s.operator.Tasks().Get(ctx, out[0].TaskID); task.FairnessKey != tenant {
			t.Errorf("the task of %s is %+v, %v", tenant, task, err)
		}
	}
}

// tenantRequest is a line of testdata/tenants.txt. kind is TOOL, GRPC or a method of HTTP.
type tenantRequest struct {
	fails              bool
	kind, target, body string
}

func tenantRequests(t *testing.T) (all []tenantRequest) {
	text, err := os.ReadFile("testdata/tenants.txt")
	testutil.Must(t, err)
	for line := range strings.Lines(string(text)) {
		line, fails := strings.CutPrefix(strings.TrimSpace(line), "! ")
		if line != "" && line[0] != '#' {
			parts := append(strings.SplitN(line, " ", 3), "")
			all = append(all, tenantRequest{fails, parts[0], parts[1], parts[2]})
		}
	}
	return all
}

// tenantServer has a collection with a tenant field and one with shard keys, the default
// collections, and a queue.
type tenantServer struct {
	t        *testing.T
	url, tcp string
	grpc     *grpc.ClientConn
	operator *client.Client
	tokens   [2]string

	eventsAfter string // the id before all events

	// The ids that the server has chosen for each tenant, in their order.
	memories, tasks [2][]string
}

// newTenantServer starts a server. indexed says whether its queue has an index of the tenants.
func newTenantServer(t *testing.T, indexed bool) *tenantServer {
	d := testserver.Start(t, daemon.Config{ServerOptions: daemon.ServerOptions{APIKey: operatorKey, JWTRBAC: true}})
	s, ctx := &tenantServer{t: t, url: d.URL(), tcp: d.Address("tcp")}, t.Context()
	var err error
	s.operator, err = client.New(s.url, client.Options{APIKey: operatorKey})
	testutil.Must(t, err)
	s.grpc, err = grpc.NewClient(d.Address("grpc"), grpc.WithTransportCredentials(insecure.NewCredentials()))
	testutil.Must(t, err)
	t.Cleanup(func() { _ = s.grpc.Close() })
	settings := `"routing": {"collect_ms": 3600000}` // after that time, tasks give another reason to wait
	if indexed {
		settings += `, "index_fields": ["fairness_key"]`
	}
	s.must("PUT", "/queues/"+tenantQueue, "{"+settings+"}")
	collections := s.operator.Collections()
	claims := token.Claims{Staff: true, Queues: []token.Queue{{Name: tenantQueue, Access: token.QueueSubmit}}}
	for _, name := range []string{"shared", "keyed", api.DefaultMemoryCollection, api.DefaultDocumentCollection} {
		claims.Collections = append(claims.Collections, token.Collection{Name: name, Access: token.Write})
		config, indexes := api.DefaultCollectionConfig(tenantDim, api.Cosine), map[string]api.FieldSchema{"n": {Type: api.FieldInteger}}
		if name == "keyed" {
			config.Params.ShardingMethod = api.ShardingCustom
		} else {
			indexes["tenant"] = api.TenantFieldSchema()
		}
		testutil.Must(t, collections.Create(ctx, name, config))
		for field, schema := range indexes {
			testutil.Must(t, testutil.ErrOf(collections.CreateFieldIndex(ctx, name, field, schema, true)))
		}
	}
	for i, tenant := range tenantNames {
		claims.Tenant = tenant
		s.tokens[i], err = token.Sign(operatorKey, &claims)
		testutil.Must(t, err)
		testutil.Must(t, collections.CreateShardKey(ctx, "keyed", api.NewShardKey{Key: api.ShardKey{Name: tenant}}))
		s.must("PUT", "/agents/for-"+tenant, `{"queues": ["`+tenantQueue+`"], "lease_ttl_seconds": 3600}`)
	}
	// The first writes record the model and create payload indexes, which belong to all tenants.
	for _, name := range []string{"shared", "keyed", api.DefaultMemoryCollection, api.DefaultDocumentCollection} {
		s.must("PUT", "/collections/"+name+":zoe/memories", `{"memories": [{"text": "the first memory"}]}`)
		s.must("PUT", "/collections/"+name+":zoe/documents", `{"documents": [{"name": "first", "text": "the first document"}]}`)
	}
	s.eventsAfter = "1"
	refusal, _ := s.events(operatorKey)
	s.eventsAfter = regexp.MustCompile(`only those after (\d+)`).FindStringSubmatch(refusal)[1]
	return s
}

func (s *tenantServer) must(method, path, body string) string {
	s.t.Helper()
	got, ok := s.send(operatorKey, method, path, body)
	if !ok {
		s.t.Fatalf("%s %s: %s", method, path, got)
	}
	return got
}

const (
	noID     = "00000000-0000-7000-8000-000000000000"
	allTools = "/mcp?tools=all"
)

var (
	placeholder = regexp.MustCompile(`\$[A-Z]+`)
	madeID      = regexp.MustCompile(`[\da-f]{8}-[\da-f]{4}-7[\da-f]{3}-[\da-f]{4}-[\da-f]{12}`)
)

// act sends a request of a tenant, and returns the response without what depends on the time.
// Equal choices give equal requests.
func (s *tenantServer) act(who int, r tenantRequest, choices uint64) (response string, ok bool) {
	random := rand.New(rand.NewPCG(choices, 0))
	if r.kind == "WORK" {
		s.work(who, random)
		return "", true
	}
	fill := func(text string) string {
		return placeholder.ReplaceAllStringFunc(text, func(name string) string { return s.choose(who, name, random) })
	}
	target, body := fill(r.target), fill(r.body)
	response, ok = s.send(s.tokens[who], r.kind, target, body)
	if id := madeID.FindString(response); ok && id != "" {
		if r.kind == "PUT" && strings.HasSuffix(target, "/memories") {
			s.memories[who] = append(s.memories[who], id)
		} else if r.kind == "POST" && strings.HasSuffix(target, "/tasks") {
			s.tasks[who] = append(s.tasks[who], id)
		}
	}
	for now := time.Now().UnixMilli(); time.Now().UnixMilli() == now; { // equal times would leave the order to chance
		runtime.Gosched()
	}
	return timeless(response), ok
}

// choose returns the value of a placeholder.
func (s *tenantServer) choose(who int, name string, random *rand.Rand) string {
	owner := []int{who, who, 1 - who}[random.IntN(3)]
	recent := func(ids []string) string {
		if back := 1 + random.IntN(4); back <= len(ids) {
			return ids[len(ids)-back]
		}
		return noID
	}
	switch name {
	case "$C":
		return []string{"shared", "keyed"}[random.IntN(2)]
	case "$Q":
		return tenantQueue
	case "$ME":
		return tenantNames[who]
	case "$YOU":
		return tenantNames[1-who]
	case "$NEW":
		owner = who
		fallthrough
	case "$ID":
		return fmt.Sprintf("ffffffff-0000-4000-8000-0000000000%d%d", random.IntN(4), owner)
	case "$MEMORY":
		return recent(s.memories[owner])
	case "$TASK":
		return recent(s.tasks[owner])
	case "$ENDED":
		id := recent(s.tasks[owner])
		for { // a task with steps must undo them first
			got, ok := s.send(s.tokens[who], "POST", "/tasks/"+id+"/cancel", "")
			if !ok || strings.Contains(got, `"status":"cancelled"`) {
				return id
			}
			if !s.work(who, random) {
				s.t.Fatalf("a cancelled task has not ended, and its agent does not get it: %s", got)
			}
		}
	case "$VECTOR":
		v := make([]float32, tenantDim)
		for i := range v {
			v[i] = float32(random.NormFloat64())
		}
		return strings.ReplaceAll(fmt.Sprint(v), " ", ",")
	case "$WORD":
		return []string{"tea", "trains", "gardens"}[random.IntN(3)]
	case "$N":
		return fmt.Sprint(random.IntN(3))
	case "$UNIQUE":
		return fmt.Sprint(random.Uint32())
	}
	s.t.Fatalf("%s is no placeholder", name)
	return ""
}

// work ends a tenant's task as a worker of the service would, which may write for the tenant. It
// returns false if there is none.
func (s *tenantServer) work(who int, random *rand.Rand) bool {
	var leased struct{ Result struct{ Tasks []api.Task } }
	tenant := tenantNames[who]
	testutil.Must(s.t, json.Unmarshal([]byte(s.must("POST", "/tasks/lease", `{"agent_id": "for-`+tenant+`"}`)[len("200 "):]), &leased))
	for _, task := range leased.Result.Tasks {
		s.tasks[who] = append(s.tasks[who], task.ID.String())
		path, lease := "/tasks/"+task.ID.String(), `{"lease_id": "`+task.LeaseID.String()+`", `
		s.must("POST", path+"/heartbeat", lease+`"steps": [{"name": "plan", "result": "`+tenant+`"}], "output": [{"log": "`+tenant+`"}]}`)
		if task.Undoing || random.IntN(2) == 0 {
			s.must("POST", path+"/fail", lease+`"retryable": false, "error": {"code": "x", "message": "`+tenant+`"}}`)
			continue
		}
		s.must("POST", path+"/complete", lease+fmt.Sprintf(`"result": %q, "points": {"%s:%[1]s": [{"id": %[3]q, "vector": %s}]}}`,
			tenant, s.choose(who, "$C", random), s.choose(who, "$NEW", random), s.choose(who, "$VECTOR", random)))
	}
	return len(leased.Result.Tasks) > 0
}

func (s *tenantServer) send(key, kind, target, body string) (response string, ok bool) {
	switch {
	case kind == "GRPC":
		return s.call(key, target, body)
	case kind == "TOOL":
		response, ok = s.send(key, "POST", allTools,
			`{"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": {"name": "`+target+`", "arguments": `+body+`}}`)
		return response, ok && !strings.Contains(response, `"isError":true`) && !strings.Contains(response, `"error":{"code":-`)
	case target == "/events":
		return s.events(key)
	}
	answer := s.open(key, kind, target, body)
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	if err != nil {
		s.t.Fatalf("%s %s: %v, after %s", kind, target, err, text)
	}
	return fmt.Sprintf("%d %s", answer.StatusCode, text), answer.StatusCode < 300
}

func (s *tenantServer) open(key, method, path, body string) *http.Response {
	r, err := http.NewRequestWithContext(s.t.Context(), method, s.url+path, strings.NewReader(body))
	testutil.Must(s.t, err)
	r.Header = http.Header{"Api-Key": {key}, "Content-Type": {"application/json"}, "Accept": {"application/json, text/event-stream"}}
	if strings.HasSuffix(path, "/events") {
		r.Header.Set("Last-Event-ID", s.eventsAfter)
	}
	answer, err := (&http.Client{Timeout: testutil.Timeout}).Do(r)
	testutil.Must(s.t, err)
	return answer
}

// events submits a task, and returns all events before it, because the stream never ends.
func (s *tenantServer) events(key string) (all string, ok bool) {
	submitted, _ := s.send(key, "POST", "/queues/"+tenantQueue+"/tasks", `{"tasks": [{"agent_id": "nobody"}]}`)
	last, answer := madeID.FindString(submitted), s.open(key, "GET", "/events", "")
	defer answer.Body.Close()
	for lines := bufio.NewScanner(answer.Body); lines.Scan() && !strings.Contains(lines.Text(), last); {
		all += lines.Text() + "\n"
	}
	return all, strings.Contains(all, "completed")
}

func grpcService(t *testing.T, name string) protoreflect.ServiceDescriptor {
	d, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName("qdrant." + name))
	testutil.Must(t, err)
	return d.(protoreflect.ServiceDescriptor)
}

func (s *tenantServer) call(key, target, body string) (response string, ok bool) {
	service, name, _ := strings.Cut(target, "/")
	method := grpcService(s.t, service).Methods().ByName(protoreflect.Name(name))
	in, out := dynamicpb.NewMessage(method.Input()), dynamicpb.NewMessage(method.Output())
	testutil.Must(s.t, protojson.Unmarshal([]byte(body), in))
	if err := s.grpc.Invoke(metadata.AppendToOutgoingContext(s.t.Context(), "api-key", key), "/qdrant."+target, in, out); err != nil {
		return err.Error(), false
	}
	return protojson.MarshalOptions{UseProtoNames: true, EmitUnpopulated: true}.Format(out), true
}

// timely matches what differs between two servers anyway: times, and the numbers of log entries.
// Colors say whether the server is busy in the background, and a task's reason to wait changes with
// the time since an agent has asked. The keys of a context are hashes of random ids, and a ticket
// has an id and a time.
var timely = regexp.MustCompile(`\d{4}-\d\d-\d\d([T ][\d:.]+Z?)?|(?m:^id: \d+)|"(green|yellow|Green|Yellow)\\?"|` +
	`,?\\?"waiting_reason\\?":\\?"no suitable agent[a-z ]*\\?"|` +
	`"ticket\.[\w.-]+"|,"index_fields":\["fairness_key"\]|,"keys":\[("[\da-f]{16}",?)+\]|` +
	`"(time|version|operation_id|lease_id|recency|id|\w+_ms|write|next_after)\\?": *(\d[\d.e-]*|\\?"(\w{1,26}|\d+/[\w-]+)\\?")`)

func timeless(response string) string {
	return timely.ReplaceAllString(madeID.ReplaceAllString(response, "ID"), "")
}
