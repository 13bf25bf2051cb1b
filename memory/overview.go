package memory

import (
	"regexp"
	"strings"

	"github.com/vectord/vectord/api"
)

// overviewQuestion matches the words of whole questions, because one more word may be a topic. It
// is English, like the built-in model.
var overviewQuestion = regexp.MustCompile(`^((hi|hello|hey|so|please|can you|tell me|remind me|do you remember) )*(` +
	`who am i|who i am|tell me about (me|myself)|do you (still )?(know|remember) me|` +
	`(what|all|everything) (do |have )?you (already |still )?(know|remember|learned|learnt)( about me)?|` +
	`do you (know|remember) anything( about me)?|` +
	`what (did |have |ve )?i (tell|told) you( about myself)?|` +
	`what (did |have |ve |were )?we (were )?((talk|talked|talking) about|discuss|discussed|discussing)` +
	`)( so far| before| earlier| previously| recently| last( time)?| (in|from) our (last|earlier|previous) (chat|conversation|session)s?)?$`)

// asksForOverview reports whether a question is about the memory itself and has no topic, such as
// "What do you know about me?". A search for it would find only similar questions.
func asksForOverview(question string) bool {
	const questionBytesMax = 200
	return len(question) <= questionBytesMax && overviewQuestion.MatchString(strings.Join(wordsOf(question), " "))
}

// overviewOf takes the newest facts and messages by turns, so that neither crowds the other out.
// The assistant's replies come last, because they are long and say little about the user.
func overviewOf(facts, messages []candidate) []candidate {
	var all, replies []candidate
	for _, c := range withoutSmallTalk(messages) {
		switch {
		case asksForOverview(c.text):
		case c.memory.Role == api.RoleAssistant:
			replies = append(replies, c)
		case len(facts) > 0:
			all, facts = append(all, facts[0], c), facts[1:]
		default:
			all = append(all, c)
		}
	}
	return withoutSources(append(append(all, facts...), replies...))
}
