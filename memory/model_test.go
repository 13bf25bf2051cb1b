package memory_test

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
)

// utterance is a message as the model of TestContextsTellWhatWasSaid knows it.
type utterance struct {
	api.Message
	day     string
	stored  api.PointID
	gone    bool       // it was deleted or edited
	answers *utterance // the question, if it is a brief answer
}

// world has random chats of one user, alone and in groups.
type world struct {
	*fixture
	seed   uint64
	random *rand.Rand
	scope  api.MemoryScope
	now    time.Time
	chats  [3][]*utterance // as the application has them
	all    []*utterance
}

var (
	topics = strings.Fields("bees opera trains chess sailing pottery")
	// A chat has these speakers. Some names look like roles.
	speakers = [3][]string{{""}, {"Ben", "Cara", "assistant"}, {"Ben", `user: "x"`}}
	// contextLine has the indentation, the days, the role, the quoted name and the text.
	contextLine = regexp.MustCompile(`^(- |  )(?:\(([^)]*)\) )?(user|assistant)(?: ("(?:\\.|[^"\\])*"))?(?:, since changed)?: (.*)$`)
)

func pick[T any](w *world, all []T) T { return all[w.random.IntN(len(all))] }

// TestContextsTellWhatWasSaid checks each line of each context against what was said.
func TestContextsTellWhatWasSaid(t *testing.T) {
	seed := rand.Uint64()
	f, answers := start(t, nil), 0
	for user := range 6 {
		w := &world{fixture: f, seed: seed, random: rand.New(rand.NewPCG(seed, uint64(user))),
			scope: api.MemoryScope{UserID: fmt.Sprint(user)}, now: time.Date(2025, 1, 1, 0, 0, 0, 0, time.UTC)}

		for range 50 {
			w.now = w.now.Add(time.Duration(1+w.random.IntN(12)) * time.Hour)
			pick(w, []func(int){w.tell, w.tell, w.ask, w.ask, w.ask, w.edit, w.forget})(w.random.IntN(len(w.chats)))

			q := api.RecallQuery{Text: "What about " + pick(w, topics) + "?", Scope: w.scope, Tokens: pick(w, []int{60, 150, 1000})}
			text := w.recall(q).Text
			if problem := w.check(text); problem != "" {
				t.Fatalf("seed %d, user %d: %s in:\n%s", seed, user, problem, text)
			}
			answers += strings.Count(text, "\n  ")
		}
	}
	if answers == 0 {
		t.Errorf("seed %d: no context had an answer", seed)
	}
}

// send stores an utterance, alone or with its history.
func (w *world) send(chat int, u *utterance) {
	history := w.chats[chat][:slices.Index(w.chats[chat], u)+1]
	if w.random.IntN(2) == 0 {
		history = history[len(history)-1:]
	}

	c := api.Conversation{Scope: w.scope, Created: api.Datetime(w.now.UnixMicro())}
	c.Scope.SessionID, w.now = fmt.Sprint(chat), w.now.Add(2*time.Second)
	for _, u := range history {
		c.Messages = append(c.Messages, u.Message)
	}
	ids := w.remember(c).Messages
	if len(ids) != 1 {
		w.t.Fatalf("seed %d: %q has stored %d messages, want 1", w.seed, u.Content, len(ids))
	}
	u.stored = ids[0]
	u.day = cmp.Or(u.day, time.UnixMicro(int64(c.Created)).UTC().Format(time.DateOnly)) // an edit keeps its day
}

func (w *world) say(chat int, role, name, text string, answers *utterance) *utterance {
	u := &utterance{Message: api.Message{ID: fmt.Sprint("m", len(w.all)), Role: role, Name: name, Content: text}, answers: answers}
	u.Item = u.ID
	w.chats[chat], w.all = append(w.chats[chat], u), append(w.all, u)
	w.send(chat, u)
	return u
}

func (w *world) statement() string {
	return fmt.Sprintf("I have %s %s for %d years, as I have told all my friends.", pick(w, []string{"loved", "hated"}), pick(w, topics), w.random.IntN(3))
}

func (w *world) tell(chat int) {
	w.say(chat, api.RoleUser, pick(w, speakers[chat]), w.statement(), nil)
}

func (w *world) ask(chat int) {
	question := w.say(chat, api.RoleAssistant, "", "Do you like "+pick(w, topics)+"?", nil)
	for _, name := range speakers[chat][:1+w.random.IntN(len(speakers[chat]))] {
		w.say(chat, api.RoleUser, name, pick(w, []string{"Yes", "No", "Yes, always."}), question)
	}
}

// edit changes the last message of a chat, as its writer does.
func (w *world) edit(chat int) {
	if len(w.chats[chat]) == 0 {
		return
	}
	last := &w.chats[chat][len(w.chats[chat])-1]
	if (*last).gone {
		return
	}

	edited := **last
	edited.Content = fmt.Sprint("No, not since ", len(w.all), ".")
	if edited.answers == nil {
		edited.Content = fmt.Sprint(w.statement(), " Really ", len(w.all))
	}
	(*last).gone, *last, w.all = true, &edited, append(w.all, &edited)
	w.send(chat, &edited)
}

func (w *world) forget(chat int) {
	if len(w.chats[chat]) < 2 { // nothing remains of a chat without messages
		return
	}
	if u := pick(w, w.chats[chat][1:]); !u.gone {
		_, err := w.ForgetMemories(w.t.Context(), "c", api.MemorySelector{IDs: []api.PointID{u.stored}})
		testutil.Must(w.t, err)
		u.gone = true
	}
}

// check returns the first fault of a context, or "".
func (w *world) check(context string) (problem string) {
	var question, askedOn string
	for line := range strings.Lines(context) {
		if line[0] != '-' && line[0] != ' ' {
			continue
		}
		parts := contextLine.FindStringSubmatch(strings.TrimSuffix(line, "\n"))
		if parts == nil {
			return fmt.Sprintf("%q has no known form", line)
		}

		isAnswer, days, role, text := parts[1] == "  ", parts[2], parts[3], parts[5]
		name, _ := strconv.Unquote(parts[4])
		if !isAnswer {
			question, askedOn = text, days
		} else if days == "" {
			days = askedOn
		}

		for day := range strings.SplitSeq(strings.TrimPrefix(days, "…, "), ", ") {
			wasSaid := func(u *utterance) bool {
				inPlace := u.answers == nil && !isAnswer || u.answers != nil && isAnswer && !u.answers.gone && u.answers.Content == question
				return !u.gone && u.Role == role && u.Name == name && u.day == day && isExcerpt(text, u.Content) && inPlace
			}
			if !slices.ContainsFunc(w.all, wasSaid) {
				return fmt.Sprintf("nobody has said %q on %s", line, day)
			}
		}
	}
	return ""
}

func isExcerpt(shown, said string) bool {
	return shown == said || strings.Contains(shown, "…") && strings.Contains(said, strings.Trim(shown, "… "))
}
