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
		p.look, p.until = p.look.Add(-slice), p.until.Add(-slice)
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
		if p.NextEvery(3); p.until.IsZero() == (call%3 == 0) {
			t.Errorf("call %d: read the clock: %v", call, !p.until.IsZero())
		}
	}
}

// TestIfInHurry checks that only a hurry makes the goroutine yield.
func TestIfInHurry(t *testing.T) {
	longHurries(t)
	lastYield.Store(0)
	if IfInHurry(); lastYield.Load() != 0 {
		t.Error("yielded without a hurry")
	}
	Hurry()
	if IfInHurry(); lastYield.Load() == 0 {
		t.Error("did not yield in a hurry")
	}
}

// TestLine checks the order in which goroutines continue.
func TestLine(t *testing.T) {
	var l line
	var names []string
	pollers := map[string]*poller{}
	join := func(name string, priority Priority) {
		p := newPoller()
		if p == nil {
			t.Fatal("no pipe")
		}
		t.Cleanup(p.close)
		pollers[name], names = p, append(names, name)
		l.join(p, priority)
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
	join("E", Essential)
	order := []string{called()}
	for range len(names) {
		l.next()
		order = append(order, called())
	}
	if want := []string{"a", "E", "b", "U", "c", "V", "d", "W", ""}; !slices.Equal(order, want) {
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

// TestUndisturbed checks how long a computation may ignore traffic after it has yielded.
func TestUndisturbed(t *testing.T) {
	var paces [priorities]Pace
	f := func(priority Priority, ceded, want time.Duration) {
		t.Helper()
		p := &paces[priority]
		p.Priority = priority
		if got := p.undisturbedAfter(ceded); got != want {
			t.Errorf("%v after ceding %v, want %v", got, ceded, want)
		}
	}
	f(Usual, 0, lookEvery)
	f(Usual, 3*time.Millisecond, 300*time.Microsecond)
	f(Urgent, time.Second, slice)
	f(Essential, 0, lookEvery)
	f(Essential, essentialPatience, slice)
	f(Essential, time.Millisecond, time.Millisecond)
	f(Essential, time.Second, time.Second)
}

// longHurries makes a hurry last until the end of the test, however slow the machine is.
func longHurries(t *testing.T) {
	usual := hurryTime
	hurryTime = 24 * time.Hour
	t.Cleanup(func() { hurryTime = usual; hurryUntil.Store(0) })
}

func TestClockSetBackEndsHurry(t *testing.T) {
	longHurries(t)
	if Hurry(); !InHurry() {
		t.Error("no hurry")
	}
	if hurryUntil.Add(int64(hurryTime)); InHurry() {
		t.Error("the hurry lasts twice as long")
	}
}

// TestDue checks when a computation first yields, if it calls Next after every microsecond.
func TestDue(t *testing.T) {
	longHurries(t)
	defer unpolled.Store(false)
	const never = time.Second
	f := func(priority Priority, hurry, traffic bool, want time.Duration) {
		t.Helper()
		if hurryUntil.Store(0); hurry {
			Hurry()
		}
		unpolled.Store(traffic)
		p, begin, worked := Pace{Priority: priority}, time.Now(), time.Duration(0)
		for worked < never && !p.due(begin.Add(worked)) {
			worked += time.Microsecond
		}
		if worked != want {
			t.Errorf("priority %d, hurry %v, traffic %v: yields after %v, want %v", priority, hurry, traffic, worked, want)
		}
	}
	f(Usual, false, true, slice)
	f(Usual, true, false, slice)
	f(Usual, true, true, firstLook)
	f(Essential, false, true, never)
	f(Essential, true, false, slice)
	f(Essential, true, true, firstLook)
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
