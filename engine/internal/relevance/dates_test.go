package relevance

import (
	"math"
	"strings"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
)

func moment(s string) api.Datetime {
	d, ok := api.ParseDatetime(s)
	if !ok {
		panic(s)
	}
	return d
}

var wednesday = moment("2026-03-11T15:00:00Z")

func utc(t api.Datetime) time.Time { return time.UnixMicro(int64(t)).UTC() }

func TestPeriods(t *testing.T) {
	f := func(question, want string) {
		t.Helper()
		var got []string
		periods, _ := periodsOf(question, wednesday)
		for _, p := range periods {
			layout := time.DateOnly
			if p.Yearly {
				layout = "01-02"
			}
			got = append(got, time.UnixMicro(int64(p.From)).UTC().Format(layout)+".."+time.UnixMicro(int64(p.To-1)).UTC().Format(layout))
		}
		if s := strings.Join(got, " "); s != want {
			t.Errorf("%q: got %q, want %q", question, s, want)
		}
	}
	f("What did I eat yesterday?", "2026-03-10..2026-03-10")
	f("yesterday's meeting, or today", "2026-03-10..2026-03-10 2026-03-11..2026-03-11")
	f("the day before yesterday", "2026-03-09..2026-03-09")
	f("tomorrow's call, or the day after tomorrow", "2026-03-12..2026-03-12 2026-03-13..2026-03-13")
	f("next Wednesday, next Friday", "2026-03-18..2026-03-18 2026-03-13..2026-03-13")
	f("next week, next weekend", "2026-03-16..2026-03-22 2026-03-14..2026-03-15")
	f("in three days, but not the next day", "2026-03-14..2026-03-14")
	f("last night", "2026-03-10..2026-03-10")
	f("last week", "2026-03-02..2026-03-08")
	f("this week", "2026-03-09..2026-03-15")
	f("in the last week", "2026-03-04..2026-03-11")
	f("last weekend", "2026-03-07..2026-03-08")
	f("last month", "2026-02-01..2026-02-28")
	f("last year", "2025-01-01..2025-12-31")
	f("three months ago", "2025-12-01..2025-12-31")
	f("10 days ago", "2026-03-01..2026-03-01")
	f("a couple of days ago", "2026-03-09..2026-03-09")
	f("the past 3 days", "2026-03-08..2026-03-11")
	f("on Monday", "2026-03-09..2026-03-09")
	f("last Wednesday", "2026-03-04..2026-03-04")
	f("on Monday, 5 May 2025", "2025-05-05..2025-05-05")
	f("the 3rd of Oct. 2024", "2024-10-03..2024-10-03")
	f("May 7, 2023", "2023-05-07..2023-05-07")
	f("the last week of February 2024", "2024-02-01..2024-02-29")
	f("in June", "06-01..06-30")
	f("on May 7th", "05-07..05-07")
	f("last June", "2025-06-01..2025-06-30")
	f("in January last year", "2025-01-01..2025-01-31")
	f("in 2023", "2023-01-01..2023-12-31")
	f("between 4 and 8 May 2023", "2023-05-08..2023-05-08")
	f("between May 4 and May 8, 2023", "2023-05-04..2023-05-08")
	f("from 2024-01-30 to 2024-02", "2024-01-30..2024-02-29")
	f("from November to February 2026", "2025-11-01..2026-02-28")
	f("between December and February", "12-01..12-31 01-01..02-29")
	f("before March 2026", "1926-03-26..2026-02-28")
	f("after March 2026", "2026-04-01..2126-03-07")
	f("since yesterday", "2026-03-10..2126-02-14")
	f("the week before 9 June 2023", "2023-06-09..2023-06-09")
	f("am 4.8.2025, um 2025-08-05T10:00", "2025-08-04..2025-08-04 2025-08-05..2025-08-05")
	f("May I see order 2023 of June Smith? These 2 may march.", "")
	f("version 1.2.3000, ticket 4711-12, 4/8/2026", "")
	f(strings.Repeat("today ", 100), strings.TrimSpace(strings.Repeat("2026-03-11..2026-03-11 ", periodsMax)))
}

func TestDateScore(t *testing.T) {
	f := func(question, created string, want float64) {
		t.Helper()
		q := NewQuestion(question, utc(wednesday), "", Scale{})
		if got := q.dateScore(moment(created)); math.Abs(got-want*dateWeight) > 1e-9 {
			t.Errorf("%q, created %s: got %v, want %v", question, created, got, want*dateWeight)
		}
	}
	f("on 2025-06-10", "2025-06-10T23:00", 1)
	f("on 2025-06-10", "2025-06-09", 0.5/math.Sqrt2)
	f("on 2025-06-10", "2025-06-15", 0.5/math.Sqrt2)
	f("on 2025-06-10", "2026-06-10", 0)
	f("yesterday", "2026-03-10T01:00", 1)
	f("yesterday", "2026-03-15", 0.25)
	f("in June", "2019-06-10", 1)
	f("no date", "2025-06-10", 0)
}

func TestMentions(t *testing.T) {
	newYork := utc(wednesday).In(time.FixedZone("", -5*3600))
	f := func(question, text, created string, want float64) {
		t.Helper()
		q := NewQuestion(question, newYork, "", Scale{})
		e := entry{turn: Turn{Created: moment(created)}, details: &details{mentions: mentionsOf(text, moment(created))}}
		if got := q.mentioned(&e); math.Abs(got-want) > 1e-9 {
			t.Errorf("%q and %q of %s: got %v, want %v", question, text, created, got, want)
		}
	}
	f("tomorrow", "dentist on 12 March 2026", "2026-01-01", 1)
	f("tomorrow", "dentist on March 12", "2026-01-01", 1)
	f("tomorrow", "dentist on March 13", "2026-01-01", 0)
	f("tomorrow", "dentist in March 2026", "2026-01-01", 1.0/31)
	f("in March", "dentist on 2026-03-12", "2026-01-01", 1)
	f("in 2025", "dentist on March 12", "2026-01-01", 0)
	f("today", "dentist tomorrow", "2026-03-10T21:00:00-05:00", 1)
	f("today", "dentist tomorrow", "2026-03-09T21:00:00-05:00", 0)
}

func FuzzQuestion(f *testing.F) {
	f.Add("between the 31st of feb and 999 years ago, 今天 last weekend")
	f.Fuzz(func(t *testing.T, s string) {
		q := NewQuestion(s, utc(wednesday), "", Scale{})
		if score := q.dateScore(wednesday); len(q.Words) > questionWordsMax || !(score >= 0 && score <= dateWeight) {
			t.Fatalf("%+v scores %v", q, score)
		}
	})
}

func TestClocksChange(t *testing.T) {
	newYork, err := api.ParseTimeZone("America/New_York")
	if err != nil {
		t.Fatal(err)
	}
	q := NewQuestion("yesterday", time.Date(2026, 11, 2, 12, 0, 0, 0, newYork), "", Scale{})
	for minutes, want := range map[time.Duration]bool{-30: false, 30: true, 24*60 + 30: true, 25*60 + 30: false} { // the day has 25 hours
		created := time.Date(2026, 11, 1, 0, 0, 0, 0, newYork).Add(minutes * time.Minute)
		if got := q.dateScore(api.Datetime(created.UnixMicro())); (got == dateWeight) != want {
			t.Errorf("%v scores %v", created, got)
		}
	}
}
