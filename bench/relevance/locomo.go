package relevance

import (
	"encoding/json"
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// conversation is one sample of LoCoMo (Maharana et al., "Evaluating Very Long-Term Conversational
// Memory of LLM Agents", ACL 2024). The facts of a note are the names of turns, such as D1:3.
type conversation struct {
	Sessions map[string]json.RawMessage `json:"conversation"` // session_N and session_N_date_time
	// Facts has session_N_observation. For each speaker, that has pairs of a text and its turns.
	Facts     map[string]map[string][][2]json.RawMessage `json:"observation"`
	Questions []struct {
		Text     string          `json:"question"`
		Evidence json.RawMessage `json:"evidence"`
		Category int             `json:"category"`
	} `json:"qa"`
}

// unanswerable is the category of the questions whose answer is not in the conversation.
const unanswerable = 5

// readLoCoMo returns the users of a set, and how many hits count.
func readLoCoMo(dir, set string) (users []user, hits int, err error) {
	path := filepath.Join(dir, "locomo10.json")
	var all []conversation
	if err := readJSON(path, &all); err != nil {
		return nil, 0, err
	}
	for _, c := range all {
		var u user
		for n := 1; c.Sessions[fmt.Sprint("session_", n)] != nil; n++ {
			notes, err := c.notes(fmt.Sprint("session_", n), set)
			if err != nil {
				return nil, 0, fmt.Errorf("%s: session %d: %w", path, n, err)
			}
			u.memories = append(u.memories, notes...)
		}
		for _, q := range c.Questions {
			needs := slices.DeleteFunc(turnsIn(q.Evidence), func(turn string) bool {
				return !slices.ContainsFunc(u.memories, func(n note) bool { return slices.Contains(n.holds, turn) })
			})
			if q.Category != unanswerable && len(needs) > 0 {
				u.questions = append(u.questions, question{q.Text, needs})
			}
		}
		users = append(users, u)
	}
	if set == "locomo-long" {
		return users, 3, nil
	}
	return users, 10, nil
}

// notes returns the memories of a session: its turns, its facts, or one long text.
func (c *conversation) notes(session, set string) (notes []note, err error) {
	var date string
	var turns []struct {
		Speaker string `json:"speaker"`
		Name    string `json:"dia_id"`
		Text    string `json:"text"`
		Picture string `json:"blip_caption"`
	}
	if err := json.Unmarshal(c.Sessions[session], &turns); err != nil {
		return nil, err
	}
	if err := json.Unmarshal(c.Sessions[session+"_date_time"], &date); err != nil {
		return nil, err
	}
	start, err := time.Parse("3:04 pm on 2 January, 2006", date)
	if err != nil {
		return nil, err
	}
	add := func(text string, holds ...string) {
		notes = append(notes, note{text, session, start.Add(time.Duration(len(notes)) * time.Second), holds})
	}
	if set == "locomo-facts" {
		bySpeaker := c.Facts[session+"_observation"]
		for _, speaker := range slices.Sorted(maps.Keys(bySpeaker)) {
			for _, fact := range bySpeaker[speaker] {
				var text string
				if err := json.Unmarshal(fact[0], &text); err != nil {
					return nil, err
				}
				add(text, turnsIn(fact[1])...)
			}
		}
		return notes, nil
	}
	var texts, names []string
	for _, t := range turns {
		if t.Picture != "" {
			t.Text += " [shares " + t.Picture + "]"
		}
		texts, names = append(texts, t.Speaker+": "+t.Text), append(names, t.Name)
	}
	if set == "locomo-long" {
		add(strings.Join(texts, "\n"), names...)
		return notes, nil
	}
	for i := range texts {
		add(texts[i], names[i])
	}
	return notes, nil
}

var turnRange = regexp.MustCompile(`D(\d+):(\d{1,3})(?: *- *D\d+:(\d{1,3}))?`)

// turnsIn returns the different turns that a JSON value names. The file has single names, lists in
// various punctuation, and ranges such as D1:3-D1:5.
func turnsIn(value []byte) (turns []string) {
	for _, m := range turnRange.FindAllStringSubmatch(string(value), -1) {
		first, _ := strconv.Atoi(m[2])
		last, _ := strconv.Atoi(m[3]) // 0 without a range
		for n := first; n <= max(first, last); n++ {
			turns = append(turns, fmt.Sprintf("D%s:%d", m[1], n))
		}
	}
	slices.Sort(turns)
	return slices.Compact(turns)
}
