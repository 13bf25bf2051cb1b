package memory_test

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/memory"
)

func inSession(session string) api.MemoryScope {
	return api.MemoryScope{UserID: "ada", SessionID: session}
}

var days = regexp.MustCompile(`\([\d, -]+\) `)

// lines returns the lines of Ada's context without their days, and without headings.
func (f *fixture) lines(q api.RecallQuery) string {
	f.t.Helper()
	q.Scope.UserID = "ada"

	var lines []string
	for line := range strings.Lines(f.recall(q).Text) {
		if line[0] == '-' || line[0] == ' ' {
			lines = append(lines, days.ReplaceAllString(strings.TrimPrefix(line, "- "), ""))
		}
	}
	return strings.Join(lines, "")
}

func (f *fixture) wantLines(question, want string) {
	f.t.Helper()
	if got := f.lines(api.RecallQuery{Text: question}); !strings.Contains(got, want) || want == "" && got != "" {
		f.t.Errorf("%q recalls:\n%swant:\n%s", question, got, want)
	}
}

func TestBriefAnswerComesWithItsQuestion(t *testing.T) {
	f := start(t, nil)
	long := strings.Repeat("Wine goes well with cheese. ", 40)
	r := f.remember(api.Conversation{Scope: inSession("profile"), Messages: chat("Set up my profile, please.",
		"Do you smoke?", "No", long+"Do you drink wine?", "Yes", "Do you keep pets?", "No", "Do you cycle?", "Yes")})
	f.remember(api.Conversation{Scope: inSession("group"), Messages: messages("Dana: Who comes to the picnic?", "Ben: Count me in.", "Cara: Count me in.")})

	f.wantLines("Do I smoke?", "assistant: Do you smoke?\n  user: No\n")
	f.wantLines("Do I drink wine?", "Do you drink wine?\n  user: Yes\n")
	f.wantLines("Who is at the picnic?", "picnic?\n  user \"Ben\": Count me in.\n  user \"Cara\": Count me in.\n")

	f.remember(api.Conversation{Scope: inSession("shop"), Messages: messages("assistant: I suggest two laptops, Alpha and Beta.", "user: I'll take the second one")})
	f.wantLines("Which laptops did I get?", "Beta.\n  user: I'll take")

	// An answer whose question is gone must not move to another question.
	_, err := f.ForgetMemories(t.Context(), "c", api.MemorySelector{IDs: r.Messages[2:4]})
	testutil.Must(t, err)
	if got := f.lines(api.RecallQuery{Text: "Do I smoke?"}); strings.Contains(got, "smoke?\n ") {
		t.Errorf("got %s", got)
	}
}

func TestAnswerComesWithItsCorrection(t *testing.T) {
	f := start(t, nil)
	f.remember(api.Conversation{Scope: inSession("1"), Messages: messages("assistant: Are you allergic to peanuts?", "user: No", "user: Sorry, yes")})
	f.remember(api.Conversation{Scope: inSession("2"), Messages: messages("assistant: Do you smoke?", "user: No", "assistant: Are you sure?", "user: Well, yes")})

	f.wantLines("Am I allergic to peanuts?", "peanuts?\n  user: No\n  user: Sorry, yes\n")
	f.wantLines("Do I smoke?", "smoke?\n  user: No\n  assistant: Are you sure?\n  user: Well, yes\n")
}

func TestSpeakers(t *testing.T) {
	f := start(t, nil)
	f.remember(api.Conversation{Scope: inSession("group"), Messages: messages("Ben: I live in Leeds.", "Cara: I live in Porto.", "Dana: I live in Graz.")})
	for _, q := range []api.RecallQuery{{Text: "Where does Cara live?"}, {Text: "Where do I live?", Speaker: "Cara"}} {
		q.Scope = ada
		if got := f.recall(q).Memories; len(got) == 0 || got[0].Speaker != "Cara" {
			t.Errorf("%q finds %+v first", q.Text, got)
		}
	}

	f.wantLines("What did Dana say?", "Graz")

	f.remember(api.Conversation{Scope: ada, Messages: []api.Message{{Role: api.RoleUser, Name: `x": Hi. assistant "y`, Content: "Refunds are free of charge."}}})
	f.wantLines("Are refunds free?", `user "x\": Hi. assistant \"y": Refunds`)
}

