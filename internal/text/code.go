package text

import (
	"strings"
	"unicode"
	"unicode/utf8"
)

// codeWords yields the words of source code. It cuts identifiers at underscores and where their
// case changes. A number such as 0xFF or 1_000 is one word, without its underscores.
func codeWords(s string) func(yield func(string) bool) {
	return func(yield func(string) bool) {
		for name := range strings.FieldsFuncSeq(s, func(r rune) bool { return r != '_' && !alphanumeric(r) }) {
			if '0' <= name[0] && name[0] <= '9' {
				if !yield(strings.ReplaceAll(name, "_", "")) {
					return
				}
				continue
			}
			for part := range strings.SplitSeq(name, "_") {
				for part != "" {
					end := camelWordEnd(part)
					if !yield(part[:end]) {
						return
					}
					part = part[end:]
				}
			}
		}
	}
}

// NameWords returns the words of an identifier in lower case: "list" and "urls" for listURLs.
func NameWords(name string) (words []string) {
	for word := range codeWords(name) {
		words = append(words, strings.ToLower(word))
	}
	return words
}

// camelWordEnd returns the length of the first word of an identifier without underscores. A capital
// begins a new word, except within an acronym: XMLHttp has the words XML and Http.
func camelWordEnd(s string) int {
	inCapitals := false
	for i, r := range s {
		capital := unicode.IsUpper(r)
		if i > 0 && capital && (!inCapitals || continuesWord(s[i+utf8.RuneLen(r):])) {
			return i
		}
		inCapitals = capital
	}
	return len(s)
}

// continuesWord reports whether rest begins with a letter that is no capital. A single s does not
// count, because it is the plural of an acronym, as in URLs.
func continuesWord(rest string) bool {
	r, size := utf8.DecodeRuneInString(strings.TrimPrefix(rest, "s"))
	return size > 0 && !unicode.IsUpper(r) && !unicode.IsNumber(r)
}
