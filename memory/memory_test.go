package memory_test

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/memory"
	"github.com/vectord/vectord/models/embedding"
	"github.com/vectord/vectord/models/llm"
	"github.com/vectord/vectord/node"
	"github.com/vectord/vectord/storage"
	"github.com/vectord/vectord/storage/storagetest"
)

var ada = api.MemoryScope{UserID: "ada"}

// model stands in for a language model.
type model func(context.Context, *llm.Excerpt) ([]llm.Fact, error)

func (m model) Facts(ctx context.Context, e *llm.Excerpt) ([]llm.Fact, error) { return m(ctx, e) }

// Replaced calls every pair a change, as small models do.
func (model) Replaced(_ context.Context, _ *llm.Excerpt, facts, _ []string) ([]int, error) {
	return make([]int, len(facts)), nil
}

// fixture is a node with the collection c, whose model needs no download.
type fixture struct {
	*memory.Manager
	t    testing.TB
	node *node.Node
}

func open(t testing.TB, disk storage.FS, finder memory.Finder) *fixture {
	n, err := node.Open(node.Config{DataDir: "data", FS: disk, Finder: finder, Logger: slog.New(slog.DiscardHandler)})
	testutil.Must(t, err)
	if !n.Engine().CollectionExists("c") {
		testutil.Must(t, n.Engine().CreateCollection(t.Context(), "c", api.DefaultCollectionConfig(embedding.StaticDim, api.Cosine)))
	}
	return &fixture{n.Memories(), t, n}
}

func start(t testing.TB, finder memory.Finder) *fixture {
	f := open(t, storagetest.NewCrashFS(nil), finder)
	t.Cleanup(func() { testutil.Must(t, f.node.Close()) })
	return f
}

// chat returns messages of the user and the assistant in turn.
func chat(texts ...string) (messages []api.Message) {
	for i, text := range texts {
		messages = append(messages, api.Message{Role: []string{api.RoleUser, api.RoleAssistant}[i%2], Content: text})
	}
	return messages
}

func (f *fixture) remember(c api.Conversation) api.Remembered {
	f.t.Helper()
	r, err := f.Remember(f.t.Context(), "c", c, memory.Caller{})
	testutil.Must(f.t, err)
	return r
}

// learn is like remember, and waits for the facts.
func (f *fixture) learn(c api.Conversation) api.Remembered {
	f.t.Helper()
	r := f.remember(c)
	for r.Learning == api.TaskQueued {
		f.AwaitFacts(f.t.Context(), &r, api.MaxRememberWaitMillis)
	}
	return r
}

func (f *fixture) store(memories ...api.Memory) {
	f.t.Helper()
	_, err := f.StoreMemories(f.t.Context(), "c", memories, nil, api.WriteOptions{})
	testutil.Must(f.t, err)
}

// list returns the current memories of all users, the oldest first.
func (f *fixture) list(kind api.MemoryKind) []api.Memory {
	f.t.Helper()
	page, err := f.ListMemories(f.t.Context(), "c", api.MemoryList{AllUsers: true, Kind: kind, Limit: api.MaxMemories, Select: api.Selection{Payload: true}})
	testutil.Must(f.t, err)
	slices.Reverse(page.Memories)
	return backend.DecodeMemories(page.Memories)
}

func (f *fixture) want(kind api.MemoryKind, want string) {
	f.t.Helper()
	var texts []string
	for _, m := range f.list(kind) {
		texts = append(texts, m.Text)
	}
	if got := strings.Join(texts, " "); got != want {
		f.t.Errorf("got %q, want %q", got, want)
	}
}

func day(s string) api.Datetime {
	d, _ := api.ParseDatetime(s)
	return d
}

func TestEachMessageIsStoredOnce(t *testing.T) {
	all := chat("one", "ok", "yes", "ok", "yes", "ok", "two", "fine")
	f := func(name string, windows ...[2]int) {
		t.Run(name, func(t *testing.T) {
			f := start(t, nil)
			for _, w := range windows {
				f.remember(api.Conversation{Scope: ada, Messages: all[w[0]:w[1]]})
			}
			f.want(api.MemoryMessage, "one ok yes ok yes ok two fine")
		})
	}
	f("growing", [2]int{0, 1}, [2]int{0, 2}, [2]int{0, 5}, [2]int{0, 8}, [2]int{0, 8})
	f("sliding", [2]int{0, 6}, [2]int{2, 7}, [2]int{4, 8}, [2]int{6, 8})
	f("new turns, and then all", [2]int{0, 6}, [2]int{6, 8}, [2]int{0, 8})
}

// TestInnerReadsReturnTheirMemory sends a history again, so that the request reads all of it.
func TestInnerReadsReturnTheirMemory(t *testing.T) {
	f := start(t, nil)
	c := api.Conversation{Scope: ada, Messages: chat("one", "two", "three", "four")}
	f.remember(c)

	var taken, held atomic.Int64
	ctx := reqctx.WithResponseBudget(t.Context(), func(bytes int) error {
		taken.Add(int64(max(bytes, 0)))
		held.Add(int64(bytes))
		return nil
	})
	if _, err := f.Remember(ctx, "c", c, memory.Caller{}); err != nil || taken.Load() == 0 || held.Load() != 0 {
		t.Errorf("got %v; %d of %d bytes are still held, want none", err, held.Load(), taken.Load())
	}
}

