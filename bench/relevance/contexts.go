package relevance

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/memory"
)

// This file measures whether a context has the messages that answer a question. The chats come from
// LongMemEval (Wu et al., ICLR 2025) and from PrefEval (Zhao et al., ICLR 2025). Each set also asks
// unrelated questions from the other source.

// They need further files, so they are only measured on request.
var contextSets = family{
	names:   "longmem or prefs",
	has:     func(set string) bool { return set == "longmem" || set == "prefs" },
	measure: (*Bench).measureContexts,
}

const (
	questionsPerUser, longmemUsers = 25, 6
	preferencesPerTopic            = 15
	unrelatedQuestions             = 100
)

// chatSet has conversations, and questions about them.
type chatSet struct {
	chats     []chat
	questions []chatQuestion
	unrelated []string
}

type chat struct {
	scope    api.MemoryScope
	time     time.Time
	messages []chatMessage
}

type chatMessage struct {
	Role, Content string
	IsEvidence    bool `json:"has_answer"`
}

// chatQuestion needs the messages with some texts.
type chatQuestion struct {
	scope    api.MemoryScope
	time     time.Time
	text     string
	evidence []string
}

func (b *Bench) measureContexts(ctx context.Context, name string) (row Row, err error) {
	set, err := readChatSet(b.Data, name)
	if err != nil {
		return row, err
	}
	drop, err := b.createForTexts(ctx, name)
	if err != nil {
		return row, err
	}
	defer func() { err = errors.Join(err, drop()) }()

	m := memory.New(b.Engine, memory.Options{})
	texts, err := storeChats(ctx, m, name, set.chats)
	if err != nil {
		return row, err
	}
	recall := func(q chatQuestion, text string) (api.Recalled, error) {
		return m.Recall(ctx, m, name, api.RecallQuery{Text: text, Scope: q.scope, AsOf: api.Datetime(q.time.UnixMicro())})
	}

	found := 0.0
	for _, q := range set.questions {
		recalled, err := recall(q, q.text)
		if err != nil {
			return row, err
		}
		for _, text := range q.evidence {
			if slices.ContainsFunc(recalled.Memories, func(m api.RecalledMemory) bool { return texts[m.ID] == text }) {
				found += 1 / float64(len(q.evidence))
			}
		}
	}

	tokens := 0
	for _, text := range set.unrelated {
		recalled, err := recall(set.questions[len(set.questions)-1], text)
		if err != nil {
			return row, err
		}
		tokens += recalled.Tokens
	}

	return Row{Cases: len(set.questions), Measure: fmt.Sprint("evidence in ", api.DefaultRecallTokens, " tokens"),
		Percent: 100 * found / float64(len(set.questions)), Note: fmt.Sprint(tokens/max(len(set.unrelated), 1), " tokens if unrelated")}, nil
}

// storeChats returns the text of each stored message.
func storeChats(ctx context.Context, m *memory.Manager, collection string, chats []chat) (map[api.PointID]string, error) {
	texts := map[api.PointID]string{}
	for _, c := range chats {
		said := api.Conversation{Scope: c.scope, Created: api.Datetime(c.time.UnixMicro())}
		for _, message := range c.messages {
			said.Messages = append(said.Messages, api.Message{Role: message.Role, Content: strings.TrimSpace(message.Content)})
		}
		r, err := m.Remember(ctx, collection, said, memory.Caller{})
		if err != nil {
			return nil, err
		}
		if len(r.Messages) == 0 {
			continue
		}

		records, err := m.Retrieve(ctx, collection, api.RetrieveRequest{IDs: r.Messages, Select: api.Selection{Payload: true, Include: []string{"text"}}})
		if err != nil {
			return nil, err
		}
		for _, stored := range backend.DecodeMemories(records) {
			texts[*stored.ID] = stored.Text
		}
	}
	return texts, nil
}

// longmemQuestion is a file of LongMemEval, with only the chats that have its evidence.
type longmemQuestion struct {
	ID       string          `json:"question_id"`
	Text     string          `json:"question"`
	Date     string          `json:"question_date"`
	Sessions []string        `json:"haystack_session_ids"`
	Dates    []string        `json:"haystack_dates"`
	Chats    [][]chatMessage `json:"haystack_sessions"`
}

// otherChat is a chat of PrefEval that tells no preference.
type otherChat struct{ Conversation []chatMessage }

