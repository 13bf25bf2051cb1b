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
//
// A computation yields after each slice of half a millisecond. Shorter slices would waste time,
// because mostly no request is waiting.
package yield

import (
	"fmt"
	"io"
	"os"
	"runtime"
	"slices"
	"sync"
	"syscall"
	"time"
)

// ToRequests lets other goroutines run, including those whose network traffic has only just
// arrived. Computations that call it at the same time continue in turn. A call takes some
// microseconds even if no other goroutine is waiting, so do not call it too often; see Pace.
func ToRequests() { awaitTurn(Usual) }

// awaitTurn waits until the scheduler has checked the network and it is the caller's turn.
func awaitTurn(priority Priority) {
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
	priorities
)

// slice is roughly how long a goroutine works between two calls of ToRequests.
const slice = 500 * time.Microsecond

// Pace makes a long computation share its processor. The zero value is ready to use. It is for one
// goroutine.
type Pace struct {
	Priority Priority

	until time.Time // end of the slice
	steps int       // calls of NextEvery since it last called Next
}

// Next must be called between parts of the work that take some microseconds or more. It calls
// ToRequests when the goroutine has worked for long enough.
func (p *Pace) Next() {
	if p.due(time.Now()) {
		p.Yield()
	}
}

// NextEvery is for parts of the work that are too short for Next, which reads the clock. Every n-th
// call of it calls Next.
func (p *Pace) NextEvery(n int) {
	if p.steps++; p.steps >= n {
		p.steps = 0
		p.Next()
	}
}

// due reports whether the computation must yield.
func (p *Pace) due(now time.Time) bool {
	if p.until.IsZero() {
		p.until = now.Add(slice)
	}
	return !now.Before(p.until)
}

// Yield lets other goroutines run at once, and then begins a new slice.
func (p *Pace) Yield() {
	awaitTurn(p.Priority)
	p.until = time.Now().Add(slice)
}

// writeBytesMax is how much a Writer writes without considering to yield.
const writeBytesMax = 64 << 10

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
		written += n
		if err != nil {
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

// wait waits for its turn, and for a byte from the pipe. It joins the queue only after the runtime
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

// waiting is the queue of all goroutines that yield.
var waiting waitQueue

// waitQueue calls pollers one after the other.
type waitQueue struct {
	mu      sync.Mutex            // guards the fields below
	calling bool                  // a poller was called and has not received its byte yet
	pollers [priorities][]*poller // not called yet, in the order of their arrival
	turns   int
}

func (q *waitQueue) join(p *poller, priority Priority) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.calling {
		q.pollers[priority] = append(q.pollers[priority], p)
		return
	}
	q.calling = true
	p.call()
}

// next is called when a poller has received its byte.
func (q *waitQueue) next() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.turns++
	from := &q.pollers[Usual]
	if urgent := &q.pollers[Urgent]; len(*urgent) > 0 && (q.turns%2 == 0 || len(*from) == 0) {
		from = urgent
	}
	if q.calling = len(*from) > 0; q.calling {
		(*from)[0].call()
		*from = slices.Delete(*from, 0, 1)
	}
}
