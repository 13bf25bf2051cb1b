package crash

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/vectord/vectord/internal/testutil"
)

const (
	chatUsers     = 8
	chatsPerUser  = 25
	turnsPerChat  = 2
	chatTurns     = chatUsers * chatsPerUser * turnsPerChat
	chatKills     = 16
	thinkingMax   = 20 * time.Millisecond
	committingMax = 3 * time.Millisecond
	learningQueue = "vectord.learning"
	chatsPath     = "/collections/chats"
)

// TestLongConversations stores 200 conversations while the language model is slow and fails, and
// the server is killed. Each message and each fact must be stored once, in the order of its user.
func TestLongConversations(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	seed := number(t, "CRASH_SEED", rand.Uint64())
	t.Logf("CRASH_SEED=%d", seed)
	random := rand.New(rand.NewPCG(seed, chatUsers))
	model := &chatModel{random: rand.New(rand.NewPCG(seed, chatUsers+1)), answered: make(chan struct{})}
	endpoint := httptest.NewServer(model)
	t.Cleanup(endpoint.Close)

	binary, err := buildServer()
	testutil.Must(t, err)
	dir, address := t.TempDir(), testutil.Address(t)
	launch := func() *process {
		server := startProcess(t, io.Discard, []string{binary}, "serve", "--data-dir", dir, "--http", address,
			"--llm-url", endpoint.URL, "--llm-model", "scripted")
		server.waitReady(t)
		return server
	}
	server := launch()
	c := &chats{t: t, api: newAPI(server.url)}
	defer c.api.client.CloseIdleConnections()
	c.prepare()

	ctx, cancel := context.WithCancel(t.Context())
	var users sync.WaitGroup
	defer users.Wait()
	defer cancel()
	for user := range chatUsers {
		users.Go(func() { c.talk(ctx, user, rand.New(rand.NewPCG(seed, uint64(user)))) })
	}
	// Each turn is acknowledged once and answered at least once, so the run reaches all these moments.
	moments := random.Perm(2 * chatTurns)[:chatKills]
	slices.Sort(moments)
	for _, moment := range moments {
		testutil.Eventually(t, "the moment of a kill", func() bool {
			return c.turns.Load()+model.answers.Load() >= int64(moment) || t.Failed() || c.finished()
		})
		// Half of the kills aim at the commit that follows an answer.
		if random.IntN(2) == 0 {
			select {
			case <-model.answered:
				time.Sleep(time.Duration(random.Int64N(int64(committingMax))))
			case <-time.After(10 * thinkingMax): // all tasks may have ended
			}
		}
		func() {
			c.restarting.Lock()
			defer c.restarting.Unlock()
			server.Kill()
			server = launch()
		}()
	}
	testutil.Eventually(t, "all tasks to end", func() bool { return t.Failed() || c.finished() })
	if n := c.tasks("failed", "cancelled"); n > 0 {
		t.Errorf("%d tasks have not completed", n)
	}
	for user := range chatUsers {
		c.verify(user)
	}
	t.Logf("%d turns, %d kills, %d repeated requests; the model got %d calls and answered %d",
		chatTurns, chatKills, c.repeats.Load(), model.calls.Load(), model.answers.Load())
}

// chatModel is a chat endpoint that finds one fact in each message of a user. The fact has the
// number of the call, so no check for duplicates can hide that a task took effect twice.
type chatModel struct {
	calls, answers atomic.Int64
	answered       chan struct{} // reports an answer, if somebody waits for one

	mu     sync.Mutex // guards random
	random *rand.Rand
}

func (m *chatModel) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var request struct{ Messages []struct{ Content string } }
	var prompt struct {
		Conversation []struct {
			Number        int
			Speaker, Text string
		}
	}
	if json.NewDecoder(r.Body).Decode(&request) != nil || json.Unmarshal([]byte(request.Messages[len(request.Messages)-1].Content), &prompt) != nil {
		http.Error(w, "the request is not as expected", http.StatusBadRequest)
		return
	}
	call, facts := m.calls.Add(1), []object{}
	for _, said := range prompt.Conversation {
		if said.Speaker == "user" {
			facts = append(facts, object{"text": fmt.Sprint(said.Text, " #", call), "sources": []int{said.Number}})
		}
	}
	content, _ := json.Marshal(object{"facts": facts})
	answer, _ := json.Marshal(object{"choices": []object{{"message": object{"content": string(content)}, "finish_reason": "stop"}}})

	m.mu.Lock()
	thinking, fate := time.Duration(m.random.Int64N(int64(thinkingMax))), m.random.IntN(16)
	m.mu.Unlock()
	time.Sleep(thinking) // lets later tasks overtake, and kills meet running ones
	switch fate {
	case 0:
		http.Error(w, "out of memory", http.StatusInternalServerError)
	case 1:
		http.Error(w, "slow down", http.StatusTooManyRequests)
	case 2:
		w.Write(answer[:len(answer)/2])
		w.(http.Flusher).Flush()
		fallthrough
	case 3:
		panic(http.ErrAbortHandler) // cuts the connection
	default:
		w.Write(answer)
		m.answers.Add(1)
		select {
		case m.answered <- struct{}{}:
		default:
		}
	}
}

