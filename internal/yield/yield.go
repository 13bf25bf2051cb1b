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
func ToRequests() { yield(false) }

func yield(urgent bool) {
	var p *poller
	select {
	case p = <-idle:
	default:
		if p = newPoller(); p == nil {
			runtime.Gosched()
			return
		}
	}
	p.wait(urgent)
	select {
	case idle <- p:
	default:
		p.close()
	}
}

const (
	// slice is roughly how long a goroutine works between two calls of ToRequests.
	slice = 500 * time.Microsecond

	// For hurryTime after a call of Hurry, a goroutine works only for hurrySlice. If it has waited
	// long for its turn, it works for 1/hurryShare of that time, up to a usual slice. Otherwise a
	// flood of requests would leave it almost nothing.
	hurryTime  = time.Second
	hurrySlice = 250 * time.Microsecond
	hurryShare = 10
)

// hurryUntil is when the last hurry ends, in nanoseconds since the Unix epoch.
var hurryUntil atomic.Int64

// Hurry makes long computations yield more often for a second. That slows them a little, so
// call it only if a short request has found all processors busy with them.
func Hurry() { hurryUntil.Store(time.Now().Add(hurryTime).UnixNano()) }

// InHurry reports whether Hurry was called within the last second.
func InHurry() bool { return time.Now().UnixNano() < hurryUntil.Load() }

// sliceAfter returns how long a goroutine may work after it has waited for the given time.
func sliceAfter(waited time.Duration) time.Duration {
	if !InHurry() {
		return slice
	}
	return min(max(waited/hurryShare, hurrySlice), slice)
}

// Pace makes a long computation share its processor. The zero value is ready to use. It is for one
// goroutine.
type Pace struct {
	// Urgent is for work that makes other requests slower until it is done. It gets every second
	// turn, however many computations wait.
	Urgent bool

	until time.Time
}

// Next must be called between parts of the work that take some microseconds or more. It calls
// ToRequests when the goroutine has worked for long enough.
func (p *Pace) Next() {
	now := time.Now()
	if p.until.IsZero() {
		p.until = now.Add(sliceAfter(0))
	}
	if now.Before(p.until) {
		return
	}
	p.Yield()
}

// Yield calls ToRequests at once.
func (p *Pace) Yield() {
	began := time.Now()
	yield(p.Urgent)
	now := time.Now()
	p.until = now.Add(sliceAfter(now.Sub(began)))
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
func (p *poller) wait(urgent bool) {
	joined := false
	err := p.from.Read(func(fd uintptr) (done bool) {
		if !joined {
			joined = true
			waiting.join(p, urgent)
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
	mu      sync.Mutex // guards the fields below
	calling bool       // a poller was called and has not received its byte yet
	usual   []*poller  // not called yet; the first one is next
	urgent  []*poller  // the same for urgent work
	turns   int
}

func (l *line) join(p *poller, urgent bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case !l.calling:
		l.calling = true
		p.call()
	case urgent:
		l.urgent = append(l.urgent, p)
	default:
		l.usual = append(l.usual, p)
	}
}

// next is called when a poller has received its byte.
func (l *line) next() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.turns++
	from := &l.usual
	if len(l.urgent) > 0 && (l.turns%2 == 0 || len(l.usual) == 0) {
		from = &l.urgent
	}
	if l.calling = len(*from) > 0; l.calling {
		(*from)[0].call()
		*from = slices.Delete(*from, 0, 1)
	}
}