// TestRequests sends requests, which "|" separates. DESIGN.md explains the words.
func TestRequests(t *testing.T) {
	f := func(requests, want string) {
		t.Helper()
		f := start(t, nil)
		f.play(requests)
		f.want(api.MemoryMessage, want)
	}
	f("a | a | a A | a A | a A b | a | a A", "a A b")                         // retries, and beginnings that arrive late
	f("a | a A | b | a A b B | c | a A b B c C", "a A b B c C")               // the prompt first
	f("x | OK | y | OK | x | x | OK", "x OK y OK x OK")                       // a hook
	f("x OK | y OK | x OK | x OK", "x OK y OK x OK")                          // turns
	f("yes A | yes B | yes B", "yes A yes B")                                 // the same answer to another question
	f("a go OK b | OK b go OK | b go OK c", "a go OK b go OK c")              // a window with a pair that was said before
	f("t A a | t A a B b | t B b C c | t C c D d", "t A a B b C c D d")       // the task and a window
	f("a A b B | a A b C", "a A b B C")                                       // a regenerated reply
	f("a A secret B | -secret a A secret B c", "a A B c")                     // a deleted message stays deleted
	f("pill OK | + pill OK | pill OK | + pill OK", "pill OK pill OK pill OK") // each day
	f("a A b | + a A b", "a A b")
	f("a A b B | c C d | a A b B e | c C d D", "a A b B c C d e D") // two chats without sessions
	f("a A | c C | b | d | a A b B | c C d D", "a A c C b d B D")
	f("hi HI a A | c C | hi HI | hi HI a A b B", "hi HI a A c C hi HI b B")
	f("a A thx OK b B | c C thx OK | a A thx OK b B d", "a A thx OK b B c C thx d")
	f("hi HI y Y thx OK | hi HI x X thx OK", "hi HI y Y thx OK x X thx")
	f("a A | b | c | a A b c C", "a A b c C") // two prompts
	f("a | A | b | B | c | C | d | D | e | E | f | a A b B c C d D e E f F", "a A b B c C d D e E f F")
	f("a A | b | a A b B | c | a A b B c C | -B d | a A b B c C d D", "a A b c C d D")
	f("a A secret SECRET b | -secret -SECRET a A secret SECRET b B", "a A b B")
	f("secret SECRET b | -secret -SECRET secret SECRET b B", "b B")
	f("a A | C d D | a A b B c C d D", "a A C d D b B c") // a request was lost
	f("rome OK oslo OK | oslo OK rome OK x X", "rome OK oslo OK rome OK x X")
	f("go OK x X | x X go OK | go OK go OK | go OK y Y", "go OK x X go OK go OK y Y")
	f("a A s S | -s -S a A s S b B | a A s S b B c", "a A b B c") // the last turn stays deleted
	f("a A | -A a A b B", "a b B")
	f("a A s S b B | -s | s", "a A S b B s")
	f("a A b B c | -B b B c C", "a A b c C")
	f("a A s S | -s -S S b B c", "a A b B c")
	f("a A s S | -s -S | s S", "a A s S") // unless it is said again
	f("a A s S t T | -t -T | -s -S | s S t T b B", "a A b B")
	f("pill A B | + pill C D | pill E F | pill G", "pill A B pill C D pill E F pill G") // turns with tools
	f("t A B | t A | + t A B C | t A B C D | t", "t A B C D")                           // an agent's run
	f("a A b B c C | summary b B c C d D", "a A b B c C summary d D")
	f("a@1 A pill@2 OK | -pill pill@3 FINE b@4 B", "a A OK pill FINE b B") // a time tells that it is new
	f("a@1 A pill@2 OK | -pill -OK pill@3 OK b@4 B", "a A pill OK b B")
	f("pill@1 OK | pill@2 OK b@3 B | pill@2 OK b@3 B", "pill OK pill OK b B")
	f("yes@1 OK@2 | yes@3 OK@4", "yes OK yes OK")
	f("a@1 A | yes@2 OK@2 | yes@3 OK@3 b@4", "a A yes OK yes OK b")
	f("a@1 A | s@2 S | b@3 B | s@2 S", "a A s S b B") // or that it is not
	f("a@1 A | s@2 S | b@3 B | -s -S s@2 S", "a A b B")
	f("a@1 A | s@2 S | b@3 B | -s s@2 S", "a A S b B")
}

func TestLateRequestsWithTimes(t *testing.T) {
	all := chat("a", "A", "b", "B", "c", "C", "d", "D", "e", "E")
	for _, size := range []int{2, 4, len(all)} {
		f := start(t, nil)
		send := func(from, to int) {
			f.remember(api.Conversation{Scope: ada, Messages: all[max(from, 0):to], Created: day(fmt.Sprintf("2026-03-02T18:%02d:00Z", to))})
		}
		send(0, 2)
		send(0, len(all))
		send(8-size, 8)
		f.want(api.MemoryMessage, "a A b B c C d D e E")
	}
}

func TestWindowsWithTimes(t *testing.T) {
	f, all := start(t, nil), chat("next", "A", "hint", "B", "skip", "C", "next", "D", "stop", "E")
	for i := range all {
		all[i].Created = day(fmt.Sprintf("2026-03-02T18:00:%02dZ", 2*i))
		if i%2 == 1 {
			f.remember(api.Conversation{Scope: ada, Created: all[i].Created, Messages: all[max(0, i-5) : i+1]})
		}
	}
	f.want(api.MemoryMessage, "next A hint B skip C next D stop E")
}

func TestManyDeletedInARow(t *testing.T) {
	texts := make([]string, 1_004)
	for i := range texts {
		texts[i] = fmt.Sprint(i)
	}
	f, history := start(t, nil), api.Conversation{Scope: ada, Messages: chat(texts...)}
	_, err := f.ForgetMemories(t.Context(), "c", api.MemorySelector{IDs: f.remember(history).Messages[2:1_002]})
	testutil.Must(t, err)
	f.remember(history)
	f.want(api.MemoryMessage, "0 1 1002 1003")
}

// TestDeletedByFilter deletes messages in a way that leaves no tombstones.
func TestDeletedByFilter(t *testing.T) {
	for from, want := range map[int]string{0: "B c C", 1: "a c C"} {
		f, history := start(t, nil), chat("a", "A", "b", "B", "c", "C")
		ids := f.remember(api.Conversation{Scope: ada, Messages: history[:5]}).Messages[from : from+3]
		_, err := f.ForgetMemories(t.Context(), "c", api.MemorySelector{Scope: ada, Filter: &api.Filter{Must: []api.Condition{{HasID: &ids}}}})
		testutil.Must(t, err)
		f.remember(api.Conversation{Scope: ada, Messages: history})
		f.want(api.MemoryMessage, want)
	}
}

func TestRetryOfAnOldTurn(t *testing.T) {
	f := start(t, nil)
	for _, date := range []string{"2020-01-01", "2020-01-01", "2020-01-02", "2020-01-02"} {
		turn := chat("pill", "OK")
		turn[0].Created = day(date)
		f.remember(api.Conversation{Scope: ada, Messages: turn})
	}
	f.want(api.MemoryMessage, "pill OK pill OK")
}

func TestCorrectedMessageIsKnown(t *testing.T) {
	f := start(t, nil)
	r := f.remember(api.Conversation{Scope: ada, Messages: chat("a", "A", "wrong")})
	f.store(api.Memory{Text: "right", Kind: api.MemorySemantic, Supersedes: &r.Messages[2]})
	f.remember(api.Conversation{Scope: ada, Messages: chat("a", "A", "wrong")})
	f.want(api.MemoryMessage, "a A")
	_, err := f.ForgetMemories(t.Context(), "c", api.MemorySelector{IDs: idsOf(f.list("")), History: true})
	testutil.Must(t, err)
	f.remember(api.Conversation{Scope: ada, Messages: chat("a", "A", "wrong", "B")})
	f.want(api.MemoryMessage, "a A B")
}

