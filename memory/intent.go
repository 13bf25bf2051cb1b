package memory

import (
	"regexp"
	"strings"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/text"
)

// This file decides what a question asks for.

type intent int

const (
	wantsTopic    intent = iota // what a search finds
	wantsNewest                 // the newest facts
	wantsOverview               // the newest facts and messages
	wantsNothing                // only the pinned memories
)

// intentOf returns what a query asks for, and with wantsTopic the text to search for.
func intentOf(q *api.RecallQuery) (_ intent, topic string) {
	switch {
	case !text.HasWord(q.Text):
		return wantsNewest, ""
	case q.MinScore == nil && asksForOverview(q.Text):
		return wantsOverview, ""
	}

	topic = q.Text
	if isFollowUp(q.Text) && hasTopic(q.Before) {
		topic = clip(q.Before, searchedBytesMax) + "\n" + q.Text
	}
	asksAboutSelf := isQuestion(topic) && isFirstPerson(topic) && len(termsOf(topic)) > 0 // "What was my idea?"
	if q.MinScore == nil && !hasTopic(topic) && !asksAboutSelf {
		return wantsNothing, ""
	}

	if q.Speaker != "" && isFirstPerson(topic) {
		topic = q.Speaker + ": " + clip(topic, api.MaxDocumentBytes/2)
	}
	return wantsTopic, topic
}

// overviewQuestion matches the words of whole questions, because one more word may be a topic. It
// is English, like the built-in model.
var overviewQuestion = regexp.MustCompile(`^((hi|hello|hey|so|please|can you|tell me|remind me|do you remember) )*(` +
	`who am i|who i am|tell me about (me|myself)|do you (still )?(know|remember) me|` +
	`(what|all|everything) (do |have )?you (already |still )?(know|remember|learned|learnt)( about me)?|` +
	`do you (know|remember) anything( about me)?|` +
	`what (did |have |ve )?i (tell|told) you( about myself)?|` +
	`what (did |have |ve |were )?we (were )?((talk|talked|talking) about|discuss|discussed|discussing|do|(work|working) on)` +
	`)( so far| before| earlier| previously| recently| last( time)?| (in|from) our (last|earlier|previous) (chat|conversation|session)s?)?$`)

// asksForOverview reports whether a question is about the memory itself and has no topic, such as
// "What do you know about me?". A search for it would find only similar questions.
func asksForOverview(question string) bool {
	const questionBytesMax = 200
	return len(question) <= questionBytesMax && overviewQuestion.MatchString(strings.Join(wordsOf(question), " "))
}
