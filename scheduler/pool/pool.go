package pool

import (
	"context"
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/service"
)

// pool keeps as many agents running as its definition asks for.
type pool struct {
	supervisor *Supervisor
	name       string
	ctx        context.Context // done when the pool ends and its agents must stop
	cancel     context.CancelFunc
	urgent     context.Context // done when the processes must be killed without delay
	makeUrgent context.CancelFunc
	wake       chan struct{} // signals supervise that something has changed; holds at most one signal
	done       chan struct{} // closed when the last agent is gone

	mu         sync.Mutex
	definition Definition     // guarded by mu
	generation *generation    // guarded by mu
	agents     map[int]*agent // guarded by mu, by number
	warmed     bool           // guarded by mu: MinSize agents of the generation have been ready at some time
	// roomSince is the start of the current period in which some ready agent has always had room for a
	// task. It is zero if no agent has room. Guarded by mu.
	roomSince time.Time
	lastStart time.Time   // guarded by mu
	notBefore time.Time   // guarded by mu: no process may start earlier
	deaths    []time.Time // guarded by mu: times of the deaths that use up the restart budget
	restarts  uint64      // guarded by mu
	failed    string      // guarded by mu: why the pool starts no processes before notBefore
}

// generation is shared by all agents that were started with the same definition.
type generation struct {
	definition Definition
	probe      sync.Once
	stateless  bool // set by probe
}

func startPool(s *Supervisor, d Definition) *pool {
	p := &pool{supervisor: s, name: d.Name, wake: make(chan struct{}, 1), done: make(chan struct{}),
		definition: d, generation: &generation{definition: d}, agents: map[int]*agent{}}
	p.ctx, p.cancel = context.WithCancel(context.Background())
	p.urgent, p.makeUrgent = context.WithCancel(s.ctx)
	s.metrics.prepare(d.Name)
	go p.supervise()
	return p
}

// change replaces the pool's definition.
func (p *pool) change(d Definition) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.definition.sameProcesses(d) {
		p.generation = &generation{definition: d}
		p.warmed, p.lastStart = false, time.Time{}
	}
	p.definition, p.deaths, p.notBefore, p.failed = d, nil, time.Time{}, ""
	p.noteWarm()
	p.changed()
}

func (p *pool) scale(minSize, maxSize int) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	d := p.definition
	if minSize != 0 {
		d.MinSize = minSize
	}
	if maxSize != 0 {
		d.MaxSize = maxSize
	}
	if err := d.check(); err != nil {
		return err
	}
	p.definition = d
	p.noteWarm()
	p.changed()
	return nil
}

// end stops all agents and returns when they are gone. When ctx is done, their processes are
// killed.
func (p *pool) end(ctx context.Context) {
	p.cancel()
	defer context.AfterFunc(ctx, p.makeUrgent)()
	<-p.done
	p.makeUrgent()
}

// changed makes supervise plan again.
func (p *pool) changed() {
	select {
	case p.wake <- struct{}{}:
	default: // a signal is pending already
	}
}

// supervise starts and retires agents until the pool ends.
func (p *pool) supervise() {
	var living sync.WaitGroup
	timer := time.NewTimer(0)
	defer timer.Stop()
	for p.ctx.Err() == nil {
		wake := service.PanicBackoff.First
		service.Do(p.supervisor.options.Logger, func() { wake = p.step(&living) })
		timer.Reset(wake)
		select {
		case <-p.wake:
		case <-timer.C:
		case <-p.ctx.Done():
		}
	}
	living.Wait()
	close(p.done)
}

// step starts and retires agents once, and returns the time until the next step.
func (p *pool) step(living *sync.WaitGroup) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	steps := plan(p.view(time.Now()))
	for _, number := range steps.retire {
		p.agents[number].retireFor(steps.reasons[number])
	}
	for range steps.start {
		a := newAgent(p, p.freeNumber())
		p.agents[a.number], p.lastStart = a, time.Now()
		living.Go(a.live)
	}
	return steps.wake
}

// freeNumber returns the least number that no agent has. The caller holds mu.
func (p *pool) freeNumber() int {
	for n := 1; ; n++ {
		if p.agents[n] == nil {
			return n
		}
	}
}

// phase is the stage of an agent's life.
type phase uint8

const (
	starting phase = iota
	ready          // takes tasks
	stopping       // takes no more tasks
)

// member describes an agent for plan.
type member struct {
	number    int
	phase     phase
	old       bool // belongs to an earlier generation
	inFlight  int
	full      bool // has no room for a task
	idleSince time.Time
}

// view describes a pool for plan.
type view struct {
	now                  time.Time
	minSize, maxSize     int
	warmup, idleTimeout  time.Duration
	warmed               bool
	lastStart, notBefore time.Time
	cores                int
	members              []member // sorted by number
}

// view copies the state of the pool that plan needs. The caller holds mu.
func (p *pool) view(now time.Time) view {
	d := &p.definition
	v := view{
		now:         now,
		minSize:     d.MinSize,
		maxSize:     d.MaxSize,
		warmup:      time.Duration(d.WarmupIntervalMS) * time.Millisecond,
		idleTimeout: time.Duration(d.IdleTimeoutSeconds) * time.Second,
		warmed:      p.warmed,
		lastStart:   p.lastStart,
		notBefore:   p.notBefore,
		cores:       runtime.NumCPU()}
	for n, a := range p.agents {
		v.members = append(v.members, member{number: n, phase: a.phase, old: a.generation != p.generation, inFlight: a.inFlight,
			full: a.inFlight >= a.capacity, idleSince: a.idleSince})
	}
	slices.SortFunc(v.members, func(a, b member) int { return a.number - b.number })
	if p.failed != "" && !now.Before(p.notBefore) {
		p.failed = ""
	}
	return v
}

