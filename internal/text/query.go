package text

import (
	"slices"
	"unicode/utf8"
)

// A Query is a condition on the tokens of a text. The text must satisfy all its clauses. An empty
// Query matches nothing.
type Query []Clause

// A Clause holds if the text has one of its sequences.
type Clause []Sequence

// A Sequence is one or more tokens that follow each other.
type Sequence []string

// AllWords returns the query for the texts that have all words of s, in any order.
func (a *Analyzer) AllWords(s string) (q Query) {
	n := a.normalizer()
	for word, r := range a.parts(s) {
		if r.len() > 0 {
			q = r.appendAllWords(q)
		} else if token := n.queryToken(word); token != "" {
			q = append(q, Clause{{token}})
		}
	}
	return q
}

// AnyWord returns the query for the texts that have at least one word of s.
func (a *Analyzer) AnyWord(s string) Query {
	var c Clause
	n := a.normalizer()
	for word, r := range a.parts(s) {
		if r.len() > 0 {
			c = r.appendAnyWord(c)
		} else if token := n.queryToken(word); token != "" {
			c = append(c, Sequence{token})
		}
	}

	if len(c) == 0 {
		return nil
	}
	return Query{c}
}

// Phrase returns the query for the texts that have the words of s in sequence. It splits s like a
// stored text. So with the Prefix tokenizer, the last word of the phrase can match a longer word.
// Runs that s separates may be a single run in the text.
func (a *Analyzer) Phrase(s string) Query {
	var apart, joined Sequence
	last := "" // the last letter of the part before, if that was a run
	n := a.normalizer()
	for word, r := range a.parts(s) {
		start := len(apart)
		apart = n.appendPart(apart, word, r)

		if r.len() > 0 && last != "" {
			joined = append(joined, last+r.letters(0, 1))
		}
		joined = append(joined, apart[start:]...)

		last = ""
		if r.len() > 0 {
			last = r.letters(r.len()-1, r.len())
		}
	}

	switch len(apart) {
	case 0:
		return nil
	case len(joined):
		return Query{{apart}}
	}
	return Query{{apart, joined}}
}

// QueryTokens appends the tokens by which a query for s ranks texts. Tokens appends the same
// tokens, except with the Prefix tokenizer and in runs.
func (a *Analyzer) QueryTokens(dst []string, s string) []string {
	n := a.normalizer()
	for word, r := range a.parts(s) {
		if r.len() > 0 {
			dst = a.appendRanking(dst, r)
		} else if token := n.queryToken(word); token != "" {
			dst = append(dst, token)
		}
	}
	return dst
}

// appendRanking appends the tokens of a run that have a meaning. Only an ideograph has one without
// its neighbors.
func (a *Analyzer) appendRanking(dst []string, r run) []string {
	add := func(token string) {
		if !a.isStopword(token) {
			dst = append(dst, token)
		}
	}

	for i := range r.len() {
		if i > 0 {
			add(r.letters(i-1, i+1))
		}
		if r.len() == 1 || r.isIdeograph(i) {
			add(r.letters(i, i+1))
		}
	}
	return dst
}

// queryToken returns the token that a query looks for to find a word, or "" if it ignores the word.
// With the Prefix tokenizer, even a stop word is a token, because other words may begin with it.
func (n *tokenNormalizer) queryToken(word string) string {
	if n.tokenizer != Prefix {
		if token := n.token(word); n.fits(token) {
			return token
		}
		return ""
	}

	token := n.stemmed(n.normalize(word))
	if i, long := n.prefixes(token); long {
		return token[:i]
	}
	if utf8.RuneCountInString(token) < n.minLen {
		return ""
	}
	return token
}

// wordLettersMin is the length of the shortest word into which a query may cut a run. Most Chinese
// words have this length. Single letters would match nearly every text.
const wordLettersMin = 2

// appendAllWords appends the clauses for a run, which may consist of several words. It cuts the run
// where katakana begin or end, because Japanese writes whole words in them.
func (r run) appendAllWords(q Query) Query {
	from := 0
	for i := 1; i <= r.len()-wordLettersMin; i++ {
		if i-from >= wordLettersMin && r.isKatakana(i-1) != r.isKatakana(i) {
			q = r.appendClauses(q, from, i)
			from = i
		}
	}
	return r.appendClauses(q, from, r.len())
}

// appendClauses appends the clauses for the letters from one index up to another. A text must have
// them in sequence, unless they are enough ideographs for two words. Nothing shows where these
// words end, so each ideograph must occur with at least one of its neighbors.
func (r run) appendClauses(q Query, from, to int) Query {
	compound := to-from >= 2*wordLettersMin
	for i := from; i < to; i++ {
		compound = compound && r.isIdeograph(i)
	}
	if !compound {
		return append(q, Clause{r.sequence(from, to)})
	}

	for i := from; i < to; i++ {
		var c Clause
		if i > from {
			c = append(c, r.sequence(i-1, i+1))
		}
		if i+1 < to {
			c = append(c, r.sequence(i, i+2))
		}
		q = append(q, c)
	}
	return q
}

// appendAnyWord appends the sequence of a run. If the run has room for two words, it also appends
// the likely words: pairs of ideographs, and stretches of katakana.
func (r run) appendAnyWord(c Clause) Clause {
	c = append(c, r.sequence(0, r.len()))
	if r.len() < 2*wordLettersMin {
		return c
	}

	katakana := 0 // how many end at letter i
	for i := range r.len() {
		if i > 0 && r.isIdeograph(i-1) && r.isIdeograph(i) {
			c = append(c, r.sequence(i-1, i+1))
		}
		if !r.isKatakana(i) {
			katakana = 0
			continue
		}

		katakana++
		last := i+1 == r.len() || !r.isKatakana(i+1)
		if last && katakana >= wordLettersMin {
			c = append(c, r.sequence(i+1-katakana, i+1))
		}
	}
	return c
}

// sequence returns the sequence that finds the letters from one index up to another. It leaves out
// the outer letters, which their pairs imply. So an index alone can find a word of two letters.
func (r run) sequence(from, to int) Sequence {
	tokens := slices.Collect(r.tokens(from, to))
	if len(tokens) == 1 {
		return tokens
	}
	return tokens[1 : len(tokens)-1]
}
