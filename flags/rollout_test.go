package flags_test

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/flags"
	"github.com/vectord/vectord/flags/flagstest"
)

// running runs f in virtual time, which the store follows, with a manager that leads.
func running(t *testing.T, f func(t *testing.T, m *flags.Manager, registry *prometheus.Registry)) {
	synctest.Test(t, func(t *testing.T) {
		start, registry := time.Now(), prometheus.NewRegistry()
		m, store := flagstest.NewWith(flags.NewSet(slog.New(slog.DiscardHandler), registry))
		store.SetClock(func() api.Timestamp { return api.Timestamp(time.Since(start).Milliseconds()) })
		ctx, cancel := context.WithCancel(t.Context())
		var keeping sync.WaitGroup
		keeping.Go(func() { m.Run(ctx, flags.RunOptions{Leading: func() bool { return true }}) })
		f(t, m, registry)
		cancel()
		keeping.Wait()
	})
}

// state describes a flag in a few words.
func state(t *testing.T, m *flags.Manager) string {
	t.Helper()
	info, err := m.Info("f")
	if err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf("step %d %s", info.Step, info.Returned)
}

// report sends the same outcome n times.
func report(t *testing.T, m *flags.Manager, variant string, value float64, n int) {
	t.Helper()
	outcomes := make([]api.FlagOutcome, n)
	for i := range outcomes {
		outcomes[i] = api.FlagOutcome{Variant: variant, Metric: "errors", Value: value}
	}
	if err := m.Report(t.Context(), "f", outcomes); err != nil {
		t.Fatal(err)
	}
}

const guarded = `{"variants": {"off": 1, "on": 2}, "default_variant": "off",
	"rollout": {"variant": "on", "steps": [{"percent": 10, "duration_seconds": 90}, {"percent": 50, "duration_seconds": 60}, {"percent": 100}]},
	"guards": [{"metric": "errors", "max": 0.1, "window_seconds": 60, "min_outcomes": 10, "return_to": "off"}]}`

func TestRolloutAdvances(t *testing.T) {
	running(t, func(t *testing.T, m *flags.Manager, _ *prometheus.Registry) {
		put(t, m, "f", strings.Replace(guarded, `"min_outcomes": 10, `, ``, 1))
		f := func(after time.Duration, want string) {
			t.Helper()
			time.Sleep(after)
			synctest.Wait()
			if got := state(t, m); got != want {
				t.Errorf("got %q, want %q", got, want)
			}
		}
		f(89*time.Second, "step 0 ")
		f(3*time.Second, "step 1 ")
		f(55*time.Second, "step 1 ")
		f(8*time.Second, "step 2 ")
		f(24*time.Hour, "step 2 ")
		history, err := m.History("f")
		if err != nil || len(history) != 3 || history[0].By != "server" || history[0].Reason != `100 percent get "on"` {
			t.Errorf("history: %+v, %v", history, err)
		}
	})
}

// TestEditedRollout edits a flag in the second step of its rollout. Nobody may lose the variant,
// and the rollout waits while the flag is disabled.
func TestEditedRollout(t *testing.T) {
	running(t, func(t *testing.T, m *flags.Manager, _ *prometheus.Registry) {
		guarded := strings.Replace(guarded, `"min_outcomes": 10, `, ``, 1)
		put(t, m, "f", guarded)
		time.Sleep(92 * time.Second)
		f := func(from, to string, after time.Duration, want string) {
			t.Helper()
			put(t, m, "f", strings.Replace(guarded, from, to, 1))
			time.Sleep(after)
			synctest.Wait()
			if got := state(t, m); got != want {
				t.Errorf("%s: got %q, want %q", to, got, want)
			}
		}
		f(`"max": 0.1`, `"max": 0.2`, 50*time.Second, "step 1 ")
		f(`{`, `{"disabled": true, `, time.Hour, "step 1 ")
		f(``, ``, 50*time.Second, "step 1 ")
		f(``, ``, 12*time.Second, "step 2 ")
	})
}