func readChatSet(data, name string) (set chatSet, err error) {
	files, _ := filepath.Glob(filepath.Join(data, "longmemeval", "*.json")) // the pattern is valid
	asked := make([]longmemQuestion, len(files))
	for i, file := range files {
		if err := readJSON(file, &asked[i]); err != nil {
			return set, err
		}
	}
	slices.SortFunc(asked, func(a, b longmemQuestion) int { return byHash(a.ID, b.ID) })

	var others []otherChat
	if err := readJSON(filepath.Join(data, "prefeval", "filtered_inter_turns.json"), &others); err != nil {
		return set, err
	}

	if name == "longmem" {
		set, err = longmemSet(asked, others)
	} else {
		set, err = prefsSet(data, asked, others)
	}
	if err == nil && len(set.questions) == 0 {
		err = fmt.Errorf("%s has no questions in longmemeval/ or prefeval/explicit_preference/", data)
	}
	return set, err
}

// byHash mixes texts in the same way each time.
func byHash(a, b string) int {
	x, y := sha256.Sum256([]byte(a)), sha256.Sum256([]byte(b))
	return slices.Compare(x[:], y[:])
}

// longmemSet gives questions of similar dates to one user, so that the chats of the others hide the
// evidence of each. It takes every second question, and leaves the rest to check the result.
func longmemSet(all []longmemQuestion, others []otherChat) (set chatSet, err error) {
	var asked []longmemQuestion
	for i, q := range slices.DeleteFunc(all, func(q longmemQuestion) bool { return strings.HasSuffix(q.ID, "_abs") }) { // no answer
		if i%2 == 0 && len(asked) < questionsPerUser*longmemUsers {
			asked = append(asked, q)
		}
	}
	slices.SortStableFunc(asked, func(a, b longmemQuestion) int { return cmp.Compare(a.Date, b.Date) })

	for i := range asked {
		if err := set.addLongmem(fmt.Sprint(i/questionsPerUser), &asked[i]); err != nil {
			return set, fmt.Errorf("question %s: %w", asked[i].ID, err)
		}
	}

	const promptBytesMin, promptBytesMax = 30, 300
	for _, c := range others {
		for _, m := range c.Conversation {
			if m.Role == api.RoleUser && len(m.Content) > promptBytesMin && len(m.Content) < promptBytesMax {
				set.unrelated = append(set.unrelated, m.Content)
			}
		}
	}
	slices.SortFunc(set.unrelated, byHash)
	set.unrelated = set.unrelated[:min(len(set.unrelated), unrelatedQuestions)]
	return set, nil
}

func (set *chatSet) addLongmem(user string, q *longmemQuestion) error {
	const layout = "2006/01/02 (Mon) 15:04"
	if len(q.Sessions) != len(q.Chats) || len(q.Dates) != len(q.Chats) {
		return errors.New("its lists differ in length")
	}
	last, err := time.Parse(layout, slices.Max(append([]string{q.Date}, q.Dates...)))
	if err != nil {
		return err
	}

	question := chatQuestion{scope: api.MemoryScope{UserID: user}, time: last.Add(time.Minute), text: q.Text}
	for i, messages := range q.Chats {
		began, err := time.Parse(layout, q.Dates[i])
		if err != nil {
			return err
		}
		set.chats = append(set.chats, chat{api.MemoryScope{UserID: user, SessionID: q.Sessions[i]}, began, messages})

		for _, m := range messages {
			if m.IsEvidence {
				question.evidence = append(question.evidence, strings.TrimSpace(m.Content))
			}
		}
	}

	if len(question.evidence) > 0 {
		set.questions = append(set.questions, question)
	}
	return nil
}

// prefsSet stores the other chats once. Each agent adds one preference of each topic, and so counts
// as a user.
func prefsSet(data string, asked []longmemQuestion, others []otherChat) (set chatSet, err error) {
	day := func(n int) time.Time { return time.Date(2026, 1, 1+n, 0, 0, 0, 0, time.UTC) }
	for i, c := range others {
		set.chats = append(set.chats, chat{api.MemoryScope{UserID: "user", SessionID: fmt.Sprint(i)}, day(i), c.Conversation})
	}
	for _, q := range asked[:min(len(asked), unrelatedQuestions)] {
		set.unrelated = append(set.unrelated, q.Text)
	}

	topics, _ := filepath.Glob(filepath.Join(data, "prefeval", "explicit_preference", "*.json")) // the pattern is valid
	for topic, file := range topics {
		var items []struct{ Preference, Question string }
		if err := readJSON(file, &items); err != nil {
			return set, err
		}

		for i := 0; i < min(len(items), 2*preferencesPerTopic); i += 2 {
			scope, preference := api.MemoryScope{UserID: "user", AgentID: fmt.Sprint(i)}, strings.TrimSpace(items[i].Preference)
			set.questions = append(set.questions, chatQuestion{scope, day(40), items[i].Question, []string{preference}})

			scope.SessionID = fmt.Sprint("topic ", topic)
			set.chats = append(set.chats, chat{scope, day(topic).Add(time.Hour),
				[]chatMessage{{Role: api.RoleUser, Content: preference}, {Role: api.RoleAssistant, Content: "Understood, I will keep that in mind."}}})
		}
	}
	return set, nil
}
