package embedding

import (
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/unicode/norm"
)

// wordBytesMax is the size of the buffer for a word. It holds wordRunesMax characters.
const wordBytesMax = 400

// wordRunesMax is the maximum length of a word, the same as BERT's. Longer words count as unknown.
const wordRunesMax = 100

// wordPiece splits texts like BERT models (Devlin et al., NAACL 2019; Wu et al., 2016). Punctuation
// marks and CJK ideographs are separate words. It covers each word from left to right with the
// longest pieces in the vocabulary.
type wordPiece struct {
	spelling
	first   map[string]uint32 // pieces at the beginning of a word, and their rows
	next    map[string]uint32 // pieces that continue a word, without "##", and their rows
	longest int               // length in bytes of the longest piece in first and next
	unknown *uint32           // the row for words that the vocabulary cannot cover; nil: such words are left out
}

// spelling says which differences between words a vocabulary has. Uncased models have the zero
// value.
type spelling struct {
	cased   bool
	accents bool
}

// add adds a token of the vocabulary. Tokens that continue a word begin with "##".
func (w *wordPiece) add(token string, row uint32) {
	if w.first == nil {
		w.first, w.next = map[string]uint32{}, map[string]uint32{}
	}
	piece, within := strings.CutPrefix(token, "##")
	if within && piece != "" {
		w.next[piece] = row
	} else {
		piece = token
		w.first[piece] = row
	}
	w.longest = max(w.longest, len(piece))
}

// appendRows appends the rows of the tokens of text to dst. It stops after the word with which the
// length of dst exceeds most. The result unknown is the number of words that the
// vocabulary cannot cover.
func (w *wordPiece) appendRows(dst []uint32, text string, most int) (rows []uint32, unknown int) {
	if !w.accents && !isASCII(text) {
		text = norm.NFD.String(text)
	}
	var buf [wordBytesMax]byte
	word, runes := buf[:0], 0
	end := func() {
		if len(word) == 0 {
			return
		}
		n := len(dst)
		if dst = w.cover(dst, word, runes); len(dst) == n {
			unknown++
			if w.unknown != nil {
				dst = append(dst, *w.unknown)
			}
		}
		word, runes = word[:0], 0
	}
	extend := func(r rune) {
		// A word with more characters is unknown in any case, so its end can be dropped.
		if runes++; runes <= wordRunesMax {
			word = utf8.AppendRune(word, r)
		}
	}
	for i := 0; i < len(text) && len(dst) <= most; {
		r, size := rune(text[i]), 1
		if r >= utf8.RuneSelf {
			r, size = utf8.DecodeRuneInString(text[i:])
		}
		i += size
		switch kindOf(r) {
		case dropped:
		case accent:
			if w.accents {
				extend(r)
			}
		case space:
			end()
		case alone:
			end()
			word, runes = utf8.AppendRune(word, r), 1
			end()
		case letter:
			switch {
			case w.cased:
				extend(r)
			case r == 'İ': // the only letter whose lower case has two characters
				extend('i')
				extend('\u0307')
			default:
				extend(unicode.ToLower(r))
			}
		}
	}
	end()
	return dst, unknown
}

// normalize returns a text as BERT's normalizer leaves it. appendRows gives the same tokens for
// both.
func (w *wordPiece) normalize(text string) string {
	if !w.accents && !isASCII(text) {
		text = norm.NFD.String(text)
	}
	var b strings.Builder
	b.Grow(len(text))
	for _, r := range text {
		switch kind := kindOf(r); {
		case kind == dropped, kind == accent && !w.accents:
		case kind == space:
			b.WriteByte(' ')
		case isIdeograph(r):
			b.WriteString(" " + string(r) + " ")
		case w.cased:
			b.WriteRune(r)
		case r == 'İ':
			b.WriteString("i\u0307")
		default:
			b.WriteRune(unicode.ToLower(r))
		}
	}
	return b.String()
}

// cover appends the rows of the pieces that make up one word, or nothing if the vocabulary cannot
// cover it.
func (w *wordPiece) cover(dst []uint32, word []byte, runes int) []uint32 {
	if runes > wordRunesMax {
		return dst
	}
	n, pieces := len(dst), w.first
	for len(word) > 0 {
		size := min(len(word), w.longest)
		for ; size > 0; size-- {
			if row, ok := pieces[string(word[:size])]; ok {
				dst = append(dst, row)
				break
			}
		}
		if size == 0 {
			return dst[:n]
		}
		word, pieces = word[size:], w.next
	}
	return dst
}

// These constants say how appendRows treats a character.
const (
	letter  = iota
	space   // ends a word
	alone   // a separate word
	dropped // ignored, such as controls
	accent  // a combining mark
)

// asciiKinds caches the results of kindOf for ASCII characters, because most texts have no others.
var asciiKinds = func() (kinds [utf8.RuneSelf]uint8) {
	for r := range kinds {
		switch {
		case strings.ContainsRune(" \t\n\r", rune(r)):
			kinds[r] = space
		case r < ' ' || r == 0x7f:
			kinds[r] = dropped
		case !unicode.IsLetter(rune(r)) && !unicode.IsDigit(rune(r)):
			kinds[r] = alone // including symbols: $ + < = > ^ ` | ~
		}
	}
	return kinds
}()

// kindOf returns how to treat r. Characters that Go's version of Unicode has not assigned count as
// letters, as they do for BERT. unicode.C includes them, so kindOf checks its other parts.
func kindOf(r rune) uint8 {
	switch {
	case r < utf8.RuneSelf:
		return asciiKinds[r]
	case r == utf8.RuneError, unicode.In(r, unicode.Cc, unicode.Cf, unicode.Co):
		return dropped
	case unicode.Is(unicode.Mn, r):
		return accent
	case unicode.IsSpace(r):
		return space
	case unicode.IsPunct(r), isIdeograph(r):
		return alone
	}
	return letter
}

// isIdeograph reports whether r is in one of the blocks that BERT splits into single characters.
// They contain Chinese ideographs, but not kana or hangul.
func isIdeograph(r rune) bool {
	return r >= 0x4E00 && r <= 0x9FFF || r >= 0x3400 && r <= 0x4DBF || r >= 0x20000 && r <= 0x2A6DF ||
		r >= 0x2A700 && r <= 0x2B73F || r >= 0x2B740 && r <= 0x2B81F || r >= 0x2B920 && r <= 0x2CEAF ||
		r >= 0xF900 && r <= 0xFAFF || r >= 0x2F800 && r <= 0x2FA1F
}

func isASCII(s string) bool {
	for i := range len(s) {
		if s[i] >= utf8.RuneSelf {
			return false
		}
	}
	return true
}
