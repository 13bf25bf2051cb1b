package memory

import (
	"cmp"
	"slices"
	"strings"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/text"
)

// This file decides which hits are worth their tokens; see recall.go. Its thresholds hold for any
// model, because the part "meaning" is on the same scale for all.

const (
	// A question concerns the memories if a hit has topicMeaningMin, or topicMatchMin for its words
	// and its date. Some of thousands of messages always reach the thresholds of a line by chance.
	topicMeaningMin, topicMatchMin = 0.25, 0.45
	// A message needs lineMeaningMin and a reply replyMeaningMin, or else lineFitMin for meaning,
	// words and date together. A fact with lineMeaningMin needs no topic: it is short, and "Is
	// allergic to peanuts" has only 0.18 for "What must she not eat?".
	lineMeaningMin, replyMeaningMin, lineFitMin = 0.15, 0.3, 0.4
	// Facts and passages need only scoreMin. Unrelated texts score about 0.05.
	scoreMin = 0.1
	// A model may have no meaning for a script. Then foreignWordsMin for words and date suffices.
	foreignWordsMin = 0.15
	// Each hit also needs scoreShareMin of the best score, or meaningShareMin of the best meaning. The
	// second keeps "I moved to Oslo" beside "I live in Berlin", which shares a word with "Where do I
	// live?".
	scoreShareMin, meaningShareMin = 0.25, 2.0 / 3
)

// selectFrom leaves the hits that deserve a line, the best first.
func (r *recall) selectFrom(f *findings) {
	f.recent = slices.DeleteFunc(f.recent, func(c *candidate) bool { return lacksQuestion(c) || isThanks(c) })
	f.hits = slices.DeleteFunc(f.hits, lacksQuestion)
	if r.q.MinScore == nil {
		f.hits = slices.DeleteFunc(f.hits, isSmallTalk)
	}
	for _, c := range f.hits {
		if c.answers() {
			c.inherit(c.question)
		}
	}
	f.hits = withoutSources(f.hits)

	if r.intent == wantsTopic {
		f.hits = r.relevant(f.hits)
		sortByScore(f.hits)
	}
	for _, c := range slices.Concat(f.pinned, f.recent, f.hits) {
		if c.question != nil {
			c.question.showsEnd = true
		}
	}
	f.pinned, f.hits = newestOfEach(f.pinned), newestOfEach(f.hits)

	rank := func(c *candidate) uint { return uint(indexOf(f.hits, c.memory)) } // without a hit, it comes last
	slices.SortStableFunc(f.pinned, func(a, b *candidate) int { return cmp.Compare(rank(a), rank(b)) })
}

// lacksQuestion reports whether a candidate is a "Yes" without what it answers.
func lacksQuestion(c *candidate) bool {
	return c.isMessage() && c.question == nil && isBare(c.memory.Text)
}

// isThanks reports whether a message only acknowledges the one before.
func isThanks(c *candidate) bool {
	return !hasTopic(c.text) && !yesOrNo.MatchString(c.text) && !c.answers()
}

// answers reports whether a candidate follows a real question or makes a choice, and does not just
// follow any message.
func (c *candidate) answers() bool {
	return c.question != nil && (text.Asks(c.question.memory.Text) || choice.MatchString(c.text))
}

// fit is the part of its score that a hit has for its own text.
func (c *candidate) fit() float64 { return c.parts.Meaning + c.parts.Words + c.parts.Date }

// isSmallTalk reports whether a hit is a remark such as "Good to know!". These resemble every short
// question.
func isSmallTalk(c *candidate) bool {
	isRemark := c.isMessage() && isBrief(c.memory.Text) && (c.isReply() || isBare(c.text) || len(wordsOf(c.text)) == 1)
	return isRemark && !c.answers() && c.fit() < lineFitMin
}

