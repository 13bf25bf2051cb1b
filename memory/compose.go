package memory

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/text"
)

// This file writes the text of a context.

const (
	// One text gets at most an excerptsMin-th of the budget, or excerptTokensMin.
	excerptsMin, excerptTokensMin = 10, 100
	// searchedBytesMax is how much of a long text without a passage is searched for its excerpt.
	searchedBytesMax = 2_000
)

// The sections of a context, in order.
const (
	sectionPinned = iota
	sectionFacts
	sectionMessages
	sectionDocuments
)

var headings = [...]string{"Always keep in mind:\n", "Known facts:\n", "From earlier conversations:\n", "From documents:\n"}

// composer fills a context.
type composer struct {
	zone          *time.Location
	words         []string // of the question
	excerptTokens int
	outdated      map[api.PointID]bool // see follower

	head     string
	headings [len(headings)]string
	tokens   int // of head, and of all sections with lines
	sections [len(headings)][]line
	have     map[string]bool // the normalized text of each line
	out      api.Recalled
}

type line struct {
	text    string
	created api.Datetime
}

func newComposer(q *api.RecallQuery, now time.Time, outdated map[api.PointID]bool) *composer {
	head := now.Format("Today is Monday, 2006-01-02.\n")
	words := wordsOf(clip(q.Text, searchedBytesMax))
	slices.Sort(words)
	return &composer{zone: now.Location(), words: slices.Compact(words), excerptTokens: max(q.Tokens/excerptsMin, excerptTokensMin),
		outdated: outdated, head: head, headings: headings, tokens: tokensIn(head), have: map[string]bool{},
		out: api.Recalled{Memories: []api.RecalledMemory{}}}
}

// noteSession changes the heading of the messages if some hits belong to the asking session. They
// get no section of their own, because all messages must stay in the order of time.
func (c *composer) noteSession(session string, hits []candidate) {
	if session != "" && slices.ContainsFunc(hits, func(h candidate) bool { return h.isMessage() && h.memory.Scope.SessionID == session }) {
		c.headings[sectionMessages] = "From this and earlier conversations:\n"
	}
}

// addAll adds each candidate that is no repeat, if the context then has at most so many tokens.
func (c *composer) addAll(candidates []candidate, tokensMax int) {
	const usefulTokensMin = 15 // a shorter excerpt says nothing
	isBest := true
	for i := range candidates {
		one := &candidates[i]
		text := clip(one.text, max(searchedBytesMax, 2*tokensMax))
		key := normalized(text)
		if c.have[key] {
			continue
		}
		section, label, created := c.place(one)
		fixed := tokensIn(label + "\n")
		if len(c.sections[section]) == 0 {
			fixed += tokensIn(c.headings[section])
		}
		tokens := c.excerptTokens
		if one.memory != nil && one.memory.Pinned { // a rule should not lose its exception
			tokens = max(tokens, tokensMax/2)
		} else if isBest { // it is shortened to fit; the others would only be fragments
			tokens, isBest = max(min(tokens, tokensMax-c.tokens-fixed-1), usefulTokensMin), false
		}
		excerpt := excerptOf(withGaps(text, false, len(text) < len(one.text)), c.words, tokens)
		if cost := fixed + tokensIn(" "+excerpt); c.tokens+cost <= tokensMax {
			c.tokens, c.have[key] = c.tokens+cost, true
			c.sections[section] = append(c.sections[section], line{label + " " + excerpt + "\n", created})
			c.record(one, excerpt)
		}
	}
}

// place returns the section of a candidate, and the beginning of its line.
func (c *composer) place(one *candidate) (section int, label string, created api.Datetime) {
	if d := one.document; d != nil {
		return sectionDocuments, "- " + text.OneLine(strings.TrimSuffix(d.Document+", "+d.Heading, ", ")) + ":", 0
	}
	m, label := one.memory, "-"
	if days := c.days(one); len(days) > 0 {
		label += " (" + strings.Join(days, ", ") + ")"
	}
	section = sectionFacts
	if one.isMessage() {
		section, label = sectionMessages, label+" "+text.OneLine(cmp.Or(m.Speaker, m.Role, "somebody"))
		if c.outdated[*m.ID] {
			label += ", since changed"
		}
		label += ":"
	}
	if m.Pinned {
		section = sectionPinned
	}
	return section, label, m.Created
}

// days returns the last days on which a text was stored, in order.
func (c *composer) days(one *candidate) (days []string) {
	const daysMax = 5
	for _, t := range append([]api.Datetime{one.memory.Created}, one.again...) {
		if t != 0 {
			days = append(days, time.UnixMicro(int64(t)).In(c.zone).Format(time.DateOnly))
		}
	}
	slices.Sort(days)
	if days = slices.Compact(days); len(days) > daysMax {
		return append([]string{"…"}, days[len(days)-daysMax:]...)
	}
	return days
}

func (c *composer) record(one *candidate, excerpt string) {
	if one.document != nil {
		hit := *one.document
		hit.Text = excerpt
		c.out.Documents = append(c.out.Documents, hit)
		return
	}
	m := one.memory
	c.out.Memories = append(c.out.Memories, api.RecalledMemory{ID: *m.ID, Text: excerpt, Score: one.score, Kind: m.Kind, Scope: m.Scope,
		Created: m.Created, Pinned: m.Pinned, Role: m.Role, Speaker: m.Speaker, Sources: m.Sources, Importance: m.Importance, Metadata: m.Metadata})
}

// recalled returns the context. Its lines are in the order of time, so that a reader sees which of
// two statements is the newer one.
func (c *composer) recalled() api.Recalled {
	if len(c.have) == 0 {
		return c.out
	}
	var b strings.Builder
	b.WriteString(c.head)
	for i, lines := range c.sections {
		if len(lines) > 0 {
			b.WriteString(c.headings[i])
		}
		slices.SortStableFunc(lines, func(a, b line) int { return a.created.Compare(b.created) })
		for _, l := range lines {
			b.WriteString(l.text)
		}
	}
	c.out.Text = b.String()
	c.out.Tokens = tokensIn(c.out.Text)
	return c.out
}

// withGaps returns a part of a text, with marks where more comes before or after it.
func withGaps(part string, before, after bool) string {
	if before {
		part = "… " + part
	}
	if after {
		part += " …"
	}
	return part
}
