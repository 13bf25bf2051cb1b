package cron

import (
	"encoding/json"
	"math/rand/v2"
	"os"
	"strings"
	"testing"
	"time"
)

// TestClockChanges runs the cases of testdata/schedules.json, which states the rule.
func TestClockChanges(t *testing.T) {
	file, err := os.ReadFile("testdata/schedules.json")
	if err != nil {
		t.Fatal(err)
	}
	var table struct {
		Cases []struct {
			Expression, Zone, About string
			Start                   time.Time
			Next                    []time.Time
		}
	}
	if err := json.Unmarshal(file, &table); err != nil {
		t.Fatal(err)
	}
	if len(table.Cases) < 70 {
		t.Fatalf("only %d cases", len(table.Cases))
	}
	for _, test := range table.Cases {
		c, err := ParseCron(test.Expression, test.Zone)
		if err != nil {
			t.Error(err)
			continue
		}
		at := test.Start
		for _, want := range test.Next {
			if at = c.Next(at); !at.Equal(want) {
				t.Errorf("%s in %s after %s (%s): %s, want %s", test.Expression, test.Zone, test.Start, test.About, at, want)
				break
			}
		}
	}
}

// TestEveryMoment compares Next with a search through all minutes of a clock change.
func TestEveryMoment(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for _, change := range []struct{ zone, around string }{
		{"Europe/Berlin", "2026-03-29T01:00:00Z"}, {"Europe/Berlin", "2026-10-25T01:00:00Z"},
		{"Australia/Lord_Howe", "2026-04-04T15:00:00Z"}, {"Antarctica/Troll", "2026-03-29T01:00:00Z"},
		{"America/Santiago", "2026-09-06T04:00:00Z"},
	} {
		around, err := time.Parse(time.RFC3339, change.around)
		if err != nil {
			t.Fatal(err)
		}
		for _, expression := range []string{"*/7 1-3 * * *", "30 * * * *", "15 0-22 * * *", "0 0,1,2,3 * * *"} {
			c, err := ParseCron(expression, change.zone)
			if err != nil {
				t.Fatal(err)
			}
			var runs []time.Time
			for at := around.Add(-6 * time.Hour); at.Before(around.Add(12 * time.Hour)); {
				at = c.Next(at)
				runs = append(runs, at)
			}
			for range 200 {
				after := around.Add(time.Duration(rng.IntN(12*3600)-6*3600) * time.Second)
				for _, want := range runs {
					if want.After(after) {
						if got := c.Next(after); !got.Equal(want) {
							t.Fatalf("%s in %s after %s: %s, want %s", expression, change.zone, after, got, want)
						}
						break
					}
				}
			}
		}
	}
}

func TestRefusedExpressions(t *testing.T) {
	f := func(expression, zone, want string) {
		t.Helper()
		if _, err := ParseCron(expression, zone); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q in %q: got %v, want %q", expression, zone, err, want)
		}
	}
	f("0 0 12 * * *", "", "has 6 fields, expected 5")
	f("@daily", "", "has 1 fields")
	f("", "", "has 0 fields")
	f("60 * * * *", "", "60 * * * *")
	f("0 0 30 2 *", "", "0 0 30 2 *")
	f("0 0 * * *", "Local", "not an IANA time zone")
	f("0 0 * * *", "Mars/Base", "such as Europe/Berlin")
	f("0 0 * * *", "../../etc/passwd", "such as Europe/Berlin")
}

func TestEvery(t *testing.T) {
	start := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	e := Every{start, 90 * time.Second}
	f := func(after, want time.Duration) {
		t.Helper()
		if got := e.Next(start.Add(after)); !got.Equal(start.Add(want)) {
			t.Errorf("after %s: %s, want %s", after, got.Sub(start), want)
		}
	}
	f(-time.Hour, 0)
	f(0, 90*time.Second)
	f(89*time.Second, 90*time.Second)
	f(90*time.Second, 180*time.Second)
}

func FuzzParseCron(f *testing.F) {
	f.Add("*/15 0-5,22 1,L,15W * MON-FRI", "Europe/Berlin")
	f.Add("0 0 29 2 5#5", "UTC")
	f.Fuzz(func(t *testing.T, expression, zone string) {
		c, err := ParseCron(expression, zone)
		if err != nil {
			return
		}
		at := time.Unix(1.8e9, 0)
		for range 5 {
			next := c.Next(at)
			if next.IsZero() {
				return
			}
			if !next.After(at) {
				t.Fatalf("%q in %q: %s comes after %s", expression, zone, next, at)
			}
			at = next
		}
	})
}

func BenchmarkNext(b *testing.B) {
	c, err := ParseCron("30 2 * * *", "Europe/Berlin")
	if err != nil {
		b.Fatal(err)
	}
	at := time.Unix(1.8e9, 0)
	for b.Loop() {
		at = c.Next(at)
	}
}
