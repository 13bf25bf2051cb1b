package relevance

import (
	"hash/maphash"
	"sync"
	"unicode/utf8"

	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord/internal/text"
)

// A run is a part of a text between spaces. Finding its terms takes about a microsecond, and most
// runs occur again and again. So this file caches the words of runs.
//
// Only runs of ASCII with a letter or a digit are cached. Their terms do not depend on the text
// around them, nor do they change its terms. FuzzRuns checks that.

// runCache has the words of recent runs, by a hash of the run.
type runCache [1 << 17]cachedRun

type cachedRun struct {
	key   uint64
	count uint32
	words [5]Word
}

var (
	runCaches = sync.Pool{New: func() any { return new(runCache) }}
	runSeed   = maphash.MakeSeed() // so that nobody can choose two runs with the same key
)

// appendWords appends the words of s in their order, with duplicates.
func appendWords(dst []Word, s string) []Word {
	cache := runCaches.Get().(*runCache)
	defer runCaches.Put(cache)

	done := 0        // the words of s[:done] have been appended
	pending := false // the runs since then may have words
	for start := 0; start < len(s); {
		end, kind := scanRun(s, start)
		switch kind {
		case otherRun:
			pending = true
		case plainRun:
			if pending {
				dst = appendTerms(dst, s[done:start])
			}
			dst = cache.appendWords(dst, s[start:end])
			done = end
			pending = false
		}
		start = end + 1
	}

	if pending {
		dst = appendTerms(dst, s[done:])
	}
	return dst
}

type runKind int

const (
	emptyRun runKind = iota // ASCII without letters and digits, which has no terms
	plainRun                // other ASCII
	otherRun
)

// scanRun returns where the run ends that begins at start, and its kind.
func scanRun(s string, start int) (end int, kind runKind) {
	for end = start; end < len(s); end++ {
		switch c := s[end]; {
		case c == ' ' || c == '\n':
			return end, kind
		case c >= utf8.RuneSelf:
			kind = otherRun
		case isAlphanumeric(c):
			kind = max(kind, plainRun)
		}
	}
	return end, kind
}

func isAlphanumeric(c byte) bool {
	return ('a' <= c && c <= 'z') || ('A' <= c && c <= 'Z') || ('0' <= c && c <= '9')
}

// withoutPunctuation removes the characters at the ends of a plain run that belong to no word. So
// "door", "door," and "(door)" share their place in the cache.
func withoutPunctuation(run string) string {
	mayBeInWord := func(c byte) bool { return isAlphanumeric(c) || c == '_' }
	for !mayBeInWord(run[0]) {
		run = run[1:]
	}
	for !mayBeInWord(run[len(run)-1]) {
		run = run[:len(run)-1]
	}
	return run
}

// appendWords appends the words of a plain run.
func (c *runCache) appendWords(dst []Word, run string) []Word {
	run = withoutPunctuation(run)
	key := maphash.String(runSeed, run)
	cached := &c[key%uint64(len(c))]
	if cached.key == key {
		return append(dst, cached.words[:cached.count]...)
	}

	before := len(dst)
	dst = appendTerms(dst, run)
	if words := dst[before:]; len(words) <= len(cached.words) {
		cached.key = key
		cached.count = uint32(copy(cached.words[:], words))
	}
	return dst
}

// appendTerms is appendWords without the cache.
func appendTerms(dst []Word, s string) []Word {
	for term := range text.Terms(s) {
		dst = append(dst, Word(xxh3.HashString(term)))
	}
	return dst
}
