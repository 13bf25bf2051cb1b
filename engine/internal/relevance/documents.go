package relevance

import (
	"slices"

	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord/internal/payload"
	"github.com/vectord/vectord/internal/text"
)

// This file reads the payloads of passages, which package documents writes.

// RefusedKey is the payload key with the name of the model that makes no vector of a passage.
const RefusedKey = "refused_by"

// FailedKey is the payload key that is true while a tenant's passage waits because the model has
// failed for it, although it works for other texts.
const FailedKey = "embedding_failed"

// positionOf returns the position of a passage in its document, or 0 for another point.
func positionOf(root payload.Value) uint64 {
	kind, _ := root.Get("kind").Text()
	revision, _ := root.Get("revision").Text()
	position, _ := root.Get("position").Int()
	if string(kind) != "passage" || len(revision) == 0 || position < 1 {
		return 0
	}
	return uint64(position)
}

// TextToEmbed returns the text of a passage, unless the model has refused it. For other points, it
// returns "".
func TextToEmbed(object []byte, model string) string {
	parsed, err := payload.Parse(object)
	if err != nil {
		return ""
	}
	defer parsed.Close()
	if by, refused := parsed.Root.Get(RefusedKey).Text(); refused && string(by) == model || positionOf(parsed.Root) == 0 {
		return ""
	}
	s, _ := parsed.Root.Get("text").Text()
	return string(s)
}

// readPassage sets the turn, the hash and the words of a passage.
func (a *analysis) readPassage(root payload.Value, position uint64, old *entry) {
	revision, _ := root.Get("revision").Text()
	a.turn = Turn{Session: xxh3.Hash(revision) | 1, Order: position, Passage: true}

	name, all := passageTexts(root)
	a.hash = xxh3.HashStringSeed(all, uint64(len(name))) | 1
	if a.hash == old.hash {
		return
	}

	a.words[fieldText] = wordsOf(all)
	a.words[fieldName] = wordsOf(name)
}

// passageTexts returns the name of a passage's document, and all text whose words count.
func passageTexts(root payload.Value) (name, all string) {
	document, _ := root.Get("document").Text()
	heading, _ := root.Get("heading").Text()
	body, _ := root.Get("text").Text()
	return string(document), string(document) + "\n" + string(heading) + "\n" + string(body)
}

// The parameters k and b of BM25. With its usual k of 1.2, a full passage that has each word once
// would get less than half of the meaning, and lose too often against embedded passages.
const (
	repeatsForHalf = 0.5
	lengthShare    = 0.75
)

// Density says how much a passage is about those words of the question that it has, from 0 to 1. As
// in BM25, it grows with their repetitions and falls with the passage's length. It reads the
// passage's payload, because an Index has no counts: only passages without a vector need them.
func (q *Question) Density(object []byte) float64 {
	parsed, err := payload.Parse(object)
	if err != nil {
		return 0
	}
	defer parsed.Close()

	_, all := passageTexts(parsed.Root)
	repeats := make([]int, len(q.Words))
	for _, w := range appendWords(nil, all) {
		if i := slices.Index(q.Words, w); i >= 0 {
			repeats[i]++
		}
	}

	half := repeatsForHalf * (1 - lengthShare + lengthShare*float64(len(all))/text.PassageBytesMax)
	sum, found := 0.0, 0
	for _, n := range repeats {
		if n > 0 {
			sum += float64(n) / (float64(n) + half)
			found++
		}
	}
	return sum / float64(max(found, 1))
}