// TestWaysOfSending sends random conversations turn by turn, in a random way each. Meanwhile it
// deletes some messages, and in the end it sends the whole history.
func TestWaysOfSending(t *testing.T) {
	seed := rand.Uint64()
	random := rand.New(rand.NewPCG(seed, 0))
	f := start(t, nil)
	for round := range 60 {
		way := []string{"history", "window", "turn", "single", "prompt first"}[round%5]
		timed := []string{"", api.RoleUser, api.RoleAssistant, "both"}[round/5%4]
		var history []api.Message
		var want []string
		now := day("2026-03-01")
		send := func(messages []api.Message) {
			for range 1 + random.IntN(2) {
				f.remember(api.Conversation{Scope: ada, Created: now, Messages: messages})
			}
		}
		for turn := range 8 {
			now += day("1970-01-01T00:02:00Z")
			messages := chat(fmt.Sprint("q", turn), fmt.Sprint("r", turn))
			if random.IntN(3) == 0 {
				messages = append(messages, api.Message{Role: api.RoleAssistant, Content: fmt.Sprint("s", turn)})
			}
			for i, message := range messages {
				if way == "prompt first" && i == 0 && round%2 == 0 {
					send(messages[:1])
				}
				if timed == message.Role || timed == "both" {
					message.Created = now + 10
				}
				if way == "prompt first" && i == 0 && round%2 == 1 {
					send([]api.Message{message})
				}
				history, want = append(history, message), append(want, message.Content)
				if way == "single" {
					send(history[len(history)-1:])
				}
			}
			if size := map[string]int{"history": 99, "prompt first": 99, "window": 4 + round%4, "turn": len(messages)}[way]; size > 0 {
				send(history[max(0, len(history)-size):])
			}
			if turn == 4 && way != "single" && way != "turn" {
				from := random.IntN(len(want))
				to := min(from+1+random.IntN(3), len(want))
				_, err := f.ForgetMemories(t.Context(), "c", api.MemorySelector{IDs: idsOf(f.list(api.MemoryMessage)[from:to])})
				testutil.Must(t, err)
				want = slices.Delete(want, from, to)
			}
		}
		send(history)
		f.want(api.MemoryMessage, strings.Join(want, " "))
		if t.Failed() {
			t.Fatalf("seed %d, round %d: %s, with times: %s", seed, round, way, timed)
		}
		_, err := f.ForgetMemories(t.Context(), "c", api.MemorySelector{Scope: ada})
		testutil.Must(t, err)
	}
}

func idsOf(memories []api.Memory) (ids []api.PointID) {
	for _, m := range memories {
		ids = append(ids, *m.ID)
	}
	return ids
}

func TestSameTextInAnotherItem(t *testing.T) {
	f := start(t, nil)
	for _, item := range []string{"1", "1", "2", "2"} {
		f.remember(api.Conversation{Scope: ada, Messages: []api.Message{{Role: api.RoleUser, Content: "go", Item: item}}})
	}
	f.want(api.MemoryMessage, "go go")
	for _, item := range []string{"3", "3", "4"} {
		f.remember(api.Conversation{Scope: ada, Messages: []api.Message{{Role: api.RoleUser, Content: "add"}, {Role: api.RoleAssistant, Content: "OK", Item: item}}})
	}
	f.want(api.MemoryMessage, "go go add OK add OK")
}

// TestRandomHistories sends each of many histories with few different texts in one of several ways.
func TestRandomHistories(t *testing.T) {
	f, seed := start(t, nil), rand.Uint64()
	random := rand.New(rand.NewPCG(seed, 0))
	for user := range 40 {
		scope, promptFirst := api.MemoryScope{UserID: fmt.Sprint(user)}, user%2 == 0
		var texts []string
		stored := 0
		for len(texts) < 20 {
			texts = append(texts, fmt.Sprint("text", random.IntN(3)))
			history := chat(texts...)
			if promptFirst && len(texts)%2 == 1 {
				history = history[len(texts)-1:]
			} else if !promptFirst && len(texts) < 20 && random.IntN(3) == 0 {
				continue
			}
			for range 1 + random.IntN(2) {
				stored += len(f.remember(api.Conversation{Scope: scope, Messages: history}).Messages)
			}
			// A prompt that equals the first one may wait for its history, see getsHistories.
			if stored != len(texts) && (len(history) > 1 || history[0].Content != texts[0]) {
				t.Fatalf("seed %d, prompt first: %v: %d are stored of %q", seed, promptFirst, stored, texts)
			}
		}
	}
}

func TestTwoChangesInOneTask(t *testing.T) {
	check := func(old, first, second string, messages []api.Message, want string) {
		t.Helper()
		for _, agent := range []string{"", "shop"} {
			f := start(t, model(func(context.Context, *llm.Excerpt) ([]llm.Fact, error) {
				return []llm.Fact{{Text: first}, {Text: second}}, nil
			}))
			scope := api.MemoryScope{UserID: "ada", AgentID: agent}
			f.store(api.Memory{Text: old, Scope: ada, Created: day("2026-01-01")})
			f.learn(api.Conversation{Scope: scope, Created: day("2026-02-01"), Messages: messages})
			if got := f.facts(scope, ""); got != want {
				t.Errorf("agent %q: got %q, want %q", agent, got, want)
			}
		}
	}
	const berlin, oslo, both = "Ada lives in Berlin.", "Ada lives in Oslo.", "Ada lives in Berlin and works at Siemens."
	check(berlin, oslo, "Ada lives in Rome.", chat("I moved to Oslo.", "Nice.", "And then to Rome."), "Ada lives in Rome.")
	check(berlin, oslo, berlin, chat("I moved to Oslo.", "Nice.", "And then to Berlin."), berlin)
	check(both, oslo, "Ada works at Equinor.", chat("I moved to Oslo for Equinor."), oslo+" Ada works at Equinor.")
	check(both, oslo, "Ada works at Equinor.", chat("I moved to Oslo.", "Nice.", "For Equinor."), oslo+" Ada works at Equinor.")
}

// facts returns the sorted facts in the context for a question.
func (f *fixture) facts(scope api.MemoryScope, question string) string {
	f.t.Helper()
	var texts []string
	for _, m := range f.recall(api.RecallQuery{Scope: scope, Text: question}).Memories {
		if m.Kind != api.MemoryMessage {
			texts = append(texts, m.Text)
		}
	}
	slices.Sort(texts)
	return strings.Join(texts, " ")
}