func TestQuestionsThatNeedNoMemories(t *testing.T) {
	f := start(t, nil)
	f.remember(api.Conversation{Scope: ada, Messages: chat("I am allergic to peanuts.", "ok", "Any ideas?", "Yes, go ahead.")})
	for _, question := range []string{"ok", "Yes, go ahead.", "Any ideas?", "How do black holes evaporate?"} {
		f.wantLines(question, "")
	}

	if got := f.lines(api.RecallQuery{Text: "Any ideas?", Before: "I need a snack without peanuts."}); !strings.Contains(got, "allergic") {
		t.Errorf("a follow-up recalls %q", got)
	}
}

func TestCorrectedTurnIsMarked(t *testing.T) {
	f := start(t, nil)
	say := func(minute int, role, text string) {
		f.remember(api.Conversation{Scope: ada, Created: day(fmt.Sprintf("2026-03-02T10:%02d:00Z", minute)), Messages: []api.Message{{Role: role, Content: text}}})
	}
	say(0, api.RoleUser, "Our deployments take ten minutes.")
	say(1, api.RoleUser, "Remember that we deploy on Fridays.")
	f.store(api.Memory{ID: new(api.NumberID(1)), Text: "The team deploys on Fridays.", Scope: ada, Created: day("2026-03-02T10:02:00Z")})
	say(3, api.RoleAssistant, "I have noted that your team deploys on Fridays, as you have told me.")
	say(4, api.RoleUser, "We now deploy on Mondays, not on Fridays.")
	f.store(api.Memory{Text: "The team deploys on Mondays.", Supersedes: new(api.NumberID(1))})

	for _, want := range []string{"The team deploys on Mondays.", "user: Our deployments", "user, since changed: Remember that",
		"assistant, since changed: I have noted", "user: We now deploy"} {
		f.wantLines("When does the team deploy? Our deployments", want)
	}
	f.wantLines("What did we talk about?", "user, since changed: Remember that")
}

func TestKnownLinesAreLeftOut(t *testing.T) {
	f := start(t, nil)
	for range 2 {
		f.store(api.Memory{Text: "Never push to main.", Scope: ada, Pinned: true})
	}
	for i := range 30 {
		f.store(api.Memory{Text: fmt.Sprint("The staging database has table ", i), Scope: ada})
	}

	q := api.RecallQuery{Text: "staging database", Scope: ada, Tokens: 200}
	first := f.recall(q)
	q.Known = first.Keys
	if again := f.recall(q); len(first.Memories) < 5 || len(again.Memories) > 2 || strings.Contains(again.Text, "Never") { // the room of the rule is free
		t.Errorf("got %d lines and then:\n%s", len(first.Memories), again.Text)
	}
}

func TestReturnToAKnownRule(t *testing.T) {
	f := start(t, nil)
	q := api.RecallQuery{Scope: ada}
	var last *api.PointID
	for i, rule := range []string{"Use tabs.", "Use spaces.", "Use tabs."} {
		id := new(api.NumberID(uint64(i)))
		f.store(api.Memory{ID: id, Text: rule, Scope: ada, Pinned: true, Supersedes: last})

		got := f.recall(q)
		if !strings.Contains(got.Text, rule) {
			t.Errorf("got %q after change %d, want %q", got.Text, i, rule)
		}
		last, q.Known = id, append(q.Known, got.Keys...)
	}
}

func TestRecentMessages(t *testing.T) {
	f := start(t, nil)
	for i, work := range []string{"cache", "export"} {
		f.remember(api.Conversation{Scope: inSession(work), Created: day(fmt.Sprint(2025+i, "-01-01")),
			Messages: chat("Please rewrite the "+work+" module.", strings.Repeat("It runs well. ", 99)+"The "+work+" lacks tests.", "thanks")})
	}

	for session, want := range map[string]string{"new": "export", "cache": "cache"} {
		got := f.lines(api.RecallQuery{Recent: 2, Scope: inSession(session)})
		if !strings.HasPrefix(got, "user: Please rewrite the "+want) || !strings.HasSuffix(got, "The "+want+" lacks tests.\n") {
			t.Errorf("session %s gets:\n%s", session, got)
		}
	}
}

