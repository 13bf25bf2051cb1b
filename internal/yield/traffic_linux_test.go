package yield

import (
	"os"
	"syscall"
	"testing"
)

// watched returns functions that write and read one byte of a watched pipe.
func watched(t *testing.T) (write, read func()) {
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { r.Close(); w.Close() })
	Watch(r)
	one := func(f func([]byte) (int, error)) func() {
		return func() {
			if _, err := f([]byte{0}); err != nil {
				t.Error(err)
			}
		}
	}
	return one(w.Write), one(r.Read)
}

func TestTrafficWaits(t *testing.T) {
	write, read := watched(t)
	f := func(after string, want bool) {
		t.Helper()
		if got := trafficWaits(); got != want {
			t.Errorf("after %s: %v", after, got)
		}
	}
	f("nothing", false)
	write()
	read()
	f("data that was read", false)
	write()
	f("new data", true)
	f("another computation has seen the data", true)
	ToRequests()
	f("the scheduler has seen data that nobody wants to read", false)
	write()
	f("more data", true)
	ToRequests()
}

// TestEndlessTraffic checks that a computation continues although there is always new traffic.
func TestEndlessTraffic(t *testing.T) {
	longHurries(t)
	Hurry()
	// Unlike the sockets of Watch, this pipe is level-triggered.
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	w.Close()
	fd := int(r.Fd())
	if err := syscall.EpollCtl(watcher(), syscall.EPOLL_CTL_ADD, fd, &syscall.EpollEvent{Events: syscall.EPOLLIN}); err != nil {
		t.Fatal(err)
	}
	ToRequests()
	if ceded := sinceLastYield(); ceded < hurryPatience {
		t.Errorf("continued after %v, want %v or more", ceded, hurryPatience)
	}
	unpolled.Store(false)
}

func BenchmarkNewTraffic(b *testing.B) {
	for b.Loop() {
		newTraffic()
	}
}