func TestFactsStayWithTheirAgent(t *testing.T) {
	f := start(t, model(func(_ context.Context, e *llm.Excerpt) ([]llm.Fact, error) {
		return []llm.Fact{{Text: "Ada lives " + e.Messages[0].Content}}, nil
	}))
	therapy, shop := api.MemoryScope{UserID: "ada", AgentID: "therapy", SessionID: "s"}, api.MemoryScope{UserID: "ada", AgentID: "shop"}
	want := func(scope api.MemoryScope, want string) {
		t.Helper()
		if got := f.facts(scope, "Where does Ada live?"); got != want {
			t.Errorf("%s gets %q, want %q", scope.AgentID, got, want)
		}
	}
	f.store(api.Memory{Text: "Ada lives in Berlin.", Scope: ada, ID: new(api.NumberID(1))})
	for _, place := range []string{"in a clinic now.", "in a hospice now."} {
		f.learn(api.Conversation{Scope: therapy, Messages: chat(place)})
		want(therapy, "Ada lives "+place)
		want(shop, "Ada lives in Berlin.")
	}
	_, err := f.ForgetMemories(t.Context(), "c", api.MemorySelector{Scope: therapy})
	testutil.Must(t, err)
	want(ada, "Ada lives in Berlin.")

	f.learn(api.Conversation{Scope: therapy, Messages: chat("in a clinic now.")})
	f.learn(api.Conversation{Scope: ada, Messages: chat("in Berlin.")})
	if got := f.facts(therapy, "Where does Ada live?"); !strings.Contains(got, "Berlin") {
		t.Errorf("after her return: %s", got)
	}
}

func TestFactsStayOutOfOtherSessions(t *testing.T) {
	f := start(t, model(func(context.Context, *llm.Excerpt) ([]llm.Fact, error) {
		return []llm.Fact{{Text: "Ada lives in Oslo."}}, nil
	}))
	first := api.MemoryScope{UserID: "ada", SessionID: "first"}
	f.store(api.Memory{Text: "Ada lives in Berlin.", Scope: first, TTL: 3_600_000})
	f.learn(api.Conversation{Scope: api.MemoryScope{UserID: "ada", SessionID: "second"}, Messages: chat("I moved to Oslo.")})
	if got := f.list(api.MemorySemantic); len(got) != 1 || got[0].Scope != ada || got[0].Expires != 0 {
		t.Errorf("got %+v", got)
	}
}

func TestMessageSaysMoreThanItsFacts(t *testing.T) {
	for text, want := range map[string]int{"I'm vegan and I love Thai food.": 1, "I'm vegan, love Thai food, but no nuts.": 2} {
		f := start(t, nil)
		said := f.remember(api.Conversation{Scope: ada, Messages: chat(text)})
		f.store(api.Memory{Text: "Ada is vegan and loves Thai food.", Scope: ada, Sources: said.Messages})
		if got := f.recall(api.RecallQuery{Text: "Which food do I eat?", Scope: ada}); len(got.Memories) != want {
			t.Errorf("got %s", got.Text)
		}
	}
}

func TestCorrectionOfAMessage(t *testing.T) {
	f := start(t, parrot)
	id := &f.learn(api.Conversation{Scope: api.MemoryScope{UserID: "ada", SessionID: "s"}, Created: day("2026-03-02"), Messages: chat("wrong")}).Messages[0]
	_, moved := f.StoreMemories(t.Context(), "c", []api.Memory{{Text: "right", Supersedes: id, Scope: ada}}, nil, api.WriteOptions{})
	_, planned := f.StoreMemories(t.Context(), "c", []api.Memory{{Text: "right", Supersedes: id, ValidFrom: day("2999-01-01")}}, nil, api.WriteOptions{})
	_, completed := f.node.Engine().PrepareWrites(t.Context(),
		&api.Effects{Memories: &api.MemoryEffects{Collection: "c", Memories: []api.Memory{{Text: "right", Supersedes: id}}}}, false)
	for i, err := range []error{moved, planned, completed} {
		if api.KindOf(err) != api.KindUnprocessable {
			t.Errorf("correction %d: got %v", i, err)
		}
	}
	f.want("", "Fact: wrong")
	f.store(api.Memory{Text: "mended", Supersedes: id})
	if got := f.recall(api.RecallQuery{Text: "Is it mended?", Scope: ada}).Text; !strings.HasSuffix(got, ":\n- (2026-03-02) user: mended\n") {
		t.Errorf("got %s", got)
	}
}

func TestOverrideAmongManyFacts(t *testing.T) {
	f, shop := start(t, nil), api.MemoryScope{UserID: "ada", AgentID: "shop"}
	f.store(api.Memory{Text: "Ada lives in Berlin.", Scope: ada, ID: new(api.NumberID(1))},
		api.Memory{Text: "Oslo.", Scope: shop, Metadata: []byte(`{"overrides":1}`)})
	for i := range 60 {
		f.store(api.Memory{Text: fmt.Sprint("Ada has read book ", i), Scope: ada})
	}
	if got := f.facts(shop, "Where does Ada live?"); strings.Contains(got, "Berlin") || !strings.Contains(got, "Oslo") {
		t.Errorf("got %s", got)
	}
}

// The overridden fact does not fit the question, but resembles a statement that does.
func TestLaterStatementIsOverridden(t *testing.T) {
	f, shop := start(t, nil), api.MemoryScope{UserID: "ada", AgentID: "shop"}
	f.store(api.Memory{Text: "My favourite editor is Vim.", Scope: ada, Created: day("2020-01-01")},
		api.Memory{Text: "I gave up Vim.", Scope: ada, Created: day("2021-01-01"), ID: new(api.NumberID(1))},
		api.Memory{Text: "She is back.", Scope: shop, Created: day("2022-01-01"), Metadata: []byte(`{"overrides":1}`)})
	got := f.recall(api.RecallQuery{Text: "favourite editor?", Scope: shop, MinScore: new(0.6)}).Text
	if strings.Contains(got, "gave up") || !strings.Contains(got, "She is back.") {
		t.Errorf("got %s", got)
	}
}

func TestLaterStatementIsOutdated(t *testing.T) {
	f := start(t, nil)
	f.store(api.Memory{Text: "My favourite editor is Vim.", Scope: ada, Created: day("2020-01-01")})
	said := f.remember(api.Conversation{Scope: ada, Created: day("2021-01-01"), Messages: chat("I gave up Vim.")})
	f.store(api.Memory{Text: "She quit.", Scope: ada, Created: day("2021-01-01"), ID: new(api.NumberID(1)), Sources: said.Messages})
	f.store(api.Memory{Text: "She is back.", Created: day("2022-01-01"), Supersedes: new(api.NumberID(1))})
	got := f.recall(api.RecallQuery{Text: "favourite editor?", Scope: ada, MinScore: new(0.6)}).Text
	if !strings.Contains(got, "since changed: I gave up Vim.") {
		t.Errorf("got %s", got)
	}
}

func TestRelatedByNumber(t *testing.T) {
	f, one, two := start(t, nil), api.NumberID(1), api.NumberID(2)
	f.store(api.Memory{Text: "I like tea.", Kind: api.MemoryMessage, Scope: ada, ID: &one},
		api.Memory{Text: "Ada likes tea.", Scope: ada, ID: &two, Sources: []api.PointID{one}})
	if ids, err := memory.Related(t.Context(), f.Manager, "c", f.list(api.MemoryMessage)); err != nil || !slices.Contains(ids, two) {
		t.Errorf("got %v, %v", ids, err)
	}
}