// steps are the result of plan: how many agents to start, which to retire, and when to plan again
// at the latest.
type steps struct {
	start   int
	retire  []int          // numbers of the agents
	reasons map[int]string // by number
	wake    time.Duration
}

// lookAgain is the longest time until the next plan.
const lookAgain = time.Minute

// plan decides which agents to start and to retire. It wants at least minSize agents, and at least
// one that is not full, so that the next task finds a ready process.
//
// The pool cannot see whether tasks wait. When every ready agent is full, tasks may be waiting, so
// plan starts the missing agents at once instead of one per warmup interval.
func plan(v view) (s steps) {
	s.wake, s.reasons = lookAgain, map[int]string{}
	retire := func(m member, reason string) {
		s.retire = append(s.retire, m.number)
		s.reasons[m.number] = reason
	}
	at := func(t time.Time) { s.wake = min(s.wake, max(t.Sub(v.now), 0)) }

	var current []member // without retiring agents
	full, readyNow, startingNow := 0, 0, 0
	for _, m := range v.members {
		switch {
		case m.phase == stopping:
		case m.old && m.phase == ready:
			retire(m, endReplaced)
		case m.old: // still starting, so retire it once it is ready
		default:
			current = append(current, m)
			switch {
			case m.phase == starting:
				startingNow++
			case m.full:
				full++
				readyNow++
			default:
				readyNow++
			}
		}
	}
	wanted := min(v.maxSize, max(v.minSize, full+1))

	// If there are too many agents, retire idle ones after their idle timeout, those with the
	// highest numbers first. Retire agents beyond maxSize at once.
	slices.SortStableFunc(current, func(a, b member) int {
		return min(b.inFlight, 1) - min(a.inFlight, 1) // the idle ones last
	})
	for n := len(current); n > wanted; n-- {
		m := current[n-1]
		idleUntil := m.idleSince.Add(v.idleTimeout)
		switch {
		case m.phase == starting:
		case n > v.maxSize:
			retire(m, endScaled)
		case m.inFlight > 0:
		case !v.now.Before(idleUntil):
			retire(m, endIdle)
		default:
			at(idleUntil)
		}
	}

	missing := min(wanted-len(current), v.maxSize-len(v.members))
	if missing <= 0 {
		return s
	}
	if v.now.Before(v.notBefore) {
		at(v.notBefore)
		return s
	}
	pressed := readyNow > 0 && full == readyNow
	if v.warmed || pressed {
		s.start = max(0, min(missing, v.cores-startingNow))
		return s
	}
	if next := v.lastStart.Add(v.warmup); !v.lastStart.IsZero() && v.now.Before(next) {
		at(next)
		return s
	}
	s.start = 1
	if missing > 1 {
		at(v.now.Add(v.warmup))
	}
	return s
}

// died records that an agent's process ended unexpectedly. If counts is set, the end
// counts against the restart budget.
func (p *pool) died(a *agent, reason string, cause error, counts bool) {
	p.supervisor.metrics.deaths.WithLabelValues(p.name, reason).Inc()
	logger := p.supervisor.options.Logger.With("pool", p.name, "agent", a.id)
	logger.Warn("an agent's process ended", "reason", reason, "error", cause)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.restarts++
	if !counts || a.generation != p.generation {
		return
	}
	now, r := time.Now(), p.definition.Restart
	window := time.Duration(r.WindowSeconds) * time.Second
	p.deaths = append(slices.DeleteFunc(p.deaths, func(t time.Time) bool { return now.Sub(t) > window }), now)
	if len(p.deaths) <= r.Max {
		p.notBefore = now.Add(time.Duration(r.Backoff.Millis(len(p.deaths), rand.Uint64())) * time.Millisecond)
		return
	}
	p.failed = fmt.Sprintf("%d processes ended within %d seconds, the last one by %s",
		len(p.deaths), r.WindowSeconds, reason)
	if cause != nil {
		p.failed += ": " + cut(cause.Error(), api.MaxErrorBytes)
	}
	p.deaths, p.notBefore = nil, now.Add(window)
	logger.Error("the pool failed and pauses", "reason", p.failed, "retry_in", window.String())
}

// noteWarm sets warmed once enough agents are ready. It must be called whenever an agent becomes
// ready or the definition changes, so that no status shows MinSize ready agents and a warming pool
// at the same time. The caller holds mu.
func (p *pool) noteWarm() {
	readyNow := 0
	for _, a := range p.agents {
		if a.phase == ready && a.generation == p.generation {
			readyNow++
		}
	}
	if readyNow >= p.definition.MinSize {
		p.warmed = true
	}
}

// noteRoom updates roomSince. It must be called whenever an agent's phase or load has changed. The
// caller holds mu.
func (p *pool) noteRoom() {
	for _, a := range p.agents {
		if a.phase == ready && a.inFlight < a.capacity {
			if p.roomSince.IsZero() {
				p.roomSince = time.Now()
			}
			return
		}
	}
	p.roomSince = time.Time{}
}

// leave removes an agent and makes its number free.
func (p *pool) leave(a *agent) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.agents, a.number)
	p.noteRoom()
	p.changed()
}

func (p *pool) status() Status {
	p.mu.Lock()
	defer p.mu.Unlock()
	s := Status{Definition: p.definition.withDefaults(), Restarts: p.restarts, Failed: p.failed, Warming: !p.warmed}
	for name := range s.Definition.Env {
		s.Definition.Env[name] = ""
	}
	for _, a := range p.agents {
		switch {
		case a.phase == starting:
			s.Starting++
		case a.phase == stopping:
			s.Stopping++
		case a.inFlight > 0:
			s.Busy++
		default:
			s.Ready++
		}
	}
	return s
}
