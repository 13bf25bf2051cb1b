package memory

import (
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/text"
)

// This file checks what a model says against the messages. Small models copy and invent facts, and
// call most pairs of facts a change. The checks are strict, because the messages are recalled
// anyway: a dropped fact costs little, and a wrong one misleads.

var (
	// frameTerms are the words with which a model retells a message.
	frameTerms = termsOf(`user assistant person people like prefer want need called named name lives works own use plan
		said says told asked mentioned currently usually`)
	roleTerms    = termsOf("user assistant")
	subjectWords = regexp.MustCompile(`^((?:The|Der|Die|Le|La|El) (?i:user|Benutzer|Nutzer|utilisateur|usuario)\S*|\S+) `)
	dateInFact   = regexp.MustCompile(`\b(19|20)\d\d(-\d\d){0,2}\b|\b(Mon|Tues|Wednes|Thurs|Fri|Satur|Sun)day\b|` +
		`\b(\d\d? )?(January|February|March|April|May|June|July|August|September|October|November|December)( \d\d?(st|nd|rd|th)?\b)?`)
	clauseEnd = regexp.MustCompile(`[.,;:!?](\s|$)|\n|\s(but|and|so|because)\s`)
	saysNo    = regexp.MustCompile(`(?i)^\W*(no|nope|never|nein|non)\b`)

	// changeWords say that something is not as it was.
	changeWords = regexp.MustCompile(`(?i)\b(now|nowadays|no longer|any ?more|instead|actually|correction|mistake|new|since|these days|` +
		`moved?|moving|relocated|switch(ed)?|changed?|replaced?|renamed|migrated|upgraded|left|quit|sold|stopped|gave up|became|promoted|` +
		`postponed|cancell?ed|jetzt|nicht mehr|umgezogen|maintenant|ahora)\b`)
	// collects matches the verbs of which several can be true at once, and addition words that say so.
	collects = regexp.MustCompile(`(?i)\b(likes?|loves?|enjoys?|hates?|dislikes?|owns?|allergic|speaks?|plays?|knows?|reads?|visited|` +
		`collects?|interested|wants?|needs?|eats?|drinks?|takes?|bought|learn\w*|ha(s|ve) (an?|two|three))\b`)
	addition = regexp.MustCompile(`(?i)\b(also|too|as well|another|second|additionally|both|not (only|just))\b`)
	// matters has words that are about the same thing.
	matters = []terms{termsOf("live move relocated based reside home address"), termsOf("work job employer employed joined position"),
		termsOf("drive car"), termsOf("vegan vegetarian pescatarian diet"), termsOf("married engaged divorced single")}
)

// hasFormOfFact reports whether a text is a short statement that does not speak of an unknown "I".
func hasFormOfFact(s string) bool {
	subject, _ := subjectOf(s)
	return text.HasWord(s) && len(s) <= factBytesMax && !isQuestion(s) && !isFirstPerson(subject)
}

// subjectOf returns the words with which a fact begins, such as "Ada's" or "The user", and the
// rest. A message seldom has them. A text without spaces has no subject.
func subjectOf(fact string) (subject, rest string) {
	match := subjectWords.FindStringSubmatch(fact)
	if match == nil {
		return "", fact
	}
	return match[1], fact[len(match[0]):]
}

// claimOf returns the terms that a fact must have from its messages.
func claimOf(fact string) terms {
	_, rest := subjectOf(fact)
	return termsOf(dateInFact.ReplaceAllString(rest, "")).without(frameTerms)
}

// isGrounded reports whether messages support a fact. sources are among them.
func isGrounded(fact string, messages []api.Memory, sources []int) bool {
	var all strings.Builder
	for i := range messages {
		all.WriteString(messages[i].Speaker + "\n" + messages[i].Text + "\n")
	}
	return hasWordsOf(fact, all.String()) && !slices.ContainsFunc(sources, func(i int) bool {
		return contradicts(fact, messages, i) || hasOtherSpeaker(fact, messages, i)
	})
}

// hasWordsOf reports whether a text has at least half of what a fact claims, and all its names and
// numbers.
func hasWordsOf(fact, said string) bool {
	claim, saidTerms := claimOf(fact), termsOf(said)
	if len(claim) == 0 { // "Ada works."
		claim = termsOf(fact).without(roleTerms)
	}

	missing := 0
	for term := range claim.without(saidTerms) {
		missing += 1 - sharedStems([]string{term}, said)
	}
	if 2*missing > len(claim) || len(claim) == 0 {
		return false
	}

	_, rest := subjectOf(fact)
	for word := range strings.FieldsSeq(dateInFact.ReplaceAllString(rest, "")) {
		first, _ := utf8.DecodeRuneInString(word)
		isNameOrLongNumber := unicode.IsUpper(first) || unicode.IsDigit(first) && len(strings.Trim(word, ".,")) > 2 // "six" may become 6
		if of := termsOf(word); isNameOrLongNumber && len(of) > 0 && of.shared(saidTerms) == 0 && sharedStems(wordsOf(word), said) == 0 {
			return false
		}
	}
	return true
}

// contradicts reports whether a fact repeats a clause of message i, but has lost or gained a
// negation. The negation of a question is in the next message.
func contradicts(fact string, messages []api.Memory, i int) bool {
	claim, said := claimOf(fact), messages[i].Text
	isNegated := negation.MatchString(fact)
	if text.Asks(said) && i+1 < len(messages) && saysNo.MatchString(messages[i+1].Text) && len(claim.without(termsOf(said))) == 0 {
		return !isNegated
	}

	differs := false
	for _, clause := range clauseEnd.Split(said, -1) {
		if len(claim) == 0 || len(claim.without(termsOf(clause))) > 0 {
			continue
		}
		if negation.MatchString(clause) == isNegated {
			return false
		}
		differs = true
	}
	return differs && (!isNegated || !negation.MatchString(said) && !changeWords.MatchString(said))
}