func TestFactsGoWithTheirMessage(t *testing.T) {
	f, scope := start(t, parrot), api.MemoryScope{UserID: "ada", SessionID: "s"}
	said := func(text string) []api.PointID {
		return f.learn(api.Conversation{Scope: scope, Messages: []api.Message{{Role: api.RoleUser, Name: "Ada", Content: text}}}).Messages
	}
	forget := func(s api.MemorySelector, want int) {
		t.Helper()
		if n, err := f.ForgetMemories(t.Context(), "c", s); n != want || err != nil {
			t.Errorf("%+v: deleted %d, %v", s, n, err)
		}
	}
	pin := said("pin")
	forget(api.MemorySelector{IDs: pin, Scope: api.MemoryScope{UserID: "bob"}}, 0)
	forget(api.MemorySelector{IDs: pin, Scope: scope}, 2)
	forget(api.MemorySelector{IDs: said("old"), Kind: api.MemoryMessage}, 1)
	f.store(api.Memory{Text: "walnuts", Supersedes: &said("peanuts")[0]})
	f.want("", "Fact: old")
	if got := f.list(api.MemoryMessage); len(got) != 1 || got[0].Role != api.RoleUser || got[0].Speaker != "Ada" {
		t.Errorf("got %+v", got)
	}
}

func TestNewestOfEqualStatements(t *testing.T) {
	f := start(t, nil)
	for year, city := range map[string]string{"2024": "Berlin", "2025": "Oslo", "2026": "Berlin"} {
		f.remember(api.Conversation{Scope: api.MemoryScope{UserID: "ada", SessionID: year}, Created: day(year + "-03-01"), Messages: chat("I live in " + city)})
	}
	if got := f.recall(api.RecallQuery{Text: "Where do I live?", Scope: ada}).Text; !strings.HasSuffix(got, "Oslo\n- (2024-03-01, 2026-03-01) user: I live in Berlin\n") {
		t.Errorf("got %s", got)
	}
}

// TestOverlappingCalls also checks that the model reads each message once, and in order.
func TestOverlappingCalls(t *testing.T) {
	var read []string // the tasks of one user never run at once
	f := start(t, model(func(_ context.Context, e *llm.Excerpt) ([]llm.Fact, error) {
		for _, m := range e.Messages {
			read = append(read, m.Content)
		}
		return nil, nil
	}))
	texts := strings.Fields("one two three four five six seven eight")
	var calls sync.WaitGroup
	for n := range texts {
		calls.Go(func() { f.learn(api.Conversation{Scope: ada, Messages: chat(texts[:n+1]...)}) })
	}
	calls.Wait()
	f.want(api.MemoryMessage, strings.Join(texts, " "))
	if !slices.Equal(read, texts) {
		t.Errorf("the model has read %q", read)
	}
}

func TestAnswersOfTheModel(t *testing.T) {
	const known = "Ada is allergic to peanuts. Ada lives in Paris."
	check := func(fact, said, when, want string) {
		t.Helper()
		f := start(t, model(func(_ context.Context, e *llm.Excerpt) ([]llm.Fact, error) {
			return []llm.Fact{{Text: fact}}, nil
		}))
		f.store(api.Memory{Text: "Ada is allergic to peanuts.", Scope: ada, Pinned: true, Created: day("2026-01-01")},
			api.Memory{Text: "Ada lives in Paris.", Scope: api.MemoryScope{UserID: "ada", SessionID: "old"}, Created: day("2026-02-01")})
		r := f.learn(api.Conversation{Scope: api.MemoryScope{UserID: "ada", SessionID: "new"}, Messages: chat("Hello", "Hi", said), Created: day(when)})
		f.want("", want)
		if facts := f.list(""); want != known && !slices.Equal(facts[len(facts)-1].Sources, r.Messages[2:]) {
			t.Errorf("%q has the sources %v, want %v", fact, facts[len(facts)-1].Sources, r.Messages[2:])
		}
	}
	check("Ada lives in Berlin.", "I moved to Berlin.", "2026-03-01", "Ada is allergic to peanuts. Ada lives in Berlin.")
	check("Ada lives in Berlin.", "I moved to Berlin.", "2020-03-01", known)
	check("Ada lives in Berlin.", "Thanks!", "2026-03-01", known)
	check("ada lives in paris", "I am in Paris.", "2026-03-01", known)
	check("Ada lives in Paris++.", "I am in Paris++.", "2026-03-01", "Ada is allergic to peanuts. Ada lives in Paris++.")
	check("…", "I moved to Berlin.", "2026-03-01", known)
	check("Ada likes peanuts.", "Peanuts are nice.", "2026-03-01", known+" Ada likes peanuts.")
}

func TestChatOfManyMessages(t *testing.T) {
	read := 0
	f := start(t, model(func(_ context.Context, e *llm.Excerpt) ([]llm.Fact, error) {
		bytes := 0
		for _, m := range e.Messages {
			bytes += len(m.Content)
		}
		read += bytes
		if bytes > 6000 {
			t.Errorf("the model got %d bytes", bytes)
		}
		return nil, nil
	}))
	texts := append(slices.Repeat([]string{strings.Repeat("bee ", 200) + "!"}, 20), strings.Repeat("hive ", 4000)+"!")
	if r := f.learn(api.Conversation{Scope: ada, Messages: chat(texts...)}); read != len(strings.Join(texts, "")) || len(r.Tasks) < 3 {
		t.Errorf("the model has read %d bytes in %d tasks", read, len(r.Tasks))
	}
}

func TestForgettingEndsPendingWork(t *testing.T) {
	for name, byID := range map[string]bool{"user": false, "message": true} {
		t.Run(name, func(t *testing.T) {
			reading, goOn := make(chan struct{}, 9), make(chan struct{})
			f := start(t, model(func(ctx context.Context, e *llm.Excerpt) ([]llm.Fact, error) {
				reading <- struct{}{}
				select {
				case <-goOn:
				case <-ctx.Done(): // the answer was on its way
				}
				return []llm.Fact{{Text: "Fact: " + e.Messages[0].Content}}, nil
			}))
			first := f.remember(api.Conversation{Scope: ada, Messages: chat("I have diabetes.")})
			second := f.remember(api.Conversation{Scope: ada, Messages: chat("I take insulin.")})
			testutil.Receive(t, "the model", reading)
			selector := api.MemorySelector{Scope: ada}
			if byID {
				selector.IDs = append(first.Messages, second.Messages...)
			}
			_, err := f.ForgetMemories(t.Context(), "c", selector)
			testutil.Must(t, err)
			if n, err := f.node.Scheduler().Tasks().Count(t.Context(), api.TaskScroll{Queue: api.LearningQueue}); !byID && (n != 0 || err != nil) {
				t.Errorf("%d tasks are left, %v", n, err)
			}
			close(goOn)
			f.learn(api.Conversation{Scope: ada, Messages: chat("I am new here.")})
			f.want("", "Fact: I am new here.")
		})
	}
}

