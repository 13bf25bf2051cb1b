package affinity

import (
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/vectord/vectord/internal/text"
)

// This file removes the English clauses of a description that say which work an agent does not do.
// A model hardly reads a "not", so they would attract just this work.
//
// An agent's texts may be requests too, so "I cannot log in", "Don't charge me twice" and "Does not
// work" must stay.

// Apply calls this code, so its work has bounds. It looks for clauses in the first searchedBytesMax
// bytes of a text, and decides by the first decidingBytesMax bytes of each.
const (
	searchedBytesMax = 4 << 10
	decidingBytesMax = 200
)

var (
	// clauseMark matches the mark before a clause. Its group matches words that always exclude.
	clauseMark = regexp.MustCompile(`(?i)^|[,(]?\s?\b(except|excluding|but not|other than)\b|[.!?;:,(\n]|\s[-–—]\s|\s(?:but|and)\s`)

	// exclusion matches the beginning of a clause.
	exclusion = regexp.MustCompile(`(?i)^(?:please )?(?:` + strings.Join([]string{
		// Do not use this tool for refunds.
		`(?:do not|don['’]t|never|you (?:must|should) (?:not|never)) (?:use|call|invoke|choose|pick|select)` +
			`(?: it| this(?: \w+)?)?(?::| (?:for|to|if|when|with|on)\b)`,
		// It should not be used for refunds.
		subject + `(?:(?:should|must|can|is) ?not|not|never) (?:to )?(?:be )?(?:used|called|meant|intended|suitable|suited|responsible)\b`,
		// Not for refunds.
		subject + `(?:is )?(?:not|never) for\b`,
		// It does not handle refunds.
		subject + `(?:does ?n[o'’]t|cannot|can['’]t|will not|won['’]t|never) (?:handle|cover|do|process|deal with|answer|include)s?\b`,
		// Refunds are not handled here.
		`(?:\w+ ){1,4}(?:is|are) not (?:handled|covered|done|processed|supported) (?:here|by this)\b`,
	}, "|") + `)`)

	// afterthought matches a clause that excludes only if other text comes before it: "Handles
	// invoices, not refunds" and "Sends invoices. No refunds."
	afterthought = regexp.MustCompile(`(?i)^(?:, not|\. no) \pL+(?: or \pL+)?(?:\.|$)`)

	// keyword matches the text before an "except" that belongs to a programming language.
	keyword = regexp.MustCompile(`(?i)\btry[/-]?$`)

	// complaint matches the beginning of a request. Its afterthought says what is wrong: "My laptop is
	// dead. No power."
	complaint = regexp.MustCompile(`(?i)^(?:my |the (?:\w+ ){1,2}(?:is|are|was) (?:\w+ )?\w+[.,])`)

	// referral matches the beginning of "For refunds, use another tool instead". Its groups have the
	// first word after "use", and the "of" in "instead of".
	referral = regexp.MustCompile(`(?i)^(?:(?:for|to|if|when) [^.!?;\n]*?\b)?use (\w+)(?:[^.!?;\n]|\.\S)*?\binstead\b( of)?`)

	// clauseRest matches a clause up to its end, and a list that it introduces.
	clauseRest = regexp.MustCompile(`^(?:(?i:e\.g\.|i\.e\.)|:(?:\s*\n[ \t]*(?:[-*•]|\d+[.)])[^\n]*)+|[^.!?;)\n]|\.[^\s*_])*[.!?)]?[*_]*`)
)

const (
	// subject is how a description may call its own agent.
	subject = `(?:it |this(?: (?:tool|function|agent|worker|service|method|endpoint|api|skill))? )?`
	// markup may come before the first word of a clause.
	markup = " \t*_#>-•"
)

// withoutExclusions returns a description without such clauses, or "" if no word is left.
func withoutExclusions(s string) string {
	var kept strings.Builder
	from := 0
	for _, mark := range clauseMark.FindAllStringSubmatchIndex(s[:min(len(s), searchedBytesMax)], -1) {
		start, clause := mark[0], mark[1]
		alwaysExcludes := mark[2] >= 0 && !keyword.MatchString(s[max(0, start-len(" try/")):start])
		if clause < from || !alwaysExcludes && !excludes(s, start, clause) {
			continue
		}

		// The end of the sentence before stays. Otherwise, the end of the clause does.
		beginsSentence := clause == 0 || strings.ContainsAny(s[start:clause], ".!?\n")
		if beginsSentence {
			start = clause
		}
		kept.WriteString(s[from:max(from, start)])

		from = clause + len(clauseRest.FindString(s[clause:]))
		if !beginsSentence && s[from-1] == '.' {
			kept.WriteByte('.')
		}
	}

	if from == 0 {
		return s
	}
	if s = kept.String() + s[from:]; !text.HasWord(s) {
		return ""
	}
	return strings.TrimSpace(s)
}

// excludes reports whether the clause at an offset names the work of others. Its mark begins at
// start.
func excludes(s string, start, clause int) bool {
	end := min(len(s), clause+decidingBytesMax)
	words := strings.TrimLeft(s[clause:end], markup)
	if first, _ := utf8.DecodeRuneInString(words); !unicode.IsLetter(first) && !unicode.IsDigit(first) {
		return false
	}
	if exclusion.MatchString(words) {
		return true
	}
	if start > 0 && afterthought.MatchString(s[start:end]) {
		return !complaint.MatchString(s[:min(start+1, decidingBytesMax)])
	}

	continuesSentence := clause > 0 && !strings.ContainsAny(s[start:clause], ".!?;:(\n")
	if continuesSentence || !strings.Contains(words, "instead") {
		return false
	}
	groups := referral.FindStringSubmatch(words)
	return groups != nil && groups[2] == "" && !strings.EqualFold(groups[1], "this") && !strings.EqualFold(groups[1], "it")
}

// affirmed returns the texts without their exclusions. If these are all that the texts say, it
// returns them as they are.
func affirmed(texts []string) []string {
	var kept []string
	for _, s := range texts {
		if s = withoutExclusions(s); s != "" {
			kept = append(kept, s)
		}
	}
	if len(kept) == 0 {
		return texts
	}
	return kept
}
