package api

import (
	"strings"
	"testing"
)

func TestCheckFlagName(t *testing.T) {
	f := func(name string, ok bool) {
		t.Helper()
		if err := CheckFlagName("flag", name); (err == nil) != ok {
			t.Errorf("%q: %v", name, err)
		}
	}
	f("new-search", true)
	f("search/rerank.v2", true)
	f("Größe 2", true)
	f("", false)
	f("/a", false)
	f("a/", false)
	f("a//b", false)
	f("a/../b", false)
	f("..", false)
	f("a\nb", false)
	f(strings.Repeat("x", MaxNameBytes+1), false)
}

func TestFlagStepEnds(t *testing.T) {
	info := FlagInfo{StepSince: 5000, Flag: Flag{Rollout: &FlagRollout{Steps: []FlagStep{{10, 60}, {100, 0}}}}}
	f := func(step int, returned string, want Timestamp) {
		t.Helper()
		info.Step, info.Returned = step, returned
		if got := info.StepEnds(); got != want {
			t.Errorf("step %d, returned to %q: ends at %d, want %d", step, returned, got, want)
		}
	}
	f(0, "", 65_000)
	f(1, "", 0)
	f(0, "off", 0)
}
