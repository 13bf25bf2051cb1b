package passages

import (
	"slices"
	"strings"

	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord/internal/text"
)

// If each passage simply began where the one before it ends, one new sentence could move all later
// boundaries, and the model would have to embed the rest of the document again. So a long section
// is first cut at anchors. Each place where a passage could begin gets a rank that depends only on
// the text at that place, and an anchor is a place with a better rank than all others near it.
// Bjørner, Blass and Gurevich describe this in "Content-dependent chunking for differential
// compression, the local maximum approach" (2010).

const (
	// anchorDistance is the least number of bytes between two anchors.
	anchorDistance = 2 * text.PassageBytesMax
	// rankedBytes is how much of the text after a place decides its rank.
	rankedBytes = 64
)

// The kinds of places, the best first. In source code, a paragraph that is not indented usually
// begins a definition or its comment.
const (
	beforeParagraph uint64 = iota
	beforeIndentedParagraph
	beforeSentence
	beforeLine
)

// place is an offset at which a passage could begin.
type place struct {
	offset int
	rank   uint64 // the kind in the highest byte, then a hash; lower is better
}

// pieces cuts a section at its anchors.
func pieces(section string, code bool) (all []string) {
	if len(section) <= anchorDistance {
		return []string{section}
	}

	// A section may have millions of places, so only those near the undecided ones are kept.
	var places []place
	start, decided := 0, 0
	decideBefore := func(offset int) {
		for ; decided < len(places) && places[decided].offset < offset; decided++ {
			p := places[decided]
			inside := p.offset >= text.PassageBytesMax/2 && len(section)-p.offset >= text.PassageBytesMax/2
			if inside && bestAround(places, decided) {
				all, start = append(all, section[start:p.offset]), p.offset
			}
		}
	}
	eachPlace(section, code, func(p place) {
		decideBefore(p.offset - anchorDistance)
		if decided > 2*anchorDistance { // there is at most one place for each byte
			places, decided = slices.Delete(places, 0, anchorDistance), decided-anchorDistance
		}
		places = append(places, p)
	})
	decideBefore(len(section))
	return append(all, section[start:])
}

// eachPlace calls fn for the places of a text, in their order.
func eachPlace(s string, code bool, fn func(place)) {
	add := func(offset int, kind uint64) {
		fn(place{offset, kind<<56 | xxh3.HashString(s[offset:min(offset+rankedBytes, len(s))])>>8})
	}
	offset, afterEmpty := 0, false
	for line := range strings.Lines(s) {
		empty := strings.TrimSpace(line) == ""
		switch {
		case empty:
		case !afterEmpty:
			add(offset, beforeLine)
		case line[0] == ' ' || line[0] == '\t':
			add(offset, beforeIndentedParagraph)
		default:
			add(offset, beforeParagraph)
		}
		for at := 0; !code; {
			sentence, _, more := strings.Cut(line[at:], ". ")
			if !more {
				break
			}
			at += len(sentence) + len(". ")
			add(offset+at, beforeSentence)
		}
		offset, afterEmpty = offset+len(line), empty
	}
}

// bestAround reports whether a place has a better rank than all others within anchorDistance.
func bestAround(places []place, i int) bool {
	p := places[i]
	for step, near := 1, true; near; step++ {
		near = false
		for _, j := range [2]int{i - step, i + step} {
			if j < 0 || j >= len(places) || max(places[j].offset-p.offset, p.offset-places[j].offset) > anchorDistance {
				continue
			}
			near = true
			if places[j].rank <= p.rank {
				return false
			}
		}
	}
	return true
}
