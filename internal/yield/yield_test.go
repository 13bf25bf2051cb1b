package yield

import (
	"io"
	"os"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// TestToRequests keeps the only processor busy while another goroutine waits for input.
func TestToRequests(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	var read atomic.Bool
	var reading sync.WaitGroup
	reading.Go(func() {
		if _, err := io.ReadFull(r, make([]byte, 1)); err != nil {
			t.Error(err)
		}
		read.Store(true)
	})
	for range 100 { // until the goroutine waits
		ToRequests()
	}
	start := time.Now()
	if _, err := w.Write([]byte{1}); err != nil {
		t.Fatal(err)
	}
	w.Close()
	for n := 1; !read.Load(); n++ {
		ToRequests()
		if n == 10_000 {
			t.Fatalf("not read after %d times in %v", n, time.Since(start))
		}
	}
	reading.Wait()
}

// TestPace checks that a goroutine lets others run after its time slice.
func TestPace(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	var ran atomic.Bool
	go ran.Store(true)
	var p Pace
	p.Next()
	for n := 1; !ran.Load(); n++ {
		p.until = p.until.Add(-slice)
		p.Next()
		if n == 1000 {
			t.Fatal("the other goroutine has not run")
		}
	}
}

// TestLine checks the order in which goroutines continue.
func TestLine(t *testing.T) {
	var l line
	var names []string
	pollers := map[string]*poller{}
	join := func(name string, urgent bool) {
		p := newPoller()
		if p == nil {
			t.Fatal("no pipe")
		}
		t.Cleanup(p.close)
		pollers[name], names = p, append(names, name)
		l.join(p, urgent)
	}
	// called returns the names of the pollers that have received a byte since the last time.
	called := func() (got string) {
		for _, name := range names {
			if err := pollers[name].from.Control(func(fd uintptr) {
				if n, _ := syscall.Read(int(fd), make([]byte, 1)); n == 1 {
					got += name
				}
			}); err != nil {
				t.Fatal(err)
			}
		}
		return got
	}
	for _, name := range []string{"a", "b", "c", "d"} {
		join(name, false)
	}
	join("U", true)
	join("V", true)
	join("W", true)
	order := []string{called()}
	for range len(names) {
		l.next()
		order = append(order, called())
	}
	if want := []string{"a", "b", "U", "c", "V", "d", "W", ""}; !slices.Equal(order, want) {
		t.Errorf("order %q, want %q", order, want)
	}
	join("e", false)
	if got := called(); got != "e" {
		t.Errorf("called %q, want e at once", got)
	}
}

// TestTogether calls ToRequests from many goroutines at the same time.
func TestTogether(t *testing.T) {
	var working sync.WaitGroup
	for range 50 {
		working.Go(func() {
			for range 200 {
				ToRequests()
			}
		})
	}
	working.Wait()
}

func BenchmarkToRequests(b *testing.B) {
	for b.Loop() {
		ToRequests()
	}
}

// TestHurry checks how long a computation may work after it has waited for its turn.
func TestHurry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := func(waited, want time.Duration) {
			t.Helper()
			if got := sliceAfter(waited); got != want {
				t.Errorf("a slice of %v after waiting for %v, want %v", got, waited, want)
			}
		}
		Hurry()
		f(0, hurrySlice)
		f(3*time.Millisecond, 300*time.Microsecond)
		f(time.Second, slice)
		time.Sleep(hurryTime)
		f(0, slice)
	})
}
