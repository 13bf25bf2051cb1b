package relevance

import (
	"math"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/vectord/vectord/api"
)

// Period is a time that a text names, from From until just before To. Both are on the clock of the
// text's zone, as if that was UTC.
type Period struct {
	From, To api.Datetime
	Yearly   bool // the question names no year; From and To are in anyYear
	// Relative periods count from today. They usually ask for what was said then, so the score of a
	// date halves as soon as it is outside.
	Relative bool
}

const (
	periodsMax    = 8    // of one text
	datedBytesMax = 4096 // only the beginning of a text is searched for dates
	anyYear       = 2000 // a leap year, so that it has all days

	day = 24 * 3600 * 1_000_000 // in microseconds
	// People talk about an event for some days after it, and less before it. So the score of a date
	// halves with each halfBefore before a period, and with each halfAfter after it.
	halfBefore, halfAfter = day, 4 * day
)

// dateScore returns the part of the relevance that a text gets for its creation time.
func (q *Question) dateScore(created api.Datetime) float64 {
	if len(q.Periods) == 0 || created == 0 {
		return 0
	}
	const halvingsMax = 8 // a smaller score would only clutter the result
	if n := q.halvings(q.Zone.local(created)); n <= halvingsMax {
		return dateWeight * math.Exp2(-n)
	}
	return 0
}

// halvings returns how far a time is from the nearest period, in halvings of the score.
func (q *Question) halvings(t api.Datetime) float64 {
	least := math.Inf(1)
	for _, p := range q.Periods {
		at := t
		if p.Yearly {
			at = inAnyYear(t)
		}
		n := max(float64(p.From-at)/halfBefore, float64(at-p.To)/halfAfter, 0)
		switch {
		case n > 0 && p.Relative:
			n++
		case n > 0: // otherwise the next day could hardly be told from the right one
			n += 0.5
		}
		least = min(least, n)
	}
	return least
}

func inAnyYear(t api.Datetime) api.Datetime {
	moment := time.UnixMicro(int64(t)).UTC()
	return api.Datetime(moment.AddDate(anyYear-moment.Year(), 0, 0).UnixMicro())
}

// periodsOf finds the dates in an English text, and those in the forms 2026-08-04 and 4.8.2026. It
// skips 4/8/2026, because that is another day in another country. Libraries that parse dates in
// texts return moments, and cannot tell "May 2026" from its first day. The result relative has the
// words of the relative periods.
func periodsOf(s string, now api.Datetime) (periods []Period, relative string) {
	words := strings.FieldsFunc(strings.ToLower(s[:min(len(s), datedBytesMax)]), func(r rune) bool {
		return !unicode.IsLetter(r) && !unicode.IsDigit(r) && r != '-' && r != '.'
	})
	for i := range words {
		words[i] = strings.Trim(words[i], "-.")
	}
	p := phrase{words: words, today: time.UnixMicro(int64(now)).UTC().Truncate(24 * time.Hour)}
	joins := -1 // a period that begins at this word ends the range which the last period began
	for p.at < len(words) && len(periods) < periodsMax {
		period, n := p.period()
		if n == 0 {
			p.at++
			continue
		}
		if period.Relative {
			relative += strings.Join(words[p.at:p.at+n], " ") + " "
		}
		found := p.opened(period)
		if p.at == joins && len(periods) > 0 {
			found, periods = rangeOf(periods[len(periods)-1], period), periods[:len(periods)-1]
		}
		if p.is(-1, "between") && p.is(n, "and") || p.is(-1, "from") && p.is(n, "to", "until") {
			joins = p.at + n + 1
		}
		periods, p.at = append(periods, found...), p.at+n
	}
	return periods, relative
}

