package memory

import (
	"context"
	"fmt"
	"math"
	"regexp"
	"strings"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/text"
)

// label matches what a context writes before the text of a memory.
var label = regexp.MustCompile(`^\s*(- )?\((…, )?(\d{4}-\d\d-\d\d(, )?)+\) ((user|assistant)( "(\\.|[^"])*")?(, since changed)?: )?`)

const noSuchMemory = "none of the user's memories has this text"

// Quoted returns the owner's memories that a quote from a context means: all with this text, or
// else the only one of which it is half, or a long excerpt. So a context needs no ids, each of
// which would cost more tokens than a short memory. If there is no such memory, the error names
// similar ones.
func (m *Manager) Quoted(ctx context.Context, allowed backend.Memories, collection string, owner api.MemoryScope, quote string) ([]api.Memory, error) {
	const excerptBytesMin, namedMax, similarTokens = 60, 3, 50
	quote = label.ReplaceAllString(quote, "")
	if !text.HasWord(quote) {
		return nil, api.Errorf(api.KindUnprocessable, "%s has no words", api.Excerpt(quote))
	}
	if !m.CollectionExists(m.ResolveAlias(collection)) {
		return nil, api.Errorf(api.KindUnprocessable, noSuchMemory)
	}

	r := m.newRecall(allowed, collection, api.RecallQuery{Text: quote, Scope: owner, OwnOnly: true})
	hits, err := r.search(reqctx.Composing(ctx), r.query(quote, hitsMax))
	if err != nil {
		return nil, err
	}

	var equal, containing []api.Memory
	for _, h := range hits {
		if text, want := normalized(h.memory.Text), normalized(quote); text == want {
			equal = append(equal, *h.memory)
		} else if len(want) >= min(len(text)/2, excerptBytesMin) && hasExcerpt(h.memory.Text, quote) {
			containing = append(containing, *h.memory)
		}
	}
	problem := noSuchMemory
	switch {
	case len(equal) > 0:
		return equal, nil
	case len(containing) == 1:
		return containing, nil
	case len(containing) > 1:
		problem = "several memories contain this text"
	}
	hits = newestOfEach(r.relevant(withoutSources(hits)))
	for i, h := range hits[:min(len(hits), namedMax)] {
		if i == 0 {
			problem += ". Quote one of these:"
		}
		problem += fmt.Sprintf("\n- %s", excerptOf(h.text, wordsOf(clip(quote, searchedBytesMax)), similarTokens))
	}
	return nil, api.Errorf(api.KindUnprocessable, "%s", problem)
}

// hasExcerpt reports whether a text has a quote at the beginning of a sentence, or anywhere if the
// quote begins with the mark of a gap. "use pnpm" is no excerpt of "Do not use pnpm".
func hasExcerpt(text, quote string) bool {
	rest, want := normalized(text), normalized(quote)
	if strings.HasPrefix(strings.TrimSpace(quote), "…") {
		return strings.Contains(rest, want)
	}
	for _, sentence := range sentencesOf(text, math.MaxInt) {
		if strings.HasPrefix(rest, want) {
			return true
		}
		rest = rest[len(normalized(sentence))-1:]
	}
	return false
}

// Related returns the ids of some memories and of those that tell the same: their versions, the
// messages from which these came, and the facts that came from them.
func Related(ctx context.Context, allowed backend.Memories, collection string, memories []api.Memory) (ids []api.PointID, err error) {
	for _, m := range memories {
		records, err := allowed.MemoryHistory(ctx, collection, *m.ID)
		if err != nil {
			return nil, err
		}
		for _, version := range backend.DecodeMemories(records) {
			ids = append(append(ids, *version.ID), version.Sources...)
		}
		facts, err := factsFrom(ctx, allowed, collection, m.Scope.UserID, []api.PointID{*m.ID})
		if err != nil {
			return nil, err
		}
		ids = append(ids, facts...)
	}
	return ids, nil
}