// hasOtherSpeaker reports whether somebody of a group speaks about themselves in message i, and the
// fact does not name them.
func hasOtherSpeaker(fact string, messages []api.Memory, i int) bool {
	m := &messages[i]
	isOther := func(other api.Memory) bool { return other.Role == m.Role && other.Speaker != m.Speaker }
	if m.Speaker == "" || !isFirstPerson(m.Text) || !slices.ContainsFunc(messages, isOther) {
		return false
	}

	subject, _ := subjectOf(fact)
	namesSpeaker := termsOf(m.Speaker).shared(termsOf(fact)) > 0
	return !namesSpeaker && termsOf(subject).shared(termsOf(m.Text)) == 0
}

// isCopy reports whether a fact only repeats sentences of a message.
func isCopy(fact string, messages []api.Memory) bool {
	return slices.ContainsFunc(messages, func(m api.Memory) bool { return hasExcerpt(m.Text, fact) })
}

// restates reports whether a fact says the same as a known memory, perhaps in another form.
func restates(fact, known string) bool {
	told, was := slices.Collect(text.Terms(fact)), slices.Collect(text.Terms(known))
	symbols := func(s string) int { return strings.Count(s, "+") + strings.Count(s, "#") } // C, C++ and C#
	return slices.Equal(told, was) && symbols(fact) == symbols(known) && keepsQualifiers(fact, known) && keepsQualifiers(known, fact)
}

// mayReplace reports whether there is a sign that a fact makes an old memory untrue, besides the
// word of the model. said is the message that tells the fact.
func mayReplace(fact, old, said string) bool {
	was, is := termsOf(old), termsOf(fact)
	gone, added := was.without(is), is.without(was)
	if negation.MatchString(fact) != negation.MatchString(old) && len(claimOf(old).without(is)) == 0 {
		return true
	}
	if len(gone) == 0 && len(added) > 0 { // it tells more
		return !negation.MatchString(old) && changeWords.MatchString(fact)
	}

	if !isSameMatter(fact, old) && !fillsSameSlot(fact, old) || addition.MatchString(said) {
		return false
	}

	announced := changeWords.MatchString(said)
	namesOld := claimOf(old).without(is).shared(termsOf(said)) > 0
	if namesOld && (announced || negation.MatchString(said)) { // "I sold the Golf"
		return true
	}
	return !collects.MatchString(old) && (announced || fillsSameSlot(fact, old))
}

// fromTo matches a change in the words of its speaker. Its groups begin with the two values.
var fromTo = regexp.MustCompile(`(?i)\b(?:I|we)(?: have|['’]ve)? (?:moved|switched|changed) from (\S+)[^.,;]{0,40}? to (\S+)`)

// goesBack matches signs that a change was long ago, or was undone.
var goesBack = regexp.MustCompile(`(?i)\b(back|again|then|later|ago|once|\d{4})\b`)

// statesChange reports whether a message says outright that an old memory has become a fact: "I
// have moved from Paris to Berlin". Then no model needs to judge it.
func statesChange(fact, old, said string) bool {
	if text.Asks(said) || condition.MatchString(said) || goesBack.MatchString(said) {
		return false
	}

	values := fromTo.FindStringSubmatch(said)
	subject, _ := subjectOf(fact)
	if oldSubject, _ := subjectOf(old); values == nil || subject != oldSubject || !isSameMatter(fact, old) {
		return false
	}

	was, is := termsOf(old), termsOf(fact)
	return termsOf(values[1]).shared(was.without(is)) > 0 && termsOf(values[2]).shared(is.without(was)) > 0
}

// fillsSameSlot reports whether two sentences differ only in a name or a number, as "Ada
// lives in Oslo" and "Ada lives in New York" do. That place is not the subject.
func fillsSameSlot(a, b string) bool {
	const slotWordsMax = 3
	subjectA, restA := subjectOf(a)
	subjectB, restB := subjectOf(b)
	if !strings.EqualFold(subjectA, subjectB) {
		return false
	}

	x, y, frame := strings.Fields(strings.TrimRight(restA, ".")), strings.Fields(strings.TrimRight(restB, ".")), ""
	for len(x) > 0 && len(y) > 0 && x[0] == y[0] {
		frame, x, y = frame+" "+x[0], x[1:], y[1:]
	}
	for len(x) > 0 && len(y) > 0 && x[len(x)-1] == y[len(y)-1] {
		x, y = x[:len(x)-1], y[:len(y)-1]
	}

	begins := func(words []string, is func(rune) bool) bool {
		return len(words) > 0 && strings.IndexFunc(words[0], is) == 0
	}
	areNames := begins(x, unicode.IsUpper) && begins(y, unicode.IsUpper) && len(termsOf(frame)) > 0
	areNumbers := begins(x, unicode.IsDigit) && begins(y, unicode.IsDigit)
	return (areNames || areNumbers) && max(len(x), len(y)) <= slotWordsMax
}

// isSameMatter reports whether two facts share a word besides their subjects and their names, or
// have words about the same thing.
func isSameMatter(a, b string) bool {
	about := func(fact string) terms {
		_, rest := subjectOf(fact)
		isName := func(word string) bool { return word != strings.ToLower(word) }
		return termsOf(strings.Join(slices.DeleteFunc(strings.Fields(rest), isName), " "))
	}

	x, y := about(a), about(b)
	return x.shared(y) > 0 || slices.ContainsFunc(matters, func(matter terms) bool { return x.shared(matter) > 0 && y.shared(matter) > 0 })
}
