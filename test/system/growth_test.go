package system

import (
	"encoding/json"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/daemon"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/test/testserver"
)

const (
	// The numbers of memories, of passages and of tasks. Even a request that reads only each tenth
	// of the added ones exceeds rowsMore.
	smallSize, largeSize = 1500, 7500
	// A request may read rowsMore further rows and half as many again, because its hits differ.
	rowsMore = 150
	// Each request counts with the least of so many calls, because background work reads rows too.
	growthCalls = 3
)

// TestLongRequestsDoNotGrow counts the rows that each request reads, before and after the server
// has got five times the data.
func TestLongRequestsDoNotGrow(t *testing.T) {
	testutil.Long(t)
	checkGrowth(t, func(int) string { return "ada" })
}

func TestLongRequestsDoNotGrowWithUsers(t *testing.T) {
	testutil.Long(t)
	checkGrowth(t, func(memory int) string { return fmt.Sprint("user", memory/5) })
}

func checkGrowth(t *testing.T, userOf func(memory int) string) {
	t.Parallel()
	s := newGrowingServer(t, userOf)
	requests := slices.DeleteFunc(growthRequests(t), func(r growthRequest) bool { return r.unmeasured })

	s.growTo(smallSize)
	before := make([]int, len(requests))
	for i, r := range requests {
		before[i] = s.rowsOf(r)
	}

	s.growTo(largeSize)
	for i, r := range requests {
		if rows := s.rowsOf(r); rows > before[i]*3/2+rowsMore {
			t.Errorf("%s %s %s: read %d rows, and %d with a fifth of the data", r.kind, r.target, r.body, rows, before[i])
		}
	}
}

// TestGrowthRequestsAreComplete checks that each tool, and each route of memories, documents and
// tasks, is measured or has a reason why not.
func TestGrowthRequestsAreComplete(t *testing.T) {
	t.Parallel()
	s, requests := newGrowingServer(t, nil), growthRequests(t)
	f := func(kind, name string) {
		t.Helper()
		matches := regexp.MustCompile("^" + wordInBraces.ReplaceAllString(strings.ReplaceAll(name, "_id}", "}"), "[^/]+") + `(\?.*)?$`).MatchString
		if !slices.ContainsFunc(requests, func(r growthRequest) bool { return r.kind == kind && matches(r.target) }) {
			t.Errorf("%s %s is not in testdata/growth.txt", kind, name)
		}
	}

	var description struct{ Paths map[string]map[string]any }
	s.decode(&description, "GET", "/openapi.json", "")
	grows := regexp.MustCompile(`/(memories|documents|tasks|dead_letters)(/|$)`)
	for path, methods := range description.Paths {
		for method := range methods {
			if grows.MatchString(path) {
				f(strings.ToUpper(method), strings.ReplaceAll(path, "collection_name", "name"))
			}
		}
	}

	var tools struct {
		Result struct{ Tools []struct{ Name string } }
	}
	s.decode(&tools, "POST", allTools, `{"jsonrpc": "2.0", "id": 1, "method": "tools/list"}`)
	for _, tool := range tools.Result.Tools {
		f("TOOL", tool.Name)
	}

	if len(description.Paths) == 0 || len(tools.Result.Tools) == 0 {
		t.Error("the server lists no routes or no tools")
	}
}

// growthRequest is a line of testdata/growth.txt. kind is TOOL or a method of HTTP.
type growthRequest struct {
	unmeasured         bool
	kind, target, body string
}

func growthRequests(t *testing.T) (all []growthRequest) {
	text, err := os.ReadFile("testdata/growth.txt")
	testutil.Must(t, err)

	for line := range strings.Lines(string(text)) {
		line, unmeasured := strings.CutPrefix(strings.TrimSpace(line), "~ ")
		if line != "" && line[0] != '#' {
			parts := append(strings.SplitN(line, " ", 3), "")
			all = append(all, growthRequest{unmeasured, parts[0], parts[1], parts[2]})
		}
	}
	return all
}

// growingServer has memories, documents and tasks, whose numbers a test can raise.
type growingServer struct {
	*tenantServer // for its methods that send requests
	rng           *rand.Rand
	userOf        func(memory int) string
	size          int
	unique        int
}

