package scheduler

import (
	"context"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/service"
)

// leadership is a period during which this node leads, with the services that exist only then.
// Without one, the Scheduler refuses all requests that need the leader.
type leadership struct {
	services   *service.Group
	stop       context.Context // of the services
	dispatcher *dispatcher
	driver     *driver
	sweeper    *sweeper
}

// Lead turns dispatching on this node on or off. Start turns it on for a Scheduler that is not
// replicated. When it is turned on, all existing leases run for their full time again, because the
// agents had no leader that could extend them.
func (s *Scheduler) Lead(leading bool) {
	s.changingLead.Lock()
	defer s.changingLead.Unlock()
	s.endLeadership()
	if !leading || s.stop.Err() != nil {
		return
	}
	l := s.beginLeadership()
	l.services.Go(l.driver.Run, l.dispatcher.Run, l.dispatcher.refresh, l.sweeper.Run, s.state.outbox.Run)
	if s.o.Manual {
		l.services.Go(s.watchAgents)
	}
}

// beginLeadership creates the services of a leadership, but does not run them.
func (s *Scheduler) beginLeadership() *leadership {
	l := &leadership{
		driver: &driver{state: s.state, log: s.log, proposer: s, now: s.now, logger: s.o.Logger,
			elected: make(chan struct{}), wake: newWakeup()},
		sweeper: &sweeper{state: s.state, propose: s.propose, now: s.now, logger: s.o.Logger,
			dropsLogged: map[uint32]time.Time{}},
	}
	l.services = service.NewGroup(s.stop, s.o.Logger)
	l.stop = l.services.Context()
	s.state.Lock()
	defer s.state.Unlock()
	l.dispatcher = newDispatcher(s.state, dispatcherOptions{stop: l.stop, background: &s.background, now: s.now,
		embed: s.embedFunc(), flags: s.o.Flags, logger: s.o.Logger, memoryShort: s.memoryShort, manual: s.o.Manual})
	l.sweeper.dispatcher = l.dispatcher
	s.leads.Store(l)
	s.leader.Begin(l.stop)
	return l
}

// endLeadership stops the services and drops them, if this node leads. It waits for them, because
// they change the state that the next dispatcher takes over.
func (s *Scheduler) endLeadership() {
	l := s.leads.Swap(nil)
	if l == nil {
		return
	}
	s.leader.End()
	l.services.Stop()
	s.state.Lock()
	defer s.state.Unlock()
	l.dispatcher.close()
}

// WhileLeading runs further services of the leader until ctx ends; see service.Leader.Run.
func (s *Scheduler) WhileLeading(ctx context.Context, services ...service.Func) {
	s.leader.Run(ctx, s.o.Logger, services...)
}

// lead returns the current leadership, or an error if this node does not lead.
func (s *Scheduler) lead() (*leadership, error) {
	l := s.leads.Load()
	switch {
	case s.stop.Err() != nil:
		return nil, api.Errorf(api.KindClosed, "the server is stopping")
	case l == nil && s.log == nil:
		return nil, api.Errorf(api.KindClosed, "the server is starting")
	case l == nil:
		return nil, errNotLeader()
	}
	return l, nil
}

// dispatcher returns the current dispatcher, or an error if this node does not lead.
func (s *Scheduler) dispatcher() (*dispatcher, error) {
	l, err := s.lead()
	if err != nil {
		return nil, err
	}
	return l.dispatcher, nil
}

// elected waits until CommandElected is applied.
func (s *Scheduler) elected(ctx context.Context) error {
	l, err := s.lead()
	if err != nil {
		return err
	}
	select {
	case <-l.driver.elected:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-l.stop.Done():
		return s.elected(ctx) // by the next leadership, if this node leads again
	}
}

// unlockAndWake releases the state's lock, and then wakes the services that have got work. If they
// woke earlier, they would only wait for the lock.
func (s *Scheduler) unlockAndWake() {
	l := s.leads.Load()
	pending, late := l != nil && l.dispatcher.pending(), l != nil && l.driver.late()
	s.state.Unlock()
	if pending {
		l.dispatcher.wake.signal()
	}
	if late {
		l.driver.wake.signal()
	}
}
