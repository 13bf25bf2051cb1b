package suite

import (
	"bytes"
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/vectord/vectord/bench/plot"
)

// spin keeps a processor busy for some tenths of a second, so that there is something in the
// profile.
func spin() (x uint64) {
	for range 300_000_000 {
		x = x*3 + 1
	}
	return x
}

// parts returns a suite whose results are scaled by speed, with a part that fails.
func parts(speed float64) []Part {
	runs := 0.0
	return []Part{
		{Name: "fast", Run: func(context.Context, func(string)) (Result, error) {
			runs++
			if spin() == 0 {
				return Result{}, errors.New("impossible, but the compiler must not know")
			}
			return Result{Measures: []Measure{AtLeast(1000, "sent", "messages/s", speed*(2000+runs)),
				AtMost(5, "wait | p99", "ms", (9+runs/100)/speed), Gain("batches", "messages/s", speed*10, speed*25)},
				Curve: []plot.Point{{X: 0.9, Y: 100}, {X: 0.95, Y: 50}}}, nil
		}},
		{Name: "once", Once: true, Run: func(context.Context, func(string)) (Result, error) {
			return Result{Measures: []Measure{More("size", "MB", 1)}, Limit: "the size"}, nil
		}},
		{Name: "broken", Run: func(context.Context, func(string)) (Result, error) {
			return Result{}, errors.New("no <network>")
		}},
	}
}

func run(t *testing.T, speed float64) *Report {
	t.Helper()
	report, err := Run(t.Context(), "1.2.3", parts(speed), 5, func(string) {})
	if err != nil {
		t.Fatal(err)
	}
	return report
}

func TestReport(t *testing.T) {
	before, same, slower := run(t, 1), run(t, 1), run(t, 0.9)
	if n := len(before.Parts[0].Measures[0].Values); n != 5 || len(before.Parts[1].Measures[0].Values) != 1 {
		t.Errorf("%d rounds: %+v", n, before.Parts)
	}
	if before.Parts[2].Error == "" || before.Parts[0].Measures[1].Passed() || !strings.Contains(before.Parts[0].Limit, "busy; of this bench/suite") {
		t.Errorf("passed, or an unknown limit: %q", before.Parts[0].Limit)
	}
	worse := func(r *Report) (names []string) {
		for _, c := range r.Since(before) {
			if c.Worse {
				names = append(names, c.Measure)
			}
		}
		return names
	}
	if names := worse(same); names != nil {
		t.Errorf("regressions without a change: %q", names)
	}
	if names := worse(slower); len(names) != 3 {
		t.Errorf("regressions at nine tenths of the speed: %q", names)
	}

	var text, page bytes.Buffer
	if err := errors.Join(slower.WriteMarkdown(&text, before), slower.WriteHTML(&page, before)); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		"vectord 1.2.3 on ", "| fast: sent | ≥ 1,000 | 1,803 messages/s | pass, regression | 2,003 |",
		`| fast: wait \| p99 | ≤ 5 | 10 ms | fail, regression | 9.03 |`,
		"| fast: batches |  | 9 → 22.5 messages/s (2.5×) | regression | 25 |", "| once: size |  | 1 MB |  | 1 |",
		"| broken: no <network> |  |  | fail |  |", "| once | the size |", "(bench-fast.svg)",
	} {
		if !strings.Contains(text.String(), want) {
			t.Errorf("no %q in\n%s", want, &text)
		}
	}
	for _, want := range []string{"<svg", "no &lt;network&gt;", "width:100%", "the size"} {
		if !strings.Contains(page.String(), want) {
			t.Errorf("no %q in\n%s", want, &page)
		}
	}
}

func TestRunEnds(t *testing.T) {
	ctx, stop := context.WithCancel(t.Context())
	stop()
	if _, err := Run(ctx, "", parts(1), 1, func(string) {}); !errors.Is(err, context.Canceled) {
		t.Errorf("%v", err)
	}
	if _, err := Run(t.Context(), "", nil, 1, nil); err == nil {
		t.Error("ran no parts")
	}
}

func TestNumber(t *testing.T) {
	for x, want := range map[float64]string{0: "0", 1234567.4: "1,234,567", -1234: "-1,234", 12.345: "12.3", 0.00123: "0.00123",
		-123: "-123", 100: "100"} {
		if got := number(x); got != want {
			t.Errorf("%v is %q, want %q", x, got, want)
		}
	}
}