// TestPowerCuts stores 200 conversations while the model fails and the power goes off. The caller
// repeats the conversations whose responses it may have lost.
func TestPowerCuts(t *testing.T) {
	const conversations, users, perLife = 200, 7, 40
	var mu sync.Mutex // guards calls
	calls := 0
	finder := model(func(_ context.Context, e *llm.Excerpt) ([]llm.Fact, error) {
		mu.Lock()
		defer mu.Unlock()
		if calls++; calls%4 == 0 {
			return nil, api.Errorf(api.KindOverloaded, "busy")
		}
		// No two answers are equal, so only the commit keeps a fact from being stored twice.
		return []llm.Fact{{Text: fmt.Sprint(e.Messages[0].Content, " c", calls)}}, nil
	})
	disk := storagetest.NewCrashFS(nil)
	f := open(t, disk, finder)
	for i := range conversations {
		c := api.Conversation{Scope: api.MemoryScope{UserID: fmt.Sprint(i % users)}, Messages: chat(fmt.Sprint("note ", i, " of a long dull list"), "Noted.")}
		if i%perLife == perLife-1 {
			var after *storagetest.CrashFS
			var cut sync.WaitGroup
			cut.Go(func() { after = disk.Crash(50, uint64(i)) })
			f.remember(c)
			cut.Wait()
			testutil.Must(t, f.node.Close())
			disk, f = after, open(t, after, finder)
		}
		f.remember(c)
		if i == 0 {
			queue, err := f.node.Scheduler().Queues().Get(t.Context(), api.LearningQueue)
			queue.Config.Backoff = api.Backoff{InitialMS: 1, Factor: 1, MaxMS: 1}
			testutil.Must(t, cmp.Or(err, f.node.Scheduler().Queues().Put(t.Context(), api.LearningQueue, queue.Config)))
		}
	}
	defer f.node.Close()
	testutil.Eventually(t, "the tasks", func() bool {
		n, _ := f.node.Scheduler().Tasks().Count(t.Context(), api.TaskScroll{Queue: api.LearningQueue, Status: []api.TaskStatus{api.TaskCompleted}})
		return n >= conversations
	})
	facts, lastCall := f.list(""), map[string]int{}
	if messages := f.list(api.MemoryMessage); len(messages) != 2*conversations || len(facts) != conversations {
		t.Fatalf("%d messages and %d facts", len(messages), len(facts))
	}
	for i, fact := range facts {
		var note, call int
		if _, err := fmt.Sscanf(fact.Text, "note %d of a long dull list c%d", &note, &call); err != nil || note != i || call < lastCall[fact.Scope.UserID] {
			t.Fatalf("fact %d is %q, after the user's call %d", i, fact.Text, lastCall[fact.Scope.UserID])
		}
		lastCall[fact.Scope.UserID] = call
	}
}

func (f *fixture) recall(q api.RecallQuery) api.Recalled {
	f.t.Helper()
	r, err := f.Recall(f.t.Context(), f.Manager, "c", q)
	testutil.Must(f.t, err)
	return r
}

func TestContext(t *testing.T) {
	f := start(t, nil)
	said := f.remember(api.Conversation{Scope: ada, Created: day("2026-03-02T01:00:00Z"),
		Messages: chat("I love green tea.", "Green tea needs\ncool water.", "Which tea do I love?")})
	f.store(api.Memory{Text: "Ada loves green tea.", Scope: ada, Created: day("2026-03-02T12:00:00Z"), Sources: said.Messages[:1]},
		api.Memory{Text: "ada loves green tea", Scope: api.MemoryScope{UserID: "ada", SessionID: "s"}, Created: day("2026-03-02T12:00:00Z"), Sources: said.Messages[:1]},
		api.Memory{Text: "Call her Countess.", Scope: ada, Pinned: true, Created: day("2026-01-01T12:00:00Z")},
		api.Memory{Text: "Deployments run on Fridays.", Scope: ada, Created: day("2026-01-02T12:00:00Z")})
	got := f.recall(api.RecallQuery{Text: "Which tea do I love?", Scope: ada, AsOf: day("2026-03-05T02:00:00Z"), TimeZone: "America/New_York"})
	const want = `today is wednesday, 2026-03-04.
always keep in mind:
- (2026-01-01) call her countess.
known facts:
- (2026-03-02) ada loves green tea
from earlier conversations:
- (2026-03-01) assistant: green tea needs cool water.
`
	if strings.Replace(strings.ToLower(got.Text), "tea.\n", "tea\n", 1) != want || len(got.Memories) != 3 {
		t.Errorf("got %+v", got)
	}
}

func TestOutdatedMessage(t *testing.T) {
	f := start(t, nil)
	said := f.remember(api.Conversation{Scope: ada, Created: day("2026-01-01"), Messages: chat("I live in Berlin.")})
	f.store(api.Memory{ID: new(api.NumberID(1)), Text: "Ada is at home in Germany.", Scope: ada, Created: day("2026-01-01"), Sources: said.Messages})
	f.store(api.Memory{Text: "Ada has moved.", Supersedes: new(api.NumberID(1)), Created: day("2026-03-01")})
	for asOf, want := range map[api.Datetime]bool{0: true, day("2026-02-01"): false} {
		if got := f.recall(api.RecallQuery{Text: "live in Berlin?", Scope: ada, AsOf: asOf}); strings.Contains(got.Text, "user, since changed: I live") != want ||
			strings.Contains(got.Text, "Ada has moved.") != want {
			t.Errorf("as of %v: %s", asOf, got.Text)
		}
	}
}

func TestLaterStatementComesAlong(t *testing.T) {
	f := start(t, nil)
	for i, text := range []string{"Vim macros are fun.", "My favourite editor is Vim.", "I gave up Vim.", "The soup was cold."} {
		f.remember(api.Conversation{Scope: api.MemoryScope{UserID: "ada", SessionID: text}, Created: day(fmt.Sprint(2020+i, "-01-01")), Messages: chat(text)})
	}
	f.remember(api.Conversation{Scope: api.MemoryScope{UserID: "bob"}, Messages: chat("I have left Vim.")})
	for asOf, want := range map[api.Datetime]int{0: 2, day("2021-06-01"): 1} {
		got := f.recall(api.RecallQuery{Text: "favourite editor?", Scope: ada, AsOf: asOf, MinScore: new(0.6)})
		if len(got.Memories) != want || strings.HasSuffix(got.Text, "I gave up Vim.\n") != (want == 2) {
			t.Errorf("as of %v: %s", asOf, got.Text)
		}
	}
}

