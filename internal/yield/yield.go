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
// because mostly no request is waiting. So when requests compete with computations (see Hurry), the
// computations ask the kernel every few dozen microseconds whether traffic has arrived, and end
// their slices early only in that case (see Watch). They then also let the kernel switch to other
// programs sooner, because these may be the clients.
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

// IfInHurry calls ToRequests if there is a hurry. It is for the start of a step that cannot yield.
func IfInHurry() {
	if InHurry() {
		ToRequests()
	}
}

func yield(priority Priority) {
	lastYield.Store(time.Now().UnixNano())
	awaitTurn(priority)
	for InHurry() {
		runtime.Gosched() // requests that arrived together with the byte go first
		shortenKernelSlice()
		if sinceLastYield() > hurryPatience || !trafficWaits() {
			return
		}
		awaitTurn(priority)
	}
}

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
	// Essential is for work that all writes wait for. It yields only in a hurry, and gets the next
	// turn. Once it has ceded essentialPatience to requests, it works for as long as they did just
	// before. So it keeps a third of a processor or more, even in a flood of requests.
	Essential
	priorities
)

const (
	// slice is roughly how long a goroutine works between two calls of ToRequests.
	slice = 500 * time.Microsecond

	// In a hurry, one of the processors looks for traffic after each lookInterval. A look takes
	// about a microsecond.
	lookInterval = 40 * time.Microsecond

	// firstLook is when a computation first looks for traffic. Small requests end before that.
	firstLook = 100 * time.Microsecond

	// A computation continues only when no traffic waits, or when requests have had the processor
	// for hurryPatience. It then ignores traffic for 1/hurryShare of the requests' time, up to a
	// slice. Otherwise a flood would leave it almost nothing.
	hurryPatience = 3 * time.Millisecond
	hurryShare    = 10

	// Essential work yields to all traffic until it has ceded essentialPatience. Otherwise a slice of
	// the same length would follow any pause, and requests would wait for both.
	essentialPatience = 20 * time.Millisecond
)

// lookEvery is the time between two looks of one computation. With more processors, each of them
// looks less often. Otherwise steady traffic would leave them no time to work.
var lookEvery = min(lookInterval*time.Duration(runtime.GOMAXPROCS(0)), slice/2)

// lastYield is when any computation last yielded, in nanoseconds since the Unix epoch.
var lastYield atomic.Int64

// sinceLastYield is for a computation whose turn has come. It returns roughly how long requests
// have had the processors for themselves.
func sinceLastYield() time.Duration { return time.Since(time.Unix(0, lastYield.Load())).Abs() }

// unpolled is true if a computation has seen traffic, and the Go scheduler has not checked the
// network since. The kernel reports traffic only once, but all computations have to yield to it.
var unpolled atomic.Bool

// trafficWaits reports whether network traffic waits for a processor.
func trafficWaits() bool {
	if !unpolled.Load() && newTraffic() {
		unpolled.Store(true)
	}
	return unpolled.Load()
}

// hurryTime is how long a hurry lasts after a call of Hurry. Only tests change it.
var hurryTime = time.Second

// hurryUntil is when the last hurry ends, in nanoseconds since the Unix epoch.
var hurryUntil atomic.Int64

// Hurry makes long computations yield to new traffic at once, for a second. That slows them a
// little, so call it only if a short request has found all processors busy with them.
func Hurry() { hurryUntil.Store(time.Now().Add(hurryTime).UnixNano()) }

// InHurry reports whether Hurry was called within the last second.
func InHurry() bool {
	until := hurryUntil.Load() // first, or a concurrent Hurry could look like a clock that was set back
	left := time.Duration(until - time.Now().UnixNano())
	return left > 0 && left <= hurryTime // more is left if the clock was set back
}

// Pace makes a long computation share its processor. The zero value is ready to use. It is for one
// goroutine.
type Pace struct {
	Priority Priority

	look  time.Time     // when to look for traffic next
	until time.Time     // end of the slice
	ceded time.Duration // sum of the times that it has left to requests
	steps int           // calls of NextEvery since it last called Next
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
		p.look, p.until = now.Add(firstLook), now.Add(slice)
	}
	if now.Before(p.look) {
		return false
	}
	over := !now.Before(p.until)
	if p.look = now.Add(lookEvery); !over && p.look.After(p.until) {
		p.look = p.until
	}
	if InHurry() {
		offerCore()
		return over || trafficWaits()
	}
	return over && p.Priority != Essential
}

// Yield calls ToRequests at once.
func (p *Pace) Yield() {
	yield(p.Priority)
	now := time.Now()
	p.look, p.until = now.Add(p.undisturbedAfter(sinceLastYield())), now.Add(slice)
}

// undisturbedAfter returns how long a computation may ignore traffic after it has left the
// processor to requests for the given time.
func (p *Pace) undisturbedAfter(ceded time.Duration) time.Duration {
	if p.ceded += ceded; p.Priority == Essential && p.ceded > essentialPatience {
		return max(ceded, lookEvery)
	}
	return min(max(ceded/hurryShare, lookEvery), slice)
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
	unpolled.Store(false)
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