func TestGuards(t *testing.T) {
	f := func(name, want string, f func(t *testing.T, m *flags.Manager)) {
		t.Run(name, func(t *testing.T) {
			running(t, func(t *testing.T, m *flags.Manager, _ *prometheus.Registry) {
				put(t, m, "f", guarded)
				f(t, m)
				synctest.Wait()
				if got := state(t, m); got != want {
					t.Errorf("got %q, want %q", got, want)
				}
			})
		})
	}
	const windowEnds = 62 * time.Second // and a check has followed
	f("too many errors", "step 0 off", func(t *testing.T, m *flags.Manager) {
		report(t, m, "on", 0, 17)
		report(t, m, "on", 1, 3)
		time.Sleep(59 * time.Second)
		if got := state(t, m); got != "step 0 " {
			t.Errorf("the guard did not wait for the end of the window: %q", got)
		}
		time.Sleep(3 * time.Second)
		history, err := m.History("f")
		if err != nil || history[0].Action != api.FlagReturned ||
			history[0].Reason != `errors was 0.15 for 20 outcomes of "on" at the end of a window of 60 s, and 0.1 is the limit` {
			t.Errorf("history: %+v, %v", history[0], err)
		}
		time.Sleep(time.Hour) // the rollout has ended
	})
	f("few errors", "step 0 ", func(t *testing.T, m *flags.Manager) {
		report(t, m, "on", 0, 18)
		report(t, m, "on", 1, 2)
		time.Sleep(windowEnds)
	})
	f("too few outcomes", "step 0 ", func(t *testing.T, m *flags.Manager) {
		report(t, m, "on", 1, 9)
		time.Sleep(windowEnds)
	})
	f("errors of the variant to return to", "step 0 ", func(t *testing.T, m *flags.Manager) {
		report(t, m, "off", 1, 50)
		time.Sleep(windowEnds)
	})
	f("too few outcomes for the next step", "step 0 ", func(t *testing.T, m *flags.Manager) {
		report(t, m, "on", 0, 9)
		time.Sleep(10 * time.Minute)
	})
	f("too few outcomes count for the next window", "step 0 off", func(t *testing.T, m *flags.Manager) {
		for range 3 {
			report(t, m, "on", 1, 4)
			time.Sleep(windowEnds)
		}
	})
	f("a good window does not hide a bad one", "step 0 off", func(t *testing.T, m *flags.Manager) {
		report(t, m, "on", 0, 1000)
		time.Sleep(windowEnds)
		report(t, m, "on", 1, 9)
		time.Sleep(windowEnds) // the step waits for one more outcome
		report(t, m, "on", 1, 1)
		time.Sleep(2 * time.Second)
	})
	f("a few good outcomes after a good window", "step 1 ", func(t *testing.T, m *flags.Manager) {
		report(t, m, "on", 0, 10)
		time.Sleep(windowEnds)
		report(t, m, "on", 0, 1)
		time.Sleep(30 * time.Second)
	})
	f("a good variant does not hide a bad one", "step 0 off", func(t *testing.T, m *flags.Manager) {
		put(t, m, "f", strings.Replace(guarded, `"on": 2`, `"on": 2, "other": 3`, 1))
		report(t, m, "on", 0, 900)
		report(t, m, "other", 1, 10)
		time.Sleep(windowEnds)
	})
	f("errors of a variant that was removed", "step 0 ", func(t *testing.T, m *flags.Manager) {
		put(t, m, "f", strings.Replace(guarded, `"on": 2`, `"on": 2, "other": 3`, 1))
		report(t, m, "other", 1, 10)
		put(t, m, "f", guarded)
		time.Sleep(windowEnds)
	})
	f("a step for nobody needs no outcomes", "step 1 ", func(t *testing.T, m *flags.Manager) {
		put(t, m, "f", strings.Replace(guarded, `"percent": 10,`, `"percent": 0,`, 1))
		time.Sleep(92 * time.Second)
	})
	f("errors in the last part of a step", "step 0 off", func(t *testing.T, m *flags.Manager) {
		time.Sleep(windowEnds)
		report(t, m, "on", 1, 10)
		time.Sleep(30 * time.Second) // the step ends before the window
	})
	f("errors of the step before do not count", "step 1 ", func(t *testing.T, m *flags.Manager) {
		report(t, m, "on", 0, 9)
		report(t, m, "on", 1, 1)
		time.Sleep(92 * time.Second)
		report(t, m, "on", 1, 5)
		time.Sleep(windowEnds)
	})
	f("a new round begins again", "step 0 ", func(t *testing.T, m *flags.Manager) {
		report(t, m, "on", 1, 50)
		time.Sleep(windowEnds)
		if got := state(t, m); got != "step 0 off" {
			t.Errorf("got %q", got)
		}
		put(t, m, "f", strings.Replace(guarded, `{`, `{"round": 1, `, 1))
		time.Sleep(windowEnds)
	})
}