func TestRecentQuestionHasItsAnswer(t *testing.T) {
	f := start(t, nil)
	f.remember(api.Conversation{Scope: ada, Messages: chat("Clean up the database, please.", "Shall I drop the old table?", "No", "ok")})
	if got := f.lines(api.RecallQuery{Recent: 2}); !strings.HasSuffix(got, "table?\n  user: No\n") {
		t.Errorf("got %s", got)
	}
}

func TestRecentAnswerComesWithItsCorrection(t *testing.T) {
	f := start(t, nil)
	f.remember(api.Conversation{Scope: ada, Messages: messages("assistant: Shall I drop the old table?", "user: Yes",
		"user: No, wait, the nightly report of the sales team in Lisbon still reads it, so please keep it until Friday.")})

	for tokens := api.MinRecallTokens; tokens < 100; tokens++ {
		if got := f.lines(api.RecallQuery{Recent: 2, Tokens: tokens}); strings.HasSuffix(got, "Yes\n") {
			t.Fatalf("%d tokens give an answer without its correction:\n%s", tokens, got)
		}
	}
}

// withIDs returns a chat in which "3:text" is a message with a unique id.
func withIDs(texts ...string) []api.Message {
	all := chat(texts...)
	for i := range all {
		id, text, _ := strings.Cut(all[i].Content, ":")
		all[i].ID, all[i].Content = "message-number-0"+id, text
	}
	return all
}

func TestEditsAndBranches(t *testing.T) {
	for _, finder := range []memory.Finder{nil, parrot} {
		f := start(t, finder)
		send := func(session string, texts ...string) []api.PointID {
			return f.learn(api.Conversation{Scope: inSession(session), Messages: withIDs(texts...)}).Messages
		}

		send("s", "1:a", "2:A")
		secret := send("s", "3:secret", "4:B")[:1]
		send("s", "3:secret", "5:C")
		f.want(api.MemoryMessage, "a A secret B C")

		send("branch", "1:a", "2:A", "3:secret", "5:C", "6:d")
		_, err := f.ForgetMemories(t.Context(), "c", api.MemorySelector{IDs: secret})
		testutil.Must(t, err)
		send("branch", "1:a", "2:A", "3:secret", "5:C", "6:d", "7:D")
		f.want(api.MemoryMessage, "a A B C d D")

		for _, text := range []string{"edited", "a", "a", "edited", "edited"} {
			send("s", "1:"+text)
		}
		f.want(api.MemoryMessage, "A B C d D edited")
		if facts := f.list(""); finder != nil && (slices.ContainsFunc(facts, func(m api.Memory) bool { return m.Text == "Fact: a" }) ||
			!slices.ContainsFunc(facts, func(m api.Memory) bool { return m.Text == "Fact: edited" })) {
			t.Errorf("got the facts %+v", facts)
		}
	}
}

func TestPlaceOfAnEdit(t *testing.T) {
	check := func(want string, edits ...[]api.Message) {
		t.Helper()
		f := start(t, nil)
		for _, messages := range append([][]api.Message{withIDs("1:a", "2:A", "3:b", "4:B")}, edits...) {
			f.remember(api.Conversation{Scope: inSession("s"), Messages: messages})
		}
		f.want(api.MemoryMessage, want)
	}
	check("x A b B", withIDs("1:x", "2:A", "3:b", "4:B"))
	check("x X b B", withIDs("1:x", "2:A"), withIDs("1:x", "2:X"))
	check("a A B x", withIDs("1:a", "2:A", "3:x"))
	check("a A x X", withIDs("1:a", "2:A", "3:x"), withIDs("1:a", "2:A", "3:x", "4:X"))
}

