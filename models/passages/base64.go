package passages

import (
	"iter"
	"strings"
	"unicode"
)

// base64BytesMin is the length from which a run of Base64's characters counts as data. Paths,
// hashes and keys that somebody may search for are shorter.
const base64BytesMin = 256

// withoutBase64 cuts inline pictures and other data out of the sections of a text.
func withoutBase64(text string, sections iter.Seq[section]) iter.Seq[section] {
	return func(yield func(section) bool) {
		for s := range sections {
			for at := s.start; at < s.end; at++ {
				begin := at
				at += runBytes(text[at:s.end])
				if run := text[begin:at]; len(run) < base64BytesMin || !isMixed(run) {
					continue
				}
				if !yield(section{s.start, begin, s.heading}) {
					return
				}
				s.start = at
			}
			if !yield(s) {
				return
			}
		}
	}
}

// runBytes returns the length of the Base64 with which a text begins. It continues after full
// lines.
func runBytes(text string) (n int) {
	const wrappedAtMin = 60
	for line := 0; n < len(text); n++ {
		if text[n] == '\n' && n-line >= wrappedAtMin {
			line = n + 1
		} else if !isBase64(text[n]) {
			break
		}
	}
	return n
}

func isBase64(c byte) bool {
	return 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9' || c == '+' || c == '/' || c == '='
}

// isMixed tells data from a long number or the sequence of a gene.
func isMixed(run string) bool {
	return strings.ContainsFunc(run, unicode.IsUpper) && strings.ContainsFunc(run, unicode.IsLower) && strings.ContainsFunc(run, unicode.IsDigit)
}
