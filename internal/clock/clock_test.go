package clock

import (
	"testing"
	"testing/synctest"
	"time"
)

const year = 365 * 24 * time.Hour

// TestAgree gives each clock as its distance from the right time. The first is the node's own.
func TestAgree(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		now := time.Now()
		var own time.Duration
		var n *Node
		start := func(log time.Duration) {
			n = Member(func() time.Time { return now.Add(own) })
			NewLog(n, now.Add(log).UnixMilli(), State{})
		}
		f := func(want time.Duration, voters int, machines ...time.Duration) {
			t.Helper()
			own = machines[0]
			var samples []Sample
			for _, m := range machines {
				samples = append(samples, Sample{Machine: now.Add(m).UnixMilli(), At: now})
			}
			n.Agree(samples, voters)
			if got := n.Now().Sub(now); got != want {
				t.Errorf("clocks %v of %d voters: the time is off by %v, want %v", machines, voters, got, want)
			}
		}
		for _, wrong := range []time.Duration{year, -year, time.Minute} {
			start(0)
			f(0, 3, wrong, 0, 0)
			f(0, 3, wrong, 0) // the third node has stopped
			f(0, 3, wrong)
			start(-time.Second)
			f(0, 3, wrong, 0) // the log shows which clock is behind; otherwise the earlier one counts
			start(-time.Second)
			f(0, 2, 0, wrong)
			start(0)
			f(0, 5, wrong, wrong, 0, 0, 0)
			f(0, 5, wrong, wrong, 0)
			f(wrong, 5, wrong, wrong, wrong) // the majority decides, even if it errs
			f(0, 1, 0)
		}
		start(-time.Hour)
		f(-time.Hour, 3, year) // without a majority, the log's time
		f(time.Second, 3, time.Second, 0, 0)
		start(year)
		f(0, 3, 0) // but never a later one than the machine's
		f(0, 3, 0, year+time.Hour, 0)

		start(-2 * year)
		own = -year
		n.Agree([]Sample{n.Sample(), {Machine: now.UnixMilli(), Agreed: now.UnixMilli(), At: now}}, 3)
		if got := n.Now().Sub(now); got != 0 {
			t.Errorf("a node that starts beside one that knows the time is off by %v", got)
		}
	})
}

func TestJump(t *testing.T) {
	const minute, hour, day = 60_000, 60 * 60_000, 24 * 60 * 60_000
	f := func(got, want Jump) {
		t.Helper()
		if got != want {
			t.Errorf("got %+v, want %+v", got, want)
		}
	}
	j := Jump{}.Then(day, 9*day)
	f(j, Jump{day, 9 * day, 9*day + hour})
	f(Jump{}.Then(day, day+minute), Jump{day, day + minute, day + 2*minute})
	f(j.Then(9*day+minute, 20*day), Jump{day, 20 * day, 20*day + hour})
	f(j.Then(10*day, 20*day), Jump{10 * day, 20 * day, 20*day + hour})
	f(j.Back(day+minute), Jump{})
	f(j.Back(5*day), Jump{day, 5 * day, 5*day + hour})
	if !j.Undone(day+minute, 9*day) || j.Undone(hour, 9*day) || j.Undone(2*day, 11*day) || j.Undone(9*day, 9*day+1000) {
		t.Error("only a clock that soon returns to a time after the jump's beginning undoes it")
	}
}

// TestFollowerAfterRewind: a restarted leader takes the log back from the time of its last entry.
// A follower that has counted on since that entry must not stay ahead.
func TestFollowerAfterRewind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		last := time.Now().Add(year).UnixMilli()
		l := NewLog(Alone(nil), last, State{})
		time.Sleep(time.Minute)
		now := time.Now().UnixMilli()
		l.Applied(now, State{Offset: now - last})
		if ahead := l.Ahead(); ahead != 0 {
			t.Errorf("the log is %v ahead", ahead)
		}
	})
}
