package health

import "testing"

func TestBetterLeader(t *testing.T) {
	f := func(name string, links Links, voters []uint64, want uint64) {
		t.Helper()
		if got := links.BetterLeader(1, voters); got != want {
			t.Errorf("%s: node 1 hands over to %d, want %d", name, got, want)
		}
	}
	three := []uint64{1, 2, 3}

	f("all is well", Links{1: nil, 2: nil, 3: nil}, three, 0)
	f("one follower cannot call it", Links{1: nil, 2: {1}, 3: nil}, three, 0)
	f("no follower can call it", Links{1: nil, 2: {1}, 3: {1}}, three, 2)
	f("it cannot call one of them either", Links{1: {2}, 3: {1}}, three, 3)
	f("one follower is down", Links{1: {2}, 3: {1, 2}}, three, 0)
	f("it can call nobody", Links{1: {2, 3}}, three, 0)
	f("nobody is better", Links{1: nil, 2: {1, 3}, 3: {1}}, three, 0)
}