// chats is the application that sends the conversations.
type chats struct {
	t              *testing.T
	api            *httpAPI
	restarting     sync.RWMutex // locked from before a kill until the next server is ready
	turns, repeats atomic.Int64 // acknowledged turns, and repeated requests
	reported       sync.Map     // has the ids of the messages that a response has called new
}

// prepare creates a collection whose model needs no download, and shortens the queue's backoff.
func (c *chats) prepare() {
	ctx := c.t.Context()
	testutil.Must(c.t, c.api.call(ctx, http.MethodPut, chatsPath, object{"vectors": object{"size": 256, "distance": "Cosine"}}, nil))
	testutil.Eventually(c.t, "the server to create its queue", func() bool {
		return c.api.call(ctx, http.MethodGet, "/queues/"+learningQueue, nil, nil) == nil
	})
	backoff := object{"backoff": object{"initial_ms": 10, "factor": 1, "max_ms": 10}}
	testutil.Must(c.t, c.api.call(ctx, http.MethodPatch, "/queues/"+learningQueue, backoff, nil))
}

// turnOf returns the two messages of a user's turn. Turns count across conversations.
func turnOf(user, turn int) (said, reply string) {
	return fmt.Sprintf("Customer %d ordered parcel %d", user, turn), fmt.Sprintf("Parcel %d is on its way", turn)
}

// talk sends a user's conversations. After each turn, two overlapping requests send the history:
// one all of it, and one a random beginning.
func (c *chats) talk(ctx context.Context, user int, random *rand.Rand) {
	for chat := range chatsPerUser {
		scope := object{"user_id": fmt.Sprint(user), "session_id": fmt.Sprint(chat)}
		var history []object
		for turn := range turnsPerChat {
			said, reply := turnOf(user, chat*turnsPerChat+turn)
			history = append(history, object{"role": "user", "content": said}, object{"role": "assistant", "content": reply})
			var requests sync.WaitGroup
			for _, n := range []int{len(history), 1 + random.IntN(len(history))} {
				body := object{"scope": scope, "messages": history[:n], "wait_ms": random.IntN(2) * int(thinkingMax.Milliseconds())}
				requests.Go(func() { c.send(ctx, body) })
			}
			requests.Wait()
			c.turns.Add(1)
		}
	}
}

// send repeats a request until the server acknowledges it.
func (c *chats) send(ctx context.Context, body object) {
	for ctx.Err() == nil {
		var result struct{ Messages []string }
		err := c.api.call(ctx, http.MethodPost, chatsPath+"/memories", body, &result)
		if isRefusal(err) && !isRefusal(err, http.StatusServiceUnavailable, http.StatusTooManyRequests) {
			c.t.Errorf("%v: %v", body, err)
			return
		}
		if err == nil {
			// Later requests would store a lost message again, so only this check notices the loss.
			for _, id := range result.Messages {
				if _, again := c.reported.LoadOrStore(id, true); again {
					c.t.Errorf("message %s of %v is new for the second time", id, body["scope"])
				}
			}
			return
		}
		c.restarting.RLock()
		c.repeats.Add(1)
		c.restarting.RUnlock()
	}
}

// tasks counts the tasks that have one of the given statuses, or all tasks.
func (c *chats) tasks(status ...string) int {
	query := object{"queue": learningQueue}
	if len(status) > 0 {
		query["status"] = status
	}
	var result struct{ Count int }
	testutil.Must(c.t, c.api.call(c.t.Context(), http.MethodPost, "/tasks/count", query, &result))
	return result.Count
}

// finished reports whether all turns are acknowledged, and all tasks have ended.
func (c *chats) finished() bool {
	return c.turns.Load() == chatTurns && c.tasks("completed", "failed", "cancelled") == c.tasks()
}

type chatMemory struct {
	ID      string
	Payload struct {
		Text    string
		Sources []string
	}
}

// list returns a user's memories of one kind, the oldest first.
func (c *chats) list(user int, kind string) []chatMemory {
	var page struct{ Memories []chatMemory }
	testutil.Must(c.t, c.api.call(c.t.Context(), http.MethodPost, chatsPath+"/memories/list",
		object{"scope": object{"user_id": fmt.Sprint(user)}, "kind": kind, "limit": pageSize}, &page))
	slices.Reverse(page.Memories)
	return page.Memories
}

func (c *chats) verify(user int) {
	const turns = chatsPerUser * turnsPerChat
	messages, facts := c.list(user, "message"), c.list(user, "semantic")
	if len(messages) != 2*turns || len(facts) != turns {
		c.t.Fatalf("user %d has %d messages and %d facts, want %d and %d", user, len(messages), len(facts), 2*turns, turns)
	}
	lastCall := 0
	for turn, fact := range facts {
		said, reply := turnOf(user, turn)
		first, second := messages[2*turn], messages[2*turn+1]
		if first.Payload.Text != said || second.Payload.Text != reply {
			c.t.Fatalf("turn %d of user %d is %v and %v", turn, user, first, second)
		}
		text, suffix, _ := strings.Cut(fact.Payload.Text, " #")
		call, _ := strconv.Atoi(suffix)
		if text != said || !slices.Equal(fact.Payload.Sources, []string{first.ID}) {
			c.t.Fatalf("the fact for %v is %v", first, fact)
		}
		if call < lastCall {
			c.t.Fatalf("%q was found before the user's previous fact, in call %d", fact.Payload.Text, lastCall)
		}
		lastCall = call
	}
}
