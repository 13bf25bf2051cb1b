package affinity

import (
	"regexp"
	"strings"

	"github.com/vectord/vectord/internal/text"
)

// exclusion matches an English clause that says which work an agent does not do, up to the end of
// its sentence. The match begins with the mark before the clause.
//
// An agent's texts may be requests too, so it must not match "I cannot log in", "Don't charge me
// twice" or "Does not work".
var exclusion = regexp.MustCompile(`(?i)(?:` +
	`(?:^|[.!?;:,(\n]|\s[-–—]|\sbut|\sand)\s*(?:please )?(?:` + strings.Join([]string{
	// Do not use this tool for refunds.
	`(?:do not|don['’]t|never) (?:use|call|invoke|choose|pick|select)(?: it| this(?: \w+)?)? (?:for|to|if|when|with|on)\b`,
	// It should not be used for refunds.
	subject + `(?:(?:should|must|can|is) ?not|not|never) (?:to )?(?:be )?(?:used|called|meant|intended|suitable|suited|responsible)\b`,
	// Not for refunds.
	subject + `(?:is )?(?:not|never) for\b`,
	// It does not handle refunds.
	subject + `(?:does ?n[o'’]t|cannot|can['’]t|will not|won['’]t|never) (?:handle|cover|do|process|deal with|answer|include)s?\b`,
	// For refunds, use another tool instead.
	`(?:for|to|if|when) [^.!?;\n]*\buse [^!?;\n]*?\binstead\b`,
	`use [^.!?;\n]*\binstead\b`,
}, "|") + `)` +
	// Invoices, except refunds.
	`|(?:[,(]|\s)\s*(?:except|excluding|but not|but no|other than)\b` +
	`)(?:[^.!?;)\n]|\.\S)*[.!?)]?`)

// subject is how a description may call its own agent.
const subject = `(?:it |this(?: (?:tool|function|agent|worker|service|method|endpoint|api|skill))? )?`

// withoutExclusions removes the clauses of a description that name the work of others. A model
// hardly reads a "not", so they would attract just this work. It returns "" if nothing else is
// left.
func withoutExclusions(s string) string {
	if !exclusion.MatchString(s) {
		return s
	}

	// One clause takes the full stop with which the next one would begin.
	for before := ""; s != before; {
		before, s = s, exclusion.ReplaceAllStringFunc(s, leadOf)
	}
	if !text.HasWord(s) {
		return ""
	}
	return strings.TrimSpace(s)
}

// leadOf returns what stays of a match of exclusion: the end of the sentence before, or else the
// end of its own sentence.
func leadOf(clause string) string {
	if strings.ContainsAny(clause[:1], ".!?\n") {
		return clause[:1]
	}
	if strings.HasSuffix(clause, ".") {
		return "."
	}
	return ""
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