// relevant returns the hits that fit the question well enough.
func (r *recall) relevant(hits []*candidate) []*candidate {
	if r.q.MinScore != nil {
		return slices.DeleteFunc(hits, func(c *candidate) bool { return c.score < *r.q.MinScore })
	}

	isForeign, asked := text.Script(r.topic) != text.Latin, topicTerms(r.q.Text).without(speechTerms)
	wordsDecide := func(c *candidate) bool {
		asksOnlyForSpeaker := c.parts.Speaker > 0 && len(asked.without(termsOf(c.memory.Speaker))) == 0
		return asksOnlyForSpeaker || isForeign && c.parts.Words+c.parts.Date >= foreignWordsMin
	}

	onTopic := slices.ContainsFunc(hits, func(c *candidate) bool { return c.hasTopic() || wordsDecide(c) })
	hits = slices.DeleteFunc(hits, func(c *candidate) bool {
		if c.document != nil {
			return c.score < scoreMin
		}
		isCloseFact := !c.isMessage() && c.parts.Meaning >= lineMeaningMin
		return !isCloseFact && !wordsDecide(c) && !(onTopic && c.deservesLine())
	})

	var bestScore, bestMeaning float64
	for _, c := range hits {
		bestScore, bestMeaning = max(bestScore, c.score), max(bestMeaning, c.parts.Meaning)
	}
	return slices.DeleteFunc(hits, func(c *candidate) bool {
		return c.score < scoreShareMin*bestScore && c.parts.Meaning <= meaningShareMin*bestMeaning
	})
}

// hasTopic reports whether a hit shows that the question concerns the memories.
func (c *candidate) hasTopic() bool {
	return c.parts.Meaning >= topicMeaningMin || c.parts.Words+c.parts.Date >= topicMatchMin
}

func (c *candidate) deservesLine() bool {
	switch {
	case c.fit() >= lineFitMin:
		return true
	case c.parts.Reply < 0:
		return c.parts.Meaning >= replyMeaningMin
	case c.isMessage():
		return c.parts.Meaning >= lineMeaningMin
	}
	return c.score >= scoreMin
}

// withoutSources lets facts stand in for the messages that they came from, if they tell all of it.
func withoutSources(hits []*candidate) []*candidate {
	factsOf := map[api.PointID][]*candidate{}
	for _, c := range hits {
		if c.memory == nil || c.isMessage() {
			continue
		}
		for _, id := range c.memory.Sources {
			factsOf[id] = append(factsOf[id], c)
		}
	}

	return slices.DeleteFunc(hits, func(c *candidate) bool {
		if !c.isMessage() || !covers(factsOf[*c.memory.ID], c) {
			return false
		}
		for _, fact := range factsOf[*c.memory.ID] {
			fact.inherit(c)
		}
		return true
	})
}

// covers reports whether facts have all that a message says, and who has said it. A model may have
// missed a word, a negation or a condition.
func covers(facts []*candidate, message *candidate) bool {
	if len(facts) == 0 || message.isReply() || message.question != nil || message.outdated {
		return false
	}

	var told strings.Builder
	for _, fact := range facts {
		told.WriteString(fact.text + "\n")
	}
	said := message.memory.Speaker + "\n" + message.memory.Text
	return len(termsOf(said).without(termsOf(told.String()))) == 0 && keepsQualifiers(told.String(), message.memory.Text)
}

// newestOfEach leaves one hit for each statement of each speaker, at the place of the best. It is
// the newest one, because a statement that was made again has overruled those in between.
func newestOfEach(hits []*candidate) (kept []*candidate) {
	places := map[string]int{}
	for _, c := range hits {
		key := c.key()
		at, seen := places[key]
		if !seen {
			places[key], kept = len(kept), append(kept, c)
			continue
		}
		if c.memory == nil {
			continue
		}

		older := c
		if c.memory.Created > kept[at].memory.Created {
			c.score, c.again = kept[at].score, kept[at].again
			kept[at], older = c, kept[at]
		}
		kept[at].again = append(kept[at].again, older.memory.Created)
	}
	return kept
}

// key is equal for candidates whose lines would tell the same. A message that depends on another
// one is only equal to itself.
func (c *candidate) key() string {
	var who string
	switch {
	case c.document != nil:
		who = "document"
	case !c.isMessage():
		who = "fact"
	case c.question != nil || c.showsEnd && text.Asks(c.memory.Text):
		return shortHash(c.memory.ID, c.outdated)
	default:
		return shortHash(c.memory.Role, c.memory.Speaker, normalized(clip(c.memory.Text, searchedBytesMax)), c.outdated)
	}
	return shortHash(who, normalized(clip(c.text, searchedBytesMax)))
}

// knownKey is the key for api.Recalled. It differs for each memory, because a statement that is
// made again may undo a change that the reader has seen.
func (c *candidate) knownKey() string {
	if c.memory == nil {
		return c.key()
	}
	return shortHash(c.key(), c.memory.ID)
}

// shortHash returns 16 characters.
func shortHash(parts ...any) string {
	id := hashID(parts...).String()
	return id[:8] + id[len(id)-8:]
}