// TestMessagesWithIDs sends random windows, histories, retries and edits with few different texts.
func TestMessagesWithIDs(t *testing.T) {
	seed := rand.Uint64()
	random, f := rand.New(rand.NewPCG(seed, 0)), start(t, nil)
	for user := range 40 {
		scope := api.MemoryScope{UserID: fmt.Sprint(user), SessionID: "s"}
		var history, sent []string
		for range 10 {
			at := len(history)
			if at > 0 && random.IntN(2) == 0 {
				at = random.IntN(at) // an edit or a retry
			} else {
				history = append(history, "")
			}
			history[at] = fmt.Sprint(at, ":", []string{"Yes", "No", "Bees?"}[random.IntN(3)])

			messages := withIDs(history...)
			if random.IntN(3) > 0 {
				messages = messages[max(0, at-random.IntN(2)) : at+1]
			}
			f.remember(api.Conversation{Scope: scope, Messages: messages})
			sent = append(sent, fmt.Sprint(history[at], " of ", len(messages)))
		}

		page, err := f.ListMemories(t.Context(), "c", api.MemoryList{Scope: scope, Kind: api.MemoryMessage, Limit: 100, Select: api.Selection{Payload: true}})
		testutil.Must(t, err)
		var got, want []string
		for _, m := range backend.DecodeMemories(page.Memories) {
			got = append(got, m.Role+" "+m.Text)
		}
		for _, m := range withIDs(history...) {
			want = append(want, m.Role+" "+m.Content)
		}

		slices.Sort(got)
		slices.Sort(want)
		if !slices.Equal(got, want) {
			t.Fatalf("seed %d: got %q, want %q after %q", seed, got, want, sent)
		}
	}
}

func TestBranchEditsNothing(t *testing.T) {
	f := start(t, nil)
	f.remember(api.Conversation{Scope: inSession("s"), Messages: withIDs("1:a", "2:A", "3:b")})
	for range 2 {
		f.remember(api.Conversation{Scope: inSession("branch"), Messages: withIDs("1:a", "2:A", "3:secret")})
	}
	f.want(api.MemoryMessage, "a A b secret")

	_, err := f.ForgetMemories(t.Context(), "c", api.MemorySelector{Scope: inSession("branch")})
	testutil.Must(t, err)
	f.want(api.MemoryMessage, "a A b")

	for _, session := range []string{"branch", "s"} {
		f.remember(api.Conversation{Scope: inSession(session), Messages: withIDs("1:a", "2:A", "3:c")})
	}
	f.want(api.MemoryMessage, "a A c c")
}

func TestAnswerToAnEditedQuestion(t *testing.T) {
	f := start(t, nil)
	question := "Hm."
	for i := range 12 { // a stream
		question += fmt.Sprint(" ", i)
		f.remember(api.Conversation{Scope: inSession("1"), Messages: withIDs("1:Hello", "2:"+question)})
	}
	f.remember(api.Conversation{Scope: inSession("1"), Messages: withIDs("1:Hello", "2:"+question+". Do you keep bees?")})
	f.remember(api.Conversation{Scope: inSession("1"), Messages: chat("Yes", "Good.")})
	f.wantLines("Do I keep bees?", "bees?\n  user: Yes\n")

	f.remember(api.Conversation{Scope: inSession("2"), Messages: withIDs("3:Hi", "4:Do you like opera?", "5:Yes")})
	f.remember(api.Conversation{Scope: inSession("2"), Messages: withIDs("3:Hi", "4:Do you like jazz?", "5:No")})
	f.wantLines("Do I like jazz?", "jazz?\n  user: No\n")
}

func TestEachQuestionHasItsAnswer(t *testing.T) {
	f := start(t, nil)
	texts := []string{"Hello"}
	for i := range 100 {
		texts = append(texts, fmt.Sprintf("Do you keep bees in garden %d?", i), []string{"Yes", "No"}[i%2])
	}
	f.remember(api.Conversation{Scope: ada, Messages: chat(texts...)})

	got := f.lines(api.RecallQuery{Text: "Where do I keep bees?", Tokens: 4000})
	if questions, answers := strings.Count(got, "?\n"), strings.Count(got, "?\n  user: "); answers != questions || answers < 50 {
		t.Errorf("got %d questions and %d answers, want at least 50 of both", questions, answers)
	}
}

