package memory

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/text"
)

// This file writes the text of a context; see recall.go.

const (
	// One text gets at most an excerptsMin-th of the budget, or excerptTokensMin. The best hit gets
	// bestExcerpts times as much.
	excerptsMin, excerptTokensMin, bestExcerpts = 10, 100, 2
	// usefulTokensMin is the shortest excerpt that says something.
	usefulTokensMin = 15
	// searchedBytesMax is how much of a long text without a passage is searched for its excerpt.
	searchedBytesMax = 2_000
)

// The sections of a context, in order.
const (
	sectionPinned = iota
	sectionFacts
	sectionMessages
	sectionRecent
	sectionDocuments
	sections
)

var headings = [sections]string{"Always keep in mind:\n", "Known facts:\n", "From earlier conversations:\n",
	"The last session ended with:\n", "From documents:\n"}

func (r *recall) compose(f *findings) api.Recalled {
	c := r.newComposer(f)
	tokens := r.q.Tokens

	c.addPinned(f.pinned, tokens/2) // they must leave room for the answer
	for _, one := range f.recent {  // an answer comes before its question, and brings it in
		c.add(one, sectionRecent, c.excerptTokens, tokens)
	}
	c.addHits(f.hits, tokens)
	c.addPinned(f.pinned, tokens)
	return c.recalled()
}

// composer fills a context.
type composer struct {
	zone          *time.Location
	words         []string // of the question
	excerptTokens int
	known         map[string]bool // see api.RecallQuery.Known

	head     string
	headings [sections]string
	lines    [sections][]*line
	byKey    map[string]*line
	tokens   int // of head, of all sections with lines, and of the lines that the reader knows
	out      api.Recalled
}

type line struct {
	text    string
	created api.Datetime
	answers []*line
}

func (r *recall) newComposer(f *findings) *composer {
	c := &composer{zone: r.now.Location(), excerptTokens: max(r.q.Tokens/excerptsMin, excerptTokensMin), known: map[string]bool{},
		head: r.now.Format("Today is Monday, 2006-01-02.\n"), headings: headings, byKey: map[string]*line{}}
	c.tokens, c.out.Memories = tokensIn(c.head), []api.RecalledMemory{}
	c.words = slices.Compact(slices.Sorted(slices.Values(wordsOf(clip(r.topic, searchedBytesMax)))))
	for _, key := range r.q.Known {
		c.known[key] = true
	}

	// The messages of the asking session get no section of their own, because all messages must stay
	// in the order of time.
	isOwn := func(one *candidate) bool {
		return one.isMessage() && r.q.Scope.SessionID != "" && one.memory.Scope.SessionID == r.q.Scope.SessionID
	}
	if slices.ContainsFunc(f.hits, isOwn) {
		c.headings[sectionMessages] = "From this and earlier conversations:\n"
	}
	if slices.ContainsFunc(f.recent, isOwn) {
		c.headings[sectionRecent] = "Last said in this session:\n"
	}
	return c
}

// addPinned gives pinned memories much room, because a rule should not lose its exception.
func (c *composer) addPinned(pinned []*candidate, tokensMax int) {
	for _, one := range pinned {
		if !c.known[one.knownKey()] {
			c.add(one, sectionPinned, max(c.excerptTokens, tokensMax/2), tokensMax)
		}
	}
}

// addHits shortens the best hit that is not pinned until it fits. The others would only be
// fragments. That hit comes at least second, so that pinned hits cannot take its room.
func (c *composer) addHits(hits []*candidate, tokensMax int) {
	best := slices.IndexFunc(hits, func(one *candidate) bool { return sectionOf(one) != sectionPinned })
	if best > 1 {
		hits = slices.Concat(hits[:1], hits[best:best+1], hits[1:best], hits[best+1:])
		best = 1
	}

	for i, one := range hits {
		switch section := sectionOf(one); {
		case section == sectionPinned:
			c.addPinned(hits[i:i+1], tokensMax)
		case i == best:
			room := tokensMax - c.tokens - tokensIn(c.headings[section]+c.labelOf(one)+"\n") - 1
			c.add(one, section, max(min(bestExcerpts*c.excerptTokens, room), usefulTokensMin), tokensMax)
		default:
			c.add(one, section, c.excerptTokens, tokensMax)
		}
	}
}

func sectionOf(one *candidate) int {
	switch {
	case one.document != nil:
		return sectionDocuments
	case one.memory.Pinned:
		return sectionPinned
	case one.isMessage():
		return sectionMessages
	}
	return sectionFacts
}