// TestRollbackStays puts a flag again after a rollback. Only a higher round may end the rollback.
func TestRollbackStays(t *testing.T) {
	m, store := flagstest.New()
	f := func(from, to, want string) {
		t.Helper()
		put(t, m, "f", strings.Replace(guarded, from, to, 1))
		if got := state(t, m); got != want {
			t.Errorf("%s: got %q, want %q", to, got, want)
		}
	}
	f(`{`, `{"round": 2, `, "step 0 ")
	report(t, m, "on", 1, 10)
	store.SetTime(62_000)
	report(t, m, "on", 1, 1)
	f(`{`, `{"description": "broken", `, "step 0 off")
	f(`{`, `{"disabled": true, `, "step 0 off")
	f(`"percent": 10,`, `"percent": 5,`, "step 0 off")
	f(`{`, `{"round": 2, `, "step 0 off")
	_, err := m.Put(t.Context(), "f", flagOf(t, `{"variants": {"on": 2}, "default_variant": "on"}`), "ann", nil)
	if api.CodeOf(err) != api.CodeFlagVariant {
		t.Errorf("without the variant that all subjects have: %v", err)
	}
	f(`{`, `{"round": 3, `, "step 0 ")
}

// TestReportJudgesLastWindow checks that a new window does not hide the errors in the last one
// if no leader has looked at them in time.
func TestReportJudgesLastWindow(t *testing.T) {
	m, store := flagstest.New()
	put(t, m, "f", guarded)
	report(t, m, "on", 1, 10)
	store.SetTime(62_000)
	report(t, m, "on", 0, 100)
	if got := state(t, m); got != "step 0 off" {
		t.Errorf("got %q", got)
	}
}

func TestReportsAreCounted(t *testing.T) {
	m, store := flagstest.New()
	put(t, m, "f", strings.Replace(guarded, `"min_outcomes": 10`, `"min_outcomes": 1000`, 1))
	var reporting sync.WaitGroup
	for range 100 {
		reporting.Go(func() { report(t, m, "on", 1, 10) })
	}
	reporting.Wait()
	store.SetTime(62_000)
	report(t, m, "on", 1, 1)
	if got := state(t, m); got != "step 0 off" {
		t.Errorf("some of 1,000 outcomes were lost: %q", got)
	}
}

// TestReportsShareNoTimeout sends a report that is written together with another one. The client of
// the other one gives up before that.
func TestReportsShareNoTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, store := flagstest.New()
		put(t, m, "f", guarded)
		store.BeforeWrite(func() { time.Sleep(3 * time.Second) })
		impatient, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		var reporting sync.WaitGroup
		for _, ctx := range []context.Context{t.Context(), impatient, t.Context()} {
			reporting.Go(func() {
				if err := m.Report(ctx, "f", []api.FlagOutcome{{Variant: "on", Metric: "errors", Value: 1}}); err != nil {
					t.Error(err)
				}
			})
			synctest.Wait()
		}
		reporting.Wait()
	})
}

func TestReportRefuses(t *testing.T) {
	m, _ := flagstest.New()
	put(t, m, "f", guarded)
	f := func(name, want string, outcomes ...api.FlagOutcome) {
		t.Helper()
		err := m.Report(t.Context(), name, outcomes)
		if err == nil || !strings.Contains(err.Error(), want) || api.KindOf(err) == api.KindInternal {
			t.Errorf("%+v: got %v, want %q", outcomes, err, want)
		}
	}
	f("g", "there is no flag")
	f("f", `no variant "of"`, api.FlagOutcome{Variant: "of", Metric: "errors"})
	f("f", "outcomes[0].metric: is empty", api.FlagOutcome{Variant: "on"})
	f("f", "outcomes[0].value: ", api.FlagOutcome{Variant: "on", Metric: "errors", Value: 1e16})
	f("f", "at most 1000", make([]api.FlagOutcome, 1001)...)
}

