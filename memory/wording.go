package memory

import (
	"regexp"
	"slices"
	"strings"

	"github.com/vectord/vectord/internal/text"
)

// This file tells from their words how messages depend on each other. It knows English, like the
// built-in model, and the most common words of some other languages.

// briefTokensMax is the size up to which a message may mean little without the one before it.
const briefTokensMax = 10

var (
	// fillers keep a conversation going, and say nothing about its topic.
	fillers = termsOf(`ok okay k yes yeah yep yup sure no nope nah thanks thank thx ty please pls great good nice cool fine perfect
		right alright got hi hello hey bye lgtm sounds looks done continue proceed ahead again next try retry hmm oh ah wow well
		idea suggestion suggest recommend tip advice thought think else another anything something example option
		tell give show explain know mean help really maybe one let would could lot much
		ja nein danke bitte weiter oui non merci sí gracias vale да нет спасибо ок 好 好的 的 是 是的 谢 谢谢 はい いい いえ`)
	speechTerms = termsOf("say said told write wrote mention ask talk")
	goOn        = regexp.MustCompile(`(?i)\b(go|carry|keep) (on|ahead|going|for it)\b`)

	yesOrNo     = regexp.MustCompile(`(?i)^\W*(yes|yeah|yep|sure|no|nope|nah|never|not really|ja|nein|oui|non|sí|да|нет)\s*([,.!;:–—-]|$)`)
	choice      = regexp.MustCompile(`(?i)\b(the (first|second|third|last|other) (one|option)|the (former|latter)|that one|option \w\b)`)
	firstPerson = regexp.MustCompile(`(?i)\b(i|me|my|mine|myself)\b`)
	// backReference matches the words by which a question points to the one before.
	backReference = regexp.MustCompile(`(?i)\b(it|that|this|them|those|these|ones?|there|instead)\b\W*$|^\W*(and|what about|how about)\b|` +
		`\b(is|was|does|will|are|do) (it|that|they|those)\b`)

	negation  = regexp.MustCompile(`(?i)\b(not|no|never|none|nobody|nothing|neither|nor|without|cannot|nicht|kein\w*|nie|pas|jamais|nunca)\b|n['’]t\b`)
	condition = regexp.MustCompile(`(?i)\b(if|unless|only|when|whenever|except|but|until|before|after|while|or|used to|would|might|may|` +
		`wenn|falls|nur)\b`)
)

// terms is a set of text.Terms.
type terms map[string]bool

func termsOf(s string) terms {
	set := terms{}
	for term := range text.Terms(s) {
		set[term] = true
	}
	return set
}

// without returns the terms that another set lacks.
func (t terms) without(other terms) terms {
	rest := terms{}
	for term := range t {
		if !other[term] {
			rest[term] = true
		}
	}
	return rest
}

// shared returns how many of the terms another set has too.
func (t terms) shared(other terms) int { return len(t) - len(t.without(other)) }

func topicTerms(s string) terms {
	return termsOf(goOn.ReplaceAllString(clip(s, searchedBytesMax), "")).without(fillers)
}

// hasTopic reports whether a text says more than "ok" or "Any ideas?".
func hasTopic(s string) bool { return len(topicTerms(s)) > 0 }

// isFollowUp reports whether a question can only be understood with the one before it.
func isFollowUp(question string) bool {
	const termsMax = 2
	n := len(topicTerms(question))
	return n == 0 || n <= termsMax && backReference.MatchString(question)
}

func isFirstPerson(s string) bool { return firstPerson.MatchString(s) }

// isBrief reports whether a message may be an answer that needs its question.
func isBrief(message string) bool {
	const yesOrNoTokensMax = 4 * briefTokensMax
	if len(message) > searchedBytesMax || isQuestion(message) && hasTopic(message) {
		return false
	}

	tokens := tokensIn(message)
	return tokens <= briefTokensMax || tokens <= yesOrNoTokensMax && yesOrNo.MatchString(message)
}

// isBare reports whether a message says nothing without the one before it, as "Yes, always." does.
func isBare(message string) bool {
	return isBrief(message) && (!hasTopic(message) || yesOrNo.MatchString(message) || choice.MatchString(message))
}

// standsAlone reports whether a message is a statement of its own. "The red one" is none.
func standsAlone(message string) bool {
	const wordsMin = 4
	return !isBrief(message) || !isBare(message) && len(wordsOf(message)) >= wordsMin
}

// keepsQualifiers reports whether a fact is negated if its message is, and has all its conditions.
// Terms leave these words out.
func keepsQualifiers(fact, message string) bool {
	if len(negation.FindAllString(fact, -1)) != len(negation.FindAllString(message, -1)) {
		return false
	}

	kept := condition.FindAllString(strings.ToLower(fact), -1)
	isLost := func(word string) bool { return !slices.Contains(kept, word) }
	return !slices.ContainsFunc(condition.FindAllString(strings.ToLower(message), -1), isLost)
}
