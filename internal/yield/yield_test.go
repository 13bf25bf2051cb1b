package yield

import (
	"bytes"
	"io"
	"os"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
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

// TestNextEvery checks which call first reads the clock, and that the count then starts again.
func TestNextEvery(t *testing.T) {
	var p Pace
	for call := 1; call <= 9; call++ {
		p.until = time.Time{}
		p.NextEvery(3)
		if p.until.IsZero() == (call%3 == 0) {
			t.Errorf("call %d: read the clock: %v", call, !p.until.IsZero())
		}
	}
}

// TestUrgentWorkGetsEverySecondTurn checks the order in which goroutines continue.
func TestUrgentWorkGetsEverySecondTurn(t *testing.T) {
	var q waitQueue
	var names []string
	pollers := map[string]*poller{}
	join := func(name string, priority Priority) {
		p := newPoller()
		if p == nil {
			t.Fatal("no pipe")
		}
		t.Cleanup(p.close)
		pollers[name], names = p, append(names, name)
		q.join(p, priority)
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
		join(name, Usual)
	}
	join("U", Urgent)
	join("V", Urgent)
	join("W", Urgent)
	order := []string{called()}
	for range len(names) {
		q.next()
		order = append(order, called())
	}
	if want := []string{"a", "b", "U", "c", "V", "d", "W", ""}; !slices.Equal(order, want) {
		t.Errorf("order %q, want %q", order, want)
	}
	join("e", Usual)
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

func TestPaceIsDueAfterOneSlice(t *testing.T) {
	var p Pace
	begin, worked := time.Now(), time.Duration(0)
	for worked < time.Second && !p.due(begin.Add(worked)) {
		worked += time.Microsecond
	}
	if worked != slice {
		t.Errorf("yields after %v, want %v", worked, slice)
	}
}

// limitedWriter records the sizes of writes, and fails when it has no room left.
type limitedWriter struct {
	room  int
	sizes []int
	got   []byte
}

func (w *limitedWriter) Write(b []byte) (int, error) {
	n := min(len(b), w.room-len(w.got))
	w.sizes, w.got = append(w.sizes, len(b)), append(w.got, b[:n]...)
	if n < len(b) {
		return n, io.ErrShortWrite
	}
	return n, nil
}

func TestWriter(t *testing.T) {
	f := func(size, room int, sizes ...int) {
		t.Helper()
		data := bytes.Repeat([]byte("abcdefg"), size)[:size]
		to := &limitedWriter{room: room}
		n, err := Writer(to).Write(data)
		if want := min(size, room); n != want || (err != nil) != (size > room) || !bytes.Equal(to.got, data[:want]) ||
			!slices.Equal(to.sizes, sizes) {
			t.Errorf("%d bytes with room for %d: wrote %d in parts of %v, error %v", size, room, n, to.sizes, err)
		}
	}
	const part = writeBytesMax
	f(10, 10, 10)
	f(2*part+1, 3*part, part, part, 1)
	f(3*part, part+5, part, part)
}
