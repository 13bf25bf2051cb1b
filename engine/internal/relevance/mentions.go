package relevance

import (
	"math"

	"github.com/vectord/vectord/api"
)

// A mention is a date in a stored text, such as the day of an appointment.
//
// The day that "tomorrow" means depends on the writer's zone, which is taken to be the asker's. The
// index does not know it, so it has such a date once for each day on which the text may have been
// written somewhere.
type mention struct {
	Period
	written api.Datetime // the beginning of that day; only for a relative period
}

// mentionsOf returns the dates in the beginning of a text.
func mentionsOf(s string, created api.Datetime) (mentions []mention) {
	for _, written := range [...]api.Datetime{dayOf(created), dayOf(created) - day, dayOf(created) + day} {
		periods, relative := periodsOf(s, written)
		for _, p := range periods {
			if p.Relative && created != 0 || !p.Relative && written == dayOf(created) {
				mentions = append(mentions, mention{p, written})
			}
		}
		if relative == "" {
			break
		}
	}
	return mentions
}

func dayOf(t api.Datetime) api.Datetime { return api.Datetime(math.Floor(float64(t)/day)) * day }

// dateOf returns the part of the relevance that a text gets for its creation or its mentions.
func (q *Question) dateOf(e *entry) float64 {
	return max(q.dateScore(e.turn.Created), dateWeight*q.mentioned(e))
}

// mentioned returns the largest share of a mention that lies in a period of the question. So "on 7
// May" answers a question about May, but "in May" says little about the 7th.
func (q *Question) mentioned(e *entry) (share float64) {
	for _, m := range e.mentions() {
		if m.Relative && m.written != dayOf(q.Zone.local(e.turn.Created)) {
			continue
		}
		for _, p := range q.Periods {
			from, length := m.From, m.To-m.From
			switch {
			case p.Yearly && !m.Yearly:
				from = inAnyYear(from)
			case m.Yearly && !p.Yearly && p.To-p.From > yearlyDaysMax*day:
				continue // any year has that date
			case m.Yearly && !p.Yearly:
				p.From, p.To = inAnyYear(p.From), inAnyYear(p.From)+p.To-p.From
			}
			share = max(share, float64(min(from+length, p.To)-max(from, p.From))/float64(length))
		}
	}
	return share
}

// yearlyDaysMax is the longest period of a question that a date without a year can answer.
const yearlyDaysMax = 31