// rangeOf returns the time from the beginning of one period to the end of another. If only the last
// one has a year, the first is the latest such time before it.
func rangeOf(first, last Period) []Period {
	switch {
	case first.Yearly && last.Yearly && first.From > last.From: // it includes the turn of the year
		year := calendar(anyYear, 1, 1, years)
		first.To, last.From = year.To, year.From
		return []Period{first, last}
	case first.Yearly && !last.Yearly:
		from := time.UnixMicro(int64(first.From)).UTC().AddDate(time.UnixMicro(int64(last.From)).UTC().Year()-anyYear, 0, 0)
		if from.UnixMicro() > int64(last.From) {
			from = from.AddDate(-1, 0, 0)
		}
		first.From = api.Datetime(from.UnixMicro())
	case last.Yearly && !first.Yearly:
		return []Period{first, last}
	}
	last.From = min(first.From, last.From)
	return []Period{last}
}

// opened returns the time that a period stands for after "before", "after" or "since". In "the week
// before 9 June" it stays, because the score of a date falls off around it.
func (p *phrase) opened(period Period) []Period {
	_, ofUnit := unitNames[strings.TrimSuffix(p.word(-2), "s")]
	_, ofWeekday := weekdayNames[p.word(-2)]
	const ever = 100 * 365 * day
	switch {
	case !p.is(-1, "before", "after", "since") || ofUnit || ofWeekday || p.is(-2, "weekend", "night", "just", "right"):
	case period.Yearly:
		return nil // each time is before and after some June
	case p.is(-1, "before"):
		period.From, period.To = period.From-ever, period.From
	case p.is(-1, "after"):
		period.From, period.To = period.To, period.To+ever
	default:
		period.To += ever
	}
	return []Period{period}
}

// phrase reads a date that begins at a word of a text. Its methods take the offsets of words from
// there. Those that return a Period also return its number of words, or 0 if they find none.
type phrase struct {
	words []string
	at    int
	today time.Time
}

func (p *phrase) word(i int) string {
	if i += p.at; i >= 0 && i < len(p.words) {
		return p.words[i]
	}
	return ""
}

func (p *phrase) is(i int, oneOf ...string) bool { return slices.Contains(oneOf, p.word(i)) }

func (p *phrase) period() (Period, int) {
	if period, n := p.relative(); n > 0 {
		period.Relative = true
		return period, n
	}
	if period, n := p.withMonth(); n > 0 {
		return period, n
	}
	if year, ok := p.year(0); ok && p.leadsToDate() {
		return calendar(year, 1, 1, years), 1
	}
	word, _, _ := strings.Cut(p.word(0), "t") // without the time of day
	for _, form := range []struct {
		layout string
		unit   unit
	}{{"2006-01-02", days}, {"2.1.2006", days}, {"2006-01", months}} {
		if len(word) < len("2006-01") || word[0] > '9' {
			break
		}
		if t, err := time.Parse(form.layout, word); err == nil && plausibleYear(t.Year()) {
			return calendar(t.Year(), t.Month(), t.Day(), form.unit), 1
		}
	}
	return Period{}, 0
}

// leadsToDate reports whether the word before the phrase shows that a date follows. Without that,
// 2023 may be the number of an order, and May a verb or a name.
func (p *phrase) leadsToDate() bool {
	return p.is(-1, "in", "during", "since", "early", "late", "mid", "throughout", "between", "summer", "winter", "spring", "autumn") ||
		p.is(-1, "and") && p.is(-3, "between") || p.is(-1, "from") && p.is(1, "to", "until") || p.is(-1, "to", "until") && p.is(-3, "from") ||
		p.is(-1, "of") && p.is(-2, "end", "beginning", "start", "middle", "month", "week", "weekend", "half", "summer", "winter", "spring", "autumn", "fall")
}