func newGrowingServer(t *testing.T, userOf func(memory int) string) *growingServer {
	d := testserver.Start(t, daemon.Config{ServerOptions: daemon.ServerOptions{APIKey: operatorKey}})
	operator, err := client.New(d.URL(), client.Options{APIKey: operatorKey})
	testutil.Must(t, err)
	s := &growingServer{tenantServer: &tenantServer{t: t, url: d.URL(), operator: operator, eventsAfter: "0"},
		rng: rand.New(rand.NewPCG(1, 0)), userOf: userOf, unique: 10_000}

	for _, name := range []string{api.DefaultMemoryCollection, api.DefaultDocumentCollection} {
		// This size selects the static model. With the low threshold, both sizes have a graph.
		s.must("PUT", "/collections/"+name, `{"vectors": {"size": 256, "distance": "Cosine"}, "optimizers_config": {"indexing_threshold": 100}}`)
	}
	s.must("PUT", "/queues/q", `{"max_overflow": 100000}`)
	s.must("PUT", "/queues/held", `{}`)
	s.must("PUT", "/agents/a", `{"queues": ["held"], "capacity": 1000, "lease_ttl_seconds": 3600}`)
	s.must("PUT", "/agents/b", `{"queues": ["q"], "capacity": 1000, "lease_ttl_seconds": 3600}`)
	return s
}

func (s *growingServer) decode(into any, method, path, body string) {
	s.t.Helper()
	_, response, _ := strings.Cut(s.must(method, path, body), " ")
	testutil.Must(s.t, json.Unmarshal([]byte(response), into))
}

var growthWords = strings.Fields(`train garden doctor piano invoice river coffee winter school market letter engine
	forest bridge camera dinner ticket office island mirror pencil rocket salad tennis violin window castle desert
	farmer guitar harbor jacket kitchen ladder museum needle orange palace rabbit spider temple valley wallet yellow`)

func (s *growingServer) sentence() string {
	words := make([]string, 6)
	for i := range words {
		words[i] = growthWords[s.rng.IntN(len(growthWords))]
	}
	return strings.Join(words, " ")
}

// memory returns a message, a fact, or a fact that all users share.
func (s *growingServer) memory(i int) api.Memory {
	const november2023 = 1_700_000_000_000_000
	m := api.Memory{Text: s.sentence(), Scope: api.MemoryScope{UserID: s.userOf(i)},
		Created: november2023 + api.Datetime(i)*60_000_000, Metadata: fmt.Appendf(nil, `{"topic": %d}`, i%3)}

	switch i % 5 {
	case 0:
	case 1:
		m.Scope.UserID = ""
	default:
		m.Kind = api.MemoryMessage
		m.Role = api.RoleUser
		m.Scope.SessionID = strconv.Itoa(i / 20)
	}
	return m
}

// growTo adds data, and waits for the work that follows in the background.
func (s *growingServer) growTo(size int) {
	const step, sections = 500, 5
	ctx := s.t.Context()

	for ; s.size < size; s.size += step {
		var memories []api.Memory
		var documents []api.NewDocument
		for i := s.size; i < s.size+step; i++ {
			memories = append(memories, s.memory(i))
			if i%sections == 0 {
				documents = append(documents, api.NewDocument{Name: fmt.Sprintf("%d.md", i/sections), SourceVersion: "1"})
			}
			documents[len(documents)-1].Text += fmt.Sprintf("# %d\n\n%s\n\n", i, s.sentence())
		}
		testutil.Must(s.t, testutil.ErrOf(s.operator.Memories().Store(ctx, api.DefaultMemoryCollection, memories, nil, api.WriteOptions{})))
		body, err := json.Marshal(map[string]any{"documents": documents})
		testutil.Must(s.t, err)
		s.must("PUT", "/collections/documents/documents", string(body))

		tasks := slices.Repeat([]api.NewTask{{}}, step/2)
		testutil.Must(s.t, testutil.ErrOf(s.operator.Tasks().Submit(ctx, "q", tasks)))
		tasks = slices.Repeat([]api.NewTask{{Type: "ended"}}, step/2)
		testutil.Must(s.t, testutil.ErrOf(s.operator.Tasks().Submit(ctx, "q", tasks)))
	}
	s.must("POST", "/tasks/change", `{"action": "cancel", "select": {"queue": "q", "filter": {"must": [{"key": "type", "match": {"value": "ended"}}]}}}`)

	for _, name := range []string{api.DefaultMemoryCollection, api.DefaultDocumentCollection} {
		testutil.Eventually(s.t, name+" to be green", func() bool {
			info, err := s.operator.Collections().Info(ctx, name)
			return err == nil && info.Status == api.StatusGreen
		})
	}

	// These searches bring the word indexes up to date.
	s.must("POST", "/collections/memories/memories/search", `{"text": "train", "all_users": true}`)
	s.must("POST", "/collections/documents/documents/search", `{"text": "train"}`)
}

