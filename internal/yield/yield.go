// Package yield lets long computations share the processors with requests.
//
// The Go scheduler preempts a goroutine only after 10 ms. It checks for network traffic only if a
// processor has nothing else to run, or every 10 ms. So if a long computation runs on each
// processor, a request waits about 10 ms before any goroutine reads it. That happens even if the
// computations keep calling runtime.Gosched.
//
// So a long computation regularly waits for a byte that it sends to itself through a pipe, as if
// that were network traffic. Only one of these bytes is on its way at a time. Each time a processor
// has nothing else to do, one computation continues, and the others stay out of the scheduler's
// queue. Otherwise a new request would have to wait for all of them.
package yield

import (
	"fmt"
	"io"
	"os"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// ToRequests lets other goroutines run, including those whose network traffic has only just
// arrived. Computations that call it at the same time continue in turn. A call takes some
// microseconds even if no other goroutine is waiting, so do not call it too often; see Pace.
func ToRequests() { yield(Usual) }

func yield(priority Priority) {
	var p *poller
	select {
	case p = <-idle:
	default:
		if p = newPoller(); p == nil {
			runtime.Gosched()
			return
		}
	}
	p.wait(priority)
	select {
	case idle <- p:
	default:
		p.close()
	}
	if InHurry() {
		runtime.Gosched() // requests that arrived together with the byte go first
	}
}

// Priority says how soon a computation continues after it has yielded.
type Priority uint8

// The priorities.
const (
	// Usual computations continue in turn.
	Usual Priority = iota
	// Urgent is for work that makes other requests slower until it is done. It gets every second
	// turn, however many computations wait.
	Urgent
	// Essential is for work that all writes wait for. It yields only in a hurry, and gets the next
	// turn. Once it has waited for essentialPatience in all, it works for at least as long as it
	// has waited. So it keeps half of a processor even in a flood of requests.
	Essential
	priorities
)

const (
	// slice is roughly how long a goroutine works between two calls of ToRequests.
	slice = 500 * time.Microsecond

	// For hurryTime after a call of Hurry, a goroutine works only for hurrySlice. If it has waited
	// long for its turn, it works for 1/hurryShare of that time, up to a usual slice. Otherwise a
	// flood of requests would leave it almost nothing.
	hurryTime  = time.Second
	hurrySlice = 250 * time.Microsecond
	hurryShare = 10

	// hurryFirstSlice is long enough for a small request to end without yielding.
	hurryFirstSlice = 100 * time.Microsecond

	// Essential work keeps to short slices until it has waited for essentialPatience. Otherwise a
	// slice of the same length would follow any pause, and requests would wait for both.
	essentialPatience = 20 * time.Millisecond
)

// hurryUntil is when the last hurry ends, in nanoseconds since the Unix epoch.
var hurryUntil atomic.Int64

// Hurry makes long computations yield more often for a second. That slows them a little, so
// call it only if a short request has found all processors busy with them.
func Hurry() { hurryUntil.Store(time.Now().Add(hurryTime).UnixNano()) }

// InHurry reports whether Hurry was called within the last second.
func InHurry() bool { return time.Now().UnixNano() < hurryUntil.Load() }

// firstSlice returns how long a goroutine may work before it first yields. In a hurry that is
// short, because the goroutine has often done other work just before.
func firstSlice() time.Duration {
	if InHurry() {
		return hurryFirstSlice
	}
	return slice
}

// sliceAfter returns how long a goroutine may work after it has waited for the given time.
func (p *Pace) sliceAfter(waited time.Duration) time.Duration {
	p.waited += waited
	switch {
	case !InHurry():
		return slice
	case p.Priority == Essential && p.waited > essentialPatience:
		return max(waited, hurrySlice)
	}
	return min(max(waited/hurryShare, hurrySlice), slice)
}

// Pace makes a long computation share its processor. The zero value is ready to use. It is for one
// goroutine.
type Pace struct {
	Priority Priority

	until  time.Time
	waited time.Duration // sum of all waits for a turn
}

// Next must be called between parts of the work that take some microseconds or more. It calls
// ToRequests when the goroutine has worked for long enough.
func (p *Pace) Next() { p.Before(0) }

// Before is Next for a part that cannot be interrupted, and will take about the given time. It
// yields if that part does not fit into the rest of the slice.
func (p *Pace) Before(part time.Duration) {
	now := time.Now()
	if p.until.IsZero() {
		p.until = now.Add(firstSlice())
	}
	if now.Add(part).Before(p.until) || p.Priority == Essential && !InHurry() {
		return
	}
	p.Yield()
}

// Yield calls ToRequests at once.
func (p *Pace) Yield() {
	began := time.Now()
	yield(p.Priority)
	now := time.Now()
	p.until = now.Add(p.sliceAfter(now.Sub(began)))
}

// writeBytesMax is how much a Writer writes without considering to yield.
const writeBytesMax = 128 << 10

// Writer returns a writer for large amounts of data, which take milliseconds to copy or compress.
// It passes them to w in parts, and calls Pace.Next before each part.
func Writer(w io.Writer) io.Writer { return &writer{to: w} }

type writer struct {
	to   io.Writer
	pace Pace
}

func (w *writer) Write(b []byte) (written int, err error) {
	for part := range slices.Chunk(b, writeBytesMax) {
		w.pace.Next()
		n, err := w.to.Write(part)
		if written += n; err != nil {
			return written, err
		}
	}
	return written, nil
}

// poller makes a goroutine wait for a byte as if it were network traffic. The scheduler then checks
// for all network traffic as soon as it has nothing else to run.
type poller struct {
	to   *os.File        // write end of a pipe
	in   *os.File        // read end of the pipe
	from syscall.RawConn // raw connection of in
}

// idle holds unused pollers. Each goroutine that yields needs its own poller.
var idle = make(chan *poller, 16)

// newPoller returns nil if the process has no file descriptors left.
func newPoller() *poller {
	r, w, err := os.Pipe()
	if err != nil {
		return nil
	}
	from, err := r.SyscallConn()
	if err != nil {
		panic(fmt.Sprintf("yield: %v", err)) // only possible if r was closed, which it was not
	}
	return &poller{w, r, from}
}

func (p *poller) close() {
	_ = p.to.Close() // no data is lost
	_ = p.in.Close()
}

// wait waits for its turn, and for a byte from the pipe. It joins the line only after the runtime
// has started to watch the pipe, so the runtime cannot miss the byte.
func (p *poller) wait(priority Priority) {
	joined := false
	err := p.from.Read(func(fd uintptr) (done bool) {
		if !joined {
			joined = true
			waiting.join(p, priority)
			return false
		}
		var b [1]byte
		_, err := syscall.Read(int(fd), b[:])
		return err != syscall.EAGAIN
	})
	if err != nil {
		panic(fmt.Sprintf("yield: %v", err)) // only possible if the pipe was closed, which it was not
	}
	waiting.next()
}

// call sends the byte for which the goroutine waits.
func (p *poller) call() {
	if _, err := p.to.Write([]byte{0}); err != nil {
		panic(fmt.Sprintf("yield: %v", err)) // only possible if the pipe was closed, which it was not
	}
}

// waiting is the line of all goroutines that yield.
var waiting line

// line calls pollers one after the other.
type line struct {
	mu      sync.Mutex            // guards the fields below
	calling bool                  // a poller was called and has not received its byte yet
	pollers [priorities][]*poller // not called yet, in the order of their arrival
	turns   int
}

func (l *line) join(p *poller, priority Priority) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.calling {
		l.pollers[priority] = append(l.pollers[priority], p)
		return
	}
	l.calling = true
	p.call()
}

// next is called when a poller has received its byte.
func (l *line) next() {
	l.mu.Lock()
	defer l.mu.Unlock()
	from := &l.pollers[Essential]
	if len(*from) == 0 {
		l.turns++
		from = &l.pollers[Usual]
		if urgent := &l.pollers[Urgent]; len(*urgent) > 0 && (l.turns%2 == 0 || len(*from) == 0) {
			from = urgent
		}
	}
	if l.calling = len(*from) > 0; l.calling {
		(*from)[0].call()
		*from = slices.Delete(*from, 0, 1)
	}
}
