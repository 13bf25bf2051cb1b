package tcpserver

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/service"
)

// agents tracks which agents lease tasks over which connections. When an agent's last connection
// closes and it does not reconnect within the grace period, its leases end.
type agents struct {
	grace time.Duration
	log   *slog.Logger

	mu      sync.Mutex // guards the fields below
	bound   map[member]*binding
	stopped bool
}

// member identifies an agent. Different teams may have agents with the same id, so it includes the
// scheduler.
type member struct {
	tasks backend.TaskBroker
	id    string
}

// binding describes an agent that has connections, or had one recently.
type binding struct {
	conns int
	timer *time.Timer   // runs while conns is 0
	ended chan struct{} // not nil while the agent's leases are being ended; closed afterwards
}

func newAgents(grace time.Duration, log *slog.Logger) *agents {
	return &agents{grace: grace, log: log, bound: map[member]*binding{}}
}

// bind adds a connection of an agent. If the agent's leases are being ended, it waits, so that the
// agent's new leases do not end together with the old ones.
func (a *agents) bind(m member) {
	for {
		a.mu.Lock()
		b := a.bound[m]
		if b == nil {
			b = &binding{}
			a.bound[m] = b
		}
		ended := b.ended
		if ended == nil {
			if b.timer != nil {
				b.timer.Stop()
			}
			b.conns++
		}
		a.mu.Unlock()
		if ended == nil {
			return
		}
		<-ended
	}
}

// unbind removes a connection of an agent. If keep is true, the agent keeps its
// leases, because the server has ended the connection.
func (a *agents) unbind(m member, keep bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	b := a.bound[m]
	if b.conns--; b.conns > 0 {
		return
	}
	if a.stopped || keep {
		delete(a.bound, m)
		return
	}
	b.timer = time.AfterFunc(a.grace, func() { a.end(m, b) })
}

// end ends the leases of an agent unless it has reconnected.
func (a *agents) end(m member, b *binding) {
	a.mu.Lock()
	if a.stopped || b.conns > 0 || b.ended != nil || a.bound[m] != b {
		a.mu.Unlock()
		return
	}
	b.ended = make(chan struct{})
	a.mu.Unlock()
	ctx, cancel := context.WithTimeout(context.Background(), endLeasesTimeout)
	defer cancel()
	err := service.Try(a.log, func() error { return m.tasks.EndLeases(ctx, m.id, api.ErrorAgentDied) })
	a.mu.Lock()
	delete(a.bound, m)
	close(b.ended)
	a.mu.Unlock()
	switch {
	case err == nil:
		a.log.Info("agent's connection is gone, its leases have ended", "agent", m.id)
	case api.KindOf(err) != api.KindNotFound:
		a.log.Warn("end the leases of an agent whose connection is gone", "agent", m.id, "error", err)
	}
}

// spare lets the agents that are gone at the moment keep their leases, because they may return over
// HTTP.
func (a *agents) spare() {
	a.mu.Lock()
	defer a.mu.Unlock()
	for m, b := range a.bound {
		if b.conns == 0 && b.ended == nil {
			b.timer.Stop()
			delete(a.bound, m)
		}
	}
}

// stop is called when the server shuts down. From then on, leases do not end with their
// connections.
func (a *agents) stop() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.stopped = true
	for _, b := range a.bound {
		if b.timer != nil {
			b.timer.Stop()
		}
	}
}