var rowsMetric = regexp.MustCompile(`(?m)^vectord_storage_rows_read_total (\S+)$`)

func (s *growingServer) rowsRead() int {
	rows, err := strconv.ParseFloat(rowsMetric.FindStringSubmatch(s.must("GET", "/metrics", ""))[1], 64)
	testutil.Must(s.t, err)
	return int(rows)
}

// rowsOf returns how many rows a request reads. A write comes before each call, and the calls are
// for different users if there are several.
func (s *growingServer) rowsOf(r growthRequest) int {
	least := math.MaxInt
	for range growthCalls {
		values := s.newValues(r.target + r.body)
		fill := func(text string) string {
			return placeholder.ReplaceAllStringFunc(text, func(name string) string { return values[name] })
		}

		before := s.rowsRead()
		if response, ok := s.send(operatorKey, r.kind, fill(r.target), fill(r.body)); !ok {
			s.t.Errorf("%s %s: %s", r.kind, r.target, response)
			return 0
		}
		least = min(least, s.rowsRead()-before)
	}
	return least
}

// newValues stores a memory and the tasks that a request needs, and returns its placeholders.
func (s *growingServer) newValues(request string) map[string]string {
	s.unique++
	v := map[string]string{"$USER": s.userOf(s.rng.IntN(s.size)), "$TEXT": s.sentence(), "$UNIQUE": strconv.Itoa(s.unique)}

	ctx := s.t.Context()
	fact := api.Memory{Text: s.sentence(), Scope: api.MemoryScope{UserID: v["$USER"]}}
	stored, err := s.operator.Memories().Store(ctx, api.DefaultMemoryCollection, []api.Memory{fact}, nil, api.WriteOptions{})
	testutil.Must(s.t, err)
	v["$MEMORY"] = stored[0].ID.String()

	submit := func(queue string) string {
		submitted, err := s.operator.Tasks().Submit(ctx, queue, []api.NewTask{{}})
		testutil.Must(s.t, err)
		return submitted[0].TaskID.String()
	}
	switch {
	case strings.Contains(request, "$TASK"):
		v["$TASK"] = submit("q")
	case strings.Contains(request, "$ENDED"):
		v["$ENDED"] = submit("q")
		s.must("POST", "/tasks/"+v["$ENDED"]+"/cancel", "")
	case strings.Contains(request, "$HELD"), strings.Contains(request, "$ASKING"), strings.Contains(request, "$DONE"):
		submit("held")
		leased, err := s.operator.Tasks().Lease(ctx, api.LeaseRequest{AgentID: "a", WaitMS: api.MaxLeaseWaitMillis})
		testutil.Must(s.t, err)
		v["$HELD"] = leased[0].ID.String()
		v["$LEASE"] = leased[0].LeaseID.String()
	}

	switch {
	case strings.Contains(request, "$SAID"):
		v["$SAID"] = s.sentence()
		s.must("TOOL", "remember", fmt.Sprintf(`{"text": %q}`, v["$SAID"]))
	case strings.Contains(request, "$DONE"):
		v["$DONE"] = v["$HELD"]
		s.must("POST", "/tasks/"+v["$HELD"]+"/heartbeat", fmt.Sprintf(`{"lease_id": %q, "steps": [{"name": "plan", "result": 1}]}`, v["$LEASE"]))
		s.must("POST", "/tasks/"+v["$HELD"]+"/complete", fmt.Sprintf(`{"lease_id": %q}`, v["$LEASE"]))
	case strings.Contains(request, "$ASKING"):
		v["$ASKING"] = v["$HELD"]
		s.must("TOOL", "ask_question", fmt.Sprintf(`{"task_id": %q, "lease_id": %q, "question": "Why?"}`, v["$HELD"], v["$LEASE"]))
	}
	return v
}
