package worker

import (
	"reflect"
	"runtime"
	"testing"
)

//go:noinline
func charge(n int) int { return n + 1 }

//go:noinline
func notify(n int) int { return n + 2 }

func inlinedCharge(n int) int { return charge(n) * 3 }
func inlinedNotify(n int) int { return charge(n) * 5 }

// TestDescribeFunction compares closures of one build. test/workers has a test with two builds.
func TestDescribeFunction(t *testing.T) {
	f := func(a, b any, wantSame bool) {
		t.Helper()
		first, second := describeFunction(reflect.ValueOf(a)), describeFunction(reflect.ValueOf(b))
		if (first == second) != wantSame {
			t.Errorf("got %q and %q, want the same: %t", first, second, wantSame)
		}
	}
	n := len(runtime.GOARCH)
	f(charge, charge, true)
	f(charge, notify, false)
	f(func() int { return n }, func() int { return n }, true)
	f(func() int { return n }, func() uint { return uint(n) }, false)
	f(func() int { return charge(n) }, func() int { return charge(n) }, true)
	f(func() int { return charge(n) }, func() int { return charge(n*n + n/3) }, true)
	f(func() int { return charge(n) }, func() int { return notify(n) }, false)
	f(func() int { return inlinedCharge(n) }, func() int { return inlinedNotify(n) }, false)
}

func TestEnclosing(t *testing.T) {
	f := func(closure, want string) {
		t.Helper()
		if got := enclosing(closure); got != want {
			t.Errorf("%s is in %q, want %q", closure, got, want)
		}
	}
	f("main.order.func1", "order")
	f("example.com/shop.(*Shop).order.func12.3", "order")
	f("main.main.order.func2", "order")
	f("main.order[...].func1", "order")
	f("main.order-range1.func2", "order")
}
