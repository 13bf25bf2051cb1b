package memory

import (
	"cmp"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/text"
)

// This file decides which hits are worth their tokens.

const (
	// By default, a hit needs scoreMin. Unrelated texts score about 0.05, and some of the many
	// messages score more by chance.
	scoreMin, messageScoreMin = 0.1, 0.15
	// It also needs scoreShareMin of the best score, or meaningShareMin of the best meaning. The
	// second keeps "I moved to Oslo" beside "I live in Berlin", which shares a word with "Where do I
	// live?".
	scoreShareMin, meaningShareMin = 1.0 / 3, 2.0 / 3
	// A reply of at most briefTokensMax, such as "Good to know!", resembles every short question. It
	// needs briefScoreMin for its own meaning and words, unless it answers a question.
	briefTokensMax, briefScoreMin = 10, 0.4
)

// relevant returns the hits that score high enough, the best first.
func relevant(hits []candidate, q *api.RecallQuery) []candidate {
	if !text.HasWord(q.Text) {
		return hits
	}
	if q.MinScore == nil {
		hits = withoutSmallTalk(hits)
	}
	hits = withoutSources(hits)
	slices.SortStableFunc(hits, func(a, b candidate) int { return cmp.Compare(b.score, a.score) })
	if q.MinScore != nil {
		return slices.DeleteFunc(hits, func(h candidate) bool { return h.score < *q.MinScore })
	}
	var best candidate
	for _, h := range hits {
		best.score, best.parts.Meaning = max(best.score, h.score), max(best.parts.Meaning, h.parts.Meaning)
	}
	return slices.DeleteFunc(hits, func(h candidate) bool {
		return h.score < scoreMin || h.isMessage() && h.score < messageScoreMin ||
			h.score < scoreShareMin*best.score && h.parts.Meaning <= meaningShareMin*best.parts.Meaning
	})
}

// withoutSmallTalk drops brief replies and single words that have little to do with the question.
func withoutSmallTalk(hits []candidate) []candidate {
	fits := func(h *candidate) bool { return h.parts.Meaning+h.parts.Words >= briefScoreMin }
	answers := func(reply *api.Memory) bool {
		var before *candidate
		for i, h := range hits {
			if h.isMessage() && h.memory.Scope == reply.Scope && h.memory.Created < reply.Created &&
				(before == nil || h.memory.Created > before.memory.Created) {
				before = &hits[i]
			}
		}
		return before != nil && before.memory.Role != reply.Role && isQuestion(before.memory.Text) && fits(before)
	}
	var kept []candidate
	for _, h := range hits {
		isBrief := h.isMessage() && tokensIn(h.text) <= briefTokensMax && (h.memory.Role == api.RoleAssistant || len(wordsOf(h.text)) == 1)
		if !isBrief || fits(&h) || answers(h.memory) {
			kept = append(kept, h)
		}
	}
	return kept
}

// withoutSources lets facts stand in for the message that they came from, with its score if that is
// better. The message stays if it has a word that they lack, because the model may have missed
// something.
func withoutSources(hits []candidate) []candidate {
	facts := map[api.PointID][]*candidate{}
	for i := range hits {
		for j := 0; hits[i].memory != nil && j < len(hits[i].memory.Sources); j++ {
			id := hits[i].memory.Sources[j]
			facts[id] = append(facts[id], &hits[i])
		}
	}
	covered := map[*api.Memory]bool{}
	for _, h := range hits {
		if h.isMessage() && coverMessage(facts[*h.memory.ID], h.memory.Text) {
			covered[h.memory] = true
			for _, fact := range facts[*h.memory.ID] {
				fact.score, fact.parts.Meaning = max(fact.score, h.score), max(fact.parts.Meaning, h.parts.Meaning)
			}
		}
	}
	return slices.DeleteFunc(hits, func(h candidate) bool { return covered[h.memory] })
}

// coverMessage reports whether there are facts, and they have all words of a message except stop
// words.
func coverMessage(facts []*candidate, message string) bool {
	var told []string
	for _, fact := range facts {
		told = slices.AppendSeq(told, text.Terms(fact.text))
	}
	return len(told) > 0 && !slices.ContainsFunc(slices.Collect(text.Terms(message)), func(word string) bool { return !slices.Contains(told, word) })
}

// newestOfEach leaves one hit for each text, at the place of the best. It is the newest one,
// because a statement that was made again has overruled those in between.
func newestOfEach(hits []candidate) (kept []candidate) {
	places := map[string]int{}
	for _, h := range hits {
		key := normalized(clip(h.text, searchedBytesMax))
		at, ok := places[key]
		if !ok {
			places[key], kept = len(kept), append(kept, h)
		} else if old := &kept[at]; h.memory != nil && old.memory != nil {
			if h.memory.Created > old.memory.Created {
				h.score, h.again = old.score, old.again
				h, *old = *old, h
			}
			old.again = append(old.again, h.memory.Created)
		}
	}
	return kept
}

// rankOf returns the position of a memory among the hits, or their number.
func rankOf(hits []candidate, m *api.Memory) int {
	if at := slices.IndexFunc(hits, func(h candidate) bool { return h.memory != nil && *h.memory.ID == *m.ID }); at >= 0 {
		return at
	}
	return len(hits)
}
