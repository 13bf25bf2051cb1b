package memory

import (
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/vectord/vectord/internal/text"
)

func isWordRune(r rune) bool { return unicode.IsLetter(r) || unicode.IsNumber(r) || unicode.IsMark(r) }

// wordsOf returns the words of a text in lower case. Each ideograph is a word.
func wordsOf(s string) (words []string) {
	for _, field := range strings.FieldsFunc(strings.ToLower(s), func(r rune) bool { return !isWordRune(r) }) {
		if strings.ContainsFunc(field, isIdeograph) {
			words = append(words, strings.Split(field, "")...)
		} else {
			words = append(words, field)
		}
	}
	return words
}

func isQuestion(s string) bool {
	last, _ := utf8.DecodeLastRuneInString(s)
	return strings.ContainsRune("?？؟", last)
}

func isIdeograph(r rune) bool { return unicode.Is(unicode.Han, r) }

// sharedStems counts the words that a text has too, perhaps with another ending. Words of fewer
// than three bytes do not count.
func sharedStems(words []string, text string) (n int) {
	const stemBytesMin, stemBytesMax = 3, 5
	stem := func(word string) string { return word[:min(len(word), stemBytesMax)] }
	others := wordsOf(text)
	for _, word := range words {
		if len(word) >= stemBytesMin && slices.ContainsFunc(others, func(other string) bool { return stem(other) == stem(word) }) {
			n++
		}
	}
	return n
}

// clip returns the longest beginning of a text that has at most so many bytes, and ends with a
// space if its second half has one.
func clip(s string, bytesMax int) string {
	if len(s) <= bytesMax {
		return s
	}
	if at := strings.LastIndexAny(s[:bytesMax], " \n"); at > bytesMax/2 {
		return s[:at+1]
	}
	end := bytesMax
	for end > bytesMax-utf8.UTFMax && end > 0 && !utf8.RuneStart(s[end]) {
		end--
	}
	return s[:end]
}

// tokensIn estimates the tokens of a text for the byte-pair encodings of today's models; see
// api.Recalled.Tokens. It is additive over texts that are joined by white space.
func tokensIn(s string) int {
	const whole = 12 // parts of a token
	parts, letters, digits, before := 0, 0, 0, ' '
	for _, r := range s {
		isLetter, isDigit := r < utf8.RuneSelf && unicode.IsLetter(r), '0' <= r && r <= '9'
		switch {
		case isLetter && (letters == 0 || unicode.IsUpper(r) && unicode.IsLower(before)):
			parts, letters = parts+whole, 0
		case isLetter && (letters >= 6 || unicode.IsUpper(r)):
			parts += whole / 3
		case isLetter, isDigit && digits%3 != 0, r == ' ':
		case isDigit && before == ' ': // a space joins letters, but no digits
			parts += 2 * whole
		case r < utf8.RuneSelf:
			parts += whole
		case r < 0x800: // Greek, Cyrillic, Arabic, and letters with accents
			parts += 2 * whole / 3
		default:
			parts += (utf8.RuneLen(r) - 2) * 3 * whole / 2
		}
		letters, digits, before = runLength(letters, isLetter), runLength(digits, isDigit), r
	}
	return max((parts+whole-1)/whole, (len(s)+3)/4)
}

// runLength returns the length of a run after a character that continues it or not.
func runLength(run int, continues bool) int {
	if continues {
		return run + 1
	}
	return 0
}

// excerptOf returns a text within a number of tokens. It is on one line, so that it cannot pass for
// another line of a context. From a longer text, it takes the
// sentences in a row that have most of the given words.
func excerptOf(s string, words []string, tokensMax int) string {
	if whole := text.OneLine(s); tokensIn(whole) <= tokensMax {
		return whole
	}
	tokensMax -= 2 * tokensIn(" …")
	sentences := sentencesOf(s, tokensMax)
	best, bestShared := "", -1
	for from := range sentences {
		to, tokens := from+1, tokensIn(sentences[from])
		for ; to < len(sentences) && tokens+tokensIn(" "+sentences[to]) <= tokensMax; to++ {
			tokens += tokensIn(" " + sentences[to])
		}
		part := strings.Join(sentences[from:to], " ")
		if shared := sharedStems(words, part); shared > bestShared {
			best, bestShared = strings.Repeat("… ", min(from, 1))+part+strings.Repeat(" …", min(len(sentences)-to, 1)), shared
		}
	}
	return best
}

// endOf returns the last sentences of a text that fit a number of tokens, on one line.
func endOf(s string, tokensMax int) string {
	end := ""
	for _, sentence := range slices.Backward(sentencesOf(strings.ToValidUTF8(s[max(0, len(s)-searchedBytesMax):], ""), tokensMax)) {
		longer := strings.TrimSpace(sentence + " " + end)
		if end != "" && tokensIn(longer) > tokensMax {
			break
		}
		end = longer
	}
	return end
}

// sentencesOf splits a text at the ends of sentences and lines, and further where one has too many
// tokens.
func sentencesOf(s string, tokensMax int) (sentences []string) {
	for line := range strings.Lines(s) {
		for sentence := range strings.SplitAfterSeq(text.OneLine(line), ". ") {
			for sentence = strings.TrimSpace(sentence); sentence != ""; {
				piece := sentence
				for tokensIn(piece) > tokensMax && len(piece) > 2*utf8.UTFMax {
					piece = clip(piece, len(piece)*3/4)
				}
				sentences, sentence = append(sentences, strings.TrimSpace(piece)), sentence[len(piece):]
			}
		}
	}
	return sentences
}

// normalized returns a text in lower case, without the punctuation around its words, and with one
// space around each word. "C++" and "C#" still differ.
func normalized(text string) string {
	words := []string{""}
	for field := range strings.FieldsSeq(strings.ToLower(text)) {
		if field = strings.Trim(field, `.,;:!?"'()…。`); field != "" {
			words = append(words, field)
		}
	}
	return strings.Join(words, " ") + " "
}
