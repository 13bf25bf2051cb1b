package cron

import (
	"regexp"
	"strings"
	"time"
	_ "time/tzdata" // containers often have no time zones

	"github.com/netresearch/go-cron"

	"github.com/vectord/vectord/api"
)

// Cron has runs that follow the clock of a time zone. Any goroutine may use it.
//
// When clocks change, a time of day may be skipped or occur twice. Cron follows these rules, which
// no Go library implements (docs/internals/decisions/scheduler.md):
//
//   - If the hour field allows all hours, a task is due whenever the clock shows a matching minute,
//     also in both copies of a repeated hour.
//   - Otherwise, the task is due once at each matching time. If the clock skips the time, the task
//     is due right after the gap. If the clock repeats the time, only its first occurrence counts.
type Cron struct {
	spec      interface{ Next(time.Time) time.Time } // works with clock readings as if they were UTC
	zone      *time.Location
	everyHour bool
}

// searchYears is how far ahead the next run is searched. For example, 29 February is only a Friday
// every 28 or 40 years.
const searchYears = 100

// The parser reads expressions like cron does: a day must match the day of the month or the day of
// the week. If one of these fields begins with a star, the day must match both.
var parser = cron.MustNewParser(cron.Minute | cron.Hour | cron.Dom | cron.Month | cron.Dow | cron.Extended | cron.DowOrDom |
	cron.StepWildcard | cron.StrictDays).WithMaxSearchYears(searchYears)

// lastWeekday finds days such as 5L, the last Friday of a month. The library expects 5#L instead.
var lastWeekday = regexp.MustCompile(`(?i)\b([0-7]|sun|mon|tue|wed|thu|fri|sat)L\b`)

// fieldNames are the fields of an expression.
const fieldNames = "minute, hour, day of month, month and day of week"

// ParseCron reads a cron expression of five fields. zone is the name of an IANA time zone. If it is
// empty, the time zone is UTC.
func ParseCron(expression, zone string) (*Cron, error) {
	fields := strings.Fields(expression)
	if len(fields) != 5 {
		return nil, api.Errorf(api.KindUnprocessable, "cron: %.80q has %d fields, expected 5: %s", expression, len(fields),
			fieldNames)
	}
	fields[4] = lastWeekday.ReplaceAllString(fields[4], "$1#L")
	parsed, err := parser.Parse(strings.Join(fields, " "))
	if err != nil {
		return nil, api.Errorf(api.KindUnprocessable, "cron: %.80q: %v", expression, err)
	}
	spec, ok := parsed.(*cron.SpecSchedule)
	if !ok {
		return nil, api.Errorf(api.KindUnprocessable, "cron: %.80q is no list of times", expression)
	}
	location, err := loadZone(zone)
	if err != nil {
		return nil, err
	}
	spec.Location = time.UTC // spec.Next gets clock readings as if they were UTC
	const allHours = 1<<24 - 1
	c := &Cron{spec: spec, zone: location, everyHour: spec.Hour&allHours == allHours}
	if c.Next(time.Unix(0, 0)).IsZero() {
		return nil, api.Errorf(api.KindUnprocessable, "cron: %.80q is never due", expression)
	}
	return c, nil
}

func loadZone(zone string) (*time.Location, error) {
	if zone == "Local" { // a cluster has no local time
		return nil, api.Errorf(api.KindUnprocessable, "time_zone: %q is not an IANA time zone", zone)
	}
	location, err := time.LoadLocation(zone)
	if err != nil {
		return nil, api.Errorf(api.KindUnprocessable, "time_zone: %.80q is not an IANA time zone, such as Europe/Berlin", zone)
	}
	return location, nil
}

// EveryDays is like Every for an interval of whole days, but keeps the time of day that the clock
// of a time zone shows at the start.
func EveryDays(e Every, zone string) (*Cron, error) {
	location, err := loadZone(zone)
	if err != nil {
		return nil, err
	}
	c := &Cron{zone: location}
	p := c.periodOf(e.Start)
	c.spec = Every{p.clock(e.Start), e.Interval}
	return c, nil
}

// Next returns the first run after a time, or the zero time if there is none within searchYears.
func (c *Cron) Next(after time.Time) time.Time {
	if c.everyHour {
		return c.nextShown(after)
	}
	return c.nextOnce(after)
}

// A period is the time between two clock changes. Within it, the clock is always ahead of UTC by
// the same duration.
type period struct {
	start, end time.Time // start is included, end is not; zero if no clock change comes before or after
	ahead      time.Duration
}

func (c *Cron) periodOf(t time.Time) period {
	t = t.In(c.zone)
	_, seconds := t.Zone()
	start, end := t.ZoneBounds()
	return period{start, end, time.Duration(seconds) * time.Second}
}

// clock returns what the clock shows at a time of the period, as if that were UTC.
func (p *period) clock(t time.Time) time.Time { return t.UTC().Add(p.ahead) }

// at computes when the clock shows a reading. It reports false if the period ends before that.
func (p *period) at(reading time.Time) (t time.Time, ok bool) {
	t = reading.Add(-p.ahead)
	return t, p.end.IsZero() || t.Before(p.end)
}

// nextShown returns when the clock next shows a matching time.
func (c *Cron) nextShown(after time.Time) time.Time {
	p := c.periodOf(after)
	reading := p.clock(after)
	for {
		next := c.spec.Next(reading)
		if next.IsZero() {
			return next
		}
		if t, ok := p.at(next); ok {
			return t
		}
		end := p.end
		p = c.periodOf(end)
		reading = p.clock(end).Add(-time.Second) // the first moment of a period counts
	}
}

// nextOnce returns the next run of an expression that is due only once at each matching time.
func (c *Cron) nextOnce(after time.Time) time.Time {
	p := c.periodOf(after)
	reading := p.clock(after)
	if !p.start.IsZero() {
		before := c.periodOf(p.start.Add(-time.Second))
		if shown := before.clock(p.start); reading.Before(shown) {
			reading = shown.Add(-time.Nanosecond) // skip the readings that the clock repeats
		}
	}
	next := c.spec.Next(reading)
	if next.IsZero() {
		return next
	}
	for {
		t, ok := p.at(next)
		if ok && t.Before(p.start) {
			return p.start.UTC() // the clock has skipped the time of the run
		}
		if ok {
			return t
		}
		p = c.periodOf(p.end)
	}
}

// An Every is an interval. Runs are counted from Start, so that a restart does not shift them.
type Every struct {
	Start    time.Time
	Interval time.Duration // greater than 0
}

// Next returns the first run after a time. The very first run is at Start.
func (e Every) Next(after time.Time) time.Time {
	if after.Before(e.Start) {
		return e.Start
	}
	return e.Start.Add((after.Sub(e.Start)/e.Interval + 1) * e.Interval)
}
