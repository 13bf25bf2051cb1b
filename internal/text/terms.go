package text

import (
	"iter"
	"strings"
	"sync"
	"unicode"
	"unicode/utf8"

	"github.com/blevesearch/snowballstem"
)

// Terms yields the terms by which a search matches a text in any language, or source code. They
// come in the order of the text. Only a derived file stores terms, so unlike the tokens of an
// Analyzer, they may change between versions. Raise analysisVersion in package relevance then.
//
//   - A word gives its stem, and its script chooses the stemmer. English stop words are left out.
//     Other languages keep theirs, which are frequent and so get low weights.
//   - An identifier also gives its parts: time.perf_counter gives perf_counter, perf and counter.
//   - In scripts without spaces, each pair of letters is a term, and so is each ideograph.
func Terms(s string) iter.Seq[string] {
	return func(yield func(string) bool) {
		n := prose().normalizer()
		term := func(word string) bool {
			token := n.token(word)
			return token == "" || yield(token)
		}
		letter := "" // the word before, if it is a letter of a script without spaces
		for word := range n.words(s) {
			first, _ := utf8.DecodeRuneInString(word)
			var before string
			var more bool
			before, letter = letter, ""
			switch {
			case first < unicode.MaxLatin1 || unicode.Is(unicode.Latin, first):
				more = term(word) && eachPart(word, term)
			case unicode.In(first, unspaced...):
				letter = word
				more = (before == "" || yield(before+word)) && (!unicode.Is(unicode.Han, first) || yield(word))
			default:
				more = eachStem(n.normalize(word), first, &n.env, yield)
			}
			if !more {
				return
			}
		}
	}
}

var prose = sync.OnceValue(func() *Analyzer {
	a, err := New(Params{Tokenizer: Multilingual, Stopwords: &Stopwords{Languages: []string{"english"}},
		Stemmer: &Stemmer{Type: StemmerSnowball, Language: "english"}})
	if err != nil {
		panic(err) // the parameters are constant
	}
	return a
})

// unspaced are the scripts without spaces between words, which the tokenizer cuts into letters.
var unspaced = []*unicode.RangeTable{unicode.Han, unicode.Hiragana, unicode.Thai, unicode.Lao, unicode.Khmer, unicode.Myanmar}

// inflected lists the scripts whose words change their endings. A script has the stemmer of its
// most common language, or else the number of letters that stand in for a stem.
var inflected = []struct {
	script   *unicode.RangeTable
	language string
	letters  int
}{
	{script: unicode.Cyrillic, language: "russian"},
	{script: unicode.Arabic, language: "arabic"},
	{script: unicode.Tamil, language: "tamil"},
	{script: unicode.Greek, letters: 5},
	{script: unicode.Armenian, letters: 5},
	{script: unicode.Georgian, letters: 5},
	{script: unicode.Hangul, letters: 2},
}

// eachStem yields the terms of a normalized word that is not in Latin letters.
func eachStem(word string, first rune, env *snowballstem.Env, yield func(string) bool) bool {
	for _, of := range inflected {
		if !unicode.Is(of.script, first) || len(word) > stemBytesMax {
			continue
		}
		if of.language != "" {
			// Most writers leave out the dots, and this port of Snowball does not take ё for a vowel.
			env.SetCurrent(strings.ReplaceAll(word, "ё", "е"))
			stemmers[of.language](env)
			return yield(env.Current())
		}
		if letters := []rune(word); len(letters) > of.letters && !yield(string(letters[:of.letters])) {
			return false
		}
	}
	return yield(word)
}

// eachPart yields the parts of an identifier that have two characters or more: first what lies
// between dots and colons, then the words within that.
func eachPart(word string, yield func(string) bool) bool {
	if !isCompound(word) {
		return true
	}
	for name := range strings.FieldsFuncSeq(word, func(r rune) bool { return r == '.' || r == ':' }) {
		if name != word && len(name) > 1 && !yield(name) {
			return false
		}
		for _, part := range nameParts(name) {
			if part != name && len(part) > 1 && !yield(part) {
				return false
			}
		}
	}
	return true
}

// isCompound reports whether a word may have parts. A number such as 3.14 has none.
func isCompound(word string) bool {
	_, size := utf8.DecodeRuneInString(word)
	plain := !strings.ContainsFunc(word[size:], func(r rune) bool { return !unicode.IsLower(r) })
	return (!plain || word[0] == '_') && strings.ContainsFunc(word, unicode.IsLetter)
}

// numbersMax is how many numbers a name may have and still get parts. The parts of a hash would
// match by chance.
const numbersMax = 3

// nameParts cuts a name at underscores, at changes of case, and around numbers.
func nameParts(name string) (parts []string) {
	numbers := 0
	for rest := range strings.SplitSeq(name, "_") {
		for rest != "" {
			isNumber := isDigit(rune(rest[0]))
			end := strings.IndexFunc(rest, func(r rune) bool { return isDigit(r) != isNumber })
			if end < 0 {
				end = len(rest)
			}
			if !isNumber {
				end = camelWordEnd(rest[:end])
			} else if numbers++; numbers > numbersMax {
				return nil
			}
			parts, rest = append(parts, rest[:end]), rest[end:]
		}
	}
	return parts
}

func isDigit(r rune) bool { return '0' <= r && r <= '9' }

// Latin is the Script of English.
const Latin = "Latin"

// Script returns the name in unicode.Scripts of the script that has the most bytes of a text.
// Hiragana and Katakana count as Han, with which they share their texts. A text without letters is
// Latin.
func Script(s string) string {
	bytes, most := map[string]int{}, Latin
	name, table := most, unicode.Latin // of the latest letter
	for _, r := range s {
		if !unicode.IsLetter(r) {
			continue
		}
		if !unicode.Is(table, r) {
			name, table = scriptOf(r)
		}
		if bytes[name] += utf8.RuneLen(r); bytes[name] > bytes[most] && name != "" {
			most = name
		}
	}
	return most
}

// scriptOf returns the name "" for a letter that several scripts share.
func scriptOf(r rune) (string, *unicode.RangeTable) {
	for name, table := range unicode.Scripts {
		switch {
		case !unicode.Is(table, r):
		case table == unicode.Hiragana || table == unicode.Katakana:
			return "Han", table
		case table != unicode.Common:
			return name, table
		}
	}
	return "", unicode.Common
}
