package memory

import (
	"slices"
	"strings"

	"github.com/vectord/vectord/api"
)

// A question for an overview has only these words. The lists are English, like the built-in model.
var (
	overviewVerbs = strings.Fields("know remember recall learned learnt told talk talked talking discuss discussed discussing")
	overviewWords = strings.Fields(`what me myself i we you our about of in from the do did have were was can tell so far all already
		still anything everything last time earlier before previous previously recently chat conversation session hi hello please and`)
)

// asksForOverview reports whether a question is about the memory itself and has no topic, such as
// "What do you know about me?". A search for it would find only similar questions.
func asksForOverview(question string) bool {
	words := wordsOf(clip(question, searchedBytesMax))
	hasVerb := false
	for _, word := range words {
		if slices.Contains(overviewVerbs, word) {
			hasVerb = true
		} else if !slices.Contains(overviewWords, word) {
			return false
		}
	}
	return hasVerb && (slices.Contains(words, "what") || slices.Contains(words, "me") || isQuestion(question))
}

// overviewOf selects from the newest memories. The assistant's replies come last, because they are
// long and say little about the user.
func overviewOf(newest []candidate) []candidate {
	var first, replies []candidate
	for _, c := range withoutSmallTalk(newest) {
		switch {
		case c.isMessage() && asksForOverview(c.text):
		case c.isMessage() && c.memory.Role == api.RoleAssistant:
			replies = append(replies, c)
		default:
			first = append(first, c)
		}
	}
	return withoutSources(append(first, replies...))
}