// withMonth reads "4 August 2026", "August 4th", "August 2026", "in August" and "last August".
func (p *phrase) withMonth() (Period, int) {
	n := 0
	dayOfMonth, dated := p.dayOfMonth(0)
	if dated {
		n = 1
		if p.is(1, "of") {
			n = 2
		}
	}
	month, ok := monthNames[p.word(n)]
	if !ok {
		return Period{}, 0
	}
	n++
	if !dated {
		if dayOfMonth, dated = p.dayOfMonth(n); dated {
			n++
		}
	}
	length := days
	if !dated {
		dayOfMonth, length = 1, months
	}
	if _, ok := p.year(n + 1); ok && p.is(n, "of") {
		n++
	}
	if year, ok := p.year(n); ok {
		return calendar(year, month, dayOfMonth, length), n + 1
	}
	switch year := p.today.Year(); {
	case p.is(n, "last") && p.is(n+1, "year"):
		return calendar(year-1, month, dayOfMonth, length), n + 2
	case p.is(n, "this") && p.is(n+1, "year"):
		return calendar(year, month, dayOfMonth, length), n + 2
	case p.is(-1, "last") && month >= p.today.Month():
		return calendar(year-1, month, dayOfMonth, length), n
	case p.is(-1, "last") || p.is(-1, "this") && month != time.May:
		return calendar(year, month, dayOfMonth, length), n
	case p.leadsToDate() || dated && (month != time.May || n > 2 || p.is(-1, "on", "the", "from", "and", "to") || p.is(0, "may")):
		period := calendar(anyYear, month, dayOfMonth, length)
		period.Yearly = true
		return period, n
	}
	return Period{}, 0
}

// relative reads "yesterday", "next week", "on Monday", "the past 3 days" and "two months ago".
func (p *phrase) relative() (Period, int) {
	switch {
	case p.is(0, "today", "tonight"):
		return p.ago(0, days), 1
	case p.is(0, "this") && p.is(1, "morning", "afternoon", "evening"):
		return p.ago(0, days), 2
	case p.is(0, "day") && p.is(1, "before") && p.is(2, "yesterday"):
		return p.ago(2, days), 3
	case p.is(0, "yesterday"):
		return p.ago(1, days), 1
	case p.is(0, "day") && p.is(1, "after") && p.is(2, "tomorrow"):
		return p.ago(-2, days), 3
	case p.is(0, "tomorrow"):
		return p.ago(-1, days), 1
	case p.is(0, "next", "coming") && p.is(1, "weekend"):
		saturday := p.daysSince(time.Saturday, false) - 7
		return Period{From: p.ago(saturday, days).From, To: p.ago(saturday-1, days).To}, 2
	case p.is(0, "last") && p.is(1, "night"):
		return p.ago(1, days), 2
	case p.is(0, "last", "this", "the") && p.is(1, "weekend") && !p.is(2, "of", "before", "after"):
		sunday := p.daysSince(time.Sunday, p.is(0, "last"))
		if p.today.Weekday() == time.Saturday && !p.is(0, "last") {
			sunday = -1
		}
		return Period{From: p.ago(sunday+1, days).From, To: p.ago(sunday, days).To}, 2
	}
	if weekday, ok := weekdayNames[p.word(1)]; ok && p.is(0, "last", "on", "this", "since") && !p.is(2, "before", "after") {
		next := phrase{p.words, p.at + 2, p.today}
		if _, n := next.withMonth(); n == 0 { // otherwise the date says which one
			return p.ago(p.daysSince(weekday, p.is(0, "last")), days), 2
		}
	}
	if weekday, ok := weekdayNames[p.word(1)]; ok && p.is(0, "next", "coming") {
		return p.ago(p.daysSince(weekday, false)-7, days), 2
	}
	if u, ok := unitNames[p.word(1)]; ok && !p.is(2, "of", "before", "after") { // not "the last week of May"
		switch {
		case p.is(0, "past") || p.is(0, "last") && p.is(-1, "the"):
			return p.latest(1, u), 2
		case p.is(0, "last"):
			return p.ago(1, u), 2
		case p.is(0, "this"):
			return p.ago(0, u), 2
		case p.is(0, "next") && !p.is(-1, "the"): // "the next day" counts from another one
			return p.ago(-1, u), 2
		}
	}
	if u, ok := unitNames[strings.TrimSuffix(p.word(2), "s")]; ok && p.is(0, "couple") && p.is(3, "ago") {
		return p.ago(2, u), 4
	}
	count, counted := p.count(0)
	u, ok := unitNames[strings.TrimSuffix(p.word(1), "s")]
	switch {
	case counted && ok && p.is(2, "ago"):
		return p.ago(count, u), 3
	case counted && ok && p.is(-1, "in"):
		return p.ago(-count, u), 2
	case counted && ok && p.is(-1, "last", "past"):
		return p.latest(count, u), 2
	}
	return Period{}, 0
}

