package text

import (
	"regexp"
	"sort"
	"strings"
	"unicode"
	"unicode/utf8"
)

// PassageBytesMax is the length of the longest passage, about 256 tokens of English. Some models
// read far more, but one vector blurs the details of a longer text.
const PassageBytesMax = 1200

// passageEnds are the places where a passage may end, the best kind first.
var passageEnds = [][]string{{"\n\n", "\n\r\n"}, {"\n"}, {". ", "! ", "? ", "。", "！", "？", "।"}, {"; ", ", ", "，", "、"}, {" ", "\t"}}

// Split cuts s into passages, and returns the byte offset at which each one ends. The passages
// follow each other without gaps, so the last offset is len(s). If possible, a passage ends with a
// paragraph, a line, a sentence or at least a word.
//
// The function fits reports whether a model reads all tokens of a passage; nil: it always does.
// Each passage fits, unless it is a single character.
func Split(s string, fits func(passage string) bool) (ends []int) {
	for start := 0; start < len(s); {
		start += firstPassage(s[start:], fits)
		ends = append(ends, start)
	}
	return ends
}

// firstPassage returns the length of the first passage of s, which is not empty.
func firstPassage(s string, fits func(string) bool) int {
	whole := func(n int) string { // the first n bytes, without a part of a character
		for back := 1; n > 0 && n < len(s) && back < utf8.UTFMax && !utf8.RuneStart(s[n]); back++ {
			n--
		}
		return s[:n]
	}
	longest := whole(min(len(s), PassageBytesMax))
	if fits != nil && !fits(longest) {
		longest = whole(sort.Search(len(longest), func(n int) bool { return !fits(whole(n + 1)) }))
	}
	if len(longest) == len(s) {
		return len(s)
	}
	for _, marks := range passageEnds {
		end := 0
		for _, mark := range marks {
			if at := strings.LastIndex(longest, mark); at >= 0 {
				end = max(end, at+len(mark))
			}
		}
		if end > len(longest)/2 && (fits == nil || fits(s[:end])) {
			return end
		}
	}
	_, first := utf8.DecodeRuneInString(s)
	return max(len(longest), first)
}

// HasWord reports whether s has a letter or a number.
func HasWord(s string) bool {
	return strings.ContainsFunc(s, func(r rune) bool { return unicode.IsLetter(r) || unicode.IsNumber(r) })
}

// OneLine replaces each run of white space by one space, and removes it at both ends.
func OneLine(s string) string { return strings.Join(strings.Fields(s), " ") }

// Asks reports whether a text has a question near its end, which the next message may answer.
func Asks(s string) bool {
	const endBytes = 200
	return questionEnd.MatchString(s[max(0, len(s)-endBytes):])
}

// questionEnd matches a question mark, except within a URL or an expression.
var questionEnd = regexp.MustCompile(`\?(?:[\s"')*_]|$)|[？؟]`)