// parrot takes each message of a user for a fact.
var parrot = model(func(_ context.Context, e *llm.Excerpt) ([]llm.Fact, error) {
	return []llm.Fact{{Text: "Fact: " + e.Messages[0].Content}}, nil
})

func TestFactsOfGuestsStayTheirs(t *testing.T) {
	f := start(t, parrot)
	scopes := []api.MemoryScope{{SessionID: "a"}, {SessionID: "b", AgentID: "shop"}, {RunID: "c"}, {UserID: "d", AgentID: "shop"}}
	for i, scope := range append(scopes, api.MemoryScope{}, api.MemoryScope{AgentID: "shop"}) {
		f.learn(api.Conversation{Scope: scope, Messages: chat(fmt.Sprint("my code is ", i))})
	}
	for i, scope := range scopes {
		if got := f.recall(api.RecallQuery{Text: "my code", Scope: scope}); len(got.Memories) != 1 || got.Memories[0].Text != fmt.Sprint("Fact: my code is ", i) {
			t.Errorf("%+v gets %s", scope, got.Text)
		}
	}
}

func TestForgettingASession(t *testing.T) {
	f := start(t, parrot)
	for _, session := range []string{"monday", "tuesday"} {
		f.learn(api.Conversation{Scope: api.MemoryScope{UserID: "ada", SessionID: session}, Messages: chat(session)})
	}
	if n, err := f.ForgetMemories(t.Context(), "c", api.MemorySelector{Scope: api.MemoryScope{UserID: "ada", SessionID: "monday"}}); n != 2 || err != nil {
		t.Errorf("deleted %d, %v", n, err)
	}
	f.want("", "Fact: tuesday")
}

func TestForgettingWithoutTenantLeavesTenants(t *testing.T) {
	f := start(t, model(func(ctx context.Context, _ *llm.Excerpt) ([]llm.Fact, error) {
		<-ctx.Done()
		return nil, ctx.Err()
	}))
	ctx := t.Context()
	testutil.Must(t, testutil.ErrOf(f.CreateFieldIndex(ctx, "c", "tenant", api.TenantFieldSchema(), true)))
	f.remember(api.Conversation{Scope: ada, Messages: chat("I like tea.")})
	foreign, err := f.Remember(ctx, "c:a", api.Conversation{Scope: ada, Messages: chat("I like coffee.")}, memory.Caller{})
	testutil.Must(t, err)

	testutil.Must(t, testutil.ErrOf(f.ForgetMemories(ctx, "c", api.MemorySelector{IDs: foreign.Messages})))
	f.remember(api.Conversation{Scope: ada, Messages: chat("I like coffee.")}) // it must not count as deleted

	if n, err := f.ForgetMemories(ctx, "c", api.MemorySelector{Scope: ada}); n != 2 || err != nil {
		t.Errorf("deleted %d messages, want 2: %v", n, err)
	}
	if n, err := f.node.Scheduler().Tasks().Count(ctx, api.TaskScroll{Queue: api.LearningQueue}); n != 1 || err != nil {
		t.Errorf("%d tasks are left, want the tenant's: %v", n, err)
	}
}

// TestForgettingAMessageWithALargeID uses ids that filters round to the same float.
func TestForgettingAMessageWithALargeID(t *testing.T) {
	f := start(t, nil)
	ids := []api.PointID{api.NumberID(1<<63 + 1), api.NumberID(1<<63 + 2)}
	for i, day := range []string{"monday", "tuesday"} {
		f.store(api.Memory{ID: &ids[i], Text: day, Scope: ada, Kind: api.MemoryMessage, Role: api.RoleUser})
		f.store(api.Memory{Text: "Fact: " + day, Scope: ada, Sources: ids[i : i+1]})
	}

	if n, err := f.ForgetMemories(t.Context(), "c", api.MemorySelector{IDs: ids[:1]}); n != 2 || err != nil {
		t.Errorf("got %d deleted memories and %v, want the message and its fact", n, err)
	}
	f.want("", "Fact: tuesday")
}

func TestSmallTalk(t *testing.T) {
	f := start(t, nil)
	f.remember(api.Conversation{Scope: ada, Messages: chat("My bicycle is red.", "Good to know!", "Which lock fits my bicycle?", "A folding one.", "thanks")})
	got := f.recall(api.RecallQuery{Text: "the lock of my bicycle", Scope: ada}).Text
	if !strings.Contains(got, "is red") || !strings.Contains(got, "A folding one") || strings.Contains(got, "Good to") || strings.Contains(got, "thanks") {
		t.Errorf("got %s", got)
	}
}

func TestQuestionsWithoutATopic(t *testing.T) {
	f := start(t, nil)
	f.store(api.Memory{Text: "Allergic to peanuts.", Scope: ada, Created: day("2026-01-01")})
	f.remember(api.Conversation{Scope: api.MemoryScope{UserID: "bob"}, Messages: chat("I collect stamps.")})
	f.remember(api.Conversation{Scope: ada, Messages: chat("I live in Lisbon.", "Good to know!", "I moved to Berlin.",
		strings.Repeat("It has many parks and lakes. ", 30), "Do you remember me?")})
	for question, overview := range map[string]bool{"What do you know about me?": true, "what did we talk about last time": true,
		"What do you know about parks?": false, "I know.": false, "What?": false,
		"Who am I?": true, "Hi! What've we talked about in our previous conversations?": true, "What did I tell you?": true,
		"What time was the talk?": false, "What do you know about the recall?": false, "What do you know about CAN?": false} {
		got := f.recall(api.RecallQuery{Text: question, Scope: ada, Tokens: 100}).Text
		has := func(part string) bool { return strings.Contains(got, part) }
		if overview != (has("peanuts") && has("Lisbon") && has("Berlin")) || has("stamps") || overview && (has("Good to") || has("remember me")) {
			t.Errorf("%q recalls:\n%s", question, got)
		}
	}
	var long []string
	for i := range 240 {
		long = append(long, fmt.Sprint("Rename function ", i))
	}
	f.remember(api.Conversation{Scope: ada, Messages: chat(long...)})
	if got := f.recall(api.RecallQuery{Text: "Who am I?", Scope: ada}).Text; !strings.Contains(got, "peanuts") || !strings.Contains(got, "238") {
		t.Errorf("after a long chat:\n%s", got)
	}
}