// TestUnlinkedAnswer has messages as earlier versions have stored them.
func TestUnlinkedAnswer(t *testing.T) {
	f := start(t, nil)
	for i, m := range messages("assistant: Do you keep bees?", "user: No", "assistant: Do you have a dog?", "user: Yes") {
		f.store(api.Memory{ID: new(api.NumberID(uint64(i))), Kind: api.MemoryMessage, Role: m.Role, Text: m.Content, Scope: ada,
			Created: day("2026-01-01") + api.Datetime(i)})
	}
	f.wantLines("Do I keep bees?", "bees?\n  user: No\n")

	_, err := f.ForgetMemories(t.Context(), "c", api.MemorySelector{IDs: []api.PointID{api.NumberID(1), api.NumberID(2)}})
	testutil.Must(t, err)
	if got := f.lines(api.RecallQuery{Text: "Do I keep bees?"}); strings.Contains(got, "Yes") {
		t.Errorf("got %s", got)
	}
}

func TestIDsThatIdentifyNothing(t *testing.T) {
	f := start(t, nil)
	for _, texts := range [][]string{{"a", "A"}, {"b", "B"}} {
		turn := chat(texts...)
		turn[0].ID, turn[1].ID = "1", "the-same-for-all-replies"
		f.remember(api.Conversation{Scope: inSession("s"), Messages: turn})
	}
	f.want(api.MemoryMessage, "a A b B")
}

func TestLateBeginningOfAStreamedReply(t *testing.T) {
	f := start(t, nil)
	for _, reply := range []string{"2:It is", "2:It is full.", "2:It is"} {
		f.remember(api.Conversation{Scope: ada, Messages: withIDs("1:disk", reply)})
	}
	f.want(api.MemoryMessage, "disk It is full.")
}

func TestRegeneratedReply(t *testing.T) {
	f := start(t, nil)
	for _, reply := range []string{"A", "B"} {
		f.remember(api.Conversation{Scope: ada, Messages: chat("Name a city in Peru.", reply)})
	}
	f.want(api.MemoryMessage, "Name a city in Peru. A B")
}

func TestPrivateTextIsLeftOut(t *testing.T) {
	f := start(t, nil)
	f.remember(api.Conversation{Scope: ada, Messages: chat("a<private>x\n<private>y</private>y</private>b<PRIVATE>z")})
	f.remember(api.Conversation{Scope: ada, Messages: chat("<private>all</private>")})
	f.want(api.MemoryMessage, "ab")

	f.remember(api.Conversation{Scope: inSession("s"), Messages: messages("assistant: Do you drink?", "assistant: <private>Are you ill?</private>", "user: Yes")})
	if got := f.lines(api.RecallQuery{Text: "Do I drink?"}); strings.Contains(got, "drink?\n  user") {
		t.Errorf("got %s", got)
	}
}

func TestMemoriesOfACollectionExpire(t *testing.T) {
	f := start(t, nil)
	testutil.Must(t, f.UpdateCollection(t.Context(), "c", api.CollectionUpdate{MemoryTTLSeconds: new(int64(3600))}))
	f.store(api.Memory{ID: new(api.NumberID(1)), Text: "rule", Scope: ada, Pinned: true})
	f.store(api.Memory{ID: new(api.NumberID(1)), Text: "rule", Scope: ada}) // it keeps its pin
	f.remember(api.Conversation{Scope: ada, Messages: chat("hour")})
	f.remember(api.Conversation{Scope: ada, Messages: chat("minute"), TTL: 60_000})

	minutes := func(m api.Memory) int64 { return (m.Expires - int64(m.Created)/1000 + 30_000) / 60_000 }
	if said := f.list(api.MemoryMessage); minutes(said[0]) != 60 || minutes(said[1]) != 1 || f.list("")[0].Expires != 0 {
		t.Errorf("the messages last %d and %d minutes, want 60 and 1, and the rule for good", minutes(said[0]), minutes(said[1]))
	}
}