func TestGuardsOfOwnMetrics(t *testing.T) {
	f := func(metric, want string, use func(r *prometheus.Registry) (second func())) {
		t.Run(metric, func(t *testing.T) {
			running(t, func(t *testing.T, m *flags.Manager, r *prometheus.Registry) {
				second := use(r)
				metric := strings.ReplaceAll(metric, `"`, `\"`)
				put(t, m, "f", strings.NewReplacer(`"errors", "max": 0.1`, `"`+metric+`", "max": 2`, `"min_outcomes": 10`, `"min_outcomes": 3`).Replace(guarded))
				for range 62 {
					second()
					time.Sleep(time.Second)
				}
				synctest.Wait()
				if got := state(t, m); got != want {
					t.Errorf("got %q, want %q", got, want)
				}
			})
		})
	}
	counter := func(code string, n float64) func(*prometheus.Registry) func() {
		return func(r *prometheus.Registry) func() {
			c := prometheus.NewCounterVec(prometheus.CounterOpts{Name: "vectord_requests_total"}, []string{"code"})
			r.MustRegister(c)
			c.WithLabelValues("500").Add(1000) // before the flag
			return func() { c.WithLabelValues(code).Add(n) }
		}
	}
	f(`vectord_requests_total`, "step 0 off", counter("500", 3))
	f(`vectord_requests_total{code="500"}`, "step 0 off", counter("500", 3))
	f(`vectord_requests_total{code="500"}`, "step 0 ", counter("200", 3))
	f(`vectord_requests_total{code="500"}`, "step 0 ", counter("500", 1))
	f(`vectord_errors_total{code="500"}`, "step 0 off", func(r *prometheus.Registry) func() {
		c := prometheus.NewCounterVec(prometheus.CounterOpts{Name: "vectord_errors_total"}, []string{"code"})
		r.MustRegister(c)
		seconds := 0
		return func() {
			if seconds++; seconds == 30 {
				c.WithLabelValues("500").Add(1000) // the first errors of all
			}
		}
	})
	f(`vectord_seconds`, "step 0 off", func(r *prometheus.Registry) func() {
		h := prometheus.NewHistogram(prometheus.HistogramOpts{Name: "vectord_seconds"})
		r.MustRegister(h)
		return func() { h.Observe(2.5) }
	})
	f(`vectord_l0_waiting`, "step 0 off", func(r *prometheus.Registry) func() {
		g := prometheus.NewGauge(prometheus.GaugeOpts{Name: "vectord_l0_waiting"})
		r.MustRegister(g)
		return func() { g.Set(3) }
	})
}

func TestGuardsOfUnknownMetrics(t *testing.T) {
	registry := prometheus.NewRegistry()
	registry.MustRegister(prometheus.NewCounterVec(
		prometheus.CounterOpts{Name: "vectord_requests_total", ConstLabels: prometheus.Labels{"team": "a"}}, []string{"code", "route"}))
	m, _ := flagstest.NewWith(flags.NewSet(slog.New(slog.DiscardHandler), registry))
	f := func(metric, want string) {
		t.Helper()
		flag := flagOf(t, guarded)
		flag.Guards[0].Metric = metric
		_, err := m.Put(t.Context(), "f", flag, "ann", nil)
		if got := fmt.Sprint(err); !strings.Contains(got, want) || err != nil && api.KindOf(err) != api.KindUnprocessable {
			t.Errorf("%s: got %s, want %s", metric, got, want)
		}
	}
	f(`vectord_requests_total{route="/",team=""}`, "<nil>")
	f(`vectord_request_total`, `no metric "vectord_request_total"`)
	f(`vectord_requests_total{a="500"}`, `no label "a"`)
}

func TestOperatorsSeeRollbacks(t *testing.T) {
	var log strings.Builder
	registry := prometheus.NewRegistry()
	m, store := flagstest.NewWith(flags.NewSet(slog.New(slog.NewTextHandler(&log, nil)), registry))
	f := func(want int) {
		t.Helper()
		if families, err := registry.Gather(); len(families) != want || err != nil {
			t.Errorf("got %v, %v, want %d metrics", families, err, want)
		}
	}
	put(t, m, "f", guarded)
	report(t, m, "on", 1, 10)
	f(0)
	store.SetTime(62_000)
	report(t, m, "on", 1, 1)
	f(1)
	if !strings.Contains(log.String(), `flag=f returned_to=off reason="errors was 1 `) {
		t.Errorf("the log is %q", &log)
	}
	put(t, m, "f", strings.Replace(guarded, `{`, `{"round": 1, `, 1))
	f(0)
}

