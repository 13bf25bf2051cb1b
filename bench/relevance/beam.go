package relevance

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"
)

// readBEAM returns a user for each chat in the folder beam, and how many hits count. BEAM has long
// chats with an assistant (Tavakoli et al., "Beyond a Million Tokens", 2025). The facts of a note
// are the numbers of messages.
func readBEAM(dir string) (users []user, hits int, err error) {
	chats, _ := filepath.Glob(filepath.Join(dir, "beam", "*", "chat.json")) // the pattern is valid
	if len(chats) == 0 {
		return nil, 0, fmt.Errorf("%s has no chats such as beam/1/chat.json", dir)
	}
	for _, path := range chats {
		var u user
		if u.memories, err = readChat(path); err == nil {
			u.questions, err = readProbes(filepath.Join(filepath.Dir(path), "probing_questions", "probing_questions.json"), u.memories)
		}
		if err != nil {
			return nil, 0, err
		}
		users = append(users, u)
	}
	return users, 10, nil
}

func readChat(path string) (notes []note, err error) {
	type message struct {
		ID      int    `json:"id"`
		Role    string `json:"role"`
		Content string `json:"content"`
		Day     string `json:"time_anchor"`
	}
	var sessions []struct {
		Turns [][]message `json:"turns"`
	}
	if err := readJSON(path, &sessions); err != nil {
		return nil, err
	}
	for n, session := range sessions {
		messages, day := slices.Concat(session.Turns...), ""
		for _, m := range messages {
			day = cmp.Or(day, m.Day)
		}
		start, err := time.Parse("January-2-2006", day)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
		for i, m := range messages {
			text, _, _ := strings.Cut(m.Content, "->->") // marks of the generator follow
			notes = append(notes, note{m.Role + ": " + strings.TrimSpace(text), fmt.Sprint(n),
				start.Add(9*time.Hour + time.Duration(i)*time.Minute), []string{fmt.Sprint(m.ID)}})
		}
	}
	return notes, nil
}

var numbers = regexp.MustCompile(`[\[,:]\s*(\d+)`)

// readProbes returns the questions whose evidence is among the notes.
func readProbes(path string, notes []note) (questions []question, err error) {
	var byAbility map[string][]struct {
		Text     string          `json:"question"`
		Evidence json.RawMessage `json:"source_chat_ids"` // numbers in lists and objects of any depth
	}
	if err := readJSON(path, &byAbility); err != nil {
		return nil, err
	}
	for _, ability := range slices.Sorted(maps.Keys(byAbility)) {
		for _, q := range byAbility[ability] {
			var needs []string
			for _, match := range numbers.FindAllStringSubmatch(string(q.Evidence), -1) {
				if id := match[1]; !slices.Contains(needs, id) && slices.ContainsFunc(notes, func(n note) bool { return n.holds[0] == id }) {
					needs = append(needs, id)
				}
			}
			if len(needs) > 0 {
				questions = append(questions, question{q.Text, needs})
			}
		}
	}
	return questions, nil
}

func readJSON(path string, v any) error {
	content, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(content, v); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	return nil
}