// daysSince returns the number of days since the latest given weekday. That may be today, unless
// earlier is set.
func (p *phrase) daysSince(w time.Weekday, earlier bool) int {
	n := int(p.today.Weekday()+7-w) % 7
	if n == 0 && earlier {
		return 7
	}
	return n
}

// ago returns the day, week, month or year that lies n before the present one. Weeks begin on
// Monday.
func (p *phrase) ago(n int, u unit) Period {
	year, month, dayOfMonth := p.today.Date()
	switch u {
	case weeks:
		dayOfMonth -= p.daysSince(time.Monday, false)
	case months:
		dayOfMonth = 1
	case years:
		month, dayOfMonth = time.January, 1
	}
	return calendar(year-n*u.years, month-time.Month(n*u.months), dayOfMonth-n*u.days, u)
}

// latest returns the n days, weeks, months or years until today.
func (p *phrase) latest(n int, u unit) Period {
	from := p.today.AddDate(-n*u.years, -n*u.months, -n*u.days)
	return Period{From: api.Datetime(from.UnixMicro()), To: p.ago(0, days).To}
}

func (p *phrase) count(i int) (int, bool) {
	if n, ok := countNames[p.word(i)]; ok {
		return n, true
	}
	n, ok := digits(p.word(i), 3)
	return n, ok
}

func (p *phrase) dayOfMonth(i int) (int, bool) {
	word := p.word(i)
	for _, suffix := range []string{"st", "nd", "rd", "th"} {
		word = strings.TrimSuffix(word, suffix)
	}
	n, ok := digits(word, 2)
	return n, ok && n >= 1 && n <= 31
}

func (p *phrase) year(i int) (int, bool) {
	n, ok := digits(p.word(i), 4)
	return n, ok && plausibleYear(n)
}

func plausibleYear(year int) bool { return year >= 1900 && year < 2200 }

// digits parses a number that has at most so many digits.
func digits(word string, most int) (int, bool) {
	if word == "" || len(word) > most || word[0] > '9' {
		return 0, false
	}
	n, err := strconv.Atoi(word)
	return n, err == nil
}

// A unit is a length of time in the calendar.
type unit struct{ years, months, days int }

var days, weeks, months, years = unit{days: 1}, unit{days: 7}, unit{months: 1}, unit{years: 1}

// calendar returns the period of one unit that begins on a day.
func calendar(year int, month time.Month, dayOfMonth int, u unit) Period {
	from := time.Date(year, month, dayOfMonth, 0, 0, 0, 0, time.UTC)
	return Period{From: api.Datetime(from.UnixMicro()), To: api.Datetime(from.AddDate(u.years, u.months, u.days).UnixMicro())}
}

var (
	unitNames  = map[string]unit{"day": days, "week": weeks, "month": months, "year": years}
	countNames = map[string]int{"a": 1, "one": 1, "two": 2, "couple": 2, "three": 3, "few": 3, "four": 4, "five": 5, "six": 6,
		"seven": 7, "eight": 8, "nine": 9, "ten": 10, "eleven": 11, "twelve": 12}
	weekdayNames = map[string]time.Weekday{}
	monthNames   = map[string]time.Month{"sept": time.September}
)

func init() {
	for w := time.Sunday; w <= time.Saturday; w++ {
		weekdayNames[strings.ToLower(w.String())] = w
	}
	for m := time.January; m <= time.December; m++ {
		name := strings.ToLower(m.String())
		monthNames[name], monthNames[name[:3]] = m, m
	}
}