// TestGuardOfAnotherMetric replaces the metric of a guard. The old counter must not be compared
// with the new one, which is much higher.
func TestGuardOfAnotherMetric(t *testing.T) {
	running(t, func(t *testing.T, m *flags.Manager, r *prometheus.Registry) {
		c := prometheus.NewCounterVec(prometheus.CounterOpts{Name: "vectord_requests_total"}, []string{"code"})
		r.MustRegister(c)
		c.WithLabelValues("500").Add(1)
		c.WithLabelValues("200").Add(1e6)
		for _, code := range []string{"500", "200"} {
			put(t, m, "f", strings.NewReplacer(`"errors"`, `"vectord_requests_total{code=\"`+code+`\"}"`, `"min_outcomes": 10, `, ``).Replace(guarded))
			time.Sleep(70 * time.Second)
		}
		synctest.Wait()
		if got := state(t, m); got != "step 0 " {
			t.Errorf("got %q", got)
		}
	})
}

// TestBaseline sends tasks to two versions of an agent. The guard ends the rollout if the new one
// fails more often, and the rollout continues if both are equally good.
func TestBaseline(t *testing.T) {
	f := func(failures int, want, reason string) {
		t.Helper()
		running(t, func(t *testing.T, m *flags.Manager, _ *prometheus.Registry) {
			put(t, m, "f", `{"variants": {"old": "v1", "new": "v2"}, "default_variant": "old",
				"rollout": {"variant": "new", "steps": [{"percent": 10, "duration_seconds": 60}, {"percent": 100}]},
				"guards": [{"metric": "task_failures", "max": 0, "baseline": "old", "return_to": "old"}]}`)
			time.Sleep(100 * time.Second)
			if got := state(t, m); got != "step 0 " {
				t.Errorf("without outcomes: %q", got)
			}
			for i := range 100 {
				m.Attempted("f", []string{"x", "v1"}, api.TaskAttempt{Failed: i < 2})
				m.Attempted("f", []string{"v2"}, api.TaskAttempt{Failed: i < failures})
				m.Attempted("f", []string{"x"}, api.TaskAttempt{Failed: true})
			}
			time.Sleep(3 * time.Second)
			synctest.Wait()
			history, err := m.History("f")
			if got := state(t, m); got != want || err != nil || history[0].Reason != reason {
				t.Errorf("%d failures: %q because %q (%v), want %q because %q", failures, got, history[0].Reason, err, want, reason)
			}
		})
	}
	f(3, "step 1 ", `100 percent get "new"; task_failures was 0.03 for 100 outcomes of "new", and 0.02 for 100 of "old"`)
	f(50, "step 0 old", `task_failures was 0.5 for 100 outcomes of "new", and 0.02 for 100 of "old", which is more than chance`)
}

// TestBaselineAtTheLastStep checks that a guard still acts when the baseline has no subjects any
// more.
func TestBaselineAtTheLastStep(t *testing.T) {
	const flag = `{"variants": {"off": 1, "on": 2}, "default_variant": "off",
		"rollout": {"variant": "on", "steps": [{"percent": 10, "duration_seconds": 1}, {"percent": 100}]},
		"guards": [{"metric": "errors", "max": 0, "baseline": "off", "return_to": "off"}]}`
	f := func(name string, before func(t *testing.T, m *flags.Manager)) {
		t.Run(name, func(t *testing.T) {
			running(t, func(t *testing.T, m *flags.Manager, _ *prometheus.Registry) {
				expect := func(want string) {
					t.Helper()
					time.Sleep(3 * time.Second)
					synctest.Wait()
					if got := state(t, m); got != want {
						t.Fatalf("got %q, want %q", got, want)
					}
				}
				put(t, m, "f", flag)
				report(t, m, "off", 0, 100)
				report(t, m, "on", 0, 100)
				expect("step 1 ")
				before(t, m)
				expect("step 1 ")
				report(t, m, "on", 1, 100)
				expect("step 1 off")
			})
		})
	}
	f("at once", func(*testing.T, *flags.Manager) {})
	f("after a long good run", func(t *testing.T, m *flags.Manager) {
		for range 50 {
			report(t, m, "on", 0, 1000)
		}
	})
	f("after another guard was added", func(t *testing.T, m *flags.Manager) {
		report(t, m, "on", 0, 100)
		put(t, m, "f", strings.Replace(flag, `"guards": [`, `"guards": [{"metric": "x", "max": 1, "window_seconds": 60, "return_to": "off"}, `, 1))
	})
}