func TestWhoseMemories(t *testing.T) {
	f := start(t, nil)
	for text, scope := range map[string]api.MemoryScope{"ada": ada, "ada+shop": {UserID: "ada", AgentID: "shop"}, "ada+bank": {UserID: "ada", AgentID: "bank"},
		"ada+old": {UserID: "ada", SessionID: "old"}, "bob": {UserID: "bob"}, "shop": {AgentID: "shop"}, "bank": {AgentID: "bank"}, "all": {}, "guest": {SessionID: "guest"}} {
		f.store(api.Memory{Text: "tea " + text, Scope: scope})
	}
	f.remember(api.Conversation{Messages: chat("tea anonymous")})
	check := func(q api.RecallQuery, want string) {
		t.Helper()
		q.Text, q.MinScore = "tea", new(-1.0)
		var got []string
		for _, m := range f.recall(q).Memories {
			got = append(got, strings.TrimPrefix(m.Text, "tea "))
		}
		slices.Sort(got)
		if strings.Join(got, " ") != want {
			t.Errorf("%+v: got %q, want %s", q.Scope, got, want)
		}
	}
	check(api.RecallQuery{Scope: api.MemoryScope{UserID: "ada", AgentID: "shop", SessionID: "new"}}, "ada ada+old ada+shop all shop")
	check(api.RecallQuery{Scope: ada}, "ada ada+bank ada+old ada+shop all")
	check(api.RecallQuery{Scope: ada, OwnOnly: true}, "ada ada+bank ada+old ada+shop")
	check(api.RecallQuery{Scope: api.MemoryScope{AgentID: "shop"}}, "all anonymous shop")
	check(api.RecallQuery{}, "all anonymous")
	check(api.RecallQuery{Scope: api.MemoryScope{SessionID: "guest"}}, "all guest")
	check(api.RecallQuery{Scope: api.MemoryScope{SessionID: "other", AgentID: "shop"}}, "all shop")
}

func TestStrictMode(t *testing.T) {
	f := start(t, model(func(context.Context, *llm.Excerpt) ([]llm.Fact, error) {
		return []llm.Fact{{Text: "Ada is vegan."}}, nil
	}))
	f.store(api.Memory{Text: "Call her Countess.", Scope: ada, Pinned: true})
	testutil.Must(t, f.UpdateCollection(t.Context(), "c", api.CollectionUpdate{
		StrictMode: []byte(`{"enabled":true,"max_query_limit":5,"upsert_max_batchsize":1,"filter_max_conditions":10,"unindexed_filtering_retrieve":false,
			"unindexed_filtering_update":false}`)}))
	r := f.learn(api.Conversation{Scope: ada, Messages: chat("I am vegan, and have been for many years now.", "OK")})
	if got := f.recall(api.RecallQuery{Text: "vegan", Scope: ada}); len(got.Memories) != 3 {
		t.Errorf("got %s", got.Text)
	}
	unindexed := &api.Filter{Must: []api.Condition{{IsEmpty: "metadata.topic"}}}
	if _, err := f.Recall(t.Context(), f.Manager, "c", api.RecallQuery{Scope: ada, Filter: unindexed}); api.KindOf(err) != api.KindLimited {
		t.Errorf("the caller's own filter: %v", err)
	}
	if _, err := f.ForgetMemories(t.Context(), "c", api.MemorySelector{Scope: ada, Filter: unindexed}); api.KindOf(err) != api.KindLimited {
		t.Errorf("the caller's own filter: %v", err)
	}
	testutil.Must(t, f.UpdateCollection(t.Context(), "c", api.CollectionUpdate{StrictMode: []byte(`{"max_collection_payload_size_bytes":1}`)}))
	for _, s := range []api.MemorySelector{{IDs: r.Messages[:1]}, {Scope: ada}} {
		_, err := f.ForgetMemories(t.Context(), "c", s)
		testutil.Must(t, err)
	}
	if got := f.recall(api.RecallQuery{Text: "vegan", Scope: ada}); len(got.Memories) != 1 {
		t.Errorf("got %s", got.Text)
	}
}

func TestBudget(t *testing.T) {
	f := start(t, nil)
	filler := strings.Repeat("The weather was mild, and nothing happened. ", 60)
	for i := range 30 {
		f.store(api.Memory{Text: fmt.Sprint(filler, "The code of locker ", i, " is secret. ", filler), Scope: ada},
			api.Memory{Text: fmt.Sprint("Rule ", i, ": 请用中文回答 and be brief."), Scope: ada, Pinned: true})
	}
	for _, tokens := range []int{100, 101, 102, 333, 2000} { // the length of the weekday differs by a token or two
		got := f.recall(api.RecallQuery{Text: "What is the code of locker 17?", Scope: ada, Tokens: tokens})
		if got.Tokens > tokens || got.Tokens < tokens/2 || !strings.Contains(got.Text, "locker 17 is secret") {
			t.Errorf("%d of %d tokens: %s", got.Tokens, tokens, got.Text)
		}
	}
}

func TestPinnedAnswerKeepsItsPlace(t *testing.T) {
	f := start(t, nil)
	f.store(api.Memory{Text: "Ada is allergic to peanuts and shellfish, so she must never be served satay, pad thai, shrimp, crab or " +
		"any food cooked in peanut oil, and she always carries an epinephrine injector in her bag.", Scope: ada, Pinned: true},
		api.Memory{Text: "Ada likes Italian food, and often eats with her brother at the small restaurant near the harbour, " +
			"where they usually order pizza and a salad.", Scope: ada})
	for tokens := 90; tokens <= 130; tokens += 10 {
		if got := f.recall(api.RecallQuery{Text: "What food is Ada allergic to?", Scope: ada, Tokens: tokens}); !strings.Contains(got.Text, "peanuts") {
			t.Errorf("with %d tokens: %s", tokens, got.Text)
		}
	}
}

func TestContextNamesTheAskingSession(t *testing.T) {
	f := start(t, nil)
	f.remember(api.Conversation{Scope: api.MemoryScope{UserID: "ada", SessionID: "a"}, Messages: chat("I love green tea.")})
	for session, want := range map[string]string{"a": "From this and earlier", "b": "From earlier", "": "From earlier"} {
		got := f.recall(api.RecallQuery{Text: "tea", Scope: api.MemoryScope{UserID: "ada", SessionID: session}})
		if !strings.Contains(got.Text, want) {
			t.Errorf("session %q gets %q", session, got.Text)
		}
	}
}

func TestHitsOfContextHaveMetadata(t *testing.T) {
	f := start(t, nil)
	f.store(api.Memory{Text: "Ada loves green tea.", Scope: ada, Importance: new(0.9), Metadata: []byte(`{"ticket":7}`)})
	got := f.recall(api.RecallQuery{Text: "tea", Scope: ada}).Memories
	if len(got) != 1 || *got[0].Importance != 0.9 || string(got[0].Metadata) != `{"ticket":7}` {
		t.Errorf("got %+v", got)
	}
}
