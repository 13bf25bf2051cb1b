package text

import (
	"iter"
	"strings"
	"sync"
	"unicode"
	"unicode/utf8"
)

// Chinese, Japanese and Thai have no spaces between words, and Korean attaches particles to them.
// Only a dictionary could find the words, and it would cut a short query differently than a text.
// So the Multilingual tokenizer takes a whole run of such letters, and makes a token of each letter
// and of each pair of neighbors: ABC gives A, AB, B, BC and C.
//
// Invariant: the tokens of any part of a run follow each other among the tokens of the run. No
// tokens from different runs look like that, because a pair always stands between its letters.

// runScripts are the scripts whose letters form runs.
var runScripts = []*unicode.RangeTable{unicode.Han, unicode.Hiragana, unicode.Katakana, unicode.Hangul,
	unicode.Thai, unicode.Lao, unicode.Khmer, unicode.Myanmar}

const (
	firstRunLetter = 'ก'
	// Unicode assigns these two Japanese letters to no script.
	longVowelMark = 'ー'
	closingMark   = '〆'
)

// A role says what a character does in a run.
type role uint8

const (
	roleEnd       role = iota // it ends the run
	roleLetter                // it begins a letter
	roleMark                  // it belongs to the letter before it
	roleInvisible             // it only affects how the run is drawn or wrapped
)

func lookUpRole(r rune) role {
	switch {
	case !unicode.Is(assigned, r) || unicode.IsDigit(r):
		return roleEnd
	case unicode.In(r, unicode.Cf, unicode.Variation_Selector):
		return roleInvisible
	case unicode.IsMark(r):
		return roleMark
	case r == longVowelMark || r == closingMark || unicode.In(r, runScripts...) && alphanumeric(r):
		return roleLetter
	}
	return roleEnd
}

// commonRoles caches lookUpRole for the Basic Multilingual Plane, because searching Unicode's
// tables takes as long as all other work on a run.
var commonRoles = sync.OnceValue(func() []role {
	roles := make([]role, 1<<16)
	for r := range roles {
		roles[r] = lookUpRole(rune(r))
	}
	return roles
})

func roleOf(r rune) role {
	if roles := commonRoles(); int(r) < len(roles) {
		return roles[r]
	}
	return lookUpRole(r)
}

func isRunLetter(r rune) bool { return r >= firstRunLetter && roleOf(r) == roleLetter }

func isInvisible(r rune) bool { return roleOf(r) == roleInvisible }

// A run is a sequence of letters from runScripts. The zero value has no letters.
type run struct {
	text   string
	starts []int // the offset of each letter in text; a letter includes the marks after it
}

// cutRun returns the run at the beginning of s, and the rest of s. The run reuses the memory of
// starts.
func cutRun(s string, starts []int) (_ run, rest string) {
	end, hidden := len(s), 0 // hidden counts the bytes of invisible characters
	starts = starts[:0]
	for i, r := range s {
		role := roleOf(r)
		if role == roleEnd {
			end = i
			break
		}

		switch role {
		case roleLetter:
			starts = append(starts, i-hidden)
		case roleInvisible:
			hidden += utf8.RuneLen(r)
		}
	}

	text := s[:end]
	if hidden > 0 {
		text = strings.Join(strings.FieldsFunc(text, isInvisible), "")
	}
	return run{text, starts}, s[end:]
}

func (r run) len() int { return len(r.starts) }

// letters returns the text of the letters from one index up to another.
func (r run) letters(from, to int) string {
	if to == r.len() {
		return r.text[r.starts[from]:]
	}
	return r.text[r.starts[from]:r.starts[to]]
}

// tokens yields the tokens of the letters from one index up to another.
func (r run) tokens(from, to int) iter.Seq[string] {
	return func(yield func(string) bool) {
		for i := from; i < to; i++ {
			if i > from && !yield(r.letters(i-1, i+1)) {
				return
			}
			if !yield(r.letters(i, i+1)) {
				return
			}
		}
	}
}

func (r run) isIdeograph(i int) bool {
	letter, _ := utf8.DecodeRuneInString(r.text[r.starts[i]:])
	return unicode.Is(unicode.Han, letter)
}

func (r run) isKatakana(i int) bool {
	letter, _ := utf8.DecodeRuneInString(r.text[r.starts[i]:])
	return letter == longVowelMark || unicode.Is(unicode.Katakana, letter)
}