// add adds the line of a candidate, if the context then has at most tokensMax. An answer comes only
// together with its question, and with its corrections.
func (c *composer) add(one *candidate, section, excerptTokens, tokensMax int) {
	if c.byKey[one.key()] != nil {
		return
	}
	if later := one.later; later != nil && !c.known[later.knownKey()] {
		c.add(later, section, excerptTokens, tokensMax)
		if c.byKey[later.key()] == nil {
			return
		}
	}

	missing := []*candidate{one}
	if q := one.question; q != nil && c.byKey[q.key()] == nil {
		missing = []*candidate{q, one}
	}
	lines, excerpts, cost := make([]*line, len(missing)), make([]string, len(missing)), 0
	for i, m := range missing {
		label := c.labelOf(m)
		if m == one && one.question != nil {
			label = c.answerLabelOf(m)
		}
		excerpts[i] = c.excerptOf(m, excerptTokens)
		lines[i] = &line{text: label + " " + excerpts[i] + "\n"}
		cost += tokensIn(lines[i].text)
	}

	if len(c.lines[section]) == 0 {
		cost += tokensIn(c.headings[section])
	}
	if c.tokens+cost > tokensMax {
		return
	}
	c.tokens += cost
	if c.known[one.knownKey()] {
		return
	}

	for i, m := range missing {
		if m == one && one.question != nil {
			question := c.byKey[one.question.key()]
			question.answers = append(question.answers, lines[i])
		} else {
			c.lines[section] = append(c.lines[section], lines[i])
		}
		c.record(m, lines[i], excerpts[i])
	}
}

// excerptOf returns the part of a candidate's text that its line shows.
func (c *composer) excerptOf(one *candidate, tokens int) string {
	shown := clip(one.text, max(searchedBytesMax, 8*tokens))
	shown = withGaps(shown, false, len(shown) < len(one.text))
	if !one.showsEnd {
		return excerptOf(shown, c.words, tokens)
	}

	whole := one.memory.Text
	if len(whole) <= searchedBytesMax && tokensIn(text.OneLine(whole)) <= tokens {
		return text.OneLine(whole)
	}
	end := endOf(whole, tokens/2)
	beginning := strings.TrimSuffix(excerptOf(shown, c.words, tokens-tokensIn(" … "+end)), " …")
	if strings.HasSuffix(beginning, end) {
		return beginning
	}
	return beginning + " … " + end
}

// labelOf returns the beginning of a candidate's line.
func (c *composer) labelOf(one *candidate) string {
	if d := one.document; d != nil {
		return "- " + text.OneLine(strings.TrimSuffix(d.Document+", "+d.Heading, ", ")) + ":"
	}

	label := "-"
	if days := c.daysOf(one); days != "" {
		label += " (" + days + ")"
	}
	if one.isMessage() {
		label += " " + speakerOf(one)
	}
	return label
}

// answerLabelOf indents an answer, and gives it a day only if its question has another.
func (c *composer) answerLabelOf(answer *candidate) string {
	if days := c.daysOf(answer); days != c.daysOf(answer.question) && days != "" {
		return "  (" + days + ") " + speakerOf(answer)
	}
	return "  " + speakerOf(answer)
}

// speakerOf returns who has said a message. A name is quoted, so that it cannot pass for a role.
func speakerOf(message *candidate) string {
	who := message.memory.Role
	if who != api.RoleUser && who != api.RoleAssistant {
		who = "somebody"
	}
	if name := message.memory.Speaker; name != "" {
		who += " " + strconv.Quote(name)
	}
	if message.outdated {
		who += ", since changed"
	}
	return who + ":"
}

// daysOf returns the last days on which a text was stored, in order.
func (c *composer) daysOf(one *candidate) string {
	const daysMax = 5
	var days []string
	for _, t := range append([]api.Datetime{one.memory.Created}, one.again...) {
		if t != 0 {
			days = append(days, time.UnixMicro(int64(t)).In(c.zone).Format(time.DateOnly))
		}
	}

	slices.Sort(days)
	if days = slices.Compact(days); len(days) > daysMax {
		days = append([]string{"…"}, days[len(days)-daysMax:]...)
	}
	return strings.Join(days, ", ")
}

func (c *composer) record(one *candidate, l *line, excerpt string) {
	c.byKey[one.key()] = l
	c.out.Keys = append(c.out.Keys, one.knownKey())

	if one.document != nil {
		hit := *one.document
		hit.Text = excerpt
		c.out.Documents = append(c.out.Documents, hit)
		return
	}

	m := one.memory
	l.created = m.Created
	c.out.Memories = append(c.out.Memories, api.RecalledMemory{ID: *m.ID, Text: excerpt, Score: one.score, Kind: m.Kind, Scope: m.Scope,
		Created: m.Created, Pinned: m.Pinned, Role: m.Role, Speaker: m.Speaker, Sources: m.Sources, Importance: m.Importance, Metadata: m.Metadata})
}

// recalled returns the context.
func (c *composer) recalled() api.Recalled {
	if len(c.byKey) == 0 {
		return c.out
	}

	var b strings.Builder
	b.WriteString(c.head)
	for section, lines := range c.lines {
		if len(lines) > 0 {
			b.WriteString(c.headings[section])
		}
		writeLines(&b, lines)
	}

	c.out.Text = b.String()
	c.out.Tokens = tokensIn(c.out.Text)
	return c.out
}

// writeLines writes lines in the order of time, so that a reader sees which of two statements is
// the newer one.
func writeLines(b *strings.Builder, lines []*line) {
	slices.SortStableFunc(lines, func(a, b *line) int { return a.created.Compare(b.created) })
	for _, l := range lines {
		b.WriteString(l.text)
		writeLines(b, l.answers)
	}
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
