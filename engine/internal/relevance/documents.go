package relevance

import (
	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord/internal/payload"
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

	name, _ := root.Get("document").Text()
	heading, _ := root.Get("heading").Text()
	text, _ := root.Get("text").Text()
	all := string(name) + "\n" + string(heading) + "\n" + string(text)
	a.hash = xxh3.HashStringSeed(all, uint64(len(name))) | 1
	if a.hash == old.hash {
		return
	}

	a.words[fieldText] = wordsOf(all)
	a.words[fieldName] = wordsOf(string(name))
}
